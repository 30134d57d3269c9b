#!/usr/bin/env python3
"""`qd vm run --image` with a real Linux kernel: the file system, the command's surroundings, its streams and its exit status.

GUEST names a directory with `vmlinux` (see tests/guest/build). `--full` adds the checks that need a boot each.
"""
import io
import os
import pty
import re
import shutil
import signal
import struct
import subprocess
import sys
import tarfile
import termios
import threading
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib.containerlib import QD, Checks, Registry, build_image, isolate, run, skip, wait_for

KERNEL = os.path.abspath(os.path.join(os.environ.get("GUEST", ""), "vmlinux"))
VM = [QD, "vm", "run", "--kernel", KERNEL]
# Where KVM emulates the kernel, the boot takes longer with more memory.
SMALL = ["--memory", "72M"]
BOOT_SECONDS = 600
CAP_NET_RAW = 1 << 13
ARGUMENTS = ["two words", "", "$(reboot) '\"\n", "--", "init=/x", "é" * 3000]
REPORT = b"""#!/bin/sh
printf '[%s]' "$@"; echo
echo "$(id) $PWD $HOME $(hostname) $(cat /etc/hostname) $FROM_IMAGE $FROM_FLAG"
stat -c '%n %u:%g %a %h %Y %F' /data /data/a /data/b /data/fifo
cat /data/b /data/link; ls /bin/vi /init /launch 2>/dev/null
awk '{printf "%s ", $2} END {print ""}' /proc/mounts; cat /sys/class/net/lo/flags
/data/grep CapEff /proc/self/status
(true & echo $! >/tmp/orphan); while [ -e /proc/$(cat /tmp/orphan) ]; do sleep 0.1; done
sleep 1000 &
echo problem >/dev/stderr
cat
exit 42
"""


def build_app() -> Path:
    """Adds a layer with other owners, links, a whiteout and a file capability to the busybox image."""
    layout = build_image("app", user="app", files={"bin/report": REPORT})
    with tarfile.open("layer.tar", "w") as tar:
        def add(name: str, kind: bytes = tarfile.REGTYPE, mode: int = 0o644, data: bytes = b"", target: str = "") -> None:
            entry = tarfile.TarInfo(name)
            entry.type, entry.mode, entry.size, entry.linkname = kind, mode, len(data), target
            entry.uid, entry.gid, entry.mtime = 12, 34, 1_000_000_000
            if name == "data/grep":
                value = struct.pack("<5I", 0x02000001, CAP_NET_RAW, 0, 0, 0)
                entry.pax_headers = {"SCHILY.xattr.security.capability": value.decode()}
            tar.addfile(entry, io.BytesIO(data))

        add("bin/.wh.vi")
        add("data", tarfile.DIRTYPE, 0o755)
        add("data/a", mode=0o4755, data=b"hello\n")
        add("data/b", tarfile.LNKTYPE, 0o4755, target="data/a")
        add("data/link", tarfile.SYMTYPE, target="/data/a")
        add("data/fifo", tarfile.FIFOTYPE)
        add("data/grep", mode=0o755, data=Path(shutil.which("busybox") or "").read_bytes())
    run("umoci", "raw", "add-layer", "--image", f"{layout}:1", "layer.tar")
    run("umoci", "config", "--image", f"{layout}:1", "--config.entrypoint=report", "--config.workingdir=/new/dir",
        "--config.env=FROM_IMAGE=1", "--config.env=FROM_FLAG=1")
    return layout


