//! Finds what starts and stops a service, and the commands with which that restarts or reloads it.
//!
//! A manager owns a program if it has started its process, and is asked under the name that it lists itself. A change never
//! reaches further than the program that the user has named, unless the plan has a warning that says so.

mod ancestry;
mod client_command;
mod container;
mod init_script;
mod pm2;
mod runtime_directory;
mod sockets;
mod supervised;
mod supervisord;
mod systemd;

use std::sync::Arc;

use qd_diagnosis::EntityKind;
use qd_host_model::{Container, Process, Sample};
use qd_services::{Service, main_process, settings::supervised_programs};

pub use self::supervised::Supervised;
pub(crate) use self::{
    container::publisher,
    sockets::{accepting_socket, socket_activated},
    supervised::supervisor_kind,
    systemd::{UnitName, UnitState, user_unit_launch},
};
use crate::{
    command::{CommandLine, own_uid},
    error::RepairError,
    plan::{Plan, Verb},
    resolve::{Machine, ManagedService},
};

/// The program that starts and stops a service.
pub enum Manager {
    /// systemd.
    Unit {
        /// The name of the unit, with its suffix.
        name: String,
        /// Whether it belongs to this user's own systemd.
        is_user: bool,
    },
    /// The runtime of a container.
    Container(Arc<Container>),
    /// A supervisor, such as supervisord or pm2.
    Supervised(Box<Supervised>),
    /// `qd vm`, with the name of the guest.
    Guest(String),
    /// The name of a script in /etc/init.d, on a machine without systemd.
    InitScript(String),
    /// The reason why qd cannot restart it.
    Unmanaged(String),
}

impl Manager {
    /// Finds the manager of a service. `named` has the processes that the user has singled out by a pid or port, if any.
    pub(crate) fn find(service: &Service, named: &[&Arc<Process>], machine: &Machine) -> Self {
        let unmanaged = |reason: &str| Self::Unmanaged(reason.to_owned());
        if let Some(guest) = service.guest_name().filter(|_| service.entity.kind != EntityKind::Unit) {
            return Self::Guest(guest.to_owned());
        }
        match (service.entity.kind, &service.container) {
            (EntityKind::Unit, _) => Self::supervising(named, &machine.sample).unwrap_or_else(|| Self::Unit {
                name: service.entity.name.clone(),
                is_user: false,
            }),
            (EntityKind::Container, Some(container)) => container::find_manager(container, machine),
            (EntityKind::Container, None) => {
                unmanaged("its runtime does not list it for this user, or Kubernetes runs it")
            }
            (EntityKind::Program, _) => match service.main() {
                Some(main) => Self::of_running_program(service, main, named, machine),
                None => Self::of_stopped_program(&service.entity.name, machine),
            },
            _ => unmanaged("its process is hidden from this user; name the service, or turn on the root view"),
        }
    }

    /// Returns the supervisor of some processes, if they have one.
    fn supervising(processes: &[&Arc<Process>], sample: &Sample) -> Option<Self> {
        Supervised::from_processes(processes, sample).map(Self::from_supervised)
    }

    pub(crate) fn from_supervised(found: Result<Supervised, String>) -> Self {
        found.map_or_else(Self::Unmanaged, |program| Self::Supervised(Box::new(program)))
    }

    fn of_running_program(service: &Service, main: &Arc<Process>, named: &[&Arc<Process>], machine: &Machine) -> Self {
        let sample = &machine.sample;
        let master = main_process(sample, main);
        let all = Vec::from_iter(&service.processes);
        let of_system = || {
            let launchers = ancestry::chain(sample, master, ancestry::is_launcher);
            let unit = systemd::owning_unit(&launchers).filter(|unit| unit.is_user);
            unit.map(Self::from)
                .or_else(|| init_script::find(service, master, sample))
        };
        Self::supervising(if named.is_empty() { &all } else { named }, sample)
            .or_else(|| (!machine.is_scoped).then(of_system)?)
            .unwrap_or_else(|| Self::Unmanaged(unmanaged_reason(master, sample)))
    }

