//! Gateway API manifests on the wire, and the defaults that a first configuration meets.

use std::{
    io::{Read, Write},
    sync::Arc,
};

use qd_proxy::config;

use crate::{
    harness::*,
    policies::{from_file, once, play},
};

fn manifest(kind: &str, metadata: &str, spec: &str) -> String {
    format!("---\napiVersion: gateway.networking.k8s.io/v1\nkind: {kind}\nmetadata: {{{metadata}}}\nspec: {spec}\n")
}

fn request(front: &Front, line: &str, host: &str, headers: &str) -> (String, String) {
    once(
        front,
        &format!("{line} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n{headers}\r\n"),
    )
}

fn errors(text: &str) -> String {
    config::parse("p.yaml", text, qd_tree::Format::Yaml)
        .unwrap_err()
        .to_string()
}

#[test]
fn listeners_on_one_port_keep_their_hosts_and_ports_select_services() {
    let (a, b) = (Origin::new(), Origin::new());
    let text = [
        "services: { app: {0}, 'app:81': [{1}] }\nports: { '80': '127.0.0.1:0' }\n".to_owned(),
        manifest(
            "Gateway",
            "name: gw",
            "{gatewayClassName: x, listeners: [{name: a, port: 80, protocol: HTTP, hostname: a.test}, {name: b, port: 80, protocol: HTTP, hostname: '*.b.test', allowedRoutes: {namespaces: {from: All}}}]}",
        ),
        manifest(
            "HTTPRoute",
            "name: one",
            "{parentRefs: [{name: gw, sectionName: a}], rules: [{backendRefs: [{name: app, port: 80}]}, {matches: [{path: {value: /none}}]}]}",
        ),
        manifest(
            "HTTPRoute",
            "name: one, namespace: shop",
            "{parentRefs: [{name: gw, namespace: default}], rules: [{backendRefs: [{name: app, kind: Service, port: 81}]}]}",
        ),
    ];
    let front = from_file(&text.concat(), &[&a, &b]);
    play(a, "a", &Arc::default());
    play(b, "b", &Arc::default());
    assert_eq!(request(&front, "GET /", "a.test", "").1, "a");
    assert_eq!(request(&front, "GET /", "x.b.test", "").1, "b");
    assert_eq!(status(&request(&front, "GET /", "c.test", "").0), 404);
    assert_eq!(status(&request(&front, "GET /none", "a.test", "").0), 500);
}

#[test]
fn what_cannot_be_served_is_refused_by_name() {
    let gateway = manifest(
        "Gateway",
        "name: gw",
        "{listeners: [{name: a, port: 80, protocol: HTTP}]}",
    );
    let route = |metadata, parent| {
        manifest(
            "HTTPRoute",
            metadata,
            &format!("{{parentRefs: [{{name: {parent}}}], rules: [{{backendRefs: [{{name: app}}]}}]}}"),
        )
    };
    let tls = "{listeners: [{name: a, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: site}]}}]}";
    for (text, expected) in [
        (route("name: r", "gw"), "service `app` has no address"),
        (route("name: r", "other"), "parent `other` not found"),
        (
            route("name: r, namespace: shop", "gw"),
            "no listener of Gateway `gw` accepts",
        ),
        (
            manifest("UDPRoute", "name: p", "{}"),
            "UDPRoute `p` of gateway.networking.k8s.io/v1 is unsupported",
        ),
        (manifest("Gateway", "name: tls", tls), "secret `site` has no files"),
    ] {
        let errors = errors(&format!("{gateway}{text}"));
        assert!(errors.contains(expected) && errors.contains("p.yaml:"), "{errors}");
    }
}

#[test]
fn linkerds_retry_timeout_retries_a_post_and_spares_the_last_attempt() {
    let origin = Origin::new();
    let own = "listeners: [{name: app, address: '127.0.0.1:0'}]\nservices: { app: {0} }\n";
    let metadata = "name: r, annotations: {retry.linkerd.io/timeout: 300ms}";
    let route = manifest("HTTPRoute", metadata, "{parentRefs: [{name: app, kind: Service}]}");
    let front = from_file(&format!("{own}{route}"), &[&origin]);
    let post = || {
        let mut client = front.connect();
        client.send("POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n\r\n");
        let mut first = origin.accept();
        first.head();
        let mut last = origin.accept();
        last.head();
        (client, last)
    };
    let (mut client, mut last) = post();
    // Another request's first attempt times out meanwhile, so this one has now waited for longer than the timeout.
    let _other = post();
    last.send(OK);
    assert_eq!(client.message().1, "ok");
}

