//! Chooses the observation that will show that a plan has worked.

use std::time::Duration;

use qd_catalog::{Catalog, Program, Tag};
use qd_host_model::{Container, ProcessId};

use crate::{
    CommandLine, ManagedService, Manager, Plan, Supervised, Verb,
    compose::{ContainerClient, OWN_CLIENT},
    manager::UnitState,
};

/// Most programs that reject their configuration do so at once. Postfix waits a second before it exits.
const DEFAULT_SETTLE_TIME: Duration = Duration::from_secs(2);

/// The place at which a service's main processes are looked up.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum ProcessSource {
    /// They cannot be observed, as those of a guest.
    #[default]
    Unknown,
    /// systemd.
    Units {
        /// One unit, or those that run its processes.
        names: Vec<String>,
        /// Whether they belong to this user's manager.
        is_user: bool,
    },
    /// A command that prints the pid, or 0.
    Query(CommandLine),
    /// The supervisor of this program.
    Supervisor(Box<Supervised>),
    /// The service with this name, in a new sample of the machine.
    Named(String),
    /// One process.
    Process {
        /// The process.
        id: ProcessId,
        /// Whether a later process of the same program may take its place.
        may_be_replaced: bool,
    },
}

/// An observation that shows success.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Evidence {
    /// A main process that started after the command.
    NewProcess,
    /// New workers in place of all old ones.
    NewWorkers {
        /// The words in the title of an old worker that only finishes its connections.
        retiring_title: Option<String>,
    },
    /// A line that means [`Tag::ReloadTaken`].
    LogLine,
    /// The success of `systemctl reload`, which has waited for the program to notify systemd.
    Notification,
}

/// The part of a plan that states what will show that it worked.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sign {
    /// The processes that must run afterwards.
    pub processes: ProcessSource,
    /// The observation that is expected, if one is known.
    pub evidence: Option<Evidence>,
    /// The time after it for which no failure may show.
    pub settle_time: Duration,
    /// The command that prints a container's log, given `--since`.
    pub log_command: Option<CommandLine>,
}

impl Sign {
    pub(super) fn retiring_title(&self) -> Option<&str> {
        match &self.evidence {
            Some(Evidence::NewWorkers { retiring_title }) => retiring_title.as_deref(),
            _ => None,
        }
    }
}

/// Returns the evidence of a reload. The program's own signs come first, since it also notifies systemd of a failed one.
fn reload_evidence(program: Option<&Program>, notifies_systemd: bool) -> Option<Evidence> {
    match program {
        Some(program) if program.reload.replaces_workers => Some(Evidence::NewWorkers {
            retiring_title: program.reload.retiring_title.clone(),
        }),
        Some(program) if program.has_message(Tag::ReloadTaken) => Some(Evidence::LogLine),
        _ => notifies_systemd.then_some(Evidence::Notification),
    }
}

/// Returns the other units that run a unit's processes: the running service of a socket, or the instances that it groups as
/// `postgresql.service` does.
fn serving_units(name: &str, unit: &UnitState, is_user: bool) -> Vec<String> {
    let template = format!("{}@", name.trim_end_matches(".service"));
    let parts = unit.value("ConsistsOf").split_whitespace();
    let instances = parts.filter(|part| unit.value("Type") == "oneshot" && part.starts_with(&template));
    let triggered = unit.value("Triggers").split_whitespace();
    let is_socket = name.ends_with(".socket") && unit.value("Accept") != "yes";
    let services = triggered.filter(|service| is_socket && UnitState::read(service, is_user).is_active());
    instances.chain(services).map(str::to_owned).collect()
}

