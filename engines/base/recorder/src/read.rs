//! Reads a live or finished recording: records by filter and time, their histogram, and terminal screens at any time.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use qd_core::{Filter, Record, Schema, Timestamp};
use rusqlite::{Connection, OpenFlags, OptionalExtension as _};

use crate::matcher::Matcher;
use crate::store::{self, COARSE_INTERVAL, FINE_INTERVAL, RECORDS};
use crate::tape::{ScreenReplay, TapeEntry, entries};
use crate::trigram_index::Requirement;
use crate::{RecorderError, SearchOrder, Track, salvage};

/// An open recording. Use one per thread.
#[derive(Debug)]
pub struct Reader {
    db: Connection,
    pub(crate) path: PathBuf,
    /// Descriptions of the damaged parts found so far.
    pub(crate) damage: RefCell<BTreeSet<String>>,
    pub(crate) is_salvaged: Cell<bool>,
}

/// A query for records.
#[derive(Debug, Clone)]
pub struct Query {
    /// The filter. Its `since:` and `until:` apply in addition to `from` and `to`.
    pub filter: Filter,
    /// The schema that the filter was compiled against.
    pub schema: Schema,
    /// The inclusive start time.
    pub from: Timestamp,
    /// The inclusive end time.
    pub to: Timestamp,
    /// The number of matches after which a page ends. The newest come first.
    pub limit: usize,
    /// Only packs with a lower ID are read. Set it to [`Page::next`] of the previous page.
    pub before: Option<i64>,
    /// The time budget. At least one pack is always read.
    pub within: Duration,
}

impl Default for Query {
    /// The newest 1,000 records, with a time budget of 100 ms.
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
    /// Returns the time range that both the query and its filter allow.
    pub(crate) fn times(&self) -> RangeInclusive<Timestamp> {
        let (since, until) = self.filter.window();
        since.map_or(self.from, |since| since.max(self.from))..=until.map_or(self.to, |until| until.min(self.to))
    }

    /// Returns the filter term that matches one source.
    #[must_use]
    pub fn source_term(source: &str) -> String {
        if source.chars().all(|c| c.is_alphanumeric() || c == '-') {
            return format!("source:{source}");
        }
        format!("source:\"{}\"", source.replace('\\', "\\\\").replace('"', "\\\""))
    }

    /// Creates a query for the records of one source.
    #[must_use]
    pub fn for_source(source: &str) -> Self {
        let filter = Filter::new(
            &Self::source_term(source),
            &Schema::records(),
            &qd_core::TimeContext::utc(Timestamp(0)),
        );
        Self {
            filter: filter.unwrap_or_default(),
            ..Self::default()
        }
    }
}

/// A page of query results.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Page {
    /// The matches, oldest first. There may be more than the limit, since packs are read whole.
    pub records: Vec<Record>,
    /// The cursor for the next, older page. `None` at the start of the recording.
    pub next: Option<i64>,
}

/// The record counts of one time interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HistogramBucket {
    /// The start of the interval.
    pub at: Timestamp,
    /// Counts by severity, from trace to fatal.
    pub counts: [u64; 6],
}

/// A terminal that was recorded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrackInfo {
    /// The tape's ID.
    pub track: Track,
    /// The terminal's name, possibly empty.
    pub name: String,
    /// The earliest timestamp retained.
    pub first: Timestamp,
    /// The latest timestamp.
    pub last: Timestamp,
}

