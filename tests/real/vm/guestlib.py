"""Stages guests of the real libvirt and QEMU. The caller must be root in its own mount, pid and network namespaces."""

import contextlib
import os
import shutil
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

IMAGES = Path("/var/lib/libvirt/images")
# A file system of 1 MiB, which a guest can fill.
SMALL = Path("/srv/vms")
BOOT_ARGS = "console=ttyS0 panic=0 quiet tsc_early_khz=2000000 lpj=2000000 no_timer_check"
TIMEOUT = 120


def run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=TIMEOUT).stdout.strip()


def virsh(*arguments: str | Path) -> str:
    return run("virsh", "-q", "-c", "qemu:///system", *arguments)


def wait_for(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(what)
        time.sleep(0.1)


def add_account(name: str, uid: int) -> None:
    for file, entry in (("passwd", f"x:{uid}:{uid}::/srv/{name}:/bin/sh"), ("group", f"x:{uid}:"), ("shadow", "*:20000::::::")):
        with open(f"/etc/{file}", "a") as accounts:
            print(f"{name}:{entry}", file=accounts)


def start_libvirt(guest: Path) -> None:
    """Starts the daemons on empty directories. `guest` has the kernel and the initrd."""
    run("mount", "-t", "tmpfs", "-o", "mode=755", "none", "/run")
    for directory in ("/run/lock", "/run/etc/upper", "/run/etc/work"):
        os.makedirs(directory)
    # The daemon needs its account, which only the package that enables the service creates.
    run("mount", "-t", "overlay", "-o", "lowerdir=/etc,upperdir=/run/etc/upper,workdir=/run/etc/work", "none", "/etc")
    add_account("libvirt-qemu", 64055)
    for directory in ("/etc/libvirt", "/var/lib/libvirt", "/var/log", "/var/cache", "/srv"):
        run("mount", "--mkdir", "-t", "tmpfs", "-o", "mode=755", "none", directory)
    run("mount", "--mkdir", "-t", "tmpfs", "-o", "size=1m", "none", SMALL)
    IMAGES.mkdir()
    Path("/var/log/libvirt/qemu").mkdir(parents=True)
    for name in ("vmlinux", "initrd.cpio"):
        shutil.copy(guest / name, IMAGES)
    Path("/etc/libvirt/qemu.conf").write_text(
        'user = "root"\ngroup = "root"\nsecurity_driver = "none"\ncgroup_controllers = []\nnamespaces = []\nremember_owner = 0\n')
    Path("/etc/libvirt/libvirtd.conf").write_text('auth_unix_rw = "none"\nauth_unix_ro = "none"\nunix_sock_rw_perms = "0700"\n')
    for daemon in ("virtlogd", "libvirtd"):
        run(shutil.which(daemon, path=f"{os.environ['PATH']}:/usr/sbin") or daemon, "--daemon")


def define(name: str, disks: Path = IMAGES, boot_args: str = "", devices: str = "") -> None:
    """Defines an emulated Linux guest with a disk and a logged serial console."""
    disk = disks / f"{name}.qcow2"
    run("qemu-img", "create", "-q", "-f", "qcow2", disk, "20G")
    definition = IMAGES / "domain.xml"
    definition.write_text(f"""<domain type='qemu'><name>{name}</name><memory unit='MiB'>128</memory><vcpu>1</vcpu>
      <os><type arch='x86_64' machine='microvm'>hvm</type><kernel>{IMAGES}/vmlinux</kernel><initrd>{IMAGES}/initrd.cpio</initrd>
        <cmdline>{BOOT_ARGS} {boot_args}</cmdline></os>
      <devices><controller type='usb' model='none'/><memballoon model='none'/>
        <disk type='file' device='disk'><driver name='qemu' type='qcow2'/><source file='{disk}'/><target dev='vda' bus='virtio'/>
          <address type='virtio-mmio'/></disk>
        <serial type='pty'><log file='/var/log/libvirt/qemu/{name}-serial.log' append='on'/></serial>{devices}
      </devices></domain>""")
    virsh("define", definition)


def start_qemu(name: str, *arguments: str, program: str = "qemu-system-x86_64") -> subprocess.Popen[bytes]:
    """Starts an emulated Linux guest without a manager."""
    return subprocess.Popen([program, "-name", name, "-M", "microvm,acpi=off", "-m", "96", "-nodefaults", "-display", "none",
                             "-kernel", IMAGES / "vmlinux", "-initrd", IMAGES / "initrd.cpio", "-append", BOOT_ARGS, *arguments],
                            stdin=subprocess.DEVNULL)


def console_log(name: str) -> str:
    return Path(f"/var/log/libvirt/qemu/{name}-serial.log").read_text(errors="replace")


def type_into(name: str, line: str) -> None:
    wait_for(f"the prompt of {name}", lambda: "/ # " in console_log(name))
    with open(os.open(virsh("ttyconsole", name), os.O_RDWR | os.O_NOCTTY), "r+b", buffering=0) as console:
        console.write(f"{line}\n".encode())
        # QEMU reads the terminal only while it is open.
        wait_for(f"the echo of {name}", lambda: line[-8:] in console_log(name))


def stage(guest: Path) -> None:
    """Stages `web` with an address, `db` paused by a full disk, `mail` after a panic, and `staging` shut off. `ci` has no manager."""
    start_libvirt(guest)
    run("ip", "link", "add", "br0", "up", "type", "bridge")
    run("ip", "address", "add", "192.168.122.1/24", "dev", "br0")
    define("web", devices="<interface type='bridge'><source bridge='br0'/><model type='virtio'/><address type='virtio-mmio'/></interface>")
    define("db", SMALL)
    define("mail", boot_args="rdinit=/bin/false")
    define("staging")
    for name in ("web", "db", "mail"):
        virsh("start", name)
    start_qemu("ci", "-qmp", "unix:/run/ci.qmp,server=on,wait=off", "-serial", "unix:/run/ci.tty,server,nowait,logfile=/run/ci.log")
    type_into("web", "ifconfig eth0 192.168.122.15; ping -c1 192.168.122.1")
    type_into("db", "dd if=/dev/zero of=/dev/vda bs=1M count=2 conv=fsync")
    wait_for("the full disk", lambda: virsh("domstate", "db") == "paused")
    wait_for("the panic", lambda: "end Kernel panic" in console_log("mail"))
    # A kernel spins after its panic.
    for thread in os.listdir(f"/proc/{Path('/run/libvirt/qemu/mail.pid').read_text()}/task"):
        # QEMU's I/O threads exit when they are idle.
        with contextlib.suppress(ProcessLookupError):
            os.setpriority(os.PRIO_PROCESS, int(thread), 19)
    wait_for("the ping", lambda: "packet loss" in console_log("web"))
    wait_for("the prompt of ci", lambda: b"/ # " in Path("/run/ci.log").read_bytes())
