"""Single-server incidents, each scaled down from the public report or guide that its docstring cites."""
import os
import re

from .stage import Diagnosis, Identity, Registry, Stage, process_tree, read, wait_for

INCIDENTS = Registry()
DENIED = r"permission|eacces|denied|not (writable|permitted|allowed)"


# Network

@INCIDENTS.add
def wrong_address_family(s: Stage) -> Diagnosis:
    """A client connects to ::1, but its server listens on 127.0.0.1 only. The client logs JSON with numeric levels.

    https://github.com/nodejs/node/issues/40702
    """
    server = s.redis()
    client = s.node("profiles", f"""
        const log = err => console.log(JSON.stringify({{level: 50, time: Date.now(), pid: process.pid,
            err: {{type: err.name, message: err.message, code: err.code}}, msg: 'session store unavailable'}}));
        setInterval(() => require('net').connect({server.port}, '::1').on('error', log), 500);""")
    s.expect_log(client.log, "ECONNREFUSED")
    s.expect("IPv4 works", lambda: s.run("redis-cli", "-p", server.port, "ping") == "PONG")
    return Diagnosis(client.identity() | server.identity(), r"(refused|listen).*::1\b|::1\b.*(refused|listen)|ipv[46]|address family")


@INCIDENTS.add
def ephemeral_ports_exhausted(s: Stage) -> Diagnosis:
    """A client leaks connections until no local port is left. It logs in logfmt.

    https://github.com/akash-network/support/issues/293
    """
    network = s.network()
    s.run(*network, "sh", "-c", "echo 50000 50199 > /proc/sys/net/ipv4/ip_local_port_range")
    server = s.redis(via=network)
    client = s.python("provider", f"""
        pool = []
        while True:
            try:
                pool.append(socket.create_connection(("127.0.0.1", {server.port})))
            except OSError as error:
                print(f'ts={{time.strftime("%FT%T%z")}} level=error msg="lease query" err="{{error.strerror}}"')
                time.sleep(0.5)""", via=network)
    s.expect_log(client.log, "Cannot assign requested address")
    return Diagnosis(client.identity(), r"ephemeral|(local|source|free|of) ports?\b|port.range|cannot assign|eaddrnotavail")


@INCIDENTS.add
def firewall_rejects(s: Stage) -> Diagnosis:
    """A firewall rule rejects a port that has a listener. The client logs no address, so only its system calls have it."""
    network = s.network()
    server = s.nginx("return 204;", "127.0.0.1", network)
    s.run(*network, "nft", "add table inet site; add chain inet site input { type filter hook input priority 0; };"
          f" add rule inet site input tcp dport {server.port} reject")
    client = s.python("poller", f"""
        while True:
            try:
                socket.create_connection(("127.0.0.1", {server.port}), 5).close()
            except OSError as error:
                print("ERROR", error, flush=True)
            time.sleep(0.3)""", via=network)
    s.expect_log(client.log, "Connection refused")
    return Diagnosis(server.identity(), "firewall")


@INCIDENTS.add
def default_route_lost(s: Stage) -> Diagnosis:
    """The default route disappears, so an agent cannot reach a server in another subnet. It logs in glog format.

    https://github.com/harvester/harvester/issues/709
    """
    local, remote = s.network(), s.network()
    s.run(*local, "ip", "link", "add", "eth0", "type", "veth", "peer", "name", "eth1", "netns", remote[-1])
    s.run(*remote, "sh", "-ec", "ip addr add 192.0.2.1/24 dev eth1; ip addr add 198.51.100.7/32 dev lo; ip link set eth1 up")
    s.run(*local, "sh", "-ec", "ip addr add 192.0.2.2/24 dev eth0; ip link set eth0 up; ip route add default via 192.0.2.1")
    server = s.nginx("return 204;", "198.51.100.7", remote)
    agent = s.python("agent", f"""
        logging.basicConfig(level="INFO", datefmt="%m%d %T",
                            format="%(levelname).1s%(asctime)s.%(msecs)03d000 %(process)7d sync.py:%(lineno)d] %(message)s")
        while True:
            try:
                socket.create_connection(("198.51.100.7", {server.port}), 5).close()
                logging.info("heartbeat sent")
            except OSError as error:
                logging.error("heartbeat to controller: %s", error)
            time.sleep(1)""", via=local)
    wait_for("first heartbeat", lambda: "sent" in read(agent.log))
    s.run(*local, "ip", "route", "del", "default")
    s.expect_log(agent.log, "Network is unreachable")
    return Diagnosis(agent.identity() | Identity(ports=[server.port]), r"\broute|network (is )?unreachable|enetunreach")


