//! Redacts, packs and commits one batch, and reopens the file after a failure.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use qd_core::{Record, Severity, Timestamp, input_priority::yielding};
use qd_os::clock::ClockReading;

use crate::{
    RecordRedactor, RecorderError, Settings, Track,
    expiry::{self, Expiry},
    retention::{self, Eviction, Retention},
    store::{self, Changes, FINE_INTERVAL, RECORDS, Store, StoredPack},
    stream::StreamWriter,
    tape::{Tape, entries},
    tape_redactor::TapeRedactor,
    trigram_index::Index,
};

/// Free space that recording needs before it resumes, so that it does not start and stop on a nearly full disk.
const RESUME_SPACE: usize = 256 << 10;
/// Uncompressed size in bytes at which a pack of records is closed.
const RECORD_PACK_BYTES: usize = 512 << 10;
/// Number of small packs that forces a merge. Each merged pack of records has an index of at least 8 KiB.
const MAX_SMALL_PACKS: usize = 256;

/// Small packs awaiting a merge. Their contents are reread for the merge, not kept in memory.
#[derive(Default)]
struct OpenPack {
    small: Vec<i64>,
    /// Their total uncompressed size.
    raw: usize,
    index: Option<Index>,
}

#[derive(Default)]
pub(crate) struct Writer {
    path: PathBuf,
    store: Option<Store>,
    pub(crate) settings: Settings,
    records: OpenPack,
    record_redactor: RecordRedactor,
    tapes: BTreeMap<Track, (OpenPack, TapeRedactor)>,
    streams: StreamWriter,
    retention: Retention,
    /// The time before the first data, and the clock of the open file.
    opened: Option<ClockReading>,
    expiry: Option<Expiry>,
    /// Data was lost since the last commit.
    is_interrupted: bool,
    /// The number of times that storing resumed after a loss.
    pub(crate) gaps: u64,
    /// The write-ahead log still holds output from before it was masked.
    needs_purge: bool,
}

/// The data of one transaction.
pub(crate) struct Batch {
    pub(crate) records: Vec<Record>,
    pub(crate) tapes: Vec<(Track, TapeBatch)>,
    /// Parts of streams, which their owners have redacted.
    pub(crate) streams: Vec<(&'static str, Tape)>,
    pub(crate) closing: bool,
}

/// The part of a batch that belongs to one terminal.
#[derive(Default)]
pub(crate) struct TapeBatch {
    pub(crate) tape: Tape,
    pub(crate) name: Option<String>,
    pub(crate) ended: bool,
    /// The tail of each skipped range of output, with the index of the keyframe that follows it.
    pub(crate) skipped: Vec<(usize, Vec<u8>)>,
    /// Secrets that the caller masked itself.
    pub(crate) redacted: u64,
}

/// Writes and removes a file next to the recording. Unlike SQLite's errors, this one names the cause.
fn probe_space(path: &Path) -> Result<(), RecorderError> {
    let probe = path.with_extension("probe");
    let written = path
        .parent()
        .map_or(Ok(()), qd_os::private::create_dir_all)
        .and_then(|()| qd_os::private::write(&probe, vec![0; RESUME_SPACE]));
    let _ = std::fs::remove_file(probe);
    written.map_err(|source| RecorderError::Io {
        path: path.to_owned(),
        source,
    })
}

impl Writer {
    pub(crate) fn new(path: &Path, settings: Settings, now: ClockReading) -> Self {
        Self {
            path: path.to_owned(),
            settings,
            opened: Some(now),
            ..Self::default()
        }
    }

    /// Returns the bytes in use.
    pub(crate) fn size(&self) -> u64 {
        self.store.as_ref().map_or(0, Store::size)
    }

