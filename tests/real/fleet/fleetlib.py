"""Hosts with real sshd, each in network, mount, PID and UTS namespaces of its own, within those of the calling script."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from real.lib import session

WORK = Path("/run/fleet")
USER, UID = "ops", 4242
HOME = f"/home/{USER}"
CONFIG = WORK / "local/.ssh/config"


def shell(command: str) -> str:
    return subprocess.run(["sh", "-ec", command], check=True, stdout=subprocess.PIPE, text=True).stdout


def enter() -> None:
    """Continues in new namespaces, as a root whose home has ssh's configuration. Everything there ends with this process."""
    if os.getpid() != 1:
        # Its own PID 1 reaps the shared connections of ssh.
        os.execvp("unshare", ["unshare", "-mnpf", "--mount-proc", "--kill-child", sys.executable, *sys.argv])
    if child := os.fork():
        while (ended := os.wait())[0] != child:
            pass
        os._exit(os.waitstatus_to_exitcode(ended[1]))
    shell(f"mount -t tmpfs -o mode=755 none /run; mkdir -p /run/sshd {WORK}/bin {WORK}/local/.ssh; mkdir -m 700 {WORK}/run")
    for name in ("qd", "qd-collector"):
        shell(f"touch {WORK}/bin/{name}; mount --bind '{Path(session.QD).with_name(name)}' {WORK}/bin/{name}")
    session.QD = str(WORK / "bin/qd")
    os.chdir(WORK)
    users = [line for line in Path("/etc/passwd").read_text().splitlines() if line.split(":")[0] not in ("root", USER)]
    users += [f"root:x:0:0::{WORK}/local:/bin/sh", f"{USER}:x:{UID}:{UID}::{HOME}:/bin/sh"]
    Path("passwd").write_text("\n".join(users) + "\n")
    Path("shadow").write_text(f"root:*:::::::\n{USER}:*:::::::\n")
    shell("""mount --bind passwd /etc/passwd; mount --bind shadow /etc/shadow
        ssh-keygen -qt ed25519 -N '' -f host; ssh-keygen -qt ed25519 -N '' -f local/.ssh/id_ed25519; cp local/.ssh/id_ed25519.pub keys
        echo "10.77.*,10.78.* $(cat host.pub)" >local/.ssh/known_hosts; mkdir -p xdg/quarterdeck; touch xdg/quarterdeck/greeted
        ip link set lo up; ip link add br0 type bridge; ip addr add 10.77.0.1/16 dev br0; ip link set br0 up""")
    CONFIG.write_text(f"User {USER}\n")
    for name in ("SSH_AUTH_SOCK", "SSH_ASKPASS", "QD_SESSION", "TMUX"):
        os.environ.pop(name, None)
    os.environ.update(HOME=f"{WORK}/local", XDG_RUNTIME_DIR=f"{WORK}/run", XDG_CONFIG_HOME=f"{WORK}/xdg", XDG_STATE_HOME=f"{WORK}/xdg",
                      QD_TEST_MACHINE=str(WORK), SHELL="/bin/sh", LANG="C.UTF-8", TZ="UTC", PATH=f"{WORK}/bin:{os.environ['PATH']}")


def declare(name: str, address: str, options: str = "") -> None:
    """Adds a host to ssh's configuration."""
    with CONFIG.open("a") as config:
        config.write(f"Host {name}\nHostName {address}\n{options}\n")


