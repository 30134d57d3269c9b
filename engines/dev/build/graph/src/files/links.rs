//! The inputs behind symbolic links.

use std::{
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::Arc,
};

use super::{File, Listing, WalkMode, Workspace};
use crate::{
    FileKind,
    disk::{self, context, is_within, optional, split},
};

/// The number of entries behind one link above which it is taken for a mistake, such as a link to `/`.
const MAX_LINKED_ENTRIES: usize = 200_000;

/// A directory behind a link.
struct LinkedDirectory {
    /// The path through the link.
    path: String,
    /// The absolute path without links.
    location: PathBuf,
    /// The targets of the links that lead here. Entering one again would never end.
    targets: Vec<PathBuf>,
}

/// Turns a missing or unreadable file, which a command cannot read either, into `None`.
pub(crate) fn readable<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(None),
        result => optional(result),
    }
}

impl Workspace {
    /// Returns the root-relative path of a location without links, if it is inside the root.
    pub(crate) fn relative(&self, location: &Path) -> Option<String> {
        let root = self
            .real_root
            .get_or_init(|| self.root.canonicalize().unwrap_or_else(|_| self.root.clone()));
        Some(disk::name_to_string(location.strip_prefix(root).ok()?.as_os_str()))
    }

    /// Resolves the links in an input's path, and remembers the target for [`Self::is_linked`].
    pub(super) fn link_target(&self, path: &str) -> Option<PathBuf> {
        let target = self.resolve(path).canonicalize().ok()?;
        self.link_targets
            .lock()
            .extend(self.relative(&target).filter(|real| real != path));
        Some(target)
    }

    /// Returns whether an input links to this path, or to a directory above it.
    pub(crate) fn is_linked(&self, path: &str) -> bool {
        !path.split('/').any(disk::is_reserved) && self.link_targets.lock().iter().any(|target| is_within(path, target))
    }

    /// Returns the inputs to send to another machine. A link to a directory stays a link if its target is sent too, and
    /// is otherwise replaced by the files behind it.
    pub(crate) fn portable<'a>(&self, inputs: &'a Listing) -> Vec<&'a File> {
        let (mut files, mut kept_links) = (Vec::new(), Vec::<&str>::new());
        for file in inputs.iter() {
            if kept_links.iter().any(|link| is_within(&file.path, link)) {
                continue;
            }
            if inputs.below(&file.path).next().is_some() {
                if file.kind != FileKind::Symlink || !self.is_target_listed(&file.path, inputs) {
                    continue;
                }
                kept_links.push(file.path.as_str());
            }
            files.push(file);
        }
        files
    }

    /// Returns whether `link` is relative, and the files behind it are also inputs under the path that it names.
    fn is_target_listed(&self, link: &str, inputs: &Listing) -> bool {
        let Some(target) = self.resolve(link).read_link().ok().filter(|it| it.is_relative()) else {
            return false;
        };
        let target = disk::name_to_string(target.as_os_str());
        let mut parts = Vec::new();
        for part in split(link).0.split('/').chain(target.split('/')) {
            match part {
                "" | "." => {}
                ".." if parts.pop().is_none() => return false,
                ".." => {}
                name => parts.push(name),
            }
        }
        let directory = parts.join("/");
        inputs.below(link).all(|file| {
            let path = disk::join(&directory, &file.path[link.len() + 1..]);
            file.real_path.as_ref() == Some(&path) && inputs.get(&path).is_some()
        })
    }

    /// Returns whether git ignores `path`, which lies in the linked directory `target`. A target that is ignored as a
    /// whole, such as another package's `dist`, counts with all its files.
    fn is_ignored_below(&self, target: &Path, path: &str, is_directory: bool) -> bool {
        let git = self.git();
        let is_tracked = if is_directory {
            git.has_tracked_below(path)
        } else {
            git.is_tracked(path)
        };
        !is_tracked
            && git.matches(&git.rules(split(path).0), path, is_directory)
            && self
                .relative(target)
                .is_some_and(|it| !git.matches(&git.rules(&it), &disk::any_child(&it), false))
    }

    /// Appends the files below a link to a directory, under their paths through the link. `accepts` gets each such path
    /// and whether it is a directory.
    pub(super) fn follow(
        &self,
        link: &str,
        mode: WalkMode,
        skips_ignored: bool,
        accepts: &mut dyn FnMut(&str, bool) -> bool,
        files: &mut Vec<Arc<File>>,
    ) -> io::Result<()> {
        let enter = |path: &str, targets: &[PathBuf]| {
            let location = self
                .link_target(path)
                .filter(|it| it.is_dir() && !targets.contains(it))?;
            let targets = [targets, std::slice::from_ref(&location)].concat();
            Some(LinkedDirectory {
                path: path.to_owned(),
                location,
                targets,
            })
        };
        let (mut pending, mut count) = (Vec::from_iter(enter(link, &[])), 0);
        while let Some(directory) = pending.pop() {
            if self.cancel.is_cancelled() {
                return Err(io::Error::other("cancelled"));
            }
            let entries = readable(fs::read_dir(&directory.location)).map_err(context("list", &directory.path))?;
            for entry in entries.into_iter().flatten() {
                let entry = entry.map_err(context("list", &directory.path))?;
                count += 1;
                if count > MAX_LINKED_ENTRIES {
                    return Err(io::Error::other(format!(
                        "input {link} links to more than {MAX_LINKED_ENTRIES} files: exclude it from the inputs"
                    )));
                }
                let path = disk::join(&directory.path, &disk::name_to_string(&entry.file_name()));
                let (real_path, kind) = (self.relative(&entry.path()), entry.file_type()?);
                if skips_ignored
                    && let (Some(real), Some(target)) = (&real_path, directory.targets.last())
                    && self.is_ignored_below(target, real, kind.is_dir())
                {
                    continue;
                }
                let is_accepted = accepts(&path, kind.is_dir());
                if kind.is_symlink() && (is_accepted || accepts(&path, true)) {
                    pending.extend(enter(&path, &directory.targets));
                }
                if is_accepted && kind.is_dir() {
                    let (location, targets) = (entry.path(), directory.targets.clone());
                    pending.push(LinkedDirectory {
                        path,
                        location,
                        targets,
                    });
                } else if is_accepted
                    && let Some(mut file) = readable(self.hash(path, entry.metadata(), mode))?.flatten()
                {
                    Arc::make_mut(&mut file).real_path = real_path;
                    files.push(file);
                }
            }
        }
        Ok(())
    }
}
