//! Taking what happens, and writing it down on a thread of its own.
//!
//! Whoever tells something puts it into an inbox that is bounded, and goes on. The writer sleeps until there is something,
//! gathers for a moment, packs and commits; when nothing happens it does nothing. It opens the file too, so that a session
//! waits for no disk when it starts, and tries again with every batch while it cannot.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use qd_core::courtesy::giving_way;
use qd_core::{Clock as _, RealClock, Record, Severity, Timestamp};

use crate::redact::Context;
use crate::sieve::Index;
use crate::store::{Changes, Pack, RECORDS, Store, TALLY};
use crate::tape::Tape;
use crate::{Limits, RecorderError, Redaction, Track, pack};

/// How long is gathered before it is written: what a killed process loses.
const GATHER: Duration = Duration::from_millis(400);
/// Records that wait to be written, at the most, and bytes of their texts.
const RECORDS_WAIT: usize = 50_000;
const TEXT_WAIT: usize = 32 << 20;
/// Bytes of one terminal that are gathered at the most; beyond, the next picture says what came of it.
const TAPE_WAIT: usize = 128 << 10;
/// Bytes after which a terminal's pack ends, and another begins with a picture.
const TAPE_PACK: usize = 128 << 10;
/// The same as a time, so that the picture which a moment rests on is not dropped long before the moment.
const TAPE_AGE: Duration = Duration::from_secs(300);
/// Bytes after which a pack of records ends.
const RECORD_PACK: usize = 512 << 10;
/// As many small packs are made one at the latest.
const SMALL: usize = 128;

/// How a recorder works.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// What it keeps.
    pub limits: Limits,
    /// What it covers.
    pub redaction: Redaction,
}

/// What a recorder would like to have next of a terminal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum Wants {
    /// Nothing but what comes.
    Output,
    /// A [`Recorder::picture`], when it suits: the last one is far back. Nothing is lost meanwhile.
    Keyframe,
    /// A [`Recorder::picture`]: until then the terminal's output is left out.
    Picture,
}

/// What a recorder says of itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stats {
    /// Bytes that the recording has.
    pub size: u64,
    /// Records written since it was opened.
    pub records: u64,
    /// Records left out, because they came faster than they could be written, or could not be.
    pub records_lost: u64,
    /// Bytes of terminals left out; pictures stand for them.
    pub output_skipped: u64,
    /// Why nothing is written at the moment, if that is so.
    pub trouble: Option<String>,
}

#[derive(Default)]
struct Slot {
    tape: Tape,
    name: Option<String>,
    /// When the last picture was taken, and the bytes since; none while output is left out.
    since: Option<(Timestamp, usize)>,
    /// Bytes of output that wait.
    waiting: usize,
    ended: bool,
}

#[derive(Default)]
struct Inbox {
    records: Vec<Record>,
    text: usize,
    tapes: BTreeMap<Track, Slot>,
    settings: Option<Settings>,
    fresh: bool,
    /// Somebody waits for the next batch.
    urgent: bool,
    closing: bool,
    /// Batches that the writer has taken, and that it is done with.
    taken: u64,
    done: u64,
    stats: Stats,
}

#[derive(Default)]
struct Shared {
    inbox: Mutex<Inbox>,
    more: Condvar,
    written: Condvar,
}

/// A recording that is being made.
pub struct Recorder {
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl std::fmt::Debug for Recorder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Recorder").field("stats", &self.stats()).finish()
    }
}

impl Recorder {
    /// Goes on with the recording at `path`, or begins one that only its owner can read. What is wrong with the file is told
    /// by [`Recorder::stats`] and [`Recorder::flush`].
    ///
    /// # Errors
    /// When no thread can be had.
    pub fn open(path: &Path, settings: Settings) -> Result<Self, RecorderError> {
        let shared = Arc::<Shared>::default();
        let writer = Writer {
            path: path.to_owned(),
            store: None,
            settings,
            records: Open::default(),
            tapes: BTreeMap::new(),
        };
        let own = Arc::clone(&shared);
        let thread = std::thread::Builder::new()
            .name("recorder".to_owned())
            .stack_size(512 << 10)
            .spawn(move || run(&own, writer))
            .map_err(|source| RecorderError::Io {
                path: path.to_owned(),
                source,
            })?;
        Ok(Self {
            shared,
            thread: Mutex::new(Some(thread)),
        })
    }

