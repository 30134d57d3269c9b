//! Arranges the chains of locks as trees.

use std::{cmp::Reverse, collections::HashMap};

use crate::model::Session;

/// Returns the depth and index of each session that waits for a lock or blocks another. All others are left out.
///
/// The order is that of the screen: the largest tree first, and each session before those that wait for it, the longest
/// waiter first. A session appears once, under the first of its blockers that is listed. A waiter without such a
/// blocker is a root, and so is one session of a deadlock.
pub fn lock_tree(sessions: &[Session]) -> Vec<(usize, usize)> {
    let indexes = HashMap::<_, _>::from_iter(sessions.iter().enumerate().map(|(index, session)| (session.id, index)));
    let mut parents = Vec::from_iter(sessions.iter().map(|session| {
        let mut blockers = session.blockers.iter().filter(|id| **id != session.id);
        blockers.find_map(|id| indexes.get(id).copied())
    }));
    break_cycles(&mut parents);

    let mut children = vec![Vec::new(); sessions.len()];
    for (index, parent) in parents.iter().enumerate() {
        if let Some(parent) = parent {
            children[*parent].push(index);
        }
    }
    let longest_first = |a: &usize, b: &usize| {
        let (a, b) = (&sessions[*a], &sessions[*b]);
        b.seconds.total_cmp(&a.seconds).then(a.id.cmp(&b.id))
    };
    children.iter_mut().for_each(|waiters| waiters.sort_by(longest_first));

    let is_involved = |index: usize| {
        let session = &sessions[index];
        !children[index].is_empty() || !session.blockers.is_empty() || session.lock().is_some()
    };
    let mut roots =
        Vec::from_iter((0..sessions.len()).filter(|index| parents[*index].is_none() && is_involved(*index)));
    roots.sort_by(longest_first);
    let mut trees = Vec::from_iter(roots.into_iter().map(|root| flatten(root, &children)));
    trees.sort_by_key(|tree| Reverse(tree.len()));
    trees.concat()
}

/// Removes one link of each cycle.
fn break_cycles(parents: &mut [Option<usize>]) {
    // Each entry is the start of the walk that has first reached it.
    let mut walks = vec![None; parents.len()];
    for start in 0..parents.len() {
        let mut next = Some(start);
        while let Some(index) = next {
            if let Some(walk) = walks[index] {
                if walk == start {
                    parents[index] = None;
                }
                break;
            }
            walks[index] = Some(start);
            next = parents[index];
        }
    }
}

fn flatten(root: usize, children: &[Vec<usize>]) -> Vec<(usize, usize)> {
    let mut rows = Vec::new();
    let mut pending = vec![(0, root)];
    while let Some((depth, index)) = pending.pop() {
        rows.push((depth, index));
        pending.extend(children[index].iter().rev().map(|child| (depth + 1, *child)));
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the depths and IDs for sessions whose IDs count from 1.
    fn tree(blockers: &[Vec<u64>]) -> Vec<(usize, u64)> {
        let sessions = Vec::from_iter(blockers.iter().zip(1..).map(|(blockers, id)| Session {
            id,
            blockers: blockers.clone(),
            ..Session::default()
        }));
        let rows = lock_tree(&sessions).into_iter();
        rows.map(|(depth, index)| (depth, sessions[index].id)).collect()
    }

    #[test]
    fn blockers_are_above_their_waiters_and_others_are_left_out() {
        let blockers = [vec![0], vec![4], vec![], vec![99, 5], vec![], vec![4]];
        assert_eq!(tree(&blockers), [(0, 5), (1, 4), (2, 2), (2, 6), (0, 1)]);
    }

    #[test]
    fn deadlock_has_one_of_its_own_sessions_on_top() {
        assert_eq!(tree(&[vec![2], vec![3], vec![2]]), [(0, 2), (1, 1), (1, 3)]);
    }

    #[test]
    fn long_chain_needs_no_deep_stack() {
        let rows = tree(&Vec::from_iter((0..20_000).map(|previous| vec![previous])));
        assert_eq!(rows.last(), Some(&(19_999, 20_000)));
    }

    proptest::proptest! {
        #[test]
        fn each_waiter_appears_once(blockers in proptest::collection::vec(proptest::collection::vec(0..9_u64, 1..3), 0..8)) {
            let mut ids = Vec::from_iter(tree(&blockers).into_iter().map(|(_, id)| id));
            ids.sort_unstable();
            assert_eq!(ids, Vec::from_iter(1..=blockers.len() as u64));
        }
    }
}
