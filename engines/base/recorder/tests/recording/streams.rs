//! Streams: their batches, their quota, damage and export.

use qd_recorder::{Redaction, StreamFormat};

use super::*;

fn at(second: i64) -> Timestamp {
    Timestamp(T0 + second * SECOND)
}

/// Returns the entries of each segment as text.
fn segments(path: &Path, name: &str) -> Vec<String> {
    let reader = Reader::open(path).unwrap();
    let text = |segment| {
        let entries = reader.stream_entries(segment).unwrap().into_iter();
        String::from_utf8_lossy(&Vec::from_iter(entries.flat_map(|(_, entry)| entry))).into_owned()
    };
    reader.stream_segments(name).unwrap().iter().map(text).collect()
}

/// Appends one entry per letter, each in a pack of its own. Capital letters are keyframes.
fn append_letters(recorder: &Recorder, name: &'static str, letters: &str) {
    for (letter, second) in letters.bytes().zip(0..) {
        recorder.append(name, at(second * 10), &[letter], letter.is_ascii_uppercase());
        recorder.flush().unwrap();
    }
}

#[test]
fn streams_are_kept_apart_from_each_other_and_from_tapes() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("r.db");
    let recorder = open(&path, ages());
    assert!(recorder.needs_keyframe("one"));
    append_letters(&recorder, "one", "xAbcDe");
    append_letters(&recorder, "two", "Z");
    assert!(!recorder.needs_keyframe("one"));
    recorder.append("one", at(60), b"f", false);
    recorder.close();
    assert_eq!(segments(&path, "one"), ["Abc", "Def"]);
    assert_eq!(segments(&path, "two"), ["Z"]);
    let reader = Reader::open(&path).unwrap();
    assert_eq!(reader.tracks().unwrap(), []);
    assert_eq!(reader.extent().unwrap(), Some((at(0), at(60))));
}

#[test]
fn entries_are_committed_on_request_and_without_one() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("r.db");
    let recorder = open(&path, ages());
    append_letters(&recorder, "one", "A");
    recorder.append("one", at(1), b"b", false);
    recorder.commit_streams();
    until("the requested commit", || segments(&path, "one") == ["Ab"]);
    recorder.append("one", at(2), b"c", false);
    until("the periodic commit", || segments(&path, "one") == ["Abc"]);
}

#[test]
fn a_stream_stays_within_its_quota_and_evicts_nothing_else() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("r.db");
    let recorder = open(
        &path,
        Limits {
            bytes: 4 << 20,
            ..ages()
        },
    );
    recorder.record(record(0, Severity::Info, "the oldest record"));
    let mut noise = 1_u64;
    let mut byte = || {
        noise = noise.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (noise >> 56) as u8
    };
    for second in 0..200 {
        let entry: Vec<u8> = std::iter::repeat_with(&mut byte).take(40_000).collect();
        recorder.append("one", at(second), &entry, second % 4 == 0);
        recorder.flush().unwrap();
    }
    assert!(
        (700_000..1_300_000).contains(&recorder.stats().size),
        "{:?}",
        recorder.stats()
    );
    let reader = Reader::open(&path).unwrap();
    assert_eq!(find(&reader, ""), ["the oldest record"]);
    assert_eq!(reader.stream_segments("one").unwrap().last().unwrap().last, at(199));
}

#[test]
fn a_stream_expires() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("r.db");
    let age = Duration::from_secs(35);
    append_letters(&open(&path, Limits { age, ..ages() }), "one", "AbcDef");
    assert_eq!(segments(&path, "one"), ["Def"]);
}

#[test]
fn a_damaged_pack_ends_its_segment_and_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("r.db");
    append_letters(&open(&path, ages()), "one", "AbcDe");
    let db = rusqlite::Connection::open(&path).unwrap();
    db.execute_batch("UPDATE pack SET data = substr(data, 1, 5) WHERE id=2")
        .unwrap();
    assert_eq!(segments(&path, "one"), ["A", "De"]);
    let reader = Reader::open(&path).unwrap();
    reader.verify().unwrap();
    assert!(reader.damage().unwrap().contains("pack 2 (history of one"));
}

#[test]
fn a_bundle_has_only_the_streams_and_entries_that_it_can_redact() {
    let dir = tempfile::tempdir().unwrap();
    let (path, out) = (dir.path().join("r.db"), dir.path().join("i.qdb"));
    let recorder = open(&path, ages());
    append_letters(&recorder, "one", "AbCd!eFgh");
    append_letters(&recorder, "two", "Zzzzzzzzz");
    let format = StreamFormat {
        name: "one",
        redact: |entry, rules| match entry {
            b"!" => Err("invalid entry".into()),
            _ => Ok(rules.text(&String::from_utf8_lossy(entry)).as_bytes().to_vec()),
        },
    };
    let (reader, rules) = (Reader::open(&path).unwrap(), Redaction::with(["^d$"]).unwrap());
    let extra = bundle::Attachments::default();
    let count = bundle::write(&reader, at(30), at(70), &extra, &[format], &rules, &out).unwrap();
    assert_eq!(
        (segments(&out, "one"), count),
        (vec!["C[redacted]".to_owned(), "Fg".to_owned()], 1)
    );
    assert_eq!(segments(&out, "two"), [""; 0]);
    assert!(reader.damage().unwrap().contains("invalid entry"));
}
