//! Keeps a recording within its size limit.
//!
//! Space is taken from the source or screen that uses the most, so that a flood replaces only its own past. The shares
//! are estimated from a sample of the packs, which needs no state in the file.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use qd_core::{Instant, Mono, Record, Severity, SourceId, Timestamp, Value};
use rusqlite::{OptionalExtension as _, params};

use crate::{
    Limits, Track,
    pack::{decode, encoded},
    record_view::RecordView,
    store::{COARSE_INTERVAL, Changes, FINE_INTERVAL, RECORDS, StoredPack, counted, signed},
    tape::Tape,
    trigram_index::Index,
};

/// Number of evenly spaced positions in the file at which the owners are determined.
const SAMPLES: u64 = 64;
/// An owner with less than this share of the file, or of a pack, is not singled out.
const MIN_SHARE: f64 = 0.125;
/// Limits for joining the remaining records of neighbouring packs, which saves an index each. The time limit bounds how
/// long a record outlives the age limit.
const MAX_JOINED_BYTES: usize = 128 << 10;
const MAX_JOINED_TIME: Duration = Duration::from_secs(600);
/// A full recording keeps one coarse count for this many bytes of its limit. A count takes about a tenth of that.
const LIMIT_BYTES_PER_COUNT: u64 = 512;
/// The `event` of the record that stands for the removed ones.
const EVICTED: &str = "evicted";

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    Source(SourceId),
    /// A tape or a stream.
    Track(i64),
}

/// The progress of [`Retention::make_room`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Eviction {
    Done,
    /// The next pack is still being written. Merge the small packs of records, and call it again.
    NeedsMerge,
}

/// The owner that loses data next, with its packs in order.
#[derive(Default)]
pub(crate) struct Retention {
    plan: Option<(Owner, VecDeque<i64>)>,
}

pub(crate) fn forget_counts(changes: &Changes<'_>, interval: i64, before: i64) -> rusqlite::Result<()> {
    let mut forget = changes
        .db
        .prepare_cached("DELETE FROM tally WHERE span = ?1 AND at < ?2 - ?1")?;
    forget.execute([interval, before]).map(drop)
}

/// Drops the oldest coarse counts, which with a long age limit would otherwise displace all packs.
fn trim_coarse_counts(changes: &Changes<'_>, limits: Limits) -> rusqlite::Result<()> {
    let mut trim = changes.db.prepare_cached(
        "DELETE FROM tally WHERE span=?1 AND at <= (SELECT at FROM tally WHERE span=?1 ORDER BY at DESC LIMIT 1 OFFSET ?2)",
    )?;
    trim.execute([COARSE_INTERVAL, signed(limits.bytes / LIMIT_BYTES_PER_COUNT)])
        .map(drop)
}

/// Drops the names of the tapes that have ended and have no packs left.
pub(crate) fn forget_names(changes: &Changes<'_>, is_open: impl Fn(Track) -> bool) -> rusqlite::Result<()> {
    let mut query = changes.db.prepare_cached(
        "SELECT id FROM track WHERE id >= 0 AND NOT EXISTS (SELECT 1 FROM pack WHERE pack.track = track.id)",
    )?;
    let unused: Vec<i64> = query.query_map([], |r| r.get(0))?.collect::<Result<_, _>>()?;
    for id in unused.into_iter().filter(|id| !is_open(Track(*id))) {
        changes
            .db
            .prepare_cached("DELETE FROM track WHERE id=?")?
            .execute([id])?;
    }
    Ok(())
}

impl Retention {
    /// Removes data until the size limit is met. `first_open` is the first pack of records that awaits a merge.
    pub(crate) fn make_room(
        &mut self,
        changes: &mut Changes<'_>,
        limits: Limits,
        now: Timestamp,
        first_open: Option<i64>,
    ) -> rusqlite::Result<Eviction> {
        while changes.is_over(limits)? {
            if self.plan.as_ref().is_none_or(|(_, packs)| packs.is_empty()) {
                trim_coarse_counts(changes, limits)?;
                self.plan = plan(changes)?;
            }
            let Some((owner, packs)) = &mut self.plan else { break };
            match (&*owner, packs.pop_front()) {
                (Owner::Source(_), Some(id)) if first_open.is_some_and(|open| id >= open) => {
                    self.plan = None;
                    return Ok(Eviction::NeedsMerge);
                }
                (Owner::Source(source), Some(id)) => remove_source(changes, id, source)?,
                (Owner::Track(_), Some(id)) => drop_pack(changes, id, now)?,
                (_, None) => break,
            }
        }
        Ok(Eviction::Done)
    }
}

