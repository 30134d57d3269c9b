//! Handles a client's frames. An `Err` is a connection error; a stream error is handled where it is found.

use h2::Reason;
use qd_proxy_wire::Fields;

use super::{
    frame::{self, Frame, MAX_PAYLOAD_BYTES, MAX_U31},
    request::{self, RequestBuilder},
    session::{Phase, ReceiveWindow, SHUTDOWN_PING, STREAM_WINDOW, Session, Stream},
};

/// Streams that a client may reset before their requests have reached a task ("rapid reset").
pub(super) const MAX_EARLY_RESETS: usize = 20;
/// Stream errors and refused streams per connection. A client can use them to make the server reset its streams.
pub(super) const MAX_STREAM_ERRORS: usize = 1024;
/// DATA frames per connection that have no data and do not end a stream.
pub(super) const MAX_EMPTY_FRAMES: usize = 100;
/// Unfinished CONTINUATION frames that a header block may have, however small the limit on heads is.
const MIN_CONTINUATIONS: usize = 5;

/// The properties of a HEADERS frame and its CONTINUATION frames.
#[derive(Clone, Copy)]
pub(super) struct HeaderBlock {
    stream: u32,
    ends_stream: bool,
    depends_on_itself: bool,
    continuations: usize,
}

impl Session {
    /// Handles the complete frames at the start of `input`, and returns their length. An error closes the session.
    pub(crate) fn receive(&mut self, input: &[u8]) -> usize {
        self.receive_frames(input).unwrap_or_else(|reason| {
            tracing::debug!(target: "qd_proxy::http2::receive", "HTTP/2 connection error: {reason}");
            self.fail(reason);
            input.len()
        })
    }

    fn receive_frames(&mut self, input: &[u8]) -> Result<usize, Reason> {
        let mut offset = 0;
        if !self.has_preface {
            if frame::PREFACE
                .iter()
                .zip(input)
                .any(|(expected, byte)| expected != byte)
            {
                return Err(Reason::PROTOCOL_ERROR);
            }
            if input.len() < frame::PREFACE.len() {
                return Ok(0);
            }
            (self.has_preface, offset) = (true, frame::PREFACE.len());
        }
        while let Some(frame) = Frame::parse(&input[offset..])? {
            offset += frame::HEADER_BYTES + frame.payload.len();
            self.on_frame(frame)?;
        }
        Ok(offset)
    }

    fn on_frame(&mut self, frame: Frame<'_>) -> Result<(), Reason> {
        if let Some((block, fragments)) = self.partial_block.take() {
            return self.on_continuation(frame, block, fragments);
        }
        match (frame.kind, frame.stream) {
            (frame::DATA, 1..) => self.on_data(frame),
            (frame::HEADERS, 1..) => self.on_headers(frame),
            (frame::PRIORITY, 1..) => self.on_priority(frame),
            (frame::RST_STREAM, 1..) => self.on_reset(frame),
            (frame::SETTINGS, 0) => self.on_settings(frame),
            (frame::PING, 0) => self.on_ping(frame),
            (frame::GOAWAY, 0) if frame.payload.len() < 8 => Err(Reason::FRAME_SIZE_ERROR),
            (frame::GOAWAY, 0) => {
                self.is_client_leaving = true;
                Ok(())
            }
            (frame::WINDOW_UPDATE, _) => self.on_window_update(frame),
            (frame::PUSH_PROMISE | frame::CONTINUATION, _) => Err(Reason::PROTOCOL_ERROR),
            // A known type on the wrong kind of stream.
            (..frame::CONTINUATION, _) => Err(Reason::PROTOCOL_ERROR),
            _ => Ok(()),
        }
    }

    /// Returns whether the client may have sent a frame before it learnt of the stream's reset, or of the shutdown.
    fn is_ignored(&self, id: u32) -> bool {
        if id > self.last_stream {
            return self.phase == Phase::Draining;
        }
        self.ignored_streams.contains(&id)
    }

