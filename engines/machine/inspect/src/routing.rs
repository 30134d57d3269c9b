//! Reads routes, links, addresses, neighbours and qdiscs of this thread's network namespace. It sends no packet.

use std::{net::IpAddr, ops::ControlFlow, time::Duration};

use ipnet::IpNet;
use qd_os::netlink::{NetlinkSocket, RequestError, attribute, u16_at, u32_at};
use rustix::io::Errno;

/// A router may have a million routes, of which a diagnosis needs the first few.
const MAX_MESSAGES: usize = 20_000;

/// A network interface.
#[derive(Debug, Clone, Default)]
pub struct Link {
    /// The kernel's index of it.
    pub index: u32,
    /// Its name, such as `eth0`.
    pub name: String,
    /// Whether it is up and has a carrier.
    pub is_running: bool,
    /// Whether it is a bridge.
    pub is_bridge: bool,
    /// The size of its largest packet in bytes.
    pub mtu: u32,
    /// Whether it has been set up, with or without a carrier.
    pub is_up: bool,
    /// Whether it is a tun or tap device.
    pub is_tap: bool,
    /// The index of the bridge or bond of which it is a port.
    pub master: Option<u32>,
}

/// The way that a packet to one address takes.
#[derive(Debug, Clone, Default)]
pub struct Route {
    /// Whether the address is in this namespace.
    pub is_local: bool,
    /// The outgoing interface.
    pub link: Link,
    /// The source address that the packet gets.
    pub source: Option<IpAddr>,
    /// The next router, unless the address is on the link.
    pub gateway: Option<IpAddr>,
}

/// A queueing discipline that delays or limits traffic.
#[derive(Debug, Clone, Default)]
pub struct Qdisc {
    /// `netem`, `tbf` or `htb`.
    pub kind: String,
    /// The delay that it adds to each packet.
    pub delay: Duration,
    /// The share of the packets that it drops on purpose.
    pub loss_percent: f64,
    /// The limit in bytes per second, or 0 if none is known.
    pub rate: u32,
    /// How often a packet exceeded the limit.
    pub overlimits: u32,
    /// The queued bytes.
    pub backlog: u32,
}

