//! The holder process: one thread with one poll loop.

use std::{
    collections::BTreeMap,
    io::{self, Read},
    os::{
        fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd},
        unix::net::UnixStream,
    },
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use qd_os::{descriptors::Reserve, process::signal_group};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
    process::{Pid, Resource, Rlimit, Signal, WaitId, WaitIdOptions, WaitOptions, getrlimit, setrlimit},
};
use signal_hook::consts::SIGCHLD;

use super::wire::{FromHolder, RecvOutcome, ToHolder, Wait, pair, receive, send};
use crate::{ExitStatus, ResolvedProgram, SpawnSpec, pty, store};

/// Time a child gets to exit after its terminal is closed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(3);
/// A server that exits sooner than this counts as a quick exit. Repeated quick exits trigger backoff.
const QUICK_EXIT: Duration = Duration::from_millis(100);
/// Maximum restart delay if the last server became ready.
const MAX_RESTART_DELAY: Duration = Duration::from_secs(1);
/// After this many consecutive failed starts, the next server ignores the saved state.
const MAX_FAILED_STARTS: u32 = 3;
/// Maximum restart delay if the last server never became ready.
const MAX_FAILED_START_DELAY: Duration = Duration::from_secs(30);
/// Pause after a failed system call, so that a lasting error does not become a busy loop.
const ERROR_BACKOFF: Duration = Duration::from_millis(50);
/// How long to wait for the user's other processes to receive their descriptors.
const IN_FLIGHT_TIMEOUT: Duration = Duration::from_secs(5);
/// Descriptors that starting a server needs, kept free of terminals.
const RESERVED_DESCRIPTORS: usize = 6;

/// The descriptors that a holder keeps open for the whole session.
#[derive(Debug)]
pub struct SessionFds {
    /// The session's listening socket.
    pub listener: OwnedFd,
    /// The session's lock.
    pub lock: OwnedFd,
}

/// The reason [`hold`] returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HoldOutcome {
    /// The session ended.
    Ended,
    /// The first server exited with this status before it became ready.
    Never(ExitStatus),
}

struct HeldTerminal {
    meta: u32,
    pid: Pid,
    spec: SpawnSpec,
    master: OwnedFd,
    store: OwnedFd,
    exit: Option<ExitStatus>,
}

type StartServer<'a> = dyn FnMut(Option<&Path>, OwnedFd) -> io::Result<Pid> + 'a;

/// The running server and its socket.
struct Server {
    pid: Pid,
    link: OwnedFd,
    since: Instant,
    ready: bool,
}

struct Holder {
    keep: SessionFds,
    state: OwnedFd,
    held: BTreeMap<u64, HeldTerminal>,
    /// Children whose terminal is closed, with the time at which to kill them.
    orphans: Vec<(Pid, Instant)>,
    next: u64,
    exe: Option<PathBuf>,
    /// The executable used before an upgrade, and one whose upgrade failed.
    exe_before: Option<PathBuf>,
    refused: Option<PathBuf>,
    restarts: u32,
    before: Option<ExitStatus>,
    /// Counts of consecutive failed starts and quick exits.
    failed: u32,
    soon: u32,
    served: bool,
    upgraded: bool,
    bye: bool,
}

