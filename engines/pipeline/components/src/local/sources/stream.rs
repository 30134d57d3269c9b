//! Decodes byte streams into batches, for all stream sources.

use std::{sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use chrono::Utc;
use qd_core::Severity;
use qd_pipeline_codecs::{DecodeOutput, Decoder, DecodingConfig, Deserializer, End, FramingConfig};
use qd_pipeline_model::{
    Batch, BuildError, Context, Counter, InternalLog, Origin, PipelineClosed, Shutdown, SourceOut, Telemetry, Value,
    telemetry::Intent,
};
use tokio::io::{AsyncRead, AsyncReadExt};
use vrl::path::OwnedValuePath;

const READ_SIZE: usize = 64 * 1024;

/// The counters and log of a stream source.
#[derive(Debug, Clone)]
pub(crate) struct SourceReporter {
    bytes: Counter,
    events: Counter,
    event_bytes: Counter,
    telemetry: Telemetry,
    log: InternalLog,
}

impl SourceReporter {
    /// The counters of a source that receives by `protocol` (Vector's label).
    pub(crate) fn new(cx: &Context, protocol: &str) -> SourceReporter {
        let t = &cx.telemetry;
        SourceReporter {
            bytes: t
                .with([("protocol", protocol.to_owned())])
                .counter("component_received_bytes_total"),
            events: t.counter("component_received_events_total"),
            event_bytes: t.counter("component_received_event_bytes_total"),
            telemetry: t.clone(),
            log: cx.log.clone(),
        }
    }

    pub(crate) fn bytes(&self, n: usize) {
        self.bytes.add(n as u64);
    }

    pub(crate) fn events(&self, n: usize, bytes: usize) {
        self.events.add(n as u64);
        self.event_bytes.add(bytes as u64);
    }

    /// Counts and logs an error of a type such as `reader_failed` or `connection_failed`.
    pub(crate) fn error(&self, error_type: &str, message: String) {
        self.telemetry.error(error_type, "receiving");
        self.log.emit(Severity::Error, message, Vec::new());
    }

    /// Counts and logs discarded events.
    pub(crate) fn lost(&self, n: u64, message: String) {
        self.telemetry.discarded(n, Intent::Unintended);
        self.log.emit(Severity::Warn, message, Vec::new());
    }

    pub(crate) fn say(&self, severity: Severity, message: String) {
        self.log.emit(severity, message, Vec::new());
    }

    pub(crate) fn telemetry(&self) -> &Telemetry {
        &self.telemetry
    }

    /// Counts what was decoded, and sends it.
    pub(crate) async fn send(&self, decoded: DecodeOutput, out: &SourceOut) -> Result<(), PipelineClosed> {
        let events = decoded.events();
        let size: usize = decoded.batches.iter().map(Batch::size).sum();
        self.events(events, size);
        let too_long = decoded.skipped;
        if too_long > 0 {
            self.lost(
                too_long,
                format!("{too_long} frame(s) longer than max_length were dropped"),
            );
        }
        if decoded.cut > 0 {
            self.say(
                Severity::Warn,
                format!("{} frame(s) longer than max_length were truncated", decoded.cut),
            );
            self.telemetry.truncated(decoded.cut);
        }
        if decoded.failed > 0 {
            for _ in 0..decoded.failed {
                self.telemetry.error("parser_failed", "processing");
            }
            let first = decoded.errors.first().map(ToString::to_string).unwrap_or_default();
            let message = format!(
                "{} frame(s) could not be decoded, of which {} were kept as text; first error: {first}",
                decoded.failed, decoded.kept_as_text
            );
            match decoded.failed - decoded.kept_as_text {
                0 => self.say(Severity::Warn, message),
                dropped => self.lost(dropped, message),
            }
        }
        for batch in decoded.batches {
            out.send(batch).await?;
        }
        Ok(())
    }
}

/// A source's framing and deserializer.
#[derive(Debug, Clone)]
pub(crate) struct Codec {
    framing: FramingConfig,
    deserializer: Deserializer,
}

impl Codec {
    /// Creates a stream codec. Without `framing`, uses the decoding's default, with lines limited to `max` bytes.
    pub(crate) fn stream(
        cx: &Context,
        framing: Option<&FramingConfig>,
        decoding: &DecodingConfig,
        max: Option<usize>,
    ) -> Result<Codec, BuildError> {
        let framing = framing
            .cloned()
            .unwrap_or_else(|| match (decoding.default_stream_framing(), max) {
                (FramingConfig::NewlineDelimited(mut lines), Some(max)) => {
                    lines.max_length = lines.max_length.or(Some(max));
                    FramingConfig::NewlineDelimited(lines)
                }
                (framing, _) => framing,
            });
        Ok(Codec {
            framing,
            deserializer: decoding.build(&cx.globals.log_schema)?,
        })
    }

    /// Creates a codec for whole messages, such as datagrams.
    pub(crate) fn message(
        cx: &Context,
        framing: Option<&FramingConfig>,
        decoding: &DecodingConfig,
    ) -> Result<Codec, BuildError> {
        Ok(Codec {
            framing: framing.cloned().unwrap_or_else(|| decoding.default_message_framing()),
            deserializer: decoding.build(&cx.globals.log_schema)?,
        })
    }

    pub(crate) fn with(framing: FramingConfig, deserializer: Deserializer) -> Codec {
        Codec { framing, deserializer }
    }

    /// Returns whether a message may span datagrams, which must then share a decoder.
    pub(crate) fn is_chunked(&self) -> bool {
        matches!(self.framing, FramingConfig::ChunkedGelf(_))
    }

    pub(crate) fn decoder(&self) -> Decoder {
        Decoder::new(&self.framing, self.deserializer.clone())
    }
}

/// Returns the fields common to all events of a stream.
pub(crate) fn origin(cx: &Context, ty: &'static str, fields: Vec<(OwnedValuePath, Value)>) -> Arc<Origin> {
    let schema = &cx.globals.log_schema;
    let mut all = Vec::with_capacity(fields.len() + 1);
    if let Some(path) = &schema.source_type_key {
        all.push((path.clone(), Value::from(ty)));
    }
    all.extend(fields);
    Arc::new(Origin {
        source: cx.id.clone(),
        source_type: ty,
        message: schema.message_key.clone(),
        timestamp: schema.timestamp_key.clone(),
        offset: None,
        fields: all,
    })
}

/// The reason that reading a stream stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StopReason {
    /// End of input.
    End,
    /// A read or framing error.
    Broken,
    Shutdown,
    /// The time limit expired.
    Time,
}

