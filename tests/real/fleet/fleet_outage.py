#!/usr/bin/env python3
"""One cause across five sshd hosts with nginx, an application and PostgreSQL: fleet_outage.py   (as root)"""

import json
import re
import sys
from glob import glob
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.fleet import fleetlib
from real.lib import session
from real.fleet.fleetlib import UID, WORK, Host, fleet
from real.lib.session import Session, until

# Every connection lasts for one request.
SHOP = """import ctypes, http.server, sys, time
pq = ctypes.CDLL("libpq.so.5")
pq.PQconnectdb.restype, pq.PQerrorMessage.restype = ctypes.c_void_p, ctypes.c_char_p
class Handler(http.server.BaseHTTPRequestHandler):
    def log_message(self, *_): pass
    def do_GET(self):
        connection = ctypes.c_void_p(pq.PQconnectdb(f"host={sys.argv[1]} dbname=postgres connect_timeout=2".encode()))
        error = pq.PQerrorMessage(connection).decode().strip()
        pq.PQfinish(connection)
        print(time.strftime("%FT%TZ"), f"ERROR {error}" if error else "INFO served", flush=True)
        self.send_response(500 if error else 200)
        self.end_headers()
http.server.socket.getfqdn = str
http.server.ThreadingHTTPServer(("", 8080), Handler).serve_forever()"""
VISITOR = """import socket, time
while not time.sleep(0.3):
    with socket.create_connection(("127.0.0.1", 80)) as web:
        web.send(b"GET / HTTP/1.0\\r\\n\\r\\n"), web.makefile().read()"""
EFFECTS = r" → app\[1-2\] refused → nginx on web\[1-2\] answers 500"
BIN = max(glob("/usr/lib/postgresql/*/bin"))

fleetlib.enter()
SETUP = f"install -o {UID} /dev/null /var/log/service.log"
hosts = [Host(name, setup=SETUP) for name in ("web1", "web2", "app1", "app2", "db1")]
webs, apps, db = hosts[:2], hosts[2:4], hosts[4]
names = [host.name for host in hosts]
(WORK / "local/.local/bin").mkdir(parents=True)
(WORK / "local/.local/bin/qd").symlink_to(session.QD)
fleetlib.CONFIG.write_text("User root\n" + fleetlib.CONFIG.read_text())
(WORK / "shop.py").write_text(SHOP)
(WORK / "visitor.py").write_text(VISITOR)
(WORK / "nginx.conf").write_text(f"""pid /tmp/nginx.pid; error_log /var/log/error.log; events {{}}
    http {{ access_log /var/log/access.log; upstream shop {{ server {apps[0].address}:8080; server {apps[1].address}:8080; }}
    server {{ listen 80; location / {{ proxy_pass http://shop; }} }} }}""")


def postgres(command):
    db.run(f"setpriv --reuid {UID} {BIN}/pg_ctl -D /tmp/pg -l /var/log/service.log {command}")


def start_postgres(address):
    postgres(f"start -o '-k /tmp -h {address} -c shared_buffers=1MB -c max_connections=8 -c dynamic_shared_memory_type=mmap'")


def expect(pattern):
    """Returns the only problem that involves the services. The hosts also share this machine's load."""
    found = json.loads(fleet("findings", *names, "--json").stdout)["findings"]
    found = [it for it in found if it["rule"] in ("no-listener", "connect-failure", "log-errors", "failed-calls")]
    assert len(found) == 1 and re.fullmatch(pattern, found[0]["summary"]), (pattern, [it["summary"] for it in found])
    return found[0]


for host in hosts:
    host.wait()
postgres("init -o '-N -A trust'")
db.run("echo 'host all all 10.77.0.0/16 trust' >/tmp/pg/pg_hba.conf")
start_postgres("0.0.0.0")
for host in apps:
    host.start(f"exec /usr/bin/python3 {WORK}/shop.py {db.address} >>/var/log/service.log 2>&1")
assert until(lambda: all(":1F90" in host.run("cat /proc/net/tcp") for host in apps))
for host in webs:
    host.run(f"nginx -e /var/log/error.log -c {WORK}/nginx.conf")
    host.start(f"exec /usr/bin/python3 {WORK}/visitor.py")

terminal = Session()
terminal.tmux("-f", "/dev/null", "new", "-d", "-x", "160", "-y", "30", f"qd --layout single fleet {' '.join(names)}")
for name in names:
    terminal.wait(rf"{name} +up")
assert "affected" not in terminal.screen(), terminal.screen()

postgres("stop")
terminal.wait(rf"postgres on db1 stopped listening at [\d:]+{EFFECTS}")
terminal.wait(r"db1 +up +postgres stopped.*(\n.*up +affected by db1.*){4}")
print(terminal.screen())

# New collectors have never seen the listener.
problem = expect(f"db1 has no listener on port 5432{EFFECTS}")
assert (problem["hosts"], problem["affected_range"], problem["severity"]) == (["db1"], "app[1-2],web[1-2]", "error"), problem

session.qd("action", "export", "--", "fleet.qdb")
assert until(lambda: glob("fleet.qdb"))
records = session.qd("records", "--file", "fleet.qdb", "-n", "0", "--json", "host:db1").splitlines()
fields = [json.loads(line)["fields"] for line in records]
assert any(it.get("affected") == "app1 app2 web1 web2" and "Connection refused" in it["evidence"] for it in fields), records

start_postgres("127.0.0.1")
terminal.wait(rf"postgres on db1 listens only on 127.0.0.1:5432{EFFECTS}")
postgres("stop")
start_postgres("0.0.0.0")
assert until(lambda: "affected" not in terminal.screen()), terminal.screen()
session.qd("kill", "main")
print("ok")
