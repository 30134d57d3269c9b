//! HTTP/2 frames that the recordings lack.

use crate::support::{CLIENT, Capture, SERVER};

const PREFACE: &str = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [
        &(payload.len() as u32).to_be_bytes()[1..],
        &[kind, flags],
        &stream.to_be_bytes(),
        payload,
    ]
    .concat()
}

/// Returns a message that has only headers.
fn headers(stream: u32, block: &[u8]) -> Vec<u8> {
    frame(1, 5, stream, block)
}

#[test]
fn only_table_entries_added_since_the_last_gap_are_shown() {
    let mut capture = Capture::late();
    for (stream, block) in [
        (11, &b"\x82\xbe"[..]),
        (13, b"\x82\x44\x02/a"),
        (15, b"\x82\x7f\0\x01x\xbf"),
    ] {
        capture.send(headers(stream, block)).receive(headers(stream, b"\x88"));
    }
    capture
        .lose(CLIENT, 20)
        .send(headers(19, b"\x82\xbf"))
        .receive(headers(19, b"\x8e"));
    assert_eq!(
        capture.close(),
        [
            "http2 | Succeeded | 200 | 1ms | UnknownHeaders",
            "http2 | GET /a | Succeeded | 200 | 1ms",
            "http2 | GET /a | Succeeded | 200 | 1ms | UnknownHeaders",
            "http2 | Failed | 500 | 1ms | MissingBytes",
        ]
    );
}

#[test]
fn unknown_grpc_status_is_no_success() {
    let message = b"\0\0\0\0\x01x";
    let mut capture = Capture::late();
    capture.send([frame(1, 4, 9, b"\x83\x86\xc0\xbf"), frame(0, 1, 9, message)].concat());
    capture.receive(
        [
            frame(1, 4, 9, b"\x88\xc0"),
            frame(0, 0, 9, message),
            headers(9, b"\xbe"),
        ]
        .concat(),
    );
    assert_eq!(capture.close(), ["grpc | Unknown | 1ms | UnknownHeaders"]);
}

#[test]
fn continuation_padding_interim_response_and_trailers() {
    let mut capture = Capture::from_start();
    capture
        .send(PREFACE)
        .send([frame(1, 9, 1, b"\x01\x82\x04\x02/\0"), frame(9, 4, 1, b"a")].concat());
    capture.receive(
        [
            frame(1, 4, 1, b"\x08\x03103"),
            frame(1, 4, 1, b"\x88"),
            frame(0, 8, 1, b"\x02abc\0\0"),
        ]
        .concat(),
    );
    capture.receive([frame(0, 0, 1, b"defghij"), headers(1, b"\0\x01k\x01v")].concat());
    assert_eq!(capture.close(), ["http2 | GET /a | Succeeded | 200 | 2ms"]);
    let response = &capture.operations[0].http.as_ref().unwrap().response;
    assert_eq!((&response.body[..], response.body_bytes), (&b"abcdefgh"[..], 10));
    assert_eq!(response.trailers, [("k".to_owned(), "v".to_owned())]);
}

#[test]
fn reset_and_goaway_fail_only_their_streams() {
    let mut capture = Capture::from_start();
    capture
        .send(PREFACE)
        .send([1, 3, 5].map(|stream| headers(stream, b"\x82\x84")).concat());
    capture
        .receive(frame(3, 0, 1, &[0, 0, 0, 7]))
        .receive(frame(7, 0, 0, &[0, 0, 0, 3, 0, 0, 0, 0]));
    assert_eq!(
        capture.receive(headers(3, b"\x88")).close(),
        [
            "http2 | GET / | Failed | RST_STREAM REFUSED_STREAM | 1ms",
            "http2 | GET / | Failed | GOAWAY NO_ERROR | 2ms",
            "http2 | GET / | Succeeded | 200 | 3ms",
        ]
    );
}

#[test]
fn upgraded_request_becomes_stream_one() {
    let mut capture = Capture::from_start();
    capture.send("GET /a HTTP/1.1\r\nHost: h\r\nUpgrade: h2c\r\n\r\n");
    capture.receive(
        [
            b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: h2c\r\n\r\n".to_vec(),
            frame(4, 0, 0, b""),
        ]
        .concat(),
    );
    assert_eq!(
        capture.send(PREFACE).receive(headers(1, b"\x88")).close(),
        ["http2 | GET /a | Succeeded | 200 | 3ms"]
    );
}

#[test]
fn response_that_ends_in_a_gap_is_not_left_pending() {
    let response = [
        frame(1, 4, 1, b"\x88"),
        frame(0, 0, 1, &[7; 500]),
        frame(0, 1, 1, &[7; 500]),
    ]
    .concat();
    let mut capture = Capture::late();
    capture.send(headers(1, b"\x82\x84")).call(SERVER, response, 100);
    assert!(capture.decoder.pending().is_empty());
    assert_eq!(capture.idle(), ["http2 | GET / | Succeeded | 200 | 1ms | MissingBytes"]);
}

#[test]
fn expanding_headers_stay_within_the_memory_bound() {
    let mut capture = Capture::from_start();
    capture
        .send(PREFACE)
        .send(headers(1, &[&b"\x44\x7f\x80\x10"[..], &[b'a'; 127 + 2048]].concat()));
    for stream in 1..300 {
        capture.send(headers(2 * stream + 1, &[0xbe; 100]));
    }
    assert!(capture.decoder.pending().len() < 100);
    assert!(capture.close().iter().all(|line| line.ends_with("LimitExceeded")));
}
