#!/usr/bin/env python3
"""Compares `qd traffic` and its pane with a known load on nginx and Redis: as root, without root, and through the root view.

Usage: QD=PATH tests/real/traffic/traffic.py [CHECK...]   (as root; Debian: nginx redis-server etcd-server sudo tmux openssl iproute2)

It runs in mount, network and pid namespaces of its own.
"""

import contextlib
import http.client
import json
import os
import signal
import socket
import ssl
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.root import root_view
from real.root.root_view import AS_USER, QD, processes, qd
from real.lib.session import until
from real.traffic.trafficlib import NGINX_PORT, REDIS_PORT, get, repeating, server, shop


def next_second():
    """Waits for the clock, since logs and measurements count whole seconds."""
    second = int(time.time())
    until(lambda: int(time.time()) > second)


def measure(load, *commands, prefix=()):
    """Runs `qd traffic` with each list of arguments during the load, and returns their outputs."""
    next_second()
    children = [subprocess.Popen([*prefix, QD, "traffic", "--json", "--budget=off", "--duration=10m", *arguments], text=True,
                                 stdout=subprocess.PIPE, stderr=subprocess.PIPE) for arguments in commands]
    for child in children:
        assert any("measuring" in line for line in child.stderr), child.args
    load()
    next_second()
    for child in children:
        child.send_signal(signal.SIGINT)
    outputs = [child.communicate(timeout=120)[0] for child in children]
    assert not any(child.returncode for child in children) and "marmalade" not in "".join(outputs), outputs
    return [[json.loads(line) for line in output.splitlines()] for output in outputs]


def orders():
    for number in range(18):
        assert get(f"/orders/{number}?token=marmalade") == 200
    assert get("/pay") == get("/pay") == 503


def table(rows, key, *fields):
    return {row[key]: tuple(row[field] for field in fields) for row in rows}


def check_probe(_nginx):
    with socket.socket() as hanging, socket.socket() as blocking:
        def load():
            hanging.connect(("127.0.0.1", NGINX_PORT))
            hanging.sendall(b"GET /hang HTTP/1.1\r\nHost: a\r\n\r\n")
            blocking.connect(("127.0.0.1", REDIS_PORT))
            blocking.sendall(b"*3\r\n$5\r\nBLPOP\r\n$1\r\nq\r\n$1\r\n0\r\n")
            orders()

        [services], [shop], [pending], failed = measure(load, [], ["8080", "--calls"], ["--pending"],
                                                        ["nginx", "--har=a.har", "--filter=~c 503"])
    assert table(services, "service", "source", "protocol", "requests", "errors", "pending") == {
        "nginx": ("probe", "http1", 20, 2, 1), "shop.py": ("probe", "http1", 20, 2, 1), "redis-server": ("probe", "redis", 21, 0, 0),
    }, services
    assert shop["p95_ms"] >= 97 and [(call["server"], call["requests"]) for call in shop["calls"]] == [("127.0.0.1:6379", 21)], shop
    assert sorted((row["service"], row["state"]) for row in pending) == [
        ("nginx", "calling"), ("nginx", "serving"), ("redis-server", "waits by design"), ("shop.py", "serving")], pending
    assert [(request["path"], request["error"]) for request in failed] == [("/pay", "503")] * 2, failed
    har = Path("a.har").read_text()
    assert len(json.loads(har)["log"]["entries"]) == 2 and "Authorization" in har and "marmalade" not in har, har
    again = subprocess.run([QD, "traffic", "--har=a.har"], capture_output=True, check=False)
    assert again.returncode == 1 and Path("a.har").read_text() == har, again
    assert until(lambda: "/hang" in Path("timed.log").read_text())


def check_logs_without_root(nginx):
    def load():
        orders()
        Path("timed.log").rename("timed.log.1")
        nginx.send_signal(signal.SIGUSR1)
        orders()

    [services], [web], requests = measure(load, [], ["nginx"], ["80", "--requests"], prefix=AS_USER)
    rows = {row["ports"][0]: (row["source"], row["requests"], row["errors"], row["reason"]) for row in services}
    assert rows == {80: ("log", 40, 4, None), 8080: (None, None, None, "needs root"), 6379: (None, None, None, "needs root")}, services
    assert table(web["shapes"], "shape", "requests", "errors") == {"GET /orders/{id}": (36, 0), "GET /pay": (4, 4)}, web
    assert web["shapes"][0]["p50_ms"] >= 95 and len(requests) == 40, (web, requests)
    refused = subprocess.run([*AS_USER, QD, "traffic", "redis"], capture_output=True, text=True, check=False)
    assert refused.returncode == 1 and "sudo" in refused.stderr and not refused.stdout, refused


def check_tracing_off(_nginx):
    [[services]] = measure(orders, [], prefix=["env", "QD_HOST_TRACE=off"])
    assert table(services, "service", "source", "requests") == {
        "nginx": ("log", 20), "shop.py": (None, None), "redis-server": (None, None)}, services


def check_saved_output_is_no_access_log(_nginx):
    Path("saved.log").touch()

    def load():
        with open("saved.log", "a") as saved, repeating(lambda: get("/pay"), 0.1):
            subprocess.run([QD, "traffic", "nginx", "--json", "--count=3", "--source=logs"], stdout=saved, check=True, timeout=120)

    [[services]] = measure(load, ["--source=logs"])
    assert sorted(row["service"] for row in services) == ["nginx", "redis-server", "shop.py"], services


