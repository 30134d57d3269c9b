//! Mutual authentication of nodes by a shared secret that is never sent.
//!
//! Each side sends a nonce, then proves that it knows the secret with an HMAC over both. Every later message carries an
//! HMAC over its sequence number and body, with a key derived from the nonces. Only TLS provides encryption.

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
        StreamAuth {
            key: Key::new(HMAC_SHA256, &self.seal("row", &[a, b])),
            next: 0,
        }
    }
}

/// Returns a cryptographically random nonce.
pub(crate) fn nonce() -> Result<Vec<u8>, String> {
    let mut bytes = vec![0; 32];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled
        .map(|()| bytes)
        .map_err(|_| "cannot get random bytes from the operating system".to_owned())
}

/// Authenticates a sequence of messages, so that none can be dropped, replayed or reordered.
pub(crate) struct StreamAuth {
    key: Key,
    next: u64,
}

impl StreamAuth {
    /// Returns the HMAC of the next sequence number and a body, laid out as by [`parts`].
    pub(crate) fn seal(&mut self, body: &[u8]) -> Vec<u8> {
        self.next += 1;
        let mut context = Context::with_key(&self.key);
        context.update([8, self.next, body.len() as u64].map(u64::to_le_bytes).as_flattened());
        context.update(body);
        context.sign().as_ref().to_vec()
    }

    pub(crate) fn is_next(&mut self, body: &[u8], seal: &[u8]) -> bool {
        self.next += 1;
        verify(&self.key, &parts([&self.next.to_le_bytes(), body]), seal).is_ok()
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
