//! Records which bytes of a store did not decode, and judges whether its text can still be searched.
//!
//! Bytes are checked as they are read, so a query that reads the end of a log reports only on that.

use std::io::{self, Read};
use std::sync::Arc;

use encoding_rs::{Encoding, UTF_8};
use memchr::memmem;
use parking_lot::Mutex;
use qd_logs_entry::decode::{self, TextReader};

use crate::source::{Kind, Source};
use crate::view::View;

/// Text is unreadable if more than one in this many bytes is invalid. Western languages in Latin-1 stay below that, and
/// most of their words can be found. Other scripts are far above it, even with a timestamp in each line.
const BYTES_PER_INVALID_BYTE: u64 = 20;

/// Called when the [`DecodingFault`] of a store changes.
pub(crate) type FaultCallback = Arc<dyn Fn() + Send + Sync>;

/// The way in which a text failed to decode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DecodingFault {
    /// A few bytes are invalid in this encoding.
    StrayBytes(&'static Encoding),
    /// Much of the text is invalid in this encoding.
    Unreadable(&'static Encoding),
    InterleavedNuls,
    /// Lines with interleaved NULs were left out, because they cannot be redacted.
    Unredactable,
}

impl DecodingFault {
    /// Returns whether even a search for ASCII words may miss entries.
    pub(crate) fn is_omission(self) -> bool {
        !matches!(self, DecodingFault::StrayBytes(_))
    }
}

impl std::fmt::Display for DecodingFault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            DecodingFault::StrayBytes(encoding) => write!(
                f,
                "some bytes are not valid {}, so a search may miss them: set the encoding (--encoding)",
                encoding.name()
            ),
            DecodingFault::Unreadable(encoding) => write!(
                f,
                "much of the text is not valid {} and cannot be searched: set the encoding (--encoding)",
                encoding.name()
            ),
            DecodingFault::InterleavedNuls => f.write_str(
                "text with interleaved NULs cannot be searched: set the encoding (--encoding utf-16le or utf-16be)",
            ),
            DecodingFault::Unredactable => f.write_str(
                "cannot redact text with interleaved NULs, so it was left out: set its `encoding` (utf-16le or \
                 utf-16be) under `logs` in the configuration",
            ),
        }
    }
}

#[derive(Debug, Default)]
struct Tally {
    /// The encoding from which the text was converted.
    encoding: Option<&'static Encoding>,
    invalid_bytes: u64,
    /// The greatest length that the text was seen to have.
    len: u64,
    /// A bit for each block whose invalid bytes are counted. A block is read many times.
    counted_blocks: Vec<u64>,
    has_interleaved_nuls: bool,
    has_unredactable_lines: bool,
}

impl Tally {
    fn fault(&self) -> Option<DecodingFault> {
        let encoding = self.encoding.unwrap_or(UTF_8);
        if self.has_unredactable_lines {
            Some(DecodingFault::Unredactable)
        } else if self.has_interleaved_nuls {
            Some(DecodingFault::InterleavedNuls)
        } else if self.invalid_bytes > self.len.div_ceil(BYTES_PER_INVALID_BYTE) {
            Some(DecodingFault::Unreadable(encoding))
        } else {
            (self.invalid_bytes > 0).then_some(DecodingFault::StrayBytes(encoding))
        }
    }

    /// Marks a block as counted, and returns whether it was not.
    fn insert_block(&mut self, block: u64) -> bool {
        let (word, bit) = ((block / 64) as usize, 1 << (block % 64));
        if self.counted_blocks.len() <= word {
            self.counted_blocks.resize(word + 1, 0);
        }
        let is_new = self.counted_blocks[word] & bit == 0;
        self.counted_blocks[word] |= bit;
        is_new
    }
}

/// The faults that were found in one source's text so far.
pub(crate) struct DecodingState {
    tally: Mutex<Tally>,
    changed: FaultCallback,
}

impl std::fmt::Debug for DecodingState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.tally.fmt(f)
    }
}

impl DecodingState {
    pub(crate) fn new(changed: FaultCallback) -> Arc<DecodingState> {
        Arc::new(DecodingState {
            tally: Mutex::default(),
            changed,
        })
    }

