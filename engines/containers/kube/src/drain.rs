//! Draining a node through evictions, by the rules of `kubectl drain --ignore-daemonsets`.

use std::time::Duration;

use qd_kube_client::{Client, Error as ClientError, ListQuery, PatchType, percent_encode};
use serde_json::{Value, json};
use tokio::{
    sync::{Semaphore, watch},
    time::sleep,
};

use crate::{
    BudgetCheck, Error, ObjectRef, budget,
    discovery::{array, text},
    selector::selector_text,
};

const EVICTION_RETRY: Duration = Duration::from_secs(5);
const TERMINATION_POLL: Duration = Duration::from_secs(1);
const MAX_CONCURRENT_REQUESTS: usize = 16;

/// The state of a pod in a drain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EvictionState {
    /// It stays on the node, for this reason.
    Skipped(&'static str),
    /// Its eviction has not been accepted or refused yet.
    Pending,
    /// Its eviction was refused for this reason, and is tried again.
    Blocked(String),
    /// It has been evicted and still exists.
    Terminating,
    /// It no longer exists.
    Gone,
    /// Its eviction failed for this reason, and is not tried again.
    Failed(String),
}

/// A pod on a node that is drained.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DrainedPod {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Whether no controller will replace it. kubectl needs `--force` for such a pod.
    pub is_unmanaged: bool,
    /// Whether it loses the data of an `emptyDir`. kubectl needs `--delete-emptydir-data` for such a pod.
    pub has_local_data: bool,
    /// Its state.
    pub state: EvictionState,
    /// The expected effect of disruption budgets.
    pub budget: BudgetCheck,
    uid: String,
}

impl DrainedPod {
    /// Returns whether evicting it loses the pod or its data.
    pub fn is_lossy(&self) -> bool {
        self.is_unmanaged || self.has_local_data
    }

    fn has_same_loss(&self, other: &DrainedPod) -> bool {
        self.uid == other.uid && self.is_unmanaged == other.is_unmanaged && self.has_local_data == other.has_local_data
    }

    fn path(&self) -> String {
        let [namespace, name] = [&self.namespace, &self.name].map(|text| percent_encode(text));
        format!("/api/v1/namespaces/{namespace}/pods/{name}")
    }
}

/// A running or finished drain. It is cancelled when its last clone is dropped, and the node then stays cordoned.
#[derive(Debug, Clone)]
pub struct Drain(watch::Receiver<Vec<DrainedPod>>);

impl Drain {
    /// Returns the node's pods in their current states.
    pub fn pods(&self) -> Vec<DrainedPod> {
        self.0.borrow().clone()
    }

    /// Returns whether a pod is still being evicted. Once it is false, [`Drain::pods`] is final.
    pub fn is_running(&self) -> bool {
        self.0.has_changed().is_ok()
    }
}

/// Lists a node's pods, and decides which of them a drain evicts.
pub(crate) async fn plan(client: &Client, node: &ObjectRef) -> Result<Vec<DrainedPod>, Error> {
    if !node.resource.is("nodes") {
        return Err(Error::Unavailable(format!("{} is not a node", node.label())));
    }
    node.read(client).await?;
    let query = ListQuery {
        field_selector: format!("spec.nodeName={}", node.name),
        ..ListQuery::new("/api/v1/pods")
    };
    let (objects, mut pods, mut evicted) = (client.list::<Value>(&query).await?.items, Vec::new(), Vec::new());
    for object in &objects {
        let pod = classify(client, object).await?;
        evicted.extend((pod.state == EvictionState::Pending).then_some(object));
        pods.push(pod);
    }
    let checks = budget::check(client, &evicted).await;
    let pending = pods.iter_mut().filter(|pod| pod.state == EvictionState::Pending);
    pending.zip(checks).for_each(|(pod, check)| pod.budget = check);
    Ok(pods)
}

async fn classify(client: &Client, pod: &Value) -> Result<DrainedPod, ClientError> {
    let (metadata, namespace) = (&pod["metadata"], text(&pod["metadata"]["namespace"]));
    let is_active = !matches!(text(&pod["status"]["phase"]), "Succeeded" | "Failed");
    let mut controller = (array(&metadata["ownerReferences"]).iter()).find(|owner| owner["controller"] == true);
    let mut state = EvictionState::Pending;
    if let Some(owner) = controller.filter(|owner| is_active && owner["kind"] == "DaemonSet")
        && owner["apiVersion"] == "apps/v1"
    {
        let [namespace, name] = [namespace, text(&owner["name"])].map(percent_encode);
        let path = format!("/apis/apps/v1/namespaces/{namespace}/daemonsets/{name}");
        match client.get(&path).await {
            Ok(_) => state = EvictionState::Skipped("DaemonSet"),
            Err(ClientError::NotFound(_)) => controller = None,
            Err(error) => return Err(error),
        }
    }
    if metadata["annotations"]["kubernetes.io/config.mirror"].is_string() {
        state = EvictionState::Skipped("mirror pod");
    }
    let can_lose = is_active && state == EvictionState::Pending;
    let mut volumes = array(&pod["spec"]["volumes"]).iter();
    Ok(DrainedPod {
        namespace: namespace.to_owned(),
        name: text(&metadata["name"]).to_owned(),
        is_unmanaged: can_lose && controller.is_none(),
        has_local_data: can_lose && volumes.any(|volume| volume["emptyDir"].is_object()),
        state,
        budget: BudgetCheck::Allowed,
        uid: text(&metadata["uid"]).to_owned(),
    })
}

