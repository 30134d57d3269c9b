//! The memtable: writes that are applied but not yet in the database.
//!
//! Keys arrive in random order, so writing each entry to the database would cost a page per entry. They are buffered
//! here in key order and flushed every few seconds. The log keeps them until they are durable, and a killed node
//! replays them.
//!
//! There are at most two layers: the active one and one being flushed. A layer keeps every version of a key with its
//! batch number, so a [`View`] is a consistent snapshot of the layers over the database.

mod scan;

use std::cell::OnceCell;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;
use qd_kv_model::{Cf, Direction, Modify, Pair, Range, RawValue, ReadError, RegionId, RegionState, Snapshot};

use crate::DiskError;
use crate::multi_raft::Target;
use crate::store::{KvDb, Readers, StoreError};
use scan::{cursor, cursors, layer_cursors, merge};

/// A key and its batch number, sorted newest first.
type Version = (Vec<u8>, Reverse<u64>);
/// Keys with their values, or `None` for deletions.
type Rows = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// Converts a value for a scan's result.
type CopyValue = fn(&[u8]) -> Vec<u8>;

/// Counters that increase when a node applies writes that need maintenance later, once those are visible.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct WriteCounts {
    /// Raw values with a TTL.
    pub(crate) expiring: u64,
    /// Versions of transactional keys.
    pub(crate) versions: u64,
}

#[derive(Debug, Default)]
struct Layer {
    cfs: [BTreeMap<Version, Option<Vec<u8>>>; 4],
    /// Each region's states with their batch numbers, oldest first.
    regions: BTreeMap<RegionId, Vec<(u64, RegionState)>>,
    bytes: usize,
}

impl Layer {
    fn get(&self, cf: Cf, key: &[u8], at: u64) -> Option<Option<Vec<u8>>> {
        let all = &self.cfs[cf as usize];
        if all.is_empty() {
            return None;
        }
        let (found, value) = all.range((key.to_vec(), Reverse(at))..).next()?;
        (found.0 == key).then(|| value.clone())
    }

    /// Returns up to `n` keys of a range as of batch `at`, in the given order.
    fn scan_at(&self, cf: Cf, range: Range<'_>, n: usize, direction: Direction, at: u64, copy: CopyValue) -> Rows {
        let all = &self.cfs[cf as usize];
        let mut out: Rows = Vec::new();
        if all.is_empty() || range.is_empty() {
            return out;
        }
        let from = (range.start.to_vec(), Reverse(u64::MAX));
        match direction {
            Direction::Forward => {
                for ((k, Reverse(batch)), v) in all.range(from..) {
                    let new = out.last().is_none_or(|(last, _)| last != k);
                    if !range.contains(k) || (new && out.len() == n) {
                        break;
                    }
                    // The first version at or before `at` is the visible one.
                    if *batch <= at && new {
                        out.push((k.clone(), v.as_deref().map(copy)));
                    }
                }
            }
            Direction::Backward => {
                let rows = if range.end.is_empty() {
                    all.range(from..)
                } else {
                    all.range(from..(range.end.to_vec(), Reverse(u64::MAX)))
                };
                for ((k, Reverse(batch)), v) in rows.rev() {
                    if *batch > at {
                        continue;
                    }
                    // Versions arrive oldest first, so each replaces the previous one.
                    let again = out.last().is_some_and(|(last, _)| last == k);
                    if again {
                        out.pop();
                    } else if out.len() == n {
                        break;
                    }
                    out.push((k.clone(), v.as_deref().map(copy)));
                }
            }
        }
        out
    }
}

type Shared = Arc<RwLock<Layer>>;

#[derive(Debug, Default)]
struct Layers {
    /// The latest visible batch.
    batch: u64,
    written: Shared,
    flushing: Option<Shared>,
    /// The number of flushes that have started to commit.
    commits: u64,
    counts: WriteCounts,
}

/// Unflushed writes. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Memtable(Arc<RwLock<Layers>>);

/// The layers as of one batch, newest layer first.
#[derive(Debug, Clone)]
struct Overlay {
    batch: u64,
    layers: Vec<Shared>,
    commits: u64,
}

impl Overlay {
    fn get(&self, cf: Cf, key: &[u8]) -> Option<Option<Vec<u8>>> {
        self.layers.iter().find_map(|l| l.read().get(cf, key, self.batch))
    }

    fn region(&self, id: RegionId) -> Option<RegionState> {
        self.layers.iter().find_map(|l| {
            let layer = l.read();
            let mut states = layer.regions.get(&id)?.iter();
            states
                .rfind(|(batch, _)| *batch <= self.batch)
                .map(|(_, state)| state.clone())
        })
    }
}

