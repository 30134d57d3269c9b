//! Reading a recording, while it is written or later: records by filter and time, how many there were when, and what makes
//! the screen of a terminal at any moment.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use qd_core::{Filter, Record, Schema, Timestamp};
use rusqlite::{Connection, OpenFlags, OptionalExtension as _, params};

use crate::sieve::Need;
use crate::store::{self, COARSE, RECORDS, TALLY};
use crate::tape::{Moment, Piece, pieces};
use crate::{RecorderError, Track, pack};

/// A recording, open for reading. One for each thread.
#[derive(Debug)]
pub struct Reader {
    db: Connection,
    path: PathBuf,
}

/// Which records are looked for.
#[derive(Debug, Clone)]
pub struct Query {
    /// What must match; its `since:` and `until:` count as well as the times here.
    pub filter: Filter,
    /// What the filter was compiled with.
    pub schema: Schema,
    /// The first moment, included.
    pub from: Timestamp,
    /// The last moment, included.
    pub to: Timestamp,
    /// As many at the most; the newest of those that match.
    pub limit: usize,
    /// Packs from this one on are left out: the [`Page::next`] of the page before.
    pub before: Option<i64>,
    /// How long may be looked, at the most; one pack is always read.
    pub within: Duration,
}

impl Default for Query {
    /// The newest thousand records, looked for as long as 100 ms.
    fn default() -> Self {
        Self {
            filter: Filter::default(),
            schema: Schema::records(),
            from: Timestamp(i64::MIN),
            to: Timestamp(i64::MAX),
            limit: 1000,
            before: None,
            within: Duration::from_millis(100),
        }
    }
}

impl Query {
    /// The condition that the records of one source meet, in the filter language.
    #[must_use]
    pub fn source_term(source: &str) -> String {
        if source.chars().all(|c| c.is_alphanumeric() || c == '-') {
            return format!("source:{source}");
        }
        format!("source:\"{}\"", source.replace('\\', "\\\\").replace('"', "\\\""))
    }

    /// The records of one source.
    #[must_use]
    pub fn of_source(source: &str) -> Self {
        let filter = Filter::new(
            &Self::source_term(source),
            &Schema::records(),
            &qd_core::Now::utc(Timestamp(0)),
        );
        Self {
            filter: filter.unwrap_or_default(),
            ..Self::default()
        }
    }
}

/// Records that were found.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Page {
    /// The oldest first. They may be somewhat more than were asked for, since packs are taken whole.
    pub records: Vec<Record>,
    /// Where to go on towards older ones; `None` at the beginning of the recording.
    pub next: Option<i64>,
}

/// How many records there were in a stretch of time, by severity, from trace to fatal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Tally {
    /// Where the stretch begins.
    pub at: Timestamp,
    /// How many.
    pub counts: [u64; 6],
}

/// A terminal that was recorded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrackInfo {
    /// Which.
    pub track: Track,
    /// What it was called; may be empty.
    pub name: String,
    /// The first moment of it that is there.
    pub first: Timestamp,
    /// The last.
    pub last: Timestamp,
}

impl Reader {
    /// Opens a recording or a bundle.
    ///
    /// # Errors
    /// When there is none, or it cannot be read here.
    pub fn open(path: &Path) -> Result<Self, RecorderError> {
        let failed = |source| RecorderError::Database {
            path: path.to_owned(),
            source,
        };
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let db = Connection::open_with_flags(path, flags).map_err(failed)?;
        db.busy_timeout(Duration::from_secs(2)).map_err(failed)?;
        db.pragma_update(None, "cache_size", -1024).map_err(failed)?;
        store::prepare(&db, path)?;
        Ok(Self {
            db,
            path: path.to_owned(),
        })
    }

    pub(crate) fn failed(&self, source: rusqlite::Error) -> RecorderError {
        RecorderError::Database {
            path: self.path.clone(),
            source,
        }
    }

    pub(crate) const fn db(&self) -> &Connection {
        &self.db
    }