    /// Returns the number of records written. On failure the whole batch is lost.
    pub(crate) fn write(&mut self, mut batch: Batch, clock: ClockReading) -> Result<u64, RecorderError> {
        let is_empty = batch.records.is_empty() && batch.tapes.is_empty() && batch.streams.is_empty();
        if self.store.is_none() && batch.closing && is_empty {
            return Ok(0);
        }
        if !batch.closing && self.store.as_ref().is_some_and(Store::is_unlinked) {
            self.interrupt();
        }
        // Even output that cannot be stored is context for the secrets that follow it.
        batch
            .tapes
            .iter_mut()
            .for_each(|(track, tape)| self.redact(*track, tape));
        let written = self.commit(&batch, clock);
        for (track, _) in batch.tapes.iter().filter(|(_, tape)| tape.ended) {
            self.tapes.remove(track);
        }
        yielding(batch.records).for_each(drop);
        let Err(error) = written else {
            self.gaps += u64::from(std::mem::take(&mut self.is_interrupted));
            return written;
        };
        self.interrupt();
        if let RecorderError::Database { source, .. } = &error {
            probe_space(&self.path)?;
            if store::is_damage(source) {
                // If this fails, the next batch hits the same corruption.
                let _ = store::set_aside(&self.path, "damaged");
            }
        }
        Err(error)
    }

    /// Discards all state after a panic.
    pub(crate) fn restart(&mut self) {
        self.tapes.clear();
        self.interrupt();
    }

    /// Closes the file and drops all state that refers to its packs. Committed packs stay as they are.
    fn interrupt(&mut self) {
        (self.store, self.records, self.is_interrupted) = (None, OpenPack::default(), true);
        (self.streams, self.retention) = (StreamWriter::default(), Retention::default());
        self.expiry = None;
        for (open, redactor) in self.tapes.values_mut() {
            *open = OpenPack::default();
            redactor.stream.mark_gap();
            redactor.revised_tail.clear();
            redactor.counts.clear();
        }
    }

    fn redact(&mut self, track: Track, batch: &mut TapeBatch) {
        let rules = self.settings.redaction.redactor();
        let (_, redactor) = self.tapes.entry(track).or_default();
        let mut all: Vec<_> = entries(batch.tape.first, &batch.tape.raw).collect();
        let mut next = 0;
        for (picture, skipped) in batch.skipped.drain(..) {
            redactor.mask(rules, &mut all[..picture], next);
            redactor.stream.skip(rules, skipped);
            next = picture;
        }
        redactor.mask(rules, &mut all, next);
        redactor
            .counts
            .extend((batch.redacted > 0).then_some((batch.tape.last, batch.redacted)));
        batch.tape = Tape::from_entries(&all);
    }

    fn commit(&mut self, batch: &Batch, clock: ClockReading) -> Result<u64, RecorderError> {
        if self.is_interrupted {
            probe_space(&self.path)?;
        }
        let mut store = self.store.take().map_or_else(|| Store::open(&self.path), Ok)?;
        let times = batch
            .records
            .iter()
            .map(Record::wall)
            .chain(batch.tapes.iter().map(|(_, s)| s.tape.last))
            .chain(batch.streams.iter().map(|(_, part)| part.last));
        // A record with a future timestamp must not expire all others.
        let now = times.max().unwrap_or_default().min(expiry::timestamp(clock.wall));
        let written = store.transaction(|changes| {
            if self.is_interrupted {
                changes.touch()?;
            }
            let limits = self.settings.limits;
            let load = || Expiry::load(changes, self.opened.unwrap_or(clock));
            let mut expiry = self.expiry.take().map_or_else(load, Ok)?;
            expiry.advance(changes, clock, limits.age)?;
            // Expire old packs before they are merged with new ones.
            expiry.expire(changes, limits.age, now)?;
            self.expiry = Some(expiry);
            while self
                .retention
                .make_room(changes, limits, now, self.records.small.first().copied())?
                == Eviction::NeedsMerge
            {
                self.records.finish(changes, RECORDS)?;
            }
            let count = self.write_records(changes, &batch.records)?;
            if batch.closing {
                self.records.finish(changes, RECORDS)?;
            }
            for (track, slot) in &batch.tapes {
                self.write_tape(changes, *track, slot)?;
            }
            if batch.tapes.iter().any(|(_, tape)| tape.ended) {
                retention::forget_names(changes, |track| self.tapes.contains_key(&track))?;
            }
            for (name, part) in &batch.streams {
                self.streams.write(changes, name, part, self.settings.limits.bytes)?;
            }
            Ok(count)
        })?;
        store.vacuum();
        self.needs_purge = self.needs_purge && !store.purge_log();
        self.store = Some(store);
        Ok(written)
    }

