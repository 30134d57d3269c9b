//! Lists the logs in /var/log by their names, through the root view where it must.

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use qd_catalog::Catalog;
use qd_root::files;

use crate::check_mount;

const MAX_DIRECTORY_ENTRIES: usize = 2000;
/// The text logs that have no extension.
const PLAIN_NAMES: [&str; 7] = ["cron", "current", "mail", "maillog", "messages", "secure", "syslog"];
/// Directories that hold no text, or the logs of containers.
const SKIPPED_NAMES: [&str; 5] = ["containers", "journal", "pods", "private", "sysstat"];
/// A file that has not been written for this long does not describe the running machine.
pub const MAX_LOG_AGE: Duration = Duration::from_secs(7 * 24 * 3600);

/// A log or a directory of logs in /var/log.
#[derive(Debug, Clone, Default)]
pub struct SystemLog {
    /// The name of the file without `.log`, or of the directory.
    pub name: String,
    /// Its files. A directory that is unreadable or hangs stands for its files.
    pub paths: Vec<String>,
    /// Those that describe the running machine: they are recent, and not an installer's.
    pub current_paths: Vec<String>,
}

/// Returns whether a package manager or installer writes the file or directory with this name in /var/log.
#[must_use]
pub fn is_installer_log(name: &str) -> bool {
    let program = Catalog::current().by_log(&format!("/var/log/{name}"));
    program.is_some_and(|program| program.name == "installers")
}

fn file_name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    check_mount(directory)?;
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
    check_mount(path).is_err()
}

fn is_current(path: &Path) -> bool {
    is_hung(path)
        || files::metadata(path).is_ok_and(|info| {
            let age = info.modified.and_then(|time| time.elapsed().ok());
            info.is_dir || info.len > 0 && age.unwrap_or_default() < MAX_LOG_AGE
        })
}

/// Returns the logs in a directory such as /var/log, and one level below.
pub fn system_logs(directory: &Path) -> io::Result<Vec<SystemLog>> {
    let text = |path: &PathBuf| path.display().to_string();
    let mut found = Vec::new();
    for path in entries(directory)?
        .iter()
        .filter(|path| !SKIPPED_NAMES.contains(&file_name(path)))
    {
        let name = file_name(path).trim_end_matches(".log");
        let logs = logs_at(path);
        let current = logs.iter().filter(|log| !is_installer_log(name) && is_current(log));
        found.extend((!logs.is_empty()).then(|| SystemLog {
            name: name.to_owned(),
            paths: logs.iter().map(text).collect(),
            current_paths: current.map(text).collect(),
        }));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_logs_of_installers_are_found_but_not_current() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["dpkg.log", "shop.log"] {
            std::fs::write(directory.path().join(name), "a\n").unwrap();
        }
        let logs = system_logs(directory.path()).unwrap();
        let found = Vec::from_iter(logs.iter().map(|log| (log.name.as_str(), log.current_paths.len())));
        assert_eq!(found, [("dpkg", 0), ("shop", 1)]);
    }
}
