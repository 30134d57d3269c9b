//! The lists that a check reads.

use std::collections::{BTreeMap, HashMap};

use futures::StreamExt;
use qd_kube_client::{Client, Error as ClientError, ListQuery, percent_encode};

use super::{
    ObjectName,
    model::{CLAIM, Event, ListedPod, Metadata, Object, Pod},
};
use crate::Error;

const MAX_CONCURRENT_LISTS: usize = 4;

#[derive(PartialEq)]
enum Reach {
    Namespaced,
    /// A cluster-wide kind that can explain the problems of a namespace.
    Shared,
    /// A kind that only a check of the whole cluster lists.
    Cluster,
}

/// A kind's singular, plural and API path.
struct Kind(&'static str, &'static str, &'static str, Reach);

#[rustfmt::skip]
const KINDS: &[Kind] = &[
    Kind("node", "nodes", "/api/v1", Reach::Shared),
    Kind("deployment", "deployments", "/apis/apps/v1", Reach::Namespaced),
    Kind("replicaset", "replicasets", "/apis/apps/v1", Reach::Namespaced),
    Kind("statefulset", "statefulsets", "/apis/apps/v1", Reach::Namespaced),
    Kind("daemonset", "daemonsets", "/apis/apps/v1", Reach::Namespaced),
    Kind("job", "jobs", "/apis/batch/v1", Reach::Namespaced),
    Kind("cronjob", "cronjobs", "/apis/batch/v1", Reach::Namespaced),
    Kind("service", "services", "/api/v1", Reach::Namespaced),
    Kind("ingress", "ingresses", "/apis/networking.k8s.io/v1", Reach::Namespaced),
    Kind(CLAIM, "persistentvolumeclaims", "/api/v1", Reach::Namespaced),
    Kind("horizontalpodautoscaler", "horizontalpodautoscalers", "/apis/autoscaling/v2", Reach::Namespaced),
    Kind("persistentvolume", "persistentvolumes", "/api/v1", Reach::Cluster),
    Kind("namespace", "namespaces", "/api/v1", Reach::Cluster),
    Kind("apiservice", "apiservices", "/apis/apiregistration.k8s.io/v1", Reach::Cluster),
];

/// The objects of one check.
#[derive(Default)]
pub(super) struct Cluster {
    /// Empty for the whole cluster.
    pub(super) namespace: String,
    /// The newest come first, so that a cause quotes its latest pod.
    pods: Vec<ListedPod>,
    pub(super) objects: BTreeMap<ObjectName, Object>,
    /// The newest come first.
    events: HashMap<ObjectName, Vec<Event>>,
    pub(super) checked: Vec<(&'static str, usize)>,
    pub(super) unchecked: Vec<(&'static str, String)>,
}

impl Cluster {
    pub(super) fn pods(&self) -> impl Iterator<Item = &Pod> {
        self.pods.iter().map(|pod| &*pod.0)
    }

    pub(super) fn all<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = (&'a ObjectName, &'a Object)> {
        let rest = self.objects.range(ObjectName::new(kind, "", "")..);
        rest.take_while(move |(name, _)| name.kind == kind)
    }

    pub(super) fn node(&self, name: &str) -> Option<&Object> {
        self.objects.get(&ObjectName::new("node", "", name))
    }

    /// Returns whether the kind with this plural was listed, so that an absent object does not exist.
    pub(super) fn has_listed(&self, plural: &str) -> bool {
        self.checked.iter().any(|(name, _)| *name == plural)
    }

    /// Returns an object's events, the newest first, without those of an earlier object of the same name.
    pub(super) fn events<'a>(&'a self, name: &ObjectName, metadata: &Metadata) -> Vec<&'a Event> {
        // The kubelet has its own UIDs for its node and its static pods.
        let has_other_uid = name.kind == "node" || metadata.owner_references.iter().any(|owner| owner.kind == "Node");
        let is_own = |event: &&Event| match event.involved_object.get("uid") {
            Some(uid) if !has_other_uid => uid == metadata.uid,
            _ => true,
        };
        self.events.get(name).into_iter().flatten().filter(is_own).collect()
    }

    /// Returns the controllers of an object, from the nearest to the topmost.
    pub(super) fn owners(&self, metadata: &Metadata) -> Vec<ObjectName> {
        let Some(owner) = metadata.controller() else {
            return Vec::new();
        };
        let top = match (self.objects.get(&owner), metadata.labels.get("pod-template-hash")) {
            (Some(object), _) => object.metadata.controller(),
            (None, Some(hash)) => (owner.name.strip_suffix(&format!("-{hash}")))
                .map(|name| ObjectName::new("deployment", &owner.namespace, name)),
            (None, None) => None,
        };
        [owner].into_iter().chain(top).collect()
    }

    /// Returns the topmost controller of a pod, or else the pod.
    pub(super) fn workload(&self, pod: &Pod) -> ObjectName {
        self.owners(&pod.metadata).pop().unwrap_or_else(|| pod.name())
    }

    /// Notes the result of a list, and returns its items.
    fn record<T>(&mut self, plural: &'static str, result: Result<Vec<T>, ClientError>) -> Vec<T> {
        match &result {
            Ok(items) => self.checked.push((plural, items.len())),
            Err(error) => self.unchecked.push((plural, error.to_string())),
        }
        result.unwrap_or_default()
    }

    fn add_events(&mut self, events: Vec<Event>) {
        for event in events {
            let field = |name| event.involved_object.get(name).unwrap_or_default();
            let name = ObjectName::new(field("kind"), field("namespace"), field("name"));
            let all = self.events.entry(name).or_default();
            all.insert(all.partition_point(|other| other.last() > event.last()), event);
        }
    }
}

fn path(api: &str, namespace: &str, plural: &str) -> String {
    match namespace {
        "" => format!("{api}/{plural}"),
        _ => format!("{api}/namespaces/{}/{plural}", percent_encode(namespace)),
    }
}

async fn list_kind(
    client: &Client,
    namespace: &str,
    kind: &'static Kind,
) -> (&'static Kind, Result<Vec<Object>, ClientError>) {
    let namespace = if kind.3 == Reach::Namespaced { namespace } else { "" };
    let list = client.list(&ListQuery::new(path(kind.2, namespace, kind.1))).await;
    (kind, list.map(|list| list.items))
}

async fn list_events(client: &Client, namespace: &str, selector: &str) -> Result<Vec<Event>, ClientError> {
    let query = ListQuery {
        field_selector: selector.to_owned(),
        ..ListQuery::new(path("/api/v1", namespace, "events"))
    };
    Ok(client.list(&query).await?.items)
}

/// Lists the objects of `namespace`, or of all namespaces if it is empty.
pub(super) async fn collect(client: &Client, namespace: &str) -> Result<Cluster, Error> {
    let mut cluster = Cluster {
        namespace: namespace.to_owned(),
        ..Cluster::default()
    };
    let pods = client.list(&ListQuery::new(path("/api/v1", namespace, "pods"))).await;
    let refusal = match &pods {
        Err(error @ ClientError::Forbidden(_)) => Some(error.clone()),
        Err(error) => return Err(error.clone().into()),
        Ok(_) => None,
    };
    cluster.pods = cluster.record("pods", pods.map(|list| list.items));
    (cluster.pods).sort_by_key(|pod| std::cmp::Reverse(pod.0.metadata.creation_timestamp.0));

    let mut requests = Vec::new();
    for kind in KINDS {
        if namespace.is_empty() || kind.3 != Reach::Cluster {
            requests.push(list_kind(client, namespace, kind));
        }
    }
    let mut responses = futures::stream::iter(requests).buffered(MAX_CONCURRENT_LISTS);
    while let Some((kind, result)) = responses.next().await {
        for object in cluster.record(kind.1, result) {
            let name = ObjectName::new(kind.0, &object.metadata.namespace, &object.metadata.name);
            cluster.objects.insert(name, object);
        }
    }
    if let Some(error) = refusal.filter(|_| cluster.checked.is_empty()) {
        return Err(error.into());
    }
    if !namespace.is_empty() {
        read_namespace(client, &mut cluster).await?;
    }

    // Most events are of the type Normal, and only these two sorts of them explain a failure.
    let has_restarts = (cluster.pods()).any(|pod| pod.containers().any(|(_, it)| it.last_state.terminated.is_some()));
    let has_pending_claims = cluster.all(CLAIM).any(|(_, claim)| claim.status.phase == "Pending");
    let selectors = [
        has_restarts.then_some("type=Normal,reason=Killing"),
        has_pending_claims.then_some("type=Normal,involvedObject.kind=PersistentVolumeClaim"),
    ];
    let mut events = list_events(client, namespace, "type=Warning").await;
    for selector in selectors {
        if let (Some(selector), Ok(all)) = (selector, &mut events) {
            match list_events(client, namespace, selector).await {
                Ok(more) => all.extend(more),
                Err(error) => events = Err(error),
            }
        }
    }
    let events = cluster.record("events", events);
    cluster.add_events(events);
    Ok(cluster)
}

/// Fails for a mistyped namespace, which would look healthy. Many users may not read their own, which is no error.
async fn read_namespace(client: &Client, cluster: &mut Cluster) -> Result<(), Error> {
    let path = format!("/api/v1/namespaces/{}", percent_encode(&cluster.namespace));
    match client.get_bytes(&path, "application/json").await {
        Ok(body) => {
            let object = serde_json::from_slice(&body).map_err(ClientError::from)?;
            let name = ObjectName::new("namespace", "", &cluster.namespace);
            cluster.objects.insert(name, object);
            Ok(())
        }
        Err(ClientError::Forbidden(_)) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
