//! The runner's configuration and commands.

use std::{net::IpAddr, path::PathBuf, sync::Arc, time::Duration};

use k8s_openapi::api::core::v1::Pod;

use crate::Resources;

/// The configuration of a [`Runner`](crate::Runner).
#[derive(Debug, Clone)]
pub struct RunnerConfig {
    /// Directory for logs and volumes, with one subdirectory per pod UID. It outlives the runner, and only one runner
    /// may use it at a time. `None` selects a temporary directory, which is removed when the runner stops.
    pub state_dir: Option<PathBuf>,
    /// Directory for compiled code. `None` keeps it in memory only.
    pub cache_dir: Option<PathBuf>,
    /// Directory of the image store. `None` selects the user's default.
    pub image_dir: Option<PathBuf>,
    /// Whether containers may use the host's network.
    pub allow_network: bool,
    /// Paths under which `hostPath` volumes are allowed.
    pub allowed_host_paths: Vec<PathBuf>,
    /// Whether images are pulled over HTTP without TLS.
    pub plain_http: bool,
    /// The `spec.nodeName` of pods that have none.
    pub node_name: String,
    /// The address reported as `hostIP` and `podIP`.
    pub node_ip: IpAddr,
    /// Memory limit in bytes for a container that sets none.
    pub default_memory_limit: u64,
    /// The first back-off delay. It doubles up to 30 times this value.
    pub backoff: Duration,
    /// Whether every line of output becomes a record, so that a slow subscriber with a blocking queue pauses the
    /// container, and no log files are written. Otherwise lines over a rate limit are only logged.
    pub lossless_output: bool,
    /// Whether the pod's Secret values and tokens are replaced in records of its output. Log files are never changed.
    pub redact_output: bool,
    /// The source of ConfigMaps, Secrets and tokens.
    pub resources: Arc<dyn Resources>,
    /// Pods to start with every run of the engine.
    pub pods: Vec<PodRequest>,
}

impl RunnerConfig {
    /// Creates a configuration with no pods and no permissions, a temporary state directory, the user's caches, a
    /// default memory limit of 256 MiB and a back-off of 10 s.
    pub fn new(resources: Arc<dyn Resources>) -> Self {
        Self {
            state_dir: None,
            cache_dir: qd_wasm::default_cache_dir(),
            image_dir: None,
            allow_network: false,
            allowed_host_paths: Vec::new(),
            plain_http: false,
            node_name: "localhost".to_owned(),
            node_ip: IpAddr::from([127, 0, 0, 1]),
            default_memory_limit: 256 << 20,
            backoff: Duration::from_secs(10),
            lossless_output: false,
            redact_output: true,
            resources,
            pods: Vec::new(),
        }
    }
}

/// A pod to run.
#[derive(Debug, Clone)]
pub struct PodRequest {
    /// The pod, which needs `metadata.uid` and `metadata.name`.
    ///
    /// If it has a `status`, the runner resumes from it: a finished pod or container is not run again, restart counts
    /// continue, and a container that was running counts as killed (`ContainerStatusUnknown`, exit code 137), to which
    /// the restart policy applies. A pod with `metadata.deletionTimestamp` is stopped without starting anything.
    /// The status that the runner saved in its state directory takes precedence, unless this one is final.
    pub pod: Pod,
    /// The directory against which images that name a local file are resolved. `None` refuses local files.
    pub base_dir: Option<PathBuf>,
}

impl PodRequest {
    /// Returns a copy that runs as a new pod: it has a random UID and no status.
    pub fn with_new_uid(&self) -> Self {
        let mut request = self.clone();
        request.pod.metadata.uid = Some(uuid::Uuid::new_v4().to_string());
        request.pod.metadata.deletion_timestamp = None;
        request.pod.status = None;
        request
    }
}

/// A command for a [`Runner`](crate::Runner). The snapshot shows its effect by the time of the reply.
#[derive(Debug, Clone)]
pub enum Command {
    /// Starts a pod. For a known UID it only updates labels, annotations, images and `activeDeadlineSeconds`, and
    /// stops the pod if it has a `deletionTimestamp`, so it may be sent for every watch event.
    ///
    /// A pod with fields that the runner cannot honour is accepted and stays `Pending`, with the reason `Unsupported`
    /// and a message that names them.
    Apply(Box<PodRequest>),
    /// Kills the containers of the pod with this UID. It ends as `Failed` or `Succeeded` and keeps its logs.
    Stop(String),
    /// Stops the pod with this UID, forgets it and deletes its logs and volumes. An unknown UID is not an error.
    Remove(String),
    /// Deletes the directories that an earlier run left for pods which have not been applied since.
    Prune,
}

/// The error for a refused [`Command`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// No pod has this UID.
    #[error("pod with UID `{0}` not found")]
    NotFound(String),
    /// The UID is missing or cannot be a file name.
    #[error("invalid pod UID `{0}`")]
    InvalidUid(String),
    /// The runner holds its maximum number of pods.
    #[error("cannot add the pod: the limit of {0} pods is reached")]
    TooManyPods(usize),
}
