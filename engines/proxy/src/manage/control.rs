//! The control socket, through which other processes inspect a proxy.
//!
//! A client sends one JSON line and receives JSON lines until either side closes. Slow readers block nothing: snapshots
//! are taken on demand, and flows come from a tap that counts its drops.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use qd_core::{EngineHandle, TimeContext, Timestamp};
use qd_proxy_telemetry::Flow as FlowRecord;
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt},
    net::{UnixListener, UnixStream},
};

use crate::{
    manage::caches::{CacheCommand, Purge},
    manage::engine::{Command, ProxyEngine, Reply},
    manage::tap_events::{POLL_INTERVAL, TapEvents, TapOptions},
    observe::{flow_record::LazyRecord, tap::TapRequest},
};

const MAX_REQUEST: u64 = 64 * 1024;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const QUEUE_CAPACITY: usize = 8192;
/// Pause after a batch of flows. It is short so that a batch is still in the CPU cache when it is freed.
const BATCH_PAUSE: Duration = Duration::from_millis(4);
const WRITE_BATCH_BYTES: usize = 64 * 1024;
const MAX_BODY_BYTES: usize = 256 * 1024;

/// A request on the control socket.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "ask", rename_all = "lowercase")]
pub enum ControlRequest {
    /// Stream snapshots.
    Snapshots {
        /// The interval in milliseconds.
        every_ms: u64,
    },
    /// Stream finished flows, one per line.
    Tap {
        /// A filter, in the shared language or mitmproxy's.
        filter: String,
    },
    /// Send stored flows as HAR entries.
    Har {
        /// A filter, as for `Tap`.
        filter: String,
        /// Whether to stream new flows afterwards.
        follow: bool,
    },
    /// Remove cache entries, and send their number.
    Purge(Purge),
}

/// A callback that returns the stored flows, oldest first.
pub type StoredFlows = Arc<dyn Fn() -> Vec<FlowRecord> + Send + Sync>;

