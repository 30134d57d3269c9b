//! Connects to a socket that the server's process owns, and bounds the time and size of each reply.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read},
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream},
    os::{
        fd::{AsFd, OwnedFd},
        unix::fs::{FileTypeExt, MetadataExt},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use qd_diagnosis::Endpoint;
use qd_host_model::{Protocol, Socket};
use qd_inspect::{
    ProcessDir,
    files::{descriptor_path, reopen},
};
use rustix::{
    net::{
        self, AddressFamily, SendFlags, SocketAddrUnix, SocketFlags, SocketType,
        sockopt::{self, Timeout},
    },
    process::{self, Uid},
    thread::{LinkNameSpaceType, move_into_link_name_space, set_thread_res_uid},
};

use super::{clients, server::Server};
use crate::SentKind;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_REPLY_BYTES: usize = 8 << 20;
const MAX_LINE_BYTES: usize = 4096;
const MAX_PASSWD_BYTES: u64 = 1 << 20;
/// The limit on the cells or elements of one reply.
pub(super) const MAX_VALUES: usize = 50_000;

pub(super) type Result<T> = std::result::Result<T, DatabaseError>;

#[derive(Debug, thiserror::Error)]
pub(super) enum DatabaseError {
    #[error("no statement may be sent")]
    NotPermitted,
    #[error("its socket was not found")]
    NoSocket,
    #[error("another process has its socket")]
    WrongPeer,
    #[error("it requires a password, which qd never sends")]
    PasswordRequired,
    #[error("this login cannot see other users' sessions")]
    Unprivileged,
    #[error("timed out")]
    TimedOut,
    #[error("invalid or oversized reply")]
    InvalidReply,
    /// The server's own error. The code is an SQLSTATE, a MySQL error number or a Redis prefix.
    #[error("{message}")]
    Refused { code: String, message: String },
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<rustix::io::Errno> for DatabaseError {
    fn from(error: rustix::io::Errno) -> Self {
        Self::Io(error.into())
    }
}

impl DatabaseError {
    pub(super) fn code(&self) -> &str {
        match self {
            Self::Refused { code, .. } => code,
            _ => "",
        }
    }

    pub(super) fn quoted(&self) -> String {
        qd_watch_rules::quote(&self.to_string(), 160)
    }

    /// Returns the sentence of evidence for a refusal.
    pub(super) fn note(&self) -> String {
        format!("It replied to qd: \"{}\".", self.quoted())
    }
}

/// The user that the server sees at the other end of a unix socket.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Identity {
    Caller,
    /// The server's own user if the caller is root, and otherwise the caller.
    Owner,
}

impl Identity {
    fn uid(self, server: &Server<'_>) -> u32 {
        let owner = server.uid.filter(|_| self == Self::Owner && qd_root::is_root());
        owner.unwrap_or_else(|| process::geteuid().as_raw())
    }

    /// Returns the user's name in the server's own /etc/passwd, which differs from ours in a container.
    pub(super) fn name(self, server: &Server<'_>) -> Option<String> {
        let handle = ProcessDir::new(server.pid).resolve("/etc/passwd").ok()?;
        let file = reopen(&handle).ok()?;
        let (accounts, uid) = (
            io::read_to_string(file.take(MAX_PASSWD_BYTES)).ok()?,
            self.uid(server).to_string(),
        );
        let account = accounts.lines().find(|it| it.split(':').nth(2) == Some(&uid))?;
        account.split([':', '\0']).next().map(str::to_owned)
    }
}

pub(super) struct Connection<'a> {
    server: &'a Server<'a>,
    socket: BufReader<File>,
    /// The deadline of the current reply.
    deadline: Instant,
    /// The bytes that the current reply may still have.
    budget: usize,
    /// Whether a reply was abandoned, whose rest would be taken for the next one.
    is_broken: bool,
}

impl<'a> Connection<'a> {
    /// Connects to the server's unix socket, or else to its lowest TCP port.
    pub(super) fn open(server: &'a Server<'a>, identity: Identity) -> Result<Self> {
        Self::open_nth(server, identity, 0)
    }

    /// Connects as [`Self::open`] does, but passes over `index` of the server's unix sockets.
    pub(super) fn open_nth(server: &'a Server<'a>, identity: Identity, index: usize) -> Result<Self> {
        let listeners = listeners(server);
        let mut paths = Vec::from_iter(listeners.iter().filter_map(|it| it.path.clone()));
        // The sample has no unix sockets of other network namespaces.
        paths.extend(clients::named_sockets(server.pid, None).into_values());
        // MySQL's X protocol has a socket of its own.
        paths.sort_by_cached_key(|it| (it.contains("mysqlx"), it.clone()));
        paths.dedup();
        let path = paths.iter().filter(|it| it.starts_with('/')).nth(index);
        let mut socket = path.map_or(Err(DatabaseError::NoSocket), |it| {
            connect_unix(server, it, identity.uid(server))
        });
        let ports = listeners.iter().filter(|it| it.protocol == Protocol::Tcp);
        if socket.is_err()
            && let Some(listener) = ports.min_by_key(|it| it.local.map(|it| (it.port(), it.is_ipv6())))
        {
            socket = connect_tcp(server, listener);
        }
        Ok(Self::new(server, socket?))
    }

