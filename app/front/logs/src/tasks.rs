//! This front's entries in the palette.

use std::{fs::DirEntry, path::Path};

use qd_pane::{
    choice::system_path,
    task::{Task, TaskFinder, Tasks},
};

const MAX_ENTRIES: usize = 2000;

pub(crate) const FILES: TaskFinder = TaskFinder::new(|| files(&system_path("var/log")));
pub(crate) const TASKS: Tasks = Tasks::new(list);

fn list() -> Vec<Task> {
    vec![
        Task::view("Logs of all services", "logs", &[("services", "true")])
            .with_detail("with their error rates")
            .with_phrases(
                "logs, service logs, app logs, log viewer, tail, tail logs, live logs, error logs, filter logs",
            ),
        Task::form("Follow a log file", "logs", "logs")
            .with_detail("asks for its path")
            .with_phrases("log file, open log file, tail log, tail file, tail f, read log, less"),
        Task::view("System log", "logs", &[])
            .with_detail("the journal or /var/log")
            .with_phrases("syslog, journal, journalctl, journald, var log"),
    ]
}

fn entries(dir: &Path) -> impl Iterator<Item = DirEntry> + use<> {
    let listing = qd_os::remote::check(dir).and_then(|()| std::fs::read_dir(dir));
    listing.into_iter().flatten().flatten().take(MAX_ENTRIES)
}

/// Returns a task for each current log in `dir` and its subdirectories.
fn files(dir: &Path) -> Vec<Task> {
    let subdirectories = entries(dir).filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    let all = entries(dir).chain(subdirectories.flat_map(|entry| entries(&entry.path())));
    let files = all
        .take(MAX_ENTRIES)
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_file()));
    let task = |entry: DirEntry| {
        let path = entry.path();
        let name = path.strip_prefix(dir).ok()?.to_str()?;
        let stem = name.strip_suffix(".log").or_else(|| name.strip_suffix("_log"));
        let stem = stem.or_else(|| {
            ["cron", "maillog", "messages", "secure", "syslog"]
                .contains(&name)
                .then_some(name)
        })?;
        let task = Task::view(format!("/var/log/{name}"), "logs", &[("path", path.to_str()?)]);
        Some(task.with_phrases("log, tail log, log file").with_subject(stem))
    };
    let mut tasks = Vec::from_iter(files.filter_map(task));
    tasks.sort_by(|a, b| a.title.cmp(&b.title));
    tasks
}
