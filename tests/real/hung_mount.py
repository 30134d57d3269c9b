"""A mount that never responds blocks neither the screen nor commands. Needs root; runs in its own mount namespace."""

import ctypes
import json
import os
import subprocess
import sys

from session import QD, Session, enter_home, until

CLONE_NEWNS = 0x20000
MS_PRIVATE_RECURSIVE = 0x44000
LIBC = ctypes.CDLL(None, use_errno=True)


def check(result: int, operation: str) -> None:
    if result != 0:
        sys.exit(f"cannot {operation}: {os.strerror(ctypes.get_errno())}")


def mount_hung(path: str) -> int:
    """Mounts a FUSE file system without a daemon. Every access blocks until the returned descriptor is closed."""
    device = os.open("/dev/fuse", os.O_RDWR)
    options = f"fd={device},rootmode=40000,user_id=0,group_id=0".encode()
    check(LIBC.mount(b"hung", path.encode(), b"fuse.hung", 0, options), "mount")
    return device


def main() -> None:
    if not os.access("/dev/fuse", os.W_OK):
        print("skipped: /dev/fuse is not writable")
        return
    check(LIBC.unshare(CLONE_NEWNS), "create a mount namespace")
    check(LIBC.mount(None, b"/", None, MS_PRIVATE_RECURSIVE, None), "make mounts private")
    hung = f"{enter_home()}/hung"
    os.mkdir(hung)

    with Session() as session:

        def qd(*arguments: str) -> subprocess.CompletedProcess[str]:
            return subprocess.run([QD, "--session", session.name, *arguments], capture_output=True, text=True, timeout=60)

        def text_of(pane: str) -> str:
            return qd("action", "dump-screen", "--pane-id", pane).stdout

        def check_shell(number: int) -> None:
            qd("action", "go-to-tab", "1")
            session.type(f"echo $(({number} * 2)) typed")
            session.wait(f"{number * 2} typed", 60)

        device = mount_hung(hung)
        try:
            requests = [
                ["--cwd", hung],
                ["--kind", "logs", "--arg", f"path={hung}/*.log"],
                ["--kind", "search", "--cwd", hung],
                ["--kind", "proxy", "--arg", f"config={hung}/proxy.yaml"],
                ["--kind", "pipeline", "--arg", f"config={hung}/vector.yaml"],
                ["--kind", "kernel", "--arg", f"file={hung}/kern.log"],
            ]
            qd("action", "new-tab")
            waiting = [qd("action", "new-pane", *request).stdout.strip() for request in requests]
            for pane in waiting:
                assert "does not respond" in text_of(pane), text_of(pane)
            for action in (["dump-screen", "--path", f"{hung}/screen"], ["new-tab", "--layout", f"{hung}/web.kdl"]):
                assert "does not respond" in qd("action", *action).stderr, action
            # More attempts than there are threads for such checks.
            for number in range(70):
                assert "does not respond" in qd("action", "dump-screen", "--path", f"{hung}/{number}").stderr
            assert qd("action", "dump-screen", "--path", "screen").returncode == 0
            check_shell(21)

            # The form completes and checks a path while it is typed.
            session.keys("C-Space", "n", "p")
            session.type("logs")
            session.wait("new pane: logs", 60)
            session.keys("-l", f"{hung}/a")
            session.keys("Tab", "Enter")
            session.wait("does not respond", 60)
            session.keys("Escape")
            until(lambda: "new pane" not in session.screen())
            check_shell(22)

            def is_reported() -> bool:
                return any(finding["subject"] == hung for finding in json.loads(qd("host", "findings", "--json").stdout))

            assert until(is_reported, 60), qd("host").stdout
            qd("action", "new-tab")
            qd("action", "new-pane", "--kind", "host")
            session.wait("hung.*respond", 60)
            check_shell(23)
        finally:
            os.close(device)
            check(LIBC.umount2(hung.encode(), 2), "unmount")
        assert until(lambda: not any("does not respond" in text_of(pane) for pane in waiting), 60)
        check_shell(24)
    print("a hung mount blocked nothing")


main()
