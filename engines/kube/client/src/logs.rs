//! Container logs: their `kube://` locations, and following them across disconnects and restarts.

use std::{
    ffi::OsString,
    fmt,
    os::unix::ffi::{OsStrExt, OsStringExt},
    path::PathBuf,
    str::FromStr,
    time::Duration,
};

use jiff::Timestamp;
use serde_json::Value;
use tokio::io::{AsyncWrite, AsyncWriteExt};

use crate::{Client, ClientConfig, Error, client::ResponseBody, percent, percent_encode};

const DEFAULT_CONTAINER_ANNOTATION: &str = "kubectl.kubernetes.io/default-container";
/// A silent stream is reopened after this time, in case its connection is dead.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(500);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(4);

/// The log of one container: `kube://NAMESPACE/POD[/CONTAINER][?context=…&kubeconfig=…&previous]`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogLocation {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub pod: String,
    /// The container (default: the one in the pod's default-container annotation, or else the first).
    pub container: Option<String>,
    /// The context (default: the current one).
    pub context: Option<String>,
    /// The kubeconfig, as in [`ClientConfig::kubeconfig`].
    pub kubeconfig: Option<PathBuf>,
    /// Selects the run before the container's last restart.
    pub previous: bool,
}

impl FromStr for LogLocation {
    type Err = Error;

    fn from_str(text: &str) -> Result<LogLocation, Error> {
        parse(text).ok_or_else(|| {
            let form = "kube://NAMESPACE/POD[/CONTAINER][?context=NAME&kubeconfig=FILE&previous]";
            Error::InvalidInput(format!(
                "invalid log location `{}`: expected {form}",
                text.escape_debug()
            ))
        })
    }
}

fn parse(text: &str) -> Option<LogLocation> {
    let rest = text.strip_prefix("kube://")?;
    let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
    let is_name = |name: &str| {
        name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
    };
    let mut names = path.split('/').map(str::to_owned);
    let (namespace, pod, container) = (names.next()?, names.next()?, names.next());
    if names.next().is_some() || !path.split('/').all(is_name) {
        return None;
    }
    let mut location = LogLocation {
        namespace,
        pod,
        container,
        ..LogLocation::default()
    };
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        match parameter.split_once('=').unwrap_or((parameter, "")) {
            ("previous", "" | "true") => location.previous = true,
            (_, "") => return None,
            ("context", name) => location.context = Some(String::from_utf8(percent::decode(name)?).ok()?),
            ("kubeconfig", file) => location.kubeconfig = Some(OsString::from_vec(percent::decode(file)?).into()),
            _ => return None,
        }
    }
    Some(location)
}

impl fmt::Display for LogLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "kube://{}/{}", self.namespace, self.pod)?;
        if let Some(container) = &self.container {
            write!(f, "/{container}")?;
        }
        let escape = |bytes: &[u8]| percent::encode_except(bytes, b"/:@");
        let parameters = [
            self.context
                .as_ref()
                .map(|name| format!("context={}", escape(name.as_bytes()))),
            self.kubeconfig
                .as_ref()
                .map(|file| format!("kubeconfig={}", escape(file.as_os_str().as_bytes()))),
            self.previous.then(|| "previous".to_owned()),
        ];
        for (index, parameter) in parameters.iter().flatten().enumerate() {
            write!(f, "{}{parameter}", if index == 0 { '?' } else { '&' })?;
        }
        Ok(())
    }
}

impl LogLocation {
    /// Returns a short name for a source column: `POD` or `POD/CONTAINER`, with ` (previous)` if that is set.
    pub fn label(&self) -> String {
        let container = self
            .container
            .as_ref()
            .map(|name| format!("/{name}"))
            .unwrap_or_default();
        format!(
            "{}{container}{}",
            self.pod,
            if self.previous { " (previous)" } else { "" }
        )
    }

