#!/usr/bin/env python3
"""A Linux guest in a pane of the release binary: disk, network, vsock, entropy, MMDS, balloon, rate limits, snapshots.

Usage: GUEST=DIR tests/real/vm/vm_linux.py [DOWNLOAD_MIB]   (as root; DIR has `vmlinux` and `initrd.cpio`)
"""
import atexit, ctypes, fcntl, hashlib, http.server, json, os, random, select, socket, struct, subprocess, sys, threading, time, zlib
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.vm import vmlib
from real.lib.session import QD, Session, qd, until
from real.vm.vmlib import Count, Machine, config, resident, run

tmp, c, sessions = vmlib.ready(), Count(), ExitStack()
atexit.register(sessions.close)


def attach(pane, how):
    """Types into the pane of a guest that boots, then joins the same console for the scripted rest."""
    pane.wait("GUEST-READY(?s:.*)# ", 600)
    pane.type("echo $((6 * 7)) on $(uname)")
    c.check(f"booted in a pane {how}, and a typed command runs", pane.wait("42 on Linux"))
    machine = Machine([QD, "vm", "console", "linux"], qd("vm", "api", "--name", "linux").strip())
    machine.shell()
    return machine


# A disk with a file whose sum is known, and the guest's test programs.
os.mkdir(f"{tmp}/root")
data = random.Random(1).randbytes(3 << 20)
sha = lambda b: hashlib.sha256(b).hexdigest()
open(f"{tmp}/root/file", "wb").write(data)
for program in ("vsock", "download"):
    run(f"cc -O2 -static -o root/{program} {vmlib.HERE}/{program}.c", check=True)
made = run(f"cpio -idD root < initrd.cpio && mkfs.ext4 -q -d {tmp}/root {tmp}/disk 64M")
assert made.returncode == 0, made.stderr

download_mib = int(sys.argv[1]) if len(sys.argv) > 1 else 100
big = random.Random(2).randbytes(download_mib << 20)


