//! Workers as backends: configuration, the data path, outbound requests, the log and route handlers.

use std::{io::Write, sync::Arc, time::Duration};

use qd_core::{Fields, Handle, Overflow, Policy, RealClock, SourceId, Supervisor, ValueRef};
use qd_proxy::{
    Options, Plan, PlanError, ProxyEngine, SessionOptions, TapRequest,
    engine::EngineConfig,
    source::Source,
    workers::{self, HandlerError},
};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use crate::harness::{Front, OK, Origin, TIMEOUT, Wire, eventually, header, headers, start, status};

/// A directory with a Worker's script and a proxy configuration.
pub(crate) struct Project(TempDir);

fn script(body: &str) -> String {
    format!(
        "let count = 0;\nexport default {{ async fetch(request, env, ctx) {{\n\
         const url = new URL(request.url), path = url.pathname;\n{body}\n}} }};\n"
    )
}

impl Project {
    pub(crate) fn new(body: &str) -> Project {
        let project = Project(tempfile::tempdir().unwrap());
        project.write("w.js", &script(body));
        project
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.0.path().join(name), text).unwrap();
    }

    fn read(&self, config: &str) -> Result<Plan, String> {
        self.write("p.yaml", config);
        Ok(Source::File(self.0.path().join("p.yaml")).read()?.plan)
    }

    /// Returns the plan of one listener in front of the Worker `w`, which has more `keys`.
    pub(crate) fn plan(&self, keys: &str, rest: &str) -> Plan {
        let listeners = "listeners: [{name: in, address: '127.0.0.1:0', backend: w}]";
        let config = format!("{listeners}\nworkers: [{{name: w, main: w.js, {keys}}}]\n{rest}");
        self.read(&config).unwrap()
    }

    fn serve(&self) -> Front {
        start(&self.plan("", ""))
    }

    pub(crate) fn serve_before(&self, origin: &Origin) -> Front {
        let clusters = format!("clusters: [{{name: app, endpoints: ['{}']}}]", origin.address);
        start(&self.plan("origin: app", &clusters))
    }
}

fn request(front: &Front, line: &str) -> Wire {
    let mut client = front.connect();
    client.send(format!("{line} HTTP/1.1\r\nHost: shop.test\r\n\r\n"));
    client
}

pub(crate) fn get(front: &Front, path: &str) -> (String, String) {
    request(front, &format!("GET {path}")).message()
}

pub(crate) fn wait_for_log(front: &Front, event: &str, text: &str) {
    let mut log = front.proxy.workers().log();
    eventually(text, || {
        log.take().iter().any(|e| e.event == event && e.message.contains(text))
    });
}

#[test]
fn a_worker_serves_requests_on_one_connection() {
    let project = Project::new(
        "const headers = [['set-cookie', 'a=1'], ['set-cookie', 'b=2'], ['content-length', '1'],
           ['transfer-encoding', 'chunked'], ['connection', 'close']];
         const seen = [request.method, request.url, request.headers.get('x-forwarded-for'), env.N, await request.text()];
         return new Response(seen.join(' '), { status: 201, headers });",
    );
    let front = start(&project.plan("vars: {N: 7}", ""));
    let mut client = front.connect();
    client.send(
        "POST /a?b=%20 HTTP/1.1\r\nHost: shop.test:81\r\nX-Forwarded-Proto: https\r\nContent-Length: 2\r\n\r\nhi",
    );
    let (head, body) = client.message();
    assert_eq!(
        (status(&head), &*body),
        (201, "POST http://shop.test:81/a?b=%20 127.0.0.1 7 hi")
    );
    assert_eq!(headers(&head, "set-cookie"), ["a=1", "b=2"]);
    assert_eq!(
        (header(&head, "transfer-encoding"), header(&head, "connection")),
        (None, None)
    );
    client.send("PUT / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\nExpect: 100-continue\r\n\r\n");
    assert_eq!(status(&client.head()), 100);
    client.send("1\r\na\r\n2\r\nbc\r\n");
    client.send("0\r\nTrailer-Field: x\r\n\r\n");
    assert_eq!(client.message().1, "PUT http://h/ 127.0.0.1 7 abc");
    assert_eq!(front.proxy.snapshot().endpoints[0].connects, 1);

    let mut other = front.connect();
    other.send("\0\0 not HTTP\r\n\r\n");
    assert_eq!(status(&other.head()), 400);
}

