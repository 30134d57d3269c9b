#!/usr/bin/env python3
"""The `kubernetes_logs` source with a real API server and a private /var/log/pods, which this script writes as a kubelet would.

It runs as Vector's Helm chart does: with a service account that may only list and watch, and the node's name in the environment.
The matrix of kubeconfigs.py shares the cluster.
"""
import json
import os
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections import Counter
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.kube import kubeconfigs
from real.kube import kubelib
from real.lib.containerlib import QD, Checks, run, wait_for

RESTARTS = 20 if "--full" in sys.argv else 4
ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
EXCLUDE = {"vector.dev/exclude": "true"}


def append(path: Path, *records: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    now = datetime.now(timezone.utc).strftime("%Y-%m-%dT%H:%M:%S.%f000Z")
    with path.open("a") as file:
        file.write("".join(f"{now} {record}\n" for record in records))


def create_pod(cluster: kubelib.Cluster, name: str, namespace: str = "default", node: str = "n1", **metadata: Any) -> Path:
    """Creates a pod whose container has logged its name, and returns the log file."""
    pod = kubelib.pod(name, namespace, nodeName=node)
    pod["metadata"].update(metadata)
    uid = cluster.create([pod])[0]["metadata"]["uid"]
    log = Path(f"/var/log/pods/{namespace}_{name}_{uid}/app/0.log")
    append(log, f"stdout F {name}")
    return log


class Agent:
    """`qd logs run`, with its events in NAME.json."""

    def __init__(self, name: str, env: dict[str, str], **options: object) -> None:
        self.name, self.env, self.output = name, {**os.environ, **env}, Path(f"{name}.json")
        self.output.touch()
        Path(f"{name}.yaml").write_text(json.dumps({
            "data_dir": os.path.abspath(name),
            "sources": {"pods": {"type": "kubernetes_logs", **options}},
            "sinks": {"out": {"type": "file", "inputs": ["pods"], "path": str(self.output.absolute()), "encoding": {"codec": "json"}}},
        }))
        os.mkdir(name)
        self.start()

    def start(self) -> None:
        with open(f"{self.name}.log", "a") as log:
            self.process = subprocess.Popen([QD, "logs", "run", "-c", f"{self.name}.yaml"], env=self.env, stdout=log, stderr=log)

    def stop(self, signal_number: int = signal.SIGTERM) -> int:
        self.process.send_signal(signal_number)
        return self.process.wait(120)

    def log(self) -> str:
        if self.process.poll() is not None:
            sys.exit(f"qd exited:\n{Path(f'{self.name}.log').read_text()[-3000:]}")
        return Path(f"{self.name}.log").read_text()

    def events(self) -> list[dict[str, Any]]:
        return [json.loads(line) for line in self.output.read_text().split("\n")[:-1]]

    def messages(self) -> list[str]:
        return [event["message"] for event in self.events()]

    def event(self, message: str) -> dict[str, Any]:
        wait_for(f"the message {message}", lambda: self.log() is not None and f'"message":"{message}"' in self.output.read_text())
        return wait_for(message, lambda: next((event for event in self.events() if event["message"] == message), None))


class Writer(threading.Thread):
    """Writes numbered messages, each third one in two records, and rotates the file as the kubelet does."""

    def __init__(self, log: Path) -> None:
        super().__init__(daemon=True)
        self.log, self.count, self.done = log, 0, threading.Event()
        self.start()

    def run(self) -> None:
        while not self.done.is_set():
            if self.count % 3:
                append(self.log, f"stdout F line-{self.count}")
            else:
                append(self.log, "stdout P line-")
                time.sleep(0.01)
                append(self.log, f"stdout F {self.count}")
            self.count += 1
            if self.count % 100 == 0:
                self.log.rename(f"{self.log}.20260101-{self.count:06}")


def check_metadata(checks: Checks, cluster: kubelib.Cluster, env: dict[str, str]) -> None:
    cluster.namespace("hidden")
    cluster.call("PATCH", "/api/v1/namespaces/hidden", {"metadata": {"labels": EXCLUDE}})
    create_pod(cluster, "labelled", labels=EXCLUDE)
    create_pod(cluster, "annotated", annotations={"vector.dev/exclude-containers": "app"})
    create_pod(cluster, "elsewhere", node="n2")
    create_pod(cluster, "in-hidden", "hidden")
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web-1", "uid": "1"}
    log = create_pod(cluster, "web", labels={"app.kubernetes.io/name": "web"}, annotations={"note": "x"}, ownerReferences=[owner])
    status = {"name": "app", "image": "app", "imageID": "app@sha256:1", "containerID": "containerd://1", "ready": True, "restartCount": 0}
    pod = cluster.call("PATCH", "/api/v1/namespaces/default/pods/web/status",
                       {"status": {"podIP": "10.0.0.2", "podIPs": [{"ip": "10.0.0.2"}], "containerStatuses": [status]}})
    agent = Agent("agent", env)
    event = agent.event("web")
    checks.equal("the runtime's timestamp", event.pop("timestamp")[:19], log.read_text()[:19])
    checks.equal("Vector's fields, in a cluster without options", event, {
        "file": str(log), "message": "web", "source_type": "kubernetes_logs", "stream": "stdout",
        "kubernetes": {
            "container_id": "containerd://1", "container_image": "example.test/app:1", "container_image_id": "app@sha256:1",
            "container_name": "app", "namespace_labels": {"kubernetes.io/metadata.name": "default"}, "node_labels": {"zone": "a"},
            "pod_annotations": {"note": "x"}, "pod_ip": "10.0.0.2", "pod_ips": ["10.0.0.2"], "pod_name": "web",
            "pod_labels": {"app.kubernetes.io/name": "web"}, "pod_namespace": "default", "pod_node_name": "n1",
            "pod_owner": "ReplicaSet/web-1", "pod_uid": pod["metadata"]["uid"],
        },
    })

    cluster.stop_api()
    wait_for("the outage's report", lambda: "cannot watch pods" in agent.log())
    append(log, "stderr F outage")
    checks.equal("metadata during an API outage", agent.event("outage")["kubernetes"], event["kubernetes"])
    cluster.start_api()
    late = create_pod(cluster, "late", labels={"tier": "late"})
    agent.event("late")
    cluster.call("DELETE", "/api/v1/namespaces/default/pods/late?gracePeriodSeconds=0")
    append(late, "stdout F last")
    checks.equal("labels after the pod's deletion", agent.event("last")["kubernetes"].get("pod_labels"), {"tier": "late"})
    checks.equal("a clean stop", agent.stop(), 0)
    checks.equal("nothing from excluded pods, containers, namespaces and nodes", agent.messages(), ["web", "outage", "late", "last"])
    shutil.rmtree(late.parents[1])


def check_timeout(checks: Checks, cluster: kubelib.Cluster, env: dict[str, str]) -> None:
    append(create_pod(cluster, "slow", labels={"test": "slow"}), "stdout P unfinished")
    agent = Agent("slow", env, extra_label_selector="test=slow")
    checks.equal("an unfinished message is sent after the timeout, and marked", agent.event("unfinished").get("_partial"), True)
    agent.stop()


def check_restarts(checks: Checks, cluster: kubelib.Cluster) -> None:
    for name, signal_number in (("stopped", signal.SIGTERM), ("killed", signal.SIGKILL)):
        log = create_pod(cluster, name, labels={"test": name})
        agent = Agent(name, {}, kube_config_file=str(cluster.admin), self_node_name="n1", extra_label_selector=f"test={name}")
        writer = Writer(log)
        for _ in range(RESTARTS):
            agent.event(f"line-{writer.count + 70}")
            agent.stop(signal_number)
            target = writer.count + 120
            wait_for("a rotation", lambda writer=writer, target=target: writer.count > target)  # type: ignore[misc]
            agent.start()
        writer.done.set()
        writer.join()
        expected = Counter([name, *(f"line-{n}" for n in range(writer.count))])
        wait_for("all messages", lambda agent=agent, expected=expected: Counter(agent.messages()) >= expected)  # type: ignore[misc]
        agent.stop()
        extra = Counter(agent.messages()) - expected
        if signal_number == signal.SIGTERM:
            checks.equal(f"each of {len(expected)} messages comes once across restarts and rotations", extra, Counter())
        else:
            checks.equal("no message is lost or cut by SIGKILL", set(extra) - set(expected), set())


def check_errors(checks: Checks, cluster: kubelib.Cluster) -> None:
    for name, config, selector, text in (("denied", cluster.user, "", "forbidden"), ("typo", cluster.admin, "spec.nope=1", "spec.nope")):
        agent = Agent(name, {}, kube_config_file=str(config), self_node_name="n1", extra_field_selector=selector)
        wait_for("the error", lambda agent=agent: "cannot watch pods" in agent.log())  # type: ignore[misc]
        checks.check(f"the server's reason is logged: {text}", text in agent.log(), agent.log())
        checks.equal("it still stops, and has read nothing", (agent.stop(), agent.events()), (0, []))


def main() -> None:
    kubelib.isolate("setpriv")
    run("mount", "-t", "tmpfs", "tmpfs", "/var/log")
    checks = Checks()
    with kubelib.Cluster() as cluster:
        cluster.create([{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1", "labels": {"zone": "a"}}}])
        cluster.kubectl("create", "clusterrole", "agent", "--verb=list,watch", "--resource=pods,namespaces,nodes")
        cluster.kubectl("create", "clusterrolebinding", "agent", "--clusterrole=agent", "--serviceaccount=default:default")
        ACCOUNT.mkdir(parents=True)
        (ACCOUNT / "token").write_text(cluster.kubectl("create", "token", "default").strip())
        (ACCOUNT / "namespace").write_text("default")
        shutil.copy(cluster.ca, ACCOUNT / "ca.crt")
        env = {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": str(cluster.port), "VECTOR_SELF_NODE_NAME": "n1"}
        os.environ.pop("KUBECONFIG", None)
        check_metadata(checks, cluster, env)
        check_restarts(checks, cluster)
        check_errors(checks, cluster)
        kubeconfigs.check(checks, cluster)
        if "--full" in sys.argv:
            check_timeout(checks, cluster, env)
    checks.finish("kubernetes_logs")


if __name__ == "__main__":
    main()
