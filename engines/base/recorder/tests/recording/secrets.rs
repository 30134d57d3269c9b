//! Secrets that span batches, floods and records, and rules that are newer than the recording.

use qd_recorder::{Redaction, export, keyframe_header};

use super::*;

#[test]
fn stored_output_is_revised_when_it_turns_out_to_be_a_secret() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("r.db");
    let recorder = open(&path, ages());
    recorder.keyframe(Track(1), Timestamp(T0), b"");
    for chunk in ["app:plum4711", "pear", "@tcp(db)/"] {
        let _ = recorder.output(Track(1), Timestamp(T0), chunk.as_bytes());
        recorder.flush().unwrap();
    }
    assert_eq!(
        text(&Reader::open(&path).unwrap(), Track(1), 1).unwrap(),
        "app:************@tcp(db)/"
    );
    for file in ["r.db", "r.db-wal"] {
        assert!(!String::from_utf8_lossy(&std::fs::read(dir.path().join(file)).unwrap()).contains("plum4711"));
    }
}

#[test]
fn a_secret_that_starts_in_a_flood_or_an_earlier_record_is_redacted() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("r.db");
    let recorder = open(&path, ages());
    let flood = "line\r\n".repeat(50_000) + "token=plum4711";
    assert_eq!(
        recorder.output(Track(1), Timestamp(T0), flood.as_bytes()),
        CaptureHint::Picture
    );
    recorder.keyframe(Track(1), Timestamp(T0), b"4711");
    let _ = recorder.output(Track(1), Timestamp(T0), b"pear ok");
    let [begin, end] = ["BEGIN", "END"].map(|edge| format!("-----{edge} PRIVATE KEY-----"));
    for line in [&begin, "plum4711", &end, "done"] {
        recorder.record(record(1, Severity::Info, line));
    }
    recorder.close();
    let reader = Reader::open(&path).unwrap();
    assert_eq!(text(&reader, Track(1), 1).unwrap(), "******** ok");
    assert_eq!(find(&reader, ""), [&begin, "[redacted]", &end, "done"]);
}

#[test]
fn exports_apply_newer_rules_and_count_all_secrets() {
    let dir = tempfile::tempdir().unwrap();
    let (path, out) = (dir.path().join("r.db"), dir.path().join("i.qdb"));
    let recorder = open(&path, ages());
    let line = "token=pear card 4711\r\n";
    recorder.keyframe(Track(1), Timestamp(T0), &keyframe_header(80, 24));
    let _ = recorder.output(Track(1), Timestamp(T0), line.as_bytes());
    recorder.record(record(1, Severity::Info, line));
    recorder.close();
    let (reader, rules) = (Reader::open(&path).unwrap(), Redaction::with([r"card (\d+)"]).unwrap());
    let (from, to) = (Timestamp(0), Timestamp(i64::MAX));
    assert_eq!(
        bundle::write(&reader, from, to, &bundle::Attachments::default(), &[], &rules, &out).unwrap(),
        4
    );
    for (reader, rules) in [(reader, rules), (Reader::open(&out).unwrap(), Redaction::default())] {
        let mut exported = Vec::new();
        assert_eq!(
            export::asciicast(&reader, Track(1), from, to, &rules, &mut exported).unwrap(),
            2
        );
        assert_eq!(
            export::json_lines(&reader, &Query::default(), &rules, &mut exported).unwrap(),
            2
        );
        assert!(!String::from_utf8_lossy(&exported).contains("4711"));
    }
}
