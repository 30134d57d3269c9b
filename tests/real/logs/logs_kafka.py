#!/usr/bin/env python3
"""The Kafka source and sink against librdkafka: its mock cluster of three brokers, and kcat as producer and consumer."""

import contextlib
import ctypes
import socket
import socketserver
import struct
import subprocess
import sys
import threading
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.logs.pipelinelib import Bench, expect, file_sink, file_source, read_events, stop, write_lines
from real.lib.session import until

COUNT = 20_000
LIST_OFFSETS, API_VERSIONS, UNSUPPORTED_VERSION = 2, 18, 35


def frames(connection):
    with contextlib.suppress(OSError), connection.makefile("rb") as stream:
        while length := stream.read(4):
            yield length + stream.read(int.from_bytes(length))


class Relay(socketserver.BaseRequestHandler):
    """Stands in front of a mock broker, whose refusal of a newer ApiVersions request is malformed, and refuses as Kafka does.

    Kafka refuses in the layout of version 0 (KIP-511), whose array has a four-byte length. The mock writes a one-byte length:

        Kafka                    0023 00000001 0012 0000 0002
        librdkafka 2.0 and 2.14  0023       01 0012 0000 0002 00000000

    That is no valid compact array either, since its length would be 02. krafka has no option to start with an older version.
    """

    def handle(self):
        with socket.create_connection(("127.0.0.1", self.server.broker)) as broker:
            threading.Thread(target=self.respond, args=[broker], daemon=True).start()
            for frame in frames(self.request):
                key, version, request_id = struct.unpack_from(">hhi", frame, 4)
                if key == API_VERSIONS and version > 2:
                    self.request.sendall(struct.pack(">iihihhh", 16, request_id, UNSUPPORTED_VERSION, 1, API_VERSIONS, 0, 2))
                else:
                    broker.sendall(frame)
            broker.shutdown(socket.SHUT_RDWR)

    def respond(self, broker):
        for frame in frames(broker):
            for port, relayed in self.server.ports.items():
                frame = frame.replace(b"127.0.0.1" + port.to_bytes(4), b"127.0.0.1" + relayed.to_bytes(4))
            with contextlib.suppress(OSError):
                self.request.sendall(frame)


def start_cluster():
    """Starts the brokers in this process, and returns their addresses."""
    library = ctypes.CDLL("librdkafka.so.1")
    library.rd_kafka_new.restype = library.rd_kafka_mock_cluster_new.restype = ctypes.c_void_p
    library.rd_kafka_mock_cluster_bootstraps.restype = ctypes.c_char_p
    client = ctypes.c_void_p(library.rd_kafka_new(0, None, None, 0))
    cluster = ctypes.c_void_p(library.rd_kafka_mock_cluster_new(client, 3))
    # Its responses to newer ListOffsets requests have a field of the wrong size.
    library.rd_kafka_mock_set_apiversion(cluster, LIST_OFFSETS, 0, 3)
    ports = [int(address.split(":")[1]) for address in library.rd_kafka_mock_cluster_bootstraps(cluster).decode().split(",")]
    relays = {port: socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) for port in ports}
    for port, relay in relays.items():
        relay.daemon_threads, relay.broker = True, port
        relay.ports = {port: relay.server_address[1] for port, relay in relays.items()}
        threading.Thread(target=relay.serve_forever, daemon=True).start()
    return ",".join(f"127.0.0.1:{relay.server_address[1]}" for relay in relays.values())


def kcat(*arguments, lines=()):
    text = "".join(f"{line}\n" for line in lines)
    return subprocess.run(["kcat", "-q", "-b", brokers, *arguments], input=text, text=True, stdout=subprocess.PIPE, check=True).stdout


def consume(topic, template):
    return sorted(kcat("-C", "-e", "-t", topic, "-f", f"{template}\n").splitlines())


def messages(*names):
    return sorted(event["message"] for name in names for event in read_events(name))


def source(topic, group):
    return {"type": "kafka", "bootstrap_servers": brokers, "topics": [topic], "group_id": group, "auto_offset_reset": "earliest",
            "session_timeout_ms": 6000, "commit_interval_ms": 200}


with Bench() as bench:
    brokers = start_cluster()
    lines = [f"line {n}" for n in range(COUNT)]

    write_lines("in.log", lines)
    kcat("-P", "-t", "theirs", "-K", "|", lines=[f"{line}|{line}" for line in lines])
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"]:
        sink = {"type": "kafka", "bootstrap_servers": brokers, "topic": codec, "compression": codec, "key_field": "message",
                "headers_key": "meta", "encoding": {"codec": "text"}}
        writer = bench.pipeline(codec, file_source("in.log"), sink, '.meta = {"team": "ops"}')
        expected = [f"{line} team=ops" for line in consume("theirs", "%p %k %s")]
        kcat("-L", "-t", codec)
        expect(f"kcat reads {codec}, with each key in kcat's own partition", lambda codec=codec: consume(codec, "%p %k %s %h"), expected)
        assert stop(writer) == 0

    expected = []
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"]:
        expected += (written := [f"{codec} {line}" for line in lines[:2000]])
        kcat("-P", "-t", "mixed", "-z", codec, lines=written)
    first = bench.pipeline("first", source("mixed", "readers"), file_sink("first.out"))
    expect("the source reads all of kcat's codecs", lambda: messages("first.out"), sorted(expected))
    assert stop(first) == 0
    kcat("-P", "-t", "mixed", lines=["later"])
    first = bench.pipeline("first", source("mixed", "readers"), file_sink("first.out"))
    expect("a restart continues at the committed offsets", lambda: messages("first.out"), sorted([*expected, "later"]))
    first.kill()

    blocked = {"type": "http", "uri": "http://127.0.0.1:1", "encoding": {"codec": "json"}}
    stuck = bench.pipeline("stuck", source("theirs", "careful"), blocked)
    assert until(lambda: "request failed, retrying" in Path("stuck.err").read_text())
    stuck.kill()
    members = [bench.pipeline(name, source("theirs", "careful"), file_sink(f"{name}.out")) for name in "ab"]
    expect("two members get all that a killed one had not delivered", lambda: sorted(set(messages("a.out", "b.out"))), sorted(lines))
    assert all(stop(member) == 0 for member in members)
