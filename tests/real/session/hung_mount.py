"""A mount that never responds blocks neither the screen nor commands. Needs root; runs in its own mount namespace."""

import json
import os
import re
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.session.fuselib import share
from real.session.hunglib import enter_mount_namespace, hung
from real.lib.session import QD, Session, enter_home, until

NO_RESPONSE = "not respond"
# Esc is in the kitty encoding, which the next key cannot turn into Alt.
KEYS = {"Enter": "\r", "Tab": "\t", "Ctrl-u": "\x15", "Esc": "\x1b[27u"}
MODULE = '(module (memory (export "memory") 1) (func (export "{}") {}))'
PIPELINE = "sources: {a: {type: internal_logs}}\nsinks: {b: {type: blackhole, inputs: [a]}}"
FILES = {
    "a.log": "needle\n",
    "kern.log": "[    1.000000] kernel line\n",
    "a.folded": "app;parse 6\n",
    "python/a.py": "pass\n",
    "pod.wat": MODULE.format("_start", ""),
    "pod.yaml": "{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {restartPolicy: Never, containers: [{name: a, image: pod.wat}]}}",
    "plugin.wat": MODULE.format("render", "(param i32 i32)"),
    "repo/turbo.json": '{"tasks": {"good": {}}}',
    "repo/package.json": '{"name": "a", "packageManager": "npm@10.0.0", "scripts": {"good": "true"}}',
    "vector.yaml": PIPELINE,
    "proxy.yaml": "listeners: [{name: web, address: '127.0.0.1:0'}]",
    "kubeconfig": "clusters: [{name: c, cluster: {server: 'unix:///absent'}}]\nusers: [{name: u, user: {}}]\n"
                  "contexts: [{name: s, context: {cluster: c, user: u}}]\ncurrent-context: s",
    "inventory": "[web]\n",
    "empty/.keep": "",
}

# Each pane's kind and options, the text that shows that it is open, and the keys to press while its directories hang, each with the
# text that it leads to. `{}` stands for the directory of FILES.
PANES: list[tuple[str, str, list[tuple[str, str]]]] = [
    ("logs path={}/a.log", "needle", [
        ("", "work does not respond"), ("m", "cannot read the marks"), ("e", "cannot edit"), ("r", "cannot open"),
        ("o {}/b Tab", "cannot complete"), ("Enter", "cannot open .*/b: timed out"), ("Esc E (?<a>n) Enter", NO_RESPONSE),
    ]),
    ("logs services=true", "SERVICE", [("r", "")]),
    ("search path={}/a.log query=needle", "1 match", [
        ("p", "no preview: timed out"), ("[", "cannot read .*search"), ("m x Enter", "may finish later"),
        ("Esc '", "cannot read"), ("r", ""),
    ]),
    ("proxy config={}/proxy.yaml", "127.0.0.1", [("", NO_RESPONSE), ("r", ""), ("o {}/a.har Enter", "cannot load"), ("Esc", "")]),
    ("pipeline config={}/vector.yaml", "blackhole", [("", NO_RESPONSE), ("r", "")]),
    ("pipeline", "pipeline", []),
    ("kernel file={}/kern.log", "kernel line", [("", NO_RESPONSE)]),
    ("kv data={}/kv nodes=1 listen=127.0.0.1:0", "1/1 up", [("", f"Cannot tell.*{NO_RESPONSE}")]),
    ("db url=mysql://app@/shop?socket={}/mysql.sock", "Cannot read the sessions", [("4", "Cannot read the tables"), ("r", "")]),
    ("probe probe=profile file={}/a.folded", "6 samples", [("E Ctrl-u {}/ Tab", "cannot complete"), ("b Enter", "")]),
    ("diagnostics path={}/python", "No findings", [("r", "")]),
    ("build path={}/repo targets=good", "nothing has run yet", [("r", "")]),
    ("pod file={}/pod.yaml", "Completed", [("r", "")]),
    ("plugin location=file:{}/plugin.wat", "", []),
    ("vm config={}/vm.json", "vm.json", [("+", "")]),
    ("guests below={}/empty", "MANAGER|guest was found", [("r", "")]),
    ("kube kubeconfig={}/kubeconfig", "invalid server", [("4", ""), ("r", "")]),
    ("container endpoint=unix://{}/docker.sock", "not found", [("r", "")]),
    ("fleet inventory={}/inventory", "names no host", [("r", "")]),
    ("host", "mem ", []),
    ("files service=shop file={}/proxy.yaml", "listeners", []),
    ("traffic source=logs", "", [("r", "")]),
    ("why target=shop passive=true", "not started", []),
]


