//! Removes the literals and comments from SQL, which may be truncated anywhere.

const MAX_INPUT_CHARS: usize = 2048;
const LITERAL: &str = "?";

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Dialect {
    Postgres,
    MySql,
}

/// A statement without its values. Executions that differ only in those are equal.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Statement(String);

pub(super) fn is_word(it: char) -> bool {
    it.is_ascii_alphanumeric() || matches!(it, '_' | '$') || !it.is_ascii()
}

impl Statement {
    pub(super) fn new(sql: &str, dialect: Dialect) -> Self {
        let mut rest = sql
            .char_indices()
            .nth(MAX_INPUT_CHARS)
            .map_or(sql, |(end, _)| &sql[..end]);
        let mut text = String::new();
        while !rest.is_empty() {
            let Some((shown, after)) = next_token(rest, dialect) else {
                text.push('…');
                break;
            };
            rest = after;
            if shown == LITERAL && text.trim_end().ends_with("?,") {
                text.truncate(text.trim_end().len() - 1);
            } else if shown != " " || !(text.is_empty() || text.ends_with(' ')) {
                text += shown;
            }
        }
        let mut statement = Self(text.trim_end_matches([' ', ';']).to_owned());
        // The value of a setting needs no quotes.
        if statement.starts_with(&["set"]) {
            statement.0 = Vec::from_iter(statement.0.split([' ', '=']).take(2)).join(" ") + " …";
        }
        statement
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn starts_with(&self, verbs: &[&str]) -> bool {
        verbs
            .iter()
            .any(|verb| self.0.split(' ').next().is_some_and(|it| it.eq_ignore_ascii_case(verb)))
    }

    /// Returns its words and punctuation in lower case, without quotes.
    pub(super) fn tokens(&self) -> Vec<String> {
        let mut spaced = String::new();
        for it in self.0.to_lowercase().chars().filter(|it| !matches!(it, '"' | '`')) {
            if is_word(it) {
                spaced.push(it)
            } else {
                spaced.extend([' ', it, ' '])
            }
        }
        spaced.split_whitespace().map(str::to_owned).collect()
    }

    /// Returns it redacted. If it is too long, it loses its select list and then its end.
    pub(super) fn display(&self, max_chars: usize) -> String {
        let mut text = qd_host_rules::quote(&self.0, usize::MAX);
        if text.len() > max_chars
            && self.starts_with(&["select"])
            && let Some(from) = text.to_ascii_lowercase().find(" from ")
        {
            text.replace_range(..from, "SELECT …");
        }
        if let Some((end, _)) = text.char_indices().nth(max_chars) {
            text.replace_range(end.., "…");
        }
        text
    }
}

/// Returns the text to show for the first token, and the rest. Returns `None` if the token's end is uncertain.
fn next_token(sql: &str, dialect: Dialect) -> Option<(&str, &str)> {
    let (first, is_mysql) = (sql.chars().next()?, dialect == Dialect::MySql);
    let rest = &sql[first.len_utf8()..];
    let is_line_comment = sql
        .strip_prefix("--")
        .is_some_and(|it| !is_mysql || it.starts_with(|it: char| it <= ' '));
    Some(match first {
        _ if is_line_comment || is_mysql && first == '#' => (
            " ",
            rest.trim_start_matches(|it| it != '\n' && (is_mysql || it != '\r')),
        ),
        '/' if rest.starts_with('*') => (" ", after_comment(&rest[1..], dialect)?),
        '\'' => (LITERAL, after_string(rest, first)?),
        '"' if is_mysql => (LITERAL, after_string(rest, first)?),
        '"' | '`' if is_mysql || first == '"' => sql.split_at(rest.find(first)? + 2),
        '$' if !rest.starts_with(|it: char| it.is_ascii_digit()) => {
            let (tag, body) = sql.split_at(rest.find('$')? + 2);
            (LITERAL, body.split_once(tag)?.1)
        }
        '$' | '0'..='9' => (
            LITERAL,
            rest.trim_start_matches(|it: char| it.is_ascii_alphanumeric() || matches!(it, '.' | '_')),
        ),
        _ if is_word(first) => sql.split_at(sql.find(|it| !is_word(it)).unwrap_or(sql.len())),
        _ if first <= ' ' => (" ", rest),
        _ => sql.split_at(1),
    })
}

fn after_string(mut rest: &str, quote: char) -> Option<&str> {
    loop {
        let (content, after) = rest.split_once(quote)?;
        // Whether a backslash escapes the quote depends on settings of the client's session.
        if content.bytes().rev().take_while(|it| *it == b'\\').count() % 2 == 1 {
            return None;
        }
        match after.strip_prefix(quote) {
            Some(more) => rest = more,
            None => return Some(after),
        }
    }
}

fn after_comment(mut rest: &str, dialect: Dialect) -> Option<&str> {
    if dialect == Dialect::MySql {
        // The server parses hints and executable comments, so a string in one can contain the terminator.
        let (content, after) = rest.split_once("*/")?;
        return (!(content.starts_with(['!', 'M', '+']) && content.contains(['\'', '"']))).then_some(after);
    }
    let mut depth = 1;
    while depth > 0 {
        let end = rest.find("*/")?;
        let nested = rest.find("/*").filter(|start| *start < end);
        depth += if nested.is_some() { 1 } else { -1 };
        rest = &rest[nested.unwrap_or(end) + 2..];
    }
    Some(rest)
}

#[cfg(test)]
mod tests {
    use super::{Dialect::*, *};

    #[test]
    fn literals_and_comments_are_removed_wherever_the_text_is_cut() {
        for (dialect, sql, expected) in [
            (
                Postgres,
                "select \"it's\" from t1\n where a = 'Z''Z' and b in (7, 7.7e7,0x7);",
                "select \"it's\" from t1 where a = ? and b in (?)",
            ),
            (
                Postgres,
                "select $$Z'$$ || $q$Z$$Z$q$, a$b, $1",
                "select ? || ?, a$b, ?",
            ),
            (Postgres, "/* Z /* Z */ Z' */ select a --Z\r, 'Z\nZ'", "select a , ?"),
            (Postgres, r"select U&'Z\\', E'Z\'Z', 'Z'", "select U&?, E…"),
            (Postgres, r"select 'Z\', 'Z'", "select …"),
            (Postgres, "set app.key=Z", "set app.key …"),
            (
                MySql,
                "select `it's`, \"Z\", x'77' # Z\nfrom t -- Z",
                "select `it's`, ?, x? from t",
            ),
            (MySql, "select 7--'Z\nZ' /* Z /* Z */ from t", "select ?--? from t"),
            (MySql, "select /*! 'Z*/Z' */ a", "select …"),
        ] {
            assert_eq!(Statement::new(sql, dialect).0, expected);
            for end in 0..sql.len() {
                assert!(
                    !Statement::new(&sql[..end], dialect).0.contains(['Z', '7']),
                    "{}",
                    &sql[..end]
                );
            }
        }
    }

    proptest::proptest! {
        #[test]
        fn any_text_is_shortened(sql in "(select | from |[-'\"`$/*#\\\\é1a?, \n]){0,40}") {
            for dialect in [Postgres, MySql] {
                assert!(Statement::new(&sql, dialect).display(20).chars().count() <= 21);
            }
        }
    }
}
