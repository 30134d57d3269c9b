//! A child process on a pseudo-terminal, with its emulator and input queue. All I/O is non-blocking and driven by the
//! caller's poll loop.

mod read;
mod spawn;

use std::{
    cell::RefCell,
    collections::VecDeque,
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    path::PathBuf,
    sync::{Mutex, PoisonError},
};

use qd_os::process::signal_group;
use qd_tty::{KeyEvent, MouseEvent, Size};
use rustix::{
    io::Errno,
    process::{Pid, Signal, WaitOptions, WaitStatus},
    termios::Winsize,
};

use serde::{Deserialize, Serialize};

use crate::{
    CHECKPOINT_FORM, Checkpoint, ResolvedProgram, ScrollbackLimits, TerminalError, Vt, VtEvent,
    holder::{InheritedTerminal, Link},
    split_blocks,
    store::{RecoveredState, ReplyState, Step, Store},
};
use read::{read_held, read_plain};
pub(crate) use spawn::open;

/// Maximum bytes queued for the child. Any excess is dropped and counted.
pub const WRITE_QUEUE_MAX: usize = 16 << 20;

/// An idle terminal is checkpointed only if more than this many bytes of its output ring are in memory.
const IDLE_CHECKPOINT_BYTES: u64 = 16 * 1024;

/// After it starts, is resized or loses the focus, a terminal is packed again after each of this many reads.
/// Shells that draw their prompts together then reuse the memory of one grid.
const PROMPT_READS: u8 = 8;

/// Children that outlived their terminal and are still to be reaped.
static ORPHANS: Mutex<Vec<Pid>> = Mutex::new(Vec::new());

thread_local! {
    /// Shared buffers for checkpoints and their scrollback blocks.
    static CHECKPOINT: RefCell<(Vec<u8>, Vec<u8>)> = const { RefCell::new((Vec::new(), Vec::new())) };
}
const BUFFER_SIZE: usize = 64 * 1024;
const CHECKPOINT_SIZE: usize = 256 * 1024;

/// The parameters for starting a terminal.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SpawnSpec {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// The working directory. If it is unset or missing, `$HOME` is used, then `/`.
    pub cwd: Option<PathBuf>,
    /// Variables to set. They override inherited ones and the terminal's own.
    pub env: Vec<(String, String)>,
    /// Variables not to pass on.
    pub env_remove: Vec<String>,
    /// The size.
    pub size: Size,
    /// The scrollback limits.
    pub scrollback: ScrollbackLimits,
}

/// The exit status of a child.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitStatus {
    /// The exit code, if it exited normally.
    pub code: Option<i32>,
    /// The signal that killed it, if any.
    pub signal: Option<i32>,
}

impl ExitStatus {
    /// Returns whether the exit code is 0.
    #[must_use]
    pub fn success(&self) -> bool {
        self.code == Some(0)
    }

    fn of(s: WaitStatus) -> Self {
        Self {
            code: s.exit_status(),
            signal: s.terminating_signal(),
        }
    }
}

/// The reason a read stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadStatus {
    /// No more data for now. Poll before reading again.
    Drained,
    /// The budget is used up. Read again.
    Pending,
    /// Every process has closed the slave side.
    Eof,
}

/// The result of [`Terminal::read_turn`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadOutcome {
    /// Bytes read and parsed.
    pub bytes: usize,
    /// The reason reading stopped.
    pub more: ReadStatus,
}

/// A focus change reported to the program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Focus {
    /// Gained.
    In,
    /// Lost.
    Out,
}

fn size_of(spec: &SpawnSpec) -> Size {
    Size::new(spec.size.cols.max(1), spec.size.rows.max(1))
}

fn store_error(source: io::Error) -> TerminalError {
    TerminalError::Io {
        doing: "storing its output",
        source,
    }
}

/// Whether to restore a terminal's saved screen when adopting it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreMode {
    /// Restores the screen and scrollback.
    Everything,
    /// Starts with an empty screen. Used when restoring crashed earlier servers.
    Nothing,
}

/// Additional state of a terminal that the holder owns.
struct HolderSlot {
    link: Link,
    key: u64,
    store: Store,
}

/// A callback that receives program output as it is read. It must not block.
pub type Tap = Box<dyn FnMut(&[u8]) + Send>;

