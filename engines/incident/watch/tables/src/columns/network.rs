//! Interfaces and sockets.

use qd_core::Bytes;
use qd_host_model::{Interval, Socket};

use crate::{Column, column::byte_rate, item::protocol_name, socket_state_name};

#[rustfmt::skip]
pub(crate) const INTERFACES: &[Column] = &[
    column!("interface", "name", Name, "the interface's name", |Interface(n), _| n.name.as_str()).width(15),
    column!("up", "up", Bool, "whether the link is up", |Interface(n), _| n.is_up),
    column!("in/s", "rx_bytes_per_second", Bytes, "bytes received per second",
        |Interface(n), i| byte_rate(i.interface_rate(n, |n| n.rx_bytes))),
    column!("out/s", "tx_bytes_per_second", Bytes, "bytes sent per second",
        |Interface(n), i| byte_rate(i.interface_rate(n, |n| n.tx_bytes))),
    column!("pkt_in/s", "rx_packets_per_second", Number, "packets received per second",
        |Interface(n), i| i.interface_rate(n, |n| n.rx_packets)),
    column!("pkt_out/s", "tx_packets_per_second", Number, "packets sent per second",
        |Interface(n), i| i.interface_rate(n, |n| n.tx_packets)),
    column!("errors", "errors", Number, "errors since it was created", |Interface(n), _| n.errors).width(8),
    column!("drops", "drops", Number, "dropped packets since it was created", |Interface(n), _| n.drops).width(8),
    column!("in_total", "rx_bytes", Bytes, "bytes received", |Interface(n), _| Bytes(n.rx_bytes)).wide(),
    column!("out_total", "tx_bytes", Bytes, "bytes sent", |Interface(n), _| Bytes(n.tx_bytes)).wide(),
    column!("virtual", "virtual", Bool, "whether it has no device of its own", |Interface(n), _| n.is_virtual).detail(),
];

#[rustfmt::skip]
pub(crate) const SOCKETS: &[Column] = &[
    column!("local", "local", Text, "the local address or path", |Socket(s), _| local(s)).width(16),
    column!("proto", "protocol", Name, "tcp, udp or unix", |Socket(s), _| protocol_name(s.protocol)).width(5),
    column!("state", "state", Name, "listen, established and so on", |Socket(s), _| socket_state_name(s.state))
        .width(11),
    column!("process", "process", Name, "its owner's name", |Socket(s), i| owner_name(s, i)).width(10),
    column!("pid", "pid", Id, "its owner's pid", |Socket(s), _| s.owner.map(|id| id.pid)).wide(),
    column!("recvq", "receive_queue", Number, "unread bytes, or connections that wait to be accepted",
        |Socket(s), _| s.receive_queue).width(6),
    column!("sendq", "send_queue", Number, "unacknowledged bytes, or a listener's backlog limit",
        |Socket(s), _| s.send_queue).width(7).wide(),
    column!("drops", "drops", Number, "dropped packets or refused connection attempts", |Socket(s), _| s.drops)
        .width(7).wide(),
    column!("retrans", "retransmits", Number, "retransmitted segments", |Socket(s), _| s.retransmits).wide(),
    column!("peer", "peer", Text, "the peer's address", |Socket(s), _| s.peer.map(|peer| peer.to_string())).width(15),
    column!("port", "port", Id, "the local port", |Socket(s), _| s.local.map(|local| local.port())).detail(),
    column!("peer_port", "peer_port", Id, "the peer's port", |Socket(s), _| s.peer.map(|peer| peer.port())).detail(),
    column!("uid", "uid", Id, "the user that created it", |Socket(s), _| s.uid).detail(),
    column!("inode", "inode", Id, "its inode", |Socket(s), _| Some(s.inode).filter(|inode| *inode > 0)).detail(),
    column!("netns", "namespace", Id, "the inode of its network namespace, if that is another one",
        |Socket(s), _| s.namespace).detail(),
];

fn local(socket: &Socket) -> Option<String> {
    socket
        .local
        .map(|local| local.to_string())
        .or_else(|| socket.path.clone())
}

fn owner_name<'a>(socket: &Socket, interval: &Interval<'a>) -> Option<&'a str> {
    Some(interval.current.process(socket.owner?)?.info.display_name())
}
