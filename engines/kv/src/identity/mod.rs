//! A running store's [`Admission`], and its persistence.

mod files;
mod open;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use qd_kv_model::NodeId;

use crate::multi_raft::{Admission, AdmissionRequest, Envelope, StoreMark, StorePhase, Verdict};
use crate::store::StoreError;

pub use self::files::has_store;
use self::files::{MarksFile, SavedIdentity};
pub use self::open::has_stores;
pub(crate) use self::open::trust;

/// The reason why a store does not take part in its cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AdmissionError {
    /// The directory is empty, but the node has replicas.
    #[error(
        "node {node} is a member of the cluster, but its directory is empty; mount its volume, or run `{}` and start it \
         again as a new member",
        remove_command(*node, peer)
    )]
    Emptied {
        /// The refused node.
        node: NodeId,
        /// The address of a member in another process.
        peer: Option<String>,
    },
    /// The directory is empty, and the cluster has not allocated its ID yet.
    #[error("node {0} is new, and is waiting for a majority of the cluster to admit it")]
    NotEnrolled(NodeId),
    /// The directory lacks writes of its node.
    #[error(
        "the directory of node {node} is an old copy: node {witness} has seen a later state; mount the current one, or run \
         `{}`, delete the subdirectory `{node}` and start the node again",
        remove_command(*node, peer)
    )]
    Outdated {
        /// The refused node.
        node: NodeId,
        /// The node that has seen the writes.
        witness: NodeId,
        /// The address of a member in another process.
        peer: Option<String>,
    },
    /// The directory is a copy, and not all witnesses have confirmed it.
    #[error(
        "the directory of node {node} was copied or restored, and is waiting for nodes {missing:?} to confirm that it is \
         current; start them, or see `qd kv unsafe-trust --help` if they are lost"
    )]
    Unconfirmed {
        /// The waiting node.
        node: NodeId,
        /// The witnesses that have not responded.
        missing: Vec<NodeId>,
    },
    /// Another process runs the same node.
    #[error("node {0} is already running elsewhere; a further node needs its own --node ID and an empty directory")]
    Duplicate(NodeId),
    /// The node would serve a second cluster at the address of a member.
    #[error(
        "cluster {cluster} expects node {node} at this address, but the directory does not have that node's data; mount its \
         volume, or run `qd kv remove-node {node} --pd {peer}` and start it with an empty directory and `--join {peer}`; a \
         separate cluster needs another --secret"
    )]
    SecondCluster {
        /// The node.
        node: NodeId,
        /// The existing cluster.
        cluster: u64,
        /// The address of one of its members.
        peer: String,
    },
}

fn remove_command(node: NodeId, peer: &Option<String>) -> String {
    let flag = peer.as_ref().map(|address| format!(" --pd {address}"));
    format!("qd kv remove-node {node}{}", flag.unwrap_or_default())
}

impl AdmissionError {
    /// Returns whether the store may still be admitted without a repair.
    pub const fn is_transient(&self) -> bool {
        matches!(self, Self::NotEnrolled(_) | Self::Unconfirmed { .. })
    }
}

/// The log's sequence number on disk, with a low bit that is set while another commit is in progress.
#[derive(Debug, Default)]
pub(crate) struct LogPosition(AtomicU64);

impl LogPosition {
    pub(crate) fn begin_commit(&self) {
        self.0.fetch_or(1, Ordering::Release);
    }

    pub(crate) fn set_durable(&self, sequence: u64) {
        self.0.store(sequence << 1, Ordering::Release);
    }

    /// Returns the durable sequence number, and a lower bound of the one after the commit in progress.
    fn get(&self) -> (u64, u64) {
        let bits = self.0.load(Ordering::Acquire);
        (bits >> 1, bits.div_ceil(2))
    }
}

/// The identity of one run of a local store.
#[derive(Debug)]
pub struct StoreIdentity {
    node: NodeId,
    dir: PathBuf,
    is_founding: bool,
    admission: Mutex<Admission>,
    position: Arc<LogPosition>,
    marks: MarksFile,
    has_unwritten_marks: AtomicBool,
    has_unsynced_marks: AtomicBool,
}

fn save(dir: &Path, admission: &Admission) -> Result<(), StoreError> {
    let saved = SavedIdentity {
        lineage: admission.lineage().clone(),
        is_admitted: admission.phase() == StorePhase::Active,
    };
    saved.save(dir)
}

