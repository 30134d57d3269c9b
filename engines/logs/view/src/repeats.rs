//! Explains why a count of messages differs from the number of entries.

use qd_logs_entry::Entry;

/// The entries that a syslog daemon or journald has logged in place of other messages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RepeatCount {
    /// The number of summaries such as `message repeated 5 times`.
    pub entries: u64,
    /// The number of messages that they stand for. Counts include them.
    pub messages: u64,
    /// The number of messages that journald has dropped. Their content is unknown, so counts lack them.
    pub suppressed: u64,
}

impl RepeatCount {
    /// Returns the count of one entry.
    #[inline]
    pub fn from_entry(entry: &Entry<'_>) -> Self {
        let repeats = Some(entry.message_count()).filter(|count| *count > 1);
        Self {
            entries: repeats.is_some().into(),
            messages: repeats.unwrap_or(0),
            suppressed: entry.suppressed_messages().unwrap_or(0),
        }
    }

    /// Adds the count of other entries.
    #[inline]
    pub fn merge(&mut self, other: Self) {
        self.entries = self.entries.saturating_add(other.entries);
        self.messages = self.messages.saturating_add(other.messages);
        self.suppressed = self.suppressed.saturating_add(other.suppressed);
    }

    /// Returns the notice for a result that has such entries.
    pub fn notice(self) -> Option<String> {
        let Self {
            entries,
            messages,
            suppressed,
        } = self;
        let noun = if entries == 1 { "entry" } else { "entries" };
        let repeated = (entries > 0).then(|| {
            format!("the counts include {messages} repeated messages, which syslog has folded into {entries} {noun}")
        });
        let dropped =
            (suppressed > 0).then(|| format!("the counts lack {suppressed} messages that journald has suppressed"));
        repeated
            .into_iter()
            .chain(dropped)
            .reduce(|first, second| format!("{first}; {second}"))
    }
}
