#!/usr/bin/env python3
"""Compares `qd probe http` with nginx's access log, and with what clients of Python and node servers received.

Usage: probe_http.py [CHECK…]   (default: all but `slowdown`)
Needs root, nginx and openssl; node and wrk are optional. Every server is started here, before its probe.
"""
import collections
import concurrent.futures
import contextlib
import http.client
import json
import os
import re
import shutil
import signal
import socket
import ssl
import statistics
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib import ports
from real.lib.session import QD, enter_home, until

# The most that the default budget may add to nginx's CPU time per request.
SLOWDOWN_GOAL = 0.10
FILES = {"empty": 0, "small": 100, "medium": 30_000, "large": 700_000}
NGINX = shutil.which("nginx", path=os.environ["PATH"] + ":/usr/sbin")
NGINX_CONFIG = """
daemon off; worker_processes 2; pid nginx.pid; error_log error.log;
events {{ }}
http {{
  log_format plain '$request_method $request_uri $status $body_bytes_sent';
  access_log {log}; root www; sendfile on; keepalive_requests 1000000;
  client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp; uwsgi_temp_path temp; scgi_temp_path temp;
  server {{
    listen 127.0.0.1:{port}; listen 127.0.0.1:{tls_port} ssl;
    ssl_certificate cert.pem; ssl_certificate_key key.pem;
    location /copied/ {{ sendfile off; alias www/; }}
    location /upstream/ {{ proxy_pass http://127.0.0.1:{upstream}; }}
    location /down/ {{ proxy_pass http://unix:missing.sock; }}
    location /no-content {{ return 204; }}
    location /drop {{ return 444; }}
  }}
}}
"""
# Both servers respond to /…/STATUS/SIZE?id with that status and that many bytes.
PYTHON_SERVER = """
import http.server, ssl, sys
class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        status, size = map(int, self.path.split("?")[0].split("/")[-2:])
        self.send_response(status)
        self.send_header("Content-Length", size)
        self.end_headers()
        self.wfile.write(b"p" * size)
    do_POST = do_GET
http.server.ThreadingHTTPServer.request_queue_size = 128
server = http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler)
if sys.argv[2:]:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("cert.pem", "key.pem")
    server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
"""
NODE_SERVER = """
const [port, tls] = process.argv.slice(1), read = require("fs").readFileSync;
require(tls ? "https" : "http").createServer(tls ? {cert: read("cert.pem"), key: read("key.pem")} : {}, (request, response) => {
  const [status, size] = request.url.split("?")[0].split("/").slice(-2).map(Number);
  request.resume().on("end", () => {
    response.writeHead(status);
    for (let left = size; left > 0; left -= 7000) response.write("n".repeat(Math.min(left, 7000)));
    response.end();
  });
}).listen(+port, "127.0.0.1");
"""
# Exercises the remaining system calls, as both ends of each connection.
CALLS = """
import os, select, socket, threading
def pairs():
    for family, address in [(socket.AF_UNIX, "a.sock"), (socket.AF_UNIX, f"\\0qd-test-{os.getpid()}"), (socket.AF_INET, ("127.0.0.1", 0))]:
        with socket.socket(family) as listener, socket.socket(family) as client:
            listener.bind(address)
            listener.listen()
            client.connect(listener.getsockname())
            with listener.accept()[0] as server:
                yield client, server
for client, server in pairs():
    client.sendmsg([b"", b"GET /vectors HTTP/1.1\\r\\n", b"Host: h\\r\\n\\r\\n"])
    server.recv(100, socket.MSG_PEEK)
    os.close(os.dup(server.fileno()))
    os.readv(server.fileno(), [bytearray(20), bytearray(100)])
    server.send(b"HTTP/1.1 200 OK\\r\\nContent-Length: 5\\r\\n\\r\\n")
    source, sink = os.pipe()
    os.write(sink, b"hello")
    os.splice(source, server.fileno(), 5)
    client.recvmsg(43, 0, socket.MSG_WAITALL)

    client.send(b"GET /partial HTTP/1.0\\r\\n\\r\\n")
    for _ in range(25):
        server.recv(1)
    server.setblocking(False)
    server.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 30_000)
    data = memoryview(b"HTTP/1.0 200 OK\\r\\n\\r\\n" + b"x" * 600_000)
    reader = threading.Thread(target=client.makefile("rb").read)
    reader.start()
    while data:
        select.select([], [server], [])
        data = data[server.send(data):]
    server.shutdown(socket.SHUT_WR)
    reader.join()
"""


