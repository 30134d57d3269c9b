//! The services of this machine: their logs, their names and their rates of errors. Everything here can block.

mod files;
mod monitor;
mod operands;

pub(crate) use files::{add_rotations, remove_unreadable, without_repeats};
pub(crate) use monitor::{Monitor, ServiceRow};
pub(crate) use operands::Operands;
use qd_command::{Failure, ServiceLogLookup};
use qd_pane::{
    Fronts,
    choice::system_path,
    service_logs::{LogReader, ServiceCatalog, ServiceFinder, has_journal},
};
use qd_service_logs::add_system_logs;
pub(crate) use qd_service_logs::{JOURNAL, LookupError, lookup};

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
    add_system_logs(&mut catalog, &system_path("var/log"), has_journal());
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