/// Drops a whole pack. Fine counts go with a pack of records, which is the oldest of its kind.
fn drop_pack(changes: &mut Changes<'_>, id: i64, now: Timestamp) -> rusqlite::Result<()> {
    let last: Option<i64> = (changes
        .db
        .prepare_cached("SELECT last FROM pack WHERE id=? AND track=?")?)
    .query_row([id, RECORDS], |r| r.get(0))
    .optional()?;
    if let Some(last) = last {
        forget_counts(changes, FINE_INTERVAL, last.min(now.0))?;
    }
    changes.drop(id)
}

/// Chooses the next packs, about one in [`SAMPLES`]: the first ones of the largest owner, or else the oldest of all.
fn plan(changes: &Changes<'_>) -> rusqlite::Result<Option<(Owner, VecDeque<i64>)>> {
    let packs: Vec<(i64, i64, u64)> = (changes
        .db
        .prepare_cached("SELECT id, track, size FROM pack ORDER BY id")?)
    .query_map([], |r| {
        Ok((r.get(0)?, r.get(1)?, counted(r.get(2)?).min(u32::MAX.into())))
    })?
    .collect::<Result<_, _>>()?;
    let step = packs
        .iter()
        .map(|(_, _, size)| size)
        .sum::<u64>()
        .div_ceil(SAMPLES)
        .max(1);
    // Each owner's number of samples, and the positions of the packs that end with its first sample.
    let mut owners: BTreeMap<Owner, (f64, Option<std::ops::Range<usize>>)> = BTreeMap::new();
    let (mut offset, mut start, mut first_sample) = (0, 0, None);
    for (position, &(id, track, size)) in packs.iter().enumerate() {
        let samples = (offset + size) / step - offset / step;
        offset += size;
        if samples == 0 {
            continue;
        }
        first_sample.get_or_insert(position);
        let shares = if track == RECORDS {
            let tape = intact_records(changes, id)?.unwrap_or_default();
            Vec::from_iter(
                shares(&tape)
                    .into_iter()
                    .map(|(source, share)| (Owner::Source(source), share)),
            )
        } else {
            vec![(Owner::Track(track), 1.0)]
        };
        for (owner, share) in shares {
            let (total, range) = owners.entry(owner).or_default();
            *total += share * samples as f64;
            if share >= MIN_SHARE {
                range.get_or_insert(start..position + 1);
            }
        }
        start = position + 1;
    }
    let largest = owners.into_iter().max_by(|(_, (a, _)), (_, (b, _))| a.total_cmp(b));
    let (owner, range, track) = match largest.filter(|(_, (total, _))| *total >= MIN_SHARE * SAMPLES as f64) {
        Some((Owner::Track(track), (_, Some(range)))) => (Owner::Track(track), 0..range.end, Some(track)),
        Some((source, (_, Some(range)))) => (source, range, Some(RECORDS)),
        _ => (
            Owner::Track(RECORDS),
            0..first_sample.map_or(packs.len(), |position| position + 1),
            None,
        ),
    };
    let chosen = packs[range]
        .iter()
        .filter(|(_, own, _)| track.is_none_or(|track| track == *own));
    Ok((!packs.is_empty()).then(|| (owner, chosen.map(|(id, _, _)| *id).collect())))
}

/// Reads a pack of records, unless it is gone or damaged. Rewriting a damaged one would give it a valid checksum.
fn intact_records(changes: &Changes<'_>, id: i64) -> rusqlite::Result<Option<Tape>> {
    let Some(pack) = StoredPack::read(changes.db, id)? else {
        return Ok(None);
    };
    Ok(Some(pack.unpack()).filter(|tape| pack.is_intact != Some(false) && pack.is_complete(tape)))
}

/// Returns each source's part of a pack's bytes, from 0 to 1. Notices of removed records belong to no source.
fn shares(tape: &Tape) -> BTreeMap<SourceId, f64> {
    let (mut view, mut bytes) = (RecordView::default(), BTreeMap::<&[u8], usize>::new());
    for record in encoded(&tape.raw, "") {
        let Some(view) = view.parse(record) else { break };
        let is_notice = view.raw_field(EVICTED).is_some() && decode(record).as_ref().and_then(evicted_count).is_some();
        if !is_notice {
            *bytes.entry(view.source_bytes()).or_default() += record.len();
        }
    }
    let share = |(source, bytes): (&[u8], usize)| {
        (
            SourceId::new(String::from_utf8_lossy(source)),
            bytes as f64 / tape.raw.len() as f64,
        )
    };
    bytes.into_iter().map(share).collect()
}

/// Returns the number of removed records, if this record is a notice of them.
fn evicted_count(record: &Record) -> Option<u64> {
    match (record.get("event")?.as_ref().text() == EVICTED, record.get(EVICTED)?) {
        (true, Value::Uint(count)) => Some(*count),
        _ => None,
    }
}

