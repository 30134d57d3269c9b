//! The embedded equivalent of TiKV's PD: timestamps, unique IDs and the GC safe point.
//!
//! The state is one record under the empty key, which stays in region 1 across splits. That region's leader serves
//! requests, and confirms its leadership with a quorum before each response. So a deposed leader that was paused cannot
//! return a stale timestamp.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use parking_lot::RwLock;
use qd_kv_model::{Cf, CodecError, Modify, NodeId, Reader, RegionId, Snapshot, Ts, Writer};
use tokio::sync::{Mutex, MutexGuard};

use crate::multi_raft::{Outcome, Refusal};
use crate::txn::Oracle;
use crate::{MemberHandle, RemoteTransport};

/// The region that holds the placement record.
pub const ROOT: RegionId = 1;
/// Lower IDs are reserved for bootstrapping.
const FIRST_ID: u64 = 1_000;
/// Timeout of a request to the root region.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The running members of this process, by node ID.
pub(crate) type MemberRegistry = Arc<RwLock<BTreeMap<NodeId, MemberHandle>>>;

/// Milliseconds since 1970.
pub(crate) fn now_ms() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |d| d.as_millis() as u64)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Record {
    bound_ms: u64,
    next_id: u64,
    safe_point: Ts,
}

impl Record {
    fn encode(self) -> Vec<u8> {
        let mut w = Writer::with_capacity(32);
        w.byte(1).num(self.bound_ms).num(self.next_id).num(self.safe_point.0);
        w.finish()
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let mut r = Reader::new("cluster record", bytes);
        match r.byte()? {
            1 => {}
            n => return Err(r.kind(u64::from(n))),
        }
        let this = Self {
            bound_ms: r.num()?,
            next_id: r.num()?,
            safe_point: Ts(r.num()?),
        };
        r.end()?;
        Ok(this)
    }
}

/// The placement state for one leader's term.
#[derive(Debug)]
struct LeaderState {
    member: MemberHandle,
    term: u64,
    record: Record,
    oracle: Oracle,
    /// The last trusted wall-clock reading in milliseconds, and when it was taken.
    anchor: (u64, Instant),
}

impl LeaderState {
    /// Returns the wall clock, or a clock at half speed while the wall clock is behind issued timestamps. Locks expire
    /// by timestamp, so they would otherwise persist for as long as the clock was set back.
    fn clock_ms(&mut self) -> u64 {
        let (wall, slewed) = (now_ms(), self.anchor.0 + self.anchor.1.elapsed().as_millis() as u64 / 2);
        if wall >= slewed {
            self.anchor = (wall, Instant::now());
        }
        wall.max(slewed)
    }
}

/// Allocates timestamps and IDs, forwarding to the root region's leader if it is remote. Clones share the state.
#[derive(Clone)]
pub struct Placement {
    registry: MemberRegistry,
    state: Arc<Mutex<Option<LeaderState>>>,
    remote: Option<Arc<dyn RemoteTransport>>,
}

impl std::fmt::Debug for Placement {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Placement").field("node", &self.node()).finish()
    }
}

async fn with_timeout<T>(work: impl Future<Output = Result<T, Refusal>>) -> Result<T, Refusal> {
    tokio::time::timeout(REQUEST_TIMEOUT, work)
        .await
        .unwrap_or(Err(Refusal::Timeout(ROOT)))
}

impl Placement {
    pub(crate) fn new(registry: MemberRegistry, remote: Option<Arc<dyn RemoteTransport>>) -> Self {
        Self {
            registry,
            state: Arc::default(),
            remote,
        }
    }

    /// Returns the remote transport if the leader is not local.
    fn elsewhere(&self) -> Option<&Arc<dyn RemoteTransport>> {
        self.remote.as_ref().filter(|_| self.leader().is_none())
    }

    /// Returns a clone that never forwards, for requests from other processes.
    #[must_use]
    pub fn here(&self) -> Self {
        Self {
            remote: None,
            ..self.clone()
        }
    }

    /// Returns the root region's leader and term, if it is local.
    fn leader(&self) -> Option<(MemberHandle, u64)> {
        let registry = self.registry.read();
        let leading = registry.values().filter_map(|m| {
            let s = m.replica(ROOT).filter(|s| s.leads)?;
            Some((m.clone(), s.term))
        });
        leading.max_by_key(|(_, term)| *term)
    }

    /// Returns the local node that leads the root region, if any.
    pub fn node(&self) -> Option<NodeId> {
        self.leader().map(|(m, _)| m.node())
    }

