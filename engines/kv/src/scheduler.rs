//! Background maintenance: restarts failed members, splits large regions, balances leaders and replicas, replaces lost
//! replicas, and deletes old versions and expired raw keys.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use qd_kv_model::{NodeId, Region, RegionId, Role, Ts};

use tokio::time::{sleep, timeout};

use crate::{Cluster, MemberState, RegionRef, Service, ServiceError};

const ROUND_INTERVAL: Duration = Duration::from_millis(500);
const GC_INTERVAL: Duration = Duration::from_secs(60);
/// The logs are emptied after an interval in which fewer bytes were appended to them.
const QUIET_BYTES: u64 = 1 << 20;
/// No space is reclaimed after an interval with more bytes per member, because new writes are about to reuse it.
const BUSY_BYTES: u64 = 64 << 20;
/// Initial and maximum backoff before restarting a failed member.
const MIN_RESTART_BACKOFF: Duration = Duration::from_secs(1);
const MAX_RESTART_BACKOFF: Duration = Duration::from_secs(30);
/// The longest wait after an attempt that failed quickly, as it does on a full disk.
const QUICK_RETRY: Duration = Duration::from_secs(4);
/// The target number of replicas per region, given enough nodes.
const REPLICAS: usize = 3;
/// Locks per scan.
const LOCK_BATCH: usize = 1024;
/// A round that takes longer, for example on a paused or isolated leader, is abandoned and retried.
const ROUND_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
struct SchedulerState {
    /// Each region's write counter when its size was last measured.
    grown: HashMap<RegionId, u64>,
    /// The time at which each node with replicas went down.
    down: BTreeMap<NodeId, Instant>,
}

impl Cluster {
    /// Runs background maintenance until the future is dropped.
    pub async fn run_scheduler(&self) {
        let restart = async {
            let mut failed = BTreeMap::new();
            loop {
                sleep(ROUND_INTERVAL).await;
                self.restart_failed(&mut failed).await;
                self.enroll_new_members().await;
                for identity in self.identities() {
                    identity.sync_marks().await;
                }
            }
        };
        // Failures are ignored, because the next round retries.
        let schedule = async {
            let mut memory = SchedulerState::default();
            loop {
                sleep(ROUND_INTERVAL).await;
                let round = async {
                    self.split_grown(&mut memory).await;
                    self.replicate(&mut memory).await;
                    self.spread_leaders().await;
                };
                let _ = timeout(ROUND_TIMEOUT, round).await;
            }
        };
        let collect = async {
            let log_bytes = || self.members().iter().map(|member| member.stats().bytes).sum::<u64>();
            // A step during the first interval needs a reading of the clock before it.
            self.expiry_limit().await;
            loop {
                let before = log_bytes();
                sleep(GC_INTERVAL).await;
                let written = log_bytes().abs_diff(before);
                let _ = timeout(10 * GC_INTERVAL, self.collect()).await;
                if written < BUSY_BYTES * self.settings().members.len() as u64 {
                    self.reclaim_space(written < QUIET_BYTES).await;
                }
            }
        };
        let merge = async {
            let mut activity = HashMap::new();
            loop {
                sleep(ROUND_INTERVAL).await;
                let _ = timeout(10 * GC_INTERVAL, self.merge_empty(&mut activity)).await;
            }
        };
        tokio::join!(restart, schedule, collect, merge);
    }

    async fn restart_failed(&self, failed: &mut BTreeMap<NodeId, (Instant, Duration)>) {
        for node in self.settings().members.clone() {
            if !matches!(self.state(node), MemberState::Failed(_)) {
                continue;
            }
            let (since, wait) = *failed.entry(node).or_insert((Instant::now(), MIN_RESTART_BACKOFF));
            if since.elapsed() >= wait {
                let (this, start) = (self.clone(), Instant::now());
                let _ = tokio::task::spawn_blocking(move || this.start_member(node)).await;
                let limit = (start.elapsed() * 10).clamp(QUICK_RETRY, MAX_RESTART_BACKOFF);
                failed.insert(node, (Instant::now(), (wait * 2).min(limit)));
            }
        }
    }

