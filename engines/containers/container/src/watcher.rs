//! Keeps the containers of one endpoint up to date, and samples their usage.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::{Duration, Instant},
};

use bollard::query_parameters::EventsOptions;
use futures::{FutureExt, StreamExt, stream};
use parking_lot::Mutex;
use qd_core::{Clock, Context, Hub, Record, RecordBuilder, Severity, SourceId};
use tokio::{
    io::AsyncReadExt,
    net::unix::pipe,
    sync::{Notify, watch},
    time::{sleep, timeout},
};

use crate::daemonless::Store;
use crate::{
    Client, Container, ContainerEngine, ContainerRow, Endpoint, Error, Snapshot,
    client::{Backend, ContainerMap, MAX_CONCURRENT_REQUESTS, MAX_CONCURRENT_SAMPLES, blocking},
    cri::sockets::Tolerance,
    daemon::{Daemon, REQUEST_TIMEOUT},
    events::Event,
    listing::INSPECT_TIMEOUT,
    usage::Sample,
};

const RECONNECT_INTERVAL: Duration = Duration::from_secs(2);
/// The wait after a refused login. fail2ban's default bans an address after five within ten minutes.
const LOGIN_INTERVAL: Duration = Duration::from_secs(300);
/// The interval of listings through the CRI, whose events only the kubelet may consume.
const CRI_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The interval of the listing that corrects for missed events and detects a hung daemon.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);
/// The interval of listings when there are no notifications.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The wait for related events, such as the `stop` that Podman sends after the exit.
const EVENT_DELAY: Duration = Duration::from_millis(100);
const MAX_EVENT_BATCH: usize = 256;
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
const SAMPLE_TICK: Duration = Duration::from_millis(500);

/// The containers whose usage a pane shows.
#[derive(Debug, Default)]
pub(crate) struct SampleRequest {
    pub(crate) ids: HashSet<String>,
    pub(crate) expires: Option<Instant>,
}

#[derive(Default)]
struct State {
    containers: ContainerMap,
    samples: HashMap<String, Sample>,
    /// The IDs of the containers that were asked to stop since their last start.
    stopping: HashSet<String>,
    is_loaded: bool,
    /// Whether its failure is tolerated, so that it has no part in the snapshot.
    is_ignored: bool,
    error: Option<String>,
    /// Why the list is incomplete.
    list_notice: Option<String>,
    /// Why it is polled.
    poll_notice: Option<String>,
}

impl State {
    /// Replaces the containers, and drops the samples of runs that have ended.
    fn replace(&mut self, containers: ContainerMap) -> ContainerMap {
        self.samples.retain(|id, _| {
            let both = containers.get(id).zip(self.containers.get(id));
            both.is_some_and(|(after, before)| after.is_active() && after.started == before.started)
        });
        std::mem::replace(&mut self.containers, containers)
    }
}

pub(crate) struct Watcher {
    pub(crate) endpoint: Endpoint,
    tolerance: Tolerance,
    state: Mutex<State>,
    changed: Arc<Notify>,
    sampled: watch::Receiver<SampleRequest>,
    records: Hub<Record>,
    clock: Arc<dyn Clock>,
    source: SourceId,
}

impl Watcher {
    pub(crate) fn new(
        endpoint: Endpoint,
        tolerance: Tolerance,
        cx: &Context<ContainerEngine>,
        changed: Arc<Notify>,
        sampled: watch::Receiver<SampleRequest>,
    ) -> Self {
        Self {
            endpoint,
            tolerance,
            state: Mutex::default(),
            changed,
            sampled,
            records: cx.records(),
            clock: cx.clock(),
            source: cx.source().clone(),
        }
    }

