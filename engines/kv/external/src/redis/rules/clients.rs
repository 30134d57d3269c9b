//! Gives each fault that rejects, disconnects or delays a node's clients its rule name, sentence and repair.

use std::time::Duration;

use qd_core::{Bytes, HumanDuration};
use qd_redis_rules::{BufferLimit, Fault, Fields, PauseEvidence, Stall};

use super::{
    counted,
    node::{Effect, NodeRules},
};

/// Pools keep their connections idle for minutes, so a shorter `timeout` closes those that are still wanted.
const MIN_IDLE_TIMEOUT_SECONDS: u64 = 60;
/// A reply that takes this long has waited for more than the network.
const SLOW_PING: Duration = Duration::from_millis(100);

fn whole_milliseconds(duration: Duration) -> HumanDuration {
    HumanDuration(Duration::new(duration.as_secs(), duration.subsec_millis() * 1_000_000))
}

/// Returns `the subscriber 10.0.0.5:4000 (mailer)` for a line of `CLIENT LIST`.
pub(super) fn client_name(client: &Fields) -> String {
    let kind = match client.text("flags") {
        flags if flags.contains('P') => "subscriber",
        flags if flags.contains('O') => "MONITOR client",
        _ => "client",
    };
    let name = client.get("name").map(|name| format!(" ({name})")).unwrap_or_default();
    format!("the {kind} {}{name}", client.text("addr"))
}

/// Returns the limits that close a buffer of a class that has reached `peak` bytes: `at 4MiB, or after 60 s above 2MiB`.
pub(super) fn buffer_limit_text(info: &Fields, class: &str, peak: u64) -> Option<String> {
    let words = info.text("client-output-buffer-limit").split(' ');
    let is_class = |word: &&str| *word == class || class == "slave" && *word == "replica";
    let mut numbers = words
        .skip_while(|word| !is_class(word))
        .skip(1)
        .map_while(|word| word.parse::<u64>().ok());
    let (hard, soft, seconds) = (numbers.next()?, numbers.next()?, numbers.next()?);
    let at_hard = format!("at {}", Bytes(hard));
    let after_soft = format!("after {seconds} s above {}", Bytes(soft));
    Some(if hard == 0 {
        after_soft
    } else if soft == 0 || peak >= hard / 10 * 9 {
        // The peak is sampled, so it stays a little below the limit that closed the connection.
        at_hard
    } else {
        format!("{at_hard}, or {after_soft}")
    })
}

