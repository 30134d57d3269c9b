#!/usr/bin/env python3
"""Compares `qd host` with ps, atop, ss and df, on workloads in pid, mount and network namespaces of its own.

Counters are read by the peer before and after qd, whose value must lie between the two. Needs root.
"""
import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib import peers
from real.lib.session import QD, enter_home, until

Row = dict[str, Any]
MIB = 1 << 20
NOBODY = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"]
WORKER = """
import os, sys, threading, time
memory = b"x" * (64 << 20)
with open(sys.argv[1], "wb") as file:
    file.write(bytes(8 << 20))
    file.flush()
    os.fsync(file.fileno())
held = [open("/dev/null") for _ in range(40)]
for _ in range(3):
    threading.Thread(target=time.sleep, args=(600,), daemon=True).start()
while time.process_time() < 0.5:
    pass
print(flush=True)
time.sleep(600)
"""
failures: list[str] = []


def output(*command: str) -> str:
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True, timeout=120).stdout


def table(name: str, duration: str = "200ms") -> list[Row]:
    result = subprocess.run([QD, "host", name, "--json", "--duration", duration], capture_output=True, text=True, timeout=120)
    assert result.returncode == 0, result.stderr
    return json.loads(result.stdout)


def by(key: str, rows: list[Row]) -> dict[Any, Row]:
    return {row[key]: row for row in rows}


def report(what: str, agrees: bool, ours: object, theirs: object) -> None:
    print(f"{'ok  ' if agrees else 'FAIL'} {what}: qd {ours}, peer {theirs}")
    if not agrees:
        failures.append(what)


def same(what: str, ours: object, theirs: object) -> None:
    width = 70 if ours == theirs else None
    report(what, ours == theirs, str(ours)[:width], str(theirs)[:width])


def between(what: str, ours: float | None, first: float, second: float, slack: float = 0) -> None:
    agrees = ours is not None and min(first, second) - slack <= ours <= max(first, second) + slack
    report(what, agrees, ours, first if first == second else f"{first} to {second}")


def atop(label: str) -> list[list[str]]:
    """Returns the fields of atop's lines with this label, whose counters are totals since boot."""
    lines = output("env", "ATOPACCT=", "atop", "-Z", "-P", label, "1", "1").splitlines()
    return [line.split()[6:] for line in lines if line.startswith(label + " ")]


def bracket(peer: Callable[[], Any], ours: Callable[[], Any]) -> tuple[Any, Any, Any]:
    return peer(), ours(), peer()


def start(stack: ExitStack, *command: str) -> "subprocess.Popen[bytes]":
    process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
    stack.callback(process.kill)
    return process


