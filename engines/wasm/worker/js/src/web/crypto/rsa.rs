//! Native functions of `asymmetric.js` for RSA.
//!
//! A key is a list of big-endian integers: `n` and `e`, and for a private key also `d`, `p`, `q`, `dp`, `dq` and `qi`.
//! The caller bounds their sizes.

use std::{io, marker::PhantomData};

use ring::{
    digest,
    rand::{SecureRandom, SystemRandom},
    rsa::{KeyPair, KeyPairComponents, PublicKeyComponents},
    signature::{self, RsaEncoding, RsaParameters},
};
use rquickjs::{Object, Result, function::Func};
use rsa::{
    BoxedUint, Oaep, PrivateKey, Pss, PublicKey, hazmat,
    rand_core::{TryCryptoRng, TryRng},
    traits::{PrivateKeyParts, PublicKeyParts},
};
use sha2::digest::{
    Digest, FixedOutput, FixedOutputReset, HashMarker, Output, OutputSizeUser, Reset, Update,
    array::ArraySize,
    consts::{U20, U32, U48, U64},
};

use super::binary;
use crate::runtime::{Binary, is_over_limit};

pub(super) fn register(native: &Object<'_>) -> Result<()> {
    native.set("rsaGenerate", Func::from(generate))?;
    native.set("rsaComplete", Func::from(complete))?;
    native.set("rsaSign", Func::from(sign))?;
    native.set("rsaVerify", Func::from(verify))?;
    native.set("rsaRaw", Func::from(raw))?;
    native.set("rsaPadded", Func::from(padded))
}

/// The system's random numbers. They run out at an exceeded limit, which ends the search for primes.
struct LimitedRng;

impl TryRng for LimitedRng {
    type Error = io::Error;

    fn try_next_u32(&mut self) -> io::Result<u32> {
        self.try_next_u64().map(|value| value as u32)
    }

