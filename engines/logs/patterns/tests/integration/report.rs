//! Counts, changes and filters of whole logs.

use qd_core::{Severity, TimeContext, Timestamp};
use qd_logs_patterns::{Change, MAX_PATTERNS, PatternCounter, Report, compile_filter};
use qd_logs_view::{FilterKind, Options, Row, View};

pub(crate) struct Log {
    view: View,
    _file: tempfile::NamedTempFile,
}

impl Log {
    pub(crate) fn new(text: impl AsRef<[u8]>) -> Self {
        let (file, view) = (
            tempfile::NamedTempFile::new().unwrap(),
            View::for_queries(Options::default()).unwrap(),
        );
        std::fs::write(&file, text).unwrap();
        view.add_path(file.path()).unwrap();
        Self { view, _file: file }
    }

    pub(crate) fn rows(&self) -> Vec<Row> {
        self.view.put_in_order(&|| false).unwrap();
        let mut rows = Vec::new();
        let mut push = |row: &Row| {
            rows.push(row.clone());
            Ok(true)
        };
        self.view.each(&|| false, &mut push).unwrap();
        rows
    }

    pub(crate) fn report(&self, since: Option<Timestamp>) -> Report {
        let mut counter = PatternCounter::default();
        self.rows().iter().for_each(|row| counter.add(row));
        counter.report(since)
    }

    /// Returns the offsets of the matching entries.
    fn select(&self, filter: &str) -> Vec<u64> {
        let predicate = compile_filter(filter, &TimeContext::utc(Timestamp(0)))
            .unwrap()
            .unwrap();
        let id = self.view.add_filter(FilterKind::In, filter, predicate, true).unwrap();
        let rows = self.rows();
        self.view.remove_filter(id).unwrap();
        rows.iter().filter(|row| !row.continues).map(|row| row.offset).collect()
    }

    /// Returns each entry's pattern. Checks that exactly one filter selects it, and that the counts agree.
    pub(crate) fn partition(&self) -> Vec<usize> {
        let (report, mut owners) = (self.report(None), std::collections::BTreeMap::new());
        let count = |row: &Row| row.line_format().map_or(1, |format| format.message_count(row.bytes()));
        let counts =
            std::collections::HashMap::<_, _>::from_iter(self.rows().iter().map(|row| (row.offset, count(row))));
        for (index, pattern) in report.patterns.iter().enumerate() {
            let entries = self.select(&pattern.filter);
            assert_eq!(
                entries.iter().map(|entry| counts[entry]).sum::<u64>(),
                pattern.count,
                "{pattern:?}"
            );
            assert!(
                entries.iter().all(|entry| owners.insert(*entry, index).is_none()),
                "{pattern:?}"
            );
        }
        owners.into_values().collect()
    }

    fn templates(&self) -> Vec<String> {
        self.partition();
        self.report(None)
            .patterns
            .iter()
            .map(|found| format!("{} {}", found.count, found.template))
            .collect()
    }
}

fn line(second: usize, level: &str, message: &str) -> String {
    format!(
        "time=2026-05-01T08:{:02}:{:02}Z level={level} msg={message:?}\n",
        second / 60,
        second % 60
    )
}

#[test]
fn new_and_rising_patterns_are_marked_in_any_line_order() {
    let mut lines = Vec::new();
    for second in 0..1000 {
        let events = [
            (true, "info", "served order"),
            (second % 20 == 0 || second >= 900, "warn", "slow query"),
            (second >= 950, "error", "lost shard"),
            ([5, 800, 990].contains(&second), "info", "reloaded rule"),
        ];
        let due = events.iter().filter(|(is_due, ..)| *is_due);
        lines.extend(due.map(|(_, level, text)| line(second, level, &format!("{text} {second}"))));
    }
    for text in [lines.concat(), lines.into_iter().rev().collect()] {
        let log = Log::new(text);
        let patterns = log.report(None).patterns;
        let changes = Vec::from_iter(patterns.iter().map(|found| (found.count, found.change)));
        assert_eq!(
            changes,
            [
                (1000, None),
                (145, Some(Change::Rising)),
                (50, Some(Change::New)),
                (3, None)
            ]
        );
        assert_eq!(patterns[0].trend, [100; 10]);
        let lost = &patterns[2];
        assert_eq!(
            (lost.sparkline().as_str(), lost.level),
            ("         ▇", Some(Severity::Error))
        );
        assert_eq!(lost.last.unwrap().since(lost.first.unwrap()).as_secs(), 49);
        assert_eq!(log.report(lost.last).patterns[2].change, None);
    }
}

