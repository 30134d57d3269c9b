//! The optional reads of a check: further kinds, custom resources, and the targets of references.
//!
//! All are bounded in number and time. Whatever is not read stays unknown, and is listed in [`Cluster::skipped`].

use std::{collections::HashSet, time::Duration};

use futures::{StreamExt, future::join_all};
use qd_kube_client::{Client, Error as ClientError, percent_encode};
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use super::{
    ObjectName,
    collect::{Cluster, EndpointState, MAX_CONCURRENT_LISTS, Presence},
    conditions,
    kinds::{Kind, OPTIONAL, Pages, Reach, Storage, WEBHOOKS, list_pages, path},
    model::{Object, Pod},
    references,
    services::cluster_dns,
};
use crate::{
    Resource,
    discovery::{array, discover},
};

/// The time for each of the four stages.
const STAGE_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_PAGES: usize = 10;
const MAX_CUSTOM_KINDS: usize = 50;
const MAX_LOOKUPS: usize = 300;
const MAX_ENDPOINT_LOOKUPS: usize = 50;
const MAX_CONCURRENT_LOOKUPS: usize = 8;
/// With `includeObject=None`, the server sends only the columns of `kubectl get`.
const TABLE: &str = "application/json;as=Table;g=meta.k8s.io;v=v1";
const CUSTOM: &str = "custom resources";

/// The reason why something optional was not read.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("timed out")]
    TimedOut,
    #[error("too many to check them all")]
    TooMany,
}

async fn before<T>(deadline: Instant, read: impl Future<Output = Result<T, ClientError>>) -> Result<T, ReadError> {
    if Instant::now() >= deadline {
        return Err(ReadError::TimedOut);
    }
    Ok(timeout_at(deadline, read).await.map_err(|_| ReadError::TimedOut)??)
}

impl Cluster {
    fn skip(&mut self, area: &str, error: ReadError) {
        self.skipped.entry(area.to_owned()).or_insert(error);
    }

    /// Stores a list, and returns whether it is complete. A kind that the server lacks is no gap.
    fn add_pages(&mut self, kind: &str, area: &str, result: Result<Pages, ReadError>) -> bool {
        match result {
            Ok(pages) => {
                self.insert(kind, pages.objects);
                if pages.is_complete {
                    return true;
                }
                self.skip(area, ReadError::TooMany);
            }
            Err(ReadError::Client(ClientError::NotFound(_))) => {}
            Err(error) => self.skip(area, error),
        }
        false
    }
}

pub(super) async fn read_optional(client: &Client, cluster: &mut Cluster) {
    let deadline = || Instant::now() + STAGE_TIMEOUT;
    read_kinds(client, cluster, deadline()).await;
    read_targets(client, cluster, deadline()).await;
    read_endpoints(client, cluster, deadline()).await;
    read_custom(client, cluster, deadline()).await;
}

async fn list_kind(client: &Client, kind: &Kind, namespace: &str, deadline: Instant) -> Result<Pages, ReadError> {
    before(
        deadline,
        list_pages(client, &kind.path(namespace), MAX_PAGES, &|json| kind.parse(json)),
    )
    .await
}

async fn read_kinds(client: &Client, cluster: &mut Cluster, deadline: Instant) {
    let kinds = Vec::from_iter(
        OPTIONAL
            .iter()
            .filter(|it| cluster.namespace.is_empty() || it.reach != Reach::Cluster),
    );
    let requests = Vec::from_iter(
        kinds
            .iter()
            .map(|kind| list_kind(client, kind, &cluster.namespace, deadline)),
    );
    let results: Vec<_> = futures::stream::iter(requests)
        .buffered(MAX_CONCURRENT_LISTS)
        .collect()
        .await;
    for (kind, result) in kinds.iter().zip(results) {
        if cluster.add_pages(kind.name, kind.plural, result) {
            cluster.listed.insert(kind.name);
        }
    }
    // Policies select their peers by the labels of namespaces.
    let needs_labels = !cluster.namespace.is_empty() && cluster.all("networkpolicy").next().is_some();
    if let Some(kind) = Kind::named("namespace").filter(|_| needs_labels)
        && cluster.add_pages(kind.name, kind.plural, list_kind(client, kind, "", deadline).await)
    {
        cluster.listed.insert(kind.name);
    }
}

