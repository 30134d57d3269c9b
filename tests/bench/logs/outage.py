#!/usr/bin/env python3
"""Sends 100 numbered lines a second through a disk buffer to an `http` sink whose peer is down, then starts the peer.

Usage: QD=target/release/qd tests/bench/logs/outage.py [SECONDS]
The outage lasts an hour unless said. Exits with 1 if a line has not arrived two minutes after its end.
"""
import http.server, os, subprocess, sys, tempfile, threading, time

seconds = int(sys.argv[1]) if len(sys.argv) > 1 else 3600
received = []


class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        received.extend(map(int, self.rfile.read(int(self.headers["content-length"])).split()))
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_):
        pass


# Bound but not listening: the port stays ours and refuses connections.
peer = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver, bind_and_activate=False)
peer.server_bind()
with tempfile.TemporaryDirectory(prefix="qd-outage-") as base:
    with open(f"{base}/c.yaml", "w") as f:
        f.write(f"data_dir: {base}\nsources:\n  in: {{type: stdin}}\nsinks:\n  out: {{type: http, inputs: [in], "
                f"uri: 'http://127.0.0.1:{peer.server_port}/', encoding: {{codec: text}}, framing: {{method: newline_delimited}}, "
                "healthcheck: false, buffer: {type: disk, max_size: 300000000}}\n")
    command = [os.environ.get("QD", "target/release/qd"), "logs", "run", "-q", "--name", f"outage-{os.getpid()}", "-c", f.name]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.DEVNULL, bufsize=0) as qd:
        for second in range(seconds):
            qd.stdin.write(b"".join(b"%d\n" % (second * 100 + i) for i in range(100)))
            time.sleep(1)
        peer.server_activate()
        threading.Thread(target=peer.serve_forever, daemon=True).start()
        sent, back = set(range(seconds * 100)), time.monotonic()
        while (lost := sent - set(received)) and time.monotonic() - back < 120:
            time.sleep(0.5)
        print(f"down for {seconds} s: {len(sent)} lines, {len(lost)} lost, {len(received) - len(set(received))} twice, "
              f"{time.monotonic() - back:.0f} s after the peer's return")
sys.exit(bool(lost))
