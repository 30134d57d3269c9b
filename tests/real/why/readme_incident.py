#!/usr/bin/env python3
"""Performs the steps of assets/guide/site-down.md in the default layout. The incident's edit is made in a private overlay of /etc."""
import contextlib
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib import ports
from real.lib.screen import shell, start
from real.lib.session import QD, enter_home, qd

SHOP = """import http.server, json, sys
try:
    settings = json.load(open("/etc/shop/shop.json"))
except ValueError as error:
    sys.exit(f"ERROR cannot load /etc/shop/shop.json: {error.msg}")
http.server.HTTPServer(("127.0.0.1", settings["port"]), http.server.SimpleHTTPRequestHandler).serve_forever()
"""


def free_port() -> int:
    return ports.unused_port()


@contextlib.contextmanager
def running(command: str) -> Iterator[None]:
    with subprocess.Popen(["setpriv", "--pdeathsig=TERM", "sh", "-c", command], start_new_session=True,
                          stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            os.killpg(process.pid, signal.SIGKILL)


@contextlib.contextmanager
def outage(home: Path, front: int, back: int) -> Iterator[None]:
    shell("mount -t tmpfs none /srv && mkdir /srv/upper /srv/work /srv/log"
          " && mount -t overlay -o lowerdir=/etc,upperdir=/srv/upper,workdir=/srv/work none /etc && mkdir -p /etc/shop")
    Path("/etc/shop/shop.json").write_text(f'{{"port": {back}, "currency": "EUR" "tax": 19}}\n')
    Path("shop").write_text(f"#!{os.path.realpath(sys.executable)} -S\n{SHOP}")
    Path("shop").chmod(0o755)
    temporary = " ".join(f"{kind}_temp_path {home}/tmp;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    Path("nginx.conf").write_text(f"""daemon off; pid {home}/nginx.pid; error_log /srv/log/error.log; events {{}}
        http {{ access_log /srv/log/access.log; {temporary}
                server {{ listen 127.0.0.1:{front}; location / {{ proxy_pass http://127.0.0.1:{back}; }} }} }}""")
    with (running(f"exec nginx -e /srv/log/error.log -c {home}/nginx.conf"),
          running("exec >>/srv/log/shop.log 2>&1; for n in $(seq 900); do ./shop; sleep 1; done"),
          running(f"for n in $(seq 2000); do curl -s --noproxy '*' http://127.0.0.1:{front}/; sleep 0.4; done")):
        yield


def main() -> None:
    home, front, back = Path(enter_home()), free_port(), free_port()
    summary = rf"cannot load /etc/shop/shop\.json.*; nothing listens on 127\.0\.0\.1:{back}; nginx answers 502"
    with outage(home, front, back):
        terminal = start(home, QD)
        try:
            terminal.wait("1 Findings")
            terminal.tmux("resize-window", "-x", "240", "-y", "70")
            # The filters leave out what other tests cause.
            terminal.keys("C-Space", "Down", "/")
            terminal.type("name:shop rule:crash-loop")
            terminal.wait(r"logs ▸ shop ▸ /srv/log/shop\.log")
            terminal.wait(r"ERROR cannot load /etc/shop/shop\.json")
            terminal.keys("C-Space", "z")
            terminal.wait(rf"✗ shop: cannot load /etc/shop/shop\.json.*\n│   "
                      rf"└ nothing listens on 127\.0\.0\.1:{back}.*\n│     └ nginx answers 502")
            terminal.wait(r"shop +crash loop +- +- ")
            terminal.wait(rf"nginx +affected +[≥<>]?[\d.]+ +100% .* {front}")
            terminal.wait(r"Related change.* /etc/shop/")
            terminal.keys("l")
            terminal.wait("Esc back")
            terminal.wait(r"ERROR cannot load /etc/shop/shop\.json")
            terminal.keys("Escape")
            terminal.wait("1 Findings")
            terminal.keys("8")
            terminal.wait(rf"nginx\[\d+\] → 127\.0\.0\.1:{back}.*refused")
            terminal.keys("9", "/")
            terminal.type("shop")
            terminal.wait(r"file +/etc/shop/")
            report = qd("host", "report")
            assert re.search(summary, report), report
            why = subprocess.run([QD, "why", f"http://127.0.0.1:{front}/"], check=False, capture_output=True, text=True)
            assert why.returncode == 1 and re.search(r"Cause: .*shop\.json.*GET / answers 502", why.stdout), why.stdout
            qd("action", "export", str(home / "incident.qdb"))
        finally:
            subprocess.run([QD, "kill", "--all"], check=False)
            terminal.tmux("kill-server")
    report = qd("host", "report", "--file", "incident.qdb")
    assert re.search(summary, report) and "Connection refused" in report, report
    terminal = start(home, f"{QD} replay incident.qdb")
    try:
        terminal.wait("1 Findings")
    finally:
        subprocess.run([QD, "kill", "--all"], check=False, capture_output=True)
        terminal.tmux("kill-server")
    print("ok: the finding, its change and connection, the report and the bundle")


if __name__ == "__main__":
    if sys.argv[1:] != ["--isolated"]:
        os.execvp("unshare", ["unshare", "--mount", sys.executable, "-B", __file__, "--isolated"])
    main()
