//! Invariants checked during and after a run.

use std::collections::BTreeMap;

use qd_kv::multi_raft::{ApplyResult, Node, Outcome, region_hash};
use qd_kv_model::RegionId;

use super::{Sim, Violation};
use crate::history::is_linearizable;
use crate::raw::KEYS;

impl Sim {
    pub(super) fn check_applied(&mut self, done: &ApplyResult) -> Result<(), Violation> {
        let region = done.state.region.id;
        self.report.merges += done.absorbed.len() as u64;
        for (index, _, o) in &done.outcomes {
            match o {
                Outcome::Hash(_, hash) => {
                    let first = *self.hashes.entry((region, *index)).or_insert(*hash);
                    if first != *hash {
                        return Err(Violation::new(format!("region {region}: replicas differ at {index}")));
                    }
                }
                Outcome::Split(_) => self.report.splits += 1,
                Outcome::Peers(_) => self.report.changes += 1,
                Outcome::Merge(_) if done.absorbed.is_empty() && done.state.merging.is_none() => {
                    self.report.merge_rollbacks += 1
                }
                _ => {}
            }
        }
        Ok(())
    }

    pub(super) fn no_overlap(&self, h: usize) -> Result<(), Violation> {
        let all: Vec<_> = self.hosts[h]
            .disk
            .data
            .regions
            .values()
            .filter(|s| !s.gone)
            .map(|s| &s.region)
            .collect();
        for (i, a) in all.iter().enumerate() {
            if let Some(b) = all[i + 1..].iter().find(|b| a.overlaps(b.range())) {
                return Err(Violation::new(format!(
                    "host {h} has regions {} and {} for the same keys",
                    a.id, b.id
                )));
            }
        }
        Ok(())
    }

    /// Returns whether every region's replicas have converged and the regions cover all keys.
    pub(super) fn is_settled(&self) -> bool {
        let led: Vec<_> = self
            .hosts
            .iter()
            .filter_map(|h| h.node.as_ref())
            .flat_map(|n| n.view().into_iter().filter(|v| v.leads && n.leads(v.region.id).is_ok()))
            .collect();
        let mut regions: Vec<_> = led.iter().map(|v| &v.region).collect();
        regions.sort_by(|a, b| a.start.cmp(&b.start));
        let mut at: Option<&[u8]> = Some(b"");
        for r in &regions {
            if at != Some(r.start.as_slice()) {
                return false;
            }
            at = (!r.end.is_empty()).then_some(r.end.as_slice());
        }
        at.is_none()
            && led.iter().all(|v| {
                v.applied == v.last
                    && v.region.peers.iter().all(|p| {
                        let data = &self.hosts[p.node as usize - 1].disk.data;
                        data.regions
                            .get(&v.region.id)
                            .is_some_and(|s| !s.gone && s.merging.is_none() && s.applied == v.applied)
                    })
            })
    }

    pub(super) fn check_histories(&mut self) -> Result<(), Violation> {
        let mut hashes: BTreeMap<RegionId, u64> = BTreeMap::new();
        let led: Vec<_> = self
            .hosts
            .iter()
            .filter_map(|h| h.node.as_ref())
            .flat_map(Node::view)
            .filter(|v| v.leads)
            .collect();
        for v in led {
            for p in &v.region.peers {
                let hash = region_hash(&self.hosts[p.node as usize - 1].disk.data, &v.region)?;
                if *hashes.entry(v.region.id).or_insert(hash) != hash {
                    return Err(Violation::new(format!(
                        "region {}: replicas differ at the end",
                        v.region.id
                    )));
                }
            }
        }
        for (key, ops) in &self.histories.0 {
            self.report.operations += ops.len() as u64;
            match is_linearizable(ops) {
                Some(true) => {}
                None => self.report.unclear += 1,
                Some(false) => {
                    return Err(Violation::new(format!(
                        "key {} is not linearizable: {ops:?}",
                        String::from_utf8_lossy(KEYS[*key])
                    )));
                }
            }
        }
        self.report.transfers = self.stats.transfers;
        self.report.audits = self.stats.audits;
        self.report.resolved = self.stats.resolved;
        Ok(())
    }
}
