//! The failed and late requests that a store has counted, and the problems that follow from them.

mod kinds;

use qd_core::{Severity, Timestamp};

pub use kinds::{ETCD_ERRORS, ErrorKind, OWN_ERRORS, TIKV_ERRORS};

use crate::{Backend, ClusterStatus, Observations, Problem, WatchedCounter};

/// The rule of a counter that rose while it was watched, and of the note about old totals.
pub const CLIENT_ERRORS_RULE: &str = "store-client-errors";

/// The error counters of one server process. The default is that of a process whose metrics were never read.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClientErrors {
    counters: Vec<(&'static ErrorKind, WatchedCounter)>,
    /// The reads and writes that an etcd member has handled.
    requests: WatchedCounter,
}

/// The errors of one kind on all nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ErrorCount {
    /// The kind.
    pub kind: &'static ErrorKind,
    /// The increase that was observed within the last minute.
    pub recent: u64,
    /// The number since the nodes started.
    pub total: u64,
    /// The names of the nodes with recent errors, or else with old ones. Our own store does not count by node.
    pub nodes: Vec<String>,
    /// The value of `recent` from which it is a problem, at the current load.
    min_rise: u64,
}

impl ErrorKind {
    fn matches(&self, series: &str) -> bool {
        let (metric, labels) = series.split_once('{').unwrap_or((series, ""));
        let has_label = |(name, values): &(&str, &[&str])| {
            let pairs = labels.split(',').filter_map(|pair| pair.split_once('='));
            pairs
                .filter(|(found, _)| found == name)
                .any(|(_, value)| values.contains(&value.trim_matches(['"', '}'])))
        };
        metric == self.metric && self.labels.iter().all(has_label)
    }

    /// Returns the rise that is a problem among this many requests.
    fn min_rise_among(&self, requests: u64) -> u64 {
        if kinds::LOAD_DEPENDENT.contains(&self.metric) {
            self.min_rise.max(requests / kinds::REQUESTS_PER_ERROR)
        } else {
            self.min_rise
        }
    }

    /// Returns a count with its noun and outcome, such as `3 writes time out`.
    pub fn describe(&self, count: u64) -> String {
        let plural = if count == 1 { "" } else { "s" };
        format!("{count} {}{plural} {}", self.noun, self.outcome)
    }
}

fn sum_series(series: &[(String, u64)], is_wanted: impl Fn(&str) -> bool) -> u64 {
    let wanted = series.iter().filter(|(name, _)| is_wanted(name.as_str()));
    wanted.fold(0, |sum: u64, (_, value)| sum.saturating_add(*value))
}

fn counts_requests(series: &str) -> bool {
    series.starts_with(kinds::GRPC_REPLIES) && series.contains(kinds::KV_SERVICE)
}

impl ClientErrors {
    /// Adds a scrape: each series with its value, or `None` if it failed. A series that is absent counts as zero.
    pub fn update(&mut self, kinds: &'static [ErrorKind], series: Option<&[(String, u64)]>, now: Timestamp) {
        if self.counters.is_empty() && series.is_some() {
            self.counters
                .extend(kinds.iter().map(|kind| (kind, WatchedCounter::default())));
        }
        for (kind, counter) in &mut self.counters {
            let total = series.map(|series| sum_series(series, |name| kind.matches(name)));
            counter.update(total, now);
        }
        let requests = series.map(|series| sum_series(series, counts_requests));
        self.requests.update(requests, now);
    }

    /// Returns whether the counters have been read.
    pub fn is_known(&self) -> bool {
        !self.counters.is_empty()
    }

    /// Returns whether the process has ever counted an error.
    pub fn has_any(&self) -> bool {
        self.counters.iter().any(|(_, counter)| counter.total() > Some(0))
    }
}

impl ErrorCount {
    /// Returns whether the counter rises faster than it does with sound clients.
    pub fn is_rising(&self) -> bool {
        self.recent >= self.min_rise
    }
}

impl ClusterStatus {
    /// Returns the kinds of errors that any node has counted, rising ones first. `None` if no counters could be read.
    pub fn client_errors(&self, seen: &Observations) -> Option<Vec<ErrorCount>> {
        let known = Vec::from_iter(seen.nodes.iter().filter(|(_, node)| node.errors.is_known()));
        let counts_by_node = self.backend != Backend::Embedded && !seen.is_own_store;
        let requests = known.iter().map(|(_, node)| node.errors.requests.recent());
        let requests = requests.fold(0, u64::saturating_add);
        let count = |(index, (kind, _)): (usize, &(&'static ErrorKind, WatchedCounter))| {
            let counters = || {
                known
                    .iter()
                    .filter_map(move |(id, node)| Some((**id, &node.errors.counters.get(index)?.1)))
            };
            let sum = |value: fn(&WatchedCounter) -> u64| {
                counters().fold(0, |sum: u64, (_, counter)| sum.saturating_add(value(counter)))
            };
            let (recent, total) = (sum(WatchedCounter::recent), sum(|counter| counter.total().unwrap_or(0)));
            let is_affected = |counter: &WatchedCounter| match recent {
                0 => counter.total() > Some(0),
                _ => counter.recent() > 0,
            };
            let affected = counters().filter(|(_, counter)| counts_by_node && is_affected(counter));
            let mut nodes = Vec::from_iter(affected.map(|(id, _)| self.node_name(id)));
            nodes.sort();
            ErrorCount {
                kind,
                recent,
                total,
                nodes,
                min_rise: kind.min_rise_among(requests),
            }
        };
        let counts = known.first()?.1.errors.counters.iter().enumerate().map(count);
        let mut counts = Vec::from_iter(counts.filter(|count| count.total > 0 || count.recent > 0));
        counts.sort_by_key(|count| !count.is_rising());
        Some(counts)
    }

    /// Returns a warning for each rising kind of error, and one note for the failures that are only an old total.
    pub fn client_problems(&self, seen: &Observations) -> Vec<Problem> {
        let (mut problems, mut old) = (Vec::new(), Vec::new());
        for count in self.client_errors(seen).unwrap_or_default() {
            if count.is_rising() {
                let mut sentence = format!("clients just had {}", count.kind.describe(count.recent));
                if !count.nodes.is_empty() {
                    sentence += &format!(" ({})", count.nodes.join(", "));
                }
                problems.push(Problem::new(
                    CLIENT_ERRORS_RULE,
                    Severity::Warn,
                    sentence,
                    count.kind.repair,
                ));
            } else if count.kind.min_rise == kinds::EVERY {
                old.push(count.kind.describe(count.total));
            }
        }
        if !old.is_empty() {
            let sentence = format!("earlier, clients had {}", old.join("; "));
            problems.push(Problem::new(CLIENT_ERRORS_RULE, Severity::Info, sentence, ""));
        }
        problems
    }
}
