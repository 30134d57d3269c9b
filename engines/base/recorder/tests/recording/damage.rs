//! Damaged files, and a disk that fails and recovers.

use std::path::PathBuf;

use super::*;

const PACKS: usize = 8;
const RECORDS_PER_PACK: usize = 300;

/// Writes a bundle with several packs of records, a tape and a file.
fn sample_bundle(dir: &Path) -> PathBuf {
    let (path, out) = (dir.join("r.db"), dir.join("i.qdb"));
    for pack in 0..PACKS {
        let recorder = open(&path, ages());
        for n in 0..RECORDS_PER_PACK {
            let id = (pack * RECORDS_PER_PACK + n).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            recorder.record(record(1, Severity::Info, &format!("request {id:x}")));
        }
        recorder.name(Track(1), "shell");
        recorder.keyframe(Track(1), Timestamp(T0), b"screen");
    }
    let extra = bundle::Attachments {
        about: &[],
        files: &[("layout.kdl", b"layout".to_vec())],
        tracks: None,
    };
    bundle::write(
        &Reader::open(&path).unwrap(),
        Timestamp(0),
        Timestamp(i64::MAX),
        &extra,
        &[],
        &qd_recorder::Redaction::default(),
        &out,
    )
    .unwrap();
    out
}

/// Returns the number of readable records and the report of damage.
fn inspect(path: &Path) -> (usize, String) {
    let reader = Reader::open(path).unwrap();
    reader.verify().unwrap();
    (find(&reader, "request").len(), reader.damage().unwrap_or_default())
}

#[test]
fn each_damaged_part_is_named_and_the_rest_is_read() {
    let dir = tempfile::tempdir().unwrap();
    let (good, bad) = (sample_bundle(dir.path()), dir.path().join("bad.qdb"));
    let old_format = "DROP TABLE checksum; DROP TABLE manifest; DROP TABLE redaction;";
    let cut = "UPDATE pack SET data = substr(data, 1, 99) WHERE id=2";
    for (change, named, lost) in [
        ("", "", 0),
        (old_format, "", 0),
        (cut, "pack 2 (300 records", 1),
        (&format!("{old_format} {cut}"), "cannot be decoded", 1),
        ("DELETE FROM pack WHERE id=3", "pack 3: missing", 1),
        ("UPDATE pack SET last='x' WHERE id=3", "table `pack`", 1),
        ("UPDATE pack SET first=0 WHERE track=1", "screen of shell", 0),
        ("UPDATE sieve SET bits=zeroblob(length(bits))", "index of pack 1", 0),
        ("UPDATE file SET data=x'00'", "file layout.kdl", 0),
        ("UPDATE tally SET count=1", "histogram", 0),
    ] {
        std::fs::copy(&good, &bad).unwrap();
        rusqlite::Connection::open(&bad).unwrap().execute_batch(change).unwrap();
        let (count, report) = inspect(&bad);
        assert!(
            report.contains(named) && report.is_empty() == named.is_empty(),
            "{change}: {report}"
        );
        assert_eq!(count, (PACKS - lost) * RECORDS_PER_PACK, "{change}");

        let (reader, again) = (Reader::open(&bad).unwrap(), dir.path().join("again.qdb"));
        let written = bundle::write(
            &reader,
            Timestamp(0),
            Timestamp(i64::MAX),
            &bundle::Attachments::default(),
            &[],
            &qd_recorder::Redaction::default(),
            &again,
        );
        assert_eq!(written.is_ok() && reader.damage().is_none(), named.is_empty());
        let (exported, report) = inspect(&again);
        assert!(exported == count && report.contains(named), "{change}: {written:?}");
    }
}

#[test]
fn a_truncated_bundle_gives_its_first_records() {
    let dir = tempfile::tempdir().unwrap();
    let path = sample_bundle(dir.path());
    let bytes = std::fs::read(&path).unwrap();
    for missing in [1, 8192, 30_000] {
        std::fs::write(&path, &bytes[..bytes.len() - missing]).unwrap();
        let (count, report) = inspect(&path);
        assert!(
            count >= RECORDS_PER_PACK && report.contains("truncated"),
            "{count}: {report}"
        );
    }
}

#[test]
fn storing_resumes_without_new_data_and_after_the_directory_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let (parent, path) = (dir.path().join("d"), dir.path().join("d/r.db"));
    std::fs::write(&parent, "").unwrap();
    let recorder = open(&path, ages());
    recorder.record(record(1, Severity::Info, "lost"));
    recorder.flush().unwrap_err();
    std::fs::remove_file(&parent).unwrap();
    until("resumed", || recorder.stats().trouble.is_none());
    std::fs::remove_dir_all(&parent).unwrap();
    recorder.record(record(2, Severity::Info, "kept"));
    recorder.flush().unwrap();
    assert_eq!(find(&Reader::open(&path).unwrap(), ""), ["kept"]);
    assert_eq!(recorder.gaps(), 2);
}
