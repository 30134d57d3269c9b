#!/usr/bin/env python3
"""Compares service bindings and `cloudflare:sockets` with workerd, and queries PostgreSQL through Hyperdrive."""

from __future__ import annotations

import contextlib
import os
import shutil
import socket
import socketserver
import ssl
import sys
import threading
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.worker import workerlib
from real.lib.containerlib import Checks, run, wait_for
from real.worker.workerlib import Request, Server

NOBODY = 65534
AS_NOBODY = ("setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups")
PASSWORD, ENCODED_PASSWORD = "correct/horse", "correct%2Fhorse"


def create_certificates() -> None:
    """Writes `ca.pem`, and `cert.pem` and `key.pem` for localhost."""
    create = ("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2")
    run(*create, "-subj", "/CN=test CA", "-keyout", "ca.key", "-out", "ca.pem")
    run(*create, "-subj", "/CN=localhost", "-keyout", "key.pem", "-out", "cert.pem", "-CA", "ca.pem", "-CAkey", "ca.key",
        "-addext", "subjectAltName=DNS:localhost", "-addext", "basicConstraints=CA:FALSE")


def start_echo(is_tls: bool) -> int:
    """Starts a server that echoes lines, and obeys `quit` and `starttls`. Returns its port."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("cert.pem", "key.pem")

    def echo(connection: socket.socket) -> None:
        for line in connection.makefile("rb"):
            if line == b"quit\n":
                return
            connection.sendall(line)
            if line == b"starttls\n":
                echo(context.wrap_socket(connection, server_side=True))
                return

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            # Some cases disconnect during the handshake.
            with contextlib.suppress(OSError):
                echo(context.wrap_socket(self.request, server_side=True) if is_tls else self.request)

    server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler)
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_address[1]


def start_workerd(workers: dict[str, tuple[Path, str]]) -> Server:
    """Starts workerd on the scripts and bindings of several Workers. The first receives the requests."""
    port = workerlib.free_port()
    services = "".join(f"""
        (name = "{name}", worker = (modules = [(name = "index.js", esModule = embed "{script.relative_to(Path.cwd())}")],
            bindings = [{bindings}], compatibilityDate = "{workerlib.COMPATIBILITY_DATE}")),"""
                       for name, (script, bindings) in workers.items())
    config = Path(f"workerd-{port}.capnp")
    config.write_text(f"""
        using Workerd = import "/workerd/workerd.capnp";
        const config :Workerd.Config = (
            services = [{services}
                (name = "internet", network = (allow = ["local"], tlsOptions = (trustedCertificates = [embed "ca.pem"])))],
            sockets = [(name = "http", address = "127.0.0.1:{port}", service = "{next(iter(workers))}")]);
    """)
    return Server("workerd", port, [workerlib.workerd_program(), "serve", config])


def compare_cases(checks: Checks, ours: Server, peer: Server) -> None:
    names = peer.send(Request("/")).json()
    checks.check("the cases are listed", len(names) > 10, names)
    for name in names:
        workerlib.compare(checks, name, ours, peer, Request(f"/{name}"))


def check_services(checks: Checks, project: Path) -> None:
    shop = """(name = "PRICES", service = "prices"),
        (name = "ADMIN", service = (name = "prices", entrypoint = "Admin", props = (json = "{\\"role\\": \\"owner\\"}")))"""
    prices = '(name = "SHOP", service = (name = "shop", entrypoint = "Back"))'
    workers = {"shop": (project / "shop/index.js", shop), "prices": (project / "prices/index.js", prices)}
    with workerlib.qd(project / "shop", "--service", str(project / "prices")) as ours, start_workerd(workers) as peer:
        compare_cases(checks, ours, peer)


def check_sockets(checks: Checks, project: Path) -> None:
    ports = {"PLAIN": start_echo(is_tls=False), "TLS": start_echo(is_tls=True), "CLOSED": workerlib.free_port()}
    script = project / "sockets/index.js"
    bindings = ", ".join(f'(name = "{name}", text = "localhost:{port}")' for name, port in ports.items())
    variables = [f"--var={name}:localhost:{port}" for name, port in ports.items()]
    with (workerlib.qd(script, "--allow-fetch", "127.0.0.1", *variables) as ours,
          start_workerd({"main": (script, bindings)}) as peer):
        compare_cases(checks, ours, peer)
    with workerlib.qd(script, "--allow-fetch", f"localhost:{ports['TLS']}", *variables) as ours:
        error = ours.send(Request("/plain")).json().get("error", "")
        checks.check("a private address needs permission", f"add --allow-fetch localhost:{ports['PLAIN']}" in error, error)


def start_postgres() -> Server:
    programs, home, port = max(Path("/usr/lib/postgresql").glob("*/bin")), Path("/run/postgres"), workerlib.free_port()
    home.mkdir()
    (home / "password").write_text(PASSWORD)
    for path in (home, shutil.copy("cert.pem", home), shutil.copy("key.pem", home)):
        os.chown(path, NOBODY, NOBODY)
    run(*AS_NOBODY, programs / "initdb", "--no-sync", "--wal-segsize=1", "--encoding=UTF8", "--username=shop",
        "--auth=scram-sha-256", f"--pwfile={home}/password", home / "data")
    server = Server("postgres", port, [*AS_NOBODY, programs / "postgres", "-D", home / "data", "-F", "-h", "127.0.0.1",
                                       "-p", str(port), "-k", home, "-l", f"--ssl_cert_file={home}/cert.pem",
                                       f"--ssl_key_file={home}/key.pem"], home)
    wait_for("PostgreSQL to be ready", lambda: "ready" in (home / "data/postmaster.pid").read_text().split())
    return server


def check_postgres(checks: Checks, project: Path) -> None:
    with start_postgres() as database:
        url = f"postgres://shop:{ENCODED_PASSWORD}@localhost:{database.port}/postgres"
        with (project / "database/wrangler.toml").open("a") as config:
            config.write(f'localConnectionString = "{url}"\n')
        with workerlib.qd(project / "database", "--allow-fetch", f"localhost:{database.port}", "--cpu-limit", "30s") as ours:
            for path in ("/pg", "/pg?tls", "/postgres", "/postgres?tls"):
                response = ours.send(Request(path))
                expected = {"sum": 42, "ssl": "tls" in path, "rows": 2000, "code": "22012"}
                checks.equal(path, response.json() if response.status == 200 else ours.output(), expected)
            wait_for("the last request in the log", lambda: "GET /postgres?tls" in ours.output())
            checks.check("the log has no password", "[secret]" in ours.output() and "horse" not in ours.output(), ours.output())


def main() -> None:
    home = workerlib.isolate("openssl", "pg_ctlcluster", "setpriv")
    checks, project = Checks(), workerlib.project("services")
    create_certificates()
    os.environ["SSL_CERT_FILE"] = str(home / "ca.pem")
    check_services(checks, project)
    check_sockets(checks, project)
    check_postgres(checks, project)
    checks.finish("services, sockets and Hyperdrive")


if __name__ == "__main__":
    main()
