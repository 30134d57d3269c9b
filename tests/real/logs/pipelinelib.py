"""Runs pipelines and servers in a temporary directory, for the tests of sources and sinks against real services."""

import contextlib
import json
import os
import reprlib
import signal
import subprocess
import tempfile
import urllib.request
from pathlib import Path

from real.lib.ports import unused_port
from real.lib.session import QD, until


def free_ports(count):
    return [unused_port() for _ in range(count)]


def fetch(url, data=None, method=None):
    """Returns the body of a response, or None if there is no successful one."""
    request = urllib.request.Request(url, data and data.encode(), {"content-type": "application/json"}, method=method)
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=30) as response:
            return response.read().decode()
    except OSError:
        return None


def expect(name, actual, expected):
    assert until(lambda: actual() == expected), f"{name}: {reprlib.repr(actual())} is not {reprlib.repr(expected)}"
    print(f"ok   {name}", flush=True)


def write_lines(path, lines):
    with open(path, "a") as file:
        file.writelines(f"{line}\n" for line in lines)


def read_events(path):
    """Returns the complete lines of a JSON lines file that may not exist yet."""
    text = Path(path).read_text() if os.path.exists(path) else ""
    return [json.loads(line) for line in text.split("\n")[:-1]]


def file_source(name):
    return {"type": "file", "include": [os.path.abspath(name)]}


def file_sink(name):
    return {"type": "file", "path": os.path.abspath(name), "encoding": {"codec": "json"}}


def stop(process, number=signal.SIGTERM):
    process.send_signal(number)
    return process.wait(90)


class Bench(contextlib.ExitStack):
    """The working directory of a test, which also ends its processes."""

    def __enter__(self):
        super().__enter__()
        self.path = Path(self.enter_context(tempfile.TemporaryDirectory(ignore_cleanup_errors=True)))
        os.chdir(self.path)
        return self

    def start(self, *command, **options):
        process = subprocess.Popen(command, **options)
        self.callback(process.wait)
        self.callback(process.kill)
        return process

    def pipeline(self, name, source, sink, program=None):
        """Starts a pipeline from one source to one sink, optionally through a VRL program. Its log is NAME.err."""
        os.makedirs(name, exist_ok=True)
        config = {
            "data_dir": str(self.path / name),
            "proxy": {"enabled": False},
            "sources": {"in": source},
            "transforms": {"map": {"type": "remap", "inputs": ["in"], "source": program}} if program else {},
            "sinks": {"out": {**sink, "inputs": ["map" if program else "in"]}},
        }
        Path(f"{name}.json").write_text(json.dumps(config))
        log = self.enter_context(open(f"{name}.err", "a"))
        self.push(lambda failure, *_: failure and print(Path(f"{name}.err").read_text()[-3000:]))
        return self.start(QD, "logs", "run", "-c", f"{name}.json", stderr=log)
