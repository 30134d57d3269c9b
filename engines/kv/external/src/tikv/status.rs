//! Builds the cluster status from PD and the stores.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use qd_core::{Clock, RealClock, WatchCell};
use qd_kv_client::{Client, ClientError};
use qd_kv_model::{Space, Ts};
use qd_kv_view::{
    ClientErrors, ClusterStatus, Epoch, Node, NodeId, NodeObservations, NodeState, OWN_ERRORS, Observations, Peer,
    Progress, QuorumCheck, Region, ReplicationMode, Role, Silence, TIKV_ERRORS, Verb,
};
use qd_kv_wire::dial::{Address, Dialer};
use qd_kv_wire::metrics::{self, ProcessMetrics, Sample};
use qd_kv_wire::{meta, pd};
use tokio::time::{Instant, timeout};

use crate::tikv::proto::{GetStoreRequest, RegionInfo, ScanRegionsRequest, StoreStats};
use crate::tikv::{own_nodes, reserve};

const PD_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// TiKV sends a store's heartbeat this often.
const STATS_INTERVAL: Duration = Duration::from_secs(10);
/// PD's limit for a disconnected store.
const MAX_HEARTBEAT_AGE_MS: u64 = 20_000;
/// The first polls all read the metrics, because a command waits for them to see rates and rising counters.
const EARLY_SCRAPES: u64 = 5;
const SLOW_SCORE: u64 = 80;
const REGION_PAGE: i32 = 4096;
const MAX_REGIONS: usize = 2_000_000;

pub(crate) struct PollResult {
    client: Client,
    nodes: Vec<Node>,
    /// The regions, if this poll has read them.
    regions: Option<Vec<Region>>,
    /// The safe point and the newest timestamp.
    times: (Option<Ts>, Option<Ts>),
    observations: Observations,
}

/// The values of a store that are polled less often than its state.
#[derive(Default)]
struct StoreDetails {
    sample: Option<Sample>,
    /// Whether its status address has stopped responding. One that never responded may be firewalled.
    is_silent: bool,
    metrics: ProcessMetrics,
    stats: Option<StoreStats>,
    errors: ClientErrors,
    /// The number of successful scrapes.
    scrapes: u64,
    /// Its `storage.reserve-space` in bytes, which changes only with a restart.
    reserve_setting: Option<u64>,
}

/// Polls the cluster, keeping previous samples to compute rates.
#[derive(Default)]
pub(crate) struct Probe {
    /// The configured endpoints, then those of PD's other members.
    endpoints: Vec<String>,
    configured: usize,
    dialer: Dialer,
    client: Option<Client>,
    /// The cluster that was shown first. Edits and the permission to write are meant for that one.
    cluster: Option<u64>,
    details: BTreeMap<NodeId, StoreDetails>,
    details_due: Option<Instant>,
    regions_due: Option<Instant>,
    region_count: u32,
    /// The stores that were up at the last scan of the regions.
    up: Vec<NodeId>,
}

async fn within<T>(request: impl Future<Output = Result<T, ClientError>>) -> Result<T, String> {
    let response = timeout(PD_TIMEOUT, request).await;
    response
        .map_err(|_| "the request to PD timed out")?
        .map_err(|error| error.to_string())
}

fn is_due(at: Option<Instant>) -> bool {
    at.is_none_or(|at| at <= Instant::now())
}

/// Recognises a node of `qd kv serve`. TiKV cannot serve clients and metrics on one port.
fn is_own(store: &meta::Store) -> bool {
    store.address == store.status_address
}

/// Returns the time until the next scan, which reads at most 200 regions a second on average.
fn scan_delay(regions: &[Region], up: &[NodeId]) -> Duration {
    let is_led = |region: &Region| region.leader_node().is_some_and(|node| up.contains(&node));
    let shortest = if regions.iter().all(is_led) {
        5 * POLL_INTERVAL
    } else {
        POLL_INTERVAL
    };
    shortest.max(Duration::from_millis(5 * regions.len() as u64))
}

