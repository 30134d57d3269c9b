"""Each measurement starts fresh sessions of one multiplexer and returns a `Result`."""

import itertools
import multiprocessing
import random
import re
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import median
from time import perf_counter, sleep

from multiplexers import MULTIPLEXERS, PROMPT, Multiplexer, Session
from terminal import Terminal

WORDS = (
    "lorem ipsum dolor sit amet consectetur adipiscing elit sed do eiusmod tempor incididunt ut labore et dolore magna aliqua "
    "error warn info debug kernel request response 200 404 GET POST /api/v1/users 10.0.0.1"
).split()
# No flood and no log line contains these.
KEYS = b"QZXJKVY"
SESSIONS = 5
SESSION_GOAL_MIB = 4


@dataclass(frozen=True)
class Result:
    """A line of results, and the figure that is compared with tmux's. Lower is better."""

    text: str
    figure: float | None = None


def prepare(directory: Path) -> None:
    """Writes the shell, the configurations and the texts that the measurements use."""
    rng = random.Random(7)
    lines = (f"{n:08} {' '.join(rng.choice(WORDS) for _ in range(rng.randint(2, 18)))}\n" for n in range(60_000))
    block = "".join(lines)
    (directory / "quarterdeck").mkdir()
    files = {
        "quarterdeck/greeted": "",
        "shell": f'#!/bin/sh\n[ $# -gt 0 ] && exec bash "$@"\nexec bash --rcfile {directory}/rc -i\n',
        "rc": f"PS1='{PROMPT.decode()} '\nunset PROMPT_COMMAND\nbind 'set enable-bracketed-paste off'\n"
        f'[ "${{MUXBENCH_LINES:-0}}" = 0 ] || head -n "$MUXBENCH_LINES" {directory}/flood.txt\n',
        "zellij.kdl": "show_startup_tips false\nshow_release_notes false\n",
        "follow.kdl": 'layout { tab split_direction="vertical" { pane focus=#true; '
        f'pane kind="logs" {{ path "{directory}/follow.log"; }}; }}; }}',
        "cat.txt": block * ((100 << 20) // len(block) + 1),
        "flood.txt": block[:4_000_000],
        "flood.sh": f"while :; do cat {directory}/flood.txt; done\n",
    }
    for name, text in files.items():
        (directory / name).write_text(text)
    (directory / "shell").chmod(0o755)


def start_echo(terminal: Terminal) -> None:
    terminal.send(b"stty -icanon; cat >/dev/null\r")
    terminal.drain(0.5, 2)


def type_keys(terminal: Terminal, count: int) -> Result:
    times = []
    for n in range(count):
        key, start = bytes([KEYS[n % len(KEYS)]]), perf_counter()
        terminal.send(key)
        terminal.wait(key, 10)
        times.append((perf_counter() - start) * 1000)
        if n % 40 == 39:
            terminal.send(b"\r")
            terminal.drain(0.03, 0.2)
        terminal.drain(0.012, 0.012)
    times.sort()
    return Result("key echo " + ", ".join(f"p{p} {times[len(times) * p // 100]:.2f} ms" for p in (50, 90, 99)), median(times))


def startup(mux: Multiplexer, directory: Path) -> Result:
    times = []
    for _ in range(SESSIONS):
        with Session(mux, directory) as session:
            times.append(session.startup * 1000)
    return Result(f"to a prompt: median {median(times):.0f} ms, worst {max(times):.0f} ms", median(times))


def idle(mux: Multiplexer, directory: Path) -> Result:
    with Session(mux, directory) as session:
        session.terminal.drain(3, 3)
        received, cpu = session.terminal.received, session.cpu_seconds()
        session.terminal.drain(10, 10)
        return Result(f"in 10 s: {session.terminal.received - received} bytes, {(session.cpu_seconds() - cpu) * 1000:.0f} ms of CPU")


def latency(mux: Multiplexer, directory: Path) -> Result:
    with Session(mux, directory) as session:
        start_echo(session.terminal)
        received = session.terminal.received
        echo = type_keys(session.terminal, 400)
        return Result(f"{echo.text}; {(session.terminal.received - received) / 400:.0f} bytes a key", echo.figure)


def load(mux: Multiplexer, directory: Path) -> Result:
    """Types beside a visible pane that floods."""
    with Session(mux, directory) as session:
        start_echo(session.terminal)
        session.run(mux.run, f"sh {directory}/flood.sh")
        session.terminal.drain(2, 2)
        start, cpu = perf_counter(), session.cpu_seconds()
        echo = type_keys(session.terminal, 200)
        return Result(f"{echo.text}; server CPU {(session.cpu_seconds() - cpu) / (perf_counter() - start):.0%}", echo.figure)


def write_log(path: Path) -> None:
    """Appends 100,000 lines a second for a minute at most."""
    line = b'2026-01-01T00:%02d:%02d.%03d %s svc=api req=%d msg="the request was answered in time by the backend"\n'
    levels, start = (b"INFO", b"WARN", b"ERROR", b"DEBUG"), perf_counter()
    with path.open("ab", buffering=0) as log:
        for tick in range(6000):
            numbers = range(tick * 1000, tick * 1000 + 1000)
            log.write(b"".join(line % (n // 6_000_000, n // 100_000 % 60, n // 100 % 1000, levels[n % 4], n) for n in numbers))
            sleep(max(0, start + (tick + 1) / 100 - perf_counter()))


def follow(mux: Multiplexer, directory: Path) -> Result:
    """Types beside a pane that follows a growing log."""
    if not mux.start_following:
        return Result("not measured")
    (directory / "follow.log").write_bytes(b"")
    writer = multiprocessing.Process(target=write_log, args=(directory / "follow.log",))
    writer.start()
    try:
        return latency(replace(mux, start=mux.start_following), directory)
    finally:
        writer.terminate()
        writer.join()


def cat(mux: Multiplexer, directory: Path, rate: int = 0) -> Result:
    with Session(mux, directory) as session:
        session.terminal.rate, cpu = rate, session.cpu_seconds()
        session.terminal.send(f"cat {directory}/cat.txt; printf '\\104ONE\\100\\n'\r".encode())
        seconds = session.terminal.wait(b"DONE@", 180)
        megabytes = (directory / "cat.txt").stat().st_size / 1e6
        return Result(f"{megabytes:.0f} MB in {seconds:.2f} s; server CPU {session.cpu_seconds() - cpu:.2f} s", seconds)


def slow(mux: Multiplexer, directory: Path) -> Result:
    """`cat` with a client that reads 100 KB a second."""
    return cat(mux, directory, 100_000)


def ctrlc(mux: Multiplexer, directory: Path) -> Result:
    times = []
    for _ in range(3):
        with Session(mux, directory) as session:
            session.terminal.send(f"sh {directory}/flood.sh\r".encode())
            session.terminal.drain(2, 2)
            session.terminal.send(b"\x03")
            times.append(session.terminal.wait(PROMPT) * 1000)
    return Result(f"from Ctrl-c in a flood to a prompt: median {median(times):.0f} ms", median(times))


def attach(mux: Multiplexer, directory: Path) -> Result:
    times = []
    with Session(mux, directory) as session:
        session.terminal.send(b"seq 1 3000\r")
        for _ in range(SESSIONS):
            session.terminal.drain(0.3, 3)
            session.terminal.close()
            sleep(0.3)
            session.terminal = Terminal(session.fill(mux.attach), session.env)
            times.append(session.terminal.wait(PROMPT) * 1000)
    return Result(f"after a hangup: median {median(times):.0f} ms, worst {max(times):.0f} ms", median(times))


def resize(mux: Multiplexer, directory: Path) -> Result:
    times = []
    with Session(mux, directory) as session:
        session.terminal.send(b"seq 1 20000\r")
        session.terminal.drain(0.5, 5)
        for n in range(10):
            session.terminal.resize(200 - 20 * (n % 2 + 1), 60 - 3 * (n % 3))
            times.append(session.terminal.drain(0.25, 3) * 1000)
    return Result(f"to the last byte: median {median(times):.0f} ms, worst {max(times):.0f} ms", median(times))


def rss(mux: Multiplexer, directory: Path, lines: int = 0) -> Result:
    """Private MiB of the server processes after opening tabs, in which pages that forks share count once. The figure is that per tab."""
    results, private = [], {}
    session = Session(mux, directory)
    session.env["MUXBENCH_LINES"] = str(lines)
    with session:
        # qd frees its start-up memory after three seconds, which must not be credited to the tabs.
        session.terminal.drain(3, 3)
        for before, tabs in itertools.pairwise((1, 1, 10, 50)):
            for _ in range(before, tabs):
                session.run(mux.new_tab)
                session.terminal.drain(0.02, 0.3)
            session.terminal.drain(1, 4)
            usage = [dict(re.findall(r"(\w+): +(\d+)", Path(f"/proc/{pid}/smaps_rollup").read_text())) for pid in session.servers()]
            private[tabs] = (sum(int(kib["Private_Dirty"]) for kib in usage) + max(int(kib["Shared_Dirty"]) for kib in usage)) / 1024
            parts = " + ".join(f"{int(kib['Private_Dirty']) / 1024:.1f}" for kib in usage)
            results.append(f"{tabs} tabs: {private[tabs]:.1f} MiB ({parts} unshared)")
    if not lines and mux.start == MULTIPLEXERS["qd"].start:
        results.append(f"the goal of {SESSION_GOAL_MIB} MiB for one is {'met' if private[1] <= SESSION_GOAL_MIB else 'MISSED'}")
    return Result("; ".join(results), (private[50] - private[1]) / 49)


def used(mux: Multiplexer, directory: Path) -> Result:
    """`rss` with shells that have printed 200 lines."""
    return rss(mux, directory, 200)


MEASUREMENTS: dict[str, Callable[[Multiplexer, Path], Result]] = {
    function.__name__: function for function in (startup, idle, latency, cat, load, follow, ctrlc, slow, attach, resize, rss, used)
}
