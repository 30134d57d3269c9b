#!/usr/bin/env python3
"""What only a cluster of several processes shows: a deadlock across two of them, the slow log, and replicas that move to a new node."""

import json
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.kv.kvlib import SECRET, WORK, field, kv, ok, replicated_on, serve, status, until

servers = {}


def join(node):
    first = ["--join", servers[1].address] if servers else []
    servers[node] = serve(WORK / str(node), "--node", node, "--secret", SECRET, *first)


def lock(key, start, wait_ms):
    """The number of the field of KeyError with which KvPessimisticLock answers, or None when the lock is taken."""
    region, node = places[key]
    request = b"".join(field(*f) for f in [
        (1, field(1, region)), (2, field(1, 5) + field(2, key)), (3, key), (4, start), (5, 60_000), (6, start), (8, wait_ms)])
    reply = subprocess.check_output(
        ["curl", "-s", "--noproxy", "*", "--http2-prior-knowledge", "-H", "content-type: application/grpc", "--data-binary", "@-",
         f"http://{servers[node].address}/tikvpb.Tikv/KvPessimisticLock"], input=len(request).to_bytes(5, "big") + request)[5:]
    assert reply[:1] != b"\x0a", f"a region error: {reply}"
    return reply[2 + (reply[1] >> 7)] >> 3 if reply[:1] == b"\x12" else None


for node in (1, 2, 3):
    join(node)
pd = servers[1].address
until("three voters", lambda: replicated_on((1, 2, 3), pd))
ok(pd, "split", "m")
until("leaders", lambda: replicated_on((1, 2, 3), pd))
places = {key: (region["region"], node) for key, region, node in zip((b"a", b"z"), status(pd)["regions"][-2:], (1, 2))}
for region, node in places.values():
    until("a transfer", lambda: kv(pd, "transfer-leader", region, node).returncode == 0)
first = int(time.time() * 1000) << 18
assert lock(b"a", first, 1) is None and lock(b"z", first + 1, 1) is None
LOCKED, DEADLOCK = 1, 6
assert lock(b"a", first + 2, 700) == LOCKED
assert "PessimisticLock" in json.dumps(status(pd)["slow"])
print("a request that waits is in the slow log")
answers = list(ThreadPoolExecutor().map(lock, (b"z", b"a"), (first, first + 1), (3000, 3000)))
assert DEADLOCK in answers, answers
print("a deadlock across two processes is found")

for key in "bcdefg":
    until("a split", lambda: kv(pd, "split", key).returncode == 0)
    ok(pd, "put", key, key)
join(4)
regions = lambda: status(pd)["regions"]
until("replicas on the new node", lambda: sum(p["node"] == 4 for r in regions() for p in r["peers"]) >= 4 and all(len(r["peers"]) == 3 for r in regions()))
assert all(ok(servers[4].address, "get", key).strip() == key for key in "bcdefg")
print("replicas move to a new node, and every key is there")
