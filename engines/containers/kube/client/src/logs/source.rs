//! Reads one container's log across disconnects, restarts and replacements of its pod.

use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use qd_core::{
    follow::{FollowState, FollowStatus, LOGIN_RETRY, LogSource, ReadEnd, ReplayFilter},
    retry::Retry,
};
use serde_json::Value;
use tokio::{
    io::{AsyncWrite, AsyncWriteExt},
    time::timeout,
};

use super::LogLocation;
use crate::{Client, ClusterId, Error, client::ResponseBody, percent_encode};

const DEFAULT_CONTAINER_ANNOTATION: &str = "kubectl.kubernetes.io/default-container";
/// A silent stream is reopened after this time, in case its connection is dead.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The length at which the client splits a line.
const MAX_LINE_BYTES: usize = 16 << 20;

/// The object whose end is the end of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lifetime {
    /// One pod.
    Pod,
    /// Every pod that has the name, as in a StatefulSet.
    Name,
}

pub(super) struct ContainerLog<W> {
    location: LogLocation,
    lifetime: Lifetime,
    out: W,
    pub(super) client: Option<Client>,
    /// The cluster that the first client must reach.
    pub(super) cluster: Option<ClusterId>,
    /// The modification times of the client's kubeconfig files.
    config_times: Vec<Option<SystemTime>>,
    /// The UID of the pod that was last found.
    pub(super) uid: Option<Value>,
    has_opened: bool,
    is_closed: bool,
    filter: ReplayFilter,
    /// The last line of a stream if it had no end, and so may have been cut.
    unfinished: Vec<u8>,
    /// The restart count when a stream was last opened.
    run: Option<u64>,
    /// The status of a stopped container whose log was read to its end.
    finished: Option<Value>,
}

/// Returns the elements of the arrays `keys` of `object`.
pub(super) fn elements<'a, const N: usize>(object: &'a Value, keys: [&'a str; N]) -> impl Iterator<Item = &'a Value> {
    keys.into_iter().filter_map(|key| object[key].as_array()).flatten()
}

/// Returns the requested container of a pod, or else its default one. Fails if the pod has no such container.
pub fn choose_container(pod: &Value, requested: Option<&str>) -> Result<String, Error> {
    let containers = elements(&pod["spec"], ["containers", "initContainers", "ephemeralContainers"]);
    let names: Vec<&str> = containers.filter_map(|container| container["name"].as_str()).collect();
    let annotated = pod["metadata"]["annotations"][DEFAULT_CONTAINER_ANNOTATION].as_str();
    let default = annotated.filter(|name| names.contains(name)).or(names.first().copied());
    let name = requested.or(default).unwrap_or_default();
    if !names.contains(&name) {
        let pod = pod["metadata"]["name"].as_str().unwrap_or_default();
        return Err(Error::InvalidInput(format!(
            "container `{name}` not found in pod {pod} (known: {})",
            names.join(", ")
        )));
    }
    Ok(name.to_owned())
}

fn container_status<'a>(pod: &'a Value, container: &str) -> &'a Value {
    let keys = [
        "containerStatuses",
        "initContainerStatuses",
        "ephemeralContainerStatuses",
    ];
    let found = elements(&pod["status"], keys).find(|status| status["name"] == *container);
    found.unwrap_or(&Value::Null)
}

/// Returns whether a container will never run again in this pod.
fn has_ended(pod: &Value, container: &str) -> bool {
    let is_init = elements(&pod["spec"], ["initContainers"])
        .any(|spec| spec["name"] == *container && spec["restartPolicy"] != "Always");
    matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"))
        || is_init && container_status(pod, container)["state"]["terminated"]["exitCode"] == 0
}

/// Describes why a container is not running.
fn waiting(pod: &Value, container: &str) -> ReadEnd {
    let state = &container_status(pod, container)["state"];
    let reasons = [
        &state["waiting"]["reason"],
        &state["terminated"]["reason"],
        &pod["status"]["reason"],
    ];
    ReadEnd::Waiting(match reasons.into_iter().find_map(Value::as_str) {
        Some(reason) => format!("container {container} is not running ({reason})"),
        None => format!("container {container} is not running"),
    })
}

async fn config_times(client: &Client) -> Vec<Option<SystemTime>> {
    let mut times = Vec::new();
    for file in client.kubeconfig_files() {
        times.push(tokio::fs::metadata(file).await.and_then(|meta| meta.modified()).ok());
    }
    times
}

