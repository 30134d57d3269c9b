//! The Services and pods of one namespace.

use std::collections::BTreeMap;

use futures::future::join3;
use qd_core::Timestamp;
use serde_json::Value;

use super::reader::{Query, Reader, name_of};
use crate::{
    ObjectName,
    age::parse_time,
    discovery::{array, text},
};

#[derive(Debug, Clone)]
pub(super) struct Pod {
    pub(super) name: ObjectName,
    /// Its controller, or else the pod.
    pub(super) controller: ObjectName,
    /// Its topmost controller, or else the pod.
    pub(super) workload: ObjectName,
    pub(super) labels: Value,
    pub(super) address: String,
    pub(super) is_ready: bool,
    pub(super) is_finished: bool,
    /// The restarts of all its containers.
    pub(super) restarts: u64,
    pub(super) created: Option<Timestamp>,
}

/// Returns the controller of an object. A static pod's node does not count.
fn controller(object: &Value) -> Option<ObjectName> {
    let metadata = &object["metadata"];
    let mut owners = array(&metadata["ownerReferences"]).iter();
    let owner = owners.find(|owner| owner["controller"] == true && owner["kind"] != "Node")?;
    let namespace = text(&metadata["namespace"]);
    Some(ObjectName::new(text(&owner["kind"]), namespace, text(&owner["name"])))
}

impl Pod {
    /// `parents` has the controller of each ReplicaSet and Job that could be listed.
    fn new(object: &Value, parents: &BTreeMap<ObjectName, Option<ObjectName>>) -> Self {
        let name = name_of("pod", object);
        let metadata = &object["metadata"];
        let controller = controller(object).unwrap_or_else(|| name.clone());
        let by_name = || {
            let suffix = format!("-{}", metadata["labels"]["pod-template-hash"].as_str()?);
            let deployment = controller.name.strip_suffix(&suffix)?;
            Some(ObjectName::new("deployment", &name.namespace, deployment))
        };
        let parent = parents.get(&controller).cloned().unwrap_or_else(by_name);
        let mut conditions = array(&object["status"]["conditions"]).iter();
        let is_ready = conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True");
        let status = &object["status"];
        let containers = array(&status["initContainerStatuses"])
            .iter()
            .chain(array(&status["containerStatuses"]));
        Self {
            is_finished: matches!(text(&status["phase"]), "Succeeded" | "Failed"),
            restarts: containers
                .filter_map(|container| container["restartCount"].as_u64())
                .sum(),
            workload: parent.unwrap_or_else(|| controller.clone()),
            controller,
            name,
            labels: metadata["labels"].clone(),
            address: text(&object["status"]["podIP"]).to_owned(),
            is_ready: is_ready && metadata["deletionTimestamp"].is_null(),
            created: parse_time(text(&metadata["creationTimestamp"])),
        }
    }

    /// Returns whether it is `owner`, or belongs to it.
    pub(super) fn belongs_to(&self, owner: &ObjectName) -> bool {
        [&self.name, &self.controller, &self.workload].contains(&owner)
    }
}

/// Returns whether a Service has a selector, and that matches these labels.
pub(super) fn selects(service: &Value, labels: &Value) -> bool {
    let selector = service["spec"]["selector"].as_object();
    selector.is_some_and(|wanted| !wanted.is_empty() && wanted.iter().all(|(key, value)| labels[key] == *value))
}

#[derive(Default)]
pub(super) struct Namespace {
    pub(super) services: BTreeMap<ObjectName, Value>,
    pub(super) pods: Vec<Pod>,
    /// The spec of each workload's newest pod. A ready one has precedence, since it gets the requests.
    pub(super) specs: BTreeMap<ObjectName, Value>,
    /// Whether Services and pods were listed, so that an absent one does not exist.
    pub(super) is_complete: bool,
}

impl Namespace {
    /// Reads a namespace. A list that fails becomes a gap.
    pub(super) async fn read(reader: &Reader<'_>, name: &str) -> Self {
        let services = reader.list(Query::new("service", name));
        let replica_sets = reader.list(Query::new("replicaset", name).metadata_only());
        let jobs = reader.list(Query::new("job", name).metadata_only());
        let (services, replica_sets, jobs) = join3(services, replica_sets, jobs).await;
        let mut parents = BTreeMap::new();
        // The findings report it if these cannot be listed.
        for (kind, objects) in [("replicaset", replica_sets), ("job", jobs)] {
            let objects = objects.unwrap_or_default();
            parents.extend(objects.iter().map(|object| (name_of(kind, object), controller(object))));
        }
        let mut namespace = Self::default();
        let mut best = BTreeMap::<ObjectName, (bool, Option<Timestamp>)>::new();
        let visit = |mut object: Value| {
            let pod = Pod::new(&object, &parents);
            let order = (pod.is_ready, pod.created);
            if best.get(&pod.workload).is_none_or(|known| *known < order) {
                best.insert(pod.workload.clone(), order);
                let spec = object.get_mut("spec").map(Value::take).unwrap_or_default();
                namespace.specs.insert(pod.workload.clone(), spec);
            }
            namespace.pods.push(pod);
        };
        let pods = reader.for_each(Query::new("pod", name), visit).await;
        let services = reader.or_gap(services);
        namespace.is_complete = reader.or_gap(pods).is_some() && services.is_some();
        let named = |service: Value| (name_of("service", &service), service);
        namespace.services = services.into_iter().flatten().map(named).collect();
        namespace
    }

    pub(super) fn pods_behind<'a>(&'a self, service: &'a Value) -> impl Iterator<Item = &'a Pod> {
        self.pods.iter().filter(move |pod| selects(service, &pod.labels))
    }
}
