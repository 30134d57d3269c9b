//! The sockets on which a guest's process listens, and their clients.

use std::{
    collections::HashSet,
    fs::File,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream},
    os::fd::OwnedFd,
    path::Path,
    time::Duration,
};

use qd_host_model::SocketState;
use qd_inspect::{
    ProcessDir,
    fields::bracketed_inode,
    sockets::{SocketFilter, read_table, unix_peer, unix_sockets},
};
use rustix::net::{self, AddressFamily, SocketAddrUnix, SocketFlags, SocketType};

use crate::{
    Error,
    channel::Socket,
    process::{self, Process},
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection to a socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Client {
    /// It has been accepted. The inode of its end is known unless it is remote or in another network namespace.
    Connected(Option<u64>),
    /// It waits to be accepted.
    Queued,
}

impl Client {
    /// Names its process. That searches the descriptors of all processes.
    pub(crate) fn describe(self) -> String {
        let Self::Connected(Some(inode)) = self else {
            return "another client".to_owned();
        };
        let mut owners = qd_os::process::pids().filter(|pid| inodes(*pid).is_ok_and(|all| all.contains(&inode)));
        owners
            .next()
            .map_or_else(|| "another user's process".to_owned(), crate::qemu::label)
    }
}

fn inodes(pid: u32) -> io::Result<HashSet<u64>> {
    let inode = |link: &Path| bracketed_inode(link.to_str()?, "socket");
    Ok(process::descriptors(pid)?
        .filter_map(|(_, link)| inode(&link))
        .collect())
}

struct TcpRow {
    local: SocketAddr,
    remote: Option<SocketAddr>,
    state: SocketState,
    inode: u64,
}

/// Returns both ends of the connections to a port, and its listeners.
fn tcp_rows(process: &Process, port: u16) -> Vec<TcpRow> {
    let mut rows = Vec::new();
    read_table(&ProcessDir::new(process.pid).open(), SocketFilter::TCP, &mut |socket| {
        let canonical = |end: SocketAddr| SocketAddr::new(end.ip().to_canonical(), end.port());
        let (local, remote) = (socket.local.map(canonical), socket.peer.map(canonical));
        let has_port = [local, remote].iter().flatten().any(|end| end.port() == port);
        rows.extend(local.filter(|_| has_port).map(|local| TcpRow {
            local,
            remote,
            state: socket.state,
            inode: socket.inode,
        }));
    });
    rows
}

/// Connects without waiting for room in the backlog. The path may be longer than an address allows.
pub(crate) fn connect_unix(path: &str) -> io::Result<File> {
    let pin = qd_os::socket::SocketPin::open(Path::new(path))?;
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    net::connect(&socket, &SocketAddrUnix::new(pin.proc_path())?)?;
    rustix::io::ioctl_fionbio(&socket, false)?;
    Ok(socket.into())
}

impl Socket {
    /// Returns the current client, without connecting. Fails unless the process listens on this socket.
    pub(crate) fn client(&self, process: &Process) -> Result<Option<Client>, Error> {
        let owned = inodes(process.pid).map_err(|error| Error::io(self, error))?;
        let (mut is_listening, mut is_queued) = (false, false);
        match self {
            Self::Unix(path) => {
                let all = unix_sockets(&ProcessDir::new(process.pid)).map_err(|error| Error::io(self, error))?;
                for socket in all.iter().filter(|socket| socket.path.as_ref() == Some(path)) {
                    if socket.inode == 0 {
                        is_queued = true;
                    } else if socket.is_listening {
                        is_listening |= owned.contains(&socket.inode);
                    } else if owned.contains(&socket.inode) {
                        return Ok(Some(Client::Connected(unix_peer(socket.inode))));
                    }
                }
            }
            Self::Tcp(port) => {
                let rows = tcp_rows(process, *port);
                for row in rows.iter().filter(|row| row.local.port() == *port) {
                    if row.state == SocketState::Listen {
                        is_listening |= owned.contains(&row.inode);
                    } else if owned.contains(&row.inode) {
                        let peer = rows.iter().find(|peer| Some(peer.local) == row.remote);
                        return Ok(Some(Client::Connected(peer.map(|peer| peer.inode))));
                    } else {
                        is_queued |=
                            row.inode == 0 && matches!(row.state, SocketState::Established | SocketState::CloseWait);
                    }
                }
            }
        }
        if !is_listening {
            return Err(Error::Failed(format!("its process does not listen on {self}")));
        }
        Ok(is_queued.then_some(Client::Queued))
    }

    /// Connects. Fails if another process is the listener, as after a second guest was started with the same path.
    pub(crate) fn connect(&self, process: &Process) -> Result<File, Error> {
        let foreign = || io::Error::other("it belongs to another process");
        let connect = || match self {
            Self::Unix(path) => {
                let stream = connect_unix(&process.resolve(path))?;
                let is_guest = qd_os::socket::peer_pid(&stream) == Some(process.pid);
                is_guest.then_some(stream).ok_or_else(foreign)
            }
            Self::Tcp(_) if !process.shares_namespace("net") => {
                Err(io::Error::other("it is in another network namespace"))
            }
            Self::Tcp(port) => {
                let (owned, rows) = (inodes(process.pid)?, tcp_rows(process, *port));
                let listener = rows
                    .iter()
                    .find(|it| it.state == SocketState::Listen && owned.contains(&it.inode));
                let ip = match listener.ok_or_else(foreign)?.local.ip() {
                    IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
                    IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
                    ip => ip,
                };
                Ok(OwnedFd::from(TcpStream::connect_timeout(&(ip, *port).into(), CONNECT_TIMEOUT)?).into())
            }
        };
        let stream = connect().map_err(|error| Error::io(self, error))?;
        process.is_alive().then_some(stream).ok_or(Error::Changed)
    }
}
