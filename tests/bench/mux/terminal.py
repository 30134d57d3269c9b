"""The outer terminal: owns a PTY, answers the usual queries, and reads at a limited rate if asked to."""

import contextlib
import fcntl
import os
import pty
import re
import select
import signal
import struct
import termios
from time import perf_counter, sleep

ESCAPE = re.compile(rb"\x1b\[[0-?]*[ -/]*[@-~]|\x1b\][^\x07\x1b]*(?:\x07|\x1b\\)|\x1b[P_][^\x1b]*\x1b\\|\x1b[ -/]*[0-~]")
QUERY = re.compile(rb"\x1b\[(>?0?c|5n|\??6n|>0?q|\?u|1[468]t|\?\d+\$p|\?996n)|\x1b\](1[012]|4;\d+);\?(?:\x07|\x1b\\)")


class Terminal:
    def __init__(self, command: str, env: dict[str, str], columns: int = 200, rows: int = 60) -> None:
        self.received = 0
        # Bytes a second; 0 is unlimited.
        self.rate = 0
        self.credit, self.credit_time = 0.0, perf_counter()
        self.tail = b""
        self.pid, self.fd = pty.fork()
        if self.pid == 0:
            try:
                os.execve("/bin/sh", ["sh", "-c", f"exec {command}"], env)
            finally:
                os._exit(127)
        self.resize(columns, rows)

    def resize(self, columns: int, rows: int) -> None:
        self.columns, self.rows = columns, rows
        fcntl.ioctl(self.fd, termios.TIOCSWINSZ, struct.pack("4H", rows, columns, columns * 10, rows * 20))

    def send(self, data: bytes) -> None:
        os.write(self.fd, data)

    def read(self, timeout: float) -> bytes:
        """Reads once, waiting up to `timeout` seconds. Raises OSError when the program has closed the terminal."""
        limit = 262144
        if self.rate:
            now = perf_counter()
            self.credit, self.credit_time = min(self.credit + (now - self.credit_time) * self.rate, 65536), now
            if self.credit < 1024:
                sleep(0.002)
                return b""
            limit = int(self.credit)
        if not select.select([self.fd], [], [], timeout)[0]:
            return b""
        data = os.read(self.fd, limit)
        self.credit = max(0, self.credit - len(data))
        self.received += len(data)
        # A query may be split between two reads.
        window = self.tail + data
        replies = b"".join(self.reply(query) for query in QUERY.finditer(window) if query.end() > len(self.tail))
        self.tail = window[-64:]
        if replies:
            self.send(replies)
        return data

    def reply(self, query: re.Match[bytes]) -> bytes:
        if query[2]:
            return b"\x1b]%s;rgb:1111/1111/1111\x1b\\" % query[2]
        name = query[1]
        if name.endswith(b"$p"):
            return b"\x1b[%s;%d$y" % (name[:-2], 2 if name[1:-2] in (b"2026", b"2004", b"1004") else 0)
        if name.endswith(b"c"):
            return b"\x1b[>1;10;0c" if name.startswith(b">") else b"\x1b[?62;4;22c"
        if name.endswith(b"q"):
            return b"\x1bP>|muxbench 1\x1b\\"
        return b"\x1b[" + {
            b"5n": b"0n",
            b"6n": b"1;1R",
            b"?6n": b"1;1R",
            b"?u": b"?0u",
            b"?996n": b"?997;1n",
            b"14t": b"4;%d;%dt" % (self.rows * 20, self.columns * 10),
            b"16t": b"6;20;10t",
            b"18t": b"8;%d;%dt" % (self.rows, self.columns),
        }[name]

    def wait(self, text: bytes, timeout: float = 30) -> float:
        """Returns the seconds until `text` appears in the output, ignoring escape sequences."""
        start, seen = perf_counter(), b""
        while perf_counter() - start < timeout:
            if data := self.read(0.05):
                seen = seen[-8192:] + data
                if text in ESCAPE.sub(b"", seen):
                    return perf_counter() - start
        raise TimeoutError(f"timed out after {timeout} s waiting for {text!r}")

    def drain(self, quiet: float, timeout: float) -> float:
        """Reads until there is no output for `quiet` seconds, or for `timeout`. Returns the seconds until the last byte."""
        start = last = perf_counter()
        while perf_counter() - start < timeout and perf_counter() - last <= quiet:
            if self.read(min(quiet, 0.02)):
                last = perf_counter()
        return last - start

    def close(self) -> None:
        """Hangs up, as a dropped connection does."""
        os.kill(self.pid, signal.SIGHUP)
        os.close(self.fd)
        for _ in range(50):
            if os.waitpid(self.pid, os.WNOHANG)[0]:
                return
            sleep(0.02)
        with contextlib.suppress(ProcessLookupError):
            os.kill(self.pid, signal.SIGKILL)
        os.waitpid(self.pid, 0)
