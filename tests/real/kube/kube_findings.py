#!/usr/bin/env python3
"""Checks `qd kube findings`, the Problems tab, a workload's tab and kubectl's spellings on a real control plane with its controllers.

The script plays the kubelets: it writes their statuses and events, and serves their logs.
"""
import copy
import http.client
import http.server
import json
import re
import ssl
import sys
import threading
import time
from pathlib import Path
from urllib.parse import parse_qs, urlparse

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.kube import kubelib
from real.lib.containerlib import QD, Checks, run
from real.kube.kubefaultslib import SCENARIOS, SETUP, item, service, workload
from real.kube.kubelib import Cluster, Object
from real.lib.session import Session, until

PASSWORD = "hunter2-in-clear"
LOGS = {
    "db": f"opening postgres://app:{PASSWORD}@storage/app\n\x1b[31mFATAL: data directory has wrong ownership\n",
    "api": "starting\ndial tcp db:5432: connect: connection refused\n",
    "report": "no such table: orders\n",
}
PULL_ERROR = (
    'rpc error: code = NotFound desc = failed to pull and unpack image "example.test/gone:2": '
    'failed to resolve reference "example.test/gone:2": example.test/gone:2: not found'
)
# The rule and subject of each staged cause, and texts that its finding must contain.
EXPECTED = {
    ("missing-secret", "secret/token"): [
        "Secret token does not exist", "Affects 4 pods", "deployment/front has 0 of 3 pods ready",
        "deployment/mailer has 0 of 1 pods ready", "service/front has no ready endpoints", "ingress/front routes to service/front",
    ],
    ("crash-loop", "statefulset/db"): [
        "exit code 1", "FATAL: data directory has wrong ownership", "service/db has no ready endpoints",
        "deployment/api keeps crashing with exit code 1, probably because it needs service/db",
    ],
    ("image-pull", "image/example.test/gone:2"): [
        "not found", "deployment/web has a stuck rollout", "rollout undo --to-revision=1 deployment/web -n default --context admin",
        "revision 2 of deployment/web changed containers[app].image from example.test/ok:1 to example.test/gone:2",
    ],
    ("oom-kill", "deployment/cache"): ["memory limit of 64Mi"],
    ("probe-failing", "deployment/search"): ["readiness probe: HTTP 503", "/ready on port 8080"],
    ("unschedulable", "deployment/big"): ["requests 64 cpu, and the largest node has 4", "Insufficient cpu"],
    ("unbound-claim", "storageclass/fast"): ["StorageClass fast does not exist", "deployment/files has 0 of 1 pods ready"],
    ("node-pressure", "node/full"): ["disk pressure", "deployment/pinned has 0 of 1 pods ready"],
    ("no-endpoints", "service/typo"): ["no pod has the labels app=wbe"],
    ("wrong-target-port", "service/misrouted"): ["targetPort metrics"],
    ("pods-refused", "serviceaccount/absent"): ["statefulset/queue has 0 of 1 pods ready"],
    ("job-failed", "job/report"): ["exit code 1", "no such table: orders", "BackoffLimitExceeded"],
}
AGE = re.compile(r"(?<![\w/.-])(?:\d+[smhd]){1,2}(?![\w/.-])")
checks = Checks()
has_pressure = threading.Event()


def ago(seconds: float) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() - seconds))


class LogHandler(http.server.BaseHTTPRequestHandler):
    """Has the log of a crashing container only as its previous one."""

    def do_GET(self) -> None:
        url = urlparse(self.path)
        app, is_previous = url.path.split("/")[3].split("-")[0], "previous" in parse_qs(url.query)
        self.send_response(200)
        self.end_headers()
        self.wfile.write((LOGS.get(app, "") if is_previous != (app == "report") else "").encode())

    def log_message(self, *_: object) -> None:
        pass


def node_conditions(pressure: str = "False") -> list[Object]:
    times = {"lastHeartbeatTime": ago(0), "lastTransitionTime": ago(300)}
    return [
        {"type": "Ready", "status": "True", "reason": "KubeletReady", **times},
        {"type": "DiskPressure", "status": pressure, "reason": "KubeletHasDiskPressure", "message": "kubelet has disk pressure", **times},
    ]


