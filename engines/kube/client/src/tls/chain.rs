//! Validation of a server's certificate by the rules of Go's `crypto/x509`, which kubectl uses.
//!
//! Unlike on the public web, the server's certificate may be a CA, and may itself be among the roots. A root is checked
//! like any issuer: for its validity period, its right to sign, and its constraints. Constraints that are not evaluated
//! here (on policies, email addresses and URIs) fail wherever they could apply.

use std::net::IpAddr;

use jiff::Timestamp;
use tokio_rustls::rustls::pki_types::CertificateDer;
use x509_parser::{
    certificate::X509Certificate,
    extensions::{GeneralName, GeneralSubtree, NameConstraints, ParsedExtension},
    x509::X509Version,
};

use super::signature::{PublicKey, SignatureError};

/// Bounds the work that a server can cause by sending many candidate issuers.
const MAX_SIGNATURE_CHECKS: usize = 32;
const MAX_LISTED_NAMES: usize = 12;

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
    #[error("permits fewer intermediate CAs")]
    PathTooLong,
    #[error("may not vouch for the name {0}")]
    NameNotPermitted(String),
    #[error("is not verified as the issuer: {0}")]
    Signature(SignatureError),
}

fn invalid(certificate: &X509Certificate<'_>, fault: Fault) -> ChainError {
    let subject = quoted(&certificate.subject().to_string());
    ChainError::Invalid { subject, fault }
}

fn quoted(text: &str) -> String {
    format!("`{}`", text.escape_debug())
}

/// Parses a certificate, and rejects the same irregularities as Go.
pub(super) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, ChainError> {
    let Ok(([], certificate)) = x509_parser::parse_x509_certificate(der) else {
        return Err(ChainError::Malformed);
    };
    let extensions = certificate.extensions();
    let is_repeated = |index: usize| extensions[..index].iter().any(|old| old.oid == extensions[index].oid);
    let is_regular = certificate.signature == certificate.signature_algorithm
        && certificate.raw_serial().first().is_some_and(|byte| *byte < 0x80)
        && (extensions.is_empty() || certificate.version() == X509Version::V3)
        && !(0..extensions.len()).any(is_repeated);
    is_regular.then_some(certificate).ok_or(ChainError::Malformed)
}

/// Checks that `leaf` is valid for `host` at the Unix time `now`, and chains to one of `roots`.
pub(super) fn verify(
    leaf: &[u8],
    intermediates: &[CertificateDer<'_>],
    roots: &[Vec<u8>],
    host: &str,
    now: i64,
) -> Result<(), ChainError> {
    let is_root = roots.iter().any(|root| root == leaf);
    let leaf = parse(leaf)?;
    let intermediates: Vec<_> = intermediates.iter().map(|der| parse(der)).collect::<Result<_, _>>()?;
    check_alone(&leaf, now).map_err(|fault| invalid(&leaf, fault))?;
    if !is_root {
        let roots = Vec::from_iter(roots.iter().filter_map(|der| parse(der).ok()));
        let mut search = PathSearch {
            roots: &roots,
            intermediates: &intermediates,
            host,
            now,
            checks_left: MAX_SIGNATURE_CHECKS,
        };
        search.extend(&leaf, &[])?;
    }
    if names(&leaf).iter().any(|name| matches_host(name, host)) {
        return Ok(());
    }
    let listed = Vec::from_iter(names(&leaf).iter().take(MAX_LISTED_NAMES).map(name_text));
    Err(ChainError::WrongName {
        names: if listed.is_empty() {
            "no name (it lacks subject alternative names)".to_owned()
        } else {
            listed.join(", ")
        },
        host: host.to_owned(),
    })
}

/// Applies the rules that hold at any position in a chain.
fn check_alone(certificate: &X509Certificate<'_>, now: i64) -> Result<(), Fault> {
    let validity = certificate.validity();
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
            | ParsedExtension::SubjectAlternativeName(_)
            | ParsedExtension::CRLDistributionPoints(_)
            | ParsedExtension::CertificatePolicies(_)
            | ParsedExtension::InhibitAnyPolicy(_) => true,
            ParsedExtension::NameConstraints(constraints) => {
                use GeneralName::{DNSName, IPAddress, RFC822Name, URI};
                let mut all = subtrees(&constraints.permitted_subtrees).chain(subtrees(&constraints.excluded_subtrees));
                !extension.critical
                    || all.all(|name| matches!(name, DNSName(_) | IPAddress(_) | RFC822Name(_) | URI(_)))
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

/// A depth-first search for a path to a root.
struct PathSearch<'a> {
    roots: &'a [X509Certificate<'a>],
    intermediates: &'a [X509Certificate<'a>],
    host: &'a str,
    now: i64,
    checks_left: usize,
}

