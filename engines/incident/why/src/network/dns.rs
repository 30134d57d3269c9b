//! A DNS client that times the A and AAAA queries to one server.

use std::{
    hash::{BuildHasher, RandomState},
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    time::{Duration, Instant},
};

use qd_inspect::routing::ip_from_bytes;

const RECORD_TYPES: [u16; 2] = [1, 28];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Reply {
    Addresses(Vec<IpAddr>),
    NxDomain,
    /// Another response code, by name.
    Error(&'static str),
    /// The response needs TCP.
    Truncated,
    PortClosed,
    Unreachable,
    TimedOut,
}

/// One lookup at one server.
#[derive(Debug, Clone)]
pub(super) struct Lookup {
    pub(super) server: SocketAddr,
    pub(super) name: String,
    /// The replies for A and AAAA.
    pub(super) replies: [Reply; 2],
    pub(super) time: Duration,
}

impl Lookup {
    pub(super) fn addresses(&self) -> Vec<IpAddr> {
        let lists = self.replies.iter().rev().filter_map(|it| {
            if let Reply::Addresses(list) = it {
                Some(list)
            } else {
                None
            }
        });
        lists.flatten().copied().collect()
    }

    /// Returns whether a resolver would accept the result, and try no other server.
    pub(super) fn is_answered(&self) -> bool {
        matches!(
            self.replies[0],
            Reply::Addresses(_) | Reply::NxDomain | Reply::Truncated
        ) || !self.addresses().is_empty()
    }
}

pub(super) fn is_valid_name(name: &str) -> bool {
    name.len() <= 253 && name.split_terminator('.').all(|it| (1..=63).contains(&it.len()))
}

/// Queries a valid name. The empty one is the root.
pub(super) fn query(server: SocketAddr, name: &str, timeout: Duration) -> Lookup {
    let (started, mut replies) = (Instant::now(), [None, None]);
    let missing = match exchange(server, name, started + timeout, &mut replies).map_err(|it| it.kind()) {
        Err(io::ErrorKind::ConnectionRefused) => Reply::PortClosed,
        Ok(()) | Err(io::ErrorKind::WouldBlock) => Reply::TimedOut,
        Err(_) => Reply::Unreachable,
    };
    Lookup {
        server,
        name: name.to_owned(),
        replies: replies.map(|it| it.unwrap_or(missing.clone())),
        time: started.elapsed(),
    }
}

fn exchange(server: SocketAddr, name: &str, deadline: Instant, replies: &mut [Option<Reply>; 2]) -> io::Result<()> {
    let any: IpAddr = if server.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let (socket, id) = (UdpSocket::bind((any, 0))?, RandomState::new().hash_one(name) as u16);
    socket.connect(server)?;
    let queries = RECORD_TYPES.map(|kind| encode(id ^ kind, name, kind));
    for query in &queries {
        socket.send(query)?;
    }
    let mut buffer = [0; 4096];
    while replies.contains(&None) && Instant::now() < deadline {
        socket.set_read_timeout(Some((deadline - Instant::now()).max(Duration::from_millis(1))))?;
        let count = match socket.recv(&mut buffer) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            result => result?,
        };
        for (query, reply) in queries.iter().zip(&mut *replies).filter(|it| it.1.is_none()) {
            *reply = decode(query, &buffer[..count]);
        }
    }
    Ok(())
}

pub(super) fn encode(id: u16, name: &str, kind: u16) -> Vec<u8> {
    const RECURSION_DESIRED: u16 = 0x100;
    let mut message = [id, RECURSION_DESIRED, 1, 0, 0, 0].map(u16::to_be_bytes).concat();
    for label in name.split_terminator('.').chain([""]) {
        message.push(label.len() as u8);
        message.extend(label.bytes());
    }
    message.extend([kind, 1].map(u16::to_be_bytes).concat());
    message
}

/// Returns `None` for a message that is invalid, or is not the response to `query`.
pub(super) fn decode(query: &[u8], message: &[u8]) -> Option<Reply> {
    let number = |offset: usize| Some(u16::from_be_bytes(*message.get(offset..)?.first_chunk()?));
    let flags = number(2).filter(|it| it & 0x8000 != 0 && message[..2] == query[..2])?;
    match flags & 15 {
        0 => message
            .get(12..query.len())
            .filter(|it| it.eq_ignore_ascii_case(&query[12..]))?,
        2 => return Some(Reply::Error("SERVFAIL")),
        3 => return Some(Reply::NxDomain),
        5 => return Some(Reply::Error("REFUSED")),
        _ => return Some(Reply::Error("an error")),
    };
    let mut offset = query.len();
    let records = (0..number(6)?).map_while(|_| {
        while let length @ 1..=63 = *message.get(offset)? {
            offset += 1 + usize::from(length);
        }
        offset += if message[offset] == 0 { 1 } else { 2 };
        let (kind, start) = (number(offset)?, offset + 10);
        offset = start + usize::from(number(offset + 8)?);
        Some(ip_from_bytes(message.get(start..offset)?).filter(|_| RECORD_TYPES.contains(&kind)))
    });
    let addresses = Vec::from_iter(records.flatten());
    Some(if addresses.is_empty() && flags & 0x200 != 0 {
        Reply::Truncated
    } else {
        Reply::Addresses(addresses)
    })
}
