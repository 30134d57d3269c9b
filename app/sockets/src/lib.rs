//! Session sockets: one socket and one lock file per session, in a private directory (0700). The server holds the lock
//! while it runs, so two servers never share a name, and a socket without a lock is stale and may be removed.
//! The module `discovery` finds sessions whose files are elsewhere or were removed.

mod discovery;
mod processes;
mod renamed;
mod stuck;
mod unnamed;

use std::{
    collections::BTreeSet,
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::{
        fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt},
        net::{UnixListener, UnixStream},
    },
    path::{Path, PathBuf},
    time::Duration,
};

use qd_config::Paths;
use qd_os::{
    mounts,
    socket::{SocketPin, is_same_file, pinned_by},
};
use qd_proto::{ClientMsg, Hello, ProtoError, Purpose, ServerMsg};
use rustix::{
    fs::{Access, FlockOperation, flock},
    net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType},
};

pub use discovery::durable_dir;
use discovery::{Discovered, candidate_dirs, is_session, sockets_in, subdirectories};
pub use renamed::SocketId;
use renamed::links_to;
pub use stuck::SessionEnd;

/// How long a server is given to restore its socket file after a signal.
const RESTORE_WAIT: Duration = Duration::from_millis(150);
/// How long a client waits for room in a server's queue of connections, which a stuck server never empties.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest session name, in bytes: with the directory it must fit a socket address (108 bytes).
pub const MAX_NAME: usize = 48;

/// An error in creating or connecting to a session's socket.
#[derive(Debug, thiserror::Error)]
pub enum SocketError {
    /// The session name is invalid.
    #[error(
        "\u{201c}{0}\u{201d} cannot name a session: use letters, digits, -, _ and ., at most {MAX_NAME} bytes, not beginning with a dot"
    )]
    Name(String),
    /// The directory belongs to another user or is accessible to others.
    #[error("the directory {path} is not safe for sockets: {why}; set XDG_RUNTIME_DIR to a directory of your own")]
    Directory {
        /// The directory.
        path: PathBuf,
        /// The cause.
        why: String,
    },
    /// A server with this name is running.
    #[error("a session named \u{201c}{0}\u{201d} is already running: qd attach {0}")]
    Taken(String),
    /// There is no such session.
    #[error("there is no session named \u{201c}{0}\u{201d}: qd ls lists them, qd attach --create {0} creates it")]
    Missing(String),
    /// A file system operation failed.
    #[error("{what} {path}: {source}")]
    Io {
        /// The operation.
        what: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// A protocol error.
    #[error(transparent)]
    Proto(#[from] ProtoError),
}

fn io_at<'a>(what: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> SocketError + 'a {
    move |source| SocketError::Io {
        what,
        path: path.to_owned(),
        source,
    }
}

/// Validates a session name. Fails with [`SocketError::Name`] if it is invalid.
pub fn check_name(name: &str) -> Result<(), SocketError> {
    let ok = !name.is_empty()
        && name.len() <= MAX_NAME
        && !name.starts_with(['.', '-'])
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.') || is_visible_non_ascii(c));
    if ok {
        Ok(())
    } else {
        Err(SocketError::Name(name.to_owned()))
    }
}

fn is_visible_non_ascii(c: char) -> bool {
    let is_format = matches!(c, '\u{ad}' | '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}');
    !(c.is_ascii() || c.is_control() || c.is_whitespace() || is_format)
}

/// The directory of the sockets.
#[derive(Debug, Clone)]
pub struct SocketDir {
    dir: PathBuf,
    /// The user's directories, when sessions are also looked for outside `dir`.
    paths: Option<Paths>,
}

/// A server's socket and lock. Their files are removed on drop.
#[derive(Debug)]
pub struct Claim {
    /// The listening socket.
    pub listener: UnixListener,
    lock: Option<File>,
    /// Keeps the socket reachable without its file.
    pub pin: Option<SocketPin>,
    socket: PathBuf,
    lock_path: PathBuf,
    /// The only process that may connect to a socket without a file.
    only_client: Option<u32>,
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.remove_files();
    }
}

