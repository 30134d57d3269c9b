//! The signature algorithms: webpki's, which use ring, and RustCrypto's for P-521 and for ECDSA with SHA-512.

use p256::ecdsa::signature::hazmat::PrehashVerifier;
use ring::digest::{self, SHA256, SHA384, SHA512};
use tokio_rustls::rustls::{
    SignatureScheme,
    pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id},
};

use super::der::{BITS, INTEGER, SEQUENCE, members, split};

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum SignatureError {
    #[error("unsupported key: expected RSA of at least 2048 bits, ECDSA P-256, P-384 or P-521, or Ed25519")]
    UnsupportedKey,
    #[error("insecure or unsupported signature algorithm, such as SHA-1")]
    UnsupportedAlgorithm,
    #[error("the signature does not match")]
    Mismatch,
}

/// The schemes that are offered to a server, most preferred first.
pub(super) const SCHEMES: [(SignatureScheme, AlgorithmIdentifier); 10] = [
    (SignatureScheme::ECDSA_NISTP256_SHA256, alg_id::ECDSA_SHA256),
    (SignatureScheme::ECDSA_NISTP384_SHA384, alg_id::ECDSA_SHA384),
    (SignatureScheme::ECDSA_NISTP521_SHA512, alg_id::ECDSA_SHA512),
    (SignatureScheme::ED25519, alg_id::ED25519),
    (SignatureScheme::RSA_PSS_SHA256, alg_id::RSA_PSS_SHA256),
    (SignatureScheme::RSA_PSS_SHA384, alg_id::RSA_PSS_SHA384),
    (SignatureScheme::RSA_PSS_SHA512, alg_id::RSA_PSS_SHA512),
    (SignatureScheme::RSA_PKCS1_SHA256, alg_id::RSA_PKCS1_SHA256),
    (SignatureScheme::RSA_PKCS1_SHA384, alg_id::RSA_PKCS1_SHA384),
    (SignatureScheme::RSA_PKCS1_SHA512, alg_id::RSA_PKCS1_SHA512),
];

/// A curve, a signature algorithm and its hash.
#[derive(Debug)]
struct Ecdsa(AlgorithmIdentifier, AlgorithmIdentifier, &'static digest::Algorithm);

static MISSING_IN_RING: [Ecdsa; 5] = [
    Ecdsa(alg_id::ECDSA_P256, alg_id::ECDSA_SHA512, &SHA512),
    Ecdsa(alg_id::ECDSA_P384, alg_id::ECDSA_SHA512, &SHA512),
    Ecdsa(alg_id::ECDSA_P521, alg_id::ECDSA_SHA256, &SHA256),
    Ecdsa(alg_id::ECDSA_P521, alg_id::ECDSA_SHA384, &SHA384),
    Ecdsa(alg_id::ECDSA_P521, alg_id::ECDSA_SHA512, &SHA512),
];

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let hash = digest::digest(self.2, message);
        macro_rules! verify {
            ($curve:ident) => {
                $curve::ecdsa::VerifyingKey::from_sec1_bytes(key)
                    .and_then(|key| key.verify_prehash(hash.as_ref(), &$curve::ecdsa::Signature::from_der(signature)?))
            };
        }
        let result = match self.0 {
            alg_id::ECDSA_P256 => verify!(p256),
            alg_id::ECDSA_P384 => verify!(p384),
            _ => verify!(p521),
        };
        result.map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.0
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.1
    }
}

pub(super) fn algorithms() -> impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm> {
    let added = MISSING_IN_RING.iter().map(|algorithm| algorithm as _);
    webpki::ALL_VERIFICATION_ALGS.iter().copied().chain(added)
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct PublicKey<'a> {
    algorithm: &'a [u8],
    bytes: &'a [u8],
}

impl<'a> PublicKey<'a> {
    /// Parses a `SubjectPublicKeyInfo`. As in Go, a key of a known type must be valid even if it is never used.
    pub(super) fn from_spki(spki: &'a [u8]) -> Option<Self> {
        let [(SEQUENCE, algorithm), (BITS, [0, bytes @ ..])] = members(spki)[..] else {
            return None;
        };
        let (key, is) = (PublicKey { algorithm, bytes }, |id: &[u8]| id == algorithm);
        let is_valid = match bytes {
            [4, ..] if is(&alg_id::ECDSA_P256) => p256::PublicKey::from_sec1_bytes(bytes).is_ok(),
            [4, ..] if is(&alg_id::ECDSA_P384) => p384::PublicKey::from_sec1_bytes(bytes).is_ok(),
            [4, ..] if is(&alg_id::ECDSA_P521) => p521::PublicKey::from_sec1_bytes(bytes).is_ok(),
            _ if is(&alg_id::ED25519) => bytes.len() == 32,
            _ if is(&alg_id::RSA_ENCRYPTION) => matches!(key.rsa_bits(), Some(1..=8192)),
            _ => algorithms().all(|known| split(&known.public_key_alg_id()).first() != split(algorithm).first()),
        };
        is_valid.then_some(key)
    }

    pub(super) fn rsa_bits(&self) -> Option<usize> {
        let [(INTEGER, modulus @ [0..0x80, ..]), (INTEGER, exponent @ [0..0x80, ..])] = members(self.bytes)[..] else {
            return None;
        };
        let is_rsa = self.algorithm == &*alg_id::RSA_ENCRYPTION && exponent.len() <= 4 && exponent != [0];
        is_rsa.then(|| modulus.len() * 8 - modulus[0].leading_zeros() as usize)
    }

    pub(super) fn is_supported(&self) -> bool {
        // ring rounds the size up to whole bytes.
        self.algorithms().next().is_some() && self.rsa_bits().is_none_or(|bits| bits.next_multiple_of(8) >= 2048)
    }

    fn algorithms(&self) -> impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm> {
        algorithms().filter(|known| *known.public_key_alg_id() == *self.algorithm)
    }

    pub(super) fn verify_handshake(
        &self,
        scheme: SignatureScheme,
        is_tls13: bool,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), SignatureError> {
        use SignatureScheme::{RSA_PKCS1_SHA256, RSA_PKCS1_SHA384, RSA_PKCS1_SHA512};
        if !self.is_supported() {
            return Err(SignatureError::UnsupportedKey);
        }
        self.algorithms()
            .find(|known| SCHEMES.contains(&(scheme, known.signature_alg_id())))
            .filter(|_| !is_tls13 || !matches!(scheme, RSA_PKCS1_SHA256 | RSA_PKCS1_SHA384 | RSA_PKCS1_SHA512))
            .ok_or(SignatureError::UnsupportedAlgorithm)?
            .verify_signature(self.bytes, message, signature)
            .map_err(|_| SignatureError::Mismatch)
    }
}