    fn tell<T>(&self, change: impl FnOnce(&mut Inbox) -> T) -> T {
        let mut inbox = self.shared.inbox.lock();
        let done = change(&mut inbox);
        if !std::mem::replace(&mut inbox.fresh, true) {
            self.shared.more.notify_one();
        }
        done
    }

    /// Works by other settings from the next batch on.
    pub fn configure(&self, settings: Settings) {
        self.tell(|inbox| inbox.settings = Some(settings));
    }

    /// Something that an engine said.
    pub fn record(&self, record: Record) {
        self.tell(|inbox| {
            if inbox.records.len() < RECORDS_WAIT && inbox.text < TEXT_WAIT {
                inbox.text += record.body().len();
                inbox.records.push(record);
            } else {
                inbox.stats.records_lost += 1;
            }
        });
    }

    /// What a terminal's program printed, told after its emulator has taken it.
    pub fn output(&self, track: Track, at: Timestamp, bytes: &[u8]) -> Wants {
        self.tell(|inbox| {
            let slot = inbox.tapes.entry(track).or_default();
            let Some((taken, since)) = slot.since.as_mut().filter(|_| slot.waiting + bytes.len() <= TAPE_WAIT) else {
                slot.since = None;
                inbox.stats.output_skipped += bytes.len() as u64;
                return Wants::Picture;
            };
            *since += bytes.len();
            slot.waiting += bytes.len();
            slot.tape.output(at, bytes);
            match *since / TAPE_PACK {
                0 if at < taken.after(TAPE_AGE) => Wants::Output,
                0..8 => Wants::Keyframe,
                _ => {
                    slot.since = None;
                    Wants::Picture
                }
            }
        })
    }

    /// The whole screen of a terminal, see [`crate::Piece::Picture`].
    pub fn picture(&self, track: Track, at: Timestamp, state: &[u8]) {
        self.tell(|inbox| {
            let slot = inbox.tapes.entry(track).or_default();
            // The disk stands still: the newest picture stands for all that waited.
            if slot.tape.raw.len() > 32 * TAPE_WAIT {
                inbox.stats.output_skipped += std::mem::take(&mut slot.tape).raw.len() as u64;
            }
            slot.since = Some((at, 0));
            slot.tape.picture(at, state);
        });
    }

    /// A terminal has another size.
    pub fn resized(&self, track: Track, at: Timestamp, cols: u16, rows: u16) {
        self.tell(|inbox| {
            let slot = inbox.tapes.entry(track).or_default();
            if slot.since.is_some() {
                slot.tape.size(at, cols, rows);
            }
        });
    }

    /// What a terminal is called.
    pub fn name(&self, track: Track, name: &str) {
        self.tell(|inbox| inbox.tapes.entry(track).or_default().name = Some(name.to_owned()));
    }

    /// A terminal is gone; nothing of it is kept in memory once its tape is written.
    pub fn end(&self, track: Track) {
        self.tell(|inbox| inbox.tapes.entry(track).or_default().ended = true);
    }

    /// What it says of itself.
    #[must_use]
    pub fn stats(&self) -> Stats {
        self.shared.inbox.lock().stats.clone()
    }

    /// Waits until what was told is committed: readers see it, and it outlives this process.
    ///
    /// # Errors
    /// Why it could not be written, in a sentence.
    pub fn flush(&self) -> Result<(), String> {
        let mut inbox = self.shared.inbox.lock();
        let wanted = inbox.taken + u64::from(inbox.fresh);
        inbox.urgent = inbox.fresh;
        self.shared.more.notify_one();
        while inbox.done < wanted {
            self.shared.written.wait(&mut inbox);
        }
        inbox.stats.trouble.clone().map_or(Ok(()), Err)
    }