impl Claim {
    /// Returns whether the socket's file is in place, or it needs none.
    pub fn is_linked(&self) -> bool {
        self.only_client.is_some() || self.pin.as_ref().is_some_and(|pin| pin.is_at(&self.socket))
    }

    /// Removes those of the claim's files that no other server has replaced.
    pub fn remove_files(&self) {
        let Some(lock) = &self.lock else { return };
        if self.is_linked() {
            for link in links_to(&self.socket) {
                let _ = fs::remove_file(link);
            }
            let _ = fs::remove_file(&self.socket);
        }
        if is_same_file(lock, &self.lock_path) {
            let _ = fs::remove_file(&self.lock_path);
        }
    }

    /// Pins an inherited socket by its file. That is the right one while the lock beside it is ours.
    fn pin_file(&mut self) {
        if self.pin.is_none()
            && self
                .lock
                .as_ref()
                .is_some_and(|lock| is_same_file(lock, &self.lock_path))
        {
            self.pin = SocketPin::open(&self.socket).ok();
        }
    }

    /// Renames the session. The old name is free, and a link until another session claims it. Fails with
    /// [`SocketError::Taken`] if a server with the new name is running.
    pub fn rename(&mut self, dir: &SocketDir, new: &str) -> Result<(), SocketError> {
        let mut place = dir.claim(new)?;
        // Renaming over the new claim's files means that the name is never unlocked.
        fs::rename(&self.lock_path, &place.lock_path).map_err(io_at("cannot rename", &self.lock_path))?;
        fs::rename(&self.socket, &place.socket).map_err(io_at("cannot rename", &self.socket))?;
        place.lock = None;
        let old = std::mem::replace(&mut self.socket, place.socket.clone());
        self.lock_path.clone_from(&place.lock_path);
        for link in links_to(&old) {
            let _ = fs::remove_file(&link).and_then(|()| std::os::unix::fs::symlink(&self.socket, link));
        }
        let _ = std::os::unix::fs::symlink(&self.socket, old);
        Ok(())
    }

    /// Updates the paths after another process renamed the session.
    pub fn is_called(&mut self, dir: &SocketDir, name: &str) {
        self.socket = dir.socket(name);
        self.lock_path = dir.lock_path(name);
        self.pin_file();
    }

    /// Returns the descriptors for another process to inherit, with the lock. The files stay.
    #[must_use]
    pub fn into_parts(mut self) -> Option<(UnixListener, File)> {
        let lock = self.lock.take()?;
        self.listener.try_clone().ok().map(|l| (l, lock))
    }
}

impl SocketDir {
    /// Opens the directory, creating it if needed, and makes it private. Fails with [`SocketError::Directory`] if it
    /// belongs to another user or is not a directory.
    pub fn open(dir: &Path) -> Result<Self, SocketError> {
        let unsafe_dir = |why: &str| SocketError::Directory {
            path: dir.to_owned(),
            why: why.to_owned(),
        };
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(dir)
            .map_err(io_at("cannot create", dir))?;
        let meta = fs::symlink_metadata(dir).map_err(io_at("cannot inspect", dir))?;
        if !meta.is_dir() {
            return Err(unsafe_dir("it is not a directory"));
        }
        if meta.uid() != rustix::process::geteuid().as_raw() {
            return Err(unsafe_dir("it belongs to another user"));
        }
        if meta.mode() & 0o077 != 0 {
            fs::set_permissions(dir, fs::Permissions::from_mode(0o700)).map_err(|e| {
                unsafe_dir(&format!(
                    "others can access it, and its permissions cannot be changed ({e})"
                ))
            })?;
        }
        Ok(Self {
            dir: dir.to_owned(),
            paths: None,
        })
    }

