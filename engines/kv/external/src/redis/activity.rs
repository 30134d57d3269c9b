//! A summary of what the clients of some nodes send and receive. It has the names of commands, and no argument.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use crate::redis::{Node, Role, Status};

/// The replies with one harmful error.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ErrorSummary {
    /// The error's code, such as `OOM`, or `rejected` and `closed` for connections.
    pub code: &'static str,
    /// The commands that probably received it, or the limit that closed the connections.
    pub subject: String,
    /// The replies in [`Activity::interval`].
    pub recent: u64,
    /// The replies since the nodes' start.
    pub total: u64,
}

/// The calls of one command.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CommandSummary {
    /// The command, in capitals.
    pub name: String,
    /// The number of calls.
    pub calls: u64,
    /// The time of the slowest call in the slow log, or else of all calls together.
    pub duration: Duration,
    /// The age of the newest call in the slow log.
    pub age: Option<Duration>,
}

/// The traffic of a deployment's readable nodes. `None` is unknown.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Activity {
    /// The time over which the counters were compared.
    pub interval: Option<Duration>,
    /// The harmful errors, those that still occur first.
    pub errors: Option<Vec<ErrorSummary>>,
    /// The newest entries of the slow logs by command, the most recent first.
    pub slow_commands: Option<Vec<CommandSummary>>,
    /// The primaries' commands in `interval`, the most costly first.
    pub commands: Option<Vec<CommandSummary>>,
    /// The number of nodes with data that could not be read.
    pub unread_nodes: usize,
}

/// Returns the entry of a command, which it adds if needed.
fn summary<'a>(all: &'a mut BTreeMap<String, CommandSummary>, command: &str) -> &'a mut CommandSummary {
    let name = command.to_uppercase().replace('|', " ");
    all.entry(name.clone()).or_insert_with(|| CommandSummary {
        name,
        ..CommandSummary::default()
    })
}

fn errors(nodes: &[&Node]) -> Option<Vec<ErrorSummary>> {
    let mut all = BTreeMap::<&'static str, ErrorSummary>::new();
    let mut add = |code, subject: String, recent: u64, total: u64| {
        let sums = all.entry(code).or_insert_with(|| ErrorSummary {
            code,
            ..ErrorSummary::default()
        });
        if recent > 0 || sums.subject.is_empty() {
            sums.subject = subject;
        }
        sums.recent = sums.recent.saturating_add(recent);
        sums.total = sums.total.saturating_add(total).max(sums.recent);
    };
    for node in nodes {
        let observation = node.sample.to_observation();
        observation.counts_errors().then_some(())?;
        for errors in observation.total_errors() {
            add(errors.kind.code, errors.command_names(), 0, errors.count);
        }
        for errors in observation.recent_errors() {
            add(errors.kind.code, errors.command_names(), errors.count, 0);
        }
        if let Some(total @ 1..) = observation.info.number("rejected_connections") {
            add(
                "rejected",
                "connections".into(),
                observation.increase("rejected_connections"),
                total,
            );
        }
        for closed in observation.disconnections() {
            add("closed", closed.setting.into(), closed.recent, closed.total);
        }
    }
    let mut all = Vec::from_iter(all.into_values());
    all.sort_by_key(|sums| Reverse((sums.recent, sums.total)));
    Some(all)
}

fn slow_commands(nodes: &[&Node]) -> Option<Vec<CommandSummary>> {
    let mut all = BTreeMap::new();
    for node in nodes {
        let now = node
            .sample
            .info
            .number("server_time_usec")
            .map(|micros| micros / 1_000_000);
        for entry in node.sample.slow_log.as_ref()? {
            let sums = summary(&mut all, &entry.command);
            let age = now.map(|now| Duration::from_secs(now.saturating_sub(entry.time)));
            sums.calls += 1;
            sums.duration = sums.duration.max(entry.duration);
            sums.age = sums.age.into_iter().chain(age).min();
        }
    }
    let mut all = Vec::from_iter(all.into_values());
    // Whole minutes keep the order steady while several commands are slow.
    all.sort_by_key(|sums| (sums.age.map(|age| age.as_secs() / 60), Reverse(sums.duration)));
    Some(all)
}

fn commands(nodes: &[&Node]) -> Option<Vec<CommandSummary>> {
    let mut all = BTreeMap::new();
    // Replicas run the same writes again.
    let primaries = Vec::from_iter(nodes.iter().filter(|node| node.role == Some(Role::Primary)));
    primaries.first()?;
    for node in primaries {
        let observation = node.sample.to_observation();
        observation.earlier_info.as_ref()?.names_after("cmdstat_").next()?;
        for cost in observation.commands() {
            let sums = summary(&mut all, cost.name);
            sums.calls = sums.calls.saturating_add(cost.calls);
            sums.duration = sums.duration.saturating_add(cost.total);
        }
    }
    let mut all = Vec::from_iter(all.into_values());
    all.sort_by_key(|sums| Reverse(sums.duration));
    Some(all)
}

impl Status {
    /// Returns the errors, slow commands and commands of all nodes with data.
    #[must_use]
    pub fn activity(&self) -> Activity {
        let with_data = self.nodes.iter().filter(|node| node.role != Some(Role::Sentinel));
        let (nodes, unread): (Vec<_>, Vec<_>) = with_data.partition(|node| node.error().is_none());
        if nodes.is_empty() {
            return Activity::default();
        }
        Activity {
            interval: nodes.iter().filter_map(|node| node.sample.history.interval()).max(),
            errors: errors(&nodes),
            slow_commands: slow_commands(&nodes),
            commands: commands(&nodes),
            unread_nodes: unread.len(),
        }
    }
}
