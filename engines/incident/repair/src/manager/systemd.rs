//! Asks systemd about its units, and plans their restart or reload.

use std::{collections::BTreeSet, fs, path::Path, sync::Arc, time::Duration};

use qd_host_model::{Process, Sample};
use qd_services::settings::Launch;

use super::Manager;
use crate::{
    command::{CommandLine, own_uid},
    plan::{Plan, Verb},
};

const PROPERTIES: &str = "--property=Id,LoadState,ActiveState,Type,RemainAfterExit,CanReload,NeedDaemonReload,MainPID,\
FragmentPath,RefuseManualStart,RefuseManualStop,RequiredBy,RequisiteOf,BoundBy,ConsistsOf,Triggers,TriggeredBy,Listen,\
PropagatesReloadTo,Accept,ExecStart,ExecStop,ExecStopPost,WorkingDirectory,Environment,EnvironmentFiles,\
SubState,Job,ControlGroup,InvocationID,NRestarts,StateChangeTimestampMonotonic,RuntimeDirectory,RuntimeDirectoryPreserve";
/// The default period in which systemd counts the starts of a unit.
const START_LIMIT_INTERVAL: Duration = Duration::from_secs(10);
/// The dependencies along which systemd passes a restart on.
const RESTART_DEPENDENTS: &[&str] = &["RequiredBy", "RequisiteOf", "BoundBy", "ConsistsOf"];
const RELOAD_DEPENDENTS: &[&str] = &["PropagatesReloadTo"];

/// Returns the time on the clock of systemd's `…Monotonic` properties.
fn monotonic_time() -> Duration {
    Duration::try_from(rustix::time::clock_gettime(rustix::time::ClockId::Monotonic)).unwrap_or_default()
}

pub(super) fn has_systemd() -> bool {
    Path::new("/run/systemd/system").exists()
}

/// A unit of the system, or of this user's own systemd.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct UnitName {
    pub(crate) name: String,
    pub(crate) is_user: bool,
}

impl From<UnitName> for Manager {
    fn from(UnitName { name, is_user }: UnitName) -> Self {
        Self::Unit { name, is_user }
    }
}

fn show(is_user: bool, arguments: &[impl AsRef<str>]) -> String {
    let scope = if is_user { "--user" } else { "--system" };
    let command = CommandLine::new("systemctl", &[scope, "show"]).with(arguments);
    command.query().unwrap_or_default()
}

/// The properties of a unit. Without a response from systemd it has none. They may hold secrets.
#[derive(Default)]
pub(crate) struct UnitState {
    pub(super) unit: UnitName,
    properties: Vec<(String, String)>,
}

impl UnitState {
    /// Parses the output of `systemctl show` for one unit.
    pub(super) fn parse(text: &str, is_user: bool) -> Self {
        let pairs = text.lines().filter_map(|line| line.split_once('='));
        let mut state = Self {
            properties: pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            ..Self::default()
        };
        state.unit = UnitName {
            name: state.value("Id").to_owned(),
            is_user,
        };
        state
    }

    pub(crate) fn read(name: &str, is_user: bool) -> Self {
        let mut state = Self::parse(&show(is_user, &[PROPERTIES, "--", name]), is_user);
        name.clone_into(&mut state.unit.name);
        state
    }

    /// Reads several units. A pattern selects those that are loaded.
    pub(super) fn read_all(names: &[impl AsRef<str>], is_user: bool) -> Vec<Self> {
        if names.is_empty() || !has_systemd() {
            return Vec::new();
        }
        let arguments = Vec::from_iter([PROPERTIES, "--"].into_iter().chain(names.iter().map(AsRef::as_ref)));
        let text = show(is_user, &arguments);
        let mut seen = BTreeSet::from([String::new()]);
        let states = text.split("\n\n").map(|own| Self::parse(own, is_user));
        states.filter(|state| seen.insert(state.unit.name.clone())).collect()
    }

