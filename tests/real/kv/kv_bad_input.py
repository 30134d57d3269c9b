#!/usr/bin/env python3
"""Damaged files, a full disk, a wrong cluster id, a clock set back, malformed gRPC: a node refuses or recovers, logs the cause,
and loses nothing that it acknowledged. Needs root (for a small tmpfs), curl and faketime."""

import atexit
import glob
import json
import os
import random
import shutil
import socket
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.kv.kvlib import SECRET, WORK, kill, kv, ok, replicated_on, serve, status, until

PIPED = {"stderr": subprocess.PIPE}


def fill(server, prefix):
    lines = (json.dumps({"key": f"{prefix}{n}", "value": "needle" * n}) for n in range(300))
    ok(server.address, "import", input="\n".join(lines))
    return ok(server.address, "scan")


def used(data, nodes):
    """Leaves a directory with keys in both databases and in a segment of the log; returns them."""
    server = serve(data, "--nodes", nodes)
    fill(server, "old")
    server.terminate()
    server.wait()
    server = serve(data, "--nodes", nodes)
    keys = fill(server, "new")
    kill(server)
    return keys


def segment(node):
    return next(node.glob("raft-*.log"))


def damaged_files():
    keys = used(WORK / "one", 1)
    damages = {
        "halved": lambda b: b[: len(b) // 2],
        "emptied": lambda b: b"",
        "overwritten": lambda b: random.randbytes(len(b)),
        "with changed bytes": lambda b: b.replace(b"needle", b"noodle"),
    }
    for name in ("raft.db", "raft.db-wal", segment(WORK / "one/1").name, "kv.db", "kv.db-wal", "kv.values"):
        for how, damage in damages.items():
            data = shutil.copytree(WORK / "one", WORK / "copy")
            (data / "1" / name).write_bytes(damage((data / "1" / name).read_bytes()))
            server = serve(data, "--nodes", 1, **PIPED)
            if server.address:
                assert ok(server.address, "scan") == keys, f"{name} {how}: keys are lost"
                print(f"{name} {how}: recovers with every key")
            else:
                message = server.stderr.read().strip()
                assert server.wait() == 1 and ("raft" in message or "kv." in message), message
                print(f"{name} {how}: {message}")
            kill(server)
            shutil.rmtree(data)


def repair_of_a_damaged_node():
    keys = used(WORK / "three", 3)
    segment(WORK / "three/2").write_bytes(b"")
    server = serve(WORK / "three", **PIPED)
    print(server.stderr.readline().strip())
    assert ok(server.address, "scan") == keys
    ok(server.address, "node", "kill", 2)
    ok(server.address, "remove-node", 2)
    shutil.rmtree(WORK / "three/2")
    ok(server.address, "node", "start", 2)
    until("three voters", lambda: replicated_on((1, 2, 3), server.address))
    print(ok(server.address, "check").strip())


def full_disk():
    disk = WORK / "disk"
    disk.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=4m", "tmpfs", disk], check=True)
    atexit.register(subprocess.run, ["umount", disk])
    server, count, value = serve(disk, **PIPED), 0, "x" * 100_000
    while (put := kv(server.address, "put", "--raw", count, value)).returncode == 0:
        count += 1
    assert count and "has failed" in put.stderr, put.stderr
    print(put.stderr.strip(), server.stderr.readline().strip(), sep="\n")
    subprocess.run(["mount", "-o", "remount,size=64m", disk], check=True)
    until("all nodes", lambda: all(n["state"] == "up" for n in status(server.address)["nodes"]))
    assert all(ok(server.address, "get", "--raw", n).strip() == value for n in range(count))
    print(f"with room again it serves by itself, with all {count} acknowledged keys")


def grpc(server, method, body):
    """Returns a call's gRPC status and message."""
    command = ["curl", "-si", "--noproxy", "*", "--http2-prior-knowledge", "-H", "content-type: application/grpc"]
    done = subprocess.run([*command, "--data-binary", "@-", f"http://{server.address}/{method}"], input=body, capture_output=True)
    lines = done.stdout.decode("latin-1").splitlines()
    return " ".join(line.replace("%20", " ") for line in lines if line.startswith("grpc-"))


def framed(message):
    return b"\0" + len(message).to_bytes(4, "big") + message


def wrong_cluster_id():
    ours = serve(WORK / "ours", "--node", 1, "--secret", SECRET)
    kill(serve(WORK / "theirs", "--node", 2, "--secret", SECRET))
    message = [serve(WORK / "theirs", "--node", 2, "--secret", SECRET, "--join", ours.address, **PIPED).stderr.read()]
    (WORK / "theirs/cluster").write_text("5\n")
    message.append(serve(WORK / "theirs", "--node", 2, "--secret", SECRET, **PIPED).stderr.read())
    message.append(grpc(ours, "pdpb.PD/GetAllStores", framed(b"\x0a\x02\x08\x05")))
    for sentence, words in zip(message, ("--join leads to cluster", "cluster 5", "mismatch cluster id")):
        assert words in sentence, sentence
        print(sentence.strip())


def clock_set_back():
    offset = WORK / "offset"
    offset.write_text("+0")
    faked = {
        "LD_PRELOAD": glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")[0],
        "FAKETIME_TIMESTAMP_FILE": str(offset),
        "FAKETIME_NO_CACHE": "1",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
    }
    server, stamps = serve(WORK / "clock", env=faked), []
    for step in range(6):
        if step == 2:
            offset.write_text("-1h")
        if step == 4:
            kill(server)
            server = serve(WORK / "clock", env=faked)
        stamps.append(json.loads(ok(server.address, "put", "--json", step, 1))["commit_ts"] >> 18)
        time.sleep(0.1)
    # PD reports heartbeats by the server's clock.
    assert '"up":false' in ok(server.address, "members", "--json"), "the clock was not set back"
    assert stamps == sorted(set(stamps)) and len(ok(server.address, "scan").splitlines()) == 6, stamps
    print("timestamps go on, also over a restart; milliseconds:", [s - stamps[0] for s in stamps])


def malformed_grpc():
    server = serve(WORK / "grpc", "--node", 1, "--secret", SECRET, **PIPED)
    keys = fill(server, "k")
    for method in ("tikvpb.Tikv/KvPrewrite", "pdpb.PD/GetRegion", "quarterdeck.Peers/Talk"):
        for body in (b"", b"\0\xff\xff\xff\xff", b"\7\0\0\0\0", framed(b"\xff" * 30), framed(b"\x7b" * 9999)):
            message = grpc(server, method, body)
            assert "grpc-message" in message and "grpc-status: 0" not in message, (method, body[:9], message)
            print(f"{method}: {message[:130]}")
    for preface in (b"", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n") * 100:
        with socket.create_connection(tuple(server.address.split(":"))) as connection:
            connection.sendall(preface + os.urandom(500))
    assert ok(server.address, "scan") == keys
    kill(server)
    assert "panicked" not in server.stderr.read()


for case in (damaged_files, repair_of_a_damaged_node, full_disk, wrong_cluster_id, clock_set_back, malformed_grpc):
    if case.__name__ in sys.argv or len(sys.argv) == 1:
        print(f"== {case.__name__}")
        case()
print("ok")