impl Reader {
    /// Opens a recording or a bundle. Fails if the file is missing, unreadable or in an unsupported format.
    pub fn open(path: &Path) -> Result<Self, RecorderError> {
        let failed = |source| RecorderError::Database {
            path: path.to_owned(),
            source,
        };
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let db = Connection::open_with_flags(path, flags).map_err(failed)?;
        db.busy_timeout(Duration::from_secs(2)).map_err(failed)?;
        // A bundle is untrusted, and a view could run forever.
        db.set_db_config(rusqlite::config::DbConfig::SQLITE_DBCONFIG_ENABLE_VIEW, false)
            .map_err(failed)?;
        let is_malformed = store::has_check_tables(&db).is_err_and(|e| store::is_damage(&e));
        if is_malformed {
            // This makes SQLite accept a file that is shorter than its header states. The connection stays read-only.
            db.execute_batch("PRAGMA writable_schema=ON").map_err(failed)?;
        }
        db.pragma_update(None, "cache_size", -1024).map_err(failed)?;
        let number = |name| {
            db.pragma_query_value(None, name, |r| r.get::<_, i64>(0))
                .map_err(failed)
        };
        if number("application_id")? != store::APPLICATION_ID {
            return Err(RecorderError::Foreign(path.to_owned()));
        }
        store::prepare(&db, path)?;
        if !store::has_check_tables(&db).map_err(failed)? {
            db.execute_batch(&salvage::temporary(store::CHECK_TABLES))
                .map_err(failed)?;
        }
        // While a write-ahead log has pages, the file itself may be in the middle of growing.
        let [len, log_len, _] = store::files(path).map(|file| file.metadata().map_or(0, |meta| meta.len()));
        let is_cut = log_len == 0 && !len.is_multiple_of(store::counted(number("page_size")?));
        let reader = Self {
            db,
            path: path.to_owned(),
            damage: RefCell::default(),
            is_salvaged: Cell::new(false),
        };
        if is_cut || is_malformed {
            let other_cause = if is_cut { "" } else { " or has an invalid schema" };
            reader.note_damage(format!("file is truncated at {len} bytes{other_cause}"));
            reader.salvage().map_err(failed)?;
        }
        Ok(reader)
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

    /// Returns a page of the newest matching records. [`crate::Search`] also reports the progress.
    pub fn records(&self, query: &Query) -> Result<Page, RecorderError> {
        let (page, _) = self.recovering(|| self.page(query, SearchOrder::NewestFirst, query.before))?;
        Ok(page)
    }

    /// Returns record counts for `stretches` buckets of `length`, starting at `from`. Counts are stored per second, and
    /// per minute for buckets of a minute or more. Each stored count goes to the bucket in which it starts.
    pub fn tally(
        &self,
        from: Timestamp,
        length: Duration,
        stretches: u32,
    ) -> Result<Vec<HistogramBucket>, RecorderError> {
        let at = |n: u32| from.after(length.saturating_mul(n));
        let mut all: Vec<HistogramBucket> = (0..stretches)
            .map(|n| HistogramBucket {
                at: at(n),
                counts: [0; 6],
            })
            .collect();
        let length = i64::try_from(length.as_nanos()).unwrap_or(i64::MAX).max(1);
        let span = if length >= COARSE_INTERVAL {
            COARSE_INTERVAL
        } else {
            FINE_INTERVAL
        };
        let read = || -> rusqlite::Result<()> {
            all.iter_mut().for_each(|tally| tally.counts = [0; 6]);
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
        self.recovering(read)?;
        Ok(all)
    }

    /// Returns the names of all record sources.
    pub fn sources(&self) -> Result<Vec<String>, RecorderError> {
        let query = "SELECT DISTINCT source FROM tally WHERE span = ? ORDER BY 1";
        let read = || -> rusqlite::Result<_> {
            self.db
                .prepare_cached(query)?
                .query_map([COARSE_INTERVAL], |r| r.get(0))?
                .collect()
        };
        self.recovering(read)
    }

    /// Returns the earliest and latest timestamps, or `None` if the recording is empty.
    pub fn extent(&self) -> Result<Option<(Timestamp, Timestamp)>, RecorderError> {
        let ends = |r: &rusqlite::Row<'_>| Ok(r.get::<_, Option<i64>>(0)?.zip(r.get::<_, Option<i64>>(1)?));
        let found = self.recovering(|| self.db.query_row("SELECT min(first), max(last) FROM pack", [], ends))?;
        Ok(found.map(|(first, last)| (Timestamp(first), Timestamp(last))))
    }

    /// Calls `each` with every matching record, oldest first, until it returns false or the time budget runs out.
    /// Ignores the query's `limit`, and holds one pack in memory at a time.
    pub fn scan(&self, query: &Query, mut each: impl FnMut(Record) -> bool) -> Result<(), RecorderError> {
        let began = Instant::now();
        let need = Requirement::from_expr(&query.filter.query().expr, &query.schema);
        let matcher = Matcher::new(query);
        self.each_pack(RECORDS, 0, query.from, query.to, |id| {
            let Some(clue) = self.with_index(id, |index| need.clue(index))?.unwrap_or(Some("")) else {
                return Ok(true);
            };
            let matching = matcher.find(&self.unpack(id)?.0.raw, clue);
            Ok(matching.into_iter().all(&mut each) && began.elapsed() < query.within)
        })
    }

    /// Visits the IDs, from `next` on, of a track's packs that overlap a time range, until `visit` returns false.
    pub(crate) fn each_pack(
        &self,
        track: i64,
        mut next: i64,
        from: Timestamp,
        to: Timestamp,
        mut visit: impl FnMut(i64) -> rusqlite::Result<bool>,
    ) -> Result<(), RecorderError> {
        self.recovering(|| {
            let mut packs = self
                .db
                .prepare_cached("SELECT id FROM pack WHERE track=? AND id>=? AND last>=? AND first<=? ORDER BY id")?;
            let mut rows = packs.query([track, next, from.0, to.0])?;
            while let Some(row) = rows.next()? {
                let id: i64 = row.get(0)?;
                if !visit(id)? {
                    break;
                }
                next = id.saturating_add(1);
            }
            Ok(())
        })
    }

    /// Returns the context of `at` for each source: its last `each` records up to `at` and its first within the next
    /// second, oldest first. Long-idle sources are included, since a cause may be much older than its effect.
    pub fn around(&self, at: Timestamp, each: usize) -> Result<Vec<Vec<Record>>, RecorderError> {
        let mut groups = Vec::new();
        for source in self.sources()? {
            let mut query = Query {
                to: at,
                limit: each,
                ..Query::for_source(&source)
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

    /// Lists the recorded terminals.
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
        self.recovering(read)
    }

    /// Returns the data to rebuild a terminal's screen at `at`, or `None` if its tape starts later.
    pub fn moment(&self, track: Track, at: Timestamp) -> Result<Option<ScreenReplay>, RecorderError> {
        let Some(start) = self.keyframe_before(track, at)? else {
            return Ok(None);
        };
        let mut moment: Option<ScreenReplay> = None;
        let is_complete = self.entries(track, start, at, |when, entry| match (&mut moment, entry) {
            (_, TapeEntry::Picture(picture)) => {
                moment = Some(ScreenReplay {
                    taken: when,
                    picture,
                    after: Vec::new(),
                })
            }
            (Some(moment), entry) => moment.after.push((when, entry)),
            (None, _) => {}
        })?;
        if !is_complete {
            self.check_damage()?;
        }
        Ok(moment)
    }

    /// Returns the ID of the last pack that starts with a keyframe at or before `at`.
    fn keyframe_before(&self, track: Track, at: Timestamp) -> Result<Option<i64>, RecorderError> {
        self.recovering(|| {
            self.db
                .prepare_cached("SELECT id FROM pack WHERE track=? AND first<=? AND whole ORDER BY id DESC LIMIT 1")?
                .query_row([track.0, at.0], |r| r.get(0))
                .optional()
        })
    }

    /// Visits a tape's entries in order, from the last keyframe before `from` until `to`.
    pub fn tape(
        &self,
        track: Track,
        from: Timestamp,
        to: Timestamp,
        each: impl FnMut(Timestamp, TapeEntry),
    ) -> Result<(), RecorderError> {
        self.entries(track, self.keyframe_before(track, from)?.unwrap_or(0), to, each)
            .map(drop)
    }

    /// Returns the time since which a tape has about `bytes` of output, or `None` if it has less in total. Assumes 8:1
    /// compression.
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

    /// Returns whether all packs up to `to` were readable.
    fn entries(
        &self,
        track: Track,
        start: i64,
        to: Timestamp,
        mut each: impl FnMut(Timestamp, TapeEntry),
    ) -> Result<bool, RecorderError> {
        let mut all_complete = true;
        self.each_pack(track.0, start, Timestamp(i64::MIN), to, |id| {
            let (tape, is_complete) = self.unpack(id)?;
            for (when, entry) in entries(tape.first, &tape.raw) {
                if when > to {
                    return Ok(false);
                }
                each(when, entry);
            }
            all_complete &= is_complete;
            Ok(true)
        })?;
        Ok(all_complete)
    }

    /// Returns a bundle's metadata as name-value pairs.
    pub fn about(&self) -> Result<Vec<(String, String)>, RecorderError> {
        let read = || -> rusqlite::Result<Vec<(String, String)>> {
            self.db
                .prepare_cached("SELECT name, value FROM about ORDER BY name")?
                .query_map([], |r| Ok((r.get(0)?, r.get(1)?)))?
                .collect()
        };
        self.recovering(read)
    }

    /// Returns a file attached to a bundle.
    pub fn file(&self, name: &str) -> Result<Option<Vec<u8>>, RecorderError> {
        let read = || {
            self.db
                .prepare_cached("SELECT data FROM file WHERE name=?")?
                .query_row([name], |r| r.get(0))
                .optional()
        };
        self.recovering(read)
    }
}
