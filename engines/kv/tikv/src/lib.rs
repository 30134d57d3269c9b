//! An engine that is attached to a TiKV cluster, or to `qd kv serve`, by PD's and TiKV's gRPC.
//!
//! It keeps nothing of its own. Stores and regions are as PD knows them; processor time and memory come from each store's
//! status address. PD does not tell Raft's indexes, so the picture has none.

mod keys;
mod picture;

use std::time::Duration;

use qd_core::{Context, Engine, Health, Schema, supervise::Request};
use qd_kv_view::{Answer, AskError, Backend, Command, NodeState, Picture, Reply, Writes};
use qd_kv_wire::dial::{Address, Dialer, SetupError};
use qd_kv_wire::tls::Tls;
use tokio::sync::mpsc;

/// The pause between two looks at the cluster.
const PACE: Duration = Duration::from_secs(1);

/// What to attach to.
#[derive(Debug, Clone, Default)]
pub struct Config {
    /// Endpoints of PD, as `host:port` or as URLs.
    pub endpoints: Vec<String>,
    /// How both ends know each other.
    pub tls: Tls,
    /// Whether it may write from the beginning.
    pub writes: Writes,
}

/// The engine.
#[derive(Debug)]
pub struct TikvEngine;

fn health(picture: &Picture) -> Health {
    match picture.nodes.iter().filter(|n| n.state != NodeState::Up).count() {
        0 => Health::healthy(),
        n if n == picture.nodes.len() => Health::failing("the cluster does not answer".to_owned()),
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
                        let said = if writes == Writes::On { "may write" } else { "only looks" };
                        reply.send(Ok(Answer::Done(format!("this pane {said}"))));
                    }
                    Some(Request { command, reply }) => {
                        match (command.verb().and_then(|v| last.refuses(v)), client.clone()) {
                            (Some(why), _) => reply.send(Err(AskError::Refused(why))),
                            (None, None) => reply.send(Err(AskError::Unavailable("PD does not answer".to_owned()))),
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
