//! The table and the details of the pod pane.

use std::{sync::Arc, time::Duration};

use qd_core::{Bytes, crash_loop::Instability, filter::FieldType};
use qd_kit::{Column, Detail, Line, Row, field, line};
use qd_pane::view::age_text;
use qd_pod::{
    PodSnapshot,
    k8s_openapi::{api::core::v1::ContainerState, apimachinery::pkg::apis::meta::v1::Time},
};
use qd_ui::Role;

const STATUSES: &[&str] = &[
    "Running",
    "Running (crashing)",
    "Pending",
    "Completed",
    "Error",
    "Failed",
    "Terminating",
    "CrashLoopBackOff",
    "OOMKilled",
    "ContainerCreating",
    "PodInitializing",
    "ErrImagePull",
    "ImagePullBackOff",
    "CreateContainerConfigError",
];

pub(super) const COLUMNS: &[Column] = &[
    Column::new("name", 16, FieldType::Keyword, "the pod's name").up_to(48),
    Column::new(
        "ready",
        6,
        FieldType::Keyword,
        "ready containers, of all that keep running",
    ),
    Column::new("status", 18, FieldType::Keyword, "the status as kubectl shows it")
        .values(STATUSES)
        .up_to(32),
    Column::new("restarts", 9, FieldType::Number, "restarts of all containers"),
    Column::new("age", 7, FieldType::Duration, "the time since the pod was created"),
    Column::new("memory", 10, FieldType::Bytes, "the memory of the running containers"),
    Column::new("namespace", 12, FieldType::Keyword, "the pod's namespace")
        .up_to(24)
        .from_table_width(100),
];

fn age(time: Option<&Time>) -> Option<Duration> {
    let seconds = qd_kit::now().at.0 / 1_000_000_000 - time?.0.as_second();
    Some(Duration::from_secs(seconds.try_into().unwrap_or(0)))
}

pub(super) fn row(pod: &Arc<PodSnapshot>) -> Row<Arc<PodSnapshot>> {
    let total = pod.pod.spec.as_ref().map_or(0, |spec| {
        let init_containers = spec.init_containers.iter().flatten();
        let sidecars = init_containers.filter(|container| container.restart_policy.as_deref() == Some("Always"));
        spec.containers.len() + sidecars.count()
    });
    let ready = pod
        .container_statuses()
        .filter(|status| status.ready && status.state.as_ref().is_some_and(|state| state.running.is_some()));
    let (mut status, instability) = (pod.display_status(), pod.instability(qd_kit::now().at));
    let is_crashing = instability == Some(Instability::Crashing);
    if is_crashing && status == "Running" {
        status.push_str(" (crashing)");
    }
    let role = match status.trim_start_matches("Init:") {
        _ if is_crashing => Role::TextError,
        "Running" if instability.is_some() => Role::TextWarn,
        "Running" => Role::TextOk,
        "Completed" => Role::TextDim,
        "Pending" | "ContainerCreating" | "PodInitializing" => Role::TextWarn,
        progress if progress.contains('/') => Role::TextWarn,
        _ => Role::TextError,
    };
    let restarts = pod
        .container_statuses()
        .map(|it| u64::from(it.restart_count.unsigned_abs()));
    let created = pod.pod.metadata.creation_timestamp.as_ref();
    let memory = pod.containers.iter().filter_map(|container| container.memory);
    Row::new(format!("{}/{}", pod.namespace, pod.name), Arc::clone(pod))
        .text(&pod.name)
        .text(format!("{}/{total}", ready.count()))
        .text(status)
        .accent(role)
        .count(restarts.sum::<u64>())
        .value(age(created.or(pod.status.start_time.as_ref())), age_text)
        .bytes(memory.reduce(u64::saturating_add))
        .text(&pod.namespace)
}

fn message_lines(message: Option<&str>) -> impl Iterator<Item = Line> {
    message.unwrap_or_default().lines().map(|text| field("", text))
}

fn state_lines(label: &str, state: &ContainerState, lines: &mut Vec<Line>) {
    let ago = |time: &Option<Time>| {
        age(time.as_ref())
            .map(|age| format!(", {} ago", age_text(age)))
            .unwrap_or_default()
    };
    let (text, message) = match (&state.waiting, &state.running, &state.terminated) {
        (Some(waiting), _, _) => (
            format!("waiting: {}", waiting.reason.as_deref().unwrap_or("-")),
            &waiting.message,
        ),
        (_, Some(running), _) => (format!("started{}", ago(&running.started_at)), &None),
        (_, _, Some(ended)) => {
            let reason = ended.reason.as_deref().unwrap_or("terminated");
            let text = format!("{reason}, exit code {}{}", ended.exit_code, ago(&ended.finished_at));
            (text, &ended.message)
        }
        _ => return,
    };
    lines.push(field(label, text));
    lines.extend(message_lines(message.as_deref()));
}

/// Describes a pod, without the arguments and the environment, which may be secret.
pub(super) fn detail(pod: &PodSnapshot) -> Detail {
    let mut lines = vec![field("status", pod.display_status())];
    lines.extend(message_lines(pod.status.message.as_deref()));
    for (container, status) in pod.containers.iter().zip(pod.container_statuses()) {
        let prefix = if container.is_init { "init " } else { "" };
        lines.push(line(format!("{prefix}container {}", container.name), Role::TextInfo));
        for (label, state) in [("state", &status.state), ("last state", &status.last_state)] {
            state.iter().for_each(|state| state_lines(label, state, &mut lines));
        }
        let used = container
            .memory
            .map_or_else(|| "-".to_owned(), |bytes| Bytes(bytes).to_string());
        lines.push(field("image", &status.image));
        lines.push(field("memory", format!("{used} of {}", Bytes(container.memory_limit))));
    }
    Detail::new(format!("{}/{}", pod.namespace, pod.name), lines)
}
