//! Validation of a server's chain.
//!
//! webpki finds the path, and checks its signatures and constraints. This module adds what Go's `crypto/x509` refuses
//! beyond that: above all, a root is checked like any other issuer. A server's certificate that is itself among the
//! roots, byte for byte, needs no path, but passes all other checks.

use std::{cell::Cell, iter, ptr};

use jiff::Timestamp;
use tokio_rustls::rustls::pki_types::{Der, TrustAnchor, UnixTime};
use webpki::{EndEntityCert, Error, ExtendedKeyUsageValidator, KeyPurposeIdIter, VerifiedPath};
use x509_parser::{certificate::X509Certificate, extensions::ParsedExtension, x509::X509Version};

use super::{
    der::{join, members, split},
    error::{ChainError, Fault, invalid, quoted},
    exceptions::{OriginalVerifier, RegularCopy, original, regular_constraints},
    names,
    signature::{self, PublicKey, SignatureError},
    syntax,
};

const ANY_POLICY: &[u8] = &[0x55, 0x1d, 0x20, 0];

fn parse_leniently(der: &[u8]) -> Option<X509Certificate<'_>> {
    let (rest, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    rest.is_empty().then_some(certificate)
}

/// Parses a certificate, and rejects the same irregularities as Go.
pub(super) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, ChainError> {
    let certificate = parse_leniently(der).ok_or(ChainError::Malformed)?;
    syntax::check(&certificate).map_err(|fault| invalid(&certificate, fault))?;
    Ok(certificate)
}

/// Checks that `leaf` is valid for `host`, and chains to one of `roots`.
pub(super) fn verify(
    leaf: &X509Certificate<'_>,
    intermediates: &[X509Certificate<'_>],
    roots: &[Vec<u8>],
    host: &str,
    now: UnixTime,
) -> Result<(), ChainError> {
    check_alone(leaf, now).map_err(|fault| invalid(leaf, fault))?;
    let names = names::alternative(leaf);
    // Without names it fails below, with a clearer error than webpki has for X.509 version 1.
    if !names.is_empty() && !roots.iter().any(|root| root == leaf.as_raw()) {
        let roots = Vec::from_iter(roots.iter().filter_map(|der| parse_leniently(der)));
        find_path(leaf, intermediates, &roots, now)?;
    }
    if names.iter().any(|name| names::matches_host(*name, host)) {
        return Ok(());
    }
    let (names, host) = (names::describe(&names), host.to_owned());
    Err(ChainError::WrongName { names, host })
}

/// A validator that defers to [`check_alone`], which also covers roots and accepts `anyExtendedKeyUsage`.
struct CheckedUsage;

impl ExtendedKeyUsageValidator for CheckedUsage {
    fn validate(&self, _: KeyPurposeIdIter<'_, '_>) -> Result<(), Error> {
        Ok(())
    }
}

fn find_path(
    leaf: &X509Certificate<'_>,
    intermediates: &[X509Certificate<'_>],
    roots: &[X509Certificate<'_>],
    now: UnixTime,
) -> Result<(), ChainError> {
    // The last refusal of our own. It explains why webpki found no issuer.
    let refusal = Cell::new(None);
    let passes = |result: Result<(), ChainError>| result.map_err(|error| refusal.set(Some(error))).is_ok();
    let is_usable = |issuer: &X509Certificate<'_>, is_root| {
        (names_issuer(leaf, issuer) || intermediates.iter().any(|child| names_issuer(child, issuer)))
            && passes(check_issuer(issuer, leaf, is_root, now).map_err(|fault| invalid(issuer, fault)))
    };
    let mut copies = vec![RegularCopy::new(leaf, true)];
    let usable = intermediates
        .iter()
        .filter(|issuer| issuer.as_raw() != leaf.as_raw() && is_usable(issuer, false));
    copies.extend(usable.map(|issuer| RegularCopy::new(issuer, false)));
    let copies = &copies[..];
    let issuers = Vec::from_iter(copies[1..].iter().map(|copy| copy.der.clone()));
    let roots = Vec::from_iter(roots.iter().filter(|root| is_usable(root, true)));
    let anchors = Vec::from_iter(roots.iter().map(|root| TrustAnchor {
        subject: join(&members(root.subject().as_raw())).into(),
        subject_public_key_info: join(&members(root.public_key().raw)).into(),
        name_constraints: Some(Der::from(regular_constraints(root))).filter(|lists| !lists.is_empty()),
    }));
    let verifiers = Vec::from_iter(signature::algorithms().map(|algorithm| OriginalVerifier { algorithm, copies }));
    let verifiers = Vec::from_iter(verifiers.iter().map(|verifier| verifier as _));
    let accept = |path: &VerifiedPath<'_>| {
        let middle = (path.intermediate_certificates()).map(|copy| original(copies, members(&copy.der()).first()));
        let root = anchors.iter().position(|anchor| ptr::eq(anchor, path.anchor()));
        let path = iter::once(Some(leaf)).chain(middle).chain([root.map(|at| roots[at])]);
        let is_valid = Option::<Vec<_>>::from_iter(path).is_some_and(|path| passes(check_path(&path)));
        is_valid.then_some(()).ok_or(Error::UnknownIssuer)
    };
    let result = EndEntityCert::try_from(&copies[0].der).and_then(|start| {
        let path = start.verify_for_usage(&verifiers, &anchors, &issuers, now, CheckedUsage, None, Some(&accept));
        path.map(drop)
    });
    result.map_err(|error| match refusal.take() {
        Some(refusal) if error == Error::UnknownIssuer => refusal,
        _ => explain(error, leaf, intermediates),
    })
}

fn names_issuer(child: &X509Certificate<'_>, issuer: &X509Certificate<'_>) -> bool {
    child.issuer().as_raw() == issuer.subject().as_raw()
}

fn explain(error: Error, leaf: &X509Certificate<'_>, intermediates: &[X509Certificate<'_>]) -> ChainError {
    let fault = match error {
        Error::UnknownIssuer => {
            let chain = iter::successors(Some(leaf), |child| {
                intermediates.iter().find(|it| names_issuer(child, it))
            });
            let top = chain.take(intermediates.len() + 1).last().unwrap_or(leaf);
            return ChainError::UnknownIssuer(quoted(&top.issuer().to_string()));
        }
        Error::InvalidSignatureForPublicKey | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            Fault::Signature(SignatureError::Mismatch)
        }
        Error::UnsupportedSignatureAlgorithmContext(_) => Fault::Signature(SignatureError::UnsupportedAlgorithm),
        Error::NameConstraintViolation => Fault::NamesNotPermitted(names::describe(&names::alternative(leaf))),
        Error::PathLenConstraintViolated => Fault::PathTooLong,
        Error::MalformedDnsIdentifier => Fault::Chain("a malformed DNS name below a name constraint".to_owned()),
        Error::MaximumPathDepthExceeded => Fault::Chain("more than 6 intermediate CAs".to_owned()),
        other => Fault::Chain(format!("a malformed or unsupported certificate ({other})")),
    };
    invalid(leaf, fault)
}

