//! Chunked GELF: a message in up to 128 datagrams. Each has a 12-byte header: magic `1e 0f`, an 8-byte message ID, the
//! chunk number and the chunk count. See Graylog's "GELF via UDP".

use std::{
    collections::{HashMap, VecDeque},
    io::Read,
    time::{Duration, Instant},
};

use bytes::{Bytes, BytesMut};

use super::{ChunkedGelfOptions, Decompression, FramingError, HARD_LIMIT, truncated_len};

const MAGIC: [u8; 2] = [0x1e, 0x0f];
const HEADER: usize = 12;
const MAX_CHUNKS: usize = 128;
/// The longest message after decompression, in bytes.
const MAX_INFLATED: usize = HARD_LIMIT;

#[derive(Debug)]
struct Pending {
    since: Instant,
    chunks: Vec<Option<Bytes>>,
    have: usize,
    bytes: usize,
}

/// Reassembles messages from datagrams. Incomplete messages are dropped and counted after a timeout.
#[derive(Debug)]
pub struct ChunkedGelf {
    options: ChunkedGelfOptions,
    pending: HashMap<u64, Pending>,
    /// Message IDs in arrival order.
    order: VecDeque<(Instant, u64)>,
    bytes: usize,
    expired: u64,
    truncated: u64,
}

impl ChunkedGelf {
    /// Creates an empty reassembler.
    pub fn new(options: ChunkedGelfOptions) -> ChunkedGelf {
        ChunkedGelf {
            options,
            pending: HashMap::new(),
            order: VecDeque::new(),
            bytes: 0,
            expired: 0,
            truncated: 0,
        }
    }

    /// Returns the number of incomplete messages that timed out.
    pub fn expired(&self) -> u64 {
        self.expired
    }

    /// Returns the number of messages that were cut at a limit.
    pub fn truncated(&self) -> u64 {
        self.truncated
    }

    /// Processes a datagram and returns the message if it is now complete.
    ///
    /// # Errors
    /// [`FramingError::Frame`]: an invalid chunk, too many pending ones, or invalid compression.
    pub fn datagram(&mut self, datagram: Bytes) -> Result<Option<Bytes>, FramingError> {
        self.expire(Instant::now());
        let (message, max_length) = if datagram.starts_with(&MAGIC) {
            (self.chunk(datagram)?, self.options.max_length)
        } else {
            (Some(datagram), None)
        };
        let Some(message) = message else { return Ok(None) };
        // `max_length` is about the compressed size, but only the decompressed text can be cut.
        let limit = max_length.filter(|max| message.len() > *max).unwrap_or(MAX_INFLATED);
        let mut text = self.inflate(message)?;
        if text.len() > limit {
            self.truncated += 1;
            text.truncate(truncated_len(&text, limit));
        }
        Ok(Some(text))
    }

    fn expire(&mut self, now: Instant) {
        let timeout = Duration::try_from_secs_f64(self.options.timeout_secs).unwrap_or(Duration::MAX);
        while let Some((since, id)) = self.order.front().copied() {
            let current = self.pending.get(&id).is_some_and(|p| p.since == since);
            if current && now.duration_since(since) < timeout {
                return;
            }
            self.order.pop_front();
            if current {
                self.forget(id);
                self.expired += 1;
            }
        }
    }

    fn forget(&mut self, id: u64) -> Option<Pending> {
        let p = self.pending.remove(&id)?;
        self.bytes = self.bytes.saturating_sub(p.bytes);
        Some(p)
    }

