//! An HPACK decoder (RFC 7541) for a dynamic table whose older entries may be unknown.
//!
//! Indices count from the newest entry, so all entries added since the last gap have known indices. The HPACK libraries
//! reject a block at its first unknown index, and so would miss the entries that the rest of the block adds.

use std::{collections::VecDeque, sync::LazyLock};

/// Keeping entries that the encoder has evicted is harmless, because it no longer refers to them.
const MAX_TABLE_BYTES: usize = 64 << 10;
const DEFAULT_TABLE_BYTES: usize = 4096;
const MAX_LIST_BYTES: usize = 32 << 10;
const ENTRY_OVERHEAD_BYTES: usize = 32;
const MAX_CODE_BITS: usize = 30;

/// Appendix A.
const STATIC_TABLE: [(&str, &str); 61] = [
    (":authority", ""),
    (":method", "GET"),
    (":method", "POST"),
    (":path", "/"),
    (":path", "/index.html"),
    (":scheme", "http"),
    (":scheme", "https"),
    (":status", "200"),
    (":status", "204"),
    (":status", "206"),
    (":status", "304"),
    (":status", "400"),
    (":status", "404"),
    (":status", "500"),
    ("accept-charset", ""),
    ("accept-encoding", "gzip, deflate"),
    ("accept-language", ""),
    ("accept-ranges", ""),
    ("accept", ""),
    ("access-control-allow-origin", ""),
    ("age", ""),
    ("allow", ""),
    ("authorization", ""),
    ("cache-control", ""),
    ("content-disposition", ""),
    ("content-encoding", ""),
    ("content-language", ""),
    ("content-length", ""),
    ("content-location", ""),
    ("content-range", ""),
    ("content-type", ""),
    ("cookie", ""),
    ("date", ""),
    ("etag", ""),
    ("expect", ""),
    ("expires", ""),
    ("from", ""),
    ("host", ""),
    ("if-match", ""),
    ("if-modified-since", ""),
    ("if-none-match", ""),
    ("if-range", ""),
    ("if-unmodified-since", ""),
    ("last-modified", ""),
    ("link", ""),
    ("location", ""),
    ("max-forwards", ""),
    ("proxy-authenticate", ""),
    ("proxy-authorization", ""),
    ("range", ""),
    ("referer", ""),
    ("refresh", ""),
    ("retry-after", ""),
    ("server", ""),
    ("set-cookie", ""),
    ("strict-transport-security", ""),
    ("transfer-encoding", ""),
    ("user-agent", ""),
    ("vary", ""),
    ("via", ""),
    ("www-authenticate", ""),
];

/// The length of each byte's code in appendix B. The code is canonical, so the lengths define it.
const CODE_BITS: [u8; 256] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 30, 28, 28, 28, 28, 28, 28,
    28, 28, 28, 6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, 5, 5, 5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12,
    10, 13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6, 15, 5, 6,
    5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5, 6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28, 20, 22, 20, 20, 22, 22,
    22, 23, 22, 23, 23, 23, 23, 23, 24, 23, 24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24, 22, 21, 20,
    22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23, 21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23,
    26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25, 19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28,
    27, 27, 27, 20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23, 26, 27, 26, 26, 27, 27, 27, 27, 27, 28,
    27, 27, 27, 27, 27, 26,
];

/// The bytes for each code length, in the order of their codes.
static SYMBOLS: LazyLock<[Vec<u8>; MAX_CODE_BITS + 1]> = LazyLock::new(|| {
    std::array::from_fn(|bits| {
        (0..=u8::MAX)
            .filter(|byte| usize::from(CODE_BITS[usize::from(*byte)]) == bits)
            .collect()
    })
});

fn decode_huffman(bytes: &[u8]) -> Option<Vec<u8>> {
    let by_length = &*SYMBOLS;
    let mut text = Vec::with_capacity(bytes.len() * 8 / 5);
    // `rank` is the distance of the bits read so far from the first code of their length.
    let (mut rank, mut bits, mut is_padding) = (0, 0, true);
    for byte in bytes {
        for shift in (0..8).rev() {
            let bit = usize::from(byte >> shift & 1);
            (rank, bits, is_padding) = (rank * 2 + bit, bits + 1, is_padding && bit == 1);
            let symbols = by_length.get(bits)?;
            if let Some(symbol) = symbols.get(rank) {
                text.push(*symbol);
                (rank, bits, is_padding) = (0, 0, true);
            } else {
                rank -= symbols.len();
            }
        }
    }
    (bits < 8 && is_padding).then_some(text)
}

