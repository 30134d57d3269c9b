//! The engine of the fleet pane. It watches every host, and runs the queries of the tab that is shown.

mod recording;
mod records;
mod timeline;
mod watch;

use std::{io, sync::Arc, time::Duration};

use qd_core::{Context, Engine, Schema};
use qd_facts::StoreError;
use qd_recorder::Recorder;
use recording::{RecordedEntries, RecorderSource};
pub use timeline::{LogRequest, Timeline, TimelineEntry};
use timeline::{Query, QueryEvent};
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep_until},
};

use crate::{Comparison, FactPool, Fleet, HostState, Overview, Phase, Questions, Selection, Settings, fold_notes};

/// The time between snapshots. It grows with the fleet, up to a second, since each is built from all hosts.
const PUBLISH_INTERVAL_PER_HOST: Duration = Duration::from_millis(2);
const MIN_PUBLISH_INTERVAL: Duration = Duration::from_millis(200);
const MAX_PUBLISH_INTERVAL: Duration = Duration::from_secs(1);
/// How long a comparison waits for slow hosts before it shows the others.
const COMPARE_INTERVAL: Duration = Duration::from_secs(2);

/// The configuration of a [`FleetEngine`].
#[derive(Debug, Clone)]
pub struct FleetConfig {
    /// The hosts.
    pub selection: Selection,
    /// How to connect.
    pub settings: Settings,
    recorder: RecorderSource,
}

impl FleetConfig {
    /// Creates a configuration.
    pub fn new(selection: Selection, settings: Settings) -> Self {
        Self {
            selection,
            settings,
            recorder: RecorderSource(Arc::new(|| None)),
        }
    }

    /// Stores the facts and the timeline's past entries in the recorder that `source` returns at the time.
    #[must_use]
    pub fn with_recorder(mut self, source: impl Fn() -> Option<Arc<Recorder>> + Send + Sync + 'static) -> Self {
        self.recorder = RecorderSource(Arc::new(source));
        self
    }
}

/// A request of the user.
#[derive(Debug)]
pub enum Command {
    /// Tries again at once whatever has failed.
    Retry,
    /// Copies the collector to the hosts that need it.
    Install,
    /// Turns sudo on or off.
    Sudo(bool),
    /// Reads the facts of the connected hosts again, and compares them.
    Compare,
    /// Keeps the last comparison as it is when more hosts connect.
    StopComparing,
    /// Replaces the query of the timeline, or ends it.
    Logs(Option<LogRequest>),
    /// Replaces the query of the patterns, or ends it.
    Patterns(Option<LogRequest>),
}

/// The state of the engine.
#[derive(Clone, Default)]
pub struct Snapshot {
    /// The hosts and their findings.
    pub overview: Arc<Overview>,
    /// The questions. A snapshot is published when they change.
    pub questions: Questions,
    /// The problems of the selection, such as an ignored option of an inventory.
    pub warnings: Arc<[String]>,
    /// Whether sudo is on.
    pub uses_sudo: bool,
    /// The last comparison.
    pub comparison: Arc<Comparison>,
    /// The hosts that it leaves out, and why.
    pub comparison_notes: Arc<[String]>,
    /// The number of hosts whose facts are being read.
    pub comparing: usize,
    /// The merged logs.
    pub logs: Arc<Timeline>,
    /// Their patterns.
    pub patterns: Arc<Timeline>,
    /// Why the facts are not being recorded.
    pub store_error: Option<Arc<StoreError>>,
}

enum Event {
    Host(usize, Box<HostState>),
    Query(QueryEvent),
    Stored(Option<StoreError>),
    Compared(Comparison, Vec<String>, usize),
}

/// Watches hosts. It emits a record when a host goes down or returns, when a finding begins or ends, and for each new
/// entry of the timeline.
#[derive(Debug)]
pub struct FleetEngine;

impl Engine for FleetEngine {
    type Config = FleetConfig;
    type Command = Command;
    type Reply = ();
    type Snapshot = Snapshot;
    type Error = io::Error;

    const KIND: &'static str = "fleet";

    fn schema() -> Schema {
        records::schema()
    }

