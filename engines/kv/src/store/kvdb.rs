//! `kv.db`: the data and applied state of all regions.

use std::collections::BTreeMap;
use std::path::PathBuf;

use qd_kv_model::{Cf, Direction, Modify, Pair, Range, ReadError, RegionId, RegionState, Snapshot};
use rusqlite::{Connection, OptionalExtension};

use crate::store::file::{StoreFile, sync_dir};
use crate::store::pragma::{self, Sync};
use crate::store::rows::Rows;
use crate::store::values::{self, Values};
use crate::store::{Checkpoint, DurableIndexes, StoreDir, StoreError};

/// The single writer of the data.
#[derive(Debug)]
pub struct KvDb {
    db: Connection,
    path: PathBuf,
    values: Values,
    durable: DurableIndexes,
    /// Each region's committed applied index, which may not be durable yet.
    applied: BTreeMap<RegionId, u64>,
    failed: bool,
}

impl Drop for KvDb {
    fn drop(&mut self) {
        if !self.failed {
            pragma::close_cleanly(&self.db);
        }
    }
}

impl KvDb {
    /// Opens or creates the database, and checkpoints it so that `durable` is accurate from the start.
    /// Fails if it cannot be opened, belongs to another node, or is damaged.
    pub fn open(dir: &StoreDir, durable: DurableIndexes) -> Result<(Self, Vec<RegionState>), StoreError> {
        let path = dir.file("kv.db");
        let db = pragma::open_writer(&path, Sync::Checkpoint, 4096)?;
        dir.claim(&db, &path, "kv")?;
        let mut tables = String::new();
        for cf in Cf::ALL {
            tables += &format!(
                "CREATE TABLE IF NOT EXISTS cf_{cf} (key BLOB PRIMARY KEY, value BLOB NOT NULL, sum INTEGER) WITHOUT ROWID;"
            );
        }
        tables += "CREATE TABLE IF NOT EXISTS region (id INTEGER PRIMARY KEY, state BLOB NOT NULL);";
        db.execute_batch(&tables).map_err(StoreError::sql("set up", &path))?;
        upgrade(&db).map_err(StoreError::sql("upgrade", &path))?;
        let file = StoreFile::open(dir.file(values::NAME))?;
        sync_dir(dir.path())?;
        pragma::check(&db, &path)?;
        let used = Rows {
            db: &db,
            path: &path,
            values: &file,
        }
        .verify()?;
        let mut this = Self {
            db,
            path,
            values: Values::new(file, used),
            durable,
            applied: BTreeMap::new(),
            failed: false,
        };
        let regions = this.load()?;
        this.applied = regions.iter().map(|r| (r.region.id, r.applied)).collect();
        this.checkpoint()?;
        Ok((this, regions))
    }

    fn load(&self) -> Result<Vec<RegionState>, StoreError> {
        let err = || StoreError::sql("read the regions", &self.path);
        let mut q = self
            .db
            .prepare("SELECT id, state FROM region ORDER BY id")
            .map_err(err())?;
        let mut rows = q.query([]).map_err(err())?;
        let mut all = Vec::new();
        while let Some(r) = rows.next().map_err(err())? {
            let id = r.get::<_, i64>(0).map_err(err())? as u64;
            let bytes: Vec<u8> = r.get(1).map_err(err())?;
            let damaged = |what| StoreError::Damaged {
                path: self.path.clone(),
                what,
            };
            let state = RegionState::decode(&bytes).map_err(|e| damaged(format!("region {id}: {e}")))?;
            if state.region.id != id {
                return Err(damaged(format!(
                    "the row of region {id} contains region {}",
                    state.region.id
                )));
            }
            all.push(state);
        }
        Ok(all)
    }

    /// Begins a transaction. It reads its own writes, and rolls back unless it is committed.
    /// Fails if an earlier write failed.
    pub fn begin(&mut self) -> Result<KvBatch<'_>, StoreError> {
        if self.failed {
            return Err(StoreError::Stopped {
                path: self.path.clone(),
            });
        }
        match self.db.execute_batch("BEGIN IMMEDIATE") {
            Ok(()) => Ok(KvBatch {
                kv: self,
                applied: BTreeMap::new(),
                done: false,
            }),
            Err(source) => {
                self.failed = true;
                Err(StoreError::Sqlite {
                    what: "begin",
                    path: self.path.clone(),
                    source,
                })
            }
        }
    }

    /// Makes commits durable and updates the durable indexes. An older reader can make it incomplete, which leaves the
    /// indexes unchanged. Fails on a write error, which disables further writes.
    pub fn checkpoint(&mut self) -> Result<Checkpoint, StoreError> {
        if self.failed {
            return Err(StoreError::Stopped {
                path: self.path.clone(),
            });
        }
        let done = pragma::checkpoint(&self.db, &self.path).inspect_err(|_| self.failed = true)?;
        if done.complete() {
            self.durable.set(&self.applied);
            self.values.checkpointed();
        }
        Ok(done)
    }

    /// Returns the space of data that was deleted before the last checkpoint to the file system.
    /// Fails like [`KvDb::checkpoint`].
    pub fn reclaim(&mut self) -> Result<(), StoreError> {
        self.checkpoint()?;
        let done = self
            .values
            .reclaim()
            .and_then(|()| pragma::reclaim(&self.db, &self.path));
        done.inspect_err(|_| self.failed = true)
    }

    /// Verifies the file's structure and every row's checksum. Reads the whole file.
    /// Fails with the first damage found, or a read error.
    pub fn check(&self) -> Result<(), StoreError> {
        pragma::check(&self.db, &self.path)?;
        self.rows().verify().map(drop)
    }

    fn rows(&self) -> Rows<'_, &Values> {
        Rows {
            db: &self.db,
            path: &self.path,
            values: &self.values,
        }
    }
}

