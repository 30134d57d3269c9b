//! The problems of replication: broken links, loops of full syncs, lag, and writes that reach a replica.

use std::time::Duration;

use qd_core::{Bytes, HumanDuration};
use qd_redis_rules::{Fault, Observation, SyncObstacle};

use super::{
    PROMOTION_RISK,
    clients::buffer_limit_text,
    command, counted,
    node::{Effect, NodeRules},
};
use crate::redis::{Error, Mode, Node, NodeState, Role};

/// A replica acknowledges once a second.
const MAX_LAG_SECONDS: u64 = 3;
const MAX_LAG_BYTES: u64 = 64 << 20;

/// A primary's repeated full syncs.
struct SyncLoop {
    /// The count and the cause, as in `4 in 2m: the output buffer reached …`.
    evidence: String,
    repair: String,
    /// Whether it began one while qd watched.
    has_advanced: bool,
    has_full_buffer: bool,
}

impl SyncLoop {
    fn find(primary: &Node) -> Option<Self> {
        let observation = primary.sample.to_observation();
        let (total, recent, obstacle) = observation.faults().into_iter().find_map(|fault| match fault {
            Fault::FullSyncs {
                total,
                recent,
                obstacle,
            } => Some((total, recent, obstacle)),
            _ => None,
        })?;
        let uptime = observation.info.number("uptime_in_seconds")?;
        let set = |words| command(&primary.address, &format!("config set {words}"));
        let (cause, repair) = match obstacle {
            SyncObstacle::OutputBuffer { peak, limit } => (
                format!(
                    ": the output buffer reached {}, and the link is closed {} (client-output-buffer-limit)",
                    Bytes(peak),
                    buffer_limit_text(&observation.info, "slave", peak)
                        .unwrap_or_else(|| format!("at {}", Bytes(limit)))
                ),
                format!(
                    "make room for the writes during a sync with {}",
                    set("client-output-buffer-limit 'replica SIZE 0 0'")
                ),
            ),
            SyncObstacle::Backlog { bytes, refused } => (
                format!(
                    ": its backlog of {} (repl-backlog-size) was too small for {}",
                    Bytes(bytes),
                    counted(refused, "partial sync")
                ),
                format!(
                    "run {}, and find in its log why the link breaks",
                    set("repl-backlog-size SIZE")
                ),
            ),
            _ => (
                String::new(),
                "read both logs; check the primary's client-output-buffer-limit, repl-timeout and repl-backlog-size"
                    .into(),
            ),
        };
        Some(Self {
            evidence: format!("{total} in {}{cause}", HumanDuration(Duration::from_secs(uptime))),
            repair,
            has_advanced: recent > 0,
            has_full_buffer: matches!(obstacle, SyncObstacle::OutputBuffer { .. }),
        })
    }

    fn affects(&self, replica: &Node) -> bool {
        let is_between_syncs = replica.state == NodeState::LinkDown && (self.has_full_buffer || self.has_advanced);
        matches!(replica.state, NodeState::Syncing | NodeState::Loading) || is_between_syncs
    }
}

fn refusal_code(primary: &Observation) -> Option<&'static str> {
    primary.faults().into_iter().find_map(|fault| match fault {
        Fault::ReplicaRefused { code } => Some(code),
        _ => None,
    })
}

pub(super) fn refusal_cause(code: &str) -> &'static str {
    match code {
        "NOAUTH" => "it has no masterauth (NOAUTH)",
        "NOPERM" => "the ACL of its masteruser lacks +psync or +replconf (NOPERM)",
        _ => "its masterauth is not the primary's password (WRONGPASS)",
    }
}

/// Returns the cause and the repair if the login is the likely reason why a replica has no link to its primary.
pub(super) fn login_obstacle(replica: &Node, primary: &Node) -> Option<(&'static str, String)> {
    let needs_login = primary.sample.has_logged_in
        || primary
            .error()
            .is_some_and(|error| error.is_login() || *error == Error::LoginWithheld);
    let code = refusal_code(&primary.sample.to_observation());
    let cause = match (code, replica.sample.has_primary_password) {
        (Some("NOPERM"), _) => {
            let repair = "run `ACL SETUSER USER +psync +replconf +ping` on the primary";
            return Some((refusal_cause("NOPERM"), repair.into()));
        }
        (Some(code), _) => refusal_cause(code),
        (None, Some(false)) if needs_login => "it has no masterauth, and the primary requires a password",
        (None, _) if needs_login && primary.error().is_some() => {
            "the primary responds and requires a password, so its masterauth is probably wrong"
        }
        _ => return None,
    };
    let set = command(&replica.address, "config set masterauth PASSWORD");
    Some((cause, format!("give it the primary's password with {set}")))
}

