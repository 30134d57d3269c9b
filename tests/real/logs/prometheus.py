#!/usr/bin/env python3
"""A pipeline beside a real Prometheus: it scrapes it, receives its remote writes, and writes host metrics to it."""

import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import urllib.parse
import urllib.request
from datetime import UTC, datetime, timedelta
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib.session import QD, until


def free_addresses(count):
    servers = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    addresses = [f"127.0.0.1:{server.getsockname()[1]}" for server in servers]
    for server in servers:
        server.close()
    return addresses


def query(expression):
    url = f"http://{web}/api/v1/query?{urllib.parse.urlencode({'query': expression})}"
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=5) as response:
            return [float(series["value"][1]) for series in json.load(response)["data"]["result"]]
    except OSError:
        return []


def expect(expression, value):
    assert until(lambda: query(expression) == [value], 60), f"{expression} is {query(expression)}, not {value}"
    print(f"ok   {expression} = {value}")


web, receiver = free_addresses(2)
with tempfile.TemporaryDirectory() as directory:
    work = Path(directory)
    prometheus = {
        "global": {"scrape_interval": "1s"},
        "scrape_configs": [{"job_name": "self", "static_configs": [{"targets": [web]}]}],
        "remote_write": [{
            "url": f"http://{receiver}/",
            "queue_config": {"batch_send_deadline": "200ms"},
            "write_relabel_configs": [{"source_labels": ["__name__"], "regex": "up", "action": "keep"}],
        }],
    }
    count = {"type": "counter", "field": "message", "name": "lines_total", "namespace": "file"}
    pipeline = {
        "data_dir": directory,
        "proxy": {"enabled": False},
        "sources": {
            "host": {"type": "host_metrics", "scrape_interval_secs": 1},
            "scrape": {"type": "prometheus_scrape", "endpoints": [f"http://{web}/metrics"], "scrape_interval_secs": 1},
            "written": {"type": "prometheus_remote_write", "address": receiver},
            "file": {"type": "file", "include": [f"{work}/in.log"]},
        },
        "transforms": {"count": {"type": "log_to_metric", "inputs": ["file"], "metrics": [count]}},
        "sinks": {"out": {
            "type": "prometheus_remote_write",
            "inputs": ["host", "scrape", "written", "count"],
            "endpoint": f"http://{web}/api/v1/write",
            "default_namespace": "qd",
        }},
    }
    (work / "prometheus.yml").write_text(json.dumps(prometheus))
    (work / "pipeline.json").write_text(json.dumps(pipeline))
    (work / "in.log").write_text("".join(f"line {n}\n" for n in range(50_000)))
    # The pipeline starts first, so it must also outlast a receiver that is not there yet.
    qd = subprocess.Popen([QD, "logs", "run", "-c", work / "pipeline.json"])
    server = subprocess.Popen(
        ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address={web}",
         "--web.enable-remote-write-receiver", "--log.level=warn"],
        cwd=work,
    )
    try:
        disk = os.statvfs("/")
        expect("file_lines_total", 50_000)
        expect("host_logical_cpus", os.cpu_count())
        expect("host_memory_total_bytes", os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"))
        expect('host_filesystem_total_bytes{mountpoint="/"}', disk.f_blocks * disk.f_frsize)
        expect(f'count(host_process_memory_usage{{pid="{server.pid}",name="prometheus"}} > 1e6)', 1)
        expect('qd_up{job="self"}', 1)
        for series in ("go_gc_duration_seconds", 'prometheus_http_request_duration_seconds_bucket{handler="/metrics"}'):
            expect(f"count(qd_{series}) - count({series})", 0)
        qd.send_signal(signal.SIGTERM)
        assert qd.wait(60) == 0
        assert not (work / "dead_letters").exists(), "Prometheus rejected samples"

        # Prometheus rejects a whole request if one of its samples is too old.
        start = datetime.now(UTC)
        gauge = {"name": "backlog", "kind": "absolute", "gauge": {"value": 1}}
        times = [start - timedelta(seconds=age) for age in [*range(90_500, 90_000, -1), 3, 2, 1]]
        lines = "".join(json.dumps({"metric": {**gauge, "timestamp": time.isoformat()}}) + "\n" for time in times)
        pipeline["sources"], pipeline["transforms"] = {"in": {"type": "stdin", "decoding": {"codec": "native_json"}}}, {}
        pipeline["sinks"]["out"]["inputs"] = ["in"]
        (work / "pipeline.json").write_text(json.dumps(pipeline))
        subprocess.run([QD, "logs", "run", "-c", work / "pipeline.json"], input=lines, text=True, check=True, timeout=60)
        expect("count_over_time(qd_backlog[2d])", 3)
        expect('prometheus_http_requests_total{handler="/api/v1/write",code="400"} < bool 50', 1)
        assert len((work / "dead_letters/out.jsonl").read_text().splitlines()) == 500
    finally:
        for process in (qd, server):
            process.kill()
            process.wait()
