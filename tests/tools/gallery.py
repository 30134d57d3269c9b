#!/usr/bin/env python3
"""Retakes the manual's pictures from the binary that QD names. tour.py takes those of the tour, and the animation.

Usage: QD=target/release/qd tests/tools/gallery.py [SCENE…]
Needs root, tmux, nginx, curl, sshd, faketime, PostgreSQL, the font DejaVu Sans Mono, and pyte and pillow from PyPI. Each scene runs in
namespaces of its own. The VM needs a static busybox and KVM or QEMU, and the guests need libvirt. Both need in GUEST the absolute
path of the directory that tests/guest/build fills.
"""

import contextlib
import http.client
import http.server
import os
import random
import re
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta
from pathlib import Path

from terminal_image import render

ROOT = Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "tests"))
from real.database.serverlib import Postgres  # noqa: E402
from real.fleet import fleetlib  # noqa: E402
from real.vm import guestlib  # noqa: E402
from real.kv import redislib  # noqa: E402
from real.traffic import trafficlib  # noqa: E402
from real.why.readme_incident import outage  # noqa: E402
from real.lib import postgreslib  # noqa: E402
from real.lib.screen import shell, start  # noqa: E402
from real.lib.session import QD, Session, enter_home, qd  # noqa: E402

# Columns and rows.
LAYOUT_SIZE, PANE_SIZE = (120, 44), (100, 24)
# Wide enough for the guests' rates and the VM's sidebar, in the proportions of the other panes.
WIDE_SIZE = (125, 30)
FRONT_PORT, BACK_PORT = 8000, 8080
ISOLATE = ["unshare", "--mount", "--net", "--uts", "--pid", "--fork", "--mount-proc"]


@contextlib.contextmanager
def console(pane: str | None, size: tuple[int, int] = PANE_SIZE) -> Iterator[Session]:
    """Shows the default layout, or one pane given as KDL, and prints the screen with its colours at the end."""
    layout, (columns, rows) = "", size if pane else LAYOUT_SIZE
    if pane:
        Path("layout.kdl").write_text(f'layout {{ tab name="console" {{ {pane}; }}; }}\n')
        layout = "--layout ./layout.kdl"
    terminal = start(Path.cwd(), f"sleep 1; COLORTERM=truecolor {QD} {layout}")
    try:
        terminal.tmux("resize-window", "-x", str(columns), "-y", str(rows))
        terminal.wait("1 console")
        yield terminal
        print(terminal.tmux("capture-pane", "-p", "-e", "-N"), end="")
    finally:
        subprocess.run([QD, "kill", "--all"], check=False, capture_output=True)
        terminal.tmux("kill-server")


def incident() -> None:
    with outage(Path.cwd(), FRONT_PORT, BACK_PORT), console(None) as terminal:
        terminal.wait("nginx answers")
        time.sleep(20)


class Shop(http.server.BaseHTTPRequestHandler):
    """A service whose payments are slow and often fail."""

    def do_GET(self) -> None:
        is_payment = self.path.endswith("/payment")
        time.sleep(random.uniform(0.1, 0.4) if is_payment else random.uniform(0, 0.02))
        self.send_response(503 if is_payment and random.random() < 0.4 else 200)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"{}")

    def log_message(self, *_: object) -> None:
        pass


def shop_path() -> str:
    number = random.randrange(1000, 99999)
    return random.choice([f"/orders/{number}", f"/orders/{number}/payment", f"/products/{number}", f"/products/{number}/reviews",
                          f"/users/{number}/cart", "/search", "/health", "/static/app.js"])


