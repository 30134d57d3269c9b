#!/usr/bin/env python3
"""Compares the KV and D1 bindings of `qd worker dev` with Miniflare's, then checks limits and persistence."""

from __future__ import annotations

import contextlib
import os
import sys
from pathlib import Path
from typing import Any
from urllib.parse import quote

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.worker import workerlib
from real.lib.containerlib import Checks, wait_for
from real.worker.workerlib import Request, Response, Server

MIN_CASES = 100


def call(server: Server, case: str) -> Response:
    return server.send(Request(f"/?case={quote(case)}"))


def outcome(server: Server, case: str) -> Any:
    response = call(server, case)
    return response.json() if response.status == 200 else response.status


def count_open_databases(server: Server) -> int:
    count = 0
    for link in Path(f"/proc/{server.process.pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            count += os.readlink(link).endswith(".sqlite-wal")
    return count


def main() -> None:
    workerlib.isolate()
    checks = Checks()

    project = workerlib.project("bindings")
    variables = {"TEXT": "grüße", "SETTINGS": {"retries": 3, "hosts": ["a", "b"]}}
    script = workerlib.bundle(project / "index.js")
    stored = {"value": ["héllo 🌍", "Ada"]}
    with workerlib.qd(project) as ours:
        with workerlib.miniflare(script, kvNamespaces=["KV", "OTHER"], d1Databases=["DB"], bindings=variables) as peer:
            cases = peer.send(Request("/")).json()
            checks.equal(f"at least {MIN_CASES} cases", len(cases) >= MIN_CASES, True)
            for case in cases:
                checks.equal(case, outcome(ours, case), call(peer, case).json())
        checks.equal("bulk reads", outcome(ours, "bulk"), {"value": [
            [["text", "héllo 🌍"], ["missing", None]],
            [["json", {"value": {"a": [1, None]}, "metadata": {"owner": "é"}}], ["missing", None]],
            "KV GET_BULK failed: 400 You must request a minimum of 1 key",
            "KV GET_BULK failed: 400 You can request a maximum of 100 keys",
        ]})
        checks.equal("the huge query gets 503", outcome(ours, "huge"), 503)
        wait_for("the report of the memory limit", lambda: "memory limit" in ours.output())
        checks.equal("the data outlives the huge query", outcome(ours, "stored"), stored)
        wait_for("discarded isolates to close their files", lambda: count_open_databases(ours) == 2)
        with workerlib.qd(project) as second:
            checks.equal("a second process reads the data", outcome(second, "stored"), stored)
    checks.equal("no statement created another file", [path.name for path in project.parent.rglob("*.db")], [])
    checks.finish("worker_bindings")


if __name__ == "__main__":
    main()
