//! The KV and D1 bindings of Workers, on SQLite.
//!
//! Every call blocks. Any number of threads and processes may open the same [`KvNamespace`] or [`Database`]. Readers
//! never wait, and a writer waits at most 5 seconds for another.
//!
//! # Files
//!
//! Below the caller's directory, a namespace is `kv/ID.sqlite` and a database `d1/ID.sqlite`, with mode 0600. Bytes of
//! the ID other than letters, digits, `-` and `_` are percent-encoded. Both are SQLite databases in WAL mode, so a
//! power failure can lose the last writes but leaves the file consistent. `application_id` is `qdkv` or `qdd1` in
//! ASCII, and `user_version` is the format version, 1. A namespace has the table `entries`: `key` (UTF-8 as a blob),
//! `expiration` (Unix seconds), `metadata` (JSON) and `value`. A database has only its user's tables.
//!
//! The Durable Objects of a Worker are in `durable/WORKER`, which has one owner at a time: see [`ObjectStore`]. An
//! object is `CLASS/ID.sqlite` (`qddo`), with its user's tables, `_cf_KV` and `_cf_METADATA`. `alarms.sqlite` (`qdal`)
//! has the times at which to check objects for alarms.

mod d1;
mod durable;
mod export;
mod file;
mod kv;
mod math;
mod migrations;
mod sandbox;
mod script;

use std::{io, path::PathBuf};

pub use d1::{Database, Meta, Query, QueryResult, Value};
pub use durable::{Access, ObjectKey, ObjectStore};
pub use export::ExportOptions;
pub use kv::{KvEntry, KvKey, KvNamespace, KvPage, PutOptions};
pub use migrations::{MIGRATIONS_TABLE, Migration, create_migration};
pub use sandbox::Budget;

/// A failed storage operation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The namespace or database could not be opened.
    #[error("cannot open {}: {reason}", path.display())]
    Open {
        /// Its file.
        path: PathBuf,
        /// The cause.
        reason: String,
    },
    /// An SQL file or the directory of migrations could not be read.
    #[error("cannot read {}: {cause}", path.display())]
    Read {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        cause: io::Error,
    },
    /// An export or a new migration could not be written.
    #[error("cannot write {}: {cause}", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The cause.
        cause: io::Error,
    },
    /// One key of a bulk operation failed, so no key was changed.
    #[error("key `{key}`: {cause}")]
    Bulk {
        /// The key.
        key: String,
        /// The cause.
        cause: Box<Error>,
    },
    /// A KV request is invalid. The status and the message are Cloudflare's.
    #[error("{status} {message}")]
    InvalidRequest {
        /// The HTTP status.
        status: u16,
        /// The explanation.
        message: String,
    },
    /// A statement failed or was refused, and its transaction was rolled back. The message is in D1's format.
    #[error("{0}")]
    Sql(String),
    /// A statement of an SQL file failed, and the whole file was rolled back.
    #[error("{}:{line}: {message}", path.display())]
    SqlFile {
        /// The file.
        path: PathBuf,
        /// The line, from 1.
        line: usize,
        /// The explanation.
        message: String,
    },
    /// The queries exceeded their [`Budget`], and their transaction was rolled back.
    #[error("the query exceeded its CPU or memory limit")]
    OverBudget,
    /// A Durable Object's open transaction was rolled back, with the changes of its earlier statements.
    #[error("{0}")]
    TransactionLost(String),
}

impl From<rusqlite::Error> for Error {
    fn from(error: rusqlite::Error) -> Self {
        use rusqlite::{Error::*, ErrorCode::*};
        let (code, message) = match error {
            SqlInputError { error, msg, offset, .. } => (error.code, format!("{msg} at offset {offset}")),
            SqliteFailure(error, message) => (error.code, message.unwrap_or_else(|| error.to_string())),
            other => return Error::Sql(other.to_string()),
        };
        let name = match code {
            OutOfMemory => "NOMEM",
            AuthorizationForStatementDenied => "AUTH",
            ConstraintViolation => "CONSTRAINT",
            DatabaseBusy => "BUSY",
            DatabaseCorrupt => "CORRUPT",
            DatabaseLocked => "LOCKED",
            DiskFull => "FULL",
            ReadOnly => "READONLY",
            SystemIoFailure => "IOERR",
            TooBig => "TOOBIG",
            TypeMismatch => "MISMATCH",
            _ => "ERROR",
        };
        Error::Sql(format!("{message}: SQLITE_{name}"))
    }
}
