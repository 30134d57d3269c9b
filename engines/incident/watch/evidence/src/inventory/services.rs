//! The released form of a service's settings.

use std::sync::Arc;

use qd_diagnosis::{Endpoint, Entity};
use qd_host_model::{Process, Sample};
use qd_service_logs::configured_logs;
use qd_services::settings::Settings;

use crate::FoundLog;

/// The settings in a service's unit, supervisor, arguments and configuration.
#[derive(Debug, Clone, Default)]
pub struct ServiceSettings {
    /// The addresses that it should listen on.
    pub listeners: Vec<Endpoint>,
    /// The addresses that it may call.
    pub upstreams: Vec<Endpoint>,
    /// The configured log files, and then those in the usual places, which are `LogOrigin::Nearby`.
    pub logs: Vec<FoundLog>,
    /// The path and text of its unit files and configuration. They are not redacted.
    pub files: Vec<(String, String)>,
}

/// Returns the [`Settings`] of a service with its logs. It has no `main` process if it is down.
#[must_use]
pub fn service_settings(sample: &Sample, entity: &Entity, main: Option<&Arc<Process>>) -> ServiceSettings {
    let settings = Settings::read(sample, entity, main);
    let logs = configured_logs(entity, &settings.launches, sample);
    let logs = logs.into_iter().map(|log| FoundLog {
        path: format!("{}{}", log.root, log.path),
        label: log.path,
        origin: log.origin,
        writers: Vec::from_iter(main.cloned()),
    });
    ServiceSettings {
        listeners: settings.listeners,
        upstreams: settings.upstreams,
        logs: logs.collect(),
        files: settings.files.into_iter().map(|file| (file.path, file.text)).collect(),
    }
}
