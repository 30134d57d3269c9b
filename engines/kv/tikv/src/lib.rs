//! An engine that attaches to a TiKV cluster, or to `qd kv serve`, over the PD and TiKV gRPC APIs.
//!
//! It stores nothing. Stores and regions come from PD, and CPU and memory use from each store's status address. PD does
//! not report Raft indexes, so the status has none.

mod keys;
mod picture;

use std::time::Duration;

use qd_core::{Context, Engine, Health, Schema, supervise::Request};
use qd_kv_view::{Answer, AskError, Backend, Command, NodeState, Picture, Reply, Writes};
use qd_kv_wire::dial::{Address, Dialer, SetupError};
use qd_kv_wire::tls::Tls;
use tokio::sync::mpsc;

const PACE: Duration = Duration::from_secs(1);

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

fn health(picture: &Picture) -> Health {
    match picture.nodes.iter().filter(|n| n.state != NodeState::Up).count() {
        0 => Health::healthy(),
        n if n == picture.nodes.len() => Health::failing("the cluster is unreachable".to_owned()),
        n => Health::degraded(format!("{n} of {} stores are not up", picture.nodes.len())),
    }
}

impl Engine for TikvEngine {
    type Config = Config;
    type Command = Command;
    type Reply = Reply;
    type Snapshot = Picture;
    type Error = SetupError;

    const KIND: &'static str = "kv";

    fn schema() -> Schema {
        qd_kv_view::schema()
    }

    async fn run(config: Config, mut cx: Context<Self>) -> Result<(), SetupError> {
        let name = Address::parse(config.endpoints.first().ok_or(SetupError::NoEndpoint)?)?.to_string();
        let mut probe = picture::Probe::new(config.endpoints, Dialer::new(&config.tls)?);
        let (out, mut looks) = mpsc::channel(1);
        cx.spawn(async move {
            while out.send(probe.look().await).await.is_ok() {
                tokio::time::sleep(PACE).await;
            }
        });
        let mut last = Picture {
            backend: Backend::TiKv,
            name,
            writes: config.writes,
            cannot: picture::cannot(),
            ..Picture::default()
        };
        let mut client = None;
        loop {
            let mut next = Picture {
                timeline: Default::default(),
                ..last.clone()
            };
            tokio::select! {
                request = cx.next() => match request {
                    None => return Ok(()),
                    Some(Request { command: Command::AllowWrites(writes), reply }) => {
                        next.writes = writes;
                        let said = if writes == Writes::On { "writes are enabled in this pane" } else { "this pane is read-only" };
                        reply.send(Ok(Answer::Done(said.to_owned())));
                    }
                    Some(Request { command, reply }) => {
                        match (command.verb().and_then(|v| last.refuses(v)), client.clone()) {
                            (Some(why), _) => reply.send(Err(AskError::Refused(why))),
                            (None, None) => reply.send(Err(AskError::Unavailable("PD is not responding".to_owned()))),
                            (None, Some(client)) => {
                                cx.spawn(async move { reply.send(keys::answer(&client, command).await) });
                            }
                        }
                        continue;
                    }
                },
                Some(look) = looks.recv() => client = picture::update(&mut next, look),
            }
            next.at = cx.now().wall;
            for event in next.follow(&last) {
                cx.records().offer(event.record(cx.source(), cx.now()));
            }
            cx.set_health(health(&next));
            cx.publish(next.clone());
            last = next;
        }
    }
}
