//! Filters, counts, SQL and the pane's rows against a naive reading of generated logs.

use std::time::Duration;

use proptest::prelude::*;
use qd_core::{TimeContext, Timestamp};
use qd_logs_view::{Aggregate, Anchor, FilterKind, View};

use crate::common::Log;

const WORDS: [&str; 4] = ["apple", "banana", "cherry", "dätes"];

/// An entry as it was generated.
struct Entry {
    lines: Vec<String>,
    is_error: bool,
}

type Oracle<'a> = &'a dyn Fn(&Entry) -> bool;

/// Returns entry `n` of a section of this kind. Kind 0 is plain text.
fn entry(kind: u8, n: u64, random: u64) -> Entry {
    let word = |shift: u32| WORDS[(random >> shift) as usize % WORDS.len()];
    let is_error = kind > 0 && random.is_multiple_of(5);
    let (level, status) = if is_error { ("ERROR", 500) } else { ("INFO", 200) };
    let padding = "x".repeat(if random % 997 == 1 {
        70_000
    } else {
        (random >> 40) as usize % 90
    });
    let text = format!("{} n{n} {padding}", word(8));
    let first = match kind {
        0 => text,
        1 => format!("2026-03-04 15:00:00.000 [main] {level} a.B - {text}"),
        2 => format!(r#"{{"time":"2026-03-04T15:00:00Z","level":"{level}","msg":"{text}"}}"#),
        3 => format!("ts=2026-03-04T15:00:00Z level={level} msg=\"{text}\""),
        4 => format!("Mar  4 15:00:00 web app[1]: {level} {text}"),
        _ => format!("10.0.0.1 - - [04/Mar/2026:15:00:00 +0000] \"GET /{text} HTTP/1.1\" {status} 1"),
    };
    let mut lines = vec![first];
    if kind == 1 && is_error && padding.len() < 100 {
        lines.push(format!("java.io.IOException: {}", word(16)));
        lines.extend((0..(random >> 24) % 40).map(|frame| format!("\tat a.B.c(B.java:{frame})")));
    }
    Entry { lines, is_error }
}

fn generate(sections: &[(u8, u64)], mut random: u64) -> Vec<Entry> {
    let mut entries = Vec::new();
    let mut previous = 0;
    for (kind, count) in sections {
        // Plain text after a logger's line is a message of several lines.
        if *kind == 0 && matches!(previous, 1 | 4) {
            entries.push(entry(2, 0, 2));
        }
        for n in 0..*count {
            random = random
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            entries.push(entry(*kind, n, random >> 8));
        }
        previous = *kind;
    }
    entries
}

fn pane_lines(log: &Log, filter: &str) -> Vec<String> {
    let view = View::open([&log.path], log.options.clone()).unwrap();
    view.filter(FilterKind::In, filter, &TimeContext::utc(Timestamp(0)))
        .unwrap();
    assert!(view.wait_until(Duration::from_secs(120), |snapshot| snapshot.filtered));
    let (mut lines, mut anchor) = (Vec::new(), Anchor::Start);
    loop {
        let screen = view.rows(anchor, 0, 1000).unwrap();
        let new = screen.rows.iter().skip(usize::from(!lines.is_empty()));
        lines.extend(new.map(|row| row.text().into_owned()));
        match screen.rows.last() {
            Some(last) if !screen.at_end => anchor = Anchor::At(last.pos),
            _ => break,
        }
    }
    assert_eq!(view.snapshot().rows, lines.len() as u64);
    lines
}

fn check(entries: &[Entry], line_end: &str, hole: usize, word: &str) {
    let text: String = entries
        .iter()
        .flat_map(|entry| &entry.lines)
        .map(|line| format!("{line}{line_end}"))
        .collect();
    let log = Log::new("\0".repeat(hole) + &text);
    let has_word = |entry: &Entry| entry.lines.iter().any(|line| line.contains(word));
    let cases: [(String, String, Oracle<'_>); 3] = [
        (word.to_owned(), format!("body like '%{word}%'"), &has_word),
        (format!("-{word}"), format!("body not like '%{word}%'"), &|entry| {
            !has_word(entry)
        }),
        ("level:error".to_owned(), "level = 'error'".to_owned(), &|entry| {
            entry.is_error
        }),
    ];
    for (filter, condition, passes) in cases {
        let passing: Vec<&Entry> = entries.iter().filter(|entry| passes(entry)).collect();
        let expected = || passing.iter().flat_map(|entry| &entry.lines);
        assert!(log.lines(&filter).iter().eq(expected()), "query {filter}");
        assert!(pane_lines(&log, &filter).iter().eq(expected()), "pane {filter}");
        let counted = log.query(&filter).aggregate(&Aggregate::default(), &|| false).unwrap();
        assert_eq!(
            counted.rows[0][0].to_string(),
            passing.len().to_string(),
            "count {filter}"
        );
        assert_eq!(
            log.sql(&format!("select count(*) from log where {condition}")),
            [passing.len().to_string()],
            "{condition}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, max_shrink_iters: 50, ..ProptestConfig::default() })]

    #[test]
    fn mixed_logs(
        sections in prop::collection::vec((0u8..6, prop_oneof![1u64..6, 1u64..1500]), 1..5),
        seed: u64,
        line_end in prop::sample::select(vec!["\n", "\r\n"]),
        hole in prop_oneof![Just(0usize), 16usize..200_000],
        word in prop::sample::select(WORDS.to_vec()),
    ) {
        check(&generate(&sections, seed), line_end, hole, word);
    }

    #[test]
    fn plain_text_is_read_as_grep_reads_it(lines in prop::collection::vec("[ \t]{0,2}(apple|pear|error:|a\\.BException|at|42|#|\\{|\\}| ){0,5}", 1..40)) {
        // Lines that mostly start with a level would be a logger's, and have stack traces.
        let log = Log::new(lines.join("\n") + &"\npear".repeat(lines.len())).lines("apple");
        prop_assert!(log.iter().eq(lines.iter().filter(|line| line.contains("apple"))), "{log:?}");
    }
}

#[test]
fn text_with_empty_objects_keeps_its_first_lines() {
    for braces in ["{}{}", "{}{", "{\n}\n{}"] {
        let log = Log::new(format!("#apple\n{braces}\npear\npear\n"));
        assert_eq!(log.lines("apple"), ["#apple"], "{braces}");
    }
}

#[test]
fn a_log_of_several_chunks() {
    check(
        &generate(&[(0, 500), (1, 20_000), (2, 300), (0, 300), (1, 10_000)], 1),
        "\n",
        0,
        "banana",
    );
}

#[test]
fn a_message_of_several_lines_is_one_entry_unless_most_lines_are_plain() {
    let entry = "2026-03-04 15:00:00 ERROR cannot run\n";
    let log = Log::new(format!("starting\n{entry}{entry}select 1\nfrom t\n{entry}"));
    assert_eq!(log.lines("select"), [entry.trim_end(), "select 1", "from t"]);
    assert_eq!(log.levels(), ["-", "error", "error", "error"]);
    assert_eq!(
        Log::new(format!("{entry}apple\nbanana\ncherry\n")).lines("banana"),
        ["banana"]
    );
}
