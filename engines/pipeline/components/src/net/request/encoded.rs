//! Encodes the events of a batch individually.

use bytes::Bytes;
use qd_pipeline_codecs::{Encoder, EventRef, RenderError};
use qd_pipeline_model::Batch;

use super::Report;

/// The encoded events of a batch in one buffer, with each one's index and end offset.
pub(crate) struct EncodedEvents {
    block: Bytes,
    ends: Vec<(usize, usize)>,
}

impl EncodedEvents {
    /// Encodes a batch. Events that fail are reported and skipped.
    pub(crate) fn of(encoder: &mut Encoder, batch: &Batch, report: &Report) -> Self {
        let mut out = Vec::with_capacity(batch.size());
        let mut ends = Vec::with_capacity(batch.len());
        let encoded = encoder.serialize_batch(batch, &mut out, |i, end| ends.push((i, end)));
        for (i, error) in &encoded.failed {
            report.reject_in(batch, *i, "encoder_failed", format!("encoding failed: {error}"));
        }
        EncodedEvents {
            block: Bytes::from(out),
            ends,
        }
    }

    /// The events' indices in the batch and their bytes.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (usize, Bytes)> + '_ {
        let mut start = 0;
        self.ends.iter().map(move |(i, end)| {
            let bytes = self.block.slice(start..*end);
            start = *end;
            (*i, bytes)
        })
    }
}

/// Renders the key of event `i`. On failure, rejects the event and returns `None`.
pub(crate) fn rendered<T>(
    batch: &Batch,
    i: usize,
    report: &Report,
    render: impl FnOnce(EventRef<'_>) -> Result<T, RenderError>,
) -> Option<T> {
    let event = EventRef::from_batch(batch, i)?;
    match render(event) {
        Ok(key) => Some(key),
        Err(error) => {
            report.reject_in(
                batch,
                i,
                "template_failed",
                format!("cannot render a template: {error}"),
            );
            None
        }
    }
}