async fn read_object(client: &Client, kind: &Kind, name: &ObjectName) -> Result<Option<Object>, ClientError> {
    let path = format!("{}/{}", kind.path(&name.namespace), percent_encode(&name.name));
    let json = match kind.storage {
        Storage::Nothing => client
            .get_bytes(&format!("{path}?includeObject=None"), TABLE)
            .await
            .map(|_| Value::Null),
        _ => client.get(&path).await,
    };
    match json {
        Err(ClientError::NotFound(_)) => Ok(None),
        json => Ok(Some(kind.parse(json?)?)),
    }
}

/// Requests the objects that references name and no list has covered, those whose absence would do most harm first.
async fn read_targets(client: &Client, cluster: &mut Cluster, deadline: Instant) {
    let mut seen = HashSet::new();
    let mut names = Vec::from_iter([cluster_dns()].into_iter().chain(references::targets(cluster)));
    names.retain(|name| matches!(cluster.find(name), Presence::Unknown) && seen.insert(name.clone()));
    if names.len() > MAX_LOOKUPS {
        names.truncate(MAX_LOOKUPS);
        cluster.skip("references", ReadError::TooMany);
    }
    let mut forbidden = HashSet::new();
    for chunk in names.chunks(MAX_CONCURRENT_LOOKUPS) {
        let allowed = chunk
            .iter()
            .filter(|name| !forbidden.contains(&(&name.kind, &name.namespace)));
        let batch = Vec::from_iter(allowed.filter_map(|name| Some((Kind::named(&name.kind)?, name))));
        let requests = Vec::from_iter(
            batch
                .iter()
                .map(|(kind, name)| before(deadline, read_object(client, kind, name))),
        );
        for ((kind, name), result) in batch.iter().zip(join_all(requests).await) {
            match result {
                Ok(object) => drop(cluster.looked_up.insert((*name).clone(), object)),
                Err(error) => {
                    if matches!(error, ReadError::Client(ClientError::Forbidden(_))) {
                        forbidden.insert((&name.kind, &name.namespace));
                    }
                    let is_foreign = !name.namespace.is_empty() && !cluster.covers(&name.namespace);
                    let place = if is_foreign { " of other namespaces" } else { "" };
                    cluster.skip(&format!("{}{place}", kind.plural), error);
                }
            }
        }
    }
}

/// Reads whether a service has a ready pod or, without a selector, a ready address. A long list counts as one.
async fn endpoint_state(client: &Client, name: &ObjectName, service: &Object) -> Result<EndpointState, ClientError> {
    let is_manual = service.spec.selector.is_empty();
    let (path, selector) = if is_manual {
        let path = path("/apis/discovery.k8s.io/v1", &name.namespace, "endpointslices");
        (path, format!("kubernetes.io/service-name={}", name.name))
    } else {
        (
            path("/api/v1", &name.namespace, "pods"),
            service.spec.selector.to_selector(),
        )
    };
    let page = client
        .get(&format!("{path}?limit=50&labelSelector={}", percent_encode(&selector)))
        .await?;
    let mut is_ready = page["metadata"]["continue"].as_str().is_some_and(|it| !it.is_empty());
    for item in array(&page["items"]) {
        is_ready |= if is_manual {
            array(&item["endpoints"])
                .iter()
                .any(|it| it["conditions"]["ready"] != false)
        } else {
            service.spec.publish_not_ready_addresses || <Pod as serde::Deserialize>::deserialize(item)?.is_ready()
        };
    }
    Ok(if is_ready {
        EndpointState::Ready
    } else if array(&page["items"]).is_empty() {
        EndpointState::Absent
    } else {
        EndpointState::NoneReady
    })
}

