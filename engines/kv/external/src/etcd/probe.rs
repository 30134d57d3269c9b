//! Polling: tasks for each endpoint's status and metrics, and for cluster-wide data. None of it goes through Raft's log.
//!
//! A dead member refuses connections, so it is detected within one poll interval.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use qd_core::{Clock, Timestamp};
use qd_kv_view::{CommandError, Lease, MAX_LEASES, NodeId, QuorumCheck};
use tokio::{
    sync::{Notify, mpsc},
    time::{Instant, sleep},
};

use crate::etcd::{
    Session,
    dial::{Address, Dialer},
    keys::RANGE,
    measures::{Measures, MetricsHistory},
    metrics,
    open_status::OpenPages,
    pool::MemberPool,
    proto::{AlarmRequest, Alarms, Members, OnlyHeader, RangeRequest, Status, alarm_name},
    rpc::{Client, NO_USER, PERMISSION_DENIED, RpcError},
};

pub(crate) const STATUS: &str = "/etcdserverpb.Maintenance/Status";
pub(crate) const MEMBER_LIST: &str = "/etcdserverpb.Cluster/MemberList";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// After this time without a status, a member is checked for signs of life.
pub(crate) const SLOW_RESPONSE: Duration = Duration::from_millis(500);
const PROBE_TIMEOUT: Duration = Duration::from_millis(2200);
/// A status waits for a commit to the disk that is in progress.
const STATUS_TIMEOUT: Duration = Duration::from_secs(4);
const CLUSTER_POLL_INTERVAL: Duration = Duration::from_secs(2);
const SCRAPE_INTERVAL: Duration = Duration::from_secs(5);
/// The first scrapes follow each other quickly, because a command waits for them to see rates and rising counters.
const EARLY_SCRAPE_INTERVAL: Duration = Duration::from_secs(1);
const EARLY_SCRAPES: u64 = 5;
/// A status from the metrics costs a whole scrape.
const PAGES_INTERVAL: Duration = Duration::from_secs(2);
/// Replies that etcd gives to every write, once it gives them to a read or a login.
const REFUSALS: [&str; 3] = ["corrupt cluster", "too many requests", "database space exceeded"];
/// etcd walks its whole index to count keys, so a million are counted at most once a minute.
const COUNT_DELAY_PER_KEY: Duration = Duration::from_micros(60);
/// Each lease takes a request.
const LIST_DELAY_PER_LEASE: Duration = Duration::from_millis(60);
/// Each check of an address that is not verified opens a connection.
const RECHECK_DELAY: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_secs(10);

pub(crate) enum ProbeEvent {
    Status {
        /// The index of the endpoint.
        probe: usize,
        result: Result<Box<Status>, RpcError>,
        took: Duration,
        at: Timestamp,
    },
    /// Metrics of the endpoint with this index.
    Measures(usize, Box<Measures>),
    Members(Members),
    /// The cluster IDs at the peer ports of members that have not joined.
    PeerClusters(BTreeMap<NodeId, u64>),
    Quorum(QuorumCheck),
    Leases(Result<Vec<Lease>, CommandError>),
    /// The number of keys.
    Count(u64),
}

/// Requests a member's status, and distinguishes a slow member from one that hangs.
async fn status(client: &Client) -> Result<Status, RpcError> {
    let begun = Instant::now();
    let is_alive = async {
        sleep(SLOW_RESPONSE).await;
        client.is_alive(PROBE_TIMEOUT).await
    };
    let result: Result<Status, _> = tokio::select! {
        biased;
        result = client.inspect(STATUS, STATUS_TIMEOUT) => result,
        false = is_alive => return Err(RpcError::Lost("request timed out".to_owned())),
    };
    let mut status = match result {
        // A server that merely runs may be any server.
        Err(RpcError::Lost(_)) if begun.elapsed() >= STATUS_TIMEOUT && !client.is_unverified() => {
            return Err(RpcError::Stalled);
        }
        // The connection closes when a ping gets no response.
        Err(RpcError::Lost(why)) if why == "http2 error" => {
            return Err(RpcError::Lost("connection timed out or broke".to_owned()));
        }
        Ok(status) if status.header.is_none() => return Err(RpcError::Refused("invalid status response".to_owned())),
        result => result?,
    };
    // Before 3.4, a status has neither the applied index nor the alarms. Listing those does append to the log.
    if ["3.2.", "3.3."].iter().any(|old| status.version.starts_with(old)) && status.leader != 0 {
        status.errors.extend(alarm_errors(client, STATUS_TIMEOUT).await?);
        status.raft_applied = status.raft_index;
    }
    Ok(status)
}

/// Lists the alarms in the form that they have among the errors of a status.
pub(crate) async fn alarm_errors(client: &Client, within: Duration) -> Result<Vec<String>, RpcError> {
    let found: Alarms = client
        .call("/etcdserverpb.Maintenance/Alarm", AlarmRequest::default(), within)
        .await?;
    let alarms = found.alarms.iter();
    Ok(alarms
        .map(|alarm| format!("memberID:{} alarm:{}", alarm.member, alarm_name(alarm.alarm)))
        .collect())
}

