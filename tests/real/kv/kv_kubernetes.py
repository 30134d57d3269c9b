#!/usr/bin/env python3
"""`qd kv` and the KV pane on the etcd of a real API server: each decoded value must equal the server's own JSON.

pod_node.py runs this on its cluster, where controllers and a node have written statuses.
"""

import json
import re
import secrets
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.kube import kubelib
from real.lib.containerlib import QD, Checks, run, wait_for
from real.lib.session import Session

PASSWORD = secrets.token_hex(12)
MANIFESTS = """
{apiVersion: v1, kind: Secret, metadata: {name: login}, stringData: {password: PASSWORD}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: mixed}, data: {empty: "", text: "a\\nb é"}, binaryData: {raw: /wA=}, immutable: false}
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec:
  type: NodePort
  selector: {app: shop}
  sessionAffinity: ClientIP
  ports: [{name: a, port: 80, targetPort: http}, {name: b, port: 81, targetPort: 8081, appProtocol: h2c}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: shop, labels: {app: shop}}
spec:
  replicas: 0
  selector: {matchExpressions: [{key: app, operator: In, values: [shop]}]}
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
  template:
    metadata: {labels: {app: shop}}
    spec:
      automountServiceAccountToken: false
      securityContext: {runAsUser: 0, supplementalGroups: [1, 2], sysctls: [{name: net.core.somaxconn, value: "9"}]}
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: a, operator: Exists}]}]}
        podAntiAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 5, podAffinityTerm: {topologyKey: zone}}]}
      topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule}]
      tolerations: [{key: a, effect: NoExecute, tolerationSeconds: -1}]
      hostAliases: [{ip: 10.0.0.1, hostnames: [db]}]
      volumes:
        - {name: a, emptyDir: {sizeLimit: 1Mi}}
        - {name: b, secret: {secretName: login, items: [{key: password, path: p}]}}
        - {name: c, nfs: {server: files, path: /}}
        - {name: d, csi: {driver: x.test, volumeAttributes: {k: v}}}
      initContainers: [{name: side, image: side, restartPolicy: Always}]
      containers:
        - name: app
          image: app
          ports: [{name: http, containerPort: 80}]
          env:
            - {name: A, valueFrom: {resourceFieldRef: {resource: limits.cpu}}}
            - {name: B, valueFrom: {configMapKeyRef: {name: m, key: k}}}
          resources: {limits: {cpu: 500m, memory: 1Gi}}
          livenessProbe: {httpGet: {port: http, httpHeaders: [{name: A, value: b}]}}
          readinessProbe: {tcpSocket: {port: 80}}
          startupProbe: {grpc: {port: 81}}
          lifecycle: {preStop: {sleep: {seconds: 3}}}
          securityContext: {capabilities: {drop: [ALL]}, allowPrivilegeEscalation: false, seccompProfile: {type: RuntimeDefault}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: idle}
spec:
  selector: {matchLabels: {app: idle}}
  template: {metadata: {labels: {app: idle}}, spec: {nodeSelector: {zone: none}, containers: [{name: a, image: a}]}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: nightly}
spec:
  schedule: 0 3 * * *
  suspend: true
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: a, image: a}]}}}}
---
{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: fast}, provisioner: x.test/a, parameters: {a: b}}
---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: disk},
 spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /d}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: disk},
 spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
{apiVersion: v1, kind: ResourceQuota, metadata: {name: quota}, spec: {hard: {pods: "9"}}}
---
{apiVersion: v1, kind: LimitRange, metadata: {name: limits}, spec: {limits: [{type: Container, max: {cpu: "2"}}]}}
---
{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: shop}, spec: {maxUnavailable: 0, selector: {matchLabels: {app: shop}}}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: shop}
spec: {scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: shop}, maxReplicas: 3, behavior: {scaleUp: {selectPolicy: Max}}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop}
spec:
  tls: [{hosts: [a.test], secretName: login}]
  rules: [{host: a.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: shop, port: {number: 80}}}}]}}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: shop}
spec: {podSelector: {}, ingress: [{from: [{ipBlock: {cidr: 10.0.0.0/8}}], ports: [{port: 80}]}]}
"""
SCHEMA = Path(__file__).resolve().parents[3] / "app/front/kv/src/kubernetes/schema.txt"
KINDS = set(re.findall(r"(?m)^([\w.]+/[\w/]+) ", SCHEMA.read_text()))


