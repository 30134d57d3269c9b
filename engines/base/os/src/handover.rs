//! The descriptors that pass from a session's server to its successor during an upgrade.
//!
//! Engines open their sockets through [`listen`], which prefers an inherited socket to a new one. The old server calls
//! [`begin`], stops its engines and sends the result of [`export`]. The new server passes that to [`import`] before it
//! opens panes. In between, clients wait in the kernel's queues.
//!
//! Descriptors belong to a *scope*, a key that identifies a pane in both servers. Without a scope nothing is recorded.
//! Descriptor names are a protocol between builds and must stay stable.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fs::File,
    io::{self, Read, Seek, Write},
    net::{TcpListener, ToSocketAddrs},
    os::fd::{AsFd, OwnedFd},
    path::Path,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use rustix::{fs::MemfdFlags, io::FdFlags, net::sockopt};

/// The longest time that an engine waits for requests in flight. It is below the session's limit for stopping.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(28);
/// How long an idle connection that cannot be handed over (TLS, HTTP/2) stays open for a request in transit.
pub const IDLE_GRACE: Duration = Duration::from_secs(1);
/// The accept queue requested for a listener. The kernel limits it to `net.core.somaxconn`.
const BACKLOG: i32 = 65_535;
/// The receive buffer requested for datagrams during an upgrade. The kernel limits it to `net.core.rmem_max`.
const DATAGRAM_BUFFER: usize = 8 << 20;

struct Registry {
    next_id: u64,
    /// Duplicates of the listeners in use, in the order in which they were opened.
    listeners: BTreeMap<u64, (String, OwnedFd)>,
    /// Descriptors that no engine owns: inherited and not yet claimed, or left for the next server.
    parked: Vec<(String, OwnedFd)>,
    /// The scope and reason of each [`BlockerGuard`].
    blockers: BTreeMap<u64, (Arc<str>, String)>,
}

impl Registry {
    fn new_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    fn claim(&mut self, name: &str) -> Option<OwnedFd> {
        let index = self.parked.iter().position(|(parked, _)| parked == name)?;
        Some(self.parked.remove(index).1)
    }
}

static IN_PROGRESS: AtomicBool = AtomicBool::new(false);

thread_local! {
    static SCOPE: RefCell<Option<String>> = const { RefCell::new(None) };
}

fn registry() -> MutexGuard<'static, Registry> {
    static REGISTRY: Mutex<Registry> = Mutex::new(Registry {
        next_id: 0,
        listeners: BTreeMap::new(),
        parked: Vec::new(),
        blockers: BTreeMap::new(),
    });
    REGISTRY.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Starts a handover. From now on, listeners stay open when their engines stop.
pub fn begin() {
    IN_PROGRESS.store(true, Ordering::SeqCst);
    // Larger queues bridge the time without a server. Only datagram sockets refuse `listen`.
    for (_, socket) in registry().listeners.values() {
        if rustix::net::listen(socket, BACKLOG).is_err()
            && sockopt::socket_recv_buffer_size(socket).is_ok_and(|size| size < DATAGRAM_BUFFER)
        {
            let _ = sockopt::set_socket_recv_buffer_size(socket, DATAGRAM_BUFFER);
        }
    }
}

/// Returns whether engines are being stopped for an upgrade.
#[must_use]
pub fn in_progress() -> bool {
    IN_PROGRESS.load(Ordering::SeqCst)
}

/// Removes and returns everything for the next server, listeners first. Names repeat, and their order matters.
#[must_use]
pub fn export() -> Vec<(String, OwnedFd)> {
    let mut registry = registry();
    let listeners = std::mem::take(&mut registry.listeners);
    listeners.into_values().chain(registry.parked.drain(..)).collect()
}

/// Offers the previous server's descriptors to engines, and ends a handover that this process had begun.
pub fn import(descriptors: Vec<(String, OwnedFd)>) {
    for (_, fd) in &descriptors {
        let _ = rustix::io::fcntl_setfd(fd, FdFlags::CLOEXEC);
    }
    registry().parked.extend(descriptors);
    IN_PROGRESS.store(false, Ordering::SeqCst);
}

/// Closes the imported descriptors that no engine has claimed. Does nothing once the next handover has begun.
pub fn close_unclaimed() {
    let mut registry = registry();
    if !in_progress() {
        registry.parked.clear();
    }
}

/// Calls `f` with `key` as this thread's [`scope`]. A key of the form `KEY/PART` counts as a part of `KEY`.
pub fn with_scope<T>(key: &str, f: impl FnOnce() -> T) -> T {
    struct RestoreGuard(Option<String>);
    impl Drop for RestoreGuard {
        fn drop(&mut self) {
            SCOPE.set(self.0.take());
        }
    }
    let _restore = RestoreGuard(SCOPE.replace(Some(key.to_owned())));
    f()
}

