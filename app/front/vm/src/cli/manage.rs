//! Commands that inspect and control VMs run by other processes.

use std::time::Duration;

use qd_command::{
    Failure,
    control::ControlSockets,
    filter::JsonFields,
    output::{cell, print_data, print_json, table},
};
use qd_vm_host::{client, names};
use serde_json::{Value, json};

use super::{
    args::{ApiArgs, SnapshotArgs, TargetArgs},
    runtime, sockets, terminal,
};

/// The wait for the state of a VM, whose process may be stopped or hung.
const STATE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) const VMS: ControlSockets = ControlSockets {
    kind: "vm",
    noun: "VM",
    start_command: "qd vm demo",
    pane_name: Some(qd_command::control::DEFAULT_VM),
    check_name: |name| names::check(name).map_err(Failure::usage),
};

/// Returns the name of the VM that a command only reads. Without a name that is the running one, and nothing starts.
fn name_to_read(name: Option<&str>) -> Result<String, Failure> {
    let running = ControlSockets { pane_name: None, ..VMS };
    running.find(name).map(|(name, _)| name)
}

fn request(name: Option<&str>, method: &str, target: &str, body: Option<&Value>) -> Result<Value, Failure> {
    let (name, path) = VMS.find(name)?;
    let response = runtime()?.block_on(client::ask(&path, method, target, body));
    // A headless VM's process exits with its guest, which can be before it has responded.
    if matches!(
        (&response, target),
        (Err(client::ClientError::Broken(_)), "/qd/stop" | "/qd/kill")
    ) && !path.exists()
    {
        return Ok(Value::Null);
    }
    response.map_err(|e| match e {
        client::ClientError::Gone { .. } => {
            Failure::failed(format!("VM {name} not found; qd vm ls lists the running ones"))
        }
        e => Failure::failed(e),
    })
}

/// Returns the fields of a VM's state as filter fields.
fn filter_schema() -> qd_core::Schema {
    use qd_core::filter::FieldType::{Keyword, Number, Text};
    let numbers = "pid starts uptime_ms boot_ms vcpus mem_size_mib resident_bytes dirtied_bytes console_bytes";
    let states = [
        "not started",
        "running",
        "paused",
        "ended",
        "crashed",
        "refused",
        "unresponsive",
    ];
    let schema = qd_core::Schema::empty()
        .with("name", Keyword, "")
        .with("id", Keyword, "")
        .with("state", Keyword, "")
        .with("reason", Text, "")
        .with("problem", Text, "")
        .with("kernel", Keyword, "")
        .with("emulated", Keyword, "")
        .with_prefix("metrics.")
        .with_values("state", states);
    numbers.split(' ').fold(schema, |all, name| all.with(name, Number, ""))
}