    /// Returns the worst fault of a text that now has `len` bytes.
    pub(crate) fn fault(&self, len: u64) -> Option<DecodingFault> {
        let mut tally = self.tally.lock();
        tally.len = tally.len.max(len);
        tally.fault()
    }

    fn update(&self, change: impl FnOnce(&mut Tally)) {
        let mut tally = self.tally.lock();
        let before = tally.fault();
        change(&mut tally);
        let has_changed = tally.fault() != before;
        // The callback reads the fault.
        drop(tally);
        if has_changed {
            (self.changed)();
        }
    }

    /// Counts the invalid bytes in the lines of a block. The file has `len` bytes, and is read in place.
    #[inline]
    pub(crate) fn check_block(&self, block: u64, lines: &[u8], len: u64) {
        let count = decode::invalid_bytes(lines).count as u64;
        if count > 0 {
            self.update(|tally| {
                tally.len = tally.len.max(len);
                if tally.insert_block(block) {
                    tally.invalid_bytes += count;
                }
            });
        }
    }

    /// Checks lines that contain a NUL.
    pub(crate) fn check_nuls(&self, lines: &[u8]) {
        if decode::has_interleaved_nuls(lines) {
            self.update(|tally| tally.has_interleaved_nuls = true);
        }
    }

    pub(crate) fn record_unredactable_lines(&self) {
        self.update(|tally| tally.has_unredactable_lines = true);
    }

    /// Starts again for a file that was truncated.
    pub(crate) fn clear(&self) {
        *self.tally.lock() = Tally::default();
    }
}

/// A reader that counts invalid bytes before an export is unwrapped, which replaces them.
pub(crate) struct CheckedReader {
    text: TextReader,
    state: Arc<DecodingState>,
    /// The end of the last chunk, if it may be the start of a character.
    trailing: Vec<u8>,
}

impl CheckedReader {
    pub(crate) fn new(text: TextReader, state: Arc<DecodingState>) -> CheckedReader {
        state.tally.lock().encoding = text.encoding();
        CheckedReader {
            text,
            state,
            trailing: Vec::new(),
        }
    }

    fn count_invalid(&mut self, chunk: &[u8]) -> usize {
        if self.text.encoding().is_some() {
            // The decoder has replaced them.
            return memmem::find_iter(chunk, "\u{fffd}").count();
        }
        let mut joined = std::mem::take(&mut self.trailing);
        let bytes = if joined.is_empty() {
            chunk
        } else {
            joined.extend_from_slice(chunk);
            &joined
        };
        let invalid = decode::invalid_bytes(bytes);
        self.trailing = bytes[bytes.len() - invalid.trailing..].to_vec();
        invalid.count
    }
}

impl Read for CheckedReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let count = self.text.read(buf)?;
        let invalid = self.count_invalid(&buf[..count]);
        self.state.update(|tally| {
            tally.len += count as u64;
            tally.invalid_bytes += invalid as u64;
        });
        Ok(count)
    }
}

impl Source {
    pub(crate) fn decoding_fault(&self) -> Option<DecodingFault> {
        let Kind::File(store) = &self.kind else { return None };
        let store = store.load();
        // A spool's length is counted before any conversion, as its invalid bytes are.
        let len = if store.spill.is_none() { store.len() } else { 0 };
        store.decoding.fault(len)
    }
}

impl View {
    /// Returns why it proves nothing that these filters or patterns have matched no entry, if it does not: they have
    /// other characters than ASCII, which may be among the bytes that did not decode.
    pub fn undecoded_matches<'a>(&self, mut terms: impl Iterator<Item = &'a String>) -> Option<String> {
        terms.find(|term| !term.is_ascii())?;
        let sources = self.shared().sources.all();
        let has_stray_bytes = |source: &&Arc<Source>| source.decoding_fault().is_some_and(|fault| !fault.is_omission());
        Some(format!(
            "{}: nothing matched, but the bytes that did not decode might: set the encoding (--encoding)",
            sources.iter().find(has_stray_bytes)?.name
        ))
    }
}
