//! rustls configuration for the log pipeline's clients and servers, from Vector's options.
//!
//! Keys may be encrypted (PKCS #8 with `key_pass`). Unlike in Vector, which uses OpenSSL, PKCS #12 archives and legacy
//! PEM encryption are unsupported. HTTP clients also send the host name as SNI even if `server_name` sets the name that
//! the certificate must have.

mod identity;
mod pem;

use std::{path::Path, sync::Arc};

use qd_pipeline_config::common::TlsConfig;
use qd_pipeline_model::BuildError;
use qd_tls::{ClientAuth, ServerVerifier, SetupError};
use tokio_rustls::rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    pki_types::{CertificateDer, ServerName},
};

pub use pem::ClientPem;
pub use qd_tls::install_default_provider;

fn no_trusted_ca(error: SetupError) -> BuildError {
    BuildError::at("tls.ca_file", format!("no trusted CA certificates: {error}"))
}

/// Builds a client configuration. By default it verifies the certificate against the system's CAs, and verifies the
/// host name. `alpn` lists the protocols to offer unless the options override them.
///
/// # Errors
/// An unreadable or invalid certificate or key, a wrong password, or no trusted CA. Each error names its option.
pub fn client(options: Option<&TlsConfig>, alpn: &[&str]) -> Result<ClientConfig, BuildError> {
    let none = TlsConfig::default();
    let o = options.unwrap_or(&none);
    let strict = match o.verify_certificate {
        Some(false) => None,
        _ => Some(qd_tls::webpki_verifier(roots(o)?).map_err(no_trusted_ca)?),
    };
    let name = o.server_name.as_deref().map(|name| named(name, "tls.server_name"));
    let verifier = ServerVerifier {
        strict,
        any_name: o.verify_hostname == Some(false),
        name: name.transpose()?,
    };
    let builder = qd_tls::client_builder()
        .map_err(|e| BuildError::at("tls", e.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match identity::load(o)? {
        Some((chain, key)) => builder
            .with_client_auth_cert(chain, key)
            .map_err(|e| BuildError::at("tls.crt_file", format!("invalid certificate or key: {e}")))?,
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = protocols(o, alpn);
    Ok(config)
}

/// Returns the server name for a client connection: `server_name` if set, otherwise `host`.
/// Fails if the name is neither a DNS name nor an IP address.
pub fn server_name(options: &TlsConfig, host: &str) -> Result<ServerName<'static>, BuildError> {
    match &options.server_name {
        Some(name) => named(name, "tls.server_name"),
        None => named(host, "address"),
    }
}

fn named(name: &str, key: &str) -> Result<ServerName<'static>, BuildError> {
    ServerName::try_from(name.to_owned()).map_err(|e| BuildError::at(key, format!("invalid server name `{name}`: {e}")))
}

/// Builds a server configuration, or `None` if TLS is not enabled. `alpn` is as in [`client`].
///
/// # Errors
/// As [`client`], and a missing certificate or key.
pub fn server(options: Option<&TlsConfig>, alpn: &[&str]) -> Result<Option<Arc<ServerConfig>>, BuildError> {
    let Some(o) = options.filter(|o| o.is_enabled()) else {
        return Ok(None);
    };
    let (chain, key) = identity::load(o)?
        .ok_or_else(|| BuildError::at("tls", "a server with TLS needs `tls.crt_file` and `tls.key_file`"))?;
    let clients = match o.verify_certificate {
        Some(true) => ClientAuth::Required(roots(o)?),
        _ => ClientAuth::Off,
    };
    let mut config = qd_tls::server_builder(clients)
        .map_err(no_trusted_ca)?
        .with_single_cert(chain, key)
        .map_err(|e| BuildError::at("tls.crt_file", format!("invalid certificate or key: {e}")))?;
    config.alpn_protocols = protocols(o, alpn);
    Ok(Some(Arc::new(config)))
}

fn protocols(o: &TlsConfig, default: &[&str]) -> Vec<Vec<u8>> {
    match &o.alpn_protocols {
        Some(list) => list.iter().map(|p| p.clone().into_bytes()).collect(),
        None => default.iter().map(|p| p.as_bytes().to_vec()).collect(),
    }
}

fn is_pem(bytes: &[u8]) -> bool {
    bytes.windows(11).any(|w| w == b"-----BEGIN ")
}

/// Reads a file, or returns `path` itself if it is inline PEM.
fn read(path: &Path, key: &str) -> Result<Vec<u8>, BuildError> {
    match path.to_str() {
        Some(text) if is_pem(text.as_bytes()) => Ok(text.as_bytes().to_vec()),
        _ => std::fs::read(path).map_err(|e| BuildError::at(key, format!("cannot read `{}`: {e}", path.display()))),
    }
}

/// Reads the certificates of a file. Fails if there are none.
fn certificates(path: &Path, key: &str) -> Result<Vec<CertificateDer<'static>>, BuildError> {
    let bytes = read(path, key)?;
    if !is_pem(&bytes) {
        if identity::is_pkcs12(&bytes) {
            let advice = "convert it with `openssl pkcs12 -nodes` and use the result as `crt_file` and `key_file`";
            return Err(BuildError::at(
                key,
                format!("PKCS #12 archives are not supported; {advice}"),
            ));
        }
        return Ok(vec![CertificateDer::from(bytes)]);
    }
    qd_tls::parse_certificates(&bytes).map_err(|e| match e {
        SetupError::NoCertificate => BuildError::at(key, e.to_string()),
        _ => BuildError::at(key, format!("invalid certificate: {e}")),
    })
}

fn roots(o: &TlsConfig) -> Result<RootCertStore, BuildError> {
    let ca = o.ca_file.as_deref().map(|path| certificates(path, "tls.ca_file"));
    qd_tls::roots(ca.transpose()?).map_err(|e| BuildError::at("tls.ca_file", format!("invalid CA certificate: {e}")))
}
