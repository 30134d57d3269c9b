//! Observes PostgreSQL 10 and later.

pub(super) mod pgbouncer;
mod rules;
mod titles;
mod wire;

use std::time::Instant;

use qd_inspect::ProcessDir;

use self::wire::PostgresClient;
use super::{
    connection::{Connection, DatabaseError, Identity, Result},
    row::{Counters, Row},
    server::Server,
    sessions::{SAMPLES, Session, SlowStatement},
    statement::Dialect,
    tables::Table,
};

/// These override the settings that a database's owner can attach to it.
const OPTIONS: &str = "-c search_path=pg_catalog,pg_temp -c statement_timeout=3000 -c lock_timeout=500 \
    -c max_parallel_workers_per_gather=0 -c standard_conforming_strings=on";

/// `pg_blocking_pids` briefly locks the lock manager, so it is called only for the oldest waiters.
const ACTIVITY: &str = "SELECT pid AS id, usename AS login, datname AS db, application_name AS application, \
    host(client_addr) || ':' || client_port AS address, state = 'active' AS active, left(query, 2048) AS query, \
    extract(epoch FROM now() - state_change) AS seconds, \
    extract(epoch FROM now() - xact_start) AS transaction_seconds, \
    CASE WHEN state_change > now() - interval '0.3 s' THEN extract(epoch FROM state_change - query_start) END \
    AS last_seconds, wait_event_type || ':' || wait_event AS wait, \
    CASE WHEN wait_event_type = 'Lock' AND row_number() OVER (PARTITION BY wait_event ORDER BY query_start) <= 20 \
    THEN array_to_string(pg_blocking_pids(pid), ',') END AS blockers \
    FROM pg_stat_activity WHERE backend_type IN ('client backend', 'autovacuum worker') \
    AND application_name <> 'qd why' ORDER BY state = 'idle', xact_start LIMIT 2000";

const STATUS: &str = "SELECT name, setting FROM pg_settings WHERE name IN ('max_connections', 'port', 'autovacuum', \
    'superuser_reserved_connections', 'reserved_connections', 'default_transaction_read_only', 'work_mem', \
    'synchronous_standby_names', 'shared_buffers', 'block_size', 'recovery_min_apply_delay') \
    UNION ALL SELECT key, value FROM json_each_text((SELECT to_json(s) FROM (SELECT \
    pg_has_role('pg_read_all_stats', 'USAGE') AS privileged, pg_is_in_recovery() AS standby, \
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
    sum(conflicts) AS conflicts, sum(blks_read) AS reads, sum(blks_hit) AS hits FROM pg_stat_database) s))";

/// Limits, overrides and slots, and whatever holds vacuum back.
const OBJECTS: &str = "SELECT 'role' AS kind, rolname::text AS name, rolconnlimit::numeric AS amount FROM pg_roles \
    WHERE rolconnlimit > 0 AND NOT rolsuper \
    UNION ALL SELECT 'database', datname, datconnlimit FROM pg_database WHERE datconnlimit > 0 \
    UNION ALL SELECT 'read-only', coalesce('role ' || rolname, 'database ' || datname), 0 FROM pg_db_role_setting \
    LEFT JOIN pg_roles r ON r.oid = setrole LEFT JOIN pg_database d ON d.oid = setdatabase \
    WHERE setconfig::text ~* 'default_transaction_read_only=(on|t|y|1)' \
    UNION ALL SELECT 'slot', slot_name, CASE WHEN NOT pg_is_in_recovery() THEN pg_current_wal_lsn() - restart_lsn END \
    FROM pg_replication_slots WHERE NOT active \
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

#[derive(Default)]
struct Observation {
    samples: Vec<Vec<Session>>,
    status: Counters,
    objects: Vec<Row>,
    tables: Vec<Table>,
    /// The table and index scans per second, which also count the statements inside a transaction.
    lookup_rate: f64,
}

/// The first reading of one database's tables.
struct TableBaseline {
    database: String,
    time: Instant,
    rows: Vec<Row>,
}