impl Probe {
    pub(crate) fn new(endpoints: Vec<String>, dialer: Dialer) -> Self {
        Self {
            configured: endpoints.len(),
            endpoints,
            dialer,
            ..Self::default()
        }
    }

    /// Returns the time between polls. Each status holds a copy of all regions.
    pub(crate) fn interval(&self) -> Duration {
        (Duration::from_micros(500) * self.region_count).clamp(POLL_INTERVAL, STATS_INTERVAL)
    }

    /// Makes the next poll read the regions.
    pub(crate) fn expire_regions(&mut self) {
        self.regions_due = None;
    }

    async fn connect(&mut self) -> Result<Client, String> {
        // PD's other members are known only after a first connection, and count only with that cluster's ID.
        let expected = self.cluster.filter(|_| self.endpoints.len() > self.configured);
        let client = within(Client::connect(&self.endpoints, self.dialer.clone(), expected)).await?;
        let (shown, found) = (*self.cluster.get_or_insert(client.cluster()), client.cluster());
        if shown != found {
            return Err(format!(
                "cluster ID mismatch: this pane shows cluster {shown}, and found {found}; open a new pane for it"
            ));
        }
        Ok(client)
    }

    /// Returns a client that can fail over to all members of PD, if they have changed.
    async fn follow_members(&mut self, client: &Client) -> Option<Client> {
        let members = within(client.call_pd(|header| pd::GetMembersRequest { header }))
            .await
            .ok()?
            .members;
        let urls = members.into_iter().flat_map(|member| member.client_urls);
        let requires_tls = self.dialer.requires_tls(&self.endpoints[..self.configured]);
        let is_usable =
            |url: &String| Address::parse(url).is_ok_and(|address| self.dialer.uses_tls(&address) == requires_tls);
        let mut urls = Vec::from_iter(urls.filter(is_usable));
        urls.sort();
        if urls.len() < 2 || urls == self.endpoints[self.configured..] {
            return None;
        }
        self.endpoints.truncate(self.configured);
        self.endpoints.extend(urls);
        self.connect().await.ok()
    }

    pub(crate) async fn poll(&mut self) -> Result<PollResult, String> {
        let mut client = match self.client.take() {
            Some(client) => client,
            None => self.connect().await?,
        };
        let mut stores = within(client.stores()).await?;
        stores.sort_by_key(|s| s.id);
        let mut observations = Observations {
            is_own_store: stores.iter().any(is_own),
            ..Observations::default()
        };
        let needs_details =
            is_due(self.details_due) || stores.iter().any(|store| !self.details.contains_key(&store.id));
        if needs_details {
            self.details_due = Some(Instant::now() + STATS_INTERVAL);
            client = self.follow_members(&client).await.unwrap_or(client);
        }
        let polled = if needs_details { stores.as_slice() } else { &[] };
        let ((), oldest, newest) = tokio::join!(
            self.read_details(&client, polled),
            within(client.safe_point()),
            within(client.timestamp())
        );
        observations.quorum = newest.clone().map_or_else(QuorumCheck::Failed, |_| QuorumCheck::Passed);
        // Only a second scrape shows whether a total rises.
        let is_judged = |details: &StoreDetails| details.scrapes > 1 || details.is_silent || !details.errors.has_any();
        observations.is_complete = stores
            .iter()
            .filter_map(|store| self.details.get(&store.id))
            .all(is_judged);
        let (times, mut nodes) = ((oldest.ok(), newest.ok()), Vec::new());
        for store in stores {
            let details = self.details.entry(store.id).or_default();
            let (node, seen) = node(store, details, times.1);
            observations.nodes.insert(node.id, seen);
            nodes.push(node);
        }
        let is_healthy = times.1.is_some() && nodes.iter().all(|node| node.state.votes());
        if observations.is_own_store && !is_healthy {
            own_nodes::read_states(&client, &self.dialer, &mut nodes).await;
        }
        let up = Vec::from_iter(nodes.iter().filter(|node| node.state.votes()).map(|node| node.id));
        let mut regions = None;
        if is_due(self.regions_due) || up != self.up {
            // A later page of our own store would leave out the regions of raw keys.
            let all = scan_regions(&client, if observations.is_own_store { 0 } else { REGION_PAGE }).await?;
            self.regions_due = Some(Instant::now() + scan_delay(&all, &up));
            (self.up, self.region_count) = (up, all.len() as u32);
            regions = Some(all);
        }
        self.client = Some(client.clone());
        Ok(PollResult {
            client,
            nodes,
            regions,
            times,
            observations,
        })
    }

