//! Gives each fault that `qd-redis-rules` finds its rule name, its sentences, and the client that causes it.

use std::time::Duration;

use qd_core::Bytes;
use qd_database::{
    DatabaseError,
    model::{ClientAddress, Origin},
    row::{duration, quoted},
    verdict::refusal_note,
};
use qd_diagnosis::{Rule, Text, text};
use qd_redis_rules::{Fault, Fields, MemoryState, MemoryUsage, Observation, PauseEvidence, SaveStep};

use crate::{
    databases::server::Server,
    suspect::{
        Harm,
        Strength::{self, Confirmed, Likely, Possible},
        Suspect,
    },
};

/// A client that has been idle for longer did not send its last command during the observation.
const MAX_IDLE_SECONDS: u64 = 5;

fn client(fields: &Fields) -> ClientAddress {
    ClientAddress {
        address: fields.text("addr").to_owned(),
        label: fields.text("name").to_owned(),
        descriptor: fields.text("fd").parse().ok(),
        ..ClientAddress::default()
    }
}

fn display(command: &str) -> String {
    quoted(&command.to_uppercase().replace('|', " "))
}

pub(super) fn describe_all(server: &Server<'_>, seen: &Observation, faults: &[Fault<'_>]) -> Vec<Suspect> {
    let findings = RedisFindings { server, seen, faults };
    let mut faults = Vec::from_iter(faults);
    // Of equally strong findings the first names the step, and these two stall every client.
    faults.sort_by_key(|fault| match fault {
        Fault::CostlyCommand { .. } | Fault::SlowCommand { .. } => 0,
        Fault::Paused(_) => 1,
        _ => 2,
    });
    faults
        .into_iter()
        .filter_map(|fault| findings.describe(fault))
        .collect()
}

/// Judges the reason why our own command failed.
pub(super) fn refusal(server: &Server<'_>, error: &DatabaseError) -> Option<Suspect> {
    if error.code() == "BUSY" {
        Some(
            server
                .failure(
                    Rule::DbBusyScript,
                    Confirmed,
                    text!("{subject} is busy running a Lua script, and refuses all other commands (BUSY)"),
                )
                .with_note(refusal_note(error))
                .with_advice(text!(
                    "Next: run SCRIPT KILL, which stops a script that has not written yet."
                )),
        )
    } else if error.to_string().contains("max number of clients") {
        Some(
            server
                .connection_limit(text!("maxclients"), &[])
                .with_note(refusal_note(error)),
        )
    } else {
        matches!(error, DatabaseError::TimedOut).then(|| {
            server
                .warning(
                    Rule::DbUnavailable,
                    Possible,
                    text!("{subject} accepts connections but does not answer INFO"),
                )
                .with_note(text!(
                    "Inferred: if the process runs, one long command or CLIENT PAUSE blocks it."
                ))
                .with_advice(text!("Next: run SLOWLOG GET once it answers."))
        })
    }
}

struct RedisFindings<'a> {
    server: &'a Server<'a>,
    seen: &'a Observation,
    faults: &'a [Fault<'a>],
}

