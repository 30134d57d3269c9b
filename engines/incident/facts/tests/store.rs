//! Facts in recordings and bundles.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{slice, sync::Arc};

use qd_core::{Clock, RealClock, Severity, TimeContext, Timestamp};
use qd_diagnosis::{Detail, Window, diagnose};
use qd_facts::{FLEET_STREAM, FactDecoder, FactEncoder, FactWriter, StoreError, load, redact};
use qd_recorder::{Reader, Recorder, Redaction, Settings, bundle};
use qd_redact::Redactor;
use serde_json::{Value, json};

fn window(scope: &str, details: impl IntoIterator<Item = Value>) -> Window {
    let facts = Vec::from_iter(details.into_iter().map(|detail| json!({ "detail": detail })));
    serde_json::from_value(json!({ "scope": scope, "facts": facts })).unwrap()
}

fn quote(message: &str) -> Value {
    json!({ "quoted": { "message": message } })
}

#[test]
fn windows_of_two_writers_load_at_each_time_and_are_redacted_again_on_export() {
    let dir = tempfile::tempdir().unwrap();
    let (path, exported) = (dir.path().join("r.db"), dir.path().join("b.qd"));
    let recorder = Recorder::open(&path, Settings::default()).unwrap();
    let origin = RealClock::new().now().wall.0 / 1_000_000_000 - 300;
    let at = |second: i64| Timestamp((origin + second) * 1_000_000_000);
    let windows = |second: i64| ["a", "b", "c"].map(|it| window(it, [quote(&(second / 7).to_string()), quote("acme")]));
    let (mut one, mut two) = (FactWriter::new(FLEET_STREAM), FactWriter::new(FLEET_STREAM));
    for second in 0..130 {
        let (all, rules) = (windows(second), Redactor::default());
        one.write(at(second), &all[2..], &rules, &recorder).unwrap();
        two.write(at(second), &all[..2], &rules, &recorder).unwrap();
    }
    recorder.close();
    let reader = Reader::open(&path).unwrap();
    for second in [0, 6, 7, 59, 60, 129] {
        assert_eq!(load(&reader, FLEET_STREAM, at(second)).unwrap(), windows(second));
    }
    for second in [-1, 200] {
        assert_eq!(load(&reader, FLEET_STREAM, at(second)).unwrap(), []);
    }
    let (rules, extra) = (Redaction::with(["acme"]).unwrap(), bundle::Attachments::default());
    bundle::write(&reader, at(70), at(80), &extra, &[FLEET_STREAM], &rules, &exported).unwrap();
    let loaded = load(&Reader::open(&exported).unwrap(), FLEET_STREAM, at(75)).unwrap();
    assert_eq!(loaded[0], window("a", [quote("10"), quote("[redacted]")]));
}

#[test]
fn delta_omits_unchanged_facts_and_needs_the_entry_before_it() {
    let windows = [window("a", (0..100).map(|it| quote(&it.to_string())))];
    let (mut encoder, mut decoder) = (FactEncoder::default(), FactDecoder::default());
    let entries = [(); 4].map(|()| encoder.encode(&windows, None).unwrap());
    assert!(entries[1].len() < 200);
    let [first, second] = [0, 1].map(|index| decoder.decode(&entries[index]).unwrap());
    assert!(second == windows && Arc::ptr_eq(&first[0].facts[9], &second[0].facts[9]));
    assert!(matches!(decoder.decode(&entries[3]), Err(StoreError::Inconsistent)));
}

#[test]
fn secrets_are_removed_from_every_kind() {
    let details = [
        quote("login password=hunter2"),
        json!({ "note": { "template": "token={} for {}", "values": [{ "words": "hunter2" }, { "words": "ada" }] } }),
        json!({ "address": { "ips": ["10.1.2.3", "192.0.2.1"] } }),
        json!({ "calls": { "endpoint": { "tcp": ["10.1.2.3:80", null] } } }),
        json!({ "later": { "password": "hunter2", "acme": ["acme", { "10.1.2.3": 1 }] } }),
    ];
    let rules = Redaction::with(["acme", r"^10\.1\.2\.3$"]).unwrap();
    let redacted = redact(&window("acme", details), rules.redactor());
    let text = serde_json::to_string(&redacted).unwrap();
    assert!(
        ["hunter2", "acme", "10.1.2.3"].iter().all(|it| !text.contains(it)),
        "{text}"
    );
    assert!(
        ["token={} for {}", "ada", "192.0.2.1"]
            .iter()
            .all(|it| text.contains(it)),
        "{text}"
    );
    assert!(
        redacted.facts[..4]
            .iter()
            .all(|it| !matches!(it.detail, Detail::Unknown(_)))
    );
}

#[test]
fn redaction_changes_neither_severity_nor_links() {
    let condition = |key: &str, summary: &str, causes: Value| json!({ "condition": { "key": key, "severity": "error", "summary": { "template": summary }, "causes": causes } });
    let details = [
        condition("db1", "first error", json!([])),
        condition("db2", "second", json!([])),
        condition("app", "effect", json!([{ "key": "db1", "basis": "observed" }])),
    ];
    let rules = Redaction::with([r"db\d", "error", "observed"]).unwrap();
    let report = diagnose(slice::from_ref(&redact(&window("a", details), rules.redactor())));
    let first = &report.diagnoses[0];
    assert_eq!(first.headline(&TimeContext::utc(Timestamp(0))), "first [redacted]");
    assert!(first.severity == Severity::Error && first.effects[0].is_on_path());
}
