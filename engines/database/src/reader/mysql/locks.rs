//! Finds the blockers of the sessions that wait for InnoDB's row locks or for metadata locks.

use std::{collections::HashMap, time::Instant};

use crate::{
    Result,
    connection::Client,
    model::{Product, ROW_LOCK, Session},
    reader::{
        queues::{self, LockRequest},
        sample::{Gap, Sample},
    },
    row::Row,
};

/// The limit on the rows of each statement here.
const MAX_LOCKS: usize = 60_000;
/// InnoDB pairs each waiter with all that are ahead of it, which is quadratic. After a reading, this many times its
/// duration pass before the next.
const PAUSE_FACTOR: u32 = 20;

/// Gives one row for each holder that a request waits for, and one for all the waiters that are ahead of it.
macro_rules! row_lock_waits {
    ($table:literal, $request:literal, $lock:literal, $blocker:literal) => {
        concat!(
            "/* qd */ SELECT request, MIN(blocker) AS blocker, queued FROM (SELECT ",
            $request,
            " AS request, ",
            $blocker,
            " AS blocker, ",
            $lock,
            " IN (SELECT trx_requested_lock_id FROM information_schema.INNODB_TRX \
             WHERE trx_requested_lock_id IS NOT NULL) AS queued FROM ",
            $table,
            ") waits GROUP BY request, queued, IF(queued, 0, blocker) LIMIT 60000"
        )
    };
}

const INNODB_LOCK_WAITS: &str = row_lock_waits!(
    "information_schema.INNODB_LOCK_WAITS",
    "requested_lock_id",
    "blocking_lock_id",
    "blocking_trx_id"
);
const DATA_LOCK_WAITS: &str = row_lock_waits!(
    "performance_schema.data_lock_waits",
    "requesting_engine_lock_id",
    "blocking_engine_lock_id",
    "blocking_engine_transaction_id"
);

/// The locks on everything that a session waits for. The name of a user's lock is a literal, so it is only compared.
const METADATA_LOCKS: &str = "/* qd */ SELECT CONCAT_WS('/', object_type, object_schema, object_name) AS object, \
    processlist_id AS id, lock_type AS mode, lock_status = 'GRANTED' AS granted, \
    IF(object_type = 'TABLE' AND lock_status = 'PENDING', object_name, NULL) AS name \
    FROM performance_schema.metadata_locks JOIN performance_schema.threads ON thread_id = owner_thread_id \
    WHERE lock_status IN ('GRANTED', 'PENDING') AND CONCAT_WS('/', object_type, object_schema, object_name) IN \
    (SELECT CONCAT_WS('/', object_type, object_schema, object_name) FROM performance_schema.metadata_locks \
    WHERE lock_status = 'PENDING') LIMIT 60000";

const WRITES: [&str; 2] = ["SHARED_WRITE", "SHARED_WRITE_LOW_PRIO"];
/// Each mode with those that it excludes, from the compatibility matrices in sql/mdl.cc. A pair is listed once.
const CONFLICTS: [(&str, &[&str]); 7] = [
    ("INTENTION_EXCLUSIVE", &["SHARED"]),
    (
        "SHARED_UPGRADABLE",
        &["SHARED_UPGRADABLE", "SHARED_NO_WRITE", "SHARED_NO_READ_WRITE"],
    ),
    ("SHARED_READ_ONLY", &WRITES),
    ("SHARED_NO_WRITE", &WRITES),
    ("SHARED_NO_WRITE", &["SHARED_NO_WRITE", "SHARED_NO_READ_WRITE"]),
    ("SHARED_NO_READ_WRITE", &WRITES),
    (
        "SHARED_NO_READ_WRITE",
        &["SHARED_READ", "SHARED_READ_ONLY", "SHARED_NO_READ_WRITE"],
    ),
];

