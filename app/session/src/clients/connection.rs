//! A client's connection and terminal. A client never blocks the session: at most two frames are in flight (one with
//! direct output), and later changes merge into one diff.

use std::{
    collections::VecDeque,
    io::{ErrorKind, IoSliceMut, Write},
    mem::MaybeUninit,
    os::{fd::OwnedFd, unix::net::UnixStream},
    time::{Duration, Instant},
};

use qd_mux::View;
use qd_proto::{AttachMode, CallerEnvironment, Capabilities, ClientMsg, Control, FrameBuf, Hello, ServerMsg, Tty};
use qd_tty::Size;
use rustix::{
    io::Errno,
    net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg},
};
use tracing::{debug, warn};

use super::{
    direct::{Direct, runs},
    events::Subscription,
    loan::InputLoan,
};
use crate::event_loop::{Interest, Reactor, Token};

/// Frames in flight to a client.
const MAX_UNACKED: u64 = 2;
/// One more is allowed for the echo of a key.
const MAX_UNACKED_BOOSTED: u64 = 3;
/// While fewer bytes than this are in flight, more echoes are allowed: a high-latency link is not a full one.
const MAX_ECHO_BYTES: usize = 4096;
const MAX_ECHOES: usize = 32;
/// Bytes read from a client per round.
const READ_TURN: usize = 256 * 1024;
/// Bytes queued ahead of the next frame.
const MAX_EXTRA: usize = 16 << 20;
/// Bytes queued for a client's socket. A client beyond this has stopped reading.
const MAX_OUT: usize = 64 << 20;
/// Bytes queued for a subscriber.
const MAX_BEHIND: usize = 4 << 20;
/// A client that sent data this recently is assumed not to be stopped.
const LIVENESS_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Waiting for the handshake.
    Greeting,
    /// Waiting for the first message.
    Opening,
    /// Showing the session.
    Attached(AttachMode),
    /// Subscribed to events, or sending to a pipe.
    Listening,
    /// Closes once the queue is written.
    Closing,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Connection {
    Open,
    Closed,
}

/// Whether a frame echoes a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Boost {
    /// Sent at once.
    Yes,
    /// Subject to the frame rate.
    No,
}

/// Something that a client has sent.
pub(crate) enum Incoming {
    /// A request in the form that every build understands.
    Control(Control),
    Message(ClientMsg, Option<CallerEnvironment>),
}

/// A connection to the session.
pub(crate) struct Client {
    pub(super) id: u32,
    pub(super) stream: UnixStream,
    pub(super) stage: Stage,
    pub(super) size: Size,
    pub(super) caps: Capabilities,
    pub(super) tty: Option<String>,
    pub(super) pid: Option<i32>,
    /// The socket of its SSH agent.
    pub(super) agent: Option<std::path::PathBuf>,
    /// Whether it is on another machine.
    pub(super) remote: bool,
    /// Its terminal, while the server writes to it directly.
    pub(super) direct: Option<Direct>,
    /// Its terminal, while the server reads keys from it directly.
    pub(super) loan: Option<InputLoan>,
    /// The descriptors that came with the last read.
    pub(super) descriptors: Vec<OwnedFd>,
    /// When it was last known not to be stopped.
    pub(super) alive: Instant,
    /// When it connected or was last used, and whether its size gives way since ([`super::sizing`]).
    pub(super) last_used: Instant,
    pub(super) is_dormant: bool,
    input: FrameBuf,
    /// Bytes to send before the next frame: clipboard, bell, title.
    extra: Vec<u8>,
    writing: bool,
    out: Vec<u8>,
    out_at: usize,
    next_frame: u64,
    acked: u64,
    /// The number, send time and length of each unacknowledged frame.
    sent: VecDeque<(u64, Instant, usize)>,
    /// The time from a frame to its acknowledgement, smoothed.
    round_trip: Option<Duration>,
    /// The round trip for which the bottom line was last redrawn.
    round_trip_shown: Option<Duration>,
    paint_buf: Vec<u8>,
    /// Its view, while another client is the current one.
    pub(super) parked_view: Option<View>,
    pub(super) subscription: Option<Box<Subscription>>,
}

