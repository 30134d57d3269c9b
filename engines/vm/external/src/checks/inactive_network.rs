//! Explains why one of libvirt's networks is not active, and whether it could start now.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr},
};

use qd_diagnosis::{Text, text};
use qd_inspect::{kernel, routing::Link, sockets::SocketFilter};
use qd_os::text::shell_quote;
use roxmltree::{Document, Node};

use super::{Machine, host::port_holder, start::Obstacle};
use crate::{
    Guest, exit, files,
    xml::{attribute, child},
};

const DNS_PORT: u16 = 53;
const DHCP_PORT: u16 = 67;
/// The usual directories of dnsmasq. NixOS keeps it elsewhere, so its own directory counts too.
const DNSMASQ_PATHS: [&str; 6] = [
    "usr/sbin/dnsmasq",
    "usr/bin/dnsmasq",
    "sbin/dnsmasq",
    "usr/local/sbin/dnsmasq",
    "usr/local/bin/dnsmasq",
    "nix/store",
];

/// The things on the host that a network needs for its start.
#[derive(Debug, Default)]
struct Definition {
    /// The bridge that libvirt creates.
    bridge: Option<String>,
    /// Each IPv4 address of that bridge, with its netmask.
    addresses: Vec<(Ipv4Addr, u32)>,
    has_dns: bool,
    has_dhcp: bool,
}

/// The state of the host that can keep a network from starting.
struct Host<'a> {
    links: &'a [Link],
    /// The text of `/proc/net/route`.
    routes: &'a str,
    has_dnsmasq: bool,
    port_holder: &'a dyn Fn(u16, IpAddr) -> Option<String>,
}

fn address(node: Node<'_, '_>) -> Option<(Ipv4Addr, u32)> {
    let from_netmask = || Some(node.attribute("netmask")?.parse::<Ipv4Addr>().ok()?.to_bits());
    let from_prefix = || u32::MAX.checked_shl(32_u32.checked_sub(node.attribute("prefix")?.parse().ok()?)?);
    Some((
        node.attribute("address")?.parse().ok()?,
        from_netmask().or_else(from_prefix)?,
    ))
}

/// Returns the interface with a route to exactly this subnet. libvirt accepts subnets that only overlap.
fn route_holder(routes: &str, subnet: Ipv4Addr, netmask: u32) -> Option<&str> {
    let bits = |hex: &str| u32::from_str_radix(hex, 16).ok().map(u32::from_be);
    routes.lines().find_map(|row| {
        let columns = Vec::from_iter(row.split_whitespace());
        let route = (bits(columns.get(1)?)?, bits(columns.get(7)?)?);
        (route == (subnet.to_bits(), netmask)).then_some(columns[0])
    })
}

impl Definition {
    fn parse(xml: &str) -> Option<Self> {
        let document = Document::parse(xml).ok()?;
        let network = document.root_element();
        // In the other modes, libvirt uses interfaces that the host already has.
        let mode = attribute(network, "forward", "mode");
        if !matches!(mode.as_deref(), None | Some("nat" | "route" | "open")) {
            return None;
        }
        let ips = || network.children().filter(|node| node.has_tag_name("ip"));
        Some(Self {
            bridge: attribute(network, "bridge", "name"),
            addresses: ips().filter_map(address).collect(),
            has_dns: ips().next().is_some() && attribute(network, "dns", "enable").as_deref() != Some("no"),
            has_dhcp: ips().any(|ip| child(ip, "dhcp").is_some()),
        })
    }

    /// Returns the first thing that would stop a start. `edit` is the command that changes the network.
    fn obstacle(&self, host: &Host<'_>, edit: &str) -> Option<Obstacle> {
        // A leftover bridge also has the subnet, so it comes first.
        if let Some(taken) = host.links.iter().find(|link| Some(&link.name) == self.bridge.as_ref()) {
            return Some(Obstacle::new(
                text!(
                    "the name of its bridge, {}, is taken by an existing interface",
                    &taken.name
                ),
                text!("give the network another bridge name with `{}`", edit),
            ));
        }
        for (gateway, netmask) in &self.addresses {
            let subnet = Ipv4Addr::from_bits(gateway.to_bits() & netmask);
            if let Some(interface) = route_holder(host.routes, subnet, *netmask) {
                let subnet = format!("{subnet}/{}", netmask.count_ones());
                return Some(Obstacle::new(
                    text!("its subnet {} is already in use on the interface {}", subnet, interface),
                    text!("give the network another subnet with `{}`", edit),
                ));
            }
        }
        if (self.has_dns || self.has_dhcp) && !host.has_dnsmasq {
            return Some(Obstacle::new(
                text!("dnsmasq, its DHCP and DNS server, is not installed"),
                text!("install dnsmasq (dnsmasq-base on Debian and Ubuntu)"),
            ));
        }
        let ports = [("DNS", DNS_PORT, self.has_dns), ("DHCP", DHCP_PORT, self.has_dhcp)];
        for (role, port, _) in ports.into_iter().filter(|(_, _, is_needed)| *is_needed) {
            let holder = self
                .addresses
                .iter()
                .find_map(|(gateway, _)| (host.port_holder)(port, (*gateway).into()));
            if let Some(holder) = holder {
                return Some(Obstacle::new(
                    text!("its {} port {} is already in use by {}", role, u32::from(port), &holder),
                    text!("make {} listen only on its own interfaces", &holder),
                ));
            }
        }
        None
    }
}

