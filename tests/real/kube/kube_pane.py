#!/usr/bin/env python3
"""Compares `qd kube` and its pane with kubectl on a real API server. --full uses 5,000 pods instead of 520."""
import http.server
import json
import os
import re
import ssl
import sys
import threading
import time
from pathlib import Path
from urllib.parse import parse_qs, urlparse

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.kube import kubelib
from real.kube import kubeopslib
from real.lib.containerlib import QD, Checks, run, wait_for
from real.kube.kubelib import Cluster, Object
from real.lib.session import Session, until

PODS = 5000 if "--full" in sys.argv else 520
SECRET = "hunter2-in-clear"
UNITS = {"s": 1, "m": 60, "h": 3600, "d": 86400}
AGE = re.compile(r"(?<![\w/.-])(?:\d+[smhd]){1,2}(?![\w/.-])")
checks = Checks()


def ago(seconds: float) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() - seconds))


def without_ages(line: str) -> str:
    return " ".join(AGE.sub("AGE", line).split())


def ages(line: str) -> list[int]:
    return [sum(int(n) * UNITS[unit] for n, unit in re.findall(r"(\d+)(.)", age)) for age in AGE.findall(line)]


def set_state(cluster: Cluster, name: str, waiting: str = "", restarts: int = 0, namespace: str = "default") -> None:
    """Writes the status that a kubelet would report for a running or waiting pod."""
    container: Object = {"name": "app", "image": "x", "imageID": "", "ready": not waiting, "restartCount": restarts}
    container["state"] = {"waiting": {"reason": waiting}} if waiting else {"running": {"startedAt": ago(5)}}
    if restarts:
        # A running container whose restarts are recent would be failing.
        container["lastState"] = {"terminated": {"exitCode": 137, "reason": "OOMKilled", "finishedAt": ago(20 if waiting else 900)}}
    status = {"phase": "Running", "containerStatuses": [container], "conditions": [{"type": "Ready", "status": str(not waiting)}]}
    cluster.call("PATCH", f"/api/v1/namespaces/{namespace}/pods/{name}/status", {"status": status})


def add_event(cluster: Cluster, reason: str) -> None:
    uid = cluster.call("GET", "/api/v1/namespaces/default/pods/crashing")["metadata"]["uid"]
    cluster.create([{
        "apiVersion": "v1", "kind": "Event", "metadata": {"name": reason.lower()}, "type": "Warning", "reason": reason,
        "message": "it broke", "lastTimestamp": ago(0), "firstTimestamp": ago(0), "count": 1,
        "involvedObject": {"kind": "Pod", "name": "crashing", "namespace": "default", "uid": uid},
    }])


class Kubelet(http.server.BaseHTTPRequestHandler):
    """Serves one log line that names the pod and the run."""

    def do_GET(self) -> None:
        url = urlparse(self.path)
        which = "previous" if parse_qs(url.query).get("previous") else "current"
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"2026-01-31T12:00:00.000000000Z {which} log of {url.path.split('/')[3]}\n".encode())

    def log_message(self, *_: object) -> None:
        pass


def start_kubelet(cluster: Cluster) -> int:
    server, context = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Kubelet), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*cluster.certificate("kubelet", "/CN=kubelet", server=True))
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port


def populate(cluster: Cluster) -> None:
    cluster.namespace("team")
    endpoints = {"kubeletEndpoint": {"Port": start_kubelet(cluster)}}
    node = {"addresses": [{"type": "InternalIP", "address": "127.0.0.1"}], "daemonEndpoints": endpoints}
    cluster.create([{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "worker"}, "status": node}])
    cluster.create(kubelib.pod(f"load-{index:04}") for index in range(PODS))
    for name in ("crashing", "web-a", "web-b"):
        pod = kubelib.pod(name, nodeName="worker")
        pod["metadata"]["labels"] = {"app": name.split("-")[0]}
        cluster.create([pod])
        set_state(cluster, name, *(("CrashLoopBackOff", 12) if name == "crashing" else ("", 2)))
    cluster.create([kubelib.pod("own", "team")])
    add_event(cluster, "Historic")
    cluster.kubectl("create", "deployment", "web", "--image=example.test/app:1")
    cluster.kubectl("create", "cronjob", "nightly", "--image=x", "--schedule=0 0 * * *")
    cluster.kubectl("create", "job", "once", "--image=x")
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"}, "stringData": {"password": SECRET}}
    cluster.kubectl("apply", "-f-", stdin=json.dumps(secret))
    columns = [{"name": "Size", "type": "integer", "jsonPath": ".spec.size"}, {"name": "Due", "type": "date", "jsonPath": ".spec.due"}]
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    cluster.create([{
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "widgets.example.test"},
        "spec": {"group": "example.test", "scope": "Namespaced", "names": {"plural": "widgets", "kind": "Widget", "shortNames": ["wd"]},
                 "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema, "additionalPrinterColumns": columns}]},
    }])
    for name, spec in (("big", {"size": 10, "due": ago(7200)}), ("blank", {})):
        widget = {"apiVersion": "example.test/v1", "kind": "Widget", "metadata": {"name": name}, "spec": spec}
        wait_for("the CRD", lambda w=widget: cluster.request("POST", "/apis/example.test/v1/namespaces/default/widgets", w)[0] == 201)
    # An aggregated API whose service does not exist.
    cluster.call("POST", "/apis/apiregistration.k8s.io/v1/apiservices", {
        "metadata": {"name": "v1beta1.metrics.k8s.io"},
        "spec": {"group": "metrics.k8s.io", "version": "v1beta1", "groupPriorityMinimum": 100, "versionPriority": 100,
                 "insecureSkipTLSVerify": True, "service": {"name": "absent", "namespace": "default"}},
    })


