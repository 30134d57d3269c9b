"""Runs one Worker under `qd worker dev`, workerd and Miniflare, and compares their responses.

    home = workerlib.isolate()  # First: it runs the script again in private namespaces.
    project = workerlib.project("hono")  # A copy of tests/real/worker/workers/hono that can import npm packages.
    with workerlib.qd(project) as ours, workerlib.workerd(workerlib.bundle(project / "index.js")) as peer:
        workerlib.compare(checks, "home page", ours, peer, Request("/"))

`QD_NODE_MODULES` names a `node_modules` directory with workerd, miniflare, esbuild and hono.
"""

from __future__ import annotations

import http.client
import json
import os
import shutil
import socket
import subprocess
import sys
import zlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from real.lib import containerlib
from real.lib import peers
from real.lib import ports
from real.lib.containerlib import QD, Checks, run, skip, wait_for

NODE_MODULES = Path(os.environ.get("QD_NODE_MODULES", "node_modules")).absolute()
SOURCES = Path(__file__).resolve().parent / "workers"
COMPATIBILITY_DATE = "2025-07-01"
# Every server receives this Host, so that URLs in responses do not depend on its port.
HOST = "worker.test"
# Fields that belong to the connection or the server, not to the Worker's response.
TRANSPORT_HEADERS = frozenset({"connection", "content-length", "date", "keep-alive", "transfer-encoding"})
GZIP_MAGIC = b"\x1f\x8b\x08"


def isolate(*programs: str) -> Path:
    """Runs the script again in private namespaces and returns its HOME. It is skipped without the npm packages."""
    if not os.environ.get("QD_NODE_MODULES"):
        skip("QD_NODE_MODULES is not set")
    os.environ["QD_NODE_MODULES"] = str(NODE_MODULES)
    for name in ("workerd", "miniflare"):
        peers.require_npm(name, NODE_MODULES)
    return containerlib.isolate("node", *programs)


def free_port() -> int:
    return ports.unused_port()


def project(name: str) -> Path:
    """Copies `workers/NAME` into the working directory, with a link to the npm packages."""
    directory = Path(shutil.copytree(SOURCES / name, Path(name).absolute()))
    (directory / "node_modules").symlink_to(NODE_MODULES)
    return directory


def bundle(entry: Path) -> Path:
    """Bundles a Worker into one module, with wrangler's resolution conditions, and returns its path."""
    output = Path(f"{entry.parent.name}-{entry.stem}.bundle.mjs").absolute()
    run(NODE_MODULES / ".bin/esbuild", entry, "--bundle", "--format=esm", "--target=es2022",
        "--conditions=workerd,worker,browser", "--external:node:*", "--external:*.wasm", f"--outfile={output}")
    return output


def assemble(source: Path, directory: Path) -> Path:
    """Turns WebAssembly text into a `.wasm` file in `directory`, with the Binaryen that jco depends on."""
    output = directory / f"{source.stem}.wasm"
    features = ["bulk-memory", "bulk-memory-opt", "exception-handling", "multivalue", "reference-types"]
    run(NODE_MODULES / ".bin/wasm-as", source, *(f"--enable-{name}" for name in features), "-o", output)
    return output


@dataclass(frozen=True)
class Request:
    """A request. A body that is a list is sent in chunks."""

    path: str
    method: str = "GET"
    headers: Mapping[str, str] = field(default_factory=dict)
    body: bytes | list[bytes] | None = None


@dataclass(frozen=True)
class Response:
    """A response, with lower-case header names. `complete` is false if the body was cut off."""

    status: int
    headers: list[tuple[str, str]]
    body: bytes
    complete: bool = True

    def header(self, name: str) -> str | None:
        return next((value for key, value in self.headers if key == name), None)

    def decoded(self) -> bytes:
        """Returns the body without its gzip or deflate coding."""
        if self.body and self.header("content-encoding") in ("gzip", "deflate"):
            return zlib.decompress(self.body, zlib.MAX_WBITS | 32)
        return self.body

    def json(self) -> Any:
        return json.loads(self.decoded())


