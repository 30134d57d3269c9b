#!/usr/bin/env python3
"""Checks `qd container` and the containers pane against containerd's CRI, and against dockerd through sshd and Docker contexts.

The script takes the kubelet's part: it creates pods, restarts containers and rotates their logs. It needs root.
"""
from __future__ import annotations

import gzip
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib.containerlib import CGROUP_PARENT, QD, Checks, Docker, Result, Server, build_image, isolate, run, wait_for
from real.lib.session import Session

HOME = isolate("containerd", "ctr", "dockerd", "docker", "runc", "skopeo", "umoci", "curl", "sshd", "ssh", "tmux", "setpriv")
checks = Checks()
IMAGE = "registry.test/busybox:1"
SOCKET = "/run/containerd/containerd.sock"
SECRET = "hunter2hunter2"
# Exits on SIGTERM, which the first process otherwise ignores.
IDLE = "trap 'exit 0' TERM; sleep 3600 & wait"
# The namespaces of a pod on the host's network, in which each container has its own processes.
NAMESPACES = {1: 2, 2: 1}


def varint(number: int) -> bytes:
    return bytes([number & 127 | 128]) + varint(number >> 7) if number > 127 else bytes([number])


def encode(message: dict[int, Any]) -> bytes:
    """Encodes a protobuf message whose keys are the tags. A list is a repeated field."""
    out = b""
    for tag, values in message.items():
        for value in values if isinstance(values, list) else [values]:
            if isinstance(value, int):
                out += varint(tag << 3) + varint(value)
            else:
                data = encode(value) if isinstance(value, dict) else value.encode()
                out += varint(tag << 3 | 2) + varint(len(data)) + data
    return out


def pairs(entries: dict[str, str]) -> list[dict[int, str]]:
    return [{1: name, 2: value} for name, value in entries.items()]


def cri(method: str, message: dict[int, Any], check: bool = True) -> str | None:
    """Calls the CRI. Returns the ID that is the only field of the response, or None after an error."""
    body, service = encode(message), "Image" if "Image" in method else "Runtime"
    result = subprocess.run(["curl", "-sS", "--http2-prior-knowledge", "--unix-socket", SOCKET, "-D", "/dev/stderr", "--data-binary", "@-",
                             "-H", "content-type: application/grpc", "-H", "te: trailers",
                             f"http://localhost/runtime.v1.{service}Service/{method}"],
                            input=b"\0" + len(body).to_bytes(4, "big") + body, capture_output=True, timeout=180)
    if b"grpc-status: 0" in result.stderr:
        return result.stdout[7:].decode(errors="replace")
    return sys.exit(f"{method}: {result.stderr.decode()}") if check else None


class Pod:
    def __init__(self, namespace: str, name: str) -> None:
        self.logs = Path(f"/var/log/pods/{namespace}_{name}_uid")
        self.config = {1: {1: name, 2: f"uid-{namespace}-{name}", 3: namespace}, 3: str(self.logs),
                       8: {1: CGROUP_PARENT, 2: {1: NAMESPACES}}}
        self.id = cri("RunPodSandbox", {1: self.config})

    def start(self, name: str, script: str, attempt: int = 0, memory: int = 0, program: str = "sh") -> str:
        (self.logs / name).mkdir(parents=True, exist_ok=True)
        ports = json.dumps([{"containerPort": 80, "hostPort": 8080, "protocol": "TCP"}])
        config = {1: {1: name, 2: attempt}, 2: {1: IMAGE}, 3: [program, "-c", script],
                  6: pairs({"DB_PASSWORD": SECRET, "MODE": "plain-value"}),
                  7: [{1: "/shared", 2: str(HOME / "shared"), 3: 1}], 9: pairs({"tier": "front"}),
                  10: pairs({"io.kubernetes.container.ports": ports}), 11: f"{name}/{attempt}.log",
                  15: {1: {4: memory, 10: memory}, 2: {3: NAMESPACES}}}
        container = cri("CreateContainer", {1: self.id, 2: config, 3: self.config})
        assert container
        cri("StartContainer", {1: container}, check=program == "sh")
        return container


def start_containerd(name: str, socket: str, has_cri: bool) -> Server:
    Path(f"{name}.toml").write_text(f"""
        version = 2
        root = "/var/lib/{name}"
        state = "/run/{name}"
        disabled_plugins = [{"" if has_cri else '"io.containerd.grpc.v1.cri"'}]
        grpc.address = "{socket}"
        [plugins."io.containerd.internal.v1.opt"]
        path = "{HOME}/opt"
        [plugins."io.containerd.grpc.v1.cri"]
        sandbox_image = "{IMAGE}"
        restrict_oom_score_adj = true
        disable_apparmor = true
        containerd.snapshotter = "native"
        cni.conf_dir = "{HOME}/cni"
    """)
    return Server(name, ["containerd", "--config", f"{name}.toml"], socket)


