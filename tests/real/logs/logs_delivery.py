#!/usr/bin/env python3
"""Counts a pipeline's lines in and out across a rotation, a reboot and an outage: logs_delivery.py [TEST...]"""

import gzip
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.logs.pipelinelib import Bench, expect, file_sink, file_source, read_events, stop, write_lines
from real.logs.receiverlib import Loki, OpenSearch, ingestion_blocked, lost_response, sign_in_page, unavailable
from real.lib.session import QD, Session, enter_home, qd, until

FAST_RETRIES = {"request": {"retry_max_duration_secs": 1}, "batch": {"max_events": 40, "timeout_secs": 0.1}}


def messages(name: str) -> list[str]:
    return [event["message"] for event in read_events(name)]


def counters(component: str, *names: str) -> list[int]:
    """Returns counters of the only running pipeline, or nothing while it is starting."""
    top = subprocess.run([QD, "logs", "top", "--once", "--json"], capture_output=True, text=True)
    components = json.loads(top.stdout)["components"] if top.returncode == 0 else []
    return [row[name] for row in components if row["id"] == component for name in names]


def rotation(bench: Bench) -> None:
    written: list[str] = []
    archived: list[str] = []

    def log() -> None:
        lines = [f"line {number}" for number in range(len(written), len(written) + 100)]
        write_lines("in.log", lines)
        written.extend(lines)

    def check(name: str) -> None:
        log()
        expect(name, lambda: sorted(archived + messages("out/log")), sorted(written))

    sink = file_sink("out/log")
    pipeline = bench.pipeline("logs", file_source("in.log"), sink)
    check("lines arrive before any rotation")
    for name, rotate in {
        "a rename": lambda: os.rename("out/log", "out/log.1"),
        "a rename with SIGHUP": lambda: (os.rename("out/log", "out/log.2"), Path("out/log").touch(), pipeline.send_signal(signal.SIGHUP)),
        "copytruncate": lambda: os.truncate("out/log", 0),
        "a deletion": lambda: os.remove("out/log"),
        "the removal of the directory": lambda: shutil.rmtree("out"),
    }.items():
        archived.extend(messages("out/log"))
        rotate()
        check(f"the sink follows {name}")
    expect("its count is that of the files", lambda: counters("out", "events_out", "lost"), [len(written), 0])
    assert stop(pipeline) == 0
    log()
    Path("in.log.1.gz").write_bytes(gzip.compress(Path("in.log").read_bytes()))
    os.remove("in.log")
    log()
    pipeline = bench.pipeline("logs", {**file_source("in.log"), "read_from": "end"}, sink)
    check("the source finishes a file that was compressed while it was stopped")
    assert stop(pipeline) == 0


class Journal:
    """A directory of real journal files."""

    def __init__(self, name: str) -> None:
        self.path = Path(f"{name}.journal").absolute()
        self.path.mkdir()
        self.time = int(time.time() - 600) * 10**6

    def log(self, boot: str, *lines: str) -> list[str]:
        """Appends to the file of a boot, whose ID is a repetition of that hexadecimal digit."""
        entries = ""
        for line in lines:
            self.time += 10**6
            entries += f"__REALTIME_TIMESTAMP={self.time}\n__MONOTONIC_TIMESTAMP={self.time}\n_BOOT_ID={boot * 32}\nMESSAGE={line}\n\n"
        command = ["/lib/systemd/systemd-journal-remote", "-o", self.path / f"{boot}.journal", "-"]
        subprocess.run(command, input=entries.encode(), capture_output=True, check=True)
        return list(lines)


def reboot_with(bench: Bench, name: str, current_boot_only: bool, is_local: bool) -> None:
    journal = Journal(name)
    # Without `journal_directory`, the source reads it as it does the machine's own journal.
    location = {"extra_args": [f"--directory={journal.path}"]} if is_local else {"journal_directory": str(journal.path)}
    source = {"type": "journald", "current_boot_only": current_boot_only, **location}

    def ship(what: str, boot: str) -> None:
        pipeline = bench.pipeline(name, source, file_sink(f"{name}.out"))
        expect(f"{name}: {what}", lambda: messages(f"{name}.out"), expected)
        expected.extend(journal.log(boot, f"followed in {boot}"))
        expect(f"{name}: new entries follow", lambda: messages(f"{name}.out"), expected)
        assert stop(pipeline) == 0

    earlier = journal.log("1", "earlier boot")
    expected = ([] if current_boot_only else earlier) + journal.log("a", "started", "serving")
    ship("the first start", "a")
    expected += journal.log("a", "out of memory", "rebooting") + journal.log("b", "short boot") + journal.log("c", "first", "second")
    ship("two reboots lose nothing", "c")
    assert "no longer in the journal" not in Path(f"{name}.err").read_text()
    for boot in "1abc":
        os.remove(journal.path / f"{boot}.journal")
    expected += journal.log("d", "first after the vacuum") + journal.log("e", "up")
    ship("nor does a vacuum of the checkpoint's entry", "e")
    assert "no longer in the journal" in Path(f"{name}.err").read_text()


