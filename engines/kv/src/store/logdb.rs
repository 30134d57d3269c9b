//! `raft.db`: the Raft logs and hard states of all regions.
//!
//! A commit is one append to the newest [`Segment`] and one sync. Segments are folded into the database later, oldest
//! first, when most of their entries are purged and need not be rewritten. The database alone may therefore have gaps,
//! which purges in newer segments cover. Opening folds all segments.
//!
//! All regions' entries share one table, in write order. The index by region is kept in memory.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;

use qd_kv_model::{HardState, LogEntry, LogWrite, RegionId, RegionLog};
use rusqlite::{Connection, params};

use crate::store::file::{StoreFile, sync_dir};
use crate::store::pragma::{self, Sync};
use crate::store::segment::{Commit, Segment, Summary};
use crate::store::watermark::Watermark;
use crate::store::{DurableIndexes, StoreDir, StoreError};

/// A segment is closed at this size.
const SEGMENT_BYTES: u64 = 8 << 20;
/// Above this count the oldest segment is folded, however little of it is purged. Spare files fit in the same limit.
const MAX_SEGMENTS: usize = 32;

/// The logs of all regions, written by a single thread.
#[derive(Debug)]
pub struct LogDb {
    db: Connection,
    path: PathBuf,
    durable: DurableIndexes,
    /// Each log's purged index and last index.
    ends: BTreeMap<RegionId, (u64, u64)>,
    /// The index and row ID of each entry, in order.
    rows: BTreeMap<RegionId, VecDeque<(u64, i64)>>,
    /// Advances with every entry and every commit. An entry's sequence number is its row ID.
    sequence: i64,
    /// The sequence number up to which segments are folded into the database.
    folded: i64,
    dir: PathBuf,
    /// The oldest first.
    segments: VecDeque<Segment>,
    /// Files of folded segments, for reuse.
    spares: Vec<StoreFile>,
    watermark: Watermark,
    failed: bool,
}

/// The size of a log commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CommitStats {
    /// The number of entries.
    pub entries: u64,
    /// Their total payload in bytes.
    pub bytes: u64,
}

// SQLite's integers are signed. Region and peer IDs may wrap to negative values, but indexes and terms never do.
fn int(n: u64) -> i64 {
    n as i64
}

fn checksum(region: RegionId, e: &LogEntry) -> u32 {
    let mut sum = crc32c::crc32c(&region.to_le_bytes());
    for n in [e.index, e.term, u64::from(e.kind)] {
        sum = crc32c::crc32c_append(sum, &n.to_le_bytes());
    }
    sum = crc32c::crc32c_append(sum, &e.context);
    crc32c::crc32c_append(sum, &e.data)
}

/// Migrates format 1 entries, which were keyed by region and index.
fn upgrade(db: &Connection) -> rusqlite::Result<()> {
    if db.prepare("SELECT 1 FROM sqlite_schema WHERE name='log'")?.exists([])? {
        db.execute_batch(
            "BEGIN; INSERT INTO entry SELECT *, NULL FROM log ORDER BY region, idx; DROP TABLE log; COMMIT",
        )?;
    }
    Ok(())
}

fn delete_rows(db: &Connection, rows: impl IntoIterator<Item = (u64, i64)>) -> rusqlite::Result<()> {
    let mut delete = db.prepare_cached("DELETE FROM entry WHERE id=?1")?;
    rows.into_iter().try_for_each(|(_, id)| delete.execute([id]).map(drop))
}

/// Returns the purged index that these commits leave for each region they purge or reset.
fn purged_by(commits: &[Commit]) -> BTreeMap<RegionId, u64> {
    let purged = |write: &LogWrite| match *write {
        LogWrite::Reset(region, index, _) | LogWrite::Purge(region, index, _) => Some((region, index)),
        // The region may be recreated.
        LogWrite::Forget(region) => Some((region, 0)),
        LogWrite::Append(..) | LogWrite::State(..) => None,
    };
    commits
        .iter()
        .flat_map(|commit| &commit.writes)
        .filter_map(purged)
        .collect()
}

impl CommitStats {
    fn of(writes: &[LogWrite]) -> Self {
        let mut written = Self::default();
        for write in writes {
            if let LogWrite::Append(_, entries) = write {
                written.entries += entries.len() as u64;
                written.bytes += entries.iter().map(|e| e.data.len() as u64).sum::<u64>();
            }
        }
        written
    }

