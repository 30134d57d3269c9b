//! The replication threads of MySQL and MariaDB. Only a replica knows its lag.

use crate::{
    Result,
    connection::Client,
    model::{LinkKind, Replication, ReplicationLink},
    reader::mysql::{sources, variables},
    row::Row,
    verdict::{COORDINATOR_PREFIX, locate_sql_error, quote_io_error, replication_error_meaning},
    views::{amount, count, unless_refused},
};

const READ_ONLY_VARIABLES: [&str; 3] = ["read_only", "super_read_only", "innodb_read_only"];

/// Unlike `SHOW REPLICAS`, this needs no privilege that would also let the login read the binary log.
const REPLICAS: &str = "SELECT host, user, state FROM information_schema.PROCESSLIST \
    WHERE command IN ('Binlog Dump', 'Binlog Dump GTID') ORDER BY host LIMIT 500";

const WORKER_ERRORS: &str = "SELECT channel_name, last_error_number AS last_sql_errno, \
    last_error_message AS last_sql_error FROM performance_schema.replication_applier_status_by_worker \
    WHERE last_error_number <> 0 LIMIT 500";

pub(super) fn read(client: &mut Client) -> Result<Replication> {
    let mut sources = sources(client)?;
    add_worker_errors(client, &mut sources)?;
    let variables = variables(client)?;
    let is_read_only = READ_ONLY_VARIABLES.into_iter().any(|name| variables.is_on(name));
    let mut links = Vec::from_iter(sources.iter().map(source));
    links.extend(client.query(REPLICAS)?.iter().map(replica));
    Ok(Replication {
        is_replica: sources.iter().any(|source| is_read_only || !is_abandoned(source)),
        is_read_only,
        links,
    })
}

/// Replaces the message of MySQL's coordinator with that of its worker, which also names the table and the key.
fn add_worker_errors(client: &mut Client, sources: &mut [Row]) -> Result<()> {
    let is_summary = |source: &Row| source.text("last_sql_error").starts_with(COORDINATOR_PREFIX);
    if !sources.iter().any(is_summary) {
        return Ok(());
    }
    let workers = unless_refused(client.query(WORKER_ERRORS))?.unwrap_or_default();
    for source in sources.iter_mut().filter(|source| is_summary(source)) {
        let is_same_error = |worker: &&Row| {
            ["channel_name", "last_sql_errno"]
                .iter()
                .all(|name| worker.text(name) == source.text(name))
        };
        if let Some(worker) = workers.iter().find(is_same_error) {
            *source = source.iter().chain(worker.iter()).collect();
        }
    }
    Ok(())
}

/// Returns whether both threads were stopped without an error, as when a replica is promoted and keeps its source.
fn is_abandoned(source: &Row) -> bool {
    let is_stopped = ["slave_io_running", "slave_sql_running"].map(|name| source.text(name)) == ["No"; 2];
    is_stopped && last_error(source).is_none()
}

fn source(row: &Row) -> ReplicationLink {
    let mut name = format!("{}:{}", row.quoted("master_host"), row.quoted("master_port"));
    let channel = ["channel_name", "connection_name"]
        .into_iter()
        .find(|column| row.has(column));
    name.extend(channel.map(|column| format!(" ({})", row.quoted(column))));
    let mut state = format!(
        "IO: {}, SQL: {}",
        row.quoted("slave_io_running"),
        row.quoted("slave_sql_running")
    );
    let delay = amount(row, "sql_delay").filter(|seconds| *seconds > 0.0);
    state.extend(delay.map(|seconds| format!(", delayed by {}", crate::row::duration(seconds))));

    // Positions in two files cannot be subtracted, and without the I/O thread the source's position is unknown.
    let is_comparable =
        row.is_on("slave_io_running") && row.text("master_log_file") == row.text("relay_master_log_file");
    let positions = count(row, "read_master_log_pos").zip(count(row, "exec_master_log_pos"));
    let lag_bytes = positions
        .filter(|_| is_comparable)
        .map(|(read, applied)| read.saturating_sub(applied));
    ReplicationLink {
        kind: LinkKind::Source,
        name,
        state,
        lag_seconds: amount(row, "seconds_behind_master"),
        lag_bytes,
        error: last_error(row),
    }
}

fn last_error(row: &Row) -> Option<String> {
    if let Some(code @ 1..) = count(row, "last_sql_errno") {
        // The message quotes rows and statements without escaping them, so it is never shown whole.
        let meaning = replication_error_meaning(row.text("last_sql_errno"));
        let place = locate_sql_error(row)
            .map(|place| format!(": {place}"))
            .unwrap_or_default();
        return Some(format!("SQL thread: error {code}{meaning}{place}"));
    }
    let code = count(row, "last_io_errno").filter(|code| *code > 0)?;
    Some(match quote_io_error(row) {
        Some(message) => format!("I/O thread: error {code}: {message}"),
        None => format!("I/O thread: error {code}"),
    })
}

fn replica(row: &Row) -> ReplicationLink {
    let state = row.text("state");
    ReplicationLink {
        kind: LinkKind::Replica,
        name: format!("{} ({})", row.quoted("user"), row.quoted("host")),
        state: if state.contains("has sent all binlog") {
            "has been sent all of the log".to_owned()
        } else {
            row.quoted("state")
        },
        lag_seconds: None,
        lag_bytes: None,
        error: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(changes: &str) -> Row {
        let healthy = "master_host=db1|master_port=3306|slave_io_running=Yes|slave_sql_running=Yes|\
                       master_log_file=b.7|relay_master_log_file=b.7|read_master_log_pos=900|exec_master_log_pos=400|\
                       last_sql_errno=0|last_io_errno=0";
        Row::parse(&format!("{healthy}|{changes}"), '|')
    }

    #[test]
    fn the_lag_in_bytes_needs_one_file_and_a_connection() {
        let link = source(&status("seconds_behind_master=12|channel_name=eu"));
        assert_eq!((&*link.name, &*link.state), ("db1:3306 (eu)", "IO: Yes, SQL: Yes"));
        assert_eq!(
            (link.lag_seconds, link.lag_bytes, link.error),
            (Some(12.0), Some(500), None)
        );
        for changes in ["relay_master_log_file=b.6", "slave_io_running=Connecting"] {
            let link = source(&status(changes));
            assert_eq!((link.lag_seconds, link.lag_bytes), (None, None), "{changes}");
        }
    }

    #[test]
    fn the_last_error_has_no_literals() {
        let link = source(&status(
            "last_sql_errno=1062|last_sql_error=Duplicate entry 'plum' for key 'name'",
        ));
        assert_eq!(
            link.error.as_deref(),
            Some("SQL thread: error 1062 (duplicate entry): key name")
        );
        let link = source(&status(
            "last_io_errno=2003|last_io_error=Can't connect to server on 'db1'",
        ));
        assert_eq!(
            link.error.as_deref(),
            Some("I/O thread: error 2003: Can't connect to server on 'db1'")
        );
        let link = source(&status("last_io_errno=1595|last_io_error=plum"));
        assert_eq!(link.error.as_deref(), Some("I/O thread: error 1595"));
    }

    #[test]
    fn a_promoted_replica_differs_from_a_broken_one() {
        let stopped = "slave_io_running=No|slave_sql_running=No";
        assert!(is_abandoned(&status(stopped)));
        assert!(!is_abandoned(&status(&format!("{stopped}|last_sql_errno=1032"))));
        assert!(!is_abandoned(&status("slave_sql_running=No")));
    }
}
