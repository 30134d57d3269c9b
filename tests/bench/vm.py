#!/usr/bin/env python3
"""What a VM of the release binary costs, in turns with `qemu -M microvm -accel kvm` on the same images.

Usage: GUEST=DIR tests/bench/vm.py [latency] [linux] [idle]   (as root; DIR has `vmlinux` and `initrd.cpio`)
FIRECRACKER=PATH adds that binary as a peer.
"""
import os, resource, shutil, sys, time
from statistics import median

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), ".."))
from real.vm import vmlib
from real.lib.session import Session, cpu_seconds, qd, until
from real.vm.vmlib import Machine, config, resident

vmlib.ready()
API_PEERS = {"qd": "./firecracker"} | ({"firecracker": os.environ["FIRECRACKER"]} if "FIRECRACKER" in os.environ else {})


def commands(**sections):
    """For each VMM, the command that boots this configuration."""
    boot = config(drives=[], machine_config={"vcpu_count": 1, "mem_size_mib": 96}, **sections)["boot-source"]
    found = {name: [path, "--no-api", "--level", "Off", "--config-file", "vm.json"] for name, path in API_PEERS.items()}
    if shutil.which("qemu-system-x86_64"):
        found["qemu"] = ["qemu-system-x86_64", "-M", "microvm,acpi=off,pit=on,pic=on,rtc=on,isa-serial=on", "-accel", "kvm", "-m", "96",
                         "-cpu", "host", "-nodefaults", "-no-user-config", "-display", "none", "-serial", "stdio", "-kernel", boot["kernel_image_path"],
                         "-initrd", boot["initrd_path"], "-append", boot["boot_args"]]
    return found


def compare(peers, rounds, measure, line):
    """Measures the peers in turns and prints the medians of each."""
    runs = [{name: measure(peer) for name, peer in peers.items()} for _ in range(rounds)]
    for name in peers:
        print(f"{name:12}", line.format(*map(median, zip(*(run[name] for run in runs)))), f"(median of {rounds})", flush=True)


def latency():
    def waiting(binary):
        vmlib.run("rm -f api.sock")
        m = Machine([binary, "--api-sock", "api.sock", "--level", "Off"], "api.sock")
        m.api("GET", "/")
        return m

    def start_and_restore(binary):
        m, files = waiting(binary), {"snapshot_path": "state", "mem_file_path": "memory"}
        m.api("PUT", "/boot-source", kernel_image_path="demo")
        begin = time.perf_counter()
        m.api("PUT", "/actions", action_type="InstanceStart")
        m.expect("demo> ")
        start = m.first_byte - begin
        m.api("PATCH", "/vm", state="Paused")
        m.api("PUT", "/snapshot/create", **files)
        m.kill()
        m = waiting(binary)
        begin = time.perf_counter()
        m.api("PUT", "/snapshot/load", resume_vm=True, **files)
        restore = time.perf_counter() - begin
        m.kill()
        return start * 1e3, restore * 1e3

    def spawn(command):
        begin, m = time.perf_counter(), Machine(command)
        m.expect("Linux version")
        m.kill()
        return [(m.first_byte - begin) * 1e3]

    vmlib.extract_demo_guest()
    compare(API_PEERS, 15, start_and_restore, "demo guest, 128 MiB: InstanceStart to first byte {:.1f} ms, snapshot load and resume {:.1f} ms")
    early = config()["boot-source"] | {"boot_args": vmlib.ARGS.replace("quiet", "earlyprintk=serial")}
    compare(commands(boot_source=early), 7, spawn, "Linux with earlyprintk: process start to first byte {:.1f} ms")


def linux():
    def boot(command):
        begin, m = time.perf_counter(), Machine(command)
        m.expect("GUEST-READY", 60)
        figures = time.perf_counter() - begin, cpu_seconds(m.process.pid), *resident(m.process.pid)[1:]
        m.kill()
        return figures

    compare(commands(), 3, boot, "Linux: ready in {:.2f} s, {:.2f} CPU-s; beyond guest memory {:.1f} MiB resident, {:.1f} anonymous")


def idle():
    config()
    # The soft limit of most logins.
    resource.setrlimit(resource.RLIMIT_NOFILE, (1024, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
    with Session() as session:
        time.sleep(3)  # The session's own timers first: the recorder opens its file, and the layout is saved.
        for n in (1, 2):
            before = resident(session.pid)
            qd("action", "new-pane", "--kind=vm", "--arg=config=vm.json")
            assert until(lambda: session.screen().count("GUEST-READY") == n, 600), session.screen()
            _, rss, anonymous = (b - a for a, b in zip(before, resident(session.pid)))
            print(f"Linux guest {n} of a session adds {rss:.1f} MiB resident beyond guest memory, {anonymous:.1f} anonymous")
    with Session() as session:
        for i in range(100):
            if i % 4 == 0:
                qd("action", "new-tab")
            qd("action", "new-pane", "--kind=vm")
            assert until(lambda: session.screen().count("demo> ") == i % 4 + 1), session.screen()
        assert qd("vm", "ls").count("running") == 100
        time.sleep(12)
        ticks = lambda: sum(map(int, open(f"/proc/{session.pid}/stat").read().rsplit(")", 1)[1].split()[11:13]))
        before = ticks()
        time.sleep(30)
        share = (ticks() - before) / os.sysconf("SC_CLK_TCK") / 30
        print(f"100 idle demo VMs in 100 panes: {sum(resident(session.pid)[:2]):.0f} MiB resident, {share:.2%} of a core over 30 s")


for part in (latency, linux, idle):
    if part.__name__ in sys.argv or len(sys.argv) == 1:
        part()
