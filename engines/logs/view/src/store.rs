//! The bytes of a source: a file read in place, or an unlinked temporary file.
//!
//! A store is never mapped or read whole. A background thread unpacks compressed, converted and piped input into the
//! temporary file, up to a limit, and partial data is readable at once. If a compressed file is corrupt, unpacking
//! stops with a note and keeps the earlier data. Offsets and lengths leave out a file's holes: see [`crate::holes`].

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use encoding_rs::Encoding;
use parking_lot::Mutex;
use qd_logs_entry::internal::records::{self, RecordReader};
use qd_logs_entry::internal::{SourceSettings, decode};
use qd_logs_entry::{Error, Result};
use qd_logs_source::{FileFollower, FileId, PathStatus, file_id};
use qd_redact::Redactor;

use crate::decoding::{CheckedReader, DecodingState, FaultCallback};
use crate::growing::GrowingInput;
use crate::holes::Holes;
use crate::spool::Spool;

/// The modification time of a stream, which stands for the current time.
const STREAM: i64 = i64::MIN;
/// The number of bytes by which a stream may be ahead of a reader that releases them. Its writer then blocks.
const MAX_BACKLOG_BYTES: u64 = 64 << 20;
/// The least such backlog under any spill limit. It holds an entry with the longest line.
const MIN_BACKLOG_BYTES: u64 = 2 << 20;
/// The interval between checks of a full backlog.
const BACKLOG_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The state of background unpacking.
#[derive(Debug, Default)]
pub(crate) struct Spill {
    /// Whether all input has been unpacked. That of a followed file may still grow.
    pub done: Arc<AtomicBool>,
    pub is_followed: bool,
    /// Whether the lines were unwrapped from an export.
    is_export: AtomicBool,
    /// The reason that unpacking stopped early, or a description of damaged records.
    pub note: Mutex<Option<String>>,
}

#[derive(Debug)]
enum Backing {
    File(File),
    Spool(Arc<Spool>),
}

/// The bytes of one source.
#[derive(Debug)]
pub(crate) struct Store {
    pub path: PathBuf,
    backing: Backing,
    /// The remote mount of a file that is read in place.
    pub mount: Option<qd_os::remote::RemoteMount>,
    pub identity: FileId,
    pub origin: std::sync::OnceLock<Arc<crate::origin::Origin>>,
    /// When the file was last changed, in nanoseconds since 1970; [`STREAM`] for a stream.
    modified: AtomicI64,
    len: AtomicU64,
    pub holes: Holes,
    pub spill: Option<Spill>,
    pub decoding: Arc<DecodingState>,
    /// The rules by which its lines are redacted as they are split.
    pub redactor: Option<Redactor>,
    /// The format whose columns are redacted by their names. It is detected in the original bytes.
    pub column_format: arc_swap::ArcSwapOption<qd_logs_entry::Format>,
    pub secret_context: crate::context_secrets::SecretContext,
}

impl Drop for Store {
    fn drop(&mut self) {
        // Even closing a file waits for its FUSE daemon.
        if self.mount.is_some() && crate::read_limit::must_not_block() {
            let file = std::mem::replace(&mut self.backing, Backing::Spool(Arc::new(Spool::new(&self.path))));
            let _closed_here_without_a_thread = std::thread::Builder::new().spawn(move || drop(file));
        }
    }
}

fn io_error(path: &Path) -> impl Fn(io::Error) -> Error + '_ {
    move |error| Error::Io {
        path: path.to_owned(),
        error,
    }
}

/// Called when more bytes are available, and at the end of input.
pub(crate) type GrowthCallback = Arc<dyn Fn() + Send + Sync>;

/// How input that cannot be read in place is unpacked.
pub(crate) struct UnpackOptions<'a> {
    pub directory: &'a Path,
    /// The limit in bytes.
    pub limit: u64,
    pub encoding: Option<&'static Encoding>,
    /// The settings with which exports are unwrapped. Without them, they are read as they are.
    pub records: Option<SourceSettings>,
    /// Whether the growth of a file is wanted.
    pub may_follow: bool,
    pub grown: GrowthCallback,
    pub fault_changed: FaultCallback,
    pub redactor: Option<Redactor>,
}

