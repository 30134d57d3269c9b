//! Bounded reads of the API server, and the record of an investigation's steps, gaps and requests.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use qd_diagnosis::{Coverage, Text, text};
use qd_kube_client::{Client, Error as ClientError, percent_encode};
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use super::{Error, Observer, Step, StepStatus, Trace, request::scope};
use crate::{ObjectName, discovery::text, findings::text::quote};

const PAGE_SIZE: usize = 500;
/// Kubernetes is tested with 5,000 Services in a namespace, and more pages would outlast a deadline.
const MAX_PAGES: usize = 10;
const JSON: &str = "application/json";
const METADATA: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json";

/// The singular, the plural and the API of each kind that is read. Secrets are not among them.
const KINDS: &[(&str, &str, &str)] = &[
    ("configmap", "configmaps", "/api/v1"),
    ("cronjob", "cronjobs", "/apis/batch/v1"),
    ("daemonset", "daemonsets", "/apis/apps/v1"),
    ("deployment", "deployments", "/apis/apps/v1"),
    ("httproute", "httproutes", "/apis/gateway.networking.k8s.io/v1"),
    ("ingress", "ingresses", "/apis/networking.k8s.io/v1"),
    ("job", "jobs", "/apis/batch/v1"),
    ("namespace", "namespaces", "/api/v1"),
    ("networkpolicy", "networkpolicies", "/apis/networking.k8s.io/v1"),
    ("node", "nodes", "/api/v1"),
    ("pod", "pods", "/api/v1"),
    ("podmetrics", "pods", "/apis/metrics.k8s.io/v1beta1"),
    ("replicaset", "replicasets", "/apis/apps/v1"),
    ("service", "services", "/api/v1"),
    ("statefulset", "statefulsets", "/apis/apps/v1"),
];

/// Returns the name of an object that was read.
pub(super) fn name_of(kind: &str, object: &Value) -> ObjectName {
    let metadata = &object["metadata"];
    ObjectName::new(kind, text(&metadata["namespace"]), text(&metadata["name"]))
}

/// A request for the objects of one kind.
#[derive(Clone, Copy)]
pub(super) struct Query<'a> {
    kind: &'a str,
    /// Empty for all namespaces.
    namespace: &'a str,
    field_selector: &'a str,
    accept: &'static str,
}

impl<'a> Query<'a> {
    pub(super) fn new(kind: &'a str, namespace: &'a str) -> Self {
        Self {
            kind,
            namespace,
            field_selector: "",
            accept: JSON,
        }
    }

    pub(super) fn with_fields(self, field_selector: &'a str) -> Self {
        Self { field_selector, ..self }
    }

    pub(super) fn metadata_only(self) -> Self {
        Self {
            accept: METADATA,
            ..self
        }
    }

    /// Returns the plural and the path of the collection.
    fn collection(&self) -> Option<(&'static str, String)> {
        let (_, plural, api) = KINDS.iter().find(|(kind, ..)| *kind == self.kind)?;
        let path = match self.namespace {
            "" => format!("{api}/{plural}"),
            namespace => format!("{api}/namespaces/{}/{plural}", percent_encode(namespace)),
        };
        Some((*plural, path))
    }
}

#[derive(Default)]
struct Record {
    trace: Trace,
    /// The time of the quickest read.
    round_trip: Option<Duration>,
}

