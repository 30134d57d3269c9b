//! The TLS settings of a login, and the rustls configuration that follows from them.

use std::{
    fmt::Display,
    path::{Path, PathBuf},
    sync::Arc,
};

use qd_tls::ServerVerifier;
use tokio_rustls::rustls::{
    self, CertificateError, ClientConfig, DigitallySignedStruct, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};

use super::{Login, is_mysql, socket::Peer};
use crate::{DatabaseError, Result};

/// The demands on a connection, from the weakest to the strictest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TlsMode {
    Disable,
    /// TLS if the server offers it.
    Prefer,
    Require,
    /// TLS with a certificate from a trusted CA, for any name.
    VerifyCa,
    VerifyFull,
}

impl TlsMode {
    /// Parses a mode in the spelling of either client.
    pub(super) fn parse(text: &str) -> Option<Self> {
        Some(match text.to_ascii_lowercase().replace('_', "-").as_str() {
            "disable" | "disabled" => Self::Disable,
            "allow" | "prefer" | "preferred" => Self::Prefer,
            "require" | "required" => Self::Require,
            "verify-ca" => Self::VerifyCa,
            "verify-full" | "verify-identity" => Self::VerifyFull,
            _ => return None,
        })
    }

    /// Returns the value of libpq's `sslmode`.
    pub(super) fn as_postgres(self) -> &'static str {
        match self {
            Self::Disable => "disable",
            Self::Prefer => "prefer",
            Self::Require => "require",
            Self::VerifyCa => "verify-ca",
            Self::VerifyFull => "verify-full",
        }
    }

    /// Returns the value of MySQL's `ssl-mode`.
    pub(super) fn as_mysql(self) -> &'static str {
        match self {
            Self::Disable => "DISABLED",
            Self::Prefer => "PREFERRED",
            Self::Require => "REQUIRED",
            Self::VerifyCa => "VERIFY_CA",
            Self::VerifyFull => "VERIFY_IDENTITY",
        }
    }
}

/// The user's TLS settings.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct TlsSettings {
    /// The mode that the user chose. Without one, it depends on whether a password would cross a network.
    pub(super) mode: Option<TlsMode>,
    /// Whether the user asked for TLS without choosing a mode, as `ssl=true` does.
    pub(super) is_required: bool,
    /// The trusted CAs (default: the system's). With this file, the chain is verified in every mode.
    pub(super) ca: Option<PathBuf>,
    pub(super) certificate: Option<PathBuf>,
    /// The certificate's key (default: in the certificate's file).
    pub(super) key: Option<PathBuf>,
}

impl TlsSettings {
    pub(super) fn has_files(&self) -> bool {
        self.ca.is_some() || self.certificate.is_some()
    }

    pub(super) fn client_config(&self, mode: TlsMode) -> Result<ClientConfig> {
        let trusted = match &self.ca {
            Some(path) => Some(qd_tls::read_certificates(path).map_err(|error| unreadable(path, error))?),
            None => None,
        };
        let pinned = trusted.clone().unwrap_or_default();
        let strict = if trusted.is_some() || mode >= TlsMode::VerifyCa {
            let verifier = qd_tls::roots(trusted).and_then(qd_tls::webpki_verifier);
            Some(verifier.map_err(|error| DatabaseError::Tls(format!("cannot load the trusted CAs: {error}")))?)
        } else {
            None
        };
        let standard = ServerVerifier {
            strict,
            any_name: mode < TlsMode::VerifyFull,
            name: None,
        };
        let builder = qd_tls::client_builder()
            .map_err(|error| DatabaseError::Tls(format!("cannot set up TLS: {error}")))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(PinningVerifier { standard, pinned }));
        let Some(certificate) = &self.certificate else {
            return Ok(builder.with_no_client_auth());
        };
        let key_path = self.key.as_ref().unwrap_or(certificate);
        let chain = qd_tls::read_certificates(certificate).map_err(|error| unreadable(certificate, error))?;
        let key = qd_tls::read_key(key_path).map_err(|error| unreadable(key_path, error))?;
        builder
            .with_client_auth_cert(chain, key)
            .map_err(|error| unreadable(certificate, error))
    }
}

