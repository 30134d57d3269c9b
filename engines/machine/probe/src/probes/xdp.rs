//! The packet log of a network interface.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    os::fd::{AsRawFd, OwnedFd},
    time::Duration,
};

use aya::{
    programs::{ProgramError, Xdp, XdpMode, links::FdLink},
    util::KernelVersion,
};
use etherparse::{LaxNetSlice, LaxSlicedPacket, LinkSlice, TcpSlice, TransportSlice};
use qd_core::{Bytes, Record, Severity, Timestamp, Value, filter::FieldType};
use qd_probe_loader::{
    Budget, Capability, LoadError, Object, Overhead, Probe, Progress, Target, include_bytes_aligned, split_event,
};
use rustix::net::{AddressFamily, SocketFlags, SocketType, netdevice, socket_with};

use super::{Decoder, RingSource};
use crate::{EventKind, EventSource, event::field};

/// The probe's name and fields.
pub const KIND: EventKind = EventKind {
    name: "xdp",
    fields: &[
        field(
            "protocol",
            FieldType::Keyword,
            8,
            "tcp, udp, icmp, icmpv6, arp and others",
        ),
        field("from", FieldType::Keyword, 21, "the source address and port"),
        field("to", FieldType::Keyword, 21, "the destination address and port"),
        field("length", FieldType::Bytes, 8, "the size of the frame"),
        field(
            "info",
            FieldType::Text,
            30,
            "TCP flags, or the type of an ICMP or ARP message",
        ),
        field("from_port", FieldType::Number, 0, "the source port"),
        field("to_port", FieldType::Number, 0, "the destination port"),
        field("from_mac", FieldType::Keyword, 0, "the source MAC address"),
        field("to_mac", FieldType::Keyword, 0, "the destination MAC address"),
        field("ttl", FieldType::Number, 0, "the time to live, or hop limit"),
        field(
            "vlan",
            FieldType::Number,
            0,
            "the outer VLAN ID, unless the driver has removed the tag",
        ),
    ],
};

/// A network interface of this process's network namespace.
pub(crate) struct Interface {
    pub(crate) name: String,
    pub(crate) index: u32,
    socket: OwnedFd,
}

impl Interface {
    pub(crate) fn find(name: &str) -> Result<Self, LoadError> {
        let socket = socket_with(AddressFamily::UNIX, SocketType::DGRAM, SocketFlags::CLOEXEC, None)
            .map_err(|error| LoadError::failed("open a socket", &error))?;
        let index = netdevice::name_to_index(&socket, name)
            .map_err(|_| LoadError::Target(format!("network interface `{name}` not found")))?;
        let name = name.to_owned();
        Ok(Self { name, index, socket })
    }

    /// Asks the kernel, since /sys may show another network namespace.
    #[allow(unsafe_code)]
    fn has_ethernet_header(&self) -> Result<bool, LoadError> {
        // SAFETY: `ifreq` is plain data, for which all zeros are valid.
        let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
        for (to, from) in request
            .ifr_name
            .iter_mut()
            .zip(self.name.bytes().take(libc::IFNAMSIZ - 1))
        {
            *to = from as libc::c_char;
        }
        // SAFETY: this request reads and writes one `ifreq`, which outlives the call.
        if unsafe { libc::ioctl(self.socket.as_raw_fd(), libc::SIOCGIFHWADDR as _, &raw mut request) } < 0 {
            return Err(LoadError::failed(
                format!("read the link type of {}", self.name),
                &io::Error::last_os_error(),
            ));
        }
        // SAFETY: the call has set this member of the union.
        let link_type = unsafe { request.ifr_ifru.ifru_hwaddr.sa_family };
        Ok(matches!(link_type, libc::ARPHRD_ETHER | libc::ARPHRD_LOOPBACK))
    }

    /// Attaches a loaded program until the link is closed. Generic mode is used because many drivers reset the
    /// device when a native program is attached.
    pub(crate) fn attach(&self, name: &str, program: &mut Xdp) -> Result<FdLink, LoadError> {
        // Without links aya would use netlink, which replaces programs and outlives the process.
        let no_links = || LoadError::Unsupported("this kernel has no XDP links, which came with Linux 5.9".to_owned());
        if KernelVersion::current().is_ok_and(|version| version < KernelVersion::new(5, 9, 0)) {
            return Err(no_links());
        }
        let link = program
            .attach(self.index, XdpMode::Skb)
            .and_then(|id| program.take_link(id));
        let link = link.map_err(|error| match error {
            ProgramError::SyscallError(call)
                if matches!(call.io_error.raw_os_error(), Some(libc::EBUSY | libc::EEXIST)) =>
            {
                LoadError::Target(format!(
                    "cannot attach to {}: it already has an XDP program, which stays in place",
                    self.name
                ))
            }
            error => LoadError::from_program(name, error),
        })?;
        FdLink::try_from(link).map_err(|_| no_links())
    }

