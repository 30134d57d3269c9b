//! Rewrites `DELETE` and `UPDATE` with `LIMIT` as SQLite does internally: `WHERE key IN (SELECT key … LIMIT …)`.

use std::{collections::HashMap, ops::Range};

use rusqlite::{Connection, Statement, ffi};

use super::tokens::Token;

/// The keywords that start the clauses after the table, in their order. None can be an unquoted name.
const CLAUSES: [&str; 6] = ["SET", "FROM", "WHERE", "RETURNING", "ORDER", "LIMIT"];

/// The parts of a `DELETE` or `UPDATE` with `ORDER BY` or `LIMIT`. Parameters are numbered, so the parts can be moved.
pub(super) struct LimitedWrite {
    verb: String,
    /// The statement up to and including the table's name and alias.
    head: String,
    table: String,
    /// The alias, or else the table's name.
    alias: String,
    /// `INDEXED BY name`, `NOT INDEXED` or nothing.
    index: String,
    /// The text after each keyword of [`CLAUSES`].
    clauses: [Option<String>; 6],
}

impl LimitedWrite {
    /// Returns `None` for any other statement, and for a malformed one, which SQLite then reports.
    pub(super) fn parse(sql: &str, tokens: &[Token<'_>]) -> Option<Self> {
        let is = |at: usize, words| tokens.get(at).is_some_and(|token| token.is(words));
        if !is(0, "DELETE UPDATE WITH EXPLAIN") {
            return None;
        }
        let outer = outside_parentheses(tokens)?;
        let verb = *outer.iter().find(|at| is(**at, "DELETE UPDATE INTO SELECT CREATE"))?;
        let is_update = is(verb, "UPDATE");
        let name = if is_update {
            verb + if is(verb + 1, "OR") { 3 } else { 1 }
        } else {
            (is(verb, "DELETE") && is(verb + 1, "FROM")).then_some(verb + 2)?
        };
        let table = if is(name + 1, ".") { name + 2 } else { name };
        let alias = if is(table + 1, "AS") { table + 2 } else { table };

        let mut ranges: [Option<Range<usize>>; 6] = Default::default();
        let (mut end, mut next_clause) = (tokens.len(), CLAUSES.len());
        // `IS DISTINCT FROM` is an operator.
        for &at in outer
            .iter()
            .rev()
            .filter(|at| **at > alias && !is(**at - 1, "DISTINCT"))
        {
            if let Some(clause) = CLAUSES.iter().position(|keyword| is(at, keyword)) {
                if clause >= next_clause {
                    return None;
                }
                ranges[clause] = Some(at + 1..end);
                (end, next_clause) = (at, clause);
            }
        }
        let has_valid_index = match tokens.get(alias + 1..end)? {
            [] => true,
            [not, indexed] => not.is("NOT") && indexed.is("INDEXED"),
            [indexed, by, _] => indexed.is("INDEXED") && by.is("BY"),
            _ => false,
        };
        if !has_valid_index || matches!(ranges, [.., None, None]) {
            return None;
        }
        let texts = with_numbered_parameters(sql, tokens)?;
        Some(Self {
            verb: tokens[verb].text.to_ascii_uppercase(),
            head: texts[..=alias].concat(),
            table: tokens[table].text.to_owned(),
            alias: tokens[alias].text.to_owned(),
            index: texts[alias + 1..end].concat(),
            clauses: ranges.map(|range| Some(texts[range?].concat())),
        })
    }

    pub(super) fn prepare<'a>(&self, connection: &'a Connection) -> rusqlite::Result<Statement<'a>> {
        let Self {
            verb,
            head,
            table,
            alias,
            index,
            clauses,
        } = self;
        let [set, from, condition, returning, order, Some(limit)] = clauses else {
            return Err(error(format!("ORDER BY without LIMIT on {verb}")));
        };
        let clause =
            |keyword, text: &Option<String>| String::from_iter(text.iter().map(|text| format!(" {keyword} {text}")));
        let key = Vec::from_iter(self.key(connection)?.iter().map(|column| format!("{alias}.{column}"))).join(", ");
        let condition = condition.as_deref().unwrap_or("1");
        // The condition of a join also chooses the new values, and may match a row several times.
        let (join, group) = match from {
            Some(_) => (format!("({condition}) AND "), format!(" GROUP BY {key}")),
            None => Default::default(),
        };
        let (others, order) = (clause(",", from), clause("ORDER", order));
        // Without the schema, a common table expression of the same name would replace the table.
        let rows = format!("main.{table} AS {alias} {index}{others} WHERE ({condition}){group}{order} LIMIT {limit}");
        let (set, from, returning) = (clause("SET", set), clause("FROM", from), clause("RETURNING", returning));
        connection.prepare(&format!(
            "{head}{set}{from} WHERE {join}({key}) IN (SELECT {key} FROM {rows}){returning}"
        ))
    }

    /// Returns the columns that identify a row of the table.
    fn key(&self, connection: &Connection) -> rusqlite::Result<Vec<String>> {
        let Self { verb, table, .. } = self;
        let pragma = |name: &str, text: &str, flag: &str| -> rusqlite::Result<Vec<(String, bool)>> {
            let mut statement = connection.prepare(&format!("PRAGMA main.{name}({table})"))?;
            statement
                .query_map((), |row| Ok((row.get(text)?, row.get(flag)?)))?
                .collect()
        };
        let unsupported = |cause| error(format!("{verb} with LIMIT is unsupported on {table}, {cause}"));
        let columns = pragma("table_xinfo", "name", "pk")?;
        let (kind, is_without_rowid) = pragma("table_list", "type", "wr")?.pop().unwrap_or_default();
        if kind == "view" {
            return Err(unsupported("which is a view"));
        }
        if is_without_rowid {
            let key = columns.iter().filter(|(_, is_key)| *is_key);
            return Ok(key
                .map(|(name, _)| format!("\"{}\"", name.replace('"', "\"\"")))
                .collect());
        }
        let is_free = |alias: &&str| !columns.iter().any(|(name, _)| name.eq_ignore_ascii_case(alias));
        let rowid = ["rowid", "_rowid_", "oid"].into_iter().find(is_free);
        Ok(vec![
            rowid
                .ok_or_else(|| unsupported("whose columns hide its row ID"))?
                .to_owned(),
        ])
    }
}

