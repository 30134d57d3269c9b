//! Latches serialize steps on the same keys in arrival order.
//!
//! Keys hash to a fixed number of slots. A step queues at all its slots at once, and runs when it is first in each. All
//! queues share one arrival order, so latches cannot deadlock.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::hash::{DefaultHasher, Hasher};

/// A step's ID, chosen by the caller.
pub type LatchId = u64;

/// A table of latch queues.
#[derive(Debug)]
pub struct Latches {
    /// The queue of each slot that is in use.
    queues: HashMap<usize, VecDeque<LatchId>>,
    mask: usize,
}

impl Latches {
    /// Creates a table with at least `slots` slots. An unused slot takes no memory.
    pub fn new(slots: usize) -> Self {
        Self {
            queues: HashMap::new(),
            mask: slots.max(1).next_power_of_two() - 1,
        }
    }

    fn places(&self, keys: &[&[u8]]) -> Vec<usize> {
        let mut places: Vec<usize> = keys
            .iter()
            .map(|k| {
                let mut h = DefaultHasher::new();
                h.write(k);
                h.finish() as usize & self.mask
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
            let queue = self.queues.entry(at).or_default();
            queue.push_back(id);
            first &= queue.front() == Some(&id);
        }
        first
    }

    /// Releases a step's latches. Returns the steps now first in any of its slots; check each with
    /// [`Latches::has_turn`].
    pub fn release(&mut self, id: LatchId, keys: &[&[u8]]) -> Vec<LatchId> {
        let mut next = Vec::new();
        for at in self.places(keys) {
            let Entry::Occupied(mut queue) = self.queues.entry(at) else {
                continue;
            };
            queue.get_mut().retain(|i| *i != id);
            match queue.get().front() {
                Some(first) => next.push(*first),
                None => drop(queue.remove()),
            }
        }
        next.sort_unstable();
        next.dedup();
        next
    }

    /// Returns whether a queued step is first in all its slots.
    pub fn has_turn(&self, id: LatchId, keys: &[&[u8]]) -> bool {
        self.places(keys)
            .into_iter()
            .all(|at| self.queues.get(&at).and_then(VecDeque::front) == Some(&id))
    }
}
