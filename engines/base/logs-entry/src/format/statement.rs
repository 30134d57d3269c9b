//! Finds the statement in an entry of a database or of an application's database library.

use std::time::Duration;

use qd_core::Unit;

use super::fields::{FieldValue, Parsed};
use super::fold::{Dialect, fold};
use super::{phrase, postgres};

/// The length of the text that may precede a library's statement.
const MAX_PREFIX_BYTES: usize = 512;
/// The members of a MongoDB command that make its shape.
const MONGODB_CLAUSES: [&str; 6] = ["filter", "query", "q", "pipeline", "sort", "key"];

/// A statement, folded by shape.
pub(crate) struct Statement {
    pub shape: String,
    /// Whether the entry reports the statement itself, rather than an error or a wait during it.
    pub is_subject: bool,
}

impl Statement {
    pub(super) fn subject(text: &str, dialect: Dialect) -> Statement {
        Statement {
            shape: fold(text, dialect),
            is_subject: true,
        }
    }

    pub(super) fn context(text: &str) -> Statement {
        Statement {
            shape: fold(text, Dialect::Standard),
            is_subject: false,
        }
    }
}

fn is_sql(text: &str) -> bool {
    let Some(verb) = text.as_bytes().first_chunk::<7>() else {
        return false;
    };
    match verb {
        b"SELECT " | b"INSERT " | b"UPDATE " => true,
        b"DELETE " => text.contains("FROM "),
        b"select " | b"delete " => text.contains(" from "),
        b"insert " => text.contains(" into "),
        b"update " => text.contains(" set "),
        _ => matches!(verb, [b'W', b'I', b'T', b'H', b' ', ..]) && text.contains(" AS "),
    }
}

/// Returns where the SQL starts in a line of ClickHouse, Active Record, Django, GORM, Hibernate or the like.
fn library_start(line: &str) -> Option<usize> {
    let head = &line.as_bytes()[..line.len().min(MAX_PREFIX_BYTES)];
    let mut starts = memchr::memchr3_iter(b')', b']', b':', head).map(|at| line[at + 1..].trim_ascii_start());
    let sql = starts.find(|rest| is_sql(rest))?;
    let prefix = &line[..line.len() - sql.len()];
    let is_logged = ["Hibernate:", "executeQuery: (", "Executing ("]
        .iter()
        .any(|marker| prefix.contains(marker))
        || sql.contains("; args=")
        || phrase::duration(prefix, &|| true).is_some();
    is_logged.then_some(prefix.len())
}

/// Returns where a line's statement starts.
pub(super) fn start(line: &str) -> Option<usize> {
    postgres::statement_start(line).or_else(|| library_start(line))
}

/// Returns the time that ends an operation's line in the text log of MongoDB before 4.4.
pub(super) fn mongodb_duration(line: &str) -> Option<Duration> {
    let (rest, number) = line.trim_end().strip_suffix("ms")?.rsplit_once(' ')?;
    phrase::scaled(number, Unit::MILLIS).filter(|_| rest.contains(" [conn"))
}

fn mongodb_text(line: &str) -> Option<Statement> {
    mongodb_duration(line)?;
    let (_, operation) = line.split_once(" [conn")?.1.split_once("] ")?;
    let (mut statement, mut depth) = (Statement::subject(operation, Dialect::Document), 0);
    let end = statement.shape.find(|c| {
        depth += i32::from(c == '{') - i32::from(c == '}');
        c == '}' && depth == 0
    })?;
    statement.shape.truncate(end + 1);
    Some(statement)
}

/// Returns the statement in an entry's text.
pub(super) fn from_text(first: &str, later_lines: &dyn Fn() -> String) -> Option<Statement> {
    postgres::statement(first, later_lines)
        .or_else(|| mongodb_text(first))
        .or_else(|| {
            let sql = &first[library_start(first)?..];
            let parameters = [" [[", "; args=", " (stage: "]
                .iter()
                .filter_map(|marker| sql.rfind(marker))
                .min();
            let dialect = if sql.contains('`') {
                Dialect::Mysql
            } else {
                Dialect::Standard
            };
            Some(Statement::subject(&sql[..parameters.unwrap_or(sql.len())], dialect))
        })
}

/// Returns a shape such as `find shop.orders filter.status=? sort.created=?`.
fn mongodb_record(parsed: &Parsed<'_>) -> Option<Statement> {
    let namespace = parsed.get("attr.ns")?.as_ref().text();
    let members = parsed
        .fields
        .iter()
        .filter_map(|field| Some((field.name.strip_prefix("attr.command.")?, &field.value)));
    let (command, _) = members.clone().next()?;
    let kind = parsed
        .get("attr.type")
        .map(|kind| kind.as_ref().text())
        .filter(|kind| kind != "command");
    let mut shape = format!("{} {namespace}", kind.as_deref().unwrap_or(command));
    for (name, value) in members.filter(|(name, _)| MONGODB_CLAUSES.contains(&name.split('.').next().unwrap_or(name))) {
        let value = match value {
            FieldValue::Str(text) if text.starts_with('[') || text == "{}" => fold(text, Dialect::Document),
            _ => "?".to_owned(),
        };
        shape.extend([" ", name, "=", &value]);
    }
    Some(Statement {
        shape,
        is_subject: parsed.get("attr.durationMillis").is_some(),
    })
}

/// Returns the statement in a record's fields.
pub(super) fn from_fields(parsed: &Parsed<'_>) -> Option<Statement> {
    mongodb_record(parsed)
        .or_else(|| postgres::record_statement(parsed))
        .or_else(|| {
            parsed.fields.iter().find_map(|field| match &field.value {
                FieldValue::Str(text) if is_sql(text) => {
                    let name = field.name.rsplit('.').next()?.to_ascii_lowercase();
                    matches!(&*name, "sql" | "query" | "statement" | "sql_text" | "commandtext")
                        .then(|| Statement::context(text))
                }
                _ => None,
            })
        })
}
