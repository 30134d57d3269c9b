#!/usr/bin/env python3
"""kill -9 under load, again and again, on one directory: kv_kill.py [CYCLES]

When the kill comes, eight writers put 1 KiB values, a region is being split or merged, and a transaction spans the two
halves. After each start every acknowledged write is there, the transaction is whole, the replicas' hashes are equal, and the
regions leave no gap.
"""

import itertools
import json
import random
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.kv.kvlib import QD, WORK, field, kill, ok, serve, status, varint

WRITERS, KEYS = 8, 16


def frame(kind, flags, stream, body):
    return len(body).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big") + body


HEADERS = {":method": "POST", ":scheme": "http", ":path": "/tikvpb.Tikv/RawPut", "content-type": "application/grpc"}
HPACK = b"".join(b"\0" + varint(len(k)) + k.encode() + varint(len(v)) + v.encode() for k, v in HEADERS.items())


def write(address, region, writer):
    """Calls RawPut until the server is gone, with as little of HTTP/2 as that takes: a process for each put is no load."""
    with socket.create_connection(tuple(address.split(":"))) as connection, connection.makefile("rb") as replies:
        connection.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, 0, b""))
        for stream in itertools.count(1, 2):
            key, number = f"w{writer}/{random.randrange(KEYS)}", next(serial)
            put = field(1, field(1, region)) + field(2, key.encode()) + field(3, b"%01024d" % number)
            allowed.setdefault(key, {None}).add(number)
            connection.sendall(frame(1, 4, stream, HPACK) + frame(0, 1, stream, len(put).to_bytes(5, "big") + put))
            while len(head := replies.read(9)) == 9:
                body = replies.read(int.from_bytes(head[:3], "big"))
                if head[3] == 0:
                    break
            else:
                return
            # An empty message is a reply without an error.
            if body == bytes(5):
                allowed[key] = {number}
                acknowledged[writer] += 1
            else:
                time.sleep(0.005)


def scan(address, *flags):
    return {pair["key"]: int(pair["value"]) for pair in map(json.loads, ok(address, "scan", "--json", *flags).splitlines())}


def verify(address):
    """Returns the regions."""
    found = scan(address, "--raw")
    for key in {*allowed, *found}:
        assert found.get(key) in allowed[key], f"{key} is {found.get(key)}, not one of {allowed[key]}"
        allowed[key] = {found.get(key)}
    pair = scan(address)
    assert pair.get("a") == pair.get("z") and pair.get("a", -1) >= committed, f"{committed} was committed: {pair}"
    ok(address, "check")
    now = status(address)
    assert all(node["state"] == "up" for node in now["nodes"]), now
    assert ["", *(r["end"] for r in now["regions"])] == [*(r["start"] for r in now["regions"]), ""], now
    return now["regions"]


cycles = int(sys.argv[1]) if sys.argv[1:] else 1000
# For each key, the last value that was acknowledged and those that were sent after it.
allowed, acknowledged, serial = {}, [0] * WRITERS, itertools.count()
committed, transactions, reshapes = -1, 0, 0
server = serve(WORK / "data")
ok(server.address, "split", "--raw", "w")
regions = verify(server.address)
for cycle in range(1, cycles + 1):
    with ThreadPoolExecutor(WRITERS) as pool:
        for n in range(WRITERS):
            pool.submit(write, server.address, regions[-1]["region"], n)
        txn, admin = (
            subprocess.Popen([QD, "kv", *words, "--pd", server.address], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            for words in (["txn", f"put a {cycle}", f"put z {cycle}"], ["split", "m"] if len(regions) == 2 else ["merge", "1"])
        )
        time.sleep(random.uniform(0.02, 0.25))
        kill(server, txn, admin)
    server.stdout.close()
    if txn.returncode == 0:
        committed, transactions = cycle, transactions + 1
    server = serve(WORK / "data")
    before, regions = len(regions), verify(server.address)
    assert admin.returncode != 0 or len(regions) != before, "an acknowledged split or merge is lost"
    reshapes += len(regions) != before
    if cycle % 25 == 0 or cycle == cycles:
        print(f"{cycle} kills: {sum(acknowledged)} puts, {transactions} transactions, {reshapes} splits and merges, none lost")
assert sum(acknowledged) > cycles, "there was no load"
print("ok")
