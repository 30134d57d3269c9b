#!/usr/bin/env python3
"""Measures the fleet: fleet.py [--full] [run | logs | scale]...   (as root)

run:   `qd fleet run -- true` and `clush -b true` on real sshd hosts, in turns.
logs:  the bytes on the wire for a filter with rare matches.
scale: the session's memory, CPU and key latency with simulated collectors on loopback.
"""

import asyncio
import fcntl
import json
import multiprocessing
import os
import pty
import re
import select
import statistics
import struct
import subprocess
import sys
import termios
import time
from pathlib import Path

import pyte

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from real.fleet import fleetlib
from real.lib import session
from real.fleet.fleetlib import WORK, Host, fleet

IS_FULL = "--full" in sys.argv
PORT = 7022
FRAME_MS = 1000 / 60


def verdict(is_met: bool) -> str:
    return "met" if is_met else "MISSED"


def start_hosts(prefix: str, count: int) -> list[Host]:
    hosts = [Host(f"{prefix}{n}") for n in range(1, count + 1)]
    for host in hosts:
        host.wait()
    return hosts


def run() -> None:
    count, rounds = (50, 7) if IS_FULL else (10, 2)
    start_hosts("web", count)
    ours = [session.QD, "fleet", "run", f"web[1-{count}]", "--", "true"]
    commands = {"clush": ["clush", "-qSbw", f"web[1-{count}]", "true"], "qd": ours, "qd, connections open": ours}
    times: dict[str, list[float]] = {name: [] for name in commands}
    for _ in range(rounds):
        for name, command in commands.items():
            if name != "qd, connections open":
                fleetlib.close_connections()
                time.sleep(1)
            started = time.perf_counter()
            subprocess.run(command, stdin=subprocess.DEVNULL, check=True)
            times[name].append(time.perf_counter() - started)
    medians = {name: statistics.median(values) for name, values in times.items()}
    for name, values in times.items():
        print(f"run on {count} hosts: {name:21} {medians[name]:.2f} s ({min(values):.2f}-{max(values):.2f})")
    ratio = medians["qd"] / medians["clush"]
    print(f"run: {ratio:.2f} of clush's time; the goal of 1 is {verdict(ratio <= 1)}")
    fleetlib.close_connections()


def wire_bytes() -> int:
    counters = next(line for line in Path("/proc/net/dev").read_text().splitlines() if "br0:" in line).split(":")[1].split()
    return int(counters[0]) + int(counters[8])