def check_pipes(checks: Checks, image: str) -> None:
    """Runs as a user who has only access to /dev/kvm."""
    data = bytes(range(256)) * 20 + b"\x1b]7770;x0001\x07\r\n" + os.urandom(3000)
    home = Path("nobody").absolute()
    home.mkdir(0o700)
    shutil.copy(KERNEL, home)
    (home / "qd").touch()
    os.mknod(home / "kvm", 0o20600, os.stat("/dev/kvm").st_rdev)
    run("chown", "-R", "65534:65534", home)
    run("mount", "--bind", home / "kvm", "/dev/kvm")
    # A copy of the quick build takes a minute on an emulated machine.
    run("mount", "--bind", "-o", "ro", QD, home / "qd")
    result = subprocess.run(
        [home / "qd", "vm", "run", "--kernel", home / "vmlinux", "--image", image, "--plain-http", "--id", "web", "-e", "FROM_FLAG=a b",
         *SMALL, "--", *ARGUMENTS],
        input=data, capture_output=True, timeout=BOOT_SECONDS, user=65534, group=65534, extra_groups=[], env={"HOME": str(home),
        "XDG_RUNTIME_DIR": str(home)})
    run("umount", "/dev/kvm")
    run("umount", "--lazy", home / "qd")
    checks.equal("the command's exit status and standard error", (result.returncode, result.stderr), (42, b"problem\n"))
    checks.check("binary input comes back unchanged", result.stdout.endswith(data), result.stdout[-200:])
    arguments = "".join(f"[{argument}]" for argument in ARGUMENTS) + "\n"
    text = result.stdout[:-len(data)].decode(errors="replace")
    checks.check("arguments arrive verbatim", text.startswith(arguments), text[:200])
    checks.equal("user, environment, files, mounts, loopback and capabilities", text.removeprefix(arguments).splitlines(), [
        "uid=1000(app) gid=1000(app) /new/dir /tmp web web 1 a b",
        "/data 12:34 755 2 1000000000 directory",
        "/data/a 12:34 4755 2 1000000000 regular file",
        "/data/b 12:34 4755 2 1000000000 regular file",
        "/data/fifo 12:34 644 1 1000000000 fifo",
        "hello", "hello",
        "/ /proc /sys /dev /dev/pts /dev/shm ",
        "0x9",
        f"CapEff:\t{CAP_NET_RAW:016x}",
    ])


def check_terminal(checks: Checks, image: str) -> None:
    pid, terminal = pty.fork()
    if pid == 0:
        termios.tcsetwinsize(0, (31, 97))
        os.execv(QD, [*VM, *SMALL, "--image", image])
    screen = bytearray()

    def read() -> None:
        try:
            while chunk := os.read(terminal, 4096):
                screen.extend(chunk)
        except OSError:
            pass

    def expect(text: bytes) -> None:
        wait_for(repr(text), lambda: text in screen or not reader.is_alive(), BOOT_SECONDS)

    reader = threading.Thread(target=read, daemon=True)
    reader.start()
    expect(b"/ # ")
    checks.check("a quiet boot to a prompt", re.search(rb"to kill it\s+BusyBox .*\s+Enter .*\s+/ # ", screen), screen)
    os.write(terminal, b"tty; stty size; sh -c 'trap \"stty size\" WINCH; echo RE''ADY; sleep 1000 & while :; do wait; done'\r")
    expect(b"READY")
    checks.check("the console is a terminal of the same size", b"/dev/ttyS0\r\n31 97\r\n" in screen, screen)
    screen.clear()
    termios.tcsetwinsize(terminal, (43, 301))
    expect(b"43 301")
    checks.equal("a new size arrives with SIGWINCH, and nothing is typed", bytes(screen).strip(), b"43 301")
    screen.clear()
    os.write(terminal, b"\x03")
    expect(b"/ # ")
    os.write(terminal, b"seq 1000; exit 7\r")
    reader.join(BOOT_SECONDS)
    checks.equal("Ctrl-C works, and the shell's status is qd's", os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]), 7)
    checks.check("the last output is complete", screen.endswith(b"999\r\n1000\r\n\x1b]7770;x0007\x07"), screen[-100:])


def check_failure(checks: Checks, what: str, arguments: list[str], status: int, text: str) -> None:
    result = run(*VM, *arguments, check=False, seconds=BOOT_SECONDS)
    checks.check(what, (result.returncode, result.stdout) == (status, "") and text in result.stderr, result)


