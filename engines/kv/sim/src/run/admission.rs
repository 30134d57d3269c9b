//! The hosts' side of store admission: what the identity files and the handshake do in a real cluster.

use qd_kv::multi_raft::{Admission, AdmissionRequest, Envelope, Node, StoreMark, StorePhase, Verdict};
use qd_kv_model::NodeId;

use super::{Host, Sim, SimEvent};

/// A message, with the handshake and the mark of the stream that carries it.
#[derive(Clone)]
pub(super) struct Packet {
    pub(super) message: Envelope,
    pub(super) sender: usize,
    pub(super) request: AdmissionRequest,
    pub(super) mark: StoreMark,
}

impl Host {
    /// Starts a run of the store on this host's disk.
    pub(super) fn open_store(&mut self, run: u64, has_checks: bool) {
        let (mut lineage, (regions, logs)) = (self.disk.admission.lineage().clone(), self.disk.found());
        lineage.start_run(run, self.disk.sequence);
        let mut witnesses = Admission::witnesses(&regions, &logs);
        witnesses.remove(&self.id);
        let is_copy = std::mem::take(&mut self.disk.is_copy);
        self.disk.admission = match self.disk.admission.phase() {
            StorePhase::New if has_checks => Admission::empty(lineage),
            StorePhase::Active if !is_copy => Admission::active(lineage, self.disk.admission.marks().clone()),
            _ if has_checks && !witnesses.is_empty() => Admission::copied(lineage, witnesses),
            _ => Admission::active(lineage, Default::default()),
        };
    }

    pub(super) fn is_admitted(&self) -> bool {
        self.disk.admission.phase() == StorePhase::Active
    }

    /// Returns the nodes of the regions that have a peer on `node`, as this host knows them.
    pub(super) fn nodes_around(&self, node: NodeId) -> Vec<NodeId> {
        let regions = self.node.iter().flat_map(Node::view).map(|view| view.region);
        let shared = regions.filter(|region| region.peer_on(node).is_some());
        shared.flat_map(|region| region.peers).map(|peer| peer.node).collect()
    }
}

impl Sim {
    /// Returns whether host `h` handles a message.
    pub(super) fn admits(&mut self, h: usize, packet: &Packet) -> bool {
        let from = packet.message.from;
        if !self.has_checks {
            return true;
        }
        if !self.hosts[h].disk.admission.observe(from, &packet.mark) {
            self.handshake(packet.sender, from, h, &packet.request);
        }
        let admission = &mut self.hosts[h].disk.admission;
        admission.observe(from, &packet.mark) && admission.is_recipient(&packet.message)
    }

    fn handshake(&mut self, sender: usize, from: NodeId, h: usize, request: &AdmissionRequest) {
        let (judge, mut witnesses) = (self.hosts[h].id, self.hosts[h].nodes_around(from));
        witnesses.retain(|node| *node != from);
        let verdict = self.hosts[h].disk.admission.judge(from, request);
        if self.hosts[sender].node.is_some() && verdict != Verdict::Undecided {
            self.hosts[sender]
                .disk
                .admission
                .on_verdict(judge, request, verdict, &witnesses);
        }
    }

    /// Lets a store that is not admitted contact one other host.
    pub(super) fn request_admission(&mut self, h: usize) {
        let (node, other) = (self.hosts[h].id, self.rng.below(self.hosts.len() as u64) as usize);
        let contact = &self.hosts[other];
        if contact.id == node || !self.is_up(other) || self.cut[h] != self.cut[other] {
            return;
        }
        let request = self.hosts[h].disk.admission.request().clone();
        if request.phase() != StorePhase::New {
            return self.handshake(h, node, other, &request);
        }
        // Only the contact's own replicas count, so this enrols more stores than the reports of a real cluster would.
        if contact.node.as_ref().is_some_and(|n| n.leads(1).is_ok()) && contact.nodes_around(node).is_empty() {
            self.ids += 20;
            self.hosts[h].disk.admission.enroll(self.ids);
        }
    }

    pub(super) fn send(&mut self, sender: usize, message: Envelope) {
        // A clone and its original compete for the node's address, until the sender has admitted the clone.
        let clone = self.clone_of(message.to).filter(|_| {
            let original = self.hosts[message.to as usize - 1].disk.admission.request();
            let mark = self.hosts[sender].disk.admission.marks().get(&message.to);
            self.rng.one_in(2) || mark.is_some_and(|mark| !original.follows(mark))
        });
        let (to, disk) = (clone.unwrap_or(message.to as usize - 1), &self.hosts[sender].disk);
        let Some(mark) = disk.mark() else { return };
        if to >= self.hosts.len()
            || self.cut[sender] != self.cut[to]
            || (self.loss > 0 && self.rng.below(100) < self.loss)
        {
            return;
        }
        let packet = Box::new(Packet {
            message,
            sender,
            request: disk.admission.request().clone(),
            mark,
        });
        let late = if self.rng.one_in(25) { 150 } else { 8 };
        let after = 1 + self.rng.below(late);
        if !self.calm && self.rng.one_in(40) {
            let again = after + 1 + self.rng.below(60);
            self.at(again, SimEvent::Message(to, packet.clone()));
        }
        self.at(after, SimEvent::Message(to, packet));
    }
}