#[test]
fn linkerds_request_timeout_spares_an_open_websocket() {
    let origin = Origin::new();
    let own = "listeners: [{name: app, address: '127.0.0.1:0'}]\nservices: { app: {0} }\n";
    let metadata = "name: r, annotations: {timeout.linkerd.io/request: 1s}";
    let route = manifest("HTTPRoute", metadata, "{parentRefs: [{name: app, kind: Service}]}");
    let front = from_file(&format!("{own}{route}"), &[&origin]);
    let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\n";
    let handshake = format!("GET / HTTP/1.1\r\nHost: h\r\n{upgrade}Sec-WebSocket-Key: a\r\n\r\n");
    let mut client = front.connect();
    client.send(&handshake);
    let mut upstream = origin.accept();
    upstream.head();
    upstream.send(format!("HTTP/1.1 101 Switching Protocols\r\n{upgrade}\r\n"));
    assert_eq!(status(&client.head()), 101);
    // A later handshake without a response times out, so the first one's deadline has passed too.
    let mut later = front.connect();
    later.send(&handshake);
    assert_eq!(status(&later.head()), 504);
    upstream.send("open");
    assert_eq!(client.exactly(4), b"open");
}

#[test]
fn cors_and_header_filters_apply_to_forwarded_and_local_responses() {
    let origin = Origin::new();
    let cors = "{type: CORS, cors: {allowOrigins: ['https://*.app.test'], allowMethods: ['*'], allowHeaders: [x-a], allowCredentials: true}}";
    let redirect = "{type: RequestRedirect, requestRedirect: {scheme: https}}, {type: ResponseHeaderModifier, responseHeaderModifier: {set: [{name: x-b, value: c}]}}";
    let rules = format!(
        "{{rules: [{{filters: [{cors}], backendRefs: [{{name: app, port: 80}}]}}, {{matches: [{{path: {{value: /old}}}}], filters: [{redirect}]}}]}}"
    );
    let own = "listeners: [{name: in, address: '127.0.0.1:0'}]\nservices: { app: {0} }\n";
    let front = from_file(
        &(own.to_owned() + &manifest("HTTPRoute", "name: r", &rules)),
        &[&origin],
    );
    let (head, _) = request(
        &front,
        "OPTIONS /",
        "h",
        "Origin: https://a.app.test\r\nAccess-Control-Request-Method: PUT\r\n",
    );
    let cors_header = |head: &str, name| header(head, &format!("access-control-{name}")).map(str::to_owned);
    assert_eq!(
        [
            "allow-origin",
            "allow-methods",
            "allow-headers",
            "allow-credentials",
            "max-age"
        ]
        .map(|name| cors_header(&head, name).unwrap()),
        ["https://a.app.test", "PUT", "x-a", "true", "5"]
    );
    assert!(status(&head) == 204 && !origin.was_asked());
    play(origin, "a", &Arc::default());
    for (origin, is_allowed) in [("https://a.app.test", true), ("https://app.test.other", false)] {
        let (head, body) = request(&front, "GET /", "h", &format!("Origin: {origin}\r\n"));
        assert_eq!(
            (body.as_str(), cors_header(&head, "allow-origin").is_some()),
            ("a", is_allowed)
        );
    }
    let (head, _) = request(&front, "GET /old", "h:8080", "");
    assert_eq!(
        (header(&head, "location"), header(&head, "x-b")),
        (Some("https://h/old"), Some("c"))
    );
}

#[test]
fn only_a_configured_breaker_ejects_the_last_endpoint() {
    for (breaker, expected) in [
        ("", 500),
        (", breaker: {consecutiveFailures: 7, backoff: {min: 60s}}", 503),
    ] {
        let origin = Origin::new();
        let cluster = format!("{{name: a, endpoints: [{{0}}], queue: {{failfast: 10ms}}{breaker}}}");
        let front = from_file(
            &format!("listeners: [{{name: in, address: '127.0.0.1:0', backend: a}}]\nclusters: [{cluster}]"),
            &[&origin],
        );
        std::thread::spawn(move || {
            while let Some(mut wire) = origin.try_accept(TIMEOUT) {
                wire.head();
                wire.send("HTTP/1.1 500 Error\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
            }
        });
        let statuses: Vec<_> = (0..12).map(|_| status(&request(&front, "GET /", "h", "").0)).collect();
        assert_eq!(statuses, [[500; 7].as_slice(), &[expected; 5]].concat());
    }
}

#[test]
fn an_http2_client_reaches_an_http1_upstream_by_default() {
    let origin = Origin::new();
    let front = from_file(
        "listeners: [{name: in, address: '127.0.0.1:0', backend: a}]\nclusters: [{name: a, endpoints: [{0}]}]",
        &[&origin],
    );
    let mut client = front.connect();
    // The preface, empty SETTINGS, and HEADERS with GET, http, / and the authority `h`.
    let frames = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\0\0\x06\x01\x05\0\0\0\x01\x82\x86\x84\x01\x01h";
    client.stream.write_all(frames).unwrap();
    let mut line = [0; 14];
    origin.accept().stream.read_exact(&mut line).unwrap();
    assert_eq!(&line, b"GET / HTTP/1.1");
}
