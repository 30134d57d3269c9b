"""Stand-ins for log receivers, each written from the receiver's source, behind a gateway that can fail."""

import http.server
import json
import threading
from collections.abc import Callable
from typing import Any

Response = tuple[int, str, str]
Fault = Callable[[Callable[[], Response]], Response | None]


def sign_in_page(_forward: Callable[[], Response]) -> Response:
    return 200, "text/html", "<html><title>Sign in</title></html>"


def unavailable(_forward: Callable[[], Response]) -> Response:
    return 503, "text/plain", "no healthy upstream"


def lost_response(forward: Callable[[], Response]) -> None:
    """The receiver stores the request, and the connection breaks before its response."""
    forward()


def ingestion_blocked(_forward: Callable[[], Response]) -> Response:
    """Loki's `defaultBlockedIngestionStatusCode`, in pkg/validation/limits.go."""
    return 260, "text/plain", "ingestion blocked for user fake"


class Receiver:
    """An HTTP server. Each of `faults` handles one POST, in place of `store`."""

    def __init__(self) -> None:
        self.faults: list[Fault] = []
        self.lock = threading.Lock()
        receiver = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def log_message(self, *_: object) -> None:
                pass

            def respond(self, status: int, content_type: str, text: str) -> None:
                self.send_response(status)
                self.send_header("Content-Type", content_type)
                self.send_header("Content-Length", str(len(text.encode())))
                self.end_headers()
                self.wfile.write(text.encode())

            def do_GET(self) -> None:
                self.respond(200, "application/json", '{"version": {"distribution": "opensearch", "number": "3.5.0"}}')

            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["Content-Length"]))
                with receiver.lock:
                    response = receiver.faults.pop(0)(lambda: receiver.store(body)) if receiver.faults else receiver.store(body)
                if response:
                    self.respond(*response)

        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.url = f"http://127.0.0.1:{server.server_port}"

    def store(self, body: bytes) -> Response:
        raise NotImplementedError


class Loki(Receiver):
    """The JSON push API. `validateEntries` in pkg/ingester/stream.go skips an entry with the time and line of the stream's previous
    one, and a chunk's `Append` one that it has already. So a stream is a set. pkg/distributor/http.go returns 204 in any case."""

    def __init__(self) -> None:
        super().__init__()
        self.entries: dict[tuple[str, int, str], None] = {}

    def store(self, body: bytes) -> Response:
        for stream in json.loads(body)["streams"]:
            labels = json.dumps(stream["stream"], sort_keys=True)
            self.entries.update({(labels, int(time), line): None for time, line, *_ in stream["values"]})
        return 204, "text/plain", ""

    def query(self) -> list[str]:
        """Returns the lines in order of time, and those of one time in order of arrival."""
        with self.lock:
            return [line for _, _, line in sorted(self.entries, key=lambda entry: entry[1])]


class OpenSearch(Receiver):
    """The bulk API, with the conflicts of index/VersionType.java. Its status is 200 even if documents fail."""

    def __init__(self) -> None:
        super().__init__()
        self.versions: dict[str, int] = {}

    def apply(self, action: str, target: dict[str, Any]) -> dict[str, Any]:
        name, version = target["_id"], target.get("version", 1)
        current = self.versions.get(name)
        if current is not None and action == "create":
            conflict = f"document already exists (current version [{current}])"
        elif current is not None and target.get("version_type") == "external" and current >= version:
            conflict = f"current version [{current}] is higher or equal to the one provided [{version}]"
        else:
            self.versions[name] = version
            return {"_id": name, "status": 200 if current else 201}
        error = {"type": "version_conflict_engine_exception", "reason": f"[{name}]: version conflict, {conflict}"}
        return {"_id": name, "status": 409, "error": error}

    def store(self, body: bytes) -> Response:
        actions = [json.loads(line).popitem() for line in body.splitlines()[::2]]
        results = [(action, self.apply(action, target)) for action, target in actions]
        items = [{action: result} for action, result in results]
        has_errors = any("error" in result for _, result in results)
        return 200, "application/json", json.dumps({"took": 1, "errors": has_errors, "items": items})
