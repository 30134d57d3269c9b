//! Finds the one service that a name means.

use std::sync::Arc;

use qd_catalog::{Catalog, Program};
use qd_diagnosis::{Entity, EntityKind};
use qd_host_model::{Container, Process, Protocol, Sample, Socket, SocketState, details::SampleDetails};
use qd_services::{NameMatch, SelectError, Service, ServiceFinder, Services, main_process, select};
use qd_watch::feed::FeedUpdate;
use qd_watch_evidence::{ContainerList, parse_container, read_containers};

use crate::{
    command::{CommandLine, own_uid},
    error::RepairError,
    manager::{Manager, Supervised, UnitName, accepting_socket, publisher, socket_activated, supervisor_kind},
    plan::Plan,
};

/// The machine as this command sees it.
#[derive(Clone)]
pub struct Machine {
    /// Its processes, sockets and units.
    pub sample: Arc<Sample>,
    pub(crate) containers: Vec<Arc<Container>>,
    /// The container runtimes that need sudo.
    pub(crate) denied_clients: Vec<&'static str>,
    /// The state of the session's host engine, with its findings.
    pub(crate) session: Option<FeedUpdate>,
    /// Whether only some processes count, as in the demo. The machine's units and containers are then out of reach.
    pub(crate) is_scoped: bool,
    /// The path by which commands run this qd.
    pub(crate) executable: String,
}

impl Machine {
    /// Adds the containers to a sample that has all units. `executable` is the path of this qd.
    #[must_use]
    pub fn read(sample: Arc<Sample>, session: Option<FeedUpdate>, executable: String) -> Self {
        let is_scoped = std::env::var_os("QD_HOST_SCOPE").is_some();
        let list = if is_scoped {
            ContainerList::default()
        } else {
            read_containers(&sample)
        };
        Self {
            sample,
            containers: list.containers,
            denied_clients: list.denied_clients,
            session,
            is_scoped,
            executable,
        }
    }

    /// Returns its services, also those that have failed.
    pub fn services(&self) -> Services {
        let name_of = |id: &str| Some(self.containers.iter().find(|known| known.id == id)?.name.clone());
        let finder = ServiceFinder::new(&self.sample)
            .with_containers(&self.containers)
            .with_container_names(name_of);
        if self.is_scoped {
            finder.all()
        } else {
            finder.read_all(&SampleDetails::default())
        }
    }

    /// Adds the containers of the runtimes that refuse this user.
    fn read_containers_with_sudo(&mut self, announce: impl Fn(&str, &CommandLine)) {
        for client in self.denied_clients.iter().copied() {
            let list = CommandLine::with_rights(true, client, &["ps", "--all", "--quiet"]);
            announce(client, &list);
            let ids = list.query().unwrap_or_default();
            let inspect = CommandLine::with_rights(true, client, &["container", "inspect"]);
            let ids = Vec::from_iter(ids.lines());
            let json = (!ids.is_empty()).then(|| inspect.with(&ids).query()).flatten();
            let all: Vec<serde_json::Value> = serde_json::from_str(&json.unwrap_or_default()).unwrap_or_default();
            let parsed = all.iter().filter_map(|inspected| parse_container(inspected, client));
            self.containers.extend(parsed.map(Arc::new));
        }
    }

    /// Returns the program that one of this user's units runs. The model knows it under its own name.
    fn user_unit_service(&self, name: &str) -> Option<Service> {
        let (scope, end) = (format!("/user@{}.service/", own_uid()), format!("/{name}"));
        let is_in_unit = |service: &Service| {
            let cgroup = service.main().and_then(|main| main.info.cgroup.as_deref());
            cgroup.is_some_and(|path| path.contains(&scope) && path.ends_with(&end))
        };
        let members = self.services().into_iter().filter(is_in_unit);
        members.min_by_key(|service| service.main().map(|main| main.id.start_ticks))
    }