    /// Writes the log's history and then follows it, as CRI lines. The API merges the streams, so all are `stdout`.
    ///
    /// Waits for a container that has not started, and continues across restarts and outages without repeating lines.
    /// Returns `Ok` when the pod is deleted, a write fails, or a previous log is complete.
    ///
    /// # Errors
    ///
    /// Fails if the pod or container does not exist, if access is denied, or if the first attempt cannot read the log.
    pub async fn copy_to(self, mut out: impl AsyncWrite + Unpin + Send) -> Result<(), Error> {
        follow(self, &mut out).await
    }
}

async fn follow(location: LogLocation, out: &mut (dyn AsyncWrite + Unpin + Send)) -> Result<(), Error> {
    let config = ClientConfig {
        kubeconfig: location.kubeconfig,
        context: location.context,
        in_cluster: false,
    };
    let client = Client::connect(&config).await?;
    let path = format!(
        "/api/v1/namespaces/{}/pods/{}",
        percent_encode(&location.namespace),
        percent_encode(&location.pod)
    );
    let mut pod = client.get(&path).await?;
    let container = choose_container(&pod, location.container)?;
    let uid = pod["metadata"]["uid"].clone();
    let mut follower = Follower {
        client,
        path,
        container,
        out,
        is_closed: false,
        cursor: Cursor::default(),
        run: None,
        finished: None,
    };
    if location.previous {
        return follower.copy("previous=true").await;
    }
    let mut interval = MIN_POLL_INTERVAL;
    loop {
        let before = follower.cursor.newest;
        let has_ended = matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
        match follower.attach(&pod).await {
            result if has_ended && follower.run.is_none() => {
                let (container, pod) = (&follower.container, &location.pod);
                let never_started = format!("pod {pod} ended before container `{container}` started");
                return result.and(Err(Error::InvalidInput(never_started)));
            }
            // The container is not ready yet, or the pod has just been deleted.
            Ok(()) | Err(Error::Api { code: 400, .. } | Error::NotFound(_)) => {}
            Err(error) if follower.run.is_none() => return Err(error),
            Err(_retried) => {}
        }
        if follower.is_closed {
            return Ok(());
        }
        if follower.cursor.newest != before {
            interval = MIN_POLL_INTERVAL;
        }
        pod = loop {
            tokio::time::sleep(interval).await;
            interval = MAX_POLL_INTERVAL.min(interval * 2);
            match follower.client.get(&follower.path).await {
                Ok(pod) if pod["metadata"]["uid"] == uid => break pod,
                Ok(_) | Err(Error::NotFound(_)) => return Ok(()),
                // A server that is starting denies requests until it has loaded its roles.
                Err(error) if error.is_transient() || matches!(error, Error::Forbidden(_)) => {}
                Err(error) => return Err(error),
            }
        };
    }
}

/// Returns the elements of the arrays `keys` of `object`.
fn elements<'a>(object: &'a Value, keys: [&'a str; 3]) -> impl Iterator<Item = &'a Value> {
    keys.into_iter().filter_map(|key| object[key].as_array()).flatten()
}

fn choose_container(pod: &Value, requested: Option<String>) -> Result<String, Error> {
    let containers = elements(&pod["spec"], ["containers", "initContainers", "ephemeralContainers"]);
    let names: Vec<&str> = containers.filter_map(|container| container["name"].as_str()).collect();
    let annotated = pod["metadata"]["annotations"][DEFAULT_CONTAINER_ANNOTATION].as_str();
    let default = annotated.filter(|name| names.contains(name)).or(names.first().copied());
    let name = requested.as_deref().or(default).unwrap_or_default();
    if !names.contains(&name) {
        let pod = pod["metadata"]["name"].as_str().unwrap_or_default();
        return Err(Error::InvalidInput(format!(
            "container `{name}` not found in pod {pod} (known: {})",
            names.join(", ")
        )));
    }
    Ok(name.to_owned())
}

struct Follower<'a> {
    client: Client,
    /// The pod's API path.
    path: String,
    container: String,
    out: &'a mut (dyn AsyncWrite + Unpin + Send),
    is_closed: bool,
    cursor: Cursor,
    /// The restart count when a stream was last opened.
    run: Option<u64>,
    /// The status of a stopped container whose log was read to its end.
    finished: Option<Value>,
}

