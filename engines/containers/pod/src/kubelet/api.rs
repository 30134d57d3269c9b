//! A node's requests about pods: their ConfigMaps, Secrets, tokens, statuses and events.

use std::{collections::HashMap, convert::Infallible, time::Duration};

use qd_core::{Receiver, Record, Severity, retry::RetryPolicy};
use qd_kube_client::{Client, Error, PatchType, percent_encode};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::kubelet::host::Reporter;
use crate::{
    PodSnapshot, ResourceError, ResourceFuture, Resources, TokenRequest,
    k8s_openapi::{
        api::core::v1::{ConfigMap, Secret},
        serde::de::DeserializeOwned,
    },
};

/// The longest delay is a small part of the 40 s after which the cluster gives up on a silent node.
pub(crate) const RETRIES: RetryPolicy = RetryPolicy::new(Duration::from_secs(1), Duration::from_secs(4));
/// The delays between attempts after a 403. The server learns asynchronously which objects a node's new pod may read.
const AUTHORIZER_DELAYS: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(500)];
const MAX_COUNTED_EVENTS: usize = 4096;
const MAX_EVENT_CHARS: usize = 1024;

pub(crate) fn path(namespace: &str, resource: &str, name: &str) -> String {
    format!(
        "/api/v1/namespaces/{}/{resource}/{}",
        percent_encode(namespace),
        percent_encode(name)
    )
}

/// Returns a list that replaces the stored one in a strategic merge patch, instead of being merged with it.
pub(crate) fn replacing(item: &Value) -> Value {
    json!([item, {"$patch": "replace"}])
}

/// The API server as the runner's source of objects.
#[derive(Debug)]
pub(crate) struct ClusterResources(pub(crate) Client);

impl ClusterResources {
    /// Reads `path`, or posts `body` to it.
    async fn request(&self, path: &str, body: Option<&Value>) -> Result<Value, Error> {
        let mut delays = AUTHORIZER_DELAYS.into_iter();
        loop {
            let response = match body {
                Some(body) => self.0.post(path, body).await,
                None => self.0.get(path).await,
            };
            match (response, delays.next()) {
                (Err(Error::Forbidden(_)), Some(delay)) => sleep(delay).await,
                (response, _) => return response,
            }
        }
    }

    async fn object<T: DeserializeOwned>(&self, path: String) -> Result<Option<T>, ResourceError> {
        match self.request(&path, None).await {
            // The parser's message could quote a secret.
            Ok(object) => {
                serde_json::from_value(object).map_err(|_| ResourceError(format!("invalid object at {path}")))
            }
            Err(Error::NotFound(_)) => Ok(None),
            Err(error) => Err(ResourceError(error.to_string())),
        }
    }
}

impl Resources for ClusterResources {
    fn config_map<'a>(&'a self, namespace: &'a str, name: &'a str) -> ResourceFuture<'a, Option<ConfigMap>> {
        Box::pin(self.object(path(namespace, "configmaps", name)))
    }

    fn secret<'a>(&'a self, namespace: &'a str, name: &'a str) -> ResourceFuture<'a, Option<Secret>> {
        Box::pin(self.object(path(namespace, "secrets", name)))
    }

    fn token<'a>(&'a self, request: TokenRequest<'a>) -> ResourceFuture<'a, Option<String>> {
        Box::pin(async move {
            let (pod, spec) = (&request.pod.metadata, request.pod.spec.as_ref());
            let account = spec
                .and_then(|spec| spec.service_account_name.as_deref())
                .unwrap_or("default");
            let path = path(
                pod.namespace.as_deref().unwrap_or("default"),
                "serviceaccounts",
                account,
            ) + "/token";
            let body = json!({"spec": {
                "audiences": request.audience.as_slice(),
                "expirationSeconds": request.expiration.as_secs(),
                "boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": pod.name, "uid": pod.uid},
            }});
            let response = self
                .request(&path, Some(&body))
                .await
                .map_err(|error| ResourceError(error.to_string()))?;
            Ok(response["status"]["token"].as_str().map(str::to_owned))
        })
    }
}

