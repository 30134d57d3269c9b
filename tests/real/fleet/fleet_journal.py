#!/usr/bin/env python3
"""The fleet on hosts with a real journald, with the collector and with shell tools, and attaching from the pane.   (as root)"""

import json
import signal
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.fleet import fleetlib
from real.lib import session
from real.fleet.fleetlib import UID, WORK, Host, fleet
from real.lib.screen import start
from real.lib.session import until

fleetlib.enter()
Path("journald.conf").write_text("[Journal]\nStorage=volatile\nReadKMsg=no\nAudit=\n")
Path("machine-id").write_text("1" * 32 + "\n")
JOURNALD = f"""mkdir -p /run/systemd /run/log; mount -t tmpfs none /run/systemd; mount -t tmpfs none /run/log
    mount --bind {WORK}/journald.conf /etc/systemd/journald.conf; mount --bind {WORK}/machine-id /etc/machine-id
    /lib/systemd/systemd-journald &
    until echo started | systemd-cat 2>/dev/null && journalctl -q | grep -q started; do sleep 0.1; done"""
hosts = [Host("web", JOURNALD), Host("plain", f"mount -o remount,noexec /home; {JOURNALD}")]


def log(host, priority, text):
    host.run(f"echo '{text}' | systemd-cat -t shop -p {priority}; until journalctl -q | grep -q '{text}'; do sleep 0.1; done")


def texts(*flags):
    lines = map(json.loads, fleet("logs", "web", "plain", "--install", "--json", *flags).stdout.splitlines())
    return sorted((line["host"], line["level"], line["body"].rpartition(": ")[2]) for line in lines)


for host in hosts:
    host.wait()
    log(host, "err", "order lost")
    log(host, "info", "order paid")
    host.run("echo \"$(date -u +%FT%TZ) ERROR order in a copy\" >/var/log/syslog")

# A user who cannot read the journal is told so, and gets the syslog daemon's copy by default.
errors = fleet("logs", "web", "plain", "journal://", "--install", status=3).stderr
assert "journal://" in errors and "2 of 2 hosts" in errors, errors
assert [host for host, _, text in texts("-f", "order") if text.endswith("copy")] == ["plain", "web"]

# journalctl succeeds if it can open any file, and prints no hint with JSON.
for host in hosts:
    host.run("cd /run/log/journal/1*; journalctl --rotate; chmod a+rx . ..; chmod a+r system@*")
errors = fleet("logs", "web", "plain", "journal://", "--install", status=3).stderr
assert "only this user's entries" in errors and "2 of 2 hosts" in errors, errors

for host in hosts:
    host.run(f"chown -R {UID} /run/log/journal")
expected = [(host, level, f"order {word}") for host in ("plain", "web") for level, word in (("error", "lost"), ("info", "paid"))]
assert texts("-f", "order") == expected, texts("-f", "order")
assert texts("journal://", "--level", "error", "--since", "1h") == expected[::2]

# Each entry is printed once, whether it is from before, during or after a lost connection.
followed = Path("followed")
with followed.open("w") as output:
    command = [session.QD, "fleet", "logs", "web", "plain", "journal://", "--install", "--follow", "--grep", "step"]
    follower = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
for step in range(4):
    if step == 2:
        fleetlib.close_connections()
    for host in hosts:
        log(host, "info", f"step {step}")
    assert until(lambda step=step: followed.read_text().count(f"step {step}") >= 2), followed.read_text()
follower.send_signal(signal.SIGINT)
assert (follower.wait(), followed.read_text().count("step "), followed.read_text().count("reconnected")) == (0, 8, 2), followed.read_text()

terminal = start(WORK, "qd --layout single fleet web plain --install")
terminal.wait("2/2 up")
terminal.keys("l", "/")
terminal.type("order")
terminal.wait(r"plain +info .*order paid")
for host in hosts:
    log(host, "warning", "order late")
    terminal.wait(rf"{host.name} +warn .*order late")
assert terminal.screen().count("order late") == 2 and terminal.screen().count("order paid") == 2, terminal.screen()

hosts[0].run(f"mkdir -p {fleetlib.HOME}/.local/bin; ln -s {session.QD} {fleetlib.HOME}/.local/bin/qd; chown -R {UID} {fleetlib.HOME}")
terminal.keys("1", "/")
terminal.type("host:web")
terminal.keys("Enter")
assert until(lambda: session.qd("ls", "-q", "ssh://web").split() == ["main"]), terminal.screen()
session.qd("kill", "ssh://web/main")
session.qd("kill", "main")
print("ok")
