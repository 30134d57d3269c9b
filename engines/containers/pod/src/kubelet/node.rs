//! The loops of a node.

use std::{
    collections::{HashMap, HashSet},
    convert::Infallible,
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use qd_core::{Context, EngineHandle, Overflow, Record, Sender, Severity, Supervisor};
use qd_kube_client::{Client, ClientConfig, Error as KubeError, ListQuery, WatchEvent};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};

use crate::kubelet::{
    Command, Error, HostConfig, NodeState, PodHost,
    api::{self, ClusterResources, RETRIES},
    config::NodeConfig,
    endpoint::Endpoint,
    host::{Reporter, call},
    registration::{Registration, node_name},
};
use crate::{
    ARCH, Command as RunnerCommand, CommandError, PodRequest, PodSnapshot, Runner,
    k8s_openapi::api::core::v1::{Pod, PodStatus},
};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
const NODE_STATUS_INTERVAL: Duration = Duration::from_secs(300);
/// The limit for the last reports of a stopping node.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);
const EVENT_QUEUE_CAPACITY: usize = 1024;
const MAX_PARALLEL_REPORTS: usize = 8;

/// The node's knowledge about a pod that the cluster assigned to it.
#[derive(Default)]
struct Assignment {
    /// The pod, if it is not passed to the runner.
    refused: Option<Arc<PodSnapshot>>,
    /// The status that the API server has.
    reported: Option<PodStatus>,
    /// Whether the pod is terminating, and awaits its final deletion by the node.
    is_terminating: bool,
    is_deleted: bool,
}

struct Node {
    client: Client,
    registration: Registration,
    runner: EngineHandle<Runner>,
    reporter: Arc<Reporter>,
    events: Sender<Record>,
    /// By pod UID.
    assignments: Mutex<HashMap<String, Assignment>>,
    assignments_changed: Notify,
}

pub(crate) async fn run(
    host: &HostConfig,
    config: &NodeConfig,
    supervisor: &Supervisor,
    reporter: Arc<Reporter>,
    cx: &mut Context<PodHost>,
) -> Result<(), Error> {
    let (events, event_queue) = qd_core::stream::channel(EVENT_QUEUE_CAPACITY, Overflow::DropOldest);
    let start = async {
        let client = connect(config).await?;
        let endpoint = Endpoint::bind(config, &client).await?;
        let name = retry(&reporter, || node_name(&client, config.name.as_deref())).await?;
        let dir = config.state_dir.join(&name);
        let mut settings = host.runner(Arc::new(ClusterResources(client.clone())));
        (settings.state_dir, settings.node_name, settings.node_ip) = (Some(dir.clone()), name.clone(), config.ip);
        // The runner's lock keeps a second process away from the Node.
        let (runner, records) = reporter.start_runner(supervisor, settings).await?;
        let registration = Registration::new(client.clone(), name, endpoint.address, &dir);
        let registered = retry(&reporter, || registration.register(config.is_tainted)).await?;
        let node = Node {
            assignments: Mutex::default(),
            assignments_changed: Notify::new(),
            reporter: Arc::clone(&reporter),
            client,
            registration,
            runner,
            events,
        };
        node.announce(registered["spec"]["unschedulable"] == true);
        Ok::<_, Error>((node, Arc::new(endpoint), records))
    };
    let mut stop = cx.stop_token();
    let (node, endpoint, records) = tokio::select! {
        started = start => started?,
        () = stop.wait() => return Ok(()),
    };
    let commands = async {
        while let Some(request) = cx.next().await {
            request.reply.send(node.execute(request.command).await);
        }
    };
    tokio::select! {
        () = commands => {}
        () = stop.wait() => {}
        Err(error) = node.heartbeat() => return Err(error),
        Err(error) = node.watch() => return Err(error),
        Err(error) = reporter.forward(&node.runner, records, |record| node.emit(record)) => return Err(error),
        never = node.publish_changes() => match never {},
        never = node.report_changes() => match never {},
        never = api::send_events(&node.client, &node.registration.name, event_queue, &reporter) => match never {},
        never = endpoint.serve(&node.runner, &reporter) => match never {},
    }
    supervisor.shutdown(FLUSH_TIMEOUT).await;
    node.publish();
    let _best_effort = timeout(FLUSH_TIMEOUT, async {
        tokio::join!(node.report(), node.registration.patch_status(false, true))
    })
    .await;
    Ok(())
}

