//! A record that borrows from its pack, so that a filter can reject it without allocating.
//!
//! This mirrors the postcard encoding of [`qd_core::Record`] and its implementation of [`Fields`]. Text is checked to be
//! UTF-8 only when it is used.

use std::time::Duration;

use qd_core::{Bytes, Fields, Severity, Timestamp, ValueRef};

/// A field's value.
#[derive(Clone, Copy)]
pub(crate) enum RawValue<'a> {
    /// A string that has not been validated.
    Text(&'a [u8]),
    Other(ValueRef<'a>),
}

impl<'a> RawValue<'a> {
    pub(crate) fn decode(self) -> Option<ValueRef<'a>> {
        match self {
            Self::Text(text) => str::from_utf8(text).ok().map(ValueRef::Str),
            Self::Other(value) => Some(value),
        }
    }
}

/// Whether [`RecordView::any_text`] formats numbers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Numbers {
    Include,
    Skip,
}

/// A view that is reused for the records of one pack.
#[derive(Default)]
pub(crate) struct RecordView<'a> {
    /// The encoded record, which starts with its timestamp.
    bytes: &'a [u8],
    source: &'a [u8],
    severity: Severity,
    fields: Vec<(&'a [u8], RawValue<'a>)>,
    body: &'a [u8],
}

/// The unread part of an encoded record.
struct Cursor<'a>(&'a [u8]);

impl<'a> Cursor<'a> {
    fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    #[inline(always)]
    fn unsigned(&mut self) -> Option<u64> {
        let first = self.byte()?;
        if first < 0x80 {
            return Some(first.into());
        }
        let mut number = u64::from(first & 0x7f);
        for shift in (1..10).map(|n| 7 * n) {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return (shift < 63 || byte <= 1).then_some(number);
            }
        }
        None
    }

    fn signed(&mut self) -> Option<i64> {
        let zigzag = self.unsigned()?;
        Some((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed())
    }

    /// Skips a long varint, which ends at the first byte without its top bit.
    #[inline(always)]
    fn skip_number(&mut self) -> Option<()> {
        const TOP_BITS: u128 = u128::from_le_bytes([0x80; 16]);
        let ends = self
            .0
            .first_chunk()
            .map_or(0, |bytes| !u128::from_le_bytes(*bytes) & TOP_BITS);
        match ends.trailing_zeros() as usize / 8 + 1 {
            len @ ..10 => self.0.split_off(..len).map(drop),
            _ => self.unsigned().map(drop),
        }
    }

    #[inline(always)]
    fn bytes(&mut self) -> Option<&'a [u8]> {
        let len = usize::try_from(self.unsigned()?).ok()?;
        self.0.split_off(..len)
    }

    /// Reads a [`qd_core::Value`], whose tag is the index of its variant.
    #[inline(always)]
    fn value(&mut self) -> Option<RawValue<'a>> {
        Some(RawValue::Other(match self.byte()? {
            0 => ValueRef::Null,
            1 => ValueRef::Bool(self.byte().filter(|flag| *flag <= 1)? == 1),
            2 => ValueRef::Int(self.signed()?),
            3 => ValueRef::Uint(self.unsigned()?),
            4 => ValueRef::Float(f64::from_le_bytes(self.0.split_off(..8)?.try_into().ok()?)),
            5 => return self.bytes().map(RawValue::Text),
            6 => {
                let (seconds, nanos) = (self.unsigned()?, self.unsigned()?);
                ValueRef::Duration(Duration::new(seconds, (nanos < 1_000_000_000).then_some(nanos as u32)?))
            }
            7 => ValueRef::Bytes(Bytes(self.unsigned()?)),
            8 => ValueRef::Time(Timestamp(self.signed()?)),
            9 => ValueRef::Blob(self.bytes()?),
            _ => return None,
        }))
    }
}

impl<'a> RecordView<'a> {
    /// Points the view at an encoded record. Returns `None` if the record is invalid or its encoding is unknown.
    pub(crate) fn parse(&mut self, bytes: &'a [u8]) -> Option<&Self> {
        let mut cursor = Cursor(bytes);
        self.bytes = bytes;
        cursor.skip_number()?;
        cursor.skip_number()?;
        self.source = cursor.bytes()?;
        self.severity = *Severity::ALL.get(usize::from(cursor.byte()?))?;
        self.fields.clear();
        for _ in 0..cursor.unsigned()? {
            self.fields.push((cursor.bytes()?, cursor.value()?));
        }
        self.body = cursor.bytes()?;
        Some(self)
    }

    /// Returns whether all strings are UTF-8.
    pub(crate) fn is_valid(&self) -> bool {
        let is_text = |bytes: &[u8]| bytes.is_ascii() || str::from_utf8(bytes).is_ok();
        is_text(self.source)
            && is_text(self.body)
            && self.fields.iter().all(|(name, value)| match value {
                RawValue::Text(text) => is_text(name) && is_text(text),
                RawValue::Other(_) => is_text(name),
            })
    }

    pub(crate) fn source_bytes(&self) -> &'a [u8] {
        self.source
    }

    pub(crate) fn wall(&self) -> Timestamp {
        Timestamp(Cursor(self.bytes).signed().unwrap_or_default())
    }

    /// Returns the value that [`Fields::field`] decodes.
    pub(crate) fn raw_field(&self, name: &str) -> Option<RawValue<'a>> {
        if let Some((_, value)) = self.fields.iter().rfind(|(key, _)| *key == name.as_bytes()) {
            return Some(*value);
        }
        match name {
            "time" => Some(RawValue::Other(ValueRef::Time(self.wall()))),
            "source" => Some(RawValue::Text(self.source)),
            "level" | "severity" => Some(RawValue::Other(ValueRef::Severity(self.severity))),
            "body" | "message" => Some(RawValue::Text(self.body)),
            _ => None,
        }
    }

    /// Calls `found` with the bytes of each text that [`Fields::search`] visits, until it returns true.
    pub(crate) fn any_text(&self, numbers: Numbers, mut found: impl FnMut(&[u8]) -> bool) -> bool {
        found(self.body)
            || self.fields.iter().any(|(_, value)| match *value {
                RawValue::Text(text) => found(text),
                RawValue::Other(value) => match value {
                    ValueRef::Int(_) | ValueRef::Uint(_) | ValueRef::Float(_) if numbers == Numbers::Skip => false,
                    ValueRef::Uint(number) => found(itoa::Buffer::new().format(number).as_bytes()),
                    ValueRef::Int(number @ 0..) => found(itoa::Buffer::new().format(number).as_bytes()),
                    ValueRef::Int(_) | ValueRef::Float(_) | ValueRef::Bool(_) | ValueRef::Blob(_) => {
                        found(value.text().as_bytes())
                    }
                    _ => false,
                },
            })
    }
}

impl Fields for RecordView<'_> {
    fn field(&self, name: &str) -> Option<ValueRef<'_>> {
        self.raw_field(name)?.decode()
    }

    fn search(&self, found: &mut dyn FnMut(&str) -> bool) -> bool {
        self.any_text(Numbers::Include, |text| str::from_utf8(text).is_ok_and(&mut *found))
    }

    fn time(&self) -> Option<Timestamp> {
        Some(self.wall())
    }
}