    /// Opens the first directory in which the user can create sockets, and finds the sessions of other logins too.
    /// If there is no such directory, existing sessions are still found.
    #[must_use]
    pub fn for_user(paths: &Paths) -> Self {
        let dirs = candidate_dirs(paths);
        let usable = dirs.iter().find(|dir| Self::open_for_sessions(dir).is_ok());
        let dir = usable.or_else(|| dirs.iter().rfind(|dir| mounts::responds(dir)));
        Self::at(dir.map_or(Path::new(mounts::NO_DIRECTORY), PathBuf::as_path), paths)
    }

    /// As [`SocketDir::for_user`] for a directory that was opened earlier and may have been removed since.
    #[must_use]
    pub fn at(dir: &Path, paths: &Paths) -> Self {
        Self {
            dir: dir.to_owned(),
            paths: Some(paths.clone()),
        }
    }

    /// Like [`SocketDir::open`], but also fails if the directory hangs or has no room for a socket.
    pub fn open_for_sessions(dir: &Path) -> Result<Self, SocketError> {
        mounts::check(dir).map_err(io_at("cannot open", dir))?;
        let opened = Self::open(dir)?;
        // A socket and its lock file need two inodes and no blocks.
        let writable = rustix::fs::access(dir, Access::WRITE_OK).and_then(|()| match rustix::fs::statvfs(dir)? {
            fs if fs.f_files > 0 && fs.f_favail < 2 => Err(rustix::io::Errno::NOSPC),
            _ => Ok(()),
        });
        writable.map_err(|e| io_at("cannot create a socket in", dir)(e.into()))?;
        Ok(opened)
    }

    /// Opens the directory again after its removal, or a fallback. `XDG_RUNTIME_DIR` itself is left for the system to create.
    pub fn reopen(&self) -> Result<Self, SocketError> {
        let Some(paths) = &self.paths else {
            return Self::open(&self.dir);
        };
        let has_parent = |dir: &Path| mounts::responds(dir) && dir.parent().is_some_and(Path::is_dir);
        let usable = |dir: &PathBuf| has_parent(dir) && Self::open_for_sessions(dir).is_ok();
        let dir = candidate_dirs(paths)
            .into_iter()
            .find(usable)
            .ok_or_else(|| SocketError::Directory {
                path: self.dir.clone(),
                why: "neither it nor a fallback is writable".to_owned(),
            })?;
        Ok(Self::at(&dir, paths))
    }

    fn discover(&self) -> Discovered {
        let Some(paths) = &self.paths else {
            return Discovered::default();
        };
        let found = Discovered::scan(paths);
        if !found.request_restore() {
            return found;
        }
        std::thread::sleep(RESTORE_WAIT);
        Discovered::scan(paths)
    }

    /// Returns whether a missing session may only be between two servers. Under the first release's holder, one whose
    /// socket file was removed is unreachable for that moment.
    #[must_use]
    pub fn may_be_restarting(&self) -> bool {
        self.paths
            .as_ref()
            .is_some_and(|paths| Discovered::scan(paths).has_unpinned)
    }

