#!/usr/bin/env python3
"""Compares the CPU of a fully cached build of 50 packages and 5,000 files with turbo's native executable: build.py [--full]

Each program has its own checkout. Figures are medians of alternating rounds and include child processes. The goal is a ratio of
at most 0.5. Needs root and QD_NODE_MODULES.
"""
from __future__ import annotations

import resource
import statistics
import sys
import time
from collections.abc import Callable
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from real.build.buildlib import dry_run, generate, turbo_binary, use_fast_managers  # noqa: E402
from real.lib.containerlib import Result, isolate  # noqa: E402

ROUNDS = 21 if "--full" in sys.argv else 5
PACKAGES, FILES = 50, 100


def cpu_milliseconds(program: Callable[[str], Result]) -> float:
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    program("build")
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime) * 1e3


def main() -> None:
    turbo_binary(2)
    home = isolate("git")
    use_fast_managers(home / "bin")
    ours, theirs = (generate(home / name, 1, PACKAGES, FILES) for name in ("qd", "turbo"))
    # Both programs reread a file that is as new as their record of it, which a checkout in use rarely has.
    time.sleep(2)
    for repository, program in ((ours, ours.qd), (theirs, theirs.turbo)):
        repository.git("status")
        program("build")
        statuses = [task["cache"]["status"] for task in dry_run(program("build", "--dry=json"))["tasks"]]
        if statuses != ["HIT"] * PACKAGES:
            sys.exit(f"{repository.root.name} did not cache all tasks: {statuses}")
    if ours.outputs() != theirs.outputs():
        sys.exit("the outputs differ")
    rounds = [(cpu_milliseconds(ours.qd), cpu_milliseconds(theirs.turbo)) for _ in range(ROUNDS)]
    own, other = (statistics.median(column) for column in zip(*rounds, strict=True))
    print(f"cached build, {PACKAGES} packages   qd {own:6.1f} ms   turbo {other:6.1f} ms   ratio {own / other:.2f}")


main()
