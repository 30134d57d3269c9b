//! The Huffman code of HPACK (RFC 7541, appendix B).

/// The symbols of each code length, in order. The code is canonical, so this defines it. The one remaining code is EOS.
const SYMBOLS: &[(u8, &[u8])] = &[
    (5, b"012aceiost"),
    (6, b" %-./3456789=A_bdfghlmnpru"),
    (7, b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz"),
    (8, b"&*,;XZ"),
    (10, b"!\"()?"),
    (11, b"'+|"),
    (12, b"#>"),
    (13, b"\x00$@[]~"),
    (14, b"^}"),
    (15, b"<`{"),
    (19, b"\\\xc3\xd0"),
    (20, b"\x80\x82\x83\xa2\xb8\xc2\xe0\xe2"),
    (21, b"\x99\xa1\xa7\xac\xb0\xb1\xb3\xd1\xd8\xd9\xe3\xe5\xe6"),
    (
        22,
        b"\x81\x84\x85\x86\x88\x92\x9a\x9c\xa0\xa3\xa4\xa9\xaa\xad\xb2\xb5\xb9\xba\xbb\xbd\xbe\xc4\xc6\xe4\xe8\xe9",
    ),
    (
        23,
        b"\x01\x87\x89\x8a\x8b\x8c\x8d\x8f\x93\x95\x96\x97\x98\x9b\x9d\x9e\
          \xa5\xa6\xa8\xae\xaf\xb4\xb6\xb7\xbc\xbf\xc5\xe7\xef",
    ),
    (24, b"\x09\x8e\x90\x91\x94\x9f\xab\xce\xd7\xe1\xec\xed"),
    (25, b"\xc7\xcf\xea\xeb"),
    (26, b"\xc0\xc1\xc8\xc9\xca\xcd\xd2\xd5\xda\xdb\xee\xf0\xf2\xf3\xff"),
    (
        27,
        b"\xcb\xcc\xd3\xd4\xd6\xdd\xde\xdf\xf1\xf4\xf5\xf6\xf7\xf8\xfa\xfb\xfc\xfd\xfe",
    ),
    (
        28,
        b"\x02\x03\x04\x05\x06\x07\x08\x0b\x0c\x0e\x0f\x10\x11\x12\x13\x14\
          \x15\x17\x18\x19\x1a\x1b\x1c\x1d\x1e\x1f\x7f\xdc\xf9",
    ),
    (30, b"\x0a\x0d\x16"),
];

/// The code of each byte, and its length in bits.
static CODES: [(u32, u8); 256] = {
    let mut codes = [(0, 0); 256];
    let (mut group, mut code, mut previous_length) = (0, 0, 0);
    while group < SYMBOLS.len() {
        let (length, symbols) = SYMBOLS[group];
        code <<= length - previous_length;
        let mut index = 0;
        while index < symbols.len() {
            codes[symbols[index] as usize] = (code, length);
            code += 1;
            index += 1;
        }
        previous_length = length;
        group += 1;
    }
    codes
};

/// The result of [`first_symbol`] for each first byte. It is valid only if its length is at most 8 bits.
static SHORT_CODES: [Option<(u8, u8)>; 256] = {
    let mut table = [None; 256];
    let mut byte = 0;
    while byte < table.len() {
        table[byte] = first_symbol((byte as u64) << 56);
        byte += 1;
    }
    table
};

/// Returns the symbol whose code is in the highest bits, and the code's length. Returns `None` for EOS.
const fn first_symbol(mut bits: u64) -> Option<(u8, u8)> {
    let mut group = 0;
    while group < SYMBOLS.len() {
        let (length, symbols) = SYMBOLS[group];
        let index = (bits >> (64 - length)) as usize;
        if index < symbols.len() {
            return Some((symbols[index], length));
        }
        bits -= (symbols.len() as u64) << (64 - length);
        group += 1;
    }
    None
}

/// Appends the decoded text. Returns `None` if the input contains EOS or has invalid padding.
pub(super) fn decode(input: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let mut input = input.iter();
    let (mut bits, mut count) = (0u64, 0u8);
    loop {
        while count <= 56
            && let Some(byte) = input.next()
        {
            bits |= u64::from(*byte) << (56 - count);
            count += 8;
        }
        if count < 8 && bits.leading_ones() == u32::from(count) {
            return Some(());
        }
        let short = SHORT_CODES[(bits >> 56) as usize].filter(|(_, length)| *length <= 8);
        let (symbol, length) = short.or_else(|| first_symbol(bits))?;
        count = count.checked_sub(length)?;
        bits <<= length;
        out.push(symbol);
    }
}

/// Returns the number of bytes that [`encode`] appends.
pub(super) fn encoded_length(text: &[u8]) -> usize {
    let lengths = text.iter().map(|byte| usize::from(CODES[usize::from(*byte)].1));
    lengths.sum::<usize>().div_ceil(8)
}

/// Appends the coded text, padded to a whole byte.
pub fn encode(text: &[u8], out: &mut Vec<u8>) {
    let (mut bits, mut count) = (0u64, 0u8);
    for byte in text {
        let (code, length) = CODES[usize::from(*byte)];
        bits = bits << length | u64::from(code);
        count += length;
        while count >= 8 {
            count -= 8;
            out.push((bits >> count) as u8);
        }
    }
    if count > 0 {
        out.push((bits << (8 - count)) as u8 | 0xff >> count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(input: &[u8]) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        decode(input, &mut out).map(|()| out)
    }

    #[test]
    fn codes_match_rfc_7541() {
        let mut out = Vec::new();
        encode(b"www.example.com", &mut out);
        assert_eq!(out, b"\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff");
        assert_eq!(
            [0, 22, 255].map(|b| CODES[b]),
            [(0x1ff8, 13), (0x3fff_fffe, 30), (0x3ff_ffee, 26)]
        );
    }

    #[test]
    fn every_byte_round_trips_at_every_bit_offset() {
        for (byte, prefix) in (0..=255).flat_map(|byte| (0..8).map(move |prefix| (byte, prefix))) {
            let (text, mut out) = ([vec![b'a'; prefix], vec![byte; 3]].concat(), Vec::new());
            encode(&text, &mut out);
            assert_eq!(out.len(), encoded_length(&text));
            assert_eq!(decoded(&out), Some(text));
        }
    }

    #[test]
    fn eos_and_invalid_padding_are_rejected() {
        assert_eq!(decoded(b"\x1f").unwrap(), b"a");
        for input in [&b"\x18"[..], b"\x1e", b"\x1f\xff", b"\xff", b"\xff\xff\xff\xff"] {
            assert_eq!(decoded(input), None, "{input:x?}");
        }
    }
}
