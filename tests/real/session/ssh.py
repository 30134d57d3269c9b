#!/usr/bin/env python3
"""Attaches to a session by the system's ssh, through a relay that shapes and cuts the link.

    tests/real/session/ssh.py [--qd target/release/qd]

Starts Debian's sshd on a loopback port with keys of its own, attaches in a PTY, and looks at three things: the connection
is cut and the client comes back to the same shell; on a link with 300 ms of delay a key is echoed within one round trip
and 20 ms; on one of 100 KB/s a flood ends in no more than 1.3 times of tmux's time on the same link. Ends with the
figures, and with status 1 at the first thing that is not so.
"""

import argparse, fcntl, os, pty, re, select, shutil, signal, socket, struct, subprocess, sys, tempfile, termios, threading, time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib import ports

ap = argparse.ArgumentParser()
ap.add_argument("--qd", default="target/release/qd")
args = ap.parse_args()
qd = os.path.abspath(args.qd)
sshd = "/usr/sbin/sshd"
for program in (sshd, "ssh", "ssh-keygen"):
    if not shutil.which(program):
        print(f"skipped: {program} is not installed")
        sys.exit(0)
if os.geteuid() != 0:
    print("skipped: sshd is started as root here")
    sys.exit(0)

home = tempfile.mkdtemp(prefix="qd-ssh-")
here = {k: os.path.join(home, k) for k in ("run", "config", "state", "home")}
for path in here.values():
    os.makedirs(path, mode=0o700)
os.makedirs(os.path.join(here["state"], "quarterdeck"))
open(os.path.join(here["state"], "quarterdeck", "greeted"), "w").close()
os.makedirs(os.path.join(here["config"], "quarterdeck"))
with open(os.path.join(here["config"], "quarterdeck", "config.kdl"), "w") as f:
    f.write('default_layout "single"\n')
os.makedirs("/run/sshd", exist_ok=True)
for key in ("host", "user"):
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", f"{home}/{key}"], check=True)
shutil.copy(f"{home}/user.pub", f"{home}/authorized")
env = {"PATH": f"{home}:" + os.environ["PATH"], "HOME": here["home"], "TERM": "xterm-256color", "LANG": "C.UTF-8", "SHELL": "/bin/bash",
       "XDG_RUNTIME_DIR": here["run"], "XDG_CONFIG_HOME": here["config"], "XDG_STATE_HOME": here["state"]}
# What runs on the "other host": the same binary in the same directories.
with open(f"{home}/qd", "w") as f:
    f.write("#!/bin/sh\n" + "".join(f"export {k}='{v}'\n" for k, v in env.items()) + f"exec {qd} \"$@\"\n")
os.chmod(f"{home}/qd", 0o755)
for rc in (".bashrc", ".bash_profile"):  # tmux starts a login shell
    with open(f"{here['home']}/{rc}", "w") as f:
        f.write("PS1='$ '\n")


def free_port():
    return ports.unused_port()


port = free_port()
with open(f"{home}/sshd_config", "w") as f:
    f.write(f"Port {port}\nListenAddress 127.0.0.1\nHostKey {home}/host\nAuthorizedKeysFile {home}/authorized\nStrictModes no\n"
            f"UsePAM no\nPidFile {home}/pid\nPermitRootLogin yes\n")
daemon = subprocess.Popen([sshd, "-D", "-e", "-f", f"{home}/sshd_config"], stderr=open(f"{home}/sshd.log", "w"))


class Relay:
    """Passes connections on, late and slowly where that is asked for, until it is cut."""

    def __init__(self, delay=0.0, rate=None):
        self.delay, self.rate, self.open = delay, rate, []
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            try:
                a, _ = self.listener.accept()
            except OSError:
                return
            b = socket.create_connection(("127.0.0.1", port))
            for s in (a, b):
                s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                # A link holds little; what waits is to wait at the sender.
                s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32768)
            self.open += [a, b]
            self.join(a, b, None)
            self.join(b, a, self.rate)

    def join(self, src, dst, rate):
        queue, ready = [], threading.Condition()

        def read():
            free = 0.0
            while True:
                try:
                    data = src.recv(4096)
                except OSError:
                    data = b""
                now = time.monotonic()
                free = max(free, now) + (len(data) / rate if rate else 0)
                with ready:
                    queue.append((free + self.delay, data))
                    ready.notify()
                    while rate and len(queue) > 16 and data:
                        ready.wait(0.01)
                if not data:
                    return

        def write():
            while True:
                with ready:
                    while not queue:
                        ready.wait()
                    due, data = queue.pop(0)
                    ready.notify()
                time.sleep(max(0, due - time.monotonic()))
                try:
                    if not data:
                        dst.shutdown(socket.SHUT_WR)
                        return
                    dst.sendall(data)
                except OSError:
                    return

        for f in (read, write):
            threading.Thread(target=f, daemon=True).start()

    def cut(self):
        for s in self.open:
            try:
                s.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass
            s.close()
        self.open = []


