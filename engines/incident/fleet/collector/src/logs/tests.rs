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

/// Takes a step after the summary and after each new entry, and fails the query when none is left.
struct Script {
    steps: std::vec::IntoIter<Box<dyn FnOnce()>>,
    entries: Vec<LogEntry>,
    has_started: bool,
    deadline: std::time::Instant,
}

impl Sink for Script {
    fn send(&mut self, message: Message) -> io::Result<()> {
        self.has_started |= matches!(message, Message::Summary(_));
        if let Message::Entry(entry) = message {
            self.entries.push(*entry);
        }
        if self.has_started {
            self.steps.next().ok_or(io::ErrorKind::BrokenPipe)?();
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        assert!(std::time::Instant::now() < self.deadline, "{:?}", self.entries);
        Ok(())
    }
}

#[test]
fn following_filters_and_corrects_partial_lines_rotated_logs_and_new_files() {
    let dir = tempfile::tempdir().unwrap();
    let mut query = query_on(dir.path());
    (query.follows, query.level, query.clock_offset) = (true, Some(qd_core::Severity::Error), 3_600_000_000_000);
    let append = |name: &str, text: &'static str| -> Box<dyn FnOnce()> {
        let path = dir.path().join(name);
        Box::new(move || {
            std::fs::File::options()
                .create(true)
                .append(true)
                .open(path)
                .unwrap()
                .write_all(text.as_bytes())
                .unwrap()
        })
    };
    append("a.log", "2026-03-04T15:00:05Z ERROR half")();
    let (log, fresh) = (
        dir.path().join("a.log"),
        append("a.log", "2026-03-04T15:00:08Z ERROR rotated\n"),
    );
    let steps = vec![
        append("a.log", "-whole\n"),
        append(
            "b.log",
            "2026-03-04T15:00:06Z INFO no\n2026-03-04T15:00:07Z ERROR appended\n",
        ),
        Box::new(move || {
            std::fs::rename(&log, log.with_extension("log.1")).unwrap();
            fresh();
        }),
        append("c.log", "2026-03-04T15:00:09Z ERROR created\n"),
    ];
    let mut script = Script {
        steps: steps.into_iter(),
        entries: Vec::new(),
        has_started: false,
        deadline: std::time::Instant::now() + std::time::Duration::from_secs(60),
    };
    assert!(matches!(run(&query, &mut script), Err(Error::Send(_))));
    let bodies = Vec::from_iter(script.entries.iter().map(|entry| entry.body.as_str()));
    assert_eq!(bodies[2..], ["half", "half-whole", "appended", "rotated", "created"]);
    assert!(
        script
            .entries
            .iter()
            .all(|entry| entry.time.unwrap().to_string().starts_with("2026-03-04T14:00:0"))
    );
}

#[test]
fn a_directory_has_its_subdirectories_and_logs_with_nuls_and_a_limit_keeps_the_notes() {
    let dir = tempfile::tempdir().unwrap();
    let mut query = query_on(dir.path());
    for name in ["nginx/old", "empty"] {
        std::fs::create_dir_all(dir.path().join(name)).unwrap();
    }
    std::fs::write(
        dir.path().join("nginx/error.log"),
        "2026-03-04T14:00:00Z ERROR crashed\n\0\0\0\n",
    )
    .unwrap();
    query.paths.push(dir.path().join("empty").display().to_string());
    query.limit = Some(2);
    let (entries, _, summary) = results(&query);
    assert_eq!(
        Vec::from_iter(entries.iter().map(|entry| entry.body.as_str())),
        ["crashed", "started"]
    );
    assert!(
        summary.omissions[1].ends_with("empty has no files") && summary.omissions[0].contains("nginx/old"),
        "{summary:?}"
    );
}

#[test]
fn a_slow_tail_continues_in_the_copy_of_a_truncated_log() {
    let (dir, timeout) = (tempfile::tempdir().unwrap(), std::time::Duration::from_secs(60));
    let log = dir.path().join("a.log");
    std::fs::write(&log, A).unwrap();
    let view = View::open([&log], Options::default()).unwrap();
    let (mut tail, mut text) = (qd_logs_view::Tail::new(view.clone(), Timestamp(0)), String::new());
    std::fs::File::options()
        .append(true)
        .open(&log)
        .unwrap()
        .write_all(B.as_bytes())
        .unwrap();
    assert!(view.wait_until(timeout, |snapshot| snapshot.lines == 5));
    std::fs::copy(&log, dir.path().join("a.log.1")).unwrap();
    std::fs::write(&log, "").unwrap();
    assert!(view.wait_until(timeout, |snapshot| snapshot.sources.len() == 2));
    tail.read(10, |_, row| text.extend([&row.text(), "\n"]));
    assert_eq!(text, B);
}

#[test]
fn a_pattern_marks_the_secrets_that_only_its_host_knows() {
    let mut secrets = qd_redact::SecretValues::default();
    secrets.add_variable("DB_PASSWORD=QuinceRhubarbJam");
    secrets.install();
    let dir = tempfile::tempdir().unwrap();
    let mut query = query_on(dir.path());
    query.paths = vec![dir.path().join("c.log").display().to_string()];
    query.output = LogOutput::Patterns;
    for text in [
        "2026-03-04T15:00:01Z ERROR invalid port QuinceRhubarbJam\n",
        "time|user|password|message\n2026-03-04T15:00:01Z|ann|QuinceTart|refused\n",
    ] {
        std::fs::write(&query.paths[0], text).unwrap();
        let groups = results(&query).1;
        assert!(groups.iter().any(|group| !group.secrets.is_empty()), "{groups:?}");
        for group in groups {
            let unmarked = group
                .secrets
                .iter()
                .fold(group.values.concat(), |rest, secret| rest.replace(secret, ""));
            assert!(!unmarked.contains("Quince"), "{group:?}");
        }
    }
}
