//! The `file` source: follows files.
//!
//! One thread finds and reads files ([`server`]), and another saves checkpoints ([`checkpoint`]). Files are identified
//! by inode and content ([`identify`]), so that no rotation scheme loses or repeats lines. Keys and defaults are
//! Vector's ([`config`]).

mod checkpoint;
pub mod config;
mod content;
mod discover;
mod extension;
mod finder;
mod identify;
mod mark;
mod metrics;
mod missed;
mod multiline;
mod notify;
mod pool;
mod rotated;
mod rotated_name;
mod server;
mod share;
mod split;
mod tail;

use std::{
    os::fd::OwnedFd,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant, SystemTime},
};

use qd_pipeline_model::{
    BoxFuture, BuildError, ComponentError, Context, Entry, EventKind, Origin, OutputPort, Shutdown, Source,
    SourceConfig, SourceOut, Value,
};
use rustix::event::{EventfdFlags, eventfd};

pub use self::extension::Extension;
use self::{
    checkpoint::{Store, StoreError},
    config::{FileConfig, Fingerprint, ReadFrom},
    finder::Finder,
    metrics::Metrics,
    server::{Plan, Server},
    split::Delimiter,
    tail::ReadContext,
};
use super::keys::{host_key, hostname, legacy_namespace};

/// How often changed checkpoints are saved. Lines delivered since the last save are repeated after a crash.
const CHECKPOINT_INTERVAL: Duration = Duration::from_millis(100);
/// How long a source waits for its predecessor to release the checkpoint directory.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the catalog entry.
pub fn entry() -> Entry<dyn SourceConfig> {
    Entry::source::<FileConfig>("file", "Follows files across rotation")
}

impl SourceConfig for FileConfig {
    fn outputs(&self) -> Vec<OutputPort> {
        vec![OutputPort::default_of(EventKind::Log)]
    }

    fn build(&self, cx: Context) -> BoxFuture<'_, Result<Box<dyn Source>, BuildError>> {
        Box::pin(async move { Ok(Box::new(self.source(cx, None)?) as Box<dyn Source>) })
    }
}

impl FileConfig {
    /// Builds a source that reads only the files which `extension` selects, and sends the events that it decodes.
    pub fn build_with(&self, cx: Context, extension: Box<dyn Extension>) -> Result<Box<dyn Source>, BuildError> {
        Ok(Box::new(self.source(cx, Some(extension))?))
    }

    fn source(&self, cx: Context, extension: Option<Box<dyn Extension>>) -> Result<FileSource, BuildError> {
        legacy_namespace(self.log_namespace)?;
        let charset = match &self.encoding {
            Some(e) => Some(encoding_rs::Encoding::for_label(e.charset.as_bytes()).ok_or_else(|| {
                BuildError::at(
                    "encoding.charset",
                    format!(
                        "unknown character set `{}`: expected a label of the Encoding Standard",
                        e.charset
                    ),
                )
            })?),
            None => None,
        };
        let delimiter = Delimiter::new(&self.line_delimiter, charset).ok_or_else(|| {
            let text = "the line delimiter must not be empty, and must exist in the character set";
            BuildError::at("line_delimiter", text)
        })?;
        let dir = self.data_dir.as_ref().unwrap_or(&cx.globals.data_dir).join(&*cx.id);
        // Only check the directory here. It is locked when the source runs, since its predecessor may still hold it.
        match Store::open(&dir) {
            Ok(_) => {}
            Err(StoreError::Busy { ref pid, .. }) if *pid == std::process::id().to_string() => {}
            Err(e) => return Err(BuildError::at("data_dir", e.to_string())),
        }
        let ignore_checkpoints = self.ignore_checkpoints.unwrap_or(self.start_at_beginning == Some(true));
        let schema = &cx.globals.log_schema;
        let mut fields = Vec::new();
        if let Some(path) = &schema.source_type_key {
            fields.push((path.clone(), Value::from("file")));
        }
        if let (Some(path), Some(host)) = (host_key(&self.host_key, schema), hostname(&cx)) {
            fields.push((path, host));
        }
        let plan = Plan {
            finder: Finder::new(self)?,
            reading: ReadContext {
                delimiter,
                max_line: self.max_line_bytes,
                charset,
                rules: multiline::rules(self)?,
                pool: pool::Pool::default(),
                extension,
            },
            origin: Origin {
                source: cx.id.clone(),
                source_type: "file",
                message: schema.message_key.clone(),
                timestamp: schema.timestamp_key.clone(),
                offset: self.offset_key.as_ref().and_then(|k| k.0.clone()),
                fields,
            },
            file_key: self.file_key.0.clone(),
            turn: self.max_read_bytes,
            oldest_first: self.oldest_first,
            from_end: self.read_from == ReadFrom::End,
            use_saved: !ignore_checkpoints,
            checksum: match self.fingerprint {
                Fingerprint::Checksum {
                    ignored_header_bytes,
                    lines,
                } => Some((lines, ignored_header_bytes)),
                Fingerprint::DevInode => None,
            },
            ignore_before: self
                .ignore_older_secs
                .and_then(|s| SystemTime::now().checked_sub(Duration::from_secs(s))),
            ignore_not_found: self.ignore_not_found,
            cooldown: Duration::from_millis(self.glob_minimum_cooldown_ms),
            remove_after: self.remove_after_secs.map(Duration::from_secs),
            rotate_wait: self.rotate_wait_secs.map(Duration::from_secs),
        };
        Ok(FileSource {
            plan,
            dir,
            metrics: Metrics::new(&cx, self.internal_metrics.include_file_tag),
            cx,
        })
    }
}

