//! Judges an object by the columns that the API server prints for its kind.

use serde_json::Value;

use crate::{
    Resource,
    RowHealth::{self, Failing, Finished, Warning},
    table::parse_ratio,
};

/// The columns in which built-in and custom kinds print a state.
const STATE_FIELDS: [&str; 6] = ["status", "phase", "state", "condition", "health", "health_status"];
/// The columns in which they print a condition: `True`, `False` or `Unknown`.
const CONDITION_FIELDS: [&str; 4] = ["ready", "available", "healthy", "synced"];
const FAILING_STATES: &str =
    "failed failing failure failuretarget error notready unknown lost degraded unhealthy denied missing red";
const WARNING_STATES: &str = "pending containercreating podinitializing schedulinggated terminating released \
                              schedulingdisabled progressing outofsync yellow";

/// Returns whether the kind's columns are too few for [`judge`], which then needs the object's status.
pub(crate) fn needs_status(resource: &Resource) -> bool {
    resource.is("jobs") || resource.is("cronjobs")
}

/// Returns an object's health. `cell` returns the text of a column by its field name, or an empty one. `status` is null
/// unless the server sent the whole object.
pub(crate) fn judge(resource: &Resource, cell: &dyn Fn(&str) -> String, status: &Value) -> RowHealth {
    if resource.is("pods") {
        return pod(&cell("status"), &cell("ready"));
    }
    if resource.is_helm_release() {
        return match &*cell("status") {
            "deployed" => RowHealth::Ok,
            "uninstalled" => Finished,
            "failed" => Failing,
            _ => Warning,
        };
    }
    let states = STATE_FIELDS.iter().map(|field| state(&cell(field)));
    let conditions = CONDITION_FIELDS.iter().map(|field| condition(&cell(field)));
    let stated = states.chain(conditions).fold(RowHealth::Ok, Ord::max);
    // A finished workload needs no replicas.
    if stated == Finished {
        return Finished;
    }
    stated.max(replicas(cell)).max(by_kind(resource, cell, status))
}

fn pod(status: &str, ready: &str) -> RowHealth {
    match status {
        "Completed" | "Succeeded" => Finished,
        "Running" if parse_ratio(ready).is_none_or(|ratio| ratio >= 1.0) => RowHealth::Ok,
        "Running" | "NotReady" | "Pending" | "ContainerCreating" | "PodInitializing" | "SchedulingGated"
        | "Terminating" => Warning,
        _ if status.strip_prefix("Init:").and_then(parse_ratio).is_some() => Warning,
        _ => Failing,
    }
}

/// Judges a state, or a list such as `Ready,SchedulingDisabled`.
fn state(text: &str) -> RowHealth {
    let judge = |word: &str| {
        let is_in = |words: &str| words.split(' ').any(|known| known.eq_ignore_ascii_case(word));
        if is_in(FAILING_STATES) {
            Failing
        } else if is_in(WARNING_STATES) {
            Warning
        } else if is_in("completed complete succeeded successcriteriamet") {
            Finished
        } else {
            RowHealth::Ok
        }
    };
    text.split(',').map(judge).fold(RowHealth::Ok, Ord::max)
}

/// Judges a condition, which may have a reason: `False (MissingEndpoints)`.
fn condition(text: &str) -> RowHealth {
    match text.split(' ').next() {
        Some("False" | "false") => Failing,
        Some("Unknown") => Warning,
        _ => RowHealth::Ok,
    }
}

/// Compares a workload's ready replicas, printed as `1/3` or in columns of their own, with the desired ones.
fn replicas(cell: &dyn Fn(&str) -> String) -> RowHealth {
    let count = |field: &str| cell(field).parse::<u64>().ok();
    let ready = cell("ready");
    let (ready, desired) = match ready.split_once('/') {
        Some((ready, desired)) => (ready.parse::<u64>().ok(), desired.parse::<u64>().ok()),
        None => (count("ready").or_else(|| count("available")), count("desired")),
    };
    let (Some(ready), Some(desired @ 1..)) = (ready, desired) else {
        return RowHealth::Ok;
    };
    let counts = [Some(ready), count("available"), count("up_to_date")];
    if ready == 0 {
        Failing
    } else if counts.into_iter().flatten().any(|count| count < desired) {
        Warning
    } else {
        RowHealth::Ok
    }
}

fn by_kind(resource: &Resource, cell: &dyn Fn(&str) -> String, status: &Value) -> RowHealth {
    let has_warning = match (&*resource.group, &*resource.name) {
        ("batch", "jobs") => return job(cell, status),
        ("batch", "cronjobs") => return cron_job(status),
        (_, "events") => cell("type") == "Warning",
        ("", "services") => cell("external_ip") == "<pending>",
        ("", "endpoints") | ("discovery.k8s.io", "endpointslices") => {
            matches!(&*cell("endpoints"), "" | "<none>" | "<unset>")
        }
        ("autoscaling", _) => cell("targets").contains("<unknown>"),
        ("storage.k8s.io", _) => cell("attached") == "false",
        ("snapshot.storage.k8s.io", _) => cell("readytouse") == "false",
        _ => false,
    };
    if has_warning { Warning } else { RowHealth::Ok }
}

