//! The replies of one server, and the changes of their counters.

use std::time::Duration;

use crate::{Fields, SaveStep, errors::container};

/// The commands with which the server is observed. Their cost is not its clients'.
const OWN_COMMANDS: [&str; 3] = ["info", "client|list", "slowlog|get"];
/// Redis accepts no lower `client-query-buffer-limit`.
const MIN_QUERY_BUFFER_LIMIT: u64 = 1 << 20;
/// A sample that is older than this cannot show whether the present state only passes.
const MAX_STATE_INTERVAL: Duration = Duration::from_secs(5);
/// `lru_clock` is the Unix time in seconds, modulo this.
const LRU_CLOCK_PERIOD: u64 = 1 << 24;

/// An entry of `SLOWLOG GET`, without the command's arguments.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SlowEntry {
    /// Seconds since the Unix epoch, by the server's clock.
    pub time: u64,
    /// The time that the command took.
    pub duration: Duration,
    /// The command's name as the client sent it.
    pub command: String,
    /// The client's address.
    pub client: String,
    /// The name from `CLIENT SETNAME`, or an empty text.
    pub client_name: String,
}

/// The calls of one command between two samples.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CommandCost<'a> {
    /// The name in `INFO commandstats`, such as `get` or `config|get`.
    pub name: &'a str,
    /// The number of calls, at least one.
    pub calls: u64,
    /// The time that they took together.
    pub total: Duration,
}

impl CommandCost<'_> {
    /// Returns the mean time of a call.
    pub fn mean(&self) -> Duration {
        self.total.div_f64(self.calls.max(1) as f64)
    }
}

/// The replies of one server. A rule whose reply is missing finds nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observation {
    /// The latest `INFO`, and any of the settings in [`Self::relevant_settings`].
    pub info: Fields,
    /// An earlier `INFO`, for the rules that need a rate.
    pub earlier_info: Option<Fields>,
    /// The time between the two.
    pub interval: Duration,
    /// The observer's own share of that time's counters: its error replies by code, and its calls by command.
    /// Its denials may also be listed by command, as in `NOPERM config|get`. `keyspace_hits` and `keyspace_misses`
    /// are the lookups during its scans, since `SCAN` with `TYPE` counts a hit for every key that it visits.
    pub own_counts: Fields,
    /// The code of the error with which the server answered `PING`, such as `MISCONF`.
    pub ping_error: Option<String>,
    /// Samples of `CLIENT LIST`, the oldest first.
    pub client_lists: Vec<Vec<Fields>>,
    /// The newest entries of the slow log.
    pub slow_log: Vec<SlowEntry>,
    /// The age up to which an entry of the slow log counts.
    pub slow_log_window: Duration,
}

