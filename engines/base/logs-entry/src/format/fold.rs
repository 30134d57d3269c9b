//! Folds a statement into its shape: without comments, with `?` for each value and `...` for each list of values.

/// A longer shape is cut.
const MAX_SHAPE_BYTES: usize = 8 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    /// Double quotes enclose names, and a backslash is an escape only in `E'...'`.
    Standard,
    /// Double quotes enclose values, and a backslash is an escape.
    Mysql,
    /// JSON, or MongoDB's looser form of it.
    Document,
}

/// Returns the length of the quoted text at the start of `b`. A doubled quote does not end it.
pub(super) fn quoted_length(b: &[u8], has_escapes: bool) -> usize {
    let mut i = 1;
    while i < b.len() {
        match b[i] {
            b'\\' if has_escapes => i += 1,
            c if c == b[0] && b.get(i + 1) == Some(&c) => i += 1,
            c if c == b[0] => return i + 1,
            _ => {}
        }
        i += 1;
    }
    b.len()
}

fn is_word(c: u8) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, b'_' | b'$' | 0x80..)
}

fn number_length(b: &[u8]) -> usize {
    let is_part = |i: &usize| is_word(b[*i]) || matches!(b[i - 1..=*i], [_, b'.'] | [b'e' | b'E', b'-' | b'+']);
    1 + (1..b.len()).take_while(is_part).count()
}

/// Whether the last word of `shape` is this keyword.
fn ends_with_word(shape: &str, keyword: &str) -> bool {
    let b = shape.trim_end().as_bytes();
    let (before, last) = b.split_at(b.len().saturating_sub(keyword.len()));
    last.eq_ignore_ascii_case(keyword.as_bytes()) && !before.last().is_some_and(|c| is_word(*c))
}

/// Returns the length of the first token of `text`, and its replacement. `shape` is the result so far.
fn token(text: &str, shape: &str, dialect: Dialect) -> (usize, Option<&'static str>) {
    let (b, has_escapes) = (text.as_bytes(), dialect != Dialect::Standard);
    let through = |from: usize, end: &str| text[from..].find(end).map_or(text.len(), |at| from + at + end.len());
    let value = |length| (length, Some("?"));
    match b {
        [b'/', b'*', ..] => (through(2, "*/"), Some(" ")),
        [b'-', b'-', ..] => (through(2, "\n"), Some(" ")),
        [b'#', ..] if dialect == Dialect::Mysql => (through(1, "\n"), Some(" ")),
        [0..=b' ', ..] => (1, Some(" ")),
        [b'\'', ..] => value(quoted_length(b, has_escapes)),
        [prefix, b'\'', ..] if b"EeNnXxBb".contains(prefix) => {
            value(1 + quoted_length(&b[1..], has_escapes || prefix.eq_ignore_ascii_case(&b'e')))
        }
        [quote @ (b'"' | b'`'), rest @ ..] => {
            let length = quoted_length(b, has_escapes);
            let is_name = match dialect {
                Dialect::Standard => true,
                Dialect::Mysql => *quote == b'`',
                Dialect::Document => rest.starts_with(b"$") || text[length..].trim_start().starts_with(':'),
            };
            (length, (!is_name).then_some("?"))
        }
        [b'0'..=b'9', ..] | [b'$', b'0'..=b'9', ..] => value(number_length(b)),
        [b'-' | b'.', b'0'..=b'9', ..] if shape.trim_end().ends_with(['=', '<', '>', '(', '[', ',', ':']) => {
            value(number_length(b))
        }
        _ => {
            let word = &text[..b.iter().take_while(|c| is_word(**c)).count().max(1)];
            match word.strip_prefix('$').and_then(|tag| tag.find('$')) {
                Some(tag) if dialect == Dialect::Standard => value(through(tag + 2, &word[..tag + 2])),
                _ if word.eq_ignore_ascii_case("true") || word.eq_ignore_ascii_case("false") => value(word.len()),
                _ => (word.len(), None),
            }
        }
    }
}

