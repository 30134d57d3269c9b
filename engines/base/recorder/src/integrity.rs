//! Detects and names damage in a recording or bundle.
//!
//! Every pack and index has a CRC-32C, and a bundle has a manifest with one for each of its other parts. Files from
//! before checksums existed are checked by decoding them.

use std::collections::BTreeMap;

use rusqlite::{Connection, OptionalExtension as _, types::ValueRef};

use crate::{
    Reader, RecorderError, salvage,
    store::{self, RECORDS, StoredPack},
    tape::Tape,
};

/// Maximum number of damaged parts that a report names.
const MAX_NAMED: usize = 20;
/// Maximum size of a session's recording that [`Reader::verify`] reads whole, in bytes.
const MAX_VERIFIED_RECORDING: u64 = 64 << 20;
/// The row of `about` in which a bundle names what was damaged in its source.
pub(crate) const OMITTED: &str = "omitted";

/// Returns the checksums of all parts of a bundle other than the contents of packs. The names are stored.
pub(crate) fn manifest(db: &Connection) -> rusqlite::Result<BTreeMap<String, u32>> {
    let mut sums = BTreeMap::new();
    for (part, query) in [
        ("pack list", "SELECT id FROM pack ORDER BY 1"),
        ("checksum list", "SELECT * FROM checksum ORDER BY 1"),
        ("histogram", "SELECT * FROM tally ORDER BY 1, 2, 3, 4"),
        ("pane names", "SELECT * FROM track ORDER BY 1"),
        ("description", "SELECT * FROM about ORDER BY 1"),
        ("redaction counts", "SELECT * FROM redaction ORDER BY 1, 2"),
    ] {
        let (mut statement, mut sum) = (db.prepare(query)?, 0);
        let columns = statement.column_count();
        let mut rows = statement.query([])?;
        while let Some(row) = rows.next()? {
            for column in 0..columns {
                sum = match row.get_ref(column)? {
                    ValueRef::Integer(n) => crc32c::crc32c_append(sum, &n.to_le_bytes()),
                    other => crc32c::crc32c_append(sum, other.as_bytes_or_null()?.unwrap_or_default()),
                };
            }
        }
        sums.insert(part.to_owned(), sum);
    }
    let mut files = db.prepare("SELECT 'file ' || name, data FROM file")?;
    for file in files.query_map([], |r| Ok((r.get(0)?, crc32c::crc32c(r.get_ref(1)?.as_blob()?))))? {
        sums.extend([file?]);
    }
    Ok(sums)
}

impl Reader {
    pub(crate) fn note_damage(&self, what: String) {
        self.damage.borrow_mut().insert(what);
    }

    /// Returns a report of the damage found so far, by [`Reader::verify`] or while reading. Reading skips damaged parts.
    #[must_use]
    pub fn damage(&self) -> Option<String> {
        Some(format!("{} is damaged: {}", self.path.display(), self.damaged_parts()?))
    }

    /// Fails if any damage was found so far.
    pub(crate) fn check_damage(&self) -> Result<(), RecorderError> {
        self.damaged_parts().map_or(Ok(()), |parts| {
            Err(RecorderError::Io {
                path: self.path.clone(),
                source: std::io::Error::new(std::io::ErrorKind::InvalidData, format!("damaged: {parts}")),
            })
        })
    }

    pub(crate) fn damaged_parts(&self) -> Option<String> {
        let all = self.damage.borrow();
        let mut named: Vec<_> = all.iter().take(MAX_NAMED).cloned().collect();
        named.extend((all.len() > MAX_NAMED).then(|| format!("and {} more", all.len() - MAX_NAMED)));
        (!all.is_empty()).then(|| named.join("; ").replace(char::is_control, " "))
    }

    /// Runs `read`. If that meets damaged database pages, runs it again on a copy of the readable rows.
    pub(crate) fn recovering<T>(&self, mut read: impl FnMut() -> rusqlite::Result<T>) -> Result<T, RecorderError> {
        match read() {
            Err(e) if store::is_damage(&e) => self.salvage().and_then(|()| read()),
            other => other,
        }
        .map_err(|e| self.failed(e))
    }

    pub(crate) fn salvage(&self) -> rusqlite::Result<()> {
        if !self.is_salvaged.replace(true) {
            self.note_damage("database pages are corrupt or missing".to_owned());
            for table in salvage::copy_readable_rows(self.db())? {
                self.note_damage(format!("table `{table}` has unreadable rows"));
            }
        }
        Ok(())
    }

    /// Reads a pack, and notes it if its checksum is wrong.
    pub(crate) fn checked_pack(&self, id: i64) -> rusqlite::Result<Option<StoredPack>> {
        let stored = StoredPack::read(self.db(), id)?;
        if let Some(pack) = stored.as_ref().filter(|pack| pack.is_intact == Some(false)) {
            self.note_pack(id, pack, "checksum mismatch");
            return Ok(None);
        }
        Ok(stored)
    }

