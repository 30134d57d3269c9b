//! Reads the ends of the logs that belong to the services on the path.

use std::{collections::BTreeSet, io, time::Duration};

use qd_catalog::{Catalog, Program, Role};
use qd_core::Timestamp;
use qd_diagnosis::{Coverage, Endpoint, EntityKind, ErrorSource, text};
use qd_host_model::evidence::{ErrorClass, Log, LogOrigin};
use qd_inspect::ProcessDir;
use qd_logs_entry::ScannedEntry;
use qd_service_logs::{LogFile, OpenLog, ServiceWriters, find_logs, most_specific};
use qd_watch_evidence::LogEntry;

use crate::{
    investigation::Investigation,
    log_wording::is_network,
    path::Path,
    scene::{Scene, Service},
    service_log::ServiceLog,
};

/// A file that no process has open is read if it was written within this time.
const MAX_IDLE: Duration = Duration::from_secs(24 * 3600);
/// The most files that are read for one service, the most recently written first.
const MAX_FILES: usize = 12;
/// The end of a file that is read. It holds the last minutes of a busy log.
const TAIL_BYTES: u64 = 256 << 10;
/// The most processes from a service up to the supervisor that writes its log.
const MAX_ANCESTORS: usize = 4;

/// The log files of the machine. Each is given to one hop.
pub(crate) struct LogReader<'a> {
    investigation: &'a Investigation,
    scene: &'a Scene,
    files: Vec<LogFile>,
    taken: BTreeSet<String>,
}

/// Returns the tag of a line that a syslog daemon wrote.
fn syslog_tag(entry: &ScannedEntry<'_>) -> Option<String> {
    entry.format().starts_with("syslog").then(|| entry.field("program"))?
}

/// Returns whether a line of syslog with a running service's tag is from another service that has the same tag.
fn is_other_instance(scene: &Scene, service: &Service, tag: &str, pid: u32) -> bool {
    let Some(main) = service.main().filter(|_| !service.has_pid(pid)) else {
        return false;
    };
    match scene.sample.process_by_pid(pid) {
        Some(writer) => writer.info.name == main.info.name && scene.entity_of(writer) != service.entity,
        // Every script has its interpreter's tag, and the journal has the unit's own earlier runs.
        None => service.entity.kind == EntityKind::Unit && Catalog::current().has_role(tag, Role::Runtime),
    }
}

/// Returns whether a program's worker has written a file for a client, and closed it.
fn is_client_log(file: &LogFile, program: Option<&Program>) -> bool {
    let is_writer = |program: &Program| file.program().is_some_and(|usual| usual.name == program.name);
    file.writers.is_empty() && program.is_some_and(|program| program.has_role(Role::ClientLogs) && is_writer(program))
}

/// Returns whether a log that only lies near a running service is another server's, or another program's output.
///
/// Any other writer may share it, as a queue worker shares the log of its application.
fn is_neighbours_log(scene: &Scene, service: &Service, log: &LogFile, files: &[LogFile]) -> bool {
    // A file in /var/log was found by the service's name.
    let is_guess = log.origin == LogOrigin::Nearby && !log.label.starts_with("/var/log/");
    let Some(main) = service.main().filter(|_| is_guess) else {
        return false;
    };
    let parent = |pid: &u32| scene.sample.process_by_pid(*pid).map(|it| it.ppid);
    let family = Vec::from_iter(std::iter::successors(Some(main.ppid), parent).take(MAX_ANCESTORS));
    let open = files
        .iter()
        .filter(|file| file.path == log.path && file.origin == LogOrigin::Attached && !file.is_syslog());
    let mut writers = open.flat_map(|it| &it.writers).map(|it| it.id);
    writers
        .clone()
        .all(|id| !family.contains(&id.pid) && !service.has_pid(id.pid))
        && writers.any(|id| {
            scene.listeners().any(|it| it.owner == Some(id))
                || ["fd/1", "fd/2"]
                    .iter()
                    .any(|fd| ProcessDir::new(id.pid).link(fd).as_ref() == Some(&log.label))
        })
}

impl<'a> LogReader<'a> {
    pub(crate) fn new(investigation: &'a Investigation, scene: &'a Scene) -> Self {
        // The passive collector states the same limits.
        let mut files = find_logs(&scene.sample, scene.sample.time.before(MAX_IDLE), &mut Vec::new());
        files.sort_by_key(|file| std::cmp::Reverse(file.modified));
        Self {
            investigation,
            scene,
            files,
            taken: BTreeSet::new(),
        }
    }

