"""Stages incidents on Debian's etcd, for the suite and the gallery."""

import subprocess
from pathlib import Path

from real.kv.kvlib import Etcd, until

QUOTA = ("--quota-backend-bytes", 4 << 20)


def cluster(count: int, *flags: object) -> Etcd:
    """Starts a cluster with a few keys, and waits for all members."""
    etcd = Etcd(count, *flags)
    until("a healthy etcd", lambda: etcd.ctl("endpoint", "health").returncode == 0)
    for key in "/app/config/mode", "/app/users/ada", "/app/users/grace":
        etcd.ctl("put", key, "1", check=True)
    return etcd


def fill(etcd: Etcd) -> None:
    """Rewrites one key until its history raises NOSPACE."""
    until("NOSPACE", lambda: "space exceeded" in etcd.ctl("put", "/jobs/state/all", input="x" * 300_000).stderr)


def tls_flags(directory: Path) -> list[str]:
    """Creates certificates with kubeadm's names, and returns the server's flags."""
    request = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"
    signed = "-CA ca.crt -CAkey ca.key -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    for name, rest in ("ca", ""), ("server", signed), ("healthcheck-client", signed):
        command = f"{request} -subj /O={name} -keyout {name}.key -out {name}.crt {rest}"
        subprocess.run(command.split(), cwd=directory, check=True, capture_output=True)
    return [f"--cert-file={directory}/server.crt", f"--key-file={directory}/server.key", f"--trusted-ca-file={directory}/ca.crt",
            "--client-cert-auth"]
