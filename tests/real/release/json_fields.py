#!/usr/bin/env python3
"""Runs every command that has `--json`, and checks that its output has the fields of tests/compat/json.txt.

With QD_BLESS=1 it adds new fields to that file. A field is checked whenever the object around it is in the output, and
each command must print at least one of its fields.
"""

import json
import os
import shlex
import socket
import subprocess
import sys
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib import containerlib, postgreslib
from real.database import serverlib
from real.kube import kubelib
from real.kv import redislib
from real.lib.containerlib import QD, run, wait_for

ROOT = Path(__file__).resolve().parents[3]
FIELDS = ROOT / "tests/compat/json.txt"
HEADER = """\
# Fields of the `--json` outputs. Never remove one. `a.b` is a field of an object, `a[].b` of a list's items, and `*` any key.
# `QD_BLESS=1 tests/run --real json-fields` adds new ones.
"""
# Objects whose keys are data.
MAPS = {"labels", "annotations", "inputs", "buckets", "statuses", "broken_in"}
# Fields that are named after a machine's drives.
DATA_FIELDS = {"[].metrics.block_scratch"}
# `qd search --json` is compared with ripgrep's output by the search engine's own tests. `--json` after these commands is
# that of their default subcommand.
ELSEWHERE = {"search", "container", "db", "host", "image"}
# These print the output of `qd search` or of a subcommand of `qd host`.
ELSEWHERE |= {"grep", "findings", "map", "ps", "top"}
# These change a guest, and guests.py compares their whole output.
ELSEWHERE |= {f"vm {verb}" for verb in "autostart kill pause reboot reset restart resume snapshot-create start stop".split()}
ELSEWHERE |= {f"vm {verb}" for verb in "setmem setvcpus snapshot-delete snapshot-list snapshot-revert".split()}
# These always print JSON in a foreign format: the daemon's, that of the user's events, and Firecracker's.
ELSEWHERE |= {"container inspect", "logs tap", "vm metrics"}
# It only groups commands, which inherit the flag.
ELSEWHERE.add("kv redis config")
HOST_TABLES = ("cgroups", "disks", "filesystems", "interfaces", "processes", "services", "sockets", "system", "units")
WORKER = """export default { async fetch(request) {
  console.log('note');
  await fetch('http://127.0.0.1:8000/');
  throw new Error('on purpose');
} };"""

containerlib.isolate(*kubelib.PROGRAMS, "dockerd", "docker", "docker-registry", "skopeo", "umoci", "git")
checks = containerlib.Checks()
# For each command: the paths of the fields that it printed, and of its objects.
printed: dict[str, set[str]] = {}
objects: dict[str, set[str]] = {}


def values(text: str) -> Iterator[object]:
    while text := text.lstrip():
        value, end = json.JSONDecoder().raw_decode(text)
        yield value
        text = text[end:]


def note(command: str, value: object, path: str = "") -> None:
    printed.setdefault(command, set())
    if isinstance(value, list):
        for item in value:
            note(command, item, f"{path}[]")
    elif isinstance(value, dict) and value:
        objects.setdefault(command, set()).add(path)
        for key, item in value.items():
            field = f"{path}.{'*' if path.rpartition('.')[2] in MAPS else key}".lstrip(".")
            if field not in DATA_FIELDS:
                printed[command].add(field)
                note(command, item, field)


def words(command: str, arguments: str) -> list[str]:
    return [QD, *command.split(), *shlex.split(arguments if "json" in arguments.replace("=", " ").split() else f"--json {arguments}")]


def sample(command: str, arguments: str = "", stdin: str = "", statuses: tuple[int, ...] = (0,)) -> None:
    """Runs a command, again if it fails while its server settles."""
    def attempt() -> containerlib.Result | None:
        # `qd fleet run` refuses a pipe, even an empty one.
        prefix = [] if stdin else ["sh", "-c", 'exec "$@" </dev/null', "-"]
        result = run(*prefix, *words(command, arguments), check=False, stdin=stdin)
        print(result.stderr if result.returncode not in statuses else "", end="")
        return result if result.returncode in statuses else None

    for value in values(wait_for(f"qd {command} {arguments}", attempt).stdout):
        note(command, value)


def start(*command: str) -> subprocess.Popen[bytes]:
    return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)


def follow(command: str, arguments: str, stimulus: Callable[[], object], *expected: str) -> None:
    """Runs a command that streams, and repeats `stimulus` until its lines have each expected text."""
    file = Path("stream")
    with file.open("w") as output:
        process = subprocess.Popen(words(command, arguments), stdin=subprocess.DEVNULL, stdout=output)

    def complete_lines() -> str | None:
        stimulus()
        text = file.read_text().rpartition("\n")[0]
        return text if all(part in text for part in expected) else None

    text = wait_for(f"the output of qd {command}", complete_lines)
    process.terminate()
    process.wait()
    for value in values(text):
        note(command, value)