    /// Returns the logs of one hop's service.
    pub(crate) fn read(&mut self, path: &Path, hop: usize) -> Vec<ServiceLog> {
        let Some(service) = &path.hops[hop].service else {
            return Vec::new();
        };
        let writers = ServiceWriters::new(service, &self.scene.sample);
        let is_own = |file: &&LogFile| {
            let is_written = file.writers.iter().any(|writer| writers.has_pid(writer.id.pid));
            is_written || service.entity.kind != EntityKind::Container && is_client_log(file, writers.program())
        };
        let configured = path.hops[hop].settings.logs.iter().cloned();
        let configured = configured.filter(|file| !is_neighbours_log(self.scene, service, file, &self.files));
        let all = self.files.iter().filter(is_own).cloned().chain(configured);
        let own = Vec::from_iter(all.filter(|file| self.taken.insert(file.path.clone())));
        if own.len() > MAX_FILES {
            let reason = text!(
                "Only {} of the {} logs of {} were read",
                MAX_FILES,
                own.len(),
                service.name()
            );
            self.investigation.gap(Coverage::partial("logs", reason));
        }
        let read_own = |file: &LogFile| self.whole_file(file, hop, writers.program());
        let mut logs = Vec::from_iter(own.iter().take(MAX_FILES).filter_map(read_own));
        logs.extend(self.shared_logs(service, &writers, &own, hop));
        let is_needed = |log: &&std::sync::Arc<Log>| {
            let is_output = log.container.is_some() && logs.iter().all(|it| it.label != log.label);
            let is_traced = matches!(log.origin, LogOrigin::Calls | LogOrigin::ChildOutput);
            (is_output || is_traced) && log.pids.iter().any(|pid| service.has_pid(*pid))
        };
        let collected = Vec::from_iter(self.scene.evidence.logs.iter().filter(is_needed));
        logs.extend(collected.into_iter().map(|log| from_collector(log, hop)));
        // Users know the runtime's file only as the container's output.
        if let Some(id) = service.main().and_then(|it| it.info.container_id()) {
            for log in logs.iter_mut().filter(|it| it.label.contains(id)) {
                (log.label, log.path) = (format!("the output of {}", service.name()), None);
            }
        }
        logs
    }

    /// Returns the logs without a known writer that were written since a time, as probable logs of a hop.
    pub(crate) fn read_unowned(&self, hop: usize, since: Timestamp) -> Vec<ServiceLog> {
        let is_free =
            |file: &&LogFile| file.writers.is_empty() && !self.taken.contains(&file.path) && file.modified >= since;
        let free = self.files.iter().filter(is_free).take(MAX_FILES);
        let logs = free.filter_map(|file| self.whole_file(file, hop, None));
        logs.map(|log| ServiceLog {
            is_unowned: true,
            ..log
        })
        .collect()
    }

    /// Reads the end of a file. Unless its writer or path identifies its program, it has the messages of `owner`.
    fn whole_file(&self, file: &LogFile, hop: usize, owner: Option<&'static Program>) -> Option<ServiceLog> {
        let program = most_specific(file.program().into_iter().chain(owner));
        self.file(file, hop, &|entry| Some(LogEntry::from_program(entry, program)))
    }

    /// Reads the entries at the end of a file for which `parse` has a result.
    fn file(
        &self,
        file: &LogFile,
        hop: usize,
        parse: &dyn Fn(&ScannedEntry<'_>) -> Option<LogEntry>,
    ) -> Option<ServiceLog> {
        let dated = |(time, entry): (Option<Timestamp>, Option<LogEntry>)| {
            let mut entry = entry?;
            entry.time = time;
            Some(entry)
        };
        let entries = match OpenLog::open(&file.path).and_then(|log| log.tail_with_history(TAIL_BYTES, parse)) {
            Ok(entries) => entries.into_iter().filter_map(dated).collect(),
            // It is empty, or was rotated.
            Err(error) if matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::NotFound) => Vec::new(),
            Err(error) => {
                let cause = match error.kind() {
                    // Its message names the setting that makes the text readable.
                    io::ErrorKind::InvalidData => error.to_string(),
                    kind => kind.to_string(),
                };
                let mut gap = Coverage::hidden("logs", text!("Cannot read {}: {}", &file.label, cause));
                if error.kind() == io::ErrorKind::PermissionDenied {
                    gap = gap.with_remedy(qd_root::remedy(qd_root::Capability::DacOverride));
                }
                self.investigation.gap(gap);
                return None;
            }
        };
        Some(ServiceLog {
            hop,
            label: file.label.clone(),
            path: Some(file.path.clone()),
            source: if file.origin == LogOrigin::Nearby {
                ErrorSource::ProbableLog
            } else {
                ErrorSource::Log
            },
            is_unowned: false,
            entries,
        })
    }

