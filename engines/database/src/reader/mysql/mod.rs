//! Observes MySQL and MariaDB.

pub(super) mod locks;
pub(super) mod sessions;

use std::time::Duration;

pub(super) use self::sessions::MySqlReader;
use super::{
    Observation, Reader, Table,
    observation::{SAMPLES, repeat},
};
use crate::{
    Result,
    connection::Client,
    model::{Product, Session},
    row::Row,
    verdict::SlowStatement,
};

const SYNTAX_ERROR: &str = "1064";

const VARIABLES: &str = "SHOW GLOBAL VARIABLES WHERE variable_name IN ('max_connections', 'max_user_connections', \
    'read_only', 'super_read_only', 'innodb_read_only', 'innodb_buffer_pool_size', 'tmp_table_size', \
    'sort_buffer_size')";

const TABLES: &str = "SELECT table_name AS name, table_rows AS live, fields, indexed FROM information_schema.TABLES \
    JOIN (SELECT table_name, GROUP_CONCAT(column_name SEPARATOR '\n') AS fields FROM information_schema.COLUMNS \
    WHERE table_schema = DATABASE() GROUP BY table_name) c USING (table_name) \
    LEFT JOIN (SELECT table_name, GROUP_CONCAT(IFNULL(column_name, '*') SEPARATOR '\n') AS indexed \
    FROM information_schema.STATISTICS WHERE table_schema = DATABASE() AND seq_in_index = 1 GROUP BY table_name) i \
    USING (table_name) WHERE table_schema = DATABASE() ORDER BY table_rows DESC LIMIT 100";

fn values(client: &mut Client, sql: &'static str) -> Result<Row> {
    let rows = client.query(sql)?;
    Ok(rows
        .iter()
        .map(|row| (row.text("variable_name"), row.text("value")))
        .collect())
}

pub(crate) fn variables(client: &mut Client) -> Result<Row> {
    values(client, VARIABLES)
}

pub(super) fn status(client: &mut Client) -> Result<Row> {
    values(client, "SHOW GLOBAL STATUS")
}

/// Returns one row for each replication source, with the older names of its columns.
pub(crate) fn sources(client: &mut Client) -> Result<Vec<Row>> {
    let sql = match client.server().product {
        Product::MariaDb => "SHOW ALL SLAVES STATUS",
        _ => "SHOW REPLICA STATUS",
    };
    let rows = match client.query(sql) {
        Err(error) if error.code() == SYNTAX_ERROR => client.query("SHOW SLAVE STATUS")?,
        rows => rows?,
    };
    let old_name = |name: &str| name.replace("replica_", "slave_").replace("source", "master");
    let rename = |row: &Row| row.iter().map(|(name, value)| (old_name(name), value)).collect();
    Ok(rows.iter().map(rename).collect())
}

pub(super) fn observe(reader: &mut Reader, time: Duration, seen: &mut Observation) -> Result<()> {
    repeat(SAMPLES, time, || reader.sample().map(|sample| seen.push(sample)))?;
    seen.read_status(reader)?;
    seen.read_objects(reader)?;
    if let Some(slow) = SlowStatement::find(seen.window()).filter(|slow| !slow.is_sleeping()) {
        let tables = tables(&mut reader.client, slow.longest);
        let tables = seen.optional("tables", tables);
        let scanned = seen.status.delta("handler_read_rnd_next");
        seen.tables = tables.into_iter().map(|catalog| Table { catalog, scanned }).collect();
    }
    Ok(())
}

/// Returns the tables of the database that a session's statement names, or else of its default one.
fn tables(client: &mut Client, session: &Session) -> Result<Vec<Row>> {
    let databases = client.query("SHOW DATABASES")?;
    let tokens = session.statement.tokens();
    let is_named = |name: &&str| {
        tokens.array_windows().any(|[keyword, schema, dot]| {
            ["from", "update"].contains(&keyword.as_str()) && schema.eq_ignore_ascii_case(name) && dot == "."
        })
    };
    let mut names = databases.iter().map(|row| row.text("database"));
    let database = names.find(is_named).unwrap_or(&session.database);
    if database.is_empty() {
        return Ok(Vec::new());
    }
    client.use_database(database)?;
    client.query(TABLES)
}
