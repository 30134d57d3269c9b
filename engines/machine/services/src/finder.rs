//! Groups the processes and sockets of a sample into services.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, HashMap, HashSet},
    fmt,
    ops::Deref,
    sync::Arc,
};

use qd_diagnosis::{Endpoint, Entity, EntityKind, Fact, Report, Window};
use qd_host_model::{Container, Process, ProcessId, Protocol, Sample, Socket, SocketState};

use crate::{Figure, Server, Service, WorkSource, bound_endpoint, facts, main_process, servers, service_entity};

type ContainerNameFn<'a> = Box<dyn Fn(&str) -> Option<String> + 'a>;

/// The sources from which services are found. Each further source fills more of a [`Service`].
pub struct ServiceFinder<'a> {
    pub(crate) sample: &'a Sample,
    window: Option<&'a Window>,
    pub(crate) report: Option<&'a Report>,
    pub(crate) has_connections: bool,
    pub(crate) containers: &'a [Arc<Container>],
    container_name: Option<ContainerNameFn<'a>>,
    /// The names that the facts give to containers, by full ID.
    stated_names: OnceCell<HashMap<&'a str, &'a str>>,
    servers: OnceCell<Vec<Server>>,
}

impl fmt::Debug for ServiceFinder<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceFinder").finish_non_exhaustive()
    }
}

impl<'a> ServiceFinder<'a> {
    /// Creates a finder that knows only a sample.
    #[must_use]
    pub fn new(sample: &'a Sample) -> Self {
        Self {
            sample,
            window: None,
            report: None,
            has_connections: false,
            containers: &[],
            container_name: None,
            stated_names: OnceCell::new(),
            servers: OnceCell::new(),
        }
    }

    /// Adds the function that returns the name of the container with a full ID.
    #[must_use]
    pub fn with_container_names(mut self, name_of: impl Fn(&str) -> Option<String> + 'a) -> Self {
        self.container_name = Some(Box::new(name_of));
        self
    }

    /// Adds the runtimes' containers, which gives dead containers, Compose services and published ports.
    #[must_use]
    pub fn with_containers(mut self, containers: &'a [Arc<Container>]) -> Self {
        self.containers = containers;
        self
    }

    /// Adds the sample's facts and their diagnosis, which give problems, work, peers and the names of containers.
    #[must_use]
    pub fn with_facts(mut self, window: &'a Window, report: &'a Report) -> Self {
        self.window = Some(window);
        self.report = Some(report);
        self
    }

    /// Finds peers in the sample's TCP connections too. That takes time in proportion to their number.
    #[must_use]
    pub fn with_connections(mut self) -> Self {
        self.has_connections = true;
        self
    }

