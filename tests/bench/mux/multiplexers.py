"""The command lines of each multiplexer, and a session of one. Nothing else in the driver depends on the multiplexer."""

import contextlib
import os
import shutil
import signal
import subprocess
import uuid
from dataclasses import dataclass, replace
from pathlib import Path

from terminal import Terminal

PROMPT = b"@@READY@@"


@dataclass(frozen=True)
class Multiplexer:
    """Shell commands, in which {s} is the session, {cmd} a pane's command and {dir} the driver's scratch directory."""

    start: str
    new_tab: str
    # Opens a visible pane and leaves the focus where it was.
    run: str
    attach: str
    kill: str
    # Like `start`, beside a pane that follows {dir}/follow.log.
    start_following: str | None = None

    @property
    def program(self) -> str | None:
        return shutil.which(self.start.split()[0])


QD = Multiplexer(
    start="qd --session {s} --layout single",
    new_tab="qd --session {s} action new-tab",
    run="qd --session {s} run -- {cmd} && qd --session {s} action focus-last-pane",
    attach="qd attach {s}",
    kill="qd kill {s}",
    start_following="qd --session {s} --layout {dir}/follow.kdl",
)
TMUX = Multiplexer(
    start="tmux -L {s} -f /dev/null new-session -s {s}",
    new_tab="tmux -L {s} new-window -d",
    run="tmux -L {s} split-window -d '{cmd}'",
    attach="tmux -L {s} attach",
    kill="tmux -L {s} kill-server",
    start_following="tmux -L {s} -f /dev/null new-session -s {s} ';' split-window -dh 'tail -n 100 -f {dir}/follow.log'",
)
MULTIPLEXERS = {
    "qd": QD,
    "qd50": replace(QD, start=f"qd --session {{s}} --layout {Path(__file__).resolve().parents[1]}/fifty.kdl", start_following=None),
    "tmux": TMUX,
    "tmux50": replace(TMUX, start=TMUX.start + " ';' new-window -d cat" * 49, start_following=None),
    "zellij": Multiplexer(
        start="zellij --config {dir}/zellij.kdl --session {s}",
        new_tab="zellij --session {s} action new-tab",
        run="zellij --session {s} run -- {cmd} && zellij --session {s} action focus-previous-pane",
        attach="zellij --config {dir}/zellij.kdl attach {s}",
        kill="zellij kill-session {s}; zellij delete-session --force {s}",
    ),
}


class Session:
    """A new session with a client at a prompt, as a context manager."""

    def __init__(self, mux: Multiplexer, directory: Path) -> None:
        self.mux, self.directory, self.name = mux, directory, f"mb{uuid.uuid4().hex[:6]}"
        homes = ("HOME", "TMPDIR", "TMUX_TMPDIR", "XDG_RUNTIME_DIR", "XDG_STATE_HOME", "ZELLIJ_SOCKET_DIR")
        self.env = dict.fromkeys(homes, str(directory)) | {
            "PATH": os.environ["PATH"],
            "TERM": "xterm-256color",
            "COLORTERM": "truecolor",
            "LANG": "C.UTF-8",
            "SHELL": str(directory / "shell"),
            "MUXBENCH_ID": self.name,
        }

    def __enter__(self) -> "Session":
        self.terminal = Terminal(self.fill(self.mux.start), self.env)
        try:
            self.startup = self.terminal.wait(PROMPT)
            self.terminal.drain(0.5, 3)
        except OSError:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.terminal.close()
        subprocess.run(self.fill(self.mux.kill), shell=True, env=self.env, capture_output=True, timeout=60, check=False)
        for pid in self.processes():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)

    def fill(self, template: str, command: str = "") -> str:
        return template.format(s=self.name, dir=self.directory, cmd=command)

    def run(self, template: str, command: str = "") -> None:
        subprocess.run(self.fill(template, command), shell=True, env=self.env, stdin=subprocess.DEVNULL, capture_output=True, timeout=30,
                       check=True)

    def processes(self) -> dict[int, Path]:
        """Returns the executables of the processes that were started for this session, by pid."""
        found = {}
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if f"MUXBENCH_ID={self.name}".encode() in (process / "environ").read_bytes():
                    found[int(process.name)] = (process / "exe").resolve()
        return found

    def servers(self) -> list[int]:
        """Returns the multiplexer's own processes other than the client, the oldest first."""
        program = Path(self.mux.program or "").resolve()
        return sorted(pid for pid, exe in self.processes().items() if exe == program and pid != self.terminal.pid)

    def cpu_seconds(self) -> float:
        fields = (Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split() for pid in self.servers())
        return sum(int(field[11]) + int(field[12]) for field in fields) / os.sysconf("SC_CLK_TCK")
