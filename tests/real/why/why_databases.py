#!/usr/bin/env python3
"""Checks what `qd why` (binary: $QD) reads from real database servers. Needs root.

Usage: tests/real/why/why_databases.py [postgres|mariadb|redis|mysql|pgbouncer|memcached]…   (default: the first three)

mysql cannot run together with mariadb, nor pgbouncer with postgres: they use the same ports.

The servers, their ports and their files exist only in namespaces of this test.
"""

import concurrent.futures
import glob
import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib import mysqllib, postgreslib
from real.lib.harness import AS_NOBODY

QD = os.path.abspath(os.environ.get("QD", "target/release/qd"))
DATA = "/run"
LITERAL = "marmalade"
HOST, CONTAINER = "192.0.2.1", "192.0.2.2"
TIMEOUT = 120
SESSIONS = "select count(*) from information_schema.processlist"


def run(*command, check=True):
    done = subprocess.run(command, input="", stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=TIMEOUT)
    assert not (check and done.returncode), f"{command}: {done.stdout}"
    return done.stdout.strip()


def start(*command, text=""):
    """Starts a program whose input stays open after `text`."""
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, text=True)
    print(text, file=process.stdin, flush=True)
    return process


def until(expected, *command):
    deadline = time.monotonic() + TIMEOUT
    while (output := run(*command, check=False)) != expected:
        assert time.monotonic() < deadline, f"{command}: {output}"
        time.sleep(0.2)