/// Polls a future within a scope. Tasks that it spawns do not inherit the scope.
pub async fn scoped<F: Future>(key: Option<String>, future: F) -> F::Output {
    let mut future = Box::pin(future);
    std::future::poll_fn(|cx| match &key {
        Some(key) => with_scope(key, || future.as_mut().poll(cx)),
        None => future.as_mut().poll(cx),
    })
    .await
}

/// Returns the key of the innermost [`with_scope`] or [`scoped`].
#[must_use]
pub fn scope() -> Option<String> {
    SCOPE.with_borrow(Clone::clone)
}

/// The record of a listener in use. The socket stays open until this is dropped too.
#[derive(Debug, Default)]
pub struct Registration {
    id: Option<u64>,
    is_inherited: bool,
    connections: Option<Connections>,
}

impl Registration {
    /// Returns whether the socket came from the previous server.
    #[must_use]
    pub fn is_inherited(&self) -> bool {
        self.is_inherited
    }

    /// Returns the handle for passing on this listener's connections, if it has a scope.
    #[must_use]
    pub fn connections(&self) -> Option<Connections> {
        self.connections.clone()
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if let Some(id) = self.id.filter(|_| !in_progress()) {
            registry().listeners.remove(&id);
        }
    }
}

fn listener_name(scope: &str, name: &str) -> String {
    format!("listener {scope} {name}")
}

/// Returns the inherited socket called `name`, or else the one from `bind`, in non-blocking mode.
///
/// # Errors
/// When `bind` fails or no descriptor is left.
pub fn listen<S: AsFd + From<OwnedFd>>(
    scope: Option<&str>,
    name: &str,
    bind: impl FnOnce() -> io::Result<S>,
) -> io::Result<(S, Registration)> {
    let inherited = scope.and_then(|scope| registry().claim(&listener_name(scope, name)));
    let is_inherited = inherited.is_some();
    let socket = inherited.map_or_else(bind, |fd| Ok(fd.into()))?;
    rustix::io::ioctl_fionbio(&socket, true)?;
    let Some(scope) = scope else {
        return Ok((socket, Registration::default()));
    };
    let connections = Connections {
        scope: scope.into(),
        listener_inode: inode(&socket)?,
    };
    let duplicate = socket.as_fd().try_clone_to_owned()?;
    let mut registry = registry();
    let id = registry.new_id();
    registry.listeners.insert(id, (listener_name(scope, name), duplicate));
    let registration = Registration {
        id: Some(id),
        is_inherited,
        connections: Some(connections),
    };
    Ok((socket, registration))
}

/// Calls [`listen`] for a unix socket. An inherited socket whose file was removed is replaced.
///
/// # Errors
/// As [`listen`].
pub fn listen_at_path<S: AsFd + From<OwnedFd>>(
    scope: Option<&str>,
    path: &Path,
    bind: impl FnOnce() -> io::Result<S>,
) -> io::Result<(S, Registration)> {
    let name = format!("unix:{}", path.display());
    if let Some(scope) = scope.filter(|_| !path.exists()) {
        drop(registry().claim(&listener_name(scope, &name)));
    }
    listen(scope, &name, bind)
}

/// Binds a TCP listener with the largest accept queue that the system allows.
///
/// # Errors
/// As [`TcpListener::bind`].
pub fn bind_tcp(address: impl ToSocketAddrs) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(address)?;
    rustix::net::listen(&listener, BACKLOG)?;
    Ok(listener)
}

/// Removes a listener's socket file, unless the next server is about to take the listener over.
pub fn remove_socket_file(path: &Path) {
    if !in_progress() {
        let _ = std::fs::remove_file(path);
    }
}

/// Returns a number that identifies a socket in every process that holds it.
fn inode(socket: impl AsFd) -> io::Result<u64> {
    Ok(rustix::fs::fstat(socket)?.st_ino)
}

/// A connection from the previous server.
#[derive(Debug)]
pub struct InheritedConnection {
    /// The socket, in non-blocking mode.
    pub socket: OwnedFd,
    /// Bytes that were read from the socket and not yet processed.
    pub buffered: Vec<u8>,
}

/// A handle for passing the connections of one listener between servers.
#[derive(Debug, Clone)]
pub struct Connections {
    scope: Arc<str>,
    listener_inode: u64,
}

impl Connections {
    fn name(&self, protocol: &str) -> String {
        format!("connection {} {protocol}", self.listener_inode)
    }