def qd(*arguments: str, check: bool = True, stdin: str = "", env: tuple[str, ...] = ()) -> Result:
    return run("env", *env, QD, "container", *arguments, check=check, stdin=stdin)


def rows(*flags: str, env: tuple[str, ...] = ()) -> dict[str, Any]:
    return {row["name"]: row for row in json.loads(qd("ls", "--json", *flags, env=env).stdout)}


def measured(name: str, *flags: str) -> Any:
    """Returns a row with its usage, which is unknown whenever a sample has timed out."""
    return wait_for(f"the usage of {name}", lambda: row if (row := rows("--stats", *flags)[name])["cpu"] is not None else None)


def await_status(name: str, status: str) -> None:
    wait_for(f"{name} to be {status}", lambda: rows().get(name, {}).get("status") == status)


def refuses(what: str, reason: str, *arguments: str, env: tuple[str, ...] = ()) -> None:
    result = qd(*arguments, check=False, env=env)
    checks.check(what, result.returncode == 1 and reason in result.stderr and not result.stdout, result)


def as_nobody(*arguments: str) -> Result:
    # The binary may be in a directory that only root can enter.
    with open(QD, "rb") as binary:
        command = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", "env", "XDG_STATE_HOME=/run/nobody",
                   "XDG_RUNTIME_DIR=/run/nobody", "/proc/self/fd/0", "container", *arguments]
        return subprocess.run(command, stdin=binary, capture_output=True, text=True, timeout=120)


def check_rows(web: Pod, jobs: Pod) -> None:
    web.start("app", f"head -c 30000000 /dev/zero >/dev/shm/held; echo app-ready; {IDLE}", memory=200 << 20)
    web.start("busy", "trap 'exit 0' TERM; while :; do :; done")
    jobs.start("failed", "echo failed-output >&2; exit 3")
    jobs.start("missing", "", program="absent")
    # containerd misses an OOM kill that precedes its subscription to the cgroup, or that it learns of after the exit.
    jobs.start("hungry", "until [ -e /shared/eat ]; do sleep 0.1; done; dd if=/dev/zero of=/dev/null bs=200M count=1; "
               "until [ -e /shared/exit ]; do sleep 0.1; done; exit 137", memory=32 << 20)
    Path("shared/eat").touch()
    wait_for("the OOM kill", lambda: rows()["batch/jobs/hungry"]["oom"])
    Path("shared/exit").touch()
    await_status("batch/jobs/hungry", "exited OOM")
    await_status("batch/jobs/failed", "exited 3")
    wait_for("the memory to be held", lambda: "app-ready" in qd("logs", "web-0/app").stdout)

    app, missing = measured("shop/web-0/app"), rows()["batch/jobs/missing"]
    checks.equal("a row has the pod, the runtime and the settings",
                 [app[key] for key in ("project", "source", "state", "restarts", "image", "ports", "memory_limit", "labels")],
                 ["shop/web-0", "containerd", "running", 0, IMAGE, ["8080->80/tcp"], 200 << 20, {"tier": "front"}])
    checks.check("its pid is the container's", app["id"] in Path(f"/proc/{app['pid']}/cgroup").read_text(), app)
    checks.check("memory is the working set", 30e6 < app["memory"] < 60e6, app)
    busy = wait_for("CPU use", lambda: measured("shop/web-0/busy")["cpu"])
    checks.check("CPU is in percent of one", app["cpu"] < busy < 200, (app, busy))
    qd("kill", "web-0/busy")
    checks.check("a failed start has its reason", missing["exit_code"] == 128 and "not found" in missing["error"], missing)
    checks.equal("filters select by source, namespace and failure",
                 list(rows("--filter", "source:containerd project:batch/* failing:true")),
                 ["batch/jobs/failed", "batch/jobs/hungry", "batch/jobs/missing"])

    masked, shown = qd("inspect", "web-0/app").stdout, json.loads(qd("inspect", "--show-secrets", app["id"][:10]).stdout)[0]
    checks.check("inspect masks the environment", "MODE=" in masked and SECRET not in masked and "plain-value" not in masked, masked)
    checks.equal("inspect has the pod and, on request, the values",
                 (shown["Pod"]["Namespace"], shown["Pod"]["Name"], f"DB_PASSWORD={SECRET}" in shown["Config"]["Env"]),
                 ("shop", "web-0", True))
    refuses("a pod with several containers is ambiguous", "shop/web-0/app", "logs", "web-0")
    checks.equal("error output is marked", json.loads(qd("logs", "--json", "jobs/failed").stdout)["stream"], "stderr")


