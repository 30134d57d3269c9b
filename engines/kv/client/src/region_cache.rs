//! Request routing, with a cache of regions, leaders and connections.

use std::collections::{BTreeMap, HashMap, hash_map::Entry};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use qd_core::retry::{Backoff, Retry, RetryPolicy};
use qd_kv_model::{Space, Ts, contains};
use qd_kv_wire::dial::{Address, Dialer};
use qd_kv_wire::{Call, Regional, call, fault, kv, meta, pd};
use tonic::Code;
use tonic::transport::Channel;

use crate::ClientError;
use crate::discovery::{advertised, find, identify};

pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Total time allowed for retries.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);
/// Leader changes and locks pass within milliseconds.
pub(crate) const RETRIES: RetryPolicy =
    RetryPolicy::new(Duration::from_millis(2), Duration::from_millis(200)).with_timeout(RETRY_TIMEOUT);

/// A region, its leader, and a channel to that leader.
#[derive(Debug, Clone)]
pub struct RegionLocation {
    /// The region, with its range in the client's key space.
    pub region: meta::Region,
    /// The leader.
    pub leader: meta::Peer,
    pub(crate) channel: Channel,
}

impl RegionLocation {
    pub(crate) fn context(&self) -> Option<kv::Context> {
        Some(kv::Context {
            region_id: self.region.id,
            region_epoch: self.region.region_epoch,
            peer: Some(self.leader),
            ..kv::Context::default()
        })
    }

    /// Returns whether the region contains a routing key.
    pub(crate) fn has(&self, routed: &[u8]) -> bool {
        contains(&self.region.start_key, &self.region.end_key, routed)
    }
}

type RegionMap = BTreeMap<Vec<u8>, RegionLocation>;

#[derive(Debug, Default)]
struct RegionCache {
    txn: RegionMap,
    raw: RegionMap,
    channels: HashMap<String, Channel>,
    /// The channels of the stores whose addresses are looked up and checked.
    stores: HashMap<u64, Channel>,
}

impl RegionCache {
    fn of(&mut self, space: Space) -> &mut RegionMap {
        match space {
            Space::Txn => &mut self.txn,
            Space::Raw => &mut self.raw,
        }
    }
}

/// A client. Clones share the region cache and connections.
#[derive(Debug, Clone)]
pub struct Client(Arc<Inner>, ReadFrom);

/// The replica that serves reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadFrom {
    /// The leader.
    Leader,
    /// A follower, after it catches up with the leader. Equally consistent, and less work for the leader.
    Follower,
    /// A follower, from its local data if the timestamp is old enough. Only for transactional keys.
    Stale,
}

#[derive(Debug)]
struct Inner {
    endpoints: Vec<String>,
    dialer: Dialer,
    pd: Mutex<(Channel, u64)>,
    cache: Mutex<RegionCache>,
}

/// Returns the form of a key that PD expects in region lookups.
pub(crate) fn routed(space: Space, key: &[u8]) -> Vec<u8> {
    match space {
        Space::Txn => space.stored(key),
        Space::Raw => key.to_vec(),
    }
}

/// Waits before the next attempt, or fails with the last attempt's error `why` once the time is up.
pub(crate) async fn wait(backoff: &mut Backoff, why: impl ToString) -> Result<(), ClientError> {
    let late = || ClientError::Late {
        after: RETRY_TIMEOUT,
        why: why.to_string(),
    };
    tokio::time::sleep(backoff.retry_delay(Retry::Backoff).ok_or_else(late)?).await;
    Ok(())
}

pub(crate) fn is_transient(s: &tonic::Status) -> bool {
    matches!(
        s.code(),
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown | Code::ResourceExhausted
    )
}