    async fn run(config: FleetConfig, mut cx: Context<Self>) -> io::Result<()> {
        let FleetConfig {
            selection,
            settings,
            recorder,
        } = config;
        let resolved = tokio::task::spawn_blocking(move || selection.resolve()).await?;
        let (targets, warnings) = resolved.map_err(io::Error::other)?;
        let (events, mut received) = mpsc::channel(256);
        let mut monitor = Monitor::new(Fleet::create(targets, settings, true)?, events, recorder, &cx);
        monitor.snapshot.warnings = warnings.into();
        let interval = PUBLISH_INTERVAL_PER_HOST * monitor.states.len() as u32;
        let interval = interval.clamp(MIN_PUBLISH_INTERVAL, MAX_PUBLISH_INTERVAL);
        let (questions, mut due, mut is_changed) = (monitor.fleet.questions().clone(), Instant::now(), true);
        let mut open = Vec::new();
        monitor.snapshot.questions = questions.clone();
        loop {
            tokio::select! {
                biased;
                request = cx.next() => {
                    let Some(request) = request else { return Ok(()) };
                    monitor.obey(request.command);
                    (due, is_changed) = (Instant::now(), true);
                }
                () = sleep_until(due), if is_changed => {
                    if std::mem::take(&mut monitor.has_new_states) {
                        let states = monitor.states.clone();
                        let overview = tokio::task::spawn_blocking(|| Overview::new(states)).await?;
                        monitor.set_overview(overview, &cx);
                    }
                    cx.publish(monitor.publish());
                    (due, is_changed) = (Instant::now() + interval, false);
                }
                () = questions.changed(&open) => {
                    open = questions.pending();
                    (due, is_changed) = (Instant::now(), true);
                }
                Some(event) = received.recv() => is_changed |= monitor.apply(event, &cx),
            }
        }
    }
}

struct Monitor {
    fleet: Fleet,
    events: mpsc::Sender<Event>,
    states: Vec<Arc<HostState>>,
    /// By host, as `states` is.
    open_findings: Vec<records::OpenFindings>,
    has_new_states: bool,
    signals: watch::Signals,
    /// The queries of the timeline and of the patterns.
    queries: [Option<Query>; 2],
    comparing: JoinSet<()>,
    /// Whether a comparison is wanted, and a host has connected since the last one began.
    is_comparison_stale: Option<bool>,
    snapshot: Snapshot,
    recorder: RecorderSource,
    recorded: RecordedEntries,
    /// The overview whose facts are stored next.
    latest: tokio::sync::watch::Sender<Arc<Overview>>,
}

impl Monitor {
    fn new(fleet: Fleet, events: mpsc::Sender<Event>, recorder: RecorderSource, cx: &Context<FleetEngine>) -> Self {
        let latest = tokio::sync::watch::Sender::default();
        cx.spawn(recording::write_facts(
            recorder.clone(),
            latest.subscribe(),
            events.clone(),
        ));
        let signals = watch::Signals::default();
        for (index, host) in fleet.hosts().iter().enumerate() {
            cx.spawn(watch::run(index, Arc::clone(host), events.clone(), signals.clone()));
        }
        Self {
            states: fleet
                .hosts()
                .iter()
                .map(|host| Arc::new(HostState::new(Arc::clone(host.target()))))
                .collect(),
            open_findings: vec![records::OpenFindings::default(); fleet.hosts().len()],
            has_new_states: true,
            fleet,
            events,
            signals,
            queries: [None, None],
            comparing: JoinSet::new(),
            is_comparison_stale: None,
            snapshot: Snapshot::default(),
            recorder,
            recorded: RecordedEntries::default(),
            latest,
        }
    }

    fn obey(&mut self, command: Command) {
        match command {
            Command::Install => self.fleet.shared.installer.allow(),
            Command::Retry => {
                self.fleet.hosts().iter().for_each(|host| host.forget_failures());
                self.fleet.shared.sudo.retry();
                self.signals.retry.send_replace(());
            }
            Command::Sudo(is_on) => {
                self.fleet.shared.sudo.set(is_on);
                self.fleet.hosts().iter().for_each(|host| host.forget_failures());
                self.signals.restart.send_replace(());
            }
            Command::Compare => self.compare(),
            Command::StopComparing => self.is_comparison_stale = None,
            Command::Logs(request) => self.replace_query(0, request),
            Command::Patterns(request) => self.replace_query(1, request),
        }
    }

    fn replace_query(&mut self, slot: usize, request: Option<LogRequest>) {
        self.queries[slot] = request.map(|request| Query::new(request, self.events.clone()));
        for (index, host) in self.fleet.hosts().iter().enumerate() {
            if let Some(query) = self.queries[slot]
                .as_mut()
                .filter(|_| self.states[index].phase.is_connected())
            {
                query.start(index, host);
            }
        }
    }

    /// Returns whether anything has changed.
    fn apply(&mut self, event: Event, cx: &Context<FleetEngine>) -> bool {
        match event {
            Event::Host(index, new) => return self.update_host(index, *new, cx),
            Event::Query(event) => {
                let query = self.queries.iter_mut().flatten().find(|query| query.owns(&event));
                let name = &self.states[event.host].target.name;
                if let Some(entry) = query.and_then(|query| query.apply(event, name)) {
                    self.record_entry(&entry, cx);
                }
            }
            Event::Stored(error) => self.snapshot.store_error = error.map(Arc::new),
            Event::Compared(comparison, notes, pending) => {
                (self.snapshot.comparison, self.snapshot.comparison_notes) = (Arc::new(comparison), notes.into());
                self.snapshot.comparing = pending;
            }
        }
        true
    }

