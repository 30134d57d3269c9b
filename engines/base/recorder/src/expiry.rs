//! Keeps a recording within its age limit, whatever the wall clock does.
//!
//! Packs are stored in the order of their IDs. From time to time the writer marks the next ID with the observed time of
//! the recording's [`ClockHistory`], so a pack's age does not depend on the timestamps in it.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use qd_core::Timestamp;
use qd_os::clock::{ClockHistory, ClockReading};
use rusqlite::{OptionalExtension as _, params};

use crate::{
    retention::forget_counts,
    store::{COARSE_INTERVAL, Changes, FINE_INTERVAL, counted, signed},
};

/// Tables that only the writer uses. Older builds ignore them.
///
/// The packs from `pack` up to the next mark were stored before the observed time `until`, in milliseconds.
const TABLES: &str = "
    CREATE TABLE IF NOT EXISTS clock(id INTEGER PRIMARY KEY, history TEXT NOT NULL);
    CREATE TABLE IF NOT EXISTS mark(pack INTEGER PRIMARY KEY, until INTEGER NOT NULL);
";
/// A mark covers the age limit divided by this, which is how much longer than the limit a pack may stay.
const MARKS_PER_LIMIT: u32 = 1024;

pub(crate) fn timestamp(time: SystemTime) -> Timestamp {
    Timestamp(0).after(time.duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// The ID and time range of a pack, with its mark. Packs that an older build stored have none.
struct MarkedPack {
    id: i64,
    first: Timestamp,
    last: Timestamp,
    stored_before: Option<Duration>,
}

/// The clock of an open recording.
pub(crate) struct Expiry {
    history: ClockHistory,
    wall: Timestamp,
    /// The observed time at which the current mark ends.
    marked_until: Duration,
}

impl Expiry {
    /// Continues a recording's history. `opened` must precede the data that is about to be stored.
    pub(crate) fn load(changes: &Changes<'_>, opened: ClockReading) -> rusqlite::Result<Self> {
        changes.db.execute_batch(TABLES)?;
        let stored: Option<String> = (changes.db)
            .query_row("SELECT history FROM clock", [], |row| row.get(0))
            .optional()?;
        let history = stored.as_deref().and_then(ClockHistory::decode);
        if history.is_none() {
            // They would refer to another history.
            changes.db.execute("DELETE FROM mark", [])?;
        }
        let mut history = history.unwrap_or_default();
        history.observe(opened);
        Ok(Self {
            history,
            wall: timestamp(opened.wall),
            marked_until: Duration::ZERO,
        })
    }

    /// Notes the time of a commit. Call it before the commit stores a pack.
    pub(crate) fn advance(
        &mut self,
        changes: &Changes<'_>,
        now: ClockReading,
        limit: Duration,
    ) -> rusqlite::Result<()> {
        self.wall = timestamp(now.wall);
        let has_stepped = self.history.observe(now);
        if !has_stepped && self.history.elapsed() < self.marked_until {
            return Ok(());
        }
        self.marked_until = self.history.elapsed().saturating_add(limit / MARKS_PER_LIMIT);
        let until = signed(u64::try_from(self.marked_until.as_millis()).unwrap_or(u64::MAX));
        let db = changes.db;
        db.execute("REPLACE INTO clock VALUES(0, ?)", [self.history.encode()])?;
        db.execute(
            "DELETE FROM mark WHERE pack < (SELECT max(pack) FROM mark WHERE pack <= (SELECT min(id) FROM pack))",
            [],
        )?;
        db.execute(
            "REPLACE INTO mark VALUES(1 + ifnull((SELECT seq FROM sqlite_sequence WHERE name = 'pack'), 0), ?)",
            [until],
        )?;
        Ok(())
    }

    /// Drops the packs and counts that are older than `limit`. `newest` is the latest timestamp in the commit.
    pub(crate) fn expire(&self, changes: &mut Changes<'_>, limit: Duration, newest: Timestamp) -> rusqlite::Result<()> {
        while let Some(pack) = oldest_pack(changes)?.filter(|pack| self.is_expired(pack, limit, newest)) {
            changes.drop(pack.id)?;
            if pack.last > self.wall {
                forget_future_counts(changes, &pack, self.wall)?;
            }
        }
        let Some(cutoff) = self.history.cutoff(limit) else {
            return Ok(());
        };
        let too_old = timestamp(cutoff).min(newest.before(limit)).0;
        // Coarse counts outlive records that were dropped for space, so the histogram covers the whole retention period.
        forget_counts(changes, FINE_INTERVAL, too_old)?;
        forget_counts(changes, COARSE_INTERVAL, too_old)?;
        let mut forget = changes.db.prepare_cached("DELETE FROM redaction WHERE at < ?")?;
        forget.execute([too_old]).map(drop)
    }

    fn is_expired(&self, pack: &MarkedPack, limit: Duration, newest: Timestamp) -> bool {
        let stored_for = (self.history.elapsed()).saturating_sub(pack.stored_before.unwrap_or_default());
        // A pack gains newer records when it is joined with the next one, and an older build adds packs without marks.
        let looks_recent = (self.wall.before(limit)..=self.wall).contains(&pack.last);
        // A time that the clock never showed was supplied by the data's source, so no step is the reason for its age.
        let is_backdated = || {
            let last = UNIX_EPOCH + pack.last.since(Timestamp(0));
            pack.stored_before.is_some() && self.history.age(last).is_none()
        };
        (stored_for > limit && !looks_recent) || (pack.last < newest.before(limit) && is_backdated())
    }
}

fn oldest_pack(changes: &Changes<'_>) -> rusqlite::Result<Option<MarkedPack>> {
    let mut query = changes.db.prepare_cached(
        "SELECT id, first, last, (SELECT until FROM mark WHERE mark.pack <= id ORDER BY mark.pack DESC LIMIT 1)
         FROM pack ORDER BY id LIMIT 1",
    )?;
    let read = |row: &rusqlite::Row<'_>| {
        let until: Option<i64> = row.get(3)?;
        Ok(MarkedPack {
            id: row.get(0)?,
            first: Timestamp(row.get(1)?),
            last: Timestamp(row.get(2)?),
            stored_before: until.map(|millis| Duration::from_millis(counted(millis))),
        })
    };
    query.query_row([], read).optional()
}

/// Drops the counts of a pack from before the clock was set back, which would stay until it has caught up.
fn forget_future_counts(changes: &Changes<'_>, pack: &MarkedPack, now: Timestamp) -> rusqlite::Result<()> {
    let mut forget = (changes.db).prepare_cached("DELETE FROM tally WHERE span = ? AND at > ? AND at <= ?")?;
    for interval in [FINE_INTERVAL, COARSE_INTERVAL] {
        let after = pack.first.0.saturating_sub(interval).max(now.0);
        forget.execute(params![interval, after, pack.last.0])?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use qd_core::{Instant, Mono, Record, Severity, SourceId};

    use super::*;
    use crate::{
        Query, Reader, Settings, Track,
        batch::{Batch, TapeBatch, Writer},
        tape::Tape,
    };

    const HOUR: Duration = Duration::from_secs(3600);
    const DAY: Duration = Duration::from_secs(86_400);

    /// A recording with the default limit of a day, on clocks that the test moves.
    struct Fixture {
        _dir: tempfile::TempDir,
        path: PathBuf,
        now: ClockReading,
        writer: Option<Writer>,
    }

    impl Fixture {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            Self {
                path: dir.path().join("r.db"),
                _dir: dir,
                now: ClockReading::new(1, HOUR, UNIX_EPOCH + 20_000 * DAY),
                writer: None,
            }
        }

        fn wait(&mut self, time: Duration) {
            self.now.uptime += time;
            self.now.wall += time;
        }

        /// Stores a record, a keyframe and a stream's entry. Returns all records, after checking the other two.
        fn write(&mut self, text: &str) -> Vec<String> {
            let wall = timestamp(self.now.wall);
            let record = Record::build(&SourceId::new(text), Instant { wall, mono: Mono(0) }, Severity::Info);
            let mut tape = Tape::default();
            tape.keyframe(wall, text.as_bytes());
            let screen = TapeBatch {
                tape: tape.clone(),
                ..TapeBatch::default()
            };
            let batch = Batch {
                records: vec![record.body(text).finish()],
                tapes: vec![(Track(text.as_bytes()[0].into()), screen)],
                streams: vec![("host", tape)],
                closing: false,
            };
            let open = || Writer::new(&self.path, Settings::default(), self.now);
            self.writer.get_or_insert_with(open).write(batch, self.now).unwrap();

            let reader = Reader::open(&self.path).unwrap();
            let records = reader.records(&Query::default()).unwrap().records;
            let texts = Vec::from_iter(records.iter().map(|record| record.body().to_owned()));
            assert_eq!(reader.tracks().unwrap().len(), texts.len());
            assert_eq!(reader.stream_segments("host").unwrap().len(), texts.len());
            assert_eq!(reader.sources().unwrap(), texts, "the histogram differs");
            texts
        }
    }

    #[test]
    fn data_expires_at_its_true_age_after_any_step() {
        let start = Fixture::new().now.wall + HOUR;
        for target in [
            start,
            start + 10 * DAY,
            start + 9000 * DAY,
            start - 10 * DAY,
            start - 9000 * DAY,
        ] {
            for is_restarted in [false, true] {
                let mut fixture = Fixture::new();
                fixture.write("a");
                fixture.wait(HOUR);
                fixture.now.wall = target;
                fixture.writer.take_if(|_| is_restarted);
                assert_eq!(fixture.write("b"), ["a", "b"]);
                fixture.wait(22 * HOUR + HOUR / 2);
                assert_eq!(fixture.write("c"), ["a", "b", "c"]);
                fixture.wait(2 * HOUR);
                assert_eq!(fixture.write("d"), ["c", "d"]);
            }
        }
    }

    #[test]
    fn a_boot_with_the_clock_ahead_deletes_nothing_and_ages_continue() {
        let mut fixture = Fixture::new();
        fixture.write("a");
        fixture.wait(20 * HOUR);
        fixture.write("b");
        fixture.writer = None;
        fixture.now = ClockReading::new(2, HOUR, fixture.now.wall + 400 * DAY + HOUR);
        assert_eq!(fixture.write("c"), ["a", "b", "c"]);
        fixture.now.wall -= 400 * DAY;
        fixture.wait(4 * HOUR);
        assert_eq!(fixture.write("d"), ["b", "c", "d"]);
        fixture.wait(21 * HOUR);
        assert_eq!(fixture.write("e"), ["d", "e"]);
    }

    #[test]
    fn an_older_build_s_recording_ages_from_when_it_is_continued() {
        let mut fixture = Fixture::new();
        fixture.write("a");
        fixture.writer = None;
        let db = rusqlite::Connection::open(&fixture.path).unwrap();
        db.execute_batch("DROP TABLE clock; DROP TABLE mark").unwrap();
        fixture.now.wall += 400 * DAY;
        assert_eq!(fixture.write("b"), ["a", "b"]);
        fixture.wait(25 * HOUR);
        assert_eq!(fixture.write("c"), ["c"]);
    }
}
