//! Transitions of a pod's status, and the phase and conditions that follow from its containers' states.

use std::path::{Path, PathBuf};

use k8s_openapi::{
    api::core::v1::{
        ContainerState, ContainerStateTerminated, ContainerStateWaiting, ContainerStatus, HostIP, Pod, PodCondition,
        PodIP, PodStatus,
    },
    apimachinery::pkg::apis::meta::v1::Time,
    jiff,
};

use crate::{PodSnapshot, guest::KILLED};

/// The `status.reason` of a pod that the runner does not start.
pub(crate) const UNSUPPORTED: &str = "Unsupported";

/// Converts to the API's time, which has whole seconds.
pub(crate) fn time(at: qd_core::Timestamp) -> Time {
    Time(jiff::Timestamp::from_second(at.0 / 1_000_000_000).unwrap_or_default())
}

pub(crate) fn log_path(pod_dir: &Path, container: &str, run: i32) -> PathBuf {
    pod_dir.join(format!("logs/{container}/{run}.log"))
}

pub(crate) fn waiting(reason: &str, message: Option<String>) -> Option<ContainerState> {
    let waiting = Some(ContainerStateWaiting {
        reason: Some(reason.to_owned()),
        message,
    });
    Some(ContainerState {
        waiting,
        ..ContainerState::default()
    })
}

pub(crate) fn exit_code(state: Option<&ContainerState>) -> Option<i32> {
    Some(state?.terminated.as_ref()?.exit_code)
}

fn is_running(status: &ContainerStatus) -> bool {
    status.state.as_ref().is_some_and(|state| state.running.is_some())
}

pub(crate) fn has_run_before(status: &ContainerStatus) -> bool {
    exit_code(status.last_state.as_ref()).is_some()
}

pub(crate) fn is_final(status: &PodStatus) -> bool {
    matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"))
}

/// Returns the statuses of the init containers, then the others.
pub(crate) fn containers_mut(status: &mut PodStatus) -> impl Iterator<Item = &mut ContainerStatus> {
    status
        .init_container_statuses
        .iter_mut()
        .chain(&mut status.container_statuses)
        .flatten()
}

pub(crate) fn should_restart(pod: &Pod, is_init: bool, exit_code: i32) -> bool {
    match pod.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref()) {
        Some("Never") => false,
        Some("OnFailure") => exit_code != 0,
        _ => exit_code != 0 || !is_init,
    }
}

/// Marks a container as terminated. A container that will be restarted is never left in this state.
pub(crate) fn terminate(
    status: &mut ContainerStatus,
    exit_code: i32,
    reason: &str,
    message: Option<String>,
    now: &Time,
) {
    let terminated = Some(ContainerStateTerminated {
        container_id: status.container_id.clone(),
        exit_code,
        reason: Some(reason.to_owned()),
        message,
        started_at: status.state.take().and_then(|state| state.running?.started_at),
        finished_at: Some(now.clone()),
        signal: None,
    });
    status.state = Some(ContainerState {
        terminated,
        ..ContainerState::default()
    });
}

/// Ends all containers of a pod that is stopped.
pub(crate) fn kill(status: &mut PodStatus, now: &Time) {
    for container in containers_mut(status).filter(|container| exit_code(container.state.as_ref()).is_none()) {
        if is_running(container) {
            terminate(container, KILLED, "Error", None, now);
        } else if has_run_before(container) {
            container.state = container.last_state.take();
        } else {
            let message = "The pod was stopped before the container started".to_owned();
            terminate(container, KILLED, "ContainerStatusUnknown", Some(message), now);
        }
    }
}