    /// Publishes a new entry. One from the past is only stored, since it must not set off alerts.
    fn record_entry(&mut self, entry: &TimelineEntry, cx: &Context<FleetEngine>) {
        let recorder = self.recorder.0().filter(|_| self.recorded.insert(entry));
        if !entry.is_past {
            cx.records().offer(records::entry(cx, entry));
        } else if let Some(recorder) = recorder {
            recorder.record(records::entry(cx, entry));
        }
    }

    fn set_overview(&mut self, overview: Overview, cx: &Context<FleetEngine>) {
        for record in records::problem_changes(cx, &self.snapshot.overview, &overview) {
            cx.records().offer(record);
        }
        let new = Arc::new(overview);
        self.latest
            .send_if_modified(|old| std::mem::replace(old, Arc::clone(&new)).problems != new.problems);
        self.snapshot.overview = new;
    }

    fn update_host(&mut self, index: usize, mut new: HostState, cx: &Context<FleetEngine>) -> bool {
        let old = Arc::clone(&self.states[index]);
        if new.phase == Phase::Down {
            new = HostState {
                ssh_addresses: new.ssh_addresses,
                is_unreachable: new.is_unreachable,
                ..HostState::clone(&old).down(new.reason.unwrap_or_default())
            };
        }
        records::carry_findings(&old, &mut new);
        if new == *old {
            return false;
        }
        records::changes(cx, &old, &new, &mut self.open_findings[index])
            .into_iter()
            .for_each(|record| cx.records().offer(record));
        // A query starts again when it can see more, or the host has returned.
        let view = |state: &HostState| (state.phase.is_connected(), state.phase == Phase::Basic, state.is_root);
        if new.phase.is_connected() && view(&old) != view(&new) {
            let host = &self.fleet.hosts()[index];
            self.queries
                .iter_mut()
                .flatten()
                .for_each(|query| query.start(index, host));
            self.is_comparison_stale = self
                .is_comparison_stale
                .map(|is_stale| is_stale || !old.phase.is_connected());
        }
        (self.states[index], self.has_new_states) = (Arc::new(new), true);
        true
    }

    fn compare(&mut self) {
        let hosts = self.fleet.hosts().iter().zip(&self.states);
        let hosts = Vec::from_iter(hosts.map(|(host, state)| (Arc::clone(host), state.phase.is_connected())));
        self.snapshot.comparing = hosts.iter().filter(|(_, is_connected)| *is_connected).count();
        (self.comparing, self.is_comparison_stale) = (JoinSet::new(), Some(false));
        self.comparing.spawn(compare(hosts, self.events.clone()));
    }

    fn publish(&mut self) -> Snapshot {
        if self.is_comparison_stale == Some(true) && self.snapshot.comparing == 0 {
            self.compare();
        }
        for (query, published) in self
            .queries
            .iter_mut()
            .zip([&mut self.snapshot.logs, &mut self.snapshot.patterns])
        {
            match query {
                Some(query) => query.publish(&self.states, published),
                None => *published = Arc::default(),
            }
        }
        self.snapshot.uses_sudo = self.fleet.shared.sudo.is_on();
        self.snapshot.clone()
    }
}

/// Reads the facts of the connected hosts, and reports comparisons until all have responded.
async fn compare(hosts: Vec<(Arc<crate::Host>, bool)>, events: mpsc::Sender<Event>) {
    let (pool, mut reads, mut problems) = (Arc::new(FactPool::default()), JoinSet::new(), Vec::new());
    let mut facts = Vec::from_iter(hosts.iter().map(|(host, _)| (Arc::clone(host.target()), None)));
    for (index, (host, is_connected)) in hosts.into_iter().enumerate() {
        let pool = Arc::clone(&pool);
        match is_connected {
            true => _ = reads.spawn(async move { (index, host.facts(&pool).await) }),
            false => problems.push((index, "not compared: not connected".to_owned())),
        }
    }
    loop {
        let due = Instant::now() + COMPARE_INTERVAL;
        while let Ok(Some(Ok((index, result)))) = tokio::time::timeout_at(due, reads.join_next()).await {
            match result {
                Ok(read) => facts[index].1 = Some(Arc::new(read)),
                Err(error) => problems.push((index, format!("not compared: {error}"))),
            }
        }
        let known = facts.clone();
        let Ok(comparison) = tokio::task::spawn_blocking(move || crate::compare(&known)).await else {
            return;
        };
        let all = Vec::from_iter(problems.iter().chain(&comparison.gaps).chain(&comparison.warnings));
        let notes = fold_notes(
            all.iter()
                .map(|(index, text)| (facts[*index].0.name.as_str(), text.as_str())),
        );
        let notes = notes
            .into_iter()
            .map(|(hosts, text)| format!("{hosts}: {text}"))
            .collect();
        if events
            .send(Event::Compared(comparison, notes, reads.len()))
            .await
            .is_err()
            || reads.is_empty()
        {
            return;
        }
    }
}
