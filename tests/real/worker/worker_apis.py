#!/usr/bin/env python3
"""Compares `qd worker dev` with workerd on Web Crypto, node:crypto, HTMLRewriter and URLPattern.

Each runtime also checks the keys, signatures and ciphertexts that the other one has produced.
"""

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
    workerlib.project("web")  # The cases import its support.js.
    project = workerlib.project("apis")
    script = workerlib.bundle(project / "index.js")
    # Generating RSA keys takes a random time, and much longer in an unoptimised build.
    with workerlib.qd(project, "--cpu-limit", "120s") as ours, workerlib.workerd(script, flags=["nodejs_compat"]) as peer:
        for name in peer.send(Request("/")).json():
            response = workerlib.compare(checks, name, ours, peer, Request(f"/{name}"))
            checks.check(f"{name} runs", response.status != 500, ours.output())
        for producer in (ours, peer):
            produced = producer.send(Request("/produce"), seconds=300).body
            what = f"keys and messages from {producer.name}"
            accepted = workerlib.compare(checks, what, ours, peer, Request("/consume", "POST", body=produced)).json()["accepted"]
            checks.equal(f"{what} are accepted", accepted, [True] * 20)
    checks.finish("worker APIs")


if __name__ == "__main__":
    main()
