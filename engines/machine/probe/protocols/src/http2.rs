//! Assembles HTTP/2 frames into streams. Each direction loses and regains its frame boundaries on its own.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use qd_core::Timestamp;

use crate::{
    Operation, Outcome, UndecodedReason,
    connection::IDLE_TIME,
    detect::Opening,
    framing::{BodySize, Framer, Input, Message, append_up_to, big_endian},
    hpack::HpackDecoder,
    http2_frame::{
        CONTINUATION, DATA, END_HEADERS, END_STREAM, FrameHeader, GOAWAY, HEADER_BYTES, HEADERS, PREFACE, PUSH_PROMISE,
        RST_STREAM, error_name,
    },
    http2_stream::{GRPC_PREFIX_BYTES, Stream},
    operation::CLOSED,
};

const MAX_BLOCK_BYTES: usize = 64 << 10;
/// The memory of all open streams. Bodies stop growing at half of it.
const MAX_STREAM_BYTES: usize = 2 << 20;
const MAX_BODY_BYTES: usize = 256 << 10;
const MAX_CLOSED_STREAMS: usize = 128;
/// The distance beyond the highest stream at which a frame is still plausible after a gap.
const MAX_STREAM_ID_JUMP: u32 = 1 << 20;
/// The wait for a response that may have been in a gap.
const MISSED_RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of valid frames that prove the protocol without a preface.
const PROVING_FRAMES: u32 = 3;

/// A header block that may continue in further frames.
#[derive(Debug)]
struct HeaderBlock {
    first: FrameHeader,
    start: Timestamp,
    bytes: Vec<u8>,
    wire_bytes: u64,
    is_truncated: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Alignment {
    Aligned,
    /// Reading a header at the start of a call, which may be no frame boundary.
    Trying,
    Lost,
}

#[derive(Debug)]
struct FrameReader {
    framer: Framer,
    hpack: HpackDecoder,
    block: Option<HeaderBlock>,
    alignment: Alignment,
    /// Whether a gap, rather than a late join, may be the cause of unknown table entries.
    has_gap: bool,
}

#[derive(Debug)]
pub(crate) struct Http2Decoder {
    pub has_grpc: bool,
    /// The readers of the server's and of the client's frames.
    readers: [FrameReader; 2],
    streams: BTreeMap<u32, Box<Stream>>,
    stream_bytes: usize,
    /// Recently ended streams, whose late frames are ignored.
    closed: VecDeque<u32>,
    highest_stream: u32,
    body_limit: usize,
    valid_frames: u32,
    invalid_frames: u32,
    /// The error of a GOAWAY, which explains the close that follows.
    close_status: Option<String>,
}

impl Http2Decoder {
    pub(crate) fn new(body_limit: usize, opening: Opening) -> Self {
        let is_late = matches!(opening, Opening::Request | Opening::Response);
        let alignment = if is_late { Alignment::Lost } else { Alignment::Aligned };
        Self {
            has_grpc: false,
            readers: [(); 2].map(|()| FrameReader {
                framer: Framer::default(),
                hpack: HpackDecoder::default(),
                block: None,
                alignment,
                has_gap: false,
            }),
            streams: BTreeMap::new(),
            stream_bytes: 0,
            closed: VecDeque::new(),
            highest_stream: 0,
            body_limit: body_limit.min(MAX_BODY_BYTES),
            valid_frames: if opening == Opening::Login { PROVING_FRAMES } else { 0 },
            invalid_frames: 0,
            close_status: None,
        }
    }

    /// Opens stream 1 for the HTTP/1 request that starts with `head`.
    pub(crate) fn upgrade(&mut self, request: &Operation, head: &[u8]) {
        let mut stream = Box::new(Stream::new(1, request.start));
        let head = String::from_utf8_lossy(head);
        let mut lines = head
            .split_inclusive('\n')
            .map_while(|line| line.strip_suffix("\r\n"))
            .take_while(|line| !line.is_empty());
        let target = [":method", ":path"]
            .into_iter()
            .zip(lines.next().into_iter().flat_map(|line| line.split(' ')));
        let fields = target.chain(lines.filter_map(|line| line.split_once(':')));
        let message = &mut stream.request.message;
        message.headers = fields
            .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
            .collect();
        message.is_complete = head.ends_with("\r\n\r\n");
        stream.request.has_gap = !message.is_complete;
        stream.request.wire_bytes = request.request_bytes;
        self.highest_stream = 1;
        self.insert(stream);
    }

