#!/usr/bin/env python3
"""`qd attach ssh://` through OpenSSH to an account without qd: the offer, the copy, and a reconnection after a cut.

Needs root, sshd, tmux and four shells. The accounts, mounts, ports and processes exist only in namespaces of its own.
"""

import os
import shutil
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib.screen import shell, start
from real.lib.session import QD, until

if os.getpid() != 1:
    os.execvp("unshare", ["unshare", "-mnpf", "--mount-proc", "--kill-child", sys.executable, *sys.argv])
work = Path("/run")
shell("mount -t tmpfs -o mode=755 none /run && ip link set lo up")
os.chdir(work)
shutil.copy(QD, "qd")
# One account for each kind of login shell, since that shell reads the remote command.
shells = [shutil.which(name) for name in ("sh", "fish", "zsh", "tcsh")]
accounts = {f"qd{Path(path).name}": (4242 + n, path) for n, path in enumerate(shells)}
entries = "".join(f"{name}:*:{uid}:{uid}::/run/home of {name}:{path}\n" for name, (uid, path) in accounts.items())
Path("passwd").write_text(Path("/etc/passwd").read_text() + entries)
shell("""set -e; mount --bind passwd /etc/passwd; mount -t tmpfs none /tmp; mkdir sshd bin local
    ssh-keygen -qt ed25519 -N '' -f host; ssh-keygen -qt ed25519 -N '' -f key""")
Path("sshd.conf").write_text(
    "ListenAddress 127.0.0.1\nHostKey /run/host\nAuthorizedKeysFile /run/key.pub\nStrictModes no\nSetEnv PATH=/run/remote LANG=C.UTF-8\n"
)
# The host's PATH has everything but qd, even if this machine has it installed.
shell("mkdir remote && ln -s /usr/bin/* remote/ && rm -f remote/qd")
shell(f"{shutil.which('sshd')} -f /run/sshd.conf")
Path("bin/ssh").write_text(
    f'#!/bin/sh\necho $$ >/run/ssh.pid\nexec {shutil.which("ssh")} -qF none -i /run/key -o StrictHostKeyChecking=no '
    '-o UserKnownHostsFile=/run/known "$@"\n'
)
Path("bin/ssh").chmod(0o755)
assert until(lambda: os.system("bin/ssh qdsh@127.0.0.1 true 2>/dev/null") == 0), "sshd does not accept connections"

for name, (uid, _) in accounts.items():
    home = work / f"home of {name}"
    home.mkdir()
    (home / ".zshrc").touch()
    os.chown(home, uid, uid)
    attach = f"env -i PATH=/run/bin HOME=/run/local TERM=xterm LANG=C.UTF-8 /run/qd --layout single attach ssh://{name}@127.0.0.1"
    terminal = start(work, attach)
    terminal.wait(r"(?s)qd is not installed on .*y/N")
    terminal.type("y")
    terminal.wait("main +1 ")
    terminal.type("echo here as `id -un`" if name != "qdfish" else "echo here as (id -un)")
    terminal.wait(f"here as {name}")
    sections = shell(f"readelf --wide --sections '{home}/.local/bin/qd' 2>&1")
    assert ".text" in sections and ".symtab" not in sections and "readelf:" not in sections, sections
    assert os.listdir(home / ".local/bin") == ["qd"]

    cut = Path("ssh.pid").read_text()
    os.kill(int(cut), 9)
    assert until(lambda cut=cut: Path("ssh.pid").read_text() != cut), "the client does not reconnect"
    terminal.wait(f"here as {name}")
    terminal.tmux("kill-server")
    shell(f"bin/ssh {name}@127.0.0.1 .local/bin/qd kill --all")
    shutil.rmtree(home)
    print(f"ok: {name}")
