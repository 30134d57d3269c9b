#!/usr/bin/env python3
"""Measures what the host engine costs. Exits with 1 if a target is missed."""
import argparse
import ctypes
import fcntl
import json
import os
import pty
import select
import shutil
import struct
import subprocess
import sys
import termios
import time
from contextlib import ExitStack

sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)) + "/..")
from real.lib.session import QD, enter_home, qd  # noqa: E402

MAX_CPU_PERCENT = 1
MAX_PRIVATE_MB = 25
MAX_WRITTEN_MB_PER_HOUR = 30
MAX_CPU_PERCENT_BESIDE_LOG = 5
# Writes 100,000 lines a second for the given time. One in ten is an error.
LOG_WRITER = """import sys, time
lines = "".join(f"@ {'INFO' if n % 10 else 'ERROR'} order {n} {'placed' if n % 10 else 'failed'}\\n" for n in range(10_000))
start = time.monotonic()
for batch in range(10 * int(sys.argv[1])):
    print(lines.replace("@", time.strftime("%FT%TZ", time.gmtime())), end="", flush=True)
    time.sleep(max(0, start + batch / 10 - time.monotonic()))
"""


class Terminal:
    """A program on a PTY of 200x60."""

    def __init__(self, stack: ExitStack, *command: str) -> None:
        self.fd, tty = pty.openpty()
        fcntl.ioctl(tty, termios.TIOCSWINSZ, struct.pack("4H", 60, 200, 0, 0))
        self.process = subprocess.Popen(["setsid", "--ctty", *command], stdin=tty, stdout=tty, stderr=tty)
        stack.callback(self.process.wait)
        stack.callback(self.process.kill)


def drain(terminals: list[Terminal], seconds: float) -> None:
    """Discards the programs' output for a time, and answers their requests for device attributes."""
    end = time.monotonic() + seconds
    while (left := end - time.monotonic()) > 0:
        for fd in select.select([terminal.fd for terminal in terminals], [], [], left)[0]:
            if b"\x1b[c" in os.read(fd, 1 << 16):
                os.write(fd, b"\x1b[?62;22c")
    for terminal in terminals:
        assert terminal.process.poll() is None, f"{terminal.process.args!r} has exited"


def stat(pid: int) -> list[str]:
    """Returns the fields of /proc/PID/stat from the state on."""
    with open(f"/proc/{pid}/stat", errors="replace") as file:
        return file.read().rsplit(")", 1)[1].split()


def cpu_seconds(pid: int) -> float:
    """Returns the CPU time of a process, including its ended threads and the children that it has waited for."""
    clock = ctypes.c_int()
    assert ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)) == 0
    return time.clock_gettime(clock.value) + sum(map(int, stat(pid)[13:15])) / os.sysconf("SC_CLK_TCK")


def counter(pid: int, file_name: str, name: str) -> int:
    with open(f"/proc/{pid}/{file_name}") as file:
        return next(int(line.split()[1]) for line in file if line.startswith(name + ":"))


def start_session(stack: ExitStack, *arguments: str) -> tuple[Terminal, dict[str, int]]:
    """Starts a session with a client, and returns that and the pids by role."""
    terminal = Terminal(stack, QD, "--session", "bench", *arguments)
    stack.callback(subprocess.run, [QD, "kill", "bench"], capture_output=True)
    deadline = time.monotonic() + 60
    while not (sessions := json.loads(qd("ls", "--json"))):
        assert time.monotonic() < deadline, "the session does not start"
        drain([terminal], 0.2)
    drain([terminal], 2)
    server = sessions[0]["pid"]
    holder = int(stat(server)[1])
    assert os.path.samefile(f"/proc/{holder}/exe", QD), "the server's parent is not its holder"
    return terminal, {"server": server, "holder": holder, "client": terminal.process.pid}


def directory_size(path: str) -> int:
    return sum(os.path.getsize(f"{parent}/{name}") for parent, _, names in os.walk(path) for name in names)


