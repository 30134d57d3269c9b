//! Database messages that the recordings lack.

use crate::support::{CLIENT, Capture, mysql, redis};

#[test]
fn mysql_query_attributes_and_results_without_eof() {
    for attributes in [
        &b"\0\x01"[..],
        b"\x02\x01\0\x01\xfe\0\x01a\x03\0\x01b\x07hunter2\x01\0\0\0",
    ] {
        let query = mysql(0, &[&[b"\x03", attributes, b"SELECT 1"].concat()]);
        let end = b"\xfe\0\0\x02\0\0\0";
        let mut capture = Capture::late();
        capture
            .send(&query)
            .receive(mysql(1, &[b"\x01", b"\x03def", b"\0", b"\xfb", end]));
        capture.send(&query).receive(mysql(1, &[b"\x01", b"\x03def", end]));
        assert_eq!(
            capture.idle(),
            [
                "mysql | SELECT ? | Succeeded | 2 rows | 1ms",
                "mysql | SELECT ? | Succeeded | 0 rows | 1ms"
            ]
        );
    }
}

#[test]
fn mysql_clients_feature_check_is_no_failure() {
    for (text, code, expected) in [
        (
            "select $$",
            1064_u16,
            "(feature check) | Succeeded | 1064 ER_PARSE_ERROR",
        ),
        (
            "select $$",
            1054,
            "(feature check) | Succeeded | 1054 ER_BAD_FIELD_ERROR",
        ),
        (
            "select $$",
            1226,
            "(feature check) | Failed | 1226 ER_USER_LIMIT_REACHED",
        ),
        ("select $$a", 1064, "select … | Failed | 1064 ER_PARSE_ERROR"),
    ] {
        let [low, high] = code.to_le_bytes();
        let mut capture = Capture::late();
        capture
            .send(mysql(0, &[format!("\x03\0\x01{text}").as_bytes()]))
            .receive(mysql(1, &[&[0xff, low, high]]));
        assert_eq!(capture.idle(), [format!("mysql | {expected} | 1ms")]);
    }
}

#[test]
fn mysql_command_continues_in_further_packets() {
    let first = [&b"\x03DO '"[..], &vec![b'x'; 0xff_ffff - 5]].concat();
    let mut capture = Capture::late();
    capture
        .call(CLIENT, mysql(0, &[&first]), 99)
        .send(mysql(1, &[b"\x03SELECT hunter2'"]));
    assert_eq!(
        capture.receive(mysql(2, &[b"\0\0\0\x02\0\0\0"])).idle(),
        ["mysql | DO … | Succeeded | 0 rows | 2ms"]
    );
}

#[test]
fn refusal_before_any_request_is_a_failed_login() {
    assert_eq!(
        Capture::from_start()
            .receive(mysql(0, &[b"\xff\x10\x04Too many connections"]))
            .close(),
        ["mysql | (login) | Failed | 1040 ER_CON_COUNT_ERROR"]
    );
    assert_eq!(
        Capture::from_start()
            .receive("-ERR max number of clients reached\r\n")
            .close(),
        ["redis | (login) | Failed | ERR max number of clients"]
    );
}

#[test]
fn redis_pushes_attributes_and_suppressed_replies_keep_the_pairs() {
    let mut capture = Capture::from_start();
    capture
        .send(redis("CLIENT REPLY SKIP"))
        .send("set a b\r\n")
        .send("mget a\r\n");
    capture.receive(">2\r\n+invalidate\r\n*1\r\n+a\r\n|1\r\n+ttl\r\n:1\r\n*1\r\n_\r\n");
    assert_eq!(
        capture.close(),
        [
            "redis | CLIENT REPLY | Unknown",
            "redis | SET | Unknown",
            "redis | MGET | Succeeded | 1 rows | 1ms"
        ]
    );
}

#[test]
fn redis_message_is_no_reply_after_a_late_join() {
    let mut capture = Capture::late();
    capture
        .receive(redis("message a b"))
        .send(redis("PING"))
        .receive(redis("message a b"))
        .receive(redis("pong "));
    assert_eq!(capture.idle(), ["redis | PING | Succeeded | 2 rows | 2ms"]);
}

#[test]
fn redis_replication_is_one_operation() {
    let mut capture = Capture::from_start();
    capture
        .send(redis("SYNC"))
        .receive("$EOF:abc\r\nREDIS")
        .send(redis("REPLCONF ACK 0"));
    assert!(!capture.decoder.needs_payload());
    assert_eq!(
        capture.close(),
        ["redis | SYNC | Unknown | connection closed | 3ms | waits"]
    );
}

#[test]
fn postgres_ssl_request_leads_to_timed_turns() {
    let mut capture = Capture::from_start();
    capture.send(b"\0\0\0\x08\x04\xd2\x16\x2f").receive("S");
    capture
        .send(b"\x16\x03\x01\0\x01\x01")
        .receive(b"\x16\x03\x03\0\x01\x02");
    assert!(!capture.decoder.needs_payload());
    assert_eq!(capture.close(), ["postgres | Unknown | 1ms | Encrypted"]);
}

#[test]
fn redis_redirections_and_rejected_optional_features_are_no_failures() {
    for (command, error, expected) in [
        ("GET k", "MOVED 1 db:6379", "GET | Succeeded | MOVED"),
        ("GET k", "ASK 1 db:6379", "GET | Succeeded | ASK"),
        ("GET k", "NOPERM", "GET | Failed | NOPERM"),
        ("CLIENT SETINFO a b", "NOPERM", "CLIENT SETINFO | Succeeded | NOPERM"),
        ("CLIENT SETINFO a b", "DENIED", "CLIENT SETINFO | Failed | DENIED"),
    ] {
        let mut capture = Capture::from_start();
        capture.send(redis(command)).receive(format!("-{error}\r\n"));
        assert_eq!(capture.close(), [format!("redis | {expected} | 1ms")]);
    }
}
