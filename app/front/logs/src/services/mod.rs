//! The services of this machine: their logs, their names and their rates of errors. Everything here can block.

mod monitor;
mod names;
mod system;

use std::path::Path;

pub(crate) use monitor::{Monitor, ServiceRow};
pub(crate) use names::{LookupError, lookup};
use qd_command::{Failure, ServiceLogLookup};
use qd_logs_view::is_location;
use qd_pane::{
    Fronts,
    service_logs::{LogReader, ServiceCatalog, ServiceFinder},
};
pub(crate) use qd_service_logs::JOURNAL;
use qd_service_logs::{OpenLog, check_mount, describe_error};

pub(crate) const LOOKUP: ServiceLogLookup = ServiceLogLookup::new(|fronts, name| {
    let service = lookup(&discover(fronts), name).map_err(Failure::usage)?;
    Ok(service.locations)
});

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

/// Removes the files that cannot be opened, and returns a message for each.
pub(crate) fn remove_unreadable(locations: &mut Vec<String>) -> Vec<String> {
    let mut problems = Vec::new();
    locations.retain(|location| {
        let path = Path::new(location);
        let is_directory = || check_mount(path).is_ok() && qd_root::files::list(path).is_ok();
        let error = (!is_location(location) && !is_directory())
            .then(|| OpenLog::open_for_user(path).err())
            .flatten();
        problems.extend(
            error
                .iter()
                .map(|error| format!("cannot open {location}: {}", describe_error(error))),
        );
        error.is_none()
    });
    problems
}
