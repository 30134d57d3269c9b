#!/usr/bin/env python3
"""VMs on the real QEMU, where KVM is unavailable: the sample, a kernel with devices, an OCI image and a cloud image.

Usage: GUEST=DIR tests/real/vm/vm_emulated.py   (as root; DIR has `vmlinux` and `initrd.cpio`)
"""
import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib import screen
from real.lib.containerlib import Checks, build_image, isolate, skip
from real.lib.session import QD, Session, enter_home, qd, until
from real.vm.vmlib import GUEST, Machine, run

KERNEL = ["--kernel", f"{GUEST}/vmlinux", "--memory", "96M"]
OLD_LOG = r"[ 1.5] Kernel panic - not syncing: last year\n[ 1.6] Kernel Offset: disabled\n"


def state(name):
    return next((vm for vm in json.loads(qd("vm", "ls", "--json")) if vm["id"] == name), {})


def emulators():
    return [int(pid) for pid in run("pgrep -r R,S,D,T qemu-system").stdout.split()]


def refused(what, arguments, text, prefix=""):
    result = run(f"{prefix} {QD} vm {arguments}", stdin=subprocess.DEVNULL, timeout=120)
    checks.check(f"refused: {what}", result.returncode != 0 and text in result.stderr, result.stderr)


def check_sample():
    terminal = screen.start(home, QD)
    terminal.wait("1 console")
    terminal.keys("C-Space", "4")
    terminal.wait("engine +emulated by QEMU")
    checks.equal("nothing is emulated before Enter", emulators(), [])
    terminal.keys("Enter")
    terminal.wait(r"(?s)demo \(emulated\).*demo> ")
    for command, output in ("ticks", "ticks of 10 ms"), ("blk", "restoring it: ok"):
        terminal.type(command)
        terminal.wait(output)
    listed = [(guest["name"], guest.get("emulated")) for guest in json.loads(qd("vm", "ls", "--all", "--json"))]
    checks.equal("the guest is listed once, as emulated", listed, [("demo", True)])
    checks.check("KVM's metrics are absent", "vcpu" not in state("demo")["metrics"])
    for command, expected in ("pause", "paused"), ("resume", "running"):
        qd("vm", command, "demo")
        checks.equal(command, state("demo")["state"], expected)
    refused("a snapshot", "snapshot saved --name demo", "emulated guest, which runs without KVM: snapshots")
    for command, reason in ("crash", "triple fault"), ("halt", "powered off"), ("reboot", "reset the machine"):
        terminal.type(command)
        checks.check(f"{command} ends it", until(lambda reason=reason: reason in (state("demo")["reason"] or "")), state("demo"))
        terminal.wait(reason)
        qd("vm", "restart", "demo")
        terminal.wait(r"(?s)restarted ---[^>]*demo> [^>]*$")
    qd("kill", "--all")
    checks.check("QEMU ends with the session", until(lambda: not emulators()))
    terminal.tmux("kill-server")


def check_without_qemu():
    terminal = screen.start(home, f"PATH=/nonexistent {QD} --session bare")
    terminal.wait("1 console")
    terminal.keys("C-Space", "4")
    terminal.wait("(?s)cannot run VMs without KVM or QEMU.*qemu.*sample")
    terminal.keys("Enter")
    terminal.wait("refused: cannot run VMs")
    terminal.keys("Escape")
    terminal.wait("demo +shut off")
    checks.check("a guest that did not start is not listed as running", "running" not in terminal.screen(), terminal.screen())
    qd("kill", "--all")
    terminal.tmux("kill-server")


def check_refusals():
    config = {"boot-source": {"kernel_image_path": f"{GUEST}/vmlinux"}}
    Path("plain.json").write_text(json.dumps(config))
    Path("vsock.json").write_text(json.dumps({**config, "vsock": {"guest_cid": 3, "uds_path": "v.sock"}}))
    refused("vsock", "run --config-file vsock.json", "without KVM: vsock")
    refused("--engine kvm", "demo --engine kvm", "/dev/kvm")
    refused("a fallback behind the API", "run --config-file plain.json --api-sock api.sock", "only with --engine qemu")
    refused("an image behind the API", "run --image oci:absent:latest --api-sock api.sock", "only with --engine qemu")
    os.symlink(QD, "firecracker")
    result = run("./firecracker --no-api --config-file plain.json", stdin=subprocess.DEVNULL, timeout=120)
    checks.check("firecracker does not fall back", result.returncode == 1 and "/dev/kvm" in result.stderr, result.stderr)
    Path("broken").mkdir()
    Path("broken/qemu-system-x86_64").write_text("#!/bin/sh\necho 'qemu: unsupported machine type' >&2; exit 1\n")
    Path("broken/qemu-system-x86_64").chmod(0o755)
    refused("a QEMU that fails, with its error", "demo", "unsupported machine type", "PATH=$PWD/broken")


