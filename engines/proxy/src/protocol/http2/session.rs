//! The state of a connection: its streams, flow control, output and shutdown.

use std::{
    collections::{BTreeMap, VecDeque},
    task::Waker,
};

use h2::Reason;
use qd_proxy_wire::Fields;

use super::{
    frame::{self, MAX_U31},
    hpack::{Decoder, Encoder},
    receive::HeaderBlock,
    request::Request,
};
use crate::net::io::HIGH_WATER;

/// The size of every window until SETTINGS or WINDOW_UPDATE changes it.
const DEFAULT_WINDOW: u32 = 65_535;
/// Request body bytes that are buffered per stream and per connection.
pub(super) const STREAM_WINDOW: u32 = 256 * 1024;
pub(super) const CONNECTION_WINDOW: u32 = 1 << 20;
/// Unsent bytes from which no more input is read. DATA frames stop at [`HIGH_WATER`], so they alone never reach it.
const MAX_BACKLOG_BYTES: usize = 4 * HIGH_WATER;
/// Streams reset by the proxy whose frames in flight are ignored.
const MAX_IGNORED_STREAMS: usize = 256;
/// Buffers that are kept for later use, and the capacity of each.
const MAX_SPARE_REQUESTS: usize = 16;
const MAX_SPARE_BYTES: usize = 4096;
/// The payload of the PING that separates the two GOAWAY frames of a graceful shutdown.
pub(super) const SHUTDOWN_PING: [u8; 8] = *b"shutdown";

/// The client's permission to send DATA.
pub(super) struct ReceiveWindow {
    available: usize,
    /// Bytes that were consumed since the last WINDOW_UPDATE.
    released: usize,
}

impl ReceiveWindow {
    pub(super) fn new(size: u32) -> ReceiveWindow {
        ReceiveWindow {
            available: size as usize,
            released: 0,
        }
    }

    pub(super) fn reserve(&mut self, length: usize) -> Result<(), Reason> {
        self.available = self.available.checked_sub(length).ok_or(Reason::FLOW_CONTROL_ERROR)?;
        Ok(())
    }

    /// Returns bytes to the window. Small amounts are collected while the client has enough left.
    fn release(&mut self, length: usize, stream: u32, out: &mut Vec<u8>) {
        self.released += length;
        if self.released > self.available / 2 {
            let increment = std::mem::take(&mut self.released);
            self.available += increment;
            frame::write(out, frame::WINDOW_UPDATE, 0, stream, &(increment as u32).to_be_bytes());
        }
    }
}

/// A stream, from its request until its task has finished with it.
pub(super) struct Stream {
    /// Whether END_STREAM is yet to be received, and to be sent.
    pub(super) is_receiving: bool,
    pub(super) is_sending: bool,
    pub(super) reset: Option<Reason>,
    /// Negative if SETTINGS reduced it below what was already sent.
    pub(super) send_window: i64,
    pub(super) receive_window: ReceiveWindow,
    /// The unread body. Frames are joined, so small ones have no overhead.
    pub(super) data: Vec<u8>,
    /// Bytes that `Content-Length` still announces.
    pub(super) expected: Option<u64>,
    pub(super) trailers: Option<Box<Fields>>,
    /// Whether it is in [`Session::blocked`].
    pub(super) is_blocked: bool,
    pub(super) waker: Option<Waker>,
}

impl Stream {
    pub(super) fn is_open(&self) -> bool {
        self.reset.is_none() && (self.is_receiving || self.is_sending)
    }

    pub(super) fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    pub(super) fn register(&mut self, waker: &Waker) {
        if !self.waker.as_ref().is_some_and(|known| known.will_wake(waker)) {
            self.waker = Some(waker.clone());
        }
    }

