#!/usr/bin/env python3
"""Runs C programs with `qd pod run`, from files and from docker-registry. Needs root, clang, wasi-libc and skopeo."""
import base64
import hashlib
import io
import json
import os
import shutil
import signal
import subprocess
import sys
import tarfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib.containerlib import QD, Checks, Registry, Result, isolate, run, skip

PROGRAM = r"""
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
static void copy(FILE *from, FILE *to) {
    if (!from || !to) { perror("open"); exit(3); }
    for (int c; (c = getc(from)) != EOF;) putc(c, to);
}
int main(int argc, char **argv) {
    const char *mode = argc > 1 ? argv[1] : "";
    if (!strcmp(mode, "cat")) for (int i = 2; i < argc; i++) copy(fopen(argv[i], "r"), stdout);
    else if (!strcmp(mode, "cp")) copy(fopen(argv[2], "r"), fopen(argv[3], "w"));
    else if (!strcmp(mode, "count")) for (long i = 0, n = atol(argv[2]); i < n; i++) printf("%ld\n", i);
    else if (!strcmp(mode, "leak")) for (;;) memset(malloc(1 << 20), 1, 1 << 20);
    else if (!strcmp(mode, "spin")) for (puts("spinning");;);
    else if (!strcmp(mode, "sleep")) puts("sleeping"), sleep(3600);
    else if (!strcmp(mode, "abort")) abort();
    else for (int i = 0; i < argc; i++) printf("%s%s", argv[i], i + 1 < argc ? " " : getenv("END") ? getenv("END") : "\n");
}
"""
Object = dict[str, object]


def pod(name: str, *args: str, image: str = "app.wasm", spec: Object | None = None, **container: object) -> Object:
    containers = [{"name": "main", "image": image, "args": args, **container}]
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
            "spec": {"restartPolicy": "Never", "containers": containers, **(spec or {})}}


def command(*documents: Object) -> list[str]:
    Path("pods.yaml").write_text("\n---\n".join(map(json.dumps, documents)))
    return [QD, "pod", "run", "--plain-http", "--allow-host-path", "data", "pods.yaml"]


def run_pods(*documents: Object) -> Result:
    return run(*command(*documents), check=False)


def layout(name: str, layer_type: str, layer: bytes, config_type: str, config: Object) -> Path:
    """Writes an OCI layout with one layer, whose tag is 1."""
    root = Path("images", name).absolute()
    (root / "blobs/sha256").mkdir(parents=True)

    def blob(kind: str, data: bytes) -> Object:
        digest = hashlib.sha256(data).hexdigest()
        (root / "blobs/sha256" / digest).write_bytes(data)
        return {"mediaType": kind, "digest": f"sha256:{digest}", "size": len(data)}

    kind = "application/vnd.oci.image.manifest.v1+json"
    manifest = {"schemaVersion": 2, "mediaType": kind, "layers": [blob(layer_type, layer)],
                "config": blob(config_type, json.dumps(config).encode())}
    entry = {**blob(kind, json.dumps(manifest).encode()), "annotations": {"org.opencontainers.image.ref.name": "1"}}
    (root / "index.json").write_text(json.dumps({"schemaVersion": 2, "manifests": [entry]}))
    (root / "oci-layout").write_text('{"imageLayoutVersion": "1.0.0"}')
    return root


def check_files(checks: Checks) -> None:
    data = os.urandom(300_000)
    Path("data/in").write_bytes(data)
    host = {"name": "host", "hostPath": {"path": os.path.abspath("data")}}
    mounts = [{"name": "host", "mountPath": "/data", "readOnly": True}, {"name": "work", "mountPath": "/data/work"}]
    init = {"name": "init", "image": "app.wasm", "args": ["cp", "/data/in", "/data/work/out"], "volumeMounts": mounts}
    work = {"name": "work", "emptyDir": {}}
    reader = pod("p", "cat", "in", spec={"volumes": [host]}, volumeMounts=mounts[:1], workingDir="/data")
    output = subprocess.run(command(reader), capture_output=True, check=False, timeout=180)
    checks.check("binary output is exact, and workingDir resolves a relative path", output.stdout == data, output.stderr)
    target = [{"name": "host", "mountPath": "/out", "subPath": "new/dir"}, mounts[1]]
    copier = pod("p", "cp", "/data/work/out", "/out/copy", spec={"volumes": [host, work], "initContainers": [init]}, volumeMounts=target)
    result = run_pods(copier)
    checks.check("a file passes through nested mounts", not result.returncode and Path("data/new/dir/copy").read_bytes() == data, result)
    config: Object = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}, "data": {"a": "1", "b": "2"}}
    files = [{"name": "c", "mountPath": f"/etc/{key}.conf", "subPath": key} for key in "ab"]
    volumes: Object = {"volumes": [{"name": "c", "configMap": {"name": "c"}}]}
    result = run_pods(config, pod("p", "cat", "/etc/a.conf", "/etc/b.conf", spec=volumes, volumeMounts=files))
    checks.equal("single files are mounted", (result.stdout, result.stderr), ("12", ""))
    checks.equal("a pod without volumes sees no files", run_pods(pod("p", "cat", os.path.abspath("data/in"))).returncode, 3)


