//! Polling: one task per endpoint for its status, and one for cluster-wide data.
//!
//! A dead member refuses connections, so it is detected within one poll interval.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, stream};
use qd_core::{Clock, Timestamp};
use qd_kv_view::{Lease, MAX_LEASES};
use tokio::{sync::mpsc, time::Instant};

use crate::{
    dial::{Address, Dialer},
    metrics::{self, ProcessMetrics},
    pool::MemberPool,
    proto::{
        AlarmRequest, Alarms, EmptyRequest, Leases, Members, RangeRequest, RangeResponse, Status, TimeToLiveRequest,
        TimeToLiveResponse,
    },
    rpc::{Client, RPC_TIMEOUT, RpcError},
};

const POLL_INTERVAL: Duration = Duration::from_millis(400);
/// A member that does not respond within this time counts as unreachable.
const PROBE_TIMEOUT: Duration = Duration::from_millis(800);
/// Poll interval for members, alarms and leases.
const CLUSTER_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Metrics are read once in this many polls.
const POLLS_PER_SCRAPE: u64 = 12;
/// The number of leases whose details are requested at a time.
const LEASE_REQUESTS: usize = 16;

pub(crate) enum ProbeEvent {
    Status {
        /// The index of the endpoint.
        probe: usize,
        result: Result<Box<Status>, RpcError>,
        took: Duration,
        at: Timestamp,
    },
    /// Metrics of the endpoint with this index.
    Measures(usize, ProcessMetrics),
    Members(Members),
    Alarms(Alarms),
    Leases(Vec<Lease>),
    /// The number of keys.
    Count(u64),
}

/// Polls one endpoint until the receiver is dropped.
pub(crate) async fn member(
    probe: usize,
    client: Client,
    dialer: Dialer,
    address: Address,
    clock: Arc<dyn Clock>,
    out: mpsc::Sender<ProbeEvent>,
) {
    let mut last = None;
    for round in 0u64.. {
        let begun = Instant::now();
        let result = client
            .call("/etcdserverpb.Maintenance/Status", EmptyRequest {}, PROBE_TIMEOUT)
            .await;
        let up = result.is_ok();
        let event = ProbeEvent::Status {
            probe,
            result: result.map(Box::new),
            took: begun.elapsed(),
            at: clock.now().wall,
        };
        if out.send(event).await.is_err() {
            return;
        }
        // Take the second sample early, because rates need two.
        if up && (round % POLLS_PER_SCRAPE == 0 || round == 2) {
            let now = metrics::read(&dialer, &address).await;
            if let (Some(now), Some(before)) = (&now, &last)
                && out.send(ProbeEvent::Measures(probe, now.since(before))).await.is_err()
            {
                return;
            }
            last = now.or(last);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Polls cluster-wide data until the receiver is dropped. `wake` triggers an immediate poll.
pub(crate) async fn cluster(pool: Arc<MemberPool>, out: mpsc::Sender<ProbeEvent>, wake: Arc<tokio::sync::Notify>) {
    // Counting scans the whole index, so a large one is counted less often.
    let (mut count_at, mut leases_at) = (Instant::now(), Instant::now());
    loop {
        let mut all = Vec::new();
        if let Ok(m) = pool
            .read("/etcdserverpb.Cluster/MemberList", EmptyRequest {}, PROBE_TIMEOUT)
            .await
        {
            all.push(ProbeEvent::Members(m));
        }
        let alarms = pool
            .read(
                "/etcdserverpb.Maintenance/Alarm",
                AlarmRequest::default(),
                PROBE_TIMEOUT,
            )
            .await;
        if let Ok(a) = alarms {
            all.push(ProbeEvent::Alarms(a));
        }
        if Instant::now() >= leases_at {
            let begun = Instant::now();
            all.extend(leases(&pool).await.map(ProbeEvent::Leases));
            leases_at = Instant::now() + begun.elapsed() * 20;
        }
        if Instant::now() >= count_at {
            let begun = Instant::now();
            let ask = RangeRequest {
                key: vec![0],
                range_end: vec![0],
                count_only: true,
                ..RangeRequest::default()
            };
            if let Ok(r) = pool
                .read::<_, RangeResponse>("/etcdserverpb.KV/Range", ask, RPC_TIMEOUT)
                .await
            {
                all.push(ProbeEvent::Count(u64::try_from(r.count).unwrap_or(0)));
            }
            count_at = Instant::now() + (begun.elapsed() * 200).min(Duration::from_secs(60));
        }
        for event in all {
            if out.send(event).await.is_err() {
                return;
            }
        }
        tokio::select! {
            () = tokio::time::sleep(CLUSTER_POLL_INTERVAL) => {}
            () = wake.notified() => (count_at, leases_at) = (Instant::now(), Instant::now()),
        }
    }
}

async fn leases(pool: &MemberPool) -> Option<Vec<Lease>> {
    let found: Leases = pool
        .read("/etcdserverpb.Lease/LeaseLeases", EmptyRequest {}, PROBE_TIMEOUT)
        .await
        .ok()?;
    let mut all = Vec::new();
    let mut ids: Vec<i64> = found.leases.iter().map(|lease| lease.id).collect();
    ids.sort_unstable();
    let details = |id| {
        pool.read(
            "/etcdserverpb.Lease/LeaseTimeToLive",
            TimeToLiveRequest { id, keys: true },
            RPC_TIMEOUT,
        )
    };
    let mut answers = stream::iter(ids).map(details).buffered(LEASE_REQUESTS);
    while all.len() < MAX_LEASES
        && let Some(answer) = answers.next().await
    {
        let Ok(TimeToLiveResponse {
            id,
            left,
            granted,
            keys,
        }) = answer
        else {
            return None;
        };
        // Skip a lease that has expired in the meantime.
        let Ok(left) = u64::try_from(left) else { continue };
        all.push(Lease {
            id: id.cast_unsigned(),
            granted: Duration::from_secs(u64::try_from(granted).unwrap_or(0)),
            left: Duration::from_secs(left),
            keys,
        });
    }
    all.sort_by_key(|l| l.id);
    Some(all)
}