def check_command(cluster: Cluster) -> None:
    for arguments in ("pods", "po -A", "pods -l app=web", *"deploy svc nodes ns secrets wd ev cj jobs clusterroles".split()):
        expected = cluster.kubectl("get", *arguments.split(), "-o", "wide" if arguments != "ev" else "")
        own = run(QD, "kube", *arguments.split(), "--kubeconfig", cluster.admin, *(["--wide"] if arguments != "ev" else [])).stdout
        lines = [list(map(without_ages, text.splitlines())) for text in (own, expected)]
        checks.check(f"qd kube {arguments} equals kubectl", lines[0] == lines[1] and len(lines[0]) > 1, set(lines[0]) ^ set(lines[1]))
    rows = json.loads(run(QD, "kube", "--kubeconfig", cluster.admin, "--json", "--filter", "restarts:>1 sort:-restarts").stdout)
    found = [(row["name"], row["health"]) for row in rows]
    checks.equal("--filter and --json", found, [("crashing", "failing"), ("web-a", "ok"), ("web-b", "ok")])
    certificate, key = cluster.certificate("operator", "/O=system:masters/CN=operator")
    credential = {"status": {"clientCertificateData": certificate.read_text(), "clientKeyData": key.read_text()}}
    plugin = cluster.kubeconfig("plugin", {"exec": {"command": "printf", "args": ["%s", json.dumps(credential)]}})
    checks.check("a plugin's client certificate", "worker" in run(QD, "kube", "no", "--kubeconfig", plugin).stdout)
    for expected, kubeconfig, *arguments in (
        ("no kubeconfig found", Path("missing")),
        ("unauthorized (401)", cluster.kubeconfig("stranger", {"token": "wrong"})),
        ('forbidden (403): pods is forbidden: User "user"', cluster.user),
        ("is not a trusted CA", cluster.kubeconfig("other-ca", {}, **{"certificate-authority": str(certificate)})),
        ("cannot reach", cluster.kubeconfig("down", {}, server=f"https://127.0.0.1:{kubelib.free_port()}")),
        ("`gadgets` not found on the server; these APIs are unavailable: metrics.k8s.io", cluster.admin, "gadgets"),
        ("unable to parse requirement", cluster.admin, "-l", "a b"),
    ):
        result = run(QD, "kube", "--kubeconfig", kubeconfig, *arguments, check=False)
        checks.check(expected, result.returncode == 1 and expected in result.stderr and not result.stdout, result)


def visible_rows(session: Session) -> list[str]:
    """Returns the rows of the table of pods, without the frame and the pointer."""
    found = (re.search(r"[a-z][\w-]* +\d+/\d+ .*[\w>]", line) for line in session.screen().splitlines()[2:-2])
    return [match.group() for match in found if match]


def all_rows(session: Session, count: int) -> list[str]:
    """Pages through the table until it has seen `count` rows or its end."""
    session.keys("Home")
    time.sleep(0.3)
    rows = {row.split()[0]: row for row in visible_rows(session)}
    session.keys("PageDown")
    while len(rows) < count:
        session.keys("PageDown")
        if not until(lambda: any(row.split()[0] not in rows for row in visible_rows(session)), 3):
            break
        rows.update((row.split()[0], row) for row in visible_rows(session))
    session.keys("Home")
    return list(rows.values())


