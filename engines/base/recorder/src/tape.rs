//! The encoding of a tape: a sequence of timestamped entries.
//!
//! An entry is a tag, the microseconds since the previous entry, and a payload. Numbers are varints (seven bits per
//! byte, least significant first). Decoding stops at the first truncated or invalid entry.

use std::time::Duration;

use qd_core::Timestamp;

/// An entry of a tape.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TapeEntry {
    /// A keyframe: [`keyframe_header`], then the output that draws the whole screen on an empty terminal.
    Picture(Vec<u8>),
    /// Program output.
    Output(Vec<u8>),
    /// A resize.
    Size {
        /// Columns.
        cols: u16,
        /// Rows.
        rows: u16,
    },
}

/// The data to rebuild a screen at some time: a keyframe and the entries after it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScreenReplay {
    /// The time of the keyframe.
    pub taken: Timestamp,
    /// The keyframe.
    pub picture: Vec<u8>,
    /// The entries after the keyframe, in order.
    pub after: Vec<(Timestamp, TapeEntry)>,
}

/// Returns the header of a keyframe, which is xterm's resize sequence (`CSI 8 ; rows ; columns t`).
#[must_use]
pub fn keyframe_header(cols: u16, rows: u16) -> Vec<u8> {
    format!("\x1b[8;{rows};{cols}t").into_bytes()
}

/// Splits a keyframe into columns, rows and drawing output. Returns `None` if its header is invalid.
#[must_use]
pub fn parse_keyframe(picture: &[u8]) -> Option<(u16, u16, &[u8])> {
    let rest = picture.strip_prefix(b"\x1b[8;")?;
    let end = rest.iter().position(|b| *b == b't')?;
    let (rows, cols) = std::str::from_utf8(&rest[..end]).ok()?.split_once(';')?;
    Some((cols.parse().ok()?, rows.parse().ok()?, &rest[end + 1..]))
}

const KEYFRAME: u8 = 0;
const OUTPUT: u8 = 1;
const SIZE: u8 = 2;

/// A buffer of encoded tape entries or records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Tape {
    /// The time of the first entry.
    pub(crate) first: Timestamp,
    /// The time of the last.
    pub(crate) last: Timestamp,
    pub(crate) count: u64,
    pub(crate) raw: Vec<u8>,
}

fn put(out: &mut Vec<u8>, mut n: u64) {
    while n >= 0x80 {
        out.push(n as u8 | 0x80);
        n >>= 7;
    }
    out.push(n as u8);
}

fn take(from: &mut &[u8]) -> Option<u64> {
    let mut n = 0u64;
    for shift in (0..64).step_by(7) {
        let (&b, rest) = from.split_first()?;
        *from = rest;
        n |= u64::from(b & 0x7f) << shift;
        if b < 0x80 {
            return Some(n);
        }
    }
    None
}

fn take_bytes<'a>(from: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = usize::try_from(take(from)?).ok()?;
    let (bytes, rest) = from.split_at_checked(len)?;
    *from = rest;
    Some(bytes)
}

impl Tape {
    fn start(&mut self, tag: u8, at: Timestamp) {
        if self.count == 0 {
            (self.first, self.last) = (at, at);
        }
        // Keep the timestamps monotonic if the clock is set back.
        let at = at.max(self.last);
        let after = u64::try_from(at.0.saturating_sub(self.last.0)).unwrap_or(0) / 1000;
        self.last = Timestamp(self.last.0.saturating_add_unsigned(after * 1000));
        self.count += 1;
        self.raw.push(tag);
        put(&mut self.raw, after);
    }

    pub(crate) fn keyframe(&mut self, at: Timestamp, state: &[u8]) {
        self.start(KEYFRAME, at);
        put(&mut self.raw, state.len() as u64);
        self.raw.extend_from_slice(state);
    }

    pub(crate) fn output(&mut self, at: Timestamp, bytes: &[u8]) {
        self.start(OUTPUT, at);
        put(&mut self.raw, bytes.len() as u64);
        self.raw.extend_from_slice(bytes);
    }

    pub(crate) fn size(&mut self, at: Timestamp, cols: u16, rows: u16) {
        self.start(SIZE, at);
        put(&mut self.raw, u64::from(cols));
        put(&mut self.raw, u64::from(rows));
    }

    /// Appends a record to a buffer of records. Returns false if it is too large.
    pub(crate) fn record(&mut self, record: &qd_core::Record) -> bool {
        let fits = crate::pack::push(&mut self.raw, record);
        if fits {
            let at = record.wall();
            (self.first, self.last) = if self.count == 0 {
                (at, at)
            } else {
                (self.first.min(at), self.last.max(at))
            };
            self.count += 1;
        }
        fits
    }

    pub(crate) fn push(&mut self, at: Timestamp, entry: &TapeEntry) {
        match entry {
            TapeEntry::Picture(state) => self.keyframe(at, state),
            TapeEntry::Output(bytes) => self.output(at, bytes),
            TapeEntry::Size { cols, rows } => self.size(at, *cols, *rows),
        }
    }

    pub(crate) fn from_entries(entries: &[(Timestamp, TapeEntry)]) -> Self {
        let mut tape = Self::default();
        entries.iter().for_each(|(at, entry)| tape.push(*at, entry));
        tape
    }

