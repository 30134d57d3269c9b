//! The "memcomparable" key encoding of MyRocks and TiKV. It preserves order, and no encoded key is a prefix of another,
//! so a timestamp can be appended.
//!
//! A key is cut into groups of eight bytes, the last padded with zeros. Each group is followed by `0xff` minus its
//! padding length. The timestamp is inverted, so the newest version sorts first.

use crate::Ts;

const GROUP: usize = 8;
const MARK: u8 = 0xff;

/// An error in decoding a key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The key ends inside a group.
    #[error("invalid encoded key: truncated group at byte {at}")]
    Cut {
        /// The group's byte offset.
        at: usize,
    },
    /// A group's padding is too long or not zero.
    #[error("invalid encoded key: bad padding in the group at byte {at}")]
    Group {
        /// The group's byte offset.
        at: usize,
    },
    /// Bytes follow the last group.
    #[error("invalid encoded key: {extra} trailing bytes")]
    Extra {
        /// The number of trailing bytes.
        extra: usize,
    },
    /// The key is too short to contain a timestamp.
    #[error("invalid key: {len} bytes is too short to contain a timestamp")]
    NoTimestamp {
        /// Its length.
        len: usize,
    },
}

/// Returns the encoded length of a key of `len` bytes.
pub const fn encoded_len(len: usize) -> usize {
    (len / GROUP + 1) * (GROUP + 1)
}

/// Encodes a key.
pub fn encode_bytes(key: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(encoded_len(key.len()) + 8);
    let mut rest = key;
    loop {
        let n = rest.len().min(GROUP);
        let (group, behind) = rest.split_at(n);
        out.extend_from_slice(group);
        out.resize(out.len() + GROUP - n, 0);
        // n is at most 8.
        out.push(MARK - (GROUP - n) as u8);
        rest = behind;
        if n < GROUP {
            return out;
        }
    }
}

/// Decodes the key at the start of `encoded`, and returns it with the number of bytes consumed.
fn decode_prefix(encoded: &[u8]) -> Result<(Vec<u8>, usize), KeyError> {
    let mut key = Vec::with_capacity(encoded.len());
    let mut at = 0;
    loop {
        let group = encoded.get(at..at + GROUP + 1).ok_or(KeyError::Cut { at })?;
        let fill = usize::from(MARK - group[GROUP]);
        if fill > GROUP || group[GROUP - fill..GROUP].iter().any(|b| *b != 0) {
            return Err(KeyError::Group { at });
        }
        key.extend_from_slice(&group[..GROUP - fill]);
        at += GROUP + 1;
        if fill > 0 {
            return Ok((key, at));
        }
    }
}

/// Decodes a key. Fails unless the input is exactly one encoded key.
pub fn decode_bytes(encoded: &[u8]) -> Result<Vec<u8>, KeyError> {
    let (key, end) = decode_prefix(encoded)?;
    match encoded.len() - end {
        0 => Ok(key),
        extra => Err(KeyError::Extra { extra }),
    }
}

/// Appends a timestamp to an encoded key.
pub fn join_ts(encoded: &[u8], ts: Ts) -> Vec<u8> {
    let mut out = Vec::with_capacity(encoded.len() + 8);
    out.extend_from_slice(encoded);
    out.extend_from_slice(&(!ts.0).to_be_bytes());
    out
}

/// Splits a stored key into the encoded key and its timestamp. Fails if it is too short to contain a timestamp.
pub fn split_ts(stored: &[u8]) -> Result<(&[u8], Ts), KeyError> {
    let (key, ts) = stored
        .split_last_chunk::<8>()
        .ok_or(KeyError::NoTimestamp { len: stored.len() })?;
    Ok((key, Ts(!u64::from_be_bytes(*ts))))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn worked_out_by_hand() {
        assert_eq!(encode_bytes(b""), [0, 0, 0, 0, 0, 0, 0, 0, 0xf7]);
        assert_eq!(encode_bytes(b"abc"), *b"abc\0\0\0\0\0\xfa");
        assert_eq!(encode_bytes(b"12345678"), *b"12345678\xff\0\0\0\0\0\0\0\0\xf7");
        assert_eq!(decode_bytes(b"abc"), Err(KeyError::Cut { at: 0 }));
        assert_eq!(decode_bytes(b"abc\0\0\0\0\x01\xfa"), Err(KeyError::Group { at: 0 }));
        assert_eq!(decode_bytes(b"abc\0\0\0\0\0\xfax"), Err(KeyError::Extra { extra: 1 }));
        assert_eq!(decode_bytes(b"abc\0\0\0\0\0\x07"), Err(KeyError::Group { at: 0 }));
        assert_eq!(split_ts(b"1234567"), Err(KeyError::NoTimestamp { len: 7 }));
    }

    proptest! {
        #[test]
        fn order_is_kept(a in prop::collection::vec(0u8..3, 0..20), b in prop::collection::vec(0u8..3, 0..20)) {
            let (ea, eb) = (encode_bytes(&a), encode_bytes(&b));
            prop_assert_eq!(a.cmp(&b), ea.cmp(&eb));
            prop_assert_eq!(ea.len(), encoded_len(a.len()));
            prop_assert_eq!(decode_bytes(&ea).unwrap(), a);
        }

        #[test]
        fn newest_version_first(k in prop::collection::vec(any::<u8>(), 0..20), a: u64, b: u64) {
            let e = encode_bytes(&k);
            prop_assert_eq!(a.cmp(&b), join_ts(&e, Ts(b)).cmp(&join_ts(&e, Ts(a))));
            let j = join_ts(&e, Ts(a));
            prop_assert_eq!(split_ts(&j).unwrap(), (&e[..], Ts(a)));
        }

        #[test]
        fn anything_is_refused_or_is_one(bytes in prop::collection::vec(any::<u8>(), 0..40)) {
            if let Ok(key) = decode_bytes(&bytes) {
                prop_assert_eq!(encode_bytes(&key), bytes);
            }
        }
    }
}