def write(name: str, text: str) -> None:
    Path(name).parent.mkdir(parents=True, exist_ok=True)
    Path(name).write_text(text)


def get(port: int) -> bool:
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://127.0.0.1:{port}/", timeout=60):
            return True
    except OSError:
        return False


def guests() -> None:
    """Samples a shut-off domain, which needs only libvirt's files."""
    Path("machine/etc/libvirt/qemu").mkdir(parents=True)
    log = Path("machine/serial.log").resolve()
    log.write_text("login:\n")
    write("machine/etc/libvirt/qemu/web.xml", f"""<domain><name>web</name><uuid>00000000-0000-0000-0000-000000000001</uuid><devices>
        <disk><source file='{log}'/><target dev='vda'/></disk><interface/><serial><log file='{log}'/></serial></devices></domain>""")
    with mock.patch.dict(os.environ, QD_TEST_MACHINE=str(log.parent)):
        sample("vm ls", "--all")
        for verb in ("inspect", "definition", "logs"):
            sample(f"vm {verb}", "web")


def session() -> None:
    # The machine is listed with its error where there is no KVM. An emulated one would lack most metrics.
    write("layout.kdl", 'layout { tab { pane; pane kind="vm" { guest "demo"; engine "kvm"; }; }; }')
    terminal = ["tmux", "-S", "tmux.sock"]
    run(*terminal, "new-session", "-d", f"{QD} --layout layout.kdl")
    wait_for("a client", lambda: '"id"' in run(QD, "action", "list-clients", "--json", check=False).stdout)
    for action in ("current-tab-info", "list-clients", "list-commands", "list-panes", "list-tabs"):
        sample(f"action {action}")
    sample("ls")
    sample("doctor", statuses=(0, 1))
    sample("subscribe", "--list")
    sample("vm ls")
    guests()
    run(QD, "action", "note", "sample")
    wait_for("the note", lambda: run(QD, "records", "sample", check=False).stdout)
    sample("records", "sample")
    run(QD, "kill", "--all")


def host() -> None:
    # No systemd runs in these namespaces.
    write("bin/systemctl", "#!/bin/sh\n[ \"$1\" = show ] || echo 'web.service loaded failed failed Web'\n")
    Path("bin/systemctl").chmod(0o755)
    os.makedirs("/run/systemd/system")
    os.environ["PATH"] = f"{Path('bin').resolve()}:{os.environ['PATH']}"
    for table in HOST_TABLES:
        sample(f"host {table}")
    os.rmdir("/run/systemd/system")
    with socket.create_server(("127.0.0.1", 8009), backlog=1):
        # The start of this listening process is a change, also on a machine that has had no other for a day.
        sample("host changes", "--diff")
        clients = []

        def overflow() -> None:
            clients.append(socket.socket())
            clients[-1].setblocking(False)
            clients[-1].connect_ex(("127.0.0.1", 8009))

        follow("host findings", "--follow --filter rule:listen-overflow", overflow, "began")
    log = ROOT / "engines/machine/kernel/tests/kernel/data/debian.log"
    for command in ("kernel", "kernel modules", "kernel reports", "kernel status"):
        sample(command, str(log))


def kv() -> None:
    server = start(QD, "kv", "serve", "-q", "--nodes", "4", "--data", "kv")
    sample("kv put", "a 1")
    [region] = json.loads(run(QD, "kv", "status", "--json").stdout)["regions"]
    first, second, third, spare = (peer["node"] for peer in region["peers"])
    for command, arguments in [
        ("get", "a"), ("cas", "a 2 --expect 1"), ("txn", "'get a' 'put b 2'"), ("scan", ""), ("mvcc", "a"),
        ("export", ""), ("snapshot save", "backup"), ("delete", "a"), ("delete", "b"), ("snapshot restore", "backup"), ("compact", ""),
        ("bench", "--clients 1 --time 100ms"), ("transfer-leader", f"1 {second}"), ("remove-peer", f"1 {spare}"),
        ("move-peer", f"1 {third} {spare}"), ("add-learner", f"1 {third}"), ("promote", f"1 {third}"), ("remove-peer", f"1 {third}"),
        ("add-peer", f"1 {third}"), ("split", "m"), ("regions", ""), ("members", ""), ("status", ""), ("check", ""), ("merge", "1"),
        ("usage", ""), ("node", f"kill {first}"), ("health", ""), ("remove-node", str(first)),
    ]:
        sample(f"kv {command}", arguments)
    sample("kv import", stdin='{"key": "c", "value": "3"}\n')
    follow("kv watch", "", lambda: run(QD, "kv", "put", "w", "1", check=False), '"w"', "resolved")
    server.terminate()
    etcd()


