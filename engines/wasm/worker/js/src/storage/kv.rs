//! KV namespaces, with Cloudflare's limits and messages.

use std::{
    path::{Path, PathBuf},
    time::SystemTime,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use qd_os::clock::{ClockFile, ClockReading};
use rusqlite::{Connection, OptionalExtension, Transaction, TransactionBehavior, params};

use crate::storage::{
    Error,
    file::{self, Format},
};

const MAX_KEY_BYTES: usize = 512;
const MAX_VALUE_BYTES: usize = 25 << 20;
const MAX_METADATA_BYTES: usize = 1024;
const MAX_LIST_KEYS: i64 = 1000;
const MAX_BULK_KEYS: usize = 100;
const MIN_TTL_SECONDS: i64 = 60;

const FORMAT: Format = Format {
    directory: "kv",
    application_id: *b"qdkv",
    schema: "CREATE TABLE entries (key BLOB PRIMARY KEY, expiration INTEGER, metadata TEXT, value BLOB NOT NULL);
             CREATE INDEX expirations ON entries (expiration) WHERE expiration IS NOT NULL",
};

/// A connection to a KV namespace.
#[derive(Debug)]
pub struct KvNamespace {
    connection: Connection,
    /// The directory of all namespaces, which has their clock history.
    directory: PathBuf,
}

/// A stored value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KvEntry {
    /// The value.
    pub value: Vec<u8>,
    /// The metadata, as JSON.
    pub metadata: Option<String>,
}

/// A listed key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KvKey {
    /// The key.
    pub name: String,
    /// The time at which it expires, in Unix seconds.
    pub expiration: Option<i64>,
    /// The metadata, as JSON.
    pub metadata: Option<String>,
}

/// One page of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KvPage {
    /// The keys, in the order of their UTF-8 bytes.
    pub keys: Vec<KvKey>,
    /// The cursor of the next page, if there is one.
    pub cursor: Option<String>,
}

/// The optional arguments of [`KvNamespace::put`].
#[derive(Debug, Clone, Default)]
pub struct PutOptions {
    /// The time at which the entry expires, in Unix seconds. It must be at least 60 seconds away.
    pub expiration: Option<i64>,
    /// The lifetime in seconds, at least 60. It overrides `expiration`.
    pub expiration_ttl: Option<i64>,
    /// JSON of at most 1,024 bytes.
    pub metadata: Option<String>,
}

impl KvNamespace {
    /// Opens the namespace `id` below `dir`, and creates it if necessary.
    pub fn open(dir: &Path, id: &str) -> Result<Self, Error> {
        Ok(Self {
            connection: file::open(dir, id, &FORMAT)?,
            directory: dir.join(FORMAT.directory),
        })
    }

    /// Returns the time up to which expired entries are deleted, in Unix seconds. A step of the clock only hides them.
    fn purge_limit(&self) -> i64 {
        // Loaded each time, because other processes add to it.
        let mut clock = ClockFile::in_directory(&self.directory);
        let settled = clock.record(ClockReading::now()).settled_time();
        (settled.duration_since(SystemTime::UNIX_EPOCH)).map_or(0, |time| time.as_secs() as i64)
    }

    /// Returns the entry unless it is missing or has expired. `cache_ttl` is only validated, since reads are current.
    pub fn get(&self, key: &str, cache_ttl: Option<i64>) -> Result<Option<KvEntry>, Error> {
        check_key(key)?;
        if let Some(ttl) = cache_ttl.filter(|ttl| *ttl < MIN_TTL_SECONDS) {
            return Err(invalid("cache_ttl", ttl, "Cache TTL must be at least 60."));
        }
        let sql = "SELECT value, metadata FROM entries WHERE key = ?1 AND ifnull(expiration > ?2, true)";
        let entry = self.connection.query_row(sql, params![key.as_bytes(), now()], |row| {
            Ok(KvEntry {
                value: row.get(0)?,
                metadata: row.get(1)?,
            })
        });
        Ok(entry.optional()?)
    }

