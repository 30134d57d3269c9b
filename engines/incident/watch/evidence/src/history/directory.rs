//! Knows which service writes a log, and which one is behind a proxy's upstream.

use std::{
    collections::{BTreeMap, HashMap},
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
    time::Duration,
};

use qd_compare::{Addresses, Attribution, is_local_host, is_proxy};
use qd_diagnosis::{Endpoint, EntityKind};
use qd_history::{Second, second_of};
use qd_host_model::{Container, Sample, container_id};
use qd_logs_entry::ScannedEntry;
use qd_service_logs::{JournalWriter, LogFile, ServiceWriters};
use qd_services::{
    ContainerNames, Service, ServiceFinder,
    settings::{ConfigFile, Settings},
};

/// The time between two surveys, unless a deploy or a new listener brings one forward.
const SURVEY_INTERVAL: Duration = Duration::from_secs(10);
/// A service that has stopped is known for this long, so that the proxy's errors for it are its own.
const RETENTION_SECONDS: i64 = 60 * 60;
/// Beyond this number, services that have stopped are forgotten.
const MAX_SERVICES: usize = 1024;
const MAX_UPSTREAMS: usize = 256;
/// Each tag of syslog costs a pass over all services, and any user can choose new ones.
const MAX_TAGS: usize = 32;

/// All instances with one name.
#[derive(Default)]
pub(super) struct KnownService {
    /// As they were last seen.
    pub(super) instances: Vec<Service>,
    /// The first second in which all of its entries were recognised.
    pub(super) since: Second,
    pub(super) is_proxy: bool,
    seen: Second,
    addresses: Addresses,
    /// A proxy's configuration. It is read when needed, and again after its processes have changed, as they do in a reload.
    configuration: Option<Arc<[ConfigFile]>>,
}

impl KnownService {
    pub(super) fn name(&self) -> &str {
        self.instances.first().map_or("", Service::name)
    }

    fn update(&mut self, instances: Vec<Service>, now: Second) {
        let pids = |all: &[Service]| {
            let processes = all.iter().flat_map(|service| &service.processes);
            Vec::from_iter(processes.map(|process| process.id))
        };
        if pids(&instances) != pids(&self.instances) {
            self.configuration = None;
        }
        if instances.iter().any(is_reachable) {
            self.addresses = Addresses::default();
            (instances.iter()).for_each(|service| self.addresses.add(service, &Settings::default()));
        }
        self.is_proxy = instances.iter().any(is_proxy);
        (self.instances, self.seen) = (instances, now);
    }
}

fn is_reachable(service: &Service) -> bool {
    !service.listeners.is_empty() || (service.container.as_ref()).is_some_and(|container| container.is_running())
}

/// Returns a value that changes when a server starts or stops to listen.
fn listeners_hash(sample: &Sample) -> u64 {
    let hashes = sample.listeners().map(|socket| {
        let mut hasher = DefaultHasher::new();
        (socket.inode, socket.owner).hash(&mut hasher);
        hasher.finish()
    });
    hashes.fold(0, u64::wrapping_add)
}

#[derive(Default)]
pub(super) struct ServiceDirectory {
    /// The sample and the services of the last survey.
    sample: Arc<Sample>,
    services: Arc<[Service]>,
    /// The sample of the last regular survey.
    regular: Option<Arc<Sample>>,
    listeners_hash: u64,
    container_names: ContainerNames,
    known: BTreeMap<String, KnownService>,
    names_by_pid: HashMap<u32, String>,
    /// By the name of a unit, or the ID of a container.
    names_by_id: HashMap<String, String>,
    /// The services that may log under a tag of syslog.
    names_by_tag: HashMap<String, Vec<String>>,
    names_by_upstreams: HashMap<Arc<[Endpoint]>, Option<Arc<str>>>,
}

impl ServiceDirectory {
    /// Surveys the services if that is due. After a regular survey, it returns the sample of the one before.
    pub(super) fn update(
        &mut self,
        sample: &Arc<Sample>,
        containers: &[Arc<Container>],
        has_new_deploy: bool,
    ) -> Option<Arc<Sample>> {
        let is_due = (self.regular.as_ref()).is_none_or(|last| sample.uptime >= last.uptime + SURVEY_INTERVAL);
        let hash = listeners_hash(sample);
        if std::mem::replace(&mut self.listeners_hash, hash) != hash || has_new_deploy || is_due {
            self.survey(sample, containers);
        }
        is_due.then(|| self.regular.replace(Arc::clone(sample)))?
    }

