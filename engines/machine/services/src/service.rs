//! The model of a service.

use std::{collections::HashSet, net::SocketAddr, sync::Arc};

use qd_catalog::{Catalog, Program};
use qd_core::Timestamp;
use qd_diagnosis::{CallFailure, Endpoint, Entity, EntityKind, ProcessName, Requests, Step};
use qd_host_model::{Container, Process, Protocol, Sample, Socket, SocketState};
use qd_inspect::{ProcessDir, access::Permissions, view::FileView};

use crate::{
    JudgedDeploy, Server, ServiceKind, Work, display_name, entity::is_application, main_process, servers,
    settings::Settings,
};

/// A unit, container or program, which may be dead. A port whose owner is hidden is a service named `port N`.
#[derive(Debug, Clone, Default)]
pub struct Service {
    /// The subject of the facts about it.
    pub entity: Entity,
    /// The running processes: the main one, and then the others by age.
    pub processes: Vec<Arc<Process>>,
    /// Its listening TCP and unix sockets, and its bound UDP sockets.
    pub listeners: Vec<Socket>,
    /// Its processes that clients can connect to, the recognised ones first.
    pub servers: Vec<Server>,
    /// Its container, if the runtime could be read.
    pub container: Option<Arc<Container>>,
    /// The clients that are known to call it. Brief connections are rarely seen, so there may be more.
    pub callers: Vec<Peer>,
    /// The servers that it is known or configured to call.
    pub upstreams: Vec<Peer>,
    /// Its work. A caller with a better source may replace it, as in `probed.or(service.work)`.
    pub work: Work,
    /// The requests in its logs, as the diagnosis counts them.
    pub requests: Option<Requests>,
    /// Its most direct part in a current problem.
    pub problem: Option<Step>,
    /// Its recent deploy, with the comparison of its work before and after.
    pub judged_deploy: Option<Arc<JudgedDeploy>>,
    /// The aliases of its unit, or the other supervised programs that its processes may belong to.
    pub declared_names: Vec<String>,
    /// Its name in a supervisor, if that has been read.
    pub supervised_name: Option<String>,
    /// Whether its supervisor has another program with the same command, if that has been read.
    pub has_twin: bool,
    /// Whether it is only installed or has ended normally, so that a service of the same name that runs comes first.
    pub is_unused: bool,
}

/// The other end of a service's calls.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Peer {
    /// The name to show: that of the service or program, or else the address.
    pub name: String,
    /// The service, if it is on this machine.
    pub entity: Option<Entity>,
    /// The address that is called. A declared dependency has none.
    pub endpoint: Option<Endpoint>,
    /// How the calls fail. `None` does not mean that they succeed.
    pub failure: Option<CallFailure>,
    /// Whether the calls are only configured or declared, and have not been seen.
    pub is_assumed: bool,
}

/// A process of a service that is no worker of another one.
#[derive(Debug, Clone)]
pub struct Instance {
    /// The process.
    pub process: Arc<Process>,
    /// When it started.
    pub started_at: Timestamp,
    /// Its working directory. That of another user's process is hidden.
    pub directory: Option<String>,
    /// The listeners that it or its workers own.
    pub listeners: Vec<Socket>,
}

impl Service {
    /// Creates a service of which only the entity is known.
    #[must_use]
    pub fn new(entity: Entity) -> Self {
        Self {
            entity,
            ..Self::default()
        }
    }

    /// Returns the name that is shown. See [`display_name`].
    #[must_use]
    pub fn name(&self) -> &str {
        // The sample alone does not show a twin that has been down since sampling began.
        let is_lone_twin = self.has_twin && self.declared_names.is_empty() && !is_application(&self.entity);
        match &self.supervised_name {
            Some(name) if is_lone_twin && self.entity.kind == EntityKind::Program => name,
            _ => display_name(&self.entity, self.main().map(Arc::as_ref)),
        }
    }

