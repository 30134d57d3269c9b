"""Checks of `opensearch://` as a log source, for the suite that runs the server."""

import base64
import json
import os
import ssl
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from real.logs.pipelinelib import expect, fetch, read_events
from real.lib.session import QD, Session, enter_home

PASSWORD = "correct-horse"
PLAIN = [{"app": "shop" if n % 10 == 0 else "cart", "status": 502 if n % 50 == 0 else 200, "message": "served"} for n in range(2500)]
# Documents that a filter matches, although a plain query for its term would not find them.
UNUSUAL = [
    {"app": "SHOP"}, {"app": ["cart", "shop"]}, {"app": '["shop"]'}, {"app": "x" * 300}, {"app": "a.b (c)|d"}, {"app": "\u212aube"},
    {"message": "served app=shop status=503"}, {"message": '{"app": "shop", "status": 500}'}, {"status": "504"}, {"status": 500.5},
    {"status": "502, 200"}, {"status": [200, "502, 200"]}, {"code": "500"}, {"code": 500}, {"code": "502, 500"}, {"note": "The Shop"},
    {"http": {"method": "GET"}}, {"http.method": "get"}, {"http": {"method": "PUT"}, "message": "sent http.method=GET"},
    {"took": "1500ms"}, {"level": "info", "message": "ERROR failed"}, {"requestId": "r7"}, {"request_id": "r7"}, {"request_id": "r8"},
]
FILTERS = ["app:shop", "app:SHOP", "app:kube", 'app:"a.b (c)|d"', "-app:cart", "app:sh*", "status:5xx", "status:>500", "status:502",
           "status >= 500", "status:500,504", "app:shop OR status:504", "code:500", 'note:"the shop"', "http.method:get", "took:1.5s",
           "level:error", "request_id:r7", "hop"]


def run(*arguments):
    return subprocess.run([QD, "logs", *arguments], capture_output=True, text=True, check=False)


def query(location, *flags):
    """Returns the status, the entries' IDs and the messages of a query."""
    result = run("query", location, "--fields", "_id", *flags)
    return result.returncode, result.stdout.split(), result.stderr


def check(name, is_met, details):
    assert is_met, f"{name}: {str(details)[-600:]}"
    print(f"ok   {name}", flush=True)


def add(url, index, documents, millis, prefix):
    """Indexes documents with the same time, and returns their IDs."""
    ids = [f"{prefix}{n}" for n in range(len(documents))]
    lines = []
    for name, document in zip(ids, documents, strict=True):
        lines += [{"index": {"_id": name}}, {"@timestamp": millis, **document}]
    response = json.loads(fetch(f"{url}/{index}/_bulk?refresh=true", "".join(f"{json.dumps(line)}\n" for line in lines)))
    assert not response["errors"], response
    return ids