    pub(super) fn abort(&mut self, reason: Reason) {
        self.reset.get_or_insert(reason);
        self.wake();
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Open,
    /// A first GOAWAY was sent. Streams are accepted until the client acknowledges [`SHUTDOWN_PING`].
    Announced,
    /// The final GOAWAY was sent, and later streams are ignored.
    Draining,
    Closed,
}

/// Counts of the client's actions that cost work without being requests.
#[derive(Default)]
pub(super) struct AbuseCounts {
    pub(super) stream_errors: usize,
    pub(super) empty_frames: usize,
    /// Streams among [`Session::accepted`] that the client has reset.
    pub(super) early_resets: usize,
}

#[allow(clippy::vec_box, reason = "requests are large, and move between tasks")]
pub(crate) struct Session {
    pub(super) max_streams: usize,
    pub(super) max_head_bytes: usize,
    pub(super) phase: Phase,
    pub(super) has_preface: bool,
    pub(super) is_client_leaving: bool,
    pub(super) streams: BTreeMap<u32, Stream>,
    /// The highest stream that the client opened before the final GOAWAY.
    pub(super) last_stream: u32,
    pub(super) ignored_streams: VecDeque<u32>,
    /// Requests that have no task yet, in the order of their streams.
    pub(super) accepted: Vec<Box<Request>>,
    pub(super) spare_requests: Vec<Box<Request>>,
    /// A header block that awaits CONTINUATION frames, and its fragments so far.
    pub(super) partial_block: Option<(HeaderBlock, Vec<u8>)>,
    pub(super) decoder: Decoder,
    pub(super) encoder: Encoder,
    pub(super) abuse: AbuseCounts,
    pub(super) receive_window: ReceiveWindow,
    pub(super) send_window: i64,
    pub(super) initial_send_window: i64,
    pub(super) output: Vec<u8>,
    /// Streams that wait for the connection's window or for capacity in `output`. They take turns.
    pub(super) blocked: VecDeque<u32>,
    /// The connection's task, while it waits.
    waker: Option<Waker>,
}

impl Session {
    /// Creates a session whose output is the server's preface.
    pub(crate) fn new(max_streams: u32, max_head_bytes: usize) -> Session {
        let settings = [
            (frame::MAX_CONCURRENT_STREAMS, max_streams),
            (frame::INITIAL_WINDOW_SIZE, STREAM_WINDOW),
            (
                frame::MAX_HEADER_LIST_SIZE,
                u32::try_from(max_head_bytes).unwrap_or(u32::MAX),
            ),
            (frame::ENABLE_CONNECT_PROTOCOL, 1),
        ];
        let (mut payload, mut output) = (Vec::new(), Vec::new());
        for (id, value) in settings {
            payload.extend_from_slice(&id.to_be_bytes());
            payload.extend_from_slice(&value.to_be_bytes());
        }
        frame::write(&mut output, frame::SETTINGS, 0, 0, &payload);
        let increment = CONNECTION_WINDOW - DEFAULT_WINDOW;
        frame::write(&mut output, frame::WINDOW_UPDATE, 0, 0, &increment.to_be_bytes());
        Session {
            max_streams: max_streams as usize,
            max_head_bytes,
            phase: Phase::Open,
            has_preface: false,
            is_client_leaving: false,
            streams: BTreeMap::new(),
            last_stream: 0,
            ignored_streams: VecDeque::new(),
            accepted: Vec::new(),
            spare_requests: Vec::new(),
            partial_block: None,
            decoder: Decoder::default(),
            encoder: Encoder::default(),
            abuse: AbuseCounts::default(),
            receive_window: ReceiveWindow::new(CONNECTION_WINDOW),
            send_window: DEFAULT_WINDOW.into(),
            initial_send_window: DEFAULT_WINDOW.into(),
            output,
            blocked: VecDeque::new(),
            waker: None,
        }
    }

    pub(crate) fn has_preface(&self) -> bool {
        self.has_preface
    }

    pub(crate) fn has_streams(&self) -> bool {
        !self.streams.is_empty()
    }

    pub(crate) fn has_output(&self) -> bool {
        !self.output.is_empty()
    }

    /// Returns whether the output is small, and running streams may add to it.
    pub(crate) fn expects_more_output(&self) -> bool {
        (1..frame::MAX_PAYLOAD_BYTES).contains(&self.output.len()) && self.has_streams()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.phase == Phase::Closed
    }

    /// Returns false while the client does not read the responses to its frames, and once the session is closed.
    pub(crate) fn wants_input(&self) -> bool {
        !self.is_closed() && self.output.len() < MAX_BACKLOG_BYTES
    }

    /// Moves the new requests to `requests`, except those that are already reset. Each needs a [`super::DownH2`].
    #[allow(clippy::vec_box, reason = "requests are large, and move between tasks")]
    pub(crate) fn take_requests(&mut self, requests: &mut Vec<Box<Request>>) {
        self.abuse.early_resets = 0;
        let mut accepted = std::mem::take(&mut self.accepted);
        for request in accepted.drain(..) {
            match self.streams.get(&request.stream) {
                Some(stream) if stream.reset.is_none() => requests.push(request),
                _ => self.remove(request, 0),
            }
        }
        self.accepted = accepted;
    }

    /// Exchanges the frames to send for an empty buffer.
    pub(crate) fn take_output(&mut self, empty: &mut Vec<u8>) {
        std::mem::swap(&mut self.output, empty);
        if self.streams.is_empty() && self.output.capacity() > MAX_SPARE_BYTES {
            self.output = Vec::new();
        }
    }