impl ManagedService {
    /// Adds the sign to a plan.
    pub(crate) fn with_sign(&self, plan: Plan) -> Plan {
        let container = self.service.container.as_deref();
        let (processes, evidence) = match (&self.manager, container, plan.verb) {
            (_, _, Verb::Reload) if plan.process.is_some() => self.reload_sign(false),
            // The `reload` of some scripts is a restart.
            (Manager::InitScript(_), _, Verb::Reload) => self.reload_sign(true),
            (Manager::Unit { name, is_user }, _, verb) => self.unit_sign(verb, name, *is_user),
            (Manager::Supervised(program), ..) => {
                (ProcessSource::Supervisor(program.clone()), Some(Evidence::NewProcess))
            }
            (_, Some(container), _) => self.container_sign(container),
            (Manager::InitScript(name), ..) => (
                ProcessSource::Named(name.clone()),
                self.is_server().then_some(Evidence::NewProcess),
            ),
            _ => (ProcessSource::Unknown, None),
        };
        let settle_time = self.observed_program().and_then(|program| program.settle_time);
        let sign = Sign {
            processes,
            evidence,
            settle_time: settle_time.unwrap_or(DEFAULT_SETTLE_TIME),
            log_command: container.and_then(|container| self.container_command(container, &["logs"])),
        };
        Plan { sign, ..plan }
    }

    /// Returns whether it runs, or is a program that does not end by itself.
    fn is_server(&self) -> bool {
        let has_ports = |program: &Program| !program.ports.is_empty() || !program.usual_ports.is_empty();
        self.master().is_some() || self.observed_program().is_some_and(has_ports)
    }

    fn reload_sign(&self, may_restart: bool) -> (ProcessSource, Option<Evidence>) {
        let program = self.observed_program();
        let process = self.master().map(|master| ProcessSource::Process {
            id: master.id,
            may_be_replaced: may_restart || program.is_some_and(|program| program.reload.replaces_main_process),
        });
        (process.unwrap_or_default(), reload_evidence(program, false))
    }

    fn unit_sign(&self, verb: Verb, name: &str, is_user: bool) -> (ProcessSource, Option<Evidence>) {
        let unit = UnitState::read(name, is_user);
        let serving = serving_units(name, &unit, is_user);
        // The unit of an init script stays active without a process, whether that script starts a daemon or not.
        let is_script = unit.value("Type") == "oneshot" || unit.value("RemainAfterExit") == "yes" && !self.is_server();
        let has_process = !serving.is_empty() || name.ends_with(".service") && !is_script;
        let evidence = match (verb, &self.service.container) {
            (Verb::Restart, Some(container)) if !has_process => return self.container_sign(container),
            (Verb::Restart, _) => has_process.then_some(Evidence::NewProcess),
            (Verb::Reload, _) => reload_evidence(self.observed_program(), unit.value("Type") == "notify-reload"),
        };
        let names = if serving.is_empty() {
            vec![name.to_owned()]
        } else {
            serving
        };
        (ProcessSource::Units { names, is_user }, evidence)
    }

    fn container_sign(&self, container: &Container) -> (ProcessSource, Option<Evidence>) {
        let processes = if container.client == OWN_CLIENT {
            Some(ProcessSource::Named(format!("container:{}", container.name)))
        } else {
            let query = self.container_command(container, &["container", "inspect", "--format={{.State.Pid}}"]);
            query.map(ProcessSource::Query)
        };
        (processes.unwrap_or_default(), Some(Evidence::NewProcess))
    }

    fn container_command(&self, container: &Container, arguments: &[&str]) -> Option<CommandLine> {
        let client = ContainerClient::connect(container, &self.machine).ok()?;
        Some(client.command(arguments).with(&[&container.name]))
    }

    /// Returns the program whose messages it logs. A user's description may know a script only by the service's name.
    pub(super) fn observed_program(&self) -> Option<&'static Program> {
        let described = || Catalog::current().by_name(self.name());
        self.program()
            .or_else(|| described().filter(|program| program.is_user_defined))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reload_has_evidence_only_if_the_program_or_its_unit_gives_some() {
        let evidence = |name, notifies| reload_evidence(Catalog::current().by_name(name), notifies);
        assert!(matches!(evidence("nginx", false), Some(Evidence::NewWorkers { .. })));
        assert_eq!(evidence("postgresql", true), Some(Evidence::LogLine));
        assert_eq!(evidence("shop", true), Some(Evidence::Notification));
        assert_eq!(evidence("shop", false), None);
        assert_eq!(evidence("samba", false), None);
    }
}
