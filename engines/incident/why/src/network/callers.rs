//! Evaluates this machine's firewall and routes for the known clients of a service. It sends nothing.

use std::{
    cell::OnceCell,
    net::{IpAddr, SocketAddr},
};

use qd_diagnosis::Coverage;
use qd_inspect::routing;
use rustix::io::Errno;

use super::{
    as_client,
    firewall::{Block, Firewall, Flow},
    outside::Ingress,
};
use crate::{investigation::Investigation, scene::Scene};

/// The addresses of this machine at which a service is called, and the rules in front of them.
#[derive(Default)]
pub(crate) struct Gate {
    addresses: Vec<SocketAddr>,
    ipv4_rules: OnceCell<Firewall>,
    ipv6_rules: OnceCell<Firewall>,
}

impl Gate {
    pub(crate) fn new(addresses: Vec<SocketAddr>) -> Self {
        Self {
            addresses,
            ..Self::default()
        }
    }

    /// Returns a ban of a client on any of the ports, or else the rule that stops it if all of them are closed to it.
    pub(crate) fn block(&self, client: IpAddr) -> Option<Block> {
        let back = match routing::route(client) {
            Err(Errno::INVAL | Errno::ACCESS | Errno::HOSTUNREACH) => return Some(blocking_route(client)),
            route => route.ok().filter(|route| !route.is_local)?,
        };
        let rules = if client.is_ipv4() {
            &self.ipv4_rules
        } else {
            &self.ipv6_rules
        };
        let firewall = rules.get_or_init(|| Firewall::read(client).with_ipsets());
        let block = |address: &SocketAddr| {
            let is_specific = !address.ip().is_unspecified() && address.is_ipv4() == client.is_ipv4();
            let ip = is_specific.then_some(address.ip()).or(back.source)?;
            let flow = Flow::incoming(SocketAddr::new(ip, address.port()), &back.link.name);
            firewall.block(&Flow {
                from: Some(client),
                ..flow
            })
        };
        let blocks = Vec::from_iter(self.addresses.iter().filter_map(block));
        let is_closed = blocks.len() == self.addresses.len();
        let ban = blocks.iter().find(|block| block.is_ban);
        ban.or(blocks.first().filter(|_| is_closed)).cloned()
    }

    /// Returns the gap if rules were needed and could not be read.
    pub(crate) fn gap(&self) -> Option<Coverage> {
        self.ipv4_rules.get().or(self.ipv6_rules.get())?.gap()
    }
}

fn blocking_route(client: IpAddr) -> Block {
    Block {
        is_ban: true,
        action: "a route discards the replies to",
        rule: "a blackhole, unreachable or prohibit route".to_owned(),
        command: format!("ip route show match {client}"),
        ..Block::default()
    }
}

pub(crate) fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_private(),
        IpAddr::V6(ip) => ip.is_unique_local(),
    }
}

/// Returns whether an address is private or on one of this machine's links, as that of a load balancer is.
pub(crate) fn is_nearby(ip: IpAddr) -> bool {
    is_private(ip) || ip.is_loopback() || routing::addresses().iter().any(|(subnet, _)| subnet.contains(&ip))
}

/// Judges the bans in front of a listener whose callers are unknown.
pub(crate) fn examine_bans(investigation: &Investigation, scene: &Scene, address: SocketAddr) {
    if let Some(ingress) = Ingress::find(address, false) {
        as_client(investigation, scene, None, None, |origin| ingress.check_bans(&origin));
    }
}