#[test]
fn only_a_trusted_proxy_can_describe_the_client() {
    let project = Project::new(
        "return new Response([...request.headers].filter(([name]) => !/^(host|via|x-forw)/.test(name)).join(' '));",
    );
    let seen = |trusted: &str, forwarded_for: &str| {
        let config = format!(
            "listeners: [{{name: in, address: '127.0.0.1:0', backend: w, trustForwardedFrom: [{trusted}]}}]\n\
             workers: [{{name: w, main: w.js}}]"
        );
        let front = start(&project.read(&config).unwrap());
        let mut client = front.connect();
        client.send(format!(
            "GET / HTTP/1.1\r\nHost: h\r\nX-Forwarded-For: {forwarded_for}\r\nCF-Connecting-IP: 192.0.2.9\r\n\
             cf-connecting-ipv6: ::9\r\nCF-IPCountry: SE\r\nCf-Access-Authenticated-User-Email: a\r\n\
             MF-Original-URL: b\r\nX-Real-IP: c\r\nTrue-Client-IP: d\r\n\
             CF-Access-Client-Id: e\r\nConnection: cf-connecting-ip\r\n\r\n"
        ));
        client.message().1
    };
    assert_eq!(
        seen("", "192.0.2.1"),
        "cf-access-client-id,e cf-connecting-ip,127.0.0.1"
    );
    for (forwarded_for, client) in [
        ("192.0.2.9, 192.0.2.1, 10.0.0.1", "192.0.2.1"),
        ("[2001:db8::1]:443", "2001:db8::1"),
        ("192.0.2.9, unknown, 10.0.0.1", "10.0.0.1"),
    ] {
        let expected = format!(
            "cf-access-authenticated-user-email,a cf-access-client-id,e cf-connecting-ip,{client} cf-ipcountry,SE \
             true-client-ip,d x-real-ip,c"
        );
        assert_eq!(seen("127.0.0.0/8, 10.0.0.0/8", forwarded_for), expected);
    }
}

#[test]
fn responses_without_a_body_and_unread_requests_keep_the_connection() {
    let project =
        Project::new("return path == '/' ? new Response('hello') : new Response(null, {status: +path.slice(1)});");
    let front = project.serve();
    let mut client = front.connect();
    for (line, code, length) in [
        ("HEAD /", 200, Some("5")),
        ("GET /204", 204, None),
        ("GET /304", 304, None),
        ("GET /404", 404, Some("0")),
    ] {
        client.send(format!("{line} HTTP/1.1\r\nHost: h\r\n\r\n"));
        let head = client.head();
        assert_eq!(
            (status(&head), header(&head, "content-length")),
            (code, length),
            "{line}"
        );
    }
    client.send("POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 500000\r\n\r\nx");
    assert_eq!(client.message().1, "hello");
    client.send("x".repeat(499_999) + "GET / HTTP/1.1\r\nHost: h\r\n\r\n");
    assert_eq!(client.message().1, "hello");
}

#[test]
fn bodies_stream_in_both_directions_and_a_disconnect_cancels() {
    let project = Project::new(
        "if (path == '/echo') return new Response(request.body);
         return new Response(new ReadableStream({
           pull(c) { count++; c.enqueue(new Uint8Array(65536)); },
           cancel() { console.log('cancelled after', count < 2000 ? 'few' : 'many'); },
         }));",
    );
    let front = project.serve();
    let mut client = front.connect();
    client.send("POST /echo HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nping\r\n");
    client.until("ping");
    client.send("4\r\npong\r\n0\r\n\r\n");
    client.until("pong\r\n0\r\n\r\n");

    let mut client = request(&front, "GET /endless");
    client.head();
    client.exactly(1 << 20);
    drop(client);
    wait_for_log(&front, "console", "cancelled after few");
}

