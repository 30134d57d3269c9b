//! Performs a node's work on its databases.

use std::sync::Arc;

use parking_lot::Mutex;
use qd_kv_model::{
    Cf, CodecError, LogWrite, Modify, ReadError, Reader, RegionId, RegionLog, RegionState, Role, Writer,
};

use crate::identity::{self, LogPosition};
use crate::memtable::{Batch, Memtable};
use crate::multi_raft::{ApplyResult, ApplyTask, INIT_INDEX, SnapshotInstall, Target, apply, destroy};
use crate::store::{
    CommitStats, DurableIndexes, Export, Identity, KvDb, LogDb, Readers, StoreDir, StoreError, TransferError, install,
};
use crate::{View, Views};

/// A fatal storage error. The node stops and restarts from disk.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// A database or file operation failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Data cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// An entry or a snapshot chunk is invalid.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// A snapshot cannot be installed.
    #[error(transparent)]
    Transfer(#[from] TransferError),
    /// The log has entries but the data is empty.
    #[error("raft.db has entries and kv.db is empty; run `qd kv remove-node` on the node, then delete its directory")]
    NoData,
    /// The data has regions but the log is empty, so the node has lost its votes and acknowledged entries.
    #[error(
        "the data has {regions} regions and raft.db is empty; run `qd kv remove-node` on the node, then delete its directory"
    )]
    NoLog {
        /// The number of regions.
        regions: usize,
    },
}

/// A node's databases.
#[derive(Debug)]
pub struct Disk {
    log: LogDisk,
    data: DataDisk,
}

/// The log, owned by the Raft thread.
#[derive(Debug)]
pub struct LogDisk {
    log: LogDb,
    position: Arc<LogPosition>,
    // Keeps the directory locked while the log is open.
    _dir: Arc<StoreDir>,
}

/// The data, owned by the apply thread.
#[derive(Debug)]
pub struct DataDisk {
    // Applied writes go to the memtable, and are flushed to the database later.
    memtable: Memtable,
    views: Views,
    flusher: Flusher,
}

/// Flushes the memtable to the database. It can run while entries are being applied.
#[derive(Debug, Clone)]
pub struct Flusher {
    memtable: Memtable,
    kv: Arc<Mutex<KvDb>>,
    durable: DurableIndexes,
    dir: Arc<StoreDir>,
}

impl Flusher {
    /// Returns the size of `kv.db`, which excludes large values.
    pub(crate) fn database_bytes(&self) -> usize {
        std::fs::metadata(self.dir.path().join("kv.db")).map_or(0, |file| file.len() as usize)
    }

    /// Makes everything applied so far durable, and returns each region's durable index.
    /// Fails on a write error. The node must stop.
    pub fn checkpoint(&self) -> Result<Vec<(RegionId, u64)>, DiskError> {
        self.memtable.flush(&mut self.kv.lock())?;
        Ok(self.durable.all())
    }

    /// Returns the space of deleted data to the file system.
    pub(crate) fn reclaim(&self) -> Result<(), DiskError> {
        Ok(self.kv.lock().reclaim()?)
    }
}

/// The state loaded from disk, for [`crate::multi_raft::Node::new`].
#[derive(Debug)]
pub struct RecoveredState {
    /// The regions as applied.
    pub regions: Vec<RegionState>,
    /// The logs.
    pub logs: Vec<RegionLog>,
}

/// The size of a snapshot chunk in bytes.
const CHUNK_BYTES: usize = 256 << 10;

impl Disk {
    /// Opens a node's directory. A new one is initialized with `first`, if given.
    /// Fails if it cannot be opened, belongs to another node, or is damaged.
    pub fn open(
        path: &std::path::Path,
        identity: Identity,
        first: Option<&RegionState>,
        readers: usize,
    ) -> Result<(Self, RecoveredState), DiskError> {
        let dir = StoreDir::open(path, identity)?;
        let durable = DurableIndexes::new();
        let (mut kv, mut regions) = KvDb::open(&dir, durable.clone())?;
        let (mut log, mut logs) = LogDb::open(&dir, durable.clone())?;
        if logs.is_empty() && !regions.is_empty() {
            return Err(DiskError::NoLog { regions: regions.len() });
        }
        if regions.is_empty() && logs.iter().any(|l| !l.entries.is_empty() || l.purged > INIT_INDEX) {
            return Err(DiskError::NoData);
        }
        if let Some(first) = first.filter(|_| regions.is_empty() && logs.is_empty()) {
            // Write the log first: a log without data is an empty node, but data without a log is an error.
            log.commit(&[LogWrite::Reset(first.region.id, first.applied, first.applied_term)])?;
            logs.push(RegionLog {
                region: first.region.id,
                purged: first.applied,
                purged_term: first.applied_term,
                ..RegionLog::default()
            });
        }
        if let Some(first) =
            first.filter(|f| regions.is_empty() && logs.iter().all(|l| l.region == f.region.id && l.entries.is_empty()))
        {
            let mut batch = kv.begin()?;
            batch.put_region(first)?;
            batch.commit()?;
            kv.checkpoint()?;
            regions.push(first.clone());
        }
        // Two extra connections, for applying and for building snapshots.
        let readers = Readers::new(&dir, readers + 2);
        let (dir, memtable) = (Arc::new(dir), Memtable::default());
        let position = Arc::<LogPosition>::default();
        position.set_durable(log.sequence());
        let log = LogDisk {
            log,
            position,
            _dir: Arc::clone(&dir),
        };
        Ok((
            Self {
                log,
                data: DataDisk {
                    views: Views::new(memtable.clone(), readers),
                    flusher: Flusher {
                        memtable: memtable.clone(),
                        kv: Arc::new(Mutex::new(kv)),
                        durable,
                        dir,
                    },
                    memtable,
                },
            },
            RecoveredState { regions, logs },
        ))
    }