def check_logs(web: Pod) -> None:
    def script(name: str) -> str:
        return f"trap 'exit 7' TERM; cat <>/shared/{name} & wait"

    def write(text: str) -> None:
        """Makes the container print a line, and waits until the follower has it."""
        with open(f"shared/{pipe}", "w") as fifo:
            fifo.write(f"{text}\n")
        expected.append(text)
        wait_for(f"the line {text[:20]}", lambda: Path("follow.out").read_text().endswith(f"{text}\n"))

    expected: list[str] = []
    for pipe in ("second", "first"):
        os.mkfifo(f"shared/{pipe}")
    first, log = web.start("talk", script("first")), web.logs / "talk/0.log"
    with open("follow.out", "w") as out:
        follower = subprocess.Popen([QD, "container", "logs", "-f", "shop/web-0/talk"], stdout=out)
    write("x" * 40000)
    checks.check("containerd has split the long line", " stdout P " in log.read_text())
    for number in (1, 2):
        for plain in log.parent.glob("0.log.*[0-9]"):
            Path(f"{plain}.gz").write_bytes(gzip.compress(plain.read_bytes()))
            plain.unlink()
        log.rename(f"{log}.20260131-12000{number}")
        cri("ReopenContainerLog", {1: first})
        write(f"after rotation {number}")
    qd("stop", "web-0/talk")
    second, pipe = web.start("talk", script("second"), attempt=1), "second"
    write("after the restart")

    [row] = json.loads(qd("ls", "--json", "--filter", "name:*/talk").stdout)
    previous = json.loads(qd("inspect", "web-0/talk").stdout)[0]["PreviousRun"]
    checks.equal("a restarted container is one row, with its previous exit",
                 (row["id"], row["restarts"], row["state"], previous["Id"], previous["ExitCode"]), (second, 1, "running", first, 7))
    checks.equal("the log spans compressed files and runs", qd("logs", "web-0/talk").stdout.splitlines(), expected)
    checks.equal("so does its tail", qd("logs", "--tail", "3", "web-0/talk").stdout.splitlines(), expected[-3:])
    checks.equal("an earlier run is found by its ID", qd("logs", first[:12]).stdout.splitlines(), expected[:-1])
    refuses("a running container is not removed", "it is running", "rm", "web-0/talk")
    qd("rm", "-f", "web-0/talk")
    checks.equal("following loses and repeats nothing, and ends with the container",
                 (follower.wait(120), Path("follow.out").read_text().splitlines()), (0, expected))
    checks.equal("earlier runs are removed with it",
                 [cri("ContainerStatus", {1: run_id}, check=False) for run_id in (first, second)], [None] * 2)


def check_exec(session: Session) -> None:
    result = qd("exec", "-e", "EXTRA=a b", "web-0/app", "sh", "-c", "echo $MODE $EXTRA; seq 50000; echo failed >&2; exit 6", check=False)
    expected = "plain-value a b\n" + "".join(f"{number}\n" for number in range(1, 50001))
    checks.equal("exec passes variables, both streams and the status",
                 (result.stdout == expected, result.stderr, result.returncode), (True, "failed\n", 6))
    checks.check("a terminal without input has output", qd("exec", "-t", "web-0/app", "tty").stdout.startswith("/dev/pts/"))
    refuses("a missing program is reported", "not found", "exec", "web-0/app", "absent")
    run(QD, "-s", session.name, "action", "new-tab", "--kind", "container", "--arg", "filter=name:*/app")
    wait_for("the filtered pane", lambda: "name:*/app" in (screen := session.screen()) and "web-0/app" in screen)
    session.keys("s")
    session.wait(r"/ # ")
    session.type("until stty size | grep -q '^[1-9]'; do sleep 0.1; done; echo $MODE-$TERM")
    checks.check("the pane opens a shell whose terminal has a size", session.wait("plain-value-xterm"))


