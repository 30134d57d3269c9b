//! Native functions of `asymmetric.js` for P-256, P-384 and Ed25519. Points are uncompressed.

use p256::elliptic_curve::sec1::ToSec1Point;
use ring::{
    rand::SystemRandom,
    signature::{
        self, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair, UnparsedPublicKey, VerificationAlgorithm,
    },
};
use rquickjs::{Ctx, Object, Result, function::Func};

use super::{binary, check_limits};
use crate::runtime::Binary;

pub(super) fn register(native: &Object<'_>) -> Result<()> {
    native.set("checkLimits", Func::from(|ctx: Ctx<'_>| check_limits(&ctx)))?;
    native.set("curveGenerate", Func::from(generate))?;
    native.set("curveParsePoint", Func::from(parse_point))?;
    native.set("curvePublicPoint", Func::from(public_point))?;
    native.set("curveSign", Func::from(sign))?;
    native.set("curveVerify", Func::from(verify))?;
    native.set("curveAgree", Func::from(agree))
}

fn signing_algorithm(curve: &str) -> Option<&'static EcdsaSigningAlgorithm> {
    match curve {
        "P-256" => Some(&signature::ECDSA_P256_SHA256_FIXED_SIGNING),
        "P-384" => Some(&signature::ECDSA_P384_SHA384_FIXED_SIGNING),
        _ => None,
    }
}

/// Returns the key pair if the point belongs to the secret.
fn key_pair(curve: &str, secret: &[u8], point: &[u8]) -> Option<EcdsaKeyPair> {
    EcdsaKeyPair::from_private_key_and_public_key(signing_algorithm(curve)?, secret, point, &SystemRandom::new()).ok()
}

/// Returns a new ECDSA or ECDH key in PKCS #8.
fn generate(curve: String) -> Option<Binary> {
    let document = EcdsaKeyPair::generate_pkcs8(signing_algorithm(&curve)?, &SystemRandom::new());
    document.ok().map(binary)
}

/// Checks that a point, which may be compressed, is on the curve.
fn parse_point(curve: String, Binary(point): Binary) -> Option<Binary> {
    Some(match curve.as_str() {
        "P-256" => binary(p256::PublicKey::from_sec1_bytes(&point).ok()?.to_sec1_point(false)),
        "P-384" => binary(p384::PublicKey::from_sec1_bytes(&point).ok()?.to_sec1_point(false)),
        _ => (point.len() == signature::ED25519_PUBLIC_KEY_LEN).then_some(Binary(point))?,
    })
}

/// Returns the public key of a secret. ring is faster, but can only confirm a `claimed` one.
fn public_point(curve: String, Binary(secret): Binary, claimed: Option<Binary>) -> Option<Binary> {
    Some(match (curve.as_str(), claimed) {
        ("Ed25519", _) => binary(Ed25519KeyPair::from_seed_unchecked(&secret).ok()?.public_key()),
        (_, Some(point)) => binary(key_pair(&curve, &secret, &point.0)?.public_key()),
        ("P-256", None) => binary(
            p256::SecretKey::from_slice(&secret)
                .ok()?
                .public_key()
                .to_sec1_point(false),
        ),
        (_, None) => binary(
            p384::SecretKey::from_slice(&secret)
                .ok()?
                .public_key()
                .to_sec1_point(false),
        ),
    })
}

/// Signs with the hash of the curve's size. An ECDSA signature is `r` followed by `s`.
fn sign(curve: String, Binary(secret): Binary, Binary(point): Binary, Binary(data): Binary) -> Option<Binary> {
    Some(binary(match curve.as_str() {
        "Ed25519" => Ed25519KeyPair::from_seed_unchecked(&secret).ok()?.sign(&data),
        _ => key_pair(&curve, &secret, &point)?
            .sign(&SystemRandom::new(), &data)
            .ok()?,
    }))
}

/// Checks a signature, which is in DER for ECDSA. Returns `None` for an unsupported hash.
fn verify(curve: String, hash: Option<String>, point: Binary, signed: Binary, data: Binary) -> Option<bool> {
    let algorithm: &dyn VerificationAlgorithm = match (curve.as_str(), hash.as_deref()) {
        ("P-256", Some("SHA-256")) => &signature::ECDSA_P256_SHA256_ASN1,
        ("P-256", Some("SHA-384")) => &signature::ECDSA_P256_SHA384_ASN1,
        ("P-384", Some("SHA-256")) => &signature::ECDSA_P384_SHA256_ASN1,
        ("P-384", Some("SHA-384")) => &signature::ECDSA_P384_SHA384_ASN1,
        ("Ed25519", None) => &signature::ED25519,
        _ => return None,
    };
    let key = UnparsedPublicKey::new(algorithm, &point.0);
    Some(key.verify(&data.0, &signed.0).is_ok())
}

/// Returns the shared secret of ECDH.
fn agree(curve: String, Binary(secret): Binary, Binary(point): Binary) -> Option<Binary> {
    Some(if curve == "P-256" {
        let (secret, peer) = (
            p256::SecretKey::from_slice(&secret),
            p256::PublicKey::from_sec1_bytes(&point),
        );
        binary(secret.ok()?.diffie_hellman(&peer.ok()?).raw_secret_bytes())
    } else {
        let (secret, peer) = (
            p384::SecretKey::from_slice(&secret),
            p384::PublicKey::from_sec1_bytes(&point),
        );
        binary(secret.ok()?.diffie_hellman(&peer.ok()?).raw_secret_bytes())
    })
}
