#!/usr/bin/env python3
"""Compares the CPU time of the pane of `qd db` with that of pg_activity, and of their backends: database.py [--full]   (as root)

Both refresh each second in a terminal of 120x40, and take turns on a local PostgreSQL with 250 active and 250 idle sessions.
Then a table stands in for pg_stat_activity, and qd reads 500 and 5,000 sessions from it. Each figure is the median of the rounds.
"""

import contextlib
import os
import re
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from real.database.serverlib import DATA, Postgres
from real.lib import postgreslib, screen
from real.lib.harness import QD, isolate, run, wait_for

ROUNDS, SECONDS = (5, 30) if "--full" in sys.argv else (2, 10)
WARM_UP_SECONDS = 3
SESSIONS, MANY_SESSIONS = 500, 5000
CPU_GOAL, SERVER_GOAL, GROWTH_GOAL = 0.2, 1.0, 10.0
COMMANDS = {"qd": f"{QD} db 5432", "pg_activity": f"pg_activity --refresh 1 -h {DATA} -U root -d postgres"}
# At this width pg_activity shows a session's client, but not its statement.
LISTED = "pgbench|pg_sleep"
# The low bits of a clock's ID that select the scheduler's time of a whole process, as clock_getcpuclockid(3) returns it.
CPUCLOCK_SCHED = 2
STAND_IN = """
    set allow_system_table_mods = on;
    create table public.simulated as select * from pg_stat_activity limit 0;
    alter view pg_catalog.pg_stat_activity rename to real_activity;
    create view pg_catalog.pg_stat_activity as select * from real_activity union all select * from public.simulated"""
SIMULATED_SESSIONS = """
    truncate public.simulated;
    insert into public.simulated (pid, datname, usename, application_name, client_addr, client_port, backend_start, xact_start, query_start,
        state_change, wait_event_type, wait_event, state, query, backend_type)
    select 1000000 + n, 'shop', 'app', 'pgbench' || n % 10, '127.0.0.1', 10000 + n, now(), case when is_active then now() end, now(), now(),
        case when is_active then 'Timeout' else 'Client' end, case when is_active then 'PgSleep' else 'ClientRead' end,
        case when is_active then 'active' else 'idle' end, 'select pg_sleep(' || n || ') from items' || n % 50, 'client backend'
    from generate_series(1, {count}) n, lateral (select n % 2 = 0 as is_active) kind"""


@dataclass
class Cost:
    """Shares of one core."""

    tool: float
    backend: float


def cpu_seconds(pid: int) -> float:
    """Returns the CPU time of a process, with that of its threads and children that have ended."""
    children = sum(map(int, Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[13:15]))
    return time.clock_gettime(~pid << 3 | CPUCLOCK_SCHED) + children / os.sysconf("SC_CLK_TCK")


def tool_processes(name: str) -> list[int]:
    """Returns the processes of this PID namespace that have the tool's environment, other than its terminal."""
    pids = []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if f"BENCHMARKED={name}".encode() in (process / "environ").read_bytes().split(b"\0"):
                pids.append(int(process.name))
    return pids


def measure(server: Postgres, name: str) -> Cost:
    terminal = screen.start(Path.cwd(), f"BENCHMARKED={name} {COMMANDS[name]}")
    terminal.wait(LISTED, 60)
    time.sleep(WARM_UP_SECONDS)
    backends = [int(pid) for pid in server.sql(f"select pid from pg_stat_activity where application_name = '{name}'").split()]
    groups = tool_processes(name), backends
    assert all(groups), groups
    before = [sum(map(cpu_seconds, pids)) for pids in groups]
    time.sleep(SECONDS)
    cost = Cost(*((sum(map(cpu_seconds, pids)) - start) / SECONDS for pids, start in zip(groups, before, strict=True)))
    assert re.search(LISTED, terminal.screen()), terminal.screen()
    terminal.keys("q")
    wait_for(f"the end of {name}", lambda: not tool_processes(name))
    terminal.tmux("kill-server")
    return cost


def median(costs: list[Cost]) -> Cost:
    return Cost(statistics.median(cost.tool for cost in costs), statistics.median(cost.backend for cost in costs))


@contextlib.contextmanager
def sessions(server: Postgres, script: str, state: str) -> Iterator[None]:
    """Holds half of the sessions in a state, with a script of pgbench."""
    Path(f"{state}.sql").write_text(script)
    command = [str(server.programs / "pgbench"), "-n", f"--client={SESSIONS // 2}", f"--file={state}.sql", "-h127.0.0.1", "-Uapp", "shop"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as clients:
        try:
            server.wait_until(f"select count(*) from pg_stat_activity where usename = 'app' and state = '{state}' and query <> ''",
                              str(SESSIONS // 2))
            yield
        finally:
            clients.kill()


def report(what: str, ratio: float, goal: float) -> None:
    print(f"{what}: {ratio:.2f} x; the goal of {goal:g} x is {'met' if ratio <= goal else 'MISSED'}")


def compare_with_pg_activity(server: Postgres) -> None:
    costs: dict[str, list[Cost]] = {name: [] for name in COMMANDS}
    # pgbench's pause overflows at 2^31 microseconds.
    with sessions(server, "select pg_sleep(3600);", "active"), sessions(server, "select 1;\n\\sleep 2000 s\n", "idle"):
        for _ in range(ROUNDS):
            for name in COMMANDS:
                costs[name].append(measure(server, name))
        assert server.count_sessions("app") == SESSIONS
    ours, peer = median(costs["qd"]), median(costs["pg_activity"])
    for name, cost in ("qd", ours), ("pg_activity", peer):
        print(f"{name:12} {cost.tool:7.2%} of a core, its backend {cost.backend:7.2%}")
    report(f"CPU with {SESSIONS} sessions", ours.tool / peer.tool, CPU_GOAL)
    report("load on the server", ours.backend / peer.backend, SERVER_GOAL)


def compare_sizes(server: Postgres) -> None:
    server.end_clients()
    server.daemon.stop()
    server = Postgres(server.programs, [*server.daemon.command, f"--max-connections={2 * MANY_SESSIONS}"], server.port)
    run(*server.admin_command("postgres"), STAND_IN)
    costs: dict[int, list[Cost]] = {SESSIONS: [], MANY_SESSIONS: []}
    for _ in range(ROUNDS // 2):
        for count, measured in costs.items():
            run(*server.admin_command("postgres"), SIMULATED_SESSIONS.format(count=count))
            measured.append(measure(server, "qd"))
    few, many = median(costs[SESSIONS]), median(costs[MANY_SESSIONS])
    print(f"qd with {SESSIONS} simulated sessions {few.tool:.2%} of a core, with {MANY_SESSIONS} {many.tool:.2%}")
    report(f"CPU with {MANY_SESSIONS} simulated sessions", many.tool / few.tool, GROWTH_GOAL)


def main() -> None:
    isolate("pg_activity", "setpriv", "tmux")
    server = Postgres.create(postgreslib.debian_programs(), None, 2 * SESSIONS)
    server.sql("create role root login superuser")
    # pgbench logs in one session at a time, which takes long with SCRAM.
    (DATA / "primary/pg_hba.conf").write_text("local all all peer\nhost all app all trust\n")
    server.sql("select pg_reload_conf()")
    compare_with_pg_activity(server)
    compare_sizes(server)


if __name__ == "__main__":
    main()