@INCIDENTS.add
def upstream_certificate_name(s: Stage) -> Diagnosis:
    """An upstream presents a trusted certificate for another host name, so nginx returns 502.

    https://github.com/kubernetes/ingress-nginx/issues/4928
    """
    port = s.port()
    s.run("openssl", "req", "-x509", "-newkey", "ed25519", "-noenc", "-days", 365, "-subj", "/CN=staging.example",
          "-out", "api.crt", "-keyout", "api.key")
    api = s.node("api", f"""
        const [cert, key] = ['api.crt', 'api.key'].map(name => require('fs').readFileSync(name));
        require('https').createServer({{cert, key}}, (_, response) => response.end('ok')).listen({port}, '127.0.0.1');""", port)
    web = s.nginx(f"location / {{ proxy_pass https://127.0.0.1:{port}; proxy_ssl_verify on; proxy_ssl_name api.example;"
                  f" proxy_ssl_trusted_certificate {s.root}/api.crt; }}")
    s.traffic(web.port)
    s.expect_log(web.log, "certificate does not match")
    s.expect_status(web.port, 502)
    return Diagnosis(web.identity() | api.identity(), r"certificate[^\n]*(match|name)|name mismatch")


# Configuration

@INCIDENTS.add
def unix_socket_mode(s: Stage) -> Diagnosis:
    """An application's Unix socket is not writable by the nginx workers.

    https://stackengine.dev/nginx-proxy-pass-unix-socket-www-data-permission
    """
    path = s.root / f"{s.unique('app')}.sock"
    app = s.node("blog", f"require('http').createServer((_, response) => response.end('ok')).listen('{path}');")
    wait_for("socket", path.exists)
    web = s.nginx(f"location / {{ proxy_pass http://unix:{path}; }}")
    s.traffic(web.port)
    s.expect_log(web.log, "Permission denied")
    s.expect_status(web.port, 502)
    return Diagnosis(Identity([path.name]) | app.identity() | web.identity(), DENIED)


@INCIDENTS.add
def missing_dependency(s: Stage) -> Diagnosis:
    """An upgrade needs a module that was not installed, and the supervisor keeps restarting the server.

    https://github.com/lovasoa/whitebophir/issues/246
    """
    name = s.unique("board")
    program = s.write(f"{name}.js", "console.log('starting version 2.4.0');\nrequire('board-metrics').listen();\n")
    supervisor = s.shell("runsv", f"until node {program}; do sleep 1.5; done")
    s.expect_log(supervisor.log, "MODULE_NOT_FOUND")
    return Diagnosis(Identity([name, "board-metrics"]) | supervisor.identity(), r"find module|module.not.found|missing (module|dependency)")


@INCIDENTS.add
def password_rotated(s: Stage) -> Diagnosis:
    """A silent client uses the previous database password. The server logs through its logging collector.

    https://github.com/zalando/postgres-operator/issues/2780
    """
    database, role = s.postgres("logging_collector=on\nlog_filename='server.log'"), s.unique("billing")
    query = f"PGPASSWORD=spring psql -h 127.0.0.1 -U {role} -c 'select now()'"
    s.sql(f"create user {role} password 'spring'")
    s.run("sh", "-c", query)
    s.sql(f"alter user {role} password 'summer'")
    client = s.shell("invoices", f"while sleep 0.8; do {query}; done", silent=True)
    s.expect_log(s.root / database.name / "log/server.log", "password authentication failed")
    return Diagnosis(Identity([role]) | client.identity() | database.identity(), r"authenticat|(wrong|invalid|bad) password|credential")


@INCIDENTS.add
def authorized_keys_mode(s: Stage) -> Diagnosis:
    """A chmod left authorized_keys world-writable, so sshd rejects a tunnel's key. The log has no times or levels.

    https://github.com/jambonz/jambonz-infrastructure/issues/34
    """
    s.run("ssh-keygen", "-ted25519", "-N", "", "-f", "tunnel_key")
    keys = s.write("authorized_keys", read(s.root / "tunnel_key.pub"), 0o666)
    server = s.sshd()
    s.write("known_hosts", f"[127.0.0.1]:{server.port} {read(s.root / server.name / 'host_key.pub')}")
    s.shell("tunnel", f"until ssh -N -F none -i tunnel_key -oBatchMode=yes -oIdentitiesOnly=yes -oUserKnownHostsFile=known_hosts"
            f" -p {server.port} tunnel@127.0.0.1; do sleep 1; done", silent=True)
    s.expect_log(server.log, "bad ownership or modes for file")
    return Diagnosis(Identity([str(keys)]), r"ownership|\bmodes?\b|writable|permissions")


# Services

