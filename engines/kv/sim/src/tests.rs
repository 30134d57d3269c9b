//! Runs many seeds, and checks that injected bugs are detected.
//!
//! `QD_KV_SEEDS` sets the number of seeds and `QD_KV_SEED` the first (default: 1). A failure names its seed, which
//! reproduces the run.

use crate::{DiskFault, IdentityChecks, Mutation, Plan, Report, Violation, run, run_with_disk_fault};

/// Catches panics from Raft's internal assertions.
fn caught(run: impl FnOnce() -> Result<Report, Violation> + std::panic::UnwindSafe) -> Result<Report, String> {
    match std::panic::catch_unwind(run) {
        Ok(r) => r.map_err(|e| e.to_string()),
        Err(p) => Err(match p.downcast_ref::<String>() {
            Some(s) => format!("panic: {s}"),
            None => "panic".to_owned(),
        }),
    }
}

fn number(name: &str, otherwise: u64) -> u64 {
    std::env::var(name)
        .ok()
        .and_then(|s| s.parse().ok())
        .unwrap_or(otherwise)
}

#[test]
fn invariants_hold() {
    let (from, seeds) = (number("QD_KV_SEED", 1), number("QD_KV_SEEDS", 300));
    let mut all = Report::default();
    let mut wrong = Vec::new();
    for seed in from..from + seeds {
        match caught(|| run(seed, Plan::default())) {
            Ok(r) => {
                all.operations += r.operations;
                all.transfers += r.transfers;
                all.audits += r.audits;
                all.resolved += r.resolved;
                all.crashes += r.crashes;
                all.elections += r.elections;
                all.splits += r.splits;
                all.merges += r.merges;
                all.merges_by_snapshot += r.merges_by_snapshot;
                all.merge_rollbacks += r.merge_rollbacks;
                all.changes += r.changes;
                all.snapshots += r.snapshots;
                all.unclear += r.unclear;
            }
            Err(e) => wrong.push(format!("seed {seed}: {e}")),
        }
    }
    assert!(
        wrong.is_empty(),
        "{} of {seeds} seeds:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
    println!("{seeds} seeds: {all:?}");
    // Check that the runs exercised each feature.
    if seeds >= 100 {
        for (what, n) in [
            ("operations", all.operations / 40),
            ("transfers", all.transfers / 3),
            ("audits", all.audits / 2),
            ("locks that others resolved", all.resolved),
            ("crashes", all.crashes),
            ("elections", all.elections / 5),
            ("splits", all.splits),
            ("merges", all.merges),
            ("rollbacks of merges", all.merge_rollbacks),
            ("changes of peers", all.changes),
            ("snapshots", all.snapshots),
        ] {
            assert!(n * 2 >= seeds, "too few {what} in {seeds} seeds: {all:?}");
        }
        assert!(all.unclear * 20 <= seeds, "{all:?}");
    }
}

#[test]
fn a_seed_gives_the_same_run_again() {
    for seed in 1..4 {
        assert_eq!(run(seed, Plan::default()), run(seed, Plan::default()));
    }
}

fn is_caught(mutation: Mutation) {
    let plan = Plan {
        mutation,
        ..Plan::default()
    };
    // A stall does not prove that a checker detected the bug.
    let first = (1..=300)
        .filter_map(|seed| Some((seed, caught(|| run(seed, plan)).err()?)))
        .find(|(_, e)| !e.contains("stalled"));
    let (seed, e) = first.expect("no checker detected the bug");
    let mut what = e;
    what.truncate(200);
    println!("{mutation:?} is noticed with seed {seed}: {what}");
}

#[test]
fn a_dropped_sync_is_noticed() {
    is_caught(Mutation::DropSync);
}

#[test]
fn an_acknowledgement_before_the_write_is_noticed() {
    is_caught(Mutation::EarlyAck);
}

#[test]
fn a_read_without_read_index_is_noticed() {
    is_caught(Mutation::SkipReadIndex);
}

#[test]
fn a_timestamp_that_comes_twice_is_noticed() {
    is_caught(Mutation::ReuseTimestamps);
}

/// Checks that a fault is harmless, and that it corrupts the history of nodes that do not check store identities.
fn check_disk_fault(fault: DiskFault) {
    let error = |seed, checks| {
        let error = caught(|| run_with_disk_fault(seed, Plan::default(), fault, checks)).err()?;
        Some(format!("seed {seed}: {error}"))
    };
    let (from, seeds) = (number("QD_KV_SEED", 1), number("QD_KV_SEEDS", 300).div_ceil(10));
    let errors = Vec::from_iter((from..from + seeds).filter_map(|seed| error(seed, IdentityChecks::On)));
    assert!(
        errors.is_empty(),
        "{} of {seeds} seeds:\n{}",
        errors.len(),
        errors.join("\n")
    );
    // Neither a stall nor a node that stops itself proves a loss.
    let is_loss = |error: &String| {
        ["two entries", "not linearizable"]
            .iter()
            .any(|text| error.contains(text))
    };
    let loss = (1..=300)
        .filter_map(|seed| error(seed, IdentityChecks::Off))
        .find(is_loss);
    println!(
        "{fault:?} without identities: {:.200}",
        loss.expect("no checker detected a loss")
    );
}

#[test]
fn an_emptied_disk_loses_writes_only_without_identities() {
    check_disk_fault(DiskFault::Emptied);
}

#[test]
fn an_old_copy_loses_writes_only_without_identities() {
    check_disk_fault(DiskFault::OldCopy);
}

#[test]
fn a_clone_loses_writes_only_without_identities() {
    check_disk_fault(DiskFault::Cloned);
}
