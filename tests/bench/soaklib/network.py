"""Loads for the panes that show requests."""

import http.client
import os
import re
import sys

from real.traffic import trafficlib
from real.lib.session import until

from . import mocks
from .base import Load, free_address, paced
from .mocks import mark
from .rig import TIMEOUT, SessionError, write


class Proxy(Load):
    name = kind = "proxy"

    def prepare(self) -> None:
        self.address = free_address()
        self.options = {"listen": self.address, "to": mocks.serve(mocks.Backend)}

    def send(self, count: int) -> None:
        connection = http.client.HTTPConnection(self.address, timeout=TIMEOUT)
        for number in range(count):
            fails = number % 3 != 0
            connection.request("GET", f"/{mark()}/{'fail' if fails else number}")
            response = connection.getresponse()
            if len(response.read()) < mocks.BODY_SIZE or response.status != (500 if fails else 200):
                raise SessionError(f"{self.name}: unexpected response with status {response.status}")
        connection.close()

    def fill(self) -> None:
        self.client.wait(re.escape(self.address))
        self.send(1600)

    def tick(self) -> None:
        self.send(6)

    def duplicate_options(self) -> dict[str, str]:
        return {**self.options, "listen": "127.0.0.1:0"}


class Worker(Proxy):
    name = "worker"

    def prepare(self) -> None:
        write("worker/main.js", """export default { async fetch(request) {
          console.log("request", request.url);
          return new Response("x".repeat(%d), { status: request.url.endsWith("fail") ? 500 : 200 });
        } };""" % mocks.BODY_SIZE)
        self.address = free_address()
        self.options = {"listen": self.address, "worker": "worker/main.js"}


class Traffic(Load):
    """The requests of a web server, each with a new path and connection. Without root they come from its access log."""

    name = kind = "traffic"

    def prepare(self) -> None:
        self.port = int(free_address().split(":")[1])
        os.mkdir("site")
        self.spawn(sys.executable, "-m", "http.server", "-b", "127.0.0.1", "-d", "site", str(self.port), log="site/access.log")
        until(lambda: trafficlib.is_listening(self.port))
        self.options = {"service": str(self.port), "idle": "1h"}

    def send(self, count: int) -> None:
        for number in range(count):
            trafficlib.get(f"/{mark()}/{number}", self.port)

    def fill(self) -> None:
        with trafficlib.repeating(self.tick, 1):
            self.client.wait(self.progress)
        # The pane keeps 10,000 requests, and takes 300 a second.
        for _ in paced(420, 0.1):
            self.send(25)

    def tick(self) -> None:
        self.send(10)