impl<W: AsyncWrite + Unpin + Send> ContainerLog<W> {
    pub(super) fn new(location: LogLocation, lifetime: Lifetime, out: W) -> Self {
        ContainerLog {
            location,
            lifetime,
            out,
            client: None,
            cluster: None,
            config_times: Vec::new(),
            uid: None,
            has_opened: false,
            is_closed: false,
            filter: ReplayFilter::default(),
            unfinished: Vec::new(),
            run: None,
            finished: None,
        }
    }

    /// Returns the client, or a new one if the kubeconfig has changed. A login or a cluster's restart rewrites it.
    ///
    /// Another server or CA is accepted only if it has the same pod, as after minikube has moved to another port.
    async fn connect(&mut self) -> Result<Client, Error> {
        if let Some(client) = self.client.clone()
            && (self.config_times.is_empty() || config_times(&client).await == self.config_times)
        {
            return Ok(client);
        }
        let expected = self.cluster.filter(|_| self.client.is_none());
        let client = Client::connect_to(&self.location.client_config(), expected).await?;
        if let Some(old) = self
            .client
            .clone()
            .filter(|old| old.cluster().id != client.cluster().id)
        {
            let (path, uid) = (self.pod_path(), self.uid.clone());
            match client.get(&path).await {
                Ok(pod) if uid.is_some_and(|uid| uid == pod["metadata"]["uid"]) => {}
                Ok(_) | Err(Error::NotFound(_)) => {
                    self.config_times = config_times(&old).await;
                    return Ok(old);
                }
                Err(_) => return Ok(old),
            }
        }
        self.config_times = config_times(&client).await;
        if !self.config_times.is_empty() {
            self.location.context = Some(client.context().to_owned());
        }
        Ok(self.client.insert(client).clone())
    }

    fn pod_path(&self) -> String {
        let LogLocation { namespace, pod, .. } = &self.location;
        format!(
            "/api/v1/namespaces/{}/pods/{}",
            percent_encode(namespace),
            percent_encode(pod)
        )
    }

    /// Returns the pod, or `None` if the one that was last found is gone. In that case the position is reset.
    async fn find_pod(&mut self, client: &Client) -> Result<Option<Value>, Error> {
        let path = self.pod_path();
        let pod = match client.get(&path).await {
            Err(Error::NotFound(_)) if self.uid.is_some() => None,
            result => Some(result?),
        };
        pod.iter().for_each(super::install_secrets);
        let uid = pod.as_ref().map(|pod| pod["metadata"]["uid"].clone());
        if self.uid.is_none() || uid == self.uid {
            self.uid = uid;
            return Ok(pod);
        }
        let unfinished = std::mem::take(&mut self.unfinished);
        self.write(&unfinished).await;
        if uid.is_none() || self.lifetime == Lifetime::Pod {
            return Ok(None);
        }
        (self.uid, self.filter, self.run, self.finished) = (uid, ReplayFilter::default(), None, None);
        Ok(pod)
    }

    /// Copies what the container has logged since the last call, until its stream ends.
    async fn attach(
        &mut self,
        client: &Client,
        pod: &Value,
        container: &str,
        progress: &FollowStatus,
    ) -> Result<ReadEnd, Error> {
        let status = container_status(pod, container);
        let is_running = status["state"]["running"].is_object();
        let has_run = status["state"]["terminated"].is_object() || status["lastState"]["terminated"].is_object();
        if !(is_running || has_run) || self.finished.as_ref() == Some(status) {
            return Ok(waiting(pod, container));
        }
        let run = status["restartCount"].as_u64().unwrap_or(0);
        if self.run.is_some_and(|last| last != run) {
            // The earlier run may have logged more while no stream was open. Its log may also be gone.
            match self.copy_previous(client, container).await {
                Ok(()) | Err(Error::Api { code: 400 | 500, .. } | Error::NotFound(_)) => {}
                Err(error) => return Err(error),
            }
        }
        let body = self.open(client, container, "follow=true").await?;
        self.run = Some(run);
        if is_running {
            progress.set(FollowState::Following);
        }
        self.drain(body, !is_running).await?;
        self.finished = (!is_running).then(|| status.clone());
        Ok(if is_running {
            ReadEnd::Closed
        } else {
            waiting(pod, container)
        })
    }

    async fn copy_previous(&mut self, client: &Client, container: &str) -> Result<(), Error> {
        let body = self.open(client, container, "previous=true").await?;
        self.drain(body, true).await
    }

