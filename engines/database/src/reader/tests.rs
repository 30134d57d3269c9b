//! Tests on recorded replies.

use super::{
    Observation,
    mysql::{locks as mysql_locks, sessions as mysql_sessions},
    pgbouncer,
    postgres::{hidden_primary, sessions as postgres_sessions},
    queues::{self, Conflicts, LockRequest},
    sample,
};
use crate::{
    DatabaseError,
    model::Session,
    row::Row,
    statement::{Dialect, Statement, StatementCache},
};

fn rows(lines: &[&str]) -> Vec<Row> {
    lines.iter().map(|line| Row::parse(line, '|')).collect()
}

/// Parses `name=value` pairs between bars: the common columns, `query` and `blockers`.
pub(crate) fn session(line: &str) -> Session {
    let row = Row::parse(line, '|');
    Session {
        statement: Statement::new(row.text("query"), Dialect::Postgres),
        blockers: row.text("blockers").split(',').flat_map(str::parse).collect(),
        is_monitor: row.text("application") == "qd",
        ..sample::session(&row)
    }
}

/// Returns the sessions behind locks of the form `ID MODE`, with `?` after that of a waiter. Each is older than the next.
fn queued(locks: &[&str], conflicts: Conflicts) -> Vec<Session> {
    let (mut sessions, mut rows) = (Vec::<Session>::new(), Vec::new());
    for (index, lock) in locks.iter().enumerate() {
        let (id, mode) = lock.trim_end_matches('?').split_once(' ').unwrap();
        let is_granted = !lock.ends_with('?');
        let wait = if is_granted { "" } else { "Lock:relation" };
        rows.push(Row::parse(
            &format!("object=t|id={id}|mode={mode}|granted={is_granted}"),
            '|',
        ));
        sessions.retain(|session| session.id.to_string() != id);
        sessions.push(session(&format!("id={id}|wait={wait}|seconds={}", locks.len() - index)));
    }
    let requests = Vec::from_iter(rows.iter().filter_map(LockRequest::from_row));
    queues::assign_blockers(&mut sessions, &requests, conflicts);
    sessions
}

fn blockers(sessions: &[Session]) -> Vec<(u64, Vec<u64>)> {
    let waiters = sessions.iter().filter(|session| !session.blockers.is_empty());
    waiters.map(|session| (session.id, session.blockers.clone())).collect()
}

#[test]
fn readers_wait_behind_a_change_of_the_schema_and_not_for_its_blocker() {
    let expected = [(3, vec![1, 2]), (4, vec![3]), (5, vec![3])];
    let locks = [
        "1 AccessShareLock",
        "2 RowExclusiveLock",
        "3 AccessExclusiveLock?",
        "4 AccessShareLock?",
        "5 RowExclusiveLock?",
    ];
    assert_eq!(blockers(&queued(&locks, postgres_sessions::conflicts)), expected);
    let locks = [
        "1 SHARED_READ",
        "2 SHARED_WRITE",
        "3 SHARED_UPGRADABLE",
        "3 EXCLUSIVE?",
        "4 SHARED_READ?",
        "5 SHARED_WRITE?",
    ];
    assert_eq!(blockers(&queued(&locks, mysql_locks::conflicts)), expected);
}

#[test]
fn holder_of_a_compatible_mode_is_no_blocker() {
    let locks = ["1 AccessShareLock", "2 RowExclusiveLock", "3 ShareLock?"];
    assert_eq!(blockers(&queued(&locks, postgres_sessions::conflicts)), [(3, vec![2])]);
}

#[test]
fn conflicts_are_those_of_the_manual() {
    let modes = [
        ("AccessShareLock", "       X"),
        ("RowShareLock", "      XX"),
        ("RowExclusiveLock", "    XXXX"),
        ("ShareUpdateExclusiveLock", "   XXXXX"),
        ("ShareLock", "  XX XXX"),
        ("ShareRowExclusiveLock", "  XXXXXX"),
        ("ExclusiveLock", " XXXXXXX"),
        ("AccessExclusiveLock", "XXXXXXXX"),
    ];
    for (mode, expected) in modes {
        let marks = modes.map(|(other, _)| {
            if postgres_sessions::conflicts(mode, other) {
                'X'
            } else {
                ' '
            }
        });
        assert_eq!(String::from_iter(marks), expected, "{mode}");
    }
}

#[test]
fn table_comes_from_the_statement_only_if_the_server_names_none() {
    let mut sessions = ["Lock:tuple", "Lock:relation", "Lock:advisory"]
        .map(|wait| session(&format!("wait={wait}|query=select f(id) from orders")));
    sessions[1].locked_object = Some("items".to_owned());
    queues::infer_locked_objects(&mut sessions);
    assert_eq!(
        sessions.map(|session| session.state_label()),
        ["waits for orders", "waits for items", "waits for an advisory lock"]
    );
}

#[test]
fn postgres_rows_become_sessions() {
    let reply = rows(&[
        r"id=7|login=web|state=active|session_stamp=1|transaction_seconds=2|xid=9|query=select 'caf\303\251 \351 \\101'",
        "id=8|login=web|state=idle in transaction (aborted)|session_stamp=2",
        "id=9|state=active|session_stamp=3|query=autovacuum: VACUUM public.t",
    ]);
    let sample = postgres_sessions::parse(&reply, &mut StatementCache::default()).unwrap();
    let [writer, aborted, _] = &sample.sessions[..] else {
        panic!("{sample:?}")
    };
    assert_eq!(writer.literal_text.as_deref(), Some("select 'café \u{fffd} \\101'"));
    assert_eq!(
        (writer.statement.as_str(), writer.has_written),
        ("select ?", Some(true))
    );
    assert!(aborted.is_idle_in_transaction() && aborted.has_written.is_none());
    assert_eq!(sample.used, 3);
}

