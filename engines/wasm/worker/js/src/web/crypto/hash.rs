//! Native functions of `hash.js`: digests, HMAC and key derivation.

use std::num::NonZeroU32;

use ::hmac::{Hmac, KeyInit, Mac};
use md5::{Digest, Md5};
use ring::{digest, hkdf, hmac, pbkdf2};
use rquickjs::{Ctx, Object, Result, function::Func};
use sha2::Sha224;

use super::{binary, check_limits};
use crate::runtime::{Binary, Reservation, scope::Resource};

pub(super) fn register(native: &Object<'_>) -> Result<()> {
    native.set("digest", Func::from(digest))?;
    native.set("create", Func::from(create))?;
    native.set("update", Func::from(update))?;
    native.set("copy", Func::from(copy))?;
    native.set("finish", Func::from(finish))?;
    native.set("hkdf", Func::from(hkdf))?;
    native.set("pbkdf2", Func::from(pbkdf2))?;
    native.set("scrypt", Func::from(scrypt))
}

/// Returns ring's HMAC, HKDF and PBKDF2 for a hash.
fn algorithms(hash: &str) -> Option<(hmac::Algorithm, hkdf::Algorithm, pbkdf2::Algorithm)> {
    let (hkdf, pbkdf2) = match hash {
        "SHA-1" => (hkdf::HKDF_SHA1_FOR_LEGACY_USE_ONLY, pbkdf2::PBKDF2_HMAC_SHA1),
        "SHA-256" => (hkdf::HKDF_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
        "SHA-384" => (hkdf::HKDF_SHA384, pbkdf2::PBKDF2_HMAC_SHA384),
        "SHA-512" => (hkdf::HKDF_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
        _ => return None,
    };
    Some((hkdf.hmac_algorithm(), hkdf, pbkdf2))
}

/// A digest or an HMAC in progress.
#[derive(Clone)]
enum Hasher {
    Digest(digest::Context),
    Hmac(Box<hmac::Context>),
    Md5(Md5),
    HmacMd5(Hmac<Md5>),
    Sha224(Sha224),
    HmacSha224(Hmac<Sha224>),
}

impl Hasher {
    fn new(hash: &str, key: Option<Binary>) -> Option<Self> {
        Some(match (hash, key) {
            ("MD5", None) => Hasher::Md5(Md5::new()),
            ("MD5", Some(key)) => Hasher::HmacMd5(Hmac::new_from_slice(&key.0).ok()?),
            ("SHA-224", None) => Hasher::Sha224(Sha224::new()),
            ("SHA-224", Some(key)) => Hasher::HmacSha224(Hmac::new_from_slice(&key.0).ok()?),
            ("SHA-512/256", None) => Hasher::Digest(digest::Context::new(&digest::SHA512_256)),
            (_, None) => Hasher::Digest(digest::Context::new(algorithms(hash)?.0.digest_algorithm())),
            (_, Some(key)) => {
                let key = hmac::Key::new(algorithms(hash)?.0, &key.0);
                Hasher::Hmac(Box::new(hmac::Context::with_key(&key)))
            }
        })
    }

    fn update(&mut self, data: &[u8]) {
        match self {
            Hasher::Digest(state) => state.update(data),
            Hasher::Hmac(state) => state.update(data),
            Hasher::Md5(state) => state.update(data),
            Hasher::HmacMd5(state) => state.update(data),
            Hasher::Sha224(state) => state.update(data),
            Hasher::HmacSha224(state) => state.update(data),
        }
    }

    fn finish(self) -> Binary {
        match self {
            Hasher::Digest(state) => binary(state.finish()),
            Hasher::Hmac(state) => binary(state.sign()),
            Hasher::Md5(state) => binary(state.finalize()),
            Hasher::HmacMd5(state) => binary(state.finalize().into_bytes()),
            Hasher::Sha224(state) => binary(state.finalize()),
            Hasher::HmacSha224(state) => binary(state.finalize().into_bytes()),
        }
    }

    fn into_resource(self) -> Resource {
        Resource::new((self, Reservation::new(1024)))
    }
}

/// Returns a digest, or an HMAC if there is a key.
fn digest(hash: String, key: Option<Binary>, data: Binary) -> Option<Binary> {
    let mut hasher = Hasher::new(&hash, key)?;
    hasher.update(&data.0);
    Some(hasher.finish())
}

fn create(hash: String, key: Option<Binary>) -> Option<Resource> {
    Hasher::new(&hash, key).map(Hasher::into_resource)
}

fn update(hasher: Resource, data: Binary) -> Option<bool> {
    hasher.with(|(hasher, _): &mut (Hasher, Reservation)| hasher.update(&data.0))?;
    Some(true)
}

fn snapshot(hasher: &Resource) -> Option<Hasher> {
    hasher.with(|(hasher, _): &mut (Hasher, Reservation)| hasher.clone())
}

fn copy(hasher: Resource) -> Option<Resource> {
    snapshot(&hasher).map(Hasher::into_resource)
}

fn finish(hasher: Resource) -> Option<Binary> {
    snapshot(&hasher).map(Hasher::finish)
}

struct OutputSize(usize);

impl hkdf::KeyType for OutputSize {
    fn len(&self) -> usize {
        self.0
    }
}

fn hkdf(hash: String, key: Binary, salt: Binary, info: Binary, size: u16) -> Option<Binary> {
    let mut output = vec![0; size.into()];
    let secret = hkdf::Salt::new(algorithms(&hash)?.1, &salt.0).extract(&key.0);
    let info = [info.0.as_slice()];
    let expanded = secret.expand(&info, OutputSize(output.len())).ok()?;
    expanded.fill(&mut output).ok()?;
    Some(Binary(output))
}

/// Derives a key. It cannot be interrupted, so the caller bounds the work.
fn pbkdf2(ctx: Ctx<'_>, hash: String, key: Binary, salt: Binary, iterations: u32, size: u32) -> Result<Option<Binary>> {
    let _memory = Reservation::new(size as usize);
    check_limits(&ctx)?;
    let parameters = algorithms(&hash).zip(NonZeroU32::new(iterations));
    Ok(parameters.map(|((_, _, algorithm), iterations)| {
        let mut output = vec![0; size as usize];
        pbkdf2::derive(algorithm, iterations, &salt.0, &key.0, &mut output);
        Binary(output)
    }))
}

/// Derives a key. It cannot be interrupted, so the caller bounds the work.
fn scrypt(ctx: Ctx<'_>, key: Binary, salt: Binary, log_n: u8, r: u32, p: u32, size: u32) -> Result<Option<Binary>> {
    let Ok(parameters) = scrypt::Params::new(log_n, r, p) else {
        return Ok(None);
    };
    let _memory = Reservation::new(128 * r as usize * ((1 << log_n) + p as usize) + size as usize);
    check_limits(&ctx)?;
    let mut output = vec![0; size as usize];
    let result = scrypt::scrypt(&key.0, &salt.0, &parameters, &mut output);
    Ok(result.ok().map(|()| Binary(output)))
}
