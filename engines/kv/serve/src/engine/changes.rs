//! Publishes the change feed as records, one for each key that any client writes or deletes.

use std::time::Duration;

use qd_core::supervise::Context;
use qd_core::{Record, Severity};
use qd_kv::{Cluster, WatchEvent};
use qd_kv_model::{Space, Ts};

use super::KvEngine;

/// Maximum bytes of a value in a record.
const MAX_RECORD_VALUE: usize = 256;
/// The pause while the cluster has no leader.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Publishes the changes of both key spaces until this run of the engine ends.
pub(super) fn publish(cluster: &Cluster, cx: &Context<KvEngine>) {
    // Start from a timestamp, because the first write may arrive before the watch is established.
    let since = Ts::compose(cx.now().wall.0.unsigned_abs() / 1_000_000, 0);
    for space in [Space::Txn, Space::Raw] {
        let mut watch = cluster.watch(space, b"", b"", since);
        let (records, clock, source, mut stop) = (cx.records(), cx.clock(), cx.source().clone(), cx.stop_token());
        let follow = async move {
            loop {
                let change = match watch.next().await {
                    Ok(WatchEvent::Change(change)) => change,
                    Ok(_) => continue,
                    Err(_) => {
                        tokio::time::sleep(RETRY_DELAY).await;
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
                    .map(|v| String::from_utf8_lossy(&v[..v.len().min(MAX_RECORD_VALUE)]))
                {
                    // Quote the value so that the recorder redacts the whole of a secret.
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