    /// Returns the readable contents of a pack, and whether they are complete.
    pub(crate) fn unpack(&self, id: i64) -> rusqlite::Result<(Tape, bool)> {
        let Some(stored) = self.checked_pack(id)? else {
            return Ok((Tape::default(), false));
        };
        let tape = stored.unpack();
        let is_complete = stored.is_complete(&tape);
        if !is_complete {
            self.note_undecodable(id, &stored);
        }
        Ok((tape, is_complete))
    }

    pub(crate) fn note_undecodable(&self, id: i64, pack: &StoredPack) {
        self.note_pack(id, pack, "cannot be decoded");
    }

    fn note_pack(&self, id: i64, pack: &StoredPack, cause: &str) {
        let contents = if pack.track == RECORDS {
            format!("{} records", pack.count)
        } else {
            let name = self
                .db()
                .query_row("SELECT name FROM track WHERE id=?", [pack.track], |r| r.get(0));
            let what = if pack.track < RECORDS { "history" } else { "screen" };
            format!("{what} of {}", name.unwrap_or_else(|_| format!("track {}", pack.track)))
        };
        let (first, last) = (pack.first, pack.last);
        self.note_damage(format!("pack {id} ({contents}, {first} to {last}): {cause}"));
    }

    /// Calls `read` with the index of a pack, unless it has none or a damaged one.
    pub(crate) fn with_index<T>(&self, id: i64, read: impl FnOnce(&[u8]) -> T) -> rusqlite::Result<Option<T>> {
        let mut query = self
            .db()
            .prepare_cached("SELECT bits, index_crc FROM sieve LEFT JOIN checksum USING(pack) WHERE pack=?")?;
        let found = query.query_row([id], |r| {
            let (bits, expected) = (r.get_ref(0)?.as_blob()?, r.get::<_, Option<i64>>(1)?);
            if expected.is_some_and(|crc| crc != i64::from(crc32c::crc32c(bits))) {
                self.note_damage(format!("index of pack {id}: checksum mismatch"));
                return Ok(None);
            }
            Ok(Some(read(bits)))
        });
        Ok(found.optional()?.flatten())
    }

    /// Checks the whole file; [`Reader::damage`] has the result. A session's recording of more than 64 MiB is left to
    /// be checked as it is read. Fails if the file cannot be read at all.
    pub fn verify(&self) -> Result<(), RecorderError> {
        let about = self.about()?;
        if about.is_empty() && self.path.metadata().is_ok_and(|m| m.len() > MAX_VERIFIED_RECORDING) {
            return Ok(());
        }
        if let Some((_, parts)) = about.iter().find(|(name, _)| name == OMITTED) {
            self.note_damage(format!("exported from a damaged file ({parts})"));
        }
        self.recovering(|| {
            if !self.is_salvaged.get()
                && self
                    .db()
                    .query_row("PRAGMA main.integrity_check(1)", [], |r| r.get::<_, String>(0))?
                    != "ok"
            {
                self.salvage()?;
            }
            self.verify_packs()?;
            self.verify_manifest()
        })
    }

    fn verify_packs(&self) -> rusqlite::Result<()> {
        for id in self.db().prepare("SELECT id FROM pack")?.query_map([], |r| r.get(0))? {
            let id = id?;
            if self.checked_pack(id)?.is_some_and(|pack| pack.is_intact.is_none()) {
                self.unpack(id)?;
            }
            if self.with_index(id, crate::trigram_index::is_decodable)? == Some(false) {
                self.note_damage(format!("index of pack {id}: cannot be decoded"));
            }
        }
        Ok(())
    }

    fn verify_manifest(&self) -> rusqlite::Result<()> {
        let mut rows = self.db().prepare("SELECT part, crc FROM manifest")?;
        let expected: BTreeMap<String, i64> = rows
            .query_map([], |r| Ok((r.get(0)?, r.get(1)?)))?
            .collect::<Result<_, _>>()?;
        if expected.is_empty() {
            return Ok(());
        }
        let actual = manifest(self.db())?;
        for part in expected.keys().chain(actual.keys()) {
            match actual.get(part).map(|crc| i64::from(*crc)) {
                None => self.note_damage(format!("{part}: missing")),
                crc if crc.as_ref() != expected.get(part) => self.note_damage(format!("{part}: checksum mismatch")),
                _ => {}
            }
        }
        let mut missing = self
            .db()
            .prepare("SELECT pack FROM checksum EXCEPT SELECT id FROM pack")?;
        for id in missing.query_map([], |r| r.get::<_, i64>(0))? {
            self.note_damage(format!("pack {}: missing", id?));
        }
        Ok(())
    }
}
