//! The engine, and the parts that both modes share.

use std::{collections::BTreeMap, convert::Infallible, net::SocketAddr, sync::Arc};

use parking_lot::Mutex;
use qd_core::{
    Clock, Context, Engine, EngineHandle, EngineState, Handle, Hub, Overflow, Policy, Receiver, Record, RecordBuilder,
    Schema, Severity, SourceId, Supervisor, WatchCell, supervise::Restart,
};

use crate::kubelet::{Error, HostConfig, node, standalone};
use crate::{PodSnapshot, Runner, RunnerConfig};

const RECORD_QUEUE_CAPACITY: usize = 8192;

/// The engine that runs WASI pods from manifests or as a node of a cluster.
#[derive(Debug)]
pub struct PodHost;

/// The published state of a [`PodHost`].
#[derive(Debug, Clone, Default)]
pub struct Snapshot {
    /// The pods, including those that a node refuses to start.
    pub pods: Vec<Arc<PodSnapshot>>,
    /// The node, once it is registered.
    pub node: Option<NodeState>,
    /// The current error of each activity that has one. Several activities may have the same.
    pub problems: BTreeMap<&'static str, String>,
}

/// The state of a registered node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeState {
    /// The name of the Node object.
    pub name: String,
    /// The API server's URL.
    pub server: String,
    /// The address at which the API server requests logs.
    pub endpoint: SocketAddr,
    /// Whether the watch of its pods is working.
    pub is_connected: bool,
    /// Whether the Node is marked unschedulable.
    pub is_cordoned: bool,
}

/// A command for a [`PodHost`]. The reply describes the effect.
#[derive(Debug, Clone)]
pub enum Command {
    /// Replaces the standalone pod with this UID by a new one.
    Restart(String),
    /// Deletes the pod with this UID. A node deletes it from the cluster.
    Delete(String),
    /// Reads the manifests again and replaces the pods that changed. If they are invalid, nothing changes.
    Reload,
}

impl PodHost {
    /// Returns the policy to start it with. It has no automatic restart, which would run standalone pods again.
    pub fn policy() -> Policy {
        Policy {
            restart: Restart::Never,
            ..Policy::default()
        }
    }
}

impl Engine for PodHost {
    type Config = HostConfig;
    type Command = Command;
    type Reply = Result<String, Error>;
    type Snapshot = Snapshot;
    type Error = Error;
    const KIND: &'static str = "pod";

    fn schema() -> Schema {
        Runner::schema()
    }

    async fn run(config: HostConfig, mut cx: Context<Self>) -> Result<(), Error> {
        let reporter = Arc::new(Reporter {
            published: cx.snapshot(),
            state: Mutex::default(),
            records: cx.records(),
            source: cx.source().clone(),
            clock: cx.clock(),
        });
        reporter.update(|_| {});
        cx.running();
        let supervisor = Supervisor::new(cx.runtime().clone(), cx.clock());
        let result = match &config.node {
            Some(node) => node::run(&config, node, &supervisor, reporter, &mut cx).await,
            None => standalone::run(&config, &supervisor, &reporter, &mut cx).await,
        };
        supervisor.shutdown(Self::policy().stop_deadline).await;
        cx.publish(Snapshot::default());
        result
    }
}

/// The snapshot and the records of one run, for all of its loops.
pub(crate) struct Reporter {
    pub(crate) published: WatchCell<Snapshot>,
    state: Mutex<Snapshot>,
    pub(crate) records: Hub<Record>,
    source: SourceId,
    clock: Arc<dyn Clock>,
}

impl Reporter {
    pub(crate) fn update(&self, change: impl FnOnce(&mut Snapshot)) {
        let mut state = self.state.lock();
        change(&mut state);
        self.published.publish(state.clone());
    }

    pub(crate) fn record(&self, severity: Severity, message: &str) -> RecordBuilder {
        Record::build(&self.source, self.clock.now(), severity).body(message)
    }

    pub(crate) fn log(&self, severity: Severity, message: &str) {
        self.records.offer(self.record(severity, message).finish());
    }

    /// Sets or clears the error of an activity, and logs it unless it is already shown.
    pub(crate) fn set_problem(&self, activity: &'static str, problem: Option<impl ToString>) {
        let (problem, shown) = (problem.map(|problem| problem.to_string()), self.published.load());
        if shown.problems.get(activity) == problem.as_ref() {
            return;
        }
        if let Some(text) = problem
            .as_ref()
            .filter(|text| !shown.problems.values().any(|other| other == *text))
        {
            self.log(Severity::Warn, text);
        }
        self.update(|snapshot| match problem {
            Some(text) => drop(snapshot.problems.insert(activity, text)),
            None => drop(snapshot.problems.remove(activity)),
        });
    }

    /// Starts a runner, and returns it with a subscription to all of its records.
    pub(crate) async fn start_runner(
        &self,
        supervisor: &Supervisor,
        config: RunnerConfig,
    ) -> Result<(EngineHandle<Runner>, Receiver<Record>), Error> {
        let runner = supervisor
            .start::<Runner>(self.source.clone(), config, PodHost::policy())
            .map_err(Error::runner)?;
        let records = runner.subscribe(RECORD_QUEUE_CAPACITY, Overflow::DropOldest);
        let state = runner.wait_state(|state| *state != EngineState::Starting).await;
        state
            .as_deref()
            .and_then(EngineState::failure)
            .map_or(Ok((runner, records)), |cause| Err(Error::runner(cause)))
    }

    /// Passes a runner's records to `emit` until the runner ends, and returns the cause.
    pub(crate) async fn forward(
        &self,
        runner: &EngineHandle<Runner>,
        mut records: Receiver<Record>,
        emit: impl Fn(Record),
    ) -> Result<Infallible, Error> {
        let mut ended = std::pin::pin!(runner.wait_state(|state| state.failure().is_some()));
        loop {
            tokio::select! {
                Some(record) = records.recv() => emit(record),
                _ = &mut ended => return Err(Error::Runner(format!("the pod runner {}", runner.state()))),
            }
            let dropped = records.counters().dropped;
            if dropped > 0 && records.is_empty() {
                self.set_problem(
                    "records",
                    Some(format!(
                        "{dropped} records were dropped; the logs still have the output"
                    )),
                );
            }
        }
    }
}

/// Sends a command to a runner and waits for its effect.
pub(crate) async fn call(runner: &EngineHandle<Runner>, command: crate::Command) -> Result<(), Error> {
    runner.ask(command).await.map_err(Error::runner)?.map_err(Error::runner)
}
