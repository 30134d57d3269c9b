//! Incident bundles: a time range of a recording in its own file, with the context needed to read it elsewhere.
//!
//! A bundle has the format of a recording, so [`Reader`] opens it. It is written to a temporary file and then renamed.

use std::path::Path;
use std::time::Duration;

use qd_core::Timestamp;
use qd_os::atomic::{self, Fsync, StagedFile};
use rusqlite::{Connection, params};

use crate::store::{self, Changes, RECORDS, StoredPack};
use crate::tape::Tape;
use crate::trigram_index::Index;
use crate::{
    Reader, RecordRedactor, RecorderError, Redaction, StreamFormat, TapeEntry, Track, TrackInfo, integrity, pack,
    stream,
};

/// Size in bytes at which a tape pack is closed even without a keyframe.
const MAX_TAPE_PACK: usize = 1 << 20;
/// How long before a bundle's range its streams are included, since an entry stays current until the next one.
const STREAM_LEAD: Duration = Duration::from_secs(3);

/// Additional contents of a bundle.
#[derive(Debug, Clone, Default)]
pub struct Attachments<'a> {
    /// Key-value metadata. The time range, host name, and program and kernel versions are always added.
    pub about: &'a [(&'a str, String)],
    /// Named files, such as the configuration and the layout.
    pub files: &'a [(&'a str, Vec<u8>)],
    /// The tracks whose screens are included (default: all).
    pub tracks: Option<&'a [Track]>,
}

/// Writes the range `from..=to` as a bundle, replacing any file at `path`. Returns the number of redacted secrets, and
/// leaves damage to [`Reader::damage`].
///
/// The caller redacts the files of `extra`, since it knows their syntax. `streams` are included from their last keyframe
/// before the range. Other streams are left out, since they cannot be redacted.
///
/// # Errors
/// When the recording cannot be read or the file cannot be written; the old file is untouched then.
pub fn write(
    recording: &Reader,
    from: Timestamp,
    to: Timestamp,
    extra: &Attachments<'_>,
    streams: &[StreamFormat],
    rules: &Redaction,
    path: &Path,
) -> Result<u64, RecorderError> {
    recording.verify()?;
    let new = atomic::unique_path(path);
    let io = |path: &Path, source| RecorderError::Io {
        path: path.to_owned(),
        source,
    };
    let failed = |source| RecorderError::Database {
        path: path.to_owned(),
        source,
    };
    // Declared first and so closed last, because closing it releases SQLite's locks on the file.
    let staged = StagedFile::create(new.clone()).map_err(|e| io(&new, e))?;
    let db = Connection::open(&new).map_err(failed)?;
    db.execute_batch("PRAGMA page_size=8192; PRAGMA journal_mode=OFF; PRAGMA synchronous=FULL;")
        .map_err(failed)?;
    store::prepare(&db, &new)?;
    db.execute_batch("BEGIN").map_err(failed)?;
    let mut builder = Builder {
        source: recording,
        into: Changes { db: &db },
        from,
        to,
        rules,
        redacted: 0,
        written: Ok(()),
    };
    // Read a consistent snapshot, since the recording may be growing.
    let _snapshot = recording
        .db()
        .unchecked_transaction()
        .map_err(|e| recording.failed(e))?;
    // The small parts come first, so that a truncated bundle still has them.
    builder.describe(extra).map_err(failed)?;
    builder.copy_records()?;
    recording
        .tracks()?
        .iter()
        .filter(|info| extra.tracks.is_none_or(|tracks| tracks.contains(&info.track)))
        .try_for_each(|track| builder.copy_tape(track))?;
    streams.iter().try_for_each(|format| builder.copy_stream(format))?;
    let redacted = builder.finish().map_err(failed)?;
    db.close().map_err(|(_, e)| failed(e))?;
    // SQLite has synced the file.
    staged.commit(path, Fsync::Skip).map_err(|e| io(path, e))?;
    Ok(redacted)
}

/// Copies the rows of a query into a table of another database.
fn copy_rows(
    source: &Connection,
    query: &str,
    of: impl rusqlite::Params,
    into: &Connection,
    put: &str,
) -> rusqlite::Result<()> {
    let mut from = source.prepare(query)?;
    let mut put = into.prepare(put)?;
    let columns = from.column_count();
    let mut rows = from.query(of)?;
    while let Some(row) = rows.next()? {
        for column in 0..columns {
            put.raw_bind_parameter(column + 1, row.get_ref(column)?)?;
        }
        put.raw_execute()?;
    }
    Ok(())
}

struct Builder<'a> {
    source: &'a Reader,
    into: Changes<'a>,
    from: Timestamp,
    to: Timestamp,
    rules: &'a Redaction,
    redacted: u64,
    /// The first write error. It is kept apart from read errors, which name the other file.
    written: rusqlite::Result<()>,
}

