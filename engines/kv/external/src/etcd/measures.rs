//! Derives a member's quota, elections, peers, errors and disk speed from consecutive scrapes of its metrics.

use std::time::Duration;

use qd_core::Timestamp;
use qd_kv_view::{ClientErrors, ETCD_ERRORS, NodeId};

use crate::etcd::metrics::{ProcessMetrics, Sample};

/// Fewer syncs prove nothing about a disk.
const MIN_SYNCS: u64 = 3;
/// A disk is slow if one in N syncs exceeds the milliseconds, which are bounds of etcd's histogram.
const SLOW_SYNCS: [(u64, u64); 4] = [(1024, 20), (512, 20), (128, 10), (32, 2)];

/// The values that come from a member's metrics.
#[derive(Debug, Clone, Default)]
pub(crate) struct Measures {
    pub(crate) process: ProcessMetrics,
    pub(crate) old_revisions: Option<u64>,
    pub(crate) quota: Option<u64>,
    /// The changes of leader since it started, and its uptime rounded up to minutes.
    pub(crate) elections: Option<(u64, Duration)>,
    /// The members that it is connected to.
    pub(crate) peers: Option<Vec<NodeId>>,
    pub(crate) slow_disk: Option<String>,
    pub(crate) errors: ClientErrors,
    /// The number of scrapes, including failed ones.
    pub(crate) scrapes: u64,
}

#[derive(Default)]
pub(crate) struct MetricsHistory {
    latest: Option<Sample>,
    /// The sample at which the disk was last judged.
    judged: Option<Sample>,
    measures: Measures,
}

impl MetricsHistory {
    /// Adds the result of a scrape.
    pub(crate) fn add(&mut self, sample: Option<Sample>, now: Timestamp) -> Measures {
        let measures = &mut self.measures;
        measures.scrapes += 1;
        measures.peers = sample.as_ref().map(|sample| sample.active_peers().to_vec());
        // A load balancer leads to another member from one scrape to the next, and their totals are unrelated.
        let scrapes = sample.as_ref().zip(self.latest.as_ref());
        if scrapes.is_some_and(|(current, previous)| current.member_id() != previous.member_id()) {
            measures.errors = ClientErrors::default();
        }
        measures
            .errors
            .update(ETCD_ERRORS, sample.as_ref().map(Sample::counters), now);
        let Some(sample) = sample else { return measures.clone() };
        measures.process = sample.since(self.latest.as_ref().unwrap_or(&sample));
        measures.process.cpu.take_if(|_| self.latest.is_none());
        measures.old_revisions = sample.old_revisions();
        measures.quota = sample.quota();
        measures.elections = sample.leaders_seen().zip(sample.started()).map(|(leaders, started)| {
            let uptime = now.since(Timestamp(0)).as_secs().saturating_sub(started);
            (leaders.saturating_sub(1), Duration::from_secs((uptime / 60 + 1) * 60))
        });
        self.judged.take_if(|judged| judged.started() != sample.started());
        let count = |millis| {
            let over = |sample: &Sample| sample.syncs_over(Duration::from_millis(millis));
            over(&sample).saturating_sub(self.judged.as_ref().map_or(0, over))
        };
        let all = count(0);
        let slow = SLOW_SYNCS
            .iter()
            .find(|(millis, share)| count(*millis) >= MIN_SYNCS.max(all / share));
        let slow =
            slow.map(|(millis, _)| format!("{} of its last {all} disk syncs took over {millis} ms", count(*millis)));
        // A few fast syncs do not clear a disk, nor do they hide the first slow ones.
        if slow.is_some() || all >= 2 * MIN_SYNCS {
            (measures.slow_disk, self.judged) = (slow, Some(sample.clone()));
        }
        self.latest = Some(sample);
        measures.clone()
    }
}

#[cfg(test)]
mod tests {
    use qd_kv_view::{ClusterStatus, Observations};

    use super::*;

    #[test]
    fn the_total_of_another_member_at_the_same_address_is_no_rise() {
        let mut history = MetricsHistory::default();
        let recent = [("a", 2), ("b", 40), ("a", 2), ("a", 5)].map(|(member, total)| {
            let page =
                format!("etcd_server_id{{server_id=\"{member}\"}} 1\netcd_server_proposals_failed_total {total}\n");
            let mut seen = Observations::default();
            seen.nodes.entry(1).or_default().errors = history.add(Some(Sample::parse(&page)), Timestamp(0)).errors;
            ClusterStatus::default().client_errors(&seen).unwrap()[0].recent
        });
        assert_eq!(recent, [0, 0, 0, 3]);
    }
}
