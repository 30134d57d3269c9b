"""The library for new suites: running programs, waiting, checking, and a private home or private namespaces.

QD names the binary under test. tests/README.md has an example.
"""

import atexit
import contextlib
import ctypes
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import NoReturn, TypeVar

QD = os.path.abspath(os.environ.get("QD", "target/release/qd"))
QD_OCI = os.path.abspath(os.environ.get("QD_OCI") or os.path.join(os.path.dirname(QD), "qd-oci"))
CGROUPS = Path("/sys/fs/cgroup")
# The temporary directory; set only inside the namespaces.
HOME_VARIABLE = "QD_TEST_CONTAINER_HOME"
# The cgroups that become the root of the cgroup namespace, separated by colons.
CGROUPS_VARIABLE = "QD_TEST_CONTAINER_CGROUPS"
CLONE_NEWCGROUP = 0x02000000
AS_NOBODY = ("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups")

T = TypeVar("T")
Result = subprocess.CompletedProcess[str]


def skip(reason: str) -> NoReturn:
    """Ends the script, and reports it as skipped."""
    print(f"skipped: {reason}")
    sys.exit(0)


def wait_for(what: str, condition: Callable[[], T | None], seconds: float = 120) -> T:
    """Polls `condition` and returns its first true value; exits if there is none in time."""
    deadline = time.monotonic() + seconds
    while not (value := condition()):
        if time.monotonic() > deadline:
            sys.exit(f"timed out waiting for {what}")
        time.sleep(0.05)
    return value


def run(*command: str | Path, check: bool = True, stdin: str = "", seconds: float = 180) -> Result:
    """Runs a command and captures its output. With `check`, a failure ends the script and shows that output."""
    result = subprocess.run(command, input=stdin, capture_output=True, text=True, errors="replace", timeout=seconds)
    if check and result.returncode:
        sys.exit(f"{' '.join(map(str, command))}: exit code {result.returncode}\n{result.stdout}{result.stderr}")
    return result


def qd(*arguments: str | Path) -> str:
    """Returns the output of a qd command that must succeed."""
    return run(QD, *arguments).stdout


class Checks:
    """A count of checks that prints each one."""

    def __init__(self) -> None:
        self.passed, self.failed = 0, 0

    def check(self, what: str, holds: object, detail: object = "") -> None:
        self.passed += bool(holds)
        self.failed += not holds
        print(f"  {what}" if holds else f"FAILED: {what}: {detail}", flush=True)

    def equal(self, what: str, got: object, expected: object) -> None:
        self.check(what, got == expected, f"got {got!r}, expected {expected!r}")

    def finish(self, name: str) -> NoReturn:
        print(f"{name}: {self.passed} of {self.passed + self.failed}")
        sys.exit(1 if self.failed else 0)


