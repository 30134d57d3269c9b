//! The format of HTTP/2's header compression (RFC 7541): tables, representations, integers and strings.
//!
//! The caller applies the representations to a [`Table`], and so decides what an unknown index means. It is an error
//! to the proxy, and a gap to a capture that has joined a connection late.

pub mod huffman;
mod table;

pub use table::{DEFAULT_TABLE_SIZE, Entry, Table, field_size};

/// The first bits of a representation or string, and the mask of the integer that follows them.
#[derive(Clone, Copy)]
struct Prefix(u8, u8);

const INDEXED: Prefix = Prefix(0x80, 0x7f);
const LITERAL_WITH_INDEXING: Prefix = Prefix(0x40, 0x3f);
const SIZE_UPDATE: Prefix = Prefix(0x20, 0x1f);
/// A literal that is never indexed differs from this by one bit, and is decoded in the same way.
const LITERAL: Prefix = Prefix(0, 0x0f);
const HUFFMAN_STRING: Prefix = Prefix(0x80, 0x7f);
const PLAIN_STRING: Prefix = Prefix(0, 0x7f);

impl Prefix {
    #[inline]
    fn matches(self, byte: u8) -> bool {
        byte & !self.1 == self.0
    }

    #[inline]
    fn write(self, value: usize, out: &mut Vec<u8>) {
        let Some(mut rest) = value.checked_sub(usize::from(self.1)) else {
            return out.push(self.0 | value as u8);
        };
        out.push(self.0 | self.1);
        while rest >= 0x80 {
            out.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        out.push(rest as u8);
    }
}

/// An item of a header block, without the strings that follow it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Representation {
    /// The field at an index of the table.
    Indexed(usize),
    /// A field whose value follows as a string.
    Literal {
        /// The index of an entry with the same name. Without one, the name precedes the value as a string.
        name_index: Option<usize>,
        /// Whether the field is added to the dynamic table.
        adds_entry: bool,
    },
    /// A new capacity of the dynamic table.
    SizeUpdate(usize),
}

impl Representation {
    /// Appends the representation to a block.
    #[inline]
    pub fn write(self, out: &mut Vec<u8>) {
        match self {
            Representation::Indexed(index) => INDEXED.write(index, out),
            Representation::Literal { name_index, adds_entry } => {
                let prefix = if adds_entry { LITERAL_WITH_INDEXING } else { LITERAL };
                prefix.write(name_index.unwrap_or(0), out);
            }
            Representation::SizeUpdate(capacity) => SIZE_UPDATE.write(capacity, out),
        }
    }
}

/// Appends a string, with the Huffman code if that is shorter.
pub fn write_string(text: &[u8], out: &mut Vec<u8>) {
    let length = huffman::encoded_length(text);
    if length < text.len() {
        HUFFMAN_STRING.write(length, out);
        huffman::encode(text, out);
    } else {
        PLAIN_STRING.write(text.len(), out);
        out.extend_from_slice(text);
    }
}

/// The unread part of a header block. A read returns `None` if the block is invalid or truncated.
#[derive(Debug)]
pub struct BlockReader<'block> {
    rest: &'block [u8],
    max_integer_bytes: usize,
}

impl<'block> BlockReader<'block> {
    /// Starts to read a block. An integer of more than `max_integer_bytes`, its prefix included, is invalid.
    #[inline]
    pub fn new(block: &'block [u8], max_integer_bytes: usize) -> Self {
        BlockReader {
            rest: block,
            max_integer_bytes,
        }
    }

    /// Returns whether the whole block has been read.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Reads the next representation. The caller must read a literal's strings before the next one.
    #[inline]
    pub fn representation(&mut self) -> Option<Representation> {
        let first = *self.rest.first()?;
        if INDEXED.matches(first) {
            let index = self.integer(INDEXED)?;
            return (index != 0).then_some(Representation::Indexed(index));
        }
        if SIZE_UPDATE.matches(first) {
            return self.integer(SIZE_UPDATE).map(Representation::SizeUpdate);
        }
        let adds_entry = LITERAL_WITH_INDEXING.matches(first);
        let index = self.integer(if adds_entry { LITERAL_WITH_INDEXING } else { LITERAL })?;
        let name_index = (index != 0).then_some(index);
        Some(Representation::Literal { name_index, adds_entry })
    }

    /// Reads a string. One with the Huffman code is decoded into `buffer`.
    #[inline]
    pub fn string<'text>(&mut self, buffer: &'text mut Vec<u8>) -> Option<&'text [u8]>
    where
        'block: 'text,
    {
        let is_plain = PLAIN_STRING.matches(*self.rest.first()?);
        let length = self.integer(PLAIN_STRING)?;
        let text = self.rest.split_off(..length)?;
        if is_plain {
            return Some(text);
        }
        buffer.clear();
        huffman::decode(text, buffer)?;
        Some(buffer)
    }

    #[inline]
    fn integer(&mut self, Prefix(_, mask): Prefix) -> Option<usize> {
        let mut value = usize::from(self.rest.split_off_first()? & mask);
        if value < usize::from(mask) {
            return Some(value);
        }
        for shift in (0..usize::BITS)
            .step_by(7)
            .take(self.max_integer_bytes.saturating_sub(1))
        {
            let byte = *self.rest.split_off_first()?;
            value = value.checked_add(usize::from(byte & 0x7f) << shift)?;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }
}
