//! A query on the logs of many hosts, and its merged results.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use qd_core::Timestamp;
use qd_fleet_collector::protocol::{LogEntry, LogGroup, LogOutput, LogQuery, LogSummary, Message, clip};
use tokio::{sync::mpsc, task::JoinSet};

use super::Event;
use crate::{Group, GroupCounter, Host, HostError, HostState, fold_notes};

/// The most entries of all hosts, and their size. The oldest are dropped.
const MAX_ENTRIES: usize = 20_000;
const MAX_BYTES: usize = 32 << 20;
const MAX_ENTRY_BYTES: usize = 8 << 10;
/// The bounds of one host's share of the entries.
const MIN_HOST_ENTRIES: usize = 10;
const MAX_HOST_ENTRIES: usize = 1000;
/// The most new entries per second, of all hosts.
const MAX_RATE: usize = 4000;
/// The most patterns of all hosts together, before they are added up, and the most that are listed.
const MAX_HOST_PATTERNS: usize = 100_000;
const MAX_PATTERNS: usize = 2000;
const MAX_PATTERN_SECRETS: usize = 8;

/// The IDs of tasks and entries.
static NEXT_ID: AtomicU64 = AtomicU64::new(0);

/// A query on some hosts.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct LogRequest {
    /// The indexes of the hosts.
    pub hosts: Vec<usize>,
    /// The paths, the filters and the output. Entries are limited and followed.
    pub query: LogQuery,
}

/// An entry of the timeline.
#[derive(Debug)]
pub struct TimelineEntry {
    /// An ID that no other entry has.
    pub id: u64,
    /// The index of its host.
    pub index: usize,
    /// That host's name.
    pub host: String,
    /// Its place in the order: its time, or else that of the entry before it.
    pub position: Timestamp,
    /// The entry.
    pub entry: LogEntry,
    /// The run of a query that returned it.
    pub(super) task: u64,
    /// Whether it was written before that run began.
    pub(super) is_past: bool,
}

/// The results of a query so far.
#[derive(Debug, Clone, Default)]
pub struct Timeline {
    /// The newest entries, oldest first.
    pub entries: Vec<Arc<TimelineEntry>>,
    /// The most frequent patterns, each with the folded names of its hosts.
    pub patterns: Vec<(Group, String)>,
    /// The number of entries that match on the hosts.
    pub matched: u64,
    /// The number of hosts that have responded.
    pub answered: usize,
    /// The number of hosts that are still reading.
    pub pending: usize,
    /// The hosts and logs that are missing, and why.
    pub omissions: Vec<String>,
    /// Guesses and limits.
    pub warnings: Vec<String>,
}

pub(super) struct QueryEvent {
    pub(super) host: usize,
    task: u64,
    message: Result<Message, HostError>,
}

#[derive(Default)]
struct Progress {
    task: u64,
    /// Dropping it cancels the task.
    running: JoinSet<()>,
    summary: Option<LogSummary>,
    error: Option<HostError>,
    groups: Vec<LogGroup>,
    last_time: Timestamp,
    skipped: u64,
    omitted_patterns: bool,
}

pub(super) struct Query {
    request: LogRequest,
    events: mpsc::Sender<Event>,
    hosts: HashMap<usize, Progress>,
    entries: Vec<Arc<TimelineEntry>>,
    is_changed: bool,
}

impl Query {
    pub(super) fn new(mut request: LogRequest, events: mpsc::Sender<Event>) -> Self {
        let (count, query) = (request.hosts.len().max(1), &mut request.query);
        if query.output == LogOutput::Entries {
            query.tail = Some((MAX_ENTRIES / 2 / count).clamp(MIN_HOST_ENTRIES, MAX_HOST_ENTRIES));
            (query.follows, query.max_rate) = (true, Some((MAX_RATE / count).max(MIN_HOST_ENTRIES)));
        }
        Self {
            request,
            events,
            hosts: HashMap::new(),
            entries: Vec::new(),
            is_changed: true,
        }
    }

    /// Starts the query on a host, in place of an earlier run there.
    pub(super) fn start(&mut self, index: usize, host: &Arc<Host>) {
        if !self.request.hosts.contains(&index) {
            return;
        }
        self.entries.retain(|entry| entry.index != index);
        let (host, query, events) = (Arc::clone(host), self.request.query.clone(), self.events.clone());
        let mut progress = Progress {
            task: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            ..Progress::default()
        };
        let (task, max_rate) = (
            progress.task,
            query.max_rate.map(|rate| 4 * (rate + query.tail.unwrap_or(0))),
        );
        let report = async move |message| {
            _ = events
                .send(Event::Query(QueryEvent {
                    host: index,
                    task,
                    message,
                }))
                .await
        };
        progress.running.spawn(async move {
            let (results, mut messages) = mpsc::channel(16);
            let forward = async {
                let mut count = 0;
                while let Some(message) = messages.recv().await {
                    report(Ok(message)).await;
                    // An honest host never sends this many in a second.
                    count += 1;
                    if max_rate.is_some_and(|rate| count % rate == 0) {
                        tokio::time::sleep(Duration::from_secs(1)).await;
                    }
                }
            };
            let (result, ()) = tokio::join!(async move { host.query_logs(query, &results).await }, forward);
            if let Err(error) = result {
                report(Err(error)).await;
            }
        });
        self.hosts.insert(index, progress);
        self.is_changed = true;
    }

    pub(super) fn owns(&self, event: &QueryEvent) -> bool {
        self.hosts
            .get(&event.host)
            .is_some_and(|progress| progress.task == event.task)
    }

