"""A command that runs in the CPU time that the tests leave idle."""

import contextlib
import os
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import IO

LOWEST_PRIORITY = 19


class BackgroundJob:
    """Runs a command at the lowest priority, and holds its output until `finish`. Leaving the `with` block ends it."""

    def __init__(self, command: list[str]) -> None:
        self.command = command
        self.log: IO[str] = tempfile.TemporaryFile("w+", errors="replace")  # noqa: SIM115 (closed by __exit__)
        self.process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> "BackgroundJob":
        return self

    def __exit__(self, *_: object) -> None:
        if self.process and self.process.returncode is None:
            self._signal(signal.SIGTERM)
            self.process.wait()
        self.log.close()

    def start(self) -> None:
        """Starts the command, unless it is empty or has been started."""
        if self.process or not self.command:
            return
        self.process = subprocess.Popen(["nice", "-n", str(LOWEST_PRIORITY), *self.command], stdin=subprocess.DEVNULL,
                                        stdout=self.log, stderr=self.log, start_new_session=True)
        # With autogroups, the scheduler shares time between sessions first, and niceness counts only within one.
        with contextlib.suppress(OSError):
            Path(f"/proc/{self.process.pid}/autogroup").write_text(str(LOWEST_PRIORITY))

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        self._signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self._signal(signal.SIGCONT)

    def finish(self) -> tuple[int, str]:
        """Runs the command to its end, and returns its exit status and output."""
        self.start()
        status = self.process.wait() if self.process else 0
        self.log.seek(0)
        return status, self.log.read()

    def _signal(self, number: signal.Signals) -> None:
        if self.process and self.process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.process.pid, number)
