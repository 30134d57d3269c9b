//! Finds the logs that a query reads.

use std::{
    collections::HashSet,
    fs::{self, File},
    io::{self, Read},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Duration,
};

use qd_core::Timestamp;
pub use qd_logs_source::is_compressed;
use qd_logs_view::remote;

use super::SERVICE;
use crate::protocol::{LogQuery, LogSummary};

/// The start of a journal's location.
pub const JOURNAL: &str = "journal://";
/// The files that are read if a query names none.
pub const DEFAULT_FILES: [&str; 7] = [
    "/var/log/*.log",
    "/var/log/*/*.log",
    "/var/log/*/*_log",
    "/var/log/syslog",
    "/var/log/messages",
    "/var/log/secure",
    "/var/log/maillog",
];
/// The files in `/var/log` to which a syslog daemon copies the journal.
pub const JOURNAL_COPIES: [&str; 10] = [
    "syslog",
    "messages",
    "secure",
    "maillog",
    "auth.log",
    "kern.log",
    "daemon.log",
    "user.log",
    "cron.log",
    "mail.log",
];
/// Files of which one is readable if the system's journal is.
pub const JOURNAL_FILES: [&str; 2] = ["/run/log/journal/*/system.journal", "/var/log/journal/*/system.journal"];
/// How much of a journal is read if a query has no start.
pub const JOURNAL_PERIOD: Duration = Duration::from_secs(3600);
/// The warning about that limit.
pub const JOURNAL_WARNING: &str = "only the journal's last hour was read; set a start time for more";
/// The end of the patterns of a usual log's rotated copies.
pub const ROTATED_SUFFIX: &str = "[.-][0-9]*";
/// Directories that are closed on most hosts, and have none of the usual logs.
const PRIVATE_DIRECTORIES: [&str; 3] = ["/var/log/private", "/var/log/lost+found", "/var/log/journal"];
/// The start of the note about usual logs that cannot be read.
const SUDO_NOTE: &str = "some logs need sudo, and were not read";
/// The most files in one query, newest first.
const MAX_FILES: usize = 256;
const HEAD_BYTES: usize = 512;

/// The logs of a query.
#[derive(Clone, Default)]
pub(super) struct Sources {
    pub(super) files: Vec<PathBuf>,
    /// The units of journals. An empty name is the whole journal.
    pub(super) units: Vec<String>,
}

fn matching(pattern: &str) -> Vec<PathBuf> {
    // As in a shell, wildcards do not match hidden names. glob's own option for that also hides them from `.*`.
    let is_visible = |path: &PathBuf| path.to_string_lossy().matches("/.").count() <= pattern.matches("/.").count();
    glob::glob(pattern)
        .into_iter()
        .flatten()
        .flatten()
        .filter(is_visible)
        .collect()
}

/// Returns the directories in which a pattern cannot be expanded.
fn denied_directories(pattern: &str) -> Vec<PathBuf> {
    Vec::from_iter(remote::parent_patterns(pattern).flat_map(|(parent, is_listed)| {
        let is_closed = move |path: &Path| path.join(".").metadata().is_err() || is_listed && path.read_dir().is_err();
        matching(parent)
            .into_iter()
            .filter(move |path| path.is_dir() && is_closed(path))
    }))
}

/// Reports the usual logs that cannot be read, which may include [`JOURNAL`]. That is only a warning if a syslog
/// daemon's copy of it is among the files that are `read`.
pub fn report_denied<'a>(mut denied: Vec<String>, mut read: impl Iterator<Item = &'a str>, summary: &mut LogSummary) {
    if let Some(index) = denied.iter().position(|name| name == JOURNAL)
        && let Some(copy) = read.find(|path| ["/var/log/syslog", "/var/log/messages"].contains(path))
    {
        denied.remove(index);
        summary
            .warnings
            .push(format!("the journal needs sudo, so its copy {copy} was read"));
    }
    denied.retain(|path| !PRIVATE_DIRECTORIES.contains(&path.as_str()));
    denied.sort();
    denied.dedup();
    summary
        .omissions
        .extend((!denied.is_empty()).then(|| format!("{SUDO_NOTE}: {}", denied.join(", "))));
}