class Entry(NamedTuple):
    method: str
    path: str
    status: int | None
    size: int | None


class Request(NamedTuple):
    method: str
    path: str
    body: bytes | None = None


def free_port() -> int:
    return ports.unused_port()


def is_listening(port: int) -> bool:
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


@contextlib.contextmanager
def server(command: list[str], port: int) -> Iterator[int]:
    """Runs a server with a private copy of libssl, so that uprobes reach no other process. Yields its pid."""
    environment = dict(os.environ, LD_LIBRARY_PATH=os.path.abspath("lib"))
    with subprocess.Popen(command, env=environment, stderr=subprocess.DEVNULL) as process:
        try:
            assert until(lambda: is_listening(port), 60), f"{command[0]} does not listen"
            yield process.pid
        finally:
            process.terminate()


class Nginx(NamedTuple):
    pid: int
    port: int
    tls_port: int


@contextlib.contextmanager
def nginx(log: str = "access.log plain") -> Iterator[Nginx]:
    port, tls_port, upstream = free_port(), free_port(), free_port()
    with open("nginx.conf", "w") as config, open("access.log", "w"):
        config.write(NGINX_CONFIG.format(port=port, tls_port=tls_port, upstream=upstream, log=log))
    command = [str(NGINX), "-p", os.getcwd(), "-c", "nginx.conf", "-e", "error.log"]
    with server([sys.executable, "-c", PYTHON_SERVER, str(upstream)], upstream), server(command, tls_port) as pid:
        yield Nginx(pid, port, tls_port)


def access_log(count: int) -> list[Entry]:
    def read() -> list[str]:
        with open("access.log") as log:
            return log.readlines()

    until(lambda: len(read()) >= count, 30)
    entries = [Entry(method, path, int(status), int(size)) for method, path, status, size in map(str.split, read())]
    assert len(entries) == count, f"nginx logged {len(entries)} of {count} requests"
    # 444 is nginx's code for closing the connection without a response.
    return [entry._replace(status=None, size=None) if entry.status == 444 else entry for entry in entries]


class Probe:
    """A running `qd probe http`. `flows` and `messages` are set when the block ends.

    It has no budget by default, since most checks expect every request. With `None` it has the command's own default.
    """

    def __init__(self, *arguments: str, budget: str | None = "off") -> None:
        self.arguments = ("--budget", budget, *arguments) if budget else arguments
        self.flows: list[dict[str, Any]] = []
        self.messages = ""

    def __enter__(self) -> "Probe":
        with open("flows.json", "w") as output:
            command = [QD, "probe", "http", "--json", *self.arguments]
            self.process = subprocess.Popen(command, stdout=output, stderr=subprocess.PIPE, text=True)
        assert self.process.stderr
        first = self.process.stderr.readline()
        if "permission denied" in first or "unsupported" in first:
            print(f"skipped: {first.strip()}")
            sys.exit(0)
        assert "tracing" in first, first + self.process.stderr.read()
        return self

    def __exit__(self, *_: object) -> None:
        self.process.send_signal(signal.SIGCONT)
        self.process.terminate()
        assert self.process.stderr
        self.messages = self.process.stderr.read()
        assert self.process.wait() == 0, self.messages
        with open("flows.json") as output:
            self.flows = [json.loads(line) for line in output]

    def wait(self, count: int) -> None:
        """Waits for `count` flows of the server. A client may have its response before the server's last call has returned."""

        def printed() -> int:
            with open("flows.json") as output:
                return sum('"role":"server"' in line for line in output)

        until(lambda: printed() >= count, 60)

    def entries(self, role: str = "server") -> list[Entry]:
        return [Entry(*(flow[name] for name in Entry._fields)) for flow in self.flows if flow["role"] == role]

    def lost(self) -> int:
        return int(re.findall(r"requests?, (\d+) lost", self.messages)[-1])


