"""The benchmarks that `tests/run --bench` runs. BENCHMARKS.md has the figures of their long forms."""

from suites import CLUSTER, Suite

BENCH = "python3 tests/bench"
LINUX_SOURCE = "/usr/src/linux-source-6.1.tar.xz"


def script(name: str, programs: tuple[str, ...] = (), needs_root: bool = False, installs: tuple[str, ...] = ()) -> Suite:
    """Returns a benchmark whose long form is `--full`."""
    return Suite(name.replace("/", "-").replace("_", "-"), f"{BENCH}/{name}.py", f"{BENCH}/{name}.py --full", programs, needs_root,
                 installs=installs)


BENCHMARKS = [
    Suite("mux", f"{BENCH}/mux", f"{BENCH}/mux --full", ("tmux",)),
    Suite("start", f"{BENCH}/start.py", programs=("rg", "readelf")),
    Suite("search", None, f'tar -C "$SCRATCH" -xf {LINUX_SOURCE} && QD_SEARCH="$QD search --no-index" {BENCH}/search/run "$SCRATCH"',
          ("rg", "xz"), installs=("linux-source",)),
    script("logs/compare", ("mawk", "lnav", "/usr/bin/time")),
    script("logs/grouping", ("/usr/bin/time",), installs=("duckdb",)),
    Suite("kv", f"{BENCH}/kv.py --seconds 2 --rounds 1 --clients 32", f"{BENCH}/kv.py --seconds 5", ("etcd",)),
    script("kv_long", ("etcd",)),
    Suite("proxy", f"{BENCH}/proxy/compare.py 3 20000", f"{BENCH}/proxy/compare.py 25 20000", ("haproxy", "nginx", "h2load", "wrk")),
    script("proxy/cpu", ("haproxy", "nginx", "h2load", "openssl")),
    script("cache", ("nginx", "h2load"), needs_root=True),
    script("worker", ("node", "wrk"), needs_root=True, installs=("workerd",)),
    Suite("vm", f"{BENCH}/vm.py linux", f"{BENCH}/vm.py", ("qemu-system-x86_64",), needs_root=True, needs_guest=True),
    Suite("host", f"{BENCH}/host.py sample --seconds 30", programs=("btop",)),
    Suite("host-log", f"{BENCH}/host.py log --seconds 30"),
    script("why", ("nginx", "redis-server", "nft", "curl"), needs_root=True),
    script("database", ("pg_ctlcluster", "pg_activity", "ip", "setpriv", "tmux"), needs_root=True),
    script("deploy", ("nginx", "awk"), needs_root=True),
    Suite("oci", f"{BENCH}/oci.py", programs=("runc", "busybox"), needs_root=True, needs_oci_runtime=True),
    Suite("kube", None, f"{BENCH}/kube.py", (*CLUSTER, "k9s"), needs_root=True),
    Suite("pod", f"{BENCH}/pod.py", programs=("clang",), installs=("wasi",)),
    script("build", ("node", "npm", "git"), needs_root=True, installs=("turbo",)),
    script("lint", ("ruff",)),
    script("fleet", ("sshd", "ssh", "ip", "clush"), needs_root=True, installs=("faketime",)),
    script("recorder"),
    Suite("recorder-loss", f"{BENCH}/recorder.py --loss", f"{BENCH}/recorder.py --loss --full"),
    script("scale", ("prlimit",)),
    script("soak"),
]
