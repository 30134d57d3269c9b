//! A terminal's output as it is kept: pieces with their times, one behind the other in a buffer.
//!
//! A piece is a tag, the microseconds since the piece before, and what it carries; numbers are written seven bits a byte, the
//! lowest first. Reading believes nothing: a buffer that ends in the middle of a piece ends with the piece before it.

use std::time::Duration;

use qd_core::Timestamp;

/// One thing that happened to a terminal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Piece {
    /// Its whole screen at this time: [`picture_header`], then the output that draws it on an empty terminal.
    Picture(Vec<u8>),
    /// What its program printed.
    Output(Vec<u8>),
    /// It has another size from here on.
    Size {
        /// Columns.
        cols: u16,
        /// Rows.
        rows: u16,
    },
}

/// What makes the screen of a moment: a picture, and what came after it until then.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Moment {
    /// When the picture was taken.
    pub taken: Timestamp,
    /// The state of the emulator.
    pub picture: Vec<u8>,
    /// What came after it, in order.
    pub after: Vec<(Timestamp, Piece)>,
}

/// How a picture begins: with its size, as xterm is asked for one (`CSI 8 ; rows ; columns t`).
#[must_use]
pub fn picture_header(cols: u16, rows: u16) -> Vec<u8> {
    format!("\x1b[8;{rows};{cols}t").into_bytes()
}

/// Columns and rows of a picture, and the output that draws it; `None` for a damaged one.
#[must_use]
pub fn picture_size(picture: &[u8]) -> Option<(u16, u16, &[u8])> {
    let rest = picture.strip_prefix(b"\x1b[8;")?;
    let end = rest.iter().position(|b| *b == b't')?;
    let (rows, cols) = std::str::from_utf8(&rest[..end]).ok()?.split_once(';')?;
    Some((cols.parse().ok()?, rows.parse().ok()?, &rest[end + 1..]))
}

const PICTURE: u8 = 0;
const OUTPUT: u8 = 1;
const SIZE: u8 = 2;

/// Pieces in one buffer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Tape {
    /// The time of the first piece.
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
        // A clock that was set back does not turn a tape around.
        let at = at.max(self.last);
        let after = u64::try_from(at.0.saturating_sub(self.last.0)).unwrap_or(0) / 1000;
        self.last = Timestamp(self.last.0.saturating_add_unsigned(after * 1000));
        self.count += 1;
        self.raw.push(tag);
        put(&mut self.raw, after);
    }

    pub(crate) fn picture(&mut self, at: Timestamp, state: &[u8]) {
        self.start(PICTURE, at);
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

    /// Adds a record, to a buffer of records; says whether it was small enough.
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

    pub(crate) fn push(&mut self, at: Timestamp, piece: &Piece) {
        match piece {
            Piece::Picture(state) => self.picture(at, state),
            Piece::Output(bytes) => self.output(at, bytes),
            Piece::Size { cols, rows } => self.size(at, *cols, *rows),
        }
    }

    pub(crate) fn from_pieces(pieces: &[(Timestamp, Piece)]) -> Self {
        let mut tape = Self::default();
        pieces.iter().for_each(|(at, piece)| tape.push(*at, piece));
        tape
    }

    /// Whether it begins with a picture.
    pub(crate) fn is_whole(&self) -> bool {
        self.raw.first() == Some(&PICTURE)
    }

    /// Puts another tape behind this one.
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
        // The first piece of the other has no time before it; here it has.
        self.start(tag, other.first);
        let behind = self.last.0 - other.first.0;
        self.raw.extend_from_slice(from);
        self.last = Timestamp(other.last.0.saturating_add(behind));
        self.count += other.count - 1;
    }

    /// Puts bytes that have times of their own behind these.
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

    /// Takes it apart so that every picture begins a part; says which parts begin with one.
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
            if tag == PICTURE || parts.is_empty() {
                parts.push((tag == PICTURE, Tape::default()));
            }
            if let Some((_, part)) = parts.last_mut() {
                part.start(tag, at);
                part.raw.extend_from_slice(&body[..body.len() - from.len()]);
            }
        }
        parts
    }
}

/// The pieces of a buffer whose first piece is of the time `first`.
pub(crate) fn pieces(first: Timestamp, raw: &[u8]) -> impl Iterator<Item = (Timestamp, Piece)> + '_ {
    let mut from = raw;
    let mut at = first;
    std::iter::from_fn(move || {
        let (&tag, rest) = from.split_first()?;
        from = rest;
        let after = take(&mut from)?;
        at = at.after(Duration::from_micros(after));
        let piece = match tag {
            PICTURE => Piece::Picture(take_bytes(&mut from)?.to_vec()),
            OUTPUT => Piece::Output(take_bytes(&mut from)?.to_vec()),
            SIZE => Piece::Size {
                cols: u16::try_from(take(&mut from)?).ok()?,
                rows: u16::try_from(take(&mut from)?).ok()?,
            },
            _ => return None,
        };
        Some((at, piece))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn piece() -> impl Strategy<Value = Piece> {
        prop_oneof![
            prop::collection::vec(any::<u8>(), 0..40).prop_map(Piece::Output),
            prop::collection::vec(any::<u8>(), 0..40).prop_map(Piece::Picture),
            any::<(u16, u16)>().prop_map(|(cols, rows)| Piece::Size { cols, rows }),
        ]
    }

    proptest! {
        #[test]
        fn what_goes_in_comes_out(list in prop::collection::vec((0u32..5_000_000, piece()), 1..20), cut in 0usize..20) {
            let cut = cut.min(list.len());
            let (mut one, mut two, mut at, mut want) = (Tape::default(), Tape::default(), Timestamp(1_000), Vec::new());
            for (i, (after, piece)) in list.iter().enumerate() {
                at = Timestamp(at.0 + i64::from(*after) * 1000);
                Tape::push(if i < cut { &mut one } else { &mut two }, at, piece);
                want.push((at, piece.clone()));
            }
            one.append(&two);
            prop_assert_eq!((one.first, one.last, one.count), (want[0].0, at, want.len() as u64));
            prop_assert_eq!(pieces(one.first, &one.raw).collect::<Vec<_>>(), want);
        }

        #[test]
        fn parts_begin_with_pictures(list in prop::collection::vec(piece(), 0..20)) {
            let mut tape = Tape::default();
            for (i, p) in list.iter().enumerate() {
                tape.push(Timestamp(i as i64 * 1_000_000), p);
            }
            let parts = tape.parts();
            let mut back = Vec::new();
            for (i, (whole, part)) in parts.iter().enumerate() {
                let of_part: Vec<_> = pieces(part.first, &part.raw).collect();
                let pictures = of_part.iter().filter(|(_, p)| matches!(p, Piece::Picture(_))).count();
                prop_assert_eq!(pictures, usize::from(*whole));
                prop_assert!(*whole == matches!(of_part[0].1, Piece::Picture(_)) && (*whole || i == 0));
                back.extend(of_part);
            }
            prop_assert_eq!(back, pieces(tape.first, &tape.raw).collect::<Vec<_>>());
        }

        #[test]
        fn bytes_of_a_stranger_do_no_harm(raw in prop::collection::vec(any::<u8>(), 0..200)) {
            prop_assert!(pieces(Timestamp(i64::MAX), &raw).count() <= raw.len());
        }
    }
}
