//! Recognises the lines that a syslog daemon writes in place of equal messages.
//!
//! A summary is the whole message of a syslog line, in the daemon's exact words. Anywhere else, those words may come
//! from a client, such as in a user name or a URL.

use std::ops::Range;

/// A greater number is taken for ordinary text. This is over a minute of a daemon's full throughput.
const MAX_REPEATS: u64 = 10_000_000;

/// A daemon's summary. Its span refers to the message.
pub(super) struct RepeatSummary {
    pub count: u64,
    /// The repeated message if the summary quotes it whole, and otherwise the summary itself.
    pub text: Range<usize>,
}

/// Parses the number at `start`, and returns it with the text after it.
fn number(message: &[u8], start: usize) -> Option<(RepeatSummary, &[u8])> {
    let end = start + message[start..].iter().take_while(|c| c.is_ascii_digit()).count();
    let count = std::str::from_utf8(&message[start..end]).ok()?.parse().ok()?;
    let summary = RepeatSummary {
        count,
        text: 0..message.len(),
    };
    (1..=MAX_REPEATS).contains(&count).then(|| (summary, &message[end..]))
}

/// Parses rsyslog's `message repeated 5 times: [ text]`.
#[inline]
pub(super) fn quoting_summary(message: &[u8]) -> Option<RepeatSummary> {
    let rest = message.strip_prefix(b"message repeated ")?;
    let (summary, rest) = number(message, message.len() - rest.len())?;
    let quoted = rest.strip_prefix(b" times: [")?.strip_suffix(b"]")?;
    let text = quoted.strip_prefix(b" ").unwrap_or(quoted);
    let end = message.len() - 1;
    Some(RepeatSummary {
        text: end - text.len()..end,
        ..summary
    })
}

/// Parses `last message repeated 5 times` of sysklogd and the BSDs.
fn syslogd_summary(message: &[u8]) -> Option<RepeatSummary> {
    let rest = message.strip_prefix(b"last message repeated ")?;
    let (summary, rest) = number(message, message.len() - rest.len())?;
    (rest == b" times").then_some(summary)
}

/// Parses `Last message 'its first 20 bytes' repeated 5 times, suppressed by syslog-ng on HOST`.
fn syslog_ng_summary(message: &[u8]) -> Option<RepeatSummary> {
    const QUOTE_END: &[u8] = b"' repeated ";
    message.strip_prefix(b"Last message '")?;
    // The quotation is the client's text, so the last number is the daemon's.
    let (summary, rest) = number(message, memchr::memmem::rfind(message, QUOTE_END)? + QUOTE_END.len())?;
    let host = rest.strip_prefix(b" times, suppressed by syslog-ng on ")?;
    (!host.contains(&b' ')).then_some(summary)
}

/// Parses the message of a syslog line, if it is a summary. `program` is the line's tag.
pub(super) fn summary(program: Option<&[u8]>, message: &[u8]) -> Option<RepeatSummary> {
    let is_from_daemon = matches!(program, None | Some(b"syslogd"));
    quoting_summary(message)
        .or_else(|| syslogd_summary(message).filter(|_| is_from_daemon))
        .or_else(|| syslog_ng_summary(message))
}
