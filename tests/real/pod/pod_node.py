#!/usr/bin/env python3
"""Runs `qd pod node` against a real API server, scheduler, controller manager and registry, and drives the pod pane in tmux.

With --full, it also waits until the cluster gives up on a frozen node, which takes about a minute.
"""

import base64
import hashlib
import http.client
import json
import signal
import ssl
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib import containerlib
from real.kube import kubelib
from real.kv import kv_kubernetes
from real.lib.containerlib import QD, run, wait_for
from real.kube.kubelib import Object
from real.lib.session import Session

HOME = kubelib.isolate("docker-registry", "skopeo", "clang", "tmux")
ARCH = {"kubernetes.io/arch": "wasm32-wasi"}
PLACEMENT = {"nodeSelector": ARCH, "tolerations": [{"key": "kubernetes.io/arch", "value": "wasm32-wasi"}]}
PODS = "/api/v1/namespaces/default/pods"
SHARED = HOME / "shared"
STATE = HOME / "xdg/quarterdeck/node/qd/pods-v1"
PROGRAM = r"""
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

int main(int argc, char **argv) {
    setvbuf(stdout, NULL, _IOLBF, 0);
    if (!strcmp(argv[1], "exit")) {
        for (int i = 1; i <= 5; i++) printf("line %d\n", i);
        return atoi(argv[2]);
    }
    if (!strcmp(argv[1], "show")) {
        puts(getenv("GREETING"));
        for (int i = 2, c; i < argc; i++, putchar('\n'))
            for (FILE *file = fopen(argv[i], "r"); file && (c = getc(file)) != EOF;) putchar(c);
        return 0;
    }
    if (!strcmp(argv[1], "await")) {
        FILE *runs = fopen(argv[2], "a");
        fputs("run\n", runs);
        fclose(runs);
        while (access(argv[3], F_OK)) usleep(50000);
        puts("released");
        return 0;
    }
    for (int i = 0;; i++, usleep(100000)) printf("%s %d\n", argv[1], i);
}
"""
checks = containerlib.Checks()
check, equal = checks.check, checks.equal


def build_layout() -> Path:
    """Compiles the program to app.wasm, and returns an OCI layout that has it as a WASM artifact."""
    Path("app.c").write_text(PROGRAM)
    if run("clang", "--target=wasm32-wasi", "-Os", "app.c", "-o", "app.wasm", check=False).returncode:
        containerlib.skip("clang cannot build for wasm32-wasi")
    layout = HOME / "app"
    (layout / "blobs/sha256").mkdir(parents=True)

    def blob(media_type: str, data: bytes) -> Object:
        digest = hashlib.sha256(data).hexdigest()
        (layout / "blobs/sha256" / digest).write_bytes(data)
        return {"mediaType": media_type, "digest": f"sha256:{digest}", "size": len(data)}

    config = blob("application/vnd.wasm.config.v0+json", b'{"architecture": "wasm", "os": "wasip1"}')
    manifest = {"schemaVersion": 2, "config": config, "layers": [blob("application/wasm", Path("app.wasm").read_bytes())]}
    entry = blob("application/vnd.oci.image.manifest.v1+json", json.dumps(manifest).encode())
    entry["annotations"] = {"org.opencontainers.image.ref.name": "1"}
    (layout / "index.json").write_text(json.dumps({"schemaVersion": 2, "manifests": [entry]}))
    (layout / "oci-layout").write_text('{"imageLayoutVersion": "1.0.0"}')
    return layout


def pod(name: str, *args: str, container: Object | None = None, **spec: object) -> Object:
    containers = [{"name": "app", "image": IMAGE, "args": args, **(container or {})}]
    return kubelib.pod(name, **{"containers": containers, "restartPolicy": "Never", **PLACEMENT, **spec})


def workload(kind: str, template: Object, **spec: object) -> Object:
    name = template["metadata"]["name"]
    selector = {} if kind == "Job" else {"selector": {"matchLabels": {"app": name}}}
    body = {"template": {"metadata": {"labels": {"app": name}}, "spec": template["spec"]}, **selector, **spec}
    return {"apiVersion": "batch/v1" if kind == "Job" else "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": body}


def waiting_pod(name: str) -> Object:
    """Returns a pod that appends a line to shared/NAME, and succeeds once shared/NAME.go exists."""
    mounts = {"volumeMounts": [{"name": "shared", "mountPath": "/shared"}]}
    volumes = [{"name": "shared", "hostPath": {"path": str(SHARED)}}]
    return pod(name, "await", f"/shared/{name}", f"/shared/{name}.go", container=mounts, volumes=volumes)