    /// Leaves a connection for the next server. The caller then closes its descriptor without `shutdown`.
    ///
    /// # Errors
    /// When no descriptor or memory is left.
    pub fn park(&self, protocol: &str, socket: impl AsFd, buffered: &[u8]) -> io::Result<()> {
        let socket = socket.as_fd().try_clone_to_owned()?;
        if !buffered.is_empty() {
            save_state(&self.scope, &format!("buffer {}", inode(&socket)?), buffered)?;
        }
        registry().parked.push((self.name(protocol), socket));
        Ok(())
    }

    /// Takes the connections that the previous server parked under `protocol`.
    #[must_use]
    pub fn take(&self, protocol: &str) -> Vec<InheritedConnection> {
        let name = self.name(protocol);
        let sockets: Vec<_> = registry().parked.extract_if(.., |(n, _)| *n == name).collect();
        let resume = |(_, socket)| {
            let buffered = take_state(&self.scope, &format!("buffer {}", inode(&socket).ok()?)).unwrap_or_default();
            Some(InheritedConnection { socket, buffered })
        };
        sockets.into_iter().filter_map(resume).collect()
    }

    /// Records, until the guard is dropped, that an upgrade would cut something off. See [`blocker`].
    #[must_use]
    pub fn block_upgrade(&self, reason: String) -> BlockerGuard {
        let mut registry = registry();
        let id = registry.new_id();
        registry.blockers.insert(id, (Arc::clone(&self.scope), reason));
        BlockerGuard(id)
    }
}

/// A reason to refuse an upgrade. Dropping it withdraws the reason.
#[derive(Debug)]
pub struct BlockerGuard(u64);

impl Drop for BlockerGuard {
    fn drop(&mut self) {
        registry().blockers.remove(&self.0);
    }
}

/// Returns the oldest reason against an upgrade within a scope or its parts.
#[must_use]
pub fn blocker(scope: &str) -> Option<String> {
    registry().blockers.values().find_map(|(owner, reason)| {
        let part = owner.strip_prefix(scope)?;
        (part.is_empty() || part.starts_with('/')).then(|| reason.clone())
    })
}

/// Leaves an open file for the next server.
pub fn save_file(scope: &str, name: &str, file: File) {
    registry().parked.push((format!("state {scope} {name}"), file.into()));
}

/// Takes the file that the previous server passed to [`save_file`]. Its offset is unchanged.
#[must_use]
pub fn take_file(scope: &str, name: &str) -> Option<File> {
    registry().claim(&format!("state {scope} {name}")).map(File::from)
}

/// Leaves bytes for the next server in a memory file, which needs no disk.
///
/// # Errors
/// When no descriptor or memory is left.
pub fn save_state(scope: &str, name: &str, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::from(rustix::fs::memfd_create("qd-handover", MemfdFlags::CLOEXEC)?);
    file.write_all(bytes)?;
    save_file(scope, name, file);
    Ok(())
}

/// Takes the bytes that the previous server passed to [`save_state`].
#[must_use]
pub fn take_state(scope: &str, name: &str) -> Option<Vec<u8>> {
    let mut file = take_file(scope, name)?;
    let mut bytes = Vec::new();
    file.rewind().and_then(|()| file.read_to_end(&mut bytes)).ok()?;
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use std::{net::TcpStream, os::unix::net::UnixStream};

    use super::*;

    /// A single test, because the registry belongs to the process.
    #[test]
    fn listeners_and_connections_reach_the_same_scope() {
        let open = |scope| listen(Some(scope), "main", || bind_tcp("127.0.0.1:0")).unwrap();
        drop(open("closed"));
        let (first, second) = (open("1"), open("2/source"));
        let address = second.0.local_addr().unwrap();
        let connections = second.1.connections().unwrap();

        let guard = connections.block_upgrade("a tunnel".into());
        assert_eq!((blocker("1"), blocker("2").as_deref()), (None, Some("a tunnel")));
        drop(guard);
        assert_eq!(blocker("2"), None);

        begin();
        let (mut client, served) = UnixStream::pair().unwrap();
        connections.park("lines", served, b"half a ").unwrap();
        drop((first, second));
        TcpStream::connect(address).expect("the listener stays open");
        client.write_all(b"line").unwrap();
        import(export());

        assert!(!open("closed").1.is_inherited());
        let (listener, registration) = open("2/source");
        assert_eq!(listener.local_addr().unwrap(), address);
        let InheritedConnection { socket, mut buffered } = registration.connections().unwrap().take("lines").remove(0);
        UnixStream::from(socket).take(4).read_to_end(&mut buffered).unwrap();
        assert_eq!(buffered, b"half a line");
        close_unclaimed();
        assert!(!open("1").1.is_inherited());
    }
}
