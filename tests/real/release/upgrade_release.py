#!/usr/bin/env python3
"""Upgrades a running session of the previous release, with an attached client, shells and a store that is being written to.

QD_RELEASED names that release's binary. Without it, the release is built from this repository's history.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib.containerlib import Checks
from real.lib.screen import start
from real.lib.session import QD, Session, enter_home, qd, until

RELEASE = "074d8674"
REPOSITORY = Path(__file__).resolve().parents[3]
MAX_WRITES = 10_000
LAYOUT = """layout {
    tab name="shells" { pane focus=true; pane; }
    tab name="store" { pane kind="kv" { listen "127.0.0.1:0"; }; }
    tab name="host" { pane kind="host"; }
}"""
checks = Checks()


def build_release(directory: str) -> str:
    subprocess.run(["git", "clone", "--quiet", "--no-checkout", REPOSITORY, directory], check=True)
    subprocess.run(["git", "checkout", "--quiet", RELEASE], cwd=directory, check=True)
    build = "cargo build --quiet --locked --target-dir target --no-default-features --features host,kv --bin qd"
    subprocess.run(build.split(), cwd=directory, check=True)
    return f"{directory}/target/debug/qd"


def panes() -> list[list[object]]:
    fields = "id", "kind", "tab_name", "pid", "store_address", "exited", "crashed"
    return [[pane.get(field) for field in fields] for pane in json.loads(qd("action", "list-panes", "--json"))]


def server() -> int | None:
    return next((session["pid"] for session in json.loads(qd("ls", "--json"))), None)


def write_keys(released: str, address: str, written: list[str], stop: Event) -> None:
    """Writes with the old release's client, and lists the acknowledged keys. Raises an error if a write fails."""
    while not stop.wait(0.02) and len(written) < MAX_WRITES:
        key = f"order/{len(written):05}"
        subprocess.run([released, "kv", "put", "--pd", address, key, key.upper()], check=True, stdout=subprocess.DEVNULL)
        written.append(key)


def check_upgrade(released: str, terminal: Session) -> None:
    terminal.wait("host>")
    terminal.type("kept=41; seq -f 'line %g.' 500")
    terminal.wait(r"line 500\.")
    qd("action", "note", "before the upgrade")
    address = until(lambda: next((pane[4] for pane in panes() if pane[4]), None))
    before, written, stop = panes(), list[str](), Event()
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write_keys, released, address, written, stop)
        try:
            assert until(lambda: len(written) >= 20 or writer.done()), "no writes before the upgrade"
            # A package manager replaces the file in the same way.
            os.replace(shutil.copy(QD, "qd.new"), "qd")
            subprocess.run(["./qd", "upgrade"], check=True)
            count = len(written)
            assert until(lambda: len(written) >= count + 20 or writer.done()), "no writes after the upgrade"
        finally:
            stop.set()
        writer.result()

    def check_state(when: str, number: int) -> None:
        checks.check(f"{when}: the server is the new build", os.path.samefile(f"/proc/{server()}/exe", "qd"))
        checks.equal(f"{when}: the panes and their processes", [pane[:4] for pane in panes()], [pane[:4] for pane in before])
        stored = [json.loads(line) for line in qd("-s", "main", "kv", "export", "order/").splitlines()]
        checks.equal(f"{when}: {len(written)} keys", {pair["key"]: pair["value"] for pair in stored}, {key: key.upper() for key in written})
        qd("action", "write-chars", f"echo shown $((kept + {number}))\r")
        terminal.wait(f"shown {41 + number}")
        terminal.type(f"echo typed $((kept + {number}))")
        terminal.wait(f"typed {41 + number}")
        text = qd("action", "dump-screen", "--full")
        checks.equal(f"{when}: missing or repeated lines", [line for line in range(1, 501) if text.count(f"line {line}.") != 1], [])
        checks.check(f"{when}: the recording", "before the upgrade" in qd("-s", "main", "records", "event:note"))

    checks.equal("the store keeps its address, and no pane has stopped", panes(), before)
    check_state("upgraded", 1)
    # The holder, which restarts the server, was started by the old release.
    assert (killed := server())
    os.kill(killed, signal.SIGKILL)
    assert until(lambda: server() not in (None, killed) and any(pane[4] for pane in panes())), "the server or its store did not restart"
    check_state("after a crash", 2)


def main() -> None:
    with tempfile.TemporaryDirectory() as directory:
        released = os.path.abspath(os.environ.get("QD_RELEASED") or build_release(directory))
        home = Path(enter_home())
        shutil.copy(released, "qd")
        Path("layout.kdl").write_text(LAYOUT)
        terminal = start(home, "./qd --layout ./layout.kdl")
        try:
            check_upgrade(released, terminal)
        finally:
            subprocess.run([QD, "kill", "--all"], check=False)
            terminal.tmux("kill-server")
    checks.finish(f"upgrade from {RELEASE}")


if __name__ == "__main__":
    main()
