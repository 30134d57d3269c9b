//! The rules, and their thresholds.

use std::time::Duration;

use crate::{Fault, MemoryState, MemoryUsage, Observation, PauseEvidence, SaveStep};

/// The share of a limit that leaves an operator time to act.
pub(crate) const NEARLY_FULL_PERCENT: u64 = 90;
/// A full server hovers just below its limit, because the buffers of a refused command are freed again.
const AT_LIMIT_PERCENT: u64 = 95;
/// A cache that is large enough evicts only cold keys, so it misses less often than this.
const MAX_MISS_PERCENT: u64 = 20;
/// `active-defrag-ignore-bytes` has this default. Below it, the usual remedy would do nothing.
const MIN_FRAGMENTED_BYTES: u64 = 100 << 20;
/// With less room than the buffers of one connection need, no write succeeds for long.
const MIN_ROOM_FOR_WRITES: u64 = 32 << 10;
/// Clients' buffers normally take a few percent of the memory.
const MAX_CLIENT_PERCENT: u64 = 30;
/// An idle connection takes 20 KiB, which is a large share only of a tiny limit.
const MIN_CLIENT_BYTES: u64 = 1 << 20;
/// The share of misses among fewer lookups is chance.
const MIN_LOOKUPS: u64 = 4;
/// Keys that are evicted sooner than this after their write are of little use, even in a cache.
const MIN_KEY_LIFETIME: Duration = Duration::from_secs(60);
/// A program has tens of scripts. Thousands come from one that writes values into the script's text.
const MAX_CACHED_SCRIPTS: u64 = 5000;
/// Ordinary commands take microseconds.
const SLOW_COMMAND: Duration = Duration::from_millis(5);
/// The server runs one command at a time, so every client notices a single one of this length.
const BLOCKING_COMMAND: Duration = Duration::from_millis(100);
/// The share of the server's time from which a slow command delays the others.
const MIN_BUSY_SHARE: f64 = 0.1;
/// The share from which the other clients mostly wait, and begin to time out.
const SATURATED_SHARE: f64 = 0.8;
/// A fork takes about 10 ms per GiB, so this is long even for a large server.
const SLOW_FORK: Duration = Duration::from_millis(500);
/// At this rate, round trips over loopback take about a tenth of one client's time.
const MANY_PER_SECOND: f64 = 2000.0;

/// Common writes that block only while writes are paused.
const PLAIN_WRITES: [&str; 21] = [
    "set", "setex", "psetex", "setnx", "mset", "del", "unlink", "incr", "incrby", "expire", "hset", "hmset", "hincrby",
    "lpush", "rpush", "sadd", "zadd", "xadd", "publish", "eval", "evalsha",
];
/// Commands that add jobs to a queue.
const QUEUE_WRITES: [&str; 4] = ["lpush", "rpush", "zadd", "xadd"];
/// Commands with which workers wait for jobs.
const QUEUE_READS: [&str; 6] = ["blpop", "brpop", "blmove", "brpoplpush", "bzpopmin", "xreadgroup"];

pub(crate) fn percent(part: u64, whole: u64) -> Option<u64> {
    part.saturating_mul(100).checked_div(whole)
}

impl Fault<'_> {
    /// Returns whether it is the cause of the errors with this code.
    pub fn explains(&self, code: &str) -> bool {
        match self {
            Self::Loading => code == "LOADING",
            Self::SaveFailed(_) => code == "MISCONF",
            Self::Memory(..) => code == "OOM",
            Self::TooFewReplicas { .. } => code == "NOREPLICAS",
            Self::ReadOnlyReplica => code == "READONLY",
            Self::LinkDown { .. } => code == "MASTERDOWN",
            Self::ReplicaRefused { code: own } => code == *own || code == "NOAUTH",
            _ => false,
        }
    }
}

