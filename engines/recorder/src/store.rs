//! The file of a recording, as its writer sees it: packs of records and of tapes, and how many records there were when.
//!
//! A pack is written small, twice a second, and once more with its neighbours when together they are worth it; then the
//! small ones go. Whatever is deleted leaves room that is used again, so the file stays within its limit.
//! It is SQLite with a write-ahead log: what was committed is there after a process was killed.

use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use qd_core::Timestamp;
use rusqlite::{Connection, OptionalExtension as _, params};

use crate::pack::unsqueeze;
use crate::tape::Tape;
use crate::{Limits, RecorderError, Track};

/// Marks the file as ours: "qdfr".
pub(crate) const APPLICATION: i64 = 0x7164_6672;
/// The form of the tables; another one for every change of it.
pub(crate) const FORM: i64 = 2;
/// How long a row of the tally is, in nanoseconds.
pub(crate) const TALLY: i64 = 1_000_000_000;
/// The same of the coarse tally, which long stretches are read from.
pub(crate) const COARSE: i64 = 60 * TALLY;
/// Room that is left for the write-ahead log and for one batch, within the limit.
const RESERVE: u64 = 8 << 20;
/// The track of records.
pub(crate) const RECORDS: i64 = -1;

const TABLES: &str = "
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

/// SQLite's whole numbers have a sign; ours are counts, which never come near it.
pub(crate) fn signed(n: u64) -> i64 {
    i64::try_from(n).unwrap_or(i64::MAX)
}

/// A count as SQLite has it; a negative one is damage, and none.
pub(crate) fn counted(n: i64) -> u64 {
    u64::try_from(n).unwrap_or(0)
}

/// A pack to be written.
pub(crate) struct Pack<'a> {
    /// [`RECORDS`] or a terminal's number.
    pub(crate) track: i64,
    pub(crate) first: Timestamp,
    pub(crate) last: Timestamp,
    pub(crate) count: u64,
    /// Whether it can be read without the one before it.
    pub(crate) whole: bool,
    pub(crate) data: &'a [u8],
    pub(crate) sieve: Option<&'a [u8]>,
}

/// The file, open for writing.
pub(crate) struct Store {
    db: Connection,
    path: PathBuf,
}

/// The files that a database is: itself, its write-ahead log, and the log's index.
pub(crate) fn files(path: &Path) -> [PathBuf; 3] {
    ["", "-wal", "-shm"].map(|end| {
        let mut name = path.as_os_str().to_owned();
        name.push(end);
        name.into()
    })
}

/// Makes a file that only its owner can read, unless it is there.
pub(crate) fn create_private(path: &Path) -> Result<(), RecorderError> {
    // One that is there is not opened: closing it again would let go of the locks that SQLite has on it.
    match std::fs::File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
    {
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

/// Makes the tables of an empty file, or checks that they are ours.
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
        // Together, so that a process which is killed here leaves no half of a recording.
        let marks = format!("PRAGMA application_id={APPLICATION}; PRAGMA user_version={FORM};");
        return db
            .execute_batch(&format!("BEGIN; {marks} {TABLES} COMMIT;"))
            .map_err(failed);
    }
    if number("application_id")? != APPLICATION {
        return Err(RecorderError::Foreign(path.to_owned()));
    }
    match number("user_version")? {
        FORM => Ok(()),
        found => Err(RecorderError::Form {
            path: path.to_owned(),
            found,
            known: FORM,
        }),
    }
}

impl Store {
    /// Opens a recording or begins one. A file that is damaged or of another form is put aside under another name.
    pub(crate) fn open(path: &Path) -> Result<Self, RecorderError> {
        let io = |source| RecorderError::Io {
            path: path.to_owned(),
            source,
        };
        if let Some(dir) = path.parent() {
            std::fs::DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(dir)
                .map_err(io)?;
        }
        let aside = match Self::try_open(path) {
            Err(RecorderError::Database { source, .. }) if is_damage(&source) => "damaged",
            Err(RecorderError::Form { .. }) => "old",
            other => return other,
        };
        std::fs::rename(path, path.with_extension(aside)).map_err(io)?;
        for file in files(path) {
            let _ = std::fs::remove_file(file);
        }
        Self::try_open(path)
    }

    fn try_open(path: &Path) -> Result<Self, RecorderError> {
        create_private(path)?;
        let failed = |source| RecorderError::Database {
            path: path.to_owned(),
            source,
        };
        let db = Connection::open(path).map_err(failed)?;
        db.busy_timeout(Duration::from_secs(2)).map_err(failed)?;
        db.execute_batch(
            "PRAGMA page_size=8192; PRAGMA auto_vacuum=INCREMENTAL; PRAGMA journal_mode=WAL;
             PRAGMA synchronous=NORMAL; PRAGMA wal_autocheckpoint=256; PRAGMA journal_size_limit=2097152; PRAGMA cache_size=-128;",
        )
        .map_err(failed)?;
        prepare(&db, path)?;
        Ok(Self {
            db,
            path: path.to_owned(),
        })
    }

