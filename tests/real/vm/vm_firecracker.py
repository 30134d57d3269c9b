#!/usr/bin/env python3
"""Checks what programs that drive Firecracker rely on, and that `qd vm linux` reaches a shell.

Usage: GUEST=DIR tests/real/vm/vm_firecracker.py   (as root; tests/guest/build fills DIR)
"""

import json
import signal
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.vm import vmlib
from real.lib.session import QD, until
from real.vm.vmlib import Count, Machine, run

vmlib.ready()
vmlib.extract_demo_guest()
count = Count()
Path("disk").write_bytes(bytes(1 << 20))
Path("metrics").touch()
config = {
    "comment": "ignored",
    "boot-source": {"kernel_image_path": "demo"},
    "drives": [{"drive_id": "data-disk", "is_root_device": False, "path_on_host": "disk"}],
    "metrics": {"metrics_path": "metrics", "emit_id": True, "properties": {"team": "web"}},
}
Path("vm.json").write_text(json.dumps(config))
machine = Machine(flags=["--config-file", "vm.json", "--enable-pci", "--id", "first"])
machine.expect("demo> ")
machine.api("PUT", "/actions", action_type="FlushMetrics")
line = json.loads(Path("metrics").read_text().splitlines()[0])
count.check("metrics have their labels", (line["id"], line["properties"]) == ("first", {"team": "web"}))
machine.api("PATCH", "/vm", state="Paused")
machine.api("PUT", "/snapshot/create", snapshot_path="state", mem_file_path="memory")
machine.process.terminate()
count.check("SIGTERM ends the process", machine.process.wait() == -signal.SIGTERM)
versions = [run(f"./firecracker {flag}").stdout for flag in ("--snapshot-version", "--describe-snapshot state")]
count.check("snapshots have a version", versions == ["v1.0.0\n"] * 2)

machine = Machine()
load = {"snapshot_path": "state", "mem_file_path": "memory", "resume_vm": True}
count.check("2M pages need Uffd", "Uffd" in machine.request("PUT", "/snapshot/load", **load, huge_pages="2M")[1]["fault_message"])
status, fault = machine.request("PUT", "/snapshot/load", **load, huge_pages="Transparent", clock_realtime=True)
if status != 204:
    count.check("a host without a real-time clock reports it", "clock_realtime" in fault["fault_message"])
    machine.api("PUT", "/snapshot/load", **load, huge_pages="Transparent", clock_realtime=False)
count.check("a restore takes other pages", machine.api("GET", "/machine-config")["huge_pages"] == "Transparent")
machine.kill()

command = ["./firecracker", "--no-api", "--config-file", "vm.json"]
with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
    process.stdout.read(1)
    process.stdout.close()
    process.stdin.write(b"help\r" * 5 + b"crash\r")
    process.stdin.flush()
    until(lambda: process.poll() is not None)
    count.check("the guest runs on to its crash after the output is closed", process.returncode == 1)

machine = Machine([QD, "vm", "linux", "--kernel", "vmlinux", "--memory", "96M"])
machine.expect("with busybox")
machine.expect("# ")
machine.send("echo $((6 * 7))-$(uname); exit\n")
machine.expect("42-Linux")
count.check("qd vm linux ends with its shell", machine.process.wait() == 0)
count.end("vm_firecracker")
