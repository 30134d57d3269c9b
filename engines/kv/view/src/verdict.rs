//! The verdict on a store: whether it can write, why not, and the repair.

use std::cmp::Reverse;

use qd_core::Severity;

/// Whether a store accepts writes, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum CanWrite {
    /// It accepts writes to all keys.
    Yes,
    /// It cannot be observed well enough to decide.
    #[default]
    Unknown,
    /// Writes to some keys fail.
    Partly,
    /// All writes fail.
    No,
}

impl CanWrite {
    /// Returns the name used in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Yes => "yes",
            Self::Unknown => "unknown",
            Self::Partly => "partly",
            Self::No => "no",
        }
    }
}

/// A problem of a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The rule's stable name, such as `store-no-quorum`.
    pub rule: &'static str,
    /// The affected member, which separates the problems of one rule. Empty for the whole store.
    pub member: String,
    /// The client address of that member, as `host:port` or a URL.
    pub address: Option<String>,
    /// The severity.
    pub severity: Severity,
    /// The effect on writes. With [`CanWrite::Unknown`] the problem is the observer's, such as a refused login.
    pub can_write: CanWrite,
    /// A clause that can follow a colon, without a full stop: `m2 is 5000 entries behind`.
    pub sentence: String,
    /// An instruction that can follow `Next: `, without a full stop.
    pub repair: String,
}

impl Problem {
    /// Creates a problem of the whole store that does not prevent writes.
    pub fn new(rule: &'static str, severity: Severity, sentence: impl Into<String>, repair: impl Into<String>) -> Self {
        // Both can quote a server, and are printed to terminals.
        let printable = |text: String| text.replace(char::is_control, " ");
        Self {
            rule,
            member: String::new(),
            address: None,
            severity,
            can_write: CanWrite::Yes,
            sentence: printable(sentence.into()),
            repair: printable(repair.into()),
        }
    }

    /// Sets the effect on writes.
    #[must_use]
    pub fn with_writes(mut self, can_write: CanWrite) -> Self {
        self.can_write = can_write;
        self
    }

    /// Sets the affected member and its client address, which may be empty.
    #[must_use]
    pub fn with_member(mut self, name: &str, address: &str) -> Self {
        (self.member, self.address) = (name.to_owned(), (!address.is_empty()).then(|| address.to_owned()));
        self
    }
}

/// The verdict on a store. The default is that of a store that has not responded yet.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Verdict {
    /// The worst effect of any problem.
    pub can_write: CanWrite,
    /// The state in a few words, shown while the store can write: `3 of 3 members up, m1 leads`.
    pub summary: String,
    /// The problems, worst first.
    pub problems: Vec<Problem>,
}

impl Verdict {
    /// Creates the verdict on an observed store. It can write unless a problem has another effect.
    pub fn new(summary: impl Into<String>, mut problems: Vec<Problem>) -> Self {
        problems.sort_by_key(|problem| Reverse((problem.can_write, problem.severity)));
        Self {
            can_write: problems.first().map_or(CanWrite::Yes, |worst| worst.can_write),
            summary: summary.into().replace(char::is_control, " "),
            problems,
        }
    }
}