    /// Writes what was told, and ends.
    pub fn close(&self) {
        self.tell(|inbox| (inbox.closing, inbox.urgent) = (true, true));
        self.shared.more.notify_one();
        if let Some(thread) = self.thread.lock().take() {
            let _ = thread.join();
        }
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        self.close();
    }
}

/// Small packs that will be one. What is in them is read again then, and not kept.
#[derive(Default)]
struct Open {
    small: Vec<i64>,
    /// Bytes in them before they were compressed.
    raw: usize,
    index: Option<Index>,
}

struct Writer {
    path: PathBuf,
    store: Option<Store>,
    settings: Settings,
    records: Open,
    tapes: BTreeMap<Track, (Open, Context)>,
}

/// What is written in one transaction.
struct Batch {
    records: Vec<Record>,
    tapes: Vec<(Track, Slot)>,
    closing: bool,
}

impl Inbox {
    fn take(&mut self) -> Batch {
        (self.fresh, self.urgent, self.text) = (false, false, 0);
        self.taken += 1;
        let mut tapes = Vec::new();
        self.tapes.retain(|track, slot| {
            let ended = slot.ended || self.closing;
            let taken = std::mem::replace(
                slot,
                Slot {
                    since: slot.since,
                    ..Slot::default()
                },
            );
            if ended || !taken.tape.is_empty() || taken.name.is_some() {
                tapes.push((*track, Slot { ended, ..taken }));
            }
            !ended
        });
        Batch {
            records: std::mem::take(&mut self.records),
            tapes,
            closing: self.closing,
        }
    }
}

fn run(shared: &Shared, mut writer: Writer) {
    loop {
        let mut inbox = shared.inbox.lock();
        while !inbox.fresh {
            shared.more.wait(&mut inbox);
        }
        let until = std::time::Instant::now() + GATHER;
        while !inbox.urgent && !shared.more.wait_until(&mut inbox, until).timed_out() {}
        let batch = inbox.take();
        if let Some(settings) = inbox.settings.take() {
            writer.settings = settings;
        }
        drop(inbox);

        let (told, closing) = (batch.records.len() as u64, batch.closing);
        let written = writer.write(batch);
        let size = writer.store.as_ref().map_or(0, Store::size);

        let mut inbox = shared.inbox.lock();
        let count = *written.as_ref().unwrap_or(&0);
        inbox.stats.size = size;
        inbox.stats.records += count;
        inbox.stats.records_lost += told - count;
        inbox.stats.trouble = written.err().map(|e| e.to_string());
        if inbox.stats.trouble.is_some() {
            // What was lost of a terminal is made up for by a picture.
            inbox.tapes.values_mut().for_each(|s| s.since = None);
        }
        inbox.done = if closing { u64::MAX } else { inbox.taken };
        shared.written.notify_all();
        if closing {
            return;
        }
    }
}

impl Writer {
    /// Gives how many records were written.
    fn write(&mut self, batch: Batch) -> Result<u64, RecorderError> {
        if self.store.is_none() && batch.closing && batch.records.is_empty() && batch.tapes.is_empty() {
            return Ok(0);
        }
        let mut store = self.store.take().map_or_else(|| Store::open(&self.path), Ok)?;
        let times = batch
            .records
            .iter()
            .map(Record::wall)
            .chain(batch.tapes.iter().map(|(_, s)| s.tape.last));
        // A record that claims to be of the future must not age all others.
        let now = times.max().unwrap_or_default().min(RealClock::new().now().wall);
        let written = store.together(|changes| {
            // Before old packs are put together with new ones.
            changes.keep_within(self.settings.limits, now)?;
            let count = self.write_records(changes, &batch.records)?;
            if batch.closing {
                self.records.finish(changes, RECORDS)?;
            }
            for (track, slot) in batch.tapes {
                self.write_tape(changes, track, slot)?;
            }
            Ok(count)
        });
        giving_way(batch.records).for_each(drop);
        if written.is_ok() {
            store.tidy();
            self.store = Some(store);
        } else {
            // The numbers of packs that were taken back mean nothing; what was committed stays as small packs.
            self.records = Open::default();
            self.tapes.values_mut().for_each(|(open, _)| *open = Open::default());
        }
        written
    }

