"""Black-box benchmark of terminal multiplexers at 200x60. Each measurement runs for all of them before the next one starts.

QD names the binary (default: target/release/qd). tmux and zellij are taken from PATH.
"""

import argparse
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from measurements import MEASUREMENTS, prepare
from multiplexers import MULTIPLEXERS


def main() -> int:
    parser = argparse.ArgumentParser(prog="python3 tests/bench/mux", description=__doc__)
    parser.add_argument("measurements", nargs="*", help=f"default: {' '.join(MEASUREMENTS)}")
    parser.add_argument("--mux", action="append", choices=MULTIPLEXERS, help="only this multiplexer; may be repeated")
    options = parser.parse_args()
    if unknown := set(options.measurements) - set(MEASUREMENTS):
        parser.error(f"unknown measurement {', '.join(unknown)}")
    qd = Path(os.environ.get("QD") or Path(__file__).resolve().parents[3] / "target/release/qd").resolve()
    if not qd.is_file():
        parser.error(f"{qd} not found: run cargo build --release")

    status = 0
    with tempfile.TemporaryDirectory() as scratch:
        directory = Path(scratch)
        prepare(directory)
        (directory / "qd").symlink_to(qd)
        os.environ["PATH"] = f"{directory}:{os.environ['PATH']}"
        names = options.mux or list(MULTIPLEXERS)
        for name in [name for name in names if not MULTIPLEXERS[name].program]:
            print(f"skipped: {name} is not installed")
            names.remove(name)
        for measurement in options.measurements or MEASUREMENTS:
            for name in names:
                try:
                    result = MEASUREMENTS[measurement](MULTIPLEXERS[name], directory)
                except (OSError, subprocess.SubprocessError) as error:
                    result, status = f"FAILED: {error}", 1
                print(f"{measurement:8} {name:7} {result}", flush=True)
    return status


if __name__ == "__main__":
    sys.exit(main())
