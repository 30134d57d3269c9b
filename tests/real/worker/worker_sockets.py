#!/usr/bin/env python3
"""Compares the WebSockets of `qd worker dev` with workerd and its Cache API with Miniflare, and checks how sockets end."""

from __future__ import annotations

import http.client
import random
import socket
import struct
import sys
from collections.abc import Mapping
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.worker import workerlib
from real.lib.containerlib import Checks, wait_for
from real.worker.workerlib import Request, Server

CONTINUATION, TEXT, BINARY, CLOSE, PING, PONG = 0, 1, 2, 8, 9, 10
HANDSHAKE = {"Host": workerlib.HOST, "Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Version": "13",
             "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ=="}
# An opcode and a payload.
Frame = tuple[int, bytes]


def frame(opcode: int, payload: bytes = b"", final: bool = True) -> bytes:
    size, mask = len(payload), b"\x01\x82\x03\xf4"
    length = bytes([0x80 | size]) if size < 126 else struct.pack("!BH", 0xFE, size) if size < 65536 else struct.pack("!BQ", 0xFF, size)
    masked = int.from_bytes(payload, "big") ^ int.from_bytes((mask * (size // 4 + 1))[:size], "big")
    return bytes([final << 7 | opcode]) + length + mask + masked.to_bytes(size, "big")


def closing(code: int, reason: bytes = b"") -> Frame:
    return CLOSE, struct.pack("!H", code) + reason


class Client:
    """A connection whose handshake has been sent and answered."""

    def __init__(self, server: Server, path: str, headers: Mapping[str, str] | None = None) -> None:
        self.socket = socket.create_connection(("127.0.0.1", server.port), timeout=60)
        self.input = self.socket.makefile("rb")
        fields = "".join(f"{name}: {value}\r\n" for name, value in {**HANDSHAKE, **(headers or {})}.items())
        self.socket.sendall(f"GET {path} HTTP/1.1\r\n{fields}\r\n".encode())
        self.status = int(self.input.readline().split()[1])
        self.headers = sorted((name.lower(), value) for name, value in http.client.parse_headers(self.input).items())

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.input.close()
        self.socket.close()

    def receive(self) -> Frame:
        first, size = self.input.read(2)
        if size >= 126:
            size = int.from_bytes(self.input.read(2 if size == 126 else 8), "big")
        return first & 15, self.input.read(size)

    def exchange(self, data: bytes, count: int = 1) -> list[Frame]:
        self.socket.sendall(data)
        return [self.receive() for _ in range(count)]


def compare_sockets(checks: Checks, ours: Server, peer: Server, query: str) -> None:
    noise = random.Random(1).randbytes(300_000)
    hello, fragments = frame(TEXT, "héllo".encode()), frame(TEXT, b"a\xc3", False) + frame(PING, b"p") + frame(CONTINUATION, b"\xa9")
    # A name, a path, the bytes to send and the number of frames to expect.
    cases = [
        ("messages", "/echo", hello + frame(TEXT) + frame(BINARY, noise[:200]) + frame(BINARY, noise), 4),
        ("fragments around a ping", "/echo", frame(PONG) + fragments, 2),
        ("a close by the client", "/echo", frame(*closing(3000, b"why")), 2),
        ("a close without a code", "/echo", frame(CLOSE), 2),
        ("a close by the Worker", "/echo", frame(TEXT, b"bye"), 1),
        ("a subprotocol", "/protocol", hello, 1),
        ("timers", "/ticks", b"", 4),
        ("a copied response", "/copied", hello, 1),
        ("Hono's helper", "/hono", hello, 1),
        ("a socket that is passed on", "/pass", hello + frame(BINARY, noise) + frame(*closing(3000, b"why")), 4),
        ("a relay", "/relay", hello, 1),
    ]
    for name, path, data, count in cases:
        results = []
        for server in (ours, peer):
            with Client(server, path + query, {"Sec-WebSocket-Protocol": "a, b"}) as client:
                results.append((client.status, client.headers, client.exchange(data, count)))
        checks.equal(name, results[0], results[1])
    for name, status, request in [
        ("a refused upgrade", 403, Request("/refused", headers=HANDSHAKE)),
        ("a socket without an upgrade", 500, Request("/echo")),
        ("another version", 426, Request("/echo", headers={**HANDSHAKE, "Sec-WebSocket-Version": "8"})),
    ]:
        checks.equal(name, [server.send(request).status for server in (ours, peer)], [status, status])


def check_endings(checks: Checks, ours: Server, project: Path, query: str) -> None:
    restarted = closing(1012, b"The Worker has stopped or restarted")
    with Client(ours, "/pass?origin=http://127.0.0.1:1") as client:
        checks.equal("a private address is refused", client.status, 500)
    wait_for("the reason in the log", lambda: "--allow-fetch 127.0.0.1:1" in ours.output())
    with Client(ours, "/echo") as client, Client(ours, f"/pass{query}") as passed:
        with (project / "support.js").open("a") as source:
            source.write("export const changed = true;\n")
        checks.equal("a reload closes sockets", [client.receive(), passed.receive()], [restarted, restarted])
    with Client(ours, "/echo") as client:
        ours.process.terminate()
        checks.equal("a shutdown closes sockets", client.receive(), restarted)
    checks.equal("the exit status", ours.process.wait(60), 0)


def main() -> None:
    workerlib.isolate()
    checks = Checks()
    project = workerlib.project("sockets")
    script = workerlib.bundle(project / "index.js")
    with workerlib.workerd(script) as peer, workerlib.miniflare(script) as cache_peer:
        query = f"?origin=http://127.0.0.1:{peer.port}"
        with workerlib.qd(project, "--allow-fetch", f"127.0.0.1:{peer.port}", "--cpu-limit", "30s") as ours:
            for name in peer.send(Request("/case")).json():
                request = Request(f"/case/{name}{query}")
                expected = (cache_peer if name.startswith("cache") else peer).send(request).json()
                found = ours.send(request).json()
                different = [f"\n    ours: {a}\n    peer: {b}" for a, b in zip(found, expected, strict=True) if a != b]
                checks.check(name, not different, "".join(different))
            compare_sockets(checks, ours, peer, query)
            check_endings(checks, ours, project, query)
    checks.finish("worker sockets")


if __name__ == "__main__":
    main()
