#!/usr/bin/env python3
"""The proxy as a process of the release binary: h2spec, memory, reloads under load, transparent mode and bad input.

Usage: tests/real/proxy/proxy_process.py [h2spec] [memory] [reloads] [transparent] [bad_input]
Needs nginx, openssl and curl; `h2spec` on PATH and, for transparent mode, root and nft.
Certificates are checked once a second, so the 1,000 reloads take 17 minutes; RELOADS sets another number.
"""
import atexit, hashlib, http.client, json, os, re, resource, select, shutil, signal, socket, ssl, subprocess, sys, threading, time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.proxy.proxylib import Count, need, port, wait
from real.lib.session import QD, enter_home, qd, until

RELOADS = int(os.environ.get("RELOADS", 1000))
need("nginx", "openssl", "curl")
home, count, origins = enter_home(), Count(), [port() for _ in range(3)]
resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
run = lambda command: subprocess.run(command, shell=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True).stdout
rss_kb = lambda p: int(re.search(r"VmRSS:\s+(\d+)", open(f"/proc/{p.pid}/status").read())[1])


def check(what, holds):
    print(what, flush=True)
    count.check(what, holds)


def write(name, text):
    with open("new", "w") as file:
        file.write(text)
    os.rename("new", name)


def spawn(*command, **more):
    process = subprocess.Popen(command, text=True, **more)
    atexit.register(lambda: (process.terminate(), process.wait()))
    return process


def proxy(*arguments, wrapper=()):
    """A proxy with one worker, started under the soft descriptor limit of most logins."""
    process = spawn(*wrapper, "prlimit", "--nofile=1024:", QD, "proxy", "--workers", "1", "--deadline", "1", *arguments, stderr=subprocess.PIPE)
    assert any("listening on" in line for line in process.stderr)
    return process


def reverse(to):
    front = port()
    return proxy("--listen", f"127.0.0.1:{front}", "--to", f"127.0.0.1:{to}"), front


def h2spec():
    if not shutil.which("h2spec"):
        return print("skipped: h2spec is not installed")
    report = run(f"h2spec -h 127.0.0.1 -p {reverse(origins[0])[1]} -o 5")
    check("h2spec: " + report[max(report.find("Failures:"), 0) or report.find("Finished"):], int(re.search(r"(\d+) passed", report)[1]) >= 145)


