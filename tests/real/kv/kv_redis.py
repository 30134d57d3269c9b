#!/usr/bin/env python3
"""`qd kv redis` and its pane against real servers: single, replicated, Sentinel and Cluster, healthy and broken.

Usage: QD=PATH tests/real/kv/kv_redis.py [CHECK...]   (as root; Debian: redis-server tmux sudo openssl iproute2)

It runs in mount, network and pid namespaces of its own, with the account of root_view.py.
"""

import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib import certlib
from real.kv import redislib
from real.root import root_view
from real.kv.redislib import Server
from real.lib.session import Session, until

PASSWORD = "rhubarb"


def kv(*words, status=0, **variables):
    result = subprocess.run([root_view.QD, "kv", *map(str, words)], capture_output=True, text=True, stdin=subprocess.DEVNULL,
                            env={"HOME": "/srv/private", **variables}, check=False, timeout=120)
    assert status in (None, result.returncode) and PASSWORD not in result.stdout + result.stderr, result
    return result


def redis(server, *words, **options):
    return kv("redis", getattr(server, "address", server), *words, **options)


def read(server, *words, **options):
    return json.loads(redis(server, *words, "--json", **options).stdout)


def expect(server, can_write, rule="", text="", flags=(), **variables):
    """Waits for a verdict with this problem, or with no warning, and returns the status."""
    def attempt():
        status = read(server, "status", *flags, status=None, **variables)
        problems = status["verdict"]["problems"]
        is_named = any(it["rule"] == f"store-{rule}" and text in it["message"] for it in problems)
        is_right = is_named if rule else all(it["severity"] == "info" for it in problems)
        return status["verdict"]["can_write"] == can_write and is_right and status

    status = until(attempt, 60)
    assert status, (can_write, rule, text, redis(server, *flags, status=None, **variables).stdout)
    return status


def send(server, command):
    """Returns a client that has sent a command without waiting."""
    client = socket.create_connection(("127.0.0.1", server.port))
    client.sendall(f"{command}\r\n".encode())
    return client


@contextlib.contextmanager
def repeating(server, *commands):
    """Sends the commands again and again, each round on a new connection. It yields after the first round."""
    stop = threading.Event()

    def send_round():
        with send(server, "\r\n".join([*commands, "quit"])) as client:
            while client.recv(65536):
                pass

    def repeat():
        while not stop.wait(0.1):
            send_round()

    send_round()
    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def check_client_errors():
    server = Server("maxmemory 4mb", f"user app on >{PASSWORD} ~cache:* +@all", 'rename-command SLOWLOG ""')
    harmless = ["client setinfo lib-name a", "hello 4", f"evalsha {'0' * 40} 0", "eval 'return 1' 0", "xgroup create x g 0 mkstream"]
    with repeating(server, *harmless):
        assert read(server, "check")["problems"] == []
    large = f"*3\r\n$3\r\nset\r\n$1\r\na\r\n$5000000\r\n{'x' * 5000000}"
    with repeating(server, large, f"auth app {PASSWORD}", "get session:9f86d081"):
        verdict = read(server, "check", status=1)
    messages = " ".join(problem["message"] for problem in verdict["problems"])
    assert "(OOM)" in messages and "a key in session:*" in messages and "9f86d081" not in json.dumps(verdict), verdict
    verdict = read(server, "check")
    assert [problem["rule"] for problem in verdict["problems"]] == ["store-earlier-errors"] and "OOM" in str(verdict), verdict


