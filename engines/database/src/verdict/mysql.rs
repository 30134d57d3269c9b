//! Judges an observation of MySQL or MariaDB.

use qd_diagnosis::{
    Rule,
    Strength::{Confirmed, Likely, Possible},
    text,
};

use super::{
    Fault, Health, commonest,
    connections::limit_reached_by,
    locate_sql_error, locks,
    sessions::{self, SlowStatement},
    tables,
};
use crate::{
    model::Session,
    reader::Observation,
    row::{Row, duration},
    statement::Dialect,
};

const MIN_LAG_SECONDS: f64 = 10.0;
const MAX_ERROR_CHARS: usize = 240;
const DEFAULT_BUFFER_POOL_BYTES: f64 = 134_217_728.0;
const MIN_MISSES_PER_SECOND: f64 = 300.0;
/// The errors of the client library, which are about the connection.
const CLIENT_ERRORS: std::ops::Range<f64> = 2000.0..3000.0;
/// The errors of a source that refuses a replica or lacks its log, and of a replica that is set up wrongly. Like those
/// of the client library, they quote no row. MySQL 8 has new numbers for the last two.
const SETUP_ERRORS: [&str; 9] = ["1040", "1045", "1129", "1130", "1227", "1236", "1593", "13114", "13117"];

pub(super) fn judge(seen: &Observation) -> Vec<Fault> {
    let last = seen.latest();
    let mut found = Vec::from_iter(sessions::synchronous_standby(
        seen.window(),
        text!("no semi-sync replica acknowledges them"),
    ));
    found.extend(locks::judge(seen.window(), Dialect::Mysql, ""));
    found.extend(workload(seen));
    found.extend(connections(seen, last));
    found.extend(seen.objects.iter().find_map(replication));
    if let Some(setting) = ["innodb_read_only", "super_read_only", "read_only"]
        .into_iter()
        .find(|name| seen.variables.is_on(name))
    {
        let role = if seen.objects.is_empty() {
            "read-only"
        } else {
            "a read-only replica"
        };
        found.push(
            Fault::failure(Rule::DbReadOnly, Possible, text!("{subject} is {}", role))
                .with_reason(text!("{} is ON", setting))
                .with_advice(text!(
                    "Next: point the clients that write at the primary, or turn {} off if this is it.",
                    setting
                )),
        );
    }
    found.extend(sessions::idle_transactions(last));
    if seen.status.delta("innodb_deadlocks") > 0.0 {
        found.push(
            Fault::warning(
                Rule::DbErrors,
                Possible,
                text!("{subject} cancels transactions because of deadlocks"),
            )
            .with_health(Health::Degraded, text!("deadlocks cancel transactions"))
            .with_note(text!(
                "Innodb_deadlocks rose by {}.",
                seen.status.delta("innodb_deadlocks")
            ))
            .with_advice(text!("Next: run qd db deadlock, or press K in the database pane.")),
        );
    }
    found
}

fn workload(seen: &Observation) -> Option<Fault> {
    let (status, pool) = (&seen.status, buffer_pool(seen));
    let Some(slow) = SlowStatement::find(seen.window()) else {
        return pool.or_else(|| sessions::many_statements(seen.window(), status.rate("questions"), "statements"));
    };
    let mut causes = Vec::from_iter(tables::scan(&seen.tables, &slow.longest.statement, Dialect::Mysql));
    if let Some(pool) = pool {
        causes.insert(if pool.strength == Confirmed { 0 } else { causes.len() }, pool);
    }
    // Each of our own samples can create two temporary tables on disk. A sliding window takes one each second.
    let own_tables = 2.0 * status.seconds.max(seen.samples.len() as f64);
    for (counter, own, setting) in [
        ("sort_merge_passes", 0.0, "sort_buffer_size"),
        ("created_tmp_disk_tables", own_tables, "tmp_table_size"),
    ] {
        if slow.sorts() && status.delta(counter) > own {
            let size = seen.variables.bytes(setting);
            causes.push(
                Fault::delay(
                    Rule::DbTempFiles,
                    Likely,
                    text!("{subject} sorts in temporary files on disk ({} {})", setting, size),
                )
                .with_note(text!(
                    "{} rose by {}, and {} is {}.",
                    counter,
                    status.delta(counter),
                    setting,
                    size
                ))
                .with_advice(text!(
                    "Next: add an index that gives the statement's order, or raise {}.",
                    setting
                )),
            );
        }
    }
    Some(slow.fault(causes))
}

fn buffer_pool(seen: &Observation) -> Option<Fault> {
    let (status, setting) = (&seen.status, "innodb_buffer_pool_size");
    let misses = status.rate("innodb_pages_read");
    // Reading more pages than the pool holds rules out that it is only warming up.
    let is_cycling = status.delta("innodb_pages_read") >= status.after.number("innodb_buffer_pool_pages_total");
    (misses >= MIN_MISSES_PER_SECOND && is_cycling).then(|| {
        let strength = if seen.variables.number(setting) <= DEFAULT_BUFFER_POOL_BYTES / 4.0 {
            Confirmed
        } else {
            Likely
        };
        Fault::delay(
            Rule::DbBufferPool,
            strength,
            text!(
                "the buffer pool of {subject} is too small ({} {})",
                setting,
                seen.variables.bytes(setting)
            ),
        )
        .with_note(text!(
            "It read {} pages per second from disk, and {} is {}.",
            misses,
            setting,
            seen.variables.bytes(setting)
        ))
        .with_advice(text!("Next: raise {} until the data in use fits.", setting))
    })
}

