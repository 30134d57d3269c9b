//! The start and end of TCP connections.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use bytemuck::{Pod, Zeroable};
use qd_core::{Bytes, Record, filter::FieldType};
use qd_probe_loader::{Header, KernelClock, LoadError, Target, include_bytes_aligned, split_event};

use super::{PID, PROCESS, RingSource, TID, UID, process_fields};
use crate::{EventKind, EventSource, event::field, names::outcome};

/// The probe's name and fields.
pub const KIND: EventKind = EventKind {
    name: "tcp",
    fields: &[
        PID,
        PROCESS,
        field("event", FieldType::Keyword, 7, "connect, accept or close"),
        field("remote", FieldType::Keyword, 21, "the peer's address and port"),
        field("result", FieldType::Keyword, 12, "ok, or the error"),
        field("duration", FieldType::Duration, 8, "the time since connect or accept"),
        field("sent", FieldType::Bytes, 9, "the payload sent, without retransmissions"),
        field("received", FieldType::Bytes, 9, "the payload received"),
        field("local", FieldType::Keyword, 21, "the local address and port"),
        field("remote_port", FieldType::Number, 0, "the peer's port"),
        field("local_port", FieldType::Number, 0, "the local port"),
        field("retransmits", FieldType::Number, 0, "the segments that were sent again"),
        TID,
        UID,
    ],
};

#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct TcpEvent {
    header: Header,
    start_time: u64,
    sent: u64,
    received: u64,
    retransmits: u32,
    error: i32,
    local: [u8; 16],
    remote: [u8; 16],
    local_port: [u8; 2],
    remote_port: [u8; 2],
    family: i32,
}

/// Attaches the probe.
pub fn start(target: &Target) -> Result<Box<dyn EventSource>, LoadError> {
    let programs = [
        ("socket_call_exit", "sys_exit"),
        ("state_change", "inet_sock_set_state"),
    ];
    let calls = [libc::SYS_connect, libc::SYS_accept, libc::SYS_accept4];
    let probe = super::attach(include_bytes_aligned!("../../bpf/tcp.bpf.o"), &calls, &programs, target)?;
    let mut source = RingSource::new(probe, Box::new(decode))?;
    source.reset = |source| {
        source.probe.clear_map::<u64, [u8; size_of::<Header>()]>("owners")?;
        source.probe.clear_map::<u32, u64>("connecting")
    };
    Ok(Box::new(source))
}

fn address(family: i32, bytes: [u8; 16], port: [u8; 2]) -> Option<SocketAddr> {
    let ip = match family {
        libc::AF_INET => IpAddr::from(*bytes.first_chunk::<4>()?),
        libc::AF_INET6 => IpAddr::from(bytes).to_canonical(),
        _ => return None,
    };
    Some(SocketAddr::new(ip, u16::from_be_bytes(port)))
}

fn decode(bytes: &[u8], clock: KernelClock) -> Option<Record> {
    let (event, _) = split_event::<TcpEvent>(bytes)?;
    let name = *["connect", "accept", "close"].get(event.header.kind as usize)?;
    let local = address(event.family, event.local, event.local_port).filter(|local| local.port() != 0);
    let remote = address(event.family, event.remote, event.remote_port);
    let duration = Duration::from_nanos(event.header.time.saturating_sub(event.start_time));
    let (result, severity) = outcome(event.error);
    let at_close = |count: u64| (name == "close").then_some(count);
    let fields = [
        ("event", name.into()),
        ("remote", remote.map(|address| address.to_string()).into()),
        ("local", local.map(|address| address.to_string()).into()),
        ("result", result),
        (
            "duration",
            (event.start_time != 0 && name != "accept").then_some(duration).into(),
        ),
        ("sent", at_close(event.sent).map(Bytes).into()),
        ("received", at_close(event.received).map(Bytes).into()),
        ("retransmits", at_close(event.retransmits.into()).into()),
        ("remote_port", remote.map(|address| address.port()).into()),
        ("local_port", local.map(|address| address.port()).into()),
    ];
    let fields = process_fields(&event.header).into_iter().chain(fields);
    Some(KIND.record(clock.timestamp(event.header.time), severity, fields))
}
