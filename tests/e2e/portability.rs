//! The binary's linkage and its assumptions about the host. `tests/real/release/archive.py` covers the static build.

use std::{
    io::{BufReader, Read, Write},
    net::TcpListener,
};

use serde_json::{Value, json};

use crate::{
    harness::{House, qd},
    logs_cli::feed,
    proxy::request,
};

#[test]
fn the_binary_is_position_independent() {
    let mut header = [0; 18];
    std::fs::File::open(qd()).unwrap().read_exact(&mut header).unwrap();
    assert_eq!(header[16..], [3, 0], "the ELF type is not DYN");
}

#[test]
fn a_named_time_zone_follows_its_daylight_saving_rules() {
    let house = House::new().env("TZ", "America/New_York");
    house.file(
        "a.log",
        "2026-03-04 10:00:00 ERROR winter\n2026-07-04 10:00:00 ERROR summer\n",
    );
    let rows = house.ok(&["logs", "query", "a.log", "-o", "json", "--sql", "select time from log"]);
    let times: Vec<_> = rows
        .lines()
        .map(|row| serde_json::from_str::<Value>(row).unwrap()["time"].clone())
        .collect();
    assert_eq!(times, ["2026-03-04T15:00:00Z", "2026-07-04T14:00:00Z"]);
}

/// The credential chain creates an HTTPS client of its own, which needs the process's default crypto provider.
#[test]
fn an_s3_sink_takes_credentials_from_the_environment() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let store = std::thread::spawn(move || {
        let mut stream = BufReader::new(listener.accept().unwrap().0);
        let received = request(&mut stream).unwrap();
        // S3 acknowledges an object without a body.
        let response = b"HTTP/1.1 200 OK\r\nETag: \"1\"\r\nContent-Length: 0\r\n\r\n";
        stream.get_mut().write_all(response).unwrap();
        received
    });
    let house = House::new()
        .env("AWS_ACCESS_KEY_ID", "id")
        .env("AWS_SECRET_ACCESS_KEY", "secret");
    let sink = json!({
        "type": "aws_s3", "inputs": ["in"], "bucket": "b", "region": "us-east-1", "endpoint": endpoint,
        "compression": "none", "encoding": {"codec": "text"}, "healthcheck": {"enabled": false},
    });
    let config = json!({"data_dir": house.path(), "sources": {"in": {"type": "stdin"}}, "sinks": {"out": sink}});
    house.file("p.json", &config.to_string());
    let output = feed(&house, &["logs", "run", "-c", "p.json"], b"one line\n");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let (head, body) = store.join().unwrap();
    assert!(head.contains("Credential=id/"), "{head}");
    assert_eq!(body.trim_end(), "one line");
}
