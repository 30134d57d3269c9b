//! A pause of the source never joins the bytes before it with those after it.

use qd_core::Timestamp;

use crate::Role;
use crate::tests::source::Source;

/// Pauses `quiet_millis` after the last chunk, and continues the connection as the eBPF program does.
fn pause(source: &mut Source, quiet_millis: i64) {
    let time = Timestamp(source.template.time.0 + quiet_millis * 1_000_000);
    source.reassembler.interrupt(time);
    source.template.connection += 1;
    (source.template.is_from_start, source.offsets) = (false, [0; 2]);
}

fn resumed() -> Source {
    let mut source = Source::new(Role::Server, true);
    pause(&mut source, 0);
    source
}

#[test]
fn a_request_does_not_get_a_response_from_after_a_pause() {
    let mut source = Source::new(Role::Server, true);
    source.get("/before");
    pause(&mut source, 0);
    source.ok("of a missed request");
    source.get("/after");
    source.ok("a");
    assert_eq!(source.lines(), ["GET /before 0 0: unfinished", "GET /after 200 1:a"]);
}

#[test]
fn a_body_does_not_continue_after_a_pause() {
    let mut source = Source::new(Role::Server, true);
    source.get("/long");
    source.response("HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\nabc");
    pause(&mut source, 0);
    source.response("xyz");
    assert_eq!(source.lines(), ["GET /long 200 3:abc unfinished"]);
}

#[test]
fn requests_that_a_body_quotes_are_not_listed() {
    for rest in ["GET /quoted-too HTTP/1.1\r\n\r\n", "more of the body"] {
        let mut source = resumed();
        source.get("/quoted");
        source.request(rest);
        source.ok("of the upload");
        assert_eq!(source.lines(), [""; 0]);
        assert_eq!(
            source.reassembler.stats().lost_requests,
            1 + u64::from(rest.starts_with("GET"))
        );
    }
    let mut source = resumed();
    source.get("/quoted");
    pause(&mut source, 100);
    assert_eq!(source.lines(), [""; 0]);
}

#[test]
fn a_first_response_just_before_a_pause_is_not_trusted() {
    for (quiet_millis, expected) in [(1, "GET /b 0 0: unmatched"), (100, "GET /b 200 1:x")] {
        let mut source = resumed();
        source.get("/b");
        source.ok("x");
        pause(&mut source, quiet_millis);
        assert_eq!(source.lines(), [expected]);
    }
}

#[test]
fn a_connection_that_starts_after_a_pause_is_matched_by_counting() {
    let mut source = resumed();
    source.template.is_from_start = true;
    source.get("/a");
    source.get("/b");
    source.ok("a");
    source.ok("b");
    assert_eq!(source.lines(), ["GET /a 200 1:a", "GET /b 200 1:b"]);
}