/// A child on a pty, with its emulator.
pub struct Terminal {
    vt: Vt,
    tap: Option<Tap>,
    master: Option<OwnedFd>,
    /// The master of a held terminal after EOF, until [`Terminal::take_ended_fd`].
    ended: Option<OwnedFd>,
    pid: Option<Pid>,
    exit: Option<ExitStatus>,
    queue: VecDeque<u8>,
    dropped: u64,
    scratch: Vec<u8>,
    held: Option<HolderSlot>,
    /// The remainder of [`PROMPT_READS`].
    prompt_reads: u8,
}

impl Terminal {
    /// Starts a child on a new PTY, as a session leader with the PTY as its controlling terminal. `resolved` comes from
    /// [`SpawnSpec::resolve`], so this waits for no file system.
    /// Fails if no PTY is available or the program cannot be run.
    pub fn spawn(spec: &SpawnSpec, resolved: &ResolvedProgram) -> Result<Self, TerminalError> {
        let (master, pid) = open(spec, resolved)?;
        Ok(Self::new(Vt::new(size_of(spec), spec.scrollback), master, pid))
    }

    /// Like [`Terminal::spawn`], but through the holder, so that the child and its output outlive this process. `meta`
    /// is returned later in [`crate::InheritedTerminal`].
    /// Fails if no PTY is available, the program cannot be run, or the holder is gone.
    pub fn spawn_held(
        link: &Link,
        meta: u32,
        spec: &SpawnSpec,
        resolved: &ResolvedProgram,
    ) -> Result<Self, TerminalError> {
        let (key, pid, master, store) = link.spawn(meta, spec, resolved)?;
        let size = size_of(spec);
        let store = Store::new(store, size).map_err(store_error)?;
        let mut term = Self::new(Vt::new(size, spec.scrollback), master, Pid::from_raw(pid));
        term.held = Some(HolderSlot {
            link: link.clone(),
            key,
            store,
        });
        Ok(term)
    }

    /// Takes over a terminal from a previous server. If its store is invalid, the program continues on an empty screen.
    ///
    /// # Errors
    /// Fails if the store cannot be reset or mapped. The child then stays with the holder, since releasing it would
    /// kill it.
    pub fn adopt(link: &Link, adopted: InheritedTerminal, look: RestoreMode) -> Result<Self, TerminalError> {
        let size = size_of(&adopted.spec);
        let limits = adopted.spec.scrollback;
        let (store, left) = match look {
            RestoreMode::Everything => Store::open_or_reset(adopted.store, size).map_err(store_error)?,
            RestoreMode::Nothing => {
                let store = Store::new(adopted.store, size).map_err(store_error)?;
                let left = RecoveredState {
                    checkpoint: None,
                    steps: Vec::new(),
                };
                (store, left)
            }
        };
        let mut vt = match left.checkpoint {
            None => Vt::new(size, limits),
            // An unreadable checkpoint must not cost the user the running program.
            Some((state, blocks)) => match Vt::restore(&state, split_blocks(&blocks), limits) {
                Ok(restored) => restored.vt,
                Err(e) => {
                    let mut vt = Vt::new(size, limits);
                    vt.feed(format!("[cannot restore the screen: {e}]\r\n").as_bytes());
                    vt
                }
            },
        };
        let mut replies = Vec::new();
        for step in left.steps {
            match step {
                Step::Resized(size) => vt.resize(size),
                Step::Printed(bytes, answered) => {
                    vt.feed(&bytes);
                    if answered == ReplyState::Yes {
                        replies.clear();
                        vt.take_replies(&mut replies);
                    }
                }
            }
        }
        let mut term = Self::new(vt, adopted.master, Pid::from_raw(adopted.pid));
        term.held = Some(HolderSlot {
            link: link.clone(),
            key: adopted.key,
            store,
        });
        if let Some(status) = adopted.exit {
            term.exit = Some(status);
            term.pid = None;
        }
        term.send_replies();
        Ok(term)
    }

    fn new(mut vt: Vt, master: OwnedFd, pid: Option<Pid>) -> Self {
        vt.pack();
        Self {
            vt,
            master: Some(master),
            ended: None,
            pid,
            exit: None,
            queue: VecDeque::new(),
            dropped: 0,
            scratch: Vec::new(),
            tap: None,
            held: None,
            prompt_reads: PROMPT_READS,
        }
    }

