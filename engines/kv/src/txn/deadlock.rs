//! Deadlock detection.

use std::collections::{BTreeMap, BTreeSet};

use qd_kv_model::Ts;

/// A cycle of (waiter, holder, key) edges, starting with the one that would close it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cycle(pub Vec<(Ts, Ts, Vec<u8>)>);

/// A wait-for graph. Each edge is a waiter, a lock holder and a key.
#[derive(Debug, Default, Clone)]
pub struct WaitGraph {
    edges: BTreeMap<Ts, BTreeMap<(Ts, Vec<u8>), ()>>,
    count: usize,
    most: usize,
}

impl WaitGraph {
    /// Creates a graph of up to `most` edges. Further waits are rejected as one-edge cycles.
    pub fn new(most: usize) -> Self {
        Self {
            most,
            ..Self::default()
        }
    }

    /// Adds a wait.
    ///
    /// # Errors
    /// Returns the cycle, without adding the wait, if it would cause a deadlock.
    pub fn wait(&mut self, waiter: Ts, holder: Ts, key: &[u8]) -> Result<(), Cycle> {
        if waiter == holder || self.count >= self.most {
            return Err(Cycle(vec![(waiter, holder, key.to_vec())]));
        }
        if let Some(mut path) = self.path(holder, waiter) {
            path.insert(0, (waiter, holder, key.to_vec()));
            return Err(Cycle(path));
        }
        self.insert(waiter, holder, key);
        Ok(())
    }

    /// Adds a wait that already exists on another node. The next [`Self::wait`] detects any cycle that it closes.
    pub fn insert(&mut self, waiter: Ts, holder: Ts, key: &[u8]) {
        let known = self.edges.entry(waiter).or_default().insert((holder, key.to_vec()), ());
        self.count += usize::from(known.is_none());
    }

    /// Removes a wait.
    pub fn done(&mut self, waiter: Ts, holder: Ts, key: &[u8]) {
        if let Some(of) = self.edges.get_mut(&waiter) {
            if of.remove(&(holder, key.to_vec())).is_some() {
                self.count -= 1;
            }
            if of.is_empty() {
                self.edges.remove(&waiter);
            }
        }
    }

    /// Iterates over the (waiter, holder, key) edges.
    pub fn edges(&self) -> impl Iterator<Item = (Ts, Ts, &[u8])> {
        self.edges.iter().flat_map(|(waiter, of)| {
            let waiter = *waiter;
            of.keys().map(move |(holder, key)| (waiter, *holder, key.as_slice()))
        })
    }

    /// Returns the number of edges.
    pub const fn len(&self) -> usize {
        self.count
    }

    /// Returns whether the graph has no edges.
    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Finds a path between two transactions.
    fn path(&self, from: Ts, to: Ts) -> Option<Vec<(Ts, Ts, Vec<u8>)>> {
        let mut came: BTreeMap<Ts, (Ts, Vec<u8>)> = BTreeMap::new();
        let (mut todo, mut seen) = (vec![from], BTreeSet::from([from]));
        while let Some(at) = todo.pop() {
            if at == to {
                let mut way = Vec::new();
                let mut at = to;
                while let Some((before, key)) = came.get(&at) {
                    way.push((*before, at, key.clone()));
                    at = *before;
                }
                way.reverse();
                return Some(way);
            }
            for (next, key) in self.edges.get(&at).into_iter().flat_map(BTreeMap::keys) {
                if seen.insert(*next) {
                    came.insert(*next, (at, key.clone()));
                    todo.push(*next);
                }
            }
        }
        None
    }
}