impl Memtable {
    fn overlay(&self) -> Overlay {
        let heads = self.0.read();
        let mut layers = vec![Arc::clone(&heads.written)];
        layers.extend(heads.flushing.clone());
        Overlay {
            batch: heads.batch,
            layers,
            commits: heads.commits,
        }
    }

    /// Returns the approximate size of the active layer in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.0.read().written.read().bytes
    }

    /// Records that a snapshot, which may contain any kind of write, was committed to the database.
    pub(crate) fn count_snapshot(&self) {
        let counts = &mut self.0.write().counts;
        counts.expiring += 1;
        counts.versions += 1;
    }

    /// Writes everything applied so far to the database, durably. Concurrent writes wait for the next flush.
    /// Fails on a write error. The node must stop.
    pub(crate) fn flush(&self, kv: &mut KvDb) -> Result<(), StoreError> {
        let flushing = {
            let mut heads = self.0.write();
            // No layer is left from an earlier flush, because a failed flush stops the node.
            let flushing = std::mem::take(&mut heads.written);
            heads.flushing = Some(Arc::clone(&flushing));
            flushing
        };
        let layer = flushing.read();
        let empty = layer.regions.is_empty() && layer.cfs.iter().all(BTreeMap::is_empty);
        if !empty {
            let mut batch = kv.begin()?;
            for cf in Cf::ALL {
                let mut last: Option<&Vec<u8>> = None;
                for ((k, _), v) in &layer.cfs[cf as usize] {
                    if last == Some(k) {
                        continue;
                    }
                    last = Some(k);
                    match v {
                        Some(v) => batch.put(cf, k, v)?,
                        None => batch.delete(cf, k)?,
                    }
                }
            }
            for (_, state) in layer.regions.values().filter_map(|states| states.last()) {
                batch.put_region(state)?;
            }
            // From here on, a new reader may see this layer in the database.
            self.0.write().commits += 1;
            batch.commit()?;
        }
        self.0.write().flushing = None;
        drop(layer);
        // A reader of an older snapshot can briefly block the checkpoint.
        for _ in 0..1000 {
            if kv.checkpoint()?.complete() {
                break;
            }
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
        Ok(())
    }
}

/// A source of snapshots of the data. Clones share the connections.
#[derive(Debug, Clone)]
pub struct Views {
    memtable: Memtable,
    readers: Readers,
}

impl Views {
    pub(crate) const fn new(memtable: Memtable, readers: Readers) -> Self {
        Self { memtable, readers }
    }

    pub(crate) fn write_counts(&self) -> WriteCounts {
        self.memtable.0.read().counts
    }

    /// Returns a snapshot of the current data. Blocks while all connections are in use.
    pub fn view(&self) -> Result<View, StoreError> {
        loop {
            let overlay = self.memtable.overlay();
            let old = self.readers.view()?;
            // Retry if a flush committed in between, because the database could then be newer than the layers.
            if self.memtable.0.read().commits == overlay.commits {
                return Ok(View { overlay, old });
            }
        }
    }
}

/// A consistent snapshot of the data. Holding it for long blocks checkpoints.
#[derive(Debug)]
pub struct View {
    overlay: Overlay,
    old: crate::store::View,
}

impl View {
    /// Returns a region's state in this snapshot.
    pub fn region(&self, id: RegionId) -> Result<Option<RegionState>, StoreError> {
        match self.overlay.region(id) {
            Some(state) => Ok(Some(state)),
            None => self.old.region(id),
        }
    }

    /// Returns up to `limit` keys of a range in order, each with the length of its value. Reads no large values.
    pub(crate) fn scan_lengths(
        &self,
        cf: Cf,
        range: Range<'_>,
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, u64)>, ReadError> {
        // Cursors carry byte strings, so the lengths are encoded on the way.
        let encode: CopyValue = |value| (value.len() as u64).to_le_bytes().to_vec();
        let mut all = layer_cursors(&self.overlay, cf, range, limit, Direction::Forward, encode);
        all.push(cursor(range, limit, Direction::Forward, |range, n| {
            let rows = self.old.scan_lengths(cf, range, n)?.into_iter();
            Ok(rows.map(|(key, len)| (key, Some(len.to_le_bytes().to_vec()))).collect())
        }));
        let rows = merge(all, limit, Direction::Forward)?.into_iter();
        Ok(rows
            .map(|(key, len)| (key, len.try_into().map_or(0, u64::from_le_bytes)))
            .collect())
    }
}

