//! Mutual authentication of nodes by a shared secret that is never sent.
//!
//! Each side sends a nonce, then proves that it knows the secret with an HMAC over both. Every later message carries a
//! MAC over its sequence number and body, with a key derived from the nonces. That is AES-GMAC if both nonces offer it,
//! and otherwise HMAC-SHA256, which is many times slower. Only TLS provides encryption.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac::{Context, HMAC_SHA256, Key, sign, verify};
use ring::rand::{SecureRandom, SystemRandom};

/// The secret of a cluster.
#[derive(Clone)]
pub struct Secret(Key);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}

/// Minimum length of a secret in bytes.
const MIN_SECRET_LEN: usize = 16;
/// The number of random bytes in a nonce.
const RANDOM_BYTES: usize = 32;
/// Follows the random bytes in the nonce of a node that supports GMAC. Older nodes treat it as part of the nonce. The
/// handshake authenticates both nonces, so it cannot be removed in transit.
const GMAC_OFFER: &[u8] = b"gmac";
/// The length of [`nonce`].
pub(crate) const NONCE_BYTES: usize = RANDOM_BYTES + GMAC_OFFER.len();

fn parts<'p>(all: impl IntoIterator<Item = &'p [u8]>) -> Vec<u8> {
    let mut out = Vec::new();
    for p in all {
        out.reserve(8 + p.len());
        out.extend_from_slice(&(p.len() as u64).to_le_bytes());
        out.extend_from_slice(p);
    }
    out
}

impl Secret {
    /// Creates a secret from a file's content, ignoring surrounding whitespace. Fails if it is too short.
    pub fn new(text: &[u8]) -> Result<Self, String> {
        let text = text.trim_ascii();
        if text.len() < MIN_SECRET_LEN {
            return Err(format!(
                "the secret is too short: {} bytes, expected at least {MIN_SECRET_LEN}",
                text.len()
            ));
        }
        Ok(Self(Key::new(HMAC_SHA256, text)))
    }

    /// Returns the HMAC of a handshake step.
    pub(crate) fn seal(&self, role: &str, fields: &[&[u8]]) -> Vec<u8> {
        let all = parts(std::iter::once(role.as_bytes()).chain(fields.iter().copied()));
        sign(&self.0, &all).as_ref().to_vec()
    }

    /// Verifies the HMAC of a handshake step.
    pub(crate) fn verifies(&self, role: &str, fields: &[&[u8]], seal: &[u8]) -> bool {
        let all = parts(std::iter::once(role.as_bytes()).chain(fields.iter().copied()));
        verify(&self.0, &all, seal).is_ok()
    }

    /// Derives the authenticator for one stream from both nonces.
    pub(crate) fn auth(&self, a: &[u8], b: &[u8]) -> StreamAuth {
        let offers_gmac = |nonce: &[u8]| {
            nonce
                .get(RANDOM_BYTES..)
                .is_some_and(|rest| rest.starts_with(GMAC_OFFER))
        };
        let gmac = UnboundKey::new(&AES_256_GCM, &self.seal("gmac", &[a, b]));
        let key = match gmac {
            Ok(key) if offers_gmac(a) && offers_gmac(b) => StreamKey::Gmac(Box::new(LessSafeKey::new(key))),
            _ => StreamKey::Hmac(Box::new(Key::new(HMAC_SHA256, &self.seal("row", &[a, b])))),
        };
        StreamAuth { key, next: 0 }
    }
}

/// Returns a cryptographically random nonce that offers GMAC.
pub(crate) fn nonce() -> Result<Vec<u8>, String> {
    let mut random = [0; RANDOM_BYTES];
    let filled = SystemRandom::new().fill(&mut random);
    filled
        .map(|()| [&random, GMAC_OFFER].concat())
        .map_err(|_| "cannot get random bytes from the operating system".to_owned())
}

enum StreamKey {
    Hmac(Box<Key>),
    Gmac(Box<LessSafeKey>),
}

/// Authenticates a sequence of messages, so that none can be dropped, replayed or reordered.
///
/// Only one side of a stream may call [`StreamAuth::seal`], because GMAC must never use an IV twice with one key.
pub(crate) struct StreamAuth {
    key: StreamKey,
    next: u64,
}

