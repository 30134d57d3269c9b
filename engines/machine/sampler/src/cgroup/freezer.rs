//! Frozen cgroups, from `cgroup.events` and the v1 freezer. Their processes look asleep, so the state is polled.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

use qd_inspect::fields::values;

use super::Hierarchy;
use crate::Context;

/// The least ticks between searches, and the average number of cgroups that a search may read per tick.
const SEARCH_PERIOD: usize = 4;
const CGROUPS_PER_TICK: usize = 24;

/// A hierarchy whose cgroups can be frozen.
pub(super) struct Freezer {
    hierarchy: Hierarchy,
    /// Parents first.
    frozen: Vec<PathBuf>,
    search_at: u64,
}

impl Freezer {
    pub(super) fn new(hierarchy: Hierarchy) -> Self {
        Self {
            hierarchy,
            frozen: Vec::new(),
            search_at: 0,
        }
    }

    pub(super) fn is_for(&self, hierarchy: &Hierarchy) -> bool {
        self.hierarchy == *hierarchy
    }

    /// Adds the pids of each frozen cgroup to its outermost frozen ancestor.
    pub(super) fn read(&mut self, cx: &Context, found: &mut BTreeMap<Arc<str>, Vec<u32>>) {
        let mut candidates = std::mem::take(&mut self.frozen);
        if cx.tick >= self.search_at {
            candidates = self.hierarchy.walk();
            self.search_at = cx.tick + SEARCH_PERIOD.max(candidates.len() / CGROUPS_PER_TICK) as u64;
        }
        for path in candidates {
            let Some(pids) = self.frozen_pids(&path) else { continue };
            if !pids.is_empty() {
                let outermost = self.frozen.iter().find(|it| path.starts_with(it)).unwrap_or(&path);
                found
                    .entry(outermost.to_string_lossy().into())
                    .or_default()
                    .extend(pids);
            }
            self.frozen.push(path);
        }
    }

    /// Returns the processes of a cgroup if it is frozen.
    fn frozen_pids(&self, path: &Path) -> Option<Vec<u32>> {
        let dir = self.hierarchy.open(path).ok()?;
        let is_frozen = if self.hierarchy.controllers.is_v2 {
            values(&dir.text("cgroup.events").ok()?, ["frozen"]) == [Some(1)]
        } else {
            matches!(dir.text("freezer.state").ok()?.trim(), "FROZEN" | "FREEZING")
        };
        let pids = is_frozen.then(|| dir.table("cgroup.procs").unwrap_or_default())?;
        Some(pids.lines().filter_map(|pid| pid.parse().ok()).collect())
    }
}