def check_keys():
    server = Server("maxmemory-policy allkeys-lfu", "lfu-log-factor 0", "lfu-decay-time 0")
    server.fill("user:", 1200)
    for command in "hset h f v", "sadd s m", "zadd z 1.5 m", "xadd x 1-1 f v", "xgroup create x g 0", "setrange big 17000000 x":
        server.cli(*command.split())
    server.cli("rpush", "queue", *range(1500))
    frequency = server.cli("object", "freq", "user:1")
    usage = read(server, "prefixes")
    assert usage["coverage"]["complete"] and {it["prefix"]: it["keys"] for it in usage["prefixes"]} == {"user:": 1200, "": 6}, usage
    assert read(server, "bigkeys")["keys"][0]["key"] == "big" and read(server, "hotkeys", "--limit", 5)["keys"][0]["key"] == "x"
    assert not read(server, "bigkeys", "--sample", 1, "--limit", 5)["coverage"]["complete"]
    assert server.cli("object", "freq", "user:1") == frequency
    assert [redis(server, "get", key).stdout for key in "hszx"] == ["f\tv\n", "m\n", "m\t1.5\n", "1-1\tf\tv\n"]
    assert read(server, "describe", "x")["groups"][0]["lag"] == 1
    assert "1,000 of 1,500" in redis(server, "get", "queue", status=3).stderr
    assert len(redis(server, "get", "queue", "--limit", 1000).stdout.split()) == 1000
    assert redis(server, "get", "queue", "--limit", 1500).stdout.split() == list(map(str, range(1500)))
    assert "of 17,000,001 bytes" in redis(server, "get", "big", status=1).stderr
    assert "stopped at 1000" in redis(server, "scan", status=3).stderr
    assert "stopped at 1000" in redis(server, "scan", "--limit", 1000).stderr
    server.cli("config", "set", "acllog-max-len", 200)
    for number in range(140):
        server.cli("auth", f"stranger{number}", "wrong")
    assert len(read(server, "acl-log")) == 140
    assert "not a string" in redis(server, "put", "h", "v", "-y", status=1).stderr
    assert "(311," in redis(server, "delete-matching", "user:1?*", status=2).stderr and server.cli("dbsize") == "1206"
    redis(server, "delete-matching", "user:1?*", "-y")
    assert server.cli("dbsize") == "895" and "cmdstat_keys" not in server.cli("info", "all")


def check_binary_keys():
    server = Server()
    server.cli("eval", r"return redis.call('mset', '\172\237\0\r\\n*', 'java', 'App\\notes', 'php', 'a\nb', '1', 'a\\nb', '2')", 0)
    listed = r"\xac\xed\x00\x0d\\n*"
    assert listed in redis(server, "scan").stdout.split()
    assert [redis(server, "get", key).stdout for key in (listed, r"App\notes")] == ["java\n", "php\n"]
    for selection in [r"\xac\xed*"], ["--prefix", r"\xac\xed"], ["--prefix", r"App\n"]:
        assert read(server, "scan", *selection, "--count-only") == {"count": 1}, selection
    assert read(server, "scan", r"*[\x09-\x0e]*", "--count-only") == {"count": 2}
    assert "two keys are listed" in redis(server, "delete", r"a\nb", "-y", status=2).stderr
    redis(server, "put", r"App\tags", "new", "-y")
    assert server.cli("get", r"App\tags") == "new"
    redis(server, "delete", listed, "-y")
    assert server.cli("dbsize") == "4" and read(server, "scan", r"\xac*", "--count-only") == {"count": 0}


def check_common_commands():
    server = Server(port=6379)
    for command in "status", "health", "members", "check":
        kv(command, "--user", "default", "--redis")
    kv("put", "a", "1", "--redis", status=2)
    for words in "put a 1 --redis", "delete a --redis", "redis put a 1", "redis put a 1 -u", "redis save":
        assert "needs an address" in kv(*words.split(), "--yes", status=2).stderr
    for address in "", ":6379", "redis://:6379":
        redis(address, "put", "a", 1, "-y", status=2)
    redis(server, "replicaof", "", 6379, "-y", status=2)
    assert server.cli("dbsize") == "0"
    kv("put", "a", "1", "--ttl", "1h", "-y", "--db", 2, "--redis", 6379)
    kv("put", "61", "ff", "--hex", "-y", "--redis", "redis://localhost/2")
    entry = json.loads(kv("get", "a", "--json", "--db", 2, "--redis").stdout)
    assert (entry["value"], entry["value_encoding"], entry["expires"]) == ("/w==", "base64", True), entry
    assert kv("scan", "--prefix", "a", "--keys-only", "--db", 2, "--redis").stdout == "a\n"
    assert kv("scan", "--count-only", "--db", 2, "--redis").stdout == "1\n"
    for words in ["scan", "a", "b"], ["get", "a", "--as-of", 1], ["delete", "a", "-y", "--pd", server.address], ["txn", "get a"]:
        kv(*words, "--redis", status=2)
    kv("delete", "a", "-y", "--redis", 6379, status=1)
    kv("delete", "a", "-y", "--db", 2, "--redis", 6379)
    assert server.cli("-n", 2, "dbsize") == "0"