async fn connect(config: &NodeConfig) -> Result<Client, Error> {
    let (kubeconfig, context) = (Some(config.kubeconfig.clone()), config.context.clone());
    Client::connect(&ClientConfig {
        kubeconfig,
        context,
        in_cluster: false,
    })
    .await
    .map_err(|error| match error {
        // The client's message suggests KUBECONFIG, which a node ignores.
        KubeError::NoKubeconfig(path) => Error::Config(format!("no kubeconfig found at {path}")),
        other => other.into(),
    })
}

/// Repeats a step of the start until the server can be reached. Other errors need the user, and end the node.
async fn retry<T, F: Future<Output = Result<T, Error>>>(reporter: &Reporter, step: impl Fn() -> F) -> Result<T, Error> {
    let (mut was_forbidden, mut backoff) = (false, RETRIES.backoff());
    loop {
        match step().await {
            // A server that is starting forbids requests until it has loaded its roles.
            Err(Error::Kube(KubeError::Forbidden(_))) if !was_forbidden => was_forbidden = true,
            Err(Error::Kube(error)) if error.is_transient() || matches!(error, KubeError::Conflict(_)) => {
                reporter.set_problem("node", Some(error));
            }
            result => return result.inspect(|_| reporter.set_problem("node", None::<&str>)),
        }
        sleep(backoff.next_delay()).await;
    }
}

fn is_finished(status: &PodStatus) -> bool {
    matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"))
}

