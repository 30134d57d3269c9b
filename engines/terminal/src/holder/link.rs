//! The server's side of the holder connection: spawning terminals, adopting existing ones, and receiving exit statuses.

use std::{
    collections::HashMap,
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use super::wire::{FromHolder, RecvOutcome, ToHolder, Wait, receive, send};
use crate::{ExitStatus, ResolvedProgram, SpawnSpec};

/// An error on the connection to the holder.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// The socket failed.
    #[error("cannot communicate with the terminal holder process: {0}")]
    Io(#[from] io::Error),
    /// The holder has exited.
    #[error("the terminal holder process has exited: shells will not survive a server restart")]
    Gone,
    /// The holder sent an unexpected message.
    #[error("unexpected message from the terminal holder process: {0}")]
    Strange(String),
    /// The holder could not start a program.
    #[error("{0}")]
    Failed(String),
}

/// Information about the previous servers of this session.
#[derive(Debug, Clone)]
pub struct InheritedState {
    /// Number of server restarts so far.
    pub restarts: u32,
    /// Exit status of the previous server.
    pub before: Option<ExitStatus>,
    /// Whether to ignore the saved state, because servers that loaded it failed to start.
    pub blank: bool,
    /// Whether the previous server exited for an upgrade.
    pub upgraded: bool,
    /// The executable of a failed upgrade, which never became ready.
    pub refused: Option<PathBuf>,
}

/// A terminal inherited from a previous server.
#[derive(Debug)]
pub struct InheritedTerminal {
    pub(crate) key: u64,
    /// The ID that the server passed when spawning it.
    pub meta: u32,
    pub(crate) pid: i32,
    pub(crate) exit: Option<ExitStatus>,
    /// The original spawn parameters.
    pub spec: SpawnSpec,
    pub(crate) master: OwnedFd,
    pub(crate) store: OwnedFd,
}

impl InheritedTerminal {
    /// Returns the holder's key for this terminal.
    #[must_use]
    pub fn key(&self) -> u64 {
        self.key
    }
}

/// The result of the handshake with the holder.
#[derive(Debug)]
pub struct Handshake {
    /// The session's listening socket.
    pub listener: OwnedFd,
    /// The session's lock.
    pub lock: OwnedFd,
    /// The memory file that stores the session's state.
    pub state: OwnedFd,
    /// Information about previous servers.
    pub was: InheritedState,
    /// The inherited terminals.
    pub held: Vec<InheritedTerminal>,
}

/// A server's connection to its holder. Clones share the connection.
#[derive(Debug, Clone)]
pub struct Link {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    socket: OwnedFd,
    exits: Mutex<Exits>,
}

#[derive(Debug, Default)]
struct Exits {
    ended: HashMap<u64, ExitStatus>,
    gone: bool,
}

impl Link {
    /// Performs the handshake on the socket inherited from the holder.
    /// Fails if the peer is not a holder or disconnects.
    pub fn greet(socket: OwnedFd) -> Result<(Self, Handshake), LinkError> {
        let strange = |what: &str| LinkError::Strange(what.to_owned());
        let (held, was, fds) = match receive(&socket, Wait::Yes)? {
            RecvOutcome::Message(
                FromHolder::Hello {
                    held,
                    restarts,
                    before,
                    blank,
                    upgraded,
                    refused,
                },
                fds,
            ) => {
                let was = InheritedState {
                    restarts,
                    before,
                    blank,
                    upgraded,
                    refused,
                };
                (held, was, fds)
            }
            RecvOutcome::Message(other, _) => return Err(LinkError::Strange(format!("{other:?}"))),
            RecvOutcome::Nothing | RecvOutcome::Gone => return Err(LinkError::Gone),
        };
        let [listener, lock, state]: [OwnedFd; 3] = fds
            .try_into()
            .map_err(|_| strange("a handshake without file descriptors"))?;
        let mut list = Vec::new();
        let mut exits = Exits::default();
        while list.len() < held {
            match receive(&socket, Wait::Yes)? {
                RecvOutcome::Message(
                    FromHolder::Held {
                        key,
                        meta,
                        pid,
                        exit,
                        spec,
                    },
                    fds,
                ) => {
                    let [master, store]: [OwnedFd; 2] = fds
                        .try_into()
                        .map_err(|_| strange("a terminal without file descriptors"))?;
                    list.push(InheritedTerminal {
                        key,
                        meta,
                        pid,
                        exit,
                        spec,
                        master,
                        store,
                    });
                }
                RecvOutcome::Message(FromHolder::Exited { key, status }, _) => {
                    exits.ended.insert(key, status);
                }
                RecvOutcome::Message(other, _) => return Err(LinkError::Strange(format!("{other:?}"))),
                RecvOutcome::Nothing | RecvOutcome::Gone => return Err(LinkError::Gone),
            }
        }
        let greeting = Handshake {
            listener,
            lock,
            state,
            was,
            held: list,
        };
        let inner = Arc::new(Inner {
            socket,
            exits: Mutex::new(exits),
        });
        Ok((Self { inner }, greeting))
    }

    fn exits(&self) -> MutexGuard<'_, Exits> {
        self.inner.exits.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the descriptor to poll. Call [`Link::process_messages`] when it is readable.
    #[must_use]
    pub fn fd(&self) -> BorrowedFd<'_> {
        self.inner.socket.as_fd()
    }

    /// Processes pending messages. Returns false if the holder is gone: terminals keep working, but will not outlive
    /// this process.
    pub fn process_messages(&self) -> bool {
        let mut exits = self.exits();
        while !exits.gone {
            match receive(&self.inner.socket, Wait::No) {
                Ok(RecvOutcome::Message(FromHolder::Exited { key, status }, _)) => {
                    exits.ended.insert(key, status);
                }
                Ok(RecvOutcome::Message(..)) => {}
                Ok(RecvOutcome::Nothing) => break,
                Ok(RecvOutcome::Gone) | Err(_) => exits.gone = true,
            }
        }
        !exits.gone
    }

    /// Returns a child's exit status, if it has exited. `over` means that its PTY has reached EOF.
    pub(crate) fn exit(&self, key: u64, pid: i32, over: bool) -> Option<ExitStatus> {
        let here = self.process_messages();
        let known = self.exits().ended.get(&key).copied();
        // Without the holder the status is unknown, but the exit itself can be detected.
        known.or_else(|| {
            let lost = ExitStatus {
                code: None,
                signal: None,
            };
            let pid = rustix::process::Pid::from_raw(pid)?;
            (!here && (over || rustix::process::test_kill_process(pid).is_err())).then_some(lost)
        })
    }

    /// Starts a program on a new PTY. Returns the key, the PID, the master and the store.
    pub(crate) fn spawn(
        &self,
        meta: u32,
        spec: &SpawnSpec,
        resolved: &ResolvedProgram,
    ) -> Result<(u64, i32, OwnedFd, OwnedFd), LinkError> {
        let mut exits = self.exits();
        if exits.gone {
            return Err(LinkError::Gone);
        }
        let request = ToHolder::Spawn {
            meta,
            spec: spec.clone(),
            resolved: Some(resolved.clone()),
        };
        send(&self.inner.socket, &request, &[])?;
        loop {
            match receive(&self.inner.socket, Wait::Yes)? {
                RecvOutcome::Message(FromHolder::Spawned { key, pid }, fds) => {
                    // The kernel drops descriptors that exceed this process's limit.
                    let Ok([master, store]) = <[OwnedFd; 2]>::try_from(fds) else {
                        self.notify(&ToHolder::Release { key });
                        return Err(LinkError::Failed(
                            "cannot open a terminal: too many open files".to_owned(),
                        ));
                    };
                    return Ok((key, pid, master, store));
                }
                RecvOutcome::Message(FromHolder::Failed { why }, _) => return Err(LinkError::Failed(why)),
                RecvOutcome::Message(FromHolder::Exited { key, status }, _) => {
                    exits.ended.insert(key, status);
                }
                RecvOutcome::Message(other, _) => return Err(LinkError::Strange(format!("{other:?}"))),
                RecvOutcome::Nothing | RecvOutcome::Gone => {
                    exits.gone = true;
                    return Err(LinkError::Gone);
                }
            }
        }
    }

    fn notify(&self, message: &ToHolder) {
        // A closed connection is detected on the next receive.
        let _ = send(&self.inner.socket, message, &[]);
    }

    pub(crate) fn release(&self, key: u64) {
        self.exits().ended.remove(&key);
        self.notify(&ToHolder::Release { key });
    }

    /// Releases an inherited terminal that will not be adopted.
    pub fn refuse(&self, adopted: InheritedTerminal) {
        let key = adopted.key;
        drop(adopted);
        self.release(key);
    }

    /// Reports that the server is ready. From now on, exiting without [`Link::bye`] causes a restart.
    pub fn ready(&self) {
        self.notify(&ToHolder::Ready);
    }

    /// Sets the executable of the next server. If that never becomes ready, the holder falls back to the previous one.
    pub fn upgrade(&self, exe: &Path) {
        self.notify(&ToHolder::Upgrade { exe: exe.to_owned() });
    }

    /// Reports that the session is ending.
    pub fn bye(&self) {
        self.notify(&ToHolder::Bye);
    }
}
