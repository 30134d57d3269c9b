#!/usr/bin/env python3
"""Replaces a session's server again and again while programs run in it, and checks that nothing is lost.

    tests/real/session/survive.py [--qd target/release/qd] [--cycles 500] [--seed 1] [--upgrade]

The server is killed (SIGKILL) at a random moment or, with --upgrade, upgraded to a build with another protocol version.
Ten panes: a counter, vim with unsaved text, less, numbered lines, `yes | head`, coloured and wide text, a shell with a
variable, a program on the alternate screen, a slow printer, an idle program. After every cycle all processes are the same
and alive, the client is attached again, quiet screens are unchanged (colours included), and each of the numbered lines
that were being printed during the restart is in the scrollback. Prints the figures; exits with 1 at the first failure.
"""

import argparse, json, os, pty, random, shutil, signal, subprocess, sys, tempfile, termios, threading, time

ap = argparse.ArgumentParser()
ap.add_argument("--qd", default="target/release/qd")
ap.add_argument("--cycles", type=int, default=500)
ap.add_argument("--seed", type=int, default=1)
ap.add_argument("--upgrade", action="store_true")
args = ap.parse_args()
qd = os.path.abspath(args.qd)
random.seed(args.seed)
for program in ("vim", "less", "bash"):
    if not shutil.which(program):
        print(f"skipped: {program} is not installed")
        sys.exit(0)

home = tempfile.mkdtemp(prefix="qd-survive-")
env = {k: v for k, v in os.environ.items() if k in ("PATH", "LANG")}
env.update(HOME=home, SHELL="/bin/bash", TERM="xterm-256color", LANG="C.UTF-8")
for name in ("RUNTIME_DIR", "CONFIG_HOME", "STATE_HOME"):
    env["XDG_" + name] = path = os.path.join(home, name.lower())
    os.makedirs(path, mode=0o700)
os.makedirs(os.path.join(env["XDG_STATE_HOME"], "quarterdeck"))
open(os.path.join(env["XDG_STATE_HOME"], "quarterdeck", "greeted"), "w").close()
count = os.path.join(home, "count")
text = os.path.join(home, "text")
with open(text, "w") as f:
    f.writelines(f"line {i} of a text\n" for i in range(500))


def run(*words, check=True):
    r = subprocess.run([qd, *words], env=env, cwd=home, capture_output=True, text=True, timeout=60)
    if check and r.returncode:
        fail(f"qd {' '.join(words)}: {r.stderr.strip()}")
    return r.stdout


def fail(what):
    print("FAILED:", what)
    log = os.path.join(env["XDG_STATE_HOME"], "quarterdeck", "logs", "main.log")
    if os.path.exists(log):
        print(open(log).read()[-3000:])
    run("kill", "--all", check=False)
    sys.exit(1)


def panes():
    return json.loads(run("action", "list-panes", "--json"))


def server():
    for s in json.loads(run("ls", "--json", check=False) or "[]"):
        if s["name"] == "main":
            return s["pid"]
    return None


def until(what, cond, patience=60):
    end = time.monotonic() + patience
    while time.monotonic() < end:
        value = cond()
        if value:
            return value
        time.sleep(0.005)
    fail("never came: " + what)


def screen(pane, *more):
    return run("action", "dump-screen", "--pane-id", str(pane), *more)


TICK, BATCH, FILL = 0.02, 2000, "\u4e16\u754c" + "x" * 80
COUNTER = f"""
import itertools, time
with open("{count}", "w", buffering=1) as ticks:
    for i in itertools.count():
        print(i, flush=True)
        print(time.monotonic(), file=ticks)
        time.sleep({TICK})
"""
# At each signal, a batch of wrapped lines over 0.2 s, in writes that end within sequences and characters.
FLOOD = f"""
import itertools, os, signal, time
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
print("ready", flush=True)
for cycle in itertools.count():
    signal.sigwait([signal.SIGUSR1])
    lines = ("\\033[3%dm%d\\033[m {FILL}\\n" % (n % 8, n) for n in range(cycle * {BATCH}, (cycle + 1) * {BATCH}))
    data = ("".join(lines) + "end %d.\\n" % cycle).encode()
    while data:
        data = data[os.write(1, data[:997]):]
        time.sleep(0.001)
"""
PROGRAMS = {
    "counter": f"exec {sys.executable} -c '{COUNTER}'",
    "vim": f"exec vim -u NONE -n {text}",
    "less": f"exec less {text}",
    "flood": f"exec {sys.executable} -c '{FLOOD}'",
    "bursts": "while :; do yes burst | head -c 600000; echo; sleep 0.3; done",
    "colours": "for i in $(seq 16); do printf '\\033[%dm\u4e16\u754c %d \\033[0m' $((30+i%8)) $i; done; exec sleep 99999",
    "shell": None,
    "alternate": "printf '\\033[?1049h\\033[5;5Hhere\\033[1;3r'; exec sleep 99999",
    "slow": "i=0; while :; do i=$((i+1)); printf '%d ' $i; sleep 0.3; done",
    "idle": "exec sleep 99999",
}
QUIET = ("vim", "less", "colours", "alternate", "idle", "shell")

