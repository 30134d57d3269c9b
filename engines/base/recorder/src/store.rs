//! The writer's side of the SQLite file: packs of records and tapes, and the record histogram.
//!
//! Each batch writes a small pack, and small packs are later merged into one. Freed pages are reused, so the file stays
//! within its limit. The write-ahead log makes commits survive a killed process.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use qd_core::Timestamp;
use rusqlite::{Connection, OptionalExtension as _, params};

use crate::pack::{compress, decompress, timestamps};
use crate::tape::{Tape, entries};
use crate::tape_redactor::overwrite_end;
use crate::{Limits, RecorderError, Track};

/// Marks the file as ours: "qdfr".
pub(crate) const APPLICATION_ID: i64 = 0x7164_6672;
/// The schema version. Increment it for every incompatible change.
pub(crate) const FORMAT_VERSION: i64 = 2;
/// Interval of the fine histogram, in nanoseconds.
pub(crate) const FINE_INTERVAL: i64 = 1_000_000_000;
/// Interval of the coarse histogram, which serves long time ranges.
pub(crate) const COARSE_INTERVAL: i64 = 60 * FINE_INTERVAL;
/// The part of the size limit reserved for the write-ahead log and one batch.
const RESERVE: u64 = 8 << 20;
/// How long the writer waits for a lock.
const BUSY_TIMEOUT: Duration = Duration::from_secs(2);
/// The track of records.
pub(crate) const RECORDS: i64 = -1;

pub(crate) const TABLES: &str = "
    CREATE TABLE pack(
        id INTEGER PRIMARY KEY AUTOINCREMENT, track INTEGER NOT NULL, first INTEGER NOT NULL, last INTEGER NOT NULL,
        count INTEGER NOT NULL, whole INTEGER NOT NULL, size INTEGER NOT NULL, data BLOB NOT NULL);
    CREATE INDEX pack_of_track ON pack(track, id, first, last, whole);
    CREATE TABLE sieve(pack INTEGER PRIMARY KEY, bits BLOB NOT NULL);
    CREATE TABLE tally(
        span INTEGER NOT NULL, at INTEGER NOT NULL, source TEXT NOT NULL, severity INTEGER NOT NULL, count INTEGER NOT NULL,
        PRIMARY KEY(span, at, source, severity)) WITHOUT ROWID;
    CREATE TABLE track(id INTEGER PRIMARY KEY, name TEXT NOT NULL);
    CREATE TABLE about(name TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID;
    CREATE TABLE file(name TEXT PRIMARY KEY, data BLOB NOT NULL);
";

/// Tables that older files of the same version lack. Older builds ignore them.
pub(crate) const CHECK_TABLES: &str = "
    CREATE TABLE checksum(pack INTEGER PRIMARY KEY, data_crc INTEGER NOT NULL, index_crc INTEGER);
    CREATE TABLE manifest(part TEXT PRIMARY KEY, crc INTEGER NOT NULL) WITHOUT ROWID;
    CREATE TABLE redaction(
        at INTEGER NOT NULL, track INTEGER NOT NULL, count INTEGER NOT NULL, PRIMARY KEY(at, track)) WITHOUT ROWID;
";

pub(crate) fn has_check_tables(db: &Connection) -> rusqlite::Result<bool> {
    db.query_row(
        "SELECT count(*) FROM sqlite_master WHERE name IN ('checksum', 'manifest')",
        [],
        |r| r.get(0),
    )
}

/// Converts a count to SQLite's signed integer type.
pub(crate) fn signed(n: u64) -> i64 {
    i64::try_from(n).unwrap_or(i64::MAX)
}

/// Converts a stored count. A negative one is corrupt and counts as zero.
pub(crate) fn counted(n: i64) -> u64 {
    u64::try_from(n).unwrap_or(0)
}

/// A row of the table `pack`.
pub(crate) struct StoredPack {
    /// [`RECORDS`], a tape's ID, or a stream's, which is below [`RECORDS`].
    pub(crate) track: i64,
    pub(crate) first: Timestamp,
    pub(crate) last: Timestamp,
    pub(crate) count: u64,
    /// Whether it can be read without the one before it.
    whole: bool,
    data: Vec<u8>,
    /// Whether it matched its checksum when it was read, if it has one.
    pub(crate) is_intact: Option<bool>,
}

impl StoredPack {
    pub(crate) fn new(track: i64, tape: &Tape) -> Self {
        Self {
            track,
            first: tape.first,
            last: tape.last,
            count: tape.count,
            whole: track == RECORDS || tape.is_whole(),
            data: compress(&tape.raw),
            is_intact: None,
        }
    }

    pub(crate) fn read(db: &Connection, id: i64) -> rusqlite::Result<Option<Self>> {
        let query = "SELECT track, first, last, count, whole, data, data_crc
                     FROM pack LEFT JOIN checksum ON checksum.pack = id WHERE id=?";
        let read = |r: &rusqlite::Row<'_>| {
            let mut pack = Self {
                track: r.get(0)?,
                first: Timestamp(r.get(1)?),
                last: Timestamp(r.get(2)?),
                count: counted(r.get(3)?),
                whole: r.get(4)?,
                data: r.get(5)?,
                is_intact: None,
            };
            pack.is_intact = r.get::<_, Option<i64>>(6)?.map(|crc| crc == i64::from(pack.checksum()));
            Ok(pack)
        };
        db.prepare_cached(query)?.query_row([id], read).optional()
    }

    /// Returns the compressed size in bytes.
    pub(crate) fn size(&self) -> u64 {
        self.data.len() as u64
    }

    fn checksum(&self) -> u32 {
        let header = [
            self.track,
            self.first.0,
            self.last.0,
            signed(self.count),
            self.whole.into(),
        ];
        crc32c::crc32c_append(crc32c::crc32c(header.map(i64::to_le_bytes).as_flattened()), &self.data)
    }

    pub(crate) fn unpack(&self) -> Tape {
        Tape {
            first: self.first,
            last: self.last,
            count: self.count,
            raw: decompress(&self.data),
        }
    }

    /// Returns whether the result of [`Self::unpack`] has every entry. Without a checksum, this decodes them.
    pub(crate) fn is_complete(&self, tape: &Tape) -> bool {
        let decoded = match (self.is_intact, self.track) {
            (Some(true), _) => return true,
            (_, RECORDS) => timestamps(&tape.raw)
                .filter(|at| (tape.first..=tape.last).contains(at))
                .count(),
            _ => entries(tape.first, &tape.raw).count(),
        };
        decoded as u64 == tape.count
    }
}

