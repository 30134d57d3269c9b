//! PostgreSQL's messages, whose `DETAIL`, `STATEMENT` and other parts each repeat the `log_line_prefix`.

use std::num::NonZeroU32;
use std::sync::LazyLock;

use memchr::memmem::Finder;

use super::fields::{FieldValue, Parsed};
use super::fold::Dialect;
use super::postgres_csv;
use super::statement::Statement;

static LABEL_END: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(":  "));

/// The label of a line, such as `ERROR:` or `DETAIL:`.
pub(super) struct Label {
    /// The process ID, or the greatest number if the prefix has none.
    pub backend: NonZeroU32,
    /// Whether the line is a further part of a message.
    pub is_detail: bool,
}

/// Finds the label after any prefix and inside any wrapper.
pub(super) fn label(line: &[u8]) -> Option<Label> {
    let head = &line[..LABEL_END.find(line)?];
    let is_detail = match head.rsplit(|c| !c.is_ascii_uppercase()).next()? {
        b"DETAIL" | b"HINT" | b"QUERY" | b"CONTEXT" | b"LOCATION" | b"STATEMENT" | b"BACKTRACE" => true,
        b"DEBUG" | b"LOG" | b"INFO" | b"NOTICE" | b"WARNING" | b"ERROR" | b"FATAL" | b"PANIC" => false,
        _ => return None,
    };
    let pid = memchr::memchr_iter(b'[', head).find_map(|open| {
        let digits = head[open + 1..].split(|c| !c.is_ascii_digit()).next()?;
        std::str::from_utf8(digits).ok()?.parse().ok()
    });
    Some(Label {
        backend: pid.unwrap_or(NonZeroU32::MAX),
        is_detail,
    })
}

/// Returns where the statement starts in a line with `statement: `, `execute NAME: ` or the like, after any duration.
pub(super) fn statement_start(line: &str) -> Option<usize> {
    let labelled = memchr::memchr_iter(b'L', line.as_bytes()).find_map(|at| {
        line[at..]
            .strip_prefix("LOG: ")
            .or_else(|| line[at..].strip_prefix("LOG,00000,\""))
    });
    let message = labelled.unwrap_or(line).trim_start();
    // `log_error_verbosity = verbose` adds the SQLSTATE.
    let message = message.strip_prefix("00000: ").unwrap_or(message);
    let timed = message
        .strip_prefix("duration: ")
        .and_then(|rest| rest.split_once(" ms "));
    let message = timed.map_or(message, |(_, rest)| rest.trim_start());
    let text = message.strip_prefix("statement:").or_else(|| {
        let name = ["execute fetch from ", "execute ", "parse ", "bind "]
            .iter()
            .find_map(|step| message.strip_prefix(step))?;
        let (name, text) = name.split_once(':')?;
        // Other programs log `parse error: ...`.
        (labelled.is_some() || timed.is_some() || name == "<unnamed>").then_some(text)
    })?;
    Some(line.len() - text.len())
}

/// Returns the statement of a record of `csvlog` or `jsonlog` whose fields have been parsed.
pub(super) fn record_statement(parsed: &Parsed<'_>) -> Option<Statement> {
    parsed.get("error_severity")?;
    let text = |name| match parsed.get(name)? {
        FieldValue::Str(text) => Some(&**text),
        _ => None,
    };
    let labelled = format!("LOG: {}", text("message")?);
    match statement_start(&labelled) {
        Some(start) => Some(Statement::subject(&labelled[start..], Dialect::Standard)),
        None => text("query").map(Statement::context),
    }
}

/// Returns the statement that a message logs, or the one during which it was logged.
pub(super) fn statement(first: &str, later_lines: &dyn Fn() -> String) -> Option<Statement> {
    let start = statement_start(first);
    if postgres_csv::is_record(first.as_bytes()) {
        return postgres_csv::statement(&(first.to_owned() + &later_lines()), start);
    }
    if start.is_none() && label(first.as_bytes()).is_none() {
        return None;
    }
    let entry = first.to_owned() + &later_lines();
    let text = start
        .map(|start| &entry[start..])
        .or_else(|| Some(entry.split_once("STATEMENT:  ")?.1))?;
    let lines = text.split_inclusive('\n').enumerate();
    let own = lines.take_while(|(n, line)| *n == 0 || label(line.as_bytes()).is_none());
    let text = &text[..own.map(|(_, line)| line.len()).sum()];
    Some(Statement {
        is_subject: start.is_some(),
        ..Statement::context(text)
    })
}