fn take_integer(block: &mut &[u8], prefix_bits: u32) -> Option<usize> {
    let mask = (1 << prefix_bits) - 1;
    let mut value = usize::from(*block.split_off_first()?) & mask;
    if value < mask {
        return Some(value);
    }
    for shift in [0, 7, 14, 21, 28] {
        let byte = *block.split_off_first()?;
        value = value.checked_add(usize::from(byte & 0x7f) << shift)?;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

fn take_string(block: &mut &[u8]) -> Option<Vec<u8>> {
    let is_huffman = *block.first()? >= 0x80;
    let length = take_integer(block, 7)?;
    let bytes = block.split_off(..length)?;
    if is_huffman {
        decode_huffman(bytes)
    } else {
        Some(bytes.to_vec())
    }
}

#[derive(Debug, Default)]
pub(crate) struct HeaderList {
    pub fields: Vec<(String, String)>,
    pub unknown: u32,
    pub is_over_limit: bool,
    pub bytes: usize,
}

impl HeaderList {
    fn push(&mut self, name: &[u8], value: &[u8]) {
        self.is_over_limit |= self.bytes + entry_bytes(name, value) > MAX_LIST_BYTES;
        if name.is_empty() || self.is_over_limit {
            self.unknown += 1;
        } else {
            let [name, value] = [name, value].map(|text| String::from_utf8_lossy(text).into_owned());
            self.bytes += entry_bytes(name.as_bytes(), value.as_bytes());
            self.fields.push((name, value));
        }
    }
}

fn entry_bytes(name: &[u8], value: &[u8]) -> usize {
    name.len() + value.len() + ENTRY_OVERHEAD_BYTES
}

#[derive(Debug)]
pub(crate) struct HpackDecoder {
    /// Names and values, newest first. An unknown name is empty.
    entries: VecDeque<(Vec<u8>, Vec<u8>)>,
    bytes: usize,
    limit: usize,
}

impl HpackDecoder {
    pub(crate) fn new() -> Self {
        Self {
            entries: VecDeque::new(),
            bytes: 0,
            limit: DEFAULT_TABLE_BYTES,
        }
    }

    /// Forgets the table, because an unseen block may have shifted its indices.
    pub(crate) fn forget(&mut self) {
        self.entries.clear();
        self.bytes = 0;
    }

    /// Decodes a block, or the captured start of one.
    pub(crate) fn decode(&mut self, mut block: &[u8], is_truncated: bool) -> HeaderList {
        let mut list = HeaderList::default();
        let mut is_valid = true;
        while is_valid && !block.is_empty() {
            is_valid = self.decode_field(&mut block, &mut list).is_some();
        }
        if is_truncated || !is_valid {
            list.unknown += 1;
            self.forget();
        }
        list
    }

    fn entry(&mut self, index: usize) -> Option<(&[u8], &[u8])> {
        if let Some((name, value)) = STATIC_TABLE.get(index.checked_sub(1)?) {
            return Some((name.as_bytes(), value.as_bytes()));
        }
        let Some((name, value)) = self.entries.get(index - STATIC_TABLE.len() - 1) else {
            // The table may have been enlarged in a block that was not seen.
            self.limit = self.limit.max(2 * self.bytes).min(MAX_TABLE_BYTES);
            return Some((&[], &[]));
        };
        Some((name, value))
    }

    fn decode_field(&mut self, block: &mut &[u8], list: &mut HeaderList) -> Option<()> {
        match *block.first()? {
            0x80.. => {
                let (name, value) = self.entry(take_integer(block, 7)?)?;
                list.push(name, value);
            }
            0x20..0x40 => self.limit = take_integer(block, 5)?.min(MAX_TABLE_BYTES),
            first => {
                let is_indexed = first >= 0x40;
                let name = match take_integer(block, if is_indexed { 6 } else { 4 })? {
                    0 => take_string(block)?,
                    index => self.entry(index)?.0.to_vec(),
                };
                let value = take_string(block)?;
                list.push(&name, &value);
                if is_indexed {
                    self.bytes += entry_bytes(&name, &value);
                    self.entries.push_front((name, value));
                }
            }
        }
        while self.bytes > self.limit {
            let (name, value) = self.entries.pop_back()?;
            self.bytes -= entry_bytes(&name, &value);
        }
        Some(())
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes + self.entries.capacity() * size_of::<(Vec<u8>, Vec<u8>)>()
    }
}
