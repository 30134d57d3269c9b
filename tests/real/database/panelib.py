"""Checks of the pane, and of what leaves a session: its recording, its write-up and the answers of `qd mcp`."""

import json
import re
import subprocess
from datetime import datetime, timezone
from pathlib import Path

from real.database.commandlib import LITERAL, checks
from real.database.loginlib import password_file
from real.database.serverlib import MAX_CONNECTIONS, Database, Postgres
from real.database.sessionlib import lock_chain, used_up_connections
from real.lib.harness import QD, qd, wait_for
from real.lib.session import Session

HEALTHY_VERDICT, LOCK_VERDICT = "store ▸ .*✓", "store ▸ .*✗ 2 sessions wait for a"


def open_pane(terminal: Session, option: str) -> None:
    qd("-s", terminal.name, "action", "new-tab", "--kind=db", f"--arg={option}")
    terminal.wait("1 Sessions.*4 Tables")


def wait_until_gone(terminal: Session, pattern: str) -> None:
    wait_for(f"`{pattern}` to leave the screen", lambda: not re.search(pattern, terminal.screen()))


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
            tree = rf"(?s){chain.report.id} +report.*idle in transaction.*└ {chain.migrate.id} +migrate.*└ {chain.shop.id} +shop"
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
            terminal.wait("no longer wait")
            chain.expect_recovery()
        terminal.wait(HEALTHY_VERDICT)

        qd("action", "time", locked_at)
        terminal.wait(tree)
        # The pane's screen is not recorded, but drawn again from the history. Its literals are still switched on.
        checks.check("the history has no literals", LITERAL not in terminal.screen(), terminal.screen())
        qd("action", "time", "live")
        wait_until_gone(terminal, tree)
        check_write_up(chain.report.id)


def check_write_up(blocker: int | None) -> None:
    _, report, _, bundle = qd("action", "report").split()
    text = Path(report).read_text()
    for part, pattern in {
        "blocker": f"The blocker is session {blocker} of report",
        "action": f"Action: `terminate session {blocker} .*the 2 sessions behind it no longer wait",
        "recovery": "Recovered: ",
    }.items():
        checks.check(f"the write-up has the {part}", re.search(pattern, text), text)
    records = qd("records", "--file", bundle, "--json")
    for name, content in {"write-up": text, "recorded events": records}.items():
        checks.check(f"the lock, but no literal, is in the {name}", "report" in content and LITERAL not in content, content[-3000:])


def check_assistant(server: Database) -> None:
    """Checks the answers of `qd mcp` during a lock."""
    with subprocess.Popen([QD, "mcp"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as assistant:
        def request(method: str, **parameters: object) -> str:
            assert assistant.stdout
            print(json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": parameters}), file=assistant.stdin, flush=True)
            return str(assistant.stdout.readline())

        request("initialize", protocolVersion="2025-11-25", capabilities={}, clientInfo={"name": "test", "version": "1"})
        # The server's statistics lack a statement that has not ended.
        for view, expected in ("sessions", "update items set tag"), ("statements", "untrusted_data"), ("check", "report"):
            answer = request("tools/call", name="database", arguments={"view": view, "server": str(server.port)})
            checks.check(f"an assistant gets the view {view} without literals", expected in answer and LITERAL not in answer, answer)
