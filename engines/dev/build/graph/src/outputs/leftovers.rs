//! The check that a run's outputs are those of a clean build.
//!
//! A command that runs among old outputs can leave a file behind that a clean build would not write, or add to an old file.
//! One that has state can also skip a file that a clean build would write. None of these can be told from a correct result
//! without running the command again elsewhere, so such a run is not cached.

use std::{
    collections::HashSet,
    fs,
    io::{self, Read, Seek, SeekFrom},
    path::Path,
};

use serde::{Deserialize, Serialize};

use super::{OutputArea, RunGuard, stem};
use crate::{
    FileKind,
    disk::{self, split},
    files::{File, Listing},
    hash,
    store::Entry,
};

/// The reason why a run's outputs may differ from those of a clean build.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UncleanError {
    #[error("{0} may be left over from an earlier build; remove it, or exclude it from `outputs`")]
    Leftover(String),
    #[error("{0} may be left over from an earlier build; remove it, or build with --clean-outputs")]
    KeptOutput(String),
    #[error("{0} still has the content of an earlier build, with more added; remove it, or build with --clean-outputs")]
    Extended(String),
    #[error("{output} was not written again, perhaps because of the state in {state}; remove that state")]
    Skipped { output: String, state: String },
}

/// The outputs of an action's last result in this checkout.
#[derive(Default, PartialEq, Serialize, Deserialize)]
struct OutputRecord {
    /// The files that the command wrote, and those that it may have skipped because of its state.
    expected: Vec<String>,
    /// The files that are named after a removed input, and that have kept their content since.
    orphans: Vec<String>,
}

/// Returns the parts of a path that stay the same when a bundler puts another hash into its name.
fn unhashed(path: &str) -> (&str, &str, Option<&std::ffi::OsStr>) {
    let (directory, name) = split(path);
    let start = name.split(['.', '-']).next().unwrap_or_default();
    (directory, start, Path::new(name).extension())
}

