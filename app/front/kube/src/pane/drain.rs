//! The drain of a node: its question, its progress and its result.

use qd_kit::{Confirm, Line, format::plural, line};
use qd_kube::{BudgetCheck, Drain, DrainedPod, EvictionState, ObjectRef};
use qd_os::text::escape_line;
use qd_ui::Role;

use super::sheet::aligned;

fn count(pods: &[DrainedPod], condition: fn(&DrainedPod) -> bool) -> u64 {
    pods.iter().filter(|pod| condition(pod)).count() as u64
}

fn is_evicted(pod: &DrainedPod) -> bool {
    !matches!(pod.state, EvictionState::Skipped(_))
}

/// Returns the question. Where kubectl needs a flag to lose pods or data, the user types `force` before the name.
pub(super) fn question(node: &ObjectRef, pods: &[DrainedPod]) -> Confirm {
    let (label, evicted) = (node.label(), plural(count(pods, is_evicted), "pod"));
    let mut text = format!(
        "Drain {label} of context {}? This cordons it and evicts {evicted}.",
        node.context
    );
    for (count, loss) in [
        (count(pods, |pod| pod.is_unmanaged), "will not come back"),
        (count(pods, |pod| pod.has_local_data), "will lose emptyDir data"),
        (
            count(pods, |pod| matches!(pod.budget, BudgetCheck::Limited { .. })),
            "may be blocked by a disruption budget",
        ),
        (
            count(pods, |pod| matches!(pod.budget, BudgetCheck::Overlapping(_))),
            "cannot be evicted",
        ),
        (
            count(pods, |pod| matches!(pod.budget, BudgetCheck::Unknown(_))),
            "could not be checked for budgets",
        ),
    ] {
        text.extend((count > 0).then(|| format!(" {} {loss}.", plural(count, "pod"))));
    }
    let prefix = if pods.iter().any(DrainedPod::is_lossy) {
        "force "
    } else {
        ""
    };
    Confirm::new(escape_line(&text)).by_name(&format!("{prefix}{}", node.name))
}

fn budget_text(check: &BudgetCheck) -> Option<String> {
    Some(match check {
        BudgetCheck::Limited {
            budget,
            allowed,
            needed,
        } => format!("disruption budget {budget} allows {allowed} of {needed}"),
        BudgetCheck::Overlapping(names) => format!("will fail, since budgets {} overlap", names.join(" and ")),
        BudgetCheck::Unknown(cause) => format!("budgets unknown: {cause}"),
        _ => return None,
    })
}

/// Lists the pods, those that need attention first.
pub(super) fn pod_lines(pods: &[DrainedPod]) -> Vec<Line> {
    let mut ranks: [Vec<_>; 4] = Default::default();
    for pod in pods {
        let (rank, state, role) = match &pod.state {
            EvictionState::Failed(cause) => (0, format!("failed: {cause}"), Role::TextError),
            EvictionState::Blocked(cause) => (0, format!("blocked: {cause}"), Role::TextWarn),
            EvictionState::Terminating => (1, "terminating".to_owned(), Role::Text),
            EvictionState::Gone => (2, "gone".to_owned(), Role::TextOk),
            EvictionState::Skipped(reason) => (3, format!("stays: {reason}"), Role::TextDim),
            _ if pod.is_lossy() || pod.budget != BudgetCheck::Allowed => {
                let budget = budget_text(&pod.budget);
                let losses = [
                    pod.is_unmanaged.then_some("has no controller"),
                    pod.has_local_data.then_some("loses emptyDir data"),
                    budget.as_deref(),
                ];
                let losses = Vec::from_iter(losses.into_iter().flatten()).join(", ");
                (0, format!("to evict: {losses}"), Role::TextWarn)
            }
            _ => (1, "to evict".to_owned(), Role::Text),
        };
        ranks[rank].push((vec![format!("{}/{}", pod.namespace, pod.name), state], role));
    }
    if pods.is_empty() {
        return vec![line("the node has no pods", Role::TextDim)];
    }
    aligned(&ranks.concat())
}

/// A drain that runs, or whose result has not been dismissed.
pub(super) struct DrainProgress {
    pub(super) node: ObjectRef,
    pub(super) pods: Vec<DrainedPod>,
    /// `None` after it has ended or was cancelled.
    running: Option<Drain>,
}

impl DrainProgress {
    pub(super) fn new(node: ObjectRef, drain: Drain) -> DrainProgress {
        DrainProgress {
            node,
            pods: drain.pods(),
            running: Some(drain),
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Returns whether it still evicts pods. A hidden pane is not updated, so this asks the engine.
    pub(super) fn is_evicting(&self) -> bool {
        self.running.as_ref().is_some_and(Drain::is_running)
    }

    /// Reads the pods' states. Returns whether they changed.
    pub(super) fn update(&mut self) -> bool {
        let Some(drain) = &self.running else { return false };
        let (is_running, pods) = (drain.is_running(), drain.pods());
        self.running.take_if(|_| !is_running);
        std::mem::replace(&mut self.pods, pods) != self.pods
    }

    pub(super) fn cancel(&mut self) {
        self.running = None;
    }

    pub(super) fn banner(&self) -> Line {
        let (node, pods) = (self.node.label(), &self.pods);
        let (gone, total) = (
            count(pods, |pod| pod.state == EvictionState::Gone),
            count(pods, is_evicted),
        );
        let failed = count(pods, |pod| matches!(pod.state, EvictionState::Failed(_)));
        let blocked = count(pods, |pod| matches!(pod.state, EvictionState::Blocked(_)));
        let mut counts = format!("{gone} of {} gone", plural(total, "pod"));
        counts.extend((failed > 0).then(|| format!(", {failed} failed")));
        let (text, role) = if self.is_running() {
            counts.extend((blocked > 0).then(|| format!(", {blocked} blocked")));
            (format!("draining {node}: {counts} \u{b7} X cancels"), Role::TextWarn)
        } else if gone == total {
            (format!("drained {node}: {counts}; it stays cordoned"), Role::TextOk)
        } else if gone + failed == total {
            (
                format!("cannot drain {node}: {counts}; it stays cordoned"),
                Role::TextError,
            )
        } else {
            (
                format!("cancelled the drain of {node}: {counts}; it stays cordoned"),
                Role::TextWarn,
            )
        };
        line(text, role)
    }
}
