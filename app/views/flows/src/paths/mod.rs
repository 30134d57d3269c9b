//! The Paths tab, which ranks the listed flows by path. It is computed only while it is shown.

mod fold;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap, VecDeque},
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use qd_core::{
    Timestamp,
    filter::FieldType::{Duration as Elapsed, Keyword, Number, Text},
    input_priority::yielding,
};
use qd_kit::{Column, Detail, Row, Tab, field, format};
use qd_ui::Role;

use crate::{StoredFlow, rows::FlowItem};
pub use qd_logs_entry::fold_ids;

const MAX_ROWS: usize = 500;
/// The shortest time between two rankings, so that rows stay in place long enough to be read.
const RANK_INTERVAL: Duration = Duration::from_secs(1);
/// The redraw interval while a ranking is being computed.
const RESULT_POLL_INTERVAL: Duration = Duration::from_millis(30);

const COLUMNS: &[Column] = &[
    Column::new("path", 28, Text, ""),
    Column::new("errors", 7, Number, "").descending(),
    Column::new("requests", 9, Number, ""),
    Column::new("p50", 7, Elapsed, ""),
    Column::new("p99", 7, Elapsed, ""),
    Column::new("cause", 18, Keyword, ""),
    Column::new("error rate", 11, Number, ""),
    Column::new("total time", 11, Elapsed, ""),
];

/// The tab of the ranking.
pub const PATHS_TAB: Tab = Tab::table("Paths", COLUMNS);

/// The requests of one row.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct PathKey {
    pattern: String,
    method: String,
    /// Sets outbound requests apart from the inbound ones that caused them.
    direction: &'static str,
}

impl PathKey {
    pub(crate) fn matches(&self, flow: &StoredFlow) -> bool {
        let target = flow.target();
        self.method == target.method && self.direction == direction(flow) && fold::matches(&self.pattern, &target.path)
    }
}

impl std::fmt::Display for PathKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let text = if crate::statement::omits_method(&self.method, &self.pattern) {
            format!("{}{}", self.pattern, self.direction)
        } else {
            format!("{} {}{}", self.method, self.pattern, self.direction)
        };
        f.write_str(&qd_os::text::escape_line(&text))
    }
}

fn direction(flow: &StoredFlow) -> &'static str {
    match &flow.origin {
        Some(origin) if origin.is_outbound() => " (client)",
        None if flow.is_fetch() => " (fetch)",
        _ => "",
    }
}

/// The statistics of one row.
#[derive(Debug)]
pub struct PathStats {
    pub(crate) key: PathKey,
    requests: u64,
    errors: u64,
    /// The number of errors by cause, most frequent first.
    causes: Vec<(String, u64)>,
    p50: Option<Duration>,
    p99: Option<Duration>,
    total_time: Duration,
}

impl PathStats {
    fn new(key: PathKey, flows: &[&StoredFlow]) -> Self {
        let mut durations = Vec::from_iter(flows.iter().filter_map(|flow| flow.latency()));
        durations.sort_unstable();
        let percentile = |percent: usize| {
            let index = (durations.len() * percent).div_ceil(100).checked_sub(1)?;
            durations.get(index).copied()
        };
        let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
        for flow in flows.iter().filter(|flow| flow.is_failed) {
            *counts.entry(flow.cause()).or_default() += 1;
        }
        let mut causes = Vec::from_iter(counts.into_iter().map(|(cause, count)| (cause.to_owned(), count)));
        causes.sort_by_key(|(_, count)| Reverse(*count));
        Self {
            key,
            requests: flows.len() as u64,
            errors: causes.iter().map(|(_, count)| count).sum(),
            causes,
            p50: percentile(50),
            p99: percentile(99),
            total_time: durations.iter().copied().fold(Duration::ZERO, Duration::saturating_add),
        }
    }

