//! Adapts the containers of `qd container run` to Docker's formats.

use std::time::UNIX_EPOCH;

use serde_json::{Value, json};

use crate::daemonless::{Container, Network, RemoveOptions, Store};
use crate::{Endpoint, Error, Operation, Resource, ResourceKind, resource::ListParser, usage::Sample};

/// Describes a container with the field names of `docker inspect`.
pub(crate) fn inspection(container: &Container) -> Value {
    let config = &container.config;
    let time = |time: Option<qd_core::Timestamp>| time.map(|time| time.to_string());
    let (mut mounts, mut binds) = (Vec::new(), Vec::new());
    for mount in &config.mounts {
        let (source, destination) = (mount.source.to_string_lossy(), mount.destination.to_string_lossy());
        binds.push(format!(
            "{source}:{destination}{}",
            if mount.read_only { ":ro" } else { "" }
        ));
        mounts.push(json!({"Type": "bind", "Source": source, "Destination": destination, "RW": !mount.read_only}));
    }
    let mut ports = serde_json::Map::new();
    for port in &config.ports {
        let binding = json!({"HostIp": port.host.ip().to_string(), "HostPort": port.host.port().to_string()});
        let key = format!("{}/{}", port.container_port, port.protocol);
        if let Value::Array(bindings) = ports.entry(key).or_insert_with(|| json!([])) {
            bindings.push(binding);
        }
    }
    let is_connected =
        config.network == Network::Private && container.state.is_active() && container.network_error.is_none();
    let errors = Vec::from_iter(container.error.clone().into_iter().chain(container.network_warning()));
    let error = (!errors.is_empty()).then(|| errors.join("; "));
    let state = json!({
        "Status": container.state.as_str(), "Running": container.state.is_active(), "Pid": container.pid,
        "ExitCode": container.exit_code, "OOMKilled": container.oom_killed, "Error": error,
        "StartedAt": time(container.started_at), "FinishedAt": time(container.finished_at),
    });
    let (program, arguments) = config.command.split_at(config.command.len().min(1));
    let settings = json!({
        "Image": config.image, "Entrypoint": program, "Cmd": arguments, "Env": config.env, "User": config.user,
        "WorkingDir": config.workdir, "Hostname": config.hostname, "Tty": config.tty, "OpenStdin": config.interactive,
    });
    let host = json!({
        "Binds": binds, "NetworkMode": config.network.to_string(), "AutoRemove": config.auto_remove,
        "PortBindings": ports,
        "PidMode": config.pid_container.as_ref().map(|id| format!("container:{id}")),
        "CapAdd": config.cap_add, "CapDrop": config.cap_drop, "ReadonlyRootfs": config.read_only,
        "Memory": config.limits.memory, "PidsLimit": config.limits.pids,
        "NanoCpus": config.limits.cpus.map(|cpus| (cpus * 1e9).round() as u64),
    });
    json!({
        "Id": container.id, "Name": container.name, "Created": time(Some(container.created_at)),
        "RestartCount": container.restarts, "LogPath": container.log_file.to_string_lossy(),
        "CrashCount": container.crashes, "State": state, "Config": settings, "HostConfig": host, "Mounts": mounts,
        "NetworkSettings": {"Ports": is_connected.then_some(&ports)},
    })
}

pub(crate) fn sample(store: &Store, id: &str) -> Result<Sample, Error> {
    let (counters, mut sample) = (store.inspect(id)?.usage(), Sample::empty());
    sample.cpu_time = counters.cpu_time;
    (sample.usage.memory, sample.usage.pids) = (counters.memory, counters.pids);
    (sample.usage.read, sample.usage.written) = (counters.read_bytes, counters.written_bytes);
    Ok(sample)
}

/// Lists the volumes that removed containers have left.
pub(crate) fn volumes(store: &Store, endpoint: &Endpoint) -> Result<Vec<Resource>, Error> {
    let parser = ListParser::new(endpoint, "local", &[]);
    let mut all = Vec::new();
    for volume in store.kept_volumes()? {
        let seconds = volume.kept_at.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        let json = json!({
            "Name": volume.name, "Driver": "local", "Mountpoint": volume.dir.to_string_lossy(),
            "CreatedAt": seconds.map(|time| time.as_secs()),
        });
        all.extend(parser.parse(ResourceKind::Volume, &json).map(|resource| Resource {
            is_anonymous: true,
            used_by: volume.used_by,
            ..resource
        }));
    }
    Ok(all)
}

pub(crate) fn perform(store: &Store, id: &str, operation: &Operation) -> Result<Option<String>, Error> {
    let default = std::time::Duration::from_secs(10);
    let result = match operation {
        Operation::Start => store.start(id),
        Operation::Stop(timeout) => store.stop(id, timeout.unwrap_or(default)),
        Operation::Restart(timeout) => store.restart(id, timeout.unwrap_or(default)),
        Operation::Kill(signal) => store.kill(id, crate::daemonless::parse_signal(signal)?),
        Operation::Pause => store.pause(id),
        Operation::Unpause => store.resume(id),
        &Operation::Remove { force, volumes } => {
            let kept = store.remove(id, RemoveOptions { force, volumes })?;
            return Ok(kept.map(|dir| format!("the volumes are kept in {}", dir.display())));
        }
    };
    result?;
    let has_started = matches!(operation, Operation::Start | Operation::Restart(_));
    // A container with `--rm` may be gone already.
    let started = has_started.then(|| store.inspect(id).ok()).flatten();
    Ok(started.and_then(|container| container.network_warning()))
}