    /// Links the control sockets of running engines into this directory where their files are missing, and removes
    /// outdated links.
    pub fn link_engines(&self) {
        let Some(paths) = &self.paths else { return };
        let engines = Discovered::scan(paths).engines;
        let running = engines.keys().map(|(kind, _)| kind.clone());
        for kind in BTreeSet::from_iter(subdirectories(&self.dir).chain(running)) {
            let dir = self.dir.join(&kind);
            let of_kind = engines.iter().filter(|((directory, _), _)| *directory == kind);
            let links: Vec<_> = of_kind
                .map(|((_, name), target)| (dir.join(format!("{name}.sock")), target))
                .collect();
            for path in fs::read_dir(&dir)
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| entry.path())
            {
                // The descriptor that such a link names may have been reused for another socket.
                if fs::read_link(&path).is_ok_and(|to| to.starts_with("/proc") && !links.contains(&(path.clone(), &to)))
                {
                    let _ = fs::remove_file(path);
                }
            }
            for (link, target) in links.into_iter().filter(|(link, target)| link != *target) {
                // Clears a dangling link, or the socket of a process that was killed.
                let is_dead =
                    |e: io::Error| matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused);
                if UnixStream::connect(&link).is_err_and(is_dead) && UnixStream::connect(target).is_ok() {
                    let _ = fs::remove_file(&link);
                }
                let _exists =
                    qd_os::private::create_dir_all(&dir).and_then(|()| std::os::unix::fs::symlink(target, link));
            }
        }
    }

    /// Returns the path of a session's socket.
    #[must_use]
    pub fn socket(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.sock"))
    }

    fn lock_path(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.lock"))
    }

    /// Returns the directory's path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.dir
    }

    /// Claims a name: takes its lock, removes a stale socket and listens. Fails with [`SocketError::Taken`] if a server
    /// with this name is running.
    pub fn claim(&self, name: &str) -> Result<Claim, SocketError> {
        let running = self.paths.as_ref().map(Discovered::scan).unwrap_or_default().sessions;
        if connect_to(name, running).is_some() {
            return Err(SocketError::Taken(name.to_owned()));
        }
        self.claim_files(name)
    }

    /// Claims a name in this directory only. Use it right after [`SocketDir::connect`] has searched the others.
    pub fn claim_files(&self, name: &str) -> Result<Claim, SocketError> {
        Self::open(&self.dir)?;
        check_name(name)?;
        let lock_path = self.lock_path(name);
        let socket = self.socket(name);
        loop {
            let lock = OpenOptions::new()
                .create(true)
                .truncate(false)
                .write(true)
                .mode(0o600)
                .open(&lock_path)
                .map_err(io_at("cannot open", &lock_path))?;
            if flock(&lock, FlockOperation::NonBlockingLockExclusive).is_err() {
                return Err(SocketError::Taken(name.to_owned()));
            }
            // The previous owner removes the file on exit, and a lock on a removed file protects nothing.
            let same = fs::metadata(&lock_path).is_ok_and(|m| lock.metadata().is_ok_and(|n| n.ino() == m.ino()));
            if !same {
                continue;
            }
            match fs::remove_file(&socket) {
                Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(io_at("cannot remove", &socket)(e)),
                _ => {}
            }
            let listener = UnixListener::bind(&socket).map_err(io_at("cannot listen on", &socket))?;
            fs::set_permissions(&socket, fs::Permissions::from_mode(0o600))
                .map_err(io_at("cannot set the permissions of", &socket))?;
            return Ok(Claim {
                listener,
                lock: Some(lock),
                pin: Some(SocketPin::open(&socket).map_err(io_at("cannot open", &socket))?),
                socket,
                lock_path,
                only_client: None,
            });
        }
    }

    /// Takes over a claim that another process created.
    #[must_use]
    pub fn inherit(&self, name: &str, listener: UnixListener, lock: File) -> Claim {
        let holder_pins = pinned_by(std::os::unix::process::parent_id()).unwrap_or_default();
        let mut claim = Claim {
            listener,
            lock: Some(lock),
            pin: holder_pins
                .into_iter()
                .find(is_session)
                .and_then(|s| SocketPin::open(&s.proc_path).ok()),
            socket: self.socket(name),
            lock_path: self.lock_path(name),
            only_client: None,
        };
        claim.pin_file();
        claim
    }

    /// Connects to a session without a handshake. A stale socket is removed. Fails with [`SocketError::Missing`] when
    /// no server listens. Only a directory from [`SocketDir::open`] accepts the former name of a session.
    pub fn connect(&self, name: &str) -> Result<UnixStream, SocketError> {
        check_name(name)?;
        let path = self.socket(name);
        let connected = if self.paths.is_some() && self.renamed_to(name).is_some() {
            Err(io::ErrorKind::NotFound.into())
        } else {
            connect_path(&path)
        };
        match connected {
            Ok(stream) => return Ok(stream),
            Err(e) if e.kind() == io::ErrorKind::ConnectionRefused => self.sweep(name),
            // The server may have restored a removed file since the attempt.
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            Err(e) if path.exists() => return Err(io_at("cannot connect to", &path)(e)),
            Err(_) => {}
        }
        let found = self.discover();
        connect_to(name, [found.sessions, found.holders].concat()).ok_or_else(|| SocketError::Missing(name.to_owned()))
    }

    /// Removes a session's files if its server is dead.
    fn sweep(&self, name: &str) {
        let path = self.lock_path(name);
        let dead = match OpenOptions::new().write(true).open(&path) {
            Ok(f) => flock(&f, FlockOperation::NonBlockingLockExclusive).is_ok(),
            Err(e) => e.kind() == io::ErrorKind::NotFound,
        };
        if dead {
            let _ = fs::remove_file(self.socket(name));
            let _ = fs::remove_file(path);
        }
    }

    /// Returns the sorted names of running sessions, and removes stale sockets. Fails when the directory cannot be
    /// read.
    pub fn names(&self) -> Result<Vec<String>, SocketError> {
        if self.paths.is_none() {
            fs::read_dir(&self.dir).map_err(io_at("cannot read", &self.dir))?;
        }
        let mut out = Vec::new();
        for (name, path) in sockets_in(&self.dir).chain(self.discover().sessions) {
            if out.contains(&name) {
                continue;
            }
            match connect_path(&path) {
                connected if is_listening(&connected) => out.push(name),
                Err(e) if e.kind() == io::ErrorKind::ConnectionRefused && path == self.socket(&name) => {
                    self.sweep(&name)
                }
                _ => {}
            }
        }
        out.sort();
        Ok(out)
    }

    /// Sends one request to a session and waits for the response. Fails when it cannot be reached, closes the
    /// connection first, or has another protocol version.
    pub fn ask(&self, name: &str, purpose: Purpose) -> Result<ServerMsg, SocketError> {
        self.exchange(name, &ClientMsg::Open(purpose))
    }

    /// Runs an action whose programs get the caller's variables. An older server runs it without them.
    pub fn request_with_environment(
        &self,
        name: &str,
        request: qd_proto::ActionRequest,
        environment: &qd_proto::CallerEnvironment,
    ) -> Result<ServerMsg, SocketError> {
        self.exchange(name, &(ClientMsg::Open(Purpose::Action(request)), environment))
    }

    fn exchange(&self, name: &str, frame: &impl serde::Serialize) -> Result<ServerMsg, SocketError> {
        let mut stream = self.connect(name)?;
        greet(&mut stream)?;
        qd_proto::write_msg(&mut stream, frame)?;
        qd_proto::read_msg(&mut stream)?.ok_or_else(|| SocketError::Missing(name.to_owned()))
    }
}

