"""The load for a service's tab, which has a map and the panes that follow its selection."""

import json
import os
import sys

from real.lib.harness import wait_for
from real.traffic import trafficlib

from .base import Load, free_address
from .mocks import mark
from .rig import TIMEOUT, write

NGINX = """daemon off; master_process off; pid nginx.pid; events {{}}
http {{
    client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
    access_log access.log;
    server {{ listen {address}; location / {{ proxy_pass http://{upstream}; }} }}
}}
# {mark}
"""
APPLICATION = """import http.server, sys
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(204)
        self.end_headers()
http.server.HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"""
RIGHT, LEFT = "\x1b[C", "\x1b[D"


class ServiceTab(Load):
    """nginx in front of an application. A visit edits nginx's configuration, and selects each of the two on the map."""

    name, kind = "service-tab", "service"
    programs = ("nginx",)

    def prepare(self) -> None:
        self.address, self.upstream = free_address(), free_address()
        self.port, upstream_port = (int(address.split(":")[1]) for address in (self.address, self.upstream))
        self.configure()
        write("shop/till.py", APPLICATION)
        self.spawn(sys.executable, os.path.abspath("shop/till.py"), str(upstream_port), log="shop/till.log")
        self.spawn("nginx", "-p", os.path.abspath("shop"), "-e", "stderr", "-c", os.path.abspath("shop/nginx.conf"))
        wait_for("nginx and its upstream", lambda: trafficlib.is_listening(self.port) and trafficlib.is_listening(upstream_port))
        self.options = {"service": f":{self.port}"}

    def configure(self) -> None:
        write("shop/nginx.conf", NGINX.format(address=self.address, upstream=self.upstream, mark=mark()))

    def tick(self) -> None:
        for _ in range(10):
            trafficlib.get(f"/{mark()}", self.port)

    def fill(self) -> None:
        with trafficlib.repeating(self.tick, 1):
            self.client.wait("till")

    def pane_id(self, title: str) -> int:
        """Waits for a pane whose title starts with this text."""

        def find() -> int | None:
            panes = json.loads(self.client.act("list-panes", "--json"))
            return next((int(pane["id"]) for pane in panes if pane["title"].startswith(title)), None)

        return wait_for(f"the pane `{title}`", find, TIMEOUT)

    def visit(self) -> None:
        self.configure()
        for key, service in (RIGHT, "till"), (LEFT, "nginx"):
            self.client.type(key)
            self.pane_id(f"logs ▸ {service}")

    def screen(self, kind: str) -> str:
        return self.client.act("--pane-id", str(self.pane_id(f"{kind} ▸ nginx")), "dump-screen")

    def check(self) -> None:
        """Waits until the log and the configuration's diff are newer than at the previous check."""

        def progress() -> int | None:
            oldest = min(self.newest(self.screen(kind)) for kind in ("logs", "files"))
            return oldest if oldest > self.seen else None

        self.seen = wait_for(f"{self.name} to show a mark after {self.seen}", progress, TIMEOUT)
        self.client.wait(r"nginx serves its requests(?s:.*)\d/s")

    def duplicate_options(self) -> dict[str, str]:
        return {"service": f":{self.upstream.split(':')[1]}"}
