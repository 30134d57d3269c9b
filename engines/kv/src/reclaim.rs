//! Reclaims the disk space, memory and regions that deleted data occupied.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use qd_kv_model::{Cf, Direction, Range, Region, RegionId, Snapshot};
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

/// The state of a region since its range last changed.
#[derive(Debug)]
pub(crate) struct RegionActivity {
    /// `None` after a failed merge, whose rollback changes the version.
    version: Option<u64>,
    last_write: Option<Instant>,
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
            let (id, version, now) = (route.region.id, route.region.epoch.version, Instant::now());
            let known = previous
                .remove(&id)
                .filter(|known| known.version.is_none_or(|known| known == version));
            let fresh = RegionActivity {
                version: Some(version),
                last_write: None,
                next_check: now + MIN_UNUSED_AGE,
            };
            let state = activity.entry(id).or_insert(known.unwrap_or(fresh));
            // The last write may have gone through an earlier leader.
            let services = self
                .members()
                .into_iter()
                .filter_map(|member| self.service(member.node()));
            let last_write = services.filter_map(|service| service.last_write(&route.region)).max();
            if let Some(at) = last_write.filter(|_| last_write > state.last_write) {
                (state.last_write, state.next_check) = (last_write, at + QUIET_TIME);
            }
            let Some(service) = self.leader(id).filter(|_| now >= state.next_check) else {
                continue;
            };
            let member = service.member().clone();
            let check = tokio::task::spawn_blocking(move || is_empty(&member, &route.region));
            let has_failed = check.await.unwrap_or(false) && self.merge(id).await.is_err();
            state.version = (!has_failed).then_some(version);
            state.next_check = Instant::now() + if has_failed { QUIET_TIME } else { MIN_UNUSED_AGE };
        }
    }
}
