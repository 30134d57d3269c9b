"""Loads for the panes that diagnose machines."""

import os
import shutil
import socket
import subprocess
import sys
import time
from pathlib import Path

from real.traffic import trafficlib
from real.lib.session import until

from . import mocks
from .base import Load, ReplacedProcess, RotatingLog, free_address, paced, sleeper
from .mocks import mark, now
from .rig import TIMEOUT, SessionError, append, overlay_etc, write


class Host(Load):
    name = kind = "host"

    def prepare(self) -> None:
        self.options = {"view": "processes", "filter": "mark"}

    def tick(self) -> None:
        self.spawn(sleeper(mark()), "10")


class Findings(ReplacedProcess):
    """The host's findings, with a process that has nearly run out of descriptors."""

    name, kind = "findings", "host"
    progress = r"\d+ of \d+ open.*mark(\d{5})"

    def start(self, name: str) -> None:
        descriptors = [os.open(os.devnull, os.O_RDONLY) for _ in range(200)]
        self.spawn("prlimit", f"--nofile={len(descriptors) + 5}", sleeper(name), "3600", pass_fds=descriptors)
        for descriptor in descriptors:
            os.close(descriptor)


class History(Host):
    """The host's stored samples and facts: with the time cursor in the past, the pane shows the processes of that time only."""

    name = "history"

    def prepare(self) -> None:
        super().prepare()
        self.options["filter"] = "past"

    def tick(self) -> None:
        self.spawn(sleeper(f"past{mark()}"), "30")

    def check(self) -> None:
        super().check()
        when, latest = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 1)), now() + 2
        while self.seen <= latest:
            super().check()
        self.client.type(f"t:{when}\r")
        try:
            if not until(lambda: 0 < self.newest(self.client.screen()) <= latest, TIMEOUT):
                raise SessionError(f"{self.name} does not show {when} in:\n{self.client.screen()}")
        finally:
            self.client.type("tl")
        super().check()


class Services(ReplacedProcess):
    """The host's services, with a listener on a new port. A visit passes through the other tabs."""

    name, kind = "services", "host"

    def start(self, name: str) -> None:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            self.port = listener.getsockname()[1]
            self.spawn(sleeper(name), "3600", pass_fds=[listener.fileno()])

    def visit(self) -> None:
        for key in b"345678":
            self.client.exchange(bytes([key]), b"")
        self.client.wait(rf"mark\d+.*\b{self.port}\b")


class Changes(Load):
    """The host's changes, with files that come and go in the private /etc."""

    name, kind = "changes", "host"
    needs_root = True

    def prepare(self) -> None:
        overlay_etc()
        self.options = {"view": "changes", "filter": "kind:file"}
        self.tick()

    def tick(self) -> None:
        write(f"/etc/soak/{mark()}.conf", "")
        for old in sorted(Path("/etc/soak").iterdir())[:-20]:
            old.unlink()


class Why(Load):
    """An investigation of a failing URL, whose path is new at each visit."""

    name = kind = "why"

    def prepare(self) -> None:
        # The investigation covers a server's descendants and the addresses in its variables. Neither may lead to this script.
        address = free_address()
        self.spawn("env", "-u", "DOCKER_HOST", sys.executable, "-I", mocks.__file__, port := address.split(":")[1])
        until(lambda: trafficlib.is_listening(int(port)))
        self.url = f"http://{address}/fail"
        self.options = {"target": self.url}

    def visit(self) -> None:
        path = mark()
        self.client.type(f"e\x15{self.url}/{path}\r")
        self.is_in_burst = True
        try:
            self.client.wait(rf"(?s)\A(?!.*investigating).*{path}.*\b500\b")
        finally:
            self.is_in_burst = False


class Kernel(Load):
    name = kind = "kernel"

    def prepare(self) -> None:
        write("kernel.log", "".join(f"[    0.{number:06}] message {number}\n" for number in range(25_000)))
        self.options = {"file": "kernel.log"}

    def tick(self) -> None:
        append("kernel.log", f"[{now()}.000000] eth0: link is up, {mark()}\n")


class Probe(Load):
    name = kind = "probe"

    def obstacle(self) -> str | None:
        return None if os.geteuid() == 0 and os.path.exists("/sys/kernel/btf/vmlinux") else "needs root and a kernel with BTF"

    def prepare(self) -> None:
        self.child = subprocess.Popen(["sh", "-c", 'while read -r name; do true 2>&- <"$name"; done'], stdin=subprocess.PIPE, bufsize=0)
        self.options = {"probe": "open", "pid": str(self.child.pid)}

    def open_files(self, count: int) -> None:
        assert self.child.stdin
        self.child.stdin.write(f"{mark()}\n".encode() * count)

    def fill(self) -> None:
        self.client.wait("attached")
        for _ in range(22):
            self.open_files(500)
            time.sleep(0.05)

    def tick(self) -> None:
        self.open_files(20)

    def close(self) -> None:
        self.child.kill()
        self.child.wait()


class Profile(Load):
    """A CPU profile of a shell whose children come and go."""

    name, kind = "profile", "probe"
    progress = r"([\d,]+) samples?"
    needs_root = True

    def prepare(self) -> None:
        self.spawn("sh", "-c", "while sleep 1; do seq 100000; done")
        self.options = {"probe": "profile", "pid": str(self.children[0].pid)}

    def check(self) -> None:
        super().check()
        # A light load would take days to reach the limit of 200,000 nodes.
        self.client.type("C")
        self.seen = 0


class Fleet(RotatingLog):
    """Two hosts and their logs. Both are one real sshd on loopback, so their collectors see the other loads' processes."""

    name = kind = "fleet"
    programs = ("ssh", "sshd")
    needs_root = True

    def prepare(self) -> None:
        super().prepare()
        # ssh and sshd take the home from the account.
        overlay_etc()
        home = os.getcwd()
        for directory in ".ssh", "/run/sshd":
            os.mkdir(directory, 0o700)
        for key in ".ssh/host", ".ssh/id_ed25519":
            subprocess.run(["ssh-keygen", "-qt", "ed25519", "-N", "", "-f", key], check=True)
        write(".ssh/known_hosts", f"127.0.0.1 {Path('.ssh/host.pub').read_text()}")
        write(".ssh/config", "Host web1 web2\nHostName 127.0.0.1\n")
        write("sshd.conf", f"ListenAddress 127.0.0.1\nHostKey {home}/.ssh/host\nAuthorizedKeysFile {home}/.ssh/id_ed25519.pub\n"
                           f"StrictModes no\nPidFile none\nPasswordAuthentication no\nSetEnv PATH={os.environ['PATH']}\n")
        self.spawn(str(shutil.which("sshd")), "-Def", f"{home}/sshd.conf")
        until(lambda: trafficlib.is_listening(22))
        self.client.other_parents.append(self.children[0].pid)
        self.options = {"hosts": "web1 web2", "logs": f"{home}/fleet/app.log", "view": "logs"}

    def fill(self) -> None:
        self.log(1)
        self.client.wait(self.progress)
        # The pane keeps 20,000 entries, and takes 4,000 a second.
        for _ in paced(30, 1):
            self.log(500)

    def visit(self) -> None:
        for key in b"12354":
            self.client.exchange(bytes([key]), b"")
