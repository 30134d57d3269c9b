#!/usr/bin/env python3
"""Durable 1 KiB puts on three nodes, `qd kv` beside etcd, each figure on a fresh cluster; and the cost of an idle cluster.

CPU and bytes are the servers' own counters in /proc, read after the servers were stopped with SIGTERM, so that writes
which a server puts off are counted too.
"""

import argparse
import json
import os
import shutil
import statistics
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1]))
from real.kv.kvlib import SECRET, WORK, Etcd, ok, replicated_on, serve, until


def etcd():
    cluster = Etcd(3)
    leader = until("a leader", cluster.leader)
    # Stopped first, the leader hands over at once; stopped last, it waits for a successor that never comes.
    cluster.members.insert(0, cluster.members.pop(cluster.urls.index(leader)))
    return cluster.members, leader, ["--etcd", leader]


def one_process():
    server = serve(tempfile.mkdtemp(dir=WORK))
    ok(server.address, "put", "ready", "1")
    return [server], server.address, []


def three_processes():
    servers = []
    for node in (1, 2, 3):
        join = ["--join", servers[0].address] if servers else []
        servers.append(serve(tempfile.mkdtemp(dir=WORK), "--node", node, "--secret", SECRET, *join))
    until("three voters", lambda: replicated_on((1, 2, 3), servers[0].address))
    return servers, servers[0].address, []


def counter(process, file, name):
    return int(Path(f"/proc/{process.pid}/{file}").read_text().split(f"\n{name}:")[1].split()[0])


def cpu_seconds(processes):
    fields = [Path(f"/proc/{p.pid}/stat").read_text().rsplit(")")[-1].split() for p in processes]
    return sum(int(f[11]) + int(f[12]) for f in fields) / os.sysconf("SC_CLK_TCK")


def written(processes):
    return sum(counter(p, "io", "write_bytes") for p in processes)


def measure(start, clients, seconds):
    servers, address, flags = start()
    before = cpu_seconds(servers), written(servers)
    result = json.loads(ok(address, "bench", "--json", "--clients", clients, "--time", f"{seconds}s", *flags))
    assert result["errors"] == 0, result
    for server in servers:
        server.terminate()
        os.waitid(os.P_PID, server.pid, os.WEXITED | os.WNOWAIT)
    puts = result["ops_per_second"] * seconds
    cpu, size = (cpu_seconds(servers) - before[0]) / puts, (written(servers) - before[1]) / puts
    for directory in filter(Path.is_dir, WORK.iterdir()):
        shutil.rmtree(directory)
    os.sync()
    return result["ops_per_second"], result["p50_ms"], result["p99_ms"], cpu * 1e6, size / 1024


def idle(systems, seconds):
    clusters = {start.__name__: start()[0] for start in systems}
    before = {name: cpu_seconds(servers) for name, servers in clusters.items()}
    time.sleep(seconds)
    for name, servers in clusters.items():
        share = (cpu_seconds(servers) - before[name]) / seconds
        resident = sum(counter(p, "status", "VmRSS") for p in servers) * 1024
        print(f"idle {name}: {share:.2%} of a core, {resident / 1e6:.1f} MB resident")


SYSTEMS = {start.__name__: start for start in (etcd, one_process, three_processes)}
parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--seconds", type=int, default=10)
parser.add_argument("--rounds", type=int, default=3, help="figures are medians of so many turns")
parser.add_argument("--clients", type=int, nargs="+", default=[1, 32, 256])
parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=list(SYSTEMS))
parser.add_argument("--idle", action="store_true", help="measure idle clusters instead")
args = parser.parse_args()
chosen = [SYSTEMS[name] for name in args.systems]
if args.idle:
    idle(chosen, args.seconds)
else:
    print("| clients | system | puts/s | p50 ms | p99 ms | CPU µs/put | KiB written/put |")
    for count in args.clients:
        rounds = [[measure(system, count, args.seconds) for system in chosen] for _ in range(args.rounds)]
        for name, runs in zip(args.systems, zip(*rounds)):
            print("| {} | {} | {:,.0f} | {:.2f} | {:.1f} | {:,.0f} | {:.1f} |".format(count, name, *map(statistics.median, zip(*runs))))
