//! Lists the sessions of MySQL and MariaDB.
//!
//! The tables of the process list and of InnoDB have no indexes, so they are joined here. The process list is read
//! last. A stamp is therefore never newer than the statement that is shown with it.

use std::collections::{HashMap, HashSet};

use super::locks::{self, RowLockCache};
use crate::{
    DatabaseError, Result,
    connection::Client,
    model::{Product, Progress, ROW_LOCK, Session},
    reader::{
        queues,
        sample::{self, MAX_SESSIONS, Sample},
        stamps::mysql_stamp,
    },
    row::Row,
    statement::{Dialect, StatementCache},
};

/// `ER_SPECIFIC_ACCESS_DENIED_ERROR`.
const ACCESS_DENIED: &str = "1227";
/// The limit on the idle sessions whose last statements are looked up.
const MAX_LAST_STATEMENTS: usize = 200;
/// A transaction that has been idle for less is between two statements.
const MIN_IDLE_SECONDS: f64 = 1.0;
/// The commands of a connection that serves a client, and not replication or the server itself.
const CLIENT_COMMANDS: [&str; 7] = [
    "Sleep",
    "Query",
    "Execute",
    "Bulk_execute",
    "Fetch",
    "Prepare",
    "Killed",
];
/// The users of the threads that take no connection slot.
const SYSTEM_USERS: [&str; 2] = ["system user", "event_scheduler"];
/// The start of the statements that run for each sample. The process list shows no application name.
const MARKER: &str = "/* qd */";

/// Both servers subtract their start from the statement's start to get the uptime, so the difference is exact.
const MARIADB_IDENTITY: &str = "SET @qd_server = (SELECT CONCAT(@@server_id, '/', \
    UNIX_TIMESTAMP() - CAST(variable_value AS SIGNED)) FROM information_schema.GLOBAL_STATUS \
    WHERE variable_name = 'UPTIME')";
const MYSQL_IDENTITY: &str = "SET @qd_server = (SELECT CONCAT(@@server_uuid, '/', \
    UNIX_TIMESTAMP() - CAST(variable_value AS SIGNED)) FROM performance_schema.global_status \
    WHERE variable_name = 'Uptime')";
const OWN_EVENT: &str = "SELECT event_id FROM performance_schema.events_statements_current \
    JOIN performance_schema.threads USING (thread_id) WHERE processlist_id = CONNECTION_ID()";

/// This needs the PROCESS privilege, so a login that would see only its own sessions gets an error.
const TRANSACTIONS: &str = concat!(
    "/* qd */ SELECT trx_mysql_thread_id AS id, trx_id, trx_state, trx_requested_lock_id AS request, \
     trx_lock_structs AS locks, trx_rows_modified AS modified, \
     TIMESTAMPDIFF(SECOND, trx_started, CONVERT_TZ(NOW(), @@time_zone, 'SYSTEM')) AS seconds, ",
    mysql_stamp!(transaction),
    " AS stamp FROM information_schema.INNODB_TRX ORDER BY trx_started LIMIT 20000"
);

macro_rules! processes {
    ($columns:literal, $statement:ident) => {
        concat!(
            "/* qd */ SELECT id, user AS login, db, host AS address, command, command <> 'Sleep' AS active, \
             LEFT(info, 2048) AS query, state AS wait, ",
            $columns,
            ", ",
            mysql_stamp!(session),
            " AS session_stamp, ",
            mysql_stamp!($statement),
            " AS statement_stamp FROM information_schema.PROCESSLIST WHERE id <> CONNECTION_ID()"
        )
    };
}

/// Sorting the list would copy all statements once more, so that is done only for one that is too long.
const MARIADB_PROCESSES: [&str; 2] = [
    concat!(
        processes!("time_ms / 1000 AS seconds, stage, max_stage, progress", query_id),
        " LIMIT 20000"
    ),
    concat!(
        processes!("time_ms / 1000 AS seconds, stage, max_stage, progress", query_id),
        " ORDER BY active DESC, time DESC LIMIT 20000"
    ),
];
const MYSQL_PROCESSES: [&str; 2] = [
    concat!(processes!("time AS seconds", start), " LIMIT 20000"),
    concat!(
        processes!("time AS seconds", start),
        " ORDER BY active DESC, time DESC LIMIT 20000"
    ),
];
const COUNT: &str = "SHOW GLOBAL STATUS LIKE 'Threads_connected'";

