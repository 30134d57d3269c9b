//! An open output file with its write buffer and pending acknowledgements.

use std::{
    fs::{File, OpenOptions},
    io::{self, Write},
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    time::Instant,
};

use qd_pipeline_codecs::{StreamCompression, members};
use qd_pipeline_model::{Counter, Finalizers};

/// The events that a file had not written when it was closed.
pub(super) struct Backlog {
    pending: Vec<u8>,
    packed: Vec<u8>,
    pub(super) events: usize,
    pub(super) waiting: Vec<Finalizers>,
}

pub(super) struct OutFile {
    file: File,
    path: PathBuf,
    compression: StreamCompression,
    pub(super) opened: Instant,
    /// When its last event arrived.
    pub(super) used: Instant,
    /// Encoded events.
    pub(super) pending: Vec<u8>,
    /// The number of events in `pending`.
    pub(super) events: usize,
    /// When the first of them arrived.
    pub(super) since: Option<Instant>,
    /// The finalizers of the pending batches, one per batch.
    pub(super) waiting: Vec<Finalizers>,
    /// The bytes being written, compressed if configured. The first `done` of them are written.
    packed: Vec<u8>,
    done: usize,
    /// The per-file byte counter, if enabled.
    pub(super) tagged: Option<Counter>,
}

impl OutFile {
    /// Returns whether a sender is waiting for any of the pending events.
    pub(super) fn is_awaited(&self) -> bool {
        self.waiting.iter().any(Finalizers::is_awaited)
    }

    /// Opens a file for appending, truncating it if `empty`. If the file does not end with `delimiter`, one is written
    /// first, so that a partial event left by a killed process does not corrupt the next.
    /// Fails on I/O errors, or if the file has a different format.
    pub(super) fn open(
        path: &Path,
        compression: StreamCompression,
        delimiter: Option<u8>,
        empty: bool,
        follow: bool,
    ) -> io::Result<OutFile> {
        let mut options = OpenOptions::new();
        options.create(true).append(true);
        // A pipe that is also opened for reading would never report a missing reader.
        let regular = std::fs::metadata(path).is_ok_and(|m| m.is_file());
        options.read(regular);
        if !follow {
            options.custom_flags(rustix::fs::OFlags::NOFOLLOW.bits() as i32);
        }
        let file = match options.open(path) {
            Err(e)
                if regular && e.kind() == io::ErrorKind::PermissionDenied && compression == StreamCompression::None =>
            {
                options.read(false).open(path)?
            }
            other => other?,
        };
        let mut out = OutFile {
            compression,
            opened: Instant::now(),
            used: Instant::now(),
            pending: Vec::new(),
            events: 0,
            since: None,
            waiting: Vec::new(),
            packed: Vec::new(),
            done: 0,
            tagged: None,
            path: path.to_owned(),
            file,
        };
        if empty {
            out.file.set_len(0)?;
        } else if !regular {
            return Ok(out);
        } else if compression == StreamCompression::None {
            let mut last = [0];
            let len = out.file.metadata()?.len();
            if let Some(delimiter) = delimiter
                && len > 0
                && out.file.read_at(&mut last, len - 1).is_ok_and(|n| n == 1)
                && last != [delimiter]
            {
                out.packed.push(delimiter);
            }
        } else {
            let whole = members::valid_prefix(&out.file, compression)?;
            if whole.len < out.file.metadata()?.len() {
                out.file.set_len(whole.len)?;
                compression.append(&whole.rescued, &mut out.packed)?;
            }
        }
        Ok(out)
    }

    /// Whether nothing is left to write.
    pub(super) fn is_clean(&self) -> bool {
        self.pending.is_empty() && self.packed.is_empty()
    }

    /// Returns whether the file was renamed or deleted, so that its path leads to another file or to none.
    pub(super) fn is_replaced(&self) -> bool {
        // A path that cannot be examined could not be reopened either.
        !qd_os::socket::is_same_file(&self.file, &self.path) && self.path.try_exists().is_ok()
    }

    /// Removes the unwritten events, including all of a partially written chunk.
    pub(super) fn take_backlog(&mut self) -> Backlog {
        let backlog = Backlog {
            pending: std::mem::take(&mut self.pending),
            packed: std::mem::take(&mut self.packed),
            events: self.events,
            waiting: std::mem::take(&mut self.waiting),
        };
        self.discard();
        backlog
    }

    /// Takes over the events of the file that this newly opened one replaces.
    pub(super) fn resume(&mut self, backlog: Backlog) {
        self.packed.extend(backlog.packed);
        self.pending = backlog.pending;
        self.events = backlog.events;
        self.waiting = backlog.waiting;
    }

    /// Writes all pending data. After an error, the next call resumes where this one stopped.
    pub(super) fn flush(&mut self) -> io::Result<usize> {
        // A truncation, as to free space, has removed the start of the chunk.
        let is_truncated = |meta: std::fs::Metadata| meta.is_file() && meta.len() < self.done as u64;
        if self.done > 0 && self.file.metadata().is_ok_and(is_truncated) {
            self.done = 0;
        }
        let mut written = 0;
        loop {
            while let Some(rest) = self.packed.get(self.done..).filter(|r| !r.is_empty()) {
                match self.file.write(rest) {
                    Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                    Ok(n) => {
                        self.done += n;
                        written += n;
                    }
                    Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                    Err(e) => return Err(e),
                }
            }
            self.packed.clear();
            self.done = 0;
            if self.pending.is_empty() {
                return Ok(written);
            }
            match self.compression {
                StreamCompression::None => std::mem::swap(&mut self.pending, &mut self.packed),
                packing => {
                    packing.append(&self.pending, &mut self.packed)?;
                    self.pending.clear();
                }
            }
        }
    }

    /// Discards unwritten data, and rolls back a partially written chunk if possible.
    fn discard(&mut self) {
        if self.done > 0
            && let Ok(len) = self.file.metadata().map(|m| m.len())
        {
            let _taken_back = self.file.set_len(len.saturating_sub(self.done as u64));
        }
        self.packed.clear();
        self.pending.clear();
        self.done = 0;
        self.events = 0;
        self.since = None;
    }

    /// Syncs the file to disk. Pipes and devices cannot be synced, which is not an error.
    pub(super) fn sync(&self) -> io::Result<()> {
        match self.file.sync_all() {
            Err(e) if e.kind() == io::ErrorKind::InvalidInput => Ok(()),
            other => other,
        }
    }
}
