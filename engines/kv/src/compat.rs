//! Deprecated names of renamed items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

#[doc(hidden)]
pub use crate::RemoteTransport as Abroad;
#[deprecated(note = "renamed to `Flusher`")]
pub type Keeper = crate::Flusher;
#[deprecated(note = "renamed to `BoxFuture`")]
pub type Soon<T> = crate::BoxFuture<T>;
#[deprecated(note = "renamed to `WriteResult`")]
pub type Wrote = crate::WriteResult;
#[deprecated(note = "renamed to `SwapResult`")]
pub type Swapped = crate::SwapResult;
#[deprecated(note = "renamed to `RecoveredState`")]
pub type Opened = crate::RecoveredState;
#[deprecated(note = "renamed to `RegionRef`")]
pub type Place = crate::RegionRef;
#[deprecated(note = "renamed to `ServiceError`")]
pub type Fail = crate::ServiceError;
#[deprecated(note = "renamed to `ClusterDirError`")]
pub type HomeError = crate::ClusterDirError;
#[deprecated(note = "renamed to `MemberStats`")]
pub type WorkDone = crate::MemberStats;
#[deprecated(note = "renamed to `LockWait`")]
pub type Wait = crate::LockWait;
#[deprecated(note = "renamed to `WatchEvent`")]
pub type Told = crate::WatchEvent;
#[deprecated(note = "renamed to `load_cluster_id`")]
pub fn cluster_number(root: &std::path::Path, wanted: Option<u64>) -> Result<u64, crate::ClusterDirError> {
    crate::load_cluster_id(root, wanted)
}

impl crate::Cluster {
    #[deprecated(note = "renamed to `run_scheduler`")]
    pub async fn tend(&self) {
        self.run_scheduler().await;
    }
}

impl crate::DataDisk {
    #[deprecated(note = "renamed to `flusher`")]
    pub fn keeper(&self) -> crate::Flusher {
        self.flusher()
    }
}

impl crate::Placement {
    #[deprecated(note = "renamed to `alloc_ids`")]
    pub async fn numbers(&self, count: u64) -> Result<u64, qd_kv_node::Refusal> {
        self.alloc_ids(count).await
    }
}

impl crate::MemberHandle {
    #[deprecated(note = "renamed to `region_views`")]
    pub async fn look(&self) -> Vec<qd_kv_node::RegionView> {
        self.region_views().await
    }

    #[deprecated(note = "renamed to `replica`")]
    pub fn standing(&self, region: qd_kv_model::RegionId) -> Option<qd_kv_node::ReplicaStatus> {
        self.replica(region)
    }

    #[deprecated(note = "renamed to `replicas`")]
    pub fn standings(&self) -> std::sync::Arc<qd_kv_node::ReplicaList> {
        self.replicas()
    }

    #[deprecated(note = "renamed to `stats`")]
    pub fn work_done(&self) -> crate::MemberStats {
        self.stats()
    }
}