def etcd() -> None:
    # The import creates a directory and a signal handler, which belong inside the namespaces.
    from real.kv import etcdlib

    cluster = etcdlib.cluster(1, *etcdlib.QUOTA)
    at = f"--etcd {cluster.urls[0]}"
    lease = cluster.ctl("lease", "grant", 600).stdout.split()[1]
    for command, arguments in [("status", ""), ("members", ""), ("member list", ""), ("lease grant", "600"), ("lease list", ""),
                               ("lease timetolive", lease), ("lease revoke", f"{lease} -y"), ("snapshot save", "etcd.db")]:
        sample(f"kv {command}", f"{arguments} {at}")
    sample("kv snapshot status", "etcd.db")
    etcdlib.fill(cluster)
    peer = "http://127.0.0.1:12380"
    for command, arguments in [("alarm list", ""), ("reclaim", "-y"), ("defrag", "-y"), ("alarm disarm", "-y"),
                               ("member add", f"n2 --peer-urls {peer} --learner -y")]:
        sample(f"kv {command}", f"{arguments} {at}")
    cluster.urls.append("http://127.0.0.1:12379")
    cluster.peers.append(peer)
    cluster.flags = ("--initial-cluster-state", "existing")
    cluster.members.append(cluster.start(1))
    for command, member in ("member promote", "n2"), ("move-leader", "n2"), ("move-leader", "n1"), ("member remove", "n2"):
        sample(f"kv {command}", f"{member} -y {at}")
    for member in cluster.members:
        member.kill()


def logs() -> None:
    write("app.log", '{"time": "2026-01-31T12:00:00Z", "level": "error", "msg": "failed"}\n')
    sample("logs query", "--output json app.log")
    sample("logs request", "2026-01-31T12:00:00Z app.log")
    sample("logs show", "app.log")
    sample("logs tail", "app.log")
    with open("app.log", "a") as log, subprocess.Popen(["sleep", "600"], stdout=log) as writer:
        sample("logs list")
        writer.kill()
    sample("logs patterns", "app.log")
    write("crash.log", "a.ShopException: x\n\tat a.Shop.main(Shop.java:3)\nCaused by: a.StockException: y\n")
    sample("logs errors", "crash.log")
    sample("logs fields", "app.log")
    sample("logs stats", "app.log")
    for name, failing in [("before.log", 0), ("after.log", 2)]:
        requests = ({"time": 1769860800 + n, "method": "GET", "path": "/cart", "status": 500 if n % 5 < failing else 200, "duration_ms": 8}
                    for n in range(200))
        write(name, "".join(json.dumps(request) + "\n" for request in requests))
    sample("compare", "before.log after.log", statuses=(1,))
    sample("compare", "before.log before.log")
    write("pipeline.yaml", "data_dir: .\nsources: {in: {type: demo_logs, format: json}}\nsinks: {out: {type: blackhole, inputs: [in]}}")
    pipeline = start(QD, "logs", "run", "-q", "-c", "pipeline.yaml")
    sample("logs top", "--once")
    pipeline.terminate()


def traffic(origin: int) -> None:
    proxy = start(QD, "proxy", "--headless", "--listen", "127.0.0.1:8001", "--to", "127.0.0.1:8000", "--cache")
    wait_for("the proxy", lambda: get(8001))
    follow("proxy tap", "", lambda: get(8001), "path")
    for command, arguments in [("stat", ""), ("routes", ""), ("endpoints", ""), ("top", "-n 1"), ("purge", "--route default")]:
        sample(f"proxy {command}", arguments)
    proxy.terminate()
    follow("probe http", f"--pid {origin}", lambda: get(8000), "path")
    follow("traffic", f"pid:{origin} --follow", lambda: get(8000), "path")
    sample("traffic", "--duration 1")

    write("app.js", WORKER)
    write("wrangler.toml", "main = 'app.js'\n[[d1_databases]]\nbinding = 'DB'\ndatabase_name = 'shop'\ndatabase_id = 'x'\n")
    write("migrations/0001_t.sql", "CREATE TABLE t (name TEXT);")
    sample("worker check")
    write("kv.toml", "kv_namespaces = [{ binding = 'KV', id = 'k' }]\n")
    run(QD, "worker", "kv", "key", "put", "a", "1", "--ttl", "600", "--metadata", "1", "--binding", "KV", "-c", "kv.toml")
    sample("worker kv key list", "--binding KV -c kv.toml")
    sample("worker kv namespace list", "-c kv.toml")
    sample("worker d1 migrations apply", "DB")
    sample("worker d1 migrations list", "DB")
    sample("worker d1 execute", "DB --command 'SELECT * FROM t'")
    follow("worker dev", "--listen 127.0.0.1:8002 --allow-fetch 127.0.0.1:8000", lambda: get(8002), '"fetch"', '"request"', "on purpose")