    fn write_records(&mut self, changes: &mut Changes<'_>, records: &[Record]) -> rusqlite::Result<u64> {
        let mut tally: BTreeMap<(i64, Severity, &str), u64> = BTreeMap::new();
        let (open, mut new) = (&mut self.records, Tape::default());
        for original in yielding(records) {
            let record = self.record_redactor.redact(&self.settings.redaction, original);
            if !new.record(&record) {
                continue;
            }
            open.index.get_or_insert_default().add(&record);
            *tally
                .entry((
                    original.wall().0 / FINE_INTERVAL,
                    original.severity(),
                    original.source().as_str(),
                ))
                .or_default() += 1;
            if open.raw + new.raw.len() >= RECORD_PACK_BYTES || open.small.len() >= MAX_SMALL_PACKS {
                open.merge(changes, RECORDS, std::mem::take(&mut new))?;
                *open = OpenPack::default();
            }
        }
        open.put(changes, RECORDS, &new, None)?;
        for ((second, severity, source), count) in &tally {
            changes.count(Timestamp(second * FINE_INTERVAL), source, *severity as u8, *count)?;
        }
        Ok(tally.values().sum())
    }

    fn write_tape(&mut self, changes: &mut Changes<'_>, track: Track, slot: &TapeBatch) -> rusqlite::Result<()> {
        if let Some(name) = &slot.name {
            changes.name(track, name)?;
        }
        let (open, redactor) = self.tapes.entry(track).or_default();
        changes.count_redacted(track, &std::mem::take(&mut redactor.counts))?;
        if !redactor.revised_tail.is_empty() {
            changes.revise(track, &std::mem::take(&mut redactor.revised_tail))?;
            self.needs_purge = true;
        }
        for (whole, part) in slot.tape.parts() {
            if whole {
                open.finish(changes, track.0)?;
            }
            open.put(changes, track.0, &part, None)?;
        }
        if open.small.len() >= MAX_SMALL_PACKS || slot.ended {
            open.merge(changes, track.0, Tape::default())?;
        }
        Ok(())
    }
}

impl OpenPack {
    fn put(
        &mut self,
        changes: &mut Changes<'_>,
        track: i64,
        tape: &Tape,
        index: Option<&[u8]>,
    ) -> rusqlite::Result<()> {
        if !tape.is_empty() {
            self.raw += tape.raw.len();
            self.small.push(changes.put(&StoredPack::new(track, tape), index)?);
        }
        Ok(())
    }

    /// Merges the small packs and the records in `more` into one pack, which stays open for later merges.
    fn merge(&mut self, changes: &mut Changes<'_>, track: i64, more: Tape) -> rusqlite::Result<()> {
        if self.small.len() < 2 && self.index.is_none() {
            return Ok(());
        }
        let mut all = Tape::default();
        let small = std::mem::take(&mut self.small);
        for id in &small {
            match StoredPack::read(changes.db, *id)? {
                // Merging would give damaged data a valid checksum.
                Some(part) if part.is_intact == Some(false) => return self.put(changes, track, &more, None),
                Some(part) if track == RECORDS => all.join(part.unpack()),
                Some(part) => all.append(&part.unpack()),
                None => {}
            }
        }
        small.into_iter().try_for_each(|id| changes.drop(id))?;
        if !more.is_empty() {
            all.join(more);
        }
        let index = self.index.as_mut().and_then(Index::encode);
        self.put(changes, track, &all, index.as_deref())
    }

    /// Merges the small packs and starts a new pack.
    fn finish(&mut self, changes: &mut Changes<'_>, track: i64) -> rusqlite::Result<()> {
        self.merge(changes, track, Tape::default())?;
        *self = Self::default();
        Ok(())
    }
}