fn error(message: String) -> rusqlite::Error {
    rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_ERROR), Some(message))
}

/// Returns the indices of the outermost tokens, or `None` if the parentheses are unbalanced.
fn outside_parentheses(tokens: &[Token<'_>]) -> Option<Vec<usize>> {
    let (mut outer, mut depth) = (Vec::new(), 0_usize);
    for (at, token) in tokens.iter().enumerate() {
        match token.text {
            "(" => depth += 1,
            ")" => depth = depth.checked_sub(1)?,
            _ if depth == 0 => outer.push(at),
            _ => {}
        }
    }
    (depth == 0).then_some(outer)
}

/// Returns each token with the blanks and comments before it. A parameter becomes `?N`, with SQLite's number for it.
fn with_numbered_parameters(sql: &str, tokens: &[Token<'_>]) -> Option<Vec<String>> {
    let (mut names, mut highest, mut end) = (HashMap::new(), 0_usize, tokens.first()?.start);
    let mut texts = Vec::new();
    for token in tokens {
        let gap = &sql[std::mem::replace(&mut end, token.end())..token.start];
        let number = match token.text.as_bytes() {
            b"?" => highest + 1,
            [b'?', ..] => token.text[1..].parse::<u16>().ok()?.into(),
            [b':' | b'@' | b'$', _, ..] => *names.entry(token.text).or_insert(highest + 1),
            _ => {
                texts.push(format!("{gap}{}", token.text));
                continue;
            }
        };
        highest = highest.max(number);
        texts.push(format!("{gap}?{number}"));
    }
    Some(texts)
}
