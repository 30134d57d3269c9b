use std::time::Duration;

use qd_core::Timestamp;

use crate::tests::source::{MAX_BODY, Source, line};
use crate::{Address, ChunkKind, ObservedFlow, Role};

const CHUNKED: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";

fn server() -> Source {
    Source::new(Role::Server, true)
}

#[test]
fn both_roles_name_the_client_and_the_server() {
    let [local, peer] = ["10.0.0.1:1", "10.0.0.2:2"];
    for (role, client, server) in [(Role::Server, peer, local), (Role::Client, local, peer)] {
        let mut source = Source::new(role, true);
        source.template.local = Some(Address::Tcp(local.parse().unwrap()));
        source.template.peer = Some(Address::Tcp(peer.parse().unwrap()));
        source.request("POST http://example.org?a=1 HTTP/1.0\r\nContent-Length: 2\r\n\r\nhi");
        source.ok("ho");
        let observed = source.close().remove(0);
        let flow = &observed.flow;
        assert_eq!(
            (observed.observation.role, flow.url()),
            (role, "http://example.org/?a=1")
        );
        assert_eq!(
            (flow.src.unwrap().to_string().as_str(), flow.endpoint.as_str()),
            (client, server)
        );
        assert_eq!(
            (&flow.request.body[..], flow.duration),
            (&b"hi"[..], Some(Duration::from_micros(1)))
        );
        let mut copy = observed.clone();
        copy.flow.changed();
        let expected = format!("{copy:?}");
        assert_eq!(format!("{:?}", ObservedFlow::decode(&copy.encode()).unwrap()), expected);
    }
}

#[test]
fn responses_without_a_body_end_at_their_head() {
    let mut source = server();
    source.request("HEAD /a HTTP/1.1\r\n\r\nGET /b HTTP/1.1\r\n\r\nGET /c HTTP/1.1\r\n\r\n");
    source.response("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nHTTP/1.1 304 X\r\nContent-Length: 9\r\n\r\n");
    source.response("HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 204 X\r\n\r\n");
    source.request("PUT /d HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n");
    source.response("HTTP/1.1 100 Continue\r\n\r\n");
    source.request("x");
    source.ok("d");
    assert_eq!(
        source.lines(),
        ["HEAD /a 200 0:", "GET /b 304 0:", "GET /c 204 0:", "PUT /d 200 1:d"]
    );
}

#[test]
fn the_end_of_a_connection_ends_or_cuts_its_flows() {
    for (response, expected) in [
        ("HTTP/1.0 200 OK\r\n\r\nabc", "GET / 200 3:abc"),
        (
            "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nabc",
            "GET / 200 3:abc truncated",
        ),
        ("HTTP/1.1 100 Continue\r\n\r\n", "GET / 0 0: no-response"),
        ("220 mail\r\n\r\n", "GET / 0 0: invalid-response"),
    ] {
        let mut source = server();
        source.get("/");
        source.send(source.requests, ChunkKind::EndOfStream, b"", 0);
        source.response(response);
        assert_eq!(source.lines(), [expected]);
    }
}

#[test]
fn uncaptured_body_bytes_are_counted() {
    let mut source = server();
    source.get("/file");
    source.response("HTTP/1.1 200 OK\r\nContent-Length: 5000000000\r\n\r\nab");
    source.send(source.responses, ChunkKind::CallStart, b"", 996);
    source.send(source.responses, ChunkKind::CallStart, b"", 4_999_999_000);
    source.response("yz");
    source.get("/chunked");
    source.response(&format!("{CHUNKED}20000\r\n"));
    source.lose(source.responses, 0x20000);
    source.response("\r\n0\r\n\r\n");
    assert_eq!(
        source.lines(),
        ["GET /file 200 5000000000:ab", "GET /chunked 200 131072:"]
    );
    assert_eq!(source.reassembler.take_hints()[0].offsets[1], 5_000_000_047);
}

#[test]
fn parsing_resumes_after_a_gap() {
    let mut source = server();
    source.get("/lost-response");
    source.lose(source.responses, 40);
    source.get("/a");
    source.ok("a");
    source.lose(source.requests, 30);
    source.ok("of a lost request");
    source.get("/lost-framing");
    source.response(&format!("{CHUNKED}1\r\nx"));
    source.lose(source.responses, 7);
    source.get("/b");
    source.ok("b");
    let expected = [
        "GET /lost-response 0 0: capture-gap",
        "GET /a 200 1:a",
        "GET /lost-framing 200 1:x capture-gap",
    ];
    assert_eq!(source.lines(), [&expected[..], &["GET /b 200 1:b"]].concat());
    assert_eq!(source.reassembler.stats().lost_responses, 2);
}

#[test]
fn tracing_may_begin_within_a_connection() {
    let mut source = Source::new(Role::Server, false);
    source.response("the end of a body");
    source.get("/a");
    source.ok("a");
    source.reassembler.tick(Timestamp(1_000_000_000));
    assert_eq!(line(&source.reassembler.take_flows()[0]), "GET /a 200 1:a");

    let mut source = Source::new(Role::Server, false);
    source.get("/second");
    source.ok("first");
    source.ok("second");
    assert_eq!(source.lines(), ["GET /second 0 0: unmatched"]);
}

#[test]
fn nothing_after_an_upgrade_or_a_tunnel_is_parsed() {
    for (request, status) in [("GET /ws", 101), ("CONNECT h:443", 200)] {
        let mut source = server();
        source.request(&format!("{request} HTTP/1.1\r\n\r\n"));
        source.response(&format!("HTTP/1.1 {status} X\r\n\r\nframes"));
        source.get("/inner");
        source.ok("inner");
        assert_eq!(source.lines(), [format!("{request} {status} 0:")]);
        assert_eq!(source.reassembler.take_hints()[0].offsets, [u64::MAX; 2]);
    }
}

#[test]
fn a_response_may_be_read_before_the_write_of_its_request_returns() {
    let mut source = Source::new(Role::Client, true);
    for path in ["/a", "/b"] {
        source.template.overlaps_write = true;
        source.ok(path);
        source.get(path);
    }
    assert_eq!(source.lines(), ["GET /a 200 2:/a", "GET /b 200 2:/b"]);
}

#[test]
fn an_invalid_request_is_counted_and_its_response_skipped() {
    let mut source = server();
    source.request("GET /a b HTTP/1.1\r\n\r\n");
    source.response("HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n");
    source.get("/c");
    source.ok("c");
    assert_eq!(source.lines(), ["GET /c 200 1:c"]);
    assert_eq!(source.reassembler.stats().invalid_requests, 1);
}

#[test]
fn memory_is_bounded_and_forgotten_requests_are_reported() {
    let mut source = server();
    for connection in 0..20_000 {
        (source.template.connection, source.offsets) = (connection, [0; 2]);
        source.get("/hung?token=x");
        assert!(source.reassembler.memory() <= 4 << 20);
    }
    let stats = source.reassembler.stats();
    assert_eq!(
        (stats.flows + stats.pending, stats.oldest_pending.unwrap().path.as_str()),
        (20_000, "/hung")
    );
    source.reassembler.note_loss(source.template.time);
    assert_eq!(source.reassembler.stats().oldest_pending, None);
    source.ok(&"x".repeat(1000));
    let last = source.reassembler.take_flows().pop().unwrap().flow;
    assert_eq!((last.response.body.len(), last.response.size), (MAX_BODY, 1000));
    source.reassembler.tick(Timestamp(i64::MAX));
    assert_eq!(
        (source.reassembler.stats().flows, source.reassembler.memory()),
        (20_000, 0)
    );
}