def serve_login(bench, url):
    """Starts a proxy with TLS and a password, because this build of the server has neither. Returns its port."""
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "tls.key",
                    "-out", "ca.pem", "-subj", "/CN=test", "-addext", "subjectAltName=IP:127.0.0.1",
                    "-addext", "basicConstraints=critical,CA:FALSE"], check=True, capture_output=True)
    login = f"Basic {base64.b64encode(f'ops:{PASSWORD}'.encode()).decode()}"

    class Proxy(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def forward(self):
            body = self.rfile.read(int(self.headers.get("content-length", 0))).decode()
            is_allowed = self.headers.get("authorization") == login
            response = (fetch(url + self.path, body or None, self.command) or "").encode() if is_allowed else b""
            self.send_response(200 if is_allowed else 401)
            self.send_header("content-length", str(len(response)))
            self.end_headers()
            self.wfile.write(response)

        do_GET = do_POST = do_DELETE = forward

        def log_message(self, *_):
            pass

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("ca.pem", "tls.key")
    server = ThreadingHTTPServer(("127.0.0.1", 0), Proxy)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    bench.callback(server.shutdown)
    return server.server_port


def check_filters(location, ids):
    status, found, errors = query(location, "--since", "1h")
    check("pages of equal times have each document once", (status, sorted(found), errors) == (0, sorted(ids), ""), (len(found), errors))
    Path("copy.log").write_text(run("query", location, "--raw").stdout)
    for text in FILTERS:
        stored, copied = query(location, "-f", text), query("copy.log", "-f", text)
        check(f"`{text}` matches as in a file", stored[0] == 0 and stored[1] and sorted(stored[1]) == sorted(copied[1]),
              (set(stored[1]) ^ set(copied[1]), stored[2]))
    status, found, errors = query(f"{location}?limit=100", "-f", "app:shop status:5xx")
    check("the server applies simple terms before the limit", (status, len(found)) == (0, 53), (status, len(found), errors))
    status, found, errors = query(f"{location}?limit=100")
    check("a cut is reported", (status, len(found)) == (3, 100) and f"newest 100 of {len(ids)}" in errors, errors)
    status, found, errors = query(location, "--since", "3h", "--until", "90m")
    check("the range reaches beyond the default hour", (status, found) == (0, ["old0"]), (found, errors))
    result = run("stats", location, "-f", "status:502", "--compare", "--json")
    check("a comparison also reads the others", json.loads(result.stdout)["others"] >= 2450, result)


def check_empty_results(location):
    for text, expected in [("status:404", 0), ("status:404 took:>1h", 0), ("status:404 absent:1", 2)]:
        stored, copied = query(location, "-f", text), query("copy.log", "-f", text)
        check(f"`{text}` has no match, as in a file", stored[:2] == copied[:2] == (expected, []), (stored, copied))


def check_download(url):
    location, now = f"{url.replace('http', 'opensearch')}/wide-*", int(time.time() * 1000)
    for index, kind in [("wide-1", "date"), ("odd", "keyword")]:
        body = {"settings": {"number_of_replicas": 0}, "mappings": {"properties": {"@timestamp": {"type": kind}}}, "aliases": {"both": {}}}
        assert fetch(f"{url}/{index}", json.dumps(body), "PUT")
    add(url, "wide-1", [{"trace_id": "4bf92f35c1"}, {"message": "sent trace_id=4bf92f35c1"}], now - 600_000, "rare")
    add(url, "wide-1", [{"message": "served"}] * 2000, now - 500_000, "plain")
    add(url, "odd", [{"timestamp": "2020-01-01T00:00:00Z"}], "yesterday", "odd")

    def count_fetches():
        return json.loads(fetch(f"{url}/wide-1/_stats/search"))["_all"]["total"]["search"]["fetch_total"]

    status, found, errors = query(f"{location}?limit=100", "-f", "trace_id:4bf92f35c1")
    check("the server's matches come before the limit", (status, found) == (3, ["rare0", "rare1"]), (found, errors))
    result = run("request", "4bf92f35c1", f"{location}?limit=100", "--json")
    check("so do those of a request", len(result.stdout.splitlines()) == 2, result)
    redacted = [QD, "--redact", "logs", "query", f"{location}?limit=100", "-f", "trace_id:4bf92f35c1"]
    result = subprocess.run(redacted, capture_output=True, text=True, check=False)
    check("--redact sends no terms", "newest 100 of 2002 documents were read" in result.stderr and not result.stdout, result)
    before = count_fetches()
    status, found, errors = query(f"{location}?limit=1500", "--tail", "1")
    check("--tail stops after one page", (status, found) == (0, ["plain1999"]) and count_fetches() - before <= 2, (found, errors))
    status, found, errors = query(location.replace("wide-*", "both"), "--since", "1h")
    check("an index without dates is named, and the rest are read",
          (status, len(found), len(errors.splitlines())) == (3, 2002, 1) and "not a date in odd" in errors, (status, len(found), errors))
    # Unmapped text is cheap to store. 1,000 of these exceed the limit of a response.
    body = {"settings": {"number_of_replicas": 0}, "mappings": {"dynamic": False, "properties": {"@timestamp": {"type": "date"}}}}
    assert fetch(f"{url}/large", json.dumps(body), "PUT")
    for batch in range(10):
        add(url, "large", [{"message": "word " * 28_000}] * 100, now - 1000 + batch, f"large{batch}-")
    status, found, errors = query(location.replace("wide-*", "large"), "--since", "1h")
    check("large documents come in smaller pages", (status, len(found), len(set(found))) == (0, 1000, 1000), (status, len(found), errors))


def check_following(bench, url, location):
    with open("followed.json", "w") as output:
        follower = bench.start(QD, "logs", "query", location, "--follow", "-f", "app:live", "--fields", "_id", "--json", stdout=output)
    now, ids = int(time.time() * 1000), []
    for prefix, count, millis in [("first", 1, now), ("same", 1500, now), ("late", 1, now - 30_000), ("last", 1, now + 1)]:
        ids += add(url, "app-1", [{"app": "live"}] * count, millis, prefix)
        expect(f"following: {prefix}", lambda: sorted(event["_id"] for event in read_events("followed.json")), sorted(ids))
    follower.kill()


def check_pane(location):
    home = enter_home()
    with Session() as session:
        session.type(f"qd logs view '{location}' -f 'app:shop status:5xx'")
        session.wait(r"app-\*.*following")
        session.wait("status=503")
        session.keys("Escape")
        session.wait("app=live")
    leaks = [path for path in Path(home).rglob("*") if path.is_file() and PASSWORD.encode() in path.read_bytes()]
    check("the pane follows its filter, and the session stores no password", not leaks, leaks)


def check_source(bench, url):
    location, now = f"{url.replace('http', 'opensearch')}/app-*", int(time.time() * 1000)
    typed = {"@timestamp": {"type": "date"}, "status": {"type": "integer", "ignore_malformed": True}, "note": {"type": "text"},
             "code": {"type": "keyword"}, "took": {"type": "keyword"}}
    other = {"@timestamp": {"type": "date_nanos"}, "status": {"type": "keyword"}, "app": {"type": "text"}}
    for index, fields in [("app-1", typed), ("app-2", other)]:
        settings = {"number_of_shards": 3, "number_of_replicas": 0}
        assert fetch(f"{url}/{index}", json.dumps({"settings": settings, "mappings": {"properties": fields}}), "PUT")
    ids = add(url, "app-1", PLAIN, now - 600_000, "plain") + add(url, "app-1", UNUSUAL, now - 500_000, "unusual")
    ids += add(url, "app-2", [{"app": "shop", "status": "502"}], now - 550_000, "other")
    add(url, "app-1", [{"app": "shop"}], now - 7_200_000, "old")
    check_filters(location, ids)
    check_empty_results(location)
    check_download(url)
    expect("no snapshot stays open", lambda: fetch(f"{url}/_cat/nodes?h=search.scroll_current").strip(), "0")
    check_following(bench, url, location)

    secured = f"opensearch://ops@127.0.0.1:{serve_login(bench, url)}/app-*"
    Path("password").write_text(f"{PASSWORD}\n")
    os.environ["WRONG_PASSWORD"] = "wrong"
    for options, expected, message in [("password-file=password&ca=ca.pem", 0, "one hour"), ("password-file=password", 1, "TLS"),
                                       ("password-env=WRONG_PASSWORD&ca=ca.pem", 1, "login failed")]:
        status, found, errors = query(f"{secured}?{options}", "-f", "request_id:r8")
        check(f"login with {options}", (status, len(found)) == (expected, 1 - expected) and message in errors, errors)
    check_pane(f"{secured}?password-file={bench.path}/password&ca={bench.path}/ca.pem")

    unassigned = {"settings": {"routing.allocation.require._name": "absent"}, "mappings": {"properties": other}}
    assert fetch(f"{url}/app-3?wait_for_active_shards=0", json.dumps(unassigned), "PUT")
    status, found, errors = query(location, "-f", "request_id:r8")
    check("a missing shard is reported", (status, len(found)) == (3, 1) and "partial" in errors, (status, errors))