    /// Makes a stopped node the only voter of all its regions, after the majority is permanently lost. Its whole log
    /// counts as committed, and entries that only other nodes had are lost. Returns the regions.
    /// Fails like [`Disk::open`].
    pub fn unsafe_recover(path: &std::path::Path, identity: Identity) -> Result<Vec<RegionState>, DiskError> {
        /// Added to the epoch, to overtake whatever the lost replicas had reached.
        const EPOCH_JUMP: u64 = 1 << 20;
        let (mut disk, found) = Self::open(path, identity, None, 1)?;
        let mut ids: Vec<RegionId> = found.regions.iter().map(|s| s.region.id).collect();
        // Logs are sorted by region ID, so a region's log follows the split that creates it.
        for log in found.logs {
            let task = ApplyTask {
                region: log.region,
                entries: log.entries,
            };
            ids.extend(
                disk.apply(&[task])?
                    .iter()
                    .flat_map(|done| &done.born)
                    .map(|s| s.region.id),
            );
        }
        let mut batch = Batch::new(&disk.data.views);
        let mut recovered = Vec::new();
        for id in ids {
            let Some(mut state) = batch.region(id)?.filter(|s| !s.gone) else {
                continue;
            };
            state.region.peers.retain(|p| p.id == state.peer);
            state.region.peers.iter_mut().for_each(|p| p.role = Role::Voter);
            state.region.epoch.conf_ver += EPOCH_JUMP;
            state.merging = None;
            batch.put_region(&state)?;
            recovered.push(state);
        }
        batch.commit();
        disk.checkpoint()?;
        identity::trust(path)?;
        Ok(recovered)
    }

    /// Declares a stopped node's copied directory current, so that it starts without its witnesses. The node also
    /// forgets how far the other stores had written. Fails like [`Disk::open`].
    pub fn unsafe_trust(path: &std::path::Path, identity: Identity) -> Result<(), DiskError> {
        let _locked = Self::open(path, identity, None, 1)?;
        Ok(identity::trust(path)?)
    }

    pub(crate) fn position(&self) -> Arc<LogPosition> {
        Arc::clone(&self.log.position)
    }

    /// Splits it into the log and the data, one for each thread.
    pub fn split(self) -> (LogDisk, DataDisk) {
        (self.log, self.data)
    }

    /// Returns a source of snapshots of the data.
    pub fn readers(&self) -> Views {
        self.data.readers()
    }

    /// Installs snapshots durably, then writes the log. The work is persisted when this returns.
    /// Fails on a write error. The node must stop.
    pub fn persist(&mut self, installs: &[SnapshotInstall], writes: &[LogWrite]) -> Result<CommitStats, DiskError> {
        self.data.install(installs)?;
        self.log.commit(writes)
    }

    /// As [`DataDisk::apply`].
    pub fn apply(&mut self, tasks: &[ApplyTask]) -> Result<Vec<ApplyResult>, DiskError> {
        self.data.apply(tasks)
    }

    /// As [`DataDisk::destroy`].
    pub fn destroy(&mut self, regions: &[RegionState]) -> Result<(), DiskError> {
        self.data.destroy(regions)
    }

    /// As [`DataDisk::snapshot`].
    pub fn snapshot(&mut self, region: RegionId) -> Result<Option<(RegionState, Vec<u8>)>, DiskError> {
        self.data.snapshot(region)
    }

    /// Makes the data durable and returns each region's durable index. Also folds the oldest log segment.
    /// Fails on a write error. The node must stop.
    pub fn checkpoint(&mut self) -> Result<Vec<(RegionId, u64)>, DiskError> {
        self.log.log.checkpoint()?;
        self.data.checkpoint()
    }
}

