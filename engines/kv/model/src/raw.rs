//! The raw key space, and the encoding of raw values.
//!
//! Clients look up regions by raw key or by encoded transactional key ([`crate::encode_bytes`]). The two cannot share a
//! range, because a transactional client must be able to decode every region boundary. So raw keys are stored under
//! their own prefix, and each kind of client sees only its own part of the regions ([`Space`]).

use crate::codec::{CodecError, Reader, Writer};
use crate::key::{decode_bytes, encode_bytes};
use crate::region::Region;

/// The prefix of stored raw keys. Only a key that starts with eight `0xff` bytes encodes to it, and transactions reject
/// such keys.
pub const RAW_SPACE: [u8; 9] = [0xff; 9];

/// The two kinds of keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Space {
    /// Transactional keys.
    Txn,
    /// Raw keys.
    Raw,
}

impl Space {
    /// Guesses the key space of a region lookup: a valid encoded key is assumed to be transactional.
    pub fn from_route(key: &[u8]) -> Self {
        if decode_bytes(key).is_ok() {
            Self::Txn
        } else {
            Self::Raw
        }
    }

    /// Returns a stored key in display form. Raw keys, which sort last, get the prefix `raw:`.
    pub fn label(stored: &[u8]) -> Vec<u8> {
        match (Self::Txn.user_key(stored), Self::Raw.user_key(stored)) {
            (Some(key), _) => key,
            (_, Some(key)) => [b"raw:", key.as_slice()].concat(),
            _ => stored.to_vec(),
        }
    }

    /// Converts a client's key to its stored form.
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

    /// Converts an exclusive range end to its stored form. An empty key means the end of this key space.
    pub fn stored_end(self, key: &[u8]) -> Vec<u8> {
        match self {
            Self::Txn if key.is_empty() => RAW_SPACE.to_vec(),
            Self::Raw if key.is_empty() => Vec::new(),
            _ => self.stored(key),
        }
    }

    /// Converts a stored key to the client's form. Returns `None` if it is in the other key space.
    pub fn user_key(self, stored: &[u8]) -> Option<Vec<u8>> {
        match self {
            Self::Txn => decode_bytes(stored).ok().filter(|_| !stored.starts_with(&RAW_SPACE)),
            Self::Raw => stored.strip_prefix(&RAW_SPACE).map(<[u8]>::to_vec),
        }
    }

    /// Returns the part of a region's range in this key space, if any. Transactional bounds stay encoded.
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

/// Returns whether a key is valid in transactions.
pub fn is_txn_key(key: &[u8]) -> bool {
    !key.starts_with(&RAW_SPACE[..8])
}

/// The stored value of a raw key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawValue {
    /// The expiry time in Unix seconds, or 0 for none.
    pub expires: u64,
    /// The value.
    pub value: Vec<u8>,
}

impl RawValue {
    /// Encodes the value.
    pub fn encode(expires: u64, value: &[u8]) -> Vec<u8> {
        let mut w = Writer::with_capacity(value.len() + 8);
        w.num(expires);
        let mut out = w.finish();
        out.extend_from_slice(value);
        out
    }

    /// Decodes a value.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let mut r = Reader::new("raw value", bytes);
        let expires = r.num()?;
        let value = bytes[bytes.len() - r.left()..].to_vec();
        Ok(Self { expires, value })
    }

    /// Returns the expiry time of an encoded value, or `None` if it is invalid.
    pub fn expiry_of(bytes: &[u8]) -> Option<u64> {
        Reader::new("raw value", bytes).num().ok()
    }

    /// Returns whether the value is unexpired at `now`, in Unix seconds.
    pub const fn is_live(&self, now: u64) -> bool {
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
    fn keys_round_trip_and_stay_in_their_space() {
        assert_eq!(Space::from_route(&encode_bytes(b"")), Space::Txn);
        assert_eq!(Space::from_route(b""), Space::Raw);
        for s in [Space::Txn, Space::Raw] {
            let stored = s.stored(b"key");
            assert_eq!(s.user_key(&stored), Some(b"key".to_vec()));
        }
        assert_eq!(Space::Txn.user_key(&Space::Raw.stored(&encode_bytes(b"x"))), None);
        assert_eq!(Space::Raw.user_key(&Space::Txn.stored(b"x")), None);
        assert!(is_txn_key(&[0xff; 7]) && !is_txn_key(&[0xff; 8]));
    }

    #[test]
    fn values_come_back_with_their_end() {
        for expires in [0, 7, u64::MAX] {
            let v = RawValue::decode(&RawValue::encode(expires, b"abc")).unwrap();
            assert_eq!((v.expires, v.value.as_slice()), (expires, b"abc".as_slice()));
        }
        let v = RawValue::decode(&RawValue::encode(10, b"")).unwrap();
        assert!(v.is_live(9) && !v.is_live(10));
        assert!(RawValue::decode(b"").is_err());
    }
}