class Web(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = big[: int(self.path[1:]) << 20]
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


web = http.server.ThreadingHTTPServer(("10.0.0.1", 8000), Web)
threading.Thread(target=web.serve_forever, daemon=True).start()

devices = dict(
    drives=[{"drive_id": "disk", "is_root_device": False, "path_on_host": f"{tmp}/disk", "cache_type": "Writeback"}],
    network_interfaces=[{"iface_id": "eth0", "host_dev_name": "tap0", "guest_mac": "06:00:0a:00:00:02"}],
    vsock={"guest_cid": 3, "uds_path": f"{tmp}/v"},
    entropy={},
    balloon={"amount_mib": 0, "deflate_on_oom": True, "stats_polling_interval_s": 1},
    mmds_config={"network_interfaces": ["eth0"], "version": "V1"},
)
config(**devices)
pane = sessions.enter_context(Session())
pane.type("qd vm run --config-file vm.json --id linux --direction down")
m = attach(pane, "from --config-file")
copied = m.sh("mount /dev/vda /mnt && busybox cp /mnt/vsock /mnt/download /tmp/ && umount /mnt")
assert copied[0] == 0, copied

# The network.
m.sh("ip addr add 10.0.0.2/24 dev eth0; ip link set eth0 up; ip route add 169.254.169.254 dev eth0")
c.check("the guest pings the host", " 0% packet loss" in m.sh("ping -c 3 10.0.0.1")[1])
c.check("the host pings the guest", run("ping -c 3 -i 0.2 10.0.0.2").returncode == 0)
begin = time.time()
output = m.sh(f"/tmp/download /{download_mib}", 2400)[1]
c.check(f"{download_mib} MiB over HTTP arrive intact", output == f"{len(big)} {zlib.crc32(big)}", f"{download_mib / (time.time() - begin):.1f} MiB/s")

# Entropy, MMDS.
c.check("/dev/hwrng gives bytes", m.sh("dd if=/dev/hwrng bs=64 count=4 2>/dev/null | wc -c")[1] == "256")
m.api("PUT", "/mmds", latest={"meta-data": {"ami-id": "ami-7", "net": {"a": "b"}}})
get = lambda path: m.sh(f"wget -q -O - http://169.254.169.254/latest/{path}")
c.check("MMDS answers V1", get("meta-data/ami-id") == (0, "ami-7") and get("meta-data/")[1] == "ami-id\nnet/")
c.check("MMDS rejects an unknown path", get("none")[0] != 0)

# vsock, both ways.
listener = socket.socket(socket.AF_UNIX)
listener.bind(f"{tmp}/v_99")
listener.listen()


def host():
    s = listener.accept()[0]
    while b := s.recv(65536):
        s.sendall(b.swapcase())
    s.close()


threading.Thread(target=host, daemon=True).start()
c.check("vsock from the guest", m.sh("echo Hello | /tmp/vsock connect 99") == (0, "hELLO"))
m.sh("/tmp/vsock listen 52 > /tmp/log & true")
m.sh("while ! grep listening /tmp/log >/dev/null; do sleep 0.1; done")
s = socket.socket(socket.AF_UNIX)
s.connect(f"{tmp}/v")
s.sendall(b"CONNECT 52\n")
f = s.makefile("rb")
c.check("vsock from the host is accepted", f.readline().startswith(b"OK "))


def feed():
    s.sendall(data[: 2 << 20])
    s.shutdown(socket.SHUT_WR)


threading.Thread(target=feed, daemon=True).start()
c.check("2 MiB come back over vsock, and the end", f.read() == data[: 2 << 20])

# The balloon.
total = lambda: int(m.sh("head -2 /proc/meminfo | tail -1")[1].split()[1])
statistics = lambda: m.api("GET", "/balloon/statistics")
before, guest = total(), resident(pane.pid)[0]
m.api("PATCH", "/balloon", amount_mib=40)
inflated = until(lambda: statistics()["actual_mib"] == 40)
c.check("the balloon inflates", inflated and before - total() > 30 << 10, f"resident {guest:.0f} -> {resident(pane.pid)[0]:.0f} MiB")
c.check("it reports statistics", statistics().get("total_memory", 0) > 50 << 20)
c.check("the sidebar shows it", pane.wait("40 MiB, target 40 MiB"))
m.api("PATCH", "/balloon", amount_mib=0)
c.check("it deflates", until(lambda: statistics()["actual_mib"] == 0) and before - total() < 4 << 10)

# Rate limits, over 10 s in the middle of a longer transfer. The rate is one that an emulated ring 0 keeps up with.
RATE = 64 << 10
run("ip link set tap0 gso_max_size 8192", check=True)  # Frames of 64 KiB would be a tenth of the measurement each.
pane.keys("C-Space", "z")
for path, device, key, group, counter, command in [
    ("/network-interfaces/eth0", {"iface_id": "eth0"}, "rx_rate_limiter", "net", "rx_bytes_count", "/tmp/download /1"),
    ("/drives/disk", {"drive_id": "disk"}, "rate_limiter", "block", "read_bytes", "dd if=/dev/vda of=/dev/null bs=8k count=128 iflag=direct"),
]:
    sample = lambda: (m.api("GET", "/qd/state")["metrics"][group][counter], time.monotonic())
    m.api("PATCH", path, **device, **{key: {"bandwidth": {"size": RATE, "refill_time": 1000}}})
    start = sample()[0]
    m.send(command + "\n")
    until(lambda: sample()[0] > start + 3 * RATE)
    first = sample()
    time.sleep(10)
    last, screen = sample(), pane.screen()
    share = (last[0] - first[0]) / (last[1] - first[1]) / RATE
    c.check(f"{group}: the rate is held within 5 % over 10 s", abs(share - 1) < 0.05, f"{share:.1%} of the limit")
    m.api("PATCH", path, **device, **{key: {"bandwidth": {"size": 0, "refill_time": 0}}})
    m.sh("true")
c.check("the sidebar shows load, dirty rate, limits and interrupts", all(w in screen for w in ("load", "dirty", "limit", "throttled", "interrupts")))


def snapshot(machine, name, kind="Full"):
    machine.api("PATCH", "/vm", state="Paused")
    machine.api("PUT", "/snapshot/create", snapshot_type=kind, snapshot_path=f"{name}.state", mem_file_path=f"{name}.mem")


def memory_hash(name):
    return sha(open(f"{name}.mem", "rb").read())


def serve_page_faults(listener, served):
    """A page fault handler that speaks Firecracker's protocol; it ends with the VM's connection."""
    UFFDIO_COPY, PAGEFAULT = 0xC028AA03, 0x12
    connection = listener.accept()[0]
    text, (uffd,), *_ = socket.recv_fds(connection, 4096, 1)
    base = json.loads(text)[0]["base_host_virt_addr"]
    memory = ctypes.create_string_buffer(open("diff.mem", "rb").read())
    while connection not in select.select([uffd, connection], [], [])[0]:
        try:
            event, address = struct.unpack("B15xQ8x", os.read(uffd, 32))
            if event == PAGEFAULT:
                page = address & ~4095
                fcntl.ioctl(uffd, UFFDIO_COPY, struct.pack("5Q", page, ctypes.addressof(memory) + page - base, 4096, 0, 0))
                served.append(page)
        except (BlockingIOError, FileExistsError, ProcessLookupError):
            pass


# Snapshots at the prompt, with all devices, restored in other processes.
m.sh("echo kept > /tmp/note")
qd("vm", "snapshot", "saved")
snapshot(m, "full")
m.api("PATCH", "/vm", state="Resumed")
m.sh("echo changed > /tmp/note; dd if=/dev/vda of=/tmp/noise bs=1M count=1; /tmp/download /1")
noise = m.sh("sha256sum /tmp/noise")
os.link("full.mem", "diff.mem")
snapshot(m, "diff", "Diff")
snapshot(m, "reference")
c.check("full + diff has the hash of a full snapshot", memory_hash("diff") == memory_hash("reference") != memory_hash("full"))
sessions.close()
served = []
threading.Thread(target=serve_page_faults, args=(socket.create_server("uffd", family=socket.AF_UNIX), served), daemon=True).start()
for name, kind, path, note in (("full", "File", "full.mem", "kept"), ("diff", "File", "diff.mem", "changed"), ("diff", "Uffd", "uffd", "changed")):
    m = Machine()
    m.api("PUT", "/snapshot/load", snapshot_path=f"{name}.state", mem_backend={"backend_type": kind, "backend_path": path})
    if path == "diff.mem":
        snapshot(m, "restored")
        pages = lambda name: iter(lambda file=open(name, "rb"): file.read(4096), b"")
        changed = {hex(i << 12): a[32:] == b[32:] for i, (a, b) in enumerate(zip(pages("restored.mem"), pages("reference.mem"))) if a != b}
        # A restore writes a new generation ID, and KVM updates kvmclock's two records. Each begins a page and has 32 bytes at most.
        c.check("restored memory is identical but for the generation ID and kvmclock",
                "0xf0000" in changed and len(changed) <= 3 and all(changed.values()), list(changed))
    m.api("PATCH", "/vm", state="Resumed")
    c.check(f"{name} snapshot by {kind}: the prompt answers in a new process", m.sh("cat /tmp/note") == (0, note))
    c.check("  its network works", m.sh("ping -c 1 10.0.0.1")[0] == 0)
    c.check("  its disk works", m.sh("mount -r /dev/vda /mnt && head -c 99999 /mnt/file | sha256sum")[1].startswith(sha(data[:99999])))
    if name == "diff":
        c.check("  what was written between the snapshots is intact", m.sh("sha256sum /tmp/noise") == noise)
    m.kill()
c.check("the handler served the pages", len(served) > 500, len(served))

disk = sha(open("disk", "rb").read())
clones = []
for i in range(20):
    run(f"ip tuntap add clone{i} mode tap", check=True)
    clones.append(Machine([QD, "vm", "restore", "saved", "--id", f"clone{i}", "--net", f"clone{i}"]))
    clones[i].sh(f"echo {i} >> /tmp/note; dd if=/tmp/note of=/dev/vda conv=fsync")
answers = [clone.sh("dd if=/dev/vda count=1 iflag=direct 2>/dev/null | head -2")[1] for clone in clones]
c.check("20 clones run at once, each with its own memory and drive",
        answers == [f"kept\n{i}" for i in range(20)] and qd("vm", "ls").count("running") == 20 and disk == sha(open("disk", "rb").read()))
for clone in clones:
    clone.kill()

# The requests of Firecracker's getting-started guide, by curl: an ext4 root, and MMDS V2.
pane = sessions.enter_context(Session())
pane.type("qd vm run --api-sock fc.sock --id linux --direction down")
until(lambda: os.path.exists("fc.sock"))
for path, body in [
    ("logger", {"log_path": "./fc.log", "level": "Debug", "show_level": True, "show_log_origin": True}),
    ("boot-source", {"kernel_image_path": "./vmlinux", "boot_args": f"{vmlib.ARGS} init=/init -- argument"}),
    ("drives/rootfs", {"drive_id": "rootfs", "path_on_host": "./disk", "is_root_device": True, "is_read_only": False}),
    ("network-interfaces/eth0", devices["network_interfaces"][0]),
    ("mmds/config", {"network_interfaces": ["eth0"], "version": "V2"}),
    ("actions", {"action_type": "InstanceStart"}),
]:
    subprocess.run(["curl", "-sS", "--fail-with-body", "-X", "PUT", "--unix-socket", "fc.sock", "--data", json.dumps(body), f"http://localhost/{path}"], check=True)
m = attach(pane, "by curl")
c.check("the log has the requests", "/actions" in open("fc.log").read())
c.check("the ext4 root is read intact", " / ext4 rw" in m.sh("cat /proc/mounts")[1] and m.sh("sha256sum /file")[1].startswith(sha(data)))
m.sh("dd if=/file of=/copy bs=1M count=2; mount -o remount,ro /")
run("debugfs -R 'dump /copy copy' disk")
c.check("what is written to it is intact on the host", open("copy", "rb").read() == data[: 2 << 20])
c.check("the file system is clean", run("e2fsck -fn disk").returncode == 0)
m.api("PUT", "/mmds", a="b")
m.sh("ip addr add 10.0.0.2/24 dev eth0; ip link set eth0 up; ip route add 169.254.169.254 dev eth0")
ask = lambda text: m.sh(f"printf '{text}' | nc 169.254.169.254 80")[1]
c.check("MMDS V2 wants a token", "401" in ask("GET /a HTTP/1.0\\r\\n\\r\\n"))
token = ask("PUT /latest/api/token HTTP/1.0\\r\\nX-metadata-token-ttl-seconds: 60\\r\\n\\r\\n").split()[-1]
c.check("MMDS V2 answers with one", ask(f"GET /a HTTP/1.0\\r\\nX-metadata-token: {token}\\r\\n\\r\\n").endswith("\nb"))
m.send("reboot -f\n")
c.check("a reboot ends the machine", pane.wait("the guest reset the machine"))
c.end("vm_linux")
