//! This front's entries in the palette.

use std::collections::{BTreeMap, BTreeSet};

use qd_diagnosis::EntityKind;
use qd_host_model::{Sample, Unit};
use qd_pane::task::{Task, TaskEffect, TaskFinder, Tasks};
use qd_services::Service;

use crate::discovery::{is_listed, sample, sample_with_units, services};

/// The limit for each of programs, units and ports, since the palette ranks all entries on every key.
const MAX_SUBJECTS: usize = 500;
const STATUS_PHRASES: &str = "status, up, service, running, cpu, memory";

pub(crate) const MACHINE: TaskFinder = TaskFinder::new(|| find(&sample()));
/// Adds the units without a process. systemctl can take seconds, which must not delay the other entries.
pub(crate) const UNITS: TaskFinder = TaskFinder::new(|| {
    let has_systemd = std::path::Path::new("/run/systemd/system").exists();
    if has_systemd {
        find(&sample_with_units())
    } else {
        Vec::new()
    }
});
pub(crate) const TASKS: Tasks = Tasks::new(list);

fn list() -> Vec<Task> {
    vec![
        Task::view("Problems of this machine", "host", &[("view", "findings")]).with_phrases(
            "problems, findings, what is wrong, what is broken, health, health check, status, system status, \
             issues, errors, diagnose, overview, dashboard, outage, host, monitor, machine slow",
        ),
        Task::view("Processes by CPU", "host", &[("view", "processes")]).with_phrases(
            "processes, top, htop, btop, ps, cpu, top cpu, cpu usage, top processes, running processes, what is \
             running, find process, process tree, task manager, zombies, threads, open files",
        ),
        Task::view(
            "Processes by memory",
            "host",
            &[("view", "processes"), ("filter", "sort:-memory")],
        )
        .with_phrases("memory, top memory, memory usage, memory leak, rss"),
        Task::view("Kill a process", "host", &[("view", "processes")])
            .with_detail("choose it in the list, then D")
            .with_phrases(
                "kill, stop process, end process, terminate process, end task, send signal, sigterm, sigkill, pkill, \
             force kill",
            ),
        Task::view("Disk usage", "host", &[("view", "disks")]).with_phrases(
            "disk, disk space, free space, disk full, no space left, df, du, filesystems, file systems, mounts, \
             storage, inodes, partitions, disk io, iostat, large files",
        ),
        Task::view("Open ports", "host", &[("view", "network"), ("filter", "state:listen")])
            .with_detail("and who listens on them")
            .with_phrases("listening, listening ports, listening sockets, port in use, netstat, ss, lsof"),
        Task::view("Network connections", "host", &[("view", "network")])
            .with_phrases("network, connections, open connections, sockets, tcp, udp, established"),
        Task::view("Network interfaces", "host", &[("view", "interfaces")]).with_phrases(
            "bandwidth, network usage, network traffic, throughput, nic, ifconfig, ip address, packet loss",
        ),
        Task::view("Services", "host", &[("view", "services")])
            .with_detail("and who connects to whom")
            .with_phrases("running services, service status, dependencies, service map"),
        Task::view("Failed services", "host", &[("view", "units")])
            .with_detail("systemd units, failed ones first")
            .with_phrases("units, systemd, systemd services, systemctl, systemctl status, failed units, services down"),
        Task::view("Restart, start or stop a service", "host", &[("view", "units")])
            .with_detail("add its name; Enter lists them")
            .with_phrases("restart, restart service, stop service, start service"),
        Task::view("Load, memory and swap", "host", &[("view", "system")]).with_phrases(
            "load, load average, swap, free, free memory, pressure, uptime, vmstat, metrics, stats, system info, \
             resources, resource usage",
        ),
        Task::view("Recent changes", "host", &[("view", "changes")])
            .with_detail("packages, /etc, restarts, logins")
            .with_phrases(
                "what changed, changed recently, config changes, installed packages, updates, upgrades, deploys, \
             logins, who logged in, users, last reboot",
            ),
        Task::view("Cgroups and their limits", "host", &[("view", "cgroups")])
            .with_phrases("cgroups, limits, throttling, quota"),
        Task::form("Why is it slow or failing?", "why", "why")
            .with_detail("a URL, port or service")
            .with_phrases(
                "slow, why slow, why failing, why down, site down, website slow, root cause, investigate, \
             troubleshoot, debug, timeout, test url, curl, ping, dns, tls certificate",
            ),
    ]
}

