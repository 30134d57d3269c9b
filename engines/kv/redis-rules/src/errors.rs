//! The error replies that harm clients, counted from `INFO errorstats` and `INFO commandstats`.
//!
//! Redis counts errors by code and by command, but not by both. So an error is put down to the commands that failed in
//! the same period, after those that fail on a healthy server have been subtracted.

use std::cmp::Reverse;

use crate::{Fields, Observation};

/// Commands that clients and health checks send before they log in.
const GREETINGS: &[&str] = &["ping", "hello", "client", "command"];
/// Commands that libraries and monitoring try, and do without.
const OPTIONAL_COMMANDS: &[&str] = &[
    "acl",
    "bgrewriteaof",
    "bgsave",
    "client",
    "cluster",
    "command",
    "config",
    "debug",
    "hello",
    "latency",
    "memory",
    "module",
    "object",
    "readonly",
    "slowlog",
    "xgroup",
    "xinfo",
];
/// Commands whose failures usually have this code, and so explain no other.
const USUAL_CODES: [(&str, &str); 4] = [
    ("evalsha", "NOSCRIPT"),
    ("auth", "WRONGPASS"),
    ("select", "ERR"),
    ("xgroup|create", "BUSYGROUP"),
];
/// Libraries send `CLIENT SETINFO` twice and one more optional command on each connection, whatever the version.
const UNKNOWN_COMMANDS_PER_CONNECTION: u64 = 3;
/// A handshake or a reload of a script can begin before a sample and end after it.
const STRADDLING_ERRORS: u64 = 2;
const MAX_NAMED_COMMANDS: usize = 2;

const REJECTED: &[&str] = &["rejected_calls"];
const FAILED: &[&str] = &["failed_calls"];
const REJECTED_OR_FAILED: &[&str] = &["rejected_calls", "failed_calls"];

/// An error reply that a healthy client does not cause.
#[derive(Debug, PartialEq, Eq)]
pub struct ErrorKind {
    /// The reply's first word.
    pub code: &'static str,
    /// Its cause, as a clause.
    pub cause: &'static str,
    /// The remedy, as an instruction.
    pub remedy: &'static str,
    /// The counters in `commandstats` that rise with it.
    counters: &'static [&'static str],
    /// The commands for which it does no harm.
    harmless: &'static [&'static str],
}

/// Returns the kind of an error with which the server refuses to run a command.
const fn refusal(code: &'static str, cause: &'static str, remedy: &'static str) -> ErrorKind {
    ErrorKind {
        code,
        cause,
        remedy,
        counters: REJECTED,
        harmless: &[],
    }
}

/// Returns the kind of an error that a running command returns.
const fn failure(code: &'static str, cause: &'static str, remedy: &'static str) -> ErrorKind {
    ErrorKind {
        counters: FAILED,
        ..refusal(code, cause, remedy)
    }
}

/// The server's own failures come first. Clients handle the codes that are missing here, such as `MOVED`, `ASK` and
/// `BUSYGROUP`, and scripts invent others.
static KINDS: [ErrorKind; 17] = [
    refusal(
        "OOM",
        "the writes did not fit under maxmemory",
        "raise maxmemory, or write smaller values",
    ),
    ErrorKind {
        harmless: GREETINGS,
        ..refusal("MISCONF", "a save to disk had failed", "read the reason in its log")
    },
    refusal(
        "NOREPLICAS",
        "it had fewer good replicas than min-replicas-to-write",
        "find why its replicas lag or leave",
    ),
    refusal(
        "READONLY",
        "clients sent writes to a read-only replica",
        "point them at the primary, and make them reconnect",
    ),
    ErrorKind {
        harmless: GREETINGS,
        ..refusal(
            "MASTERDOWN",
            "it had no link to its primary, and replica-serve-stale-data is off",
            "restore the link",
        )
    },
    refusal(
        "CLUSTERDOWN",
        "a slot had no working primary",
        "look for nodes that stall beyond cluster-node-timeout",
    ),
    ErrorKind {
        harmless: GREETINGS,
        ..refusal(
            "LOADING",
            "it was loading its data after a restart or a full sync",
            "read its log for the reason",
        )
    },
    ErrorKind {
        harmless: GREETINGS,
        ..refusal(
            "BUSY",
            "a script ran for longer than busy-reply-threshold",
            "find the script in the slow log",
        )
    },
    failure(
        "WRONGPASS",
        "a client logs in with a wrong password or user",
        "give that client the current password",
    ),
    ErrorKind {
        harmless: GREETINGS,
        ..refusal(
            "NOAUTH",
            "a client sends commands without the password",
            "give that client the password",
        )
    },
    ErrorKind {
        harmless: OPTIONAL_COMMANDS,
        ..refusal(
            "NOPERM",
            "an ACL denies a client's command, key or channel",
            "grant it with ACL SETUSER",
        )
    },
    refusal(
        "CROSSSLOT",
        "the keys of one command are in different slots",
        "give those keys one hash tag, as in {user1}:cart, or send one command for each key",
    ),
    refusal(
        "TRYAGAIN",
        "the keys of one command are split by a slot's migration",
        "finish the migration",
    ),
    failure(
        "NOSCRIPT",
        "a client calls a script that is not in the cache, and does not load it again",
        "load the script with SCRIPT LOAD, and make the client fall back to EVAL",
    ),
    failure(
        "NOGROUP",
        "a client reads a stream or consumer group that does not exist",
        "create it with XGROUP CREATE STREAM GROUP 0 MKSTREAM",
    ),
    failure(
        "WRONGTYPE",
        "a key holds another type than the command expects",
        "look for two programs or versions that share a key name",
    ),
    ErrorKind {
        counters: REJECTED_OR_FAILED,
        harmless: OPTIONAL_COMMANDS,
        ..failure(
            "ERR",
            "the call is invalid or its script fails",
            "read the whole reply in the client's log",
        )
    },
];