def check_refusals(jobs: Pod) -> None:
    refuses("an exited container cannot be started", "the kubelet creates a new one", "start", "jobs/failed")
    refuses("a restart names the alternative", "stop it", "restart", "web-0/app")
    refuses("a signal other than KILL is not sent", "only KILL", "kill", "-s", "HUP", "web-0/app")
    refuses("piped input names the alternative", "kubectl exec -i", "exec", "-i", "web-0/app", "cat")
    refuses("so does a toolbox", "kubectl debug", "shell", "--toolbox", "web-0/app")
    checks.equal("the container still runs", rows()["shop/web-0/app"]["state"], "running")
    shutil.rmtree(jobs.logs / "failed")
    refuses("a missing log is an error", "failed/0.log: file not found", "logs", "jobs/failed")
    denied = as_nobody("ls")
    checks.check("a denied socket gets advice", denied.returncode == 1 and f"{SOCKET}: permission denied; run qd as root" in denied.stderr
                 and "no containers" not in denied.stderr and "usermod" not in denied.stderr, denied)


def check_pane(session: Session, web: Pod, containerd: Server) -> None:
    run(QD, "-s", session.name, "action", "new-tab", "--kind", "container")
    session.wait(r"batch/jobs/hungry +exited OOM")
    session.wait(r"shop/web-0/app +running +0 +[\d.]+% +[\d.]+ ?M")
    first = web.start("late", "trap 'exit 5' TERM; echo first-run; sleep 3600 & wait")
    session.wait(r"shop/web-0/late +running +0")
    wait_for("the first line", lambda: qd("logs", first).stdout)
    # The pane rarely lists the exited run before the next has taken its place.
    cri("StopContainer", {1: first, 2: 120})
    web.start("late", f"echo second-run; {IDLE}", attempt=1)
    session.wait(r"shop/web-0/late +(restarted|running) +1")
    records = wait_for("the record of the exit", lambda: run(QD, "-s", session.name, "records", "--filter",
                                                             "container:*/late (event:exit OR event:remove)", check=False).stdout)
    checks.check("a restart is recorded as an exit", "exited with code 5" in records and "removed" not in records, records)
    containerd.stop()
    session.wait(r"shop/web-0/late +stale")
    containerd.start()
    session.wait(r"shop/web-0/late +(restarted|running) +1")
    run(QD, "-s", session.name, "action", "new-tab", "--kind", "container", "--arg", "filter=name:*/late")
    wait_for("the filtered pane", lambda: "web-0/late" in (screen := session.screen()) and "jobs/hungry" not in screen)
    session.keys("l")
    session.wait(r"(?s)first-run.*second-run")
    checks.check("the pane follows restarts and an outage, and opens logs", "web-0/late" in session.screen(), session.screen())


def start_sshd() -> Server:
    """Starts sshd on loopback. `ssh` then knows the host `daemon`, and `stranger` for the same one without its key.

    It reaches `inner` through the first, and `behind` through the second.
    """
    for key in ("host", "user"):
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", f"{key}.key")
    os.mkdir("/run/sshd")
    Path("sshd.conf").write_text(f"ListenAddress 127.0.0.1:2222\nHostKey {HOME}/host.key\nAuthorizedKeysFile {HOME}/user.key.pub\n"
                                 f"StrictModes no\nPidFile none\nPermitUserRC no\nLogLevel VERBOSE\n"
                                 f"SetEnv HOME={HOME} PATH={os.environ['PATH']}\n")
    Path("known_hosts").write_text(f"daemon {Path('host.key.pub').read_text()}")
    Path("ssh.conf").write_text(f"Host behind\nProxyJump stranger\nHost inner\nProxyJump daemon\n"
                                f"Host stranger\nHostKeyAlias stranger\nHost *\nHostName 127.0.0.1\nPort 2222\n"
                                f"HostKeyAlias daemon\nIdentityFile {HOME}/user.key\nIdentitiesOnly yes\n"
                                f"UserKnownHostsFile {HOME}/known_hosts\n")
    # ssh reads the account's configuration, not that in HOME.
    Path("bin").mkdir()
    Path("bin/ssh").write_text(f'#!/bin/sh\nexec {shutil.which("ssh")} -F {HOME}/ssh.conf "$@"\n')
    Path("bin/ssh").chmod(0o755)
    os.environ["PATH"] = f"{HOME}/bin:{os.environ['PATH']}"
    return Server("sshd", [str(shutil.which("sshd")), "-De", "-f", f"{HOME}/sshd.conf"], ("127.0.0.1", 2222))


def check_docker_host(docker: Docker) -> None:
    """Checks a host whose containerd serves only Docker."""
    checks.equal("a containerd without the CRI adds nothing", (list(rows()), SOCKET in qd("ls").stderr), (["remote-web"], False))
    os.chmod(docker.socket, 0o666)
    member = as_nobody("ls")
    checks.check("nor does its denied socket",
                 member.returncode == 0 and "remote-web" in member.stdout and SOCKET not in member.stderr, member)
    refuses("a named one is reported", "disabled_plugins", "ls", "-H", f"unix://{SOCKET}")


