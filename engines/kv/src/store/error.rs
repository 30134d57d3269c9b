use std::path::{Path, PathBuf};

use qd_kv_model::{ReadError, RegionId};

/// A storage error.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// An operation on the directory or a plain file failed.
    #[error("{}: cannot {what}: {source}", path.display())]
    File {
        /// The operation.
        what: &'static str,
        /// The path.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// Another process has locked the directory.
    #[error("{}: directory already in use by another process; stop it, or give each node its own directory", path.display())]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// SQLite returned an error.
    #[error("{}: cannot {what}: {source}", path.display())]
    Sqlite {
        /// The operation.
        what: &'static str,
        /// The database.
        path: PathBuf,
        /// The cause.
        source: rusqlite::Error,
    },
    /// The database belongs to another node or cluster.
    #[error("{}: belongs to {found}, not to {wanted}", path.display())]
    Foreign {
        /// The database.
        path: PathBuf,
        /// The stored identity.
        found: String,
        /// The expected identity.
        wanted: String,
    },
    /// The stored data is corrupt.
    #[error("{}: damaged: {what}; run `qd kv remove-node` on the node, then delete its directory", path.display())]
    Damaged {
        /// The database.
        path: PathBuf,
        /// A description of the damage.
        what: String,
    },
    /// The purge would lose entries in a power loss.
    #[error("region {region}: cannot purge the log up to {wanted}: the data is only durable up to {durable}")]
    PurgeTooFar {
        /// The region.
        region: RegionId,
        /// The requested index.
        wanted: u64,
        /// The durable index.
        durable: u64,
    },
    /// Appended entries would leave a gap in the log.
    #[error("region {region}: entry {index} does not follow {last}")]
    Gap {
        /// The region.
        region: RegionId,
        /// The index of the new entry.
        index: u64,
        /// The log's last index.
        last: u64,
    },
    /// An earlier write failed.
    #[error("{}: writes are disabled after an earlier write error, until the node restarts", path.display())]
    Stopped {
        /// The database.
        path: PathBuf,
    },
    /// The SQLite library has a bug that loses data.
    #[error("SQLite {found} is too old: it can corrupt the WAL on reset; version 3.51.3 or later is required")]
    OldSqlite {
        /// Its version.
        found: &'static str,
    },
}

impl StoreError {
    pub(crate) fn io(what: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> Self {
        move |source| Self::File {
            what,
            path: path.to_owned(),
            source,
        }
    }

    pub(crate) fn damaged(path: &Path, what: String) -> Self {
        Self::Damaged {
            path: path.to_owned(),
            what,
        }
    }

    pub(crate) fn sql(what: &'static str, path: &Path) -> impl FnOnce(rusqlite::Error) -> Self {
        use rusqlite::ErrorCode::{DatabaseCorrupt, NotADatabase};
        move |source| {
            let path = path.to_owned();
            match source.sqlite_error_code() {
                Some(DatabaseCorrupt | NotADatabase) => Self::Damaged {
                    path,
                    what: source.to_string(),
                },
                _ => Self::Sqlite { what, path, source },
            }
        }
    }
}

impl From<StoreError> for ReadError {
    fn from(e: StoreError) -> Self {
        Self::new(e.to_string())
    }
}
