//! PostgreSQL's tables, which are visible only in their own database.

use super::table_from_row;
use crate::{DatabaseError, Result, connection::Client, model::Tables, views::count};

const MAINTENANCE_DATABASE: &str = "postgres";
const LOCK_NOT_AVAILABLE: &str = "55P03";
/// The limit on the databases that are tried for one with tables. Each takes a connection.
const MAX_TRIED_DATABASES: usize = 4;

const DATABASES: &str = "SELECT datname AS name FROM pg_database \
    WHERE datallowconn AND NOT datistemplate AND has_database_privilege(oid, 'CONNECT') ORDER BY 1 LIMIT 2000";

/// Monitors and administrators connect to `postgres`, so its sessions count only if it is clearly larger than a new
/// database. Measuring a database reads its directory, so only a few are measured.
const BUSIEST_DATABASES: &str = "SELECT name FROM (SELECT name, sessions, pg_database_size(oid) AS bytes \
    FROM (SELECT d.oid, datname AS name, numbackends - (datname = current_database())::int AS sessions \
    FROM pg_database d JOIN pg_stat_database USING (datname) \
    WHERE datallowconn AND NOT datistemplate AND has_database_privilege(d.oid, 'CONNECT') \
    ORDER BY sessions DESC, tup_inserted DESC LIMIT 8) s) s \
    ORDER BY name = 'postgres' AND bytes < 32e6, sessions DESC, bytes DESC";

/// Measuring a table locks it, its TOAST table and their indexes. It would queue behind an exclusive lock on any of
/// them, also one that is only requested, so such a table gets the size that the last vacuum or analyze has noted.
/// The row counters are lost in a crash and absent on a standby, and then the planner's estimate stands in.
const TABLES: &str = "WITH exclusive AS MATERIALIZED (SELECT DISTINCT coalesce(indrelid, relation) AS oid \
    FROM pg_locks LEFT JOIN pg_index ON indexrelid = relation WHERE mode = 'AccessExclusiveLock' \
    AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) AND relation IS NOT NULL), \
    largest AS MATERIALIZED (SELECT c.oid, nspname, c.relname, c.reltuples, c.reltoastrelid, \
    count(*) OVER () AS total, c.relpages::bigint + coalesce(t.relpages, 0) AS pages \
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace LEFT JOIN pg_class t ON t.oid = c.reltoastrelid \
    WHERE c.relkind IN ('r', 'm') AND c.relpersistence <> 't' \
    AND nspname NOT IN ('pg_catalog', 'information_schema') \
    ORDER BY greatest(c.relpages::bigint + coalesce(t.relpages, 0), pg_stat_get_live_tuples(c.oid) / 100) DESC, c.oid \
    LIMIT 500) \
    SELECT nspname AS schema_name, relname AS name, total, locked, \
    CASE WHEN locked THEN nullif(pages + index_pages, 0) * current_setting('block_size')::bigint \
    ELSE pg_total_relation_size(oid) END AS bytes, \
    CASE WHEN live + dead < reltuples / 2 AND analyzed IS NULL THEN reltuples::bigint \
    WHEN NOT pg_is_in_recovery() THEN live END AS live, \
    CASE WHEN NOT pg_is_in_recovery() THEN dead END AS dead, pg_stat_get_numscans(oid) AS scans, index_scans, \
    extract(epoch FROM now() - greatest(pg_stat_get_last_vacuum_time(oid), pg_stat_get_last_autovacuum_time(oid))) \
    AS vacuumed \
    FROM largest l, LATERAL (SELECT pg_stat_get_live_tuples(l.oid) AS live, pg_stat_get_dead_tuples(l.oid) AS dead, \
    greatest(pg_stat_get_last_analyze_time(l.oid), pg_stat_get_last_autoanalyze_time(l.oid)) AS analyzed, \
    EXISTS (SELECT FROM exclusive e WHERE e.oid IN (l.oid, l.reltoastrelid)) AS locked, \
    coalesce(sum(i.relpages), 0) AS index_pages, coalesce(sum(pg_stat_get_numscans(i.oid)), 0) AS index_scans \
    FROM pg_index JOIN pg_class i ON i.oid = indexrelid WHERE indrelid = l.oid) s";

pub(super) fn read(client: &mut Client, database: &str) -> Result<Tables> {
    client.use_database(database)?;
    let rows = match client.query(TABLES) {
        // A table was locked just after the locks were listed.
        Err(error) if error.code() == LOCK_NOT_AVAILABLE => client.query(TABLES),
        other => other,
    }?;
    let databases = client.query(DATABASES)?;
    Ok(Tables {
        database: Some(database.to_owned()),
        databases: databases.iter().map(|row| row.text("name").to_owned()).collect(),
        total: rows.first().and_then(|row| count(row, "total")).unwrap_or(0),
        rows: rows.iter().map(table_from_row).collect(),
    })
}

/// Reads the first database with tables among the one that the user has named and the busiest ones.
pub(super) fn read_default(client: &mut Client) -> Result<Tables> {
    let own = client.named_database().unwrap_or(&client.server().database).to_owned();
    if client.named_database().is_some_and(|name| name != MAINTENANCE_DATABASE) {
        return read(client, &own);
    }
    let mut refusal = None;
    for row in client.query(BUSIEST_DATABASES)?.iter().take(MAX_TRIED_DATABASES) {
        let name = row.text("name");
        // pg_hba.conf may refuse this login for some databases.
        match client.use_database(name) {
            Err(error @ DatabaseError::Refused { .. }) => {
                refusal.get_or_insert(error);
                continue;
            }
            result => result?,
        }
        let tables = read(client, name)?;
        if tables.total > 0 {
            return Ok(tables);
        }
    }
    // The tables may be in a database that was refused, as each is on a server without a free slot.
    match (read(client, &own)?, refusal) {
        (tables, Some(error)) if tables.total == 0 => Err(error),
        (tables, _) => Ok(tables),
    }
}
