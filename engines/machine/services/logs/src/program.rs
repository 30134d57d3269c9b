//! Decides which program's messages a log has.

use qd_catalog::{Catalog, Program, Role};
use qd_host_model::ProcessInfo;

/// Chooses between the programs that a log may have the messages of, or else returns the first.
///
/// A user's own service is more specific than the server that runs it, and a server is more so than its runtime.
pub fn most_specific(programs: impl IntoIterator<Item = &'static Program>) -> Option<&'static Program> {
    let rank = |program: &&Program| (!program.is_user_defined, !program.is_service());
    programs.into_iter().min_by_key(rank)
}

/// Returns the program whose messages the log at `path` has, given the process that writes it.
#[must_use]
pub fn program_of_log(path: &str, writer: Option<&ProcessInfo>) -> Option<&'static Program> {
    let catalog = Catalog::current();
    // These write the messages of others.
    let is_author = |program: &&Program| {
        let has_own_messages = program.is_service() || program.has_role(Role::Runtime);
        has_own_messages && !program.has_role(Role::Supervisor) && !program.has_role(Role::LogCollector)
    };
    let running = writer.and_then(|writer| catalog.by_process(writer)).filter(is_author);
    most_specific(running.into_iter().chain(catalog.by_log(path)))
}
