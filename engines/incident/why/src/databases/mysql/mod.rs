//! Observes MySQL and MariaDB.

mod rules;
mod wire;

use std::time::Instant;

use qd_diagnosis::text;

use self::wire::MySqlClient;
use super::{
    connection::{Connection, DatabaseError, Identity, Result},
    locks,
    row::{Counters, Row},
    server::Server,
    sessions::{SAMPLES, Session, SlowStatement},
    statement::Dialect,
    tables::Table,
};

const TOO_MANY_CONNECTIONS: &str = "1040";
const SYNTAX_ERROR: &str = "1064";
/// The number of samples in which the holders of locks are looked up.
const MAX_LOCK_SAMPLES: u32 = 3;

const MARIADB_LIMITS: &str = "SET SESSION max_statement_time = 3, lock_wait_timeout = 1, tx_read_only = 1, \
    autocommit = 1, sql_mode = '', group_concat_max_len = 16384";
/// Without an expiry of 0, reading a table's statistics would store them.
const MYSQL_LIMITS: &str = "SET SESSION max_execution_time = 3000, lock_wait_timeout = 1, transaction_read_only = 1, \
    autocommit = 1, sql_mode = '', group_concat_max_len = 16384 /*!80003 , information_schema_stats_expiry = 0 */";

/// `INNODB_TRX` needs the PROCESS privilege, so a login that would see only its own sessions gets an error.
const ACTIVITY: &str = "SELECT id, user AS login, db, host AS address, command <> 'Sleep' AS active, \
    LEFT(info, 2048) AS query, time /*M! * 0 + time_ms / 1000 */ AS seconds, \
    TIMESTAMPDIFF(SECOND, trx_started, CONVERT_TZ(NOW(), @@time_zone, 'SYSTEM')) AS transaction_seconds, \
    IF(trx_state = 'LOCK WAIT', trx_state, state) AS wait \
    FROM information_schema.PROCESSLIST LEFT JOIN information_schema.INNODB_TRX ON trx_mysql_thread_id = id \
    WHERE id <> CONNECTION_ID() AND command IN ('Sleep', 'Query', 'Execute', 'Prepare', 'Killed') \
    AND user <> 'system user' ORDER BY active DESC, trx_id IS NULL LIMIT 2000";

/// MySQL's process list counts whole seconds.
const STATEMENT_TIMES: &str = "SELECT processlist_id AS id, timer_wait / 1e12 AS seconds \
    FROM performance_schema.events_statements_current JOIN performance_schema.threads USING (thread_id) \
    WHERE nesting_event_level = 0 AND processlist_id IS NOT NULL AND timer_wait IS NOT NULL LIMIT 2000";

const INNODB_LOCK_WAITS: &str = "SELECT w.trx_mysql_thread_id AS waiter, b.trx_mysql_thread_id AS blocker \
    FROM information_schema.INNODB_LOCK_WAITS JOIN information_schema.INNODB_TRX w ON w.trx_id = requesting_trx_id \
    JOIN information_schema.INNODB_TRX b ON b.trx_id = blocking_trx_id ORDER BY w.trx_wait_started LIMIT 2000";
const DATA_LOCK_WAITS: &str = "SELECT w.trx_mysql_thread_id AS waiter, b.trx_mysql_thread_id AS blocker \
    FROM performance_schema.data_lock_waits \
    JOIN information_schema.INNODB_TRX w ON w.trx_id = requesting_engine_transaction_id \
    JOIN information_schema.INNODB_TRX b ON b.trx_id = blocking_engine_transaction_id \
    ORDER BY w.trx_wait_started LIMIT 2000";
/// Ordinary readers and writers do not block each other.
const METADATA_LOCK_WAITS: &str = "SELECT wt.processlist_id AS waiter, bt.processlist_id AS blocker \
    FROM performance_schema.metadata_locks w JOIN performance_schema.metadata_locks b \
    ON w.object_type = b.object_type AND w.object_schema <=> b.object_schema AND w.object_name <=> b.object_name \
    JOIN performance_schema.threads wt ON wt.thread_id = w.owner_thread_id \
    JOIN performance_schema.threads bt ON bt.thread_id = b.owner_thread_id \
    WHERE w.lock_status = 'PENDING' AND b.lock_status = 'GRANTED' AND wt.processlist_id <> bt.processlist_id \
    AND NOT (w.lock_type IN ('SHARED_READ', 'SHARED_WRITE', 'INTENTION_EXCLUSIVE') \
    AND b.lock_type IN ('SHARED_READ', 'SHARED_WRITE', 'INTENTION_EXCLUSIVE')) LIMIT 2000";

const VARIABLES: &str = "SHOW GLOBAL VARIABLES WHERE variable_name IN ('max_connections', 'max_user_connections', \
    'read_only', 'super_read_only', 'innodb_read_only', 'innodb_buffer_pool_size', 'tmp_table_size', \
    'sort_buffer_size')";

const TABLES: &str = "SELECT table_name AS name, table_rows AS live, fields, indexed FROM information_schema.TABLES \
    JOIN (SELECT table_name, GROUP_CONCAT(column_name SEPARATOR '\n') AS fields FROM information_schema.COLUMNS \
    WHERE table_schema = DATABASE() GROUP BY table_name) c USING (table_name) \
    LEFT JOIN (SELECT table_name, GROUP_CONCAT(IFNULL(column_name, '*') SEPARATOR '\n') AS indexed \
    FROM information_schema.STATISTICS WHERE table_schema = DATABASE() AND seq_in_index = 1 GROUP BY table_name) i \
    USING (table_name) WHERE table_schema = DATABASE() ORDER BY table_rows DESC LIMIT 100";

