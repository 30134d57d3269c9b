//! Web Crypto, and the primitives under `node:crypto`.
//!
//! ring does what it can, and RustCrypto's crates do the rest. JavaScript validates the parameters, encodes the keys
//! and holds them as bytes, so the native functions keep no secrets. They return `undefined` for input that they
//! cannot process, and the caller chooses the error.

mod cipher;
mod curve;
mod hash;
mod rsa;

use ring::rand::{SecureRandom, SystemRandom};
use rquickjs::{Ctx, Exception, Result, function::Func};

use crate::runtime::{Binary, Extension, is_over_limit};

pub(crate) const EXTENSIONS: &[Extension] = &[
    Extension {
        name: "webcrypto",
        source: include_str!("webcrypto.js"),
        globals: &["crypto", "Crypto", "CryptoKey", "SubtleCrypto"],
        natives: |native| {
            native.set("random", Func::from(random))?;
            native.set("equal", Func::from(equal))
        },
    },
    Extension {
        name: "algorithms",
        source: include_str!("algorithms.js"),
        globals: &[],
        natives: |_| Ok(()),
    },
    Extension {
        name: "hash",
        source: include_str!("hash.js"),
        globals: &[],
        natives: hash::register,
    },
    Extension {
        name: "cipher",
        source: include_str!("cipher.js"),
        globals: &[],
        natives: cipher::register,
    },
    Extension {
        name: "asymmetric",
        source: include_str!("asymmetric.js"),
        globals: &[],
        natives: |native| curve::register(native).and_then(|()| rsa::register(native)),
    },
    Extension {
        name: "key_formats",
        source: include_str!("key_formats.js"),
        globals: &[],
        natives: |_| Ok(()),
    },
    Extension {
        name: "node:crypto",
        source: include_str!("../../node/crypto.js"),
        globals: &[],
        natives: |_| Ok(()),
    },
    Extension {
        name: "crypto_keys",
        source: include_str!("../../node/crypto_keys.js"),
        globals: &[],
        natives: |_| Ok(()),
    },
    Extension {
        name: "crypto_cipher",
        source: include_str!("../../node/crypto_cipher.js"),
        globals: &[],
        natives: |_| Ok(()),
    },
    Extension {
        name: "crypto_support",
        source: include_str!("../../node/crypto_support.js"),
        globals: &[],
        natives: |_| Ok(()),
    },
];

/// Fails if a limit is exceeded. Slow functions start with this, because QuickJS itself checks too rarely.
fn check_limits(ctx: &Ctx<'_>) -> Result<()> {
    if is_over_limit() {
        return Err(Exception::throw_internal(ctx, "interrupted"));
    }
    Ok(())
}

fn binary(bytes: impl AsRef<[u8]>) -> Binary {
    Binary(bytes.as_ref().to_vec())
}

/// Returns random bytes. The size's type bounds the allocation.
fn random(ctx: Ctx<'_>, size: u16) -> Result<Binary> {
    if size > 4096 {
        check_limits(&ctx)?;
    }
    let mut bytes = vec![0; size.into()];
    match SystemRandom::new().fill(&mut bytes) {
        Ok(()) => Ok(Binary(bytes)),
        Err(_) => Err(Exception::throw_internal(&ctx, "cannot read random bytes")),
    }
}

/// Compares in a time that depends only on the lengths.
fn equal(Binary(a): Binary, Binary(b): Binary) -> bool {
    a.len() == b.len()
        && a.iter()
            .zip(&b)
            .fold(0, |bits, (a, b)| std::hint::black_box(bits | (a ^ b)))
            == 0
}