def check_rows(what: str, session: Session, cluster: Cluster) -> None:
    expected = list(map(without_ages, cluster.kubectl("get", "pods", "-o", "wide", "--no-headers").splitlines()))
    session.wait(rf" {len(expected):,} pods")
    is_equal = until(lambda: list(map(without_ages, all_rows(session, len(expected)))) == expected, 60)
    checks.check(f"{len(expected)} rows equal kubectl's {what}", is_equal, session.screen()[:2000])


def check_ticking(session: Session, cluster: Cluster) -> None:
    def from_kubectl() -> list[int]:
        return ages(cluster.kubectl("get", "pod", "crashing", "--no-headers"))

    def from_pane() -> list[int]:
        return ages(session.wait(r"crashing .*").group())

    set_state(cluster, "crashing", "CrashLoopBackOff", 13)
    session.wait(r"crashing .* 13 \(")
    first = from_pane()
    checks.check("ages advance without a change", until(lambda: from_pane()[0] > first[0] + 1))

    def is_between() -> bool:
        return all(low - 2 <= own <= high + 1 for low, own, high in zip(from_kubectl(), from_pane(), from_kubectl(), strict=True))

    checks.check("ages equal kubectl's", until(is_between, 20), (from_pane(), from_kubectl()))


def churn(cluster: Cluster, first: int) -> None:
    for index in range(first, first + 30, 3):
        cluster.call("DELETE", f"/api/v1/namespaces/default/pods/load-{index:04}")
        set_state(cluster, f"load-{index + 1:04}", restarts=index)
        set_state(cluster, f"load-{index + 2:04}", "ImagePullBackOff")
        cluster.create([kubelib.pod(f"load-{index:04}-{suffix}") for suffix in "ab"])


def shows(what: str, session: Session, pattern: str) -> None:
    session.wait(pattern)
    checks.check(what, True)


def close_tab(session: Session, title: str) -> None:
    run(QD, "--session", session.name, "action", "close-tab")
    session.wait(title)


def check_table(session: Session, cluster: Cluster) -> None:
    session.tmux("resize-window", "-x", "200", "-y", "300")
    check_rows("at first", session, cluster)
    check_ticking(session, cluster)
    churn(cluster, 0)
    add_event(cluster, "BeforeRestart")
    check_rows("after churn", session, cluster)
    cluster.stop_api()
    shows("an outage marks the rows as stale", session, r"(?s)crashing.*stale for \d+s.*cannot reach")
    cluster.start_api()
    churn(cluster, 30)
    wait_for("the end of the outage", lambda: "stale" not in session.screen())
    check_rows("after a restart of the API server", session, cluster)
    add_event(cluster, "AfterRestart")
    session.tmux("resize-window", "-x", "200", "-y", "70")

    def reasons() -> list[str]:
        return re.findall(r"pod/crashing: (\w+)", run(QD, "--session", session.name, "records", "reason:*", check=False).stdout)

    until(lambda: "AfterRestart" in reasons())
    checks.equal("each new event is recorded once", reasons(), ["BeforeRestart", "AfterRestart"])


def press_until(session: Session, key: str, text: str) -> None:
    """Repeats a key, since a tab ignores it until its program has exited."""

    def is_shown() -> bool:
        if text in session.screen():
            return True
        session.keys(key)
        return False

    wait_for(text, is_shown)


def check_navigation(session: Session, cluster: Cluster) -> None:
    session.keys("d")
    shows("d shows the last exit", session, r"last exit +OOMKilled, exit code 137")
    session.keys("Right")
    shows("d shows the events", session, "Warning Historic: it broke")
    session.keys("Right", "d", "P")
    shows("P opens the previous log", session, "previous log of crashing")
    close_tab(session, "default ▸ pods")
    session.type("Ksecret")
    session.wait(r"db +Opaque")
    session.keys("d")
    screen = session.wait(r"(?s).*password: <masked>.*").group()
    checks.check("a Secret is masked", "last-applied-configuration: <masked>" in screen and SECRET not in screen, screen)
    session.type("dKnodes")
    session.wait("worker")
    session.keys("Enter")
    shows("Enter on a node shows its pods", session, r"(?s)node/worker ▸ pods.* 3 pods")
    session.keys("2")
    shows("a failing API is named", session, "unavailable APIs: metrics.k8s.io")
    session.type("/deployments")
    session.keys("Enter")
    session.wait(r"web +0/1")
    session.keys("l")
    shows("l merges a workload's logs", session, r"(?s)(current log of web-[ab].*){2}")
    close_tab(session, "▸ deployments")
    session.keys("Enter")
    shows("Enter on a workload shows its pods", session, r"(?s)deployment/web ▸ pods.*web-a.* 2 pods")
    session.keys("Escape")
    shows("Esc returns to the workload", session, "default ▸ deployments")
    session.wait(r"web +0/1")
    session.keys("Enter")
    session.wait("web-a")
    session.keys("e")
    wait_for("the edit", lambda: "edited" in cluster.kubectl("get", "pod", "web-a", "--show-labels"))
    shows("e edits with kubectl", session, "pod/web-a edited")
    original = cluster.admin.read_text()
    other = json.loads(original)
    other["clusters"][0]["cluster"]["server"] += "/other"
    cluster.admin.write_text(json.dumps(other))
    press_until(session, "Enter", "now names another cluster")
    cluster.admin.write_text(original)
    cluster.call("DELETE", "/api/v1/namespaces/default/pods/web-a", {"gracePeriodSeconds": 0})
    cluster.create([kubelib.pod("web-a")])
    press_until(session, "Enter", "web-a was replaced by another object")
    checks.check("a rerun of kubectl stays with its cluster and object", True)
    close_tab(session, "deployment/web ▸ pods")