#[test]
fn nothing_changes_without_a_time_span() {
    for text in ["ready\n".repeat(50), line(1, "info", "ready").repeat(50)] {
        assert_eq!(Log::new(text).report(None).patterns[0].change, None);
    }
    assert!(Log::new("").report(None).patterns.is_empty());
}

#[test]
fn failed_requests_are_counted_separately() {
    let request = |status| format!("10.0.0.1 - - [01/May/2026:08:00:00 +0000] \"GET /cart/7 HTTP/1.1\" {status} 5\n");
    let log = Log::new([200, 502, 200].map(request).concat());
    assert_eq!(log.templates(), ["2 GET /cart/<*> <*>", "1 GET /cart/<*> <*>"]);
}

#[test]
fn the_error_field_is_part_of_the_message() {
    let entry = |error| format!("{{\"level\":\"error\",\"msg\":\"cannot save\",\"error\":\"{error}\"}}\n");
    let log = Log::new(["disk 1 is full", "disk 2 is full", "no route"].map(entry).concat());
    assert_eq!(
        log.templates(),
        ["2 cannot save: disk <*> is full", "1 cannot save: no route"]
    );
}

#[test]
fn a_stack_trace_counts_once() {
    let entry = "2026-05-01 08:00:00,000 ERROR [main] a.B - no stock\n\tat a.B.run(B.java:1)\n";
    assert_eq!(Log::new(entry.repeat(3)).templates(), ["3 no stock"]);
}

#[test]
fn filters_partition_random_messages() {
    let long = "x".repeat(70);
    let words =
        format!("a b c d e failed 7 x9 ms * # <*> /a/1 /b?c=d k=v \"q\" C:\\d é 語 a.b:80 ab:cd ( {long} {long}1");
    let words = Vec::from_iter(words.split(' '));
    let mut state = 1_u64;
    let mut pick = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        words[(state >> 33) as usize % words.len()]
    };
    let lines = (0..200).map(|n| match n % 4 {
        0 => line(n, "warn", pick()),
        1 => line(n, "info", &format!("sent {}{} to them", pick(), pick())),
        _ => line(n, "info", &format!("sent {} to {}", pick(), pick())),
    });
    assert_eq!(Log::new(String::from_iter(lines)).partition().len(), 200);
}

#[test]
fn pattern_terms_combine_with_others() {
    let log = Log::new("user ann left\nuser 7 left\nuser bob left\nuser bob left early\n");
    assert_eq!(
        log.select(r#"@pattern:"user * left" -(@pattern:"user # left") -bob"#),
        [0]
    );
    let compile = |text| compile_filter(text, &TimeContext::utc(Timestamp(0))).map(|result| result.is_ok());
    assert_eq!(
        ["level:error", "\"@pattern\"", "@pattern:\"user <*>\""].map(compile),
        [None, None, Some(false)]
    );
}

#[test]
fn entries_beyond_the_limit_are_reported() {
    let word = |n: usize| String::from_iter(n.to_string().bytes().map(|digit| char::from(digit - b'0' + b'k'))) + "\n";
    let report = Log::new(String::from_iter((0..MAX_PATTERNS + 5).map(word))).report(None);
    assert_eq!((report.patterns.len(), report.ungrouped), (MAX_PATTERNS, 5));
}
