//! Restores the lines of a trace that a logger has escaped, flattened or prefixed.

use std::borrow::Cow;

/// Text that only a trace with escaped line breaks has.
const ESCAPED_BREAKS: [&str; 9] = [
    "\\n\\t",
    "\\n  ",
    "\\n#0 ",
    "\\n[stacktrace]",
    "\\n[previous",
    "\\ngoroutine ",
    "\\nTraceback",
    "\\nStack trace",
    "\\r\\n",
];
/// Text that starts a line, although some loggers print it within one.
const LINE_STARTS: [&str; 7] = [
    "   at ",
    "\tat ",
    " ---> ",
    " --- End of ",
    " [previous exception] ",
    " Stack trace: ",
    "PHP message: ",
];
/// The longest name of a container or process that may precede `|`.
const MAX_PREFIX_BYTES: usize = 64;

/// A line without its prefix.
#[derive(Clone, Copy)]
pub(crate) struct Line<'a> {
    pub(crate) index: usize,
    /// The number of spaces and tabs before `text`.
    pub(crate) indent: usize,
    /// Whether it had the margin `|`, as the members of Python's exception groups do.
    pub(crate) is_quoted: bool,
    pub(crate) text: &'a str,
}

fn unescape(text: &str) -> String {
    let parts = text.split("\\\\").map(|part| {
        let part = part.replace("\\r\\n", "\n").replace("\\n", "\n");
        part.replace("\\t", "\t").replace("\\\"", "\"")
    });
    Vec::from_iter(parts).join("\\")
}

fn without_colours(text: &str) -> String {
    let mut parts = text.split("\x1b[");
    let start = parts.next();
    let rest = parts.map(|part| {
        part.split_once(|c: char| c.is_ascii_alphabetic())
            .map_or("", |(_, rest)| rest)
    });
    start.into_iter().chain(rest).collect()
}

/// Inserts a line break before each `start` that other text precedes on its line.
fn break_before(text: &str, start: &str, is_start: impl Fn(&str) -> bool) -> String {
    let (mut broken, mut copied) = (String::with_capacity(text.len()), 0);
    for (at, _) in text.match_indices(start) {
        let before = text[..at].trim_end_matches([' ', '\t']);
        let is_at_margin = before.is_empty() || before.ends_with(['\n', '|']);
        if !is_at_margin && is_start(&text[at + start.len()..]) {
            broken.extend([&text[copied..at], "\n"]);
            copied = at;
        }
    }
    broken + &text[copied..]
}

/// Returns the text with one frame per line.
pub(crate) fn restore_lines(text: &str) -> Cow<'_, str> {
    let mut text = Cow::Borrowed(text);
    if text.contains('\x1b') {
        text = without_colours(&text).into();
    }
    // rsyslog escapes control characters in octal.
    if text.contains("#012") || text.contains("#011") {
        text = text
            .replace("#012", "\n")
            .replace("#011", "\t")
            .replace("#015", "")
            .into();
    }
    if ESCAPED_BREAKS.iter().any(|escaped| text.contains(escaped)) {
        text = unescape(&text).into();
    }
    // A carriage return keeps the lines of a trace in one event of a store.
    if text.contains("\r ") || text.contains("\r\t") || text.contains("\rTraceback") {
        text = text.replace("\r\n", "\n").replace('\r', "\n").into();
    }
    // Ruby writes the position and the message separately, and Passenger makes a line of each write.
    if text.contains("'\n: ") {
        text = text.replace("'\n: ", "': ").into();
    }
    if text.contains("Stack trace: #0 ") {
        let is_numbered = |rest: &str| rest.starts_with(|c: char| c.is_ascii_digit());
        text = break_before(&text, " #", is_numbered).into();
        text = break_before(&text, " Next ", |_| true).into();
    }
    for start in LINE_STARTS {
        if text.contains(start) {
            text = break_before(&text, start, |_| true).into();
        }
    }
    text
}

/// Removes a prefix such as Compose's `web-1  | ` or PM2's `0|web | `.
fn without_name(line: &str) -> Option<&str> {
    let (name, rest) = line.split_once(" |")?;
    let is_name = name.len() <= MAX_PREFIX_BYTES && !name.trim_end().contains(' ') && !name.trim_end().is_empty();
    is_name.then(|| rest.strip_prefix(' ').unwrap_or(rest))
}

/// Removes a tag such as Rails's `[REQUEST-ID] `. Unlike `[cause]`, a tag has a digit.
fn without_tag(line: &str) -> Option<&str> {
    let (tag, rest) = line.strip_prefix('[')?.split_once(']')?;
    let is_tag = tag.contains(|c: char| c.is_ascii_digit()) && !tag.contains(": ");
    rest.strip_prefix(' ')
        .or(rest.is_empty().then_some(""))
        .filter(|_| is_tag)
}

/// Returns the lines that are not blank.
pub(crate) fn lines(text: &str) -> Vec<Line<'_>> {
    let lines = text.lines().enumerate().map(|(index, line)| {
        let mut line = without_name(line).unwrap_or(line);
        while let Some(rest) = without_tag(line) {
            line = rest;
        }
        let quoted = line.trim_start().strip_prefix("| ");
        let line = quoted.unwrap_or(line);
        Line {
            index,
            indent: line.len() - line.trim_start().len(),
            is_quoted: quoted.is_some(),
            text: line.trim(),
        }
    });
    lines.filter(|line| !line.text.is_empty()).collect()
}
