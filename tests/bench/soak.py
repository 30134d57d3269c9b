#!/usr/bin/env python3
"""Keeps every kind of pane busy in one session, and checks that memory, descriptors and threads level off.

The session has an attached client. Its tabs are shown in turn, each pane must show newer data at every visit, and some panes are
opened a second time and closed. The first third of the run fills bounded buffers. The median of the last third must not exceed
that of the middle third by more than a small tolerance. Memory is only judged in a run of at least half an hour.
"""

import argparse
import contextlib
import itertools
import json
import os
import statistics
import sys
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from threading import Event
from typing import TextIO

from soaklib.loads import LOADS, Load
from soaklib.rig import Client, SessionError, Usage, isolate, tree_cpu_seconds, write

TICK_SECONDS = 2
TAB_SECONDS = 3
MAX_FAILED_VISITS = 5
REPORT_SECONDS = 120
# One visit in this many opens and closes a second pane. It is prime, so that every kind gets its turn.
DUPLICATE_INTERVAL = 7
# The growth that counts as level: an absolute amount plus a share of the middle third's median.
TOLERANCES = {"memory": (1.0, 0.01), "descriptors": (3, 0.0), "threads": (2, 0.0)}
# The panes' buffers and the allocator's arenas take about a third of this time to fill.
MIN_MEMORY_SECONDS = 1800


@dataclass
class Sample:
    second: float
    by_role: dict[str, Usage]


def open_loads(client: Client, names: Sequence[str], cleanup: contextlib.ExitStack) -> list[Load]:
    """Opens the selected panes that can run here, and prints the others."""
    loads = []
    for load in (load_type(client) for load_type in LOADS if not names or load_type.name in names):
        if obstacle := load.obstacle():
            print(f"left out: {load.name}: {obstacle}")
            continue
        load.prepare()
        cleanup.callback(load.close)
        load.open()
        load.fill()
        loads.append(load)
    print(f"open: {' '.join(load.name for load in loads)}", flush=True)
    return loads


def keep_busy(client: Client, loads: Sequence[Load], samples: list[Sample], log: TextIO, stop: Event) -> None:
    """At each tick, runs the loads and appends a sample to `samples` and `log`."""
    start = time.monotonic()
    while not stop.wait(TICK_SECONDS - time.monotonic() % TICK_SECONDS):
        for load in loads:
            load.tick_count += 1
            load.tick()
        samples.append(sample := Sample(round(time.monotonic() - start), client.usage()))
        if "server" not in sample.by_role:
            raise SessionError("the server has exited")
        print(json.dumps({"second": sample.second} | {role: vars(usage) for role, usage in sample.by_role.items()}), file=log, flush=True)


def visit(client: Client, load: Load, opens_duplicate: bool) -> None:
    client.act("go-to-tab-name", load.name)
    load.visit()
    load.check()
    if opens_duplicate and (options := load.duplicate_options()) is not None:
        client.open_tab("duplicate", load.kind, options, load.command)
        time.sleep(TAB_SECONDS)
        client.act("close-tab")


def median(samples: Sequence[Sample], resource: str, role: str | None = None) -> float:
    """Returns the median use of a resource by one kind of process, or by all."""
    return float(statistics.median(sum(getattr(usage, resource) for name, usage in sample.by_role.items() if role in (name, None))
                                   for sample in samples))


