//! Predicts which evictions the disruption budgets refuse, by the rules of the API server.

use std::collections::BTreeSet;

use qd_kube_client::{Client, Error as ClientError, ListQuery, percent_encode};
use serde_json::Value;

use crate::discovery::{array, text};

/// The effect of disruption budgets on the eviction of a pod, before a drain starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BudgetCheck {
    /// No budget delays it.
    Allowed,
    /// Its budget allows fewer evictions than the drain needs.
    Limited {
        /// The budget's name.
        budget: String,
        /// The evictions that it allows now.
        allowed: u64,
        /// The number of its pods on the node.
        needed: u64,
    },
    /// These budgets all cover the pod, so the server never evicts it.
    Overlapping(Vec<String>),
    /// The budgets could not be listed, for this reason.
    Unknown(String),
}

/// Evaluates a `LabelSelector`. An empty one selects everything, and a missing one nothing.
pub(crate) fn selects<'a>(selector: &Value, label: &dyn Fn(&str) -> Option<&'a str>) -> bool {
    let holds = |expression: &Value| {
        let value = label(text(&expression["key"]));
        let is_listed = array(&expression["values"]).iter().any(|it| it.as_str() == value);
        match text(&expression["operator"]) {
            "In" => is_listed,
            "NotIn" => !is_listed,
            "Exists" => value.is_some(),
            _ => value.is_none(),
        }
    };
    let mut wanted = selector["matchLabels"].as_object().into_iter().flatten();
    selector.is_object()
        && wanted.all(|(key, value)| label(key) == value.as_str())
        && array(&selector["matchExpressions"]).iter().all(holds)
}

fn namespace(object: &Value) -> &str {
    text(&object["metadata"]["namespace"])
}

fn ignores_budgets(pod: &Value) -> bool {
    matches!(text(&pod["status"]["phase"]), "Succeeded" | "Failed" | "Pending")
        || pod["metadata"]["deletionTimestamp"].is_string()
}

fn covers(budget: &Value, pod: &Value) -> bool {
    namespace(budget) == namespace(pod)
        && !ignores_budgets(pod)
        && selects(&budget["spec"]["selector"], &|key| {
            pod["metadata"]["labels"][key].as_str()
        })
}

/// Returns whether the eviction of a pod takes one of the budget's allowed disruptions.
fn is_disruption(budget: &Value, pod: &Value) -> bool {
    let mut conditions = array(&pod["status"]["conditions"]).iter();
    let is_unready = conditions.any(|condition| condition["type"] == "Ready" && condition["status"] != "True");
    let [healthy, desired] =
        ["currentHealthy", "desiredHealthy"].map(|key| budget["status"][key].as_u64().unwrap_or(0));
    let frees_unready =
        budget["spec"]["unhealthyPodEvictionPolicy"] == "AlwaysAllow" || (1..=healthy).contains(&desired);
    covers(budget, pod) && !(is_unready && frees_unready)
}

fn check_pod(budgets: &[Value], pod: &Value, all: &[&Value]) -> BudgetCheck {
    let name = |budget: &Value| text(&budget["metadata"]["name"]).to_owned();
    match Vec::from_iter(budgets.iter().filter(|budget| covers(budget, pod)))[..] {
        [] => BudgetCheck::Allowed,
        [budget] => {
            let allowed = budget["status"]["disruptionsAllowed"].as_u64().unwrap_or(0);
            let needed = all.iter().filter(|pod| is_disruption(budget, pod)).count() as u64;
            if needed <= allowed || !is_disruption(budget, pod) {
                return BudgetCheck::Allowed;
            }
            BudgetCheck::Limited {
                budget: name(budget),
                allowed,
                needed,
            }
        }
        ref several => BudgetCheck::Overlapping(several.iter().copied().map(name).collect()),
    }
}

pub(crate) async fn list(client: &Client, namespace: &str) -> Result<Vec<Value>, ClientError> {
    let path = format!(
        "/apis/policy/v1/namespaces/{}/poddisruptionbudgets",
        percent_encode(namespace)
    );
    Ok(client.list(&ListQuery::new(path)).await?.items)
}

/// Returns the result for each of the pods that a drain evicts.
pub(crate) async fn check(client: &Client, pods: &[&Value]) -> Vec<BudgetCheck> {
    let mut results = vec![BudgetCheck::Allowed; pods.len()];
    let namespaces = BTreeSet::from_iter(pods.iter().copied().map(namespace));
    for name in namespaces {
        let budgets = list(client, name).await;
        for (pod, result) in pods.iter().zip(&mut results) {
            *result = match &budgets {
                _ if namespace(pod) != name || ignores_budgets(pod) => continue,
                Ok(budgets) => check_pod(budgets, pod, pods),
                Err(error) => BudgetCheck::Unknown(error.to_string()),
            };
        }
    }
    results
}
