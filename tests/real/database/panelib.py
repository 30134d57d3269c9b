"""Checks of the pane, its plans and root view, and of what leaves a session: its recording, write-up and the answers of `qd mcp`."""

import json
import os
import re
import subprocess
from datetime import datetime, timezone
from pathlib import Path

from real.database.commandlib import LITERAL, checks
from real.database.loginlib import password_file
from real.database.serverlib import MAX_CONNECTIONS, Database, Postgres
from real.database.sessionlib import Chain, lock_chain, used_up_connections
from real.database.viewlib import busy_statement
from real.lib.harness import QD, qd, run, wait_for
from real.lib.session import Session, until
from real.root import root_view

HEALTHY_VERDICT, LOCK_VERDICT = "store ▸ .*✓", "store ▸ .*✗ 2 sessions wait for a"
RELEASED = "the 2 sessions behind it went on"
FOLDED_UPDATE = "update items set tag = ? where id = ?"


def open_pane(terminal: Session, option: str) -> None:
    qd("-s", terminal.name, "action", "new-tab", "--kind=db", f"--arg={option}")
    terminal.wait("1 Sessions.*4 Tables")


def wait_until_gone(terminal: Session, pattern: str) -> None:
    wait_for(f"`{pattern}` to leave the screen", lambda: not re.search(pattern, terminal.screen()))


def tree_pattern(chain: Chain) -> str:
    return rf"(?s){chain.report.id} +report.*idle in transaction.*└ {chain.migrate.id} +migrate.*└ {chain.shop.id} +shop"


def check_one_connection(server: Database) -> None:
    """Checks a pane's use of the server, in each view and once the server admits no other connection."""
    logins = server.count_logins("monitor")
    with password_file(server), Session() as terminal:
        open_pane(terminal, f"url={server.url(password=None)}")
        terminal.wait(HEALTHY_VERDICT)
        for key, text in ("4", "items"), ("3", "(?i)primary"), ("1", "CLIENT"):
            terminal.keys(key)
            terminal.wait(text)
        checks.equal("the pane has one connection", server.count_sessions("monitor"), 1)
        if isinstance(server, Postgres):
            checks.equal("it is named qd", server.sql("select application_name from pg_stat_activity where usename = 'monitor'"), "qd")
            # A pane that kept a transaction open would never be idle.
            server.wait_until("select state from pg_stat_activity where usename = 'monitor'", "idle")
        else:
            server.wait_until("select count(*) from information_schema.processlist left join information_schema.innodb_trx on "
                              "trx_mysql_thread_id = id where user = 'monitor' and command = 'Sleep' and trx_id is null")
        with used_up_connections(server):
            terminal.wait(rf"(?s)(?=.*\d+/{MAX_CONNECTIONS} connections)(?=.*[✗!] )(?=.*hog)")
        checks.equal("it has logged in once", server.count_logins("monitor"), logins + 1)


def check_incident(server: Database) -> None:
    """Follows a lock from its verdict to its write-up."""
    with Session() as terminal:
        terminal.type(f"qd db {server.port}")
        terminal.wait(HEALTHY_VERDICT)
        with lock_chain(server) as chain:
            terminal.wait(LOCK_VERDICT)
            tree = tree_pattern(chain)
            terminal.wait(tree)
            locked_at = datetime.now(timezone.utc).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
            check_assistant(server)
            terminal.keys("L")
            terminal.wait(LITERAL)

            # The cursor is on the blocker without a key.
            terminal.keys("D")
            terminal.wait(rf"(?is)terminate.*{chain.report.id}.*roll")
            checks.equal("the question ends nothing", chain.report.read_id(), chain.report.id)
            terminal.keys("y")
            terminal.wait(RELEASED)
            chain.expect_recovery()
        terminal.wait(HEALTHY_VERDICT)

        qd("action", "time", locked_at)
        terminal.wait(tree)
        # The pane's screen is not recorded, but drawn again from the history. Its literals are still switched on.
        checks.check("the history has no literals", LITERAL not in terminal.screen(), terminal.screen())
        qd("action", "time", "live")
        wait_until_gone(terminal, tree)
        _, report, _, bundle = qd("action", "report").split()
        check_write_up(Path(report).read_text(), chain.report.id)
    check_bundle(bundle, locked_at, tree)


def check_marks(server: Database) -> None:
    """Ends the sessions that a filter lists, after one question."""
    with Session() as terminal, server.connect("receipts") as bystander, lock_chain(server, 0) as chain:
        open_pane(terminal, f"service={server.port}")
        terminal.wait(tree_pattern(chain))
        terminal.keys("/")
        terminal.type("client:report OR client:migrate OR client:shop")
        terminal.wait(r"\] 3/4")
        terminal.keys("V", "D")
        terminal.wait("Terminate 3 sessions")
        terminal.keys("y")
        terminal.wait("terminated 3 sessions")
        clients = chain.report, chain.migrate, chain.shop, bystander
        checks.equal("only the marked sessions have ended", [client.read_id() for client in clients], [None, None, None, bystander.id])


def check_write_up(text: str, blocker: int | None) -> None:
    for part, pattern in {
        "blocker": f"The blocker is session {blocker} of report",
        "action": f"Action: `terminate session {blocker} .*{RELEASED}",
        "recovery": "Recovered: ",
    }.items():
        checks.check(f"the write-up has the {part}", re.search(pattern, text), text)
    checks.check("it has no literal", LITERAL not in text, text)