    /// Finds the manager of a program that has no process, and that no running supervisor has listed.
    fn of_stopped_program(name: &str, machine: &Machine) -> Self {
        let from_files = || {
            let mut declared = supervised_programs(&machine.sample).into_iter();
            let supervisor = declared.find(|program| program.launch.name == name)?.supervisor;
            Some(format!(
                "no {} that this user can ask lists it; start that supervisor, or run the command as its user",
                supervisor.as_str()
            ))
        };
        let supervised = Supervised::from_name(name, &machine.sample);
        if let Ok([program]) = <[Supervised; 1]>::try_from(supervised) {
            return Self::Supervised(Box::new(program));
        }
        Self::from_name(name, machine).unwrap_or_else(|| {
            Self::Unmanaged(from_files().unwrap_or_else(|| "no unit, container or supervisor runs it".to_owned()))
        })
    }

    /// Finds what the model of services lacks while it does not run: an init script, a user's unit, an instance of a
    /// template, or the unit of a container that has been removed.
    pub(crate) fn from_name(name: &str, machine: &Machine) -> Option<Self> {
        if machine.is_scoped {
            return None;
        } else if init_script::exists(name) {
            return Some(Self::InitScript(name.to_owned()));
        }
        let unit = systemd::find_unlisted(name).or_else(|| container::creating_unit(name));
        unit.map(Self::from)
    }

    /// Returns the name under which it knows the service, without the suffix of a unit.
    pub(crate) fn own_name(&self) -> Option<&str> {
        match self {
            Self::Unit { name, .. } => Some(name.trim_end_matches(".service")),
            Self::Supervised(program) => Some(&program.name),
            Self::InitScript(name) | Self::Guest(name) => Some(name),
            Self::Container(container) => Some(&container.name),
            Self::Unmanaged(_) => None,
        }
    }
}

fn unmanaged_reason(master: &Process, sample: &Sample) -> String {
    let unit = master.info.unit.as_deref().filter(|unit| unit.ends_with(".service"));
    if systemd::is_in_foreign_user_unit(master) {
        return "another user's systemd runs it; run the command as that user".to_owned();
    }
    let parent = sample.process_by_pid(master.ppid);
    let origin = parent.filter(|parent| parent.id.pid != 1).map(|parent| {
        let place = unit.map(|unit| format!(" in {unit}")).unwrap_or_default();
        format!(
            " It was started by {} ({}){place}.",
            parent.info.display_name(),
            parent.id.pid
        )
    });
    format!(
        "no unit, container or supervisor runs it, so nothing would start it again.{} Stop it, and start it as before",
        origin.unwrap_or_default()
    )
}

impl ManagedService {
    /// Returns the commands that restart or reload it, or the reason why there are none.
    pub fn plan(&self, verb: Verb) -> Result<Plan, RepairError> {
        let plan = match verb {
            Verb::Restart => self.restart_plan(),
            Verb::Reload => self.reload_plan(),
        };
        plan.map(|plan| self.with_sign(plan))
            .map_err(|reason| RepairError::Refused {
                verb,
                service: self.name().to_owned(),
                reason,
            })
    }

    fn restart_plan(&self) -> Result<Plan, String> {
        match &self.manager {
            Manager::Unit { name, is_user } => self.unit_plan(Verb::Restart, name, *is_user),
            Manager::Container(container) => container::restart_plan(container, &self.machine),
            Manager::Guest(name) => Ok(self.guest_plan(name)),
            Manager::InitScript(name) => Ok(Plan::new(Verb::Restart, init_script::command(name, Verb::Restart))),
            Manager::Supervised(program) => program.restart_plan(&self.machine.sample),
            Manager::Unmanaged(reason) if self.reload_signal().is_ok() => Err(format!("{reason}, or reload it")),
            Manager::Unmanaged(reason) => Err(reason.clone()),
        }
    }

