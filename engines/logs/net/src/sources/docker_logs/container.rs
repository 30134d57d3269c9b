//! One container's logs.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bollard::{Docker, container::LogOutput, query_parameters::LogsOptions};
use bytes::{Bytes, BytesMut};
use chrono::{DateTime, Utc};
use futures::{FutureExt, StreamExt};
use qd_core::Severity;
use qd_logs_codecs::multiline::Rules;
use qd_logs_model::{Context, EventKind, LogEvent, LogSchema, MAX_BATCH_EVENTS, Value};
use vrl::path::OwnedValuePath;

use super::{
    super::{EventSender, vector::batches},
    joiner::Joiner,
};

/// The maximum length of a merged line in bytes. The rest starts a new line.
const MAX_LINE: usize = 16 * 1024 * 1024;

/// State shared by all containers of a source.
pub(super) struct Shared {
    pub(super) docker: Docker,
    pub(super) sender: EventSender,
    pub(super) schema: LogSchema,
    pub(super) host_key: Option<OwnedValuePath>,
    pub(super) hostname: Arc<str>,
    /// Marks parts of lines that are not merged.
    pub(super) marker: Option<OwnedValuePath>,
    pub(super) merges: bool,
    pub(super) multiline: Option<Rules>,
    pub(super) backoff: Duration,
    pub(super) cx: Context,
}

enum StopReason {
    /// The pipeline closed.
    Pipeline,
    /// The container or the daemon stopped.
    Stream,
}

/// Reads one container until it ends.
pub(super) struct Follower {
    shared: Arc<Shared>,
    id: String,
    /// The time of the last line read, or the time at which to start.
    since: DateTime<Utc>,
    /// `since` at the start of this stream. Lines up to it are skipped. Many lines may share one timestamp.
    resumed: DateTime<Utc>,
    /// Parts of lines by stream: standard output and error.
    parts: [BytesMut; 2],
    /// The time of the last part.
    last_part: DateTime<Utc>,
    joiner: Joiner,
}

impl Follower {
    pub(super) fn new(shared: Arc<Shared>, id: String, since: DateTime<Utc>) -> Follower {
        Follower {
            joiner: Joiner::new(shared.multiline.clone(), shared.schema.message_key.clone()),
            shared,
            id,
            since,
            resumed: since,
            parts: Default::default(),
            last_part: since,
        }
    }

    /// Returns the time of the last line that was read.
    pub(super) async fn run(mut self) -> DateTime<Utc> {
        loop {
            let about = match self.shared.docker.inspect_container(&self.id, None).await {
                Ok(found) => found,
                // It is gone.
                Err(bollard::errors::Error::DockerResponseServerError { status_code: 404, .. }) => return self.since,
                Err(e) => {
                    self.warn(&format!("cannot inspect container {}: {e}", self.id));
                    tokio::time::sleep(self.shared.backoff).await;
                    continue;
                }
            };
            let mut base = Value::Object(Default::default());
            let mut set = |name: &str, v: Value| {
                base.insert(&OwnedValuePath::single_field(name), v);
            };
            let config = about.config.unwrap_or_default();
            let name = about.name.unwrap_or_default();
            set("container_id", Value::from(self.id.as_str()));
            set("container_name", Value::from(name.trim_start_matches('/')));
            set("image", Value::from(config.image.unwrap_or_default()));
            if let Some(created) = about.created {
                let created = created.to_string();
                let time = DateTime::parse_from_rfc3339(&created).map(|t| Value::Timestamp(t.to_utc()));
                set("container_created_at", time.unwrap_or_else(|_| Value::from(created)));
            }
            if let Some(labels) = config.labels.filter(|l| !l.is_empty()) {
                let labels = labels.into_iter().map(|(k, v)| (k.into(), Value::from(v))).collect();
                set("label", Value::Object(labels));
            }
            if let Some(path) = &self.shared.host_key {
                base.insert(path, Value::from(&*self.shared.hostname));
            }
            if let Some(path) = &self.shared.schema.source_type_key {
                base.insert(path, Value::from("docker_logs"));
            }
            let end = self.stream(&base).await;
            let _pipeline_may_have_ended = self
                .shared
                .sender
                .push(batches(self.joiner.take(None), EventKind::Log, 0))
                .await;
            match end {
                Ok(StopReason::Pipeline) => return self.since,
                // A daemon that restarts ends the stream as well.
                Ok(StopReason::Stream) if !self.runs().await => {
                    self.send_unfinished_lines(&base).await;
                    return self.since;
                }
                Ok(StopReason::Stream) => tokio::time::sleep(self.shared.backoff).await,
                Err(why) => {
                    self.warn(&format!("the log stream of container {} failed: {why}", self.id));
                    tokio::time::sleep(self.shared.backoff).await;
                }
            }
        }
    }

    /// Sends what a container that has stopped wrote without a line end.
    async fn send_unfinished_lines(&mut self, base: &Value) {
        let parts = ["stdout", "stderr"].into_iter().zip(std::mem::take(&mut self.parts));
        let parts = parts.filter(|(_, text)| !text.is_empty());
        let events: Vec<_> = parts
            .map(|(stream, text)| self.event(base, stream, text.freeze(), Some(self.last_part)))
            .collect();
        self.since = self.since.max(self.last_part);
        let _pipeline_may_have_ended = self.shared.sender.push(batches(events, EventKind::Log, 0)).await;
    }