    async fn read_details(&mut self, client: &Client, stores: &[meta::Store]) {
        let (dialer, known) = (&self.dialer, &self.details);
        let results = join_all(stores.iter().map(|store| async move {
            let sample = async {
                let address = client.advertised_address(&store.status_address).ok()?;
                let sample = metrics::read(dialer, &address).await?;
                let is_same_run =
                    |details: &&StoreDetails| details.sample.as_ref().and_then(Sample::started) == sample.started();
                let mut setting = known
                    .get(&store.id)
                    .filter(is_same_run)
                    .and_then(|details| details.reserve_setting);
                if setting.is_none() && !is_own(store) {
                    setting = reserve::read_setting(dialer, &address).await;
                }
                Some((sample, setting))
            };
            tokio::join!(
                sample,
                within(client.call_pd(|header| GetStoreRequest {
                    header,
                    store_id: store.id
                }))
            )
        }))
        .await;
        let now = RealClock::new().now().wall;
        for (store, (scraped, response)) in stores.iter().zip(results) {
            let details = self.details.entry(store.id).or_default();
            let (sample, setting) = scraped.unzip();
            details.reserve_setting = setting.unwrap_or(details.reserve_setting);
            // The nodes of one process of our own store share their counters.
            let first_at_address = stores.iter().find(|other| other.status_address == store.status_address);
            if first_at_address.is_some_and(|first| first.id == store.id) {
                let kinds = if is_own(store) { OWN_ERRORS } else { TIKV_ERRORS };
                details.errors.update(kinds, sample.as_ref().map(Sample::counters), now);
            }
            let samples = sample.as_ref().zip(details.sample.as_ref());
            details.metrics = samples.map(|(now, before)| now.since(before)).unwrap_or_default();
            details.stats = response.ok().and_then(|it| it.stats).filter(|stats| stats.capacity > 0);
            details.is_silent = sample.is_none() && details.sample.is_some();
            details.scrapes += u64::from(sample.is_some());
            if sample.is_some() && details.scrapes < EARLY_SCRAPES {
                self.details_due = None;
            }
            details.sample = sample.or(details.sample.take());
        }
    }
}

