//! Finds the backends to which NAT leads a service's calls. It sends nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::Read,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use parking_lot::Mutex;
use qd_diagnosis::Endpoint;
use qd_inspect::ProcessDir;

use super::{
    firewall::{Firewall, Flow},
    origin::canonical,
    system::in_network,
    transit::{Transit, on_host},
};
use crate::scene::{Scene, Service};

/// About 20,000 connections. The kernel takes seconds to print a large table.
const MAX_CONNTRACK_BYTES: u64 = 4 << 20;

/// The rules of one address family in one network namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RulesKey {
    namespace: Option<u64>,
    is_ipv4: bool,
}

/// The rules that have been read for one path. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct NatCache(Arc<Mutex<BTreeMap<RulesKey, Arc<Firewall>>>>);

impl NatCache {
    /// Returns the rules of this thread's namespace, which is `namespace`.
    fn rules(&self, namespace: Option<u64>, ip: IpAddr) -> Arc<Firewall> {
        let key = RulesKey {
            namespace,
            is_ipv4: ip.is_ipv4(),
        };
        Arc::clone(self.0.lock().entry(key).or_insert_with(|| Arc::new(Firewall::read(ip))))
    }

    /// Returns the addresses at which a service's calls arrive, those on this machine first. Without NAT it is empty.
    pub(crate) fn backends(&self, scene: &Scene, caller: &Service, called: &Endpoint) -> Vec<Endpoint> {
        let (&Endpoint::Tcp(address, namespace), Some(main)) = (called, caller.main()) else {
            return Vec::new();
        };
        // A rule that takes connections away from a listener is a fault, which the check of that address reports.
        if !qd_root::is_root() || scene.listener(called).is_some() {
            return Vec::new();
        }
        let flow = || Flow::outgoing(canonical(address), main.info.uid);
        let found = in_network(namespace.map(|_| main.id.pid), || self.destinations(namespace, &flow()));
        let backends = found
            .into_iter()
            .flatten()
            .map(|backend| Endpoint::Tcp(backend, namespace));
        let mut backends = Vec::from_iter(backends);
        backends.sort_by_cached_key(|backend| scene.localize(backend).is_none());
        backends
    }

    fn destinations(&self, namespace: Option<u64>, flow: &Flow) -> Vec<SocketAddr> {
        let own = self.rules(namespace, flow.to.ip());
        let transit = namespace.and_then(|_| Transit::new(&own, flow, || self.rules(None, flow.to.ip())));
        let mut translations = transit.as_ref().map(Transit::translations).unwrap_or_default();
        if translations.is_empty() {
            translations = own.translations(flow);
        }
        if !translations.is_empty() {
            return translations.iter().map(|translation| translation.to).collect();
        }
        // Tracked connections outlive the rule that translated them, so they count only where the rules do not tell.
        let is_uncertain = transit
            .as_ref()
            .map_or_else(|| own.is_uncertain(flow), Transit::is_uncertain);
        let passes_host = namespace.is_none() || transit.is_some();
        let tracked = || {
            let has_virtual_servers = ProcessDir::own_thread().text("net/ip_vs").contains("\nTCP ");
            let table = (is_uncertain || has_virtual_servers).then(read_conntrack)??;
            Some(tracked_destinations(&table, flow.to))
        };
        passes_host.then(|| on_host(tracked)).flatten().unwrap_or_default()
    }
}

/// Reads the start of this thread's table of connections. Some kernels are built without the file.
fn read_conntrack() -> Option<String> {
    let file = File::open(ProcessDir::own_thread().path("net/nf_conntrack")).ok()?;
    let mut table = String::new();
    file.take(MAX_CONNTRACK_BYTES).read_to_string(&mut table).ok()?;
    Some(table)
}

/// Returns the other addresses that reply to the TCP connections for `called`.
fn tracked_destinations(table: &str, called: SocketAddr) -> Vec<SocketAddr> {
    // A line has the addresses of the original direction, and then those of the reply.
    let backend = |line: &str| {
        let value =
            |key: &str, direction: usize| line.split(key).nth(direction + 1)?.split(' ').next().map(str::to_owned);
        let address =
            |ip: Option<String>, port: Option<String>| Some(SocketAddr::new(ip?.parse().ok()?, port?.parse().ok()?));
        let original = address(value(" dst=", 0), value(" dport=", 0))?;
        let reply = address(value(" src=", 1), value(" sport=", 1))?;
        (original == called && reply != called).then_some(reply)
    };
    let tcp = table.lines().filter(|line| line.contains(" tcp "));
    Vec::from_iter(BTreeSet::from_iter(tcp.filter_map(backend)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_source_of_a_reply_is_the_backend() {
        let line = |protocol: &str, called: &str, backend: &str| {
            format!(
                "ipv4     2 {protocol}      6 110 TIME_WAIT src=10.1.0.3 dst={called} sport=40000 dport=80 \
                 src={backend} dst=10.1.0.3 sport=8000 dport=40000 [ASSURED] mark=0 use=2\n"
            )
        };
        let table = String::from_iter([
            line("tcp", "10.96.0.7", "10.1.0.4"),
            line("tcp", "10.96.0.7", "10.1.0.4"),
            line("udp", "10.96.0.7", "10.1.0.5"),
            line("tcp", "10.96.0.8", "10.1.0.6"),
        ]);
        let found = tracked_destinations(&table, "10.96.0.7:80".parse().unwrap());
        assert_eq!(found, ["10.1.0.4:8000".parse::<SocketAddr>().unwrap()]);
    }
}
