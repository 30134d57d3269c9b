//! The CPU and memory that pods and nodes use, with their requests and limits.

use std::collections::HashMap;

use qd_kube_client::Error as ClientError;
use serde::Deserialize;

use crate::{
    json::nullable,
    metadata::Metadata,
    quantity::{Amounts, PodResources, Requirements},
};

/// Whether a table has CPU and memory columns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UsageState {
    /// The table is not watched, or is not of pods or nodes.
    Unsupported,
    /// No metrics have arrived. The cluster may have none.
    Absent,
    /// The columns show the latest sample.
    Live,
    /// The latest request failed. Any columns are blank.
    Failed(ClientError),
}

/// The usage of one object.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Usage {
    pub(crate) used: Amounts,
    pub(crate) bounds: Option<Requirements>,
    /// The generation that `bounds` is valid for. Resizing a pod increments it.
    pub(crate) generation: i64,
}

/// The usage of a table's objects, by UID.
pub(crate) type Sample = HashMap<Box<str>, Usage>;

/// The measured and declared resources of a `Pod`, `Node`, `PodMetrics` or `NodeMetrics`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct ResourceReport {
    pub(crate) metadata: Metadata,
    usage: Option<Amounts>,
    #[serde(deserialize_with = "nullable")]
    containers: Vec<ContainerUsage>,
    pub(crate) spec: PodResources,
    status: NodeStatus,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ContainerUsage {
    #[serde(deserialize_with = "nullable")]
    usage: Amounts,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeStatus {
    allocatable: Option<Amounts>,
}

impl ResourceReport {
    pub(crate) fn used(&self) -> Amounts {
        let containers = self.containers.iter().map(|container| container.usage);
        (self.usage.or(containers.reduce(Amounts::plus_if_set))).unwrap_or_default()
    }

    pub(crate) fn bounds(&self) -> Requirements {
        let mut bounds = self.spec.while_running();
        bounds.limits = self.status.allocatable.unwrap_or(bounds.limits);
        bounds
    }
}
