"""The tests against real programs, each with a short form for `tests/run --all` and a long one for `tests/run --full`."""

from dataclasses import dataclass, replace


@dataclass(frozen=True)
class Suite:
    """`short` and `full` are shell commands, run in the repository's root. Without `short`, only --full runs it."""

    name: str
    short: str | None
    full: str | None = None
    programs: tuple[str, ...] = ()
    needs_root: bool = False
    needs_guest: bool = False
    needs_oci_runtime: bool = False
    # It measures the whole machine, or a time that other load would lengthen.
    needs_idle_machine: bool = False
    # It builds in the shared target directory.
    runs_cargo: bool = False
    # Its short form takes more than a minute.
    is_slow: bool = False
    # Shell patterns for the crates that it tests and the files that it reads. selection.py adds their dependencies, the shell, and the
    # suite's scripts with their imports.
    crates: tuple[str, ...] = ()
    files: tuple[str, ...] = ()
    # Names that tests/run installs for it besides `programs`. The script itself checks for them.
    installs: tuple[str, ...] = ()
    # It boots the guest in QEMU's software emulation, and so needs no KVM.
    emulates_guest: bool = False

    def command(self, is_full: bool) -> str | None:
        return (self.full or self.short) if is_full else self.short


REAL = "python3 tests/real"
REGISTRY = ("docker-registry", "skopeo", "umoci", "busybox")
DAEMONS = (*REGISTRY, "podman", "dockerd", "docker", "runc", "tmux")
CLUSTER = ("etcd", "kube-apiserver", "kube-scheduler", "kube-controller-manager", "kubectl", "openssl", "tmux")
DATABASES = f"{REAL}/database/databases.py"
DATABASE_TOOLS = ("ip", "openssl", "setpriv", "tmux")
# Names that tests/run installs so that no Rust test is skipped, whichever suites run.
RUST_TESTS_NEED = ("c++", "c++filt", "clang", "emacs", "emulator", "etcd", "etcdctl", "ip", "iptables", "mc", "node", "npm", "perf", "ping",
                   "redis-server", "rg", "ruff", "ssh", "typescript", "zellij")


def isolated(folder: str, name: str, programs: tuple[str, ...], needs_guest: bool = False, needs_oci_runtime: bool = False) -> Suite:
    """Returns a script that runs in namespaces of its own, and whose long form is `--full`."""
    script = f"{REAL}/{folder}/{name.replace('-', '_')}.py"
    return Suite(name, script, f"{script} --full", programs, True, needs_guest, needs_oci_runtime)


def fronts(*names: str) -> tuple[str, ...]:
    return tuple(f"qd-front-{name}" for name in names)


def covering(crates: tuple[str, ...], suites: list[Suite], files: tuple[str, ...] = (), installs: tuple[str, ...] = ()) -> list[Suite]:
    """Returns the suites with the crates, files and installs that they share."""
    return [replace(suite, crates=crates, files=suite.files + files, installs=suite.installs + installs) for suite in suites]


