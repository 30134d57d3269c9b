//! A client of the Container Runtime Interface, through which the kubelet uses containerd and CRI-O.

mod catalog;
mod describe;
mod exec;
mod grpc;
mod messages;
pub(crate) mod sockets;

use std::{
    collections::HashSet,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures::FutureExt;
use parking_lot::Mutex;
use prost::Message;
use serde_json::Value;

use crate::{
    Error, Operation,
    daemon::{CONNECT_TIMEOUT, REQUEST_TIMEOUT},
};
use catalog::{Catalog, Run};
use grpc::UNIMPLEMENTED;
use messages::{
    ContainerStatsResponse, ContainerStatusRequest, ContainerStatusResponse, ListContainersResponse,
    ListPodSandboxResponse, PodSandboxStatusResponse, StopContainerRequest, Text, VersionResponse,
};

/// The services to try. containerd before 1.6 has only the second.
const SERVICES: [&str; 2] = ["runtime.v1.RuntimeService", "runtime.v1alpha2.RuntimeService"];
/// The annotation in which the kubelet stores the pod's grace period, in seconds.
const GRACE_ANNOTATION: &str = "io.kubernetes.pod.terminationGracePeriod";
const DEFAULT_GRACE: Duration = Duration::from_secs(10);
/// Runtimes convert the grace period to 64-bit nanoseconds.
const MAX_GRACE_SECONDS: u32 = u32::MAX;

/// The state of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Created,
    Running,
    Exited,
    Unknown,
}

impl State {
    fn from_code(code: i32) -> Self {
        match code {
            0 => Self::Created,
            1 => Self::Running,
            2 => Self::Exited,
            _ => Self::Unknown,
        }
    }

    /// Returns Docker's name.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Running => "running",
            Self::Exited => "exited",
            Self::Unknown => "unknown",
        }
    }
}

/// The log of one run.
pub(crate) struct RunLog {
    pub(crate) id: String,
    /// Empty if the runtime discards the output.
    pub(crate) path: PathBuf,
    pub(crate) has_started: bool,
}

/// A runtime that has responded.
#[derive(Clone)]
pub(crate) struct Runtime {
    connection: grpc::Connection,
    service: &'static str,
    /// `containerd`, `cri-o`, `docker` for cri-dockerd, or `cri`.
    pub(crate) name: &'static str,
    /// The last list. A run's name and pod never change, so inspections by ID use it.
    catalog: Arc<Mutex<Arc<Catalog>>>,
}

/// Returns the error for something that only Docker and Podman can do.
pub(crate) fn unsupported() -> Error {
    let advice = "`kubectl debug` adds a container with tools to a pod";
    Error::Invalid(format!("unsupported for the containers of Kubernetes; {advice}"))
}

/// Turns the error for a removed container into `None`.
fn optional<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.is_not_found() => Ok(None),
        result => result.map(Some),
    }
}

fn id_request(id: &str) -> Vec<u8> {
    Text { value: id.to_owned() }.encode_to_vec()
}

impl Runtime {
    /// Connects. Fails with the status [`UNIMPLEMENTED`] if the server has no CRI.
    pub(crate) async fn connect(socket: &Path) -> Result<Self, Error> {
        let connection = grpc::Connection::new(socket)?;
        for service in SERVICES {
            let response = connection.call(format!("/{service}/Version"), Vec::new(), CONNECT_TIMEOUT);
            let version = match response.boxed().await {
                Ok(bytes) => VersionResponse::decode(bytes).map_err(Error::protocol)?,
                Err(Error::Rejected {
                    status: UNIMPLEMENTED, ..
                }) => continue,
                Err(Error::Rejected { message, .. }) => return Err(connection.connect_error(message)),
                Err(error) => return Err(error),
            };
            let mut names = ["containerd", "cri-o", "docker"].into_iter();
            return Ok(Self {
                connection,
                service,
                name: names.find(|name| *name == version.runtime_name).unwrap_or("cri"),
                catalog: Arc::default(),
            });
        }
        let cause = "the server has no CRI; check `disabled_plugins` in containerd's config.toml, and its log";
        Err(Error::Rejected {
            status: UNIMPLEMENTED,
            message: connection.connect_error(cause.to_owned()).to_string(),
        })
    }