/// MySQL's process list counts whole seconds, and has no ID for a statement. Stages are recorded only if enabled.
const EVENTS: &str = "/* qd */ SELECT processlist_id AS id, s.event_id, s.timer_wait / 1e12 AS seconds, \
    SUBSTRING_INDEX(g.event_name, '/', -1) AS phase, g.work_completed / NULLIF(g.work_estimated, 0) AS fraction \
    FROM performance_schema.threads t JOIN performance_schema.events_statements_current s USING (thread_id) \
    LEFT JOIN performance_schema.events_stages_current g ON g.thread_id = t.thread_id AND g.end_event_id IS NULL \
    WHERE processlist_command <> 'Sleep' AND processlist_id IS NOT NULL AND s.nesting_event_level = 0 \
    AND s.end_event_id IS NULL LIMIT 20000";

const LAST_STATEMENTS: &str = "/* qd */ SELECT processlist_id AS id, LEFT(sql_text, 2048) AS query \
    FROM performance_schema.threads JOIN performance_schema.events_statements_current USING (thread_id) \
    WHERE FIND_IN_SET(processlist_id, $1) AND nesting_event_level = 0 AND sql_text IS NOT NULL";

/// The state that one connection's samples share.
#[derive(Debug, Default)]
pub(in crate::reader) struct MySqlReader {
    /// Whether the Performance Schema records statements, and the login may read them.
    has_events: bool,
    row_locks: RowLockCache,
}

impl MySqlReader {
    /// Checks the login's privileges, and sets the variable that the stamps need.
    pub(in crate::reader) fn prepare(&mut self, client: &mut Client) -> Result<()> {
        transactions(client)?;
        let is_mariadb = client.server().product == Product::MariaDb;
        client.query(if is_mariadb { MARIADB_IDENTITY } else { MYSQL_IDENTITY })?;
        self.has_events = match client.query(OWN_EVENT) {
            Err(DatabaseError::Refused { .. }) => false,
            rows => !rows?.is_empty(),
        };
        Ok(())
    }

    pub(in crate::reader) fn has_events(&self) -> bool {
        self.has_events
    }

    pub(in crate::reader) fn sample(&mut self, client: &mut Client, statements: &mut StatementCache) -> Result<Sample> {
        let is_mariadb = client.server().product == Product::MariaDb;
        let mut sample = Sample::default();
        let transactions = transactions(client)?;
        let uses_events = self.has_events && !is_mariadb;
        let events = uses_events.then(|| client.query(EVENTS)).transpose()?;
        let [unsorted, sorted] = if is_mariadb { MARIADB_PROCESSES } else { MYSQL_PROCESSES };
        let mut rows = client.query(unsorted)?;
        let takes_slot = |row: &&Row| !SYSTEM_USERS.contains(&row.text("login"));
        sample.used = rows.iter().filter(takes_slot).count() as u64 + 1;
        if rows.len() >= MAX_SESSIONS {
            rows = client.query(sorted)?;
            let count = client.query(COUNT)?;
            sample.mark_truncated(count.first().ok_or(DatabaseError::InvalidReply)?.number("value") as u64);
        }

        sample.sessions = parse(&rows, &transactions, statements);
        match events {
            Some(events) => add_events(&mut sample.sessions, &events),
            None if !is_mariadb => round_young_statements(&mut sample),
            None => {}
        }
        let locks = HashSet::<_>::from_iter(sample.sessions.iter().filter_map(Session::lock));
        if locks.contains(ROW_LOCK) {
            self.row_locks.add_blockers(client, &transactions, &mut sample)?;
        }
        if locks.iter().any(|lock| *lock != ROW_LOCK) {
            locks::add_metadata_blockers(client, &mut sample)?;
        }
        queues::infer_locked_objects(&mut sample.sessions);
        let blockers = HashSet::from_iter(
            sample
                .sessions
                .iter()
                .flat_map(|session| session.blockers.iter().copied()),
        );
        // The threads of replication and events are listed only while they block a client.
        let mut is_client = rows.iter().map(is_client);
        sample
            .sessions
            .retain(|session| is_client.next() == Some(true) || blockers.contains(&session.id));
        if self.has_events {
            add_last_statements(client, statements, &blockers, &mut sample)?;
        }
        Ok(sample)
    }
}

fn transactions(client: &mut Client) -> Result<Vec<Row>> {
    client.query(TRANSACTIONS).map_err(|error| match error.code() {
        ACCESS_DENIED => DatabaseError::Unprivileged {
            missing: "PROCESS".to_owned(),
        },
        _ => error,
    })
}

fn is_client(row: &Row) -> bool {
    CLIENT_COMMANDS.contains(&row.text("command")) && row.text("login") != "system user"
}