    async fn open(&mut self, client: &Client, container: &str, mode: &str) -> Result<ResponseBody, Error> {
        let since = self.filter.resume_at().and_then(|at| Timestamp::from_second(at).ok());
        let since = since.map(|time| format!("&sinceTime={time}")).unwrap_or_default();
        let (path, container) = (self.pod_path(), percent_encode(container));
        let url = format!("{path}/log?container={container}&timestamps=true&{mode}{since}");
        let body = client.open(&url, "*/*").await?;
        self.has_opened = true;
        Ok(body)
    }

    /// Copies a stream. Unless the run `is_over`, a last line without an end is held until a second stream ends alike.
    async fn drain(&mut self, mut body: ResponseBody, is_over: bool) -> Result<(), Error> {
        self.filter.rewind();
        while !self.is_closed {
            let lines = match timeout(IDLE_TIMEOUT, body.read_lines(IDLE_TIMEOUT * 2)).await {
                Ok(lines) => lines?,
                Err(_) => None,
            };
            let Some(lines) = lines else { break };
            if is_over || lines.ends_with(b"\n") || lines.len() >= MAX_LINE_BYTES || lines == self.unfinished {
                if self.write(&lines).await {
                    self.unfinished.clear();
                }
            } else {
                self.unfinished = lines;
            }
        }
        Ok(())
    }

    /// Writes the new ones of `lines`, which start with timestamps, in the CRI format. Returns whether there were any.
    async fn write(&mut self, lines: &[u8]) -> bool {
        let mut output = Vec::with_capacity(lines.len() * 2);
        for line in lines.split_inclusive(|byte| *byte == b'\n') {
            convert(line.strip_suffix(b"\n").unwrap_or(line), &mut self.filter, &mut output);
        }
        if output.is_empty() {
            return false;
        }
        self.is_closed |= self.out.write_all(&output).await.is_err() || self.out.flush().await.is_err();
        true
    }
}

fn convert(line: &[u8], filter: &mut ReplayFilter, output: &mut Vec<u8>) {
    let mut parts = line.splitn(2, |byte| *byte == b' ');
    let time = parts
        .next()
        .and_then(|word| str::from_utf8(word).ok()?.parse::<Timestamp>().ok());
    let nanos = time.and_then(|time| i64::try_from(time.as_nanosecond()).ok());
    if !filter.admit(nanos.map(qd_core::Timestamp), line) {
        return;
    }
    // The kubelet's own error messages have no timestamp.
    let (time, text) = match time {
        Some(time) => (time, parts.next().unwrap_or_default()),
        None => (Timestamp::now(), line),
    };
    output.extend_from_slice(format!("{time:.9} stdout F ").as_bytes());
    output.extend_from_slice(text);
    output.push(b'\n');
}

impl<W: AsyncWrite + Unpin + Send> LogSource for ContainerLog<W> {
    type Error = Error;

    async fn read(&mut self, status: &FollowStatus) -> Result<ReadEnd, Error> {
        let client = self.connect().await?;
        let name = self.location.pod.clone();
        let Some(pod) = self.find_pod(&client).await? else {
            return Ok(match self.lifetime {
                Lifetime::Name if !self.location.previous => ReadEnd::Waiting(format!("pod {name} was deleted")),
                _ => ReadEnd::Finished,
            });
        };
        let container = choose_container(&pod, self.location.container.as_deref())?;
        if self.location.previous {
            self.copy_previous(&client, &container).await?;
            return Ok(ReadEnd::Finished);
        }
        let end = match self.attach(&client, &pod, &container, status).await {
            // The container is not ready yet, or the pod has just been deleted.
            Err(error @ (Error::Api { code: 400, .. } | Error::NotFound(_))) => ReadEnd::Waiting(error.to_string()),
            result => result?,
        };
        let has_ended = has_ended(&pod, &container);
        if has_ended && !self.has_opened && self.lifetime == Lifetime::Pod {
            let never_started = format!("pod {name} ended before container `{container}` started");
            return Err(Error::InvalidInput(never_started));
        }
        let is_finished = self.is_closed || has_ended && self.lifetime == Lifetime::Pod;
        Ok(if is_finished { ReadEnd::Finished } else { end })
    }

    fn progress(&self) -> u64 {
        self.filter.count()
    }

    fn retry(&self, error: &Error) -> Retry {
        match error {
            Error::InvalidInput(_) => Retry::Never,
            Error::Credentials(_) if self.has_opened => LOGIN_RETRY,
            // A server that is starting denies requests until it has loaded its roles.
            _ if self.has_opened && !self.location.previous => Retry::Backoff,
            _ => Retry::when(error.is_transient() && (self.uid.is_some() || self.lifetime == Lifetime::Name)),
        }
    }
}
