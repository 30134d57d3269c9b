//! Asks pm2's daemon for its apps, which need not be saved, and plans their restart or reload.

use std::{env, fs, path::PathBuf};

use qd_host_model::Process;
use qd_inspect::files::join;
use qd_services::settings::Supervisor;
use serde_json::Value;

use super::supervised::{FOREIGN_SUPERVISOR, Instance, Listing, Supervised};
use crate::{
    command::{CommandLine, is_installed, own_uid},
    plan::{Plan, Verb},
};

/// Returns the directory in a daemon's title, `PM2 v6.0.14: God Daemon (/root/.pm2)`.
fn home(daemon: &Process) -> Option<String> {
    let title = daemon.info.command.as_ref()?.join(" ");
    Some(title.split_once('(')?.1.trim_end().strip_suffix(')')?.to_owned())
}

/// Parses the output of `pm2 jlist`, which has notices before its JSON if the daemon is of another version.
fn parse_list(output: &str) -> Option<Vec<Instance>> {
    let apps: Vec<Value> = output.lines().rev().find_map(|line| serde_json::from_str(line).ok())?;
    let instance = |app: &Value| {
        let settings = &app["pm2_env"];
        let port = settings["PORT"]
            .as_str()
            .map_or_else(|| settings["PORT"].to_string(), str::to_owned);
        Some(Instance {
            id: app["pm_id"].as_u64()?.to_string(),
            program: app["name"].as_str()?.to_owned(),
            pid: app["pid"]
                .as_u64()
                .and_then(|pid| pid.try_into().ok())
                .filter(|pid| *pid != 0),
            stops_children: settings["treekill"] != false,
            is_clustered: settings["exec_mode"] == "cluster_mode",
            port: port.parse().ok(),
            ..Instance::default()
        })
    };
    apps.iter().map(instance).collect()
}

pub(super) fn list(daemon: &Process) -> Result<Listing, String> {
    if daemon.info.uid != Some(own_uid()) {
        return Err(FOREIGN_SUPERVISOR.to_owned());
    } else if !is_installed("pm2") {
        return Err("pm2 not found in PATH".to_owned());
    }
    // Where pm2 finds no daemon, any of its commands starts one.
    let is_current = |home: &String| {
        fs::read_to_string(join(home, "pm2.pid")).is_ok_and(|pid| pid.trim().parse() == Ok(daemon.id.pid))
    };
    let home = home(daemon)
        .filter(is_current)
        .ok_or("the PM2_HOME of its pm2 is not found")?;
    let usual = env::var_os("PM2_HOME").map(PathBuf::from);
    let client = if usual.or_else(|| Some(env::home_dir()?.join(".pm2"))) == Some(PathBuf::from(&home)) {
        CommandLine::new("pm2", &[])
    } else {
        CommandLine::new("env", &[&format!("PM2_HOME={home}"), "pm2"])
    };
    let output = client.clone().with(&["jlist"]).query();
    let instances = output.as_deref().and_then(parse_list);
    Ok(Listing {
        supervisor: Supervisor::Pm2,
        instances: instances.ok_or("cannot ask pm2 for its apps: `pm2 jlist` failed")?,
        client,
    })
}

/// Returns whether pm2 takes a word for the name of an app, and not for an ID, a file, a pattern or all apps.
fn is_plain_name(name: &str) -> bool {
    name.starts_with(char::is_alphabetic) && !name.contains(['.', '/', ':']) && name != "all"
}

pub(super) fn plan(app: &Supervised, verb: Verb) -> Plan {
    // pm2 would print a check mark and `online` for an app that exits at once.
    let command = app.listing.client.clone().with(&["--silent", verb.as_str()]);
    if is_plain_name(&app.name) && app.other_instances().is_empty() {
        return Plan::new(verb, command.with(&[&app.name]));
    }
    let mut plan = Plan::new(verb, command.clone());
    // `pm2 reload` takes only one app.
    plan.commands = app.ids().iter().map(|id| command.clone().with(&[id])).collect();
    plan
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_is_found_after_a_notice() {
        let apps = r#"[{"pid":0,"name":"my api","pm_id":3,"pm2_env":{"exec_mode":"cluster_mode","PORT":3000}}]"#;
        let instances = parse_list(&format!(">>>> In-memory PM2 is out-of-date, do:\n[PM2] x\n{apps}")).unwrap();
        let [app] = &instances[..] else { panic!("{instances:?}") };
        assert_eq!((app.id.as_str(), app.program.as_str()), ("3", "my api"));
        assert_eq!((app.pid, app.is_clustered, app.port), (None, true, Some(3000)));
    }

    #[test]
    fn a_name_that_pm2_would_interpret_is_not_passed() {
        assert!(is_plain_name("shop-api"));
        for name in ["all", "7", "app.json", "/api/", "-s"] {
            assert!(!is_plain_name(name), "{name}");
        }
    }
}
