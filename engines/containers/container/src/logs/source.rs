//! Follows a container's log across restarts and outages, and into each later container of the same name.

use std::{collections::HashSet, sync::Arc, time::Duration};

use futures::FutureExt;
use qd_core::{
    follow::{FollowState, FollowStatus, LOGIN_RETRY, LogSource, ReadEnd},
    retry::Retry,
};
use tokio::{sync::mpsc, time::Instant};

use super::{LogLine, LogLocation, LogOptions, cri, daemon::Reader, file};
use crate::{
    Client, ClientSet, Container, Error,
    client::{Backend, blocking},
};

/// The number of streams in a row that may yield only an error before following with an end reports it.
const MAX_FAILURES: u32 = 3;
/// The interval between checks of whether a local container runs.
const LOCAL_STATE_INTERVAL: Duration = Duration::from_secs(2);

/// Finds the container of a location, once its daemon is reachable.
pub(super) struct Lookup {
    pub(super) location: LogLocation,
    pub(super) found: Option<(Client, Arc<Container>)>,
}

impl LogSource for Lookup {
    type Error = Error;

    async fn read(&mut self, _: &FollowStatus) -> Result<ReadEnd, Error> {
        self.found = Some(self.location.find().boxed().await?);
        Ok(ReadEnd::Finished)
    }

    fn progress(&self) -> u64 {
        0
    }

    fn retry(&self, error: &Error) -> Retry {
        match error {
            _ if error.is_refused_login() => LOGIN_RETRY,
            Error::Rejected { status, .. } => Retry::from_response(*status, None),
            _ => Retry::when(matches!(error, Error::Connect { .. } | Error::Protocol(_))),
        }
    }
}

impl LogLocation {
    pub(super) async fn find(&self) -> Result<(Client, Arc<Container>), Error> {
        let clients = ClientSet::connect(self.endpoint.as_ref().map(ToString::to_string)).await?;
        let (client, container) = clients.find(&self.key).await?;
        Ok((client.clone(), container))
    }
}

pub(super) struct ContainerLog {
    client: Client,
    lines: mpsc::Sender<LogLine>,
    name: String,
    /// How long to wait for another container with the name, after the removal of one (default: forever).
    successor_timeout: Option<Duration>,
    /// The ID of the container that is read, unless it was removed.
    id: Option<String>,
    removed_at: Instant,
    reader: Reader,
    /// The IDs of the CRI's containers that have been read.
    runs: HashSet<String>,
    /// The progress in earlier containers.
    earlier: u64,
    /// The number of streams in a row that yielded only an error.
    failures: u32,
}

impl ContainerLog {
    /// With a `successor_timeout` of zero, the log ends with this container.
    pub(super) fn new(
        client: &Client,
        container: &Container,
        options: LogOptions,
        successor_timeout: Option<Duration>,
        lines: mpsc::Sender<LogLine>,
    ) -> Self {
        Self {
            client: client.clone(),
            lines,
            name: container.name.clone(),
            successor_timeout,
            id: Some(container.id.clone()),
            removed_at: Instant::now(),
            reader: Reader::new(options),
            runs: HashSet::new(),
            earlier: 0,
            failures: 0,
        }
    }

    /// Switches to the container that now has the name, if that is another one. Its whole log is new.
    async fn switch(&mut self) -> Result<(), Error> {
        if self.successor_timeout == Some(Duration::ZERO) {
            return Ok(());
        }
        let found = self.client.inspect(&self.name).await?;
        // A name such as `db` is also an ID prefix.
        if let Some(next) = found.filter(|next| next.name == self.name && Some(&next.id) != self.id.as_ref()) {
            self.earlier = self.progress() + 1;
            self.id = Some(next.id.clone());
            self.reader = Reader::new(LogOptions {
                tail: None,
                follow: true,
            });
        }
        Ok(())
    }