    fn chunk(&mut self, datagram: Bytes) -> Result<Option<Bytes>, FramingError> {
        let bad = |what: String| Err(FramingError::Frame(what));
        let Some((id, &[number, count])) = datagram
            .get(2..10)
            .and_then(|b| b.try_into().ok())
            .map(u64::from_be_bytes)
            .zip(datagram.get(10..HEADER).and_then(|b| <&[u8; 2]>::try_from(b).ok()))
        else {
            return bad(format!("GELF chunk is too short: {} bytes", datagram.len()));
        };
        let (number, count) = (usize::from(number), usize::from(count));
        if count == 0 || count > MAX_CHUNKS || number >= count {
            return bad(format!("invalid GELF chunk number {number} of {count}"));
        }
        let data = datagram.slice(HEADER..);
        if !self.pending.contains_key(&id) {
            let limit = self.options.pending_messages_limit.unwrap_or(usize::MAX);
            if self.pending.len() >= limit || self.bytes + data.len() > HARD_LIMIT {
                return bad(format!("too many incomplete GELF messages ({})", self.pending.len()));
            }
            let since = Instant::now();
            self.order.push_back((since, id));
            self.pending.insert(
                id,
                Pending {
                    since,
                    chunks: vec![None; count],
                    have: 0,
                    bytes: 0,
                },
            );
        }
        let Some(p) = self.pending.get_mut(&id) else {
            return Ok(None);
        };
        if p.chunks.len() != count {
            let before = p.chunks.len();
            return bad(format!("GELF chunk count changed from {before} to {count}"));
        }
        match p.chunks.get_mut(number) {
            Some(slot @ None) => {
                p.have += 1;
                p.bytes += data.len();
                self.bytes += data.len();
                *slot = Some(data);
            }
            _ => return Ok(None),
        }
        let (have, bytes) = (p.have, p.bytes);
        if self.bytes > HARD_LIMIT {
            self.forget(id);
            return bad(format!("incomplete GELF messages exceed {HARD_LIMIT} bytes"));
        }
        if have < count {
            return Ok(None);
        }
        let mut message = BytesMut::with_capacity(bytes);
        for chunk in self
            .forget(id)
            .map(|p| p.chunks)
            .unwrap_or_default()
            .into_iter()
            .flatten()
        {
            message.extend_from_slice(&chunk);
        }
        Ok(Some(message.freeze()))
    }

    fn inflate(&self, message: Bytes) -> Result<Bytes, FramingError> {
        let zlib = |m: &[u8]| match m {
            [a @ 0x78, b, ..] => (u16::from(*a) * 256 + u16::from(*b)).is_multiple_of(31),
            _ => false,
        };
        let how = match self.options.decompression {
            Decompression::Auto if message.starts_with(&[0x1f, 0x8b]) => Decompression::Gzip,
            Decompression::Auto if zlib(&message) => Decompression::Zlib,
            Decompression::Auto => Decompression::None,
            how => how,
        };
        let mut out = Vec::new();
        let limit = MAX_INFLATED as u64 + 1;
        let read = match how {
            Decompression::Gzip => flate2::read::MultiGzDecoder::new(&*message)
                .take(limit)
                .read_to_end(&mut out),
            Decompression::Zlib => flate2::read::ZlibDecoder::new(&*message)
                .take(limit)
                .read_to_end(&mut out),
            Decompression::Auto | Decompression::None => return Ok(message),
        };
        match read {
            Err(e) => Err(FramingError::Frame(format!("cannot decompress GELF message: {e}"))),
            Ok(_) => Ok(out.into()),
        }
    }
}

/// Splits a message into datagrams of at most `max` bytes (13 or more), unless it fits in one. `id` should be random.
/// Fails with [`FramingError::Frame`] if more than 128 chunks are needed.
pub fn gelf_chunks(message: &[u8], max: usize, id: u64) -> Result<Vec<Vec<u8>>, FramingError> {
    if message.len() <= max {
        return Ok(vec![message.to_vec()]);
    }
    let size = max.saturating_sub(HEADER).max(1);
    let count = message.len().div_ceil(size);
    if count > MAX_CHUNKS {
        return Err(FramingError::Frame(format!(
            "GELF message is too long: {count} chunks, limit {MAX_CHUNKS}"
        )));
    }
    Ok(message
        .chunks(size)
        .enumerate()
        .map(|(i, data)| {
            let mut chunk = Vec::with_capacity(HEADER + data.len());
            chunk.extend_from_slice(&MAGIC);
            chunk.extend_from_slice(&id.to_be_bytes());
            chunk.extend_from_slice(&[i as u8, count as u8]);
            chunk.extend_from_slice(data);
            chunk
        })
        .collect())
}
