//! Opens a member's directory as a founder, a returning store, a copy or a new store.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::path::Path;

use qd_kv_model::NodeId;

use super::files::{self, MarksFile, SavedIdentity, has_store};
use super::{AdmissionError, StoreIdentity, save};
use crate::multi_raft::{Admission, AdmissionRequest, StorePhase, first_region};
use crate::service::READERS;
use crate::store::{Identity, StoreError};
use crate::{Cluster, Disk, DiskError, ROOT, RecoveredState, StartError};

/// Returns whether a cluster's directory has the data of any node. Only one without can found a cluster.
pub fn has_stores(root: &Path) -> bool {
    let is_node = |name: &str| name.parse::<NodeId>().is_ok();
    let mut entries = root.read_dir().into_iter().flatten().flatten();
    entries.any(|entry| entry.file_name().to_str().is_some_and(is_node) && has_store(&entry.path()))
}

/// Declares a locked directory current, and forgets what it has seen of the other stores.
pub(crate) fn trust(dir: &Path) -> Result<(), StoreError> {
    MarksFile::remove(dir)?;
    let saved = match SavedIdentity::load(dir) {
        Err(StoreError::Damaged { .. }) => return SavedIdentity::remove(dir),
        loaded => loaded?,
    };
    saved.map_or(Ok(()), |mut saved| {
        saved.is_admitted = true;
        saved.save(dir)
    })
}

fn refused(dir: &Path, error: AdmissionError) -> DiskError {
    files::file_error("start", dir)(std::io::Error::other(error)).into()
}

impl Cluster {
    /// Marks the local founders of a new cluster. Any other empty directory is a new store.
    pub(crate) fn prepare_founders(&self) -> Result<(), StartError> {
        let settings = self.settings();
        if has_stores(&settings.root) {
            return Ok(());
        }
        for &node in settings.members.iter().filter(|node| settings.founders.contains(node)) {
            let marked = files::start_founding(&settings.node_dir(node)).map_err(DiskError::from);
            marked.map_err(|source| StartError::Disk { node, source })?;
        }
        Ok(())
    }

    fn has_replicas_on(&self, node: NodeId) -> bool {
        self.routes().iter().any(|route| route.region.peer_on(node).is_some())
    }

    /// Returns a member of this process, running or not, that has seen writes that the store lacks.
    fn local_objector(&self, node: NodeId, request: &AdmissionRequest) -> Option<NodeId> {
        self.settings().members.iter().copied().find(|other| {
            let dir = self.settings().node_dir(*other);
            matches!(SavedIdentity::load(&dir), Ok(Some(saved)) if saved.is_admitted)
                && MarksFile::load(&dir)
                    .get(&node)
                    .is_some_and(|mark| !request.follows(mark))
        })
    }

    /// Opens a member's databases, and records a new run of its store.
    pub(crate) fn open_store(&self, node: NodeId) -> Result<(Disk, RecoveredState, StoreIdentity), DiskError> {
        let settings = self.settings();
        let (dir, cluster) = (settings.node_dir(node), settings.cluster);
        let peers = Vec::from_iter(settings.founders.iter().map(|founder| (100 + founder, *founder)));
        let first = first_region(ROOT, &peers, node).filter(|_| files::is_founding(&dir));
        if !has_store(&dir) {
            if first.is_none() && self.has_replicas_on(node) {
                return Err(refused(&dir, AdmissionError::Emptied { node, peer: None }));
            }
            SavedIdentity::remove(&dir)?;
            MarksFile::remove(&dir)?;
        }
        let (disk, found) = Disk::open(&dir, Identity { cluster, node }, first.as_ref(), READERS)?;

        let saved = SavedIdentity::load(&dir)?;
        let is_new = saved.is_none() && found.regions.is_empty();
        let is_copy = saved.as_ref().is_some_and(|saved| !saved.is_admitted);
        let mut lineage = saved.map(|saved| saved.lineage).unwrap_or_default();
        let position = disk.position();
        lineage.start_run(RandomState::new().hash_one(node), position.get().0);
        let mut admission = if is_new {
            Admission::empty(lineage)
        } else if is_copy {
            let mut witnesses = Admission::witnesses(&found.regions, &found.logs);
            // The marks of local members are read from their files.
            witnesses.retain(|other| settings.abroad.is_some() && !settings.members.contains(other));
            Admission::copied(lineage, witnesses)
        } else {
            Admission::active(lineage, MarksFile::load(&dir))
        };
        if is_new && self.has_replicas_on(node) {
            return Err(refused(&dir, AdmissionError::Emptied { node, peer: None }));
        }
        if !is_new && let Some(witness) = self.local_objector(node, admission.request()) {
            return Err(refused(
                &dir,
                AdmissionError::Outdated {
                    node,
                    witness,
                    peer: None,
                },
            ));
        }
        if is_copy {
            MarksFile::remove(&dir)?;
            if admission.missing_witnesses().is_empty() {
                admission = Admission::active(admission.lineage().clone(), BTreeMap::new());
            }
        }
        let marks = MarksFile::open(&dir)?;
        files::finish_founding(&dir)?;
        if !is_new {
            save(&dir, &admission)?;
        }
        let identity = StoreIdentity {
            node,
            dir,
            is_founding: first.is_some(),
            admission: admission.into(),
            position,
            marks,
            has_unwritten_marks: false.into(),
            has_unsynced_marks: false.into(),
        };
        Ok((disk, found, identity))
    }

    /// Allocates IDs for this process's new stores, if it has the routes to tell that their nodes have no replicas.
    /// Otherwise the remote transport does it.
    pub async fn enroll_new_members(&self) {
        for &node in &self.settings().members {
            if let Some(identity) = self.identity(node).filter(|own| own.phase() == StorePhase::New)
                && self.route(b"").is_some()
                && !self.has_replicas_on(node)
                && let Ok(store) = self.placement().alloc_ids(1).await
                && !self.has_replicas_on(node)
            {
                // The scheduler's next round retries.
                let _ = identity.enroll(store);
            }
        }
    }
}