/// Holds a session's terminals until the session ends. `start` launches a server from the given executable (or the
/// current one), with the descriptor as its standard input, and returns its PID. Its first call precedes any signal
/// handler, so it may fork.
///
/// # Errors
/// Fails if the holder cannot be set up or the first server cannot be started. Later errors are not fatal.
pub fn hold(keep: SessionFds, start: &mut StartServer<'_>) -> io::Result<HoldOutcome> {
    let (mut children, write) = UnixStream::pair()?;
    children.set_nonblocking(true)?;
    write.set_nonblocking(true)?;
    let mut holder = Holder {
        keep,
        state: rustix::fs::memfd_create("quarterdeck-session", rustix::fs::MemfdFlags::CLOEXEC)?,
        held: BTreeMap::new(),
        orphans: Vec::new(),
        next: 1,
        exe: None,
        exe_before: None,
        refused: None,
        restarts: 0,
        before: None,
        failed: 0,
        soon: 0,
        served: false,
        upgraded: false,
        bye: false,
    };
    let mut server = Some(holder.start(start)?);
    // A server that has exited before this is noticed by its socket.
    signal_hook::low_level::pipe::register(SIGCHLD, write)?;
    let mut reserve = Reserve::new(RESERVED_DESCRIPTORS);
    let mut again: Option<Instant> = None;
    loop {
        // Until there is a terminal to protect, the first one may need the reserve.
        if holder.held.is_empty() {
            reserve.release_all();
        } else {
            reserve.refill();
        }
        // Returning would hang up every terminal.
        if holder.wait(server.as_ref(), &children, again).is_err() {
            std::thread::sleep(ERROR_BACKOFF);
        }
        let mut buf = [0; 64];
        while matches!(children.read(&mut buf), Ok(n) if n > 0) {}
        if let Some(s) = &mut server {
            let gone = holder.handle_messages(s);
            holder.reap(Some(&s.link));
            if let Some(status) = ended(s.pid, gone) {
                // Its final messages may have arrived in the meantime.
                holder.handle_messages(s);
                if holder.bye {
                    break;
                }
                let was_ready = s.ready;
                let lived = s.since.elapsed();
                server = None;
                if !holder.served {
                    return Ok(HoldOutcome::Never(status));
                }
                again = Some(Instant::now() + holder.pause(status, was_ready, lived));
            }
        } else {
            holder.reap(None);
        }
        if again.is_some_and(|t| t <= Instant::now()) {
            again = None;
            holder.restarts += 1;
            reserve.release_all();
            match holder.start(start) {
                Ok(s) => server = Some(s),
                Err(_) => again = Some(Instant::now() + MAX_RESTART_DELAY),
            }
        }
    }
    holder.end(&children);
    Ok(HoldOutcome::Ended)
}

/// Returns the server's exit status. Blocks only if the server has closed its socket and so is exiting.
fn ended(pid: Pid, gone: bool) -> Option<ExitStatus> {
    let options = if gone {
        WaitOptions::empty()
    } else {
        WaitOptions::NOHANG
    };
    let (code, signal) = match rustix::process::waitpid(Some(pid), options) {
        Ok(Some((_, status))) => (status.exit_status(), status.terminating_signal()),
        Ok(None) | Err(Errno::INTR) => return None,
        // The kernel has reaped it, because SIGCHLD was ignored then.
        Err(_) => (None, None),
    };
    Some(ExitStatus { code, signal })
}

/// Renumbers a descriptor to above the soft limit on open files, once half of the numbers below it are in use. Only the
/// hard limit then bounds the number of terminals. The soft limit stays, because programs inherit it.
fn move_above_limit(fd: OwnedFd) -> OwnedFd {
    let soft = getrlimit(Resource::Nofile).current;
    let soft = soft.and_then(|soft| i32::try_from(soft).ok());
    let Some(soft) = soft.filter(|soft| fd.as_raw_fd() >= soft / 2) else {
        return fd;
    };
    with_hard_limit(|| rustix::io::fcntl_dupfd_cloexec(&fd, soft)).unwrap_or(fd)
}

/// Calls `work` with the soft limit on open files raised to the hard one.
fn with_hard_limit<T>(work: impl FnOnce() -> T) -> T {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        ..limit
    };
    // If the limit stays, `work` fails and reports it.
    let _ = setrlimit(Resource::Nofile, raised);
    let result = work();
    // Lowering a limit cannot fail.
    let _ = setrlimit(Resource::Nofile, limit);
    result
}

/// Without root, all descriptors that a user has sent and nobody has received yet count against the sender's limit.
fn send_descriptors(link: &OwnedFd, message: &FromHolder, fds: &[BorrowedFd<'_>]) -> io::Result<()> {
    let deadline = Instant::now() + IN_FLIGHT_TIMEOUT;
    loop {
        match with_hard_limit(|| send(link, message, fds)) {
            Err(error) if has_too_many_in_flight(&error) && Instant::now() < deadline => {
                std::thread::sleep(ERROR_BACKOFF);
            }
            result => return result,
        }
    }
}

fn has_too_many_in_flight(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::TOOMANYREFS)
}