def check_refused_writes():
    server = Server("busy-reply-threshold 10", "enable-debug-command yes")
    for setting, rule, error in ("maxmemory", "full", "OOM"), ("min-replicas-to-write", "too-few-replicas", "NOREPLICAS"):
        server.cli("config", "set", setting, 1)
        server.wait(error, "set", "a", 1)
        expect(server, "no", rule, error)
        redis(server, "config", "set", setting, 0, "-y")
    (server.dir / "dump.rdb").mkdir()
    server.cli("config", "set", "save", "3600 1")
    redis(server, "save", "-y")
    expect(server, "no", "save-failed", "MISCONF")
    (server.dir / "dump.rdb").rmdir()
    redis(server, "save", "-y")
    expect(server, "yes")
    with send(server, "eval 'while true do end' 0"):
        expect(server, "no", "busy")
        redis(server, "kill-script", "-y")
    server.wait("OK", "client", "pause", 600000, "write")
    with send(server, "set a 1"):
        expect(server, "no", "paused")
        redis(server, "unpause", "-y")
    server.cli("config", "set", "slowlog-log-slower-than", 100000)
    server.cli("debug", "sleep", 0.15)
    expect(server, "yes", "slow-command")
    assert "debug sleep" in redis(server, "slowlog", "--since", "1h").stdout and read(server, "slowlog", "--until", "1h") == []
    with send(server, "config set maxclients 1"):
        expect(server, "no", "max-clients", "is reached")
    server.process.send_signal(signal.SIGSTOP)
    assert expect(server, "unknown", "unknown", "timed out")["members"][0]["keys"] is None
    server.kill()
    expect(server, "no", "member-down")


def check_long_slow_log():
    server = Server("slowlog-log-slower-than 0", "slowlog-max-len 20000")
    server.fill("few", 5000)
    assert len(read(server, "slowlog")) > 5000
    server.fill("many", 6000)
    assert len(read(server, "slowlog", status=3)) == 10000
    # 10,000 of these entries exceed the limit on a response.
    script = ("local keys = {} for i = 1, 31 do keys[i] = string.rep('k', 200) end "
              "for i = 1, 10000 do redis.call('exists', unpack(keys)) end")
    server.cli("eval", script, 0)
    assert "only the newest 2000 entries" in redis(server, "slowlog", status=3).stderr


def check_logins():
    server = Server(f"requirepass {PASSWORD}", f"user app on >{PASSWORD} ~* +@read", 'rename-command LATENCY ""',
                    "slowlog-log-slower-than 0")
    expect(server, "unknown", "unknown", "NOAUTH")
    expect(server, "unknown", "unknown", "WRONGPASS", REDISCLI_AUTH="other")
    url, limited = (f"redis://{user}:{PASSWORD}@{server.address}" for user in ("", "app"))
    redis(url, "put", "db:password", PASSWORD, "-y")
    for words in ["slowlog"], ["config", "get"], ["users"]:
        assert "[redacted]" in redis(server, *words, REDISCLI_AUTH=PASSWORD).stdout
    assert "renamed" in redis(url, "latency", status=1).stderr
    expect(limited, "unknown", "unknown", "INFO is denied")
    assert "db:password" in redis(limited, "scan").stdout and "app" in redis(url, "acl-log").stdout


def check_tls():
    ca = certlib.issue(certlib.subject("ca"), certlib.Key.new("P-256"), None, [certlib.is_ca()])
    leaf = certlib.issue(certlib.subject("redis"), certlib.Key.new("P-256"), ca, [certlib.names("127.0.0.1")])
    Path("ca.pem").write_text(ca.pem)
    Path("leaf.pem").write_text(leaf.pem)
    Server("tls-port 6380", "tls-cert-file ../leaf.pem", f"tls-key-file {leaf.key.path}", "tls-ca-cert-file ../ca.pem")
    flags = ["--cacert", "ca.pem", "--cert", "leaf.pem", "--key", leaf.key.path]
    expect("6380", "unknown", "unknown", "requires TLS")
    expect("rediss://127.0.0.1:6380", "unknown", "unknown", "TLS failed")
    expect("6380", "unknown", "unknown", "CertificateRequired", flags[:2])
    expect("6380", "unknown", "unknown", "TLS failed", [*flags, "--sni", "other"])
    expect("6380", "yes", flags=flags)


def check_replication():
    old = Server()
    new = old.replica()
    assert [node["role"] for node in expect(f"localhost:{new.port}", "yes")["members"]] == ["primary", "replica"]
    assert "READONLY" in redis(new, "put", "a", 1, "-y", status=1).stderr
    redis(new, "failover", "-y")
    old.wait("master_link_status:up", "info")
    old.cli("config", "set", "masterauth", "wrong")
    new.cli("client", "kill", "type", "replica")
    expect(old, "yes", "replica-broken", old.address)
    expect(new, "yes", "replica-broken")
    new.kill()
    expect(old, "no", "member-down", new.address)
    redis(old, "replicaof", "no", "one", "-y")
    assert old.cli("set", "a", 1) == "OK"