impl Snapshot for View {
    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Vec<u8>>, ReadError> {
        match self.overlay.get(cf, key) {
            Some(value) => Ok(value),
            None => self.old.get(cf, key),
        }
    }

    fn scan(&self, cf: Cf, range: Range<'_>, limit: usize, direction: Direction) -> Result<Vec<Pair>, ReadError> {
        merge(
            cursors(&self.overlay, &self.old, cf, range, limit, direction),
            limit,
            direction,
        )
    }
}

/// An atomic batch of writes that reads its own writes.
#[derive(Debug)]
pub(crate) struct Batch {
    views: Views,
    overlay: Overlay,
    /// Opened lazily, because most batches read nothing from the database.
    view: OnceCell<View>,
    cfs: [BTreeMap<Vec<u8>, Option<Vec<u8>>>; 4],
    regions: BTreeMap<RegionId, RegionState>,
}

impl Batch {
    /// Starts a batch. Only one may exist at a time.
    pub(crate) fn new(views: &Views) -> Self {
        Self {
            views: views.clone(),
            overlay: views.memtable.overlay(),
            view: OnceCell::new(),
            cfs: Default::default(),
            regions: BTreeMap::new(),
        }
    }

    fn view(&self) -> Result<&View, StoreError> {
        if self.view.get().is_none() {
            let _ = self.view.set(self.views.view()?);
        }
        self.view
            .get()
            .ok_or_else(|| StoreError::Stopped { path: "kv.db".into() })
    }

    /// Makes the writes visible.
    pub(crate) fn commit(self) {
        // Hold the lock throughout, so that a flush never takes a layer with half a batch.
        let mut heads = self.views.memtable.0.write();
        let batch = heads.batch + 1;
        let puts = |cf: Cf| self.cfs[cf as usize].values().flatten();
        heads.counts.expiring += u64::from(puts(Cf::Raw).any(|value| RawValue::expiry_of(value) != Some(0)));
        heads.counts.versions += u64::from(puts(Cf::Write).next().is_some());
        {
            let mut layer = heads.written.write();
            for (cf, all) in self.cfs.into_iter().enumerate() {
                for (k, v) in all {
                    layer.bytes += k.len() + v.as_ref().map_or(0, Vec::len) + 64;
                    layer.cfs[cf].insert((k, Reverse(batch)), v);
                }
            }
            for (id, state) in self.regions {
                layer.bytes += 64;
                layer.regions.entry(id).or_default().push((batch, state));
            }
        }
        heads.batch = batch;
    }
}

impl Snapshot for Batch {
    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Vec<u8>>, ReadError> {
        match self.cfs[cf as usize].get(key) {
            Some(value) => Ok(value.clone()),
            None => self.view()?.get(cf, key),
        }
    }

    fn scan(&self, cf: Cf, range: Range<'_>, limit: usize, direction: Direction) -> Result<Vec<Pair>, ReadError> {
        let view = self.view()?;
        let mut all = cursors(&view.overlay, &view.old, cf, range, limit, direction);
        let own = &self.cfs[cf as usize];
        let read = move |r: Range<'_>, n: usize| {
            let rows = own.range(r.start.to_vec()..).take_while(|(k, _)| r.contains(k));
            let copy = |(k, v): (&Vec<u8>, &Option<Vec<u8>>)| (k.clone(), v.clone());
            Ok(match direction {
                Direction::Forward => rows.take(n).map(copy).collect(),
                Direction::Backward => {
                    let mut rows: Rows = rows.map(copy).collect();
                    rows.reverse();
                    rows.truncate(n);
                    rows
                }
            })
        };
        if !own.is_empty() {
            all.insert(0, cursor(range, limit, direction, read));
        }
        merge(all, limit, direction)
    }
}

impl Target for Batch {
    type Error = DiskError;

    fn modify(&mut self, m: &Modify) -> Result<(), DiskError> {
        self.modify_owned(m.clone())
    }

    fn modify_owned(&mut self, m: Modify) -> Result<(), DiskError> {
        match m {
            Modify::Put(cf, k, v) => {
                self.cfs[cf as usize].insert(k, Some(v));
            }
            Modify::Delete(cf, k) => {
                self.cfs[cf as usize].insert(k, None);
            }
            Modify::DeleteRange(cf, mut from, end) => loop {
                let rows = self.scan(cf, Range::new(&from, &end), 1024, Direction::Forward)?;
                let more = rows.len() == 1024;
                for (k, _) in rows {
                    from.clone_from(&k);
                    self.cfs[cf as usize].insert(k, None);
                }
                if !more {
                    break;
                }
                from.push(0);
            },
        }
        Ok(())
    }