    fn is_idle(&self, id: u32) -> bool {
        id.is_multiple_of(2) || (id > self.last_stream && self.phase != Phase::Draining)
    }

    fn check_not_idle(&self, id: u32) -> Result<(), Reason> {
        if self.is_idle(id) {
            return Err(Reason::PROTOCOL_ERROR);
        }
        Ok(())
    }

    fn stream_error(&mut self, id: u32, reason: Reason) -> Result<(), Reason> {
        if self.is_ignored(id) {
            return Ok(());
        }
        count(&mut self.abuse.stream_errors, MAX_STREAM_ERRORS)?;
        self.reset(id, reason);
        Ok(())
    }

    fn on_data(&mut self, frame: Frame<'_>) -> Result<(), Reason> {
        let (id, data, is_last) = (frame.stream, frame.unpadded()?, frame.has(frame::END_STREAM));
        self.check_not_idle(id)?;
        if data.is_empty() && !is_last {
            count(&mut self.abuse.empty_frames, MAX_EMPTY_FRAMES)?;
        }
        let length = frame.payload.len();
        self.receive_window.reserve(length)?;
        let stored = receiving(self.streams.get_mut(&id)).and_then(|stream| {
            stream.receive_window.reserve(length)?;
            count_body(stream, data.len(), is_last)?;
            stream.data.extend_from_slice(data);
            stream.wake();
            Ok(())
        });
        match stored {
            Ok(()) => self.release(id, length - data.len()),
            Err(reason) => {
                self.stream_error(id, reason)?;
                self.release(id, length);
            }
        }
        Ok(())
    }

    fn on_headers(&mut self, frame: Frame<'_>) -> Result<(), Reason> {
        let mut fragment = frame.unpadded()?;
        let mut block = HeaderBlock {
            stream: frame.stream,
            ends_stream: frame.has(frame::END_STREAM),
            depends_on_itself: false,
            continuations: 0,
        };
        if frame.has(frame::HAS_PRIORITY) {
            let (priority, rest) = fragment.split_first_chunk().ok_or(Reason::FRAME_SIZE_ERROR)?;
            (block.depends_on_itself, fragment) = (dependency(*priority) == frame.stream, rest);
        }
        if frame.has(frame::END_HEADERS) {
            return self.on_block(block, fragment);
        }
        self.partial_block = Some((block, fragment.to_vec()));
        Ok(())
    }

    fn on_continuation(
        &mut self,
        frame: Frame<'_>,
        mut block: HeaderBlock,
        mut fragments: Vec<u8>,
    ) -> Result<(), Reason> {
        if frame.kind != frame::CONTINUATION || frame.stream != block.stream {
            return Err(Reason::PROTOCOL_ERROR);
        }
        fragments.extend_from_slice(frame.payload);
        if frame.has(frame::END_HEADERS) {
            return self.on_block(block, &fragments);
        }
        // A quarter more than the largest head needs, since frames need not be full.
        let needed = self.max_head_bytes / MAX_PAYLOAD_BYTES;
        count(&mut block.continuations, MIN_CONTINUATIONS.max(needed + needed / 4))?;
        self.partial_block = Some((block, fragments));
        Ok(())
    }

    /// Handles a complete header block. Even an unwanted one is decoded, because it changes the dynamic table.
    fn on_block(&mut self, block: HeaderBlock, encoded: &[u8]) -> Result<(), Reason> {
        let id = block.stream;
        if id.is_multiple_of(2) {
            Err(Reason::PROTOCOL_ERROR)
        } else if self.is_idle(id) {
            self.on_request(block, encoded)
        } else if self.streams.contains_key(&id) || self.is_ignored(id) {
            self.on_trailers(block, encoded)
        } else {
            Err(Reason::PROTOCOL_ERROR)
        }
    }

