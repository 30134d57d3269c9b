//! The pods, namespaces and node, as the API server last reported them.

use std::{
    collections::{BTreeMap, HashMap},
    convert::Infallible,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use qd_core::Severity;
use qd_kube_client::{Client, Watch, WatchEvent};
use qd_pipeline_model::Context;
use serde::Deserialize;

use crate::kubernetes::config::Queries;

const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The fields of a pod, namespace or node that events use.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Object {
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: PodSpec,
    pub(crate) status: PodStatus,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ObjectMeta {
    pub(crate) name: String,
    pub(crate) namespace: String,
    pub(crate) uid: String,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) annotations: BTreeMap<String, String>,
    pub(crate) owner_references: Vec<OwnerReference>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct OwnerReference {
    pub(crate) kind: String,
    pub(crate) name: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct PodSpec {
    pub(crate) node_name: Option<String>,
    containers: Vec<Container>,
    init_containers: Vec<Container>,
    ephemeral_containers: Vec<Container>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct PodStatus {
    #[serde(rename = "podIP")]
    pub(crate) pod_ip: Option<String>,
    #[serde(rename = "podIPs")]
    pub(crate) pod_ips: Vec<PodIp>,
    container_statuses: Vec<Container>,
    init_container_statuses: Vec<Container>,
    ephemeral_container_statuses: Vec<Container>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct PodIp {
    pub(crate) ip: String,
}

/// A container's specification or status.
#[derive(Debug, Deserialize)]
pub(crate) struct Container {
    name: String,
    pub(crate) image: Option<String>,
    #[serde(rename = "containerID")]
    pub(crate) id: Option<String>,
    #[serde(rename = "imageID")]
    pub(crate) image_id: Option<String>,
}

impl Object {
    pub(crate) fn container_spec(&self, name: &str) -> Option<&Container> {
        let PodSpec {
            containers,
            init_containers,
            ephemeral_containers,
            ..
        } = &self.spec;
        [containers, init_containers, ephemeral_containers]
            .into_iter()
            .flatten()
            .find(|c| c.name == name)
    }

    pub(crate) fn container_status(&self, name: &str) -> Option<&Container> {
        let PodStatus {
            container_statuses,
            init_container_statuses,
            ephemeral_container_statuses,
            ..
        } = &self.status;
        [
            container_statuses,
            init_container_statuses,
            ephemeral_container_statuses,
        ]
        .into_iter()
        .flatten()
        .find(|c| c.name == name)
    }

    /// Returns the name, or for a pod the name of its log directory.
    fn key(&self) -> String {
        let ObjectMeta {
            name,
            namespace,
            uid,
            annotations,
            ..
        } = &self.metadata;
        if namespace.is_empty() {
            return name.clone();
        }
        // The API object of a static pod is a mirror with a UID of its own.
        format!(
            "{namespace}_{name}_{}",
            annotations.get("kubernetes.io/config.mirror").unwrap_or(uid)
        )
    }
}

/// The objects of one watch by key, each with the time of its deletion.
#[derive(Debug, Default)]
pub(crate) struct Collection(HashMap<String, (Object, Option<Instant>)>);

impl Collection {
    pub(crate) fn get(&self, key: &str) -> Option<&Object> {
        self.0.get(key).map(|(object, _)| object)
    }

    /// Returns any object, preferring one that is not deleted.
    pub(crate) fn first(&self) -> Option<&Object> {
        self.0
            .values()
            .min_by_key(|(_, deleted)| *deleted)
            .map(|(object, _)| object)
    }

    fn insert(&mut self, object: Object, deleted: Option<Instant>) {
        self.0.insert(object.key(), (object, deleted));
    }

    fn replace(&mut self, objects: Vec<Object>) {
        for (_, deleted) in self.0.values_mut() {
            deleted.get_or_insert_with(Instant::now);
        }
        objects.into_iter().for_each(|object| self.insert(object, None));
    }
}

#[derive(Debug)]
pub(crate) struct MetadataCache {
    pub(crate) pods: Collection,
    pub(crate) namespaces: Collection,
    pub(crate) nodes: Collection,
    /// How long a deleted object is kept for its last lines.
    deletion_delay: Duration,
    watches_namespaces: bool,
}

impl MetadataCache {
    pub(crate) fn new(deletion_delay: Duration, watches_namespaces: bool) -> MetadataCache {
        let [pods, namespaces, nodes] = Default::default();
        MetadataCache {
            pods,
            namespaces,
            nodes,
            deletion_delay,
            watches_namespaces,
        }
    }

    /// Returns whether a container's logs are collected. The watches' selectors have removed excluded objects.
    pub(crate) fn selects(&self, pod_dir: &str, container: &str) -> bool {
        self.pods.get(pod_dir).is_some_and(|pod| {
            let excluded = pod.metadata.annotations.get("vector.dev/exclude-containers");
            (!self.watches_namespaces || self.namespaces.get(&pod.metadata.namespace).is_some())
                && !excluded.is_some_and(|names| names.split(',').any(|name| name.trim() == container))
        })
    }

    /// Returns the collections in the order of [`RESOURCES`].
    fn collections(&mut self) -> [&mut Collection; 3] {
        [&mut self.pods, &mut self.namespaces, &mut self.nodes]
    }

    fn remove_deleted(&mut self) {
        let delay = self.deletion_delay;
        for collection in self.collections() {
            collection
                .0
                .retain(|_, (_, deleted)| deleted.is_none_or(|at| at.elapsed() < delay));
        }
    }
}

const RESOURCES: [&str; 3] = ["pods", "namespaces", "nodes"];
const PODS: usize = 0;
const NAMESPACES: usize = 1;
const NODES: usize = 2;

/// The task that keeps a [`MetadataCache`] current.
pub(crate) struct Watcher {
    pub(crate) client: Client,
    pub(crate) queries: Queries,
    pub(crate) cache: Arc<Mutex<MetadataCache>>,
    pub(crate) cx: Context,
}

async fn next_event(watch: &mut Option<Watch<Object>>) -> WatchEvent<Object> {
    match watch {
        Some(watch) => watch.next().await,
        None => std::future::pending().await,
    }
}

impl Watcher {
    /// Runs until dropped, and sets `ready` after the first lists. The cache outlasts an outage.
    pub(crate) async fn run(self, ready: tokio::sync::watch::Sender<bool>) -> Infallible {
        let Watcher {
            client,
            queries,
            cache,
            cx,
        } = self;
        let (mut pods, mut nodes) = (client.watch(queries.pods), client.watch(queries.node));
        let mut namespaces = queries.namespaces.map(|query| client.watch(query));
        let mut is_listed = [false, namespaces.is_none(), false];
        let mut errors: [Option<String>; 3] = Default::default();
        let mut sweep = tokio::time::interval(SWEEP_INTERVAL);
        loop {
            let (index, event) = tokio::select! {
                event = pods.next() => (PODS, event),
                event = next_event(&mut namespaces) => (NAMESPACES, event),
                event = nodes.next() => (NODES, event),
                _ = sweep.tick() => {
                    cache.lock().remove_deleted();
                    continue;
                }
            };
            let mut failure = None;
            match (event, &mut cache.lock().collections()[index]) {
                (WatchEvent::Applied(object), collection) => collection.insert(object, None),
                (WatchEvent::Deleted(object), collection) => collection.insert(object, Some(Instant::now())),
                (WatchEvent::Replaced(list), collection) => {
                    collection.replace(list.items);
                    is_listed[index] = true;
                }
                (WatchEvent::Failed { error, .. }, _) => {
                    // Logs are more important than the node's labels.
                    is_listed[index] |= index == NODES && !error.is_transient();
                    cx.telemetry.error("request_failed", "receiving");
                    failure = Some(format!("cannot watch {}: {error}", RESOURCES[index]));
                }
            }
            if errors[index] != failure {
                match &failure {
                    Some(message) => cx.log.emit(Severity::Error, message, Vec::new()),
                    None => cx.log.emit(
                        Severity::Info,
                        format!("watching {} again", RESOURCES[index]),
                        Vec::new(),
                    ),
                }
                errors[index] = failure;
                cx.telemetry.set_active_error(errors.iter().flatten().next().cloned());
            }
            ready.send_replace(!is_listed.contains(&false));
        }
    }
}
