//! The `kube://` locations of container logs.

mod secrets;
mod selector;
mod source;

use std::{
    ffi::OsString,
    fmt,
    os::unix::ffi::{OsStrExt, OsStringExt},
    path::PathBuf,
    str::FromStr,
    time::Duration,
};

use qd_core::follow::{FollowStatus, follow};
use tokio::io::AsyncWrite;

use crate::{Client, ClientConfig, ClusterId, Error, client::ResponseBody, percent};
pub use secrets::install_secrets;
pub use selector::{LogSelector, PodLog, PodLogs, current_containers};
pub use source::choose_container;
use source::{ContainerLog, Lifetime};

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
    /// Returns `Ok` when the pod is deleted or has ended, a write fails, or a previous log is complete.
    ///
    /// # Errors
    ///
    /// Fails if the pod or container does not exist, if access is denied, or if the first attempt cannot read the log.
    pub async fn copy_to(self, out: impl AsyncWrite + Unpin + Send) -> Result<(), Error> {
        follow(
            &mut ContainerLog::new(self, Lifetime::Pod, out),
            &FollowStatus::default(),
        )
        .await
    }

    /// Like [`LogLocation::copy_to`], but publishes its state, waits for an unreachable server, and continues with each
    /// later pod of the same name. Fails if the context names another cluster than `cluster` at the start.
    pub async fn follow(
        self,
        cluster: Option<ClusterId>,
        out: impl AsyncWrite + Unpin + Send,
        status: FollowStatus,
    ) -> Result<(), Error> {
        let mut source = ContainerLog::new(self, Lifetime::Name, out);
        source.cluster = cluster;
        follow(&mut source, &status).await
    }

    fn client_config(&self) -> ClientConfig {
        ClientConfig {
            kubeconfig: self.kubeconfig.clone(),
            context: self.context.clone(),
            in_cluster: false,
        }
    }
}

/// A response that is read as it arrives, and is not resumed.
pub struct LineStream(ResponseBody);

impl LineStream {
    /// Returns one or more lines, or `None` at the end. Only the last line and a very long one can lack their end.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, Error> {
        // A followed log may be silent for any time.
        self.0.read_lines(Duration::from_secs(u32::MAX.into())).await
    }
}

impl Client {
    /// Opens the text at `path`, such as a pod's log.
    pub async fn lines(&self, path: &str) -> Result<LineStream, Error> {
        self.open(path, "*/*").await.map(LineStream)
    }
}
