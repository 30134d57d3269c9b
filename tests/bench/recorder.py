#!/usr/bin/env python3
"""Compares the flight recorder of $QD with that of an earlier release, $QD_RELEASED, in turns.

By default it times queries that the index cannot narrow. Both binaries must print the same records, and the goal is five
times the release's speed. With --loss it measures how much a kill loses under load, where the goal is under a second.
tests/real/session/incident.py also measures that loss, over repeated kills and restarts.
"""
import argparse
import contextlib
import datetime
import multiprocessing
import os
import random
import resource
import signal
import sqlite3
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from real.lib.session import QD, Session, enter_home, until

SPEED_GOAL, LOSS_GOAL = 5, 1.0
# Up to 64 MiB, `qd records` first verifies the whole file.
SHORT_MIB, FULL_MIB = 66, 512
SHORT_SECONDS, FULL_SECONDS = 20, 120
SAMPLE_LINES = 60_000
# The index admits every pack for each of these, and few records match.
QUERIES = [
    r"/\d{9}/",
    r"/\b\d{5}\s\w+\s\d{3}\s/",
    "bytes:3000..4000",
    "-order",
    "-path:*",
    "~xyzzy",
    "zq",
]
# Every query matches this line, so that the outputs are worth comparing.
RARE_LINE = 'level=warn msg="xyzzy lost 12345 of 678 items" id=zq123456789 bytes=3500\n'


class Run(NamedTuple):
    seconds: float
    cpu_seconds: float
    output: bytes


def log_line(rng: random.Random) -> str:
    if rng.randrange(20_000) == 0:
        return RARE_LINE
    order, status = rng.randrange(100_000), 503 if rng.randrange(500) == 0 else 200
    size = rng.randrange(1000) + rng.choice([0, 8000])
    return f'level=info msg="handled order {order} in {rng.randrange(97)} ms" path=/api/orders/{order} status={status} bytes={size}\n'


def recording_path(session: Session) -> Path:
    return Path(f"xdg/quarterdeck/recordings/{session.name}.db")


def follow_log(session: Session) -> Path:
    """Opens an empty log in a pane, and returns its path once its lines are recorded."""
    log = Path(f"{session.name}.log").resolve()
    log.write_text("")
    subprocess.check_output([*session.command, "-s", session.name, "action", "new-pane", "--kind", "logs", "--arg", f"path={log}"])
    await_line(session, log, "first-order")
    return log


def await_line(session: Session, log: Path, word: str) -> None:
    def is_recorded() -> bytes:
        with log.open("a") as file:
            file.write(f"level=info msg={word}\n")
        return subprocess.run([*session.command, "-s", session.name, "records", "-n1", word], capture_output=True).stdout

    if not until(is_recorded):
        sys.exit("FAILED: the session did not record the log")


def record_sample(path: Path) -> None:
    """Records a log in a session, and copies the recording to `path`."""
    rng = random.Random(1)
    with Session() as session:
        log = follow_log(session)
        with log.open("a") as file:
            file.writelines(log_line(rng) for _ in range(SAMPLE_LINES))
        await_line(session, log, "last-order")
    with contextlib.closing(sqlite3.connect(recording_path(session))) as db:
        db.execute("VACUUM INTO ?", [str(path)])


def grow(path: Path, size: int) -> None:
    """Repeats a recording's full packs of records until it has `size` bytes. Recording that much would take minutes."""
    with contextlib.closing(sqlite3.connect(path)) as db, db:
        packs = [pack for (pack,) in db.execute("SELECT pack FROM sieve ORDER BY pack")][1:-1]
        copies = 0
        while db.execute("SELECT page_count * page_size FROM pragma_page_count, pragma_page_size").fetchone()[0] < size:
            pack, copies = packs[copies % len(packs)], copies + 1
            columns = "track, first, last, count, whole, size, data"
            copy = db.execute(f"INSERT INTO pack({columns}) SELECT {columns} FROM pack WHERE id=?", [pack]).lastrowid
            db.execute("INSERT INTO sieve SELECT ?, bits FROM sieve WHERE pack=?", [copy, pack])
            db.execute("INSERT INTO checksum SELECT ?, data_crc, index_crc FROM checksum WHERE pack=?", [copy, pack])


def run(program: str, recording: Path, query: str) -> Run:
    before, start = resource.getrusage(resource.RUSAGE_CHILDREN), time.perf_counter()
    output = subprocess.check_output([program, "records", "--file", recording, "-n0", f"--filter={query}"])
    seconds, after = time.perf_counter() - start, resource.getrusage(resource.RUSAGE_CHILDREN)
    return Run(seconds, after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime, output)