impl Client {
    pub(super) fn new(id: u32, stream: UnixStream) -> Self {
        let pid = qd_os::socket::peer_pid(&stream).map(u32::cast_signed);
        Self {
            id,
            stream,
            stage: Stage::Greeting,
            size: Size::new(80, 24),
            caps: Capabilities::default(),
            tty: None,
            pid,
            agent: None,
            remote: false,
            direct: None,
            loan: None,
            descriptors: Vec::new(),
            alive: Instant::now(),
            last_used: Instant::now(),
            is_dormant: false,
            input: FrameBuf::new(),
            extra: Vec::new(),
            writing: false,
            out: Vec::new(),
            out_at: 0,
            next_frame: 1,
            acked: 0,
            sent: VecDeque::new(),
            round_trip: None,
            round_trip_shown: None,
            paint_buf: Vec::new(),
            parked_view: None,
            subscription: None,
        }
    }

    pub(crate) fn stage(&self) -> Stage {
        self.stage
    }

    pub(crate) fn is_attached(&self) -> bool {
        matches!(self.stage, Stage::Attached(_))
    }

    /// Returns whether its size and input count.
    pub(crate) fn is_interactive(&self) -> bool {
        self.stage == Stage::Attached(AttachMode::Interactive)
    }

    pub(crate) fn size(&self) -> Size {
        self.size
    }

    pub(crate) fn set_size(&mut self, size: Size) {
        self.size = limit_size(size);
    }

    pub(crate) fn caps(&self) -> Capabilities {
        self.caps
    }

    /// Sets the capabilities. Returns whether the terminal has changed between a light and a dark background.
    pub(crate) fn set_caps(&mut self, caps: Capabilities) -> bool {
        std::mem::replace(&mut self.caps, caps).light != caps.light && caps.light.is_some()
    }

    /// Returns the round trip, if the client is remote or it is at least `slow`.
    pub(crate) fn round_trip(&self, slow: Duration) -> Option<Duration> {
        self.round_trip.filter(|time| self.remote || *time >= slow)
    }

    /// Returns a value that changes when the status line needs to show a new round trip.
    pub(crate) fn round_trip_shown(&self) -> Option<Duration> {
        self.round_trip_shown
    }

    /// Takes the next complete message. A client that sends an invalid one is refused.
    pub(crate) fn next_message(&mut self) -> Option<Incoming> {
        if self.stage == Stage::Greeting
            && let Some(control) = Control::parse(self.input.rest())
        {
            let (control, length) = control?;
            self.input.skip(length);
            return Some(Incoming::Control(control));
        }
        let error = match self.stage {
            Stage::Closing => return None,
            Stage::Greeting => match Hello::parse(self.input.rest()).transpose()? {
                Ok((hello, length)) => {
                    self.input.skip(length);
                    // The client reads our handshake, reports the mismatch and disconnects.
                    self.stage = if hello.check().is_ok() {
                        Stage::Opening
                    } else {
                        Stage::Closing
                    };
                    return self.next_message();
                }
                Err(error) => error,
            },
            _ => match self.input.take_msg_with_trailer().transpose()? {
                Ok((message, caller)) => return Some(Incoming::Message(message, caller)),
                Err(error) => error,
            },
        };
        warn!(client = self.id, "dropped: {error}");
        self.send_last(&ServerMsg::Refused {
            reason: error.to_string(),
        });
        None
    }

    /// Responds to an [`Incoming::Control`].
    pub(crate) fn send_last_line(&mut self, line: &str) {
        self.stage = Stage::Closing;
        self.send_raw((line.replace('\n', " ") + "\n").as_bytes());
    }

    /// Updates the epoll interest of its socket and terminal. Returns `Closed` if it has finished or cannot be polled.
    pub(super) fn update_interest(&mut self, reactor: &Reactor) -> Connection {
        if self.stage == Stage::Closing && self.out.is_empty() {
            return Connection::Closed;
        }
        if let Some(d) = self.direct.as_mut().filter(|d| d.pending() != d.watched) {
            if d.watched {
                reactor.remove(d.fd());
                d.watched = false;
            } else if reactor.add(d.fd(), Token::Tty(self.id), Interest::Write).is_ok() {
                d.watched = true;
            } else {
                self.stop_direct();
            }
        }
        let has_output = !self.out.is_empty();
        let interest = match (has_output, self.stage) {
            (true, Stage::Closing) => Interest::Write,
            (true, _) => Interest::ReadWrite,
            (false, _) => Interest::Read,
        };
        let is_changed = std::mem::replace(&mut self.writing, has_output) != has_output;
        if is_changed && reactor.modify(&self.stream, Token::Client(self.id), interest).is_err() {
            return Connection::Closed;
        }
        Connection::Open
    }

