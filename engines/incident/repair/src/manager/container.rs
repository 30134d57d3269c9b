//! Finds the unit or supervisor that runs a container, and plans the changes that its runtime may make.
//!
//! Behind the back of such a manager a restart ends its client, and the manager then stops or removes the container.

use std::sync::Arc;

use qd_core::Timestamp;
use qd_host_model::{Container, Process, Sample};
use qd_inspect::ProcessDir;

use super::{
    Manager, Supervised,
    ancestry::{chain, is_launcher, local_processes},
    client_command::{ClientCommand, Subcommand, client_of},
    systemd::{UnitName, UnitState, enclosing_unit, owning_unit},
};
use crate::{
    command::{CommandLine, own_uid},
    compose::{self, ContainerClient},
    plan::{Plan, Verb},
    resolve::{Machine, ManagedService},
};

const REPLACEMENT_WARNING: &str = "The unit replaces the container, and a new one keeps only the files in its volumes.";

/// A process of Docker's, Podman's or Compose's client that may be attached to containers.
struct Client<'a> {
    process: &'a Arc<Process>,
    directory: String,
    /// The process, and the shells and clients that wait for it.
    chain: Vec<&'a Arc<Process>>,
}

fn is_client(process: &Process) -> bool {
    // Compose may be a script, which comes after its interpreter.
    client_of(&process.info.name).is_some() || {
        let script = process.info.command.iter().flatten().nth(1);
        script.is_some_and(|path| path.ends_with("-compose") && client_of(path).is_some())
    }
}

impl<'a> Client<'a> {
    fn new(process: &'a Arc<Process>, sample: &'a Sample) -> Self {
        // Only its own user can read the directory of a process.
        let of_unit = || {
            let unit = enclosing_unit(process)?;
            Some(UnitState::read(&unit.name, unit.is_user).working_directory().to_owned())
        };
        let directory = ProcessDir::new(process.id.pid).cwd().or_else(of_unit);
        Self {
            process,
            directory: directory.unwrap_or_default(),
            chain: chain(sample, process, |parent| is_launcher(parent) || is_client(parent)),
        }
    }

    fn command(&self) -> Option<ClientCommand<'_>> {
        ClientCommand::parse(self.process.info.command.as_ref()?, &self.directory)
    }

    /// Returns the process that a manager would have started.
    fn root(&self) -> &'a Arc<Process> {
        self.chain.last().copied().unwrap_or(self.process)
    }
}

/// Returns conmon, Podman's monitor of a container. It stays in the unit that has started the container.
fn monitor<'a>(container: &Container, sample: &'a Sample) -> Option<&'a Arc<Process>> {
    let parent = sample.process_by_pid(sample.process_by_pid(container.pid?)?.ppid)?;
    (parent.info.name == "conmon").then_some(parent)
}

/// Returns the clients that may have created a container without a name. Each creates one, after its own start.
fn creators<'a>(container: &Container, clients: &'a [Client<'a>], machine: &Machine) -> Vec<&'a Client<'a>> {
    let may_have_created = |client: &Client<'_>, other: &Container| {
        let started_at: Timestamp = machine.sample.start_time(client.process.id);
        started_at <= other.created_at && client.command().is_some_and(|command| command.may_have_created(other))
    };
    let mut earlier = Vec::from_iter(machine.containers.iter().filter(|other| other.pid.is_some()));
    earlier.retain(|other| other.created_at < container.created_at);
    earlier.sort_by_key(|other| other.created_at);
    let mut remaining = Vec::from_iter(clients.iter().filter(|client| may_have_created(client, container)));
    for other in earlier {
        if remaining
            .iter()
            .filter(|client| may_have_created(client, other))
            .count()
            == 1
        {
            remaining.retain(|client| !may_have_created(client, other));
        }
    }
    remaining
}

/// Returns the clients that end when a container does.
fn attached<'a>(container: &Container, clients: &'a [Client<'a>], machine: &Machine) -> Vec<&'a Client<'a>> {
    let names_it = |client: &&Client<'_>| {
        let command = client.command();
        command.is_some_and(|command| {
            // A unit that only ships the logs of a container does not stop it.
            let is_owner = || command.subcommand != Subcommand::Follow || is_stopped_by_unit(container, client.process);
            command.names(container, &machine.containers) && is_owner()
        })
    };
    let mut found = Vec::from_iter(clients.iter().filter(names_it));
    match monitor(container, &machine.sample) {
        Some(monitor) if found.is_empty() => {
            let is_unnamed_run = |command: ClientCommand<'_>| {
                command.subcommand == Subcommand::Run && command.new_name().is_none() && !command.is_compose
            };
            let is_beside = |client: &&Client<'_>| client.process.info.cgroup == monitor.info.cgroup;
            let beside = clients.iter().filter(is_beside);
            found.extend(beside.filter(|client| client.command().is_some_and(is_unnamed_run)));
        }
        None if found.is_empty() => found = creators(container, clients, machine),
        _ => {}
    }
    found
}