impl RedisFindings<'_> {
    /// Returns `None` for a fault that only warns of later harm, or that may be long past.
    fn describe(&self, fault: &Fault<'_>) -> Option<Suspect> {
        let (server, seen) = (self.server, self.seen);
        Some(match *fault {
            Fault::Loading => {
                let summary = text!("{subject} is still loading its dataset, and refuses commands (LOADING)");
                server
                    .failure(Rule::DbUnavailable, Confirmed, summary)
                    .with_note(text!(
                        "It has loaded {} of {}.",
                        self.bytes("loading_loaded_bytes"),
                        self.bytes("loading_total_bytes")
                    ))
                    .with_advice(text!("Next: wait for it, since a restart would begin again."))
            }
            Fault::SaveFailed(step) => self.failed_save(step)?,
            Fault::Memory(state, usage) => self.memory(state, usage)?,
            Fault::TooFewReplicas { .. } | Fault::ReadOnlyReplica | Fault::LinkDown { .. } => {
                self.replication(fault)?
            }
            Fault::Paused(evidence) => self.pause(evidence),
            Fault::WaitingForReplicas => {
                let summary = text!(
                    "clients of {subject} are blocked in WAIT for replicas, of which {} are connected",
                    seen.info.number("connected_slaves").unwrap_or_default()
                );
                server
                    .delay(Rule::DbSynchronousStandby, Likely, summary)
                    .with_advice(text!("Next: run INFO replication."))
            }
            Fault::ManyClients { limit, rejected, .. } if rejected > 0 => {
                let holders = Vec::from_iter(seen.client_lists.last().into_iter().flatten().map(client));
                server
                    .connection_limit(text!("maxclients is {}", limit), &holders)
                    .with_note(text!("rejected_connections rose by {}.", rejected))
            }
            Fault::CostlyCommand { cost, is_saturating } => {
                let mut suspect = self.slow_command(cost.name, cost.mean(), Confirmed).with_note(text!(
                    "It took {} of {} (calls: {}), and the server runs one command at a time.",
                    duration(cost.total.as_secs_f64()),
                    duration(seen.interval.as_secs_f64()),
                    cost.calls
                ));
                if is_saturating {
                    suspect.claim.harm = Harm::Failure;
                }
                suspect
            }
            Fault::SlowCommand { worst, count } => self
                .slow_command(
                    &worst.command,
                    worst.duration,
                    if count > 1 { Likely } else { Possible },
                )
                .with_note(text!("Its entries in the last minute of SLOWLOG: {}.", count)),
            Fault::ErrorReplies(ref errors) => {
                let summary = text!("{subject} answers commands with the error {}", errors.kind.code);
                let commands = if errors.commands.is_empty() {
                    "unknown commands".into()
                } else {
                    quoted(&errors.command_names())
                };
                // A program may provoke these two, and handle them.
                let strength = if matches!(errors.kind.code, "WRONGTYPE" | "ERR") {
                    Possible
                } else {
                    Likely
                };
                server
                    .warning(Rule::DbErrors, strength, summary)
                    .with_reason(text!("{}", errors.kind.cause))
                    .with_note(text!(
                        "Its count in errorstats rose by {}, for {}.",
                        errors.count,
                        commands
                    ))
                    .with_advice(text!("Next: {}.", errors.kind.remedy))
            }
            Fault::Monitored(monitor) => {
                let origin = server.origin(&client(monitor));
                let summary = text!("{subject} copies every command to {}, which runs MONITOR", &origin.name);
                let advice = text!(
                    "Next: stop that client, or run CLIENT KILL ID {}.",
                    quoted(monitor.text("id"))
                );
                let mut suspect = server.delay(Rule::DbMonitor, Possible, summary);
                suspect.condition.culprit = origin.process;
                suspect.with_advice(advice)
            }
            Fault::SlowDisk { .. } if seen.increase("aof_delayed_fsync") > 0 => {
                let summary = text!("{subject} waits over 2 s for the fsync of its append-only file");
                let advice = text!("Next: find what else uses that disk.");
                server.delay(Rule::DbFsync, Likely, summary).with_advice(advice)
            }
            Fault::ManyScripts { count } => {
                let advice = text!("Next: pass values to EVAL in KEYS and ARGV, and run SCRIPT FLUSH.");
                server
                    .warning(
                        Rule::DbMemoryLimit,
                        Possible,
                        text!("{subject} caches {} Lua scripts", count),
                    )
                    .with_advice(advice)
            }
            Fault::SyncsEveryWrite => {
                let summary = text!("{subject} waits for the disk at every write (appendfsync always)");
                server.delay(Rule::DbFsync, Possible, summary).with_advice(text!(
                    "Next: set appendfsync everysec, if losing a second of writes is acceptable."
                ))
            }
            Fault::ManyCommands { name, rate } => {
                let sender = self
                    .sender(name)
                    .map_or_else(Text::default, |origin| text!(" from {}", origin.name));
                let summary = text!(
                    "{subject} runs many small commands ({} {} per second{})",
                    rate,
                    display(name),
                    sender
                );
                server
                    .delay(Rule::DbManyStatements, Possible, summary)
                    .with_advice(text!("Next: count the round trips of one request, and pipeline them."))
            }
            _ => self.closed_connections(fault)?,
        })
    }

    /// Describes a fault by which the server refuses or closes the connections of clients or replicas.
    fn closed_connections(&self, fault: &Fault<'_>) -> Option<Suspect> {
        let (rule, summary, advice) = match *fault {
            Fault::RejectedConnections { count } if self.seen.info.text("protected-mode") == "yes" => (
                Rule::DbConnectionLimit,
                text!(
                    "{subject} rejected {} connections, in protected mode or at maxclients",
                    count
                ),
                text!("Next: if it has no password, set one and give it to the clients, or else raise maxclients."),
            ),
            Fault::RejectedConnections { count } => (
                Rule::DbConnectionLimit,
                text!(
                    "{subject} rejected {} connections, since bursts reach maxclients",
                    count
                ),
                text!("Next: make the clients share a pool, or raise maxclients."),
            ),
            Fault::Disconnected { setting, count } => (
                Rule::DbErrors,
                text!(
                    "{subject} closed {} connections whose buffers exceeded {}",
                    count,
                    setting
                ),
                text!("Next: find the largest buffers with CLIENT LIST, or raise {}.", setting),
            ),
            Fault::SlowClient { limit: Some(limit), .. } | Fault::Resubscribing { limit, .. } => (
                Rule::DbErrors,
                text!(
                    "a client of {subject} reads too slowly, and is disconnected at {} (client-output-buffer-limit {})",
                    Bytes(limit.bytes),
                    limit.class
                ),
                text!("Next: make that client read faster, or raise the limit."),
            ),
            Fault::SlowClient {
                bytes,
                client: Some(reader),
                ..
            } => (
                Rule::DbErrors,
                text!(
                    "{subject} holds {} for {}, which reads too slowly",
                    Bytes(bytes),
                    self.server.origin(&client(reader)).name
                ),
                text!(
                    "Next: stop that client, or run CLIENT KILL ID {}.",
                    quoted(reader.text("id"))
                ),
            ),
            Fault::LargeRequest { limit, .. } => (
                Rule::DbErrors,
                text!(
                    "a request to {subject} nears client-query-buffer-limit ({}), at which it is disconnected",
                    Bytes(limit)
                ),
                text!("Next: send smaller requests, or raise the limit."),
            ),
            Fault::ReplicaRefused { code } => (
                Rule::DbReplication,
                text!("{subject} refuses the login of a replica ({})", code),
                text!("Next: correct masterauth and masteruser on that replica."),
            ),
            Fault::FullSyncs { total, recent: 1.., .. } => (
                Rule::DbReplication,
                text!("{subject} repeats full syncs of its replicas, {} so far", total),
                text!("Next: raise client-output-buffer-limit for replicas, and repl-backlog-size."),
            ),
            _ => return None,
        };
        // A large buffer has not cost its client the connection yet.
        let is_only_a_risk = matches!(
            fault,
            Fault::SlowClient { limit: None, .. } | Fault::LargeRequest { .. }
        );
        let strength = if is_only_a_risk { Possible } else { Likely };
        Some(self.server.warning(rule, strength, summary).with_advice(advice))
    }

    fn bytes(&self, name: &str) -> Bytes {
        Bytes(self.seen.info.number(name).unwrap_or_default())
    }

    /// Returns the strength of a state, which is confirmed if clients received its error meanwhile.
    fn strength(&self, code: &str, otherwise: Strength) -> Strength {
        if self.seen.has_refused(code) {
            Confirmed
        } else {
            otherwise
        }
    }

    /// Returns the commonest origin of the connections that recently sent a command.
    fn sender(&self, command: &str) -> Option<Origin> {
        // The slow log is exact where many clients send the command, but it does not identify a unix connection.
        let logged = self
            .seen
            .recent_slow_log()
            .filter(|entry| entry.command.eq_ignore_ascii_case(command) && !entry.client.ends_with(":0"));
        let mut senders = Vec::from_iter(logged.map(|entry| ClientAddress {
            address: entry.client.clone(),
            label: entry.client_name.clone(),
            ..ClientAddress::default()
        }));
        if senders.is_empty() {
            let is_sender = |listed: &&Fields| {
                let is_active = listed.number("idle").is_some_and(|idle| idle <= MAX_IDLE_SECONDS);
                is_active && listed.text("cmd").eq_ignore_ascii_case(command)
            };
            senders.extend(self.seen.client_lists.iter().flatten().filter(is_sender).map(client));
        }
        self.server
            .origins(&senders)
            .into_iter()
            .next()
            .map(|(origin, _)| origin)
    }

    fn slow_command(&self, name: &str, each: Duration, strength: Strength) -> Suspect {
        let command = display(name);
        let origin = self.sender(name);
        let summary = text!(
            "the slow command {}{}{} blocks {subject} for {} at a time",
            &command,
            if command.starts_with("EVAL") {
                " (a Lua script)"
            } else {
                ""
            },
            origin
                .as_ref()
                .map_or_else(Text::default, |origin| text!(" from {}", &origin.name)),
            duration(each.as_secs_f64())
        );
        let mut suspect = self.server.delay(Rule::DbSlowCommand, strength, summary);
        if let Some(origin) = origin {
            suspect.condition.culprit = origin.process;
        }
        let advice = if command == "KEYS" {
            "make that client use SCAN instead"
        } else {
            "run SLOWLOG GET to see its keys"
        };
        suspect.with_advice(text!("Next: {}.", advice))
    }

    fn pause(&self, evidence: PauseEvidence<'_>) -> Suspect {
        let note = match evidence {
            PauseEvidence::BlockedWrite(command) => {
                text!(
                    "Inferred from a client that is blocked in {}, which waits for nothing else.",
                    display(command)
                )
            }
            PauseEvidence::Failover => text!("INFO has master_failover_state:waiting-for-sync."),
            _ => text!(
                "INFO has paused_actions:{}.",
                quoted(self.seen.info.text("paused_actions"))
            ),
        };
        let summary = text!("{subject} has paused all writes (CLIENT PAUSE or a failover)");
        self.server
            .warning(Rule::DbPaused, Confirmed, summary)
            .with_note(note)
            .with_advice(text!("Next: run CLIENT UNPAUSE, unless a failover is in progress."))
    }

    fn memory(&self, state: MemoryState, usage: MemoryUsage) -> Option<Suspect> {
        let policy = self.seen.info.text("maxmemory_policy");
        let setting = text!("maxmemory ({}, policy {})", Bytes(usage.limit), quoted(policy));
        let suspect = match state {
            MemoryState::Full | MemoryState::RefusingSome(_) | MemoryState::AtLimit => {
                // Under another policy, new keys may have made room since the last refusal.
                let strength = self.strength("OOM", if policy == "noeviction" { Likely } else { Possible });
                let used = self.bytes("used_memory");
                let note = match usage.refused {
                    Some(count) => text!("It uses {}, and errorstat_OOM has count={}.", used, count),
                    None => text!("It uses {}, and cannot evict any key.", used),
                };
                let summary = text!("{subject} has reached {} and refuses writes", setting);
                self.server
                    .failure(Rule::DbMemoryLimit, strength, summary)
                    .with_note(note)
            }
            MemoryState::Thrashing { evicted, miss_percent } => {
                let summary = text!(
                    "{subject} evicts keys at {}, and {} % of lookups miss",
                    setting,
                    miss_percent
                );
                // The time of a miss is spent elsewhere, so this is no delay of this hop.
                self.server
                    .warning(Rule::DbEvictions, Possible, summary)
                    .with_note(text!("evicted_keys rose by {}.", evicted))
            }
            MemoryState::Displaced(evicted) | MemoryState::EvictingQueues(evicted) => self
                .server
                .warning(
                    Rule::DbEvictions,
                    Possible,
                    text!("{subject} evicts keys at {}", setting),
                )
                .with_note(text!("evicted_keys rose by {}.", evicted)),
            _ => return None,
        };
        if let Some(bytes) = usage.client_bytes {
            let reason = text!("its clients' buffers take {}", Bytes(bytes));
            return Some(
                suspect
                    .with_reason(reason)
                    .with_advice(text!("Next: find the largest with CLIENT LIST.")),
            );
        }
        Some(suspect.with_advice(text!(
            "Next: find what fills it with redis-cli --bigkeys, or raise maxmemory."
        )))
    }

    fn failed_save(&self, step: SaveStep) -> Option<Suspect> {
        let file = match step {
            SaveStep::Snapshot => "RDB snapshot",
            SaveStep::AofWrite => "append-only file",
            _ => return None,
        };
        let suspect = if self.seen.has_refused("MISCONF") {
            let summary = text!("{subject} cannot save its {}, and refuses writes (MISCONF)", file);
            self.server.failure(Rule::DbSaveFailed, Confirmed, summary)
        } else {
            self.server
                .warning(Rule::DbSaveFailed, Likely, text!("{subject} cannot save its {}", file))
        };
        let advice = text!("Next: read the reason in its log. A restart would lose the unsaved data.");
        Some(
            suspect
                .with_note(text!("INFO has {}:err.", step.field()))
                .with_advice(advice),
        )
    }

    fn replication(&self, fault: &Fault<'_>) -> Option<Suspect> {
        let (server, info) = (self.server, &self.seen.info);
        let primary = format!(
            "{}:{}",
            quoted(info.text("master_host")),
            quoted(info.text("master_port"))
        );
        // A replica gets one finding. Its broken link matters more, unless clients try to write to it.
        let is_linked = !self.faults.iter().any(|other| matches!(other, Fault::LinkDown { .. }));
        let is_sent_writes = self.seen.has_refused("READONLY") && self.faults.contains(&Fault::ReadOnlyReplica);
        let suspect = match *fault {
            Fault::TooFewReplicas { .. } => {
                let summary = text!("{subject} refuses writes (NOREPLICAS)");
                server
                    .failure(Rule::DbReplication, self.strength("NOREPLICAS", Likely), summary)
                    .with_reason(text!("it has fewer good replicas than min-replicas-to-write"))
            }
            Fault::ReadOnlyReplica if is_linked || is_sent_writes => {
                let summary = text!("{subject} is a read-only replica of {}, and refuses writes", primary);
                server.failure(Rule::DbReadOnly, self.strength("READONLY", Possible), summary)
            }
            Fault::LinkDown { is_syncing } if !is_sent_writes => {
                let strength = self.strength("MASTERDOWN", if is_syncing { Possible } else { Likely });
                let summary = text!("{subject} is a replica whose link to its master {} is down", primary);
                server.warning(Rule::DbReplication, strength, summary)
            }
            _ => return None,
        };
        let advice = text!("Next: run INFO replication on each server, and check which one the clients use.");
        Some(suspect.with_advice(advice))
    }
}

