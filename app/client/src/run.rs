//! Runs an attached session on two threads. The calling thread waits for keys and signals and sends them to the server.
//! The other receives frames, writes them to the terminal and acknowledges them, so a blocked terminal stalls only that
//! thread.
//!
//! After writing its setup, the client offers the terminal to the server for direct writes. From then on, its own
//! output goes through the server, so that it cannot land in the middle of a frame. While the user only types
//! keys, the server also reads the terminal ([`qd_proto::loan`]), and both threads sleep.

mod frames;
mod shared;

use std::{
    io::{self, Read, Write},
    net::Shutdown,
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::net::UnixStream,
    },
    sync::{Arc, Mutex, PoisonError, atomic::Ordering},
    time::{Duration, Instant},
};

use qd_proto::{Attach, Capabilities, ClientMsg, CreateMode, Hello, ProtoError, Purpose};
use qd_tty::{InputEvent, Size};
use rustix::{
    event::{PollFd, PollFlags, poll},
    io::Errno,
    termios::{QueueSelector, tcflush},
};

pub use crate::modes::Mouse;
use crate::{
    decode::{DecodedInput, Decoder, Reply},
    loan::{InputOwner, Offer},
    modes, probe,
    signals::Signals,
    tty::{self, Guard, terminal_size, timespec},
};
use frames::FrameThread;
use shared::Shared;

/// Whether to query the terminal for its capabilities.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Probe {
    /// Send [`probe::queries`].
    #[default]
    Ask,
    /// Use only the environment.
    Trust,
}

/// The process that writes frames to the terminal and reads typed keys from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Writer {
    /// The server if it can open the terminal, otherwise the client.
    #[default]
    Server,
    /// The client.
    Client,
}

/// Client settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options {
    /// How long a lone Escape waits for the rest of a sequence.
    pub escape: Duration,
    /// Whether to capture the mouse.
    pub mouse: Mouse,
    /// Whether to query the terminal.
    pub probe: Probe,
    /// The process that writes frames.
    pub writer: Writer,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            escape: Duration::from_millis(25),
            mouse: Mouse::On,
            probe: Probe::Ask,
            writer: Writer::Server,
        }
    }
}

/// The reason why the client stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Exit {
    /// Detached, with the server's reason. The session keeps running.
    Detached(String),
    /// The session has ended; the server's reason.
    Ended(String),
    /// Attach to the named session, creating it as specified.
    SwitchTo(String, CreateMode),
    /// The session was upgraded. Re-execute as this program.
    Upgraded(String),
    /// The server closed the connection unexpectedly.
    ServerGone,
    /// The terminal hung up, or SIGHUP or SIGTERM arrived.
    Hangup,
    /// The server rejected the client or sent an invalid message.
    Failed(String),
}

