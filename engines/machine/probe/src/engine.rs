//! The engine that runs one probe in a child process.

use std::{convert::Infallible, sync::Arc, time::Duration};

use qd_core::{Context, Engine, Health, Record, Schema, filter::FieldType};

use crate::child::Child;

/// The shortest time between two snapshots, each of which redraws the pane.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(100);

/// A consumer of the child's JSON lines, called on a thread of the engine. A record that it returns goes to the bus,
/// within a rate limit. While it blocks, the kernel drops events and counts them.
pub type LineHandler = Arc<dyn Fn(&str) -> Option<Record> + Send + Sync>;

/// The probe to run.
#[derive(Clone)]
pub struct ProbeConfig {
    /// The arguments after `qd probe`, starting with the probe's name. Options have the form `--name=value`.
    pub arguments: Vec<String>,
    /// The consumer of its events.
    pub handler: LineHandler,
}

/// A request to the engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProbeCommand {
    /// Stops the child if it runs, and starts another.
    Start {
        /// Whether to run it through `sudo -n`.
        uses_sudo: bool,
    },
    /// Stops the child.
    Stop,
}

/// The lifecycle state of the child.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Phase {
    /// Loading its programs.
    #[default]
    Starting,
    /// Tracing.
    Attached,
    /// Stopped without an error, for this reason.
    Ended(String),
    /// Stopped by an error.
    Failed {
        /// The error, which may have several lines.
        message: String,
        /// Whether running as root would help.
        needs_privileges: bool,
    },
}

impl Phase {
    /// Returns whether the child is running.
    pub fn is_active(&self) -> bool {
        matches!(self, Self::Starting | Self::Attached)
    }
}

/// The state of the current or last run. Counts start at zero in each run.
#[derive(Debug, Clone, Default)]
pub struct ProbeState {
    /// The lifecycle state.
    pub phase: Phase,
    /// A description of the traced processes, once attached.
    pub target: Option<String>,
    /// The start ticks of the target process. A later run refuses another process with its ID.
    pub started: Option<u64>,
    /// Whether the child runs through sudo.
    pub uses_sudo: bool,
    /// The lines passed to the handler.
    pub events: u64,
    /// The events that never reached the handler.
    pub lost: u64,
    /// The records that the rate limit kept from the bus.
    pub unrecorded: u64,
    /// The latest distinct notices, oldest first.
    pub notices: Vec<String>,
}

/// The engine of the probe pane. It outlives its child, so that the pane keeps the events and can show an error. It
/// starts another child only on request.
#[derive(Debug)]
pub struct ProbeEngine;

impl Engine for ProbeEngine {
    type Config = ProbeConfig;
    type Command = ProbeCommand;
    type Reply = ();
    type Snapshot = ProbeState;
    type Error = Infallible;
    const KIND: &'static str = "probe";

    fn schema() -> Schema {
        Schema::records()
            .with("event", FieldType::Keyword, "the type of event")
            .with("pid", FieldType::Number, "the process ID")
            .with("process", FieldType::Keyword, "the name of the process")
            .open()
    }

    async fn run(config: ProbeConfig, mut cx: Context<Self>) -> Result<(), Infallible> {
        let mut child = Child::start(&config, false, None, &cx);
        loop {
            let state = child.shared.state.lock().clone();
            let started = state.started;
            cx.set_health(match &state.phase {
                Phase::Failed { message, .. } => Health::failing(message.lines().next().unwrap_or_default()),
                _ if state.lost > 0 => Health::degraded("events were lost"),
                _ => Health::healthy(),
            });
            cx.publish(state);
            let change = async {
                tokio::time::sleep(PUBLISH_INTERVAL).await;
                child.shared.changed.notified().await;
            };
            let request = tokio::select! {
                () = change => continue,
                request = cx.next() => request,
            };
            child.stop().await;
            let Some(request) = request else { return Ok(()) };
            if let ProbeCommand::Start { uses_sudo } = request.command {
                child = Child::start(&config, uses_sudo, started, &cx);
            }
            request.reply.send(());
        }
    }
}
