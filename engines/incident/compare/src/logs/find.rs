//! Finds the logs that show a service's work.

use std::{cmp::Reverse, fs, os::unix::fs::MetadataExt, sync::Arc, time::Duration};

use qd_diagnosis::EntityKind;
use qd_history::{Deploy, DeployKind, Source, SourceKind};
use qd_host_model::{Sample, container_id, evidence::LogOrigin};
use qd_service_logs::{
    LogFile, ServiceWriters, configured_logs, container_logs, find_logs, most_specific, program_of_log,
};
use qd_services::{
    Service,
    routes::buffered_logs,
    settings::{ConfigFile, Settings},
};

use super::{Location, SyslogFilter, WorkLog, WorkLogs};
use crate::{Attribution, ProxyLog, is_proxy};

/// A file that no process has open counts if it was written within this time.
const MAX_IDLE: Duration = Duration::from_secs(24 * 3600);
/// The most files of one service that are read, the most recently written first.
const MAX_FILES: usize = 16;

/// The state of the machine in which a service's logs are looked for.
#[derive(Debug, Clone, Copy)]
pub struct Machine<'a> {
    /// A sample with the owners of sockets.
    pub sample: &'a Sample,
    /// Its services, with the containers that have ended.
    pub services: &'a [Service],
}

/// A file, by the path under which this process opens it and by that which its writer knows.
#[derive(Debug, Clone)]
struct LogPath {
    path: String,
    label: String,
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// Returns the source of a log that `writer` writes: of the file with this `label`, or else of its journal.
#[must_use]
pub fn log_source(kind: SourceKind, writer: &str, label: Option<&str>) -> Source {
    let stream = match label {
        Some(label) if container_id(label).is_none() => return Source::new(kind, file_name(label)),
        Some(_) => "output",
        None => "journal",
    };
    match kind {
        SourceKind::Proxy => Source::new(kind, format!("{stream} of {writer}")),
        _ => Source::new(kind, stream),
    }
}

/// Returns the files that a service has open or that its settings name, and those near it that no other one writes.
fn files_of(service: &Service, settings: &Settings, open: &[LogFile], sample: &Sample) -> Vec<LogPath> {
    let writers = ServiceWriters::new(service, sample);
    let is_written = |file: &&LogFile| file.writers.iter().any(|writer| writers.has_pid(writer.id.pid));
    let is_foreign = |path: &str| {
        let mut same = open.iter().filter(|file| file.path == path);
        same.any(|file| file.origin == LogOrigin::Attached && !file.writers.is_empty() && !is_written(&file))
    };
    let written = open.iter().filter(|file| !file.is_stray).filter(is_written);
    let mut files = Vec::from_iter(written.map(|file| LogPath {
        path: file.path.clone(),
        label: file.label.clone(),
    }));
    for log in configured_logs(&service.entity, &settings.launches, sample) {
        let path = format!("{}{}", log.root, log.path);
        if log.origin == LogOrigin::Attached || !is_foreign(&path) {
            files.push(LogPath { path, label: log.path });
        }
    }
    files
}

/// Returns the output of a service's container, and of the ended ones that it has replaced.
fn container_files(service: &Service, services: &[Service]) -> Vec<LogPath> {
    let Some(own) = &service.container else {
        return Vec::new();
    };
    let containers = services.iter().filter_map(|other| other.container.as_ref());
    let replaced = containers.filter(|other| {
        let is_same_service = own.service.is_some() && other.service == own.service && own.shares_project(other);
        is_same_service && !other.is_running() && !other.is_one_off
    });
    let paths = replaced
        .chain([own])
        .flat_map(|container| container_logs(&container.id));
    let file = |path: String| LogPath {
        label: path.clone(),
        path,
    };
    paths.map(file).collect()
}

/// Returns the same file in the release before a switch of a link.
fn in_earlier_release(file: &LogPath, deploy: &Deploy) -> Option<LogPath> {
    let (from, to) = (deploy.from.as_ref()?, deploy.to.as_ref()?);
    let real = fs::canonicalize(&file.path).ok()?;
    let (parent, rest) = real.to_str()?.rsplit_once(&format!("/{}/", to.trim_matches('/')))?;
    let path = format!("{parent}/{}/{rest}", from.trim_matches('/'));
    // The service can replace its old directory with a link to another user's files.
    let is_same_owner = fs::symlink_metadata(&path).ok()?.uid() == fs::metadata(&real).ok()?.uid();
    is_same_owner.then(|| LogPath {
        label: path.clone(),
        path,
    })
}

/// Returns the regular files, each once, the most recently written first. Those that cannot be inspected stay.
fn distinct(files: Vec<LogPath>) -> Vec<LogPath> {
    let mut found = Vec::new();
    for file in files {
        match fs::metadata(&file.path) {
            Ok(info) if info.is_file() => found.push((Reverse(info.mtime()), Some((info.dev(), info.ino())), file)),
            Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => found.push((Reverse(0), None, file)),
            _ => {}
        }
    }
    found.sort_by_key(|(modified, id, _)| (*modified, *id));
    found.dedup_by(|next, first| next.1.is_some() && next.1 == first.1);
    found.into_iter().map(|(.., file)| file).collect()
}

impl WorkLogs {
    /// Finds the logs of a service's instances, which may be down. `deploys` lead to the files of earlier releases.
    #[must_use]
    pub fn find(machine: Machine<'_>, instances: &[&Service], deploys: &[Deploy]) -> Self {
        let Machine { sample, services } = machine;
        let mut open = find_logs(sample, sample.time.before(MAX_IDLE), &mut Vec::new());
        let syslog = Vec::from_iter(open.extract_if(.., |file| file.is_syslog()));
        let mut found = Self::default();
        for service in instances {
            let settings = service.read_settings(sample);
            found.addresses.add(service, &settings);
            let mut files = files_of(service, &settings, &open, sample);
            let links = deploys.iter().filter(|deploy| deploy.kind == DeployKind::Link);
            let earlier =
                links.flat_map(|deploy| files.iter().filter_map(move |file| in_earlier_release(file, deploy)));
            let earlier = Vec::from_iter(earlier);
            files.extend(earlier.into_iter().chain(container_files(service, services)));
            found.add_service(service, &settings.files, files, SourceKind::Log, sample);
        }
        found.add_syslog(machine, instances, &syslog, None);
        let is_other = |other: &&Service| instances.iter().all(|own| own.entity != other.entity);
        let running = services.iter().filter(|other| other.main().is_some());
        for proxy in running.filter(is_other).filter(|other| is_proxy(other)) {
            let settings = proxy.read_settings(sample);
            let files = files_of(proxy, &settings, &open, sample);
            found.add_service(proxy, &settings.files, files, SourceKind::Proxy, sample);
            let log = ProxyLog::new(None, Arc::from(settings.files));
            found.add_syslog(machine, &[proxy], &syslog, Some(&log));
        }
        // The first logs get most of the time, and syslog is large and rarely has work.
        found.logs.sort_by_key(|log| log.syslog.is_some());
        found
    }

