#!/usr/bin/env python3
"""The root view, as a user whose sudo or doas needs a password.

Usage: QD=PATH tests/real/root/root_view.py [CHECK...]   (as root; Debian: sudo opendoas tmux zstd openssl iproute2 curl)

It runs in mount, network and pid namespaces of its own. The account and the rules exist only in an overlay of /etc.
The container daemon and journalctl are stand-ins that only root can use.
"""

import contextlib
import http.server
import json
import os
import re
import shutil
import signal
import socketserver
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib import session
from real.lib.screen import shell
from real.lib.session import Session, until

UID = 54321
QD = "/run/bin/qd"
HOME = Path("/srv/home")
# Ordinary words, so that redaction cannot hide a leak. The second one is typed into a shell, and must be found.
PASSWORD, CONTROL = "marmalade", "gooseberry"
ENVIRONMENT = {"HOME": str(HOME), "XDG_RUNTIME_DIR": "/run/oncall", "PATH": "/run/bin:/usr/bin:/bin", "SHELL": "/bin/sh", "PS1": "host> ",
               "LANG": "C.UTF-8", "TERM": "xterm-256color", "EDITOR": "tail -f"}
AS_USER = ["setpriv", f"--reuid={UID}", f"--regid={UID}", "--clear-groups", "env", "-i", *(f"{k}={v}" for k, v in ENVIRONMENT.items())]
PROMPT = r"password for oncall:|\(oncall@.*\) password:"
CONTAINER = {"Id": "c0ffee" * 10 + "abcd", "Name": "/vault", "Config": {"Image": "vault:1"}, "State": {"Status": "running"}}
LEDGER = """import time
while True:
    print(time.strftime("%F %T"), "ERROR cannot write the ledger: Read-only file system", flush=True)
    print(time.strftime("%F %T"), "INFO only root reads this line", flush=True)
    time.sleep(0.2)
"""
# Requests ReadApplicationState and ChangeApplicationState, subscribes to PaneUpdate, and copies each event to its log.
# For a message it sends EditScrollback.
PLUGIN = r"""(module
    (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "fd_read" (func $read (param i32 i32 i32 i32) (result i32)))
    (import "zellij" "host_run_plugin_command" (func $run))
    (memory (export "memory") 1)
    (data (i32.const 100) "[8,66,178,2,4,10,2,0,1]\n") (data (i32.const 200) "[8,0,18,5,10,3,10,1,2]\n")
    (data (i32.const 250) "[8,30]\n")
    (func $print (param i32 i32 i32)
        (i32.store (i32.const 0) (local.get 1)) (i32.store (i32.const 4) (local.get 2))
        (drop (call $write (local.get 0) (i32.const 0) (i32.const 1) (i32.const 8))))
    (func (export "_start"))
    (func (export "load")
        (call $print (i32.const 1) (i32.const 100) (i32.const 24)) (call $run)
        (call $print (i32.const 1) (i32.const 200) (i32.const 23)) (call $run))
    (func (export "update") (result i32)
        (i32.store (i32.const 0) (i32.const 300)) (i32.store (i32.const 4) (i32.const 60000))
        (drop (call $read (i32.const 0) (i32.const 0) (i32.const 1) (i32.const 16)))
        (call $print (i32.const 2) (i32.const 300) (i32.load (i32.const 16)))
        (i32.const 0))
    (func (export "pipe") (result i32) (call $print (i32.const 1) (i32.const 250) (i32.const 7)) (call $run) (i32.const 0))
    (func (export "render") (param i32 i32)))"""


def prepare() -> None:
    binary = os.open(session.QD, os.O_RDONLY)
    for directory in "/run", "/srv", "/tmp", "/var/tmp", "/var/log", "/dev/shm":
        shell(f"mount -t tmpfs -o mode={'1777' if 'tmp' in directory or 'shm' in directory else '755'} none {directory}")
    os.chdir("/srv")
    shell(f"set -e; mkdir /run/bin; cp /proc/{os.getpid()}/fd/{binary} {QD}; chmod 755 {QD}; ip link set lo up")
    create_account()


