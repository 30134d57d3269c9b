//! Faults that replace one node's disk, and the operator's repair.

use qd_kv::multi_raft::{Admission, Lineage};
use qd_kv_model::{NodeId, PeerChange};

use super::{Host, Plan, Report, Sim, SimEvent, Violation};
use crate::disk::Disk;

/// A fault that happens to one node's disk, once in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskFault {
    /// The node restarts with an empty disk.
    Emptied,
    /// The node restarts with an earlier copy of its files.
    OldCopy,
    /// A second host starts with a copy of the node's files, while the node keeps running.
    Cloned,
}

/// Whether the nodes check store identities.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IdentityChecks {
    /// They do.
    On,
    /// Any store may act under any node's ID, which the checkers must detect.
    Off,
}

/// Like [`super::run`], with a disk fault among the others. The node is replaced before the final checks.
pub fn run_with_disk_fault(
    seed: u64,
    plan: Plan,
    fault: DiskFault,
    checks: IdentityChecks,
) -> Result<Report, Violation> {
    let mut sim = Sim::new(seed, plan)?;
    sim.has_checks = checks == IdentityChecks::On;
    let h = sim.rng.below(3) as usize;
    sim.inject_disk_fault(h, fault)?;
    sim.finish_storm()?;
    sim.replace_node(h)?;
    sim.finish()?;
    Ok(sim.report)
}

fn empty_disk() -> Disk {
    Disk::new(Admission::empty(Lineage::default()))
}

impl Sim {
    /// Returns the second host that runs `node`, if any.
    pub(super) fn clone_of(&self, node: NodeId) -> Option<usize> {
        let h = self.plan.hosts as usize;
        self.hosts
            .get(h)
            .filter(|host| host.id == node && !host.is_retired)
            .map(|_| h)
    }

    fn run_for(&mut self, steps: u64) -> Result<(), Violation> {
        let end = self.now + steps;
        self.until(end + 500, "the clock", |sim| sim.now >= end)
    }

    fn inject_disk_fault(&mut self, h: usize, fault: DiskFault) -> Result<(), Violation> {
        let start = 300 + self.rng.below(self.plan.storm / 4);
        self.run_for(start)?;
        let mut copy = self.hosts[h].disk.clone();
        copy.crash(&mut self.rng)?;
        copy.is_copy = true;
        // In the worst case one other node misses all that follows, and then meets the faulty one alone.
        let lagging = (h + 1 + self.rng.below(2) as usize) % 3;
        let is_worst_case = !self.rng.one_in(3);
        if is_worst_case {
            self.separate(&[lagging]);
        }
        let longest = if self.rng.one_in(4) { 10 } else { 600 };
        let age = self.rng.below(longest);
        self.run_for(age)?;
        let faulty = if fault == DiskFault::Cloned {
            self.cut.push(false);
            self.add_host(Host::new(self.hosts[h].id, copy))?
        } else {
            self.crash(h)?;
            self.hosts[h].disk = if fault == DiskFault::Emptied {
                empty_disk()
            } else {
                copy
            };
            self.at(200, SimEvent::Start(h));
            h
        };
        if is_worst_case {
            self.separate(&[lagging, faulty]);
        }
        Ok(())
    }

    fn separate(&mut self, hosts: &[usize]) {
        self.cut = (0..self.hosts.len()).map(|h| hosts.contains(&h)).collect();
    }

    /// Stops a node and its clone, removes its peers like `qd kv remove-node`, and starts it with an empty disk.
    fn replace_node(&mut self, h: usize) -> Result<(), Violation> {
        let node = self.hosts[h].id;
        for stopped in [h].into_iter().chain(self.clone_of(node)) {
            self.crash(stopped)?;
            self.hosts[stopped].is_retired = true;
        }
        let end = self.now + 20_000;
        while !self.is_settled() || self.leaders_with_peer_on(node).next().is_some() {
            for (leader, region, id) in Vec::from_iter(self.leaders_with_peer_on(node)) {
                self.ids += 10;
                if let Some(raft) = &mut self.hosts[leader].node {
                    // It is repeated until it is applied.
                    let _ = raft.propose_peers(region, self.ids, vec![PeerChange::Remove { id }]);
                }
                self.pump(leader)?;
            }
            let next = self.now + 50;
            self.until(end, "the node's removal", |sim| sim.now >= next)?;
        }
        (self.hosts[h].disk, self.hosts[h].is_retired) = (empty_disk(), false);
        self.start(h)?;
        self.until(self.now + 5_000, "the new store's ID", |sim| sim.hosts[h].is_admitted())?;
        // Random commands give the new store replicas.
        for turn in 0..40 {
            self.order(turn % self.plan.hosts as usize)?;
            self.run_for(20)?;
        }
        Ok(())
    }

    /// Returns the leading host, the region and the peer for each of a node's peers.
    fn leaders_with_peer_on(&self, node: NodeId) -> impl Iterator<Item = (usize, u64, u64)> {
        self.hosts.iter().enumerate().flat_map(move |(h, host)| {
            let led = host.node.iter().flat_map(|raft| raft.view()).filter(|view| view.leads);
            led.filter_map(move |view| Some((h, view.region.id, view.region.peer_on(node)?.id)))
        })
    }
}
