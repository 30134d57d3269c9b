//! The `file` sink: appends events to files whose paths are templates.
//!
//! Events are buffered per file and written in large chunks, or at once when the input pauses. A batch is acknowledged
//! when `write(2)` has accepted all its bytes. A process crash therefore loses no acknowledged event, but a machine
//! crash can, since files are synced only on close. With compression, each chunk is a complete gzip member or zstd
//! frame. A file left by a killed process is truncated to its last complete one before it is appended to.
//!
//! Each write first checks that the path still leads to the open file, so a rotation needs no signal.
//!
//! On a full disk or quota the sink logs an error and retries, applying backpressure and losing nothing. Other open or
//! write errors drop that file's events, which are counted and reported as undelivered.

mod out;
mod writer;

use std::{num::NonZeroU64, path::PathBuf, time::Duration};

use qd_core::Severity;
use qd_pipeline_codecs::{
    EncodingConfig, FramingEncoderConfig, PathConfinement, SinkType, StreamCompression, Template, timezone_offset,
};
use qd_pipeline_model::{
    BoxFuture, BuildError, BuiltSink, ComponentError, Context, DeadLetter, Finalizers, InputKinds, Sink, SinkConfig,
    SinkInput,
};
use serde::Deserialize;
use tokio_util::sync::CancellationToken;

use super::report::Reporter;
use writer::{Settings, Writer};

/// The configuration, with Vector's keys.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FileConfig {
    path: Template,
    /// The directory that rendered paths are confined to (default: the constant prefix of `path`).
    base_dir: Option<PathBuf>,
    /// Disables that confinement.
    #[serde(default)]
    dangerously_allow_unconfined_template_resolution: bool,
    /// Seconds without an event after which a file is closed.
    #[serde(default = "thirty")]
    idle_timeout_secs: u64,
    encoding: EncodingConfig,
    framing: Option<FramingEncoderConfig>,
    #[serde(default)]
    compression: StreamCompression,
    /// The time zone of times in the path (default: the pipeline's).
    timezone: Option<String>,
    #[serde(default)]
    internal_metrics: InternalMetrics,
    #[serde(default)]
    truncate: Truncate,
}

fn thirty() -> u64 {
    30
}

#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct InternalMetrics {
    /// Whether counters have a `file` label.
    include_file_tag: bool,
}

/// Conditions under which a file is truncated before the next write.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Truncate {
    /// If it is not open and was last written longer ago than this many seconds.
    after_close_time_secs: Option<NonZeroU64>,
    /// If it is open and was last written longer ago than this many seconds.
    after_modified_time_secs: Option<NonZeroU64>,
    /// If it is open, for longer than this many seconds.
    after_secs: Option<NonZeroU64>,
}

impl SinkConfig for FileConfig {
    fn input(&self) -> InputKinds {
        self.encoding.input()
    }

    fn build(&self, cx: Context) -> BoxFuture<'_, Result<BuiltSink, BuildError>> {
        Box::pin(async move {
            let sink = self.make(cx)?;
            Ok(BuiltSink {
                sink: Box::new(sink),
                healthcheck: Box::pin(async { Ok(()) }),
            })
        })
    }
}

impl FileConfig {
    fn make(&self, cx: Context) -> Result<FileSink, BuildError> {
        let schema = &cx.globals.log_schema;
        let zone = self.timezone.as_ref().or(cx.globals.timezone.as_ref());
        let offset = match zone {
            None => None,
            Some(name) => Some(
                timezone_offset(name)
                    .ok_or_else(|| BuildError::at("timezone", format!("unknown time zone `{name}`")))?,
            ),
        };
        let confinement = match self.dangerously_allow_unconfined_template_resolution {
            true => {
                let text = "the path is not confined: event fields can direct writes to any file".to_owned();
                cx.log.emit(Severity::Warn, text, Vec::new());
                None
            }
            false => PathConfinement::from_template(&self.path, self.base_dir.as_deref())
                .map_err(|e| BuildError::at("path", e.to_string()))?,
        };
        if self.base_dir.as_ref().is_some_and(|d| d.is_relative()) {
            return Err(BuildError::at("base_dir", "`base_dir` must be an absolute path"));
        }
        self.encoding.warn_ignored(&cx.log);
        Ok(FileSink {
            settings: Settings {
                path: self.path.clone().with_schema(schema).with_offset(offset),
                confinement,
                idle: Duration::from_secs(self.idle_timeout_secs),
                compression: self.compression,
                truncate: self.truncate,
                file_tag: self.internal_metrics.include_file_tag,
            },
            encoder: self.encoding.build(self.framing.as_ref(), SinkType::Stream, schema)?,
            report: Reporter::new(&cx),
        })
    }
}

struct FileSink {
    settings: Settings,
    encoder: qd_pipeline_codecs::Encoder,
    report: Reporter,
}

impl Sink for FileSink {
    fn replay(
        mut self: Box<Self>,
        letters: Vec<DeadLetter>,
        finalizers: Finalizers,
    ) -> BoxFuture<'static, Result<(), ComponentError>> {
        Box::pin(async move {
            let input = self.report.rejected.replay(&letters, finalizers)?;
            self.run(input).await
        })
    }

    fn run(self: Box<Self>, input: SinkInput) -> BoxFuture<'static, Result<(), ComponentError>> {
        Box::pin(async move {
            let stop = CancellationToken::new();
            // When the future is dropped because the deadline has passed, the thread must end too.
            let guard = stop.clone().drop_guard();
            let handle = tokio::runtime::Handle::current();
            let FileSink {
                settings,
                encoder,
                report,
            } = *self;
            let work = move || Writer::new(settings, encoder, report, handle, stop).run(input);
            let ended = tokio::task::spawn_blocking(work).await;
            drop(guard);
            ended.map_err(|e| ComponentError::new(format!("file sink thread failed: {e}")))
        })
    }
}
