//! The logs of all pods that match a selector, now or later.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    ffi::OsString,
    fmt,
    os::unix::ffi::{OsStrExt, OsStringExt},
    path::PathBuf,
    str::FromStr,
};

use qd_core::follow::{FollowState, FollowStatus, follow};
use serde_json::Value;
use tokio::io::AsyncWrite;

use super::{
    LogLocation,
    source::{ContainerLog, Lifetime, elements},
};
use crate::{Client, ClientConfig, ClusterId, Error, ListQuery, Watch, WatchEvent, percent, percent_encode};

/// The logs of a changing set of pods: `kube://NAMESPACE/*[?selector=…&node=…&all-containers&context=…&kubeconfig=…]`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogSelector {
    /// The namespace (default: all, written `*`).
    pub namespace: Option<String>,
    /// A label selector; empty for none.
    pub labels: String,
    /// Selects the pods of this node.
    pub node: Option<String>,
    /// Selects every container, as in [`current_containers`].
    pub all_containers: bool,
    /// The context (default: the current one).
    pub context: Option<String>,
    /// The kubeconfig, as in [`ClientConfig::kubeconfig`].
    pub kubeconfig: Option<PathBuf>,
}

impl FromStr for LogSelector {
    type Err = Error;

    fn from_str(text: &str) -> Result<LogSelector, Error> {
        parse(text).ok_or_else(|| {
            let form = "kube://NAMESPACE/*[?selector=LABELS&node=NAME&all-containers&context=NAME&kubeconfig=FILE]";
            Error::InvalidInput(format!(
                "invalid log location `{}`: expected {form}",
                text.escape_debug()
            ))
        })
    }
}

fn parse(text: &str) -> Option<LogSelector> {
    let rest = text.strip_prefix("kube://")?;
    let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
    let namespace = path.strip_suffix("/*")?;
    let is_name = !namespace.is_empty() && namespace.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    let mut selector = LogSelector {
        namespace: is_name.then(|| namespace.to_owned()),
        ..LogSelector::default()
    };
    let decode = |value: &str| String::from_utf8(percent::decode(value)?).ok();
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        match parameter.split_once('=').unwrap_or((parameter, "")) {
            ("all-containers", "" | "true") => selector.all_containers = true,
            (_, "") => return None,
            ("selector", labels) => selector.labels = decode(labels)?,
            ("node", name) => selector.node = Some(decode(name)?),
            ("context", name) => selector.context = Some(decode(name)?),
            ("kubeconfig", file) => selector.kubeconfig = Some(OsString::from_vec(percent::decode(file)?).into()),
            _ => return None,
        }
    }
    (is_name || namespace == "*").then_some(selector)
}

impl fmt::Display for LogSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "kube://{}/*", self.namespace.as_deref().unwrap_or("*"))?;
        let pair = |name: &str, value: &[u8]| format!("{name}={}", percent::encode_except(value, b"/:@=,"));
        let parameters = [
            (!self.labels.is_empty()).then(|| pair("selector", self.labels.as_bytes())),
            self.node.as_ref().map(|name| pair("node", name.as_bytes())),
            self.all_containers.then(|| "all-containers".to_owned()),
            self.context.as_ref().map(|name| pair("context", name.as_bytes())),
            (self.kubeconfig.as_ref()).map(|file| pair("kubeconfig", file.as_os_str().as_bytes())),
        ];
        for (index, parameter) in parameters.iter().flatten().enumerate() {
            write!(f, "{}{parameter}", if index == 0 { '?' } else { '&' })?;
        }
        Ok(())
    }
}

impl LogSelector {
    /// Returns whether a `kube://` location has `*` in place of a pod's name.
    pub fn is_selector(location: &str) -> bool {
        location.split('?').next().is_some_and(|path| path.ends_with("/*"))
    }

    /// Returns a short name: the label selector, or else the node or the namespace.
    pub fn label(&self) -> String {
        match &self.node {
            _ if !self.labels.is_empty() => self.labels.clone(),
            Some(node) => format!("node/{node}"),
            None => format!("{}/*", self.namespace.as_deref().unwrap_or("*")),
        }
    }