class Terminal:
    """A program in a PTY, and what it wrote."""

    def __init__(self, argv, cols=100, rows=30):
        self.pid, self.fd = pty.fork()
        if self.pid == 0:
            os.chdir(home)
            os.execve(argv[0], argv, env)
        fcntl.ioctl(self.fd, termios.TIOCSWINSZ, struct.pack("HHHH", rows, cols, 0, 0))
        self.seen = b""
        self.lock = threading.Condition()
        threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        while True:
            try:
                data = os.read(self.fd, 65536)
            except OSError:
                return
            with self.lock:
                self.seen += data
                self.lock.notify_all()
            if b"\x1b[c" in data:
                os.write(self.fd, b"\x1b[?62;22c")

    def send(self, text):
        os.write(self.fd, text.encode())

    def wait(self, text, start=0, patience=60):
        """When a text has come, written at once or in pieces."""
        end = time.monotonic() + patience
        with self.lock:
            while not re.search(text.encode(), self.seen[start:]):
                if time.monotonic() > end:
                    fail(f"never came: {text}\n{self.seen[-3000:]!r}")
                self.lock.wait(0.1)
            return time.monotonic()

    def close(self):
        os.kill(self.pid, signal.SIGHUP)
        os.waitpid(self.pid, 0)


def fail(what):
    print("FAILED:", what)
    print(open(f"{home}/sshd.log").read()[-2000:])
    end()
    sys.exit(1)


def end():
    subprocess.run([qd, "kill", "--all"], env=env, capture_output=True)
    subprocess.run(["tmux", "-L", "qdssh", "kill-server"], env=env, capture_output=True) if shutil.which("tmux") else None
    daemon.terminate()
    daemon.wait()


def ssh_config(relay):
    os.makedirs(f"{here['home']}/.ssh", exist_ok=True)
    # OpenSSH reads the home of the account, not $HOME: the options go with a program of its name.
    with open(f"{home}/ssh", "w") as f:
        f.write(f"#!/bin/sh\nexec {shutil.which('ssh')} -F /dev/null -i {home}/user -p {relay.port} -o StrictHostKeyChecking=no "
                f"-o UserKnownHostsFile=/dev/null -o LogLevel=ERROR \"$@\"\n")
    os.chmod(f"{home}/ssh", 0o755)


def attach(relay, session):
    ssh_config(relay)
    t = Terminal([qd, "attach", "--create", "--remote-qd", f"{home}/qd", f"ssh://root@127.0.0.1/{session}"])
    t.wait(r"\$ ")
    return t


deadline = time.monotonic() + 20
while True:
    try:
        socket.create_connection(("127.0.0.1", port)).close()
        break
    except OSError:
        if time.monotonic() > deadline:
            fail("sshd did not begin")
        time.sleep(0.05)

# The connection is cut: the client comes back to the same shell.
relay = Relay()
t = attach(relay, "cut")
t.send("kept=yes\r")
cuts = []
for i in range(3):
    time.sleep(0.3)
    start, began = len(t.seen), time.monotonic()
    relay.cut()
    t.wait("reconnecting", start)
    t.wait(r"\$ ", start)
    t.send(f"echo $kept$(({i}+40))\r")
    cuts.append(t.wait(f"yes{i + 40}", start) - began)
print(f"cut and back in the same shell: {', '.join(f'{c * 1000:.0f} ms' for c in cuts)}")
t.close()

# 300 ms: a key is echoed within one round trip and 20 ms.
relay = Relay(delay=0.15)
t = attach(relay, "late")
t.send("stty -echoctl\r")
time.sleep(2)
echoes = []
for key in "qzxjvkwQZXJVKW":
    start, began = len(t.seen), time.monotonic()
    t.send(key)
    echoes.append(t.wait(key, start) - began)
    time.sleep(0.4)
echoes.sort()
median, worst = echoes[len(echoes) // 2], echoes[-1]
print(f"300 ms round trip: a key is echoed after {median * 1000:.0f} ms (median), {worst * 1000:.0f} ms (worst)")
shown = b"link" in t.seen
t.close()
if median > 0.32:
    fail("the echo takes longer than one round trip and 20 ms")
if not shown:
    fail("the round trip is not shown")


def flood(t, prompt=r"\$ "):
    start, began = len(t.seen), time.monotonic()
    t.send("seq 1 600000; echo flood$((1+1))over\r")
    return t.wait("flood2over", start, 120) - began


# 100 KB/s: a flood takes no longer than with tmux.
relay = Relay(rate=100_000, delay=0.01)
t = attach(relay, "slow")
ours = min(flood(t) for _ in range(3))
t.close()
text = f"100 KB/s: a flood of 4 MB ends after {ours:.2f} s"
if shutil.which("tmux"):
    t = Terminal([f"{home}/ssh", "-t", "root@127.0.0.1", f"env -i {' '.join(f'{k}={v}' for k, v in env.items())} tmux -L qdssh -f /dev/null new-session"])
    t.wait(r"\$ ")
    theirs = min(flood(t) for _ in range(3))
    t.close()
    text += f", with tmux {theirs:.2f} s"
    if ours > 1.3 * theirs:
        fail(text)
print(text)
end()
shutil.rmtree(home, ignore_errors=True)
