//! Access control for listeners: which local users may connect, and which `Host` a built-in HTTP service accepts.

use std::{
    net::{Ipv4Addr, Ipv6Addr},
    os::fd::AsFd,
};

/// The clients that a listener admits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Access {
    /// Only local processes with this process's effective user ID.
    Owner,
    /// Every client that can reach the address.
    #[default]
    Everyone,
}

impl Access {
    /// Returns whether an accepted TCP or unix connection may be served. An unidentified peer is not the owner.
    #[must_use]
    pub fn admits(self, connection: impl AsFd) -> bool {
        self == Self::Everyone || crate::peer::is_same_user(connection.as_fd())
    }

    /// Returns whether a service on loopback accepts a `Host` header. This is the defence against DNS rebinding.
    ///
    /// IP addresses, `localhost` and this machine's name pass. A service for everyone also accepts names without a
    /// dot, such as aliases from `/etc/hosts`, because no web site has one.
    #[must_use]
    pub fn admits_host(self, host: &[u8]) -> bool {
        let host = String::from_utf8_lossy(host).to_ascii_lowercase();
        let name = match host.rsplit_once(':') {
            Some((name, port)) if port.bytes().all(|b| b.is_ascii_digit()) => name,
            _ => &host,
        };
        if let Some(literal) = name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            return literal.parse::<Ipv6Addr>().is_ok();
        }
        name.parse::<Ipv4Addr>().is_ok()
            || name.trim_end_matches('.').rsplit('.').next() == Some("localhost")
            || (self == Self::Everyone && !name.contains('.'))
            || std::fs::read_to_string("/proc/sys/kernel/hostname")
                .is_ok_and(|own| own.trim().eq_ignore_ascii_case(name))
    }
}

/// The body of the 403 response to a request that fails [`Access::admits_host`].
pub const INVALID_HOST: &str = "invalid Host header: expected localhost or an IP address\n";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_web_sites_are_refused() {
        for access in [Access::Owner, Access::Everyone] {
            for host in [
                "127.0.0.1:80",
                "[::1]",
                "[::1]:80",
                "LocalHost",
                "localhost.:1",
                "qd.localhost",
            ] {
                assert!(access.admits_host(host.as_bytes()), "{host}");
            }
            for host in [
                "site.example",
                "localhost.example:80",
                "127.0.0.1.example",
                "[::1].example",
                "a.xlocalhost",
            ] {
                assert!(!access.admits_host(host.as_bytes()), "{host}");
            }
        }
        assert!(Access::Everyone.admits_host(b"some-alias:80"));
        assert!(!Access::Owner.admits_host(b"some-alias:80"));
    }
}
