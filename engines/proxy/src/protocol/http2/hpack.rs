//! Header compression (RFC 7541) on a connection with a client.

use h2::Reason;
use qd_proxy_wire::{
    Fields, KnownHeader, fields,
    hpack::{BlockReader, DEFAULT_TABLE_SIZE, Entry, Representation, Table, field_size, write_string},
};

use crate::protocol::translate;

/// The size of each dynamic table, unless the client selects a smaller one.
const MAX_TABLE_SIZE: usize = DEFAULT_TABLE_SIZE;
/// The longest integer. No valid index, length or table size needs more.
const MAX_INTEGER_BYTES: usize = 5;
/// A header list of more than this multiple of the limit is not decoded to its end.
const MAX_LIST_EXCESS: usize = 4;
/// The index of the first `:status` in the static table.
const STATUS_INDEX: usize = 8;
/// The statuses of the static table, from [`STATUS_INDEX`].
const STATIC_STATUSES: [u16; 7] = [200, 204, 206, 304, 400, 404, 500];

#[derive(Default)]
pub(super) struct Decoder {
    table: Table,
    /// Buffers for the Huffman-coded strings of one field.
    name: Vec<u8>,
    value: Vec<u8>,
}

impl Decoder {
    /// Decodes a complete block, and returns whether the size of its header list is below `limit`.
    ///
    /// Fields from the limit on still update the table, but are not passed to `on_field`.
    pub(super) fn decode(
        &mut self,
        block: &[u8],
        limit: usize,
        on_field: &mut dyn FnMut(&[u8], &[u8]),
    ) -> Result<bool, Reason> {
        const INVALID: Reason = Reason::COMPRESSION_ERROR;
        let mut block = BlockReader::new(block, MAX_INTEGER_BYTES);
        let mut size = 0;
        while !block.is_empty() {
            let (name, value, adds_entry) = match block.representation().ok_or(INVALID)? {
                // An update must come before the first field.
                Representation::SizeUpdate(capacity) if size == 0 && capacity <= MAX_TABLE_SIZE => {
                    self.table.resize(capacity);
                    continue;
                }
                Representation::SizeUpdate(_) => return Err(INVALID),
                Representation::Indexed(index) => {
                    let (name, value) = self.table.get(index).ok_or(INVALID)?;
                    (name, value, false)
                }
                Representation::Literal { name_index, adds_entry } => {
                    let name = match name_index {
                        Some(index) => self.table.get(index).ok_or(INVALID)?.0,
                        None => block.string(&mut self.name).ok_or(INVALID)?,
                    };
                    (name, block.string(&mut self.value).ok_or(INVALID)?, adds_entry)
                }
            };
            size += field_size(name, value);
            if size < limit {
                on_field(name, value);
            } else if size > limit.saturating_mul(MAX_LIST_EXCESS) {
                return Err(Reason::ENHANCE_YOUR_CALM);
            }
            if adds_entry {
                let entry = Entry::new(name, value);
                self.table.insert(entry);
            }
        }
        for buffer in [&mut self.name, &mut self.value] {
            if buffer.capacity() > MAX_TABLE_SIZE {
                *buffer = Vec::new();
            }
        }
        Ok(size < limit)
    }
}

#[derive(Default)]
pub(super) struct Encoder {
    table: Table,
    /// The smallest capacity since the last block, if the capacity has changed.
    smallest_capacity: Option<usize>,
}

impl Encoder {
    /// Applies the client's `SETTINGS_HEADER_TABLE_SIZE`.
    pub(super) fn set_table_size(&mut self, size: usize) {
        let capacity = size.min(MAX_TABLE_SIZE);
        if capacity != self.table.capacity() {
            self.smallest_capacity = Some(capacity.min(self.smallest_capacity.unwrap_or(capacity)));
            self.table.resize(capacity);
        }
    }

    /// Starts a block. Trailers have no status, and a status has three digits.
    pub(super) fn start(&mut self, status: Option<u16>, out: &mut Vec<u8>) {
        if let Some(smallest) = self.smallest_capacity.take() {
            if smallest < self.table.capacity() {
                Representation::SizeUpdate(smallest).write(out);
            }
            Representation::SizeUpdate(self.table.capacity()).write(out);
        }
        let Some(status) = status else { return };
        match STATIC_STATUSES.iter().position(|known| *known == status) {
            Some(offset) => Representation::Indexed(STATUS_INDEX + offset).write(out),
            None => {
                let literal = Representation::Literal {
                    name_index: Some(STATUS_INDEX),
                    adds_entry: false,
                };
                literal.write(out);
                write_string(&[100, 10, 1].map(|unit| b'0' + (status / unit % 10) as u8), out);
            }
        }
    }