    fn survey(&mut self, sample: &Arc<Sample>, containers: &[Arc<Container>]) {
        let now = second_of(sample.time);
        self.container_names.update(sample);
        let finder = ServiceFinder::new(sample).with_containers(containers);
        let services = finder.with_container_names(|id| self.container_names.get(id)).all();
        (self.sample, self.services) = (Arc::clone(sample), services.into_iter().collect());
        self.names_by_pid.clear();
        self.names_by_id.clear();
        self.names_by_tag.clear();
        self.names_by_upstreams.clear();
        let mut by_name = BTreeMap::<&str, Vec<Service>>::new();
        for service in self.services.iter().filter(|service| !service.processes.is_empty()) {
            let (name, entity) = (service.name(), &service.entity);
            let pids = service.processes.iter().map(|process| process.id.pid);
            self.names_by_pid.extend(pids.map(|pid| (pid, name.to_owned())));
            let id = match entity.kind {
                EntityKind::Unit => Some(entity.name.as_str()),
                EntityKind::Container => service.main().and_then(|main| main.info.container_id()),
                _ => None,
            };
            self.names_by_id.extend(id.map(|id| (id.to_owned(), name.to_owned())));
            by_name.entry(name).or_default().push(service.clone());
        }
        for (name, instances) in by_name {
            let create = || KnownService {
                since: now + 1,
                ..KnownService::default()
            };
            let known = self.known.entry(name.to_owned()).or_insert_with(create);
            known.update(instances, now);
        }
        let retention = if self.known.len() > MAX_SERVICES {
            0
        } else {
            RETENTION_SECONDS
        };
        self.known.retain(|_, known| now - known.seen <= retention);
    }

    /// Returns the services of the last survey, with the containers that have ended.
    pub(super) fn services(&self) -> &Arc<[Service]> {
        &self.services
    }

    pub(super) fn get(&self, name: &str) -> Option<&KnownService> {
        self.known.get(name)
    }

    pub(super) fn owner_of_file(&self, file: &LogFile) -> Option<&KnownService> {
        let of_container = container_id(&file.label).and_then(|id| self.names_by_id.get(id));
        let of_writer = || (file.writers.iter()).find_map(|writer| self.names_by_pid.get(&writer.id.pid));
        self.get(of_container.or_else(of_writer)?)
    }

    pub(super) fn owner_of_record(&self, writer: &JournalWriter) -> Option<&KnownService> {
        if writer.is_manager {
            return None;
        }
        if let Some(id) = &writer.container_id {
            return self.get(self.names_by_id.get(id)?);
        }
        let of_process = writer.pid.and_then(|pid| self.names_by_pid.get(&pid));
        // A process that is newer than the survey, or has crashed, is known by its unit.
        let of_unit = || {
            let unit = writer.service()?;
            let name = self.names_by_id.get(unit).map(String::as_str);
            name.or(unit.strip_suffix(".service"))
        };
        self.get(of_process.map(String::as_str).or_else(of_unit)?)
    }

    /// Returns the service that has written a line of syslog. If several have its tag, the pid decides.
    pub(super) fn owner_of_line(&mut self, entry: &ScannedEntry<'_>) -> Option<&KnownService> {
        let is_remote = (entry.field("host")).is_some_and(|host| !is_local_host(&host, &self.sample.machine.hostname));
        let tag = entry.field("program").filter(|_| !is_remote)?;
        if !self.names_by_tag.contains_key(&tag) && self.names_by_tag.len() < MAX_TAGS {
            let has_tag = |service: &Service| ServiceWriters::new(service, &self.sample).has_tag(&tag);
            let tagged = self.known.values().filter(|known| known.instances.iter().any(has_tag));
            let names = tagged.map(|known| known.name().to_owned()).collect();
            self.names_by_tag.insert(tag.clone(), names);
        }
        match &self.names_by_tag.get(&tag)?[..] {
            [name] => self.get(name),
            names => {
                let name = self.names_by_pid.get(&entry.field("pid")?.parse::<u32>().ok()?)?;
                self.get(name).filter(|_| names.contains(name))
            }
        }
    }

    /// Returns the service that has certainly handled a request with these upstreams. Of several, it is the one seen last.
    pub(super) fn behind(&mut self, upstreams: &Arc<[Endpoint]>) -> Option<Arc<str>> {
        if let Some(name) = self.names_by_upstreams.get(upstreams) {
            return name.clone();
        }
        let has_handled = |known: &&KnownService| known.addresses.attribute(upstreams) == Attribution::Own;
        // A container's published port is also that of the daemon that forwards it.
        let rank = |known: &&KnownService| (known.seen, known.instances.iter().any(|own| own.container.is_some()));
        let found = self.known.values().filter(has_handled).max_by_key(rank);
        let name = found.map(|known| Arc::from(known.name()));
        if self.names_by_upstreams.len() < MAX_UPSTREAMS {
            self.names_by_upstreams.insert(Arc::clone(upstreams), name.clone());
        }
        name
    }

    /// Returns a proxy's configuration, which it may have to read. It is the same `Arc` until it is read again.
    pub(super) fn configuration(&mut self, proxy: &str) -> Option<Arc<[ConfigFile]>> {
        let known = self.known.get_mut(proxy)?;
        let instance = known.instances.first()?;
        let read = || Arc::from(instance.read_settings(&self.sample).files);
        Some(Arc::clone(known.configuration.get_or_insert_with(read)))
    }
}