def check_stranger() -> None:
    primary, stranger = Server(), Server("maxmemory 1")
    Server(f"replicaof 127.0.0.1 {primary.port}", f"replica-announce-port {stranger.port}")
    primary.wait("state=online", "info")
    status = expect(primary, "yes", "unknown", f"{stranger.address} is unknown")
    assert [(node["state"], node["keys"]) for node in status["members"]] == [("up", 0), ("unknown", None)], status
    assert "is not used" in redis(primary, "config", "set", "maxmemory", 0, "--node", stranger.address, "-y", status=1).stderr
    primary.cli("acl", "setuser", "app", "on", f">{PASSWORD}", "+@all")
    expect(f"redis://app:{PASSWORD}@{primary.address}", "yes", "unknown", "shares no ID")
    for server, password in (primary, PASSWORD), (stranger, "other"):
        server.cli("config", "set", "requirepass", password)
    expect(primary, "yes", "unknown", "requires a login", REDISCLI_AUTH=PASSWORD, QD_SENTINEL_AUTH="sentinel")
    assert stranger.cli("-a", "other", "acl", "log") == "", "the stranger got a login"
    expect(primary, "yes", "unknown", "other nodes accept", ["--send-login-to", stranger.address], REDISCLI_AUTH=PASSWORD)


def check_replica_with_password() -> None:
    primary = Server(f"requirepass {PASSWORD}")
    replica = Server(f"requirepass {PASSWORD}", f"masterauth {PASSWORD}", f"replicaof 127.0.0.1 {primary.port}")
    primary.wait("state=online", "-a", PASSWORD, "info")
    replica.wait("master_link_status:up", "-a", PASSWORD, "info")
    for named, flags, states in [(primary, [], ["up", "unknown"]),
                                 (f"localhost:{primary.port}", ["--send-login-to", replica.address], ["up", "up"]),
                                 (primary, ["--node", replica.address], ["up", "up"]), (f"localhost:{replica.port}", [], ["up", "up"])]:
        status = expect(named, "yes", flags=flags, REDISCLI_AUTH=PASSWORD)
        assert [node["state"] for node in status["members"]] == states, status


def check_sentinel():
    primary = Server()
    replica = primary.replica()
    first, second = (Server(f"sentinel monitor shop 127.0.0.1 {primary.port} 2") for _ in range(2))
    assert second.cli("sentinel", "monitor", "unrelated", "127.0.0.1", Server().port, 1) == "OK"
    assert [node["role"] for node in expect(first, "yes")["members"]] == ["primary", "replica", "sentinel", "sentinel"]
    redis(first, "put", "a", 1, "-y")
    assert primary.cli("get", "a") == "1"
    redis(first, "save", "-y", status=2)
    second.kill()
    expect(first, "yes", "sentinel-no-quorum", "1 of 2")
    assert until(lambda: redis(first, "failover", "-y", status=None).returncode == 0)
    replica.wait("role:master", "info")


def check_cluster():
    first, second, third, replica = nodes = redislib.cluster(1)
    assert [node["slots"] for node in expect(replica, "yes")["members"]] == ["0-5460", None, "5461-10922", "10923-16383"]
    for key in "abc":
        redis(replica, "put", key, key, "-y")
    assert sorted(redis(first, "scan", "--keys-only").stdout.split()) == ["a", "b", "c"]
    disputed = second.cli("cluster", "keyslot", "d")
    third.cli("cluster", "setslot", disputed, "node", second.cli("cluster", "myid"))
    expect(first, "partly", "slot-disputed", f"slot {disputed}, so clients are redirected in a loop")
    third.cli("cluster", "setslot", disputed, "node", third.cli("cluster", "myid"))
    slot = read(first, "get", "a")["slot"]
    second.cli("cluster", "setslot", slot, "importing", third.cli("cluster", "myid"))
    third.cli("cluster", "setslot", slot, "migrating", second.cli("cluster", "myid"))
    third.cli("migrate", "127.0.0.1", second.port, "a", 0, 60000)
    expect(first, "yes", "slot-migrating", f"{slot} from {third.address} to {second.address}")
    assert read(first, "get", "a")["node"] == second.address
    redis(first, "failover", "--node", replica.address, "-y")
    replica.wait("role:master", "info")
    redislib.fail_primary(nodes, 2)
    expect(first, "no", "cluster-down", f"10923-16383 have lost their primary {third.address}")
    assert f"cannot scan {third.address}" in redis(first, "scan", status=1).stderr


