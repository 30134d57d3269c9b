//! The record format of segment files, and resynchronization after corruption.
//!
//! A segment begins with [`MAGIC`] and a version. A record is a header of [`RECORD_HEADER`] bytes (marker, body length,
//! first sequence number, event count, body CRC32C, header CRC32C) and a batch as `encode` writes it. All numbers are
//! little-endian. The header checksum protects the length, and the marker locates the next record after corruption.

use std::{fs::File, io, os::unix::fs::FileExt};

use super::super::BufferError;

/// The first bytes of a segment.
pub(super) const MAGIC: [u8; 8] = *b"QDLOGBUF";
/// The version of segments that is written.
pub(super) const VERSION: u32 = 1;
/// Bytes before the first record.
pub(super) const FILE_HEADER: u64 = 16;
/// Bytes of a record before its body.
pub(super) const RECORD_HEADER: u64 = 32;
const MARK: [u8; 4] = [0xd7, b'Q', b'R', 0x1e];
/// The body size limit in bytes, far above any real batch.
pub(super) const MAX_BODY: u32 = 1 << 30;
const WINDOW: usize = 1 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RecordHeader {
    /// Bytes of the body.
    pub(super) len: u32,
    /// The sequence number of the first event.
    pub(super) seq: u64,
    pub(super) events: u32,
    pub(super) crc: u32,
}

impl RecordHeader {
    pub(super) fn record_len(&self) -> u64 {
        RECORD_HEADER + u64::from(self.len)
    }

    pub(super) fn to_bytes(self) -> [u8; RECORD_HEADER as usize] {
        let mut b = [0; RECORD_HEADER as usize];
        b[0..4].copy_from_slice(&MARK);
        b[4..8].copy_from_slice(&self.len.to_le_bytes());
        b[8..16].copy_from_slice(&self.seq.to_le_bytes());
        b[16..20].copy_from_slice(&self.events.to_le_bytes());
        b[20..24].copy_from_slice(&self.crc.to_le_bytes());
        let crc = crc32c::crc32c(&b[0..24]);
        b[24..28].copy_from_slice(&crc.to_le_bytes());
        b
    }

    pub(super) fn from_bytes(b: &[u8]) -> Option<RecordHeader> {
        let u32_at = |i: usize| -> Option<u32> { Some(u32::from_le_bytes(b.get(i..i + 4)?.try_into().ok()?)) };
        if b.get(0..4)? != MARK || u32_at(24)? != crc32c::crc32c(b.get(0..24)?) {
            return None;
        }
        let len = u32_at(4)?;
        (len <= MAX_BODY).then_some(RecordHeader {
            len,
            seq: u64::from_le_bytes(b.get(8..16)?.try_into().ok()?),
            events: u32_at(16)?,
            crc: u32_at(20)?,
        })
    }
}

/// The first bytes of a new segment.
pub(super) fn front() -> [u8; FILE_HEADER as usize] {
    let mut b = [0; FILE_HEADER as usize];
    b[0..8].copy_from_slice(&MAGIC);
    b[8..12].copy_from_slice(&VERSION.to_le_bytes());
    b
}

/// Returns whether a segment's header is valid. Fails if its version is newer than ours.
pub(super) fn check_file_header(file: &File, path: &str) -> Result<bool, BufferError> {
    let mut b = [0; FILE_HEADER as usize];
    if file.read_exact_at(&mut b, 0).is_err() || b[0..8] != MAGIC {
        return Ok(false);
    }
    let version = u32::from_le_bytes([b[8], b[9], b[10], b[11]]);
    if version > VERSION {
        return Err(BufferError::Version {
            path: path.to_owned(),
            version,
        });
    }
    Ok(version == VERSION)
}

/// Reads the record header at `at`, if it is valid and the record ends by `end`.
pub(super) fn head_at(file: &File, at: u64, end: u64) -> io::Result<Option<RecordHeader>> {
    if at.saturating_add(RECORD_HEADER) > end {
        return Ok(None);
    }
    let mut b = [0; RECORD_HEADER as usize];
    match file.read_exact_at(&mut b, at) {
        Ok(()) => {}
        Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(e) => return Err(e),
    }
    Ok(RecordHeader::from_bytes(&b).filter(|h| at.saturating_add(h.record_len()) <= end))
}

/// Reads a record's body, if its checksum matches.
pub(super) fn body_at(file: &File, at: u64, head: &RecordHeader) -> io::Result<Option<Vec<u8>>> {
    let mut body = vec![0; head.len as usize];
    match file.read_exact_at(&mut body, at + RECORD_HEADER) {
        Ok(()) => {}
        Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(e) => return Err(e),
    }
    Ok((crc32c::crc32c(&body) == head.crc).then_some(body))
}

/// Finds the first valid record between `from` and `end`.
pub(super) fn find_record(file: &File, from: u64, end: u64) -> io::Result<Option<(u64, RecordHeader)>> {
    let mut window = vec![0; WINDOW];
    let mut at = from;
    while at + RECORD_HEADER <= end {
        let want = usize::try_from(end - at).unwrap_or(WINDOW).min(WINDOW);
        let Some(part) = window.get_mut(..want) else {
            return Ok(None);
        };
        match file.read_exact_at(part, at) {
            Ok(()) => {}
            // The file was truncated externally.
            Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            Err(e) => return Err(e),
        }
        for hit in memchr::memmem::find_iter(part, &MARK) {
            let place = at + hit as u64;
            if let Some(head) = head_at(file, place, end)?
                && body_at(file, place, &head)?.is_some()
            {
                return Ok(Some((place, head)));
            }
        }
        // The marker may span two windows.
        at += (want - (MARK.len() - 1)) as u64;
        if want < WINDOW {
            break;
        }
    }
    Ok(None)
}
