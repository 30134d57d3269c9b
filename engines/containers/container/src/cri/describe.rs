//! Describes the CRI's containers in Docker's formats.

use serde_json::{Value, json};

use super::{
    State,
    catalog::Run,
    messages::{ContainerStats, ContainerStatus, ContainerStatusResponse, ImageSpec},
};
use crate::model::{items, text};

/// The annotation in which the kubelet stores the container's `ports` as JSON.
const PORTS_ANNOTATION: &str = "io.kubernetes.container.ports";
const OOM_REASON: &str = "OOMKilled";

fn time(nanos: i64) -> Option<String> {
    let time = jiff::Timestamp::from_nanosecond(nanos.into()).ok();
    time.filter(|_| nanos > 0).map(|time| time.to_string())
}

fn image_name(image: &ImageSpec) -> &str {
    if image.user_specified_image.is_empty() {
        &image.image
    } else {
        &image.user_specified_image
    }
}

fn ports(status: &ContainerStatus) -> Value {
    let list = status.annotations.get(PORTS_ANNOTATION);
    let list: Value = list
        .and_then(|list| serde_json::from_str(list).ok())
        .unwrap_or_default();
    let entry = |port: &Value| {
        let protocol = text(&port["protocol"]).unwrap_or("tcp").to_lowercase();
        let host = port["hostPort"].as_u64();
        let bindings = host.map(|number| json!([{"HostIp": port["hostIP"], "HostPort": number.to_string()}]));
        (format!("{}/{protocol}", port["containerPort"]), Value::from(bindings))
    };
    items(&list).map(entry).collect()
}

/// Returns an entry of `GET /containers/json`.
pub(super) fn summary(run: &Run) -> Value {
    let container = &run.container;
    json!({
        "Id": container.id, "Names": [run.name], "Image": image_name(&container.image), "Labels": container.labels,
        "State": run.state().as_str(),
    })
}

/// Returns the JSON of `docker inspect`, with `Pod` and `PreviousRun` added. `previous` has that run's ID and status.
pub(super) fn inspection(
    run: &Run,
    response: &ContainerStatusResponse,
    previous: Option<(&str, &ContainerStatus)>,
    address: Option<&str>,
) -> Value {
    let (container, status, state) = (
        &run.container,
        &response.status,
        State::from_code(response.status.state),
    );
    // Only chosen parts are copied, since it repeats the environment under names that would not be masked.
    let info = response
        .info
        .get("info")
        .and_then(|info| serde_json::from_str(info).ok());
    let info: Value = info.unwrap_or_default();
    let (spec, process) = (&info["runtimeSpec"], &info["runtimeSpec"]["process"]);
    let last_exit = previous
        .map(|(_, status)| status)
        .filter(|_| state != State::Exited)
        .unwrap_or(status);
    let previous = previous.map(|(id, status)| {
        json!({
            "Id": id, "ExitCode": status.exit_code, "Reason": status.reason, "Error": status.message,
            "StartedAt": time(status.started_at), "FinishedAt": time(status.finished_at),
        })
    });
    let mounts = Value::from_iter(status.mounts.iter().map(|mount| {
        json!({"Type": "bind", "Source": mount.host_path, "Destination": mount.container_path, "RW": !mount.readonly})
    }));
    let is_running = state == State::Running;
    let state = json!({
        "Status": state.as_str(), "Running": is_running, "Pid": info["pid"].as_u64().filter(|_| is_running),
        "ExitCode": last_exit.exit_code, "OOMKilled": last_exit.reason == OOM_REASON, "Reason": status.reason,
        "Error": status.message, "StartedAt": time(status.started_at), "FinishedAt": time(last_exit.finished_at),
    });
    let config = json!({
        "Image": image_name(&status.image), "Cmd": process["args"], "Env": process["env"], "WorkingDir": process["cwd"],
        "User": process["user"]["uid"].as_u64().map(|uid| uid.to_string()), "Labels": container.labels,
    });
    let resources = &spec["linux"]["resources"];
    let host = json!({
        "Memory": resources["memory"]["limit"], "CpuQuota": resources["cpu"]["quota"],
        "CpuPeriod": resources["cpu"]["period"], "ReadonlyRootfs": spec["root"]["readonly"] == true,
        "Annotations": status.annotations,
    });
    let networks = Value::from_iter(address.map(|address| ("pod", json!({"IPAddress": address}))));
    let pod = json!({
        "Name": run.pod.name, "Namespace": run.pod.namespace, "Uid": run.pod.uid, "SandboxId": container.pod_sandbox_id,
    });
    json!({
        "Id": container.id, "Name": run.name, "Created": time(container.created_at), "Image": status.image_ref,
        "RestartCount": container.metadata.attempt, "LogPath": status.log_path, "State": state, "Config": config,
        "HostConfig": host, "Mounts": mounts, "NetworkSettings": {"Ports": ports(status), "Networks": networks},
        "Pod": pod, "PreviousRun": previous,
    })
}

/// Returns the JSON of `GET /containers/ID/stats`.
pub(super) fn stats(stats: &ContainerStats) -> Value {
    json!({
        "read": time(stats.cpu.timestamp), "cpu_stats": {"cpu_usage": {"total_usage": stats.cpu.amount.value}},
        "memory_stats": {"usage": stats.memory.amount.value},
    })
}
