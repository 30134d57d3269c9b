//! A node's work, done on disk.

use std::sync::Arc;

use parking_lot::Mutex;
use qd_kv_model::{
    Cf, CodecError, LogWrite, Modify, ReadError, Reader, RegionId, RegionLog, RegionState, Role, Writer,
};
use qd_kv_node::{Applied, ApplyTask, INIT_INDEX, Install, Target, apply, destroy};
use qd_kv_store::{
    Durable, Export, Identity, KvDb, LogDb, Readers, StoreDir, StoreError, TransferError, Written, install,
};

use crate::fresh::{Batch, Fresh};
use crate::{View, Views};

/// Why a node's work cannot be done. It stops, and starts again from what is on disk.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// The disk.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// What is to be read cannot be.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// An entry or a piece of a snapshot is not one.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// A snapshot cannot be taken.
    #[error(transparent)]
    Transfer(#[from] TransferError),
    /// The log has entries, and the data is new.
    #[error("raft.db has entries and kv.db is empty; run `qd kv remove-node` on the node, then delete its directory")]
    NoData,
    /// The data has regions, and the log is new: somebody has taken it away, and with it the node's promises.
    #[error(
        "the data has {regions} regions and raft.db is empty; run `qd kv remove-node` on the node, then delete its directory"
    )]
    NoLog {
        /// How many.
        regions: usize,
    },
}

/// A node's databases.
#[derive(Debug)]
pub struct Disk {
    log: LogDisk,
    data: DataDisk,
}

/// The log, for the thread that decides.
#[derive(Debug)]
pub struct LogDisk {
    log: LogDb,
    // The directory is this process's as long as anything of it is in use.
    _dir: Arc<StoreDir>,
}

/// The data, for the thread that applies.
#[derive(Debug)]
pub struct DataDisk {
    // What was applied is in the first, and in time in the second.
    fresh: Fresh,
    views: Views,
    keeper: Keeper,
}

/// Brings what was applied into the database. Clones do the same; it may be done while entries are applied.
#[derive(Debug, Clone)]
pub struct Keeper {
    fresh: Fresh,
    kv: Arc<Mutex<KvDb>>,
    durable: Durable,
    _dir: Arc<StoreDir>,
}

impl Keeper {
    /// Makes durable what was applied by now, and says up to where the data is.
    ///
    /// # Errors
    /// When it cannot be written; the node stops then.
    pub fn checkpoint(&self) -> Result<Vec<(RegionId, u64)>, DiskError> {
        self.fresh.flush(&mut self.kv.lock())?;
        Ok(self.durable.all())
    }

    /// Returns the space of deleted data to the file system.
    pub(crate) fn reclaim(&self) -> Result<(), DiskError> {
        Ok(self.kv.lock().reclaim()?)
    }
}

/// What was found on disk, as [`qd_kv_node::Node::new`] wants it.
#[derive(Debug)]
pub struct Opened {
    /// The regions as applied.
    pub regions: Vec<RegionState>,
    /// The logs.
    pub logs: Vec<RegionLog>,
}

/// How large pieces of a snapshot are, in bytes.
const PIECE: usize = 256 << 10;

impl Disk {
    /// Opens a node's directory. One that is new gets `first`, if it is given.
    ///
    /// # Errors
    /// When it cannot be opened, belongs to somebody else, or is damaged.
    pub fn open(
        path: &std::path::Path,
        identity: Identity,
        first: Option<&RegionState>,
        readers: usize,
    ) -> Result<(Self, Opened), DiskError> {
        let dir = StoreDir::open(path, identity)?;
        let durable = Durable::new();
        let (mut kv, mut regions) = KvDb::open(&dir, durable.clone())?;
        let (mut log, mut logs) = LogDb::open(&dir, durable.clone())?;
        if logs.is_empty() && !regions.is_empty() {
            return Err(DiskError::NoLog { regions: regions.len() });
        }
        if regions.is_empty() && logs.iter().any(|l| !l.entries.is_empty() || l.purged > INIT_INDEX) {
            return Err(DiskError::NoData);
        }
        if let Some(first) = first.filter(|_| regions.is_empty() && logs.is_empty()) {
            // The log comes first: a log without data is a node that has nothing, data without a log is an error.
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
        // Who applies reads too, and so does a snapshot.
        let readers = Readers::new(&dir, readers + 2);
        let (dir, fresh) = (Arc::new(dir), Fresh::default());
        let log = LogDisk {
            log,
            _dir: Arc::clone(&dir),
        };
        Ok((
            Self {
                log,
                data: DataDisk {
                    views: Views::new(fresh.clone(), readers),
                    keeper: Keeper {
                        fresh: fresh.clone(),
                        kv: Arc::new(Mutex::new(kv)),
                        durable,
                        _dir: dir,
                    },
                    fresh,
                },
            },
            Opened { regions, logs },
        ))
    }

    /// Makes a stopped node the only voter of every region it has, after the majority was lost for good. Its whole log counts
    /// as committed; what only the others had is lost. Returns the regions.
    ///
    /// # Errors
    /// As [`Disk::open`].
    pub fn unsafe_recover(path: &std::path::Path, identity: Identity) -> Result<Vec<RegionState>, DiskError> {
        /// Added to the epoch, to overtake whatever the lost replicas had reached.
        const LEAP: u64 = 1 << 20;
        let (mut disk, found) = Self::open(path, identity, None, 1)?;
        let mut ids: Vec<RegionId> = found.regions.iter().map(|s| s.region.id).collect();
        // In the order of their numbers, so a region's log comes after the split that makes it.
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
            state.region.epoch.conf_ver += LEAP;
            state.merging = None;
            batch.put_region(&state)?;
            recovered.push(state);
        }
        batch.commit();
        disk.checkpoint()?;
        Ok(recovered)
    }