    /// Queues a bell, title or clipboard sequence ahead of the next frame. On overflow, older ones are dropped.
    pub(crate) fn push_extra(&mut self, bytes: &[u8]) {
        if self.extra.len() + bytes.len() > MAX_EXTRA {
            self.extra.clear();
        }
        if self.extra != bytes {
            self.extra.extend_from_slice(bytes);
        }
    }

    pub(crate) fn read(&mut self) -> Connection {
        let mut buf = [0u8; 16 * 1024];
        let mut total = 0;
        while total < READ_TURN {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
            let mut control = RecvAncillaryBuffer::new(&mut space);
            let data = &mut [IoSliceMut::new(&mut buf)];
            let received = recvmsg(&self.stream, data, &mut control, RecvFlags::CMSG_CLOEXEC);
            if let Some(RecvAncillaryMessage::ScmRights(descriptors)) = control.drain().next() {
                self.descriptors = descriptors.collect();
            }
            match received.map(|message| message.bytes) {
                Ok(0) => return Connection::Closed,
                Ok(n) => {
                    self.input.push(&buf[..n]);
                    self.alive = Instant::now();
                    total += n;
                    if n < buf.len() {
                        break;
                    }
                }
                Err(Errno::AGAIN) => break,
                Err(Errno::INTR) => {}
                Err(_) => return Connection::Closed,
            }
        }
        Connection::Open
    }

    /// Records that the client wrote a frame to its terminal.
    pub(crate) fn ack(&mut self, number: u64, now: Instant) {
        self.acked = self.acked.max(number.min(self.next_frame - 1));
        while let Some((n, at, _)) = self.sent.front().copied()
            && n <= self.acked
        {
            self.sent.pop_front();
            self.took(now.saturating_duration_since(at));
        }
    }

    fn took(&mut self, time: Duration) {
        let smoothed = self.round_trip.map_or(time, |old| (old * 7 + time) / 8);
        self.round_trip = Some(smoothed);
        // Showing the value takes a frame, which is measured too. Showing only large changes ends that loop.
        let stale = |shown: Duration| shown.abs_diff(smoothed) > shown / 4 + Duration::from_millis(5);
        if self.remote && self.round_trip_shown.is_none_or(stale) {
            self.round_trip_shown = Some(smoothed);
        }
    }

    pub(crate) fn borrow_tty(&mut self, tty: &Tty) {
        if self.direct.is_some() || !self.pid.is_some_and(runs) {
            return;
        }
        match Direct::open(tty) {
            Ok(d) => self.direct = Some(d),
            Err(e) => debug!(client = self.id, "cannot write to its terminal directly: {e}"),
        }
    }

    /// Returns whether frames bypass the client. Frames that were already sent to it must be acknowledged first.
    pub(super) fn is_direct(&self) -> bool {
        self.direct.is_some() && self.out.is_empty() && self.acked + 1 == self.next_frame
    }

    /// Stops direct output and sends the unwritten bytes to the client.
    fn stop_direct(&mut self) -> Connection {
        match self.direct.take().map(Direct::into_rest) {
            Some(rest) if !rest.is_empty() => self.send_bytes(rest),
            _ => Connection::Open,
        }
    }

    /// Lets the client read its terminal again, starting with `unused`.
    pub(super) fn return_loan(&mut self, unused: &[u8]) {
        if let Some(loan) = self.loan.take() {
            loan.give_back(unused);
        }
    }

    /// Sends the last message. Its terminal is neither read nor written afterwards.
    pub(super) fn send_last(&mut self, msg: &ServerMsg) {
        self.loan = None;
        if self.is_attached() {
            self.stop_direct();
            if self.has_extra() {
                let bytes = std::mem::take(&mut self.extra);
                self.send_bytes(bytes);
            }
        }
        self.stage = Stage::Closing;
        self.send(msg);
    }

    /// Continues a partly written frame.
    pub(crate) fn resume_write(&mut self) -> Connection {
        let Some(d) = &mut self.direct else {
            return Connection::Open;
        };
        let (written, since) = (d.resume(), d.since);
        match written {
            Err(_) => self.stop_direct(),
            Ok(()) if d.pending() => Connection::Open,
            Ok(()) => {
                self.took(since.elapsed());
                Connection::Open
            }
        }
    }

