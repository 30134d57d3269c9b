"""Redis servers on loopback, for a caller with network and pid namespaces of its own. QD_REDIS_SERVER names another build, or Valkey."""

import itertools
import os
import subprocess
import tempfile
from pathlib import Path

from real.lib.session import until

PORTS = itertools.count(7000)


class Server:
    """A server with these lines of configuration."""

    def __init__(self, *lines: str, port: int = 0) -> None:
        self.port = port or next(PORTS)
        self.address = f"127.0.0.1:{self.port}"
        self.dir = Path(tempfile.mkdtemp(prefix="redis-", dir=Path.cwd()))
        is_sentinel = any(line.startswith("sentinel") for line in lines)
        common = [f"port {self.port}", "bind 127.0.0.1", 'save ""', "repl-diskless-sync-delay 0", "slowlog-log-slower-than -1"]
        (self.dir / "conf").write_text("\n".join([*common, *lines, ""]))
        command = [os.environ.get("QD_REDIS_SERVER", "redis-server"), "./conf", *["--sentinel"] * is_sentinel]
        self.process = subprocess.Popen(command, cwd=self.dir, stdout=subprocess.DEVNULL)
        assert until(lambda: self.cli("ping")), lines

    def cli(self, *words: object) -> str:
        command = ["redis-cli", "-c", "-p", str(self.port), *map(str, words)]
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()

    def wait(self, text: str, *words: object) -> None:
        assert until(lambda: text in self.cli(*words)), (text, self.cli(*words))

    def fill(self, prefix: str, count: int, size: int = 10) -> None:
        script = "for i = 1, ARGV[1] do redis.call('set', KEYS[1] .. i, string.rep('x', ARGV[2])) end return 'filled'"
        assert self.cli("eval", script, 1, prefix, count, size) == "filled"

    def replica(self) -> "Server":
        replica = Server(f"replicaof 127.0.0.1 {self.port}")
        replica.wait("master_link_status:up", "info")
        return replica

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


def cluster(replicas: int) -> list[Server]:
    """Returns three primaries, then a replica for each of the first `replicas`."""
    nodes = [Server("cluster-enabled yes", "maxmemory 64mb") for _ in range(3 + replicas)]
    # Equal epochs are resolved by gossip, during which a failover can lose its vote.
    for epoch, node in enumerate(nodes, 1):
        node.cli("cluster", "set-config-epoch", epoch)
    for node, slots in zip(nodes, [(0, 5460), (5461, 10922), (10923, 16383)], strict=False):
        node.cli("cluster", "addslotsrange", *slots)
    for node, other in itertools.combinations(nodes, 2):
        node.cli("cluster", "meet", "127.0.0.1", other.port)
    for primary, replica in zip(nodes, nodes[3:], strict=False):
        replica.wait("OK", "cluster", "replicate", primary.cli("cluster", "myid"))
        replica.wait("master_link_status:up", "info")
        for node in nodes:
            node.wait(f"slave {primary.cli('cluster', 'myid')}", "cluster", "nodes")
    for node in nodes:
        node.wait("cluster_state:ok", "cluster", "info")
    return nodes


def fail_primary(nodes: list[Server], index: int) -> None:
    """Kills a primary that has no replica, and waits until the cluster is down."""
    nodes[index].kill()
    others = [node for node in nodes if node is not nodes[index]]
    for node in others:
        node.cli("config", "set", "cluster-node-timeout", 1500)
    for node in others:
        node.wait("cluster_state:fail", "cluster", "info")