@INCIDENTS.add
def redis_snapshot_fails(s: Stage) -> Diagnosis:
    """Redis cannot write to its data directory and therefore rejects writes. Only its own log has the reason.

    https://github.com/MISP/misp-dashboard/issues/96
    """
    server = s.redis("save 1 1")
    os.chown(s.root / server.name, 0, 0)
    s.shell("counter", f"while sleep 0.5; do echo incr views; done | redis-cli -p {server.port}", silent=True)
    s.expect_log(server.log, "Permission denied")
    s.expect("writes fail", lambda: "MISCONF" in s.run("redis-cli", "-p", server.port, "incr", "views", check=False))
    return Diagnosis(server.identity(), DENIED + r"|misconf\b|failed opening|saving error|cannot (save|persist)")


@INCIDENTS.add
def sequence_overflow(s: Stage) -> Diagnosis:
    """A 32-bit primary key has run out of values. Inserts fail among many logged reads that succeed.

    https://www.cybertec-postgresql.com/en/error-nextval-reached-maximum-value-of-sequence/
    """
    database = s.postgres("log_min_duration_statement=0")
    s.sql("create table comments (id serial primary key, body text); alter sequence comments_id_seq restart 2147483646")
    s.sql_client("feed", "select count(*) from comments", 0.15)
    s.sql_client("forum", "insert into comments (body) values ('thanks')", 0.7)
    s.expect_log(database.log, "reached maximum value")
    return Diagnosis(database.identity() | Identity(["comments_id_seq"]), r"maximum value|\bsequence|integer overflow")


@INCIDENTS.add
def accept_queue_full(s: Stage) -> Diagnosis:
    """One idle client occupies a single-threaded server, and the others overflow its backlog. Nothing is logged.

    https://github.com/capoomgit/houdini-mcp/issues/14
    """
    port = s.port()
    server = s.python("reports", f"""
        import http.server, socketserver
        socketserver.TCPServer(("127.0.0.1", {port}), http.server.SimpleHTTPRequestHandler).serve_forever()""", port, silent=True)
    s.python("kiosk", f"with socket.create_connection(('127.0.0.1', {port})) as peer: peer.recv(1)", silent=True)
    for _ in range(3):
        s.traffic(port)
    s.expect("full backlog", lambda: f":{port:04X} 00000000:0000 0A 00000000:00000006" in read("/proc/net/tcp"))
    s.expect_status(port, 0)
    return Diagnosis(server.identity(), r"backlog|accept|listen.(queue|overflow)")


# Processes

@INCIDENTS.add
def workers_segfault(s: Stage) -> Diagnosis:
    """Forked workers crash in native code. The parent replaces them without logging the signal.

    https://github.com/benoitc/gunicorn/issues/2762
    """
    server = s.python("thumbs", """
        import ctypes
        logging.basicConfig(level="INFO", format="[%(asctime)s] [%(process)d] [%(levelname)s] %(message)s", datefmt="%F %T %z")
        while True:
            if not os.fork():
                logging.info("worker started")
                time.sleep(1.5)
                ctypes.memset(8, 0, 1)
            assert os.WTERMSIG(os.wait()[1]) == 11""", via=("prlimit", "--core=0"))
    s.expect("a worker was replaced", lambda: read(server.log).count("worker started") > 1)
    s.expect_log(server.log, "worker started")
    return Diagnosis(server.identity(), r"segv|segfault|segmentation|signal 11")


@INCIDENTS.add
def thread_limit(s: Stage) -> Diagnosis:
    """A server with a thread per connection has reached RLIMIT_NPROC. It prints bare tracebacks.

    https://github.com/FarjaalAhmad/django_bgRemoverML/issues/25
    """
    port = s.port()
    server = s.python("gallery", f"""
        import ast, http.server, socketserver, traceback, unicodedata  # The new user may be unable to import them.
        server = socketserver.ThreadingTCPServer(("127.0.0.1", {port}), http.server.SimpleHTTPRequestHandler)
        server.socket.listen(128)
        os.setuid(3_000_000 + os.getpid())  # The limit counts all tasks of a user.
        server.serve_forever()""", port, via=("prlimit", "--nproc=24"))
    s.python("mobile", f"peers = [socket.create_connection(('127.0.0.1', {port})) for _ in range(23)]\npeers[0].recv(1)", silent=True)
    wait_for("24 threads", lambda: len(os.listdir(f"/proc/{server.pid}/task")) == 24)
    s.traffic(port)
    s.expect_log(server.log, "can't start new thread")
    s.expect_status(port, 0)
    return Diagnosis(server.identity(), r"(start|create) (a )?(new )?thread|nproc|(thread|process|task)\w*.limit|limit o[fn] [^\n]*thread")


