#!/usr/bin/env python3
"""Compares `qd worker dev` with workerd on cases for the WebAssembly API."""

from __future__ import annotations

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.worker import workerlib
from real.lib.containerlib import Checks
from real.worker.workerlib import Request


def main() -> None:
    workerlib.isolate()
    checks = Checks()
    project = workerlib.project("wasm")
    modules = [workerlib.assemble(project / f"{name}.wat", project) for name in ("calls", "linked")]
    with workerlib.qd(project, "--cpu-limit", "30s") as ours, workerlib.workerd(project / "index.js", wasm=modules) as peer:
        for name in peer.send(Request("/")).json():
            response = workerlib.compare(checks, name, ours, peer, Request(f"/{name}"))
            checks.check(f"{name} runs", response.status == 200, ours.output())
    checks.finish("worker WebAssembly")


if __name__ == "__main__":
    main()