    async fn state(&self) -> Result<MutexGuard<'_, Option<LeaderState>>, Refusal> {
        let mut state = self.state.lock().await;
        let (member, term) = self.leader().ok_or(Refusal::NotLeader {
            region: ROOT,
            leader: None,
        })?;
        let same = |r: &LeaderState| r.member.node() == member.node() && r.term == term;
        if !state.as_ref().is_some_and(same) {
            *state = None;
            with_timeout(member.confirm(ROOT)).await?;
            let from = member.clone();
            let read = move || -> Result<Option<Vec<u8>>, Refusal> {
                from.view()?
                    .get(Cf::Default, b"")
                    .map_err(|e| Refusal::Bad(e.to_string()))
            };
            let found = tokio::task::spawn_blocking(read)
                .await
                .map_err(|e| Refusal::Bad(e.to_string()))??;
            let record = match found {
                Some(bytes) => Record::decode(&bytes).map_err(|e| Refusal::Bad(e.to_string()))?,
                None => Record {
                    bound_ms: 0,
                    next_id: FIRST_ID,
                    safe_point: Ts::ZERO,
                },
            };
            *state = Some(LeaderState {
                member,
                term,
                record,
                oracle: Oracle::new(record.bound_ms),
                anchor: (record.bound_ms, Instant::now()),
            });
        }
        Ok(state)
    }

    /// Writes the record. If the outcome is unknown, drops the cached state so that the next request reloads it.
    async fn write(state: &mut Option<LeaderState>, record: Record) -> Result<(), Refusal> {
        let Some(r) = state.as_mut() else {
            return Err(Refusal::NotReady(ROOT));
        };
        let put = vec![Modify::Put(Cf::Default, Vec::new(), record.encode())];
        match with_timeout(r.member.propose(ROOT, Some(r.term), put)).await {
            Ok(Outcome::Written) => {
                r.record = record;
                Ok(())
            }
            other => {
                *state = None;
                Err(other.err().unwrap_or(Refusal::NotReady(ROOT)))
            }
        }
    }

    /// Confirms with a quorum that `member` still leads in `term`.
    async fn confirm_leader(member: &MemberHandle, term: u64) -> Result<(), Refusal> {
        with_timeout(member.confirm(ROOT)).await?;
        match member.replica(ROOT) {
            Some(s) if s.leads && s.term == term => Ok(()),
            _ => Err(Refusal::TermChanged(ROOT)),
        }
    }

    /// Allocates `count` consecutive timestamps and returns the last. They exceed all timestamps returned before the
    /// call, on any node and whatever its clock. Fails if the root region has no reachable leader.
    pub async fn timestamps(&self, count: u64) -> Result<Ts, Refusal> {
        if let Some(remote) = self.elsewhere() {
            return remote.timestamps(count).await;
        }
        let (ts, member, term) = {
            let mut state = self.state().await?;
            let now = state.as_mut().map_or(0, LeaderState::clock_ms);
            let wanted = state.as_ref().and_then(|r| Some((r.oracle.wants(now)?, r.record)));
            if let Some((bound_ms, record)) = wanted {
                Self::write(&mut state, Record { bound_ms, ..record }).await?;
                if let Some(r) = state.as_mut() {
                    r.oracle.persisted(bound_ms);
                }
            }
            let r = state.as_mut().ok_or(Refusal::NotReady(ROOT))?;
            let ts = r.oracle.next(now, count).map_err(|e| Refusal::Bad(e.to_string()))?;
            (ts, r.member.clone(), r.term)
        };
        Self::confirm_leader(&member, term).await?;
        Ok(ts)
    }

    /// Returns the latest locally issued timestamp and the safe point, without confirming leadership. For display only.
    pub fn known(&self) -> Option<(Ts, Ts)> {
        let state = self.state.try_lock().ok()?;
        state.as_ref().map(|r| (r.oracle.last(), r.record.safe_point))
    }

    /// Allocates one timestamp. Fails like [`Placement::timestamps`].
    pub async fn now(&self) -> Result<Ts, Refusal> {
        self.timestamps(1).await
    }

    /// Allocates `count` consecutive unused IDs and returns the first. Fails like [`Placement::timestamps`].
    pub async fn alloc_ids(&self, count: u64) -> Result<u64, Refusal> {
        if let Some(remote) = self.elsewhere() {
            return remote.numbers(count).await;
        }
        let mut state = self.state().await?;
        let record = state.as_ref().ok_or(Refusal::NotReady(ROOT))?.record;
        let next_id = record.next_id.saturating_add(count);
        Self::write(&mut state, Record { next_id, ..record }).await?;
        Ok(record.next_id)
    }

    /// Returns the GC safe point. Reads before it are not supported. Fails like [`Placement::timestamps`].
    pub async fn safe_point(&self) -> Result<Ts, Refusal> {
        if let Some(remote) = self.elsewhere() {
            return remote.raise_safe_point(Ts::ZERO).await;
        }
        let (ts, member, term) = {
            let state = self.state().await?;
            let r = state.as_ref().ok_or(Refusal::NotReady(ROOT))?;
            (r.record.safe_point, r.member.clone(), r.term)
        };
        Self::confirm_leader(&member, term).await?;
        Ok(ts)
    }

    /// Advances the safe point, which never moves back, and returns its new value.
    /// Fails like [`Placement::timestamps`].
    pub async fn raise_safe_point(&self, to: Ts) -> Result<Ts, Refusal> {
        if let Some(remote) = self.elsewhere() {
            return remote.raise_safe_point(to).await;
        }
        let mut state = self.state().await?;
        let record = state.as_ref().ok_or(Refusal::NotReady(ROOT))?.record;
        if to <= record.safe_point {
            return Ok(record.safe_point);
        }
        Self::write(
            &mut state,
            Record {
                safe_point: to,
                ..record
            },
        )
        .await?;
        Ok(to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_comes_back() {
        let r = Record {
            bound_ms: 1 << 41,
            next_id: 1_007,
            safe_point: Ts(1 << 60),
        };
        let bytes = r.encode();
        assert_eq!(Record::decode(&bytes).unwrap(), r);
        assert!(Record::decode(&bytes[..bytes.len() - 1]).is_err());
    }
}
