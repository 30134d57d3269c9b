"""Bundles for the scripts that call an OCI runtime directly. Use it after `containerlib.isolate`."""
from __future__ import annotations

import json
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from real.lib.containerlib import CGROUP_PARENT, Result, busybox_layer, run

Config = dict[str, Any]


def bundle(name: str, args: Sequence[str], *edits: Callable[[Config], object]) -> Path:
    """Writes runc's example configuration, without a terminal, for a shared busybox root. Its cgroup is named `name`."""
    rootfs, directory = Path("rootfs").absolute(), Path("bundles", name).absolute()
    if not rootfs.exists():
        rootfs.mkdir()
        run("tar", "-C", rootfs, "-xf", busybox_layer(Path("rootfs.tar")))
        run("runc", "spec")
    config = json.loads(Path("config.json").read_text())
    config["root"]["path"] = str(rootfs)
    config["process"].update(terminal=False, args=list(args))
    config["linux"]["cgroupsPath"] = f"{CGROUP_PARENT}/{name}"
    for edit in edits:
        edit(config)
    directory.mkdir(parents=True, exist_ok=True)
    (directory / "config.json").write_text(json.dumps(config))
    return directory


class Runtime:
    """A runtime with a state directory of its own. `wrapper` is a command that it is started through."""

    def __init__(self, program: str, wrapper: Sequence[str] = ()) -> None:
        self.root = Path("/run", f"state-{Path(program).name}")
        self.command = [*wrapper, shutil.which(program) or program, "--root", str(self.root)]

    def __call__(self, *arguments: str | Path) -> Result:
        """Returns the result, with standard error in `stdout`. That is a file, because a detached container keeps it open."""
        with tempfile.TemporaryFile("a+", errors="replace") as output:
            status = subprocess.run([*self.command, *arguments], stdin=subprocess.DEVNULL, stdout=output, stderr=output, timeout=180)
            output.seek(0)
            return subprocess.CompletedProcess(arguments, status.returncode, output.read(), "")

    def out(self, *arguments: str | Path) -> str:
        """Returns the trimmed output of a command that must succeed."""
        result = self(*arguments)
        assert result.returncode == 0, result
        return result.stdout.strip()

    def status(self, name: str) -> str:
        return str(json.loads(self.out("state", name))["status"])
