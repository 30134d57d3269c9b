//! The engine: one watched table and the events of its namespace.

use std::{convert::Infallible, sync::Arc, time::Duration};

use qd_core::{Context, Engine, Health, Instant, Schema, Timestamp, supervise::Request};
use qd_kube_client::{
    Client, ClientConfig, ClusterId, Error as ClientError, ListQuery, Watch, WatchEvent, percent_encode,
};
use tokio::{task::JoinSet, time};

use crate::{
    Catalog, Error, Event, ObjectRef, Operation, Reply, Resource, Table, actions, discovery,
    events::{self, EventTracker},
    helm::ReleaseIndex,
    metrics::UsagePoller,
    scope::Scope,
    snapshot::{Outage, Snapshot},
    table::RawRow,
    target::Target,
    usage::Sample,
};

/// The least time between two snapshots that only change rows.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(500);
const DISCOVERY_RETRY: Duration = Duration::from_secs(15);

/// Lists `target` once.
pub async fn fetch_table(client: &Client, target: &Target) -> Result<Table, Error> {
    let resource = match target.resolve(&Catalog::default()) {
        Ok(known) => known,
        Err(_) => discovery::discover(client).await?.resolve(&target.resource)?,
    };
    let mut target = target.clone();
    target.pin_scope(client);
    let mut list = client.list(&target.query(&resource, true)).await?;
    if resource.is_helm_release() {
        list = ReleaseIndex::from_secrets(list).latest();
    }
    Ok(target.table(client, resource, list))
}

/// The configuration of a [`KubeEngine`].
#[derive(Debug, Clone, Default)]
pub struct KubeConfig {
    /// The cluster. Its context is pinned when it is first resolved.
    pub client: ClientConfig,
    /// The objects to show first.
    pub target: Target,
    /// Refuses every change, and every use of kubectl on an object.
    pub read_only: bool,
}

/// A command of a [`KubeEngine`]. Its effect on the snapshot is published before its reply.
#[derive(Debug, Clone)]
pub enum Command {
    /// Shows other objects of the same context.
    Show(Target),
    /// Switches to a context, and shows the same kind in that context's namespace.
    UseContext(String),
    /// Reads the kubeconfig again and reconnects to the pinned context. If that now names another cluster, the rows
    /// are dropped and the reply is [`Reply::Changed`].
    Reconnect,
    /// Refreshes the catalog.
    Discover,
    /// Returns the [`Reply::CommandLine`] of a harmless kubectl request, which lets a credential plugin prompt.
    Login,
    /// Operates on an object. Refused if the object was listed in another context.
    Run(ObjectRef, Operation),
}

/// The viewer of one cluster at a time. Events that occur while it runs become its records.
#[derive(Debug)]
pub struct KubeEngine;

impl Engine for KubeEngine {
    type Config = KubeConfig;
    type Command = Command;
    type Reply = Result<Reply, Error>;
    type Snapshot = Snapshot;
    type Error = Infallible;
    const KIND: &'static str = "kube";

    fn schema() -> Schema {
        events::record_schema()
    }

    async fn run(config: KubeConfig, mut cx: Context<Self>) -> Result<(), Infallible> {
        let mut viewer = Viewer {
            config,
            ..Viewer::default()
        };
        viewer.snapshot.target = viewer.config.target.clone();
        viewer.connect(cx.now().wall).await;
        let (mut is_dirty, mut publish_at) = (true, time::Instant::now());
        let mut recover_at = None::<time::Instant>;
        loop {
            tokio::select! {
                request = cx.next() => {
                    let Some(request) = request else { return Ok(()) };
                    viewer.handle(request, &mut cx).await;
                }
                change = next(&mut viewer.rows) => {
                    viewer.update_table(change, cx.now().wall);
                    is_dirty = true;
                }
                change = next(&mut viewer.events) => is_dirty |= viewer.record_events(change, &cx),
                sample = viewer.usage.next(viewer.client.as_ref(), &viewer.snapshot) => {
                    viewer.update_usage(sample);
                    is_dirty = true;
                }
                Some(Ok(result)) = viewer.discovery.join_next() => {
                    viewer.update_catalog(result, cx.now().wall);
                    is_dirty = true;
                }
                () = time::sleep_until(publish_at), if is_dirty => {
                    recover_at = viewer.recover(cx.now().wall).map(|wait| time::Instant::now() + wait);
                    viewer.publish(&cx);
                    (is_dirty, publish_at) = (false, time::Instant::now() + PUBLISH_INTERVAL);
                }
                () = time::sleep_until(recover_at.unwrap_or(publish_at)), if recover_at.is_some() => {
                    (is_dirty, recover_at) = (true, None);
                }
            }
        }
    }
}

async fn next<T>(watch: &mut Option<Watch<T>>) -> WatchEvent<T> {
    match watch {
        Some(watch) => watch.next().await,
        None => std::future::pending().await,
    }
}

