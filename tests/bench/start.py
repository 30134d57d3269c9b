#!/usr/bin/env python3
"""Times `qd search` and rg in a tree of three small files, in turns: start.py [ROUNDS]

The goal is a median within 1 ms of rg's. Nearly all of the time is the start of the process, so the page faults and the size of the
data that the loader must relocate are printed too.
"""
import os
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from real.lib import peers  # noqa: E402

QD = os.path.abspath(os.environ.get("QD", "target/release/qd"))
GOAL_MS = 1
ARGUMENTS = ["needle", "."]
EXPECTED = b"./b.txt:a needle\n"


def measure(command: list[str]) -> tuple[float, float, float]:
    """Runs one search, and returns its wall time and CPU time in ms, and its page faults."""
    with tempfile.TemporaryFile() as output:
        start = time.perf_counter()
        pid = os.posix_spawn(command[0], command, os.environ, file_actions=[(os.POSIX_SPAWN_DUP2, output.fileno(), 1)])
        _, status, usage = os.wait4(pid, 0)
        wall = time.perf_counter() - start
        output.seek(0)
        if status != 0 or output.read() != EXPECTED:
            sys.exit(f"FAILED: {' '.join(command)} did not find the line")
    return wall * 1e3, (usage.ru_utime + usage.ru_stime) * 1e3, usage.ru_minflt


def relocated_pages(program: str) -> int:
    headers = subprocess.run(["readelf", "--program-headers", "--wide", program], capture_output=True, text=True, check=True).stdout
    segment = re.search(r"GNU_RELRO(?: +\S+){4} +(\S+)", headers)
    return int(segment[1], 16) // os.sysconf("SC_PAGE_SIZE") if segment else 0


def main() -> None:
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else 300
    peers.require("rg")
    rg = str(shutil.which("rg"))
    commands = {"qd search": [QD, "search", *ARGUMENTS], "rg": [rg, *ARGUMENTS]}
    with tempfile.TemporaryDirectory() as tree:
        os.chdir(tree)
        for name, text in (("a.txt", "hay\n"), ("b.txt", "a needle\n"), ("c.txt", "more hay\n")):
            Path(name).write_text(text)
        runs = [{name: measure(command) for name, command in commands.items()} for _ in range(rounds)]
        os.chdir("/")
    walls: dict[str, float] = {}
    for name, command in commands.items():
        walls[name], cpu, faults = (statistics.median(values) for values in zip(*(run[name] for run in runs), strict=True))
        pages = relocated_pages(command[0])
        print(f"{name:10} {walls[name]:5.1f} ms, {cpu:5.1f} ms of CPU, {faults:5.0f} page faults, {pages:5} relocated pages")
    gap = walls["qd search"] - walls["rg"]
    print(f"difference {gap:5.1f} ms (median of {rounds}); the goal of {GOAL_MS} ms is {'met' if gap <= GOAL_MS else 'MISSED'}")


if __name__ == "__main__":
    main()
