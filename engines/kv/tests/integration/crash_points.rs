//! Injects a fault at each of one node's writes and syncs in turn. Single-threaded, so runs are deterministic.

use std::path::Path;

use qd_kv::store::{DurableIndexes, Identity, KvDb, LogDb, StoreDir, StoreError};
use qd_kv_model::{Cf, HardState, LogEntry, LogWrite, Region, RegionState, Snapshot};

use crate::vfs::{self, Fault};

/// Entry `n` writes key `n % KEYS`, so the space of old values is reused.
const KEYS: u64 = 2;

fn key(n: u64) -> [u8; 8] {
    (n % KEYS).to_be_bytes()
}

fn value(n: u64) -> Vec<u8> {
    n.to_be_bytes().repeat(400)
}

/// Opens the files, checks that they contain everything up to `acked`, and appends `entries` more. Calls `end` before
/// closing.
fn live(path: &Path, acked: &mut u64, entries: u64, end: impl FnOnce()) -> Result<(), StoreError> {
    let dir = StoreDir::open(path, Identity { cluster: 7, node: 1 })?;
    let durable = DurableIndexes::new();
    let (mut kv, regions) = KvDb::open(&dir, durable.clone())?;
    let (mut log, mut logs) = LogDb::open(&dir, durable.clone())?;
    let (found, mut applied) = (logs.pop().unwrap_or_default(), regions.first().map_or(0, |r| r.applied));
    let last = found.purged + found.entries.len() as u64;
    assert!(last >= *acked && (found.purged..=last).contains(&applied));
    assert!(found.entries.iter().all(|e| e.data == value(e.index)));
    for n in applied.saturating_sub(KEYS) + 1..=applied {
        assert!(kv.begin()?.get(Cf::Raw, &key(n)).unwrap() == Some(value(n)));
    }
    // A node may acknowledge anything that it finds on disk.
    *acked = last;
    let done = (last + 1..=last + entries).try_for_each(|index| {
        let entry = LogEntry {
            index,
            term: 1,
            data: value(index),
            ..LogEntry::default()
        };
        log.commit(&[
            LogWrite::Append(1, vec![entry]),
            LogWrite::Purge(1, durable.index(1), 1),
        ])?;
        *acked = index;
        let mut batch = kv.begin()?;
        (applied + 1..=index).try_for_each(|n| batch.put(Cf::Raw, &key(n), &value(n)))?;
        applied = index;
        let region = Region {
            id: 1,
            ..Region::default()
        };
        batch.put_region(&RegionState {
            region,
            applied,
            ..RegionState::default()
        })?;
        batch.commit()?;
        if index % 3 == 0 {
            kv.checkpoint()?;
            log.checkpoint()?;
        }
        Ok(())
    });
    end();
    done
}

#[test]
fn a_fault_at_any_point_then_a_restart_and_a_loss_of_power_lose_nothing() {
    vfs::install();
    for (fault, restarts) in [(Fault::Dead, false), (Fault::SyncFails, true), (Fault::Full, true)] {
        for point in 1.. {
            let tmp = tempfile::tempdir().unwrap();
            let (dir, mut acked) = (&tmp.path().canonicalize().unwrap(), 0);
            println!("{fault:?} at {point}");
            live(dir, &mut acked, 4, || {}).unwrap();
            vfs::inject(dir, fault, point);
            let unharmed = live(dir, &mut acked, 6, || {}).is_ok();
            if restarts {
                vfs::repair(dir);
                live(dir, &mut acked, 0, || vfs::inject(dir, Fault::Dead, 0)).unwrap();
            }
            vfs::lose_power(dir, point);
            live(dir, &mut acked, 1, || {}).unwrap();
            if unharmed {
                assert!(point > 50);
                break;
            }
        }
    }
}