#[derive(Default)]
struct Viewer {
    config: KubeConfig,
    snapshot: Snapshot,
    client: Option<Client>,
    /// The cluster of the last client, which a failed reconnect leaves set.
    cluster: Option<ClusterId>,
    /// The kind that `rows` watches.
    resource: Option<Arc<Resource>>,
    rows: Option<Watch<RawRow>>,
    /// The revisions behind the rows, if those are Helm's releases.
    releases: ReleaseIndex,
    usage: UsagePoller,
    events: Option<Watch<Event>>,
    /// The scope of `tracker`; `None` after a change of context.
    event_scope: Option<Scope>,
    tracker: EventTracker,
    /// At most one running discovery.
    discovery: JoinSet<Result<Catalog, ClientError>>,
}

impl Viewer {
    async fn handle(&mut self, request: Request<Command, Result<Reply, Error>>, cx: &mut Context<KubeEngine>) {
        let (Request { command, reply }, now) = (request, cx.now().wall);
        match command {
            Command::Show(target) => {
                (self.snapshot.target, self.snapshot.table) = (target, None);
                self.usage = UsagePoller::default();
                if self.client.is_some() && self.watch().is_err() {
                    // The kind may have been defined since the last discovery.
                    self.discover(Duration::ZERO);
                }
            }
            Command::UseContext(context) => {
                let target = Target {
                    resource: self.snapshot.target.resource.clone(),
                    ..Target::default()
                };
                (self.config.client.context, self.event_scope) = (Some(context), None);
                self.cluster = None;
                self.snapshot = Snapshot {
                    target,
                    ..Snapshot::default()
                };
                self.connect(now).await;
            }
            Command::Reconnect => {
                let old = self.cluster;
                self.connect(now).await;
                if let Some(client) = self.client.as_ref().filter(|_| old.is_some() && old != self.cluster) {
                    self.publish(cx);
                    let (context, server) = (client.context(), client.server());
                    let notice = format!("context {context} now names another cluster: {server}");
                    return reply.send(Ok(Reply::Changed(notice)));
                }
            }
            Command::Discover => self.discover(Duration::ZERO),
            Command::Login => {
                return reply.send(
                    self.client()
                        .and_then(|client| actions::kubectl(&client, "", &["auth", "whoami"])),
                );
            }
            Command::Run(object, operation) => {
                let (client, catalog) = (self.authorize(&object, &operation), Arc::clone(&self.snapshot.catalog));
                return cx.spawn(async move {
                    reply.send(async { actions::run(&client?, &catalog, &object, operation).await }.await);
                });
            }
        }
        self.publish(cx);
        reply.send(Ok(Reply::Done));
    }

    fn publish(&self, cx: &Context<KubeEngine>) {
        let outage = self.snapshot.outage.as_ref();
        cx.set_health(outage.map_or_else(Health::healthy, |outage| Health::failing(outage.error.to_string())));
        cx.publish(self.snapshot.clone());
    }

    /// Updates the health of pods that have stopped crashing. Returns the time until the next one may have.
    fn recover(&mut self, now: Timestamp) -> Option<Duration> {
        let table = self.snapshot.table.as_mut()?;
        if table.next_recovery()? <= now {
            Arc::make_mut(table).recover(now);
        }
        table.next_recovery().map(|time| time.since(now))
    }

    fn client(&self) -> Result<Client, Error> {
        self.client
            .clone()
            .ok_or_else(|| Error::Unavailable("the kubeconfig is not loaded".to_owned()))
    }

    fn authorize(&self, object: &ObjectRef, operation: &Operation) -> Result<Client, Error> {
        let client = self.client()?;
        if self.config.read_only && !operation.is_read_only() {
            Err(Error::ReadOnly)
        } else if object.context != client.context() {
            Err(Error::Unavailable(format!(
                "refused: {} belongs to context {}",
                object.label(),
                object.context
            )))
        } else {
            Ok(client)
        }
    }

    async fn connect(&mut self, now: Timestamp) {
        (self.client, self.rows, self.events, self.discovery) = (None, None, None, JoinSet::new());
        self.usage = UsagePoller::default();
        let config = self.config.client.clone();
        let contexts = tokio::task::spawn_blocking(move || config.contexts()).await;
        self.snapshot.contexts = contexts.ok().and_then(Result::ok).unwrap_or_default();
        match Client::connect(&self.config.client).await {
            Ok(client) => {
                let cluster = client.cluster().id;
                if self.cluster.replace(cluster) != Some(cluster) {
                    (self.snapshot.table, self.snapshot.catalog, self.event_scope) = (None, Arc::default(), None);
                }
                self.config.client.context = Some(client.context().to_owned());
                self.client = Some(client);
                // A kind that is not known yet is watched after discovery.
                let _unknown = self.watch();
                self.discover(Duration::ZERO);
            }
            Err(error) => self.fail(error.into(), now, None),
        }
        self.snapshot.context.clone_from(&self.config.client.context);
    }

