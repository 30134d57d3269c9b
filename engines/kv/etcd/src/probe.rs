//! Asking: one task an endpoint for what it says of itself, and one for what the cluster says of all.
//!
//! A member that is gone refuses the connection, so it is known within the pace of the questions.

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

/// How often a member is asked how it is.
const PACE: Duration = Duration::from_millis(400);
/// A member that does not answer within this is gone for now.
const PATIENCE: Duration = Duration::from_millis(800);
/// How often the cluster is asked about its members, alarms and leases.
const SLOW: Duration = Duration::from_secs(2);
/// Every so many questions its other numbers are read.
const MEASURE: u64 = 12;
/// The number of leases whose details are requested at a time.
const LEASE_REQUESTS: usize = 16;

/// What a task found out.
pub(crate) enum Told {
    /// An endpoint's answer.
    Status {
        /// The endpoint, by its place in the order of beginning.
        probe: usize,
        /// What it says, or why it does not.
        said: Result<Box<Status>, Fault>,
        /// How long it took.
        took: Duration,
        /// When.
        at: Timestamp,
    },
    /// An endpoint's numbers.
    Measures(usize, Measures),
    /// What the cluster says of its members.
    Members(Members),
    /// What the cluster says is wrong.
    Alarms(Alarms),
    /// Its leases.
    Leases(Vec<Lease>),
    /// How many keys it has.
    Count(u64),
}

/// Asks one endpoint until nobody wants to know any more.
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
        // The second sample comes soon after the first, since one alone says little.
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

/// Asks the cluster until nobody wants to know any more; at once when something was changed by hand.
pub(crate) async fn cluster(reach: Arc<Reach>, out: mpsc::Sender<Told>, wake: Arc<tokio::sync::Notify>) {
    // Counting goes through the whole index: a large one is counted less often.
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
        // One that has run out meanwhile is none.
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
