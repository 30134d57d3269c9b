//! A node's directory: its lock and its identity.

use std::fs::TryLockError;
use std::path::{Path, PathBuf};

use rusqlite::{Connection, OptionalExtension};

use crate::store::StoreError;

/// A node's identity. Both databases store it and check it on open, to reject another node's or cluster's directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    /// The cluster ID.
    pub cluster: u64,
    /// The node ID.
    pub node: u64,
}

/// A directory that is locked for this process until the value is dropped.
#[derive(Debug)]
pub struct StoreDir {
    path: PathBuf,
    identity: Identity,
    _lock: qd_os::lock::LockGuard,
}

impl StoreDir {
    /// Creates the directory if needed, accessible only to its owner, and locks it.
    /// Fails if it cannot be created or another process has locked it.
    pub fn open(path: &Path, identity: Identity) -> Result<Self, StoreError> {
        let err = |what| StoreError::io(what, path);
        qd_os::private::create_dir_all(path).map_err(err("create the directory"))?;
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

    /// Returns the directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Checks a database's stored identity, or writes it to a new database.
    pub(crate) fn claim(&self, db: &Connection, path: &Path, kind: &str) -> Result<(), StoreError> {
        let Identity { cluster, node } = self.identity;
        // Format 2 has files outside the databases, so older builds must reject the directory.
        let [older, wanted] = [1, 2].map(|format| format!("{kind} {format}, cluster {cluster}, node {node}"));
        db.execute_batch(
            "CREATE TABLE IF NOT EXISTS whose (only INTEGER PRIMARY KEY CHECK (only = 1), who TEXT NOT NULL)",
        )
        .map_err(StoreError::sql("set up", path))?;
        let found: Option<String> = db
            .query_row("SELECT who FROM whose", [], |r| r.get(0))
            .optional()
            .map_err(StoreError::sql("read the node identity", path))?;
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
                .map_err(StoreError::sql("write the node identity", path)),
        }
    }
}