/// Adds the checksum column. Format 1 rows have no checksum until they are rewritten.
fn upgrade(db: &Connection) -> rusqlite::Result<()> {
    for cf in Cf::ALL {
        if db.prepare(&format!("SELECT * FROM cf_{cf}"))?.column_count() == 2 {
            db.execute_batch(&format!("ALTER TABLE cf_{cf} ADD COLUMN sum INTEGER"))?;
        }
    }
    Ok(())
}

/// A write transaction.
#[derive(Debug)]
pub struct KvBatch<'a> {
    kv: &'a mut KvDb,
    applied: BTreeMap<RegionId, u64>,
    done: bool,
}

impl KvBatch<'_> {
    fn run(&mut self, f: impl FnOnce(&mut Rows<'_, &mut Values>) -> Result<(), StoreError>) -> Result<(), StoreError> {
        if self.kv.failed {
            return Err(StoreError::Stopped {
                path: self.kv.path.clone(),
            });
        }
        let KvDb {
            db,
            path,
            values,
            failed,
            ..
        } = self.kv;
        f(&mut Rows { db, path, values }).inspect_err(|_| *failed = true)
    }

    /// Writes a key. Fails like [`KvBatch::modify`].
    pub fn put(&mut self, cf: Cf, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.run(|rows| rows.put(cf, key, value))
    }

    /// Deletes a key. Fails like [`KvBatch::modify`].
    pub fn delete(&mut self, cf: Cf, key: &[u8]) -> Result<(), StoreError> {
        self.run(|rows| rows.delete(cf, key))
    }

    /// Applies one write. Fails on a write error, which disables further writes.
    pub fn modify(&mut self, m: &Modify) -> Result<(), StoreError> {
        match m {
            Modify::Put(cf, key, value) => self.put(*cf, key, value),
            Modify::Delete(cf, key) => self.delete(*cf, key),
            Modify::DeleteRange(cf, start, end) => self.run(|rows| rows.delete_range(*cf, Range::new(start, end))),
        }
    }

    /// Writes a region's state. Fails like [`KvBatch::modify`].
    pub fn put_region(&mut self, state: &RegionState) -> Result<(), StoreError> {
        let row = (state.region.id as i64, state.encode());
        self.run(|rows| rows.execute("INSERT OR REPLACE INTO region VALUES (?1,?2)", row))?;
        self.applied.insert(state.region.id, state.applied);
        Ok(())
    }

    /// Reads a region's state.
    pub fn region(&self, id: RegionId) -> Result<Option<RegionState>, StoreError> {
        region(&self.kv.db, &self.kv.path, id)
    }

    /// Commits. The writes now survive a process crash, and survive a power loss after the next checkpoint.
    /// Fails on a write error, which disables further writes.
    pub fn commit(mut self) -> Result<(), StoreError> {
        self.run(|rows| rows.values.commit())?;
        self.run(|rows| rows.execute("COMMIT", []))?;
        self.done = true;
        self.kv.applied.extend(std::mem::take(&mut self.applied));
        Ok(())
    }
}

impl Drop for KvBatch<'_> {
    fn drop(&mut self) {
        if self.done {
            return;
        }
        self.kv.values.roll_back();
        if self.kv.db.execute_batch("ROLLBACK").is_err() {
            // After some errors SQLite has already rolled back. Otherwise the file can no longer be trusted.
            self.kv.failed |= !self.kv.db.is_autocommit();
        }
    }
}

impl Snapshot for KvBatch<'_> {
    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Vec<u8>>, ReadError> {
        Ok(self.kv.rows().get(cf, key)?)
    }

    fn scan(&self, cf: Cf, range: Range<'_>, limit: usize, direction: Direction) -> Result<Vec<Pair>, ReadError> {
        Ok(self.kv.rows().scan(cf, range, limit, direction)?)
    }
}

pub(crate) fn region(db: &Connection, path: &std::path::Path, id: RegionId) -> Result<Option<RegionState>, StoreError> {
    let bytes: Option<Vec<u8>> = db
        .prepare_cached("SELECT state FROM region WHERE id=?1")
        .and_then(|mut q| q.query_row([id as i64], |r| r.get(0)).optional())
        .map_err(StoreError::sql("read a region", path))?;
    let damaged = |e| StoreError::Damaged {
        path: path.to_owned(),
        what: format!("region {id}: {e}"),
    };
    bytes.map(|b| RegionState::decode(&b)).transpose().map_err(damaged)
}
