//! The outputs of one action on disk: removing stale ones, collecting new ones and restoring stored ones.
//!
//! An output glob can also match sources and other actions' files. A file is therefore deleted only if this action is
//! known to have created it, or if it lies unclaimed in an output directory that git ignores as a whole.

use std::{
    collections::HashSet,
    ffi::OsString,
    fs, io,
    os::unix::{ffi::OsStringExt, fs::OpenOptionsExt},
    path::Path,
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use crate::{
    Action, FileKind, GlobMatcher, Graph, Operation, Outputs,
    disk::{self, TempPath, context, corrupt, is_within, optional, split},
    files::{File, Listing, Workspace},
    hash, incremental,
    owners::Owners,
    store::{Entry, copy_verified},
};

/// The owner of a file that appeared during a build without being a declared output of its writer.
const UNKNOWN_OWNER: &str = "";

/// The note of a command in progress, from which the next build attributes its files after a kill.
#[derive(Serialize, Deserialize)]
struct Marker {
    id: String,
    directory: String,
    include: Vec<String>,
    exclude: Vec<String>,
    started: i64,
    /// The matching files that existed before the command and that no action created.
    sources: Vec<String>,
}

/// The state between removing the stale outputs and collecting the new ones.
#[derive(Default)]
pub(crate) struct RunGuard {
    before: Listing,
    marker: Option<(Marker, TempPath)>,
}

impl RunGuard {
    pub(crate) fn open_marker(&self) -> Option<fs::File> {
        fs::File::options().append(true).open(&self.marker.as_ref()?.1.0).ok()
    }
}

/// The part of the working tree that one action writes.
pub(crate) struct OutputArea<'a> {
    pub(crate) workspace: &'a Workspace,
    pub(crate) owners: &'a Owners,
    pub(crate) graph: &'a Graph,
    pub(crate) index: usize,
    /// The time at which this build started its first command.
    pub(crate) first_start: Option<i64>,
}

