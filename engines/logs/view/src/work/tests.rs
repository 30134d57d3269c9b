//! A log that grows while a worker is in the middle of a job. The tests do the work themselves, in a fixed order.

use std::io::Write;

use qd_core::{TimeContext, Timestamp};

use super::*;
use crate::index::CHUNK;
use crate::{FilterKind, View};

const LINE_BYTES: usize = 4096;
const CHUNK_LINES: u64 = CHUNK / LINE_BYTES as u64;

struct GrowingLog {
    view: View,
    file: tempfile::NamedTempFile,
}

impl GrowingLog {
    fn new(filter: &str) -> GrowingLog {
        let (view, file) = (View::without_threads(), tempfile::NamedTempFile::new().unwrap());
        view.add_path(file.path()).unwrap();
        view.filter(FilterKind::In, filter, &TimeContext::utc(Timestamp(0)))
            .unwrap();
        GrowingLog { view, file }
    }

    fn append(&self, text: &str) {
        self.file.as_file().write_all(text.as_bytes()).unwrap();
        poll_sources(self.view.shared());
    }

    fn append_lines(&self, count: u64) {
        let line = format!("{:x<1$}\n", "2026-03-04T15:00:00Z INFO order ", LINE_BYTES - 1);
        self.append(&line.repeat(count as usize));
    }

    /// Does jobs until one is `wanted`, and returns that one undone.
    fn work_until(&self, wanted: impl Fn(&Job) -> bool) -> Option<Job> {
        while let Some(job) = next(self.view.shared()) {
            if wanted(&job) {
                return Some(job);
            }
            run(self.view.shared(), job);
        }
        None
    }

    fn work(&self) {
        self.work_until(|_| false);
    }

    /// Returns the number of rows, or `None` if the filter is not done.
    fn rows(&self) -> Option<u64> {
        self.view.shared().publish();
        let snapshot = self.view.snapshot();
        snapshot.filtered.then_some(snapshot.rows)
    }
}

#[test]
fn a_chunk_that_grows_while_it_is_filtered_is_filtered_again() {
    let log = GrowingLog::new("order");
    log.append_lines(2 * CHUNK_LINES + 100);
    let late = log.work_until(|job| matches!(job, Job::Filter(..))).unwrap();
    log.append_lines(CHUNK_LINES);
    log.work();
    run(log.view.shared(), late);
    log.work();
    assert_eq!(log.rows(), Some(3 * CHUNK_LINES + 100));
}

#[test]
fn a_late_index_does_not_replace_a_newer_one() {
    let log = GrowingLog::new("order");
    log.append_lines(10);
    let late = log.work_until(|job| matches!(job, Job::Index(..))).unwrap();
    log.append_lines(5);
    log.work();
    run(log.view.shared(), late);
    assert_eq!(log.rows(), Some(15));
}

#[test]
fn an_entry_that_crosses_a_chunk_boundary_matches_by_its_late_end() {
    for (end, rows) in [(" refused\n", 1), ("\n    caused by: refused\n", 2)] {
        let log = GrowingLog::new("refused");
        log.append_lines(CHUNK_LINES - 1);
        log.append(&format!("2026-03-04T15:00:01Z INFO order {}", "x".repeat(LINE_BYTES)));
        log.work();
        assert_eq!(log.rows(), Some(0));
        log.append(end);
        log.work();
        assert_eq!(log.rows(), Some(rows), "{end:?}");
    }
}
