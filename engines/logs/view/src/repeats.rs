//! Counts the entries that stand for several messages, such as syslog's `message repeated 5 times`.

use qd_logs_entry::Entry;

/// The entries that count once, although each stands for several messages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RepeatCount {
    /// The number of such entries.
    pub entries: u64,
    /// The number of messages that they stand for.
    pub messages: u64,
}

impl RepeatCount {
    /// Creates a count from its parts.
    pub fn new(entries: u64, messages: u64) -> Self {
        Self { entries, messages }
    }

    /// Counts an entry if it stands for several messages.
    #[inline]
    pub fn add(&mut self, entry: &Entry<'_>) {
        if let Some(messages) = entry.summarized_messages() {
            self.merge(Self::new(1, messages));
        }
    }

    /// Adds the count of other entries.
    pub fn merge(&mut self, other: Self) {
        self.entries = self.entries.saturating_add(other.entries);
        self.messages = self.messages.saturating_add(other.messages);
    }

    /// Returns the notice for a result that has such entries.
    pub fn notice(self) -> Option<String> {
        let subject = match self.entries {
            0 => return None,
            1 => "1 entry counts once, but stands".to_owned(),
            entries => format!("{entries} entries count once each, but stand"),
        };
        Some(format!(
            "{subject} for {} repeated or suppressed messages",
            self.messages
        ))
    }
}