def start_nodes(cluster: Cluster) -> None:
    server, context = http.server.ThreadingHTTPServer(("127.0.0.1", 0), LogHandler), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*cluster.certificate("kubelet", "/CN=kubelet", server=True))
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    status = {
        "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}], "daemonEndpoints": {"kubeletEndpoint": {"Port": server.server_port}},
        "capacity": {"cpu": "4", "memory": "8Gi", "pods": "110"}, "conditions": node_conditions(),
    }
    for name in ("worker", "full"):
        cluster.create([{"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": {"role": name}}, "status": status}])

    def send_heartbeats(own: Cluster) -> None:
        own.connection = None
        while own.processes:
            for name in ("worker", "full"):
                beat = {"status": {"conditions": node_conditions(str(name == "full" and has_pressure.is_set()))}}
                try:
                    own.request("PATCH", f"/api/v1/nodes/{name}/status", beat)
                except (OSError, http.client.HTTPException):
                    return
            time.sleep(1)

    threading.Thread(target=send_heartbeats, args=(copy.copy(cluster),), daemon=True).start()


def warn(cluster: Cluster, pod: Object, reason: str, message: str) -> None:
    involved = {"kind": "Pod", "fieldPath": "spec.containers{app}", **{key: pod["metadata"][key] for key in ("name", "namespace", "uid")}}
    cluster.create([{
        "apiVersion": "v1", "kind": "Event", "metadata": {"generateName": "event-", "namespace": involved["namespace"]}, "type": "Warning",
        "reason": reason, "message": message, "firstTimestamp": ago(200), "lastTimestamp": ago(5), "count": 9, "involvedObject": involved,
    }])


