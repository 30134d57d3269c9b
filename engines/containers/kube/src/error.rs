//! The errors of the engine and of its operations.

/// A failure to show a kind or to act on an object.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The kubeconfig is unusable, or a request failed.
    #[error(transparent)]
    Client(#[from] qd_kube_client::Error),
    /// Discovery found no such kind.
    #[error("resource type `{name}` not found on the server{}", failure_note(.failed_groups))]
    UnknownResource {
        /// The name as given.
        name: String,
        /// The API groups that could not be searched.
        failed_groups: Vec<String>,
    },
    /// The operation could change the cluster, and the engine is read-only.
    #[error("refused: this pane is read-only")]
    ReadOnly,
    /// The operation does not apply to the object, for the given reason.
    #[error("{0}")]
    Unavailable(String),
}

fn failure_note(groups: &[String]) -> String {
    if groups.is_empty() {
        String::new()
    } else {
        format!("; these APIs are unavailable: {}", groups.join(", "))
    }
}