/// Judges a job by its conditions, since servers before 1.30 print no status.
fn job(cell: &dyn Fn(&str) -> String, status: &Value) -> RowHealth {
    let holds = |name: &str| {
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        conditions.any(|condition| condition["type"] == name && condition["status"] == "True")
    };
    if holds("Failed") || holds("FailureTarget") {
        Failing
    } else if holds("Complete") || parse_ratio(&cell("completions")).is_some_and(|ratio| ratio >= 1.0) {
        Finished
    } else if holds("Suspended") || cell("status") == "Suspended" {
        Warning
    } else if status["ready"] == 0 {
        Failing
    } else {
        RowHealth::Ok
    }
}

/// Returns `Failing` if the last job has ended without success.
fn cron_job(status: &Value) -> RowHealth {
    let is_active = status["active"].as_array().is_some_and(|jobs| !jobs.is_empty());
    // The server prints all times in UTC and in one format, so their texts have their order.
    if !is_active && status["lastSuccessfulTime"].as_str() < status["lastScheduleTime"].as_str() {
        Failing
    } else {
        RowHealth::Ok
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Judges `NAME[.GROUP]` with the cells `FIELD=TEXT;…`.
    fn health(kind: &str, cells: &str, status: &Value) -> &'static str {
        let (name, group) = kind.split_once('.').unwrap_or((kind, ""));
        let resource = Resource {
            name: name.to_owned(),
            group: group.to_owned(),
            ..Resource::pods()
        };
        let cell = |field: &str| {
            let text = cells
                .split(';')
                .find_map(|pair| pair.strip_prefix(field)?.strip_prefix('='));
            text.unwrap_or_default().to_owned()
        };
        judge(&resource, &cell, status).as_str()
    }

    #[test]
    fn every_kind_is_judged_by_its_own_columns() {
        for (kind, cells, expected) in [
            ("deployments.apps", "ready=0/3;up_to_date=3;available=0", "failing"),
            ("deployments.apps", "ready=2/3;up_to_date=3;available=2", "warning"),
            ("deployments.apps", "ready=3/3;up_to_date=1;available=3", "warning"),
            ("deployments.apps", "ready=4/3;up_to_date=3;available=4", "ok"),
            ("deployments.apps", "ready=0/0;up_to_date=0;available=0", "ok"),
            ("statefulsets.apps", "ready=0/1", "failing"),
            ("daemonsets.apps", "desired=3;ready=0;available=0", "failing"),
            ("daemonsets.apps", "desired=0;ready=0;available=0", "ok"),
            ("replicasets.apps", "desired=3;ready=1", "warning"),
            ("replicationcontrollers", "desired=2;ready=0", "failing"),
            ("rollouts.argoproj.io", "desired=2;available=0", "failing"),
            ("certificates.cert-manager.io", "ready=False", "failing"),
            ("certificates.cert-manager.io", "ready=True", "ok"),
            ("applications.argoproj.io", "health_status=Degraded", "failing"),
            (
                "apiservices.apiregistration.k8s.io",
                "available=False (MissingEndpoints)",
                "failing",
            ),
            ("nodes", "status=NotReady,SchedulingDisabled", "failing"),
            ("nodes", "status=Ready,SchedulingDisabled", "warning"),
            ("nodes", "status=Ready", "ok"),
            ("persistentvolumeclaims", "status=Pending", "warning"),
            ("services", "external_ip=<pending>", "warning"),
            ("services", "external_ip=<none>", "ok"),
            ("endpoints", "endpoints=<none>", "warning"),
            (
                "horizontalpodautoscalers.autoscaling",
                "targets=cpu: <unknown>/80%",
                "warning",
            ),
            ("jobs.batch", "status=FailureTarget;completions=0/1", "failing"),
            ("jobs.batch", "completions=1/1", "finished"),
            ("events", "type=Warning", "warning"),
            ("configmaps", "data=0", "ok"),
        ] {
            assert_eq!(health(kind, cells, &Value::Null), expected, "{kind} {cells}");
        }
    }

    #[test]
    fn jobs_are_judged_by_their_status() {
        let (early, late) = ("2026-01-01T00:00:00Z", "2026-01-02T00:00:00Z");
        let holding = |name: &str| json!({"ready": 0, "conditions": [{"type": name, "status": "True"}]});
        for (kind, status, expected) in [
            ("jobs", json!({"active": 1, "ready": 0}), "failing"),
            ("jobs", json!({"active": 1, "ready": 1}), "ok"),
            ("jobs", holding("Failed"), "failing"),
            ("jobs", holding("Suspended"), "warning"),
            ("jobs", holding("Complete"), "finished"),
            ("cronjobs", json!({}), "ok"),
            ("cronjobs", json!({"lastScheduleTime": late}), "failing"),
            ("cronjobs", json!({"lastScheduleTime": late, "active": [{}]}), "ok"),
            (
                "cronjobs",
                json!({"lastScheduleTime": late, "lastSuccessfulTime": early}),
                "failing",
            ),
            (
                "cronjobs",
                json!({"lastScheduleTime": early, "lastSuccessfulTime": late}),
                "ok",
            ),
        ] {
            assert_eq!(health(&format!("{kind}.batch"), "", &status), expected, "{status}");
        }
    }
}