/// Causes of `ERR` that the failing command implies.
static COMMAND_KINDS: [(&str, ErrorKind); 2] = [
    (
        "auth",
        failure(
            "ERR",
            "a client sends a password, but the server has none",
            "set requirepass, or remove the client's password",
        ),
    ),
    (
        "select",
        failure(
            "ERR",
            "a client selects a database that does not exist, and a cluster has only database 0",
            "correct the database number in the client's URL",
        ),
    ),
];

static UNKNOWN_COMMAND: ErrorKind = failure(
    "ERR",
    "a client sends an unknown command, which is renamed, too new or from a missing module",
    "find the command in the client's log, and compare it with rename-command and the server's version",
);

/// The replies of one kind in a period.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ErrorCount<'a> {
    /// The kind.
    pub kind: &'static ErrorKind,
    /// The number of replies.
    pub count: u64,
    /// The commands that probably received them, by their names in `commandstats`.
    pub commands: Vec<&'a str>,
}

impl ErrorCount<'_> {
    /// Returns the commands for display: `SET, CONFIG GET`.
    pub fn command_names(&self) -> String {
        self.commands.join(", ").to_uppercase().replace('|', " ")
    }

    /// Returns whether the commands were unknown to the server.
    pub fn is_unknown_command(&self) -> bool {
        *self.kind == UNKNOWN_COMMAND
    }
}

/// The counters' increase since a sample, or since the server's start.
struct Period<'a> {
    latest: &'a Fields,
    earlier: Option<&'a Fields>,
    own_errors: Option<&'a Fields>,
}

fn sum(counts: impl Iterator<Item = u64>) -> u64 {
    counts.fold(0, u64::saturating_add)
}

/// Returns `config` for `config|get`.
pub(crate) fn container(command: &str) -> &str {
    command.split('|').next().unwrap_or_default()
}

impl<'a> Period<'a> {
    fn increase(&self, read: impl Fn(&Fields) -> Option<u64>) -> u64 {
        let before = self.earlier.and_then(&read).unwrap_or(0);
        read(self.latest).unwrap_or(0).saturating_sub(before)
    }

    fn replies(&self, code: &str) -> u64 {
        self.increase(|info| info.inner_number(&format!("errorstat_{code}"), "count"))
    }

    fn own_replies(&self, code: &str) -> u64 {
        self.own_errors.and_then(|own| own.number(code)).unwrap_or(0)
    }

    /// Returns the observer's `NOPERM` errors, except those to optional commands, which are excused for every client.
    fn own_harmful_denials(&self) -> u64 {
        let is_optional = |command: &&str| OPTIONAL_COMMANDS.contains(&container(command));
        let denied = self.own_errors.into_iter().flat_map(|own| own.names_after("NOPERM "));
        let optional = denied
            .filter(is_optional)
            .map(|command| self.own_replies(&format!("NOPERM {command}")));
        self.own_replies("NOPERM").saturating_sub(sum(optional))
    }

    fn count(&self, command: &str, counter: &str) -> u64 {
        self.increase(|info| info.inner_number(&format!("cmdstat_{command}"), counter))
    }

    /// Returns each command for which any of these counters rose, with their sum.
    fn failures(&self, counters: &[&str]) -> Vec<(&'a str, u64)> {
        let count = |command| {
            (
                command,
                sum(counters.iter().map(|counter| self.count(command, counter))),
            )
        };
        let counts = self.latest.names_after("cmdstat_").map(count);
        counts.filter(|(_, count)| *count > 0).collect()
    }

    /// Returns the errors that belong to no command in `commandstats`.
    fn unknown_commands(&self) -> u64 {
        let replies = sum(self.latest.names_after("errorstat_").map(|code| self.replies(code)));
        let known = sum(self.failures(REJECTED_OR_FAILED).into_iter().map(|(_, count)| count));
        replies.saturating_sub(known).min(self.replies("ERR"))
    }