    /// Returns whether the connection only happened to start like HTTP/2.
    pub(crate) fn is_disproved(&self) -> bool {
        self.valid_frames < PROVING_FRAMES && self.invalid_frames > 2 * PROVING_FRAMES
    }

    pub(crate) fn feed(
        &mut self,
        is_client: bool,
        mut input: Input<'_>,
        is_call_start: bool,
        out: &mut Vec<Operation>,
    ) {
        let reader = &mut self.readers[usize::from(is_client)];
        if reader.alignment == Alignment::Lost && is_call_start {
            reader.alignment = Alignment::Trying;
        }
        let mut unread = input.len();
        if reader.alignment != Alignment::Lost {
            let reason = loop {
                unread = input.len();
                match self.read_frame(is_client, &mut input, out) {
                    Ok(true) => self.valid_frames = self.valid_frames.saturating_add(1),
                    Ok(false) => return,
                    Err(reason) => break reason,
                }
            };
            self.invalid_frames = self
                .invalid_frames
                .saturating_add(u32::from(reason == UndecodedReason::Malformed));
        }
        if let Some(block) = self.readers[usize::from(is_client)].block.take() {
            self.end_block(
                is_client,
                &HeaderBlock {
                    is_truncated: true,
                    ..block
                },
                input.time,
                out,
            );
        }
        self.lose_alignment(is_client);
        if let (1, Some(stream)) = (self.streams.len(), self.streams.values_mut().next()) {
            stream.half(is_client).wire_bytes += unread;
        }
        if !is_client {
            self.miss_responses(input.time, true);
        }
    }

    pub(crate) fn lose_calls(&mut self, is_client: bool, time: Timestamp) {
        self.lose_alignment(is_client);
        if !is_client {
            self.miss_responses(time, false);
        }
    }

    fn lose_alignment(&mut self, is_client: bool) {
        let reader = &mut self.readers[usize::from(is_client)];
        (reader.framer, reader.block, reader.alignment, reader.has_gap) =
            (Framer::default(), None, Alignment::Lost, true);
        reader.hpack.forget();
        for half in self.streams.values_mut().map(|stream| stream.half(is_client)) {
            half.has_gap |= !half.message.is_complete;
        }
    }

    /// Records that any open response may have ended unseen. `is_timed` is whether the missed bytes came at `time`.
    pub(crate) fn miss_responses(&mut self, time: Timestamp, is_timed: bool) {
        // A stream that was silent from its own gap until a later request has most likely ended.
        let newest_start = self.streams.values().next_back().map(|stream| stream.start);
        let is_active = |stream: &Stream| stream.missed_at.is_none() || stream.missed_at >= newest_start;
        let is_alone = self.streams.values().filter(|stream| is_active(stream)).count() == 1;
        for stream in self.streams.values_mut().filter(|stream| is_active(stream)) {
            stream.missed_at = Some(time);
            stream.probable_end = (is_timed && is_alone && stream.response_start.is_some()).then_some(time);
        }
    }

    /// Reads one frame. Returns false if the input ends first.
    fn read_frame(
        &mut self,
        is_client: bool,
        input: &mut Input<'_>,
        out: &mut Vec<Operation>,
    ) -> Result<bool, UndecodedReason> {
        let reader = &mut self.readers[usize::from(is_client)];
        let measure = |bytes: &[u8]| {
            if PREFACE.starts_with(bytes) {
                return Some(BodySize {
                    length: (PREFACE.len() - HEADER_BYTES) as u64,
                    keep: 0,
                });
            }
            let header = FrameHeader::parse(bytes);
            let is_plausible = match header.kind {
                _ if self.highest_stream == 0 => true,
                DATA => self.streams.contains_key(&header.stream) || header.stream < self.highest_stream,
                _ => header.stream <= self.highest_stream + MAX_STREAM_ID_JUMP,
            };
            let is_valid = if reader.alignment == Alignment::Aligned {
                header.is_valid()
            } else {
                header.is_boundary() && is_plausible
            };
            let keep = match header.kind {
                DATA => 1 + self.body_limit.max(GRPC_PREFIX_BYTES),
                HEADERS | PUSH_PROMISE | CONTINUATION => MAX_BLOCK_BYTES,
                _ => 8,
            };
            is_valid.then_some(BodySize {
                length: header.length,
                keep,
            })
        };
        let Some(frame) = reader.framer.next(input, HEADER_BYTES, &measure)? else {
            return Ok(false);
        };
        reader.alignment = Alignment::Aligned;
        let header = FrameHeader::parse(&frame.header);
        if reader.block.as_ref().map(|block| block.first.stream)
            != (header.kind == CONTINUATION).then_some(header.stream)
        {
            return Err(UndecodedReason::Malformed);
        }
        match header.kind {
            DATA => self.data(is_client, header, &frame, out)?,
            HEADERS | PUSH_PROMISE | CONTINUATION => self.fragment(is_client, header, &frame, out)?,
            RST_STREAM => self.reset(is_client, header.stream, &frame, out),
            GOAWAY if frame.body.len() == 8 => self.go_away(is_client, &frame, out),
            _ => {}
        }
        while self.stream_bytes > MAX_STREAM_BYTES
            && let Some(mut oldest) = self.streams.keys().next().copied().and_then(|id| self.remove(id))
        {
            if oldest.missed_at.is_none() {
                oldest.undecoded = Some(UndecodedReason::LimitExceeded);
            }
            out.push(self.close(*oldest, None, None));
        }
        Ok(true)
    }

