"""Faults that a real control plane produces by itself, and similar healthy states. Each has its own namespace."""
from real.kube.kubelib import Object

ADMISSION, NETWORK, RBAC = "admissionregistration.k8s.io/v1", "networking.k8s.io/v1", "rbac.authorization.k8s.io/v1"
NEW_PODS = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}


def item(version: str, kind: str, name: str, **fields: object) -> Object:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **fields}


def workload(
    name: str, behaviour: str, kind: str = "Deployment", replicas: int = 1, container: Object | None = None, **pod: object
) -> Object:
    app = {"name": "app", "image": f"example.test/{behaviour}:1", "ports": [{"containerPort": 8080}], **(container or {})}
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [app], "nodeSelector": {"role": "worker"}, **pod}}
    spec = {"backoffLimit": 0} if kind == "Job" else {"replicas": replicas, "selector": {"matchLabels": {"app": name}}}
    version = "batch/v1" if kind == "Job" else "apps/v1"
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": {"template": template, **spec}}


def service(name: str, app: str, port: int = 80, target: int | str = 8080) -> Object:
    spec = {"selector": {"app": app}, "ports": [{"port": port, "targetPort": target}]}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}


def only(namespace: str) -> Object:
    return {"matchLabels": {"kubernetes.io/metadata.name": namespace}}


def site(**spec: object) -> list[Object]:
    ingress = item(NETWORK, "Ingress", "site", spec={"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}, **spec})
    return [workload("web", "ok"), service("web", "web"), ingress]


def with_spec(base: Object, **spec: object) -> Object:
    return {**base, "spec": {**base["spec"], **spec}}


def webhook(namespace: str, backend: str) -> Object:
    return item(ADMISSION, "ValidatingWebhookConfiguration", namespace, webhooks=[{
        "name": f"{namespace}.example.test", "rules": [NEW_PODS], "namespaceSelector": only(namespace), "sideEffects": "None",
        "admissionReviewVersions": ["v1"], "clientConfig": {"service": {"namespace": backend, "name": "web", "port": 80}},
    }])


def budget() -> Object:
    return item("policy/v1", "PodDisruptionBudget", "web", spec={"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}})


WEB, GREEDY = workload("web", "ok"), workload("web", "ok", container={"resources": {"requests": {"memory": "2Gi"}}})
TLS = {"ingressClassName": "edge", "tls": [{"secretName": "tls"}]}
# The objects that must be in force before the scenarios start, by namespace.
SETUP = {
    "default": [
        item(NETWORK, "IngressClass", "edge", spec={"controller": "example.test/edge"}),
        item("storage.k8s.io/v1", "StorageClass", "late", provisioner="example.test/disk", volumeBindingMode="WaitForFirstConsumer"),
        item(ADMISSION, "ValidatingAdmissionPolicy", "owner", spec={
            "matchConstraints": {"resourceRules": [NEW_PODS], "namespaceSelector": only("policy")},
            "validations": [{"expression": "false", "message": "an owner is required"}],
        }),
        item(ADMISSION, "ValidatingAdmissionPolicyBinding", "owner", spec={"policyName": "owner", "validationActions": ["Deny"]}),
        webhook("hook", "absent"), webhook("unused-hook", "guard"),
        item("apiextensions.k8s.io/v1", "CustomResourceDefinition", "certificates.example.test", spec={
            "group": "example.test", "scope": "Namespaced", "names": {"kind": "Certificate", "plural": "certificates"},
            "versions": [{"name": "v1", "served": True, "storage": True,
                          "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}}],
        }),
    ],
    "range": [item("v1", "LimitRange", "small", spec={"limits": [{"type": "Container", "max": {"memory": "1Gi"}}]})],
}
# The objects of each namespace, and a part of its only headline. A healthy one has none.
SCENARIOS = {
    "class": (site(ingressClassName="nginx"), "ingress/site is served by no controller: IngressClass nginx does not exist"),
    "tls": (site(**TLS), "Secret tls does not exist"),
    "issuer": ([*site(**TLS), item("example.test/v1", "Certificate", "site", spec={"secretName": "tls"}, status={
        "conditions": [{"type": "Ready", "status": "False", "message": "rate limited"}],
    })], "certificate/site is not ready: rate limited"),
    "priority": ([workload("web", "ok", priorityClassName="high")], "web: pods are refused: PriorityClass high does not exist"),
    "runtime": ([workload("web", "ok", runtimeClassName="kata")], "web: pods are refused: RuntimeClass kata does not exist"),
    "policy": ([WEB], "ValidatingAdmissionPolicy owner: an owner is required"),
    "range": ([GREEDY], "deployment/web is refused by LimitRange small"),
    "hook": ([WEB], "web: admission webhook hook.example.test cannot be called"),
    "unused-hook": ([], "refuses writes of pods: service/web in guard has no working endpoints"),
    "guard": ([workload("web", "ok", replicas=0), service("web", "web")], "deployment/web is scaled to 0"),
    "drain": ([workload("web", "ok", nodeName="full"), budget()], "cannot be evicted from cordoned node/full"),
    "dns": ([WEB, item(NETWORK, "NetworkPolicy", "deny", spec={"policyTypes": ["Egress"]})], "NetworkPolicy deny blocks egress to DNS"),
    "role": ([WEB, item(RBAC, "RoleBinding", "read", roleRef={"kind": "ClusterRole", "name": "reader"},
                        subjects=[{"kind": "ServiceAccount", "name": "default"}])], "ClusterRole reader does not exist"),
    "peers": ([with_spec(workload("db", "ok", "StatefulSet", 2), serviceName="db")], "Service db does not exist"),
    "scale": ([item("autoscaling/v2", "HorizontalPodAutoscaler", "web", spec={
        "maxReplicas": 2, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
    })], "Deployment web does not exist"),
    "manual": ([item("v1", "Service", "db", spec={"ports": [{"port": 5432}]})], "it has no selector"),
    "served": ([*site(**TLS), item("v1", "Secret", "tls"), budget()], ""),
    "idle": ([workload("web", "ok", replicas=0), service("web", "web"), item("v1", "PersistentVolumeClaim", "data", spec={
        "accessModes": ["ReadWriteOnce"], "storageClassName": "late", "resources": {"requests": {"storage": "1Gi"}},
    }), item("batch/v1", "CronJob", "sync", spec={
        "schedule": "* * * * *", "suspend": True, "jobTemplate": {"spec": workload("sync", "ok", "Job", restartPolicy="Never")["spec"]},
    })], ""),
}