#[cfg(test)]
mod tests {
    use qd_redis_rules::SlowEntry;

    use super::*;
    use crate::databases::server::headlines;

    const HEALTHY: &str = "maxmemory=1000|used_memory=990|evicted_keys=5|keyspace_hits=0|keyspace_misses=0|\
        server_time_usec=9000000000|cmdstat_keys=calls=1,usec=900000|errorstat_READONLY=count=4";

    fn judged(changes: &str, client: &str) -> String {
        let old_entry = SlowEntry {
            time: 1,
            duration: Duration::from_millis(900),
            command: "keys".to_owned(),
            client: "192.0.2.9:1".to_owned(),
            ..SlowEntry::default()
        };
        let seen = Observation {
            earlier_info: Some(Fields::from_list(HEALTHY, '|')),
            info: Fields::from_list(&format!("{HEALTHY}|{changes}"), '|'),
            interval: Duration::from_secs(3),
            client_lists: vec![vec![Fields::from_list(client, ' ')]; 2],
            slow_log: vec![old_entry],
            slow_log_window: super::super::SLOW_LOG_WINDOW,
            ..Observation::default()
        };
        headlines(|server| describe_all(server, &seen, &seen.faults())).concat()
    }

    #[test]
    fn full_cache_with_old_errors_and_a_waiting_worker_is_healthy() {
        assert_eq!(
            judged(
                "evicted_keys=90|keyspace_hits=950|keyspace_misses=50",
                "flags=b cmd=blpop"
            ),
            ""
        );
    }