/// Returns the status with which a pod starts, continuing from an earlier one.
pub(crate) fn initial(pod: &Pod, mut earlier: PodStatus, ip: String, now: &Time) -> PodStatus {
    let was_final = is_final(&earlier);
    let init_count = pod
        .spec
        .as_ref()
        .and_then(|spec| spec.init_containers.as_ref())
        .map_or(0, Vec::len);
    let reason = if init_count > 0 {
        "PodInitializing"
    } else {
        "ContainerCreating"
    };
    let mut statuses = Vec::new();
    for (index, container) in crate::pod::containers(pod).enumerate() {
        let found = containers_mut(&mut earlier).find(|status| status.name == container.name);
        let mut status = found.map(std::mem::take).unwrap_or_default();
        status.name.clone_from(&container.name);
        status.image = container.image.clone().unwrap_or_default();
        if is_running(&status) {
            let message = "The container was running when its node stopped".to_owned();
            terminate(&mut status, KILLED, "ContainerStatusUnknown", Some(message), now);
        }
        match exit_code(status.state.as_ref()) {
            Some(code) if was_final || !should_restart(pod, index < init_count, code) => {}
            Some(_) => status.last_state = std::mem::replace(&mut status.state, waiting(reason, None)),
            None => status.state = waiting(reason, None),
        }
        statuses.push(status);
    }
    PodStatus {
        container_statuses: Some(statuses.split_off(init_count)),
        init_container_statuses: Some(statuses).filter(|statuses| !statuses.is_empty()),
        phase: earlier.phase,
        reason: earlier.reason.filter(|_| was_final),
        message: earlier.message.filter(|_| was_final),
        conditions: earlier.conditions,
        start_time: earlier.start_time.or(Some(now.clone())),
        host_ip: Some(ip.clone()),
        host_ips: Some(vec![HostIP { ip: ip.clone() }]),
        pod_ip: Some(ip.clone()),
        pod_ips: Some(vec![PodIP { ip }]),
        ..PodStatus::default()
    }
}

/// Recomputes everything that follows from the containers' states.
pub(crate) fn derive(pod: &mut PodSnapshot, dir: &Path, now: &Time) {
    for (status, container) in containers_mut(&mut pod.status).zip(&mut pod.containers) {
        let is_running = is_running(status);
        status.started = Some(is_running);
        status.ready = if container.is_init {
            exit_code(status.state.as_ref()) == Some(0)
        } else {
            is_running
        };
        container.memory = is_running.then(|| container.memory.unwrap_or(0));
        let log = |run| log_path(dir, &container.name, run);
        let terminated = status.state.as_ref().and_then(|state| state.terminated.as_ref());
        let is_current = is_running || terminated.is_some_and(|state| state.started_at.is_some());
        let run = status.restart_count;
        container.log = (is_current || has_run_before(status)).then(|| log(run));
        container.previous_log = if is_current {
            (run > 0).then(|| log(run - 1))
        } else {
            container.log.clone()
        };
    }
    let status = &mut pod.status;
    let init = status.init_container_statuses.as_deref().unwrap_or_default();
    let main = status.container_statuses.as_deref().unwrap_or_default();
    let code = |status: &ContainerStatus| exit_code(status.state.as_ref());
    let has_failed = |list: &[ContainerStatus]| list.iter().any(|status| code(status).is_some_and(|code| code != 0));
    let has_started = |status: &ContainerStatus| is_running(status) || code(status).is_some() || has_run_before(status);
    let phase = match status.phase.as_deref() {
        Some("Succeeded") => "Succeeded",
        Some("Failed") => "Failed",
        _ if has_failed(init) => "Failed",
        _ if main.is_empty() || !main.iter().all(has_started) => "Pending",
        _ if main.iter().any(|status| code(status).is_none()) => "Running",
        _ if has_failed(main) => "Failed",
        _ => "Succeeded",
    };
    let is_ready = phase == "Running" && main.iter().all(|status| status.ready);
    let unready_reason = match phase {
        "Succeeded" => "PodCompleted",
        "Failed" => "PodFailed",
        _ => "ContainersNotReady",
    };
    let conditions = [
        (
            "Initialized",
            init.iter().all(|status| status.ready),
            "ContainersNotInitialized",
        ),
        ("Ready", is_ready, unready_reason),
        ("ContainersReady", is_ready, unready_reason),
        ("PodScheduled", true, ""),
    ];
    let earlier = status.conditions.take().unwrap_or_default();
    let conditions = conditions.map(|(kind, is_true, reason)| {
        let value = if is_true { "True" } else { "False" };
        let unchanged = earlier
            .iter()
            .find(|condition| condition.type_ == kind && condition.status == value);
        PodCondition {
            type_: kind.to_owned(),
            status: value.to_owned(),
            reason: (!is_true).then(|| reason.to_owned()),
            last_transition_time: unchanged
                .map_or(Some(now.clone()), |condition| condition.last_transition_time.clone()),
            ..PodCondition::default()
        }
    });
    (status.phase, status.conditions) = (Some(phase.to_owned()), Some(conditions.into()));
}
