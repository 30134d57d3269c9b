#!/usr/bin/env python3
"""Compares `qd worker dev` with workerd on cases for `nodejs_compat`: the modules, and a `node:http` server."""

from __future__ import annotations

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.worker import workerlib
from real.lib.containerlib import Checks, run
from real.worker.workerlib import Request

SERVER_REQUESTS = [
    *(Request(f"/http/{name}") for name in ("hello", "cookies", "empty", "large", "late")),
    Request("/http/hello", "HEAD"),
    Request("/http/describe?a=%20", "PUT", {"X-Value": "a, b"}, "grüße".encode()),
    Request("/http/echo", "POST", body=[b"one", bytes(range(256)) * 1024]),
]


def main() -> None:
    workerlib.isolate()
    checks = Checks()
    project = workerlib.project("node")
    script = project.with_name("node.bundle.mjs")
    run(workerlib.NODE_MODULES / ".bin/esbuild", project / "index.js", "--bundle", "--format=esm", "--external:node:*",
        "--external:cloudflare:*", f"--outfile={script}")
    # The project's later date implies the flags for node:http.
    flags = ["nodejs_compat", "enable_nodejs_http_modules", "enable_nodejs_http_server_modules", "enable_nodejs_os_module",
             "enable_nodejs_process_v2", "enable_nodejs_punycode_module"]
    with workerlib.qd(project, "--cpu-limit", "30s") as ours, workerlib.workerd(script, {"TEXT": "text"}, flags) as peer:
        for request in [Request(f"/{name}") for name in peer.send(Request("/")).json()] + SERVER_REQUESTS:
            response = ours.send(request)
            found = workerlib.differences(response, peer.send(request))
            checks.check(f"{request.method} {request.path}", response.status < 300 and not found, "".join(found) or "both failed")
    checks.finish("worker node")


if __name__ == "__main__":
    main()
