//! Describes Quarterdeck's own VMs as guests, from the response to `GET /qd/state`.

use serde_json::{Value, json};

use crate::{Disk, Error, Guest, Interface, Manager, Problem, State, depth::QUERY_TIMEOUT, firecracker, socket};

impl Guest {
    /// Creates the description of one of our own VMs from its state.
    #[must_use]
    pub fn from_own_state(name: &str, view: &Value) -> Self {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let disk = |drive: &Value| Disk {
            target: text(&drive["id"]).unwrap_or_default(),
            path: text(&drive["what"]).unwrap_or_default(),
            ..Disk::default()
        };
        let interface = |net: &Value| Interface {
            device: text(&net["what"]),
            source: "tap".to_owned(),
            ..Interface::default()
        };
        let problem = |problem: &str| match problem.strip_prefix("kernel panic: ") {
            Some(reason) => Problem::Panicked(reason.to_owned()),
            None => Problem::Fault(problem.to_owned()),
        };
        Self {
            id: format!("qd:{name}"),
            name: name.to_owned(),
            manager: Manager::Qd,
            emulated: view["emulated"].as_bool(),
            state: match view["state"].as_str() {
                Some("running") => State::Running,
                Some("paused") => State::Paused,
                Some("not started" | "ended" | "refused") => State::ShutOff,
                Some("crashed") => State::Crashed,
                _ => State::Unknown,
            },
            reason: text(&view["problem"]).or_else(|| text(&view["reason"])),
            problem: view["problem"].as_str().map(problem),
            pid: view["pid"].as_u64().and_then(|pid| pid.try_into().ok()),
            run: view["starts"].as_u64(),
            uptime_ms: view["uptime_ms"].as_f64().map(|ms| ms as u64),
            vcpus: view["vcpus"].as_u64(),
            cpu_time_ms: (view["vcpu_time_ms"].as_array())
                .map(|all| all.iter().filter_map(Value::as_f64).sum::<f64>() as u64),
            mem_size_mib: view["mem_size_mib"].as_u64(),
            resident_bytes: view["resident_bytes"].as_u64(),
            disks: view["drives"].as_array().map(|all| all.iter().map(disk).collect()),
            interfaces: (view["network_interfaces"].as_array()).map(|all| all.iter().map(interface).collect()),
            console: Some("ttyS0".to_owned()),
            has_console_output: view["console_bytes"].as_u64().map(|count| count > 0),
            ..Self::default()
        }
    }

    /// Reads one of our own VMs from its socket. Its state is unknown unless the process `owner` responds there.
    #[must_use]
    pub fn read_own(name: &str, socket: &str, owner: u32) -> Self {
        let request = || {
            let stream = socket::connect_unix(socket).map_err(|error| Error::io(socket, error))?;
            if qd_os::socket::peer_pid(&stream) != Some(owner) {
                return Err(Error::Changed);
            }
            firecracker::exchange(stream, "GET", "/qd/state", "", QUERY_TIMEOUT)
        };
        let state = request().unwrap_or_else(|error| json!({"reason": error.to_string()}));
        Self::from_own_state(name, &state)
    }
}
