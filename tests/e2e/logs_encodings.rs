//! How commands report text that does not decode, and where the configured encoding applies.

use serde_json::Value;

use crate::{
    harness::House,
    logs_services::{now, services},
};

const LINE: &str = "2026-03-04T15:00:00Z ERROR login failed password=hunter2xyz\n";

fn write(house: &House, name: &str, bytes: &[u8]) {
    std::fs::write(house.file(name, ""), bytes).unwrap();
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn every_command_reports_unreadable_text() {
    let house = House::new();
    write(&house, "a.log", &utf16(LINE));
    for command in [
        "query a.log --count --grep failed",
        "query a.log --tail 1",
        "query a.log --raw",
        "errors a.log",
        "patterns a.log",
        "stats a.log",
        "fields a.log",
    ] {
        let args = Vec::from_iter(["logs"].into_iter().chain(command.split(' ')));
        assert!(house.fails(&args, 3).contains("--encoding utf-16le"), "{command}");
        house.ok(&[&args[..], &["--encoding", "utf-16le"]].concat());
    }
}

#[test]
fn a_pane_reports_unreadable_text() {
    let house = House::new();
    write(&house, "a.log", &utf16(LINE));
    let term = house.term(&["logs", "a.log"], 200, 20);
    term.wait_text("(incomplete)");
    term.wait_text("interleaved NULs");
}

#[test]
fn a_stray_byte_fails_only_a_search_that_it_may_have_defeated() {
    let house = House::new();
    write(&house, "a.log", &[LINE.as_bytes(), b"M\xfcller\n"].concat());
    let count = |word| house.run(&["logs", "query", "a.log", "--count", "--grep", word]);
    for (word, status) in [("failed", 0), ("absent", 0), ("Müller", 3)] {
        let output = count(word);
        let is_reported = String::from_utf8_lossy(&output.stderr).contains("--encoding");
        assert_eq!((output.status.code(), is_reported), (Some(status), true), "{output:?}");
    }
}

#[test]
fn redaction_refuses_interleaved_nuls_until_the_encoding_is_configured() {
    let house = House::new();
    write(&house, "a.log", &utf16(LINE));
    let query = ["--redact", "logs", "query", "a.log", "--json"];
    assert!(house.fails(&query, 3).contains("cannot redact"));
    assert_eq!(house.run(&query).stdout, b"");
    house.file(
        "config/quarterdeck/config.kdl",
        r#"logs { source "a.log" encoding="utf-16le"; }"#,
    );
    assert!(house.ok(&query).contains("password=[redacted]"));
}

#[test]
fn the_list_of_logs_uses_the_configured_encoding() {
    let house = House::new();
    let start = format!("{} ERROR ", now());
    let wide = utf16(&format!("{start}диск\n"));
    let cyrillic = [start.as_bytes(), b"\xe4\xe8\xf1\xea\n"].concat();
    write(&house, "var/log/shop.log", &wide);
    let row = services(&house).remove(0);
    assert!(row["unreadable"].to_string().contains("interleaved NULs"), "{row}");
    assert_eq!(row["errors_per_minute"], Value::Null);
    for (encoding, bytes) in [("utf-16le", wide), ("windows-1251", cyrillic)] {
        let config = format!(r#"logs {{ source "shop.log" encoding="{encoding}"; }}"#);
        house.file("config/quarterdeck/config.kdl", &config);
        write(&house, "var/log/shop.log", &bytes);
        assert_eq!(services(&house).remove(0)["last_error"], "диск", "{encoding}");
    }
}
