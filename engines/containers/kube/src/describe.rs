//! The details of one object: a summary, its events and its YAML.

use qd_kube_client::{Client, ListQuery, percent_encode};
use serde::Deserialize;
use serde_json::Value;

use crate::{
    Error, Event, ObjectRef,
    age::{self, format_age},
    discovery::{array, text},
    quantity::{Amounts, format_cpu, format_memory, format_share},
    usage::ResourceReport,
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

/// Removes `managedFields`, and masks a Secret.
pub(crate) fn prepare_for_display(target: &ObjectRef, object: &mut Value) {
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("managedFields");
    }
    if target.resource.is("secrets") {
        mask_secret(object);
    }
}

pub(crate) async fn describe(client: &Client, target: &ObjectRef, mut object: Value) -> Description {
    prepare_for_display(target, &mut object);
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
    let reserved = if target.resource.is("nodes") {
        reservations(client, target, &object).await
    } else {
        Vec::new()
    };
    Description {
        facts: facts(&object, reserved),
        events,
        yaml,
    }
}

/// Returns the requests and limits of a node's pods against its allocatable resources, as `kubectl describe` does.
async fn reservations(client: &Client, node: &ObjectRef, object: &Value) -> Vec<(&'static str, String)> {
    let query = ListQuery {
        field_selector: format!(
            "spec.nodeName={},status.phase!=Succeeded,status.phase!=Failed",
            node.name
        ),
        ..ListQuery::new("/api/v1/pods")
    };
    let pods = match client.list::<ResourceReport>(&query).await {
        Ok(list) => list.items,
        Err(error) => return vec![("requests", format!("unknown: {error}"))],
    };
    let allocatable = Amounts::deserialize(&object["status"]["allocatable"]).unwrap_or_default();
    let part = |amount: Option<f64>, whole, format: fn(f64) -> String| {
        let share = format_share(amount, whole).map(|share| format!(" ({share})"));
        format(amount.unwrap_or(0.0)) + &share.unwrap_or_default()
    };
    let total = |select| {
        let sum = pods
            .iter()
            .fold(Amounts::ZERO, |sum, pod| sum.plus(pod.spec.reserved(select)));
        let cpu = part(sum.cpu, allocatable.cpu, format_cpu);
        format!(
            "cpu {cpu}, memory {}",
            part(sum.memory, allocatable.memory, format_memory)
        )
    };
    vec![
        ("pods", pods.len().to_string()),
        ("requests", total(|resources| resources.requests)),
        ("limits", total(|resources| resources.limits)),
    ]
}

/// Formats a resource list, such as `cpu 100m, memory 1Gi`.
fn resource_list(list: &Value) -> String {
    let entries = list.as_object().into_iter().flatten();
    Vec::from_iter(entries.map(|(name, amount)| format!("{name} {}", scalar(amount)))).join(", ")
}

/// Formats a value that is a number or a string, or nothing for any other.
fn scalar(value: &Value) -> String {
    value
        .as_number()
        .map_or_else(|| text(value).to_owned(), ToString::to_string)
}

/// Formats the ports of a container or Service, such as `http 80/TCP to 8080 (node port 30080)`.
fn ports(owner: &Value) -> String {
    let port = |port: &Value| {
        let number = scalar(port.get("containerPort").unwrap_or(&port["port"]));
        let own = join(
            &[text(&port["name"]), &join(&[&number, text(&port["protocol"])], "/")],
            " ",
        );
        let mut all = join(&[&own, &scalar(&port["targetPort"])], " to ");
        for (label, key) in [("node", "nodePort"), ("host", "hostPort")] {
            all.extend(port[key].as_u64().map(|number| format!(" ({label} port {number})")));
        }
        all
    };
    Vec::from_iter(array(&owner["ports"]).iter().map(port)).join(", ")
}

/// Returns the images, requests, limits and ports of a pod or a pod template, with one line for each container.
fn container_facts(pod: &Value) -> [(&'static str, String); 4] {
    let each = |value: &dyn Fn(&Value) -> String| {
        let containers = array(&pod["initContainers"]).iter().chain(array(&pod["containers"]));
        let values = containers.map(|container| (text(&container["name"]), value(container)));
        let lines = values.filter(|(_, value)| !value.is_empty());
        Vec::from_iter(lines.map(|(name, value)| format!("{name}: {value}"))).join("\n")
    };
    let resources = |key: &str| {
        let own = |container: &Value| Some(resource_list(&container["resources"][key])).filter(|list| !list.is_empty());
        let shared = own(pod).filter(|_| pod["containers"].is_array());
        let containers = each(&|container| own(container).unwrap_or_else(|| "none".to_owned()));
        join(
            &[
                &shared.map(|list| format!("whole pod: {list}")).unwrap_or_default(),
                &containers,
            ],
            "\n",
        )
    };
    [
        ("image", each(&|container| text(&container["image"]).to_owned())),
        ("requests", resources("requests")),
        ("limits", resources("limits")),
        ("ports", each(&ports)),
    ]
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

fn facts(object: &Value, reserved: Vec<(&'static str, String)>) -> Vec<Fact> {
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
    let template = spec
        .pointer("/template/spec")
        .or(spec.pointer("/jobTemplate/spec/template/spec"));
    for (label, value) in container_facts(template.unwrap_or(spec)) {
        add(label, value, false);
    }
    if object["kind"] == "Service" {
        add("ports", ports(spec), false);
    }
    if spec["unschedulable"] == true {
        add("scheduling", "cordoned".to_owned(), false);
    }
    add("allocatable", resource_list(&status["allocatable"]), false);
    for (label, value) in reserved {
        add(label, value, false);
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