impl StoreIdentity {
    /// Returns the store's phase.
    pub fn phase(&self) -> StorePhase {
        self.admission.lock().phase()
    }

    /// Returns whether this run has created the cluster.
    pub const fn is_founding(&self) -> bool {
        self.is_founding
    }

    /// Fails unless the store is admitted.
    pub fn check(&self) -> Result<(), AdmissionError> {
        let (node, admission) = (self.node, self.admission.lock());
        Err(match admission.phase() {
            StorePhase::Active => return Ok(()),
            StorePhase::New => AdmissionError::NotEnrolled(node),
            StorePhase::RefusedBy(witness) => AdmissionError::Outdated {
                node,
                witness,
                peer: None,
            },
            _ => AdmissionError::Unconfirmed {
                node,
                missing: admission.missing_witnesses(),
            },
        })
    }

    /// As [`Admission::request`].
    pub fn request(&self) -> AdmissionRequest {
        self.admission.lock().request().clone()
    }

    /// As [`Admission::enroll`]. Fails if the ID cannot be saved, and the store then stays new.
    pub fn enroll(&self, store: u64) -> Result<(), StoreError> {
        let mut admission = self.admission.lock();
        let mut enrolled = admission.clone();
        enrolled.enroll(store);
        save(&self.dir, &enrolled)?;
        *admission = enrolled;
        Ok(())
    }

    /// Runs `update`, and schedules a write if it changed the mark of `node`.
    fn update_mark<T>(&self, node: NodeId, update: impl FnOnce(&mut Admission) -> T) -> T {
        let mut admission = self.admission.lock();
        let before = admission.marks().get(&node).copied();
        let result = update(&mut admission);
        if admission.marks().get(&node) != before.as_ref() {
            self.has_unwritten_marks.store(true, Ordering::Release);
        }
        result
    }

    /// As [`Admission::judge`].
    pub fn judge(&self, from: NodeId, request: &AdmissionRequest) -> Verdict {
        self.update_mark(from, |admission| admission.judge(from, request))
    }

    /// As [`Admission::observe`].
    pub fn observe(&self, from: NodeId, mark: &StoreMark) -> bool {
        self.update_mark(from, |admission| admission.observe(from, mark))
    }

    /// As [`Admission::on_verdict`].
    pub fn on_verdict(&self, from: NodeId, request: &AdmissionRequest, verdict: Verdict, witnesses: &[NodeId]) {
        let mut admission = self.admission.lock();
        let was_active = admission.phase() == StorePhase::Active;
        admission.on_verdict(from, request, verdict, witnesses);
        if was_active != (admission.phase() == StorePhase::Active) {
            // If this fails, the next start asks for the verdict again.
            let _ = save(&self.dir, &admission);
        }
    }

    /// Returns the mark for messages that are already queued, or `None` if the store must not send any.
    pub fn mark(&self) -> Option<StoreMark> {
        let (durable, begun) = self.position.get();
        self.admission.lock().mark(durable, begun)
    }

    /// Drops the messages that this store must not handle.
    pub fn retain_own(&self, messages: &mut Vec<Envelope>) {
        let admission = self.admission.lock();
        messages.retain(|message| admission.is_recipient(message));
    }

    /// Returns whether messages from another store of this process may be delivered, and records their mark.
    pub(crate) fn admits_local(&self, sender: &Self) -> bool {
        let Some(mark) = sender.mark() else { return false };
        if self.observe(sender.node, &mark) {
            return true;
        }
        let request = sender.request();
        sender.on_verdict(self.node, &request, self.judge(sender.node, &request), &[]);
        self.observe(sender.node, &mark)
    }

    /// Writes changed marks without a sync. Only the Raft thread calls it, before it responds to anything.
    pub(crate) fn write_marks(&self) {
        if self.has_unwritten_marks.swap(false, Ordering::AcqRel) {
            let marks = self.admission.lock().marks().clone();
            self.marks.write(&marks);
            self.has_unsynced_marks.store(true, Ordering::Release);
        }
    }

    /// Makes the written marks survive a power loss.
    pub(crate) async fn sync_marks(self: Arc<Self>) {
        if self.has_unsynced_marks.swap(false, Ordering::AcqRel) {
            let _ = tokio::task::spawn_blocking(move || self.marks.sync()).await;
        }
    }
}
