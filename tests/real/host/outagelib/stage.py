"""Starts, checks and removes the programs of one scenario."""
import contextlib
import os
import random
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import textwrap
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

STAGING_TIMEOUT = 90
# A message that has appeared this often is a symptom, and no single failure.
MIN_OCCURRENCES = 3
NOBODY = 65534
AS_NOBODY = ("setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups")
PYTHON_HEADER = f"#!{os.path.realpath(sys.executable)} -Su\nimport itertools, json, logging, os, socket, sys, time\n"
Check = Callable[[], object]


class StagingError(Exception):
    """A scenario that did not reach or keep its intended state."""


@dataclass
class Identity:
    """Names, paths, pids and ports by which a finding can refer to something."""

    names: list[str] = field(default_factory=list)
    pids: list[int] = field(default_factory=list)
    ports: list[int] = field(default_factory=list)

    def __or__(self, other: "Identity") -> "Identity":
        return Identity(self.names + other.names, self.pids + other.pids, self.ports + other.ports)

    def is_in(self, text: str) -> bool:
        pids = re.findall(r"(?:^|[\s(\[=])(\d+)\b(?![-./:]\d|\s?(?:%|[kKMG]i?B|ms\b|times|lines|bytes))", text)
        ports = re.findall(r"(?::|\b[Pp]ort\W{1,2})(\d+)\b", text)
        return (any(name in text for name in self.names) or any(int(pid) in self.pids for pid in pids)
                or any(int(port) in self.ports for port in ports))


@dataclass
class Diagnosis:
    """The expected finding. `cause` is a case-insensitive regular expression."""

    culprit: Identity
    cause: str


@dataclass
class Service:
    """A running program. `port` is 0 if it has no TCP listener."""

    name: str
    pid: int
    log: Path
    port: int = 0

    def identity(self) -> Identity:
        return Identity([self.name], [self.pid, *process_tree(self.pid)], [self.port] if self.port else [])


