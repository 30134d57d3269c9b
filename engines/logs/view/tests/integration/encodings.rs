//! Text that does not decode is reported wherever it is, and is never passed on under redaction.

use std::io::{Cursor, Write};
use std::time::Duration;

use qd_logs_view::{Aggregate, Anchor, Options, View};
use qd_redact::Redactor;

use crate::common::{Log, rows};
use crate::input::{compress, utf16};

const LINE: &str = "2026-03-04T15:00:00Z INFO Müller has paid\n";
/// The number of lines before a fault that puts it between the samples of a file twice as long.
const LINES: usize = 7000;
const TIMEOUT: Duration = Duration::from_secs(60);

fn in_the_middle(bytes: &[u8]) -> Vec<u8> {
    let half = LINE.repeat(LINES);
    [half.as_bytes(), bytes, half.as_bytes()].concat()
}

/// Counts the entries, and returns the problems and whether they make the result incomplete.
fn count(view: &View) -> (String, bool) {
    view.aggregate(&Aggregate::default(), &|| false).unwrap();
    (view.snapshot().problems().join("\n"), view.snapshot().is_incomplete())
}

/// Returns a view of the bytes as a file, as a compressed file, and as a pipe.
fn each_input(bytes: &[u8]) -> [View; 3] {
    let piped = View::for_queries(Options::default()).unwrap();
    piped.add_reader("-", Box::new(Cursor::new(bytes.to_vec()))).unwrap();
    let compressed = Log::new(compress("gzip", bytes));
    [Log::new(bytes).query(""), compressed.query(""), piped]
}

#[track_caller]
fn assert_reported(bytes: &[u8], text: &str, is_incomplete: bool) {
    for view in each_input(bytes) {
        let found = count(&view);
        assert!(found.0.contains(text) && found.0.contains("--encoding"), "{found:?}");
        assert_eq!(found.1, is_incomplete, "{found:?}");
    }
}

#[test]
fn a_stray_byte_is_a_warning_wherever_it_is() {
    assert_reported(&in_the_middle(b"caf\xe9\n"), "some bytes are not valid UTF-8", false);
}

#[test]
fn unreadable_text_makes_the_result_incomplete() {
    let line = encoding_rs::WINDOWS_1251
        .encode("2026-03-04T15:00:00Z ERROR диск полон\n")
        .0;
    assert_reported(&line.repeat(5000), "much of the text is not valid UTF-8", true);
    let wide = utf16(LINE, u16::to_le_bytes);
    assert_reported(&wide.repeat(3), "interleaved NULs", true);
    assert_reported(&in_the_middle(&wide), "interleaved NULs", true);
    assert_reported(&utf16(LINE, u16::to_be_bytes), "interleaved NULs", true);
}

#[test]
fn invalid_bytes_are_reported_although_an_export_replaces_them() {
    let record = |second| {
        [
            format!("{{\"time\":\"2026-03-04T15:00:0{second}Z\",\"msg\":\"caf").as_bytes(),
            b"\xe9\"}",
        ]
        .concat()
    };
    // Newest first, so that it is copied again.
    let export = [&b"[\n"[..], &[3, 2, 1].map(record).join(&b",\n"[..]), b"\n]\n"].concat();
    assert_reported(&export, "some bytes are not valid UTF-8", false);
    assert!(Log::new(export).problems().contains("not valid UTF-8"));
}

#[test]
fn holes_and_whole_characters_are_not_reported() {
    let crash = [&b"caf\xc3"[..], &[0; 5000], b"a\0b\n"].concat();
    let unfinished = [LINE.as_bytes(), b"caf\xc3"].concat();
    for bytes in [
        in_the_middle(&crash),
        unfinished,
        "語語語\u{fffd}\n".repeat(50_000).into(),
    ] {
        for view in each_input(&bytes) {
            assert_eq!(count(&view), (String::new(), false));
        }
    }
}

#[test]
fn the_chosen_encoding_is_checked_and_a_byte_order_mark_overrides_it() {
    let wide = Log::new(utf16(LINE, u16::to_be_bytes)).with("encoding", "utf-16be");
    assert_eq!((wide.lines("müller").len(), wide.problems()), (1, String::new()));
    for log in [wide, Log::new(LINE)] {
        let log = log.with("encoding", "utf-16le");
        let error = View::open([&log.path], log.options.clone()).unwrap_err();
        assert!(error.to_string().contains("not UTF-16LE"), "{error}");
    }
    let marked = Log::new(format!("\u{feff}{LINE}")).with("encoding", "utf-16le");
    assert_eq!(marked.lines("müller").len(), 1);
    let wrong = Log::new(b"caf\xe9\n").with("encoding", "shift_jis");
    assert!(wrong.problems().contains("not valid Shift_JIS"));
}