impl Builder<'_> {
    fn put(&mut self, pack: &StoredPack, index: Option<&[u8]>) {
        if self.written.is_ok() && pack.count > 0 {
            self.written = self.into.put(pack, index).map(drop);
        }
    }

    fn put_about(&self, name: &str, value: &str) -> rusqlite::Result<()> {
        self.into
            .db
            .execute("INSERT OR REPLACE INTO about VALUES(?,?)", [name, value])
            .map(drop)
    }

    fn describe(&mut self, extra: &Attachments<'_>) -> rusqlite::Result<()> {
        for (name, value) in extra.about {
            self.put_about(name, value)?;
        }
        self.put_about("version", env!("CARGO_PKG_VERSION"))?;
        for (name, file) in [("host", "hostname"), ("kernel", "osrelease")] {
            let value = std::fs::read_to_string(format!("/proc/sys/kernel/{file}")).unwrap_or_default();
            self.put_about(name, value.trim())?;
        }
        self.put_about("from", &self.from.to_string())?;
        self.put_about("to", &self.to.to_string())?;
        for (name, data) in extra.files {
            self.redacted += qd_redact::count_markers(data);
            self.into
                .db
                .execute("INSERT OR REPLACE INTO file VALUES(?,?)", params![name, data])?;
        }
        let tally = "SELECT span, at, source, severity, count FROM tally WHERE at + span > ?1 AND at <= ?2";
        copy_rows(
            self.source.db(),
            tally,
            [self.from.0, self.to.0],
            self.into.db,
            "INSERT INTO tally VALUES(?,?,?,?,?)",
        )
    }

    fn copy_records(&mut self) -> Result<(), RecorderError> {
        let (source, range) = (self.source, self.from..=self.to);
        let mut redactor = RecordRedactor::default();
        source.each_pack(RECORDS, 0, self.from, self.to, |id| {
            // A pack with a checksum was recorded under the built-in rules of this version.
            let is_ready = |pack: &StoredPack| {
                pack.is_intact == Some(true) && range.contains(&pack.first) && range.contains(&pack.last)
            };
            let ready = source.checked_pack(id)?.filter(is_ready);
            let raw = if let Some(pack) = ready.filter(|_| !self.rules.redactor().has_custom_rules()) {
                self.put(&pack, source.with_index(id, <[u8]>::to_vec)?.as_deref());
                pack.unpack().raw
            } else {
                // The index holds values of fields, so it is rebuilt too.
                let (mut kept, mut index) = (Tape::default(), source.with_index(id, |_| Index::default())?);
                for record in pack::records(&source.unpack(id)?.0.raw) {
                    let record = redactor.redact(self.rules, &record);
                    if range.contains(&record.wall())
                        && kept.record(&record)
                        && let Some(index) = &mut index
                    {
                        index.add(&record);
                    }
                }
                self.put(
                    &StoredPack::new(RECORDS, &kept),
                    index.as_mut().and_then(Index::encode).as_deref(),
                );
                kept.raw
            };
            self.redacted += qd_redact::count_markers(&raw);
            Ok(self.written.is_ok())
        })
    }

    /// Copies a tape, starting at the last keyframe before the bundle's start time.
    fn copy_tape(&mut self, info: &TrackInfo) -> Result<(), RecorderError> {
        let (source, rules, track) = (self.source, self.rules, info.track);
        let mut tape = Tape::default();
        let counts = source.redacted_tape(rules.redactor(), track, self.from, self.to, |at, entry| {
            if matches!(entry, TapeEntry::Picture(_)) || tape.raw.len() >= MAX_TAPE_PACK {
                self.put(&StoredPack::new(track.0, &std::mem::take(&mut tape)), None);
            }
            tape.push(at, &entry);
        })?;
        self.put(&StoredPack::new(track.0, &tape), None);
        self.redacted += counts.iter().map(|(_, count)| count).sum::<u64>();
        if self.written.is_ok() {
            self.written = self
                .into
                .name(track, &rules.text(&info.name))
                .and_then(|()| self.into.count_redacted(track, &counts));
        }
        Ok(())
    }

    /// Copies the segments of a stream that overlap the range, and cuts them at its end.
    fn copy_stream(&mut self, format: &StreamFormat) -> Result<(), RecorderError> {
        let (source, track, to) = (self.source, stream::track_of(format.name), self.to);
        let mut segments = source.stream_segments(format.name)?;
        segments.retain(|segment| segment.last >= self.from.before(STREAM_LEAD) && segment.first <= to);
        for segment in &segments {
            let mut tape = Tape::default();
            let entries = source.stream_entries(segment)?.into_iter();
            for (index, (at, entry)) in entries.take_while(|(at, _)| *at <= to).enumerate() {
                let entry = match (format.redact)(&entry, self.rules.redactor()) {
                    Ok(entry) => entry,
                    Err(error) => {
                        source.note_damage(format!("history of {} at {at}: {error}", format.name));
                        break;
                    }
                };
                self.redacted += qd_redact::count_markers(&entry);
                if tape.raw.len() >= MAX_TAPE_PACK {
                    self.put(&StoredPack::new(track, &std::mem::take(&mut tape)), None);
                }
                match index {
                    0 => tape.keyframe(at, &entry),
                    _ => tape.output(at, &entry),
                }
            }
            self.put(&StoredPack::new(track, &tape), None);
        }
        if self.written.is_ok() && !segments.is_empty() {
            self.written = self.into.name(Track(track), format.name);
        }
        Ok(())
    }

    /// Writes the manifest and commits. Returns the number of redacted secrets.
    fn finish(mut self) -> rusqlite::Result<u64> {
        std::mem::replace(&mut self.written, Ok(()))?;
        self.put_about("redacted", &self.redacted.to_string())?;
        if let Some(parts) = self.source.damaged_parts() {
            self.put_about(integrity::OMITTED, &parts)?;
        }
        for (part, crc) in integrity::manifest(self.into.db)? {
            self.into
                .db
                .execute("INSERT INTO manifest VALUES(?,?)", params![part, crc])?;
        }
        self.into.db.execute_batch("COMMIT")?;
        Ok(self.redacted)
    }
}