/// Cordons the node and starts to evict its pods. Refused if that would lose a pod or data that `confirmed` lacks.
pub(crate) async fn start(client: &Client, node: &ObjectRef, confirmed: &[DrainedPod]) -> Result<Drain, Error> {
    if !node.resource.is("nodes") {
        return Err(Error::Unavailable(format!("{} is not a node", node.label())));
    }
    node.read(client).await?;
    let cordon = json!({"metadata": {"uid": node.uid}, "spec": {"unschedulable": true}});
    client.patch(&node.path(), PatchType::Merge, &cordon).await?;
    let stopped = |cause: String| Error::Unavailable(format!("{} is cordoned but not drained: {cause}", node.label()));
    // Pods may have been scheduled since the question.
    let pods = plan(client, node).await.map_err(|error| stopped(error.to_string()))?;
    if let Some(pod) = pods
        .iter()
        .find(|pod| pod.is_lossy() && !confirmed.iter().any(|other| other.has_same_loss(pod)))
    {
        return Err(stopped(format!(
            "the question did not cover the loss of pod {}/{} or its data; try again",
            pod.namespace, pod.name
        )));
    }
    let (progress, receiver) = watch::channel(pods.clone());
    let evictor = Evictor {
        client: client.clone(),
        progress,
        requests: Semaphore::new(MAX_CONCURRENT_REQUESTS),
    };
    tokio::spawn(async move {
        let pending = (0..pods.len()).filter(|index| pods[*index].state == EvictionState::Pending);
        let evictions = Vec::from_iter(pending.map(|index| evictor.run(index, &pods[index])));
        tokio::select! {
            biased;
            () = evictor.progress.closed() => {}
            _ = futures::future::join_all(evictions) => {}
        }
    });
    Ok(Drain(receiver))
}

struct Evictor {
    client: Client,
    progress: watch::Sender<Vec<DrainedPod>>,
    requests: Semaphore,
}

impl Evictor {
    async fn run(&self, index: usize, pod: &DrainedPod) {
        let report = |state| self.progress.send_modify(|pods| pods[index].state = state);
        let result = self.evict(pod, &report).await;
        report(result.map_or_else(
            |error| EvictionState::Failed(error.to_string()),
            |()| EvictionState::Gone,
        ));
    }

    /// Evicts a pod and waits until it is gone. There is no timeout, since the user sees the state and can cancel.
    async fn evict(&self, pod: &DrainedPod, report: &(dyn Fn(EvictionState) + Sync)) -> Result<(), ClientError> {
        let eviction = json!({
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"namespace": pod.namespace, "name": pod.name},
            "deleteOptions": {"preconditions": {"uid": pod.uid}},
        });
        let (path, mut is_evicted) = (format!("{}/eviction", pod.path()), false);
        loop {
            let permit = self.requests.acquire().await;
            let mut refusal = None;
            if !is_evicted {
                refusal = self.client.post(&path, &eviction).await.err();
                is_evicted = refusal.is_none();
            }
            let state = match (self.client.get(&pod.path()).await, refusal) {
                (Err(ClientError::NotFound(_)), _) => return Ok(()),
                (Ok(now), _) if now["metadata"]["uid"] != *pod.uid => return Ok(()),
                (_, Some(error)) | (Err(error), None) if !is_temporary(&error) => return Err(error),
                (Ok(_), Some(ClientError::Api { code: 429, message })) if message.contains("disruption budget") => {
                    EvictionState::Blocked(self.budget_of(pod).await.unwrap_or(message))
                }
                (_, Some(error)) | (Err(error), None) => EvictionState::Blocked(error.to_string()),
                (Ok(_), None) => EvictionState::Terminating,
            };
            report(state);
            drop(permit);
            sleep(if is_evicted { TERMINATION_POLL } else { EVICTION_RETRY }).await;
        }
    }

    /// Describes the disruption budget that covers a pod, if the user may list budgets.
    async fn budget_of(&self, pod: &DrainedPod) -> Option<String> {
        let namespace = percent_encode(&pod.namespace);
        for budget in budget::list(&self.client, &pod.namespace).await.ok()? {
            let (selector, status) = (&budget["spec"]["selector"], &budget["status"]);
            if selector.is_null() || status["disruptionsAllowed"].as_u64() > Some(0) {
                continue;
            }
            let query = ListQuery {
                label_selector: selector_text(selector),
                field_selector: format!("metadata.name={}", pod.name),
                ..ListQuery::new(format!("/api/v1/namespaces/{namespace}/pods"))
            };
            if !self.client.list::<Value>(&query).await.ok()?.items.is_empty() {
                let name = text(&budget["metadata"]["name"]);
                let (needed, healthy) = (&status["desiredHealthy"], &status["currentHealthy"]);
                return Some(format!(
                    "disruption budget {name} needs {needed} healthy, has {healthy}"
                ));
            }
        }
        None
    }
}

/// Returns whether an eviction may succeed later. The server returns 500 for a pod with several budgets.
fn is_temporary(error: &ClientError) -> bool {
    match error {
        ClientError::Api { code: 500, .. } => false,
        ClientError::Conflict(_) => true,
        ClientError::Forbidden(message) => message.contains("is being terminated"),
        error => error.is_transient(),
    }
}
