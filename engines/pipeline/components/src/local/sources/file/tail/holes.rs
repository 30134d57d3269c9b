//! Skips holes and runs of NULs, such as `copytruncate` leaves when the writer does not append.

use std::{fs::File, io};

use qd_os::{
    input::fill_at,
    sparse::{MIN_HOLE_BYTES, next_data},
};

use super::{super::mark::TAIL, LineChunk, ReadContext, Status, Tail};

const SCAN_BYTES: usize = 64 * 1024;

impl Tail {
    /// Returns the index of the first hole in what was read. `data` starts with `before`, at file offset `at`.
    pub(super) fn find_hole(&self, cx: &ReadContext, data: &[u8], at: u64) -> Option<usize> {
        let unread = data.get(self.before.len()..).filter(|_| !self.is_gzip())?;
        let first_nul = memchr::memchr(0, unread)?;
        let run = first_nul + memchr::memmem::find(unread.get(first_nul..)?, &[0; MIN_HOLE_BYTES])?;
        // In UTF-16, the first NUL may belong to the last character.
        let offset = (self.begin + run as u64).next_multiple_of(cx.delimiter.unit());
        usize::try_from(offset - at).ok()
    }

    /// Moves past the hole that starts at `offset`, within or right after the unfinished line. That line ends there.
    pub(super) fn skip_hole(&mut self, cx: &ReadContext, offset: u64, out: &mut Vec<LineChunk>) -> io::Result<Status> {
        self.partial
            .truncate(usize::try_from(offset - self.begin).unwrap_or(usize::MAX));
        // The writer of a preallocated file will overwrite the NULs at its end.
        let Some(text) = next_text(&self.file, offset)? else {
            return Ok(Status::End);
        };
        // Aligning `offset` may have taken one NUL from the run.
        if text - offset < MIN_HOLE_BYTES as u64 - 1 {
            // The writer has filled it meanwhile.
            return Ok(Status::More);
        }
        let start = text - text % cx.delimiter.unit();
        let before = usize::try_from(start).unwrap_or(usize::MAX).min(TAIL);
        let mut bytes = vec![0; before + cx.delimiter.len()];
        fill_at(&self.file, &mut bytes, start - before as u64)?;
        out.extend(self.flush(cx));
        // A delimiter right after the hole does not make an empty line.
        self.skipping = bytes.get(before..) == Some(cx.delimiter.as_bytes());
        bytes.truncate(before);
        self.before = bytes;
        self.partial.clear();
        self.begin = start;
        Ok(Status::More)
    }
}

/// Returns the offset of the first byte from `offset` on that is not NUL.
fn next_text(file: &File, mut offset: u64) -> io::Result<Option<u64>> {
    let mut bytes = vec![0; SCAN_BYTES];
    while let Some(start) = next_data(file, offset)? {
        let count = fill_at(file, &mut bytes, start)?;
        if let Some(index) = bytes.iter().take(count).position(|byte| *byte != 0) {
            return Ok(Some(start + index as u64));
        }
        if count == 0 {
            break;
        }
        offset = start + count as u64;
    }
    Ok(None)
}
