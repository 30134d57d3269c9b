//! Finds and reads pg_stat_statements.
//!
//! Its statistics cover the whole server, but its functions exist only in the databases that have the extension.

use std::time::{Duration, Instant};

use super::counters::CounterSet;
use crate::{
    Result,
    connection::Client,
    reader::postgres::sessions::{escaped_query, unescape},
    row::Row,
    views::{only_row, unless_refused},
};

/// The time after which the other databases are searched again. Each takes a connection.
const SEARCH_INTERVAL: Duration = Duration::from_secs(60);

/// The module has settings only if it was preloaded. Without that its functions fail.
const EXTENSION: &str = "SELECT extract(epoch FROM pg_postmaster_start_time()) AS server, \
    current_setting('pg_stat_statements.track', true) <> 'none' \
    AND current_setting('compute_query_id', true) IS DISTINCT FROM 'off' \
    AND EXISTS (SELECT FROM pg_settings WHERE name = 'pg_stat_statements.max') AS collecting, \
    quote_ident(nspname) AS schema, split_part(extversion, '.', 2) AS minor \
    FROM (SELECT) s LEFT JOIN pg_extension ON extname = 'pg_stat_statements' \
    LEFT JOIN pg_namespace n ON n.oid = extnamespace";

const OTHER_DATABASES: &str = "SELECT datname AS name FROM pg_database d JOIN pg_stat_database USING (datname) \
    WHERE datallowconn AND NOT datistemplate AND has_database_privilege(d.oid, 'CONNECT') \
    AND datname <> current_database() ORDER BY datname <> 'postgres', xact_commit DESC LIMIT 16";

/// The memory of where the extension is.
#[derive(Debug, Default)]
pub(super) struct ExtensionFinder {
    /// The database in which a search has found it.
    database: Option<String>,
    searched: Option<Instant>,
}

impl ExtensionFinder {
    /// Returns the extension if it collects statistics, and leaves the client in a database that has it.
    pub(super) fn find(&mut self, client: &mut Client) -> Result<Option<Extension>> {
        let here = only_row(client.query(EXTENSION)?)?;
        if !here.is_on("collecting") {
            return Ok(None);
        }
        if let Some(extension) = Extension::from_row(&here) {
            self.database = Some(client.server().database.clone());
            return Ok(Some(extension));
        }

        let mut candidates = Vec::from_iter(self.database.take());
        if self.searched.is_none_or(|time| time.elapsed() >= SEARCH_INTERVAL) {
            self.searched = Some(Instant::now());
            let others = client.query(OTHER_DATABASES)?;
            candidates.extend(others.iter().map(|row| row.text("name").to_owned()));
        }
        let home = client.server().database.clone();
        for name in candidates {
            if unless_refused(client.use_database(&name))?.is_some()
                && let Some(extension) = Extension::from_row(&only_row(client.query(EXTENSION)?)?)
            {
                self.database = Some(name);
                return Ok(Some(extension));
            }
        }
        if client.server().database != home {
            unless_refused(client.use_database(&home))?;
        }
        Ok(None)
    }
}

/// The extension in the client's database.
#[derive(Debug)]
pub(super) struct Extension {
    server: String,
    /// Its schema, quoted by the server.
    schema: String,
    /// The second part of its version, which stays behind the server's until `ALTER EXTENSION UPDATE`.
    minor_version: u32,
}

impl Extension {
    fn from_row(row: &Row) -> Option<Self> {
        Some(Self {
            server: row.text("server").to_owned(),
            schema: row.get("schema")?.to_owned(),
            minor_version: row.text("minor").parse().ok()?,
        })
    }

    pub(super) fn counters(&self, client: &mut Client) -> Result<CounterSet> {
        let rows = client.execute_unchecked(&self.counters_statement())?;
        Ok(CounterSet::from_rows(&self.server, &rows))
    }

    fn counters_statement(&self) -> String {
        let schema = &self.schema;
        let milliseconds = match self.minor_version {
            8.. => "total_exec_time + total_plan_time",
            _ => "total_time",
        };
        let since = match self.minor_version {
            11.. => "stats_since".to_owned(),
            9.. => format!("(SELECT stats_reset FROM {schema}.pg_stat_statements_info())"),
            _ => "NULL::timestamptz".to_owned(),
        };
        // The time of a nested statement is also part of its caller's.
        let is_top_level = if self.minor_version >= 9 { "toplevel" } else { "true" };
        format!(
            "SELECT queryid AS id, datname AS db, userid AS login, extract(epoch FROM {since}) AS since, calls, \
             ({milliseconds}) / 1000 AS seconds, rows FROM {schema}.pg_stat_statements(false) \
             JOIN pg_database d ON d.oid = dbid WHERE {is_top_level} ORDER BY seconds DESC LIMIT 10000"
        )
    }

    /// Returns `id` and `query` of these statements.
    ///
    /// The extension converts a text to the encoding of the client's database, but not if that is `SQL_ASCII`.
    pub(super) fn texts(&self, client: &mut Client, ids: &[&str]) -> Result<Vec<Row>> {
        let numbers = ids.iter().filter_map(|id| id.parse::<i64>().ok());
        let list = Vec::from_iter(numbers.map(|id| id.to_string())).join(",");
        let rows = client.execute_unchecked(&format!(
            "SELECT DISTINCT ON (queryid) queryid AS id, {} \
             FROM {}.pg_stat_statements(true) WHERE queryid = ANY ('{{{list}}}'::bigint[])",
            escaped_query!(),
            self.schema
        ))?;
        let unescaped = |row: &Row| Row::from_iter([("id", row.text("id")), ("query", &unescape(row.text("query")))]);
        Ok(rows.iter().map(unescaped).collect())
    }
}