impl Client {
    /// Connects to a cluster through its PD endpoints, and stays with that cluster.
    /// With a cluster ID, it skips the endpoints of other clusters.
    /// Fails if no endpoint is reachable, or if they belong to different clusters.
    pub async fn connect(endpoints: &[String], dialer: Dialer, cluster: Option<u64>) -> Result<Self, ClientError> {
        let pd = find(endpoints, &dialer, cluster).await?;
        Ok(Self(
            Arc::new(Inner {
                endpoints: endpoints.to_vec(),
                pd: Mutex::new(pd),
                cache: Mutex::default(),
                dialer,
            }),
            ReadFrom::Leader,
        ))
    }

    /// Returns a clone that sends its reads to other replicas.
    #[must_use]
    pub fn reading_from(&self, from: ReadFrom) -> Self {
        Self(Arc::clone(&self.0), from)
    }

    /// Returns the GC safe point. Older versions may have been collected.
    pub async fn safe_point(&self) -> Result<Ts, ClientError> {
        Ok(Ts(self
            .call_pd(|header| pd::GetGcSafePointRequest { header })
            .await?
            .safe_point))
    }

    /// Splits a region at a transactional key.
    pub async fn split(&self, key: &[u8]) -> Result<(), ClientError> {
        let ask = |header| pd::SplitRegionsRequest {
            header,
            split_keys: vec![routed(Space::Txn, key)],
            retry_limit: 3,
        };
        match self.call_pd(ask).await?.finished_percentage {
            100 => Ok(()),
            _ => Err(ClientError::Refused("PD did not finish the split".to_owned())),
        }
    }

    /// Returns the cluster ID.
    pub fn cluster(&self) -> u64 {
        self.0.pd.lock().1
    }

    /// Parses an address that the cluster lists. It uses TLS, whatever its scheme, if one of the endpoints does.
    pub fn advertised_address(&self, text: &str) -> Result<Address, ClientError> {
        Ok(advertised(text, &self.0.endpoints, &self.0.dialer)?)
    }

    /// Sends a request to the PD leader. `make` builds it from the header.
    pub async fn call_pd<C: Call>(
        &self,
        make: impl Fn(Option<pd::RequestHeader>) -> C,
    ) -> Result<C::Reply, ClientError> {
        let mut backoff = RETRIES.backoff();
        loop {
            let (channel, cluster_id) = self.0.pd.lock().clone();
            let header = pd::RequestHeader {
                cluster_id,
                sender_id: 0,
            };
            match call(&channel, make(Some(header)), CALL_TIMEOUT).await {
                Ok(reply) => return Ok(reply),
                Err(s) if is_transient(&s) => {
                    wait(&mut backoff, s.message()).await?;
                    if let Ok(pd) = find(&self.0.endpoints, &self.0.dialer, Some(cluster_id)).await {
                        *self.0.pd.lock() = pd;
                    }
                }
                Err(s) => return Err(s.into()),
            }
        }
    }

    /// Returns a new timestamp.
    pub async fn timestamp(&self) -> Result<Ts, ClientError> {
        let mut backoff = RETRIES.backoff();
        loop {
            let (channel, cluster_id) = self.0.pd.lock().clone();
            let request = pd::TsoRequest {
                header: Some(pd::RequestHeader {
                    cluster_id,
                    sender_id: 0,
                }),
                count: 1,
            };
            let one = async {
                // Keep the stream open until the response arrives.
                let requests = SingleItemStream(Some(request));
                let mut replies = qd_kv_wire::stream(&channel, tonic::Request::new(requests)).await?;
                replies.message().await
            };
            let why = match tokio::time::timeout(CALL_TIMEOUT * 3, one).await {
                Ok(Ok(Some(pd::TsoResponse {
                    timestamp: Some(ts), ..
                }))) => return Ok(Ts::compose(ts.physical as u64, ts.logical as u64)),
                Ok(Ok(_)) => "the response has no timestamp".to_owned(),
                Ok(Err(s)) => s.message().to_owned(),
                Err(_) => "timestamp request timed out".to_owned(),
            };
            wait(&mut backoff, why).await?;
            if let Ok(pd) = find(&self.0.endpoints, &self.0.dialer, Some(cluster_id)).await {
                *self.0.pd.lock() = pd;
            }
        }
    }

