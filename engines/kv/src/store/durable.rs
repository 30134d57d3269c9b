use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use qd_kv_model::RegionId;

/// Each region's durably applied index. The data updates it, and the log checks it before purging.
#[derive(Debug, Clone, Default)]
pub struct DurableIndexes(Arc<Mutex<BTreeMap<RegionId, u64>>>);

impl DurableIndexes {
    /// Creates an empty map.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the index up to which a region's data would survive a power loss.
    pub fn index(&self, region: RegionId) -> u64 {
        self.0.lock().get(&region).copied().unwrap_or(0)
    }

    /// All regions with their indexes.
    pub fn all(&self) -> Vec<(RegionId, u64)> {
        self.0.lock().iter().map(|(r, i)| (*r, *i)).collect()
    }

    pub(crate) fn set(&self, applied: &BTreeMap<RegionId, u64>) {
        *self.0.lock() = applied.clone();
    }
}
