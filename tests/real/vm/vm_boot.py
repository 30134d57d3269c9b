#!/usr/bin/env python3
"""The short form of vm_linux.py: Linux boots, uses its disk and network, and continues from a snapshot in a new process.

Usage: GUEST=DIR tests/real/vm/vm_boot.py   (as root; tests/guest/build fills DIR)
"""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.vm import vmlib
from real.vm.vmlib import Count, Machine, config

vmlib.ready()
count = Count()
Path("disk").write_bytes(b"from the host\n".ljust(1 << 20, b"\0"))
config(
    drives=[{"drive_id": "disk", "is_root_device": False, "path_on_host": "disk"}],
    network_interfaces=[{"iface_id": "eth0", "host_dev_name": "tap0"}],
)
machine = Machine(flags=["--config-file", "vm.json"])
machine.shell()
count.check("Linux boots", machine.sh("uname") == (0, "Linux"))
count.check("it reads its disk", machine.sh("head -1 /dev/vda") == (0, "from the host"))
machine.sh("echo from the guest | dd of=/dev/vda conv=fsync")
count.check("it writes its disk", Path("disk").read_bytes().startswith(b"from the guest\n"))
machine.sh("ip addr add 10.0.0.2/24 dev eth0; ip link set eth0 up; kept=yes")
count.check("it pings the host", machine.sh("ping -c 1 10.0.0.1")[0] == 0)
machine.api("PATCH", "/vm", state="Paused")
machine.api("PUT", "/snapshot/create", snapshot_path="state", mem_file_path="memory")
machine.kill()

machine = Machine()
machine.api("PUT", "/snapshot/load", snapshot_path="state", mem_backend={"backend_type": "File", "backend_path": "memory"}, resume_vm=True)
count.check("it continues from a snapshot", machine.sh("echo $kept") == (0, "yes"))
count.check("its network still works", machine.sh("ping -c 1 10.0.0.1")[0] == 0)
count.end("vm_boot")
