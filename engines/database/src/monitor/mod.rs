//! The engine behind an attached pane, which samples one server each second over one connection.
//!
//! A thread does everything that can block (`backend`), itself or through the root helper's worker. The engine's task
//! publishes that thread's snapshots (`publisher`), and so can also publish that none has arrived.

mod backend;
mod publisher;
mod request;
mod sampler;
#[cfg(test)]
mod tests;
mod verdicts;
mod views;
mod worker;

use std::{
    io,
    sync::{Arc, mpsc},
    time::Duration,
};

use parking_lot::Mutex;
use qd_core::{Context, Engine, Schema, WatchCell};
use tokio::time::{Instant, sleep_until};

pub use self::{
    backend::needs_root,
    request::{Command, Reply, View},
    sampler::is_login_error,
    verdicts::VerdictChange,
    worker::serve_root_worker,
};
use self::{
    backend::{Backend, Input},
    publisher::Publisher,
};
use crate::{
    DatabaseError, Result,
    connection::Target,
    control::{EndReport, EndRequest},
    history::{Entry, History, ServerName},
    model::{Session, Snapshot},
};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Without a sample for this long, the last one is withdrawn. Ending a session takes up to three seconds.
const STALL_TIMEOUT: Duration = Duration::from_secs(4);
const MAX_QUEUED_SNAPSHOTS: usize = 4;

/// The receiver of a monitor's results. Its methods must not block.
pub trait Observer: Send + Sync {
    /// Returns whether the next entry must be a keyframe, because the recording lacks the earlier ones.
    fn needs_keyframe(&self) -> bool;
    /// Receives the entry of each sample, for the recording.
    fn store(&self, entry: &Entry);
    /// Receives a change in the server's health or blocker.
    fn verdict_changed(&self, change: &VerdictChange<'_>);
    /// Receives the result of a [`Command::End`], with the session as it was before.
    fn session_ended(&self, request: &EndRequest, session: Option<&Session>, result: &Result<EndReport>);
}

/// The configuration of a [`Monitor`].
#[derive(Clone)]
pub struct MonitorConfig {
    /// The server. A new value is another login for the same one.
    pub target: WatchCell<Target>,
    /// Its names in the history.
    pub name: ServerName,
    /// The views that panes show. Of several [`View::Tables`], the last is read.
    pub views: WatchCell<Vec<View>>,
    /// The history to which the samples are added. It outlasts a restart of the engine.
    pub history: Arc<Mutex<History>>,
    /// The receiver of the results.
    pub observer: Arc<dyn Observer>,
}

/// The engine that samples one server.
#[derive(Debug)]
pub struct Monitor;

impl Engine for Monitor {
    type Config = MonitorConfig;
    type Command = Command;
    type Reply = Reply;
    type Snapshot = Snapshot;
    type Error = io::Error;

    const KIND: &'static str = "db";

    fn schema() -> Schema {
        Schema::records()
    }

    async fn run(config: MonitorConfig, mut cx: Context<Self>) -> io::Result<()> {
        let (inputs, inbox) = mpsc::channel();
        let (output, mut snapshots) = tokio::sync::mpsc::channel(MAX_QUEUED_SNAPSHOTS);
        let mut view_changes = config.views.watch();
        let mut login_changes = config.target.watch();
        let backend = Backend::new(&config, inbox, output, cx.clock());
        // The thread ends when `inputs` is dropped. It is not joined, since it may wait for a server that hangs.
        cx.thread("qd-database", move |_| backend.run())?;
        let mut publisher = Publisher::new(config.clone(), cx.snapshot());
        let mut deadline = Instant::now() + STALL_TIMEOUT;
        loop {
            // A send fails only after a panic of the thread, which ends this run.
            tokio::select! {
                request = cx.next() => match request {
                    None => return Ok(()),
                    Some(request) if publisher.is_stalled() => {
                        request.reply.send(request.command.fail(publisher.stall_error()));
                    }
                    Some(request) => drop(inputs.send(Input::Request(request))),
                },
                Ok(()) = view_changes.changed() => {
                    drop(inputs.send(Input::Show(config.views.load().to_vec())));
                    publisher.update_views();
                }
                Ok(()) = login_changes.changed() => drop(inputs.send(Input::LogIn(config.target.load()))),
                Some(snapshot) = snapshots.recv() => {
                    if publisher.receive(snapshot) {
                        deadline = Instant::now() + STALL_TIMEOUT;
                    }
                }
                () = sleep_until(deadline) => {
                    publisher.stall(cx.now().wall);
                    deadline = Instant::now() + SAMPLE_INTERVAL;
                }
            }
        }
    }
}

impl Command {
    fn fail(&self, error: DatabaseError) -> Reply {
        match self {
            Self::End(_) => Reply::Ended(Err(error)),
            Self::Explain(_) => Reply::Plan(Err(error)),
        }
    }
}
