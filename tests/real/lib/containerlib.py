"""Images, a registry, Podman and dockerd for the container scripts.

    home = isolate("podman", "docker-registry", "skopeo", "umoci")   # first: the script is run again inside
    image = Registry().push(build_image("busybox"))                  # 127.0.0.1:PORT/busybox:1
    podman = Podman()                                                # or Docker(); both take a runtime
    podman.pull(image)
    print(podman.out("run", "--rm", "--network", "none", image, "echo", "ok"))

Nothing needs to be stopped: all processes and mounts end with the script, and its cgroups and directory are removed.
"""
from __future__ import annotations

import io
import json
import os
import shutil
import tarfile
from collections.abc import Mapping, Sequence
from pathlib import Path

from real.lib.harness import CGROUPS, QD, QD_OCI, Checks, Result, Server, isolate, run, skip, wait_for

# Older suites import these from here.
__all__ = ["CGROUPS", "QD", "QD_OCI", "Checks", "Result", "Server", "isolate", "run", "skip", "wait_for"]

# The parent of the daemons' cgroups, within the script's own cgroup namespace.
CGROUP_PARENT = "/qdtest"


def busybox_layer(path: Path, shell: bool = True, files: Mapping[str, bytes] | None = None) -> Path:
    """Writes a root file system as a tar file. Without `shell`, its only programs are /bin/sleep and /bin/httpd."""
    busybox = shutil.which("busybox") or skip("not installed: busybox")
    if shutil.which("ldd") and run("ldd", busybox, check=False).returncode == 0:
        skip("needs a static busybox")
    with tarfile.open(path, "w") as tar:
        def add(name: str, kind: bytes, mode: int, data: bytes = b"", target: str = "") -> None:
            entry = tarfile.TarInfo(name)
            entry.type, entry.mode, entry.size, entry.linkname = kind, mode, len(data), target
            tar.addfile(entry, io.BytesIO(data))

        for name in (".", "bin", "dev", "etc", "proc", "root", "sys", "tmp"):
            add(name, tarfile.DIRTYPE, 0o1777 if name == "tmp" else 0o755)
        program, *links = ["busybox", *run(busybox, "--list").stdout.split()] if shell else ["sleep", "httpd"]
        add(f"bin/{program}", tarfile.REGTYPE, 0o755, Path(busybox).read_bytes())
        for name in links:
            if name != program:
                add(f"bin/{name}", tarfile.SYMTYPE, 0o777, target=program)
        add("etc/passwd", tarfile.REGTYPE, 0o644, b"root:x:0:0:root:/root:/bin/sh\napp:x:1000:1000:app:/tmp:/bin/sh\n")
        add("etc/group", tarfile.REGTYPE, 0o644, b"root:x:0:\napp:x:1000:\n")
        for name, data in (files or {}).items():
            add(name.lstrip("/"), tarfile.REGTYPE, 0o755 if data.startswith((b"#!", b"\x7fELF")) else 0o644, data)
    return path


def build_image(name: str, shell: bool = True, user: str = "", command: Sequence[str] = (),
                files: Mapping[str, bytes] | None = None) -> Path:
    """Builds a busybox image with umoci and returns its OCI layout, `images/NAME`, in which its tag is `1`.

    `user` may be `app` (1000). The default command is `sh`, or `sleep 3600` without a shell.
    """
    layout = Path("images", name).absolute()
    layout.parent.mkdir(exist_ok=True)
    image = f"{layout}:1"
    run("umoci", "init", "--layout", layout)
    run("umoci", "new", "--image", image)
    run("umoci", "raw", "add-layer", "--image", image, busybox_layer(Path(f"{layout}.tar"), shell, files))
    words = command or (["sh"] if shell else ["sleep", "3600"])
    run("umoci", "config", "--image", image, "--config.env=PATH=/bin", f"--config.user={user}", *(f"--config.cmd={w}" for w in words))
    return layout