#[test]
fn a_failed_stream_never_looks_complete() {
    let project = Project::new(
        "return new Response(new ReadableStream({
           pull(c) { if (count++ % 2) c.error(new Error('broken')); else c.enqueue(new Uint8Array([120])); },
         }, { highWaterMark: 0 }));",
    );
    let front = project.serve();
    let text = request(&front, "GET /").rest();
    assert!(status(&text) == 200 && !text.ends_with("0\r\n\r\n"), "{text}");
    let mut old = front.connect();
    old.send("GET / HTTP/1.0\r\n\r\n");
    assert!(!old.ends_well());
}

#[test]
fn failures_have_a_cause_and_open_no_breaker() {
    let project = Project::new(
        "if (path == '/throw') throw new Error('no stock');
         if (path == '/loop') for (;;);
         if (path == '/header') return new Response('', { headers: { a: 'b\\x01' } });
         return new Response('ok');",
    );
    let front = start(&project.plan("limits: {cpu: 300ms}", ""));
    let failure = |path| {
        let head = get(&front, path).0;
        (status(&head), header(&head, "l5d-proxy-error").unwrap().to_owned())
    };
    for _ in 0..20 {
        assert_eq!(failure("/throw"), (500, "worker-exception".to_owned()));
    }
    wait_for_log(&front, "exception", "no stock");
    let last_error = front.proxy.workers().list().remove(0).last_error.unwrap();
    assert!(last_error.message.contains("no stock"));
    assert_eq!(failure("/header").0, 500);
    assert_eq!(failure("/loop"), (503, "worker-cpu-limit".to_owned()));
    wait_for_log(&front, "limit", "CPU");
    eventually("a new isolate serves", || get(&front, "/").1 == "ok");
    assert_eq!(front.proxy.snapshot().endpoints[0].trips, 0);
}

#[test]
fn a_worker_without_a_route_or_a_caller_is_reported_as_unused() {
    let project = Project::new("return new Response('ok');");
    std::fs::create_dir(project.0.path().join("shop")).unwrap();
    project.write("shop/w.js", &script("return env.PRICES.fetch(request);"));
    let wrangler = "main = 'w.js'\nservices = [{ binding = 'PRICES', service = 'prices' }]";
    project.write("shop/wrangler.toml", wrangler);
    let listeners = "listeners: [{name: in, address: '127.0.0.1:0', backend: shop}]";
    let workers = "workers: [{name: shop, main: shop}, {name: prices, main: w.js}, {name: spare, main: w.js}]";
    project.write("p.yaml", &format!("{listeners}\n{workers}"));
    let warnings = Source::File(project.0.path().join("p.yaml")).read().unwrap().warnings;
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert!(warnings[0].contains("Worker `spare` is unused"), "{warnings:?}");
}

#[test]
fn an_unchanged_worker_survives_a_plan_and_a_broken_one_rejects_it() {
    let project = Project::new("return new Response(`${++count}${env.A ?? ''}`);");
    let front = project.serve();
    assert_eq!(get(&front, "/").1, "1");
    front.proxy.apply(&project.plan("allowFetch: 10.0.0.0/8", "")).unwrap();
    assert_eq!(get(&front, "/").1, "2");

    project.write("bad.js", "export default {\n\n  fetch( { }\n");
    let listeners = "listeners: [{name: in, address: '127.0.0.1:0', backend: w}]";
    let broken = project
        .read(&format!("{listeners}\nworkers: [{{name: w, main: bad.js}}]"))
        .unwrap();
    let error = front.proxy.apply(&broken).unwrap_err();
    assert!(
        matches!(&error, PlanError::Worker(e) if e.cause.contains("bad.js:")),
        "{error}"
    );
    assert!(workers::check(&broken).unwrap_err().line.is_some());
    assert_eq!(get(&front, "/").1, "3");

    front.proxy.apply(&project.plan("vars: {A: x}", "")).unwrap();
    assert_eq!(get(&front, "/").1, "1x");
    project.write("w.js", &script("return new Response('saved');"));
    eventually("the saved code serves", || get(&front, "/").1 == "saved");
}