    /// Appends the fields that HTTP/2 allows.
    pub(super) fn fields(&mut self, fields: &Fields, out: &mut Vec<u8>) {
        for (known, name, value) in fields.iter_known() {
            if known != KnownHeader::Host && !translate::is_forbidden(known, value) {
                self.field(name, value, out);
            }
        }
    }

    /// Appends a field with its name in lower case, unless it is invalid.
    pub(super) fn field(&mut self, name: &[u8], value: &[u8], out: &mut Vec<u8>) {
        let is_same =
            |(known_name, known_value): (&[u8], &[u8])| known_value == value && known_name.eq_ignore_ascii_case(name);
        if let Some(index) = self.table.find_dynamic(is_same) {
            return Representation::Indexed(index).write(out);
        }
        if !fields::is_name(name) || !fields::is_value(value) {
            return;
        }
        let name = smallvec::SmallVec::<u8, 32>::from_iter(name.iter().map(u8::to_ascii_lowercase));
        let name = name.as_slice();
        // These values are secret or rarely repeat.
        let is_excluded = matches!(
            name,
            b"age" | b"authorization" | b"content-length" | b"cookie" | b"etag" | b"location" | b"set-cookie"
        );
        let adds_entry = !is_excluded && field_size(name, value) <= self.table.capacity() * 3 / 4;
        let name_index = self.table.find_name(name);
        Representation::Literal { name_index, adds_entry }.write(out);
        if name_index.is_none() {
            write_string(name, out);
        }
        write_string(value, out);
        if adds_entry {
            self.table.insert(Entry::new(name, value));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(decoder: &mut Decoder, block: &[u8]) -> Result<String, Reason> {
        let mut text = String::new();
        let mut on_field =
            |name: &[u8], value: &[u8]| text += &format!("{}={} ", name.escape_ascii(), value.escape_ascii());
        decoder.decode(block, 1 << 16, &mut on_field)?;
        Ok(text)
    }

    #[test]
    fn requests_of_rfc_7541_are_decoded() {
        let mut decoder = Decoder::default();
        for (block, expected, table_size) in [
            (
                &b"\x82\x86\x84\x41\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff"[..],
                ":method=GET :scheme=http :path=/ :authority=www.example.com ",
                57,
            ),
            (
                b"\x82\x86\x84\xbe\x58\x86\xa8\xeb\x10\x64\x9c\xbf",
                ":method=GET :scheme=http :path=/ :authority=www.example.com cache-control=no-cache ",
                110,
            ),
            (
                b"\x82\x87\x85\xbf\x40\x0acustom-key\x0ccustom-value",
                ":method=GET :scheme=https :path=/index.html :authority=www.example.com custom-key=custom-value ",
                164,
            ),
        ] {
            assert_eq!(decode(&mut decoder, block).unwrap(), expected);
            assert_eq!(decoder.table.size(), table_size);
        }
    }

    #[test]
    fn invalid_blocks_are_compression_errors() {
        for block in [
            &b"\x80"[..],
            b"\xbe",
            b"\x7e\x01a",
            b"\x82\x20",
            b"\x3f\xe2\x1f",
            b"\xff\x80\x80\x80\x80\x00",
            b"\x00\x05ab",
            b"\x00\x01a",
            b"\x01\x81\xff",
            // The entry does not fit into a table of 33 bytes.
            b"\x3f\x02\x40\x01a\x01b\xbe",
        ] {
            let result = decode(&mut Decoder::default(), block);
            assert_eq!(result, Err(Reason::COMPRESSION_ERROR), "{block:x?}");
        }
    }

    #[test]
    fn repeated_fields_are_indexed_unless_secret() {
        let mut encoder = Encoder::default();
        let mut encode = |name: &[u8], value: &[u8]| {
            let mut out = Vec::new();
            encoder.field(name, value, &mut out);
            out
        };
        assert_eq!(encode(b"Cache-Control", b"private"), b"\x58\x85\xae\xc3\x77\x1a\x4b");
        assert_eq!(encode(b"cache-control", b"private"), b"\xbe");
        for _ in 0..2 {
            assert_eq!(encode(b"Set-Cookie", b"a"), b"\x0f\x28\x01a");
        }
        assert_eq!((encode(b"a b", b"c"), encode(b"a", b"b\r\n")), (vec![], vec![]));
    }

    #[test]
    fn the_smallest_and_the_final_table_size_are_sent_once() {
        let (mut encoder, mut out) = (Encoder::default(), Vec::new());
        for size in [100, 0, 1 << 20] {
            encoder.set_table_size(size);
        }
        encoder.start(Some(404), &mut out);
        encoder.start(Some(103), &mut out);
        assert_eq!(out, b"\x20\x3f\xe1\x1f\x8d\x08\x82\x08\x19");
    }
}