def check_kernel():
    run("ip tuntap add tap0 mode tap && ip addr add 10.0.0.1/24 dev tap0 && ip link set tap0 up", check=True)
    run("mkdir small && mount -t tmpfs -o size=16k none small && truncate -s 1M a,b.img small/data", check=True)
    machine = Machine([QD, "vm", "run", *KERNEL, "--initrd", f"{GUEST}/initrd.cpio", "--drive", "a,b.img", "--drive", "small/data",
                       "--net", "tap0", "--append", "quiet panic=0", "--id", "web"])
    machine.shell()
    machine.sh(r"printf 'QFI\373' | dd of=/dev/vda bs=512 seek=1 conv=sync,fsync")
    checks.equal("a drive with a comma in its path is written", Path("a,b.img").read_bytes()[512:516], b"QFI\xfb")
    checks.equal("the tap works", machine.sh("ip addr add 10.0.0.2/24 dev eth0; ip link set eth0 up; ping -c 1 -W 60 10.0.0.1")[0], 0)
    checks.equal("entropy is available", machine.sh("head -c 16 /dev/hwrng | wc -c")[1], "16")
    refused("a drive in use", f"run {' '.join(KERNEL)} --drive a,b.img", "is in use")
    checks.check("QEMU's tools see the lock", run("qemu-io -f raw -c 'write 0 512' a,b.img").returncode)
    machine.sh(f"printf '{OLD_LOG}'")
    checks.equal("an old log is not a panic", state("web")["problem"], None)
    checks.check("a write to a full disk fails", machine.sh("dd if=/dev/zero of=/dev/vdb bs=64k count=2 conv=fsync")[0])
    checks.check("and is listed", until(lambda: "small/data failed" in (state("web")["problem"] or "")), state("web"))
    checks.equal("QEMU is sandboxed", run(f"grep Seccomp: /proc/{emulators()[0]}/status").stdout.split(), ["Seccomp:", "2"])
    machine.process.send_signal(signal.SIGKILL)
    checks.check("QEMU ends when its owner is killed", until(lambda: not emulators()))
    checks.check("and the drive is free", until(lambda: run("qemu-io -f raw -c 'write 0 512' a,b.img").returncode == 0))


def check_oci_image():
    image = f"oci:{build_image('app')}:1"
    data = bytes(range(256)) * 40
    result = subprocess.run([QD, "vm", "run", *KERNEL, "--image", image, "--", "sh", "-c", "cat; exit 42"], input=data,
                            capture_output=True, timeout=300)
    checks.equal("an image's streams and exit status", (result.returncode, result.stdout == data, result.stderr), (42, True, b""))
    with Session() as session:
        def size():
            mark = os.urandom(3).hex()
            session.type(f"echo {mark} $(stty size) .")
            return tuple(map(int, session.wait(rf"{mark} (\d+) (\d+) \.").groups()))

        session.type(f"qd vm run {' '.join(KERNEL)} --image {image} --direction right")
        session.wait("/ # ")
        rows, columns = until(lambda: (found := size())[0] and found)
        session.tmux("resize-window", "-x", "180", "-y", "60")
        checks.check("its terminal follows the pane", until(lambda: size() == (rows - 10, columns - 10)))
        session.type("exit 3")
        session.wait("exit status 3")


def check_cloud_image():
    Path("root/sbin").mkdir(parents=True)
    Path("root/sbin/init").write_text("#!/bin/busybox sh\necho BOOTED\nexec /bin/busybox sh\n")
    Path("root/sbin/init").chmod(0o755)
    run(f"""set -e; mkdir root/boot root/bin root/dev; cp {GUEST}/vmlinux root/boot/vmlinuz-6.1; cp {shutil.which("busybox")} root/bin
        mkfs.ext4 -q -d root cloud.raw 32M; qemu-img convert -O qcow2 cloud.raw cloud.qcow2""", check=True)
    with Session() as session:
        session.type("qd vm run --drive cloud.qcow2 --memory 96M --append 'quiet panic=0' --id cloud")
        session.wait("(?s)BOOTED.*# ")
        session.type("exit")
        session.wait("kernel panic: Attempted to kill init")
        checks.check("a cloud image boots, and its panic is listed", "(emulated): kernel panic" in qd("vm", "ls"), qd("vm", "ls"))


if not os.path.isfile(f"{GUEST}/vmlinux"):
    skip("GUEST must name a directory with `vmlinux` and `initrd.cpio`")
isolate("qemu-system-x86_64", "qemu-img", "qemu-io", "umoci", "busybox", "tmux", "mkfs.ext4", "debugfs", "pgrep")
if os.path.exists("/dev/kvm"):
    run("mount --bind /dev/null /dev/kvm", check=True)
home, checks = Path(enter_home()), Checks()
check_sample()
check_without_qemu()
check_refusals()
check_kernel()
check_oci_image()
check_cloud_image()
checks.finish("vm_emulated")
