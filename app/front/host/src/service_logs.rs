//! Finds the units and programs of this machine, and the logs that they write.

use std::{
    collections::{BTreeMap, HashSet},
    fs, io,
    path::{Path, PathBuf},
};

use qd_diagnosis::EntityKind;
use qd_host_discovery::{LogKind, inspect, is_log_name, log_sources};
use qd_host_model::{Process, Sample, short_container_id};
use qd_pane::{
    choice::test_root,
    service_logs::{Service, ServiceCatalog, ServiceFinder, ServiceKind, has_journal},
};

use crate::discovery::{is_listed, sample_with_units};

pub(crate) const FINDER: ServiceFinder = ServiceFinder::new(find);

/// The descriptors of a process that are checked for a log. Programs open their logs first.
const MAX_DESCRIPTORS: usize = 256;
/// The processes whose logs are looked up. One look-up may read all of /proc.
const MAX_LOOKUPS: usize = 256;
/// Programs that only inherit or copy a service's output. A log that only they hold is named after its file.
const HELPERS: [&str; 12] = [
    "bash", "cat", "dash", "nohup", "runuser", "sh", "sleep", "su", "sudo", "tee", "timeout", "zsh",
];
/// Programs whose files hold the logs of others, which are listed under their own names.
const COLLECTORS: [&str; 6] = ["conmon", "containerd", "dockerd", "rsyslogd", "syslog-ng", "syslogd"];

type Services = BTreeMap<(ServiceKind, String), Service>;

fn entry<'a>(services: &'a mut Services, kind: ServiceKind, full_name: &str) -> &'a mut Service {
    let name = full_name.strip_suffix(".service").unwrap_or(full_name);
    services.entry((kind, name.to_owned())).or_insert_with(|| {
        let journal = (kind == ServiceKind::Unit && has_journal()).then(|| format!("journal://{full_name}"));
        let mut service = Service::new(kind, name, Vec::from_iter(journal));
        service.aliases = vec![full_name.to_owned(), stem(name).to_owned()];
        service
    })
}

/// Returns a file's name without extensions, or a unit's without its instance.
fn stem(path: &str) -> &str {
    let name = path.rsplit('/').next().unwrap_or(path);
    name.split(['.', '@']).find(|part| !part.is_empty()).unwrap_or(name)
}

/// Returns whether a process has a descriptor that may be a log. This is far cheaper than a look-up.
fn may_have_log(pid: u32) -> io::Result<bool> {
    for descriptor in fs::read_dir(format!("/proc/{pid}/fd"))?.flatten().take(MAX_DESCRIPTORS) {
        let target = match fs::read_link(descriptor.path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            target => target?,
        };
        let is_file = target.is_absolute() && (!target.starts_with("/dev") || target.starts_with("/dev/shm"));
        let is_output = matches!(descriptor.file_name().to_str(), Some("1" | "2"));
        if is_file && (is_output || is_log_name(&target.to_string_lossy())) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the logs that a shell's command appends to. A program that it keeps restarting has them open only briefly.
fn redirected_logs(shell: &Process) -> Vec<String> {
    let targets = shell.info.argument_after("-c").unwrap_or_default().split(">>").skip(1);
    let words = targets.filter_map(|rest| rest.trim_start().split([' ', ';', '&', '\n']).next());
    let directory = || qd_pane::process_cwd(shell.id.pid).or_else(|| Some(inspect(shell.id).ok()?.cwd?.into()));
    let paths = words.filter_map(|word| {
        if word.starts_with('/') {
            Some(word.into())
        } else {
            Some(directory()?.join(word))
        }
    });
    let paths = paths.map(|path: PathBuf| path.display().to_string());
    let may_be_file = |path: &Path| {
        qd_os::remote::check(path).is_err() || qd_root::files::metadata(path).is_ok_and(|info| info.is_file)
    };
    paths
        .filter(|path| is_log_name(path) && may_be_file(Path::new(path)))
        .collect()
}

fn open_logs(process: &Process) -> Vec<String> {
    let sources = log_sources(process.id).unwrap_or_default().into_iter();
    let own = sources.filter(|it| it.process == process.id && matches!(it.kind, LogKind::File | LogKind::Output));
    own.map(|source| source.location).collect()
}

fn add_units(sample: &Sample, services: &mut Services) {
    for unit in sample.units.iter().filter(|unit| unit.name.ends_with(".service")) {
        let has_finished = matches!(unit.sub_state.as_deref(), Some("exited" | "dead"));
        entry(services, ServiceKind::Unit, &unit.name).is_listed &= !has_finished;
    }
}

fn find(catalog: &mut ServiceCatalog) {
    let (sample, mut services) = (sample_with_units(), Services::new());
    if test_root().is_none() {
        add_units(&sample, &mut services);
    }
    let mut processes = Vec::from_iter(sample.processes.iter().filter(|process| {
        !process.info.is_kernel_thread
            && process.state != 'Z'
            && process.info.name != "qd"
            && is_listed(Some(process.id.pid))
    }));
    // A file that several have open belongs to the first.
    processes.sort_by_key(|process| (HELPERS.contains(&process.info.name.as_str()), process.id.start_ticks));
    let (mut examined, mut claimed, mut lookups) = (HashSet::new(), HashSet::new(), 0);
    for process in processes {
        let info = &process.info;
        // The workers of a server share their logs.
        if process.ppid > 1 && !examined.insert((process.ppid, &info.name, &info.command)) {
            continue;
        }
        let entity = qd_host_rules::service_entity(&sample, process, &|_| None);
        if let Some(id) = info.container_id().filter(|_| entity.kind == EntityKind::Container) {
            let container = entry(&mut services, ServiceKind::Container, short_container_id(id));
            container.locations = vec![format!("container://{id}")];
            container.aliases.push(info.display_name().to_owned());
            continue;
        }
        let kind = if entity.kind == EntityKind::Unit {
            ServiceKind::Unit
        } else {
            ServiceKind::Program
        };
        let is_helper = HELPERS.contains(&entity.name.as_str());
        let service = entry(&mut services, kind, &entity.name);
        service.aliases.push(info.display_name().to_owned());
        let is_worth_lookup = match may_have_log(process.id.pid) {
            _ if COLLECTORS.contains(&info.name.as_str()) => false,
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                service.is_restricted = !qd_root::is_active();
                service.is_listed |= service.is_restricted && process.ppid == 1 && !is_helper;
                qd_root::is_active()
            }
            result => result.unwrap_or(false),
        };
        lookups += usize::from(is_worth_lookup);
        let mut paths = if is_helper {
            redirected_logs(process)
        } else {
            Vec::new()
        };
        if is_worth_lookup && lookups <= MAX_LOOKUPS {
            paths.extend(open_logs(process));
        }
        for path in paths.into_iter().filter(|path| claimed.insert(path.clone())) {
            let service = entry(&mut services, kind, if is_helper { stem(&path) } else { &entity.name });
            service.aliases.push(stem(&path).to_owned());
            service.locations.push(path);
            service.is_listed = true;
        }
    }
    if lookups > MAX_LOOKUPS {
        catalog.gaps.push(format!(
            "only the oldest {MAX_LOOKUPS} programs were checked for log files"
        ));
    }
    if services.values().any(|service| service.is_restricted) {
        let remedy = qd_root::remedy(qd_root::Capability::SysPtrace);
        catalog
            .gaps
            .push(format!("other users' programs may have more logs; {remedy}"));
    }
    catalog.services.extend(services.into_values());
}