/// Connects to the first socket of this name that accepts.
fn connect_to(name: &str, sockets: Vec<(String, PathBuf)>) -> Option<UnixStream> {
    let mut named = sockets.into_iter().filter(|(other, _)| other == name);
    named.find_map(|(_, path)| connect_path(&path).ok())
}

/// Connects to a socket. Fails with [`io::ErrorKind::WouldBlock`] if its queue of connections stays full.
fn connect_path(path: &Path) -> io::Result<UnixStream> {
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    let (stream, address) = (UnixStream::from(socket), SocketAddrUnix::new(path)?);
    stream.set_write_timeout(Some(CONNECT_TIMEOUT))?;
    rustix::io::retry_on_intr(|| rustix::net::connect(&stream, &address))?;
    stream.set_write_timeout(None)?;
    Ok(stream)
}

/// Returns whether the result of [`connect_path`] shows a server, which may be stuck.
fn is_listening(connected: &io::Result<UnixStream>) -> bool {
    connected
        .as_ref()
        .err()
        .is_none_or(|error| error.kind() == io::ErrorKind::WouldBlock)
}

/// Performs the handshake on a new connection. Fails when the peer is not a server of this protocol version.
pub fn greet(stream: &mut UnixStream) -> Result<(), ProtoError> {
    stream.write_all(&Hello::ours().to_bytes())?;
    qd_proto::read_hello(stream)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_checked() {
        for good in ["a", "main", "web-1", "x_y.z", "café", "作業", &"n".repeat(48)] {
            assert!(check_name(good).is_ok(), "{good}");
        }
        for bad in ["", ".x", "-x", "a/b", "a b", "a\u{202e}", "a\u{9b}", &"n".repeat(49)] {
            assert!(check_name(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_dead_socket_is_cleared_and_a_living_one_is_kept() {
        let tmp = tempfile::tempdir().unwrap();
        let dir = SocketDir::open(tmp.path()).unwrap();
        let claim = dir.claim("a").unwrap();
        assert!(matches!(dir.claim("a"), Err(SocketError::Taken(_))));
        assert_eq!(dir.names().unwrap(), ["a"]);
        // A server that was killed leaves its files, without the lock.
        let (listener, lock) = claim.into_parts().unwrap();
        drop(listener);
        drop(lock);
        assert!(dir.socket("a").exists());
        assert!(matches!(dir.connect("a"), Err(SocketError::Missing(_))));
        assert!(!dir.socket("a").exists());
        let again = dir.claim("a").unwrap();
        drop(again);
        assert!(!dir.socket("a").exists());
    }

    #[test]
    fn a_socket_file_that_reappears_during_a_connect_is_no_io_error() {
        let tmp = tempfile::tempdir().unwrap();
        let dir = SocketDir::open(tmp.path()).unwrap();
        let claim = dir.claim("a").unwrap();
        let (socket, aside) = (dir.socket("a"), tmp.path().join("aside"));
        std::thread::scope(|scope| {
            let mover = scope.spawn(|| {
                for _ in 0..5000 {
                    fs::rename(&socket, &aside).unwrap();
                    fs::rename(&aside, &socket).unwrap();
                }
            });
            while !mover.is_finished() {
                match dir.connect("a") {
                    Ok(_client) => drop(claim.listener.accept().unwrap()),
                    Err(error) => assert!(matches!(error, SocketError::Missing(_)), "{error}"),
                }
            }
        });
    }

    #[test]
    fn the_old_name_still_connects_after_a_rename() {
        let tmp = tempfile::tempdir().unwrap();
        let dir = SocketDir::open(tmp.path()).unwrap();
        let mut claim = dir.claim("a").unwrap();
        let other = dir.claim("b").unwrap();
        assert!(matches!(claim.rename(&dir, "b"), Err(SocketError::Taken(_))));
        claim.rename(&dir, "c").unwrap();
        assert_eq!(dir.names().unwrap(), ["b", "c"]);
        assert!(dir.connect("a").is_ok() && dir.connect("c").is_ok());
        assert!(matches!(dir.claim("c"), Err(SocketError::Taken(_))));
        drop(other);
        // A new session can claim the old name.
        let third = dir.claim("a").unwrap();
        drop(claim);
        assert_eq!(dir.names().unwrap(), ["a"]);
        drop(third);
        assert_eq!(fs::read_dir(tmp.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_directory_open_to_others_is_closed() {
        let tmp = tempfile::tempdir().unwrap();
        let path = tmp.path().join("open");
        fs::create_dir(&path).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o777)).unwrap();
        SocketDir::open(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o700);
        let file = tmp.path().join("file");
        fs::write(&file, "").unwrap();
        assert!(SocketDir::open(&file).is_err());
    }
}
