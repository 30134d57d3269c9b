#!/usr/bin/env python3
"""Checks `qd db` and its pane (binary: $QD) against a real server. Needs root.

Usage: tests/real/database/databases.py postgres|postgres18|mariadb|mysql [CHECK…]

The server, its ports and its files exist only in namespaces of this test.
"""

import shutil
import sys
import time
from collections.abc import Callable
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.database import loginlib, panelib, sessionlib, viewlib
from real.database.commandlib import checks
from real.database.serverlib import NETWORK_ADDRESS, Database, Mysql, Postgres
from real.lib import postgreslib
from real.lib.harness import isolate, run

PROGRAMS = {
    "postgres": ("pgbouncer", "sudo", "zstd"),
    "postgres18": ("pg_walsummary",),
    "mariadb": ("mariadbd", "mariadb"),
    "mysql": ("mysqld", "mysql"),
}
# MySQL needs a connection for each ID up to the reused one, so that check is early. The last one stops the server.
CHECKS: list[Callable[[Database], None]] = [
    sessionlib.check_healthy, sessionlib.check_reused_id, sessionlib.check_changed_session, sessionlib.check_locks, sessionlib.check_cancel,
    sessionlib.check_control_characters, loginlib.check_logins, loginlib.check_tls, viewlib.check_statements, viewlib.check_tables,
    viewlib.check_pgbouncer, panelib.check_incident, panelib.check_marks, panelib.check_plan, panelib.check_root_view,
    panelib.check_one_connection, sessionlib.check_used_up_connections, sessionlib.check_hang, viewlib.check_replication,
]
# The checks that a product runs only on request, because another product's run covers the same code of qd.
LEFT_OUT = {
    "postgres": (),
    "postgres18": ("pgbouncer", "incident", "marks", "root_view", "one_connection", "hang"),
    "mariadb": ("pgbouncer", "incident", "marks", "plan", "root_view"),
    "mysql": ("pgbouncer", "incident", "marks", "plan", "root_view", "one_connection", "hang"),
}


def start(product: str) -> Database:
    tls = loginlib.create_certificates()
    if product == "postgres":
        return Postgres.create(postgreslib.debian_programs(), tls)
    if product == "postgres18":
        return Postgres.create(Path(shutil.which("pg_walsummary") or "").resolve().parent, tls)
    return Mysql.create(product == "mariadb", tls)


def main() -> None:
    by_name = {check.__name__.removeprefix("check_"): check for check in CHECKS}
    product, *names = sys.argv[1:] or [""]
    if product not in PROGRAMS or not by_name.keys() >= set(names):
        sys.exit(f"{__doc__}\nChecks: {' '.join(by_name)}")
    isolate("openssl", "setpriv", "tmux", *PROGRAMS[product])
    run("ip", "address", "add", f"{NETWORK_ADDRESS}/32", "dev", "lo")
    server = start(product)
    for name, check in by_name.items():
        if name in names if names else name not in LEFT_OUT[product]:
            server.end_clients()
            print(name, flush=True)
            started = time.monotonic()
            check(server)
            print(f"  ({time.monotonic() - started:.1f} s)", flush=True)
    checks.finish(f"database-{product}")


if __name__ == "__main__":
    main()
