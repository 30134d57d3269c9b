//! The statements that a database server reports, which it may have truncated anywhere.

use std::{collections::HashMap, sync::Arc};

pub use qd_inspect::sql::Dialect;
use qd_inspect::sql::{EMPTY_SHAPE, fold};
use serde::{Deserialize, Serialize};

const MAX_INPUT_BYTES: usize = 2048;
/// PostgreSQL cuts a statement at the last whole character before 1024 bytes, and does not mark that.
const MIN_TRUNCATED_BYTES: usize = 1020;
/// PostgreSQL reports this before the statement of an autovacuum worker.
const AUTOVACUUM_LABEL: &str = "autovacuum: ";
const MAINTENANCE_VERBS: [&str; 9] = [
    "autovacuum:",
    "vacuum",
    "analyze",
    "copy",
    "create",
    "alter",
    "reindex",
    "refresh",
    "optimize",
];
/// The words that may stand between a keyword and its table.
const TABLE_MODIFIERS: [&str; 7] = ["table", "tables", "only", "if", "exists", "low_priority", "ignore"];
/// The words after which a comma no longer separates tables.
const TABLE_LIST_ENDS: [&str; 14] = [
    "(",
    "where",
    "set",
    "group",
    "order",
    "limit",
    "for",
    "returning",
    "values",
    "add",
    "alter",
    "drop",
    "modify",
    "change",
];

/// A statement without its values. Executions that differ only in those are equal.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Statement(Arc<str>);

pub(crate) fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | '$') || !c.is_ascii()
}

/// Returns the words and punctuation of SQL in lower case, without the quotes of names.
pub(crate) fn tokens(sql: &str) -> Vec<String> {
    split(&sql.to_lowercase())
}

fn split(sql: &str) -> Vec<String> {
    let mut spaced = String::new();
    for c in sql.chars().filter(|c| !matches!(c, '"' | '`')) {
        if is_word(c) {
            spaced.push(c)
        } else {
            spaced.extend([' ', c, ' '])
        }
    }
    spaced.split_whitespace().map(str::to_owned).collect()
}

impl Statement {
    /// Removes the literals and comments from a statement's text.
    pub fn new(sql: &str, dialect: Dialect) -> Self {
        let (label, sql) = match sql.strip_prefix(AUTOVACUUM_LABEL) {
            Some(statement) => (AUTOVACUUM_LABEL, statement),
            None => ("", sql),
        };
        let start = &sql[..sql.floor_char_boundary(MAX_INPUT_BYTES)];
        let shape = fold(start.as_bytes(), dialect, sql.len() >= MIN_TRUNCATED_BYTES);
        if shape == EMPTY_SHAPE {
            return Self::default();
        }
        let statement = Self(format!("{label}{shape}").into());
        // The value of a setting needs no quotes.
        if statement.starts_with(&["set"]) {
            let name = Vec::from_iter(statement.0.split([' ', '=']).take(2)).join(" ");
            return Self(format!("{name} …").into());
        }
        statement
    }

    /// Returns the text. Unlike [`Self::display`], it is neither redacted nor free of control characters.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns whether there is no statement.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether its first word is one of `verbs`, in any case.
    pub fn starts_with(&self, verbs: &[&str]) -> bool {
        let first = self.0.split(' ').next().unwrap_or_default();
        verbs.iter().any(|verb| first.eq_ignore_ascii_case(verb))
    }

    /// Returns whether it is a vacuum, a bulk copy or a change of the schema, which may take long by design.
    pub(crate) fn is_maintenance(&self) -> bool {
        self.starts_with(&MAINTENANCE_VERBS)
    }

    pub(crate) fn tokens(&self) -> Vec<String> {
        tokens(&self.0)
    }

