#!/usr/bin/env python3
"""The log viewer and `qd logs` show the journal's earlier boots, with the real journalctl."""

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib.session import QD, enter_home, qd, until

HOME = Path(enter_home())
OLD_BOOT = "a" * 32
THIS_BOOT = Path("/proc/sys/kernel/random/boot_id").read_text().strip().replace("-", "")

os.mkdir("journal")
os.mkdir("bin")
Path("bin/journalctl").write_text(f'#!/bin/sh\nexec {shutil.which("journalctl")} --directory={HOME}/journal "$@"\n')
os.chmod("bin/journalctl", 0o755)
os.environ["PATH"] = f"{HOME}/bin:{os.environ['PATH']}"


def log(boot: str, unit: str, *messages: str) -> None:
    entries = (f"__REALTIME_TIMESTAMP={time.time_ns() // 1000}\n__MONOTONIC_TIMESTAMP={time.monotonic_ns() // 1000}\n"
               f"_BOOT_ID={boot}\n_SYSTEMD_UNIT={unit}.service\nMESSAGE={message}\n\n" for message in messages)
    subprocess.run(["/lib/systemd/systemd-journal-remote", "-o", "journal/system.journal", "-"],
                   input="".join(entries).encode(), capture_output=True, check=True)


def last_words(text: str) -> list[str]:
    return [line.split()[-1] for line in text.splitlines()]


def expect(*words: str) -> None:
    until(lambda: words[-1] in last_words(Path("output").read_text()))
    assert last_words(Path("output").read_text()) == list(words), Path("output").read_text()[-2000:]


@contextmanager
def following(*arguments: str) -> Iterator[None]:
    with open("output", "w") as output:
        process = subprocess.Popen([QD, "logs", "query", "--follow", *arguments], stdin=subprocess.DEVNULL, stdout=output)
    try:
        yield
    finally:
        process.terminate()
        process.wait()


log(OLD_BOOT, "shop", "serving", "out-of-memory")
log(OLD_BOOT, "backup", "killed")
log(THIS_BOOT, "shop", "restarted")
assert last_words(qd("logs", "query", "journal://shop")) == ["serving", "out-of-memory", "restarted"]

with following("journal://shop"):
    expect("serving", "out-of-memory", "restarted")
    log(THIS_BOOT, "shop", "ready")
    expect("serving", "out-of-memory", "restarted", "ready")

# The position is in the earlier boot, and the first entry of this one must not be skipped.
with following("journal://backup"):
    expect("killed")
    log(THIS_BOOT, "backup", "first", "second")
    expect("killed", "first", "second")

qd("attach", "-b", "boots")
try:
    qd("-s", "boots", "action", "new-pane", "--kind", "logs", "--arg", "path=journal://")
    assert until(lambda: all(word in qd("-s", "boots", "action", "dump-screen") for word in ("out-of-memory", "second")))
finally:
    qd("kill", "boots")

# A start time reaches back beyond the last 10,000 entries.
log(THIS_BOOT, "noise", *["noise"] * 10_000)
log(THIS_BOOT, "shop", "last")
with following("journal://", "--since", "1d", "--filter", "journal.unit:shop.service"):
    expect("serving", "out-of-memory", "restarted", "ready", "last")
print("ok")
