//! pytest's sections `FAILURES` and `ERRORS` in each `--tb` style, or else its short summary.

use super::{Place, failure};
use crate::{
    Diagnostic,
    source::{ColumnUnit, Sources},
};

/// The traceback of one test.
#[derive(Default)]
struct Section<'a> {
    title: &'a str,
    /// The frames, from the outermost.
    frames: Vec<Place<'a>>,
    /// The lines of the last exception, without their `E`.
    exception: Vec<&'a str>,
    is_in_exception: bool,
    is_native: bool,
    /// Whether the test's own output has started.
    has_ended: bool,
}

impl<'a> Section<'a> {
    fn add(&mut self, line: &'a str) {
        self.has_ended |= title(line, '-').is_some();
        if self.has_ended {
            return;
        }
        let marked = line.strip_prefix("E ").or((line == "E").then_some(""));
        let is_indented = line.starts_with([' ', '>']);
        let frame = native_frame(marked.unwrap_or(line)).or_else(|| {
            let (place, _) = Place::split(line, ".py").filter(|_| marked.is_none() && !is_indented)?;
            Some(place)
        });
        self.frames.extend(frame);
        // `--tb=native` marks nothing: its exception is the unindented text after the frames.
        self.is_native |= line == "Traceback (most recent call last):";
        let text = marked.or((self.is_native && !is_indented).then_some(line));
        if text.is_some() && !self.is_in_exception {
            self.exception.clear();
        }
        self.exception.extend(text);
        self.is_in_exception = text.is_some();
    }

    fn finish(self, sources: &mut Sources<'_>) -> Diagnostic {
        // The innermost frame in the project is more useful than one in a library.
        let own = self.frames.iter().rev().find(|frame| sources.is_own(frame.file));
        let place = own.or(self.frames.last()).copied();
        // A syntax error quotes its source first, further indented.
        let lines = self.exception.iter().enumerate().filter(|(_, line)| !line.is_empty());
        let first = lines.min_by_key(|(_, line)| line.len() - line.trim_start().len());
        let (message, notes) = match first {
            Some((index, line)) => (format!("{}: {}", self.title, line.trim()), &self.exception[index + 1..]),
            None => (format!("{} failed", self.title), &[][..]),
        };
        failure("pytest", &message, notes, place, sources)
    }
}

pub(super) fn scan(text: &str, sources: &mut Sources<'_>) -> Vec<Diagnostic> {
    let (mut findings, mut summary) = (Vec::new(), Vec::new());
    let (mut part, mut section) = ("", None::<Section<'_>>);
    for line in text.lines() {
        sources.follow_make(line);
        let is_report = matches!(part, "FAILURES" | "ERRORS");
        if let Some(name) = title(line, '=') {
            findings.extend(section.take().map(|section| section.finish(sources)));
            part = name;
        } else if let Some(title) = title(line, '_').filter(|_| is_report) {
            let next = Section {
                title,
                ..Section::default()
            };
            findings.extend(section.replace(next).map(|section| section.finish(sources)));
        } else if let Some(section) = &mut section {
            section.add(line);
        } else if is_report && let Some((place, message)) = Place::split(line, ".py").filter(|_| line.starts_with('/'))
        {
            findings.push(failure("pytest", message, &[], Some(place), sources));
        } else if part == "short test summary info" {
            summary.extend(line.strip_prefix("FAILED ").or(line.strip_prefix("ERROR ")));
        }
    }
    findings.extend(section.map(|section| section.finish(sources)));
    if findings.is_empty() {
        for line in summary {
            let (file, message) = line
                .split_once("::")
                .or(line.split_once(" - "))
                .unwrap_or((line, "error"));
            let mut found = failure("pytest", message, &[], None, sources);
            sources.locate(&mut found, file, &|_| ColumnUnit::Chars);
            findings.push(found);
        }
    }
    findings
}

/// Returns the text between two rules of `mark`. The separator of frames, `_ _ _`, has none.
fn title(line: &str, mark: char) -> Option<&str> {
    let inner = line.strip_prefix(mark)?.strip_suffix(mark)?.trim_matches(mark);
    let title = inner.strip_prefix(' ')?.strip_suffix(' ')?;
    title.contains(|c| c != mark && c != ' ').then_some(title)
}

/// Parses `File "NAME", line N`, as Python itself prints it.
fn native_frame(line: &str) -> Option<Place<'_>> {
    let (file, rest) = line.trim_start().strip_prefix("File \"")?.split_once("\", line ")?;
    let line = rest.split(',').next()?.parse().ok().filter(|line| *line > 0)?;
    Some(Place { file, line })
}
