#!/usr/bin/env python3
"""Runs the commands of the guides as written, each guide in a new default session.

Usage: GUEST=DIR tests/real/release/guides.py [--vm | --no-vm | GUIDE...]   (as root; tests/guest/build fills DIR)

--vm selects the guides that start a VM, and --no-vm the others, which need neither GUEST nor /dev/kvm.

Every line of an `sh` block is typed into the session's shell and must succeed without an error in the session's log. Commands
in running text often have placeholders, so only their subcommands and flags are checked. Ports, mounts and processes exist only
in namespaces of this test. `ssh` runs its command on this machine, in another home; the suite `ssh` uses the real one.
"""

import functools
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib import session
from real.vm import vmlib
from real.lib.screen import shell, start
from real.lib.session import until

GUIDES = {path.stem: path.read_text() for path in sorted((Path(__file__).resolve().parents[3] / "assets/guide").glob("*.md"))}
VM_GUIDES = [name for name, text in GUIDES.items() if re.search(r"(?m)^(sudo )?qd vm ", text)]
if not os.environ.get("GUIDE"):
    groups = {"--vm": VM_GUIDES, "--no-vm": [name for name in GUIDES if name not in VM_GUIDES]}
    names = [name for word in sys.argv[1:] for name in groups.get(word, [word])] or GUIDES
    # A namespace for each guide, which ends whatever the guide leaves running.
    unshare = ["unshare", "-mnpf", "--mount-proc", "--kill-child", sys.executable, __file__]
    sys.exit(any([subprocess.run(unshare, env={**os.environ, "GUIDE": name}, check=False).returncode for name in names]))
kernel = f"{vmlib.GUEST}/vmlinux" if os.environ["GUIDE"] in VM_GUIDES else os.devnull
shell(f"""set -e; mount -t tmpfs -o mode=755 none /run; mkdir -m 700 /run/remote; mkdir /run/bin
    touch /run/bin/qd; mount --bind -o ro '{session.QD}' /run/bin/qd
    cp '{kernel}' /run/vmlinuz; mount -t tmpfs none /tmp; mount -t tmpfs none /boot; mv /run/vmlinuz /boot
    mount -t tmpfs none /var/log; echo 'Oct 10 13:55:36 host cron[1]: started' >/var/log/syslog
    mount -t tmpfs none /srv; ip link set lo up; ip addr add 10.77.0.1/32 dev lo; ip addr add 10.77.0.2/32 dev lo""")
session.QD = vmlib.QD = "/run/bin/qd"
for name, script in {
    "sudo": 'exec "$@"',
    "ssh": 'while [ "$1" != -- ]; do shift; done; shift 2; cd /run/remote\n'
    'exec env -i HOME=$PWD XDG_RUNTIME_DIR=$PWD PATH=/usr/bin:/bin SHELL=/bin/sh LANG=C.UTF-8 sh -c "$*"',
}.items():
    Path("/run/bin", name).write_text(f"#!/bin/sh\n{script}\n")
    Path("/run/bin", name).chmod(0o755)

# Commands that install a release, build one or need a cluster, by the suite that covers them.
OTHER_SUITES = {"sha256sum ": "release-archive", "sudo tar ": "release-archive", "sudo apt ": "release-archive", "cargo ": "cargo-install",
                "qd map deployment/": "kube-findings"}
