//! The component traits, and the handles that connect components to the pipeline.

use std::{
    fmt::Debug,
    path::PathBuf,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::sync::watch;
use vrl::path::OwnedValuePath;

use crate::{Batch, DeadLetter, EventKind, Finalizers, InternalLog, Telemetry};

/// A boxed future.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A failure to build a component from its configuration.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct BuildError {
    /// The operation, the cause and the fix.
    pub message: String,
    /// The path of the offending key, outermost first; empty if the whole component is at fault.
    pub path: Vec<String>,
}

impl BuildError {
    /// Creates an error about the whole component.
    pub fn new(message: impl Into<String>) -> BuildError {
        BuildError {
            message: message.into(),
            path: Vec::new(),
        }
    }

    /// Creates an error about one dotted key, such as `encoding.codec`.
    pub fn at(key: &str, message: impl Into<String>) -> BuildError {
        BuildError {
            message: message.into(),
            path: key.split('.').map(str::to_owned).collect(),
        }
    }
}

/// A fatal error in a running component.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ComponentError(pub String);

impl ComponentError {
    /// Creates an error. The message should give the cause and the fix.
    pub fn new(message: impl Into<String>) -> ComponentError {
        ComponentError(message.into())
    }
}

/// The error returned by a send while the pipeline is stopping.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the pipeline is stopping")]
pub struct PipelineClosed;

/// The paths of Vector's standard event fields.
#[derive(Debug, Clone, PartialEq)]
pub struct LogSchema {
    /// The text, `.message`.
    pub message_key: OwnedValuePath,
    /// The timestamp, `.timestamp`; `None` if disabled.
    pub timestamp_key: Option<OwnedValuePath>,
    /// The host, `.host`.
    pub host_key: Option<OwnedValuePath>,
    /// The kind of source, `.source_type`.
    pub source_type_key: Option<OwnedValuePath>,
    /// Metadata of dropped events, `.metadata`.
    pub metadata_key: Option<OwnedValuePath>,
}

impl Default for LogSchema {
    fn default() -> Self {
        let key = OwnedValuePath::single_field;
        LogSchema {
            message_key: key("message"),
            timestamp_key: Some(key("timestamp")),
            host_key: Some(key("host")),
            source_type_key: Some(key("source_type")),
            metadata_key: Some(key("metadata")),
        }
    }
}

/// Settings shared by all components of a pipeline.
#[derive(Debug, Clone)]
pub struct Globals {
    /// The directory for checkpoints and disk buffers. Each component uses a subdirectory named after its ID.
    pub data_dir: PathBuf,
    /// The time zone for timestamps that have none; `None` is the local zone.
    pub timezone: Option<String>,
    /// The paths of the standard fields.
    pub log_schema: LogSchema,
    /// The machine's name, for `host`.
    pub hostname: Arc<str>,
    /// The configured proxy settings.
    pub proxy: Arc<ProxySettings>,
}

/// Proxies of outgoing requests.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ProxySettings {
    /// Whether proxies are used.
    pub enabled: bool,
    /// For `http://`.
    pub http: Option<String>,
    /// For `https://`.
    pub https: Option<String>,
    /// Hosts that are reached directly.
    pub no_proxy: Vec<String>,
}

/// The environment in which a component is built.
#[derive(Debug, Clone)]
pub struct Context {
    /// Its id.
    pub id: Arc<str>,
    /// The pipeline-wide settings.
    pub globals: Arc<Globals>,
    /// Its metrics.
    pub telemetry: Telemetry,
    /// Its internal log.
    pub log: InternalLog,
    /// Set when the pipeline abandons events in flight; for [`crate::Token::abort_flag`].
    pub aborted: Arc<AtomicBool>,
}

/// An output of a component.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutputPort {
    /// Its name; `None` is the default one, named as the component.
    pub name: Option<String>,
    /// The event kinds it produces; empty means the same as the input.
    pub kinds: Vec<EventKind>,
}

impl OutputPort {
    /// The default port with one kind of events.
    pub fn default_of(kind: EventKind) -> OutputPort {
        OutputPort {
            name: None,
            kinds: vec![kind],
        }
    }

    /// A named port with one kind of events.
    pub fn named(name: impl Into<String>, kind: EventKind) -> OutputPort {
        OutputPort {
            name: Some(name.into()),
            kinds: vec![kind],
        }
    }
}

/// The event kinds that a transform or sink accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InputKinds {
    /// Log events.
    pub logs: bool,
    /// Metrics.
    pub metrics: bool,
    /// Traces.
    pub traces: bool,
}

