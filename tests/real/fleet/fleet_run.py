#!/usr/bin/env python3
"""`qd fleet run` on real sshd hosts: batches, retries, Ctrl-C, users, ssh's settings and different sudo passwords.   (as root)"""

import json
import re
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.fleet import fleetlib
from real.fleet.fleetlib import HOME, WORK, Host, fleet, shell
from real.lib.screen import start
from real.lib.session import Session

COMMON, OTHER = "plum-orchard-41", "river-stone-88"
fleetlib.enter()
for path, password in ("shadow", COMMON), ("other", OTHER):
    Path(path).write_text(f"root:*:::::::\nops:{shell(f'openssl passwd -6 {password}').strip()}:::::::\n")
Path("sudoers").write_text("Defaults !lecture, !fqdn, timestamp_timeout=0\nops ALL=(ALL) ALL\n")
shell("chmod 440 sudoers; mount --bind sudoers /etc/sudoers")
web = [Host(f"web{n}") for n in (1, 2, 3)]
odd = Host("odd", f"mount --bind {WORK}/other /etc/shadow")
for host in (*web, odd):
    host.wait()


def outcomes(*arguments: str, status: int) -> str:
    return " ".join(row["outcome"] for row in json.loads(fleet("run", "--json", *arguments, status=status).stdout)["outcomes"])


def finish(terminal: Session, status: int, *steps: tuple[str, str]) -> str:
    """Answers each prompt, and returns the last screen."""
    for prompt, answer in steps:
        terminal.wait(prompt + r"\s*\Z")
        terminal.type(answer)
    terminal.wait(f"\nexit status {status}")
    screen: str = terminal.screen()
    terminal.tmux("kill-server")
    assert COMMON not in screen and OTHER not in screen, screen
    return screen


# The connection to web2 ends while its command runs.
change = "--batch", "1", "web[1-3]", "--", "echo >>runs; if rm cut; then kill -9 $PPID; fi"
web[1].run(f"touch {HOME}/cut; chown ops {HOME}/cut")
assert outcomes(*change, status=3) == "ok unknown not-started"
assert outcomes("--retry", *change, status=3) == "ok unknown ok"
assert outcomes("--retry=unknown", *change, status=0) == "ok ok ok"
assert [len(host.run(f"cat {HOME}/runs")) for host in web] == [1, 2, 1]

terminal = start(WORK, "trap : INT; qd fleet run web1 web2 web3 --batch 1 -- 'echo step; [ $(hostname) = web1 ] || sleep 600'")
terminal.wait(r"(?s)running on 3 hosts in 3 batches: web\[1-3\].*web2: step\n.*1/3 done, running on web2")
terminal.keys("C-c")
screen = finish(terminal, 3)
assert re.search(r"(?s)1 ok +web1\n1 not started +web3.*1 outcome unknown +web2", screen) and "1/3 done" not in screen, screen

results = json.loads(fleet("run", "--user", "root", "web1", "ops@web2", "--json", "--", "id", "-un").stdout)["results"]
assert [(result["hosts"], result["stdout"]) for result in results] == [(["web1"], "root\n"), (["ops@web2"], "ops\n")], results

# With output to a file, qd checks for a terminal. Its process group is outside this PID namespace.
shell("qd fleet run web1 -- sleep 1 </dev/null >output")

# The delay is longer than qd's default timeout.
fleetlib.declare("slow", web[0].address, "ConnectTimeout 120\nProxyCommand sh -c 'sleep 17; exec ssh -W %h:%p web2'")
fleetlib.declare("expired", web[0].address, "ProxyCommand sh -c 'echo the token for %n has expired >&2'")
assert "timed out" in fleet("ping", "slow", "--connect-timeout", "1", status=3).stderr
done = fleet("ping", "slow", "expired", status=3)
assert done.stdout == "slow: ok\n" and "expired: ProxyCommand failed: the token for expired has expired" in done.stderr, done
assert not list((WORK / "run/quarterdeck/ssh").glob("proxy*"))

# ssh lists the key's other names before its question.
shell('for n in $(seq 12); do echo "name$n $(cat host.pub)"; done >>local/.ssh/known_hosts')
fleetlib.declare("new", web[0].address, "HostKeyAlias new")
QUESTION = r"(?s)The authenticity.*SHA256:.*Are you sure.*\(yes/no.*\)\?"
assert "1 unreachable" in finish(start(WORK, "qd fleet run new -- true"), 3, (QUESTION, "no"))
terminal = start(WORK, "qd --layout single fleet new --no-install")
terminal.wait(QUESTION)
shell("qd kill --all")
terminal.tmux("kill-server")

FIRST, OWN = r"every host that asks for one:", r"\] The password was refused.*this host only.*:"
SUDO = "qd fleet run --sudo --fold --batch 1 {} -- id -un"
screen = finish(start(WORK, SUDO.format("web1 odd web2")), 0, (FIRST, COMMON), ("odd" + OWN, OTHER))
assert re.search(r"odd,web\[1-2\] \(3\)\n-+\nroot\n", screen), screen
steps = (FIRST, OTHER), ("web1" + OWN, COMMON), ("web2" + OWN, COMMON), (r"Two hosts.*\[y/N\]", "y")
assert "4 ok" in finish(start(WORK, SUDO.format("odd web1 web2 web3")), 0, *steps)
assert "1 not started  odd: sudo failed" in finish(start(WORK, SUDO.format("web1 odd")), 3, (FIRST, COMMON), (OWN, ""))
print("ok")
