//! Verification of the signatures on certificates and handshakes.

use ring::{
    digest,
    signature::{self as algorithms, UnparsedPublicKey, VerificationAlgorithm},
};
use tokio_rustls::rustls::{SignatureScheme, pki_types::alg_id};
use x509_parser::asn1_rs::{Any, FromDer};

use super::ecdsa::Curve;

const MIN_RSA_BYTES: usize = 256;
/// The length of the DER object identifier that starts each RSA algorithm identifier.
const RSA_OID_BYTES: usize = 11;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum SignatureError {
    #[error("unsupported key: expected RSA of at least 2048 bits, ECDSA P-256, P-384 or P-521, or Ed25519")]
    UnsupportedKey,
    #[error("insecure or unsupported signature algorithm, such as SHA-1")]
    UnsupportedAlgorithm,
    #[error("the signature does not match")]
    Mismatch,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Algorithm {
    RsaPkcs1(Hash),
    RsaPss(Hash),
    Ecdsa(Hash),
    Ed25519,
}

/// The schemes that are offered to a server, most preferred first.
pub(super) const SCHEMES: [(SignatureScheme, Algorithm); 10] = [
    (SignatureScheme::ECDSA_NISTP256_SHA256, Algorithm::Ecdsa(Hash::Sha256)),
    (SignatureScheme::ECDSA_NISTP384_SHA384, Algorithm::Ecdsa(Hash::Sha384)),
    (SignatureScheme::ECDSA_NISTP521_SHA512, Algorithm::Ecdsa(Hash::Sha512)),
    (SignatureScheme::ED25519, Algorithm::Ed25519),
    (SignatureScheme::RSA_PSS_SHA256, Algorithm::RsaPss(Hash::Sha256)),
    (SignatureScheme::RSA_PSS_SHA384, Algorithm::RsaPss(Hash::Sha384)),
    (SignatureScheme::RSA_PSS_SHA512, Algorithm::RsaPss(Hash::Sha512)),
    (SignatureScheme::RSA_PKCS1_SHA256, Algorithm::RsaPkcs1(Hash::Sha256)),
    (SignatureScheme::RSA_PKCS1_SHA384, Algorithm::RsaPkcs1(Hash::Sha384)),
    (SignatureScheme::RSA_PKCS1_SHA512, Algorithm::RsaPkcs1(Hash::Sha512)),
];

/// Returns the contents of each member of a DER sequence.
pub(super) fn members(sequence: &[u8]) -> Vec<&[u8]> {
    let mut rest = Any::from_der(sequence).map_or(&[][..], |(_, value)| value.data);
    let mut all = Vec::new();
    while let Ok((after, value)) = Any::from_der(rest) {
        all.push(value.data);
        rest = after;
    }
    all
}

impl Algorithm {
    /// Parses the contents of an `AlgorithmIdentifier`.
    fn from_identifier(id: &[u8]) -> Option<Algorithm> {
        let is_rsa = |known: &[u8]| id.get(..RSA_OID_BYTES) == known.get(..RSA_OID_BYTES);
        Some(match id {
            _ if id == &*alg_id::ECDSA_SHA256 => Algorithm::Ecdsa(Hash::Sha256),
            _ if id == &*alg_id::ECDSA_SHA384 => Algorithm::Ecdsa(Hash::Sha384),
            _ if id == &*alg_id::ECDSA_SHA512 => Algorithm::Ecdsa(Hash::Sha512),
            _ if id == &*alg_id::ED25519 => Algorithm::Ed25519,
            _ if is_rsa(&alg_id::RSA_PKCS1_SHA256) => Algorithm::RsaPkcs1(Hash::Sha256),
            _ if is_rsa(&alg_id::RSA_PKCS1_SHA384) => Algorithm::RsaPkcs1(Hash::Sha384),
            _ if is_rsa(&alg_id::RSA_PKCS1_SHA512) => Algorithm::RsaPkcs1(Hash::Sha512),
            // The parameters end with the salt's length. Go and ring both require it to be that of the hash.
            [.., 32] if is_rsa(&alg_id::RSA_PSS_SHA256) => Algorithm::RsaPss(Hash::Sha256),
            [.., 48] if is_rsa(&alg_id::RSA_PSS_SHA384) => Algorithm::RsaPss(Hash::Sha384),
            [.., 64] if is_rsa(&alg_id::RSA_PSS_SHA512) => Algorithm::RsaPss(Hash::Sha512),
            _ => return None,
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KeyType {
    Rsa,
    Ecdsa(Curve),
    Ed25519,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct PublicKey<'a> {
    key_type: KeyType,
    bytes: &'a [u8],
}

impl<'a> PublicKey<'a> {
    /// Parses a `SubjectPublicKeyInfo`.
    pub(super) fn from_spki(spki: &'a [u8]) -> Result<Self, SignatureError> {
        let [id, [0, bytes @ ..]] = members(spki)[..] else {
            return Err(SignatureError::UnsupportedKey);
        };
        let is_long = || {
            members(bytes)
                .first()
                .is_some_and(|modulus| modulus.len() >= MIN_RSA_BYTES)
        };
        let key_type = match id {
            _ if id == &*alg_id::RSA_ENCRYPTION && is_long() => KeyType::Rsa,
            _ if id == &*alg_id::ECDSA_P256 => KeyType::Ecdsa(Curve::P256),
            _ if id == &*alg_id::ECDSA_P384 => KeyType::Ecdsa(Curve::P384),
            _ if id == &*alg_id::ECDSA_P521 => KeyType::Ecdsa(Curve::P521),
            _ if id == &*alg_id::ED25519 => KeyType::Ed25519,
            _ => return Err(SignatureError::UnsupportedKey),
        };
        Ok(PublicKey { key_type, bytes })
    }

    /// Checks that this key signed the certificate `der`, whose signed part is `body`.
    pub(super) fn verify_certificate(&self, der: &[u8], body: &[u8]) -> Result<(), SignatureError> {
        let [_, id, [0, signature @ ..]] = members(der)[..] else {
            return Err(SignatureError::Mismatch);
        };
        let algorithm = Algorithm::from_identifier(id).ok_or(SignatureError::UnsupportedAlgorithm)?;
        self.verify(algorithm, body, signature)
    }

    pub(super) fn verify_handshake(
        &self,
        scheme: SignatureScheme,
        is_tls13: bool,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), SignatureError> {
        let offered = SCHEMES.iter().find(|(offered, _)| *offered == scheme);
        match offered.map(|(_, algorithm)| *algorithm) {
            None => Err(SignatureError::UnsupportedAlgorithm),
            Some(Algorithm::RsaPkcs1(_)) if is_tls13 => Err(SignatureError::UnsupportedAlgorithm),
            Some(algorithm) => self.verify(algorithm, message, signature),
        }
    }

    fn verify(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> Result<(), SignatureError> {
        use Algorithm::{Ecdsa, Ed25519, RsaPkcs1, RsaPss};
        use Hash::{Sha256, Sha384, Sha512};
        let by_ring = |algorithm: &'static dyn VerificationAlgorithm| {
            let key = UnparsedPublicKey::new(algorithm, self.bytes);
            key.verify(message, signature).is_ok()
        };
        let is_valid = match (self.key_type, algorithm) {
            (KeyType::Rsa, RsaPkcs1(Sha256)) => by_ring(&algorithms::RSA_PKCS1_2048_8192_SHA256),
            (KeyType::Rsa, RsaPkcs1(Sha384)) => by_ring(&algorithms::RSA_PKCS1_2048_8192_SHA384),
            (KeyType::Rsa, RsaPkcs1(Sha512)) => by_ring(&algorithms::RSA_PKCS1_2048_8192_SHA512),
            (KeyType::Rsa, RsaPss(Sha256)) => by_ring(&algorithms::RSA_PSS_2048_8192_SHA256),
            (KeyType::Rsa, RsaPss(Sha384)) => by_ring(&algorithms::RSA_PSS_2048_8192_SHA384),
            (KeyType::Rsa, RsaPss(Sha512)) => by_ring(&algorithms::RSA_PSS_2048_8192_SHA512),
            (KeyType::Ed25519, Ed25519) => by_ring(&algorithms::ED25519),
            (KeyType::Ecdsa(Curve::P256), Ecdsa(Sha256)) => by_ring(&algorithms::ECDSA_P256_SHA256_ASN1),
            (KeyType::Ecdsa(Curve::P256), Ecdsa(Sha384)) => by_ring(&algorithms::ECDSA_P256_SHA384_ASN1),
            (KeyType::Ecdsa(Curve::P384), Ecdsa(Sha256)) => by_ring(&algorithms::ECDSA_P384_SHA256_ASN1),
            (KeyType::Ecdsa(Curve::P384), Ecdsa(Sha384)) => by_ring(&algorithms::ECDSA_P384_SHA384_ASN1),
            (KeyType::Ecdsa(curve), Ecdsa(hash)) => {
                let hash = match hash {
                    Sha256 => &digest::SHA256,
                    Sha384 => &digest::SHA384,
                    Sha512 => &digest::SHA512,
                };
                curve.is_valid_signature(self.bytes, digest::digest(hash, message).as_ref(), signature)
            }
            _ => false,
        };
        is_valid.then_some(()).ok_or(SignatureError::Mismatch)
    }
}