    /// Returns the entries of 1 to 100 keys, in their order. The values may total 25 MiB.
    pub fn get_many(&self, keys: &[String], cache_ttl: Option<i64>) -> Result<Vec<Option<KvEntry>>, Error> {
        match keys.len() {
            0 => return Err(rejected(400, "You must request a minimum of 1 key")),
            1..=MAX_BULK_KEYS => {}
            _ => return Err(rejected(400, "You can request a maximum of 100 keys")),
        }
        let mut total = 0;
        Result::from_iter(keys.iter().map(|key| {
            let entry = self.get(key, cache_ttl)?;
            total += entry.as_ref().map_or(0, |entry| entry.value.len());
            if total > MAX_VALUE_BYTES {
                return Err(rejected(413, "Total size of request exceeds the limit of 25MB"));
            }
            Ok(entry)
        }))
    }

    /// Replaces an entry, including its expiration and metadata. A key has at most 512 bytes and a value 25 MiB.
    pub fn put(&mut self, key: &str, value: &[u8], options: &PutOptions) -> Result<(), Error> {
        let purge_limit = self.purge_limit();
        let transaction = self
            .connection
            .transaction_with_behavior(TransactionBehavior::Immediate)?;
        insert(&transaction, key, value, options, purge_limit)?;
        Ok(transaction.commit()?)
    }

    /// Replaces all of these entries, or none.
    pub fn put_many(&mut self, entries: &[(String, Vec<u8>, PutOptions)]) -> Result<(), Error> {
        let purge_limit = self.purge_limit();
        let transaction = self
            .connection
            .transaction_with_behavior(TransactionBehavior::Immediate)?;
        for (key, value, options) in entries {
            insert(&transaction, key, value, options, purge_limit).map_err(|cause| bulk_error(key, cause))?;
        }
        Ok(transaction.commit()?)
    }

    /// Deletes all of these entries, or none.
    pub fn delete_many(&mut self, keys: &[String]) -> Result<(), Error> {
        let transaction = Transaction::new_unchecked(&self.connection, TransactionBehavior::Immediate)?;
        for key in keys {
            self.delete(key).map_err(|cause| bulk_error(key, cause))?;
        }
        Ok(transaction.commit()?)
    }

    /// Deletes an entry if it exists.
    pub fn delete(&self, key: &str) -> Result<(), Error> {
        check_key(key)?;
        self.connection
            .execute("DELETE FROM entries WHERE key = ?1", [key.as_bytes()])?;
        Ok(())
    }

    /// Lists up to `limit` keys (default and maximum: 1,000). The first page has an empty cursor.
    pub fn list(&self, prefix: &str, limit: Option<i64>, cursor: &str) -> Result<KvPage, Error> {
        let limit = limit.unwrap_or(MAX_LIST_KEYS);
        match limit {
            ..=0 => {
                return Err(invalid(
                    "key_count_limit",
                    limit,
                    "Please specify an integer greater than 0.",
                ));
            }
            1..=MAX_LIST_KEYS => check_key_size(prefix)?,
            _ => {
                return Err(invalid(
                    "key_count_limit",
                    limit,
                    "Please specify an integer less than 1000.",
                ));
            }
        }
        let previous = BASE64_STANDARD
            .decode(cursor)
            .map_err(|_| rejected(400, "Invalid cursor"))?;
        let start = [&previous[..], &[0]].concat().max(prefix.as_bytes().to_vec());
        // UTF-8 never contains 0xff.
        let end = [prefix.as_bytes(), &[0xff]].concat();
        let mut statement = self.connection.prepare(
            "SELECT CAST(key AS TEXT), expiration, metadata FROM entries
             WHERE key >= ?1 AND key < ?2 AND ifnull(expiration > ?3, true) ORDER BY key LIMIT ?4",
        )?;
        let rows = statement.query_map(params![start, end, now(), limit + 1], |row| {
            Ok(KvKey {
                name: row.get(0)?,
                expiration: row.get(1)?,
                metadata: row.get(2)?,
            })
        })?;
        let mut keys: Vec<KvKey> = rusqlite::Result::from_iter(rows)?;
        let has_more = keys.len() > limit as usize;
        keys.truncate(limit as usize);
        let cursor = keys
            .last()
            .filter(|_| has_more)
            .map(|key| BASE64_STANDARD.encode(&key.name));
        Ok(KvPage { keys, cursor })
    }
}

