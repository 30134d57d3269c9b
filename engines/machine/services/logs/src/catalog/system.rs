//! Adds the journal and the logs in /var/log to the services.

use std::{collections::HashSet, io, path::Path};

use qd_service_catalog::{Service, ServiceCatalog, ServiceKind};

use crate::{JOURNAL, describe_error, system_logs};

/// Adds the journal, if there is one, and the logs in `directory`. Call it after all services have been added.
pub fn add_system_logs(catalog: &mut ServiceCatalog, directory: &Path, has_journal: bool) {
    if has_journal {
        let journal = Service::new(ServiceKind::System, "journal", vec![JOURNAL.to_owned()]);
        catalog.services.push(journal);
    }
    let logs = system_logs(directory).unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            let gap = format!("cannot list {}: {}", directory.display(), describe_error(&error));
            catalog.gaps.push(gap);
        }
        Vec::new()
    });
    let claimed: HashSet<_> = (catalog.services.iter())
        .flat_map(|service| service.locations.clone())
        .collect();
    for log in logs {
        let is_listed = log.current_paths.iter().any(|path| !claimed.contains(path));
        add_to_instances(&mut catalog.services, &log.paths);
        // The first alias is the name of its unit or program, which the name that is shown may hide.
        let is_owner = |service: &&mut Service| {
            let is_named = service.name == log.name || service.aliases.first() == Some(&log.name);
            is_named && service.kind != ServiceKind::Container
        };
        match catalog.services.iter_mut().find(is_owner) {
            // The files that a service has open are better evidence than a name.
            Some(owner)
                if owner.kind != ServiceKind::System && owner.locations.iter().any(|at| at.starts_with('/')) => {}
            Some(owner) => {
                owner.locations.extend(log.paths);
                owner.is_listed |= is_listed;
            }
            None => {
                let mut service = Service::new(ServiceKind::System, &log.name, log.paths);
                service.is_listed = is_listed;
                catalog.services.push(service);
            }
        }
    }
}

/// Gives a unit such as `postgresql@15-main` the files named `postgresql-15-main.*`, if it has stopped and so has none open.
fn add_to_instances(services: &mut [Service], paths: &[String]) {
    let is_instance = |service: &&mut Service| service.kind == ServiceKind::Unit && service.name.contains('@');
    for unit in services.iter_mut().filter(is_instance) {
        if unit.locations.iter().all(|location| !location.starts_with('/')) {
            let prefix = format!("{}.", unit.name.replace('@', "-"));
            let is_own = |path: &&String| path.rsplit('/').next().is_some_and(|name| name.starts_with(&prefix));
            unit.locations.extend(paths.iter().filter(is_own).cloned());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stopped_instance_gets_only_the_files_with_its_name() {
        let unit = |name| Service::new(ServiceKind::Unit, name, Vec::new());
        let mut services = [unit("postgresql@15-main"), unit("postgresql@15-mai")];
        let paths =
            ["postgresql-15-main.log", "postgresql-16-main.log"].map(|name| format!("/var/log/postgresql/{name}"));
        add_to_instances(&mut services, &paths);
        assert_eq!(services[0].locations, paths[..1]);
        assert!(services[1].locations.is_empty());
    }
}
