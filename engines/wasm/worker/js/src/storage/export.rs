//! Writes a D1 database as SQL that [`Database::execute_file`] restores, within D1's limits on a statement.

use std::{
    fmt::Write as _,
    fs::File,
    io::{self, BufWriter, Write},
    path::Path,
};

use qd_os::atomic::{self, Fsync, StagedFile};
use rusqlite::{Connection, limits::Limit, types::ValueRef};

use crate::storage::{Database, Error, MIGRATIONS_TABLE, migrations::quote};

/// D1 allows 100,000 bytes. The rest is for the syntax around the values.
const MAX_STATEMENT_BYTES: usize = 95_000;
/// The part of a large value that one statement adds. Its hexadecimal form is twice as long.
const CHUNK_BYTES: usize = 45_000;
/// The table in which a dump assembles values that are too large for one statement. D1 has no temporary tables.
const PARTS_TABLE: &str = "_qd_export_parts";

/// The contents of an export (default: everything).
#[derive(Debug, Clone)]
pub struct ExportOptions {
    /// Whether it creates the tables, indexes, views and triggers.
    pub has_schema: bool,
    /// Whether it inserts the rows.
    pub has_data: bool,
    /// The tables and views to export, or none for all.
    pub tables: Vec<String>,
    /// The table of applied migrations. Serving a project creates it, so the target of a restore may have it already.
    pub migrations_table: String,
}

impl Default for ExportOptions {
    fn default() -> Self {
        ExportOptions {
            has_schema: true,
            has_data: true,
            tables: Vec::new(),
            migrations_table: MIGRATIONS_TABLE.to_owned(),
        }
    }
}

impl Database {
    /// Writes a snapshot to `path` with mode 0600, and returns its number of rows. A failure leaves `path` unchanged.
    pub fn export(&mut self, path: &Path, options: &ExportOptions) -> Result<u64, Error> {
        // A table may have the maximum number of columns, and a row ID.
        let max_columns = self.connection.limit(Limit::SQLITE_LIMIT_COLUMN)?;
        self.connection.set_limit(Limit::SQLITE_LIMIT_COLUMN, max_columns + 1)?;
        let result = write_file(&mut self.connection, path, options, max_columns as usize);
        self.connection.set_limit(Limit::SQLITE_LIMIT_COLUMN, max_columns)?;
        result.map_err(|failure| match failure {
            Failure::Sqlite(error) => error.into(),
            Failure::Refused(message) => Error::Sql(message),
            Failure::Io(cause) => Error::Write {
                path: path.to_owned(),
                cause,
            },
        })
    }
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Sqlite(#[from] rusqlite::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("{0}")]
    Refused(String),
}

fn write_file(
    connection: &mut Connection,
    path: &Path,
    options: &ExportOptions,
    max_columns: usize,
) -> Result<u64, Failure> {
    // The rename must not replace a link, a device or the database itself.
    if path.exists() && !path.is_file() {
        return Err(io::Error::other("not a regular file").into());
    }
    let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    if connection.path().is_some_and(|own| Path::new(own) == path) {
        return Err(io::Error::other("it is the database itself").into());
    }
    let (staged, snapshot) = (
        StagedFile::create(atomic::unique_path(&path))?,
        connection.transaction()?,
    );
    let mut dump = Dump {
        connection: &snapshot,
        options,
        max_columns,
        output: BufWriter::new(staged.file()),
        rows: 0,
    };
    dump.write()?;
    dump.output.flush()?;
    let rows = dump.rows;
    drop(dump);
    staged.commit(&path, Fsync::FileAndDirectory)?;
    Ok(rows)
}

/// A row of `sqlite_schema`.
struct Object {
    kind: String,
    name: String,
    table: String,
    sql: String,
}

struct Dump<'a> {
    connection: &'a Connection,
    options: &'a ExportOptions,
    max_columns: usize,
    output: BufWriter<&'a File>,
    rows: u64,
}

