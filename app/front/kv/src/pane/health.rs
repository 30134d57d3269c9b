//! The pane's verdict, its report to the host's findings, and the repair of a full etcd.

use std::sync::Arc;

use qd_core::Severity;
use qd_facts::ConditionReporter;
use qd_kit::Context;
use qd_kv_view::{
    Action, Backend, CLIENT_ERRORS_RULE, CanWrite, ClusterStatus, Confirmation, NodeState, Observations, QuorumCheck,
    Verdict,
};

use super::KvView;
use crate::verdict;

/// The verdict on the latest status.
pub(super) struct Assessment {
    pub(super) program: &'static str,
    pub(super) verdict: Verdict,
    pub(super) seen: Arc<Observations>,
}

impl Assessment {
    pub(super) fn new(status: &ClusterStatus, seen: Arc<Observations>) -> Self {
        let program = if status.name.is_empty() {
            "the store"
        } else {
            status.program(&seen)
        };
        let mut verdict = status.verdict(&seen);
        // The overview lists the counters. Their warnings stay only while no outage explains them.
        let min_severity = if verdict.can_write == CanWrite::No {
            Severity::Error
        } else {
            Severity::Warn
        };
        verdict
            .problems
            .retain(|problem| problem.rule != CLIENT_ERRORS_RULE || problem.severity >= min_severity);
        Self { program, verdict, seen }
    }

    pub(super) fn needs_login(&self) -> bool {
        self.seen.quorum == QuorumCheck::NeedsLogin
    }

    /// Returns the verdict for the head of the first tab, where a login has a key.
    pub(super) fn head(&self, status: &ClusterStatus) -> Verdict {
        let mut head = self.verdict.clone();
        let mut problems = head.problems.iter_mut();
        if let Some(problem) = problems.find(|problem| problem.can_write == CanWrite::Unknown)
            && self.needs_login()
        {
            problem.repair = format!("L logs in to {}", status.name);
        }
        head
    }

    pub(super) fn report(&self, status: &ClusterStatus, reporter: &ConditionReporter) {
        let (mut found, mut address) = (self.verdict.clone(), &status.name);
        // The user pauses, kills and isolates the session's own nodes on purpose. Only their failures are findings.
        if status.backend == Backend::Embedded {
            let failed = Vec::from_iter(
                status
                    .nodes
                    .iter()
                    .filter(|node| matches!(node.state, NodeState::Failed(_))),
            );
            let is_outage = failed.len() * 2 >= status.nodes.len();
            found
                .problems
                .retain(|problem| is_outage || failed.iter().any(|node| node.name == problem.member));
            address = status.nodes.first().map_or(address, |node| &node.address);
        }
        reporter.report(verdict::conditions(self.program, address, &found));
    }
}

/// Returns the question before etcd's space is reclaimed. The name must be typed if that interrupts writes that work.
pub(crate) fn reclaim_question(status: &ClusterStatus) -> (String, Confirmation) {
    let up = || status.nodes.iter().filter(|node| node.state.votes());
    let question = format!(
        "etcd {}: delete all old versions for good, defragment {}, and disarm NOSPACE? Each member is unavailable in its turn.",
        status.name,
        Vec::from_iter(up().map(|node| node.name.as_str())).join(", "),
    );
    let mut dangers = up().map(|node| status.impact(&Action::Defragment { node: node.id }).danger);
    let outage = dangers.find(|danger| status.alarms.is_empty() && matches!(danger, Confirmation::Name(_)));
    (question, outage.unwrap_or(Confirmation::Ask))
}

impl KvView {
    pub(super) fn start_reclaim(&mut self) {
        let Some(etcd) = self.etcd.clone() else { return };
        let ((sender, receiver), status, wake) = (
            tokio::sync::oneshot::channel(),
            self.cluster.picture(),
            Arc::clone(&self.wake),
        );
        self.reclaim = Some(receiver);
        let description = format!("compact and defragment etcd {}, and disarm NOSPACE", status.name);
        let (changes, change) = (self.changes.clone(), self.change("reclaim", description));
        self.runtime.spawn(async move {
            let result = etcd.reclaim(&status).await;
            changes.record(&change, &result);
            let _closed = sender.send(result);
            wake();
        });
    }

    pub(super) fn finish_reclaim(&mut self, cx: &mut Context<Self>) {
        if let Some(result) = self.reclaim.as_mut().and_then(|receiver| receiver.try_recv().ok()) {
            self.reclaim = None;
            cx.report(result.map_err(|error| error.to_string()));
        }
    }
}

#[cfg(test)]
mod tests {
    use qd_kv_view::{Node, Region};

    use super::*;

    #[test]
    fn a_deliberate_fault_in_the_sample_is_no_finding() {
        let reporter = ConditionReporter::default();
        for (state, is_finding) in [
            (NodeState::Paused, false),
            (NodeState::Stopped, false),
            (NodeState::Failed("EIO".into()), true),
        ] {
            let nodes = vec![Node {
                name: "n1".to_owned(),
                state,
                ..Node::default()
            }];
            let status = ClusterStatus {
                name: "kv".to_owned(),
                nodes,
                regions: vec![Region::default()],
                ..ClusterStatus::default()
            };
            Assessment::new(&status, Arc::default()).report(&status, &reporter);
            let reported = qd_facts::reported_conditions();
            assert_eq!(reported.iter().any(|(entity, _)| entity.name == "qd-kv"), is_finding);
        }
    }
}
