//! Locates the parts of a single line, for callers that rearrange it for reading. Queries use [`crate::Entry`] instead.

use super::{Family, Format, Parsed, access, klog, logfmt, reader, record, special};
use crate::stamp::{self, DAY, Missing, Stamp};

/// The seconds by which a wrapper's time may differ from that of the line in it.
const MAX_WRAPPER_DELAY: i64 = 1;

/// A timestamp as its line spells it, before a zone or a clock offset is applied.
#[derive(Debug, Clone, Copy)]
pub struct WrittenTime(Stamp);

impl WrittenTime {
    /// Returns whether the line has a date, and not only a clock.
    pub fn has_date(&self) -> bool {
        self.0.missing != Missing::Date
    }

    /// Returns the length of this timestamp, if `text` starts with it.
    pub fn length_in(&self, text: &str) -> Option<usize> {
        let (stamp, length) = leading_stamp(text)?;
        ((stamp.secs, stamp.nanos) == (self.0.secs, self.0.nanos)).then_some(length)
    }

    /// As [`WrittenTime::length_in`], for a program's own timestamp inside a wrapper with this one.
    pub fn wrapped_length_in(&self, text: &str) -> Option<usize> {
        let (stamp, length) = leading_stamp(text)?;
        let mut delay = self.0.secs.checked_sub(stamp.secs)?;
        if stamp.missing != self.0.missing {
            delay = delay.rem_euclid(DAY);
        }
        (0..=MAX_WRAPPER_DELAY).contains(&delay).then_some(length)
    }
}

/// Parses a timestamp. That of glog includes the level's letter.
fn leading_stamp(text: &str) -> Option<(Stamp, usize)> {
    let found = match text.as_bytes() {
        [b'I' | b'W' | b'E' | b'F', rest @ ..] if let Some((stamp, end)) = stamp::glog(rest) => Some((stamp, end + 1)),
        bytes => stamp::parse(bytes),
    };
    found.filter(|(_, length)| text.is_char_boundary(*length))
}

/// Returns the timestamp that a line in this format spells.
pub fn written_time(format: &Format, line: &[u8]) -> Option<WrittenTime> {
    let line = reader::normalise(line, true);
    let stamp = match format.0.family {
        Family::JavaUtilLogging => stamp::parse(&line)?.0,
        _ => format.quick(&line, b"")?.stamp?,
    };
    Some(WrittenTime(stamp))
}

impl Format {
    /// Returns a later line of an entry in this format, without its wrapper, colours and trailing spaces.
    pub fn unwrap_line(&self, line: &[u8]) -> String {
        crate::decode::text(&self.payload(&reader::clean(line, true))).into_owned()
    }
}

impl<'a> Parsed<'a> {
    /// Parses a message that is a structured line itself, such as JSON behind a container's prefix.
    pub fn from_message(text: &'a str) -> Option<Parsed<'a>> {
        let bytes = text.as_bytes();
        if bytes.starts_with(b"{") {
            Some(record::fields(text, &record::Keys::default()))
        } else if logfmt::quick(bytes, false).is_some() {
            logfmt::fields(text)
        } else if klog::quick(bytes).is_some() {
            klog::fields(text)
        } else if special::redis(bytes).is_some() {
            special::redis_fields(text)
        } else if access::quick(bytes).is_some() {
            access::fields(text)
        } else {
            access::haproxy_quick(bytes).and_then(|_| access::haproxy_fields(text))
        }
    }
}