    /// Its two halves, for a thread each.
    pub fn split(self) -> (LogDisk, DataDisk) {
        (self.log, self.data)
    }

    /// Gives views of the data.
    pub fn readers(&self) -> Views {
        self.data.readers()
    }

    /// Puts snapshots in place, durably, and then writes the log. When this returns the work is persisted.
    ///
    /// # Errors
    /// When it cannot be written; the node stops then.
    pub fn persist(&mut self, installs: &[Install], writes: &[LogWrite]) -> Result<Written, DiskError> {
        self.data.install(installs)?;
        self.log.commit(writes)
    }

    /// As [`DataDisk::apply`].
    ///
    /// # Errors
    /// As there.
    pub fn apply(&mut self, tasks: &[ApplyTask]) -> Result<Vec<Applied>, DiskError> {
        self.data.apply(tasks)
    }

    /// As [`DataDisk::destroy`].
    ///
    /// # Errors
    /// As there.
    pub fn destroy(&mut self, regions: &[RegionState]) -> Result<(), DiskError> {
        self.data.destroy(regions)
    }

    /// As [`DataDisk::snapshot`].
    ///
    /// # Errors
    /// As there.
    pub fn snapshot(&mut self, region: RegionId) -> Result<Option<(RegionState, Vec<u8>)>, DiskError> {
        self.data.snapshot(region)
    }

    /// Makes the data durable, and says up to where it is; the log's own file is kept from growing.
    ///
    /// # Errors
    /// When it cannot be written; the node stops then.
    pub fn checkpoint(&mut self) -> Result<Vec<(RegionId, u64)>, DiskError> {
        self.log.log.checkpoint()?;
        self.data.checkpoint()
    }
}

impl LogDisk {
    /// Writes all of it in one commit. When this returns it is on the disk.
    ///
    /// # Errors
    /// When it cannot be written; the node stops then.
    pub fn commit(&mut self, writes: &[LogWrite]) -> Result<Written, DiskError> {
        Ok(self.log.commit(writes)?)
    }

    /// Keeps the files from growing, a little at a time.
    ///
    /// # Errors
    /// When it cannot be written; the node stops then.
    pub fn compact(&mut self) -> Result<(), DiskError> {
        Ok(self.log.compact()?)
    }

    /// Returns the space of purged entries to the file system.
    pub(crate) fn reclaim(&mut self) -> Result<(), DiskError> {
        Ok(self.log.reclaim()?)
    }
}

impl DataDisk {
    /// Gives views of the data.
    pub fn readers(&self) -> Views {
        self.views.clone()
    }

    /// What brings it into the database, for a thread of its own.
    pub fn keeper(&self) -> Keeper {
        self.keeper.clone()
    }

    /// About how many bytes are applied and not in the database.
    pub fn waiting(&self) -> usize {
        self.fresh.bytes()
    }

    /// Puts snapshots in the place of regions' data. When this returns they are durable.
    ///
    /// # Errors
    /// When one is damaged, or it cannot be written; the node stops then.
    pub fn install(&mut self, installs: &[Install]) -> Result<(), DiskError> {
        if installs.is_empty() {
            return Ok(());
        }
        // What was applied before must not hide it.
        let mut kv = self.keeper.kv.lock();
        self.fresh.flush(&mut kv)?;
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
        // A reader of an older moment may keep it from being complete, but not for long.
        while !kv.checkpoint()?.complete() {
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
        Ok(())
    }

    /// Applies entries, all in one commit.
    ///
    /// # Errors
    /// When the data cannot be read or written; the node stops then.
    pub fn apply(&mut self, tasks: &[ApplyTask]) -> Result<Vec<Applied>, DiskError> {
        if tasks.is_empty() {
            return Ok(Vec::new());
        }
        let mut target = Batch::new(&self.views);
        let mut done = Vec::with_capacity(tasks.len());
        for t in tasks {
            done.extend(apply(&mut target, t.region, &t.entries)?);
        }
        target.commit();
        Ok(done)
    }

    /// Takes away the data of regions whose peers are gone.
    ///
    /// # Errors
    /// When it cannot be written; the node stops then.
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

    /// As [`Keeper::checkpoint`].
    ///
    /// # Errors
    /// As there.
    pub fn checkpoint(&mut self) -> Result<Vec<(RegionId, u64)>, DiskError> {
        self.keeper.checkpoint()
    }

    /// A region's data as a snapshot carries it, with what is known of the region at that moment; nothing when it is not
    /// here.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn snapshot(&mut self, region: RegionId) -> Result<Option<(RegionState, Vec<u8>)>, DiskError> {
        let view: View = self.views.view()?;
        let Some(state) = view.region(region)?.filter(|s| !s.gone) else {
            return Ok(None);
        };
        let mut w = Writer::default();
        let mut export = Export::new(&view, &state.region, PIECE);
        while let Some(piece) = export.next_piece()? {
            w.bytes(&piece);
        }
        Ok(Some((state, w.finish())))
    }
}

fn pieces(data: &[u8]) -> Result<Vec<&[u8]>, CodecError> {
    let mut r = Reader::new("snapshot", data);
    let mut all = Vec::new();
    while r.left() > 0 {
        all.push(r.bytes()?);
    }
    Ok(all)
}