def logs() -> None:
    hosts, total = start_hosts("app", 4), 10**9 if IS_FULL else 10**8
    line = '10.0.{0}.7 - - [04/Mar/2026:15:00:{0:02} +0000] "GET /api/orders/{1} HTTP/1.1" {2} 512 "-" "curl/8.5.0"\n'
    block = "".join(line.format(n // 200, n, 503 if n == 77 else 200) for n in range(10_000))
    repeats = -(-total // len(hosts) // len(block))
    (WORK / "block").write_text(block)
    for host in hosts:
        host.run(f"for i in $(seq {repeats}); do cat {WORK}/block; done >/var/log/access.log")
    size, before = len(block) * repeats * len(hosts), wire_bytes()
    fleet("logs", "app[1-4]", "/etc/passwd", "--install", "--count")
    copied = wire_bytes() - before
    fleetlib.close_connections()
    before, started = wire_bytes(), time.perf_counter()
    found = fleet("logs", "app[1-4]", "/var/log/access.log", "--filter", "status:503").stdout.count("\n")
    seconds, moved = time.perf_counter() - started, wire_bytes() - before
    assert found == repeats * len(hosts), found
    print(f"logs: {found} matches in {size / 1e9:.2f} GB took {seconds:.1f} s and moved {moved / 1e3:.0f} kB with the logins, "
          f"{moved / size:.4%}; the goal of 1 % is {verdict(moved < size / 100)}")
    print(f"logs: the first run also copies the collector, {copied / len(hosts) / 1e6:.1f} MB for each host")
    for host in hosts:
        host.run("rm /var/log/access.log")


async def simulate(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Plays a host's shell and collector. Every tenth host has three findings whose figures keep changing."""
    number, polls = int(re.sub(rb"\D", b"", await reader.readline())), 0

    def send(**message: object) -> None:
        writer.write(json.dumps(message).encode() + b"\n")

    while line := (await reader.readline()).decode():
        if line.startswith("{ uname"):
            writer.write(b"Linux\nx86_64\n0\n\n/usr/bin/qd\n")
        elif marker := re.search(r"echo; echo (qd\w+)$", line):
            writer.write(f"\n{marker[1]}\n".encode())
        elif line.endswith("collector serve\n"):
            send(message="hello", version="0.3.0")
        elif line == '"clock"\n':
            send(message="clock", time=time.time_ns())
        elif line.startswith('{"status"'):
            polls += 1
            findings = [{"rule": "disk-full", "subject": mount, "severity": "warn", "summary": f"{mount} is {95 + polls % 5} % full",
                         "evidence": [f"{polls} MiB of 512 GiB are left, and a process of the export service has a file open there."] * 4}
                        for mount in ("/var", "/srv", f"/data{number % 7}") if number % 10 == 0]
            send(message="status", time=time.time_ns(), hostname=f"sim{number}", cpu=(number + polls * 7) % 100, memory=40, disk=50,
                 is_settled=True, findings=findings)


def serve() -> None:
    async def main() -> None:
        await (await asyncio.start_server(simulate, "127.0.0.1", PORT, backlog=1000)).serve_forever()

    asyncio.run(main())


def scale() -> None:
    count, seconds = (1000, 30) if IS_FULL else (200, 6)
    multiprocessing.Process(target=serve, daemon=True).start()
    (WORK / "simulated").mkdir()
    (WORK / "simulated/ssh").write_text(f'#!/bin/bash\n[ "$1" = -G ] && exit 1\nexec 3<>/dev/tcp/127.0.0.1/{PORT}\n'
                                        'echo "${@: -2:1}" >&3\ncat <&3 &\nexec cat >&3\n')
    (WORK / "simulated/ssh").chmod(0o755)
    pid, terminal = pty.fork()
    if pid == 0:
        fcntl.ioctl(0, termios.TIOCSWINSZ, struct.pack("4H", 50, 160, 0, 0))
        environment = {**os.environ, "TERM": "xterm-256color", "PATH": f"{WORK}/simulated:{os.environ['PATH']}"}
        os.execve(session.QD, ["qd", "--layout", "single", "fleet", f"sim[1-{count}]"], environment)
    screen = pyte.Screen(160, 50)
    stream = pyte.ByteStream(screen)

    def read(duration: float) -> None:
        end = time.monotonic() + duration
        while select.select([terminal], [], [], max(0, end - time.monotonic()))[0]:
            stream.feed(re.sub(rb"\x1b\[[?>=<][\d;]*[a-z]", b"", os.read(terminal, 1 << 16)))

    started = time.monotonic()
    while not any(f"{count}/{count} up" in row for row in screen.display):
        assert time.monotonic() < started + 300, "\n".join(screen.display)
        read(0.5)
    print(f"scale: {count} hosts were up after {time.monotonic() - started:.0f} s")
    read(3)
    server = json.loads(subprocess.check_output([session.QD, "ls", "--json"]))[0]["pid"]

    def cpu_seconds() -> float:
        return sum(map(int, Path(f"/proc/{server}/stat").read_text().rpartition(")")[2].split()[11:13])) / os.sysconf("SC_CLK_TCK")

    before = cpu_seconds()
    read(seconds)
    share, latencies = (cpu_seconds() - before) / seconds, []
    for _ in range(200):
        read(0.05)
        sent = time.perf_counter()
        os.write(terminal, b"j")
        select.select([terminal], [], [])
        latencies.append((time.perf_counter() - sent) * 1e3)
    peak = int(Path(f"/proc/{server}/status").read_text().partition("VmHWM:")[2].split()[0]) * 1024 / 1e6
    median, slow = statistics.median(latencies), statistics.quantiles(latencies, n=100)[98]
    print(f"scale: {peak:.0f} MB at the peak (300: {verdict(peak < 300)}), {share:.1%} of a core (15 %: {verdict(share < 0.15)}), "
          f"a key in {median:.1f} ms, {slow:.1f} at the 99th percentile (a frame: {verdict(slow < FRAME_MS)})")
    subprocess.run([session.QD, "kill", "--all"], check=True)


if __name__ == "__main__":
    fleetlib.enter()
    for part in (scale, run, logs):
        if part.__name__ in sys.argv or not set(sys.argv[1:]) - {"--full"}:
            part()