    /// Returns whether the tape starts with a keyframe.
    pub(crate) fn is_whole(&self) -> bool {
        self.raw.first() == Some(&KEYFRAME)
    }

    pub(crate) fn append(&mut self, other: &Tape) {
        if self.count == 0 {
            self.clone_from(other);
            return;
        }
        let mut from = other.raw.as_slice();
        let Some((&tag, rest)) = from.split_first() else { return };
        from = rest;
        if take(&mut from).is_none() {
            return;
        }
        // Re-encode the time delta of the other tape's first entry.
        self.start(tag, other.first);
        let behind = self.last.0 - other.first.0;
        self.raw.extend_from_slice(from);
        self.last = Timestamp(other.last.0.saturating_add(behind));
        self.count += other.count - 1;
    }

    /// Appends a buffer of records, which have their own timestamps.
    pub(crate) fn join(&mut self, other: Tape) {
        if self.count == 0 {
            *self = other;
            return;
        }
        (self.first, self.last) = (self.first.min(other.first), self.last.max(other.last));
        self.count += other.count;
        self.raw.extend_from_slice(&other.raw);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Splits the tape before each keyframe. The flag marks the parts that start with one.
    pub(crate) fn parts(&self) -> Vec<(bool, Tape)> {
        let mut parts: Vec<(bool, Tape)> = Vec::new();
        let mut from = self.raw.as_slice();
        let mut at = self.first;
        while let Some((&tag, rest)) = from.split_first() {
            from = rest;
            let Some(after) = take(&mut from) else { break };
            at = at.after(Duration::from_micros(after));
            let body = from;
            let whole = match tag {
                SIZE => take(&mut from).and_then(|_| take(&mut from)).is_some(),
                _ => take_bytes(&mut from).is_some(),
            };
            if !whole {
                break;
            }
            if tag == KEYFRAME || parts.is_empty() {
                parts.push((tag == KEYFRAME, Tape::default()));
            }
            if let Some((_, part)) = parts.last_mut() {
                part.start(tag, at);
                part.raw.extend_from_slice(&body[..body.len() - from.len()]);
            }
        }
        parts
    }
}

/// Decodes the entries of a buffer that starts at the time `first`.
pub(crate) fn entries(first: Timestamp, raw: &[u8]) -> impl Iterator<Item = (Timestamp, TapeEntry)> + '_ {
    let mut from = raw;
    let mut at = first;
    std::iter::from_fn(move || {
        let (&tag, rest) = from.split_first()?;
        from = rest;
        let after = take(&mut from)?;
        at = at.after(Duration::from_micros(after));
        let entry = match tag {
            KEYFRAME => TapeEntry::Picture(take_bytes(&mut from)?.to_vec()),
            OUTPUT => TapeEntry::Output(take_bytes(&mut from)?.to_vec()),
            SIZE => TapeEntry::Size {
                cols: u16::try_from(take(&mut from)?).ok()?,
                rows: u16::try_from(take(&mut from)?).ok()?,
            },
            _ => return None,
        };
        Some((at, entry))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn entry() -> impl Strategy<Value = TapeEntry> {
        prop_oneof![
            prop::collection::vec(any::<u8>(), 0..40).prop_map(TapeEntry::Output),
            prop::collection::vec(any::<u8>(), 0..40).prop_map(TapeEntry::Picture),
            any::<(u16, u16)>().prop_map(|(cols, rows)| TapeEntry::Size { cols, rows }),
        ]
    }

    proptest! {
        #[test]
        fn what_goes_in_comes_out(list in prop::collection::vec((0u32..5_000_000, entry()), 1..20), cut in 0usize..20) {
            let cut = cut.min(list.len());
            let (mut one, mut two, mut at, mut want) = (Tape::default(), Tape::default(), Timestamp(1_000), Vec::new());
            for (i, (after, entry)) in list.iter().enumerate() {
                at = Timestamp(at.0 + i64::from(*after) * 1000);
                Tape::push(if i < cut { &mut one } else { &mut two }, at, entry);
                want.push((at, entry.clone()));
            }
            one.append(&two);
            prop_assert_eq!((one.first, one.last, one.count), (want[0].0, at, want.len() as u64));
            prop_assert_eq!(entries(one.first, &one.raw).collect::<Vec<_>>(), want);
        }

        #[test]
        fn parts_start_with_keyframes(list in prop::collection::vec(entry(), 0..20)) {
            let mut tape = Tape::default();
            for (i, p) in list.iter().enumerate() {
                tape.push(Timestamp(i as i64 * 1_000_000), p);
            }
            let parts = tape.parts();
            let mut back = Vec::new();
            for (i, (whole, part)) in parts.iter().enumerate() {
                let of_part: Vec<_> = entries(part.first, &part.raw).collect();
                let pictures = of_part.iter().filter(|(_, p)| matches!(p, TapeEntry::Picture(_))).count();
                prop_assert_eq!(pictures, usize::from(*whole));
                prop_assert!(*whole == matches!(of_part[0].1, TapeEntry::Picture(_)) && (*whole || i == 0));
                back.extend(of_part);
            }
            prop_assert_eq!(back, entries(tape.first, &tape.raw).collect::<Vec<_>>());
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(raw in prop::collection::vec(any::<u8>(), 0..200)) {
            prop_assert!(entries(Timestamp(i64::MAX), &raw).count() <= raw.len());
        }
    }
}