    /// Returns how far the commit advances the sequence number.
    fn steps(self) -> i64 {
        int(self.entries) + 1
    }
}

impl Drop for LogDb {
    fn drop(&mut self) {
        if !self.failed {
            pragma::close_cleanly(&self.db);
        }
    }
}

impl LogDb {
    /// Opens or creates the database and loads all logs.
    /// Fails if it cannot be opened, belongs to another node, or is damaged.
    pub fn open(dir: &StoreDir, durable: DurableIndexes) -> Result<(Self, Vec<RegionLog>), StoreError> {
        let path = dir.file("raft.db");
        let db = pragma::open_writer(&path, Sync::Commit, 2048)?;
        dir.claim(&db, &path, "raft")?;
        db.execute_batch(
            "CREATE TABLE IF NOT EXISTS entry (region INTEGER NOT NULL, idx INTEGER NOT NULL, term INTEGER NOT NULL,
                 type INTEGER NOT NULL, sum INTEGER NOT NULL, context BLOB NOT NULL, data BLOB NOT NULL,
                 id INTEGER PRIMARY KEY);
             CREATE TABLE IF NOT EXISTS sequence (only INTEGER PRIMARY KEY, last INTEGER NOT NULL);
             CREATE TABLE IF NOT EXISTS hard (region INTEGER PRIMARY KEY, term INTEGER NOT NULL, vote INTEGER NOT NULL,
                 commit_index INTEGER NOT NULL);
             CREATE TABLE IF NOT EXISTS purged (region INTEGER PRIMARY KEY, idx INTEGER NOT NULL, term INTEGER NOT NULL);",
        )
        .map_err(StoreError::sql("set up", &path))?;
        upgrade(&db).map_err(StoreError::sql("upgrade", &path))?;
        pragma::check(&db, &path)?;
        let last = "SELECT max(ifnull((SELECT max(id) FROM entry), 0), ifnull((SELECT last FROM sequence), 0))";
        let sequence = db
            .query_row(last, [], |r| r.get(0))
            .map_err(StoreError::sql("read the log", &path))?;
        let watermark = Watermark::open(dir)?;
        let mut this = Self {
            db,
            path,
            durable,
            ends: BTreeMap::new(),
            rows: BTreeMap::new(),
            sequence,
            folded: sequence,
            dir: dir.path().to_owned(),
            segments: VecDeque::new(),
            spares: Vec::new(),
            watermark,
            failed: false,
        };
        this.guarded(Self::recover)?;
        let logs = this.load()?;
        for l in &logs {
            this.ends
                .insert(l.region, (l.purged, l.purged + l.entries.len() as u64));
        }
        Ok((this, logs))
    }

    /// Folds all existing segments in one transaction. After a kill or a failed sync they may exist only in the page
    /// cache, so they cannot be appended to.
    fn recover(&mut self) -> Result<(), StoreError> {
        Segment::remove_spares(&self.dir)?;
        let segments = Segment::all(&self.dir)?;
        let (mut commits, mut source) = (Vec::new(), self.path.as_path());
        for segment in &segments {
            for commit in segment
                .read()?
                .0
                .into_iter()
                .filter(|commit| commit.after >= self.folded)
            {
                if commit.after != self.sequence {
                    let what = format!(
                        "the file ends at write {}, but the next segment starts at {}",
                        self.sequence, commit.after
                    );
                    return Err(StoreError::damaged(source, what));
                }
                self.sequence += CommitStats::of(&commit.writes).steps();
                commits.push(commit);
            }
            source = segment.path();
        }
        let acknowledged = self.watermark.get();
        if self.sequence < acknowledged {
            let what = format!(
                "the file ends at write {}, but {acknowledged} were acknowledged",
                self.sequence
            );
            return Err(StoreError::damaged(source, what));
        }
        self.find_rows().map_err(StoreError::sql("read the log", &self.path))?;
        let purged = purged_by(&commits);
        self.fold(&commits, |region| purged.get(&region).copied().unwrap_or(0))?;
        sync_dir(&self.dir)?;
        segments.into_iter().try_for_each(Segment::remove)
    }

    fn find_rows(&mut self) -> rusqlite::Result<()> {
        let mut query = self.db.prepare("SELECT region, idx, id FROM entry ORDER BY id")?;
        for row in query.query_map([], |row| <(i64, i64, i64)>::try_from(row))? {
            let (region, index, id) = row?;
            self.rows
                .entry(region as u64)
                .or_default()
                .push_back((index as u64, id));
        }
        Ok(())
    }

    /// Runs a write unless an earlier one failed.
    fn guarded(&mut self, write: impl FnOnce(&mut Self) -> Result<(), StoreError>) -> Result<(), StoreError> {
        if self.failed {
            return Err(StoreError::Stopped {
                path: self.path.clone(),
            });
        }
        write(self).inspect_err(|_| self.failed = true)
    }

    fn load(&self) -> Result<Vec<RegionLog>, StoreError> {
        let err = || StoreError::sql("read the log", &self.path);
        let mut logs: BTreeMap<RegionId, RegionLog> = BTreeMap::new();
        let of = |region: i64, logs: &mut BTreeMap<RegionId, RegionLog>| -> RegionId {
            let region = region as u64;
            logs.entry(region).or_default().region = region;
            region
        };
        let mut q = self
            .db
            .prepare("SELECT region, term, vote, commit_index FROM hard")
            .map_err(err())?;
        let mut rows = q.query([]).map_err(err())?;
        while let Some(r) = rows.next().map_err(err())? {
            let get = |i| r.get::<_, i64>(i).map(|n| n as u64);
            let hard = HardState {
                term: get(1).map_err(err())?,
                vote: get(2).map_err(err())?,
                commit: get(3).map_err(err())?,
            };
            let region = of(r.get(0).map_err(err())?, &mut logs);
            logs.entry(region).or_default().hard = hard;
        }
        let mut q = self.db.prepare("SELECT region, idx, term FROM purged").map_err(err())?;
        let mut rows = q.query([]).map_err(err())?;
        while let Some(r) = rows.next().map_err(err())? {
            let region = of(r.get(0).map_err(err())?, &mut logs);
            let log = logs.entry(region).or_default();
            log.purged = r.get::<_, i64>(1).map_err(err())? as u64;
            log.purged_term = r.get::<_, i64>(2).map_err(err())? as u64;
        }
        let mut q = self
            .db
            .prepare("SELECT region, idx, term, type, sum, context, data FROM entry ORDER BY id")
            .map_err(err())?;
        let mut rows = q.query([]).map_err(err())?;
        while let Some(r) = rows.next().map_err(err())? {
            let region = of(r.get(0).map_err(err())?, &mut logs);
            let entry = LogEntry {
                index: r.get::<_, i64>(1).map_err(err())? as u64,
                term: r.get::<_, i64>(2).map_err(err())? as u64,
                kind: r.get(3).map_err(err())?,
                context: r.get(5).map_err(err())?,
                data: r.get(6).map_err(err())?,
            };
            let log = logs.entry(region).or_default();
            let due = log.purged + log.entries.len() as u64 + 1;
            if entry.index != due {
                return Err(self.damaged(format!(
                    "region {region} has entry {} where {due} is expected",
                    entry.index
                )));
            }
            if checksum(region, &entry) != r.get::<_, u32>(4).map_err(err())? {
                return Err(self.damaged(format!(
                    "entry {} of region {region} has an invalid checksum",
                    entry.index
                )));
            }
            log.entries.push(entry);
        }
        Ok(logs.into_values().collect())
    }

    fn damaged(&self, what: String) -> StoreError {
        StoreError::damaged(&self.path, what)
    }

    /// Commits a batch atomically. It is durable when this returns.
    ///
    /// # Errors
    /// Fails on a write error, which disables further writes. Also fails, without writing, if a purge goes too far or
    /// entries leave a gap.
    pub fn commit(&mut self, writes: &[LogWrite]) -> Result<CommitStats, StoreError> {
        let (ends, written) = (self.ends_after(writes)?, CommitStats::of(writes));
        self.guarded(|this| this.append(writes, written.steps()))?;
        self.ends = ends;
        self.sequence += written.steps();
        self.watermark.set(self.sequence);
        Ok(written)
    }

    /// Returns the sequence number on disk. It grows with every commit, also across restarts.
    pub const fn sequence(&self) -> u64 {
        self.sequence as u64
    }

    fn append(&mut self, writes: &[LogWrite], steps: i64) -> Result<(), StoreError> {
        let open = self.segments.pop_back_if(|newest| newest.len() < SEGMENT_BYTES);
        let mut newest = open.map_or_else(|| Segment::create(&self.dir, self.sequence, self.spares.pop()), Ok)?;
        newest.append(self.sequence..self.sequence + steps, writes)?;
        self.segments.push_back(newest);
        Ok(())
    }

    /// Validates a batch and returns the logs' bounds after it.
    fn ends_after(&self, writes: &[LogWrite]) -> Result<BTreeMap<RegionId, (u64, u64)>, StoreError> {
        let mut ends = self.ends.clone();
        for w in writes {
            match w {
                LogWrite::Append(region, entries) => {
                    let end = ends.entry(*region).or_default();
                    for (i, e) in entries.iter().enumerate() {
                        let fits = if i == 0 {
                            e.index > end.0 && e.index <= end.1 + 1
                        } else {
                            e.index == end.1 + 1
                        };
                        if !fits {
                            return Err(StoreError::Gap {
                                region: *region,
                                index: e.index,
                                last: end.1,
                            });
                        }
                        end.1 = e.index;
                    }
                }
                LogWrite::State(..) => {}
                LogWrite::Reset(region, index, _) => {
                    ends.insert(*region, (*index, *index));
                }
                LogWrite::Purge(region, index, _) => {
                    let durable = self.durable.index(*region);
                    if *index > durable {
                        return Err(StoreError::PurgeTooFar {
                            region: *region,
                            wanted: *index,
                            durable,
                        });
                    }
                    let end = ends.entry(*region).or_default();
                    *end = (end.0.max(*index), end.1.max(*index));
                }
                LogWrite::Forget(region) => {
                    ends.remove(region);
                }
            }
        }
        Ok(ends)
    }

    /// Writes commits to the database durably, skipping entries up to each region's `purged` index.
    fn fold(&mut self, commits: &[Commit], purged: impl Fn(RegionId) -> u64) -> Result<(), StoreError> {
        let mut write = || {
            let tx = self.db.transaction()?;
            for commit in commits {
                replay(&tx, &mut self.rows, &mut self.folded, &commit.writes, &purged)?;
            }
            tx.execute("INSERT OR REPLACE INTO sequence VALUES (1,?1)", [self.folded])?;
            tx.commit()
        };
        write().map_err(StoreError::sql("write the log", &self.path))?;
        pragma::checkpoint(&self.db, &self.path).map(drop)
    }

    /// Folds the oldest full segments that have only purged entries, in one transaction and without reading them.
    fn fold_purged(&mut self) -> Result<(), StoreError> {
        let full = self
            .segments
            .iter()
            .take_while(|segment| segment.len() >= SEGMENT_BYTES);
        let summaries: Vec<Summary> = full
            .map_while(|segment| segment.summary(|region| purged_in(&self.ends, region)))
            .collect();
        let Some(last) = summaries.last() else { return Ok(()) };
        let mut write = || {
            let tx = self.db.transaction()?;
            // No entry is inserted, so the order of the deletions does not matter.
            for summary in &summaries {
                for (region, first) in &summary.replaced {
                    if let Some(rows) = self.rows.get_mut(region) {
                        delete_rows(&tx, rows.drain(rows.partition_point(|(index, _)| index < first)..))?;
                    }
                }
                replay(&tx, &mut self.rows, &mut 0, &summary.writes, |_| u64::MAX)?;
            }
            tx.execute("INSERT OR REPLACE INTO sequence VALUES (1,?1)", [last.end])?;
            tx.commit()
        };
        write().map_err(StoreError::sql("write the log", &self.path))?;
        self.folded = last.end;
        pragma::checkpoint(&self.db, &self.path)?;
        let folded: Vec<Segment> = self.segments.drain(..summaries.len()).collect();
        folded.into_iter().try_for_each(|segment| self.retire(segment))
    }

    /// Keeps a folded segment's file for reuse if it has the usual size, or removes it.
    fn retire(&mut self, segment: Segment) -> Result<(), StoreError> {
        let has_usual_size = (SEGMENT_BYTES..2 * SEGMENT_BYTES).contains(&segment.len());
        if has_usual_size && self.segments.len() + self.spares.len() < MAX_SEGMENTS {
            self.spares.push(segment.into_spare()?);
            return Ok(());
        }
        segment.remove()
    }

    fn fold_oldest(&mut self) -> Result<(), StoreError> {
        let Some(segment) = self.segments.pop_front() else {
            return Ok(());
        };
        let (commits, unread) = segment.read()?;
        if unread > 0 {
            let what = format!(
                "the commit at byte {} has an invalid checksum",
                segment.len() - unread as u64
            );
            return Err(StoreError::damaged(segment.path(), what));
        }
        let ends = self.ends.clone();
        self.fold(&commits, |region| purged_in(&ends, region))?;
        self.retire(segment)
    }

    /// Folds the oldest segment if it is due, which takes milliseconds. Call it periodically to bound the files' size.
    /// Fails on an I/O error, which disables further writes.
    pub fn compact(&mut self) -> Result<(), StoreError> {
        self.guarded(Self::fold_purged)?;
        let spent = |oldest: &Segment| {
            oldest.len() >= SEGMENT_BYTES
                && oldest.live_bytes(|region| purged_in(&self.ends, region)) <= oldest.len() / 8
        };
        if self.segments.front().is_some_and(spent) {
            self.checkpoint()?;
        }
        while self.segments.len() > MAX_SEGMENTS {
            self.checkpoint()?;
        }
        Ok(())
    }

    /// Returns the space of purged entries to the file system. Fails like [`LogDb::compact`].
    pub fn reclaim(&mut self) -> Result<(), StoreError> {
        // Even a small segment may hold the purge of entries that are in the database.
        let stored = self.segments.iter().map(Segment::len).sum::<u64>()
            + std::fs::metadata(&self.path).map_or(0, |file| file.len());
        while stored > pragma::MIN_RECLAIMED && !self.segments.is_empty() {
            self.checkpoint()?;
        }
        self.guarded(|this| this.spares.drain(..).try_for_each(StoreFile::remove))?;
        self.guarded(|this| pragma::reclaim(&this.db, &this.path))
    }

    /// Folds the oldest segment into the database, due or not. Fails like [`LogDb::compact`].
    pub fn checkpoint(&mut self) -> Result<(), StoreError> {
        self.guarded(Self::fold_oldest)
    }
}

