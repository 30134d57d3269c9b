//! The session's listening sockets: accepts clients, also when descriptors run out, and restores a removed socket file.

use std::{
    io,
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::net::UnixStream,
    },
    sync::Arc,
    time::{Duration, Instant},
};

use qd_os::descriptors::Reserve;
use qd_sockets::{Claim, SocketError};
use tracing::{info, warn};

use super::{Clients, connection::Client};
use crate::{
    chrome::{Chrome, Level},
    event_loop::{Interest, Token},
    files,
    settings::Settings,
};

/// Clients that can still connect after engines have used up all descriptors.
const RESERVED_DESCRIPTORS: usize = 4;
/// Pause after a failed `accept`, which would otherwise be retried in a busy loop.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The claims are shared with the threads that use their files, and with no other.
pub(super) struct Listeners {
    /// The socket that the holder keeps across servers.
    inherited: Arc<Claim>,
    /// The socket that this server bound after the inherited one's file was removed.
    replacement: Option<Arc<Claim>>,
    pub(super) reserve: Reserve,
    paused_until: Option<Instant>,
    is_failing: bool,
}

impl Listeners {
    pub(super) fn new(inherited: Claim) -> Self {
        Self {
            inherited: Arc::new(inherited),
            replacement: None,
            reserve: Reserve::new(RESERVED_DESCRIPTORS),
            paused_until: None,
            is_failing: false,
        }
    }

    /// Returns the claim that holds the session's name.
    fn current(&mut self) -> &mut Arc<Claim> {
        self.replacement.as_mut().unwrap_or(&mut self.inherited)
    }

    fn all(&self) -> impl Iterator<Item = &Arc<Claim>> {
        std::iter::once(&self.inherited).chain(&self.replacement)
    }

    fn next_connection(&self) -> io::Result<Option<UnixStream>> {
        for claim in self.all() {
            match claim.accept() {
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                other => return other,
            }
        }
        Ok(None)
    }
}

/// Removes a claim's files. If they do not respond, the claim is leaked, because dropping it would try again.
fn remove_files(claim: &Arc<Claim>, settings: &Settings) {
    let shared = Arc::clone(claim);
    let remove = move |_: &std::path::Path| {
        shared.remove_files();
        Ok(())
    };
    if files::with_path(settings.sockets().path(), remove).is_err() {
        std::mem::forget(Arc::clone(claim));
    }
}

impl Clients {
    /// Accepts one connection; the level-triggered loop returns for the next.
    pub(crate) fn accept(&mut self, settings: &mut Settings, chrome: &mut Chrome) {
        let mut accepted = self.listeners.next_connection();
        match &accepted {
            Err(e) if !self.listeners.is_failing => {
                let text = format!("cannot accept more than a few clients: {e}; close panes or raise `ulimit -n`");
                chrome.broadcast(Level::Error, &text);
            }
            _ => {}
        }
        self.listeners.is_failing = accepted.is_err();
        while accepted.is_err() && self.listeners.reserve.release_one() {
            accepted = self.listeners.next_connection();
        }
        match accepted {
            Ok(Some(stream)) => {
                self.add_client(stream);
                self.restore_socket(settings);
            }
            Ok(None) => {}
            Err(_) => {
                self.listeners.paused_until = Some(Instant::now() + ACCEPT_BACKOFF);
                self.watch_listeners(Interest::Nothing);
            }
        }
    }

    /// Resumes accepting when the pause is over, or returns how long it still lasts.
    pub(crate) fn accept_due(&mut self) -> Option<Duration> {
        let left = self.listeners.paused_until?.checked_duration_since(Instant::now());
        if left.is_none() {
            self.listeners.paused_until = None;
            self.watch_listeners(Interest::Read);
        }
        left
    }

    fn watch_listeners(&self, interest: Interest) {
        for claim in self.listeners.all() {
            if let Err(e) = self.reactor.modify(&claim.listener, Token::Listener, interest) {
                warn!("cannot watch the session's socket: {e}");
            }
        }
    }

    /// Greets a new connection.
    pub(super) fn add_client(&mut self, stream: UnixStream) {
        let id = self.next_id;
        self.next_id += 1;
        let watch = |()| self.reactor.add(&stream, Token::Client(id), Interest::Read);
        if let Err(e) = stream.set_nonblocking(true).and_then(watch) {
            warn!("cannot watch a client: {e}");
            return;
        }
        let mut client = Client::new(id, stream);
        client.send_raw(&qd_proto::Hello::ours().to_bytes());
        self.all.insert(id, client);
    }