/// The file, open for writing.
pub(crate) struct Store {
    db: Connection,
    path: PathBuf,
    inodes: [Option<u64>; 3],
}

fn inodes(path: &Path) -> [Option<u64>; 3] {
    files(path).map(|file| file.metadata().ok().map(|meta| meta.ino()))
}

/// Renames a recording that cannot be continued, so that a new one can start.
pub(crate) fn set_aside(path: &Path, extension: &str) -> std::io::Result<()> {
    std::fs::rename(path, path.with_extension(extension))?;
    for file in files(path) {
        let _ = std::fs::remove_file(file);
    }
    Ok(())
}

/// Returns the paths of the database, its write-ahead log and the log's index.
pub(crate) fn files(path: &Path) -> [PathBuf; 3] {
    ["", "-wal", "-shm"].map(|end| {
        let mut name = path.as_os_str().to_owned();
        name.push(end);
        name.into()
    })
}

/// Creates a file that only its owner can read, unless it exists.
fn create_private(path: &Path) -> Result<(), RecorderError> {
    // Do not open an existing file: closing it would release SQLite's locks on it.
    match qd_os::private::options().write(true).create_new(true).open(path) {
        Err(source) if source.kind() != std::io::ErrorKind::AlreadyExists => Err(RecorderError::Io {
            path: path.to_owned(),
            source,
        }),
        _ => Ok(()),
    }
}

/// Bytes of the pages that are in use.
fn used(db: &Connection) -> rusqlite::Result<u64> {
    let number = |name| db.pragma_query_value(None, name, |r| r.get(0).map(counted));
    Ok(number("page_count")?.saturating_sub(number("freelist_count")?) * number("page_size")?)
}

/// Creates the tables in an empty file, or checks the application ID and version.
pub(crate) fn prepare(db: &Connection, path: &Path) -> Result<(), RecorderError> {
    let failed = |source| RecorderError::Database {
        path: path.to_owned(),
        source,
    };
    let number = |name| {
        db.pragma_query_value(None, name, |r| r.get::<_, i64>(0))
            .map_err(failed)
    };
    let tables: i64 = db
        .query_row("SELECT count(*) FROM sqlite_master", [], |r| r.get(0))
        .map_err(failed)?;
    if tables == 0 {
        // Use one transaction, so that a killed process leaves no partial schema.
        let marks = format!("PRAGMA application_id={APPLICATION_ID}; PRAGMA user_version={FORMAT_VERSION};");
        return db
            .execute_batch(&format!("BEGIN; {marks} {TABLES} {CHECK_TABLES} COMMIT;"))
            .map_err(failed);
    }
    if number("application_id")? != APPLICATION_ID {
        return Err(RecorderError::Foreign(path.to_owned()));
    }
    match number("user_version")? {
        FORMAT_VERSION => Ok(()),
        found => Err(RecorderError::Form {
            path: path.to_owned(),
            found,
            known: FORMAT_VERSION,
        }),
    }
}

