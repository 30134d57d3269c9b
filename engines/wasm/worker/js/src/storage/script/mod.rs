//! Prepares the statements of a user's SQL, in the dialect of workerd's SQLite.
//!
//! That accepts `ORDER BY` and `LIMIT` in `DELETE` and `UPDATE`. The bundled amalgamation's parser was generated without
//! them, so no compiler flag enables them. Such statements are rewritten, and all other text reaches SQLite unchanged.

mod limit;
mod tokens;

use rusqlite::{Batch, Connection, Statement, fallible_iterator::FallibleIterator};

use limit::LimitedWrite;
pub(crate) use tokens::skip_comments;
use tokens::{Token, tokenize};

/// SQL with any number of statements.
pub(crate) struct Script(Vec<Part>);

enum Part {
    /// Statements with a final NUL. Without it, SQLite copies the remaining text for each statement and applies its
    /// size limit to that.
    Plain(String),
    /// A statement to rewrite, and the byte offset of its end.
    Limited(Box<LimitedWrite>, usize),
}

impl Script {
    pub(crate) fn parse(sql: &str) -> Self {
        let plain = |text: &str| Part::Plain(format!("{text}\0"));
        let (mut parts, mut copied, mut start) = (Vec::new(), 0, 0);
        let (mut tokens, mut statement, mut is_in_trigger) = (tokenize(sql), Vec::new(), false);
        while start < sql.len() {
            statement.clear();
            let end = loop {
                match tokens.next() {
                    Some(token) if token.text == ";" => break token.end(),
                    Some(token) => statement.push(token),
                    None => break sql.len(),
                }
            };
            if is_in_trigger || starts_trigger(&statement) {
                is_in_trigger = !statement.first().is_some_and(|token| token.is("END"));
            } else if let Some(write) = LimitedWrite::parse(sql, &statement) {
                parts.extend([plain(&sql[copied..start]), Part::Limited(Box::new(write), end)]);
                copied = end;
            }
            start = end;
        }
        parts.push(plain(&sql[copied..]));
        Self(parts)
    }

    pub(crate) fn statements<'a>(&'a self, connection: &'a Connection) -> Statements<'a> {
        Statements {
            connection,
            parts: self.0.iter(),
            batch: Batch::new(connection, ""),
            rewritten_end: None,
        }
    }
}

fn starts_trigger(statement: &[Token<'_>]) -> bool {
    let mut words = statement
        .iter()
        .filter(|token| !token.is("EXPLAIN QUERY PLAN TEMP TEMPORARY"));
    ["CREATE", "TRIGGER"]
        .iter()
        .all(|word| words.next().is_some_and(|token| token.is(word)))
}

/// A cursor over the statements of a [`Script`].
pub(crate) struct Statements<'a> {
    connection: &'a Connection,
    parts: std::slice::Iter<'a, Part>,
    batch: Batch<'a, 'a>,
    /// The end of the latest statement in the original SQL, if it was rewritten.
    pub(crate) rewritten_end: Option<usize>,
}

impl<'a> Statements<'a> {
    /// Prepares the next statement against the current schema.
    pub(crate) fn prepare_next(&mut self) -> rusqlite::Result<Option<Statement<'a>>> {
        self.rewritten_end = None;
        loop {
            if let Some(statement) = self.batch.next()? {
                return Ok(Some(statement));
            }
            match self.parts.next() {
                None => return Ok(None),
                Some(Part::Plain(sql)) => self.batch = Batch::new(self.connection, sql),
                Some(Part::Limited(write, end)) => {
                    self.rewritten_end = Some(*end);
                    return write.prepare(self.connection).map(Some).map_err(without_offset);
                }
            }
        }
    }
}

/// Removes a position that refers to rewritten SQL.
fn without_offset(error: rusqlite::Error) -> rusqlite::Error {
    match error {
        rusqlite::Error::SqlInputError { error, msg, .. } => rusqlite::Error::SqliteFailure(error, Some(msg)),
        other => other,
    }
}