fn is_ready(status: &PodStatus) -> bool {
    status
        .conditions
        .iter()
        .flatten()
        .any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// Returns whether a pod is here only because its DaemonSet tolerates every taint.
fn is_foreign_daemon(pod: &Pod) -> bool {
    let placement = pod
        .spec
        .as_ref()
        .map(|spec| serde_json::json!([spec.node_selector, spec.affinity, spec.tolerations]));
    pod.metadata
        .owner_references
        .iter()
        .flatten()
        .any(|owner| owner.kind == "DaemonSet")
        && !placement.is_some_and(|placement| placement.to_string().contains(ARCH))
}

/// Describes a pod that the runner does not have.
fn snapshot_of(pod: Pod, status: PodStatus) -> Arc<PodSnapshot> {
    let [uid, namespace, name] =
        [&pod.metadata.uid, &pod.metadata.namespace, &pod.metadata.name].map(|text| text.clone().unwrap_or_default());
    Arc::new(PodSnapshot {
        uid,
        namespace,
        name,
        pod: Arc::new(pod),
        status,
        containers: Vec::new(),
    })
}

impl Node {
    fn announce(&self, is_cordoned: bool) {
        let (name, endpoint, server) = (
            self.registration.name.clone(),
            self.registration.endpoint,
            self.client.server().to_owned(),
        );
        self.reporter.log(
            Severity::Info,
            &format!("node {name} joined {server}, and serves logs at {endpoint}"),
        );
        if endpoint.ip().is_loopback()
            && !["//127.", "//[::1]", "//localhost"]
                .iter()
                .any(|local| server.contains(local))
        {
            let advice =
                "kubectl logs works only if the API server runs on this machine; otherwise pass --listen IP:PORT";
            self.reporter.set_problem("logs", Some(advice));
        }
        let state = NodeState {
            name,
            server,
            endpoint,
            is_connected: true,
            is_cordoned,
        };
        self.reporter.update(|snapshot| snapshot.node = Some(state));
    }

    fn emit(&self, record: Record) {
        if record.get("reason").is_some() {
            let _counted = self.events.offer(record.clone());
        }
        self.reporter.records.offer(record);
    }

    async fn execute(&self, command: Command) -> Result<String, Error> {
        let Command::Delete(uid) = command else {
            return Err(Error::runner("the cluster manages the pods of a node"));
        };
        let snapshot = self.reporter.published.load();
        let pod = snapshot
            .pods
            .iter()
            .find(|pod| pod.uid == uid)
            .ok_or_else(|| Error::runner("the pod no longer exists"))?;
        api::delete_pod(&self.client, pod, None).await?;
        Ok(format!("deleted {}", pod.name))
    }

    async fn heartbeat(&self) -> Result<Infallible, Error> {
        let mut status_due = Instant::now() + NODE_STATUS_INTERVAL;
        let mut backoff = RETRIES.backoff();
        loop {
            let is_status_due = Instant::now() >= status_due;
            let problem = match timeout(HEARTBEAT_INTERVAL, self.registration.heartbeat(is_status_due)).await {
                Ok(Ok(node)) => {
                    let is_cordoned = node["spec"]["unschedulable"] == true;
                    self.reporter
                        .update(|snapshot| snapshot.node.iter_mut().for_each(|node| node.is_cordoned = is_cordoned));
                    status_due = if is_status_due {
                        Instant::now() + NODE_STATUS_INTERVAL
                    } else {
                        status_due
                    };
                    None
                }
                Ok(Err(Error::Kube(error))) => Some(error.to_string()),
                Ok(Err(error)) => return Err(error),
                Err(_) => Some("the renewal of the node's lease timed out".to_owned()),
            };
            self.reporter.set_problem("node", problem.as_ref());
            sleep(if problem.is_some() {
                backoff.next_delay()
            } else {
                backoff.reset();
                HEARTBEAT_INTERVAL
            })
            .await;
        }
    }

    /// Keeps the runner's pods equal to the cluster's.
    async fn watch(&self) -> Result<Infallible, Error> {
        let field_selector = format!("spec.nodeName={}", self.registration.name);
        let mut watch = self.client.watch::<Pod>(ListQuery {
            field_selector,
            ..ListQuery::new("/api/v1/pods")
        });
        let mut was_connected = true;
        loop {
            let mut problem = None;
            match watch.next().await {
                WatchEvent::Replaced(list) => {
                    let listed: HashSet<&String> =
                        list.items.iter().filter_map(|pod| pod.metadata.uid.as_ref()).collect();
                    let gone = Vec::from_iter(
                        self.assignments
                            .lock()
                            .keys()
                            .filter(|uid| !listed.contains(uid))
                            .cloned(),
                    );
                    for uid in gone {
                        self.remove(uid).await?;
                    }
                    for pod in list.items {
                        self.apply(pod).await?;
                    }
                    call(&self.runner, RunnerCommand::Prune).await?;
                }
                WatchEvent::Applied(pod) => self.apply(pod).await?,
                WatchEvent::Deleted(pod) => self.remove(pod.metadata.uid.unwrap_or_default()).await?,
                WatchEvent::Failed { error, .. } => problem = Some(error),
            }
            let is_connected = problem.is_none();
            self.reporter.set_problem("watch", problem);
            if std::mem::replace(&mut was_connected, is_connected) != is_connected {
                self.reporter.update(|snapshot| {
                    snapshot
                        .node
                        .iter_mut()
                        .for_each(|node| node.is_connected = is_connected)
                });
                let change = if is_connected {
                    "reconnected to the API server"
                } else {
                    "disconnected; the pods keep running"
                };
                self.reporter.log(Severity::Info, change);
            }
            self.assignments_changed.notify_one();
        }
    }

    async fn remove(&self, uid: String) -> Result<(), Error> {
        self.assignments.lock().remove(&uid);
        call(&self.runner, RunnerCommand::Remove(uid)).await
    }

    async fn apply(&self, pod: Pod) -> Result<(), Error> {
        let (uid, listed) = (
            pod.metadata.uid.clone().unwrap_or_default(),
            pod.status.clone().unwrap_or_default(),
        );
        let refused = {
            let mut assignments = self.assignments.lock();
            let assignment = assignments.entry(uid.clone()).or_default();
            assignment.is_terminating = pod.metadata.deletion_timestamp.is_some();
            // The cluster marks the pods of a silent node as not ready, and only the node reverts that.
            assignment
                .reported
                .take_if(|status| is_ready(status) != is_ready(&listed) || status.phase != listed.phase);
            assignment.refused.clone()
        };
        if is_foreign_daemon(&pod) {
            // The DaemonSet would replace a failed pod at once, and forever.
            let phase = if pod.metadata.deletion_timestamp.is_some() {
                "Failed"
            } else {
                "Pending"
            };
            let message = format!("this node runs only WASI programs, and the DaemonSet does not select {ARCH}");
            self.refuse(pod, phase, "UnsupportedArchitecture", message, refused.is_none());
            return Ok(());
        }
        if refused.is_some() {
            return Ok(());
        }
        let request = Box::new(PodRequest {
            pod: pod.clone(),
            base_dir: None,
        });
        match self
            .runner
            .ask(RunnerCommand::Apply(request))
            .await
            .map_err(Error::runner)?
        {
            Ok(()) if is_finished(&listed) => call(&self.runner, RunnerCommand::Stop(uid)).await?,
            Ok(()) => {}
            Err(error @ CommandError::TooManyPods(_)) => {
                self.refuse(pod, "Failed", "OutOfpods", error.to_string(), true)
            }
            Err(error) => self.refuse(pod, "Failed", "UnexpectedAdmissionError", error.to_string(), true),
        }
        Ok(())
    }

    /// Gives a pod a status without running it, unless it has already finished.
    fn refuse(&self, mut pod: Pod, phase: &str, reason: &str, message: String, is_new: bool) {
        let (record, finished) = (
            self.reporter.record(Severity::Warn, &message),
            pod.status.take().filter(is_finished),
        );
        let is_new = is_new && finished.is_none();
        let status = PodStatus {
            phase: Some(phase.into()),
            reason: Some(reason.into()),
            message: Some(message),
            ..PodStatus::default()
        };
        let pod = snapshot_of(pod, finished.unwrap_or(status));
        if is_new {
            let record = record
                .field("namespace", &*pod.namespace)
                .field("pod", &*pod.name)
                .field("uid", &*pod.uid);
            self.emit(record.field("reason", reason).finish());
        }
        self.assignments.lock().entry(pod.uid.clone()).or_default().refused = Some(Arc::clone(&pod));
    }

    async fn publish_changes(&self) -> Infallible {
        let mut changes = self.runner.snapshots().watch();
        loop {
            tokio::select! {
                _ = changes.changed() => {}
                () = self.assignments_changed.notified() => {}
            }
            self.publish();
        }
    }

    fn publish(&self) {
        let mut pods = self.runner.snapshot().pods.clone();
        pods.extend(
            self.assignments
                .lock()
                .values()
                .filter_map(|assignment| assignment.refused.clone()),
        );
        self.reporter.update(|snapshot| snapshot.pods = pods);
    }

    async fn report_changes(&self) -> Infallible {
        let mut changes = self.reporter.published.watch();
        let mut backoff = RETRIES.backoff();
        loop {
            let error = self.report().await;
            self.reporter.set_problem("status", error.as_ref());
            match error {
                Some(_) => sleep(backoff.next_delay()).await,
                None => {
                    backoff.reset();
                    _ = changes.changed().await;
                }
            }
        }
    }

    /// Brings the API server up to date with every published pod. Returns an error if that must be tried again.
    async fn report(&self) -> Option<KubeError> {
        let snapshot = self.reporter.published.load();
        let (mut pods, mut pending, mut error) = (snapshot.pods.iter(), FuturesUnordered::new(), None);
        loop {
            while pending.len() < MAX_PARALLEL_REPORTS
                && let Some(pod) = pods.next()
            {
                pending.push(self.report_pod(pod));
            }
            match pending.next().await {
                Some(result) => error = error.or(result.err()),
                None => return error,
            }
        }
    }

    async fn report_pod(&self, pod: &PodSnapshot) -> Result<(), KubeError> {
        let update = |change: &dyn Fn(&mut Assignment)| self.assignments.lock().get_mut(&pod.uid).map(change);
        let check =
            |condition: &dyn Fn(&Assignment) -> bool| self.assignments.lock().get(&pod.uid).is_some_and(condition);
        if check(&|assignment| assignment.reported.as_ref() != Some(&pod.status)) {
            match api::patch_status(&self.client, pod).await {
                Ok(_) | Err(KubeError::NotFound(_)) => {}
                // The server will never accept this status, for example because the pod was replaced.
                Err(KubeError::Api { code: 422, message }) => {
                    self.reporter.log(
                        Severity::Warn,
                        &format!("cannot update the status of {}: {message}", pod.name),
                    );
                }
                Err(error) => return Err(error),
            }
            update(&|assignment| assignment.reported = Some(pod.status.clone()));
        }
        if pod.is_finished() && check(&|assignment| assignment.is_terminating && !assignment.is_deleted) {
            api::delete_pod(&self.client, pod, Some(0)).await?;
            update(&|assignment| assignment.is_deleted = true);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_daemon_sets_that_do_not_mention_wasi_are_foreign() {
        let is_foreign = |kind: &str, spec: Value| {
            is_foreign_daemon(
                &serde_json::from_value(json!({"metadata": {"ownerReferences": [{"kind": kind}]}, "spec": spec}))
                    .unwrap(),
            )
        };
        assert!(is_foreign(
            "DaemonSet",
            json!({"tolerations": [{"operator": "Exists"}]})
        ));
        assert!(!is_foreign("Job", json!({"tolerations": [{"operator": "Exists"}]})));
        assert!(!is_foreign(
            "DaemonSet",
            json!({"nodeSelector": {"kubernetes.io/arch": ARCH}})
        ));
    }
}