    fn reload_plan(&self) -> Result<Plan, String> {
        match (&self.manager, &self.service.container) {
            // The unit's own reload may concern all the containers of a project.
            (Manager::Unit { .. }, Some(container)) if self.reload_signal().is_ok() => self.container_reload(container),
            (Manager::Unit { name, is_user }, _) => self.unit_plan(Verb::Reload, name, *is_user),
            (_, Some(container)) => self.container_reload(container),
            (Manager::Guest(_), _) => Err("a guest can only be restarted".to_owned()),
            (Manager::InitScript(name), _) => Ok(Plan::new(Verb::Reload, init_script::command(name, Verb::Reload))),
            (Manager::Supervised(program), _) => program.reload_plan().map_or_else(|| self.signal_plan(), Ok),
            _ => self.signal_plan(),
        }
    }

    fn unit_plan(&self, verb: Verb, name: &str, is_user: bool) -> Result<Plan, String> {
        let state = systemd::UnitState::read(name, is_user);
        let mut plan = sockets::plan(verb, &state)?;
        let dependents = state.dependents(verb);
        if !dependents.is_empty() {
            let names = Vec::from_iter(dependents.iter().map(String::as_str)).join(", ");
            let verb = verb.as_str();
            plan.warnings
                .push(format!("systemd also {verb}s the units that depend on it: {names}."));
        }
        if verb == Verb::Restart {
            runtime_directory::check_restart(&state, &dependents)?;
            plan.warnings.extend(container::replacement_warning(&state));
        }
        plan.dependents = Vec::from_iter(dependents.into_iter().map(|name| UnitName { name, is_user }));
        let master = self.master().filter(|_| self.service.entity.kind == EntityKind::Unit);
        plan.warnings
            .extend(master.and_then(|master| self.supervisor_warning(verb, master)));
        Ok(plan)
    }

    /// Returns the warning for a unit whose program runs other services.
    fn supervisor_warning(&self, verb: Verb, master: &Process) -> Option<String> {
        let name = master.info.display_name();
        if name == "dockerd" {
            let is_affected = |container: &Arc<Container>| container.client == "docker" && container.is_running();
            let stops_containers = verb == Verb::Restart && self.machine.containers.iter().any(is_affected);
            return stops_containers.then(|| "Unless live-restore is on, this stops all containers.".to_owned());
        }
        // The reload of supervisord restarts its programs too.
        let is_supervisor = supervisor_kind(master).is_some() || ["runsvdir", "svscan"].contains(&name);
        is_supervisor.then(|| {
            format!(
                "This concerns all the programs of {name}. Name one to {} only that.",
                verb.as_str()
            )
        })
    }

    /// Returns its master process, and the signal on which that reloads.
    fn reload_signal(&self) -> Result<(&Process, &'static str), String> {
        let master = self.master().ok_or("it is not running")?;
        // The program of a unit or script is not always that of the process, which the signal would then end.
        let program = qd_catalog::Catalog::current().by_process(&master.info);
        let signal = program.and_then(|program| program.reload_signal);
        let signal = signal.ok_or("no signal is known on which it reloads, and a guess could end it")?;
        Ok((master.as_ref(), signal))
    }

    fn signal_plan(&self) -> Result<Plan, String> {
        let (master, signal) = self.reload_signal()?;
        let needs_root = master.info.uid != Some(own_uid());
        let kill = CommandLine::with_rights(needs_root, "kill", &["-s", signal, &master.id.pid.to_string()]);
        Ok(Plan {
            process: Some(master.id),
            ..Plan::new(Verb::Reload, kill)
        })
    }

    fn guest_plan(&self, name: &str) -> Plan {
        let is_named = |service: &Service| match name.split_once(':') {
            Some(("qemu" | "firecracker", pid)) => pid.parse().is_ok_and(|pid| service.has_pid(pid)),
            qualified => service.guest_name() == Some(qualified.map_or(name, |(_, own)| own)),
        };
        let runs = self.machine.services().iter().any(is_named);
        let operation = if runs { "reboot" } else { "start" };
        let arguments = ["vm", operation, "--yes", "--", name];
        Plan::new(Verb::Restart, CommandLine::new(&self.machine.executable, &arguments))
    }
}
