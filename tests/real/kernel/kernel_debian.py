"""Downloads and unpacks the newest Debian kernel with CONFIG_RUST, without changing the machine's apt state."""

import os
import re
import shutil
import subprocess
from pathlib import Path

SUITE = "trixie-backports"
KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"
CACHE = Path(os.environ.get("CARGO_TARGET_DIR", "target")).resolve() / "tools" / "debian-rust-kernel"
# Two Rust drivers and a C driver. None depends on another module.
MODULES = ("qt2025", "ax88796b_rust", "dummy")


class Unavailable(Exception):
    """The kernel cannot be downloaded on this machine."""


def output(*command: str, cwd: Path | None = None) -> str:
    done = subprocess.run(command, cwd=cwd, capture_output=True, text=True, check=False)
    if done.returncode:
        raise Unavailable(f"{command[0]} failed: {done.stderr.strip()[-300:]}")
    return done.stdout


def mirror() -> str:
    """Returns the Debian mirror of the machine's apt configuration."""
    rows = output("apt-get", "indextargets", "--no-release-info", "--format", "$(REPO_URI)").split()
    for uri in rows:
        if uri.rstrip("/").endswith("/debian"):
            return uri
    raise Unavailable("apt has no Debian mirror")


def fetch() -> Path:
    """Returns a directory with `vmlinuz`, `config` and one `.ko` file for each of MODULES."""
    if (CACHE / "vmlinuz").exists():
        return CACHE
    work = CACHE / "apt"
    shutil.rmtree(work, ignore_errors=True)
    for name in ("lists/partial", "cache", "parts"):
        (work / name).mkdir(parents=True)
    (work / "sources.list").write_text(f"deb [arch=amd64 signed-by={KEYRING}] {mirror()} {SUITE} main\n")
    (work / "status").touch()
    settings = {"Dir::Etc::SourceList": "sources.list", "Dir::Etc::SourceParts": "parts", "Dir::State::Lists": "lists",
                "Dir::State::status": "status", "Dir::Cache": "cache"}
    options = [f"-o{key}={work / name}" for key, name in settings.items()] + ["-oAPT::Architecture=amd64"]
    try:
        output("apt-get", *options, "update", "-qq")
        depends = output("apt-cache", *options, "depends", "linux-image-amd64")
        found = re.search(r"Depends: linux-image-(\S+-amd64)", depends)
        if not found:
            raise Unavailable(f"{SUITE} has no linux-image-amd64")
        release = found[1]
        output("apt-get", *options, "download", "-qq", f"linux-binary-unsigned-{release}", f"linux-modules-{release}",
               f"linux-base-{release}", cwd=work)
        for package in work.glob("*.deb"):
            output("dpkg-deb", "-x", str(package), str(work / "root"))
        files = [path for path in (work / "root").rglob("*") if path.is_file()]
        for path in files:
            name = path.name.removesuffix(".ko.xz")
            if name != path.name and name in MODULES:
                module = subprocess.check_output(["xz", "-dc", path])
                (CACHE / f"{name}.ko").write_bytes(module)
        shutil.copy(next(path for path in files if path.name in ("config", f"config-{release}")), CACHE / "config")
        shutil.move(next(path for path in files if path.name.startswith("vmlinuz")), CACHE / "vmlinuz")
    finally:
        shutil.rmtree(work)
    return CACHE
