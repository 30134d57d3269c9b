#!/usr/bin/env python3
"""Compares the CPU of a cache hit with nginx's proxy_cache: cache.py [PREVIOUS_QD] [--full]

With PREVIOUS_QD, an absolute path, it also compares a route without a cache in both binaries. Each proxy has one worker on one
processor; the origin and 64 connections of h2load share another. Figures are medians of alternating rounds. Needs root.
The goal for a hit of any size is at most the CPU time of nginx.
"""
from __future__ import annotations

import os
import statistics
import sys
import urllib.request
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from real.lib.containerlib import QD, Server, isolate, run  # noqa: E402

ROUNDS, REQUESTS = (9, 100_000) if "--full" in sys.argv else (3, 10_000)
BODIES = {"1KiB": 1 << 10, "16KiB": 16 << 10, "256KiB": 256 << 10}
ORIGIN, NGINX, CACHED, PLAIN, PREVIOUS = range(8000, 8005)


def nginx(name: str, port: int, http: str, location: str) -> Server:
    home = Path.cwd()
    temporary = "".join(f"{kind}_temp_path {home}/{name}-{kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    Path(f"{name}.conf").write_text(f"""user root; pid {home}/{name}.pid; error_log stderr; worker_processes 1; daemon off;
        events {{ worker_connections 4096; }}
        http {{ access_log off; sendfile on; keepalive_requests 100000000; {temporary} {http}
          server {{ listen 127.0.0.1:{port}; location / {{ {location} }} }} }}""")
    return Server(name, ["nginx", "-e", "stderr", "-c", f"{home}/{name}.conf"], ("127.0.0.1", port))


def qd(binary: str, port: int, *flags: str) -> Server:
    addresses = ["--listen", f"127.0.0.1:{port}", "--to", f"127.0.0.1:{ORIGIN}"]
    return Server(f"qd-{port}", [binary, "proxy", "--headless", "--workers", "1", *addresses, *flags], ("127.0.0.1", port))


def cpu_nanoseconds(pid: int) -> int:
    """Returns the CPU time of a process and its children."""
    tasks = list(Path(f"/proc/{pid}/task").iterdir())
    children = [int(child) for task in tasks for child in (task / "children").read_text().split()]
    return sum(int((task / "schedstat").read_text().split()[0]) for task in tasks) + sum(map(cpu_nanoseconds, children))


def microseconds(server: Server, path: str, requests: int) -> float:
    """Returns the server's CPU time for one request."""
    before = cpu_nanoseconds(server.process.pid)
    output = run("h2load", "--h1", "-n", str(requests), "-c", "64", f"http://127.0.0.1:{server.address[1]}/{path}").stdout
    if f"status codes: {requests} 2xx" not in output:
        sys.exit(f"requests failed:\n{output}")
    return (cpu_nanoseconds(server.process.pid) - before) / requests / 1e3


def compare(what: str, ours: Server, name: str, peer: Server, path: str, requests: int, goal: float) -> None:
    rounds = [[microseconds(server, path, requests) for server in (ours, peer)] for _ in range(ROUNDS)]
    own, other = (statistics.median(column) for column in zip(*rounds, strict=True))
    verdict = f"goal {goal:.2f}: {'met' if own <= goal * other else 'MISSED'}"
    print(f"{what:20} qd {own:6.2f} us   {name:8} {other:6.2f} us   ratio {own / other:.2f}   {verdict}", flush=True)


def main() -> None:
    home = isolate("nginx", "h2load")
    previous = next((argument for argument in sys.argv[1:] if argument != "--full"), None)
    for name, size in BODIES.items():
        Path(name).write_bytes(b"x" * size)
    cpus = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {max(cpus)})
    peer = nginx("nginx", NGINX, f"proxy_cache_path {home}/cache keys_zone=bench:1m;",
                 f"proxy_pass http://127.0.0.1:{ORIGIN}; proxy_cache bench; add_header Cache-Status $upstream_cache_status;")
    cached, plain = qd(QD, CACHED, "--cache"), qd(QD, PLAIN)
    before = qd(previous, PREVIOUS) if previous else None
    os.sched_setaffinity(0, {min(cpus)})
    nginx("origin", ORIGIN, "", f"root {home}; add_header Cache-Control max-age=3600;")
    for name, size in BODIES.items():
        for port in (NGINX, CACHED):
            for _ in range(2):
                with urllib.request.urlopen(f"http://127.0.0.1:{port}/{name}") as response:
                    status, body = response.headers["Cache-Status"], response.read()
            if "hit" not in status.lower() or len(body) != size:
                sys.exit(f"port {port} does not cache {name}: {status}")
        compare(f"hit, {name}", cached, "nginx", peer, name, REQUESTS // (10 if size > 100_000 else 1), 1.0)
    if before:
        compare("no cache, 1KiB", plain, "previous", before, "1KiB", REQUESTS, 1.03)


main()
