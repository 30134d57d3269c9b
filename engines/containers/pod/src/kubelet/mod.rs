//! Feeds the WASI pod runner from manifests, or from a cluster as a Kubernetes node.
//!
//! [`PodHost`] is the engine for both. It owns a [`crate::Runner`], whose records it passes on.
//!
//! A node is a set of independent loops, so that an outage of the API server delays only the reports. The watch applies
//! pods to the runner, and each status is patched until the server has it. The node stores nothing itself: after a
//! restart, the runner resumes each listed pod from the status in its state directory.

mod api;
mod config;
mod endpoint;
mod host;
mod node;
mod registration;
mod standalone;

pub use config::HostConfig;
pub use host::{Command, NodeState, PodHost, Snapshot};

/// The error that ends a [`PodHost`] or fails one of its commands.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An option, a certificate or the existing Node object cannot be used.
    #[error("{0}")]
    Config(String),
    /// A request to the API server failed.
    #[error(transparent)]
    Kube(#[from] qd_kube_client::Error),
    /// A manifest is invalid.
    #[error(transparent)]
    Manifest(#[from] crate::ManifestError),
    /// The runner failed or refused a command.
    #[error("{0}")]
    Runner(String),
    /// The Node object was deleted while the node ran.
    #[error("node {0} was deleted from the cluster; start it again to register it again")]
    NodeDeleted(String),
}

impl Error {
    fn runner(cause: impl ToString) -> Error {
        Error::Runner(cause.to_string())
    }

    /// Returns a converter for the errors of an operation such as `read FILE`.
    fn cannot<E: std::fmt::Display>(operation: String) -> impl FnOnce(E) -> Error {
        move |cause| Error::Config(format!("cannot {operation}: {cause}"))
    }
}