    /// Adds the files of syslog, for the lines of a service's instances or of a proxy.
    fn add_syslog(&mut self, machine: Machine<'_>, writers: &[&Service], files: &[LogFile], proxy: Option<&ProxyLog>) {
        let on_host = writers
            .iter()
            .find(|writer| writer.entity.kind != EntityKind::Container);
        let Some(writer) = on_host.filter(|_| !files.is_empty() && !proxy.is_some_and(|log| self.is_elsewhere(log)))
        else {
            return;
        };
        let kind = if proxy.is_some() {
            SourceKind::Proxy
        } else {
            SourceKind::Log
        };
        let filter = SyslogFilter::new(machine, writers);
        let program = ServiceWriters::new(writer, machine.sample).program();
        self.logs.extend(files.iter().take(MAX_FILES).map(|file| WorkLog {
            location: Location::File(file.path.clone()),
            label: file.label.clone(),
            source: log_source(kind, writer.name(), Some(&file.label)),
            writer: program,
            proxy: proxy.cloned(),
            syslog: Some(filter.clone()),
            is_buffered: false,
            start: None,
        }));
    }

    /// Returns whether a proxy's log can only have the requests of other services.
    fn is_elsewhere(&self, proxy: &ProxyLog) -> bool {
        self.addresses.attribute(proxy.possible_upstreams()) == Attribution::Other
    }

    /// Adds the files and the journal of an instance, or of a proxy as far as that may pass requests to the service.
    fn add_service(
        &mut self,
        service: &Service,
        configuration: &[ConfigFile],
        files: Vec<LogPath>,
        kind: SourceKind,
        sample: &Sample,
    ) {
        let writers = ServiceWriters::new(service, sample);
        let buffered = Vec::from_iter(configuration.iter().flat_map(|file| buffered_logs(&file.text)));
        let configuration = Arc::<[ConfigFile]>::from(configuration);
        let proxy_log =
            |path: Option<&str>| (kind == SourceKind::Proxy).then(|| ProxyLog::new(path, Arc::clone(&configuration)));
        let mut logs = Vec::new();
        for LogPath { path, label } in distinct(files) {
            let is_output = service.entity.kind == EntityKind::Container && container_id(&label).is_some();
            let name = file_name(&label);
            // A proxy's errors repeat its access log.
            if kind == SourceKind::Proxy && name.contains("error") {
                continue;
            }
            logs.push(WorkLog {
                location: Location::File(path),
                source: log_source(kind, service.name(), Some(&label)),
                writer: most_specific(program_of_log(&label, None).into_iter().chain(writers.program())),
                proxy: proxy_log((!is_output).then_some(&label)),
                syslog: None,
                is_buffered: buffered.iter().any(|known| *known == label || known == name),
                start: None,
                label: if is_output {
                    format!("the output of {}", service.name())
                } else {
                    label
                },
            });
        }
        logs.retain(|log| self.may_have_work(log));
        if logs.len() > MAX_FILES {
            let (count, name) = (logs.len(), service.name());
            self.notes
                .insert(format!("Only {MAX_FILES} of the {count} logs of {name} were read."));
            logs.truncate(MAX_FILES);
        }
        let journal = writers.journal().map(|journal| WorkLog {
            location: Location::Journal(journal),
            label: format!("the journal of {}", service.name()),
            source: log_source(kind, service.name(), None),
            writer: writers.program(),
            proxy: proxy_log(None),
            syslog: None,
            is_buffered: false,
            start: None,
        });
        logs.extend(journal.filter(|log| self.may_have_work(log)));
        self.logs.extend(logs);
    }

    /// Returns whether a log may have the service's work, and is not one that the instances share and is known already.
    fn may_have_work(&self, log: &WorkLog) -> bool {
        let is_same = |known: &WorkLog| match (&known.location, &log.location) {
            (Location::File(known), Location::File(path)) => known == path,
            _ => false,
        };
        !self.logs.iter().any(is_same) && !log.proxy.as_ref().is_some_and(|proxy| self.is_elsewhere(proxy))
    }
}
