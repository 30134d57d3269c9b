#!/usr/bin/env python3
"""The faults of host_faults.py, one per process: host_workloads.py NAME DIRECTORY

A workload prints a line once its fault is present, and then runs until it is killed or its parent ends.
"""
import contextlib
import ctypes
import itertools
import os
import resource
import select
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable

MIB = 1 << 20
PR_SET_PDEATHSIG = 1


def ready() -> None:
    print("ready", flush=True)


def hold() -> None:
    ready()
    signal.pause()


def spin(_directory: str) -> None:
    ready()
    while True:
        pass


def leak_memory(_directory: str) -> None:
    """Leaks 1 MiB a second until a line arrives on stdin, and then without a pause."""
    ready()
    blocks = []
    while True:
        blocks.append(b"x" * (MIB // 4))
        select.select([sys.stdin], [], [], 0.25)


def fill_space(directory: str) -> None:
    with open(f"{directory}/data", "wb", buffering=0) as file:
        with contextlib.suppress(OSError):
            while True:
                file.write(bytes(MIB))
        hold()


def fill_inodes(directory: str) -> None:
    with contextlib.suppress(OSError):
        for number in itertools.count():
            open(f"{directory}/{number}", "x").close()
    hold()


def hold_deleted_file(directory: str) -> None:
    with open(f"{directory}/log", "wb", buffering=0) as file:
        file.write(bytes(50 * MIB))
        os.unlink(file.name)
        hold()


def leak_descriptors(_directory: str) -> None:
    resource.setrlimit(resource.RLIMIT_NOFILE, (4096, 4096))
    ready()
    for _ in range(3400):
        os.open("/dev/null", os.O_RDONLY)
        time.sleep(0.2)


def overflow_listener(_directory: str) -> None:
    with socket.create_server(("127.0.0.1", 0), backlog=1) as listener:
        clients = [socket.socket() for _ in range(8)]
        for client in clients:
            client.setblocking(False)
            client.connect_ex(listener.getsockname())
        hold()


def restart_crashing_program(directory: str) -> None:
    """Supervises a program named after the directory, and lists its pids in ~/crash.pids."""
    program = f"{directory}/{os.path.basename(directory)}"
    os.symlink("/bin/sh", program)
    ready()
    while True:
        subprocess.run([program, "-c", 'echo $$ >> ~/crash.pids; sleep 0.2; exit 3'], check=False)
        time.sleep(0.3)


def write_heavily(directory: str) -> None:
    """Writes about 50 MiB a second to the page cache, and removes each file before it needs to reach the disk."""
    ready()
    while True:
        with open(f"{directory}/data", "wb") as file:
            file.write(bytes(5 * MIB))
        os.unlink(file.name)
        time.sleep(0.1)


def behave(directory: str) -> None:
    """Does what resembles the faults: fails in conditions, restarts successful commands and keeps a small log open."""
    with open(f"{directory}/bystander.log", "a", buffering=1) as log:
        print("started", file=log)
        ready()
        while True:
            subprocess.run(["grep", "-q", "absent", "/dev/null"], check=False)
            subprocess.run(["sleep", "0.5"], check=True)


WORKLOADS: list[Callable[[str], None]] = [
    spin, leak_memory, fill_space, fill_inodes, hold_deleted_file, leak_descriptors, overflow_listener,
    restart_crashing_program, write_heavily, behave,
]

if __name__ == "__main__":
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
    # The parent sends a line once it has moved this process into its cgroup.
    if os.read(0, 1):
        next(workload for workload in WORKLOADS if workload.__name__ == sys.argv[1])(sys.argv[2])
