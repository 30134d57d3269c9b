//! Finds the entity that a process belongs to. Facts store entities, so their identities must not change.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

use qd_catalog::{Catalog, Role};
use qd_diagnosis::{Entity, EntityKind};
use qd_host_model::{Process, Sample, short_container_id};

use crate::names::{has_generic_name, script};

/// Ends a walk through parents if reused pids form a cycle.
const MAX_TREE_DEPTH: usize = 64;
/// Ends the instance of a program that is named after its application, because another one has the same command.
const APPLICATION_SUFFIX: &str = "-application";

/// Returns whether a program's entity has the name of its application rather than that of its script or process.
pub(crate) fn is_application(entity: &Entity) -> bool {
    entity.kind == EntityKind::Program && entity.instance.ends_with(APPLICATION_SUFFIX)
}

/// Returns the parent of a process, its parent and so on.
pub fn ancestors<'a>(sample: &'a Sample, process: &Process) -> impl Iterator<Item = &'a Arc<Process>> + use<'a> {
    let parent = sample.process_by_pid(process.ppid);
    std::iter::successors(parent, |child| sample.process_by_pid(child.ppid)).take(MAX_TREE_DEPTH)
}

/// Returns the process that stands for a service: the master of a worker, or else the process itself.
#[must_use]
pub fn main_process<'a>(sample: &'a Sample, process: &'a Arc<Process>) -> &'a Arc<Process> {
    let info = &process.info;
    // An interpreter's name does not identify the program that it runs.
    let is_generic = || {
        [Role::Shell, Role::Runtime]
            .into_iter()
            .any(|role| Catalog::current().has_role(info.display_name(), role))
    };
    let runs_same_program = |parent: &&Arc<Process>| {
        parent.info.name == info.name && (parent.info.command == info.command || !is_generic())
    };
    ancestors(sample, process)
        .take_while(runs_same_program)
        .last()
        .unwrap_or(process)
}

/// Returns the container with a full ID, unless qd itself runs in it.
///
/// `name_of` returns the name of the container with a full ID.
pub fn container_entity(sample: &Sample, id: &str, name_of: &dyn Fn(&str) -> Option<String>) -> Option<Entity> {
    let own = sample.process_by_pid(sample.machine.sampler_pid);
    (own.and_then(|own| own.info.container_id()) != Some(id)).then(|| {
        let name = name_of(id).unwrap_or_else(|| short_container_id(id).to_owned());
        Entity::new(EntityKind::Container, name)
    })
}

/// Returns a process's container, or the unit that exists to run it, or else its program.
///
/// `name_of` returns the name of the container with a full ID.
pub fn service_entity(sample: &Sample, process: &Arc<Process>, name_of: &dyn Fn(&str) -> Option<String>) -> Entity {
    if let Some(id) = process.info.container_id()
        && let Some(container) = container_entity(sample, id, name_of)
    {
        return container;
    }
    let main = main_process(sample, process);
    let main = master(sample, main).unwrap_or(main);
    if let Some(unit) = own_unit(sample, main) {
        return Entity::new(EntityKind::Unit, unit);
    }
    let script = script(main).and_then(|path| path.rsplit('/').next());
    let mut entity = Entity::new(EntityKind::Program, script.unwrap_or(main.info.display_name()));
    let mut hasher = DefaultHasher::new();
    main.info.command.hash(&mut hasher);
    // A restart keeps the parent and the command. The hash is too short to confirm a guess of a secret in that.
    entity.instance = format!("{}-{:x}", main.ppid, hasher.finish() as u16);
    // The process of a stored finding lacks its application.
    let sampled = sample.process(main.id).unwrap_or(main);
    let Some(application) = sampled.info.application.as_deref() else {
        return entity;
    };
    let directory = application.strip_prefix('/');
    if directory.is_some() && !has_generic_name(main) {
        // The directory may hold other programs too, so `shop.py` in two of them is two services with its own name.
        application.hash(&mut hasher);
        entity.instance = format!("{}-{:x}", main.ppid, hasher.finish() as u16);
    } else {
        directory.unwrap_or(application).clone_into(&mut entity.name);
        entity.instance.push_str(APPLICATION_SUFFIX);
    }
    entity
}

/// Returns the server that has started a process as one of its workers, as Postfix's master starts smtp.
pub(crate) fn master<'a>(sample: &'a Sample, process: &Process) -> Option<&'a Arc<Process>> {
    let parent = sample.process_by_pid(process.ppid)?;
    let path = parent.info.command.as_ref()?.first()?;
    let is_master = Catalog::current().by_executable(path)?.has_role(Role::Master);
    (is_master && parent.info.unit == process.info.unit).then_some(parent)
}

/// Returns the unit of a main process, if the unit exists to run it.
///
/// A job of cron or a child of supervisord is in its parent's unit. So is an orphan, which is younger than the rest.
fn own_unit<'a>(sample: &Sample, main: &'a Process) -> Option<&'a str> {
    let unit = main.info.unit.as_deref().filter(|unit| unit.ends_with(".service"))?;
    let is_in_unit = |other: &&Arc<Process>| other.info.unit == main.info.unit;
    let is_older =
        |other: &&Arc<Process>| other.id.start_ticks < main.id.start_ticks && other.info.name != main.info.name;
    let parents = ancestors(sample, main).take_while(is_in_unit);
    let elders = sample.processes.iter().filter(is_older).filter(is_in_unit);
    parents.chain(elders).all(|other| is_wrapper(other)).then_some(unit)
}

/// Returns whether a process only starts a service and waits for it.
fn is_wrapper(process: &Process) -> bool {
    let name = process.info.name.split(' ').next().unwrap_or_default();
    name.ends_with(".sh")
        || [Role::Shell, Role::Wrapper]
            .into_iter()
            .any(|role| Catalog::current().has_role(name, role))
}