    /// Lists the cluster's stores.
    pub async fn stores(&self) -> Result<Vec<meta::Store>, ClientError> {
        let ask = |header| pd::GetAllStoresRequest {
            header,
            exclude_tombstone_stores: true,
        };
        Ok(self.call_pd(ask).await?.stores)
    }

    /// Lists all regions in key order, with their ranges as stored keys.
    pub async fn regions(&self) -> Result<Vec<pd::RegionInfo>, ClientError> {
        let ask = |header| pd::ScanRegionsRequest {
            header,
            start_key: Vec::new(),
            limit: 0,
            end_key: Vec::new(),
        };
        let all = self.call_pd(ask).await?;
        if !all.regions.is_empty() {
            return Ok(all.regions);
        }
        let pairs = all.region_metas.into_iter().zip(all.leaders);
        Ok(pairs
            .map(|(region, leader)| pd::RegionInfo {
                region: Some(region),
                leader: Some(leader).filter(|l| l.id != 0),
            })
            .collect())
    }

    /// Returns a channel to a store. The inner error is that of an attempt that may be repeated.
    async fn channel(&self, id: u64) -> Result<Result<Channel, tonic::Status>, ClientError> {
        let known = self.0.cache.lock().stores.get(&id).cloned();
        if let Some(channel) = known {
            return Ok(Ok(channel));
        }
        let request = |header| pd::GetStoreRequest { header, store_id: id };
        let store = self.call_pd(request).await?.store;
        let store = store.ok_or_else(|| ClientError::Refused(format!("store {id} not found")))?;
        let channel = match self.0.cache.lock().channels.entry(store.address.clone()) {
            Entry::Occupied(known) => known.get().clone(),
            Entry::Vacant(slot) => slot
                .insert(self.0.dialer.channel(&self.advertised_address(&store.address)?)?)
                .clone(),
        };
        // A node of `qd kv serve` has one address for everything, PD included. All such clusters number their stores
        // and regions alike, so another one would accept the requests.
        if store.address == store.status_address {
            let found = match identify(&channel, CALL_TIMEOUT).await {
                Ok(found) => found,
                Err(status) if is_transient(&status) => return Ok(Err(status)),
                Err(status) => return Err(status.into()),
            };
            if found != self.cluster() {
                return Err(ClientError::Refused(format!(
                    "cluster ID mismatch: node {id} of cluster {} advertises {}, which belongs to cluster {found}; \
                     run this where that address leads to the node",
                    self.cluster(),
                    store.address
                )));
            }
        }
        self.0.cache.lock().stores.insert(id, channel.clone());
        Ok(Ok(channel))
    }

    /// Returns the region of a key, from the cache or from PD.
    pub(crate) async fn locate(&self, space: Space, routed: &[u8]) -> Result<RegionLocation, ClientError> {
        let known = {
            let mut cache = self.0.cache.lock();
            let found = cache.of(space).range(..=routed.to_vec()).next_back();
            found.map(|(_, p)| p.clone()).filter(|p| p.has(routed))
        };
        if let Some(p) = known {
            return Ok(p);
        }
        let mut backoff = RETRIES.backoff();
        loop {
            let ask = |header| pd::GetRegionRequest {
                header,
                region_key: routed.to_vec(),
            };
            let found = self.call_pd(ask).await?;
            if let (Some(region), Some(leader)) = (found.region, found.leader.filter(|l| l.id != 0)) {
                let channel = match self.channel(leader.store_id).await? {
                    Ok(channel) => channel,
                    Err(status) => {
                        wait(&mut backoff, status.message()).await?;
                        continue;
                    }
                };
                let place = RegionLocation {
                    region,
                    leader,
                    channel,
                };
                let mut cache = self.0.cache.lock();
                let known = cache.of(space);
                // Remove the region's old entry, whose range may differ.
                known.retain(|_, p| p.region.id != place.region.id);
                known.insert(place.region.start_key.clone(), place.clone());
                return Ok(place);
            }
            let why = found.header.and_then(|h| h.error).map(|e| e.message);
            wait(&mut backoff, why.as_deref().unwrap_or("the region has no leader")).await?;
        }
    }