def get_with_tls(port):
    with contextlib.closing(http.client.HTTPSConnection("127.0.0.1", port, timeout=60, context=ssl._create_unverified_context())) as client:
        client.request("GET", "/version")
        assert client.getresponse().status == 200


def etcd(name, port, *flags, scheme="http"):
    """Runs a member for clients on this port, and for peers on the next."""
    client, peer = f"{scheme}://127.0.0.1:{port}", f"http://127.0.0.1:{port + 1}"
    return server(port, "etcd", f"--name={name}", f"--data-dir=etcd-{port}", f"--listen-client-urls={client}",
                  f"--advertise-client-urls={client}", f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}", *flags)


def check_tls(_nginx):
    """The load begins before the measurement, so that there is TLS while the probe attaches."""
    root_view.shell("openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=localhost 2>&1")
    Path("tls.conf").write_text("""daemon off; pid tls.pid; events {} http { access_log off;
        server { listen 127.0.0.1:443 ssl; ssl_certificate cert.pem; ssl_certificate_key key.pem; return 200; } }""")
    with (server(443, "nginx", "-e", "stderr", "-p", os.getcwd(), "-c", "tls.conf"),
          etcd("go", 4379, "--cert-file=cert.pem", "--key-file=key.pem", scheme="https")):
        def load():
            get_with_tls(443)
            get_with_tls(4379)

        load()
        with repeating(load, 0.02):
            [[services]] = measure(load, [])
    rows = {row["ports"][0]: (row["protocol"], row["notes"]) for row in services}
    assert rows[443] == ("http1", []), services
    assert rows[4379][0] == "tls" and "the probe cannot read its TLS (no OpenSSL library found)" in rows[4379][1], services


def check_slow_request_and_cluster(_nginx):
    peers = "--initial-cluster=a=http://127.0.0.1:2380,b=http://127.0.0.1:2480"
    with (etcd("a", 2379, peers), etcd("b", 2479, peers) as second, etcd("a", 2579, "--initial-cluster=a=http://127.0.0.1:2580"),
          root_view.console("--layout", "single") as terminal, repeating(lambda: get("/pay"), 0.2)):
        root_view.open_pane("traffic")
        assert "2579,2580" in terminal.wait(r"etcd ×2 +2379,2380,2479").string
        terminal.keys("#")
        root_view.authenticate(terminal)
        terminal.wait(r"(?s)shop +8080 +http1 [^\n]* 100% .*etcd ×2 +2379\S+ +http1")
        second.kill()
        terminal.wait(r"└ \S etcd +2479,2480 .* stopped")
        root_view.open_pane("traffic", "service=8080")
        terminal.wait(r"GET /pay +503 .* nginx")
        terminal.keys("Enter")
        terminal.wait(r"(?s)inferred from timing.*redis-server +GET.*Content-Length: 2")


def is_tracing():
    descriptors = [f"/proc/{pid}/fd" for pid in processes("^qd traffic-worker")]
    return bool(descriptors) and b"bpf" in subprocess.run(["ls", "-l", *descriptors], capture_output=True, check=False).stdout


def check_pane(_nginx):
    with root_view.console("--layout", "single") as terminal, repeating(lambda: get("/orders/7?token=marmalade"), 0.1):
        root_view.open_pane("traffic", "idle=3s")
        terminal.wait(r"(?s)nginx +80 +http1 .* log .*redis-server +6379[ -]+needs root")
        terminal.keys("Enter")
        assert "marmalade" not in terminal.wait(r"GET /orders/7\?token=\S+ +200").string
        terminal.keys("#")
        root_view.authenticate(terminal)
        terminal.keys("5")
        terminal.wait(r"GET /orders/\{id\} +shop :8080")
        for key, text in [("Enter", r"(?s)▸ calls.*GET /orders/7"), ("Escape", r"\[5 Calls"), ("Escape", r"\[1 Live"),
                          ("Escape", r"redis-server +6379 +redis .* probe")]:
            terminal.keys(key)
            terminal.wait(text)
        qd("action", "go-to-tab", "1")
        assert until(lambda: not is_tracing())
        qd("action", "go-to-tab", "2")
        assert until(is_tracing)
        qd("action", "end-root-view")
        assert until(lambda: not processes("^qd traffic-worker"))
        terminal.wait(r"redis-server +6379[ -]+needs root")
        terminal.keys("P")
        terminal.wait(r"proxy ▸ .*127.0.0.1:80\b")


def main():
    if not os.environ.get("TRAFFIC_ISOLATED"):
        # The shell is the namespace's init, which reaps orphans.
        command = ["unshare", "-mnpf", "--mount-proc", "--kill-child", "sh", "-c", '"$@"; exit', "-", sys.executable, "-B", *sys.argv]
        os.execvpe("unshare", command, {**os.environ, "TRAFFIC_ISOLATED": "1"})
    for name in "QD_TEST_MACHINE", "QD_HOST_TRACE":
        os.environ.pop(name, None)
    os.umask(0o022)
    root_view.prepare()
    root_view.set_sudoers()
    checks = {name.removeprefix("check_"): check for name, check in globals().items() if name.startswith("check_")}
    with shop() as nginx:
        for name in sys.argv[1:] or checks:
            print(name, flush=True)
            checks[name](nginx)
    print("ok")


if __name__ == "__main__":
    main()
