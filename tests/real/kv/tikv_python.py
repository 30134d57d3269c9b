#!/usr/bin/env python3
"""Runs PyPI's tikv-client against `qd kv serve`, across split regions."""
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib.session import QD, enter_home, qd, until

try:
    from tikv_client import RawClient, TransactionClient
except ImportError:
    print("skipped: the Python package tikv-client is not installed")
    sys.exit(0)

enter_home()
server = subprocess.Popen([QD, "kv", "serve", "-q", "--data", "d", "--listen", "127.0.0.1:0"], stdout=subprocess.PIPE, text=True)
try:
    address = server.stdout.readline().strip()
    assert until(lambda: subprocess.run([QD, "kv", "split", "k5", "--pd", address], capture_output=True).returncode == 0)
    qd("kv", "split", "--raw", "k", "--pd", address)

    client = TransactionClient.connect([address])
    pairs = [(b"k%d" % n, b"v%d" % n) for n in range(10)]
    for is_pessimistic in (False, True):
        txn = client.begin(pessimistic=is_pessimistic)
        for key, value in pairs:
            txn.put(key, value + bytes([is_pessimistic]))
        txn.commit()
        snapshot = client.snapshot(client.current_timestamp(), False)
        assert sorted(snapshot.scan(b"k", b"l", 100)) == [(key, value + bytes([is_pessimistic])) for key, value in pairs]

    # The keys from 247 to 254 are also valid encoded keys of transactions.
    keys = [b"u" + n.to_bytes(8, "big") for n in range(247, 262)]
    raw = RawClient.connect([address])
    raw.batch_put({key: b"v" for key in keys})
    assert RawClient.connect([address]).scan_keys(keys[3], keys[13], 100) == keys[3:13]
    assert sorted(key for key, _ in raw.batch_get(keys)) == keys
    raw.delete_range(keys[1], keys[-1])
    assert [key for key in keys if raw.get(key)] == [keys[0], keys[-1]]
    print("ok: transactions and raw keys")
finally:
    server.kill()
    server.wait()
