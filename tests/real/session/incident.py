#!/usr/bin/env python3
"""An incident on real parts, in tmux, again and again while the session is killed: incident.py [KILLS [SEED]]

A deploy log names a broken backend, a pipe writes it to the store, another gives it to the proxy; the alert rises; three
keystrokes lead to the key; it is edited; the alert is resolved. Beside it requests, notes, keys and a shell's counter go on.
SIGKILL comes at random moments, for the server and every fourth time for its holder too. At the end every acknowledged note and
key must be there, and every request and line of the counter that is older than a second before a kill must be recorded.
Then a bundle is replayed in another home, and its screens are compared with those that were seen.
"""
import datetime, http.client, http.server, itertools, json, os, random, re, shutil, socket, subprocess, sys, tempfile, threading, time

QD = os.path.abspath(os.environ.get("QD", os.path.dirname(os.path.abspath(__file__)) + "/../../../target/release/qd"))
KILLS = int(sys.argv[1]) if len(sys.argv) > 1 else 100
dice = random.Random(int(sys.argv[2]) if len(sys.argv) > 2 else 1)


class Interrupted(Exception):
    """The session was killed during this step."""


class Home:
    """A person's directories, and a terminal of theirs."""

    def __init__(self):
        self.dir = tempfile.mkdtemp(prefix="qd-incident-")
        self.env = {"HOME": self.dir, "XDG_RUNTIME_DIR": self.dir, "PATH": os.environ["PATH"], "LANG": "C.UTF-8",
                    "SHELL": "/bin/sh", "EDITOR": f"sh {self.dir}/editor"}
        self.write(".local/state/quarterdeck/greeted", "")

    def write(self, name, text):
        os.makedirs(os.path.dirname(f"{self.dir}/{name}"), exist_ok=True)
        with open(f"{self.dir}/{name}", "a") as file:
            file.write(text)

    def run(self, *argv):
        done = subprocess.run(argv, env=self.env, cwd=self.dir, capture_output=True, text=True, timeout=120)
        return done.stdout if done.returncode == 0 else None

    def qd(self, *argv):
        return self.run(QD, *argv)

    def tmux(self, *argv):
        return self.run("tmux", "-S", f"{self.dir}/tmux", *argv)

    def open(self, command):
        self.tmux("new-session", "-d", "-x", "100", "-y", "30", command)

    def keys(self, *keys):
        self.tmux("send-keys", *keys)

    def screen(self):
        return self.tmux("capture-pane", "-p") or ""

    def close(self):
        self.tmux("kill-server")
        self.qd("kill", "--all")
        time.sleep(1)
        shutil.rmtree(self.dir, ignore_errors=True)


def log(file, **fields):
    home.write(file, json.dumps({"time": datetime.datetime.now(datetime.timezone.utc).isoformat(), **fields}) + "\n")


def backend(status, level, message):
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            log("app.log", level=level, msg=message, path=self.path)
            self.send_response(status)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_):
            pass

    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"127.0.0.1:{server.server_port}"


def free_address():
    # Below the ports that the system gives to clients, so that nobody takes it while the server is down.
    for port in random.sample(range(20000, 30000), 100):
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)):
                return f"127.0.0.1:{port}"


def until(what, condition, life=None, viewer=None):
    end = time.time() + 60
    while not (found := condition()):
        if life is not None and life != len(kills):
            raise Interrupted
        if time.time() > end:
            raise SystemExit(f"never came: {what}\n{(viewer or home).screen()}")
        time.sleep(0.05)
    return found


def requests():
    for n in itertools.takewhile(lambda _: not stop.wait(0.05), range(100_000)):
        try:
            connection = http.client.HTTPConnection(front, timeout=1)
            connection.connect()
            sent = time.time()  # An answer may be read only after the kill.
            connection.request("GET", f"/orders/{n}")
            connection.getresponse().read()
            answered[f"/orders/{n}"] = sent
        except (OSError, http.client.HTTPException):
            pass


def writes():
    for n in itertools.takewhile(lambda _: not stop.wait(0.2), range(20_000)):
        # A note makes the recorder write at once; so few that its own pace is what is measured.
        if n % 10 == 0 and home.qd("action", "note", f"note-{n}.") is not None:
            notes.append(f"note-{n}.")
        if home.qd("kv", "put", "--pd", pd, f"acked/{n}.", "x") is not None:
            keys.append(f"acked/{n}.")


def killer():
    while len(kills) < KILLS and not stop.wait(dice.uniform(0, 5)):
        pid = until("a server", lambda: json.loads(home.qd("ls", "--json") or "[]"))[0]["pid"]
        with open(f"/proc/{pid}/stat") as stat:
            holder = int(stat.read().rsplit(")", 1)[1].split()[1])
        for victim in [holder, pid] if len(kills) % 4 == 3 else [pid]:
            os.kill(victim, 9)
        kills.append((time.time(), step.__name__))


