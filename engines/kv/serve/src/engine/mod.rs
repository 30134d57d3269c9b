//! The cluster as an engine of the session: it publishes its picture, and does what a pane asks of it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use qd_core::supervise::{Context, Engine, Health, Request};
use qd_core::{Schema, Severity};
use qd_kv::{Cluster, HomeError, Settings, StartError, cluster_number};
use qd_kv_view::{Answer, AskError, Command, Event, EventKind, Picture, Reply, Writes};
use tokio::time::MissedTickBehavior;

use crate::{Listen, ListenError, Server};

mod answer;
mod changes;
mod picture;

/// How often the cluster is looked at.
const PACE: Duration = Duration::from_millis(250);

/// What the engine is started with.
#[derive(Debug, Clone)]
pub struct EngineConfig {
    /// Where the nodes keep everything.
    pub data: PathBuf,
    /// How many nodes.
    pub nodes: u64,
    /// Where clients come. If somebody has the address, the system chooses one.
    pub listen: String,
}

/// Why the engine ends.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// The directory.
    #[error(transparent)]
    Home(#[from] HomeError),
    /// A node.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The address.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The runtime ended what it should have done.
    #[error("the cluster could not be started: {0}")]
    Cut(String),
}

/// The embedded cluster's engine.
#[derive(Debug)]
pub struct KvEngine;

async fn listen(cluster: &Cluster, address: &str) -> Result<(Server, Option<String>), ListenError> {
    let at = |address: &str| Listen {
        address: address.to_owned(),
        ..Listen::default()
    };
    match Server::start(cluster.clone(), at(address)).await {
        Ok(server) => Ok((server, None)),
        // Another session has it, most of the time.
        Err(_) => {
            let server = Server::start(cluster.clone(), at("127.0.0.1:0")).await?;
            let said = format!("{address} is taken, so clients come to {}", server.address());
            Ok((server, Some(said)))
        }
    }
}

fn health(picture: &Picture) -> Health {
    let down = picture.nodes.iter().filter(|n| !n.state.votes()).count();
    let idle = picture.regions.iter().filter(|r| r.leader.is_none()).count();
    match (idle, down) {
        (0, 0) => Health::healthy(),
        (0, n) => Health::degraded(format!("{n} of {} nodes are not up", picture.nodes.len())),
        (n, _) => Health::failing(format!("{n} regions have no leader")),
    }
}

impl Engine for KvEngine {
    type Config = EngineConfig;
    type Command = Command;
    type Reply = Reply;
    type Snapshot = Picture;
    type Error = EngineError;
    const KIND: &'static str = "kv";

    fn schema() -> Schema {
        qd_kv_view::schema()
    }

    async fn run(config: EngineConfig, mut cx: Context<Self>) -> Result<(), EngineError> {
        let started = tokio::task::spawn_blocking(move || -> Result<_, EngineError> {
            let number = cluster_number(&config.data, None)?;
            let cluster = Cluster::start(Settings::local(config.data.clone(), number, config.nodes))?;
            Ok((cluster, config.listen))
        });
        let (cluster, address) = started.await.map_err(|e| EngineError::Cut(e.to_string()))??;
        let (server, said) = listen(&cluster, &address).await?;
        let server = Arc::new(server);
        changes::publish(&cluster, &cx);
        let mut looks = picture::Looks::new(cluster.clone(), Arc::clone(&server));
        let (mut last, mut writes) = (Picture::default(), Writes::On);
        let mut own: Vec<Event> = Vec::new();
        if let Some(text) = said {
            own.push(event(&cx, Severity::Warn, text));
        }
        let mut pace = tokio::time::interval(PACE);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        cx.running();
        loop {
            tokio::select! {
                request = cx.next() => match request {
                    None => break,
                    Some(Request { command: Command::AllowWrites(w), reply }) => {
                        writes = w;
                        let said = if w == Writes::On { "this pane writes" } else { "this pane only looks" };
                        reply.send(Ok(Answer::Done(said.to_owned())));
                        pace.reset_immediately();
                    }
                    Some(Request { command, reply }) => {
                        let refused = match &command {
                            Command::Act(action) => last.refusal(action),
                            other => other.verb().and_then(|v| last.refuses(v)),
                        };
                        if let Some(why) = refused {
                            reply.send(Err(AskError::Refused(why)));
                            continue;
                        }
                        if let Command::Act(action) = &command {
                            own.push(event(&cx, Severity::Info, action.verb().words().to_owned()));
                        }
                        let asked = answer::Asked {
                            cluster: cluster.clone(),
                            server: Arc::clone(&server),
                            clock: cx.clock(),
                        };
                        // It takes as long as the cluster does, and the picture goes on meanwhile.
                        cx.spawn(async move { reply.send(asked.answer(command).await) });
                        pace.reset_after(Duration::from_millis(30));
                    }
                },
                _ = pace.tick() => {
                    let mut next = looks.look(cx.now().wall).await;
                    next.writes = writes;
                    for e in own.drain(..) {
                        next.timeline.push(e);
                    }
                    let at = next.at;
                    for e in next.follow(&last) {
                        cx.records().offer(e.record(cx.source(), cx.now()));
                    }
                    // Nobody is woken for what is the same but for its time.
                    next.at = last.at;
                    if next != last {
                        next.at = at;
                        cx.set_health(health(&next));
                        last = next.clone();
                        cx.publish(next);
                    }
                }
            }
        }
        drop(looks);
        drop(server);
        let stopped = tokio::task::spawn_blocking(move || {
            for node in cluster.settings().members.clone() {
                let _ = cluster.stop_member(node);
            }
        });
        stopped.await.map_err(|e| EngineError::Cut(e.to_string()))
    }
}

fn event(cx: &Context<KvEngine>, severity: Severity, text: String) -> Event {
    Event {
        at: cx.now().wall,
        kind: EventKind::Action,
        severity,
        node: None,
        region: None,
        text,
    }
}
