//! Presents Quarterdeck's own VMs as guests.

use std::{path::Path, time::Duration};

use qd_vm_external::{Change, Error, Guest, Operation};
use qd_vm_host::{client, names};
use serde_json::{Value, json};

const STATE_TIMEOUT: Duration = Duration::from_secs(2);
const OPERATION_TIMEOUT: Duration = Duration::from_secs(60);

fn request(socket: &Path, method: &str, path: &str, body: Option<Value>, timeout: Duration) -> Result<Value, Error> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let limited = async { tokio::time::timeout(timeout, client::ask(socket, method, path, body.as_ref())).await };
    let response = runtime.map_err(|error| Error::io("its API", error))?.block_on(limited);
    response
        .map_err(|_| "its API timed out")?
        .map_err(|error| Error::Failed(error.to_string()))
}

/// Reads the VM with this name from the directory of sockets.
pub(crate) fn read(dir: &Path, name: &str) -> Guest {
    let view = request(&names::socket(dir, name), "GET", "/qd/state", None, STATE_TIMEOUT);
    let view = view.unwrap_or_else(|error| json!({"reason": error.to_string()}));
    Guest::from_own_state(name, &view)
}

/// Reads the last lines of a VM's console.
pub(crate) fn output(dir: &Path, name: &str) -> Result<String, Error> {
    let response = request(&names::socket(dir, name), "GET", "/qd/output", None, STATE_TIMEOUT)?;
    Ok(response.as_str().unwrap_or_default().to_owned())
}

/// Lists the VMs, with their CPU use since an earlier list.
pub(crate) fn list(dir: &Path, earlier: &[Guest]) -> Vec<Guest> {
    let cpu_percent = |now: &Guest| {
        let then = earlier.iter().find(|it| it.run_id() == now.run_id())?;
        let used = now.cpu_time_ms?.checked_sub(then.cpu_time_ms?)?;
        Some((used * 1000).checked_div(now.uptime_ms?.checked_sub(then.uptime_ms?)?)? as f64 / 10.0)
    };
    let mut guests = Vec::from_iter(names::alive(dir).iter().map(|name| read(dir, name)));
    for guest in &mut guests {
        guest.cpu_percent = cpu_percent(guest);
    }
    guests
}

pub(crate) fn perform(dir: &Path, confirmed: &Guest, change: &Change) -> Result<(), Error> {
    let &Change::Operation(operation) = change else {
        return Err("that needs a guest of libvirt".into());
    };
    let (guest, socket) = (read(dir, &confirmed.name), names::socket(dir, &confirmed.name));
    if guest.run_id() != confirmed.run_id() {
        return Err(Error::Changed);
    }
    guest.refusal(operation).map(Error::Failed).map_or(Ok(()), Err)?;
    let (method, path, body) = match operation {
        Operation::Pause => ("PATCH", "/vm", Some(json!({"state": "Paused"}))),
        Operation::Resume => ("PATCH", "/vm", Some(json!({"state": "Resumed"}))),
        Operation::ShutDown => ("PUT", "/qd/stop", None),
        Operation::ForceOff => ("PUT", "/qd/kill", None),
        Operation::Start | Operation::Reset => ("PUT", "/qd/restart", None),
        _ => return Err("unsupported by Quarterdeck's own VMs".into()),
    };
    match request(&socket, method, path, body, OPERATION_TIMEOUT) {
        // A headless VM's process exits with its guest, which can be before it has responded.
        Err(_) if matches!(operation, Operation::ShutDown | Operation::ForceOff) && !socket.exists() => Ok(()),
        result => result.map(drop),
    }
}