    fn on_request(&mut self, block: HeaderBlock, encoded: &[u8]) -> Result<(), Reason> {
        let id = block.stream;
        let mut request = self.spare_requests.pop().unwrap_or_default();
        let mut builder = RequestBuilder::new(&mut request, id, !block.ends_stream);
        let mut on_field = |name: &[u8], value: &[u8]| builder.push(name, value);
        let is_within_limit = self.decoder.decode(encoded, self.max_head_bytes, &mut on_field)?;
        self.last_stream = id;
        if self.is_full() {
            return self.stream_error(id, Reason::REFUSED_STREAM);
        }
        if !is_within_limit {
            frame::write_headers(&mut self.output, id, true, |out| self.encoder.start(Some(431), out));
            if !block.ends_stream {
                self.reset(id, Reason::NO_ERROR);
            }
            return Ok(());
        }
        let (Ok(expected), false) = (builder.finish(), block.depends_on_itself) else {
            return self.stream_error(id, Reason::PROTOCOL_ERROR);
        };
        let stream = Stream {
            is_receiving: !block.ends_stream,
            is_sending: true,
            reset: None,
            send_window: self.initial_send_window,
            receive_window: ReceiveWindow::new(STREAM_WINDOW),
            data: Vec::new(),
            expected,
            trailers: None,
            is_blocked: false,
            waker: None,
        };
        self.streams.insert(id, stream);
        self.accepted.push(request);
        Ok(())
    }

    /// Returns whether a new stream is refused. Closed streams whose tasks still run have a limit of their own.
    fn is_full(&self) -> bool {
        if self.streams.len() < self.max_streams {
            return false;
        }
        let open = self.streams.values().filter(|stream| stream.is_open()).count();
        open >= self.max_streams || self.streams.len() - open > self.max_streams + MAX_EARLY_RESETS
    }

    fn on_trailers(&mut self, block: HeaderBlock, encoded: &[u8]) -> Result<(), Reason> {
        let mut trailers = Box::<Fields>::default();
        let mut is_valid = block.ends_stream && !block.depends_on_itself;
        let is_within_limit = self.decoder.decode(encoded, self.max_head_bytes, &mut |name, value| {
            is_valid &= request::check_field(name, value).is_some();
            trailers.push(name, value);
        })?;
        let stored = receiving(self.streams.get_mut(&block.stream)).and_then(|stream| {
            if !is_valid || !is_within_limit {
                return Err(Reason::PROTOCOL_ERROR);
            }
            count_body(stream, 0, true)?;
            stream.trailers = Some(trailers);
            stream.wake();
            Ok(())
        });
        stored.or_else(|reason| self.stream_error(block.stream, reason))
    }

    /// Validates a PRIORITY frame. Priorities are not used.
    fn on_priority(&mut self, frame: Frame<'_>) -> Result<(), Reason> {
        if dependency(frame.fixed()?) != frame.stream {
            return Ok(());
        }
        // An idle stream cannot be reset.
        self.check_not_idle(frame.stream)?;
        self.stream_error(frame.stream, Reason::PROTOCOL_ERROR)
    }

    fn on_reset(&mut self, frame: Frame<'_>) -> Result<(), Reason> {
        let reason = Reason::from(u32::from_be_bytes(frame.fixed()?));
        self.check_not_idle(frame.stream)?;
        let Some(stream) = self.streams.get_mut(&frame.stream).filter(|stream| stream.is_open()) else {
            return Ok(());
        };
        stream.abort(reason);
        if self.accepted.first().is_some_and(|first| first.stream <= frame.stream) {
            count(&mut self.abuse.early_resets, MAX_EARLY_RESETS)?;
        }
        Ok(())
    }