    fn new(server: &'a Server<'a>, socket: OwnedFd) -> Self {
        Self {
            server,
            socket: BufReader::new(socket.into()),
            deadline: server.deadline.min(Instant::now() + REPLY_TIMEOUT),
            budget: MAX_REPLY_BYTES,
            is_broken: false,
        }
    }

    /// Sends one statement, and parses its reply with `read`.
    pub(super) fn request<T>(&mut self, bytes: &[u8], read: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if self.is_broken {
            return Err(io::Error::from(io::ErrorKind::ConnectionAborted).into());
        }
        permit(self.server, SentKind::Statement)?;
        (self.deadline, self.budget) = (
            self.server.deadline.min(Instant::now() + REPLY_TIMEOUT),
            MAX_REPLY_BYTES,
        );
        // A full server sends its reason and closes at once, so there may be a reply although sending failed.
        let _closed = self.send(bytes);
        let reply = read(self);
        self.is_broken = !matches!(reply, Ok(_) | Err(DatabaseError::Refused { .. }));
        reply
    }

    /// Sends a part of the login or logout, which the connection's permit covers. Messages fit the socket's buffer.
    pub(super) fn send(&mut self, bytes: &[u8]) -> Result<()> {
        let sent = net::send(self.socket.get_ref(), bytes, SendFlags::NOSIGNAL | SendFlags::DONTWAIT)?;
        (sent == bytes.len()).then_some(()).ok_or(DatabaseError::TimedOut)
    }

    pub(super) fn read(&mut self, count: usize) -> Result<Vec<u8>> {
        self.budget = self.budget.checked_sub(count).ok_or(DatabaseError::InvalidReply)?;
        let mut bytes = Vec::with_capacity(count);
        while bytes.len() < count {
            if self.socket.buffer().is_empty() {
                let left = self
                    .deadline
                    .checked_duration_since(Instant::now())
                    .ok_or(DatabaseError::TimedOut)?;
                sockopt::set_socket_timeout(self.socket.get_ref(), Timeout::Recv, Some(left))?;
            }
            match self.socket.fill_buf() {
                Ok([]) => return Err(io::Error::from(io::ErrorKind::ConnectionReset).into()),
                Ok(chunk) => {
                    let length = chunk.len().min(count - bytes.len());
                    bytes.extend(&chunk[..length]);
                    self.socket.consume(length);
                }
                Err(error) if matches!(error.kind(), io::ErrorKind::Interrupted | io::ErrorKind::WouldBlock) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(bytes)
    }

    pub(super) fn read_line(&mut self) -> Result<String> {
        let mut line = Vec::new();
        while line.len() < MAX_LINE_BYTES {
            line.extend(self.read(1)?);
            if let Some(line) = line.strip_suffix(b"\r\n") {
                return Ok(lossy(line));
            }
        }
        Err(DatabaseError::InvalidReply)
    }
}

pub(super) fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Removes bytes from the start of a message.
pub(super) fn take<'a>(message: &mut &'a [u8], count: usize) -> Result<&'a [u8]> {
    message.split_off(..count).ok_or(DatabaseError::InvalidReply)
}

/// Removes a NUL-terminated string from the start of a message.
pub(super) fn take_string(message: &mut &[u8]) -> Result<String> {
    let length = message.iter().take_while(|it| **it != 0).count();
    Ok(lossy(&take(message, length + 1)?[..length]))
}

fn permit(server: &Server<'_>, kind: SentKind) -> Result<()> {
    if Instant::now() >= server.deadline {
        return Err(DatabaseError::TimedOut);
    }
    server
        .investigation
        .permit(kind, server.service.name())
        .then_some(())
        .ok_or(DatabaseError::NotPermitted)
}

/// Returns the server's listeners. Where owners are hidden, they are those of a user that runs nothing else.
fn listeners<'a>(server: &Server<'a>) -> Vec<&'a Socket> {
    let mut same_user = server.scene.processes().filter(|it| it.info.uid == server.uid);
    let is_alone = server.uid.is_some_and(|it| it != 0) && same_user.all(|it| server.service.has_pid(it.id.pid));
    let is_own = |it: &&Socket| {
        it.owner
            .map_or(is_alone && it.uid == server.uid, |id| id.pid == server.pid)
    };
    server.scene.listeners().filter(is_own).collect()
}