    /// Bytes that are in use.
    pub(crate) fn size(&self) -> u64 {
        used(&self.db).unwrap_or(0)
    }

    /// Does several things or none of them.
    pub(crate) fn together<T>(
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

    /// Gives pages that were not used for long back to the file system.
    pub(crate) fn tidy(&self) {
        let count = |name| {
            self.db
                .pragma_query_value(None, name, |r| r.get::<_, i64>(0))
                .unwrap_or(0)
        };
        if count("freelist_count") > count("page_count") / 4 + 256 {
            // It frees one page for each row that is asked of it.
            let _ = self.db.pragma(None, "incremental_vacuum", 512, |_| Ok(()));
        }
    }
}

fn is_damage(e: &rusqlite::Error) -> bool {
    use rusqlite::ErrorCode::{DatabaseCorrupt, NotADatabase};
    matches!(e.sqlite_error_code(), Some(DatabaseCorrupt | NotADatabase))
}

/// Changes within one transaction.
pub(crate) struct Changes<'a> {
    db: &'a Connection,
}

impl Changes<'_> {
    pub(crate) fn put(&mut self, pack: &Pack<'_>) -> rusqlite::Result<i64> {
        let size = (pack.data.len() + pack.sieve.map_or(0, <[u8]>::len)) as u64;
        self.db
            .prepare_cached("INSERT INTO pack(track, first, last, count, whole, size, data) VALUES(?,?,?,?,?,?,?)")?
            .execute(params![
                pack.track,
                pack.first.0,
                pack.last.0,
                signed(pack.count),
                pack.whole,
                signed(size),
                pack.data
            ])?;
        let id = self.db.last_insert_rowid();
        if let Some(bits) = pack.sieve {
            self.db
                .prepare_cached("INSERT INTO sieve(pack, bits) VALUES(?,?)")?
                .execute(params![id, bits])?;
        }

        Ok(id)
    }

    /// What is in a pack.
    pub(crate) fn get(&self, pack: i64) -> rusqlite::Result<Option<Tape>> {
        self.db
            .prepare_cached("SELECT first, last, count, data FROM pack WHERE id=?")?
            .query_row([pack], |r| {
                Ok(Tape {
                    first: Timestamp(r.get(0)?),
                    last: Timestamp(r.get(1)?),
                    count: counted(r.get(2)?),
                    raw: unsqueeze(r.get_ref(3)?.as_blob()?),
                })
            })
            .optional()
    }

    pub(crate) fn drop(&mut self, pack: i64) -> rusqlite::Result<()> {
        self.db.prepare_cached("DELETE FROM pack WHERE id=?")?.execute([pack])?;
        self.db
            .prepare_cached("DELETE FROM sieve WHERE pack=?")?
            .execute([pack])?;

        Ok(())
    }

    pub(crate) fn count(&mut self, at: Timestamp, source: &str, severity: u8, more: u64) -> rusqlite::Result<()> {
        let mut add = self.db.prepare_cached(
            "INSERT INTO tally VALUES(?,?,?,?,?) ON CONFLICT DO UPDATE SET count = count + excluded.count",
        )?;
        for span in [TALLY, COARSE] {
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

    /// Drops what is too old, and the oldest of what is too much.
    pub(crate) fn keep_within(&mut self, limits: Limits, now: Timestamp) -> rusqlite::Result<()> {
        let mut oldest = now.before(limits.age);
        let (too_old, room) = (oldest.0, limits.bytes - RESERVE.min(limits.bytes / 2));
        loop {
            let first: Option<(i64, i64)> = self
                .db
                .prepare_cached("SELECT id, last FROM pack ORDER BY id LIMIT 1")?
                .query_row([], |r| Ok((r.get(0)?, r.get(1)?)))
                .optional()?;
            match first {
                Some((id, last)) if last < too_old || used(self.db)? > room => {
                    self.drop(id)?;
                    oldest = oldest.max(Timestamp(last).min(now));
                }
                Some(_) | None => break,
            }
        }
        // The coarse counts outlive the records that made room for others, so the histogram covers the whole age.
        let mut forget = self
            .db
            .prepare_cached("DELETE FROM tally WHERE span = ?1 AND at < ?2 - ?1")?;
        forget.execute([TALLY, oldest.0])?;
        forget.execute([COARSE, too_old])?;
        Ok(())
    }
}