fn stop_words(state: &UnitState) -> impl Iterator<Item = String> + use<> {
    let commands = [state.commands("ExecStop"), state.commands("ExecStopPost")];
    commands.into_iter().flatten().flatten()
}

fn is_stopped_by_unit(container: &Container, client: &Process) -> bool {
    let state = enclosing_unit(client).map(|unit| UnitState::read(&unit.name, unit.is_user));
    state.is_some_and(|state| stop_words(&state).any(|word| word == container.name))
}

/// Returns the unit or supervisor that has started a client and waits for it.
fn manager_of_client(client: &Client<'_>, sample: &Sample) -> Option<Manager> {
    let supervised = Supervised::from_child(client.root(), sample).map(Manager::from_supervised);
    supervised.or_else(|| owning_unit(&client.chain).map(Manager::from))
}

/// Returns the manager that waits for a running container, unless its runtime can restart it without harm.
fn waiting_manager(container: &Container, machine: &Machine) -> Option<Manager> {
    let sample = &machine.sample;
    if let Some(unit) = monitor(container, sample).and_then(|monitor| owning_unit(&[monitor])) {
        return Some(unit.into());
    }
    let processes = local_processes(sample).filter(|process| is_client(process));
    let clients = Vec::from_iter(processes.map(|process| Client::new(process, sample)));
    let mut own = attached(container, &clients, machine);
    own.sort_by_key(|client| client.root().id.pid);
    own.dedup_by_key(|client| client.root().id.pid);
    let with_manager = |client: &'_ &'_ Client<'_>| Some((client.root().id, manager_of_client(client, sample)?));
    let mut managed = Vec::from_iter(own.iter().filter_map(with_manager));
    let (root, manager) = managed.pop()?;
    let name = manager.own_name().unwrap_or("its supervisor");
    if let Some((_, other)) = managed.first() {
        let other = other.own_name().unwrap_or("a supervisor");
        return Some(Manager::Unmanaged(format!(
            "either {other} or {name} runs it; name that instead"
        )));
    }
    let has_same_root = |client: &&Client<'_>| client.root().id == root;
    let is_sibling = |other: &&Arc<Container>| {
        other.id != container.id && other.pid.is_some() && attached(other, &clients, machine).iter().any(has_same_root)
    };
    let Some(sibling) = machine.containers.iter().find(is_sibling) else {
        return Some(manager);
    };
    let mut commands = own.iter().copied().filter(has_same_root).filter_map(Client::command);
    (!commands.all(|command| command.outlives_a_container())).then(|| {
        Manager::Unmanaged(format!(
            "{name} runs it together with {}, and would end with it; name {name} to restart them all",
            sibling.name
        ))
    })
}

/// Returns whether one of a unit's start commands is accepted.
fn has_start_command(state: &UnitState, accept: impl Fn(&ClientCommand<'_>) -> bool) -> bool {
    let lines = state.commands("ExecStart");
    let mut commands = lines
        .iter()
        .filter_map(|words| ClientCommand::parse(words, state.working_directory()));
    commands.any(|command| command.subcommand != Subcommand::Follow && accept(&command))
}

fn only_unit(mut states: Vec<UnitState>) -> Option<UnitName> {
    Some(states.pop().filter(|_| states.is_empty())?.unit)
}

/// Returns the unit that is down together with a stopped container. It would stay down if the runtime started that.
fn stopped_unit(container: &Container, machine: &Machine) -> Option<UnitName> {
    let starts_only_stopped = |command: &ClientCommand<'_>| {
        let is_running = |other: &Arc<Container>| other.pid.is_some() && command.names(other, &machine.containers);
        // The container of `run --rm` would be gone, so this is another one, which the unit might remove.
        let is_namesake = command.has_argument("--rm");
        command.names(container, &machine.containers) && !is_namesake && !machine.containers.iter().any(is_running)
    };
    let mut states = UnitState::read_local_services();
    states.retain(|state| !state.is_active() && has_start_command(state, starts_only_stopped));
    only_unit(states)
}

/// Returns the unit that creates a container of this name whenever it starts.
pub(super) fn creating_unit(name: &str) -> Option<UnitName> {
    let name = name.trim_start_matches("container:");
    let mut states = UnitState::read_local_services();
    states.retain(|state| has_start_command(state, |command| command.new_name() == Some(name)));
    only_unit(states)
}

/// Returns the unit or supervisor that runs a container, or else its runtime.
pub(super) fn find_manager(container: &Arc<Container>, machine: &Machine) -> Manager {
    let outer = if container.pid.is_some() {
        waiting_manager(container, machine)
    } else {
        stopped_unit(container, machine).map(Manager::from)
    };
    outer.unwrap_or_else(|| Manager::Container(Arc::clone(container)))
}

