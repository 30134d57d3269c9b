#!/usr/bin/env python3
"""Boots Debian's kernel with CONFIG_RUST in QEMU, and checks `qd kernel` inside the guest and on its console output.

Usage: tests/real/kernel/kernel_rust.py [DIR]   (DIR receives the console's output and the guest's results)

No module that Debian ships can be made to panic, so the guest loads tiny C modules of this test. One of them passes a huge number to
the kernel's own `Hertz::from_ghz`, whose overflow check raises a real Rust panic. The first run downloads about 120 MB.
"""

import json
import os
import platform
import re
import shutil
import struct
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.kernel import kernel_debian

QD = os.path.abspath(os.environ.get("QD", "target/release/qd"))
PROGRAMS = ("qemu-system-x86_64", "busybox", "cpio", "cc", "readelf", "strip", "c++filt", "zstd", "xz", "apt-get")
# The body of each module's init function. FROM_GHZ stands for the mangled symbol.
FAULTS = {
    "sleeper": "extern void msleep(unsigned); msleep(7000);",
    "warner": "extern void refcount_warn_saturate(int *, int); int count = 0; refcount_warn_saturate(&count, 3);",
    "null_writer": "int *volatile address = (int *)16; *address = 1;",
    "overflower": "extern unsigned long FROM_GHZ(unsigned long); FROM_GHZ(~0ul);",
}
# Results go to the second serial port, so that they do not mix with the kernel's messages.
INIT = r"""#!/bin/busybox sh
/bin/busybox --install -s /bin
mount -t proc none /proc; mount -t sysfs none /sys; mount -t devtmpfs none /dev; mount -t cgroup2 none /sys/fs/cgroup
export HOME=/tmp
result() { name=$1; shift; "$@" >/tmp/out </dev/null; { printf '%s ' "$name"; tr '\n' ' ' </tmp/out; echo; } >/dev/ttyS1; }
wait_for() { for _ in $(seq 120); do grep -q "$1" "$2" && return; sleep 0.5; done; }
for module in qt2025 ax88796b_rust dummy; do insmod /$module.ko; done
result no_config qd kernel status --json
cp /config /boot/config-$(uname -r)
result status qd kernel status --json
result modules qd kernel modules --json
result symbols grep -c ' _R' /proc/kallsyms
qd kernel reports --follow --json >/tmp/followed </dev/null &
qd host findings --follow --json >/tmp/findings </dev/null &
host=$!

echo '+memory +cpu +io' >/sys/fs/cgroup/cgroup.subtree_control
mkdir /sys/fs/cgroup/limited; echo 20M >/sys/fs/cgroup/limited/memory.max
sh -c 'echo $$ >/sys/fs/cgroup/limited/cgroup.procs; echo $$ >/tmp/victim; sleep 8; exec tail /dev/zero' &
victim=$!
result cgroups qd host cgroups --json
wait $victim
result victim cat /tmp/victim
wait_for oom-kill /tmp/findings
kill $host
result findings cat /tmp/findings

echo 2 >/proc/sys/kernel/hung_task_timeout_secs
insmod /sleeper.ko
echo 0 >/proc/sys/kernel/hung_task_timeout_secs
for module in warner null_writer overflower; do insmod /$module.ko; done
wait_for rust-panic /tmp/followed
result followed cat /tmp/followed
result tainted qd kernel status --json
echo c >/proc/sysrq-trigger
"""
failures: list[str] = []


def check(name: str, actual: object, expected: object) -> None:
    print("ok  " if actual == expected else "FAIL", name + ("" if actual == expected else f": {actual!r}, expected {expected!r}"))
    if actual != expected:
        failures.append(name)


def run(*command: str | Path) -> str:
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout


def parse_objects(text: str) -> list[Any]:
    """Parses a sequence of JSON values."""
    values = []
    while text := text.lstrip():
        value, end = json.JSONDecoder().raw_decode(text)
        values.append(value)
        text = text[end:]
    return values


def find_symbol(image: Path, pattern: bytes) -> str | None:
    """Returns an exported symbol from the compressed kernel of a bzImage."""
    data = image.read_bytes()
    offset, length = struct.unpack_from("<II", data, 0x248)
    payload = data[(data[0x1F1] + 1) * 512 + offset:][:length - 4]
    program = "zstd" if payload.startswith(b"\x28\xb5") else "xz"
    found = re.search(b"\0(" + pattern + b")\0", subprocess.run([program, "-dc"], input=payload, capture_output=True, check=True).stdout)
    return found[1].decode() if found else None


