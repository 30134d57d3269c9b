"""A session starts, works and ends while its own directories hang. Needs root; runs in its own mount namespace."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.session.hunglib import enter_mount_namespace, hung
from real.lib.session import QD, Session, enter_home, until

NO_RESPONSE = "does not respond"
TIMEOUT = 60


class Account:
    """A user whose directories are apart, so that each can hang alone. This script and tmux keep their own."""

    def __init__(self, root: Path) -> None:
        self.home, self.config, self.state, self.run, self.work, self.bin = directories = [
            root / name for name in ("home", "config", "state", "run", "work", "bin")
        ]
        for directory in directories:
            directory.mkdir(mode=0o700, parents=True)
        (self.config / "quarterdeck").mkdir()
        (self.config / "quarterdeck/config.kdl").write_text('env { FROM_CONFIG "configured" }\n')
        self.variables = {
            "HOME": str(self.home),
            "XDG_CONFIG_HOME": str(self.config),
            "XDG_STATE_HOME": str(self.state),
            "XDG_RUNTIME_DIR": str(self.run),
            "PATH": f"{self.bin}:{os.environ['PATH']}",
        }
        self.name = "main"

    def session(self) -> Session:
        """Returns an attached session, to which later commands go."""
        session = Session(["env", *(f"{name}={value}" for name, value in self.variables.items())])
        self.name = session.name
        return session

    def qd(self, *arguments: str, cwd: str | None = None) -> subprocess.CompletedProcess[str]:
        command = [QD, "--session", self.name, *arguments]
        return subprocess.run(command, env=os.environ | self.variables, cwd=cwd, capture_output=True, text=True, timeout=TIMEOUT)

    def act(self, *arguments: str) -> str:
        result = self.qd("action", *arguments)
        assert result.returncode == 0, (arguments, result.stderr)
        return result.stdout.strip()

    def assert_refused(self, *arguments: str) -> None:
        result = self.qd("action", *arguments)
        assert result.returncode != 0 and NO_RESPONSE in result.stderr, result

    def wait_text(self, pane: str, text: str) -> None:
        def screen() -> str:
            return self.act("dump-screen", "--pane-id", pane)

        assert until(lambda: text in screen().replace("\n", ""), TIMEOUT), (text, screen())

    def check_shell(self, pane: str, expression: str, value: str) -> None:
        self.act("write-chars", "--pane-id", pane, f"echo [{expression}]\r")
        self.wait_text(pane, f"[{value}]")

    def server_pid(self) -> int:
        return next(session["pid"] for session in json.loads(self.qd("ls", "--json").stdout) if session["name"] == self.name)


@contextmanager
def all_hung(*paths: Path) -> Iterator[None]:
    with ExitStack() as stack:
        for path in paths:
            stack.enter_context(hung(str(path)))
        yield


def wait_for_exit(pid: int) -> None:
    assert until(lambda: not os.path.exists(f"/proc/{pid}/fd/0"), TIMEOUT), "the server is still there"


def check_running_session(account: Account) -> None:
    """The directories hang under a session with a user."""
    with account.session() as session:

        def check_typing(number: int) -> None:
            account.act("go-to-tab", "1")
            session.type(f"echo $(({number} * 2)) typed")
            session.wait(f"{number * 2} typed", TIMEOUT)

        account.act("new-tab")
        exited = account.act("new-pane", "--cwd", str(account.work), "--", "/bin/echo", "finished")
        account.wait_text(exited, "finished")
        account.act("new-tab")
        with all_hung(account.home, account.config, account.state, account.work, account.bin):
            for action in (
                ["save-session"],
                ["reload-config"],
                ["edit-scrollback"],
                ["list-plugins"],
                ["rename-session", "other"],
                ["new-tab", "--layout", "mine"],
                ["export", f"{account.work}/incident.qdb"],
                ["dump-screen", "--path", f"{account.work}/screen"],
                ["rerun-pane", "--pane-id", exited],
            ):
                account.assert_refused(*action)
            account.check_shell(account.act("new-pane", "--cwd", "/"), "$FROM_CONFIG", "configured")

            # Neither of these names the directory that stops it.
            searching = account.act("new-pane", "--cwd", "/", "--", "echo", "found in PATH")
            account.act("new-tab", "--cwd", "/")
            marker = Path.cwd() / "ran"
            cancelled = account.act("new-pane", "--cwd", str(account.work), "--", "/bin/touch", str(marker))
            for pane in (searching, cancelled):
                account.wait_text(pane, NO_RESPONSE)
            account.act("close-pane", "--pane-id", cancelled)

            for overlay, text in (("session-picker", "new session"), ("theme-picker", "ansi16"), ("palette", "type a task")):
                account.act(overlay)
                session.wait(text, TIMEOUT)
                session.keys("Escape")
                assert until(lambda text=text: text not in session.screen(), TIMEOUT), session.screen()
            check_typing(21)
            session.wait("not saving", TIMEOUT)
        account.wait_text(searching, "found in PATH")
        assert until(lambda: "not saving" not in session.screen(), TIMEOUT), session.screen()
        assert not marker.exists(), "the command of a closed pane ran"
        log = account.state / f"quarterdeck/logs/{account.name}.log"
        assert until(lambda: "cannot save the" in log.read_text(), TIMEOUT), log.read_text()

        # No command can connect now, but the user can still type, and end the session.
        with all_hung(account.run, account.state):
            session.type("echo $((22 * 2)) typed")
            session.wait("44 typed", TIMEOUT)
            os.kill(session.pid, 15)
            wait_for_exit(session.pid)


def check_new_session(account: Account) -> None:
    """The directories hang before the session starts, and one of its name was lost. Links lead to some of them."""
    for variable in ("HOME", "XDG_STATE_HOME"):
        link = account.work.with_name(variable)
        link.symlink_to(account.variables[variable])
        account.variables[variable] = str(link)
    assert account.qd("--layout", "single", "attach", "-b").returncode == 0
    account.act("rename-tab", "before-the-outage")
    pid = account.server_pid()
    os.kill(pid, 15)
    wait_for_exit(pid)
    assert until(lambda: account.name not in account.qd("ls", "--short").stdout.split(), TIMEOUT)

    # A descriptor leads to the directory, as a shell's does that was there before the mount hung.
    work = os.open(account.work, os.O_PATH)
    try:
        with all_hung(account.home, account.config, account.state, account.work, account.bin):
            started = account.qd("attach", "-b", cwd=f"/proc/{os.getpid()}/fd/{work}")
            assert started.returncode == 0, started.stderr
            panes = json.loads(account.act("list-panes", "--json"))
            shell = str(next(pane["id"] for pane in panes if pane["kind"] == "terminal"))
            account.check_shell(shell, "$PWD,$FROM_CONFIG", "/,")
            messages = account.act("messages")
            assert "nothing is recorded" in messages and "main.earlier" in messages, messages

            # The holder starts another server, which takes the shell over.
            os.kill(account.server_pid(), 9)
            assert until(lambda: account.qd("action", "list-panes").returncode == 0, TIMEOUT)
            account.check_shell(shell, "$((6 * 7))", "42")
        assert until(lambda: account.qd("action", "reload-config").returncode == 0, TIMEOUT)
        account.act("new-tab")
        account.check_shell(account.act("new-pane"), "$FROM_CONFIG", "configured")
        assert until(lambda: account.qd("action", "save-session").returncode == 0, TIMEOUT)
        earlier = (account.state / "quarterdeck/sessions/main.earlier").glob("*.session")
        assert any("before-the-outage" in path.read_text() for path in earlier), "the lost session was overwritten"

        pid = account.server_pid()
        with all_hung(account.home, account.config, account.state):
            account.act("quit")
            wait_for_exit(pid)
    finally:
        account.qd("kill", account.name)
        os.close(work)


def main() -> None:
    if not os.access("/dev/fuse", os.W_OK):
        print("skipped: /dev/fuse is not writable")
        return
    enter_mount_namespace()
    root = Path(enter_home())
    check_running_session(Account(root / "a"))
    check_new_session(Account(root / "b"))
    print("hung directories blocked nothing")


main()
