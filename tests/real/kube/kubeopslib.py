"""The part of kube_pane.py that changes workloads and nodes, and reads metrics, Secrets and Helm releases."""

import base64
import gzip
import http.server
import json
import re
import ssl
import threading
import time
from pathlib import Path
from typing import Any

from real.kube import kubelib
from real.lib.containerlib import QD, Checks, run, wait_for
from real.kube.kubelib import Cluster, Object
from real.lib.session import Session

NAMESPACE = "ops"
PODS = f"/api/v1/namespaces/{NAMESPACE}/pods"
APPS = f"/apis/apps/v1/namespaces/{NAMESPACE}"
METRICS = "metrics.k8s.io/v1beta1"
# A value that no redaction rule recognises.
MOTTO = "plumpear"
LONG_NAME = "payments-reconciliation-worker-europe-west-7d9f8c6b5-"


def ago(seconds: float) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() - seconds))


class MetricsServer(http.server.BaseHTTPRequestHandler):
    """An aggregated API server with fixed samples."""

    def do_GET(self) -> None:
        def sample(name: str, namespace: str = "", **fields: object) -> Object:
            return {"metadata": {"name": name, "namespace": namespace}, "timestamp": ago(0), "window": "15s", **fields}

        def pod(name: str, **containers: tuple[str, str]) -> Object:
            usage = [{"name": key, "usage": {"cpu": cpu, "memory": memory}} for key, (cpu, memory) in containers.items()]
            return sample(name, NAMESPACE, containers=usage)

        kinds = (("pods", "PodMetrics", True), ("nodes", "NodeMetrics", False))
        resources = [{"name": name, "singularName": "", "kind": kind, "namespaced": is_namespaced, "verbs": ["get", "list"]}
                     for name, kind, is_namespaced in kinds]
        pods = [pod("busy", app=("199000001n", "204800Ki"), proxy=("50m", "40Mi")), pod("idle", app=("0", "1Mi"))]
        responses: dict[str, Object] = {
            "": {"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": METRICS, "resources": resources},
            f"/namespaces/{NAMESPACE}/pods": {"kind": "PodMetricsList", "items": pods},
            "/nodes": {"kind": "NodeMetricsList", "items": [sample("spare", usage={"cpu": "1", "memory": "3Gi"})]},
        }
        response = responses.get(self.path.split("?")[0].removeprefix(f"/apis/{METRICS}"))
        self.send_response(200 if response else 404)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps({"apiVersion": METRICS, "metadata": {}, **(response or {})}).encode())

    def log_message(self, *_: object) -> None:
        pass


def start_metrics(cluster: Cluster) -> None:
    """Points the cluster's unavailable metrics API at a server that works."""
    server, context = http.server.ThreadingHTTPServer(("127.0.0.1", 0), MetricsServer), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*cluster.certificate("metrics", "/CN=metrics", server=True))
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    cluster.create([item("v1", "Service", "metrics", spec={"type": "ExternalName", "externalName": "127.0.0.1"})])
    service = {"name": "metrics", "namespace": NAMESPACE, "port": server.server_port}
    cluster.call("PATCH", "/apis/apiregistration.k8s.io/v1/apiservices/v1beta1.metrics.k8s.io", {"spec": {"service": service}})


def item(version: str, kind: str, name: str, metadata: Object | None = None, **fields: object) -> Object:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": NAMESPACE, **(metadata or {})}, **fields}