impl Observation {
    /// Returns the server's faults, those of its data first and its error replies last.
    pub fn faults(&self) -> Vec<Fault<'_>> {
        let faults = [
            self.loading(),
            self.failed_save(),
            self.fragmentation(),
            self.machine_memory(),
            self.script_cache(),
            self.memory(),
            self.replica_minimum(),
            self.read_only_replica(),
            self.link_down(),
            self.refused_replica(),
            self.full_syncs(),
            self.pause(),
            self.blocked_client(&["wait"]).map(|_| Fault::WaitingForReplicas),
            self.many_clients().or_else(|| self.rejected_connections()),
            self.disconnected(),
            self.slow_client().or_else(|| self.resubscriptions()),
            self.large_request(),
            // The measured cost is exact, while the slow log also has commands that have stopped.
            self.costly_command().or_else(|| self.slow_command()),
            self.slow_fork(),
            self.slow_disk(),
            // All three add a little to every command, so only the most specific is reported.
            self.monitor()
                .or_else(|| self.sync_of_every_write())
                .or_else(|| self.many_commands()),
        ];
        let mut faults = Vec::from_iter(faults.into_iter().flatten());
        let mut errors = self.recent_errors();
        errors.retain(|errors| !faults.iter().any(|fault| fault.explains(errors.kind.code)));
        faults.extend(errors.into_iter().map(Fault::ErrorReplies));
        faults
    }

    pub(crate) fn above(&self, name: &str, limit: u64) -> Option<u64> {
        self.info.number(name).filter(|value| *value > limit)
    }

    fn loading(&self) -> Option<Fault<'_>> {
        let is_loading = self.info.text("loading") == "1" || self.ping_error.as_deref() == Some("LOADING");
        is_loading.then_some(Fault::Loading)
    }

    fn failed_save(&self) -> Option<Fault<'_>> {
        // A user who may not run INFO still gets the error from PING.
        let is_ping_refused = self.ping_error.as_deref() == Some("MISCONF");
        let has_failed =
            |step: &SaveStep| self.info.text(step.field()) == "err" || *step == SaveStep::Snapshot && is_ping_refused;
        let worst_first = [SaveStep::AofWrite, SaveStep::Snapshot, SaveStep::AofRewrite];
        worst_first.into_iter().find(has_failed).map(Fault::SaveFailed)
    }

    fn fragmentation(&self) -> Option<Fault<'_>> {
        // Half of the used memory is a fragmentation ratio of 1.5, the usual mark for defragmenting.
        let tolerated = MIN_FRAGMENTED_BYTES.max(self.info.number("used_memory")? / 2);
        let bytes = self.above("allocator_frag_bytes", tolerated)?;
        Some(Fault::Fragmented { bytes })
    }

    fn machine_memory(&self) -> Option<Fault<'_>> {
        let has_limit = self.above("maxmemory", 0).is_some();
        let percent = percent(
            self.info.number("used_memory")?,
            self.info.number("total_system_memory")?,
        )?;
        (!has_limit && percent >= NEARLY_FULL_PERCENT).then_some(Fault::MachineNearlyFull { percent })
    }

    fn script_cache(&self) -> Option<Fault<'_>> {
        let count = self.above("number_of_cached_scripts", MAX_CACHED_SCRIPTS)?;
        Some(Fault::ManyScripts { count })
    }

    fn can_evict(&self) -> bool {
        let databases = self.info.numbered("db");
        let has_any = |name: &str| databases.iter().any(|(_, counts)| counts.number(name) > Some(0));
        match self.info.text("maxmemory_policy").split('-').next() {
            Some("allkeys") => has_any("keys"),
            Some("volatile") => has_any("expires"),
            _ => false,
        }
    }

    fn memory(&self) -> Option<Fault<'_>> {
        let limit = self.above("maxmemory", 0)?;
        let not_counted = self.info.number("mem_not_counted_for_evict").unwrap_or(0);
        let used = self.info.number("used_memory")?.saturating_sub(not_counted);
        let is_large = |bytes: &u64| percent(*bytes, used) >= Some(MAX_CLIENT_PERCENT);
        let usage = MemoryUsage {
            client_bytes: self.above("mem_clients_normal", MIN_CLIENT_BYTES).filter(is_large),
            used,
            limit,
            percent: percent(used, limit)?,
            can_evict: self.can_evict(),
            refused: self.info.inner_number("errorstat_OOM", "count"),
        };
        Some(Fault::Memory(self.memory_state(&usage)?, usage))
    }

    /// Returns whether only a large request holds it over the limit, which ends as soon as that is refused.
    fn is_briefly_over_limit(&self, usage: &MemoryUsage) -> bool {
        let Some(request) = self.above("client_recent_max_input_buffer", MIN_CLIENT_BYTES) else {
            return false;
        };
        let was_over = match self.preceding_info() {
            Some(earlier) => earlier.number("used_memory") > Some(usage.limit),
            // After a longer watch, the first sample says nothing about the last seconds.
            None => self.earlier_info.is_some(),
        };
        (1..request).contains(&usage.used.saturating_sub(usage.limit)) && (!was_over || self.has_written())
    }

    fn memory_state(&self, usage: &MemoryUsage) -> Option<MemoryState> {
        let is_brief = self.is_briefly_over_limit(usage);
        // The changes between two samples come first, since they show what the server does.
        if let refused @ 1.. = self.new_errors("OOM") {
            let has_room = usage.limit.saturating_sub(usage.used) >= MIN_ROOM_FOR_WRITES;
            let makes_room = usage.can_evict && usage.used <= usage.limit;
            return Some(if has_room || makes_room || is_brief {
                MemoryState::RefusingSome(refused)
            } else {
                MemoryState::Full
            });
        }
        let is_full = usage.used > usage.limit && !usage.can_evict;
        if let evicted @ 1.. = self.increase("evicted_keys")
            && !is_full
        {
            return Some(self.eviction_state(evicted, usage));
        }
        // A replica ignores its limit.
        if usage.percent < NEARLY_FULL_PERCENT || self.info.text("role") == "slave" {
            None
        } else if usage.can_evict {
            self.above("evicted_keys", 0).map(|_| MemoryState::Evicting)
        } else if is_full && !is_brief {
            Some(MemoryState::Full)
        } else if usage.percent >= AT_LIMIT_PERCENT && usage.refused.is_some() {
            Some(MemoryState::AtLimit)
        } else {
            Some(MemoryState::NearlyFull)
        }
    }

    fn eviction_state(&self, evicted: u64, usage: &MemoryUsage) -> MemoryState {
        let [hits, misses] = ["keyspace_hits", "keyspace_misses"].map(|name| {
            let own = self.own_counts.number(name).unwrap_or(0);
            self.increase(name).saturating_sub(own)
        });
        let lookups = misses.saturating_add(hits);
        let miss_percent = percent(misses, lookups).filter(|_| lookups >= MIN_LOOKUPS);
        let databases = self.info.numbered("db");
        let keys = databases
            .iter()
            .filter_map(|(_, counts)| counts.number("keys"))
            .fold(0, u64::saturating_add);
        let lifetime = self.interval.as_secs_f64() * keys as f64 / evicted as f64;
        let has_run = |commands: &[&str]| commands.iter().any(|command| self.calls(command) > 0);
        let has_queues = has_run(&QUEUE_READS) && has_run(&QUEUE_WRITES);
        match miss_percent {
            _ if usage.client_bytes.is_some() => MemoryState::Displaced(evicted),
            _ if has_queues && self.info.text("maxmemory_policy").starts_with("allkeys") => {
                MemoryState::EvictingQueues(evicted)
            }
            Some(miss_percent) if miss_percent > MAX_MISS_PERCENT => MemoryState::Thrashing { evicted, miss_percent },
            None if lifetime < MIN_KEY_LIFETIME.as_secs_f64() => MemoryState::Churning(evicted),
            _ => MemoryState::Evicting,
        }
    }

    fn replica_minimum(&self) -> Option<Fault<'_>> {
        // INFO has this field only while a minimum is set.
        let good = self.info.number("min_slaves_good_slaves")?;
        let needed = self.info.number("min-replicas-to-write");
        if self.info.text("role") != "master" {
            None
        } else if good < needed.unwrap_or(1) || needed.is_none() && self.has_refused("NOREPLICAS") {
            Some(Fault::TooFewReplicas { good, needed })
        } else {
            needed.is_none().then_some(Fault::UnknownReplicaMinimum { good })
        }
    }

    fn read_only_replica(&self) -> Option<Fault<'_>> {
        (self.info.text("slave_read_only") == "1").then_some(Fault::ReadOnlyReplica)
    }

    fn link_down(&self) -> Option<Fault<'_>> {
        let is_syncing = self.info.text("master_sync_in_progress") == "1";
        self.stays("master_link_status", &["down"])
            .then_some(Fault::LinkDown { is_syncing })
    }

    fn pause(&self) -> Option<Fault<'_>> {
        let evidence = if self.stays("master_failover_state", &["waiting-for-sync"]) {
            PauseEvidence::Failover
        } else if self.stays("paused_actions", &["write", "all"]) {
            PauseEvidence::Stated
        } else {
            PauseEvidence::BlockedWrite(self.blocked_client(&PLAIN_WRITES)?.text("cmd"))
        };
        Some(Fault::Paused(evidence))
    }

    fn costly_command(&self) -> Option<Fault<'_>> {
        let slow = self.commands().filter(|cost| cost.mean() >= SLOW_COMMAND);
        let cost = slow.max_by_key(|cost| cost.total)?;
        let share = cost.total.div_duration_f64(self.interval);
        let blocks_repeatedly = cost.calls > 1 && cost.mean() >= BLOCKING_COMMAND;
        let is_saturating = blocks_repeatedly && share >= SATURATED_SHARE;
        (share >= MIN_BUSY_SHARE).then_some(Fault::CostlyCommand { cost, is_saturating })
    }

    fn slow_command(&self) -> Option<Fault<'_>> {
        let blocking = || {
            self.recent_slow_log()
                .filter(|entry| entry.duration >= BLOCKING_COMMAND)
        };
        let worst = blocking().max_by_key(|entry| entry.duration)?;
        let count = blocking().filter(|entry| entry.command == worst.command).count();
        Some(Fault::SlowCommand { worst, count })
    }

    fn slow_fork(&self) -> Option<Fault<'_>> {
        let duration = Duration::from_micros(self.info.number("latest_fork_usec")?);
        (duration > SLOW_FORK).then_some(Fault::SlowFork(duration))
    }

    fn slow_disk(&self) -> Option<Fault<'_>> {
        Some(Fault::SlowDisk {
            count: self.above("aof_delayed_fsync", 0)?,
            is_pending: self.above("aof_pending_bio_fsync", 0).is_some() || self.increase("aof_delayed_fsync") > 0,
        })
    }

    fn monitor(&self) -> Option<Fault<'_>> {
        let mut clients = self.client_lists.iter().flatten();
        clients
            .find(|client| client.text("flags").contains('O'))
            .map(Fault::Monitored)
    }

    fn sync_of_every_write(&self) -> Option<Fault<'_>> {
        let has_written = self.increase("aof_current_size") > 0;
        (has_written && self.info.text("appendfsync") == "always").then_some(Fault::SyncsEveryWrite)
    }

    fn many_commands(&self) -> Option<Fault<'_>> {
        let commonest = self.commands().max_by_key(|cost| cost.calls)?;
        let rate = commonest.calls as f64 / self.interval.as_secs_f64();
        (rate >= MANY_PER_SECOND).then_some(Fault::ManyCommands {
            name: commonest.name,
            rate,
        })
    }
}
