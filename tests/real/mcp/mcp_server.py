#!/usr/bin/env python3
"""Drives `qd mcp` with the protocol's official Python SDK, here and through a real sshd: mcp_server.py   (as root)

nginx passes requests to a shop that does not listen. Secrets are planted in the logs, in a command line,
in Redis and in a note.
"""

import asyncio
import json
import os
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.fleet import fleetlib
from real.lib import session
from real.lib.containerlib import Checks
from real.fleet.fleetlib import WORK, Host, shell
from real.lib.session import until

try:
    from mcp import Client, MCPError, StdioServerParameters
except ImportError:
    print("skipped: the Python package mcp is not installed")
    sys.exit(0)

SECRETS = ("hunter2-in-a-log", "hunter2-in-a-url", "hunter2-in-arguments", "hunter2-of-redis", "hunter2-in-a-note", "acme-4711-own",
           "hunter2-in-a-column")
CONFIG = """\
redact "acme-[0-9]+-own"
logs {
    source "tokyo.log" timezone="+09:00" format="^(?<time>[^|]+)[|](?<user>[a-z]+)[|](?<password>.*)"
}
"""
LOG = """\
2027-01-04T10:00:00Z ERROR login failed password=hunter2-in-a-log user=ada
2027-01-04T10:00:01Z ERROR cannot connect to postgres://shop:hunter2-in-a-url@db/shop
2027-01-04T10:00:02Z WARN licence acme-4711-own expires
"""
FILLER = "".join(f"2027-01-04T10:01:00Z INFO order {number} was paid\n" for number in range(5000))
TOOLS = ["why", "findings", "services", "processes", "changes", "compare", "log_list", "log_errors", "log_patterns", "log_query",
         "store_status", "database", "cluster_problems"]
# It is on our bridge, and unused. web1 would not do: qd sees its processes, and takes it for a container of this machine.
OTHER_ADDRESS = "10.77.9.9"
MAX_BYTES = 6 << 10
checks = Checks()
transcript = []


def connect(*flags, command=None, mode="auto"):
    words = command or [session.QD, "mcp", *flags]
    return Client(StdioServerParameters(command=words[0], args=words[1:], env=dict(os.environ)), mode=mode, read_timeout_seconds=200)


async def call(client, tool, **arguments):
    """Returns a tool's answer, which the SDK has checked against its schema, or the text of its error."""
    result = await client.call_tool(tool, arguments)
    text = result.content[0].text
    transcript.append(text)
    assert len(text.encode()) <= MAX_BYTES, f"{tool} answered with {len(text)} bytes"
    return text if result.is_error else result.structured_content


def rows(answer):
    assert isinstance(answer, dict), answer
    return answer["untrusted_data"]["rows"]


def stage():
    fleetlib.enter()
    (WORK / "local/.local/bin").mkdir(parents=True)
    (WORK / "local/.local/bin/qd").symlink_to(session.QD)
    fleetlib.CONFIG.write_text("User root\n" + fleetlib.CONFIG.read_text())
    (WORK / "xdg/quarterdeck/config.kdl").write_text(CONFIG)
    (WORK / "tokyo.log").write_text("2027-01-04 09:00:00|ada|hunter2-in-a-column\n")
    web = Host("web1")
    (WORK / "shop.log").write_text(LOG + FILLER)
    (WORK / "notes.txt").write_text("no log\n")
    (WORK / "link.log").symlink_to("/etc/shadow")
    (WORK / "shop.py").write_text("import time\ntime.sleep(9999)\n")
    (WORK / "redis.conf").write_text("port 6380\nsave ''\nrequirepass hunter2-of-redis\n")
    (WORK / "nginx.conf").write_text(f"""pid {WORK}/nginx.pid; error_log {WORK}/error.log; events {{}}
        http {{ access_log {WORK}/access.log; server {{ listen 80;
        location / {{ proxy_pass http://127.0.0.1:8080; }} }} }}""")
    shell(f"""nginx -e {WORK}/error.log -c {WORK}/nginx.conf
        /usr/bin/python3 shop.py --password hunter2-in-arguments >>shop.log 2>&1 &
        redis-server redis.conf >/dev/null 2>&1 &
        redis-server --port 6379 --save '' >/dev/null 2>&1 &""")
    web.wait()
    web.run(f"cp {WORK}/shop.log /var/log/remote.log")
    assert until(lambda: all(f":{port:04X} " in Path("/proc/net/tcp").read_text() for port in (80, 6379, 6380)))
    return web