def build_module(template: Path, name: str, body: str, target: Path) -> None:
    """Compiles a module without kernel headers, with the version and the layout of `struct module` that `template` has."""
    size = re.findall(r"\] \.gnu\.linkonce\.this_module +PROGBITS +\w+ \w+ (\w+)", run("readelf", "-SW", template))[0]
    init = re.findall(r"^(\w+) .* init_module \+ 0", run("readelf", "-rW", template).split("this_module'")[1], re.MULTILINE)[0]
    version = re.findall(rb"vermagic=[^\0]*", template.read_bytes())[0].decode()
    assembly = f""".pushsection .gnu.linkonce.this_module,"aw"; .balign 64; .globl __this_module
        __this_module: .zero 24; .asciz "{name}"; .org 0x{init}; .quad init_module; .org 0x{size}; .popsection
        .pushsection .modinfo,"a"; .asciz "name={name}", "license=GPL", "retpoline=Y", "{version}"; .popsection"""
    source = f"asm({json.dumps(assembly)}); int init_module(void) {{ {body} return 0; }}"
    flags = "-O1 -mcmodel=kernel -mno-red-zone -fno-pic -fno-omit-frame-pointer -fno-stack-protector -fno-asynchronous-unwind-tables"
    subprocess.run(["cc", *flags.split(), "-c", "-x", "c", "-", "-o", target], input=source, text=True, check=True)


def build_initrd(kernel: Path, from_ghz: str, work: Path) -> Path:
    root = work / "root"
    for name in ("bin", "boot", "dev", "proc", "sys", "tmp"):
        (root / name).mkdir(parents=True)
    run("strip", "-o", root / "bin/qd", QD)
    shutil.copy(str(shutil.which("busybox")), root / "bin")
    libraries = subprocess.run(["ldd", root / "bin/qd", root / "bin/busybox"], capture_output=True, text=True, check=False).stdout
    for library in set(re.findall(r"\s(/\S+) \(0x", libraries)):
        (root / library[1:]).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(library, root / library[1:])
    for path in [kernel / "config", *kernel.glob("*.ko")]:
        shutil.copy(path, root)
    for name, body in FAULTS.items():
        build_module(kernel / "dummy.ko", name, body.replace("FROM_GHZ", from_ghz), root / f"{name}.ko")
    (root / "init").write_text(INIT)
    (root / "init").chmod(0o755)
    names = "\n".join(str(path.relative_to(root)) for path in sorted(root.rglob("*")))
    with open(work / "initrd", "wb") as archive:
        subprocess.run(["cpio", "--quiet", "-o", "-H", "newc"], cwd=root, input=names.encode(), stdout=archive, check=True)
    return work / "initrd"


def check_reports(source: str, reports: list[Any], victim: int) -> None:
    def find(kind: str, task: str) -> Any:
        matches = (report for report in reports if (report["kind"], report["task"]) == (kind, task))
        return next(matches, None) or sys.exit(f"{source}: no {kind} report of {task} in {[report['message'] for report in reports]}")

    def blamed(report: Any) -> tuple[str, str | None]:
        return report["blamed"]["function"], report["blamed"]["module"]

    oom = find("oom", "tail")
    check(f"{source}: OOM victim", (oom["pid"], oom["oom"]["limit_cgroup"], oom["oom"]["task_cgroup"]), (victim, "/limited", "/limited"))
    check(f"{source}: OOM victim's memory", 15 << 20 < oom["oom"]["rss"] < 25 << 20, True)
    check(f"{source}: hung task", blamed(find("hung-task", "insmod"))[0], "msleep")
    warning = find("warning", "insmod")
    check(f"{source}: warning", (warning["cause"], blamed(warning)), ("refcount_t: underflow; use-after-free.", ("init_module", "warner")))
    oops = find("oops", "insmod")
    check(f"{source}: oops", (oops["cause"], blamed(oops)),
          ("kernel NULL pointer dereference, address: 0000000000000010", ("init_module", "null_writer")))
    panic = find("rust-panic", "insmod")
    check(f"{source}: Rust panic", (panic["cause"], panic["location"].split(":")[0].endswith("rust/kernel/clk.rs"), blamed(panic)),
          ("attempt to multiply with overflow", True, ("<kernel::clk::Hertz>::from_ghz", None)))
    check(f"{source}: taint", panic["taint"].replace("L", ""), "DWOE")  # A busy host can add a soft lockup.
    check(f"{source}: complete", [report["complete"] for report in (oom, warning, oops, panic)], [True] * 4)
    frames = [frame for frame in panic["frames"] if frame["mangled"] and frame["mangled"].startswith("_R")]
    expected = run("c++filt", "--no-verbose", *(frame["mangled"] for frame in frames)).splitlines()
    check(f"{source}: {len(frames)} frames are demangled as c++filt does", [frame["function"] for frame in frames], expected)


