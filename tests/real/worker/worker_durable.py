#!/usr/bin/env python3
"""Compares Durable Objects with workerd, and checks their data after SIGKILL, on a full disk and with a second process."""

from __future__ import annotations

import http.client
import http.server
import json
import sys
import threading
import urllib.parse
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.worker import workerlib
from real.lib.containerlib import Checks, run, wait_for
from real.worker.workerlib import Request, Server

# Sends two messages through a real connection, and prints the replies.
CLIENT = """
const socket = new (require(process.argv[1]))(process.argv[2]), received = [];
socket.on("open", () => ["ping", "text"].forEach((text) => socket.send(text)));
socket.on("message", (data) => received.push(`${data}`) === 2 && socket.close(1000));
socket.on("close", (code) => console.log(JSON.stringify([received, code])));
"""


def start(project: Path, *flags: str) -> Server:
    """Starts qd with a CPU limit that an unoptimised build cannot reach."""
    return workerlib.qd(project, "--cpu-limit", "60s", *flags)


def workerd(project: Path) -> Server:
    """Starts workerd with the keys that wrangler derives, on which the IDs depend."""
    port, config = workerlib.free_port(), json.loads((project / "wrangler.json").read_text())
    (project / "peer").mkdir()
    bindings = [(binding["name"], binding["class_name"]) for binding in config["durable_objects"]["bindings"]]
    namespaces = ", ".join(
        f'(className = "{name}", uniqueKey = "{config["name"]}-{name}", enableSql = {json.dumps(name != "Plain")})' for _, name in bindings)
    (project / "workerd.capnp").write_text(f"""
        using Workerd = import "/workerd/workerd.capnp";
        const config :Workerd.Config = (
            services = [
                (name = "main", worker = (
                    modules = [(name = "index.js", esModule = embed "index.js")],
                    bindings = [{", ".join(f'(name = "{key}", durableObjectNamespace = "{name}")' for key, name in bindings)}],
                    durableObjectNamespaces = [{namespaces}],
                    durableObjectStorage = (localDisk = "disk"),
                    compatibilityDate = "{config["compatibility_date"]}")),
                (name = "disk", disk = (path = "{project / "peer"}", writable = true))],
            sockets = [(name = "http", address = "127.0.0.1:{port}", service = "main")]);
    """)
    return Server("workerd", port, [workerlib.NODE_MODULES / ".bin/workerd", "serve", project / "workerd.capnp"])


def compare(checks: Checks, project: Path) -> None:
    with start(project) as ours, workerd(project) as peer, ThreadPoolExecutor(2) as pool:
        for name in peer.send(Request("/cases")).json():
            mine, theirs = pool.map(Server.send, (ours, peer), [Request(f"/case/{name}")] * 2)
            if (mine.status, theirs.status) != (200, 200):
                checks.check(name, False, f"status {mine.status}, peer {theirs.status}\n{ours.output()}\n{peer.output()}")
                continue
            found = "".join(f"\n    ours: {a}\n    peer: {b}" for a, b in zip(mine.json(), theirs.json(), strict=False) if a != b)
            checks.check(name, mine.json() == theirs.json(), found)
        checks.check("an oversized value is refused", "SQLITE_TOOBIG" in str(bank(ours, "oversized")), ours.output())
        replies = [run("node", "-e", CLIENT, workerlib.NODE_MODULES / "ws", f"ws://127.0.0.1:{server.port}/socket").stdout
                   for server in (ours, peer)]
        checks.check("a client's WebSocket", replies[0] == replies[1] and "pong" in replies[0], str(replies))


def bank(server: Server, call: str) -> Any:
    """Returns the result of a method, or None if it failed."""
    response = server.send(Request(f"/bank/{call}"))
    return response.json() if response.status == 200 and response.complete else None


def kills(checks: Checks, project: Path) -> None:
    acknowledged = [0]

    def deposit(server: Server) -> None:
        try:
            while count := bank(server, "deposit/5000"):
                acknowledged.append(count)
        except (OSError, http.client.HTTPException):
            pass

    for number in range(3):
        with start(project, "--persist-to", "killed") as server, ThreadPoolExecutor(4) as pool:
            if number > 0:
                credit, debit = bank(server, "balance")
                checks.check(f"acknowledged writes survive kill {number}", credit == debit >= max(acknowledged),
                             f"{credit} and {debit}, but {max(acknowledged)} was acknowledged")
            if number < 2:
                goal, clients = len(acknowledged) + 20, [pool.submit(deposit, server) for _ in range(4)]
                try:
                    wait_for("deposits", lambda goal=goal: len(acknowledged) >= goal)
                finally:
                    server.process.kill()
                for client in clients:
                    client.result()
    checks.check("no count was acknowledged twice", len(set(acknowledged)) == len(acknowledged), str(acknowledged))


def full_disk(checks: Checks, project: Path) -> None:
    Path("small").mkdir()
    run("mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", "small")
    with start(project, "--persist-to", "small") as server:
        counts = [bank(server, "deposit/200000") for _ in range(8)]
        checks.check("a full disk fails the request", counts[0] == 1 and None in counts, str(counts))
        checks.check("a full disk is logged", "could not be stored" in server.output(), server.output())
        run("mount", "-o", "remount,size=16m", "small")
        last = max(count or 0 for count in counts)
        checks.check("only the acknowledged writes are stored", bank(server, "balance") == [last, last], str(counts))
        checks.check("writes resume when there is space", bank(server, "deposit/200000") == last + 1)
    run("umount", "small")


def alarms_and_second_process(checks: Checks, project: Path) -> None:
    called, released = threading.Event(), threading.Event()

    class Receiver(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            # The first process is killed while it waits for the response.
            is_first = not called.is_set()
            called.set()
            if is_first:
                released.wait()
            else:
                self.send_response_only(204)
                self.end_headers()

    receiver = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
    threading.Thread(target=receiver.serve_forever, daemon=True).start()
    address = f"127.0.0.1:{receiver.server_port}"
    flags = ("--persist-to", "shared", "--allow-fetch", address)
    with start(project, *flags) as first:
        bank(first, "deposit/1")
        with start(project, *flags) as second:
            bank(first, f"remind/{urllib.parse.quote(f'http://{address}/', safe='')}")
            wait_for("the alarm's request", called.is_set)
            checks.check("the first process keeps its objects", bank(first, "deposit/1") == 2)
            first.process.kill()
            wait_for("the second process to repeat the alarm without a request", lambda: "reminded bank" in second.output())
            checks.check("the second process takes over the data", bank(second, "deposit/1") == 3)
    released.set()
    receiver.shutdown()


def main() -> None:
    workerlib.isolate("mount")
    checks, project = Checks(), workerlib.project("durable")
    for part in (compare, kills, full_disk, alarms_and_second_process):
        part(checks, project)
    checks.finish("Durable Objects")


if __name__ == "__main__":
    main()
