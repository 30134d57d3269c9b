//! Directories with more files than a screen has rows.

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use qd_core::Timestamp;
use qd_logs_view::{Anchor, Options, Row, Tail, View};

const TIMEOUT: Duration = Duration::from_secs(120);
/// More than are sampled while opening, and within the limit under 1,024 open files.
const FILES: usize = 150;
const LINES: usize = 3;

fn line(file: usize, number: usize) -> String {
    format!("2026-05-01T10:00:{number:02}.{file:03}Z INFO file {file} line {number}")
}

fn open(directory: &Path) -> View {
    for file in 0..FILES {
        let text: String = (0..LINES).map(|number| line(file, number) + "\n").collect();
        std::fs::write(directory.join(format!("{file}.log")), text).unwrap();
    }
    let options = Options {
        cache: 0,
        ..Options::default()
    };
    View::open([directory], options).unwrap()
}

fn merged() -> Vec<String> {
    Vec::from_iter((0..FILES * LINES).map(|row| line(row % FILES, row / FILES)))
}

fn texts(rows: &[Row]) -> Vec<String> {
    rows.iter().map(|row| row.text().into_owned()).collect()
}

#[test]
fn all_files_are_merged_and_followed() {
    let directory = tempfile::tempdir().unwrap();
    let view = open(directory.path());
    let mut tail = Tail::new(view.clone(), Timestamp(0));
    assert!(view.wait_until(TIMEOUT, |snapshot| snapshot.indexed));
    assert_eq!(view.snapshot().lines, (FILES * LINES) as u64);
    assert!(!view.snapshot().is_incomplete());
    let middle = view.at_row(200).unwrap().unwrap();
    assert_eq!(view.row_of(middle).unwrap(), Some(200));
    assert_eq!(
        texts(&view.rows(Anchor::At(middle), 20, 20).unwrap().rows),
        merged()[180..220]
    );
    assert_eq!(
        texts(&view.rows(Anchor::End, 1, 0).unwrap().rows),
        [line(FILES - 1, LINES - 1)]
    );

    let mut file = std::fs::File::options()
        .append(true)
        .open(directory.path().join("7.log"))
        .unwrap();
    file.write_all((line(7, LINES) + "\n").as_bytes()).unwrap();
    assert!(view.wait_until(TIMEOUT, |snapshot| snapshot.indexed
        && snapshot.lines > (FILES * LINES) as u64));
    assert_eq!(texts(&view.rows(Anchor::End, 1, 0).unwrap().rows), [line(7, LINES)]);
    let mut new = Vec::new();
    tail.read(10, |_, row| new.push(row));
    assert_eq!(texts(&new), [line(7, LINES)]);
}

#[test]
fn a_query_right_after_opening_sees_all_lines() {
    let directory = tempfile::tempdir().unwrap();
    let mut found = Vec::new();
    let mut collect = |row: &Row| {
        found.push(row.text().into_owned());
        Ok(true)
    };
    open(directory.path()).each(&|| false, &mut collect).unwrap();
    assert_eq!(found, merged());
}

#[test]
fn files_that_appear_beyond_the_limit_are_reported() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("a.log"), "first\n").unwrap();
    let view = View::open([directory.path()], Options::default()).unwrap();
    assert!(!view.snapshot().has_unread_lines());
    for number in 0..130 {
        // The name alone counts, and copies of a followed log are not opened.
        std::fs::write(directory.path().join(format!("a.log.{number}.gz")), "x").unwrap();
    }
    assert!(view.wait_until(TIMEOUT, |snapshot| snapshot.has_unread_lines()));
    assert!(view.snapshot().skipped[0].contains("compressed files"));
}