def check_bundle(bundle: str, locked_at: str, tree: str) -> None:
    """Searches a bundle's events, its replay at the time of the lock, and its bytes."""
    terminal = Session()
    terminal.tmux("new", "-d", "-x", "300", "-y", "70", QD, "replay", bundle, "--at", locked_at)
    try:
        replay = terminal.wait(tree).string
    finally:
        run(QD, "kill", "--all", check=False)
        terminal.tmux("kill-server")
    for name, content in {"events": qd("records", "--file", bundle, "--json"), "replay": replay}.items():
        checks.check(f"the bundle has the lock, but no literal, in its {name}", "report" in content and LITERAL not in content, content)
    # Only the history has the statement of the waiters, so finding it shows that the search reaches that stream.
    checks.equal("its history has the waiters' statement, but no literal",
                 [root_view.file_has(bundle, text) for text in (FOLDED_UPDATE, LITERAL)], [True, False])


def check_assistant(server: Database) -> None:
    """Checks the answers of `qd mcp` during a lock."""
    with subprocess.Popen([QD, "mcp"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as assistant:
        def request(method: str, **parameters: object) -> str:
            assert assistant.stdout
            print(json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": parameters}), file=assistant.stdin, flush=True)
            return str(assistant.stdout.readline())

        def expect_view(view: str, expected: str) -> None:
            answer = request("tools/call", name="database", arguments={"view": view, "server": str(server.port)})
            checks.check(f"an assistant gets the view {view} without literals", expected in answer and LITERAL not in answer, answer)

        request("initialize", protocolVersion="2025-11-25", capabilities={}, clientInfo={"name": "test", "version": "1"})
        expect_view("sessions", FOLDED_UPDATE)
        expect_view("check", "report")
        # The server's statistics lack a statement that has not ended, such as a waiter's.
        with busy_statement(server):
            expect_view("statements", "? from items where id = ?")


def check_plan(server: Database) -> None:
    """Checks that the planner runs a role's code as that role, although the pane has logged in as the superuser."""
    assert isinstance(server, Postgres)
    # The planner evaluates an immutable function, and the plan shows its result.
    server.sql("""
        create function planner() returns text immutable language plpgsql as 'begin return current_user; end';
        create function resetter() returns text immutable language plpgsql as
            $$begin perform set_config('role', 'none', true); return current_user; end$$;
        alter function planner owner to app; alter function resetter owner to app""")
    with Session() as terminal:
        open_pane(terminal, "database=shop")
        for what, function, expected in [
            ("a statement is planned as its session's role", "planner", r"(?s)Seq Scan on items.*tag <> 'app'::text"),
            ("a function that resets the role gives an error", "resetter", 'cannot explain it: .*cannot set parameter "role"'),
        ]:
            with server.connect("report") as report:
                report.send(f"select pg_sleep(600) from items where tag <> {function}();")
                terminal.wait(rf"▌ *{report.id} +report.*{function}")
                terminal.keys("P")
                page = terminal.wait(f"(?<!the )plan of session {report.id}").string
                checks.check(what, re.search(expected, page), page)
                terminal.keys("Escape")
                wait_until_gone(terminal, "plan of session")
            server.end_clients()
        with subprocess.Popen([*server.admin_command(), "select pg_sleep(600) from items"], stderr=subprocess.DEVNULL):
            terminal.wait(r"▌ *\d+ .*pg_sleep\(\?\) from items *│")
            terminal.keys("P")
            page = terminal.wait("(?<!the )plan of session").string
            checks.check("a superuser's statement is not planned on a path with others' objects", "other roles own objects" in page, page)
            server.sql("select pg_terminate_backend(pid) from pg_stat_activity where wait_event = 'PgSleep'")


def check_root_view(server: Database) -> None:
    """Ends a lock as a user who has no login, and whose sudo needs a password."""
    run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", "/srv")
    run("install", "-D", os.devnull, root_view.QD)
    run("mount", "--bind", QD, root_view.QD)
    root_view.create_account()
    root_view.set_sudoers()
    with root_view.console("--layout", "single") as terminal, lock_chain(server, 0) as chain:
        root_view.open_pane("db")
        terminal.wait("Press # for the root view")
        terminal.keys("#")
        root_view.authenticate(terminal)
        terminal.wait(tree_pattern(chain))
        checks.equal("a worker of root reads the sessions", len(root_view.processes("^qd database-worker")), 1)
        terminal.keys("L")
        page = terminal.wait("the root view returns no literals").string
        checks.check("they have no literals", FOLDED_UPDATE in page and LITERAL not in page, page)

        terminal.keys("D")
        terminal.wait(f"Terminate session {chain.report.id}")
        terminal.keys("y")
        terminal.wait(f"Terminate session {chain.report.id} as root")
        terminal.type("y")
        terminal.wait(root_view.PROMPT)
        checks.equal("nothing ends before sudo has its password", chain.report.read_id(), chain.report.id)
        terminal.type(root_view.PASSWORD)
        terminal.wait(RELEASED)
        chain.expect_recovery()
        record = f"terminate session {chain.report.id} of report .*{RELEASED}"
        checks.check("the user's session has recorded it",
                     until(lambda: re.search(record, root_view.qd("records", "event:change").stdout), 30), root_view.qd("records").stdout)