# Commands for a terminal outside the session, and what each must show there.
OUTSIDE = {
    "qd attach -c": "work +1 console",
    "qd attach ssh://user@host": "(?s)not installed.*y/N",
    "qd attach --install-from": "main +1 console",
    "qd --layout web attach": "work +1 web",
    "qd attach -r": "work +1 console",
    "qd welcome": "(?s)sessions.*work",
    "qd kv serve": r"10\.77\.0\.\d:2379",
    "sudo qd vm jail": "demo>",
}
# Commands that keep running, in a second terminal with the session's environment.
FOREGROUND = {
    "qd logs run": "started|running",
    "qd logs top": "(?s)nginx.*archive|archive.*nginx",
    "qd logs tap": '"status": ?503',
    "qd proxy tap": "404",
    "qd vm console": "demo>",
}
# Commands that fill the session's shell until `q`, and what each must show there.
TOOLS = {
    "qd logs  ": r"(?s)ERRORS/S.*nginx +system",
    "qd logs nginx  ": "(?s)worker started.*upstream timed out",
    "qd logs app.log": "(?s)order paid.*upstream timed out",
    "make 2>&1 | qd logs": "no makefile found",
    "aws logs filter-log-events": "card declined",
    "qd logs nginx -p err": r"(?s)\A(?!.*worker started).*upstream timed out",
}
# Commands that ask or wait in the session's shell: what each shows in turn, and the reader's key.
DIALOGS = {
    "qd manage edit nginx": [("the likeliest file first", "\r")],
    "qd manage restart shop": [("y restart shop", "y"), ("qd keeps watching", "q")],
    "qd manage reload nginx": [("y reload nginx", "y"), ("qd keeps watching", "q")],
    "qd manage revert shop": [(r"(?s)- port = 3.*\+ port = 2.*Esc cancel", "y"), ("y restart shop", "y"), ("qd keeps watching", "q")],
    "qd manage revert --file": [(r"(?s)- port = 4.*\+ port = 3.*Esc cancel", "y"), ("y restart shop", "n")],
}
# nginx on port 8080, and a shop whose configuration has a backup. Their init scripts and files are in a private overlay of /etc.
SERVICES = r"""mkdir /srv/upper /srv/work /var/log/nginx
    mount -t overlay -o lowerdir=/etc,upperdir=/srv/upper,workdir=/srv/work none /etc
    mount -t tmpfs none /var/lib/nginx; mount -t tmpfs none /etc/nginx/sites-enabled; mkdir -p /etc/shop
    echo 'server { listen 8080; }' >/etc/nginx/sites-enabled/shop
    echo 'port = 2' >/etc/shop/shop.ini.bak; touch -d -1hour /etc/shop/shop.ini.bak
    echo 'port = 3' >/etc/shop/shop.ini
    printf '%s\n' "#!$(realpath "$(command -v python3)")" 'import signal, socket' \
        'listener = socket.create_server(("127.0.0.1", 8081))' 'signal.pause()' >/run/bin/shop
    printf '%s\n' '#!/bin/sh' '[ ! -e /run/shop.pid ] || kill "$(cat /run/shop.pid)"' \
        'setsid /run/bin/shop --config /etc/shop/shop.ini </dev/null >/dev/null 2>&1 &' 'echo $! >/run/shop.pid' >/etc/init.d/shop
    chmod +x /run/bin/shop /etc/init.d/shop; /etc/init.d/shop start; nginx
    until curl -so /dev/null 127.0.0.1:8080 && grep -q ':1F91 ' /proc/net/tcp; do sleep .1; done"""
