//! Connects to a socket that a local server's process owns.

use std::{
    io::{self, Read},
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream},
    os::{
        fd::{AsFd, OwnedFd},
        unix::fs::{FileTypeExt, MetadataExt},
    },
    time::Duration,
};

use parking_lot::Mutex;
use qd_inspect::{
    ProcessDir,
    files::{descriptor_path, reopen},
};
use rustix::{
    net::{
        self, AddressFamily, SocketAddrUnix, SocketFlags, SocketType,
        sockopt::{self, Timeout},
    },
    process::{self, Uid},
    thread::{LinkNameSpaceType, move_into_link_name_space, set_thread_res_uid},
};
use serde::{Deserialize, Serialize};

use super::{Gate, Sent, permit};
use crate::{DatabaseError, Result, model::Product};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_PASSWD_BYTES: u64 = 1 << 20;

/// A server that runs on this machine.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct LocalServer {
    /// The kind, as its process suggests.
    pub product: Product,
    /// The name that `ServiceRef::Local` takes.
    pub service: String,
    /// The name to show.
    pub name: String,
    /// The process that listens.
    pub pid: u32,
    /// That process's user.
    pub uid: Option<u32>,
    /// Its unix sockets, as that process sees them.
    pub socket_paths: Vec<String>,
    /// Its lowest TCP port.
    pub tcp: Option<TcpListener>,
    /// Whether the user has named or chosen it. Only then do `PG*`, `.pgpass` and `.my.cnf` apply to it.
    #[serde(skip)]
    pub may_use_credentials: bool,
}

/// A local server's TCP socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TcpListener {
    /// The address that it is bound to.
    pub address: SocketAddr,
    /// The inode of its network namespace, unless that is ours.
    pub namespace: Option<u64>,
    /// False if another process would accept a connection to that address.
    pub is_own: bool,
}

impl LocalServer {
    /// Returns the unix sockets in the order in which they are tried.
    pub(crate) fn unix_sockets(&self) -> Vec<&str> {
        let mut paths = Vec::from_iter(self.socket_paths.iter().map(String::as_str));
        paths.retain(|path| path.starts_with('/'));
        // MySQL's X protocol has a socket of its own.
        paths.sort_by_key(|path| (path.contains("mysqlx"), *path));
        paths.dedup();
        paths
    }

    /// Returns whether it has a network namespace of its own, in which `localhost` is not this machine's.
    pub(crate) fn is_isolated(&self) -> bool {
        self.tcp.is_some_and(|listener| listener.namespace.is_some())
            || ProcessDir::new(self.pid).foreign_namespace("net").is_some()
    }
}

impl TcpListener {
    /// Returns the address to connect to, which is the loopback address for a listener on all addresses.
    pub(crate) fn destination(&self) -> SocketAddr {
        match self.address {
            SocketAddr::V4(any) if any.ip().is_unspecified() => (Ipv4Addr::LOCALHOST, any.port()).into(),
            SocketAddr::V6(any) if any.ip().is_unspecified() => (Ipv6Addr::LOCALHOST, any.port()).into(),
            address => address,
        }
    }
}

/// The user that the server sees at the other end of a unix socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Identity {
    /// The user that runs qd.
    Caller,
    /// The server's own user if the caller is root, and otherwise the caller.
    Owner,
}

impl Identity {
    pub(super) fn uid(self, server: &LocalServer) -> u32 {
        let owner = server.uid.filter(|_| self == Self::Owner && qd_root::is_root());
        owner.unwrap_or_else(|| process::geteuid().as_raw())
    }

    /// Returns the user's name in the server's own /etc/passwd, which differs from ours in a container.
    pub(super) fn name(self, server: &LocalServer) -> Option<String> {
        account_name(&ProcessDir::new(server.pid), self.uid(server))
    }
}

