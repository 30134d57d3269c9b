//! The parts of a service's model that are read from files, and so only on request.

use std::{
    collections::{BTreeMap, HashSet},
    sync::{Arc, mpsc},
    time::Duration,
};

use qd_core::HumanDuration;
use qd_diagnosis::{Entity, EntityKind};
use qd_host_model::{Sample, evidence::LogOrigin};
use qd_service_logs::{configured_logs, has_journal, process_logs};
use qd_services::{Instance, Service};
use qd_watch_tables::{Row, Table};
use serde_json::{Value, json};

/// The longest wait for a reading, which takes milliseconds unless a mount hangs.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(5);
const JSON_FIELDS: [&str; 4] = ["instances", "logs", "configuration_files", "data_directories"];

/// A service's instances and paths. A list has only what this user may see.
#[derive(Debug, Clone)]
pub(crate) struct ServiceFiles {
    instances: Vec<Instance>,
    logs: Vec<String>,
    configuration: Vec<String>,
    data_directories: Vec<String>,
}

impl ServiceFiles {
    /// Reads them, which can block. Nothing is known about a port whose owner is hidden.
    pub(crate) fn read(service: &Service, sample: &Sample) -> Option<Self> {
        if service.entity.kind == EntityKind::Resource {
            return None;
        }
        let settings = service.read_settings(sample);
        let open = service
            .main()
            .and_then(|main| process_logs(main.id).ok())
            .unwrap_or_default();
        let own = open.into_iter().filter(|log| service.has_pid(log.process.pid));
        let mut logs = Vec::from_iter(own.map(|log| log.location));
        if logs.is_empty() {
            let configured = configured_logs(&service.entity, &settings.launches, sample).into_iter();
            logs.extend(
                configured
                    .filter(|log| log.origin == LogOrigin::Attached)
                    .map(|log| log.path),
            );
            let is_journaled = service.entity.kind == EntityKind::Unit && has_journal();
            logs.extend(is_journaled.then(|| format!("journal://{}", service.entity.name)));
        }
        let mut seen = HashSet::new();
        logs.retain(|log| seen.insert(log.clone()));
        Some(Self {
            instances: service.read_instances(sample),
            logs,
            configuration: settings.files.into_iter().map(|file| file.path).collect(),
            data_directories: settings.data_directories,
        })
    }

    /// Returns labels with their values, which continue [`Row::service_details`].
    pub(crate) fn details(&self, sample: &Sample) -> [(&'static str, Vec<String>); 4] {
        let describe = |instance: &Instance| {
            let process = &instance.process;
            let age = HumanDuration(Duration::from_secs(sample.time.since(instance.started_at).as_secs()));
            let directory = instance
                .directory
                .as_ref()
                .map(|path| format!(" in {path}"))
                .unwrap_or_default();
            format!(
                "{} ({}){directory}, started {age} ago",
                process.info.display_name(),
                process.id.pid
            )
        };
        let or_none = |values: Vec<String>| {
            if values.is_empty() {
                vec!["none found".to_owned()]
            } else {
                values
            }
        };
        [
            ("instances", or_none(self.instances.iter().map(describe).collect())),
            ("logs", or_none(self.logs.clone())),
            ("config", or_none(self.configuration.clone())),
            ("data", or_none(self.data_directories.clone())),
        ]
    }

    /// Returns the values of [`JSON_FIELDS`].
    fn to_json(&self) -> [Value; 4] {
        let instance = |instance: &Instance| {
            json!({
                "pid": instance.process.id.pid,
                "program": instance.process.info.display_name(),
                "started": instance.started_at.to_string(),
                "directory": instance.directory,
            })
        };
        [
            self.instances.iter().map(instance).collect(),
            json!(self.logs),
            json!(self.configuration),
            json!(self.data_directories),
        ]
    }
}

/// The files of a table's services, for a command.
pub(crate) struct TableFiles {
    files: BTreeMap<Entity, ServiceFiles>,
    /// Whether every service was read in time.
    pub(crate) is_complete: bool,
}

impl TableFiles {
    /// Reads them on another thread, and stops waiting when one service takes longer than [`READ_TIMEOUT`].
    pub(crate) fn read(table: &Table, sample: &Arc<Sample>) -> Self {
        let listed = table.rows().filter_map(|row| row.service());
        let services = BTreeMap::from_iter(listed.map(|service| (service.entity.clone(), service.clone())));
        let count = services.len();
        let sample = Arc::clone(sample);
        let (sender, receiver) = mpsc::channel();
        let read = move || {
            let mut readings = services
                .into_iter()
                .map(|(entity, service)| (entity, ServiceFiles::read(&service, &sample)));
            readings.try_for_each(|reading| sender.send(reading).ok())
        };
        // Without a thread, the sender is dropped and nothing is read.
        let _detached = std::thread::Builder::new().spawn(read);
        let readings = Vec::from_iter(std::iter::from_fn(|| receiver.recv_timeout(READ_TIMEOUT).ok()));
        Self {
            is_complete: readings.len() == count,
            files: readings
                .into_iter()
                .filter_map(|(entity, files)| Some((entity, files?)))
                .collect(),
        }
    }

    pub(crate) fn get(&self, row: &Row<'_>) -> Option<&ServiceFiles> {
        self.files.get(&row.service()?.entity)
    }

    /// Adds the fields to the JSON array of a table's rows. They are null for a service that was not read.
    pub(crate) fn add_to_json(&self, table: &Table, rows: &mut Value) {
        for (row, object) in table.rows().zip(rows.as_array_mut().into_iter().flatten()) {
            let values = self.get(&row).map(ServiceFiles::to_json).unwrap_or_default();
            for (key, value) in JSON_FIELDS.into_iter().zip(values) {
                object[key] = value;
            }
        }
    }
}