impl<'a> PathSearch<'a> {
    /// Finds the issuers of `child`. `below` is the path from the server's certificate up to it, exclusive.
    fn extend(&mut self, child: &'a X509Certificate<'a>, below: &[&'a X509Certificate<'a>]) -> Result<(), ChainError> {
        let path = [below, &[child]].concat();
        let mut first_error = None;
        for (issuers, is_root) in [(self.roots, true), (self.intermediates, false)] {
            for issuer in issuers {
                let is_in_path = || path.iter().any(|used| used.as_raw() == issuer.as_raw());
                if issuer.subject().as_raw() != child.issuer().as_raw() || is_in_path() || self.checks_left == 0 {
                    continue;
                }
                self.checks_left -= 1;
                let signed = PublicKey::from_spki(issuer.public_key().raw)
                    .and_then(|key| key.verify_certificate(child.as_raw(), child.tbs_certificate.as_ref()));
                let result = signed
                    .map_err(Fault::Signature)
                    .and_then(|()| self.check_issuer(issuer, is_root, &path))
                    .map_err(|fault| invalid(issuer, fault))
                    .and_then(|()| if is_root { Ok(()) } else { self.extend(issuer, &path) });
                match result {
                    Ok(()) => return Ok(()),
                    Err(error) => first_error = first_error.or(Some(error)),
                }
            }
        }
        Err(first_error.unwrap_or_else(|| ChainError::UnknownIssuer(quoted(&child.issuer().to_string()))))
    }