def check_failures(checks: Checks) -> None:
    result = run_pods(pod("leak", "leak", resources={"limits": {"memory": "16Mi"}}), pod("abort", "abort"), pod("ok", "fine"),
                      pod("spin", "spin", spec={"activeDeadlineSeconds": 1}))
    checks.check("a neighbour of failing pods finishes", result.returncode == 137 and "[ok] main fine\n" in result.stdout, result)
    for part in ("pod leak: OOMKilled", "pod spin: DeadlineExceeded", "[abort] wasm trap", "!abort"):
        checks.check(f"standard error has {part!r}", part in result.stderr, result.stderr)
    lines = run_pods(pod("p", "count", "200000")).stdout
    checks.check("no line of a flood is lost", lines == "".join(f"{i}\n" for i in range(200_000)), len(lines))
    for name, mode, stop, status in (("SIGINT", "spin", signal.SIGINT, 130), ("SIGTERM", "sleep", signal.SIGTERM, 143),
                                     ("SIGINT with a full pipe", "count", signal.SIGINT, 130), ("a closed pipe", "count", None, 141)):
        with subprocess.Popen(command(pod("p", mode, "2000000000")), stdout=subprocess.PIPE) as process:
            assert process.stdout and process.stdout.readline()
            if stop:
                process.send_signal(stop)
            else:
                process.stdout.close()
            checks.equal(f"{name} ends the run and removes its files", (process.wait(120), os.listdir("tmp")), (status, []))
    with subprocess.Popen(command(pod("p", "sleep")), stdout=subprocess.PIPE) as process:
        assert process.stdout and process.stdout.readline()
        process.kill()
    abandoned = len(os.listdir("tmp"))
    run_pods(pod("p", "fine"))
    checks.equal("the next run removes the files of a killed one", (abandoned, os.listdir("tmp")), (1, []))
    with subprocess.Popen(["nohup", *command(pod("p", "sleep"))], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as process:
        assert process.stdout and process.stdout.readline()
        process.send_signal(signal.SIGHUP)
        process.terminate()
        checks.equal("nohup protects a run from SIGHUP", process.wait(120), 143)


def check_registry(checks: Checks) -> None:
    module, archive = Path("app.wasm").read_bytes(), io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        tar.add("app.wasm")
    config: Object = {"architecture": "wasm", "os": "wasip1", "config": {"Entrypoint": ["/app.wasm"], "Cmd": ["default"], "Env": ["END=!"]},
                      "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(archive.getvalue()).hexdigest()}"]}}
    registry = Registry()
    image = registry.push(layout("image", "application/vnd.oci.image.layer.v1.tar", archive.getvalue(),
                                 "application/vnd.oci.image.config.v1+json", config))
    krustlet = layout("krustlet", "application/vnd.wasm.content.layer.v1+wasm", module, "application/vnd.wasm.config.v1+json", {})
    artifact = registry.push(krustlet)
    for what, document, expected in (
        ("a Krustlet artifact", pod("p", image=artifact, spec={"nodeSelector": {"kubernetes.io/arch": "wasm32-wasi"}}), "main\n"),
        ("an OCI layout", pod("p", image="oci:images/krustlet:1"), "main\n"),
        ("an image's entrypoint, command and environment", pod("p", image=image), "/app.wasm default!"),
        ("args and env override the image's", pod("p", "x", image=image, env=[{"name": "END", "value": "?"}]), "/app.wasm x?"),
    ):
        result = run_pods(document)
        checks.check(what, result.stdout == expected, result)
    registry.stop()
    checks.equal("a present image needs no registry", run_pods(pod("p", image=artifact)).stdout, "main\n")
    result = run_pods(pod("p", image=artifact, imagePullPolicy="Always"))
    checks.check("imagePullPolicy: Always does", result.returncode == 1 and "ErrImagePull" in result.stderr, result)

    # The bcrypt hash of the password `secret`.
    Path("htpasswd").write_text("me:$2a$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW\n")
    private = Registry(5001, {"auth": {"htpasswd": {"realm": "test", "path": os.path.abspath("htpasswd")}}})
    artifact = private.push(krustlet, "--dest-creds", "me:secret")
    checks.check("a private image needs a login", "ErrImagePull" in run_pods(pod("p", image=artifact)).stderr)
    login = json.dumps({"auths": {private.host: {"auth": base64.b64encode(b"me:secret").decode()}}})
    secret: Object = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "stringData": {".dockerconfigjson": login}}
    result = run_pods(secret, pod("p", image=artifact, spec={"imagePullSecrets": [{"name": "s"}]}))
    checks.check("imagePullSecrets supplies it", result.stdout == "main\n", result)


def main() -> None:
    home = isolate("clang", "docker-registry", "skopeo", "setpriv")
    Path("app.c").write_text(PROGRAM)
    if run("clang", "--target=wasm32-wasi", "app.c", "-o", "app.wasm", check=False).returncode:
        skip("clang cannot build for wasm32-wasi")
    for name in ("data", "tmp"):
        os.mkdir(name)
    os.chmod("tmp", 0o1777)
    os.environ["TMPDIR"] = str(home / "tmp")
    checks = Checks()
    check_files(checks)
    check_failures(checks)
    check_registry(checks)
    result = run("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", shutil.copy(QD, home), "pod", "run", "-",
                 stdin=json.dumps(pod("p", "nobody")), check=False)
    checks.check("an ordinary user without a cache directory runs a pod from standard input", result.stdout == "main nobody\n", result)
    checks.finish("pod_run")


if __name__ == "__main__":
    main()
