//! Files of concatenated gzip members or zstd frames, and their recovery after a crash.
//!
//! A killed writer leaves a partial member, which hides any later ones from readers. [`valid_prefix`] finds the last
//! complete member before a file is appended to. Our gzip members store their length in an RFC 1952 extra field `QD`,
//! and zstd frames store their block lengths, so both can be skipped cheaply. Other gzip members are decompressed.

use std::{
    fs::File,
    io::{self, BufReader, Read, Seek, SeekFrom, Write},
};

use flate2::{Compression, GzBuilder};
use qd_os::input::fill_at;

use crate::StreamCompression;

/// The size of our gzip header: 10 fixed bytes, 2 of extra length, 4 of subfield ID and length, 4 of member length.
const HEADER_LEN: usize = 20;

/// Appends `data` as one gzip member that carries its length.
pub(crate) fn gzip(data: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
    let start = out.len();
    let mut e = GzBuilder::new()
        .extra(vec![b'Q', b'D', 4, 0, 0, 0, 0, 0])
        .write(&mut *out, Compression::default());
    e.write_all(data)?;
    e.finish()?;
    let len = u32::try_from(out.len() - start).map_err(|_| io::Error::other("a gzip member is too long"))?;
    if let Some(slot) = out.get_mut(start + HEADER_LEN - 4..start + HEADER_LEN) {
        slot.copy_from_slice(&len.to_le_bytes());
    }
    Ok(())
}

/// The intact part of an existing compressed file.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ValidPrefix {
    /// The length in bytes of the complete members.
    pub len: u64,
    /// Data recovered from a partial member written by another program. Our own partial members were never
    /// acknowledged, so they are not recovered.
    pub rescued: Vec<u8>,
}

/// The limit on bytes recovered from a partial member.
const MAX_RESCUED: u64 = 64 * 1024 * 1024;

/// Finds the end of the last complete member. An uncompressed file is valid in full.
/// Fails if the file cannot be read or is in another format. Do not append to such a file.
pub fn valid_prefix(file: &File, compression: StreamCompression) -> io::Result<ValidPrefix> {
    let end = file.metadata()?.len();
    match compression {
        StreamCompression::None => Ok(ValidPrefix {
            len: end,
            rescued: Vec::new(),
        }),
        StreamCompression::Gzip => gzip_prefix(file, end),
        StreamCompression::Zstd => zstd_prefix(file, end),
    }
}

fn wrong_format(what: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("the existing file is not in {what} format"),
    )
}

fn gzip_prefix(file: &File, end: u64) -> io::Result<ValidPrefix> {
    let mut at = 0;
    while at < end {
        let mut header = [0; HEADER_LEN];
        let n = fill_at(file, &mut header, at)?;
        let magic = [0x1f, 0x8b];
        let begins = header.get(..n.min(2)).is_some_and(|h| magic.starts_with(h));
        if !begins {
            if at == 0 {
                return Err(wrong_format("gzip"));
            }
            // Anything else after complete members is garbage, such as the zeros of a lost page.
            break;
        }
        let ours = header.get(10..16) == Some(&[8, 0, b'Q', b'D', 4, 0]) && header.get(3) == Some(&4);
        if n < HEADER_LEN || ours {
            let len = match header.get(16..) {
                Some(&[a, b, c, d]) => u64::from(u32::from_le_bytes([a, b, c, d])),
                _ => 0,
            };
            if n == HEADER_LEN && len > HEADER_LEN as u64 && at + len <= end {
                at += len;
                continue;
            }
            break;
        }
        let mut reader = BufReader::new(file);
        reader.seek(SeekFrom::Start(at))?;
        let mut member = flate2::bufread::GzDecoder::new(reader);
        let mut rescued = Vec::new();
        let mut buffer = vec![0; 64 * 1024];
        loop {
            match member.read(&mut buffer) {
                Ok(0) => break,
                Ok(n) => {
                    if (rescued.len() as u64) < MAX_RESCUED {
                        rescued.extend_from_slice(buffer.get(..n).unwrap_or_default());
                    }
                }
                Err(_) => return Ok(ValidPrefix { len: at, rescued }),
            }
        }
        at = member.into_inner().stream_position()?;
    }
    Ok(ValidPrefix {
        len: at,
        rescued: Vec::new(),
    })
}

/// Walks RFC 8878 frames: magic, a variable-length header, blocks with 3-byte headers, and an optional checksum.
fn zstd_prefix(file: &File, end: u64) -> io::Result<ValidPrefix> {
    let mut at = 0;
    while at < end {
        match zstd_frame(file, at, end)? {
            Some(next) => at = next,
            None if at == 0 => {
                let mut magic = [0; 4];
                let n = fill_at(file, &mut magic, 0)?;
                if !ZSTD_MAGIC.starts_with(magic.get(..n).unwrap_or_default()) {
                    return Err(wrong_format("zstd"));
                }
                break;
            }
            None => break,
        }
    }
    Ok(ValidPrefix {
        len: at,
        rescued: Vec::new(),
    })
}

const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

fn zstd_frame(file: &File, start: u64, end: u64) -> io::Result<Option<u64>> {
    let mut header = [0; 8];
    let n = fill_at(file, &mut header, start)?;
    let [m0, m1, m2, m3, l0, l1, l2, l3] = header;
    if n == 8 && (m0 & 0xf0, m1, m2, m3) == (0x50, 0x2a, 0x4d, 0x18) {
        let next = start + 8 + u64::from(u32::from_le_bytes([l0, l1, l2, l3]));
        return Ok((next <= end).then_some(next));
    }
    if n < 6 || [m0, m1, m2, m3] != ZSTD_MAGIC {
        return Ok(None);
    }
    let single = l0 & 0x20 != 0;
    let dictionary = [0, 1, 2, 4].get(usize::from(l0 & 3)).copied().unwrap_or(0);
    let content = match (l0 >> 6, single) {
        (0, true) => 1,
        (0, false) => 0,
        (1, _) => 2,
        (2, _) => 4,
        _ => 8,
    };
    let mut at = start + 5 + u64::from(!single) + dictionary + content;
    loop {
        let mut block = [0; 3];
        if fill_at(file, &mut block, at)? < 3 {
            return Ok(None);
        }
        let [a, b, c] = block;
        let word = u32::from_le_bytes([a, b, c, 0]);
        let size = match (word >> 1) & 3 {
            1 => 1,
            3 => return Ok(None),
            _ => u64::from(word >> 3),
        };
        at += 3 + size;
        if word & 1 == 1 {
            at += if l0 & 4 != 0 { 4 } else { 0 };
            return Ok((at <= end).then_some(at));
        }
    }
}