/// Reads a stream to its end and sends its events, flushing buffered input on shutdown. `finish` may edit events before
/// they are sent.
#[allow(clippy::too_many_arguments, reason = "borrowed per-stream state")]
pub(crate) async fn pump<R: AsyncRead + Unpin>(
    mut reader: R,
    mut decoder: Decoder,
    origin: &Arc<Origin>,
    received: &SourceReporter,
    out: &SourceOut,
    shutdown: &mut Shutdown,
    most: Option<Duration>,
    finish: impl Fn(&mut DecodeOutput),
) -> Result<StopReason, PipelineClosed> {
    let mut input = BytesMut::new();
    let deadline = async {
        match most {
            Some(most) => tokio::time::sleep(most).await,
            None => std::future::pending().await,
        }
    };
    tokio::pin!(deadline);
    let over = loop {
        input.reserve(READ_SIZE);
        let read = tokio::select! {
            read = reader.read_buf(&mut input) => read,
            () = shutdown.wait() => break StopReason::Shutdown,
            () = &mut deadline => break StopReason::Time,
        };
        match read {
            Ok(0) => break StopReason::End,
            Ok(n) => received.bytes(n),
            Err(e) => {
                received.error("reader_failed", format!("cannot read the stream: {e}"));
                break StopReason::Broken;
            }
        }
        let mut decoded = decoder.decode(&mut input, End::No, origin, Utc::now());
        let broken = decoded.broken;
        finish(&mut decoded);
        received.send(decoded, out).await?;
        if broken {
            return Ok(StopReason::Broken);
        }
    };
    let mut decoded = decoder.decode(&mut input, End::Yes, origin, Utc::now());
    finish(&mut decoded);
    received.send(decoded, out).await?;
    Ok(over)
}

/// Decodes one message and sends what it holds.
pub(crate) async fn message(
    codec: &Codec,
    text: Bytes,
    origin: &Arc<Origin>,
    received: &SourceReporter,
    out: &SourceOut,
    finish: impl Fn(&mut DecodeOutput),
) -> Result<(), PipelineClosed> {
    let mut decoded = codec.decoder().decode_message(text, origin, Utc::now());
    finish(&mut decoded);
    received.send(decoded, out).await
}
