#!/usr/bin/env python3
"""Compares `qd worker dev` with workerd: worker.py [--full] [WORKER...]

Each Worker runs in both servers, without a request log, under 64 connections of wrk. CPU is that of the server's process per request,
as the median of alternating rounds. Memory is its resident size after the load, and the part of that which no file backs. Needs root.
`wasm` takes milliseconds, so it gets 2 connections: with more, many requests would be unfinished when a round ends.
"""
from __future__ import annotations

import os
import re
import statistics
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from real.worker import workerlib  # noqa: E402
from real.lib.containerlib import run  # noqa: E402

ROUNDS, SECONDS = (5, 5) if "--full" in sys.argv else (3, 2)
PATH = "/users/42?q=x"
WORKERS = {
    "constant": """export default { fetch() { return new Response("Hello"); } }""",
    "headers": """export default { async fetch(request) {
        return new Response(`Hello ${request.headers.get("host")}`, { headers: { "x-worker": "1" } }); } }""",
    "hono": """import { Hono } from "hono";
        export default new Hono()
            .get("/", (c) => c.text("home"))
            .get("/users/:id", (c) => c.json({ id: c.req.param("id"), q: c.req.query("q") }));""",
    "compute": """export default { fetch() {
        let primes = 0;
        for (let n = 2; n < 5000; n++) { let d = 2; while (d * d <= n && n % d) d++; if (d * d > n) primes++; }
        return new Response(`${primes}`); } }""",
    "wasm": """import module from "./compute.wasm";
        const { sieve, fibonacci, logistic } = new WebAssembly.Instance(module).exports;
        export default { fetch: () => Response.json([sieve(1e6), fibonacci(30), logistic(2e6)]) }""",
}


def cpu_microseconds(server: workerlib.Server) -> float:
    fields = Path(f"/proc/{server.process.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) * 1e6 / os.sysconf("SC_CLK_TCK")


def mebibytes(server: workerlib.Server, field: str) -> float:
    status = dict(line.split(":", 1) for line in Path(f"/proc/{server.process.pid}/status").read_text().splitlines())
    return int(status[field].split()[0]) / 1024


def cpu_per_request(server: workerlib.Server, seconds: int, connections: int) -> float:
    before = cpu_microseconds(server)
    output = run("wrk", "-t1", f"-c{connections}", f"-d{seconds}s", f"http://127.0.0.1:{server.port}{PATH}").stdout
    count = re.search(r"(\d+) requests in", output)
    if not count or "Non-2xx" in output:
        sys.exit(f"requests to {server.name} failed:\n{output}")
    return (cpu_microseconds(server) - before) / int(count[1])


def report(name: str, what: str, unit: str, ours: float, peer: float) -> None:
    print(f"{name:8} {what:17} qd {ours:8.1f} {unit:3}   workerd {peer:8.1f} {unit:3}   ratio {ours / peer:.2f}", flush=True)


def main() -> None:
    workerlib.isolate("wrk")
    Path("node_modules").symlink_to(workerlib.NODE_MODULES)
    module = workerlib.assemble(workerlib.SOURCES / "wasm/compute.wat", Path.cwd())
    for name in [argument for argument in sys.argv[1:] if argument != "--full"] or WORKERS:
        connections = 2 if name == "wasm" else 64
        entry = Path(f"{name}.js").absolute()
        entry.write_text(WORKERS[name])
        script = workerlib.bundle(entry)
        with workerlib.qd(script, "--quiet") as ours, workerlib.workerd(script, wasm=[module]) as peer:
            if Path(f"/proc/{peer.process.pid}/comm").read_text().strip() != "workerd":
                sys.exit("node_modules/.bin/workerd is a wrapper, whose process cannot be measured")
            if found := workerlib.differences(ours.send(workerlib.Request(PATH)), peer.send(workerlib.Request(PATH))):
                sys.exit(f"{name}: the responses differ:{''.join(found)}")
            for server in (ours, peer):
                cpu_per_request(server, 1, connections)  # Warms up the JIT.
            rounds = [[cpu_per_request(server, SECONDS, connections) for server in (ours, peer)] for _ in range(ROUNDS)]
            report(name, "CPU per request", "us", *(statistics.median(column) for column in zip(*rounds, strict=True)))
            for what, field in (("resident memory", "VmRSS"), ("anonymous memory", "RssAnon")):
                report(name, what, "MiB", mebibytes(ours, field), mebibytes(peer, field))


main()
