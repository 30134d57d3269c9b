//! Token boundaries, shared by the parser and completion.
//!
//! All offsets are byte offsets on character boundaries. Scanning never fails: an unfinished token extends to the end.

pub(super) fn peek(text: &str, at: usize) -> Option<char> {
    text.get(at..).and_then(|rest| rest.chars().next())
}

/// Skips white space at `at`.
pub(super) fn space(text: &str, at: usize) -> usize {
    text.get(at..)
        .map_or(text.len(), |rest| text.len() - rest.trim_start().len())
}

/// Returns whether a filter's text may have an `OR`, and so needs parentheses before another condition is appended.
pub fn has_alternatives(text: &str) -> bool {
    text.split(|c: char| c.is_whitespace() || c == '(' || c == ')')
        .any(|word| word == "OR")
}

/// Whether a term can end at `at`: at the end, before white space or a parenthesis.
pub(super) fn boundary(text: &str, at: usize) -> bool {
    peek(text, at).is_none_or(|c| c.is_whitespace() || c == '(' || c == ')')
}

/// Returns whether `word` combines terms.
pub(super) fn is_keyword(word: &str) -> bool {
    matches!(word, "AND" | "OR" | "NOT")
}

/// Returns whether a backslash escapes `c`.
pub(super) fn escapable(c: char) -> bool {
    c.is_ascii_punctuation() || c.is_whitespace()
}

/// The end of the run of text that starts at `at`: up to white space or a parenthesis that the run did not open.
pub(super) fn chunk(text: &str, at: usize) -> usize {
    let mut open = 0usize;
    let mut chars = text[at..].char_indices().peekable();
    while let Some((offset, c)) = chars.next() {
        match c {
            '\\' => {
                chars.next_if(|(_, next)| escapable(*next));
            }
            '(' => open += 1,
            ')' if open > 0 => open -= 1,
            c if c == ')' || c.is_whitespace() => return at + offset,
            _ => {}
        }
    }
    text.len()
}

/// The end of the quoted text whose opening quote is at `at` (past the closing quote); `None` when it is never closed.
pub(super) fn quoted(text: &str, at: usize) -> Option<usize> {
    let mut chars = text[at..].char_indices().skip(1);
    while let Some((offset, c)) = chars.next() {
        match c {
            '\\' => {
                chars.next();
            }
            '"' => return Some(at + offset + 1),
            _ => {}
        }
    }
    None
}

/// Returns the text between the apostrophes of the term that starts at `at`, and the end of that term.
pub(super) fn in_apostrophes(text: &str, at: usize) -> Option<(&str, usize)> {
    let rest = text.get(at..)?.strip_prefix('\'')?;
    let mut lengths = rest.match_indices('\'').map(|(length, _)| length);
    let length = lengths.find(|length| boundary(rest, length + 1))?;
    Some((&rest[..length], at + length + 2))
}

/// The closing slash of the regular expression whose opening slash is at `at`, and the end of the whole, flag included.
/// The first slash that is not escaped decides: if a term cannot end there, this is a path and not an expression.
pub(super) fn regex(text: &str, at: usize) -> Option<(usize, usize)> {
    let mut chars = text[at..].char_indices().skip(1);
    while let Some((offset, c)) = chars.next() {
        match c {
            '\\' => {
                chars.next();
            }
            '/' => {
                let close = at + offset;
                let end = close + 1 + usize::from(peek(text, close + 1) == Some('i'));
                return (offset > 1 && boundary(text, end)).then_some((close, end));
            }
            _ => {}
        }
    }
    None
}

/// Returns whether `c` can start a field name.
pub(super) fn name_start(c: char) -> bool {
    c.is_alphabetic() || c == '_' || c == '@'
}

fn name_char(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | '@' | '.' | '-' | '$')
}

/// Returns the end of the name that starts at `at`; `at` itself when none does.
pub(super) fn name(text: &str, at: usize) -> usize {
    if !peek(text, at).is_some_and(name_start) {
        return at;
    }
    text[at..]
        .find(|c| !name_char(c))
        .map_or(text.len(), |length| at + length)
}

/// Returns the end of the field's name at `at` if a colon makes it one. `std::io` and `http://host` are words.
pub(super) fn field(text: &str, at: usize) -> Option<usize> {
    let end = name(text, at);
    let rest = text.get(end..)?.strip_prefix(':')?;
    (end > at && !rest.starts_with(':') && !rest.starts_with("//")).then_some(end)
}

/// Returns the comparison operator of another tool's syntax, such as the `==` of `name==value`, that starts at `at`.
pub(super) fn operator(text: &str, at: usize) -> Option<&'static str> {
    let rest = text.get(at..)?;
    ["==", "=~", "!=", "!~", "~=", "<=", ">=", "=", "<", ">"]
        .into_iter()
        .find(|sign| rest.starts_with(sign))
}

/// Returns whether `text` starts with a name and an [`operator`].
pub(super) fn is_comparison(text: &str) -> bool {
    let end = name(text, 0);
    end > 0 && operator(text, end).is_some()
}

/// The `..` of a range within the unquoted text `at..end`; not one of three dots, and not part of a path.
pub(super) fn dots(text: &str, at: usize, end: usize) -> Option<usize> {
    let bytes = text.as_bytes();
    let byte = |index: Option<usize>| {
        index
            .filter(|i| (at..end).contains(i))
            .and_then(|i| bytes.get(i))
            .copied()
    };
    let mut from = at;
    while from + 1 < end {
        match (bytes.get(from), bytes.get(from + 1)) {
            (Some(b'\\'), _) => from += 2,
            (Some(b'.'), Some(b'.')) => {
                let before = byte(from.checked_sub(1));
                let after = byte(Some(from + 2));
                if before != Some(b'/') && after != Some(b'/') && after != Some(b'.') {
                    return (end - at > 2).then_some(from);
                }
                // Past the whole run of dots.
                while byte(Some(from)) == Some(b'.') {
                    from += 1;
                }
            }
            _ => from += 1,
        }
    }
    None
}
