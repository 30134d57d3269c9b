//! Tests whether a slow statement reads a whole table, from the statistics and the catalog.

use qd_diagnosis::{Rule, Strength, list, text};

use super::Fault;
use crate::{
    reader::Table,
    row::quoted,
    statement::{Dialect, Statement, is_word, tokens},
};

/// A smaller table is read in a few milliseconds.
pub(super) const MIN_ROWS: f64 = 20_000.0;
/// The words before a parenthesis that are no function.
const KEYWORDS: [&str; 14] = [
    "and", "or", "not", "by", "in", "any", "all", "like", "ilike", "between", "case", "when", "then", "else",
];
/// The words that start a clause.
const CLAUSES: [&str; 8] = ["where", "on", "order", "group", "select", "join", "returning", "set"];

/// More rows than this are not read by our own statements, each of which reads at most a few hundred.
const MIN_SCAN_PROGRESS: f64 = 2000.0;

impl Table {
    pub(super) fn is_used_by(&self, statement: &Statement) -> bool {
        let name = self.catalog.text("name").to_lowercase();
        statement
            .tokens()
            .windows(2)
            .any(|it| it[1] == name && ["from", "join", "update", "only", ".", ","].contains(&&*it[0]))
    }

    /// Returns its columns in the clauses that start with `keyword`, each with the functions that are applied to it.
    fn keys(&self, tokens: &[String], keyword: &str) -> Vec<String> {
        let (mut keys, mut is_inside) = (Vec::new(), false);
        for (index, token) in tokens.iter().enumerate() {
            if CLAUSES.contains(&token.as_str()) {
                is_inside = token == keyword;
            } else if is_inside
                && tokens.get(index + 1).is_none_or(|it| it != "(" && it != ".")
                && self.has_column(token)
            {
                let key = outermost_call(tokens, index).map_or_else(|| token.clone(), expression);
                if !keys.contains(&key) {
                    keys.push(key);
                }
            }
        }
        keys
    }

    fn has_column(&self, name: &str) -> bool {
        self.catalog.text("fields").lines().any(|it| it.to_lowercase() == name)
    }

    /// Returns whether an index of a kind may start with a key. `*` stands for an unknown expression.
    fn has_index(&self, kind: &str, key: &str) -> bool {
        self.catalog.text(kind).lines().any(|index| {
            let tokens = tokens(index);
            index == "*"
                || key
                    .split(|it| !is_word(it))
                    .filter(|word| word.starts_with(|it: char| it != '$' && !it.is_ascii_digit()))
                    .all(|word| tokens.iter().any(|it| it == word))
        })
    }

    fn scan(&self, statement: &Statement, dialect: Dialect) -> Option<Fault> {
        let (name, rows, tokens) = (
            self.catalog.quoted("name"),
            self.catalog.number("live"),
            statement.tokens(),
        );
        let clauses = ["where", "on", "order"].map(|it| self.keys(&tokens, it));
        let keys = clauses.iter().find(|it| !it.is_empty()).cloned().unwrap_or_default();
        let lacks_index = !keys.is_empty() && !keys.iter().any(|it| self.has_index("indexed", it));
        let is_join = tokens.iter().filter(|it| *it == "join" || *it == "from").count() > 1;
        let is_measured = self.scanned >= rows / 2.0 && (dialect == Dialect::Postgres || lacks_index || !is_join);
        // PostgreSQL counts a scan only after its transaction, so earlier ones have to do for a long statement.
        let was_scanned = self.catalog.number("scanned") >= rows;
        // On a large table or a busy machine, a scan gets through only a part of the rows during the observation.
        let is_under_way = dialect == Dialect::Mysql && self.scanned >= MIN_SCAN_PROGRESS;
        let is_inferred = lacks_index && !is_join && (was_scanned || is_under_way);
        let (strength, note) = if is_measured {
            (
                Strength::Confirmed,
                text!(
                    "Sequential scans read {} rows meanwhile, and {} has about {}.",
                    self.scanned,
                    &name,
                    rows
                ),
            )
        } else if is_inferred {
            (
                Strength::Likely,
                text!(
                    "Inferred from the indexes and the sequential scans of {}, which has about {} rows.",
                    &name,
                    rows
                ),
            )
        } else {
            return None;
        };
        let columns = list(keys.iter().map(|it| quoted(it)));
        let (detail, advice) = if !lacks_index {
            (text!(" ({} rows)", rows), text!("see why it uses no index"))
        } else if let Some(key) = keys.iter().find(|it| self.has_index("invalid", it)) {
            (
                text!(", whose index on {} is invalid", quoted(key)),
                text!("rebuild the index with REINDEX"),
            )
        } else {
            (
                text!(", which has no index on {}", &columns),
                text!("consider an index on {} ({})", &name, columns),
            )
        };
        Some(
            Fault::delay(
                Rule::DbTableScan,
                strength,
                text!("{subject} scans the whole table {}{}", name, detail),
            )
            .with_note(note)
            .with_advice(text!("Next: run EXPLAIN on that statement, and {}.", advice)),
        )
    }
}