    #[test]
    fn headline_names_the_cause() {
        for (changes, client, expected) in [
            (
                "cmdstat_keys=calls=5,usec=1900000",
                "cmd=keys idle=0 addr=192.0.2.7:1",
                "Confirmed Delay: the slow command KEYS from 192.0.2.7 blocks db for 250ms",
            ),
            ("", "flags=b cmd=set", "Confirmed Failure: db has paused"),
            ("", "flags=O", "Possible Delay: db copies"),
            (
                "errorstat_OOM=count=1",
                "",
                "Confirmed Failure: db has reached maxmemory",
            ),
            ("evicted_keys=90|keyspace_misses=50", "", "Possible Failure: db evicts"),
            (
                "rdb_last_bgsave_status=err|errorstat_MISCONF=count=1",
                "",
                "Confirmed Failure: db cannot save",
            ),
            (
                "errorstat_NOPERM=count=2|cmdstat_get=rejected_calls=2",
                "",
                "Likely Failure: db answers commands with the error NOPERM: an ACL denies",
            ),
            ("loading=1", "", "Confirmed Failure: db is still loading"),
            ("slave_read_only=1", "", "Possible Failure: db is a read-only"),
            (
                "slave_read_only=1|errorstat_READONLY=count=5",
                "",
                "Confirmed Failure: db is a read-only",
            ),
        ] {
            let found = judged(changes, client);
            assert!(found.starts_with(expected), "{expected}: {found}");
        }
    }
}