    /// Reads the services that are loaded, or that an administrator or a generator has written, of the system and of this user.
    pub(super) fn read_local_services() -> Vec<Self> {
        let read = |is_user: bool| {
            let path = show(is_user, &["--property=UnitPath", "--value"]);
            let directories = path.split(' ').filter(|directory| !directory.contains("/lib/"));
            let entries = directories.flat_map(fs::read_dir).flatten().flatten();
            let files = entries.filter_map(|entry| entry.file_name().into_string().ok());
            let services = files.filter(|name| name.ends_with(".service") && !name.ends_with("@.service"));
            Self::read_all(&Vec::from_iter(services.chain(["*.service".to_owned()])), is_user)
        };
        let scopes: &[bool] = if has_systemd() { &[false, true] } else { &[] };
        scopes.iter().copied().flat_map(read).collect()
    }

    /// Returns the values of a property that can occur several times.
    pub(super) fn values(&self, property: &'static str) -> impl Iterator<Item = &str> {
        let own = self.properties.iter().filter(move |(name, _)| name == property);
        own.map(|(_, value)| value.as_str())
    }

    /// Returns the value of a property, which is empty if it is unknown.
    pub(crate) fn value(&self, property: &'static str) -> &str {
        self.values(property).next().unwrap_or_default()
    }

    pub(crate) fn is_active(&self) -> bool {
        matches!(self.value("ActiveState"), "active" | "reloading")
    }

    /// Returns the words of each command of a property such as `ExecStart`. systemd does not quote them.
    pub(super) fn commands(&self, property: &'static str) -> Vec<Vec<String>> {
        let lines = self.values(property).filter_map(|value| {
            let (_, rest) = value.split_once(" ; argv[]=")?;
            Some(rest.rsplit_once(" ; ignore_errors=")?.0)
        });
        lines
            .map(|line| line.split_whitespace().map(str::to_owned).collect())
            .collect()
    }

    pub(super) fn working_directory(&self) -> &str {
        // The prefix marks a directory that may be missing.
        match self.value("WorkingDirectory").trim_start_matches('!') {
            "" => "/",
            directory => directory,
        }
    }

    /// Returns a command for the systemd that has this unit.
    pub(super) fn systemctl(&self, arguments: &[&str]) -> CommandLine {
        let scope: &[&str] = if self.unit.is_user { &["--user"] } else { &[] };
        CommandLine::with_rights(!self.unit.is_user, "systemctl", scope).with(arguments)
    }

    fn direct_dependents(&self, verb: Verb) -> impl Iterator<Item = String> {
        let properties = match verb {
            Verb::Restart => RESTART_DEPENDENTS,
            Verb::Reload => RELOAD_DEPENDENTS,
        };
        let names = properties
            .iter()
            .flat_map(|property| self.value(property).split_whitespace());
        names.map(str::to_owned)
    }

    /// Returns the running services that systemd restarts or reloads together with this unit.
    pub(super) fn dependents(&self, verb: Verb) -> BTreeSet<String> {
        let mut seen = BTreeSet::from([self.unit.name.clone()]);
        let mut pending = Vec::from_iter(self.direct_dependents(verb));
        let mut affected = BTreeSet::new();
        while !pending.is_empty() {
            pending.retain(|name| seen.insert(name.clone()));
            let mut states = Self::read_all(&pending, self.unit.is_user);
            states.retain(Self::is_active);
            pending = states.iter().flat_map(|state| state.direct_dependents(verb)).collect();
            let names = states.into_iter().map(|state| state.unit.name);
            affected.extend(names.filter(|name| name.ends_with(".service")));
        }
        affected
    }

