//! States the addresses of the host and of its network namespaces.

use std::{
    collections::BTreeSet,
    fs::File,
    io::Read,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
    time::Duration,
};

use qd_diagnosis::{Address, Detail, Entity, Fact};
use qd_host_model::{Sample, evidence::Network};
use qd_inspect::ProcessDir;

const READ_INTERVAL: Duration = Duration::from_secs(15);
/// A router's tables are far larger. The addresses after this many bytes stay unknown.
const MAX_TABLE_BYTES: u64 = 256 << 10;
/// The starts of the names that container and VM engines give their bridges.
const BRIDGES: [&str; 8] = [
    "docker", "podman", "cni", "nerdctl", "virbr", "lxcbr", "lxdbr", "incusbr",
];

#[derive(Default)]
pub(super) struct Addresses {
    read_at: Option<Duration>,
    own: [Address; 2],
    facts: Vec<Arc<Fact>>,
}

impl Addresses {
    pub(super) fn collect(&mut self, sample: &Sample, networks: &[Network]) -> Vec<Arc<Fact>> {
        if self
            .read_at
            .is_none_or(|time| sample.uptime.abs_diff(time) >= READ_INTERVAL)
        {
            self.own = classify(&table("fib_trie"), &table("route"), &table("if_inet6"));
            self.read_at = Some(sample.uptime);
        }
        let foreign = networks.iter().filter(|it| it.namespace.is_some());
        let foreign = foreign.map(|it| address(it.addresses.iter().copied(), it.namespace));
        let all = self.own.iter().cloned().chain(foreign).filter(|it| !it.ips.is_empty());
        let fact = |detail| {
            let known = self.facts.iter().find(|fact| fact.detail == detail).cloned();
            known.unwrap_or_else(|| Arc::new(Fact::new(Entity::default(), sample.time, detail)))
        };
        self.facts = all.map(Detail::Address).map(fact).collect();
        self.facts.clone()
    }
}

fn table(name: &str) -> String {
    let (file, mut bytes) = (File::open(ProcessDir::own().path(&format!("net/{name}"))), Vec::new());
    let _absent = file.and_then(|file| file.take(MAX_TABLE_BYTES).read_to_end(&mut bytes));
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Leaves out the addresses that every namespace or link has for itself.
fn address(ips: impl Iterator<Item = IpAddr>, namespace: Option<u64>) -> Address {
    let is_link_local = |ip: &IpAddr| match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    let ips = BTreeSet::from_iter(ips.filter(|ip| !ip.is_loopback() && !is_link_local(ip)));
    Address {
        ips: ips.into_iter().collect(),
        namespace,
        is_private: namespace.is_some(),
    }
}

/// Parses the local addresses in `net/fib_trie`.
pub(super) fn local_ipv4(trie: &str) -> impl Iterator<Item = Ipv4Addr> {
    let pairs = trie.lines().zip(trie.lines().skip(1));
    let local = pairs.filter(|(_, kind)| kind.ends_with("/32 host LOCAL"));
    local.filter_map(|(address, _)| address.rsplit(' ').next()?.parse().ok())
}

/// Parses the addresses in `net/if_inet6`, each with its interface.
pub(super) fn local_ipv6(interfaces: &str) -> impl Iterator<Item = (Ipv6Addr, &str)> {
    let lines = interfaces.lines();
    lines.filter_map(|line| {
        Some((
            u128::from_str_radix(line.get(..32)?, 16).ok()?.into(),
            line.rsplit(' ').next()?,
        ))
    })
}

fn is_bridge(name: &str) -> bool {
    // Docker names the bridge of a network after its ID.
    let is_id = |id: &str| id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    BRIDGES.iter().any(|start| name.starts_with(start)) || name.strip_prefix("br-").is_some_and(is_id)
}

/// Returns the addresses that other hosts can call, and those of bridges.
fn classify(trie: &str, routes: &str, interfaces: &str) -> [Address; 2] {
    let subnet = |line: &str| {
        let fields = Vec::from_iter(line.split_whitespace());
        let number = |index: usize| u32::from_str_radix(fields.get(index)?, 16).ok();
        number(1)
            .zip(number(7))
            .filter(|(_, mask)| *mask != 0 && is_bridge(fields[0]))
    };
    let subnets = Vec::from_iter(routes.lines().filter_map(subnet));
    let is_bridged = |ip: Ipv4Addr| {
        subnets
            .iter()
            .any(|(net, mask)| u32::from_ne_bytes(ip.octets()) & mask == *net)
    };
    let v4 = local_ipv4(trie).map(|ip| (IpAddr::from(ip), is_bridged(ip)));
    let all = Vec::from_iter(v4.chain(local_ipv6(interfaces).map(|(ip, name)| (ip.into(), is_bridge(name)))));
    [false, true].map(|is_private| {
        let mut part = address(all.iter().filter(|it| it.1 == is_private).map(|it| it.0), None);
        part.is_private = is_private;
        part
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_container_bridges_are_private() {
        let trie =
            ["10.0.0.5", "127.0.0.1", "172.18.0.1", "10.0.0.5"].map(|ip| format!(" |-- {ip}\n /32 host LOCAL\n"));
        let routes = "br0 0000000A 00000000 0001 0 0 0 00FFFFFF\nbr-3c76230ed559 000012AC 00000000 0001 0 0 0 0000FFFF";
        let interfaces =
            "fe800000000000000000000000000001 02 40 20 80 br0\nfd000000000000000000000000000001 03 40 00 80 docker0";
        let found = super::classify(&trie.concat(), routes, interfaces);
        let expected = ["false [10.0.0.5]", "true [172.18.0.1, fd00::1]"];
        assert_eq!(found.map(|it| format!("{} {:?}", it.is_private, it.ips)), expected);
    }
}