impl Holder {
    fn start(&self, start: &mut StartServer<'_>) -> io::Result<Server> {
        let (ours, theirs) = pair()?;
        // Fall back to the current executable if the new one cannot be started.
        let theirs_too = theirs.try_clone()?;
        let pid = match start(self.exe.as_deref(), theirs) {
            Err(_) if self.exe.is_some() => start(None, theirs_too)?,
            other => other?,
        };
        let server = Server {
            pid,
            link: ours,
            since: Instant::now(),
            ready: false,
        };
        let hello = FromHolder::Hello {
            held: self.held.len(),
            restarts: self.restarts,
            before: self.before,
            blank: self.failed >= MAX_FAILED_STARTS,
            upgraded: self.upgraded,
            refused: self.refused.clone(),
        };
        let keep = [self.keep.listener.as_fd(), self.keep.lock.as_fd(), self.state.as_fd()];
        let mut sent = send_descriptors(&server.link, &hello, &keep);
        for (key, h) in &self.held {
            let message = FromHolder::Held {
                key: *key,
                meta: h.meta,
                pid: h.pid.as_raw_nonzero().get(),
                exit: h.exit,
                spec: h.spec.clone(),
            };
            sent = sent.and_then(|()| send_descriptors(&server.link, &message, &[h.master.as_fd(), h.store.as_fd()]));
        }
        if sent.is_err() {
            // The server would wait for the rest forever. This makes it exit, and another is started.
            let _ = rustix::net::shutdown(&server.link, rustix::net::Shutdown::Write);
        }
        Ok(server)
    }

    /// Blocks until there is a message, a SIGCHLD or an expired deadline.
    fn wait(&self, server: Option<&Server>, children: &UnixStream, again: Option<Instant>) -> io::Result<()> {
        let due = self.orphans.iter().map(|(_, t)| *t).chain(again).min();
        let left = due.map(|t| t.saturating_duration_since(Instant::now()));
        let left = left.map(|d| Timespec {
            tv_sec: i64::try_from(d.as_secs()).unwrap_or(i64::MAX),
            tv_nsec: i64::from(d.subsec_nanos()),
        });
        let mut fds = vec![PollFd::new(children, PollFlags::IN)];
        fds.extend(server.map(|s| PollFd::new(&s.link, PollFlags::IN)));
        match poll(&mut fds, left.as_ref()) {
            Ok(_) | Err(Errno::INTR) => Ok(()),
            Err(e) => Err(e.into()),
        }
    }

    /// Handles the server's pending messages. Returns true if it has disconnected.
    fn handle_messages(&mut self, server: &mut Server) -> bool {
        loop {
            let message = match receive(&server.link, Wait::No) {
                Ok(RecvOutcome::Message(m, _)) => m,
                Ok(RecvOutcome::Nothing) => return false,
                Ok(RecvOutcome::Gone) => return true,
                Err(_) => {
                    std::thread::sleep(ERROR_BACKOFF);
                    return false;
                }
            };
            match message {
                ToHolder::Spawn { meta, spec, resolved } => self.spawn(&server.link, meta, spec, resolved),
                ToHolder::Release { key } => self.release(key),
                ToHolder::Ready => {
                    server.ready = true;
                    self.served = true;
                    self.failed = 0;
                    self.upgraded = false;
                    self.refused = None;
                }
                ToHolder::Upgrade { exe } => {
                    self.exe_before = self.exe.replace(exe);
                    self.upgraded = true;
                }
                ToHolder::Bye => self.bye = true,
            }
        }
    }

