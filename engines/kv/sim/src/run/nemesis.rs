//! Random faults and administrative commands.

use qd_kv::txn::Oracle;
use qd_kv_model::{NewRegion, PeerChange, Role, encode_bytes};

use super::{Mutation, Sim, Violation};

impl Sim {
    pub(super) fn inject_fault(&mut self) -> Result<(), Violation> {
        let h = self.rng.below(self.hosts.len() as u64) as usize;
        match self.rng.below(14) {
            0 | 1 => self.crash(h)?,
            2 => {
                // All hosts lose power at once.
                if self.rng.one_in(3) {
                    for h in 0..self.hosts.len() {
                        self.crash(h)?;
                    }
                }
            }
            3 | 4 => self.hosts[h].paused_until = self.now + 50 + self.rng.below(600),
            5 | 6 => {
                for at in 0..self.cut.len() {
                    self.cut[at] = self.rng.one_in(2);
                }
            }
            7 => self.cut.fill(false),
            8 => self.loss = [0, 0, 5, 20][self.rng.below(4) as usize],
            9 => {
                // The timestamp oracle restarts, possibly with its clock set back.
                self.clock_back = self.rng.below(2_000);
                let bound = if self.plan.mutation == Mutation::ReuseTimestamps {
                    0
                } else {
                    self.bound
                };
                self.oracle = Oracle::new(bound);
            }
            _ => self.order(h)?,
        }
        Ok(())
    }

    /// Sends a random command to a region that this host leads.
    pub(super) fn order(&mut self, h: usize) -> Result<(), Violation> {
        let (up, all) = (self.is_up(h), self.plan.hosts);
        let Some(node) = self.hosts[h].node.as_mut().filter(|_| up) else {
            return Ok(());
        };
        let led: Vec<_> = node.view().into_iter().filter(|v| v.leads).collect();
        let Some(v) = self.rng.pick(&led).cloned() else {
            return Ok(());
        };
        let (region, peers) = (v.region.id, v.region.peers.clone());
        self.ids += 10;
        let id = self.ids;
        // The outcome is checked when the entry is applied.
        let _ = match self.rng.below(10) {
            0 => {
                let to = self.rng.pick(&peers).map_or(0, |p| p.id);
                node.transfer_leader(region, to)
            }
            1 => node.propose(region, id, None, qd_kv_model::Payload::Admin(qd_kv_model::Admin::Hash)),
            4..=7 => node.propose_merge(region, id),
            2 | 3 => {
                let all: [Vec<u8>; 5] = [
                    encode_bytes(b"k"),
                    encode_bytes(b"p"),
                    b"dog".to_vec(),
                    b"m".to_vec(),
                    b"s".to_vec(),
                ];
                let start = all[self.rng.below(5) as usize].clone();
                let new = NewRegion {
                    id,
                    start,
                    peers: (1..=peers.len() as u64).map(|n| id + n).collect(),
                };
                node.propose_split(region, id, vec![new])
            }
            _ => {
                let free = (1..=all).find(|n| peers.iter().all(|p| p.node != *n));
                let learner = peers.iter().find(|p| p.role == Role::Learner);
                let other = peers.iter().find(|p| p.role == Role::Voter && p.id != v.peer);
                let voters = peers.iter().filter(|p| p.role == Role::Voter).count();
                let change = match (free, learner, other) {
                    (Some(node), None, _) => vec![PeerChange::Learner { id, node }],
                    (_, Some(l), Some(o)) if voters >= 3 && self.rng.one_in(2) => vec![
                        PeerChange::Voter { id: l.id, node: l.node },
                        PeerChange::Learner { id: o.id, node: o.node },
                    ],
                    (_, Some(l), _) if self.rng.one_in(2) => vec![PeerChange::Voter { id: l.id, node: l.node }],
                    (_, Some(l), _) => vec![PeerChange::Remove { id: l.id }],
                    (_, None, Some(o)) if voters > 3 => vec![PeerChange::Remove { id: o.id }],
                    _ => vec![],
                };
                node.propose_peers(region, id, change)
            }
        };
        self.pump(h)
    }
}
