//! Follower reads, stale reads and watches.

use qd_kv::{Cluster, ROOT, ReadMode, RegionRef, WatchEvent, WriteResult};
use qd_kv_model::{Cf, Modify, RawValue, Space, Ts};

use crate::{start, until};

async fn put(cluster: &Cluster, space: Space, key: &[u8], value: u8) -> Ts {
    until("a write", async || {
        match cluster.write(space, key, Some(vec![value]), None).await {
            Ok(WriteResult::Done(ts)) => Some(ts),
            _ => None,
        }
    })
    .await
}

async fn read(cluster: &Cluster, node: u64, mode: fn(Ts) -> ReadMode, ts: Ts) -> Option<Vec<u8>> {
    let at = RegionRef {
        region: ROOT,
        epoch: None,
    };
    let (replica, at) = cluster.replica(cluster.service(node)?, at, mode(ts)).await.ok()?;
    let (_, value) = replica.get(at, vec![b"k".to_vec()], ts, vec![]).await.ok()?.pop()?;
    Some(value.unwrap().unwrap())
}

#[tokio::test]
async fn a_replica_that_is_cut_off_answers_only_what_is_resolved() {
    let tmp = tempfile::tempdir().unwrap();
    let cluster = start(tmp.path(), 3).unwrap();
    let old = put(&cluster, Space::Txn, b"k", 1).await;
    let node = until("a leader", async || cluster.placement().node()).await % 3 + 1;
    // A one-phase commit may be ahead of the latest allocated timestamp.
    until("a timestamp", async || cluster.placement().now().await.ok()).await;
    assert_eq!(
        until("a stale read", async || read(&cluster, node, ReadMode::Stale, old)
            .await)
        .await,
        [1]
    );
    cluster.isolate(node, true);
    let new = put(&cluster, Space::Txn, b"k", 2).await;
    assert_eq!(read(&cluster, node, ReadMode::Stale, old).await, Some(vec![1]));
    assert_eq!(read(&cluster, node, ReadMode::Stale, new).await, None);
    assert_eq!(read(&cluster, node, ReadMode::Follower, new).await, None);
    cluster.isolate(node, false);
    assert_eq!(
        until("a follower read", async || read(
            &cluster,
            node,
            ReadMode::Follower,
            new
        )
        .await)
        .await,
        [2]
    );
}

#[tokio::test]
async fn a_watch_delivers_each_commit_once_during_partitions() {
    let tmp = tempfile::tempdir().unwrap();
    let cluster = start(tmp.path(), 3).unwrap();
    let mut last = put(&cluster, Space::Txn, b"k", 0).await;
    let mut watch = cluster.watch(Space::Txn, b"k", b"l", last);
    for node in 1..=3 {
        cluster.isolate(node, true);
        let written = put(&cluster, Space::Txn, b"k", 1).await;
        while last < written {
            let at = until("a change", async || match watch.next().await {
                Ok(WatchEvent::Change(c)) => Some(c.at),
                _ => None,
            })
            .await;
            assert!(at > last, "a commit was delivered twice");
            last = at;
        }
        cluster.isolate(node, false);
    }
}

#[tokio::test]
async fn a_watch_omits_a_rejected_write() {
    let tmp = tempfile::tempdir().unwrap();
    let cluster = start(tmp.path(), 1).unwrap();
    until("a split", async || cluster.split(Space::Txn.stored(b"m")).await.ok()).await;
    let mut watch = cluster.watch(Space::Raw, b"", b"", Ts::ZERO);
    let astray = Modify::Put(Cf::Raw, Space::Raw.stored(b"astray"), RawValue::encode(0, b""));
    cluster.members()[0].propose(ROOT, None, vec![astray]).await.unwrap();
    put(&cluster, Space::Raw, b"real", 1).await;
    let first = until("a change", async || match watch.next().await {
        Ok(WatchEvent::Change(c)) => Some(c.key),
        _ => None,
    });
    assert_eq!(first.await, b"real");
}