    fn row(self: &Arc<Self>) -> Row<FlowItem> {
        let name = self.key.to_string();
        let role = if self.errors > 0 {
            Role::TextError
        } else {
            Role::TextDim
        };
        let rate = 100.0 * self.errors as f64 / self.requests as f64;
        Row::new(name.as_str(), FlowItem::Path(Arc::clone(self)))
            .text(name.as_str())
            .count(self.errors)
            .accent(role)
            .count(self.requests)
            .duration(self.p50)
            .duration(self.p99)
            .text(self.causes.first().map_or("", |(cause, _)| cause.as_str()))
            .accent(role)
            .cell(format!("{rate:.1}%"), rate)
            .accent(role)
            .duration(self.total_time)
    }

    pub(crate) fn detail(&self) -> Detail {
        let duration = |duration: Option<Duration>| duration.map_or_else(|| "-".to_owned(), format::duration);
        let mut lines = vec![
            field("requests", format::count(self.requests)),
            field("errors", format::count(self.errors)),
        ];
        let causes = self.causes.iter();
        lines.extend(causes.map(|(cause, count)| field("", format!("{cause} \u{d7}{count}"))));
        lines.extend([
            field("p50", duration(self.p50)),
            field("p99", duration(self.p99)),
            field("total time", format::duration(self.total_time)),
        ]);
        Detail::new(self.key.to_string(), lines)
    }
}

/// Paths by descending number of errors, and then by descending p99.
#[derive(Debug, Default)]
struct Ranking {
    rows: Vec<Arc<PathStats>>,
    paths: usize,
    requests: u64,
    oldest: Option<Timestamp>,
}

impl Ranking {
    fn new(flows: &[Arc<StoredFlow>]) -> Self {
        let mut by_id: HashMap<_, Vec<&StoredFlow>> = HashMap::new();
        // Opaque TCP has no method.
        for flow in yielding(flows).filter(|flow| !flow.target().method.is_empty()) {
            let target = flow.target();
            let key = (target.path.as_str(), target.method.as_str(), direction(flow));
            by_id.entry(key).or_default().push(flow);
        }
        let groups = Vec::from_iter(by_id);
        let mut patterns: Vec<(Vec<&str>, usize)> = groups
            .iter()
            .map(|((path, ..), flows)| (path.split('/').collect(), flows.len()))
            .collect();
        fold::fold_names(&mut patterns);
        let mut by_key: HashMap<PathKey, Vec<&StoredFlow>> = HashMap::new();
        for ((segments, _), &((_, method, direction), ref flows)) in patterns.iter().zip(&groups) {
            let key = PathKey {
                pattern: segments.join("/"),
                method: method.to_owned(),
                direction,
            };
            by_key.entry(key).or_default().extend(flows);
        }
        let mut rows = Vec::from_iter(by_key.into_iter().map(|(key, flows)| PathStats::new(key, &flows)));
        rows.sort_unstable_by(|a, b| (b.errors, b.p99, &a.key).cmp(&(a.errors, a.p99, &b.key)));
        Self {
            paths: rows.len(),
            requests: rows.iter().map(|row| row.requests).sum(),
            oldest: flows.first().map(|flow| flow.end_time()),
            rows: rows.into_iter().take(MAX_ROWS).map(Arc::new).collect(),
        }
    }
}

/// The last ranking, and the next one while a background thread computes it.
#[derive(Default)]
pub(crate) struct PathTable {
    ranking: Ranking,
    pending: Option<Arc<OnceLock<Ranking>>>,
    /// The list's version, and the time, at the start of the last ranking.
    ranked: Option<(ListVersion, Instant)>,
    /// Counts the rankings.
    pub(crate) version: u64,
}

/// The number of times that a list was rebuilt, and the number of flows that it has seen.
pub(crate) type ListVersion = (u64, u64);

