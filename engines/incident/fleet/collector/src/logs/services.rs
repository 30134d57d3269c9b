//! Replaces the names of services in a query by the locations of their logs on this host.

use std::{cell::LazyCell, path::Path, time::Duration};

use qd_host_sampler::{Sampler, SamplerConfig};
use qd_logs_source::rotations;
use qd_service_catalog::ServiceCatalog;
use qd_service_logs::{SearchScope, add_system_logs, has_journal, logs_by_service, lookup};

use super::JOURNAL;
use crate::protocol::{LogQuery, LogSummary};

/// The start of a location that names a service. Each host looks it up by itself.
pub const SERVICE: &str = "service://";
const CONTAINER: &str = "container://";
/// The wait for the units and commands of processes, which the sampler reads in the background.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(10);

fn find_services() -> ServiceCatalog {
    let mut sampler = Sampler::new(SamplerConfig::default());
    sampler.ignore_events();
    sampler.sample();
    sampler.wait_for_workers(SAMPLE_TIMEOUT);
    let mut catalog = ServiceCatalog::default();
    let found = logs_by_service(&sampler.sample(), &SearchScope::new(&|_| true), &mut catalog.gaps);
    catalog.services.extend(found);
    add_system_logs(&mut catalog, Path::new("/var/log"), has_journal());
    catalog
}

/// Returns the paths and journals of a service, and reports the logs that cannot be read.
fn locations(catalog: &ServiceCatalog, name: &str, omissions: &mut Vec<String>) -> Vec<String> {
    let found = lookup(catalog, name).inspect_err(|error| omissions.push(error.to_string()));
    let mut locations = found.map(|service| service.locations).unwrap_or_default();
    for container in locations.extract_if(.., |location| location.starts_with(CONTAINER)) {
        omissions.push(format!(
            "cannot read {container}: the logs of containers are unsupported"
        ));
    }
    locations
}

/// Returns the query with paths and journals for its services. A name without a log stays, since a query without paths
/// would read the usual logs.
pub(super) fn resolve(query: &LogQuery, has_start: bool, summary: &mut LogSummary) -> LogQuery {
    let catalog = LazyCell::new(find_services);
    // Without a start, following shows only the last few entries.
    let reads_rotations = has_start || !query.follows;
    let mut resolved = query.clone();
    resolved.paths.clear();
    for path in &query.paths {
        let name = path.strip_prefix(SERVICE);
        let locations = name.map(|name| locations(&catalog, name, &mut summary.omissions));
        let Some(locations) = locations.filter(|locations| !locations.is_empty()) else {
            resolved.paths.push(path.clone());
            continue;
        };
        for location in locations {
            if reads_rotations && !location.starts_with(JOURNAL) {
                let files = rotations(&location).into_iter().map(|(file, _)| file);
                resolved.paths.extend(files.filter(|file| *file != location));
            }
            if !resolved.paths.contains(&location) {
                resolved.paths.push(location);
            }
        }
    }
    let gaps = LazyCell::get(&catalog).into_iter().flat_map(|catalog| &catalog.gaps);
    summary.warnings.extend(gaps.cloned());
    resolved
}
