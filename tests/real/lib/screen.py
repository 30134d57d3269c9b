"""A command in a private tmux server, and the checks of an installed qd."""

import os
import platform
import shutil
import socket
import subprocess
from pathlib import Path

from real.lib.session import Session


def start(directory: Path, command: str) -> Session:
    """Runs a shell command in a 120x40 terminal. The caller ends it with `tmux("kill-server")`."""
    terminal = Session()
    terminal.socket = str(directory / f"tmux-{terminal.name}")
    terminal.tmux("-f", os.devnull, "new", "-d", "-x", "120", "-y", "40", f"{command}; echo exit status $?; sleep 600")
    return terminal


def start_sample(terminal: Session, tab: str, description: str = "built in") -> None:
    """Goes to a tab of the default layout and chooses its sample."""
    terminal.keys("C-Space", tab)
    terminal.wait(f"sample +{description}")
    # What runs on the machine is listed first.
    terminal.keys("End")
    terminal.wait(f"▌ *sample +{description}")
    terminal.keys("Enter")


def check_default_layout(terminal: Session) -> None:
    """Uses each tab once: a shell command, a proxied request, an elected leader, and the guest's prompt where one can run."""
    terminal.wait("1 console.*2 traffic.*3 cluster")
    terminal.type("echo $((6 * 7)) typed")
    terminal.wait("42 typed")
    terminal.wait("1 Findings")
    start_sample(terminal, "2", "opens a proxy")
    terminal.wait(r"/metrics +200 ")
    start_sample(terminal, "3")
    terminal.wait("leader")
    if platform.machine() == "x86_64":
        start_sample(terminal, "4")
        can_run = os.access("/dev/kvm", os.W_OK) or shutil.which("qemu-system-x86_64")
        terminal.wait("demo> " if can_run else "refused: cannot run VMs")
    terminal.keys("C-Space", "1")
    terminal.wait("42 typed")


def check_why(qd: str) -> None:
    """Checks the diagnosis of a port that refuses connections. `qd` is the shell command that runs qd."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{reserved.getsockname()[1]}"
        answer = shell(f"{qd} why {address}; [ $? = 1 ]")
    assert f"Cause: nothing listens on {address}" in answer, answer


def check_demo(directory: Path, qd: str) -> None:
    """Checks that the demo finds its incident, and ends. `qd` is the shell command that runs qd."""
    terminal = start(directory, f"{qd} demo")
    try:
        terminal.wait("quorum; shop answers 500")
        terminal.keys("C-Space", "d")
        terminal.wait("End the demo")
        terminal.keys("y")
        terminal.wait("exit status 0")
    finally:
        terminal.tmux("kill-server")


def installed_command(home: Path, program: Path) -> str:
    """Returns the shell command that runs qd in `home`, with nothing of the caller's environment."""
    return f"env -i -C {home} PATH=/usr/bin:/bin LANG=C.UTF-8 TERM=xterm-256color HOME={home} XDG_RUNTIME_DIR={home} {program}"


def check_installed(home: Path, program: Path) -> None:
    """Runs `qd why`, `qd manual` and the default layout in `home`."""
    qd = installed_command(home, program)
    assert "Cause:" in shell(f"{qd} manual why")
    check_why(qd)
    terminal = start(home, qd)
    try:
        check_default_layout(terminal)
    finally:
        shell(f"{qd} kill --all")
        terminal.tmux("kill-server")


def shell(command: str, **options) -> str:
    return subprocess.run(command, shell=True, check=True, stdout=subprocess.PIPE, text=True, **options).stdout