def compare_queries(released: str, recording: Path, queries: list[str]) -> None:
    # Neither program should have to fill the page cache for the other.
    with recording.open("rb") as file:
        while file.read(1 << 20):
            pass
    print(f"{recording.stat().st_size >> 20} MiB, {len(os.sched_getaffinity(0))} cores; seconds, with CPU seconds in parentheses")
    met = 0
    for query in queries:
        old, new = run(released, recording, query), run(QD, recording, query)
        if new.output != old.output:
            sys.exit(f"FAILED: the outputs for {query} differ")
        ratio = old.seconds / new.seconds
        met += ratio >= SPEED_GOAL
        print(f"{query:28} {len(new.output.splitlines()):5} records  released {old.seconds:5.2f} ({old.cpu_seconds:5.2f})"
              f"  qd {new.seconds:5.2f} ({new.cpu_seconds:5.2f})  {ratio:4.1f} times as fast"
              f"  {'met' if ratio >= SPEED_GOAL else 'MISSED'}", flush=True)
    print(f"the goal of {SPEED_GOAL} times is met for {met} of {len(queries)} queries")


def use_cpu(parent: int) -> None:
    while os.getppid() == parent:
        sum(range(100_000))


def use_disk(parent: int) -> None:
    block = os.urandom(16 << 20)
    while os.getppid() == parent:
        with open("load", "wb", buffering=0) as file:
            file.write(block)
            os.fsync(file.fileno())


@contextlib.contextmanager
def load() -> Iterator[None]:
    """Runs two busy processes per core, and one that writes and syncs a file."""
    jobs = [use_disk, *[use_cpu] * 2 * len(os.sched_getaffinity(0))]
    processes = [multiprocessing.get_context("fork").Process(target=job, args=[os.getpid()]) for job in jobs]
    for process in processes:
        process.start()
    try:
        yield
    finally:
        for process in processes:
            process.kill()
            process.join()


def measure_loss(name: str, program: str, seconds: int) -> float:
    """Logs 2,000 lines a second, which a terminal shows too, and then kills the server. Returns the largest possible loss.

    Another process can read exactly what survives a kill. So each poll gives the loss of a kill at that instant: the age of
    the oldest line that is not committed.
    """
    session, rng = Session(), random.Random(1)
    session.command = [program]
    pending: list[int] = []
    losses = []
    with session:
        session.type(f"tail -F {session.name}.log")
        log = follow_log(session)
        with load(), contextlib.closing(sqlite3.connect(recording_path(session))) as db, log.open("a") as file:
            def loss(now: int) -> float:
                (newest,) = db.execute("SELECT last FROM pack WHERE track=-1 ORDER BY id DESC LIMIT 1").fetchone()
                pending[:] = [at for at in pending if at > newest]
                return (now - min(pending, default=now)) / 1e9

            start, lines = time.monotonic(), 0
            while (elapsed := time.monotonic() - start) < seconds:
                micros = time.time_ns() // 1000
                stamp = datetime.datetime.fromtimestamp(micros / 1e6, datetime.timezone.utc).isoformat(timespec="microseconds")
                count = max(1, int(2000 * elapsed) - lines)
                file.writelines(f"time={stamp} {log_line(rng)}" for _ in range(count))
                file.flush()
                lines += count
                pending.append(micros * 1000)
                losses.append(loss(time.time_ns()))
                time.sleep(0.01)
            os.kill(session.pid, signal.SIGKILL)
            at_kill = loss(time.time_ns())
    losses.sort()
    print(f"{name:8} median {losses[len(losses) // 2]:.2f} s, p99 {losses[len(losses) * 99 // 100]:.2f} s, "
          f"at most {losses[-1]:.2f} s in {len(losses)} polls; the kill lost {at_kill:.2f} s", flush=True)
    return max(losses[-1], at_kill)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--full", action="store_true", help=f"query {FULL_MIB} MiB, or measure the loss for {FULL_SECONDS} s")
    parser.add_argument("--loss", action="store_true", help="measure the loss at a kill instead of queries")
    parser.add_argument("--file", type=lambda name: Path(name).resolve(), help="query this recording instead of creating one")
    parser.add_argument("queries", nargs="*", default=QUERIES, metavar="QUERY", help="filters to run instead of the built-in ones")
    args = parser.parse_args()
    if not os.environ.get("QD_RELEASED"):
        print("skipped: set QD_RELEASED to the binary of an earlier release")
        return
    released = os.path.abspath(os.environ["QD_RELEASED"])
    home = enter_home()
    if args.loss:
        seconds = FULL_SECONDS if args.full else SHORT_SECONDS
        old, new = measure_loss("released", released, seconds), measure_loss("qd", QD, seconds)
        print(f"{new / old:.2f} times the release's loss; the goal of under {LOSS_GOAL:.0f} s is {'met' if new < LOSS_GOAL else 'MISSED'}")
        return
    recording = args.file or Path(home, "recording.db")
    if not args.file:
        record_sample(recording)
        grow(recording, (FULL_MIB if args.full else SHORT_MIB) << 20)
    compare_queries(released, recording, args.queries)


if __name__ == "__main__":
    main()
