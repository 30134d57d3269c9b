//! A follower visits each entry once. The tests supply its clock.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use qd_core::{TimeContext, Timestamp};
use qd_logs_view::{
    EntryEncoder, ExportFormat, FilterKind, FollowProgress, Follower, Options, SelectedEntry, Selection, View,
};

use crate::common::{Log, rows};

const TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) fn line(n: usize) -> String {
    format!("2026-03-04 10:00:00,000 ERROR [main] shop.Pay - entry {n}\n")
}

pub(crate) fn gzip(path: &Path, text: &str) {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(text.as_bytes()).unwrap();
    fs::write(path, encoder.finish().unwrap()).unwrap();
}

fn append(path: &Path, text: &str) {
    File::options()
        .create(true)
        .append(true)
        .open(path)
        .unwrap()
        .write_all(text.as_bytes())
        .unwrap();
}

pub(crate) struct Session {
    view: View,
    follower: Follower,
    now: Instant,
}

impl Session {
    pub(crate) fn new(path: &Path, filter: &str, selection: Selection) -> Session {
        let view = View::for_following(Options::default()).unwrap();
        view.add_path(path).unwrap();
        view.filter(FilterKind::In, filter, &TimeContext::utc(Timestamp(0)))
            .unwrap();
        Session::from_view(view, selection)
    }

    fn from_view(view: View, selection: Selection) -> Session {
        Session {
            follower: Follower::new(view.clone(), selection).unwrap(),
            view,
            now: Instant::now(),
        }
    }

