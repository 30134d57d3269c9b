"""Helpers for the VM scripts: a VM's API, its serial console, and its memory map."""
import atexit, http.client, json, os, re, shutil, socket, subprocess, sys, threading, time
from real.lib.session import QD, enter_home, until

HERE = os.path.dirname(os.path.abspath(__file__))
GUEST = os.path.abspath(os.environ.get("GUEST", ""))
# For hosts whose KVM emulates ring 0; harmless elsewhere.
ARGS = ("console=ttyS0 reboot=k panic=-1 mitigations=off nopti noxsave nokaslr "
        "clearcpuid=popcnt,cx16,rdtscp,smap,invpcid,pcid,erms,fsrm,rdrand,rdseed quiet")


def skip(reason):
    print(f"skipped: {reason}")
    sys.exit(0)


def ready():
    """Checks the prerequisites, then moves into a new network namespace with `tap0` and a temporary directory with the guest."""
    if not os.path.exists(QD):
        sys.exit(f"there is no {QD}: cargo build --release")
    if not all(os.path.exists(f"{GUEST}/{f}") for f in ("vmlinux", "initrd.cpio")):
        skip("GUEST names no directory with `vmlinux` (virtio-mmio, ext4, vsock) and a busybox `initrd.cpio` that prints GUEST-READY")
    if os.geteuid() != 0 or not os.access("/dev/kvm", os.W_OK):
        skip("needs root for a tap, and /dev/kvm")
    missing = [p for p in ("ip", "cc", "mkfs.ext4", "debugfs", "unshare", "ping", "tmux", "curl", "cpio") if not shutil.which(p)]
    if missing:
        skip(f"not installed: {', '.join(missing)}")
    if not os.environ.get("IN_NETWORK"):
        os.environ["IN_NETWORK"] = "1"
        os.execvp("unshare", ["unshare", "-n", sys.executable, *sys.argv])
    home = enter_home()
    os.symlink(QD, "firecracker")
    for name in ("vmlinux", "initrd.cpio"):
        shutil.copy(f"{GUEST}/{name}", name)
    run("ip link set lo up && ip tuntap add tap0 mode tap && ip addr add 10.0.0.1/24 dev tap0 && ip link set tap0 up", check=True)
    return home


def run(command, **more):
    return subprocess.run(command, shell=True, capture_output=True, text=True, **more)


class Count:
    """Counts checks and prints those that fail."""

    def __init__(self):
        self.good, self.bad = 0, []

    def check(self, what, holds, more=""):
        if holds:
            self.good += 1
            print(f"  {what} {more}".rstrip(), flush=True)
        else:
            self.bad.append(what)
            print(f"WRONG: {what} {more}", flush=True)

    def end(self, name):
        print(f"{name}: {self.good} of {self.good + len(self.bad)}")
        sys.exit(1 if self.bad else 0)


class Machine:
    """A process whose standard input and output are a VM's console, and that VM's API socket.

    By default it is a new `firecracker` process that waits for requests.
    """

    count = 0

    def __init__(self, command=None, api_sock=None, wrapper=(), flags=()):
        Machine.count += 1
        self.api_sock = api_sock or f"api{Machine.count}.sock"
        command = command or [*wrapper, "./firecracker", "--api-sock", self.api_sock, *flags]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        atexit.register(self.kill)
        self.first_byte = None
        self.text, self.news, self.marks = "", threading.Condition(), 0
        threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        while data := os.read(self.process.stdout.fileno(), 65536):
            self.first_byte = self.first_byte or time.perf_counter()
            with self.news:
                self.text += data.decode(errors="replace")
                self.news.notify_all()
        with self.news:
            self.text += "\n[closed]\n"
            self.news.notify_all()

    def expect(self, pattern, seconds=300):
        """Waits for a pattern. Returns the output before it, and the match."""
        end = time.time() + seconds
        with self.news:
            while not (m := re.search(pattern, self.text)):
                if "[closed]" in self.text or not self.news.wait(max(0, end - time.time())):
                    sys.exit(f"no `{pattern}` in:\n{self.text[-3000:]}")
            before, self.text = self.text[:m.start()], self.text[m.end():]
            return before, m

    def send(self, text):
        self.process.stdin.write(text.encode())
        self.process.stdin.flush()

    def shell(self):
        """Waits for the guest's prompt and takes a shell that neither echoes nor edits lines."""
        self.expect("GUEST-READY")
        self.expect("[#$] ")
        # What is typed before the loop reads would be the line editor's. (`cat | sh` would not do: a splice from a terminal keeps
        # the pipe locked until the next line comes.)
        self.send("stty -echo; echo NEW''SHELL; while IFS= read -r l; do eval \"$l\"; done\n")
        self.expect("NEWSHELL")

    def sh(self, command, seconds=300):
        """Runs a command in the guest's shell: its status and what it printed."""
        self.marks += 1
        self.send(f"{command}; echo END-$?-{self.marks}\n")
        before, m = self.expect(rf"END-(\d+)-{self.marks}\r?\n", seconds)
        return int(m[1]), before.replace("\r", "").strip()

    def request(self, method, path, **body):
        """Returns the status and JSON body of the response."""
        client = http.client.HTTPConnection("localhost")
        with socket.socket(socket.AF_UNIX) as client.sock:
            until(lambda: client.sock.connect_ex(self.api_sock) == 0)
            client.sock.settimeout(300)
            client.request(method, path, json.dumps(body) if body else None)
            answer = client.getresponse()
            return answer.status, json.loads(answer.read() or "null")

    def api(self, method, path, **body):
        """The JSON of a request that must succeed."""
        status, answer = self.request(method, path, **body)
        assert status < 300, (path, answer)
        return answer

    def kill(self):
        self.process.kill()
        self.process.wait()


def extract_demo_guest():
    """Writes the built-in guest's image to the file `demo`."""
    demo = Machine([QD, "vm", "demo"], "run/quarterdeck/vm/demo.sock")
    demo.expect("demo> ")
    shutil.copyfile(demo.api("GET", "/vm/config")["boot-source"]["kernel_image_path"], "demo")
    demo.send("halt\r")
    demo.process.wait()


def resident(pid, guest_mib=96):
    """MiB by smaps: RSS of guest memory (the mappings of that size), RSS of all else, and the anonymous part of the latter."""
    guest = other = anonymous = 0
    for line in open(f"/proc/{pid}/smaps"):
        key, value = line.split()[:2]
        if key == "Size:":
            is_guest = int(value) == guest_mib << 10
        elif key == "Rss:" and is_guest:
            guest += int(value)
        elif key == "Rss:":
            other += int(value)
        elif key == "Anonymous:" and not is_guest:
            anonymous += int(value)
    return guest / 1024, other / 1024, anonymous / 1024


def config(**more):
    """Writes and returns `vm.json`: the Linux guest with 96 MiB, and further sections."""
    sections = {
        "boot-source": {"kernel_image_path": "vmlinux", "initrd_path": "initrd.cpio", "boot_args": ARGS},
        "machine-config": {"vcpu_count": 1, "mem_size_mib": 96, "track_dirty_pages": True},
        **{k.replace("_", "-"): v for k, v in more.items()},
    }
    with open("vm.json", "w") as file:
        json.dump(sections, file)
    return sections
