//! Restoring an action's outputs from a stored entry.

use std::{
    collections::{BTreeSet, HashSet},
    ffi::OsString,
    fs, io,
    os::unix::{ffi::OsStringExt, fs::OpenOptionsExt},
    path::Path,
};

use super::{OutputArea, UNKNOWN_OWNER};
use crate::{
    FileKind, Reason,
    disk::{self, TempPath, context, corrupt, is_within, optional},
    files::{File, Listing},
    incremental, modes,
    store::{Entry, copy_verified},
};

/// The result of restoring an entry.
pub(crate) enum RestoreOutcome {
    /// The entry's files are in place.
    Restored {
        /// A file beside them that a clean build may not have.
        leftover: Option<String>,
    },
    /// The entry is unusable here, and nothing has changed.
    Conflict(Reason),
}

/// Returns whether a listing has the same content at a file's path, or `None` if it lacks the path.
fn has_content(listing: &Listing, file: &File) -> Option<bool> {
    listing.get(&file.path).map(|other| other.has_same_content(file))
}

impl OutputArea<'_> {
    /// Returns the reason why the command must run although it has an entry.
    pub(crate) fn conflict(&self, entry: &Entry, inputs: &Listing) -> io::Result<Option<Reason>> {
        Ok(self.find_conflict(entry, inputs, &self.list()?, self.keeps_stale()))
    }

    /// Returns whether [`Self::restore`] would succeed without creating or removing a file.
    pub(crate) fn is_restored(&self, entry: &Entry, inputs: &Listing) -> io::Result<bool> {
        let (current, keeps_stale) = (self.list()?, self.keeps_stale());
        let paths: HashSet<_> = entry.files.iter().chain(&entry.required).map(|it| &it.path).collect();
        let is_stale = |file: &File| {
            !self.keeps_all() && entry.removed.contains(&file.path)
                || !keeps_stale && !paths.contains(&file.path) && self.is_own(file)
        };
        Ok(self.find_conflict(entry, inputs, &current, keeps_stale).is_none()
            && entry.files.iter().all(|file| has_content(&current, file) == Some(true))
            && !current.iter().any(is_stale))
    }

    fn find_conflict(&self, entry: &Entry, inputs: &Listing, current: &Listing, keeps_stale: bool) -> Option<Reason> {
        let is_usable = match &entry.attributes {
            Some(attributes) => {
                let root = disk::name_to_string(self.workspace.root.as_os_str());
                attributes.root.as_ref().is_none_or(|built_in| *built_in == root)
            }
            // Such entries lack the `node_modules` below a glob that starts with a wildcard.
            None => !self
                .matcher()
                .include
                .iter()
                .any(|it| is_within(self.directory(), &it.base) && it.can_match_below(&disk::any_child(&it.base))),
        };
        if !is_usable {
            return Some(Reason::NotInCache);
        }
        // Only the command knows whether it would replace, extend or keep what something else wrote.
        let obstacle = |file: &File| {
            let is_replaceable =
                |old: &File| self.is_intact(old) && !(self.keeps_all() && file.kind == FileKind::Directory);
            let replaced = current
                .get(&file.path)
                .filter(|old| old.kind != FileKind::Directory && !self.is_exclusive(&old.path) && !is_replaceable(old));
            let above = disk::parents(&file.path).filter_map(|parent| current.get(parent));
            let above = above.filter(|old| old.kind != FileKind::Directory);
            let below = current.below(&file.path).filter(|_| file.kind != FileKind::Directory);
            let found = replaced.or_else(|| above.chain(below).find(|old| keeps_stale || !self.is_own(old)));
            found.map(|old| old.path.clone())
        };
        let missing = entry
            .required
            .iter()
            .find(|file| has_content(current, file) != Some(true));
        let changed = missing.or_else(|| entry.files.iter().find(|file| has_content(inputs, file) == Some(false)));
        let mut different = entry
            .files
            .iter()
            .filter(|file| has_content(current, file) != Some(true));
        changed
            .map(|file| file.path.clone())
            .or_else(|| different.find_map(obstacle))
            .map(Reason::FileChanged)
    }

    /// Makes the disk equal an entry, whose contents are in `blobs`. Files that are already correct stay untouched.
    pub(crate) fn restore(&self, entry: &Entry, blobs: &Path, inputs: &Listing) -> io::Result<RestoreOutcome> {
        let mut paths = HashSet::new();
        let files = entry
            .files
            .iter()
            .chain(&entry.required)
            .map(|file| (&file.path, file.kind));
        for (path, kind) in files.chain(entry.removed.iter().map(|path| (path, FileKind::Directory))) {
            let is_output = self.contains(path) || kind == FileKind::Directory && self.contains(&disk::any_child(path));
            if !disk::is_normal(path) || !is_output || !paths.insert(path.as_str()) {
                return Err(corrupt(format!("{path} is not among the action's outputs")));
            }
        }
        let (current, keeps_stale) = (self.list()?, self.keeps_stale());
        if let Some(reason) = self.find_conflict(entry, inputs, &current, keeps_stale) {
            return Ok(RestoreOutcome::Conflict(reason));
        }
        let mut staged = Vec::new();
        for file in entry
            .files
            .iter()
            .filter(|file| has_content(&current, file) != Some(true))
        {
            staged.push((file, self.stage(entry, file, blobs)?));
        }
        let mut has_changed = !staged.is_empty();
        for file in current.iter().filter(|_| !self.keeps_all()) {
            let is_removed = entry.removed.contains(&file.path) && self.owner(file).is_some();
            if is_removed || !keeps_stale && !paths.contains(file.path.as_str()) && self.is_own(file) {
                has_changed = true;
                self.remove(file)?;
            }
        }
        // Old contents go first. After a kill, they would otherwise look like edits of the new ones. Where
        // nothing may be lost, a file stays until its replacement is renamed over it.
        staged
            .iter()
            .filter_map(|(file, _)| current.get(&file.path))
            .filter(|old| !self.keeps_all() || old.kind == FileKind::Directory)
            .try_for_each(|file| self.remove(file))?;
        self.assign_restored(entry, &current);
        if let Some(attributes) = &entry.attributes {
            let _ = incremental::extend(self.workspace, &self.action().id, &attributes.state_files);
        }
        let result = self.install_all(entry, &staged);
        if has_changed {
            self.workspace.invalidate();
        }
        result?;
        if has_changed && self.action().output_paths().is_empty() {
            let _ = self.record_restored(entry);
        }
        for file in entry
            .files
            .iter()
            .filter(|file| file.kind != FileKind::Directory && inputs.get(&file.path).is_none())
        {
            if current
                .get(&file.path)
                .is_some_and(|old| old.has_same_content(file) && Some(old.mode & 0o777) != self.mode(entry, file))
            {
                self.set_mode(entry, file, &self.workspace.resolve(&file.path))?;
            }
        }
        let leftover = current.iter().find(|file| {
            // An empty directory may have been filled.
            let is_restored = paths.contains(file.path.as_str())
                || file.kind == FileKind::Directory && paths.iter().any(|path| is_within(path, &file.path));
            !is_restored
                && self.may_be_leftover(file, inputs)
                && self.workspace.resolve(&file.path).symlink_metadata().is_ok()
        });
        let leftover = leftover.map(|file| file.path.clone());
        Ok(RestoreOutcome::Restored { leftover })
    }

    /// Records the owners of an entry's files. Those that were there before and that no action created stay the user's.
    fn assign_restored(&self, entry: &Entry, before: &Listing) {
        let (mut created, mut rewritten) = (Vec::new(), Vec::new());
        for file in entry.files.iter().filter(|file| !self.is_exclusive(&file.path)) {
            let owned = match before.get(&file.path) {
                Some(old) if self.owner(old).is_some() => &mut created,
                Some(old) if self.is_intact(old) || self.owners.get(&old.path).is_none() => &mut rewritten,
                Some(_) => continue,
                None => &mut created,
            };
            owned.push((file.path.clone(), file.digest));
        }
        let _ = self.owners.assign(&self.action().id, created);
        let _ = self.owners.assign(UNKNOWN_OWNER, rewritten);
    }

    fn mode(&self, entry: &Entry, file: &File) -> Option<u32> {
        entry.mode(&file.path, file.kind, self.workspace.umask)
    }

    fn set_mode(&self, entry: &Entry, file: &File, location: &Path) -> io::Result<()> {
        let result = self.mode(entry, file).map_or(Ok(()), |mode| modes::set(location, mode));
        result.map_err(context("set the mode of", &file.path))
    }

    /// Moves staged files to their paths. Missing directories are created with their stored modes.
    fn install_all(&self, entry: &Entry, staged: &[(&File, TempPath)]) -> io::Result<()> {
        let mut directories = BTreeSet::new();
        for (file, _) in staged {
            directories.extend(disk::parents(&file.path));
            directories.extend((file.kind == FileKind::Directory).then_some(file.path.as_str()));
        }
        let mut created = Vec::new();
        for path in directories {
            let location = self.workspace.resolve(path);
            if let Some(mode) = entry.mode(path, FileKind::Directory, self.workspace.umask)
                && location.symlink_metadata().is_err()
            {
                self.create_parents(path)?;
                // A read-only directory gets its final mode once it is filled.
                fs::create_dir_all(&location)
                    .and_then(|()| modes::set(&location, mode | 0o700))
                    .map_err(context("write", path))?;
                created.push((path, location, mode));
            }
        }
        staged
            .iter()
            .try_for_each(|(file, source)| self.install(&source.0, &file.path))?;
        created.iter().rev().try_for_each(|(path, location, mode)| {
            modes::set(location, *mode).map_err(context("set the mode of", path))
        })
    }

    fn stage(&self, entry: &Entry, file: &File, blobs: &Path) -> io::Result<TempPath> {
        let staged = TempPath::new(&self.workspace.state);
        let blob = optional(fs::File::open(blobs.join(file.digest.to_string())))?;
        let mut blob = blob.ok_or_else(|| corrupt(format!("the content of {} is missing", file.path)))?;
        match file.kind {
            FileKind::Directory => fs::create_dir(&staged.0)?,
            FileKind::Symlink if file.size > 4096 => return Err(corrupt(format!("invalid link {}", file.path))),
            FileKind::Symlink => {
                let mut target = Vec::new();
                copy_verified(file, &mut blob, &mut target)?;
                std::os::unix::fs::symlink(OsString::from_vec(target), &staged.0)?;
            }
            kind => copy_verified(
                file,
                &mut blob,
                &mut create_file(&staged.0, kind == FileKind::Executable)?,
            )?,
        }
        if file.kind != FileKind::Directory {
            self.set_mode(entry, file, &staged.0)?;
        }
        Ok(staged)
    }

    /// Moves a staged file or tree to an output path.
    pub(crate) fn install(&self, source: &Path, path: &str) -> io::Result<()> {
        self.create_parents(path)?;
        let destination = self.workspace.resolve(path);
        let result = match fs::rename(source, &destination) {
            Err(_) if source.is_dir() && destination.is_dir() && fs::remove_dir(source).is_ok() => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => copy_tree(source, &destination),
            result => result,
        };
        result.map_err(context("write", path))
    }
}

pub(crate) fn create_file(path: &Path, is_executable: bool) -> io::Result<fs::File> {
    fs::File::options()
        .write(true)
        .create_new(true)
        .mode(if is_executable { 0o777 } else { 0o666 })
        .open(path)
}

fn copy_tree(source: &Path, destination: &Path) -> io::Result<()> {
    optional(fs::remove_file(destination))?;
    if source.is_symlink() {
        std::os::unix::fs::symlink(source.read_link()?, destination)
    } else if source.is_dir() {
        fs::create_dir(destination)?;
        let copy = |entry: fs::DirEntry| copy_tree(&entry.path(), &destination.join(entry.file_name()));
        fs::read_dir(source)?.try_for_each(|entry| copy(entry?))
    } else {
        fs::copy(source, destination).map(drop)
    }
}