impl Observation {
    /// Returns the settings that the rules need for this `INFO`. None is a secret.
    pub fn relevant_settings(&self) -> Vec<&'static str> {
        let has = |field| self.info.get(field).is_some();
        let exceeds = |field, limit| self.above(field, limit).is_some();
        let steps = [SaveStep::AofWrite, SaveStep::Snapshot, SaveStep::AofRewrite];
        let has_buffers = exceeds("client_recent_max_output_buffer", 0) || has("cmdstat_publish");
        let settings = [
            ("appendfsync", self.info.text("aof_enabled") == "1"),
            ("client-output-buffer-limit", has_buffers),
            (
                "client-query-buffer-limit",
                exceeds("client_recent_max_input_buffer", MIN_QUERY_BUFFER_LIMIT / 2),
            ),
            ("dir", steps.iter().any(|step| self.info.text(step.field()) == "err")),
            ("maxclients", !has("maxclients")),
            ("min-replicas-to-write", has("min_slaves_good_slaves")),
            ("protected-mode", exceeds("rejected_connections", 0)),
        ];
        settings
            .into_iter()
            .filter_map(|(name, is_relevant)| is_relevant.then_some(name))
            .collect()
    }

    /// Returns whether its data changed between the two samples.
    pub fn has_written(&self) -> bool {
        let changes = |info: &Fields| info.number("rdb_changes_since_last_save");
        self.earlier_info
            .as_ref()
            .is_some_and(|earlier| changes(earlier) != changes(&self.info))
    }

    /// Returns whether a failed save never got its child process.
    pub fn cannot_fork(&self) -> bool {
        // The time of a save is set when its child ends, whether or not that succeeds.
        let has_no_child =
            self.info.text("rdb_last_bgsave_time_sec") == "-1" && self.info.text("rdb_bgsave_in_progress") == "0";
        has_no_child || self.increase("rdb_saves") > 0 && self.increase("total_forks") == 0
    }

    /// Returns the number of error replies with a code, such as `OOM`, between the two samples.
    pub fn new_errors(&self, code: &str) -> u64 {
        let all = self.inner_increase(&format!("errorstat_{code}"), "count");
        all.saturating_sub(self.own_counts.number(code).unwrap_or(0))
    }

    /// Returns the number of times that a command ran between the two samples.
    pub fn calls(&self, command: &str) -> u64 {
        self.inner_increase(&format!("cmdstat_{command}"), "calls")
    }

    /// Returns whether the server was seen to refuse a command with this code.
    pub fn has_refused(&self, code: &str) -> bool {
        self.ping_error.as_deref() == Some(code) || self.new_errors(code) > 0
    }

    /// Returns the entries of the slow log that were within its window at the first sample.
    pub fn recent_slow_log(&self) -> impl Iterator<Item = &SlowEntry> {
        let now = self
            .earlier_info
            .as_ref()
            .unwrap_or(&self.info)
            .number("server_time_usec");
        let since = now.map(|now| (now / 1_000_000).saturating_sub(self.slow_log_window.as_secs()));
        // Before Redis 6.2, INFO has no other clock.
        let lru_clock = self.info.number("lru_clock");
        let max_age = self.slow_log_window.saturating_add(self.interval).as_secs();
        let is_recent = move |entry: &&SlowEntry| match since {
            Some(since) => entry.time >= since,
            None => lru_clock.is_some_and(|clock| clock.wrapping_sub(entry.time) % LRU_CLOCK_PERIOD <= max_age),
        };
        self.slow_log.iter().filter(is_recent)
    }

    /// Returns the increase of a counter between the two samples, or 0 if it is not known.
    pub fn increase(&self, name: &str) -> u64 {
        let before = self.earlier_info.as_ref().and_then(|info| info.number(name));
        let counts = self.info.number(name).zip(before);
        counts.map_or(0, |(after, before)| after.saturating_sub(before))
    }

    /// As [`Self::increase`], for `commandstats` and `errorstats`, whose lines appear at their first use.
    fn inner_increase(&self, name: &str, inner: &str) -> u64 {
        let Some(earlier) = &self.earlier_info else { return 0 };
        let count = |info: &Fields| info.inner_number(name, inner).unwrap_or(0);
        count(&self.info).saturating_sub(count(earlier))
    }

    /// Returns the observer's calls of a command. Before Redis 7.0, `commandstats` counts `config|get` as `config`.
    fn own_calls(&self, command: &str) -> u64 {
        let names = self.own_counts.0.keys();
        let own = names.filter(|name| name.as_str() == command || container(name) == command);
        own.filter_map(|name| self.own_counts.number(name))
            .fold(0, u64::saturating_add)
    }

    /// Returns the commands that clients ran between the two samples.
    pub fn commands(&self) -> impl Iterator<Item = CommandCost<'_>> {
        let costs = self.info.names_after("cmdstat_").map(|name| {
            let all = self.calls(name);
            let calls = all.saturating_sub(self.own_calls(name));
            let total = Duration::from_micros(self.inner_increase(&format!("cmdstat_{name}"), "usec"));
            CommandCost {
                name,
                calls,
                total: total.mul_f64(calls as f64 / all.max(1) as f64),
            }
        });
        costs.filter(|cost| cost.calls > 0 && !OWN_COMMANDS.contains(&cost.name))
    }

    /// Returns the earlier sample, if it is recent enough to show whether the present state only passes.
    pub(crate) fn preceding_info(&self) -> Option<&Fields> {
        self.earlier_info
            .as_ref()
            .filter(|_| self.interval <= MAX_STATE_INTERVAL)
    }

    /// Returns whether a field has one of these values in every sample. That excludes a state that only passes.
    pub(crate) fn stays(&self, name: &str, values: &[&str]) -> bool {
        let mut samples = self.preceding_info().into_iter().chain([&self.info]);
        samples.all(|info| values.contains(&info.text(name)))
    }

    /// Returns a client that is blocked in one of these commands. Of several samples, two must have such a client.
    pub(crate) fn blocked_client(&self, commands: &[&str]) -> Option<&Fields> {
        let is_blocked =
            |client: &&Fields| client.text("flags").contains('b') && commands.contains(&client.text("cmd"));
        let mut found = self.client_lists.iter().filter_map(|list| list.iter().find(is_blocked));
        found.nth(usize::from(self.client_lists.len() > 1))
    }
}