def check_deletion(session: Session, cluster: Cluster) -> None:
    path = "/api/v1/namespaces/default/pods/load-0100"
    session.type("Kpo")
    session.type("/name:load-0100")
    session.wait(r"name:load-0100.* 1/")
    session.keys("D")
    shows("D names the context", session, r"Delete pod/load-0100 in namespace default of context admin\?")
    cluster.call("DELETE", path)
    cluster.create([kubelib.pod("load-0100")])
    set_state(cluster, "load-0100")
    session.wait(r"load-0100 .*Running")
    session.keys("y")
    session.wait("was replaced")
    checks.equal("D spares a later pod with the same name", cluster.request("GET", path)[0], 200)
    session.keys("D", "y")
    checks.check("D deletes", until(lambda: cluster.request("GET", path)[0] == 404))
    names = ["marked-a", "marked-b", "marked-c"]
    cluster.create([kubelib.pod(name) for name in names])
    session.keys("/", "C-u")
    session.type("name:marked-*")
    session.wait(r"name:marked-\*.* 3/")
    session.keys("Home", "Space", "Space", "D")
    shows("D lists the marked pods", session, r"Delete 2 Pod objects \(marked-a, marked-b\)")
    session.keys("y")
    session.wait("requested the deletion of 2 objects")
    statuses = [cluster.request("GET", f"/api/v1/namespaces/default/pods/{name}")[0] for name in names]
    checks.equal("D deletes the marked pods only", statuses, [404, 404, 200])
    cluster.call("DELETE", "/api/v1/namespaces/default/pods/marked-c")


def check_restricted_user(cluster: Cluster) -> None:
    cluster.grant("get,list,watch,delete", "pods", "team")
    with Session() as session:
        session.type(f"KUBECONFIG={cluster.user}:{cluster.admin} qd kube --read-only")
        shows("a denied namespace is an error", session, r"forbidden \(403\): pods is forbidden")
        session.type("gnteam")
        shows("pod rights in one namespace suffice", session, r"(?s)own +0/1 +Pending.*no permission for events")
        cluster.create([kubelib.pod("second", "team")])
        shows("that namespace is watched", session, " 2 pods")
        session.keys("D")
        shows("--read-only refuses D", session, "this pane is read-only")
        session.keys("3")
        session.wait("cannot list namespaces")
        session.keys("4", "Enter")
        shows("the context picker switches users", session, r"(?s)admin ▸ default ▸ pods.*crashing")
    checks.equal("the kubeconfig is unchanged", json.loads(cluster.user.read_text())["current-context"], "user")


def main() -> None:
    kubelib.isolate("tmux")
    Path("editor").write_text("#!/bin/sh\nsed -i 's/^    app: web$/&\\n    edited: x/' \"$1\"\n")
    os.chmod("editor", 0o755)
    os.environ["KUBE_EDITOR"] = os.path.abspath("editor")
    with Cluster() as cluster:
        populate(cluster)
        check_command(cluster)
        with Session() as session:
            session.type(f"qd action new-tab --kind kube --arg kubeconfig={cluster.admin}")
            check_table(session, cluster)
            check_navigation(session, cluster)
            check_deletion(session, cluster)
        check_restricted_user(cluster)
        kubeopslib.check_operations(cluster, checks)
    checks.finish("kube pane")


if __name__ == "__main__":
    main()