run("--layout", "single", "attach", "-b", "main")
where = {}
for name, script in PROGRAMS.items():
    words = ["action", "new-tab", "--name", name]
    before = {p["id"] for p in panes()}
    run(*words)
    where[name] = until("a pane", lambda: next((p["id"] for p in panes() if p["id"] not in before), None))
    if script is not None:
        path = os.path.join(home, name + ".sh")
        open(path, "w").write(script)
        run("action", "write-chars", "--pane-id", str(where[name]), f"exec bash {path}\n")
run("action", "write-chars", "--pane-id", str(where["shell"]), "kept=yes\n")
until("vim", lambda: "line 1 of" in screen(where["vim"]))
run("action", "write-chars", "--pane-id", str(where["vim"]), "Onever saved")
until("vim's text", lambda: "never saved" in screen(where["vim"]))
until("less", lambda: "line 1 of" in screen(where["less"]))
until("the counter", lambda: os.path.exists(count) and os.path.getsize(count) > 10)
until("the flood", lambda: "ready" in screen(where["flood"]))
time.sleep(1)


def running(pid):
    try:
        return ") Z " not in open(f"/proc/{pid}/stat").read()
    except OSError:
        return False


def alive():
    return {p["id"]: p["pid"] for p in panes() if p["kind"] == "terminal"}


def drain(terminal):
    try:
        while os.read(terminal, 65536):
            pass
    except OSError:
        pass


def upgrade(cycle):
    """Upgrades to the same program under another protocol version, by way of the portable checkpoint."""
    global qd
    protocol = 100 + cycle % 2
    qd = os.path.join(home, f"qd-{protocol}")
    if not os.path.exists(qd):
        with open(qd, "w") as f:
            f.write(f'#!/bin/sh\nQD_TEST_PROTOCOL={protocol} exec {os.path.abspath(args.qd)} "$@"\n')
        os.chmod(qd, 0o755)
    run("upgrade", "--exe", qd)


def attached():
    return json.loads(run("action", "list-clients", "--json"))


def check_flood(cycle):
    numbers = range(cycle * BATCH, (cycle + 1) * BATCH)
    until("the end of the flood", lambda: f"end {cycle}." in screen(where["flood"]))
    words = "".join(screen(where["flood"], "--full").split())
    expected = "".join(f"{n}{FILL}" for n in numbers) + f"end{cycle}."
    if not words.endswith(expected):
        same = len(os.path.commonprefix([words[::-1], expected[::-1]]))
        fail(f"cycle {cycle}: the flood is damaged at {words[-same - 100:][:200]!r}")


def attach():
    client, terminal = pty.fork()
    if client == 0:
        termios.tcsetwinsize(0, (24, 80))
        os.execve(qd, [qd, "attach"], env)
    threading.Thread(target=drain, args=(terminal,), daemon=True).start()
    return client, terminal


run("action", "go-to-tab-name", "shell")
client, terminal = attach()
until("the client", attached)
pids, quiet = alive(), {n: screen(where[n], "--ansi") for n in QUIET}
restarts, start = [], time.monotonic()
for cycle in range(args.cycles):
    old = server()
    os.kill(pids[where["flood"]], signal.SIGUSR1)
    time.sleep(random.uniform(0, 0.15))
    began = time.monotonic()
    if args.upgrade:
        upgrade(cycle)
    else:
        os.kill(old, signal.SIGKILL)
    until("another server", lambda: (s := server()) and s != old)
    restarts.append(time.monotonic() - began)
    # Mostly the client comes back by itself (it gives up after 100 quick restarts in a row); sometimes a new one attaches.
    if cycle % 10 == 5:
        os.kill(client, signal.SIGKILL)
        os.waitpid(client, 0)
        client, terminal = attach()
    until("the client", attached)
    now = alive()
    if now != pids or not all(map(running, now.values())):
        fail(f"cycle {cycle}: processes were {pids}, are {now}")
    for name, before in quiet.items():
        after = screen(where[name], "--ansi")
        if after != before:
            fail(f"cycle {cycle}: the screen of {name} was\n{before!r}\nand is\n{after!r}")
    check_flood(cycle)
    if cycle % 100 == 99:
        print(f"{cycle + 1} cycles", flush=True)

counted = [int(l) for l in screen(where["counter"], "--full").split("\n") if l.isdigit()][:-1]
if counted != list(range(counted[0], counted[-1] + 1)):
    fail("the counter has a gap")
ticks = [t for t in map(float, open(count).read().split()) if t >= start]
pause = max(b - a for a, b in zip(ticks, ticks[1:])) - TICK
os.write(terminal, b"echo $kept$((40+2))\r")
until("the shell's variable", lambda: "yes42" in screen(where["shell"]))
restarts.sort()
if pause > restarts[-1]:
    fail(f"the counter paused for {pause:.3f} s, the longest restart took {restarts[-1]:.3f} s")
print(
    f"{args.cycles} {'upgrades' if args.upgrade else 'kills'}: nothing lost; a new server answered after "
    f"{restarts[len(restarts) // 2] * 1000:.0f} ms (median), {restarts[-1] * 1000:.0f} ms (worst); {args.cycles * BATCH} numbered "
    f"lines all there; the counter paused for {pause * 1000:.0f} ms at most"
)
run("kill", "--all")
until("all of it ended", lambda: not any(map(running, pids.values())))
shutil.rmtree(home, ignore_errors=True)
