"""A private home, a session with an attached client, and the resources that its processes use."""

import contextlib
import fcntl
import functools
import json
import os
import pty
import re
import struct
import subprocess
import termios
import threading
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from real.lib import containerlib
from real.lib.session import QD, enter_home

ROWS, COLUMNS = 40, 160
# Seconds to wait for anything. The machine may be busy with other work.
TIMEOUT = 180
OPERATOR_UID = 54321
DEVICE_QUERY, DEVICE_REPLY = b"\x1b[c", b"\x1b[?62;22c"


class SessionError(Exception):
    """A command failed, or a pane did not show what was expected."""


def isolate() -> None:
    """Changes into a temporary home. As root, the script runs again in its own network, PID and mount namespaces."""
    home = containerlib.isolate() if os.geteuid() == 0 else enter_home()
    for name in [name for name in os.environ if name.startswith(("QD_SESSION", "QD_PANE", "DOCKER_", "CONTAINER_", "SSH_"))]:
        del os.environ[name]
    os.mkdir("tmp")
    os.environ.update(TERM="xterm-256color", TMPDIR=f"{home}/tmp", XDG_CACHE_HOME=f"{home}/xdg", XDG_DATA_HOME=f"{home}/xdg",
                      DOCKER_HOST=f"unix://{home}/docker.sock", KUBECONFIG=f"{home}/kubeconfig")


@functools.cache
def overlay_etc() -> None:
    """Makes /etc private to root's mount namespace, and the temporary home that of root's account."""
    for directory in "/run/etc/upper", "/run/etc/work":
        os.makedirs(directory)
    containerlib.run("mount", "-t", "overlay", "-o", "lowerdir=/etc,upperdir=/run/etc/upper,workdir=/run/etc/work", "none", "/etc")
    write("/etc/passwd", re.sub(r"(?m)^root:.*", f"root:x:0:0::{os.getcwd()}:/bin/sh", Path("/etc/passwd").read_text()))
    write("/etc/shadow", "root:*:::::::\n")


def create_operator() -> list[str]:
    """Gives the home to a new account that may use sudo, and returns the command that runs a program as that account."""
    overlay_etc()
    append("/etc/passwd", f"operator:x:{OPERATOR_UID}:{OPERATOR_UID}::{os.getcwd()}:/bin/sh\n")
    append("/etc/shadow", "operator:*:20000::::::\n")
    write("/etc/sudoers", "Defaults !syslog, !fqdn\noperator ALL=(ALL) NOPASSWD: ALL\n")
    containerlib.run("chown", "-R", f"{OPERATOR_UID}:{OPERATOR_UID}", ".")
    return ["setpriv", f"--reuid={OPERATOR_UID}", f"--regid={OPERATOR_UID}", "--clear-groups"]


def write(path: str, text: str) -> None:
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(text)


def append(path: str, text: str) -> None:
    with open(path, "a") as file:
        file.write(text)


def descendants(pid: int) -> Iterator[int]:
    """Yields a process and all below it."""
    yield pid
    with contextlib.suppress(OSError):
        for task in os.listdir(f"/proc/{pid}/task"):
            with contextlib.suppress(OSError):
                for child in Path(f"/proc/{pid}/task/{task}/children").read_text().split():
                    yield from descendants(int(child))