impl Store {
    /// Opens or creates a recording. A corrupt file, or one of another version, is renamed first.
    pub(crate) fn open(path: &Path) -> Result<Self, RecorderError> {
        let io = |source| RecorderError::Io {
            path: path.to_owned(),
            source,
        };
        if let Some(dir) = path.parent() {
            qd_os::private::create_dir_all(dir).map_err(io)?;
        }
        let aside = match Self::try_open(path) {
            Err(RecorderError::Database { source, .. }) if is_damage(&source) => "damaged",
            Err(RecorderError::Form { .. }) => "old",
            other => return other,
        };
        set_aside(path, aside).map_err(io)?;
        Self::try_open(path)
    }

    fn try_open(path: &Path) -> Result<Self, RecorderError> {
        create_private(path)?;
        let failed = |source| RecorderError::Database {
            path: path.to_owned(),
            source,
        };
        let db = Connection::open(path).map_err(failed)?;
        db.busy_timeout(BUSY_TIMEOUT).map_err(failed)?;
        db.execute_batch(
            "PRAGMA page_size=8192; PRAGMA auto_vacuum=INCREMENTAL; PRAGMA journal_mode=WAL; PRAGMA secure_delete=FAST;
             PRAGMA synchronous=NORMAL; PRAGMA wal_autocheckpoint=256; PRAGMA journal_size_limit=2097152; PRAGMA cache_size=-128;",
        )
        .map_err(failed)?;
        prepare(&db, path)?;
        if !has_check_tables(&db).map_err(failed)? {
            db.execute_batch(&format!("BEGIN; {CHECK_TABLES} COMMIT;"))
                .map_err(failed)?;
        }
        Ok(Self {
            db,
            inodes: inodes(path),
            path: path.to_owned(),
        })
    }

    /// Returns whether one of the files was removed or replaced since it was opened.
    pub(crate) fn is_unlinked(&self) -> bool {
        inodes(&self.path) != self.inodes
    }

    /// Empties the write-ahead log, which holds the old contents of revised packs. Returns false if a reader needs it.
    pub(crate) fn purge_log(&self) -> bool {
        let _ = self.db.busy_timeout(Duration::ZERO);
        let is_busy = self
            .db
            .query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |r| r.get::<_, bool>(0));
        let _ = self.db.busy_timeout(BUSY_TIMEOUT);
        is_busy == Ok(false)
    }

    /// Bytes that are in use.
    pub(crate) fn size(&self) -> u64 {
        used(&self.db).unwrap_or(0)
    }

    pub(crate) fn transaction<T>(
        &mut self,
        work: impl FnOnce(&mut Changes<'_>) -> rusqlite::Result<T>,
    ) -> Result<T, RecorderError> {
        let failed = |source| RecorderError::Database {
            path: self.path.clone(),
            source,
        };
        let tx = self.db.transaction().map_err(failed)?;
        let mut changes = Changes { db: &tx };
        let done = work(&mut changes).map_err(failed)?;

        tx.commit().map_err(failed)?;

        Ok(done)
    }

    /// Returns free pages to the file system once there are many.
    pub(crate) fn vacuum(&self) {
        let count = |name| {
            self.db
                .pragma_query_value(None, name, |r| r.get::<_, i64>(0))
                .unwrap_or(0)
        };
        if count("freelist_count") > count("page_count") / 4 + 256 {
            // The pragma frees one page per result row that is read.
            let _ = self.db.pragma(None, "incremental_vacuum", 512, |_| Ok(()));
        }
    }
}

pub(crate) fn is_damage(e: &rusqlite::Error) -> bool {
    use rusqlite::Error::{FromSqlConversionFailure, IntegralValueOutOfRange, InvalidColumnType, Utf8Error};
    use rusqlite::ErrorCode::{DatabaseCorrupt, NotADatabase};
    matches!(e.sqlite_error_code(), Some(DatabaseCorrupt | NotADatabase))
        || matches!(
            e,
            FromSqlConversionFailure(..) | IntegralValueOutOfRange(..) | InvalidColumnType(..) | Utf8Error(..)
        )
}

pub(crate) struct Changes<'a> {
    pub(crate) db: &'a Connection,
}

