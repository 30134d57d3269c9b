//! Interprets the rejection of a request's content.

/// The phrases of Loki, Prometheus and Mimir for an event that is older than any that they accept.
const TOO_OLD: [&str; 4] = [
    "timestamp too old",
    "timestamp-too-old",
    "too old sample",
    "Request: out of bounds",
];
/// Their phrases for an event that comes too late for its own stream or series.
const OUT_OF_ORDER: [&str; 6] = [
    "entry too far behind",
    "entry out of order",
    "out of order sample",
    "sample-out-of-order",
    "duplicate sample for timestamp",
    "sample-duplicate-timestamp",
];

/// The result for one event of a request that was rejected in part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EventStatus {
    Accepted,
    /// Rejected for a cause that the user can correct. It must become a dead letter.
    Invalid,
    /// Rejected for good, for its time or length. It must not hold up other events.
    OutOfLimits,
    /// Not covered by the response, so it is sent again.
    Unknown,
}

impl EventStatus {
    /// Classifies an event that was rejected with this message.
    pub(super) fn from_reason(reason: &str) -> Self {
        if is_too_old(reason) || OUT_OF_ORDER.iter().any(|phrase| reason.contains(phrase)) {
            Self::OutOfLimits
        } else {
            Self::Invalid
        }
    }
}

/// Returns whether a message implies that the receiver rejects all older events too.
pub(super) fn is_too_old(reason: &str) -> bool {
    TOO_OLD.iter().any(|phrase| reason.contains(phrase)) && !reason.contains("in the future")
}