/// One investigation's access to the cluster and to its observer.
pub(super) struct Reader<'a> {
    pub(super) client: &'a Client,
    pub(super) deadline: Instant,
    observer: &'a dyn Observer,
    record: Mutex<Record>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(client: &'a Client, deadline: Instant, observer: &'a dyn Observer) -> Self {
        Self {
            client,
            deadline,
            observer,
            record: Mutex::default(),
        }
    }

    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns `None` if the object or the kind does not exist.
    async fn read(&self, query: Query<'_>, verb: &'static str, suffix: &str) -> Result<Option<Value>, Error> {
        let Some((resource, collection)) = query.collection() else {
            return Ok(None);
        };
        let path = format!("{collection}{suffix}");
        let start = Instant::now();
        let response = timeout_at(self.deadline, self.client.get_bytes(&path, query.accept)).await;
        let mut record = self.record();
        record.round_trip = record.round_trip.into_iter().chain([start.elapsed()]).min();
        match response {
            Ok(Ok(body)) => serde_json::from_slice(&body).map_err(|error| Error::Unreachable(error.into())),
            Ok(Err(ClientError::NotFound(_))) => Ok(None),
            Ok(Err(ClientError::Forbidden(_))) => Err(Error::Forbidden {
                verb,
                resource,
                namespace: query.namespace.to_owned(),
            }),
            Ok(Err(error)) => Err(Error::Unreachable(error)),
            Err(_) => Err(Error::TimedOut {
                server: self.client.server().to_owned(),
            }),
        }
    }

    pub(super) async fn get(&self, name: &ObjectName) -> Result<Option<Value>, Error> {
        // These would change the path of the request.
        if matches!(&*name.name, "" | "." | "..") {
            return Ok(None);
        }
        let suffix = format!("/{}", percent_encode(&name.name));
        self.read(Query::new(&name.kind, &name.namespace), "get", &suffix).await
    }

    /// Passes each object to `visit`, so that only one page is in memory.
    pub(super) async fn for_each(&self, query: Query<'_>, mut visit: impl FnMut(Value) + Send) -> Result<(), Error> {
        let mut parameters = format!("?limit={PAGE_SIZE}");
        if !query.field_selector.is_empty() {
            parameters = format!("{parameters}&fieldSelector={}", percent_encode(query.field_selector));
        }
        let mut suffix = parameters.clone();
        for _ in 0..MAX_PAGES {
            let Some(mut page) = self.read(query, "list", &suffix).await? else {
                return Ok(());
            };
            let items = page.get_mut("items").and_then(Value::as_array_mut);
            for item in items.into_iter().flatten() {
                item.pointer_mut("/metadata/managedFields").map(Value::take);
                visit(item.take());
            }
            match text(&page["metadata"]["continue"]) {
                "" => return Ok(()),
                token => suffix = format!("{parameters}&continue={}", percent_encode(token)),
            }
        }
        let limit = PAGE_SIZE * MAX_PAGES;
        let reason = text!("Only {} objects of kind {} were read", limit, query.kind);
        self.gap(Coverage::hidden(query.kind, reason));
        Ok(())
    }

    pub(super) async fn list(&self, query: Query<'_>) -> Result<Vec<Value>, Error> {
        let mut objects = Vec::new();
        self.for_each(query, |object| objects.push(object)).await?;
        Ok(objects)
    }

    /// Returns the time that the way to the API server adds to a request.
    pub(super) fn round_trip(&self) -> Duration {
        self.record().round_trip.unwrap_or_default()
    }

    /// Returns whether one GET may be sent, and then records it.
    #[must_use]
    pub(super) fn permit(&self, peer: &str) -> bool {
        let is_permitted = self.observer.permit(peer);
        self.record().trace.sent.extend(is_permitted.then(|| peer.to_owned()));
        is_permitted
    }

    pub(super) fn step(&self, status: StepStatus, text: Text) {
        let step = Step { status, text };
        self.observer.step(&step);
        self.record().trace.steps.push(step);
    }

    pub(super) fn gap(&self, gap: Coverage) {
        let gaps = &mut self.record().trace.gaps;
        if !gaps.contains(&gap) {
            gaps.push(gap);
        }
    }

    /// Returns the result of a read, or reports its failure as a gap.
    pub(super) fn or_gap<T>(&self, result: Result<T, Error>) -> Option<T> {
        let gap = match result {
            Ok(value) => return Some(value),
            Err(Error::Forbidden {
                verb,
                resource,
                namespace,
            }) => missing_permission(verb, resource, &namespace),
            Err(error) => Coverage::hidden(
                "path",
                text!("The path was not followed to its end: {}", quote(&error.to_string())),
            ),
        };
        self.gap(gap);
        None
    }

    /// Returns the steps, gaps and requests so far.
    pub(super) fn trace(&self) -> Trace {
        self.record().trace.clone()
    }
}

pub(super) fn missing_permission(verb: &str, resource: &str, namespace: &str) -> Coverage {
    let reason = text!("You may not {} {} in {}", verb, resource, scope(namespace));
    Coverage::hidden(resource, reason).with_remedy(text!("ask for that permission"))
}
