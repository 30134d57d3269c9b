"""Checks of sessions: locks, cancelling and terminating, used-up connections, and a server that hangs."""

import contextlib
import re
import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from real.database.commandlib import CANNOT_TELL, HEALTHY, LITERAL, PROBLEM, checks, db, expect, expect_error, find, rows, token
from real.database.serverlib import MAX_CONNECTIONS, Client, Database

# A wait of this length is a fault even if qd sees no other harm.
LOCK_WARNING_SECONDS = 5
NO_RESPONSE = "timed out|does not (respond|answer|reply)"


def update(row: int) -> str:
    return f"update items set tag = '{LITERAL}' where id = {row};"


@dataclass
class Chain:
    """`shop` waits for a row of `migrate`, which waits for one of `report`, which is idle in its transaction."""

    report: Client
    migrate: Client
    shop: Client

    def expect_recovery(self) -> None:
        checks.equal("the blocker has lost its connection, and the others go on",
                     [client.read_id() for client in (self.report, self.migrate, self.shop)], [None, self.migrate.id, self.shop.id])


@contextlib.contextmanager
def lock_chain(server: Database, seconds: int = LOCK_WARNING_SECONDS) -> Iterator[Chain]:
    """Yields once both waiters have waited that long."""
    # The blocker connects last, so a list in the order of the IDs would not have it on top.
    with server.connect("shop") as shop, server.connect("migrate") as migrate, server.connect("report") as report:
        report.execute(f"begin; {update(1)}")
        migrate.execute(f"begin; {update(2)}")
        migrate.send(f"{update(1)} commit;")
        shop.send(update(2))
        for waiter in migrate, shop:
            server.wait_until_blocked(waiter, seconds)
        yield Chain(report, migrate, shop)


@contextlib.contextmanager
def used_up_connections(server: Database) -> Iterator[None]:
    """Connects clients named `hog` until the server refuses one."""
    with contextlib.ExitStack() as clients:
        while (client := clients.enter_context(server.connect("hog"))).id:
            pass
        assert re.search("(?i)too many (clients|connections)", client.output), client.output
        yield


def check_healthy(server: Database) -> None:
    with server.connect("shop") as shop:
        expect("the one local server is healthy", db("check"), HEALTHY, "✓")
        row = find(rows("sessions", server.port), id=shop.id)
        checks.equal("an idle session has its user, database, service and state",
                     [row.get(field) for field in ("user", "database", "service", "state")], ["app", "shop", "shop", "idle"])


def check_locks(server: Database) -> None:
    with lock_chain(server) as chain:
        clients = chain.report, chain.migrate, chain.shop
        listed = rows("sessions", server.port)
        checks.equal("the blocker is on top, and each session has its service and blocker",
                     [(row["id"], row["service"], row["blockers"]) for row in listed[:3]],
                     [(chain.report.id, "report", []), (chain.migrate.id, "migrate", [chain.report.id]),
                      (chain.shop.id, "shop", [chain.migrate.id])])
        checks.equal("a statement has no literals", find(listed, id=chain.shop.id).get("statement", "").rstrip(";"),
                     "update items set tag = ? where id = ?")
        expect("the text has the chain in order", db("sessions", server.port), HEALTHY,
               ".*".join(rf"\b{client.id} .*{client.name}" for client in clients), "idle in transaction")
        expect("the verdict names the blocker", db("check", server.port), PROBLEM, "2 sessions wait", "lock", "report")

        for ending in "cancel", "terminate":
            expect_error(f"--read-only refuses {ending}", db(ending, chain.migrate.id, server.port, "--yes", flags=("--read-only",)),
                         "refused by --read-only")
        expect("--read-only lists sessions", db("sessions", server.port, flags=("--read-only",)), HEALTHY, "report")
        expect_error("without a terminal, terminate needs --yes", db("terminate", chain.migrate.id, server.port), "--yes")
        server.wait_until_blocked(chain.migrate, LOCK_WARNING_SECONDS)

        expected = find(listed, id=chain.report.id).get("token")
        if expect("terminate ends the blocker", db("terminate", chain.report.id, server.port, "--yes", "--expect", expected), HEALTHY,
                  "the 2 sessions behind it went on"):
            chain.expect_recovery()


def check_cancel(server: Database) -> None:
    with server.connect("report") as report, server.connect("shop") as shop:
        report.send(f"select {server.sleep_function}(600) from (select id from items where id = 1 limit 1 for update) locked;")
        server.wait_until_running(report)
        shop.send(update(1))
        server.wait_until_blocked(shop, 0)
        if expect("cancel stops the statement", db("cancel", report.id, server.port, "--yes"), HEALTHY, "the session behind it went on"):
            checks.equal("both sessions go on", (report.read_id(), shop.read_id()), (report.id, shop.id))


def check_changed_session(server: Database) -> None:
    with server.connect("report") as report:
        report.execute(f"begin; {update(1)}")
        stale = token(server, report)
        report.execute(f"commit; begin; {update(2)}")
        expect("terminate refuses a later transaction", db("terminate", report.id, server.port, "--yes", "--expect", stale), PROBLEM,
               "(?i)nothing was")
        checks.equal("that session goes on", report.read_id(), report.id)


def check_reused_id(server: Database) -> None:
    with server.connect("report") as report:
        stale = token(server, report)
    assert report.id
    with server.reuse_id(report.id) as successor:
        expect("terminate refuses a later session with the same ID", db("terminate", report.id, server.port, "--yes", "--expect", stale),
               PROBLEM, "(?i)nothing was")
        checks.equal("that session goes on", successor.read_id(), report.id)


def check_control_characters(server: Database) -> None:
    quote = server.identifier_quote
    with server.connect("report") as report:
        report.send(f"select {server.sleep_function}(600) as {quote}before\x1b]0;title\x07\x1b[2J\x9b31mafter{quote};")
        server.wait_until_running(report)
        # Without its literals, a statement ends before such a name.
        for form, flags, pattern in ("folded", (), r"sleep\(\?\) as …"), ("whole", ("--literals",), "before.*after"):
            result = db("sessions", server.port, *flags)
            expect(f"a statement with control characters is listed {form}", result, HEALTHY, pattern)
            checks.equal("they do not reach the terminal", re.findall(r"[\x00-\x09\x0b-\x1f\x7f-\x9f]", result.stdout), [])


def check_used_up_connections(server: Database) -> None:
    with used_up_connections(server):
        expect("the verdict names the holder of the connections", db("check", server.port), PROBLEM,
               f"(?i)too many|{MAX_CONNECTIONS} .*connections|max_connections", "hog")
        expect_error("a refused login gives no list", db("sessions", server.url()), "(?i)too many")


def check_hang(server: Database) -> None:
    server.daemon.process.send_signal(signal.SIGSTOP)
    try:
        # All three wait for their timeouts.
        with ThreadPoolExecutor() as pool:
            local, named, listing = pool.map(lambda words: db(*words),
                                             [("check", server.port), ("check", server.url()), ("sessions", server.port)])
    finally:
        server.daemon.process.send_signal(signal.SIGCONT)
    for name, verdict in ("local", local), ("named", named):
        checks.check(f"a {name} server that hangs is not healthy",
                     verdict.returncode in (PROBLEM, CANNOT_TELL) and re.search(NO_RESPONSE, verdict.stdout), verdict)
    expect_error("a server that hangs gives no list", listing, NO_RESPONSE)
