//! Late joins, gaps, and the timing of what is not decoded.

use qd_probe_protocols::{Segment, UndecodedReason};

use crate::support::{CLIENT, Capture, SERVER, mysql, postgres, redis};

#[test]
fn late_join_is_confirmed_by_silence_or_by_strict_turns() {
    let mut quiet = Capture::new(false, None);
    quiet.send(redis("DEL a")).receive(":1\r\n");
    assert!(quiet.operations.is_empty());
    assert_eq!(quiet.idle(), ["redis | DEL | Succeeded | 1ms"]);
    let mut busy = Capture::late();
    for _ in 0..300 {
        busy.send(redis("DEL a")).receive(":1\r\n");
    }
    assert_eq!(busy.operations.len(), 300);
}

/// Captures a client that is one command ahead from before the join. Every `period`th command has another reply type.
fn client_one_ahead(period: usize, commands: usize) -> Capture {
    let mut capture = Capture::late();
    for index in 2..commands + 2 {
        capture.send(redis(if index % period == 0 { "INCR a" } else { "GET a" }));
        capture.receive(if index % period == 1 { ":1\r\n" } else { "$-1\r\n" });
    }
    capture
}

#[test]
fn client_that_stays_ahead_gets_no_results() {
    for (period, commands) in [(5, 12), (100, 950)] {
        let mut capture = client_one_ahead(period, commands);
        capture.close();
        let timed = capture
            .operations
            .iter()
            .filter(|operation| operation.duration.is_some());
        assert_eq!((timed.count(), capture.operations.len()), (0, commands));
    }
}

#[test]
fn pairing_that_proves_shifted_is_not_trusted_again() {
    let mut capture = client_one_ahead(400, 1500);
    capture.close();
    for operation in &capture.operations[398..] {
        assert_eq!(
            (operation.duration, operation.undecoded),
            (None, Some(UndecodedReason::JoinedLate))
        );
    }
}

#[test]
fn pause_restores_the_results_of_a_client_that_was_ahead() {
    let mut capture = client_one_ahead(5, 50);
    capture.receive("$-1\r\n").idle();
    let lines = capture.send(redis("DEL a")).receive(":1\r\n").close();
    assert_eq!(lines.last().unwrap(), "redis | DEL | Succeeded | 1ms");
}

#[test]
fn replies_to_an_overlong_pipeline_are_not_given_to_the_next_request() {
    let mut capture = Capture::from_start();
    capture.send(redis("DEL a").repeat(1100)).receive(":1\r\n");
    capture.send(redis("INCR a")).receive("-OOM no\r\n");
    assert_eq!(capture.close().last().unwrap(), "redis | INCR | Unknown | MissingBytes");
}

#[test]
fn rest_of_a_redis_command_is_not_read_as_inline_commands() {
    let mut capture = Capture::from_start();
    capture.send(redis("DEL a")).receive(":1\r\n");
    capture
        .lose(CLIENT, 8)
        .send("GET\r\n$8\r\nflushall\r\n")
        .receive("$-1\r\n");
    let lines = capture.send(redis("DEL a")).receive(":1\r\n").idle();
    assert!(capture.decoder.pending().is_empty());
    assert_eq!(lines.last().unwrap(), "redis | DEL | Succeeded | 1ms");
    assert!(!lines.concat().contains("FLUSHALL"), "{lines:?}");
}

#[test]
fn reply_to_an_unseen_request_is_not_given_to_the_next() {
    let mut capture = Capture::late();
    capture.send(redis("DEL a")).receive("-OOM no\r\n").receive(":1\r\n");
    capture.send(redis("INCR a")).receive(":1\r\n");
    assert_eq!(
        capture.idle(),
        ["redis | DEL | Unknown | JoinedLate", "redis | INCR | Succeeded | 1ms"]
    );
}

#[test]
fn lost_turns_do_not_shift_the_pairs() {
    let mut capture = Capture::from_start();
    capture
        .send(redis("DEL a"))
        .lose(SERVER, 4)
        .lose(CLIENT, 20)
        .receive("-OOM no\r\n");
    assert_eq!(capture.close(), ["redis | DEL | Unknown | MissingBytes"]);
}

