//! Range watches: past commits since a timestamp, then live changes, with periodic resolved timestamps.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use qd_kv_model::{Cf, Direction, NodeId, Range, Snapshot, Space, Ts, contains, split_ts};
use tokio::sync::broadcast::{self, error::TryRecvError};
use tokio::time::{Instant, timeout};

use crate::feed::{Change, Update, committed};
use crate::multi_raft::Refusal;
use crate::txn::TxnError;
use crate::{Cluster, MemberHandle, MemberState, Route, ServiceError};

const RESOLVE_INTERVAL: Duration = Duration::from_secs(1);

/// An event from a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchEvent {
    /// A key changed.
    Change(Change),
    /// All changes up to this timestamp were delivered, so a watch can resume from it. Sent every second; zero for raw
    /// keys.
    Resolved(Ts),
    /// Changes may have been lost, so the keys must be reread. Happens for raw keys and garbage-collected versions.
    Missed,
}

/// A watch of a range.
#[derive(Debug)]
pub struct Watch {
    cluster: Cluster,
    space: Space,
    start: Vec<u8>,
    end: Vec<u8>,
    resolved: Ts,
    /// The subscribed members: usually one, more if no node has every region of the range.
    sources: Vec<Source>,
    /// Whether changes may have been missed.
    gap: bool,
    /// Commits after `resolved` that were delivered, to drop duplicates from another source or a rescan.
    delivered: BTreeSet<(Ts, Vec<u8>)>,
    ready: VecDeque<WatchEvent>,
    due: Instant,
}

#[derive(Debug)]
struct Source {
    member: MemberHandle,
    /// The stored ranges taken from this member.
    ranges: Ranges,
    updates: broadcast::Receiver<Update>,
}

type Ranges = Vec<(Vec<u8>, Vec<u8>)>;

impl Cluster {
    /// Watches a range from `since` ([`Ts::ZERO`] for now). Raw keys have no history, so only their new changes are
    /// delivered.
    pub fn watch(&self, space: Space, start: &[u8], end: &[u8], since: Ts) -> Watch {
        let mut watch = Watch {
            cluster: self.clone(),
            space,
            start: space.stored(start),
            end: space.stored_end(end),
            resolved: since,
            sources: Vec::new(),
            gap: false,
            delivered: BTreeSet::new(),
            ready: VecDeque::new(),
            due: Instant::now(),
        };
        // On failure, `next` retries and returns the error.
        let _ = watch.subscribe();
        watch.gap = !since.is_zero();
        watch
    }
}

impl Watch {
    /// Returns the next event. Each commit is delivered once, in order per key.
    ///
    /// # Errors
    /// Fails with [`ServiceError::Refused`] while a leader is missing, and can then be retried. Also fails if the data
    /// cannot be read, or this process has no replica of part of the range.
    pub async fn next(&mut self) -> Result<WatchEvent, ServiceError> {
        loop {
            if let Some(t) = self.ready.pop_front() {
                return Ok(t);
            }
            if self.gap || self.sources.is_empty() || self.due <= Instant::now() {
                self.due = Instant::now() + RESOLVE_INTERVAL;
                self.resolve().await?;
                continue;
            }
            let updates = self.sources.iter_mut().map(|s| Box::pin(s.updates.recv()));
            let received = tokio::time::timeout_at(self.due, futures::future::select_all(updates))
                .await
                .map(|(update, source, _)| (update, source));
            if let Ok((update, source)) = received {
                self.take(source, &update.unwrap_or(Update::Gap));
            }
        }
    }

    fn take(&mut self, source: usize, update: &Update) {
        let Update::Changes(all) = update else {
            self.gap = true;
            return;
        };
        for c in all.iter() {
            let stored = c.space.stored(&c.key);
            if self.sources[source]
                .ranges
                .iter()
                .any(|(start, end)| contains(start, end, &stored))
            {
                self.deliver(c.clone());
            }
        }
    }

    fn deliver(&mut self, c: Change) {
        if c.space == Space::Raw || (c.at > self.resolved && self.delivered.insert((c.at, c.key.clone()))) {
            self.ready.push_back(WatchEvent::Change(c));
        }
    }