def connect(port: int, is_tls: bool = False) -> http.client.HTTPConnection:
    if not is_tls:
        return http.client.HTTPConnection("127.0.0.1", port, timeout=60)
    return http.client.HTTPSConnection("127.0.0.1", port, timeout=60, context=ssl.create_default_context(cafile="cert.pem"))


def fetch(connection: http.client.HTTPConnection, request: Request, closes: bool = False) -> Entry:
    connection.request(request.method, request.path, request.body, {"Connection": "close"} if closes else {})
    try:
        response = connection.getresponse()
    except http.client.RemoteDisconnected:
        connection.close()
        return Entry(request.method, request.path, None, None)
    size = len(response.read())
    if closes:
        connection.close()
    return Entry(request.method, request.path, response.status, size)


def send(port: int, requests: list[Request], is_tls: bool = False, clients: int = 8) -> list[Entry]:
    """Sends the requests concurrently. The first client uses a new connection for each."""

    def client(number: int) -> list[Entry]:
        with contextlib.closing(connect(port, is_tls)) as connection:
            return [fetch(connection, request, closes=number == 0) for request in requests[number::clients]]

    with concurrent.futures.ThreadPoolExecutor(clients) as pool:
        return [entry for entries in pool.map(client, range(clients)) for entry in entries]


def send_paced(probe: Probe, port: int, requests: list[Request], batch: int, is_tls: bool = False) -> list[Entry]:
    """Sends batches that fit into the ring buffer, so that nothing is lost however busy the machine is."""
    received: list[Entry] = []
    for start in range(0, len(requests), batch):
        received += send(port, requests[start:start + batch], is_tls)
        probe.wait(len(received))
    return received


def pipeline(port: int, paths: list[str]) -> None:
    """Sends all requests without waiting for responses."""
    heads = [f"GET {path} HTTP/1.1\r\nHost: h\r\n" for path in paths]
    with socket.create_connection(("127.0.0.1", port), timeout=60) as connection:
        data = ("\r\n".join(heads) + "Connection: close\r\n\r\n").encode()
        writer = threading.Thread(target=connection.sendall, args=[data])
        writer.start()
        while connection.recv(1 << 16):
            pass
        writer.join()