/// Returns one session for each row of the process list.
pub(in crate::reader) fn parse(rows: &[Row], transactions: &[Row], statements: &mut StatementCache) -> Vec<Session> {
    // A change of the schema can have a second transaction, and the oldest is the session's.
    let transactions = HashMap::<_, _>::from_iter(transactions.iter().rev().map(|row| (row.text("id"), row)));
    let parse = |row: &Row| {
        let mut session = sample::session(row);
        session.is_monitor = row.text("query").starts_with(MARKER);
        session.progress = progress(row);
        sample::set_statement(&mut session, row.text("query").to_owned(), Dialect::Mysql, statements);
        if let Some(transaction) = transactions.get(row.text("id")) {
            add_transaction(&mut session, transaction);
        }
        session
    };
    rows.iter().map(parse).collect()
}

fn add_transaction(session: &mut Session, transaction: &Row) {
    session.stamp.transaction = transaction.get("stamp").map(str::to_owned);
    session.transaction_seconds = transaction.text("seconds").parse().ok();
    session.rows_modified = transaction.text("modified").parse().ok();
    session.has_written = session.rows_modified.map(|rows| rows > 0);
    // InnoDB's list can be 100 ms old.
    if session.is_active && transaction.text("trx_state") == "LOCK WAIT" {
        "LOCK WAIT".clone_into(&mut session.wait);
    }
}

/// Returns MariaDB's progress, which is the percentage of the current stage.
fn progress(row: &Row) -> Option<Progress> {
    (row.number("max_stage") > 0.0).then(|| Progress {
        phase: format!(
            "{}, stage {} of {}",
            row.text("wait"),
            row.text("stage"),
            row.text("max_stage")
        ),
        fraction: sample::fraction(row.number("progress") / 100.0),
    })
}

/// A statement that is counted as one second old may have only just started.
fn is_young(session: &Session) -> bool {
    session.is_active && session.seconds <= 1.0
}

pub(in crate::reader) fn add_events(sessions: &mut [Session], events: &[Row]) {
    let events = HashMap::<_, _>::from_iter(events.iter().map(|row| (row.number("id") as u64, row)));
    for session in sessions.iter_mut().filter(|session| session.is_active) {
        let event = events.get(&session.id);
        session.stamp.statement = event.and_then(|event| event.get("event_id")).map(str::to_owned);
        if is_young(session) {
            // An older event is that of the previous statement.
            let seconds = event.map(|event| event.number("seconds"));
            session.seconds = seconds
                .filter(|seconds| *seconds <= session.seconds + 1.0)
                .unwrap_or(0.0);
        }
        session.progress = event.and_then(|event| {
            Some(Progress {
                fraction: Some(sample::fraction(event.number("fraction"))?),
                phase: event.text("phase").to_owned(),
            })
        });
    }
}

fn round_young_statements(sample: &mut Sample) {
    if sample.sessions.iter().any(is_young) {
        let reason = "the Performance Schema is off, or this login may not read it";
        sample.gaps.push(sample::Gap::new("statement times", reason.to_owned()));
    }
    for session in sample.sessions.iter_mut().filter(|session| is_young(session)) {
        session.seconds = 0.0;
    }
}

/// Adds the last statements of idle blockers, and of the oldest idle transactions. The process list has none.
fn add_last_statements(
    client: &mut Client,
    statements: &mut StatementCache,
    blockers: &HashSet<u64>,
    sample: &mut Sample,
) -> Result<()> {
    let is_wanted = |session: &&Session| {
        let is_left_open = session.is_idle_in_transaction() && session.seconds >= MIN_IDLE_SECONDS;
        !session.is_active && (is_left_open || blockers.contains(&session.id))
    };
    let mut wanted = Vec::from_iter(sample.sessions.iter().filter(is_wanted));
    if wanted.is_empty() {
        return Ok(());
    }
    wanted.sort_by_key(|session| std::cmp::Reverse((blockers.contains(&session.id), session.seconds as u64)));
    let ids = Vec::from_iter(
        wanted
            .iter()
            .take(MAX_LAST_STATEMENTS)
            .map(|session| session.id.to_string()),
    );
    let indexes = queues::index_by_id(&sample.sessions);
    for row in sample.optional("last statements", client.query_with(LAST_STATEMENTS, &[&ids.join(",")]))? {
        if let Some(index) = indexes.get(&(row.number("id") as u64)) {
            let sql = row.text("query").to_owned();
            sample::set_statement(&mut sample.sessions[*index], sql, Dialect::Mysql, statements);
        }
    }
    Ok(())
}