def check_ssh(docker: Docker, sshd: Server) -> None:
    host = ("-H", "ssh://daemon")
    row = measured("remote-web", *host)
    checks.check("ssh: the row has state and usage", (row["state"], row["endpoint"]) == ("running", "ssh://daemon") and row["memory"], row)
    checks.equal("ssh: logs", qd("logs", *host, "remote-web").stdout, "remote-ready\n")
    result = qd("exec", *host, "-i", "remote-web", "sh", "-c", "cat; exit 4", stdin="through\n", check=False)
    checks.equal("ssh: exec passes the end of the input and the status", (result.stdout, result.returncode), ("through\n", 4))
    checks.equal("ssh: all of that took one login", sshd.log.read_text().count("Accepted publickey"), 1)
    checks.equal("ssh: a jump host is used", list(rows("-H", "ssh://inner")), ["remote-web"])
    refuses("ssh: the remote client's error is shown", "/run/absent.sock", "ls", "-H", "ssh://daemon/run/absent.sock")
    refuses("ssh: a name is not an option", "must not start with -", "ls", "-H", "ssh://-V")

    docker_context = ("docker", "context", "create")
    run(*docker_context, "far", "--docker", f"host=ssh://daemon{docker.socket}")
    run(*docker_context, "near", "--docker", f"host=unix://{docker.socket}")
    run("docker", "context", "use", "far")
    far, near, variable = f"ssh://daemon{docker.socket}", f"unix://{docker.socket}", "unix:///run/docker.sock"
    for what, flags, env, expected in [
        ("the current context", (), (), far),
        ("DOCKER_CONTEXT precedes it", (), ("DOCKER_CONTEXT=near",), near),
        ("DOCKER_HOST precedes that", (), ("DOCKER_CONTEXT=near", f"DOCKER_HOST={variable}"), variable),
        ("a named context precedes all", ("--context", "near"), ("DOCKER_CONTEXT=far", f"DOCKER_HOST={variable}"), near),
    ]:
        theirs = run("env", *env, "docker", *flags, "context", "inspect").stdout
        ours = rows(*flags, env=env)["remote-web"]["endpoint"]
        checks.equal(f"{what}, as in Docker", (ours, json.loads(theirs)[0]["Endpoints"]["docker"]["Host"]), (expected, expected))
    run("docker", "context", "use", "default")


def check_ssh_pane(session: Session, docker: Docker) -> None:
    for host in ("stranger", "behind"):
        session.type(f"clear; qd container ls -H ssh://{host}; echo {host}=$?")
        session.wait(f"{host}=1")
        screen = session.screen()
        checks.check(f"ssh: {host} gets advice and no prompt", "Host key verification failed" in screen and "yes/no" not in screen, screen)
    session.type("qd container -H ssh://daemon")
    session.wait(r"remote-web +running")
    docker("stop", "remote-web")
    session.wait(r"remote-web +exited 0")
    checks.check("ssh: the pane follows events", "ssh://daemon" in session.screen(), session.screen())


def main() -> None:
    run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", "/var/log")
    Path("shared").mkdir()
    os.makedirs("/run/nobody")
    layout = build_image("busybox", command=["sleep", "3600"])
    run("skopeo", "--insecure-policy", "copy", f"oci:{layout}:1", f"docker-archive:image.tar:{IMAGE}")
    sshd = start_sshd()
    with Session() as session:
        # dockerd uses a containerd at the standard socket.
        plain = start_containerd("containerd", SOCKET, has_cri=False)
        docker = Docker()
        os.symlink(docker.socket, "/run/docker.sock")
        docker("load", "-i", "image.tar")
        docker("run", "-d", "--name", "remote-web", "--network", "none", IMAGE, "sh", "-c", f"echo remote-ready; {IDLE}")
        wait_for("the first line", lambda: docker.out("logs", "remote-web"))
        check_docker_host(docker)
        check_ssh(docker, sshd)
        check_ssh_pane(session, docker)
        docker.server.stop()
        os.unlink("/run/docker.sock")
        plain.stop()

        containerd = start_containerd("containerd", SOCKET, has_cri=True)
        run("ctr", "-n", "k8s.io", "images", "import", "--snapshotter", "native", "image.tar")
        wait_for("the image", lambda: cri("ImageStatus", {1: {1: IMAGE}}, check=False))
        web, jobs = Pod("shop", "web-0"), Pod("batch", "jobs")
        check_rows(web, jobs)
        check_logs(web)
        check_refusals(jobs)
        check_exec(session)
        check_pane(session, web, containerd)
    checks.finish("container-cri")


main()