impl PathTable {
    /// Takes a finished ranking, and starts a new one if `flows` have changed. Returns when to call it again.
    pub(crate) fn update(
        &mut self,
        flows: &VecDeque<Arc<StoredFlow>>,
        version: ListVersion,
        runtime: &tokio::runtime::Handle,
    ) -> Option<Duration> {
        // The thread's reference ends with its work.
        match self.pending.take().map(Arc::try_unwrap) {
            Some(Ok(result)) => {
                (self.ranking, self.version) = (result.into_inner().unwrap_or_default(), self.version + 1)
            }
            Some(Err(pending)) => {
                self.pending = Some(pending);
                return Some(RESULT_POLL_INTERVAL);
            }
            None => {}
        }
        match self.ranked {
            Some((ranked, _)) if ranked == version => return None,
            Some(((rebuilds, _), at)) if rebuilds == version.0 && at.elapsed() < RANK_INTERVAL => {
                return Some(RANK_INTERVAL.saturating_sub(at.elapsed()));
            }
            _ => {}
        }
        let (flows, result) = (Vec::from_iter(flows.iter().cloned()), Arc::new(OnceLock::new()));
        (self.ranked, self.pending) = (Some((version, Instant::now())), Some(Arc::clone(&result)));
        runtime.spawn_blocking(move || _ = result.set(Ranking::new(&flows)));
        Some(RESULT_POLL_INTERVAL)
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    pub(crate) fn rows(&self) -> Vec<Row<FlowItem>> {
        self.ranking.rows.iter().map(PathStats::row).collect()
    }

    /// Names the requests that the figures cover, unless there are none.
    pub(crate) fn summary(&self) -> Option<String> {
        let ranking = &self.ranking;
        let since = format::clock(ranking.oldest.filter(|_| ranking.requests > 0)?);
        let mut paths = format::plural(ranking.paths as u64, "path");
        if ranking.rows.len() < ranking.paths {
            paths = format!("the first {} of {paths}", ranking.rows.len());
        }
        let requests = format::plural(ranking.requests, "request");
        Some(format!(
            "{paths} in {requests} since {since} \u{b7} by errors, then p99"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{FlowStore, tests::record};

    fn rank(requests: impl IntoIterator<Item = (String, u16, u64)>) -> (Ranking, Vec<Arc<StoredFlow>>) {
        let store = FlowStore::new(Arc::new(|| ()));
        let to_record = |(path, status, millis): (String, u16, u64)| {
            let mut record = record(&path, status, 0);
            (record.method, record.duration) = ("GET".to_owned(), Some(Duration::from_millis(millis)));
            record
        };
        store.load(requests.into_iter().map(to_record).collect());
        (Ranking::new(&store.flows()), store.flows())
    }

    #[test]
    fn errors_rank_before_latency_and_each_row_selects_its_requests() {
        let orders = (1..=100).map(|n| (format!("/orders/{n}?page={n}"), 200, n));
        let users = ('a'..='z').map(|c| (format!("/users/{c}x/cart"), if c < 'd' { 503 } else { 200 }, 1));
        let (ranking, flows) = rank(orders.chain(users).chain([("/report".to_owned(), 200, 900)]));
        let cells =
            |path: &Arc<PathStats>| Vec::from_iter((0..6).map(|i| path.row().cell_text(i).to_owned())).join("|");
        assert_eq!(
            Vec::from_iter(ranking.rows.iter().map(cells)),
            [
                "GET /users/{name}/cart|3|26|1.0ms|1.0ms|status 503",
                "GET /report|0|1|900ms|900ms|",
                "GET /orders/{id}|0|100|50ms|99ms|"
            ]
        );
        for path in &ranking.rows {
            assert_eq!(
                flows.iter().filter(|flow| path.key.matches(flow)).count() as u64,
                path.requests
            );
        }
    }

    #[test]
    fn rows_are_bounded_and_the_failing_path_stays() {
        let scans = (1..=MAX_ROWS + 1).map(|n| (format!("/{}", "x".repeat(n)), 404, 5));
        let (ranking, _) = rank(scans.chain([("/z".to_owned(), 500, 1)]));
        assert_eq!((ranking.rows.len(), ranking.paths), (MAX_ROWS, MAX_ROWS + 2));
        assert_eq!(ranking.rows[0].key.to_string(), "GET /z");
    }
}
