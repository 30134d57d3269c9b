//! The session's listening sockets: accepts clients, also when descriptors run out, and restores a removed socket file.

use std::{
    io,
    os::unix::net::UnixStream,
    time::{Duration, Instant},
};

use qd_os::descriptors::Reserve;
use qd_sockets::{Claim, SocketError};
use tracing::{info, warn};

use crate::{
    client::Client,
    messages::Level,
    reactor::{Interest, Token},
    session::Session,
};

/// Clients that can still connect after engines have used up all descriptors.
const RESERVED_DESCRIPTORS: usize = 4;
/// Pause after a failed `accept`, which would otherwise be retried in a busy loop.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

pub(crate) struct Listeners {
    /// The socket that the holder keeps across servers.
    pub(crate) inherited: Claim,
    /// The socket that this server bound after the inherited one's file was removed.
    replacement: Option<Claim>,
    pub(crate) reserve: Reserve,
    paused_until: Option<Instant>,
    is_failing: bool,
}

impl Listeners {
    pub(crate) fn new(inherited: Claim) -> Self {
        Self {
            inherited,
            replacement: None,
            reserve: Reserve::new(RESERVED_DESCRIPTORS),
            paused_until: None,
            is_failing: false,
        }
    }

    /// Returns the claim that holds the session's name.
    fn current(&mut self) -> &mut Claim {
        self.replacement.as_mut().unwrap_or(&mut self.inherited)
    }

    fn all(&self) -> impl Iterator<Item = &Claim> {
        std::iter::once(&self.inherited).chain(&self.replacement)
    }

    pub(crate) fn next_connection(&self) -> io::Result<Option<UnixStream>> {
        for claim in self.all() {
            match claim.listener.accept() {
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                other => return other.map(|(stream, _)| Some(stream)),
            }
        }
        Ok(None)
    }

    /// Refuses connections from now on, although the holder has the socket open until it exits.
    pub(crate) fn close(&self) {
        let _ = rustix::net::shutdown(&self.inherited.listener, rustix::net::Shutdown::Read);
    }
}

impl Session {
    /// Accepts one connection; the level-triggered loop returns for the next.
    pub(crate) fn accept(&mut self) {
        let mut accepted = self.listeners.next_connection();
        match &accepted {
            Err(e) if !self.listeners.is_failing => {
                let text = format!("cannot accept more than a few clients: {e}; close panes or raise `ulimit -n`");
                self.broadcast(Level::Error, &text);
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
                self.restore_socket();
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
    pub(crate) fn add_client(&mut self, stream: UnixStream) {
        let id = self.next_client;
        self.next_client += 1;
        let watch = |()| self.reactor.add(&stream, Token::Client(id), Interest::Read);
        if let Err(e) = stream.set_nonblocking(true).and_then(watch) {
            warn!("cannot watch a client: {e}");
            return;
        }
        let rate = f64::from(self.config.frame_rate);
        let mut client = Client::new(id, stream, &self.theme, rate, Instant::now());
        client.send_raw(&qd_proto::Hello::ours().to_bytes());
        self.clients.insert(id, client);
    }

    /// Binds a new socket if the session's socket file was removed, for clients that cannot use its pin.
    pub(crate) fn restore_socket(&mut self) {
        if self.listeners.current().is_linked() {
            return;
        }
        match self.bind_replacement() {
            Ok(()) => info!(dir = %self.options.sockets.path().display(), "restored the session's socket"),
            Err(e) => warn!("cannot restore the session's socket: {e}"),
        }
    }

    fn bind_replacement(&mut self) -> Result<(), Box<dyn std::error::Error>> {
        self.options.sockets = self.options.sockets.reopen()?;
        self.factories.set_socket_dir(self.options.sockets.path());
        self.listeners.current().remove_files();
        let claim = self.options.sockets.claim_files(&self.name)?;
        claim.listener.set_nonblocking(true)?;
        self.reactor.add(&claim.listener, Token::Listener, Interest::Read)?;
        self.retire_replacement();
        self.listeners.replacement = Some(claim);
        self.options.sockets.link_engines();
        Ok(())
    }

    /// Closes the socket that this server bound, after accepting the clients that wait on it.
    pub(crate) fn retire_replacement(&mut self) {
        let Some(old) = self.listeners.replacement.take() else {
            return;
        };
        self.reactor.remove(&old.listener);
        old.remove_files();
        while let Ok((stream, _)) = old.listener.accept() {
            self.add_client(stream);
        }
    }

    /// Renames the socket and the lock.
    pub(crate) fn rename_claim(&mut self, new: &str) -> Result<(), SocketError> {
        self.restore_socket();
        self.listeners.current().rename(&self.options.sockets, new)
    }
}