    fn put_region(&mut self, state: &RegionState) -> Result<(), DiskError> {
        self.regions.insert(state.region.id, state.clone());
        Ok(())
    }

    fn region(&self, id: RegionId) -> Result<Option<RegionState>, DiskError> {
        match self.regions.get(&id).cloned().or_else(|| self.overlay.region(id)) {
            Some(state) => Ok(Some(state)),
            None => Ok(self.view()?.region(id)?),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::store::{DurableIndexes, Identity, StoreDir};
    use proptest::prelude::*;
    use qd_kv_model::MemData;

    use super::*;

    fn open(path: &std::path::Path) -> (KvDb, Views) {
        let dir = StoreDir::open(path, Identity { cluster: 1, node: 1 }).unwrap();
        let (kv, _) = KvDb::open(&dir, DurableIndexes::new()).unwrap();
        (kv, Views::new(Memtable::default(), Readers::new(&dir, 4)))
    }

    fn write(views: &Views, all: &[Modify]) {
        let mut b = Batch::new(views);
        for m in all {
            b.modify(m).unwrap();
        }
        b.commit();
    }

    fn same(view: &impl Snapshot, model: &MemData) {
        for direction in [Direction::Forward, Direction::Backward] {
            for (start, end) in [(&b""[..], &b""[..]), (b"b", b"d"), (b"c", b""), (b"", b"c")] {
                for limit in [1, 3, 100] {
                    let range = Range::new(start, end);
                    let found = view.scan(Cf::Raw, range, limit, direction).unwrap();
                    assert_eq!(found, model.scan(Cf::Raw, range, limit, direction).unwrap());
                }
            }
        }
        for k in [&b"a"[..], b"bb", b"c", b"d"] {
            assert_eq!(view.get(Cf::Raw, k).unwrap(), model.get(Cf::Raw, k).unwrap());
        }
    }

    fn op() -> impl Strategy<Value = Modify> {
        let key = || prop::collection::vec(b'a'..b'e', 0..3);
        prop_oneof![
            6 => (key(), any::<u8>()).prop_map(|(k, v)| Modify::Put(Cf::Raw, k, vec![v; 4 * usize::from(v)])),
            3 => key().prop_map(|k| Modify::Delete(Cf::Raw, k)),
            1 => (key(), key()).prop_map(|(a, b)| Modify::DeleteRange(Cf::Raw, a, b)),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 40, ..ProptestConfig::default() })]
        #[test]
        fn views_match_an_in_memory_model(batches in prop::collection::vec(
            (prop::collection::vec(op(), 0..8), 0u8..4), 1..12))
        {
            let tmp = tempfile::tempdir().unwrap();
            let (mut kv, views) = open(tmp.path());
            let mut model = MemData::default();
            let mut before: Option<(View, MemData)> = None;
            for (all, then) in batches {
                write(&views, &all);
                for m in &all {
                    model.modify(m);
                }
                match then {
                    // A view is unaffected by later writes and flushes.
                    0 => before = Some((views.view().unwrap(), model.clone())),
                    1 => {
                        if let Some((view, then)) = before.take() {
                            same(&view, &then);
                        }
                        views.memtable.flush(&mut kv).unwrap();
                    }
                    _ => {}
                }
                same(&views.view().unwrap(), &model);
                let everything = Range::new(b"", b"");
                let pairs = model.scan(Cf::Raw, everything, 5, Direction::Forward).unwrap();
                let lengths: Vec<_> = pairs.into_iter().map(|(k, v)| (k, v.len() as u64)).collect();
                assert_eq!(views.view().unwrap().scan_lengths(Cf::Raw, everything, 5).unwrap(), lengths);
            }
        }
    }

    #[test]
    fn a_view_outlives_a_flush() {
        let tmp = tempfile::tempdir().unwrap();
        let (mut kv, views) = open(tmp.path());
        let put = |v: u8| vec![Modify::Put(Cf::Raw, b"k".to_vec(), vec![v])];
        write(&views, &put(1));
        let view = views.view().unwrap();
        let memtable = views.memtable.clone();
        std::thread::scope(|s| {
            s.spawn(|| memtable.flush(&mut kv).unwrap());
            write(&views, &put(2));
            assert_eq!(view.get(Cf::Raw, b"k").unwrap(), Some(vec![1]));
            assert_eq!(views.view().unwrap().get(Cf::Raw, b"k").unwrap(), Some(vec![2]));
            drop(view);
        });
        assert_eq!(views.view().unwrap().get(Cf::Raw, b"k").unwrap(), Some(vec![2]));
    }
}
