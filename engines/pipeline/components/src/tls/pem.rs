//! A client's certificates and key as PEM, for a library that builds its own TLS configuration.

use base64::{Engine, prelude::BASE64_STANDARD};
use qd_pipeline_config::common::TlsConfig;
use qd_pipeline_model::BuildError;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// The contents of the files that TLS options name.
pub struct ClientPem {
    /// The certificates of `ca_file`.
    pub roots: Option<String>,
    /// The client's certificate chain, and its decrypted key.
    pub identity: Option<(String, String)>,
}

impl ClientPem {
    /// Reads the files. Fails like [`crate::tls::client`].
    pub fn load(options: &TlsConfig) -> Result<ClientPem, BuildError> {
        let roots = options
            .ca_file
            .as_deref()
            .map(|path| crate::tls::certificates(path, "tls.ca_file"));
        let identity = crate::tls::identity::load(options)?.map(|(certificates, key)| {
            let label = match key {
                PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
                PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
                _ => "PRIVATE KEY",
            };
            (chain(&certificates), section(label, key.secret_der()))
        });
        Ok(ClientPem {
            roots: roots.transpose()?.as_deref().map(chain),
            identity,
        })
    }
}

fn chain(certificates: &[CertificateDer<'_>]) -> String {
    certificates.iter().map(|der| section("CERTIFICATE", der)).collect()
}

fn section(label: &str, der: &[u8]) -> String {
    format!(
        "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
        BASE64_STANDARD.encode(der)
    )
}
