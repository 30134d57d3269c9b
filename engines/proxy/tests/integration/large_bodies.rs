//! Large bodies with `Content-Length`, which are spliced unless a tap reads them.

use std::{io::Write, thread, time::Duration};

use qd_proxy::TapRequest;

use crate::harness::*;

const GET: &str = "GET / HTTP/1.1\r\nHost: x\r\n\r\n";

/// Returns bytes that differ by `seed`, and whose period divides no buffer size.
fn pattern(seed: u8, length: usize) -> Vec<u8> {
    let mut bytes = (0..251)
        .map(|byte| byte ^ seed)
        .collect::<Vec<u8>>()
        .repeat(length / 251 + 1);
    bytes.truncate(length);
    bytes
}

fn ok_head(length: usize) -> String {
    format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n")
}

/// Writes on another thread. The result is an error if the proxy closes the connection first.
fn send_aside(wire: &Wire, parts: &[&[u8]]) -> thread::JoinHandle<std::io::Result<()>> {
    let (mut stream, bytes) = (wire.stream.try_clone().unwrap(), parts.concat());
    thread::spawn(move || stream.write_all(&bytes))
}

/// Starts a download, and returns the client after the response head.
fn download(front: &Front, origin: &Origin, body: &[u8]) -> (Wire, thread::JoinHandle<std::io::Result<()>>) {
    let mut client = front.connect();
    client.send(GET);
    let mut upstream = origin.accept();
    upstream.head();
    let head = ok_head(body.len()).replace("OK\r\n", "OK\r\nConnection: close\r\n");
    let sender = send_aside(&upstream, &[head.as_bytes(), body]);
    client.head();
    (client, sender)
}

#[test]
fn both_directions_end_at_their_length_and_are_counted() {
    let origin = Origin::new();
    let front = front(&origin);
    let (request, response) = (pattern(1, 1_000_003), pattern(2, 2_000_003));
    let mut client = front.connect();
    let post = format!(
        "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n",
        request.len()
    );
    let sender = send_aside(&client, &[post.as_bytes(), &request, GET.as_bytes()]);
    let mut upstream = origin.accept();
    upstream.head();
    assert!(upstream.exactly(request.len()) == request);
    sender.join().unwrap().unwrap();
    let sender = send_aside(&upstream, &[ok_head(response.len()).as_bytes(), &response]);
    let head = client.head();
    assert!(client.exactly(response.len()) == response);
    sender.join().unwrap().unwrap();
    // The pipelined request was parsed, not passed on with the body.
    assert!(header(&upstream.head(), "via").is_some());
    upstream.send(OK);
    let (last_head, last_body) = client.message();
    assert_eq!(last_body, "ok");
    let received = (post.len() + request.len() + GET.len()) as u64;
    let sent = (head.len() + response.len() + last_head.len() + 2) as u64;
    eventually("exact byte counts", || {
        let snapshot = front.proxy.snapshot();
        let (totals, connection) = (&snapshot.totals, &snapshot.connections[0]);
        (totals.request_bytes, totals.response_bytes) == (1_000_003, 2_000_005)
            && (connection.received, connection.sent) == (received, sent)
    });
}

#[test]
fn stalled_and_aborted_readers_do_not_affect_other_bodies() {
    let origin = Origin::new();
    let front = front(&origin);
    // Larger than the socket buffers between the proxy and a client that does not read.
    let (long, short) = (pattern(1, 12 << 20), pattern(2, 1 << 20));
    let (mut stalled, _) = download(&front, &origin, &long);
    let (mut aborted, sender) = download(&front, &origin, &long);
    aborted.exactly(300_000);
    drop(aborted);
    let _ = sender.join().unwrap();
    let (mut other, _) = download(&front, &origin, &short);
    assert!(other.exactly(short.len()) == short);
    assert!(stalled.exactly(long.len()) == long);
}

#[test]
fn a_truncated_body_closes_the_connection() {
    let origin = Origin::new();
    let front = front(&origin);
    let mut client = front.connect();
    client.send(GET);
    let mut upstream = origin.accept();
    upstream.head();
    let part = pattern(1, 500_000);
    let sender = send_aside(&upstream, &[ok_head(1_000_000).as_bytes(), &part]);
    client.head();
    assert!(client.exactly(part.len()) == part);
    sender.join().unwrap().unwrap();
    drop(upstream);
    assert_eq!(client.rest(), "");
    eventually("a fault", || front.proxy.snapshot().totals.faults == 1);
}

#[test]
fn a_stalled_body_times_out() {
    let origin = Origin::new();
    let front = front_with(&origin, |plan| {
        plan.listeners[0].routes[0].idle_timeout = Some(Duration::from_millis(300));
    });
    let mut client = front.connect();
    client.send(GET);
    let mut upstream = origin.accept();
    upstream.head();
    let _sender = send_aside(&upstream, &[ok_head(1_000_000).as_bytes(), &pattern(1, 500_000)]);
    // The upstream stays connected, so only the timeout can end either connection.
    upstream.rest();
    eventually("a fault", || front.proxy.snapshot().totals.faults == 1);
}

#[test]
fn a_tap_gets_the_whole_body() {
    let origin = Origin::new();
    let front = front(&origin);
    let body = pattern(1, 500_000);
    let mut tap = front.proxy.tap(TapRequest {
        queue: 1,
        body: body.len(),
    });
    let (mut client, _) = download(&front, &origin, &body);
    assert!(client.exactly(body.len()) == body);
    let mut flow = None;
    eventually("a flow", || {
        flow = tap.try_next();
        flow.is_some()
    });
    let flow = flow.unwrap();
    let captured = &flow.end().unwrap().response_body;
    assert!(captured.length == 500_000 && captured.data[..] == body[..]);
}
