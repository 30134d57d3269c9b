//! X.509 v1 client certificates for libraries that build their own rustls configuration.
//!
//! rustls only sends a client certificate, but first parses it to compare it with the key, and its parser rejects
//! version 1. It omits the comparison for a key that does not expose its public half. The server still verifies both.

use std::{cell::Cell, sync::Arc};

use tokio_rustls::rustls::{
    Error, SignatureAlgorithm, SignatureScheme,
    crypto::{KeyProvider, ring},
    pki_types::PrivateKeyDer,
    sign::{Signer, SigningKey},
};

thread_local! {
    static ALLOWS_V1: Cell<bool> = const { Cell::new(false) };
}

/// Runs `build`, in which the default provider accepts an X.509 v1 certificate as this side's own.
///
/// It needs [`install_default_provider`](crate::install_default_provider), and does not affect the checks of peers.
pub fn with_v1_identity<T>(build: impl FnOnce() -> T) -> T {
    struct ResetGuard;
    impl Drop for ResetGuard {
        fn drop(&mut self) {
            ALLOWS_V1.set(false);
        }
    }
    let _reset = ResetGuard;
    ALLOWS_V1.set(true);
    build()
}

/// ring's key provider, which returns opaque keys inside [`with_v1_identity`].
#[derive(Debug)]
pub(crate) struct KeyLoader;

impl KeyProvider for KeyLoader {
    fn load_private_key(&self, der: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        let key = ring::default_provider().key_provider.load_private_key(der)?;
        if ALLOWS_V1.get() {
            return Ok(Arc::new(OpaqueKey(key)));
        }
        Ok(key)
    }
}

#[derive(Debug)]
struct OpaqueKey(Arc<dyn SigningKey>);

impl SigningKey for OpaqueKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        self.0.choose_scheme(offered)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        self.0.algorithm()
    }
}
