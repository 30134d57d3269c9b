//! Reads the parts of the map that are in files: configured upstreams, directories, and services that do not run.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    net::SocketAddr,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use qd_core::Timestamp;
use qd_diagnosis::{Endpoint, Entity, EntityKind};
use qd_host_model::{Sample, Socket, details::SampleDetails};
use qd_inspect::{ProcessDir, files::modified};
use qd_services::{
    ContainerNames, Service, ServiceFinder, Services, bound_endpoint, select,
    settings::{Settings, peer_addresses},
};
use rustix::fs::Access;

/// How long the settings of a service that is not on the map are reused. They only tell whether it joins the map.
const BYSTANDER_RETENTION: Duration = Duration::from_secs(120);

/// The services to read.
#[derive(Debug, Default)]
pub(super) struct SurveyRequest {
    /// Those on the map.
    pub(super) members: Vec<Service>,
    /// The other servers and containers, which may call a member.
    pub(super) bystanders: Vec<Service>,
    /// The user's name, if nothing in the sample has it.
    pub(super) missing_name: Option<String>,
}

/// The result of reading one service's settings.
#[derive(Debug, Clone)]
pub(super) struct Setup {
    pub(super) listeners: Vec<Endpoint>,
    pub(super) upstreams: Vec<Endpoint>,
    /// The further addresses in its files, such as a `host` with a `port`. They count only if a service is there.
    pub(super) peers: Vec<Endpoint>,
    /// The servers to which a container was connected.
    pub(super) servers: Vec<SocketAddr>,
    /// Its configuration, with the paths of this machine.
    pub(super) files: Vec<String>,
    /// When one of `files` was last modified.
    pub(super) edited_at: Option<Timestamp>,
    /// A directory of the service that this user may enter.
    pub(super) directory: Option<String>,
    /// For a port whose owner is hidden, the service that should own it.
    owner: Option<Entity>,
    read_at: Instant,
}

/// The latest readings.
#[derive(Debug, Default)]
pub(super) struct Survey {
    pub(super) setups: BTreeMap<Entity, Setup>,
    /// The names of the running containers, by full ID.
    pub(super) container_names: HashMap<String, String>,
    /// Whether the installed services were searched for the missing name.
    pub(super) has_searched: bool,
    /// The unit or supervised program that the missing name stands for.
    pub(super) declared: Option<Entity>,
    name_cache: Arc<Mutex<ContainerNames>>,
}

impl Survey {
    /// Returns whether everything that the map itself needs has been read.
    pub(super) fn covers(&self, request: &SurveyRequest) -> bool {
        let is_read = |service: &Service| self.setups.contains_key(&service.entity);
        request.members.iter().all(is_read) && (self.has_searched || request.missing_name.is_none())
    }

    /// Returns the running service behind a port whose owner is hidden: the only one that is set up to listen there.
    pub(super) fn owner_of<'a>(&self, port: &Service, services: &'a Services) -> Option<&'a Service> {
        let listener = hidden_listener(port)?;
        let endpoint = bound_endpoint(listener);
        let may_own = |service: &&Service| {
            let mut users = service.processes.iter().map(|process| process.info.uid);
            users.any(|user| listener.uid.is_none() || user == listener.uid)
        };
        let is_configured = |setup: &Setup| {
            setup
                .listeners
                .iter()
                .any(|own| own.accepts(&endpoint) || endpoint.accepts(own))
        };
        let configured = self
            .setups
            .iter()
            .filter(|(_, setup)| is_configured(setup))
            .map(|(entity, _)| entity);
        let declared = self.setups.get(&port.entity).and_then(|setup| setup.owner.as_ref());
        let container = super::containers::server_on_host(&endpoint, services);
        let entities = BTreeSet::from_iter(configured.chain(declared).chain(container));
        let mut owners = entities
            .into_iter()
            .filter_map(|entity| services.by_entity(entity))
            .filter(may_own);
        owners.next().filter(|_| owners.next().is_none())
    }

    /// Returns new readings. It can block.
    pub(super) fn renew(&self, request: &SurveyRequest, sample: &Sample) -> Self {
        let read = |service: &Service| (service.entity.clone(), Setup::read(service, sample));
        let reuse = |service: &Service| {
            let known = self.setups.get(&service.entity);
            let recent = known.filter(|setup| setup.read_at.elapsed() < BYSTANDER_RETENTION);
            recent.map_or_else(|| read(service), |setup| (service.entity.clone(), setup.clone()))
        };
        let members = request.members.iter().map(&read);
        let declared = request.missing_name.as_ref().and_then(|name| {
            let all = ServiceFinder::new(sample).read_all(&SampleDetails::default());
            Some(select(name, all.iter()).ok()?.first()?.entity.clone())
        });
        Self {
            setups: members.chain(request.bystanders.iter().map(reuse)).collect(),
            container_names: self.read_container_names(sample),
            has_searched: request.missing_name.is_some(),
            declared,
            name_cache: Arc::clone(&self.name_cache),
        }
    }

    fn read_container_names(&self, sample: &Sample) -> HashMap<String, String> {
        let mut cache = self.name_cache.lock();
        if qd_pane::choice::test_root().is_none() {
            cache.update(sample);
        }
        let ids = sample
            .processes
            .iter()
            .filter_map(|process| process.info.container_id());
        ids.filter_map(|id| Some((id.to_owned(), cache.get(id)?))).collect()
    }
}

