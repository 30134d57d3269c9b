//! Tests of whole clusters with real threads and files: disk faults, replica reads and kills.

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "tests may panic and print"
)]

mod crash_points;
mod faults;
mod killed;
mod maintenance;
mod reads;
mod three_nodes;
mod txn;
mod vfs;

use std::path::Path;
use std::time::{Duration, Instant};

use qd_kv::{Cluster, Settings, StartError};

fn start(dir: &Path, nodes: u64) -> Result<Cluster, StartError> {
    vfs::install();
    Cluster::start(Settings {
        tick: Duration::from_millis(20),
        ..Settings::local(dir.to_owned(), 7, nodes)
    })
}

/// Retries until `attempt` returns a value.
async fn until<T>(what: &str, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        if let Ok(Some(answer)) = tokio::time::timeout(Duration::from_secs(10), attempt()).await {
            return answer;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