    async fn split_grown(&self, memory: &mut SchedulerState) {
        let most = self.settings().region_bytes;
        for route in self.routes() {
            let region = route.region.id;
            let Some(service) = self.leader(region) else { continue };
            let written = service.traffic(region).bytes;
            let known = memory.grown.entry(region).or_default();
            // The counter is per node, so it restarts when the leader changes.
            if written < *known {
                *known = 0;
            }
            if written - *known < most / 4 {
                continue;
            }
            *known = written;
            if let Ok((size, Some(key))) = service.measure(region, most * 4).await
                && size >= most
            {
                let _ = self.split(key).await;
            }
        }
    }

    /// Moves one leader per round, and only on a clear imbalance, so that manual transfers are not undone.
    async fn spread_leaders(&self) {
        let mut led: BTreeMap<NodeId, Vec<_>> = self.nodes().into_iter().map(|n| (n, Vec::new())).collect();
        for r in self.routes() {
            if let Some(l) = r.leader
                && let Some(all) = led.get_mut(&l.node)
            {
                all.push(r.region);
            }
        }
        let most = led.iter().max_by_key(|(_, all)| all.len());
        let least = led.iter().min_by_key(|(_, all)| all.len());
        if let (Some((_, many)), Some((to, few))) = (most, least)
            && many.len() >= few.len() + 3
            && let Some(region) = many.iter().rfind(|r| r.peer_on(*to).is_some())
        {
            let _ = self.transfer_leader(region.id, *to).await;
        }
    }

    /// Runs the operator that [`plan`] chooses for each locally led region.
    async fn replicate(&self, memory: &mut SchedulerState) {
        let (routes, up) = (self.routes(), self.nodes());
        let mut load: BTreeMap<NodeId, usize> = up.iter().map(|n| (*n, 0)).collect();
        memory.down.retain(|node, _| !up.contains(node));
        for peer in routes.iter().flat_map(|r| &r.region.peers) {
            match load.get_mut(&peer.node) {
                Some(count) => *count += 1,
                None => {
                    memory.down.entry(peer.node).or_insert_with(Instant::now);
                }
            }
        }
        let lost = |node| {
            memory
                .down
                .get(&node)
                .is_some_and(|since| since.elapsed() > self.settings().max_down_time)
        };
        for route in routes {
            let region = route.region.id;
            let Some(leader) = self
                .leader(region)
                .map(|s| s.member().node())
                .filter(|n| up.contains(n))
            else {
                continue;
            };
            let done = match plan(&route.region, leader, &load, lost) {
                None => continue,
                Some(Operator::Add(node)) => self.add_peer(region, node).await,
                Some(Operator::Move { from, to }) => self.move_peer(region, from, to).await,
            };
            let Ok(now) = done else { continue };
            for (node, count) in &mut load {
                *count = *count + usize::from(now.peer_on(*node).is_some())
                    - usize::from(route.region.peer_on(*node).is_some());
            }
        }
    }

    fn led(&self) -> Vec<(RegionId, Service)> {
        let routes = self.routes().into_iter();
        routes
            .filter_map(|r| Some((r.region.id, self.leader(r.region.id)?)))
            .collect()
    }

    async fn collect(&self) -> Result<(), ServiceError> {
        let expiry_limit = self.expiry_limit().await;
        for (region, service) in self.led() {
            service.expire_until(region, expiry_limit).await?;
        }
        let keep = self.settings().keep_versions;
        if keep.is_zero() {
            return Ok(());
        }
        let now = self.placement().now().await?;
        let Some(to) = self.version_limit(now, keep).await else {
            return Ok(());
        };
        let led = self.led();
        if let Some(safe_point) = self.advance_safe_point(&led, to).await? {
            for (region, service) in &led {
                service.collect_if_changed(*region, safe_point).await?;
            }
        }
        Ok(())
    }

    /// Garbage-collects versions before `to`, or before the oldest live transaction if that is earlier. Returns the
    /// number of records deleted. Fails if no timestamp is available or a region cannot be read.
    pub async fn compact(&self, to: Ts) -> Result<usize, ServiceError> {
        let (led, mut gone) = (self.led(), 0);
        if let Some(safe_point) = self.advance_safe_point(&led, to).await? {
            for (region, service) in &led {
                gone += service.collect(*region, safe_point).await?;
            }
        }
        Ok(gone)
    }

