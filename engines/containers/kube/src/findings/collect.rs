//! The lists that a check reads.

use std::collections::{BTreeMap, HashMap, HashSet};

use futures::StreamExt;
use qd_kube_client::{Client, Error as ClientError, ListQuery, percent_encode};

use super::{
    ObjectName,
    kinds::{Kind, REQUIRED, Reach, path},
    lookups::{self, ReadError},
    model::{CLAIM, Event, ListedPod, Metadata, Object, Pod},
};
use crate::Error;

pub(super) const MAX_CONCURRENT_LISTS: usize = 4;

/// The result of looking for an object.
#[derive(Clone, Copy)]
pub(super) enum Presence<'a> {
    Found(&'a Object),
    Missing,
    /// It could not be read, or was not requested.
    Unknown,
}

/// The objects of one check.
#[derive(Default)]
pub(super) struct Cluster {
    /// Empty for the whole cluster.
    pub(super) namespace: String,
    /// Sorted by namespace. In each, the newest come first, so that a cause quotes its latest pod.
    pods: Vec<ListedPod>,
    pub(super) objects: BTreeMap<ObjectName, Object>,
    /// The newest come first.
    events: HashMap<ObjectName, Vec<Event>>,
    pub(super) checked: Vec<(&'static str, usize)>,
    pub(super) unchecked: Vec<(&'static str, ClientError)>,
    /// The optional kinds that were not read completely, by their plurals.
    pub(super) skipped: BTreeMap<String, ReadError>,
    /// The kinds that were listed completely.
    pub(super) listed: HashSet<&'static str>,
    /// The objects that were requested by name. `None` is one that does not exist.
    pub(super) looked_up: HashMap<ObjectName, Option<Object>>,
    /// The endpoints of the services whose pods are not listed.
    pub(super) endpoints: HashMap<ObjectName, EndpointState>,
    /// Whether a network plugin's own policies may allow what the NetworkPolicies deny.
    pub(super) has_other_policies: bool,
}

/// The state of a service's pods or, without a selector, of its EndpointSlices.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EndpointState {
    Ready,
    NoneReady,
    Absent,
}

impl Cluster {
    /// Returns whether a service whose pods are not listed was seen without a ready endpoint.
    pub(super) fn lacks_endpoints(&self, service: &ObjectName) -> bool {
        self.endpoints
            .get(service)
            .is_some_and(|state| *state != EndpointState::Ready)
    }

    pub(super) fn pods(&self) -> impl Iterator<Item = &Pod> {
        self.pods.iter().map(|pod| &*pod.0)
    }

    pub(super) fn all<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = (&'a ObjectName, &'a Object)> {
        let rest = self.objects.range(ObjectName::new(kind, "", "")..);
        rest.take_while(move |(name, _)| name.kind == kind)
    }

    pub(super) fn pods_in<'a>(&'a self, namespace: &str) -> impl Iterator<Item = &'a Pod> + use<'a> {
        let start = self.pods.partition_point(|pod| *pod.0.metadata.namespace < *namespace);
        let end = self.pods.partition_point(|pod| *pod.0.metadata.namespace <= *namespace);
        self.pods[start..end].iter().map(|pod| &*pod.0)
    }

    pub(super) fn all_in<'a>(
        &'a self,
        kind: &str,
        namespace: &str,
    ) -> impl Iterator<Item = (&'a ObjectName, &'a Object)> + use<'a> {
        let first = ObjectName::new(kind, namespace, "");
        let rest = self.objects.range(first.clone()..);
        rest.take_while(move |(name, _)| name.kind == first.kind && name.namespace == first.namespace)
    }

    /// Returns whether the check is about this namespace. Only that of the whole cluster is about the empty one.
    pub(super) fn covers(&self, namespace: &str) -> bool {
        self.namespace.is_empty() || self.namespace == namespace
    }

    pub(super) fn find(&self, name: &ObjectName) -> Presence<'_> {
        let is_listed =
            self.listed.contains(&*name.kind) && (name.namespace.is_empty() || self.covers(&name.namespace));
        match (self.objects.get(name), self.looked_up.get(name)) {
            (Some(object), _) | (_, Some(Some(object))) => Presence::Found(object),
            (_, Some(None)) => Presence::Missing,
            _ if is_listed => Presence::Missing,
            _ => Presence::Unknown,
        }
    }

    pub(super) fn get(&self, name: &ObjectName) -> Option<&Object> {
        match self.find(name) {
            Presence::Found(object) => Some(object),
            _ => None,
        }
    }

    /// Returns the ready pods that a service selects.
    pub(super) fn endpoints<'a>(&'a self, service: &'a Object) -> impl Iterator<Item = &'a Pod> {
        let (pods, selector) = (self.pods_in(&service.metadata.namespace), &service.spec.selector);
        pods.filter(move |pod| !selector.is_empty() && pod.is_ready() && selector.selects(&pod.metadata.labels))
    }

    pub(super) fn insert(&mut self, kind: &str, objects: Vec<Object>) {
        for object in objects {
            let name = ObjectName::new(kind, &object.metadata.namespace, &object.metadata.name);
            self.objects.insert(name, object);
        }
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
            Err(error) => self.unchecked.push((plural, error.clone())),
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

async fn list_kind(
    client: &Client,
    namespace: &str,
    kind: &'static Kind,
) -> (&'static Kind, Result<Vec<Object>, ClientError>) {
    (kind, kind.list(client, namespace).await)
}

pub(super) async fn list_events(client: &Client, namespace: &str, selector: &str) -> Result<Vec<Event>, ClientError> {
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
    cluster.pods.sort_by(|a, b| {
        let (a, b) = (&a.0.metadata, &b.0.metadata);
        (&a.namespace, b.creation_timestamp.0).cmp(&(&b.namespace, a.creation_timestamp.0))
    });

    let mut requests = Vec::new();
    for kind in REQUIRED {
        if namespace.is_empty() || kind.reach != Reach::Cluster {
            requests.push(list_kind(client, namespace, kind));
        }
    }
    let mut responses = futures::stream::iter(requests).buffered(MAX_CONCURRENT_LISTS);
    while let Some((kind, result)) = responses.next().await {
        cluster.listed.extend(result.is_ok().then_some(kind.name));
        let objects = cluster.record(kind.plural, result);
        cluster.insert(kind.name, objects);
    }
    if let Some(error) = refusal.filter(|_| cluster.checked.is_empty()) {
        return Err(error.into());
    }
    if !namespace.is_empty() {
        read_namespace(client, &mut cluster).await?;
    }

    // Most events are of the type Normal, and only these sorts of them explain a failure or a wait.
    let has_restarts = (cluster.pods()).any(|pod| pod.containers().any(|(_, it)| it.last_state.terminated.is_some()));
    let has_pending_claims = cluster
        .all(CLAIM)
        .any(|(_, claim)| claim.status.phase == "Pending" || super::claims::is_growing(claim));
    let has_pending_pods = cluster.pods().any(|pod| pod.status.phase == "Pending");
    let selectors = [
        has_restarts.then_some("type=Normal,reason=Killing"),
        has_pending_pods.then_some("type=Normal,reason=Pulling"),
        has_pending_pods.then_some("type=Normal,reason=TriggeredScaleUp"),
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
    lookups::read_optional(client, &mut cluster).await;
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