    /// Returns the sockets that listen on a port in qd's own network namespace.
    pub(crate) fn listeners(&self, port: u16) -> impl Iterator<Item = &Socket> {
        self.sample.sockets.iter().filter(move |socket| {
            let is_bound = socket.state == SocketState::Listen || socket.protocol == Protocol::Udp;
            let has_port = socket.local.is_some_and(|local| local.port() == port);
            is_bound && has_port && socket.peer.is_none() && socket.namespace.is_none()
        })
    }

    /// Returns a name that selects the owner of a port.
    fn port_owner(&self, port: u16) -> String {
        if let Some(container) = publisher(port, self) {
            return format!("container:{}", container.name);
        }
        let name = format!("port {port}");
        self.owner_in_session(&name).unwrap_or(name)
    }

    /// Returns the name of a port's owner, which the session's root view may know although this user does not.
    fn owner_in_session(&self, port: &str) -> Option<String> {
        let session = self.session.as_ref()?;
        let services = session.facts.service_finder(&session.update.state.sample).list();
        let found = select(port, services.iter()).ok()?;
        let [service] = found[..] else { return None };
        let main = self.sample.process(service.main()?.id)?;
        Some(format!("pid:{}", main.id.pid))
    }

    /// Returns the unit for which systemd holds a port, unless another program listens there.
    fn socket_activated(&self, port: u16) -> Option<Manager> {
        let mut owners = self
            .listeners(port)
            .filter_map(|socket| self.sample.process(socket.owner?));
        let may_be_held = !self.is_scoped && owners.all(|owner| owner.info.name == "systemd");
        may_be_held.then(|| socket_activated(port))?.map(Manager::from)
    }

    /// Asks the supervisors and systemd for a name, unless a unit or container that is in use has it.
    fn listed_by_manager(&self, name: &str, services: &Services) -> Result<Option<Manager>, RepairError> {
        let is_qualified = ["pid:", "port ", "container:", "guest:"]
            .iter()
            .any(|prefix| name.starts_with(prefix));
        let has_name = |service: &Service| match service.entity.kind {
            EntityKind::Unit => [service.entity.short_name(), service.entity.name.as_str()].contains(&name),
            EntityKind::Container => service.name_match(name) == Some(NameMatch::Exact),
            _ => false,
        };
        if is_qualified || services.iter().any(|service| service.is_used() && has_name(service)) {
            return Ok(None);
        }
        let mut programs = Supervised::from_name(name, &self.sample);
        if programs.len() > 1 {
            let names = programs.iter().map(Supervised::exact_name).collect();
            return Err(RepairError::Selection(SelectError::Ambiguous(name.to_owned(), names)));
        }
        // The name also fits the instances that serve its connections.
        let socket = Entity::new(EntityKind::Unit, format!("{name}.socket"));
        let accepting = || services.by_entity(&socket).and_then(|_| accepting_socket(name));
        let supervised = programs.pop().map(|program| Manager::Supervised(Box::new(program)));
        Ok(supervised.or_else(|| accepting().map(Manager::from)))
    }

    /// Returns the one service with a name. A container and the unit or program that runs it may share that.
    fn select(&self, name: &str, services: &Services) -> Result<Service, SelectError> {
        let found = select_one(name, services);
        if matches!(found, Err(SelectError::Ambiguous(..)))
            && let Ok(container) = select_one(&format!("container:{name}"), services)
            && let manager @ (Manager::Unit { .. } | Manager::Supervised(_)) = Manager::find(&container, &[], self)
            && manager.own_name() == Some(name)
        {
            return Ok(container);
        }
        found
    }
}

/// Returns whether a process runs other services, all of which its restart would stop.
fn is_supervisor(process: &Process) -> bool {
    supervisor_kind(process).is_some() || process.info.name == "systemd"
}

fn named_pid(name: &str) -> Option<u32> {
    name.strip_prefix("pid:")?.parse().ok()
}