    /// Returns a message once the interface is gone.
    pub(crate) fn end(&self) -> Option<String> {
        let is_removed = netdevice::index_to_name(&self.socket, self.index) == Err(rustix::io::Errno::NODEV);
        is_removed.then(|| format!("interface {} was removed", self.name))
    }
}

struct XdpSource {
    source: RingSource,
    interface: Interface,
    link: Option<FdLink>,
}

/// Attaches the probe to an interface that has no XDP program.
pub fn start(interface: &str) -> Result<Box<dyn EventSource>, LoadError> {
    let interface = Interface::find(interface)?;
    let is_ethernet = interface.has_ethernet_header()?;
    let object = Object {
        bytes: include_bytes_aligned!("../../bpf/xdp.bpf.o"),
        capabilities: &[Capability::NetAdmin],
        ..Object::default()
    };
    let mut probe = Probe::load(&object, &Target::default())?;
    let program = probe.program::<Xdp>("packet")?;
    program
        .load()
        .map_err(|error| LoadError::from_program("packet", error))?;
    let link = Some(interface.attach("packet", program)?);
    let decoder: Decoder = Box::new(move |bytes, clock| {
        let ([time, length], packet) = split_event::<[u64; 2]>(bytes)?;
        Some(decode(clock.timestamp(time), length, packet, is_ethernet))
    });
    Ok(Box::new(XdpSource {
        source: RingSource::new(probe, decoder)?,
        interface,
        link,
    }))
}

impl Progress for XdpSource {
    fn lost(&self) -> u64 {
        self.source.lost()
    }

    fn target_end(&mut self) -> Option<String> {
        self.interface.end()
    }

    fn overhead(&self) -> Option<Overhead> {
        self.source.overhead()
    }

    fn set_budget(&mut self, budget: Budget) {
        self.source.set_budget(budget);
    }

    fn enforce_budget(&mut self) {
        self.source.enforce_budget();
        self.link.take_if(|_| self.source.throttle.is_paused());
    }
}

impl EventSource for XdpSource {
    fn poll(&mut self, timeout: Duration, emit: &mut dyn FnMut(Record)) -> Result<(), LoadError> {
        self.source.poll(timeout, emit)?;
        if self.source.throttle.is_paused() {
            self.link = None;
        } else if self.link.is_none() && self.interface.end().is_none() {
            self.link = Some(self.interface.attach("packet", self.source.probe.program("packet")?)?);
        }
        Ok(())
    }

    fn finish(&mut self, emit: &mut dyn FnMut(Record)) {
        self.link = None;
        self.source.finish(emit);
    }
}

/// The decoded headers of a packet.
#[derive(Default)]
struct Summary {
    protocol: Option<String>,
    macs: Option<[[u8; 6]; 2]>,
    addresses: Option<[IpAddr; 2]>,
    ports: Option<[u16; 2]>,
    ttl: Option<u8>,
    vlan: Option<u16>,
    info: Option<String>,
}

/// Describes a packet of `length` bytes from its first ones. It starts with an Ethernet header, or else an IP header.
pub fn decode(time: Timestamp, length: u64, captured: &[u8], is_ethernet: bool) -> Record {
    let packet = if is_ethernet {
        LaxSlicedPacket::from_ethernet(captured).ok()
    } else {
        LaxSlicedPacket::from_ip(captured).ok()
    };
    let summary = packet.as_ref().map(summarize).unwrap_or_default();
    let mac = |side: usize| {
        summary
            .macs
            .map(|macs| macs[side].map(|byte| format!("{byte:02x}")).join(":"))
    };
    let endpoint = |side: usize| match (summary.addresses, summary.ports) {
        (Some(addresses), Some(ports)) => Some(SocketAddr::new(addresses[side], ports[side]).to_string()),
        (Some(addresses), None) => Some(addresses[side].to_string()),
        (None, _) => mac(side),
    };
    let fields: [(&str, Value); _] = [
        ("protocol", summary.protocol.as_deref().unwrap_or("unknown").into()),
        ("from", endpoint(0).into()),
        ("to", endpoint(1).into()),
        ("length", Bytes(length).into()),
        ("info", summary.info.as_deref().into()),
        ("from_port", summary.ports.map(|ports| ports[0]).into()),
        ("to_port", summary.ports.map(|ports| ports[1]).into()),
        ("from_mac", mac(0).into()),
        ("to_mac", mac(1).into()),
        ("ttl", summary.ttl.into()),
        ("vlan", summary.vlan.into()),
    ];
    KIND.record(time, Severity::Info, fields)
}

