//! The rules for a primary whose replicas cannot follow it.

use crate::{Fault, Observation, SyncObstacle};

/// The full syncs, beyond one for each replica, that restarts and backups do not explain.
const MIN_REPEATED_SYNCS: u64 = 3;
/// Full syncs that are on average further apart than this do not by themselves show a loop.
const SYNC_LOOP_INTERVAL_SECONDS: u64 = 600;
/// The commands that only a replica sends.
const REPLICA_COMMANDS: [&str; 3] = ["replconf", "psync", "sync"];

impl Observation {
    /// Finds replicas that fail to log in. They send their next commands without awaiting the reply to `AUTH`.
    pub(crate) fn refused_replica(&self) -> Option<Fault<'_>> {
        let rejected = self.rejected_commands();
        rejected
            .iter()
            .find(|(command, _)| REPLICA_COMMANDS.contains(command))?;
        let code = ["WRONGPASS", "NOPERM", "NOAUTH"]
            .into_iter()
            .find(|code| self.new_errors(code) > 0)?;
        Some(Fault::ReplicaRefused { code })
    }

    pub(crate) fn full_syncs(&self) -> Option<Fault<'_>> {
        let replicas = self.info.number("connected_slaves").unwrap_or(0).max(1);
        let total = self.info.number("sync_full")?;
        let (recent, refused) = (
            self.increase("sync_full"),
            self.info.number("sync_partial_err").unwrap_or(0),
        );
        // The peak is sampled, and a replica is disconnected at the limit, so the peak stays below it.
        let buffer = self
            .info
            .number("client_recent_max_output_buffer")
            .zip(self.buffer_limit("slave"));
        let obstacle = match (buffer, self.info.number("repl_backlog_size")) {
            (Some((peak, limit)), _) if peak >= limit.bytes / 2 => SyncObstacle::OutputBuffer {
                peak,
                limit: limit.bytes,
            },
            (_, Some(bytes)) if refused >= total / 2 => SyncObstacle::Backlog { bytes, refused },
            _ => SyncObstacle::Unknown,
        };
        let surplus = total.saturating_sub(replicas);
        let uptime = self.info.number("uptime_in_seconds");
        // Each new replica and each `redis-cli --rdb` begins one sync, so the total alone grows on any old primary.
        let is_frequent =
            recent > replicas || uptime.is_some_and(|uptime| uptime / total.max(1) < SYNC_LOOP_INTERVAL_SECONDS);
        let is_repeated = match obstacle {
            // The peak may also be another client's.
            SyncObstacle::OutputBuffer { .. } if self.slowest_reader().is_none() => surplus > 0,
            _ if !is_frequent => false,
            _ => surplus >= MIN_REPEATED_SYNCS || recent > 0 && surplus >= MIN_REPEATED_SYNCS - 1,
        };
        is_repeated.then_some(Fault::FullSyncs {
            total,
            recent,
            obstacle,
        })
    }
}
