//! Finds the units and supervised programs that are set up, whether they run or not.

use std::{collections::BTreeMap, fs, sync::Arc, time::Duration};

use qd_diagnosis::{Endpoint, Entity, EntityKind};
use qd_host_model::{Process, Sample, details::SampleDetails};

use super::{Launch, has_extension, launch::UNIT_DIRECTORIES, supervised_programs};
use crate::{ServiceFinder, Services, finder::entry};

/// The units whose configuration is searched for an endpoint. A desktop has several hundred, the rest of them unused.
const MAX_CANDIDATES: usize = 200;
/// A unit that has run for longer since its last restart has left its crash loop.
const MAX_LOOP_RUN: Duration = Duration::from_secs(60);
const ALIAS_DIRECTORIES: [&str; 3] = ["/etc/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system"];

/// The evidence that a unit is meant to run, strongest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum UnitUse {
    Failed,
    Active,
    Enabled,
    Local,
    Packaged,
}

fn file_names(directory: &str) -> impl Iterator<Item = String> + use<> {
    let entries = fs::read_dir(qd_inspect::path(directory))
        .into_iter()
        .flatten()
        .flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok())
}

/// Returns the units that are loaded, enabled or installed, without templates.
fn units(sample: &Sample) -> BTreeMap<String, UnitUse> {
    let mut all = Vec::from_iter(sample.units.iter().map(|unit| match unit.active_state.as_deref() {
        Some("failed" | "activating") => (UnitUse::Failed, unit.name.clone()),
        _ => (UnitUse::Active, unit.name.clone()),
    }));
    if qd_inspect::path("/run/systemd/system").exists() {
        for directory in UNIT_DIRECTORIES.into_iter().chain(["/run/systemd/generator"]) {
            let is_local = !directory.contains("/lib/");
            for name in file_names(directory) {
                if is_local && has_extension(&name, &["wants", "requires"]) {
                    all.extend(file_names(&format!("{directory}/{name}")).map(|unit| (UnitUse::Enabled, unit)));
                }
                all.push((if is_local { UnitUse::Local } else { UnitUse::Packaged }, name));
            }
        }
    }
    all.retain(|(_, name)| has_extension(name, &["service", "socket", "timer", "mount"]) && !name.contains("@."));
    all.sort();
    all.into_iter().rev().map(|(usage, name)| (name, usage)).collect()
}

/// Returns the unit that an alias links to.
fn resolve_alias(unit: &str) -> Option<String> {
    let resolve = |directory: &&str| fs::canonicalize(qd_inspect::path(directory).join(unit)).ok();
    let path = ALIAS_DIRECTORIES.iter().find_map(resolve)?;
    let name = path.file_name()?.to_str()?;
    (name.ends_with(".service") && !name.contains('@')).then(|| name.to_owned())
}

/// Returns the units, and the supervisors' programs with their processes.
#[must_use]
pub fn declared_services(sample: &Sample) -> Vec<(Entity, Vec<&Arc<Process>>)> {
    let units = units(sample)
        .into_keys()
        .map(|name| (Entity::new(EntityKind::Unit, name), Vec::new()));
    let programs = supervised_programs(sample).into_iter().map(|program| {
        (
            Entity::new(EntityKind::Program, &program.launch.name),
            program.processes(sample),
        )
    });
    units.chain(programs).collect()
}

/// Returns the units that should run for good and do not: those that have failed or keep failing, then those that are enabled.
#[must_use]
pub fn down_servers(sample: &Sample) -> Vec<(Entity, Launch)> {
    let all = units(sample);
    let is_down = |name: &str, usage: UnitUse| match usage {
        UnitUse::Failed => true,
        // A unit in a crash loop is active between its start and its next failure.
        UnitUse::Active => sample.units.iter().any(|unit| {
            let is_young = unit
                .changed_at
                .is_some_and(|time| sample.uptime.abs_diff(time) < MAX_LOOP_RUN);
            unit.name == name && unit.restarts > Some(1) && is_young
        }),
        UnitUse::Enabled => !(sample.processes.iter()).any(|process| process.info.unit.as_deref() == Some(name)),
        _ => false,
    };
    let is_daemon = |name: &str| {
        let timer = name.strip_suffix(".service").map(|stem| format!("{stem}.timer"));
        timer.is_some_and(|timer| !all.contains_key(&timer)) && !name.starts_with("systemd-")
    };
    let mut down = Vec::from_iter(
        all.iter()
            .filter(|(name, usage)| is_down(name, **usage) && is_daemon(name)),
    );
    down.sort_by_key(|(_, usage)| **usage);
    let launches = down
        .into_iter()
        .take(MAX_CANDIDATES)
        .map(|(name, _)| (Entity::new(EntityKind::Unit, name), Launch::from_unit(sample, name)));
    launches
        .filter(|(_, launch)| !launch.command.is_empty() && launch.value("Type") != Some("oneshot"))
        .collect()
}

