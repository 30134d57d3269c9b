"""Stages nginx in front of a shop that calls Redis. The caller provides network and pid namespaces."""

import contextlib
import http.client
import os
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

from real.lib.session import until

NGINX_PORT, SHOP_PORT, REDIS_PORT = 80, 8080, 6379
SHOP = f"""import http.server, socket, time
class Shop(http.server.BaseHTTPRequestHandler):
    wbufsize = -1
    def do_GET(self):
        with socket.create_connection(("127.0.0.1", {REDIS_PORT})) as redis:
            redis.sendall(b"*2\\r\\n$3\\r\\nGET\\r\\n$4\\r\\ncart\\r\\n")
            redis.recv(99)
        time.sleep({{"/pay": 0.1, "/hang": 600}}.get(self.path, 0))
        self.send_response(503 if self.path == "/pay" else 200)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"ok")
    def log_message(self, *_):
        pass
http.server.ThreadingHTTPServer(("127.0.0.1", {SHOP_PORT}), Shop).serve_forever()
"""
# Every request is in both logs.
NGINX = f"""daemon off; pid DIR/nginx.pid; error_log DIR/error.log; events {{}}
http {{
    log_format timed '$remote_addr - - [$time_local] "$request" $status $body_bytes_sent "-" "$http_user_agent" rt=$request_time';
    access_log DIR/access.log;
    access_log DIR/timed.log timed;
    server {{
        listen 127.0.0.1:{NGINX_PORT};
        location / {{ proxy_pass http://127.0.0.1:{SHOP_PORT}; }}
    }}
}}
"""


def is_listening(port: int) -> bool:
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


@contextlib.contextmanager
def server(port: int, *command: str) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            assert until(lambda: is_listening(port)), command
            yield process
        finally:
            process.terminate()


@contextlib.contextmanager
def shop() -> Iterator[subprocess.Popen[bytes]]:
    """Runs the three services in the working directory, and yields nginx."""
    Path("shop.py").write_text(SHOP)
    Path("nginx.conf").write_text(NGINX.replace("DIR", os.getcwd()))
    with (server(REDIS_PORT, "redis-server", "--bind", "127.0.0.1", "--save", ""), server(SHOP_PORT, sys.executable, "shop.py"),
          server(NGINX_PORT, "nginx", "-e", "stderr", "-c", os.path.abspath("nginx.conf")) as nginx):
        yield nginx


def get(path: str, port: int = NGINX_PORT) -> int:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as client:
        client.request("GET", path, headers={"Authorization": "Bearer marmalade"})
        response = client.getresponse()
        response.read()
        return response.status


@contextlib.contextmanager
def repeating(action: Callable[[], object], pause: float) -> Iterator[None]:
    stop = threading.Event()

    def repeat() -> None:
        while not stop.wait(pause):
            action()

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
