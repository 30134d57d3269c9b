//! TLS of clients and servers.

use std::path::PathBuf;

use serde::Deserialize;

/// The `tls` table of a client or server.
///
/// By default a client verifies the certificate against the system's CAs, and verifies the host name.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TlsConfig {
    /// Whether to use TLS, where the address has no scheme that decides it.
    pub enabled: Option<bool>,
    /// Whether the peer's certificate must be valid. In a server, whether clients must present one.
    pub verify_certificate: Option<bool>,
    /// Whether the certificate must match the host name; clients only.
    pub verify_hostname: Option<bool>,
    /// The protocols offered, in order of preference: `h2`, `http/1.1`.
    pub alpn_protocols: Option<Vec<String>>,
    /// A file of CA certificates (PEM or DER), or inline PEM.
    #[serde(alias = "ca_path")]
    pub ca_file: Option<PathBuf>,
    /// A file with this side's certificate chain (PEM or DER), or inline PEM.
    #[serde(alias = "crt_path")]
    pub crt_file: Option<PathBuf>,
    /// A file with the private key (PEM or DER), or inline PEM.
    #[serde(alias = "key_path")]
    pub key_file: Option<PathBuf>,
    /// The password of an encrypted key.
    pub key_pass: Option<String>,
    /// The server name (SNI) to use instead of the host name.
    pub server_name: Option<String>,
}

impl TlsConfig {
    /// Whether `enabled` is true.
    pub fn is_enabled(&self) -> bool {
        self.enabled == Some(true)
    }
}

/// The `tls` table of sources that can add client certificate metadata to events.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TlsServerConfig {
    /// The event field for the client certificate's metadata.
    pub client_metadata_key: Option<String>,
    /// See [`TlsConfig::enabled`].
    pub enabled: Option<bool>,
    /// See [`TlsConfig::verify_certificate`].
    pub verify_certificate: Option<bool>,
    /// See [`TlsConfig::verify_hostname`].
    pub verify_hostname: Option<bool>,
    /// See [`TlsConfig::alpn_protocols`].
    pub alpn_protocols: Option<Vec<String>>,
    /// See [`TlsConfig::ca_file`].
    #[serde(alias = "ca_path")]
    pub ca_file: Option<PathBuf>,
    /// See [`TlsConfig::crt_file`].
    #[serde(alias = "crt_path")]
    pub crt_file: Option<PathBuf>,
    /// See [`TlsConfig::key_file`].
    #[serde(alias = "key_path")]
    pub key_file: Option<PathBuf>,
    /// See [`TlsConfig::key_pass`].
    pub key_pass: Option<String>,
    /// See [`TlsConfig::server_name`].
    pub server_name: Option<String>,
}

impl TlsServerConfig {
    /// Returns the options without `client_metadata_key`.
    pub fn tls(&self) -> TlsConfig {
        TlsConfig {
            enabled: self.enabled,
            verify_certificate: self.verify_certificate,
            verify_hostname: self.verify_hostname,
            alpn_protocols: self.alpn_protocols.clone(),
            ca_file: self.ca_file.clone(),
            crt_file: self.crt_file.clone(),
            key_file: self.key_file.clone(),
            key_pass: self.key_pass.clone(),
            server_name: self.server_name.clone(),
        }
    }
}