    /// Writes the buffered frame to the terminal, or else sends it to the client.
    fn write_frame(&mut self) -> Connection {
        let now = Instant::now();
        if now.saturating_duration_since(self.alive) > LIVENESS_INTERVAL {
            if !self.pid.is_some_and(runs) {
                self.return_loan(&[]);
                self.stop_direct();
                return self.send_frame_bytes();
            }
            self.alive = now;
        }
        let Some(d) = &mut self.direct else {
            return self.send_frame_bytes();
        };
        match d.write(&self.paint_buf, now) {
            // The client will detect the terminal's error itself.
            Err(_) => self.stop_direct(),
            Ok(()) if d.pending() => Connection::Open,
            Ok(()) => {
                self.took(now.elapsed());
                Connection::Open
            }
        }
    }

    /// Returns whether a frame may be sent now. Echoes have a higher limit.
    pub(crate) fn may_send(&self, boosted: Boost) -> bool {
        if let Some(d) = &self.direct {
            return self.is_attached() && self.is_direct() && !d.pending();
        }
        let limit = if boosted == Boost::Yes {
            MAX_UNACKED_BOOSTED
        } else {
            MAX_UNACKED
        };
        let room = self.next_frame - 1 - self.acked < limit;
        let light = || self.sent.len() < MAX_ECHOES && self.sent.iter().map(|s| s.2).sum::<usize>() < MAX_ECHO_BYTES;
        self.is_attached() && self.out.is_empty() && (room || boosted == Boost::Yes && light())
    }

    /// Sends the queued sequences and the frame that `paint` appends to them.
    pub(crate) fn send_frame(&mut self, paint: impl FnOnce(&mut Vec<u8>)) -> Connection {
        self.paint_buf.clear();
        self.paint_buf.append(&mut self.extra);
        paint(&mut self.paint_buf);
        if self.paint_buf.is_empty() {
            return Connection::Open;
        }
        let got = if self.direct.is_some() {
            self.write_frame()
        } else {
            self.send_frame_bytes()
        };
        if self.paint_buf.capacity() > 1 << 20 {
            self.paint_buf = Vec::new();
        }
        got
    }

    fn send_frame_bytes(&mut self) -> Connection {
        let bytes = std::mem::take(&mut self.paint_buf);
        self.send_bytes(bytes)
    }

    /// Sends bytes that the client is to write to its terminal.
    fn send_bytes(&mut self, bytes: Vec<u8>) -> Connection {
        let number = self.next_frame;
        self.next_frame += 1;
        self.sent.push_back((number, Instant::now(), bytes.len()));
        let msg = ServerMsg::Frame { number, bytes };
        let got = self.send(&msg);
        if let ServerMsg::Frame { bytes, .. } = msg {
            self.paint_buf = bytes;
        }
        got
    }

    /// Queues a message and writes what the socket takes.
    pub(super) fn send(&mut self, msg: &ServerMsg) -> Connection {
        if qd_proto::encode(msg, &mut self.out).is_err() || self.out.len() > MAX_OUT {
            return Connection::Closed;
        }
        self.flush()
    }

    /// Queues raw bytes (the greeting) and writes what the socket takes.
    pub(super) fn send_raw(&mut self, bytes: &[u8]) -> Connection {
        self.out.extend_from_slice(bytes);
        self.flush()
    }

    /// Writes what is queued, as far as the socket takes it.
    pub(crate) fn flush(&mut self) -> Connection {
        while self.out_at < self.out.len() {
            match self.stream.write(&self.out[self.out_at..]) {
                Ok(0) => return Connection::Closed,
                Ok(n) => self.out_at += n,
                Err(e) if e.kind() == ErrorKind::WouldBlock => return Connection::Open,
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(_) => return Connection::Closed,
            }
        }
        self.out.clear();
        self.out_at = 0;
        if self.out.capacity() > 1 << 20 {
            self.out = Vec::new();
        }
        Connection::Open
    }

    pub(crate) fn has_extra(&self) -> bool {
        !self.extra.is_empty()
    }

    /// Returns whether a subscriber has stopped reading.
    pub(super) fn is_behind(&self) -> bool {
        self.out.len() - self.out_at > MAX_BEHIND
    }
}

/// Returns the size that the server uses for a terminal of this size.
pub(super) fn limit_size(size: Size) -> Size {
    Size::new(size.cols.clamp(1, 2000), size.rows.clamp(1, 1000))
}