impl OutputArea<'_> {
    fn action(&self) -> &Action {
        &self.graph.actions()[self.index]
    }

    fn matcher(&self) -> &GlobMatcher {
        &self.graph.nodes[self.index].outputs
    }

    fn directory(&self) -> &str {
        if let Operation::Run(command) = &self.action().operation {
            &command.directory
        } else {
            ""
        }
    }

    fn list(&self) -> io::Result<Listing> {
        match &self.action().outputs {
            Outputs::Globs { .. } => self.workspace.glob(self.matcher(), Some(self.directory())),
            _ => self.workspace.outputs(self.action().output_paths()),
        }
    }

    fn is_exclusive(&self, path: &str) -> bool {
        self.action()
            .output_paths()
            .iter()
            .any(|output| is_within(path, output))
    }

    pub(crate) fn contains(&self, path: &str) -> bool {
        self.is_exclusive(path) || self.matcher().is_match(path) && !path.split('/').any(disk::is_reserved)
    }

    /// Fails if a glob starts behind a symbolic link, where its files can be neither listed nor restored.
    pub(crate) fn check_no_links(&self) -> io::Result<()> {
        self.matcher().include.iter().try_for_each(|pattern| {
            let is_literal = pattern.is_match(&pattern.base);
            disk::check_no_links(
                &self.workspace.root,
                if is_literal {
                    split(&pattern.base).0
                } else {
                    &pattern.base
                },
            )
        })
    }

    /// Returns whether a path lies in a directory that a glob names and in which git ignores everything.
    fn is_scratch(&self, path: &str) -> bool {
        let git = self.workspace.git();
        let ignores_all = |directory: &str| git.matches(&git.rules(directory), &disk::join(directory, "\u{1}"), false);
        self.matcher().include.iter().any(|pattern| {
            pattern.base != path
                && !pattern.names_node_modules
                && !is_within(self.directory(), &pattern.base)
                && pattern.is_match(path)
                && ignores_all(&pattern.base)
                // A rule with `!` can make one file of such a directory a source.
                && git.matches(&git.rules(split(path).0), path, false)
                && !git.rules(self.directory()).is_ignored
        })
    }

    /// Returns the action that generated a file, unless the file has become a source since.
    fn owner(&self, file: &File) -> Option<String> {
        let (id, digest) = self.owners.get(&file.path)?;
        let is_intact = digest == file.digest || self.is_scratch(&file.path);
        (is_intact && !self.workspace.git().is_tracked(&file.path)).then_some(id)
    }

    /// Lists the inputs, without the generated files that the action's own outputs match.
    pub(crate) fn inputs(&self) -> io::Result<Listing> {
        let mut inputs = self.workspace.inputs(self.graph, self.index)?;
        inputs.0.retain(|file| {
            !self.is_exclusive(&file.path)
                && (!self.matcher().is_match(&file.path) || self.owner(file).is_none_or(|id| id == UNKNOWN_OWNER))
        });
        inputs
            .0
            .iter_mut()
            .try_for_each(|file| self.include_link_target(file))?;
        Ok(inputs)
    }

    /// Hashes a file of [`Self::inputs`] again.
    pub(crate) fn rehash_input(&self, old: &File) -> io::Result<Option<Arc<File>>> {
        let mut file = self.workspace.file(&old.path, old.kind != FileKind::Symlink)?;
        file.iter_mut().try_for_each(|file| self.include_link_target(file))?;
        Ok(file)
    }

    /// Makes the digest of a link also cover the file that it points to.
    fn include_link_target(&self, file: &mut Arc<File>) -> io::Result<()> {
        if file.kind == FileKind::Symlink
            && let Some(target) = self.link_target(file)?
        {
            let link = Arc::make_mut(file);
            link.digest = hash::digest(format!("{} {:?} {}", link.digest, target.kind, target.digest));
            link.stamp = target.stamp;
        }
        Ok(())
    }

    /// Hashes the file that an input links to. Returns `None` for any other target, and for the action's own outputs.
    fn link_target(&self, link: &File) -> io::Result<Option<Arc<File>>> {
        let Ok(target) = self.workspace.resolve(&link.path).canonicalize() else {
            return Ok(None);
        };
        let root = self.workspace.root.canonicalize()?;
        let relative = target.strip_prefix(root).ok().and_then(Path::to_str);
        if !target.is_file() || self.contains(&link.path) || relative.is_some_and(|path| self.contains(path)) {
            return Ok(None);
        }
        match self.workspace.file(&link.path, true) {
            // The command cannot read it either.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(None),
            result => result,
        }
    }

    /// Returns whether a file is left over from an earlier run.
    fn is_stale(&self, file: &File, inputs: &Listing) -> bool {
        if self.is_exclusive(&file.path) {
            return true;
        } else if let Some(id) = self.owner(file) {
            return id == self.action().id;
        }
        let is_unclaimed = self.action().is_cacheable
            && inputs.get(&file.path).is_none()
            && !self.workspace.git().is_tracked(&file.path)
            && self.is_scratch(&file.path);
        if is_unclaimed && self.first_start.is_some_and(|start| file.stamp.ctime > start) {
            // Without the record, a later build removes the file as a stray one.
            let _ = self
                .owners
                .assign(UNKNOWN_OWNER, vec![(file.path.clone(), file.digest)]);
            return false;
        }
        is_unclaimed
    }

    /// Removes a file, and the directories below the glob's base that become empty.
    fn remove(&self, file: &File) -> io::Result<()> {
        let path = self.workspace.resolve(&file.path);
        let result = if file.kind == FileKind::Directory {
            fs::remove_dir(path)
        } else {
            fs::remove_file(path)
        };
        optional(result).map_err(context("remove", &file.path))?;
        for parent in disk::parents(&file.path).rev() {
            let is_base = self
                .matcher()
                .include
                .iter()
                .any(|pattern| is_within(&pattern.base, parent));
            let is_inside = self.is_exclusive(parent) || !is_base && self.action().output_paths().is_empty();
            if !is_inside || fs::remove_dir(self.workspace.resolve(parent)).is_err() {
                break;
            }
        }
        Ok(())
    }

    pub(crate) fn create_parents(&self, path: &str) -> io::Result<()> {
        disk::check_no_links(&self.workspace.root, split(path).0)
            .and_then(|()| fs::create_dir_all(self.workspace.resolve(split(path).0)))
            .map_err(context("write", path))
    }

    /// Removes the outputs of earlier runs.
    pub(crate) fn prepare(&self, inputs: &Listing) -> io::Result<RunGuard> {
        for path in self.action().output_paths() {
            self.create_parents(path)?;
            disk::remove_all(&self.workspace.resolve(path)).map_err(context("remove", path))?;
        }
        let Outputs::Globs { include, exclude } = &self.action().outputs else {
            return Ok(RunGuard::default());
        };
        if include.is_empty() {
            return Ok(RunGuard::default());
        }
        let (stale, mut kept): (Vec<_>, _) = self.list()?.0.into_iter().partition(|file| self.is_stale(file, inputs));
        stale.iter().try_for_each(|file| self.remove(file))?;
        let mut states = incremental::state_files(&self.workspace.root, self.directory());
        let matching = kept.iter().filter(|file| file.kind != FileKind::Directory);
        states.extend(
            matching
                .map(|file| file.path.clone())
                .filter(|path| incremental::has_state_name(path)),
        );
        states.retain(|path| !self.workspace.git().is_tracked(path));
        for path in &states {
            optional(fs::remove_file(self.workspace.resolve(path))).map_err(context("remove", path))?;
        }
        kept.retain(|file| !states.contains(&file.path));
        let sources = kept.iter().filter(|file| self.owners.get(&file.path).is_none());
        let marker = Marker {
            id: self.action().id.clone(),
            directory: self.directory().to_owned(),
            include: include.clone(),
            exclude: exclude.clone(),
            started: disk::timestamp_barrier(),
            sources: sources.map(|file| file.path.clone()).collect(),
        };
        let path = TempPath(
            self.workspace
                .state
                .join(format!("running/{:.32}", hash::digest(&marker.id))),
        );
        // An unwritable state directory is reported once, when the build starts.
        let _ = fs::write(&path.0, disk::encode(&marker)?);
        Ok(RunGuard {
            before: Listing(kept),
            marker: Some((marker, path)),
        })
    }

    /// Lists what the command wrote, and records the action as the owner. Call it after a failure too.
    pub(crate) fn collect(&self, guard: RunGuard, inputs: &Listing) -> io::Result<Entry> {
        let (after, mut entry) = (self.list()?, Entry::default());
        for file in after.iter() {
            if guard.before.get(&file.path).is_none_or(|old| old.stamp != file.stamp) {
                entry.files.push(file.clone());
            } else if file.kind != FileKind::Directory
                && inputs.get(&file.path).is_none()
                && self.owner(file).is_none_or(|id| id == UNKNOWN_OWNER)
            {
                entry.required.push(file.clone());
            }
        }
        for file in guard.before.iter().filter(|file| after.get(&file.path).is_none()) {
            let owner = self.owner(file).and_then(|id| self.graph.index(&id));
            if owner.is_some_and(|owner| self.graph.ancestors(self.index).contains(&owner)) {
                entry.removed.push(file.path.clone());
            }
        }
        if let Some((marker, _path)) = &guard.marker {
            let _ = marker.claim(self.workspace, self.owners, &mut entry.files.iter());
        }
        Ok(entry)
    }

    /// Makes the disk equal an entry, whose contents are in `blobs`. Files that are already correct stay untouched.
    /// Returns the path of a file that makes the entry unusable here, in which case nothing has changed.
    pub(crate) fn restore(&self, entry: &Entry, blobs: &Path, inputs: &Listing) -> io::Result<Option<String>> {
        let mut paths = HashSet::new();
        for path in entry
            .files
            .iter()
            .chain(&entry.required)
            .map(|file| &file.path)
            .chain(&entry.removed)
        {
            if !disk::is_normal(path) || !self.contains(path) || !paths.insert(path.as_str()) {
                return Err(corrupt(format!("{path} is not among the action's outputs")));
            }
        }
        let current = self.list()?;
        let is_in = |listing: &Listing, file: &File| listing.get(&file.path).map(|other| other.has_same_content(file));
        let missing = entry.required.iter().find(|file| is_in(&current, file) != Some(true));
        if let Some(file) = missing.or_else(|| entry.files.iter().find(|file| is_in(inputs, file) == Some(false))) {
            return Ok(Some(file.path.clone()));
        }
        let mut staged = Vec::new();
        for file in entry.files.iter().filter(|file| is_in(&current, file) != Some(true)) {
            staged.push((file, self.stage(file, blobs)?));
        }
        let mut has_changed = !staged.is_empty();
        for file in current.iter() {
            let is_removed = entry.removed.contains(&file.path) && self.owner(file).is_some();
            if is_removed || !paths.contains(file.path.as_str()) && self.is_stale(file, inputs) {
                has_changed = true;
                self.remove(file)?;
            }
        }
        // Old contents go first. After a kill, they would otherwise look like edits of the new ones.
        staged
            .iter()
            .filter_map(|(file, _)| current.get(&file.path))
            .try_for_each(|file| self.remove(file))?;
        let is_generated = |file: &&File| {
            !self.is_exclusive(&file.path)
                && (self.owners.get(&file.path).is_some()
                    || current.get(&file.path).is_none()
                    || inputs.get(&file.path).is_none() && self.is_scratch(&file.path))
        };
        let owned = entry
            .files
            .iter()
            .filter(is_generated)
            .map(|file| (file.path.clone(), file.digest));
        let _ = self.owners.assign(&self.action().id, owned.collect());
        let result = staged
            .iter()
            .try_for_each(|(file, source)| self.install(&source.0, &file.path));
        if has_changed {
            self.workspace.invalidate();
        }
        result.map(|()| None)
    }

    fn stage(&self, file: &File, blobs: &Path) -> io::Result<TempPath> {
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

impl Marker {
    /// Records the files that the command created. One that looks like the sources that the globs also match is left
    /// out, because the user may have added it meanwhile.
    fn claim(&self, workspace: &Workspace, owners: &Owners, files: &mut dyn Iterator<Item = &File>) -> io::Result<()> {
        let git = workspace.git();
        let is_source = |path: &str| git.is_tracked(path) || !git.matches(&git.rules(split(path).0), path, false);
        let sources: HashSet<&str> = self.sources.iter().map(String::as_str).collect();
        let extensions: HashSet<_> = sources
            .iter()
            .filter(|it| is_source(it))
            .map(|it| Path::new(it).extension())
            .collect();
        let is_created = |file: &&File| {
            let is_like_source = extensions.contains(&Path::new(&file.path).extension()) && is_source(&file.path);
            !sources.contains(file.path.as_str()) && (!is_like_source || owners.get(&file.path).is_some())
        };
        owners.assign(
            &self.id,
            files
                .filter(is_created)
                .map(|file| (file.path.clone(), file.digest))
                .collect(),
        )
    }
}

/// Attributes the files of the commands that were running when an earlier build was killed.
pub(crate) fn recover(workspace: &Workspace, owners: &Owners) -> io::Result<()> {
    use std::os::unix::fs::MetadataExt;
    for entry in fs::read_dir(workspace.state.join("running"))? {
        let path = TempPath(entry?.path());
        let Some(marker) = disk::read_record::<Marker>(&path.0) else {
            continue;
        };
        let metadata = path.0.metadata()?;
        // A write that was in progress at the kill can end slightly after it.
        let ended = disk::nanoseconds(metadata.mtime(), metadata.mtime_nsec() + 10_000_000);
        let matcher = GlobMatcher::new(&marker.include, &marker.exclude).map_err(io::Error::other)?;
        let files = workspace.glob(&matcher, Some(&marker.directory))?;
        let mut written = files
            .iter()
            .filter(|file| (marker.started..=ended).contains(&file.stamp.ctime));
        marker.claim(workspace, owners, &mut written)?;
    }
    Ok(())
}