def reboot(bench: Bench) -> None:
    reboot_with(bench, "local", current_boot_only=True, is_local=True)
    reboot_with(bench, "local-all", current_boot_only=False, is_local=True)
    reboot_with(bench, "directory", current_boot_only=True, is_local=False)
    reboot_with(bench, "directory-all", current_boot_only=False, is_local=False)

    journal, loki = Journal("down"), Loki()
    source = {"type": "journald", "journal_directory": str(journal.path)}
    expected = journal.log("a", "one", "two")
    loki.faults = [unavailable] * 1000
    pipeline = bench.pipeline("down", source, loki_sink(loki))
    assert until(lambda: len(loki.faults) < 1000)
    stop(pipeline, signal.SIGKILL)
    expected += journal.log("b", "three")
    loki.faults = []
    pipeline = bench.pipeline("down", source, loki_sink(loki))
    expect("a reboot before the first delivery loses nothing", loki.query, expected)
    assert stop(pipeline) == 0


def loki_sink(loki: Loki) -> dict[str, Any]:
    sink = {"type": "loki", "endpoint": loki.url, "compression": "none", "labels": {"job": "web"}, "encoding": {"codec": "text"}}
    return {**sink, **FAST_RETRIES}


def outage(bench: Bench) -> None:
    lines = ["POST /login 401"] * 100 + ["GET /", "POST /login 401", "GET /health"] * 20
    for name, program in [("read-time", None), ("parsed-time", f".timestamp = from_unix_timestamp!({int(time.time())})")]:
        loki = Loki()
        loki.faults = [sign_in_page, ingestion_blocked, lost_response, unavailable]
        write_lines(f"{name}.log", lines)
        sink = loki_sink(loki)
        sink["request"] = {**sink["request"], "concurrency": "none"}
        pipeline = bench.pipeline(name, file_source(f"{name}.log"), sink, program)
        expect(f"{name}: Loki keeps each equal line once, in order", loki.query, lines)
        expect("the sink counts them once", lambda: counters("out", "events_out", "lost", "errors"), [len(lines), 0, 4])
        assert stop(pipeline) == 0


def duplicates(bench: Bench) -> None:
    search = OpenSearch()
    search.faults = [sign_in_page, lost_response]
    sink = {"type": "elasticsearch", "endpoints": [search.url], "id_key": "message", "bulk": {"action": "create"}, **FAST_RETRIES}
    write_lines("in.log", range(30))
    pipeline = bench.pipeline("logs", file_source("in.log"), sink)
    expect("a retried create is a duplicate", lambda: counters("out", "events_out", "duplicates", "lost"), [0, 30, 0])
    assert len(search.versions) == 30 and not os.path.exists("logs/dead_letters")
    assert "out: 30 duplicates" in qd("logs", "top", "--once")
    assert stop(pipeline) == 0

    os.mkdir("logs/dead_letters")
    targets = [{"create": {"_id": "1"}}, {"create": {"_id": "new"}}, {"index": {"_id": "2", "version": 1, "version_type": "external"}}]
    letters = [{"time": "", "component": "out", "reason": "409", "event": json.dumps(target) + "\n{}\n"} for target in targets]
    write_lines("logs/dead_letters/out.jsonl", map(json.dumps, letters))
    replay = subprocess.run([QD, "logs", "replay", "-c", "logs.json"], capture_output=True, text=True)
    assert (replay.returncode, replay.stdout) == (1, "out: 1 delivered, 1 rejected, 1 duplicate\n"), replay
    remaining = [letter["event"] for letter in read_events("logs/dead_letters/out.jsonl")]
    expect("a replay clears duplicates, and keeps other conflicts", lambda: remaining, [letters[2]["event"]])

    write_lines("in.log", range(5))
    with Session() as session:
        qd("--session", session.name, "action", "new-tab", "--kind", "pipeline", "--arg", f"config={bench.path}/logs.json")
        session.wait("5 duplicates")
    print("ok   the pane shows duplicates")


enter_home()
TESTS = {test.__name__: test for test in (rotation, reboot, outage, duplicates)}
for test_name in sys.argv[1:] or TESTS:
    with Bench() as directory:
        TESTS[test_name](directory)
