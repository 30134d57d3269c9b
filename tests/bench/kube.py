#!/usr/bin/env python3
"""Measures the Kubernetes pane beside k9s, both showing the same pods in tmux. Exits with 1 if a ratio is above 0.5."""
import argparse
import ctypes
import os
import sys
import time
from collections.abc import Callable
from pathlib import Path

sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)) + "/..")
from real.kube import kubelib  # noqa: E402
from real.lib.containerlib import QD, run, wait_for  # noqa: E402

MAX_RATIO = 0.5


def tmux(*arguments: str) -> str:
    return run("tmux", "-u", "-S", "tmux", *arguments).stdout


def processes(program: str) -> list[int]:
    """Returns the processes of an executable. The script's PID namespace has only those that it started."""
    pids = (path for path in Path("/proc").glob("[0-9]*") if (path / "exe").exists())
    return [int(path.name) for path in pids if os.path.basename(os.readlink(path / "exe")) == program]


def cpu_seconds(pid: int) -> float:
    """Returns the CPU time of a process, including its ended threads."""
    clock = ctypes.c_int()
    assert ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)) == 0
    return time.clock_gettime(clock.value)


def megabytes(pid: int, file: str, name: str) -> float:
    lines = Path(f"/proc/{pid}/{file}").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(f"{name}:")) / 1024


def pod(index: int) -> kubelib.Object:
    """Returns a pod with the labels, environment and resources of a typical service."""
    resources = {"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": "256Mi"}}
    env = [{"name": f"SETTING_{number}", "value": f"value-{number}"} for number in range(8)]
    container = {"name": "app", "image": "example.test/app:1", "env": env, "resources": resources, "ports": [{"containerPort": 8080}]}
    result = kubelib.pod(f"web-{index:05}", containers=[container])
    result["metadata"]["labels"] = {"app": f"service-{index % 50}", "tier": "web", "pod-template-hash": "5d4f8c7b9"}
    return result


def churn(cluster: kubelib.Cluster, pods: int, seconds: float, rate: float) -> None:
    """Restarts containers at `rate` per second. Every tenth change replaces a pod instead."""
    start = time.monotonic()
    for step in range(int(seconds * rate)):
        time.sleep(max(0.0, start + step / rate - time.monotonic()))
        index = step * 37 % pods
        path = f"/api/v1/namespaces/default/pods/web-{index:05}"
        if step % 10 == 9:
            cluster.call("DELETE", path)
            cluster.create([pod(index)])
        else:
            container = {"name": "app", "image": "x", "imageID": "", "ready": True, "restartCount": step, "state": {"running": {}}}
            cluster.call("PATCH", f"{path}/status", {"status": {"phase": "Running", "containerStatuses": [container]}})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--pods", type=int, default=5000, help="number of pods (default: 5000)")
    parser.add_argument("--seconds", type=float, default=30, help="length of each phase (default: 30)")
    parser.add_argument("--rate", type=float, default=20, help="changes per second under churn (default: 20)")
    args = parser.parse_args()
    kubelib.isolate("tmux", "k9s")
    Path("xdg/k9s").mkdir()
    Path("xdg/k9s/config.yaml").write_text("k9s:\n  skipLatestRevCheck: true\n")
    Path("kube.kdl").write_text('layout {\n    pane kind="kube"\n}\n')
    with kubelib.Cluster() as cluster:
        cluster.create(pod(index) for index in range(args.pods))
        os.environ["KUBECONFIG"] = str(cluster.admin)
        commands = {
            "qd": [QD, "--session", "bench", "--layout", "./kube.kdl"],
            "k9s": ["k9s", "--splashless", "-n", "default", "-c", "pods"],
        }
        for name, command in commands.items():
            tmux("new", "-d", "-s", name, "-x", "200", "-y", "60", *command)

        def wait_for_count(count: int) -> None:
            wait_for(f"{count} pods in qd", lambda: f" {count:,} pods" in tmux("capture-pane", "-p", "-t", "qd:"))
            wait_for(f"{count} pods in k9s", lambda: f"[{count}]" in tmux("capture-pane", "-p", "-t", "k9s:").replace(",", ""))

        wait_for_count(args.pods)
        pids = {"qd": processes(os.path.basename(QD)), "k9s": processes("k9s")}
        ratios: list[float] = []

        def total(measure: Callable[[int], float]) -> list[float]:
            return [sum(map(measure, pids[name])) for name in commands]

        def report(label: str, own: float, peer: float) -> None:
            ratios.append(own / peer)
            print(f"{label:<28}{own:>9.2f}{peer:>9.2f}{own / peer:>8.2f}", flush=True)

        def phase(label: str, work: Callable[[], None]) -> None:
            before, start = total(cpu_seconds), time.monotonic()
            work()
            elapsed = time.monotonic() - start
            report(f"CPU {label}, %", *((new - old) / elapsed * 100 for old, new in zip(before, total(cpu_seconds), strict=True)))
            report(f"memory {label}, MB PSS", *total(lambda pid: megabytes(pid, "smaps_rollup", "Pss")))

        print(f"{args.pods} pods, {args.rate:g} changes/s; qd is the sum of its {len(pids['qd'])} processes")
        print(f"{'':<28}{'qd':>9}{'k9s':>9}{'ratio':>8}")
        report("CPU to load, s", *total(cpu_seconds))
        time.sleep(3)
        phase("at rest", lambda: time.sleep(args.seconds))
        phase("in churn", lambda: churn(cluster, args.pods, args.seconds, args.rate))
        # Both must still be following the cluster.
        cluster.create([pod(args.pods)])
        wait_for_count(args.pods + 1)
    print(f"worst ratio {max(ratios):.2f}, target at most {MAX_RATIO}")
    sys.exit(max(ratios) > MAX_RATIO)


if __name__ == "__main__":
    main()