/// Removes a source's records from a pack in which it has a notable share, and leaves a notice in their place.
fn remove_source(changes: &mut Changes<'_>, id: i64, source: &SourceId) -> rusqlite::Result<()> {
    let has_share = |tape: &Tape| shares(tape).get(source).is_some_and(|share| *share >= MIN_SHARE);
    let Some(tape) = intact_records(changes, id)?.filter(has_share) else {
        return Ok(());
    };
    let (mut view, mut kept, mut count) = (RecordView::default(), Vec::new(), 0_u64);
    let (mut first, mut last) = (tape.last, tape.first);
    for bytes in encoded(&tape.raw, "") {
        match view
            .parse(bytes)
            .filter(|view| view.source_bytes() == source.as_str().as_bytes())
        {
            Some(view) => {
                let earlier = view.raw_field(EVICTED).and_then(|_| evicted_count(&decode(bytes)?));
                count = count.saturating_add(earlier.unwrap_or(1));
                (first, last) = (first.min(view.wall()), last.max(view.wall()));
            }
            None => kept.extend(decode(bytes)),
        }
    }
    (changes
        .db
        .prepare_cached("DELETE FROM tally WHERE span=?1 AND at >= ?2 - ?1 AND at <= ?3 - ?1 AND source=?4")?)
    .execute(params![FINE_INTERVAL, first.0, last.0, source.as_str()])?;

    let previous: Option<i64> = (changes
        .db
        .prepare_cached("SELECT max(id) FROM pack WHERE track=? AND id<?")?)
    .query_row([RECORDS, id], |r| r.get(0))?;
    let is_joinable =
        |older: &Tape| older.raw.len() < MAX_JOINED_BYTES && tape.last <= older.first.after(MAX_JOINED_TIME);
    let mut target = id;
    if let Some(previous) = previous
        && let Some(older) = intact_records(changes, previous)?.filter(is_joinable)
    {
        let mut joined = Vec::from_iter(crate::pack::records(&older.raw));
        for notice in joined.extract_if(.., |record| {
            record.source() == source && evicted_count(record).is_some()
        }) {
            count = count.saturating_add(evicted_count(&notice).unwrap_or(0));
            first = first.min(notice.wall());
        }
        kept.splice(0..0, joined);
        changes.drop(id)?;
        target = previous;
    }
    let notice = Record::build(
        source,
        Instant {
            wall: first,
            mono: Mono(0),
        },
        Severity::Warn,
    )
    .field("event", EVICTED)
    .field(EVICTED, count)
    .body(format!(
        "{count} records until {last} were removed: the recording was full, and this source used the most"
    ));
    kept.insert(kept.partition_point(|record| record.wall() < first), notice.finish());

    let (mut rest, mut index) = (Tape::default(), Index::default());
    for record in &kept {
        if rest.record(record) {
            index.add(record);
        }
    }
    changes.replace(target, &StoredPack::new(RECORDS, &rest), index.encode().as_deref())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Recorder, Settings, store::Store};

    #[test]
    fn the_name_of_an_ended_tape_expires_with_its_packs() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("r.db");
        for (id, hour) in [(1, 1), (2, 20), (3, 30)] {
            let recorder = Recorder::open(&path, Settings::default()).unwrap();
            recorder.name(Track(id), "shell");
            recorder.name(Track(id + 10), "not yet drawn");
            recorder.keyframe(Track(id), Timestamp(hour * 60 * COARSE_INTERVAL), b"text");
            recorder.close();
        }
        let db = rusqlite::Connection::open(&path).unwrap();
        let ids: String = db
            .query_row("SELECT group_concat(id) FROM track", [], |r| r.get(0))
            .unwrap();
        assert_eq!(ids, "2,3,13");
    }

    #[test]
    fn counts_alone_do_not_fill_a_recording() {
        let dir = tempfile::tempdir().unwrap();
        let limits = Limits {
            bytes: 512 << 10,
            ..Limits::default()
        };
        let kept = Store::open(&dir.path().join("r.db")).unwrap().transaction(|changes| {
            for minute in 0..10_000 {
                changes.count(Timestamp(minute * COARSE_INTERVAL), "logs/application", 0, 1)?;
            }
            forget_counts(changes, FINE_INTERVAL, i64::MAX)?;
            assert!(changes.is_over(limits)?);
            Retention::default().make_room(changes, limits, Timestamp(0), None)?;
            assert!(!changes.is_over(limits)?);
            changes.db.query_row("SELECT count(*), max(at) FROM tally", [], |r| {
                Ok((r.get(0)?, r.get(1)?))
            })
        });
        let kept: (i64, i64) = kept.unwrap();
        assert_eq!(kept, (1024, 9_999 * COARSE_INTERVAL));
    }
}
