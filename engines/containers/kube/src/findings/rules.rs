//! The rules, and the traits by which the other modules tell them apart.

/// A property of a rule's findings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trait {
    /// It keeps requests from reaching ready pods.
    Blocks,
    /// It is about one client's calls. Its subject is the callee or the policy.
    AboutCall,
    /// In a pod that is ready, it means that a container ends, and its requests with it.
    Restarts,
    /// A program has exited by itself, so the end of its log has the reason.
    Exits,
    /// A program runs without finishing, so its log may have what it waits for.
    Waits,
    /// A node accepts no new pods.
    ClosesNode,
    /// It reports the harm to a workload's work, and not the cause.
    Harm,
}

use Trait::{AboutCall, Blocks, ClosesNode, Exits, Harm, Restarts, Waits};

const TABLE: &[(&str, &[Trait])] = &[
    ("api-unavailable", &[]),
    ("autoscaler", &[]),
    ("crash-loop", &[Restarts, Exits]),
    ("evicted", &[]),
    ("image-pull", &[]),
    ("ingress-backend", &[Blocks]),
    ("init-waiting", &[Waits]),
    ("job-failed", &[Exits]),
    ("load-balancer-pending", &[]),
    ("missing-claim", &[]),
    ("missing-configmap", &[]),
    ("missing-node", &[]),
    ("missing-secret", &[]),
    ("mount-failed", &[]),
    ("no-endpoints", &[Blocks]),
    ("node-condition", &[ClosesNode]),
    ("node-cordoned", &[ClosesNode]),
    ("node-not-ready", &[ClosesNode]),
    ("node-pressure", &[ClosesNode]),
    ("oom-kill", &[Restarts]),
    ("partial", &[]),
    ("pod-failed", &[Exits]),
    ("pod-not-ready", &[]),
    ("pod-rejected", &[]),
    ("pods-refused", &[]),
    ("probe-failing", &[Restarts]),
    ("quota-exceeded", &[]),
    ("rollout-stuck", &[]),
    ("sandbox-failed", &[]),
    ("start-failed", &[]),
    ("stuck-terminating", &[]),
    ("unbound-claim", &[]),
    ("unschedulable", &[]),
    ("volume-failed", &[]),
    ("workload-unavailable", &[]),
    ("wrong-target-port", &[Blocks]),
    ("access-denied", &[]),
    ("dns-unavailable", &[Blocks]),
    ("eviction-blocked", &[]),
    ("ingress-class", &[Blocks]),
    ("ingress-conflict", &[Blocks]),
    ("job-not-started", &[]),
    ("missing-reference", &[]),
    ("network-policy", &[Blocks, AboutCall]),
    ("resize-stuck", &[]),
    ("resource-not-ready", &[]),
    ("traffic-policy", &[Blocks]),
    ("webhook-unavailable", &[]),
    ("wrong-address", &[Blocks, AboutCall]),
    ("csr-pending", &[]),
    ("leader-election", &[]),
    ("repeated-warning", &[]),
    ("service-link", &[]),
    ("sidecar-running", &[]),
    ("dependency-error", &[]),
    ("harmful-change", &[]),
    ("work-failing", &[Harm]),
    ("work-slow", &[Harm]),
];

/// The names of all rules.
pub const RULES: &[&str] = &{
    let mut names = [""; TABLE.len()];
    let mut index = 0;
    while index < names.len() {
        names[index] = TABLE[index].0;
        index += 1;
    }
    names
};

impl Trait {
    pub(crate) fn applies_to(self, rule: &str) -> bool {
        TABLE
            .iter()
            .any(|(name, traits)| *name == rule && traits.contains(&self))
    }
}