ACCESS_LINE = '127.0.0.1 - - [10/Oct/2026:13:55:36 +0000] "GET /api/a HTTP/1.1" 503 12 "-" "curl"'
MANIFESTS = """apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: front}
spec: {gatewayClassName: any, listeners: [{name: http, protocol: HTTP, port: 80}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: shop}
spec: {parentRefs: [{name: front}], rules: [{backendRefs: [{name: shop, port: 8080}]}]}
"""
# Exports of log stores, and stand-ins for their clients.
EXPORTS = r"""cat >search.json <<'END'
{"hits": {"hits": [{"_index": "logs", "_source": {"@timestamp": "2026-10-10T13:55:36Z", "level": "error", "message": "cannot pay"}}]}}
END
cat >/run/bin/aws <<'END'
#!/bin/sh
echo '{"events": [{"logStreamName": "web", "timestamp": 1791640536000, "message": "ERROR card declined"}]}'
END
cat >/run/bin/logcli <<'END'
#!/bin/sh
echo '2026-10-10T13:55:36Z {app="shop"} INFO order paid'
END
chmod +x /run/bin/aws /run/bin/logcli
printf '%s\n' time,message '2026-10-10T13:55:38Z,ERROR cannot pay' '2026-10-10T13:55:36Z,INFO started' >export.csv
echo '2026-10-10T13:55:37Z ERROR deadlock detected' >db.log"""
# What a guide assumes that its reader has or did, by the command that needs it first.
PREPARE = {
    "qd fleet web": "mkdir -p /run/remote/.local/bin && ln -s /run/bin/qd /run/remote/.local/bin",
    "qd records --view": "mkdir -p xdg/quarterdeck/views; printf level:info >xdg/quarterdeck/views/NAME",
    "qd attach -c ssh://": "mkdir -p /run/remote/.local/bin && cp /run/bin/qd /run/remote/.local/bin",
    # Compressing the quick build takes most of the timeout on a busy machine. ssh_install.py covers a host with gzip.
    "qd attach -b --install": "mount --bind /dev/null /usr/bin/gzip",
    "qd attach --install-from": "/run/remote/.local/bin/qd --version && mkdir -p arm/bin && mv /run/remote/.local/bin/qd arm/bin",
    "qd --layout web attach": "(cd /run/remote && mkdir -p bin .local/bin .config/quarterdeck/layouts && cp /run/bin/qd bin"
    " && cp bin/qd .local/bin && echo 'layout { tab name=\"web\"; }' >.config/quarterdeck/layouts/web.kdl)",
    "qd attach -b --remote-qd": "ssh -- host bin/qd kill work",
    "qd kv serve --node 1": "head -c 32 /dev/urandom >FILE",
    # Services are looked up below QD_TEST_MACHINE, which is the home.
    "qd logs  ": "mkdir -p var/log /var/log/nginx; ln -s /var/log/nginx var/log; date -d -1min '+%F %T INFO order paid' >app.log; "
    "date '+%F %T INFO worker started%n%F %T ERROR upstream timed out' >/var/log/nginx/error.log",
    "qd logs request 7f3a9c01": "date '+%F %T INFO order received requestId=7f3a9c01' >var/log/shop.log",
    "qd logs view access.log": f"echo '{ACCESS_LINE}' | tee access.log >app.log",
    "qd logs query search.json": EXPORTS,
    "qd logs validate": f"mkdir -p /tmp/web/data; echo '{ACCESS_LINE}' >/tmp/web/access.log",
    "qd logs query access.log --tail": f"echo '{ACCESS_LINE}' >>access.log",
    "qd logs query app.log --level": f"echo '{ACCESS_LINE} rt=2.5 request_id=r422' | tee access.log >app.log",
    "qd logs stats access.log": f"[ -e access.log ] || echo '{ACCESS_LINE}' >access.log",
    "qd logs errors app.log --changed --new-since 14:05": "mkdir /srv/shop; ln -s . /srv/shop/current; "
    "date '+%F %T INFO deploying v42%n%F %T ERROR cannot pay' >app.log",
    # The session must have seen the revert before the next edit.
    "qd manage revert --file": """seen() { until qd records event:file-changed --json | grep -q "$1"; do sleep .2; done; }
        seen 'port = 2'; echo 'port = 4' >/etc/shop/shop.ini; seen 'port = 4'""",
    "qd host report --file incident.qdb": "qd action export incident.qdb",
    "qd logs view --view": "mkdir -p xdg/quarterdeck/logs; "
    """echo '{"views": [{"name": "errors", "level": "error"}]}' >xdg/quarterdeck/logs/log-views.json""",
    "qd logs view /var/log/nginx": "cp access.log /var/log/nginx",
    "qd logs tap": f"(while echo '{ACCESS_LINE}'; do sleep .2; done >>/tmp/web/access.log &)",
    "qd logs fields access.log": f"[ -e access.log ] || echo '{ACCESS_LINE}' >access.log",
    "qd action new-tab --kind pipeline": "kill $(pgrep -f '^qd logs run') && while pgrep -f '^qd logs run'; do sleep .1; done",
    "qd proxy --listen": "until curl -so /dev/null 127.0.0.1:3000; do sleep .1; done",
    "qd proxy tap": "(while curl -so /dev/null 127.0.0.1:8081/missing; do sleep .2; done &)",
    "qd proxy --config gateway.yaml": f"mkdir k8s; echo {shlex.quote(MANIFESTS)} >k8s/shop.yaml",
    "qd search -n": "mkdir -p ~/.local/bin; echo 'PM_RESUME use-after-free' >power.c",
    "qd pipe": "until qd pipe ready; do sleep .1; done",
    "qd vm run --kernel": "cp demo vmlinux; echo >initrd.cpio; truncate -s 1M rootfs.ext4",
    "put boot-source": "qd vm run --api-sock fc.sock",
    "qd vm restore": "ip tuntap add tap1 mode tap",
    "sudo qd vm jail": "ip tuntap del tap0 mode tap; ip tuntap add tap0 mode tap user 1000; chmod a+rw vmlinux rootfs.ext4 vm.json",
}
# The files that a guide shows, as (name, language) in the order of its blocks.
FILES = {
    "pipelines": [("vector.yaml", "yaml")],
    "pods": [("hello.wat", "wat"), ("hello.yaml", "yaml")],
    "proxy": [("proxy.yaml", "yaml"), ("gateway.yaml", "yaml")],
    "terminal": [("web.kdl", "kdl")],
    "vm": [("vm.json", "json")],
    "workers": [("hello.js", "js"), ("wrangler.toml", "toml"), ("edge.yaml", "yaml")],
    "workers-services": [("prices.js", "js"), ("prices.toml", "toml"), ("shop.js", "js"), ("shop.toml", "toml")],
}


