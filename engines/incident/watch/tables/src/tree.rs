//! Lists processes and cgroups below their parents.

use std::cmp::Ordering;

use crate::{Item, table::Entry};

/// Returns the index of an item's parent. Processes must be ordered by pid, and cgroups by path.
fn parent(items: &[Item], item: &Item) -> Option<usize> {
    match item {
        Item::Process(child) => {
            let pid = |item: &Item| item.process_id().map(|id| id.pid);
            let index = items.binary_search_by_key(&Some(child.ppid), pid).ok()?;
            // A younger process has reused the parent's pid.
            (items[index].process_id()?.start_ticks <= child.id.start_ticks).then_some(index)
        }
        Item::Cgroup(child) => {
            let (path, _) = child.path.rsplit_once('/')?;
            let path = if path.is_empty() { "/" } else { path };
            let by_path = |item: &Item| match item {
                Item::Cgroup(cgroup) => (*cgroup.path).cmp(path),
                _ => Ordering::Less,
            };
            items.binary_search_by(by_path).ok()
        }
        _ => None,
    }
}

/// Returns the matches and their ancestors in depth-first order, with siblings in the given order.
pub(crate) fn arrange(items: &[Item], matches: &[usize], order: &dyn Fn(&usize, &usize) -> Ordering) -> Vec<Entry> {
    let (mut is_match, mut reached_from) = (vec![false; items.len()], vec![None; items.len()]);
    let (mut roots, mut children) = (Vec::new(), vec![Vec::new(); items.len()]);
    for &start in matches {
        is_match[start] = true;
        let mut index = start;
        while reached_from[index].is_none() {
            reached_from[index] = Some(start);
            // A parent that this climb has already passed would close a cycle.
            match parent(items, &items[index]).filter(|parent| reached_from[*parent] != Some(start)) {
                Some(parent) => {
                    children[parent].push(index);
                    index = parent;
                }
                None => roots.push(index),
            }
        }
    }
    let (mut entries, mut pending) = (Vec::new(), Vec::new());
    let push = |pending: &mut Vec<(usize, usize)>, siblings: &mut [usize], depth: usize| {
        siblings.sort_unstable_by(order);
        pending.extend(siblings.iter().rev().map(|index| (*index, depth)));
    };
    push(&mut pending, &mut roots, 0);
    while let Some((index, depth)) = pending.pop() {
        entries.push(Entry {
            item: items[index].clone(),
            depth: Some(depth),
            is_match: is_match[index],
        });
        push(&mut pending, &mut children[index], depth + 1);
    }
    entries
}
