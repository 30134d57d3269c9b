//! Migrations, recorded as wrangler does.

use std::{
    collections::HashMap,
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

use serde::Serialize;

use crate::storage::{Database, Error, Query, Value};

/// The default of wrangler's `migrations_table`.
pub const MIGRATIONS_TABLE: &str = "d1_migrations";

/// An `.sql` file in the directory of migrations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Migration {
    /// The file name.
    pub name: String,
    /// The time at which it was applied, as `YYYY-MM-DD HH:MM:SS` in UTC, or `None` if it is pending.
    pub applied_at: Option<String>,
}

impl Database {
    /// Lists the migrations of `dir` in the order of application: by leading number, then by name.
    pub fn migrations(&mut self, dir: &Path, table: &str) -> Result<Vec<Migration>, Error> {
        let names = list_files(dir)?;
        self.execute(&create_table(table))?;
        let mut statement = self
            .connection
            .prepare(&format!("SELECT name, applied_at FROM {}", quote(table)))?;
        let rows = statement.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?;
        let mut applied: HashMap<String, String> = rusqlite::Result::from_iter(rows)?;
        Ok(Vec::from_iter(names.into_iter().map(|name| Migration {
            applied_at: applied.remove(&name),
            name,
        })))
    }

    /// Runs the file `name` of `dir` and records it in `table`, in one transaction.
    ///
    /// Returns `false` if it was already applied, perhaps by another process. An error names the file and the line.
    pub fn apply_migration(&mut self, dir: &Path, table: &str, name: &str) -> Result<bool, Error> {
        self.execute(&create_table(table))?;
        let record = Query {
            sql: format!(
                "INSERT INTO {0} (name) SELECT ?1 WHERE NOT EXISTS (SELECT 1 FROM {0} WHERE name = ?1)",
                quote(table)
            ),
            params: vec![Value::Text(name.to_owned())],
        };
        let results = self.run_file(&dir.join(name), Some(&record))?;
        Ok(results.first().is_some_and(|recorded| recorded.meta.changes > 0))
    }
}

/// Creates the next migration in `dir`, such as `0002_add_users.sql`, and returns its path. `time` goes into a comment.
pub fn create_migration(dir: &Path, message: &str, time: &str) -> Result<PathBuf, Error> {
    let failed = |path: &Path, cause| Error::Write {
        path: path.to_owned(),
        cause,
    };
    if message.is_empty() || message.contains(|c: char| c.is_control() || c == '/' || c == '\\') {
        let cause = io::Error::other("invalid migration name: expected text without slashes or control characters");
        return Err(failed(dir, cause));
    }
    fs::create_dir_all(dir).map_err(|cause| failed(dir, cause))?;
    let last = list_files(dir)?.iter().filter_map(|name| leading_number(name)).max();
    let number = format!("{:04}", last.unwrap_or(0).saturating_add(1));
    let path = dir.join(format!("{number}_{}.sql", message.replace(' ', "_")));
    fs::File::create_new(&path)
        .and_then(|mut file| writeln!(file, "-- Migration number: {number} \t {time}"))
        .map_err(|cause| failed(&path, cause))?;
    Ok(path)
}

/// Returns the names of the `.sql` files in the order of application.
fn list_files(dir: &Path) -> Result<Vec<String>, Error> {
    let entries = fs::read_dir(dir).and_then(io::Result::<Vec<_>>::from_iter);
    let entries = entries.map_err(|cause| Error::Read {
        path: dir.to_owned(),
        cause,
    })?;
    let names = entries
        .iter()
        .map(|entry| entry.file_name().to_string_lossy().into_owned());
    let mut names = Vec::from_iter(names.filter(|name| name.ends_with(".sql")));
    names.sort_by_cached_key(|name| (leading_number(name).unwrap_or(u128::MAX), name.clone()));
    Ok(names)
}

fn leading_number(name: &str) -> Option<u128> {
    name.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

fn create_table(table: &str) -> String {
    format!(
        "CREATE TABLE IF NOT EXISTS {} (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT UNIQUE, \
         applied_at TIMESTAMP DEFAULT CURRENT_TIMESTAMP NOT NULL)",
        quote(table)
    )
}

pub(crate) fn quote(identifier: &str) -> String {
    format!("\"{}\"", identifier.replace('"', "\"\""))
}
