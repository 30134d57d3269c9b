//! Writes the listed rows to a private file, as JSON lines, a JSON array or CSV.

use std::{
    io::Write,
    path::{Path, PathBuf},
};

use qd_kit::{Row, format};
use qd_os::text::csv_field;
use serde_json::{Value, json};

use super::{item::Item, marks::listed_sessions};
use crate::cli::session_json;

/// The fate of the statements' literals in an export.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Literals {
    Included,
    Hidden,
    Unavailable,
}

impl Literals {
    /// Returns the end of a sentence about the file.
    pub(super) fn remark(self) -> &'static str {
        match self {
            Self::Included => ", with the literals; only you can read it",
            Self::Hidden => ", without literals; L would include them",
            Self::Unavailable => "",
        }
    }
}

/// Returns the objects of a row that does not list sessions.
fn to_json(item: &Item) -> Vec<Value> {
    match item {
        Item::Session(_) | Item::Group(_) => Vec::new(),
        Item::IdleCounts(counts) => {
            let count_json = |client, count| json!({ "client": client, "state": "idle", "count": count });
            counts
                .iter()
                .map(|entry| count_json(&entry.client, entry.count))
                .collect()
        }
        Item::Pool(pool) => vec![json!(pool)],
        Item::Statement(load) => vec![json!(load)],
        Item::Link(link) => vec![json!(link)],
        Item::Table(table) => vec![json!(table)],
        Item::Database(name) => vec![json!({ "database": name })],
    }
}

fn redact(object: Value) -> serde_json::Result<Value> {
    let redacted =
        qd_command::redact::redactor().and_then(|rules| rules.json(object.to_string().as_bytes(), &|_| false));
    redacted.map_or(Ok(object), |bytes| serde_json::from_slice(&bytes))
}

fn csv_line(cells: impl Iterator<Item = String>) -> String {
    Vec::from_iter(cells.map(|cell| csv_field(&cell).into_owned())).join(",") + "\n"
}

/// Returns a table with a column for each key. A list or object in a cell is JSON.
fn to_csv(objects: &[Value]) -> String {
    let mut keys = Vec::new();
    for (key, _) in objects.iter().filter_map(Value::as_object).flatten() {
        if !keys.contains(key) {
            keys.push(key.clone());
        }
    }
    let mut text = csv_line(keys.iter().cloned());
    for object in objects {
        text += &csv_line(keys.iter().map(|key| match &object[key] {
            Value::Null => String::new(),
            Value::String(text) => text.clone(),
            other => other.to_string(),
        }));
    }
    text
}

fn encode(objects: &[Value], path: &Path) -> String {
    let lines = objects.iter().map(Value::to_string);
    match path.extension().unwrap_or_default().to_ascii_lowercase().to_str() {
        Some("csv") => to_csv(objects),
        Some("json") => format!("[\n{}\n]\n", Vec::from_iter(lines).join(",\n")),
        _ => lines.map(|line| line + "\n").collect(),
    }
}

/// Creates the file, which must not exist. Returns the message for the user.
pub(super) fn write(rows: &[Row<Item>], path: &str, literals: Literals) -> Result<String, String> {
    let sessions = listed_sessions(rows).into_iter();
    let sessions = sessions.map(|shown| session_json(shown.session(), &[], literals == Literals::Included));
    let objects = sessions.chain(rows.iter().flat_map(|row| to_json(&row.item)));
    let objects: serde_json::Result<Vec<_>> = objects.map(redact).collect();
    let objects = objects.map_err(|error| format!("cannot redact the rows: {error}"))?;
    let bytes = encode(&objects, Path::new(path)).into_bytes();
    let file = PathBuf::from(path);
    let create = move || {
        qd_os::private::options()
            .write(true)
            .create_new(true)
            .open(file)?
            .write_all(&bytes)
    };
    qd_kit::files::write_with_timeout(path, create).map_err(|error| format!("cannot write {path}: {error}"))?;
    Ok(format!(
        "exported {} to {path}{}",
        format::plural(objects.len() as u64, "row"),
        literals.remark()
    ))
}