/// Examines the services that have no selector, and those of DNS and webhooks in other namespaces.
async fn read_endpoints(client: &Client, cluster: &mut Cluster, deadline: Instant) {
    let names = services_without_listed_pods(cluster);
    let mut requests = Vec::new();
    for name in names.iter().take(MAX_ENDPOINT_LOOKUPS) {
        if let Some(service) = cluster.get(name) {
            requests.push(async move { (name, before(deadline, endpoint_state(client, name, service)).await) });
        }
    }
    let results: Vec<_> = futures::stream::iter(requests)
        .buffered(MAX_CONCURRENT_LISTS)
        .collect()
        .await;
    for (name, result) in results {
        match result {
            Ok(state) => drop(cluster.endpoints.insert(name.clone(), state)),
            Err(error) => cluster.skip("endpoints", error),
        }
    }
    if names.len() > MAX_ENDPOINT_LOOKUPS {
        cluster.skip("endpoints", ReadError::TooMany);
    }
}

fn services_without_listed_pods(cluster: &Cluster) -> Vec<ObjectName> {
    let webhooks = WEBHOOKS
        .iter()
        .flat_map(|kind| cluster.all(kind))
        .flat_map(|(_, it)| &it.references);
    let shared = [cluster_dns()].into_iter().chain(webhooks.map(|it| it.target.clone()));
    let manual = cluster.all("service").filter(|(_, it)| it.spec.selector.is_empty());
    let all = shared
        .filter(|it| !cluster.covers(&it.namespace))
        .chain(manual.map(|(name, _)| name.clone()));
    // The API server has just responded.
    let mut seen = HashSet::from([ObjectName::new("service", "default", "kubernetes")]);
    all.filter(|name| cluster.get(name).is_some_and(|it| it.spec.r#type != "ExternalName") && seen.insert(name.clone()))
        .collect()
}

fn is_policy(resource: &Resource) -> bool {
    resource.name.ends_with("networkpolicies") && resource.group != "networking.k8s.io"
}

/// Reads one page of each custom kind.
async fn read_custom(client: &Client, cluster: &mut Cluster, deadline: Instant) {
    let mut kinds = match before(deadline, discover(client)).await {
        Ok(catalog) => catalog.resources,
        Err(error) => {
            cluster.has_other_policies = !matches!(error, ReadError::Client(ClientError::NotFound(_)));
            return cluster.skip(CUSTOM, error);
        }
    };
    kinds.retain(|it| {
        let is_custom = it.group.contains('.') && !it.group.ends_with(".k8s.io");
        // The results of scanners are large and have no conditions.
        is_policy(it) || is_custom && it.is_namespaced && !it.name.ends_with("reports")
    });
    kinds.sort_by_key(|it| !is_policy(it));
    if kinds.len() > MAX_CUSTOM_KINDS {
        kinds.truncate(MAX_CUSTOM_KINDS);
        cluster.skip(CUSTOM, ReadError::TooMany);
    }
    let paths = Vec::from_iter(kinds.iter().map(|it| it.path(&cluster.namespace)));
    let requests = Vec::from_iter(
        paths
            .iter()
            .map(|path| before(deadline, list_pages(client, path, 1, &conditions::parse_custom))),
    );
    let results: Vec<_> = futures::stream::iter(requests)
        .buffered(MAX_CONCURRENT_LISTS)
        .collect()
        .await;
    for (kind, result) in kinds.iter().zip(results) {
        cluster.has_other_policies |= is_policy(kind) && !result.as_ref().is_ok_and(|it| it.objects.is_empty());
        cluster.add_pages(&format!("{}.{}", kind.kind, kind.group), CUSTOM, result);
    }
}