    /// Returns the entry that the event adds, if any.
    pub(super) fn apply(&mut self, event: QueryEvent, name: &str) -> Option<Arc<TimelineEntry>> {
        let (progress, share) = (
            self.hosts.get_mut(&event.host)?,
            MAX_HOST_PATTERNS / self.request.hosts.len(),
        );
        self.is_changed = true;
        match event.message {
            Err(error) => progress.error = Some(error),
            Ok(Message::Summary(summary)) => progress.summary = Some(*summary),
            Ok(Message::Skipped { lines }) => progress.skipped = progress.skipped.saturating_add(lines),
            Ok(Message::Group(_)) if progress.groups.len() >= share.min(MAX_PATTERNS) => {
                progress.omitted_patterns = true
            }
            Ok(Message::Group(mut group)) => {
                group.values.truncate(1);
                group.values.iter_mut().for_each(|text| _ = clip(text, 500));
                group.filter.truncate(if group.filter.len() > 1000 {
                    0
                } else {
                    group.filter.len()
                });
                group.filter.shrink_to_fit();
                group.secrets.truncate(MAX_PATTERN_SECRETS);
                group.secrets.iter_mut().for_each(|text| _ = clip(text, 500));
                progress.groups.push(*group);
            }
            Ok(Message::Entry(mut entry)) => {
                entry.is_cut |= clip(&mut entry.text, MAX_ENTRY_BYTES) | clip(&mut entry.body, MAX_ENTRY_BYTES);
                entry.fields = None;
                let arrival = progress.summary.as_ref().map(|_| crate::now());
                progress.last_time = entry.time.or(arrival).unwrap_or(progress.last_time);
                let entry = Arc::new(TimelineEntry {
                    id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
                    index: event.host,
                    host: name.to_owned(),
                    position: progress.last_time,
                    entry: *entry,
                    task: event.task,
                    is_past: arrival.is_none(),
                });
                self.entries.push(Arc::clone(&entry));
                if let Some(summary) = &mut progress.summary {
                    summary.matched = summary.matched.saturating_add(1);
                }
                return Some(entry);
            }
            Ok(_) => {}
        }
        None
    }

    /// Drops the oldest entries of the hosts that have most, so that one busy host cannot push out the others.
    fn trim(&mut self) {
        let size =
            |entry: &TimelineEntry| (entry.entry.text.len() + entry.entry.body.len()).max(MAX_BYTES / MAX_ENTRIES);
        let mut sizes = HashMap::<usize, usize>::new();
        self.entries
            .iter()
            .for_each(|entry| *sizes.entry(entry.index).or_default() += size(entry));
        let share = crate::shell_logs::fair_share(sizes.values().map(|size| *size as u64), MAX_BYTES as u64);
        self.entries.retain(|entry| {
            let left = sizes.entry(entry.index).or_default();
            let is_kept = *left as u64 <= share;
            *left -= size(entry);
            is_kept
        });
    }

    pub(super) fn publish(&mut self, states: &[Arc<HostState>], published: &mut Arc<Timeline>) {
        if !std::mem::take(&mut self.is_changed) {
            return;
        }
        self.entries.sort_by_key(|entry| (entry.position, entry.id));
        self.trim();
        let (mut timeline, mut counter) = (Timeline::default(), GroupCounter::default());
        let (mut omissions, mut warnings) = (Vec::new(), Vec::new());
        for index in &self.request.hosts {
            let name = states[*index].target.name.as_str();
            let Some(progress) = self.hosts.get(index) else {
                omissions.push((name, "not connected".to_owned()));
                continue;
            };
            omissions.extend(progress.error.iter().map(|error| (name, error.to_string())));
            omissions
                .extend((progress.skipped > 0).then(|| (name, "new lines were skipped; narrow the filter".to_owned())));
            omissions.extend(
                progress
                    .omitted_patterns
                    .then(|| (name, "rare patterns are not listed".to_owned())),
            );
            progress
                .groups
                .iter()
                .for_each(|group| counter.add(*index, group.clone()));
            let Some(summary) = &progress.summary else {
                timeline.pending += usize::from(progress.error.is_none());
                continue;
            };
            timeline.answered += 1;
            timeline.matched = timeline
                .matched
                .saturating_add(summary.matched)
                .saturating_add(progress.skipped);
            omissions.extend(summary.omissions.iter().map(|text| (name, text.clone())));
            warnings.extend(summary.warnings.iter().map(|text| (name, text.clone())));
        }
        let mut summaries = self.hosts.values().filter_map(|progress| progress.summary.as_ref());
        let mistake = summaries
            .find_map(|summary| summary.mistake.clone())
            .filter(|_| timeline.matched == 0);
        let fold = |notes: &[(&str, String)]| {
            let folded = fold_notes(notes.iter().map(|(host, text)| (*host, text.as_str())));
            Vec::from_iter(folded.into_iter().map(|(hosts, text)| format!("{hosts}: {text}")))
        };
        timeline.omissions = mistake
            .map(|text| format!("invalid filter: {text}"))
            .into_iter()
            .chain(fold(&omissions))
            .collect();
        timeline.warnings = fold(&warnings);
        let with_hosts = |group: &Group| {
            let names = group.counts.keys().map(|index| states[*index].target.name.as_str());
            (group.clone(), qd_ssh::ranges::fold(names))
        };
        let all = counter.sorted();
        timeline.omissions.extend(
            (all.len() > MAX_PATTERNS).then(|| format!("only the {MAX_PATTERNS} most frequent patterns are listed")),
        );
        timeline.patterns = all.into_iter().take(MAX_PATTERNS).map(with_hosts).collect();
        timeline.entries = self.entries.clone();
        *published = Arc::new(timeline);
    }
}