/// Parses an address of 4 or 16 bytes in network order.
#[must_use]
pub fn ip_from_bytes(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

fn string(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim_end_matches('\0').to_owned()
}

/// Returns the payloads of the response. Only the kernel's verdict on the request has an error other than `EIO`.
fn request(kind: u16, flags: i32, payload: &[u8]) -> Result<Vec<Vec<u8>>, Errno> {
    let mut socket = NetlinkSocket::open(None).or(Err(Errno::IO))?;
    let mut payloads = Vec::new();
    let result = socket.request(kind, flags, payload, &mut |payload| {
        payloads.push(payload.to_vec());
        if payloads.len() < MAX_MESSAGES {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    });
    match result {
        Ok(()) => Ok(payloads),
        Err(RequestError::Refused(error)) => Err(error),
        Err(RequestError::Transport(_)) => Err(Errno::IO),
    }
}

fn dump(kind: u16, header_length: usize) -> impl Iterator<Item = Vec<u8>> {
    request(kind, libc::NLM_F_DUMP, &vec![0; header_length])
        .into_iter()
        .flatten()
}

/// Returns the interface with an index.
pub fn link(index: u32) -> Option<Link> {
    let header = [0, index, 0, 0].map(u32::to_ne_bytes).concat();
    let message = request(libc::RTM_GETLINK, libc::NLM_F_ACK, &header).ok()?.pop()?;
    parse_link(&message)
}

/// Returns all interfaces, or none if they cannot be read.
pub fn links() -> Vec<Link> {
    let messages = dump(libc::RTM_GETLINK, 16);
    messages.filter_map(|message| parse_link(&message)).collect()
}

fn parse_link(message: &[u8]) -> Option<Link> {
    let field = |kind| attribute(message, 16, kind);
    let kind = field(libc::IFLA_LINKINFO).and_then(|info| attribute(info, 0, libc::IFLA_INFO_KIND));
    let kind = kind.map(string).unwrap_or_default();
    let flags = u32_at(message, 8)?;
    Some(Link {
        index: u32_at(message, 4)?,
        name: string(field(libc::IFLA_IFNAME)?),
        is_running: flags & libc::IFF_RUNNING as u32 != 0,
        is_bridge: kind == "bridge",
        mtu: u32_at(field(libc::IFLA_MTU)?, 0)?,
        is_up: flags & libc::IFF_UP as u32 != 0,
        is_tap: kind == "tun",
        master: field(libc::IFLA_MASTER).and_then(|index| u32_at(index, 0)),
    })
}

/// Looks a route up, as `ip route get` does. Any error but `EIO` is the kernel's verdict on the address.
pub fn route(to: IpAddr) -> Result<Route, Errno> {
    let (family, octets) = match to {
        IpAddr::V4(ip) => (libc::AF_INET, ip.octets().to_vec()),
        IpAddr::V6(ip) => (libc::AF_INET6, ip.octets().to_vec()),
    };
    let tag = [4 + octets.len() as u16, libc::RTA_DST].map(u16::to_ne_bytes).concat();
    let payload = [&[family as u8, 8 * octets.len() as u8][..], &[0; 10], &tag, &octets].concat();
    let message = request(libc::RTM_GETROUTE, libc::NLM_F_ACK, &payload)?
        .pop()
        .ok_or(Errno::IO)?;
    let field = |kind| attribute(&message, 12, kind);
    Ok(Route {
        is_local: message.get(7) == Some(&libc::RTN_LOCAL),
        link: field(libc::RTA_OIF)
            .and_then(|index| link(u32_at(index, 0)?))
            .ok_or(Errno::IO)?,
        source: field(libc::RTA_PREFSRC).and_then(ip_from_bytes),
        gateway: field(libc::RTA_GATEWAY).and_then(ip_from_bytes),
    })
}

/// Returns the link of the IPv4 default route.
pub fn uplink() -> Option<Link> {
    let mut defaults = dump(libc::RTM_GETROUTE, 12)
        .filter(|message| message.starts_with(&[libc::AF_INET as u8, 0, 0, 0, libc::RT_TABLE_MAIN]));
    defaults.find_map(|message| link(u32_at(attribute(&message, 12, libc::RTA_OIF)?, 0)?))
}

/// Returns the addresses of global scope, each with the index of its link.
pub fn addresses() -> Vec<(IpNet, u32)> {
    let parse = |message: Vec<u8>| {
        let ip = attribute(&message, 8, libc::IFA_LOCAL).or_else(|| attribute(&message, 8, libc::IFA_ADDRESS))?;
        Some((
            IpNet::new(ip_from_bytes(ip)?, *message.get(1)?).ok()?,
            u32_at(&message, 4)?,
        ))
    };
    dump(libc::RTM_GETADDR, 8)
        .filter(|message| message.get(3) == Some(&libc::RT_SCOPE_UNIVERSE))
        .filter_map(parse)
        .collect()
}

/// Returns the `NUD_` state of a neighbour.
pub fn neighbour_state(ip: IpAddr, link: &Link) -> Option<u16> {
    let mut on_link = dump(libc::RTM_GETNEIGH, 12).filter(|message| u32_at(message, 4) == Some(link.index));
    u16_at(
        &on_link.find(|message| attribute(message, 12, libc::NDA_DST).and_then(ip_from_bytes) == Some(ip))?,
        8,
    )
}

/// Returns the queueing disciplines of an interface that delay or limit traffic.
pub fn qdiscs(link: &Link) -> Vec<Qdisc> {
    dump(libc::RTM_GETQDISC, 20)
        .filter(|message| u32_at(message, 4) == Some(link.index))
        .filter_map(|message| parse_qdisc(&message))
        .collect()
}

/// The offsets are those of `tc_stats`, `tc_netem_qopt` and `tc_tbf_qopt` in `linux/pkt_sched.h`.
fn parse_qdisc(message: &[u8]) -> Option<Qdisc> {
    const NANOS_PER_TICK: u64 = 64;
    const TCA_TBF_PARMS: u16 = 1;
    const TCA_NETEM_RATE: u16 = 6;
    let (options, statistics) = (
        attribute(message, 20, libc::TCA_OPTIONS)?,
        attribute(message, 20, libc::TCA_STATS)?,
    );
    let mut qdisc = Qdisc {
        kind: string(attribute(message, 20, libc::TCA_KIND)?),
        overlimits: u32_at(statistics, 16)?,
        backlog: u32_at(statistics, 32)?,
        ..Qdisc::default()
    };
    match qdisc.kind.as_str() {
        "netem" => {
            qdisc.delay = Duration::from_nanos(u64::from(u32_at(options, 0)?) * NANOS_PER_TICK);
            qdisc.loss_percent = f64::from(u32_at(options, 8)?) / f64::from(u32::MAX) * 100.0;
            qdisc.rate = attribute(options, 24, TCA_NETEM_RATE)
                .and_then(|rate| u32_at(rate, 0))
                .unwrap_or(0);
        }
        "tbf" => qdisc.rate = u32_at(attribute(options, 0, TCA_TBF_PARMS)?, 8)?,
        "htb" => {}
        _ => return None,
    }
    Some(qdisc)
}