def status(name: str) -> Object:
    return dict(cluster.call("GET", f"{PODS}/{name}")["status"])


def labelled(app: str) -> list[Object]:
    return list(cluster.call("GET", f"{PODS}?labelSelector=app%3D{app}")["items"])


def condition(item: Object, kind: str) -> Object:
    return next((entry for entry in item["status"].get("conditions", []) if entry["type"] == kind), {})


def is_true(path: str, kind: str) -> bool:
    code, item = cluster.request("GET", path)
    return code == 200 and condition(item, kind).get("status") == "True"


def await_phase(name: str, phase: str) -> None:
    wait_for(f"{name} to be {phase}", lambda: status(name)["phase"] == phase)


def await_replicas(count: int) -> None:
    wait_for(f"{count} replicas", lambda: [condition(item, "Ready").get("status") for item in labelled("web")] == ["True"] * count)


def await_reason(name: str, *reasons: str) -> None:
    wait_for(f"{name} to have {reasons}", lambda: any(f'"reason": "{reason}"' in json.dumps(status(name)) for reason in reasons))


def restart_counts() -> list[int]:
    return [item["status"]["containerStatuses"][0]["restartCount"] for item in labelled("web")]


def node_object() -> Object:
    return dict(cluster.call("GET", "/api/v1/nodes/qd"))


class Node:
    """A headless node that has registered."""

    def __init__(self, *arguments: str, kubeconfig: Path | None = None) -> None:
        self.log = HOME / "node.log"
        kubeconfig = kubeconfig or cluster.node
        command = [QD, "pod", "node", f"--kubeconfig={kubeconfig}", "--plain-http", f"--allow-host-path={SHARED}", *arguments]
        with self.log.open("w") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)
        self.await_log("node qd joined")

    def await_log(self, text: str) -> None:
        wait_for(f"`{text}` in the node's log", lambda: text in self.log.read_text() or self.process.poll() is not None)
        check(f"the node logs `{text}`", text in self.log.read_text(), self.log.read_text())

    def end(self, number: int) -> int:
        self.process.send_signal(number)
        return self.process.wait(60)


def refused(description: str, expected: str, kubeconfig: Path, *arguments: str) -> None:
    result = run(QD, "pod", "node", f"--kubeconfig={kubeconfig}", *arguments, check=False)
    check(description, result.returncode != 0 and expected in result.stderr, result)


def bad_input() -> None:
    check("a kubeconfig is required", "--kubeconfig" in run(QD, "pod", "node", check=False).stderr)
    refused("a missing kubeconfig", "no kubeconfig found", HOME / "absent")
    refused("a wrong token", "unauthorized (401)", cluster.kubeconfig("expired", {"token": "wrong"}))
    refused("a user without rights", "forbidden (403)", cluster.user)
    run("openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-keyout", "foreign.key", "-out", "foreign.crt",
        "-subj", "/CN=kube-apiserver-kubelet-client", "-addext", "basicConstraints=CA:FALSE")
    foreign = cluster.kubeconfig("foreign", {"token": "node-token"}, **{"certificate-authority": str(HOME / "foreign.crt")})
    refused("an untrusted server", "cannot establish TLS", foreign)
    refused("a port in use", "in use (os error 98)", cluster.node, f"--listen=127.0.0.1:{cluster.port}")
    refused("a name that is a path", "invalid node name", cluster.node, "--node-name=../x")
    kubelet = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "linux"}, "status": {"nodeInfo": {"architecture": "amd64"}}}
    cluster.create([kubelet, {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "qd"}}])
    refused("a kubelet's Node is not taken over", "in use by a kubelet", cluster.admin, "--node-name=linux")
    refused("an existing Node needs the taints", "kubectl taint node qd", cluster.node)
    cluster.kubectl("delete", "nodes", "--all")


def registration() -> None:
    item = node_object()
    check("the Node has its label and capacity", ARCH.items() <= item["metadata"]["labels"].items() and item["status"]["capacity"]["cpu"])
    equal("and its taints", {t["effect"] for t in item["spec"]["taints"] if t["key"] in ARCH}, {"NoSchedule", "NoExecute"})
    wait_for("the Lease", lambda: cluster.request("GET", "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/qd")[0] == 200)
    refused("a second node of that name is refused", "in use by a running qd", cluster.node, "--state=other")