    async fn call_within<T: Message + Default>(
        &self,
        method: &str,
        request: Vec<u8>,
        timeout: Duration,
    ) -> Result<T, Error> {
        let response = self
            .connection
            .call(format!("/{}/{method}", self.service), request, timeout);
        T::decode(response.boxed().await?).map_err(Error::protocol)
    }

    async fn call<T: Message + Default>(&self, method: &str, request: Vec<u8>) -> Result<T, Error> {
        self.call_within(method, request, REQUEST_TIMEOUT).await
    }

    async fn refresh(&self) -> Result<Arc<Catalog>, Error> {
        let containers: ListContainersResponse = self.call("ListContainers", Vec::new()).await?;
        let sandboxes: ListPodSandboxResponse = self.call("ListPodSandbox", Vec::new()).await?;
        let catalog = Arc::new(Catalog::new(containers.containers, sandboxes.items));
        *self.catalog.lock() = Arc::clone(&catalog);
        Ok(catalog)
    }

    /// Returns the last list if it has this ID, and otherwise a new one.
    async fn catalog_with(&self, id: &str) -> Result<Arc<Catalog>, Error> {
        let last = Arc::clone(&self.catalog.lock());
        if last.get(id).is_some() {
            Ok(last)
        } else {
            self.refresh().await
        }
    }

    async fn status(&self, id: &str, verbose: bool) -> Result<ContainerStatusResponse, Error> {
        let container_id = id.to_owned();
        let request = ContainerStatusRequest { container_id, verbose };
        self.call("ContainerStatus", request.encode_to_vec()).await
    }

    /// Returns the state of a run, or `None` if it was removed.
    pub(crate) async fn state(&self, id: &str) -> Result<Option<State>, Error> {
        let response = optional(self.status(id, false).await)?;
        Ok(response.map(|response| State::from_code(response.status.state)))
    }

    /// Lists the containers as Docker does, each by its last run.
    pub(crate) async fn summaries(&self) -> Result<Value, Error> {
        Ok(self.refresh().await?.current().map(describe::summary).collect())
    }

    /// Returns the JSON of `docker inspect` for a name or an ID prefix.
    pub(crate) async fn inspect(&self, key: &str) -> Result<Value, Error> {
        let catalog = self.catalog_with(key).await?;
        let run = catalog.get(key).map_or_else(|| catalog.find(key), Ok)?;
        let response = self.status(&run.container.id, true).await?;
        let earlier = catalog.earlier(run).last().map(|earlier| earlier.container.id.as_str());
        let previous = match earlier {
            Some(id) => optional(self.status(id, false).await)?.map(|response| response.status),
            None => None,
        };
        let sandbox = self.call("PodSandboxStatus", id_request(&run.container.pod_sandbox_id));
        // A pod whose network is broken still has containers to show.
        let sandbox: Option<PodSandboxStatusResponse> = sandbox.await.ok();
        let address = sandbox.map(|sandbox| sandbox.status.network.value);
        let address = address.as_deref().filter(|address| !address.is_empty());
        Ok(describe::inspection(
            run,
            &response,
            earlier.zip(previous.as_ref()),
            address,
        ))
    }

    /// Returns the CPU time and the memory in the format of Docker's statistics.
    pub(crate) async fn stats(&self, id: &str, timeout: Duration) -> Result<Value, Error> {
        let response: ContainerStatsResponse = self.call_within("ContainerStats", id_request(id), timeout).await?;
        Ok(describe::stats(&response.stats))
    }

    async fn stop(&self, id: &str, grace: Duration) -> Result<(), Error> {
        let seconds = grace.as_secs_f64().ceil().min(MAX_GRACE_SECONDS.into());
        let request = StopContainerRequest {
            container_id: id.to_owned(),
            timeout: seconds as i64,
        };
        let timeout = Duration::from_secs_f64(seconds) + REQUEST_TIMEOUT;
        self.call_within("StopContainer", request.encode_to_vec(), timeout)
            .await
    }