def run_pods(cluster: Cluster) -> None:
    """Reports the state of each new pod, which the name of its image selects."""
    for pod in cluster.call("GET", "/api/v1/pods?fieldSelector=spec.nodeName!=")["items"]:
        if pod["status"].get("containerStatuses"):
            continue
        image = pod["spec"]["containers"][0]["image"]
        behaviour = image.split("/")[1].split(":")[0]
        if behaviour == "stuck":
            behaviour = "ok" if "kubectl.kubernetes.io/restartedAt" in pod["metadata"].get("annotations", {}) else "crash"
        ended = {"exitCode": 1, "reason": "Error", "startedAt": ago(22), "finishedAt": ago(20)}
        back_off = {"waiting": {"reason": "CrashLoopBackOff", "message": "back-off 2m40s restarting failed container=app"}}
        container: Object = {
            "secret": {"state": {"waiting": {"reason": "CreateContainerConfigError", "message": 'secret "token" not found'}}},
            "mount": {"state": {"waiting": {"reason": "ContainerCreating"}}},
            "gone": {"state": {"waiting": {"reason": "ErrImagePull", "message": PULL_ERROR}}},
            "crash": {"state": back_off, "lastState": {"terminated": ended}, "restartCount": 5},
            "oom": {"state": back_off, "lastState": {"terminated": {**ended, "exitCode": 137, "reason": "OOMKilled"}}, "restartCount": 5},
            "fail": {"state": {"terminated": ended}},
        }.get(behaviour, {"state": {"running": {"startedAt": ago(240)}}})
        if behaviour == "mount":
            warn(cluster, pod, "FailedMount", 'MountVolume.SetUp failed for volume "token" : secret "token" not found')
        elif behaviour in ("unready", "ok"):
            # For a ready pod, this event is stale.
            warn(cluster, pod, "Unhealthy", "Readiness probe failed: HTTP probe failed with statuscode: 503")
        is_ready = behaviour == "ok"
        status = {
            "phase": "Failed" if behaviour == "fail" else "Pending" if behaviour in ("secret", "mount", "gone") else "Running",
            "conditions": [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": ago(240)}],
            "containerStatuses": [{"name": "app", "image": image, "imageID": "", "ready": is_ready, "restartCount": 0, **container}],
        }
        cluster.request("PATCH", "/api/v1/namespaces/{namespace}/pods/{name}/status".format(**pod["metadata"]), {"status": status})


def findings(cluster: Cluster, *arguments: str) -> list[Object]:
    return json.loads(run(QD, "kube", "findings", "--json", "--kubeconfig", cluster.admin, *arguments).stdout)


def check_healthy(cluster: Cluster) -> None:
    cluster.create([workload("web", "ok", replicas=2), service("web", "web")])

    def is_available() -> bool:
        run_pods(cluster)
        status = cluster.call("GET", "/apis/apps/v1/namespaces/default/deployments/web")["status"]
        return any(condition["reason"] == "NewReplicaSetAvailable" for condition in status.get("conditions", []))

    checks.check("the healthy workload becomes available", until(is_available, 300))
    checks.equal("a healthy cluster with stale events has no findings", findings(cluster, "-A"), [])
    text = run(QD, "kube", "findings", "--kubeconfig", cluster.admin).stdout
    checks.check("the verdict names what was checked", "No problems found in namespace default. Checked: pods (2), nodes (2)" in text, text)
    result = run(QD, "kube", "findings", "-n", "defualt", "--kubeconfig", cluster.admin, check=False)
    checks.check("a mistyped namespace is not healthy", result.returncode == 1 and '"defualt" not found' in result.stderr, result)
    cluster.grant("list", "pods")

    def as_user() -> tuple[int, str, str]:
        result = run(QD, "kube", "findings", "--kubeconfig", cluster.user, check=False)
        return result.returncode, result.stdout, result.stderr

    until(lambda: as_user()[0] != 1)
    status, text, error = as_user()
    is_partial = status == 3 and "this check is partial" in text and "cannot list nodes, deployments" in error
    checks.check("missing rights make the answer partial", is_partial and "Cannot tell" in text, (status, text, error))


def stage_faults(cluster: Cluster) -> None:
    has_pressure.set()
    checks.check("the node is tainted", until(lambda: "disk-pressure" in str(cluster.call("GET", "/api/v1/nodes/full")["spec"])))
    claim = {"accessModes": ["ReadWriteOnce"], "storageClassName": "fast", "resources": {"requests": {"storage": "1Gi"}}}
    backend = {"service": {"name": "front", "port": {"number": 80}}}
    cluster.create([
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "files"}, "spec": claim},
        {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": "front"}, "spec": {"defaultBackend": backend}},
        workload("front", "secret", replicas=3), service("front", "front"),
        workload("mailer", "mount", volumes=[{"name": "token", "secret": {"secretName": "token"}}]),
        workload("db", "crash", "StatefulSet"), service("db", "db", 5432), workload("api", "crash"),
        workload("cache", "oom", container={"resources": {"limits": {"memory": "64Mi"}}}),
        workload("search", "unready", container={"readinessProbe": {"httpGet": {"path": "/ready", "port": 8080}}}),
        workload("big", "ok", container={"resources": {"requests": {"cpu": "64"}}}),
        workload("files", "ok", volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "files"}}]),
        workload("pinned", "ok", nodeSelector={"role": "full"}),
        workload("queue", "ok", "StatefulSet", serviceAccountName="absent"),
        workload("report", "fail", "Job", restartPolicy="Never"),
        service("typo", "wbe"), service("misrouted", "web", target="metrics"),
    ])
    cluster.kubectl("set", "image", "deployment/web", "app=example.test/gone:2")


def check_faults(cluster: Cluster) -> None:
    def differences() -> list[object]:
        run_pods(cluster)
        rows = findings(cluster)
        found = {(row["rule"], row["subject"]): json.dumps(row) for row in rows}
        missing = [(key, text) for key, texts in EXPECTED.items() for text in texts if text not in found.get(key, "")]
        return [*missing, *rows] if missing or len(rows) != len(EXPECTED) else []

    checks.check("each cause is one row, with its evidence and effects", until(lambda: not differences(), 300), differences())
    text = run(QD, "kube", "findings", "-A", "--kubeconfig", cluster.admin).stdout
    headline = r"(?m)^error  front, mailer: Secret token does not exist; 4 pods; namespace default; since [\d:]+ \[missing-secret\]$"
    checks.check("the text has the form of the host's findings", re.search(headline, text), text)
    checks.check("log lines are redacted and plain", "app:[redacted]@" in text and PASSWORD not in text and "\x1b" not in text, text)
    call = ("mcp", "--call", "cluster_problems", json.dumps({"context": "admin", "filter": "rule:crash-loop"}))
    answer = run("env", f"KUBECONFIG={cluster.admin}", QD, *call).stdout
    checks.check("an assistant gets them, redacted", "wrong ownership" in answer and PASSWORD not in answer, answer)
    checks.equal("--filter", [row["subject"] for row in findings(cluster, "--filter", "rule:oom-kill")], ["deployment/cache"])
    result = run(QD, "kube", "findings", "--filter", "rule:oom", "--kubeconfig", cluster.admin, check=False)
    checks.check("a mistyped rule is refused", result.returncode == 2 and "oom-kill" in result.stderr, result)