#[test]
fn utf16_without_a_mark_is_found_in_a_directory() {
    let log = Log::new(LINE);
    let directory = log.path.parent().unwrap();
    std::fs::write(directory.join("ERRORLOG"), utf16(LINE, u16::to_le_bytes)).unwrap();
    let view = View::for_queries(Options::default()).unwrap();
    view.add_path(directory).unwrap();
    let (problems, is_incomplete) = count(&view);
    assert!(
        is_incomplete && problems.contains("ERRORLOG: text with interleaved NULs"),
        "{problems}"
    );
}

#[test]
fn a_pane_reports_appended_bytes_until_the_file_is_truncated() {
    let log = Log::new(LINE);
    let view = View::open([&log.path], log.options.clone()).unwrap();
    let mut file = std::fs::File::options().append(true).open(&log.path).unwrap();
    file.write_all(b"caf\xe9\n").unwrap();
    assert!(view.wait_until(TIMEOUT, |snapshot| snapshot.problems().concat().contains("--encoding")));
    std::fs::write(&log.path, "a\n").unwrap();
    assert!(view.wait_until(TIMEOUT, |snapshot| snapshot.lines == 1
        && snapshot.problems().is_empty()));
}

#[test]
fn a_log_in_another_encoding_is_followed() {
    let log = Log::new(b"{\"msg\":\"caf\xe9\"}\n").with("encoding", "windows-1252");
    let view = View::open([&log.path], log.options.clone()).unwrap();
    assert!(view.wait_until(TIMEOUT, |snapshot| snapshot.indexed && snapshot.lines == 1));
    let mut file = std::fs::File::options().append(true).open(&log.path).unwrap();
    file.write_all(b"M\xfcller\n").unwrap();
    assert!(view.wait_until(TIMEOUT, |snapshot| snapshot.indexed && snapshot.lines == 2));
    assert_eq!(view.rows(Anchor::Start, 0, 2).unwrap().rows[1].text(), "Müller");
}

#[test]
fn utf16_is_followed_through_a_rotation() {
    for first in ["\u{feff}one\n", "\u{feff}one\nunfinished"] {
        let log = Log::new(utf16(first, u16::to_le_bytes));
        let view = View::open([&log.path], log.options.clone()).unwrap();
        assert!(view.wait_until(TIMEOUT, |snapshot| snapshot.indexed && snapshot.lines > 0));
        std::fs::rename(&log.path, log.path.with_extension("old")).unwrap();
        std::fs::write(&log.path, utf16("\u{feff}two\nMüller\n", u16::to_le_bytes)).unwrap();
        let count = first.lines().count() + 2;
        assert!(view.wait_until(TIMEOUT, |snapshot| snapshot.indexed && snapshot.lines == count as u64));
        assert_eq!(
            view.rows(Anchor::Start, 0, count).unwrap().rows[count - 1].text(),
            "Müller"
        );
    }
}

#[test]
fn redaction_leaves_out_text_with_interleaved_nuls_wherever_it_starts() {
    let secret = "password=hunter2xyz\nok\n";
    let little = utf16(secret, u16::to_le_bytes);
    let escaped = serde_json::json!({"log": String::from_utf8_lossy(&little)}).to_string() + "\n";
    let mut inputs = vec![
        little.clone(),
        in_the_middle(&utf16(secret, u16::to_be_bytes)),
        in_the_middle(escaped.as_bytes()),
    ];
    // Around the end of the first block.
    let padded = |length: usize| [b"x".repeat(length), b"\n".to_vec(), little.clone()].concat();
    inputs.extend((65_480..65_540).step_by(7).map(padded));
    for bytes in inputs {
        let log = Log::new(bytes);
        let view = View::for_queries(log.options.clone()).unwrap();
        view.redact_with(Redactor::default());
        view.add_path(&log.path).unwrap();
        for row in rows(&view) {
            assert!(!row.text().contains(['\0', '\\']), "{:?}", row.text());
        }
        let snapshot = view.snapshot();
        assert!(snapshot.is_incomplete() && snapshot.problems().concat().contains("cannot redact"));
    }
}
