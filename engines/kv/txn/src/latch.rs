//! Latches serialize steps on the same keys in arrival order.
//!
//! Keys hash to a fixed number of slots. A step queues at all its slots at once, and runs when it is first in each. All
//! queues share one arrival order, so latches cannot deadlock.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hasher};

/// A step's ID, chosen by the caller.
pub type LatchId = u64;

/// A table of latch queues.
#[derive(Debug)]
pub struct Latches {
    slots: Vec<VecDeque<LatchId>>,
}

impl Latches {
    /// Creates a table with at least `slots` slots.
    pub fn new(slots: usize) -> Self {
        Self {
            slots: vec![VecDeque::new(); slots.max(1).next_power_of_two()],
        }
    }

    fn places(&self, keys: &[&[u8]]) -> Vec<usize> {
        let mut places: Vec<usize> = keys
            .iter()
            .map(|k| {
                let mut h = DefaultHasher::new();
                h.write(k);
                h.finish() as usize & (self.slots.len() - 1)
            })
            .collect();
        places.sort_unstable();
        places.dedup();
        places
    }

    /// Queues a step. Returns whether it can run immediately.
    pub fn acquire(&mut self, id: LatchId, keys: &[&[u8]]) -> bool {
        let mut first = true;
        for at in self.places(keys) {
            self.slots[at].push_back(id);
            first &= self.slots[at].front() == Some(&id);
        }
        first
    }

    /// Releases a step's latches. Returns the steps now first in any of its slots; check each with
    /// [`Latches::has_turn`].
    pub fn release(&mut self, id: LatchId, keys: &[&[u8]]) -> Vec<LatchId> {
        let mut next = Vec::new();
        for at in self.places(keys) {
            self.slots[at].retain(|i| *i != id);
            next.extend(self.slots[at].front().copied());
        }
        next.sort_unstable();
        next.dedup();
        next
    }

    /// Returns whether a queued step is first in all its slots.
    pub fn has_turn(&self, id: LatchId, keys: &[&[u8]]) -> bool {
        self.places(keys)
            .into_iter()
            .all(|at| self.slots[at].front() == Some(&id))
    }
}