def wait_for(label: str, check: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not check():
        assert time.monotonic() < deadline, f"timed out waiting for {label}"
        time.sleep(0.2)


def why(port: int, *phrases: str) -> None:
    """Investigates once, as a user does. The caller has waited until the server shows the symptom."""
    output = " ".join(run(QD, "why", f"127.0.0.1:{port}", check=False).split())
    assert LITERAL not in output, output
    assert all(phrase in output for phrase in phrases), f"{phrases} not in: {output}"


def start_postgres():
    server = postgreslib.initialize(postgreslib.debian_programs(), f"{DATA}/pg", "reject")
    with open(f"{DATA}/pg/pg_hba.conf", "a") as rules:
        print(f"host all all {CONTAINER}/32 trust", file=rules)
    start(*server)
    psql = (*AS_NOBODY, "psql", "-XAtq", "-h", DATA)
    until("", *psql, "postgres", "-c", "create database shop")
    return (*psql, "shop")


def postgres():
    psql = start_postgres()
    run(*psql, "-c", "create table items as select n as id, n::text as tag from generate_series(1, 50000) n; analyze")
    why(5432, "showed no lock queue")
    scan = start(*psql, text=f"select id from items where tag = '{LITERAL}' or md5(repeat(tag, 500)) = '' \\watch 0.2")
    until("t", *psql, "-c", "select n_live_tup >= 50000 and seq_tup_read >= 100000 from pg_stat_user_tables")
    why(5432, "scans the whole table items, which has no index on tag")
    scan.kill()
    until("1", *psql, "-c", "select count(*) from pg_stat_activity where backend_type = 'client backend'")
    holder = start(*psql, text=f"begin; update items set tag = $x${LITERAL}$x$ where id = 1;")
    until("1", *psql, "-c", "select count(*) from pg_stat_activity where state = 'idle in transaction' and backend_xid is not null")
    start(*psql, "-c", f"delete /* {LITERAL} */ from items where id = 1")
    until("1", *psql, "-c", "select count(*) from pg_stat_activity where wait_event_type = 'Lock' and now() - query_start > '1 s'")
    why(5432, "for a row lock", "holds it, idle in transaction", "delete from items where id = ?")
    holder.kill()
    lock_from_container(psql)


def lock_from_container(psql: tuple[str, ...]) -> None:
    """Checks that a client in another network namespace is named by its program, and not by its address."""
    for command in ("netns add client", "link add server type veth peer name eth0 netns client", f"address add {HOST}/24 dev server",
                    "link set server up", f"-n client address add {CONTAINER}/24 dev eth0", "-n client link set eth0 up"):
        run("ip", *command.split())
    until("1", *psql, "-c", "select count(*) from pg_stat_activity where backend_type = 'client backend'")
    address = f"host={HOST} dbname=shop application_name=backfill"
    holder = start("ip", "netns", "exec", "client", *AS_NOBODY, "psql", "-X", address, text="begin; lock table items;")
    until("1", *psql, "-c", "select count(*) from pg_stat_activity where state = 'idle in transaction' and query like 'lock%'")
    start(*psql, "-c", "select count(*) from items")
    until("1", *psql, "-c", "select count(*) from pg_stat_activity where wait_event_type = 'Lock' and now() - query_start > '1 s'")
    why(5432, "for a table lock: psql (backfill) holds it")
    holder.kill()


def start_mariadb(*settings):
    start(*mysqllib.initialize_mariadb(f"{DATA}/my"), f"--socket={DATA}/my.sock", *settings)
    client = ("mariadb", "--no-defaults", "-N", "-S", f"{DATA}/my.sock")
    until("", *client, "-e", "create database shop")
    return (*client, "shop")


def mariadb():
    client = start_mariadb("--innodb-lock-wait-timeout=600")
    run(*client, "-e", "create table items (id int primary key, tag text) select seq id, seq tag from seq_1_to_50000; analyze table items")
    check_innodb(client)


def check_innodb(client: tuple[str, ...]) -> None:
    why(3306, "showed no lock queue")
    scan = start(*client, text=f"select id from items where tag = \"{LITERAL}\" or md5(repeat(tag, 500)) = '';\n" * 600)
    until("1", *client, "-e", f"{SESSIONS} where info like 'select id from items%'")
    why(3306, "scans the whole table items, which has no index on tag")
    scan.kill()
    until("0", *client, "-e", f"{SESSIONS} where db = 'shop' and id <> connection_id()")
    holder = start(*client, text="begin; delete from items where id = 1;")
    until("1", *client, "-e", "select count(*) from information_schema.innodb_trx where trx_rows_modified")
    start(*client, "-e", f"update items set tag = '{LITERAL}' where id = 1")
    until("1", *client, "-e",
          f"{SESSIONS} join information_schema.innodb_trx on trx_mysql_thread_id = id where trx_state = 'LOCK WAIT' and time >= 2")
    why(3306, "for a row lock", "holds it, idle in transaction", "as the blocker")
    holder.kill()


def mysql() -> None:
    start(*mysqllib.initialize(f"{DATA}/my"), f"--socket={DATA}/my.sock", "--innodb-lock-wait-timeout=600", "--plugin-load=auth_socket.so")
    client = (mysqllib.CLIENT, "--no-defaults", "-N", "-S", f"{DATA}/my.sock", "shop")
    until("", *client[:-1], "-e", "create database shop")
    run(*client, "-e", "set cte_max_recursion_depth = 50000; create table items (id int primary key, tag text); insert into items "
        "with recursive s (n) as (select 1 union all select n + 1 from s where n < 50000) select n, n from s; analyze table items")
    check_innodb(client)

    # Ubuntu's package identifies root in this way.
    run(*client, "-e", "alter user root@localhost identified with auth_socket")
    holder = start(*client, text="begin; delete from items where id = 2;")
    until("0", *client, "-e", "set transaction isolation level read uncommitted; select count(*) from items where id = 2")
    waiter = start(*client, "-e", "alter table items add note text")
    until("1", *client, "-e", f"{SESSIONS} where state like '%metadata lock' and time >= 2")
    why(3306, "for a metadata lock", "holds it, idle in transaction", "as the blocker")
    holder.kill()
    assert waiter.wait(TIMEOUT) == 0
    run(*client, "-e", "change replication source to source_host = '127.0.0.1', source_port = 1, source_user = 'copy'; start replica")
    until("2003", *client, "-e", "select last_error_number from performance_schema.replication_connection_status")
    why(3306, "replication from 127.0.0.1", "fails with error 2003")
    run(*client, "-e", f"alter user root@localhost identified with caching_sha2_password by '{LITERAL}'")
    why(3306, "Access denied")


def pgbouncer() -> None:
    psql = start_postgres()
    start(*postgreslib.configure_pgbouncer(DATA))
    until("1", *psql, "-p6432", "-c", "select 1")
    why(6432, "showed no")
    for _ in range(3):
        start(*psql, "-p6432", text="begin;")
    # The columns start with the database, the user, the active clients and the waiting ones.
    console = (*psql[:-1], "-p6432", "-Upgbouncer", "pgbouncer")
    wait_for("a queue", lambda: "shop|nobody|1|2|" in run(*console, "-c", "show pools"))
    why(6432, "pool_size")


def memcached() -> None:
    start(*AS_NOBODY, "memcached", "-l", "127.0.0.1")
    wait_for("memcached", lambda: f":{11211:04X} 00000000:0000 0A" in Path("/proc/net/tcp").read_text())
    why(11211, "showed no refused item")
    with socket.create_connection(("127.0.0.1", 11211)) as client, concurrent.futures.ThreadPoolExecutor() as pool:
        result = pool.submit(why, 11211, "refuses items that are too large")
        while not concurrent.futures.wait([result], 0.2).done:
            client.sendall(f"set {LITERAL} 0 0 2000000\r\n".encode() + bytes(2_000_000) + b"\r\n")
            assert b"too large" in client.recv(100)
        result.result()


def redis():
    start(*AS_NOBODY, "redis-server", "--bind", "127.0.0.1", "--save", "")
    until("PONG", "redis-cli", "ping")
    run("redis-cli", "config", "resetstat")
    run(QD, "why", "--passive", "127.0.0.1:6379", check=False)
    assert "total_connections_received:1" in run("redis-cli", "info").split()
    why(6379, "showed no slow command")
    run("redis-cli", "client", "pause", "600000", "write")
    start("redis-cli", "set", LITERAL, LITERAL)
    wait_for("a blocked write", lambda: "blocked_clients:1" in run("redis-cli", "info", "clients").split())
    why(6379, "has paused all writes")
    run("redis-cli", "client", "unpause")
    run("redis-cli", "config", "set", "requirepass", LITERAL)
    why(6379, "requires a password")


def isolate():
    """Runs the script again as the first process of new namespaces, so that all servers end with it."""
    if os.getpid() != 1:
        os.execvp("unshare", ["unshare", "-pfnmi", "--mount-proc", "--kill-child", sys.executable, "-B", *sys.argv])
    path = [*sorted(glob.glob("/usr/lib/postgresql/*/bin"), reverse=True), "/usr/sbin", "/usr/bin"]
    os.environ.clear()
    os.environ.update(PATH=":".join(path), HOME=DATA, LANG="C.UTF-8")
    for directory in DATA, "/dev/shm", "/var/log":
        run("mount", "-t", "tmpfs", "none", directory)
    run("ip", "link", "set", "lo", "up")
    os.chdir(DATA)


if __name__ == "__main__":
    isolate()
    checks = {it.__name__: it for it in (postgres, mariadb, redis, mysql, pgbouncer, memcached)}
    with concurrent.futures.ThreadPoolExecutor() as pool:
        for name, result in [(it, pool.submit(checks[it])) for it in sys.argv[1:] or ("postgres", "mariadb", "redis")]:
            result.result()
            print(f"{name}: ok")
