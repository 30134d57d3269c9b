"""Workloads that resemble incidents but need no attention."""
from .stage import Registry, Stage, read

HEALTHY = Registry()


@HEALTHY.add
def healthy_crawled_site(s: Stage) -> None:
    """A crawler follows dead links. nginx logs each 404 as an error while it serves all existing pages."""
    site = s.directory("public")
    for page in ("index.html", "error-handling.html", "500"):
        (site / page).write_text("x" * 502)
    web = s.nginx(f"root {site};")
    s.traffic(web.port, ("/", "/error-handling.html", "/500", "/?q=connection+refused"), 0.05)
    s.traffic(web.port, ("/robots.txt", "/sitemap.xml", "/2019/sale.html", "/apple-touch-icon.png"), 0.5)
    s.expect_log(web.log, "[error]")
    s.expect_status(web.port, 200)


@HEALTHY.add
def healthy_ssh_port_checks(s: Stage) -> None:
    """A load balancer checks sshd's port. Each check logs a failed handshake and ends a child with status 255."""
    server = s.sshd()
    s.python("balancer", f"""
        while True:
            with socket.create_connection(("127.0.0.1", {server.port})) as peer:
                peer.recv(256)
            time.sleep(1)""", silent=True)
    s.expect_log(server.log, "Connection closed")
    s.expect("key exchange", lambda: "ssh-ed25519" in s.run("ssh-keyscan", "-ted25519", "-p", server.port, "127.0.0.1", check=False))


@HEALTHY.add
def healthy_worker_recycling(s: Stage) -> None:
    """A pre-fork server replaces its worker after every ten requests."""
    port = s.port()
    server = s.python("catalog", f"""
        import http.server, socketserver
        server = socketserver.TCPServer(("127.0.0.1", {port}), http.server.SimpleHTTPRequestHandler)
        while True:
            if not os.fork():
                for _ in range(10):
                    server.handle_request()
                os._exit(0)
            print(time.strftime("[%d-%b-%Y %T]"), "NOTICE: child %d exited with code %d, restarting" % os.wait())""", port)
    s.traffic(port, ("/",), 0.1)
    s.expect_log(server.log, "code 0, restarting")
    s.expect_status(port, 200)


@HEALTHY.add
def healthy_lru_cache(s: Stage) -> None:
    """Redis evicts at its memory limit, forks for snapshots, and has a pool of consumers blocked on an empty queue."""
    server = s.redis("maxmemory 6mb\nmaxmemory-policy allkeys-lru\nsave 3 1")
    s.python("pages", f"""
        writer, *consumers = [socket.create_connection(("127.0.0.1", {server.port})) for _ in range(60)]
        for consumer in consumers:
            consumer.sendall(b"BLPOP jobs 0\\r\\n")
        for key in itertools.count():
            writer.sendall(f"SET page:{{key}} {{'p' * 16000}}\\r\\n".encode())
            assert writer.recv(100).startswith(b"+OK")
            time.sleep(0.05 if key > 500 else 0)""")
    s.expect("evictions", lambda: "evicted_keys:0" not in s.run("redis-cli", "-p", server.port, "info", "stats"))
    s.expect_log(server.log, "terminated with success")


@HEALTHY.add
def healthy_error_tracker(s: Stage) -> None:
    """A service logs the error reports that it stores at the info level, on stderr. Its own startup retries are an hour old."""
    service = s.node("intake", """
        const log = (level, fields, age = 0) => console.error(JSON.stringify({time: new Date(Date.now() - age), level, ...fields}));
        for (let n = 0; n < 40; n++) log('error', {msg: 'database not ready: connection refused'}, 3600e3 - n * 1000);
        log('info', {msg: 'database connected'}, 3550e3);
        const titles = ['TypeError: x is undefined', 'FATAL: out of memory', 'Permission denied', 'request timed out'];
        let id = 0;
        setInterval(() => log('info', {msg: 'report stored', id, title: titles[id++ % 4], status: 201, error: null, failed: 0}), 40);""")
    s.expect_log(service.log, "report stored")


@HEALTHY.add
def healthy_serialized_jobs(s: Stage) -> None:
    """Three workers take turns on a lock file. There is nearly always a waiter, and every worker makes progress."""
    lock = s.write("ledger.lock", "")
    for _ in range(3):
        worker = s.python("ledger", f"""
            import fcntl
            for batch in itertools.count():
                with open("{lock}") as guard:
                    fcntl.flock(guard, fcntl.LOCK_EX)
                    time.sleep(0.3)
                print(time.strftime("%F %T"), f"batch {{batch}} committed: 40 ok, 0 failed, 0 errors")
                time.sleep(0.35)""")
        s.expect_log(worker.log, "committed")
    s.expect("a waiter", lambda: read("/proc/locks").count(f":{lock.stat().st_ino} ") > 1)


@HEALTHY.add
def healthy_throttled_backup(s: Stage) -> None:
    """A dump streams through a rate limiter. The pipe is always full, and the consumer has a deleted scratch file open."""
    dump = s.script("dump", "while True: os.write(1, os.urandom(16384))")
    upload = s.script("upload", """
        import tempfile
        with tempfile.TemporaryFile(dir=".") as scratch:
            for part in itertools.count():
                chunk = sys.stdin.buffer.read(65536)
                assert chunk
                os.pwrite(scratch.fileno(), chunk, part % 32 * 65536)
                print(f"part {part} sent, retries=0 timeout=30s")
                time.sleep(0.25)""")
    s.expect_log(s.shell("nightly", f"{dump} | {upload}").log, "sent")