def template(name: str, **spec: object) -> Object:
    return {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": "app", "image": "example.test/app:1"}], **spec}}


def release(name: str, revision: int, status: str, chart: str) -> Object:
    """Returns the Secret in which Helm stores a revision."""
    stored = {
        "name": name, "version": revision, "config": {"motto": MOTTO},
        "info": {"status": status, "last_deployed": ago(7200), "description": f"step {revision}"},
        "chart": {"metadata": {"name": "shop", "version": chart, "appVersion": "2.4"}},
    }
    labels = {"owner": "helm", "name": name, "status": status, "version": str(revision)}
    data = {"release": base64.b64encode(gzip.compress(json.dumps(stored).encode())).decode()}
    return item("v1", "Secret", f"sh.helm.release.v1.{name}.v{revision}", {"labels": labels}, type="helm.sh/release.v1", stringData=data)


def add_running_pod(cluster: Cluster, name: str, metadata: Object, **spec: object) -> None:
    """Adds a pod to the node `spare`. Without a grace period, it needs no kubelet to be deleted."""
    pod = kubelib.pod(name, NAMESPACE, nodeName="spare")
    pod["spec"].update({"terminationGracePeriodSeconds": 0, **spec})
    pod["metadata"].update(metadata)
    cluster.create([pod])
    cluster.call("PATCH", f"{PODS}/{name}/status", {"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}})


def populate(cluster: Cluster) -> None:
    cluster.start_controllers("deployment,replicaset,statefulset,daemonset,disruption")
    cluster.namespace(NAMESPACE)
    start_metrics(cluster)
    node = {"metadata": {"name": "spare"}, "status": {"allocatable": {"cpu": "4", "memory": "4Gi"}}}
    node_uid = cluster.call("POST", "/api/v1/nodes", node)["metadata"]["uid"]
    cluster.call("PATCH", "/api/v1/nodes/spare", {"spec": {"taints": None}})
    for kind, name in (("Deployment", "api"), ("StatefulSet", "db"), ("DaemonSet", "agent")):
        spec = template(name, **({"nodeName": "spare"} if kind == "DaemonSet" else {}))
        cluster.create([item("apps/v1", kind, name, spec={"selector": {"matchLabels": {"app": name}}, "template": spec})])
    job = {"metadata": {"labels": {"team": "a"}}, "spec": {"template": template("report", restartPolicy="Never")}}
    cluster.create([
        item("batch/v1", "CronJob", "report", spec={"schedule": "0 0 * * *", "suspend": True, "jobTemplate": job}),
        item("v1", "Secret", "app", data={"motto": base64.b64encode(f"{MOTTO}\n".encode()).decode(), "raw": "/wD+"}),
        item("policy/v1", "PodDisruptionBudget", "quorum", spec={"minAvailable": 1, "selector": {"matchLabels": {"app": "guarded"}}}),
        release("shop", 1, "superseded", "1.0.0"), release("shop", 2, "deployed", "1.1.0"),
        *(kubelib.pod(LONG_NAME + end, NAMESPACE) for end in ("abcde", "vwxyz")),
    ])

    def owned_by(version: str, kind: str, name: str, uid: str) -> Object:
        return {"ownerReferences": [{"apiVersion": version, "kind": kind, "name": name, "uid": uid, "controller": True}]}

    def container(name: str, cpu: str, memory: str, **fields: object) -> Object:
        resources = {"requests": {"cpu": cpu, "memory": "64Mi"}, "limits": {"memory": memory}}
        return {"name": name, "image": "x", "resources": resources, **fields}

    managed = owned_by("example.test/v1", "Widget", "big", "1")
    app = container("app", "400m", "192Mi", ports=[{"name": "http", "containerPort": 8080}])
    add_running_pod(cluster, "busy", managed, containers=[app], initContainers=[container("proxy", "100m", "64Mi", restartPolicy="Always")])
    add_running_pod(cluster, "idle", managed, volumes=[{"name": "scratch", "emptyDir": {}}])
    add_running_pod(cluster, "guarded", {**managed, "labels": {"app": "guarded"}})
    add_running_pod(cluster, "slow", managed, terminationGracePeriodSeconds=3600)
    add_running_pod(cluster, "bare", {})
    add_running_pod(cluster, "static", {**owned_by("v1", "Node", "spare", node_uid), "annotations": {"kubernetes.io/config.mirror": "x"}})


class Operator:
    """Drives a pane, and checks the cluster afterwards."""

    def __init__(self, session: Session, cluster: Cluster, checks: Checks) -> None:
        self.session, self.cluster, self.checks = session, cluster, checks

    def press(self, keys: str, pattern: str) -> None:
        """Types `keys`, and waits for the screen that they lead to."""
        self.session.keys("-l", keys)
        self.session.wait(pattern)

    def shows(self, what: str, keys: str, pattern: str) -> None:
        self.press(keys, pattern)
        self.checks.check(what, True)

    def select(self, kind: str, name: str) -> None:
        self.press(f"K{kind}\r", rf"(?s)▸ {kind} .*\b{name} ")
        self.press(f"/name:{name}\r", rf"name:{name}.* 1/")

    def kubectl(self, *arguments: str, check: bool = True) -> str:
        return self.cluster.kubectl("-n", NAMESPACE, *arguments, check=check)

    def action(self, *arguments: str) -> str:
        return str(run(QD, "--session", self.session.name, "action", *arguments).stdout)

    def check_usage(self) -> None:
        row = self.session.wait(r"busy .* (\d+m) +(\d+Mi) +(\S+) +(\S+) +(\S+) +(\S+)").groups()
        top = wait_for("kubectl top", lambda: re.search(r"busy +(\S+) +(\S+)", self.kubectl("top", "pods", check=False)))
        self.checks.equal("a pod's usage equals kubectl top", row[:2], top.groups())
        self.checks.equal("its shares of requests and limits include the sidecar", row[2:], ("49%", "-", "187%", "93%"))
        self.shows("usage can be filtered", "/mem_lim:>90 cpu:>200 mem:>200MiB\r", r"(?s)200MiB.* 1/.*busy")
        summary = r"(?s)requests +proxy: cpu 100m, memory 64Mi.*limits +proxy: memory 64Mi.*app: memory 192Mi.*ports +app: http 8080/TCP"
        self.shows("the summary has requests, limits and ports", "d", summary)
        self.select("nodes", "spare")
        self.shows("a node's usage is a share of its allocatable", "", r"spare .* 1000m +3072Mi +25% +75%")
        self.shows("a node's summary adds up its pods", "d", r"(?s)requests +cpu 500m \(12%\), memory 128Mi \(3%\).*256Mi \(6%\)")

    def check_names_and_owners(self) -> None:
        self.session.tmux("resize-window", "-x", "80", "-y", "24")
        self.shows("long names keep both ends", "Kpods\r", r"(?s)payments-\S*…\S*-abcde .*payments-\S*…\S*-vwxyz ")
        self.session.tmux("resize-window", "-x", "200", "-y", "70")
        self.press("/name:api-*\r", r"name:api-\*.* 1/")
        self.shows("o goes to a pod's ReplicaSet", "o", r"(?s)▸ replicasets .*api-\w+ +1 ")
        self.shows("o goes on to the Deployment", "o", r"(?s)▸ deployments .*api +0/1")
        self.shows("a missing owner is reported", "o", "deployment/api has no owner")
        self.select("pods", "static")
        self.press("o", r"(?s)▸ nodes .*spare ")
        self.shows("o selects a cluster-wide owner", "y", "copied spare")

    def check_events(self) -> None:
        # kubectl prints the same age for all three.
        for name, seconds in (("a", 20_010), ("b", 20_000), ("c", 20_020)):
            subject = {"kind": "Pod", "apiVersion": "v1", "name": "idle", "namespace": NAMESPACE}
            self.cluster.create([item("v1", "Event", name, reason=f"Step{name}", lastTimestamp=ago(seconds), involvedObject=subject)])
        self.shows("events are newest first", "Kevents\r", r"(?s)SuccessfulCreate.*Stepb.*Stepa.*Stepc")
        self.press("/reason:Stepa\r", r"reason:Stepa.* 1/")
        self.press("o", r"(?s)▸ pods .*idle ")
        self.shows("o selects an event's object", "y", "copied idle")

    def check_scale(self) -> None:
        self.select("deployments", "api")
        self.shows("scaling names the context", "#3\r", r"Scale deployment/api from 1 to 3 replicas in namespace ops of context admin\?")
        self.cluster.call("PATCH", f"{APPS}/deployments/api", {"spec": {"replicas": 2}})
        self.shows("an outdated question is refused", "y", "has changed since the question")
        self.press("#3\r", "from 2 to 3 replicas")
        self.press("y", "scaled deployment/api to 3")
        self.checks.equal("# scales", self.cluster.call("GET", f"{APPS}/deployments/api")["spec"]["replicas"], 3)
        self.press("#0\r", "type api to confirm")
        self.press("api\r", "scaled deployment/api to 0")

    def check_lost_claims(self) -> None:
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        self.cluster.create([item("apps/v1", "StatefulSet", "orders", spec={
            "replicas": 9, "selector": {"matchLabels": {"app": "orders"}}, "template": template("orders"),
            "volumeClaimTemplates": [{"metadata": {"name": "write-ahead-log"}, "spec": spec}],
            "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete", "whenDeleted": "Delete"},
        })])
        self.session.tmux("resize-window", "-x", "80", "-y", "24")
        self.select("statefulsets", "orders")
        self.shows("a small screen lists all lost claims", "#1\r", r"(?s)log-orders-1,.*orders-8\..*from 9 to 1.*type orders to confirm")
        self.press("orders\r", "scaled statefulset/orders to 1")
        self.shows("D lists a StatefulSet's claims", "D", r"(?s)log-orders-0.*type orders to confirm")
        self.press("orders\r", "requested the deletion")
        self.session.tmux("resize-window", "-x", "200", "-y", "70")

    def check_rollout(self, kind: str, name: str) -> None:
        path, label = f"{APPS}/{kind}s/{name}", f"{kind}/{name}"

        def pod_template() -> Any:
            return self.cluster.call("GET", path)["spec"]["template"]

        def wait_for_revision(number: int) -> None:
            wait_for(f"revision {number}", lambda: re.search(rf"(?m)^{number} ", self.kubectl("rollout", "history", label, check=False)))

        wait_for_revision(1)
        first = pod_template()
        containers = [{"name": "app", "image": "example.test/app:2", "env": [{"name": "ADDED", "value": "1"}]}]
        cause = {"annotations": {"kubernetes.io/change-cause": "upgrade"}}
        self.cluster.call("PATCH", path, {"metadata": cause, "spec": {"template": {"spec": {"containers": containers}}}})
        wait_for_revision(2)
        second = pod_template()
        self.select(f"{kind}s", name)
        self.press("R", rf"Restart {label} in namespace ops of context admin\?")
        self.press("y", "requested the restart")
        wait_for_revision(3)
        self.shows(f"H lists the revisions of a {kind}", "H", r"(?s)3 \(current\) .*app:2 +\(restart\).* 2 .*app:2 +upgrade.* 1 .*app:1")
        self.press("u\r", rf"Roll back {label} to revision 2 \(example.test/app:2\) in namespace ops of context admin\?")
        self.press("y", "requested the rollback")
        self.checks.equal(f"u restores the previous template of a {kind}", pod_template(), second)
        wait_for_revision(4)
        self.press("u4\r", "already has the template of revision 4")
        self.press("u1\r", r"to revision 1 \(example.test/app:1\).* it removes env ADDED; changes image")
        self.press("y", "requested the rollback")
        self.checks.equal(f"u restores a chosen template of a {kind}", pod_template(), first)
        if kind == "deployment":
            annotations = self.cluster.call("GET", path)["metadata"]["annotations"]
            self.checks.equal("it also restores the annotations", list(annotations), ["deployment.kubernetes.io/revision"])

    def check_cron_job(self) -> None:
        self.select("cronjobs", "report")
        self.press("R", r"Run cronjob/report now in namespace ops of context admin\? It is suspended")
        self.session.keys("y")
        name = self.session.wait(r"created job/(report-manual-\w{5})").group(1)
        own = self.cluster.call("GET", f"/apis/batch/v1/namespaces/{NAMESPACE}/jobs/{name}")
        peer = json.loads(self.kubectl("create", "job", "peer", "--from=cronjob/report", "-o", "json"))
        parts = [[job["spec"]["template"]["spec"], *map(job["metadata"].get, ("labels", "annotations", "ownerReferences"))]
                 for job in (own, peer)]
        self.checks.equal("R creates the job that kubectl creates", parts[0], parts[1])

    def check_secret(self) -> None:
        self.select("secrets", "app")
        self.shows("v decodes a Secret", "v", rf"(?s)motto +9 bytes, ends with a newline.*{MOTTO}.*binary, shown in base64.*/wD\+")

        def recording() -> str:
            Path("pane.cast").unlink(missing_ok=True)
            self.action("export", "pane.cast")
            return Path("pane.cast").read_text()

        wait_for("the recording of the revealed Secret", lambda: "only shown while" in recording())
        self.action("save-session")
        self.checks.check("its value is not recorded or dumped", MOTTO not in recording() + self.action("dump-screen"))
        self.checks.equal("its value is in no file", run("grep", "-ral", MOTTO, "xdg", check=False).stdout, "")
        self.press("q", r"app +Opaque")

    def check_releases(self) -> None:
        self.shows("g h lists Helm's releases", "gh", r"(?s)shop +2 +deployed +\w+ +shop-1.1.0 +2.4 .* 1 release")
        self.cluster.create([release("shop", 3, "failed", "1.2.0")])
        self.shows("a failed upgrade replaces the row", "", r"(?s)shop +3 +failed .* 1 release · 1 failing")
        self.shows("d lists a release's history", "d", r"(?s)3: failed.*2: deployed.*1: superseded, \w+ ago, shop-1.0.0: step 1")
        self.shows("a release cannot be deleted", "D", "use helm to change a release")
        printed = run(QD, "kube", "helm", "-A", "--kubeconfig", self.cluster.admin).stdout
        self.checks.check("qd kube helm prints them", bool(re.search(r"ops +shop +3 +failed", printed)), printed)

    def check_drain(self) -> None:
        def is_cordoned() -> bool:
            return bool(self.cluster.call("GET", "/api/v1/nodes/spare")["spec"].get("unschedulable"))

        def remaining() -> list[str]:
            pods = self.cluster.call("GET", f"{PODS}?fieldSelector=spec.nodeName=spare")["items"]
            return [pod["metadata"]["name"].split("-")[0] for pod in pods]

        budget = f"/apis/policy/v1/namespaces/{NAMESPACE}/poddisruptionbudgets/quorum"
        wait_for("the budget's status", lambda: self.cluster.call("GET", budget)["status"]["currentHealthy"] == 1)
        wait_for("the DaemonSet's pod", lambda: "agent" in remaining())
        self.select("nodes", "spare")
        self.press("C", r"Cordon node/spare of context admin\?")
        self.press("y", "cordoned node/spare")
        self.session.wait("SchedulingDisabled")
        self.checks.check("C cordons", is_cordoned())
        self.press("C", r"Uncordon node/spare of context admin\?")
        self.press("y", "uncordoned node/spare")
        self.checks.check("C uncordons", not is_cordoned())
        plan = (r"(?s)ops/bare +to evict: has no controller.*ops/idle +to evict: loses emptyDir data.*stays: DaemonSet.*stays: mirror pod.*"
                r"Drain node/spare of context admin\? This cordons it and evicts 5 pods.*type force spare to confirm")
        self.shows("E shows what a drain would lose", "E", plan)
        self.shows("E shows what would block it", "", r"(?s)guarded +to evict: disruption budget quorum allows 0 of 1.*may be blocked")
        add_running_pod(self.cluster, "late", {})
        self.shows("a loss that was not confirmed stops it", "force spare\r", "cordoned but not drained: .* ops/late")
        self.checks.equal("nothing is evicted then", remaining(), ["agent", "bare", "busy", "guarded", "idle", "late", "slow", "static"])
        self.press("qE", "evicts 6 pods")
        progress = r"(?s)guarded +blocked: disruption budget quorum needs 1 healthy, has 1.*slow +terminating.*4 of 6 pods gone, 1 blocked"
        self.shows("a budget blocks an eviction", "force spare\r", progress)
        self.shows("X cancels the drain", "X", "cancelled the drain of node/spare: 4 of 6 pods gone")
        self.checks.equal("the protected pods remain", (remaining(), is_cordoned()), (["agent", "guarded", "slow", "static"], True))
        self.press("qE", "type spare to confirm")
        self.press("spare\r", "0 of 2 pods gone, 1 blocked")
        self.cluster.call("DELETE", budget)
        self.cluster.call("DELETE", f"{PODS}/slow", {"gracePeriodSeconds": 0})
        self.shows("the drain ends when the budget allows it", "", "drained node/spare: 2 of 2 pods gone")
        self.checks.equal("DaemonSet and mirror pods stay", remaining(), ["agent", "static"])

    def check_read_only(self) -> None:
        self.action("new-tab", "--kind", "kube", *(f"--arg={option}" for option in options(self.cluster)), "--arg=read-only=true")
        self.session.wait("ops ▸ pods .*read-only")
        for kind, name, keys in (("deployments", "api", "#Ru"), ("nodes", "spare", "CE"), ("cronjobs", "report", "R")):
            self.select(kind, name)
            for key in keys:
                self.press("y", f"copied {name}")
                self.shows(f"read-only refuses {key} on {kind}", key, "this pane is read-only")


def options(cluster: Cluster) -> list[str]:
    return [f"kubeconfig={cluster.admin}", f"namespace={NAMESPACE}"]


def check_operations(cluster: Cluster, checks: Checks) -> None:
    """Starts controllers, so it must follow the checks that need a cluster at rest."""
    populate(cluster)
    wait_for("the metrics API", lambda: cluster.request("GET", f"/apis/{METRICS}/nodes")[0] == 200)
    with Session() as session:
        operator = Operator(session, cluster, checks)
        operator.action("new-tab", "--kind", "kube", *(f"--arg={option}" for option in options(cluster)))
        operator.check_usage()
        operator.check_names_and_owners()
        operator.check_events()
        operator.check_scale()
        operator.check_lost_claims()
        operator.check_cron_job()
        operator.check_secret()
        operator.check_releases()
        operator.check_drain()
        operator.press("q", r"spare +\S+,SchedulingDisabled")
        for kind, name in (("deployment", "api"), ("statefulset", "db"), ("daemonset", "agent")):
            operator.check_rollout(kind, name)
        operator.check_read_only()
