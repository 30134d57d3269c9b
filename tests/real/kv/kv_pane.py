#!/usr/bin/env python3
"""The KV pane in tmux at 80x24, with its screens printed: the embedded store, and etcd with TLS and users, one member and three.
Needs tmux, openssl, etcd and etcdctl."""

import atexit
import os
import re
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.kv.kvlib import QD, WORK, Etcd, free_addresses, kill, ok, until


class Pane:
    def __init__(self, name, settings):
        self.home = WORK / name
        (self.home / "quarterdeck/layouts").mkdir(parents=True)
        self.home.chmod(0o700)
        (self.home / "quarterdeck").chmod(0o700)
        (self.home / "quarterdeck/greeted").write_text("")
        (self.home / "quarterdeck/layouts/kv.kdl").write_text(f'layout {{ tab {{ pane kind="kv" {{ {settings}; }}; }}; }}')
        homes = dict.fromkeys(("HOME", "XDG_CONFIG_HOME", "XDG_STATE_HOME", "XDG_RUNTIME_DIR"), str(self.home))
        self.env = {"PATH": os.environ["PATH"], "LANG": "C.UTF-8", **homes}
        self.tmux("new-session", "-d", "-x", "80", "-y", "24", QD, "--layout", "kv")
        atexit.register(self.close)

    def close(self):
        subprocess.run([QD, "kill-session", "main"], env=self.env, capture_output=True)
        self.tmux("kill-server")

    def tmux(self, *words):
        return subprocess.run(["tmux", "-S", self.home / "tmux", *words], env=self.env, capture_output=True, text=True).stdout

    def keys(self, *keys):
        self.tmux("send-keys", *keys)

    def wait(self, pattern):
        try:
            return until(pattern, lambda: re.search(pattern, self.tmux("capture-pane", "-p"), re.S), 30)
        finally:
            print(f"-- {pattern}\n" + re.sub(r"(?m)^[│┃ ]*\n", "", self.tmux("capture-pane", "-p")))

    def recording(self, text: str) -> str:
        """Returns the pane's exported screens, once they have a text."""
        cast = self.home / "pane.cast"

        def export() -> str:
            cast.unlink(missing_ok=True)
            subprocess.run([QD, "-s", "main", "action", "export", cast], env=self.env, check=True, capture_output=True)
            return cast.read_text() if text in cast.read_text() else ""

        return until(f"{text} in the recording", export)

    def choose(self, words):
        self.keys("a")
        lines = self.wait(words).string.splitlines()
        row = next(n for n, line in enumerate(lines) if words in line)
        first = next(n for n, line in enumerate(lines) if "Enter runs" in line) + 1
        self.keys(*["j"] * (row - first), "Enter")


def laboratory():
    [address] = free_addresses(1)
    pane = Pane("lab", f'listen "{address}"')
    old = pane.wait(r"(n\d) +leader")[1]
    pane.keys(*["j"] * (int(old[1]) - 1))
    pane.choose(f"pause {old}")
    pane.wait("elect another leader")
    pane.keys("y")
    pane.wait(rf"(?!{old})n\d is the leader in term")
    # Long enough for the log to be purged, which it is every ten seconds.
    ok(address, "bench", "--clients", 1, "--time", "12s", "--value", "16B")
    # The new leader has never heard from the old one.
    pane.wait("lag unknown")
    pane.choose(f"resume {old}")
    pane.wait(f"{old} installed a snapshot")
    pane.wait("(in sync.*){3}")
    pane.close()


def attached(count):
    ca, cert, key = WORK / "ca.pem", WORK / "cert.pem", WORK / "key.pem"
    request = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"
    for rest in (
        f"-subj /O=ca -keyout {ca}.key -out {ca}",
        f"-subj /O=etcd -keyout {key} -out {cert} -CA {ca} -CAkey {ca}.key"
        " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE",
    ):
        subprocess.run(f"{request} {rest}".split(), check=True, capture_output=True)
    secure = ["--cert-file", cert, "--key-file", key, "--trusted-ca-file", ca, "--client-cert-auth"]
    etcd = Etcd(count, *secure, "--quota-backend-bytes", 1 << 20, scheme="https")
    flags = ["--cacert", ca, "--cert", cert, "--key", key]
    until("a leader", lambda: etcd.leader(*flags))
    for given, advice in ((flags[:2], "client certificate required; pass --cert and --key"), ([], "--cacert")):
        refusal = subprocess.run([QD, "kv", "get", "a", "--etcd", etcd.urls[0], *given], capture_output=True, text=True)
        assert advice in refusal.stderr, refusal
    pane = Pane(f"anonymous{count}", f'etcd "{etcd.urls[0]}"; ca "{ca}"')
    pane.wait(r"client\W+certificate\W+required")
    pane.close()
    for words in ("user add root:secret", "role add root", "user grant-role root root", "auth enable"):
        etcd.ctl(*flags, *words.split(), check=True)
    flags += ["--user", "root:secret"]
    lease = etcd.ctl(*flags, "lease", "grant", 600).stdout.split()[1]
    etcd.ctl(*flags, "put", "ship", "Ada", "--lease", lease, check=True)
    (WORK / "password").write_text("secret")
    settings = f'etcd "{etcd.urls[0]}"; ca "{ca}"; cert "{cert}"; key "{key}"; user "root"; password-file "{WORK}/password"'
    pane = Pane(f"etcd{count}", settings)
    pane.wait(rf"{count}/{count} up.*leader.*% of 1MiB")
    pane.keys("4")
    pane.wait(lease.lstrip("0"))
    pane.keys("2")
    pane.wait("ship.*Ada")
    pane.keys("f")
    pane.wait("0 changes since")
    ok(etcd.urls[0], "put", "ship", "Grace", "--etcd", etcd.urls[0], *flags)
    pane.wait("1 change since.*Grace")
    recording = pane.recording("[live]")
    assert "ship" in recording and "values are not recorded" in recording and not re.search("Ada|Grace", recording), recording
    recorded = Pane(f"recorded{count}", f"{settings}; record-values #true")
    recorded.wait(rf"{count}/{count} up")
    recorded.keys("2")
    assert "not recorded" not in recorded.recording("Grace")
    recorded.close()
    pane.keys("f", "1")
    begun = time.monotonic()
    kill(etcd.members[-1])
    pane.wait(f"{count - 1}/{count} up")
    down = time.monotonic() - begun
    started = time.monotonic()
    etcd.members[-1] = etcd.start(count - 1)
    # A member answers clients only when it has joined the cluster again.
    curl = ["curl", "-s", "--noproxy", "*", *flags[:6], f"{etcd.urls[-1]}/version"]
    until("the member", lambda: subprocess.run(curl, capture_output=True).stdout)
    begun = time.monotonic()
    pane.wait(f"{count}/{count} up")
    up = time.monotonic() - begun
    print(f"{count} members: a kill shows after {down:.2f} s; a restart {up:.2f} s after the {begun - started:.2f} s it takes")
    until("a full database", lambda: "space exceeded" in etcd.ctl(*flags, "put", "big", input="x" * 600_000).stderr)
    pane.wait("NOSPACE")
    pane.close()
    kill(*etcd.members)
    assert max(down, up) < 1


if sys.argv[1:] != ["etcd"]:
    laboratory()
if sys.argv[1:] != ["laboratory"]:
    attached(1)
    attached(3)
print("ok")
