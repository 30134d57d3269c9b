//! The rustls set-up shared by all engines: crypto provider, PEM files, trust roots and verifiers.
//!
//! Each engine maps its own options to these functions, and their errors to its own messages.

mod verify;

use std::{path::Path, sync::Arc};

use tokio_rustls::rustls::{
    self, ClientConfig, ConfigBuilder, RootCertStore, ServerConfig, WantsVerifier,
    client::WebPkiServerVerifier,
    crypto::{CryptoProvider, ring},
    pki_types::{
        CertificateDer, PrivateKeyDer,
        pem::{self, PemObject},
    },
    server::{VerifierBuilderError, WantsServerCert, WebPkiClientVerifier},
};

pub use verify::ServerVerifier;

/// A TLS set-up error. The caller adds the file or option that caused it.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// A file cannot be read.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The PEM text is malformed or has no key.
    #[error(transparent)]
    Pem(#[from] pem::Error),
    /// The PEM text has no certificate.
    #[error("no certificate found")]
    NoCertificate,
    /// There are no trust roots to verify against.
    #[error(transparent)]
    Verifier(#[from] VerifierBuilderError),
    /// rustls rejected a certificate or a setting.
    #[error(transparent)]
    Rustls(#[from] rustls::Error),
}

/// Returns the crypto provider, ring.
#[expect(
    deprecated,
    reason = "the provider with post-quantum algorithms needs AWS-LC, which qd does not link"
)]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Makes ring the process's default crypto provider. Libraries that create their own TLS clients panic without one.
pub fn install_default_provider() {
    let _already_installed = CryptoProvider::clone(&provider()).install_default();
}

/// Parses the certificates in PEM text. Fails if there are none.
pub fn parse_certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, SetupError> {
    let all = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>()?;
    if all.is_empty() {
        return Err(SetupError::NoCertificate);
    }
    Ok(all)
}

/// Reads the certificates in a PEM file. Fails if there are none.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, SetupError> {
    parse_certificates(&std::fs::read(path)?)
}

/// Reads the first unencrypted private key in a PEM file.
pub fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, SetupError> {
    Ok(PrivateKeyDer::from_pem_file(path)?)
}

/// Builds trust roots from `ca`, all of which must be valid (default: the system's usable CA certificates).
pub fn roots(ca: Option<Vec<CertificateDer<'static>>>) -> Result<RootCertStore, SetupError> {
    let mut roots = RootCertStore::empty();
    match ca {
        Some(ca) => ca.into_iter().try_for_each(|certificate| roots.add(certificate))?,
        None => _ = roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs),
    }
    Ok(roots)
}

/// Builds a verifier of a server's chain and name. Fails if `roots` is empty.
pub fn webpki_verifier(roots: RootCertStore) -> Result<Arc<WebPkiServerVerifier>, SetupError> {
    Ok(WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider()).build()?)
}

/// Starts a client configuration for TLS 1.2 and 1.3.
pub fn client_builder() -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, SetupError> {
    Ok(ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?)
}

/// A server's policy for client certificates.
#[derive(Debug)]
pub enum ClientAuth {
    /// None is requested.
    Off,
    /// One that is presented must chain to these roots.
    Optional(RootCertStore),
    /// Every client must present one that chains to these roots.
    Required(RootCertStore),
}

/// Starts a server configuration for TLS 1.2 and 1.3. Fails if the roots in `clients` are empty.
pub fn server_builder(clients: ClientAuth) -> Result<ConfigBuilder<ServerConfig, WantsServerCert>, SetupError> {
    let trusting = |roots| WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider());
    let verifier = match clients {
        ClientAuth::Off => WebPkiClientVerifier::no_client_auth(),
        ClientAuth::Optional(roots) => trusting(roots).allow_unauthenticated().build()?,
        ClientAuth::Required(roots) => trusting(roots).build()?,
    };
    let builder = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    Ok(builder.with_client_cert_verifier(verifier))
}
