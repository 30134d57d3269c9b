"""The load for a service's tab, which has a map and the panes that follow its selection."""

import json
import os
import sys
from collections.abc import Callable

from real.lib.harness import wait_for
from real.lib.session import until
from real.traffic import trafficlib

from .base import Load, free_address
from .mocks import mark, now
from .rig import TIMEOUT, SessionError, write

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
ROTATION_TICKS = 60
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
        # The map would show the address in that variable as a call of each service.
        launcher = "env", "-u", "DOCKER_HOST"
        self.spawn(*launcher, sys.executable, os.path.abspath("shop/till.py"), str(upstream_port), log="shop/till.log")
        self.spawn(*launcher, "nginx", "-p", os.path.abspath("shop"), "-e", "stderr", "-c", os.path.abspath("shop/nginx.conf"))
        wait_for("nginx and its upstream", lambda: trafficlib.is_listening(self.port) and trafficlib.is_listening(upstream_port))
        self.options = {"service": f":{self.port}"}

    def configure(self) -> None:
        # If the map read the file while it is empty, the upstream would leave the map, and with it the selection.
        write("shop/.new", NGINX.format(address=self.address, upstream=self.upstream, mark=mark()))
        os.replace("shop/.new", "shop/nginx.conf")

    def tick(self) -> None:
        # A log pane's index grows with its file.
        if self.tick_count % ROTATION_TICKS == ROTATION_TICKS - 1:
            for log in "shop/access.log", "shop/till.log":
                os.truncate(log, 0)
        for _ in range(10):
            trafficlib.get(f"/{mark()}", self.port)

    def fill(self) -> None:
        with trafficlib.repeating(self.tick, 1):
            self.client.wait("till")

    def pane_id(self, title: str) -> int | None:
        panes = json.loads(self.client.act("list-panes", "--json"))
        return next((int(pane["id"]) for pane in panes if pane["title"].startswith(title)), None)

    def wait(self, what: str, condition: Callable[[], object]) -> None:
        if not until(condition, TIMEOUT):
            raise SessionError(f"{self.name} does not show {what}:\n{self.client.screen()}{self.client.act('list-panes')}")

    def select(self, key: str, service: str) -> None:
        self.client.type(key)
        self.wait(f"the log of {service}", lambda: self.pane_id(f"logs ▸ {service}"))

    def visit(self) -> None:
        # The new mark must differ from the one that the previous visit wrote.
        until(lambda: now() > self.seen)
        self.configure()
        self.select(RIGHT, "till")
        self.select(LEFT, "nginx")

    def newest_in(self, kind: str) -> int:
        pane = self.pane_id(f"{kind} ▸ nginx")
        return self.newest(self.client.act("--pane-id", str(pane), "dump-screen")) if pane else -1

    def check(self) -> None:
        """Waits until the log and the configuration's diff are newer than at the previous check, and the map has a rate."""
        self.wait(f"a mark after {self.seen}", lambda: min(self.newest_in("logs"), self.newest_in("files")) > self.seen)
        self.seen = self.newest_in("files")
        self.client.wait(r"\d/s")

    def duplicate_options(self) -> dict[str, str]:
        return {"service": f":{self.upstream.split(':')[1]}"}
