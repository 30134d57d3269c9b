//! PostgreSQL's streaming replication, slots and archiver.

use crate::{
    Result,
    connection::Client,
    model::{LinkKind, Replication, ReplicationLink},
    row::{Row, duration},
    views::{amount, count, only_row, unless_refused},
};

/// A standby reports every 10 s by default, and the primary drops it after 60 s.
const MAX_SILENT_SECONDS: f64 = 30.0;

/// `primary_conninfo` is not returned, because it may contain a password.
const ROLE: &str = "SELECT pg_is_in_recovery() AS standby, \
    current_setting('default_transaction_read_only') AS read_only, \
    CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() END AS paused, \
    (SELECT setting <> '' FROM pg_settings WHERE name = 'primary_conninfo') AS has_primary, \
    status, sender_host, sender_port, \
    greatest(latest_end_lsn, pg_last_wal_receive_lsn()) - pg_last_wal_replay_lsn() AS unapplied, \
    extract(epoch FROM now() - pg_last_xact_replay_timestamp()) AS replayed, \
    current_setting('archive_mode') AS archive_mode, archived_count, last_failed_wal, \
    last_failed_time > coalesce(last_archived_time, '-infinity') AS archive_fails \
    FROM pg_stat_archiver LEFT JOIN pg_stat_wal_receiver ON true";

/// A client such as pg_receivewal replays nothing, so its position is what it has written.
const REPLICAS: &str = "SELECT application_name AS name, host(client_addr) AS address, state, sync_state, \
    CASE WHEN pg_is_in_recovery() THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) \
    ELSE pg_current_wal_flush_lsn() END - coalesce(replay_lsn, write_lsn) AS bytes, \
    extract(epoch FROM CASE WHEN replay_lsn IS NULL THEN write_lag ELSE replay_lag END) AS seconds, \
    extract(epoch FROM now() - reply_time) AS silent \
    FROM pg_stat_replication ORDER BY application_name, pid LIMIT 500";

const SLOTS: &str = "SELECT slot_name AS name, slot_type, active, wal_status, \
    CASE WHEN pg_is_in_recovery() THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) \
    ELSE pg_current_wal_lsn() END - restart_lsn AS bytes \
    FROM pg_replication_slots ORDER BY slot_name LIMIT 500";

/// This needs `pg_monitor`.
const ARCHIVE_BACKLOG: &str = "SELECT count(*) * pg_size_bytes(current_setting('wal_segment_size')) AS bytes, \
    coalesce(extract(epoch FROM now() - min(modification)), 0) AS seconds \
    FROM pg_ls_archive_statusdir() WHERE name ~ '^[0-9A-F]{24}[.]ready'";

pub(super) fn read(client: &mut Client) -> Result<Replication> {
    let role = only_row(client.query(ROLE)?)?;
    let is_replica = role.is_on("standby");
    let mut links = Vec::from_iter(is_replica.then(|| source(&role)));
    links.extend(client.query(REPLICAS)?.iter().map(replica));
    links.extend(client.query(SLOTS)?.iter().map(slot));
    let archive_mode = role.text("archive_mode");
    if archive_mode == "always" || archive_mode == "on" && !is_replica {
        let backlog = unless_refused(client.query(ARCHIVE_BACKLOG).and_then(only_row))?;
        links.push(archiver(&role, &backlog.unwrap_or_default()));
    }
    Ok(Replication {
        is_replica,
        is_read_only: is_replica || role.is_on("read_only"),
        links,
    })
}

/// Returns the time for which the other server has sent nothing, if that is too long.
fn silence(row: &Row) -> Option<f64> {
    amount(row, "silent").filter(|seconds| *seconds > MAX_SILENT_SECONDS)
}

/// Returns the lag in time. The server's figure grows or lingers while the primary is idle, which is no lag.
fn lag_seconds(lag_bytes: Option<u64>, reported: Option<f64>) -> Option<f64> {
    if lag_bytes? == 0 { Some(0.0) } else { reported }
}

fn source(role: &Row) -> ReplicationLink {
    let is_streaming = role.text("status") == "streaming";
    let (name, state) = match role.get("status") {
        Some(status) if role.has("sender_host") => (
            format!("{}:{}", role.quoted("sender_host"), role.quoted("sender_port")),
            status,
        ),
        Some(status) => ("primary".to_owned(), status),
        None if role.text("has_primary") == "f" => ("archive".to_owned(), "restoring"),
        None => ("primary".to_owned(), "not connected"),
    };
    let error = if role.is_on("paused") {
        Some("WAL replay is paused")
    } else if !is_streaming && role.is_on("has_primary") {
        Some("it receives no WAL from its primary; the server's log has the reason")
    } else if !is_streaming && !role.has("has_primary") {
        Some("it streams no WAL; qd needs pg_read_all_settings to tell whether it has a primary")
    } else {
        None
    };
    // Without a stream, the primary's position is unknown.
    let lag_bytes = count(role, "unapplied").filter(|_| is_streaming);
    ReplicationLink {
        kind: LinkKind::Source,
        name,
        state: state.to_owned(),
        lag_seconds: lag_seconds(lag_bytes, amount(role, "replayed")),
        lag_bytes,
        error: error.map(str::to_owned),
    }
}