    /// Returns the sample.
    #[must_use]
    pub fn sample(&self) -> &'a Sample {
        self.sample
    }

    /// Returns the containers of [`Self::with_containers`].
    #[must_use]
    pub fn containers(&self) -> &'a [Arc<Container>] {
        self.containers
    }

    /// Returns the entity of the service that a process belongs to.
    #[must_use]
    pub fn entity_of(&self, process: &Arc<Process>) -> Entity {
        service_entity(self.sample, process, &|id| {
            let known = self.container_name.as_ref().and_then(|name_of| name_of(id));
            let listed = || {
                Some(
                    self.containers
                        .iter()
                        .find(|container| container.id == id)?
                        .name
                        .clone(),
                )
            };
            known.or_else(listed).or_else(|| {
                let stated = self.stated_names.get_or_init(|| facts::container_names(self));
                stated.get(id).map(|name| (*name).to_owned())
            })
        })
    }

    /// Returns one entity's processes and listeners, without its problem, peers and requests.
    ///
    /// A unit has all the processes of its cgroup, also those that [`Self::list`] shows as services of their own.
    #[must_use]
    pub fn service(&self, entity: &Entity) -> Service {
        let is_member = |process: &&Arc<Process>| match entity.kind {
            EntityKind::Unit => process.info.unit.as_ref() == Some(&entity.name),
            EntityKind::Container => process.info.container_id().is_some() && self.entity_of(process) == *entity,
            EntityKind::Program => {
                let mut words = process.info.command.iter().flatten().chain([&process.info.name]);
                let may_belong = words.any(|word| word.contains(&entity.name))
                    || crate::entity::is_application(entity)
                        && main_process(self.sample, process).info.application.is_some()
                    || crate::entity::master(self.sample, process).is_some();
                may_belong && self.entity_of(process) == *entity
            }
            _ => false,
        };
        let mut service = Service::new(entity.clone());
        service
            .processes
            .extend(self.other_processes().filter(is_member).cloned());
        self.add_sockets(&mut service, &self.listeners_by_owner());
        service
    }

    /// Returns the services that listen, work, have a problem or have failed, and the containers and guests that run.
    ///
    /// A unit's other programs, such as the helpers of Postfix, are among its processes unless they are listed too.
    #[must_use]
    pub fn list(&self) -> Services {
        let is_listed = |service: &Service| {
            let is_dead = service.processes.is_empty();
            let is_container = service.entity.kind == EntityKind::Container;
            let is_serving = !service.servers.is_empty() || service.work.rate.is_some();
            let is_managed = is_container || service.guest_name().is_some();
            is_serving || service.is_failing() || service.is_used() && (is_dead || is_managed)
        };
        let (listed, rest): (Vec<_>, Vec<_>) = self.groups_with_facts().into_values().partition(is_listed);
        let mut services = Services(listed);
        for process in rest.into_iter().flat_map(|service| service.processes) {
            let unit = process
                .info
                .unit
                .as_ref()
                .map(|unit| Entity::new(EntityKind::Unit, unit));
            if let Some(index) = unit.and_then(|unit| services.position(&unit)) {
                services.0[index].processes.push(process);
            }
        }
        facts::add_peers(self, &mut services);
        services
    }

    /// Returns the services of [`Self::list`], every other running program, and the containers that have ended.
    #[must_use]
    pub fn all(&self) -> Services {
        let mut services = Services::from_groups(self.groups_with_facts());
        facts::add_peers(self, &mut services);
        services
    }

    fn groups_with_facts(&self) -> BTreeMap<Entity, Service> {
        let mut groups = self.groups();
        facts::add_problems(self, &mut groups);
        facts::add_requests(self, &mut groups);
        facts::add_judged_deploys(self, &mut groups);
        groups
    }

    pub(crate) fn groups(&self) -> BTreeMap<Entity, Service> {
        let mut groups = BTreeMap::<Entity, Service>::new();
        // qd is a service only while it serves something, as its proxy does.
        let is_observer = |process: &Process| {
            process.id.pid == self.sample.machine.sampler_pid
                && self.servers().iter().all(|server| server.process != Some(process.id))
        };
        // Finding a unit's entity searches all processes, which must not be repeated for each of a server's workers.
        let mut entities = HashMap::new();
        for process in self.running().filter(|process| !is_observer(process)) {
            let key = (process.info.container_id(), main_process(self.sample, process).id);
            let entity = entities.entry(key).or_insert_with(|| self.entity_of(process));
            entry(&mut groups, entity.clone()).processes.push(Arc::clone(process));
        }
        for container in self.containers {
            let service = entry(&mut groups, container.entity());
            let has_ended = !container.is_running() && service.processes.is_empty();
            service.is_unused = has_ended && !container.lifecycle.has_failed();
        }
        for unit in self.sample.units.iter() {
            if unit.active_state.as_deref() == Some("failed") && unit.name.ends_with(".service") {
                entry(&mut groups, Entity::new(EntityKind::Unit, &unit.name));
            }
        }
        let listeners = self.listeners_by_owner();
        for service in groups.values_mut() {
            self.add_sockets(service, &listeners);
        }
        for server in self.servers().iter().filter(|server| server.process.is_none()) {
            let service = entry(&mut groups, hidden_entity(server));
            service.listeners.clone_from(&server.listeners);
            service.servers.push(server.clone());
            service.work.backlog = backlog(&service.listeners);
        }
        groups
    }

    /// Returns all facts, also those that have ceased to hold.
    pub(crate) fn facts(&self) -> impl DoubleEndedIterator<Item = &'a Fact> + use<'a> {
        self.window
            .into_iter()
            .flat_map(|window| &window.facts)
            .map(|fact| &**fact)
    }

    /// Returns the running user processes other than the one that took the sample.
    pub fn other_processes(&self) -> impl Iterator<Item = &'a Arc<Process>> + use<'a> {
        let sampler = self.sample.machine.sampler_pid;
        self.running().filter(move |process| process.id.pid != sampler)
    }

    fn servers(&self) -> &[Server] {
        self.servers.get_or_init(|| servers(self.sample))
    }

    fn running(&self) -> impl Iterator<Item = &'a Arc<Process>> + use<'a> {
        let processes = self.sample.processes.iter();
        processes.filter(|process| !process.info.is_kernel_thread && process.state != 'Z')
    }

    /// Returns the listening and bound sockets of each process, with their positions in the sample.
    fn listeners_by_owner(&self) -> HashMap<ProcessId, Vec<(usize, &'a Socket)>> {
        let mut listeners = HashMap::<_, Vec<_>>::new();
        for (position, socket) in self.sample.sockets.iter().enumerate() {
            if let Some(owner) = socket.owner.filter(|_| is_bound(socket)) {
                listeners.entry(owner).or_default().push((position, socket));
            }
        }
        listeners
    }

    /// Adds the sockets and the container of a service's processes, and puts the main process first.
    fn add_sockets(&self, service: &mut Service, listeners: &HashMap<ProcessId, Vec<(usize, &Socket)>>) {
        let ids = HashSet::<ProcessId>::from_iter(service.processes.iter().map(|process| process.id));
        let mut own = Vec::from_iter(ids.iter().filter_map(|id| listeners.get(id)).flatten().copied());
        own.sort_by_key(|(position, _)| *position);
        service
            .listeners
            .extend(own.into_iter().map(|(_, socket)| socket.clone()));
        let is_own = |server: &&Server| server.process.is_some_and(|id| ids.contains(&id));
        service.servers.extend(self.servers().iter().filter(is_own).cloned());
        let claimed = service.servers.iter().flat_map(|server| &server.listeners);
        service
            .listeners
            .extend(claimed.filter(|socket| socket.owner.is_none()).cloned());
        service.processes.sort_by_key(|process| {
            (
                !listeners.contains_key(&process.id),
                process.id.start_ticks,
                process.id.pid,
            )
        });
        service.work.backlog = backlog(&service.listeners);
        if service.entity.kind == EntityKind::Container {
            let named = self
                .containers
                .iter()
                .filter(|container| container.name == service.entity.name);
            service.container = named.max_by_key(|container| container.is_running()).cloned();
        }
    }
}

