//! The engine, which owns the pods and handles commands.

use std::{collections::HashMap, io, path::PathBuf, sync::Arc, time::Duration};

use parking_lot::Mutex;
use qd_core::{Context, Engine, Schema, WatchCell, supervise::Request};
use tokio::sync::watch;

use crate::{
    Command, CommandError, PodRequest, PodSnapshot, RunnerConfig, Snapshot,
    events::{self, Emitter},
    pod::{self, PodRun},
    state_dir::{self, StateDir, blocking},
    status, validate,
};

pub(crate) const MAX_PODS: usize = 4096;

/// Time to wait for the thread of a stopped guest. One that is stuck in a system call ends when the call returns.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// The engine that runs pods.
///
/// It runs until it is stopped, also when all pods have finished. Stopping it kills the guests without changing their
/// status, so that the next runner can resume the pods.
///
/// Records have the fields `namespace`, `pod`, `uid` and usually `container`. An event has a `reason`. A line of output
/// has a `stream`, `partial` if no newline ended it, and with `lossless_output` also `bytes` if it is not UTF-8.
#[derive(Debug)]
pub struct Runner;

/// The error that ends a run of the [`Runner`].
#[derive(Debug, thiserror::Error)]
pub enum RunnerError {
    /// The state directory cannot be created or locked.
    #[error("cannot use {0} for the pods' files: {1}")]
    StateDir(PathBuf, io::Error),
    /// A pod of the configuration was refused.
    #[error(transparent)]
    Pod(#[from] CommandError),
}

/// The state that all pods of a runner share.
pub(crate) struct Shared {
    pub(crate) config: RunnerConfig,
    pub(crate) pods_dir: PathBuf,
    pub(crate) emitter: Emitter,
    /// Each pod's task and each guest thread has a receiver.
    pub(crate) guests: watch::Sender<()>,
    snapshot: Mutex<WatchCell<Snapshot>>,
}

impl Shared {
    pub(crate) fn publish(&self, change: impl FnOnce(&mut Vec<Arc<PodSnapshot>>)) {
        let cell = self.snapshot.lock();
        let mut pods = cell.load().pods.clone();
        change(&mut pods);
        cell.publish(Snapshot { pods });
    }
}

impl Engine for Runner {
    type Config = RunnerConfig;
    type Command = Command;
    type Reply = Result<(), CommandError>;
    type Snapshot = Snapshot;
    type Error = RunnerError;

    const KIND: &'static str = "pod";

    fn schema() -> Schema {
        events::schema()
    }

    async fn run(mut config: RunnerConfig, cx: Context<Self>) -> Result<(), RunnerError> {
        let dir = config.state_dir.clone();
        let failed = |error| RunnerError::StateDir(config.state_dir.clone().unwrap_or_else(std::env::temp_dir), error);
        let dir = blocking(move || StateDir::open(dir.as_deref())).await.map_err(failed)?;
        let requests = std::mem::take(&mut config.pods);
        let emitter = Emitter {
            hub: cx.records(),
            source: cx.source().clone(),
            clock: cx.clock(),
            is_lossless: config.lossless_output,
            fields: Vec::new(),
        };
        cx.publish(Snapshot::default());
        let (guests, snapshot) = (watch::Sender::new(()), Mutex::new(cx.snapshot()));
        let shared = Arc::new(Shared {
            config,
            pods_dir: dir.pods.clone(),
            emitter,
            guests,
            snapshot,
        });
        let mut pods = PodTable {
            cx,
            shared,
            pods: HashMap::new(),
        };
        for request in requests {
            pods.apply(request).await?;
        }
        let is_temporary = pods.shared.config.state_dir.is_none();
        let clean_up = async {
            if is_temporary {
                state_dir::remove_abandoned(std::env::temp_dir()).await;
            }
        };
        tokio::join!(clean_up, async {
            while let Some(request) = pods.cx.next().await {
                pods.handle(request).await;
            }
        });
        let _abandoned = tokio::time::timeout(STOP_TIMEOUT, pods.shared.guests.closed()).await;
        if is_temporary {
            state_dir::remove(dir.pods.clone()).await;
        }
        Ok(())
    }
}

struct PodTable {
    cx: Context<Runner>,
    shared: Arc<Shared>,
    pods: HashMap<String, Arc<PodRun>>,
}

impl PodTable {
    async fn handle(&mut self, Request { command, reply }: Request<Command, Result<(), CommandError>>) {
        let (pod, should_delete) = match command {
            Command::Apply(request) => return reply.send(self.apply(*request).await),
            Command::Prune => {
                self.prune().await;
                return reply.send(Ok(()));
            }
            Command::Stop(uid) => match self.pods.get(&uid) {
                Some(pod) => (Arc::clone(pod), false),
                None => return reply.send(Err(CommandError::NotFound(uid))),
            },
            Command::Remove(uid) => {
                let Some(pod) = self.pods.remove(&uid) else {
                    return reply.send(Ok(()));
                };
                self.shared.publish(|pods| pods.retain(|pod| pod.uid != uid));
                (pod, true)
            }
        };
        pod.stop.send_replace(true);
        self.cx.spawn(async move {
            pod.stop.closed().await;
            if should_delete {
                state_dir::remove(pod.dir.clone()).await;
            }
            reply.send(Ok(()));
        });
    }

    async fn apply(&mut self, mut request: PodRequest) -> Result<(), CommandError> {
        let uid = request.pod.metadata.uid.clone().unwrap_or_default();
        if let Some(pod) = self.pods.get(&uid) {
            pod.apply(request.pod);
            return Ok(());
        } else if !validate::is_dns_name(&uid) {
            return Err(CommandError::InvalidUid(uid));
        } else if self.pods.len() >= MAX_PODS {
            return Err(CommandError::TooManyPods(MAX_PODS));
        }
        if self.shared.config.state_dir.is_some() && !request.pod.status.as_ref().is_some_and(status::is_final) {
            let dir = self.shared.pods_dir.join(&uid);
            request.pod.status = blocking(move || pod::saved_status(&dir))
                .await
                .ok()
                .or(request.pod.status);
        }
        let pod = Arc::new(PodRun::new(Arc::clone(&self.shared), uid.clone(), request));
        let snapshot = pod.snapshot();
        self.shared.publish(|pods| pods.push(snapshot));
        self.pods.insert(uid, Arc::clone(&pod));
        let (mut stop, mut engine_stop, liveness) = (
            pod.stop.subscribe(),
            self.cx.stop_token(),
            self.shared.guests.subscribe(),
        );
        self.cx.spawn(async move {
            tokio::select! {
                biased;
                () = engine_stop.wait() => {}
                () = pod.run(&mut stop) => {}
            }
            drop(liveness);
        });
        Ok(())
    }

    async fn prune(&mut self) {
        let dir = self.shared.pods_dir.clone();
        let entries = blocking(move || Ok(Vec::from_iter(std::fs::read_dir(dir)?.flatten()))).await;
        for entry in entries.unwrap_or_default() {
            if !self.pods.contains_key(&*entry.file_name().to_string_lossy()) {
                state_dir::remove(entry.path()).await;
            }
        }
    }
}
