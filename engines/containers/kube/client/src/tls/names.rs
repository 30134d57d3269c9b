//! Subject alternative names, and the rules on name constraints that Go has beyond webpki's.

use std::net::IpAddr;

use x509_parser::{
    certificate::X509Certificate,
    oid_registry::{OID_X509_EXT_NAME_CONSTRAINTS, OID_X509_EXT_SUBJECT_ALT_NAME},
};

use super::der::{Element, INVALID, members, split};

const EMAIL: u8 = 0x81;
const DNS: u8 = 0x82;
const URI: u8 = 0x86;
const IP: u8 = 0x87;
pub(super) const PERMITTED: u8 = 0xa0;
pub(super) const EXCLUDED: u8 = 0xa1;
const MAX_LISTED_NAMES: usize = 12;

/// Returns the subject alternative names. The common name never counts.
pub(super) fn alternative<'a>(certificate: &X509Certificate<'a>) -> Vec<Element<'a>> {
    let extension = certificate.get_extension_unique(&OID_X509_EXT_SUBJECT_ALT_NAME);
    extension.ok().flatten().map_or(Vec::new(), |it| members(it.value))
}

/// Returns the encoded lists of [`PERMITTED`] and [`EXCLUDED`] subtrees.
pub(super) fn constraints<'a>(certificate: &X509Certificate<'a>) -> Vec<Element<'a>> {
    let extension = certificate.get_extension_unique(&OID_X509_EXT_NAME_CONSTRAINTS);
    extension.ok().flatten().map_or(Vec::new(), |it| members(it.value))
}

