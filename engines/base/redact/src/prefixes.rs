//! Lines that a tool has prefixed with their origin, such as grep's `PATH:LINE:` or pdsh's `HOST: `.
//!
//! Many rules depend on the start or the indentation of a line, so such lines are scanned again without their prefixes.

use crate::{
    Span, clip, continuations, merge,
    scan::{self, Text, is_blank, is_one_of, is_quote, is_word},
};

/// Maximum length of all prefixes of a line, in bytes.
pub(crate) const MAX_PREFIX: usize = 512;
/// Maximum number of prefixes of a line: `HOST: PATH:LINE:+` has three.
const MAX_NESTING: usize = 3;

/// Adds the secrets of each run of prefixed lines.
pub(crate) fn find(text: Text<'_>, found: &mut Vec<Span>) {
    let (mut contents, mut previous) = (Vec::new(), 0..0);
    let mut lines = text.lines(0).peekable();
    while let Some(line) = lines.next() {
        let neighbours = [text.get(&previous), text.get(lines.peek().unwrap_or(&(0..0)))];
        match prefix_len(Text(text.get(&line)).until(MAX_PREFIX), neighbours) {
            0 => scan_contents(text, &mut contents, found),
            len => contents.push(line.start + len..line.end),
        }
        previous = line;
    }
    scan_contents(text, &mut contents, found);
}

/// Scans the spans as the lines of one text, and clears them.
fn scan_contents(text: Text<'_>, contents: &mut Vec<Span>, found: &mut Vec<Span>) {
    if contents.is_empty() {
        return;
    }
    let joined = Vec::from_iter(contents.iter().map(|line| text.get(line))).join(&b'\n');
    let mut secrets = scan::find(&joined);
    continuations::find(Text(&joined), Text(&joined).lines(0), &mut secrets);
    secrets.retain(|span| !span.is_empty());
    let (secrets, mut at) = (merge(secrets), 0);
    for line in contents.drain(..) {
        found.extend(clip(&secrets, at..at + line.len()).map(|span| line.start + span.start..line.start + span.end));
        at += line.len() + 1;
    }
}

fn prefix_len(line: Text<'_>, neighbours: [&[u8]; 2]) -> usize {
    let mut len = 0;
    for _ in 0..MAX_NESTING {
        let rest = Text(line.rest(len));
        if is_diff_line(rest) {
            return len + 1;
        }
        if let Some(end) = label(rest, neighbours, len == 0) {
            len += end;
        } else if let Some(end) = line_number(rest).or_else(|| location(rest)) {
            return len + end + usize::from(rest.at(end) == b'+');
        } else {
            break;
        }
    }
    len.min(line.0.len())
}

/// Returns whether a line starts with the sign of a diff, unlike an item of a YAML list.
fn is_diff_line(line: Text<'_>) -> bool {
    line.at(0) == b'+' || line.at(0) == b'-' && (line.at(1) != b' ' || line.at(2) == b' ')
}

/// Returns the offset after the digits at `at` and the `separator` that follows them.
pub(crate) fn after_number(text: Text<'_>, at: usize, separator: u8) -> Option<usize> {
    let end = text.skip(at, |b| b.is_ascii_digit());
    (end > at && text.at(end) == separator).then_some(end + 1)
}

/// Returns the length of the number that `cat -n`, `grep -n` or `rg --column` prints.
fn line_number(line: Text<'_>) -> Option<usize> {
    after_number(line, line.skip(0, is_blank), b'\t').or_else(|| {
        let end = after_number(line, 0, b':').or_else(|| after_number(line, 0, b'-'))?;
        match after_number(line, end, line.before(end)) {
            // A time or a date has a third number.
            Some(column) => (!line.at(column).is_ascii_digit()).then_some(column),
            None => Some(end),
        }
    })
}

/// Returns the length of `HOST: `, Compose's `SERVICE | ` or kubectl's `[pod/NAME] `.
fn label(line: Text<'_>, neighbours: [&[u8]; 2], is_first: bool) -> Option<usize> {
    let end = line.skip(0, |b| is_word(b) || b"@,[]/".contains(&b));
    let (name, bar) = (line.get(&(0..end)), line.skip(end, is_blank));
    if end > 0 && bar > end && line.has(bar, "| ") {
        return Some(bar + 2);
    }
    if name.starts_with(b"[") && name.ends_with(b"]") && name.contains(&b'/') && bar > end {
        return Some(end + 1);
    }
    if !is_first || !line.has(end, ": ") || name.contains(&b'/') {
        return None;
    }
    // A plain word may be a key or start a message, unless it is repeated.
    let is_repeated = neighbours.iter().any(|other| other.starts_with(&line.0[..=end]));
    let is_host = name.iter().any(|b| b.is_ascii_digit() || *b == b'.')
        || is_repeated && !is_one_of(name, "error warning fatal info debug note");
    is_host.then_some(end + 2)
}

/// Returns the length of `[HOST:]PATH:[LINE:[COLUMN:]]`, or of `[HOST:]PATH-LINE-` before a line of context.
fn location(line: Text<'_>) -> Option<usize> {
    let word = line.until(line.skip(0, |b| b > b' ' && b != b'=' && !is_quote(b)));
    let field = |start| start..word.skip(start, |b| b != b':');
    let has = |span: &Span, byte| word.get(span).contains(&byte);
    let is_name = |span: &Span| word.get(span).iter().any(u8::is_ascii_lowercase) || has(span, b'/');
    let after_line = |path: &Span| after_number(word, path.end + 1, b':');
    let first = field(if word.has(0, "ssh://") { "ssh://".len() } else { 0 });
    let second = field(first.end + 1);
    let has_host = !has(&first, b'/') && (has(&second, b'/') || is_name(&second) && after_line(&second).is_some());
    let path =
        Some(if has_host { second } else { first }).filter(|path| is_name(path) && !word.has(path.start, "//"))?;
    let end = if let Some(end) = after_line(&path) {
        after_number(word, end, b':').unwrap_or(end)
    } else {
        let position = |byte| memchr::memchr(byte, word.get(&path));
        let name = path.start + position(b'/').or_else(|| position(b'.'))?;
        let number_from = |start| {
            (start..path.end)
                .filter(|at| word.at(*at) == b'-')
                .find_map(|at| after_number(word, at + 1, b'-'))
        };
        // A directory may have such a number too, so one after the extension is preferred.
        let context = number_from(word.skip(name, |b| b != b'.')).or_else(|| number_from(name));
        context.or_else(|| (word.at(path.end) == b':').then_some(path.end + 1))?
    };
    // Compilers and loggers put one blank before their message.
    (line.at(end) != b' ' || line.at(end + 1) == b' ').then_some(end)
}
