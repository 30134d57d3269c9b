#!/usr/bin/env python3
"""Measures cached WASI pods: pod.py [ROUNDS]

The goals are a start in under 10 ms, also of a new process, and under 5 MB for each added pod. The program is
C with wasi-libc, and the peer is the same program as a native process. Needs clang and wasi-libc.
"""
import contextlib
import json
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import IO

QD = os.path.abspath(os.environ.get("QD", "target/release/qd"))
START_GOAL_MS, MEMORY_GOAL_MB, PODS = 10, 5, 100
PROGRAM = r"""
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>
static double now(void) {
    struct timespec t;
    clock_gettime(CLOCK_REALTIME, &t);
    return t.tv_sec * 1e3 + t.tv_nsec / 1e6;
}
int main(int argc, char **argv) {
    if (!strcmp(argv[1], "loop")) for (;;);
    if (!strcmp(argv[1], "leak")) for (usleep(200000);;) memset(malloc(1 << 20), 1, 1 << 20);
    if (!strcmp(argv[1], "tick")) for (int i = 0; i < 300; i++) {
        double before = now();
        usleep(5000);
        printf("%f\n", now() - before - 5);
    }
    else printf("%f\n", now());
    fflush(stdout);
    if (!strcmp(argv[1], "sleep")) sleep(3600);
}
"""


def manifest(modes: list[str], init: int = 0) -> list[str]:
    """Writes a pod for each mode, each with `init` init containers that print the time, and returns the command."""
    def container(name: str, mode: str) -> dict[str, object]:
        return {"name": name, "image": "app.wasm", "args": [mode]}

    pods = [{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": f"p{index}"},
             "spec": {"restartPolicy": "Never", "containers": [container("main", mode)],
                      "initContainers": [container(f"i{n}", "time") for n in range(init)]}} for index, mode in enumerate(modes)]
    Path("pods.json").write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": pods}))
    return [QD, "pod", "run", "--headless", "pods.json"]


@contextlib.contextmanager
def running(command: list[str]) -> Iterator[tuple[int, IO[str]]]:
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as process:
        assert process.stdout
        try:
            yield process.pid, process.stdout
        finally:
            process.terminate()


def numbers(output: IO[str], count: int) -> list[float]:
    return [float(output.readline().split()[-1]) for _ in range(count)]


def milliseconds_to_lines(command: list[str], lines: int) -> float:
    started = time.perf_counter()
    with running(command) as (_, output):
        assert all(output.readline() for _ in range(lines)), f"{command} ended early"
        return (time.perf_counter() - started) * 1000


def pss_megabytes(pods: int) -> float:
    with running(manifest(["sleep"] * pods)) as (pid, output):
        numbers(output, pods)
        return int(re.findall(r"(?m)^Pss: +(\d+)", Path(f"/proc/{pid}/smaps_rollup").read_text())[0]) * 1024 / 1e6


def measure(rounds: int) -> bool:
    def median_start(command: list[str], lines: int = 1, repeats: int = rounds) -> float:
        return statistics.median(milliseconds_to_lines(command, lines) for _ in range(repeats))

    first = median_start(manifest(["time"]), repeats=1)
    process, native = median_start(manifest(["time"])), median_start(["./app", "time"])
    print(f"first start, compiling        {first:7.2f} ms")
    print(f"new process to first output   {process:7.2f} ms, {process / native:.1f} times the native program's {native:.2f} ms")
    startup = median_start([QD, "--version"])
    print(f"  less qd --version's {startup:5.2f}   {process - startup:7.2f} ms")
    added = (median_start(manifest(["sleep"] * (PODS + 1)), PODS + 1, 5) - process) / PODS
    print(f"each of {PODS} added pods        {added:7.2f} ms, {added / native:.1f} times the native program's")
    with running(manifest(["time"], init=50)) as (_, output):
        times = numbers(output, 51)
    serial = statistics.median(after - before for before, after in zip(times, times[1:], strict=False))
    print(f"one container to the next     {serial:7.2f} ms")
    base = pss_megabytes(1)
    memory = (pss_megabytes(PODS + 1) - base) / PODS
    print(f"PSS per added sleeping pod    {memory:7.2f} MB ({base:.1f} MB with one pod)")
    loops = len(os.sched_getaffinity(0))
    for label, neighbours in (("alone", []), (f"beside {loops} loops and a pod that is OOMKilled", ["loop"] * loops + ["leak"])):
        with running(manifest(["tick", *neighbours])) as (_, output):
            late = sorted(numbers(output, 300))
        print(f"lateness of a 5 ms sleep      {late[150]:7.2f} ms median, {late[296]:.2f} ms p99, {label}")
    print(f"goals: a start in under {START_GOAL_MS} ms, and under {MEMORY_GOAL_MB} MB per pod")
    return max(process, added, serial) < START_GOAL_MS and memory < MEMORY_GOAL_MB


def main() -> None:
    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        os.environ["XDG_CACHE_HOME"] = directory
        Path("app.c").write_text(PROGRAM)
        subprocess.run(["clang", "--target=wasm32-wasi", "app.c", "-o", "app.wasm"], check=True)
        subprocess.run(["clang", "app.c", "-o", "app"], check=True)
        sys.exit(not measure(int(sys.argv[1]) if sys.argv[1:] else 50))


if __name__ == "__main__":
    main()