/// Converts a store. The age of its heartbeat is measured on PD's clock, `now`, since this machine's may differ.
fn node(store: meta::Store, details: &StoreDetails, now: Option<Ts>) -> (Node, NodeObservations) {
    let heartbeat_ms = store.last_heartbeat.max(0).unsigned_abs() / 1_000_000;
    let is_up = match now {
        _ if is_own(&store) => heartbeat_ms > 0,
        Some(now) => now.physical_ms().saturating_sub(heartbeat_ms) < MAX_HEARTBEAT_AGE_MS,
        None => store.is_up(),
    };
    let mut seen = NodeObservations::default();
    if !is_own(&store) && (heartbeat_ms == 0 || now.is_none()) {
        seen.silence = Silence::Unknown;
    }
    if let Some(stats) = details.stats.filter(|_| is_up) {
        (seen.quota, seen.available) = (Some(stats.capacity), Some(stats.available));
        seen.reserve = reserve::reserve(&store.version, stats.capacity, details.reserve_setting);
        seen.is_reserve_assumed = seen.reserve.is_some() && details.reserve_setting.is_none();
        let score = (stats.slow_score >= SLOW_SCORE).then(|| format!("its slow score is {} of 100", stats.slow_score));
        seen.slowness = score.or_else(|| stats.is_busy.then(|| "it reports to PD that it is busy".to_owned()));
    }
    seen.errors = details.errors.clone();
    let errors = [
        (store.state == 1).then_some("offline: its regions are being moved away"),
        details.is_silent.then_some("its status address is not responding"),
    ];
    let node = Node {
        id: store.id,
        name: format!("{} {}", if is_own(&store) { "node" } else { "store" }, store.id),
        address: store.address,
        state: if is_up {
            NodeState::Up
        } else {
            NodeState::Lost("PD has no recent heartbeat from it".to_owned())
        },
        version: store.version,
        size: details.stats.map(|stats| stats.used_size),
        cpu: details.metrics.cpu,
        memory: details.metrics.memory,
        errors: errors.into_iter().flatten().map(str::to_owned).collect(),
        ..Node::default()
    };
    (node, seen)
}

/// Reads all regions, `limit` at a time or with 0 at once.
async fn scan_regions(client: &Client, limit: i32) -> Result<Vec<Region>, String> {
    let (mut all, mut start) = (Vec::new(), Vec::new());
    while all.len() < MAX_REGIONS {
        let page = within(client.call_pd(|header| ScanRegionsRequest {
            header,
            start_key: start.clone(),
            limit,
        }))
        .await?;
        if let Some(error) = page
            .header
            .and_then(|header| header.error)
            .filter(|error| error.kind != 0)
        {
            return Err(error.message);
        }
        if all.is_empty() && page.regions.is_empty() {
            // An old PD lists only ranges and leaders.
            let convert = |old: pd::RegionInfo| {
                region(RegionInfo {
                    region: old.region,
                    leader: old.leader,
                    ..RegionInfo::default()
                })
            };
            return Ok(within(client.regions())
                .await?
                .into_iter()
                .filter_map(convert)
                .collect());
        }
        let end = page
            .regions
            .last()
            .and_then(|last| Some(last.region.as_ref()?.end_key.clone()));
        all.extend(page.regions.into_iter().filter_map(region));
        match end {
            Some(end) if limit > 0 && end > start => start = end,
            _ => return Ok(all),
        }
    }
    Err(format!("PD lists more than {MAX_REGIONS} regions"))
}

/// Converts a region. A down peer is [`ReplicationMode::Silent`], and a pending one [`ReplicationMode::Probing`].
fn region(info: RegionInfo) -> Option<Region> {
    let region = info.region?;
    let meta::RegionEpoch { conf_ver, version } = region.region_epoch.unwrap_or_default();
    let mode = |id| {
        let is_down = info
            .down_peers
            .iter()
            .any(|down| down.peer.is_some_and(|peer| peer.id == id));
        let is_pending = info.pending_peers.iter().any(|peer| peer.id == id);
        is_down
            .then_some(ReplicationMode::Silent)
            .or(is_pending.then_some(ReplicationMode::Probing))
    };
    let peer = |p: &meta::Peer| Peer {
        id: p.id,
        node: p.store_id,
        role: match p.role {
            1 => Role::Learner,
            2 => Role::Incoming,
            3 => Role::Demoting,
            _ => Role::Voter,
        },
        own: None,
        progress: mode(p.id).map(|sending| Progress {
            sending,
            ..Progress::default()
        }),
    };
    Some(Region {
        id: region.id,
        start: Space::label(&region.start_key),
        end: Space::label(&region.end_key),
        epoch: Epoch { conf_ver, version },
        leader: info.leader.map(|l| l.id).filter(|id| *id != 0),
        peers: region.peers.iter().map(peer).collect(),
        ..Region::default()
    })
}

