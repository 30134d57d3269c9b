//! Removes the values of rows from the statements and database errors that logs quote, and the IDs of PHP sessions.

use std::sync::LazyLock;

use regex::{Captures, Regex};

use super::shape::quoted_length;

const STATEMENT: &str = r"(?i)\b(?:statement:|parameters:|select\b.*\bfrom\b|insert into|update \S+ set|delete from).*";
const ROW_VALUE: &str = r#"(Key \(.*?\)=|Failing row contains )\(.*\)|(Duplicate entry )'.*?'\B|(invalid input \w+ for [^:]*: )".*"|(/sess_)[\w,-]{16,}"#;

static PATTERNS: LazyLock<[Option<Regex>; 2]> =
    LazyLock::new(|| [STATEMENT, ROW_VALUE].map(|pattern| Regex::new(pattern).ok()));

/// Returns a message without the strings of the statement that it quotes, and without the values in a database's error.
///
/// The end of a statement in prose is unknown, so words and numbers stay.
#[must_use]
pub fn mask_message(text: &str) -> String {
    let [Some(statement), Some(value)] = &*PATTERNS else {
        return text.to_owned();
    };
    let masked = statement.replace(text, |found: &Captures<'_>| {
        let is_quoted = found.get(0).is_some_and(|whole| text[..whole.start()].ends_with('\''));
        let end = closing_quote(&found[0]).filter(|_| is_quoted).unwrap_or(found[0].len());
        let (sql, reason) = found[0].split_at(end);
        match reason.strip_prefix('\'') {
            Some(reason) => format!("{}'{}", without_strings(sql), without_strings(reason)),
            None => without_strings(sql),
        }
    });
    value.replace_all(&masked, "$1$2$3$4?").into_owned()
}

/// Returns the offset of the quotation mark that ends a statement before its error, as in `'select 1 from t': no table`.
fn closing_quote(text: &str) -> Option<usize> {
    let end = text.rfind("': ")?;
    let sql = &text[..end];
    // After an escape it is unknown which marks are paired.
    (sql.matches('\'').count().is_multiple_of(2) && !sql.contains('\\')).then_some(end)
}

/// Replaces each string with `?`. One whose end is uncertain takes the rest of the text.
fn without_strings(mut rest: &str) -> String {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    let mut masked = String::new();
    while let Some(start) = rest.find('\'') {
        let before = &rest[..start];
        masked.push_str(before);
        // After a word it is an apostrophe, unless that word is a prefix as in `E'a'`.
        let word = &before[before.trim_end_matches(is_word).len()..];
        let length = if matches!(word, "" | "E" | "e" | "N" | "n" | "X" | "x" | "B" | "b") {
            masked.push('?');
            quoted_length(&rest.as_bytes()[start..]).unwrap_or(rest.len() - start)
        } else {
            masked.push('\'');
            1
        };
        rest = &rest[start + length..];
    }
    masked + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_masked_and_names_stay() {
        for (line, expected) in [
            (
                "duration: 9 ms statement: select 'a''b', 'c",
                "duration: 9 ms statement: select ?, ?",
            ),
            (
                "Unknown column 'a' [SQL: insert into t values ('b')]",
                "Unknown column 'a' [SQL: insert into t values (?)]",
            ),
            (
                "select a from t: can't cast E'b', 'c\\'d' 'e'",
                "select a from t: can't cast E?, ?",
            ),
            (
                "cannot compile 'select a from t where b in ('c')': no such column: a",
                "cannot compile 'select a from t where b in (?)': no such column: a",
            ),
            ("'select a from t where b = 'c': d", "'select a from t where b = ?: d"),
            ("open(/tmp/sess_0123456789abcdefgh) failed", "open(/tmp/sess_?) failed"),
            ("Key (email)=(a@b) already exists", "Key (email)=? already exists"),
            (
                "Duplicate entry 'o'a' for key 'name'",
                "Duplicate entry ? for key 'name'",
            ),
            (
                "invalid input syntax for type uuid: \"a\"",
                "invalid input syntax for type uuid: ?",
            ),
            (
                "SELECT command denied to user 'app'",
                "SELECT command denied to user 'app'",
            ),
        ] {
            assert_eq!(mask_message(line), expected);
        }
    }
}
