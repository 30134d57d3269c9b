//! Finds the exit code of a container's previous run, which daemons reset when the next one starts.

use std::time::Duration;

use bollard::query_parameters::EventsOptions;
use futures::{FutureExt, StreamExt, TryStreamExt};

use crate::{Client, Container, Endpoint, Error};

const HISTORY_TIMEOUT: Duration = Duration::from_secs(10);

impl Client {
    /// Returns the code of the exit at [`Container::finished`], or `None` if the daemon's events no longer have it.
    pub async fn last_exit_code(&self, container: &Container) -> Result<Option<i64>, Error> {
        if matches!(self.endpoint, Endpoint::Cri(_)) {
            return Ok(self.inspect_json(&container.id).await?["PreviousRun"]["ExitCode"].as_i64());
        }
        let (daemon, Some(finished)) = (self.docker_api()?, container.finished) else {
            return Ok(None);
        };
        let seconds = |nanos: i64| nanos / 1_000_000_000;
        let end = container.started.unwrap_or(finished).max(finished);
        let options = EventsOptions {
            since: Some(seconds(finished.0).to_string()),
            // Podman 4 closes the stream before it has sent anything if this time has passed.
            until: (!daemon.is_podman).then(|| (seconds(end.0) + 1).to_string()),
            filters: Some([("container".to_owned(), vec![container.id.clone()])].into()),
        };
        let mut events = daemon.docker.events(Some(options)).boxed();
        let find = async {
            while let Some(event) = events.try_next().await? {
                if matches!(event.action.as_deref(), Some("die" | "died")) && event.time_nano >= Some(finished.0) {
                    let attributes = event.actor.and_then(|actor| actor.attributes).unwrap_or_default();
                    let code = attributes.get("exitCode").or(attributes.get("containerExitCode"));
                    return Ok(code.and_then(|code| code.parse().ok()));
                }
            }
            Ok(None)
        };
        tokio::time::timeout(HISTORY_TIMEOUT, find.boxed())
            .await
            .unwrap_or(Ok(None))
    }
}
