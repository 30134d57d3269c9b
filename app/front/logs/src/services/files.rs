//! The files of a service's logs: which can be read, which are read already, and which rotation has left.

use std::{
    collections::HashSet,
    io,
    path::{Path, PathBuf},
};

use qd_logs_view::{View, is_location};
use qd_root::files;
use qd_service_logs::{OpenLog, check_mount, describe_error, unrotated};

/// Removes the files that cannot be opened, and returns a message for each.
pub(crate) fn remove_unreadable(locations: &mut Vec<String>) -> Vec<String> {
    let mut problems = Vec::new();
    locations.retain(|location| {
        let path = Path::new(location);
        let is_directory = || check_mount(path).is_ok() && files::list(path).is_ok();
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

/// What makes two locations the same log.
#[derive(PartialEq, Eq, Hash)]
enum LogKey<'a> {
    /// A device and an inode.
    File(u64, u64),
    Text(&'a str),
}

impl<'a> LogKey<'a> {
    fn new(location: &'a str) -> Self {
        let path = Path::new(location);
        let is_file = !is_location(location) && qd_os::remote::check(path).is_ok();
        match is_file.then(|| files::metadata(path)) {
            Some(Ok(info)) => Self::File(info.device, info.inode),
            _ => Self::Text(location),
        }
    }
}

/// Returns the locations of services, without those that repeat another or that the `named` files and directories have.
pub(crate) fn without_repeats(locations: &[String], named: &[String]) -> Vec<String> {
    if locations.is_empty() {
        return Vec::new();
    }
    let named = HashSet::<LogKey<'_>>::from_iter(named.iter().map(|location| LogKey::new(location)));
    let mut seen = HashSet::new();
    let mut kept = Vec::new();
    for location in locations {
        let key = LogKey::new(location);
        let parent = location.rsplit_once('/').filter(|_| !is_location(location));
        let is_named = named.contains(&key) || parent.is_some_and(|(parent, _)| named.contains(&LogKey::new(parent)));
        if !is_named && seen.insert(key) {
            kept.push(location.clone());
        }
    }
    kept
}

/// Adds the rotated files of those locations that are files. Call it after all other sources have been added.
pub(crate) fn add_rotations(view: &View, locations: &[String], now: &qd_core::TimeContext) {
    for location in locations.iter().filter(|location| !is_location(location)) {
        view.add_rotations(Path::new(location), list_rotations, now);
    }
}

/// Lists through the root view, and fails where [`qd_service_logs::rotations`] would find nothing.
fn list_rotations(log: &Path) -> io::Result<Vec<PathBuf>> {
    let (Some(directory), Some(own)) = (log.parent(), log.file_name().and_then(|name| name.to_str())) else {
        return Ok(Vec::new());
    };
    // A descriptor stands for a file whose directory is out of reach.
    if directory.starts_with("/proc") && directory.ends_with("fd") {
        return Ok(Vec::new());
    }
    let names = files::list(directory)?.into_iter();
    let rotated = names.filter(|name| name.to_str().is_some_and(|name| is_same_log(name, own)));
    Ok(rotated.map(|name| directory.join(name)).collect())
}

/// Returns whether `name` is another file of the log that a service writes as `own`.
fn is_same_log(name: &str, own: &str) -> bool {
    let is_same_instance = |stem: &str| {
        let rest = name.strip_prefix(stem);
        rest.is_some_and(|rest| rest.starts_with(['.', '-', '_']))
    };
    name != own && unrotated(name) == unrotated(own) && instance_stem(own).is_none_or(is_same_instance)
}

/// Returns the stem of a name such as `redis.6379.log`. In a file that is being written, such a number is a port or a
/// version. Only java.util.logging counts its rotations there, and it writes to number 0.
fn instance_stem(name: &str) -> Option<&str> {
    let (stem, extension) = name.rsplit_once('.')?;
    let (_, number) = stem.rsplit_once('.')?;
    let is_instance = number.parse::<u16>().is_ok_and(|number| number > 0);
    (is_instance && extension.starts_with(char::is_alphabetic)).then_some(stem)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotated_files_belong_to_a_log_and_other_instances_do_not() {
        for (own, name, expected) in [
            ("app.log", "app.log.1", true),
            ("app.log", "app.log.12.gz", true),
            ("app.log", "app.log-20270101.zst", true),
            ("app.log", "app-2027-01-01T10-00-00.000.log.gz", true),
            ("app.log.1", "app.log", true),
            ("app.0.log", "app.1.log", true),
            ("pg-2027-01-02_000000.log", "pg-2027-01-01_000000.log", true),
            ("redis.6379.log", "redis.6379.log.1", true),
            ("redis.6379.log", "redis.6380.log", false),
            ("php8.1.log", "php8.12.log.1", false),
            ("app.log", "app.log", false),
            ("app.log", "app-2.log", false),
            ("app.log", "app.log.pos", false),
        ] {
            assert_eq!(is_same_log(name, own), expected, "{own} and {name}");
        }
    }
}