/// Returns whether a file's first bytes are those of a log. Truncation leaves NULs before the first line, and a crash
/// after any.
pub fn is_text(head: &[u8]) -> bool {
    let mut line = head
        .iter()
        .take(HEAD_BYTES)
        .skip_while(|byte| **byte == 0)
        .take_while(|byte| **byte != b'\n');
    line.all(|byte| *byte != 0)
}

fn is_log(path: &Path) -> io::Result<bool> {
    let mut head = Vec::new();
    File::open(path)?.take(HEAD_BYTES as u64).read_to_end(&mut head)?;
    Ok(remote::is_log(&path.to_string_lossy(), &head) || is_text(&head))
}

/// Lists the files of a directory and of those in it. One that cannot be listed is returned as if it had been named.
fn list(directory: &Path, depth: usize, files: &mut Vec<(PathBuf, bool)>, summary: &mut LogSummary) {
    let Ok(entries) = fs::read_dir(directory) else {
        return files.push((directory.to_owned(), true));
    };
    for path in entries.flatten().map(|entry| entry.path()) {
        match (path.is_dir(), depth) {
            _ if path
                .file_name()
                .is_some_and(|name| name.as_encoded_bytes().starts_with(b".")) => {}
            (false, _) => files.push((path, false)),
            (true, 0) => list(&path, 1, files, summary),
            (true, _) => summary
                .omissions
                .push(format!("{} was not read: it is too deep", path.display())),
        }
    }
}

/// Returns the logs that the processes of this mount namespace have open.
fn open_logs() -> Vec<PathBuf> {
    let own = fs::read_link("/proc/self/ns/mnt").ok();
    let is_neighbour = |pid: &u32| fs::read_link(format!("/proc/{pid}/ns/mnt")).ok() == own;
    let neighbours = qd_os::process::pids().filter(is_neighbour);
    let descriptors =
        neighbours.flat_map(|pid| fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().take(4096));
    let targets = descriptors.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
    let is_log = |path: &PathBuf| path.is_absolute() && qd_host_discovery::is_log_name(&path.to_string_lossy());
    targets.filter(is_log).collect()
}

impl Sources {
    /// Finds a query's logs. `since` is on the host's clock.
    pub(super) fn find(query: &LogQuery, since: Option<Timestamp>, summary: &mut LogSummary) -> Self {
        let mut sources = Self::default();
        // Each file, and whether it was named itself.
        let mut files = Vec::new();
        if query.paths.is_empty() {
            files.extend(sources.add_defaults(since).into_iter().map(|path| (path, false)));
            files.extend(
                DEFAULT_FILES
                    .into_iter()
                    .flat_map(denied_directories)
                    .map(|path| (path, true)),
            );
        }
        for text in &query.paths {
            if let Some(unit) = text.strip_prefix(JOURNAL) {
                sources.units.push(unit.to_owned());
                continue;
            }
            // The look-up has reported why this service has no log.
            if text.starts_with(SERVICE) {
                continue;
            }
            let home = text.strip_prefix("~/").zip(std::env::home_dir());
            let path = home.map_or_else(|| PathBuf::from(text), |(rest, home)| home.join(rest));
            let found = if path.exists() {
                Vec::new()
            } else {
                let pattern = path.to_string_lossy();
                files.extend(denied_directories(&pattern).into_iter().map(|path| (path, true)));
                matching(&pattern)
            };
            for path in if found.is_empty() { vec![path] } else { found } {
                let before = files.len();
                list(&path, 0, &mut files, summary);
                summary
                    .omissions
                    .extend((files.len() == before).then(|| format!("{} has no files", path.display())));
            }
        }
        let unreadable = sources.add_files(files, since, summary);
        let mut denied = Vec::new();
        for (path, error) in unreadable {
            if query.paths.is_empty() && error.kind() == io::ErrorKind::PermissionDenied {
                denied.push(path.display().to_string());
            } else {
                summary
                    .omissions
                    .push(format!("cannot read {}: {error}", path.display()));
            }
        }
        if query.paths.is_empty() && sources.units.is_empty() && Path::new("/run/systemd/journal").exists() {
            let exists = |pattern: &&str| !matching(pattern).is_empty() || !denied_directories(pattern).is_empty();
            denied.extend(JOURNAL_FILES.iter().any(exists).then(|| JOURNAL.to_owned()));
        }
        report_denied(denied, sources.files.iter().filter_map(|path| path.to_str()), summary);
        if query.paths.is_empty() && sources.files.is_empty() && sources.units.is_empty() {
            summary
                .warnings
                .push("no readable log was found; name a path".to_owned());
        }
        sources
    }