def nginx_requests(count: int) -> list[Request]:
    common = [Request("GET", "/small"), Request("GET", "/medium"), Request("GET", "/empty"), Request("HEAD", "/medium"),
              Request("GET", "/missing"), Request("GET", "/copied/medium"), Request("GET", "/no-content"),
              Request("POST", "/small", b"x" * 50), Request("GET", "/down/"), Request("GET", "/upstream/503/20"),
              Request("POST", "/upstream/201/5000", b"y" * 20_000)]
    rare = [Request("GET", "/large"), Request("GET", "/copied/large"), Request("GET", "/drop")]
    chosen = [rare[n // 101 % 3] if n % 101 == 0 else common[n % len(common)] for n in range(count)]
    return [request._replace(path=f"{request.path}?n={n}") for n, request in enumerate(chosen)]


def compare(name: str, probe: Probe, expected: list[Entry], role: str = "server") -> None:
    seen, wanted = collections.Counter(probe.entries(role)), collections.Counter(expected)
    assert seen == wanted, f"{name}: missing {list(wanted - seen)[:5]}, wrong {list(seen - wanted)[:5]}\n{probe.messages}"
    assert probe.lost() == 0, probe.messages
    print(f"{name}: all {len(expected)} requests agree")


def check_nginx() -> None:
    requests = nginx_requests(9800)
    with nginx() as target, contextlib.closing(connect(target.port)) as early:
        fetch(early, Request("GET", "/small?before"))
        access_log(1)
        with Probe("--port", str(target.port)) as probe:
            fetch(early, Request("GET", "/small?on-an-old-connection"))
            received = send_paced(probe, target.port, requests, 500)
            pipeline(target.port, [f"/{['small', 'medium', 'missing'][n % 3]}?p={n}" for n in range(199)])
            logged = access_log(10_001)[1:]
            proxied = [entry for entry in received if entry.path.startswith("/upstream/")]
            probe.wait(len(logged))
    compare("nginx", probe, logged)
    compare("nginx as a client", probe, proxied, "client")
    sizes = {request.path: len(request.body or b"") for request in requests}
    assert all(flow["request_size"] == sizes.get(flow["path"], 0) for flow in probe.flows)
    assert {flow["endpoint"] for flow in probe.flows if flow["role"] == "server"} == {f"127.0.0.1:{target.port}"}
    assert len({flow["pid"] for flow in probe.flows} - {target.pid}) in (1, 2)


def check_overload() -> None:
    """Stops the probe while its ring buffer overflows, several times, on connections that stay open."""
    paths = ["/small", "/copied/medium", "/missing", "/medium", "/copied/medium"]
    with nginx() as target, Probe("--pid", str(target.pid)) as probe:
        connections, total = [connect(target.port) for _ in range(7)], 0
        for _ in range(3):
            probe.process.send_signal(signal.SIGSTOP)
            for step in range(2400):
                if step == 1800:
                    pipeline(target.port, [f"/small?n={total + n}" for n in range(50)])
                    total += 50
                    probe.process.send_signal(signal.SIGCONT)
                fetch(connections[total % 7], Request("GET", f"{paths[total % 5]}?n={total}"))
                total += 1
        logged = set(access_log(total))
    seen, known_paths = probe.entries(), {entry.path for entry in logged}
    complete = [entry for entry in seen if entry.size is not None]
    assert probe.lost() > 0 and len(complete) > total / 3, probe.messages
    assert logged >= set(complete), f"wrong: {list(set(complete) - logged)[:5]}"
    assert len({entry.path for entry in seen} & known_paths) == len(seen)
    assert len(seen) + probe.lost() == total, f"{len(seen)} seen of {total}\n{probe.messages}"
    print(f"overload: {len(complete)} complete, {len(seen) - len(complete)} without a response, {probe.lost()} lost, of {total}")


def check_tls() -> None:
    with nginx() as target:
        with Probe("--pid", str(target.pid)) as probe:
            send(target.tls_port, [Request("GET", "/small")] * 2, is_tls=True, clients=2)
        assert not probe.flows and "not decoded: 2 TLS connections" in probe.messages, probe.messages
        access_log(2)
        with Probe("--pid", str(target.pid), "--tls", "--filter", "role:server") as probe:
            send_paced(probe, target.tls_port, nginx_requests(600), 200, is_tls=True)
            logged = access_log(602)[2:]
    compare("nginx with TLS", probe, logged)
    assert "not decoded" not in probe.messages, probe.messages
    assert {(flow["scheme"], flow["endpoint"]) for flow in probe.flows} == {("https", f"127.0.0.1:{target.tls_port}")}


def check_server(name: str, command: list[str]) -> None:
    shapes = [("GET", "/200/10", None), ("GET", "/404/0", None), ("POST", "/201/90000", b"z" * 40_000)]
    requests = [Request(method, f"{path}?n={n}", body) for n, (method, path, body) in enumerate(shapes * 100)]
    for tls in ([], ["--tls"]):
        port = free_port()
        with server([*command, str(port), *["tls" for _ in tls]], port) as pid, Probe("--pid", str(pid), *tls) as probe:
            received = send_paced(probe, port, requests, 75, is_tls=bool(tls))
        compare(name + " with TLS" * len(tls), probe, received)


def check_python() -> None:
    check_server("Python", [sys.executable, "-c", PYTHON_SERVER])


def check_node() -> None:
    if node := shutil.which("node"):
        check_server("node", [shutil.copy(node, "lib/node"), "-e", NODE_SERVER])
    else:
        print("skipped: node is not installed")


def check_pipelined_overload() -> None:
    """Loses the start of a connection that always has three requests outstanding, so that it later looks sequential."""
    port, total = free_port(), 40
    with server([sys.executable, "-c", PYTHON_SERVER, str(port)], port) as pid, Probe("--pid", str(pid)) as probe:
        probe.process.send_signal(signal.SIGSTOP)
        filler = [Request("GET", "/200/400000")] * 50 + [Request("GET", "/200/1")] * 100
        send(port, filler, clients=2)
        with socket.create_connection(("127.0.0.1", port), timeout=60) as connection, connection.makefile("rb") as reader:
            heads = [f"GET /200/{n} HTTP/1.1\r\n\r\n".encode() for n in range(100, 100 + total)]
            connection.sendall(b"".join(heads[:3]))
            for n in range(total):
                while reader.readline() != b"\r\n":
                    pass
                reader.read(100 + n)
                if n == 0:
                    probe.process.send_signal(signal.SIGCONT)
                    probe.wait(30)
                connection.sendall(b"".join(heads[n + 3:n + 4]))
    assert all(entry.size in (None, int(entry.path.split("/")[-1])) for entry in probe.entries())
    assert len(probe.flows) + probe.lost() == len(filler) + total, probe.messages
    unmatched = sum(flow.get("error") == "unmatched" for flow in probe.flows)
    assert unmatched > 0, probe.messages
    print(f"pipelined overload: {unmatched} requests are listed without a response, and none with a wrong one")


def check_calls() -> None:
    with Probe("--", sys.executable, "-c", CALLS) as probe:
        probe.process.wait(60)
    expected = [Entry("GET", "/vectors", 200, 5), Entry("GET", "/partial", 200, 600_000)] * 3
    compare("system calls of a server", probe, expected)
    compare("system calls of a client", probe, expected, "client")
    endpoints = collections.Counter(re.sub(r"\d+$", "", flow["endpoint"]) for flow in probe.flows)
    assert endpoints == {"unix:a.sock": 4, "unix:@qd-test-": 4, "127.0.0.1:": 4}, endpoints


def sample(target: Nginx, is_tls: bool) -> None:
    """Keeps connections busy, also within bodies, until the probe has paused and resumed."""
    stop, received = threading.Event(), list[Entry]()
    quote = b"GET /invented HTTP/1.1\r\nHost: h\r\n\r\n"

    def client(number: int) -> None:
        with contextlib.closing(connect(target.tls_port if is_tls else target.port, is_tls)) as connection:
            while not stop.is_set():
                n = len(received)
                if number:
                    name = ["small", "copied/medium", "missing", "medium", "empty"][n % 5]
                    received.append(fetch(connection, Request("GET", f"/{name}?{number}-{n}"), closes=number == 1))
                    continue
                path, parts = f"/upstream/201/{n % 1000}?{n}", [quote] * 20 + [b"end"]
                connection.request("POST", path, iter(parts), {"Content-Length": str(sum(map(len, parts)))})
                response = connection.getresponse()
                received.append(Entry("POST", path, response.status, len(response.read())))

    def has_resumed() -> bool:
        with open("flows.json") as output:
            text = output.read()
        numbers = sorted(int(n) for n in re.findall(r'\?\d-(\d+)"', text))
        return '"sampled"' in text and any(after - before > 40 for before, after in zip(numbers[:-10], numbers[1:], strict=False))

    flags, budget = (["--tls"], "0.5") if is_tls else ([], "0.05")
    with (Probe("--pid", str(target.pid), "--filter", "role:server", *flags, budget=budget) as probe,
          concurrent.futures.ThreadPoolExecutor(4) as pool):
        clients = [pool.submit(client, number) for number in range(4)]
        is_resumed = until(has_resumed)
        stop.set()
        for running in clients:
            running.result()
    assert is_resumed and "sampling: tracing " in probe.messages, probe.messages
    assert re.search(r"; sampled \S+% of the time: \d+ requests", probe.messages), probe.messages
    assert any(flow.get("sampled") for flow in probe.flows)
    assert {flow.get("error") for flow in probe.flows} <= {None, "unfinished", "unmatched", "capture-gap"}
    seen, sent = probe.entries(), {entry.path: entry for entry in received}
    wrong = [entry for entry in seen if entry.path not in sent or entry.status not in (None, sent[entry.path].status)
             or entry.size not in (None, sent[entry.path].size)]
    assert not wrong and len({entry.path for entry in seen}) == len(seen), wrong[:5]
    print(f"sampling{' with TLS' * is_tls}: {len(seen)} of {len(sent)} requests are listed, and none wrongly")


def check_sampling() -> None:
    with nginx(log="off") as target:
        for is_tls in (False, True):
            sample(target, is_tls)


def check_slowdown() -> None:
    """Prints nginx's rate and its own CPU time per request: alone, under the default budget and without a budget."""
    if not shutil.which("wrk"):
        print("skipped: wrk is not installed")
        return

    def measure(target: Nginx, url: str) -> tuple[float, float]:
        def cpu() -> float:
            workers = subprocess.check_output(["pgrep", "-P", str(target.pid)], text=True).split()
            return sum(int(open(f"/proc/{pid}/schedstat").read().split()[0]) for pid in workers) / 1e3

        before = cpu()
        report = subprocess.check_output(["wrk", "-t1", "-c16", "-d2s", url], text=True)
        count = int(re.findall(r"(\d+) requests in", report)[0])
        return count / 2, (cpu() - before) / count

    with nginx(log="off") as target:
        for url, flags in [(f"http://127.0.0.1:{target.port}/small", []), (f"https://127.0.0.1:{target.tls_port}/small", ["--tls"])]:
            runs, reports = collections.defaultdict(list), {}
            for _ in range(3):
                runs["alone"].append(measure(target, url))
                for name, budget in [("default budget", None), ("no budget", "off")]:
                    with Probe("--pid", str(target.pid), "--filter", "status:500", *flags, budget=budget) as probe:
                        runs[name].append(measure(target, url))
                    reports[name] = "; ".join(probe.messages.replace("qd: ", "").splitlines()[-2:])
            alone = statistics.median(cpu for _, cpu in runs["alone"])
            for name, results in runs.items():
                rate, cpu = map(statistics.median, zip(*results, strict=True))
                goal = f", goal {SLOWDOWN_GOAL:+.0%}" if name == "default budget" else ""
                change = f" ({cpu / alone - 1:+.0%}{goal}); its last run: {reports[name]}" if name in reports else ""
                print(f"{url.split(':')[0]}, {name}: {rate:.0f} requests/s, {cpu:.1f} µs of nginx's CPU each{change}")


def prepare() -> None:
    enter_home()
    for directory in ("www", "temp", "lib"):
        os.mkdir(directory)
    for name, size in FILES.items():
        with open(f"www/{name}", "wb") as file:
            file.write(b"f" * size)
    with open("/proc/self/maps") as maps:
        for library in set(re.findall(r"/\S*/libssl\.so\S*", maps.read())):
            shutil.copy(library, "lib")
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj",
                    "/CN=test", "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", "key.pem", "-out", "cert.pem"],
                   check=True, capture_output=True)


def main() -> None:
    if not NGINX or not shutil.which("openssl"):
        print("skipped: nginx or openssl is not installed")
        return
    checks = {"nginx": check_nginx, "overload": check_overload, "tls": check_tls, "python": check_python, "node": check_node,
              "calls": check_calls, "pipelined": check_pipelined_overload, "sampling": check_sampling}
    names = sys.argv[1:] or list(checks)
    prepare()
    for name in names:
        {**checks, "slowdown": check_slowdown}[name]()


if __name__ == "__main__":
    main()
