//! The requests of commands, which need no running engine. The caller enforces read-only mode.

use futures::future::BoxFuture;
use qd_kube_client::Client;
use serde_json::Value;

use crate::{Catalog, Error, ObjectRef, Operation, Reply, Resource, actions};

impl ObjectRef {
    /// Runs an operation once.
    pub fn run<'a>(&'a self, client: &'a Client, operation: Operation) -> BoxFuture<'a, Result<Reply, Error>> {
        Box::pin(async move { actions::run(client, &Catalog::default(), self, operation).await })
    }

    /// Reads the object's pods, or the object itself if it is a pod.
    pub fn fetch_pods<'a>(&'a self, client: &'a Client) -> BoxFuture<'a, Result<Vec<Value>, Error>> {
        Box::pin(async move {
            let object = self.read(client).await?;
            if self.resource.is("pods") {
                return Ok(vec![object]);
            }
            let query = actions::pods_of(self, &object)?.query(&Resource::pods(), false);
            Ok(client.list(&query).await?.items)
        })
    }

    /// Returns the [`Reply::CommandLine`] of kubectl with the object's kubeconfig, context and namespace.
    pub fn kubectl(&self, client: &Client, arguments: &[&str]) -> Result<Reply, Error> {
        actions::kubectl(client, &self.namespace, arguments)
    }

    /// Reads the progress of a workload's rollout. Fails if that has exceeded its deadline or cannot be followed.
    pub fn fetch_rollout<'a>(&'a self, client: &'a Client) -> BoxFuture<'a, Result<RolloutState, Error>> {
        Box::pin(async move { rollout_state(self, &self.read(client).await?) })
    }
}

/// The progress of a rollout, by the rules of `kubectl rollout status`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RolloutState {
    /// It is unfinished, for this reason.
    Waiting(String),
    /// All pods that it updates are available.
    Complete,
}

pub(crate) fn rollout_state(target: &ObjectRef, object: &Value) -> Result<RolloutState, Error> {
    let (spec, status) = (&object["spec"], &object["status"]);
    let count = |key: &str| status[key].as_u64().unwrap_or(0);
    let refuse = |reason: &str| Err(Error::Unavailable(format!("{} {reason}", target.label())));
    let below =
        |key, wanted: u64, what: &str| (count(key) < wanted).then(|| format!("{} of {wanted} {what}", count(key)));
    let replicas = spec["replicas"].as_u64().unwrap_or(1);
    let mut conditions = crate::discovery::array(&status["conditions"]).iter();
    let reason = if !target.resource.has_rollouts() {
        return refuse("has no rollouts");
    } else if spec["updateStrategy"]["type"] == "OnDelete" {
        return refuse("has the strategy OnDelete, whose progress is unknown");
    } else if status["observedGeneration"].as_u64() < object["metadata"]["generation"].as_u64() {
        Some("the controller has not seen the change".to_owned())
    } else if conditions.any(|condition| condition["reason"] == "ProgressDeadlineExceeded") {
        return refuse("exceeded its progress deadline; `qd kube findings` shows why");
    } else if target.resource.is("deployments") {
        let old = count("replicas").saturating_sub(count("updatedReplicas"));
        below("updatedReplicas", replicas, "new replicas have been updated")
            .or_else(|| (old > 0).then(|| format!("{old} old replicas are pending termination")))
            .or_else(|| {
                below(
                    "availableReplicas",
                    count("updatedReplicas"),
                    "updated replicas are available",
                )
            })
    } else if target.resource.is("daemonsets") {
        let wanted = count("desiredNumberScheduled");
        below("updatedNumberScheduled", wanted, "new pods have been updated")
            .or_else(|| below("numberAvailable", wanted, "updated pods are available"))
    } else {
        let partition = spec["updateStrategy"]["rollingUpdate"]["partition"].as_u64();
        let is_outdated = partition.is_none() && status["updateRevision"] != status["currentRevision"];
        below("readyReplicas", replicas, "pods are ready")
            .or_else(|| {
                below(
                    "updatedReplicas",
                    replicas.saturating_sub(partition?),
                    "new pods have been updated",
                )
            })
            .or_else(|| is_outdated.then(|| format!("{} pods have the new revision", count("updatedReplicas"))))
    };
    Ok(reason.map_or(RolloutState::Complete, RolloutState::Waiting))
}
