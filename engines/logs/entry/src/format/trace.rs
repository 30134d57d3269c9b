//! Recognises the lines of stack traces, which belong to the entry before them.

use super::crash::is_frame;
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

/// Removes the tag that Rails puts before each line of a request: `[REQUEST-ID] `.
fn without_request_id(line: &[u8]) -> &[u8] {
    const UUID_BYTES: usize = 36;
    match line.split_at_checked(UUID_BYTES + 1) {
        Some(([b'[', id @ ..], [b']', rest @ ..])) if id.iter().all(|c| c.is_ascii_hexdigit() || *c == b'-') => {
            rest.trim_ascii()
        }
        _ => line,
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
        [b'[', ..] => {
            let text = without_request_id(line);
            let is_rails = text.is_empty() || is_ruby_frame(text) || is_rails_exception(text);
            is_rails || starts_with_any(line, "[stacktrace]|[previous exception]")
        }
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
    is_goroutine || matches!(following, [b' ' | b'\t', ..]) && is_frame(next().trim_ascii_end())
}

/// Whether a line is empty, indented, or has the shape of a line of a stack trace.
pub(super) fn is_trace(line: &[u8]) -> bool {
    let is_name = |c: &&u8| c.is_ascii_alphanumeric() || matches!(c, b'.' | b'$' | b'_' | b'\\' | b'/' | b'-');
    let (name, rest) = line.split_at(line.iter().take_while(is_name).count());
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
