//! The services of this machine: their logs, their names and their rates of errors. Everything here can block.

mod file;
mod journal;
mod monitor;
mod names;
mod system;
mod tally;

use std::{io, path::Path};

pub(crate) use monitor::{Monitor, ServiceRow};
pub(crate) use names::{LookupError, lookup};
use qd_logs_view::is_location;
use qd_pane::{
    Fronts,
    service_logs::{LogReader, ServiceCatalog, ServiceFinder},
};
pub(crate) use system::{INSTALLER_NAMES, MAX_LOG_AGE};
pub(crate) use tally::Rate;

/// The location of the whole journal, and the start of a unit's.
pub(crate) const JOURNAL: &str = "journal://";

/// Finds the services of all fronts, and the system's logs.
pub(crate) fn discover(fronts: Fronts) -> ServiceCatalog {
    let mut catalog = ServiceCatalog::default();
    fronts
        .extensions::<ServiceFinder>()
        .for_each(|finder| (finder.find)(&mut catalog));
    system::add_logs(&mut catalog);
    for service in &mut catalog.services {
        // A pane's option has one location per line, so a file's name could otherwise add another.
        service
            .locations
            .retain(|location| !location.contains(char::is_control));
    }
    catalog
}

/// Returns the reader that a front has for a location's scheme.
pub(crate) fn reader(fronts: Fronts, location: &str) -> Option<&'static LogReader> {
    let (scheme, _) = location.split_once("://")?;
    fronts.extensions::<LogReader>().find(|reader| reader.scheme == scheme)
}

fn denial() -> String {
    format!(
        "permission denied; {}",
        qd_root::remedy(qd_root::Capability::DacOverride)
    )
}

/// Returns the cause of a failed read, with the remedy for a denied one.
fn describe(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::PermissionDenied => denial(),
        _ => error.to_string(),
    }
}

/// Fails if `path` is on a mount that hangs. A child process checks first, because a thread that blocks on a FUSE
/// daemon would keep a command from exiting. The thread then notices a mount that has only just stopped responding.
fn check_mount(path: &Path) -> std::io::Result<()> {
    qd_os::mounts::check(path)?;
    qd_os::remote::check(path)
}

/// Removes the files that cannot be opened, and returns a message for each.
pub(crate) fn remove_unreadable(locations: &mut Vec<String>) -> Vec<String> {
    let mut problems = Vec::new();
    locations.retain(|location| {
        let path = Path::new(location);
        let is_directory = || check_mount(path).is_ok() && qd_root::files::list(path).is_ok();
        let error = (!is_location(location) && !is_directory())
            .then(|| file::open(path).err())
            .flatten();
        problems.extend(
            error
                .iter()
                .map(|error| format!("cannot open {location}: {}", describe(error))),
        );
        error.is_none()
    });
    problems
}
