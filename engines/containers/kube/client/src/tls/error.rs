//! The reasons to refuse a server.

use jiff::Timestamp;
use x509_parser::certificate::X509Certificate;

use super::signature::SignatureError;

/// A reason to refuse a server. Each message has the word "certificate", by which `Error` classifies it.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ChainError {
    #[error("the server sent a malformed certificate")]
    Malformed,
    #[error("the server's certificate is valid for {names}, not {host}")]
    WrongName { names: String, host: String },
    #[error("the certificate's issuer {0} is not a trusted CA")]
    UnknownIssuer(String),
    #[error("certificate {subject} {fault}")]
    Invalid { subject: String, fault: Fault },
    #[error("cannot verify that the server holds its certificate's key: {0}")]
    Handshake(SignatureError),
}

/// A defect of one certificate in a chain.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Fault {
    #[error("expired at {0}")]
    Expired(Timestamp),
    #[error("is not valid before {0}")]
    NotYetValid(Timestamp),
    #[error("has the unsupported extension {0}")]
    UnsupportedExtension(String),
    #[error("is not for server authentication")]
    WrongUsage,
    #[error("is not a CA")]
    NotCa,
    #[error("has a CA that permits fewer intermediate CAs")]
    PathTooLong,
    #[error("may not vouch for the name {0}")]
    NameNotPermitted(String),
    #[error("has a CA whose name constraints may not vouch for all of {0}")]
    NamesNotPermitted(String),
    #[error("cannot be verified: {0}")]
    Signature(SignatureError),
    #[error("is malformed: invalid {0}")]
    Malformed(String),
    #[error("was reissued: the server's copy differs from the trusted one")]
    Reissued,
    #[error("has a chain with {0}")]
    Chain(String),
}

pub(super) fn invalid(certificate: &X509Certificate<'_>, fault: Fault) -> ChainError {
    let subject = quoted(&certificate.subject().to_string());
    ChainError::Invalid { subject, fault }
}

pub(super) fn quoted(text: &str) -> String {
    format!("`{}`", text.escape_debug())
}