class Server:
    """A server process on a loopback port, as a context manager. Its output goes to the file `log`."""

    def __init__(self, name: str, port: int, command: Sequence[str | Path], directory: Path | None = None) -> None:
        self.name, self.port, self.log = name, port, Path(f"{name}-{port}.log").absolute()
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(command, cwd=directory, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        wait_for(f"{name} to listen", self._is_listening)

    def _is_listening(self) -> bool:
        if self.process.poll() is not None:
            sys.exit(f"{self.name} exited with code {self.process.returncode}:\n{self.output()}")
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def __enter__(self) -> Server:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def stop(self) -> None:
        self.process.terminate()
        try:
            self.process.wait(10)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()

    def output(self) -> str:
        return self.log.read_text(errors="replace")

    def send(self, request: Request, seconds: float = 60) -> Response:
        """Sends a request on a new connection and reads the whole response."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=seconds)
        try:
            connection.request(request.method, request.path, request.body, {"Host": HOST, **request.headers})
            response = connection.getresponse()
            headers = [(name.lower(), value) for name, value in response.getheaders()]
            try:
                return Response(response.status, headers, response.read())
            except http.client.IncompleteRead as error:
                return Response(response.status, headers, error.partial, complete=False)
            except ConnectionResetError:
                return Response(response.status, headers, b"", complete=False)
        finally:
            connection.close()


def qd(path: Path, *arguments: str) -> Server:
    """Starts `qd worker dev` on a project directory, a script or a component."""
    port = free_port()
    return Server("qd", port, [QD, "worker", "dev", "--headless", "--listen", f"127.0.0.1:{port}", *arguments, path])


def workerd_program() -> Path:
    """Returns workerd's native executable. Without its install script, `.bin/workerd` is a wrapper that node runs."""
    return next(NODE_MODULES.glob("@cloudflare/workerd-linux-*/bin/workerd"), NODE_MODULES / ".bin/workerd")


def workerd(script: Path, variables: Mapping[str, str] | None = None, flags: Sequence[str] = (), wasm: Sequence[Path] = ()) -> Server:
    """Starts workerd on a module that imports only `wasm`, the files beside it. It may fetch from loopback.

    `variables` become text bindings.
    """
    port = free_port()
    imports = "".join(f', (name = "{file.name}", wasm = embed "{file.name}")' for file in wasm)
    bindings = ", ".join(f"(name = {json.dumps(name)}, text = {json.dumps(text)})" for name, text in (variables or {}).items())
    config = script.with_name(f"workerd-{port}.capnp")
    config.write_text(f"""
        using Workerd = import "/workerd/workerd.capnp";
        const config :Workerd.Config = (
            services = [
                (name = "main", worker = (
                    modules = [(name = "index.js", esModule = embed "{script.name}"){imports}],
                    bindings = [{bindings}],
                    compatibilityFlags = {json.dumps(list(flags))},
                    compatibilityDate = "{COMPATIBILITY_DATE}")),
                (name = "internet", network = (allow = ["local"]))],
            sockets = [(name = "http", address = "127.0.0.1:{port}", service = "main")]);
    """)
    return Server("workerd", port, [workerd_program(), "serve", config])


def miniflare(script: Path, **options: Any) -> Server:
    """Starts Miniflare on a module without imports. `options` are its own, such as `kvNamespaces=["KV"]`."""
    port = free_port()
    settings = {"cf": False, "modules": True, "script": script.read_text(), "host": "127.0.0.1", "port": port,
                "compatibilityDate": COMPATIBILITY_DATE, **options}
    launcher = Path(f"miniflare-{port}.cjs").absolute()
    launcher.write_text(f"""
        const {{ Miniflare }} = require({json.dumps(str(NODE_MODULES / "miniflare"))});
        new Miniflare({json.dumps(settings)}).ready.catch((error) => {{ console.error(error); process.exit(1); }});
    """)
    return Server("miniflare", port, ["node", launcher])


def differences(ours: Response, peer: Response, ignore: Collection[str] = ()) -> list[str]:
    """Describes how two responses differ in status, headers and decoded body. `ignore` lists header names."""
    def fields(response: Response) -> list[tuple[str, str]]:
        kept = [(name, value) for name, value in response.headers if name not in TRANSPORT_HEADERS and name not in ignore]
        return sorted(kept, key=lambda pair: pair[0])

    def content(response: Response) -> bytes:
        # The runtime compresses a body that the Worker has compressed already, and encoders differ in their bytes.
        body = response.decoded()
        return b"gzip of " + zlib.decompress(body, zlib.MAX_WBITS | 16) if body.startswith(GZIP_MAGIC) else body

    parts: list[tuple[str, object, object]] = [
        ("status", ours.status, peer.status),
        ("headers", fields(ours), fields(peer)),
        ("complete", ours.complete, peer.complete),
    ]
    if ours.complete and peer.complete:
        parts.append(("body", content(ours), content(peer)))
    return [f"\n    {part}, ours: {repr(a)[:1500]}\n    {part}, peer: {repr(b)[:1500]}" for part, a, b in parts if a != b]


def compare(checks: Checks, what: str, ours: Server, peer: Server, request: Request, ignore: Collection[str] = ()) -> Response:
    """Sends a request to both servers, counts one check of their agreement, and returns our response."""
    response = ours.send(request)
    found = differences(response, peer.send(request), ignore)
    checks.check(what, not found, "".join(found))
    return response
