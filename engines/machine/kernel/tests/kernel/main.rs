//! Tests of the kernel engine. `data/debian.log` is the console of `tests/real/kernel/kernel_rust.py`; all other input is
//! written for these tests.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

mod failures;
mod forms;
mod kmsg;
mod reports;
mod sources;
mod status;

use std::path::Path;

use qd_kernel::{Entry, LogReader, ReadState, Report, Source, SourceError};

const DEBIAN: &str = include_str!("data/debian.log");

/// Returns the entries of a file, and the error that ended it.
fn read_file(path: &Path) -> (Vec<Entry>, Option<SourceError>) {
    let mut reader = LogReader::open(&Source::File(path.to_owned()), false).unwrap();
    let mut entries = Vec::new();
    loop {
        match reader.read(&mut entries) {
            Ok(ReadState::End) => return (entries, None),
            Ok(_) => {}
            Err(error) => return (entries, Some(error)),
        }
    }
}

fn try_fold(bytes: impl AsRef<[u8]>) -> (Vec<Entry>, Option<SourceError>) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, bytes).unwrap();
    read_file(file.path())
}

fn fold(bytes: impl AsRef<[u8]>) -> Vec<Entry> {
    let (entries, error) = try_fold(bytes);
    assert!(error.is_none(), "{error:?}");
    entries
}

fn reports(bytes: impl AsRef<[u8]>) -> Vec<Report> {
    fold(bytes)
        .into_iter()
        .filter_map(|entry| Some(*entry.report?))
        .collect()
}

/// Returns the report of a text that has to fold into one entry.
fn report(text: &str) -> Report {
    let entries = fold(text);
    assert_eq!(entries.len(), 1, "{:#?}", messages(&entries));
    *entries[0].report.clone().unwrap()
}

fn messages(entries: &[Entry]) -> Vec<&str> {
    entries.iter().map(Entry::message).collect()
}

fn blamed(report: &Report) -> &str {
    &report.blamed_frame().unwrap().function
}