/// Returns the one service with a name.
fn select_one(name: &str, services: &Services) -> Result<Service, SelectError> {
    if let Some(guest) = name.strip_prefix("guest:") {
        // `qd vm` refuses a name that several guests have, and knows those that are shut off.
        return Ok(Service::new(Entity::guest(guest)));
    }
    let mut found = select(name, services.iter())?;
    // The name of `postgresql.service` also selects the instances of its template.
    let has_this_name = |service: &&Service| service.entity.name == name.trim_start_matches("container:");
    if found.iter().any(has_this_name) {
        found.retain(has_this_name);
    }
    // A server that was started by hand ranks below the unit of its package, but its rows have the same name.
    let is_namesake = |service: &&Service| {
        let is_server = !service.servers.is_empty() || service.program().is_some_and(Program::is_service);
        let is_running_program = service.entity.kind == EntityKind::Program && service.main().is_some();
        is_server && is_running_program && service.name() == name
    };
    let is_managed = |service: &&Service| service.entity.kind != EntityKind::Program;
    if found.iter().all(is_managed) && !name.contains(':') && !name.ends_with(".service") {
        found.extend(services.iter().filter(is_namesake));
    }
    match found[..] {
        [service] if service.name_match(name) != Some(NameMatch::Prefix) => Ok(service.clone()),
        // `redis` must not restart `redis-sentinel`.
        _ => Err(SelectError::Ambiguous(
            name.to_owned(),
            found.iter().map(|service| exact_name(service)).collect(),
        )),
    }
}

/// Returns a name that selects only this service.
pub fn exact_name(service: &Service) -> String {
    match (service.entity.kind, service.main()) {
        (EntityKind::Container, _) => format!("container:{}", service.entity.name),
        (EntityKind::Program, Some(main)) => format!("pid:{}", main.id.pid),
        _ => match service.entity.guest_name() {
            Some(guest) => format!("guest:{guest}"),
            None => service.entity.name.clone(),
        },
    }
}

/// Refuses a pid that now belongs to another process than the one that a pane showed.
fn check_start(name: &str, started: Option<u64>, sample: &Sample) -> Result<(), RepairError> {
    let Some(pid) = named_pid(name) else {
        return Ok(());
    };
    match sample.process_by_pid(pid) {
        None => Err(RepairError::ProcessExited(pid)),
        Some(process) if started.is_some_and(|ticks| ticks != process.id.start_ticks) => {
            Err(RepairError::PidReused(pid))
        }
        Some(_) => Ok(()),
    }
}

/// A service with whatever starts and stops it.
pub struct ManagedService {
    /// The program that the user has named.
    pub service: Service,
    /// The program that starts and stops it.
    pub manager: Manager,
    /// The machine on which it was found.
    pub machine: Machine,
}

impl ManagedService {
    /// Finds the service that a user has named. `started` is the start of the process in `pid:N`, in clock ticks.
    ///
    /// `announce` is called before a command asks for a password, with the container runtime that only root may use.
    pub fn resolve(
        mut machine: Machine,
        name: &str,
        started: Option<u64>,
        announce: impl Fn(&str, &CommandLine),
    ) -> Result<Self, RepairError> {
        check_start(name, started, &machine.sample)?;
        let digits = name.trim_start_matches("port ").trim_start_matches(':');
        let port = digits.parse::<u16>().ok();
        let name = match port {
            Some(port) => machine.port_owner(port),
            None => name.to_owned(),
        };
        if let Some(unit) = port.and_then(|port| machine.socket_activated(port)) {
            return Ok(Self::from_manager(unit, machine));
        }
        let services = machine.services();
        if let Some(manager) = machine.listed_by_manager(&name, &services)? {
            return Ok(Self::from_manager(manager, machine));
        }
        let mut found = machine.select(&name, &services);
        let may_be_hidden_container = match &found {
            Ok(service) => service.entity.kind == EntityKind::Container && service.container.is_none(),
            Err(error) => matches!(error, SelectError::NotFound(_)),
        };
        if may_be_hidden_container && !machine.denied_clients.is_empty() {
            machine.read_containers_with_sudo(announce);
            found = machine.select(&name, &machine.services());
        }
        match (found, port) {
            (Ok(service), Some(port)) => Ok(Self::from_port(service, port, machine)),
            (Ok(service), None) => {
                let named = named_pid(&name).and_then(|pid| machine.sample.process_by_pid(pid));
                let manager = Manager::find(&service, named.as_slice(), &machine);
                Ok(Self::with_manager(service, manager, machine))
            }
            (Err(error @ SelectError::NotFound(_)), _) => {
                let manager = Manager::from_name(&name, &machine).ok_or(RepairError::NotFound(error))?;
                Ok(Self::from_manager(manager, machine))
            }
            (Err(error), _) => Err(RepairError::Selection(error)),
        }
    }