    /// Returns the table that it uses, without the schema, if it clearly names just one.
    pub(crate) fn only_table(&self) -> Option<String> {
        // A quoted name with a space or a dot would be split, and the end of a cut statement is unknown.
        let mut quoted_names = self.0.split(['"', '`']).skip(1).step_by(2);
        if self.0.ends_with('…') || !quoted_names.all(|name| name.chars().all(is_word)) {
            return None;
        }
        let words = split(&self.0);
        let is_one_of = |index: usize, list: &[&str]| {
            let word = words.get(index).map_or("", String::as_str);
            list.iter().any(|entry| entry.eq_ignore_ascii_case(word))
        };
        let introduces_table = |index: usize| match index {
            0 => is_one_of(0, &["update", "truncate", "lock", "table", "copy"]),
            _ if is_one_of(index, &["table"]) => is_one_of(index - 1, &["alter", "drop", "optimize"]),
            _ if is_one_of(index, &["on"]) => is_one_of(0, &["create"]),
            _ if is_one_of(index, &["using"]) => is_one_of(0, &["delete", "merge"]),
            _ => is_one_of(index, &["from", "join", "into", "references"]),
        };
        let [keyword] = Vec::from_iter((0..words.len()).filter(|index| introduces_table(*index)))[..] else {
            return None;
        };
        let mut name = (keyword + 1..words.len()).find(|index| !is_one_of(*index, &TABLE_MODIFIERS))?;
        while is_one_of(name + 1, &["."]) {
            name += 2;
        }
        let is_function = is_one_of(keyword, &["from"]) && is_one_of(name + 1, &["("]);
        let mut rest = (name + 1..words.len()).take_while(|index| !is_one_of(*index, &TABLE_LIST_ENDS));
        let is_list = rest.any(|index| is_one_of(index, &[","]));
        let is_table = !is_function && !is_list;
        words
            .get(name)
            .filter(|word| is_table && word.chars().all(is_word))
            .cloned()
    }

    /// Returns it redacted. If it is too long, it loses its select list and then its end.
    pub fn display(&self, max_chars: usize) -> String {
        let mut text = qd_services::quotes::quote(&self.0, usize::MAX);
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

/// A cache of folded statements by their text. It keeps only those of the last two samples.
#[derive(Debug, Default)]
pub(crate) struct StatementCache {
    current: HashMap<Box<str>, Statement>,
    previous: HashMap<Box<str>, Statement>,
}

impl StatementCache {
    /// Drops the statements that the sample before this one did not use.
    pub(crate) fn start_sample(&mut self) {
        std::mem::swap(&mut self.current, &mut self.previous);
        self.current.clear();
    }

    pub(crate) fn fold(&mut self, sql: &str, dialect: Dialect) -> Statement {
        if let Some(statement) = self.current.get(sql) {
            return statement.clone();
        }
        let known = self.previous.remove_entry(sql);
        let (text, statement) = known.unwrap_or_else(|| (sql.into(), Statement::new(sql, dialect)));
        self.current.insert(text, statement.clone());
        statement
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
            assert_eq!(Statement::new(sql, dialect).as_str(), expected);
            for end in 0..sql.len() {
                assert!(
                    !Statement::new(&sql[..end], dialect).0.contains(['Z', '7']),
                    "{}",
                    &sql[..end]
                );
            }
        }
    }

    #[test]
    fn table_is_named_only_if_there_is_no_other() {
        for (sql, expected) in [
            (
                "select id, total from orders where id in (1, 2) for update",
                Some("orders"),
            ),
            ("UPDATE ONLY shop.\"Orders\" SET a = 1, b = 2", Some("Orders")),
            (
                "insert into orders (a, b) values (1, 2) on conflict do nothing",
                Some("orders"),
            ),
            ("alter table if exists orders add a int, add b int", Some("orders")),
            ("create index by_a on orders using btree (a)", Some("orders")),
            ("lock table orders in share mode", Some("orders")),
            ("select 1 from orders o, items i", None),
            ("select 1 from orders join items using (id)", None),
            ("delete from orders using items where a = b", None),
            ("update orders set a = (select 1 from items)", None),
            ("alter table orders add foreign key (a) references items", None),
            ("select * from restock(1)", None),
            ("select 1 from \"old orders\"", None),
            ("select pg_advisory_lock(1)", None),
        ] {
            assert_eq!(Statement::new(sql, Postgres).only_table().as_deref(), expected, "{sql}");
        }
    }

    #[test]
    fn cache_keeps_only_statements_that_are_in_use() {
        let mut cache = StatementCache::default();
        let first = cache.fold("select 1", Postgres);
        for value in 0..10 {
            cache.start_sample();
            assert!(Arc::ptr_eq(&cache.fold("select 1", Postgres).0, &first.0));
            assert_eq!(cache.fold(&format!("select {value}0"), Postgres), first);
        }
        assert_eq!(cache.current.len() + cache.previous.len(), 3);
    }

    proptest::proptest! {
        #[test]
        fn any_text_is_shortened(sql in "(select | from |[-'\"`$/*#\\\\é1a?, \n]){0,40}") {
            for dialect in [Postgres, Mysql] {
                let statement = Statement::new(&sql, dialect);
                assert!(statement.display(20).chars().count() <= 21);
                assert!(statement.only_table().is_none_or(|name| !name.is_empty()));
            }
        }
    }
}
