//! Names the running process that holds the lock in a service's error.
//!
//! The error's path and numbers are only compared with those of the processes. No file that it names is opened.

use std::{collections::BTreeSet, path::Path};

use qd_catalog::Catalog;
use qd_diagnosis::text;
use qd_host_model::{
    Process,
    evidence::{ErrorClass, ErrorMessage},
};
use qd_inspect::ProcessDir;
use qd_watch_rules::{gist, quote};

use crate::{
    scene::{Scene, Service},
    suspect::Suspect,
};

/// These bound the search on a crowded machine.
const MAX_PROCESSES: usize = 2000;
const MAX_DESCRIPTORS: usize = 256;
const MAX_NAME_CHARS: usize = 40;
/// The directories in which unrelated programs keep their locks.
const SHARED_DIRECTORIES: [&str; 8] = [
    "/",
    "/run",
    "/run/lock",
    "/var/run",
    "/var/lock",
    "/tmp",
    "/var/tmp",
    "/dev/shm",
];

/// A running process outside the service.
#[derive(Default)]
struct Candidate {
    pid: u32,
    name: String,
    /// Whether it runs the program that logged the error, or one that the error names.
    is_related: bool,
    arguments: Vec<String>,
    open_files: Vec<String>,
    /// The device and inode of the file with the error's path, if the kernel lists a lock of its own on that.
    locked_file: Option<String>,
}

/// The evidence that a process holds a lock, weakest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Holding {
    /// It uses the directory that the lock protects.
    UsesDirectory,
    /// The error has its pid.
    Named,
    Kernel,
}

impl Candidate {
    fn read(process: &Process, service: &Service, error: &ErrorMessage) -> Self {
        let (directory, catalog) = (ProcessDir::new(process.id.pid), Catalog::current());
        let name = process.info.display_name();
        let has_name = |text: &str| {
            text.split(|letter: char| !letter.is_alphanumeric())
                .any(|word| word == name)
        };
        let program = catalog.by_process(&process.info);
        let is_author = program.is_some() && catalog.classify(program, None, &error.text).is_stated;
        let descriptors = match &error.path {
            Some(_) => directory.descriptors(MAX_DESCRIPTORS).unwrap_or_default(),
            None => Vec::new(),
        };
        let locked_file = descriptors
            .iter()
            .filter(|(_, target)| error.path.as_ref() == Some(target))
            .find_map(|(number, _)| locked_inode(&directory.text(&format!("fdinfo/{number}"))));
        Self {
            pid: process.id.pid,
            name: quote(name, MAX_NAME_CHARS),
            is_related: is_author || has_name(&service.entity.name) || has_name(&error.text),
            arguments: process.info.command.iter().flatten().cloned().collect(),
            locked_file,
            open_files: descriptors.into_iter().map(|(_, target)| target).collect(),
        }
    }

    fn holding(&self, error: &ErrorMessage) -> Option<Holding> {
        if self.locked_file.is_some() {
            return Some(Holding::Kernel);
        }
        // A pid may be another machine's, or have been used again.
        if !self.is_related {
            return None;
        }
        if named_pid(&error.text) == Some(self.pid) {
            return Some(Holding::Named);
        }
        let directory = Path::new(error.path.as_deref()?).parent()?.to_str()?;
        let is_within = |path: &String| {
            let rest = path.strip_prefix(directory);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', ':']))
        };
        let is_user = self.open_files.iter().chain(&self.arguments).any(is_within);
        (is_user && !SHARED_DIRECTORIES.contains(&directory)).then_some(Holding::UsesDirectory)
    }
}

/// Returns `MAJOR:MINOR:INODE` from the first lock in a descriptor's `fdinfo`.
fn locked_inode(fdinfo: &str) -> Option<String> {
    let lock = fdinfo.lines().find_map(|line| line.strip_prefix("lock:"))?;
    let inode = lock.split_whitespace().find(|word| word.matches(':').count() == 2);
    inode.map(str::to_owned)
}

