#!/usr/bin/env python3
"""Checks an HTTP/3 listener with aioquic and ngtcp2's client: http3.py [--full]

Both upload and download a body: 100 MB, except that aioquic's has 10 MB in the short form. The script also covers many
requests on one connection, a reloaded certificate and an upgrade, and in its long form lost packets and a changed client address.
"""
from __future__ import annotations

import asyncio
import hashlib
import json
import os
import ssl
import sys
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib.containerlib import QD, Checks, isolate, run, skip, wait_for
from real.lib.session import Session

isolate("gtlsclient", "openssl", "curl", "tmux")
try:
    from aioquic.asyncio import QuicConnectionProtocol, connect
    from aioquic.h3.connection import H3Connection
    from aioquic.h3.events import DataReceived, HeadersReceived
    from aioquic.quic.configuration import QuicConfiguration
except ImportError:
    skip("aioquic is not installed")

IS_FULL = "--full" in sys.argv
PORT, ORIGIN_PORT = 8443, 8080
BODY = os.urandom(100_000_000)
checks = Checks()
uploads: list[str] = []


def digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


class Origin(BaseHTTPRequestHandler):
    """Sends the first N bytes of BODY for /N, and records the digest of an upload."""

    protocol_version = "HTTP/1.1"

    def respond(self, body: bytes) -> None:
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self) -> None:
        self.respond(BODY[:int(self.path[1:])])

    def do_POST(self) -> None:
        parts = [self.rfile.read(int(self.headers.get("Content-Length", 0)))]
        while self.headers.get("Transfer-Encoding") and (line := self.rfile.readline()):
            parts.append(self.rfile.read(int(line, 16)))
            self.rfile.readline()
            if not parts[-1]:
                break
        uploads.append(digest(b"".join(parts)))
        self.respond(b"stored")

    def log_message(self, *_: Any) -> None:
        pass


class Client(QuicConnectionProtocol):
    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self.http = H3Connection(self._quic)
        self.responses: dict[int, tuple[list[bytes], asyncio.Event]] = {}

    def quic_event_received(self, event: Any) -> None:
        for message in self.http.handle_event(event):
            if isinstance(message, DataReceived | HeadersReceived):
                parts, ended = self.responses[message.stream_id]
                parts.append(message.data if isinstance(message, DataReceived) else dict(message.headers)[b":status"])
                if message.stream_ended:
                    ended.set()

    async def request(self, path: str, body: bytes | None = None) -> tuple[bytes, bytes]:
        """Returns the status and the body. An upload has no Content-Length."""
        stream = self._quic.get_next_available_stream_id()
        parts, ended = self.responses[stream] = ([], asyncio.Event())
        head = {":method": "POST" if body else "GET", ":scheme": "https", ":authority": "localhost", ":path": path}
        self.http.send_headers(stream, [(k.encode(), v.encode()) for k, v in head.items()], end_stream=not body)
        if body:
            self.http.send_data(stream, body, end_stream=False)
            # This sends an empty DATA frame.
            self.http.send_data(stream, b"", end_stream=True)
        self.transmit()
        await asyncio.wait_for(ended.wait(), 600)
        return parts[0], b"".join(parts[1:])


@asynccontextmanager
async def aioquic() -> AsyncIterator[Any]:
    configuration = QuicConfiguration(alpn_protocols=["h3"], server_name="localhost", verify_mode=ssl.CERT_REQUIRED)
    configuration.load_verify_locations("ca.crt")
    async with connect("127.0.0.1", PORT, configuration=configuration, create_protocol=Client) as client:
        yield client


async def check_aioquic(size: int) -> None:
    async with aioquic() as client:
        status, body = await client.request(f"/{size}")
        checks.equal(f"aioquic downloads {size:,} bytes", (status, digest(body)), (b"200", digest(BODY[:size])))
        response = await client.request("/", BODY[:size])
        checks.equal(f"aioquic uploads {size:,} bytes", (response, uploads[-1]), ((b"200", b"stored"), digest(BODY[:size])))
        for first in range(0, 600, 20):
            sizes = range(first, first + 20)
            if await asyncio.gather(*(client.request(f"/{n}") for n in sizes)) != [(b"200", BODY[:n]) for n in sizes]:
                sys.exit(f"wrong responses from request {first} on")
        checks.check("a connection serves more requests than its limit of streams", True)