fn connections(seen: &Observation, all: &[Session]) -> Option<Fault> {
    let limit = seen.variables.number("max_connections");
    // One of the connections is ours. In a sliding window, the status is older than the latest sample.
    let was_full = |status: &Row| !seen.is_live && status.number("threads_connected") > limit;
    if seen.lasting_connections() >= limit || was_full(&seen.status.before) || was_full(&seen.status.after) {
        return Some(limit_reached_by(text!("max_connections is {}", limit), all.iter()));
    }
    let limit = Some(seen.variables.number("max_user_connections")).filter(|limit| *limit > 0.0)?;
    let (user, _) = commonest(all.iter().map(|session| &session.user)).filter(|(_, count)| *count as f64 >= limit)?;
    let full = all.iter().filter(|session| session.user == *user);
    let mut fault = limit_reached_by(text!("max_user_connections is {}", limit), full);
    // A pool is often exactly as large as its user's limit.
    fault.strength = Possible;
    fault.health = Health::Healthy;
    Some(fault)
}

/// Returns the words that follow the code of a common error of the SQL thread.
pub(crate) fn replication_error_meaning(code: &str) -> &'static str {
    match code {
        "1062" => " (duplicate entry)",
        "1032" => " (row not found)",
        "1146" => " (table not found)",
        _ => "",
    }
}

/// Returns the I/O thread's last error as one redacted line, unless an error with its code can quote a row.
pub(crate) fn quote_io_error(source: &Row) -> Option<String> {
    let quotes_no_row =
        CLIENT_ERRORS.contains(&source.number("last_io_errno")) || SETUP_ERRORS.contains(&source.text("last_io_errno"));
    (source.has("last_io_error") && quotes_no_row)
        .then(|| qd_services::quotes::quote(source.text("last_io_error"), MAX_ERROR_CHARS))
}

fn replication(source: &Row) -> Option<Fault> {
    let (lag, host) = (source.number("seconds_behind_master"), source.quoted("master_host"));
    let (applies, receives) = (source.is_on("slave_sql_running"), source.is_on("slave_io_running"));
    let (strength, reason) = if !applies && source.number("last_sql_errno") > 0.0 {
        // The message quotes rows and statements without escaping them, so it is never shown whole.
        let meaning = replication_error_meaning(source.text("last_sql_errno"));
        (
            Confirmed,
            text!(
                "the replication SQL thread stopped with error {}{}",
                source.number("last_sql_errno"),
                meaning
            ),
        )
    } else if !receives && source.number("last_io_errno") > 0.0 {
        (
            Likely,
            text!(
                "replication from {} fails with error {}",
                host,
                source.number("last_io_errno")
            ),
        )
    } else if !applies || !receives {
        // A promoted replica keeps its source, with both threads stopped.
        let (strength, thread) = if receives {
            (Likely, "SQL thread")
        } else {
            (Possible, "I/O thread")
        };
        (
            strength,
            text!("the {} of replication from {} is stopped", thread, host),
        )
    } else if lag >= MIN_LAG_SECONDS && source.number("sql_delay") > 0.0 {
        (
            Possible,
            text!(
                "replication lags by {}, and SQL_Delay is {}",
                duration(lag),
                duration(source.number("sql_delay"))
            ),
        )
    } else if lag >= MIN_LAG_SECONDS {
        (Possible, text!("replication lags by {}", duration(lag)))
    } else {
        return None;
    };
    let mut fault = Fault::warning(
        Rule::DbReplication,
        strength,
        text!("the replica {subject} serves stale data"),
    );
    if let Some(place) = locate_sql_error(source) {
        fault = fault.with_note(text!("Last_SQL_Error names: {}.", place));
    }
    if let Some(message) = quote_io_error(source) {
        fault = fault.with_note(text!("Last_IO_Error is \"{}\".", message));
    }
    Some(
        fault
            .with_health(Health::Degraded, reason.clone())
            .with_reason(reason)
            .with_advice(text!("Next: run qd db replication.")),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{row::Counters, verdict::tests::headlines};

    fn judged(changes: &str, source: &str) -> String {
        let seen = Observation {
            status: Counters::recorded(
                "threads_connected=10|innodb_pages_read=0|innodb_buffer_pool_pages_total=512",
                changes,
            ),
            variables: Row::parse(
                "max_connections=10 max_user_connections=0 innodb_buffer_pool_size=8388608",
                ' ',
            ),
            objects: vec![Row::parse(
                &format!("slave_sql_running=Yes|slave_io_running=Yes|{source}"),
                '|',
            )],
            ..Observation::default()
        };
        headlines(judge(&seen)).concat()
    }

    #[test]
    fn limits_count_only_when_clients_reach_them() {
        assert_eq!(judged("", ""), "");
        assert!(judged("threads_connected=11", "").contains("max_connections is 10"));
        assert!(judged("innodb_pages_read=9000", "").starts_with("Confirmed Delay: the buffer pool"));
    }

    #[test]
    fn broken_replication_differs_from_a_promotion() {
        assert!(judged("", "slave_sql_running=No|last_sql_errno=1062").ends_with("error 1062 (duplicate entry)"));
        assert!(judged("", "slave_sql_running=No|slave_io_running=No").starts_with("Possible"));
        assert!(judged("", "seconds_behind_master=120").ends_with("lags by 2m"));
    }

    #[test]
    fn replication_error_is_quoted_only_if_it_cannot_contain_a_row() {
        let stored = |source: &str| serde_json::to_string(&replication(&Row::parse(source, '|')).unwrap()).unwrap();
        assert!(stored("last_io_errno=2003|last_io_error=Can't connect").contains("Can't connect"));
        assert!(!stored("last_io_errno=1595|last_io_error=marmalade").contains("marmalade"));
        assert!(!stored("last_sql_errno=1062|last_sql_error=marmalade|last_error=marmalade").contains("marmalade"));
    }
}