    /// Starts to watch the pods. Fails only if the kubeconfig is unusable, or if the context names another cluster than
    /// `cluster`; `status` shows all other errors.
    pub async fn watch(self, cluster: Option<ClusterId>, status: FollowStatus) -> Result<PodLogs, Error> {
        let config = ClientConfig {
            kubeconfig: self.kubeconfig,
            context: self.context,
            in_cluster: false,
        };
        let client = Client::connect_to(&config, cluster).await?;
        let scope = self
            .namespace
            .map(|name| format!("/namespaces/{}", percent_encode(&name)));
        let mut query = ListQuery::new(format!("/api/v1{}/pods", scope.unwrap_or_default()));
        query.label_selector = self.labels;
        query.field_selector = self
            .node
            .map(|node| format!("spec.nodeName={node}"))
            .unwrap_or_default();
        Ok(PodLogs {
            watch: client.watch(query),
            client,
            all_containers: self.all_containers,
            status,
            known: HashMap::new(),
            pending: VecDeque::new(),
        })
    }
}

/// Returns the containers whose logs show a pod's present state. `None` stands for the default container.
///
/// Without `all`, these are the default container and any init container that holds it up.
pub fn current_containers(pod: &Value, all: bool) -> Vec<Option<&str>> {
    if all {
        let containers = elements(&pod["spec"], ["initContainers", "containers"]);
        return containers.map(|container| container["name"].as_str()).collect();
    }
    let blocking = elements(&pod["status"], ["initContainerStatuses"]).find(|status| status["ready"] != true);
    let blocking = blocking.map(|status| status["name"].as_str());
    blocking.into_iter().chain([None]).collect()
}

/// The logs that a [`LogSelector`] finds. Dropping it stops the watch.
#[derive(Debug)]
pub struct PodLogs {
    client: Client,
    watch: Watch<Value>,
    all_containers: bool,
    status: FollowStatus,
    /// The containers that were found, by the key of each existing pod.
    known: HashMap<String, HashSet<Option<String>>>,
    pending: VecDeque<PodLog>,
}

fn pod_key(pod: &Value) -> String {
    let metadata = &pod["metadata"];
    format!("{} {} {}", metadata["namespace"], metadata["name"], metadata["uid"])
}

impl PodLogs {
    /// Waits for the next change of the pods or of the connection. Cancel safe.
    pub async fn changed(&mut self) {
        match self.watch.next().await {
            WatchEvent::Replaced(list) => {
                let keys: HashSet<String> = list.items.iter().map(pod_key).collect();
                self.known.retain(|key, _| keys.contains(key));
                list.items.iter().for_each(|pod| self.add(pod));
            }
            WatchEvent::Applied(pod) => self.add(&pod),
            WatchEvent::Deleted(pod) => {
                self.known.remove(&pod_key(&pod));
            }
            WatchEvent::Failed { error, .. } => return self.status.set(FollowState::Reconnecting(error.to_string())),
        }
        let known = &self.known;
        self.pending.retain(|log| known.contains_key(&log.pod_key));
        self.status.set(if known.is_empty() {
            FollowState::Waiting("no pods match".to_owned())
        } else {
            FollowState::Following
        });
    }

    /// Returns the next log that was found. Each is returned once.
    pub fn take(&mut self) -> Option<PodLog> {
        self.pending.pop_front()
    }

    /// Returns the number of logs that were found and not taken.
    pub fn pending(&self) -> usize {
        self.pending.len()
    }

    fn add(&mut self, pod: &Value) {
        let text = |key: &str| pod["metadata"][key].as_str().unwrap_or_default().to_owned();
        let known = self.known.entry(pod_key(pod)).or_default();
        for container in current_containers(pod, self.all_containers) {
            let container = container.map(str::to_owned);
            if known.insert(container.clone()) {
                self.pending.push_back(PodLog {
                    client: self.client.clone(),
                    pod_key: pod_key(pod),
                    uid: pod["metadata"]["uid"].clone(),
                    location: LogLocation {
                        namespace: text("namespace"),
                        pod: text("name"),
                        container,
                        ..LogLocation::default()
                    },
                });
            }
        }
    }
}

/// The log of one container of one pod that a [`LogSelector`] has found.
#[derive(Debug)]
pub struct PodLog {
    client: Client,
    pod_key: String,
    uid: Value,
    location: LogLocation,
}

impl PodLog {
    /// Returns a short name, as [`LogLocation::label`] does.
    pub fn label(&self) -> String {
        self.location.label()
    }

    /// Returns a text that is equal for the same log, whichever selector found it.
    pub fn key(&self) -> String {
        format!("{} {}", self.pod_key, self.label())
    }

    /// Copies the log as [`LogLocation::copy_to`] does, and publishes its state.
    pub async fn follow(self, out: impl AsyncWrite + Unpin + Send, status: FollowStatus) -> Result<(), Error> {
        let mut source = ContainerLog::new(self.location, Lifetime::Pod, out);
        (source.client, source.uid) = (Some(self.client), Some(self.uid));
        follow(&mut source, &status).await
    }
}
