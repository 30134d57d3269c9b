//! Finds the failures in the reports of linters and test runners, where a finding's place is far from its message.

mod eslint;
mod go_test;
mod pytest;

use crate::{
    Diagnostic, Range, TaskOutput,
    parse::shorten,
    source::{ColumnUnit, Sources},
};

/// The lines that a finding keeps as its notes.
const MAX_NOTES: usize = 20;

/// Returns the findings of all reports in `text`, which has no escape sequences.
pub(crate) fn scan(task: &TaskOutput<'_>, text: &str) -> Vec<Diagnostic> {
    let sources = || Sources::new(task.root, task.directory);
    let mut findings = eslint::scan(text, &mut sources());
    findings.extend(go_test::scan(text, &mut sources()));
    findings.extend(pytest::scan(text, &mut sources()));
    findings
}

/// A file as a tool names it, and a line from 1.
#[derive(Clone, Copy)]
struct Place<'a> {
    file: &'a str,
    line: u32,
}

impl<'a> Place<'a> {
    /// Splits `FILE.EXTENSION:LINE` from the start of `text`. The rest is empty, or follows a colon or a space.
    fn split(text: &'a str, extension: &str) -> Option<(Self, &'a str)> {
        let end = text.find(&format!("{extension}:"))? + extension.len();
        let numbers = &text[end + 1..];
        let (line, rest) = numbers.split_once([':', ' ']).unwrap_or((numbers, ""));
        let line = line.parse().ok().filter(|line| *line > 0)?;
        let file = &text[..end];
        Some((Self { file, line }, rest.trim_start()))
    }
}

/// Creates the error of a failed test.
fn failure(
    tool: &'static str,
    message: &str,
    notes: &[&str],
    place: Option<Place<'_>>,
    sources: &mut Sources<'_>,
) -> Diagnostic {
    let notes = notes.iter().map(|note| note.trim()).filter(|note| !note.is_empty());
    let mut found = Diagnostic {
        tool,
        message: shorten(message),
        notes: notes.take(MAX_NOTES).map(shorten).collect(),
        range: place.map(|Place { line, .. }| Range {
            line,
            column: None,
            end: None,
        }),
        ..Diagnostic::default()
    };
    if let Some(place) = place {
        sources.locate(&mut found, place.file, &|_| ColumnUnit::Chars);
    }
    found
}