/// Returns the number after the last `pid` or `process` in a text.
fn named_pid(text: &str) -> Option<u32> {
    let words = Vec::from_iter(
        text.split(|letter: char| !letter.is_alphanumeric())
            .filter(|word| !word.is_empty()),
    );
    let is_label = |word: &str| word.eq_ignore_ascii_case("pid") || word.eq_ignore_ascii_case("process");
    let mut labelled = words.windows(2).rev().filter(|pair| is_label(pair[0]));
    labelled.find_map(|pair| pair[1].parse().ok())
}

/// Adds the holder of the lock in an error, if it runs. The advice is then to wait for it, and never to break the lock.
pub(crate) fn with_holder(suspect: Suspect, scene: &Scene, service: &Service, error: &ErrorMessage) -> Suspect {
    if error.class != ErrorClass::Locked || error.path.is_none() && named_pid(&error.text).is_none() {
        return suspect;
    }
    let others = scene.processes().filter(|process| !service.has_pid(process.id.pid));
    let holders = others.take(MAX_PROCESSES).filter_map(|process| {
        let candidate = Candidate::read(process, service, error);
        Some((
            candidate.holding(error)?,
            scene.sample.start_time(process.id),
            candidate,
        ))
    });
    let holders = Vec::from_iter(holders);
    // Containers of one image each lock a file of their own at the same path, and the error may be about any of them.
    let files = holders
        .iter()
        .filter_map(|(_, _, candidate)| candidate.locked_file.as_ref());
    if BTreeSet::from_iter(files).len() > 1 {
        return suspect;
    }
    // Those that started later wait for the lock too.
    let best = holders
        .into_iter()
        .max_by_key(|(holding, started, _)| (*holding, std::cmp::Reverse(*started)));
    let Some((holding, started, Candidate { pid, name, .. })) = best else {
        return suspect;
    };
    let verb = if holding == Holding::UsesDirectory {
        "probably holds"
    } else {
        "holds"
    };
    let error = gist(error);
    suspect
        .with_reason(text!(
            "{}; {} (pid {}) {} the lock",
            error.trim_end_matches('.'),
            &name,
            pid,
            verb
        ))
        .with_note(text!("{} (pid {}) has run since {}.", &name, pid, started))
        .with_advice(text!(
            "Next: `ps -fp {}`. Let it finish or stop it, and do not remove the lock while it runs.",
            pid
        ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holding(line: &str, is_related: bool, argument: &str) -> Option<Holding> {
        let candidate = Candidate {
            pid: 812,
            is_related,
            arguments: vec![argument.to_owned()],
            ..Candidate::default()
        };
        candidate.holding(&Catalog::current().read_entry(None, None, line).message)
    }

    #[test]
    fn a_lock_names_its_file_by_device_and_inode() {
        let fdinfo = "pos:\t0\nino:\t77\nlock:\t1: POSIX  ADVISORY  WRITE 812 fd:01:77 0 EOF\n";
        assert_eq!(locked_inode(fdinfo).as_deref(), Some("fd:01:77"));
        assert_eq!(locked_inode("pos:\t0\nino:\t77\n"), None);
    }

    #[test]
    fn a_related_process_holds_a_lock_by_its_pid_or_directory() {
        let line = "cannot lock /srv/repo/lock";
        assert_eq!(holding(line, true, "/srv/repo::monday"), Some(Holding::UsesDirectory));
        assert_eq!(holding(line, true, "/srv/repo2"), None);
        assert_eq!(holding(line, false, "/srv/repo"), None);
        assert_eq!(holding("cannot lock /tmp/job.lock", true, "/tmp/other"), None);
        assert_eq!(
            holding("already locked by PID 812 on web1", true, ""),
            Some(Holding::Named)
        );
        assert_eq!(holding("already locked by PID 812 on web1", false, ""), None);
    }
}