    fn write_records(&mut self, changes: &mut Changes<'_>, records: &[Record]) -> rusqlite::Result<u64> {
        let mut tally: BTreeMap<(i64, Severity, &str), u64> = BTreeMap::new();
        let (open, mut new) = (&mut self.records, Tape::default());
        for told in giving_way(records) {
            let record = self.settings.redaction.record(told);
            if !new.record(&record) {
                continue;
            }
            open.index.get_or_insert_default().add(&record);
            *tally
                .entry((told.wall().0 / TALLY, told.severity(), told.source().as_str()))
                .or_default() += 1;
            if open.raw + new.raw.len() >= RECORD_PACK || open.small.len() >= SMALL {
                open.merge(changes, RECORDS, std::mem::take(&mut new))?;
                *open = Open::default();
            }
        }
        open.put(changes, RECORDS, &new, None)?;
        for ((second, severity, source), count) in &tally {
            changes.count(Timestamp(second * TALLY), source, *severity as u8, *count)?;
        }
        Ok(tally.values().sum())
    }

    fn write_tape(&mut self, changes: &mut Changes<'_>, track: Track, mut slot: Slot) -> rusqlite::Result<()> {
        if let Some(name) = &slot.name {
            changes.name(track, name)?;
        }
        let (open, context) = self.tapes.entry(track).or_default();
        slot.tape.redact(&self.settings.redaction, context);
        for (whole, part) in slot.tape.parts() {
            if whole {
                open.finish(changes, track.0)?;
            }
            open.put(changes, track.0, &part, None)?;
        }
        if open.small.len() >= SMALL || slot.ended {
            open.merge(changes, track.0, Tape::default())?;
        }
        if slot.ended {
            self.tapes.remove(&track);
        }
        Ok(())
    }
}

impl Open {
    fn put(
        &mut self,
        changes: &mut Changes<'_>,
        track: i64,
        tape: &Tape,
        index: Option<&[u8]>,
    ) -> rusqlite::Result<()> {
        if !tape.is_empty() {
            self.raw += tape.raw.len();
            self.small.push(changes.put(&Pack {
                track,
                first: tape.first,
                last: tape.last,
                count: tape.count,
                whole: track == RECORDS || tape.is_whole(),
                data: &pack::squeeze(&tape.raw),
                sieve: index,
            })?);
        }
        Ok(())
    }

    /// Makes one pack of the small ones and the records in `more`, which then counts as one of them.
    fn merge(&mut self, changes: &mut Changes<'_>, track: i64, more: Tape) -> rusqlite::Result<()> {
        if self.small.len() < 2 && self.index.is_none() {
            return Ok(());
        }
        let mut all = Tape::default();
        for small in self.small.drain(..) {
            match changes.get(small)? {
                Some(part) if track == RECORDS => all.join(part),
                Some(part) => all.append(&part),
                None => {}
            }
            changes.drop(small)?;
        }
        if !more.is_empty() {
            all.join(more);
        }
        let index = self.index.as_mut().and_then(Index::encode);
        self.put(changes, track, &all, index.as_deref())
    }

    /// The same, and what comes next begins another.
    fn finish(&mut self, changes: &mut Changes<'_>, track: i64) -> rusqlite::Result<()> {
        self.merge(changes, track, Tape::default())?;
        *self = Self::default();
        Ok(())
    }
}