    /// Invalidates a stale region, or updates its leader from the error.
    pub(crate) fn forget(&self, space: Space, place: &RegionLocation, error: Option<&fault::Error>) {
        let mut cache = self.0.cache.lock();
        let known = cache.of(space);
        let led = error.and_then(|e| e.not_leader).and_then(|n| n.leader);
        match (led, known.get_mut(&place.region.start_key)) {
            // The channel is only valid for the same store. Any other leader needs a new lookup.
            (Some(leader), Some(p)) if leader.store_id == p.leader.store_id => p.leader = leader,
            _ => {
                known.remove(&place.region.start_key);
            }
        }
        if error.is_none_or(|e| e.store_not_match.is_some()) {
            cache.stores.remove(&place.leader.store_id);
        }
    }

    /// Reads from the replica that [`ReadFrom`] selects, falling back to the leader.
    pub(crate) async fn read<C>(
        &self,
        space: Space,
        key: &[u8],
        make: impl Fn(Option<kv::Context>) -> C,
    ) -> Result<(C::Reply, RegionLocation), ClientError>
    where
        C: Call,
        C::Reply: Regional,
    {
        if self.1 != ReadFrom::Leader {
            let place = self.locate(space, &routed(space, key)).await?;
            for peer in place.region.peers.iter().filter(|p| p.id != place.leader.id) {
                let context = place.context().map(|c| kv::Context {
                    peer: Some(*peer),
                    replica_read: self.1 == ReadFrom::Follower,
                    stale_read: self.1 == ReadFrom::Stale,
                    ..c
                });
                if let Ok(Ok(channel)) = self.channel(peer.store_id).await
                    && let Ok(mut reply) = call(&channel, make(context), CALL_TIMEOUT).await
                    && reply.take_region_error().is_none()
                {
                    return Ok((reply, place.clone()));
                }
            }
        }
        self.call_leader(space, key, make).await
    }

    /// Sends a request to the leader of a key's region, with retries. The request must be idempotent.
    pub(crate) async fn call_leader<C>(
        &self,
        space: Space,
        key: &[u8],
        make: impl Fn(Option<kv::Context>) -> C,
    ) -> Result<(C::Reply, RegionLocation), ClientError>
    where
        C: Call,
        C::Reply: Regional,
    {
        self.call_region(space, key, |place| make(place.context())).await
    }

    /// Like `at`, for a request that depends on the region.
    pub(crate) async fn call_region<C>(
        &self,
        space: Space,
        key: &[u8],
        make: impl Fn(&RegionLocation) -> C,
    ) -> Result<(C::Reply, RegionLocation), ClientError>
    where
        C: Call,
        C::Reply: Regional,
    {
        let routed = routed(space, key);
        let mut backoff = RETRIES.backoff();
        loop {
            let place = self.locate(space, &routed).await?;
            let why = match call(&place.channel, make(&place), CALL_TIMEOUT).await {
                Ok(mut reply) => match reply.take_region_error() {
                    None => return Ok((reply, place)),
                    Some(e) => {
                        self.forget(space, &place, Some(&e));
                        e.message
                    }
                },
                Err(s) if is_transient(&s) => {
                    self.forget(space, &place, None);
                    s.message().to_owned()
                }
                Err(s) => return Err(s.into()),
            };
            wait(&mut backoff, why).await?;
        }
    }
}

/// A stream that yields one item and then stays open.
struct SingleItemStream<T>(Option<T>);

impl<T: Unpin> futures::Stream for SingleItemStream<T> {
    type Item = T;

    fn poll_next(mut self: std::pin::Pin<&mut Self>, _: &mut std::task::Context<'_>) -> std::task::Poll<Option<T>> {
        match self.0.take() {
            Some(t) => std::task::Poll::Ready(Some(t)),
            None => std::task::Poll::Pending,
        }
    }
}
