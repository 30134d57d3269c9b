"""Loads for the KV pane."""

import base64
import contextlib
import http.client
import json

from real.kv import redislib
from real.traffic import trafficlib
from real.lib.session import until

from .base import Load, free_address
from .mocks import mark, now
from .rig import TIMEOUT


class KeysTab(Load):
    def visit(self) -> None:
        # The time cursor of the history's load selects the Events tab.
        self.client.type("2")


class KeyValue(KeysTab):
    name = kind = "kv"

    def prepare(self) -> None:
        self.options = {"listen": "127.0.0.1:0", "view": "keys"}

    def fill(self) -> None:
        self.client.act("add-pipe", "--from", "session", "--filter", "event:note", "--key", "note", "kv")

    def tick(self) -> None:
        self.client.act("note", mark())

    def duplicate_options(self) -> None:
        return None


class Etcd(KeysTab):
    """A real etcd, whose keys are replaced."""

    name, kind = "etcd", "kv"
    programs = ("etcd",)

    def prepare(self) -> None:
        self.address = free_address()
        url = f"http://{self.address}"
        self.spawn("etcd", "--data-dir=etcd", f"--listen-client-urls={url}", f"--advertise-client-urls={url}",
                   f"--listen-peer-urls=http://{free_address()}")
        until(lambda: trafficlib.is_listening(int(self.address.split(":")[1])))
        self.options = {"etcd": url, "view": "keys"}

    def call(self, method: str, **fields: str) -> None:
        body = json.dumps({name: base64.b64encode(value.encode()).decode() for name, value in fields.items()})
        with contextlib.closing(http.client.HTTPConnection(self.address, timeout=TIMEOUT)) as connection:
            connection.request("POST", f"/v3/kv/{method}", body)
            connection.getresponse().read()

    def tick(self) -> None:
        self.call("put", key=mark(), value="1")
        self.call("deleterange", key="mark", range_end=f"mark{now() - 20}")


class Redis(Load):
    """A real Redis, with keys that expire and a new client for each."""

    name, kind = "redis", "kv"
    programs = ("redis-server", "redis-cli")

    def prepare(self) -> None:
        self.server = redislib.Server(port=int(free_address().split(":")[1]))
        self.children.append(self.server.process)
        self.options = {"redis": self.server.address, "view": "keys"}

    def tick(self) -> None:
        self.server.cli("set", mark(), 1, "ex", 20)

    def visit(self) -> None:
        self.server.cli("set", f"mark{max(now(), self.seen + 1)}", 1, "ex", TIMEOUT)
        self.client.type("r")
