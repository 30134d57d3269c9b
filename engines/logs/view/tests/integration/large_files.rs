//! Holes are never read, and the start of a large log only on request.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::time::Duration;

use qd_core::{TimeContext, Timestamp};
use qd_logs_view::{Anchor, FilterKind, LineNumber, Options, Pattern, Selection, Tail, View};

use crate::common::{Log, rows};
use crate::follow::{Session, gzip, line};

const TIMEOUT: Duration = Duration::from_secs(120);
/// Too long to be read within a test's time.
const HOLE: u64 = 1 << 40;
/// The number of lines of 1 KiB in a large log.
const LARGE_LINES: usize = 13 << 10;

fn write_at(log: &Log, offset: u64, text: &str) {
    let file = File::options().write(true).open(&log.path).unwrap();
    file.write_all_at(text.as_bytes(), offset).unwrap();
}

fn set_len(log: &Log, len: u64) {
    let file = File::options().write(true).open(&log.path).unwrap();
    file.set_len(len).unwrap();
}

/// Returns a log with holes at its start, in its middle and at its end.
fn sparse_log() -> Log {
    let log = Log::new("");
    write_at(&log, HOLE + 3, &(line(1) + &line(2)));
    write_at(&log, 2 * HOLE, &line(3));
    set_len(&log, 3 * HOLE);
    log
}

fn large_log(time: &str) -> Log {
    let line = |number| format!("{:<1023}\n", format!("{time} entry {number}"));
    Log::new(String::from_iter((1..=LARGE_LINES).map(line)))
}

fn tail(view: &View, count: usize) -> Vec<qd_logs_view::Row> {
    let (mut selection, mut found) = (Selection::default(), Vec::new());
    selection.tail = Some(count);
    view.select(selection, &mut |entry| {
        found.push(entry.rows.first().clone());
        Ok(())
    })
    .unwrap();
    found
}

/// Returns the number of bytes that this thread has read.
fn bytes_read() -> u64 {
    let counters = fs::read_to_string("/proc/thread-self/io").unwrap();
    counters.split_whitespace().nth(1).unwrap().parse().unwrap()
}

#[test]
fn queries_skip_holes_and_report_the_offsets_of_the_file() {
    let log = sparse_log();
    let all = rows(&log.query(""));
    let texts = String::from_iter(all.iter().map(|row| format!("{}\n", row.text())));
    assert_eq!(texts, line(1) + &line(2) + &line(3));
    assert_eq!((all[0].offset, all[2].offset), (HOLE + 3, 2 * HOLE));
    assert_eq!(all[2].number, LineNumber::At(3));
    assert_eq!(log.levels(), ["error"; 3]);
    assert_eq!(log.lines("\"entry 2\""), [line(2).trim_end()]);
    assert_eq!(log.sql("select count(*) from log"), ["3"]);
    assert_eq!(tail(&log.query(""), 1)[0].text(), line(3).trim_end());
    assert_eq!(log.problems(), "");
}

#[test]
fn marks_and_tails_use_the_offsets_of_the_file() {
    let log = sparse_log();
    // Its name does not show that it is a log.
    fs::rename(&log.path, log.path.with_file_name("messages")).unwrap();
    let view = View::open([log.path.parent().unwrap()], Options::default()).unwrap();
    assert!(view.wait_until(TIMEOUT, |state| state.indexed && state.lines == 3));
    let last = view.end().unwrap().unwrap();
    let key = view.mark_key(last).unwrap().unwrap();
    assert_eq!((key.offset, view.marked(key).unwrap()), (2 * HOLE, Some(last)));
    let offsets = Tail::new(view, Timestamp(0)).offsets();
    assert_eq!(Vec::from_iter(offsets.into_values()), [2 * HOLE + line(3).len() as u64]);
}

#[test]
fn a_follower_continues_in_a_final_hole_and_after_a_new_one() {
    let log = sparse_log();
    let mut session = Session::new(&log.path, "entry", Selection::default());
    session.expect(&(line(1) + &line(2) + &line(3)));
    write_at(&log, 2 * HOLE + line(3).len() as u64, &line(4));
    session.expect(&line(4));
    write_at(&log, 4 * HOLE + 1, &line(5));
    session.expect(&line(5));
}