def probes() -> None:
    sample("probe exec", "-- true")
    sample("probe open", "-- cat /dev/null")
    sample("probe signal", "-- sh -c 'trap : USR1; kill -USR1 $$'")
    sample("probe tcp", "-- curl -so /dev/null --noproxy '*' http://127.0.0.1:8000/")
    sample("probe object", f"--list {ROOT}/engines/machine/probe/tests/objects/counter.bpf.o")
    classifier = f"{ROOT}/engines/machine/probe/tests/objects/classifier.bpf.o --attach report=lo:egress"
    follow("probe object", classifier, lambda: get(8000), "log_target", "key_text")
    follow("probe xdp", "lo", lambda: get(8000), "8000")
    follow("probe block", "", lambda: run("dd", "if=/dev/zero", "of=block", "count=1", "conv=fsync"), "{")
    sample("probe profile", "-n 2 -F 499 -- sh -c 'while :; do :; done'")


def code() -> None:
    write("repo/package.json", '{"name": "repo", "packageManager": "npm@10.0.0", "workspaces": ["lib"]}')
    write("repo/lib/package.json", '{"name": "lib", "scripts": {"build": "echo built"}}')
    write("repo/turbo.json", '{"tasks": {"build": {}}}')
    write("repo/app.py", "import os\n")
    os.chdir("repo")
    sample("build", "build")
    sample("diagnostics", statuses=(1,))
    os.chdir("..")


def containers() -> None:
    image = containerlib.Registry().push(containerlib.build_image("app"))
    for command, arguments in [("pull", f"--plain-http {image}"), ("ls", ""), ("unpack", f"--plain-http {image} unpacked"), ("rm", image)]:
        sample(f"image {command}", arguments)
    docker = containerlib.Docker()
    docker.pull(image)
    docker("run", "-d", "--network", "none", "--name", "web", image, "sh", "-c", "echo ready; sleep 600")
    wait_for("the container's log", lambda: docker.out("logs", "web"))
    sample("container ls", f"--stats --endpoint {docker.socket}")
    sample("container logs", f"--endpoint {docker.socket} web")
    docker("volume", "create", "data")
    for command in ("images", "volumes", "networks", "df"):
        sample(f"container {command}", f"--endpoint {docker.socket}")
    docker("create", "--network", "none", "--name", "old", image)
    sample("container prune", f"containers --yes --endpoint {docker.socket}")


def pods() -> None:
    guide = (ROOT / "assets/guide/pods.md").read_text()
    for language in ("wat", "yaml"):
        write(f"hello.{language}", guide.split(f"```{language}\n")[1].split("```")[0])
    sample("pod run", "hello.yaml")
    with kubelib.Cluster() as cluster:
        cluster.create([kubelib.pod("web")])
        sample("kube", f"--kubeconfig {cluster.admin}")
        service = {"selector": {"app": "none"}, "ports": [{"port": 80}]}
        cluster.create([{"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": service}])
        wait_for("a finding", lambda: "no-endpoints" in run(QD, "kube", "findings", "--kubeconfig", cluster.admin).stdout)
        sample("kube findings", f"--kubeconfig {cluster.admin}")
        follow("pod node", f"--kubeconfig {cluster.node}", lambda: None, "joined")