    fn harmful(&self, kind: &'static ErrorKind) -> Option<ErrorCount<'a>> {
        let replies = Some(self.replies(kind.code)).filter(|replies| *replies > 0)?;
        let is_harmless = |(command, _): &(&str, u64)| kind.harmless.contains(&container(command));
        let harmless = |counters: &[&str]| {
            let failures = self.failures(counters).into_iter().filter(is_harmless);
            sum(failures.map(|(_, count)| count))
        };
        let excused = match kind.code {
            "ERR" => {
                let with_own_code = self.replies("BUSYGROUP").saturating_add(self.replies("NOPROTO"));
                let optional = harmless(FAILED).saturating_sub(with_own_code);
                optional.saturating_add(self.unknown_commands())
            }
            "NOSCRIPT" if self.count("eval", "calls") > 0 || self.has_loaded_script() => replies,
            "NOSCRIPT" if replies <= STRADDLING_ERRORS => replies,
            // HELLO runs without a login, and then fails by itself.
            "NOAUTH" => harmless(REJECTED_OR_FAILED),
            "NOPERM" => harmless(REJECTED).saturating_add(self.own_harmful_denials()),
            _ => harmless(REJECTED),
        };
        let mut failures = self.failures(kind.counters);
        failures.retain(|failure| !is_harmless(failure) && !self.has_other_code(*failure, kind.code));
        let count = replies.saturating_sub(excused.max(self.own_replies(kind.code)));
        // A command that failed more often than this error was sent has mostly received another.
        failures.sort_by_key(|(_, failed)| (*failed > replies, Reverse(*failed)));
        let mut commands = Vec::new();
        let mut explained = 0_u64;
        for (command, failed) in failures.into_iter().take(MAX_NAMED_COMMANDS) {
            commands.extend((explained < count).then_some(command));
            explained = explained.saturating_add(failed);
        }
        let mut specific = COMMAND_KINDS.iter();
        let specific = specific.find(|(command, other)| other.code == kind.code && commands.first() == Some(command));
        let kind = specific.map_or(kind, |(_, specific)| specific);
        (count > 0).then_some(ErrorCount { kind, count, commands })
    }

    fn has_other_code(&self, (command, failed): (&str, u64), code: &str) -> bool {
        let usual = USUAL_CODES.iter().find(|(name, _)| *name == command);
        usual.is_some_and(|(_, usual)| *usual != code && failed <= self.replies(usual))
    }

    fn has_loaded_script(&self) -> bool {
        // Before 7.0, subcommands have no statistics of their own.
        self.count("script|load", "calls") > 0 || self.count("script", "calls") > 0
    }

    fn errors(&self) -> Vec<ErrorCount<'a>> {
        let mut errors = Vec::from_iter(KINDS.iter().filter_map(|kind| self.harmful(kind)));
        let connections = self.increase(|info| info.number("total_connections_received"));
        let handshakes = connections.saturating_mul(UNKNOWN_COMMANDS_PER_CONNECTION);
        let count = self.unknown_commands().saturating_sub(self.own_replies("ERR"));
        if count > handshakes.saturating_add(STRADDLING_ERRORS) {
            errors.push(ErrorCount {
                kind: &UNKNOWN_COMMAND,
                count,
                commands: Vec::new(),
            });
        }
        errors
    }
}

impl Observation {
    fn period(&self) -> Option<Period<'_>> {
        Some(Period {
            latest: &self.info,
            earlier: Some(self.earlier_info.as_ref()?),
            own_errors: Some(&self.own_counts),
        })
    }

    /// Returns whether the server counts its error replies, as Redis does from 6.2. Redis 7.4 stops at 128 codes.
    pub fn counts_errors(&self) -> bool {
        self.info.get("total_error_replies").is_some() && self.info.get("errorstat_ERRORSTATS_DISABLED").is_none()
    }

    /// Returns the harmful errors between the two samples, the gravest kind first.
    pub fn recent_errors(&self) -> Vec<ErrorCount<'_>> {
        self.period().map(|period| period.errors()).unwrap_or_default()
    }

    /// Returns the harmful errors since the server's start or its last `CONFIG RESETSTAT`.
    pub fn total_errors(&self) -> Vec<ErrorCount<'_>> {
        Period {
            latest: &self.info,
            earlier: None,
            own_errors: None,
        }
        .errors()
    }

    /// Returns the unknown commands of others between the two samples, including those that are part of a handshake.
    pub fn recent_unknown_commands(&self) -> u64 {
        let others = |period: Period<'_>| period.unknown_commands().saturating_sub(period.own_replies("ERR"));
        self.period().map_or(0, others)
    }

    /// Returns the commands that it refused to run between the two samples, each with their number.
    pub fn rejected_commands(&self) -> Vec<(&str, u64)> {
        self.period()
            .map(|period| period.failures(REJECTED))
            .unwrap_or_default()
    }
}