#[test]
fn configuration_errors_have_positions() {
    let project = Project::new("");
    for (text, message) in [
        ("workers: [{name: w, main: gone.js}]", "gone.js"),
        ("workers: [{name: w}]", "`main`"),
        ("workers: [{name: w, main: w.js, var: {}}]", "`vars`"),
        (
            "workers: [{name: w, main: w.js, origin: app}]",
            "cluster `app` not found",
        ),
        ("workers: [{name: w, main: w.js, origin: w}]", "is a Worker"),
        (
            "workers: [{name: w, main: w.js, allowFetch: ['http://a']}]",
            "invalid destination",
        ),
        ("workers: [{name: w, main: w.js, limits: {cpu: 0}}]", "invalid limit"),
        (
            "workers: [{name: w, main: w.js}]\nclusters: [{name: w}]",
            "duplicate cluster `w`",
        ),
        (
            "routes: [{kind: TCPRoute, name: r, rules: [{backendRefs: [w]}]}]\nworkers: [{name: w, main: w.js}]",
            "serves only HTTP",
        ),
    ] {
        let error = project
            .read(&format!("listeners: [{{name: in, address: 0}}]\n{text}"))
            .unwrap_err();
        assert!(error.contains(message) && error.contains("p.yaml:2:"), "{error}");
    }
}

#[test]
fn a_fetch_of_the_own_origin_goes_to_the_origin_cluster_as_a_flow() {
    let (project, origin) = (Project::new("return fetch(request);"), Origin::new());
    let front = project.serve_before(&origin);
    let mut tap = front.proxy.tap(TapRequest { queue: 16, body: 64 });
    let mut client = front.connect();
    client.send("POST /a HTTP/1.1\r\nHost: shop.test\r\nContent-Length: 2\r\n\r\nhi");
    let mut upstream = origin.accept();
    let (head, body) = upstream.message();
    assert_eq!((header(&head, "host"), &*body), (Some("shop.test"), "hi"));
    assert_eq!(header(&head, "via").unwrap().matches("qd-").count(), 1);
    upstream.send(OK);
    assert_eq!(client.message().1, "ok");
    let mut routes = Vec::new();
    eventually("both flows have ended", || {
        routes.extend(tap.try_next().map(|flow| flow.to_record().route));
        routes.len() == 2
    });
    routes.sort();
    assert_eq!(routes, ["default", "fetch:w"]);
    assert_eq!(front.proxy.snapshot().totals.requests, 1);

    // A truncated response stays truncated, and a client that leaves ends the upstream's request.
    let mut client = request(&front, "GET /cut");
    upstream.head();
    upstream.send("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\npart\r\n");
    client.until("part");
    drop(upstream);
    assert!(!client.rest().contains("0\r\n\r\n"));
    let mut client = request(&front, "GET /events");
    let mut upstream = origin.accept();
    upstream.head();
    upstream.send("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\npart\r\n");
    client.until("part");
    drop(client);
    assert_eq!(upstream.rest(), "");

    let mut client = request(&front, "GET /closed");
    origin.accept().head();
    assert_eq!(status(&client.head()), 502);
}

#[test]
fn large_bodies_pass_through_a_fetch_intact() {
    const SIZE: usize = 8 << 20;
    let (project, origin) = (Project::new("return fetch(request);"), Origin::new());
    let front = project.serve_before(&origin);
    let data: Vec<u8> = (0..SIZE).map(|n| (n % 251).to_le_bytes()[0]).collect();
    let mut client = front.connect();
    client.send(format!("PUT / HTTP/1.1\r\nHost: h\r\nContent-Length: {SIZE}\r\n\r\n"));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut upstream = origin.accept();
            upstream.head();
            let body = upstream.exactly(SIZE);
            upstream.send(format!("HTTP/1.1 200 OK\r\nContent-Length: {SIZE}\r\n\r\n"));
            upstream.send(body);
        });
        client.stream.write_all(&data).unwrap();
        assert_eq!(header(&client.head(), "content-length"), Some(&*SIZE.to_string()));
        assert!(client.exactly(SIZE) == data);
    });
}

const FETCH_QUERY: &str =
    "return fetch(url.searchParams.get('u') ?? request).catch(error => new Response(error.message, {status: 599}));";

