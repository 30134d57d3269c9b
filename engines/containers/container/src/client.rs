//! Requests to one endpoint, and to the set of selected ones.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bollard::query_parameters::{
    KillContainerOptions, RemoveContainerOptions, RestartContainerOptions, StopContainerOptions,
};
use futures::{FutureExt, StreamExt, TryFutureExt, future::join_all, stream};
use serde_json::Value;

use crate::daemonless::Store;
use crate::{
    Container, ContainerRow, Endpoint, Error, Usage,
    cri::Runtime,
    daemon::{Daemon, REQUEST_TIMEOUT},
    discovery,
    listing::{INSPECT_TIMEOUT, MAX_CONTAINERS},
    local,
    model::text,
    run_command,
    usage::Sample,
};

/// The wait for one daemon's list when that delays the containers of another.
const SHARED_LIST_TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const MAX_CONCURRENT_REQUESTS: usize = 8;
/// Docker responds to all pending statistics requests once a second, so they must run concurrently.
pub(crate) const MAX_CONCURRENT_SAMPLES: usize = 64;
/// The time to wait for a stop whose grace period only the daemon knows.
const STOP_TIMEOUT: Duration = Duration::from_secs(600);

/// Containers by ID.
pub(crate) type ContainerMap = HashMap<String, Arc<Container>>;

/// A change of a container's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    /// Starts it.
    Start,
    /// Stops it, and kills it after the grace period (default: the container's own, usually 10 s).
    Stop(Option<Duration>),
    /// Stops and starts it.
    Restart(Option<Duration>),
    /// Sends a signal, given by name or number.
    Kill(String),
    /// Freezes its processes.
    Pause,
    /// Resumes its processes.
    Unpause,
    /// Removes it.
    Remove {
        /// Whether to kill it first if it runs.
        force: bool,
        /// Whether to delete its anonymous volumes too.
        volumes: bool,
    },
}

impl Operation {
    /// Returns the verb for messages.
    #[must_use]
    pub fn verb(&self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Stop(_) => "stop",
            Self::Restart(_) => "restart",
            Self::Kill(_) => "kill",
            Self::Pause => "pause",
            Self::Unpause => "unpause",
            Self::Remove { .. } => "remove",
        }
    }
}

#[derive(Clone)]
pub(crate) enum Backend {
    Daemon(Daemon),
    Cri(Runtime),
    Local(Store),
}

/// A client of one endpoint.
#[derive(Clone)]
pub struct Client {
    pub(crate) endpoint: Endpoint,
    pub(crate) backend: Backend,
    pub(crate) source: &'static str,
}

/// Runs a blocking call on another thread.
pub(crate) async fn blocking<T: Send + 'static>(
    call: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    tokio::task::spawn_blocking(call).await.map_err(std::io::Error::from)?
}

/// Returns whether text can be a container's name or ID, and is therefore safe in a URL.
pub(crate) fn is_valid_key(key: &str) -> bool {
    key.starts_with(|c: char| c.is_ascii_alphanumeric())
        && key.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c))
}

impl Client {
    /// Connects and negotiates the API version.
    pub async fn connect(endpoint: &Endpoint) -> Result<Self, Error> {
        let backend = match endpoint {
            Endpoint::Local(dir) => {
                let store = Store::new(dir);
                blocking(move || Ok(store.list().map(|_| Backend::Local(store))?)).await?
            }
            Endpoint::Cri(socket) => Backend::Cri(Runtime::connect(socket).boxed().await?),
            _ => Backend::Daemon(Daemon::connect(endpoint).boxed().await?),
        };
        let is_rootless = matches!(endpoint, Endpoint::Unix(path) if discovery::is_user_socket(path));
        let source = match (&backend, is_rootless) {
            (Backend::Local(_), _) => "local",
            (Backend::Cri(runtime), _) => runtime.name,
            (Backend::Daemon(daemon), false) if daemon.is_podman => "podman",
            (Backend::Daemon(daemon), true) if daemon.is_podman => "podman-user",
            (Backend::Daemon(_), false) => "docker",
            (Backend::Daemon(_), true) => "docker-user",
        };
        Ok(Self {
            endpoint: endpoint.clone(),
            backend,
            source,
        })
    }

