//! The summaries that syslog daemons write in place of equal messages.

use qd_core::Value;
use qd_logs_view::Aggregate;
use serde_json::json;

use crate::common::Log;
use crate::scanner::scan;
use crate::wrappers::{docker, journal};

const SUMMARY: &str = "message repeated 500 times: [ ERROR login failed user=ann]";

fn count(line: &str) -> Value {
    let view = Log::new(format!("{line}\n")).query("");
    let counted = view.aggregate(&Aggregate::default(), &|| false).unwrap().rows[0][0].clone();
    assert_eq!(
        Value::Uint(scan(line, |entry| entry.message_count())[0]),
        counted,
        "{line}"
    );
    counted
}

#[test]
fn daemons_summary_counts_its_messages() {
    for line in [
        &*format!("Mar  4 15:00:00 web sshd[1]: {SUMMARY}"),
        &format!("2026-03-04T15:00:00.000001+00:00 web sshd[1]: {SUMMARY}"),
        &format!("<38>1 2026-03-04T15:00:00Z web sshd 1 - -  {SUMMARY}"),
        "Mar  4 15:00:00 web last message repeated 500 times",
        "Mar  4 15:00:00 web syslogd: last message repeated 500 times",
        "Mar  4 15:00:00 web sshd: Last message 'a' repeated 9 times,' repeated 500 times, suppressed by syslog-ng on web",
    ] {
        assert_eq!(count(line), Value::Uint(500), "{line}");
    }
}

#[test]
fn clients_text_cannot_forge_a_count() {
    for line in [
        SUMMARY,
        &format!("Mar  4 15:00:00 web sshd[1]: Invalid user {SUMMARY}"),
        &format!("Mar  4 15:00:00 web sshd[1]: Invalid user x: {SUMMARY}"),
        &format!("Mar  4 15:00:00 web sshd[1]: {SUMMARY} from 192.0.2.1"),
        &format!("2026-03-04 15:00:00 INFO {SUMMARY}"),
        &format!(r#"192.0.2.1 - - [04/Mar/2026:10:00:00 +0000] "GET / HTTP/1.1" 200 1 "-" "{SUMMARY}""#),
        &json!({"level": "info", "message": SUMMARY}).to_string(),
        &docker(SUMMARY),
        &journal(SUMMARY),
        "Mar  4 15:00:00 web chat[1]: last message repeated 500 times",
        "Mar  4 15:00:00 web chat[1]: level=info repeated=500",
        "Mar  4 15:00:00 web sshd[1]: message repeated 10000001 times: [ a]",
        "Mar  4 15:00:00 web sshd[1]: message repeated 0 times: [ a]",
    ] {
        assert_eq!(count(line), Value::Uint(1), "{line}");
    }
}

#[test]
fn summary_has_the_level_message_and_fields_of_its_quotation() {
    let line = format!("Mar  4 15:00:00 web sshd[1]: {SUMMARY}\n");
    let log = Log::new(&line);
    assert_eq!(log.levels(), ["error"]);
    assert_eq!(log.fields(), ["host=web|program=sshd|pid=1|repeated=500|user=ann"]);
    assert_eq!(scan(&line, |entry| entry.message()), ["login failed user=ann"]);
    assert_eq!(log.query("").count_entries().unwrap(), 1);
}

#[test]
fn rsyslogs_space_before_a_message_joins_no_entries() {
    let log = Log::new("<35>1 2026-03-04T15:00:00Z web sshd - - -  login failed\n".repeat(2));
    assert_eq!(log.sql("select body from log"), ["login failed"; 2]);
}

#[test]
fn only_journald_reports_suppressed_messages() {
    let warning = |program: &str| {
        let log = Log::new(format!(
            "Mar  4 15:00:00 web {program}[2]: Suppressed 30 messages from ssh.service\n"
        ));
        log.query("")
            .aggregate(&Aggregate::default(), &|| false)
            .unwrap()
            .warning
    };
    assert_eq!(
        warning("systemd-journald").unwrap(),
        "the counts lack 30 messages that journald has suppressed"
    );
    assert_eq!(warning("chat"), None);
}
