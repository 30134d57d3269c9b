//! The problems of one node.

use std::{fmt::Display, time::Duration};

use qd_core::{Bytes, HumanDuration, Severity};
use qd_kv_view::{CanWrite, Problem};

use super::command;
use crate::{
    Address, Error, Mode, Node, NodeState, Role, Status,
    config::is_loopback,
    response::{Fields, total},
    status::percent,
};

const NEARLY_FULL_PERCENT: u64 = 90;
/// A replica acknowledges once a second.
const MAX_LAG_SECONDS: u64 = 3;
const MAX_LAG_BYTES: u64 = 64 << 20;
/// Full syncs that are on average further apart than this do not by themselves show a loop.
const SYNC_LOOP_INTERVAL_SECONDS: u64 = 600;
const SLOW_COMMAND_MICROSECONDS: u64 = 100_000;
const SLOW_COMMAND_WINDOW_SECONDS: u64 = 300;
const SLOW_FORK_MICROSECONDS: u64 = 500_000;
const MAX_OUTPUT_BUFFER_BYTES: u64 = 16 << 20;
const MIN_FRAGMENTED_BYTES: u64 = 100 << 20;

/// A problem's effect, if its node takes writes.
#[derive(Clone, Copy)]
enum Effect {
    Notice,
    Degraded,
    Unknown,
    Blocked,
}

struct NodeRules<'a> {
    status: &'a Status,
    node: &'a Node,
    info: &'a Fields,
    problems: Vec<Problem>,
}

pub(super) fn problems(status: &Status, node: &Node) -> Vec<Problem> {
    let mut rules = NodeRules {
        status,
        node,
        info: &node.sample.info,
        problems: Vec::new(),
    };
    if let Some(error) = node.error() {
        rules.check_connection(error);
    }
    rules.check_persistence();
    rules.check_memory();
    rules.check_replica();
    rules.check_primary();
    rules.check_clients();
    rules.check_latency();
    rules.problems
}

fn milliseconds(microseconds: u64) -> HumanDuration {
    HumanDuration(Duration::from_millis(microseconds / 1000))
}

/// Returns the lower of a primary's hard and soft limits on a replica's output buffer, in bytes.
fn replica_buffer_limit(info: &Fields) -> Option<u64> {
    let words = info.text("client-output-buffer-limit").split(' ');
    let limits = words
        .skip_while(|word| !matches!(*word, "slave" | "replica"))
        .skip(1)
        .take(2);
    limits
        .filter_map(|word| word.parse().ok())
        .filter(|limit| *limit > 0)
        .min()
}

/// Returns the predicate and the repair for a replica whose full syncs keep restarting.
fn sync_loop(replica: &Node, primary: &Node) -> Option<(String, String)> {
    let (info, address) = (&primary.sample.info, &primary.address);
    let count = info
        .number("sync_full")
        .filter(|_| primary.sample.has_repeated_syncs())?;
    let uptime = info.number("uptime_in_seconds")?;
    // The peak is sampled, and a replica is disconnected at the limit, so the peak stays below it.
    let buffer = info
        .number("client_recent_max_output_buffer")
        .zip(replica_buffer_limit(info));
    let buffer = buffer.filter(|(peak, limit)| *peak >= limit / 2);
    let text = format!(
        "repeats full syncs from {address}, which began {count} in {}",
        HumanDuration(Duration::from_secs(uptime))
    );
    match (replica.state, buffer) {
        (NodeState::Syncing | NodeState::LinkDown, Some((peak, limit))) => Some((
            format!(
                "{text}: the output buffer reached {} of its {} limit",
                Bytes(peak),
                Bytes(limit)
            ),
            format!(
                "make room for the writes during a sync with {}",
                command(address, "config set client-output-buffer-limit 'replica SIZE 0 0'")
            ),
        )),
        (NodeState::Syncing, None) if uptime / count < SYNC_LOOP_INTERVAL_SECONDS => Some((
            text,
            "read both logs; check the primary's client-output-buffer-limit, repl-timeout and repl-backlog-size".into(),
        )),
        _ => None,
    }
}

