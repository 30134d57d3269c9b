"""What the scripts that drive `qd kv` share: servers that end with the script, and waits on conditions."""

import atexit
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

QD = os.path.abspath(os.environ.get("QD", Path(__file__).parents[3] / "target/release/qd"))
WORK = Path(tempfile.mkdtemp(prefix="qd-kv-"))
SECRET = WORK / "secret"
SECRET.write_text(os.urandom(16).hex())
atexit.register(shutil.rmtree, WORK, ignore_errors=True)
signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
sys.stdout.reconfigure(line_buffering=True)


def spawn(*command, **options):
    """Starts a process that is killed when the script ends."""
    process = subprocess.Popen([str(word) for word in command], text=True, **options)
    atexit.register(kill, process)
    return process


def kill(*processes):
    for process in processes:
        process.kill()
        process.wait()


def serve(data, *args, listen="127.0.0.1:0", prefix=(), **options) -> Any:
    """Starts `qd kv serve`. The process's `address` is empty if it refused to start."""
    command = [*prefix, QD, "kv", "serve", "--quiet", "--data", data, "--listen", listen, *args]
    process = spawn(*command, stdout=subprocess.PIPE, **options)
    process.address = process.stdout.readline().strip()
    return process


def kv(address, *args, prefix=(), **options):
    command = [str(word) for word in (*prefix, QD, "kv", *args, "--pd", address)]
    return subprocess.run(command, capture_output=True, text=True, **options)


def ok(address, *args, **options):
    """The output of a command that must succeed."""
    done = kv(address, *args, **options)
    assert done.returncode == 0, f"qd kv {args}: {done.stderr}"
    return done.stdout


def status(address, **options):
    return json.loads(ok(address, "status", "--json", **options))


def replicated_on(nodes, address, **options) -> Any:
    """Whether every region has a leader, and voters on exactly these nodes."""
    regions = status(address, **options)["regions"]
    wanted = {(node, "voter") for node in nodes}
    return regions and all(r["leader"] and {(p["node"], p["role"]) for p in r["peers"]} == wanted for r in regions)


def until(what, condition, seconds=60) -> Any:
    deadline = time.monotonic() + seconds
    while not (found := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.02)
    return found


def varint(n):
    return bytes([n]) if n < 128 else bytes([n & 127 | 128]) + varint(n >> 7)


def field(tag, value):
    """A field of a protobuf message: a number or bytes."""
    if isinstance(value, int):
        return varint(tag << 3) + varint(value)
    return varint(tag << 3 | 2) + varint(len(value)) + value


def free_addresses(count):
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    addresses = [f"127.0.0.1:{s.getsockname()[1]}" for s in sockets]
    for s in sockets:
        s.close()
    return addresses


class Etcd:
    """A cluster of Debian's etcd with its default settings."""

    def __init__(self, count, *flags, scheme="http") -> None:
        addresses = free_addresses(2 * count)
        self.urls = [f"{scheme}://{a}" for a in addresses[:count]]
        self.peers = [f"http://{a}" for a in addresses[count:]]
        self.data, self.flags = tempfile.mkdtemp(dir=WORK), flags
        self.members = [self.start(n) for n in range(count)]

    def start(self, n):
        cluster = ",".join(f"n{i + 1}={peer}" for i, peer in enumerate(self.peers))
        return spawn(
            "etcd", "--name", f"n{n + 1}", "--data-dir", f"{self.data}/{n}", "--initial-cluster", cluster,
            "--listen-client-urls", self.urls[n], "--advertise-client-urls", self.urls[n],
            "--listen-peer-urls", self.peers[n], "--initial-advertise-peer-urls", self.peers[n],
            *self.flags, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
        )

    def ctl(self, *args, **options) -> Any:
        command = ["etcdctl", "--endpoints", ",".join(self.urls), *map(str, args)]
        return subprocess.run(command, capture_output=True, text=True, **options)

    def leader(self, *flags):
        """The leader's client URL, if there is one."""
        for member in json.loads(self.ctl(*flags, "endpoint", "status", "-w", "json").stdout or "[]") or []:
            if member["Status"].get("leader") == member["Status"]["header"]["member_id"]:
                return member["Endpoint"]