def processes(stack: ExitStack) -> None:
    directory = stack.enter_context(tempfile.TemporaryDirectory(dir="/var/tmp"))
    worker = start(stack, "nice", "-n", "7", sys.executable, "-c", WORKER, f"{directory}/data")
    other_user = start(stack, *NOBODY, "sleep", "600")
    assert worker.stdout and worker.stdout.readline()
    for pid in (worker.pid, other_user.pid):
        assert until(lambda pid=pid: output("ps", "-o", "state=", "-p", str(pid)).strip() == "S")
    ours = by("pid", table("processes"))
    for pid in (worker.pid, other_user.pid):
        row = ours[pid]
        *fields, rss = output("ps", "-o", "comm=,ppid=,uid=,user:32=,state=,nice=,nlwp=,vsz=,rss=", "-p", str(pid)).split()
        mine = [row[key] for key in ("name", "ppid", "uid", "user", "state", "nice", "threads")] + [row["virtual_bytes"] // 1024]
        same(f"ps, {row['name']}", [str(value) for value in mine], fields)
        # The kernel keeps the counter in `stat` per CPU, and adds it up lazily.
        slack = MIB * max(os.cpu_count() or 1, 2)
        between(f"ps, resident memory of {row['name']}", row["rss_bytes"], int(rss) * 1024, int(rss) * 1024, slack)
        same(f"descriptors of {row['name']}", row["fds"], len(os.listdir(f"/proc/{pid}/fd")))
    same("ps, command", ours[other_user.pid]["command"], output("ps", "-o", "args=", "-p", str(other_user.pid)).strip())

    def line(label: str, pid: int) -> list[str]:
        return next(fields for fields in atop(label) if fields[0] == str(pid))

    def cpu_seconds(pid: int) -> float:
        _, _, _, hertz, user, system, *_ = line("PRC", pid)
        return (int(user) + int(system)) / int(hertz)

    seconds = cpu_seconds(worker.pid)
    between("atop, CPU time", ours[worker.pid]["cpu_seconds"], seconds, seconds, 0.03)
    same("atop, bytes written", ours[worker.pid]["write_bytes"], int(line("PRD", worker.pid)[8]) * 512)

    # The share that a spinning process gets varies, so the bounds follow from the time outside qd's interval.
    spinner = start(stack, "sh", "-c", "while :; do :; done")
    began = time.monotonic()
    before, row, after = bracket(lambda: cpu_seconds(spinner.pid), lambda: by("pid", table("processes", "3s"))[spinner.pid])
    outside = time.monotonic() - began - 3
    spinner.kill()
    used = after - before
    between("atop, CPU percent", row["cpu_percent"], round((used - outside) / 0.03), round(used / 0.03), 3)


def machine(_: ExitStack) -> None:
    def memory() -> list[int]:
        page, total, _, cache, buffers, *_ = (int(field) for field in atop("MEM")[0][:6])
        return [page * total, page * (cache + buffers)]

    before, ours, after = bracket(memory, lambda: by("resource", table("system")))
    same("atop, memory", ours["memory"]["total"], before[0])
    between("atop, page cache", ours["memory"]["details"]["cached_bytes"], before[1], after[1], max(before[0] / 20, 512 * MIB))
    before, ours, after = bracket(lambda: atop("CPL")[0], lambda: by("resource", table("system")))
    same("atop, CPUs", ours["cpu"]["total"], int(before[0]))
    between("atop, load over 15 minutes", ours["load"]["details"]["load15"], float(before[3]), float(after[3]), 0.1)
    if atop("PSI")[0][0] == "y":
        before, ours, after = bracket(lambda: atop("PSI")[0], lambda: by("resource", table("system")))
        for resource, field in (("cpu", 2), ("memory", 6), ("io", 14)):
            value = ours[f"{resource}_pressure"]["details"]["some_avg60_percent"]
            between(f"atop, {resource} pressure", value, float(before[field]), float(after[field]), 3.5)
    else:
        print("skipped pressure: the kernel has no PSI")

    before, ours, after = bracket(lambda: {fields[0]: fields for fields in atop("DSK")}, lambda: by("name", table("disks")))
    for name in before.keys() & after.keys():
        for key, field in (("read_bytes", 3), ("write_bytes", 5)):
            between(f"atop, {key} of {name}", ours.get(name, {}).get(key, 0), int(before[name][field]) * 512, int(after[name][field]) * 512)


def sockets(stack: ExitStack) -> None:
    listener = stack.enter_context(socket.create_server(("127.0.0.1", 8001), backlog=5))
    for size in range(4):
        stack.enter_context(socket.create_connection(("127.0.0.1", 8001))).sendall(bytes(100 * size))
    for _ in range(3):
        stack.enter_context(listener.accept()[0])
    stack.enter_context(socket.create_server(("127.0.0.1", 8002), backlog=77))
    socket.create_connection(("127.0.0.1", 8002)).close()
    if os.path.exists("/proc/net/if_inet6"):
        stack.enter_context(socket.create_server(("::", 8003), family=socket.AF_INET6))
    udp = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
    udp.bind(("0.0.0.0", 8004))
    udp.sendto(b"unread", ("127.0.0.1", 8004))
    unix = stack.enter_context(socket.socket(socket.AF_UNIX))
    unix.bind(os.path.abspath("api.sock"))
    unix.listen(9)

    def peer() -> list[str]:
        rows = []
        for line in (output("ss", "-Hantup") + output("ss", "-Hlnxp")).splitlines():
            protocol, state, received, sent, local, *rest = line.split()
            pid = line.partition("pid=")[2].partition(",")[0] or None
            remote = None if protocol == "u_str" or rest[0].endswith("*") else rest[0]
            state = {"ESTAB": "established", "UNCONN": "unconnected"}.get(state, state.lower().replace("-", ""))
            rows.append(f"{protocol.replace('u_str', 'unix')} {state} {local} {remote} {received} {sent} {pid}")
        return sorted(rows)

    def ours() -> list[str]:
        keys = ("protocol", "state", "local", "peer", "receive_queue", "send_queue", "pid")
        rows = [{**row, "state": row["state"].replace("-", "").replace("_", "")} for row in table("sockets")]
        return sorted(" ".join(str(row[key]) for key in keys) for row in rows)

    # Delayed acknowledgements change the queues for a moment.
    before, mine, after = until(lambda: (seen := bracket(peer, ours))[0] == seen[2] and seen)
    assert len(before) >= 13, before
    same(f"ss, {len(before)} sockets with state, addresses, queues and owner", mine, after)

    def loopback() -> list[str]:
        return next(fields for fields in atop("NET") if fields[0] == "lo")

    before, mine, after = bracket(loopback, lambda: by("name", table("interfaces"))["lo"])
    between("atop, bytes received", mine["rx_bytes"], int(before[2]), int(after[2]))
    between("atop, bytes sent", mine["tx_bytes"], int(before[4]), int(after[4]))


def filesystems(stack: ExitStack) -> None:
    point = os.path.abspath("a mount")
    os.mkdir(point)
    output("mount", "-t", "tmpfs", "-o", "size=10m,nr_inodes=100", "peers", point)
    stack.callback(output, "umount", point)
    for index in range(7):
        with open(f"{point}/{index}", "wb") as file:
            file.write(bytes(500_000))

    def df(path: str) -> list[int]:
        return [int(field) for field in output("df", "-B1", "--output=size,used,avail,itotal,iavail", path).split("\n")[1].split()]

    keys = ("size_bytes", "used_bytes", "available_bytes", "inodes_total", "inodes_free")
    before, ours, after = bracket(lambda: df("/"), lambda: by("mount_point", table("filesystems")))
    same("df, size, space and inodes", [ours[point][key] for key in keys], df(point))
    percent = int(output("df", "--output=pcent", point).split()[1].rstrip("%"))
    between("df, percent (rounded up)", ours[point]["used_percent"], percent - 1, percent)
    for index, key in enumerate(keys[:3]):
        between(f"df, {key} of /", ours["/"][key], before[index], after[index], before[0] / 100 if index else 0)


def main() -> None:
    if sys.argv[1:] != ["inside"]:
        missing = [program for program in ("atop", "ss", "ip", "ps", "df") if not shutil.which(program)]
        unshare = ["unshare", "-mnpf", "--kill-child", "--mount-proc"]
        if missing or subprocess.run([*unshare, "true"], capture_output=True).returncode:
            print(f"skipped: needs {' and '.join(missing) or 'root, for namespaces'}")
            return
        peers.require("atop")
        os.execvp("unshare", [*unshare, sys.executable, os.path.abspath(__file__), "inside"])
    enter_home()
    output("ip", "link", "set", "lo", "up")
    for compare in (processes, machine, sockets, filesystems):
        with ExitStack() as stack:
            compare(stack)
    if failures:
        sys.exit(f"qd disagrees on: {'; '.join(failures)}")


if __name__ == "__main__":
    main()