#[test]
fn private_addresses_need_permission() {
    let (project, origin) = (Project::new(FETCH_QUERY), Origin::new());
    let (front, port) = (project.serve(), origin.address.port());
    for host in ["127.0.0.1", "localhost", "[::ffff:127.0.0.1]"] {
        let body = get(&front, &format!("/?u=http://{host}:{port}/")).1;
        assert!(body.contains("is private") && body.contains("`allowFetch`"), "{body}");
    }
    assert!(get(&front, "/").1.contains("has no `origin`"));
    assert!(!origin.was_asked());

    let allowed = project.plan(&format!("allowFetch: ['{}', '{}']", origin.address, front.address), "");
    front.proxy.apply(&allowed).unwrap();
    let mut client = request(&front, &format!("GET /?u=http://127.0.0.1:{port}/x"));
    let mut upstream = origin.accept();
    assert!(upstream.head().starts_with("GET /x HTTP/1.1\r\nHost: 127.0.0.1:"));
    upstream.send(OK);
    assert_eq!(client.message().1, "ok");
    assert_eq!(status(&get(&front, &format!("/?u=http://{}/", front.address)).0), 508);

    // The pooled connection does not outlive the permission.
    front.proxy.apply(&project.plan("", "")).unwrap();
    assert!(
        get(&front, &format!("/?u=http://127.0.0.1:{port}/"))
            .1
            .contains("is private")
    );
}

#[test]
fn https_is_verified() {
    let (project, ca) = (Project::new(FETCH_QUERY), crate::tls::Authority::new());
    ca.issue(project.0.path(), "s", "localhost");
    let tls = "tls: {certificates: [{certificate: s.crt, key: s.key}]}";
    let config = format!("listeners: [{{name: in, address: 0, {tls}}}]");
    let untrusted = start(&project.read(&config).unwrap());
    let front = start(&project.plan("allowFetch: [localhost]", ""));
    let body = get(&front, &format!("/?u=https://localhost:{}/", untrusted.address.port())).1;
    assert!(body.contains("TLS"), "{body}");
}

#[test]
fn the_dev_plan_adds_only_the_client_address_and_waits_for_a_fix() {
    let project = Project::new("syntax error");
    let options = [("worker", "w.js"), ("listen", "0"), ("var.A", "b")].map(|(k, v)| (k.to_owned(), v.to_owned()));
    let front = start(&workers::dev_plan(&options.into(), project.0.path()).unwrap());
    assert_eq!(status(&get(&front, "/").0), 503);
    project.write(
        "w.js",
        &script("return new Response([env.A, request.url, ...request.headers].join(' '));"),
    );
    eventually("the fix is loaded", || status(&get(&front, "/").0) == 200);
    let mut client = front.connect();
    client.send("GET / HTTP/1.1\r\nHost: h\r\nX-Forwarded-Proto: https\r\n\r\n");
    assert_eq!(
        client.message().1,
        "b http://h/ cf-connecting-ip,127.0.0.1 host,h x-forwarded-proto,https"
    );
}

#[test]
fn a_handler_wraps_a_route_across_plans() {
    let (project, origin) = (Project::new(""), Origin::new());
    let config = format!(
        "listeners: [{{name: in, address: 0}}, {{name: other, address: 0}}]\n\
         clusters: [{{name: app, endpoints: ['{}']}}]\n\
         routes: [{{name: api, rules: [{{backendRefs: [app], timeouts: {{request: 5s}}, \
                    retry: {{attempts: 1, codes: [503], backoff: 1ms}}}}]}}]",
        origin.address
    );
    let plan = project.read(&config).unwrap();
    let front = start(&plan);
    let workers = front.proxy.workers();
    let code = script("const r = await fetch(request); return r.ok ? r : new Response(`fallback ${r.status}`);");
    workers.set_handler("in", "api", &code).unwrap();
    assert_eq!(workers.handlers()[0].listeners, ["in", "other"]);
    let error = workers
        .set_handler("other", "api", "export default {\n  fetch( { } ] }")
        .unwrap_err();
    assert!(error.to_string().starts_with("handler.js:2:"), "{error}");
    assert!(matches!(
        workers.set_handler("in", "x", &code),
        Err(HandlerError::NoRoute(_))
    ));

    let mut without_route = plan.clone();
    without_route.listeners[0].routes.clear();
    front.proxy.apply(&without_route).unwrap();
    assert!(workers.handlers()[0].listeners.is_empty());
    front.proxy.apply(&plan).unwrap();

    // The route's retries and timeout now apply to the handler's request.
    let mut client = request(&front, "GET /");
    let mut upstream = origin.accept();
    upstream.head();
    upstream.send("HTTP/1.1 503 No\r\nContent-Length: 0\r\n\r\n");
    assert_eq!(client.message().1, "fallback 504");
    assert!(origin.was_asked());

    workers.remove_handler("in/api").unwrap();
    assert!(workers.list().is_empty());
    let mut client = request(&front, "GET /");
    let mut upstream = origin.accept();
    upstream.head();
    upstream.send("HTTP/1.1 500 No\r\nContent-Length: 0\r\n\r\n");
    assert_eq!(status(&client.head()), 500);
}

