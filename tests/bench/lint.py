#!/usr/bin/env python3
"""Compares the CPU time of `qd lint` with that of PyPI's ruff on this Python's library: lint.py [--full]

Each figure is the least user and system time of alternating rounds. The short form uses every tenth file.
"""
from __future__ import annotations

import os
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from real.lib.containerlib import QD, run, skip  # noqa: E402

ROUNDS, STEP = (3, 1) if "--full" in sys.argv else (4, 10)
# A cached case runs on the tree that the case before it left.
CASES = {
    "check": "check -n",
    "check as JSON": "check -n --output-format json",
    "format --check": "format -n --check",
    "check --fix": "check --fix",
    "check, cached": "check",
    "format": "format",
    "format, cached": "format",
}


def measure(command: list[str], directory: Path) -> tuple[float, float]:
    """Returns the CPU seconds and the peak resident MiB of a command."""
    child = subprocess.Popen(command, cwd=directory, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    _, status, usage = os.wait4(child.pid, 0)
    child.returncode = os.waitstatus_to_exitcode(status)
    # The library's tests include invalid files, for which `format` exits with 2.
    if child.returncode not in (0, 1, 2) or not usage.ru_utime + usage.ru_stime:
        sys.exit(f"{' '.join(command)}: exit code {child.returncode}")
    return usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024


def main() -> None:
    # With backtraces, ruff captures one for each fix that it cannot make.
    os.environ["RUST_BACKTRACE"] = "0"
    ruff = shutil.which("ruff") or skip("ruff is not installed")
    programs = {"qd": [QD, "lint"], "ruff": [ruff]}
    if len({run(*program, "--version").stdout for program in programs.values()}) != 1:
        skip("qd lint and ruff have different versions")
    library = Path(sysconfig.get_path("stdlib"))
    sources = sorted(path.relative_to(library) for path in library.rglob("*.py") if "site-packages" not in path.parts)[::STEP]
    results: dict[tuple[str, str], list[tuple[float, float]]] = {}
    for _ in range(ROUNDS):
        with tempfile.TemporaryDirectory(prefix="qd-") as home:
            for copy in (Path(home, name) for name in programs):
                for source in sources:
                    (copy / source).parent.mkdir(parents=True, exist_ok=True)
                    shutil.copyfile(library / source, copy / source)
            for case, flags in CASES.items():
                for name, program in programs.items():
                    results.setdefault((case, name), []).append(measure([*program, *flags.split(), "--isolated"], Path(home, name)))
    print(f"{len(sources)} files")
    for case in CASES:
        (ours, our_memory), (peer, peer_memory) = (min(results[case, name]) for name in programs)
        print(f"{case:15} qd {ours:6.3f} s {our_memory:4.0f} MiB   ruff {peer:6.3f} s {peer_memory:4.0f} MiB   ratio {ours / peer:.2f}")


if __name__ == "__main__":
    main()
