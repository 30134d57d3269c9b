//! The change feed as records: one for each key that is written or deleted, by whatever client.

use std::time::Duration;

use qd_core::supervise::Context;
use qd_core::{Record, Severity};
use qd_kv::{Cluster, Told};
use qd_kv_model::{Space, Ts};

use super::KvEngine;

/// Bytes of a value that its record has.
const SHOWN: usize = 256;
/// The pause while the cluster has no leader.
const RETRY: Duration = Duration::from_millis(100);

/// Publishes the changes of both kinds of keys for as long as this life of the engine lasts.
pub(super) fn publish(cluster: &Cluster, cx: &Context<KvEngine>) {
    // From a moment, and not from whenever the watch has begun: the first write may come with the first leader.
    let since = Ts::compose(cx.now().wall.0.unsigned_abs() / 1_000_000, 0);
    for space in [Space::Txn, Space::Raw] {
        let mut watch = cluster.watch(space, b"", b"", since);
        let (records, clock, source, mut stop) = (cx.records(), cx.clock(), cx.source().clone(), cx.stop_token());
        let follow = async move {
            loop {
                let change = match watch.next().await {
                    Ok(Told::Change(change)) => change,
                    Ok(_) => continue,
                    Err(_) => {
                        tokio::time::sleep(RETRY).await;
                        continue;
                    }
                };
                let key = String::from_utf8_lossy(&change.key);
                let record = Record::build(&source, clock.now(), Severity::Info)
                    .field("key", &*key)
                    .field("raw", space == Space::Raw);
                let record = match change
                    .value
                    .as_ref()
                    .map(|v| String::from_utf8_lossy(&v[..v.len().min(SHOWN)]))
                {
                    // In quotes, so that the recorder covers all of a secret.
                    Some(value) => record.field("event", "put").field("value", &*value).body(format!(
                        "put {key} = \"{}\"",
                        value.trim_end().replace('"', "'").replace('\n', " ")
                    )),
                    None => record.field("event", "delete").body(format!("delete {key}")),
                };
                records.offer(record.finish());
            }
        };
        cx.spawn(async move {
            tokio::select! {
                () = follow => {}
                () = stop.wait() => {}
            }
        });
    }
}