#[test]
fn large_values_are_skipped_by_length() {
    let value = "x".repeat(9000);
    let mut capture = Capture::from_start();
    capture
        .send(redis("GET a"))
        .call(SERVER, format!("$9000\r\n{value}\r\n"), 100);
    capture
        .call(CLIENT, redis(&format!("SET a {value} EX 5")), 100)
        .receive("-OOM no\r\n");
    assert_eq!(
        capture.close(),
        [
            "redis | GET | Succeeded | 1 rows | 1ms",
            "redis | SET | Failed | OOM | 1ms | MissingBytes"
        ]
    );
    assert_eq!(capture.operations[0].response_bytes, 9009);
}

#[test]
fn large_result_keeps_its_shape_and_duration() {
    let rows = postgres(&[(b'D', &[0; 50])]).repeat(100);
    let mut capture = Capture::late();
    capture
        .send(postgres(&[(b'Q', b"TABLE t\0")]))
        .call(SERVER, &rows, 200)
        .call(SERVER, &rows, 200);
    capture
        .send(postgres(&[(b'Q', b"END\0")]))
        .receive(postgres(&[(b'C', b"COMMIT\0"), (b'Z', b"I")]));
    assert_eq!(
        capture.idle(),
        [
            "postgres | TABLE t | Unknown | 2ms | MissingBytes",
            "postgres | END | Succeeded | 1ms"
        ]
    );
    assert_eq!(capture.operations[0].response_bytes, 11_000);
}

#[test]
fn statement_prepared_earlier_has_a_result_but_no_shape() {
    let mut capture = Capture::late();
    capture.send(postgres(&[(b'B', b"\0s1\0\0\0\0\0\0\0"), (b'E', &[0; 5]), (b'S', b"")]));
    capture.receive(postgres(&[(b'2', b""), (b'C', b"UPDATE 3\0"), (b'Z', b"I")]));
    assert_eq!(
        capture.idle(),
        ["postgres | Succeeded | 3 rows | 1ms | UnknownStatement"]
    );
    let mut capture = Capture::late();
    capture
        .send(mysql(0, &[b"\x17\x07\0\0\0\0\x01\0\0\0"]))
        .receive(mysql(1, &[b"\0\x03\0\x02\0\0\0"]));
    assert_eq!(capture.idle(), ["mysql | Succeeded | 3 rows | 1ms | UnknownStatement"]);
}

#[test]
fn unknown_protocol_is_timed_and_stops_needing_payload() {
    let mut capture = Capture::from_start();
    for _ in 0..100 {
        capture
            .send("get key\r\n")
            .receive("VALUE key 0 1\r\n")
            .receive("x\r\nEND\r\n");
    }
    assert_eq!(capture.idle(), ["unknown | Unknown | 2ms | UnknownProtocol"; 100]);
    assert!(!capture.decoder.needs_payload());
}

#[test]
fn encrypted_turns_are_timed_only_if_the_roles_are_known() {
    let record = b"\x17\x03\x03\0\x03abc";
    assert_eq!(
        Capture::late().send(record).receive(record).idle(),
        ["tls | Unknown | 1ms | Encrypted"]
    );
    assert_eq!(
        Capture::new(false, None).receive(record).send(record).idle(),
        ["tls | Unknown | Encrypted"]
    );
}

#[test]
fn close_fails_a_request_unless_it_waits_by_design() {
    assert_eq!(
        Capture::late().send(redis("GET a")).close(),
        ["redis | GET | Failed | connection closed | 1ms"]
    );
    assert_eq!(
        Capture::late().send(redis("XREAD BLOCK 0 STREAMS a $")).close(),
        ["redis | XREAD | Unknown | connection closed | 1ms | waits"]
    );
}

#[test]
fn read_waits_for_the_write_that_it_overlaps() {
    let mut capture = Capture::from_start();
    let mut read = Segment::new(SERVER, 0, b":1\r\n", capture.time);
    read.overlaps_write = true;
    capture.decoder.feed(&read, &mut capture.operations);
    capture.offsets[SERVER as usize] = 4;
    assert_eq!(capture.send(redis("DEL a")).close(), ["redis | DEL | Succeeded | 0ns"]);
}