/// Returns the GMAC IV for a sequence number.
fn iv(sequence: u64) -> Nonce {
    let mut iv = [0; NONCE_LEN];
    iv[..8].copy_from_slice(&sequence.to_le_bytes());
    Nonce::assume_unique_for_key(iv)
}

impl StreamAuth {
    /// Returns the MAC of the next sequence number and a body.
    pub(crate) fn seal(&mut self, body: &[u8]) -> Vec<u8> {
        self.next += 1;
        match &self.key {
            StreamKey::Hmac(key) => {
                // The same layout as `parts`.
                let mut context = Context::with_key(key);
                context.update([8, self.next, body.len() as u64].map(u64::to_le_bytes).as_flattened());
                context.update(body);
                context.sign().as_ref().to_vec()
            }
            // Only an oversized plaintext fails, and there is none. The receiver would reject the empty MAC.
            StreamKey::Gmac(key) => key
                .seal_in_place_separate_tag(iv(self.next), Aad::from(body), &mut [])
                .map_or_else(|_| Vec::new(), |tag| tag.as_ref().to_vec()),
        }
    }

    pub(crate) fn is_next(&mut self, body: &[u8], seal: &[u8]) -> bool {
        self.next += 1;
        match &self.key {
            StreamKey::Hmac(key) => verify(key, &parts([&self.next.to_le_bytes(), body]), seal).is_ok(),
            StreamKey::Gmac(key) => key
                .open_in_place(iv(self.next), Aad::from(body), &mut seal.to_vec())
                .is_ok_and(|plaintext| plaintext.is_empty()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_secret_is_rejected() {
        let (a, b) = (
            Secret::new(b"0123456789abcdef\n").unwrap(),
            Secret::new(b"0123456789abcdeX").unwrap(),
        );
        let seal = a.seal("hello", &[b"x", b"y"]);
        assert!(a.verifies("hello", &[b"x", b"y"], &seal));
        assert!(!a.verifies("hello", &[b"xy", b""], &seal));
        assert!(!a.verifies("other", &[b"x", b"y"], &seal));
        assert!(!b.verifies("hello", &[b"x", b"y"], &seal));
        assert!(Secret::new(b"short").is_err());
    }

    #[test]
    fn gmac_is_used_only_if_both_nodes_offer_it() {
        let secret = Secret::new(&[7; 20]).unwrap();
        let (new, old) = (nonce().unwrap(), vec![1; RANDOM_BYTES]);
        assert_eq!(secret.auth(&new, &nonce().unwrap()).seal(b"one").len(), 16);
        for (a, b) in [(&new, &old), (&old, &new)] {
            let key = Key::new(HMAC_SHA256, &secret.seal("row", &[a, b]));
            let released = sign(&key, &parts([&1u64.to_le_bytes()[..], b"one"]));
            assert_eq!(secret.auth(a, b).seal(b"one"), released.as_ref());
        }
    }

    #[test]
    fn gmac_rejects_modified_repeated_and_foreign_messages() {
        let secret = Secret::new(&[7; 20]).unwrap();
        let (a, b) = (nonce().unwrap(), nonce().unwrap());
        let mut sender = secret.auth(&a, &b);
        let (one, two) = (sender.seal(b"one"), sender.seal(b"two"));
        let mut receiver = secret.auth(&a, &b);
        assert!(receiver.is_next(b"one", &one) && receiver.is_next(b"two", &two));
        assert!(!receiver.is_next(b"two", &two));
        for (body, seal) in [(b"One", &one[..]), (b"two", &two), (b"one", &one[..15]), (b"one", &[])] {
            assert!(!secret.auth(&a, &b).is_next(body, seal));
        }
        assert!(!secret.auth(&b, &a).is_next(b"one", &one));
    }

    #[test]
    fn nothing_is_left_out_or_repeated() {
        let s = Secret::new(&[7; 20]).unwrap();
        let (mut from, mut to) = (s.auth(b"1", b"2"), s.auth(b"1", b"2"));
        let (one, two) = (from.seal(b"one"), from.seal(b"two"));
        assert!(to.is_next(b"one", &one));
        assert!(!to.is_next(b"one", &one));
        let mut to = s.auth(b"1", b"2");
        assert!(!to.is_next(b"two", &two));
    }
}
