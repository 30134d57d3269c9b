//! The engine that shows the resources and events of a Kubernetes cluster.
//!
//! The server computes kubectl's columns, so every kind that discovery finds is shown by the same code. A [`Table`]
//! stores only those cells. Whole objects are read on demand, by a [`Command`] that names its object's context and UID.

mod actions;
mod age;
mod budget;
mod change;
mod deletion;
mod describe;
mod discovery;
mod drain;
mod engine;
mod events;
mod findings;
mod get;
mod health;
mod helm;
mod loss;
mod oneshot;
pub mod path;
mod quantity;
mod recovery;
mod rollout;
mod row;
mod secret;
mod table;
mod usage;
mod workload;
mod yaml;

pub use actions::{LogMode, ObjectRef, Operation, Reply, Tool};
pub use age::format_age;
pub use budget::BudgetCheck;
pub use change::{Change, ChangePlan};
pub use deletion::DeletionPlan;
pub use describe::{Description, Fact};
pub use discovery::{Catalog, Resource};
pub use drain::{Drain, DrainedPod, EvictionState};
pub use engine::{Command, KubeConfig, KubeEngine, Outage, Scope, Snapshot, Target, fetch_table};
pub use events::Event;
pub use findings::{Finding, FindingTracker, Findings, ObjectName, RULES, fetch_findings};
pub use get::{Listing, Manifest, Manifests, Selection, fetch_manifests, fetch_selection, fetch_usage, has_type};
pub use helm::HELM_RELEASES;
pub use oneshot::RolloutState;
pub use recovery::{Recovery, RecoveryOutcome, RecoveryWatch};
pub use rollout::Revision;
pub use row::{Row, RowFields, RowHealth};
pub use secret::SecretEntry;
pub use table::{Column, ColumnType, Table};
pub use usage::UsageState;
pub use yaml::to_yaml;

/// A failure to show a kind or to act on an object.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The kubeconfig is unusable, or a request failed.
    #[error(transparent)]
    Client(#[from] qd_kube_client::Error),
    /// Discovery found no such kind.
    #[error("resource type `{name}` not found on the server{}", discovery::failure_note(.failed_groups))]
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
