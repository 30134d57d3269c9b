//! The kinds that keep pods running and can be restarted: Deployments, StatefulSets and DaemonSets.

use std::sync::Arc;

use futures::future::BoxFuture;
use qd_kube_client::Client;
use serde::Deserialize;
use serde_json::Value;

use crate::{Error, ObjectName, ObjectRef, Resource, discovery::text};

/// The kinds, in lower case and as the API writes them.
pub(crate) const KINDS: [(&str, &str); 3] = [
    ("deployment", "Deployment"),
    ("statefulset", "StatefulSet"),
    ("daemonset", "DaemonSet"),
];

/// An entry of `ownerReferences`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Owner {
    api_version: String,
    kind: String,
    name: String,
    controller: Option<bool>,
}

/// The label by which a pod's ReplicaSet is known to belong to a Deployment.
#[derive(Debug, Clone, Default, Deserialize)]
pub(crate) struct OwnerLabels {
    #[serde(rename = "pod-template-hash")]
    template_hash: Option<String>,
}

/// Returns `KIND/NAME` of the workload that controls an object. A Deployment names its ReplicaSets `NAME-HASH`.
pub(crate) fn owner_of(owners: &[Owner], labels: &OwnerLabels) -> Option<String> {
    let owner = owners
        .iter()
        .find(|owner| owner.controller == Some(true) && owner.api_version == "apps/v1")?;
    if owner.kind == "ReplicaSet" {
        let name = owner
            .name
            .strip_suffix(labels.template_hash.as_deref()?)?
            .strip_suffix('-')?;
        return Some(format!("deployment/{name}"));
    }
    let (kind, _) = KINDS.iter().find(|(_, kind)| *kind == owner.kind)?;
    Some(format!("{kind}/{}", owner.name))
}

/// Returns the number of pods that a workload should have.
pub(crate) fn desired_pods(name: &ObjectName, object: &Value) -> Option<u64> {
    match &*name.kind {
        "daemonset" => object["status"]["desiredNumberScheduled"].as_u64(),
        _ => object["spec"]["replicas"].as_u64(),
    }
}

impl ObjectName {
    /// Returns whether it is a Deployment, StatefulSet or DaemonSet.
    #[must_use]
    pub fn is_workload(&self) -> bool {
        KINDS.iter().any(|(kind, _)| *kind == self.kind)
    }

    /// Returns the identity of the workload that has this name now.
    pub fn fetch_workload<'a>(&'a self, client: &'a Client) -> BoxFuture<'a, Result<ObjectRef, Error>> {
        Box::pin(async move {
            let unsupported = || Error::Unavailable(format!("{self} is not a Deployment, StatefulSet or DaemonSet"));
            let mut found = self.to_workload(client.context(), "").ok_or_else(unsupported)?;
            let object = client.get(&found.path()).await?;
            text(&object["metadata"]["uid"]).clone_into(&mut found.uid);
            Ok(found)
        })
    }

    /// Returns the identity of a workload, whose kind is known without discovery.
    pub(crate) fn to_workload(&self, context: &str, uid: &str) -> Option<ObjectRef> {
        let (singular, kind) = KINDS.iter().find(|(singular, _)| *singular == self.kind)?;
        let resource = Resource {
            name: format!("{singular}s"),
            kind: (*kind).to_owned(),
            group: "apps".to_owned(),
            version: "v1".to_owned(),
            short_names: Vec::new(),
            is_namespaced: true,
        };
        Some(ObjectRef {
            context: context.to_owned(),
            resource: Arc::new(resource),
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            uid: uid.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_built_in_controller_is_an_objects_workload() {
        for (api_version, kind, name, hash, expected) in [
            (
                "apps/v1",
                "ReplicaSet",
                "web-api-5d9",
                Some("5d9"),
                Some("deployment/web-api"),
            ),
            ("apps/v1", "ReplicaSet", "web-5d9", None, None),
            ("apps/v1", "Deployment", "web", Some("5d9"), Some("deployment/web")),
            ("apps/v1", "StatefulSet", "db", None, Some("statefulset/db")),
            ("apps.kruise.io/v1beta1", "StatefulSet", "db", None, None),
            ("batch/v1", "Job", "report", None, None),
        ] {
            let owner = Owner {
                api_version: api_version.to_owned(),
                kind: kind.to_owned(),
                name: name.to_owned(),
                controller: Some(true),
            };
            let labels = OwnerLabels {
                template_hash: hash.map(str::to_owned),
            };
            assert_eq!(owner_of(&[owner], &labels).as_deref(), expected, "{kind} {name}");
        }
    }
}