    fn read(&mut self, visit: &mut dyn FnMut(SelectedEntry<'_>)) -> FollowProgress {
        self.follower
            .read(self.now, &mut |entry| {
                visit(entry);
                Ok(())
            })
            .unwrap()
    }

    /// Reads what has been written, and lets the waits for further lines expire.
    pub(crate) fn settle(&mut self, visit: &mut dyn FnMut(SelectedEntry<'_>)) {
        for _ in 0..3 {
            self.read(visit);
            self.now += Duration::from_secs(2);
        }
    }

    fn output(&mut self, format: ExportFormat) -> String {
        let (mut encoder, mut out) = (EntryEncoder::new(format), Vec::new());
        self.settle(&mut |entry| encoder.write(&mut out, entry));
        String::from_utf8(out).unwrap()
    }

    #[track_caller]
    pub(crate) fn expect(&mut self, expected: &str) {
        let (started, mut text) = (Instant::now(), self.output(ExportFormat::Raw));
        while text.len() < expected.len() && started.elapsed() < TIMEOUT {
            std::thread::yield_now();
            text += &self.output(ExportFormat::Raw);
        }
        assert!(text == expected, "got {text:.900}\nexpected {expected:.900}");
    }
}

#[test]
fn a_trace_in_pieces_stays_with_its_entry_and_its_filter() {
    let log = Log::new("");
    let mut session = Session::new(&log.path, "needle", Selection::default());
    append(&log.path, &(line(1) + "\tat hay(A.java:1)\n\tat needle"));
    session.expect("");
    append(&log.path, "(A.java:2)\n");
    session.expect(&(line(1) + "\tat hay(A.java:1)\n\tat needle(A.java:2)\n"));
    append(&log.path, &format!("\tat late(A.java:3)\n{}", line(2)));
    session.expect("\tat late(A.java:3)\n");
    append(&log.path, "\tat hay(A.java:4)\n");
    session.expect("");
}

#[test]
fn json_waits_for_a_trace_and_marks_a_late_part() {
    let log = Log::new("");
    let mut session = Session::new(&log.path, "entry", Selection::default());
    append(&log.path, &line(1));
    session.read(&mut |entry| panic!("too early: {entry:?}"));
    let mut object_after = |text| {
        append(&log.path, text);
        serde_json::from_str::<serde_json::Value>(&session.output(ExportFormat::JsonLines)).unwrap()
    };
    assert!(
        object_after("\tat a(A.java:1)\n")["body"]
            .as_str()
            .unwrap()
            .ends_with("entry 1\n\tat a(A.java:1)")
    );
    let late = object_after("\tat b(A.java:2)\n");
    assert_eq!(
        (&late["body"], &late["is_continuation"]),
        (&"\tat b(A.java:2)".into(), &true.into())
    );
}

#[test]
fn rotation_loses_repeats_and_reorders_nothing() {
    for (is_directory, copies) in [(false, false), (false, true), (true, false), (true, true)] {
        let log = Log::new(line(0));
        let path = if is_directory {
            log.path.parent().unwrap()
        } else {
            &log.path
        };
        let mut session = Session::new(path, "entry", Selection::default());
        session.expect(&line(0));
        for n in [1, 3] {
            let rotated = log.path.with_extension(format!("log-2026030{n}"));
            append(&log.path, &line(n));
            if copies {
                fs::copy(&log.path, &rotated).unwrap();
            } else {
                fs::rename(&log.path, &rotated).unwrap();
            }
            fs::write(&log.path, line(n + 1)).unwrap();
            session.expect(&(line(n) + &line(n + 1)));
        }
        let merged = Vec::from_iter(rows(&session.view).iter().map(|row| format!("{}\n", row.text())));
        assert_eq!(merged, [0, 1, 2, 3, 4].map(line));
    }
}

#[test]
fn a_file_that_was_rotated_unseen_is_read() {
    let log = Log::new(line(0));
    let mut session = Session::new(&log.path, "entry", Selection::default());
    session.expect(&line(0));
    fs::write(log.path.with_extension("log.3"), line(9)).unwrap();
    fs::rename(&log.path, log.path.with_extension("log.2")).unwrap();
    gzip(&log.path.with_extension("log.1.gz"), line(1).trim_end());
    append(&log.path, &line(2));
    session.expect(&(line(1) + &line(2)));
}

#[test]
fn copies_keep_their_order_while_an_entry_waits() {
    let log = Log::new("");
    let mut session = Session::new(&log.path, "entry", Selection::default());
    let (mut encoder, mut out) = (EntryEncoder::new(ExportFormat::Raw), Vec::new());
    append(&log.path, &line(0));
    for (n, text) in [(1, "\tat a(A.java:1)\n"), (2, "")] {
        session.read(&mut |entry| encoder.write(&mut out, entry));
        append(&log.path, text);
        fs::copy(&log.path, log.path.with_extension(format!("log-2026030{n}"))).unwrap();
        fs::write(&log.path, line(n + 1)).unwrap();
    }
    append(&log.path.with_extension("log-20260301"), &line(1));
    session.settle(&mut |entry| encoder.write(&mut out, entry));
    assert_eq!(
        String::from_utf8(out).unwrap(),
        line(0) + "\tat a(A.java:1)\n" + &[1, 2, 3].map(line).concat()
    );
}

#[test]
fn a_truncated_file_is_read_from_its_start() {
    let log = Log::new(line(0));
    let mut session = Session::new(&log.path, "entry", Selection::default());
    session.expect(&line(0));
    fs::write(&log.path, line(1) + &line(2)).unwrap();
    session.expect(&(line(1) + &line(2)));
}

#[test]
fn an_open_pipe_outlasts_the_spill_limit() {
    let view = View::for_queries(Options {
        spill_limit: 4 << 20,
        ..Options::default()
    })
    .unwrap();
    let (reader, mut writer) = std::io::pipe().unwrap();
    view.add_reader("-", Box::new(reader)).unwrap();
    writer.write_all(line(0).as_bytes()).unwrap();
    assert!(view.is_open_pipe());
    let mut session = Session::from_view(view, Selection::default());
    session.expect(&line(0));
    let text = String::from_iter((1..1000).map(|n| format!("{}\tat {}\n", line(n), "x".repeat(9000)))) + "\tat end";
    let expected = format!("{text}\n");
    std::thread::spawn(move || writer.write_all(text.as_bytes()));
    session.expect(&expected);
    assert_eq!(
        session.read(&mut |entry| panic!("repeated: {entry:?}")),
        FollowProgress::Finished
    );
    assert!(!session.view.snapshot().is_incomplete());
}
