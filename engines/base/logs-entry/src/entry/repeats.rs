//! The number of messages behind an entry that a syslog daemon or journald logs in their place.

use super::Entry;
use crate::format::FieldValue;

impl Entry<'_> {
    /// Returns the number of messages that the entry stands for. It is 1, except for a syslog daemon's summary such as
    /// `message repeated 5 times`.
    #[inline]
    pub fn message_count(&self) -> u64 {
        self.format
            .map_or(1, |format| format.message_count(self.head.as_bytes()))
    }

    /// Returns the number of messages that journald's rate limit has dropped, if the entry reports that.
    #[inline]
    pub fn suppressed_messages(&self) -> Option<u64> {
        let writer = self.format?.writer_field()?;
        // Nearly all lines lack this, and need not be parsed.
        if !self.head.contains("Suppressed ") {
            return None;
        }
        let is_journald =
            matches!(self.parsed().get(writer), Some(FieldValue::Str(name)) if name == "systemd-journald");
        let (count, _unit) = self.body().strip_prefix("Suppressed ")?.split_once(" messages from ")?;
        count.parse().ok().filter(|_| is_journald)
    }
}