#[test]
fn no_request_bypasses_a_handler() {
    let project = Project::new(
        "if (!request.headers.has('upgrade')) return new Response('private');
         const [client, server] = Object.values(new WebSocketPair());
         server.accept();
         server.send('hi');
         return new Response(null, { status: 101, webSocket: client });",
    );
    let origin = project.serve();
    let config = format!(
        "listeners: [{{name: in, address: 0}}]\nclusters: [{{name: app, endpoints: ['{}']}}]\n\
         routes: [{{name: api, rules: [{{backendRefs: [app]}}]}}]",
        origin.address
    );
    let front = start(&project.read(&config).unwrap());
    let code = script("return request.headers.has('x-login') ? fetch(request) : new Response('', { status: 401 });");
    front.proxy.workers().set_handler("in", "api", &code).unwrap();
    let send = |fields: &str| {
        let mut client = front.connect();
        client.send(format!("GET / HTTP/1.1\r\nHost: h\r\n{fields}\r\n\r\n"));
        client
    };
    let websocket = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                     Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==";
    for (fields, expected) in [
        (websocket, 401),
        ("Connection: Upgrade\r\nUpgrade: h2c", 401),
        ("Connection: Upgrade\r\nUpgrade: SPDY/3.1", 403),
    ] {
        assert_eq!(status(&send(fields).head()), expected, "{fields}");
    }
    for kind in ["grpc", "grpc+proto"] {
        let head = send(&format!("Content-Type: application/{kind}")).head();
        assert_eq!(header(&head, "grpc-status"), Some("7"), "{head}");
    }

    assert_eq!(send("X-Login: 1").message().1, "private");
    let mut client = send(&format!("{websocket}\r\nX-Login: 1"));
    assert_eq!(status(&client.head()), 101);
    assert_eq!(client.exactly(4), b"\x81\x02hi");
}

#[test]
fn a_handler_passes_redirects_on_and_covers_a_closed_connection() {
    let origin = Origin::new();
    let front = crate::harness::front(&origin);
    let plan = crate::harness::plan(&[&origin]);
    let (listener, route) = (&plan.listeners[0].name, &plan.listeners[0].routes[0].name);
    let code = script("const r = await fetch(request); return r.status < 500 ? r : new Response('fallback');");
    front.proxy.workers().set_handler(listener, route, &code).unwrap();
    let mut client = request(&front, "GET /");
    origin.accept().head();
    assert_eq!(client.message().1, "fallback");

    let mut client = request(&front, "GET /");
    let mut upstream = origin.accept();
    upstream.head();
    upstream.send("HTTP/1.1 302 Found\r\nLocation: /next\r\nContent-Length: 0\r\n\r\n");
    assert_eq!(header(&client.head(), "location"), Some("/next"));
}

#[test]
fn an_injected_delay_times_out_behind_a_handler_and_is_a_fetch_of_the_request() {
    let (project, origin) = (Project::new(""), Origin::new());
    let config = format!(
        "listeners: [{{name: in, address: 0}}]\nclusters: [{{name: app, endpoints: ['{}']}}]\n\
         routes: [{{name: api, rules: [{{backendRefs: [app], timeouts: {{request: 50ms}}}}]}}]",
        origin.address
    );
    let front = start(&project.read(&config).unwrap());
    let code = script("return new Response(`fallback ${(await fetch(url.origin + '/other')).status}`);");
    front.proxy.workers().set_handler("in", "api", &code).unwrap();
    let now = qd_core::TimeContext::utc(qd_core::Timestamp(0));
    let fault = qd_proxy::policy::Fault {
        action: qd_proxy::policy::FaultAction::Delay(Duration::from_secs(600)),
        percent: 100.0,
        route: Some("api".into()),
        filter: qd_proxy::telemetry::filter("path:/cart", &now).unwrap(),
        life: Duration::from_secs(600),
    };
    front.proxy.inject(fault).unwrap();
    let mut tap = front.proxy.tap(TapRequest::default());
    assert_eq!(get(&front, "/cart").1, "fallback 504");
    assert!(!origin.was_asked());
    let mut flows = Vec::new();
    eventually("both flows have ended", || {
        flows.extend(tap.try_next());
        flows.len() == 2
    });
    flows.sort_by_key(|flow| flow.id);
    assert_eq!((flows[0].parent(), flows[1].parent()), (None, Some(flows[0].id)));
    assert_eq!(flows[0].fetches()[0].target().path, "/other");
}

