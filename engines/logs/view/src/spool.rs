//! An unnamed temporary file that keeps its tail in memory while the disk is not writable.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::RwLock;
use rustix::fs::{FallocateFlags, Mode, OFlags};

/// The limit on unwritten bytes, for all spools of the process together.
const MAX_PENDING_BYTES: usize = 256 << 20;

/// The number of bytes at the start that are never released, because formats are detected by them.
const KEPT_BYTES: u64 = 128 << 10;
/// The least number of bytes that are released at once.
const RELEASE_BYTES: u64 = 256 << 10;

static PENDING_BYTES: AtomicUsize = AtomicUsize::new(0);

/// Append-only bytes with one writer and any number of readers.
#[derive(Debug)]
pub(crate) struct Spool {
    pub dir: PathBuf,
    file: OnceLock<File>,
    state: RwLock<SpoolState>,
}

#[derive(Debug, Default)]
struct SpoolState {
    /// The length of the valid part of the file.
    written: u64,
    /// The bytes that follow it.
    pending: Vec<u8>,
    /// The offset up to which a reader has finished, if there is one that reads only once.
    consumed: Option<u64>,
    /// The number of bytes after [`KEPT_BYTES`] whose disk space has been freed.
    released: u64,
}

impl SpoolState {
    fn release_pending(&mut self) {
        PENDING_BYTES.fetch_sub(std::mem::take(&mut self.pending).len(), Ordering::Relaxed);
    }
}

impl Drop for SpoolState {
    fn drop(&mut self) {
        self.release_pending();
    }
}

impl Spool {
    /// Returns an empty spool. The first append creates its file in `dir`.
    pub(crate) fn new(dir: &Path) -> Spool {
        Spool {
            dir: dir.to_owned(),
            file: OnceLock::new(),
            state: RwLock::default(),
        }
    }

    /// Appends bytes and retries pending ones. Fails only when neither the disk nor memory has space.
    pub(crate) fn append(&self, bytes: &[u8]) -> io::Result<()> {
        let result = self.write(bytes);
        let mut state = self.state.write();
        match result {
            Ok(written) => {
                state.written = written;
                state.release_pending();
            }
            Err(error) if PENDING_BYTES.load(Ordering::Relaxed) + bytes.len() > MAX_PENDING_BYTES => return Err(error),
            Err(_) => {
                PENDING_BYTES.fetch_add(bytes.len(), Ordering::Relaxed);
                state.pending.extend_from_slice(bytes);
            }
        }
        Ok(())
    }

    /// Writes the pending bytes and `bytes` without blocking readers, and returns the new length.
    fn write(&self, bytes: &[u8]) -> io::Result<u64> {
        let file = match self.file.get() {
            Some(file) => file,
            None => {
                qd_os::remote::check(&self.dir)?;
                let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
                let fd = rustix::fs::open(&self.dir, flags, Mode::RUSR | Mode::WUSR)?;
                self.file.get_or_init(|| fd.into())
            }
        };
        let state = self.state.read();
        let offset = state.written + state.pending.len() as u64;
        file.write_all_at(&state.pending, state.written)?;
        file.write_all_at(bytes, offset)?;
        Ok(offset + bytes.len() as u64)
    }

    /// Frees the disk space before an offset, if the file system can. Those bytes then read as zeros.
    /// `consumed` is the position from which the writer's backlog is measured.
    pub(crate) fn release(&self, offset: u64, consumed: u64) {
        let mut state = self.state.write();
        state.consumed = Some(consumed);
        let start = KEPT_BYTES + state.released;
        let len = offset.min(state.written).saturating_sub(start);
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        if len >= RELEASE_BYTES
            && self
                .file
                .get()
                .is_some_and(|file| rustix::fs::fallocate(file, flags, start, len).is_ok())
        {
            state.released += len;
        }
    }

    /// Returns the number of bytes whose space has been freed.
    pub(crate) fn released(&self) -> u64 {
        self.state.read().released
    }

    /// Returns the position given to the last [`Spool::release`].
    pub(crate) fn consumed(&self) -> Option<u64> {
        self.state.read().consumed
    }

    /// Reads as `pread` does: possibly less than requested, and 0 bytes at the end.
    pub(crate) fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let state = self.state.read();
        match offset.checked_sub(state.written) {
            Some(start) => io::Read::read(&mut state.pending.get(start as usize..).unwrap_or_default(), buf),
            None => {
                let len = (state.written - offset).min(buf.len() as u64) as usize;
                drop(state);
                self.file
                    .get()
                    .map_or(Ok(0), |file| file.read_at(&mut buf[..len], offset))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_move_to_disk_when_it_becomes_writable() {
        let tmp = tempfile::tempdir().unwrap();
        let dir = tmp.path().join("later");
        let spool = Spool::new(&dir);
        let read = |offset| {
            let mut buf = [0; 16];
            let len = spool.read_at(&mut buf, offset).unwrap();
            buf[..len].to_vec()
        };
        spool.append(b"abc").unwrap();
        assert_eq!(read(1), b"bc");
        std::fs::create_dir(&dir).unwrap();
        spool.append(b"def").unwrap();
        assert_eq!((read(1), read(9)), (b"bcdef".to_vec(), Vec::new()));
        assert!(spool.state.read().pending.is_empty());
    }
}