    pub(crate) fn add_to(&self, snapshot: &mut Snapshot) {
        let state = self.state.lock();
        // Docker's own containerd matters only if it has pods.
        let is_unused = self.tolerance == Tolerance::AnyFailure && state.is_loaded && state.containers.is_empty();
        if state.is_ignored || is_unused {
            return;
        }
        snapshot.rows.extend(state.containers.values().map(|container| {
            ContainerRow {
                container: Arc::clone(container),
                usage: state
                    .samples
                    .get(&container.id)
                    .map(|sample| sample.usage)
                    .unwrap_or_default(),
                is_stale: state.error.is_some(),
            }
        }));
        (snapshot.connected).extend((state.is_loaded && state.error.is_none()).then(|| self.endpoint.clone()));
        snapshot.errors.extend(state.error.clone());
        (snapshot.notices).extend(state.list_notice.iter().chain(&state.poll_notice).cloned());
        snapshot.is_loaded &= state.is_loaded;
    }

    fn record(&self, severity: Severity, message: String) -> RecordBuilder {
        Record::build(&self.source, self.clock.now(), severity).body(message)
    }

    /// Records an event. `container` is the state after it.
    fn emit(&self, event: &Event, container: Option<&Container>, state: &State) {
        if let Some((severity, message)) = event.describe(container, state.stopping.contains(&event.id)) {
            self.records
                .offer(event.add_fields(self.record(severity, message)).finish());
        }
    }