/// Returns a text as a literal value of a filter.
pub(crate) fn quoted(value: &str) -> String {
    format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""))
}

/// Returns a filter term that takes `value` literally.
fn term(field: &str, value: &str) -> String {
    format!("{field}:{}", quoted(value))
}

fn find(sample: &Sample) -> Vec<Task> {
    let processes = sample
        .processes
        .iter()
        .filter(|it| !it.info.is_kernel_thread && is_listed(Some(it.id.pid)));
    let programs = BTreeSet::from_iter(processes.map(|process| process.info.name.as_str()));
    let units = sample.units.iter().filter(|_| is_listed(None));
    let units = BTreeMap::from_iter(units.filter_map(|unit| Some((unit.name.strip_suffix(".service")?, unit))));

    let mut services = Vec::from_iter(services(sample));
    services.retain(|service| is_listed(service.main().map(|main| main.id.pid)));

    let (mut tasks, mut names) = (Vec::new(), BTreeSet::new());
    for (name, unit) in units.into_iter().take(MAX_SUBJECTS) {
        names.insert(name);
        tasks.extend(unit_tasks(name, unit));
    }
    // A port whose owner is hidden has only the entry of its port.
    let named = services
        .iter()
        .filter(|service| service.entity.kind != EntityKind::Resource);
    // Units and services have a map, and other programs have none.
    let mut mapped = names.clone();
    let mut changes = Vec::new();
    for service in named.take(MAX_SUBJECTS) {
        // `qd manage` refuses a name that several programs have.
        if mapped.insert(service.name()) && service.entity.kind != EntityKind::Unit {
            let reference = match service.entity.kind {
                EntityKind::Container => qd_repair::exact_name(service),
                _ => service.name().to_owned(),
            };
            changes.extend(manage_tasks(service.name(), &reference).map(|task| task.with_subject(service.name())));
        }
        if !programs.contains(service.name()) && names.insert(service.name()) {
            tasks.push(status_task(service));
        }
    }
    for name in programs.into_iter().take(MAX_SUBJECTS) {
        let without_unit = if names.insert(name) {
            "restart, reload, stop"
        } else {
            ""
        };
        let options = [("view", "processes"), ("filter", &term("name", name))];
        let task = Task::view(format!("{name}: processes"), "host", &options).with_detail("D stops one");
        tasks.push(
            task.with_phrases(format!("{STATUS_PHRASES}, kill, {without_unit}"))
                .with_subject(name),
        );
    }
    for name in names {
        let logs = Task::view(format!("{name}: logs"), "logs", &[("service", name)]);
        tasks.push(
            logs.with_phrases("tail log, errors, error log, access log, journal, output")
                .with_subject(name),
        );
        let why = Task::view(
            format!("{name}: why is it slow or failing?"),
            "why",
            &[("target", name)],
        );
        tasks.push(
            why.with_phrases("why, why slow, why failing, why down, debug")
                .with_subject(name),
        );
    }
    tasks.extend(mapped.into_iter().map(map_task));
    tasks.extend(port_tasks(&services));
    // Among equal matches the earlier entry wins, and a name alone should not lead to a change.
    tasks.extend(changes);
    tasks
}

fn map_task(name: &str) -> Task {
    Task::view(format!("{name}: map"), "service", &[("service", name)])
        .with_detail("with its requests, store, logs and files")
        .with_phrases("map, tab, open, dependencies, callers, incident")
        .with_subject(name)
}