def tree_cpu_seconds(root: int) -> float:
    """Returns the CPU time of a process and all below it, including those that have ended."""
    ticks = 0
    for pid in descendants(root):
        with contextlib.suppress(OSError):
            ticks += sum(map(int, Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")


@dataclass
class Usage:
    """The resources of some processes. Memory is anonymous memory in MiB, resident or swapped."""

    memory: float = 0
    descriptors: int = 0
    threads: int = 0


class ClientTerminal:
    """A client on a PTY."""

    def __init__(self, command: Sequence[str], rows: int, columns: int) -> None:
        self.output, self.changed = b"", threading.Condition()
        self.has_exited = False
        self.terminal, tty = pty.openpty()
        fcntl.ioctl(tty, termios.TIOCSWINSZ, struct.pack("4H", rows, columns, 0, 0))
        self.process = subprocess.Popen(command, stdin=tty, stdout=tty, stderr=tty)
        os.close(tty)
        self.reader = threading.Thread(target=self._read, daemon=True)
        self.reader.start()

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
        self.reader.join(10)
        os.close(self.terminal)

    def _read(self) -> None:
        with contextlib.suppress(OSError):
            while chunk := os.read(self.terminal, 1 << 16):
                if DEVICE_QUERY in chunk:
                    os.write(self.terminal, DEVICE_REPLY)
                with self.changed:
                    self.output = self.output[-(1 << 16):] + chunk
                    self.changed.notify_all()
        with self.changed:
            self.has_exited = True
            self.changed.notify_all()

    def type(self, keys: str) -> None:
        os.write(self.terminal, keys.encode())

    def exchange(self, keys: bytes, expected: bytes) -> float:
        """Types keys, and returns the seconds until the client draws `expected`, or anything if that is empty."""
        with self.changed:
            self.output = b"" if keys else self.output
            start = time.perf_counter()
            os.write(self.terminal, keys)
            self.changed.wait_for(lambda: self.has_exited or self.output and expected in self.output, TIMEOUT)
            if not self.output or expected not in self.output:
                raise SessionError(f"the client did not draw {expected!r} after {keys!r}; last output: {self.output[-500:]!r}")
            return time.perf_counter() - start


class Client(ClientTerminal):
    """A session and its first client, as a context manager.

    `wrapper` is a command that it is started through, and `as_user` one that all its commands run through.
    """

    def __init__(self, name: str, wrapper: Sequence[str] = (), as_user: Sequence[str] = ()) -> None:
        super().__init__([*wrapper, *as_user, "setsid", "--ctty", QD, "--session", name, "--layout", "single"], ROWS, COLUMNS)
        self.name, self.as_user = name, as_user
        # Processes such as sshd that start qd for the session.
        self.other_parents: list[int] = []

    def __enter__(self) -> "Client":
        try:
            self.exchange(b"", b"host>")
            self.server = next(int(one["pid"]) for one in json.loads(self.run("ls", "--json")) if one["name"] == self.name)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        subprocess.run([*self.as_user, QD, "kill", self.name], capture_output=True, timeout=TIMEOUT)
        self.close()

    def run(self, *arguments: str, stdin: str = "") -> str:
        command = [*self.as_user, QD, "--session", self.name, *arguments]
        result = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=TIMEOUT)
        if result.returncode:
            raise SessionError(f"qd {' '.join(arguments)}: {result.stderr.strip()}")
        return result.stdout

    def act(self, *arguments: str) -> str:
        return self.run("action", *arguments)

    def open_tab(self, name: str, kind: str, options: dict[str, str], command: Sequence[str] = ()) -> None:
        """Opens and shows a tab with one pane. Both get the name."""
        flags = [f"--arg={key}={value}" for key, value in options.items()]
        self.act("new-tab", "--name", name, "--pane-name", name, "--kind", kind, "--cwd", os.getcwd(), *flags,
                 *(["--", *command] if command else []))

    def screen(self) -> str:
        """Returns the text of the focused pane."""
        return self.act("dump-screen")

    def wait(self, pattern: str) -> re.Match[str]:
        """Returns the match of a regular expression in the focused pane."""
        start = time.monotonic()
        while not (found := re.search(pattern, screen := self.screen())):
            if (elapsed := time.monotonic() - start) > TIMEOUT:
                raise SessionError(f"timed out waiting for `{pattern}` in:\n{screen}")
            # Each look draws the pane, so their number must not grow in proportion to the time.
            time.sleep(0.01 + elapsed / 10)
        return found

    def processes(self) -> Iterator[int]:
        """Yields the session's qd processes."""
        for parent in self.process.pid, *self.other_parents:
            for pid in descendants(parent):
                with contextlib.suppress(OSError):
                    if os.path.samefile(f"/proc/{pid}/exe", QD):
                        yield pid

    def usage(self) -> dict[str, Usage]:
        """Returns the resources of the session's qd processes by subcommand, such as `server`."""
        found: dict[str, Usage] = {}
        for pid in self.processes():
            with contextlib.suppress(OSError, KeyError, IndexError):
                status = dict(re.findall(r"(\w+):\s+(\d+)", Path(f"/proc/{pid}/status").read_text()))
                memory = (int(status["RssAnon"]) + int(status["VmSwap"])) / 1024
                descriptors = len(os.listdir(f"/proc/{pid}/fd"))
                role = "client" if pid == self.process.pid else Path(f"/proc/{pid}/cmdline").read_text().split("\0")[1]
                usage = found.setdefault(role, Usage())
                usage.memory += memory
                usage.descriptors += descriptors
                usage.threads += int(status["Threads"])
        return found