    /// Binds a new socket if the session's socket file was removed, for clients that cannot use its pin.
    pub(crate) fn restore_socket(&mut self, settings: &mut Settings) {
        let claim = Arc::clone(self.listeners.current());
        let is_linked = files::with_path(settings.sockets().path(), move |_| Ok(claim.is_linked()));
        // A file on a hung mount is not known to be missing.
        if is_linked.unwrap_or(true) {
            return;
        }
        match self.bind_replacement(settings) {
            Ok(()) => info!(dir = %settings.sockets().path().display(), "restored the session's socket"),
            Err(e) => warn!("cannot restore the session's socket: {e}"),
        }
    }

    fn bind_replacement(&mut self, settings: &mut Settings) -> Result<(), Box<dyn std::error::Error>> {
        let (old, name) = (Arc::clone(self.listeners.current()), settings.name().to_owned());
        let old_dir = settings.sockets().clone();
        let bind = move || -> Result<_, SocketError> {
            let dir = old_dir.reopen()?;
            old.remove_files();
            let claim = dir.claim_files(&name)?;
            dir.link_engines();
            Ok((dir, claim))
        };
        // Finding a directory for sockets also resolves the state directory.
        let (dir, claim) = files::run(&settings.options().state_dir, bind)??;
        settings.set_sockets(dir);
        claim.listener.set_nonblocking(true)?;
        self.reactor.add(&claim.listener, Token::Listener, Interest::Read)?;
        self.retire_replacement(settings);
        self.listeners.replacement = Some(Arc::new(claim));
        Ok(())
    }

    /// Closes the socket that this server bound, after accepting the clients that wait on it.
    pub(crate) fn retire_replacement(&mut self, settings: &Settings) {
        let Some(old) = self.listeners.replacement.take() else {
            return;
        };
        self.reactor.remove(&old.listener);
        remove_files(&old, settings);
        while let Ok((stream, _)) = old.listener.accept() {
            self.add_client(stream);
        }
    }

    /// Renames the socket and the lock.
    pub(crate) fn rename_claim(&mut self, new: &str, settings: &mut Settings) -> crate::error::Result<()> {
        self.restore_socket(settings);
        let dir = settings.sockets();
        // The claim cannot move to another thread, from which its listener might never return.
        let claim = Arc::get_mut(self.listeners.current()).filter(|_| files::check_responds(dir.path()).is_ok());
        let claim = claim.ok_or_else(|| {
            format!(
                "cannot rename the session in {}: {}",
                dir.path().display(),
                files::TIMED_OUT
            )
        })?;
        Ok(claim.rename(dir, new)?)
    }

    /// Makes sure that dropping the session does not wait for a directory of sockets that hangs.
    pub(crate) fn abandon_hung_files(&self, settings: &Settings) {
        if files::check_responds(settings.sockets().path()).is_err() {
            self.listeners
                .all()
                .for_each(|claim| std::mem::forget(Arc::clone(claim)));
        }
    }

    /// Refuses connections from now on, although the holder has the socket open until it exits.
    pub(crate) fn stop_listening(&self) {
        let _ = rustix::net::shutdown(&self.listeners.inherited.listener, rustix::net::Shutdown::Read);
    }

    /// Notes the name that the previous server gave the socket.
    pub(crate) fn adopt_name(&mut self, name: &str, settings: &Settings) {
        if let Some(claim) = Arc::get_mut(&mut self.listeners.inherited) {
            claim.is_called(settings.sockets(), name);
        }
        self.agent = super::env::AgentLink::new(settings);
    }

    /// Frees the descriptors that are held back for clients.
    pub(crate) fn release_reserve(&mut self) {
        self.listeners.reserve.release_all();
    }

    pub(crate) fn refill_reserve(&mut self) {
        self.listeners.reserve.refill();
    }

    /// Accepts all waiting connections. Those that `divert` returns become clients.
    pub(crate) fn accept_waiting(&mut self, mut divert: impl FnMut(UnixStream) -> Option<UnixStream>) {
        while let Ok(Some(stream)) = self.listeners.next_connection() {
            if let Some(stream) = divert(stream) {
                self.add_client(stream);
            }
        }
    }

    /// Connects to the socket that the next server inherits.
    pub(crate) fn connect_to_successor(&self) -> io::Result<UnixStream> {
        let pin = self.listeners.inherited.pin.as_ref().ok_or(rustix::io::Errno::NOENT)?;
        UnixStream::connect(pin.proc_path())
    }

    /// Returns the descriptor through which the inherited socket is reached without its file.
    pub(crate) fn pin(&self) -> Option<BorrowedFd<'_>> {
        self.listeners.inherited.pin.as_ref().map(AsFd::as_fd)
    }

    pub(crate) fn set_pin(&mut self, pin: OwnedFd) {
        if let Some(claim) = Arc::get_mut(&mut self.listeners.inherited) {
            claim.pin = Some(pin.into());
        }
    }
}