#[test]
fn copytruncate_under_a_writer_that_keeps_its_offset_loses_nothing() {
    // Small enough for a copy without holes.
    const START: u64 = 1 << 20;
    let log = Log::new("");
    write_at(&log, START, &line(1));
    let mut session = Session::new(&log.path, "entry", Selection::default());
    session.expect(&line(1));
    let mut copy = fs::read(&log.path).unwrap();
    copy.extend(line(2).bytes());
    fs::write(log.path.with_added_extension("1"), copy).unwrap();
    set_len(&log, 0);
    write_at(&log, HOLE, &line(3));
    session.expect(&(line(2) + &line(3)));
}

#[test]
fn a_tail_reads_the_end_whatever_its_times_leave_out() {
    for (time, expected, limit) in [
        ("2026-11-20T11:00:00Z INFO", "2026-11-20T11:00:00Z", 1 << 20),
        ("Nov 20 11:00:00 web1 shop[7]:", "2026-11-20T11:00:00Z", 1 << 20),
        ("11:00:00.000 INFO", "2026-11-20T11:00:00Z", 5 << 20),
    ] {
        let log = large_log(time);
        let before = bytes_read();
        let view = log.query("");
        let last = tail(&view, 1).remove(0);
        assert!(bytes_read() - before < limit, "{time}: {}", bytes_read() - before);
        assert!(!view.snapshot().indexed, "{time}");
        assert!(last.text().trim_end().ends_with(&format!("entry {LARGE_LINES}")));
        assert_eq!(last.time.unwrap().to_string(), expected);
    }
}

#[test]
fn earlier_lines_are_indexed_only_on_request() {
    let log = large_log("Nov 20 11:00:00 web1 shop[7]:");
    let requests: [&dyn Fn(&View); 4] = [
        &View::index_all,
        &|view| view.search(Some(Pattern::literal("entry").unwrap())),
        &|view| assert!(view.at_share(0.5).unwrap().is_some()),
        &|view| assert_eq!(rows(view).last().unwrap().number, LineNumber::At(LARGE_LINES as u64)),
    ];
    for request in requests {
        let view = View::tail_only(log.options.clone()).unwrap();
        view.add_path(&log.path).unwrap();
        view.filter(FilterKind::In, "entry", &TimeContext::utc(Timestamp(0)))
            .unwrap();
        // The tail is the last chunk, of 1 MiB.
        assert!(view.wait_until(TIMEOUT, |state| state.rows == 1024));
        let last = view.rows(Anchor::End, 1, 0).unwrap().rows.remove(0);
        assert_eq!(last.number, LineNumber::FromEnd(1));
        assert!(view.has_postponed_lines() && !view.is_before_tail(last.pos));
        assert!(view.snapshot().lines == 1024 && !view.snapshot().indexed);
        request(&view);
        assert!(!view.has_postponed_lines());
        assert!(view.wait_until(TIMEOUT, |state| state.filtered && state.rows == LARGE_LINES as u64));
    }
}

#[test]
fn a_large_archive_stays_closed_until_a_query_needs_it() {
    let log = Log::new(line(0));
    // Hashes do not compress.
    let hash = |number: u64| {
        number
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .rotate_left(29)
            .wrapping_mul(number | 1)
    };
    let text = String::from_iter((0..40_000).map(|number| format!("old {:016x}\n", hash(number))));
    gzip(&log.path.with_added_extension("2.gz"), &text);
    let view = View::tail_only(Options::default()).unwrap();
    assert_eq!(view.add_path(log.path.parent().unwrap()).unwrap().len(), 1);
    assert!(view.wait_until(TIMEOUT, |state| state.lines == 1));
    assert!(view.has_postponed_lines() && !view.snapshot().indexed);
    assert_eq!(rows(&view).len(), 40_001);
    assert!(view.wait_until(TIMEOUT, |state| state.indexed));
}
