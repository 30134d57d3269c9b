//! Native functions of `crypto.js`, which has already validated the names of hashes.

use ring::{
    digest, hmac,
    rand::{SecureRandom, SystemRandom},
    signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm},
};
use rquickjs::{Ctx, Exception, Object, Result, function::Func};

use crate::runtime::Binary;

pub(super) fn register(native: &Object<'_>) -> Result<()> {
    native.set("random", Func::from(random))?;
    native.set("digest", Func::from(digest))?;
    native.set("hmac", Func::from(hmac))?;
    native.set("equal", Func::from(equal))?;
    native.set("verify", Func::from(verify))
}

fn random(ctx: Ctx<'_>, size: u32) -> Result<Binary> {
    let mut bytes = vec![0; size as usize];
    match SystemRandom::new().fill(&mut bytes) {
        Ok(()) => Ok(Binary(bytes)),
        Err(_) => Err(Exception::throw_internal(&ctx, "cannot read random bytes")),
    }
}

fn hmac_algorithm(hash: &str) -> hmac::Algorithm {
    match hash {
        "SHA-1" => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
        "SHA-256" => hmac::HMAC_SHA256,
        "SHA-384" => hmac::HMAC_SHA384,
        _ => hmac::HMAC_SHA512,
    }
}

fn digest(hash: String, data: Binary) -> Binary {
    Binary(
        digest::digest(hmac_algorithm(&hash).digest_algorithm(), &data.0)
            .as_ref()
            .to_vec(),
    )
}

fn hmac(hash: String, key: Binary, data: Binary) -> Binary {
    Binary(
        hmac::sign(&hmac::Key::new(hmac_algorithm(&hash), &key.0), &data.0)
            .as_ref()
            .to_vec(),
    )
}

/// Compares in a time that depends only on the lengths.
fn equal(Binary(a): Binary, Binary(b): Binary) -> bool {
    a.len() == b.len()
        && a.iter()
            .zip(&b)
            .fold(0, |bits, (a, b)| std::hint::black_box(bits | (a ^ b)))
            == 0
}

/// Checks a signature. `key` is an RSA modulus and exponent, or one point. Returns `None` for an unsupported scheme.
fn verify(scheme: String, key: Vec<Binary>, Binary(signed): Binary, Binary(data): Binary) -> Option<bool> {
    let rsa = |parameters: &RsaParameters| {
        let (n, e) = (&key.first()?.0, &key.get(1)?.0);
        Some(
            RsaPublicKeyComponents { n, e }
                .verify(parameters, &data, &signed)
                .is_ok(),
        )
    };
    let curve = |algorithm: &'static dyn VerificationAlgorithm| {
        Some(
            UnparsedPublicKey::new(algorithm, &key.first()?.0)
                .verify(&data, &signed)
                .is_ok(),
        )
    };
    match scheme.as_str() {
        "RSASSA-PKCS1-v1_5 with SHA-1" => rsa(&signature::RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY),
        "RSASSA-PKCS1-v1_5 with SHA-256" => rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
        "RSASSA-PKCS1-v1_5 with SHA-384" => rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
        "RSASSA-PKCS1-v1_5 with SHA-512" => rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
        "RSA-PSS with SHA-256" => rsa(&signature::RSA_PSS_2048_8192_SHA256),
        "RSA-PSS with SHA-384" => rsa(&signature::RSA_PSS_2048_8192_SHA384),
        "RSA-PSS with SHA-512" => rsa(&signature::RSA_PSS_2048_8192_SHA512),
        "P-256 with SHA-256" => curve(&signature::ECDSA_P256_SHA256_FIXED),
        "P-384 with SHA-384" => curve(&signature::ECDSA_P384_SHA384_FIXED),
        "Ed25519" => curve(&signature::ED25519),
        _ => None,
    }
}
