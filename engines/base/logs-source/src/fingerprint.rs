//! Recognises a log by the bytes that were read of it.

use std::io;

/// The number of bytes at the start of a log by which it and its copies are recognised.
pub const HEAD_BYTES: usize = 2048;
/// The number of last bytes that are compared too, because each file of a log may start with the same header.
const TAIL_BYTES: u64 = 64;

/// A function that fills a buffer from an offset, as far as the bytes reach, and returns their number.
type ReadAt<'a> = &'a dyn Fn(&mut [u8], u64) -> io::Result<usize>;

/// The first and last bytes that were read of a log.
///
/// Neither the length nor the inode reveals a file that was truncated and has grown again, or a reused inode.
#[derive(Debug, Clone, Default)]
pub struct Fingerprint {
    /// The first [`HEAD_BYTES`] at most.
    pub head: Vec<u8>,
    tail: Vec<u8>,
    tail_offset: u64,
}

fn read(read_at: ReadAt<'_>, offset: u64, length: u64) -> Vec<u8> {
    let mut bytes = vec![0; length as usize];
    // The caller's own read reports an error.
    let count = read_at(&mut bytes, offset).unwrap_or(0);
    bytes.truncate(count);
    bytes
}

impl Fingerprint {
    /// Records that the log has been read up to `end`.
    pub fn advance(&mut self, end: u64, read_at: ReadAt<'_>) {
        self.tail_offset = end.saturating_sub(TAIL_BYTES);
        self.tail = read(read_at, self.tail_offset, end - self.tail_offset);
        let head_length = end.min(HEAD_BYTES as u64);
        if (self.head.len() as u64) < head_length {
            let head = read(read_at, 0, head_length);
            if head.len() > self.head.len() {
                self.head = head;
            }
        }
    }

    /// Returns whether a file has other bytes than those that were read. One that cannot be read does not.
    #[must_use]
    pub fn differs(&self, read_at: ReadAt<'_>) -> bool {
        let differs = |known: &[u8], offset: u64| {
            let mut current = vec![0; known.len()];
            read_at(&mut current, offset).is_ok() && current != known
        };
        differs(&self.tail, self.tail_offset) || differs(&self.head, 0)
    }

    /// Returns the last byte that was read.
    #[must_use]
    pub fn last_byte(&self) -> Option<u8> {
        self.tail.last().copied()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.head.is_empty() && self.tail.is_empty()
    }

    /// Forgets final NULs, which the writer of a preallocated file will overwrite.
    pub(crate) fn trim_padding(&mut self) {
        for bytes in [&mut self.head, &mut self.tail] {
            bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1));
        }
    }
}