#[test]
fn a_worker_can_be_a_mirror() {
    let project = Project::new("console.log('mirrored', await request.text()); return new Response();");
    let origin = Origin::new();
    let config = format!(
        "listeners: [{{name: in, address: 0}}]\nworkers: [{{name: w, main: w.js}}]\n\
         clusters: [{{name: app, endpoints: ['{}']}}]\n\
         routes: [{{name: r, rules: [{{backendRefs: [app], \
                    filters: [{{type: RequestMirror, requestMirror: {{backendRef: {{name: w}}}}}}]}}]}}]",
        origin.address
    );
    let front = start(&project.read(&config).unwrap());
    let mut client = front.connect();
    client.send("POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 2\r\n\r\nhi");
    let mut upstream = origin.accept();
    upstream.message();
    upstream.send(OK);
    wait_for_log(&front, "console", "mirrored hi");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_become_redacted_records_and_the_worker_stops_with_the_engine() {
    let project = Project::new("");
    project.write(
        "w.js",
        &format!("console.warn('password=hunter2hunter2');\n{}", script("")),
    );
    let supervisor = Supervisor::new(tokio::runtime::Handle::current(), Arc::new(RealClock::new()));
    let config = EngineConfig {
        plan: project.plan("", ""),
        options: Options { workers: 1 },
        deadline: Duration::from_secs(5),
    };
    let session = SessionOptions::default();
    let workers = session.workers();
    // The Worker logs as it loads, so the engine must not run before there is a subscriber.
    let subscribed = CancellationToken::new();
    let gate = subscribed.clone();
    let run = move |config, cx| {
        let (gate, session) = (gate.clone(), session.clone());
        async move {
            gate.cancelled().await;
            ProxyEngine::run_in_session(config, session, |_| {}, cx).await
        }
    };
    let engine = supervisor
        .start_with(SourceId::new("web"), config, Policy::default(), run)
        .unwrap();
    let mut records = engine.subscribe(100, Overflow::DropOldest);
    subscribed.cancel();
    let record = tokio::time::timeout(TIMEOUT, records.recv()).await.unwrap().unwrap();
    assert_eq!(record.field("worker"), Some(ValueRef::Str("w")));
    assert_eq!(record.field("event"), Some(ValueRef::Str("console")));
    assert!(record.body().starts_with("password=") && !record.body().contains("hunter2"));
    let _ = engine.shutdown(TIMEOUT).await;
    assert!(workers.list().is_empty());
}

#[test]
fn a_login_through_a_worker_stays_with_its_client() {
    let (project, origin) = (Project::new("return fetch(request);"), Origin::new());
    let front = project.serve_before(&origin);
    crate::logins::serve_site(origin);
    crate::logins::assert_login_is_private(&front, "/", "NTLM");
}

#[test]
fn a_login_that_a_worker_performs_lasts_for_its_invocation() {
    let project = Project::new(
        "for (const token of path == '/login' ? ['hello', 'ann'] : []) {\n\
           await fetch(request.url, {headers: {authorization: `NTLM ${token}`}});\n\
         }\n\
         return fetch(request.url);",
    );
    let origin = Origin::new();
    let front = project.serve_before(&origin);
    crate::logins::serve_site(origin);
    for _ in 0..3 {
        assert_eq!(get(&front, "/login").1, "ann");
        assert_eq!(status(&get(&front, "/").0), 401);
    }
}
