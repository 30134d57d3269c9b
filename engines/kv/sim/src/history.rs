//! A linearizability checker for the history of one key.
//!
//! It uses Wing and Gong's search with Lowe's memoization. An operation can be next if no remaining operation ended
//! before it began. An operation with an unknown outcome may take effect at any time after it began, or never.

use std::collections::HashSet;

/// The kind and result of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OpKind {
    /// A write of this value.
    Put(u64),
    /// A read that returned this value.
    Get(Option<u64>),
    /// A compare-and-swap: the expected value, the new value, and whether it succeeded.
    Cas(Option<u64>, u64, bool),
}

/// A client operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Op {
    /// The invocation time.
    pub from: u64,
    /// The response time, or `None` if the outcome is unknown.
    pub to: Option<u64>,
    /// The operation as the client observed it.
    pub act: OpKind,
}

/// The search gives up after this many steps.
const MAX_STEPS: usize = 2_000_000;

/// Checks a history that starts with no value. Returns `None` if the search is inconclusive.
pub fn is_linearizable(ops: &[Op]) -> Option<bool> {
    let mut ops: Vec<&Op> = ops
        .iter()
        // A read without a response constrains nothing.
        .filter(|o| o.to.is_some() || !matches!(o.act, OpKind::Get(_)))
        .collect();
    ops.sort_by_key(|o| o.from);
    let words = ops.len().div_ceil(64);
    let mut done = vec![0u64; words];
    let mut seen: HashSet<(Vec<u64>, Option<u64>)> = HashSet::new();
    // The current path: each operation and the value before it.
    let mut way: Vec<(usize, Option<u64>)> = Vec::new();
    let (mut value, mut at, mut steps) = (None, 0usize, 0usize);
    loop {
        steps += 1;
        if steps > MAX_STEPS {
            return None;
        }
        let is_done = |done: &[u64], i: usize| done[i / 64] >> (i % 64) & 1 == 1;
        if ops.iter().enumerate().all(|(i, o)| is_done(&done, i) || o.to.is_none()) {
            return Some(true);
        }
        // An operation cannot be next if it began after a remaining one ended.
        let end = ops
            .iter()
            .enumerate()
            .filter(|(i, _)| !is_done(&done, *i))
            .filter_map(|(_, o)| o.to)
            .min()
            .unwrap_or(u64::MAX);
        let mut next = None;
        for (i, o) in ops.iter().enumerate().skip(at) {
            if o.from > end {
                break;
            }
            if is_done(&done, i) {
                continue;
            }
            let Some(after) = step(value, o) else { continue };
            let mut with = done.clone();
            with[i / 64] |= 1 << (i % 64);
            if seen.insert((with.clone(), after)) {
                next = Some((i, with, after));
                break;
            }
        }
        match next {
            Some((i, with, after)) => {
                way.push((i, value));
                (done, value, at) = (with, after, 0);
            }
            None => {
                let Some((i, before)) = way.pop() else {
                    return Some(false);
                };
                done[i / 64] &= !(1 << (i % 64));
                (value, at) = (before, i + 1);
            }
        }
    }
}

/// Returns the value after an operation, or `None` if that contradicts the observed result.
fn step(value: Option<u64>, o: &Op) -> Option<Option<u64>> {
    match (&o.act, o.to.is_some()) {
        (OpKind::Put(v), _) => Some(Some(*v)),
        (OpKind::Get(v), _) => (*v == value).then_some(value),
        (OpKind::Cas(was, v, true), true) => (*was == value).then_some(Some(*v)),
        (OpKind::Cas(was, _, false), true) => (*was != value).then_some(value),
        (OpKind::Cas(was, v, _), false) => Some(if *was == value { Some(*v) } else { value }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn op(from: u64, to: u64, act: OpKind) -> Op {
        Op {
            from,
            to: (to > 0).then_some(to),
            act,
        }
    }

    #[test]
    fn worked_out_by_hand() {
        use OpKind::{Cas, Get, Put};
        assert_eq!(is_linearizable(&[]), Some(true));
        // A read after a completed write sees it.
        assert_eq!(is_linearizable(&[op(1, 2, Put(1)), op(3, 4, Get(Some(1)))]), Some(true));
        assert_eq!(is_linearizable(&[op(1, 2, Put(1)), op(3, 4, Get(None))]), Some(false));
        // During a write either value is valid, but the old one cannot return.
        let during = |a, b| [op(1, 9, Put(1)), op(2, 3, Get(a)), op(4, 5, Get(b))];
        assert_eq!(is_linearizable(&during(None, Some(1))), Some(true));
        assert_eq!(is_linearizable(&during(Some(1), None)), Some(false));
        // A write with an unknown outcome may take effect late or never, but not twice.
        let unknown = |a, b, c| {
            [
                op(1, 0, Put(1)),
                op(2, 3, Put(2)),
                op(4, 5, Get(a)),
                op(6, 7, Get(b)),
                op(8, 9, Get(c)),
            ]
        };
        assert_eq!(is_linearizable(&unknown(Some(2), Some(1), Some(1))), Some(true));
        assert_eq!(is_linearizable(&unknown(Some(2), Some(2), Some(2))), Some(true));
        assert_eq!(is_linearizable(&unknown(Some(1), Some(2), Some(1))), Some(false));
        // Of two swaps from the same value one fails.
        let swaps = |a, b| {
            [
                op(1, 2, Put(1)),
                op(3, 6, Cas(Some(1), 2, a)),
                op(4, 5, Cas(Some(1), 3, b)),
            ]
        };
        assert_eq!(is_linearizable(&swaps(true, false)), Some(true));
        assert_eq!(is_linearizable(&swaps(true, true)), Some(false));
        assert_eq!(is_linearizable(&swaps(false, false)), Some(false));
    }
}
