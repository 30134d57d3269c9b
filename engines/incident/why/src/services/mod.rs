//! Finds services and their settings without a pid.

mod containers;
mod names;
mod supervised;

use qd_diagnosis::{Endpoint, Entity};
use qd_host_model::Socket;
use qd_service_logs::{LogFile, configured_logs};
pub(crate) use qd_services::settings::ConfigFile;
use qd_services::settings::Launch;
use qd_services::settings::configured_server;
use qd_watch_evidence::{ServerClue, logged_server, presumed_server};

pub(crate) use self::{containers::ContainerPeers, names::find, supervised::supervised_by};
use crate::scene::{Scene, Service};

/// The settings in a service's unit, supervisor, arguments and configuration.
#[derive(Debug, Clone, Default)]
pub(crate) struct Settings {
    pub(crate) listeners: Vec<Endpoint>,
    pub(crate) upstreams: Vec<Endpoint>,
    /// The log files that it is configured to write, and those in the usual places for its name and directory.
    pub(crate) logs: Vec<LogFile>,
    /// Its unit files and configuration, with what they include.
    pub(crate) files: Vec<ConfigFile>,
    /// The paths of those files that define its unit, and of those that have its environment.
    pub(crate) unit_files: Vec<String>,
    pub(crate) environment_files: Vec<String>,
    pub(crate) data_directories: Vec<String>,
    /// How its process was started, and then how its manager starts it.
    pub(crate) launches: Vec<Launch>,
    /// The URL in question, for the server that has it. Blocks for other sites and paths do not count.
    pub(crate) url: Option<url::Url>,
}

/// Returns the service that listens on a local endpoint, or else the one that did or should.
pub(crate) fn at_endpoint(scene: &Scene, endpoint: &Endpoint) -> Option<Entity> {
    scene
        .finder()
        .read_server_at(endpoint, |local| logged_server(&scene.sample, local))
}

/// Returns the dead unit that probably serves a closed port of the host.
pub(crate) fn presumed_at(scene: &Scene, endpoint: &Endpoint) -> Option<(Entity, ServerClue)> {
    let Endpoint::Tcp(address, None) = scene.localize(endpoint)? else {
        return None;
    };
    let has_port = |socket: &&Socket| socket.local.is_some_and(|own| own.port() == address.port());
    let sockets = Vec::from_iter(scene.listeners().filter(has_port));
    if sockets.is_empty() {
        return presumed_server(&scene.sample, address.port());
    }
    // A server in a crash loop may have the port for a moment, and end before the socket's owner is found.
    let has_owner = |socket: &&Socket| socket.owner.is_some_and(|owner| scene.sample.process(owner).is_some());
    if sockets.iter().any(has_owner) || !qd_root::is_root() {
        return None;
    }
    let is_looping = |entity: &Entity| {
        let mut units = scene.sample.units.iter();
        units.any(|unit| unit.name == entity.name && unit.restarts > Some(1))
    };
    let configured = configured_server(&scene.sample, &Endpoint::Tcp(address, None));
    let configured = configured.map(|unit| (unit, ServerClue::Mentioned));
    (configured.or_else(|| presumed_server(&scene.sample, address.port())))
        .filter(|(unit, clue)| *clue != ServerClue::JustFailed && is_looping(unit))
}

pub(crate) fn settings(scene: &Scene, service: &Service) -> Settings {
    let found = service.read_settings(&scene.sample);
    let logs = configured_logs(&service.entity, &found.launches, &scene.sample);
    let logs = logs.into_iter().map(|log| LogFile {
        path: format!("{}{}", log.root, log.path),
        label: log.path,
        origin: log.origin,
        writers: Vec::from_iter(service.main().cloned()),
        ..LogFile::default()
    });
    let launches = found.launches.iter();
    Settings {
        unit_files: launches.clone().flat_map(|launch| launch.unit_files.clone()).collect(),
        environment_files: launches.flat_map(|launch| launch.environment_files.clone()).collect(),
        listeners: found.listeners,
        upstreams: found.upstreams,
        logs: logs.collect(),
        files: found.files,
        data_directories: found.data_directories,
        launches: found.launches,
        url: None,
    }
}
