//! Certificates of private CAs that Go accepts and webpki has no setting for.
//!
//! webpki receives a copy without the irregular part, so all its other checks still run. The signature is verified on
//! the original. The copy of an ordinary certificate is identical to it.

use tokio_rustls::rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm, alg_id,
};
use x509_parser::{certificate::X509Certificate, extensions::ParsedExtension};

use super::{der::*, names, signature::SCHEMES};

#[derive(Debug)]
pub(super) struct RegularCopy<'a> {
    pub(super) der: CertificateDer<'static>,
    original: &'a X509Certificate<'a>,
}

impl<'a> RegularCopy<'a> {
    /// Copies a certificate whose syntax, dates and extensions were checked.
    pub(super) fn new(original: &'a X509Certificate<'a>, is_leaf: bool) -> Self {
        let body = members(original.tbs_certificate.as_ref()).into_iter().enumerate();
        let body = Vec::from_iter(body.flat_map(|(index, (tag, contents))| match (index, tag) {
            (2, _) => encode(tag, &regular_algorithm(contents)),
            // A Go program that sets no start date writes the year 1.
            (4, _)
                if original.validity().not_before.timestamp() < 0
                    && let [_, end] = split(contents)[..] =>
            {
                encode(tag, &join(&[(UTC_TIME, b"700101000000Z"), end]))
            }
            // Unique identifiers are obsolete, and restrict nothing.
            (_, 0x81 | 0x82) => Vec::new(),
            (_, EXTENSIONS) => encode(tag, &regular_extensions(original, contents, is_leaf)),
            _ => encode(tag, contents),
        }));
        let parts = match members(original.as_raw())[..] {
            [_, (tag, id), signature] => join(&[(SEQUENCE, &body), (tag, &regular_algorithm(id)), signature]),
            _ => Vec::new(),
        };
        let der = encode(SEQUENCE, &parts).into();
        RegularCopy { der, original }
    }
}

fn regular_extensions(certificate: &X509Certificate<'_>, list: &[u8], is_leaf: bool) -> Vec<u8> {
    use ParsedExtension::*;
    let all = members(list).into_iter().zip(certificate.extensions());
    let kept = all.flat_map(|(element, extension)| match extension.parsed_extension() {
        // `openssl req -x509` marks every certificate as a CA by default.
        BasicConstraints(basic) if is_leaf && basic.ca => Vec::new(),
        // Corporate CAs mark these as critical. They have no effect unless a policy is required, which is refused.
        CertificatePolicies(_) | InhibitAnyPolicy(_) | PolicyConstraints(_) if extension.critical => Vec::new(),
        NameConstraints(_) if !extension.critical => {
            let value = encode(SEQUENCE, &regular_constraints(certificate));
            encode(SEQUENCE, &join(&[(OID, extension.oid.as_bytes()), (OCTETS, &value)]))
        }
        _ => join(&[element]),
    });
    encode(SEQUENCE, &Vec::from_iter(kept))
}

/// Returns the name constraints that Go evaluates. Corporate CAs add some on directory names, which fail every chain
/// in webpki. The caller refuses those if they are critical.
pub(super) fn regular_constraints(certificate: &X509Certificate<'_>) -> Vec<u8> {
    Vec::from_iter(names::constraints(certificate).into_iter().flat_map(|list| {
        let known = names::bases(list).filter(|base| names::is_known(*base));
        let trees = known.flat_map(|base| encode(SEQUENCE, &join(&[base])));
        encode(list.0, &Vec::from_iter(trees))
    }))
}

/// Returns webpki's spelling of a signature algorithm. Some CAs add a NULL to ECDSA, or omit those of RSA-PSS.
fn regular_algorithm(id: &[u8]) -> Vec<u8> {
    fn without_nulls(bytes: &[u8]) -> Vec<u8> {
        Vec::from_iter(split(bytes).into_iter().flat_map(|(tag, contents)| match tag {
            NULL => Vec::new(),
            SEQUENCE.. => encode(tag, &without_nulls(contents)),
            _ => encode(tag, contents),
        }))
    }
    let mut known = SCHEMES.iter().map(|it| it.1).filter(|known| *known != alg_id::ED25519);
    let known = known.find(|known| id.strip_suffix(&[NULL, 0]) == Some(&known[..]) || id == without_nulls(known));
    known.as_deref().unwrap_or(id).to_vec()
}

/// Returns the original of the first copy with this signed part.
///
/// Several certificates can have the same copy. The server's own must therefore be first, and every check of a path
/// must use this function, so that it sees the certificate whose signature was verified.
pub(super) fn original<'a>(copies: &[RegularCopy<'a>], body: Option<&Element<'_>>) -> Option<&'a X509Certificate<'a>> {
    Some(copies.iter().find(|copy| members(&copy.der).first() == body)?.original)
}

/// A signature algorithm that is called with a copy and verifies its original.
#[derive(Debug)]
pub(super) struct OriginalVerifier<'a> {
    pub(super) algorithm: &'a dyn SignatureVerificationAlgorithm,
    pub(super) copies: &'a [RegularCopy<'a>],
}

impl SignatureVerificationAlgorithm for OriginalVerifier<'_> {
    fn verify_signature(&self, key: &[u8], body: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let original = original(self.copies, split(body).first()).ok_or(InvalidSignature)?;
        (self.algorithm).verify_signature(key, original.tbs_certificate.as_ref(), signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
