//! Redacts windows of facts, and stores them in recordings and bundles.
//!
//! A [`FactWriter`] appends JSON entries to a stream of the recorder: a keyframe each minute, and between them only the
//! facts that changed. [`load`] returns the windows at a time, and [`scan`] those of a span. Builds that predate a
//! stream ignore it.

mod entry;
mod load;
mod polled;
mod record;
mod redact;
mod reported;
mod scan;
mod write;

use qd_recorder::StreamFormat;

pub use entry::{FactDecoder, FactEncoder};
pub use load::{last_time, load};
pub use polled::PolledStores;
pub use record::{RecordError, record};
pub use redact::redact;
pub use reported::{ConditionReporter, reported_conditions};
pub use scan::{ScanDepth, scan};
pub use write::FactWriter;

/// The facts about the session's own machine.
pub const HOST_STREAM: StreamFormat = stream("host-facts");
/// The facts about the hosts of fleets.
pub const FLEET_STREAM: StreamFormat = stream("fleet-facts");
/// The facts about Kubernetes clusters.
pub const KUBE_STREAM: StreamFormat = stream("kube-facts");

const fn stream(name: &'static str) -> StreamFormat {
    StreamFormat {
        name,
        redact: |entry, rules| Ok(entry::redact(entry, rules)?),
    }
}

/// An error while storing or loading facts.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The windows exceed the limits of one entry.
    #[error("too many facts: the limit is {} or {} MiB", entry::MAX_FACTS, entry::MAX_BYTES >> 20)]
    TooLarge,
    /// An entry refers to facts that the one before it lacks.
    #[error("invalid facts: an earlier entry is missing")]
    Inconsistent,
    /// An entry is not JSON of the expected form.
    #[error("invalid facts: {0}")]
    Encoding(#[from] serde_json::Error),
    /// The recording cannot be read.
    #[error(transparent)]
    Recording(#[from] qd_recorder::RecorderError),
}