impl LogDisk {
    /// Writes a batch in one commit, which is durable when this returns. Fails on a write error. The node must stop.
    pub fn commit(&mut self, writes: &[LogWrite]) -> Result<CommitStats, DiskError> {
        let written = self.log.commit(writes)?;
        self.position.set_durable(self.log.sequence());
        Ok(written)
    }

    /// Announces the next commit in the marks of outgoing messages.
    pub(crate) fn begin_commit(&self) {
        self.position.begin_commit();
    }

    /// Compacts the log files incrementally. Fails on a write error. The node must stop.
    pub fn compact(&mut self) -> Result<(), DiskError> {
        Ok(self.log.compact()?)
    }

    /// Returns the space of purged entries to the file system.
    pub(crate) fn reclaim(&mut self) -> Result<(), DiskError> {
        Ok(self.log.reclaim()?)
    }
}

impl DataDisk {
    /// Returns a source of snapshots of the data.
    pub fn readers(&self) -> Views {
        self.views.clone()
    }

    /// Returns a flusher that can run on another thread.
    pub fn flusher(&self) -> Flusher {
        self.flusher.clone()
    }

    /// Returns the approximate size of the unflushed writes in bytes.
    pub fn waiting(&self) -> usize {
        self.memtable.bytes()
    }

    /// Replaces regions' data with snapshots, which are durable when this returns.
    /// Fails if a snapshot is damaged or cannot be written. The node must stop.
    pub fn install(&mut self, installs: &[SnapshotInstall]) -> Result<(), DiskError> {
        if installs.is_empty() {
            return Ok(());
        }
        // Flush first, or older writes in the memtable would hide the snapshot.
        let mut kv = self.flusher.kv.lock();
        self.memtable.flush(&mut kv)?;
        let mut batch = kv.begin()?;
        for i in installs {
            if let Some(tombstone) = &i.absorbed {
                let region = &tombstone.region;
                for cf in Cf::ALL {
                    batch.modify(&Modify::DeleteRange(cf, region.start.clone(), region.end.clone()))?;
                }
                batch.put_region(tombstone)?;
            }
            install(&mut batch, &i.state, pieces(&i.data)?)?;
        }
        batch.commit()?;
        self.memtable.count_snapshot();
        // A reader of an older snapshot can briefly block the checkpoint.
        while !kv.checkpoint()?.complete() {
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
        Ok(())
    }

    /// Applies entries as one atomic batch. Fails if the data cannot be read or written. The node must stop.
    pub fn apply(&mut self, tasks: &[ApplyTask]) -> Result<Vec<ApplyResult>, DiskError> {
        apply_batch(&self.views, tasks)
    }

    /// Deletes the data of removed replicas. Fails on a write error. The node must stop.
    pub fn destroy(&mut self, regions: &[RegionState]) -> Result<(), DiskError> {
        if regions.is_empty() {
            return Ok(());
        }
        let mut batch = Batch::new(&self.views);
        for state in regions {
            destroy(&mut batch, state)?;
        }
        batch.commit();
        Ok(())
    }

    /// As [`Flusher::checkpoint`].
    pub fn checkpoint(&mut self) -> Result<Vec<(RegionId, u64)>, DiskError> {
        self.flusher.checkpoint()
    }

    /// Builds a snapshot of a region's state and data. Returns `None` if the region is not on this node.
    pub fn snapshot(&mut self, region: RegionId) -> Result<Option<(RegionState, Vec<u8>)>, DiskError> {
        let view: View = self.views.view()?;
        let Some(state) = view.region(region)?.filter(|s| !s.gone) else {
            return Ok(None);
        };
        let mut w = Writer::default();
        let mut export = Export::new(&view, &state.region, CHUNK_BYTES);
        while let Some(piece) = export.next_chunk()? {
            w.bytes(&piece);
        }
        Ok(Some((state, w.finish())))
    }
}

/// Applies entries to the memtable as one atomic batch. Only one thread may do so at a time.
pub(crate) fn apply_batch(views: &Views, tasks: &[ApplyTask]) -> Result<Vec<ApplyResult>, DiskError> {
    if tasks.is_empty() {
        return Ok(Vec::new());
    }
    let mut target = Batch::new(views);
    let mut done = Vec::with_capacity(tasks.len());
    for t in tasks {
        done.extend(apply(&mut target, t.region, &t.entries)?);
    }
    target.commit();
    Ok(done)
}

fn pieces(data: &[u8]) -> Result<Vec<&[u8]>, CodecError> {
    let mut r = Reader::new("snapshot", data);
    let mut all = Vec::new();
    while r.left() > 0 {
        all.push(r.bytes()?);
    }
    Ok(all)
}