impl OutputArea<'_> {
    fn record_name(&self) -> String {
        format!("actions/{:.32}.outputs", hash::digest(&self.action().id))
    }

    fn read_record(&self) -> OutputRecord {
        disk::read_record(&self.workspace.state.join(self.record_name())).unwrap_or_default()
    }

    fn write_record(&self, record: &OutputRecord) -> io::Result<()> {
        disk::write_atomic(&self.workspace.state, &self.record_name(), &disk::encode(record)?)
    }

    /// Records the outputs after a restore.
    pub(super) fn record_restored(&self, entry: &Entry) -> io::Result<()> {
        let expected = Vec::from_iter(entry.files.iter().map(|file| file.path.clone()));
        let mut orphans = self.read_record().orphans;
        orphans.retain(|path| !expected.contains(path));
        self.write_record(&OutputRecord { expected, orphans })
    }

    /// Returns whether a file that is not part of a result could be the output of an earlier one. Sources and the
    /// outputs of other actions are also there in a clean build.
    pub(super) fn may_be_leftover(&self, file: &File, inputs: &Listing) -> bool {
        let is_base = |path: &str| self.matcher().include.iter().any(|pattern| pattern.base == path);
        if file.kind == FileKind::Directory && is_base(&file.path) {
            return false;
        }
        match self.owner(file) {
            Some(id) => id == self.action().id,
            None => inputs.get(&file.path).is_none() && !self.workspace.git().is_tracked(&file.path),
        }
    }

    /// Compares the outputs before and after a run, and records them for the next one.
    pub(super) fn check_clean(&self, guard: &RunGuard, after: &Listing, inputs: &Listing) -> Result<(), UncleanError> {
        let last = self.read_record();
        let is_untouched = |file: &File| guard.before.get(&file.path).is_some_and(|old| old.stamp == file.stamp);
        let orphans = find_orphans(&last, guard, after, inputs);
        let skipped = find_skipped(&last, guard, after);
        let untouched = after
            .iter()
            .find(|file| is_untouched(file) && self.may_be_leftover(file, inputs));
        let leftover = untouched.map(|file| &file.path).or(orphans.first());
        let can_clean = self.keeps_all() && guard.state.is_empty();
        let is_removable = |path: &str| can_clean && after.get(path).is_some_and(|file| self.is_own(file));
        let result = match (leftover, skipped.first().zip(guard.state.first())) {
            (Some(path), _) if is_removable(path) => Err(UncleanError::KeptOutput(path.clone())),
            (Some(path), _) => Err(UncleanError::Leftover(path.clone())),
            (None, Some((output, state))) => Err(UncleanError::Skipped {
                output: output.clone(),
                state: state.clone(),
            }),
            (None, None) => self.check_not_extended(guard, after, inputs),
        };

        let was_expected: HashSet<_> = last.expected.iter().collect();
        let is_expected = |file: &&File| {
            let is_current = was_expected.contains(&file.path) && !guard.removed_stems.contains(stem(&file.path));
            !is_untouched(file) || is_current
        };
        let present = after.iter().filter(is_expected).map(|file| file.path.clone());
        let record = OutputRecord {
            expected: present.chain(skipped).collect(),
            orphans,
        };
        if record != last {
            // An unwritable state directory is reported once, when the build starts.
            let _ = self.write_record(&record);
        }
        result
    }

    /// Fails if the command may have appended or prepended to an old output.
    fn check_not_extended(&self, guard: &RunGuard, after: &Listing, inputs: &Listing) -> Result<(), UncleanError> {
        for file in after.iter().filter(|file| file.kind != FileKind::Directory) {
            let Some(old) = guard.before.get(&file.path) else {
                continue;
            };
            let has_grown =
                old.kind == file.kind && file.kind != FileKind::Symlink && (1..file.size).contains(&old.size);
            // The copy of a source grows whenever the source does.
            let is_copy = || inputs.iter().any(|input| input.digest == file.digest);
            if has_grown && self.may_be_leftover(old, inputs) && self.extends(file, old).unwrap_or(true) && !is_copy() {
                return Err(UncleanError::Extended(file.path.clone()));
            }
        }
        Ok(())
    }

    /// Returns whether a file starts or ends with the whole content of its shorter, earlier version.
    fn extends(&self, file: &File, old: &File) -> io::Result<bool> {
        let mut content = fs::File::open(self.workspace.resolve(&file.path))?;
        // Every text ends with the content of an output that was only a line break.
        let end = (old.size > "\r\n".len() as u64).then(|| file.size - old.size);
        for start in [0].into_iter().chain(end) {
            content.seek(SeekFrom::Start(start))?;
            if hash::copy(&mut (&content).take(old.size), &mut io::sink())? == old.digest {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Lists the old outputs of removed inputs. A step such as `chmod -R` or `sed -i` makes them look newly written.
fn find_orphans(last: &OutputRecord, guard: &RunGuard, after: &Listing, inputs: &Listing) -> Vec<String> {
    let is_orphan = |file: &&File| {
        let name = stem(&file.path);
        let is_still_orphan = last.orphans.contains(&file.path) && inputs.iter().all(|input| stem(&input.path) != name);
        (is_still_orphan || guard.removed_stems.contains(name))
            && file.kind != FileKind::Directory
            && guard
                .before
                .get(&file.path)
                .is_some_and(|old| old.has_same_content(file))
    };
    after.iter().filter(is_orphan).map(|file| file.path.clone()).collect()
}

/// Lists the outputs that were missing before a run with state, and that it has neither written nor replaced.
fn find_skipped(last: &OutputRecord, guard: &RunGuard, after: &Listing) -> Vec<String> {
    if guard.state.is_empty() {
        return Vec::new();
    }
    let was_expected: HashSet<_> = last.expected.iter().collect();
    let new = after.iter().filter(|file| !was_expected.contains(&file.path));
    let replacements: HashSet<_> = new.map(|file| unhashed(&file.path)).collect();
    let is_skipped = |path: &&String| {
        let is_explained = replacements.contains(&unhashed(path)) || guard.removed_stems.contains(stem(path));
        guard.before.get(path).is_none() && after.get(path).is_none() && !is_explained
    };
    last.expected.iter().filter(is_skipped).cloned().collect()
}