/// Collapses the list that starts at `open` and ends `shape`, if its length says nothing about the statement.
fn collapse(shape: &mut String, open: usize) {
    let (before, list) = shape.split_at(open);
    let is_value = |item: &str| {
        let item = item.trim_matches([' ', '(', ')', '[', ']']);
        item.ends_with('?') && !item.contains(' ')
            || item.starts_with("?::")
            || item.starts_with("{\"$oid\"")
            || item.eq_ignore_ascii_case("null")
    };
    // In `a = VALUES(a)`, it is a function.
    let is_values = |before: &str| {
        ends_with_word(before, "values")
            && !before
                .trim_end()
                .trim_end_matches(char::is_alphabetic)
                .trim_end()
                .ends_with('=')
    };
    let earlier_rows = before.trim_end().strip_suffix(',').map(str::trim_end);
    if let Some(rows) = earlier_rows.filter(|rows| rows.strip_suffix("(...)").is_some_and(is_values)) {
        shape.truncate(rows.len());
    } else if list.starts_with('[') {
        if list.split(',').all(is_value) {
            shape.replace_range(open.., "[...]");
        }
    } else if is_values(before) || ends_with_word(before, "in") && list.split(',').all(is_value) {
        shape.replace_range(before.trim_end().len().., " (...)");
    }
}

/// Returns the shape of a statement, on one line.
pub(super) fn fold(mut text: &str, dialect: Dialect) -> String {
    /// Lists that are nested more deeply stay as they are, which bounds the work.
    const MAX_DEPTH: usize = 16;
    let (mut shape, mut opened) = (String::new(), Vec::new());
    while !text.is_empty() {
        let (length, replacement) = token(text, &shape, dialect);
        let part = replacement.unwrap_or(&text[..length]);
        text = &text[length..];
        if part == " " && (shape.is_empty() || shape.ends_with([' ', '('])) {
            continue;
        }
        if matches!(part, ")" | ",") && shape.ends_with(' ') {
            shape.pop();
        }
        shape.push_str(part);
        if matches!(part, "(" | "[") {
            opened.push(shape.len() - 1);
        } else if matches!(part, ")" | "]")
            && let Some(open) = opened.pop().filter(|_| opened.len() < MAX_DEPTH)
        {
            collapse(&mut shape, open);
        }
    }
    shape.truncate(shape.trim_end_matches([' ', ';']).floor_char_boundary(MAX_SHAPE_BYTES));
    shape
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_and_lists_are_folded() {
        for (text, shape) in [
            (
                "select  a1\n from \"T 2\" where b = -1.5e-3 and c='it''s';",
                "select a1 from \"T 2\" where b = ? and c=?",
            ),
            (
                "/* app */ select $1, 'a\\', E'\\'', $x$ ' $x$ -- end",
                "select ?, ?, ?, ?",
            ),
            (
                "where a IN(1, 2,NULL) and b in ( 'é' )",
                "where a IN (...) and b in (...)",
            ),
            (
                "where a in (select 1) and min(2) > a-1",
                "where a in (select ?) and min(?) > a-?",
            ),
            (
                "insert into t (a) values (1, now()), (2, ')') returning a",
                "insert into t (a) values (...) returning a",
            ),
            (
                "update a = VALUES(a), b = any(array[1,2])",
                "update a = VALUES(a), b = any(array[...])",
            ),
        ] {
            assert_eq!(fold(text, Dialect::Standard), shape);
        }
        assert_eq!(
            fold(r#"select `1` where a = "x\"y""#, Dialect::Mysql),
            "select `1` where a = ?"
        );
    }

    proptest::proptest! {
        #[test]
        fn any_text_is_folded(text in r#"(values|in|[ ,()\[\]'"`$\\é1e.*/#-]){0,24}"#) {
            for dialect in [Dialect::Standard, Dialect::Mysql, Dialect::Document] {
                proptest::prop_assert!(!fold(&text, dialect).starts_with(' '));
            }
        }
    }
}
