//! The rules that turn a [`Status`] into a verdict. They do no I/O and read no clock.

mod clients;
mod cluster;
mod errors;
mod faults;
mod node;
mod replicas;
mod routing;
mod sentinel;

use std::time::Duration;

use qd_core::Severity;
use qd_kv_view::{CanWrite, Problem, Verdict};

use crate::redis::{Address, Mode, Node, NodeState, Role, Status};

pub use errors::EARLIER_ERRORS_RULE;

/// The most nodes or ranges of slots in one sentence.
const MAX_NAMED: usize = 4;
/// The rules that warn of harm or recall it. They follow those of equal severity, whose harm is present.
const LESSER_RULES: [&str; 4] = [
    "store-nearly-full",
    "store-slow-command",
    "store-slow-fork",
    "store-fragmented",
];

/// The warning that follows the advice to promote a replica without its primary.
const PROMOTION_RISK: &str = "a promotion loses the writes that the replica has not received";

/// Returns `1 write` or `2 writes`.
fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Returns `in 3 s`, for the time over which counters were compared.
fn period(interval: Duration) -> String {
    format!("in {:.0} s", interval.as_secs_f64().max(1.0))
}

/// Returns a command for a repair that qd does not make itself, in backticks.
fn redis_cli(node: &Address, words: &str) -> String {
    match node {
        Address::Tcp(host, port) => format!("`redis-cli -h {} -p {port} {words}`", qd_os::text::shell_quote(host)),
        Address::Unix(_) => format!("`redis-cli -s {} {words}`", qd_os::text::shell_quote(&node.to_string())),
    }
}

/// The start of the repair of every problem that a higher `maxmemory` solves.
pub const RAISE_LIMIT_ADVICE: &str = "raise the limit";

/// Returns a command for a repair, in backticks.
fn command(node: &Address, words: &str) -> String {
    format!("`qd kv redis {} {words}`", qd_os::text::shell_quote(&node.to_string()))
}

impl Status {
    /// Returns whether the deployment can write, and its problems.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        if self.nodes.is_empty() {
            return Verdict::default();
        }
        let mut problems = self.topology_problems();
        problems.extend(self.nodes.iter().flat_map(|node| node::problems(self, node)));
        if self.unread_nodes > 0 {
            let text = format!(
                "only {} nodes were read, and {} more were named",
                self.nodes.len(),
                self.unread_nodes
            );
            problems.push(Problem::new("store-unknown", Severity::Warn, text, "").with_writes(CanWrite::Unknown));
        } else if self.writers().next().is_none() && problems.iter().all(|it| it.can_write == CanWrite::Yes) {
            problems.push(self.missing_primary());
        }
        let is_blocked = |node: &Node| {
            problems
                .iter()
                .any(|it| it.can_write == CanWrite::Partly && it.member == node.address.to_string())
        };
        if self.writers().all(is_blocked) {
            let partial = problems.iter_mut().filter(|it| it.can_write == CanWrite::Partly);
            partial.for_each(|problem| problem.can_write = CanWrite::No);
        }
        problems.sort_by_key(|problem| LESSER_RULES.contains(&problem.rule));
        Verdict::new(self.summary() + &self.watch_summary().unwrap_or_default(), problems)
    }

    fn missing_primary(&self) -> Problem {
        if !self.is_settled() {
            let text = "no node was a primary when it was read, as happens during a failover";
            return Problem::new("store-no-leader", Severity::Warn, text, "check again").with_writes(CanWrite::Unknown);
        }
        let repair = format!(
            "promote the newest replica, as in {}; {PROMOTION_RISK}",
            command(&self.seed, "replicaof no one")
        );
        Problem::new("store-no-leader", Severity::Error, "no node is a primary", repair).with_writes(CanWrite::No)
    }

    fn topology_problems(&self) -> Vec<Problem> {
        let problems = match self.mode {
            Some(Mode::Cluster) => cluster::problems(self),
            Some(Mode::Sentinel) => (!self.groups.is_empty()).then(|| sentinel::problems(self)),
            _ => Some(Vec::new()),
        };
        problems.unwrap_or_else(|| {
            let cause = self.nodes.iter().find_map(|node| node.sample.topology_error.as_ref());
            let cause = cause
                .or(self.seed_error())
                .map(|error| format!(": {error}"))
                .unwrap_or_default();
            let text = format!("{} does not report its primaries{cause}", self.seed);
            vec![Problem::new("store-unknown", Severity::Warn, text, "").with_writes(CanWrite::Unknown)]
        })
    }

    /// States for how long the error counters of all primaries were watched.
    fn watch_summary(&self) -> Option<String> {
        let watched = |node: &Node| {
            node.sample
                .history
                .interval()
                .filter(|_| node.sample.to_observation().counts_errors())
        };
        Some(format!("; no errors {}", period(self.writers().map(watched).min()??)))
    }

    /// Returns whether clients send writes to a node.
    fn is_writer(&self, node: &Node) -> bool {
        if !self.members.is_empty() {
            self.members
                .iter()
                .any(|it| !it.slots.is_empty() && it.address.as_ref() == Some(&node.address))
        } else if self.mode == Some(Mode::Sentinel) {
            self.groups.iter().any(|group| group.primary.address == node.address)
        } else {
            node.role != Some(Role::Replica)
        }
    }

    /// Returns whether qd reads a node at its announced address, as clients do. Behind a tunnel to the named node, all
    /// announced addresses fail for qd alone.
    fn reaches_announced_address(&self) -> bool {
        let is_reached = |node: &Node| node.address != self.seed && node.error().is_none();
        self.nodes.iter().any(is_reached)
    }

    fn writers(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| self.is_writer(node))
    }

    fn summary(&self) -> String {
        let up = self.nodes.iter().filter(|node| node.state == NodeState::Up).count();
        let nodes = format!("{up} of {} nodes up", self.nodes.len());
        match (self.mode, Vec::from_iter(self.writers()).as_slice()) {
            (Some(Mode::Single), [node]) => {
                format!("one server, {}", node.version.as_deref().unwrap_or("unknown version"))
            }
            (Some(Mode::Cluster), _) => format!("{nodes}, all 16384 slots are served"),
            (_, [node]) => format!("{nodes}, {} is the primary", node.address),
            _ => nodes,
        }
    }
}