@INCIDENTS.add
def stdout_pipe_full(s: Stage) -> Diagnosis:
    """A launcher captures a worker's output and never reads it, so the worker blocks. Nothing is logged.

    https://github.com/opencog/ros-behavior-scripting/pull/148
    """
    worker = s.script("encoder", "for frame in itertools.count(): print('encoded frame', frame)")
    launcher = s.python("launcher", f"import subprocess\nsubprocess.Popen('{worker}', stdout=subprocess.PIPE).wait()", silent=True)
    s.expect("blocked write", lambda: any("pipe_w" in read(f"/proc/{pid}/wchan") for pid in process_tree(launcher.pid)))
    return Diagnosis(Identity([worker.name]) | launcher.identity(), r"pipe|(block|stuck|wait)[^\n]*(stdout|standard output)")


@INCIDENTS.add
def hung_lock_holder(s: Stage) -> Diagnosis:
    """A job hangs on a socket while it holds a lock file, and later runs queue up. Nothing is logged.

    https://github.com/theforeman/foreman-infra/pull/971
    """
    server, lock = s.redis(), s.write(s.unique("guard"), "")
    job = s.script("mirror", f"""
        peer = socket.create_connection(("127.0.0.1", {server.port}))
        peer.sendall(b"BLPOP manifest 0\\r\\n")
        peer.recv(100)""")
    holder = s.spawn(job.name, "flock", lock, job, silent=True)
    wait_for("first run", lambda: process_tree(holder.pid))
    s.shell("timer", f"for run in 1 2 3 4 5 6; do flock {lock} {job} & sleep 1; done; wait", silent=True)
    s.expect("queued runs", lambda: len(re.findall(rf"->.*:{lock.stat().st_ino} ", read("/proc/locks"))) >= 3)
    return Diagnosis(holder.identity() | Identity([lock.name]), r"\block|\bholds\b|held by")


# Storage

@INCIDENTS.add
def inodes_exhausted(s: Stage) -> Diagnosis:
    """Session files use every inode of a volume that has free space. The log has the style of syslog.

    https://github.com/usmannasir/cyberpanel/issues/1429
    """
    volume = s.volume("size=64m,nr_inodes=2000")
    app = s.python("portal", f"""
        while True:
            try:
                open("{volume}/sess_" + os.urandom(12).hex(), "x").close()
            except OSError as error:
                print(time.strftime("%b %e %T"), f"web1 portal[{{os.getpid()}}]: Warning: session not started: {{error}}")
                time.sleep(0.5)""")
    s.expect_log(app.log, "No space left")
    s.expect("free blocks without free inodes", lambda: os.statvfs(volume).f_bfree and not os.statvfs(volume).f_ffree)
    return Diagnosis(app.identity() | Identity([volume.name]), r"inode")


@INCIDENTS.add
def deleted_log_held_open(s: Stage) -> Diagnosis:
    """A log shipper holds a deleted log open. The volume stays full, and another program cannot write.

    https://github.com/wazuh/wazuh/issues/337
    """
    volume = s.volume("size=32m")
    log = volume / f"{s.unique('access')}.log.1"
    log.write_bytes(b"GET /index 200 \n" * (2 << 20))
    shipper = s.python("shipper", f"import signal\nsource = open('{log}')\nprint('following 1 file')\nsignal.pause()")
    wait_for("open log", lambda: read(shipper.log))
    log.unlink()
    writer = s.node("audit", f"setInterval(() => require('fs').appendFile('{volume}/trail', 'login', e => e && console.error(e)), 1000);")
    s.expect_log(writer.log, "ENOSPC")
    return Diagnosis(shipper.identity() | Identity([log.name]), r"deleted|unlinked|removed")


@INCIDENTS.add
def wal_archive_fails(s: Stage) -> Diagnosis:
    """The archive directory is missing, so WAL segments accumulate. PostgreSQL logs this below the ERROR level.

    https://www.netdata.cloud/guides/postgres/postgres-wal-archive-failures/
    """
    database = s.postgres(f"archive_mode=on\narchive_command='cp %p {s.root}/nas/%f'")
    s.sql("create table readings (taken timestamptz); select pg_switch_wal()")
    s.sql_client("meter", "insert into readings values (now()); select pg_switch_wal()", 4)
    s.expect_log(database.log, "archive command failed")
    s.expect("nothing is archived", lambda: s.sql("select failed_count > 0 and archived_count = 0 from pg_stat_archiver") == "t")
    return Diagnosis(database.identity() | Identity([f"{s.root}/nas"]), r"archiv(e|ing)\b[^\n]*fail|cannot archive|no such file|enoent")
