//! Identifies the user at the other end of a local connection.
//!
//! TCP has no `SO_PEERCRED`, so the client's socket is looked up by its addresses. `sock_diag(7)` does that in constant
//! time. `/proc/net/tcp` lists every socket and is read only on kernels without it.

use std::{
    fs::{self, File},
    io::{self, BufRead, BufReader},
    net::{IpAddr, SocketAddr},
    os::fd::{AsFd, AsRawFd, BorrowedFd},
    path::PathBuf,
    sync::OnceLock,
};

use rustix::net::{self, AddressFamily};

use crate::netlink::{NetlinkSocket, bytes_at, u32_at};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const IPPROTO_TCP: u8 = 6;
const LOOPBACK_INTERFACE: u32 = 1;
/// Offsets in an `inet_diag_msg`.
const REMOTE_PORT_OFFSET: usize = 6;
const UID_OFFSET: usize = 64;
const INODE_OFFSET: usize = 68;

#[derive(Debug, PartialEq, Eq)]
struct SocketOwner {
    uid: u32,
    /// Zero once no process holds the socket. The kernel may then report uid 0, whoever created it.
    inode: u32,
}

/// Reads `SO_PEERCRED`. The process ID is 0 for a peer outside this PID namespace, which rustix's type cannot hold.
#[allow(unsafe_code, reason = "calls the C library")]
fn unix_peer(connection: BorrowedFd<'_>) -> io::Result<libc::ucred> {
    let mut peer = libc::ucred {
        pid: 0,
        uid: u32::MAX,
        gid: u32::MAX,
    };
    let (fd, mut size) = (connection.as_raw_fd(), size_of_val(&peer) as libc::socklen_t);
    // SAFETY: the kernel writes at most `size` bytes to `peer`, whose fields are valid with any value.
    match unsafe {
        libc::getsockopt(
            fd,
            libc::SOL_SOCKET,
            libc::SO_PEERCRED,
            (&raw mut peer).cast(),
            &raw mut size,
        )
    } {
        0 => Ok(peer),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Returns the process at the other end of a Unix socket, or `None` if it is unknown or outside this PID namespace.
#[must_use]
pub fn peer_pid(connection: impl AsFd) -> Option<u32> {
    let peer = unix_peer(connection.as_fd()).ok()?;
    u32::try_from(peer.pid).ok().filter(|pid| *pid != 0)
}

/// Returns whether the peer of an accepted connection has this process's effective user ID.
pub(crate) fn is_same_user(connection: BorrowedFd<'_>) -> bool {
    let uid = rustix::process::geteuid().as_raw();
    // A user namespace shows all unmapped users as one ID. If that is ours, the peer's descriptors must be visible too.
    let is_ambiguous = unmapped_uid() == Some(uid);
    if net::sockopt::socket_domain(connection) == Ok(AddressFamily::UNIX) {
        return unix_peer(connection).is_ok_and(|peer| {
            let is_visible = || fs::read_link(format!("/proc/{}/cwd", peer.pid)).is_ok();
            peer.uid == uid && (!is_ambiguous || is_visible())
        });
    }
    tcp_peer(connection).is_some_and(|peer| peer.uid == uid && (!is_ambiguous || is_visible_socket(peer.inode)))
}

fn tcp_peer(connection: BorrowedFd<'_>) -> Option<SocketOwner> {
    let server = canonical(net::getsockname(connection).ok()?.try_into().ok()?);
    let client = canonical(net::getpeername(connection).ok()??.try_into().ok()?);
    let owner = match query_sock_diag(client, server) {
        Some(owner) => owner,
        // The kernel finds our end, so the client is remote or gone.
        None if query_sock_diag(server, client).is_some() => return None,
        None => scan_proc(client, server)?,
    };
    // After a reset, another socket may have taken the client's port.
    net::getpeername(connection).ok()?;
    (owner.inode != 0).then_some(owner)
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Looks up the socket at `local` that is connected to `remote`. IPv4 also finds sockets with IPv4-mapped addresses.
fn query_sock_diag(local: SocketAddr, remote: SocketAddr) -> Option<SocketOwner> {
    let family = if local.is_ipv4() {
        AddressFamily::INET
    } else {
        AddressFamily::INET6
    };
    let padded = |address: SocketAddr| match address.ip() {
        IpAddr::V4(ip) => (u128::from(ip.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(ip) => ip.octets(),
    };
    let (all_states, no_cookie) = ([0xff; 4], [0xff; 8]);
    let request = [
        &[u8::try_from(family.as_raw()).ok()?, IPPROTO_TCP, 0, 0][..],
        &all_states,
        &local.port().to_be_bytes(),
        &remote.port().to_be_bytes(),
        &padded(local),
        &padded(remote),
        &LOOPBACK_INTERFACE.to_ne_bytes(),
        &no_cookie,
    ];
    let socket = NetlinkSocket::open(Some(net::netlink::SOCK_DIAG)).ok()?;
    let response = socket.request_one(SOCK_DIAG_BY_FAMILY, 0, &request.concat()).ok()??;
    // Without an exact match the kernel returns a listener on that port, whose remote port is 0.
    let is_match = u16::from_be_bytes(bytes_at(&response, REMOTE_PORT_OFFSET)?) == remote.port();
    is_match.then_some(SocketOwner {
        uid: u32_at(&response, UID_OFFSET)?,
        inode: u32_at(&response, INODE_OFFSET)?,
    })
}

fn scan_proc(local: SocketAddr, remote: SocketAddr) -> Option<SocketOwner> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].into_iter().flat_map(File::open);
    let mut lines = tables.flat_map(|table| BufReader::new(table).lines().map_while(Result::ok));
    lines.find_map(|line| {
        let mut columns = line.split_whitespace().skip(1);
        if parse_proc_address(columns.next()?)? != local || parse_proc_address(columns.next()?)? != remote {
            return None;
        }
        Some(SocketOwner {
            uid: columns.nth(4)?.parse().ok()?,
            inode: columns.nth(1)?.parse().ok()?,
        })
    })
}

/// Parses `ADDRESS:PORT` in hexadecimal, where the address consists of 32-bit words in host byte order.
fn parse_proc_address(text: &str) -> Option<SocketAddr> {
    let (words, port) = text.split_once(':')?;
    let mut octets = Vec::new();
    for start in (0..words.len()).step_by(8) {
        octets.extend(
            u32::from_str_radix(words.get(start..start + 8)?, 16)
                .ok()?
                .to_ne_bytes(),
        );
    }
    let ip = match octets.first_chunk::<16>() {
        Some(v6) => IpAddr::from(*v6).to_canonical(),
        None => IpAddr::from(*octets.first_chunk::<4>()?),
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}

/// Returns the ID under which users outside this user namespace appear, unless every user is mapped.
fn unmapped_uid() -> Option<u32> {
    static UID: OnceLock<Option<u32>> = OnceLock::new();
    *UID.get_or_init(|| {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let maps_everyone = read("/proc/self/uid_map").split_whitespace().nth(2) == Some("4294967295");
        (!maps_everyone).then(|| read("/proc/sys/kernel/overflowuid").trim().parse().unwrap_or(65_534))
    })
}

/// Returns whether a process that this user may inspect holds the socket.
fn is_visible_socket(inode: u32) -> bool {
    let wanted = PathBuf::from(format!("socket:[{inode}]"));
    let entries = |directory: PathBuf| fs::read_dir(directory).into_iter().flatten().flatten();
    entries("/proc".into())
        .flat_map(|process| entries(process.path().join("fd")))
        .any(|fd| fs::read_link(fd.path()).is_ok_and(|target| target == wanted))
}

#[cfg(test)]
mod tests {
    use std::{
        io::Read,
        net::{Shutdown, TcpListener, TcpStream},
        os::{fd::AsFd, unix::net::UnixStream},
    };

    use super::*;

    fn connected() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        (client, listener.accept().unwrap().0)
    }

    #[test]
    fn a_peer_without_a_process_id_is_unknown() {
        assert_eq!(peer_pid(UnixStream::pair().unwrap().0), Some(std::process::id()));
        // The kernel reports process 0 for it, as for a peer outside the PID namespace.
        let unconnected = std::os::unix::net::UnixDatagram::unbound().unwrap();
        assert_eq!(peer_pid(&unconnected), None);
        assert!(!is_same_user(unconnected.as_fd()));
    }

    #[test]
    fn the_owner_is_admitted_also_after_a_half_close() {
        let (client, served) = connected();
        let peer = tcp_peer(served.as_fd()).unwrap();
        assert_eq!(u64::from(peer.inode), rustix::fs::fstat(&client).unwrap().st_ino);
        assert!(is_visible_socket(peer.inode));
        // The table can skip a row while other sockets come and go.
        let listed = (0..10).find_map(|_| scan_proc(client.local_addr().unwrap(), client.peer_addr().unwrap()));
        assert_eq!(listed, Some(peer));
        client.shutdown(Shutdown::Write).unwrap();
        assert!(is_same_user(served.as_fd()));
        assert!(is_same_user(UnixStream::pair().unwrap().0.as_fd()));
    }

    #[test]
    fn a_closed_socket_and_a_listener_identify_no_client() {
        let (client, mut served) = connected();
        drop(client);
        assert_eq!(served.read(&mut [0]).unwrap(), 0);
        assert!(!is_same_user(served.as_fd()));
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        assert_eq!(
            query_sock_diag(listener.local_addr().unwrap(), ([127, 0, 0, 1], 1).into()),
            None
        );
    }

    #[test]
    #[cfg(target_endian = "little")]
    fn mapped_addresses_count_as_ipv4() {
        for text in ["0100007F:1F90", "0000000000000000FFFF00000100007F:1F90"] {
            assert_eq!(parse_proc_address(text), "127.0.0.1:8080".parse().ok());
        }
    }
}