    /// Adds the journal if it is readable, and returns the usual files.
    fn add_defaults(&mut self, since: Option<Timestamp>) -> Vec<PathBuf> {
        let mut files = Vec::from_iter(DEFAULT_FILES.into_iter().flat_map(matching).chain(open_logs()));
        let mut journals = JOURNAL_FILES.into_iter().flat_map(matching);
        if Path::new("/run/systemd/journal").exists() && journals.any(|path| File::open(path).is_ok()) {
            self.units.push(String::new());
            files.retain(|path| {
                !JOURNAL_COPIES
                    .iter()
                    .any(|name| *path == Path::new("/var/log").join(name))
            });
        }
        files.sort();
        files.dedup();
        let rotated = |path: &PathBuf| matching(&(glob::Pattern::escape(&path.to_string_lossy()) + ROTATED_SUFFIX));
        files.extend(Vec::from_iter(
            files.iter().filter(|_| since.is_some()).flat_map(rotated),
        ));
        // A descriptor's file may be gone.
        files.retain(|path| match path.metadata() {
            Ok(info) => info.is_file(),
            Err(error) => error.kind() == io::ErrorKind::PermissionDenied,
        });
        files
    }

    /// Adds each text file once, unless it has not changed since the start. Returns why others cannot be read.
    fn add_files(
        &mut self,
        files: Vec<(PathBuf, bool)>,
        since: Option<Timestamp>,
        summary: &mut LogSummary,
    ) -> Vec<(PathBuf, io::Error)> {
        // A log's times may be in a zone that is ahead of the one in which they are read.
        let oldest = since.map(|since| since.before(Duration::from_secs(14 * 3600)).0 / 1_000_000_000);
        let (mut seen, mut found, mut unreadable) = (HashSet::new(), Vec::new(), Vec::new());
        for (path, is_named) in files {
            let is_archive = |path: &Path| is_compressed(&path.to_string_lossy());
            let checked = fs::metadata(&path).and_then(|info| match info.is_file() {
                false if is_named && info.is_dir() => Err(io::ErrorKind::PermissionDenied.into()),
                false if is_named => Err(io::Error::other("not a regular file")),
                false => Ok(None),
                true if is_archive(&path) && Some(info.mtime()) < oldest => Ok(None),
                true if is_log(&path)? || is_named => Ok(Some(info)),
                true => {
                    summary
                        .warnings
                        .push(format!("skipped {}: binary file", path.display()));
                    Ok(None)
                }
            });
            match checked {
                Ok(Some(info)) if seen.insert((info.dev(), info.ino())) => found.push((info.mtime(), path)),
                Ok(_) => {}
                Err(error) => unreadable.push((path, error)),
            }
        }
        found.sort_by_key(|(modified, _)| std::cmp::Reverse(*modified));
        if let count @ 1.. = found.len().saturating_sub(MAX_FILES) {
            summary.omissions.push(format!(
                "{count} files were left out: only the newest {MAX_FILES} are read"
            ));
        }
        self.files = found.into_iter().take(MAX_FILES).map(|(_, path)| path).collect();
        self.files.sort();
        unreadable
    }
}
