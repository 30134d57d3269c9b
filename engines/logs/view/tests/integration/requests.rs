//! The status of requests in access logs of every shape.

use crate::common::Log;
use crate::scanner::scan;
use crate::wrappers::in_each_wrapper;

/// `%S` is the status.
const REQUESTS: &str = r#"
10.0.0.1 - - [04/Mar/2026:15:00:00 +0000] "GET /a HTTP/1.1" %S 512
10.0.0.1 - - [04/Mar/2026:15:00:00 +0000] shop.example "GET /a HTTP/1.1" %S 512
10.0.0.1:5000 [04/Mar/2026:15:00:00.123] web app/a1 0/0/1/2/3 %S 512 - - SC-- 1/1/0/0/0 0/0 "GET / HTTP/1.1"
h2 2026-03-04T15:00:01.186641Z app/shop/01 192.0.2.9:2817 - -1 -1 -1 %S - 34 512 "GET https://shop:443/a HTTP/2.0" "curl" - -
2026-03-04T15:00:01.186641Z shop 192.0.2.9:2817 10.0.0.1:80 0.001 0.048 0.000 %S %S 0 512 "GET http://shop:80/a HTTP/1.1" "curl" - -
{"time_local": "04/Mar/2026:15:00:01 +0000", "upstream_status": "502", "request": "GET /a HTTP/1.1", "status": "%S"}
{"start_time":"2026-03-04T15:00:01.310Z","method":"GET","path":"/a?status=500","bytes":512,"response_code":%S}
{"level":"info","ts":1772636400.1,"msg":"handled request","request":{"method":"GET","uri":"/a"},"status":%S}
{"DownstreamStatus":%S,"RequestMethod":"GET","level":"info","msg":"","time":"2026-03-04T15:00:01Z"}
{"level":30,"time":1772636400000,"req":{"method":"GET","url":"/a"},"res":{"statusCode":%S},"responseTime":512}
{"http":{"request":{"method":"GET"},"response":{"status_code":%S}}}
{"level":"info","message":"GET /a %S 512 - 3 ms"}
at=info method=GET path="/a" agent="x status=500" status=%S bytes=512
time=2026-03-04T15:00:01Z level=INFO msg=request method=GET uri=/a status=%S
2026/03/04 15:00:00 INFO request method=GET path=/a status=%S
time:[04/Mar/2026:15:00:00 +0000]	req:GET /a HTTP/1.1	status:%S	size:512
INFO:     10.0.0.1:5000 - "GET /a HTTP/1.1" %S Text
[GIN] 2026/03/04 - 15:00:00 | %S |     512.1µs |   10.0.0.1 | GET      "/a"
INFO 2026-03-04T15:00:00 - [10.0.0.1:5000] %S Some Text "POST /a HTTP/1.1"
level=info msg="HTTP: POST http://shop/a" httpStatus=%S
[04/Mar/2026:15:00:00 +0000] - %S %S - GET https shop "/a" [Length 512]
GET /a %S 3.100 ms - 512
1772636400.123    512 10.0.0.1 TCP_MISS/%S 512 GET http://shop/a - HIER_DIRECT/10.0.0.2 text/html
[Wed Mar  4 15:00:00 2026] 10.0.0.1:5000 [%S]: GET /a
I, [2026-03-04T15:00:00.000000 #9]  INFO -- : Completed %S Some Text in 512ms
[pid: 7|app: 0|req: 1/1] 10.0.0.1 () {32 vars in 512 bytes} [Wed Mar  4 15:00:00 2026] GET /a => generated 512 bytes in 3 msecs (HTTP/1.1 %S)
"#;

#[test]
fn status_5xx_is_an_error_in_every_shape_and_wrapper() {
    let mut misread = Vec::new();
    for line in REQUESTS.trim().lines() {
        for text in in_each_wrapper(&["200", "503"].map(|status| line.replace("%S", status)).join("\n")) {
            let (levels, statuses) = (Log::new(&text).levels(), scan(&text, |entry| entry.http_status()));
            if levels != ["info", "error"] || statuses != [Some(200), Some(503)] {
                misread.push(format!("{levels:?} {statuses:?} {text}"));
            }
        }
    }
    assert!(misread.is_empty(), "{}", misread.concat());
}

#[test]
fn every_method_and_response_word_has_a_status() {
    let methods = "GET POST PUT DELETE PATCH HEAD OPTIONS CONNECT PROPFIND".split(' ');
    let responses = ["Sent 503 in 3ms", "Completed 503 Unavailable in 3ms"].map(String::from);
    for line in methods.map(|method| format!("{method} /a 503")).chain(responses) {
        assert_eq!(scan(&line, |entry| entry.http_status()), [Some(503)], "{line}");
    }
}

#[test]
fn other_numbers_are_no_status() {
    for line in [
        r#"{"level":"info","job":"mail","status":500}"#,
        "level=info msg=done status=503",
        "INFO GET /a took 512 ms",
        "INFO GET /a - 512 ms",
        "INFO Completed 500 jobs in 3 s",
        r#"2026/03/04 15:00:00 [error] 1#1: *502 connect() failed, request: "GET /a HTTP/1.1", host: "shop""#,
    ] {
        assert_eq!(scan(line, |entry| entry.http_status()), [None], "{line}");
    }
}

#[test]
fn status_5xx_overrides_a_syslog_priority() {
    let line = REQUESTS.lines().nth(1).unwrap().replace("%S", "502");
    assert_eq!(
        Log::new(format!("<190>Mar  4 15:00:00 web nginx: {line}")).levels(),
        ["error"]
    );
}

#[test]
fn a_load_balancer_s_log_has_fields() {
    let log = Log::new(REQUESTS.lines().nth(4).unwrap().replace("%S", "502"));
    assert_eq!(
        log.sql("select status, bytes, method, path from log"),
        ["502|512|GET|/a"]
    );
}
