//! The details of one object: a summary, its events and its YAML.

use qd_kube_client::{Client, ListQuery, percent_encode};
use serde_json::Value;

use crate::{
    Error, Event, ObjectRef,
    age::{self, format_age},
    discovery::{array, text},
};

const MASK: &str = "<masked>";

/// One line of a summary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fact {
    /// A short label.
    pub label: &'static str,
    /// The value, which may contain control characters.
    pub value: String,
    /// Whether it may explain a failure.
    pub is_problem: bool,
}

/// The details of an object.
#[derive(Debug, Clone)]
pub struct Description {
    /// Its state, with each container's last exit.
    pub facts: Vec<Fact>,
    /// Its events, newest first, or the reason why they cannot be read.
    pub events: Result<Vec<Event>, Error>,
    /// The object without `managedFields`. The values and annotations of a Secret are masked.
    pub yaml: String,
}

pub(crate) async fn describe(client: &Client, target: &ObjectRef, mut object: Value) -> Description {
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("managedFields");
    }
    if target.resource.is("secrets") {
        mask_secret(&mut object);
    }
    let mut query = ListQuery::new("/api/v1/events");
    if !target.namespace.is_empty() {
        query.path = format!("/api/v1/namespaces/{}/events", percent_encode(&target.namespace));
    }
    // A kubelet uses its node's name in place of the UID.
    query.field_selector = if target.resource.is("nodes") {
        format!("involvedObject.kind=Node,involvedObject.name={}", target.name)
    } else {
        format!("involvedObject.uid={}", target.uid)
    };
    let events = if target.uid.is_empty() {
        Ok(Vec::new())
    } else {
        client.list(&query).await.map(|list| list.items)
    };
    let events = events.map_err(Error::from).map(|mut events: Vec<Event>| {
        events.sort_by_cached_key(Event::time);
        events.reverse();
        events
    });
    let yaml = serde_yaml_ng::to_string(&object).unwrap_or_else(|error| format!("cannot format as YAML: {error}"));
    Description {
        facts: facts(&object),
        events,
        yaml,
    }
}

/// Masks annotations too, since kubectl and other tools store a copy of the applied Secret in them.
fn mask_secret(secret: &mut Value) {
    for pointer in ["/data", "/stringData", "/metadata/annotations"] {
        for (key, value) in secret
            .pointer_mut(pointer)
            .and_then(Value::as_object_mut)
            .into_iter()
            .flatten()
        {
            if !key.starts_with("kubernetes.io/service-account.") {
                *value = MASK.into();
            }
        }
    }
}

/// Joins the texts that are not empty.
fn join(parts: &[&str], separator: &str) -> String {
    Vec::from_iter(parts.iter().copied().filter(|part| !part.is_empty())).join(separator)
}

/// Formats a timestamp as `5m ago`, or as nothing if it is unset.
fn ago(time: &Value) -> String {
    let time = age::parse_time(text(time)).filter(|time| time.0 > 0);
    time.map(|time| format!("{} ago", format_age(age::now().since(time))))
        .unwrap_or_default()
}

fn exit_text(exit: &Value) -> String {
    let code = format!("exit code {}", exit["exitCode"]);
    join(
        &[
            text(&exit["reason"]),
            &code,
            &ago(&exit["finishedAt"]),
            text(&exit["message"]).trim(),
        ],
        ", ",
    )
}

fn facts(object: &Value) -> Vec<Fact> {
    let (metadata, spec, status) = (&object["metadata"], &object["spec"], &object["status"]);
    let mut facts = Vec::new();
    let mut add = |label, value: String, is_problem| {
        facts.extend((!value.is_empty()).then_some(Fact {
            label,
            value,
            is_problem,
        }));
    };
    let phase = join(
        &[
            text(&status["phase"]),
            text(&status["reason"]),
            text(&status["message"]),
        ],
        ": ",
    );
    add("phase", phase, status["phase"] == "Failed");
    if metadata["deletionTimestamp"].is_string() {
        let finalizers = Vec::from_iter(array(&metadata["finalizers"]).iter().map(text)).join(", ");
        add("deletion", join(&["requested", &finalizers], "; waits for "), true);
    }
    for (label, key) in [
        ("init", "initContainerStatuses"),
        ("container", "containerStatuses"),
        ("debug", "ephemeralContainerStatuses"),
    ] {
        for container in array(&status[key]) {
            let (state, last) = (&container["state"], &container["lastState"]["terminated"]);
            let (running, waiting, exit) = (&state["running"], &state["waiting"], &state["terminated"]);
            let (now, is_problem) = if running.is_object() {
                let readiness = if container["ready"] == true {
                    "running"
                } else {
                    "running, not ready"
                };
                (join(&[readiness, &ago(&running["startedAt"])], ", started "), false)
            } else if exit.is_object() {
                (exit_text(exit), exit["exitCode"] != 0)
            } else {
                let is_starting = matches!(text(&waiting["reason"]), "" | "ContainerCreating" | "PodInitializing");
                (
                    join(&["waiting", text(&waiting["reason"]), text(&waiting["message"])], ": "),
                    !is_starting,
                )
            };
            add(label, format!("{}: {now}", text(&container["name"])), is_problem);
            if last.is_object() {
                let value = format!("{}; restarts: {}", exit_text(last), container["restartCount"]);
                add("  last exit", value, last["exitCode"] != 0);
            }
        }
    }
    for condition in array(&status["conditions"]) {
        let (name, value) = (text(&condition["type"]), text(&condition["status"]));
        let is_negative = ["Pressure", "Unavailable", "Failure", "Failed"]
            .iter()
            .any(|end| name.ends_with(end));
        let is_problem = (value == "True") == is_negative && condition["reason"] != "PodCompleted";
        // A healthy pod has five conditions that add nothing to its phase.
        if is_problem || object["kind"] != "Pod" {
            let parts = [
                &format!("{name}={value}"),
                text(&condition["reason"]),
                text(&condition["message"]),
            ];
            add("condition", join(&parts, ": "), is_problem);
        }
    }
    for container in array(&spec["containers"])
        .iter()
        .chain(array(&spec["template"]["spec"]["containers"]))
    {
        add(
            "image",
            join(&[text(&container["name"]), text(&container["image"])], ": "),
            false,
        );
    }
    add("node", text(&spec["nodeName"]).to_owned(), false);
    add("IP", text(&status["podIP"]).to_owned(), false);
    for owner in array(&metadata["ownerReferences"]) {
        add("owner", join(&[text(&owner["kind"]), text(&owner["name"])], "/"), false);
    }
    let labels = metadata["labels"].as_object().into_iter().flatten();
    add(
        "labels",
        Vec::from_iter(labels.map(|(key, value)| format!("{key}={}", text(value)))).join(", "),
        false,
    );
    add("created", ago(&metadata["creationTimestamp"]), false);
    facts
}