    fn on_settings(&mut self, frame: Frame<'_>) -> Result<(), Reason> {
        let (settings, rest) = frame.payload.as_chunks::<6>();
        if !rest.is_empty() || (frame.has(frame::ACK) && !settings.is_empty()) {
            return Err(Reason::FRAME_SIZE_ERROR);
        }
        if frame.has(frame::ACK) {
            return Ok(());
        }
        let previous_window = self.initial_send_window;
        for &[high, low, ref value @ ..] in settings {
            match (u16::from_be_bytes([high, low]), u32::from_be_bytes(*value)) {
                (frame::HEADER_TABLE_SIZE, size) => self.encoder.set_table_size(size as usize),
                (frame::ENABLE_PUSH | frame::ENABLE_CONNECT_PROTOCOL, 2..) => return Err(Reason::PROTOCOL_ERROR),
                (frame::INITIAL_WINDOW_SIZE, size @ ..=MAX_U31) => self.initial_send_window = size.into(),
                (frame::INITIAL_WINDOW_SIZE, _) => return Err(Reason::FLOW_CONTROL_ERROR),
                (frame::MAX_FRAME_SIZE, ..0x4000 | 0x100_0000..) => return Err(Reason::PROTOCOL_ERROR),
                _ => {}
            }
        }
        let change = self.initial_send_window - previous_window;
        if change != 0 {
            for stream in self.streams.values_mut().filter(|stream| stream.is_open()) {
                change_send_window(stream, change)?;
            }
        }
        frame::write(&mut self.output, frame::SETTINGS, frame::ACK, 0, &[]);
        Ok(())
    }

    fn on_ping(&mut self, frame: Frame<'_>) -> Result<(), Reason> {
        let payload = frame.fixed::<8>()?;
        if !frame.has(frame::ACK) {
            frame::write(&mut self.output, frame::PING, frame::ACK, 0, &payload);
        } else if payload == SHUTDOWN_PING && self.phase == Phase::Announced {
            self.phase = Phase::Draining;
            self.go_away(self.last_stream, Reason::NO_ERROR);
        }
        Ok(())
    }

    fn on_window_update(&mut self, frame: Frame<'_>) -> Result<(), Reason> {
        let (id, increment) = (frame.stream, i64::from(frame::u31(frame.fixed()?)));
        if increment == 0 {
            return Err(Reason::PROTOCOL_ERROR);
        }
        if id == 0 {
            self.send_window = checked_window(self.send_window + increment)?;
            return Ok(());
        }
        self.check_not_idle(id)?;
        match self.streams.get_mut(&id).filter(|stream| stream.is_open()) {
            Some(stream) => change_send_window(stream, increment).or_else(|reason| self.stream_error(id, reason)),
            None => Ok(()),
        }
    }
}

/// Increments a counter, and fails if it exceeds `limit`.
fn count(counter: &mut usize, limit: usize) -> Result<(), Reason> {
    *counter += 1;
    if *counter > limit {
        return Err(Reason::ENHANCE_YOUR_CALM);
    }
    Ok(())
}

/// Returns the stream on which a priority depends.
fn dependency([stream @ .., _weight]: [u8; 5]) -> u32 {
    frame::u31(stream)
}

/// Returns the stream if the client may still send on it.
fn receiving(stream: Option<&mut Stream>) -> Result<&mut Stream, Reason> {
    let stream = stream.filter(|stream| stream.is_receiving && stream.reset.is_none());
    stream.ok_or(Reason::STREAM_CLOSED)
}

/// Checks the next bytes of a body against its `Content-Length`, and records its end.
fn count_body(stream: &mut Stream, length: usize, is_last: bool) -> Result<(), Reason> {
    if let Some(expected) = &mut stream.expected {
        let left = expected
            .checked_sub(length as u64)
            .filter(|left| !is_last || *left == 0);
        *expected = left.ok_or(Reason::PROTOCOL_ERROR)?;
    }
    stream.is_receiving = !is_last;
    Ok(())
}

fn checked_window(size: i64) -> Result<i64, Reason> {
    (size <= MAX_U31.into())
        .then_some(size)
        .ok_or(Reason::FLOW_CONTROL_ERROR)
}

fn change_send_window(stream: &mut Stream, change: i64) -> Result<(), Reason> {
    let was_empty = stream.send_window <= 0;
    stream.send_window = checked_window(stream.send_window + change)?;
    if was_empty && stream.send_window > 0 {
        stream.wake();
    }
    Ok(())
}