/// Returns the warning for a running unit whose restart removes its container.
pub(super) fn replacement_warning(state: &UnitState) -> Option<String> {
    let removes = |command: &ClientCommand<'_>| {
        command.subcommand == Subcommand::Run || stop_words(state).any(|word| word == "down")
    };
    (state.is_active() && has_start_command(state, removes)).then(|| REPLACEMENT_WARNING.to_owned())
}

/// Returns the one running container that publishes a port, unless another program has that port on another address.
pub(crate) fn publisher(port: u16, machine: &Machine) -> Option<&Arc<Container>> {
    let has_port = |container: &&Arc<Container>| {
        container.is_running() && container.published_ports.iter().any(|(own, _)| own.port() == port)
    };
    let mut publishers = machine.containers.iter().filter(has_port);
    let container = publishers.next().filter(|_| publishers.next().is_none())?;
    let is_published = |address: &std::net::SocketAddr| {
        let mut published = container.published_ports.iter();
        published.any(|(own, _)| own == address || own.port() == port && own.ip().is_unspecified())
    };
    let mut addresses = machine.listeners(port).filter_map(|socket| socket.local);
    addresses.all(|address| is_published(&address)).then_some(container)
}

/// Returns the unit that gives a Compose project variables. A container that qd created would lack them.
fn unit_with_variables(container: &Container, machine: &Machine) -> Option<UnitName> {
    let has_variables =
        |state: &UnitState| !state.value("Environment").is_empty() || !state.value("EnvironmentFiles").is_empty();
    let starts_it =
        |state: &UnitState| has_start_command(state, |command| command.names(container, &machine.containers));
    let mut states = UnitState::read_local_services().into_iter();
    Some(states.find(|state| has_variables(state) && starts_it(state))?.unit)
}

/// Returns the plan by which the runtime or Compose restarts a container.
pub(super) fn restart_plan(container: &Container, machine: &Machine) -> Result<Plan, String> {
    let client = ContainerClient::connect(container, machine)?;
    let plan = compose::restart_plan(&client, machine, true);
    if client.is_auto_removed() {
        return Err(format!(
            "it was started with --rm, so a failed start would remove it with its anonymous volumes, and nothing would \
             start it again. To take that risk, run `{}`",
            client.command(&["restart", &container.name])
        ));
    }
    let Some(unit) = plan
        .is_recreation
        .then(|| unit_with_variables(container, machine))
        .flatten()
    else {
        return Ok(plan);
    };
    let mut plan = compose::restart_plan(&client, machine, false);
    plan.warnings.push(format!(
        "This does not apply the changes in its Compose files. To apply them, restart {}, which sets their variables.",
        unit.name
    ));
    Ok(plan)
}

/// Returns the pid that a process has in its own namespace.
fn inner_pid(process: &Process) -> Option<String> {
    let status = ProcessDir::new(process.id.pid).text("status");
    let pids = status.lines().find_map(|line| line.strip_prefix("NSpid:"))?;
    pids.split_whitespace().last().map(str::to_owned)
}

impl ManagedService {
    /// Returns whether its unit removes its container in a restart.
    pub(crate) fn unit_replaces_container(&self) -> bool {
        let Manager::Unit { name, is_user } = &self.manager else {
            return false;
        };
        replacement_warning(&UnitState::read(name, *is_user)).is_some()
    }

    /// Returns the plan that signals the server in a container.
    ///
    /// Docker takes every `docker kill` for a stop by hand, after which it no longer restarts the container. That command
    /// is therefore the last choice, and only for a container without a restart policy.
    pub(super) fn container_reload(&self, container: &Container) -> Result<Plan, String> {
        let (master, signal) = self.reload_signal()?;
        let may_signal = own_uid() == 0 || master.info.uid == Some(own_uid());
        if may_signal || self.machine.denied_clients.contains(&container.client) {
            return self.signal_plan();
        }
        // A member of the group docker may have no sudo.
        let client = ContainerClient::connect(container, &self.machine)?;
        let shell = |script: &str| -> CommandLine { client.command(&["exec", &container.name, "sh", "-c", script]) };
        let pid = inner_pid(master).filter(|pid| shell(&format!("kill -0 {pid}")).query().is_some());
        let command = match pid {
            Some(pid) => shell(&format!("kill -s {signal} {pid}")),
            None if container.has_restart_policy || container.pid != Some(master.id.pid) => return self.signal_plan(),
            None => client.command(&["kill", "--signal", signal, &container.name]),
        };
        Ok(Plan {
            process: Some(master.id),
            ..Plan::new(Verb::Reload, command)
        })
    }
}