    fn discover(&mut self, delay: Duration) {
        let Some(client) = self.client.clone() else { return };
        self.discovery = JoinSet::new();
        self.discovery.spawn(async move {
            time::sleep(delay).await;
            let catalog = discovery::discover(&client).await?;
            Ok(Catalog {
                namespaces: list_namespaces(&client).await,
                ..catalog
            })
        });
    }

    /// Starts to watch the target, and its events unless they are watched already.
    fn watch(&mut self) -> Result<(), Error> {
        let (client, snapshot) = (self.client()?, &mut self.snapshot);
        snapshot.target.pin_scope(&client);
        let scope = &snapshot.target.scope;
        if self.event_scope.as_ref() != Some(scope) {
            (self.events, self.event_scope, self.tracker) = (None, Some(scope.clone()), EventTracker::default());
        }
        if self.events.is_none() {
            let path = match scope.name() {
                "" => "/api/v1/events".to_owned(),
                namespace => format!("/api/v1/namespaces/{}/events", percent_encode(namespace)),
            };
            (self.events, snapshot.lacks_events) = (Some(client.watch(ListQuery::new(path))), false);
        }
        // Rows that are kept across a reconnect stay stale until they are replaced.
        snapshot.outage.take_if(|_| snapshot.table.is_none());
        self.rows = None;
        let resource = snapshot.target.resolve(&snapshot.catalog)?;
        self.rows = Some(client.watch(snapshot.target.query(&resource, true)));
        self.resource = Some(resource);
        Ok(())
    }

    fn fail(&mut self, error: Error, now: Timestamp, retry_in: Option<Duration>) {
        let since = self.snapshot.outage.as_ref().map_or(now, |outage| outage.since);
        self.snapshot.outage = Some(Outage {
            error,
            since,
            retry_at: retry_in.map(|delay| now.after(delay)),
        });
    }

    fn update_catalog(&mut self, result: Result<Catalog, ClientError>, now: Timestamp) {
        match result {
            Ok(catalog) => {
                self.snapshot.catalog = Arc::new(catalog);
                if self.rows.is_none()
                    && let Err(error) = self.watch()
                {
                    self.fail(error, now, None);
                }
            }
            Err(error) if self.rows.is_none() => {
                self.fail(error.into(), now, Some(DISCOVERY_RETRY));
                self.discover(DISCOVERY_RETRY);
            }
            // Opening a picker tries again.
            Err(_) => {}
        }
    }

    fn update_table(&mut self, change: WatchEvent<RawRow>, now: Timestamp) {
        let (Some(client), Some(resource), snapshot) = (&self.client, &self.resource, &mut self.snapshot) else {
            return;
        };
        let change = if resource.is_helm_release() {
            self.releases.observe(change)
        } else {
            change
        };
        match (change, &mut snapshot.table) {
            (WatchEvent::Replaced(list), table) => {
                let mut new = snapshot.target.table(client, Arc::clone(resource), list);
                new.expect_usage(table.as_deref());
                *table = Some(Arc::new(new));
                snapshot.outage = None;
            }
            (WatchEvent::Applied(row), Some(table)) => Arc::make_mut(table).apply(&row, false),
            (WatchEvent::Deleted(row), Some(table)) => Arc::make_mut(table).apply(&row, true),
            (WatchEvent::Failed { error, retry_in }, _) => self.fail(error.into(), now, Some(retry_in)),
            (_, None) => {}
        }
    }

    fn update_usage(&mut self, sample: Result<Sample, ClientError>) {
        if let Some(table) = &mut self.snapshot.table {
            Arc::make_mut(table).set_usage(sample);
        }
    }

    /// Returns whether the snapshot changed.
    fn record_events(&mut self, change: WatchEvent<Event>, cx: &Context<KubeEngine>) -> bool {
        if matches!(
            change,
            WatchEvent::Failed {
                error: ClientError::Forbidden(_),
                ..
            }
        ) && !self.tracker.has_listed()
        {
            (self.events, self.snapshot.lacks_events) = (None, true);
            return true;
        }
        let (is_live, now) = (matches!(change, WatchEvent::Applied(_)), cx.now());
        let (records, context) = (cx.records(), self.snapshot.context.as_deref().unwrap_or_default());
        for event in self.tracker.observe(change) {
            // An event's own time has only seconds, so it is used only for those that were missed.
            let wall = event
                .time()
                .filter(|_| !is_live)
                .map_or(now.wall, |time| time.min(now.wall));
            records.offer(event.to_record(context, cx.source(), Instant { wall, ..now }));
        }
        false
    }
}

async fn list_namespaces(client: &Client) -> Option<Vec<String>> {
    let query = ListQuery {
        table: true,
        ..ListQuery::new("/api/v1/namespaces")
    };
    let rows = client.list::<RawRow>(&query).await.ok()?.items;
    Some(rows.into_iter().map(|row| row.object.metadata.name).collect())
}