    /// The newest records that match, a page of them.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn records(&self, query: &Query) -> Result<Page, RecorderError> {
        self.page(query).map_err(|e| self.failed(e))
    }

    /// What is in a pack; nothing, if the writer has put it together with others meanwhile.
    fn unpacked(&self, id: i64) -> rusqlite::Result<Vec<u8>> {
        let mut data = self.db.prepare_cached("SELECT data FROM pack WHERE id=?")?;
        let raw = data.query_row([id], |r| Ok(pack::unsqueeze(r.get_ref(0)?.as_blob()?)));
        Ok(raw.optional()?.unwrap_or_default())
    }

    fn page(&self, query: &Query) -> rusqlite::Result<Page> {
        let began = Instant::now();
        let need = Need::of(&query.filter.query().expr, &query.schema);
        let (since, until) = query.filter.window();
        let from = since.map_or(query.from, |s| s.max(query.from));
        let to = until.map_or(query.to, |u| u.min(query.to));
        let mut packs = self
            .db
            .prepare_cached("SELECT id FROM pack WHERE track=? AND id<? AND last>=? AND first<=? ORDER BY id DESC")?;
        let mut sieve = self.db.prepare_cached("SELECT bits FROM sieve WHERE pack=?")?;
        let mut rows = packs.query(params![RECORDS, query.before.unwrap_or(i64::MAX), from.0, to.0])?;
        // Packs come from the newest to the oldest, records within them the other way.
        let mut found: Vec<Vec<Record>> = Vec::new();
        let mut count = 0;
        let mut next = None;
        while let Some(row) = rows.next()? {
            let id: i64 = row.get(0)?;
            let indexed = sieve
                .query_row([id], |r| Ok(need.clue(r.get_ref(0)?.as_blob()?)))
                .optional()?;
            // A page never ends before a small pack, which has no index: by the next page it may be part of a newer one.
            if indexed.is_some() && next.is_some() && (count >= query.limit || began.elapsed() >= query.within) {
                let records = found.into_iter().rev().flatten().collect();
                return Ok(Page { records, next });
            }
            next = Some(id);
            let Some(clue) = indexed.unwrap_or(Some("")) else {
                continue;
            };
            let raw = self.unpacked(id)?;
            let wanted = |r: &Record| r.wall() >= from && r.wall() <= to && query.filter.matches(r);
            let matching: Vec<Record> = pack::records_with(&raw, clue).filter(wanted).collect();
            count += matching.len();
            found.push(matching);
        }
        let records = found.into_iter().rev().flatten().collect();
        Ok(Page { records, next: None })
    }

    /// How many records there were in each of `stretches` stretches of `length` from `from` on. Counts are kept by the second,
    /// and for stretches of a minute or more by the minute: each goes to the stretch in which it begins.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn tally(&self, from: Timestamp, length: Duration, stretches: u32) -> Result<Vec<Tally>, RecorderError> {
        let at = |n: u32| from.after(length.saturating_mul(n));
        let mut all: Vec<Tally> = (0..stretches)
            .map(|n| Tally {
                at: at(n),
                counts: [0; 6],
            })
            .collect();
        let length = i64::try_from(length.as_nanos()).unwrap_or(i64::MAX).max(1);
        let span = if length >= COARSE { COARSE } else { TALLY };
        let mut read = || -> rusqlite::Result<()> {
            let mut rows = self.db.prepare_cached(
                "SELECT (at - ?1) / ?3, severity, count FROM tally WHERE span = ?4 AND at >= ?1 AND at < ?2",
            )?;
            let mut rows = rows.query([from.0, at(stretches).0, length, span])?;
            while let Some(row) = rows.next()? {
                let (n, severity): (u32, u8) = (row.get(0)?, row.get(1)?);
                if let Some(of) = all
                    .get_mut(n as usize)
                    .and_then(|t| t.counts.get_mut(usize::from(severity)))
                {
                    *of = of.saturating_add(store::counted(row.get(2)?));
                }
            }
            Ok(())
        };
        read().map_err(|e| self.failed(e))?;
        Ok(all)
    }

    /// The names of all who made records.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn sources(&self) -> Result<Vec<String>, RecorderError> {
        let query = "SELECT DISTINCT source FROM tally WHERE span = ? ORDER BY 1";
        let read = || -> rusqlite::Result<_> {
            self.db
                .prepare_cached(query)?
                .query_map([COARSE], |r| r.get(0))?
                .collect()
        };
        read().map_err(|e| self.failed(e))
    }

    /// The first and the last moment of which there is something; `None` when it is empty.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn extent(&self) -> Result<Option<(Timestamp, Timestamp)>, RecorderError> {
        let ends = |r: &rusqlite::Row<'_>| Ok(r.get::<_, Option<i64>>(0)?.zip(r.get::<_, Option<i64>>(1)?));
        let found = self.db.query_row("SELECT min(first), max(last) FROM pack", [], ends);
        Ok(found
            .map_err(|e| self.failed(e))?
            .map(|(first, last)| (Timestamp(first), Timestamp(last))))
    }

    /// Gives every record that matches to `each`, the oldest first, until it says `false`; one pack is in memory at a time. The
    /// query's limit of number does not count; when its time is up, the rest is left out.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn scan(&self, query: &Query, mut each: impl FnMut(Record) -> bool) -> Result<(), RecorderError> {
        let began = Instant::now();
        let need = Need::of(&query.filter.query().expr, &query.schema);
        let mut read = || -> rusqlite::Result<()> {
            let mut packs = self.db.prepare_cached(
            "SELECT bits, id FROM pack LEFT JOIN sieve ON sieve.pack = id WHERE track=? AND last>=? AND first<=? ORDER BY id")?;
            let mut rows = packs.query([RECORDS, query.from.0, query.to.0])?;
            while let Some(row) = rows.next()? {
                let Some(clue) = need.clue(row.get_ref(0)?.as_blob_or_null()?.unwrap_or_default()) else {
                    continue;
                };
                let raw = self.unpacked(row.get(1)?)?;
                let wanted = |r: &Record| (query.from..=query.to).contains(&r.wall()) && query.filter.matches(r);
                if !pack::records_with(&raw, clue).filter(wanted).all(&mut each) || began.elapsed() >= query.within {
                    break;
                }
            }
            Ok(())
        };
        read().map_err(|e| self.failed(e))
    }

    /// What explains a moment: of each source its last `each` records up to `at` and its first within a second after it, the
    /// oldest first. A source that has long been silent is there too, since a cause may be much older than its effect.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn around(&self, at: Timestamp, each: usize) -> Result<Vec<Vec<Record>>, RecorderError> {
        let mut groups = Vec::new();
        for source in self.sources()? {
            let mut query = Query {
                to: at,
                limit: each,
                ..Query::of_source(&source)
            };
            let mut group = self.records(&query)?.records;
            group.sort_by_key(Record::wall);
            group.drain(..group.len().saturating_sub(each));
            (query.from, query.to) = (Timestamp(at.0.saturating_add(1)), at.after(Duration::from_secs(1)));
            self.scan(&query, |record| {
                group.push(record);
                false
            })?;
            groups.extend((!group.is_empty()).then_some(group));
        }
        Ok(groups)
    }

    /// The terminals of which there is something.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn tracks(&self) -> Result<Vec<TrackInfo>, RecorderError> {
        let read = || -> rusqlite::Result<Vec<TrackInfo>> {
            self.db
                .prepare_cached(
                    "SELECT track, coalesce(name, ''), min(first), max(last)
                     FROM pack LEFT JOIN track ON track.id = track WHERE track >= 0 GROUP BY track",
                )?
                .query_map([], |r| {
                    Ok(TrackInfo {
                        track: Track(r.get(0)?),
                        name: r.get(1)?,
                        first: Timestamp(r.get(2)?),
                        last: Timestamp(r.get(3)?),
                    })
                })?
                .collect()
        };
        read().map_err(|e| self.failed(e))
    }

    /// What makes a terminal's screen at a moment; `None` before the recording of it begins.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn moment(&self, track: Track, at: Timestamp) -> Result<Option<Moment>, RecorderError> {
        let read = || -> rusqlite::Result<Option<Moment>> {
            let start: Option<i64> = self
                .db
                .prepare_cached("SELECT id FROM pack WHERE track=? AND first<=? AND whole ORDER BY id DESC LIMIT 1")?
                .query_row(params![track.0, at.0], |r| r.get(0))
                .optional()?;
            let Some(start) = start else { return Ok(None) };
            let mut moment: Option<Moment> = None;
            self.pieces(track, start, at, |when, piece| match (&mut moment, piece) {
                (_, Piece::Picture(picture)) => {
                    moment = Some(Moment {
                        taken: when,
                        picture,
                        after: Vec::new(),
                    });
                }
                (Some(moment), piece) => moment.after.push((when, piece)),
                (None, _) => {}
            })?;
            Ok(moment)
        };
        read().map_err(|e| self.failed(e))
    }

    /// Everything of a terminal from the picture before `from` until `to`, in order.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn tape(
        &self,
        track: Track,
        from: Timestamp,
        to: Timestamp,
        each: impl FnMut(Timestamp, Piece),
    ) -> Result<(), RecorderError> {
        let start = self
            .db
            .prepare_cached("SELECT coalesce(max(id), 0) FROM pack WHERE track=? AND first<=? AND whole")
            .and_then(|mut q| q.query_row(params![track.0, from.0], |r| r.get(0)));
        start
            .and_then(|start| self.pieces(track, start, to, each))
            .map_err(|e| self.failed(e))
    }

    /// From when on a tape has about `bytes` of output; `None` when all of it has less. Output is taken to shrink to an eighth.
    pub(crate) fn recent(&self, track: Track, bytes: usize) -> Result<Option<Timestamp>, RecorderError> {
        let query =
            "SELECT first FROM (SELECT first, sum(size) OVER (ORDER BY id DESC) AS newer FROM pack WHERE track=?)
                     WHERE newer > ? LIMIT 1";
        let found = self
            .db
            .query_row(query, [track.0, store::signed(bytes as u64 / 8)], |r| {
                r.get(0).map(Timestamp)
            });
        found.optional().map_err(|e| self.failed(e))
    }

    fn pieces(
        &self,
        track: Track,
        start: i64,
        to: Timestamp,
        mut each: impl FnMut(Timestamp, Piece),
    ) -> rusqlite::Result<()> {
        let mut packs = self
            .db
            .prepare_cached("SELECT first, data FROM pack WHERE track=? AND id>=? AND first<=? ORDER BY id")?;
        let mut rows = packs.query(params![track.0, start, to.0])?;
        while let Some(row) = rows.next()? {
            let raw = pack::unsqueeze(row.get_ref(1)?.as_blob()?);
            for (when, piece) in pieces(Timestamp(row.get(0)?), &raw) {
                if when > to {
                    return Ok(());
                }
                each(when, piece);
            }
        }
        Ok(())
    }

    /// What a bundle says about itself, by name.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn about(&self) -> Result<Vec<(String, String)>, RecorderError> {
        let read = || -> rusqlite::Result<Vec<(String, String)>> {
            self.db
                .prepare_cached("SELECT name, value FROM about ORDER BY name")?
                .query_map([], |r| Ok((r.get(0)?, r.get(1)?)))?
                .collect()
        };
        read().map_err(|e| self.failed(e))
    }

    /// A file that a bundle carries.
    ///
    /// # Errors
    /// When the bundle cannot be read.
    pub fn file(&self, name: &str) -> Result<Option<Vec<u8>>, RecorderError> {
        let read = || {
            self.db
                .prepare_cached("SELECT data FROM file WHERE name=?")?
                .query_row([name], |r| r.get(0))
                .optional()
        };
        read().map_err(|e| self.failed(e))
    }
}
