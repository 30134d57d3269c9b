"""A real Kubernetes control plane for the tests: etcd, kube-apiserver and, on request, the scheduler and controller manager.

    kubelib.isolate()  # First: it runs the script again in private namespaces.
    with kubelib.Cluster(controllers=True) as cluster:
        cluster.create(kubelib.pod(f"web-{i}") for i in range(100))
        print(cluster.kubectl("get", "pods"))
"""

import http.client
import json
import os
import shutil
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from real.lib import containerlib
from real.lib import peers
from real.lib import ports
from real.lib.containerlib import wait_for

Object = dict[str, Any]

NODE_NAME = "qd"
# The token, name and group of each user. `user` has no rights until `Cluster.grant` gives it some.
USERS = {
    "admin": ("admin-token", "admin", "system:masters"),
    "node": ("node-token", f"system:node:{NODE_NAME}", "system:nodes"),
    "user": ("user-token", "user", "developers"),
}
PROGRAMS = ("etcd", "kube-apiserver", "kube-scheduler", "kube-controller-manager", "kubectl", "openssl")


def isolate(*programs: str) -> Path:
    """Runs the script again in private namespaces and returns its HOME. It is skipped without Kubernetes or one of `programs`."""
    home = containerlib.isolate(*PROGRAMS, *programs)
    peers.require("kubectl")
    peers.require("kube-apiserver")
    return home


def free_port() -> int:
    return ports.unused_port()


def pod(name: str, namespace: str = "default", image: str = "example.test/app:1", **spec: Any) -> Object:
    """Returns a Pod with one container, `app`. `spec` adds or replaces fields of its spec."""
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "namespace": namespace},
        "spec": {"containers": [{"name": "app", "image": image}], **spec},
    }


