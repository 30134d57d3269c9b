#!/usr/bin/env python3
"""Compares `qd probe http` with what clients sent to nginx (HTTP/2), etcd (gRPC), PostgreSQL, MariaDB, MySQL and Redis.

Usage: probe_protocols.py [CHECK…]   (default: all but mysql)
Needs root. It runs in pid and network namespaces of its own, so a probe without a target sees only these servers.
"""
import collections
import contextlib
import glob
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib import mysqllib
from real.probe.probe_http import NGINX, Probe, is_listening, prepare, server
from real.lib.session import QD, until

LITERAL, NUMBER = "alice-s3cret", "73914628"
AS_NOBODY = ("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups")
NGINX_CONFIG = """
daemon off; pid nginx.pid; error_log error.log;
events { }
http {
  access_log off; root www; sendfile on;
  client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp; uwsgi_temp_path temp; scgi_temp_path temp;
  server {
    listen 127.0.0.1:8002 http2; listen 127.0.0.1:8443 ssl http2;
    ssl_certificate cert.pem; ssl_certificate_key key.pem;
    location /down { return 503; }
  }
}
"""
# Speaks no known protocol: it responds to a byte N with N MiB and one byte, after 0.2 s.
UNKNOWN_SERVER = """
import socket, threading, time
def respond(connection):
    while request := connection.recv(64):
        time.sleep(0.2)
        for _ in range(request[-1] * 64):
            connection.sendall(b"\\xfd" * 16384)
        connection.sendall(b"\\0")
def accept(listener):
    while True:
        threading.Thread(target=respond, args=[listener.accept()[0]]).start()
for family, address in [(socket.AF_UNIX, "app.sock"), (socket.AF_UNIX, "./dbus.sock"), (socket.AF_INET, ("127.0.0.1", 22)),
                        (socket.AF_INET, ("127.0.0.1", 9000))]:
    threading.Thread(target=accept, args=[socket.create_server(address, family=family)]).start()
threading.Event().wait()
"""


def run(*command, text=""):
    return subprocess.run(command, input=text, capture_output=True, text=True, timeout=120)


def require(*command):
    result = run(*command)
    assert result.returncode == 0, result


@contextlib.contextmanager
def shell(command, marker):
    """Yields a function that sends lines to a client which stays connected. The statement `marker` prints `done`."""
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as client:
        def send(text):
            print(text + marker, file=client.stdin, flush=True)
            assert any(line.strip() == "done" for line in client.stdout), f"{command[0]} exited"

        send("")
        yield send


def wait_for(text, count):
    """Waits for lines of the probe. A client may have its response before the server's last call has returned."""
    def printed():
        with open("flows.json") as output:
            return sum(text.lower() in line.lower() for line in output)

    until(lambda: printed() >= count, 30)


def expect(probe, count, **fields):
    """Returns the rows with these fields, after checking their number."""
    rows = [row for row in probe.flows if all(str(row.get(name)).lower() == str(value).lower() for name, value in fields.items())]
    names = ("protocol", "role", "statement", "path", "error", "undecoded", *fields)
    seen = collections.Counter(tuple(row.get(name) for name in names) for row in probe.flows)
    assert len(rows) == count, f"{len(rows)} rows with {fields}, expected {count}:\n{seen}\n{probe.messages}"
    return rows


