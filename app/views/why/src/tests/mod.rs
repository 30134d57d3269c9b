mod short;

use qd_core::{Severity, TimeContext, Timestamp};
use qd_host_model::Finding;
use qd_ui::Glyphs;
use qd_why::{Answer, Outcome};
use serde_json::json;

use crate::{
    print::{exit_status, findings_json},
    *,
};

const fn minute(count: i64) -> Timestamp {
    Timestamp(count * 60_000_000_000)
}

fn slow_query() -> Answer {
    let cause = Finding {
        rule: "slow-statement".into(),
        severity: Severity::Warn,
        summary: "postgres reads the whole table orders".into(),
        evidence: vec!["7 statements are running, and all of them are on CPU".into()],
        advice: Some("Next: run EXPLAIN".into()),
        since: minute(2),
        ended: Some(minute(9)),
        ..Finding::default()
    };
    let other = Finding {
        severity: Severity::Error,
        summary: "/var is full".into(),
        since: minute(3),
        ..Finding::default()
    };
    let hop =
        |name, millis: u32| json!({"name": name, "time": {"secs": millis / 1000, "nanos": millis % 1000 * 1_000_000}});
    let answer = json!({
        "outcome": "cause", "start": minute(1), "end": minute(15), "findings": [cause, other],
        "checks": [{"status": "passed", "text": "nginx listens on :443"}, {"status": "failed", "text": "GET /: 200 after 5.1s"}],
        "times": [hop("nginx", 2), hop("shop", 200), {"name": "redis"}, hop("postgres", 4900)],
        "timeline": [{"time": minute(-1), "source": "shop", "text": "restarted"}],
        "gaps": ["The journal is not readable"],
        "sent": [{"kind": "request", "peer": "shop.test", "count": 1}, {"kind": "statement", "peer": "postgres", "count": 3}],
    });
    serde_json::from_value(answer).unwrap()
}

fn render(answer: &Answer, columns: Option<u16>, glyphs: Glyphs) -> String {
    let transcript = Transcript::new(columns, glyphs, TimeContext::utc(minute(15)));
    let steps = answer.checks.iter().flat_map(|check| transcript.step(check));
    plain_text(&Vec::from_iter(steps.chain(transcript.answer(answer))))
}

#[test]
fn a_cause_follows_the_steps_and_the_times() {
    let expected = "\
✓ nginx listens on :443
✗ GET /: 200 after 5.1s

  nginx     ▏                      2.0ms
  shop      █                      200ms
  redis                          unknown
  postgres  ████████████████████   4.90s

Cause: postgres reads the whole table orders
  - 7 statements are running, and all of them are on CPU
  - from 00:02:00, ended 00:09:00 [slow-statement]
Next: run EXPLAIN

Also found:
  - /var is full (error, since 00:03:00)

Timeline:
  1969-12-31 23:59:00  shop: restarted

Could not see:
  - The journal is not readable
Sent: 1 GET request to shop.test, 3 read-only statements to postgres
";
    assert_eq!(render(&slow_query(), None, Glyphs::Unicode), expected);
}

#[test]
fn other_verdicts_name_no_cause_and_have_their_own_status() {
    for (outcome, status, verdict) in [
        (Outcome::NoProblem, 0, "\nNo problem found from 00:01:00 to 00:15:00\n"),
        (Outcome::Unexplained, 1, "\nNo cause found: postgres"),
        (Outcome::CannotTell, 3, "\nCannot tell: "),
    ] {
        let mut answer = slow_query();
        (answer.outcome, answer.sent) = (outcome, Vec::new());
        let text = render(&answer, None, Glyphs::Unicode);
        assert!(
            text.contains(verdict) && text.contains("table orders") && !text.contains("Cause:"),
            "{text}"
        );
        assert!(text.ends_with("Sent: nothing\n"), "{text}");
        assert_eq!(
            text.contains("checks passed:\n  - nginx listens on :443\n"),
            status != 0
        );
        assert_eq!(exit_status(outcome), status);
    }
    assert_eq!(exit_status(Outcome::Cause), 1);
}

#[test]
fn every_text_is_escaped_and_fits_the_width() {
    let mut json = json!(slow_query()).to_string();
    for word in [
        "nginx", "shop", "postgres", "CPU", "EXPLAIN", "/var", "journal", "slow-",
    ] {
        json = json.replace(word, "\\u001b[2J\\n\\u009b");
    }
    let answer = serde_json::from_str(&json).unwrap();
    for columns in 1..90 {
        let text = render(&answer, Some(columns), Glyphs::Ascii);
        assert!(text.is_ascii() && !text.contains('\x1b'), "{text}");
        assert!(
            text.lines().all(|line| line.len() <= usize::from(columns.max(36))),
            "{text}"
        );
    }
}

#[test]
fn json_keeps_the_order_and_the_ended_findings() {
    let all = findings_json(&slow_query(), &["db1".into(), "web1".into()]);
    assert_eq!(
        json!([all[0]["rule"], all[0]["active"], all[1]["host"]]),
        json!(["slow-statement", false, "web1"])
    );
    assert_eq!(
        [0, 1].map(|index| all[index]["duration_seconds"].as_f64()),
        [Some(420.0), Some(720.0)]
    );
}

#[test]
fn a_printed_target_has_no_credentials() {
    for text in [
        "http://a:s3@b:99999",
        "a:s3@b/c",
        "a:s3@b",
        "http:/a:s3@b",
        "ftp://s3@b",
        "http://a:s3/ @?s3@b",
        "b/?k=@s3",
    ] {
        let error = parse_target(text).unwrap_err().to_string();
        assert!(!error.contains("s3"), "{error}");
    }
    for text in ["vnc@:1.service", "https://a.test/@b", "[::1]:80"] {
        assert_eq!(printable_target(text), text);
    }
}