    /// Removes a run with the earlier ones, which would otherwise take its place in the list.
    async fn remove(&self, id: &str) -> Result<(), Error> {
        let catalog = self.refresh().await?;
        let run = catalog.find(id)?;
        let runs: Vec<&Run> = catalog.earlier(run).chain([run]).collect();
        for run in runs {
            optional(self.call::<()>("RemoveContainer", id_request(&run.container.id)).await)?;
        }
        Ok(())
    }

    pub(crate) async fn perform(&self, id: &str, operation: &Operation) -> Result<(), Error> {
        let status = self.status(id, false).await?.status;
        let refusal = match (operation, State::from_code(status.state)) {
            (Operation::Start, State::Running) => return Ok(()),
            (Operation::Start, State::Created) => return self.call("StartContainer", id_request(id)).await,
            (Operation::Start, _) => {
                "the CRI cannot start a container again; the kubelet creates a new one if the pod's restart policy allows"
            }
            (Operation::Stop(grace), _) => {
                let own = status
                    .annotations
                    .get(GRACE_ANNOTATION)
                    .and_then(|text| text.parse().ok());
                return self
                    .stop(id, grace.or(own.map(Duration::from_secs)).unwrap_or(DEFAULT_GRACE))
                    .await;
            }
            (Operation::Restart(_), _) => {
                "unsupported by the CRI; stop it, and the kubelet starts a new one if the pod's restart policy allows"
            }
            (Operation::Kill(signal), _) if !matches!(&*signal.to_uppercase(), "KILL" | "SIGKILL" | "9") => {
                "the CRI can send only KILL; `stop` sends the stop signal first"
            }
            (Operation::Kill(_), State::Running | State::Unknown) => return self.stop(id, Duration::ZERO).await,
            (Operation::Kill(_), _) => "it is not running",
            (Operation::Pause | Operation::Unpause, _) => "unsupported by the CRI",
            (Operation::Remove { volumes: true, .. }, _) => "its volumes belong to its pod, so -v is unsupported",
            // The runtime would kill it.
            (Operation::Remove { force: false, .. }, State::Running | State::Unknown) => {
                "it is running; stop it first, or force the removal"
            }
            (Operation::Remove { .. }, _) => return self.remove(id).await,
        };
        Err(Error::Invalid(refusal.to_owned()))
    }

    async fn logs(&self, ids: Vec<String>) -> Result<Vec<RunLog>, Error> {
        let mut logs = Vec::new();
        for id in ids {
            logs.extend(optional(self.status(&id, false).await)?.map(|response| RunLog {
                id,
                path: response.status.log_path.into(),
                has_started: response.status.started_at > 0,
            }));
        }
        Ok(logs)
    }

    /// Returns the runs of a container up to the one with this ID.
    pub(crate) async fn history(&self, id: &str) -> Result<History, Error> {
        let catalog = self.catalog_with(id).await?;
        catalog.find(id)?;
        let (runtime, id) = (self.clone(), id.to_owned());
        Ok(History { runtime, catalog, id })
    }
}

/// The runs of one container. It finds later ones even after the first has been removed.
pub(crate) struct History {
    runtime: Runtime,
    catalog: Arc<Catalog>,
    id: String,
}

impl History {
    /// Returns the logs of the first run and of the earlier ones, oldest first, except those in `known`.
    pub(crate) async fn earlier_logs(&self, known: &HashSet<String>) -> Result<Vec<RunLog>, Error> {
        let run = self.catalog.find(&self.id)?;
        let ids = self
            .catalog
            .earlier(run)
            .chain([run])
            .map(|run| run.container.id.clone());
        let ids = Vec::from_iter(ids.filter(|id| !known.contains(id)));
        self.runtime.logs(ids).await
    }

    /// Returns the logs of the later runs, oldest first, except those in `known`.
    pub(crate) async fn later_logs(&self, known: &HashSet<String>) -> Result<Vec<RunLog>, Error> {
        let (first, now) = (self.catalog.find(&self.id)?, self.runtime.refresh().await?);
        let mut ids = Vec::from_iter(now.siblings(first).map(|run| run.container.id.clone()));
        let start = ids.iter().position(|id| *id == self.id).unwrap_or(0);
        ids.drain(..start);
        ids.retain(|id| !known.contains(id));
        self.runtime.logs(ids).await
    }
}
