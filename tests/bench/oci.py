#!/usr/bin/env python3
"""Times create, start and delete of qd-oci and runc in turns: oci.py [ROUNDS]

The bundle is runc's example with busybox. The goal is at most 0.6 of runc's time. Needs root.
"""
import statistics
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from real.lib.containerlib import QD_OCI, isolate, wait_for  # noqa: E402
from real.container.oci_bundle import Runtime, bundle  # noqa: E402

GOAL = 0.6
STEPS = ("create", "start", "delete")


def cycle(runtime: Runtime, path: Path) -> list[float]:
    """Returns the milliseconds of each step. Waiting for the program's exit is not counted."""
    times = []
    for step in STEPS:
        if step == "delete":
            wait_for("the exit", lambda: runtime.status("bench") == "stopped")
        command = [*runtime.command, step, *(["--bundle", str(path)] if step == "create" else []), "bench"]
        started = time.perf_counter()
        subprocess.run(command, stdin=subprocess.DEVNULL, check=True)
        times.append((time.perf_counter() - started) * 1000)
    return times


def main() -> None:
    isolate("runc", "busybox", needs_runtime=True)
    rounds = int(sys.argv[1]) if sys.argv[1:] else 100
    path = bundle("bench", ["true"])
    runtimes = {"qd-oci": Runtime(QD_OCI), "runc": Runtime("runc")}
    samples: dict[str, list[list[float]]] = {name: [] for name in runtimes}
    for turn in range(rounds):
        for name in sorted(runtimes, reverse=turn % 2 == 1):
            samples[name].append(cycle(runtimes[name], path))
    print(f"{'median ms':10}", *(f"{step:>7}" for step in (*STEPS, "total")))
    totals = {name: statistics.median(map(sum, cycles)) for name, cycles in samples.items()}
    for name, cycles in samples.items():
        print(f"{name:10}", *(f"{value:7.1f}" for value in (*map(statistics.median, zip(*cycles, strict=True)), totals[name])))
    ratio = totals["qd-oci"] / totals["runc"]
    print(f"ratio {ratio:.2f} over {rounds} rounds (goal: at most {GOAL})")
    sys.exit(ratio > GOAL)


main()