def traffic() -> None:
    def visit() -> None:
        for _ in range(random.randrange(1, 3 + int(time.time()) % 40 // 4)):
            trafficlib.get("/pay" if random.random() < 0.06 else shop_path())

    with trafficlib.shop(), trafficlib.repeating(visit, 0.1), console('pane kind="traffic"') as terminal:
        terminal.wait("redis .* probe")
        time.sleep(100)


def proxy() -> None:
    server = http.server.ThreadingHTTPServer(("127.0.0.1", BACK_PORT), Shop)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    with console(f'pane kind="proxy" {{ listen "127.0.0.1:{FRONT_PORT}"; to "127.0.0.1:{BACK_PORT}"; view "paths"; }}') as terminal:
        terminal.wait(f"127.0.0.1:{FRONT_PORT}")
        for _ in range(500):
            with contextlib.closing(http.client.HTTPConnection("127.0.0.1", FRONT_PORT)) as client:
                client.request("GET", shop_path())
                client.getresponse().read()
        terminal.wait("in 500 requests")


def kv() -> None:
    with console('pane kind="kv" { listen "127.0.0.1:0"; }') as terminal:
        terminal.wait("leader")
        for number in range(120):
            qd("kv", "put", "--session", "main", f"orders/{number}", '{"state": "paid"}')


def etcd() -> None:
    # The import creates a directory and a signal handler, which belong inside the namespaces.
    from real.kv import etcdlib

    cluster = etcdlib.cluster(3, *etcdlib.QUOTA)
    with console(f'pane kind="kv" {{ etcd "{cluster.urls[0]}"; }}') as terminal:
        terminal.wait("can write")
        for _ in range(150):
            cluster.ctl("put", "/app/config/mode", "1")
            time.sleep(random.uniform(0, 0.3))
        etcdlib.fill(cluster)
        terminal.wait("alarm NOSPACE")
        time.sleep(2)


def vm() -> None:
    guest = Path(os.environ["GUEST"])
    shell("mount -t tmpfs none /srv && mkfs.ext4 -q /srv/data.ext4 64M")
    for name in ("vmlinux", "initrd.cpio"):
        shutil.copy(guest / name, "/srv")
    options = 'id "web"; kernel "/srv/vmlinux"; initrd "/srv/initrd.cpio"; drive "/srv/data.ext4"; append "quiet"'
    with console(f'pane kind="vm" {{ {options}; }}', WIDE_SIZE) as terminal:
        terminal.wait("# ")
        for command in ("uname -srm", "free -m", "mkdir /data && mount /dev/vda /data",
                        "for n in $(seq 9); do cp /bin/busybox /data/$n; sync; sleep 1; done", "df -h /data"):
            terminal.type(command)
            terminal.wait(rf"(?s){re.escape(command)}.*/ # ")


def guests() -> None:
    del os.environ["QD_TEST_MACHINE"]
    guestlib.stage(Path(os.environ["GUEST"]))
    with console('pane kind="guests"', WIDE_SIZE) as terminal:
        terminal.wait("mail has panicked")
        time.sleep(10)


def redis() -> None:
    nodes = redislib.cluster(2)
    for tag, count in ("a", 39_000), ("b", 41_200), ("c", 40_877):
        nodes[0].fill(f"session:{{{tag}}}:", count, 300)
    with console(f'pane kind="kv" {{ redis "{nodes[0].address}"; }}') as terminal:
        terminal.wait("can write")
        redislib.fail_primary(nodes, 2)
        terminal.wait("redis cannot write: slots")


def database() -> None:
    del os.environ["QD_TEST_MACHINE"]
    shell("mount -t tmpfs none /run")
    server = Postgres.create(postgreslib.debian_programs(), None, 100)
    server.sql("create table orders as select n as id, n * 10 as total, 'paid' as state from generate_series(1, 1000) n;"
               "alter table orders owner to app")
    report, migrate, receipts, *shop = (server.connect(name) for name in ["report", "migrate", "receipts", *["shop"] * 6])
    receipts.send("select pg_sleep(90);")
    with console('pane kind="db"') as terminal:
        terminal.wait("healthy")
        report.send("begin; select * from orders where state = 'open';")
        time.sleep(20)
        migrate.send("alter table orders add column note text;")
        for client in shop[:4]:
            time.sleep(4)
            client.send("select id, total from orders where id = 7;")
        terminal.wait("5 sessions wait")
        time.sleep(20)


def logs() -> None:
    began = datetime.now() - timedelta(hours=1)
    shell("mount -t tmpfs none /var/log")
    with open("/var/log/shop.log", "w") as log:
        for second in range(3600):
            is_failing = second > 3000 and random.random() < 0.3
            entry = ("ERROR cannot charge the card: connect to 127.0.0.1:9443: connection refused" if is_failing else
                     "WARN  slow query on orders took 1.2s" if random.random() < 0.05 else
                     f"INFO  GET {shop_path()} 200 in {random.randrange(2, 90)}ms")
            print(f"{began + timedelta(seconds=second):%Y-%m-%d %H:%M:%S} {entry}", file=log)
    with console('pane kind="logs" { path "/var/log/shop.log"; }') as terminal:
        terminal.wait("cannot charge")
        time.sleep(2)


def search() -> None:
    with console('pane kind="search" { path "/etc/nginx"; query "server"; }') as terminal:
        terminal.wait("matches in")
        time.sleep(2)


def fleet() -> None:
    fleetlib.enter()
    hosts = {name: fleetlib.Host(name, sshd=fleetlib.skewed_clock() if name == "db2" else "")
             for name in [*(f"web{n}" for n in (1, 2, 3, 5, 6, 7, 8, 9)), "api1", "db1", "db2"]}
    fleetlib.declare("web4", "10.77.250.2")
    for host in hosts.values():
        host.wait()
    fleetlib.start_incidents([hosts["web2"], hosts["web7"], hosts["web9"]], None, hosts["api1"])
    with console('pane kind="fleet" { hosts "web{1..9} api1 db{1..2}"; install #true; }') as terminal:
        terminal.wait("Nothing listens")
        time.sleep(40)


SCENES: dict[str, Callable[[], None]] = {
    scene.__name__: scene for scene in (incident, traffic, proxy, kv, etcd, redis, database, vm, guests, logs, search, fleet)
}


def take(name: str) -> None:
    command = [*ISOLATE, sys.executable, "-B", __file__, "--capture", name]
    screen = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, env={**os.environ, "QD": QD}).stdout
    path = ROOT / ("assets/screenshot.png" if name == "incident" else f"assets/gallery/{name}.png")
    path.parent.mkdir(exist_ok=True)
    render(screen, *{"incident": LAYOUT_SIZE, "guests": WIDE_SIZE, "vm": WIDE_SIZE}.get(name, PANE_SIZE)).save(path, optimize=True)
    print(path.relative_to(ROOT))


def main(arguments: list[str]) -> None:
    if arguments[:1] == ["--capture"]:
        shell("hostname web1 && ip link set lo up")
        enter_home()
        random.seed(1)
        SCENES[arguments[1]]()
    elif unknown := [name for name in arguments if name not in SCENES]:
        sys.exit(f"invalid scene `{unknown[0]}`: expected {', '.join(SCENES)}")
    else:
        for name in arguments or SCENES:
            take(name)


if __name__ == "__main__":
    main(sys.argv[1:])