def status():
    return json.loads(home.qd("action", "console-status") or "null")


def firing():
    return (now := status()) and now["alerts"][0]["firing"]


def endpoint_is(address):
    return address in (home.qd("kv", "get", "--pd", services, "services/shop") or "")


def deploy(life):
    log("deploy.log", level="info", msg="rolled out", service="shop", endpoint=bad)
    until("the key", lambda: endpoint_is(bad), life)


def alert(life):
    until("the alert", lambda: "! errors" in home.screen(), life)


def investigate_and_fix(life):
    until("the store", lambda: endpoint_is(good) or endpoint_is(bad), life)
    if endpoint_is(good):
        return
    alert(life)
    while "─ search everything" in home.screen():  # Keys of an interrupted attempt reached the new server.
        home.keys("Escape")
        time.sleep(0.2)
    if "around" in home.screen():
        home.keys("q")
    home.keys("C-Space", "A")
    wanted = [r"error +proxy +GET /orders/\d+ 50", r"error +app +no table orders_v2", rf'│.(\d) .* kv +put services/shop = "{bad}"']
    # After a kill the change may be in the second that was lost; then the key is reached by search.
    screen = until("the timeline", lambda: re.search(r"around[\s\S]*GET /orders[\s\S]*", home.screen()), life)[0]
    complete, patience = lambda: all(re.search(pattern, screen) for pattern in wanted), time.time() + 2
    while not complete() and time.time() < patience:  # Log lines arrive a little after their request.
        time.sleep(0.1)
        screen = home.screen()
    if complete():
        home.keys(re.search(wanted[2], screen)[1])
        led.append(screen)
    else:
        assert kills, screen
        home.keys("q", "C-Space", "/", "services/shop = 1")
        until("the find", lambda: f"services/shop = {bad}" in home.screen(), life)
        home.keys("Enter")
    until("the key in its pane", lambda: re.search(rf"{bad}[\s\S]*e edit", home.screen()), life)
    home.keys("e")
    until("the question", lambda: "y yes" in home.screen(), life)
    home.keys("y")
    until("the fix", lambda: endpoint_is(good), life)


def recover(life):
    until("the end of the alert", lambda: firing() is False, life)
    home.qd("action", "time", "live")


def check_losses():
    def window(moment):
        """How long before the next kill something happened."""
        return min((at - moment for at, _ in kills if at > moment - 0.05), default=float("inf"))

    home.qd("action", "note", "the end")
    recorded = home.qd("records", "-n0", "-j")
    stored = home.qd("kv", "scan", "--pd", pd, "--prefix", "acked/", "--limit", "100000")
    lost = [n for n in notes if n not in recorded] + [k for k in keys if k not in stored]
    paths = {r["fields"].get("path") for r in map(json.loads, recorded.splitlines()) if r["source"] == "proxy"}
    missing = [window(at) for path, at in answered.items() if path not in paths]
    print(f"{len(notes)} notes and {len(keys)} keys acknowledged, {len(lost)} lost")
    print(f"{len(answered)} requests, {len(missing)} without a record, the oldest {max(missing, default=0):.2f} s before a kill")
    for path, sent in answered.items():
        if path not in paths and window(sent) > 1:
            print(f"{path} has no record, {min((sent - at for at, _ in kills if at < sent), default=0):.3f} s after a kill")
    # The counter prints the time, so the recorded screen of the moment of a kill says how far the tape goes.
    behind = []
    for at, _ in kills:
        moment = datetime.datetime.fromtimestamp(at, datetime.timezone.utc).isoformat()
        viewer = Home()
        viewer.open(f"{QD} replay --at {moment} {home.dir}/.local/state/quarterdeck/recordings/main.db")
        tabs = until("the replay", lambda: "as at" in viewer.screen() and json.loads(viewer.qd("action", "list-panes", "--json")))
        # Each kill of the holder starts a new tape, which is blank until its first line is committed.
        screens = [viewer.qd("action", "dump-screen", "--pane-id", str(p["id"])) for p in tabs if p["title"] == "counter"]
        shown = re.findall(r"tick (\d+\.\d+)", "\n".join(screens))
        printed = [t for t in map(float, open(f"{home.dir}/ticks")) if t <= at]
        # A line counts against the first kill after it: a server that dies before its first commit adds nothing to the tape.
        last_shown = max(map(float, shown), default=0)
        behind.append(max((window(tick) for tick in printed if tick > last_shown), default=0))
        viewer.tmux("kill-server")
        shutil.rmtree(viewer.dir, ignore_errors=True)
    print(f"a terminal's tape ends at most {max(behind, default=0):.2f} s before a kill")
    assert not lost and max(missing + behind, default=0) <= 1