impl InputKinds {
    /// Everything.
    pub const ALL: InputKinds = InputKinds {
        logs: true,
        metrics: true,
        traces: true,
    };
    /// Log events only.
    pub const LOGS: InputKinds = InputKinds {
        logs: true,
        metrics: false,
        traces: false,
    };
    /// Metrics only.
    pub const METRICS: InputKinds = InputKinds {
        logs: false,
        metrics: true,
        traces: false,
    };

    /// Returns whether this kind is accepted.
    pub fn takes(self, kind: EventKind) -> bool {
        match kind {
            EventKind::Log => self.logs,
            EventKind::Metric => self.metrics,
            EventKind::Trace => self.traces,
        }
    }
}

/// A resource that only one component can hold.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Resource {
    /// A TCP address, as `host:port`.
    Tcp(String),
    /// A UDP address, as `host:port`.
    Udp(String),
    /// A path: a unix socket, a disk buffer.
    Path(PathBuf),
    /// A file descriptor of this process.
    Fd(u32),
}

/// The signal for a source to stop.
#[derive(Debug, Clone)]
pub struct Shutdown(watch::Receiver<bool>);

impl Shutdown {
    /// Wraps a channel that becomes true on shutdown.
    pub fn new(signal: watch::Receiver<bool>) -> Shutdown {
        Shutdown(signal)
    }

    /// Returns whether shutdown was requested.
    pub fn is_set(&self) -> bool {
        *self.0.borrow()
    }

    /// Waits until shutdown is requested or the pipeline is dropped.
    pub async fn wait(&mut self) {
        let _gone = self.0.wait_for(|set| *set).await;
    }
}

/// The pipeline as a source sees it: accepts batches and applies backpressure.
pub trait Outlet: Send + Sync {
    /// Accepts a batch from `port`, an index into the source's `outputs()`. Waits while the buffers are full.
    fn send<'a>(&'a self, port: usize, batch: Batch) -> BoxFuture<'a, Result<(), PipelineClosed>>;

    /// Ends the source's output while the source still runs.
    fn finish(&self) {}
}

/// A source's handle for sending into the pipeline. Sent events are counted, and clones share all state.
#[derive(Clone)]
pub struct SourceOut(Arc<dyn Outlet>);

impl SourceOut {
    /// Wraps an outlet.
    pub fn new(outlet: Arc<dyn Outlet>) -> SourceOut {
        SourceOut(outlet)
    }

    /// Sends a batch on the default (first) port. Transforms up to the next buffer run within this call.
    /// Fails with [`PipelineClosed`] if the pipeline is stopping. The source should return.
    pub async fn send(&self, batch: Batch) -> Result<(), PipelineClosed> {
        self.send_to(0, batch).await
    }

    /// Sends a batch on `port`, an index into the source's outputs.
    /// Fails with [`PipelineClosed`] if the pipeline is stopping. The source should return.
    pub async fn send_to(&self, port: usize, batch: Batch) -> Result<(), PipelineClosed> {
        if batch.is_empty() {
            return Ok(());
        }
        self.0.send(port, batch).await
    }

    /// Sends a batch, blocking while the pipeline is full. Call this from a dedicated thread, never from a task.
    /// Fails with [`PipelineClosed`] if the pipeline is stopping. The source should return.
    pub fn send_blocking(&self, batch: Batch) -> Result<(), PipelineClosed> {
        futures::executor::block_on(self.send(batch))
    }

    /// Ends the output, so that sinks flush while the source waits for its last acknowledgements. No clone may send afterwards.
    pub fn finish(self) {
        self.0.finish();
    }
}

impl Debug for SourceOut {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SourceOut")
    }
}

/// The configuration of a source.
pub trait SourceConfig: Debug + Send + Sync {
    /// Returns the outputs, the default one first.
    fn outputs(&self) -> Vec<OutputPort>;

    /// Returns the resources that the source needs exclusively.
    fn resources(&self) -> Vec<Resource> {
        Vec::new()
    }

    /// Returns whether senders wait for a response that confirms their events.
    fn responds_to_senders(&self) -> bool {
        false
    }

    /// Returns whether the source stores checkpoints in the global `data_dir`, and has no option for another directory.
    fn needs_data_dir(&self) -> bool {
        false
    }

    /// Returns the checkpoint file that the pipeline must lock while the source with this ID runs. A source that takes a
    /// lock of its own returns `None`.
    fn checkpoint_file(&self, _id: &str, _globals: &Globals) -> Option<PathBuf> {
        None
    }

    /// Builds the source, binding sockets and compiling patterns. No events flow yet.
    fn build(&self, cx: Context) -> BoxFuture<'_, Result<Box<dyn Source>, BuildError>>;
}

/// A component that produces events.
pub trait Source: Send {
    /// Runs until the input ends, `shutdown` is set, or a fatal error occurs. On shutdown it stops reading, sends what
    /// it holds, and returns. Blocking work needs its own thread (`spawn_blocking`, [`SourceOut::send_blocking`]).
    fn run(self: Box<Self>, out: SourceOut, shutdown: Shutdown) -> BoxFuture<'static, Result<(), ComponentError>>;
}

