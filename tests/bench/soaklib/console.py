"""Loads for terminals, clients, the timeline and plugins."""

import contextlib
import os
import random
import string
import time

from real.lib.session import QD

from .base import Load
from .mocks import mark, now
from .rig import ClientTerminal, SessionError, append, write


class Terminal(Load):
    name = kind = "terminal"
    command = ("sh", "-c", "seq -f 'line %g of the scrollback' 12000; exec tail -f terminal.txt")

    def prepare(self) -> None:
        write("terminal.txt", "")

    def tick(self) -> None:
        # Text that compresses badly, so that the recording is full within the first third.
        append("terminal.txt", "".join(os.urandom(60).hex(" ", 3) + "\n" for _ in range(150)))
        append("terminal.txt", "".join(f"\x1b[3{row}mrow {row}\x1b[m of {mark()} \u754c\n" for row in range(1, 6)))


class Shell(Load):
    name, kind = "shell", "terminal"

    def fill(self) -> None:
        self.client.wait("host>")
        self.client.type("seq 1234\r")
        self.client.wait(r"1233\s+1234")

    def visit(self) -> None:
        self.client.type(f"env printf 'mark%s\\n' {now()}\r")


class Attach(Shell):
    """A second client of a new size, which detaches or is killed. The first one stays, so that its own growth shows."""

    name = "attach"

    def visit(self) -> None:
        for detaches in True, False:
            second = ClientTerminal([*self.client.as_user, "setsid", "--ctty", QD, "attach", self.client.name],
                                    random.randint(24, 60), random.randint(80, 200))
            with contextlib.closing(second):
                second.exchange(b"", b"host>")
                word = "".join(random.choices(string.ascii_uppercase, k=12))
                second.type(f"echo {word}'' {mark()}\r")
                self.client.wait(f"{word} mark")
                if detaches:
                    second.exchange(b"\0d", b"etached")


class Timeline(Shell):
    """The timeline, which is an overlay, and `qd records`. Both must show the note that the previous visit wrote."""

    name = "timeline"

    def fill(self) -> None:
        super().fill()
        self.write_note()

    def write_note(self) -> None:
        self.note = "".join(random.choices(string.ascii_uppercase, k=12))
        self.client.act("note", f"timeline {self.note}")

    def visit(self) -> None:
        self.client.output = b""
        self.client.act("timeline", "event:note timeline")
        self.client.exchange(b"", self.note.encode())
        if self.note not in self.client.run("records", "event:note timeline", "-n", "5"):
            raise SessionError(f"qd records did not return the note {self.note}")
        self.client.act("timeline")
        time.sleep(1)
        self.client.type("q")
        super().visit()
        self.write_note()


class Plugin(Load):
    """A plugin that shows the bytes of its last message as decimal numbers."""

    name = kind = "plugin"

    def prepare(self) -> None:
        write("plugin/echo.wasm", """(module
          (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
          (import "wasi_snapshot_preview1" "fd_read" (func $read (param i32 i32 i32 i32) (result i32)))
          (memory (export "memory") 1)
          (func (export "_start")) (func (export "load"))
          (func $receive (export "update") (export "pipe") (result i32)
            (i32.store (i32.const 0) (i32.const 300)) (i32.store (i32.const 4) (i32.const 4000))
            (drop (call $read (i32.const 0) (i32.const 0) (i32.const 1) (i32.const 16)))
            (i32.const 1))
          (func (export "render") (param i32 i32)
            (i32.store (i32.const 0) (i32.const 300)) (i32.store (i32.const 4) (i32.load (i32.const 16)))
            (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))))""")
        self.options = {"location": f"file:{os.path.abspath('plugin/echo.wasm')}"}

    def check(self) -> None:
        message = mark()
        self.client.act("message-plugin", "--name", "soak", message)
        self.client.wait(",".join(map(str, message.encode())))