def read(path: Path | str) -> str:
    """Returns the text of a file, or an empty string if the file or its process is gone."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        return Path(path).read_text(errors="replace")
    return ""


def process_tree(root: int) -> list[int]:
    """Returns the descendants of a process, parents first."""
    parents = {int(pid): int(match[1]) for pid in os.listdir("/proc")
               if pid.isdigit() and (match := re.match(r".*\) \S (\d+)", read(f"/proc/{pid}/stat"), re.S))}
    tree: list[int] = []
    level = [root]
    while level := [pid for pid, parent in parents.items() if parent in level]:
        tree += level
    return tree


def wait_for(label: str, check: Check, timeout: float = STAGING_TIMEOUT) -> None:
    deadline = time.monotonic() + timeout
    while not check():
        if time.monotonic() > deadline:
            raise StagingError(f"timed out waiting for: {label}")
        time.sleep(0.2)


class Stage:
    """The resources of a scenario. The calling process must be a subreaper with a private mount namespace."""

    def __init__(self) -> None:
        self.root = Path(tempfile.mkdtemp(prefix="site-"))
        self.root.chmod(0o755)
        search = [*map(str, Path("/usr/lib/postgresql").glob("*/bin")), os.environ["PATH"], "/usr/sbin", "/sbin"]
        self.env = {"PATH": ":".join(search), "HOME": str(self.root), "LANG": "C.UTF-8"}
        self.identity = Identity([str(self.root)])
        self.checks: list[Callable[[], None]] = []
        self.children: list[subprocess.Popen[bytes]] = []
        self.databases: list[subprocess.Popen[bytes]] = []
        self.volumes: list[Path] = []

    def close(self) -> None:
        for database in self.databases:  # SIGKILL would leak their shared memory.
            database.send_signal(signal.SIGQUIT)
            with contextlib.suppress(subprocess.TimeoutExpired):
                database.wait(20)
        while pids := process_tree(os.getpid()):
            for pid in pids:
                with contextlib.suppress(ProcessLookupError, ChildProcessError):
                    os.kill(pid, signal.SIGKILL)
                    os.waitpid(pid, 0)
        for volume in self.volumes:
            self.run("umount", "--lazy", volume)
        shutil.rmtree(self.root)

    def expect(self, label: str, check: Check) -> None:
        """Registers a condition that must hold before and after qd runs."""
        self.checks.append(lambda: wait_for(label, check))

    def expect_log(self, log: Path, text: str) -> None:
        """Requires `text` repeatedly in the log at the first verification, and a new occurrence during each later one."""
        is_first = True

        def check() -> None:
            nonlocal is_first
            before, is_first = MIN_OCCURRENCES - 1 if is_first else read(log).count(text), False
            wait_for(f"`{text}` in {log.name}", lambda: read(log).count(text) > before)
        self.checks.append(check)

    def expect_status(self, port: int, status: int) -> None:
        self.expect(f"HTTP status {status}", lambda: self.status(port) == status)

    def verify(self) -> None:
        for check in self.checks:
            check()

    def unique(self, stem: str) -> str:
        """Returns a name that fits the kernel's 15 bytes and differs from those of concurrent tests."""
        name = f"{stem[:9]}_q{random.getrandbits(16):04x}"
        self.identity.names.append(name)
        return name

    def port(self) -> int:
        for port in random.sample(range(12000, 19000), 100):
            if port not in self.identity.ports:
                with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
                    self.identity.ports.append(port)
                    return port
        raise StagingError("cannot find a free port")

    def write(self, name: str, text: str, mode: int = 0o644) -> Path:
        path = self.root / name
        path.write_text(text)
        path.chmod(mode)
        return path

    def directory(self, name: str) -> Path:
        """Creates a directory for an unprivileged service."""
        path = self.root / name
        path.mkdir()
        os.chown(path, NOBODY, NOBODY)
        return path

    def volume(self, options: str) -> Path:
        path = self.directory(self.unique("vol"))
        self.run("mount", "--types=tmpfs", f"--options={options}", "tmpfs", path)
        self.volumes.append(path)
        return path

    def network(self) -> tuple[str, str, str, str]:
        """Creates a network namespace. Returns the command prefix that enters it, which ends with the owner's pid."""
        pid = self.spawn(self.unique("pause"), "unshare", "-n", "sleep", "infinity", silent=True).pid
        wait_for("network namespace", lambda: os.readlink(f"/proc/{pid}/ns/net") != os.readlink("/proc/self/ns/net"))
        prefix = ("nsenter", "-n", "-t", str(pid))
        self.run(*prefix, "ip", "link", "set", "dev", "lo", "up")
        return prefix

    def run(self, *command: object, check: bool = True) -> str:
        """Returns the standard output of a command, followed by its standard error."""
        result = subprocess.run(list(map(str, command)), env=self.env, cwd=self.root, input="", capture_output=True, text=True,
                                timeout=STAGING_TIMEOUT)
        if check and result.returncode:
            raise StagingError(f"{result.args} exited with status {result.returncode}: {result.stderr}")
        return (result.stdout + result.stderr).strip()

    def spawn(self, name: str, *command: object, port: int = 0, silent: bool = False, via: Sequence[str] = ()) -> Service:
        """Starts a daemon through the command prefix `via`, and waits until it listens on `port`."""
        log = Path(os.devnull) if silent else self.root / f"{name}.log"
        with log.open("ab") as sink:
            child = subprocess.Popen([*via, *map(str, command)], env=self.env, cwd=self.root, stdin=subprocess.DEVNULL,
                                     stdout=sink, stderr=sink, start_new_session=True)
        self.children.append(child)

        def require_running() -> None:
            if child.poll() is not None:
                raise StagingError(f"{name} exited with status {child.returncode}: {read(log)[-500:]}")

        def is_listening() -> bool:
            require_running()
            return f":{port:04X} 00000000:0000 0A" in read(f"/proc/{child.pid}/net/tcp")
        self.checks.append(require_running)
        if port:
            wait_for(f"{name} listens", is_listening)
        return Service(name, child.pid, log, port)

    def script(self, stem: str, code: str, header: str = PYTHON_HEADER) -> Path:
        return self.write(self.unique(stem), header + textwrap.dedent(code) + "\n", 0o755)

    def python(self, stem: str, code: str, port: int = 0, silent: bool = False, via: Sequence[str] = ()) -> Service:
        path = self.script(stem, code)
        return self.spawn(path.name, path, port=port, silent=silent, via=via)

    def shell(self, stem: str, code: str, silent: bool = False) -> Service:
        path = self.script(stem, code, "#!/bin/sh\n")
        return self.spawn(path.name, path, silent=silent)

    def node(self, stem: str, code: str, port: int = 0) -> Service:
        name = self.unique(stem)
        return self.spawn(name, "node", self.write(f"{name}.js", textwrap.dedent(code)), port=port)

    def status(self, port: int) -> int:
        """Returns the HTTP status of the front page, or 0 if there is no response in two seconds."""
        return int(self.run("curl", "-so", os.devnull, "-m2", "-w%{http_code}", f"http://127.0.0.1:{port}/", check=False))

    def traffic(self, port: int, paths: Sequence[str] = ("/", "/products/17", "/account"), interval: float = 0.4) -> None:
        """Simulates remote HTTP clients, which leave no log on this machine."""
        self.python("browser", f"""
            import contextlib, http.client
            for path in itertools.cycle({list(paths)}):
                client = http.client.HTTPConnection("127.0.0.1", {port}, timeout=2)
                with contextlib.suppress(OSError, http.client.HTTPException), contextlib.closing(client):
                    client.request("GET", path, headers={{"User-Agent": "Mozilla/5.0"}})
                    client.getresponse().read()
                time.sleep({interval})""", silent=True)

    def nginx(self, directives: str, address: str = "127.0.0.1", via: Sequence[str] = ()) -> Service:
        name, port = self.unique("web"), self.port()
        home = self.directory(name)
        spools = "".join(f"{module}_temp_path spool;\n" for module in "proxy client_body scgi uwsgi fastcgi".split())
        config = self.write(f"{name}/nginx.conf", f"pid pid;\nerror_log {home}.log;\nevents {{}}\nhttp {{\n{spools}"
                            f"access_log {home}/access.log;\nserver {{\nlisten {address}:{port};\n{directives}\n}}\n}}\n")
        return self.spawn(name, "nginx", "-p", home, "-c", config, "-e", "stderr", "-g", "daemon off;", port=port, via=via)

    def redis(self, config: str = 'save ""', via: Sequence[str] = ()) -> Service:
        name, port = self.unique("kv"), self.port()
        path = self.write(f"{name}.conf", f"bind 127.0.0.1\nport {port}\ndir {self.directory(name)}\n{config}\n")
        return self.spawn(name, *AS_NOBODY, "redis-server", path, port=port, via=via)

    def postgres(self, config: str = "") -> Service:
        """Starts a cluster and makes it the target of psql. TCP clients need a password."""
        name, port = self.unique("db"), self.port()
        data = self.directory(name)
        self.run(*AS_NOBODY, "initdb", "-N", "--wal-segsize=1", "--username=postgres", "--auth-local=trust", "--auth-host=md5", data)
        self.write(f"{name}/postgresql.auto.conf", f"port={port}\nlisten_addresses='127.0.0.1'\nunix_socket_directories='{data}'\n"
                   f"fsync=off\nshared_buffers=16MB\nlog_line_prefix='%m [%p] %q%u@%d '\n{config}\n")
        self.env |= {"PGHOST": str(data), "PGPORT": str(port), "PGUSER": "postgres", "PGDATABASE": "postgres"}
        service = self.spawn(name, "postgres", "-D", data, port=port, via=AS_NOBODY)
        self.databases.append(self.children[-1])
        wait_for("PostgreSQL is ready", lambda: "ready" in read(data / "postmaster.pid").split())
        return service

    def sql(self, statement: str) -> str:
        return self.run("psql", "-qtA", "-c", statement)

    def sql_client(self, stem: str, statement: str, interval: float) -> Service:
        """Repeats a statement on one connection and discards the results."""
        return self.shell(stem, f'while sleep {interval}; do echo "{statement};"; done | psql', silent=True)

    def sshd(self) -> Service:
        """Starts an unprivileged server with one account, `tunnel`, which exists only in the server's mount namespace."""
        name, port = self.unique("gate"), self.port()
        key = self.directory(name) / "host_key"
        self.run(*AS_NOBODY, "ssh-keygen", "-ted25519", "-N", "", "-f", key)
        config = self.write("sshd_config", f"ListenAddress 127.0.0.1:{port}\nHostKey {key}\nPidFile none\n"
                            f"AuthenticationMethods publickey\nKexAlgorithms curve25519-sha256\n"
                            f"AuthorizedKeysFile {self.root}/authorized_keys\n")
        accounts = self.write("accounts", f"tunnel:*:{NOBODY}:{NOBODY}::{self.root}:/bin/false\n")
        via = ("unshare", "--mount", "sh", "-c", f'mount --bind {accounts} /etc/passwd && exec "$@"', "sh", *AS_NOBODY)
        return self.spawn(name, shutil.which("sshd", path=self.env["PATH"]) or "sshd", "-Def", config, port=port, via=via)


Scenario = Callable[[Stage], Diagnosis | None]


class Registry(dict[str, Scenario]):
    """Scenarios by command-line name."""

    def add(self, scenario: Scenario) -> Scenario:
        self[scenario.__name__.replace("_", "-")] = scenario
        return scenario