def check_database(protocol, pid, clients, tls_client, marker, statements):
    """Runs a common, a failing and a slow statement, each given with its shape, on new and on older connections."""
    (common, common_shape), (failing, code), (slow, slow_shape) = statements
    script = f"{common}\n" * 20 + f"{failing}\n{slow}\n"

    def compare(probe, connections, **fields):
        expect(probe, 20 * connections, protocol=protocol, statement=common_shape, **{"class": "success"}, **fields)
        assert all(code in row["error"] for row in expect(probe, connections, **{"class": "failure"}, **fields))
        rows = expect(probe, connections, statement=slow_shape, **fields)
        # A client's write may return late, when the server has already begun to wait.
        assert all(row["duration_ms"] >= 90 for row in rows if row["role"] == "server"), rows
        output = json.dumps([{**row, "time": None, "duration_ms": None} for row in probe.flows]) + probe.messages
        assert LITERAL not in output and NUMBER not in output, output

    with contextlib.ExitStack() as stack:
        older = [stack.enter_context(shell(client, marker)) for client in clients.values()]
        with Probe("--protocol", "all") as probe:
            for send, client in zip(older, clients.values(), strict=True):
                send(script)
                run(*client, text=script)
            wait_for(slow_shape, 4 * len(clients))
    for endpoint in clients:
        for role in ("server", "client"):
            compare(probe, 2, endpoint=endpoint, role=role)

    with shell(tls_client, marker) as send, Probe("--pid", str(pid), "--protocol", "all", "--tls") as probe:
        send(script)
        run(*tls_client, text=script)
        wait_for(slow_shape, 2)
    compare(probe, 2, tls="yes", role="server")
    expect(probe, 0, undecoded="encrypted")

    with Probe("--pid", str(pid), "--protocol", "all") as probe:
        run(*tls_client, text=script + marker)
    timed = [row for row in probe.flows if row.get("undecoded") == "encrypted"]
    assert len(timed) >= 22 and any((row["duration_ms"] or 0) >= 90 for row in timed), probe.flows
    assert {row["class"] for row in timed} == {None}, timed
    print(f"{protocol}: new and older connections agree over TCP, a unix socket and TLS")


def data_directory(name):
    """Returns a directory of the user nobody, which has the certificate."""
    os.mkdir(name)
    for path in (name, shutil.copy("cert.pem", name), shutil.copy("key.pem", name)):
        os.chown(path, 65534, 65534)
    return os.path.abspath(name)


def sql(sleep, code):
    return [(f"select id from items where tag = '{LITERAL}' or id = {NUMBER};", "select id from items where tag = ? or id = ?"),
            (f"insert into items values ({NUMBER}, '{LITERAL}'), ({NUMBER}, '');", code),
            (f"select {sleep}(0.1);", f"select {sleep}(?)")]


def check_postgres():
    programs, home = max(glob.glob("/usr/lib/postgresql/*/bin")), data_directory("pg")
    require(*AS_NOBODY, f"{programs}/initdb", "--no-sync", "-U", "postgres", f"{home}/data")
    command = [*AS_NOBODY, f"{programs}/postgres", "-D", f"{home}/data", "-F", "-h", "127.0.0.1", "-p", "7001", "-k", home, "-l",
               f"--ssl_cert_file={home}/cert.pem", f"--ssl_key_file={home}/key.pem"]
    tcp, unix, tls = ([f"{programs}/psql", "-XAt", f"user=postgres port=7001 host={host} sslmode={mode}"]
                      for host, mode in [("127.0.0.1", "disable"), (home, "disable"), ("127.0.0.1", "require")])
    with server(command, 7001) as pid:
        assert until(lambda: run(*tcp, "-c", "create table items (id int primary key, tag text)").returncode == 0)
        clients = {"127.0.0.1:7001": tcp, f"unix:{home}/.s.PGSQL.7001": unix}
        check_database("postgres", pid, clients, tls, "select 'done';", sql("pg_sleep", "23505"))


def check_mariadb():
    home = data_directory("my")
    command = [*AS_NOBODY, "mariadbd", "--no-defaults", f"--datadir={home}", "--skip-grant-tables", "--innodb-log-file-size=8M",
               "--innodb-use-native-aio=0", f"--socket={home}/s", "--bind-address=127.0.0.1", "--port=7002",
               f"--ssl-cert={home}/cert.pem", f"--ssl-key={home}/key.pem"]
    tcp, unix, tls = (["mariadb", "--no-defaults", "-Nnf", *flags.split(), "shop"]
                      for flags in ["-h127.0.0.1 -P7002 --skip-ssl", f"-S{home}/s --skip-ssl", "-h127.0.0.1 -P7002 --ssl"])
    with server(command, 7002) as pid:
        require(*tcp[:-1], "-e", "create database shop; create table shop.items (id int primary key, tag text)")
        check_database("mysql", pid, {"127.0.0.1:7002": tcp, f"unix:{home}/s": unix}, tls, "select 'done';", sql("sleep", "1062"))