/// An error in attaching to a session.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The terminal failed.
    #[error("cannot use the terminal: {0}")]
    Terminal(#[source] io::Error),
    /// Signals or threads could not be set up.
    #[error("cannot start the client: {0}")]
    Setup(#[source] io::Error),
    /// Communication with the server failed.
    #[error(transparent)]
    Server(#[from] ProtoError),
}

/// Input is not read while more than this many bytes are queued for the server.
const MAX_BACKLOG: usize = 1 << 20;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum escape timeout while replies are pending, so that one split by a slow link is not taken for a key.
const PROBE_ESCAPE_TIMEOUT: Duration = Duration::from_millis(100);
/// Replies to queries are no longer expected after this.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time to wait on exit for pending replies, which the shell would otherwise read as keys.
const REPLY_DRAIN_TIMEOUT: Duration = Duration::from_millis(150);
/// Time to wait on exit for the thread that writes frames.
const LAST_WRITE_TIMEOUT: Duration = Duration::from_millis(300);

/// Attaches the terminal on standard input and output to the session on `stream`, until either ends. The terminal is
/// set up only after the handshake, and is restored on every exit path.
pub fn run(stream: UnixStream, attach: Attach, options: Options) -> Result<Exit, ClientError> {
    let own = |fd: BorrowedFd<'_>| fd.try_clone_to_owned().map_err(ClientError::Terminal);
    run_on(
        own(rustix::stdio::stdin())?,
        own(rustix::stdio::stdout())?,
        stream,
        attach,
        options,
    )
}

/// Like [`run`], on a terminal given by its descriptors.
pub fn run_on(
    input: OwnedFd,
    output: OwnedFd,
    mut stream: UnixStream,
    attach: Attach,
    options: Options,
) -> Result<Exit, ClientError> {
    let (size, caps) = (attach.size, attach.caps);
    let mut hello = Hello::ours().to_bytes();
    qd_proto::encode(&ClientMsg::Open(Purpose::Attach(attach)), &mut hello)?;
    stream.write_all(&hello).map_err(ProtoError::Io)?;
    stream
        .set_read_timeout(Some(HANDSHAKE_TIMEOUT))
        .map_err(ProtoError::Io)?;
    qd_proto::read_hello(&mut stream)?;
    stream.set_read_timeout(None).map_err(ProtoError::Io)?;

    let signals = Signals::catch().map_err(ClientError::Setup)?;
    let (woken, wake) = UnixStream::pair().map_err(ClientError::Setup)?;
    woken.set_nonblocking(true).map_err(ClientError::Setup)?;
    let (stopped, stop) = UnixStream::pair().map_err(ClientError::Setup)?;
    let shared = Arc::new(Shared {
        stream,
        backlog: Mutex::default(),
        exit: Mutex::default(),
        wake,
    });

    let dup = |fd: &OwnedFd| fd.try_clone().map_err(ClientError::Terminal);
    let guard = Guard::take(dup(&input)?, dup(&output)?).map_err(ClientError::Terminal)?;
    let mut first = Vec::new();
    modes::enter(options.mouse, &mut first);
    if options.probe == Probe::Ask {
        if caps.paint.depth == qd_frame::ColorDepth::Indexed256 {
            first.extend_from_slice(probe::TRUE_COLOR_QUERY);
        }
        first.extend_from_slice(probe::queries());
    }
    if tty::write_all(output.as_fd(), &first).is_err() {
        return Ok(Exit::Hangup);
    }

    let frames = FrameThread {
        shared: shared.clone(),
        stopped,
        output: dup(&output)?,
    };
    let thread = std::thread::Builder::new()
        .name("frames".into())
        .spawn(move || frames.run())
        .map_err(ClientError::Setup)?;

    let mut keys = InputThread {
        shared: &shared,
        guard: &guard,
        input: &input,
        output: &output,
        woken: &woken,
        signals: &signals,
        options,
        decoder: Decoder::new(),
        owner: InputOwner::ClientOnly,
        size,
        caps,
        fence: (options.probe == Probe::Ask).then(Instant::now),
    };
    keys.lend();
    let exit = keys.run();

    if !matches!(exit, Exit::Hangup | Exit::Failed(_)) {
        // The server has released the terminal or exited.
        guard.lend(None);
    }
    if exit == Exit::Hangup {
        shared.send_msg(&ClientMsg::Detach);
    }
    drop(stop);
    let end = Instant::now() + LAST_WRITE_TIMEOUT;
    while !thread.is_finished() {
        std::thread::sleep(Duration::from_millis(1));
        if Instant::now() > end + LAST_WRITE_TIMEOUT {
            break;
        }
        if Instant::now() > end {
            // The terminal is blocked. Discard pending output, which would otherwise appear after we exit.
            let _ = tcflush(&output, QueueSelector::OFlush);
        }
    }
    if exit != Exit::Hangup {
        keys.drain_replies();
    }
    drop(guard);
    let _ = shared.stream.shutdown(Shutdown::Both);
    Ok(exit)
}

/// The thread that waits for keys.
struct InputThread<'a> {
    shared: &'a Shared,
    guard: &'a Guard,
    input: &'a OwnedFd,
    output: &'a OwnedFd,
    woken: &'a UnixStream,
    signals: &'a Signals,
    options: Options,
    decoder: Decoder,
    owner: InputOwner,
    size: Size,
    caps: Capabilities,
    /// The time of the queries, until the last reply arrives.
    fence: Option<Instant>,
}

/// The result of `poll`.
#[derive(Clone, Copy)]
struct Ready {
    input: bool,
    /// A packet about the loan has arrived.
    loan: bool,
    nothing: bool,
}

impl InputThread<'_> {
    fn run(&mut self) -> Exit {
        let mut buf = vec![0; 64 << 10];
        let mut decoded = Vec::new();
        let mut last_input = Instant::now();
        // The size may have changed since the handshake.
        self.check_size();
        loop {
            let deadline = self.flush_timeout().map(|p| last_input + p);
            let Some(ready) = self.wait(deadline) else { continue };
            if let Some(exit) = self.shared.exit.lock().unwrap_or_else(PoisonError::into_inner).take() {
                return exit;
            }
            if self.signals.stop.load(Ordering::SeqCst) {
                return Exit::Hangup;
            }
            if self.signals.cont.swap(false, Ordering::SeqCst) {
                self.resume();
            }
            if self.signals.size.swap(false, Ordering::SeqCst) && !self.check_size() {
                // The size changed and changed back, so the terminal may have lost content.
                self.shared.send_msg(&ClientMsg::Repaint);
            }
            self.shared.flush();
            let mut length = 0;
            if ready.loan {
                let returned = self.owner.receive();
                length = returned.len();
                last_input = Instant::now();
                self.decoder.push(&returned, &mut decoded);
            } else if ready.input {
                match rustix::io::read(self.input, buf.as_mut_slice()) {
                    Ok(0) => return Exit::Hangup,
                    Ok(n) => {
                        (length, last_input) = (n, Instant::now());
                        self.decoder.push(buf.get(..n).unwrap_or_default(), &mut decoded);
                    }
                    Err(Errno::INTR | Errno::AGAIN) => {}
                    Err(_) => return Exit::Hangup,
                }
            } else if ready.nothing && deadline.is_some_and(|d| Instant::now() >= d) {
                self.decoder.flush(&mut decoded);
            }
            // The server would only return the input again during a mouse gesture or bulk input.
            let is_typing = length < qd_proto::loan::MAX_READ
                && decoded
                    .last()
                    .is_some_and(|last| !matches!(last, DecodedInput::Event(InputEvent::Mouse(_))));
            self.deliver(&mut decoded);
            if is_typing {
                self.lend_input();
            }
        }
    }

    fn awaits_replies(&self) -> bool {
        self.fence.is_some_and(|f| f.elapsed() < PROBE_TIMEOUT)
    }

    fn flush_timeout(&self) -> Option<Duration> {
        self.decoder.flush_timeout(if self.awaits_replies() {
            self.options.escape.max(PROBE_ESCAPE_TIMEOUT)
        } else {
            self.options.escape
        })
    }

    /// Waits for something to do; `None` when a signal came in between.
    fn wait(&self, deadline: Option<Instant>) -> Option<Ready> {
        let waiting = self.shared.waiting();
        let keys = if waiting > MAX_BACKLOG || !self.owner.is_client() {
            PollFlags::empty()
        } else {
            PollFlags::IN
        };
        let socket = if waiting > 0 {
            PollFlags::OUT
        } else {
            PollFlags::empty()
        };
        let mut fds = [
            PollFd::from_borrowed_fd(self.signals.pipe.as_fd(), PollFlags::IN),
            PollFd::from_borrowed_fd(self.woken.as_fd(), PollFlags::IN),
            match self.owner.channel() {
                Some(channel) => PollFd::from_borrowed_fd(channel, PollFlags::IN),
                None => PollFd::from_borrowed_fd(self.input.as_fd(), keys),
            },
            PollFd::from_borrowed_fd(self.shared.stream.as_fd(), socket),
        ];
        // A socket that hung up would be reported for ever; the reader of frames sees it too.
        let count = if waiting > 0 { 4 } else { 3 };
        let left = deadline.map(|d| timespec(d.saturating_duration_since(Instant::now())));
        let n = poll(fds.get_mut(..count).unwrap_or_default(), left.as_ref()).ok()?;
        let [signal, woken, input, _] = fds.map(|f| !f.revents().is_empty());
        let mut sink = [0; 64];
        if signal {
            let _ = (&self.signals.pipe).read(&mut sink);
        }
        if woken {
            let _ = (&*self.woken).read(&mut sink);
        }
        let is_lent = self.owner.channel().is_some();
        Some(Ready {
            input: input && !is_lent,
            loan: input && is_lent,
            nothing: n == 0,
        })
    }

    /// Sends the terminal's size if it changed, and returns whether it did.
    fn check_size(&mut self) -> bool {
        let size = terminal_size(self.output.as_fd());
        let other = size != self.size;
        if other {
            self.size = size;
            self.shared.send_msg(&ClientMsg::Resize(size));
        }
        other
    }

    /// Sets the terminal up again after SIGCONT.
    fn resume(&mut self) {
        if self.guard.retake().is_err() {
            return;
        }
        let mut bytes = Vec::new();
        modes::enter(self.options.mouse, &mut bytes);
        if self.guard.keyboard.load(Ordering::SeqCst) {
            bytes.extend_from_slice(modes::PUSH_KEYBOARD);
        }
        self.shared.send_msg(&ClientMsg::Own(bytes));
        self.check_size();
        self.shared.send_msg(&ClientMsg::Repaint);
        self.lend();
    }

    /// Offers the terminal to the server for writing.
    fn lend(&mut self) {
        if self.options.writer == Writer::Server
            && let Some(tty) = tty::identity(self.output.as_fd())
            && let Ok(server) = self.shared.stream.try_clone()
        {
            self.guard.lend(Some(server));
            self.shared.send_msg(&ClientMsg::Direct(tty));
            self.owner.allow_loan();
        }
    }

    /// Offers the terminal's input to the server, unless this thread is still decoding some or expects replies.
    fn lend_input(&mut self) {
        if !matches!(self.owner, InputOwner::Client) || !self.decoder.is_idle() || self.awaits_replies() {
            return;
        }
        let Some(offer) = Offer::new(self.input.as_fd(), self.output.as_fd()) else {
            self.owner = InputOwner::ClientOnly;
            return;
        };
        let descriptors = offer.lent.each_ref().map(AsFd::as_fd);
        if self.shared.send_with(&ClientMsg::Direct(offer.tty), descriptors) {
            self.owner = InputOwner::Offered(offer.channel);
        }
    }

    fn deliver(&mut self, decoded: &mut Vec<DecodedInput>) {
        let mut events = Vec::new();
        let mut learnt = false;
        for d in decoded.drain(..) {
            match d {
                DecodedInput::Event(e) => events.push(e),
                DecodedInput::Reply(r) => {
                    learnt |= probe::apply(&mut self.caps, &r);
                    if probe::is_fence(&r) {
                        self.fence = None;
                    }
                    if matches!(r, Reply::Kitty(_)) && !self.guard.keyboard.swap(true, Ordering::SeqCst) {
                        self.shared.send_msg(&ClientMsg::Own(modes::PUSH_KEYBOARD.to_vec()));
                    }
                }
            }
        }
        if learnt {
            self.shared.send_msg(&ClientMsg::Caps(self.caps));
        }
        if !events.is_empty() {
            self.shared.send_msg(&ClientMsg::Input(events));
        }
    }

    /// Discards pending replies, so that the shell does not read them as keys.
    fn drain_replies(&mut self) {
        let Some(asked) = self.fence else { return };
        if asked.elapsed() >= PROBE_TIMEOUT {
            return;
        }
        let end = Instant::now() + REPLY_DRAIN_TIMEOUT;
        let mut buf = [0; 4096];
        let mut decoded = Vec::new();
        while self.fence.is_some() {
            let left = end.saturating_duration_since(Instant::now());
            let mut fds = [PollFd::from_borrowed_fd(self.input.as_fd(), PollFlags::IN)];
            match poll(&mut fds, Some(&timespec(left))) {
                Err(Errno::INTR) => continue,
                Ok(n) if n > 0 => {}
                _ => return,
            }
            let Ok(n @ 1..) = rustix::io::read(self.input, &mut buf) else {
                return;
            };
            self.decoder.push(buf.get(..n).unwrap_or_default(), &mut decoded);
            if decoded
                .drain(..)
                .any(|d| matches!(&d, DecodedInput::Reply(r) if probe::is_fence(r)))
            {
                self.fence = None;
            }
        }
    }
}