def sample_cost(stack: ExitStack, options: argparse.Namespace) -> bool:
    if not shutil.which("btop"):
        print("skipped: needs btop")
        return True
    for _ in range(options.processes):
        sleeper = subprocess.Popen(["sleep", str(options.seconds + 600)], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        stack.callback(sleeper.wait)
        stack.callback(sleeper.kill)
    os.mkdir("xdg/btop")
    with open("xdg/btop/btop.conf", "w") as config:
        config.write("update_ms = 1000\n")
    with open("host.kdl", "w") as layout:
        layout.write('layout {\n    pane kind="host" {\n        view "processes"\n    }\n}\n')
    client, pids = start_session(stack, "--layout", os.path.abspath("host.kdl"))
    btop = Terminal(stack, "btop", "--utf-force")
    drain([client, btop], 10)
    assert "sleep" in (screen := qd("--session", "bench", "action", "dump-screen")), screen

    pids["btop"] = btop.process.pid
    stored = directory_size("xdg/quarterdeck")
    before, began = {role: cpu_seconds(pid) for role, pid in pids.items()}, time.monotonic()
    drain([client, btop], options.seconds)
    cost = {role: (cpu_seconds(pid) - before[role]) * 1e3 / (time.monotonic() - began) for role, pid in pids.items()}
    stored = directory_size("xdg/quarterdeck") - stored
    peer, ours = cost.pop("btop"), sum(cost.values())
    count = sum(name.isdigit() for name in os.listdir("/proc"))
    print(f"CPU per sample, with {count} processes and one sample a second for {options.seconds} s:")
    print(f"  qd    {ours:6.1f} ms ({', '.join(f'{role} {ms:.1f}' for role, ms in cost.items())}); {stored} bytes recorded")
    print(f"  btop  {peer:6.1f} ms")
    return ours <= peer


def idle_cost(stack: ExitStack, options: argparse.Namespace) -> bool:
    client, pids = start_session(stack)
    drain([client], 10)

    def totals() -> dict[str, tuple[float, int]]:
        return {role: (cpu_seconds(pid), counter(pid, "io", "write_bytes")) for role, pid in pids.items()}

    before, began = totals(), time.monotonic()
    drain([client], options.seconds)
    after, elapsed = totals(), time.monotonic() - began
    rows = {
        role: [
            (after[role][0] - before[role][0]) / elapsed * 100,
            counter(pid, "smaps_rollup", "Rss") * 1024 / 1e6,
            counter(pid, "smaps_rollup", "Pss_Anon") * 1024 / 1e6,
            (after[role][1] - before[role][1]) / elapsed * 3600 / 1e6,
        ]
        for role, pid in pids.items()
    }
    rows["total"] = [sum(column) for column in zip(*rows.values(), strict=True)]
    print(f"{f'idle for {options.seconds} s':16}{'% of a core':>12}{'RSS MB':>12}{'private MB':>12}{'MB/h written':>14}")
    for role, (cpu, rss, private, written) in rows.items():
        print(f"{role:16}{cpu:12.2f}{rss:12.1f}{private:12.1f}{written:14.1f}")
    findings = qd("--session", "bench", "records", "--filter", "event:finding-began").splitlines()
    print("findings:", *findings or ["none"], sep="\n  ")
    # RSS also counts the program's code, which is in the page cache, once for each of the three processes.
    cpu, _, private, written = rows["total"]
    return cpu < MAX_CPU_PERCENT and private < MAX_PRIVATE_MB and written < MAX_WRITTEN_MB_PER_HOUR and not findings


def log_cost(stack: ExitStack, options: argparse.Namespace) -> bool:
    with open("app.log", "w") as log:
        writer = subprocess.Popen([sys.executable, "-c", LOG_WRITER, str(options.seconds + 30)], stdout=log)
    stack.callback(writer.wait)
    stack.callback(writer.kill)
    client, pids = start_session(stack)
    drain([client], 10)
    before, began = sum(map(cpu_seconds, pids.values())), time.monotonic()
    drain([client], options.seconds)
    cpu = (sum(map(cpu_seconds, pids.values())) - before) / (time.monotonic() - began) * 100
    private = sum(counter(pid, "smaps_rollup", "Pss_Anon") for pid in pids.values()) * 1024 / 1e6
    assert qd("--session", "bench", "records", "--filter", f"rule:log-errors pid:{writer.pid}"), "the errors were not found"
    print(f"beside 100,000 lines a second: {cpu:.2f} % of a core, {private:.0f} MB of private memory")
    return cpu < MAX_CPU_PERCENT_BESIDE_LOG


def trace_cost(_stack: ExitStack, options: argparse.Namespace) -> bool:
    def nanoseconds_per_call() -> float:
        copy = ["dd", "if=/dev/zero", "of=/dev/null", "bs=1", f"count={options.calls // 2}", "status=none"]
        usage = os.wait4(os.spawnvp(os.P_NOWAIT, copy[0], copy), 0)[2]
        return float((usage.ru_utime + usage.ru_stime) * 1e9 / options.calls)

    for mode in ("off", "always"):
        os.environ["QD_HOST_TRACE"] = mode
        with ExitStack() as stack:
            drain([Terminal(stack, QD, "host", "findings", "--follow")], 5)
            print(f"QD_HOST_TRACE={mode}: {min(nanoseconds_per_call() for _ in range(3)):.0f} ns for a read or write of one byte")
    return True


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    modes = parser.add_subparsers(required=True)
    sample = modes.add_parser("sample", help="CPU per recorded sample of a host pane, beside btop's in the same run")
    sample.add_argument("--processes", type=int, default=1000, help="idle processes to start (default: 1000)")
    sample.add_argument("--seconds", type=int, default=60, help="time to measure (default: 60)")
    sample.set_defaults(measure=sample_cost)
    idle = modes.add_parser("idle", help="CPU, memory, writes and findings of an idle default session")
    idle.add_argument("--seconds", type=int, default=600, help="time to measure (default: 600)")
    idle.set_defaults(measure=idle_cost)
    log = modes.add_parser("log", help="CPU of a default session beside a log of 100,000 lines a second")
    log.add_argument("--seconds", type=int, default=60, help="time to measure (default: 60)")
    log.set_defaults(measure=log_cost)
    trace = modes.add_parser("trace", help="the time that tracing failed calls adds to a system call; needs root")
    trace.add_argument("--calls", type=int, default=4_000_000, help="system calls in a run (default: 4000000)")
    trace.set_defaults(measure=trace_cost)
    options = parser.parse_args()
    # /proc/PID/io does not count writes to a tmpfs, which /tmp often is.
    os.environ["TMPDIR"] = "/var/tmp"
    enter_home()
    os.environ["TERM"] = "xterm-256color"
    with ExitStack() as stack:
        if not options.measure(stack, options):
            sys.exit("a target was missed")


if __name__ == "__main__":
    main()