/// Polls one endpoint's status until the receiver is dropped. `backoff` follows each failure to connect.
pub(crate) async fn member(
    probe: usize,
    client: Client,
    mut pages: OpenPages,
    backoff: Duration,
    clock: Arc<dyn Clock>,
    out: mpsc::Sender<ProbeEvent>,
) {
    loop {
        let (mut begun, mut interval) = (Instant::now(), POLL_INTERVAL);
        let mut result = status(&client).await.map(Box::new);
        if result.as_ref().is_err_and(RpcError::is_unauthorized) {
            (begun, interval) = (Instant::now(), PAGES_INTERVAL);
            result = pages.status(&client).await.map(Box::new).map_or(result, Ok);
        }
        let delay = match result {
            Err(RpcError::Unreached(_)) => backoff,
            Err(RpcError::Unverified(_)) => backoff.max(RECHECK_DELAY),
            _ => Duration::ZERO,
        };
        let (took, at) = (begun.elapsed(), clock.now().wall);
        if out
            .send(ProbeEvent::Status {
                probe,
                result,
                took,
                at,
            })
            .await
            .is_err()
        {
            return;
        }
        // All members are polled at the same moments, so that their indexes are comparable.
        let phase = at.since(Timestamp(0)).as_millis() % interval.as_millis();
        sleep(delay + interval - Duration::from_millis(phase as u64)).await;
    }
}

/// Scrapes one endpoint's metrics until the receiver is dropped.
pub(crate) async fn scrape(
    probe: usize,
    dialer: Dialer,
    address: Address,
    clock: Arc<dyn Clock>,
    out: mpsc::Sender<ProbeEvent>,
) {
    let mut history = MetricsHistory::default();
    loop {
        let measures = history.add(metrics::read(&dialer, &address).await, clock.now().wall);
        let delay = if measures.scrapes < EARLY_SCRAPES {
            EARLY_SCRAPE_INTERVAL
        } else {
            SCRAPE_INTERVAL
        };
        if out.send(ProbeEvent::Measures(probe, Box::new(measures))).await.is_err() {
            return;
        }
        sleep(delay).await;
    }
}

/// Polls the list of members and the quorum until the receiver is dropped. `wake` triggers an immediate poll.
pub(crate) async fn cluster(pool: Arc<MemberPool>, dialer: Dialer, out: mpsc::Sender<ProbeEvent>, wake: Arc<Notify>) {
    loop {
        for route in pool.routes.load_full().iter() {
            if let Ok(members) = route.client.inspect::<Members>(MEMBER_LIST, STATUS_TIMEOUT).await {
                let _closed = out.send(ProbeEvent::Members(members.clone())).await;
                let _closed = out
                    .send(ProbeEvent::PeerClusters(peer_clusters(&dialer, &members).await))
                    .await;
                break;
            }
        }
        if out.send(ProbeEvent::Quorum(check_quorum(&pool).await)).await.is_err() {
            return;
        }
        let _elapsed = tokio::time::timeout(CLUSTER_POLL_INTERVAL, wake.notified()).await;
    }
}

async fn peer_clusters(dialer: &Dialer, list: &Members) -> BTreeMap<NodeId, u64> {
    let mut requests = Vec::new();
    for member in list.members.iter().take(crate::etcd::engine::MAX_MEMBERS) {
        if let ([], [url, ..]) = (&member.client_urls[..], &member.peer_urls[..]) {
            requests.push(async move { Some((member.id, metrics::peer_cluster_id(dialer, url).await?)) });
        }
    }
    futures::future::join_all(requests)
        .await
        .into_iter()
        .flatten()
        .collect()
}

/// Reads one key linearizably, as `etcdctl endpoint health` does.
async fn check_quorum(pool: &MemberPool) -> QuorumCheck {
    let request = RangeRequest {
        key: b"health".to_vec(),
        count_only: true,
        ..RangeRequest::default()
    };
    match pool
        .read::<_, OnlyHeader>(RANGE, request, PROBE_TIMEOUT)
        .await
        .map_err(|error| error.message())
    {
        Ok(_) => QuorumCheck::Passed,
        // etcd checks permissions after the quorum.
        Err(error) if error == PERMISSION_DENIED => QuorumCheck::Passed,
        Err(error) if error.contains(NO_USER) => QuorumCheck::NeedsLogin,
        Err(error) if REFUSALS.contains(&error.as_str()) => QuorumCheck::Refused(error),
        Err(error) => QuorumCheck::Failed(error),
    }
}

/// Polls the leases and the number of keys until the receiver is dropped, less often the more there are.
pub(crate) async fn contents(session: Session, out: mpsc::Sender<ProbeEvent>, wake: Arc<Notify>) {
    let (mut count_at, mut leases_at, mut counted) = (Instant::now(), Instant::now(), None);
    let due = |each: Duration, count: Option<u64>| {
        Instant::now() + count.map_or(RETRY_DELAY, |count| each * u32::try_from(count).unwrap_or(u32::MAX))
    };
    loop {
        let (mut events, revision) = (Vec::new(), Some(session.0.revision.load(Ordering::Relaxed)));
        if Instant::now() >= leases_at {
            let leases = session.leases(MAX_LEASES).await;
            let cost = |lease: &Lease| 1 + lease.keys.len() as u64 / 100;
            leases_at = due(
                LIST_DELAY_PER_LEASE,
                leases.as_ref().ok().map(|all| all.iter().map(cost).sum()),
            );
            events.push(ProbeEvent::Leases(leases));
        }
        if Instant::now() >= count_at && counted != revision {
            let count = session.count(&[], &[], 0).await.ok();
            (count_at, counted) = (due(COUNT_DELAY_PER_KEY, count), count.and(revision));
            events.extend(count.map(ProbeEvent::Count));
        }
        for event in events {
            if out.send(event).await.is_err() {
                return;
            }
        }
        if tokio::time::timeout(CLUSTER_POLL_INTERVAL, wake.notified())
            .await
            .is_ok()
        {
            (count_at, leases_at) = (Instant::now(), Instant::now());
        }
    }
}