pub(super) fn list(as_json: bool, only: &qd_command::filter::FilterArgs) -> Result<(), Failure> {
    let filter = only.compile(&filter_schema())?;
    let dir = sockets()?;
    let runtime = runtime()?;
    let requests = Vec::from_iter(names::alive(&dir).into_iter().map(|name| {
        let path = names::socket(&dir, &name);
        runtime.spawn(async move {
            let reason = match tokio::time::timeout(STATE_TIMEOUT, client::ask(&path, "GET", "/qd/state", None)).await {
                Ok(Ok(state)) => return Some(state),
                // The VM has exited since it was listed.
                Ok(Err(client::ClientError::Gone { .. })) => return None,
                Ok(Err(_)) if !path.exists() => return None,
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("timed out after {} s", STATE_TIMEOUT.as_secs()),
            };
            Some(json!({"id": name, "state": "unresponsive", "reason": reason}))
        })
    }));
    let states = requests.into_iter().filter_map(|task| runtime.block_on(task).ok()?);
    let with_fields = |machine: Value| {
        // The table's heading for the ID is NAME.
        let mut fields = machine.clone();
        if let Some(object) = fields.as_object_mut() {
            object.insert("name".to_owned(), machine["id"].clone());
        }
        (fields, machine)
    };
    let mut all = Vec::from_iter(states.map(with_fields));
    all.retain(|(fields, _)| filter.matches(&JsonFields(fields)));
    all.sort_by(|(a, _), (b, _)| filter.compare(&JsonFields(a), &JsonFields(b)));
    all.truncate(qd_command::rows::row_limit(&filter));
    let all = Vec::from_iter(all.into_iter().map(|(_, machine)| machine));
    if as_json {
        print_json(&Value::Array(all));
        return Ok(());
    }
    let row = |v: &Value| {
        let up = v["uptime_ms"].as_f64().map(|ms| Duration::from_secs_f64(ms / 1e3));
        let up = up.map(|d| qd_core::HumanDuration(Duration::from_secs(d.as_secs())).to_string());
        let memory = v["mem_size_mib"].as_u64().map(|mib| format!("{mib} MiB"));
        let [name, vcpus, pid, state] = ["id", "vcpus", "pid", "state"].map(|field| cell(&v[field]));
        let label = if v["emulated"] == true { " (emulated)" } else { "" };
        vec![
            name,
            vcpus,
            memory.unwrap_or_default(),
            up.unwrap_or_default(),
            pid,
            state + label,
        ]
    };
    let rows = Vec::from_iter(all.iter().map(row));
    let table = table(&["NAME", "VCPUS", "MEMORY", "UPTIME", "PID", "STATE"], &rows, 1..6);
    // A reason follows its row, so that it does not widen a column.
    let reasons = all.iter().map(|v| {
        v["problem"]
            .as_str()
            .or(v["reason"].as_str())
            .map(|why| format!(": {why}"))
    });
    for (line, reason) in table.lines().zip([None].into_iter().chain(reasons)) {
        print_data(&format!("{line}{}\n", reason.unwrap_or_default()));
    }
    Ok(())
}

/// `qd vm pause` and `resume`.
pub(super) fn state(w: &TargetArgs, state: &str) -> Result<(), Failure> {
    request(w.name.as_deref(), "PATCH", "/vm", Some(&json!({ "state": state }))).map(drop)
}

/// `qd vm stop`, `kill` and `restart`.
pub(super) fn send_command(w: &TargetArgs, command: &str) -> Result<(), Failure> {
    request(w.name.as_deref(), "PUT", &format!("/qd/{command}"), None).map(drop)
}

pub(super) fn snapshot(a: &SnapshotArgs) -> Result<(), Failure> {
    let (name, socket) = VMS.find(a.name.as_deref())?;
    if socket.is_symlink() {
        return Err(Failure::failed(format!(
            "{name} is jailed and cannot write outside its root: use qd vm api PUT /snapshot/create with paths in the jail"
        )));
    }
    let dir = super::run::absolute_path(&a.dir)?;
    request(Some(&name), "PUT", "/qd/snapshot", Some(&json!(dir))).map(drop)
}

pub(super) fn metrics(w: &TargetArgs) -> Result<(), Failure> {
    let name = name_to_read(w.name.as_deref())?;
    let state = request(Some(&name), "GET", "/qd/state", None)?;
    print_json(&format_args!("{state:#}"));
    Ok(())
}

pub(super) fn api(a: &ApiArgs) -> Result<(), Failure> {
    let (Some(method), Some(path)) = (&a.method, &a.path) else {
        let (_, socket) = VMS.find(Some(&name_to_read(a.name.as_deref())?))?;
        print_data(&format!("{}\n", socket.display()));
        return Ok(());
    };
    let body = a.body.as_deref().map(serde_json::from_str::<Value>).transpose();
    let body = body.map_err(|e| Failure::usage(format!("invalid JSON body: {e}")))?;
    if !path.starts_with('/') {
        return Err(Failure::usage(format!(
            "invalid path `{path}`: it must start with a slash"
        )));
    }
    let method = method.to_uppercase();
    let name = match method.as_str() {
        "GET" => Some(name_to_read(a.name.as_deref())?),
        _ => a.name.clone(),
    };
    let response = request(name.as_deref(), &method, path, body.as_ref())?;
    if !response.is_null() {
        print_json(&format_args!("{response:#}"));
    }
    Ok(())
}

pub(super) fn console(w: &TargetArgs) -> Result<(), Failure> {
    let (name, path) = VMS.find(w.name.as_deref())?;
    let hint = format!("{name}: press Ctrl-] to detach from the console");
    runtime()?.block_on(terminal::attach(&path, &hint))
}