/// The bytes from which a spool is filled.
struct Input {
    reader: Box<dyn Read + Send>,
    /// Whether more may come after their end.
    is_followed: bool,
    /// The state in which their faults are counted already, if they come from another spool.
    decoding: Option<Arc<DecodingState>>,
}

impl Input {
    fn once(reader: impl Read + Send + 'static) -> Input {
        Input {
            reader: Box::new(reader),
            is_followed: false,
            decoding: None,
        }
    }

    fn followed(follower: FileFollower) -> Input {
        Input {
            reader: Box::new(follower),
            is_followed: true,
            decoding: None,
        }
    }
}

/// Returns the encoding of an ordinary log that is not UTF-8, and to which its writer may append lines.
fn converted_log_encoding(head: &[u8], unpacking: &UnpackOptions<'_>) -> Option<&'static Encoding> {
    let (None, Ok(Some(encoding))) = (decode::compression(head), decode::encoding(head, unpacking.encoding)) else {
        return None;
    };
    let is_export = unpacking.records.is_some() && records::is_needed(encoding.decode(head).0.as_bytes());
    (!is_export).then_some(encoding)
}

/// Returns whether an export consists of lines, to which its writer may append more.
fn is_appendable(file: &File, head: &[u8], len: u64) -> bool {
    let mut last = [0];
    let ends_line = file.read_at(&mut last, len.saturating_sub(1)).is_ok() && last == *b"\n";
    match head {
        // A writer with a buffer may be in the middle of a later line.
        [b'{', b'"', ..] => ends_line || head.contains(&b'\n'),
        [b'0'..=b'9', ..] => ends_line,
        _ => false,
    }
}

fn modified(meta: &std::fs::Metadata) -> i64 {
    meta.mtime()
        .saturating_mul(1_000_000_000)
        .saturating_add(meta.mtime_nsec())
}

impl Store {
    /// Opens a file, in place if it is uncompressed text with line feeds.
    pub(crate) fn open(path: &Path, mut unpacking: UnpackOptions<'_>) -> Result<Arc<Store>> {
        let file = qd_root::files::open(path).map_err(io_error(path))?;
        let meta = file.metadata().map_err(io_error(path))?;
        if !meta.is_file() {
            // A pipe or a device: it can only be read once.
            return Store::spool(path, Box::new(file), unpacking);
        }
        let mut head = vec![0; decode::HEAD_BYTES];
        // A hole has no signature of a compression or an encoding.
        let starts_with_hole = matches!(qd_os::sparse::next_data(&file, 0), Ok(Some(1..)));
        let got = if starts_with_hole {
            0
        } else {
            file.read_at(&mut head, 0).map_err(io_error(path))?
        };
        let identity = file_id(&meta);
        // Files in /proc and /sys have contents, but no length.
        let has_no_length = got > 0 && file.metadata().is_ok_and(|meta| meta.len() == 0);
        if decode::is_needed(&head[..got], unpacking.encoding).map_err(io_error(path))? || has_no_length {
            let input = if unpacking.may_follow
                && !has_no_length
                && let Some(encoding) = converted_log_encoding(&head[..got], &unpacking)
            {
                // Looking for an export again would wait for more input.
                unpacking.records = None;
                let mut follower = FileFollower::new(path.to_owned(), file);
                follower.set_line_feed(decode::line_feed(encoding));
                Input::followed(follower)
            } else {
                Input::once(file)
            };
            return Store::unpack(path, input, identity, modified(&meta), unpacking);
        }
        if unpacking.records.is_some() && records::is_needed(&head[..got]) {
            let input = if unpacking.may_follow && is_appendable(&file, &head[..got], meta.len()) {
                Input::followed(FileFollower::new(path.to_owned(), file))
            } else {
                Input::once(file)
            };
            return Store::unpack(path, input, identity, modified(&meta), unpacking);
        }
        let holes = Holes::default();
        Ok(Arc::new(Store {
            path: path.to_owned(),
            len: AtomicU64::new(holes.measure(&file, meta.len())),
            holes,
            backing: Backing::File(file),
            mount: qd_os::remote::RemoteMount::containing(path),
            identity,
            origin: Default::default(),
            modified: AtomicI64::new(modified(&meta)),
            spill: None,
            decoding: DecodingState::new(unpacking.fault_changed),
            redactor: unpacking.redactor,
            column_format: Default::default(),
            secret_context: Default::default(),
        }))
    }

    /// Spools a stream that can only be read once.
    pub(crate) fn spool(path: &Path, reader: Box<dyn Read + Send>, unpacking: UnpackOptions<'_>) -> Result<Arc<Store>> {
        Store::unpack(path, Input::once(reader), FileId::default(), STREAM, unpacking)
    }

    /// Returns a store of the same source with other bytes, which `reader` derives from these.
    pub(crate) fn rewritten(&self, reader: Box<dyn Read + Send>, unpacking: UnpackOptions<'_>) -> Result<Arc<Store>> {
        let input = Input {
            reader,
            is_followed: unpacking.may_follow && self.is_followed(),
            decoding: self.spill.is_some().then(|| Arc::clone(&self.decoding)),
        };
        let modified = self.modified.load(Ordering::Relaxed);
        let store = Store::unpack(&self.path, input, self.identity, modified, unpacking)?;
        if let Some(origin) = self.origin.get() {
            store.origin.get_or_init(|| Arc::clone(origin));
        }
        Ok(store)
    }

    fn unpack(
        path: &Path,
        input: Input,
        identity: FileId,
        modified: i64,
        unpacking: UnpackOptions<'_>,
    ) -> Result<Arc<Store>> {
        let UnpackOptions {
            directory,
            limit,
            encoding,
            records,
            grown,
            fault_changed,
            redactor,
            ..
        } = unpacking;
        let spill = Spill {
            is_followed: input.is_followed,
            ..Spill::default()
        };
        let mut reader = input.reader;
        if spill.is_followed {
            reader = Box::new(GrowingInput {
                input: reader,
                is_complete: Arc::downgrade(&spill.done),
            });
        }
        let is_unchecked = input.decoding.is_none();
        let decoding = input.decoding.unwrap_or_else(|| DecodingState::new(fault_changed));
        let writer = Arc::new(Spool::new(directory));
        let store = Arc::new(Store {
            path: path.to_owned(),
            backing: Backing::Spool(Arc::clone(&writer)),
            mount: None,
            identity,
            origin: Default::default(),
            modified: AtomicI64::new(modified),
            len: AtomicU64::new(0),
            holes: Holes::default(),
            spill: Some(spill),
            decoding: Arc::clone(&decoding),
            redactor,
            column_format: Default::default(),
            secret_context: Default::default(),
        });
        let mut output = SpoolWriter {
            store: Arc::downgrade(&store),
            spool: writer,
            limit,
            total: 0,
            grown,
            failure: None,
        };
        let run = move || {
            let note = output.copy(reader, encoding, records, is_unchecked.then_some(decoding));
            update_spill(&output.store, |spill| {
                if note.is_some() {
                    *spill.note.lock() = note;
                }
                spill.done.store(true, Ordering::Release);
            });
            (output.grown)();
        };
        let builder = std::thread::Builder::new().name("logs-unpack".to_owned());
        builder.spawn(run).map_err(io_error(path))?;
        Ok(store)
    }

    /// Returns when it was last changed, in nanoseconds since 1970.
    pub(crate) fn modified(&self) -> i64 {
        match self.modified.load(Ordering::Relaxed) {
            STREAM => match self.origin.get().and_then(|origin| *origin.modified.lock()) {
                Some(time) => time.0,
                None => jiff::Timestamp::now().as_nanosecond() as i64,
            },
            at => at,
        }
    }

    pub(crate) fn is_stream(&self) -> bool {
        self.modified.load(Ordering::Relaxed) == STREAM
    }

    /// Returns whether it is a pipe, or the copy that `qd logs` makes of one for a pane.
    pub(crate) fn is_pipe(&self) -> bool {
        let name = self.path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let process = name.strip_prefix("stdin-").and_then(|rest| rest.strip_suffix(".log"));
        let is_copy = self.path.starts_with("/proc") || process.is_some_and(|id| id.parse::<u32>().is_ok());
        self.is_stream() && self.origin.get().is_none() || is_copy
    }

    /// Returns whether it is a file whose growth is read.
    pub(crate) fn is_followed(&self) -> bool {
        self.spill.as_ref().is_none_or(|spill| spill.is_followed)
    }

    pub(crate) fn is_export(&self) -> bool {
        self.spill
            .as_ref()
            .is_some_and(|spill| spill.is_export.load(Ordering::Relaxed))
    }

    /// Returns the last observed length in bytes.
    pub(crate) fn len(&self) -> u64 {
        self.len.load(Ordering::Acquire)
    }

    /// Whether unpacking has finished. Always true for files read in place.
    pub(crate) fn settled(&self) -> bool {
        self.spill
            .as_ref()
            .is_none_or(|spill| spill.done.load(Ordering::Acquire))
    }

    /// Reads until `buf` is full or the bytes end.
    pub(crate) fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let holes = self.holes.map();
        qd_os::input::fill_with(buf, |rest, filled| {
            let (file_offset, available) = holes.locate(offset + filled);
            let count = available.min(rest.len() as u64) as usize;
            self.read_at_file_offset(&mut rest[..count], file_offset)
        })
    }

    /// As [`Store::read_at`], but holes count.
    pub(crate) fn read_at_file_offset(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        qd_os::input::fill_with(buf, |rest, filled| match &self.backing {
            Backing::File(file) => file.read_at(rest, offset + filled),
            Backing::Spool(spool) => spool.read_at(rest, offset + filled),
        })
    }

    /// Discards the unpacked bytes before an offset. They no longer count towards the limit.
    pub(crate) fn release(&self, offset: u64) {
        self.release_with_position(offset, offset);
    }

    /// As [`Store::release`], but the writer may be a backlog ahead of `position` instead of `offset`.
    pub(crate) fn release_with_position(&self, offset: u64, position: u64) {
        if let Backing::Spool(spool) = &self.backing {
            let holes = self.holes.map();
            spool.release(holes.file_offset(offset), holes.file_offset(position));
        }
    }

    /// Returns the file's current length, and whether its path now refers to another file.
    pub(crate) fn status(&self) -> FileStatus {
        let Backing::File(file) = &self.backing else {
            return FileStatus {
                len: self.holes.map().store_offset(self.len()),
                path: PathStatus::default(),
            };
        };
        let meta = file
            .metadata()
            .inspect(|meta| self.modified.store(modified(meta), Ordering::Relaxed));
        FileStatus {
            len: meta.as_ref().map_or(0, |meta| self.holes.measure(file, meta.len())),
            path: PathStatus::check(&self.path, self.identity, meta.as_ref().ok()),
        }
    }

    /// Returns whether it is an open file that no longer has a name.
    pub(crate) fn is_deleted(&self) -> bool {
        matches!(&self.backing, Backing::File(file) if file.metadata().is_ok_and(|meta| meta.nlink() == 0))
    }

    /// Records a file's length. The length of unpacked input is updated only by its thread.
    pub(crate) fn set_len(&self, len: u64) {
        if self.spill.is_none() {
            self.len.store(len, Ordering::Release);
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileStatus {
    pub len: u64,
    pub path: PathStatus,
}

/// Returns the number of bytes by which a stream may be ahead of its reader under a spill limit.
pub(crate) fn backlog_limit(limit: u64) -> u64 {
    (limit / 2).clamp(MIN_BACKLOG_BYTES, MAX_BACKLOG_BYTES)
}

/// Copies a pipe as lines of text: decompressed, decoded, and with the records of an export unwrapped. Returns a
/// description of any damaged records, or of the invalid bytes that the conversion has replaced.
pub fn copy_as_lines(input: Box<dyn Read + Send>, output: &mut dyn Write) -> io::Result<Option<String>> {
    let damage = Mutex::new(None);
    let report = |text| *damage.lock() = Some(text);
    let decoding = DecodingState::new(Arc::new(|| {}));
    let text = decode::open(input, None)?;
    let is_converted = text.encoding().is_some();
    let reader = RecordReader::new(CheckedReader::new(text, Arc::clone(&decoding)));
    // Otherwise the copy has the invalid bytes, and its reader reports them.
    let replaces_bytes = is_converted || reader.is_export();
    reader.copy(SourceSettings::default(), &std::env::temp_dir(), output, &report)?;
    let fault = decoding.fault(0).filter(|_| replaces_bytes);
    Ok(damage.into_inner().or(fault.map(|fault| fault.to_string())))
}

fn update_spill(store: &Weak<Store>, update: impl FnOnce(&Spill)) {
    if let Some(spill) = store.upgrade().as_deref().and_then(|store| store.spill.as_ref()) {
        update(spill);
    }
}

/// The writer of a store's spool. It fails once the store is dropped, or holds `limit` bytes.
struct SpoolWriter {
    store: Weak<Store>,
    spool: Arc<Spool>,
    limit: u64,
    total: u64,
    grown: GrowthCallback,
    /// The reason that a write failed, as a note.
    failure: Option<String>,
}

impl SpoolWriter {
    /// Decodes, unwraps and copies the input, and counts its invalid bytes in `decoding`. Returns the reason if it
    /// stopped early.
    fn copy(
        &mut self,
        input: Box<dyn Read + Send>,
        encoding: Option<&'static Encoding>,
        records: Option<SourceSettings>,
        decoding: Option<Arc<DecodingState>>,
    ) -> Option<String> {
        let text = match decode::open(input, encoding) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return Some("input is truncated; nothing can be read".to_owned());
            }
            Err(error) => return Some(format!("cannot read input: {error}")),
        };
        let text: Box<dyn Read> = match decoding {
            Some(decoding) => Box::new(CheckedReader::new(text, decoding)),
            None => Box::new(text),
        };
        let reader = if records.is_some() {
            RecordReader::new(text)
        } else {
            RecordReader::verbatim(text)
        };
        let store = self.store.clone();
        update_spill(&store, |spill| {
            spill.is_export.store(reader.is_export(), Ordering::Relaxed)
        });
        let report = |text| update_spill(&store, |spill| *spill.note.lock() = Some(text));
        let directory = self.spool.dir.clone();
        let error = reader
            .copy(records.unwrap_or_default(), &directory, self, &report)
            .err()?;
        let total = self.total;
        let damage = || format!("input is truncated or damaged ({error}); only the first {total} bytes were read");
        Some(self.failure.take().unwrap_or_else(damage))
    }

    /// Makes more bytes readable. Fails if the store is gone.
    fn publish(&self, added: u64) -> io::Result<()> {
        let store = self.store.upgrade().ok_or(io::ErrorKind::BrokenPipe)?;
        store.len.fetch_add(added, Ordering::Release);
        (self.grown)();
        Ok(())
    }

    fn fail(&mut self, note: String) -> io::Result<usize> {
        self.failure.get_or_insert(note);
        Err(io::ErrorKind::StorageFull.into())
    }
}

impl Write for SpoolWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let (total, limit) = (self.total, self.limit);
        let room = usize::try_from(limit - (total - self.spool.released())).unwrap_or(usize::MAX);
        let count = bytes.len().min(room);
        if let Err(error) = self.spool.append(&bytes[..count]) {
            return self.fail(format!("cannot unpack more than {total} bytes: {error}"));
        }
        self.total += count as u64;
        self.publish(count as u64)?;
        if count < bytes.len() {
            return self.fail(format!(
                "input unpacks to more than {limit} bytes; the rest was not read"
            ));
        }
        let backlog = backlog_limit(limit);
        while self
            .spool
            .consumed()
            .is_some_and(|consumed| self.total > consumed + backlog)
        {
            std::thread::sleep(BACKLOG_POLL_INTERVAL);
            self.publish(0)?;
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
