#!/usr/bin/env python3
"""The fleet pane and `qd fleet` on real sshd hosts: fleet.py [--full]   (as root)

Three hosts have an incident. Of those, one is behind a jump host and one has a clock that is five minutes ahead. One more hangs, and one
is dead. --full adds 45 healthy hosts, and reports whether the culprits were on a screen of 80x24 within 20 seconds: at the
first contact, which copies the collector to every host, and again with new logins once it is cached.
"""

import json
import re
import sys
import time
from glob import glob
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.fleet import fleetlib
from real.lib import session
from real.fleet.fleetlib import Host, fleet, shell
from real.lib.session import Session, until

GOAL_SECONDS = 20
fleetlib.enter()
count = 50 if "--full" in sys.argv else 5
full, leaking, refused, hung, dead = (f"web{n}" for n in ((17, 33, 48, 2, 1) if count == 50 else (3, 4, 5, 2, 1)))
hosts = {}
for name in (f"web{n}" for n in range(1, count + 1)):
    if name == dead:
        fleetlib.declare(name, "10.77.250.2")
    else:
        # A command in the configuration must not get in the way.
        options = {"ssh": "RemoteCommand top\nRequestTTY force"} if name == refused else {}
        skew = fleetlib.skewed_clock() if name == leaking else ""
        hosts[name] = Host(name, sshd=skew, gate=hosts[full] if name == refused else None, **options)
for host in hosts.values():
    host.wait()
hosts[hung].run("kill -STOP $(pidof sshd)")
fleetlib.start_incidents([hosts[full]], hosts[leaking], hosts[refused])
well = f"{full},{leaking},{refused}"


def find_culprits(is_first_contact):
    """Returns the terminal. The hung host has ten minutes to connect, so the others would never be shown if they waited for it."""
    terminal, started = Session(), time.monotonic()
    command = "qd --layout single fleet 'web*' --connect-timeout 10m; sleep 600"
    terminal.tmux("-f", "/dev/null", "new", "-d", "-x", "80", "-y", "24", command)
    if is_first_contact:
        terminal.wait(r"Copy the collector")
        terminal.keys("y")
    for pattern in (rf"{full} +\w+ +/srv/data is 100", rf"{leaking} +\w+ +uploader\S* runs out", rf"{refused} +\w+ +Nothing listens"):
        terminal.wait(pattern)
    seconds = time.monotonic() - started
    print(terminal.screen())
    if count == 50:
        case, verdict = "first contact" if is_first_contact else "cached collector", "met" if seconds <= GOAL_SECONDS else "MISSED"
        print(f"{case}: the culprits appeared after {seconds:.1f} s; the goal of {GOAL_SECONDS} s is {verdict}")
    return terminal


terminal = find_culprits(is_first_contact=True)
for pattern in (rf"{hung} +waiting", rf"{dead} +down +No route to host"):
    terminal.wait(pattern)
terminal.tmux("resize-window", "-x", "150", "-y", "40")
terminal.wait(rf"{leaking} .* \+5m")
terminal.keys("2")
terminal.wait(rf"The clock is 5m ahead +warn +1 +{leaking}")

# The line of the host whose clock is ahead is the older one.
now = time.time()
for name, offset, word in ((leaking, 300 - 20, "first"), (full, -10, "second")):
    stamp = time.strftime("%FT%TZ", time.gmtime(now + offset))
    hosts[name].run(f"echo '{stamp} WARN order came {word}' >/var/log/shop.log")
terminal.keys("1", "l", "/")
terminal.type("order")
terminal.wait(rf"(?s){leaking} +warn .*order came first.*{full} +warn .*order came second")
hosts[full].run("echo \"$(date -u +%FT%TZ) INFO other\n$(date -u +%FT%TZ) ERROR order came third\" >>/var/log/shop.log")
assert "other" not in terminal.wait(r"(?s).*order came third")[0]

hosts[full].start("exec python3 -c \"import socket, time; s = socket.create_server(('', 8099)); time.sleep(9999)\"")
assert until(lambda: ":1FA3" in hosts[full].run("cat /proc/net/tcp"))
terminal.keys("3")
terminal.wait(rf"{full} +listener +tcp 8099 +all addresses +closed")

lines = [json.loads(line) for line in fleet("logs", well, "/var/log/shop.log", "--json", status=3).stdout.splitlines()]
assert [line["text"].split()[-1] for line in lines[:-1]] == ["first", "second", "other", "third"], lines
assert lines[-1]["host"] == refused and "cannot read /var/log/shop.log" in lines[-1]["missing"], lines
assert fleet("search", "came th", well, "/var/log").stdout.startswith(f"{full}:/var/log/shop.log:3:")
ran = fleet("run", well, dead, hung, "--connect-timeout", "8s", "--", "id", "-un", status=3)
assert re.fullmatch(r"-+\nweb\[.*\] \(3\)\n-+\nops\n", ran.stdout) and "2 of 5 hosts: web[1-2]" in ran.stderr, ran
found = {(it["rule"], it["range"]) for it in json.loads(fleet("findings", well, "--json").stdout)["findings"]}
assert {("disk-full", full), ("no-listener", refused), ("clock-offset", leaking)} <= found, found
assert [hosts[name].logins() for name in (full, leaking, refused)] == [1, 1, 1], "a connection is not shared"

# A host that is cut off stays as a stale row, and returns.
shell(f"ip -n {leaking} link set eth0 down")
terminal.keys("1")
terminal.wait(rf"{leaking} +stale")
shell(f"ip -n {leaking} link set eth0 up")
terminal.wait(rf"{leaking} +up +uploader\S* runs out")

terminal.keys("/")
terminal.type(f"host:{full} OR host:{refused}")
terminal.keys("V", "s")
assert until(lambda: terminal.screen().count("$ ") >= 2), terminal.screen()
terminal.type("echo on `hostname`.")
terminal.wait(rf"(?s)(?=.*on {full}\.)(?=.*on {refused}\.)")

session.qd("action", "export", "--", "fleet.qdb")
assert until(lambda: glob("fleet.qdb"))
records = [json.loads(line) for line in session.qd("records", "--file", "fleet.qdb", "-n", "0", "--json", "host:*").splitlines()]
events = {(it["fields"]["host"], it["fields"]["event"], it["fields"].get("rule")) for it in records}
assert {(full, "finding-began", "disk-full"), (refused, "finding-began", "no-listener"), (dead, "host-down", None)} <= events, events
assert (full, "log", None) in events and (leaking, "finding-ended", "clock-offset") not in events, events

session.qd("kill", "main")
assert until(lambda: not any(hosts[name].collectors() for name in (full, refused))), "a collector outlives its connection"

terminal.tmux("kill-server")
fleetlib.close_connections()
find_culprits(is_first_contact=False)
session.qd("kill", "main")
print("ok")