    /// Returns the JSON of `docker inspect`, with its secrets. `key` is a name, an ID or a unique ID prefix.
    pub async fn inspect_json(&self, key: &str) -> Result<Value, Error> {
        let result = match self.backend.clone() {
            Backend::Cri(runtime) => runtime.inspect(key).boxed().await,
            _ if !is_valid_key(key) => Err(Error::NotFound(key.to_owned())),
            Backend::Daemon(daemon) => daemon.get(&format!("/containers/{key}/json")).boxed().await,
            Backend::Local(store) => {
                let key = key.to_owned();
                blocking(move || Ok(local::inspection(&store.inspect(&key)?))).await
            }
        };
        result.map_err(|error| {
            if error.is_not_found() {
                Error::NotFound(key.to_owned())
            } else {
                error
            }
        })
    }

    pub(crate) fn parse(&self, json: &Value) -> Result<Arc<Container>, Error> {
        let mut container = Container::parse(json, &self.endpoint, self.source)?;
        if matches!(self.backend, Backend::Cri(_)) {
            // A pod groups containers as a Compose project does.
            container.project = container.name.rsplit_once('/').map(|(pod, _)| pod.to_owned());
        }
        Ok(Arc::new(container))
    }

    /// Returns `None` for a container that does not exist.
    pub(crate) async fn inspect(&self, key: &str) -> Result<Option<Arc<Container>>, Error> {
        match self.inspect_json(key).await {
            Err(Error::NotFound(_)) => Ok(None),
            result => self.parse(&result?).map(Some),
        }
    }

    /// Reads a container's counters. After a failure, they are unknown.
    pub(crate) async fn sample(&self, id: String) -> Sample {
        let stats = match self.backend.clone() {
            Backend::Daemon(daemon) => daemon.stats(&id, INSPECT_TIMEOUT).boxed().await,
            Backend::Cri(runtime) => runtime.stats(&id, INSPECT_TIMEOUT).boxed().await,
            Backend::Local(store) => {
                let sample = blocking(move || local::sample(&store, &id)).await;
                return sample.unwrap_or_else(|_| Sample::empty());
            }
        };
        stats.map_or_else(|_| Sample::empty(), |stats| Sample::from_stats(&stats))
    }

    /// Changes a container's state, and waits for the result. Returns a notice for the user, if there is one.
    pub async fn perform(&self, container: &Container, operation: &Operation) -> Result<Option<String>, Error> {
        let (id, operation) = (container.id.clone(), operation.clone());
        let docker = match self.backend.clone() {
            Backend::Daemon(daemon) => daemon.docker,
            Backend::Cri(runtime) => return runtime.perform(&id, &operation).boxed().await.map(|()| None),
            Backend::Local(store) => return blocking(move || local::perform(&store, &id, &operation)).await,
        };
        let grace = match operation {
            Operation::Stop(grace) | Operation::Restart(grace) => grace,
            _ => None,
        };
        let docker = docker.with_timeout(grace.map_or(STOP_TIMEOUT, |grace| grace.saturating_add(REQUEST_TIMEOUT)));
        let t = grace.map(|grace| grace.as_secs_f64().ceil() as i32);
        let request = match operation {
            Operation::Start => docker.start_container(&id, None).map_ok(drop).boxed(),
            Operation::Stop(_) => docker
                .stop_container(&id, Some(StopContainerOptions { t, signal: None }))
                .map_ok(drop)
                .boxed(),
            Operation::Restart(_) => {
                (docker.restart_container(&id, Some(RestartContainerOptions { t, signal: None }))).boxed()
            }
            Operation::Kill(signal) => docker
                .kill_container(&id, Some(KillContainerOptions { signal }))
                .boxed(),
            Operation::Pause => docker.pause_container(&id).boxed(),
            Operation::Unpause => docker.unpause_container(&id).boxed(),
            Operation::Remove { force, volumes } => {
                let options = RemoveContainerOptions {
                    force,
                    v: volumes,
                    ..Default::default()
                };
                docker.remove_container(&id, Some(options)).boxed()
            }
        };
        request.await?;
        Ok(None)
    }

