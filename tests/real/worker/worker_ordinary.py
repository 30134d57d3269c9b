#!/usr/bin/env python3
"""Compares `qd worker dev` with workerd on small everyday Workers, on `Intl`, and on behaviour that is particular to V8."""

from __future__ import annotations

import gzip
import json
import os
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.worker import workerlib
from real.lib.containerlib import Checks
from real.worker.workerlib import Request

MIN_WORKERS = 70
HEADERS = {
    "Accept-Encoding": "gzip, br",
    "Authorization": "Basic YWRhOnNlY3JldA==",
    "Content-Type": "application/json",
    "Cookie": "id=7; name=Zo%C3%AB",
    "Referer": "https://other.test/page",
    "User-Agent": "Mozilla/5.0 (Linux; Android 14) Mobile",
}
ITEMS = [{"name": name, "price": 419.99, "count": count} for name, count in (("Øl", 2), ("tea", 1), ("Éclair", 2))]
ORDER = json.dumps({"date": "2024-03-09", "items": ITEMS}).encode()


class Origin(BaseHTTPRequestHandler):
    """Serves three fixed pages, and otherwise describes the request."""

    def respond(self) -> None:
        sent = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        # qd adds these two, and the peer here is workerd without wrangler's front.
        fields = {name.lower(): value for name, value in self.headers.items() if name.lower() not in ("via", "cf-connecting-ip")}
        pages = {
            "/moved": (302, {"Location": "/echo"}, b""),
            "/gzip": (200, {"Content-Encoding": "gzip"}, gzip.compress(b"a page")),
            "/latin1": (200, {"Content-Type": "text/plain; charset=iso-8859-1"}, b"caf\xe9"),
        }
        echo = json.dumps([self.command, self.path, sorted(fields.items()), sent]).encode()
        status, headers, body = pages.get(self.path, (200, {"X-Powered-By": "tests"}, echo))
        self.send_response_only(status)
        for name, value in {**headers, "Content-Length": str(len(body))}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = respond


def mismatches(ours: object, peer: object, path: str = "") -> Iterator[str]:
    """Describes the innermost differences of two JSON values."""
    if isinstance(ours, list) and isinstance(peer, list) and len(ours) == len(peer):
        for index, (a, b) in enumerate(zip(ours, peer, strict=True)):
            yield from mismatches(a, b, f"{path}[{index}]")
    elif ours != peer:
        yield f"\n    {path}: ours {ours!r}, peer {peer!r}"


def main() -> None:
    workerlib.isolate()
    checks = Checks()
    origin = ThreadingHTTPServer(("127.0.0.1", 0), Origin)
    threading.Thread(target=origin.serve_forever, daemon=True).start()
    address = f"127.0.0.1:{origin.server_port}"
    os.environ["TZ"] = "UTC"

    project = workerlib.project("ordinary")
    options = ("--allow-fetch", address, "--var", f"ORIGIN:http://{address}", "--cpu-limit", "60s")
    with (workerlib.qd(project, *options) as ours,
          workerlib.workerd(workerlib.bundle(project / "index.js"), {"ORIGIN": f"http://{address}"}) as peer):
        names = peer.send(Request("/")).json()
        checks.equal(f"at least {MIN_WORKERS} Workers", len(names) >= MIN_WORKERS, True)
        for name in names:
            request = Request(f"/{name}?z=1&utm_source=a+b&a=%7E", "POST", HEADERS, ORDER)
            got, expected = ours.send(request), peer.send(request)
            found = workerlib.differences(got, expected)
            if found and got.header("content-type") == expected.header("content-type") == "application/json":
                found = list(mismatches(got.json(), expected.json()))[:20] or found
            checks.check(name, expected.status < 400 and not found, "".join(found) or f"both returned {got.status}")
    checks.finish("ordinary Workers")


if __name__ == "__main__":
    main()