pub(super) fn examine(server: &Server<'_>) {
    let mut observation = Observation::default();
    match observe(server, &mut observation) {
        Ok(()) => server.report(
            rules::judge(server, &observation),
            Some("lock queue, slow query or lack of connections"),
        ),
        Err(error) => {
            server.report_gap(&error, "TABLE pg_stat_activity");
            let suspects = if observation.samples.is_empty() {
                titles::judge(server, &titles::observe(server), &error)
            } else {
                rules::judge(server, &observation)
            };
            server.report(suspects, None);
        }
    }
}

/// Returns the role to log in as. The official image names its superuser in `POSTGRES_USER`.
fn role(server: &Server<'_>) -> String {
    let configured = if qd_root::is_root() {
        ProcessDir::new(server.pid).variable("POSTGRES_USER")
    } else {
        std::env::var("PGUSER").ok()
    };
    configured
        .or_else(|| Identity::Owner.name(server))
        .unwrap_or_else(|| "postgres".to_owned())
}

fn login<'a>(server: &'a Server<'a>, database: &str) -> Result<PostgresClient<'a>> {
    let connection = Connection::open(server, Identity::Owner)?;
    PostgresClient::login(
        connection,
        &[("user", &role(server)), ("database", database), ("options", OPTIONS)],
    )
}

fn status(client: &mut PostgresClient<'_>) -> Result<Row> {
    Ok(client
        .select(STATUS)?
        .iter()
        .map(|it| (it.text("name"), it.text("setting")))
        .collect())
}

/// Returns the database of the slow statement, or else of any that has just run.
fn busy_database(samples: &[Vec<Session>]) -> Option<&str> {
    let recent = || {
        samples
            .iter()
            .flatten()
            .find(|it| it.last_seconds.is_some() && !it.user.is_empty())
    };
    Some(
        &SlowStatement::find(samples)
            .map(|it| it.longest)
            .or_else(recent)?
            .database,
    )
}

fn observe(server: &Server<'_>, observation: &mut Observation) -> Result<()> {
    let (mut client, start) = (login(server, "postgres")?, Instant::now());
    observation.status.before = status(&mut client)?;
    if !observation.status.before.is_on("privileged") {
        return Err(DatabaseError::Unprivileged);
    }
    // A table is visible only in its own database. That connection is brief, since it takes a slot.
    let tables =
        |database: &str| server.optional("tables", login(server, database).and_then(|mut it| it.select(TABLES)));
    let mut baselines = Vec::<TableBaseline>::new();
    server.repeat(SAMPLES, || {
        let rows = client.select(ACTIVITY)?;
        observation
            .samples
            .push(rows.iter().map(|it| Session::from_row(it, Dialect::Postgres)).collect());
        if let Some(database) = busy_database(&observation.samples)
            && baselines.iter().all(|it| it.database != database)
            && rules::has_spare_connections(&observation.status.before, rows.len())
        {
            baselines.push(TableBaseline {
                database: database.to_owned(),
                time: Instant::now(),
                rows: tables(database),
            });
        }
        Ok(())
    })?;
    (observation.status.after, observation.status.seconds) = (status(&mut client)?, start.elapsed().as_secs_f64());
    observation.objects = client.select(OBJECTS)?;
    drop(client);
    if let Some(database) = busy_database(&observation.samples) {
        let baseline = baselines.iter().find(|it| it.database == database);
        let seconds = baseline.map_or(1.0, |it| it.time.elapsed().as_secs_f64().max(1.0));
        for catalog in tables(database) {
            let before = baseline.and_then(|it| it.rows.iter().find(|it| it.text("relid") == catalog.text("relid")));
            let delta = |name| before.map_or(f64::NAN, |it| catalog.number(name) - it.number(name));
            observation.lookup_rate += delta("lookups").max(0.0) / seconds;
            observation.tables.push(Table {
                scanned: delta("scanned"),
                catalog,
            });
        }
    }
    Ok(())
}
