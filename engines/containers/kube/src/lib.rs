//! The engine that shows the resources and events of a Kubernetes cluster.
//!
//! The server computes kubectl's columns, so every kind that discovery finds is shown by the same code. A [`Table`]
//! stores only those cells. Whole objects are read on demand, by a [`Command`] that names its object's context and UID.

mod actions;
mod age;
mod budget;
mod change;
mod column;
mod deletion;
mod describe;
mod discovery;
mod drain;
mod engine;
mod error;
mod events;
mod findings;
mod get;
mod health;
mod helm;
mod json;
mod loss;
mod metadata;
mod metrics;
mod object;
mod oneshot;
pub mod path;
mod quantity;
mod recovery;
mod rollout;
mod row;
mod scope;
mod secret;
mod selector;
mod snapshot;
mod table;
mod target;
mod usage;
mod workload;
mod yaml;

pub use actions::{LogMode, Operation, Reply, Tool};
pub use age::format_age;
pub use budget::BudgetCheck;
pub use change::{Change, ChangePlan};
pub use column::{Column, ColumnType};
pub use deletion::DeletionPlan;
pub use describe::{Description, Fact};
pub use discovery::{Catalog, Resource};
pub use drain::{Drain, DrainedPod, EvictionState};
pub use engine::{Command, KubeConfig, KubeEngine, fetch_table};
pub use error::Error;
pub use events::Event;
pub use findings::{Finding, FindingTracker, Findings, RULES, fetch_findings};
pub use get::{Listing, Manifest, Manifests, Selection, fetch_manifests, fetch_selection, fetch_usage, has_type};
pub use helm::HELM_RELEASES;
pub use object::{ObjectName, ObjectRef};
pub use oneshot::RolloutState;
pub use recovery::{Recovery, RecoveryOutcome, RecoveryWatch};
pub use rollout::Revision;
pub use row::{Row, RowFields, RowHealth};
pub use scope::Scope;
pub use secret::SecretEntry;
pub use snapshot::{Outage, Snapshot};
pub use table::Table;
pub use target::Target;
pub use usage::UsageState;
pub use yaml::to_yaml;