fn summarize(packet: &LaxSlicedPacket<'_>) -> Summary {
    let mut summary = Summary {
        protocol: packet
            .ether_payload()
            .map(|payload| format!("{:#06x}", payload.ether_type.0)),
        vlan: packet.vlan_ids().first().map(|id| id.value()),
        info: packet.stop_err.as_ref().map(|_| "invalid or cut header".to_owned()),
        ..Summary::default()
    };
    if let Some(LinkSlice::Ethernet2(frame)) = &packet.link {
        summary.macs = Some([frame.source(), frame.destination()]);
    }
    match &packet.net {
        Some(LaxNetSlice::Ipv4(ip)) => {
            summary.addresses = Some([ip.header().source_addr(), ip.header().destination_addr()].map(IpAddr::from));
            summary.ttl = Some(ip.header().ttl());
        }
        Some(LaxNetSlice::Ipv6(ip)) => {
            summary.addresses = Some([ip.header().source_addr(), ip.header().destination_addr()].map(IpAddr::from));
            summary.ttl = Some(ip.header().hop_limit());
        }
        Some(LaxNetSlice::Arp(arp)) => {
            let ip = |bytes: &[u8]| <[u8; 4]>::try_from(bytes).ok().map(IpAddr::from);
            summary.protocol = Some("arp".to_owned());
            summary.addresses = ip(arp.sender_protocol_addr())
                .zip(ip(arp.target_protocol_addr()))
                .map(Into::into);
            summary.info = Some(match arp.operation().0 {
                1 => "request".to_owned(),
                2 => "reply".to_owned(),
                other => format!("operation {other}"),
            });
        }
        None => {}
    }
    if let Some(payload) = packet.ip_payload() {
        let number = payload.ip_number;
        summary.protocol = Some(match number.keyword_str() {
            Some("IPv6-ICMP") => "icmpv6".to_owned(),
            Some(name) => name.to_lowercase(),
            None => format!("ip {}", number.0),
        });
        if payload.fragmented {
            summary.info = Some("fragment".to_owned());
        }
    }
    match &packet.transport {
        Some(TransportSlice::Tcp(tcp)) => {
            summary.ports = Some([tcp.source_port(), tcp.destination_port()]);
            summary.info = Some(tcp_info(tcp));
        }
        Some(TransportSlice::Udp(udp)) => summary.ports = Some([udp.source_port(), udp.destination_port()]),
        Some(TransportSlice::Icmpv4(icmp)) => {
            summary.info = Some(icmp_info(ICMP_TYPES, icmp.type_u8(), icmp.code_u8()))
        }
        Some(TransportSlice::Icmpv6(icmp)) => {
            summary.info = Some(icmp_info(ICMPV6_TYPES, icmp.type_u8(), icmp.code_u8()))
        }
        Some(TransportSlice::Igmp(_)) | None => {}
    }
    summary
}

fn tcp_info(tcp: &TcpSlice<'_>) -> String {
    let flags = [
        (tcp.syn(), "SYN"),
        (tcp.fin(), "FIN"),
        (tcp.rst(), "RST"),
        (tcp.psh(), "PSH"),
        (tcp.ack(), "ACK"),
        (tcp.urg(), "URG"),
        (tcp.ece(), "ECE"),
        (tcp.cwr(), "CWR"),
    ];
    let set: Vec<_> = flags
        .into_iter()
        .filter_map(|(is_set, name)| is_set.then_some(name))
        .collect();
    format!(
        "{} seq {} win {}",
        set.join(","),
        tcp.sequence_number(),
        tcp.window_size()
    )
}

const ICMP_TYPES: &[(u8, &str)] = &[
    (0, "echo reply"),
    (3, "unreachable"),
    (5, "redirect"),
    (8, "echo request"),
    (11, "time exceeded"),
];
const ICMPV6_TYPES: &[(u8, &str)] = &[
    (1, "unreachable"),
    (2, "packet too big"),
    (3, "time exceeded"),
    (128, "echo request"),
    (129, "echo reply"),
    (133, "router solicitation"),
    (134, "router advertisement"),
    (135, "neighbor solicitation"),
    (136, "neighbor advertisement"),
];

fn icmp_info(names: &[(u8, &str)], kind: u8, code: u8) -> String {
    match (names.iter().find(|(number, _)| *number == kind), code) {
        (Some((_, name)), 0) => (*name).to_owned(),
        (Some((_, name)), code) => format!("{name}, code {code}"),
        (None, code) => format!("type {kind}, code {code}"),
    }
}