    /// Follows the endpoint and reconnects, until it is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            let error = match Client::connect(&self.endpoint).await {
                Ok(client) => tokio::select! {
                    Err(error) = self.follow(&client).boxed() => error,
                    never = self.sample(&client).boxed() => match never {},
                },
                Err(error) => error,
            };
            let interval = if self.ignore(&error) {
                RESYNC_INTERVAL
            } else {
                self.set_error(&error);
                if error.is_refused_login() {
                    LOGIN_INTERVAL
                } else {
                    RECONNECT_INTERVAL
                }
            };
            sleep(interval).await;
        }
    }

    /// Hides the endpoint and returns true, if the failure is tolerated and it had no containers.
    fn ignore(&self, error: &Error) -> bool {
        let mut state = self.state.lock();
        state.is_ignored = self.tolerance.ignores(error) && state.containers.is_empty();
        if state.is_ignored {
            (state.is_loaded, state.error) = (false, None);
            self.changed.notify_one();
        }
        state.is_ignored
    }

    fn set_error(&self, error: &Error) {
        let message = match error {
            Error::Connect { .. } | Error::Invalid(_) => error.to_string(),
            Error::Rejected { message, .. } if message.contains(&self.endpoint.to_string()) => message.clone(),
            _ => format!("{}: {error}", self.endpoint),
        };
        let mut state = self.state.lock();
        if state.is_loaded && state.error.is_none() {
            let record = self.record(Severity::Warn, format!("container events are not recorded: {message}"));
            self.records.offer(record.field("event", "disconnect").finish());
        }
        if state.error.as_ref() != Some(&message) {
            (state.error, state.is_loaded, state.poll_notice) = (Some(message), true, None);
            state.samples.clear();
            self.changed.notify_one();
        }
    }

    /// Lists the containers. Those in `known` are inspected again only if their state differs.
    async fn list(&self, client: &Client, known: &ContainerMap, derives_events: bool) -> Result<(), Error> {
        let (containers, notice) = client.list(known, REQUEST_TIMEOUT).boxed().await?;
        // A run that has exited is no longer listed once the kubelet has started the next.
        let mut superseded = ContainerMap::new();
        if matches!(client.backend, Backend::Cri(_)) {
            for id in known.keys().filter(|id| !containers.contains_key(*id)) {
                let run = client.inspect(id).boxed().await.ok().flatten();
                superseded.extend(run.map(|run| (id.clone(), run)));
            }
        }
        let mut state = self.state.lock();
        if state.is_loaded && state.error.is_none() && state.containers == containers && state.list_notice == notice {
            return Ok(());
        }
        state.stopping.retain(|id| containers.contains_key(id));
        let before = state.replace(containers);
        if derives_events {
            let gone = before.keys().filter(|id| !state.containers.contains_key(*id));
            for id in gone.chain(state.containers.keys()) {
                let after = state.containers.get(id).or(superseded.get(id));
                let [before, after] = [before.get(id), after].map(|one| one.map(|one| &**one));
                let health = after.and_then(|after| Event::from_health(before, after));
                for event in Event::from_change(before, after).iter().chain(&health) {
                    self.emit(event, after, &state);
                }
            }
        }
        if state.error.take().is_some() {
            let record = self.record(Severity::Info, format!("connected to {}", self.endpoint));
            self.records.offer(record.field("event", "connect").finish());
        }
        (state.is_loaded, state.is_ignored, state.list_notice) = (true, false, notice);
        self.changed.notify_one();
        Ok(())
    }

    /// Returns only when the endpoint fails.
    async fn follow(&self, client: &Client) -> Result<(), Error> {
        let cause = match &client.backend {
            Backend::Daemon(daemon) => self.follow_events(client, daemon).await?,
            Backend::Cri(_) => return self.follow_runtime(client).await,
            Backend::Local(store) => self.follow_store(client, store.clone()).await?,
        };
        let notice = format!("{} is polled, so short runs may be missed: {cause}", self.endpoint);
        self.state.lock().poll_notice = Some(notice);
        self.changed.notify_one();
        loop {
            sleep(POLL_INTERVAL).await;
            self.list(client, &ContainerMap::new(), true).await?;
        }
    }

    /// Polls a runtime of Kubernetes. Returns only when it fails.
    async fn follow_runtime(&self, client: &Client) -> Result<(), Error> {
        self.list(client, &ContainerMap::new(), false).await?;
        loop {
            sleep(CRI_POLL_INTERVAL).await;
            let known = self.state.lock().containers.clone();
            self.list(client, &known, true).await?;
        }
    }

    /// Lists the containers after each change. Returns `Ok` with the reason why the store cannot be watched.
    async fn follow_store(&self, client: &Client, store: Store) -> Result<Error, Error> {
        let changes = blocking(move || Ok(store.watch()?)).await;
        // An inotify descriptor is polled and read like a pipe.
        let changes = changes.and_then(|fd| Ok(pipe::Receiver::from_owned_fd_unchecked(fd)?));
        self.list(client, &ContainerMap::new(), false).await?;
        let mut changes = match changes {
            Ok(changes) => changes,
            Err(error) => return Ok(error),
        };
        let mut discarded = vec![0; 64 << 10];
        loop {
            timeout(RESYNC_INTERVAL, changes.read(&mut discarded))
                .await
                .unwrap_or(Ok(0))?;
            self.list(client, &ContainerMap::new(), true).await?;
            sleep(EVENT_DELAY).await;
        }
    }

    /// Inspects the containers that events name. Returns `Ok` with the reason why the daemon sends no events.
    async fn follow_events(&self, client: &Client, daemon: &Daemon) -> Result<Error, Error> {
        // The daemon repeats the events since this time, so none is lost while the containers are listed.
        let now = self.clock.now().wall.0;
        let options = EventsOptions {
            since: Some(format!("{}.{:09}", now / 1_000_000_000, now % 1_000_000_000)),
            filters: Some([("type".to_owned(), vec!["container".to_owned()])].into()),
            until: None,
        };
        let mut messages = daemon.docker.events(Some(options)).boxed().fuse();
        self.list(client, &ContainerMap::new(), false).await?;
        let mut listed_at = Instant::now();
        loop {
            let Ok(mut next) = timeout(RESYNC_INTERVAL.saturating_sub(listed_at.elapsed()), messages.next()).await
            else {
                let known = self.state.lock().containers.clone();
                self.list(client, &known, false).await?;
                listed_at = Instant::now();
                continue;
            };
            let (mut events, deadline) = (Vec::new(), tokio::time::Instant::now() + EVENT_DELAY);
            let end = loop {
                match next {
                    Some(Ok(message)) => events.extend(Event::from_message(message)),
                    Some(Err(error)) => break Some(Error::from(error)),
                    None => break Some(Error::Protocol("the daemon closed the connection".to_owned())),
                }
                if events.len() == MAX_EVENT_BATCH {
                    break None;
                }
                match tokio::time::timeout_at(deadline, messages.next()).await {
                    Ok(message) => next = message,
                    Err(_) => break None,
                }
            };
            if !events.is_empty() {
                let failed = self.apply(client, &events).await;
                // The daemon's list has the state of a container that cannot be inspected.
                if !failed.is_empty() {
                    let mut known = self.state.lock().containers.clone();
                    known.retain(|id, _| !failed.contains(id));
                    self.list(client, &known, false).await?;
                }
            }
            match end {
                Some(error @ Error::Rejected { .. }) => return Ok(error),
                Some(error) => return Err(error),
                None => {}
            }
        }
    }

    /// Inspects the containers of some events and emits their records. Returns the IDs whose inspection failed.
    async fn apply(&self, client: &Client, events: &[Event]) -> Vec<String> {
        let ids: HashSet<&str> = events.iter().map(|event| event.id.as_str()).collect();
        let mut requests = Vec::new();
        for id in ids {
            let is_removed = events.iter().any(|event| event.id == id && event.kind == "remove");
            let inspection = async move { if is_removed { Ok(None) } else { client.inspect(id).await } };
            requests.push(async move { (id, timeout(INSPECT_TIMEOUT, inspection).await) }.boxed());
        }
        let results: Vec<_> = stream::iter(requests)
            .buffer_unordered(MAX_CONCURRENT_REQUESTS)
            .collect()
            .await;

        let mut state = self.state.lock();
        let (mut containers, mut health, mut failed) = (state.containers.clone(), Vec::new(), Vec::new());
        for (id, result) in results {
            match result {
                Ok(Ok(Some(container))) => {
                    let before = containers.insert(id.to_owned(), Arc::clone(&container));
                    health.extend(Event::from_health(before.as_deref(), &container));
                }
                Ok(Ok(None)) => drop(containers.remove(id)),
                Ok(Err(_)) | Err(_) => failed.push(id.to_owned()),
            }
        }
        state.replace(containers);
        let stopping = events.iter().filter(|event| event.is_stop_request());
        state.stopping.extend(stopping.map(|event| event.id.clone()));
        for event in events.iter().chain(&health) {
            self.emit(event, state.containers.get(&event.id).map(|one| &**one), &state);
            if matches!(event.kind, "start" | "remove") {
                state.stopping.remove(&event.id);
            }
        }
        self.changed.notify_one();
        failed
    }

    /// Returns the containers to sample now, or `None` while no pane shows any.
    fn due_samples(&self, request: &SampleRequest) -> Option<Vec<String>> {
        let is_live = request.expires.is_some_and(|expires| expires > Instant::now());
        let mut state = self.state.lock();
        let count = state.samples.len();
        state.samples.retain(|id, _| is_live && request.ids.contains(id));
        if state.samples.len() < count {
            self.changed.notify_one();
        }
        let is_due = |id: &&String| {
            state.containers.get(*id).is_some_and(|container| container.is_active())
                && state.samples.get(*id).is_none_or(|sample| {
                    // The first rate needs a second sample.
                    let lacks_rate = sample.cpu_time.is_some() && sample.usage.cpu.is_none();
                    lacks_rate || sample.taken_at.elapsed() >= SAMPLE_INTERVAL
                })
        };
        is_live.then(|| request.ids.iter().filter(is_due).cloned().collect())
    }

    async fn sample(&self, client: &Client) -> std::convert::Infallible {
        let mut requests = self.sampled.clone();
        loop {
            let due = self.due_samples(&requests.borrow_and_update());
            let Some(due) = due else {
                if requests.changed().await.is_err() {
                    std::future::pending::<!>().await;
                }
                continue;
            };
            let samples = due
                .into_iter()
                .map(|id| async move { (client.sample(id.clone()).await, id) });
            let mut samples = stream::iter(samples).buffer_unordered(MAX_CONCURRENT_SAMPLES);
            while let Some((sample, id)) = samples.next().await {
                let mut state = self.state.lock();
                if state.containers.get(&id).is_some_and(|container| container.is_active()) {
                    let sample = state
                        .samples
                        .get(&id)
                        .map_or(sample, |earlier| sample.with_rates(earlier));
                    state.samples.insert(id, sample);
                    self.changed.notify_one();
                }
            }
            sleep(SAMPLE_TICK).await;
        }
    }
}