fn connect_unix(server: &Server<'_>, path: &str, uid: u32) -> Result<OwnedFd> {
    // The server's user could have replaced the path with a link to another service's socket.
    let file = ProcessDir::new(server.pid).resolve(path)?;
    let info = file.metadata()?;
    if !info.file_type().is_socket() || Some(info.uid()) != server.uid {
        return Err(DatabaseError::WrongPeer);
    }
    let address = SocketAddrUnix::new(descriptor_path(&file))?;
    let socket = net::socket_with(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    sockopt::set_socket_timeout(&socket, Timeout::Send, Some(CONNECT_TIMEOUT))?;
    permit(server, SentKind::Connection)?;
    as_user(Uid::from_raw(uid), || Ok(net::connect(&socket, &address)?))?;
    let is_server = qd_os::socket::peer_pid(&socket) == Some(server.pid);
    is_server.then_some(socket).ok_or(DatabaseError::WrongPeer)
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

fn connect_tcp(server: &Server<'_>, listener: &Socket) -> Result<OwnedFd> {
    let address = match listener.local.ok_or(DatabaseError::NoSocket)? {
        SocketAddr::V4(any) if any.ip().is_unspecified() => (Ipv4Addr::LOCALHOST, any.port()).into(),
        SocketAddr::V6(any) if any.ip().is_unspecified() => (Ipv6Addr::LOCALHOST, any.port()).into(),
        address => address,
    };
    let accepting = server.scene.listener(&Endpoint::Tcp(address, listener.namespace));
    if accepting.is_some_and(|it| (it.owner, it.uid) != (listener.owner, listener.uid)) {
        return Err(DatabaseError::WrongPeer);
    }
    let connect = || -> Result<OwnedFd> {
        permit(server, SentKind::Connection)?;
        Ok(TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?.into())
    };
    let Some(inode) = listener.namespace else {
        return connect();
    };
    on_own_thread(|| {
        let namespace = ProcessDir::new(server.pid).open_namespace("net")?;
        if namespace.metadata()?.ino() != inode {
            return Err(DatabaseError::WrongPeer);
        }
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
        connect()
    })
}

/// Runs `action` on a thread that then ends, together with its credentials and namespace.
fn on_own_thread<T: Send>(action: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, action);
        let thread = thread.map_err(|error| io::Error::other(format!("cannot start a thread: {error}")))?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Runs a client against recorded replies, and returns the bytes that it sent.
#[cfg(test)]
pub(super) fn replay(replies: &[u8], client: impl FnOnce(Connection<'_>)) -> Vec<u8> {
    let (ours, mut theirs) = std::os::unix::net::UnixStream::pair().unwrap();
    io::Write::write_all(&mut theirs, replies).unwrap();
    theirs.shutdown(std::net::Shutdown::Write).unwrap();
    super::server::headlines(|server| {
        client(Connection::new(server, ours.into()));
        Vec::new()
    });
    let mut sent = Vec::new();
    let _reset = theirs.read_to_end(&mut sent);
    sent
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::databases::server::headlines;

    #[test]
    fn socket_of_another_process_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("socket");
        let _listener = std::os::unix::net::UnixListener::bind(&path).unwrap();
        let (own, uid) = (std::process::id(), process::geteuid().as_raw());
        headlines(|server| {
            let connect = |pid, owner| {
                connect_unix(
                    &Server {
                        pid,
                        uid: Some(owner),
                        ..*server
                    },
                    path.to_str().unwrap(),
                    uid,
                )
            };
            assert!(matches!(connect(own, uid + 1), Err(DatabaseError::WrongPeer)));
            assert!(server.investigation.results().sent.is_empty());
            assert!(matches!(
                connect(std::os::unix::process::parent_id(), uid),
                Err(DatabaseError::WrongPeer)
            ));
            assert!(connect(own, uid).is_ok());
            Vec::new()
        });
    }

    #[test]
    fn nothing_is_sent_after_the_answer_or_an_abandoned_reply() {
        let sent = replay(b"", |mut connection| {
            connection.server.investigation.finish();
            assert!(connection.request(b"a", |_| Ok(())).is_err());
        });
        assert_eq!(sent, b"");
        let sent = replay(b"", |mut connection| {
            assert!(matches!(
                connection.request(b"a", |it| it.read(usize::MAX)),
                Err(DatabaseError::InvalidReply)
            ));
            assert!(connection.request(b"b", |_| Ok(())).is_err());
        });
        assert_eq!(sent, b"a");
    }
}
