#!/usr/bin/env python3
"""The files that .ci/release wrote to DIR, with the archive's binary in a chroot that has only busybox: archive.py DIR

Needs root, tmux and a static busybox. Mounts, ports and processes exist only in namespaces of its own.
"""

import json
import os
import re
import shutil
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib.screen import check_default_layout, check_demo, check_installed, check_why, installed_command, shell, start

if os.getpid() != 1:
    with tempfile.TemporaryDirectory() as directory:
        status = os.spawnlp(os.P_WAIT, "unshare", "unshare", "-mnpf", "--mount-proc", "--kill-child", sys.executable, *sys.argv, directory)
    sys.exit(status)
dist, work = Path(sys.argv[1]).resolve(), Path(sys.argv[2])
shell(f"mount -t tmpfs -o mode=755 none {work}")
os.chdir(work)

shell("sha256sum --check --strict *.sha256", cwd=dist)
shell(f"mkdir tar && tar -C tar --strip-components=1 -xf '{dist}'/*.tar.gz && dpkg-deb -x '{dist}'/*.deb deb && diff -r tar deb/usr")
for name in ["man/man1/qd.1.gz", "bash-completion/completions/qd", "zsh/vendor-completions/_qd", "fish/vendor_completions.d/qd.fish",
             "doc/quarterdeck/LICENSE-MIT", "doc/quarterdeck/LICENSE-APACHE", "doc/quarterdeck/THIRD-PARTY-LICENSES"]:
    assert Path("tar/share", name).stat().st_size > 500, name
is_server = any(dist.glob("quarterdeck-server-*"))
assert json.loads(shell("env -u QD_OCI tar/bin/qd oci features"))["linux"]["seccomp"]["enabled"]
assert "libcontainer v" in Path("tar/share/doc/quarterdeck/THIRD-PARTY-LICENSES").read_text()
assert "libseccomp2" in shell(f"dpkg-deb --field '{dist}'/*.deb Recommends")
assert any(dist.glob(shell(f"dpkg-deb --field '{dist}'/*.deb Package").strip() + "_*.deb")), "the package and its file differ in name"
print("qd finds qd-oci")

shell("mkdir -p root/bin root/dev root/proc root/etc root/home/ops root/root && mkdir -m 1777 root/tmp && chown 4242 root/home/ops")
shutil.copy(shutil.which("busybox"), "root/bin/")
shutil.copy("tar/bin/qd", "root/bin/")
shell("chroot root /bin/busybox --install -s /bin && mount --rbind /dev root/dev && mount -t proc none root/proc")
shell("chroot root /bin/ip link set lo up")
Path("root/etc/passwd").write_text("root:x:0:0::/root:/bin/sh\nops:x:4242:4242::/home/ops:/bin/sh\n")
Path("root/etc/hosts").write_text("127.0.0.1 localhost origin.test\n")
CHROOT = f"env -i PATH=/bin LANG=C.UTF-8 TERM=xterm-256color {shutil.which('chroot')}"

terminal = start(work, f"{CHROOT} {work}/root qd")
check_default_layout(terminal)
check_why(f"{CHROOT} root qd")
check_demo(work, f"{CHROOT} --userspec=4242:4242 {work}/root qd")
print("the default layout, qd why and the demo work")

if not is_server:
    Path("root/tmp/seven.wat").write_text('(module (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))'
                                          ' (memory (export "memory") 1) (func (export "_start") (call $exit (i32.const 7))))')
    Path("root/tmp/seven.yaml").write_text("{apiVersion: v1, kind: Pod, metadata: {name: seven},"
                                           " spec: {restartPolicy: Never, containers: [{name: main, image: seven.wat}]}}")
    output = shell(f"{CHROOT} root qd pod run --json /tmp/seven.yaml; echo status $?")
    assert output.endswith("status 7\n"), output
    print("the static executable compiles WebAssembly")

shell("mkdir -p debian/var/lib/dpkg debian/home && touch debian/var/lib/dpkg/status")
shell(f"PATH=$PATH:/usr/sbin:/sbin dpkg --root={work}/debian --log={work}/dpkg.log --install '{dist}'/*.deb")
installed = work / "debian/usr/bin/qd"
version = shell(f"dpkg-deb --field '{dist}'/*.deb Version").strip()
assert re.fullmatch(rf"qd {version} \([0-9a-f]{{8,}}\)\n", shell(f"{installed} --version")), "qd does not name its version and commit"
check_installed(work / "debian/home", installed)
check_demo(work, installed_command(work / "debian/home", installed))
print("the installed package works")

# Without HOME, the user's directories come from /etc/passwd.
assert "/home/ops/.config/quarterdeck" in shell(f"{CHROOT} --userspec=4242:4242 root qd setup --check")
terminal_of_user = start(work, f"{CHROOT} --userspec=4242:4242 {work}/root qd")
terminal_of_user.wait("1 console.*2 traffic.*3 cluster")
terminal_of_user.type("echo I am $(id -un)")
terminal_of_user.wait("I am ops")
print("users resolve")

Path("root/tmp/index.html").write_text("served by name")
# No `clear` here: at row 1, column 5, busybox takes the cursor report for a Ctrl-arrow key and drops the next ten bytes.
terminal.type("httpd -p 127.0.0.1:8081 -h /tmp; qd proxy --headless --listen 127.0.0.1:8080 --to origin.test:8081 >/dev/null &")
terminal.type("until wget -qO- http://127.0.0.1:8080/; do sleep 1; done")
terminal.wait("served by name")
print("host names resolve")

if not is_server:
    Path("root/tmp/deep.py").write_text("x = 1" + " + 1" * 300_000 + "\n")
    assert "stack overflow" in shell(f"! {CHROOT} root qd lint check --no-cache /tmp/deep.py 2>&1")
    print("a stack overflow is reported")

Path("root/tmp/a.log").write_text("2026-03-04 10:00:00 ERROR disk full\n")
Path("root/tmp/p.yaml").write_text("""
data_dir: /tmp
sources: {in: {type: stdin}}
transforms: {parse: {type: remap, inputs: [in], source: '. = {"time": parse_timestamp!(.message, "%F %T")}'}}
sinks: {out: {type: console, inputs: [parse], encoding: {codec: json}}}
""")
for arguments in ["query /tmp/a.log -o json --sql 'select time from log'", "run -c /tmp/p.yaml"]:
    row = shell(f"{CHROOT} root env TZ=America/New_York qd logs {arguments}", input="2026-03-04 10:00:00\n")
    assert json.loads(row)["time"] == "2026-03-04T15:00:00Z", row
print("time zones resolve without zone files")

size = Path("tar/bin/qd").stat().st_size
print(f"ok: qd has {size} bytes")
