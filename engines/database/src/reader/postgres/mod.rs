//! Observes PostgreSQL 10 and later.

pub(crate) mod sessions;

use std::time::{Duration, Instant};

pub(super) use self::sessions::sample;
use super::{
    Gap, Observation, Reader, Samples, Table,
    observation::{SAMPLES, repeat},
};
use crate::{DatabaseError, Result, connection::Client, model::Session, row::Row, verdict::SlowStatement};

const PRIVILEGES: &str = "SELECT pg_has_role('pg_read_all_stats', 'USAGE') AS privileged";

/// The replica is the one that is furthest behind. `pg_receivewal` and backups replay nothing, and do not count.
/// `reply_time` is read through JSON, since it is missing before PostgreSQL 12.
const STATUS: &str = "SELECT name, setting FROM pg_settings WHERE name IN ('max_connections', 'port', 'autovacuum', \
    'superuser_reserved_connections', 'reserved_connections', 'default_transaction_read_only', 'work_mem', \
    'synchronous_standby_names', 'shared_buffers', 'block_size', 'recovery_min_apply_delay') \
    UNION ALL SELECT key, value FROM json_each_text((SELECT to_json(s) FROM (SELECT \
    pg_is_in_recovery() AS standby, \
    CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() END AS paused, \
    pg_last_wal_receive_lsn() - pg_last_wal_replay_lsn() AS unapplied, \
    extract(epoch FROM now() - pg_last_xact_replay_timestamp()) AS lag, \
    (SELECT setting <> '' FROM pg_settings WHERE name = 'primary_conninfo') AS has_primary, \
    (SELECT count(*) FROM pg_stat_wal_receiver WHERE status = 'streaming') AS receivers, \
    (SELECT count(*) FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum')) AS standbys, \
    (SELECT last_failed_wal FROM pg_stat_archiver WHERE last_failed_time > now() - interval '3 min' \
    AND last_failed_time > coalesce(last_archived_time, '-infinity')) AS unarchived, \
    (SELECT gid FROM pg_prepared_xacts ORDER BY prepared LIMIT 1) AS prepared, \
    (SELECT max(age(datfrozenxid)) FROM pg_database) AS xid_age, \
    sum(xact_commit + xact_rollback) AS transactions, sum(temp_bytes) AS temp_bytes, sum(deadlocks) AS deadlocks, \
    sum(conflicts) AS conflicts, sum(blks_read) AS reads, sum(blks_hit) AS hits FROM pg_stat_database) s)) \
    UNION ALL SELECT key, value FROM json_each_text((SELECT to_json(s) FROM (SELECT \
    CASE WHEN application_name IN ('', 'walreceiver') THEN coalesce(host(client_addr), application_name) \
    ELSE application_name END AS replica, replay_lsn AS replica_position, \
    CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END - replay_lsn \
    AS replica_behind, extract(epoch FROM replay_lag) AS replica_lag, \
    extract(epoch FROM now() - (to_json(r) ->> 'reply_time')::timestamptz) AS replica_silence \
    FROM pg_stat_replication r WHERE replay_lsn IS NOT NULL ORDER BY replay_lsn LIMIT 1) s))";

/// Limits, overrides and slots, and whatever holds vacuum back. `wal_status` is missing before PostgreSQL 13.
const OBJECTS: &str = "SELECT 'role' AS kind, rolname::text AS name, rolconnlimit::numeric AS amount FROM pg_roles \
    WHERE rolconnlimit > 0 AND NOT rolsuper \
    UNION ALL SELECT 'database', datname, datconnlimit FROM pg_database WHERE datconnlimit > 0 \
    UNION ALL SELECT 'read-only', coalesce('role ' || rolname, 'database ' || datname), 0 FROM pg_db_role_setting \
    LEFT JOIN pg_roles r ON r.oid = setrole LEFT JOIN pg_database d ON d.oid = setdatabase \
    WHERE setconfig::text ~* 'default_transaction_read_only=(on|t|y|1)' \
    UNION ALL SELECT 'slot', slot_name, CASE WHEN NOT pg_is_in_recovery() THEN pg_current_wal_lsn() - restart_lsn END \
    FROM pg_replication_slots WHERE NOT active \
    UNION ALL SELECT 'replica slot', slot_name, 0 FROM pg_replication_slots \
    WHERE NOT active AND slot_type = 'physical' AND restart_lsn IS NOT NULL AND NOT pg_is_in_recovery() \
    UNION ALL SELECT 'lost slot', slot_name, 0 FROM pg_replication_slots s WHERE to_json(s) ->> 'wal_status' = 'lost' \
    UNION ALL SELECT 'horizon', 'replication slot ' || slot_name, age(xmin) FROM pg_replication_slots \
    WHERE xmin IS NOT NULL AND NOT active \
    UNION ALL SELECT 'horizon', 'prepared transaction ' || gid, age(transaction) FROM pg_prepared_xacts \
    WHERE prepared < now() - interval '10 s' \
    UNION ALL SELECT 'horizon', pid::text, greatest(age(backend_xmin), age(backend_xid)) FROM pg_stat_activity \
    WHERE backend_type = 'client backend' AND xact_start < now() - interval '10 s' LIMIT 500";

