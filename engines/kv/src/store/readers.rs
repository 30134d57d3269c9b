//! A bounded pool of read connections.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};
use qd_kv_model::{Cf, Direction, Pair, Range, ReadError, RegionId, RegionState, Snapshot};
use rusqlite::Connection;

use crate::store::file::StoreFile;
use crate::store::rows::Rows;
use crate::store::{StoreDir, StoreError, kvdb, pragma, values};

/// A pool of read connections to `kv.db`. Clones share it.
#[derive(Debug, Clone)]
pub struct Readers(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    path: PathBuf,
    idle: Mutex<Idle>,
    back: Condvar,
}

#[derive(Debug)]
struct Idle {
    open: usize,
    most: usize,
    free: Vec<Reader>,
}

#[derive(Debug)]
struct Reader {
    db: Connection,
    values: StoreFile,
}

impl Reader {
    fn open(path: &Path) -> Result<Self, StoreError> {
        Ok(Self {
            db: pragma::open_reader(path, 1024)?,
            values: StoreFile::open(path.with_file_name(values::NAME))?,
        })
    }
}

impl Readers {
    /// Creates a pool of up to `most` connections (at least one), which are opened on demand.
    pub fn new(dir: &StoreDir, most: usize) -> Self {
        Self(Arc::new(Shared {
            path: dir.file("kv.db"),
            idle: Mutex::new(Idle {
                open: 0,
                most: most.max(1),
                free: Vec::new(),
            }),
            back: Condvar::new(),
        }))
    }

    /// Returns a snapshot of the current data. Blocks while all connections are in use.
    pub fn view(&self) -> Result<View, StoreError> {
        let view = View {
            reader: Some(self.take()?),
            home: self.clone(),
        };
        // SQLite takes the snapshot at a transaction's first read, so read now.
        view.rows()?
            .db
            .execute_batch("BEGIN; SELECT 1 FROM region LIMIT 1")
            .map_err(StoreError::sql("read", &self.0.path))?;
        Ok(view)
    }

    fn take(&self) -> Result<Reader, StoreError> {
        let mut idle = self.0.idle.lock();
        loop {
            if let Some(reader) = idle.free.pop() {
                return Ok(reader);
            }
            if idle.open < idle.most {
                idle.open += 1;
                drop(idle);
                return Reader::open(&self.0.path).inspect_err(|_| self.lost());
            }
            self.0.back.wait(&mut idle);
        }
    }

    fn lost(&self) {
        self.0.idle.lock().open -= 1;
        self.0.back.notify_one();
    }
}

/// A consistent snapshot of the data. Holding it for long blocks checkpoints.
#[derive(Debug)]
pub struct View {
    reader: Option<Reader>,
    home: Readers,
}

impl View {
    fn rows(&self) -> Result<Rows<'_, &StoreFile>, StoreError> {
        let path = &self.home.0.path;
        let Reader { db, values } = self
            .reader
            .as_ref()
            .ok_or_else(|| StoreError::Stopped { path: path.clone() })?;
        Ok(Rows { db, path, values })
    }

    /// Returns a region's state in this snapshot.
    pub fn region(&self, id: RegionId) -> Result<Option<RegionState>, StoreError> {
        kvdb::region(self.rows()?.db, &self.home.0.path, id)
    }

    /// Returns up to `limit` keys of a range in order, each with the length of its value. Reads no large values.
    pub fn scan_lengths(&self, cf: Cf, range: Range<'_>, limit: usize) -> Result<Vec<(Vec<u8>, u64)>, StoreError> {
        self.rows()?.scan_lengths(cf, range, limit)
    }
}

impl Drop for View {
    fn drop(&mut self) {
        match self.reader.take() {
            Some(reader) if reader.db.execute_batch("COMMIT").is_ok() => {
                self.home.0.idle.lock().free.push(reader);
                self.home.0.back.notify_one();
            }
            _ => self.home.lost(),
        }
    }
}

impl Snapshot for View {
    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Vec<u8>>, ReadError> {
        Ok(self.rows()?.get(cf, key)?)
    }

    fn scan(&self, cf: Cf, range: Range<'_>, limit: usize, direction: Direction) -> Result<Vec<Pair>, ReadError> {
        Ok(self.rows()?.scan(cf, range, limit, direction)?)
    }
}