#[test]
fn hidden_or_untracked_sessions_are_not_taken_for_idle_ones() {
    let parse = |line| postgres_sessions::parse(&rows(&[line]), &mut StatementCache::default());
    assert!(matches!(
        parse("id=7|login=web"),
        Err(DatabaseError::Unprivileged { .. })
    ));
    assert!(parse("id=7|session_stamp=1|state=disabled").unwrap().gaps[0].is_essential);
}

#[test]
fn row_lock_is_blamed_on_its_holder_and_never_on_an_ambiguous_id() {
    let processes = Vec::from_iter((1..=7).map(|id| Row::parse(&format!("id={id}|active=1"), '|')));
    let transactions = rows(&[
        "id=1|trx_id=11|locks=2|modified=4",
        "id=2|trx_id=12|locks=2|trx_state=LOCK WAIT|request=b",
        "id=3|trx_id=13|locks=2|trx_state=LOCK WAIT|request=c",
        "id=4|trx_id=14|locks=2|trx_state=LOCK WAIT|request=d",
        "id=5|trx_id=15|locks=2|trx_state=LOCK WAIT|request=e",
        "id=6|trx_id=0|locks=2",
        "id=7|trx_id=0|locks=2",
    ]);
    let waits = rows(&[
        "request=b|blocker=11|queued=0",
        "request=c|blocker=12|queued=1",
        "request=c|blocker=11|queued=0",
        "request=d|blocker=12|queued=1",
        "request=e|blocker=0|queued=0",
    ]);
    let mut sessions = mysql_sessions::parse(&processes, &transactions, &mut StatementCache::default());
    mysql_locks::assign_row_blockers(&mut sessions, &transactions, &waits);
    assert_eq!(blockers(&sessions), [(2, vec![1]), (3, vec![1]), (4, vec![2])]);
    assert_eq!(
        (sessions[0].rows_modified, sessions[0].has_written),
        (Some(4), Some(true))
    );
}

#[test]
fn event_gives_the_stamp_and_the_age_of_a_young_statement() {
    let mut sessions = [1, 2, 3].map(|id| session(&format!("id={id}|active=1|seconds=1|statement_stamp=99")));
    mysql_sessions::add_events(
        &mut sessions,
        &rows(&["id=1|event_id=5|seconds=0.3", "id=2|event_id=6|seconds=40"]),
    );
    assert_eq!(sessions.each_ref().map(|session| session.seconds), [0.3, 0.0, 0.0]);
    assert_eq!(
        sessions.each_ref().map(|session| session.stamp.statement.as_deref()),
        [Some("5"), Some("6"), None]
    );
}

#[test]
fn pgbouncer_lists_its_clients_without_the_console() {
    let sessions = pgbouncer::sessions(&rows(&[
        "database=shop|state=active|ptr=0x10|addr=unix|request_time=2026-01-31 23:59:30 CET",
        "database=shop|state=waiting|id=4|addr=192.0.2.7|port=4000|wait=2|wait_us=500000",
        "database=pgbouncer|state=active|request_time=2026-02-01 00:00:10 CET",
    ]));
    let summaries = Vec::from_iter(
        sessions
            .iter()
            .map(|session| (session.id, session.seconds, session.state_label())),
    );
    assert_eq!(
        summaries,
        [(16, 40.0, "idle".to_owned()), (4, 2.5, "waits for the pool".to_owned())]
    );
}

#[test]
fn paused_database_without_a_pool_is_listed() {
    let databases = rows(&[
        "name=shop|pool_size=2|paused=1",
        "name=other|paused=0",
        "name=pgbouncer",
    ]);
    let pools = pgbouncer::pools(&rows(&["database=pgbouncer"]), &databases, false);
    let summaries = Vec::from_iter(
        pools
            .iter()
            .map(|pool| (pool.database.as_str(), pool.size, pool.is_paused)),
    );
    assert_eq!(summaries, [("shop", Some(2), true)]);
}

#[test]
fn pgbouncer_counts_its_clients_from_the_pools() {
    let pools = rows(&[
        "database=shop|cl_active=30|cl_waiting=4",
        "database=pgbouncer|cl_active=1",
    ]);
    assert_eq!(pgbouncer::count_clients(&pools), 35);
}

#[test]
fn standby_without_a_stream_has_a_gap_only_if_its_primary_is_hidden() {
    let gap = |status| hidden_primary(&Row::parse(status, '|'));
    let hidden = gap("standby=true|receivers=0|has_primary=").unwrap();
    assert!(hidden.is_essential && hidden.reason.contains("pg_read_all_settings"));
    for status in [
        "standby=true|receivers=1",
        "standby=true|receivers=0|has_primary=false",
        "receivers=0",
    ] {
        assert_eq!(gap(status), None, "{status}");
    }
}

#[test]
fn refused_status_is_an_essential_gap_and_a_lost_connection_is_an_error() {
    let mut seen = Observation::default();
    let cancelled = DatabaseError::Refused {
        code: "57014".to_owned(),
        message: "canceling statement due to statement timeout".to_owned(),
    };
    assert_eq!(seen.note_refused_status(cancelled), Ok(()));
    assert!(seen.gaps()[0].is_essential);
    assert_eq!(
        seen.note_refused_status(DatabaseError::TimedOut),
        Err(DatabaseError::TimedOut)
    );
}

#[test]
fn oversized_column_name_is_not_kept() {
    let row = Row::from_iter([("a".repeat(65), "1"), ("Id".to_owned(), "2")]);
    assert_eq!(Vec::from_iter(row.iter()), [("", "1"), ("id", "2")]);
}