def differences(decoded: Any, served: Any, path: str = "") -> Iterator[str]:
    """Yields the places where two values differ. A null counts as absent, as protobuf cannot store it."""
    if isinstance(decoded, dict) and isinstance(served, dict):
        for key in decoded.keys() | served.keys():
            yield from differences(decoded.get(key), served.get(key), f"{path}.{key}")
    elif isinstance(decoded, list) and isinstance(served, list) and len(decoded) == len(served):
        for index, pair in enumerate(zip(decoded, served, strict=True)):
            yield from differences(*pair, f"{path}[{index}]")
    elif json.dumps(decoded) != json.dumps(served):
        yield f"{path}: {decoded!r} is not {served!r}"


def compare(checks: Checks, cluster: kubelib.Cluster) -> set[str]:
    """Compares the objects of all kinds in the schema at one revision, and returns the kinds that have any."""
    revision = cluster.call("GET", "/api/v1/namespaces")["metadata"]["resourceVersion"]
    scan = run(QD, "kv", "scan", "--prefix=/registry/", "--limit=100000", "--decode", "--json", f"--as-of={revision}",
               "--etcd", cluster.etcd_url)
    values = [json.loads(json.loads(line)["value"]) for line in scan.stdout.split("\n") if line]
    stored = {value["metadata"].get("uid"): value for value in values}
    checks.check("no Secret is printed", PASSWORD not in scan.stdout)
    found, faults = set(), []
    for name in sorted(KINDS):
        version, _, kind = name.rpartition("/")
        plural = re.sub("y$", "ie", re.sub("ss$", "sse", kind.lower())).removesuffix("s") + "s"
        path = f"/api{'' if version == 'v1' else 's'}/{version}/{plural}?resourceVersion={revision}&resourceVersionMatch=Exact"
        for item in cluster.call("GET", path)["items"]:
            found.add(name)
            # etcd's revision is the resource version.
            del item["metadata"]["resourceVersion"]
            decoded = stored[item["metadata"]["uid"]]
            for claim in item["spec"].get("volumeClaimTemplates", []) if kind == "StatefulSet" else []:
                # The API server adds these when it converts the object.
                del claim["apiVersion"], claim["kind"]
            if kind == "PersistentVolumeClaim":
                # Until a controller first writes the claim, no phase is stored, and the API server serves this default.
                decoded.setdefault("status", {}).setdefault("phase", "Pending")
            if kind == "Secret":
                for fields in (item, decoded):
                    fields["data"] = sorted(fields["data"])
                    fields["metadata"]["annotations"] = sorted(fields["metadata"].get("annotations", {}))
            faults += differences(decoded, {"apiVersion": version, "kind": kind, **item}, f"{kind}/{item['metadata']['name']}")
    checks.equal(f"objects of {len(found)} kinds equal the API server's JSON", faults[:20], [])
    others = [value for value in values if value["kind"] == "FlowSchema"]
    checks.check("another kind has its metadata, and numbers", others[0]["metadata"]["name"] and "2" in others[0], others[0])
    return found


def check(checks: Checks, cluster: kubelib.Cluster) -> set[str]:
    cluster.namespace("stored")
    cluster.kubectl("apply", "-n", "stored", "-f", "-", stdin=MANIFESTS.replace("PASSWORD", PASSWORD))
    # Controllers create these.
    for collection in ("/api/v1/endpoints", "/apis/discovery.k8s.io/v1/endpointslices", "/apis/apps/v1/controllerrevisions"):
        wait_for(collection, lambda path=collection: cluster.call("GET", path)["items"])  # type: ignore[misc]
    found = compare(checks, cluster)
    get = (QD, "kv", "get", "/registry/secrets/stored/login", "--etcd", cluster.etcd_url)
    checks.equal("a Secret has its keys and sizes", json.loads(run(*get, "--decode").stdout)["data"], {"password": "(masked, 24 B)"})
    checks.check("a pipe gets the stored bytes", run(*get).stdout.startswith("k8s\0"))
    with Session() as session:
        session.type(f"qd kv get /registry/storageclasses/fast --etcd {cluster.etcd_url}")
        session.wait('"provisioner": "x.test/a"')
        session.type(f"qd action new-pane --kind kv --arg etcd={cluster.etcd_url} --arg prefix=/registry/secrets/stored/")
        session.wait("1/1 up")
        session.keys("2")
        session.wait(r"login +v1 Secret")
        session.keys("d")
        screen = session.wait(r'"password": "\(masked, 24 B\)"[\s\S]*"type": "Opaque"').string
        checks.check("the pane names a Secret's fields, and masks its values", PASSWORD not in screen, screen)
    return found


if __name__ == "__main__":
    kubelib.isolate("tmux")
    with kubelib.Cluster(controllers=True) as own_cluster:
        check(own_checks := Checks(), own_cluster)
    own_checks.finish("kv_kubernetes")
