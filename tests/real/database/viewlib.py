"""Checks of the statements, the tables, replication and PgBouncer's pools."""

import contextlib
import subprocess
from collections.abc import Iterator

from real.database import loginlib
from real.database.commandlib import HEALTHY, INVALID, LITERAL, PROBLEM, Row, checks, db, expect, expect_error, find, rows
from real.database.serverlib import Database, Mysql, Postgres, pool_command, start_pgbouncer
from real.lib.harness import run, wait_for

LAG_SECONDS = 2
# Enough for two minutes, and few enough for the client's pipe.
EXECUTIONS = 600


def expect_heaviest_statement(server: Database, source: str) -> None:
    heaviest: Row = next(iter(rows("statements", server.port)), {})
    checks.check(f"the {source} rank the busy statement first",
                 "items" in heaviest.get("statement", "") and heaviest["load"] > 0.3, heaviest)
    checks.equal("the ranking names its source", heaviest.get("source"), source)


@contextlib.contextmanager
def busy_statement(server: Database) -> Iterator[None]:
    """Repeats a statement with the literal, which waits for no lock."""
    with server.connect("busy") as client:
        client.send(f"select {server.sleep_function}(0.2), '{LITERAL}' from items where id = 3;\n" * EXECUTIONS)
        server.wait_until_running(client)
        yield


def check_statements(server: Database) -> None:
    with busy_statement(server):
        if isinstance(server, Postgres):
            expect_heaviest_statement(server, "samples")
            run(*server.admin_command("postgres"), "create extension pg_stat_statements")
        # MariaDB's Performance Schema is off by default.
        expect_heaviest_statement(server, "samples" if isinstance(server, Mysql) and server.is_mariadb else "statistics")


def check_tables(server: Database) -> None:
    if isinstance(server, Postgres):
        server.wait_until("select count(*) from pg_stat_user_tables where n_live_tup >= 1000")
    items = find(rows("tables", server.url()), name="items")
    checks.check("a table has its size and rows", (items.get("bytes") or 0) >= 16384 and (items.get("live_rows") or 0) >= 500, items)
    expect("the text lists it", db("tables", server.url()), HEALTHY, r"items .*KiB")


def check_replication(server: Database) -> None:
    """Ends the primary, so it comes last."""
    replica = server.start_replica()
    expect("two local servers need a name", db("sessions"), INVALID, str(server.port), str(replica.port))
    loginlib.check_without_tls(replica)
    server.stage_lag(replica, LAG_SECONDS)

    # PostgreSQL reports the lag on the primary, and MySQL on the replica.
    if isinstance(server, Postgres):
        links = rows("replication", server.port)
        link = find(links, kind="replica")
        checks.check("the lag is known in bytes", link.get("lag_bytes"), links)
        checks.check("the slot is listed", find(links, kind="slot", name="standby"), links)
    else:
        links = rows("replication", replica.port)
        link = find(links, kind="source")
    checks.check("the lag is known in seconds", (link.get("lag_seconds") or 0) >= LAG_SECONDS, links)
    expect("the primary has its role", db("replication", server.port), HEALTHY, "(?i)^primary")
    expect("the replica has its role", db("replication", replica.port), HEALTHY, "(?i)^replica")

    # MySQL's orderly shutdown waits for its replica for several seconds.
    server.daemon.process.kill()
    server.daemon.process.wait()
    replica.promote()
    expect("after a failover, the replica is the primary", db("replication", replica.port), HEALTHY, "(?i)^primary")
    expect_error("the old primary gives no list", db("replication", server.url()), "(?i)refused")


def check_pgbouncer(server: Database) -> None:
    assert isinstance(server, Postgres)
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(start_pgbouncer().stop)
        run(*pool_command(server, "shop"), "-c", "select 1")
        expect("a pool without a queue is healthy", db("check", 6432), HEALTHY)
        for _ in range(3):
            client = cleanup.enter_context(subprocess.Popen(pool_command(server, "shop"), stdin=subprocess.PIPE, text=True))
            cleanup.callback(client.kill)
            print("begin;", file=client.stdin, flush=True)

        def has_queue() -> bool:
            console = pool_command(server, "-Upgbouncer", "pgbouncer", "-x", "-c", "show pools")
            fields = [line.split("|") for line in run(*console).stdout.splitlines()]
            return ["cl_waiting", "2"] in fields and any(field[0] == "maxwait" and int(field[1]) >= 5 for field in fields)

        wait_for("a queue", has_queue)
        expect("the verdict names the full pool", db("check", 6432), PROBLEM, "shop", "pool_size")
        listed = rows("sessions", 6432)
        checks.equal("the pool's clients are listed", sum(row.get("database") == "shop" for row in listed), 3)
