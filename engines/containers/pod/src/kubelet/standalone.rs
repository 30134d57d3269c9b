//! Pods from manifest files.

use std::sync::Arc;

use parking_lot::Mutex;
use qd_core::{Context, EngineHandle, Supervisor};

use crate::kubelet::{
    Command, Error, HostConfig, PodHost,
    host::{Reporter, call},
};
use crate::{
    Command as RunnerCommand, Manifests, PodRequest, ResourceFuture, Resources, Runner, TokenRequest,
    k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret},
};

/// The manifests that were loaded last.
#[derive(Debug)]
struct CurrentManifests(Mutex<Arc<Manifests>>);

impl CurrentManifests {
    fn get(&self) -> Arc<Manifests> {
        Arc::clone(&self.0.lock())
    }
}

impl Resources for CurrentManifests {
    fn config_map<'a>(&'a self, namespace: &'a str, name: &'a str) -> ResourceFuture<'a, Option<ConfigMap>> {
        Box::pin(async move { self.get().config_map(namespace, name).await })
    }

    fn secret<'a>(&'a self, namespace: &'a str, name: &'a str) -> ResourceFuture<'a, Option<Secret>> {
        Box::pin(async move { self.get().secret(namespace, name).await })
    }

    fn token<'a>(&'a self, request: TokenRequest<'a>) -> ResourceFuture<'a, Option<String>> {
        Box::pin(async move { self.get().token(request).await })
    }
}

struct Standalone<'a> {
    config: &'a HostConfig,
    manifests: Arc<CurrentManifests>,
    runner: &'a EngineHandle<Runner>,
    /// The requests of the runner's pods.
    applied: Vec<PodRequest>,
}

pub(crate) async fn run(
    config: &HostConfig,
    supervisor: &Supervisor,
    reporter: &Reporter,
    cx: &mut Context<PodHost>,
) -> Result<(), Error> {
    let manifests = Arc::new(CurrentManifests(Mutex::new(load(config).await?)));
    let (runner, records) = reporter
        .start_runner(supervisor, config.runner(manifests.clone()))
        .await?;
    let mut pods = Standalone {
        config,
        manifests,
        runner: &runner,
        applied: Vec::new(),
    };
    let mut changes = runner.snapshots().watch();
    let serve = async {
        pods.reconcile().await?;
        loop {
            reporter.update(|snapshot| snapshot.pods.clone_from(&runner.snapshot().pods));
            tokio::select! {
                _ = changes.changed() => {}
                request = cx.next() => match request {
                    Some(request) => request.reply.send(pods.execute(request.command).await),
                    None => return Ok(()),
                },
            }
        }
    };
    tokio::select! {
        result = serve => result,
        Err(error) = reporter.forward(&runner, records, |record| reporter.records.offer(record)) => Err(error),
    }
}

async fn load(config: &HostConfig) -> Result<Arc<Manifests>, Error> {
    let files = config.files.clone();
    Ok(Arc::new(
        tokio::task::spawn_blocking(move || Manifests::load(&files))
            .await
            .map_err(Error::runner)??,
    ))
}

/// Returns whether two pods have the same definition. Every load gives a pod a new UID and creation time.
fn is_same(a: &Pod, b: &Pod) -> bool {
    let mut metadata = b.metadata.clone();
    (metadata.uid, metadata.creation_timestamp) = (a.metadata.uid.clone(), a.metadata.creation_timestamp.clone());
    a.spec == b.spec && a.metadata == metadata
}

impl Standalone<'_> {
    async fn execute(&mut self, command: Command) -> Result<String, Error> {
        let name = |request: &PodRequest| request.pod.metadata.name.clone().unwrap_or_default();
        match command {
            Command::Delete(uid) => Ok(format!("deleted {}", name(&self.remove(uid).await?))),
            Command::Restart(uid) => {
                let request = self.remove(uid).await?;
                self.start(&request).await?;
                Ok(format!("restarted {}", name(&request)))
            }
            Command::Reload => {
                let manifests = load(self.config).await?;
                *self.manifests.0.lock() = manifests;
                self.reconcile().await
            }
        }
    }

    async fn start(&mut self, request: &PodRequest) -> Result<(), Error> {
        let request = request.with_new_uid();
        call(self.runner, RunnerCommand::Apply(Box::new(request.clone()))).await?;
        self.applied.push(request);
        Ok(())
    }

    async fn remove(&mut self, uid: String) -> Result<PodRequest, Error> {
        let index = self
            .applied
            .iter()
            .position(|request| request.pod.metadata.uid.as_ref() == Some(&uid));
        let index = index.ok_or_else(|| Error::runner("the pod no longer exists"))?;
        call(self.runner, RunnerCommand::Remove(uid)).await?;
        Ok(self.applied.remove(index))
    }

    /// Makes the runner's pods those of the manifests, and describes the changes.
    async fn reconcile(&mut self) -> Result<String, Error> {
        let missing = |from: &[PodRequest], all: &[PodRequest]| {
            Vec::from_iter(
                all.iter()
                    .filter(|a| !from.iter().any(|b| is_same(&a.pod, &b.pod)))
                    .cloned(),
            )
        };
        let manifests = self.manifests.get();
        let (stale, new) = (
            missing(&manifests.pods, &self.applied),
            missing(&self.applied, &manifests.pods),
        );
        for request in &stale {
            self.remove(request.pod.metadata.uid.clone().unwrap_or_default())
                .await?;
        }
        let unchanged = self.applied.len();
        for request in &new {
            self.start(request).await?;
        }
        Ok(format!(
            "reloaded: {} started, {} removed, {unchanged} unchanged",
            new.len(),
            stale.len()
        ))
    }
}
