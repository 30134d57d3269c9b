//! Recognises the lines of stack traces, which belong to the entry before them.

use super::crash::is_frame;
use super::frames;
use super::text::{contains, starts_with_any};

/// How the unindented lines of Java, Python, Go, Node, .NET and PHP traces start.
const STARTS: [&[u8]; 15] = [
    b"File \"",
    b"Traceback (most recent call last)",
    b"During handling of the above",
    b"The above exception was",
    b"Caused by:",
    b"Exception in thread ",
    b"Unhandled exception",
    b"--- End of ",
    b"goroutine ",
    b"created by ",
    b"[signal ",
    b"Stack trace:",
    b"PHP Stack trace:",
    b"[stacktrace]",
    b"[previous exception]",
];

/// Whether `name` is that of an exception: `ValueError`, `java.io.IOException` or `requests.exceptions.Timeout`.
fn is_exception(name: &[u8]) -> bool {
    let class = name.rsplit(|c| matches!(c, b'.' | b'\\')).next().unwrap_or(name);
    let is_qualified = class.len() < name.len() && class.iter().any(u8::is_ascii_lowercase);
    class.first().is_some_and(u8::is_ascii_uppercase)
        && (is_qualified
            || [&b"Error"[..], b"Exception", b"Interrupt"]
                .iter()
                .any(|end| class.ends_with(end)))
}

/// Splits off a leading name of a class or a function.
fn split_name(line: &[u8]) -> (&[u8], &[u8]) {
    let is_name = |c: &&u8| c.is_ascii_alphanumeric() || matches!(c, b'.' | b'$' | b'_' | b'\\' | b'/' | b'-');
    line.split_at(line.iter().take_while(is_name).count())
}

/// Whether a line starts with the name of an exception, or of any class with a namespace.
pub(super) fn starts_with_type(line: &[u8]) -> bool {
    match split_name(line) {
        ([b'A'..=b'Z', ..], [b':', b':', b'A'..=b'Z', ..]) => true,
        (name, [] | [b':', ..] | [b' ', b'(' | b'[', ..]) => is_exception(name),
        _ => false,
    }
}

/// Whether a line is an exception as Rails prints it: `ActiveRecord::RecordNotFound (message):`.
pub(super) fn is_rails_exception(line: &[u8]) -> bool {
    let name = || line.split(|c| *c == b' ').next().unwrap_or_default();
    line.ends_with(b"):") && (name().ends_with(b"Error") || line[0].is_ascii_uppercase() && contains(name(), "::"))
}

/// Whether a line is a function of Go without arguments, as zap and pkg/errors print it: `net/http.(*conn).serve`.
fn is_go_function(line: &[u8]) -> bool {
    if memchr::memchr3(b' ', b':', b'=', line).is_some() || line.ends_with(b".go") {
        return false;
    }
    let name = line.rsplit(|c| *c == b'/').next().unwrap_or(line);
    let Some(dot) = memchr::memchr(b'.', name) else {
        return false;
    };
    let is_exported = matches!(name[dot + 1..], [b'(', ..] | [b'A'..=b'Z', b'a'..=b'z', ..]);
    let has_host = starts_with_any(line, "github.com/|gitlab.com/|golang.org/|k8s.io/|sigs.k8s.io/");
    is_exported || has_host || starts_with_any(line, "main.|runtime.")
}

/// Whether a line that is not indented can only be a part of a trace of PHP, Ruby or Go.
#[inline]
pub(super) fn is_unindented_part(line: &[u8]) -> bool {
    let is_ruby_frame = |line: &[u8]| line.ends_with(b"'") && (contains(line, ":in `") || contains(line, ":in '"));
    match line {
        [b'#', b'0'..=b'9', ..] => contains(line, "): ") || contains(line, "]: ") || contains(line, " {main}"),
        [b'[', ..] => starts_with_any(line, "[stacktrace]|[previous exception]"),
        [b'a', b't', b' ', ..] => frames::is_bare(line),
        b"\"}" | b"\"} " | b"Stack trace:" => true,
        [b'N', b'e', b'x', b't', b' ', ..] => contains(line, ".php:"),
        [b'a'..=b'z', ..] => is_ruby_frame(line) || is_go_function(line),
        _ => is_ruby_frame(line),
    }
}

/// Whether a line that nothing else marks starts a stack trace. `following` is the text after it.
pub(super) fn starts_trace(line: &[u8], following: &[u8]) -> bool {
    let is_goroutine = line.starts_with(b"goroutine ") && line.ends_with(b"]:");
    let next = || following.split(|c| *c == b'\n').next().unwrap_or_default();
    is_goroutine
        || matches!(following, [b' ' | b'\t', ..]) && is_frame(next().trim_ascii_end())
        || following.starts_with(b"at ") && frames::is_bare(next())
}

/// Whether a line is empty, indented, or has the shape of a line of a stack trace.
pub(super) fn is_trace(line: &[u8]) -> bool {
    let (name, rest) = split_name(line);
    match (name, rest) {
        ([], [] | [b' ' | b'\t' | b'}' | b']' | b')', ..] | [b'#', b'0'..=b'9', ..] | b"\"}" | b"\"} ") => true,
        // A line of an XML dump.
        ([], [b'<', .., b'>']) => true,
        // A Go frame: `main.(*T).run(0x1)`.
        ([_, ..], [b'(', .., b')']) => name.contains(&b'.'),
        (_, [] | [b':', ..] | [b' ', b'(' | b'[', ..]) if is_exception(name) => true,
        _ if is_unindented_part(line) => true,
        _ => STARTS
            .iter()
            .any(|start| start[0] == line[0] && line.starts_with(start)),
    }
}