    /// Reads the current container until its stream ends. Returns `None` once it has been removed.
    async fn read_container(&mut self, id: String, status: &FollowStatus) -> Result<Option<ReadEnd>, Error> {
        let daemon = match self.client.backend.clone() {
            Backend::Daemon(daemon) => daemon,
            Backend::Cri(runtime) => {
                let (options, lines) = (self.reader.options, self.lines.clone());
                return match cri::send(&runtime, &id, options, &mut self.runs, lines, status).await {
                    Err(error) if !error.is_not_found() => Err(error),
                    _ => Ok(None),
                };
            }
            Backend::Local(store) => {
                let (key, options, lines) = (id.clone(), self.reader.options, self.lines.clone());
                let result = tokio::select! {
                    result = blocking(move || file::send(&store, &key, options, &lines)) => result,
                    never = publish_state(&self.client, &id, status) => match never {},
                };
                return match result {
                    Err(error) if !error.is_not_found() => Err(error),
                    _ => Ok(None),
                };
            }
        };
        let Some(container) = self.client.inspect(&id).await? else {
            self.reader.finish(&self.lines).await?;
            return Ok(None);
        };
        let before = self.reader.chunks;
        let read = self
            .reader
            .resume(&self.client, &daemon, &container, &self.lines)
            .boxed();
        let result = if container.is_active() {
            status.during(read).await
        } else {
            read.await
        };
        let is_stuck = self.reader.chunks == before
            && matches!(
                result,
                Err(
                    Error::Rejected {
                        status: 400..=403 | 405..=501,
                        ..
                    }
                    | Error::Protocol(_),
                )
            );
        self.failures = if is_stuck { self.failures + 1 } else { 0 };
        result?;
        if container.is_active() {
            return Ok(Some(ReadEnd::Closed));
        }
        if container.name != self.name {
            self.switch().await?;
        }
        Ok(Some(ReadEnd::Waiting(not_running(&container))))
    }
}

fn not_running(container: &Container) -> String {
    format!("container {} is {}", container.name, container.state)
}

/// Publishes whether a container runs, since its log file does not show that.
async fn publish_state(client: &Client, id: &str, status: &FollowStatus) -> std::convert::Infallible {
    loop {
        if let Ok(Some(container)) = client.inspect(id).await {
            status.set(if container.is_active() {
                FollowState::Following
            } else {
                FollowState::Waiting(not_running(&container))
            });
        }
        tokio::time::sleep(LOCAL_STATE_INTERVAL).await;
    }
}

impl LogSource for ContainerLog {
    type Error = Error;

    async fn read(&mut self, status: &FollowStatus) -> Result<ReadEnd, Error> {
        if self.id.is_none() {
            self.switch().boxed().await?;
        }
        if let Some(id) = self.id.clone() {
            if let Some(end) = self.read_container(id, status).boxed().await? {
                return Ok(end);
            }
            (self.id, self.removed_at, self.earlier) = (None, Instant::now(), self.earlier + 1);
        }
        let has_expired = (self.successor_timeout).is_some_and(|limit| self.removed_at.elapsed() >= limit);
        Ok(if has_expired || self.lines.is_closed() {
            ReadEnd::Finished
        } else {
            ReadEnd::Waiting(format!("container {} was removed", self.name))
        })
    }

    fn progress(&self) -> u64 {
        self.earlier + self.reader.chunks
    }

    fn retry(&self, error: &Error) -> Retry {
        if error.is_refused_login() {
            return LOGIN_RETRY;
        }
        // A log file keeps no position, so reading it again would repeat lines.
        let is_file = match self.client.backend {
            Backend::Local(_) => self.id.is_some(),
            Backend::Cri(_) => self.id.is_some() && matches!(error, Error::Invalid(_)),
            Backend::Daemon(_) => false,
        };
        // The log's driver does not support reading.
        let is_unsupported = matches!(error, Error::Rejected { status: 501, .. });
        let is_corrupt = self.successor_timeout.is_some() && self.failures >= MAX_FAILURES;
        Retry::when(!(is_file || is_unsupported || is_corrupt))
    }
}
