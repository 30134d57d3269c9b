#!/usr/bin/env python3
"""Runs systemd as pid 1 of new namespaces with broken and healthy units, and checks the findings about each."""
import contextlib
import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib.session import QD, enter_home, until

SYSTEMD = Path("/lib/systemd/systemd")
TIMEOUT = 90
JOURNAL = "StandardOutput=journal\nStandardError=journal\n"
# Each unit's settings, and a pattern for the severity, rule and text of its finding.
BROKEN = {
    "missing": ("ExecStart=/opt/absent/server --token hunter2", "error unit-failed .*/opt/absent/server exited with status 203/EXEC"),
    "user": ("User=absent\nExecStart=/bin/true", "error unit-failed .*217/USER.*User=absent"),
    "precheck": ("ExecStartPre=-/bin/false\nExecStartPre=/bin/sh -c 'exit 7'\nExecStart=/bin/true",
                 "error unit-failed .*ExecStartPre=/bin/sh exited with status 7"),
    "killed": ("ExecStart=/bin/sh -c 'kill -9 0'", "error unit-failed .*killed by SIGKILL"),
    "directory": ("WorkingDirectory=/absent\nExecStart=/bin/true\nRestart=always\nRestartSec=1", "error crash-loop .*200/CHDIR.*/absent"),
    "fast": ("ExecStart=/bin/sh -c 'sleep 1; exit 1'\nRestart=always", r"error crash-loop .*\bfast\b"),
    "slow": ("ExecStart=/bin/sh -c 'sleep 6; exit 1'\nRestart=on-failure", r"(warn|error) crash-loop .*\bslow\b"),
    "forks": ("ExecStart=/bin/true\nRestart=always\nRestartSec=1", "error crash-loop forks keeps exiting at once"),
    "job": ("Type=oneshot\nExecStart=/bin/false", "warn unit-failed job has failed: status 1"),
    "aborts": (f"{JOURNAL}ExecStart=/bin/sh -c 'echo ERROR unknown variable; echo ERROR Aborting; sleep 2; exit 1'",
               "error unit-failed aborts has failed: (ERROR )?unknown variable"),
    "paused": ("ExecStart=/bin/sleep 600", r"warn frozen paused is frozen"),
    "reason": (f"{JOURNAL}ExecStart=/bin/sh -c 'echo cannot log in with password=hunter2; sleep 2; exit 1'",
               "error unit-failed .*journal of reason.service: cannot log in"),
    "looping": (f"{JOURNAL}ExecStart=/bin/sh -c 'echo PORT is not set; sleep 1; exit 1'\nRestart=always",
                "error crash-loop .*PORT is not set"),
    "errors": (f"{JOURNAL}ExecStart=/bin/sh -c 'while sleep 0.3; do echo ERROR order lost; done'", "(warn|error) log-errors .*order lost"),
}
HEALTHY = {
    "steady": "ExecStart=/bin/sleep 600",
    "recycled": "ExecStart=/bin/sleep 2\nRestart=always",
    "poller": "ExecStart=/bin/true\nRestart=always\nRestartSec=3",
    "finished": "ExecStart=/bin/true",
    "chatty": f"{JOURNAL}ExecStart=/bin/sh -c 'while sleep 0.3; do echo INFO retried a failed job; done'",
    "systemd-journald": "Type=notify\nExecStart=/lib/systemd/systemd-journald",
}
# The root, /sys and the sysctls are read-only, and /dev is private, so that systemd cannot change the machine.
BOOT = f"""set -e
mount --bind /proc/sys /proc/sys; mount -o remount,bind,ro /proc/sys
mount -t sysfs -o ro sysfs /sys; mount -t cgroup2 none /sys/fs/cgroup
mount -t tmpfs none /run; mkdir /run/dev /run/empty; mount -t tmpfs none /run/dev
for name in null zero urandom; do touch /run/dev/$name; mount --bind /dev/$name /run/dev/$name; done
mount --move /run/dev /dev; mount -o remount,bind,ro /
exec setpriv --bounding-set -sys_boot,-sys_time,-sys_module,-sys_rawio,-mknod env -i container=other SYSTEMD_UNIT_PATH="$PWD/units" \
    SYSTEMD_GENERATOR_PATH=/run/empty SYSTEMD_ENVIRONMENT_GENERATOR_PATH=/run/empty {SYSTEMD} --system --unit=test.target --log-target=null
"""


def output(*command: str) -> str:
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=TIMEOUT).stdout.strip()


@contextlib.contextmanager
def boot(hierarchy: str, services: dict[str, str]) -> Iterator[list[str]]:
    """Yields the prefix that runs a command beside the services."""
    header = "[Unit]\nDefaultDependencies=no\nStartLimitIntervalSec=0\n"
    os.mkdir("units")
    for name, settings in services.items():
        order = "After=systemd-journald.service\n" if JOURNAL in settings else ""
        Path(f"units/{name}.service").write_text(f"{header}{order}[Service]\nStandardOutput=null\nStandardError=null\n{settings}\n")
    Path("units/test.target").write_text(header + "".join(f"Wants={name}.service\n" for name in services))
    cgroup = Path(tempfile.mkdtemp(prefix="qd-systemd-", dir=hierarchy))
    enter = f'echo $$ > {cgroup}/cgroup.procs && exec unshare -pfmnuiC --kill-child --mount-proc sh -c "$0"'
    outer = subprocess.Popen(["sh", "-c", enter, BOOT], stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
    try:
        init = until(lambda: output("pgrep", "-x", "-P", str(outer.pid), "systemd"), TIMEOUT)
        assert init, "systemd did not start"
        yield ["nsenter", "-a", "-t", init, "env", "HOME=/run", "XDG_RUNTIME_DIR=/run", "XDG_STATE_HOME=/run"]
    finally:
        outer.kill()
        outer.wait()
        until(lambda: "populated 0" in (cgroup / "cgroup.events").read_text(), TIMEOUT)
        for path, _, _ in os.walk(cgroup, topdown=False):
            os.rmdir(path)


def main() -> None:
    hierarchy = output("findmnt", "--first-only", "-nt", "cgroup2", "-o", "TARGET")
    if os.geteuid() != 0 or not SYSTEMD.exists() or not os.access(hierarchy, os.W_OK):
        print("skipped: the units need root, systemd and a writable cgroup2 mount")
        return
    enter_home()
    with boot(hierarchy, {name: settings for name, (settings, _) in BROKEN.items()} | HEALTHY) as inside:
        assert until(lambda: output(*inside, "systemctl", "is-active", "paused") == "active", TIMEOUT)
        # `systemctl freeze` writes the same file, but needs a D-Bus daemon.
        subprocess.run([*inside, "sh", "-c", "echo 1 > /sys/fs/cgroup/system.slice/paused.service/cgroup.freeze"], check=True)
        missing = dict(BROKEN)

        def has_found_all() -> bool:
            for finding in json.loads(output(*inside, QD, "host", "findings", "--json")):
                name = (finding["unit"] or "").removesuffix(".service")
                text = " ".join([finding["severity"], finding["rule"], finding["summary"], *finding["evidence"]])
                assert "hunter2" not in text, f"an argument is quoted: {text}"
                assert name not in (*HEALTHY, "init.scope") or finding["severity"] == "info", f"false alarm: {text}"
                if name in missing and re.match(missing[name][1], text):
                    print(f"ok  {text}")
                    del missing[name]
            return not missing

        assert until(has_found_all, TIMEOUT), f"not found: {list(missing)}\n{output(*inside, QD, 'host', 'findings')}"


if __name__ == "__main__":
    main()
