use std::{io::Write, path::Path};

use super::*;
use crate::protocol::LogEntry;

const A: &str = "2026-03-04T15:00:01Z INFO started\n2026-03-04T15:00:03Z ERROR order 17 failed\n  at pay\n";
const B: &str = "2026-03-04T15:00:02Z WARN slow\n2026-03-04T15:00:04Z ERROR order 99 failed\n";

fn query_on(dir: &Path) -> LogQuery {
    std::fs::write(dir.join("a.log"), A).unwrap();
    std::fs::write(dir.join("b.log"), B).unwrap();
    std::fs::write(dir.join("wtmp"), b"\x02\0\0\0~~").unwrap();
    LogQuery {
        paths: vec![dir.display().to_string()],
        host: "web1".to_owned(),
        now: crate::serve::now(),
        ..LogQuery::default()
    }
}

fn results(query: &LogQuery) -> (Vec<LogEntry>, Vec<LogGroup>, LogSummary) {
    let (mut messages, mut all) = (Vec::new(), (Vec::new(), Vec::new(), LogSummary::default()));
    run(query, &mut messages).unwrap();
    for message in messages {
        match message {
            Message::Entry(entry) => all.0.push(*entry),
            Message::Group(group) => all.1.push(*group),
            Message::Summary(summary) => all.2 = *summary,
            other => panic!("{other:?}"),
        }
    }
    all
}

fn bodies(query: &LogQuery) -> Vec<String> {
    results(query).0.into_iter().map(|entry| entry.body).collect()
}

#[test]
fn entries_are_merged_whole_and_the_tail_keeps_the_newest() {
    let dir = tempfile::tempdir().unwrap();
    let mut query = query_on(dir.path());
    assert_eq!(
        bodies(&query),
        ["started", "slow", "order 17 failed", "order 99 failed"]
    );
    query.tail = Some(2);
    let (entries, _, summary) = results(&query);
    assert_eq!(entries[0].text, "2026-03-04T15:00:03Z ERROR order 17 failed\n  at pay");
    assert_eq!((entries.len(), summary.matched, summary.omissions), (2, 4, Vec::new()));
}

#[test]
fn a_body_without_fields_keeps_its_context() {
    let dir = tempfile::tempdir().unwrap();
    let mut query = query_on(dir.path());
    query.paths = vec![dir.path().join("c.log").display().to_string()];
    for (line, expected) in [
        ("Mar  4 15:00:01 web1 sshd[7]: refused", "sshd[7]: refused"),
        ("2026-03-04T15:00:01Z WARN order came first", "order came first"),
        (
            r#"{"time":"2026-03-04T15:00:01Z","level":"warn","msg":"slow","ms":7}"#,
            "slow ms=7",
        ),
    ] {
        std::fs::write(&query.paths[0], format!("{line}\n")).unwrap();
        assert_eq!(bodies(&query), [expected]);
    }
}

#[test]
fn a_long_tail_is_complete_and_in_order() {
    let dir = tempfile::tempdir().unwrap();
    let text = String::from_iter((0..5000).map(|n| format!("2026-03-05T15:00:01Z INFO n{n}\n")));
    let mut query = query_on(dir.path());
    std::fs::write(dir.path().join("c.log"), text).unwrap();
    query.tail = Some(3000);
    assert_eq!(bodies(&query), Vec::from_iter((2000..5000).map(|n| format!("n{n}"))));
}

#[test]
fn times_are_corrected_before_they_are_filtered_in_the_users_zone() {
    let dir = tempfile::tempdir().unwrap();
    let mut query = query_on(dir.path());
    (query.clock_offset, query.zone) = (600_000_000_000, "Europe/Berlin".to_owned());
    query.filters = vec!["since:2026-03-04T15:50:04".to_owned()];
    let times = Vec::from_iter(
        results(&query)
            .0
            .iter()
            .map(|entry| format!("{:.19}", entry.time.unwrap().to_string())),
    );
    assert_eq!(times, ["2026-03-04T14:50:04"]);
}

#[test]
fn the_host_is_a_field() {
    let dir = tempfile::tempdir().unwrap();
    let mut query = query_on(dir.path());
    query.filters = vec!["host:web1 slow OR host:web2".to_owned()];
    assert_eq!(bodies(&query), ["slow"]);
}

#[test]
fn counts_and_patterns_send_no_entries() {
    let dir = tempfile::tempdir().unwrap();
    let mut query = query_on(dir.path());
    for (output, expected) in [
        (LogOutput::Counts(vec!["level".to_owned()]), "error"),
        (LogOutput::Patterns, "order <*> failed"),
    ] {
        query.output = output;
        let (entries, groups, summary) = results(&query);
        assert_eq!((entries.len(), summary.matched), (0, 4));
        assert_eq!((groups[0].values[0].as_str(), groups[0].count), (expected, 2));
    }
}

#[test]
fn what_is_missing_or_mistyped_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let mut query = query_on(dir.path());
    query.paths.push("/no/such/*.log".to_owned());
    query.filters = vec!["stauts:>=500".to_owned()];
    let summary = results(&query).2;
    assert!(
        summary.omissions[0].starts_with("cannot read /no/such/*.log"),
        "{summary:?}"
    );
    assert!(summary.mistake.unwrap().contains("stauts"));
    for text in ["vrl: true", "limit:3", "level:zz"] {
        query.filters = vec![text.to_owned()];
        assert!(matches!(Filters::new(&query), Err(Error::Filter(_))), "{text}");
    }
}

/// Appends to a log after the summary, and fails the query once it has the last of those lines.
struct Appender(std::fs::File, Vec<String>, std::time::Instant);

impl Sink for Appender {
    fn send(&mut self, message: Message) -> io::Result<()> {
        match message {
            Message::Summary(_) => self
                .0
                .write_all(b"2026-03-04T15:00:05Z INFO no\n2026-03-04T15:00:06Z ERROR new\n")?,
            Message::Entry(entry) => self.1.push(entry.body),
            _ => {}
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        let is_done = self.1.last().is_some_and(|body| body == "new") || self.2.elapsed().as_secs() > 60;
        if is_done {
            Err(io::ErrorKind::BrokenPipe.into())
        } else {
            Ok(())
        }
    }
}

#[test]
fn following_filters_new_lines_and_repeats_none() {
    let dir = tempfile::tempdir().unwrap();
    let mut query = query_on(dir.path());
    (query.follows, query.level) = (true, Some(qd_core::Severity::Error));
    let log = std::fs::File::options()
        .append(true)
        .open(dir.path().join("a.log"))
        .unwrap();
    let mut sink = Appender(log, Vec::new(), std::time::Instant::now());
    assert!(matches!(run(&query, &mut sink), Err(Error::Send(_))));
    assert_eq!(sink.1, ["order 17 failed", "order 99 failed", "new"]);
}
