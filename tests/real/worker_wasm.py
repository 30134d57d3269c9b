#!/usr/bin/env python3
"""Compares `qd worker dev` with workerd on cases for the WebAssembly API."""

from __future__ import annotations

import workerlib
from containerlib import Checks
from workerlib import Request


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
