#!/usr/bin/env python3
"""Compares the CPU of `qd logs query` with grep, mawk and lnav, and measures a pipeline: compare.py [--full]

The logs are generated from a fixed seed, with 32 MiB each or 256 with --full. A query's figure is the least user and system time of
alternating rounds, including the start and qd's index. Both programs must count the same lines.
"""

import json
import os
import random
import subprocess
import sys
import tempfile
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path

QD = os.path.abspath(os.environ.get("QD", "target/release/qd"))
LOG_BYTES = (256 if "--full" in sys.argv else 32) << 20
ROUNDS = 3
START = datetime(2026, 3, 4, tzinfo=UTC)
AGENT = "Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0"
STATUSES = [200] * 22 + [304, 404, 503]
# Each has qd's filter, and the peer's command without the file.
QUERIES = [
    ('"orders/99"', ["grep", "-c", "orders/99"]),
    ("status:>=500", ["mawk", "$9 >= 500 { n++ } END { print n }"]),
    ("status:>=500", ["lnav", "-n", "-c", ";select count(*) from access_log where sc_status >= 500"]),
]


def access_line(rng: random.Random, time: datetime) -> str:
    request = f"GET /api/{rng.choice(['orders', 'users', 'carts'])}/{rng.randrange(100_000)} HTTP/1.1"
    client = f"192.0.2.{rng.randrange(1, 255)}"
    return f'{client} - - [{time:%d/%b/%Y:%T %z}] "{request}" {rng.choice(STATUSES)} {rng.randrange(9000)} "-" "{AGENT}"'


def json_line(rng: random.Random, time: datetime) -> str:
    return json.dumps({
        "time": time.isoformat(), "level": "info", "message": "request finished", "status": str(rng.choice(STATUSES)),
        "path": f"/api/orders/{rng.randrange(100_000)}", "duration_ms": rng.randrange(900), "trace_id": f"{rng.getrandbits(128):032x}",
        "client": {"address": f"192.0.2.{rng.randrange(1, 255)}", "agent": AGENT}, "tags": ["shop", "production"],
    })


def generate(path: Path, make_line: Callable[[random.Random, datetime], str]) -> None:
    rng, size, count = random.Random(1), 0, 0
    with path.open("w") as log:
        while size < LOG_BYTES:
            size += log.write(make_line(rng, START + timedelta(milliseconds=10 * count)) + "\n")
            count += 1
    print(f"{path.name}: {count} lines, {size >> 20} MiB", flush=True)


def measure(command: list[str]) -> tuple[float, float, int]:
    """Returns a command's CPU seconds, its peak resident MiB, and the number that ends its output."""
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True) as child:
        assert child.stdout
        output = child.stdout.read()
        _, status, usage = os.wait4(child.pid, 0)
        child.returncode = os.waitstatus_to_exitcode(status)
    if child.returncode != 0:
        sys.exit(f"FAILED: {command[0]} exited with {child.returncode}")
    return usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024, int(output.split()[-1])


def main() -> None:
    with tempfile.TemporaryDirectory() as home:
        os.environ.update(HOME=home, XDG_CONFIG_HOME=home, XDG_STATE_HOME=home, XDG_CACHE_HOME=home, QD=QD)
        access_log, json_log = Path(home, "access.log"), Path(home, "events.log")
        generate(access_log, access_line)
        for query, peer in QUERIES:
            commands = [[QD, "logs", "query", "--count", "-f", query, str(access_log)], [*peer, str(access_log)]]
            rounds = [[measure(command) for command in commands] for _ in range(ROUNDS)]
            counts = {count for runs in rounds for _, _, count in runs}
            if len(counts) != 1:
                sys.exit(f"FAILED: {query}: qd and {peer[0]} count differently: {rounds}")
            (ours, our_memory, count), (theirs, their_memory, _) = (min(runs) for runs in zip(*rounds, strict=True))
            print(f"{query:13} {count:6} lines   qd {ours:5.2f} s {our_memory:4.0f} MiB   "
                  f"{peer[0]} {theirs:5.2f} s {their_memory:4.0f} MiB   ratio {ours / theirs:.2f}", flush=True)
        generate(json_log, json_line)
        for sink in ("blackhole", "file", "gzip"):
            print(f"pipeline to {sink}", flush=True)
            subprocess.run([Path(__file__).with_name("seed.sh"), json_log, sink], check=True)


if __name__ == "__main__":
    main()