impl NodeRules<'_> {
    pub(super) fn check_replica(&mut self, is_read_only: bool) {
        let Some(address) = &self.node.primary else { return };
        let primary = self.status.node(address);
        if let Some(syncs) = primary
            .and_then(SyncLoop::find)
            .filter(|syncs| syncs.affects(self.node))
        {
            let text = format!("repeats full syncs from {address}, which began {}", syncs.evidence);
            self.add("store-replica-broken", Effect::Degraded, text, syncs.repair);
        } else if self.node.state == NodeState::LinkDown {
            self.add_link_down(primary);
        } else if self.node.state == NodeState::Syncing {
            let repair = "wait; if it repeats, raise the primary's repl-backlog-size and client-output-buffer-limit";
            self.add(
                "store-replica-syncing",
                Effect::Degraded,
                format!("is in a full sync from {address}"),
                repair,
            );
        } else if let Some((bytes, seconds)) = self.node.lag_bytes.zip(self.node.lag_seconds)
            && (bytes > MAX_LAG_BYTES
                || seconds > MAX_LAG_SECONDS
                || self.node.error() == Some(&Error::TimedOut) && seconds > 1)
            && self.node.state != NodeState::Down
        {
            let text = format!(
                "lags {} behind {address}, and last acknowledged {seconds} s ago",
                Bytes(bytes)
            );
            self.add(
                "store-member-behind",
                Effect::Degraded,
                text,
                "check the replica's process, load and network",
            );
        }
        let is_named = self.node.address == self.status.seed && self.status.mode == Some(Mode::Replicated);
        if self.status.is_writer(self.node) && !self.status.is_settled() {
            let text = "seems to be handing over its role as a primary";
            self.add("store-read-only", Effect::Notice, text, "");
        } else if self.status.is_writer(self.node) {
            let text = "is still announced as a primary (READONLY)";
            self.add("store-read-only", Effect::Blocked, text, "wait for the failover to end");
        } else if let refused @ 1.. = self.seen.new_errors("READONLY") {
            let text = format!(
                "refused {} {} (READONLY): its clients take it for the primary, but it is a replica of {address}",
                counted(refused, "write"),
                self.period()
            );
            let mut repair = format!("point them at {address}, and make them reconnect");
            if self.status.mode == Some(Mode::Replicated) {
                repair += &format!(
                    "; if this should be the primary, run {}, but {PROMOTION_RISK}",
                    self.command("replicaof no one")
                );
            }
            // While the primary takes writes, only some clients are misdirected.
            let is_used = primary.is_some_and(|primary| primary.sample.to_observation().has_written());
            let effect = if is_named && !is_used {
                Effect::Outage
            } else {
                Effect::Degraded
            };
            self.add("store-read-only", effect, text, repair);
        } else if is_named && is_read_only {
            let text = format!("refuses writes (READONLY); they must go to {address}");
            self.add("store-read-only", Effect::Notice, text, "");
        }
    }

    fn add_link_down(&mut self, primary: Option<&Node>) {
        let Some(address) = &self.node.primary else { return };
        let link = match self
            .info
            .number("master_link_down_since_seconds")
            .map(Duration::from_secs)
        {
            Some(time) => format!("lost its link to {address} {} ago", HumanDuration(time)),
            None => format!("has no link to {address}"),
        };
        let effect = if self.seen.has_refused("MASTERDOWN") {
            "it refuses reads (MASTERDOWN)"
        } else {
            "its data is stale"
        };
        let (cause, repair) = match primary.and_then(|primary| login_obstacle(self.node, primary)) {
            Some((cause, repair)) => (format!(": {cause}"), repair),
            None if primary.is_some_and(|primary| primary.state == NodeState::Down) => {
                (String::new(), "restore the primary".into())
            }
            None => (
                String::new(),
                "read the replica's log; check its masterauth, TLS and route to the primary".into(),
            ),
        };
        self.add(
            "store-replica-broken",
            Effect::Degraded,
            format!("{link}, so {effect}{cause}"),
            repair,
        );
    }

    /// Returns the repair for a replica whose login this primary refuses, and which qd may not know.
    pub(super) fn refusal_repair(&self, code: &str) -> String {
        if code == "NOPERM" {
            return "run `ACL SETUSER USER +psync +replconf +ping` on the primary".into();
        }
        let mut repair =
            "run `CONFIG SET masterauth PASSWORD` on that replica, and add it to its configuration".to_owned();
        // The ACL log has no entry for a client that never tried to log in.
        if code == "WRONGPASS" {
            repair += &format!(
                "; check its masteruser too, and find it with {}",
                self.command("acl-log")
            );
        }
        repair
    }

    /// Returns the cause and the repair if it is known why this primary lacks a good replica.
    pub(super) fn replica_obstacle(&self) -> Option<(String, String)> {
        let is_its_replica = |node: &&Node| node.primary.as_ref() == Some(&self.node.address);
        let replicas = || self.status.nodes.iter().filter(is_its_replica);
        let mut unlinked = replicas().filter(|replica| replica.state == NodeState::LinkDown);
        if let Some((replica, (cause, repair))) =
            unlinked.find_map(|replica| Some((replica, login_obstacle(replica, self.node)?)))
        {
            return Some((format!("{} cannot log in, since {cause}", replica.address), repair));
        }
        if let Some(code) = refusal_code(self.seen) {
            let cause = format!("a replica cannot log in, since {}", refusal_cause(code));
            return Some((cause, self.refusal_repair(code)));
        }
        if let Some(syncs) = SyncLoop::find(self.node).filter(|syncs| syncs.has_advanced || syncs.has_full_buffer) {
            return Some((
                format!("its replicas repeat full syncs, {}", syncs.evidence),
                syncs.repair,
            ));
        }
        replicas().find_map(|replica| {
            let (state, repair) = match replica.state {
                NodeState::Down => ("is down", "start that replica"),
                NodeState::Syncing | NodeState::Loading => ("is still syncing", "wait for the sync to end"),
                NodeState::LinkDown => ("has no link to it", "read that replica's log, and restore its link"),
                _ if replica.lag_seconds > Some(MAX_LAG_SECONDS) => {
                    ("lags", "check that replica's process, load and network")
                }
                _ => return None,
            };
            Some((format!("{} {state}", replica.address), repair.to_owned()))
        })
    }

    /// Adds what only a primary shows of its replicas, since it forgets those that are not connected.
    pub(super) fn check_primary(&mut self) {
        if self.node.role != Some(Role::Primary) {
            return;
        }
        let mut replicas = self
            .status
            .nodes
            .iter()
            .filter(|node| node.primary.as_ref() == Some(&self.node.address));
        let is_alone = self.status.mode == Some(Mode::Single) && self.info.text("connected_slaves") == "0";
        // A promoted replica has a backlog too, without having served a sync.
        let has_synced = self.info.number("sync_full").max(self.info.number("sync_partial_ok")) > Some(0);
        let has_lost_replica = is_alone && has_synced && self.info.text("repl_backlog_active") == "1";
        if let Some(code) = refusal_code(self.seen) {
            if !replicas.any(|replica| replica.state == NodeState::LinkDown) {
                let text = format!("refuses the login of a replica: {}", refusal_cause(code));
                let repair = self.refusal_repair(code);
                self.add("store-replica-broken", Effect::Degraded, text, repair);
            }
        } else if let Some(syncs) = SyncLoop::find(self.node) {
            if !replicas.any(|replica| syncs.affects(replica)) {
                let is_current = syncs.has_advanced || syncs.has_full_buffer || has_lost_replica;
                let text = format!("repeats full syncs of its replicas, and began {}", syncs.evidence);
                self.add(
                    "store-replica-broken",
                    if is_current { Effect::Degraded } else { Effect::Notice },
                    text,
                    syncs.repair,
                );
            }
        } else if has_lost_replica {
            let repair = "check the replica, unless it was removed or was a backup";
            self.add(
                "store-replica-broken",
                Effect::Degraded,
                "had a replica, and none is connected now",
                repair,
            );
        }
        if self.status.groups.is_empty() || self.status.is_writer(self.node) {
            return;
        }
        if !self.status.is_settled() || self.status.is_failing_over() {
            let text = "is not Sentinel's master, as happens during a failover";
            self.add("store-split-brain", Effect::Notice, text, "");
        } else {
            let text = "is not Sentinel's master, so writes to it will be lost (split brain)";
            self.add(
                "store-split-brain",
                Effect::Degraded,
                text,
                "move its clients; Sentinel demotes it once it reaches it",
            );
        }
    }
}
