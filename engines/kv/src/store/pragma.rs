//! SQLite settings and checkpoints for both databases.

use std::path::Path;

use rusqlite::config::DbConfig;
use rusqlite::{Connection, OpenFlags};

use crate::store::StoreError;
use crate::store::file::StoreFile;

/// The first SQLite version without the WAL reset bug.
const MIN_SQLITE_VERSION: i32 = 3_051_003;

/// Fewer bytes than this are not worth rewriting a file for.
pub(crate) const MIN_RECLAIMED: u64 = 128 << 10;
/// `VACUUM` copies the live pages in memory. A larger database keeps its free pages for new rows.
const MAX_VACUUMED: u64 = 256 << 20;

/// The point at which a commit is durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sync {
    /// When it returns.
    Commit,
    /// At the next checkpoint.
    Checkpoint,
}

/// The result of a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checkpoint {
    /// Frames in the WAL.
    pub frames: u64,
    /// Frames that are now durable in the database.
    pub moved: u64,
}

impl Checkpoint {
    /// Returns whether all earlier commits are durable.
    pub fn complete(&self) -> bool {
        self.frames == self.moved
    }
}

pub(crate) fn open_writer(path: &Path, sync: Sync, cache_kib: u32) -> Result<Connection, StoreError> {
    if rusqlite::version_number() < MIN_SQLITE_VERSION {
        return Err(StoreError::OldSqlite {
            found: rusqlite::version(),
        });
    }
    // A checkpoint is only safe if the whole WAL is durable. After a power loss SQLite replays the surviving prefix of
    // the WAL, overwriting newer pages.
    let wal = path.with_extension("db-wal");
    if wal.exists() {
        StoreFile::open(wal)?.rewrite()?;
    }
    // SQLite would create the file with mode 0644. Its WAL and shared memory take the mode of the database.
    if !path.exists() {
        StoreFile::open(path.to_owned())?;
    }
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_CREATE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let db = Connection::open_with_flags(path, flags).map_err(StoreError::sql("open", path))?;
    // For the same reason, do not checkpoint on close, which may follow a failed sync.
    db.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)
        .map_err(StoreError::sql("set up", path))?;
    // In the data's tables, which are indexes, rows of 1 KiB would overflow a page of 4 KiB.
    let (level, page) = match sync {
        Sync::Commit => ("FULL", 4096),
        Sync::Checkpoint => ("NORMAL", 8192),
    };
    db.execute_batch(&format!(
        "PRAGMA page_size={page}; PRAGMA journal_mode=WAL; PRAGMA synchronous={level}; PRAGMA wal_autocheckpoint=0;
         PRAGMA busy_timeout=10000; PRAGMA cache_size=-{cache_kib}; PRAGMA temp_store=MEMORY; PRAGMA trusted_schema=OFF;"
    ))
    .map_err(StoreError::sql("set up", path))?;
    let mode: String = db
        .query_row("PRAGMA journal_mode", [], |r| r.get(0))
        .map_err(StoreError::sql("set up", path))?;
    if mode != "wal" {
        return Err(StoreError::Damaged {
            path: path.to_owned(),
            what: format!("its journal mode is {mode}, not wal"),
        });
    }
    db.set_prepared_statement_cache_capacity(32);
    Ok(db)
}

pub(crate) fn open_reader(path: &Path, cache_kib: u32) -> Result<Connection, StoreError> {
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let db = Connection::open_with_flags(path, flags).map_err(StoreError::sql("open", path))?;
    db.execute_batch(&format!(
        "PRAGMA busy_timeout=10000; PRAGMA cache_size=-{cache_kib}; PRAGMA query_only=ON; PRAGMA trusted_schema=OFF;"
    ))
    .map_err(StoreError::sql("set up", path))?;
    db.set_prepared_statement_cache_capacity(32);
    Ok(db)
}

/// Copies the WAL into the database and syncs both. Readers of older snapshots can make it incomplete.
pub(crate) fn checkpoint(db: &Connection, path: &Path) -> Result<Checkpoint, StoreError> {
    let (frames, moved): (i64, i64) = db
        .query_row("PRAGMA wal_checkpoint(PASSIVE)", [], |r| Ok((r.get(1)?, r.get(2)?)))
        .map_err(StoreError::sql("checkpoint", path))?;
    // -1 means that there is no WAL, although the journal mode was checked on open.
    match (u64::try_from(frames), u64::try_from(moved)) {
        (Ok(frames), Ok(moved)) => Ok(Checkpoint { frames, moved }),
        _ => Err(StoreError::Damaged {
            path: path.to_owned(),
            what: "the WAL is missing".to_owned(),
        }),
    }
}

/// Shrinks a database that is mostly free pages, and its WAL. Skips what a reader or a lack of disk space prevents.
pub(crate) fn reclaim(db: &Connection, path: &Path) -> Result<(), StoreError> {
    let err = || StoreError::sql("shrink", path);
    let sizes = "SELECT page_count * page_size, freelist_count * page_size FROM pragma_page_count, pragma_freelist_count, pragma_page_size";
    let (total, free): (i64, i64) = db.query_row(sizes, [], |r| r.try_into()).map_err(err())?;
    let (live, free) = ((total - free).unsigned_abs(), free.unsigned_abs());
    let available = rustix::fs::statvfs(path).map_or(0, |fs| fs.f_bavail.saturating_mul(fs.f_frsize));
    if free > live.max(MIN_RECLAIMED) && live <= MAX_VACUUMED && available > 2 * live + (64 << 20) {
        db.execute_batch("VACUUM").map_err(err())?;
        checkpoint(db, path)?;
    }
    if std::fs::metadata(path.with_extension("db-wal")).is_ok_and(|wal| wal.len() > MIN_RECLAIMED) {
        let truncate = "PRAGMA busy_timeout=100; PRAGMA wal_checkpoint(TRUNCATE); PRAGMA busy_timeout=10000";
        db.execute_batch(truncate).map_err(err())?;
    }
    Ok(())
}

/// Enables the checkpoint on close. Only safe if none of the connection's writes has failed.
pub(crate) fn close_cleanly(db: &Connection) {
    // If this fails the WAL stays, and is recovered at the next start.
    let _ = db.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, false);
}

/// Checks the file's structure. Reads the whole file.
pub(crate) fn check(db: &Connection, path: &Path) -> Result<(), StoreError> {
    let what: String = db
        .query_row("PRAGMA quick_check(1)", [], |r| r.get(0))
        .map_err(StoreError::sql("check", path))?;
    if what == "ok" {
        return Ok(());
    }
    Err(StoreError::Damaged {
        path: path.to_owned(),
        what: what.lines().last().unwrap_or_default().to_owned(),
    })
}