def check_guest(results: dict[str, str]) -> None:
    status, fallback = json.loads(results["status"]), json.loads(results["no_config"])
    languages = {module["name"]: module["language"] for module in json.loads(results["modules"])}
    check("languages of modules", languages, {"ax88796b_rust": "Rust", "dummy": "C", "qt2025": "Rust"})
    check("CONFIG_RUST", (status["rust"]["enabled"], status["rust"]["evidence"]), (True, f"/boot/config-{status['release']}"))
    check("Rust support without a configuration", (fallback["rust"]["enabled"], fallback["rust"]["evidence"]), (True, "/proc/kallsyms"))
    check(f"{results['symbols'].strip()} Rust symbols", status["rust"]["symbols"], int(results["symbols"]))
    tainted = json.loads(results["tainted"])
    check("taint after the faults", set(tainted["taint"]) >= set("DWOE"), True)
    check("a C module that calls Rust code is no Rust module", tainted["rust"]["modules"], ["ax88796b_rust", "qt2025"])
    check_reports("/dev/kmsg", parse_objects(results["followed"]), int(results["victim"]))
    limits = {cgroup["path"]: cgroup["memory_limit_bytes"] for cgroup in json.loads(results["cgroups"])}
    check("qd host reads cgroup v2", limits.get("/limited"), 20 << 20)
    culprits = [(event["culprit_name"], event["culprit_pid"], event["cgroup"]) for event in parse_objects(results["findings"])
                if event["rule"] == "oom-kill"]
    check("qd host names the OOM victim", culprits[:1], [("tail", int(results["victim"]), "/limited")])


def check_console(console: Path, victim: int) -> None:
    entries = parse_objects(run(QD, "kernel", "--json", console))
    reports = [entry for entry in entries if entry["kind"]]
    check_reports("console", reports, victim)
    last = reports[-1]
    check("console: sysrq panic", (last["kind"], last["cause"], last["fatal"]), ("panic", "sysrq triggered crash", True))
    first = next(index for index, entry in enumerate(entries) if entry["kind"] == "oom")
    stray = [entry["message"] for entry in entries[first:] if not entry["kind"] and entry["uptime"]]
    check("console: no frame or register is left over", [text for text in stray if re.search(r"\+0x|^R[A-Z0-9]+: |^\[ *\d+\]", text)], [])
    stamped = len(re.findall(rb"\[ *\d+\.\d{6}\]", console.read_bytes()))
    kept = sum(len([line for line in entry["lines"] if line.startswith("[")]) if entry["kind"] else entry["uptime"] is not None
               for entry in entries)
    check("console: no line is lost", kept, stamped)
    status = json.loads(run(QD, "kernel", "status", "--json", console))
    check("console: status", (status["rust"]["evidence"], status["rust"]["symbols"]), ("the log", None))


def main() -> int:
    missing = [program for program in PROGRAMS if not shutil.which(program)]
    if missing or platform.machine() != "x86_64":
        print(f"skipped: needs x86-64 and {', '.join(missing or PROGRAMS)}")
        return 0
    try:
        kernel = kernel_debian.fetch()
    except kernel_debian.Unavailable as error:
        print(f"skipped: cannot download Debian's kernel: {error}")
        return 0
    from_ghz = find_symbol(kernel / "vmlinuz", rb"_R\w+5Hertz8from_ghz")
    if not from_ghz:
        print("skipped: this kernel does not export kernel::clk::Hertz::from_ghz")
        return 0
    with tempfile.TemporaryDirectory() as name:
        work = Path(name)
        output = Path(sys.argv[1]) if sys.argv[1:] else work
        console, results = output / "console.log", output / "results.log"
        subprocess.run(["qemu-system-x86_64", "-accel", "tcg", "-m", "1024", "-display", "none", "-nic", "none", "-no-reboot",
                        "-serial", f"file:{console}", "-serial", f"file:{results}", "-kernel", kernel / "vmlinuz",
                        "-initrd", build_initrd(kernel, from_ghz, work), "-append", "console=ttyS0 panic=-1 loglevel=8"],
                       stdin=subprocess.DEVNULL, timeout=900, check=True)
        values = dict(line.partition(" ")[::2] for line in results.read_text().splitlines())
        if "tainted" not in values:
            sys.exit(f"the guest stopped early:\n{console.read_text(errors='replace')[-3000:]}")
        check_guest(values)
        check_console(console, int(values["victim"]))
    return bool(failures)


if __name__ == "__main__":
    sys.exit(main())