struct FileSource {
    plan: Plan,
    dir: PathBuf,
    metrics: Metrics,
    cx: Context,
}

impl Source for FileSource {
    fn run(self: Box<Self>, out: SourceOut, mut shutdown: Shutdown) -> BoxFuture<'static, Result<(), ComponentError>> {
        Box::pin(async move {
            let store = match self.take_directory(&mut shutdown).await? {
                Some(store) => Arc::new(store),
                None => return Ok(()),
            };
            let failed = |what: &str, e: std::io::Error| ComponentError::new(format!("cannot {what}: {e}"));
            let wake = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)
                .map_err(|e| failed("create an eventfd", e.into()))?;
            let waker: OwnedFd = wake.try_clone().map_err(|e| failed("duplicate an eventfd", e))?;
            let (done, finished) = tokio::sync::oneshot::channel::<()>();
            let stop = Arc::new(AtomicBool::new(false));
            let writer = spawn("checkpoints", {
                let (store, stop) = (store.clone(), stop.clone());
                move || {
                    while !stop.load(Ordering::Acquire) {
                        if store.is_dirty() {
                            store.save();
                        }
                        std::thread::park_timeout(CHECKPOINT_INTERVAL);
                    }
                }
            })?;
            let server = Server::new(
                self.plan,
                self.metrics,
                store,
                self.cx.aborted.clone(),
                out,
                shutdown.clone(),
                wake,
            );
            let reader = spawn("files", move || {
                server.run();
                stop.store(true, Ordering::Release);
                let _receiver_gone = done.send(());
            })?;
            let mut finished = std::pin::pin!(finished);
            tokio::select! {
                () = shutdown.wait() => {
                    let _full = rustix::io::write(&waker, &1u64.to_ne_bytes());
                    let _gone = finished.await;
                }
                _gone = &mut finished => {}
            }
            writer.thread().unpark();
            let ended = tokio::task::spawn_blocking(move || reader.join().is_ok() & writer.join().is_ok()).await;
            match ended {
                Ok(true) => Ok(()),
                _ => Err(ComponentError::new("file reader thread failed")),
            }
        })
    }
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<std::thread::JoinHandle<()>, ComponentError> {
    std::thread::Builder::new()
        .name(format!("logs-{name}"))
        .spawn(work)
        .map_err(|e| ComponentError::new(format!("cannot start a thread: {e}")))
}

impl FileSource {
    /// Locks the checkpoint directory, waiting for a predecessor in this process. Returns `None` on shutdown.
    async fn take_directory(&self, shutdown: &mut Shutdown) -> Result<Option<Store>, ComponentError> {
        let begin = Instant::now();
        loop {
            match qd_pipeline_model::blocking(|| Store::open(&self.dir)) {
                Ok(store) => return Ok(Some(store)),
                Err(StoreError::Busy { ref pid, .. })
                    if *pid == std::process::id().to_string() && begin.elapsed() < HANDOVER_TIMEOUT => {}
                Err(e) => return Err(ComponentError::new(e.to_string())),
            }
            tokio::select! {
                () = shutdown.wait() => return Ok(None),
                () = tokio::time::sleep(Duration::from_millis(20)) => {}
            }
        }
    }
}
