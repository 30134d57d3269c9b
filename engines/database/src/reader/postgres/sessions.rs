//! Lists PostgreSQL's sessions, with their blockers and progress.
//!
//! A quiet server gets one statement for each sample. The others are sent only while they have something to show.

use std::collections::BTreeSet;

use crate::{
    DatabaseError, Result,
    connection::{APPLICATION_NAME, Client},
    model::{Progress, Session},
    reader::{
        queues::{self, LockRequest},
        sample::{self, Gap, MAX_SESSIONS, Sample},
        stamps::postgres_stamp,
    },
    row::Row,
    statement::{Dialect, StatementCache},
};

const MAX_LOCKS: usize = 60_000;

/// Selects the start of the column `query` for [`unescape`].
///
/// A statement may be in the encoding of its own database, so it is sent as escaped bytes. Otherwise one in Latin-1
/// could fail the whole reply.
macro_rules! escaped_query {
    () => {
        "encode(substr(replace(query, chr(92), chr(92) || chr(92))::bytea, 1, 2048), 'escape') AS query"
    };
}
pub(crate) use escaped_query;

/// `date_part` is cheaper than `extract`, which gives a `numeric` since PostgreSQL 14.
macro_rules! activity {
    ($condition:literal) => {
        concat!(
            "SELECT pid AS id, usename AS login, datname AS db, application_name AS application, \
             host(client_addr) || ':' || client_port AS address, state, ",
            escaped_query!(),
            ", date_part('epoch', now() - state_change) AS seconds, \
             date_part('epoch', now() - xact_start) AS transaction_seconds, \
             CASE WHEN state_change > now() - interval '0.3 s' THEN date_part('epoch', state_change - query_start) END \
             AS last_seconds, wait_event_type || ':' || wait_event AS wait, backend_xid AS xid, ",
            postgres_stamp!(session),
            " AS session_stamp, ",
            postgres_stamp!(transaction),
            " AS transaction_stamp, ",
            postgres_stamp!(statement),
            " AS statement_stamp FROM pg_stat_activity WHERE ",
            $condition
        )
    };
}

/// A session without a start is one that the login may not see, as after its role was revoked.
const CLIENTS: &str = activity!(
    "(backend_type IN ('client backend', 'autovacuum worker') OR backend_start IS NULL) AND pid <> pg_backend_pid() \
     ORDER BY state = 'idle', xact_start LIMIT 20000"
);
/// Background workers and WAL senders are listed only while they block a client.
const WORKERS: &str = activity!(
    "pid = ANY (string_to_array($1, ',')::int[]) AND pid <> pg_backend_pid() AND datname IS NOT NULL \
     AND backend_type <> 'parallel worker'"
);
const COUNT: &str = "SELECT count(*) AS used FROM pg_stat_activity WHERE backend_type = 'client backend'";

/// The locks on everything that a session waits for. Locks on the fast path conflict with no waiter.
///
/// The head of a row's queue waits for a transaction, and only its tuple lock has the table. A relation's ID means
/// something else in each database.
const LOCKS: &str = "WITH locks AS (SELECT pid, mode, granted, locktype, database, relation, \
    ROW(locktype, database, relation, page, tuple, virtualxid, transactionid, classid, objid, objsubid)::text AS object \
    FROM pg_locks WHERE NOT fastpath AND mode <> 'SIReadLock') \
    SELECT object, coalesce(pid, 0) AS id, mode, granted, CASE WHEN (NOT granted OR locktype = 'tuple') \
    AND database IN (0, (SELECT oid FROM pg_database WHERE datname = current_database())) \
    THEN (SELECT relname FROM pg_class WHERE oid = relation) END AS name \
    FROM locks WHERE locktype = 'tuple' OR object IN (SELECT object FROM locks WHERE NOT granted) LIMIT 60000";

/// Each phase has counters of its own, and those of earlier phases keep their last values.
const PROGRESS: &str = "SELECT pid AS id, phase, CASE phase WHEN 'scanning heap' THEN heap_blks_scanned \
    WHEN 'vacuuming heap' THEN heap_blks_vacuumed END::float8 / nullif(heap_blks_total, 0) AS fraction \
    FROM pg_stat_progress_vacuum \
    UNION ALL SELECT pid, phase, CASE WHEN phase LIKE 'waiting for%' THEN lockers_done::float8 / nullif(lockers_total, 0) \
    WHEN phase LIKE '%scanning%' THEN blocks_done::float8 / nullif(blocks_total, 0) \
    WHEN phase LIKE '%loading%' THEN tuples_done::float8 / nullif(tuples_total, 0) END \
    FROM pg_stat_progress_create_index \
    UNION ALL SELECT pid, phase, CASE phase WHEN 'seq scanning heap' THEN heap_blks_scanned END::float8 \
    / nullif(heap_blks_total, 0) FROM pg_stat_progress_cluster \
    UNION ALL SELECT pid, phase, CASE phase WHEN 'acquiring sample rows' THEN sample_blks_scanned END::float8 \
    / nullif(sample_blks_total, 0) FROM pg_stat_progress_analyze";