    /// Returns whether its processes may be those of several applications, whose directories are hidden. It reads /proc.
    #[must_use]
    pub fn may_mix_applications(&self, sample: &Sample) -> bool {
        if self.entity.kind != EntityKind::Program || is_application(&self.entity) {
            return false;
        }
        let instances = self.read_instances(sample);
        let has_several = instances.len() > 1 || !self.declared_names.is_empty();
        has_several && instances.iter().any(|instance| instance.directory.is_none())
    }

    /// Returns the name of its virtual machine, if it is a guest.
    #[must_use]
    pub fn guest_name(&self) -> Option<&str> {
        let of_process = || crate::names::guest_name(self.main()?);
        self.entity.guest_name().or_else(of_process)
    }

    /// Returns what the catalogue knows about its program. A dead service is looked up by its name.
    #[must_use]
    pub fn program(&self) -> Option<&'static Program> {
        let catalog = Catalog::current();
        match self.main() {
            Some(main) => catalog.by_process(&main.info),
            None => catalog.by_name(&self.entity.name),
        }
    }

    /// Reads its instances from /proc, the main one first.
    #[must_use]
    pub fn read_instances(&self, sample: &Sample) -> Vec<Instance> {
        let mut instances = Vec::<Instance>::new();
        for process in &self.processes {
            let master = Some(main_process(sample, process)).filter(|master| self.has_pid(master.id.pid));
            let master = master.unwrap_or(process);
            let own = self
                .listeners
                .iter()
                .filter(|socket| socket.owner == Some(process.id))
                .cloned();
            match instances.iter_mut().find(|instance| instance.process.id == master.id) {
                Some(instance) => instance.listeners.extend(own),
                None => instances.push(Instance {
                    process: Arc::clone(master),
                    started_at: sample.start_time(master.id),
                    directory: ProcessDir::new(master.id.pid).cwd(),
                    listeners: own.collect(),
                }),
            }
        }
        instances
    }

    /// Returns the file system as it sees it, or `None` for a container that is down or hidden.
    ///
    /// A unit's sandbox and a server's chroot hide paths on purpose, so such services get the host's view.
    #[must_use]
    pub fn file_view(&self) -> Option<FileView> {
        if self.entity.kind != EntityKind::Container {
            return Some(FileView::host());
        }
        FileView::from_process(self.main()?.id.pid)
    }

    /// Reads its unit, arguments and configuration. The files of a running service are those that it may read itself.
    #[must_use]
    pub fn read_settings(&self, sample: &Sample) -> Settings {
        let mut settings = Settings::read(sample, &self.entity, self.main());
        // Their lines may be quoted, and a user's argument must not lead root to any other file.
        if let Some(owner) = self.processes.iter().min_by_key(|process| process.info.uid) {
            let dir = ProcessDir::new(owner.id.pid);
            let permissions = |path: &str| Permissions::from_handle(&dir.resolve(path)?);
            let may_be_read = |path: &str| permissions(path).is_ok_and(|own| own.may_be_read_for(owner));
            settings.files.retain(|file| may_be_read(&file.path));
            settings.empty_files.retain(|path| may_be_read(path));
        }
        settings
    }

    /// Returns the further names that select it: those of its unit, script, Compose service and programs.
    #[must_use]
    pub fn other_names(&self) -> Vec<&str> {
        let compose_service = self
            .container
            .as_ref()
            .and_then(|container| container.service.as_deref());
        let programs = self.servers.iter().filter_map(|server| server.name.as_deref());
        let names = [self.entity.name.as_str()]
            .into_iter()
            .chain(self.declared_names.iter().map(String::as_str))
            .chain(compose_service)
            .chain(self.main().map(|main| main.info.display_name()))
            .chain(programs);
        let mut seen = HashSet::from([self.name()]);
        names.filter(|name| seen.insert(*name)).collect()
    }

    /// Returns the oldest process that listens, or else the oldest one.
    #[must_use]
    pub fn main(&self) -> Option<&Arc<Process>> {
        self.processes.first()
    }

    /// Returns the name and pid of the main process.
    #[must_use]
    pub fn process_name(&self) -> Option<ProcessName> {
        self.main()
            .map(|main| ProcessName::new(main.info.display_name(), Some(main.id.pid)))
    }

    /// Returns whether one of its processes has this pid.
    #[must_use]
    pub fn has_pid(&self, pid: u32) -> bool {
        self.processes.iter().any(|process| process.id.pid == pid)
    }

    /// Returns whether one of its processes is known to have a socket open.
    #[must_use]
    pub fn owns(&self, socket: &Socket) -> bool {
        socket.owner.is_some_and(|owner| self.has_pid(owner.pid))
    }

    /// Returns its TCP connections in both directions and all states, each with its [`Socket::canonical_peer`].
    pub fn tcp_connections<'a>(&self, sample: &'a Sample) -> impl Iterator<Item = (SocketAddr, &'a Socket)> {
        let sockets = sample.sockets.iter();
        sockets
            .filter(move |socket| socket.protocol == Protocol::Tcp && self.owns(socket))
            .filter_map(|socket| Some((socket.canonical_peer()?, socket)))
    }

    /// Returns the peer of each of its established connections whose local port `is_served`, as the kernel lists it.
    pub fn client_addresses(&self, sample: &Sample, is_served: impl Fn(u16) -> bool) -> Vec<SocketAddr> {
        let sockets = sample.sockets.iter();
        sockets
            .filter(|socket| socket.state == SocketState::Established && self.owns(socket))
            .filter(|socket| socket.local.is_some_and(|local| is_served(local.port())))
            .filter_map(|socket| socket.peer)
            .collect()
    }

    /// Returns whether a current finding of the severity `warn` or higher has it as its cause or as a victim.
    #[must_use]
    pub fn is_failing(&self) -> bool {
        self.problem.is_some()
    }

    /// Returns its problem in a few words, or else `affected`, `errors`, `ok`, `listening`, `stopped` or `running`.
    ///
    /// It is `ok` only if its work shows that.
    #[must_use]
    pub fn state(&self) -> String {
        let state = match (&self.problem, &self.requests) {
            (Some(step), _) if step.depth == 0 || step.condition.is_down => {
                return step.condition.rule.as_str().replace('-', " ");
            }
            (Some(_), _) => "affected",
            (_, Some(requests)) if requests.are_failing() => "errors",
            (_, Some(requests)) if requests.are_succeeding() => "ok",
            _ if !self.ports().is_empty() => "listening",
            _ if self.processes.is_empty() => "stopped",
            _ => "running",
        };
        state.to_owned()
    }

    /// Returns whether it runs or has failed, and is not just installed.
    #[must_use]
    pub fn is_used(&self) -> bool {
        !self.is_unused
    }

    /// Returns the type of its first server.
    #[must_use]
    pub fn kind(&self) -> ServiceKind {
        self.servers.first().map(|server| server.kind).unwrap_or_default()
    }

    /// Returns its distinct TCP and UDP ports in ascending order.
    #[must_use]
    pub fn ports(&self) -> Vec<u16> {
        servers::ports(self.server_sockets())
    }

    /// Returns one address for each TCP port that this network namespace can reach, preferring IPv4.
    #[must_use]
    pub fn tcp_addresses(&self) -> Vec<SocketAddr> {
        servers::tcp_addresses(&self.listeners)
    }

    /// Returns the addresses of its listeners, such as `0.0.0.0:80`, `[::]:53/udp` and `/run/docker.sock`.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        servers::addresses(self.server_sockets())
    }

    /// Returns its listeners without the UDP sockets that it uses as a client.
    fn server_sockets(&self) -> impl Iterator<Item = &Socket> {
        self.listeners.iter().filter(|socket| servers::is_listener(socket))
    }
}

/// Returns the address on which a socket listens. That of a UDP socket has the same form as one of TCP.
#[must_use]
pub fn bound_endpoint(socket: &Socket) -> Endpoint {
    let ip = socket.local.map(|local| Endpoint::Tcp(local, socket.namespace));
    ip.or_else(|| socket.path.clone().map(Endpoint::Unix))
        .unwrap_or_default()
}