/// Returns whether a socket listens, or is a bound UDP socket without a peer.
pub(crate) fn is_bound(socket: &Socket) -> bool {
    socket.state == SocketState::Listen || socket.protocol == Protocol::Udp && socket.peer.is_none()
}

pub(crate) fn entry(groups: &mut BTreeMap<Entity, Service>, entity: Entity) -> &mut Service {
    groups
        .entry(entity)
        .or_insert_with_key(|entity| Service::new(entity.clone()))
}

/// Returns the entity of a port whose owner is hidden.
fn hidden_entity(server: &Server) -> Entity {
    let port = server.ports().first().copied().unwrap_or_default();
    let mut entity = Entity::new(EntityKind::Resource, format!("port {port}"));
    let namespace = server.listeners.first().and_then(|socket| socket.namespace);
    entity.instance = namespace.map(|inode| inode.to_string()).unwrap_or_default();
    entity
}

/// Returns the number of TCP connections that wait to be accepted.
fn backlog(listeners: &[Socket]) -> Option<Figure<u64>> {
    let tcp = listeners.iter().filter(|socket| socket.protocol == Protocol::Tcp);
    let waiting = tcp
        .map(|socket| u64::from(socket.receive_queue))
        .reduce(u64::saturating_add)?;
    Some(Figure::new(waiting, WorkSource::Sockets))
}

/// The services of one machine, in the order of their entities.
#[derive(Debug, Clone, Default)]
pub struct Services(pub(crate) Vec<Service>);

impl Deref for Services {
    type Target = [Service];

    fn deref(&self) -> &[Service] {
        &self.0
    }
}

impl IntoIterator for Services {
    type Item = Service;
    type IntoIter = std::vec::IntoIter<Service>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl Services {
    pub(crate) fn from_groups(groups: BTreeMap<Entity, Service>) -> Self {
        Self(groups.into_values().collect())
    }

    pub(crate) fn position(&self, entity: &Entity) -> Option<usize> {
        self.0.binary_search_by(|service| service.entity.cmp(entity)).ok()
    }

    /// Returns the service with this entity.
    #[must_use]
    pub fn by_entity(&self, entity: &Entity) -> Option<&Service> {
        self.0.get(self.position(entity)?)
    }

    /// Returns the service of a running process.
    #[must_use]
    pub fn by_pid(&self, pid: u32) -> Option<&Service> {
        self.iter().find(|service| service.has_pid(pid))
    }

    /// Returns the container that publishes a local endpoint, or else the service that listens on it.
    ///
    /// A listener on all addresses matches any IP address, so the caller must know that the endpoint is local.
    #[must_use]
    pub fn by_endpoint(&self, endpoint: &Endpoint) -> Option<&Service> {
        let publishes = |service: &&Service| {
            let running = service.container.iter().filter(|container| container.is_running());
            let mut published = running.flat_map(|container| &container.published_ports);
            published.any(|(address, _)| Endpoint::Tcp(*address, None).accepts(endpoint))
        };
        let sockets = self
            .iter()
            .flat_map(|service| service.listeners.iter().map(move |socket| (service, socket)));
        // As in the kernel, the most specific listener wins.
        let listener = sockets
            .filter(|(_, socket)| bound_endpoint(socket).accepts(endpoint))
            .min_by_key(|(_, socket)| (socket.protocol == Protocol::Udp, bound_endpoint(socket) != *endpoint));
        self.iter().find(publishes).or(listener.map(|(service, _)| service))
    }
}