/// Applies the rules that hold at any position in a chain.
fn check_alone(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), Fault> {
    let (validity, now) = (certificate.validity(), now.as_secs().cast_signed());
    let (start, end) = (validity.not_before.timestamp(), validity.not_after.timestamp());
    let time = |seconds| Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX);
    if now < start {
        return Err(Fault::NotYetValid(time(start)));
    }
    if now > end {
        return Err(Fault::Expired(time(end)));
    }
    for extension in certificate.extensions() {
        let is_supported = match extension.parsed_extension() {
            ParsedExtension::ExtendedKeyUsage(usage) if !usage.any && !usage.server_auth => {
                return Err(Fault::WrongUsage);
            }
            ParsedExtension::BasicConstraints(_)
            | ParsedExtension::KeyUsage(_)
            | ParsedExtension::ExtendedKeyUsage(_)
            | ParsedExtension::CRLDistributionPoints(_)
            | ParsedExtension::CertificatePolicies(_)
            | ParsedExtension::InhibitAnyPolicy(_) => true,
            ParsedExtension::SubjectAlternativeName(_) => {
                !extension.critical || names::alternative(certificate).into_iter().any(names::is_known)
            }
            ParsedExtension::NameConstraints(_) => {
                let mut bases = names::constraints(certificate).into_iter().flat_map(names::bases);
                !extension.critical || bases.all(names::is_known)
            }
            ParsedExtension::PolicyMappings(_) => {
                let mut policies = members(extension.value).into_iter().flat_map(|(_, pair)| split(pair));
                !extension.critical && policies.all(|(_, id)| id != ANY_POLICY)
            }
            ParsedExtension::PolicyConstraints(constraints) => constraints.require_explicit_policy.is_none(),
            // A malformed standard extension (2.5.29.*) may hide a constraint.
            ParsedExtension::ParseError { .. } if extension.oid.as_bytes().starts_with(&[0x55, 0x1d]) => false,
            _ => !extension.critical,
        };
        if !is_supported {
            return Err(Fault::UnsupportedExtension(extension.oid.to_id_string()));
        }
    }
    Ok(())
}

fn check_issuer(
    issuer: &X509Certificate<'_>,
    leaf: &X509Certificate<'_>,
    is_root: bool,
    now: UnixTime,
) -> Result<(), Fault> {
    syntax::check(issuer)?;
    // Go takes these for one certificate, which cannot be its own issuer.
    if issuer.subject().as_raw() == leaf.subject().as_raw()
        && issuer.public_key().raw == leaf.public_key().raw
        && names::alternative(issuer) == names::alternative(leaf)
    {
        return Err(Fault::Reissued);
    }
    check_alone(issuer, now)?;
    // Versions 1 and 2 have no extensions with which to declare a CA.
    let is_ca = issuer.is_ca() || is_root && issuer.version() != X509Version::V3;
    let usage = issuer.key_usage().ok().flatten();
    if !is_ca || usage.is_some_and(|usage| usage.value.flags != 0 && !usage.value.key_cert_sign()) {
        return Err(Fault::NotCa);
    }
    let key = PublicKey::from_spki(issuer.public_key().raw).filter(PublicKey::is_supported);
    key.map(drop).ok_or(Fault::Signature(SignatureError::UnsupportedKey))
}

/// Checks a path that webpki accepts, which runs from the server's certificate to a root.
fn check_path(path: &[&X509Certificate<'_>]) -> Result<(), ChainError> {
    for (index, issuer) in path.iter().enumerate().skip(1) {
        let basic = issuer.basic_constraints().ok().flatten();
        let limit = basic.and_then(|basic| basic.value.path_len_constraint);
        if limit.is_some_and(|limit| index - 1 > limit as usize) {
            return Err(invalid(path[0], Fault::PathTooLong));
        }
        let lists = names::constraints(issuer);
        let mut below = path[..index].iter().flat_map(|child| names::alternative(child));
        if let Some(name) = below.find(|name| lists.iter().any(|list| names::is_refused(*name, *list))) {
            return Err(invalid(issuer, Fault::NameNotPermitted(names::describe(&[name]))));
        }
    }
    Ok(())
}