def judge(samples: Sequence[Sample]) -> bool:
    """Prints the medians of each third of the time, and returns whether the resources are level."""
    seconds = samples[-1].second if samples else 0
    thirds = [[sample for sample in samples if part < sample.second * 3 / seconds <= part + 1] for part in range(3)]
    if not seconds or not all(thirds):
        raise SessionError(f"cannot judge a run with only {len(samples)} samples")
    is_level = True
    print(f"{'':24}{'first':>9}{'middle':>9}{'last':>9}")
    for resource, (amount, share) in TOLERANCES.items():
        first, middle, last = (median(third, resource) for third in thirds)
        limit = middle * (1 + share) + amount
        if resource == "memory" and seconds < MIN_MEMORY_SECONDS:
            verdict = f"not judged: needs {MIN_MEMORY_SECONDS // 60} minutes"
        else:
            is_level &= last <= limit
            verdict = f"goal: at most {limit:.1f}, {'met' if last <= limit else 'MISSED'}"
        label = "private memory, MiB" if resource == "memory" else resource
        print(f"{label:24}{first:9.1f}{middle:9.1f}{last:9.1f}   {verdict}")
        for role in sorted({role for sample in samples for role in sample.by_role}):
            if any(values := [median(third, resource, role) for third in thirds]):
                print(f"  {role:22}" + "".join(f"{value:9.1f}" for value in values))
    return is_level


def soak(seconds: float, names: Sequence[str], log: TextIO) -> bool:
    samples: list[Sample] = []
    stop, failed_visits = Event(), 0
    with Client("soak") as client, contextlib.ExitStack() as cleanup, ThreadPoolExecutor(1) as pool:
        if not (loads := open_loads(client, names, cleanup)):
            raise SessionError("none of the selected panes can run here")
        start, start_cpu, reported = time.monotonic(), tree_cpu_seconds(os.getpid()), 0
        worker = pool.submit(keep_busy, client, loads, samples, log, stop)
        try:
            for count, load in enumerate(itertools.cycle(loads)):
                # A pane's second visit is the first that proves progress.
                if worker.done() or (time.monotonic() - start >= seconds + TICK_SECONDS and count >= 2 * len(loads)):
                    break
                try:
                    visit(client, load, count % DUPLICATE_INTERVAL == 0)
                except SessionError as error:
                    # One failed visit should not cost the measurements of a long run.
                    failed_visits += 1
                    if failed_visits > MAX_FAILED_VISITS:
                        raise
                    print(f"FAILED: {error}", flush=True)
                time.sleep(min(TAB_SECONDS, seconds / len(loads) / 3))
                if (recent := samples[reported:]) and recent[-1].second - recent[0].second >= REPORT_SECONDS - TICK_SECONDS:
                    reported += len(recent)
                    figures = ", ".join(f"{resource} {median(recent, resource):.1f}" for resource in TOLERANCES)
                    print(f"after {recent[-1].second / 60:.0f} min: {figures}", flush=True)
        except SessionError:
            # A pane stops showing progress when its load has failed, and that is the error to report.
            if not worker.done():
                raise
        finally:
            stop.set()
        worker.result()
        if failed := [pane for pane in json.loads(client.act("list-panes", "--json")) if pane["crashed"] or pane["exited"]]:
            raise SessionError(f"panes have stopped: {failed}")
        elapsed = time.monotonic() - start
        cpu = (tree_cpu_seconds(os.getpid()) - start_cpu) / elapsed
        print(f"{len(loads)} panes were live at {count - failed_visits} of {count} visits in {elapsed:.0f} s; "
              f"with the load they used {cpu:.1%} of a core")
    return judge(samples) and not failed_visits


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--full", action="store_true", help="run for an hour")
    parser.add_argument("--minutes", type=float, default=2, help="duration (default: 2)")
    parser.add_argument("--only", nargs="+", default=[], choices=[load.name for load in LOADS], help="panes to open (default: all)")
    parser.add_argument("--samples", default=os.devnull, help="file that receives each sample as a line of JSON")
    arguments = parser.parse_args()
    samples_path = os.path.abspath(arguments.samples)
    isolate()
    # Small limits, which the load reaches early.
    write("xdg/quarterdeck/config.kdl", 'recorder_size "16MiB"\nscroll_buffer_size 200\n')
    try:
        with open(samples_path, "w") as log:
            sys.exit(0 if soak(3600 if arguments.full else arguments.minutes * 60, arguments.only, log) else 1)
    except SessionError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