def create_account() -> None:
    """Adds the user in an overlay of /etc. /run and /srv must be private to this mount namespace."""
    shell(f"""set -e; mkdir /srv/upper /srv/work
        mount -t overlay -o lowerdir=/etc,upperdir=/srv/upper,workdir=/srv/work none /etc
        echo 'oncall:x:{UID}:{UID}::{HOME}:/bin/sh' >>/etc/passwd; echo 'oncall:x:{UID}:' >>/etc/group
        echo "oncall:$(openssl passwd -6 {PASSWORD}):20000::::::" >>/etc/shadow; echo "127.0.0.1 $(uname -n)" >>/etc/hosts
        echo 'permit oncall' >/etc/doas.conf; chmod 400 /etc/doas.conf; mkdir -m 700 /srv/private /run/oncall; chown oncall /run/oncall""")


def set_sudoers(defaults: str = "use_pty", tag: str = "") -> None:
    Path("/etc/sudoers").write_text(f"Defaults env_reset, !lecture, !syslog, {defaults}\noncall ALL=(ALL) {tag} ALL\n")
    Path("/etc/sudoers").chmod(0o440)


def qd(*arguments: str, check: bool = True) -> subprocess.CompletedProcess[str]:
    result = subprocess.run([*AS_USER, QD, *arguments], capture_output=True, text=True, check=False, timeout=120, cwd=HOME)
    assert result.returncode == 0 or not check, result
    return result


