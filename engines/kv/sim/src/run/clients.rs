//! Starts the clients' operations, and routes them to hosts.

use qd_kv_model::encode_bytes;

use super::{Host, RAW_CLIENTS, Sim, SimEvent, Violation};
use crate::bank::Banker;
use crate::serve::Request;

impl Sim {
    pub(super) fn client(&mut self, c: usize) -> Result<(), Violation> {
        let after = 5 + self.rng.below(if self.calm { 20 } else { 60 });
        self.at(after, SimEvent::Client(c));
        let asked = if c < RAW_CLIENTS {
            let now = self.now;
            self.raw[c].give_up(now, &mut self.histories);
            self.raw[c].begin(now, &mut self.rng)
        } else {
            let mut banker = std::mem::replace(&mut self.bank[c - RAW_CLIENTS], Banker::new(0));
            let (now, calm, newest) = (self.now, self.calm, self.stats.newest);
            let mut rng = self.rng.clone();
            let asked = banker.next(now, calm, &mut rng, newest, || self.tso())?;
            self.rng = rng;
            self.bank[c - RAW_CLIENTS] = banker;
            asked
        };
        if let Some((op, ask)) = asked {
            self.ask(c, op, ask);
        }
        Ok(())
    }

    pub(super) fn ask(&mut self, c: usize, op: u64, ask: Request) {
        // Usually pick the leader, and sometimes a random host.
        let key = match &ask {
            Request::Put(k, _) | Request::Get(k) | Request::Cas(k, ..) => k.clone(),
            Request::TxnGet(k, _) => encode_bytes(k),
            Request::Step(s) => s.keys().first().map(|k| encode_bytes(k)).unwrap_or_default(),
        };
        let leads = |host: &Host| {
            host.node
                .as_ref()
                .is_some_and(|n| n.region_of(&key).is_some_and(|r| n.leads(r.id).is_ok()))
        };
        let leaders: Vec<usize> = (0..self.hosts.len()).filter(|h| leads(&self.hosts[*h])).collect();
        let in_service = Vec::from_iter((0..self.hosts.len()).filter(|h| !self.hosts[*h].is_retired));
        let any = in_service[self.rng.below(in_service.len() as u64) as usize];
        let h = if self.rng.one_in(5) {
            any
        } else {
            self.rng.pick(&leaders).copied().unwrap_or(any)
        };
        if self.calm || !self.rng.one_in(30) {
            let after = 1 + self.rng.below(8);
            self.at(after, SimEvent::Request(h, c, op, Box::new(ask)));
        }
    }
}
