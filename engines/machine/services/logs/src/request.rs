//! Recognises the log entries that report the end of a request.

use qd_core::Severity;
use qd_logs_entry::ScannedEntry;

/// A message about a request names it at its start. A proxy's error quotes it later, and is in its access log too.
const MAX_WORDS_BEFORE_METHOD: usize = 4;
const METHODS: [&str; 7] = ["GET", "POST", "PUT", "DELETE", "PATCH", "HEAD", "OPTIONS"];

/// The end of a request, as a log entry states it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestOutcome {
    /// A response with this HTTP status.
    Status(u16),
    /// An error without a status, such as `ERROR GET /cart failed: connection refused`.
    Failed,
}

impl RequestOutcome {
    /// Returns the outcome if the entry describes a request that its writer served.
    #[must_use]
    pub fn from_entry(entry: &ScannedEntry<'_>) -> Option<Self> {
        let outcome = match entry.http_status() {
            Some(status) => Self::Status(status),
            None if is_error(entry) && names_request(entry) => Self::Failed,
            None => return None,
        };
        (!is_traffic_output(entry)).then_some(outcome)
    }

    /// Returns whether an entry below the level of errors reports that a request failed. A retry may have saved it.
    #[must_use]
    pub fn is_possible_failure(entry: &ScannedEntry<'_>) -> bool {
        let is_below_error = entry.level().is_some_and(|level| level < Severity::Error);
        is_below_error && contains(entry.raw(), b" failed") && entry.http_status().is_none() && names_request(entry)
    }

    /// Returns the HTTP status, if the entry has one.
    #[must_use]
    pub fn status(self) -> Option<u16> {
        match self {
            Self::Status(status) => Some(status),
            Self::Failed => None,
        }
    }
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    text.windows(part.len()).any(|window| window == part)
}

fn is_error(entry: &ScannedEntry<'_>) -> bool {
    match entry.level() {
        Some(level) => level >= Severity::Error,
        None => contains(entry.raw(), b" failed"),
    }
}

/// Returns whether an entry has a method and a path, as fields or at the start of its message. A client logs whole URLs.
fn names_request(entry: &ScannedEntry<'_>) -> bool {
    if !METHODS.iter().any(|method| contains(entry.raw(), method.as_bytes())) {
        return false;
    }
    let is_request = |method: &str, target: &str| METHODS.contains(&method) && target.starts_with('/');
    let message = entry.message();
    let words = Vec::from_iter(message.split_whitespace().take(MAX_WORDS_BEFORE_METHOD + 2));
    // The parser also derives these fields from a URL or request that is quoted anywhere in the text.
    let has_key = contains(entry.raw(), b"\"path\":") || contains(entry.raw(), b" path=");
    let fields = || entry.field("method").zip(entry.field("path"));
    words.windows(2).any(|pair| is_request(pair[0], pair[1]))
        || has_key && fields().is_some_and(|(method, path)| is_request(&method, &path))
}

/// Returns whether an entry was printed by `qd traffic --json`, whose file may outlast the command.
#[must_use]
pub fn is_traffic_output(entry: &ScannedEntry<'_>) -> bool {
    let line = entry.raw().trim_ascii_end();
    line.ends_with(br#""waits_by_design":false}"#) || line.ends_with(br#""waits_by_design":true}"#)
}
