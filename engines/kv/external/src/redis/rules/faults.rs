//! Gives each fault of a node's data, on disk or in memory, its rule name, sentence and repair.

use qd_core::Bytes;
use qd_redis_rules::{Fault, MemoryState, MemoryUsage, SaveStep};

use super::{
    RAISE_LIMIT_ADVICE,
    clients::client_name,
    counted,
    node::{Effect, NodeRules},
    redis_cli,
};
use crate::redis::Error;

/// A cache that still serves most lookups may be as large as its owner wants it.
const MAX_TOLERATED_MISS_PERCENT: u64 = 50;

impl NodeRules<'_> {
    /// Adds a fault if it concerns the node's data: on disk, in memory or on its replicas.
    pub(super) fn add_data_fault(&mut self, fault: &Fault<'_>) {
        match *fault {
            Fault::Loading => {
                let share = self.info.get("loading_loaded_perc");
                let progress = share
                    .zip(self.info.number("loading_eta_seconds"))
                    .map(|(share, left)| format!(": {share}%, about {left} s left"));
                let text = format!("is loading its data (LOADING){}", progress.unwrap_or_default());
                self.add(
                    "store-loading",
                    Effect::Blocked,
                    text,
                    "wait; a restart would begin again",
                );
            }
            Fault::SaveFailed(step) => self.add_failed_save(step, self.seen.has_refused("MISCONF")),
            Fault::Fragmented { bytes } => {
                let text = format!("loses {} to fragmentation", Bytes(bytes));
                let repair = self.command("config set activedefrag yes");
                self.add("store-fragmented", Effect::Degraded, text, repair);
            }
            Fault::MachineNearlyFull { percent } => {
                let text = format!("uses {percent}% of its machine's memory, and has no maxmemory");
                self.add("store-nearly-full", Effect::Degraded, text, self.command("prefixes"));
            }
            Fault::ManyScripts { count } => {
                let text = format!("caches {count} Lua scripts, so a client puts values into the text of its EVAL");
                let flush = redis_cli(&self.node.address, "SCRIPT FLUSH");
                let repair = format!("pass them in KEYS and ARGV, and free the memory with {flush}");
                self.add("store-script-cache", Effect::Degraded, text, repair);
            }
            Fault::Memory(state, usage) => self.add_memory(state, usage),
            Fault::TooFewReplicas { good, needed } => {
                let needed = needed.map_or("more".into(), |count| count.to_string());
                let (cause, repair) = match self.replica_obstacle() {
                    Some((cause, repair)) => (format!(": {cause}"), repair),
                    None => (String::new(), "restore a replica; its log has the reason".to_owned()),
                };
                let text =
                    format!("has {good} good replicas, and min-replicas-to-write needs {needed} (NOREPLICAS){cause}");
                let lower = self.command(&format!("config set min-replicas-to-write {good}"));
                let repair = format!("{repair}. As a last resort, {lower} allows writes that a failure can lose");
                self.add("store-too-few-replicas", Effect::Blocked, text, repair);
            }
            Fault::UnknownReplicaMinimum { good } => {
                let text = format!("has {good} good replicas, and its min-replicas-to-write cannot be read");
                self.add(
                    "store-unknown",
                    Effect::Unknown,
                    text,
                    "log in as a user with +config|get",
                );
            }
            _ => {}
        }
    }

    fn add_failed_save(&mut self, step: SaveStep, refuses_writes: bool) {
        let dir = self.info.get("dir").unwrap_or_else(|| "its directory".into());
        let check = format!(
            "check the space and permissions of {dir}, or find the cause with {}",
            self.why_command()
        );
        let (effect, text, repair) = match step {
            SaveStep::AofWrite => {
                let reason = match &self.node.sample.ping {
                    Some(Err(Error::Server { message, .. })) => {
                        message.rsplit_once(": ").map(|(_, reason)| format!(": {reason}"))
                    }
                    _ => None,
                };
                let text = format!(
                    "cannot write its append-only file in {dir} (MISCONF){}",
                    reason.unwrap_or_default()
                );
                (
                    Effect::Blocked,
                    text,
                    format!("free space in {dir}, or repair its disk; writes then resume"),
                )
            }
            SaveStep::AofRewrite => (
                Effect::Degraded,
                format!("failed to rewrite its append-only file in {dir}"),
                check,
            ),
            _ => {
                let (effect, consequence) = match &self.node.sample.ping {
                    _ if refuses_writes => (Effect::Blocked, ", and refuses writes (MISCONF)"),
                    Some(Ok(_)) => (Effect::Degraded, ""),
                    _ => (Effect::Unknown, ", and may refuse writes"),
                };
                let (cause, check) = if self.seen.cannot_fork() {
                    let check = "allow the fork with `sysctl vm.overcommit_memory=1`, or raise its limit of processes";
                    ("because it cannot fork".to_owned(), check.to_owned())
                } else {
                    (format!("in {dir}"), check)
                };
                let text = format!("failed to save its RDB snapshot {cause}{consequence}");
                (effect, text, format!("{check}, then run {}", self.command("save")))
            }
        };
        self.add("store-save-failed", effect, text, repair);
    }

    fn add_memory(&mut self, state: MemoryState, usage: MemoryUsage) {
        let policy = self.info.text("maxmemory_policy");
        let obstacle = match policy.split('-').next().filter(|_| !usage.can_evict) {
            Some("allkeys") => " and no key to evict",
            Some("volatile") => " and no key with a TTL",
            _ => "",
        };
        let mut figures = format!(
            "{} of {} with {policy}{obstacle}",
            Bytes(usage.used),
            Bytes(usage.limit)
        );
        let mut raise = format!(
            "{RAISE_LIMIT_ADVICE} with {}, or see what fills it with `prefixes`",
            self.command("config set maxmemory SIZE")
        );
        if let Some(bytes) = usage.client_bytes {
            figures += &format!("; its clients' buffers take {} of that", Bytes(bytes));
            raise = format!("find the largest buffers with {}", self.command("clients"));
            if let Some(client) = self.seen.slowest_reader() {
                figures += &format!(", above all the output buffer of {}", client_name(client));
                raise = format!(
                    "close it with {}, and set client-output-buffer-limit",
                    self.kill_command(client)
                );
            }
        }
        for (field, part) in [
            ("used_memory_scripts", "cached Lua scripts take"),
            ("mem_replication_backlog", "its replication backlog takes"),
        ] {
            // A third of the memory is more than bookkeeping.
            if let Some(bytes) = self.info.number(field).filter(|bytes| *bytes > usage.used / 3) {
                figures += &format!("; {part} {} of that", Bytes(bytes));
            }
        }
        let period = self.period();
        let evicted = |count| format!("evicted {} {period} at maxmemory", counted(count, "key"));
        match state {
            MemoryState::RefusingSome(count) => {
                let text = format!(
                    "refused {} {period} that did not fit under maxmemory (OOM), although small ones do: {figures}",
                    counted(count, "write")
                );
                self.add("store-full", Effect::Degraded, text, raise);
            }
            MemoryState::Thrashing {
                evicted: count,
                miss_percent,
            } => {
                let text = format!("{}, and {miss_percent}% of lookups missed: {figures}", evicted(count));
                let effect = if miss_percent > MAX_TOLERATED_MISS_PERCENT {
                    Effect::Degraded
                } else {
                    Effect::Notice
                };
                self.add("store-evicting", effect, text, raise);
            }
            MemoryState::Churning(count) => {
                let text = format!("{}, so keys last less than a minute: {figures}", evicted(count));
                self.add("store-evicting", Effect::Notice, text, raise);
            }
            MemoryState::Displaced(count) => {
                self.add(
                    "store-evicting",
                    Effect::Degraded,
                    format!("{}: {figures}", evicted(count)),
                    raise,
                );
            }
            MemoryState::EvictingQueues(count) => {
                let text = format!(
                    "{}, which can include the job queues that it holds: {figures}",
                    evicted(count)
                );
                let repair = format!(
                    "move the cache to another server, and run {}",
                    self.command("config set maxmemory-policy noeviction")
                );
                self.add("store-evicting", Effect::Degraded, text, repair);
            }
            MemoryState::Full => {
                let text = format!("has reached maxmemory (OOM): {figures}");
                self.add("store-full", Effect::Blocked, text, raise);
            }
            MemoryState::AtLimit | MemoryState::NearlyFull => {
                let refused = usage
                    .refused
                    .map(|count| format!("; writes refused so far (OOM): {count}"));
                let text = format!(
                    "is at {}% of maxmemory: {figures}{}",
                    usage.percent,
                    refused.unwrap_or_default()
                );
                self.add("store-nearly-full", Effect::Degraded, text, raise);
            }
            _ => {
                let count = self.node.evicted_keys.unwrap_or_default();
                let text = format!("is at maxmemory, and has evicted {count} keys: {figures}");
                self.add(
                    "store-evicting",
                    Effect::Notice,
                    text,
                    format!("unless it is a cache, {raise}"),
                );
            }
        }
    }
}