def workloads() -> None:
    secrets = "/var/run/secrets/kubernetes.io/serviceaccount"
    settings = {
        "env": [{"name": "GREETING", "valueFrom": {"secretKeyRef": {"name": "greeting", "key": "text"}}}],
        "volumeMounts": [{"name": "settings", "mountPath": "/etc/app"}],
    }
    volumes = [{"name": "settings", "configMap": {"name": "settings"}}]
    daemon = kubelib.pod("agent", image="127.0.0.1:5000/agent:1", tolerations=[{"operator": "Exists"}])
    cluster.create([
        {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "greeting"}, "stringData": {"text": "hello"}},
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}, "data": {"mode": "fast"}},
        workload("Job", pod("good", "exit", "0")),
        workload("Job", pod("bad", "exit", "3"), backoffLimit=0),
        workload("Deployment", pod("web", "tick", restartPolicy="Always"), replicas=1),
        workload("DaemonSet", daemon),
        pod("show", "show", "/etc/app/mode", f"{secrets}/token", container=settings, volumes=volumes),
        pod("crash", "exit", "1", restartPolicy="Always"),
        pod("no-image", container={"image": "127.0.0.1:5000/absent:1"}),
        pod("no-secret", container={"envFrom": [{"secretRef": {"name": "absent"}}]}),
        pod("probe", container={"livenessProbe": {"exec": {"command": ["true"]}}}),
    ])
    wait_for("the Job to complete", lambda: is_true("/apis/batch/v1/namespaces/default/jobs/good", "Complete"))
    wait_for("the other Job to fail", lambda: is_true("/apis/batch/v1/namespaces/default/jobs/bad", "Failed"))
    equal("a failed Job has its exit code", labelled("bad")[0]["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"], 3)
    for count in (1, 5, 2):
        cluster.kubectl("scale", "deployment/web", f"--replicas={count}")
        await_replicas(count)
    await_phase("show", "Succeeded")
    greeting, mode, token = cluster.kubectl("logs", "show").split()
    equal("a pod gets its Secret and ConfigMap", (greeting, mode), ("hello", "fast"))
    review = cluster.call("POST", "/apis/authentication.k8s.io/v1/tokenreviews", {"spec": {"token": token}})
    equal("and a token that is bound to it", review["status"]["user"]["extra"]["authentication.kubernetes.io/pod-name"], ["show"])
    await_reason("no-image", "ErrImagePull", "ImagePullBackOff")
    await_reason("no-secret", "CreateContainerConfigError")
    await_reason("probe", "Unsupported")
    wait_for("the DaemonSet's pod", lambda: any(item["status"].get("reason") == "UnsupportedArchitecture" for item in labelled("agent")))
    equal("a foreign DaemonSet's pod stays Pending", [item["status"]["phase"] for item in labelled("agent")], ["Pending"])
    wait_for("events", lambda: "Started" in cluster.kubectl("describe", "pod", "show"))
    check("the node can be described", "KubeletReady" in cluster.kubectl("describe", "node", "qd"))
    cluster.kubectl("delete", "daemonset/agent", "pod/no-image", "pod/no-secret", "pod/probe", "--cascade=foreground", "--timeout=120s")


def private_image() -> None:
    # The bcrypt hash of `password`.
    Path("htpasswd").write_text("puller:$2b$04$JgGazb/SAu6n/cQ.77zgz.dwO6i4r176cZ6awHCPX11i2ZSB3DR/y\n")
    registry = containerlib.Registry(5001, {"auth": {"htpasswd": {"realm": "test", "path": str(HOME / "htpasswd")}}})
    image = {"image": registry.push(LAYOUT, "--dest-creds=puller:password")}
    cluster.create([pod("anonymous", "exit", "0", container=image)])
    await_reason("anonymous", "ErrImagePull", "ImagePullBackOff")
    auths = json.dumps({"auths": {registry.host: {"auth": base64.b64encode(b"puller:password").decode()}}})
    secret = {"metadata": {"name": "login"}, "type": "kubernetes.io/dockerconfigjson", "stringData": {".dockerconfigjson": auths}}
    cluster.call("POST", "/api/v1/namespaces/default/secrets", secret)
    cluster.create([pod("private", "exit", "0", container=image, imagePullSecrets=[{"name": "login"}])])
    await_phase("private", "Succeeded")
    cluster.kubectl("delete", "pod", "anonymous", "private")


