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
    metrics::{self, Measures},
    proto::{
        AlarmRequest, Alarms, Leases, Members, Nothing, RangeRequest, RangeResponse, Status, TimeToLiveRequest,
        TimeToLiveResponse,
    },
    reach::Reach,
    rpc::{Client, Fault, SHORT},
};

const PACE: Duration = Duration::from_millis(400);
/// A member that does not respond within this time counts as unreachable.
const PATIENCE: Duration = Duration::from_millis(800);
/// Poll interval for members, alarms and leases.
const SLOW: Duration = Duration::from_secs(2);
/// Metrics are read once in this many polls.
const MEASURE: u64 = 12;
/// The number of leases whose details are requested at a time.
const LEASE_REQUESTS: usize = 16;

/// A probe result.
pub(crate) enum Told {
    Status {
        /// The index of the endpoint.
        probe: usize,
        said: Result<Box<Status>, Fault>,
        took: Duration,
        at: Timestamp,
    },
    /// Metrics of the endpoint with this index.
    Measures(usize, Measures),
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
    out: mpsc::Sender<Told>,
) {
    let mut last = None;
    for round in 0u64.. {
        let begun = Instant::now();
        let said = client
            .call("/etcdserverpb.Maintenance/Status", Nothing {}, PATIENCE)
            .await;
        let up = said.is_ok();
        let told = Told::Status {
            probe,
            said: said.map(Box::new),
            took: begun.elapsed(),
            at: clock.now().wall,
        };
        if out.send(told).await.is_err() {
            return;
        }
        // Take the second sample early, because rates need two.
        if up && (round % MEASURE == 0 || round == 2) {
            let now = metrics::read(&dialer, &address).await;
            if let (Some(now), Some(before)) = (&now, &last)
                && out.send(Told::Measures(probe, now.since(before))).await.is_err()
            {
                return;
            }
            last = now.or(last);
        }
        tokio::time::sleep(PACE).await;
    }
}

/// Polls cluster-wide data until the receiver is dropped. `wake` triggers an immediate poll.
pub(crate) async fn cluster(reach: Arc<Reach>, out: mpsc::Sender<Told>, wake: Arc<tokio::sync::Notify>) {
    // Counting scans the whole index, so a large one is counted less often.
    let (mut count_at, mut leases_at) = (Instant::now(), Instant::now());
    loop {
        let mut all = Vec::new();
        if let Ok(m) = reach
            .read("/etcdserverpb.Cluster/MemberList", Nothing {}, PATIENCE)
            .await
        {
            all.push(Told::Members(m));
        }
        let alarms = reach
            .read("/etcdserverpb.Maintenance/Alarm", AlarmRequest::default(), PATIENCE)
            .await;
        if let Ok(a) = alarms {
            all.push(Told::Alarms(a));
        }
        if Instant::now() >= leases_at {
            let begun = Instant::now();
            all.extend(leases(&reach).await.map(Told::Leases));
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
            if let Ok(r) = reach
                .read::<_, RangeResponse>("/etcdserverpb.KV/Range", ask, SHORT)
                .await
            {
                all.push(Told::Count(u64::try_from(r.count).unwrap_or(0)));
            }
            count_at = Instant::now() + (begun.elapsed() * 200).min(Duration::from_secs(60));
        }
        for told in all {
            if out.send(told).await.is_err() {
                return;
            }
        }
        tokio::select! {
            () = tokio::time::sleep(SLOW) => {}
            () = wake.notified() => (count_at, leases_at) = (Instant::now(), Instant::now()),
        }
    }
}

async fn leases(reach: &Reach) -> Option<Vec<Lease>> {
    let found: Leases = reach
        .read("/etcdserverpb.Lease/LeaseLeases", Nothing {}, PATIENCE)
        .await
        .ok()?;
    let mut all = Vec::new();
    let mut ids: Vec<i64> = found.leases.iter().map(|lease| lease.id).collect();
    ids.sort_unstable();
    let details = |id| {
        reach.read(
            "/etcdserverpb.Lease/LeaseTimeToLive",
            TimeToLiveRequest { id, keys: true },
            SHORT,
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
