//! Decides what garbage collection may delete, so that a step of the clock deletes nothing early.

use std::{
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use qd_kv_model::Ts;
use qd_os::clock::{ClockFile, ClockReading};
use tokio::task::spawn_blocking;

use crate::Cluster;

/// The history of the issued timestamps. They follow the clock of the root region's leader, and never go back.
const TIMESTAMP_HISTORY: &str = "timestamp-clock";

impl Cluster {
    /// Returns the time, in Unix seconds, up to which expired raw keys may be deleted.
    pub(crate) async fn expiry_limit(&self) -> u64 {
        let root = self.settings().root.clone();
        let limit = spawn_blocking(move || expiry_limit(&root, ClockReading::now()));
        limit.await.unwrap_or(0)
    }

    /// Returns a timestamp that was issued at least `keep` ago, if one is known. `issued` is a fresh timestamp.
    pub(crate) async fn version_limit(&self, issued: Ts, keep: Duration) -> Option<Ts> {
        let (root, now) = (self.settings().root.clone(), ClockReading::now());
        let limit = spawn_blocking(move || version_limit(&root, issued, now, keep));
        limit.await.ok()?
    }
}

fn since_epoch(time: SystemTime) -> Duration {
    time.duration_since(UNIX_EPOCH).unwrap_or_default()
}

fn expiry_limit(root: &Path, now: ClockReading) -> u64 {
    let settled = ClockFile::in_directory(root).record(now).settled_time();
    since_epoch(settled).as_secs()
}

fn version_limit(root: &Path, issued: Ts, now: ClockReading, keep: Duration) -> Option<Ts> {
    let physical = Duration::from_millis(issued.physical_ms());
    let mut file = ClockFile::load(root.join(TIMESTAMP_HISTORY));
    let history = file.record(ClockReading::new(now.boot_id, now.uptime, UNIX_EPOCH + physical));
    let cutoff = since_epoch(history.cutoff(keep)?).min(physical.saturating_sub(keep));
    Some(Ts::compose(cutoff.as_millis() as u64, 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u64 = 1_700_000_000;
    const YEAR: u64 = 365 * 86_400;

    fn reading(uptime: u64, wall: u64) -> ClockReading {
        ClockReading::new(1, Duration::from_secs(uptime), UNIX_EPOCH + Duration::from_secs(wall))
    }

    #[test]
    fn keys_do_not_expire_by_a_step_forward_even_after_a_restart() {
        let root = tempfile::tempdir().unwrap();
        let limit = |uptime, wall| expiry_limit(root.path(), reading(uptime, wall));
        assert_eq!(limit(0, START), START);
        assert_eq!(limit(60, START + YEAR + 60), START + 60);
        assert_eq!(limit(120, START + 120), START + 120);
    }

    #[test]
    fn versions_last_their_full_time_across_a_step() {
        let root = tempfile::tempdir().unwrap();
        let safe_point = |uptime, issued: u64| {
            let (issued, keep) = (Ts::compose(issued * 1000, 0), Duration::from_secs(600));
            let point = version_limit(root.path(), issued, reading(uptime, START), keep);
            point.map(|point| point.physical_ms() / 1000)
        };
        assert_eq!(safe_point(0, START), None);
        assert_eq!(safe_point(900, START + 900), Some(START + 300));
        assert_eq!(safe_point(960, START + YEAR + 960), Some(START + 360));
        // Once the clock is corrected, timestamps advance at half speed.
        assert_eq!(safe_point(1600, START + YEAR + 1280), Some(START + YEAR + 680));
    }
}
