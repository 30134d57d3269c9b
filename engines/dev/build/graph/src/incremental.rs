//! The state that commands keep beside their outputs.
//!
//! If a tool's record of finished work outlives the outputs that it describes, the tool succeeds without writing them.
//! The state of `tsc` is known to be disposable, so it is removed or invalidated. Any other file that a command wrote
//! and that is not removed with its outputs may be such a record. While one exists, the outputs stay in place.

pub(crate) mod tsc;

use std::{collections::VecDeque, fs, io, ops::RangeInclusive, os::unix::fs::MetadataExt};

use crate::{
    disk::{self, is_within, join, optional, split},
    files::Workspace,
    hash,
};

/// The number of entries that are examined in a command's directory, nearest first.
const MAX_PACKAGE_ENTRIES: usize = 50_000;
/// The same for the hidden and ignored directories above it, which all packages share.
const MAX_SHARED_ENTRIES: usize = 5_000;
/// The number of state files that are recorded for an action.
pub(crate) const MAX_STATE_FILES: usize = 32;

fn record_name(id: &str) -> String {
    format!("actions/{:.32}.state", hash::digest(id))
}

/// Returns the recorded state files of an action that still exist.
pub(crate) fn recorded(workspace: &Workspace, id: &str) -> Vec<String> {
    let mut paths: Vec<String> = disk::read_record(&workspace.state.join(record_name(id))).unwrap_or_default();
    paths.retain(|path| workspace.resolve(path).exists());
    paths
}

/// Replaces the recorded state files of an action.
pub(crate) fn record(workspace: &Workspace, id: &str, mut paths: Vec<String>) -> io::Result<()> {
    paths.sort();
    paths.dedup();
    paths.truncate(MAX_STATE_FILES);
    if paths.is_empty() {
        return optional(fs::remove_file(workspace.state.join(record_name(id)))).map(drop);
    }
    disk::write_atomic(&workspace.state, &record_name(id), &disk::encode(&paths)?)
}

/// Adds to the recorded state files of an action.
pub(crate) fn extend(workspace: &Workspace, id: &str, paths: &[String]) -> io::Result<()> {
    let mut known = recorded(workspace, id);
    if paths.iter().all(|path| known.contains(path)) {
        return Ok(());
    }
    known.extend(paths.iter().filter(|path| disk::is_normal(path)).cloned());
    record(workspace, id, known)
}

/// Lists the untracked files that changed during `period`, in `directory` and in the hidden or ignored places above it.
/// Logs and installed packages are left out.
pub(crate) fn changed_files(workspace: &Workspace, directory: &str, period: &RangeInclusive<i64>) -> Vec<String> {
    let (git, mut found) = (workspace.git(), Vec::new());
    let above = disk::parents(directory)
        .rev()
        .chain((!directory.is_empty()).then_some(""));
    for (starts, mut budget) in [
        (vec![directory], MAX_PACKAGE_ENTRIES),
        (above.collect(), MAX_SHARED_ENTRIES),
    ] {
        let mut pending: VecDeque<String> = starts.into_iter().map(str::to_owned).collect();
        while let Some(parent) = pending.pop_front().filter(|_| budget > 0) {
            let is_above = parent != directory && is_within(directory, &parent);
            for entry in fs::read_dir(workspace.resolve(&parent))
                .into_iter()
                .flatten()
                .flatten()
                .take(budget)
            {
                budget -= 1;
                let name = disk::name_to_string(&entry.file_name());
                let (path, is_hidden) = (join(&parent, &name), name.starts_with('.'));
                let is_directory = entry.file_type().is_ok_and(|kind| kind.is_dir());
                let is_skipped = disk::is_reserved(&name)
                    || matches!(name.as_str(), ".turbo" | ".bin" | ".pnpm")
                    || name.ends_with(".log")
                    || is_within(directory, &path)
                    || !is_hidden && split(&parent).1 == "node_modules"
                    || !is_hidden && is_above && !(is_directory && git.matches(&git.rules(&parent), &path, true));
                if is_skipped {
                    continue;
                }
                if is_directory {
                    pending.push_back(path);
                } else if !git.is_tracked(&path)
                    && entry
                        .metadata()
                        .is_ok_and(|it| period.contains(&disk::nanoseconds(it.ctime(), it.ctime_nsec())))
                {
                    found.push(path);
                }
            }
        }
    }
    found
}
