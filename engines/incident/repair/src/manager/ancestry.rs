//! Follows a process to the one that its manager has started.

use std::sync::Arc;

use qd_catalog::{Catalog, Role};
use qd_host_model::{Process, Sample};
use qd_services::ancestors;

/// Returns whether a process has a role. A script has its own name, and the role of its interpreter.
pub(super) fn has_role(process: &Process, role: Role) -> bool {
    let first_word = process.info.command.iter().flatten().next();
    let executable = first_word.and_then(|path| path.rsplit('/').next());
    // npm sets a title such as `npm start`.
    let mut names = [process.info.name.as_str()]
        .into_iter()
        .chain(executable)
        .filter_map(|name| name.split(' ').next());
    names.any(|name| Catalog::current().has_role(name, role))
}

/// Returns whether a process only starts a program and waits for it.
pub(super) fn is_launcher(process: &Process) -> bool {
    let is_wrapper = has_role(process, Role::Shell) || has_role(process, Role::Wrapper);
    is_wrapper && !has_role(process, Role::Supervisor)
}

/// Returns a process and its ancestors, for as long as those are accepted.
pub(super) fn chain<'a>(
    sample: &'a Sample,
    process: &'a Arc<Process>,
    accept: impl Fn(&Process) -> bool,
) -> Vec<&'a Arc<Process>> {
    let parents = ancestors(sample, process).take_while(|parent| accept(parent));
    std::iter::once(process).chain(parents).collect()
}

/// Returns whether a process has this pid, or descends from the one that has it.
pub(super) fn is_in_tree(sample: &Sample, process: &Process, root: u32) -> bool {
    process.id.pid == root || ancestors(sample, process).any(|parent| parent.id.pid == root)
}

/// Returns the live processes that are not in a container, other than the one that qd itself may run in.
pub(super) fn local_processes(sample: &Sample) -> impl Iterator<Item = &Arc<Process>> {
    let own = sample.process_by_pid(std::process::id());
    let container = own.and_then(|own| own.info.container_id());
    let is_local = move |process: &&Arc<Process>| process.state != 'Z' && process.info.container_id() == container;
    sample.processes.iter().filter(is_local)
}