def check_mysql() -> None:
    """MySQL's client differs from MariaDB's in its login, its query attributes and the end of a result."""
    home = os.path.abspath("mysql")
    command = [*mysqllib.initialize(home), f"--socket={home}/s", "--port=7007"]
    tcp, unix, tls = ([mysqllib.CLIENT, "--no-defaults", "-Nnf", "-uapp", f"-p{LITERAL}", "--get-server-public-key", *flags.split(), "shop"]
                      for flags in ["-h127.0.0.1 -P7007 --ssl-mode=disabled", f"-S{home}/s", "-h127.0.0.1 -P7007 --ssl-mode=required"])
    with server(command, 7007) as pid:
        require(mysqllib.CLIENT, "--no-defaults", "-h127.0.0.1", "-P7007", "-uroot", "-e",
                "create database shop; create table shop.items (id int primary key, tag text); "
                f"create user app identified by '{LITERAL}'; grant all on shop.* to app")
        check_database("mysql", pid, {"127.0.0.1:7007": tcp, f"unix:{home}/s": unix}, tls, "select 'done';", sql("sleep", "1062"))


def check_redis():
    command = ("redis-server --bind 127.0.0.1 --port 7003 --tls-port 7004 --unixsocket r.sock --logfile redis.log --tls-auth-clients no "
               "--tls-cert-file cert.pem --tls-key-file key.pem")
    tcp, unix, tls = (["redis-cli", *flags.split()] for flags in ["-p 7003", "-s r.sock", "-p 7004 --tls --cacert cert.pem"])
    statements = [(f"SET {LITERAL} {NUMBER}", "SET"), (f"LPUSH {LITERAL} x", "WRONGTYPE"), ("BLPOP jobs 0.1", "BLPOP")]
    with server(command.split(), 7004) as pid:
        assert until(lambda: run(*unix, "PING").returncode == 0)
        check_database("redis", pid, {"127.0.0.1:7003": tcp, "unix:r.sock": unix}, tls, "ECHO done", statements)
        with Probe("--port", "7003") as probe:
            require(*tcp, "GET", "key")
        assert not probe.flows and "not listed: 1 Redis connection; use --protocol all" in probe.messages, probe.messages
        printed = run("script", "-qec", f"{QD} probe http --headless -- redis-cli -p 7003 GET key", "/dev/null").stdout
        assert " client ok redis GET " in printed, printed
        print("defaults: a terminal gets statements, and a script does not")
        check_redis_value_like_http(("127.0.0.1", 7003))


def check_redis_value_like_http(address):
    """Writes an argument in a call of its own, as redis-py does with a large one."""
    def call(connection, *parts):
        for part in parts:
            connection.sendall(part.encode())
        assert connection.recv(64).startswith(b"+")

    value = f"GET /{LITERAL} HTTP/1.1\r\n\r\n"
    with socket.create_connection(address) as older, Probe("--protocol", "all") as probe, socket.create_connection(address) as new:
        call(older, "*1\r\n$4\r\nPING\r\n")
        wait_for("PING", 2)
        for connection in (older, new):
            call(connection, f"*2\r\n$4\r\nTYPE\r\n${len(value)}\r\n", value, "\r\n")
        wait_for('"TYPE"', 4)
    expect(probe, 4, statement="TYPE")
    assert LITERAL not in json.dumps(probe.flows), probe.flows
    print("redis: an argument that looks like HTTP stays hidden")


def check_http2():
    with open("nginx.conf", "w") as config:
        config.write(NGINX_CONFIG)
    with server([NGINX, "-p", os.getcwd(), "-c", "nginx.conf", "-e", "error.log"], 8443) as pid:
        for scheme, port, flags in [("http", 8002, []), ("https", 8443, ["--tls"])]:
            with Probe("--pid", str(pid), *flags) as probe:
                urls = [f"{scheme}://127.0.0.1:{port}{path}" for path in ("/medium", f"/down?token={LITERAL}")]
                # The kernel must recognise HTTP/2 by itself, however late the reader is.
                probe.process.send_signal(signal.SIGSTOP)
                require("h2load", "-n200", "-c2", "-m10", *urls)
                probe.process.send_signal(signal.SIGCONT)
                probe.wait(200)
            expect(probe, 200, protocol="http2", method="GET", scheme=scheme, role="server")
            expect(probe, 100, path="/medium", status=200, size=30_000, error=None)
            expect(probe, 100, path="/down?token=[redacted]", status=503, error=None)
    print("http2: all requests agree, also with TLS")