def check_signal(checks: Checks, image: str) -> None:
    script = "trap 'echo bye; exit 9' TERM; echo ready; while :; do sleep 1; done"
    command = [*VM, *SMALL, "--image", image, "--", "sh", "-c", script]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout
        process.stdout.readline()
        process.send_signal(signal.SIGTERM)
        checks.equal("SIGTERM reaches the command", (process.stdout.read(), process.wait()), (b"bye\n", 9))


def check_pane(checks: Checks, image: str) -> None:
    def tmux(*arguments: str) -> str:
        return run("tmux", "-S", "tmux.sock", *arguments).stdout

    def expect(text: str) -> None:
        wait_for(text, lambda: text in tmux("capture-pane", "-p"), BOOT_SECONDS)

    tmux("new-session", "-d", "-x", "160", "-y", "45", QD, "--layout", "single")
    expect("host> ")
    tmux("send-keys", f"echo piped | qd vm run --kernel {KERNEL} --image {image} -- tr a-z A-Z", "Enter")
    expect("PIPED")
    tmux("send-keys", f"qd vm run --kernel {KERNEL} --image {image}", "Enter")
    expect("/ # ")
    tmux("send-keys", "exit 3", "Enter")
    expect("ended")
    checks.check("a pane shows the exit status", "ended: exit status 3" in tmux("capture-pane", "-p"), tmux("capture-pane", "-p"))


def main() -> None:
    if not os.path.isfile(KERNEL) or not os.access("/dev/kvm", os.W_OK):
        skip("needs /dev/kvm, and GUEST must name a directory with `vmlinux`")
    os.environ["GUEST"] = os.path.dirname(KERNEL)
    isolate("umoci", "skopeo", "docker-registry", "busybox", "tmux")
    checks = Checks()
    busybox = f"oci:{build_image('busybox')}:1"
    check_pipes(checks, Registry().push(build_app()))
    check_terminal(checks, busybox)
    check_failure(checks, "too little memory", ["--image", busybox, "--memory", "32M"], 2, "use --memory")
    check_failure(checks, "an unknown user", ["--image", busybox, "--user", "nobody9"], 1, "nobody9")
    check_failure(checks, "no command", ["--image", busybox, "--entrypoint", ""], 1, "no command")
    check_failure(checks, "a missing image", ["--image", "oci:absent:1"], 1, "absent")
    check_failure(checks, "an initrd as well", ["--image", busybox, "--initrd", KERNEL], 2, "--initrd")
    check_failure(checks, "a command without an image", ["--", "sh"], 2, "--image")
    run("mount", "-t", "tmpfs", "tmpfs", "/boot", check=False)
    result = run(QD, "vm", "run", "--image", busybox, check=False)
    checks.check("no kernel: advice instead of the demo", result.returncode == 1 and "apt install" in result.stderr, result)
    if "--full" in sys.argv:
        small = [*SMALL, "--image", busybox, "--"]
        check_failure(checks, "a missing command", [*small, "nope"], 127, "cannot run nope: not found")
        check_failure(checks, "a file that is not executable", [*small, "/etc/passwd"], 126, "permission denied")
        check_failure(checks, "death by a signal", [*small, "sh", "-c", "kill -SEGV $$"], 139, "")
        check_failure(checks, "a guest that resets", [*small, "reboot", "-f"], 125, "without an exit status")
        check_signal(checks, busybox)
        check_pane(checks, busybox)
        large = f"oci:{build_image('large', shell=False, files={'data': bytes(24 << 20)})}:1"
        minimum = run(*VM, "--image", large, "-m", "64", check=False).stderr.partition("use --memory ")[2].split()[0]
        check_failure(checks, "a large image boots in the least memory", ["--image", large, "-m", minimum, "--", "sleep", "0"], 0, "")
    checks.finish("vm images")


if __name__ == "__main__":
    main()
