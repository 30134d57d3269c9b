//! A snapshot isolation checker that uses only client observations, not timestamps (Kingsbury and Alvaro, "Elle", VLDB
//! 2020).
//!
//! Every value names its writer, and a writer has read what it replaces, so each key's version order can be recovered.
//! A history satisfies snapshot isolation if every dependency cycle has two consecutive anti-dependencies (Cerone and
//! Gotsman, "Analysing Snapshot Isolation", PODC 2016).

use std::collections::{BTreeMap, BTreeSet};

/// A transaction ID. Transaction 0 wrote the first version of every key.
pub(crate) type TxnId = u64;

/// A transaction as its client observed it.
#[derive(Debug, Clone, Default)]
pub(crate) struct ObservedTxn {
    /// The writer of the version read, by key.
    pub(crate) reads: BTreeMap<Vec<u8>, TxnId>,
    /// The keys that it tried to write; all were read.
    pub(crate) writes: Vec<Vec<u8>>,
    /// Whether the commit was acknowledged. Otherwise it counts as committed only if another transaction read from it.
    pub(crate) acknowledged: bool,
}

/// Returns a description of the first anomaly in a history.
pub(crate) fn check(history: &BTreeMap<TxnId, ObservedTxn>) -> Result<(), String> {
    let seen: BTreeSet<_> = history.values().flat_map(|txn| txn.reads.values()).collect();
    let mut replaced_by = BTreeMap::new();
    for (id, txn) in history.iter().filter(|(id, txn)| txn.acknowledged || seen.contains(id)) {
        for version in txn.reads.iter().filter(|(key, _)| txn.writes.contains(key)) {
            if let Some(other) = replaced_by.insert(version, id) {
                return Err(format!(
                    "a lost update: transactions {other} and {id} replace one version of {}",
                    version.0.escape_ascii()
                ));
            }
        }
    }
    // An edge is a dependency, optionally followed by one anti-dependency.
    let mut edges = Vec::new();
    for (id, txn) in history {
        for after in txn
            .reads
            .iter()
            .filter_map(|version| replaced_by.get(&version).copied())
            .chain([id])
        {
            edges.extend(txn.reads.values().map(|before| (*before, *after)));
        }
    }
    while !edges.is_empty() {
        let (targets, count): (BTreeSet<_>, _) = (edges.iter().map(|(_, to)| *to).collect(), edges.len());
        edges.retain(|(from, _)| targets.contains(from));
        if edges.len() == count {
            return Err(format!("a cycle of dependencies among transactions {targets:?}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes, for each transaction from ID 1 on, the writers of the x and y that it read, and the keys it wrote.
    fn judge(all: &[([TxnId; 2], &str)]) -> Result<(), String> {
        let observed = |(reads, writes): &([TxnId; 2], &str)| ObservedTxn {
            reads: [b"x".to_vec(), b"y".to_vec()].into_iter().zip(*reads).collect(),
            writes: writes.bytes().map(|key| vec![key]).collect(),
            acknowledged: true,
        };
        check(&(1..).zip(all.iter().map(observed)).collect())
    }

    #[test]
    fn write_skew_is_allowed_and_lost_updates_read_skew_and_long_forks_are_not() {
        judge(&[([0, 0], "x"), ([0, 0], "y"), ([1, 2], "")]).unwrap();
        assert!(
            judge(&[([0, 0], "x"), ([0, 0], "xy")])
                .unwrap_err()
                .contains("lost update")
        );
        assert!(judge(&[([0, 0], "xy"), ([1, 0], "")]).unwrap_err().contains("cycle"));
        assert!(
            judge(&[([0, 0], "x"), ([0, 0], "y"), ([1, 0], ""), ([0, 2], "")])
                .unwrap_err()
                .contains("cycle")
        );
    }
}