/// Returns the name of each subtree in a list.
pub(super) fn bases((_, list): Element<'_>) -> impl Iterator<Item = Element<'_>> {
    split(list)
        .into_iter()
        .flat_map(|(_, tree)| split(tree).first().copied())
}

/// Returns whether Go evaluates names of this type.
pub(super) fn is_known((tag, _): Element<'_>) -> bool {
    matches!(tag, EMAIL | DNS | URI | IP)
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

pub(super) fn describe(names: &[Element<'_>]) -> String {
    if names.is_empty() {
        return "no name (it lacks subject alternative names)".to_owned();
    }
    let texts = names.iter().take(MAX_LISTED_NAMES).map(|name| match name {
        (EMAIL | DNS | URI, text) => text.escape_ascii().to_string(),
        (IP, bytes) if let Some(address) = address(bytes) => address.to_string(),
        _ => "(another kind of name)".to_owned(),
    });
    Vec::from_iter(texts).join(", ")
}

/// Matches as Go does. webpki would refuse wildcards on private top-level domains, such as `*.internal`.
pub(super) fn matches_host((tag, bytes): Element<'_>, host: &str) -> bool {
    match (tag, host.parse::<IpAddr>()) {
        (IP, Ok(host)) => address(bytes).is_some_and(|address| address.to_canonical() == host.to_canonical()),
        (DNS, Err(_)) if let Ok(name) = str::from_utf8(bytes) => {
            let trimmed = host.strip_suffix('.').unwrap_or(host);
            match name.strip_prefix("*.").zip(trimmed.split_once('.')) {
                Some((domain, (_, parent))) => domain.eq_ignore_ascii_case(parent),
                None => name.eq_ignore_ascii_case(trimmed) || name.eq_ignore_ascii_case(host),
            }
        }
        _ => false,
    }
}

fn is_domain(text: &str) -> bool {
    text.is_empty() || text.bytes().all(|byte| byte.is_ascii_graphic()) && !text.split('.').any(str::is_empty)
}

fn is_alphanumeric_or(others: &str, text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c))
}

fn is_mailbox(text: &str) -> bool {
    let (user, domain) = text.split_once('@').unwrap_or_default();
    !user.is_empty() && is_domain(user) && is_alphanumeric_or("!#$%&'*+-/=?^_`{|}~.", user) && is_domain(domain)
}

fn is_uri(text: &str) -> bool {
    let is_scheme = |scheme: &str| scheme.starts_with(char::is_alphabetic) && is_alphanumeric_or("+-.", scheme);
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    let scheme = text.split_once(':').filter(|(head, _)| !head.contains(['/', '?', '#']));
    let authority = scheme.map_or(text, |(_, rest)| rest).strip_prefix("//");
    let authority = authority.and_then(|rest| rest.split(['/', '?', '#']).next());
    let authority = authority.unwrap_or_default();
    let (user, server) = authority.rsplit_once('@').unwrap_or(("", authority));
    let with_port = server.rsplit_once(':').filter(|_| !server.ends_with(']'));
    let (host, port) = with_port.unwrap_or((server, ""));
    let ipv6 = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    !text.contains(char::is_control)
        && text.split('%').skip(1).all(is_escape)
        && scheme.is_none_or(|(scheme, _)| is_scheme(scheme))
        && is_alphanumeric_or("-._~!$&'()*+,;=:%@", user)
        && is_domain(server)
        && (is_alphanumeric_or("-._~!$&'()*+,;=", host) || matches!(ipv6.map(str::parse), Some(Ok(IpAddr::V6(_)))))
        && port.bytes().all(|byte| byte.is_ascii_digit())
}

pub(super) fn is_valid_name((tag, bytes): Element<'_>) -> bool {
    match tag {
        EMAIL | DNS => bytes.is_ascii(),
        URI => bytes.is_ascii() && str::from_utf8(bytes).is_ok_and(is_uri),
        IP => address(bytes).is_some(),
        _ => tag != INVALID,
    }
}

pub(super) fn is_valid_constraint((tag, bytes): Element<'_>) -> bool {
    let text = String::from_utf8_lossy(bytes);
    match tag {
        EMAIL if text.contains('@') => is_mailbox(&text),
        URI if text.parse::<IpAddr>().is_ok() => false,
        EMAIL | DNS | URI => text != "." && is_domain(text.strip_prefix('.').unwrap_or(&text)),
        IP => {
            let is_zero = |bit: usize| bytes[bit / 8] & (0x80 >> (bit % 8)) == 0;
            let mask = bytes.len() * 4..bytes.len() * 8;
            matches!(bytes.len(), 8 | 32) && mask.map(is_zero).is_sorted()
        }
        _ => tag != INVALID,
    }
}

/// Returns whether Go refuses `name` below a CA with this list of subtrees, even if webpki permits it.
///
/// Below any constraint, names must be well formed. An exclusion also applies to all wildcards in its parent domain.
pub(super) fn is_refused((tag, bytes): Element<'_>, list: Element<'_>) -> bool {
    let name = String::from_utf8_lossy(bytes).to_lowercase();
    let overlaps = |base: &[u8]| {
        let base = String::from_utf8_lossy(base).to_lowercase();
        let parent = base.trim_start_matches('.').trim_start_matches(|c| c != '.');
        name.starts_with('*') && name.ends_with(parent) && name.split('.').count() >= base.split('.').count()
    };
    bases(list).filter(|base| is_known(*base)).any(|base| match tag {
        EMAIL => !is_mailbox(&name),
        DNS => !is_domain(&name) || list.0 == EXCLUDED && base.0 == DNS && overlaps(base.1),
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_covers_one_label_and_never_an_address() {
        for (name, host, expected) in [
            ((DNS, "API.example.test".as_bytes()), "api.example.test.", true),
            ((DNS, "*.example.test".as_bytes()), "api.example.test", true),
            ((DNS, "*.example.test".as_bytes()), "a.b.example.test", false),
            ((DNS, "*.example.test".as_bytes()), "example.test", false),
            ((DNS, "a*.example.test".as_bytes()), "api.example.test", false),
            ((DNS, "*.0.0.1".as_bytes()), "127.0.0.1", false),
            ((DNS, "127.0.0.1".as_bytes()), "127.0.0.1", false),
            ((IP, &[127, 0, 0, 1]), "127.0.0.1", true),
            ((IP, &[127, 0, 0, 1]), "localhost", false),
        ] {
            assert_eq!(matches_host(name, host), expected, "{name:?} {host}");
        }
    }
}