    /// Marks the connection's task as running, so that it does not wake itself. Returns its waker for reuse.
    pub(crate) fn unpark(&mut self) -> Option<Waker> {
        self.waker.take()
    }

    /// Registers the connection's task, and gives the next blocked stream its turn if it can send.
    pub(crate) fn park(&mut self, waker: Waker) {
        self.waker = Some(waker);
        while self.capacity() > 0
            && let Some(id) = self.blocked.pop_front()
        {
            if let Some(stream) = self.streams.get_mut(&id) {
                stream.is_blocked = false;
                stream.wake();
                // The stream may have nothing to send, so the connection's task runs again after it.
                return self.wake();
            }
        }
    }

    /// Wakes the connection's task.
    pub(super) fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Returns the number of DATA bytes that the connection can take now.
    pub(super) fn capacity(&self) -> usize {
        let in_buffer = HIGH_WATER.saturating_sub(self.output.len());
        let in_window = usize::try_from(self.send_window).unwrap_or(0);
        in_buffer.next_multiple_of(frame::MAX_PAYLOAD_BYTES).min(in_window)
    }

    /// Returns consumed bytes to the windows of the connection and of a stream that still receives.
    ///
    /// A `length` of 0 still sends the updates that new DATA has made due.
    pub(super) fn release(&mut self, id: u32, length: usize) {
        if self.is_closed() {
            return;
        }
        self.receive_window.release(length, 0, &mut self.output);
        if let Some(stream) = self.streams.get_mut(&id)
            && stream.is_receiving
            && stream.reset.is_none()
        {
            stream.receive_window.release(length, id, &mut self.output);
        }
        if self.has_output() {
            self.wake();
        }
    }

    /// Sends RST_STREAM.
    pub(super) fn reset(&mut self, id: u32, reason: Reason) {
        frame::write(
            &mut self.output,
            frame::RST_STREAM,
            0,
            id,
            &u32::from(reason).to_be_bytes(),
        );
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.abort(reason);
        }
        self.ignored_streams.truncate(MAX_IGNORED_STREAMS - 1);
        self.ignored_streams.push_front(id);
        self.wake();
    }

    /// Removes a request's stream, and resets it if it is open. The caller holds `unread` bytes of its body.
    pub(super) fn remove(&mut self, mut request: Box<Request>, unread: usize) {
        let id = request.stream;
        if let Some(stream) = self.streams.remove(&id) {
            if stream.is_open() {
                // After a complete response, NO_ERROR asks the client to stop sending its request.
                self.reset(
                    id,
                    if stream.is_sending {
                        Reason::CANCEL
                    } else {
                        Reason::NO_ERROR
                    },
                );
            }
            if stream.is_blocked {
                self.blocked.retain(|blocked| *blocked != id);
            }
            self.release(id, unread + stream.data.len());
        }
        if self.spare_requests.len() < MAX_SPARE_REQUESTS {
            request.head.fields.shrink(MAX_SPARE_BYTES);
            self.spare_requests.push(request);
        }
        if self.streams.is_empty() {
            self.wake();
        }
    }

    /// Starts a graceful shutdown, which loses no request that is in flight (RFC 9113, section 6.8).
    pub(crate) fn shut_down(&mut self) {
        if self.phase == Phase::Open {
            self.phase = Phase::Announced;
            self.go_away(MAX_U31, Reason::NO_ERROR);
            frame::write(&mut self.output, frame::PING, 0, 0, &SHUTDOWN_PING);
        }
    }

    /// Closes the session if either side has sent its final GOAWAY and no stream is left.
    pub(crate) fn close_if_drained(&mut self) {
        match self.phase {
            _ if self.has_streams() => {}
            Phase::Draining => self.close(),
            _ if self.is_client_leaving => self.fail(Reason::NO_ERROR),
            _ => {}
        }
    }

    /// Sends GOAWAY and closes the session.
    pub(super) fn fail(&mut self, reason: Reason) {
        if !self.is_closed() {
            self.go_away(self.last_stream, reason);
            self.close();
        }
    }

    /// Aborts all streams. The output so far can still be sent.
    pub(crate) fn close(&mut self) {
        self.phase = Phase::Closed;
        self.streams
            .values_mut()
            .for_each(|stream| stream.abort(Reason::CANCEL));
    }

    pub(super) fn go_away(&mut self, last_stream: u32, reason: Reason) {
        let payload = [last_stream, reason.into()].map(u32::to_be_bytes);
        frame::write(&mut self.output, frame::GOAWAY, 0, 0, payload.as_flattened());
    }
}
