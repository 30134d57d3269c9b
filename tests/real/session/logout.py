#!/usr/bin/env python3
"""A non-root user works over sshd, follows and proxies nginx, fills the disk, logs out and logs in again.

Needs root, sshd, nginx and tmux. The account, mounts, ports and processes exist only in namespaces of its own.
"""
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib import nginx
from real.lib.session import QD, Session, until
from real.vm.vmlib import Count, run

if os.getpid() != 1:
    os.execvp("unshare", ["unshare", "-mnpf", "--mount-proc", "--kill-child", sys.executable, *sys.argv])
UID = 4242
RUNTIME = f"/run/user/{UID}"
MOUNT_RUNTIME = f"mkdir -p {RUNTIME} && mount -t tmpfs -o uid={UID},mode=700 none {RUNTIME}"
run("mount -t tmpfs -o mode=755 none /run", check=True)
os.chdir("/run")
shutil.copy(QD, "qd")
Path("passwd").write_text(Path("/etc/passwd").read_text() + f"qdtest:*:{UID}:{UID}::/run/home:/bin/sh\n")
run(f"""set -e; ip link set lo up; mount --bind passwd /etc/passwd; mount -t tmpfs none /tmp; mkdir sshd home
    mount -t tmpfs -o size=64m,uid={UID} none home; {MOUNT_RUNTIME}
    ssh-keygen -qt ed25519 -N '' -f host; ssh-keygen -qt ed25519 -N '' -f key""", check=True)
Path("sshd.conf").write_text(
    "ListenAddress 127.0.0.1\nHostKey /run/host\nAuthorizedKeysFile /run/key.pub\nStrictModes no\n"
    f"SetEnv XDG_RUNTIME_DIR={RUNTIME} PATH=/run:/usr/bin:/bin LANG=C.UTF-8\n"
)
run("/usr/sbin/sshd -f /run/sshd.conf", check=True)
nginx.start(Path("/run"), 8081)
SSH = "ssh -qF none -i /run/key -o StrictHostKeyChecking=no -o UserKnownHostsFile=/run/known qdtest@127.0.0.1"
until(lambda: run(f"{SSH} true").returncode == 0)


def remote(command):
    return subprocess.run([*SSH.split(), command], stdout=subprocess.PIPE, text=True, check=False).stdout


def log_in():
    terminal = Session()
    terminal.tmux("new", "-d", "-x", "320", "-y", "60", f"{SSH} -t qd")
    terminal.wait("console.*traffic.*cluster")
    return terminal


def panes(prefix=""):
    return [(p["id"], p["kind"], p["pid"]) for p in json.loads(remote(f"{prefix} qd action list-panes --json"))]


def shell(line):
    remote(f"qd action write-chars --pane-id 1 '{line}\n'")


def is_proxied_and_logged(path):
    served = until(lambda: run(f"curl -s --noproxy '*' 127.0.0.1:8080{path}").stdout == "hello", 20)
    texts = [f"qd action dump-screen --pane-id {before[-2][0]}", "qd proxy har --name web"]
    return served and all(until(lambda command=command: path in remote(command), 20) for command in texts)


count = Count()
terminal = log_in()
default = panes()
terminal.type("kept=same; qd logs view /run/access.log; qd proxy --name web --listen 127.0.0.1:8080 --to 127.0.0.1:8081")
until(lambda: len(panes()) == len(default) + 2, 20)
before = sorted(panes())
count.check("nginx is proxied and followed", is_proxied_and_logged("/first"))

remote("cat /dev/zero >fill 2>/dev/null")
shell("head -c 3000000 /dev/urandom | base64; cd /")
count.check("the full disk is shown", terminal.wait("not saving"))
terminal.tmux("kill-server")
run(f"rm -rf {RUNTIME}/*; umount -l {RUNTIME}; rmdir {RUNTIME}", check=True)
count.check("a login without a runtime directory finds it", sorted(panes("env -u XDG_RUNTIME_DIR")) == before)
run(f"rm -rf /tmp/quarterdeck*; {MOUNT_RUNTIME}", check=True)
other_group = f"env -i HOME=/run/home XDG_RUNTIME_DIR={RUNTIME} setpriv --reuid {UID} --regid 1 --clear-groups /run/qd ls -q"
count.check("so does a login with another group", run(other_group).stdout == "main\n")

terminal = log_in()
count.check("the same panes and processes", sorted(panes()) == before)
remote("qd action go-to-tab 1")
shell("echo $kept-shell")
count.check("the same shell", terminal.wait("same-shell"))
count.check("nginx is still proxied and followed", is_proxied_and_logged("/second"))
remote("qd upgrade")
count.check("also after an upgrade on the full disk", is_proxied_and_logged("/third") and sorted(panes()) == before)
terminal.wait("not saving")
remote("rm fill")
count.check("storing resumes", until(lambda: "not saving" not in terminal.screen(), 40))
count.check("the store recovers", until(lambda: remote("export QD_SESSION=main; qd kv put a b && qd kv get a") == "b\n", 40))
readable = run("find /run/home -type f -perm /077").stdout
count.check("all files are private", not readable, readable)
remote("qd kill main")
count.end("logout")
