//! Writes the listed rows to a file, as JSON lines without literals.

use std::{io::Write, path::PathBuf};

use qd_kit::{Row, format};
use serde_json::{Value, json};

use super::item::Item;
use crate::cli::session_json;

fn to_json(item: &Item) -> Vec<Value> {
    let without_literals = |session| session_json(session, &[], false);
    match item {
        Item::Session(shown) => vec![without_literals(shown.session())],
        // Its sessions have rows of their own.
        Item::Group(group) if group.is_unfolded => Vec::new(),
        Item::Group(group) => group.sessions().map(without_literals).collect(),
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

/// Creates the file, which must not exist. Returns the message for the user.
pub(super) fn write(rows: &[Row<Item>], path: &str) -> Result<String, String> {
    let objects = Vec::from_iter(rows.iter().flat_map(|row| to_json(&row.item)));
    let redactor = qd_command::redact::redactor();
    let mut bytes = Vec::new();
    for object in &objects {
        let line = object.to_string().into_bytes();
        let redacted = redactor.as_ref().and_then(|rules| rules.json(&line, &|_| false));
        bytes.extend(redacted.unwrap_or(line));
        bytes.push(b'\n');
    }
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
        "exported {} to {path}",
        format::plural(objects.len() as u64, "row")
    ))
}