def fleet() -> None:
    # The hosts are this machine without qd. One has another kernel, and one is down.
    write("bin/ssh", f"""#!/bin/sh
        [ "$1" = -G ] && exit 255
        while [ "$1" != -- ]; do shift; done
        [ "$2" != web4 ] && HOME=/nonexistent PATH={Path.cwd()}/$2:/usr/bin:/bin exec sh -c "$3"
        exit 255""")
    write("web3/uname", '#!/bin/sh\n/bin/uname "$@" | sed s/^[0-9]/9/\n')
    run("chmod", "+x", "bin/ssh", "web3/uname")
    write("fleet.log", "2026-01-31T12:00:00Z ERROR failed\n")
    hosts, log = "web[1-4] --no-install", Path("fleet.log").resolve()
    sample("fleet hosts", hosts)
    for command, arguments in [("fleet", hosts), ("fleet findings", hosts), ("fleet report", hosts), ("fleet differences", hosts),
                               ("fleet logs", f"{hosts} {log}"), ("fleet search", f"failed {hosts} {log}"),
                               ("fleet ping", hosts), ("fleet run", f"{hosts} --batch 100% -- true")]:
        sample(command, arguments, statuses=(3,))
    # This host has qd, and the target is a stopped server.
    Path("web5").mkdir()
    Path("web5/qd").symlink_to(QD)
    server = start("python3", "-c", "import os, signal, socket; os.setsid(); s = socket.create_server(('127.0.0.1', 8010)); "
                   "signal.raise_signal(signal.SIGSTOP)")
    sample("why", "127.0.0.1:8010 --passive", statuses=(1,))
    sample("fleet why", "127.0.0.1:8010 web5 --passive", statuses=(1,))
    server.kill()
    os.remove("bin/ssh")


def redis() -> None:
    server = redislib.Server("maxmemory-policy allkeys-lfu", "slowlog-log-slower-than 0", "latency-monitor-threshold 1",
                             "busy-reply-threshold 10", port=6379)
    replica = server.replica()
    server.cli("auth", "nobody", "wrong")
    server.cli("hset", "a:hash", "field", 1)
    start("redis-cli", "subscribe", "news")
    server.wait("news", "pubsub", "channels")
    start("redis-cli", "eval", "while true do end", "0")
    for line in ("kill-script", "put: a:1 1", "get: a:1", "get: a:hash", "describe: a:1", "expire: a:1 1h", "persist: a:1", "", "status",
                 "health", "members", "scan", "prefixes", "bigkeys", "hotkeys", "slowlog", "clients", "commands", "info", "latency",
                 "channels", "users", "acl-log", "ping", "config get", "config set: timeout 0", "config rewrite", "delete: a:1",
                 "delete-matching: a*", "save", "rewrite-aof", "reset-slowlog", "unpause"):
        command, _, arguments = line.partition(": ")
        sample(f"kv redis {command}".strip(), f"{arguments} -p 6379 --yes")
    sample("kv redis check", statuses=(0, 1))
    sample("kv redis kill-client", server.cli("client", "list", "type", "pubsub").split()[0].removeprefix("id=") + " -p 6379 --yes")
    follow("kv redis monitor", "--duration 5m", lambda: server.cli("get", "watched"), "watched")
    sample("kv redis failover", f"-p {replica.port} --yes")
    sample("kv redis replicaof", "no one -p 6379 --yes")
    server.kill()
    replica.kill()


def database() -> None:
    server = serverlib.Postgres.create(postgreslib.debian_programs(), None)
    server.sql("select pg_create_physical_replication_slot('standby', true)")
    with server.connect("shop") as shop, server.connect("report") as report:
        report.execute("begin; update items set tag = 'a';")
        shop.send("update items set tag = 'b';")
        server.wait_until_blocked(shop, 5)
        for view in ("sessions", "statements", "replication", "tables", "deadlock"):
            sample(f"db {view}", str(server.port))
        sample("db check", str(server.port), statuses=(1,))
    server.daemon.stop()


def read_list(file: Path) -> dict[str, set[str]]:
    lines = (line.partition(":") for line in file.read_text().splitlines() if not line.startswith("#"))
    return {group.removeprefix("qd "): set(items.split()) for group, _, items in lines}


origin = start("python3", "-c", "import http.server as s; s.SimpleHTTPRequestHandler.log_message = print; "
               "s.test(s.SimpleHTTPRequestHandler, bind='127.0.0.1')")
for part in (session, host, fleet, kv, logs, lambda: traffic(origin.pid), probes, redis, database, code, containers, pods):
    part()

listed = read_list(FIELDS)
if os.environ.get("QD_BLESS"):
    listed |= {command: fields | listed.get(command, set()) for command, fields in printed.items()}
    FIELDS.write_text(HEADER + "".join(" ".join([f"qd {command}:", *sorted(fields)]) + "\n" for command, fields in sorted(listed.items())))
commands = {group for group, items in read_list(ROOT / "tests/compat/interface.txt").items() if items & {"--json", "--output=json"}}
for command in sorted(commands - ELSEWHERE):
    checks.check(f"qd {command} is listed", command in listed)
for command, fields in sorted(listed.items()):
    seen = printed.get(command, set())
    gone = {field for field in fields - seen if not seen or field.rpartition(".")[0] in objects.get(command, ())}
    checks.check(f"qd {command} has its fields", not gone and (not fields or seen & fields), f"missing: {' '.join(sorted(gone))}")
checks.finish("json_fields")