/// The configuration of a transform.
pub trait TransformConfig: Debug + Send + Sync {
    /// Returns the accepted event kinds.
    fn input(&self) -> InputKinds;

    /// Returns the outputs, the default one first if there is one.
    fn outputs(&self) -> Vec<OutputPort>;

    /// Returns whether a sender cannot wait for events that pass through the transform. That is so if it holds events
    /// until later ones arrive, or drops a retry because it has seen the undelivered original.
    fn needs_spool(&self) -> bool {
        false
    }

    /// Builds the transform. Fails on an invalid program or pattern, with its key.
    fn build(&self, cx: Context) -> Result<Box<dyn Transform>, BuildError>;
}

/// A transform's output: batches with their port indexes.
#[derive(Debug, Default)]
pub struct TransformOut(pub Vec<(usize, Batch)>);

impl TransformOut {
    /// Emits a batch on the first port. An empty batch is dropped.
    pub fn push(&mut self, batch: Batch) {
        self.push_to(0, batch);
    }

    /// Emits a batch on `port`, an index into the transform's outputs. An empty batch is dropped.
    pub fn push_to(&mut self, port: usize, batch: Batch) {
        if !batch.is_empty() {
            self.0.push((port, batch));
        }
    }
}

/// A component that modifies events. Called by one thread at a time; must not block.
pub trait Transform: Send {
    /// Processes one batch. The input's finalizers must move to the output, or stay with any events held back. For
    /// events dropped on purpose, drop the finalizers.
    fn transform(&mut self, batch: Batch, out: &mut TransformOut);

    /// Returns the interval of [`Transform::tick`]; `None` for never.
    fn tick_every(&self) -> Option<Duration> {
        None
    }

    /// Handles a timer tick.
    fn tick(&mut self, _now: Instant, _out: &mut TransformOut) {}

    /// Flushes held events at the end of the input.
    fn finish(&mut self, _out: &mut TransformOut) {}
}

/// The pipeline as a sink sees it.
pub trait Inlet: Send {
    /// The next batch; `None` when there will be no more.
    fn recv(&mut self) -> BoxFuture<'_, Option<Batch>>;
}

/// A sink's buffer, to take batches from.
pub struct SinkInput(Box<dyn Inlet>);

impl SinkInput {
    /// Wraps an inlet.
    pub fn new(inlet: Box<dyn Inlet>) -> SinkInput {
        SinkInput(inlet)
    }

    /// Receives the next batch. Cancel-safe. Returns `None` once the pipeline has ended and the buffer is empty, and
    /// the sink should then flush and return.
    pub async fn recv(&mut self) -> Option<Batch> {
        self.0.recv().await
    }
}

impl Debug for SinkInput {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SinkInput")
    }
}

/// A sink and its health check, neither started yet.
pub struct BuiltSink {
    /// The sink.
    pub sink: Box<dyn Sink>,
    /// Checks once whether the destination is reachable.
    pub healthcheck: BoxFuture<'static, Result<(), String>>,
}

/// The configuration of a sink. The pipeline handles `buffer`, `healthcheck.enabled` and `acknowledgements`, and
/// removes them before the node is decoded.
pub trait SinkConfig: Debug + Send + Sync {
    /// Returns the accepted event kinds.
    fn input(&self) -> InputKinds;

    /// Returns the resources that the sink needs exclusively.
    fn resources(&self) -> Vec<Resource> {
        Vec::new()
    }

    /// Sets the address of the health check. Most types of sink have their own and ignore it.
    fn set_healthcheck_uri(&mut self, _uri: &str) {}

    /// Builds the sink.
    fn build(&self, cx: Context) -> BoxFuture<'_, Result<BuiltSink, BuildError>>;
}

/// A component that delivers events. It must report the outcome to each batch's finalizers before dropping them.
pub trait Sink: Send {
    /// Runs until the input ends, then flushes and returns. The future is dropped if the shutdown deadline passes.
    fn run(self: Box<Self>, input: SinkInput) -> BoxFuture<'static, Result<(), ComponentError>>;

    /// Sends dead letters again, and reports the outcome to `finalizers`. Those that are rejected again are stored again.
    fn replay(
        self: Box<Self>,
        _letters: Vec<DeadLetter>,
        _finalizers: Finalizers,
    ) -> BoxFuture<'static, Result<(), ComponentError>> {
        Box::pin(async { Err(ComponentError::new("this type of sink cannot replay dead letters")) })
    }
}

/// Sets the flag of [`Context::aborted`].
pub fn abort(flag: &AtomicBool) {
    flag.store(true, Ordering::Release);
}
