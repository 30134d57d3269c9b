//! Nodes that are down, under pressure or cordoned.

use std::collections::HashSet;

use super::{
    causes::{Cause, Diagnosis},
    model::Condition,
    text::last_clause,
};

/// Returns whether a condition of the kubelet or of node-problem-detector reports a fault.
fn is_fault(condition: &Condition) -> bool {
    const WORDS: &str = "Pressure Unavailable Unhealthy Problem Deadlock ReadonlyFilesystem Corrupt Frequent";
    condition.status == "True" && WORDS.split(' ').any(|word| condition.r#type.contains(word))
}

pub(super) fn check(diagnosis: &mut Diagnosis<'_>) {
    let cluster = diagnosis.cluster;
    let used = HashSet::<&str>::from_iter(cluster.pods().map(|pod| &*pod.spec.node_name));
    for (name, node) in cluster.all("node") {
        let mut causes = Vec::new();
        let silent = node.condition("Ready", "Unknown");
        if let Some(ready) = silent.or(node.condition("Ready", "False")) {
            let summary = format!("{name} is not ready: {}", last_clause(&ready.message));
            let cause = Cause::new("node-not-ready", name, summary.trim_end_matches(": ").to_owned());
            causes.push(cause.condition(ready).advice(if silent.is_some() {
                "Check that the machine and its kubelet run, and that they reach the API server."
            } else {
                "Check the kubelet's log, the container runtime and the network plugin on the node."
            }));
        }
        for condition in node.status.conditions.iter().filter(|it| is_fault(it)) {
            let cause = match condition.r#type.strip_suffix("Pressure") {
                Some(resource) => Cause::new(
                    "node-pressure",
                    name,
                    format!("{name} is under {} pressure", resource.to_lowercase()),
                )
                .advice("The kubelet evicts pods and refuses new ones. `qd host findings` there names the consumer."),
                None => Cause::new("node-condition", name, format!("{name} reports {}", condition.r#type)),
            };
            causes.push(cause.variant(&condition.r#type).condition(condition));
        }
        for mut cause in causes {
            cause.needs_effects = !cluster.namespace.is_empty() && !used.contains(&*name.name);
            diagnosis.add(cause, name);
        }
        if node.spec.unschedulable {
            let taint = node.spec.taints.iter().find(|it| it.key.ends_with("/unschedulable"));
            let summary = format!("{name} is cordoned, and pods fit nowhere else");
            let mut cause = Cause::new("node-cordoned", name, summary)
                .since(taint.and_then(|taint| taint.time_added.0))
                .advice("Uncordon the node when its maintenance is over, or add another.");
            cause.needs_effects = true;
            diagnosis.add(cause, name);
        }
    }
}