    /// Returns the child's process id, or `None` once it is reaped.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.pid.and_then(|p| u32::try_from(p.as_raw_nonzero().get()).ok())
    }

    /// Returns the descriptor to poll, or `None` after EOF.
    #[must_use]
    pub fn fd(&self) -> Option<BorrowedFd<'_>> {
        self.master.as_ref().map(AsFd::as_fd)
    }

    /// Takes the descriptor of a held terminal after EOF. The holder has a copy, so closing it would leave it in an
    /// epoll set, which reports the hangup for ever. Remove it from the set first.
    pub fn take_ended_fd(&mut self) -> Option<OwnedFd> {
        self.ended.take()
    }

    /// Reads and parses output until the PTY is drained or `budget` bytes are read. Sends the replies to any queries.
    /// `on_output` receives the output after the emulator has processed it. Fails on a read error other than EOF.
    pub fn read_turn(&mut self, budget: usize, on_output: &mut dyn FnMut(&[u8])) -> Result<ReadOutcome, TerminalError> {
        let Some(master) = self.master.as_ref() else {
            return Ok(ReadOutcome {
                bytes: 0,
                more: ReadStatus::Eof,
            });
        };
        let mut on_read = |bytes: &[u8]| {
            if !bytes.is_empty() {
                on_output(bytes);
                self.tap.iter_mut().for_each(|tap| tap(bytes));
            }
        };
        let read = match &mut self.held {
            None => read_plain(master, &mut self.vt, &mut on_read, budget),
            Some(held) => read_held(master, &mut self.vt, &mut on_read, held, budget),
        };
        let (bytes, more) = match read {
            Ok(read) => read,
            Err(e) => {
                self.close();
                return Err(e);
            }
        };
        if self.vt.has_replies() {
            let mut replies = std::mem::take(&mut self.scratch);
            replies.clear();
            self.vt.take_replies(&mut replies);
            self.write(&replies);
            self.scratch = replies;
        }
        if let Some(held) = &self.held {
            held.store.answered();
            if held.store.is_full() {
                self.checkpoint();
            }
        }
        if bytes > 0 && more != ReadStatus::Pending && self.prompt_reads > 0 {
            self.prompt_reads -= 1;
            self.vt.pack();
        }
        if more == ReadStatus::Eof {
            self.close();
        }
        Ok(ReadOutcome { bytes, more })
    }

    /// Saves the emulator's state, so that the output so far can be discarded.
    fn checkpoint(&mut self) {
        let Some(held) = &mut self.held else { return };
        CHECKPOINT.with_borrow_mut(|(state, blocks)| {
            state.clear();
            blocks.clear();
            let made = self.vt.checkpoint(state, blocks);
            if held.store.checkpoint(state, blocks, &made).is_err() {
                self.vt.reexport_blocks();
                held.store.skip();
            }
            // Release the memory of an unusually large checkpoint.
            state.shrink_to(CHECKPOINT_SIZE);
            blocks.shrink_to(CHECKPOINT_SIZE);
        });
    }

    /// Displays text as if the program had printed it. Queries in it get no reply.
    pub fn show(&mut self, text: &[u8]) {
        self.vt.feed(text);
        self.vt.take_events();
        self.vt.take_replies(&mut Vec::new());
        self.checkpoint();
    }

    /// Saves the terminal for a server of another build. `form` is the checkpoint version that it reads, if known.
    /// Later output is passed on as well.
    pub fn hand_over(&mut self, form: Option<u8>) {
        if form == Some(CHECKPOINT_FORM) {
            return self.checkpoint();
        }
        let Some(held) = &mut self.held else { return };
        let mut state = Vec::new();
        self.vt.portable(&mut state);
        if held.store.checkpoint(&state, &[], &Checkpoint::default()).is_err() {
            held.store.skip();
        }
    }

    /// Sets or removes the output callback.
    pub fn set_tap(&mut self, tap: Option<Tap>) {
        self.tap = tap;
    }

    /// Returns the holder's key for this terminal.
    #[must_use]
    pub fn holder_key(&self) -> Option<u64> {
        self.held.as_ref().map(|h| h.key)
    }

    /// Whether [`Terminal::settle`] has something to do.
    #[must_use]
    pub fn unsettled(&self) -> bool {
        self.held
            .as_ref()
            .is_some_and(|h| h.store.resident() > IDLE_CHECKPOINT_BYTES)
    }

    /// Releases the memory that only a busy terminal needs. Call it after a period without output.
    pub fn settle(&mut self) {
        if self.unsettled() {
            self.checkpoint();
            if let Some(held) = &mut self.held {
                held.store.shrink();
            }
        }
    }

    /// Packs the screens of an idle terminal ([`Vt::pack`]).
    pub fn pack(&mut self) {
        self.vt.pack();
    }

    /// Unpacks the screens, so that the echo of a key does not wait for that.
    pub fn unpack(&mut self) {
        self.prompt_reads = 0;
        self.vt.unpack();
    }

    fn close(&mut self) {
        self.ended = self.master.take().filter(|_| self.held.is_some());
        self.queue = VecDeque::new();
    }

    /// Writes bytes to the child, queueing what it cannot take yet.
    pub fn write(&mut self, bytes: &[u8]) {
        let Some(master) = self.master.as_ref() else { return };
        let mut rest = bytes;
        while self.queue.is_empty() && !rest.is_empty() {
            match rustix::io::write(master, rest) {
                Ok(n) => rest = rest.get(n..).unwrap_or_default(),
                Err(Errno::INTR) => {}
                // The next read reports a broken PTY.
                Err(_) => break,
            }
        }
        let fits = rest.len().min(WRITE_QUEUE_MAX - self.queue.len().min(WRITE_QUEUE_MAX));
        self.dropped += (rest.len() - fits) as u64;
        self.queue.extend(&rest[..fits]);
    }

    /// Returns whether input is queued for the child.
    #[must_use]
    pub fn wants_write(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Writes as much queued input as the child accepts. Fails on a write error, which also discards the queue.
    pub fn flush(&mut self) -> io::Result<()> {
        let Some(master) = self.master.as_ref() else {
            return Ok(());
        };
        while !self.queue.is_empty() {
            match rustix::io::write(master, self.queue.as_slices().0) {
                Ok(n) => drop(self.queue.drain(..n)),
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => break,
                Err(e) => {
                    self.queue = VecDeque::new();
                    return Err(e.into());
                }
            }
        }
        if self.queue.is_empty() && self.queue.capacity() > BUFFER_SIZE {
            self.queue = VecDeque::new();
        }
        Ok(())
    }

    /// Returns the number of queued input bytes.
    #[must_use]
    pub fn queued(&self) -> usize {
        self.queue.len()
    }

    /// Returns the number of input bytes dropped because the queue was full.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.dropped
    }

    fn send(&mut self, f: impl FnOnce(&Vt, &mut Vec<u8>)) {
        let mut out = std::mem::take(&mut self.scratch);
        out.clear();
        f(&self.vt, &mut out);
        self.write(&out);
        self.scratch = out;
    }

    /// Sends a key, encoded for the program's current modes.
    pub fn key(&mut self, key: &KeyEvent) {
        self.prompt_reads = 0;
        self.send(|vt, out| vt.encode_key(key, out));
    }

    /// Sends a mouse event (0-based, relative to the pane). Returns false if the program has not enabled it. On the
    /// alternate screen, mode 1007 turns the wheel into arrow keys.
    pub fn mouse(&mut self, event: &MouseEvent) -> bool {
        let mut wanted = false;
        self.send(|vt, out| wanted = vt.encode_pointer(event, out));
        wanted
    }

    /// Sends a paste, bracketed if the program enabled that. Removes control characters and converts line ends to
    /// Enter.
    pub fn paste(&mut self, bytes: &[u8]) {
        self.send(|vt, out| vt.encode_paste(bytes, out));
        // Release the memory of an unusually large paste.
        self.scratch.shrink_to(BUFFER_SIZE);
    }

    /// Reports a focus change if the program enabled mode 1004. The screens are packed when the terminal loses the
    /// focus, and unpacked when it gains it.
    pub fn focus(&mut self, focus: Focus) {
        match focus {
            Focus::In => self.unpack(),
            Focus::Out => {
                self.prompt_reads = PROMPT_READS;
                self.pack();
            }
        }
        if self.vt.modes().focus_events {
            self.write(match focus {
                Focus::In => b"\x1b[I",
                Focus::Out => b"\x1b[O",
            });
        }
    }

    /// Resizes the emulator and the PTY. The program receives SIGWINCH.
    pub fn resize(&mut self, size: Size) {
        let size = Size::new(size.cols.max(1), size.rows.max(1));
        if size == self.vt.size() {
            return;
        }
        self.vt.resize(size);
        if self.vt.is_packed() {
            self.prompt_reads = PROMPT_READS;
        }
        if let Some(held) = &mut self.held
            && !held.store.note_size(size)
        {
            self.checkpoint();
        }
        if let Some(master) = &self.master {
            let w = Winsize {
                ws_row: size.rows,
                ws_col: size.cols,
                ws_xpixel: 0,
                ws_ypixel: 0,
            };
            // This fails only on a dead PTY, which the next read detects.
            let _ = rustix::termios::tcsetwinsize(master, w);
        }
    }

    /// Returns the exit status, once the child has ended; the first such call reaps it. Never waits.
    pub fn try_wait(&mut self) -> Option<ExitStatus> {
        if let Some(held) = &self.held {
            if let Some(pid) = self.pid
                && let Some(status) = held
                    .link
                    .exit(held.key, pid.as_raw_nonzero().get(), self.master.is_none())
            {
                self.exit = Some(status);
                self.pid = None;
            }
            return self.exit;
        }
        if let Some(pid) = self.pid {
            match rustix::process::waitpid(Some(pid), WaitOptions::NOHANG) {
                Ok(Some((_, status))) if status.exited() || status.signaled() => {
                    self.exit = Some(ExitStatus::of(status));
                    self.pid = None;
                }
                // The child was reaped elsewhere, so its status is lost.
                Err(Errno::CHILD) => {
                    self.exit = Some(ExitStatus {
                        code: None,
                        signal: None,
                    });
                    self.pid = None;
                }
                _ => {}
            }
        }
        self.exit
    }

    fn signal(&self, signal: Signal) {
        // An unreaped child keeps its PID, so this cannot signal an unrelated process.
        if let Some(pid) = self.pid {
            signal_group(pid, signal);
            if let Some(front) = self.foreground().filter(|g| *g != pid) {
                signal_group(front, signal);
            }
        }
    }

    fn foreground(&self) -> Option<Pid> {
        self.master.as_ref().and_then(|m| rustix::termios::tcgetpgrp(m).ok())
    }

    /// Sends SIGKILL to the child's and the foreground process groups.
    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
    }

    /// Sends SIGHUP to the child's and the foreground process groups, as closing a terminal does.
    pub fn hangup(&mut self) {
        self.signal(Signal::HUP);
        // A stopped process handles the signal only once it is resumed.
        self.signal(Signal::CONT);
    }

    /// Returns the process group in the foreground of the pty.
    #[must_use]
    pub fn foreground_group(&self) -> Option<u32> {
        u32::try_from(self.foreground()?.as_raw_nonzero().get()).ok()
    }

    /// Returns the working directory of the foreground process, or else of the child, from `/proc`.
    #[must_use]
    pub fn cwd(&self) -> Option<PathBuf> {
        let of = |pid: u32| std::fs::read_link(format!("/proc/{pid}/cwd")).ok();
        self.foreground_group().and_then(of).or_else(|| self.pid().and_then(of))
    }

    /// Returns the emulator.
    #[must_use]
    pub fn vt(&self) -> &Vt {
        &self.vt
    }

    /// Returns the emulator, for scrolling, searching and configuration. Replies that this causes are sent by the next
    /// read or by [`Terminal::send_replies`].
    pub fn vt_mut(&mut self) -> &mut Vt {
        &mut self.vt
    }

    /// Sends replies generated outside a read, such as clipboard contents or a colour scheme change.
    pub fn send_replies(&mut self) {
        let mut out = Vec::new();
        self.vt.take_replies(&mut out);
        self.write(&out);
    }

    /// Returns the events since the last call.
    pub fn take_events(&mut self) -> Vec<VtEvent> {
        self.vt.take_events()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if let Some(held) = self.held.take() {
            if self.exit.is_none() {
                self.hangup();
            }
            // The holder kills the child if it ignores the hangup, and reaps it.
            (self.master, self.ended) = (None, None);
            held.link.release(held.key);
            return;
        }
        if self.try_wait().is_none() {
            self.hangup();
            self.master = None;
            if self.try_wait().is_none()
                && let Some(pid) = self.pid
            {
                ORPHANS.lock().unwrap_or_else(PoisonError::into_inner).push(pid);
            }
        }
    }
}

/// Reaps children that outlived their terminal; call it on SIGCHLD, or now and then. Returns how many still live.
pub fn reap_orphans() -> usize {
    let mut orphans = ORPHANS.lock().unwrap_or_else(PoisonError::into_inner);
    orphans.retain(|pid| matches!(rustix::process::waitpid(Some(*pid), WaitOptions::NOHANG), Ok(None)));
    orphans.len()
}

/// Sends SIGKILL to children that outlived their terminal and ignored the hangup.
pub fn kill_orphans() {
    for pid in ORPHANS.lock().unwrap_or_else(PoisonError::into_inner).iter() {
        signal_group(*pid, Signal::KILL);
    }
}