fn replica(row: &Row) -> ReplicationLink {
    let lag_bytes = count(row, "bytes");
    // The reported lag is as old as the last reply.
    let silence = silence(row).filter(|_| lag_bytes != Some(0));
    let reported = amount(row, "seconds").filter(|_| silence.is_none());
    let address = row.get("address").unwrap_or("local");
    ReplicationLink {
        kind: LinkKind::Replica,
        name: format!("{} ({address})", row.quoted("name")),
        state: format!("{}, {}", row.quoted("state"), row.quoted("sync_state")),
        lag_seconds: lag_seconds(lag_bytes, reported),
        lag_bytes,
        error: silence.map(|seconds| format!("no reply for {}", duration(seconds))),
    }
}

fn slot(row: &Row) -> ReplicationLink {
    let activity = if row.is_on("active") { "active" } else { "inactive" };
    let error = match row.text("wal_status") {
        "lost" => Some("it is invalidated, so its consumer cannot continue"),
        "unreserved" => Some("the next checkpoint removes WAL that it needs"),
        _ => None,
    };
    ReplicationLink {
        kind: LinkKind::Slot,
        name: row.quoted("name"),
        state: format!("{}, {activity}", row.quoted("slot_type")),
        lag_seconds: None,
        lag_bytes: count(row, "bytes"),
        error: error.map(str::to_owned),
    }
}

fn archiver(role: &Row, backlog: &Row) -> ReplicationLink {
    let fails = role.is_on("archive_fails");
    ReplicationLink {
        kind: LinkKind::Archiver,
        name: "archiver".to_owned(),
        state: if fails {
            "failing".to_owned()
        } else {
            format!("{} archived", role.quoted("archived_count"))
        },
        lag_seconds: amount(backlog, "seconds"),
        lag_bytes: count(backlog, "bytes"),
        error: fails.then(|| format!("cannot archive {}", role.quoted("last_failed_wal"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(text: &str) -> Row {
        Row::parse(text, ' ')
    }

    fn lag(link: &ReplicationLink) -> (Option<f64>, Option<u64>) {
        (link.lag_seconds, link.lag_bytes)
    }

    #[test]
    fn an_idle_primary_is_no_lag() {
        let standby = source(&row(
            "status=streaming sender_host=db1 sender_port=5432 unapplied=0 replayed=900",
        ));
        assert_eq!((&*standby.name, lag(&standby)), ("db1:5432", (Some(0.0), Some(0))));
        assert_eq!(lag(&replica(&row("bytes=0"))), (Some(0.0), Some(0)));
        assert_eq!(lag(&replica(&row("bytes=0 seconds=7"))), (Some(0.0), Some(0)));
    }

    #[test]
    fn a_paused_standby_lags_in_time_and_bytes() {
        let link = source(&row("status=streaming paused=t unapplied=4096 replayed=60"));
        assert_eq!(lag(&link), (Some(60.0), Some(4096)));
        assert_eq!(link.error.as_deref(), Some("WAL replay is paused"));
    }

    #[test]
    fn the_lag_of_a_disconnected_standby_is_unknown() {
        let link = source(&row("has_primary=t unapplied=0 replayed=900"));
        assert_eq!((&*link.state, lag(&link)), ("not connected", (None, None)));
        assert!(link.error.is_some());
        assert_eq!(source(&row("has_primary=f")).error, None);
        assert!(
            source(&row("unapplied=0"))
                .error
                .unwrap()
                .contains("pg_read_all_settings")
        );
    }

    #[test]
    fn a_silent_replica_does_not_keep_its_last_small_lag() {
        let link = replica(&row("name=db2 address=10.0.0.2 bytes=9000 seconds=0.001 silent=45"));
        assert_eq!((&*link.name, lag(&link)), ("db2 (10.0.0.2)", (None, Some(9000))));
        assert_eq!(link.error.as_deref(), Some("no reply for 45s"));
    }

    #[test]
    fn a_lost_slot_and_a_failing_archiver_have_errors() {
        let lost = slot(&row("name=old slot_type=physical active=f wal_status=lost"));
        assert_eq!((&*lost.state, lost.lag_bytes), ("physical, inactive", None));
        assert!(lost.error.is_some());
        let failing = archiver(&row("archive_fails=t last_failed_wal=0001"), &Row::default());
        assert_eq!(failing.error.as_deref(), Some("cannot archive 0001"));
        assert_eq!(lag(&failing), (None, None));
    }
}