fn insert(
    transaction: &Transaction<'_>,
    key: &str,
    value: &[u8],
    options: &PutOptions,
    purge_limit: i64,
) -> Result<(), Error> {
    check_key(key)?;
    let expiration = expiration(options, now())?;
    check_size(
        "Metadata",
        options.metadata.as_ref().map_or(0, String::len),
        MAX_METADATA_BYTES,
    )?;
    check_size("Value", value.len(), MAX_VALUE_BYTES)?;
    // Each write removes more expired entries than it adds, so they cannot accumulate.
    let purge = "DELETE FROM entries WHERE rowid IN (SELECT rowid FROM entries WHERE expiration <= ?1 LIMIT 16)";
    transaction.execute(purge, [purge_limit])?;
    let row = params![key.as_bytes(), expiration, options.metadata, value];
    transaction.execute("REPLACE INTO entries VALUES (?1, ?2, ?3, ?4)", row)?;
    Ok(())
}

fn bulk_error(key: &str, cause: Error) -> Error {
    Error::Bulk {
        key: key.to_owned(),
        cause: Box::new(cause),
    }
}

fn now() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_secs() as i64)
}

fn expiration(options: &PutOptions, now: i64) -> Result<Option<i64>, Error> {
    let (name, value, advice) = match (options.expiration_ttl, options.expiration) {
        (Some(ttl @ ..=0), _) => ("expiration_ttl", ttl, "Please specify integer greater than 0."),
        (Some(ttl @ ..MIN_TTL_SECONDS), _) => ("expiration_ttl", ttl, "Expiration TTL must be at least 60."),
        (Some(ttl), _) => return Ok(Some(now.saturating_add(ttl))),
        (None, Some(time)) if time <= now => (
            "expiration",
            time,
            "Please specify integer greater than the current number of seconds since the UNIX epoch.",
        ),
        (None, Some(time)) if time < now + MIN_TTL_SECONDS => (
            "expiration",
            time,
            "Expiration times must be at least 60 seconds in the future.",
        ),
        (None, time) => return Ok(time),
    };
    Err(invalid(name, value, advice))
}

fn check_key(key: &str) -> Result<(), Error> {
    match key {
        "" => Err(rejected(400, "Key names must not be empty")),
        "." | ".." => Err(rejected(
            400,
            &format!("Illegal key name \"{key}\". Please use a different name."),
        )),
        _ => check_key_size(key),
    }
}

fn check_key_size(key: &str) -> Result<(), Error> {
    match key.len() {
        ..=MAX_KEY_BYTES => Ok(()),
        size => Err(rejected(
            414,
            &format!("UTF-8 encoded length of {size} exceeds key length limit of 512."),
        )),
    }
}

fn check_size(part: &str, size: usize, limit: usize) -> Result<(), Error> {
    if size > limit {
        return Err(rejected(
            413,
            &format!("{part} length of {size} exceeds limit of {limit}."),
        ));
    }
    Ok(())
}

fn invalid(option: &str, value: i64, advice: &str) -> Error {
    rejected(400, &format!("Invalid {option} of {value}. {advice}"))
}

fn rejected(status: u16, message: &str) -> Error {
    Error::InvalidRequest {
        status,
        message: message.to_owned(),
    }
}