    /// Finds the manager of a service.
    #[must_use]
    pub fn new(service: Service, machine: Machine) -> Self {
        let manager = Manager::find(&service, &[], &machine);
        Self::with_manager(service, manager, machine)
    }

    /// Finds the manager of the processes that listen on one of a service's ports.
    fn from_port(service: Service, port: u16, machine: Machine) -> Self {
        let owners = machine
            .listeners(port)
            .filter_map(|socket| machine.sample.process(socket.owner?));
        let mut named = Vec::from_iter(owners.filter(|owner| service.has_pid(owner.id.pid)));
        // Only the root view may know the owner.
        named.extend(service.main().filter(|_| named.is_empty()));
        let is_on_host = service.entity.kind != EntityKind::Container;
        let supervisor = named.iter().find(|owner| is_on_host && is_supervisor(owner));
        let manager = match supervisor {
            Some(process) => Manager::from_supervised(Supervised::from_shared_port(port, process, &machine.sample)),
            None => Manager::find(&service, &named, &machine),
        };
        Self::with_manager(service, manager, machine)
    }

    /// Limits a service to the processes that its supervisor would restart.
    fn with_manager(service: Service, manager: Manager, machine: Machine) -> Self {
        let narrowed = match &manager {
            Manager::Supervised(program) if service.container.is_none() => {
                program.service(&machine.services(), &machine.sample)
            }
            _ => None,
        };
        Self {
            service: narrowed.unwrap_or(service),
            manager,
            machine,
        }
    }

    /// Finds the processes of a service that only its manager knows by the name that the user gave.
    fn from_manager(manager: Manager, machine: Machine) -> Self {
        let known = match &manager {
            Manager::Supervised(program) => program.service(&machine.services(), &machine.sample),
            Manager::Unit { name, is_user: true } => machine.user_unit_service(name),
            Manager::Unit { name, .. } => {
                let entity = Entity::new(EntityKind::Unit, name);
                let listed = machine.services().by_entity(&entity).cloned();
                listed.or_else(|| Some(Service::new(entity)))
            }
            _ => None,
        };
        let stopped = || Service::new(Entity::new(EntityKind::Program, manager.own_name().unwrap_or_default()));
        Self {
            service: known.unwrap_or_else(stopped),
            manager,
            machine,
        }
    }

    /// Returns the other services that a plan restarts or reloads.
    #[must_use]
    pub fn dependents(&self, plan: &Plan) -> Vec<Self> {
        let resolve = |unit: &UnitName| Self::from_manager(unit.clone().into(), self.machine.clone());
        plan.dependents.iter().map(resolve).collect()
    }

    /// Returns the name that panes show.
    pub fn name(&self) -> &str {
        self.service.name()
    }