def check_replay():
    def insides(screen):
        screen = re.sub(r"all at \d\d:\d\d:\d\d", lambda label: " " * len(label[0]), screen)  # A log pane labels the past.
        if len(answered) > 4000:  # Before its last 4,096 lines, a bundle lacks those that came while the server was down.
            screen = re.sub(r"app\.log  line [\d,]+", "app.log", screen)
        return [line for line in screen.splitlines() if line.startswith("│") and "timestamp " not in line]  # a running clock

    home.write("still", "")
    time.sleep(10)  # until the toasts are gone
    seen = []
    for tab in "1234":
        home.qd("action", "go-to-tab", tab)
        if tab == "4":
            home.keys("2")  # The keys; the view of the cluster never stands still.
        before, patience = None, time.time() + 40
        while insides(now := home.screen()) != before:
            assert time.time() < patience, now
            before, moment = insides(now), datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(seconds=1)
            time.sleep(1.5)
        seen.append((tab, moment.isoformat(), before))
    home.qd("action", "export", f"{other.dir}/incident.qdb")
    other.open(f"{QD} replay incident.qdb")
    until("the replay", lambda: "as at" in other.screen())
    for tab, moment, screen in seen:
        other.qd("action", "go-to-tab", tab)
        other.qd("action", "time", moment)
        until("\n".join([f"this screen in tab {tab}", *screen]), lambda: insides(other.screen()) == screen, viewer=other)
    print(f"the bundle ({os.path.getsize(other.dir + '/incident.qdb')} bytes) shows the same {len(seen)} screens in another home")


if not shutil.which("tmux"):
    sys.exit(print("skipped: tmux is not installed"))
home, other, stop = Home(), Home(), threading.Event()
kills, answered, notes, keys, led, step = [], {}, [], [], [], deploy
good, bad = backend(200, "info", "served"), backend(500, "error", "no table orders_v2")
front, pd, services = free_address(), free_address(), free_address()
for name in ("app.log", "deploy.log"):
    home.write(name, "")
home.write("editor", f'for file; do :; done; printf {good} >"$file"')
home.write("counter", 'while [ ! -e still ]; do now=$EPOCHREALTIME; echo "tick $now"; echo $now >>ticks; sleep .1; done; cat')
home.write("shell", "#!/bin/sh\nexec bash counter\n")
os.chmod(f"{home.dir}/shell", 0o755)
home.write(".config/quarterdeck/config.kdl", f'default_shell "{home.dir}/shell"\n')
home.write(".config/quarterdeck/layouts/default.kdl", f"""layout {{
    tab name="shell" {{ pane name="counter"; }}
    tab name="logs" {{ pane kind="logs" name="app" {{ path "app.log"; }}; pane kind="logs" name="deploy" {{ path "deploy.log"; }}; }}
    tab name="traffic" {{ pane kind="proxy" {{ listen "{front}"; to "{good}"; }}; }}
    tab name="cluster" {{ pane kind="kv" {{ listen "{services}"; }}; }}
    tab name="ledger" {{ pane kind="kv" name="ledger" {{ listen "{pd}"; }}; }}
    pipe from="deploy" to="kv" filter="endpoint:*" key="services/{{service}}" value="{{endpoint}}"
    pipe from="kv" to="proxy" prefix="services/"
    alert name="errors" filter="status:>=500" above="20%" of="source:proxy" within="2s"
}}""")
try:
    home.open(f"while :; do {QD}; sleep .1; done")
    until("the session", lambda: "tick" in home.screen())
    time.sleep(3)  # The first elections are not part of the incident.
    threads = [threading.Thread(target=work, daemon=True) for work in (requests, writes, killer)]
    for thread in threads[:2]:
        thread.start()
    rounds = 0
    while rounds == 0 or threads[2].is_alive():
        for step in (deploy, alert, investigate_and_fix, recover):
            while True:
                try:
                    life = len(kills)
                    until("a server", status)
                    step(life)
                    break
                except Interrupted:
                    pass
        rounds += 1
        if rounds == 1:  # The first incident is undisturbed, so the short way must work in it.
            threads[2].start()
    stop.set()
    for thread in threads:
        thread.join()
    time.sleep(1)
    print(led[0])
    print(f"{rounds} incidents, {len(kills)} kills:", {name: [s for _, s in kills].count(name) for _, name in kills})
    assert len(kills) == KILLS
    check_losses()
    check_replay()
finally:
    stop.set()
    home.close()
    other.close()