/// Returns the outermost function call around a token, within its clause. A call that is cut off does not count.
fn outermost_call(tokens: &[String], index: usize) -> Option<&[String]> {
    let clause = tokens[..index].iter().rposition(|it| CLAUSES.contains(&it.as_str()))?;
    let is_function = |name: &str| name.starts_with(char::is_alphabetic) && !KEYWORDS.contains(&name);
    (clause + 1..index)
        .filter(|&start| is_function(&tokens[start]) && tokens[start + 1] == "(")
        .find_map(|start| {
            let mut depth = 0;
            let end = (start + 1..tokens.len()).find(|&it| {
                depth += i32::from(tokens[it] == "(") - i32::from(tokens[it] == ")");
                depth == 0
            })?;
            (end > index).then(|| &tokens[start..=end])
        })
}

/// Joins tokens as an index's definition has them: without the names of tables.
fn expression(tokens: &[String]) -> String {
    let is_operand = |it| is_word(it) || it == '?';
    let mut text = String::new();
    for (index, token) in tokens.iter().enumerate() {
        if token == "." || tokens.get(index + 1).is_some_and(|it| it == ".") {
            continue;
        }
        if text.ends_with(',') || text.ends_with(|it| is_operand(it) || it == ')') && token.starts_with(is_operand) {
            text.push(' ');
        }
        text += token;
    }
    text
}

/// Returns the fault for the largest table that the statement scans.
pub(super) fn scan(tables: &[Table], statement: &Statement, dialect: Dialect) -> Option<Fault> {
    let large = tables
        .iter()
        .filter(|it| it.catalog.number("live") >= MIN_ROWS && it.is_used_by(statement));
    let scans = large.filter_map(|it| Some((it.scan(statement, dialect)?, it.catalog.number("live") as u64)));
    scans
        .max_by_key(|(fault, rows)| (fault.strength, *rows))
        .map(|(fault, _)| fault)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{row::Row, verdict::tests::headlines};

    #[test]
    fn a_scan_that_outlasts_the_observation_is_inferred_from_its_progress() {
        let statement = Statement::new("select id from users where city = 'a'", Dialect::Mysql);
        for (scanned, expected) in [(600.0, 0), (9000.0, 1)] {
            let catalog = Row::parse("name=users|live=90000|fields=id\ncity|indexed=id", '|');
            let tables = [Table { catalog, scanned }];
            let found = headlines(scan(&tables, &statement, Dialect::Mysql));
            assert_eq!(
                found,
                ["Likely Delay: db scans the whole table users, which has no index on city"][..expected]
            );
        }
    }

    #[test]
    fn scan_is_tested_against_statistics_and_indexes() {
        let catalog =
            "name=users|live=90000|fields=id\nmail\ncity\nage|indexed=id\nmail\nupper(city::text)|invalid=age";
        for (sql, scanned, detail) in [
            (
                "select id from users u where (lower(u.\"mail\") = 'a') order by id",
                1e6,
                Some(", which has no index on lower(mail)"),
            ),
            (
                "select id from users where upper(city) like '%a'",
                1e6,
                Some(" (90000 rows)"),
            ),
            (
                "select id from users u where lower(trim(u.mail)) = 'a'",
                1e6,
                Some(", which has no index on lower(trim(mail))"),
            ),
            (
                "select id from users where (concat('a', mail, city)) = 'b'",
                1e6,
                Some(", which has no index on concat(?, mail, city)"),
            ),
            (
                "select id from users where cast(id as text) = '1'",
                1e6,
                Some(", which has no index on cast(id as text)"),
            ),
            (
                "select id from users where lower('A') = mail",
                1e6,
                Some(" (90000 rows)"),
            ),
            (
                "delete from public.users where age = 1",
                1e6,
                Some(", whose index on age is invalid"),
            ),
            ("select id from users where age = 1", 0.0, None),
            ("select users from teams where age = 1", 1e6, None),
        ] {
            let (tables, dialect) = (
                [Table {
                    catalog: Row::parse(catalog, '|'),
                    scanned,
                }],
                Dialect::Postgres,
            );
            let found = headlines(scan(&tables, &Statement::new(sql, dialect), dialect));
            assert_eq!(
                found,
                Vec::from_iter(detail.map(|it| format!("Confirmed Delay: db scans the whole table users{it}")))
            );
        }
    }
}