impl NodeRules<'_> {
    /// Adds a problem whose sentence is the node followed by `predicate`.
    fn add(&mut self, rule: &'static str, effect: Effect, predicate: impl Display, repair: impl Into<String>) {
        let (severity, can_write) = match (effect, self.status.is_writer(self.node)) {
            (Effect::Blocked, true) => (Severity::Error, CanWrite::Partly),
            (Effect::Unknown, true) => (Severity::Warn, CanWrite::Unknown),
            (Effect::Notice | Effect::Unknown, _) => (Severity::Info, CanWrite::Yes),
            _ => (Severity::Warn, CanWrite::Yes),
        };
        let role = match self.node.role.filter(|_| self.status.nodes.len() > 1) {
            Some(Role::Primary) => "primary ",
            Some(Role::Replica) => "replica ",
            Some(Role::Sentinel) => "Sentinel ",
            None => "",
        };
        let address = self.node.address.to_string();
        let problem = Problem::new(rule, severity, format!("{role}{address} {predicate}"), repair);
        self.problems
            .push(problem.with_writes(can_write).with_member(&address, &address));
    }

    fn command(&self, words: &str) -> String {
        command(&self.node.address, words)
    }

    /// Returns the command that inspects the node's process, log and clients.
    fn why_command(&self) -> String {
        match &self.node.address {
            Address::Tcp(host, port) if is_loopback(host) => format!("`qd why {port}`"),
            Address::Tcp(_, port) => format!("`qd why {port}` on its machine"),
            Address::Unix(_) => "`qd host findings`".into(),
        }
    }

    fn above(&self, field: &str, limit: u64) -> Option<u64> {
        self.info.number(field).filter(|value| *value > limit)
    }

    fn ping_code(&self) -> Option<&str> {
        self.node.sample.ping.as_ref()?.as_ref().err()?.code()
    }

    fn check_connection(&mut self, error: &Error) {
        let repair = match error {
            _ if self.node.state == NodeState::Down => return self.add_down(error),
            _ if self.node.state == NodeState::Busy => {
                let repair = format!(
                    "{}; a script that has written ends only with SHUTDOWN NOSAVE",
                    self.command("kill-script")
                );
                return self.add("store-busy", Effect::Blocked, "is blocked by a script (BUSY)", repair);
            }
            Error::MaxClients => {
                let repair = format!(
                    "find the program that holds the connections with {}, and restart it or raise maxclients",
                    self.why_command()
                );
                return self.add(
                    "store-max-clients",
                    Effect::Blocked,
                    "rejects new clients: maxclients is reached",
                    repair,
                );
            }
            Error::LoginWithheld | Error::Unverified(_) => return self.add_unverified(error),
            Error::NeedsLogin | Error::WrongLogin => {
                "log in with L in the pane, or set REDISCLI_AUTH and --user".into()
            }
            Error::NeedsTls => format!(
                "use rediss://{} with --cacert, or press T in the pane",
                self.node.address
            ),
            Error::Tls(_) => "check --cacert, --cert, --key and --sni, or press T in the pane".into(),
            Error::SocketDenied => qd_root::remedy(qd_root::Capability::DacOverride),
            Error::Unavailable(_) => "log in as a user with +info".into(),
            Error::TimedOut => "look for a slow command, CLIENT PAUSE, a stopped process or a firewall".into(),
            _ if self.node.is_reached_by_peers == Some(true) => {
                "its peers reach it, so check the address that it announces".into()
            }
            _ => "check that Redis serves this address".into(),
        };
        self.add(
            "store-unknown",
            Effect::Unknown,
            format!("cannot be read: {error}"),
            repair,
        );
    }

    fn add_unverified(&mut self, error: &Error) {
        let repair = if *error == Error::LoginWithheld {
            let allow = command(&self.status.seed, &format!("--send-login-to {}", self.node.address));
            format!("if it belongs, send it the login with {allow}, or set the pane's `send-login-to`")
        } else {
            format!(
                "check the address that is announced, or read that server alone with {}",
                self.command("status")
            )
        };
        self.add("store-unknown", Effect::Unknown, format!("is unknown: {error}"), repair);
        let primary = self.node.primary.as_ref().and_then(|primary| self.status.node(primary));
        if let Some(primary) = primary.filter(|primary| primary.error().is_none())
            && self.node.is_reached_by_peers.is_none()
        {
            let text = format!("is no longer connected to {}", primary.address);
            self.add("store-replica-broken", Effect::Degraded, text, "read the replica's log");
        }
    }

    fn add_down(&mut self, error: &Error) {
        let is_its_replica = |it: &&Node| it.primary.as_ref() == Some(&self.node.address) && it.error().is_none();
        let replicas = self.status.nodes.iter().filter(is_its_replica);
        let newest = replicas.max_by_key(|it| it.sample.info.number("slave_repl_offset"));
        let promotion = newest
            .filter(|_| self.status.is_writer(self.node))
            .map(|replica| match self.status.mode {
                Some(Mode::Cluster) => command(&replica.address, "failover"),
                Some(Mode::Sentinel) => command(&self.status.seed, &format!("failover --node {}", self.node.address)),
                _ => command(&replica.address, "replicaof no one"),
            });
        let repair = promotion.map_or("read its log, and start it".into(), |it| {
            format!("start it, or promote a replica with {it}")
        });
        let rule = if self.node.role == Some(Role::Replica) {
            "store-replica-broken"
        } else {
            "store-member-down"
        };
        self.add(rule, Effect::Blocked, format!("is down: {error}"), repair);
    }

    fn check_persistence(&mut self) {
        if self.node.state == NodeState::Loading || self.ping_code() == Some("LOADING") {
            let progress = self
                .info
                .get("loading_loaded_perc")
                .zip(self.info.number("loading_eta_seconds"));
            let progress = progress
                .map(|(share, left)| format!(": {share}%, about {left} s left"))
                .unwrap_or_default();
            let text = format!("is loading its data (LOADING){progress}");
            self.add(
                "store-loading",
                Effect::Blocked,
                text,
                "wait; a restart would begin again",
            );
        }
        let has_failed = |field| self.info.text(field) == "err";
        let dir = self.info.get("dir").unwrap_or_else(|| "its directory".into());
        let mut repair = format!(
            "check the space and permissions of {dir}, or find the cause with {}",
            self.why_command()
        );
        let (effect, text) = if has_failed("aof_last_write_status") {
            repair = format!("free space in {dir}; writes then resume");
            (Effect::Blocked, "cannot write its append-only file (MISCONF)")
        } else if has_failed("rdb_last_bgsave_status") || self.ping_code() == Some("MISCONF") {
            repair += &format!(", then run {}", self.command("save"));
            match &self.node.sample.ping {
                _ if self.ping_code() == Some("MISCONF") => {
                    (Effect::Blocked, "failed to save to disk, and refuses writes (MISCONF)")
                }
                Some(Ok(_)) => (Effect::Degraded, "failed to save to disk"),
                _ => (Effect::Unknown, "failed to save to disk, and may refuse writes"),
            }
        } else if has_failed("aof_last_bgrewrite_status") {
            (Effect::Degraded, "failed to rewrite its append-only file")
        } else {
            return;
        };
        self.add("store-save-failed", effect, text, repair);
    }

    fn check_memory(&mut self) {
        let Some(used) = self.node.memory_bytes else { return };
        if let Some(wasted) = self.above("allocator_frag_bytes", MIN_FRAGMENTED_BYTES.max(used / 2)) {
            let text = format!("loses {} to fragmentation", Bytes(wasted));
            self.add(
                "store-fragmented",
                Effect::Degraded,
                text,
                self.command("config set activedefrag yes"),
            );
        }
        let raise = format!(
            "raise the limit with {}, or see what fills it with `prefixes`",
            self.command("config set maxmemory SIZE")
        );
        let Some(limit) = self.above("maxmemory", 0) else {
            let share = self
                .info
                .number("total_system_memory")
                .and_then(|all| percent(used, all));
            if let Some(share @ NEARLY_FULL_PERCENT..) = share {
                let text = format!("uses {share}% of its machine's memory, and has no maxmemory");
                self.add("store-nearly-full", Effect::Degraded, text, self.command("prefixes"));
            }
            return;
        };
        let used = used.saturating_sub(self.info.number("mem_not_counted_for_evict").unwrap_or(0));
        let share = percent(used, limit).unwrap_or(0);
        // A replica ignores its limit.
        if share < NEARLY_FULL_PERCENT || self.node.role != Some(Role::Primary) {
            return;
        }
        let policy = self.info.text("maxmemory_policy");
        let obstacle = match policy.split('-').next() {
            Some("allkeys") => (self.node.keys == Some(0)).then_some(" and no key to evict"),
            Some("volatile") => self
                .node
                .databases
                .iter()
                .all(|db| db.expires == 0)
                .then_some(" and no key with a TTL"),
            _ => Some(""),
        };
        let usage = format!(
            "{} of {} with {policy}{}",
            Bytes(used),
            Bytes(limit),
            obstacle.unwrap_or_default()
        );
        if obstacle.is_some() && used > limit {
            self.add(
                "store-full",
                Effect::Blocked,
                format!("has reached maxmemory (OOM): {usage}"),
                raise,
            );
        } else if obstacle.is_some() {
            let refused = Fields::from_list(self.info.text("errorstat_OOM"), ',').number("count");
            let refused = refused
                .map(|count| format!("; writes refused so far (OOM): {count}"))
                .unwrap_or_default();
            self.add(
                "store-nearly-full",
                Effect::Degraded,
                format!("is at {share}% of maxmemory: {usage}{refused}"),
                raise,
            );
        } else if let Some(count) = self.above("evicted_keys", 0) {
            let text = format!("is at maxmemory, and has evicted {count} keys: {usage}");
            self.add(
                "store-evicting",
                Effect::Notice,
                text,
                format!("unless it is a cache, {raise}"),
            );
        }
    }

    fn check_replica(&mut self) {
        let Some(primary) = &self.node.primary else { return };
        let is_primary_down = self.status.node(primary).is_some_and(|it| it.state == NodeState::Down);
        if let Some((text, repair)) = self.status.node(primary).and_then(|it| sync_loop(self.node, it)) {
            self.add("store-replica-broken", Effect::Degraded, text, repair);
        } else if self.node.state == NodeState::LinkDown {
            let text = match self
                .info
                .number("master_link_down_since_seconds")
                .map(Duration::from_secs)
            {
                Some(time) => format!(
                    "lost its link to {primary} {} ago, so its data is stale",
                    HumanDuration(time)
                ),
                None => format!("has no link to {primary}, so its data is stale"),
            };
            let repair = if is_primary_down {
                "restore the primary"
            } else {
                "read the replica's log; check its masterauth, TLS and route to the primary"
            };
            self.add("store-replica-broken", Effect::Degraded, text, repair);
        } else if self.node.state == NodeState::Syncing {
            let repair = "wait; if it repeats, raise the primary's repl-backlog-size and client-output-buffer-limit";
            self.add(
                "store-replica-syncing",
                Effect::Degraded,
                format!("is in a full sync from {primary}"),
                repair,
            );
        } else if let Some((bytes, seconds)) = self.node.lag_bytes.zip(self.node.lag_seconds)
            && (bytes > MAX_LAG_BYTES
                || seconds > MAX_LAG_SECONDS
                || self.node.error() == Some(&Error::TimedOut) && seconds > 1)
            && self.node.state != NodeState::Down
        {
            let text = format!(
                "lags {} behind {primary}, and last acknowledged {seconds} s ago",
                Bytes(bytes)
            );
            self.add(
                "store-member-behind",
                Effect::Degraded,
                text,
                "check the replica's process, load and network",
            );
        }
        if self.status.is_writer(self.node) {
            let text = "is still announced as a primary (READONLY)";
            self.add("store-read-only", Effect::Blocked, text, "wait for the failover to end");
        } else if self.node.address == self.status.seed
            && self.status.mode == Some(Mode::Replicated)
            && self.info.text("slave_read_only") == "1"
        {
            self.add(
                "store-read-only",
                Effect::Notice,
                format!("refuses writes (READONLY); they must go to {primary}"),
                "",
            );
        }
    }

    fn check_primary(&mut self) {
        if self.node.role != Some(Role::Primary) {
            return;
        }
        // INFO has this field only while a minimum is set.
        if let Some(good) = self.info.number("min_slaves_good_slaves") {
            let needed = self.info.number("min-replicas-to-write");
            if good < needed.unwrap_or(1) {
                let needed = needed.map_or("more".into(), |count| count.to_string());
                let text = format!("has {good} good replicas, and min-replicas-to-write needs {needed} (NOREPLICAS)");
                let lower = self.command(&format!("config set min-replicas-to-write {good}"));
                self.add(
                    "store-too-few-replicas",
                    Effect::Blocked,
                    text,
                    format!("restore a replica, or accept the risk with {lower}"),
                );
            } else if needed.is_none() {
                let text = format!("has {good} good replicas, and its min-replicas-to-write cannot be read");
                self.add(
                    "store-unknown",
                    Effect::Unknown,
                    text,
                    "log in as a user with +config|get",
                );
            }
        }
        let is_alone = self.status.mode == Some(Mode::Single) && self.info.text("connected_slaves") == "0";
        // A promoted replica has a backlog too, without having served a sync.
        let has_synced = self
            .above("sync_full", 0)
            .or(self.above("sync_partial_ok", 0))
            .is_some();
        if is_alone && has_synced && self.info.text("repl_backlog_active") == "1" {
            let repair = "check the replica, unless it was removed or was a backup";
            self.add(
                "store-replica-broken",
                Effect::Degraded,
                "had a replica, and none is connected now",
                repair,
            );
        }
        if !self.status.groups.is_empty() && !self.status.is_writer(self.node) {
            let text = "is not Sentinel's master, so writes to it will be lost";
            self.add(
                "store-split-brain",
                Effect::Degraded,
                text,
                "move its clients; Sentinel demotes it once it reaches it",
            );
        }
    }

    fn check_clients(&mut self) {
        if self.info.text("master_failover_state") == "waiting-for-sync" {
            let text = "has paused writes until a replica catches up (FAILOVER)";
            self.add(
                "store-paused",
                Effect::Blocked,
                text,
                "check the replica, or send FAILOVER ABORT",
            );
        } else if self.node.sample.has_paused_writer || matches!(self.info.text("paused_actions"), "write" | "all") {
            let repair = format!("wait if a failover runs, or else run {}", self.command("unpause"));
            self.add(
                "store-paused",
                Effect::Blocked,
                "has paused writes (CLIENT PAUSE)",
                repair,
            );
        }
        let fields = ["connected_clients", "connected_slaves", "cluster_connections"];
        let (count, list) = (
            total(fields.iter().filter_map(|it| self.info.number(it))),
            self.command("clients"),
        );
        if let Some(limit) = self
            .info
            .number("maxclients")
            .filter(|it| percent(count, *it) >= Some(NEARLY_FULL_PERCENT))
        {
            let (effect, state) = if count >= limit {
                (Effect::Blocked, "rejects new clients")
            } else {
                (Effect::Degraded, "nears its limit")
            };
            let text = format!("{state}: {count} of {limit} connections (maxclients)");
            self.add(
                "store-max-clients",
                effect,
                text,
                format!("find their source with {list}, or raise maxclients"),
            );
        }
        if let Some(bytes) = self.above("client_recent_max_output_buffer", MAX_OUTPUT_BUFFER_BYTES) {
            let text = format!(
                "holds {} in the output buffer of a client that reads too slowly",
                Bytes(bytes)
            );
            self.add(
                "store-slow-client",
                Effect::Degraded,
                text,
                format!("find it with {list}"),
            );
        }
    }

    fn check_latency(&mut self) {
        let since = self
            .info
            .number("server_time_usec")
            .map(|now| (now / 1_000_000).saturating_sub(SLOW_COMMAND_WINDOW_SECONDS));
        let recent = self
            .node
            .sample
            .slow
            .iter()
            .filter(|it| since.is_some_and(|since| it.time >= since));
        if let Some(slow) = recent
            .max_by_key(|it| it.microseconds)
            .filter(|it| it.microseconds >= SLOW_COMMAND_MICROSECONDS)
        {
            let name = slow.words.first().map(|name| name.to_uppercase()).unwrap_or_default();
            let text = format!(
                "was blocked for {} by a slow {name} from {}, in the last 5 min",
                milliseconds(slow.microseconds),
                slow.client
            );
            self.add("store-slow-command", Effect::Degraded, text, self.command("slowlog"));
        }
        if let Some(time) = self.above("latest_fork_usec", SLOW_FORK_MICROSECONDS) {
            let text = format!("was blocked for {} by its last fork", milliseconds(time));
            self.add(
                "store-slow-fork",
                Effect::Degraded,
                text,
                "save less often, or on a replica",
            );
        }
        if let Some(count) = self.above("aof_delayed_fsync", 0) {
            let effect = if self.above("aof_pending_bio_fsync", 0).is_some() {
                Effect::Degraded
            } else {
                Effect::Notice
            };
            let text = format!("has waited over 2 s for its disk {count} times since its start");
            self.add(
                "store-slow-disk",
                effect,
                text,
                "find what else uses the disk of its append-only file",
            );
        }
    }
}
