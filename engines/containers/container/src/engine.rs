//! The engine that follows the selected endpoints for a pane.

use std::{
    collections::HashSet,
    convert::Infallible,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{FutureExt, StreamExt, stream};
use qd_core::{Context, Engine, Health, Schema, filter::FieldType, supervise::Request};
use tokio::sync::{Notify, watch};

use crate::{
    Client, Container, ContainerRow, Error, Operation,
    client::{MAX_CONCURRENT_REQUESTS, blocking, sort_rows},
    discovery,
    watcher::{SampleRequest, Watcher},
};

const PUBLISH_INTERVAL: Duration = Duration::from_millis(100);
/// The interval of the search for sockets, which finds a daemon that was started after the pane.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(3);
const SAMPLE_LEASE: Duration = Duration::from_secs(6);

/// The containers of all endpoints.
#[derive(Debug, Clone, Default)]
pub struct Snapshot {
    /// The containers, ordered by name.
    pub rows: Vec<ContainerRow>,
    /// The endpoints that respond.
    pub connected: Vec<crate::Endpoint>,
    /// Invalid settings and unreachable endpoints, with advice.
    pub errors: Vec<String>,
    /// Limits that were reached, and advice about daemons that have no socket.
    pub notices: Vec<String>,
    /// Whether every endpoint has responded or failed.
    pub is_loaded: bool,
}

/// A request to the [`ContainerEngine`].
#[derive(Debug)]
pub enum Command {
    /// Samples the usage of the containers with these IDs, and of no others. It ends after 6 s unless it is repeated.
    Sample(HashSet<String>),
    /// Applies an operation to each container.
    Perform(Operation, Vec<Arc<Container>>),
    /// Builds the command that creates a similar container, with secrets redacted.
    RunCommand(Arc<Container>),
}

/// The response to a [`Command`].
#[derive(Debug)]
pub enum Reply {
    /// The name and the error of each container for which the command failed.
    Done(Vec<(String, Error)>),
    /// The result of [`Command::RunCommand`].
    RunCommand(Result<String, Error>),
}

/// Follows the endpoints that a setting selects, as for [`ClientSet::connect`](crate::ClientSet::connect).
///
/// Lifecycle events become records. A lost endpoint keeps its rows, marked as stale, until it responds again.
#[derive(Debug)]
pub struct ContainerEngine;

impl Engine for ContainerEngine {
    type Config = Option<String>;
    type Command = Command;
    type Reply = Reply;
    type Snapshot = Snapshot;
    type Error = Infallible;

    const KIND: &'static str = "container";

    fn schema() -> Schema {
        Schema::records()
            .with("event", FieldType::Keyword, "start, exit, oom, unhealthy, remove, …")
            .with("container", FieldType::Keyword, "the container's name")
            .with("container_id", FieldType::Keyword, "the container's ID")
            .with("image", FieldType::Keyword, "the container's image")
            .with("project", FieldType::Keyword, "the Compose project")
            .with("exit_code", FieldType::Number, "the exit code")
    }

    async fn run(setting: Option<String>, mut cx: Context<Self>) -> Result<(), Infallible> {
        let (changed, (sampled, _)) = (Arc::new(Notify::new()), watch::channel(SampleRequest::default()));
        let (mut watchers, mut base) = (Vec::<Arc<Watcher>>::new(), Snapshot::default());
        let mut discovery = tokio::time::interval(DISCOVERY_INTERVAL);
        discovery.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut is_settled, mut is_dirty, mut next_publish) = (false, false, tokio::time::Instant::now());
        loop {
            tokio::select! {
                request = cx.next() => match request {
                    Some(request) => handle(request, &sampled, &cx),
                    None => return Ok(()),
                },
                _ = discovery.tick(), if !is_settled => {
                    let setting = setting.clone();
                    let result = blocking(move || discovery::select(setting.as_deref())).await;
                    let errors = Vec::from_iter(result.as_ref().err().map(Error::to_string));
                    let selection = result.unwrap_or_default();
                    // A later change of the Docker context must not add its daemon to the discovered ones.
                    if selection.is_explicit && !watchers.is_empty() {
                        continue;
                    }
                    is_settled = selection.is_explicit;
                    is_dirty |= !base.is_loaded || (&base.errors, &base.notices) != (&errors, &selection.notices);
                    (base.errors, base.notices, base.is_loaded) = (errors, selection.notices.clone(), true);
                    for endpoint in &selection.endpoints {
                        if watchers.iter().all(|watcher| watcher.endpoint != *endpoint) {
                            let (tolerance, changed) = (selection.tolerance(endpoint), Arc::clone(&changed));
                            let watcher = Watcher::new(endpoint.clone(), tolerance, &cx, changed, sampled.subscribe());
                            let watcher = Arc::new(watcher);
                            cx.spawn(Arc::clone(&watcher).run());
                            watchers.push(watcher);
                        }
                    }
                }
                () = changed.notified(), if !is_dirty => is_dirty = true,
                () = tokio::time::sleep_until(next_publish), if is_dirty => {
                    (is_dirty, next_publish) = (false, tokio::time::Instant::now() + PUBLISH_INTERVAL);
                    let mut snapshot = base.clone();
                    watchers.iter().for_each(|watcher| watcher.add_to(&mut snapshot));
                    sort_rows(&mut snapshot.rows);
                    cx.set_health(snapshot.errors.first().map_or_else(Health::healthy, Health::degraded));
                    cx.publish(snapshot);
                }
            }
        }
    }
}

fn handle(request: Request<Command, Reply>, sampled: &watch::Sender<SampleRequest>, cx: &Context<ContainerEngine>) {
    let reply = request.reply;
    match request.command {
        Command::Sample(ids) => {
            let expires = Some(Instant::now() + SAMPLE_LEASE);
            sampled.send_replace(SampleRequest { ids, expires });
            reply.send(Reply::Done(Vec::new()));
        }
        Command::Perform(operation, containers) => cx.spawn(async move {
            let requests = Vec::from_iter(
                containers
                    .into_iter()
                    .map(|one| perform(one, operation.clone()).boxed()),
            );
            let results = stream::iter(requests).buffer_unordered(MAX_CONCURRENT_REQUESTS);
            let failures: Vec<_> = results.collect().await;
            reply.send(Reply::Done(failures.into_iter().flatten().collect()));
        }),
        Command::RunCommand(container) => cx.spawn(async move {
            let request = async {
                Client::connect(&container.endpoint)
                    .await?
                    .run_command(&container, false)
                    .await
            };
            reply.send(Reply::RunCommand(request.await));
        }),
    }
}

async fn perform(container: Arc<Container>, operation: Operation) -> Option<(String, Error)> {
    let request = async {
        Client::connect(&container.endpoint)
            .await?
            .perform(&container, &operation)
            .await
    };
    request.await.err().map(|error| (container.name.clone(), error))
}