def memory():
    process, front = reverse(origins[0])
    before, idle = rss_kb(process), []
    for _ in range(10_000):
        idle.append(socket.create_connection(("127.0.0.1", front), 20))
        idle[-1].sendall(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
        assert idle[-1].recv(4096).startswith(b"HTTP/1.1 200")
    each = (rss_kb(process) - before) / len(idle)
    check(f"10,000 idle connections: {each:.1f} KB each", each <= 64 and len(os.listdir(f"/proc/{process.pid}/fd")) > len(idle))
    idle.clear()

    process, front = reverse(origins[0])
    run("head -c 200M /dev/urandom > big")
    before, client, digest = rss_kb(process), http.client.HTTPConnection("127.0.0.1", front), hashlib.sha256()
    client.request("GET", "/big")
    answer = client.getresponse()
    time.sleep(10)
    peak = rss_kb(process)
    while piece := answer.read(1 << 20):
        digest.update(piece)
        peak = max(peak, rss_kb(process))
    check(f"200 MB with a reader stalled for 10 s: {(peak - before) / 1024:.1f} MB of growth",
          peak - before < 20_000 and digest.hexdigest() in run("sha256sum big"))


def reloads():
    front, pems, context = port(), [], ssl.create_default_context()
    for name in "ab":
        run(f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} -addext subjectAltName=IP:127.0.0.1 -keyout {name}.key -out {name}.crt")
        pems.append(run(f"cat {name}.crt {name}.key"))
        context.load_verify_locations(f"{name}.crt")

    def configure(n):
        """Generation `n` has the other certificate and lacks another one of the three endpoints."""
        write("tls.pem", pems[n % 2])
        write("proxy.yaml", f"""
listeners: [{{name: web, address: '127.0.0.1:{front}', protocol: HTTPS, tls: {{certificates: [{{certificate: tls.pem, key: tls.pem}}]}}}}]
clusters: [{{name: app, endpoints: {[f"127.0.0.1:{o}" for o in origins if o != origins[n % 3]]}}}]
routes: [{{name: all, rules: [{{backendRefs: [app], filters: [
  {{type: ResponseHeaderModifier, responseHeaderModifier: {{set: [{{name: generation, value: '{n}'}}]}}}}]}}]}}]""")

    connect = lambda: http.client.HTTPSConnection("127.0.0.1", front, context=context, timeout=60)
    outcomes, done, log = [], threading.Event(), []

    def load(method, body):
        client = connect()
        while not done.wait(0.005):
            try:
                client.request(method, "/", body)
                answer = client.getresponse()
                outcomes.append(int(answer.read()) in origins and answer.status == 200)
            except (OSError, ValueError, http.client.HTTPException) as error:
                print(repr(error))
                outcomes.append(False)
                client.close()

    def serves(n):
        """Whether a new connection gets the certificate, the route and an endpoint of generation `n`."""
        client = connect()
        client.request("GET", "/")
        name, answer = client.sock.getpeercert()["subject"][0][0][1], client.getresponse()
        outcomes.append(answer.status == 200)
        return (name, answer.headers["generation"]) == ("ab"[n % 2], str(n)) and int(answer.read()) != origins[n % 3]

    configure(0)
    process = proxy("--config", "proxy.yaml")
    threading.Thread(target=lambda: log.extend(process.stderr), daemon=True).start()
    for request in [("GET", None), ("POST", b"body")] * 4:
        threading.Thread(target=load, args=request, daemon=True).start()
    for n in range(1, RELOADS + 1):
        configure(n)
        process.send_signal(signal.SIGHUP)
        assert until(lambda: serves(n)), log[-5:]
    write("tls.pem", pems[1][:300])
    process.send_signal(signal.SIGHUP)
    check("a broken certificate is reported", until(lambda: "keeps its old certificate" in "".join(log[-5:]), 20))
    check("the old one is kept", serves(RELOADS))
    done.set()
    check(f"{RELOADS} reloads, each with a rotation and a removal: {outcomes.count(False)} of {len(outcomes)} requests failed", all(outcomes))


def transparent():
    if os.geteuid() != 0 or not shutil.which("nft"):
        return print("skipped: transparent mode needs root and nft")
    write("transparent.yaml", "listeners: [{name: t, address: '127.0.0.1:4140', mode: transparent}]")
    process = proxy("--config", "transparent.yaml", "--name", "t", wrapper=["unshare", "-n", "sh", "-c", 'ip link set lo up && exec "$@"', "-"])
    inside = f"nsenter -n -t {process.pid}"
    spawn(*inside.split(), "nginx", "-c", f"{home}/nginx.conf")
    rule = "table ip nat { chain out { type nat hook output priority -100; tcp sport 20000-20099 redirect to :4140; }; }"
    if refusal := run(f"{inside} nft '{rule}'"):
        return print(f"skipped: this kernel cannot redirect: {refusal}")
    answered = until(lambda: run(f"{inside} curl -s --local-port 20000-20099 http://127.0.0.1:{origins[1]}/") == str(origins[1]), 8)
    check("curl in transparent mode", answered and until(lambda: json.loads(qd("proxy", "stat", "--name", "t", "--json"))["totals"]["requests"], 20))


def bad_input():
    said = run(f"qd proxy --listen 127.0.0.1:{origins[0]} --to 127.0.0.1:1")
    check(f"bind conflict: {said}", "nginx" in said)
    write("bad.yaml", "listeners:\n- name: a\n  adress: 127.0.0.1:1\n")
    said = run("qd proxy check bad.yaml")
    check(f"unknown field: {said}", "bad.yaml:3:3" in said)
    upstream = socket.create_server(("127.0.0.1", 0))
    front = reverse(upstream.getsockname()[1])[1]
    for status, fields in [
        (400, "Accept: no host"), (400, "Host: a\r\nHost: b"), (400, "Host: a\r\nContent-Length : 5"),
        (400, "Host: a\r\nContent-Length: 1\r\nContent-Length: 2"), (400, "Host: a\r\nA: b\r\n folded"), (400, "Host: a\r\nA: \0"),
        (400, "Host: a\r\nContent-Length: 4\r\nTransfer-Encoding: chunked"), (431, "Host: a" + "\r\nA: b" * 2000),
    ]:
        with socket.create_connection(("127.0.0.1", front), 20) as client:
            client.sendall(f"POST / HTTP/1.1\r\n{fields}\r\n\r\n".encode())
            check(f"{status} for {fields[:60]!r}", client.recv(4096).startswith(b"HTTP/1.1 %d" % status))
    connections = [upstream.accept()[0] for _ in iter(lambda: select.select([upstream], [], [], 0)[0], [])]
    check("no malformed request reached the upstream", not any(c.recv(1) for c in select.select(connections, [], [], 0.5)[0]))


paths = "".join(f"{k}_temp_path {home}/{k};" for k in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
write("nginx.conf", f"""pid {home}/pid; error_log /dev/null; daemon off; events {{}}
http {{ access_log off; {paths} server {{ {"".join(f"listen 127.0.0.1:{o};" for o in origins)} root {home};
  location = / {{ return 200 $server_port; }} }} }}""")
spawn("nginx", "-c", f"{home}/nginx.conf")
wait(origins[0])
for part in (h2spec, memory, reloads, transparent, bad_input):
    if part.__name__ in sys.argv or len(sys.argv) == 1:
        part()
count.end("proxy_process")
