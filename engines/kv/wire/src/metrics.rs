//! Reads CPU use, memory use, disk latency and counters from the Prometheus endpoint of an etcd member or TiKV store.
//!
//! These metrics are optional, so a member that denies access is skipped.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::{Instant, timeout};

use crate::dial::{Address, Dialer};

/// Maximum response size in bytes.
const MAX_BODY_BYTES: usize = 4 << 20;
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(2);

/// Cumulative histogram buckets, as (upper bound in seconds, count). The last is unbounded.
type Buckets = Vec<(f64, f64)>;

/// The metrics from one scrape.
#[derive(Debug, Clone)]
pub struct Sample {
    at: Instant,
    /// The series without labels.
    values: BTreeMap<String, f64>,
    counters: Vec<(String, u64)>,
    server_version: Option<String>,
    buckets: BTreeMap<&'static str, Buckets>,
    active_peers: Vec<u64>,
    member_id: Option<u64>,
}

/// Metrics derived from two samples.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct ProcessMetrics {
    /// CPU use, where 1.0 is one core.
    pub cpu: Option<f32>,
    /// Bytes of memory.
    pub memory: Option<u64>,
    /// The compaction revision.
    pub compacted: Option<u64>,
    /// WAL sync latency.
    pub sync: Option<LatencySummary>,
    /// Database commit latency.
    pub commit: Option<LatencySummary>,
}

/// The recent rate and latency of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct LatencySummary {
    /// Operations per second.
    pub rate: f64,
    /// The median.
    pub p50: Duration,
    /// The 99th percentile.
    pub p99: Duration,
}

const CPU: &str = "process_cpu_seconds_total";
const MEMORY: &str = "process_resident_memory_bytes";
const COMPACTED: &str = "etcd_debugging_mvcc_compact_revision";
const REVISION: &str = "etcd_debugging_mvcc_current_revision";
const KEYS: &str = "etcd_debugging_mvcc_keys_total";
const STARTED: &str = "process_start_time_seconds";
const QUOTA: &str = "etcd_server_quota_backend_bytes";
const LEADERS: &str = "etcd_server_leader_changes_seen_total";
const ACTIVE_PEERS: &str = "etcd_network_active_peers{";
const MEMBER_ID: &str = "etcd_server_id{server_id=\"";
const SERVER_VERSION: &str = "etcd_server_version{server_version=\"";
const SYNC: &str = "etcd_disk_wal_fsync_duration_seconds_bucket";
const COMMIT: &str = "etcd_disk_backend_commit_duration_seconds_bucket";

/// Extracts the metrics in use from a Prometheus text page.
fn parse(text: &str, at: Instant) -> Sample {
    let mut sample = Sample {
        at,
        values: BTreeMap::new(),
        counters: Vec::new(),
        server_version: None,
        buckets: BTreeMap::new(),
        active_peers: Vec::new(),
        member_id: None,
    };
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let Some((name, value)) = line.rsplit_once(' ') else {
            continue;
        };
        let Ok(value) = value.parse::<f64>() else { continue };
        let metric = name.split_once('{').map_or(name, |(metric, _)| metric);
        if metric.ends_with("_total") && value >= 1.0 {
            sample.counters.push((name.to_owned(), value as u64));
        }
        if metric == name {
            sample.values.insert(name.to_owned(), value);
        } else if let Some(known) = [SYNC, COMMIT].into_iter().find(|k| name.starts_with(k)) {
            let bound = name.split_once("le=\"").and_then(|(_, rest)| rest.split('"').next());
            let bound = bound.and_then(|b| b.parse().ok()).unwrap_or(f64::INFINITY);
            sample.buckets.entry(known).or_default().push((bound, value));
        } else if name.starts_with(ACTIVE_PEERS) && value > 0.0 {
            let id = name
                .split_once("Remote=\"")
                .and_then(|(_, rest)| rest.split('"').next());
            sample
                .active_peers
                .extend(id.and_then(|id| u64::from_str_radix(id, 16).ok()));
        } else if let Some((id, _)) = name.strip_prefix(MEMBER_ID).and_then(|rest| rest.split_once('"')) {
            sample.member_id = u64::from_str_radix(id, 16).ok();
        } else if let Some((version, _)) = name.strip_prefix(SERVER_VERSION).and_then(|rest| rest.split_once('"')) {
            sample.server_version = Some(version.replace(char::is_control, " "));
        }
    }
    sample
}

