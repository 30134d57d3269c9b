"""Black-box benchmark of terminal multiplexers at 200x60. Each measurement runs for all of them before the next one starts.

QD names the binary (default: target/release/qd). tmux and zellij are taken from PATH.
"""

import argparse
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from statistics import median
from time import perf_counter

from measurements import MEASUREMENTS, Result, prepare
from multiplexers import MULTIPLEXERS

DEFAULT_MEASUREMENTS = ("startup", "latency", "cat", "load", "rss", "used")
DEFAULT_MULTIPLEXERS = ("qd", "tmux")
# These measurements are repeated with the multiplexers in turns, and their medians are compared.
ROUNDS = {"startup": 3, "latency": 3}
# The highest ratio to tmux, and the most private MiB per idle pane.
RATIO_GOALS = {"startup": 1.0, "latency": 0.95}
MEMORY_GOALS = {"rss": 0.1, "used": 0.1}
UNITS = {"cat": "s", "slow": "s", "rss": "MiB per pane", "used": "MiB per pane"}


def compare(measurement: str, qd: float, tmux: float | None) -> str:
    """Returns a line with qd's figure, its ratio to tmux's, and whether its goal is met."""
    line = f"{measurement:8} qd {qd:.3f} {UNITS.get(measurement, 'ms')}"
    if tmux:
        line += f", tmux {tmux:.3f}: {qd / tmux:.2f} x tmux"
    if goal := MEMORY_GOALS.get(measurement):
        line += f"; the goal of {goal} MiB is {'met' if qd <= goal else 'MISSED'}"
    elif tmux and (goal := RATIO_GOALS.get(measurement)):
        line += f"; the goal of {goal} x is {'met' if qd / tmux <= goal else 'MISSED'}"
    return line


def main() -> int:
    parser = argparse.ArgumentParser(prog="python3 tests/bench/mux", description=__doc__)
    parser.add_argument("measurements", nargs="*", help=f"any of {' '.join(MEASUREMENTS)} (default: {' '.join(DEFAULT_MEASUREMENTS)})")
    parser.add_argument("--full", action="store_true", help="run every measurement, also for zellij and for sessions of 50 panes")
    parser.add_argument("--mux", action="append", choices=MULTIPLEXERS, help="only this multiplexer; may be repeated")
    options = parser.parse_args()
    if unknown := set(options.measurements) - set(MEASUREMENTS):
        parser.error(f"unknown measurement {', '.join(unknown)}")
    qd = Path(os.environ.get("QD") or Path(__file__).resolve().parents[3] / "target/release/qd").resolve()
    if not qd.is_file():
        parser.error(f"{qd} not found: run cargo build --release")

    # The pages of a file that was just written would count as private memory.
    os.sync()
    status, start = 0, perf_counter()
    summary: list[str] = []
    with tempfile.TemporaryDirectory() as scratch:
        directory = Path(scratch)
        prepare(directory)
        (directory / "qd").symlink_to(qd)
        os.environ["PATH"] = f"{directory}:{os.environ['PATH']}"
        names = options.mux or list(MULTIPLEXERS if options.full else DEFAULT_MULTIPLEXERS)
        for name in [name for name in names if not MULTIPLEXERS[name].program]:
            print(f"skipped: {name} is not installed")
            names.remove(name)
        for measurement in options.measurements or (MEASUREMENTS if options.full else DEFAULT_MEASUREMENTS):
            figures: dict[str, list[float]] = {}
            for name in names * ROUNDS.get(measurement, 1):
                try:
                    result = MEASUREMENTS[measurement](MULTIPLEXERS[name], directory)
                except (OSError, subprocess.SubprocessError) as error:
                    result, status = Result(f"FAILED: {error}"), 1
                print(f"{measurement:8} {name:7} {result.text}", flush=True)
                if result.figure is not None:
                    figures.setdefault(name, []).append(result.figure)
            if "qd" in figures:
                summary.append(compare(measurement, median(figures["qd"]), median(figures["tmux"]) if "tmux" in figures else None))
    print("", *summary, f"finished in {perf_counter() - start:.0f} s", sep="\n")
    return status


if __name__ == "__main__":
    sys.exit(main())