def blocks(text: str, language: str) -> list[str]:
    return [body for name, body in re.findall(r"(?ms)^```(\w*)\n(.*?)^```$", text) if name == language]


def lookup(table: dict[str, str], command: str) -> str | None:
    return next((value for prefix, value in table.items() if command.startswith(prefix)), None)


class Reader:
    """A default session whose first shell reports each command's exit status."""

    def __init__(self) -> None:
        self.home = Path(session.enter_home())
        os.environ.update(USER="root", EDITOR="true", SHELL=shutil.which("bash"), PROMPT_COMMAND='echo $? >>"$HOME/status-$QD_PANE_ID"')
        self.terminals = [start(self.home, "qd")]
        self.terminals[0].wait("1 console.*2 traffic")
        panes = json.loads(session.qd("action", "list-panes", "--json"))
        self.pane = str(next(pane["id"] for pane in panes if pane["kind"] == "terminal"))
        assert until(self.statuses), "the shell shows no prompt"

    def statuses(self) -> list[str]:
        path = self.home / f"status-{self.pane}"
        return path.read_text().split() if path.exists() else []

    def action(self, name: str, *words: str) -> str:
        return session.qd("--session", "main", "action", name, "--pane-id", self.pane, *words)

    def errors(self) -> list[str]:
        return [line for line in (self.home / "xdg/quarterdeck/logs/main.log").read_text().splitlines() if " ERROR " in line]

    def type(self, command: str) -> None:
        count = len(self.statuses())
        self.action("write-chars", "--", command + "\n")
        if pattern := lookup(TOOLS, command):
            is_shown = until(lambda: "q quit" in (screen := self.action("dump-screen")) and re.search(pattern, screen), 60)
            assert is_shown, f"{command}: no `{pattern}` in:\n{self.action('dump-screen')}"
            self.action("write-chars", "q")
        for pattern, key in lookup(DIALOGS, command) or []:
            is_shown = until(lambda pattern=pattern: re.search(pattern, self.action("dump-screen").rpartition(command)[2]), 60)
            assert is_shown, f"{command}: no `{pattern}` in:\n{self.action('dump-screen')}"
            self.action("write-chars", key)
        status = until(lambda: self.statuses()[count:], 90)
        time.sleep(0.2)
        # Whether findings can rule out a problem depends on this machine.
        cannot_tell = status == ["3"] and command.startswith("qd host findings") and "Cannot tell" in self.action("dump-screen")
        assert (status == ["0"] or cannot_tell) and not self.errors(), f"{command}: {status} {self.errors()}\n{self.action('dump-screen')}"

    def run(self, command: str) -> None:
        if prepare := lookup(PREPARE, command):
            Path("prepare").write_text(prepare)
            self.type(". ./prepare")
        outside, foreground = lookup(OUTSIDE, command), lookup(FOREGROUND, command)
        if not (outside or foreground):
            return self.type(command)
        variables = f"QD_SESSION=main QD_PANE_ID={self.pane} " if foreground else ""
        self.terminals.append(start(self.home, f"{variables}bash -c {shlex.quote(command)}"))
        self.terminals[-1].wait(outside or foreground, 60)
        assert "exit status" not in self.terminals[-1].screen(), f"{command}:\n{self.terminals[-1].screen()}"


