//! The files of a disk buffer: segments and the acknowledged position. All functions here block.

use std::{
    collections::VecDeque,
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use rustix::fs::{FlockOperation, flock};

use super::{
    super::BufferError,
    ack_file::{AckFile, Position},
    record::{self, FILE_HEADER, RecordHeader},
};

/// The file that holds the lock against a second instance.
const LOCK: &str = "lock";
/// The size in bytes above which a fully acknowledged last segment is recycled even if the space is not needed.
const RECYCLE_THRESHOLD: u64 = 1024 * 1024;

#[derive(Debug)]
struct Segment {
    id: u64,
    /// The length in bytes of the complete records.
    len: u64,
    file: Arc<File>,
}

pub(super) enum AppendOutcome {
    Done,
    /// The record would exceed `max_size`.
    Full,
}

#[derive(Debug)]
pub(super) enum ReadOutcome {
    Record {
        events: u64,
        /// The encoded batch.
        body: Vec<u8>,
        /// The position after the record.
        end: Position,
        /// Events lost to corruption before this record.
        lost: u64,
        /// Corrupt bytes skipped before this record.
        lost_bytes: u64,
    },
    /// Nothing is left to read now.
    Nothing {
        /// Corrupt bytes skipped.
        lost_bytes: u64,
    },
}

#[derive(Debug)]
pub(super) struct Store {
    dir: PathBuf,
    max_size: u64,
    segment_size: u64,
    segments: VecDeque<Segment>,
    next_seq: u64,
    read: Position,
    acked: Position,
    place: Arc<AckFile>,
    dirty: bool,
    /// Whether `read.seq` is known to be the next event's sequence number.
    seq_known: bool,
    /// Held as long as the store lives.
    _lock: qd_os::lock::LockGuard,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct Recovery {
    /// Events that wait to be read.
    pub(super) events: u64,
    /// Bytes truncated from the last segment.
    pub(super) cut: u64,
}

fn failed(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> BufferError {
    let path = path.display().to_string();
    move |error| BufferError::Io { what, path, error }
}

fn segment_path(dir: &Path, id: u64) -> PathBuf {
    dir.join(format!("{id:020}.seg"))
}

impl Store {
    pub(super) fn open(dir: &Path, max_size: u64, segment_size: u64) -> Result<(Store, Recovery), BufferError> {
        qd_os::private::create_dir_all(dir).map_err(failed("cannot create", dir))?;
        let lock_path = dir.join(LOCK);
        let lock = qd_os::private::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&lock_path)
            .map_err(failed("cannot open", &lock_path))?;
        flock(&lock, FlockOperation::NonBlockingLockExclusive).map_err(|_| BufferError::Locked {
            path: lock_path.display().to_string(),
        })?;
        let mut ids = Vec::new();
        for entry in fs::read_dir(dir).map_err(failed("cannot read", dir))? {
            let name = entry.map_err(failed("cannot read", dir))?.file_name();
            if let Some(id) = name
                .to_str()
                .and_then(|n| n.strip_suffix(".seg"))
                .and_then(|n| n.parse().ok())
            {
                ids.push(id);
            }
        }
        ids.sort_unstable();
        let (place, saved) = AckFile::open(dir).map_err(failed("cannot open the acknowledgement file in", dir))?;
        let mut store = Store {
            dir: dir.to_owned(),
            max_size,
            segment_size,
            segments: VecDeque::new(),
            next_seq: saved.map_or(0, |p| p.seq),
            read: Position::default(),
            acked: Position::default(),
            place: Arc::new(place),
            dirty: false,
            seq_known: false,
            _lock: qd_os::lock::LockGuard(lock),
        };
        let mut found = Recovery::default();
        let last = ids.last().copied();
        for id in ids {
            store.adopt(id, Some(id) == last, saved, &mut found)?;
        }
        // Segment IDs are never reused, so a new segment cannot be mistaken for an acknowledged one.
        if store
            .segments
            .back()
            .is_none_or(|s| saved.is_some_and(|p| p.segment > s.id))
        {
            store
                .grow(saved.map_or(0, |p| p.segment + 1))
                .map_err(failed("cannot create a segment in", dir))?;
        }
        let first = store.segments.front().map_or(0, |s| s.id);
        let begin = |segment: u64| Position {
            segment,
            at: FILE_HEADER,
            seq: store.next_seq,
        };
        (store.acked, store.seq_known) = match saved {
            Some(place) => match store.segments.iter().find(|s| s.id >= place.segment) {
                Some(s) if s.id == place.segment => {
                    // A power loss can shorten the file, and new records are appended at its end.
                    let at = place.at.min(s.len);
                    (Position { at, ..place }, at == place.at)
                }
                Some(s) => (
                    Position {
                        seq: place.seq,
                        ..begin(s.id)
                    },
                    true,
                ),
                None => (begin(first), false),
            },
            // The very first segment begins with event 0.
            None => (Position { seq: 0, ..begin(first) }, first == 0),
        };
        store.read = store.acked;
        store
            .place
            .reset(store.acked)
            .map_err(failed("cannot write the acknowledgement file in", dir))?;
        store.reclaim();
        Ok((store, found))
    }

    pub(super) fn place(&self) -> Arc<AckFile> {
        self.place.clone()
    }

    /// Opens an existing segment, counts its unacknowledged events, and truncates a torn tail if it is the last.
    fn adopt(&mut self, id: u64, last: bool, acked: Option<Position>, found: &mut Recovery) -> Result<(), BufferError> {
        let path = segment_path(&self.dir, id);
        let file = qd_os::private::options()
            .read(true)
            .write(true)
            .open(&path)
            .map_err(failed("cannot open", &path))?;
        let end = file.metadata().map_err(failed("cannot read", &path))?.len();
        let whole = record::check_file_header(&file, &path.display().to_string())?;
        if !whole && end < FILE_HEADER {
            // The segment was being created during a crash, so it has no records.
            fs::remove_file(&path).map_err(failed("cannot remove", &path))?;
            return Ok(());
        }
        // Skip acknowledged records, to avoid reading up to 128 MiB needlessly.
        let from = match acked {
            Some(p) if p.segment == id => p.at.clamp(FILE_HEADER.min(end), end),
            Some(p) if p.segment > id => end,
            _ => FILE_HEADER,
        };
        let read = |e| failed("cannot read", &path)(e);
        let mut at = from;
        let mut good = from;
        while at < end {
            let head = match record::head_at(&file, at, end).map_err(read)? {
                // A crash can tear the last segment, so check its bodies too.
                Some(head) if !last || record::body_at(&file, at, &head).map_err(read)?.is_some() => Some((at, head)),
                _ => record::find_record(&file, at + 1, end).map_err(read)?,
            };
            let Some((place, head)) = head else { break };
            at = place + head.record_len();
            good = at;
            self.next_seq = self.next_seq.max(head.seq + u64::from(head.events));
            found.events += u64::from(head.events);
        }
        let len = if last {
            if good < end {
                file.set_len(good).map_err(failed("cannot truncate", &path))?;
                found.cut = end - good;
            }
            good
        } else {
            end
        };
        self.segments.push_back(Segment {
            id,
            len,
            file: Arc::new(file),
        });
        Ok(())
    }

    /// Saves and syncs the acknowledged position.
    pub(super) fn save_position(&self) -> io::Result<()> {
        self.place.save(self.acked)?;
        self.place.sync()
    }

    /// Returns the file with unsynced data, if any. The caller syncs it without holding the store's lock.
    pub(super) fn take_dirty(&mut self) -> Option<Arc<File>> {
        if !std::mem::take(&mut self.dirty) {
            return None;
        }
        self.segments.back().map(|s| s.file.clone())
    }

    /// Bytes of all segments.
    pub(super) fn size(&self) -> u64 {
        self.segments.iter().map(|s| s.len).sum()
    }

    pub(super) fn set_max_size(&mut self, max: u64, segment_size: u64) {
        (self.max_size, self.segment_size) = (max, segment_size);
    }

    pub(super) fn max_size(&self) -> u64 {
        self.max_size
    }

    fn grow(&mut self, id: u64) -> io::Result<()> {
        if let Some(last) = self.segments.back() {
            last.file.sync_data()?;
        }
        let path = segment_path(&self.dir, id);
        let file = qd_os::private::options()
            .create(true)
            .truncate(true)
            .read(true)
            .write(true)
            .open(&path)?;
        if let Err(e) = file.write_all_at(&record::front(), 0).and_then(|()| file.sync_all()) {
            let _leave_no_half = fs::remove_file(&path);
            return Err(e);
        }
        // Sync the directory so that the new file's name is durable too.
        File::open(&self.dir)?.sync_all()?;
        self.segments.push_back(Segment {
            id,
            len: FILE_HEADER,
            file: Arc::new(file),
        });
        Ok(())
    }

    /// Appends a record. A failed append leaves no partial record.
    pub(super) fn append(&mut self, body: &[u8], events: u32) -> io::Result<AppendOutcome> {
        let len = u32::try_from(body.len()).map_err(|_| io::ErrorKind::InvalidInput)?;
        let head = RecordHeader {
            len,
            seq: self.next_seq,
            events,
            crc: crc32c::crc32c(body),
        };
        let record = head.record_len();
        if self.size() + record > self.max_size {
            self.reclaim();
            if self.size() + record > self.max_size {
                // If everything stored is acknowledged, recycle the segment to free its space.
                if FILE_HEADER + record > self.max_size || self.recycle(FILE_HEADER)? == 0 {
                    return Ok(AppendOutcome::Full);
                }
            }
        }
        let (id, at) = self.segments.back().map_or((0, FILE_HEADER), |s| (s.id, s.len));
        if at > FILE_HEADER && at + record > self.segment_size && self.recycle(FILE_HEADER)? == 0 {
            if let Err(e) = self.grow(id + 1) {
                return self.make_room(e);
            }
            self.skip_acked();
        }
        let Some(segment) = self.segments.back_mut() else {
            return Err(io::ErrorKind::NotFound.into());
        };
        let at = segment.len;
        let written = segment
            .file
            .write_all_at(&head.to_bytes(), at)
            .and_then(|()| segment.file.write_all_at(body, at + record::RECORD_HEADER));
        if let Err(e) = written {
            let _a_bad_tail_is_cut_at_the_next_start = segment.file.set_len(at);
            return self.make_room(e);
        }
        segment.len += record;
        self.next_seq += u64::from(events);
        self.dirty = true;
        Ok(AppendOutcome::Done)
    }

    /// Frees acknowledged data after a failed write, in case the disk was full.
    fn make_room(&mut self, error: io::Error) -> io::Result<AppendOutcome> {
        self.reclaim();
        self.recycle(FILE_HEADER)?;
        Err(error)
    }

    /// Empties the last segment if it is fully acknowledged and longer than `beyond`, and returns the bytes freed. The
    /// file is renamed to the next ID, so this works on a full disk.
    fn recycle(&mut self, beyond: u64) -> io::Result<u64> {
        self.skip_acked();
        let (acked, dir) = (self.acked, &self.dir);
        let Some(last) = self.segments.back_mut() else {
            return Ok(0);
        };
        if last.len <= beyond.max(FILE_HEADER) || acked.segment != last.id || acked.at < last.len {
            return Ok(0);
        }
        // A crash here leaves a position past the end of the file, which is harmless.
        self.place.save(acked)?;
        last.file.set_len(FILE_HEADER)?;
        let freed = last.len - FILE_HEADER;
        last.len = FILE_HEADER;
        fs::rename(segment_path(dir, last.id), segment_path(dir, last.id + 1))?;
        last.id += 1;
        let anew = Position {
            segment: last.id,
            at: FILE_HEADER,
            seq: acked.seq,
        };
        (self.acked, self.read) = (anew, anew);
        self.place.save(anew)?;
        Ok(freed)
    }

    /// Moves the acknowledged and read positions from the end of a segment to the start of the next.
    fn skip_acked(&mut self) {
        for place in [&mut self.acked, &mut self.read] {
            while let Some(i) = self.segments.iter().position(|s| s.id == place.segment) {
                let done = self.segments.get(i).is_some_and(|s| place.at >= s.len);
                match self.segments.get(i + 1) {
                    Some(next) if done => {
                        place.segment = next.id;
                        place.at = FILE_HEADER;
                    }
                    _ => break,
                }
            }
        }
    }

    /// Deletes fully acknowledged segments and returns the bytes freed.
    pub(super) fn reclaim(&mut self) -> u64 {
        self.skip_acked();
        let gone = |s: &Segment, acked: Position| s.id < acked.segment;
        let mut freed = 0;
        // Save the position first, so that a crash here replays nothing.
        if self.segments.front().is_some_and(|s| gone(s, self.acked)) && self.save_position().is_err() {
            return 0;
        }
        while self.segments.len() > 1
            && let Some(first) = self.segments.front()
            && gone(first, self.acked)
        {
            let (id, len) = (first.id, first.len);
            if fs::remove_file(segment_path(&self.dir, id)).is_err() {
                break;
            }
            freed += len;
            self.segments.pop_front();
        }
        freed
    }

    /// As [`Store::reclaim`], and also recycles a large, fully acknowledged last segment.
    pub(super) fn tidy(&mut self) -> u64 {
        self.reclaim() + self.recycle(RECYCLE_THRESHOLD).unwrap_or(0)
    }

    /// Acknowledges everything before this position.
    pub(super) fn acked(&mut self, place: Position) {
        if place > self.acked {
            self.acked = place;
        }
    }

    /// Reads the next record, skipping corrupt data.
    pub(super) fn next(&mut self) -> io::Result<ReadOutcome> {
        let mut lost_bytes = 0;
        loop {
            let Some(i) = self.segments.iter().position(|s| s.id >= self.read.segment) else {
                return Ok(ReadOutcome::Nothing { lost_bytes });
            };
            let Some(segment) = self.segments.get(i) else {
                return Ok(ReadOutcome::Nothing { lost_bytes });
            };
            if segment.id > self.read.segment {
                self.read = Position {
                    segment: segment.id,
                    at: FILE_HEADER,
                    seq: self.read.seq,
                };
            }
            let (file, end, at) = (&segment.file, segment.len, self.read.at);
            if at >= end {
                let Some(next) = self.segments.get(i + 1) else {
                    return Ok(ReadOutcome::Nothing { lost_bytes });
                };
                self.read = Position {
                    segment: next.id,
                    at: FILE_HEADER,
                    seq: self.read.seq,
                };
                continue;
            }
            let found = match record::head_at(file, at, end)? {
                Some(head) => record::body_at(file, at, &head)?.map(|body| (at, head, body)),
                None => None,
            };
            let found = match found {
                Some(found) => Some(found),
                None => match record::find_record(file, at + 1, end)? {
                    Some((place, head)) => record::body_at(file, place, &head)?.map(|body| (place, head, body)),
                    None => None,
                },
            };
            match found {
                Some((place, head, body)) => {
                    lost_bytes += place - at;
                    let lost = if self.seq_known {
                        head.seq.saturating_sub(self.read.seq)
                    } else {
                        0
                    };
                    self.seq_known = true;
                    let end = Position {
                        segment: self.read.segment,
                        at: place + head.record_len(),
                        seq: head.seq + u64::from(head.events),
                    };
                    self.read = end;
                    return Ok(ReadOutcome::Record {
                        events: u64::from(head.events),
                        body,
                        end,
                        lost,
                        lost_bytes,
                    });
                }
                None => {
                    lost_bytes += end - at;
                    self.read.at = end;
                }
            }
        }
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        qd_pipeline_model::blocking(|| {
            if let Some(file) = self.take_dirty() {
                let _best_effort = file.sync_data();
            }
            let _read_again_then = self.save_position();
        });
    }
}