/// Tables with an exclusive lock are left out, since reading their size and indexes would wait.
/// Rows that were loaded just before an `ANALYZE` are counted again after it, so the size must confirm any growth.
const TABLES: &str = "SELECT relid, s.relname AS name, seq_tup_read AS scanned, n_dead_tup AS dead, \
    seq_scan + coalesce(idx_scan, 0) AS lookups, pg_relation_size(relid) AS size, \
    CASE WHEN n_live_tup + n_dead_tup < reltuples / 2 OR n_live_tup > reltuples AND NOT grown \
    THEN reltuples::bigint ELSE n_live_tup END AS live, \
    CASE WHEN grown THEN n_mod_since_analyze END AS modified, \
    reloptions::text ~* 'autovacuum_enabled=(f|of|n|0)' AS unvacuumed, \
    (SELECT string_agg(attname, chr(10)) FROM pg_attribute WHERE attrelid = relid AND attnum > 0) AS fields, \
    (SELECT string_agg(pg_get_indexdef(indexrelid, 1, true), chr(10)) FROM pg_index \
    WHERE indrelid = relid AND indisvalid) AS indexed, \
    (SELECT string_agg(pg_get_indexdef(indexrelid, 1, true), chr(10)) FROM pg_index \
    WHERE indrelid = relid AND NOT indisvalid) AS invalid \
    FROM (SELECT * FROM pg_stat_user_tables WHERE relid NOT IN \
    (SELECT relation FROM pg_locks WHERE mode = 'AccessExclusiveLock' AND relation IS NOT NULL) \
    ORDER BY seq_tup_read + n_live_tup + n_dead_tup DESC LIMIT 100) s JOIN pg_class c ON c.oid = relid, \
    LATERAL (SELECT reltuples <= 0 OR pg_relation_size(relid) > 1.2 * relpages * current_setting('block_size')::int \
    AS grown) g";

/// The first reading of one database's tables.
struct TableBaseline {
    database: String,
    time: Instant,
    rows: Vec<Row>,
}

fn unprivileged() -> DatabaseError {
    DatabaseError::Unprivileged {
        missing: "pg_read_all_stats".to_owned(),
    }
}

pub(super) fn check_privileges(client: &mut Client) -> Result<()> {
    let is_privileged = client.query(PRIVILEGES)?.iter().any(|row| row.is_on("privileged"));
    is_privileged.then_some(()).ok_or_else(unprivileged)
}

pub(super) fn status(client: &mut Client) -> Result<Row> {
    let rows = client.query(STATUS)?;
    Ok(rows.iter().map(|row| (row.text("name"), row.text("setting"))).collect())
}

/// Returns the gap of a standby that may be cut off from its primary, or may be meant to read only an archive.
pub(super) fn hidden_primary(status: &Row) -> Option<Gap> {
    let is_unexplained = status.is_on("standby") && status.number("receivers") == 0.0 && !status.has("has_primary");
    let reason = "it streams no WAL, and reading primary_conninfo needs pg_read_all_settings";
    is_unexplained.then(|| Gap::new("replication source", reason.to_owned()).essential())
}

pub(super) fn objects(client: &mut Client) -> Result<Vec<Row>> {
    client.query(OBJECTS)
}

/// Returns the number of slots that a client without privileges can take.
pub(crate) fn usable_connections(status: &Row) -> f64 {
    status.number("max_connections")
        - status.number("superuser_reserved_connections")
        - status.number("reserved_connections").max(0.0)
}

/// Returns the database of the slow statement, or else of any that has just run.
fn busy_database(samples: Samples<'_>) -> Option<String> {
    let is_recent = |session: &&Session| session.last_seconds.is_some() && !session.user.is_empty();
    let recent = || {
        samples
            .sightings()
            .filter(is_recent)
            .find(|session| !session.is_sampling())
    };
    let session = SlowStatement::find(samples).map(|slow| slow.longest).or_else(recent)?;
    Some(session.database.clone())
}

/// Reads the tables of a database, which are visible only from inside it. That connection is brief: it takes a slot.
fn read_tables(reader: &mut Reader, database: &str) -> Result<Vec<Row>> {
    if reader.server().database == database {
        return reader.client.query(TABLES);
    }
    reader.client.connect_to(database)?.query(TABLES)
}

pub(super) fn observe(reader: &mut Reader, time: Duration, seen: &mut Observation) -> Result<()> {
    let mut baselines = Vec::<TableBaseline>::new();
    repeat(SAMPLES, time, || {
        seen.push(reader.sample()?);
        if let Some(database) = busy_database(seen.window())
            && baselines.iter().all(|baseline| baseline.database != database)
            && seen.has_spare_slots()
        {
            let time = Instant::now();
            let rows = seen.optional("tables", read_tables(reader, &database));
            baselines.push(TableBaseline { database, time, rows });
        }
        Ok(())
    })?;
    seen.read_status(reader)?;
    seen.read_objects(reader)?;
    if let Some(database) = busy_database(seen.window()) {
        let baseline = baselines.iter().find(|baseline| baseline.database == database);
        // The next connection may need this one's slot.
        if reader.server().database != database {
            reader.client.close();
        }
        let rows = seen.optional("tables", read_tables(reader, &database));
        add_tables(seen, rows, baseline);
    }
    Ok(())
}

fn add_tables(seen: &mut Observation, rows: Vec<Row>, baseline: Option<&TableBaseline>) {
    let seconds = baseline.map_or(1.0, |baseline| baseline.time.elapsed().as_secs_f64().max(1.0));
    let earlier = baseline.map_or(&[][..], |baseline| &baseline.rows);
    for catalog in rows {
        let before = earlier.iter().find(|row| row.text("relid") == catalog.text("relid"));
        let delta = |name| before.map_or(f64::NAN, |before| catalog.number(name) - before.number(name));
        seen.lookup_rate += delta("lookups").max(0.0) / seconds;
        seen.tables.push(Table {
            scanned: delta("scanned"),
            catalog,
        });
    }
}
