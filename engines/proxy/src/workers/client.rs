//! The request headers that Cloudflare vouches for. Workers trust them, so a client must not be able to set them.

use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use qd_proxy_wire::{Fields, KnownHeader, fields::elements};
use qd_worker_model::Headers;

use crate::plan::Network;

const CONNECTING_IP: &str = "cf-connecting-ip";
/// Name prefixes that only a trusted proxy may send.
const RESERVED: [&str; 3] = ["cf-", "true-client-ip", "x-real-ip"];
/// The exceptions: credentials that a client presents, and that the Worker has to verify.
const CREDENTIALS: [&str; 3] = ["cf-access-client-", "cf-aig-", "cf-turnstile-"];
/// Name prefixes that nobody may send. `MF-*` are the internal headers of `wrangler dev`.
const REMOVED: [&str; 2] = ["cf-connecting-", "mf-"];

fn has_prefix(name: &[u8], prefixes: &[&str]) -> bool {
    let start = |prefix: &str| name.get(..prefix.len()).unwrap_or_default();
    prefixes.iter().any(|p| start(p).eq_ignore_ascii_case(p.as_bytes()))
}

/// Removes the reserved headers, and sets `CF-Connecting-IP` if there is a `peer`. `fields` is the original request.
pub(super) fn identify(headers: &mut Headers, fields: &Fields, peer: Option<IpAddr>, trusted: &[Network]) {
    let is_trusted = |address: IpAddr| trusted.iter().any(|network| network.contains(address));
    let is_proxy = peer.is_some_and(is_trusted);
    headers.retain(|(name, _)| {
        !has_prefix(name, &REMOVED) && (is_proxy || !has_prefix(name, &RESERVED) || has_prefix(name, &CREDENTIALS))
    });
    let Some(mut client) = peer else { return };
    if is_proxy {
        // Each trusted proxy appended its own peer. Entries before the first untrusted one are that client's claims.
        let mut chain = Vec::from_iter(fields.all(KnownHeader::XForwardedFor).flat_map(elements));
        while is_trusted(client)
            && let Some(address) = chain.pop().and_then(parse_address)
        {
            client = address;
        }
    }
    headers.push((Bytes::from_static(CONNECTING_IP.as_bytes()), address_text(client)));
}

/// Returns an address as text. For IPv4 this avoids `Display`, which takes 1 % of a small request's instructions.
fn address_text(address: IpAddr) -> Bytes {
    let IpAddr::V4(address) = address.to_canonical() else {
        return address.to_string().into();
    };
    let mut text = Vec::with_capacity("255.255.255.255.".len());
    for octet in address.octets() {
        text.extend_from_slice(itoa::Buffer::new().format(octet).as_bytes());
        text.push(b'.');
    }
    text.pop();
    text.into()
}

/// Parses an entry of `X-Forwarded-For`. Some load balancers add the port.
fn parse_address(entry: &[u8]) -> Option<IpAddr> {
    let entry = str::from_utf8(entry).ok()?;
    let with_port = || entry.parse().ok().map(|address: SocketAddr| address.ip());
    entry.parse().ok().or_else(with_port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_their_usual_text() {
        for text in ["0.0.0.0", "192.0.2.17", "255.255.255.255", "2001:db8::1"] {
            assert_eq!(address_text(text.parse().unwrap()), text);
        }
        assert_eq!(address_text("::ffff:192.0.2.1".parse().unwrap()), "192.0.2.1");
    }
}
