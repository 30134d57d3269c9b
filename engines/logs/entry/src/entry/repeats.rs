//! Recognises the entries that a syslog daemon or journald logs in place of several messages.

use std::sync::LazyLock;

use memchr::memmem::Finder;
use regex::Regex;

use super::Entry;
use crate::format::Format;

/// The word that every summary has. Most lines lack it, and need no regular expression.
static KEYWORD: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new("message"));
#[expect(clippy::expect_used, reason = "the pattern is a constant, which the tests compile")]
static SUMMARY: LazyLock<Regex> = LazyLock::new(|| {
    // rsyslog and BSD's syslogd; journald's rate limit.
    Regex::new("message repeated ([0-9]+) times?|Suppressed ([0-9]+) messages").expect("the built-in pattern is valid")
});

impl Entry<'_> {
    /// Returns the number of messages that the entry stands for, if it is like `message repeated 5 times`.
    #[inline]
    pub fn summarized_messages(&self) -> Option<u64> {
        // Access logs and applications' JSON never have these, and are not searched.
        if !self.format.is_none_or(Format::has_text_fields) || KEYWORD.find(self.head.as_bytes()).is_none() {
            return None;
        }
        SUMMARY
            .captures(self.head)?
            .iter()
            .skip(1)
            .flatten()
            .next()?
            .as_str()
            .parse()
            .ok()
    }
}