/// Looks up a user in the /etc/passwd that a process sees.
pub(super) fn account_name(process: &ProcessDir, uid: u32) -> Option<String> {
    let file = reopen(&process.resolve("/etc/passwd").ok()?).ok()?;
    let accounts = io::read_to_string(file.take(MAX_PASSWD_BYTES)).ok()?;
    let uid = uid.to_string();
    let account = accounts.lines().find(|line| line.split(':').nth(2) == Some(&uid))?;
    account.split([':', '\0']).next().map(str::to_owned)
}

/// Connects to the server's unix socket after passing over `nth` of them, or else to its TCP port.
pub fn open_local(server: &LocalServer, identity: Identity, nth: usize, gate: Option<&dyn Gate>) -> Result<OwnedFd> {
    let socket = match server.unix_sockets().get(nth) {
        Some(path) => connect_unix(server, path, identity.uid(server), gate),
        None => Err(DatabaseError::NoSocket),
    };
    match &server.tcp {
        Some(listener) if socket.is_err() => connect_tcp(server, listener, gate),
        _ => socket,
    }
}

fn connect_unix(server: &LocalServer, path: &str, uid: u32, gate: Option<&dyn Gate>) -> Result<OwnedFd> {
    // The server's user could have replaced the path with a link to another service's socket.
    let file = ProcessDir::new(server.pid).resolve(path)?;
    let info = file.metadata()?;
    if !info.file_type().is_socket() || Some(info.uid()) != server.uid {
        return Err(DatabaseError::WrongPeer);
    }
    let address = SocketAddrUnix::new(descriptor_path(&file))?;
    let socket = net::socket_with(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    sockopt::set_socket_timeout(&socket, Timeout::Send, Some(CONNECT_TIMEOUT))?;
    permit(gate, Sent::Connection)?;
    as_user(Uid::from_raw(uid), || {
        net::connect(&socket, &address).map_err(|error| connect_error(error.into()))
    })?;
    let is_server = qd_os::socket::peer_pid(&socket) == Some(server.pid);
    is_server.then_some(socket).ok_or(DatabaseError::WrongPeer)
}

/// Converts the failure of a connect call. A unix socket whose backlog stays full fails with `EAGAIN`.
fn connect_error(error: io::Error) -> DatabaseError {
    match error.kind() {
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => DatabaseError::TimedOut,
        _ => error.into(),
    }
}

/// Runs `action` with another effective user. The real and saved IDs stay, so that user cannot signal or trace qd.
fn as_user(uid: Uid, action: impl FnOnce() -> Result<()> + Send) -> Result<()> {
    /// A change of any thread's credentials resets the dumpable flag of the whole process.
    static DUMPABLE_FLAG: Mutex<()> = Mutex::new(());
    let caller = process::geteuid();
    if uid == caller {
        return action();
    }
    let _guard = DUMPABLE_FLAG.lock();
    let dumpable = process::dumpable_behavior()?;
    on_own_thread(|| {
        set_thread_res_uid(None, uid, None)?;
        let result = action();
        set_thread_res_uid(None, caller, None)?;
        if process::dumpable_behavior()? != dumpable {
            process::set_dumpable_behavior(dumpable)?;
        }
        result
    })
}

fn connect_tcp(server: &LocalServer, listener: &TcpListener, gate: Option<&dyn Gate>) -> Result<OwnedFd> {
    if !listener.is_own {
        return Err(DatabaseError::WrongPeer);
    }
    let Some(inode) = listener.namespace else {
        return connect_address(listener.destination(), gate);
    };
    on_own_thread(|| {
        let namespace = ProcessDir::new(server.pid).open_namespace("net")?;
        if namespace.metadata()?.ino() != inode {
            return Err(DatabaseError::WrongPeer);
        }
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
        connect_address(listener.destination(), gate)
    })
}

fn connect_address(address: SocketAddr, gate: Option<&dyn Gate>) -> Result<OwnedFd> {
    permit(gate, Sent::Connection)?;
    let stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).map_err(connect_error)?;
    Ok(stream.into())
}

/// Runs `action` on a thread that then ends, together with its credentials and namespace.
fn on_own_thread<T: Send>(action: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, action);
        let thread = thread.map_err(|error| io::Error::other(format!("cannot start a thread: {error}")))?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
