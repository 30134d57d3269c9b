//! The TLS configuration of a context.
//!
//! Clusters have private CAs, whose certificates are made to work with Go. webpki validates their chains, by the
//! rules of the public web. So that qd agrees with kubectl, [`syntax`], [`names`] and [`chain`] add what only Go
//! refuses, and [`exceptions`] has what only Go accepts.

mod chain;
mod der;
mod error;
mod exceptions;
mod names;
mod signature;
mod syntax;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use tokio_rustls::rustls::{
    self, CertificateError, ClientConfig, DigitallySignedStruct, OtherError, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::ring::sign::any_supported_type,
    pki_types::{
        CertificateDer, PrivateKeyDer, ServerName, UnixTime,
        pem::{PemObject, SectionKind},
    },
    sign::{CertifiedKey, SingleCertAndKey},
};

use self::{
    der::{BITS, INTEGER, OCTETS, SEQUENCE, encode, join, members},
    error::ChainError,
    signature::{PublicKey, SignatureError},
};

/// The certificates that a server's chain must end in.
#[derive(Debug)]
pub(crate) enum Trust {
    /// These, in DER.
    Roots(Vec<Vec<u8>>),
    /// Any: `insecure-skip-tls-verify`.
    Anything,
}

impl Trust {
    /// Trusts `roots` (default: the system's CAs). Reads files, so it may block.
    pub(crate) fn roots_or_system(roots: Option<Vec<Vec<u8>>>) -> Trust {
        let system = || rustls_native_certs::load_native_certs().certs;
        Trust::Roots(roots.unwrap_or_else(|| system().iter().map(|root| root.to_vec()).collect()))
    }
}

/// An unusable client certificate or key.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IdentityError {
    #[error("invalid client certificate: expected X.509 in PEM format")]
    Certificate,
    #[error("invalid client key: expected an unencrypted private key in PEM format")]
    Key,
    #[error("unsupported client key: expected RSA of 2048-4096 bits, ECDSA P-256 or P-384, or Ed25519")]
    UnsupportedKey,
    #[error("the client key does not match the client certificate")]
    Mismatch,
}

/// Returns the certificates in PEM text, in DER. As in Go, other and malformed blocks are skipped.
pub(crate) fn certificates(pem: &[u8]) -> Vec<Vec<u8>> {
    let all = CertificateDer::pem_slice_iter(pem).flatten();
    all.map(|der| der.to_vec()).collect()
}

/// Loads a client certificate of any X.509 version, with its chain and key. Both are PEM.
pub(crate) fn identity(chain: &[u8], key: &[u8]) -> Result<CertifiedKey, IdentityError> {
    let chain = certificates(chain);
    let leaf = chain.first().and_then(|der| chain::parse(der).ok());
    let leaf = leaf.ok_or(IdentityError::Certificate)?;
    // As in Go, the content decides the key's format, whatever its label.
    let mut blocks = <(SectionKind, Vec<u8>)>::pem_slice_iter(key).flatten();
    let key = blocks.find_map(|(kind, der)| match kind {
        SectionKind::PrivateKey | SectionKind::RsaPrivateKey | SectionKind::EcPrivateKey => {
            PrivateKeyDer::try_from(der).ok()
        }
        _ => None,
    });
    let key = key.ok_or(IdentityError::Key)?;
    let expected = PublicKey::from_spki(leaf.public_key().raw);
    let completed = || any_supported_type(&with_public_point(&key, &leaf.public_key().subject_public_key.data)?).ok();
    let key = any_supported_type(&key).ok().or_else(completed);
    let key = key.ok_or(IdentityError::UnsupportedKey)?;
    if (key.public_key()).is_some_and(|spki| PublicKey::from_spki(&spki) != expected) {
        return Err(IdentityError::Mismatch);
    }
    Ok(CertifiedKey::new(chain.iter().cloned().map(Into::into).collect(), key))
}

/// Returns an ECDSA key with its certificate's public point. Java omits that, but ring requires it and checks it.
fn with_public_point(key: &PrivateKeyDer<'_>, point: &[u8]) -> Option<PrivateKeyDer<'static>> {
    let sec1 = match key {
        PrivateKeyDer::Pkcs8(_) => members(key.secret_der()).get(2)?.1,
        _ => key.secret_der(),
    };
    let (scalar, point) = (members(sec1).get(1)?.1, encode(BITS, &[&[0], point].concat()));
    let fields = join(&[(INTEGER, &[1]), (OCTETS, scalar), (0xa1, &point)]);
    Some(PrivateKeyDer::Sec1(encode(SEQUENCE, &fields).into()))
}

pub(crate) fn client_config(trust: Trust, identity: Option<CertifiedKey>) -> Result<ClientConfig, qd_tls::SetupError> {
    let builder = qd_tls::client_builder()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(trust));
    Ok(match identity {
        Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
        None => builder.with_no_client_auth(),
    })
}

impl From<ChainError> for rustls::Error {
    fn from(error: ChainError) -> Self {
        CertificateError::Other(OtherError(Arc::new(error))).into()
    }
}

impl Trust {
    /// Checks that the server holds the key of its certificate.
    fn verify_handshake(
        &self,
        message: &[u8],
        certificate: &[u8],
        signed: &DigitallySignedStruct,
        is_tls13: bool,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let certificate = chain::parse(certificate)?;
        let key = PublicKey::from_spki(certificate.public_key().raw).ok_or(ChainError::Malformed)?;
        match (
            key.verify_handshake(signed.scheme, is_tls13, message, signed.signature()),
            self,
        ) {
            (Ok(()), _) => Ok(HandshakeSignatureValid::assertion()),
            // Go accepts these sizes and ring does not. Where any key is trusted, holding one proves nothing.
            (Err(SignatureError::UnsupportedKey), Trust::Anything) if matches!(key.rsa_bits(), Some(1024..2048)) => {
                Ok(HandshakeSignatureValid::assertion())
            }
            (Err(error), _) => Err(ChainError::Handshake(error).into()),
        }
    }
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        // As in Go, a malformed certificate is refused even if it is unused or unverified.
        let leaf = chain::parse(leaf)?;
        let intermediates = Result::<Vec<_>, _>::from_iter(intermediates.iter().map(|der| chain::parse(der)))?;
        if let Trust::Roots(roots) = self {
            chain::verify(&leaf, &intermediates, roots, &name.to_str(), now)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verify_handshake(message, certificate, signed, false)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verify_handshake(message, certificate, signed, true)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        signature::SCHEMES.iter().map(|(scheme, _)| *scheme).collect()
    }
}
