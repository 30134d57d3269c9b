#!/usr/bin/env python3
"""CPU time per request of `qd proxy`, haproxy and nginx, in turns: cpu.py [--full] [--seconds N] [CASE…]

Each proxy has one worker on one processor; the origin (nginx) and the load (h2load) share another. Upstream connections are plain
HTTP/1.1 and kept alive. The CPU time of opening and closing the clients' connections is measured separately and subtracted, so TLS
handshakes do not count. A case repeats short rounds until its time is up, and a ratio is the median of the ratios within a round.
The default run takes about 50 s, and --full under 4 minutes. Exits with 1 if a request failed.
"""
import argparse
import contextlib
import os
import re
import socket
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib.session import QD, cpu_seconds, enter_home, until  # noqa: E402

CIPHER = "TLS_AES_128_GCM_SHA256"
SMALL, LARGE = 64, 1 << 20
MIN_ROUNDS = 3
PROXIES = ("qd", "haproxy", "nginx")


@dataclass(frozen=True)
class Case:
    is_tls: bool
    is_http2: bool
    body_bytes: int
    connections: int
    streams: int
    requests: int
    # The goal is at most the CPU time of each of these.
    peers: tuple[str, ...] = ("haproxy",)


CASES = {
    "http1": Case(False, False, SMALL, 64, 1, 6400, ("haproxy", "nginx")),
    "tls": Case(True, False, SMALL, 64, 1, 4800),
    "http2": Case(True, True, SMALL, 16, 4, 4800),
    "1mb": Case(False, False, LARGE, 16, 1, 160),
    "tls-1mb": Case(True, False, LARGE, 16, 1, 96),
    "http2-1mb": Case(True, True, LARGE, 4, 4, 96),
}
DEFAULT_CASES = ["http1", "tls", "http2", "1mb"]


@dataclass(frozen=True)
class Server:
    pids: list[int]
    plain_port: int
    tls_port: int


