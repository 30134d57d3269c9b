//! Migrations, recorded as wrangler does.

use std::{collections::HashMap, fs, io, path::Path};

use serde::Serialize;

use crate::{Database, Error, Query, Value};

/// The default of wrangler's `migrations_table`.
pub const MIGRATIONS_TABLE: &str = "d1_migrations";

/// An `.sql` file in the directory of migrations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Migration {
    /// The file name.
    pub name: String,
    /// The time at which it was applied, as `YYYY-MM-DD HH:MM:SS` in UTC, or `None` if it is pending.
    pub applied_at: Option<String>,
}

impl Database {
    /// Lists the migrations of `dir` in the order of application: by leading number, then by name.
    pub fn migrations(&mut self, dir: &Path, table: &str) -> Result<Vec<Migration>, Error> {
        let entries = fs::read_dir(dir).and_then(io::Result::<Vec<_>>::from_iter);
        let entries = entries.map_err(|cause| Error::Read {
            path: dir.to_owned(),
            cause,
        })?;
        let names = entries
            .iter()
            .map(|entry| entry.file_name().to_string_lossy().into_owned());
        let mut names = Vec::from_iter(names.filter(|name| name.ends_with(".sql")));
        names.sort_by_cached_key(|name| {
            let digits = name.split(|c: char| !c.is_ascii_digit()).next().unwrap_or_default();
            (digits.parse().unwrap_or(u128::MAX), name.clone())
        });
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

fn create_table(table: &str) -> String {
    format!(
        "CREATE TABLE IF NOT EXISTS {} (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT UNIQUE, \
         applied_at TIMESTAMP DEFAULT CURRENT_TIMESTAMP NOT NULL)",
        quote(table)
    )
}

fn quote(identifier: &str) -> String {
    format!("\"{}\"", identifier.replace('"', "\"\""))
}
