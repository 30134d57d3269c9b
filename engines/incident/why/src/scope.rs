//! The limit on the other machines to which an investigation may send.

use std::{collections::HashSet, net::IpAddr};

use parking_lot::Mutex;

/// The hosts that the user has allowed besides this machine, and the addresses that their names have resolved to.
#[derive(Debug)]
pub(crate) struct AllowedHosts {
    names: Vec<String>,
    addresses: Mutex<HashSet<IpAddr>>,
}

impl AllowedHosts {
    /// Takes names and IP addresses.
    pub(crate) fn new(hosts: &[String]) -> Self {
        let addresses = hosts
            .iter()
            .filter_map(|host| host.trim_matches(['[', ']']).parse().ok());
        Self {
            names: hosts.to_vec(),
            addresses: Mutex::new(addresses.map(|address: IpAddr| address.to_canonical()).collect()),
        }
    }

    pub(crate) fn has_name(&self, name: &str) -> bool {
        let name = name.trim_end_matches('.');
        let is_same = |allowed: &String| allowed.trim_end_matches('.').eq_ignore_ascii_case(name);
        !name.is_empty() && self.names.iter().any(is_same)
    }

    pub(crate) fn has_address(&self, address: IpAddr) -> bool {
        self.addresses.lock().contains(&address.to_canonical())
    }

    /// Allows the addresses of a name, if that name is allowed.
    pub(crate) fn add_resolved(&self, name: &str, addresses: &[IpAddr]) {
        if self.has_name(name) {
            self.addresses.lock().extend(addresses.iter().map(IpAddr::to_canonical));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_name_and_its_addresses_are_allowed() {
        let hosts = AllowedHosts::new(&["Shop.test".to_owned(), "192.0.2.1".to_owned()]);
        let names = ["shop.test.", "shop.test.other.test", "a.shop.test", ""];
        assert_eq!(names.map(|name| hosts.has_name(name)), [true, false, false, false]);
        let addresses = [1, 2, 3].map(|last| IpAddr::from([192, 0, 2, last]));
        hosts.add_resolved("shop.test", &addresses[1..2]);
        hosts.add_resolved("other.test", &addresses[2..]);
        assert_eq!(addresses.map(|address| hosts.has_address(address)), [true, true, false]);
    }
}