pub(in crate::reader) fn conflicts(first: &str, second: &str) -> bool {
    // MariaDB's global read lock has two modes of its own, which exclude only the other modes of its backup lock.
    let is_global = |mode: &str| mode.starts_with("BACKUP_FTWRL");
    [first, second].contains(&"EXCLUSIVE")
        || is_global(first) != is_global(second)
        || queues::is_listed(&CONFLICTS, first, second)
}

fn read(client: &mut Client, sql: &'static str, sample: &mut Sample) -> Result<Vec<Row>> {
    let rows = sample.optional("locks", client.query(sql))?;
    if rows.len() >= MAX_LOCKS {
        sample
            .gaps
            .push(Gap::new("locks", format!("there are more than {MAX_LOCKS}")));
    }
    Ok(rows)
}

/// Adds the blockers that the Performance Schema shows. By default, MariaDB records none.
pub(super) fn add_metadata_blockers(client: &mut Client, sample: &mut Sample) -> Result<()> {
    let rows = read(client, METADATA_LOCKS, sample)?;
    let requests = Vec::from_iter(rows.iter().filter_map(LockRequest::from_row));
    queues::assign_blockers(&mut sample.sessions, &requests, conflicts);
    Ok(())
}

/// The latest reading of the waits for row locks.
///
/// It names requests and transactions, and not sessions, so an older one can lack a link but has no wrong one.
#[derive(Debug, Default)]
pub(super) struct RowLockCache {
    waits: Vec<Row>,
    gaps: Vec<Gap>,
    next_reading: Option<Instant>,
}

impl RowLockCache {
    pub(super) fn add_blockers(
        &mut self,
        client: &mut Client,
        transactions: &[Row],
        sample: &mut Sample,
    ) -> Result<()> {
        let start = Instant::now();
        if self.next_reading.is_none_or(|time| time <= start) {
            let server = client.server();
            let is_old_schema = server.product == Product::MariaDb || server.version.starts_with("5.");
            let mut reading = Sample::default();
            self.waits = read(
                client,
                if is_old_schema {
                    INNODB_LOCK_WAITS
                } else {
                    DATA_LOCK_WAITS
                },
                &mut reading,
            )?;
            self.gaps = reading.gaps;
            self.next_reading = Some(start + start.elapsed() * PAUSE_FACTOR);
        }
        sample.gaps.extend_from_slice(&self.gaps);
        assign_row_blockers(&mut sample.sessions, transactions, &self.waits);
        Ok(())
    }
}

/// Sets the blockers of those that wait for a row: its holders, or else one waiter that is ahead.
pub(in crate::reader) fn assign_row_blockers(sessions: &mut [Session], transactions: &[Row], waits: &[Row]) {
    let mut requests = HashMap::new();
    let mut owners = HashMap::<_, Vec<_>>::new();
    for transaction in transactions.iter().filter(|row| row.number("locks") > 0.0) {
        let id = transaction.number("id") as u64;
        requests.extend(transaction.get("request").map(|request| (id, request)));
        owners.entry(transaction.text("trx_id")).or_default().push(id);
    }
    let mut waits_by_request = HashMap::<_, Vec<_>>::new();
    for wait in waits {
        waits_by_request.entry(wait.text("request")).or_default().push(wait);
    }
    for session in sessions.iter_mut().filter(|session| session.lock() == Some(ROW_LOCK)) {
        let Some(waits) = requests
            .get(&session.id)
            .and_then(|request| waits_by_request.get(request))
        else {
            continue;
        };
        let has_holder = waits.iter().any(|wait| !wait.is_on("queued"));
        for wait in waits.iter().filter(|wait| !has_holder || !wait.is_on("queued")) {
            // MariaDB gives the ID 0 to all transactions that have not written.
            let owners = owners.get(wait.text("blocker")).into_iter().flatten();
            if let [blocker] = Vec::from_iter(owners.filter(|id| **id != session.id).take(2))[..] {
                session.blockers.push(*blocker);
            }
        }
    }
}