DEFAULT_LAYOUT = fronts("container", "host", "kube", "kv", "logs", "pipeline", "proxy", "search", "vm")
SUITES = [
    *covering(fronts("container"), [
        Suite("oci-unit", "cargo test --profile $QD_TEST_PROFILE --locked --manifest-path app/oci/Cargo.toml --target-dir ${QD%/*/*}",
              needs_oci_runtime=True, runs_cargo=True),
        isolated("container", "oci-runtime", DAEMONS, needs_oci_runtime=True),
        isolated("container", "images", (*REGISTRY, "podman", "runc", "openssl")),
    ]),
    *covering(fronts("container", "host", "logs"), [
        isolated("container", "container-run", (*REGISTRY, "runc", "tmux", "newuidmap", "nginx", "redis-server", "pasta", "ip"),
                 needs_oci_runtime=True),
        replace(isolated("container", "containers", DAEMONS, needs_oci_runtime=True), is_slow=True),
        isolated("container", "container-cri", (*DAEMONS, "containerd", "ctr", "curl", "sshd", "ssh")),
        replace(isolated("host", "host-containers", DAEMONS, needs_oci_runtime=True), needs_idle_machine=True),
    ]),
    *covering(fronts("kube", "logs"), [
        isolated("kube", "kube-pane", CLUSTER),
        isolated("kube", "kube-verbs", CLUSTER),
        isolated("kube", "kube-findings", CLUSTER),
    ]),
    *covering(fronts("kube", "host", "compare"), [
        Suite("why-cluster", f"{REAL}/why/why_cluster.py", f"{REAL}/why/why_cluster.py --full",
              needs_root=True, needs_idle_machine=True, installs=("cni-plugins",),
              programs=(*CLUSTER, "kubelet", "kube-proxy", "containerd", "ctr", "runc", "iptables", "busybox", "nginx", "curl", "setpriv")),
    ]),
    *covering(fronts("kube", "logs", "pipeline"), [
        isolated("kube", "kube-logs", CLUSTER),
    ]),
    *covering(fronts("pod", "container"), [
        isolated("pod", "pod-run", (*REGISTRY, "clang")),
    ], installs=("wasi",)),
    *covering(fronts("pod", "container", "kube", "kv", "logs"), [
        isolated("pod", "pod-node", (*CLUSTER, *REGISTRY, "clang")),
    ], installs=("wasi",)),
    *covering(fronts("host", "kernel", "logs"), [
        Suite("host-faults", f"{REAL}/host/host_faults.py", programs=("tmux",), needs_root=True, needs_idle_machine=True),
        Suite("host-systemd", f"{REAL}/host/host_systemd.py", programs=("systemctl",), needs_root=True),
        isolated("host", "outages", ("nginx", "pg_ctlcluster", "redis-server", "node", "sshd", "ssh", "nft", "ip", "openssl", "curl")),
        Suite("why-databases", f"{REAL}/why/why_databases.py", programs=("pg_ctlcluster", "mariadbd", "mariadb", "redis-server", "ip"),
              needs_root=True),
        Suite("why-mysql", None, f"{REAL}/why/why_databases.py mysql", ("mysqld", "mysql", "ip"), needs_root=True),
        Suite("why-pgbouncer", None, f"{REAL}/why/why_databases.py pgbouncer", ("pgbouncer", "pg_ctlcluster", "ip"), needs_root=True),
        Suite("why-memcached", None, f"{REAL}/why/why_databases.py memcached", ("memcached", "ip"), needs_root=True),
        Suite("host-idle", None, f"{REAL}/host/host_faults.py idle 600", ("tmux",), needs_root=True, needs_idle_machine=True),
        Suite("host-peers", f"{REAL}/host/host_peers.py", programs=("atop", "ss", "ip", "ps"), needs_root=True, needs_idle_machine=True),
        Suite("kernel-rust", None, f"{REAL}/kernel/kernel_rust.py", ("qemu-system-x86_64", "busybox", "cpio", "gcc", "c++filt")),
    ]),
    *covering(fronts("database", "host", "mcp"), [
        Suite("database-postgres", f"{DATABASES} postgres", programs=(*DATABASE_TOOLS, "pg_ctlcluster", "pgbouncer", "sudo", "zstd"),
              needs_root=True),
        # Debian puts no pg_walsummary on PATH, so that program leads to conda-forge's without hiding any other.
        Suite("database-postgres18", f"{DATABASES} postgres18", programs=(*DATABASE_TOOLS, "pg_walsummary"), needs_root=True),
        Suite("database-mariadb", f"{DATABASES} mariadb", programs=(*DATABASE_TOOLS, "mariadbd", "mariadb"), needs_root=True),
        Suite("database-mysql", f"{DATABASES} mysql", programs=(*DATABASE_TOOLS, "mysqld", "mysql"), needs_root=True),
    ]),
    *covering(fronts("host"), [
        Suite("before-restart", f"{REAL}/repair/before_restart.py", needs_root=True, is_slow=True,
              programs=("systemctl", "nginx", "haproxy", "sshd", "redis-server", "memcached", "dnsmasq", "sudo", "ip")),
        Suite("rollback", f"{REAL}/repair/rollback.py", needs_root=True, is_slow=True, programs=("systemctl", "curl", "sudo", "ip")),
        Suite("managers", f"{REAL}/repair/managers.py", needs_root=True, is_slow=True, installs=("pm2",),
              programs=("systemctl", "dockerd", "docker", "docker-compose", "podman", "busybox", "nginx", "supervisord", "runsv", "svscan",
                        "node", "curl", "sudo", "ip")),
    ]),
    *covering(fronts("host"), [
        Suite("repair-programs", f"{REAL}/repair/programs.py", needs_root=True, is_slow=True,
              programs=("systemctl", "dbus-daemon", "ip", "nginx", "pg_ctlcluster", "dnsmasq", "sshd", "haproxy")),
        Suite("repair-all-programs", None, f"{REAL}/repair/programs.py --full", needs_root=True, installs=("catalogued-programs",),
              programs=("systemctl", "dbus-daemon", "ip", "nginx", "pg_ctlcluster", "dnsmasq", "sshd", "haproxy", "pgbouncer",
                        "prometheus", "redis-server", "supervisord")),
    ], files=("assets/programs/*",)),
    *covering(fronts("traffic", "proxy"), [
        Suite("traffic", f"{REAL}/traffic/traffic.py", programs=("nginx", "redis-server", "etcd", "sudo", "tmux", "openssl", "ip"),
              needs_root=True),
    ]),
    *covering(fronts("probe"), [
        Suite("probe-peers", f"{REAL}/probe/probe_peers.py", programs=("execsnoop", "bpftool", "ip"), needs_root=True,
              needs_idle_machine=True),
        Suite("probe-http", f"{REAL}/probe/probe_http.py", programs=("nginx", "openssl"), needs_root=True, installs=("node",)),
        Suite("probe-protocols", f"{REAL}/probe/probe_protocols.py", needs_root=True,
              programs=("nginx", "openssl", "h2load", "etcd", "etcdctl", "pg_ctlcluster", "mariadbd", "mariadb", "redis-server", "ip")),
        Suite("probe-mysql", None, f"{REAL}/probe/probe_protocols.py mysql", ("mysqld", "mysql", "openssl", "ip"), needs_root=True),
    ], files=("engines/machine/probe/tests/objects/*",)),
    *covering(fronts("kv"), [
        Suite("tikv-client", "tests/real/kv/tikv.sh $QD --short", "tests/real/kv/tikv.sh $QD", is_slow=True),
    ], files=("tests/real/kv/tikv/*",)),
    *covering(fronts("kv"), [
        Suite("tikv-python", f"{REAL}/kv/tikv_python.py", installs=("tikv-client",)),
        Suite("kv-redis", f"{REAL}/kv/kv_redis.py", programs=("redis-server", "tmux", "sudo", "openssl", "ip"), needs_root=True),
        Suite("kv-kill", f"{REAL}/kv/kv_kill.py 15", f"{REAL}/kv/kv_kill.py 1000"),
        Suite("kv-processes", None, f"{REAL}/kv/kv_processes.py"),
        Suite("kv-bad-input", None, f"{REAL}/kv/kv_bad_input.py", ("curl", "faketime"), needs_root=True),
        Suite("kv-namespaces", None, f"{REAL}/kv/kv_namespaces.py", ("ip",), needs_root=True, needs_idle_machine=True),
        Suite("kv-etcd", f"{REAL}/kv/kv_etcd.py", programs=("etcd", "etcdctl", "sudo", "tmux", "openssl", "strace", "ip"), needs_root=True),
        Suite("kv-etcd-newer", f"{REAL}/kv/kv_etcd.py --newer full members data stranger client_errors limited_user",
              f"{REAL}/kv/kv_etcd.py --newer", ("etcd-newer", "sudo", "tmux", "openssl", "strace", "ip"), needs_root=True),
        Suite("kv-pane", None, f"{REAL}/kv/kv_pane.py", ("tmux", "openssl", "etcd", "etcdctl")),
    ]),
    *covering(("qd-cli",), [
        Suite("server-kill", f"{REAL}/session/survive.py --qd $QD --cycles 10", f"{REAL}/session/survive.py --qd $QD"),
        Suite("server-upgrade", f"{REAL}/session/survive.py --qd $QD --upgrade --cycles 5",
              f"{REAL}/session/survive.py --qd $QD --upgrade"),
        Suite("ssh", f"{REAL}/session/ssh_install.py", programs=("sshd", "ssh", "tmux", "fish", "zsh", "tcsh", "readelf"), needs_root=True,
              is_slow=True),
        Suite("ssh-slow-link", None, f"{REAL}/session/ssh.py --qd $QD", installs=("sshd", "ssh")),
    ]),
    *covering(fronts("fleet", "host", "logs", "search"), [
        replace(isolated("fleet", "fleet", ("sshd", "ssh", "tmux", "ip", "faketime")), needs_idle_machine=True),
        Suite("fleet-logins", f"{REAL}/fleet/fleet_logins.py", programs=("sshd", "ssh", "tmux", "ip", "sudo", "tcsh", "openssl"),
              needs_root=True),
        Suite("fleet-run", f"{REAL}/fleet/fleet_run.py", programs=("sshd", "ssh", "tmux", "ip", "sudo", "openssl"), needs_root=True),
        Suite("fleet-patterns", f"{REAL}/fleet/fleet_patterns.py", programs=("ansible",)),
        Suite("fleet-outage", f"{REAL}/fleet/fleet_outage.py", programs=("sshd", "ssh", "tmux", "ip", "nginx", "pg_ctlcluster"),
              needs_root=True),
        Suite("fleet-why", f"{REAL}/fleet/fleet_why.py", programs=("sshd", "ssh", "ip", "nginx"), needs_root=True),
        Suite("fleet-journal", f"{REAL}/fleet/fleet_journal.py", programs=("sshd", "ssh", "tmux", "ip", "journalctl"), needs_root=True),
    ], installs=("faketime",)),
    *covering(fronts("mcp", "fleet", "host", "kv", "logs"), [
        Suite("mcp", f"{REAL}/mcp/mcp_server.py", programs=("sshd", "ssh", "ip", "nginx", "redis-server", "pgrep"), needs_root=True,
              installs=("mcp-sdk",)),
    ]),
    *covering(fronts("proxy"), [
        Suite("h2spec", f"{REAL}/proxy/proxy_process.py h2spec", programs=("h2spec",)),
        replace(isolated("proxy", "http3", ("gtlsclient", "openssl", "curl", "tmux")), installs=("aioquic",)),
        Suite("http-cache", f"{REAL}/proxy/http_cache.py", programs=("node",), needs_root=True, installs=("http-cache-tests",)),
        Suite("proxy-curl", f"{REAL}/proxy/proxy_curl.py"),
        Suite("proxy-load", f"{REAL}/proxy/proxy_load.py 2000", f"{REAL}/proxy/proxy_load.py", installs=("h2load",)),
        Suite("proxy-process", None, f"{REAL}/proxy/proxy_process.py memory reloads transparent bad_input", installs=("nft", "h2load")),
        Suite("proxy-slow", None, f"{REAL}/proxy/proxy_slow.py", installs=("slowhttptest",)),
        Suite("proxy-grpc", None, f"{REAL}/proxy/grpc_proxy.py", installs=("grpcio",)),
        Suite("proxy-websocket", None, f"{REAL}/proxy/proxy_websocket.py", installs=("autobahn",)),
        Suite("proxy-autobahn", None, f"{REAL}/proxy/proxy_autobahn.py"),
        Suite("proxy-chromium", None, f"{REAL}/proxy/proxy_chromium.py", installs=("chromium",)),
    ], installs=("nginx",)),
    *covering(fronts("worker", "proxy"), [
        Suite("worker-peers", f"{REAL}/worker/worker_peers.py", programs=("node",), needs_root=True),
        Suite("worker-apis", f"{REAL}/worker/worker_apis.py", programs=("node",), needs_root=True),
        Suite("worker-wasm", f"{REAL}/worker/worker_wasm.py", programs=("node",), needs_root=True),
        Suite("worker-bindings", f"{REAL}/worker/worker_bindings.py", programs=("node",), needs_root=True),
        Suite("worker-sockets", f"{REAL}/worker/worker_sockets.py", programs=("node",), needs_root=True),
        Suite("worker-ordinary", f"{REAL}/worker/worker_ordinary.py", programs=("node",), needs_root=True),
        Suite("worker-node", f"{REAL}/worker/worker_node.py", programs=("node",), needs_root=True),
        Suite("worker-durable", f"{REAL}/worker/worker_durable.py", programs=("node",), needs_root=True),
        Suite("worker-services", f"{REAL}/worker/worker_services.py", programs=("node", "openssl", "pg_ctlcluster"), needs_root=True),
        isolated("worker", "worker-wasi", ("node",)),
    ], files=("tests/real/worker/workers/*",), installs=("workerd",)),
    *covering(fronts("plugin"), [
        Suite("zellij-plugins", f"{REAL}/plugin/zellij_plugins.py", f"{REAL}/plugin/zellij_plugins.py --full", ("tmux",),
              installs=("zellij",)),
    ]),
    *covering(fronts("build"), [
        replace(isolated("build", "build-turbo", ("node", "npm", "git")), installs=("turbo",)),
        Suite("build-random", f"{REAL}/build/build_random.py", f"{REAL}/build/build_random.py --full", ("git",)),
        Suite("build-buck", f"{REAL}/build/build_buck.py", programs=("c++", "ar", "rustc", "pkg-config", "curl", "git"),
              installs=("clang",)),
        replace(isolated("build", "build-remote", ("node", "npm", "git", "g++", "bwrap", "openssl")), installs=("turbo", "buildbox")),
    ]),
    *covering(fronts("lint"), [
        replace(isolated("lint", "lint-ruff", ("ruff",)), installs=("ruff-fixtures",)),
    ]),
    *covering(fronts("logs", "pipeline"), [
        Suite("journal-boots", f"{REAL}/logs/journal_boots.py", programs=("journalctl", "/lib/systemd/systemd-journal-remote")),
        Suite("log-senders", "tests/real/logs/senders.sh logger nginx", "tests/real/logs/senders.sh",
              installs=("nginx", "rsyslogd", "opentelemetry")),
        Suite("prometheus", f"{REAL}/logs/prometheus.py", programs=("prometheus",)),
        Suite("kafka", f"{REAL}/logs/logs_kafka.py", programs=("kcat",)),
        Suite("journald", f"{REAL}/logs/logs_services.py journald", programs=("journalctl", "/lib/systemd/systemd-journal-remote")),
        Suite("log-delivery", f"{REAL}/logs/logs_delivery.py", programs=("journalctl", "/lib/systemd/systemd-journal-remote", "tmux")),
        Suite("postgres", f"{REAL}/logs/logs_services.py postgres", programs=("pg_ctlcluster", "openssl")),
        Suite("docker", None, f"{REAL}/logs/logs_services.py docker", ("dockerd", "docker", "busybox"), needs_root=True),
        Suite("clickhouse", None, f"{REAL}/logs/logs_services.py clickhouse", ("clickhouse-server",)),
        Suite("opensearch", None, f"{REAL}/logs/logs_services.py opensearch", ("opensearch", "openssl", "tmux")),
        Suite("s3", None, f"{REAL}/logs/logs_services.py s3", ("weed", "curl")),
    ]),
    *covering(fronts("vm"), [
        Suite("vm-linux", f"{REAL}/vm/vm_boot.py", f"{REAL}/vm/vm_linux.py", needs_root=True, needs_guest=True),
        Suite("vm-firecracker", f"{REAL}/vm/vm_firecracker.py", needs_root=True, needs_guest=True),
        isolated("vm", "vm-image", (*REGISTRY, "tmux"), needs_guest=True),
        Suite("vm-faults", None, f"{REAL}/vm/vm_faults.py", needs_root=True, needs_guest=True),
    ], files=("tests/real/vm/*.c",)),
    *covering(fronts("vm", "logs", "host"), [
        Suite("guests", f"{REAL}/vm/guests.py", programs=("libvirtd", "virsh", "qemu-system-x86_64", "qemu-img", "tmux", "sudo", "ip"),
              needs_root=True, needs_guest=True, emulates_guest=True),
    ]),
    *covering(DEFAULT_LAYOUT, [
        Suite("vm-emulated", f"{REAL}/vm/vm_emulated.py", programs=("qemu-system-x86_64", "qemu-img", "umoci", "busybox", "tmux", "pgrep"),
              needs_root=True, needs_guest=True, emulates_guest=True),
    ]),
    *covering(fronts("vm", "host", "logs", "pipeline"), [
        isolated("vm", "vm-cloud", ("qemu-img", "sfdisk", "busybox", "tmux"), needs_guest=True),
    ]),
    *covering(fronts("vm", "host", "logs", "pipeline"), [
        Suite("vm-guides", f"{REAL}/release/guides.py --vm", programs=("tmux", "busybox"), needs_root=True, needs_guest=True),
    ], files=("assets/guide/*",)),
    *covering(DEFAULT_LAYOUT, [
        Suite("readme-incident", f"{REAL}/why/readme_incident.py", programs=("nginx", "tmux", "curl", "ip"), needs_root=True),
        Suite("root-incident", f"{REAL}/root/root_incident.py", programs=("sudo", "nginx", "tmux", "openssl", "ip", "curl"),
              needs_root=True),
        Suite("first-start", f"{REAL}/release/first_start.py", programs=("tmux", "ip"), needs_root=True),
        Suite("incident", None, f"{REAL}/session/incident.py 100"),
        Suite("logout", None, f"{REAL}/session/logout.py", ("sshd", "nginx", "tmux"), needs_root=True),
        Suite("upgrade-release", f"{REAL}/release/upgrade_release.py", programs=("tmux",), installs=("previous-release",)),
        Suite("vm-upgrade", None, f"{REAL}/vm/upgrade.py", needs_root=True, needs_guest=True, installs=("nginx",)),
    ]),
    *covering(fronts("*"), [
        Suite("root-view", f"{REAL}/root/root_view.py", programs=("sudo", "doas", "tmux", "zstd", "openssl", "ip", "ss", "ps", "curl"),
              needs_root=True, is_slow=True, installs=("journalctl",)),
        # The host engines of other suites would see these mounts hang.
        Suite("hung-mount", f"{REAL}/session/hung_mount.py", programs=("tmux",), needs_root=True, needs_idle_machine=True),
        Suite("sick-server", f"{REAL}/session/sick_server.py", programs=("tmux", "ip", "pgrep", "setpriv", "prlimit"), needs_root=True,
              needs_idle_machine=True),
        Suite("hung-directories", f"{REAL}/session/hung_directories.py", programs=("tmux",), needs_root=True, needs_idle_machine=True),
        Suite("cargo-install", None, f"{REAL}/release/cargo_install.py", ("git", "tmux", "clang")),
    ]),
    *covering(fronts("*"), [
        Suite("guides", f"{REAL}/release/guides.py --no-vm", programs=("tmux", "make", "busybox", "htop", "pgrep", "nginx"),
              needs_root=True, is_slow=True),
    ], files=("assets/guide/*",), installs=("ssh", "journalctl")),
    *covering(fronts("*"), [
        Suite("json-fields", f"{REAL}/release/json_fields.py", needs_root=True, installs=("node", "systemctl", "ssh"),
              programs=(*CLUSTER, *DAEMONS, "etcdctl", "git", "pg_ctlcluster", "redis-server")),
    ], files=("tests/compat/json.txt", "tests/compat/interface.txt", "assets/guide/pods.md", "engines/machine/kernel/tests/kernel/data/*",
              "engines/machine/probe/tests/objects/*")),
    *covering(fronts("*"), [
        Suite("release-archive", None, f'.ci/release "$SCRATCH" && {REAL}/release/archive.py "$SCRATCH"', ("tmux",), needs_root=True,
              installs=("busybox",)),
    ], files=(".ci/release", ".ci/licenses.py")),
]