    /// Returns a service's lines in the journal, and those in the files of syslog that the journal lacks.
    ///
    /// A worker in a chroot may reach only the syslog daemon, while its master logs to the journal.
    fn shared_logs(
        &self,
        service: &Service,
        writers: &ServiceWriters<'_>,
        own: &[LogFile],
        hop: usize,
    ) -> Vec<ServiceLog> {
        let mut journal = ServiceLog {
            hop,
            label: format!("the journal of {}", service.entity),
            ..ServiceLog::default()
        };
        let mut journal_tags = BTreeSet::new();
        let result = writers.read_journal(&mut |writer, entry| {
            journal_tags.extend(writer.identifier.clone());
            journal.entries.push(LogEntry::from_program(entry, writers.program()));
        });
        // The passive collector reports a journal that may not be read.
        if result.is_err_and(|error| error.kind() == io::ErrorKind::TimedOut) {
            let reason = text!("Reading the journal of {} timed out", service.name());
            self.investigation.gap(Coverage::hidden("logs", reason));
        }
        let parse = |entry: &ScannedEntry<'_>| {
            let tag = syslog_tag(entry).filter(|tag| writers.has_tag(tag) && !journal_tags.contains(tag))?;
            let pid = entry.field("pid").and_then(|pid| pid.parse().ok());
            let is_foreign = pid.is_some_and(|pid| is_other_instance(self.scene, service, &tag, pid));
            (!is_foreign).then(|| LogEntry::from_program(entry, writers.program()))
        };
        let is_shared = |file: &&LogFile| file.is_syslog() && own.iter().all(|other| other.path != file.path);
        let files = self.files.iter().filter(is_shared);
        let files = files.filter(|_| service.entity.kind != EntityKind::Container);
        let syslog = files.take(MAX_FILES).filter_map(|file| self.file(file, hop, &parse));
        let all = [journal].into_iter().chain(syslog);
        all.filter(|log| !log.entries.is_empty()).collect()
    }
}

fn from_collector(log: &Log, hop: usize) -> ServiceLog {
    let lines = log.last_lines.iter().map(|it| (it.time, &it.message, it.is_error));
    let repeated = log
        .patterns
        .iter()
        .flat_map(|it| [it.since, it.last].map(|time| (time, &it.example, true)));
    let all = repeated
        .chain(lines)
        .filter(|(_, message, _)| !matches!(message.class, ErrorClass::Status(_)));
    let mut entries = Vec::from_iter(all.map(|(time, message, is_error)| {
        let named = message.host.clone().map(|(name, port)| Endpoint::Name(name, port));
        let peer = message.address.map(|it| Endpoint::Tcp(it, None)).or(named);
        let peer = peer.filter(|_| is_error && !message.is_client_fault && is_network(message.class));
        LogEntry {
            time: Some(time),
            message: message.clone(),
            is_error,
            peer,
            ..LogEntry::default()
        }
    }));
    entries.sort_by_key(|it| it.time);
    let (label, source) = match log.origin {
        LogOrigin::Calls => (format!("the system calls of {}", log.program), ErrorSource::Calls),
        LogOrigin::ChildOutput => (format!("the standard error of {}", log.program), ErrorSource::Calls),
        _ => (log.label.clone(), ErrorSource::Log),
    };
    ServiceLog {
        hop,
        label,
        source,
        entries,
        ..ServiceLog::default()
    }
}

#[cfg(test)]
mod tests {
    use std::{
        process::{Command, Stdio},
        sync::Arc,
    };

    use qd_host_model::Process;

    use super::*;

    #[test]
    fn an_interpreters_tag_in_syslog_needs_one_of_the_units_pids() {
        let mut service = Service::new(qd_diagnosis::Entity::new(EntityKind::Unit, "shop.service"));
        let mut main = Process::default();
        main.id.pid = 7;
        service.processes.push(Arc::new(main));
        let is_foreign = |tag, pid| is_other_instance(&Scene::default(), &service, tag, pid);
        assert!(is_foreign("python3", 8));
        assert!(!is_foreign("python3", 7));
        assert!(!is_foreign("postfix/smtpd", 8));
    }

    #[test]
    fn a_closed_log_belongs_only_to_a_program_that_has_one_for_each_client() {
        let is_own = |program: &str, path: &str| {
            let file = LogFile {
                label: path.to_owned(),
                ..LogFile::default()
            };
            is_client_log(&file, Catalog::current().by_name(program))
        };
        assert!(is_own("samba", "/var/log/samba/log.desk"));
        assert!(!is_own("samba", "/var/log/squid/cache.log"));
        assert!(!is_own("squid", "/var/log/squid/cache.log"));
    }

    #[test]
    fn the_output_of_another_program_is_not_a_log_of_its_neighbour() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut writer = Command::new("cat")
            .stdin(Stdio::piped())
            .stdout(file.reopen().unwrap())
            .spawn()
            .unwrap();
        let process = |pid, ppid| {
            let mut process = Process::default();
            (process.id.pid, process.ppid) = (pid, ppid);
            vec![Arc::new(process)]
        };
        let path = file.path().canonicalize().unwrap().display().to_string();
        let log = |origin, writers| LogFile {
            path: path.clone(),
            label: path.clone(),
            origin,
            writers,
            ..LogFile::default()
        };
        let open = [log(LogOrigin::Attached, process(writer.id(), 1))];
        for (origin, parent, expected) in [
            (LogOrigin::Nearby, 1, true),
            (LogOrigin::Nearby, writer.id(), false),
            (LogOrigin::Attached, 1, false),
        ] {
            let service = Service {
                processes: process(u32::MAX, parent),
                ..Service::default()
            };
            assert_eq!(
                is_neighbours_log(&Scene::default(), &service, &log(origin, Vec::new()), &open),
                expected
            );
        }
        writer.wait().unwrap();
    }
}