class Host:
    """`setup` runs as its root before sshd. A host with a `gate` can be reached only from that one."""

    count = 0

    def __init__(self, name: str, setup: str = "", sshd: str = "", ssh: str = "", gate: "Host | None" = None) -> None:
        Host.count += 1
        self.name, self.log, number = name, WORK / f"{name}.sshd", Host.count
        self.address = f"10.78.{number}.2" if gate else f"10.77.{number}.2"
        shell(f"ip netns add {name}; ip link add v{number} type veth peer eth0 netns {name}")
        if gate:
            shell(f"ip link set v{number} netns {gate.name} up; ip -n {gate.name} addr add 10.78.{number}.1/24 dev v{number}")
        else:
            shell(f"ip link set v{number} master br0 up")
        declare(name, self.address, ssh + (f"\nProxyJump {gate.name}" if gate else ""))
        Path(f"{name}.conf").write_text(f"{sshd}\nHostKey {WORK}/host\nAuthorizedKeysFile {WORK}/keys\nStrictModes no\nPidFile none\n"
                                        "PasswordAuthentication no\nKbdInteractiveAuthentication no\nSetEnv PATH=/usr/bin:/bin\n")
        start = f"""hostname {name}; ip link set lo up; ip addr add {self.address}/{24 if gate else 16} dev eth0; ip link set eth0 up
            for path in /home /var/log /tmp /srv; do mount -t tmpfs none $path; done; install -do {UID} {HOME}
            {setup}
            {shutil.which("sshd")} -Df {WORK}/{name}.conf -E {self.log} &
            while sleep 1000; do :; done"""
        command = ["nsenter", f"--net=/run/netns/{name}", "unshare", "-mupf", "--mount-proc", "--kill-child", "sh", "-ec", start]
        self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)

    def wait(self) -> None:
        assert session.until(lambda: self.log.exists() and "Server listening" in self.log.read_text()), f"no sshd on {self.name}"

    def command(self, script: str, is_root: bool = True) -> list[str]:
        """Returns the command that runs a script there without ssh."""
        first = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split()[0]
        user = [] if is_root else ["-S", str(UID), "-G", str(UID)]
        return ["nsenter", "-t", first, "-m", "-n", "-u", "-p", *user, "sh", "-ec", script]

    def run(self, script: str) -> str:
        return subprocess.run(self.command(script), check=True, stdout=subprocess.PIPE, text=True).stdout

    def start(self, script: str) -> None:
        """Starts a service of the user."""
        subprocess.Popen(self.command(script, False), stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)

    def logins(self) -> int:
        return self.log.read_text().count("Accepted ")

    def collectors(self) -> int:
        return self.run("cat /proc/[0-9]*/comm 2>/dev/null || true").count("collector-")


def close_connections() -> None:
    """Ends the shared connections, so that the next command logs in again."""
    for socket in (WORK / "run/quarterdeck/ssh").glob("[0-9a-f]" * 20):
        subprocess.run(["ssh", "-S", socket, "-O", "exit", "any"], capture_output=True, check=False)


def fleet(*arguments: str, status: int = 0) -> "subprocess.CompletedProcess[str]":
    """Runs `qd fleet` without a terminal."""
    done = subprocess.run([session.QD, "fleet", *arguments], stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    assert done.returncode == status, f"{arguments} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done


def skewed_clock() -> str:
    """Returns the option of sshd that puts the clock of its logins five minutes ahead."""
    library = next(Path("/usr/lib").glob("*/faketime/libfaketime.so.1"))
    return f"SetEnv PATH=/usr/bin:/bin LD_PRELOAD={library} FAKETIME=+5m FAKETIME_DONT_FAKE_MONOTONIC=1"


def start_incidents(full: list[Host], leaking: Host | None, refused: Host) -> None:
    """Stages full disks, a process at its limit of open files, and a service whose database does not listen."""
    for each in full:
        each.run(f"mkdir /srv/data; mount -t tmpfs -o size=16m,uid={UID} none /srv/data")
        each.start("exec 3>/srv/data/export.csv; head -c 20000000 /dev/zero >&3 2>/dev/null || true; exec sleep 9999")
    leak = "import os, time\ntry:\n    while True: os.open('/dev/null', 0)\nexcept OSError: time.sleep(9999)"
    retry = ("import socket, time\nwhile True:\n    try: socket.create_connection(('127.0.0.1', 5432))\n"
             "    except OSError as e: print(time.strftime('%FT%TZ', time.gmtime()), 'ERROR cannot connect to 127.0.0.1:5432:', e)\n"
             "    time.sleep(0.2)")
    for host, name, code in ((leaking, "uploader", leak), (refused, "checkout", retry)):
        if host is None:
            continue
        (WORK / f"{name}.py").write_text(code)
        host.run(f"ln -s /usr/bin/python3 /srv/{name}; install -o {UID} /dev/null /var/log/{name}.log")
        host.start(f"ulimit -n 256; exec /srv/{name} -u {WORK}/{name}.py >>/var/log/{name}.log 2>&1")