/// A failure to open the control socket.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    /// The name is already in use.
    #[error("a proxy named {0} is already running")]
    Taken(String),
    /// The name is invalid.
    #[error("invalid proxy name `{0}`: expected 1-64 letters, digits, `-`, `_` or `.`, with no leading `.`")]
    Name(String),
    /// An I/O error.
    #[error("{path}: {source}")]
    Io {
        /// The socket's path.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

/// The socket of a running proxy; it is removed when this is dropped.
#[derive(Debug)]
pub struct Control {
    _file: qd_os::socket::SocketGuard,
    task: tokio::task::AbortHandle,
}

impl Drop for Control {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Returns the socket path for a proxy name.
pub fn socket(dir: &Path, name: &str) -> Result<PathBuf, ControlError> {
    let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    if name.is_empty() || name.len() > 64 || name.starts_with('.') || !name.chars().all(fits) {
        return Err(ControlError::Name(name.to_owned()));
    }
    Ok(dir.join(format!("{name}.sock")))
}

/// The proxies that have a socket in the directory, by name.
pub fn names(dir: &Path) -> Vec<String> {
    let mut names: Vec<String> = std::fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|e| e.file_name().to_str()?.strip_suffix(".sock").map(str::to_owned))
        .collect();
    names.sort();
    names
}

impl Control {
    /// Listens under `name`, in a directory private to the user.
    /// Fails if the name is invalid or in use, or on an I/O error.
    pub fn listen(
        runtime: &tokio::runtime::Handle,
        dir: &Path,
        name: &str,
        handle: EngineHandle<ProxyEngine>,
        kept: Option<StoredFlows>,
    ) -> Result<Control, ControlError> {
        let path = socket(dir, name)?;
        let fail = |source: io::Error| ControlError::Io {
            path: path.clone(),
            source,
        };
        if std::os::unix::net::UnixStream::connect(&path).is_ok() {
            return Err(ControlError::Taken(name.to_owned()));
        }
        // Remove a stale socket.
        let _not_there = std::fs::remove_file(&path);
        let (listener, file) = qd_os::socket::bind(&path).map_err(fail)?;
        let _guard = runtime.enter();
        let listener = UnixListener::from_std(listener).map_err(fail)?;
        let task = runtime.spawn(async move {
            loop {
                let Ok((stream, _)) = listener.accept().await else {
                    // No descriptors are left.
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                };
                let (handle, kept) = (handle.clone(), kept.clone());
                // A client may disconnect at any time.
                tokio::spawn(async move { drop(answer(stream, &handle, kept.as_ref()).await) });
            }
        });
        Ok(Control {
            _file: file,
            task: task.abort_handle(),
        })
    }
}

fn error(words: impl std::fmt::Display) -> String {
    format!("{}\n", serde_json::json!({ "error": words.to_string() }))
}

fn entry(flow: &FlowRecord) -> Option<String> {
    let entry = qd_proxy_telemetry::export::har_entry(flow);
    Some(format!("{}\n", serde_json::to_string(&entry).ok()?))
}

async fn answer(stream: UnixStream, handle: &EngineHandle<ProxyEngine>, kept: Option<&StoredFlows>) -> io::Result<()> {
    let (read, mut write) = stream.into_split();
    let mut text = String::new();
    let mut read = tokio::io::BufReader::new(read.take(MAX_REQUEST));
    if tokio::time::timeout(REQUEST_TIMEOUT, read.read_line(&mut text))
        .await
        .is_err()
    {
        return Ok(());
    }
    let ask: ControlRequest = match serde_json::from_str(&text) {
        Ok(ask) => ask,
        Err(e) => return write.write_all(error(e).as_bytes()).await,
    };
    let (filter, har, follow) = match ask {
        ControlRequest::Snapshots { every_ms } => {
            let every = Duration::from_millis(every_ms.clamp(50, 3_600_000));
            loop {
                let text = serde_json::to_string(&*handle.snapshot()).unwrap_or_default();
                write.write_all(format!("{text}\n").as_bytes()).await?;
                tokio::time::sleep(every).await;
            }
        }
        ControlRequest::Purge(purge) => {
            let text = match handle.ask(Command::Cache(CacheCommand::Purge(purge))).await {
                Ok(Reply::Purged(Ok(count))) => format!("{}\n", serde_json::json!({ "purged": count })),
                Ok(Reply::Purged(Err(e))) => error(e),
                _ => error("the proxy is not running"),
            };
            return write.write_all(text.as_bytes()).await;
        }
        ControlRequest::Tap { filter } => (filter, false, true),
        ControlRequest::Har { filter, follow } => (filter, true, follow),
    };
    let options: TapOptions = serde_json::from_str(&text).unwrap_or_default();
    let needs_bodies = har || options.messages || options.verbose || filter.contains("body") || filter.contains("~b");
    let at = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap_or_default();
    let now = TimeContext::local(Timestamp(i64::try_from(at.as_nanos()).unwrap_or(i64::MAX)));
    let filter = match qd_proxy_telemetry::filter(&filter, &now) {
        Ok(filter) => filter,
        Err(all) => {
            let words: Vec<String> = all.iter().map(ToString::to_string).collect();
            return write.write_all(error(words.join("; ")).as_bytes()).await;
        }
    };
    let mut tap = None;
    if follow {
        let request = TapRequest {
            queue: QUEUE_CAPACITY,
            body: if needs_bodies { MAX_BODY_BYTES } else { 0 },
        };
        match handle.ask(Command::Tap(request)).await {
            Ok(Reply::Tap(t)) => tap = Some(t),
            Ok(_) => return Ok(()),
            Err(e) => return write.write_all(error(e).as_bytes()).await,
        }
    }
    if har && let Some(kept) = kept {
        for flow in kept().iter().filter(|f| filter.matches(*f)) {
            write.write_all(entry(flow).unwrap_or_default().as_bytes()).await?;
        }
    }
    let Some(mut tap) = tap else { return Ok(()) };
    // Signals that the tap is active, and that its options were understood.
    write.write_all(b"{\"following\":true,\"options\":true}\n").await?;
    let (mut events, mut poll) = (TapEvents::new(options), tokio::time::interval(POLL_INTERVAL));
    poll.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut lost = 0;
    let mut gone = [0; 1];
    let (mut batch, mut lines) = (Vec::new(), String::new());
    loop {
        tokio::select! {
            flow = tap.next() => {
                let Some(flow) = flow else { return Ok(()) };
                batch.push(flow);
                tap.drain(&mut batch, QUEUE_CAPACITY);
                for flow in batch.drain(..) {
                    let record = LazyRecord::new(&flow);
                    if !filter.matches(&record) {
                        events.forget(flow.id);
                    } else if har {
                        lines.push_str(&entry(record.to_record()).unwrap_or_default());
                    } else {
                        events.finish(&flow, record.to_record(), &mut lines);
                    }
                    if lines.len() >= WRITE_BATCH_BYTES {
                        write.write_all(lines.as_bytes()).await?;
                        lines.clear();
                    }
                }
                write.write_all(lines.as_bytes()).await?;
                lines.clear();
                let dropped = tap.dropped();
                if dropped > lost {
                    let words = serde_json::json!({ "dropped": dropped - lost });
                    lost = dropped;
                    events.forget_ended();
                    write.write_all(format!("{words}\n").as_bytes()).await?;
                }
                // Batches are cheaper.
                tokio::time::sleep(BATCH_PAUSE).await;
            }
            _ = poll.tick(), if options.open => {
                for flow in tap.running(POLL_INTERVAL, usize::MAX) {
                    events.poll(&flow, &filter, &mut lines);
                    write.write_all(lines.as_bytes()).await?;
                    lines.clear();
                }
            }
            // Only detects that the client has closed.
            n = read.read(&mut gone) => if n.unwrap_or(0) == 0 { return Ok(()) },
        }
    }
}
