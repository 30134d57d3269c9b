#!/usr/bin/env python3
"""The Autobahn TestSuite's cases for WebSocket servers, asked directly and through the proxy.

Usage: WSTEST='python2.7 -m autobahntestsuite.wstest' tests/real/proxy/proxy_autobahn.py [CASE…]
WSTEST starts the suite's program, which needs Python 2.7 (the package `autobahntestsuite` and what it requires). Its own
echo server answers. Without cases it is all but those of limits and compression: 247.
"""
import json, os, shlex, shutil, subprocess, sys, tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.proxy.proxylib import Count, port, proxy, skip, wait

wstest = shlex.split(os.environ.get("WSTEST", "wstest"))
if not shutil.which(wstest[0]) or subprocess.run([*wstest, "--help"], capture_output=True).returncode:
    skip(f"`{shlex.join(wstest)}` does not run; WSTEST says how the suite is started")
cases = sys.argv[1:] or ["1.*", "2.*", "3.*", "4.*", "5.*", "6.*", "7.*", "10.*"]
tmp = tempfile.mkdtemp(prefix="proxyautobahn-")
origin = port()
# This mode sends a Close frame after an invalid frame (RFC 6455, 7.1.7). `echoserver` resets the connection and discards
# any echo that it has not sent yet, so its results depend on timing, even without a proxy.
server = subprocess.Popen([*wstest, "-m", "testeeserver", "-w", f"ws://127.0.0.1:{origin}", "-u", "0"],
                          cwd=tmp, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
wait(origin)
# The suite's server takes a request only if its Host has the server's own port.
front = port()
with open(f"{tmp}/proxy.yaml", "w") as f:
    f.write(f"""
listeners: [{{name: ws, address: '127.0.0.1:{front}'}}]
clusters: [{{name: echo, endpoints: ['127.0.0.1:{origin}']}}]
routes:
- name: all
  rules:
  - filters: [{{type: RequestHeaderModifier, requestHeaderModifier: {{set: [{{name: Host, value: '127.0.0.1:{origin}'}}]}}}}]
    backendRefs: [{{name: echo}}]
""")
process, _ = proxy("--config", f"{tmp}/proxy.yaml", listen=False)
wait(front)
count = Count()
try:
    spec = {"outdir": f"{tmp}/reports", "cases": cases, "exclude-cases": [], "exclude-agent-cases": {},
            "servers": [{"agent": name, "url": f"ws://127.0.0.1:{at}"} for name, at in (("direct", origin), ("proxy", front))]}
    with open(f"{tmp}/spec.json", "w") as f:
        json.dump(spec, f)
    subprocess.run([*wstest, "-m", "fuzzingclient", "-s", f"{tmp}/spec.json"], cwd=tmp, stdout=subprocess.DEVNULL, check=True)
    with open(f"{tmp}/reports/index.json") as f:
        report = json.load(f)
    for case, direct in sorted(report["direct"].items(), key=lambda c: [int(n) for n in c[0].split(".")]):
        seen = report["proxy"].get(case, {})
        words = [(r.get("behavior"), r.get("behaviorClose")) for r in (direct, seen)]
        count.check(f"case {case}", words[0] == words[1], f"directly {words[0]}, through the proxy {words[1]}")
        if words[1][0] not in ("OK", "INFORMATIONAL", "NON-STRICT"):
            print(f"case {case} ends as {words[1]}, and as {words[0]} without the proxy")
finally:
    process.terminate()
    server.terminate()
    process.wait()
    server.wait()
    shutil.rmtree(tmp, ignore_errors=True)
count.end("autobahn")