impl Changes<'_> {
    pub(crate) fn put(&mut self, pack: &StoredPack, index: Option<&[u8]>) -> rusqlite::Result<i64> {
        self.insert(None, pack, index)
    }

    fn insert(&mut self, id: Option<i64>, pack: &StoredPack, index: Option<&[u8]>) -> rusqlite::Result<i64> {
        let size = (pack.data.len() + index.map_or(0, <[u8]>::len)) as u64;
        self.db
            .prepare_cached(
                "INSERT INTO pack(id, track, first, last, count, whole, size, data) VALUES(?,?,?,?,?,?,?,?)",
            )?
            .execute(params![
                id,
                pack.track,
                pack.first.0,
                pack.last.0,
                signed(pack.count),
                pack.whole,
                signed(size),
                pack.data
            ])?;
        let id = self.db.last_insert_rowid();
        if let Some(bits) = index {
            self.db
                .prepare_cached("INSERT INTO sieve(pack, bits) VALUES(?,?)")?
                .execute(params![id, bits])?;
        }
        self.db
            .prepare_cached("INSERT OR REPLACE INTO checksum VALUES(?,?,?)")?
            .execute(params![id, pack.checksum(), index.map(crc32c::crc32c)])?;
        Ok(id)
    }

    /// Overwrites the end of a track's stored output.
    pub(crate) fn revise(&mut self, track: Track, mut tail: &[u8]) -> rusqlite::Result<()> {
        let mut previous = self
            .db
            .prepare_cached("SELECT max(id) FROM pack WHERE track=? AND id<?")?;
        let mut before = i64::MAX;
        while !tail.is_empty()
            && let Some(id) = previous.query_row([track.0, before], |r| r.get(0))?
            && let Some(mut pack) = StoredPack::read(self.db, id)?.filter(|pack| pack.is_intact == Some(true))
        {
            let mut all: Vec<_> = entries(pack.first, &pack.unpack().raw).collect();
            tail = overwrite_end(&mut all, tail);
            pack.data = compress(&Tape::from_entries(&all).raw);
            self.db.execute(
                "UPDATE pack SET data=?1, size=length(?1) WHERE id=?2",
                params![pack.data, id],
            )?;
            self.db.execute(
                "UPDATE checksum SET data_crc=? WHERE pack=?",
                params![pack.checksum(), id],
            )?;
            before = id;
        }
        Ok(())
    }

    /// Stores how many secrets were masked on a tape, which its stars do not reveal.
    pub(crate) fn count_redacted(&mut self, track: Track, counts: &[(Timestamp, u64)]) -> rusqlite::Result<()> {
        counts.iter().try_for_each(|(at, count)| {
            self.db
                .prepare_cached(
                    "INSERT INTO redaction VALUES(?,?,?) ON CONFLICT DO UPDATE SET count = count + excluded.count",
                )?
                .execute([at.0, track.0, signed(*count)])
                .map(drop)
        })
    }

    /// Rewrites the file's header, so that even an empty transaction fails if nothing can be written.
    pub(crate) fn touch(&mut self) -> rusqlite::Result<()> {
        self.db.pragma_update(None, "user_version", FORMAT_VERSION)
    }

    pub(crate) fn drop(&mut self, pack: i64) -> rusqlite::Result<()> {
        self.db.prepare_cached("DELETE FROM pack WHERE id=?")?.execute([pack])?;
        self.db
            .prepare_cached("DELETE FROM sieve WHERE pack=?")?
            .execute([pack])?;
        self.db
            .prepare_cached("DELETE FROM checksum WHERE pack=?")?
            .execute([pack])?;
        Ok(())
    }

    pub(crate) fn count(&mut self, at: Timestamp, source: &str, severity: u8, more: u64) -> rusqlite::Result<()> {
        let mut add = self.db.prepare_cached(
            "INSERT INTO tally VALUES(?,?,?,?,?) ON CONFLICT DO UPDATE SET count = count + excluded.count",
        )?;
        for span in [FINE_INTERVAL, COARSE_INTERVAL] {
            add.execute(params![
                span,
                at.0.saturating_sub(at.0.rem_euclid(span)),
                source,
                severity,
                signed(more)
            ])?;
        }
        Ok(())
    }

    pub(crate) fn name(&mut self, track: Track, name: &str) -> rusqlite::Result<()> {
        self.db
            .prepare_cached("INSERT INTO track(id, name) VALUES(?,?) ON CONFLICT DO UPDATE SET name = excluded.name")?
            .execute(params![track.0, name])?;
        Ok(())
    }

    /// Replaces the records of a pack, which keeps its position.
    pub(crate) fn replace(&mut self, id: i64, pack: &StoredPack, index: Option<&[u8]>) -> rusqlite::Result<()> {
        self.drop(id)?;
        self.insert(Some(id), pack, index).map(drop)
    }

    /// Returns whether the pages in use exceed the part of the size limit that is not reserved.
    pub(crate) fn is_over(&self, limits: Limits) -> rusqlite::Result<bool> {
        Ok(used(self.db)? > limits.bytes - RESERVE.min(limits.bytes / 2))
    }
}