@functools.cache
def help_text(*path: str) -> str:
    return session.qd(*path, "--help")


def check_mention(command: str) -> None:
    """Checks that the subcommands and long flags of a command in running text exist."""
    words = command.split(" -- ")[0].split()[1:]
    if words[0] == "oci":
        return  # Its help comes from qd-oci, which is built separately.
    if words == ["help", "shortcuts"]:
        session.qd(*words)
        return
    path, text = [], help_text()
    for word in words:
        is_action = path == ["action"] and re.fullmatch("[a-z-]+", word)
        if is_action or f"\n  {word}  " in text.partition("Commands:")[2]:
            path.append(word)
            text = help_text(*path)
    assert "Commands:" not in text or path in ([], words, ["proxy"], ["logs"], ["db"]), f"{command}: unknown subcommand"
    for flag in re.findall(r"(?<= )--[a-z-]+", " " + " ".join(words)):
        assert flag in text or flag == "--help", f"{command}: unknown flag {flag}"


def check_guide(guide: str) -> None:
    text = GUIDES[guide]
    for mention in re.findall(r"`(qd [^`]+)`", text):
        for part in mention.split(" | "):
            check_mention(part)
    commands = [line for block in blocks(text, "sh") for line in block.splitlines()]
    if guide in VM_GUIDES and not os.access("/dev/kvm", os.W_OK):
        vmlib.skip(f"the guide {guide} needs /dev/kvm")
    if guide in ("manage", "service"):
        shell(f"set -e; {SERVICES}")
    reader = Reader()
    if guide == "vm":
        # The built-in guest stands in for the reader's kernel, except in `qd vm linux`.
        reader.terminals[0].keys("C-Space", "4")
        reader.terminals[0].wait("sample +built in")
        reader.terminals[0].keys("Enter")
        reader.terminals[0].wait("demo> ")
        config = json.loads(session.qd("vm", "api", "GET", "/vm/config"))
        shutil.copyfile(config["boot-source"]["kernel_image_path"], "demo")
        reader.terminals[0].keys("C-Space", "1")
    languages = {language: iter(blocks(text, language)) for _, language in FILES.get(guide, [])}
    for name, language in FILES.get(guide, []):
        Path(name).write_text(next(languages[language]))
    for command in commands:
        if suite := lookup(OTHER_SUITES, command):
            print(f"left to the suite {suite}: {command}")
        else:
            reader.run(command)
    print(f"ok: {guide}, {len(commands)} commands", flush=True)


check_guide(os.environ["GUIDE"])