/// Updates the status from a poll and returns the client. After a failed poll, the state of every node is unknown.
pub(crate) fn update(
    cluster_status: &mut ClusterStatus,
    seen: &WatchCell<Observations>,
    poll: Result<PollResult, String>,
) -> Option<Client> {
    match poll {
        Ok(poll) => {
            (cluster_status.cluster, cluster_status.nodes) = (poll.client.cluster(), poll.nodes);
            if let Some(regions) = poll.regions {
                cluster_status.regions = regions;
            }
            cluster_status.oldest = poll.times.0.map(|ts| ts.0).filter(|ts| *ts > 0);
            cluster_status.newest = poll.times.1.map(|ts| ts.0);
            cluster_status.cannot = cannot();
            if poll.observations.is_own_store {
                cluster_status.cannot.retain(|verb, _| !own_nodes::VERBS.contains(verb));
            }
            seen.publish(poll.observations);
            Some(poll.client)
        }
        Err(why) => {
            if cluster_status.nodes.is_empty() {
                cluster_status.nodes.push(Node {
                    name: "PD".to_owned(),
                    address: cluster_status.name.clone(),
                    ..Node::default()
                });
            }
            let mut observations = Observations::default();
            (observations.is_own_store, observations.is_complete) = (seen.load().is_own_store, true);
            for node in &mut cluster_status.nodes {
                node.state = NodeState::Lost(why.clone());
                observations.nodes.entry(node.id).or_default().silence = Silence::Unknown;
            }
            seen.publish(observations);
            None
        }
    }
}

/// Returns the operations that this backend does not support, with reasons.
pub(crate) fn cannot() -> BTreeMap<Verb, String> {
    let why = |verb| match verb {
        Verb::List | Verb::Get | Verb::Put | Verb::Delete | Verb::Split => None,
        Verb::History | Verb::Watch | Verb::Log => Some("unsupported by TiKV's client protocol"),
        Verb::Defragment | Verb::Disarm | Verb::Revoke => Some("only supported for etcd"),
        Verb::Pause | Verb::Resume | Verb::Kill | Verb::Restart | Verb::Partition | Verb::Heal => {
            Some("only supported for the embedded cluster")
        }
        _ => Some("use the cluster's own tool: pd-ctl, or qd kv"),
    };
    Verb::ALL
        .into_iter()
        .filter_map(|verb| Some((verb, why(verb)?.to_owned())))
        .collect()
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    #[test]
    fn down_and_pending_peers_are_decoded() {
        let peers = [0x0a, 12, 0x2a, 2, 8, 1, 0x2a, 2, 8, 2, 0x2a, 2, 8, 3];
        let (down, pending) = ([0x1a, 6, 0x0a, 2, 8, 2, 0x10, 99], [0x22, 2, 8, 2, 0x22, 2, 8, 3]);
        let found = region(RegionInfo::decode(&*[&peers[..], &down, &pending].concat()).unwrap()).unwrap();
        let modes = Vec::from_iter(found.peers.iter().map(|peer| Some(peer.progress?.sending)));
        assert_eq!(
            modes,
            [None, Some(ReplicationMode::Silent), Some(ReplicationMode::Probing)]
        );
    }

    #[test]
    fn heartbeats_age_on_the_clock_of_pd() {
        let store = meta::Store {
            address: "a:20160".to_owned(),
            last_heartbeat: 100_000_000_000,
            ..meta::Store::default()
        };
        let at = |ms: Option<u64>| node(store.clone(), &StoreDetails::default(), ms.map(|ms| Ts::compose(ms, 0)));
        assert!(at(Some(110_000)).0.state.votes() && !at(Some(130_000)).0.state.votes());
        assert_eq!(at(None).1.silence, Silence::Unknown);
    }

    #[test]
    fn many_regions_are_scanned_rarely() {
        assert_eq!(
            scan_delay(&vec![Region::default(); 12_000], &[]),
            Duration::from_secs(60)
        );
    }
}