    /// Returns the reason why systemd would refuse a change.
    fn refusal(&self, verb: Verb) -> Option<String> {
        let unit = &self.unit.name;
        // The state is that of the old files, which the plan has systemd read again.
        let is_outdated = self.value("NeedDaemonReload") == "yes";
        let is_indirect = [self.value("RefuseManualStart"), self.value("RefuseManualStop")].contains(&"yes");
        let is_stopped = !self.is_active() && !self.value("ActiveState").is_empty();
        Some(match (self.value("LoadState"), verb) {
            (_, Verb::Reload) if is_stopped => format!("{unit} is not running; restart it instead"),
            _ if is_outdated => return None,
            ("masked", _) => format!("{unit} is masked; if that is a mistake, run `systemctl unmask {unit}`"),
            ("not-found", _) => format!("the file of {unit} is not found, so systemd could not start it again"),
            ("bad-setting" | "error", _) => format!("the file of {unit} is invalid; see `systemctl status {unit}`"),
            (_, Verb::Restart) if is_indirect => format!("{unit} may only be started and stopped by other units"),
            (_, Verb::Reload) if self.value("CanReload") == "no" => {
                format!("{unit} has no ExecReload=; restart it instead")
            }
            _ => return None,
        })
    }

    fn job_warning(&self) -> Option<String> {
        let is_job = self.value("Type") == "oneshot" && self.value("RemainAfterExit") == "no";
        let effect = match self.value("ActiveState") {
            "activating" => "interrupts its current run, and starts another",
            _ => "runs it once more",
        };
        is_job.then(|| format!("{} is a job, not a server: this {effect}.", self.unit.name))
    }

    /// Returns whether systemd has just started it again after a crash. It can reach its start limit before the plan runs.
    fn is_crashing(&self, now: Duration) -> bool {
        let changed_at = self
            .value("StateChangeTimestampMonotonic")
            .parse()
            .map(Duration::from_micros);
        let is_recent = changed_at.is_ok_and(|time| now.saturating_sub(time) < START_LIMIT_INTERVAL);
        is_recent && !matches!(self.value("NRestarts"), "" | "0")
    }

    /// Returns the plan for this unit alone.
    pub(super) fn plan(&self, verb: Verb) -> Result<Plan, String> {
        if let Some(reason) = self.refusal(verb) {
            return Err(reason);
        }
        let unit = self.unit.name.as_str();
        let mut plan = Plan::new(verb, self.systemctl(&[verb.as_str(), "--", unit]));
        // After too many starts, systemd refuses a manual one as well.
        if self.value("ActiveState") == "failed" || verb == Verb::Restart && self.is_crashing(monotonic_time()) {
            plan.commands.insert(0, self.systemctl(&["reset-failed", "--", unit]));
        }
        if self.value("NeedDaemonReload") == "yes" {
            plan.commands.insert(0, self.systemctl(&["daemon-reload"]));
        }
        plan.warnings.extend(self.job_warning());
        Ok(plan)
    }
}

/// Reads the definition of one of this user's own units.
pub(crate) fn user_unit_launch(sample: &Sample, unit: &str) -> Option<Launch> {
    let state = UnitState::read(unit, true);
    let (directory, _) = state.value("FragmentPath").rsplit_once('/')?;
    Some(Launch::from_unit_in(sample, unit, &[directory]))
}

/// Returns the service in whose cgroup a process is, unless another user's systemd has that.
pub(super) fn enclosing_unit(process: &Process) -> Option<UnitName> {
    let unit = process.info.unit.as_deref().filter(|unit| unit.ends_with(".service"))?;
    let is_user = unit.starts_with("user@");
    let name = if is_user {
        let cgroup = process.info.cgroup.as_deref()?;
        let (_, below) = cgroup.split_once(&format!("/user@{}.service/", own_uid()))?;
        below.split('/').find(|part| part.ends_with(".service"))?
    } else {
        unit
    };
    Some(UnitName {
        name: name.to_owned(),
        is_user,
    })
}

pub(super) fn is_in_foreign_user_unit(process: &Process) -> bool {
    let manager = process.info.unit.as_deref().filter(|unit| unit.starts_with("user@"));
    let is_foreign = manager.is_some_and(|unit| unit != format!("user@{}.service", own_uid()));
    is_foreign && (process.info.cgroup.as_deref()).is_some_and(|cgroup| cgroup.ends_with(".service"))
}