    /// Returns a shell command that creates a similar container. Secrets are redacted unless `shows_secrets` is set.
    pub async fn run_command(&self, container: &Container, shows_secrets: bool) -> Result<String, Error> {
        let json = self.inspect_json(&container.id).await?;
        let (program, image) = match &self.backend {
            Backend::Local(_) => (&["qd", "container"][..], Value::Null),
            Backend::Cri(_) => {
                let message = "a container of Kubernetes has no run command; `kubectl get pod -o yaml` prints its pod";
                return Err(Error::Invalid(message.to_owned()));
            }
            Backend::Daemon(daemon) => {
                // Without the image, its defaults are repeated in the command.
                let path = format!("/images/{}/json", text(&json["Image"]).unwrap_or_default());
                let program: &[&str] = if daemon.is_podman { &["podman"] } else { &["docker"] };
                (program, daemon.get(&path).boxed().await.unwrap_or_default())
            }
        };
        Ok(run_command::format(program, &json, &image["Config"], shows_secrets))
    }
}

/// The containers of a [`ClientSet`].
#[derive(Debug, Default)]
pub struct Listing {
    /// The containers, ordered by name.
    pub rows: Vec<ContainerRow>,
    /// Limits that were reached, and containers whose details are missing.
    pub notices: Vec<String>,
    /// The errors of endpoints whose containers are missing.
    pub errors: Vec<Error>,
    /// Whether an endpoint has more containers than are listed.
    pub is_truncated: bool,
}

/// Orders rows by name, and removes those that a second socket of the same daemon has listed.
pub(crate) fn sort_rows(rows: &mut Vec<ContainerRow>) {
    // cri-dockerd lists Docker's containers under other names. Docker's own rows come first, and allow more.
    let is_cri = |row: &ContainerRow| matches!(row.container.endpoint, Endpoint::Cri(_));
    rows.sort_by_cached_key(|row| (row.container.id.clone(), row.is_stale, is_cri(row)));
    rows.dedup_by(|a, b| a.container.id == b.container.id);
    rows.sort_by(|a, b| a.container.name.cmp(&b.container.name));
}

/// Clients of all selected endpoints.
pub struct ClientSet {
    pub(crate) clients: Vec<Client>,
    /// The errors of endpoints that are unreachable.
    pub errors: Vec<Error>,
    /// Advice about daemons that are installed but have no socket.
    pub notices: Vec<String>,
}

impl ClientSet {
    /// Connects to the endpoints in `setting`, which commas separate (default: those of the environment, the Docker
    /// context or the standard sockets, and the local containers). Fails if one that was named is unreachable.
    pub async fn connect(setting: Option<String>) -> Result<Self, Error> {
        Self::connect_with(setting, true).await
    }

    /// Like [`ClientSet::connect`], but named endpoints that are unreachable also go to `errors`. It is for listing: a
    /// name that is looked up in the remaining endpoints may belong to another container than the one that was meant.
    pub async fn connect_reachable(setting: Option<String>) -> Result<Self, Error> {
        Self::connect_with(setting, false).await
    }

