//! An engine that attaches to a TiKV cluster, or to `qd kv serve`, over the PD and TiKV gRPC APIs.
//!
//! It stores nothing. Stores and regions come from PD, and CPU and memory use from each store's status address. PD does
//! not report Raft indexes, so the status has none.

mod keys;
mod own_nodes;
mod proto;
mod reserve;
mod status;

use std::sync::Arc;

use futures::future::BoxFuture;
use qd_core::{Context, Engine, Schema, WatchCell, supervise::Request};
use qd_kv_view::{Answer, Backend, ClusterStatus, Command, CommandError, Node, Observations, Reply, Writes};
use qd_kv_wire::dial::{Address, Dialer, SetupError};
use qd_kv_wire::tls::Tls;
use tokio::sync::{Notify, mpsc};

/// Connection settings.
#[derive(Debug, Clone, Default)]
pub struct Config {
    /// Endpoints of PD, as `host:port` or as URLs.
    pub endpoints: Vec<String>,
    /// Certificates for TLS.
    pub tls: Tls,
    /// Whether writes are enabled initially.
    pub writes: Writes,
}

/// The engine.
#[derive(Debug)]
pub struct TikvEngine;

impl Engine for TikvEngine {
    type Config = Config;
    type Command = Command;
    type Reply = Reply;
    type Snapshot = ClusterStatus;
    type Error = SetupError;

    const KIND: &'static str = "kv";

    fn schema() -> Schema {
        qd_kv_view::schema()
    }

    async fn run(config: Config, cx: Context<Self>) -> Result<(), SetupError> {
        Self::run_observed(config, WatchCell::new(Observations::default()), cx).await
    }
}

/// Returns the node that a command stops or brings back.
fn controlled_node(command: &Command, status: &ClusterStatus) -> Option<Node> {
    match command {
        Command::Act(action) if own_nodes::VERBS.contains(&action.verb()) => status.node(action.node()?).cloned(),
        _ => None,
    }
}

impl TikvEngine {
    /// Runs the engine for `Supervisor::start_with`. `seen` receives the observations just before each status.
    pub fn run_observed(
        config: Config,
        seen: WatchCell<Observations>,
        cx: Context<Self>,
    ) -> BoxFuture<'static, Result<(), SetupError>> {
        Box::pin(Self::serve(config, seen, cx))
    }

    async fn serve(config: Config, seen: WatchCell<Observations>, mut cx: Context<Self>) -> Result<(), SetupError> {
        let name = Address::parse(config.endpoints.first().ok_or(SetupError::NoEndpoint)?)?.to_string();
        let dialer = Dialer::new(&config.tls)?;
        let mut probe = status::Probe::new(config.endpoints, dialer.clone());
        let (out, mut polls) = mpsc::channel(1);
        let regions_changed = Arc::new(Notify::new());
        let changed = Arc::clone(&regions_changed);
        cx.spawn(async move {
            while out.send(probe.poll().await).await.is_ok() {
                if tokio::time::timeout(probe.interval(), changed.notified()).await.is_ok() {
                    probe.expire_regions();
                }
            }
        });
        let mut last = ClusterStatus {
            backend: Backend::TiKv,
            name,
            writes: config.writes,
            cannot: status::cannot(),
            ..ClusterStatus::default()
        };
        let mut client = None;
        loop {
            let mut next = ClusterStatus {
                timeline: Default::default(),
                ..last.clone()
            };
            tokio::select! {
                request = cx.next() => match request {
                    None => return Ok(()),
                    Some(Request { command: Command::AllowWrites(writes), reply }) => {
                        next.writes = writes;
                        let message = if writes == Writes::On { "writes are enabled in this pane" } else { "this pane is read-only" };
                        reply.send(Ok(Answer::Done(message.to_owned())));
                    }
                    Some(Request { command, reply }) => {
                        match (command.verb().and_then(|v| last.refuses(v)), client.clone()) {
                            (Some(why), _) => reply.send(Err(CommandError::Refused(why))),
                            (None, None) => reply.send(Err(CommandError::Unavailable("PD is not responding".to_owned()))),
                            (None, Some(client)) => {
                                let changed = matches!(command, Command::Act(_)).then(|| Arc::clone(&regions_changed));
                                let node = controlled_node(&command, &last);
                                let dialer = dialer.clone();
                                cx.spawn(async move {
                                    reply.send(match (command, node) {
                                        (Command::Act(action), Some(node)) => own_nodes::act(&client, &dialer, &action, &node).await,
                                        (command, _) => keys::answer(&client, command).await,
                                    });
                                    if let Some(changed) = changed {
                                        changed.notify_one();
                                    }
                                });
                            }
                        }
                        continue;
                    }
                },
                Some(poll) = polls.recv() => client = status::update(&mut next, &seen, poll),
            }
            next.at = cx.now().wall;
            for event in next.follow(&last) {
                cx.records().offer(event.record(cx.source(), cx.now()));
            }
            cx.set_health(next.verdict(&seen.load()).health());
            cx.publish(next.clone());
            last = next;
        }
    }
}