class Cluster:
    """A control plane in a temporary directory, as a context manager.

    `admin`, `node` and `user` are the paths of kubeconfigs, whose contexts have those names too. As with kubeadm, one CA signs the
    API server's certificate and the client certificate that it presents to kubelets. `arguments` go to kube-apiserver.
    """

    def __init__(self, controllers: bool = False, arguments: Sequence[str] = ()) -> None:
        self.controllers, self.arguments = controllers, arguments
        self.directory = Path(tempfile.mkdtemp(prefix="qd-kube-"))
        self.directory.chmod(0o755)
        self.port, self.etcd_url = free_port(), f"http://127.0.0.1:{free_port()}"
        self.url = f"https://127.0.0.1:{self.port}"
        self.ca = self.directory / "ca.crt"
        self.admin, self.node, self.user = (self.directory / f"{name}.kubeconfig" for name in USERS)
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.connection: http.client.HTTPSConnection | None = None
        self.last_request = 0.0

    def __enter__(self) -> "Cluster":
        try:
            self._start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for name in reversed(list(self.processes)):
            self._kill(name)
        shutil.rmtree(self.directory, ignore_errors=True)

    def _start(self) -> None:
        self._openssl("req", "-x509", *self._new_key("ca"), "-out", "ca.crt", "-subj", "/CN=kubernetes")
        self._openssl("genrsa", "-out", "accounts.key", "2048")
        self.certificate("apiserver", "/CN=kube-apiserver", server=True)
        self.certificate("kubelet-client", "/O=kubeadm:cluster-admins/CN=kube-apiserver-kubelet-client")
        lines = (f"{token},{name},{name},{group}\n" for token, name, group in USERS.values())
        (self.directory / "tokens").write_text("".join(lines))
        for name, (token, _, _) in USERS.items():
            self.kubeconfig(name, {"token": token})
        self._spawn(
            "etcd", "--data-dir=etcd", f"--listen-client-urls={self.etcd_url}", f"--advertise-client-urls={self.etcd_url}",
            f"--listen-peer-urls=http://127.0.0.1:{free_port()}",
        )
        self.start_api()
        if self.controllers:
            self._spawn("kube-scheduler", *self._component_options())
            self.start_controllers()
        self.namespace("default")

    def _component_options(self) -> list[str]:
        return [f"--kubeconfig={self.admin}", "--secure-port=0", "--leader-elect=false"]

    def start_controllers(self, names: str = "*") -> None:
        """Starts the controller manager with these controllers, such as `deployment,replicaset`."""
        self._spawn("kube-controller-manager", *self._component_options(), f"--controllers={names}",
                    f"--flex-volume-plugin-dir={self.directory}/flex", f"--root-ca-file={self.ca}")

    def _spawn(self, program: str, *arguments: str) -> None:
        with open(self.directory / f"{program}.log", "ab") as log:
            self.processes[program] = subprocess.Popen(
                [program, *arguments], cwd=self.directory, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def _kill(self, program: str) -> None:
        process = self.processes.pop(program)
        process.kill()
        process.wait()

    def _openssl(self, *arguments: str) -> None:
        subprocess.run(["openssl", *arguments], cwd=self.directory, check=True, capture_output=True)

    @staticmethod
    def _new_key(name: str) -> list[str]:
        return ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", f"{name}.key"]

    def certificate(self, name: str, subject: str, server: bool = False) -> tuple[Path, Path]:
        """Returns a new certificate and its key, signed by the cluster's CA: for a client, or for a server at 127.0.0.1."""
        extensions = ["basicConstraints=critical,CA:FALSE", f"extendedKeyUsage={'serverAuth' if server else 'clientAuth'}"]
        if server:
            extensions.append("subjectAltName=IP:127.0.0.1,DNS:localhost")
        options = [word for extension in extensions for word in ("-addext", extension)]
        self._openssl("req", "-x509", *self._new_key(name), "-out", f"{name}.crt", "-subj", subject, "-CA", "ca.crt", "-CAkey", "ca.key",
                      *options)
        return self.directory / f"{name}.crt", self.directory / f"{name}.key"

    def kubeconfig(self, name: str, credentials: Object, namespace: str | None = None, **cluster: Any) -> Path:
        """Writes a kubeconfig whose only context is `name`. `cluster` adds or replaces fields of its cluster entry."""
        path = self.directory / f"{name}.kubeconfig"
        context = {"cluster": name, "user": name, **({"namespace": namespace} if namespace else {})}
        path.write_text(json.dumps({
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": name,
            "clusters": [{"name": name, "cluster": {"server": self.url, "certificate-authority": str(self.ca), **cluster}}],
            "users": [{"name": name, "user": credentials}],
            "contexts": [{"name": name, "context": context}],
        }))
        return path

    def start_api(self) -> None:
        """Starts kube-apiserver and waits until it is ready."""
        self._spawn(
            "kube-apiserver", f"--etcd-servers={self.etcd_url}", "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none", f"--secure-port={self.port}", "--tls-cert-file=apiserver.crt",
            "--tls-private-key-file=apiserver.key", "--client-ca-file=ca.crt", "--token-auth-file=tokens",
            "--authorization-mode=Node,RBAC", "--enable-admission-plugins=NodeRestriction", "--service-cluster-ip-range=10.96.0.0/16",
            "--service-account-issuer=qd", "--service-account-key-file=accounts.key", "--service-account-signing-key-file=accounts.key",
            "--kubelet-client-certificate=kubelet-client.crt", "--kubelet-client-key=kubelet-client.key",
            "--kubelet-preferred-address-types=InternalIP,ExternalIP,Hostname", *self.arguments,
        )
        wait_for("kube-apiserver", self._is_ready, 300)

    def _is_ready(self) -> bool:
        for program, process in self.processes.items():
            if process.poll() is not None:
                sys.exit(f"{program} exited:\n{(self.directory / f'{program}.log').read_text()[-3000:]}")
        try:
            return self.request("GET", "/readyz")[0] == 200
        except (OSError, http.client.HTTPException):
            return False

    def stop_api(self) -> None:
        """Kills kube-apiserver. etcd keeps the objects."""
        self._kill("kube-apiserver")
        self.connection = None

    def restart_api(self) -> None:
        self.stop_api()
        self.start_api()

    def request(self, method: str, path: str, body: object = None) -> tuple[int, Any]:
        """Sends a request as the admin over one lasting connection, and returns the status and the JSON or text of the response.

        A PATCH is a JSON merge patch.
        """
        # The server closes a connection that has been idle for 90 s.
        if time.monotonic() - self.last_request > 30:
            self.connection = None
        self.last_request = time.monotonic()
        connection = self.connection or http.client.HTTPSConnection(
            "127.0.0.1", self.port, timeout=90, context=ssl.create_default_context(cafile=self.ca)
        )
        self.connection = None
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {USERS['admin'][0]}", "Content-Type": content_type}
        connection.request(method, path, None if body is None else json.dumps(body).encode(), headers)
        response = connection.getresponse()
        text = response.read().decode()
        self.connection = connection
        return response.status, json.loads(text) if response.getheader("Content-Type") == "application/json" else text

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Returns the response to a request that must succeed."""
        status, response = self.request(method, path, body)
        if status >= 300:
            sys.exit(f"{method} {path} returned {status}: {response}")
        return response

    def create(self, objects: Iterable[Object]) -> list[Object]:
        """Creates objects of the built-in kinds, far faster than kubectl does, and returns them as stored."""
        created = []
        for item in objects:
            version, kind = item["apiVersion"], item["kind"].lower()
            path = "/api/v1" if version == "v1" else f"/apis/{version}"
            if kind not in ("namespace", "node", "clusterrole", "clusterrolebinding", "customresourcedefinition"):
                path += f"/namespaces/{item['metadata'].get('namespace', 'default')}"
            created.append(self.call("POST", f"{path}/{kind}{'es' if kind.endswith('s') else 's'}", item))
        return created

    def namespace(self, name: str) -> None:
        """Creates a namespace if it is missing, with the service account without which pods are refused."""
        accounts = f"/api/v1/namespaces/{name}/serviceaccounts"
        self.request("POST", "/api/v1/namespaces", {"metadata": {"name": name}})
        wait_for(f"namespace {name}", lambda: self.request("POST", accounts, {"metadata": {"name": "default"}})[0] in (201, 409))

    def grant(self, verbs: str, resources: str, namespace: str = "default") -> None:
        """Gives `user` rights in one namespace, such as `grant("get,list,watch", "pods,pods/log")`."""
        name = f"user-{os.urandom(4).hex()}"
        self.kubectl("create", "role", name, f"--verb={verbs}", f"--resource={resources}", "-n", namespace)
        self.kubectl("create", "rolebinding", name, f"--role={name}", "--user=user", "-n", namespace)

    def kubectl_command(self, *arguments: str, kubeconfig: Path | None = None) -> list[str]:
        """Returns the command line of kubectl (default: as the admin)."""
        return ["kubectl", f"--kubeconfig={kubeconfig or self.admin}", f"--cache-dir={self.directory}/cache", *arguments]

    def kubectl(self, *arguments: str, kubeconfig: Path | None = None, stdin: str = "", check: bool = True) -> str:
        """Returns kubectl's output. If it fails, exits; with `check=False`, returns its error message too."""
        command = self.kubectl_command(*arguments, kubeconfig=kubeconfig)
        result = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=300)
        if result.returncode and check:
            sys.exit(f"kubectl {' '.join(arguments)} failed: {result.stdout}{result.stderr}")
        return result.stdout + (result.stderr if result.returncode else "")