def check_spellings(cluster: Cluster) -> None:
    def lines(text: str) -> list[str]:
        return [" ".join(AGE.sub("AGE", line).split()) for line in text.splitlines()]

    def difference(arguments: str) -> object:
        own = lines(run(QD, "kube", *arguments.split(), "--kubeconfig", cluster.admin).stdout)
        expected = lines(cluster.kubectl("get", *arguments.removeprefix("get ").split()))
        return None if own == expected and len(own) > 1 else (own, expected)

    for arguments in (
        "pod db-0", "get pod/db-0 -o wide", "svc web db", "svc/web deploy/web no/worker", "pods,svc -l app=web", "deploy,svc web -owide",
        "all", "all -A -o wide", "sts,no -o name",
    ):
        is_equal = until(lambda a=arguments: not difference(a), 60)
        checks.check(f"qd kube {arguments} equals kubectl", is_equal, is_equal or difference(arguments))
    result = run(QD, "kube", "svc", "web", "absent", "--kubeconfig", cluster.admin, check=False)
    is_reported = result.returncode == 1 and 'services "absent" not found' in result.stderr
    checks.check("a missing name fails after the others are printed", is_reported and "\nweb " in result.stdout, result)


def check_scenarios(cluster: Cluster) -> None:
    def create(objects: dict[str, list[Object]]) -> None:
        items = [{**it, "metadata": {**it["metadata"], "namespace": name}} for name, own in objects.items() for it in own]
        cluster.kubectl("create", "--validate=false", "-f-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))

    def refuses(name: str) -> bool:
        pod = kubelib.pod("trial", name, containers=[{"name": "app", "image": "app", "resources": {"requests": {"memory": "2Gi"}}}])
        return cluster.request("POST", f"/api/v1/namespaces/{name}/pods?dryRun=All", pod)[0] >= 400

    def headlines(name: str) -> list[str]:
        run_pods(cluster)
        return [row["summary"] for row in findings(cluster, "-n", name)]

    has_pressure.clear()
    cluster.kubectl("cordon", "full")
    for name in SCENARIOS:
        cluster.namespace(name)
    create(SETUP)
    cluster.kubectl("wait", "--for=condition=Established", "--timeout=200s", "crd/certificates.example.test")
    checks.check("admission is in force", until(lambda: all(map(refuses, ("policy", "hook", "range"))), 120))
    create({name: objects for name, (objects, _) in SCENARIOS.items()})
    for name, (_, text) in SCENARIOS.items():
        is_right = until(lambda n=name, t=text: [t in it for it in headlines(n)] == ([True] if t else []), 120)
        checks.check(f"{name}: {text or 'no findings'}", is_right, is_right or headlines(name))
    cluster.grant("list", "pods,services,ingresses", "served")

    def as_user() -> str:
        return run(QD, "kube", "findings", "-n", "served", "--kubeconfig", cluster.user, check=False).stdout

    until(lambda: "ingresses (1)" in as_user())
    checks.equal("hidden objects are not missing", re.findall(r"(?m) \[([a-z-]+)\]$", as_user()), ["partial"])


def check_report_kind(cluster: Cluster) -> None:
    def output(*words: str) -> str:
        return run(QD, "kube", *words, "--kubeconfig", cluster.admin, check=False).stdout

    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    spec = {"group": "example.test", "scope": "Namespaced", "names": {"kind": "Report", "plural": "reports"}, "versions": [version]}
    definition = {"metadata": {"name": "reports.example.test"}, "spec": spec}
    cluster.call("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
    daily = {"apiVersion": "example.test/v1", "kind": "Report", "metadata": {"name": "daily"}}
    until(lambda: cluster.request("POST", "/apis/example.test/v1/namespaces/default/reports", daily)[0] < 400, 120)
    until(lambda: "daily" in output("reports"), 120)
    for words in (["report"], ["report", "daily"], ["report", "-A", "--json"], ["report", "-o", "name"]):
        checks.check(f"`{' '.join(words)}` lists the kind of that name", "daily" in (text := output(*words)), text)
    checks.check("--report still gives the report", (text := output("findings", "--report")).startswith("# Kubernetes report"), text)


def check_recording(cluster: Cluster, session: Session) -> None:
    def essence(rows: list[Object]) -> list[object]:
        return [[row[key] for key in ("rule", "severity", "summary", "pods", "effects", "advice")] for row in rows]

    bundle = cluster.directory / "incident.qdb"
    run(QD, "--session", session.name, "action", "export", bundle)
    stored = json.loads(run(QD, "kube", "findings", "--json", "--file", bundle).stdout)
    checks.equal("a bundle's facts give the live findings", essence(stored), essence(findings(cluster)))
    for source in (("--file", bundle), ("--kubeconfig", cluster.admin)):
        text = run(QD, "kube", "report", *source).stdout
        is_whole = "11 problems in namespace default" in text and "wrong ownership" in text
        checks.check(f"the report from {source[0]} is whole and redacted", is_whole and PASSWORD not in text, text)
    for event in ("finding-began", "finding-ended"):
        text = run(QD, "records", "--file", bundle, "--filter", f"event:{event} rule:no-endpoints").stdout
        checks.check(f"{event} is recorded", "app=wbe" in text, text)


def check_pane(cluster: Cluster) -> None:
    def shows(what: str, pattern: str) -> None:
        checks.check(what, session.wait(pattern))

    with Session() as session:
        session.type(f"qd kube svc/typo --kubeconfig {cluster.admin}")
        shows("a name filters the pane", r"(?s)\[name=typo\] 1/.*\[1 Objects\].* 5 Problems")
        session.keys("Tab")
        shows("Tab shows the problems", r"(?s)admin ▸ default ▸ problems.*\[5 Problems\].*Secret token does not exist +4 ")
        session.type("/rule:crash-loop")
        shows("the evidence follows the selection", r"(?s)\[rule:crash-loop\] 1/12.*wrong ownership.*effects")
        session.keys("Enter")
        shows("Enter goes to the object", r"(?s)admin ▸ default ▸ pods.*db-0 ")
        session.keys("d")
        shows("the object is selected", r"pod/db-0|pods/db-0")
        session.keys("d", "Escape")
        shows("Esc returns to the problems", r"\[5 Problems\]")
        session.keys("\\")
        session.wait("no pod has the labels app=wbe")
        cluster.call("DELETE", "/api/v1/namespaces/default/services/typo")
        is_gone = until(lambda: "app=wbe" not in (screen := session.screen()) and "OOM-killed" in screen)
        checks.check("a resolved problem disappears", is_gone, session.screen())
        check_recording(cluster, session)
        session.keys("3")
        shows("the other tabs are reachable", r"(?s)\[3 Namespaces\].*all namespaces")
        session.keys("Home", "Enter", "5")
        shows("the problems follow the namespace", r"(?s)admin ▸ all ▸ problems.*OOM-killed")
        session.keys("C-Space", "z")
        session.tmux("resize-window", "-x", "80")
        shows("a shortened headline keeps its service and cause", r"big … .*the largest node has 4 ")


def stage_shop(cluster: Cluster) -> None:
    """Creates an Ingress before `front`, which calls `orders`, which calls `db`. That crashes until it is restarted."""
    backend = {"service": {"name": "front", "port": {"number": 80}}}
    secret = {"name": "TOKEN", "valueFrom": {"secretKeyRef": {"name": "token", "key": "token"}}}
    objects = [
        item("v1", "ConfigMap", "orders-settings", data={"DB_HOST": "db"}), item("v1", "Secret", "token", stringData={"token": PASSWORD}),
        item("networking.k8s.io/v1", "Ingress", "site", spec={"defaultBackend": backend}),
        workload("front", "ok", replicas=2, container={"env": [{"name": "ORDERS_URL", "value": "http://orders"}]}),
        workload("orders", "ok", container={"envFrom": [{"configMapRef": {"name": "orders-settings"}}], "env": [secret]}),
        # No kubelet confirms that a pod has stopped.
        workload("db", "stuck", terminationGracePeriodSeconds=0), workload("unrelated", "ok"),
        service("front", "front"), service("orders", "orders"), service("db", "db", 5432),
    ]
    cluster.namespace("shop")
    cluster.create({**it, "metadata": {**it["metadata"], "namespace": "shop"}} for it in objects)

    def has_started() -> bool:
        run_pods(cluster)
        return sum("containerStatuses" in pod["status"] for pod in cluster.call("GET", "/api/v1/namespaces/shop/pods")["items"]) == 5

    checks.check("the shop's pods have started", until(has_started))


def check_workload_tab(cluster: Cluster) -> None:
    def shows(what: str, pattern: str) -> None:
        checks.check(what, session.wait(pattern))

    def generation() -> int:
        return cluster.call("GET", "/apis/apps/v1/namespaces/shop/deployments/db")["metadata"]["generation"]

    def records(event: str) -> list[str]:
        return run(QD, "--session", session.name, "records", "--filter", f"event:{event}").stdout.splitlines()

    def has_recovered() -> bool:
        run_pods(cluster)
        return "recovered: 1 of 1 pods of deployment/db are ready" in session.screen()

    stage_shop(cluster)
    with Session() as session:
        session.type(f"qd kube -n shop --read-only --kubeconfig {cluster.admin}")
        session.wait(r"db-\S+ +0/1")
        session.keys("J")
        shows("J on a pod opens the tab of its workload", r"map ▸ admin ▸ shop ▸ db")
        session.keys("R")
        shows("the tab of a read-only pane refuses a restart", "this pane is read-only")
    with Session() as session:
        session.type(f"qd map deployment/db -n shop --kubeconfig {cluster.admin}")
        shows("qd map opens the tab of a workload", r"map ▸ admin ▸ shop ▸ db")
    with Session() as session:
        session.type(f"qd kube -n shop --kubeconfig {cluster.admin}")
        shows("the outage is announced", "✗ 1 incident")
        session.keys("C-Space", "i")
        shows("the map has the cause and the callers", r"(?s)map ▸ admin ▸ shop ▸ db.*wrong ownership.*site.*front.*orders.*db.*5 restarts")
        shows("the pods and logs follow", r"(?s)pods ▸ db.*logs ▸ db")
        checks.check("other workloads are left out", "unrelated" not in (screen := session.screen()), screen)
        session.keys("Left")
        shows("the configuration follows the selection", r"(?s)configuration ▸ orders.*orders-settings")
        session.keys("Right", "R")
        shows("a restart shows its command", r"(?s)kubectl rollout restart deployment/db -n shop --context admin.*of context admin\?")
        checks.equal("nothing changes before the answer", generation(), 1)
        session.keys("y")
        checks.check("the recovery is reported", until(has_recovered), session.screen())
        for event in ("incident-began", "change", "recovery", "incident-ended"):
            checks.equal(f"{event} is recorded once", len(until(lambda e=event: records(e))), 1)
        cluster.grant("get,list,watch", "pods,deployments", "shop")
        options = {"service": "deploy/db", "namespace": "shop", "kubeconfig": cluster.user}
        run(QD, "--session", session.name, "action", "new-tab", "--kind=service", *(f"--arg={k}={v}" for k, v in options.items()))
        shows("another context has its own tab, where hidden is not healthy", r"(?s)map ▸ user ▸ shop ▸ db.*Cannot tell")


def main() -> None:
    kubelib.isolate("tmux")
    with Cluster(controllers=True) as cluster:
        start_nodes(cluster)
        check_healthy(cluster)
        stage_faults(cluster)
        check_faults(cluster)
        check_spellings(cluster)
        check_pane(cluster)
        check_workload_tab(cluster)
        check_scenarios(cluster)
        check_report_kind(cluster)
    checks.finish("kube findings")


if __name__ == "__main__":
    main()
