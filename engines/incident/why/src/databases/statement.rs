//! The statements that a database server reports, which it may have truncated anywhere.

pub(super) use qd_inspect::sql::Dialect;
use qd_inspect::sql::{EMPTY_SHAPE, fold};

const MAX_INPUT_BYTES: usize = 2048;
/// PostgreSQL cuts a statement at the last whole character before 1024 bytes, and does not mark that.
const MIN_TRUNCATED_BYTES: usize = 1020;
/// PostgreSQL reports this before the statement of an autovacuum worker.
const AUTOVACUUM_LABEL: &str = "autovacuum: ";

/// A statement without its values. Executions that differ only in those are equal.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Statement(String);

pub(super) fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | '$') || !c.is_ascii()
}

/// Returns the words and punctuation of SQL in lower case, without the quotes of names.
pub(super) fn tokens(sql: &str) -> Vec<String> {
    let mut spaced = String::new();
    for c in sql.to_lowercase().chars().filter(|c| !matches!(c, '"' | '`')) {
        if is_word(c) {
            spaced.push(c)
        } else {
            spaced.extend([' ', c, ' '])
        }
    }
    spaced.split_whitespace().map(str::to_owned).collect()
}

impl Statement {
    pub(super) fn new(sql: &str, dialect: Dialect) -> Self {
        let (label, sql) = match sql.strip_prefix(AUTOVACUUM_LABEL) {
            Some(statement) => (AUTOVACUUM_LABEL, statement),
            None => ("", sql),
        };
        let start = &sql[..sql.floor_char_boundary(MAX_INPUT_BYTES)];
        let shape = fold(start.as_bytes(), dialect, sql.len() >= MIN_TRUNCATED_BYTES);
        if shape == EMPTY_SHAPE {
            return Self::default();
        }
        let mut statement = Self(format!("{label}{shape}"));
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

    pub(super) fn tokens(&self) -> Vec<String> {
        tokens(&self.0)
    }

    /// Returns it redacted. If it is too long, it loses its select list and then its end.
    pub(super) fn display(&self, max_chars: usize) -> String {
        let mut text = qd_watch_rules::quote(&self.0, usize::MAX);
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

#[cfg(test)]
mod tests {
    use super::{Dialect::*, *};

    #[test]
    fn literals_and_comments_are_removed_wherever_the_text_is_cut() {
        for (dialect, sql, expected) in [
            (
                Postgres,
                "select \"a b\" from t1\n where a = 'Z''Z' and b in (7, 7.7e7,0x7);",
                "select \"a b\" from t1 where a = ? and b in (?)",
            ),
            (
                Postgres,
                "select $$Z'$$ || $q$Z$$Z$q$, a$b, $1",
                "select ? || ?, a$b, ?",
            ),
            (Postgres, "/* Z /* Z */ Z' */ select a --Z\r, 'Z\nZ'", "select a, ?"),
            (Postgres, r"select U&'Z\\', E'Z\'Z', 'Z'", "select U& …"),
            (Postgres, r"select 'Z\', 'Z'", "select …"),
            (Postgres, "select \"it's\", 'Z'", "select …"),
            (Postgres, "set app.key=Z", "set app.key …"),
            (Postgres, "alter role Z password Z", "alter role ? password ?"),
            (Postgres, "autovacuum: VACUUM public.t", "autovacuum: VACUUM public.t"),
            (Postgres, " ", ""),
            (
                Mysql,
                "select `a b`, \"Z\", x'77' # Z\nfrom t -- Z",
                "select `a b`, ? from t",
            ),
            (Mysql, "select 7--'Z\nZ' /* Z /* Z */ from t", "select …"),
            (Mysql, "select /*! 'Z*/Z' */ a", "select …"),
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
            for dialect in [Postgres, Mysql] {
                assert!(Statement::new(&sql, dialect).display(20).chars().count() <= 21);
            }
        }
    }
}