    /// Returns a name that selects it, also after a restart.
    pub fn lasting_name(&self) -> String {
        match &self.manager {
            _ if self.service.container.is_some() => exact_name(&self.service),
            Manager::Supervised(program) => program.name.clone(),
            Manager::InitScript(name) | Manager::Unit { name, .. } => name.clone(),
            _ => exact_name(&self.service),
        }
    }

    /// Returns its master process, which is not always the one that listens.
    pub fn master(&self) -> Option<&Arc<Process>> {
        let main = self.service.main()?;
        let master = main_process(&self.machine.sample, main);
        Some(if self.service.has_pid(master.id.pid) {
            master
        } else {
            main
        })
    }

    /// Returns what the catalogue knows about it. A container that does not run is known by its image.
    pub fn program(&self) -> Option<&'static Program> {
        let by_image = || {
            let image = self.service.container.as_ref()?.image.as_deref()?;
            Catalog::current().by_name(image.rsplit('/').next()?.split([':', '@']).next()?)
        };
        self.service
            .program()
            .filter(|program| program.is_service())
            .or_else(by_image)
    }
}

#[cfg(test)]
mod tests {
    use qd_host_model::{ProcessId, Unit};

    use super::*;

    fn failed_units(names: &[&str]) -> Services {
        let unit = |name: &&str| Unit {
            name: (*name).to_owned(),
            active_state: Some("failed".to_owned()),
            ..Unit::default()
        };
        let sample = Sample {
            units: Arc::new(names.iter().map(unit).collect()),
            ..Sample::default()
        };
        ServiceFinder::new(&sample).all()
    }

    #[test]
    fn a_name_must_select_exactly_one_service() {
        let services = failed_units(&[
            "web@a.service",
            "web@b.service",
            "db.service",
            "db@1.service",
            "redis-cache.service",
        ]);
        let selected = |name| {
            select_one(name, &services)
                .map(|service| service.entity.name)
                .map_err(|error| error.to_string())
        };
        assert_eq!(selected("web@a").as_deref(), Ok("web@a.service"));
        assert_eq!(selected("db.service").as_deref(), Ok("db.service"));
        assert_eq!(
            selected("web").unwrap_err(),
            "`web` is ambiguous: use web@a.service or web@b.service"
        );
        assert_eq!(
            selected("redis").unwrap_err(),
            "`redis` is ambiguous: use redis-cache.service"
        );
    }

    #[test]
    fn a_unit_is_not_taken_for_a_server_of_its_name_that_was_started_by_hand() {
        let info = qd_host_model::ProcessInfo {
            name: "redis-server".to_owned(),
            command: Some(vec!["redis-server".to_owned()]),
            ..qd_host_model::ProcessInfo::default()
        };
        let process = Process {
            id: ProcessId { pid: 7, start_ticks: 9 },
            info: Arc::new(info),
            state: 'S',
            ..Process::default()
        };
        let unit = Unit {
            name: "redis-server.service".to_owned(),
            active_state: Some("failed".to_owned()),
            ..Unit::default()
        };
        let sample = Sample {
            processes: vec![Arc::new(process)],
            units: Arc::new(vec![unit]),
            ..Sample::default()
        };
        let services = ServiceFinder::new(&sample).all();
        assert_eq!(
            select_one("redis-server", &services).err().unwrap().to_string(),
            "`redis-server` is ambiguous: use redis-server.service or pid:7"
        );
        assert!(select_one("redis-server.service", &services).is_ok());
    }

    #[test]
    fn a_reused_pid_is_refused() {
        let process = Process {
            id: ProcessId {
                pid: 7,
                start_ticks: 99,
            },
            ..Process::default()
        };
        let sample = Sample {
            processes: vec![Arc::new(process)],
            ..Sample::default()
        };
        assert!(check_start("pid:7", Some(99), &sample).is_ok());
        let refusal = check_start("pid:7", Some(98), &sample).unwrap_err();
        assert_eq!(refusal.to_string(), "process 7 has exited, and another has its pid");
    }
}
