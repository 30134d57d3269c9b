#!/usr/bin/env python3
"""Upgrades a session 50 times while a Linux guest writes to ext4 and its proxy serves 500 requests a second.

    GUEST=DIR tests/real/vm/upgrade.py [UPGRADES]

Half of the clients keep their connection, and none retries. Fails on a failed request, a reboot or a missing write.
"""
import http.client
import re
import sys
import threading
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib import nginx
from real.vm import vmlib
from real.lib.session import qd, until

UPGRADES = int(sys.argv[1]) if len(sys.argv) > 1 else 50
CLIENTS, RATE, MAX_SECONDS = 10, 500, 900
PROXY_PORT, NGINX_PORT = 8080, 8081

home = Path(vmlib.ready())
nginx.start(home, NGINX_PORT)
vmlib.run("truncate -s 32M disk && mkfs.ext4 -q disk", check=True)
vmlib.config(
    drives=[{"drive_id": "data", "path_on_host": "disk", "is_root_device": False}],
    network_interfaces=[{"iface_id": "eth0", "host_dev_name": "tap0"}],
)
Path("l.kdl").write_text(f"""layout {{
    pane kind="vm" {{ config "vm.json"; }}
    pane kind="proxy" {{ listen "127.0.0.1:{PROXY_PORT}"; to "127.0.0.1:{NGINX_PORT}"; }}
}}""")


def console():
    return qd("action", "dump-screen", "--full", "--pane-id", "1")


def guest(command, pattern):
    qd("action", "write-chars", "--pane-id", "1", command + "\r")
    return until(lambda: re.search(pattern, console()), 300) or sys.exit(f"no `{pattern}` in:\n{console()}")


def load(keep_alive):
    connection = http.client.HTTPConnection("127.0.0.1", PROXY_PORT, timeout=60)
    for sent in range(MAX_SECONDS * RATE // CLIENTS):
        if done.wait(started + sent * CLIENTS / RATE - time.monotonic()):
            return
        before = time.monotonic()
        try:
            connection.request("POST", "/", b"order", {} if keep_alive else {"Connection": "close"})
            response = connection.getresponse()
            if (response.read(), response.status) != (b"hello", 200):
                failures.append(response.status)
        except (OSError, http.client.HTTPException) as error:
            failures.append(repr(error))
            connection.close()
        latencies.append(time.monotonic() - before)


count, done, failures, latencies, durations = vmlib.Count(), threading.Event(), [], [], []
qd("--layout", "./l.kdl", "attach", "-b")
try:
    until(lambda: re.search(r"GUEST-READY[\s\S]*# ?$", console().rstrip()), 300)
    guest("mount /dev/vda /mnt && ifconfig eth0 10.0.0.2 && echo up-$?", "up-0")
    guest("i=0; while [ ! -e /stop ]; do echo $((i+=1)) >>/mnt/n; sync; echo $i >/last; done & echo go-$?", "go-0")
    started = time.monotonic()
    clients = [threading.Thread(target=load, args=(n % 2,)) for n in range(CLIENTS)]
    for client in clients:
        client.start()
    for upgrade in range(UPGRADES):
        before = time.monotonic()
        qd("upgrade")
        durations.append(time.monotonic() - before)
        guest(f"echo alive-$(({upgrade}))-", f"alive-{upgrade}-")
    done.set()
    for client in clients:
        client.join()
    rate = len(latencies) / (time.monotonic() - started)
    written = int(guest(">/stop; wait; umount /mnt; echo wrote-$(cat /last)-", r"wrote-(\d+)-")[1])
    count.check("no request failed", not failures, f"({len(latencies)} at {rate:.0f}/s) {failures[:5]}")
    count.check("nginx got each request once", len((home / "access.log").read_text().splitlines()) == len(latencies))
    count.check("the guest booted once", console().count("GUEST-READY") == 1)
    count.check("its network works", vmlib.run("ping -c1 -w30 10.0.0.2").returncode == 0)
    lines = vmlib.run("debugfs -R 'cat n' disk").stdout.split()
    count.check("every write is on the drive", lines == [str(n + 1) for n in range(written)], f"({written})")
    count.check("the file system is clean", vmlib.run("e2fsck -fn disk").returncode == 0)
    print(f"upgrade: median {sorted(durations)[UPGRADES // 2]:.2f} s; slowest request {max(latencies):.2f} s")
finally:
    done.set()
    qd("kill", "main")
count.end(f"{UPGRADES} upgrades")