    fn data(
        &mut self,
        is_client: bool,
        header: FrameHeader,
        frame: &Message,
        out: &mut Vec<Operation>,
    ) -> Result<(), UndecodedReason> {
        let (captured, length) = header.content(&frame.body).ok_or(UndecodedReason::Malformed)?;
        if let Some(mut stream) = self.take_stream(is_client, header, frame.start) {
            let limit = if self.stream_bytes < MAX_STREAM_BYTES / 2 {
                self.body_limit
            } else {
                0
            };
            let half = stream.half(is_client);
            half.add_data(captured, length, limit);
            half.wire_bytes += frame.wire_bytes;
            self.return_stream(stream, is_client, header, frame.end, out);
        }
        Ok(())
    }

    fn fragment(
        &mut self,
        is_client: bool,
        header: FrameHeader,
        frame: &Message,
        out: &mut Vec<Operation>,
    ) -> Result<(), UndecodedReason> {
        let (captured, length) = header.content(&frame.body).ok_or(UndecodedReason::Malformed)?;
        let slot = &mut self.readers[usize::from(is_client)].block;
        let block = slot.get_or_insert(HeaderBlock {
            first: header,
            start: frame.start,
            bytes: Vec::new(),
            wire_bytes: 0,
            is_truncated: false,
        });
        block.wire_bytes += frame.wire_bytes;
        if !block.is_truncated {
            let whole = block.bytes.len() + length as usize;
            append_up_to(&mut block.bytes, captured, MAX_BLOCK_BYTES);
            block.is_truncated = block.bytes.len() < whole;
        }
        if let Some(block) = slot.take_if(|_| header.has(END_HEADERS)) {
            self.end_block(is_client, &block, frame.end, out);
        }
        Ok(())
    }

    fn end_block(&mut self, is_client: bool, block: &HeaderBlock, time: Timestamp, out: &mut Vec<Operation>) {
        let reader = &mut self.readers[usize::from(is_client)];
        let list = reader.hpack.decode(&block.bytes, block.is_truncated);
        reader.has_gap |= block.is_truncated;
        let has_gap = reader.has_gap;
        if block.first.kind == HEADERS
            && let Some(mut stream) = self.take_stream(is_client, block.first, block.start)
        {
            if list.is_over_limit {
                stream.undecoded = Some(UndecodedReason::LimitExceeded);
            } else if list.unknown > 0 && has_gap {
                stream.undecoded = Some(UndecodedReason::MissingBytes);
            }
            stream.add_headers(is_client, list, block.first.has(END_STREAM), block.start);
            stream.half(is_client).wire_bytes += block.wire_bytes;
            self.return_stream(stream, is_client, block.first, time, out);
        }
    }

    fn reset(&mut self, is_client: bool, id: u32, frame: &Message, out: &mut Vec<Operation>) {
        let Some(mut stream) = self.remove(id) else { return };
        let name = error_name(&frame.body);
        // These two codes may also follow a complete response.
        let is_error = !matches!(name, "NO_ERROR" | "CANCEL");
        if is_error && !is_client {
            stream.missed_at = None;
        }
        let mut operation = self.close(*stream, Some(frame.end), Some(&format!("RST_STREAM {name}")));
        if is_error && !is_client {
            operation.outcome = Outcome::Failed;
        }
        out.push(operation);
    }