impl Setup {
    fn read(service: &Service, sample: &Sample) -> Self {
        let settings = match service.entity.kind {
            // Nothing is known about a port whose owner is hidden.
            EntityKind::Resource => Settings::default(),
            _ => service.read_settings(sample),
        };
        let is_container = service.entity.kind == EntityKind::Container;
        let files = if is_container {
            let mut paths = qd_repair::config_files::configuration_paths(service, sample);
            paths.retain(|path| Path::new(path).exists());
            paths
        } else {
            settings.files.iter().map(|file| file.path.clone()).collect()
        };
        let edits = files
            .iter()
            .filter_map(|path| Some(modified(&std::fs::metadata(path).ok()?)));
        // A packaged server's files have the addresses of much that it never calls, and a container has its own loopback.
        let is_application = !is_container && !service.program().is_some_and(qd_catalog::Program::is_service);
        let texts = settings.files.iter().filter(|_| is_application);
        Self {
            edited_at: edits.max(),
            peers: texts
                .flat_map(|file| peer_addresses(&file.text, service.name()))
                .collect(),
            servers: Vec::from_iter(super::containers::read_servers(service)),
            owner: hidden_listener(service)
                .and_then(|listener| ServiceFinder::new(sample).read_server_at(&bound_endpoint(listener), |_| None)),
            directory: directory(service, &settings),
            files,
            listeners: settings.listeners,
            upstreams: settings.upstreams,
            read_at: Instant::now(),
        }
    }
}

/// Returns the first listener of a port whose owner is hidden.
fn hidden_listener(service: &Service) -> Option<&Socket> {
    service
        .listeners
        .first()
        .filter(|_| service.entity.kind == EntityKind::Resource && service.processes.is_empty())
}

/// Returns its working directory, or else that of its configuration or data. For a container, it is that of its Compose project.
fn directory(service: &Service, settings: &Settings) -> Option<String> {
    if service.entity.kind == EntityKind::Container {
        let project = service.container.as_ref()?.project_directory.clone();
        return project.filter(|path| rustix::fs::access(path.as_str(), Access::EXEC_OK).is_ok());
    }
    let working = service.main().and_then(|main| ProcessDir::new(main.id.pid).cwd());
    let is_unit_file = |path: &&String| settings.launches.iter().any(|launch| launch.unit_files.contains(path));
    let files = settings
        .files
        .iter()
        .map(|file| &file.path)
        .filter(|path| !is_unit_file(path));
    let parents = files.filter_map(|path| Some(Path::new(path).parent()?.to_str()?.to_owned()));
    let mut candidates = working
        .into_iter()
        .chain(parents)
        .chain(settings.data_directories.iter().cloned());
    // A daemon usually works in the root directory, which says nothing about it.
    candidates.find(|path| path != "/" && rustix::fs::access(path.as_str(), Access::EXEC_OK).is_ok())
}