class Server:
    """A daemon that logs to `NAME.log` and can be stopped and started again."""

    def __init__(self, name: str, command: Sequence[str], address: str | tuple[str, int]) -> None:
        self.log, self.command, self.address = Path(f"{name}.log").absolute(), command, address
        self.start()

    def start(self) -> None:
        with self.log.open("a") as log:
            self.process = subprocess.Popen(self.command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        wait_for(self.command[0], self._is_listening)

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(120)

    def _is_listening(self) -> bool:
        if self.process.poll() is not None:
            sys.exit(f"{self.command[0]} exited:\n{self.log.read_text()[-3000:]}")
        with socket.socket(socket.AF_UNIX if isinstance(self.address, str) else socket.AF_INET) as client:
            return client.connect_ex(self.address) == 0


def enter_home(program: str = QD) -> Path:
    """Changes into a temporary directory that also holds all XDG directories; it is removed at exit.

    The directory of `program` comes first on PATH.
    """
    home = tempfile.mkdtemp(prefix="qd-")
    atexit.register(shutil.rmtree, home, ignore_errors=True)
    os.chmod(home, 0o755)
    os.chdir(home)
    os.mkdir("run", 0o700)
    os.makedirs("xdg/quarterdeck")
    open("xdg/quarterdeck/greeted", "w").close()
    os.environ.update(HOME=home, XDG_RUNTIME_DIR=f"{home}/run", XDG_CONFIG_HOME=f"{home}/xdg", XDG_STATE_HOME=f"{home}/xdg",
                      QD_TEST_MACHINE=home, SHELL="/bin/sh", PS1="host> ", LANG="C.UTF-8",
                      PATH=f"{os.path.dirname(program)}:{os.environ['PATH']}")
    return Path(home)


def isolate(*programs: str, needs_runtime: bool = False) -> Path:
    """Runs this script again in new mount, network, PID and cgroup namespaces, and returns only there.

    The result is a temporary directory, which is also the working directory and HOME. Loopback is up, and /run, /var/lib
    and /dev/shm are empty. The script is skipped without root or one of `programs`; `needs_runtime` requires `QD_OCI`.
    """
    if inside := os.environ.get(HOME_VARIABLE):
        if os.getpid() == 1:
            _prepare_namespaces()
            _become_init()
        os.chdir(inside)
        return Path(inside)
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    if os.geteuid() != 0:
        skip("needs root")
    if missing := [p for p in ("unshare", "ip", "mount", *programs) if not shutil.which(p)]:
        skip(f"not installed: {', '.join(missing)}")
    if needs_runtime and not os.path.exists(QD_OCI):
        skip(f"{QD_OCI} not found: cargo build --release --manifest-path app/oci/Cargo.toml")
    if run("unshare", "-nmpfC", "--mount-proc", "true", check=False).returncode:
        skip("cannot create namespaces")
    sys.exit(_supervise())


def _hierarchies() -> list[tuple[Path, str, str]]:
    """Returns the mount point, file system type and options of each cgroup hierarchy."""
    mounts = (line.split() for line in Path("/proc/self/mounts").read_text().splitlines())
    return [(Path(m[1]), m[2], m[3]) for m in mounts if m[2] in ("cgroup", "cgroup2") and Path(m[1]).is_relative_to(CGROUPS)]


def _create_cgroups(name: str) -> Iterator[Path]:
    """Creates a cgroup in each hierarchy. On v1 it is below our own, whose limits therefore still apply."""
    own = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    for mount, kind, options in _hierarchies():
        parent = mount
        if kind == "cgroup":
            parent = next(mount / path[1:] for _, names, path in own if names.split(",")[0] in options.split(","))
            parent = parent if parent.is_dir() else mount
        (parent / name).mkdir()
        yield parent / name
        if kind == "cgroup" and "cpuset" in options.split(","):
            for file in ("cpuset.cpus", "cpuset.mems"):
                (parent / name / file).write_text((parent / file).read_text())


def _thaw(cgroups: Sequence[Path]) -> None:
    """Resumes paused containers: under cgroup v1 a frozen process cannot be killed."""
    for cgroup in cgroups:
        for directory, _, files in os.walk(cgroup):
            if "freezer.state" in files:
                with contextlib.suppress(OSError):
                    Path(directory, "freezer.state").write_text("THAWED")


def remove_cgroups(cgroups: Sequence[Path]) -> bool:
    """Removes the cgroups with their children, and returns whether all are gone. One with a process remains."""
    _thaw(cgroups)
    for cgroup in cgroups:
        for directory, _, _ in os.walk(cgroup, topdown=False):
            with contextlib.suppress(OSError):
                os.rmdir(directory)
    return not any(cgroup.exists() for cgroup in cgroups)


def _supervise() -> int:
    home = Path(tempfile.mkdtemp(prefix="qd-"))
    home.chmod(0o755)
    (home / "run").mkdir(0o700)
    (home / "xdg/quarterdeck").mkdir(parents=True)
    (home / "xdg/quarterdeck/greeted").touch()
    env = {k: v for k, v in os.environ.items() if not k.startswith(("DOCKER_", "CONTAINER")) and not k.lower().endswith("_proxy")}
    env.update(HOME=str(home), XDG_RUNTIME_DIR=f"{home}/run", QD=QD, SHELL="/bin/sh", PS1="host> ", LANG="C.UTF-8")
    env.update({f"XDG_{kind}_HOME": f"{home}/xdg" for kind in ("CONFIG", "STATE", "DATA", "CACHE")})
    env.update({HOME_VARIABLE: str(home), "PATH": f"{os.path.dirname(QD)}:{env['PATH']}"})
    cgroups: list[Path] = []
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    try:
        for cgroup in _create_cgroups(f"qdtest-{home.name[3:]}"):
            cgroups.append(cgroup)
        command = ["unshare", "-nmpf", "--kill-child", "--mount-proc", sys.executable, *sys.argv]
        return subprocess.run(command, env={**env, CGROUPS_VARIABLE: ":".join(map(str, cgroups))}).returncode
    finally:
        wait_for(f"the removal of {cgroups}", lambda: remove_cgroups(cgroups), 60)
        shutil.rmtree(home, ignore_errors=True)


def _prepare_namespaces() -> None:
    run("ip", "link", "set", "lo", "up")
    # containerd creates a directory in /opt, which may also hold the programs under test.
    keeps_opt = any(p.startswith("/opt/") for p in (sys.prefix, QD, os.getcwd(), *os.environ["PATH"].split(":")))
    for directory in ("/run", "/var/lib", "/dev/shm", *([] if keeps_opt else ["/opt"])):
        if os.path.isdir(directory):
            run("mount", "-t", "tmpfs", "-o", f"mode={'1777' if directory == '/dev/shm' else '755'}", "tmpfs", directory)
    for cgroup in os.environ.pop(CGROUPS_VARIABLE).split(":"):
        Path(cgroup, "cgroup.procs").write_text("0")
    if ctypes.CDLL(None).unshare(CLONE_NEWCGROUP):
        sys.exit("cannot create a cgroup namespace")
    # New mounts have the cgroup namespace's root as theirs, so no program can create a cgroup outside of it.
    for mount, kind, options in _hierarchies():
        run("umount", "-l", mount)
        run("mount", "-t", kind, "-o", ",".join(o for o in options.split(",") if not o.startswith("release_agent")), kind, mount)
    if (CGROUPS / "cgroup.controllers").exists():
        # A v2 cgroup passes controllers to its children only while it has no processes.
        (CGROUPS / "init").mkdir()
        (CGROUPS / "init/cgroup.procs").write_text("0")
        (CGROUPS / "cgroup.subtree_control").write_text(" ".join(f"+{c}" for c in (CGROUPS / "cgroup.controllers").read_text().split()))


def _become_init() -> None:
    """Forks. The child returns; the parent reaps orphans until the child exits."""
    if not (script := os.fork()):
        return
    while (ended := os.wait())[0] != script:
        pass
    _thaw([CGROUPS])
    os._exit(1 if os.WIFSIGNALED(ended[1]) else os.WEXITSTATUS(ended[1]))