impl NodeRules<'_> {
    /// Adds a fault if it rejects, disconnects or delays the node's clients.
    pub(super) fn add_client_fault(&mut self, fault: &Fault<'_>) {
        let period = self.period();
        match *fault {
            Fault::Paused(PauseEvidence::Failover) => {
                let text = "has paused writes until a replica catches up (FAILOVER)";
                self.add(
                    "store-paused",
                    Effect::Blocked,
                    text,
                    "check the replica, or send FAILOVER ABORT",
                );
            }
            Fault::Paused(_) => {
                let repair = format!("wait if a failover runs, or else run {}", self.command("unpause"));
                self.add(
                    "store-paused",
                    Effect::Blocked,
                    "has paused writes (CLIENT PAUSE)",
                    repair,
                );
            }
            Fault::WaitingForReplicas if self.info.text("connected_slaves") == "0" => {
                let text = "has no replica, and clients are blocked in WAIT for one";
                self.add("store-too-few-replicas", Effect::Degraded, text, "restore a replica");
            }
            Fault::ManyClients { count, limit, rejected } => self.add_many_clients(count, limit, rejected),
            Fault::RejectedConnections { count } => self.add_rejections(count),
            Fault::Disconnected { setting, count } => {
                let text = format!(
                    "closed {} {period}, whose buffers exceeded {setting}",
                    counted(count, "connection")
                );
                let repair = format!(
                    "find the largest buffers with {}, or raise {setting}",
                    self.command("clients")
                );
                self.add("store-clients-closed", Effect::Degraded, text, repair);
            }
            Fault::SlowClient { bytes, limit, client } => self.add_slow_client(bytes, limit, client),
            Fault::Resubscribing { count, limit } => {
                let text = format!(
                    "probably disconnects slow subscribers at the {} limit of their output buffer \
                     (client-output-buffer-limit): they subscribed again {count} times {period}",
                    Bytes(limit.bytes)
                );
                let repair = format!("make them read faster, or {}", self.raise_buffer_limit(limit));
                self.add("store-slow-client", Effect::Degraded, text, repair);
            }
            Fault::LargeRequest { bytes, limit } => {
                let text = format!(
                    "holds a request of {}, and disconnects its client at {} (client-query-buffer-limit)",
                    Bytes(bytes),
                    Bytes(limit)
                );
                let raise = self.command("config set client-query-buffer-limit SIZE");
                self.add(
                    "store-clients-closed",
                    Effect::Degraded,
                    text,
                    format!("send smaller requests, or run {raise}"),
                );
            }
            Fault::CostlyCommand { cost, .. } => {
                let mut entries = self.seen.recent_slow_log();
                let sender = entries.find(|entry| entry.command.eq_ignore_ascii_case(cost.name));
                let text = format!(
                    "is blocked {:.0}% of the time by a slow {}{}: {} of {} {period}",
                    (cost.total.div_duration_f64(self.seen.interval) * 100.0).min(100.0),
                    cost.name.to_uppercase().replace('|', " "),
                    sender
                        .map(|entry| format!(" from {}", entry.client))
                        .unwrap_or_default(),
                    counted(cost.calls, "call"),
                    whole_milliseconds(cost.mean())
                );
                self.add(
                    "store-slow-command",
                    Effect::Degraded,
                    text,
                    self.slow_command_repair(cost.name),
                );
            }
            Fault::SlowCommand { worst, .. } => {
                let text = format!(
                    "was blocked for {} by a slow {} from {}, in the last 5 min",
                    whole_milliseconds(worst.duration),
                    worst.command.to_uppercase(),
                    worst.client
                );
                self.add(
                    "store-slow-command",
                    Effect::Degraded,
                    text,
                    self.slow_command_repair(&worst.command),
                );
            }
            Fault::SlowFork(duration) => {
                let text = format!("was blocked for {} by its last fork", whole_milliseconds(duration));
                self.add(
                    "store-slow-fork",
                    Effect::Degraded,
                    text,
                    "save less often, or on a replica",
                );
            }
            Fault::SlowDisk { count, is_pending } => {
                let effect = if is_pending { Effect::Degraded } else { Effect::Notice };
                let text = format!(
                    "has waited over 2 s for the fsync of its append-only file (AOF) {} since its start: the disk is slow",
                    counted(count, "time")
                );
                let repair = "find what else uses the disk of its append-only file";
                self.add("store-slow-disk", effect, text, repair);
            }
            Fault::SyncsEveryWrite => {
                if let Some(Ok(delay)) = self.node.sample.ping
                    && delay >= SLOW_PING
                {
                    let delay = whole_milliseconds(delay);
                    let text = format!("waits for the disk at every write (appendfsync always), and PING took {delay}");
                    let relax = self.command("config set appendfsync everysec");
                    let repair = format!("if a second of writes may be lost, run {relax}");
                    self.add("store-slow-disk", Effect::Degraded, text, repair);
                }
            }
            Fault::Monitored(client) => {
                let text = format!("copies every command to {}, which slows it", client_name(client));
                self.add("store-monitored", Effect::Notice, text, self.kill_command(client));
            }
            Fault::ErrorReplies(ref errors) => self.add_errors(errors),
            _ => {}
        }
    }

    pub(super) fn kill_command(&self, client: &Fields) -> String {
        let id = client.number("id").unwrap_or_default();
        // A cluster's nodes have their own IDs, so the command requires the node.
        let node = qd_os::text::shell_quote(&self.node.address.to_string()).to_string();
        let flag = if self.node.sample.is_cluster() {
            format!(" --node {node}")
        } else {
            String::new()
        };
        self.command(&format!("kill-client {id}{flag}"))
    }

    fn raise_buffer_limit(&self, limit: BufferLimit) -> String {
        let words = format!("config set client-output-buffer-limit '{} SIZE 0 0'", limit.class);
        format!("raise the limit with {}", self.command(&words))
    }

    fn slow_command_repair(&self, name: &str) -> String {
        let log = self.command("slowlog");
        match name.to_lowercase().as_str() {
            "keys" => format!("make that client use SCAN instead; {log} shows its patterns"),
            "del" => format!("delete big keys with UNLINK instead; {log} names them"),
            _ => format!("see its arguments with {log}, and look for big keys with `bigkeys`"),
        }
    }

    fn add_many_clients(&mut self, count: u64, limit: u64, rejected: u64) {
        let (effect, state) = match rejected {
            _ if count >= limit => (Effect::Blocked, "rejects new clients".to_owned()),
            0 => (Effect::Degraded, "nears its limit".to_owned()),
            _ => (
                Effect::Degraded,
                format!("rejected {} {}", counted(rejected, "client"), self.period()),
            ),
        };
        let pool = self
            .node
            .sample
            .largest_pool
            .as_ref()
            .filter(|pool| pool.count > count / 2);
        let holder = pool.map(|pool| {
            let name = if pool.name.is_empty() {
                String::new()
            } else {
                format!(" ({})", pool.name)
            };
            format!(
                "; {}{name} holds {}, of which {} are idle",
                pool.host, pool.count, pool.idle
            )
        });
        let text = format!(
            "{state}: {count} of {limit} connections (maxclients){}",
            holder.unwrap_or_default()
        );
        let repair = format!(
            "look for a connection leak with {}, or run {}",
            self.command("clients"),
            self.command("config set maxclients N")
        );
        self.add("store-max-clients", effect, text, repair);
    }

    fn add_rejections(&mut self, count: u64) {
        let mut text = format!(
            "rejected {} {}: bursts of clients reach maxclients",
            counted(count, "connection"),
            self.period()
        );
        let mut repair = format!(
            "make the clients share a pool, or run {}",
            self.command("config set maxclients N")
        );
        // One counter has both causes. Protected mode is the default, and applies only without a password.
        let may_be_protected = self.info.text("protected-mode") != "no" && !self.node.sample.has_logged_in;
        if may_be_protected {
            text += ", or protected mode refuses those from other hosts because it has no password (DENIED)";
            repair = format!(
                "read the clients' error. For `max number of clients`, {repair}. For DENIED, run {}, and give that \
                 password to all clients",
                self.command("config set requirepass PASSWORD")
            );
        }
        self.add("store-max-clients", Effect::Degraded, text, repair);
    }

    fn add_slow_client(&mut self, bytes: u64, limit: Option<BufferLimit>, client: Option<&Fields>) {
        let is_subscriber = limit.is_some_and(|limit| limit.class == "pubsub");
        let name = client.map_or_else(
            || if is_subscriber { "a subscriber" } else { "a client" }.into(),
            client_name,
        );
        let mut text = format!(
            "holds up to {} in the output buffer of {name}, which reads too slowly",
            Bytes(bytes)
        );
        let mut repair = match client {
            Some(client) => format!("make it read faster, or close it with {}", self.kill_command(client)),
            None => format!("find it with {}, and make it read faster", self.command("clients")),
        };
        if let Some(limit) = limit {
            text += &format!(
                " and is disconnected {} (client-output-buffer-limit)",
                buffer_limit_text(self.info, limit.class, bytes)
                    .unwrap_or_else(|| format!("at {}", Bytes(limit.bytes)))
            );
            repair = format!("make it read faster, or {}", self.raise_buffer_limit(limit));
        }
        self.add("store-slow-client", Effect::Degraded, text, repair);
    }

    pub(super) fn check_idle_timeout(&mut self) {
        if let Some(seconds @ 1..MIN_IDLE_TIMEOUT_SECONDS) = self.info.number("timeout") {
            let text =
                format!("closes connections that are idle for {seconds} s (timeout), also those in a client's pool");
            let repair = format!(
                "if clients report closed connections, run {}",
                self.command("config set timeout 0")
            );
            self.add("store-idle-timeout", Effect::Notice, text, repair);
        }
    }

    pub(super) fn check_streams(&mut self) {
        if self.seen.lacks_stream_lag() {
            let text = "does not report the lag of consumer groups before Redis 7.0, so unread entries of its streams \
                        are unknown";
            self.add("store-unknown", Effect::Notice, text, "");
        }
        for group in self.node.sample.stream_groups() {
            let name = format!("the group {} of the stream {}", group.last.text("name"), group.stream);
            let consumers = match group.least_idle.map(|millis| Duration::from_secs(millis / 1000)) {
                None => "it has no consumer".to_owned(),
                Some(Duration::ZERO) => "its consumers still read".to_owned(),
                Some(idle) => format!("its consumers have been idle for {}", HumanDuration(idle)),
            };
            let (text, repair) = match group.stall() {
                Some(Stall::Unread { lag, .. }) => (
                    format!("has {lag} unread entries for {name}: {consumers}"),
                    "start or restart the group's consumers",
                ),
                Some(Stall::Unacknowledged(count)) => (
                    format!("has {count} pending entries that {name} took and does not acknowledge: {consumers}"),
                    "make the consumers send XACK, and hand the entries of a dead one to another with XAUTOCLAIM",
                ),
                _ => continue,
            };
            // One problem for each node, since findings are told apart by their rule and member.
            return self.add("store-stream-stalled", Effect::Degraded, text, repair);
        }
    }
}
