#!/usr/bin/env python3
"""Bad input on the API and in the pane, a session killed by SIGKILL, the jail, and Firecracker's flags, on the release binary.

Usage: GUEST=DIR tests/real/vm/vm_faults.py   (as root; DIR has `vmlinux` and `initrd.cpio`)
"""
import glob, os, re, signal, sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.vm import vmlib
from real.lib.session import QD, Session, qd, until
from real.vm.vmlib import Count, Machine, config, run

home, c = vmlib.ready(), Count()
run("mkfs.ext4 -q disk 16M && for f in vmlinux initrd.cpio disk; do head -c 1000000 $f > $f.cut; done", check=True)
vmlib.extract_demo_guest()
DEMO = {"kernel_image_path": "demo"}
TAP = [{"iface_id": "eth0", "host_dev_name": "tap0"}]
drive = lambda path: [{"drive_id": "d", "is_root_device": False, "path_on_host": path}]
status_of = lambda pid: open(f"/proc/{pid}/status").read()


def refused(what, message, wrapper=(), **sections):
    """The API answers 400 with `message`, and the pane shows it."""
    m, requests = Machine(wrapper=wrapper), []
    for name, body in config(**sections).items():
        requests += [(f"{name}/{b.get('drive_id') or b['iface_id']}", b) for b in body] if isinstance(body, list) else [(name, body)]
    for path, body in [*requests, ("actions", {"action_type": "InstanceStart"})]:
        status, answer = m.request("PUT", f"/{path}", **body)
        if status != 204:
            break
    c.check(f"{what}, API:", status == 400 and re.search(message, answer["fault_message"]), answer)
    m.process.terminate()
    m.process.wait(30)
    with Session(wrapper) as pane:
        pane.type("qd vm run --config-file vm.json --engine kvm --direction down")
        pane.wait("refused: ")
        console = "".join(line.split("│")[1] for line in pane.screen().splitlines() if "│" in line)
        c.check(f"{what}, pane", re.search(message.replace(" ", ""), console.replace(" ", "")))


refused("missing kernel", "none.*check the path", boot_source={"kernel_image_path": "none"})
refused("missing initrd", "none.*check the path", boot_source={**DEMO, "initrd_path": "none"})
refused("missing drive", "none.*check the path", drives=drive("none"))
refused("truncated kernel", "use a complete vmlinux", boot_source={"kernel_image_path": "vmlinux.cut"})
refused("truncated initrd", "is truncated.*copy or build", boot_source={**DEMO, "initrd_path": "initrd.cpio.cut"})
refused("truncated drive", "is truncated.*copy or build", drives=drive("disk.cut"))
refused("too much memory", "lower mem_size_mib", machine_config={"vcpu_count": 1, "mem_size_mib": 16_000_000})
config(boot_source=DEMO, network_interfaces=TAP, drives=drive("disk"))
owner = Machine(flags=["--config-file", "vm.json"])
owner.expect("demo> ")
refused("busy tap", "tap0 is in use: stop", network_interfaces=TAP)
refused("busy drive", "disk is in use: stop", drives=drive("disk"))
filtered = lambda m: sum("Seccomp:\t2" in open(t).read() for t in glob.glob(f"/proc/{m.process.pid}/task/*/status"))
c.check("the vCPU and device threads are filtered", filtered(owner) >= 2)
owner.kill()

run("""cc -nostdlib -static -Wl,-Ttext=0x1000000 -o timer -x assembler -""", check=True, input="""
.globl _start
_start: movq $0xc0000083, %rax      # Map the boot timer's 2 MiB page at 2 MiB in the boot page directory.
        movq %rax, 0xb008
        movb $123, 0x200000
1:      hlt
        jmp 1b
""")
config(boot_source={"kernel_image_path": "timer"})
m = Machine(flags=["--config-file", "vm.json", "--no-seccomp", "--boot-timer", "--log-path", "log"])
c.check("--boot-timer logs the guest's signal", until(lambda: "Guest-boot-time = " in run("cat log").stdout, 20))
c.check("--no-seccomp leaves the threads unfiltered", filtered(m) == 0)
m.kill()

# SIGKILL for every process of a session whose VM has a tap, a drive and three sockets; then the same again, ended in order.
config(boot_source=DEMO, network_interfaces=TAP, drives=drive("disk"), vsock={"guest_cid": 3, "uds_path": "vsock.sock"})
sockets = lambda: glob.glob("run/quarterdeck/vm/*") + glob.glob("vsock.sock") + glob.glob("fc.sock")
with Session() as pane:
    pane.type("qd vm run --config-file vm.json --api-sock fc.sock --id killed")
    pane.wait("demo> ")
    holder = int(re.search(r"PPid:\s+(\d+)", status_of(pane.pid))[1])
    assert os.readlink(f"/proc/{holder}/exe") == os.path.realpath(QD)
    for pid in (holder, pane.pid):
        os.kill(pid, signal.SIGKILL)
    c.check("kill -9 leaves no vCPU thread", until(lambda: "vcpu" not in run(f"cat /proc/{pane.pid}/task/*/comm").stdout))
    c.check("kill -9 releases the tap", until(lambda: "NO-CARRIER" in run("ip link show tap0").stdout))
with Session() as pane:
    pane.type("qd vm run --config-file vm.json --api-sock fc.sock --id next")
    c.check("the next start reuses tap, drive and socket paths", pane.wait("demo> "))
    c.check("and removes the stale socket", os.listdir("run/quarterdeck/vm") == ["next.sock"])
    for _ in range(50):
        qd("vm", "restart")
c.check("no socket is left after 50 restarts and an orderly end", until(lambda: not sockets(), 20), sockets())

config(boot_source=DEMO, drives=drive("disk"))
os.chown("disk", 65534, 65534)
os.makedirs("jails/unrelated")
m = Machine([QD, "vm", "jail", "--config-file", "vm.json", "--uid", "65534", "--gid", "65534", "--chroot-base-dir", f"{home}/jails"])
m.expect("demo> ")
m.send("blk\r")
m.expect("restoring it: ok")
child = int(open(f"/proc/{m.process.pid}/task/{m.process.pid}/children").read())
c.check("a jailed VM runs as nobody in its own root", "Uid:\t65534" in status_of(child) and not os.path.exists(f"/proc/{child}/root/etc"))
m.send("halt\r")
c.check("its jail is removed, and nothing else", m.process.wait() == 0 and os.listdir("jails") == ["unrelated"])

NOBODY = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"]
if run(f"{' '.join(NOBODY)} sh -c 'test -x {QD} && ! test -w /dev/kvm'").returncode == 0:
    run(f"chown -hR 65534:65534 {home}", check=True)
    refused("no permission on /dev/kvm", "usermod -aG kvm", NOBODY)
else:
    print("skipped: the user nobody may open /dev/kvm, or may not run the binary")
c.end("vm_faults")
