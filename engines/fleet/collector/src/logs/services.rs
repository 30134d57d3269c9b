//! Replaces the names of services in a query by the locations of their logs on this host.

use std::{cell::LazyCell, path::Path, time::Duration};

use qd_host_sampler::{Sampler, SamplerConfig};
use qd_logs_source::rotations;
use qd_service_logs::{SearchScope, ServiceLogs, logs_by_service, system_logs};

use super::JOURNAL;
use crate::protocol::{LogQuery, LogSummary};

/// The start of a location that names a service. Each host looks it up by itself.
pub const SERVICE: &str = "service://";
/// The wait for the units and commands of processes, which the sampler reads in the background.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The services of this host, and the parts of it that could not be searched.
struct HostServices {
    services: Vec<ServiceLogs>,
    gaps: Vec<String>,
}

impl HostServices {
    fn find() -> Self {
        let mut sampler = Sampler::new(SamplerConfig::default());
        sampler.ignore_events();
        sampler.sample();
        sampler.wait_for_workers(SAMPLE_TIMEOUT);
        let mut gaps = Vec::new();
        let mut services = logs_by_service(&sampler.sample(), &SearchScope::new(&|_| true), &mut gaps);
        services.retain(|service| !service.locations.is_empty());
        Self { services, gaps }
    }

    /// Returns the logs of the services with this name, or else of those with such an alias.
    fn locations(&self, name: &str) -> Vec<String> {
        let mut named = Vec::from_iter(self.services.iter().filter(|service| service.name == name));
        if named.is_empty() {
            let has_alias = |service: &&ServiceLogs| service.aliases.iter().any(|alias| alias == name);
            named.extend(self.services.iter().filter(has_alias));
        }
        let mut locations = Vec::from_iter(named.into_iter().flat_map(|service| service.locations.clone()));
        // A service that has stopped, or whose open files are hidden from this user, is found by its usual place.
        if !locations.iter().any(|location| location.starts_with('/')) {
            let usual = system_logs(Path::new("/var/log")).unwrap_or_default().into_iter();
            locations.extend(usual.filter(|log| log.name == name).flat_map(|log| log.paths));
        }
        locations
    }
}

/// Returns the query with paths and journals for its services. A name without a log stays, and is reported when the
/// sources are opened: a query without paths would read the usual logs.
pub(super) fn resolve(query: &LogQuery, has_start: bool, summary: &mut LogSummary) -> LogQuery {
    let host = LazyCell::new(HostServices::find);
    // Without a start, following shows only the last few entries.
    let reads_rotations = has_start || !query.follows;
    let mut resolved = query.clone();
    resolved.paths.clear();
    for path in &query.paths {
        let locations = path.strip_prefix(SERVICE).map(|name| host.locations(name));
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
    summary
        .warnings
        .extend(LazyCell::get(&host).iter().flat_map(|host| host.gaps.clone()));
    resolved
}