/// Each mode with those that it excludes, from the manual's "Conflicting Lock Modes". A pair is listed once.
const CONFLICTS: [(&str, &[&str]); 5] = [
    (
        "RowExclusiveLock",
        &["ShareLock", "ShareRowExclusiveLock", "ExclusiveLock"],
    ),
    (
        "ShareUpdateExclusiveLock",
        &[
            "ShareUpdateExclusiveLock",
            "ShareLock",
            "ShareRowExclusiveLock",
            "ExclusiveLock",
        ],
    ),
    ("ShareLock", &["ShareRowExclusiveLock", "ExclusiveLock"]),
    ("ShareRowExclusiveLock", &["ShareRowExclusiveLock", "ExclusiveLock"]),
    ("ExclusiveLock", &["RowShareLock", "ExclusiveLock"]),
];

pub(in crate::reader) fn conflicts(first: &str, second: &str) -> bool {
    [first, second].contains(&"AccessExclusiveLock") || queues::is_listed(&CONFLICTS, first, second)
}

pub(in crate::reader) fn sample(client: &mut Client, statements: &mut StatementCache) -> Result<Sample> {
    let rows = client.query(CLIENTS)?;
    let mut sample = parse(&rows, statements)?;
    if rows.len() >= MAX_SESSIONS {
        let count = client.query(COUNT)?;
        sample.mark_truncated(count.first().ok_or(DatabaseError::InvalidReply)?.number("used") as u64);
    }
    if sample.sessions.iter().any(|session| session.lock().is_some()) {
        add_blockers(client, statements, &mut sample)?;
    }
    let may_progress = |session: &Session| {
        session.is_active && (session.statement.is_maintenance() || session.statement.starts_with(&["cluster"]))
    };
    if sample.sessions.iter().any(may_progress) {
        add_progress(client, &mut sample)?;
    }
    Ok(sample)
}

pub(in crate::reader) fn parse(rows: &[Row], statements: &mut StatementCache) -> Result<Sample> {
    if rows.iter().any(|row| !row.has("session_stamp")) {
        return Err(super::unprivileged());
    }
    let sessions = Vec::from_iter(rows.iter().map(|row| session(row, statements)));
    let mut sample = Sample {
        // An autovacuum worker takes no slot, but qd does.
        used: sessions.iter().filter(|session| !session.user.is_empty()).count() as u64 + 1,
        sessions,
        ..Sample::default()
    };
    if rows.iter().any(|row| row.text("state") == "disabled") {
        let gap = Gap::new("statements", "track_activities is off".to_owned());
        sample.gaps.push(gap.essential());
    }
    Ok(sample)
}

fn session(row: &Row, statements: &mut StatementCache) -> Session {
    let state = row.text("state");
    let mut session = sample::session(row);
    session.client.backend = session.id.try_into().ok();
    session.is_active = matches!(state, "active" | "fastpath function call");
    session.is_aborted = state == "idle in transaction (aborted)";
    session.is_monitor = row.text("application") == APPLICATION_NAME;
    session.stamp.transaction = row.get("transaction_stamp").map(str::to_owned);
    session.has_written = session.transaction_seconds.map(|_| row.has("xid"));
    sample::set_statement(&mut session, unescape(row.text("query")), Dialect::Postgres, statements);
    session
}

/// Decodes the `escape` format, which doubles a backslash and has three octal digits for a byte beyond ASCII.
pub(crate) fn unescape(escaped: &str) -> String {
    let mut bytes = Vec::with_capacity(escaped.len());
    let mut rest = escaped;
    while let Some((plain, escape)) = rest.split_once('\\') {
        bytes.extend(plain.as_bytes());
        let octal = escape.get(..3).and_then(|digits| u8::from_str_radix(digits, 8).ok());
        bytes.push(octal.unwrap_or(b'\\'));
        rest = match octal {
            Some(_) => &escape[3..],
            None => escape.strip_prefix('\\').unwrap_or(escape),
        };
    }
    bytes.extend(rest.as_bytes());
    String::from_utf8(bytes).unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned())
}

fn add_blockers(client: &mut Client, statements: &mut StatementCache, sample: &mut Sample) -> Result<()> {
    let rows = sample.optional("locks", client.query(LOCKS))?;
    if rows.len() >= MAX_LOCKS {
        sample
            .gaps
            .push(Gap::new("locks", format!("there are more than {MAX_LOCKS}")));
    }
    let requests = Vec::from_iter(rows.iter().filter_map(LockRequest::from_row));
    queues::assign_blockers(&mut sample.sessions, &requests, conflicts);

    let listed = queues::index_by_id(&sample.sessions);
    let blockers = sample.sessions.iter().flat_map(|session| &session.blockers);
    let unlisted = BTreeSet::from_iter(blockers.filter(|id| **id != 0 && !listed.contains_key(id)));
    if !unlisted.is_empty() {
        let ids = Vec::from_iter(unlisted.into_iter().map(u64::to_string)).join(",");
        let workers = sample.optional("blockers", client.query_with(WORKERS, &[&ids]))?;
        sample
            .sessions
            .extend(workers.iter().map(|row| session(row, statements)));
        // A worker may itself wait for a client.
        queues::assign_blockers(&mut sample.sessions, &requests, conflicts);
    }
    queues::infer_locked_objects(&mut sample.sessions);
    Ok(())
}

fn add_progress(client: &mut Client, sample: &mut Sample) -> Result<()> {
    let indexes = queues::index_by_id(&sample.sessions);
    for row in sample.optional("progress", client.query(PROGRESS))? {
        if let Some(index) = indexes.get(&(row.number("id") as u64)) {
            sample.sessions[*index].progress = Some(Progress {
                phase: row.text("phase").to_owned(),
                fraction: sample::fraction(row.number("fraction")),
            });
        }
    }
    Ok(())
}