/// Returns the entry of a service that is no unit, and whose name is not that of a program.
fn status_task(service: &Service) -> Task {
    let name = service.name();
    let other_names = service.other_names();
    let options = [("view", "services"), ("filter", &term("service", name))];
    Task::view(format!("{name}: service status"), "host", &options)
        .with_detail(other_names.join(", "))
        .with_phrases(STATUS_PHRASES)
        .with_subject(format!("{name} {}", other_names.join(" ")))
}

/// Returns the entries that run `qd manage` for the service that `reference` names.
fn manage_tasks(name: &str, reference: &str) -> [Task; 4] {
    [
        (
            "restart",
            format!("Restart {name}"),
            "shows the command, and asks first",
            "restart",
        ),
        (
            "reload",
            format!("Reload {name}"),
            "shows the command, and asks first",
            "reload",
        ),
        (
            "edit",
            format!("Edit the configuration of {name}"),
            "then test and apply it",
            "edit, edit config, configure",
        ),
        (
            "test",
            format!("Test the configuration of {name}"),
            "with its own check",
            "test config, check config",
        ),
    ]
    .map(|(subcommand, title, detail, phrases)| {
        let task = Task::new(title, TaskEffect::Manage(subcommand, reference.to_owned()));
        task.with_detail(detail).with_phrases(phrases)
    })
}

fn unit_tasks(name: &str, unit: &Unit) -> Vec<Task> {
    let options = [("view", "units"), ("filter", &term("unit", &unit.name))];
    let status = Task::view(format!("{name}: service status"), "host", &options);
    let mut tasks = vec![
        status
            .with_detail(unit.active_state.clone().unwrap_or_default())
            .with_phrases(STATUS_PHRASES),
    ];
    // For a user's or a container's unit, systemctl would act on the machine's unit of the same name.
    let is_system_unit = match &unit.cgroup {
        Some(path) => path.starts_with("/system.slice/"),
        None => unit.active_state.is_some(),
    };
    if is_system_unit {
        tasks.extend(manage_tasks(&unit.name, &unit.name));
    }
    if is_system_unit && unit.active_state.is_some() {
        let sudo = (!rustix::process::geteuid().is_root()).then_some("sudo");
        tasks.extend(["Start", "Stop"].map(|title| {
            let verb = title.to_lowercase();
            let argv = sudo
                .into_iter()
                .chain(["systemctl", &verb, "--", &unit.name])
                .map(str::to_owned)
                .collect();
            let task = Task::new(format!("{title} {}", unit.name), TaskEffect::Change(argv));
            task.with_detail("with systemctl; asks first").with_phrases(verb)
        }));
    }
    tasks.into_iter().map(|task| task.with_subject(name)).collect()
}

fn port_tasks(services: &[Service]) -> impl Iterator<Item = Task> + use<> {
    let mut owners: BTreeMap<u16, BTreeSet<String>> = BTreeMap::new();
    for service in services {
        for port in service.ports() {
            let name = service.main().map(|_| service.name().to_owned());
            owners.entry(port).or_default().extend(name);
        }
    }
    owners.into_iter().take(MAX_SUBJECTS).map(|(port, names)| {
        let names = Vec::from_iter(names).join(", ");
        let owner = if names.is_empty() { "owner unknown" } else { &names };
        let options = [("view", "network"), ("filter", &format!("port:{port}"))];
        Task::view(format!("Port {port}: {owner}"), "host", &options)
            .with_detail("its sockets")
            .with_phrases("port, listening port, using port, kill process, connections, localhost")
            .with_subject(format!("{port} {names}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_unit_of_the_system_can_be_restarted() {
        let restart = |cgroup: &str| {
            let unit = Unit {
                name: "-shop.service".to_owned(),
                active_state: Some("active".to_owned()),
                cgroup: Some(cgroup.into()),
                ..Unit::default()
            };
            unit_tasks("-shop", &unit)
                .into_iter()
                .find_map(|task| match task.effect {
                    TaskEffect::Manage("restart", unit) => Some(unit),
                    _ => None,
                })
        };
        assert_eq!(restart("/system.slice/-shop.service").as_deref(), Some("-shop.service"));
        assert_eq!(restart("/user.slice/user@1000.service/-shop.service"), None);
    }
}
