#!/usr/bin/env python3
"""Compares `qd probe` with libbpf-tools, and checks its loss count, its packet log and its pid namespaces.

Usage: QD=PATH tests/real/probe/probe_peers.py [CHECK...]   (as root; Debian: libbpf-tools iproute2 bpftool bsdutils)

It runs in mount and network namespaces of its own. Each tool traces one workload, by its process, user or device.
"""

import collections
import fcntl
import json
import os
import re
import shutil
import signal
import socket
import struct
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib import session
from real.lib.session import QD, until

Event = dict[str, Any]
UID = 2_000_000_000 + os.getpid()
OBJECTS = Path(__file__).resolve().parents[3] / "engines/machine/probe/tests/objects"
PRELUDE = """import ctypes, mmap, os, signal, socket, subprocess, sys
def ready():
    print(flush=True)
    sys.stdin.readline() or os._exit(1)
"""
children: list[subprocess.Popen[Any]] = []


def spawn(command: list[str], **options: Any) -> subprocess.Popen[Any]:
    children.append(subprocess.Popen(command, **options))
    return children[-1]


def run(command: str) -> str:
    return subprocess.run(command.split(), check=True, stdout=subprocess.PIPE, text=True).stdout


class Workload:
    """A Python program that waits in `ready()` for `resume`."""

    def __init__(self, code: str) -> None:
        self.process = spawn([sys.executable, "-c", PRELUDE + code], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        self.pid = str(self.process.pid)
        assert self.process.stdout and self.process.stdout.readline() == b"\n"

    def resume(self) -> None:
        self.process.communicate(b"\n", timeout=120)
        assert self.process.returncode == 0


class Tracer:
    """A tool whose output goes to files. It is attached once one of them contains `ready`."""

    def __init__(self, command: list[str], ready: str) -> None:
        self.output, self.errors = (Path(f"{len(children)}.{name}") for name in ("out", "err"))
        with self.output.open("w") as output, self.errors.open("w") as errors:
            self.process = spawn(command, stdout=output, stderr=errors)
        until(lambda: ready in self.text() + self.errors.read_text() or self.process.poll() is not None)

    def text(self) -> str:
        return self.output.read_text()

    def stop(self) -> str:
        self.process.send_signal(signal.SIGINT)
        self.process.wait(120)
        return self.text()


class Probe(Tracer):
    def __init__(self, *arguments: str) -> None:
        # The checks expect every event of their loads.
        budget = [] if arguments[0] == "object" else ["--budget", "off"]
        super().__init__([QD, "probe", *arguments, *budget, "--json"], "qd: tracing")
        assert self.process.poll() is None, self.errors.read_text()
        self.lost = 0

    def events(self) -> list[Event]:
        events = [json.loads(line) for line in self.stop().splitlines()]
        totals = re.search(r"(\d+) events?, (\d+) lost\n$", self.errors.read_text())
        assert totals and int(totals[1]) == len(events), self.errors.read_text()
        self.lost = int(totals[2])
        return events


def start_peer(name: str, *arguments: str, ready: str = "PID") -> Tracer | None:
    if not shutil.which(name):
        print(f"skipped: {name} is not installed")
        return None
    peer = Tracer(["stdbuf", "-oL", name, *arguments], ready)
    if peer.process.poll() is not None:
        print(f"skipped: {name} does not run on this kernel: {peer.errors.read_text().strip().splitlines()[-1:]}")
        return None
    return peer


def compare(peer: Tracer | None, probe: Probe, own: list[Any], count: int, parse: Callable[[list[str]], Any]) -> None:
    """Checks the number of events, and that the peer has the same ones. `parse` returns None for other lines."""
    assert count - probe.lost <= len(own) <= count, (len(own), count, probe.lost)
    if not peer:
        return

    def rows() -> list[Any]:
        return [row for line in peer.text().split("\n")[1:-1] if (row := parse(line.split())) is not None]

    until(lambda: len(rows()) >= count, 5)
    peer.stop()
    theirs, ours = collections.Counter(rows()), collections.Counter(own)
    # The kernel skips a peer's program while another one runs on that CPU, and the peers do not count that.
    assert (theirs - ours).total() <= probe.lost and (ours - theirs).total() <= count // 20, (theirs - ours, ours - theirs)
    print(f"  {len(own)} events, {(theirs & ours).total()} identical in the peer")


def check_exec() -> None:
    workload = Workload(f"""
os.setuid({UID})
ready()
for number in range(100):
    subprocess.run(["/bin/true", "argument", str(number)])
""")
    peer, probe = start_peer("execsnoop", "-u", str(UID)), Probe("exec", "--uid", str(UID))
    workload.resume()
    own = [(e["process"], str(e["pid"]), str(e["ppid"]), e["command"]) for e in probe.events() if e["event"] == "exec"]
    compare(peer, probe, own, 100, lambda words: (*words[:3], " ".join(words[4:])))


def check_open() -> None:
    workload = Workload("""
libc = ctypes.CDLL(None)
ready()
for number in range(300):
    libc.open(b"file-%d" % number, os.O_CREAT if number % 2 else 0, 0o600)
""")
    peer, probe = start_peer("opensnoop", "-p", workload.pid), Probe("open", "-p", workload.pid)
    workload.resume()
    errors = {"ok": 0, "ENOENT": 2}
    own = [(str(e["pid"]), e["process"], str(e.get("fd", -1)), str(errors[e["result"]]), e["path"]) for e in probe.events()]
    compare(peer, probe, own, 300, tuple)


def check_tcp() -> None:
    server = socket.create_server(("127.0.0.1", 8080))
    workload = Workload("""
ready()
for number in range(1, 51):
    with socket.create_connection(("127.0.0.1", 8080)) as client:
        client.sendall(b"x" * 1024 * number)
        while client.recv(65536): pass
""")
    peer, probe = start_peer("tcplife", "-p", workload.pid), Probe("tcp", "-p", workload.pid)
    assert workload.process.stdin
    workload.process.stdin.write(b"\n")
    for number in range(1, 51):
        with server.accept()[0] as connection:
            connection.recv(1024 * number, socket.MSG_WAITALL)
            connection.sendall(b"y" * 2048)
    workload.process.wait(120)
    closes = [e for e in probe.events() if e["event"] == "close"]
    own = [(str(e["pid"]), e["local"], e["remote"], e["sent"] / 1024, e["received"] / 1024) for e in closes]

    def parse(words: list[str]) -> tuple[str, str, str, float, float] | None:
        # tcplife also gives the server's sockets to the client, in whose softirq they change their state. Its KiB have two
        # decimals, which hides the SYN and FIN that it counts as bytes.
        pid, _, local, local_port, remote, remote_port, sent, received, _ = words
        return (pid, f"{local}:{local_port}", f"{remote}:{remote_port}", float(sent), float(received)) if remote_port == "8080" else None

    compare(peer, probe, own, 50, parse)


def check_signal() -> None:
    workload = Workload("""
for number in signal.SIGUSR1, signal.SIGUSR2:
    signal.signal(number, lambda *_: None)
ready()
for number in range(100):
    os.kill(os.getpid(), signal.SIGUSR1 if number % 3 else signal.SIGUSR2)
""")
    peer, probe = start_peer("sigsnoop", "-p", workload.pid), Probe("signal", "-p", workload.pid, "--filter", "signal:SIGUSR*")
    workload.resume()
    own = [(str(e["pid"]), e["process"], str(e["number"]), str(e["target_pid"])) for e in probe.events()]
    compare(peer, probe, own, 100, lambda words: tuple(words[1:5]) if words[3] != str(int(signal.SIGCHLD)) else None)


def check_block() -> None:
    if not os.path.exists("/dev/loop-control"):
        return print("skipped: there are no loop devices")
    Path("image").write_bytes(bytes(1 << 20))
    device = run("losetup --find --show image").strip()
    # The device stays until this descriptor is closed.
    with open(device, "rb"):
        run(f"losetup --detach {device}")
        workload = Workload(f"""
disk, page = os.open({device!r}, os.O_RDONLY | os.O_DIRECT), mmap.mmap(-1, 4096)
ready()
for number in range(1000):
    os.preadv(disk, [page], number % 256 * 4096)
""")
        disk = os.path.basename(device)
        peer, probe = start_peer("biolatency", "-d", disk, ready="Tracing"), Probe("block", "-p", workload.pid)
        workload.resume()
        own: collections.Counter[int] = collections.Counter()
        for event in probe.events():
            own.update({int(bound): count for bound, count in event["buckets"].items() if event["disk"] == disk})
        assert 1000 - probe.lost <= own.total() <= 1000, own
        if peer:
            theirs = collections.Counter({int(top) + 1: int(count) for top, count in re.findall(r"-> (\d+) +: (\d+)", peer.stop())})
            medians = [sorted(counts.elements())[counts.total() // 2] for counts in (own, theirs)]
            assert theirs.total() >= 950 and max(medians) <= 2 * min(medians), (own, theirs)
            print(f"  {own.total()} requests with a median below {medians[0]} us; the peer: {theirs.total()}, {medians[1]} us")


def check_flood() -> None:
    total = 300_000
    workload = Workload(f"libc = ctypes.CDLL(None)\nready()\nfor _ in range({total}): libc.open(b'/missing', 0)")
    probe = Probe("open", "-p", workload.pid)
    probe.process.send_signal(signal.SIGSTOP)
    workload.resume()
    probe.process.send_signal(signal.SIGCONT)
    received = len(probe.events())
    assert probe.lost > 0 and received + probe.lost == total, (received, probe.lost)
    print(f"  {received} events + {probe.lost} lost = {total}")


def xdp_program(interface: str) -> int | None:
    return json.loads(run(f"ip -json link show {interface}"))[0].get("xdp", {}).get("prog", {}).get("id")


def check_xdp() -> None:
    sender = Workload("""
assert ctypes.CDLL(None).unshare(0x40000000) == 0
ready()
subprocess.run("ip address add 10.9.0.2/24 dev far && ip link set far up", shell=True, check=True)
with socket.socket(type=socket.SOCK_DGRAM) as client:
    client.settimeout(60)
    for number in range(100):
        client.sendto(b"x" * (number * 10), ("10.9.0.1", 9000))
        client.recv(1)
""")
    run(f"ip link add near type veth peer name far netns {sender.pid}")
    run("ip address add 10.9.0.1/24 dev near")
    run("ip link set near up")
    killed = Probe("xdp", "near")
    program = xdp_program("near")
    second = subprocess.run([QD, "probe", "xdp", "near", "-d", "1s"], capture_output=True, text=True, check=False)
    assert "already has an XDP program" in second.stderr and program and xdp_program("near") == program, second
    killed.process.kill()
    assert until(lambda: xdp_program("near") is None)

    probe = Probe("xdp", "near")
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind(("10.9.0.1", 9000))
        server.settimeout(60)
        assert sender.process.stdin
        sender.process.stdin.write(b"\n")
        for _ in range(100):
            server.sendto(b"y", server.recvfrom(2000)[1])
    # The pair disappears with the sender's namespace.
    probe.process.wait(120)
    events = probe.events()
    assert "interface near was removed" in probe.errors.read_text()
    assert [e["length"] for e in events if e["to"] == "10.9.0.1:9000"] == [42 + number * 10 for number in range(100)]
    assert any(e["protocol"] == "arp" and e["from"] == "10.9.0.2" for e in events)


def check_tun() -> None:
    if not os.path.exists("/dev/net/tun"):
        return print("skipped: there is no /dev/net/tun")
    tunsetiff, tun_without_header = 0x400454CA, 0x1001
    with open("/dev/net/tun", "r+b", buffering=0) as tun:
        fcntl.ioctl(tun, tunsetiff, struct.pack("16sH22x", b"tun0", tun_without_header))
        run("ip link set tun0 up")
        probe = Probe("xdp", "tun0")
        tun.write(struct.pack("!BxH4xBB2x4B4BHHH2x", 0x45, 28, 64, 17, 10, 8, 0, 2, 10, 8, 0, 1, 1234, 53, 8))
        assert until(probe.text)
        assert [(e["from"], e["to"], e["length"]) for e in probe.events()] == [("10.8.0.2:1234", "10.8.0.1:53", 28)]


def check_rejected_object() -> None:
    result = subprocess.run([QD, "probe", "object", OBJECTS / "rejected.bpf.o"], capture_output=True, text=True, check=False)
    assert result.returncode == 1 and "map_value_or_null" in result.stderr, result
    if not shutil.which("bpftool"):
        return print("skipped: bpftool is not installed")
    assert until(lambda: "name accepted " not in run("bpftool prog list"))


def check_pid_namespace() -> None:
    """Without a target, a probe in a container sees that container's processes, with their IDs there."""
    outside = spawn(["sh", "-c", "while sleep 0.1; do :; done"])
    script = '"$0" probe exec --json >events 2>errors & until grep -qs tracing errors; do sleep 0.1; done; '
    script += "sh -c 'echo $$; sleep 0.5' marker; kill $!; wait"
    pid = subprocess.run(["unshare", "-pf", "--mount-proc", "sh", "-c", script, QD], stdout=subprocess.PIPE, check=True, timeout=120)
    outside.kill()
    events = [json.loads(line) for line in Path("events").read_text().splitlines()]
    assert [(e["pid"], e["ppid"]) for e in events if e["command"].endswith("marker")] == [(int(pid.stdout), 1)] * 2, events
    assert all(e["ppid"] in (1, int(pid.stdout)) for e in events), events


def check_unprivileged_pane() -> None:
    """The pane names the capabilities, never advises root to use sudo, and runs it only on request.

    A script stands in for sudo, and refuses.
    """
    Path("bin").mkdir()
    Path("bin/sudo").write_text(f'#!/bin/sh\necho sudo "$@" >>{os.getcwd()}/sudo.log\necho "sudo: a password is required" >&2\nexit 1\n')
    Path("bin/sudo").chmod(0o755)
    wrapper = ["env", f"PATH={os.getcwd()}/bin:{os.environ['PATH']}", "setpriv", "--inh-caps=-all"]
    wrapper.append("--bounding-set=-bpf,-perfmon,-sys_admin")
    subprocess.run([*wrapper, QD, "--layout", "single", "attach", "--create-background", "main"], check=True)

    def shows(text: str) -> bool:
        return text in " ".join(session.qd("action", "dump-screen").split())

    try:
        terminal = spawn(["script", "-qc", f"stty cols 200 rows 40; {QD} attach main", "/dev/null"],
                         stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, bufsize=0, env={**os.environ, "TERM": "xterm-256color"})
        session.qd("action", "new-pane", "--kind", "probe", "--arg", "probe=open", "--arg", f"uid={UID}")
        assert until(lambda: shows("needs CAP_BPF and CAP_PERFMON")) and not shows("sudo")
        assert terminal.stdin and not Path("sudo.log").exists()
        terminal.stdin.write(b"R")
        assert until(lambda: shows("a password is required"))
        calls = Path("sudo.log").read_text()
        assert re.fullmatch(rf"sudo -n -- \S+ probe open --json --supervised=\d+ --uid={UID}\n", calls), calls
    finally:
        session.qd("kill", "--all")


def main() -> None:
    if os.geteuid() != 0 or not os.path.exists("/sys/kernel/btf/vmlinux"):
        return print("skipped: probes need root and a kernel with BTF")
    if not os.environ.get("PROBE_PEERS_ISOLATED"):
        environment = {**os.environ, "PROBE_PEERS_ISOLATED": "1", "PATH": os.environ["PATH"] + ":/usr/sbin"}
        os.execvpe("unshare", ["unshare", "-mn", sys.executable, *sys.argv], environment)
    session.enter_home()
    run("ip link set lo up")
    # Only the peers need these.
    for kind, directory in ("tracefs", "/sys/kernel/tracing"), ("debugfs", "/sys/kernel/debug"):
        if not os.path.ismount(directory):
            subprocess.run(["mount", "-t", kind, kind, directory], check=False)
    checks = {name.removeprefix("check_"): check for name, check in globals().items() if name.startswith("check_")}
    try:
        for name in sys.argv[1:] or checks:
            print(name, flush=True)
            checks[name]()
    finally:
        for child in children:
            child.kill()
            child.wait()
    print("ok")


if __name__ == "__main__":
    main()