class Console:
    """A session whose first tab has a shell."""

    def __init__(self, session: Session) -> None:
        self.session, self.checks = session, 20

    def qd(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        # Each command would otherwise wait two seconds for its own hung directories.
        environment = {**os.environ, **dict.fromkeys(("XDG_CONFIG_HOME", "XDG_STATE_HOME", "TMPDIR"), os.path.abspath("client"))}
        command = [QD, "--session", self.session.name, *arguments]
        return subprocess.run(command, capture_output=True, text=True, timeout=60, env=environment)

    def open(self, pane: str) -> str:
        """Opens `KIND OPTION=VALUE...` in a new tab, and returns the pane's name."""
        kind, *options = pane.split()
        self.checks += 1
        name = f"pane-{self.checks}"
        self.qd("action", "new-tab", "--pane-name", name, "--kind", kind, *(f"--arg={option}" for option in options))
        return name

    def wait(self, pane: str, pattern: str) -> None:
        def text() -> str:
            return self.qd("action", "dump-screen", "--pane-id", pane).stdout

        if not until(lambda: re.search(pattern, text()), 60):
            sys.exit(f"no `{pattern}` in {pane}:\n{text()}")

    def press(self, keys: str) -> None:
        """Types words into the focused pane: the names of keys, or else text."""
        if keys:
            self.session.keys("-l", "".join(KEYS.get(word, word) for word in keys.split()))

    def await_keys(self) -> None:
        """Returns once the keys that were typed have been handled, so that the focus may move."""
        self.session.keys("C-Space", "n", "p")
        self.session.wait("(?i)new pane", 60)
        self.press("Esc")
        assert until(lambda: "new pane" not in self.session.screen().lower(), 60), self.session.screen()

    def focus(self, pane: str) -> None:
        result = self.qd("action", "focus-pane-id", pane)
        assert result.returncode == 0, result.stderr

    def check_shell(self) -> None:
        self.checks += 1
        self.qd("action", "go-to-tab", "1")
        self.session.type(f"echo $(({self.checks} * 2)) typed")
        self.session.wait(f"{self.checks * 2} typed", 60)

    def check_engines(self, home: str) -> None:
        """Checks that the engines' shared runtime still runs a new engine."""
        pane = self.open(f"pipeline config={home}/healthy.yaml")
        self.wait(pane, "blackhole")
        self.qd("action", "close-pane", "--pane-id", pane)


def hung_before_opening(console: Console, home: str) -> None:
    work = f"{home}/work"
    with hung(work):
        console.qd("action", "new-tab")
        waiting = [console.qd("action", "new-pane", "--cwd", work).stdout.strip()]
        # These report the mount as an error, and offer a retry.
        failed: list[str] = []
        # A plugin and the list of guests only show that they are loading.
        kinds = ("logs", "search", "proxy", "pipeline", "kernel", "kv", "probe", "diagnostics", "build", "pod", "vm", "kube", "fleet",
                 "container")
        for pane, _, _ in PANES:
            if "{}" in pane:
                name = console.open(pane.format(work))
                waiting += [name] * pane.startswith(kinds)
                failed += [name] * pane.startswith(("kube", "fleet", "container"))
        for pane in waiting:
            console.wait(pane, NO_RESPONSE)
        for action in (["dump-screen", "--path", f"{work}/screen"], ["new-tab", "--layout", f"{work}/web.kdl"]):
            assert NO_RESPONSE in console.qd("action", *action).stderr, action
        # More attempts than there are threads for such calls.
        for number in range(70):
            assert NO_RESPONSE in console.qd("action", "dump-screen", "--path", f"{work}/{number}").stderr
        console.check_shell()
        assert console.qd("action", "dump-screen", "--path", "screen").returncode == 0
        console.check_engines(home)

        # The form completes and checks a path while it is typed.
        session = console.session
        session.keys("C-Space", "n", "p")
        session.type("logs")
        session.wait("new pane: logs", 60)
        session.keys("-l", f"{work}/a")
        session.keys("Tab")
        session.wait("cannot complete", 60)
        session.keys("Enter")
        session.wait("cannot use", 60)
        session.keys("Escape")
        until(lambda: "new pane" not in session.screen())
        console.check_shell()

        def is_reported() -> bool:
            return any(finding["subject"] == work for finding in json.loads(console.qd("host", "findings", "--json").stdout))

        assert until(is_reported, 60), console.qd("host").stdout
        console.open("host")
        session.wait("work.*respond", 60)
        console.check_shell()
    for pane in failed:
        console.focus(pane)
        console.press("r")
        console.await_keys()
    for pane in waiting:
        console.wait(pane, f"(?s)^(?!.*does {NO_RESPONSE})")
    console.check_shell()


def hung_after_opening(console: Console, home: str) -> None:
    work = f"{home}/work"
    names = []
    for pane, ready, _ in PANES:
        names.append(console.open(pane.format(work)))
        console.wait(names[-1], ready)
    with ExitStack() as mounts:
        sockets = [f"run/quarterdeck/{kind}" for kind in ("proxy", "vm", "build")]
        for directory in ("work", "xdg/quarterdeck", "tmp", ".cache", "var/log", *sockets):
            os.makedirs(directory, exist_ok=True)
            mounts.enter_context(hung(f"{home}/{directory}"))
        for name, (_, _, steps) in zip(names, PANES, strict=True):
            console.focus(name)
            for keys, text in steps:
                console.press(keys.format(work))
                console.wait(name, text)
            if any(keys for keys, _ in steps):
                console.await_keys()
        console.check_shell()
        console.check_engines(home)
        for action in ("rerun-pane", "close-pane"):
            for name in names:
                console.qd("action", action, "--pane-id", name)
            console.check_shell()
        console.check_engines(home)


def hung_below_the_logs(console: Console, home: str) -> None:
    """One hung directory hides no other log, and is shown."""
    logs = f"{home}/var/log"
    with hung(f"{logs}/shop"):
        os.symlink("shop/orders.log", f"{logs}/orders.log")
        pane = console.open(f"logs path={logs}")
        console.wait(pane, "(?s)first line.*shop does not respond")
        with open(f"{logs}/app.log", "a") as log:
            log.write("second line\n")
        console.wait(pane, "second line")
        console.press(f"o {logs}/s Tab")
        console.wait(pane, "log/shop/")
        console.press("Esc")
        console.await_keys()
        console.wait(console.open("logs services=true"), r"(?s)(?=.*\bapp\b).*shop.*unreadable: timed out")
    os.remove(f"{logs}/orders.log")


def hung_while_open(console: Console, home: str) -> None:
    """The server of an open log stops responding. Lines that were never drawn must be read from it."""
    os.mkdir("share")
    lines = "".join(f"line {number} {'x' * 80}\n" for number in range(5000))
    with share(f"{home}/share", "a.log", lines.encode()) as server:
        pane, closed = (console.open(f"logs path={home}/share/a.log") for _ in range(2))
        console.wait(closed, "line 4999")
        console.focus(pane)
        console.press("gl 4990 Enter")
        console.wait(pane, "line 4990")
        server.is_responding.clear()
        console.press("gl 2500 Enter")
        console.wait(pane, "cannot read .*timed out")
        console.press("Esc")
        console.await_keys()
        console.wait(pane, "share does not respond")
        console.qd("action", "close-pane", "--pane-id", closed)
        console.check_shell()
        server.content += b"a later line\n"
        server.is_responding.set()
        console.focus(pane)
        console.press("G")
        console.wait(pane, f"(?s)^(?!.*share does {NO_RESPONSE}).*a later line")


def main() -> None:
    if not os.access("/dev/fuse", os.W_OK):
        print("skipped: /dev/fuse is not writable")
        return
    enter_mount_namespace()
    home = enter_home()
    files = {f"work/{name}": text for name, text in FILES.items()}
    for name, text in {**files, "healthy.yaml": PIPELINE, "var/log/app.log": "first line\n", "var/log/shop/.keep": ""}.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
    os.mkdir("tmp")
    os.mkdir("client")
    os.environ["TMPDIR"] = f"{home}/tmp"
    for scenarios in ([hung_before_opening], [hung_below_the_logs, hung_while_open, hung_after_opening]):
        with Session() as session:
            console = Console(session)
            for scenario in scenarios:
                scenario(console, home)
    print("a hung mount blocked nothing")


main()