#[test]
fn what_a_restart_finds_after_a_failed_sync_is_not_taken_back_by_a_loss_of_power() {
    vfs::install();
    for seed in 0..60 {
        let tmp = tempfile::tempdir().unwrap();
        let dir = StoreDir::open(&tmp.path().canonicalize().unwrap(), Identity { cluster: 7, node: 1 }).unwrap();
        let open = || KvDb::open(&dir, DurableIndexes::new()).unwrap().0;
        let mut kv = open();
        for n in 1..=4 {
            let mut batch = kv.begin().unwrap();
            batch.put(Cf::Raw, b"k", &[n]).unwrap();
            batch.commit().unwrap();
        }
        vfs::inject(dir.path(), Fault::SyncFails, 0);
        kv.checkpoint().unwrap_err();
        drop(kv);
        vfs::repair(dir.path());
        let restarted = open();
        vfs::inject(dir.path(), Fault::Dead, 0);
        drop(restarted);
        vfs::lose_power(dir.path(), seed);
        assert_eq!(
            open().begin().unwrap().get(Cf::Raw, b"k").unwrap(),
            Some(vec![4]),
            "seed {seed}"
        );
    }
}

/// Appends entries of 2 MiB up to `last`, and purges all but the last one. Four of them fill a segment.
fn fill_log(log: &mut LogDb, acked: &mut u64, last: u64) -> Result<(), StoreError> {
    (*acked + 1..=last).try_for_each(|index| {
        let entry = LogEntry {
            index,
            term: 1,
            data: vec![index as u8; 2 << 20],
            ..LogEntry::default()
        };
        log.commit(&[LogWrite::Append(1, vec![entry]), LogWrite::Purge(1, index - 1, 1)])?;
        *acked = index;
        log.compact()
    })
}

#[test]
fn a_power_loss_while_a_segment_file_is_reused_loses_nothing() {
    vfs::install();
    // The points cover the zeroing, the rename, the first commit into the reused file, and the start of the next fold.
    for point in 1..=10 {
        let tmp = tempfile::tempdir().unwrap();
        let dir = StoreDir::open(&tmp.path().canonicalize().unwrap(), Identity { cluster: 7, node: 1 }).unwrap();
        let (durable, mut acked) = (DurableIndexes::new(), 0);
        let (mut kv, _) = KvDb::open(&dir, durable.clone()).unwrap();
        let mut batch = kv.begin().unwrap();
        let region = Region {
            id: 1,
            ..Region::default()
        };
        batch
            .put_region(&RegionState {
                region,
                applied: 100,
                ..RegionState::default()
            })
            .unwrap();
        batch.commit().unwrap();
        kv.checkpoint().unwrap();
        let (mut log, _) = LogDb::open(&dir, durable.clone()).unwrap();
        let vote = HardState {
            term: 1,
            vote: 5,
            commit: 0,
        };
        log.commit(&[LogWrite::State(1, vote)]).unwrap();
        fill_log(&mut log, &mut acked, 8).unwrap();
        let spare = dir.path().join("raft-0.spare");
        assert!(spare.exists());
        vfs::inject(dir.path(), Fault::Dead, point);
        assert!(fill_log(&mut log, &mut acked, 10).is_err());
        assert_eq!(spare.exists(), point <= 3);
        drop((log, kv));
        vfs::lose_power(dir.path(), point);
        // Recovery could take an old value for a commit, so none may be left where the new commit has begun.
        for file in std::fs::read_dir(dir.path()).unwrap() {
            let bytes = std::fs::read(file.unwrap().path()).unwrap();
            let holds = |entry: u8| bytes.chunks(512).take(4100).any(|sector| sector == [entry; 512]);
            assert!(!holds(9) || !(holds(1) || holds(2)), "point {point}");
        }
        let found = LogDb::open(&dir, durable).unwrap().1.remove(0);
        let last = found.entries.last().unwrap();
        assert!((acked..=acked + 1).contains(&last.index), "point {point}");
        assert!(last.data == vec![last.index as u8; 2 << 20]);
        assert_eq!(found.hard, vote);
        assert!(!spare.exists());
    }
}