    fn go_away(&mut self, is_client: bool, frame: &Message, out: &mut Vec<Operation>) {
        let (last, code) = frame.body.split_at(4);
        let status = format!("GOAWAY {}", error_name(code));
        let first_refused = (big_endian(last) as u32 & 0x7fff_ffff) + 1;
        while !is_client
            && let Some(stream) = self
                .streams
                .range(first_refused..)
                .next()
                .map(|entry| *entry.0)
                .and_then(|id| self.remove(id))
        {
            out.push(self.close(*stream, Some(frame.end), Some(&status)));
        }
        self.close_status = (big_endian(code) != 0).then_some(status);
    }

    /// Removes or creates the stream of a HEADERS or DATA frame. Pushed and ended streams are ignored.
    fn take_stream(&mut self, is_client: bool, header: FrameHeader, time: Timestamp) -> Option<Box<Stream>> {
        let id = header.stream;
        if self.streams.contains_key(&id) {
            return self.remove(id);
        }
        let is_request = is_client && header.kind == HEADERS;
        if id.is_multiple_of(2)
            || (is_client && !is_request)
            || (id <= self.highest_stream && self.closed.contains(&id))
        {
            return None;
        }
        self.highest_stream = self.highest_stream.max(id);
        let mut stream = Box::new(Stream::new(id, time));
        if !is_request {
            let has_gap = self.readers[1].has_gap;
            stream.undecoded = Some(if has_gap {
                UndecodedReason::MissingBytes
            } else {
                UndecodedReason::JoinedLate
            });
            (stream.is_orphan, stream.request.has_gap, stream.response.has_gap) = (true, true, header.kind == DATA);
        }
        Some(stream)
    }

    /// Puts a stream back after a frame, or reports it if the frame ends the response.
    fn return_stream(
        &mut self,
        mut stream: Box<Stream>,
        is_client: bool,
        header: FrameHeader,
        time: Timestamp,
        out: &mut Vec<Operation>,
    ) {
        stream.half(is_client).message.is_complete |= header.has(END_STREAM);
        if !is_client {
            stream.missed_at = None;
        }
        self.has_grpc = self.has_grpc || stream.is_grpc();
        if stream.response.message.is_complete {
            out.push(self.close(*stream, Some(time), None));
        } else {
            self.insert(stream);
        }
    }

    fn insert(&mut self, stream: Box<Stream>) {
        self.stream_bytes += stream.memory_bytes();
        self.streams.insert(stream.id, stream);
    }

    fn remove(&mut self, id: u32) -> Option<Box<Stream>> {
        self.streams
            .remove(&id)
            .inspect(|stream| self.stream_bytes -= stream.memory_bytes())
    }

    fn close(&mut self, stream: Stream, end: Option<Timestamp>, abort: Option<&str>) -> Operation {
        self.closed.truncate(MAX_CLOSED_STREAMS - 1);
        self.closed.push_front(stream.id);
        stream.into_operation(end, abort)
    }

    /// Reports the streams that have been silent since a gap.
    pub(crate) fn expire(&mut self, now: Timestamp, out: &mut Vec<Operation>) {
        let expired = self.streams.values().filter(|stream| {
            let timeout = if stream.probable_end.is_some() {
                IDLE_TIME
            } else {
                MISSED_RESPONSE_TIMEOUT
            };
            stream.missed_at.is_some_and(|time| now.since(time) >= timeout)
        });
        for id in expired.map(|stream| stream.id).collect::<Vec<_>>() {
            out.extend(self.remove(id).map(|stream| self.close(*stream, None, None)));
        }
    }

    pub(crate) fn finish(&mut self, closed_at: Option<Timestamp>, out: &mut Vec<Operation>) {
        let status = self.close_status.as_deref().unwrap_or(CLOSED);
        while let Some((_, stream)) = self.streams.pop_first() {
            out.push(stream.into_operation(closed_at, Some(status)));
        }
        self.stream_bytes = 0;
    }

    pub(crate) fn pending(&self) -> Vec<Operation> {
        self.streams
            .values()
            .filter(|stream| stream.missed_at.is_none())
            .map(|stream| stream.to_pending())
            .collect()
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let held = |reader: &FrameReader| {
            reader.framer.memory_bytes()
                + reader.hpack.memory_bytes()
                + reader.block.as_ref().map_or(0, |block| block.bytes.capacity())
        };
        size_of::<Self>() + self.stream_bytes + self.readers.iter().map(held).sum::<usize>()
    }
}
