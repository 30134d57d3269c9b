#!/usr/bin/env python3
"""Causes faults in containers of Docker, Podman and qd, and checks that the findings name them and lead to their logs."""
import json

from containerlib import QD, Checks, Docker, Podman, Registry, build_image, isolate, run, wait_for
from session import Session, qd

SPIN = ("sh", "-c", "echo spinning in $HOSTNAME; while :; do :; done")
THROTTLED = ("-d", "--network", "none", "--cpus", "0.05")


def summaries() -> set[str]:
    return {finding["summary"] for finding in json.loads(run(QD, "host", "findings", "--json").stdout)}


def main() -> None:
    isolate("podman", "dockerd", "docker", "docker-registry", "skopeo", "umoci", "runc", "tmux", needs_runtime=True)
    checks = Checks()
    image = Registry().push(build_image("busybox"))
    docker, podman = Docker(), Podman()
    for name, client in (("in-docker", docker), ("in-podman", podman)):
        client.pull(image)
        client("run", *THROTTLED, "--name", name, "--hostname", name, image, *SPIN)
    run(QD, "container", "run", *THROTTLED, "--plain-http", "--name", "in-qd", "--hostname", "in-qd", image, *SPIN)
    for name in ("in-docker", "in-podman", "in-qd"):
        start = f"container {name} is CPU-throttled"
        checks.check(start, wait_for(start, lambda start=start: any(s.startswith(start) for s in summaries())))

    with Session() as session:
        qd("-s", session.name, "action", "new-tab", "--kind", "host")
        session.wait("container in-qd is CPU-throttled")
        qd("-s", session.name, "action", "new-tab", "--kind", "host", "--arg", "filter=in-qd")
        session.wait("container in-qd")
        session.keys("l")
        session.wait("spinning in in-qd")
        qd("-s", session.name, "action", "new-tab", "--kind", "host", "--arg", "filter=in-qd")
        session.wait("container in-qd is")
        session.keys("O")
        session.wait("running")
        checks.check("a finding leads to its container and its log", "in-qd" in session.screen())

        # The name must outlast the container.
        qd("-s", session.name, "action", "new-tab", "--kind", "host")
        docker("run", "--rm", "--name", "greedy", "--network", "none", "--memory", "16m", "--memory-swap", "16m", image,
               "sh", "-c", "sleep 3; tail /dev/zero; sleep 3", check=False)
        session.wait("OOM kill: container greedy ran out of memory")
        docker("run", "-d", "--name", "crashing", "--network", "none", "--restart", "always", image, "sh", "-c", "sleep 1.5; exit 3")
        session.wait(r"\(container crashing\)")
        checks.check("an OOM kill and a crash loop name their containers", "container greedy" in session.screen())
    checks.finish("host-containers")


if __name__ == "__main__":
    main()
