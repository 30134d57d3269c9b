//! Reading a plain socket connection so that the next server can resume it in the middle of a frame.

use std::{os::fd::AsFd, sync::Arc, time::Duration};

use bytes::BytesMut;
use chrono::Utc;
use qd_os::handover::{self, Connections};
use qd_pipeline_codecs::{DecodeOutput, Decoder, End};
use qd_pipeline_model::{Origin, PipelineClosed, Shutdown, SourceOut};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::stream::{SourceReporter, StopReason};

/// The name under which connections are parked.
pub(super) const PROTOCOL: &str = "frames";
const READ_SIZE: usize = 64 * 1024;

/// The decoding state of one connection.
pub(super) struct FrameReader<'a, F> {
    /// Input that holds no complete frame yet.
    pub(super) input: BytesMut,
    pub(super) decoder: Decoder,
    pub(super) origin: Arc<Origin>,
    pub(super) received: &'a SourceReporter,
    pub(super) out: &'a SourceOut,
    /// Edits events before they are sent.
    pub(super) finish: F,
}

impl<F: Fn(&mut DecodeOutput)> FrameReader<'_, F> {
    /// Sends the frames of a stream until it ends, `lifetime` passes or the source stops.
    pub(super) async fn read<S: AsyncRead + Unpin>(
        &mut self,
        stream: &mut S,
        lifetime: Option<Duration>,
        shutdown: &mut Shutdown,
    ) -> Result<StopReason, PipelineClosed> {
        let mut expired = std::pin::pin!(tokio::time::sleep(lifetime.unwrap_or(Duration::MAX)));
        loop {
            self.input.reserve(READ_SIZE);
            let read = tokio::select! {
                read = stream.read_buf(&mut self.input) => read,
                () = shutdown.wait() => return Ok(StopReason::Shutdown),
                () = &mut expired, if lifetime.is_some() => return Ok(StopReason::Time),
            };
            match read {
                Ok(0) => return Ok(StopReason::End),
                Ok(n) => self.received.bytes(n),
                Err(e) => {
                    self.received
                        .error("reader_failed", format!("cannot read the stream: {e}"));
                    self.send(End::Yes).await?;
                    return Ok(StopReason::Broken);
                }
            }
            if !self.send(End::No).await? {
                return Ok(StopReason::Broken);
            }
        }
    }

    /// Decodes and sends the buffered frames. Returns whether the framing is still intact.
    pub(super) async fn send(&mut self, end: End) -> Result<bool, PipelineClosed> {
        let mut decoded = self.decoder.decode(&mut self.input, end, &self.origin, Utc::now());
        let is_intact = !decoded.broken;
        (self.finish)(&mut decoded);
        self.received.send(decoded, self.out).await?;
        Ok(is_intact)
    }

    /// Leaves the socket and its incomplete frame for the next server. Returns whether that has happened.
    pub(super) fn park(&self, connections: Option<&Connections>, socket: impl AsFd) -> bool {
        let Some(connections) = connections.filter(|_| handover::in_progress()) else {
            return false;
        };
        let report = |e| {
            self.received
                .error("connection_failed", format!("cannot hand over a connection: {e}"))
        };
        connections.park(PROTOCOL, socket, &self.input).map_err(report).is_ok()
    }
}