/// Writes a pod's status, and keeps the conditions that others set. It fails for a newer pod of the same name.
pub(crate) async fn patch_status(client: &Client, pod: &PodSnapshot) -> Result<Value, Error> {
    // Indexing adds a null for an absent field, which deletes the stored value.
    let clear_absent = |object: &mut Value| ["reason", "message"].into_iter().for_each(|key| _ = &mut object[key]);
    let mut status = json!(pod.status);
    clear_absent(&mut status);
    status
        .get_mut("conditions")
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
        .for_each(clear_absent);
    for key in ["podIPs", "hostIPs"] {
        if let Some(address) = status[key].get(0) {
            status[key] = replacing(address);
        }
    }
    let patch = json!({"metadata": {"uid": pod.uid}, "status": status});
    client
        .patch(
            &(path(&pod.namespace, "pods", &pod.name) + "/status"),
            PatchType::Strategic,
            &patch,
        )
        .await
}

/// Deletes a pod, but not a newer one of the same name. Without `grace_seconds`, the pod's own period applies.
pub(crate) async fn delete_pod(client: &Client, pod: &PodSnapshot, grace_seconds: Option<u32>) -> Result<(), Error> {
    let options = json!({"gracePeriodSeconds": grace_seconds, "preconditions": {"uid": pod.uid}});
    match client.delete(&path(&pod.namespace, "pods", &pod.name), &options).await {
        Ok(_) | Err(Error::NotFound(_) | Error::Conflict(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Creates an Event for each record, or raises the count of an equal one. It waits out an outage.
pub(crate) async fn send_events(
    client: &Client,
    node: &str,
    mut queue: Receiver<Record>,
    reporter: &Reporter,
) -> Infallible {
    // The name and count of each Event, by the hash of its contents.
    let mut sent: HashMap<u64, (String, u64)> = HashMap::new();
    let mut rejected = 0;
    while let Some(record) = queue.recv().await {
        let field = |name| record.get(name).map(|value| value.as_ref().text().into_owned());
        let (namespace, time) = (field("namespace").unwrap_or_default(), record.wall().0);
        let mut event = json!({
            "involvedObject": {
                "apiVersion": "v1", "kind": "Pod", "namespace": namespace, "name": field("pod"), "uid": field("uid"),
                "fieldPath": field("container").map(|name| format!("spec.containers{{{name}}}")),
            },
            "type": if record.severity() >= Severity::Warn { "Warning" } else { "Normal" },
            "reason": field("reason"),
            "message": String::from_iter(record.body().chars().take(MAX_EVENT_CHARS)),
            "source": {"component": "qd", "host": node},
        });
        if sent.len() >= MAX_COUNTED_EVENTS {
            sent.clear();
        }
        let hash = seahash::hash(event.to_string().as_bytes());
        let (name, count) = sent.entry(hash).or_insert_with(|| (format!("qd.{time:x}.{hash:x}"), 0));
        *count += 1;
        let time = json!(format!(
            "{:.0}",
            jiff::Timestamp::from_nanosecond(time.into()).unwrap_or_default()
        ));
        let repeat = json!({"count": count, "lastTimestamp": time});
        (event["metadata"], event["count"]) = (json!({"name": name}), json!(count));
        (event["firstTimestamp"], event["lastTimestamp"]) = (time.clone(), time);
        let mut backoff = RETRIES.backoff();
        loop {
            let result = match client
                .post(path(&namespace, "events", "").trim_end_matches('/'), &event)
                .await
            {
                Err(Error::Conflict(_)) => {
                    client
                        .patch(&path(&namespace, "events", name), PatchType::Merge, &repeat)
                        .await
                }
                result => result,
            };
            match result {
                Err(error) if error.is_transient() => sleep(backoff.next_delay()).await,
                // A namespace that is being deleted accepts no events.
                Err(Error::Forbidden(message)) if message.contains("being terminated") => break,
                Ok(_) | Err(Error::NotFound(_)) => break,
                Err(_) => break rejected += 1,
            }
        }
        let lost = rejected + queue.counters().dropped;
        reporter.set_problem(
            "events",
            (lost > 0).then(|| format!("{lost} events could not be sent to the cluster")),
        );
    }
    std::future::pending().await
}