/// Returns the unit whose main process is in a chain of processes. That of cron or of a terminal has other programs too.
pub(super) fn owning_unit(chain: &[&Arc<Process>]) -> Option<UnitName> {
    let unit = enclosing_unit(chain.first()?)?;
    let main_pid: u32 = UnitState::read(&unit.name, unit.is_user)
        .value("MainPID")
        .parse()
        .ok()?;
    chain.iter().any(|process| process.id.pid == main_pid).then_some(unit)
}

/// Finds a unit of this user, or an instance of one of the system's templates.
pub(super) fn find_unlisted(name: &str) -> Option<UnitName> {
    // systemctl would expand a pattern.
    if name.contains(['*', '?', '[']) {
        return None;
    }
    let unit = [format!("{}.service", name.trim_end_matches(".service"))];
    let scopes: &[bool] = if name.contains('@') { &[true, false] } else { &[true] };
    let mut states = scopes.iter().flat_map(|is_user| UnitState::read_all(&unit, *is_user));
    Some(states.find(|state| state.value("LoadState") == "loaded")?.unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(verb: Verb, properties: &str) -> Result<Plan, String> {
        UnitState::parse(&format!("Id=-shop.service\n{}", properties.replace(' ', "\n")), true).plan(verb)
    }

    fn commands(verb: Verb, properties: &str) -> Result<Vec<String>, String> {
        let arguments = |command: &CommandLine| command.to_string().split_once(' ').unwrap().1.to_owned();
        Ok(plan(verb, properties)?.commands.iter().map(arguments).collect())
    }

    #[test]
    fn a_unit_is_crashing_only_just_after_an_automatic_restart() {
        let is_crashing = |restarts: u32, now: u64| {
            let text = format!("NRestarts={restarts}\nStateChangeTimestampMonotonic=100000000");
            UnitState::parse(&text, false).is_crashing(Duration::from_secs(now))
        };
        assert!(is_crashing(3, 101));
        assert!(!is_crashing(0, 101));
        assert!(!is_crashing(3, 200));
    }

    #[test]
    fn a_unit_whose_file_has_changed_is_read_again_before_its_restart() {
        assert_eq!(
            commands(
                Verb::Restart,
                "NeedDaemonReload=yes ActiveState=failed LoadState=bad-setting"
            )
            .unwrap(),
            [
                "--user daemon-reload",
                "--user reset-failed -- -shop.service",
                "--user restart -- -shop.service"
            ]
        );
    }

    #[test]
    fn only_a_running_unit_that_supports_it_is_reloaded() {
        let reload = |properties| commands(Verb::Reload, properties);
        assert_eq!(
            reload("CanReload=yes ActiveState=active").unwrap(),
            ["--user reload -- -shop.service"]
        );
        assert!(
            reload("CanReload=no ActiveState=active")
                .unwrap_err()
                .contains("no ExecReload=")
        );
        assert!(
            reload("CanReload=yes ActiveState=failed")
                .unwrap_err()
                .contains("not running")
        );
    }

    #[test]
    fn a_unit_that_systemd_would_not_start_is_refused() {
        for (properties, reason) in [
            ("LoadState=masked", "is masked"),
            ("LoadState=not-found", "not found"),
            ("LoadState=bad-setting", "is invalid"),
            ("LoadState=loaded RefuseManualStop=yes", "by other units"),
        ] {
            assert!(
                commands(Verb::Restart, properties).unwrap_err().contains(reason),
                "{properties}"
            );
        }
    }

    #[test]
    fn the_restart_of_a_running_job_is_called_an_interruption() {
        let job = plan(Verb::Restart, "Type=oneshot RemainAfterExit=no ActiveState=activating").unwrap();
        assert!(job.warnings[0].contains("interrupts its current run"));
    }
}