def request_log(certificate: tuple[Path, Path] | None) -> int | None:
    """Returns the status of a direct request to the node, or None if it refuses the connection."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if certificate:
        context.load_cert_chain(*certificate)
    port = node_object()["status"]["daemonEndpoints"]["kubeletEndpoint"]["Port"]
    connection = http.client.HTTPSConnection("127.0.0.1", port, context=context, timeout=60)
    try:
        connection.request("GET", "/containerLogs/default/show/app")
        return connection.getresponse().status
    except OSError:
        return None


def logs(node: Node) -> None:
    lines = [f"line {i}\n" for i in range(1, 6)]
    equal("logs", cluster.kubectl("logs", "job/good", "--since=1h"), "".join(lines))
    equal("--tail", cluster.kubectl("logs", "job/good", "--tail=2"), "".join(lines[3:]))
    equal("--limit-bytes", cluster.kubectl("logs", "job/good", "--limit-bytes=9"), "line 1\nli")
    equal("--since-time", cluster.kubectl("logs", "job/good", "--since-time=2200-01-01T00:00:00+01:00"), "")
    check("--timestamps", cluster.kubectl("logs", "job/good", "--timestamps").endswith("Z line 5\n"))
    await_reason("crash", "CrashLoopBackOff")
    equal("--previous", cluster.kubectl("logs", "crash", "--previous"), "".join(lines))
    cluster.create([pod("ticker", "tick")])
    await_phase("ticker", "Running")
    with subprocess.Popen(cluster.kubectl_command("logs", "-f", "ticker"), stdout=subprocess.PIPE, text=True) as follower:
        assert follower.stdout
        count = len(cluster.kubectl("logs", "ticker").splitlines()) + 10
        equal("-f", [follower.stdout.readline() for _ in range(count)], [f"tick {i}\n" for i in range(count)])
        for command in (["exec", "ticker", "--", "sh"], ["attach", "ticker"], ["port-forward", "ticker", ":80"]):
            message = cluster.kubectl(*command, check=False)
            check(f"{command[0]} is refused with a reason", "is unsupported: a WASI container" in message, message)
        cluster.kubectl("delete", "pod", "ticker", "crash", "--timeout=120s")
        follower.communicate(timeout=120)
    equal("the API server's name may read logs", request_log(cluster.certificate("same", "/CN=kube-apiserver-kubelet-client")), 200)
    equal("another name may not", request_log(cluster.certificate("other", "/O=kube-apiserver-kubelet-client/CN=other")), 403)
    node.await_log("--allow-client other")
    equal("nor may another CA", request_log((HOME / "foreign.crt", HOME / "foreign.key")), None)
    node.await_log("--client-ca")
    equal("nor a client without a certificate", request_log(None), None)


def outages(node: Node) -> Node:
    names = ("survivor", "offline", "killed")
    cluster.create([*map(waiting_pod, names), pod("stranded", "tick")])
    wait_for("the pods to start", lambda: all((SHARED / name).exists() for name in names))
    cluster.stop_api()
    (SHARED / "survivor.go").touch()
    node.await_log("default/survivor/app Completed")
    cluster.start_api()
    await_phase("survivor", "Succeeded")
    node.await_log("reconnected")
    equal("an API restart restarts no container", restart_counts(), [0, 0])

    cluster.kubectl("label", "node", "qd", "team=edge")
    cluster.kubectl("cordon", "qd")
    saved = STATE / cluster.call("GET", f"{PODS}/offline")["metadata"]["uid"] / "status.json"
    cluster.stop_api()
    (SHARED / "offline.go").touch()
    wait_for("the saved status", lambda: "Succeeded" in saved.read_text())
    node.end(signal.SIGKILL)
    cluster.start_api()
    equal("the cluster missed the end of a pod", status("offline")["phase"], "Running")
    cluster.kubectl("delete", "pod", "stranded", "--wait=false")
    node = Node()
    await_phase("offline", "Succeeded")
    await_phase("killed", "Failed")
    wait_for("the terminating pod to go", lambda: cluster.request("GET", f"{PODS}/stranded")[0] == 404)
    equal("no pod ran twice", [(SHARED / name).read_text() for name in names], ["run\n"] * 3)
    equal("logs outlive the node", cluster.kubectl("logs", "offline"), "released\n")
    item = node_object()
    check("a label and a cordon are kept", item["metadata"]["labels"].get("team") == "edge" and item["spec"].get("unschedulable"), item)
    wait_for("the restart of the Deployment", lambda: restart_counts() == [1, 1])
    await_replicas(2)
    return node


def frozen(node: Node) -> None:
    node.process.send_signal(signal.SIGSTOP)
    wait_for("the pods to be not ready", lambda: all(condition(item, "Ready")["status"] == "False" for item in labelled("web")), 300)
    node.process.send_signal(signal.SIGCONT)
    wait_for("the node to be ready again", lambda: is_true("/api/v1/nodes/qd", "Ready"))
    await_replicas(2)


def drain(node: Node) -> None:
    cluster.kubectl("drain", "qd", "--force", "--timeout=120s")
    equal("drain leaves no pod", cluster.call("GET", f"{PODS}?fieldSelector=spec.nodeName%3Dqd")["items"], [])
    wait_for("the pods' files to go", lambda: not any(STATE.iterdir()))
    equal("SIGTERM stops the node", node.end(signal.SIGTERM), 0)
    equal("which reports that", condition(node_object(), "Ready")["reason"], "NodeStopped")
    cluster.kubectl("delete", "deployment/web")
    # Its pending pods would otherwise be scheduled on the next test's node.
    wait_for("its pods to go", lambda: not any(it["metadata"]["name"].startswith("web-") for it in cluster.call("GET", PODS)["items"]))
    cluster.kubectl("uncordon", "qd")


def without_taints() -> None:
    def taints() -> set[str]:
        return {taint["key"] for taint in node_object()["spec"].get("taints", []) if not taint["key"].startswith("node.")}

    refused("a node may not remove its own taints", "kubectl taint node qd kubernetes.io/arch-", cluster.node, "--no-taint")
    cluster.kubectl("taint", "node", "qd", "other=1:PreferNoSchedule")
    node = Node("--no-taint", "--node-name=qd", kubeconfig=cluster.admin)
    equal("--no-taint with an administrator's rights removes them, and no other", taints(), {"other"})
    node.end(signal.SIGTERM)
    cluster.kubectl("delete", "node", "qd")
    node = Node("--no-taint")
    equal("a new Node gets none", taints(), set())
    cluster.create([pod("intolerant", "exit", "0", tolerations=[])])
    await_phase("intolerant", "Succeeded")
    cluster.kubectl("delete", "pod", "intolerant")
    node.end(signal.SIGTERM)


def node_pane() -> None:
    with Session() as session:
        session.type(f"qd pod node --kubeconfig {cluster.node} --plain-http")
        session.wait(r"node . qd .* connected [\s\S]*no pods yet")
        cluster.create([pod("visible", "tick")])
        session.wait(r"visible +1/1 +Running +0 ")
        session.keys("D")
        session.wait("Delete pod default/visible from the cluster")
        session.keys("y")
        wait_for("the deletion", lambda: cluster.request("GET", f"{PODS}/visible")[0] == 404)
        cluster.stop_api()
        session.wait("disconnected")
    check("the pane runs a node", True)


def standalone_pane() -> None:
    def write(*pods: Object) -> None:
        Path("pods.yaml").write_text("\n---\n".join(map(json.dumps, pods)))

    local = {"image": "./app.wasm"}
    ticker = pod("a-ticker", "tick", container=local)
    write(ticker, pod("b-job", "exit", "0", container=local))
    with Session() as session:
        session.type("qd action new-pane --kind pod --arg file=pods.yaml")
        session.wait(r"a-ticker +1/1 +Running +0 .*\d+(\.\d+)? ?[KM]i?B.*\n.*b-job +0/1 +Completed")
        Path("pods.yaml").write_text("kind: Pod\nspec: [")
        session.keys("R")
        session.wait("invalid manifest; the pods are unchanged")
        session.keys("Escape")
        session.wait("b-job")
        write(ticker, pod("c-crash", "exit", "1", container=local, restartPolicy="Always"))
        session.keys("R")
        session.wait("1 started, 1 removed, 1 unchanged")
        session.keys("r", "y")
        session.wait("restarted a-ticker")
        session.keys("D", "y")
        session.wait("deleted a-ticker")
        session.wait(r"c-crash +0/1 +CrashLoopBackOff")
        session.keys("d")
        session.wait("exit code 1")
        wait_for("records", lambda: "c-crash" in run(QD, "--session", session.name, "records", "--json", check=False).stdout)
        session.keys("P")
        session.wait("line 5")
    check("the pane runs a manifest", True)


SHARED.mkdir()
LAYOUT = build_layout()
IMAGE = containerlib.Registry().push(LAYOUT)
standalone_pane()
with kubelib.Cluster(controllers=True) as cluster:
    bad_input()
    first = Node()
    try:
        registration()
        workloads()
        private_image()
        equal("the cluster has each kind of the KV schema", kv_kubernetes.KINDS - kv_kubernetes.check(checks, cluster), set())
        logs(first)
        second = outages(first)
        if "--full" in sys.argv:
            frozen(second)
        drain(second)
    except SystemExit:
        print(first.log.read_text()[-4000:], cluster.kubectl("get", "pods,nodes", check=False))
        raise
    without_taints()
    node_pane()
checks.finish("pod_node")
