//! Raw keys beside those of transactions: where they are stored, and what a value has before it.
//!
//! Clients of both kinds ask for a region by the key as they store it: raw keys as they are, keys of transactions encoded
//! ([`crate::encode_bytes`]). One data space cannot serve both, since a transaction's client must be able to decode where a
//! region ends, and a raw key in the middle of a range cannot be decoded. So raw keys are stored behind a beginning of their
//! own, and each kind of client is shown the regions as if it were alone ([`Space`]).

use crate::codec::{CodecError, Reader, Writer};
use crate::key::{decode_bytes, encode_bytes};
use crate::region::Region;

/// What raw keys are stored behind. An encoded key begins so only when its own first eight bytes are all `0xff`; such keys
/// are refused in transactions.
pub const RAW_SPACE: [u8; 9] = [0xff; 9];

/// The two kinds of keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Space {
    /// Keys of transactions.
    Txn,
    /// Raw keys.
    Raw,
}

impl Space {
    /// Of whom a key is by which a client asks for a region: one that is an encoded key is of a transaction's client.
    pub fn of_route(key: &[u8]) -> Self {
        if decode_bytes(key).is_ok() {
            Self::Txn
        } else {
            Self::Raw
        }
    }

    /// A stored key as people write it: raw keys, which lie behind all others, begin with `raw:`.
    pub fn label(stored: &[u8]) -> Vec<u8> {
        match (Self::Txn.shown(stored), Self::Raw.shown(stored)) {
            (Some(key), _) => key,
            (_, Some(key)) => [b"raw:", key.as_slice()].concat(),
            _ => stored.to_vec(),
        }
    }

    /// How a key of a request is stored.
    pub fn stored(self, key: &[u8]) -> Vec<u8> {
        match self {
            Self::Txn => encode_bytes(key),
            Self::Raw => {
                let mut out = Vec::with_capacity(RAW_SPACE.len() + key.len());
                out.extend_from_slice(&RAW_SPACE);
                out.extend_from_slice(key);
                out
            }
        }
    }

    /// Where a range that ends before a key of a request ends in the store; an empty key is the end of the kind's keys.
    pub fn stored_end(self, key: &[u8]) -> Vec<u8> {
        match self {
            Self::Txn if key.is_empty() => RAW_SPACE.to_vec(),
            Self::Raw if key.is_empty() => Vec::new(),
            _ => self.stored(key),
        }
    }

    /// A stored key as a client of the kind says it; nothing if it is of the other kind.
    pub fn shown(self, stored: &[u8]) -> Option<Vec<u8>> {
        match self {
            Self::Txn => decode_bytes(stored).ok().filter(|_| !stored.starts_with(&RAW_SPACE)),
            Self::Raw => stored.strip_prefix(&RAW_SPACE).map(<[u8]>::to_vec),
        }
    }

    /// A region's range as a client of the kind is told it, encoded if it is a transaction's; nothing if the region has no
    /// such keys.
    pub fn range(self, region: &Region) -> Option<(Vec<u8>, Vec<u8>)> {
        let raw = |key: &[u8]| key.strip_prefix(&RAW_SPACE).map(<[u8]>::to_vec);
        match self {
            Self::Txn if region.start.as_slice() >= RAW_SPACE.as_slice() => None,
            Self::Txn if region.end.as_slice() >= RAW_SPACE.as_slice() => Some((region.start.clone(), Vec::new())),
            Self::Txn => Some((region.start.clone(), region.end.clone())),
            Self::Raw if !region.end.is_empty() && region.end.as_slice() <= RAW_SPACE.as_slice() => None,
            Self::Raw => Some((
                raw(&region.start).unwrap_or_default(),
                raw(&region.end).unwrap_or_default(),
            )),
        }
    }
}

/// Whether a key may be written by transactions.
pub fn is_txn_key(key: &[u8]) -> bool {
    !key.starts_with(&RAW_SPACE[..8])
}

/// What is stored for a raw key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawValue {
    /// From when on it is not there any more, in seconds since 1970; 0 for never.
    pub expires: u64,
    /// The value.
    pub value: Vec<u8>,
}

impl RawValue {
    /// As bytes.
    pub fn encode(expires: u64, value: &[u8]) -> Vec<u8> {
        let mut w = Writer::with_capacity(value.len() + 8);
        w.num(expires);
        let mut out = w.finish();
        out.extend_from_slice(value);
        out
    }

    /// From bytes.
    ///
    /// # Errors
    /// When they are none.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let mut r = Reader::new("raw value", bytes);
        let expires = r.num()?;
        let value = bytes[bytes.len() - r.left()..].to_vec();
        Ok(Self { expires, value })
    }

    /// Whether it is there at a time, in seconds since 1970.
    pub const fn lives(&self, now: u64) -> bool {
        self.expires == 0 || now < self.expires
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn region(start: &[u8], end: &[u8]) -> Region {
        Region {
            start: start.to_vec(),
            end: end.to_vec(),
            ..Region::default()
        }
    }

    #[test]
    fn each_kind_sees_its_own_regions_without_gaps() {
        let (m, n) = (Space::Txn.stored(b"m"), Space::Raw.stored(b"n"));
        let all = [region(b"", &m), region(&m, &n), region(&n, b"")];
        let seen = |s: Space| all.iter().filter_map(|r| s.range(r)).collect::<Vec<_>>();
        assert_eq!(seen(Space::Txn), [(vec![], m.clone()), (m.clone(), vec![])]);
        assert_eq!(seen(Space::Raw), [(vec![], b"n".to_vec()), (b"n".to_vec(), vec![])]);
        assert_eq!(Space::Raw.range(&region(&m, &RAW_SPACE)), None);
        assert_eq!(Space::Txn.range(&region(&RAW_SPACE, b"")), None);
    }

    #[test]
    fn keys_come_back_and_are_told_apart() {
        assert_eq!(Space::of_route(&encode_bytes(b"")), Space::Txn);
        assert_eq!(Space::of_route(b""), Space::Raw);
        for s in [Space::Txn, Space::Raw] {
            let stored = s.stored(b"key");
            assert_eq!(s.shown(&stored), Some(b"key".to_vec()));
        }
        assert_eq!(Space::Txn.shown(&Space::Raw.stored(&encode_bytes(b"x"))), None);
        assert_eq!(Space::Raw.shown(&Space::Txn.stored(b"x")), None);
        assert!(is_txn_key(&[0xff; 7]) && !is_txn_key(&[0xff; 8]));
    }

    #[test]
    fn values_come_back_with_their_end() {
        for expires in [0, 7, u64::MAX] {
            let v = RawValue::decode(&RawValue::encode(expires, b"abc")).unwrap();
            assert_eq!((v.expires, v.value.as_slice()), (expires, b"abc".as_slice()));
        }
        let v = RawValue::decode(&RawValue::encode(10, b"")).unwrap();
        assert!(v.lives(9) && !v.lives(10));
        assert!(RawValue::decode(b"").is_err());
    }
}
