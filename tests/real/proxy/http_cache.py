#!/usr/bin/env python3
"""Scores `qd proxy --cache` with the npm package http-cache-tests, and sends it 1,000 concurrent misses.

`QD_NODE_MODULES` names a `node_modules` directory with the package. `--verbose` also lists the optional tests that fail.
"""
from __future__ import annotations

import asyncio
import json
import os
import resource
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib import peers
from real.lib.containerlib import QD, Checks, Server, isolate, run, skip

ORIGIN, PROXY, SLOW_ORIGIN, SLOW_PROXY = 8000, 8001, 8002, 8003
CLIENTS = 1000
STALE = "qd sends 502 as it should, but the test accepts only a response from the origin, which has disconnected"
COOKIE = "responses with Set-Cookie are stored only with `storeSetCookie`"
# Every required test that fails, with the reason.
KNOWN_FAILURES = {
    "age-parse-prefix": "`Age: 0,7200` is invalid and counts as stale, as the suite requires for `Age: 0, 0`",
    "stale-close-must-revalidate": STALE,
    "stale-close-proxy-revalidate": STALE,
    "stale-close-no-cache": STALE,
    "stale-close-s-maxage=2": STALE,
    "headers-store-Set-Cookie": COOKIE,
    "304-etag-update-response-Set-Cookie": COOKIE,
    "headers-store-Transfer-Encoding": "a response with an unknown transfer coding has no safe framing, and gets 502",
}
LIST_TESTS = """const { default: suites } = await import(process.argv[1])
console.log(JSON.stringify(suites.flatMap(suite => suite.tests).filter(test => !test.browser_only)))"""


def proxy(port: int, origin: int) -> Server:
    command = [QD, "proxy", "--headless", "--listen", f"127.0.0.1:{port}", "--to", f"127.0.0.1:{origin}", "--cache"]
    return Server(f"qd-{port}", command, ("127.0.0.1", port))


def conformance(checks: Checks, package: Path) -> None:
    os.environ.update(npm_config_protocol="http", npm_config_port=str(ORIGIN), npm_config_pidfile="origin.pid",
                      npm_config_base=f"http://127.0.0.1:{PROXY}", npm_package_config_id="")
    Server("origin", ["node", str(package / "server/server.mjs")], ("127.0.0.1", ORIGIN))
    proxy(PROXY, ORIGIN)
    results = json.loads(run("node", "--no-warnings", package / "cli.mjs").stdout)
    listed = run("node", "--input-type=module", "-e", LIST_TESTS, package / "tests/index.mjs").stdout
    tests = {test["id"]: test for test in json.loads(listed)}

    def passes(name: str) -> bool:
        return results.get(name) is True and all(map(passes, tests[name].get("depends_on", [])))

    required, optimal = ([name for name, test in tests.items() if test.get("kind", "required") == kind]
                         for kind in ("required", "optimal"))
    failed = [name for name in required if not passes(name)]
    for name in failed:
        checks.check(f"{name} fails: {KNOWN_FAILURES.get(name, 'unexplained')}", name in KNOWN_FAILURES, results.get(name))
    checks.equal("no listed failure passes", sorted(set(KNOWN_FAILURES) - set(failed)), [])
    score = len(required) - len(failed)
    checks.check(f"{score} of {len(required)} required tests pass", score >= 135 and len(required) == 157)
    print(f"  {sum(map(passes, optimal))} of {len(optimal)} optional tests pass")
    if "--verbose" in sys.argv:
        print("".join(f"    {name}: {results.get(name)}\n" for name in optimal if not passes(name)), end="")


async def collapsing(checks: Checks) -> None:
    requests = 0
    all_sent = asyncio.Event()

    async def origin(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal requests
        # For a client that is slow to send, the proxy opens a connection to see whether the origin sends first.
        if not await reader.read(1 << 16):
            return writer.close()
        requests += 1
        await all_sent.wait()
        writer.write(b"HTTP/1.1 200 OK\r\nCache-Control: max-age=600\r\nConnection: close\r\nContent-Length: 2\r\n\r\nok")
        writer.close()

    await asyncio.start_server(origin, "127.0.0.1", SLOW_ORIGIN, backlog=CLIENTS)
    proxy(SLOW_PROXY, SLOW_ORIGIN)
    clients = []
    for _ in range(CLIENTS):
        clients.append(await asyncio.open_connection("127.0.0.1", SLOW_PROXY))
        clients[-1][1].write(b"GET / HTTP/1.1\r\nHost: a.test\r\nConnection: close\r\n\r\n")
    # Time for the proxy to read them, so that they are misses.
    await asyncio.sleep(0.5)
    all_sent.set()
    responses = [await asyncio.wait_for(reader.read(), 60) for reader, _ in clients]
    checks.equal("every client gets the response", sum(text.endswith(b"\r\n\r\nok") for text in responses), CLIENTS)
    collapsed = sum(b"collapsed" in text for text in responses)
    checks.equal(f"{CLIENTS} concurrent requests reach the origin once ({collapsed} waited)", requests, 1)


def main() -> None:
    if not os.environ.get("QD_NODE_MODULES"):
        skip("QD_NODE_MODULES is not set")
    os.environ["QD_NODE_MODULES"] = os.path.abspath(os.environ["QD_NODE_MODULES"])
    peers.require_npm("http-cache-tests", Path(os.environ["QD_NODE_MODULES"]))
    isolate("node")
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    checks = Checks()
    conformance(checks, Path(os.environ["QD_NODE_MODULES"], "http-cache-tests"))
    asyncio.run(collapsing(checks))
    checks.finish("http_cache")


main()
