//! Finds the settings that exist only in a running server, by the lines that it has logged.

use std::time::Duration;

use qd_catalog::RuntimeChange;
use qd_core::Timestamp;
use qd_service_logs::has_journal;

use super::{Amount, Cause, Loss};
use crate::{CommandLine, ManagedService, Verb, own_uid};

/// journalctl may have to search gigabytes, and sudo may ask for a password.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the loss if the last line that the catalogue describes is that of a change.
pub(super) fn find_loss(
    service: &ManagedService,
    change: &RuntimeChange,
    verb: Verb,
    announce: impl Fn(&CommandLine),
) -> Option<Loss> {
    let server = service
        .master()
        .filter(|_| has_journal() && !service.machine.is_scoped)?;
    let arguments = qd_inspect::ProcessDir::new(server.id.pid).command();
    if verb == Verb::Restart && change.unless.as_ref().is_some_and(|word| arguments.contains(word)) {
        return None;
    }
    let start = service.machine.sample.start_time(server.id).since(Timestamp(0));
    let needs_root = own_uid() != 0 && server.info.uid != Some(own_uid());
    let search = CommandLine::with_rights(needs_root, "journalctl", &["-q", "-o", "cat", "-r", "-n", "1"]).with(&[
        format!("--since=@{}", start.as_secs()),
        format!("--grep={}", change.pattern),
        format!("_PID={}", server.id.pid),
    ]);
    if needs_root {
        announce(&search);
    }
    let (status, line) = search.capture_within(SEARCH_TIMEOUT).ok()?;
    let is_change = change.mark.as_ref().is_none_or(|text| line.contains(text));
    (status == 0 && !line.trim().is_empty() && is_change).then(|| Loss {
        amount: Amount::Described(change.description.clone()),
        cause: Cause::NotInFiles,
        remedy: None,
    })
}
