//! The directory of a node: its lock, and whose it is.

use std::fs::TryLockError;
use std::path::{Path, PathBuf};

use rusqlite::{Connection, OptionalExtension};

use crate::StoreError;

/// Who a node is. It is written into both databases when they are made, and compared ever after, so that a directory of
/// another node or cluster is not taken for one's own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    /// The cluster's number.
    pub cluster: u64,
    /// The node's number.
    pub node: u64,
}

/// A directory that this process has for itself, as long as the value lives.
#[derive(Debug)]
pub struct StoreDir {
    path: PathBuf,
    identity: Identity,
    // Its lock goes with it.
    _lock: qd_os::lock::LockGuard,
}

impl StoreDir {
    /// Makes the directory, readable by its owner only, unless it is there, and takes it.
    ///
    /// # Errors
    /// When it cannot be made, or another process has it.
    pub fn open(path: &Path, identity: Identity) -> Result<Self, StoreError> {
        let err = |what| StoreError::io(what, path);
        qd_os::private::create_dir_all(path).map_err(err("make the directory"))?;
        let lock = qd_os::private::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(path.join("LOCK"))
            .map_err(err("open the lock file"))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(StoreError::InUse { path: path.to_owned() }),
            Err(TryLockError::Error(e)) => return Err(err("lock the directory")(e)),
        }
        Ok(Self {
            path: path.to_owned(),
            identity,
            _lock: qd_os::lock::LockGuard(lock),
        })
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Compares what a database says it is with what it should be; writes it into a new one.
    pub(crate) fn claim(&self, db: &Connection, path: &Path, kind: &str) -> Result<(), StoreError> {
        let Identity { cluster, node } = self.identity;
        // Format 2 has files beside the databases. A program that does not know them must not take the directory.
        let [older, wanted] = [1, 2].map(|format| format!("{kind} {format}, cluster {cluster}, node {node}"));
        db.execute_batch(
            "CREATE TABLE IF NOT EXISTS whose (only INTEGER PRIMARY KEY CHECK (only = 1), who TEXT NOT NULL)",
        )
        .map_err(StoreError::sql("set up", path))?;
        let found: Option<String> = db
            .query_row("SELECT who FROM whose", [], |r| r.get(0))
            .optional()
            .map_err(StoreError::sql("read whose it is", path))?;
        match found {
            Some(found) if found == wanted => Ok(()),
            Some(found) if found != older => Err(StoreError::Foreign {
                path: path.to_owned(),
                found,
                wanted,
            }),
            _ => db
                .execute("INSERT OR REPLACE INTO whose VALUES (1, ?1)", [&wanted])
                .map(drop)
                .map_err(StoreError::sql("write whose it is", path)),
        }
    }
}