def processes(pattern: str) -> list[int]:
    """Returns root's processes whose command line matches."""
    found = []
    for entry in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            words = (entry / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
            if re.search(pattern, words) and re.search(r"(?m)^Uid:\s+\d+\s+0\s", (entry / "status").read_text()):
                found.append(int(entry.name))
    return found


def wait_for_no_helper() -> None:
    pattern = "root-helper|^qd probe|^qd why-worker|journalctl"
    assert until(lambda: not processes(pattern)), shell("ps -ef")


@contextlib.contextmanager
def console(*arguments: str, path: str = ENVIRONMENT["PATH"]) -> Iterator[Session]:
    """Runs the user's qd in a terminal, with a new home."""
    shutil.rmtree(HOME, ignore_errors=True)
    shell(f"mkdir -p {HOME}/.local/state/quarterdeck && touch {HOME}/.local/state/quarterdeck/greeted && chown -R oncall: {HOME}")
    terminal = Session()
    terminal.tmux("-f", os.devnull, "new", "-d", "-c", str(HOME), "-x", "160", "-y", "45", *AS_USER, f"PATH={path}", QD, *arguments)
    try:
        terminal.wait("host>")
        yield terminal
    finally:
        qd("kill", "--all", check=False)
        terminal.tmux("kill-server")
    wait_for_no_helper()


def authenticate(terminal: Session) -> None:
    terminal.wait(PROMPT)
    terminal.type(PASSWORD)
    terminal.wait("# ROOT")


def open_pane(kind: str, *options: str) -> None:
    qd("action", "new-tab", f"--kind={kind}", *(f"--arg={option}" for option in options))


def wait_until_gone(terminal: Session, text: str) -> None:
    assert until(lambda: text not in terminal.screen()), terminal.screen()


@contextlib.contextmanager
def running(command: str) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(["sh", "-c", command]) as process:
        try:
            yield process
        finally:
            process.kill()


def ledger(log: str) -> contextlib.AbstractContextManager[subprocess.Popen[bytes]]:
    Path("private/ledger").write_text(f"#!{os.path.realpath(sys.executable)} -S\n{LEDGER}")
    Path("private/ledger").chmod(0o700)
    return running(f"exec private/ledger >>{log}")


def file_has(name: str, word: str) -> bool:
    """Searches a file, including the zstd frames inside it."""
    data = Path(name).read_bytes()
    frames = (data[match.start():] for match in re.finditer(re.escape(b"\x28\xb5\x2f\xfd"), data))
    texts = [data, *(subprocess.run(["zstd", "-dc"], input=frame, capture_output=True, check=False).stdout for frame in frames)]
    return any(word.encode() in text for text in texts)


def files_with(word: str) -> list[str]:
    """Searches every place that qd can write to."""
    names = shell("find /srv/home /run /tmp /var/tmp /var/log /dev/shm /srv/upper -type f ! -path '/run/bin/*'").splitlines()
    return [name for name in names if file_has(name, word)]


def check_culprit_log() -> None:
    """From `qd` to the log of root's culprit in five keys and one password, which is then in no file."""
    with ledger("private/out.txt") as culprit, console() as terminal:
        # Other tests may cause a problem, which replaces the verdict.
        terminal.wait(r"(cannot tell|\d+ problems?) · last \S+ · \w+ hidden \(#\)")
        terminal.keys("C-Space", "#")
        authenticate(terminal)
        # The filter leaves out what other tests cause on this machine.
        panes = json.loads(qd("action", "list-panes", "--json").stdout)
        host, shell_pane = (next(pane["id"] for pane in panes if pane["kind"] == kind) for kind in ("host", "terminal"))
        qd("action", "filter", f"--pane-id={host}", "ledger rule:log-errors")
        terminal.keys("C-Space", "Down")
        terminal.wait(rf"(?s)ledger[^\n]*: cannot write.*ledger\W+{culprit.pid}")
        terminal.keys("l")
        terminal.wait(r"(?s)logs ledger.*only root reads this line")

        helper, = processes("^qd root-helper")
        assert Path(f"/proc/{helper}/environ").read_bytes().count(b"\0") == 1
        assert f"pid={helper}," not in shell("ss --all --listening --processes --tcp --udp --unix | grep LISTEN || true")
        qd("action", "write-chars", f"--pane-id={shell_pane}", f"echo {CONTROL}\n")
        assert until(lambda: f"\n{CONTROL}" in qd("action", "dump-screen", f"--pane-id={shell_pane}").stdout)
        qd("action", "save-session")
        qd("action", "export", "incident.qdb")
        # The helper's facts reach the bundle.
        assert until(lambda: "cannot write" in qd("host", "facts", "--file", "incident.qdb").stdout)
        report = qd("host", "report", "--file", "incident.qdb").stdout
        assert re.search("Checked: .*logs", report), report
        assert not files_with(PASSWORD)
    assert files_with(CONTROL) and not files_with(PASSWORD)


def check_logs() -> None:
    """A denied log opens, follows a rotation, and closes with the root view. Other files stay closed."""
    Path("private/app.log").write_text("first line\n")
    Path("private/token").write_text("not a log\n")
    Path("/var/log/link.log").symlink_to("/srv/private/token")
    shell("mkdir -m 700 /var/log/shop && echo 'in a directory' >/var/log/shop/messages")
    with console("--layout", "single") as terminal:
        terminal.type("qd logs view /srv/private/app.log")
        terminal.wait(r"(?s)Permission denied.*# root view")
        terminal.keys("#")
        authenticate(terminal)
        terminal.wait("first line")
        shell("mv private/app.log private/app.log.1 && echo 'after the rotation' >private/app.log")
        terminal.wait("after the rotation")
        for path in "/srv/private/token", "/var/log/link.log":
            assert qd("action", "new-tab", "--kind=logs", f"--arg=path={path}", check=False).returncode == 1
            terminal.wait(f"{path}: permission denied; the root view opens only log files")
        open_pane("logs", "path=/var/log/shop")
        terminal.wait("in a directory")
        terminal.keys("#")
        terminal.wait(r"End the root view\?")
        terminal.keys("y")
        wait_until_gone(terminal, "# ROOT")
        wait_until_gone(terminal, "in a directory")
        wait_for_no_helper()
        server = json.loads(qd("ls", "--json").stdout)[0]["pid"]
        assert until(lambda: not re.search("/srv/private|/var/log/shop", shell(f"ls -l /proc/{server}/fd || true")))


def recorded_screen() -> str:
    """Returns the recording of the focused pane."""
    (HOME / "pane.cast").unlink(missing_ok=True)
    qd("action", "export", "pane.cast", check=False)
    return (HOME / "pane.cast").read_text() if (HOME / "pane.cast").exists() else ""


def check_secrets_of_other_users() -> None:
    """The password of root's service is on the screen, but in nothing that is stored or redacted."""
    secret = "Quince7Rhubarb"
    Path("private/url").write_text(f"postgres://shop:{secret}#r5Kp@db/shop")
    Path("private/shop").write_text("""#!/bin/sh
        part=${DATABASE_URL#*shop:}
        while :; do echo "ERROR order42x: invalid port '${part%#*}'" | tee -a /srv/private/shop.log >>/srv/shop.log; sleep 0.2; done""")
    Path("private/shop").chmod(0o700)
    Path("private/shop.log").write_text("first line\n")
    with console("--layout", "single") as terminal:
        terminal.keys("C-Space", "#")
        authenticate(terminal)
        open_pane("logs", "path=/srv/private/shop.log")
        terminal.wait("first line")
        # The service is younger than the helper's first look at the secrets.
        with running("DATABASE_URL=$(cat private/url) exec private/shop"):
            terminal.wait(secret)
            assert until(lambda: "order42x: invalid port '[redacted]'" in qd("records").stdout), qd("records").stdout
            terminal.keys("a", "j", "j", "j", "Enter")
            terminal.type(f"{HOME}/export.log")
            terminal.wait("lines? written")
            assert "order42x: invalid port '[redacted]'" in (HOME / "export.log").read_text()
            open_pane("search", "path=/srv/private/shop.log", "query=order42x")
            terminal.wait(rf"(?s)search.*{secret}")
            # The recording skips screens while the helper is busy, so wait for the masked one.
            assert until(lambda: "*" * len(secret) in recorded_screen())
            qd("action", "export", "incident.qdb")
            qd("action", "new-tab")
            terminal.wait("host>")
            terminal.type("qd --redact logs tail /srv/shop.log -n 1")
            terminal.wait(r"order42x: invalid port '\[redacted\]'")
    assert files_with("invalid port") and not files_with(secret), files_with(secret)


def check_tool() -> None:
    """A tool stays open on a denied log for its root view, whose helper ends with it."""
    Path("private/tool.log").write_text("read by a tool\n")
    with console("--layout", "single") as terminal:
        terminal.type("qd logs /srv/private/tool.log; echo status=$?")
        terminal.wait(r"(?s)ermission denied.*# root view")
        terminal.keys("#")
        authenticate(terminal)
        terminal.wait("read by a tool")
        terminal.keys("q")
        terminal.wait("status=0")
        wait_for_no_helper()


def check_signal() -> None:
    """Root's process gets a signal only after the confirmation."""
    with running("exec sleep 6001") as victim, console("--layout", "single") as terminal:
        open_pane("host", "view=processes", f"filter=pid:{victim.pid}")
        terminal.wait(r"(?s)sleep.*# root view")
        terminal.keys("#")
        authenticate(terminal)
        terminal.keys("Enter")
        terminal.wait(re.escape(os.path.realpath(shutil.which("sleep") or "")))
        terminal.keys("D")
        terminal.wait("Send SIGTERM")
        assert victim.poll() is None
        terminal.keys("y")
        assert victim.wait(120) == -signal.SIGTERM


def check_journal_and_kernel() -> None:
    if not shutil.which("journalctl") or not os.path.exists("/dev/kmsg"):
        return print("skipped: there is no journalctl or /dev/kmsg")
    script = """[ "$(id -u)" = 0 ] || exit 0
        case "$*" in *--follow*) ;; *) exec echo '{"MESSAGE":"an earlier boot","__CURSOR":"c1"}' ;; esac
        printf '{"MESSAGE":"journal %s"}\\n' "$*"
        while sleep 1; do :; done"""
    Path("journalctl").write_text(f"#!/bin/sh\n{script}\n")
    shell(f"chmod 755 journalctl; mount --bind journalctl {shutil.which('journalctl')}")
    shell("mknod -m 600 kmsg c 1 11; mount --bind kmsg /dev/kmsg")
    try:
        with console("--layout", "single") as terminal:
            open_pane("kernel")
            terminal.wait("/dev/kmsg: permission denied; press #")
            terminal.keys("#")
            authenticate(terminal)
            server = json.loads(qd("ls", "--json").stdout)[0]["pid"]
            assert until(lambda: "/dev/kmsg" in shell(f"ls -l /proc/{server}/fd || true"))
            wait_until_gone(terminal, "permission denied")
            open_pane("logs", "path=journal://shop.service")
            terminal.wait("an earlier boot")
            terminal.wait("journal .*--follow --after-cursor=c1")
            qd("action", "end-root-view")
            assert until(lambda: "/dev/kmsg" not in shell(f"ls -l /proc/{server}/fd || true"))
    finally:
        shell(f"umount -l /dev/kmsg {shutil.which('journalctl')}")


def check_probe() -> None:
    if not os.path.exists("/sys/kernel/btf/vmlinux"):
        return print("skipped: probes need a kernel with BTF")
    with running("while :; do sleep 0.31; done"), console("--layout", "single") as terminal:
        open_pane("probe", "probe=exec")
        terminal.wait("needs CAP_BPF and CAP_PERFMON. Press # for the root view. Or run in a shell: sudo ")
        terminal.keys("#")
        authenticate(terminal)
        terminal.wait("sleep 0.31")
        qd("action", "end-root-view")
        terminal.wait("r starts again")
        wait_for_no_helper()


def check_containers() -> None:
    requests = []

    class Daemon(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            requests.append(f"{self.command} {self.path}")
            path = self.path.split("?")[0]
            self.send_response(200)
            self.end_headers()
            if path.endswith("/events"):
                self.rfile.read()
            else:
                body = {"ApiVersion": "1.41"} if path == "/version" else CONTAINER
                self.wfile.write(json.dumps([{**body, "State": "running"}] if path.endswith("/containers/json") else body).encode())

        do_POST = do_GET

        def log_message(self, *_: object) -> None:
            pass

    with socketserver.ThreadingUnixStreamServer("/run/docker.sock", Daemon) as daemon, console("--layout", "single") as terminal:
        daemon.daemon_threads = True
        os.chmod("/run/docker.sock", 0o600)
        threading.Thread(target=daemon.serve_forever, daemon=True).start()
        open_pane("container")
        terminal.wait("permission denied; press #")
        terminal.keys("#")
        authenticate(terminal)
        terminal.wait("vault:1")
        terminal.keys("X")
        terminal.wait(r"stop vault\?")
        assert not any(request.startswith("POST") for request in requests)
        terminal.keys("y")
        assert until(lambda: any(re.match(rf"POST /v1.41/containers/{CONTAINER['Id']}/stop", request) for request in requests)), requests
        daemon.shutdown()
    os.unlink("/run/docker.sock")


def check_http_service_and_plugins() -> None:
    """Neither receives the title of a pane that shows root's data, and a plugin cannot export its text."""
    Path("private/payroll.log").write_text("salaries\n")
    Path("plugin.wasm").write_text(PLUGIN)

    def plugin_events() -> bytes:
        log = qd("records", "--json", "-n", "0").stdout
        return b"".join(bytes(map(int, event.split(","))) for event in re.findall(r"\[(\d+(?:,\d+)+)", log))

    with console("--layout", "single") as terminal:
        qd("action", "launch-plugin", "file:/srv/plugin.wasm")
        terminal.wait("Grant these permissions")
        # The prompt takes an answer only after a pause in typing.
        while until(lambda: "Grant these permissions" not in terminal.screen(), 1.5) is False:
            terminal.keys("y")
        open_pane("proxy", "listen=127.0.0.1:8080", "to=console")
        terminal.keys("C-Space", "#")
        authenticate(terminal)
        open_pane("logs", "path=/srv/private/payroll.log")
        terminal.wait("salaries")
        assert until(lambda: "payroll" in qd("action", "list-panes").stdout)
        qd("action", "rename-pane", "--pane-id=1", "sentinel")
        assert until(lambda: b"sentinel" in plugin_events()), plugin_events()
        assert b"payroll" not in plugin_events()
        urls = [f"http://127.0.0.1:8080/api/{page}" for page in ("panes", "session")]
        pages = subprocess.check_output([*AS_USER, "curl", "-sSf", *urls], text=True)
        assert "sentinel" in pages and "payroll" not in pages, pages

        def editors_after_message() -> int:
            qd("action", "pipe", "--name", "edit", "--", "now")
            return sum(pane["waiting"] for pane in json.loads(qd("action", "list-panes", "--json").stdout))

        assert editors_after_message() == 0
        qd("action", "focus-pane-id", "1")
        assert editors_after_message() == 1


def check_prompt() -> None:
    """A wrong password, Esc, a script's overlay, and a prompt that has failed."""
    set_sudoers("use_pty, passwd_tries=1")
    with console("--layout", "single") as terminal:
        terminal.keys("C-Space", "#")
        terminal.wait(PROMPT)
        terminal.keys("Escape")
        wait_until_gone(terminal, "password for")
        wait_for_no_helper()
        terminal.keys("C-Space", "#")
        terminal.wait(PROMPT)
        terminal.type("wrong")
        terminal.wait(r"(?s)1 incorrect password attempt.*sudo did not start the helper")
        terminal.type(PASSWORD)
        terminal.keys("Escape")
        wait_until_gone(terminal, "did not start")
        terminal.keys("C-Space", "#")
        terminal.wait(PROMPT)
        qd("action", "rename-tab-prompt")
        authenticate(terminal)
        assert PASSWORD not in terminal.screen() + qd("action", "dump-screen", "--full").stdout


def check_dropped_connection() -> None:
    """Half a password is not kept for the next client."""
    with console("--layout", "single") as terminal:
        terminal.keys("C-Space", "#")
        terminal.wait(PROMPT)
        terminal.keys("-l", PASSWORD[:4])
        # A second window keeps tmux running while the first one's terminal closes.
        terminal.tmux("new-window", "-d", "cat")
        terminal.tmux("kill-window")
        wait_for_no_helper()
        terminal.tmux("new-window", *AS_USER, QD)
        assert "password" not in terminal.wait("host>").string
        terminal.keys("C-Space", "#")
        authenticate(terminal)


def check_end_after_last_client() -> None:
    """Neither a script's requests nor a watcher keep it on."""
    with console("--layout", "single") as terminal:
        set_sudoers(tag="NOPASSWD:")
        subprocess.run([*AS_USER, "QD_TEST_ROOT_VIEW_TIMEOUT=3", QD, "--layout", "single", "attach", "-b", "brief"], check=True)
        terminal.tmux("new-window", *AS_USER, QD, "attach", "brief")
        wait_for_clients("brief", 1)
        qd("-s", "brief", "action", "root-view")
        assert not until(lambda: not is_root_view_on("brief"), 5), "it ended while a user was attached"
        terminal.tmux("new-window", "-d", *AS_USER, QD, "attach", "-r", "brief")
        wait_for_clients("brief", 2)
        terminal.tmux("kill-window")
        wait_for_clients("brief", 1)
        assert until(lambda: not is_root_view_on("brief"))
        wait_for_no_helper()
        # Without any client or request, only the server's own timer can end it.
        qd("-s", "brief", "action", "detach")
        qd("-s", "brief", "action", "root-view")
        wait_for_no_helper()
        assert "last user has detached" in qd("-s", "brief", "action", "messages").stdout


def is_root_view_on(name: str) -> bool:
    return json.loads(qd("-s", name, "action", "console-status").stdout)["root_view"] is True


def wait_for_clients(name: str, count: int) -> None:
    assert until(lambda: any(row["name"] == name and row["clients"] == count for row in json.loads(qd("ls", "--json").stdout)))


def check_scripts_and_sudo_settings() -> None:
    with console("--layout", "single") as terminal:
        qd("action", "detach")
        refused = qd("action", "root-view", check=False)
        assert refused.returncode == 1 and "sudo did not start the helper" in refused.stderr, refused
        for defaults in "use_pty", "!use_pty", "log_output", "requiretty":
            set_sudoers(defaults, "NOPASSWD:")
            qd("action", "root-view")
            assert json.loads(qd("action", "console-status").stdout)["root_view"] is True
            qd("action", "end-root-view")
            assert json.loads(qd("action", "console-status").stdout)["root_view"] is False
            wait_for_no_helper()
        set_sudoers("log_input", "NOPASSWD:")
        refused = qd("action", "root-view", check=False)
        assert refused.returncode == 1 and "must not log its input" in refused.stderr, refused
        terminal.tmux("kill-server")


def check_crash_and_upgrade() -> None:
    set_sudoers(tag="NOPASSWD:")
    with console() as terminal:
        for end in (lambda: os.kill(json.loads(qd("ls", "--json").stdout)[0]["pid"], signal.SIGKILL), lambda: qd("upgrade"),
                    lambda: os.kill(processes("^qd root-helper")[0], signal.SIGKILL)):
            qd("action", "root-view")
            terminal.wait("# ROOT")
            end()
            wait_for_no_helper()
            wait_until_gone(terminal, "# ROOT")
            terminal.wait("Findings")


def check_doas() -> None:
    Path("only").mkdir()
    Path("only/doas").symlink_to(shutil.which("doas") or "")
    Path("private/doas.log").write_text("read through doas\n")
    with console("--layout", "single", path="/srv/only") as terminal:
        terminal.keys("C-Space", "#")
        authenticate(terminal)
        open_pane("logs", "path=/srv/private/doas.log")
        terminal.wait("read through doas")


def check_sudo_qd_in_a_pane() -> None:
    set_sudoers(tag="NOPASSWD:SETENV:")
    Path("private/nested.log").write_text("line\n")
    with console("--layout", "single") as terminal:
        for number, command in enumerate([f"sudo {QD} logs view /srv/private/nested.log", f"sudo {QD}", f"sudo -E {QD} attach -c other"]):
            terminal.type(f"clear; {command}; echo status {number} $?")
            terminal.wait(rf"(?s)cannot open a session as root inside this session.*status {number} 2")
            assert not processes("^qd (hold|server)")


def check_why() -> None:
    """The why pane investigates as root, and stops when the root view ends."""
    with ledger("private/why.txt") as culprit, console("--layout", "single") as terminal:
        open_pane("why", f"target=pid:{culprit.pid}")
        terminal.wait("not started")
        terminal.keys("#")
        authenticate(terminal)
        assert not processes("^qd why-worker")
        terminal.keys("r")
        assert until(lambda: re.search(r"(?s)cannot write the ledger.*Sent: ", qd("action", "dump-screen", "--full").stdout))
        terminal.keys("r")
        terminal.wait("investigating")
        assert until(lambda: processes("^qd why-worker"))
        qd("action", "end-root-view")
        wait_for_no_helper()
        wait_until_gone(terminal, "investigating")


def main() -> None:
    if os.geteuid() != 0:
        return print("skipped: the test creates an account in namespaces of its own, which needs root")
    if not os.environ.get("ROOT_VIEW_ISOLATED"):
        # The shell is the namespace's init, which reaps orphans.
        command = ["unshare", "-mnpf", "--mount-proc", "--kill-child", "sh", "-c", '"$@"; exit', "-", sys.executable, "-B", *sys.argv]
        os.execvpe("unshare", command, {**os.environ, "ROOT_VIEW_ISOLATED": "1"})
    prepare()
    checks = {name.removeprefix("check_"): check for name, check in globals().items() if name.startswith("check_")}
    for name in sys.argv[1:] or checks:
        print(name, flush=True)
        set_sudoers()
        checks[name]()
    print("ok")


if __name__ == "__main__":
    main()