    fn try_next_u64(&mut self) -> io::Result<u64> {
        let mut bytes = [0; 8];
        self.try_fill_bytes(&mut bytes).map(|()| u64::from_ne_bytes(bytes))
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> io::Result<()> {
        if is_over_limit() || SystemRandom::new().fill(bytes).is_err() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        Ok(())
    }
}

impl TryCryptoRng for LimitedRng {}

/// ring's SHA with an output of `N` bytes, for the `rsa` crate.
struct Sha<N>(digest::Context, PhantomData<N>);

impl<N: ArraySize> Default for Sha<N> {
    fn default() -> Self {
        let algorithm = match N::USIZE {
            20 => &digest::SHA1_FOR_LEGACY_USE_ONLY,
            32 => &digest::SHA256,
            48 => &digest::SHA384,
            _ => &digest::SHA512,
        };
        Sha(digest::Context::new(algorithm), PhantomData)
    }
}

impl<N> HashMarker for Sha<N> {}

impl<N: ArraySize> OutputSizeUser for Sha<N> {
    type OutputSize = N;
}

impl<N> Update for Sha<N> {
    fn update(&mut self, data: &[u8]) {
        self.0.update(data);
    }
}

impl<N: ArraySize> Reset for Sha<N> {
    fn reset(&mut self) {
        *self = Self::default();
    }
}

impl<N: ArraySize> FixedOutput for Sha<N> {
    fn finalize_into(self, output: &mut Output<Self>) {
        output.copy_from_slice(self.0.finish().as_ref());
    }
}

impl<N: ArraySize> FixedOutputReset for Sha<N> {
    fn finalize_into_reset(&mut self, output: &mut Output<Self>) {
        FixedOutput::finalize_into(std::mem::take(self), output);
    }
}

fn integer(bytes: &Binary) -> BoxedUint {
    BoxedUint::from_be_slice_vartime(&bytes.0)
}

fn public_key(key: &[Binary]) -> Option<PublicKey> {
    let [n, e, ..] = key else { return None };
    PublicKey::new_with_size_limits(integer(n), integer(e), 0..=PublicKey::MAX_SIZE).ok()
}

/// Validates a private key. Without `p` and `q`, they are recovered from `d`.
fn private_key(key: &[Binary]) -> Option<PrivateKey> {
    let [n, e, d, rest @ ..] = key else { return None };
    let primes = rest.iter().take(2).map(integer).collect();
    PrivateKey::from_components(integer(n), integer(e), integer(d), primes).ok()
}

fn components(key: &PrivateKey) -> Option<Vec<Binary>> {
    let ([p, q], qi) = (key.primes(), key.qinv()?.retrieve()) else {
        return None;
    };
    let integers: [&BoxedUint; 8] = [key.n(), key.e(), key.d(), p, q, key.dp()?, key.dq()?, &qi];
    Some(integers.map(|value| binary(value.to_be_bytes_trimmed_vartime())).into())
}

fn generate(bits: u16, exponent: u32) -> Option<Vec<Binary>> {
    components(&PrivateKey::new_with_exp_unchecked(&mut LimitedRng, bits.into(), exponent.into()).ok()?)
}

/// Validates a private key and computes its missing components.
fn complete(key: Vec<Binary>) -> Option<Vec<Binary>> {
    components(&private_key(&key)?)
}

/// Returns ring's encoding and verification. Its PSS salt is as long as the hash.
fn scheme(is_pss: bool, hash: &str) -> Option<(&'static dyn RsaEncoding, &'static RsaParameters)> {
    Some(match (is_pss, hash) {
        (false, "SHA-256") => (&signature::RSA_PKCS1_SHA256, &signature::RSA_PKCS1_2048_8192_SHA256),
        (false, "SHA-384") => (&signature::RSA_PKCS1_SHA384, &signature::RSA_PKCS1_2048_8192_SHA384),
        (false, "SHA-512") => (&signature::RSA_PKCS1_SHA512, &signature::RSA_PKCS1_2048_8192_SHA512),
        (true, "SHA-256") => (&signature::RSA_PSS_SHA256, &signature::RSA_PSS_2048_8192_SHA256),
        (true, "SHA-384") => (&signature::RSA_PSS_SHA384, &signature::RSA_PSS_2048_8192_SHA384),
        (true, "SHA-512") => (&signature::RSA_PSS_SHA512, &signature::RSA_PSS_2048_8192_SHA512),
        _ => return None,
    })
}

/// Signs with ring. Returns `None` if it does not support the hash or the key.
fn sign(is_pss: bool, hash: String, key: Vec<Binary>, data: Binary) -> Option<Binary> {
    let [n, e, d, p, q, dp, dq, qi] = <[Binary; 8]>::try_from(key).ok()?.map(|bytes| bytes.0);
    let (encoding, _) = scheme(is_pss, &hash)?;
    let mut signed = vec![0; n.len()];
    let components = KeyPairComponents {
        public_key: PublicKeyComponents { n, e },
        d,
        p,
        q,
        dP: dp,
        dQ: dq,
        qInv: qi,
    };
    let key = KeyPair::from_components(&components).ok()?;
    key.sign(encoding, &SystemRandom::new(), &data.0, &mut signed).ok()?;
    Some(Binary(signed))
}

/// Verifies with ring. Returns `None` if it does not support the hash or the key.
fn verify(is_pss: bool, hash: String, key: Vec<Binary>, signed: Binary, data: Binary) -> Option<bool> {
    let [Binary(n), Binary(e), ..] = key.as_slice() else {
        return None;
    };
    let (_, parameters) = scheme(is_pss, &hash).filter(|_| n.len() > 256 || (n.len() == 256 && n[0] >= 0x80))?;
    Some(
        PublicKeyComponents { n, e }
            .verify(parameters, &data.0, &signed.0)
            .is_ok(),
    )
}

/// Applies the private or the public key to an integer below the modulus. The result is as long as the modulus.
fn raw(is_private: bool, key: Vec<Binary>, data: Binary) -> Option<Binary> {
    let public = public_key(&key)?;
    let input = BoxedUint::from_be_slice(&data.0, public.n_bits_precision()).ok();
    let input = input.filter(|input| input < public.n().as_ref())?;
    let output = if is_private {
        hazmat::rsa_decrypt_and_check(&private_key(&key)?, Some(&mut LimitedRng), &input)
    } else {
        hazmat::rsa_encrypt(&public, &input)
    };
    let bytes = output.ok()?.to_be_bytes();
    Some(binary(bytes.get(bytes.len().checked_sub(public.size())?..)?))
}

/// Runs an operation of OAEP or PSS.
///
/// `extra` is the label for `encrypt` and `decrypt`, and the signature for `verify`, which returns no bytes if that is
/// valid. Without a `salt` length, `verify` accepts any.
fn padded(
    operation: String,
    hash: String,
    key: Vec<Binary>,
    data: Binary,
    extra: Binary,
    salt: Option<u16>,
) -> Option<Binary> {
    fn with<D>(operation: &str, key: &[Binary], data: &[u8], extra: &[u8], salt: Option<usize>) -> Option<Vec<u8>>
    where
        D: Digest + FixedOutputReset,
    {
        let oaep = || Oaep::<D>::new_with_label(extra);
        let pss = || Pss::<D> {
            salt_len: salt,
            ..Pss::new()
        };
        let result = match operation {
            "encrypt" => public_key(key)?.encrypt(&mut LimitedRng, oaep(), data),
            "decrypt" => private_key(key)?.decrypt_blinded(&mut LimitedRng, oaep(), data),
            "sign" if salt.is_some() => private_key(key)?.sign_with_rng(&mut LimitedRng, pss(), &D::digest(data)),
            "verify" => public_key(key)?
                .verify(pss(), &D::digest(data), extra)
                .map(|()| Vec::new()),
            _ => return None,
        };
        result.ok()
    }
    let run = match hash.as_str() {
        "SHA-1" => with::<Sha<U20>>,
        "SHA-256" => with::<Sha<U32>>,
        "SHA-384" => with::<Sha<U48>>,
        "SHA-512" => with::<Sha<U64>>,
        _ => return None,
    };
    run(&operation, &key, &data.0, &extra.0, salt.map(usize::from)).map(Binary)
}