def check_grpc():
    url = "http://127.0.0.1:7005"
    etcdctl = ("env", "ETCDCTL_API=3", "etcdctl", "--endpoints", url, "--command-timeout=60s")
    with server(["etcd", "--listen-client-urls", url, "--advertise-client-urls", url], 7005) as pid:
        assert until(lambda: run(*etcdctl, "put", "a", "b").returncode == 0)
        with Probe("--pid", str(pid)) as probe:
            for _ in range(3):
                require(*etcdctl, "put", "a", LITERAL)
            run(*etcdctl, "lease", "revoke", "1")
            probe.wait(4)
        expect(probe, 3, protocol="grpc", path="/etcdserverpb.KV/Put", grpc_status=0, error=None)
        expect(probe, 1, path="/etcdserverpb.Lease/LeaseRevoke", grpc_status=5, error="NOT_FOUND", **{"class": "failure"})
        assert LITERAL not in json.dumps(probe.flows)

        # The proxy keeps one connection, whose headers are indexed before the probe starts.
        with server(["etcd", "grpc-proxy", "start", "--endpoints", url, "--listen-addr", "127.0.0.1:7006"], 7006):
            put = [word.replace("7005", "7006") for word in (*etcdctl, "put", "a", "b")]
            require(*put)
            with Probe("--pid", str(pid), "--protocol", "all") as probe:
                for _ in range(3):
                    require(*put)
                probe.wait(3)
            assert all(row["duration_ms"] for row in expect(probe, 3, undecoded="unknown_headers", path=None, **{"class": None}))
            with Probe("--pid", str(pid)) as probe:
                require(*put)
            assert not probe.flows and "not listed: " in probe.messages, probe.messages
    print("grpc: statuses agree, and an older connection is timed")


def check_unknown():
    def call(connection, megabytes):
        connection.sendall(b"\xfe" * 40 + bytes([megabytes]))
        while connection.recv(1 << 20)[-1]:
            pass

    # The server has a pid namespace of its own, as in a container.
    with subprocess.Popen(["unshare", "-pf", "--kill-child", sys.executable, "-c", UNKNOWN_SERVER]) as container:
        try:
            assert until(lambda: is_listening(9000))
            tcp, ssh = (socket.create_connection(("127.0.0.1", port)) for port in (9000, 22))
            unix, bus = socket.socket(socket.AF_UNIX), socket.socket(socket.AF_UNIX)
            unix.bind("named-client.sock")
            unix.connect("app.sock")
            bus.connect("dbus.sock")
            with Probe("--protocol", "all") as probe:
                for connection in (ssh, bus, unix, tcp):
                    call(connection, 0)
                # Copying this would overflow the ring buffer.
                probe.process.send_signal(signal.SIGSTOP)
                call(tcp, 100)
                call(tcp, 0)
                probe.process.send_signal(signal.SIGCONT)
                probe.wait(4)
        finally:
            container.kill()
    expect(probe, 8, protocol="unknown", **{"class": None})
    expect(probe, 4, role="client", pid=os.getpid())
    expect(probe, 2, endpoint="unix:app.sock")
    expect(probe, 2, size=(100 << 20) + 1)
    assert all(row["duration_ms"] >= 190 for row in expect(probe, 4, role="server")), probe.flows
    assert "dropped" not in probe.messages, probe.messages
    print("unknown: timed without copying, except for SSH and system sockets")


def main():
    if os.getpid() != 1:
        os.execvp("unshare", ["unshare", "-npf", "--mount-proc", "--kill-child", sys.executable, *sys.argv])
    os.environ["PATH"] += ":/usr/sbin"
    require("ip", "link", "set", "lo", "up")
    prepare()
    checks = {"postgres": check_postgres, "mariadb": check_mariadb, "redis": check_redis, "http2": check_http2, "grpc": check_grpc,
              "unknown": check_unknown, "mysql": check_mysql}
    for name in sys.argv[1:] or [name for name in checks if name != "mysql"]:
        checks[name]()


if __name__ == "__main__":
    main()