async def accepts_current_certificate() -> bool:
    try:
        async with aioquic() as client:
            return bool(await client.request("/1") == (b"200", BODY[:1]))
    except ConnectionError:
        return False


def ngtcp2(path: str, *flags: str) -> bytes:
    run("gtlsclient", "-q", "--exit-on-all-streams-close", "--download=.", *flags, "127.0.0.1", str(PORT), f"https://localhost/{path}")
    return Path(path).read_bytes()


def check_ngtcp2() -> None:
    cases: list[tuple[int, str, list[str]]] = [(len(BODY), "", [])]
    if IS_FULL:
        cases += [(2_000_000, " with lost packets", ["--tx-loss=0.02", "--rx-loss=0.02"]),
                  (20_000_000, " from a changing address", ["--change-local-addr=20ms"])]
    for size, what, flags in cases:
        checks.equal(f"ngtcp2 downloads {size:,} bytes{what}", digest(ngtcp2(str(size), *flags)), digest(BODY[:size]))
        Path("body").write_bytes(BODY[:size])
        response = ngtcp2("upload", "-m", "POST", "-d", "body", *flags)
        checks.equal(f"ngtcp2 uploads {size:,} bytes{what}", (response, uploads[-1]), (b"stored", digest(BODY[:size])))


def create_certificate() -> None:
    """Creates a new CA and a certificate from it. aioquic refuses a server's certificate that is a CA itself."""
    request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    run(*request, "-subj", "/CN=test CA", "-addext", "keyUsage=critical,keyCertSign", "-keyout", "ca.key", "-out", "ca.crt")
    run(*request, "-subj", "/CN=localhost", "-CA", "ca.crt", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:FALSE",
        "-addext", "subjectAltName=DNS:localhost", "-addext", "extendedKeyUsage=serverAuth", "-keyout", "site.key", "-out", "site.crt")


def alt_svc(version: str) -> str:
    command = ["curl", "-s", version, "--cacert", "ca.crt", "-w", "%header{alt-svc}", f"https://localhost:{PORT}/0"]
    return run(*command, check=False).stdout


def main() -> None:
    ThreadingHTTPServer.request_queue_size = 128
    threading.Thread(target=ThreadingHTTPServer(("127.0.0.1", ORIGIN_PORT), Origin).serve_forever, daemon=True).start()
    create_certificate()
    listener = {"name": "web", "address": f"127.0.0.1:{PORT}", "protocol": "HTTP3", "backend": "app",
                "tls": {"certificates": [{"certificate": "site.crt", "key": "site.key"}]}}
    Path("proxy.json").write_text(json.dumps({"listeners": [listener], "accessLog": {"path": "access.log"},
                                              "clusters": [{"name": "app", "endpoints": [f"127.0.0.1:{ORIGIN_PORT}"]}]}))
    with Session() as session:
        session.type("qd proxy --config proxy.json")
        wait_for("the listener", lambda: alt_svc("--http1.1"))
        checks.equal("TCP announces HTTP/3", {alt_svc("--http1.1"), alt_svc("--http2")}, {f'h3=":{PORT}"; ma=86400'})
        check_ngtcp2()
        asyncio.run(check_aioquic(len(BODY) if IS_FULL else 10_000_000))
        session.wait(r"/59\d +200 +GET")
        wait_for("the access log", lambda: Path("access.log").read_text().count('"HTTP/3.0"') >= 604)
        checks.check("the pane and the access log have the requests", True)
        create_certificate()
        wait_for("the new certificate", lambda: asyncio.run(accepts_current_certificate()))
        checks.check("a changed certificate is reloaded", True)
        run(QD, "upgrade", session.name)
        checks.equal("the UDP port survives an upgrade", ngtcp2("7"), BODY[:7])
    checks.finish("http3")


main()