class Registry(Server):
    """docker-registry on plain HTTP at `host`. `config` replaces top-level sections of its configuration."""

    def __init__(self, port: int = 5000, config: Mapping[str, object] | None = None) -> None:
        self.host, self.storage = f"127.0.0.1:{port}", Path(f"registry-{port}").absolute()
        sections = {"version": "0.1", "storage": {"filesystem": {"rootdirectory": str(self.storage)}}, "http": {"addr": self.host}}
        file = Path(f"{self.storage}.yml")
        file.write_text(json.dumps({**sections, **(config or {})}))
        super().__init__(self.storage.name, ["docker-registry", "serve", str(file)], ("127.0.0.1", port))

    def push(self, layout: Path, *skopeo_flags: str) -> str:
        """Pushes the result of `build_image` and returns its reference."""
        reference = f"{self.host}/{layout.name}:1"
        run("skopeo", "--insecure-policy", "copy", "--dest-tls-verify=false", *skopeo_flags, f"oci:{layout}:1", f"docker://{reference}")
        return reference


class Client:
    """The command line that Podman and Docker share. Containers need `--network none` or `--network host`."""

    command: list[str]
    socket: str

    def __call__(self, *arguments: str, check: bool = True, stdin: str = "") -> Result:
        return run(*self.command, *arguments, check=check, stdin=stdin)

    def out(self, *arguments: str) -> str:
        """Returns the trimmed output of a command that must succeed."""
        return self(*arguments).stdout.strip()

    def pull(self, reference: str) -> None:
        self("pull", reference)


class Podman(Client):
    """Podman with storage of its own. `runtime` is a program name or path."""

    def __init__(self, runtime: str = "runc", name: str = "podman") -> None:
        self.name, self.socket = name, os.path.abspath(f"{name}.sock")
        # The default limits may exceed ours, which not even root can raise everywhere.
        config = Path(f"{name}.conf").absolute()
        # Networks would otherwise be stored in the host's /etc.
        networks = Path(f"{name}-networks").absolute()
        networks.mkdir(exist_ok=True)
        config.write_text('[containers]\ndefault_ulimits = ["nofile=1024:1024", "nproc=4096:4096"]\n'
                          f'[network]\nnetwork_config_dir = "{networks}"\n')
        self.command = ["env", f"CONTAINERS_CONF={config}", "podman", "--root", os.path.abspath(name), "--runroot", f"/run/{name}",
                        "--tmpdir", f"/run/{name}-tmp", "--cgroup-manager", "cgroupfs", "--events-backend", "file",
                        "--runtime", shutil.which(runtime) or runtime]

    def pull(self, reference: str) -> None:
        self("pull", "--tls-verify=false", reference)

    def serve(self) -> Server:
        """Starts the API service on `socket`."""
        return Server(self.name, [*self.command, "system", "service", "-t", "0", f"unix://{self.socket}"], self.socket)


class Docker(Client):
    """A running dockerd (`server`) whose default runtime is `runtime`. `--runtime runc` remains available."""

    def __init__(self, runtime: str = "runc", name: str = "docker") -> None:
        base = os.path.abspath(name)
        self.socket = f"{base}.sock"
        self.command = ["docker", "-H", f"unix://{self.socket}"]
        Path(f"{base}.json").write_text(json.dumps({"deprecated-key-path": f"{base}-key.json"}))
        runtimes = [] if runtime == "runc" else ["--add-runtime", f"qd={shutil.which(runtime) or runtime}", "--default-runtime", "qd"]
        self.server = Server(name, ["dockerd", "--config-file", f"{base}.json", "--data-root", base, "--exec-root", f"/run/{name}",
                                    "-p", f"{base}.pid", "-H", f"unix://{self.socket}", "--bridge", "none", "--iptables=false",
                                    "--ip6tables=false", "--ip-forward=false", "--ip-masq=false", "--cgroup-parent", CGROUP_PARENT,
                                    "--exec-opt", "native.cgroupdriver=cgroupfs", *runtimes], self.socket)
        self("version")