def recording(text: str) -> str:
    """Returns the focused pane's exported screens, once they have a text."""
    cast = root_view.HOME / "pane.cast"

    def export() -> str:
        cast.unlink(missing_ok=True)
        root_view.qd("action", "export", str(cast))
        return cast.read_text() if text in cast.read_text() else ""

    screens = until(export, 60)
    assert screens, text
    return screens


def assert_values_are_recorded_on_request(terminal: Session) -> None:
    server, session_id = Server("slowlog-log-slower-than 0"), "9f86d081884c7d659a2feaa0"
    server.cli("set", f"session:{session_id}", "marmalade")
    server.cli("config", "set", "slowlog-log-slower-than", "-1")
    root_view.open_pane("kv", f"redis={server.address}", "record-values=true")
    terminal.wait(r"\b1 key\b")
    terminal.keys("5")
    terminal.wait("marmalade")
    recording("marmalade")

    root_view.open_pane("kv", f"redis={server.address}")
    terminal.wait(r"\b1 key\b")
    for key, shown, recorded in [("2", session_id, "session:*"), ("Enter", "marmalade", "(values are not recorded)"),
                                 ("5", "set session.* marmalade", "DURATION")]:
        terminal.keys(key)
        terminal.wait(shown)
        recording(recorded)
    screens = recording("set ")
    assert "marmalade" not in screens and session_id[:8] not in screens, screens


def check_pane():
    server = Server("unixsocket /srv/private/redis.sock")
    replica = server.replica()
    server.cli("hset", "cart:1", "item", "teapot")
    server.cli("set", "db:password", PASSWORD)
    server.cli("config", "set", "requirepass", PASSWORD)
    with root_view.console("--layout", "single") as terminal:
        terminal.type("qd kv redis /srv/private/redis.sock")
        terminal.wait("press # for the root view")
        terminal.keys("#")
        root_view.authenticate(terminal)
        terminal.wait("password of the default user")
        terminal.type(PASSWORD)
        terminal.wait("can write: 2 of 2")
        terminal.wait(r"cart:\* .*100%")
        replica.kill()
        terminal.wait(f"replica {replica.address} is down")
        for keys, text in [("3 Enter", "cart: +1 "), ("2", "cart:1 +hash"), ("Enter", "item +teapot"), ("W y", "writes enabled"),
                           ("D", 'delete the hash "cart:1" in db 0'), ("y", PASSWORD), ("6", "quarterdeck"), ("9", "appendonly")]:
            terminal.keys(*keys.split())
            terminal.wait(text)
        assert server.cli("-a", PASSWORD, "dbsize") == "1"
        # The other keys make the rescan after a change outlast the next key press.
        server.cli("-a", PASSWORD, "eval", "for i = 1, 50000 do redis.call('set', i, 1) end redis.call('set', 'note', 1)", 0)
        for keys, text in [("2 / note Enter", "note +string"), ("E 1h Enter", '"note"'), ("y", "done: "),
                           ("E", "or none, for note"), ("Escape", "note +string.*(59|1 ?h)")]:
            terminal.keys(*keys.split())
            terminal.wait(text)
        root_view.qd("action", "end-root-view")
        terminal.wait("permission denied")
        assert until(lambda: not root_view.processes("redis-worker"))
        assert_values_are_recorded_on_request(terminal)
    assert not [path for path in root_view.HOME.rglob("*") if path.is_file() and PASSWORD.encode() in path.read_bytes()]


def check_worker_refuses_other_sockets():
    with socket.socket(socket.AF_UNIX) as other:
        other.bind("/srv/private/other.sock")
        other.listen()
        result = subprocess.run([root_view.QD, "redis-worker"], input=b"/srv/private/other.sock\n", capture_output=True, check=False)
        assert result.returncode == 1 and b"no Redis process" in result.stdout, result


def main():
    if not os.environ.get("REDIS_ISOLATED"):
        command = ["unshare", "-mnpf", "--mount-proc", "--kill-child", "sh", "-c", '"$@"; exit', "-", sys.executable, "-B", *sys.argv]
        os.execvpe("unshare", command, {**os.environ, "REDIS_ISOLATED": "1"})
    root_view.prepare()
    root_view.set_sudoers()
    checks = {name.removeprefix("check_"): check for name, check in globals().items() if name.startswith("check_")}
    # The checks mostly wait for their own servers.
    with ThreadPoolExecutor(3) as pool:
        results = {name: pool.submit(checks[name]) for name in sys.argv[1:] or checks}
    for name, result in results.items():
        print(f"{name}: {result.exception()!r}" if result.exception() else f"{name}: ok", flush=True)
    for result in results.values():
        result.result()


if __name__ == "__main__":
    main()
