//! Reclaims the disk space, memory and regions that deleted data occupied.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use qd_kv_model::{Cf, Direction, NodeId, Range, Region, RegionId, Snapshot};
use tokio::time::timeout;

use crate::{Cluster, MemberHandle};

/// How long a replica may take to catch up before its space is reclaimed without the latest deletions.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// After this time the caller stops waiting, and the work continues in the background.
const RECLAIM_TIMEOUT: Duration = Duration::from_secs(20);
/// A region that was never written is merged only at this age, because it was probably split off in advance.
const MIN_UNUSED_AGE: Duration = Duration::from_secs(3600);
/// A region is checked when it has had no writes for this long.
const QUIET_TIME: Duration = Duration::from_secs(5);

/// The writes to a region since its range or leader last changed.
#[derive(Debug)]
pub(crate) struct RegionActivity {
    version_and_leader: (u64, NodeId),
    bytes_written: u64,
    next_check: Instant,
}

fn is_empty(member: &MemberHandle, region: &Region) -> bool {
    let range = Range::new(&region.start, &region.end);
    let has_no_rows = |view: &crate::View, cf| {
        view.scan(cf, range, 1, Direction::Forward)
            .is_ok_and(|rows| rows.is_empty())
    };
    member
        .view()
        .is_ok_and(|view| Cf::ALL.into_iter().all(|cf| has_no_rows(&view, cf)))
}

impl Cluster {
    /// Returns the disk space and memory of deleted data to the system, on the nodes of this process.
    pub async fn reclaim(&self) {
        self.reclaim_space(true).await;
    }

    pub(crate) async fn reclaim_space(&self, includes_logs: bool) {
        for member in self.members().into_iter().filter(|member| !member.is_paused()) {
            let regions: Vec<RegionId> = member.replicas().iter().map(|replica| replica.region.id).collect();
            let catch_up = async {
                for region in regions {
                    let _ = member.confirm(region).await;
                }
            };
            let _ = timeout(CATCH_UP_TIMEOUT, catch_up).await;
            let _ = timeout(RECLAIM_TIMEOUT, member.reclaim(includes_logs)).await;
        }
        let _ = tokio::task::spawn_blocking(qd_os::memory::trim).await;
    }

    /// Merges each empty region that is led here into its left neighbour.
    pub(crate) async fn merge_empty(&self, activity: &mut HashMap<RegionId, RegionActivity>) {
        let mut previous = std::mem::take(activity);
        // From left to right, because a merge changes the version of its target.
        for route in self.routes().into_iter().filter(|route| !route.region.start.is_empty()) {
            let id = route.region.id;
            let Some(service) = self.leader(id) else { continue };
            let (member, now) = (service.member().clone(), Instant::now());
            let current = RegionActivity {
                version_and_leader: (route.region.epoch.version, member.node()),
                bytes_written: service.traffic(id).bytes,
                next_check: now + MIN_UNUSED_AGE,
            };
            let known = previous
                .remove(&id)
                .filter(|known| known.version_and_leader == current.version_and_leader);
            let updated = match known {
                Some(known) if known.bytes_written != current.bytes_written => RegionActivity {
                    next_check: now + QUIET_TIME,
                    ..current
                },
                Some(known) if now < known.next_check => known,
                Some(_) => {
                    if tokio::task::spawn_blocking(move || is_empty(&member, &route.region))
                        .await
                        .unwrap_or(false)
                    {
                        let _ = self.merge(id).await;
                    }
                    current
                }
                None => current,
            };
            activity.insert(id, updated);
        }
    }
}