/// Returns a region's purged index, or `u64::MAX` if its log was dropped.
fn purged_in(ends: &BTreeMap<RegionId, (u64, u64)>, region: RegionId) -> u64 {
    ends.get(&region).map_or(u64::MAX, |(purged, _)| *purged)
}

/// Applies one commit's writes to the database.
fn replay(
    tx: &Connection,
    all: &mut BTreeMap<RegionId, VecDeque<(u64, i64)>>,
    sequence: &mut i64,
    writes: &[LogWrite],
    purged: impl Fn(RegionId) -> u64,
) -> rusqlite::Result<()> {
    for w in writes {
        match w {
            LogWrite::Append(region, entries) => {
                let Some(first) = entries.first() else { continue };
                let rows = all.entry(*region).or_default();
                delete_rows(tx, rows.drain(rows.partition_point(|(i, _)| *i < first.index)..))?;
                let mut put = tx.prepare_cached("INSERT INTO entry VALUES (?1,?2,?3,?4,?5,?6,?7,?8)")?;
                for e in entries {
                    *sequence += 1;
                    if e.index <= purged(*region) {
                        continue;
                    }
                    let sum = checksum(*region, e);
                    put.execute(params![
                        int(*region),
                        int(e.index),
                        int(e.term),
                        e.kind,
                        sum,
                        e.context,
                        e.data,
                        *sequence
                    ])?;
                    rows.push_back((e.index, *sequence));
                }
            }
            LogWrite::State(region, h) => {
                tx.prepare_cached("INSERT OR REPLACE INTO hard VALUES (?1,?2,?3,?4)")?
                    .execute([int(*region), int(h.term), int(h.vote), int(h.commit)])?;
            }
            LogWrite::Reset(region, index, term) => {
                delete_rows(tx, all.remove(region).unwrap_or_default())?;
                tx.prepare_cached("INSERT OR REPLACE INTO purged VALUES (?1,?2,?3)")?
                    .execute([int(*region), int(*index), int(*term)])?;
            }
            LogWrite::Purge(region, index, term) => {
                let rows = all.entry(*region).or_default();
                delete_rows(tx, rows.drain(..rows.partition_point(|(i, _)| i <= index)))?;
                tx.prepare_cached("INSERT OR REPLACE INTO purged VALUES (?1,?2,?3)")?
                    .execute([int(*region), int(*index), int(*term)])?;
            }
            LogWrite::Forget(region) => {
                for table in ["hard", "purged"] {
                    tx.prepare_cached(&format!("DELETE FROM {table} WHERE region=?1"))?
                        .execute([int(*region)])?;
                }
                delete_rows(tx, all.remove(region).unwrap_or_default())?;
            }
        }
    }
    *sequence += 1;
    Ok(())
}