    /// Whether the container is running. Assumes that it is if the daemon is unreachable.
    async fn runs(&self) -> bool {
        match self.shared.docker.inspect_container(&self.id, None).await {
            Ok(about) => about.state.and_then(|s| s.running).unwrap_or(false),
            Err(bollard::errors::Error::DockerResponseServerError { status_code: 404, .. }) => false,
            Err(_) => true,
        }
    }

    fn warn(&self, why: &str) {
        self.shared.cx.telemetry.error("connection_failed", "receiving");
        self.shared.cx.log.emit(Severity::Warn, why, Vec::new());
    }

    /// Reads to the end of the stream.
    async fn stream(&mut self, base: &Value) -> Result<StopReason, String> {
        let since = i32::try_from(self.since.timestamp()).unwrap_or(i32::MAX);
        let docker = self.shared.docker.clone();
        let options = LogsOptions {
            follow: true,
            stdout: true,
            stderr: true,
            timestamps: true,
            since,
            ..LogsOptions::default()
        };
        let mut stream = Box::pin(docker.logs(&self.id, Some(options)).fuse());
        // Partial lines from an interrupted stream are sent again.
        self.parts = Default::default();
        self.resumed = self.since;
        loop {
            let deadline = self.joiner.deadline();
            let expired = tokio::time::sleep_until(deadline.unwrap_or_else(Instant::now).into());
            let mut next = tokio::select! {
                biased;
                output = stream.next() => match output {
                    Some(output) => Some(output),
                    None => return Ok(StopReason::Stream),
                },
                () = expired, if deadline.is_some() => None,
            };
            let mut events = Vec::new();
            let mut broken = None;
            while let Some(output) = next.take() {
                match output {
                    Ok(output) => {
                        let is_stderr = matches!(output, LogOutput::StdErr { .. });
                        if let Some(event) = self.line(output, base) {
                            self.joiner.add(event, is_stderr, &mut events);
                        }
                    }
                    Err(e) => broken = Some(e.to_string()),
                }
                if broken.is_none() && events.len() < MAX_BATCH_EVENTS {
                    next = stream.next().now_or_never().flatten();
                }
            }
            events.extend(self.joiner.take(Some(Instant::now())));
            if self
                .shared
                .sender
                .push(batches(events, EventKind::Log, 0))
                .await
                .is_err()
            {
                return Ok(StopReason::Pipeline);
            }
            if let Some(why) = broken {
                return Err(why);
            }
        }
    }

    /// Returns a line's event, unless the line is incomplete or was already read.
    fn line(&mut self, output: LogOutput, base: &Value) -> Option<LogEvent> {
        let (stream, message) = match output {
            LogOutput::StdErr { message } => ("stderr", message),
            LogOutput::StdOut { message } | LogOutput::Console { message } => ("stdout", message),
            LogOutput::StdIn { message } => ("stdin", message),
        };
        self.shared.sender.received(message.len());
        let (time, mut text) = timestamped(message);
        if time.is_some_and(|time| time <= self.resumed) {
            return None;
        }
        let whole = text.last() == Some(&b'\n');
        if whole {
            text.truncate(text.len() - 1);
            if text.last() == Some(&b'\r') {
                text.truncate(text.len() - 1);
            }
        }
        self.last_part = time.unwrap_or(self.last_part);
        let slot = usize::from(stream == "stderr");
        let mut partial = !whole;
        if self.shared.merges
            && let Some(parts) = self.parts.get_mut(slot)
        {
            parts.extend_from_slice(&text);
            if !whole && parts.len() < MAX_LINE {
                return None;
            }
            text = parts.split().freeze();
            partial = false;
        }
        if whole {
            // Each part has its own timestamp, so only a complete line advances the position.
            self.since = self.since.max(time.unwrap_or(self.since));
        }
        let mut event = self.event(base, stream, text, time);
        if let (true, Some(marker)) = (partial, &self.shared.marker) {
            event.value.insert(marker, Value::Boolean(true));
        }
        Some(event)
    }

    fn event(&self, base: &Value, stream: &'static str, text: Bytes, time: Option<DateTime<Utc>>) -> LogEvent {
        let mut value = base.clone();
        value.insert(&self.shared.schema.message_key, Value::Bytes(text));
        value.insert(&OwnedValuePath::single_field("stream"), Value::from(stream));
        if let Some(path) = &self.shared.schema.timestamp_key {
            value.insert(path, Value::Timestamp(time.unwrap_or_else(Utc::now)));
        }
        LogEvent::new(value)
    }
}

/// Takes the time from the beginning of a line; a line without one is left as it is.
fn timestamped(message: Bytes) -> (Option<DateTime<Utc>>, Bytes) {
    let found = memchr::memchr(b' ', &message).and_then(|end| {
        let text = std::str::from_utf8(message.get(..end)?).ok()?;
        Some((DateTime::parse_from_rfc3339(text).ok()?.to_utc(), end))
    });
    match found {
        Some((time, end)) => (Some(time), message.slice(end + 1..)),
        None => (None, message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_stands_before_the_line() {
        let (time, text) = timestamped(Bytes::from_static(b"2024-01-02T03:04:05.000000006Z a b\n"));
        assert_eq!(time.unwrap().timestamp_subsec_nanos(), 6);
        assert_eq!(text, "a b\n");
        let (time, text) = timestamped(Bytes::from_static(b"no time\n"));
        assert!(time.is_none());
        assert_eq!(text, "no time\n");
    }
}
