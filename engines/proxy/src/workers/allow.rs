//! The rule that keeps a Worker's `fetch` away from private addresses.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
};

use crate::{protocol::fault::Fault, state::cluster::Endpoint};

/// Returns whether an address is anything but a public unicast address.
fn is_private(ip: IpAddr) -> bool {
    let embedded = |high: u16, low: u16| Ipv4Addr::from_bits(u32::from(high) << 16 | u32::from(low)).into();
    match ip.to_canonical() {
        IpAddr::V4(ip) => matches!(
            ip.octets(),
            [0 | 10 | 127 | 224.., ..]
                | [100, 64..=127, ..]
                | [169, 254, ..]
                | [172, 16..=31, ..]
                | [192, 0, 0, _]
                | [192, 168, ..]
                | [198, 18 | 19, ..]
        ),
        IpAddr::V6(ip) => match ip.segments() {
            // NAT64 and 6to4 lead to an IPv4 address.
            [0x64, 0xff9b, 0, 0, 0, 0, high, low] | [0x2002, high, low, ..] => is_private(embedded(high, low)),
            [first, ..] => !(0x2000..0x4000).contains(&first),
        },
    }
}

/// Returns the resolved addresses that an endpoint may connect to. Only endpoints of `fetch` are restricted.
pub(crate) fn admit(endpoint: &Endpoint, host: &str, addresses: Arc<[SocketAddr]>) -> Result<Arc<[SocketAddr]>, Fault> {
    let Some(rules) = endpoint.fetch_rules.get() else {
        return Ok(addresses);
    };
    let is_allowed = |at: &SocketAddr| !is_private(at.ip()) || rules.iter().any(|rule| rule.allows(host, *at));
    let allowed: Arc<[SocketAddr]> = addresses.iter().copied().filter(is_allowed).collect();
    if allowed.is_empty() {
        return Err(Fault::Refused("the address is private"));
    }
    Ok(allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_public_unicast_addresses_are_open() {
        let private = "0.0.0.0 10.0.0.1 100.64.0.1 127.9.9.9 169.254.1.1 172.31.0.1 192.168.0.1 224.0.0.1 \
                       255.255.255.255 :: ::1 ::ffff:127.0.0.1 ::10.0.0.1 fe80::1 fd00::1 ff02::1 64:ff9b::a00:1 \
                       64:ff9b:1::1 2002:7f00:1::";
        for ip in private.split_whitespace() {
            assert!(is_private(ip.parse().unwrap()), "{ip}");
        }
        for ip in "192.0.2.1 172.32.0.1 100.128.0.1 ::ffff:192.0.2.1 2001:db8::1 64:ff9b::c000:201".split(' ') {
            assert!(!is_private(ip.parse().unwrap()), "{ip}");
        }
    }
}
