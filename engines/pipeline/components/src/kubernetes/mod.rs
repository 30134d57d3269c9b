//! The `kubernetes_logs` source: reads the container logs of one node and adds metadata from the API server.
//!
//! The `file` source finds, follows and checkpoints `/var/log/pods/NAMESPACE_NAME_UID/CONTAINER/N.log`. This crate
//! extends it: watches of pods, namespaces and the node (`metadata`) select the files, and their lines are parsed
//! (`format`), merged and annotated (`decoder`). Options and event fields are Vector's.

mod config;
mod decoder;
mod format;
mod metadata;

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use qd_core::Severity;
use qd_kube_client::{Client, ClientConfig};
use qd_pipeline_model::{
    BoxFuture, BuildError, ComponentError, Context, Entry, EventKind, OutputPort, Shutdown, Source, SourceConfig,
    SourceOut,
};

use crate::kubernetes::{
    config::KubernetesLogsConfig,
    decoder::PodLogDecoder,
    metadata::{MetadataCache, Watcher},
};

/// Returns the catalog entry.
pub fn entry() -> Entry<dyn SourceConfig> {
    Entry::source::<KubernetesLogsConfig>("kubernetes_logs", "Follows the logs of a Kubernetes node's pods")
}

impl SourceConfig for KubernetesLogsConfig {
    fn outputs(&self) -> Vec<OutputPort> {
        vec![OutputPort::default_of(EventKind::Log)]
    }

    fn build(&self, cx: Context) -> BoxFuture<'_, Result<Box<dyn Source>, BuildError>> {
        Box::pin(async move {
            let (queries, file_config) = (self.queries()?, self.file_config()?);
            if qd_pipeline_model::zone::parse(self.timezone.as_deref()).is_none() {
                return Err(BuildError::at(
                    "timezone",
                    "unknown time zone: expected `local` or a name such as Europe/Paris",
                ));
            }
            if self.use_apiserver_cache {
                let message = "`use_apiserver_cache` has no effect: lists are always consistent and paged";
                cx.log.emit(Severity::Warn, message, Vec::new());
            }
            let delay = Duration::from_millis(self.delay_deletion_ms);
            let cache = Arc::new(Mutex::new(MetadataCache::new(delay, self.insert_namespace_fields)));
            let decoder = PodLogDecoder::new(self, &cx, Arc::clone(&cache))?;
            let files = file_config.build_with(cx.clone(), Box::new(decoder))?;
            let cluster = ClientConfig {
                kubeconfig: self.kube_config_file.clone(),
                ..ClientConfig::default()
            };
            let client = Client::connect(&cluster).await.map_err(|error| match error {
                qd_kube_client::Error::NoKubeconfig(path) => BuildError::at(
                    "kube_config_file",
                    format!("no kubeconfig found at {path}; set `kube_config_file`"),
                ),
                error => BuildError::at("kube_config_file", error.to_string()),
            })?;
            let watcher = Watcher {
                client,
                queries,
                cache,
                cx,
            };
            Ok(Box::new(KubernetesLogsSource { watcher, files }) as Box<dyn Source>)
        })
    }
}

struct KubernetesLogsSource {
    watcher: Watcher,
    files: Box<dyn Source>,
}

impl Source for KubernetesLogsSource {
    fn run(self: Box<Self>, out: SourceOut, mut shutdown: Shutdown) -> BoxFuture<'static, Result<(), ComponentError>> {
        Box::pin(async move {
            let KubernetesLogsSource { watcher, files } = *self;
            let (ready, mut is_ready) = tokio::sync::watch::channel(false);
            let files = async {
                // `read_from` and files rotated meanwhile are handled in the first search, which needs the pods.
                tokio::select! {
                    _ = is_ready.wait_for(|is_ready| *is_ready) => {}
                    () = shutdown.wait() => return Ok(()),
                }
                files.run(out, shutdown).await
            };
            tokio::select! {
                result = files => result,
                never = watcher.run(ready) => match never {},
            }
        })
    }
}