    fn spawn(&mut self, link: &OwnedFd, meta: u32, spec: SpawnSpec, resolved: Option<ResolvedProgram>) {
        let made = resolved
            .map_or_else(|| spec.resolve(), Ok)
            .and_then(|resolved| pty::open(&spec, &resolved))
            .map_err(|e| e.to_string())
            .and_then(|(master, pid)| match (store::file(), pid) {
                (Ok(store), Some(pid)) => Ok((move_above_limit(master), move_above_limit(store), pid)),
                (Err(e), _) => Err(format!("cannot allocate the terminal's output buffer: {e}")),
                (_, None) => Err("cannot get the PID of the started program".to_owned()),
            });
        let (master, store, pid) = match made {
            Ok(made) => made,
            Err(why) => {
                let _ = send(link, &FromHolder::Failed { why }, &[]);
                return;
            }
        };
        let key = self.next;
        self.next += 1;
        let message = FromHolder::Spawned {
            key,
            pid: pid.as_raw_nonzero().get(),
        };
        let sent = send_descriptors(link, &message, &[master.as_fd(), store.as_fd()]);
        let held = HeldTerminal {
            meta,
            pid,
            spec,
            master,
            store,
            exit: None,
        };
        self.held.insert(key, held);
        if let Some(error) = sent.err().filter(has_too_many_in_flight) {
            self.release(key);
            let why = format!("cannot pass the terminal to the server: {error}");
            let _ = send(link, &FromHolder::Failed { why }, &[]);
        }
    }

    fn release(&mut self, key: u64) {
        if let Some(h) = self.held.remove(&key) {
            self.orphans.push((h.pid, Instant::now() + EXIT_TIMEOUT));
        }
    }

    /// Checks for exited children. Those with an open terminal stay unreaped, so that their PID is not reused.
    fn reap(&mut self, link: Option<&OwnedFd>) {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        for (key, h) in self.held.iter_mut().filter(|(_, h)| h.exit.is_none()) {
            let status = match rustix::process::waitid(WaitId::Pid(h.pid), options) {
                Ok(Some(s)) => ExitStatus {
                    code: s.exit_status(),
                    signal: s.terminating_signal(),
                },
                Ok(None) => continue,
                Err(_) => ExitStatus {
                    code: None,
                    signal: None,
                },
            };
            h.exit = Some(status);
            if let Some(link) = link {
                let _ = send(link, &FromHolder::Exited { key: *key, status }, &[]);
            }
        }
        let now = Instant::now();
        self.orphans.retain_mut(|(pid, due)| {
            if *due <= now {
                signal_group(*pid, Signal::KILL);
                *due = now + EXIT_TIMEOUT;
            }
            matches!(rustix::process::waitpid(Some(*pid), WaitOptions::NOHANG), Ok(None))
        });
    }

    /// Records a server's exit and returns the delay before the next start.
    fn pause(&mut self, status: ExitStatus, ready: bool, lived: Duration) -> Duration {
        self.before = Some(status);
        if self.upgraded && !ready {
            self.refused = std::mem::replace(&mut self.exe, self.exe_before.take());
            self.upgraded = false;
            return Duration::ZERO;
        }
        self.failed = if ready { 0 } else { self.failed + 1 };
        self.soon = if lived < QUICK_EXIT { self.soon + 1 } else { 0 };
        let doubled = self.soon.saturating_sub(8).min(10);
        if doubled == 0 {
            Duration::ZERO
        } else {
            let longest = if ready {
                MAX_RESTART_DELAY
            } else {
                MAX_FAILED_START_DELAY
            };
            (Duration::from_millis(50) * 2_u32.pow(doubled)).min(longest)
        }
    }

    /// Sends SIGHUP to all children, waits for them, and kills those that remain.
    fn end(mut self, children: &UnixStream) {
        let due = Instant::now() + EXIT_TIMEOUT;
        for (_, h) in std::mem::take(&mut self.held) {
            if h.exit.is_none() {
                signal_group(h.pid, Signal::HUP);
                signal_group(h.pid, Signal::CONT);
            }
            self.orphans.push((h.pid, due));
        }
        let last = due + Duration::from_secs(1);
        self.reap(None);
        while !self.orphans.is_empty() && Instant::now() < last {
            if self.wait(None, children, Some(last)).is_err() {
                return;
            }
            let mut buf = [0; 64];
            let mut from = children;
            while matches!(from.read(&mut buf), Ok(n) if n > 0) {}
            self.reap(None);
        }
    }
}
