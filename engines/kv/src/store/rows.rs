//! Column family rows: key, value and checksum. The value is a blob, or an integer that encodes an extent of
//! `kv.values`.

use std::path::Path;

use qd_kv_model::{Cf, Direction, Pair, Range};
use rusqlite::types::ValueRef;
use rusqlite::{Connection, OptionalExtension, Params, params};

use crate::store::StoreError;
use crate::store::values::{self, Extent, ReadValue, Values};

/// Builds a statement for a column family's table without allocating.
macro_rules! sql {
    ($before:literal, $cf:expr, $after:literal) => {
        match $cf {
            Cf::Default => concat!($before, " cf_default ", $after),
            Cf::Lock => concat!($before, " cf_lock ", $after),
            Cf::Write => concat!($before, " cf_write ", $after),
            Cf::Raw => concat!($before, " cf_raw ", $after),
        }
    };
}

fn checksum(key: &[u8], value: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(key), value)
}

fn extent(value: ValueRef<'_>) -> Option<Extent> {
    value.as_i64().ok().map(Extent::unpack)
}

/// A connection to `kv.db` and the values that go with it.
pub(crate) struct Rows<'a, V> {
    pub(crate) db: &'a Connection,
    pub(crate) path: &'a Path,
    pub(crate) values: V,
}

impl<V: ReadValue> Rows<'_, &V> {
    /// Passes each selected pair to `take` after verifying its checksum. SQLite does not detect corruption within a
    /// row.
    fn each(
        &self,
        sql: &str,
        params: impl Params,
        mut take: impl FnMut(Pair, Option<Extent>),
    ) -> Result<(), StoreError> {
        let err = || StoreError::sql("read", self.path);
        let mut query = self.db.prepare_cached(sql).map_err(err())?;
        let mut rows = query.query(params).map_err(err())?;
        while let Some(row) = rows.next().map_err(err())? {
            let key: Vec<u8> = row.get(0).map_err(err())?;
            let apart = extent(row.get_ref(1).map_err(err())?);
            let value = apart.map_or_else(|| row.get(1).map_err(err()), |extent| self.values.read(extent))?;
            let sum: Option<u32> = row.get(2).map_err(err())?;
            if sum.is_some_and(|sum| sum != checksum(&key, &value)) {
                let place = apart.map_or(String::new(), |e| {
                    format!(" (its value is at byte {} of {})", e.offset, values::NAME)
                });
                let what = format!("the row of key {} has an invalid checksum{place}", key.escape_ascii());
                return Err(StoreError::damaged(self.path, what));
            }
            take((key, value), apart);
        }
        Ok(())
    }

    pub(crate) fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let mut found = None;
        self.each(
            sql!("SELECT key, value, sum FROM", cf, "WHERE key=?1"),
            [key],
            |(_, value), _| found = Some(value),
        )?;
        Ok(found)
    }

    pub(crate) fn scan(
        &self,
        cf: Cf,
        range: Range<'_>,
        limit: usize,
        direction: Direction,
    ) -> Result<Vec<Pair>, StoreError> {
        let order = match direction {
            Direction::Forward => "",
            Direction::Backward => " DESC",
        };
        let sql = format!(
            "SELECT key, value, sum FROM cf_{cf} WHERE {} ORDER BY key{order} LIMIT ?3",
            within(range)
        );
        let (limit, mut found) = (i64::try_from(limit).unwrap_or(i64::MAX), Vec::new());
        self.each(&sql, params![range.start, range.end, limit], |pair, _| found.push(pair))?;
        Ok(found)
    }

    /// Returns keys in order, each with the length of its value. Checksums are not verified.
    pub(crate) fn scan_lengths(
        &self,
        cf: Cf,
        range: Range<'_>,
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, u64)>, StoreError> {
        let sql = format!(
            "SELECT key, value FROM cf_{cf} WHERE {} ORDER BY key LIMIT ?3",
            within(range)
        );
        let params = params![range.start, range.end, i64::try_from(limit).unwrap_or(i64::MAX)];
        let key_and_length = |row: &rusqlite::Row<'_>| {
            let value = row.get_ref(1)?;
            let inline = value.as_bytes().map_or(0, |bytes| bytes.len() as u64);
            Ok((row.get(0)?, extent(value).map_or(inline, |extent| extent.len)))
        };
        self.db
            .prepare_cached(&sql)
            .and_then(|mut query| query.query_map(params, key_and_length)?.collect())
            .map_err(StoreError::sql("read", self.path))
    }

    /// Verifies every row, and returns the extents they refer to.
    pub(crate) fn verify(&self) -> Result<Vec<Extent>, StoreError> {
        let mut used = Vec::new();
        for cf in Cf::ALL {
            self.each(sql!("SELECT key, value, sum FROM", cf, ""), [], |_, extent| {
                used.extend(extent)
            })?;
        }
        Ok(used)
    }
}

/// Returns the SQL condition for a range whose bounds are the first two parameters.
fn within(range: Range<'_>) -> &'static str {
    if range.end.is_empty() {
        "key>=?1 AND ?2=?2"
    } else {
        "key>=?1 AND key<?2"
    }
}

impl Rows<'_, &mut Values> {
    pub(crate) fn execute(&self, sql: &str, params: impl Params) -> Result<(), StoreError> {
        let done = self
            .db
            .prepare_cached(sql)
            .and_then(|mut statement| statement.execute(params));
        done.map(drop).map_err(StoreError::sql("write", self.path))
    }

    /// Releases the extent of a key's value, if it has one.
    fn release(&mut self, cf: Cf, key: &[u8]) -> Result<(), StoreError> {
        let query = self.db.prepare_cached(sql!("SELECT value FROM", cf, "WHERE key=?1"));
        let old = query.and_then(|mut q| q.query_row([key], |row| row.get_ref(0).map(extent)).optional());
        if let Some(extent) = old.map_err(StoreError::sql("read", self.path))?.flatten() {
            self.values.remove(extent);
        }
        Ok(())
    }

    pub(crate) fn put(&mut self, cf: Cf, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.release(cf, key)?;
        let (sql, sum) = (
            sql!("INSERT OR REPLACE INTO", cf, "VALUES (?1,?2,?3)"),
            checksum(key, value),
        );
        match self.values.add(value)? {
            Some(extent) => self.execute(sql, params![key, extent.pack(), sum]),
            None => self.execute(sql, params![key, value, sum]),
        }
    }

    pub(crate) fn delete(&mut self, cf: Cf, key: &[u8]) -> Result<(), StoreError> {
        self.release(cf, key)?;
        self.execute(sql!("DELETE FROM", cf, "WHERE key=?1"), [key])
    }

    pub(crate) fn delete_range(&mut self, cf: Cf, range: Range<'_>) -> Result<(), StoreError> {
        let (rows, ends) = (
            format!("FROM cf_{cf} WHERE {}", within(range)),
            [range.start, range.end],
        );
        let mut release = || {
            let mut query = self
                .db
                .prepare_cached(&format!("SELECT value {rows} AND typeof(value)='integer'"))?;
            query
                .query_map(ends, |row| row.get(0))?
                .try_for_each(|n| n.map(|n| self.values.remove(Extent::unpack(n))))
        };
        release().map_err(StoreError::sql("read", self.path))?;
        self.execute(&format!("DELETE {rows}"), ends)
    }
}
