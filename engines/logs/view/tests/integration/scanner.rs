//! Entries from text in memory.

use proptest::prelude::*;
use qd_core::Timestamp;
use qd_logs_view::{ScannedEntry, Scanner};

use crate::wrappers::{in_each_wrapper, journal};

const MODIFIED: Timestamp = Timestamp(1_772_636_400_000_000_000);

pub(crate) fn scan<T>(text: &str, read: impl Fn(&ScannedEntry<'_>) -> T) -> Vec<T> {
    let mut found = Vec::new();
    Scanner::new(text.as_bytes(), MODIFIED).scan(text.as_bytes(), &mut |entry| found.push(read(entry)));
    found
}

#[test]
fn a_message_has_no_time_level_or_wrapper() {
    for line in [
        "cannot open /a",
        "ERROR: cannot open /a",
        "2026-03-04 15:00:00,000 ERROR cannot open /a",
        "2026-03-04 15:00:00,000 - uvicorn.error - ERROR - cannot open /a",
        "[2026-03-04 15:00:00 +0000] [12] [ERROR] cannot open /a",
        "2026/03/04 15:00:00 cannot open /a",
        "2026-03-04 15:00:00.000 UTC [12] FATAL:  cannot open /a",
        "E0304 15:00:00.000000       1 a.go:1] cannot open /a",
        "1:M 04 Mar 2026 15:00:00.000 # cannot open /a",
        "level=error msg=\"cannot open /a\"",
    ] {
        for text in in_each_wrapper(line) {
            assert_eq!(scan(&text, |entry| entry.message()), ["cannot open /a"], "{text}");
        }
    }
}

#[test]
fn an_entry_has_only_its_own_time() {
    let found = scan("2026-03-04T15:00:00Z INFO a\r\npanic: b\r\n\tc\r\n", |entry| {
        (entry.time(), entry.raw().len())
    });
    assert_eq!(found, [(Some(MODIFIED), 27), (None, 12)]);
}

#[test]
fn the_journal_is_read_after_an_empty_sample_on_another_thread() {
    let (mut scanner, mut found) = (Scanner::new(b"", MODIFIED), Vec::new());
    let mut read = |entry: &ScannedEntry<'_>| {
        let fields =
            ["_SYSTEMD_UNIT", "UNIT", "_PID", "SYSLOG_IDENTIFIER"].map(|name| entry.field(name).unwrap_or_default());
        found.push(format!("{} {}", entry.format(), fields.join(",")));
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            scanner.scan(journal("ERROR a").as_bytes(), &mut read);
            scanner.scan(journal("  b").as_bytes(), &mut read);
        });
    });
    assert_eq!(found, ["journald shop.service,,7,shop"; 2]);
}

#[test]
fn a_missing_year_follows_the_last_change() {
    let (mut scanner, mut time) = (Scanner::new(b"", Timestamp(0)), None);
    scanner.set_modified(MODIFIED);
    scanner.scan(b"Mar  4 15:00:00 web app: a\n", &mut |entry| time = entry.time());
    assert!(time.unwrap().0.abs_diff(MODIFIED.0) < 86_400_000_000_000);
}

proptest! {
    #[test]
    fn every_line_of_damaged_text_is_in_one_entry(
        text in r#"(<3>1 |\[pod/|2026-03-04T15:00:00Z| stdout P |panic: |GET /|500|ERROR|/a:1|\{"level":|a-1 |[-\[\]{}":= \\é|\n]){0,24}x"#
    ) {
        for text in in_each_wrapper(&text) {
            let entries = scan(&text, |entry| (entry.raw().len() + 1, entry.message(), entry.field("a"), entry.http_status()));
            prop_assert_eq!(entries.iter().map(|entry| entry.0).sum::<usize>(), text.len());
        }
    }
}

#[test]
fn padded_requests_of_the_same_instant_stay_apart() {
    let text =
        "1700000000.001      4 192.0.2.1 TCP_DENIED/403 1622 GET http://a.test/ - HIER_NONE/- text/html\n".repeat(3);
    let mut statuses = Vec::new();
    let mut scanner = qd_logs_view::Scanner::new(text.as_bytes(), qd_core::Timestamp(1_700_000_001_000_000_000));
    scanner.scan(text.as_bytes(), &mut |entry| statuses.push(entry.http_status()));
    assert_eq!(statuses, [Some(403); 3]);
}

#[test]
fn a_column_that_is_named_like_a_secret_is_not_quoted() {
    let row = "2026-03-04T15:00:00Z,ERROR,ann,hunter2xyz,login failed\n".repeat(3);
    for (last_column, message) in [
        ("message", "login failed"),
        ("outcome", "2026-03-04T15:00:00Z,ERROR,ann,[redacted],login failed"),
    ] {
        let text = format!("time,level,user,password,{last_column}\n{row}");
        let found = scan(&text, |entry| (entry.message(), entry.quotation())).pop().unwrap();
        assert_eq!(found.0, message);
        assert_eq!(found.1, "2026-03-04T15:00:00Z,ERROR,ann,[redacted],login failed");
    }
}