/// Scrapes a member's `/metrics`. Returns `None` on any failure.
pub async fn read(dialer: &Dialer, address: &Address) -> Option<Sample> {
    let (status, page) = read_page(dialer, address, "/metrics").await?;
    status.is_success().then(|| Sample::parse(&page))
}

/// Requests a page of text over HTTP/1.1, without a login. Returns `None` if there is no complete response in time.
pub async fn read_page(dialer: &Dialer, address: &Address, path: &str) -> Option<(http::StatusCode, String)> {
    let work = async {
        let io = dialer.open(address, b"http/1.1").await.ok()?;
        let (status, body) = qd_http::client::get(io.into_inner(), &address.to_string(), path, MAX_BODY_BYTES)
            .await
            .ok()?;
        Some((status, std::str::from_utf8(&body).ok()?.to_owned()))
    };
    timeout(SCRAPE_TIMEOUT, work).await.ok()?
}

/// Returns the cluster ID that an etcd reports on its peer port, which it serves even before it has joined.
pub async fn peer_cluster_id(dialer: &Dialer, url: &str) -> Option<u64> {
    let work = async {
        let address = Address::parse(url).ok()?;
        let stream = dialer.stream(&address, b"http/1.1").await.ok()?;
        let request = http::Request::get("/members").header(http::header::HOST, address.to_string());
        let mut connection = qd_http::client::connect(stream).await.ok()?;
        let response = connection
            .send_request(request.body(http_body_util::Full::default()).ok()?)
            .await
            .ok()?;
        u64::from_str_radix(response.headers().get("x-etcd-cluster-id")?.to_str().ok()?, 16).ok()
    };
    timeout(SCRAPE_TIMEOUT, work).await.ok()?
}

/// Estimates a quantile by interpolating within its bucket.
fn quantile(added: &[(f64, f64)], share: f64) -> Duration {
    let all = added.last().map_or(0.0, |b| b.1);
    let wanted = all * share;
    let (mut low, mut below) = (0.0, 0.0);
    for (bound, count) in added {
        if *count >= wanted {
            // For the unbounded bucket, use its lower bound.
            let high = if bound.is_finite() { *bound } else { low };
            let part = if *count > below {
                (wanted - below) / (count - below)
            } else {
                1.0
            };
            return Duration::try_from_secs_f64(low + (high - low) * part).unwrap_or_default();
        }
        (low, below) = (*bound, *count);
    }
    Duration::try_from_secs_f64(low).unwrap_or_default()
}

impl Sample {
    /// Parses a Prometheus text page that was just read.
    pub fn parse(page: &str) -> Self {
        parse(page, Instant::now())
    }

    /// Returns the series of all counters that are above zero, as `name{label="value"}`.
    pub fn counters(&self) -> &[(String, u64)] {
        &self.counters
    }

    /// Returns an etcd member's version.
    pub fn server_version(&self) -> Option<&str> {
        self.server_version.as_deref()
    }

    /// Returns the value of a series without labels, rounded down. A negative one is 0.
    pub fn whole(&self, name: &str) -> Option<u64> {
        self.values.get(name).map(|value| *value as u64)
    }

    /// Returns a lower bound of the superseded revisions that etcd stores, if they outnumber its keys.
    pub fn old_revisions(&self) -> Option<u64> {
        let (keys, stored) = (
            self.whole(KEYS)?,
            self.whole(REVISION)?.checked_sub(self.whole(COMPACTED)?.max(1))?,
        );
        stored.checked_sub(keys).filter(|old| *old > keys)
    }