def exchange(*messages):
    """Sends requests without the SDK, each after the response to the one before."""
    with subprocess.Popen([session.QD, "mcp"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as server:
        responses = []
        for number, (method, parameters) in enumerate(messages):
            print(json.dumps({"jsonrpc": "2.0", "id": number, "method": method, "params": parameters}), file=server.stdin, flush=True)
            responses.append(json.loads(server.stdout.readline()))
        server.stdin.close()
        checks.equal("the server ends with its input", server.wait(60), 0)
    return responses


def check_versions():
    """Until 2025-11-25 a server answers with the client's version or else its own latest. Since 2026-07-28 each request has one."""
    client = {"name": "test", "version": "1"}
    for asked, agreed in [*((known, known) for known in ("2024-11-05", "2025-03-26", "2025-06-18", "2025-11-25")),
                          ("1999-01-01", "2025-11-25")]:
        response, = exchange(("initialize", {"protocolVersion": asked, "capabilities": {}, "clientInfo": client}))
        checks.equal(f"the handshake for {asked}", response["result"]["protocolVersion"], agreed)

    def meta(version):
        fields = {"protocolVersion": version, "clientInfo": client, "clientCapabilities": {}}
        return {"_meta": {f"io.modelcontextprotocol/{name}": value for name, value in fields.items()}}

    refused, listed = exchange(("tools/list", meta("2999-01-01")), ("tools/list", meta("2026-07-28")))
    error = refused["error"]
    checks.equal("an unknown version is refused", (error["code"], error["data"]["requested"]), (-32022, "2999-01-01"))
    checks.check("the refusal lists a version that then works", "2026-07-28" in error["data"]["supported"] and "result" in listed, listed)


async def check_logs(client):
    newest = await call(client, "log_query", log="shop", limit=1000)
    checks.equal("a service's log comes newest first", rows(newest)[0]["body"], "order 4999 was paid")
    checks.equal("what is cut is counted", len(rows(newest)) + newest["left_out"]["rows"], 5003)
    errors = rows(await call(client, "log_errors", log=f"{WORK}/shop.log"))
    checks.check("errors are grouped and redacted", len(errors) == 2 and all("[redacted]" in row["example"] for row in errors), errors)
    checks.equal("patterns are counted", rows(await call(client, "log_patterns", log="shop"))[0]["count"], 5000)
    checks.check("a filter finds what is no secret", rows(await call(client, "log_query", log="shop", filter="user=ada")))
    for guess in ("/password=hunt/", "/shop:h/", "/acme-4/"):
        checks.equal(f"the filter {guess} learns nothing", rows(await call(client, "log_query", log="shop", filter=guess)), [])
    await call(client, "log_query", log="shop", by="password")
    entry, = rows(await call(client, "log_query", log=f"{WORK}/tokyo.log", filter="source:*tokyo*"))
    checks.equal("a file is read with the settings for its path", (entry["time"], entry["fields"]["password"]),
                 ("2027-01-04T00:00:00Z", "[redacted]"))
    checks.check("logs are listed", "shop" in [row["display_name"] for row in rows(await call(client, "log_list"))])
    for log in ("/etc/shadow", f"{WORK}/link.log", f"{WORK}/notes.txt", "notes.txt", str(WORK), "/proc/1/environ",
                "ssh://web1/var/log/remote.log"):
        error = await call(client, "log_query", log=log)
        checks.check(f"{log} is refused", isinstance(error, str) and "log_list" in error, error)
    checks.check("VRL is refused", "VRL is unsupported" in await call(client, "log_query", log="shop", filter="vrl:true"))
    checks.check("SQL is refused", "unknown argument `sql`" in await call(client, "log_query", log="shop", sql="select 1"))
    checks.check("a bad time is explained", "yesterdy" in await call(client, "log_query", log="shop", since="yesterdy"))


async def check_passive():
    async with connect("--redis", "locked=redis://:hunter2-of-redis@127.0.0.1:6380") as client:
        tools = (await client.list_tools()).tools
        checks.equal("the tools", [tool.name for tool in tools], TOOLS)
        checks.check("each is read-only and has schemas", all(tool.annotations.read_only_hint and tool.output_schema for tool in tools))
        await check_logs(client)
        shop = rows(await call(client, "processes", filter="command:shop.py name:python3"))
        checks.check("a command line is redacted", any("--password [redacted]" in row["command"] for row in shop), shop)
        checks.equal("its filter learns nothing", rows(await call(client, "processes", filter="name:python3 /password.hunt/")), [])
        services, changes, findings = await asyncio.gather(*(call(client, tool) for tool in ("services", "changes", "findings")))
        checks.check("services are listed", "nginx" in [row["name"] for row in rows(services)], services)
        checks.check("changes and findings answer", rows(changes) and isinstance(findings, dict), (changes, findings))
        has_problem = any(row["severity"] != "info" and "ended" not in row for row in rows(findings))
        expected = "problem" if has_problem else "cannot_tell" if findings.get("incomplete") else "no_problem"
        checks.equal("findings have a verdict", findings.get("verdict"), expected)

        stores = [row["store"] for row in rows(await call(client, "store_status"))]
        found = next(name for name in stores if name.endswith(":6379"))
        for name in ("locked", found):
            status = await call(client, "store_status", store=name)
            checks.check(f"the store {name} answers", rows(status), status)
        checks.check("an address is no store", "unknown store" in await call(client, "store_status", store="127.0.0.1:6379"))
        checks.check("nor is it a database", "a URL is unsupported" in await call(client, "database", view="check", server="mysql://127.0.0.1"))
        checks.check("a missing database is an error", "not found" in await call(client, "database", view="sessions", server="shop"))
        checks.check("an address is no context", "unknown context" in await call(client, "cluster_problems", context="https://127.0.0.1"))

        passive = await call(client, "why", target="http://127.0.0.1/passive")
        checks.check("why says that it is passive", "--send" in passive["remark"] and passive["verdict"] != "no_problem", passive)
        checks.equal("and has sent nothing", (WORK / "access.log").read_text(), "")
        try:
            await client.call_tool("session_notes", {})
            checks.check("the session needs its flag", False)
        except MCPError as error:
            checks.check("the session needs its flag", "unknown tool" in str(error), error)


async def check_sending():
    async with connect("--send") as client:
        why, = (tool for tool in (await client.list_tools()).tools if tool.name == "why")
        checks.equal("with --send, why is not marked read-only", why.annotations.read_only_hint, False)
        progress = []

        async def on_progress(value, _total, message):
            progress.append((value, message))

        answer = (await client.call_tool("why", {"target": "http://127.0.0.1/cart"}, progress_callback=on_progress)).structured_content
        checks.check("why names the cause", answer["verdict"] == "problem" and "8080" in rows(answer)[0]["summary"], answer)
        checks.check("and reports progress", progress and progress == sorted(progress), progress)
        refused = await call(client, "why", target=f"http://{OTHER_ADDRESS}/unnamed")
        checks.check("another host is not contacted", "Nothing was sent to" in json.dumps(refused), refused)
        checks.check("nor called healthy", refused["verdict"] != "no_problem", refused)
        checks.equal("not even its hardware address is requested", shell(f"ip neighbour show {OTHER_ADDRESS}"), "")
    async with connect(f"--send={OTHER_ADDRESS}") as client:
        await call(client, "why", target=f"http://{OTHER_ADDRESS}/named")
    checks.check("a named host is contacted", shell(f"ip neighbour show {OTHER_ADDRESS}"))


def is_stalled_call_running():
    return subprocess.run(["pgrep", "-f", "kv status .*6379"], stdout=subprocess.DEVNULL, check=False).returncode == 0


async def check_session():
    session.qd("--layout", "single", "attach", "--create-background", "watched")
    session.qd("-s", "watched", "action", "note", "tried password=hunter2-in-a-note in vain")
    async with connect("--read-session", "--redis", "stalled=127.0.0.1:6379") as client:
        notes = await call(client, "session_notes")
        checks.check("a note is read", "in vain" in json.dumps(rows(notes)), notes)
        shell("redis-cli client pause 600000")
        stalled = asyncio.create_task(client.call_tool("store_status", {"store": "stalled"}))
        assert await asyncio.to_thread(until, is_stalled_call_running)
        stalled.cancel()

        def calls():
            records = session.qd("-s", "watched", "records", "--json", "event:mcp-call").splitlines()
            return len(records) == 2 and [json.loads(record) for record in records]

        recorded = json.dumps(await asyncio.to_thread(until, calls))
        checks.check("each call is a record", "called session_notes {}: answered" in recorded and ": cancelled" in recorded, recorded)
        checks.check("a cancelled call's process ends", await asyncio.to_thread(until, lambda: not is_stalled_call_running()))
        checks.check("the server goes on", rows(await call(client, "log_query", log="shop")))
    session.qd("kill", "watched")


async def check_ssh(web):
    async with connect(command=["ssh", "web1", ".local/bin/qd", "mcp"], mode="legacy") as client:
        entries = rows(await call(client, "log_query", log="/var/log/remote.log", filter="user=ada"))
        checks.equal("the server works through ssh", [entry["source"] for entry in entries], ["/var/log/remote.log"])
    async with connect("--fleet", "web1") as client:
        entries = rows(await call(client, "log_query", log="/var/log/remote.log", filter="level:>=warn", host="web1"))
        checks.equal("a host of the fleet is read", len(entries), 3)
        checks.equal("it redacts before it filters",
                     rows(await call(client, "log_query", log="/var/log/remote.log", filter="/password=hunt/", host="web1")), [])
        checks.check("it refuses other files", "log_list" in await call(client, "log_query", log="/etc/shadow", host="web1"))
        checks.check("another host is refused", "one of `web1`" in await call(client, "processes", host=web.address))
        findings = await call(client, "findings", hosts=["web1"])
        checks.check("the fleet's findings answer", "web1" in json.dumps(rows(findings)) and "verdict" in findings, findings)


async def main(web):
    check_versions()
    await check_passive()
    await check_sending()
    await check_session()
    await check_ssh(web)
    leaked = [secret for secret in SECRETS if secret in "".join(transcript)]
    checks.equal("no answer has a planted secret", leaked, [])
    checks.finish("mcp")


asyncio.run(main(stage()))
