//! Tests of the clients, logs and the engine against a mock daemon.

mod client;
mod engine;
mod health;
mod log_tail;
mod logs;
mod mock;

use std::time::{Duration, Instant};

use mock::MockDaemon;

const TIMEOUT: Duration = Duration::from_secs(120);

fn daemon(names: &[&str]) -> (tempfile::TempDir, MockDaemon) {
    let dir = tempfile::tempdir().unwrap();
    let daemon = MockDaemon::start(dir.path(), names);
    (dir, daemon)
}

async fn until<T>(what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(value) = condition() {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
