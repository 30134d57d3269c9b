//! Speaking with machines that other processes run.

use std::path::PathBuf;
use std::time::Duration;

use qd_vm_host::{client, names};
use serde_json::{Value, json};

use super::{
    args::{ApiArgs, SnapshotArgs, WhichArgs},
    runtime, sockets,
    terminal::{self, Leave},
};
use crate::{Failure, print_data, table::table};

/// The socket of a machine: of this name, or of the only one.
fn which(name: Option<&str>) -> Result<(String, PathBuf), Failure> {
    let dir = sockets()?;
    if let Some(name) = name {
        names::check(name).map_err(Failure::usage)?;
        return Ok((name.to_owned(), names::socket(&dir, name)));
    }
    let mut all = names::alive(&dir);
    match all.len() {
        0 => Err(Failure::failed("no machine runs: qd vm demo starts one")),
        1 => {
            let name = all.remove(0);
            let path = names::socket(&dir, &name);
            Ok((name, path))
        }
        _ => Err(Failure::usage(format!(
            "there are several machines, name one: {}",
            all.join(", ")
        ))),
    }
}

fn ask(name: Option<&str>, method: &str, target: &str, body: Option<&Value>) -> Result<(String, Value), Failure> {
    let (name, path) = which(name)?;
    let answer = runtime()?
        .block_on(client::ask(&path, method, target, body))
        .map_err(|e| match e {
            client::ClientError::Gone { .. } => Failure::failed(format!("there is no machine named {name}: qd vm ls")),
            e => Failure::failed(e),
        })?;
    Ok((name, answer))
}

/// `qd vm ls`.
pub(super) fn list(as_json: bool, only: &crate::filter::FilterArgs) -> Result<(), Failure> {
    let filter = only.compile(&qd_core::Schema::empty())?;
    let dir = sockets()?;
    let runtime = runtime()?;
    let all: Vec<Value> = names::alive(&dir)
        .iter()
        // One that ended meanwhile is none.
        .filter_map(|n| {
            let path = names::socket(&dir, n);
            runtime.block_on(client::ask(&path, "GET", "/qd/state", None)).ok()
        })
        .filter(|machine| filter.matches(&crate::filter::Object(machine)))
        .collect();
    if as_json {
        print_data(&format!("{}\n", Value::Array(all)));
        return Ok(());
    }
    let text = |v: &Value| match v {
        Value::String(s) => s.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    };
    let rows: Vec<Vec<String>> = all
        .iter()
        .map(|v| {
            let up = v["uptime_ms"].as_f64().map(|ms| Duration::from_secs_f64(ms / 1e3));
            let up = up.map(|d| qd_core::HumanDuration(Duration::from_secs(d.as_secs())).to_string());
            vec![
                text(&v["id"]),
                text(&v["vcpus"]),
                format!("{} MiB", text(&v["mem_size_mib"])),
                up.unwrap_or_default(),
                text(&v["pid"]),
                text(&v["state"]),
            ]
        })
        .collect();
    let table = table(&["NAME", "VCPUS", "MEMORY", "UP", "PID", "STATE"], &rows);
    // A reason follows its row, so that it does not widen a column.
    let reasons = all.iter().map(|v| v["reason"].as_str().map(|why| format!(": {why}")));
    for (line, reason) in table.lines().zip([None].into_iter().chain(reasons)) {
        print_data(&format!("{line}{}\n", reason.unwrap_or_default()));
    }
    Ok(())
}

/// `qd vm pause` and `resume`.
pub(super) fn state(w: &WhichArgs, state: &str) -> Result<(), Failure> {
    ask(w.name.as_deref(), "PATCH", "/vm", Some(&json!({ "state": state }))).map(drop)
}

/// `qd vm stop`, `kill` and `restart`.
pub(super) fn order(w: &WhichArgs, what: &str) -> Result<(), Failure> {
    ask(w.name.as_deref(), "PUT", &format!("/qd/{what}"), None).map(drop)
}

/// `qd vm snapshot`.
pub(super) fn snapshot(a: &SnapshotArgs) -> Result<(), Failure> {
    let (name, socket) = which(a.name.as_deref())?;
    if socket.is_symlink() {
        return Err(Failure::failed(format!(
            "{name} is jailed and cannot write outside its root: use qd vm api PUT /snapshot/create with paths in the jail"
        )));
    }
    let dir = super::run::full(&a.dir)?;
    ask(Some(&name), "PUT", "/qd/snapshot", Some(&json!(dir))).map(drop)
}

/// `qd vm metrics`.
pub(super) fn metrics(w: &WhichArgs) -> Result<(), Failure> {
    let (_, v) = ask(w.name.as_deref(), "GET", "/qd/state", None)?;
    print_data(&format!("{}\n", serde_json::to_string_pretty(&v).unwrap_or_default()));
    Ok(())
}

/// `qd vm api`.
pub(super) fn api(a: &ApiArgs) -> Result<(), Failure> {
    let (Some(method), Some(path)) = (&a.method, &a.path) else {
        let (_, socket) = which(a.name.as_deref())?;
        print_data(&format!("{}\n", socket.display()));
        return Ok(());
    };
    let body = a
        .body
        .as_ref()
        .map(|b| serde_json::from_str::<Value>(b).map_err(|e| Failure::usage(format!("the body is no JSON: {e}"))))
        .transpose()?;
    if !path.starts_with('/') {
        return Err(Failure::usage(format!("`{path}` is no path: it begins with a slash")));
    }
    let (_, answer) = ask(a.name.as_deref(), &method.to_uppercase(), path, body.as_ref())?;
    if !answer.is_null() {
        print_data(&format!(
            "{}\n",
            serde_json::to_string_pretty(&answer).unwrap_or_default()
        ));
    }
    Ok(())
}

/// `qd vm console`.
pub(super) fn console(w: &WhichArgs) -> Result<(), Failure> {
    let (name, path) = which(w.name.as_deref())?;
    let runtime = runtime()?;
    runtime.block_on(async {
        let stream = client::console(&path).await.map_err(Failure::failed)?;
        terminal::join(stream, &format!("{name}: Ctrl-] leaves its console"), Leave::Leaves).await
    })
}