impl Follower<'_> {
    /// Copies what the container has logged since the last call, until its stream ends.
    async fn attach(&mut self, pod: &Value) -> Result<(), Error> {
        let keys = [
            "containerStatuses",
            "initContainerStatuses",
            "ephemeralContainerStatuses",
        ];
        let Some(status) = elements(&pod["status"], keys).find(|status| status["name"] == *self.container) else {
            return Ok(());
        };
        let is_running = status["state"]["running"].is_object();
        let has_run = status["state"]["terminated"].is_object() || status["lastState"]["terminated"].is_object();
        if !(is_running || has_run) || self.finished.as_ref() == Some(status) {
            return Ok(());
        }
        let run = status["restartCount"].as_u64().unwrap_or(0);
        if self.run.is_some_and(|last| last != run) {
            // The earlier run may have logged more while no stream was open. Its log may also be gone.
            if let Err(error @ Error::Unreachable { .. }) = self.copy("previous=true").await {
                return Err(error);
            }
        }
        let body = self.open("follow=true").await?;
        self.run = Some(run);
        self.drain(body).await?;
        self.finished = (!is_running).then(|| status.clone());
        Ok(())
    }

    async fn copy(&mut self, mode: &str) -> Result<(), Error> {
        let body = self.open(mode).await?;
        self.drain(body).await
    }

    async fn open(&mut self, mode: &str) -> Result<ResponseBody, Error> {
        // The API truncates `sinceTime` to seconds.
        let since = self
            .cursor
            .newest
            .map(|time| format!("&sinceTime={time:.0}"))
            .unwrap_or_default();
        let url = format!(
            "{}/log?container={}&timestamps=true&{mode}{since}",
            self.path,
            percent_encode(&self.container)
        );
        self.client.open(&url, "*/*").await
    }

    async fn drain(&mut self, mut body: ResponseBody) -> Result<(), Error> {
        self.cursor.rewind();
        while let Some(lines) = body.read_lines(IDLE_TIMEOUT).await? {
            let mut output = Vec::with_capacity(lines.len() * 2);
            for line in lines.strip_suffix(b"\n").unwrap_or(&lines).split(|byte| *byte == b'\n') {
                self.cursor.convert(line, &mut output);
            }
            if self.out.write_all(&output).await.is_err() || self.out.flush().await.is_err() {
                self.is_closed = true;
                break;
            }
        }
        Ok(())
    }
}

/// The position in a log, which drops the lines that a reopened stream repeats.
#[derive(Default)]
struct Cursor {
    newest: Option<Timestamp>,
    /// The number of lines written with the timestamp `newest`.
    written: usize,
    /// While a stream repeats old lines, the number of those with the timestamp `newest` that are still to come.
    repeats: Option<usize>,
}

impl Cursor {
    fn rewind(&mut self) {
        self.repeats = self.newest.map(|_| self.written);
    }

    /// Appends `line`, which starts with a timestamp, to `output` in the CRI format, unless it was written before.
    fn convert(&mut self, line: &[u8], output: &mut Vec<u8>) {
        let mut parts = line.splitn(2, |byte| *byte == b' ');
        let time = parts
            .next()
            .and_then(|word| str::from_utf8(word).ok()?.parse::<Timestamp>().ok());
        if let Some(repeats) = &mut self.repeats {
            if time < self.newest {
                return;
            }
            if time == self.newest && *repeats > 0 {
                *repeats -= 1;
                return;
            }
            self.repeats = None;
        }
        if time > self.newest {
            (self.newest, self.written) = (time, 0);
        }
        self.written += usize::from(time == self.newest);
        // The kubelet's own error messages have no timestamp.
        let text = if time.is_some() {
            parts.next().unwrap_or_default()
        } else {
            line
        };
        let time = time.or(self.newest).unwrap_or_else(Timestamp::now);
        output.extend_from_slice(format!("{time:.9} stdout F ").as_bytes());
        output.extend_from_slice(text);
        output.push(b'\n');
    }
}
