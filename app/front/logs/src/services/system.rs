//! Adds the journal and the logs in /var/log to the services.

use std::{
    collections::HashSet,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use qd_pane::{
    choice::system_path,
    service_logs::{Service, ServiceCatalog, ServiceKind, has_journal},
};
use qd_root::files;

const MAX_DIRECTORY_ENTRIES: usize = 2000;
/// The text logs that have no extension.
const PLAIN_NAMES: [&str; 7] = ["cron", "current", "mail", "maillog", "messages", "secure", "syslog"];
/// Directories that hold no text, or the logs of containers.
const SKIPPED_NAMES: [&str; 5] = ["containers", "journal", "pods", "private", "sysstat"];
/// A file that has not been written for this long does not describe the running machine.
pub(crate) const MAX_LOG_AGE: Duration = Duration::from_secs(7 * 24 * 3600);
/// The starts of the names of logs and directories that package managers and installers write.
pub(crate) const INSTALLER_NAMES: [&str; 16] = [
    "alternatives",
    "anaconda",
    "apk",
    "apt",
    "bootstrap",
    "cloud-init",
    "dist-upgrade",
    "dnf",
    "dpkg",
    "fontconfig",
    "hawkey",
    "installer",
    "pacman",
    "unattended-upgrades",
    "yum",
    "zypp",
];

fn file_name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    super::check_mount(directory)?;
    let mut names = files::list(directory)?;
    // Rotated copies must not crowd out the current logs.
    names.sort_by_cached_key(|name| (!has_log_name(Path::new(name)), name.clone()));
    Ok(names
        .iter()
        .take(MAX_DIRECTORY_ENTRIES)
        .map(|name| directory.join(name))
        .collect())
}

fn has_log_name(path: &Path) -> bool {
    let name = file_name(path);
    PLAIN_NAMES.contains(&name)
        || [".log", "_log", "mainlog", ".err", ".out"]
            .iter()
            .any(|end| name.ends_with(end))
}

/// Returns a log itself, or the logs in a directory. An unreadable or hung directory stands for its logs.
fn logs_at(path: &Path) -> Vec<PathBuf> {
    if is_hung(path) {
        return vec![path.to_owned()];
    }
    let mut paths = match path.is_dir().then(|| entries(path)) {
        Some(Ok(entries)) => entries,
        Some(Err(_)) => return vec![path.to_owned()],
        None => vec![path.to_owned()],
    };
    let may_be_file = |path: &Path| is_hung(path) || files::metadata(path).is_ok_and(|info| info.is_file);
    paths.retain(|path| has_log_name(path) && may_be_file(path));
    paths
}

fn is_hung(path: &Path) -> bool {
    super::check_mount(path).is_err()
}

fn is_current(path: &Path) -> bool {
    is_hung(path)
        || files::metadata(path).is_ok_and(|info| {
            let age = info.modified.and_then(|time| time.elapsed().ok());
            info.is_dir || info.len > 0 && age.unwrap_or_default() < MAX_LOG_AGE
        })
}

pub(super) fn add_logs(catalog: &mut ServiceCatalog) {
    if has_journal() {
        catalog.services.push(Service::new(
            ServiceKind::System,
            "journal",
            vec![super::JOURNAL.to_owned()],
        ));
    }
    let directory = system_path("var/log");
    let paths = entries(&directory).unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            catalog.gaps.push(format!(
                "cannot list {}: {}",
                directory.display(),
                super::describe(&error)
            ));
        }
        Vec::new()
    });
    let claimed: HashSet<_> = catalog
        .services
        .iter()
        .flat_map(|it| &it.locations)
        .map(PathBuf::from)
        .collect();
    for path in paths.iter().filter(|path| !SKIPPED_NAMES.contains(&file_name(path))) {
        let (name, logs) = (file_name(path).trim_end_matches(".log"), logs_at(path));
        let is_listed = logs.iter().any(|log| !claimed.contains(log) && is_current(log))
            && !INSTALLER_NAMES.iter().any(|installer| name.starts_with(installer));
        let locations = Vec::from_iter(logs.iter().map(|log| log.display().to_string()));
        let is_owner = |service: &&mut Service| service.name == name && service.kind != ServiceKind::Container;
        match catalog.services.iter_mut().find(is_owner) {
            _ if logs.is_empty() => {}
            // The files that a service has open are better evidence than a name.
            Some(owner)
                if owner.kind != ServiceKind::System && owner.locations.iter().any(|it| it.starts_with('/')) => {}
            Some(owner) => {
                owner.locations.extend(locations);
                owner.is_listed |= is_listed;
            }
            None => {
                let mut service = Service::new(ServiceKind::System, name, locations);
                service.is_listed = is_listed;
                catalog.services.push(service);
            }
        }
    }
}
