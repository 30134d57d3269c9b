#!/usr/bin/env python3
"""Times `qd why URL` on live failures behind nginx, in turns with its peers: why.py [--full] [--peer FILE] [NAME ...]

One peer is `qd findings`, which a user would otherwise run. FILE is another build of qd, such as the last release. The goal is a median
under 4 s. An answer without the staged cause counts as endless, so a quick wrong answer gains nothing. Needs root.
"""
import argparse
import math
import os
import re
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from real.lib.containerlib import QD, isolate  # noqa: E402
from real.host.outagelib.stage import AS_NOBODY, Service, Stage, wait_for  # noqa: E402

GOAL_SECONDS = 4.0
# Nobody asks within the first seconds of an outage, and qd takes a program that has just started for a possible crash loop.
OUTAGE_SECONDS = 5
TIMEOUT_SECONDS = 90


@dataclass
class Failure:
    """A site that fails. `cause` is a case-insensitive regular expression for the headline."""

    web: Service
    status: int
    cause: str


def proxy(s: Stage, upstream: str) -> Service:
    return s.nginx(f"location / {{ proxy_pass http://{upstream}; }}")


def application(s: Stage, statement: str) -> Service:
    """Starts a site that runs a statement for each request, and logs its exception. Returns the proxy."""
    port = s.port()
    s.python("shop", f"""
        import http.server
        logging.basicConfig(format="%(asctime)s %(levelname)s %(message)s")
        def redis(port, command):
            with socket.create_connection(("127.0.0.1", port)) as server:
                server.sendall(command + b"\\r\\n")
                if (reply := server.recv(999)).startswith(b"-"):
                    raise RuntimeError(reply[1:].decode().strip())
        class Handler(http.server.BaseHTTPRequestHandler):
            def log_message(self, *_):
                pass
            def do_GET(self):
                try:
                    {statement}
                    self.send_response(200)
                except Exception:
                    logging.exception("request failed")
                    self.send_response(500)
                self.end_headers()
        http.server.HTTPServer(("127.0.0.1", {port}), Handler).serve_forever()""", port=port, via=AS_NOBODY)
    return proxy(s, f"127.0.0.1:{port}")


def exception(s: Stage) -> Failure:
    return Failure(application(s, "{}['currency']"), 500, "KeyError")


def file_mode(s: Stage) -> Failure:
    return Failure(application(s, f"open('{s.write('prices.json', '{}', 0o600)}')"), 500, r"prices\.json")


def socket_mode(s: Stage) -> Failure:
    path = s.root / "shop.sock"
    s.python("shop", f"server = socket.socket(socket.AF_UNIX); server.bind('{path}'); server.listen(); time.sleep(9999)")
    wait_for("the socket", path.exists)
    return Failure(proxy(s, f"unix:{path}"), 502, "permission|denied|mode")


def closed_port(s: Stage) -> Failure:
    port = s.port()
    return Failure(proxy(s, f"127.0.0.1:{port}"), 502, f"nothing listens on .*:{port}")


def firewall(s: Stage) -> Failure:
    upstream = s.nginx("return 204;")
    s.run("nft", "add table inet site; add chain inet site input { type filter hook input priority 0; };"
          f" add rule inet site input tcp dport {upstream.port} reject with tcp reset")
    return Failure(proxy(s, f"127.0.0.1:{upstream.port}"), 502, "firewall")


def redis_full(s: Stage) -> Failure:
    server = s.redis('save ""\nmaxmemory 1\nmaxmemory-policy noeviction')
    return Failure(application(s, f"redis({server.port}, b'SET cart 1')"), 500, "maxmemory")


def crash_loop(s: Stage) -> Failure:
    port = s.port()
    program = s.script("shop", f'server = socket.create_server(("127.0.0.1", {port})); time.sleep(0.2); import shop_metrics')
    s.shell("runsv", f"until {program} --port {port}; do sleep 1; done")
    return Failure(proxy(s, f"127.0.0.1:{port}"), 502, "shop_metrics")


FAILURES: dict[str, Callable[[Stage], Failure]] = {
    stage.__name__.replace("_", "-"): stage for stage in (exception, file_mode, socket_mode, closed_port, firewall, redis_full, crash_loop)
}


def seconds_to_cause(command: list[str], headline: str) -> float:
    """Returns the time of a command, or infinity unless a line of its output matches `headline`."""
    started = time.perf_counter()
    result = subprocess.run(command, input="", capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
    seconds = time.perf_counter() - started
    return seconds if re.search(headline, result.stdout, re.I | re.M) else math.inf


def measure(name: str, rounds: int, peer: str | None) -> dict[str, float]:
    """Returns each contestant's median on one failure."""
    stage = Stage()
    try:
        failure = FAILURES[name](stage)
        stage.traffic(failure.web.port)
        stage.expect_status(failure.web.port, failure.status)
        stage.verify()
        time.sleep(OUTAGE_SECONDS)
        url, cause = f"http://127.0.0.1:{failure.web.port}/", f".*({failure.cause})"
        contestants = {"qd why": ([QD, "why", url], f"^Cause: {cause}"), "qd findings": ([QD, "findings"], f"^(error|warn) {cause}")}
        if peer:
            contestants["peer's why"] = ([peer, "why", url], f"^Cause: {cause}")
        samples: dict[str, list[float]] = {label: [] for label in contestants}
        for turn in range(rounds):
            for label in sorted(contestants, reverse=turn % 2 == 1):
                samples[label].append(seconds_to_cause(*contestants[label]))
        stage.verify()
        return {label: statistics.median(times) for label, times in samples.items()}
    finally:
        stage.close()


def print_row(label: str, times: list[float]) -> None:
    print(f"{label:12}", *(f"{seconds:12.1f}" if math.isfinite(seconds) else f"{'no cause':>12}" for seconds in times), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, epilog="Failures: " + ", ".join(FAILURES))
    parser.add_argument("--full", action="store_true", help="run five rounds instead of one")
    parser.add_argument("--peer", metavar="FILE", help="absolute path of another qd, whose `qd why` takes turns too")
    parser.add_argument("names", nargs="*", metavar="NAME", help="stage only these failures")
    options = parser.parse_args()
    if unknown := set(options.names) - set(FAILURES):
        parser.error(f"failure not found: {', '.join(sorted(unknown))}")
    isolate("nginx", "redis-server", "nft", "curl", "setpriv")
    os.umask(0o022)
    rows: list[dict[str, float]] = []
    for name in options.names or FAILURES:
        rows.append(measure(name, 5 if options.full else 1, options.peer))
        if len(rows) == 1:
            print(f"{'seconds':12}", *(f"{label:>12}" for label in rows[0]))
        print_row(name, list(rows[-1].values()))
    medians = {label: statistics.median(row[label] for row in rows) for label in rows[0]}
    print_row("median", list(medians.values()))
    print(f"goal: a median under {GOAL_SECONDS:g} s for qd why:", "met" if medians["qd why"] < GOAL_SECONDS else "MISSED")


main()