    /// Moves the safe point towards `to` and returns it. Returns `None` if there are too many live locks to examine.
    async fn advance_safe_point(&self, led: &[(RegionId, Service)], mut to: Ts) -> Result<Option<Ts>, ServiceError> {
        if led.len() == self.routes().len() {
            for (region, service) in led {
                let at = RegionRef {
                    region: *region,
                    epoch: None,
                };
                loop {
                    let locks = service.locks(at, (Vec::new(), Vec::new()), to, LOCK_BATCH).await?;
                    let mut all = true;
                    for locked in &locks {
                        if !self.resolve(locked).await? {
                            all = false;
                            to = to.min(locked.lock.start_ts.prev());
                        }
                    }
                    match (locks.len() == LOCK_BATCH, all) {
                        (false, _) => break,
                        (true, true) => {}
                        // The page has live locks, and older ones may follow it.
                        (true, false) => return Ok(None),
                    }
                }
            }
            to = self.placement().raise_safe_point(to).await?;
        } else if let Some(abroad) = &self.settings().abroad {
            to = self
                .placement()
                .raise_safe_point(abroad.resolve_locks(to).await?)
                .await?;
        } else {
            // A region without a leader may have unknown locks, so do not advance the safe point.
            to = self.placement().safe_point().await?;
        }
        Ok(Some(to))
    }
}

/// A change to a region's replicas.
#[derive(Debug, PartialEq, Eq)]
enum Operator {
    Add(NodeId),
    Move { from: NodeId, to: NodeId },
}

/// Chooses a region's next change: add a missing replica, replace a lost one, or move one off a crowded node. `load`
/// has the replica count of each live node.
fn plan(
    region: &Region,
    leader: NodeId,
    load: &BTreeMap<NodeId, usize>,
    lost: impl Fn(NodeId) -> bool,
) -> Option<Operator> {
    if region.is_joint() {
        return None;
    }
    let voters: Vec<NodeId> = region
        .peers
        .iter()
        .filter(|p| p.role == Role::Voter)
        .map(|p| p.node)
        .collect();
    // Prefer a node with a learner, which already has the data.
    let spare = load.iter().filter(|(node, _)| !voters.contains(node));
    let (&to, &fewest) = spare.min_by_key(|(node, count)| (region.peer_on(**node).is_none(), **count))?;
    if voters.len() < REPLICAS {
        return Some(Operator::Add(to));
    }
    if let Some(&from) = voters.iter().find(|node| lost(**node)) {
        return Some(Operator::Move { from, to });
    }
    let healthy = region.peers.len() == voters.len() && voters.iter().all(|node| load.contains_key(node));
    let (&from, &most) = load
        .iter()
        .filter(|(node, _)| **node != leader && voters.contains(node))
        .max_by_key(|(_, count)| **count)?;
    // Only move on a clear imbalance, so that manual moves are not undone.
    (healthy && most >= fewest + 3).then_some(Operator::Move { from, to })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_are_completed_replaced_and_spread() {
        let on = |nodes: &[NodeId]| Region {
            peers: nodes
                .iter()
                .map(|&node| qd_kv_model::Peer {
                    id: node,
                    node,
                    role: Role::Voter,
                })
                .collect(),
            ..Region::default()
        };
        let even = [(1, 5), (2, 5), (3, 5), (4, 4)].into();
        assert_eq!(plan(&on(&[1, 2]), 1, &even, |_| false), Some(Operator::Add(4)));
        assert_eq!(plan(&on(&[1, 2, 3]), 1, &even, |_| false), None);
        assert_eq!(plan(&on(&[1, 2, 9]), 1, &even, |_| false), None);
        assert_eq!(
            plan(&on(&[1, 2, 9]), 1, &even, |n| n == 9),
            Some(Operator::Move { from: 9, to: 4 })
        );
        let uneven = [(1, 9), (2, 6), (3, 5), (4, 0)].into();
        assert_eq!(
            plan(&on(&[1, 2, 3]), 1, &uneven, |_| false),
            Some(Operator::Move { from: 2, to: 4 })
        );
    }
}
