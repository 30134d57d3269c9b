#!/usr/bin/env python3
"""What the whole console costs.

console.py ops              the default layout: when every pane is live, memory of all its processes, CPU while idle
console.py recorder [N]     key echo and `cat` with the recorder on and off, in turn, over N pairs of sessions
"""
import fcntl, json, os, pty, re, select, statistics, struct, subprocess, sys, termios, time

sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)) + "/..")
from real.lib.session import QD, enter_home, qd


class Terminal:
    """A client of 200x60 on a PTY."""

    def __init__(self, name, *arguments):
        self.name, (self.fd, tty) = name, pty.openpty()
        fcntl.ioctl(tty, termios.TIOCSWINSZ, struct.pack("4H", 60, 200, 0, 0))
        self.client = subprocess.Popen(["setsid", "--ctty", QD, "-s", name, *arguments], stdin=tty, stdout=tty, stderr=tty)
        self.exchange(b"", b"host>")

    def exchange(self, keys, awaited):
        """Seconds from the keys to those bytes."""
        began, seen = time.perf_counter(), b""
        os.write(self.fd, keys)
        while awaited not in seen:
            assert select.select([self.fd], [], [], 60)[0], f"never came: {awaited}"
            seen = seen[-16:] + os.read(self.fd, 1 << 16)
            if b"\x1b[c" in seen:
                os.write(self.fd, b"\x1b[?62;22c")
                seen = seen.replace(b"\x1b[c", b"")
        return time.perf_counter() - began

    def drain(self, seconds):
        end = time.monotonic() + seconds
        while (left := end - time.monotonic()) > 0:
            if select.select([self.fd], [], [], left)[0]:
                os.read(self.fd, 1 << 16)

    def close(self):
        qd("kill", self.name)
        self.client.kill()
        self.client.wait()


def stat(pid):
    return open(f"/proc/{pid}/stat").read().rsplit(")", 1)[1].split()


def family(pid):
    children = (c for task in os.listdir(f"/proc/{pid}/task") for c in open(f"/proc/{pid}/task/{task}/children").read().split())
    return [pid] + [p for child in children for p in family(child)]


def ops():
    began, term = time.monotonic(), Terminal("ops", "--layout", "ops")
    signs = {"terminal": "host>", "logs": r"line \d", "search": "Type to search", "proxy": r"/metrics +200", "pipeline": "classify",
             "kv": r"leader", "vm": r"demo>|/dev/kvm"}
    for pane in json.loads(qd("action", "list-panes", "--json")):
        qd("action", "focus-pane-id", str(pane["id"]))
        while not re.search(signs[pane["kind"]], screen := qd("action", "dump-screen")):
            assert time.monotonic() - began < 30, screen
            term.drain(0.02)
        print(f"{pane['kind']:9} seen live after {time.monotonic() - began:.2f} s")
    qd("action", "go-to-tab", "1")
    term.drain(10)
    pids = [term.client.pid] + family(stat(json.loads(qd("ls", "--json"))[0]["pid"])[1])
    cpu = lambda: sum(int(ticks) for pid in pids for ticks in stat(pid)[11:13]) / os.sysconf("SC_CLK_TCK")
    before = cpu()
    term.drain(40)
    print(f"idle for 40 s: {(cpu() - before) / 40:.2%} of a core;",
          f"{len(pids)} processes, {sum(int(stat(pid)[21]) for pid in pids) * os.sysconf('SC_PAGESIZE') / 1e6:.1f} MB resident")
    term.close()


def recorder(pairs="8"):
    with open("flood", "w") as flood:
        flood.writelines(f"{n:9} {n * 2654435761 % 2**32:08x} the quick brown fox jumps over the lazy dog{' again' * 7}.\n" for n in range(1_000_000))
    echo, cat = {"true": [], "false": []}, {"true": [], "false": []}
    for pair in range(int(pairs)):
        terms = {}
        for on in sorted(echo, reverse=pair % 2):
            with open(f"{on}.kdl", "w") as config:
                config.write(f"recorder #{on}\n")
            terms[on] = Terminal(f"{on}{pair}", "--config", f"{on}.kdl", "--layout", "single")
            terms[on].drain(0.5)
        for n in range(500):
            for on, term in terms.items():
                key = b"xy"[n % 2:][:1]
                echo[on].append(term.exchange(key, key))
                term.drain(0.003)
        for on, term in terms.items():
            cat[on].append(term.exchange(b"\x15cat flood; printf '\\100%.0s' 1 2 3\r", b"@@@"))
            term.close()
    p99 = lambda values: statistics.quantiles(values, n=100)[98]
    for name, of, samples in [("echo p50", statistics.median, echo), ("echo p99", p99, echo), ("cat, 106 MB", statistics.median, cat)]:
        on, off = of(samples["true"]), of(samples["false"])
        print(f"{name:12} on {on * 1e3:9.3f} ms   off {off * 1e3:9.3f} ms   {on / off:.3f}")


if len(sys.argv) < 2:
    sys.exit(__doc__)
enter_home()
os.environ["TERM"] = "xterm-256color"
try:
    {"ops": ops, "recorder": recorder}[sys.argv[1]](*sys.argv[2:])
finally:
    subprocess.run([QD, "kill", "--all"], capture_output=True)