impl ServiceFinder<'_> {
    /// Returns everything that a user can name: what runs, and the containers, units and supervised programs that do not.
    ///
    /// It reads files, and does not use the facts for problems or peers. `details` has the units that ran lately.
    #[must_use]
    pub fn read_all(&self, details: &SampleDetails) -> Services {
        // A user's file may give a service its name.
        qd_catalog::Catalog::load();
        let mut groups = self.groups();
        for name in units(self.sample).into_keys() {
            let unit = resolve_alias(&name).unwrap_or_else(|| name.clone());
            let is_loaded = self.sample.units.iter().any(|own| own.name == unit) || details.units.contains_key(&unit);
            let service = entry(&mut groups, Entity::new(EntityKind::Unit, unit));
            service.is_unused = !is_loaded && service.processes.is_empty();
            if name != service.entity.name {
                service.declared_names.push(name);
            }
        }
        for program in supervised_programs(self.sample) {
            let name = &program.launch.name;
            let mut entities = Vec::from_iter(program.processes(self.sample).iter().map(|own| self.entity_of(own)));
            if entities.is_empty() {
                let entity = Entity::new(EntityKind::Program, name);
                // A package may bring a supervisor's file beside its unit. Any other program is down with its supervisor.
                let has_unit = groups.contains_key(&Entity::new(EntityKind::Unit, format!("{name}.service")));
                let has_supervisor = self
                    .sample
                    .processes
                    .iter()
                    .any(|own| program.supervisor.is_process(own));
                entry(&mut groups, entity.clone()).is_unused = has_unit && !has_supervisor;
                entities.push(entity);
            }
            for entity in entities {
                let service = entry(&mut groups, entity);
                service.has_twin = program.has_twin();
                // A process whose environment is hidden may be that of any program with its command.
                let other = service.supervised_name.replace(name.clone());
                (service.declared_names).extend(other.filter(|other| other != name && program.has_twin()));
            }
        }
        Services::from_groups(groups)
    }
}

/// Returns the unit or supervised program whose settings have a local endpoint.
#[must_use]
pub fn configured_server(sample: &Sample, endpoint: &Endpoint) -> Option<Entity> {
    let has_endpoint = |launch: &Launch| {
        let listeners = launch.addresses(sample).listeners;
        listeners.iter().any(|(own, _)| match (own, endpoint) {
            (Endpoint::Tcp(own, _), Endpoint::Tcp(wanted, None)) => own.port() == wanted.port(),
            _ => own.accepts(endpoint),
        })
    };
    let mut units = Vec::from_iter(units(sample));
    units.retain(|(name, _)| has_extension(name, &["service", "socket"]) && !name.starts_with("systemd-"));
    units.sort_by_key(|(_, usage)| *usage);
    units.truncate(MAX_CANDIDATES);
    let (used, unused) = units.split_at(units.partition_point(|(_, usage)| *usage <= UnitUse::Enabled));
    let unit = |(name, usage): &(String, UnitUse)| {
        let launch = Launch::from_unit(sample, name);
        // A package's unit counts only once its server has been configured.
        let is_set_up = *usage != UnitUse::Packaged
            || launch
                .default_configuration()
                .any(|path| qd_inspect::path(path).exists());
        let is_server = launch.value("Type") != Some("oneshot") && !launch.command.contains("supervisord");
        (is_set_up && is_server && has_endpoint(&launch)).then(|| Entity::new(EntityKind::Unit, name))
    };
    let program = || {
        supervised_programs(sample)
            .into_iter()
            .find(|program| has_endpoint(&program.launch))
    };
    (used.iter().find_map(unit))
        .or_else(|| Some(Entity::new(EntityKind::Program, program()?.launch.name)))
        .or_else(|| unused.iter().find_map(unit))
}