    /// Returns etcd's quota in bytes.
    pub fn quota(&self) -> Option<u64> {
        self.whole(QUOTA).filter(|quota| *quota > 0)
    }

    /// Returns the process's start in Unix seconds.
    pub fn started(&self) -> Option<u64> {
        self.whole(STARTED)
    }

    /// Returns how often an etcd member has learned of a new leader, including the first.
    pub fn leaders_seen(&self) -> Option<u64> {
        self.whole(LEADERS)
    }

    /// Returns an etcd member's own ID.
    pub fn member_id(&self) -> Option<u64> {
        self.member_id
    }

    /// Returns the IDs of the members that an etcd member is connected to.
    pub fn active_peers(&self) -> &[u64] {
        &self.active_peers
    }

    /// Returns how many WAL syncs since the start took longer than `limit`, which should be the bound of a bucket.
    pub fn syncs_over(&self, limit: Duration) -> u64 {
        let up_to = |seconds: f64| {
            let bucket = self
                .buckets
                .get(SYNC)
                .and_then(|all| all.iter().rfind(|(bound, _)| *bound <= seconds));
            bucket.map_or(0.0, |(_, count)| *count)
        };
        (up_to(f64::INFINITY) - up_to(limit.as_secs_f64() * 1.001)) as u64
    }

    /// Computes the metrics for the interval since an earlier sample.
    pub fn since(&self, earlier: &Sample) -> ProcessMetrics {
        let seconds = self.at.duration_since(earlier.at).as_secs_f64().max(0.001);
        let value = |name: &str| self.values.get(name).copied();
        // These values are non-negative and small enough to be exact.
        let whole = |v: f64| if v.is_finite() { v.max(0.0) as u64 } else { 0 };
        let spread = |name| {
            let (now, then) = (self.buckets.get(name)?, earlier.buckets.get(name)?);
            // Counters reset when a member restarts.
            let again = now.last()?.1 < then.last()?.1;
            let before = |i: usize| if again { 0.0 } else { then.get(i).map_or(0.0, |b| b.1) };
            let added: Buckets = now.iter().enumerate().map(|(i, b)| (b.0, b.1 - before(i))).collect();
            let count = added.last()?.1;
            (count > 0.0).then(|| LatencySummary {
                rate: count / seconds,
                p50: quantile(&added, 0.5),
                p99: quantile(&added, 0.99),
            })
        };
        let cpu = value(CPU)
            .zip(earlier.values.get(CPU))
            .map(|(n, t)| (n - t).max(0.0) / seconds);
        ProcessMetrics {
            cpu: cpu.map(|c| c as f32),
            memory: value(MEMORY).map(whole),
            compacted: value(COMPACTED).map(whole).filter(|r| *r > 0),
            sync: spread(SYNC),
            commit: spread(COMMIT),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_middle_of_what_was_added() {
        let page = |a: u32, b: u32, cpu: f64| {
            let sync = |le: &str, n: u32| format!("{SYNC}{{le=\"{le}\"}} {n}\n");
            let text = format!("# HELP x\n{CPU} {cpu}\n{MEMORY} 2.5e+07\n{COMPACTED} 0\n");
            text + &sync("0.001", a) + &sync("0.002", a + b) + &sync("+Inf", a + b)
        };
        let begin = Instant::now();
        let (first, second) = (
            parse(&page(10, 0, 1.0), begin),
            parse(&page(10, 100, 2.0), begin + Duration::from_secs(10)),
        );
        let measures = second.since(&first);
        assert_eq!((measures.memory, measures.compacted), (Some(25_000_000), None));
        assert!(measures.cpu.is_some_and(|c| (c - 0.1).abs() < 0.001));
        let sync = measures.sync.unwrap();
        assert_eq!((sync.rate, sync.p50), (10.0, Duration::from_micros(1500)));
        assert_eq!(second.since(&second).sync, None, "nothing was synced in between");
    }
}