    async fn connect_with(setting: Option<String>, requires_named: bool) -> Result<Self, Error> {
        let selection = blocking(move || discovery::select(setting.as_deref())).await?;
        let mut set = Self {
            clients: Vec::new(),
            errors: Vec::new(),
            notices: selection.notices.clone(),
        };
        let results = join_all(selection.endpoints.iter().map(Client::connect)).await;
        for (endpoint, result) in selection.endpoints.iter().zip(results) {
            match result {
                Ok(client) => set.clients.push(client),
                Err(error) if selection.tolerance(endpoint).ignores(&error) => {}
                // A local store that cannot be read must not hide the daemon that DOCKER_HOST names.
                Err(error @ Error::Local(_)) if selection.endpoints.len() > 1 => set.errors.push(error),
                Err(error) if selection.is_explicit && requires_named => return Err(error),
                Err(error) => set.errors.push(error),
            }
        }
        Ok(set)
    }

    /// Finds a container by name, ID or ID prefix. Fails if several endpoints have one.
    pub async fn find(&self, key: &str) -> Result<(&Client, Arc<Container>), Error> {
        let (key, mut matches) = (key.trim_start_matches('/'), Vec::new());
        let mut ambiguity = None;
        for client in &self.clients {
            match client.inspect(key).await {
                // A pod may have the name of another endpoint's container.
                Err(error @ Error::Invalid(_)) => ambiguity = Some(error),
                result => matches.extend(result?.map(|container| (client, container))),
            }
        }
        // A name such as `db` is also an ID prefix.
        if matches.iter().any(|(_, container)| container.name == key) {
            matches.retain(|(_, container)| container.name == key);
        } else if let Some(error) = ambiguity {
            return Err(error);
        }
        matches.dedup_by(|a, b| a.1.id == b.1.id);
        if matches.len() > 1 {
            let describe = |(_, found): &(_, Arc<Container>)| format!("{} ({})", found.short_id(), found.endpoint);
            let list = Vec::from_iter(matches.iter().map(describe)).join(", ");
            let message = format!("container `{key}` is ambiguous: {list}; use its ID or name the endpoint");
            return Err(Error::Invalid(message));
        }
        matches.pop().ok_or_else(|| Error::NotFound(key.to_owned()))
    }

    /// Lists all containers. With `measures_usage`, it takes two samples of each active one, a second apart.
    /// The errors of endpoints go to [`Listing::errors`], unless no other endpoint has a container.
    pub async fn list(&self, measures_usage: bool) -> Result<Listing, Error> {
        let (mut listing, mut requests) = (Listing::default(), Vec::new());
        let daemons = self
            .clients
            .iter()
            .filter(|client| matches!(client.backend, Backend::Daemon(_)));
        let wait = if daemons.count() > 1 {
            SHARED_LIST_TIMEOUT
        } else {
            REQUEST_TIMEOUT
        };
        let known = ContainerMap::new();
        let lists = Vec::from_iter(self.clients.iter().map(|client| client.list(&known, wait).boxed()));
        let results = join_all(lists).await;
        for (client, result) in self.clients.iter().zip(results) {
            let (containers, notice) = match result {
                Ok(list) => list,
                Err(Error::Rejected { status, message }) => {
                    let message = format!("{}: {message}", client.endpoint);
                    listing.errors.push(Error::Rejected { status, message });
                    continue;
                }
                Err(error) => {
                    listing.errors.push(error);
                    continue;
                }
            };
            listing.is_truncated |= notice.is_some() && containers.len() >= MAX_CONTAINERS;
            listing.notices.extend(notice);
            requests.extend(containers.into_values().map(|container| async move {
                let mut usage = Usage::default();
                if measures_usage && container.is_active() && container.is_inspected {
                    let first = client.sample(container.id.clone()).await;
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    usage = client.sample(container.id.clone()).await.with_rates(&first).usage;
                }
                ContainerRow {
                    container,
                    usage,
                    is_stale: false,
                }
            }));
        }
        if requests.is_empty() && !listing.errors.is_empty() {
            return Err(listing.errors.remove(0));
        }
        listing.rows = stream::iter(requests).buffered(MAX_CONCURRENT_SAMPLES).collect().await;
        sort_rows(&mut listing.rows);
        Ok(listing)
    }
}