impl Dump<'_> {
    fn write(&mut self) -> Result<(), Failure> {
        let objects = self.objects()?;
        writeln!(self.output, "PRAGMA defer_foreign_keys = TRUE;")?;
        // A foreign key may need an index, and a full-text index may need a view. Triggers must not see the inserts.
        for kind in ["table", "index", "view"] {
            self.write_schema(&objects, kind)?;
        }
        if self.options.has_data {
            let tables = Vec::from_iter(objects.iter().filter(|object| object.kind == "table"));
            let (virtual_tables, plain) = tables
                .into_iter()
                .partition(|table| table.sql.starts_with("CREATE VIRTUAL"));
            for table in self.parents_first(plain)? {
                self.write_plain_table(&table.name)?;
            }
            for table in virtual_tables {
                self.write_virtual_table(table)?;
            }
        }
        self.write_schema(&objects, "trigger")
    }

    /// Returns the selected objects in the order of their creation, without those that SQLite creates itself.
    fn objects(&self) -> Result<Vec<Object>, Failure> {
        let mut statement = self.connection.prepare(
            "SELECT type, name, tbl_name, sql FROM sqlite_schema WHERE sql NOT NULL AND name NOT GLOB 'sqlite_*'
             AND NOT (type = 'table' AND name IN (SELECT name FROM pragma_table_list WHERE type = 'shadow'))
             ORDER BY rowid",
        )?;
        let rows = statement.query_map([], |row| {
            Ok(Object {
                kind: row.get(0)?,
                name: row.get(1)?,
                table: row.get(2)?,
                sql: row.get(3)?,
            })
        })?;
        let mut objects: Vec<Object> = rusqlite::Result::from_iter(rows)?;
        let (names, is_in) = (&self.options.tables, |object: &Object, name: &str| {
            object.table.eq_ignore_ascii_case(name)
        });
        if let Some(name) = names
            .iter()
            .find(|name| !objects.iter().any(|object| is_in(object, name)))
        {
            return Err(Failure::Refused(format!("cannot export `{name}`: table not found")));
        }
        objects.retain(|object| names.is_empty() || names.iter().any(|name| is_in(object, name)));
        Ok(objects)
    }

    /// Returns the first column of a query with one parameter.
    fn strings(&self, sql: &str, parameter: &str) -> rusqlite::Result<Vec<String>> {
        self.connection
            .prepare(sql)?
            .query_map([parameter], |row| row.get(0))?
            .collect()
    }

    fn has_table(&self, name: &str) -> rusqlite::Result<bool> {
        Ok(!self.strings("SELECT name FROM pragma_table_list(?1)", name)?.is_empty())
    }

    fn write_schema(&mut self, objects: &[Object], kind: &str) -> Result<(), Failure> {
        for Object { name, sql, .. } in objects
            .iter()
            .filter(|object| self.options.has_schema && object.kind == kind)
        {
            // The text of a view or an index can end inside a comment, which would hide the semicolon.
            let is_in_comment = sql.rsplit("*/").next().is_some_and(|rest| rest.contains("/*"));
            let end = match sql.lines().last() {
                _ if sql.ends_with(')') && kind == "table" => ";",
                _ if is_in_comment => "\n/**/;",
                Some(line) if line.contains("--") => "\n;",
                _ => ";",
            };
            match sql
                .strip_prefix("CREATE TABLE ")
                .filter(|_| *name == self.options.migrations_table)
            {
                Some(rest) => writeln!(self.output, "CREATE TABLE IF NOT EXISTS {rest}{end}")?,
                None => writeln!(self.output, "{sql}{end}")?,
            }
        }
        Ok(())
    }

    /// Sorts tables after those that they refer to, except in a cycle. While a foreign key is violated, SQLite scans
    /// the referring table for each inserted row.
    fn parents_first<'o>(&self, tables: Vec<&'o Object>) -> rusqlite::Result<Vec<&'o Object>> {
        let (mut pending, mut sorted) = (Vec::new(), Vec::new());
        for table in tables {
            let sql = "SELECT \"table\" FROM pragma_foreign_key_list(?1) WHERE \"table\" != ?1 COLLATE NOCASE";
            pending.push((table, self.strings(sql, &table.name)?));
        }
        while !pending.is_empty() {
            let is_pending = |name: &String| pending.iter().any(|(table, _)| table.name.eq_ignore_ascii_case(name));
            let ready = pending.iter().position(|(_, parents)| !parents.iter().any(is_pending));
            sorted.push(pending.remove(ready.unwrap_or(0)).0);
        }
        Ok(sorted)
    }

    fn write_plain_table(&mut self, name: &str) -> Result<(), Failure> {
        // An INTEGER PRIMARY KEY is the row ID. It is the only primary key without an index.
        let has_separate_rowid = self.connection.query_row(
            "SELECT NOT wr AND (EXISTS (SELECT 1 FROM pragma_index_list(?1) WHERE origin = 'pk')
                 OR NOT EXISTS (SELECT 1 FROM pragma_table_info(?1) WHERE pk)) FROM pragma_table_list(?1)",
            [name],
            |row| row.get(0),
        )?;
        self.write_rows(name, has_separate_rowid)?;
        if self.has_table("sqlite_sequence")? {
            for last in self.strings("SELECT quote(seq) FROM sqlite_sequence WHERE name = ?1", name)? {
                let name = text_literal(name.as_bytes());
                writeln!(self.output, "DELETE FROM sqlite_sequence WHERE name = {name};")?;
                writeln!(
                    self.output,
                    "INSERT INTO sqlite_sequence (name, seq) VALUES ({name}, {last});"
                )?;
            }
        }
        Ok(())
    }

    /// Writes the rows through the table's module, because its own tables are read-only. `fts5vocab` has no data.
    fn write_virtual_table(&mut self, Object { name, sql, .. }: &Object) -> Result<(), Failure> {
        let table = quote(name);
        if self.has_table(&format!("{name}_node"))? {
            return self.write_rows(name, false);
        } else if !self.has_table(&format!("{name}_config"))? {
            return Ok(());
        }
        let compact = sql.to_ascii_lowercase().replace(char::is_whitespace, "");
        if ["''", "\"\"", "[]", "``", ",", ")"]
            .iter()
            .any(|empty| compact.contains(&format!("content={empty}")))
        {
            return Err(Failure::Refused(format!(
                "cannot export `{name}`: a contentless FTS5 table does not store its text; select the others with --table"
            )));
        }
        let config = quote(&format!("{name}_config"));
        let settings = format!("SELECT quote(k) || ', ' || quote(v) FROM {config} WHERE k != ?1");
        for setting in self.strings(&settings, "version")? {
            writeln!(self.output, "INSERT INTO {table} ({table}, rank) VALUES ({setting});")?;
        }
        let own_content = "SELECT name FROM pragma_table_list(?1) WHERE type = 'shadow'";
        if self.strings(own_content, &format!("{name}_content"))?.is_empty() {
            Ok(writeln!(
                self.output,
                "INSERT INTO {table} ({table}) VALUES ('rebuild');"
            )?)
        } else {
            self.write_rows(name, true)
        }
    }

    fn write_rows(&mut self, name: &str, has_separate_rowid: bool) -> Result<(), Failure> {
        let (connection, table) = (self.connection, quote(name));
        let stored = self.strings("SELECT name FROM pragma_table_xinfo(?1) WHERE NOT hidden", name)?;
        let taken = self.strings("SELECT lower(name) FROM pragma_table_xinfo(?1)", name)?;
        let rowid = ["rowid", "_rowid_", "oid"]
            .into_iter()
            .find(|alias| has_separate_rowid && !taken.iter().any(|column| column == alias));
        let columns = Vec::from_iter(stored.iter().map(|column| quote(column))).join(", ");
        let mut statement = connection.prepare(&match rowid {
            Some(rowid) => format!("SELECT {columns}, {rowid} FROM {table} ORDER BY {rowid}"),
            None => format!("SELECT {columns} FROM {table}"),
        })?;
        let verb = if name == self.options.migrations_table {
            "REPLACE"
        } else {
            "INSERT"
        };
        let insert = format!("{verb} INTO {table} ({columns}");
        let (mut rows, mut previous) = (statement.query([])?, 0_i64);
        while let Some(row) = rows.next()? {
            let cells: Vec<_> = Result::from_iter((0..stored.len()).map(|index| row.get_ref(index)))?;
            let (values, has_parts) = self.values(&cells, MAX_STATEMENT_BYTES.saturating_sub(insert.len()))?;
            let id: i64 = rowid.map_or(Ok(0), |_| row.get(stored.len()))?;
            // SQLite itself assigns an ID that follows the previous one.
            match rowid.filter(|_| id < 1 || previous.checked_add(1) != Some(id)) {
                None => writeln!(self.output, "{insert}) VALUES ({values});")?,
                Some(rowid) if stored.len() < self.max_columns => {
                    writeln!(self.output, "{insert}, {rowid}) VALUES ({values}, {id});")?;
                }
                Some(rowid) => {
                    writeln!(self.output, "{insert}) VALUES ({values});")?;
                    writeln!(
                        self.output,
                        "UPDATE {table} SET {rowid} = {id} WHERE {rowid} = last_insert_rowid();"
                    )?;
                }
            }
            if has_parts {
                writeln!(self.output, "DROP TABLE {PARTS_TABLE};")?;
            }
            (previous, self.rows) = (id, self.rows + 1);
        }
        Ok(())
    }

    /// Returns a row's expressions in about `max_bytes`, and whether it had to store values in [`PARTS_TABLE`] for that.
    fn values(&mut self, cells: &[ValueRef<'_>], max_bytes: usize) -> Result<(String, bool), Failure> {
        let mut literals: Vec<String> = Result::from_iter(cells.iter().map(|cell| self.literal(*cell)))?;
        let has_parts = literals.iter().map(String::len).sum::<usize>() > max_bytes;
        if has_parts {
            writeln!(self.output, "CREATE TABLE {PARTS_TABLE} (data);")?;
        }
        for (id, (cell, literal)) in cells.iter().zip(&mut literals).enumerate() {
            let (bytes, kind) = match cell {
                _ if !has_parts || literal.len() <= max_bytes / cells.len() => continue,
                ValueRef::Text(bytes) => (bytes, "TEXT"),
                ValueRef::Blob(bytes) => (bytes, "BLOB"),
                _ => continue,
            };
            writeln!(
                self.output,
                "INSERT INTO {PARTS_TABLE} (rowid, data) VALUES ({id}, '');"
            )?;
            for chunk in bytes.chunks(CHUNK_BYTES).map(blob_literal) {
                writeln!(
                    self.output,
                    "UPDATE {PARTS_TABLE} SET data = data || {chunk} WHERE rowid = {id};"
                )?;
            }
            *literal = format!("(SELECT CAST(data AS {kind}) FROM {PARTS_TABLE} WHERE rowid = {id})");
        }
        Ok((literals.join(", "), has_parts))
    }

    fn literal(&self, value: ValueRef<'_>) -> rusqlite::Result<String> {
        Ok(match value {
            ValueRef::Null => "NULL".to_owned(),
            ValueRef::Integer(number) => number.to_string(),
            ValueRef::Real(number) if number.is_infinite() => format!("{}e999", number.signum()),
            ValueRef::Real(number) => {
                // SQLite does not round every decimal to the nearest number.
                let decimal = format!("{number:?}");
                let parsed: f64 = self
                    .connection
                    .query_row("SELECT CAST(?1 AS REAL)", [&decimal], |row| row.get(0))?;
                if parsed == number { decimal } else { exact_real(number) }
            }
            ValueRef::Text(bytes) => text_literal(bytes),
            ValueRef::Blob(bytes) => blob_literal(bytes),
        })
    }
}

/// Returns a finite number as an integer that is scaled by powers of two, in which no step rounds.
fn exact_real(number: f64) -> String {
    let (biased, fraction) = (
        (number.to_bits() >> 52) as i32 & 0x7ff,
        number.to_bits() & ((1 << 52) - 1),
    );
    let mantissa = if biased == 0 { fraction } else { fraction | (1 << 52) };
    let (sign, exponent) = (if number < 0.0 { "-" } else { "" }, biased.max(1) - 1075);
    let (operator, mut remaining) = (if exponent < 0 { '/' } else { '*' }, exponent.unsigned_abs());
    let mut text = format!("{sign}{mantissa} * 1.0");
    while remaining > 0 {
        let step = remaining.min(62);
        let _ = write!(text, " {operator} {}", 1_u64 << step);
        remaining -= step;
    }
    text
}

fn text_literal(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) if !text.contains('\0') => format!("'{}'", text.replace('\'', "''")),
        _ => format!("CAST({} AS TEXT)", blob_literal(bytes)),
    }
}

fn blob_literal(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len() * 2 + 3);
    text.push_str("X'");
    for digit in bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]) {
        text.extend(char::from_digit(digit.into(), 16));
    }
    text + "'"
}