    /// Chooses a member for each region of the range and subscribes to it. Returns the regions with their members.
    fn subscribe(&mut self) -> Result<Vec<(Route, MemberHandle)>, ServiceError> {
        let mut members = self.cluster.members();
        members.retain(|m| self.cluster.state(m.node()) == MemberState::Up);
        let mut chosen = Vec::new();
        let mut ranges: BTreeMap<NodeId, Ranges> = BTreeMap::new();
        let mut covered = self.start.clone();
        for route in self.cluster.routes() {
            let region = &route.region;
            if !region.overlaps(Range::new(&self.start, &self.end)) {
                continue;
            }
            if !self
                .cluster
                .settings()
                .members
                .iter()
                .any(|n| region.peer_on(*n).is_some())
            {
                return Err(ServiceError::Bad(format!(
                    "this node has no replica of region {}; watch on a node that has one",
                    region.id
                )));
            }
            // Prefer a member that has a leader, then one that is already subscribed.
            let fit = members
                .iter()
                .filter_map(|m| Some((m, m.replica(region.id)?.leader == 0)));
            let best = fit.min_by_key(|(m, cut_off)| (*cut_off, !self.sources.iter().any(|s| s.member.is(m))));
            let (member, _) = best
                .filter(|_| region.contains(&covered))
                .ok_or(Refusal::NotReady(region.id))?;
            let end = if !self.end.is_empty() && region.contains(&self.end) {
                &self.end
            } else {
                &region.end
            };
            let start = std::mem::replace(&mut covered, end.clone());
            let own = ranges.entry(member.node()).or_default();
            match own.last_mut() {
                Some(last) if last.1 == start => last.1.clone_from(end),
                _ => own.push((start, end.clone())),
            }
            chosen.push((route, member.clone()));
        }
        if covered != self.end || chosen.is_empty() {
            return Err(Refusal::NotReady(crate::ROOT).into());
        }
        let same =
            |s: &Source| members.iter().any(|m| s.member.is(m)) && ranges.get(&s.member.node()) == Some(&s.ranges);
        if self.sources.len() != ranges.len() || !self.sources.iter().all(same) {
            self.gap |= !self.sources.is_empty();
            let source = |member: MemberHandle| {
                Some(Source {
                    ranges: ranges.remove(&member.node())?,
                    updates: member.changes(),
                    member,
                })
            };
            self.sources = members.into_iter().filter_map(source).collect();
        }
        Ok(chosen)
    }

    /// Fills any gap and advances the resolved timestamp.
    async fn resolve(&mut self) -> Result<(), ServiceError> {
        let regions = self.subscribe()?;
        if self.space == Space::Raw {
            self.ready.push_back(if std::mem::take(&mut self.gap) {
                WatchEvent::Missed
            } else {
                WatchEvent::Resolved(Ts::ZERO)
            });
            return Ok(());
        }
        let mut to = self.cluster.placement().now().await?;
        for (route, member) in regions {
            let barrier = async {
                let resolved = self.cluster.resolved_ts(&route, to).await?;
                member.confirm(route.region.id).await?;
                Ok::<_, ServiceError>(resolved)
            };
            to = timeout(RESOLVE_INTERVAL, barrier)
                .await
                .map_err(|_| Refusal::Timeout(route.region.id))??;
        }
        if self.gap && !self.resolved.is_zero() {
            self.rescan().await?;
        }
        self.gap = false;
        // The members published these changes before they confirmed the reads above.
        for source in 0..self.sources.len() {
            while !self.gap {
                match self.sources[source].updates.try_recv() {
                    Err(TryRecvError::Empty) => break,
                    update => self.take(source, &update.unwrap_or(Update::Gap)),
                }
            }
        }
        if !self.gap {
            self.resolved = self.resolved.max(to);
            self.delivered.retain(|(at, _)| *at > self.resolved);
            self.ready.push_back(WatchEvent::Resolved(self.resolved));
        }
        Ok(())
    }

    /// Reads the commits since the resolved timestamp from the data.
    async fn rescan(&mut self) -> Result<(), ServiceError> {
        let (since, safe_point) = (self.resolved, self.cluster.placement().safe_point().await?);
        let parts: Vec<_> = self
            .sources
            .iter()
            .flat_map(|s| s.ranges.iter().map(|r| (s.member.clone(), r.clone())))
            .collect();
        if since < safe_point {
            self.ready.push_back(WatchEvent::Missed);
        }
        for (member, (start, end)) in parts {
            let past = tokio::task::spawn_blocking(move || past(&member, start, &end, since)).await;
            for change in past.map_err(|e| ServiceError::Bad(format!("read task failed: {e}")))?? {
                self.deliver(change);
            }
        }
        Ok(())
    }
}

/// Returns the commits after `since` in a stored range, in commit order.
fn past(member: &MemberHandle, mut start: Vec<u8>, end: &[u8], since: Ts) -> Result<Vec<Change>, ServiceError> {
    let view = member.view()?;
    let mut all = Vec::new();
    loop {
        let rows = view
            .scan(Cf::Write, Range::new(&start, end), 1024, Direction::Forward)
            .map_err(TxnError::from)?;
        let more = rows.len() == 1024;
        for (k, v) in rows {
            if split_ts(&k).is_ok_and(|(_, ts)| ts > since) {
                all.extend(committed(&k, &v, &view));
            }
            start = k;
        }
        if !more {
            break;
        }
        start.push(0);
    }
    all.sort_by_key(|c| c.at);
    Ok(all)
}