fn unreadable(path: &Path, error: impl Display) -> DatabaseError {
    DatabaseError::Tls(format!("cannot load {}: {error}", path.display()))
}

impl Login {
    /// Returns the mode for a connection. A password crosses a network only under verified TLS, unless the user has
    /// chosen a mode.
    pub(super) fn tls_mode(&self, peer: Peer, has_password: bool) -> TlsMode {
        let mode = self.tls.mode.unwrap_or(match peer {
            Peer::Network if has_password => TlsMode::VerifyFull,
            _ if self.tls.is_required => TlsMode::Require,
            _ => TlsMode::Prefer,
        });
        // PostgreSQL has no TLS on a unix socket. MySQL's client uses it there only if it is required.
        let is_possible = peer != Peer::UnixSocket || (is_mysql(self.product()) && mode >= TlsMode::Require);
        if is_possible { mode } else { TlsMode::Disable }
    }

    /// Returns the error for a server without TLS, in a mode that requires it.
    pub(super) fn tls_not_offered(&self) -> DatabaseError {
        let setting = self.spell_mode(TlsMode::Disable);
        DatabaseError::Tls(if self.tls.mode.is_some() || self.tls.is_required {
            "the server does not offer TLS, which the login's settings require".to_owned()
        } else {
            format!(
                "the server does not offer TLS, so the password was not sent; \
                to send it unencrypted, add {setting} to the URL"
            )
        })
    }

    /// Returns the error for a failed handshake, with the settings that would let it succeed.
    pub(super) fn handshake_error(&self, error: &std::io::Error) -> DatabaseError {
        let ca = if is_mysql(self.product()) {
            "ssl-ca"
        } else {
            "sslrootcert"
        };
        let advice = match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => format!(
                "; use the certificate's name, or set {ca} and {}",
                self.spell_mode(TlsMode::VerifyCa)
            ),
            Some(rustls::Error::InvalidCertificate(_)) if self.tls.ca.is_some() => format!("; check {ca}"),
            Some(rustls::Error::InvalidCertificate(_)) => format!(
                "; add {ca}=FILE to the URL, or {} to accept any certificate",
                self.spell_mode(TlsMode::Require)
            ),
            _ => String::new(),
        };
        DatabaseError::Tls(format!("TLS handshake failed: {error}{advice}"))
    }

    fn spell_mode(&self, mode: TlsMode) -> String {
        if is_mysql(self.product()) {
            format!("ssl-mode={}", mode.as_mysql())
        } else {
            format!("sslmode={}", mode.as_postgres())
        }
    }
}

/// A verifier that also accepts a server's certificate that is itself in the user's CA file.
///
/// PostgreSQL's manual creates such a certificate. It is marked as a CA, which webpki rejects for a server.
#[derive(Debug)]
struct PinningVerifier {
    standard: ServerVerifier,
    pinned: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for PinningVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> std::result::Result<ServerCertVerified, rustls::Error> {
        let is_pinned = self.pinned.iter().any(|pinned| pinned == certificate);
        match (self.standard).verify_server_cert(certificate, intermediates, name, ocsp_response, now) {
            // The period of validity is checked before the CA flag, and has errors of its own.
            Err(rustls::Error::InvalidCertificate(CertificateError::Other(_))) if is_pinned => {
                if !self.standard.any_name {
                    rustls::client::verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                }
                Ok(ServerCertVerified::assertion())
            }
            verdict => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> std::result::Result<HandshakeSignatureValid, rustls::Error> {
        self.standard.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> std::result::Result<HandshakeSignatureValid, rustls::Error> {
        self.standard.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}