    /// Checks that `issuer` may extend `path`, which starts with the server's certificate.
    fn check_issuer(
        &self,
        issuer: &X509Certificate<'_>,
        is_root: bool,
        path: &[&X509Certificate<'_>],
    ) -> Result<(), Fault> {
        check_alone(issuer, self.now)?;
        // Versions 1 and 2 have no extensions with which to declare a CA.
        if !issuer.is_ca() && (!is_root || issuer.version() == X509Version::V3) {
            return Err(Fault::NotCa);
        }
        for extension in issuer.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::KeyUsage(usage) if usage.flags != 0 && !usage.key_cert_sign() => {
                    return Err(Fault::NotCa);
                }
                ParsedExtension::BasicConstraints(basic)
                    if (basic.path_len_constraint).is_some_and(|max| path.len() - 1 > max as usize) =>
                {
                    return Err(Fault::PathTooLong);
                }
                ParsedExtension::NameConstraints(constraints) => {
                    // The host is checked too, because a wildcard may cover an excluded name.
                    let host = [GeneralName::DNSName(self.host)];
                    let host = host.iter().filter(|_| self.host.parse::<IpAddr>().is_err());
                    let mut all = path.iter().flat_map(|certificate| names(certificate)).chain(host);
                    if let Some(name) = all.find(|name| !is_permitted(name, constraints)) {
                        return Err(Fault::NameNotPermitted(name_text(name)));
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Returns the subject alternative names. As in Go, the common name never counts.
fn names<'a>(certificate: &'a X509Certificate<'_>) -> &'a [GeneralName<'a>] {
    match certificate.subject_alternative_name() {
        Ok(Some(extension)) => &extension.value.general_names,
        _ => &[],
    }
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

fn name_text(name: &GeneralName<'_>) -> String {
    match name {
        GeneralName::DNSName(text) | GeneralName::URI(text) | GeneralName::RFC822Name(text) => {
            text.escape_debug().to_string()
        }
        GeneralName::IPAddress(bytes) if let Some(address) = address(bytes) => address.to_string(),
        _ => "(another kind of name)".to_owned(),
    }
}

fn matches_host(name: &GeneralName<'_>, host: &str) -> bool {
    match (name, host.parse::<IpAddr>()) {
        (GeneralName::IPAddress(bytes), Ok(host)) => {
            address(bytes).is_some_and(|address| address.to_canonical() == host.to_canonical())
        }
        (GeneralName::DNSName(name), Err(_)) => {
            let trimmed = host.strip_suffix('.').unwrap_or(host);
            match name.strip_prefix("*.").zip(trimmed.split_once('.')) {
                Some((domain, (_, parent))) => domain.eq_ignore_ascii_case(parent),
                None => name.eq_ignore_ascii_case(trimmed) || name.eq_ignore_ascii_case(host),
            }
        }
        _ => false,
    }
}

fn subtrees<'a>(list: &'a Option<Vec<GeneralSubtree<'a>>>) -> impl Iterator<Item = &'a GeneralName<'a>> {
    list.iter().flatten().map(|subtree| &subtree.base)
}

/// Applies the constraints of the same type as `name`.
fn is_permitted(name: &GeneralName<'_>, constraints: &NameConstraints<'_>) -> bool {
    // Returns `None` for another type, and `unknown` for a type that is not evaluated.
    let is_within = |base: &GeneralName<'_>, unknown: bool| match (name, base) {
        (GeneralName::DNSName(name), GeneralName::DNSName(base)) => {
            let (name, base) = (name.trim_end_matches('.').to_lowercase(), base.to_lowercase());
            let subdomain = name.strip_suffix(&base);
            Some(
                subdomain.is_some_and(|rest| {
                    base.is_empty() || base.starts_with('.') || rest.is_empty() || rest.ends_with('.')
                }),
            )
        }
        (GeneralName::IPAddress(address), GeneralName::IPAddress(range)) => {
            let (network, mask) = range.split_at(range.len() / 2);
            let mut bytes = address.iter().zip(network).zip(mask);
            Some(range.len() == 2 * address.len() && bytes.all(|((own, network), mask)| (own ^ network) & mask == 0))
        }
        (GeneralName::RFC822Name(_), GeneralName::RFC822Name(_)) | (GeneralName::URI(_), GeneralName::URI(_)) => {
            Some(unknown)
        }
        _ => None,
    };
    let permitted = subtrees(&constraints.permitted_subtrees).filter_map(|base| is_within(base, false));
    let mut excluded = subtrees(&constraints.excluded_subtrees).filter_map(|base| is_within(base, true));
    permitted.reduce(|a, b| a || b).unwrap_or(true) && !excluded.any(|is_excluded| is_excluded)
}

#[cfg(test)]
mod tests {
    use GeneralName::{DNSName, IPAddress, URI};

    use super::*;

    #[test]
    fn a_wildcard_covers_one_label_and_never_an_address() {
        for (name, host, expected) in [
            (DNSName("API.example.test"), "api.example.test.", true),
            (DNSName("*.example.test"), "api.example.test", true),
            (DNSName("*.example.test"), "a.b.example.test", false),
            (DNSName("*.example.test"), "example.test", false),
            (DNSName("a*.example.test"), "api.example.test", false),
            (DNSName("*.0.0.1"), "127.0.0.1", false),
            (DNSName("127.0.0.1"), "127.0.0.1", false),
            (IPAddress(&[127, 0, 0, 1]), "127.0.0.1", true),
            (IPAddress(&[127, 0, 0, 1]), "localhost", false),
        ] {
            assert_eq!(matches_host(&name, host), expected, "{name} {host}");
        }
    }

    #[test]
    fn name_constraints_apply_to_names_of_their_type() {
        let list = |names: &[GeneralName<'static>]| {
            Some(Vec::from_iter(
                names.iter().cloned().map(|base| GeneralSubtree { base }),
            ))
        };
        let constraints = NameConstraints {
            permitted_subtrees: list(&[DNSName("corp.test"), DNSName(".lan"), URI("corp.test")]),
            excluded_subtrees: list(&[DNSName("hr.corp.test"), IPAddress(&[10, 0, 0, 0, 255, 0, 0, 0])]),
        };
        for (name, expected) in [
            (DNSName("corp.test"), true),
            (DNSName("API.Corp.test"), true),
            (DNSName("othercorp.test"), false),
            (DNSName("a.hr.corp.test."), false),
            (DNSName("k8s.lan"), true),
            (DNSName("lan"), false),
            (IPAddress(&[10, 1, 2, 3]), false),
            (IPAddress(&[11, 1, 2, 3]), true),
            (URI("spiffe://elsewhere.test/api"), false),
        ] {
            assert_eq!(is_permitted(&name, &constraints), expected, "{name}");
        }
    }
}
