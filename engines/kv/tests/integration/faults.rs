//! Nothing that was acknowledged is lost to torn pages, failed syncs or a full disk. `QD_KV_FAULTS=500` runs more rounds.

use std::path::Path;

use qd_kv::multi_raft::Outcome;
use qd_kv::{Cluster, ROOT};
use qd_kv_model::{Cf, Modify, Snapshot};

use crate::vfs::{self, Fault};
use crate::{start, until};

/// Write `n` goes to key `n % KEYS`, so pages are both overwritten and added.
const KEYS: u64 = 200;

fn rounds() -> u64 {
    std::env::var("QD_KV_FAULTS").map_or(15, |n| n.parse().unwrap())
}

fn key(n: u64) -> Vec<u8> {
    format!("k{}", n % KEYS).into_bytes()
}

fn value(n: u64) -> Vec<u8> {
    n.to_be_bytes().repeat(128)
}

/// Writes until a node has failed. Returns how many writes were acknowledged by then, counting on from `acked`.
async fn write_until_failure(cluster: &Cluster, mut acked: u64) -> u64 {
    let load = async {
        loop {
            write(cluster, acked).await;
            acked += 1;
        }
    };
    tokio::select! {
        _ = load => {}
        _ = until("a failure", async || cluster.failure()) => {}
    }
    acked
}

async fn write(cluster: &Cluster, n: u64) {
    until("an acknowledgement", async || {
        let put = vec![Modify::Put(Cf::Raw, key(n), value(n))];
        let outcome = cluster.leader(ROOT)?.member().propose(ROOT, None, put).await;
        (outcome == Ok(Outcome::Written)).then_some(())
    })
    .await;
}

/// Whether every replica has every acknowledged write. The one after them may be there too.
async fn has_all(cluster: &Cluster, acked: u64) -> bool {
    if let Some(why) = cluster.failure() {
        println!("{why}");
        return false;
    }
    for member in cluster.members() {
        until("a replica that has caught up", async || member.confirm(ROOT).await.ok()).await;
        let view = member.view().unwrap();
        for n in acked.saturating_sub(KEYS)..acked {
            let found = view.get(Cf::Raw, &key(n)).unwrap();
            if found != Some(value(n)) && !(key(n) == key(acked) && found == Some(value(acked))) {
                return false;
            }
        }
    }
    true
}

fn cut_power(cluster: Cluster, dir: &Path, seed: u64) -> usize {
    vfs::inject(dir, Fault::Dead, 0);
    drop(cluster);
    vfs::lose_power(dir, seed)
}

#[tokio::test]
async fn a_loss_of_power_tears_pages_and_loses_nothing() {
    // A single node has no replica to recover from.
    for nodes in [1, 3] {
        let tmp = tempfile::tempdir().unwrap();
        let dir = &tmp.path().canonicalize().unwrap();
        let (mut acked, mut torn) = (0, 0);
        for round in 0..=rounds() {
            let cluster = start(dir, nodes).unwrap();
            assert!(has_all(&cluster, acked).await, "{nodes} nodes, round {round}");
            for _ in 0..10 {
                write(&cluster, acked).await;
                acked += 1;
            }
            vfs::inject(dir, Fault::Dead, round * 37 % (100 * nodes));
            if round % 2 == 0 {
                acked = write_until_failure(&cluster, acked).await;
            } else {
                // Lose power during the commits and checkpoints of kv.db.
                let _ = cluster.shut_down();
            }
            torn += cut_power(cluster, dir, round);
        }
        println!(
            "{nodes} nodes: {} power cuts, {torn} sectors lost, {acked} acknowledged writes kept",
            rounds()
        );
        assert!(torn > 0);
    }
}

#[tokio::test]
async fn a_node_stops_at_a_failed_sync_or_write_and_comes_back() {
    for nodes in [1, 3] {
        let tmp = tempfile::tempdir().unwrap();
        let dir = &tmp.path().canonicalize().unwrap();
        let mut acked = 0;
        for round in 0..=rounds() {
            let cluster = start(dir, nodes).unwrap();
            assert!(has_all(&cluster, acked).await, "{nodes} nodes, round {round}");
            let (fault, words) = [
                (Fault::SyncFails, "disk I/O error"),
                (Fault::Full, "disk is full"),
                (Fault::Dead, "disk I/O error"),
            ][round as usize % 3];
            let node = 1 + round / 3 % nodes;
            let disk = dir.join(node.to_string());
            vfs::inject(&disk, fault, round * 13 % 50);
            acked = write_until_failure(&cluster, acked).await;
            let why = cluster.failure().unwrap();
            assert!(why.contains(words) && why.contains(disk.to_str().unwrap()), "{why}");
            assert!(
                cluster.member(node).unwrap().confirm(ROOT).await.is_err(),
                "it serves no more"
            );
            cluster.stop_member(node).unwrap();
            vfs::repair(&disk);
            cluster.start_member(node).unwrap();
            // What is acknowledged now must not rest on sectors whose sync failed.
            write(&cluster, acked).await;
            acked += 1;
            cut_power(cluster, dir, round / 3);
        }
        println!(
            "{nodes} nodes: {} failed syncs and writes, {acked} acknowledged writes kept",
            rounds()
        );
    }
}

#[tokio::test]
async fn a_sync_that_is_dropped_is_noticed() {
    let tmp = tempfile::tempdir().unwrap();
    let dir = &tmp.path().canonicalize().unwrap();
    let cluster = start(dir, 1).unwrap();
    vfs::inject(dir, Fault::SyncLies, 0);
    write(&cluster, 0).await;
    cut_power(cluster, dir, 0);
    let refusal = start(dir, 1).unwrap_err().to_string();
    assert!(refusal.contains(".log: damaged: the file ends at write"), "{refusal}");
    // Without `raft.seq` the node starts, and these tests detect the loss.
    std::fs::remove_file(dir.join("1/raft.seq")).unwrap();
    assert!(!has_all(&start(dir, 1).unwrap(), 1).await);
}