@dataclass(frozen=True)
class Sample:
    cpu_seconds: float
    failures: int


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def nginx_command(name: str, http: str) -> list[str]:
    home = os.getcwd()
    paths = "".join(f"{kind}_temp_path {home}/{name}-{kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    Path(f"{name}.conf").write_text(f"""
pid {home}/{name}.pid; error_log /dev/null; worker_processes 1; daemon off; events {{ worker_connections 4096; }}
http {{ access_log off; keepalive_requests 100000000; {paths} {http} }}""")
    return ["nginx", "-e", "stderr", "-c", f"{home}/{name}.conf"]


def origin_command(port: int) -> list[str]:
    Path(str(LARGE)).write_bytes(os.urandom(LARGE))
    return nginx_command("origin", f"""
server {{ listen 127.0.0.1:{port} backlog=4096; root {os.getcwd()}; sendfile on; default_type text/plain;
  location = /{SMALL} {{ return 200 "{'x' * SMALL}"; }} }}""")


def proxy_command(name: str, origin: int, plain: int, tls: int) -> list[str]:
    pem = os.path.abspath("tls.pem")
    if name == "nginx":
        return nginx_command(name, f"""
upstream origin {{ server 127.0.0.1:{origin}; keepalive 256; keepalive_requests 100000000; }}
server {{ listen 127.0.0.1:{plain} backlog=4096; listen 127.0.0.1:{tls} ssl http2 backlog=4096;
  ssl_certificate {pem}; ssl_certificate_key {pem}; ssl_protocols TLSv1.3;
  proxy_http_version 1.1; proxy_set_header Connection "";
  location / {{ proxy_pass http://origin; }}
  location = /{LARGE} {{ proxy_pass http://origin; proxy_buffering off; proxy_buffer_size 64k; proxy_buffers 4 64k; }} }}""")
    if name == "haproxy":
        Path("haproxy.cfg").write_text(f"""
global
  nbthread 1
  maxconn 4000
defaults
  mode http
  timeout connect 5s
  timeout client 60s
  timeout server 60s
  http-reuse always
  option splice-response
frontend front
  bind 127.0.0.1:{plain} backlog 4096
  bind 127.0.0.1:{tls} backlog 4096 ssl crt {pem} alpn h2,http/1.1
  default_backend origin
backend origin
  server origin 127.0.0.1:{origin} pool-max-conn -1
""")
        return ["haproxy", "-db", "-f", "haproxy.cfg"]
    Path("proxy.yaml").write_text(f"""
listeners:
- {{name: plain, address: '127.0.0.1:{plain}'}}
- {{name: tls, address: '127.0.0.1:{tls}', protocol: HTTPS, tls: {{certificates: [{{certificate: {pem}, key: {pem}}}]}}}}
clusters: [{{name: origin, endpoints: ['127.0.0.1:{origin}']}}]
routes: [{{name: all, rules: [{{backendRefs: [origin]}}]}}]
""")
    return [QD, "proxy", "--headless", "--workers", "1", "--config", "proxy.yaml"]


def responds(port: int) -> bool:
    try:
        with socket.create_connection(("127.0.0.1", port), 5) as client:
            client.sendall(f"GET /{SMALL} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
            return client.recv(4096).startswith(b"HTTP/1.1 200")
    except OSError:
        return False


@contextlib.contextmanager
def running(command: list[str], processor: int, port: int) -> Iterator[list[int]]:
    """Runs a server on one processor, and yields the IDs of its processes."""
    with open(f"{port}.log", "w") as log:
        process = subprocess.Popen(["taskset", "-c", str(processor), *command], stdout=log, stderr=log)
    try:
        until(lambda: process.poll() is not None or responds(port), 20)
        if not responds(port):
            sys.exit(f"no response from `{' '.join(command)}`:\n{Path(f'{port}.log').read_text()}")
        yield [process.pid, *map(int, Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split())]
    finally:
        process.terminate()
        process.wait()


@contextlib.contextmanager
def servers() -> Iterator[dict[str, Server]]:
    load_processor, proxy_processor = min(os.sched_getaffinity(0)), max(os.sched_getaffinity(0))
    os.sched_setaffinity(0, {load_processor})
    enter_home()
    subprocess.run("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost -keyout key -out crt"
                   " && cat crt key > tls.pem", shell=True, check=True, capture_output=True)
    origin, *ports = free_ports(1 + 2 * len(PROXIES))
    with contextlib.ExitStack() as stack:
        stack.enter_context(running(origin_command(origin), load_processor, origin))
        yield {name: Server(stack.enter_context(running(proxy_command(name, origin, plain, tls), proxy_processor, plain)), plain, tls)
               for name, plain, tls in zip(PROXIES, ports[::2], ports[1::2], strict=True)}


def load(server: Server, case: Case, requests: int) -> Sample:
    """Sends requests. One fails unless it gets a 2xx response with the whole body."""
    url = f"https://127.0.0.1:{server.tls_port}" if case.is_tls else f"http://127.0.0.1:{server.plain_port}"
    command = ["h2load", *([] if case.is_http2 else ["--h1"]), f"--tls13-ciphers={CIPHER}", "-t1", f"-n{requests}",
               f"-c{case.connections}", f"-m{case.streams}", f"{url}/{case.body_bytes}"]
    before = sum(map(cpu_seconds, server.pids))
    report = subprocess.run(command, capture_output=True, text=True, timeout=120).stdout
    used = sum(map(cpu_seconds, server.pids)) - before
    expected = [f"Application protocol: {'h2' if case.is_http2 else 'http/1.1'}", f"Cipher: {CIPHER}" if case.is_tls else ""]
    counts = re.search(r"(\d+) succeeded.*status codes: (\d+) 2xx.*\((\d+)\) data", report, re.DOTALL)
    if not counts or not all(line in report for line in expected):
        sys.exit(f"unexpected report from `{' '.join(command)}`:\n{report}")
    return Sample(used, requests - min(int(counts[1]), int(counts[2]), int(counts[3]) // case.body_bytes))


def compare(name: str, proxies: dict[str, Server], seconds: float) -> int:
    """Prints one line for a case, and returns its failed requests."""
    case, deadline = CASES[name], time.monotonic() + seconds
    costs: dict[str, list[float]] = {proxy: [] for proxy in PROXIES}
    failures = {proxy: load(proxies[proxy], case, case.requests).failures for proxy in PROXIES}
    while (rounds := len(costs["qd"])) < MIN_ROUNDS or time.monotonic() < deadline:
        first = rounds % len(PROXIES)
        for proxy in PROXIES[first:] + PROXIES[:first]:
            setup = load(proxies[proxy], case, case.connections)
            whole = load(proxies[proxy], case, case.connections + case.requests)
            costs[proxy].append((whole.cpu_seconds - setup.cpu_seconds) * 1e6 / case.requests)
            failures[proxy] += setup.failures + whole.failures
    ratios = {peer: statistics.median(ours / theirs for ours, theirs in zip(costs["qd"], costs[peer], strict=True))
              for peer in PROXIES[1:]}
    is_met = all(ratios[peer] <= 1 for peer in case.peers) and not failures["qd"]
    goal = f" at most {' and '.join(case.peers)}: {'met' if is_met else 'MISSED'}"
    print(f"{name:10}", *(f"{statistics.median(costs[proxy]):8.1f}" for proxy in PROXIES), *(f"{ratio:9.2f}" for ratio in ratios.values()),
          f"{rounds:6}", f"{'/'.join(map(str, failures.values())):>9}", goal, flush=True)
    return sum(failures.values())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--full", action="store_true", help="run all cases, with more rounds")
    parser.add_argument("--seconds", type=float, help="time per case (default: 12, or 36 with --full)")
    parser.add_argument("cases", nargs="*", metavar="CASE", help=f"{', '.join(CASES)} (default: {', '.join(DEFAULT_CASES)})")
    arguments = parser.parse_args()
    if unknown := set(arguments.cases) - set(CASES):
        parser.error(f"unknown case: {', '.join(unknown)}")
    seconds = arguments.seconds or (36 if arguments.full else 12)
    print("Median CPU time per request in µs")
    print(f"{'':10}", *(f"{proxy:>8}" for proxy in PROXIES), *(f"{': ' + peer:>9}" for peer in PROXIES[1:]), "rounds  failures  goal")
    with servers() as proxies:
        failures = sum(compare(name, proxies, seconds) for name in arguments.cases or (CASES if arguments.full else DEFAULT_CASES))
    sys.exit(1 if failures else 0)


if __name__ == "__main__":
    main()