#[derive(Default)]
struct Observation {
    samples: Vec<Vec<Session>>,
    status: Counters,
    variables: Row,
    /// One row for each replication source, with the older column names.
    sources: Vec<Row>,
    tables: Vec<Table>,
}

pub(super) fn examine(server: &Server<'_>) {
    let mut observation = Observation::default();
    let result = observe(server, &mut observation);
    let mut suspects = rules::judge(server, &observation);
    if let Err(error) = &result {
        server.report_gap(error, "SHOW FULL PROCESSLIST");
        if error.code() == TOO_MANY_CONNECTIONS {
            suspects.push(
                server
                    .connection_limit(text!("max_connections"), Vec::new())
                    .with_note(error.note()),
            );
        }
    }
    server.report(
        suspects,
        result
            .is_ok()
            .then_some("lock queue, slow query or lack of connections"),
    );
}

fn values(client: &mut MySqlClient<'_>, sql: &'static str) -> Result<Row> {
    Ok(client
        .query(sql)?
        .iter()
        .map(|it| (it.text("variable_name"), it.text("value")))
        .collect())
}

fn observe(server: &Server<'_>, observation: &mut Observation) -> Result<()> {
    let user = Identity::Caller.name(server).unwrap_or_default();
    let login = |index| MySqlClient::login(Connection::open_nth(server, Identity::Caller, index)?, &user);
    let client = &mut match login(0) {
        // Only its greeting identifies a socket of the X protocol that was given another name.
        Err(DatabaseError::InvalidReply) => login(1)?,
        result => result?,
    };
    let is_mariadb = client.version.contains("MariaDB");
    let row_locks = if is_mariadb || client.version.starts_with("5.") {
        INNODB_LOCK_WAITS
    } else {
        DATA_LOCK_WAITS
    };
    client.query(if is_mariadb { MARIADB_LIMITS } else { MYSQL_LIMITS })?;
    observation.variables = values(client, VARIABLES)?;
    observation.status.before = values(client, "SHOW GLOBAL STATUS")?;
    let (start, mut lock_samples) = (Instant::now(), 0);
    server.repeat(SAMPLES, || {
        let mut sessions = Vec::from_iter(
            client
                .query(ACTIVITY)?
                .iter()
                .map(|it| Session::from_row(it, Dialect::Mysql)),
        );
        let is_young = |it: &Session| it.is_active && it.seconds <= 1.0;
        if !is_mariadb && sessions.iter().any(is_young) {
            let times = server.optional("statement times", client.query(STATEMENT_TIMES));
            for session in sessions.iter_mut().filter(|it| is_young(it)) {
                session.seconds = times
                    .iter()
                    .find(|it| it.number("id") == session.id as f64)
                    .map_or(0.0, |it| it.number("seconds"));
            }
        }
        if lock_samples < MAX_LOCK_SAMPLES && sessions.iter().any(locks::is_waiting) {
            lock_samples += 1;
            add_blockers(server, client, row_locks, &mut sessions);
        }
        observation.samples.push(sessions);
        Ok(())
    })?;
    observation.status.after = values(client, "SHOW GLOBAL STATUS")?;
    observation.status.seconds = start.elapsed().as_secs_f64();
    observation.sources = server.optional("replication status", sources(client, is_mariadb));
    if let Some(slow) = SlowStatement::find(&observation.samples).filter(|it| !it.is_sleeping()) {
        let tables = server.optional("tables", tables(client, slow.longest));
        let scanned = observation.status.delta("handler_read_rnd_next");
        observation.tables = tables.into_iter().map(|catalog| Table { catalog, scanned }).collect();
    }
    Ok(())
}

/// Returns the tables of the database that a session's statement names, or else of its default one.
fn tables(client: &mut MySqlClient<'_>, session: &Session) -> Result<Vec<Row>> {
    let (databases, tokens) = (client.query("SHOW DATABASES")?, session.statement.tokens());
    let is_named = |name: &&str| {
        tokens
            .windows(3)
            .any(|it| ["from", "update"].contains(&&*it[0]) && it[1].eq_ignore_ascii_case(name) && it[2] == ".")
    };
    let database = databases
        .iter()
        .map(|it| it.text("database"))
        .find(is_named)
        .unwrap_or(&session.database);
    if database.is_empty() {
        return Ok(Vec::new());
    }
    client.use_database(database)?;
    client.query(TABLES)
}

fn add_blockers(server: &Server<'_>, client: &mut MySqlClient<'_>, row_locks: &'static str, sessions: &mut [Session]) {
    let kinds = sessions.iter().filter_map(|it| it.lock);
    let statements = std::collections::BTreeSet::from_iter(kinds.map(|it| {
        if it == locks::ROW {
            row_locks
        } else {
            METADATA_LOCK_WAITS
        }
    }));
    for wait in statements
        .into_iter()
        .flat_map(|sql| server.optional("locks", client.query(sql)))
    {
        if let Some(waiter) = sessions.iter_mut().find(|it| it.id as f64 == wait.number("waiter")) {
            waiter.blockers.extend(wait.text("blocker").parse::<u64>());
        }
    }
}

fn sources(client: &mut MySqlClient<'_>, is_mariadb: bool) -> Result<Vec<Row>> {
    let rows = match client.query(if is_mariadb {
        "SHOW ALL SLAVES STATUS"
    } else {
        "SHOW REPLICA STATUS"
    }) {
        Err(error) if error.code() == SYNTAX_ERROR => client.query("SHOW SLAVE STATUS"),
        rows => rows,
    };
    let rename =
        |(name, value): (String, String)| (name.replace("replica_", "slave_").replace("source", "master"), value);
    Ok(rows?
        .into_iter()
        .map(|row| row.0.into_iter().map(rename).collect())
        .collect())
}