fn service_holder(port: u16, gateway: IpAddr) -> Option<String> {
    let holder = port_holder(SocketFilter::UDP, port, Some(gateway))?;
    // The dnsmasq of each other network has the DHCP port too, but only on its own bridge. /proc does not show that.
    let may_share = holder.starts_with("dnsmasq") || !rustix::process::geteuid().is_root();
    (port != DHCP_PORT || !may_share).then_some(holder)
}

fn describe(name: &str, cause: Option<Obstacle>, logged: Option<String>, lacks_autostart: bool) -> Obstacle {
    let quoted = shell_quote(name);
    let autostart = if lacks_autostart {
        text!(" and `virsh net-autostart {}`", &*quoted)
    } else {
        Text::default()
    };
    let start = text!("run `virsh net-start {}`{}", &*quoted, autostart);
    let (detail, next) = match (cause, logged) {
        (Some(cause), _) => (
            text!(", and cannot start: {}", cause.reason),
            text!("{}, {}", cause.next, start),
        ),
        (None, Some(error)) => (
            text!(", and libvirt has logged \"{}\"", error),
            text!("correct that, {}", start),
        ),
        (None, None) if lacks_autostart => (text!(", and its autostart is off"), start),
        (None, None) => (Text::default(), start),
    };
    Obstacle::new(text!("libvirt's network {} is not active{}", name, detail), next)
}

/// Describes a network that has no status file.
pub(super) fn explain(name: &str, guest: &Guest, machine: &Machine<'_>) -> Obstacle {
    let is_missing = |path: &str| matches!(fs::exists(machine.root.join(path)), Ok(false));
    let path = format!("etc/libvirt/qemu/networks/{name}.xml");
    if is_missing(&path) {
        return Obstacle::new(
            text!("libvirt's network {} is not defined", name),
            text!("define it, or choose another"),
        );
    }
    let xml = files::read(machine.root.join(&path)).unwrap_or_default();
    let definition = Definition::parse(&xml).unwrap_or_default();
    let routes = kernel::table("net/route").unwrap_or_default();
    let host = Host {
        links: machine.links(),
        routes: &routes,
        has_dnsmasq: !DNSMASQ_PATHS.into_iter().all(is_missing),
        port_holder: &service_holder,
    };
    // A directory that stands for the machine has no interfaces, routes or ports.
    let cause = if host.links.is_empty() {
        None
    } else {
        definition.obstacle(&host, &format!("virsh net-edit {}", shell_quote(name)))
    };
    let source = guest.access.daemon.zip(definition.bridge.as_deref());
    let logged = source.and_then(|(daemon, bridge)| exit::bridge_error(daemon, bridge));
    let lacks_autostart = is_missing(&format!("etc/libvirt/qemu/networks/autostart/{name}.xml"));
    describe(name, cause, logged, lacks_autostart)
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::checks::render;

    const XML: &str = "<network><bridge name='virbr0'/><ip address='10.1.2.1' prefix='24'><dhcp/></ip></network>";

    fn cause(link: &str, netmask: u32, has_dnsmasq: bool, held_port: u16) -> String {
        let routes = format!(
            "eth1\t{:08X}\t0\t1\t0\t0\t0\t{:08X}\t0",
            0x0A01_0200_u32.to_be(),
            netmask.to_be()
        );
        let links = [Link {
            name: link.to_owned(),
            ..Link::default()
        }];
        let port_holder = |port: u16, _: IpAddr| (port == held_port).then(|| "named[7]".to_owned());
        let host = Host {
            links: &links,
            routes: &routes,
            has_dnsmasq,
            port_holder: &port_holder,
        };
        let obstacle = Definition::parse(XML).unwrap().obstacle(&host, "edit");
        obstacle.map(|obstacle| render(&obstacle.reason)).unwrap_or_default()
    }

    #[test]
    fn the_obstacle_to_a_start_is_named() {
        let (same, wider) = (0xFFFF_FF00, 0xFFFF_FE00);
        assert_eq!(cause("eth1", wider, true, 0), "");
        assert_eq!(
            cause("eth1", same, true, 0),
            "its subnet 10.1.2.0/24 is already in use on the interface eth1"
        );
        assert!(cause("virbr0", same, true, 0).contains("virbr0, is taken"));
        assert!(cause("eth1", wider, false, 0).contains("not installed"));
        assert_eq!(
            cause("eth1", wider, true, 53),
            "its DNS port 53 is already in use by named[7]"
        );
        assert_eq!(
            cause("eth1", wider, true, 67),
            "its DHCP port 67 is already in use by named[7]"
        );
    }

    #[test]
    fn a_network_on_the_hosts_own_bridge_needs_nothing() {
        assert!(Definition::parse("<network><forward mode='bridge'/><bridge name='br0'/></network>").is_none());
    }

    #[test]
    fn autostart_is_advised_only_if_it_is_off() {
        let next = |lacks_autostart| render(&describe("lab", None, None, lacks_autostart).next);
        assert_eq!(next(false), "run `virsh net-start lab`");
        assert_eq!(next(true), "run `virsh net-start lab` and `virsh net-autostart lab`");
    }
}
