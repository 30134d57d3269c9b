//! The outputs of one action on disk: removing stale ones and collecting new ones.
//!
//! An output glob can also match sources, local data and other actions' files. A file is therefore deleted only if this
//! action is known to have created it, and nothing has changed it since. With [`Action::keeps_old_outputs`], none is.

mod leftovers;
mod restore;

use std::{collections::HashSet, fs, io, ops::RangeInclusive, path::Path, sync::Arc};

use serde::{Deserialize, Serialize};

pub(crate) use self::{
    leftovers::UncleanError,
    restore::{RestoreOutcome, create_file},
};
use crate::{
    Action, FileKind, GlobMatcher, Graph, Operation, Outputs, Reason,
    disk::{self, TempPath, context, is_within, optional, split},
    files::{File, Listing, Workspace, readable},
    hash,
    incremental::{self, tsc},
    modes::Modes,
    owners::Owners,
    store::{Attributes, Entry},
};

/// The owner of a file that existed before an action wrote it. A restore may replace such a file while it is as the
/// action left it, but nothing removes it.
const UNKNOWN_OWNER: &str = "";

/// The note of a command in progress, from which the next build attributes its files after a kill.
#[derive(Serialize, Deserialize)]
struct Marker {
    id: String,
    directory: String,
    include: Vec<String>,
    exclude: Vec<String>,
    started: i64,
    /// The matching files that existed before the command and that no action owns.
    sources: Vec<String>,
}

/// The state between removing the stale outputs and collecting the new ones.
#[derive(Default)]
pub(crate) struct RunGuard {
    before: Listing,
    marker: Option<(Marker, TempPath)>,
    tsc_state: Vec<tsc::InvalidationGuard>,
    /// The files in which the command may have recorded work that it need not repeat.
    state: Vec<String>,
    /// The stems that only the inputs had that were removed since the last result.
    removed_stems: HashSet<String>,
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

    /// Fails if the command may have written through a link that it did not create.
    pub(crate) fn check_no_linked_directories(&self, entry: &Entry) -> io::Result<()> {
        let mut links = entry.required.iter().filter(|file| file.kind == FileKind::Symlink);
        links.try_for_each(|link| {
            if self.workspace.resolve(&link.path).is_dir() && self.contains(&disk::any_child(&link.path)) {
                return disk::check_no_links(&self.workspace.root, &link.path);
            }
            Ok(())
        })
    }

    /// Returns whether a file is as an action last wrote it.
    fn is_intact(&self, file: &File) -> bool {
        self.owners
            .get(&file.path)
            .is_some_and(|(_, digest)| digest == file.digest)
    }

    /// Returns the action that created a file, unless the file was edited or has become a source since.
    fn owner(&self, file: &File) -> Option<String> {
        let (id, digest) = self.owners.get(&file.path)?;
        (id != UNKNOWN_OWNER && digest == file.digest && !self.workspace.git().is_tracked(&file.path)).then_some(id)
    }

    /// Returns whether the target of a link is a generated file that the action's own outputs match.
    fn is_generated(&self, path: &str) -> bool {
        self.is_exclusive(path) || self.matcher().is_match(path) && self.owners.get(path).is_some()
    }

    /// Lists the inputs, without the generated files that the action's own outputs match.
    pub(crate) fn inputs(&self) -> io::Result<Listing> {
        let mut inputs = self.workspace.inputs(self.graph, self.index)?;
        inputs.0.retain(|file| {
            !self.is_exclusive(&file.path)
                && (!self.matcher().is_match(&file.path) || self.owner(file).is_none())
                && file.real_path.as_ref().is_none_or(|path| !self.is_generated(path))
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
        if !target.is_file()
            || self
                .workspace
                .relative(&target)
                .is_some_and(|path| self.is_generated(&path))
        {
            return Ok(None);
        }
        Ok(readable(self.workspace.file(&link.path, true))?.flatten())
    }

    /// Returns whether a file is this action's to remove.
    fn is_own(&self, file: &File) -> bool {
        self.is_exclusive(&file.path) || self.owner(file).is_some_and(|id| id == self.action().id)
    }

    /// Returns whether the action must never delete a file.
    fn keeps_all(&self) -> bool {
        self.action().keeps_old_outputs && self.action().output_paths().is_empty()
    }

    /// Returns whether stale outputs stay: by request, or because the command left state behind and may not write
    /// removed outputs again.
    fn keeps_stale(&self) -> bool {
        self.keeps_all() || !self.unknown_state().is_empty()
    }

    /// Lists the state files of other tools than `tsc`.
    fn unknown_state(&self) -> Vec<String> {
        let mut paths = incremental::recorded(self.workspace, &self.action().id);
        paths.retain(|path| !tsc::is_state(self.workspace, path));
        paths
    }

    /// Lists the state files of `tsc`. `outputs` are the files that match the globs.
    fn tsc_state(&self, outputs: &Listing) -> Vec<String> {
        let mut paths = incremental::recorded(self.workspace, &self.action().id);
        paths.extend(tsc::candidates(self.workspace, self.directory()));
        paths.extend(
            outputs
                .iter()
                .filter(|file| tsc::has_state_name(&file.path))
                .map(|file| file.path.clone()),
        );
        paths.retain(|path| tsc::is_state(self.workspace, path));
        paths
    }

    /// Removes the outputs of earlier runs, and the state of `tsc` that describes them.
    fn remove_stale(&self, current: &Listing, removed_stems: &HashSet<String>) -> io::Result<()> {
        let keeps_stale = self.keeps_stale();
        let is_stale = |file: &&File| self.is_own(file) && (!keeps_stale || removed_stems.contains(stem(&file.path)));
        current.iter().filter(is_stale).try_for_each(|file| self.remove(file))?;
        for path in self.tsc_state(current) {
            optional(fs::remove_file(self.workspace.resolve(&path))).map_err(context("remove", &path))?;
        }
        Ok(())
    }

    /// Removes a file, and the directories below the glob's base that become empty, unless the user created them.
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
            let is_kept = is_base || self.owners.get(parent).is_some_and(|(id, _)| id == UNKNOWN_OWNER);
            let is_inside = self.is_exclusive(parent) || !is_kept && self.action().output_paths().is_empty();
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

    /// Prepares the outputs for a run. `reasons` are the differences from the last one.
    pub(crate) fn prepare(&self, inputs: &Listing, reasons: &[Reason]) -> io::Result<RunGuard> {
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
        let (current, mut tsc_state) = (self.list()?, Vec::new());
        let removed_stems = removed_stems(inputs, reasons);
        if !self.keeps_all() {
            self.remove_stale(&current, &removed_stems)?;
        } else if self.action().is_cacheable {
            let paths = self.tsc_state(&current);
            tsc_state.extend(
                paths
                    .iter()
                    .filter_map(|path| tsc::invalidate(&self.workspace.resolve(path))),
            );
        }
        let mut kept = current.0;
        kept.retain(|file| self.workspace.resolve(&file.path).symlink_metadata().is_ok());
        let sources = kept.iter().filter(|file| self.owner(file).is_none());
        let directories = sources.clone().filter(|file| file.kind == FileKind::Directory);
        let _ = self.owners.assign(
            UNKNOWN_OWNER,
            directories.map(|file| (file.path.clone(), file.digest)).collect(),
        );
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
            tsc_state,
            state: self.unknown_state(),
            removed_stems,
        })
    }

    /// Lists what the command wrote, and records the action as the owner. Call it after a failure too.
    /// The entry may be stored only if the second result is no error.
    pub(crate) fn collect(
        &self,
        mut guard: RunGuard,
        inputs: &Listing,
    ) -> io::Result<(Entry, Result<(), UncleanError>)> {
        guard.tsc_state.clear();
        // The command may have run a build of its own.
        self.owners.refresh();
        let (after, mut entry) = (self.list()?, Entry::default());
        let cleanness = if guard.marker.is_some() && self.action().is_cacheable {
            self.check_clean(&guard, &after, inputs)
        } else {
            Ok(())
        };
        let (mut written, mut has_skipped, mut state_files) = (Vec::new(), false, Vec::new());
        for file in after.iter() {
            if guard.before.get(&file.path).is_none_or(|old| old.stamp != file.stamp) {
                written.push(file);
            } else if self.is_own(file) {
                has_skipped = true;
            } else if self.owner(file).is_some() || inputs.get(&file.path).is_some() {
                continue;
            } else if file.kind != FileKind::Directory {
                entry.required.push(file.clone());
                continue;
            }
            entry.files.push(file.clone());
        }
        for file in guard.before.iter().filter(|file| after.get(&file.path).is_none()) {
            let owner = self.owner(file).and_then(|id| self.graph.index(&id));
            if owner.is_some_and(|owner| self.graph.ancestors(self.index).contains(&owner)) {
                entry.removed.push(file.path.clone());
            }
        }
        if let Some((marker, _path)) = &guard.marker {
            // A file that something else changed since an action wrote it keeps its outdated record.
            let is_rewritten =
                |old: &File| self.owner(old).is_none() && (self.is_intact(old) || self.owners.get(&old.path).is_none());
            let rewritten = written
                .iter()
                .filter(|file| guard.before.get(&file.path).is_some_and(is_rewritten));
            let rewritten = rewritten.map(|file| (file.path.clone(), file.digest)).collect();
            let _ = marker.claim(self.workspace, self.owners, &written);
            let _ = self.owners.assign(UNKNOWN_OWNER, rewritten);
            let mut state = marker.state_files(
                self.workspace,
                self.owners,
                self.graph,
                &written,
                &(marker.started..=i64::MAX),
            );
            // A command that had nothing to do may not have touched its state.
            if has_skipped || !entry.required.is_empty() {
                state.extend(incremental::recorded(self.workspace, &marker.id));
            }
            let outside = state.iter().filter(|path| !self.contains(path));
            state_files.extend(outside.take(incremental::MAX_STATE_FILES).cloned());
            let _ = incremental::record(self.workspace, &marker.id, state);
        }
        let root = &self.workspace.root;
        let links_to_root = |file: &File| {
            file.kind == FileKind::Symlink
                && self
                    .workspace
                    .resolve(&file.path)
                    .read_link()
                    .is_ok_and(|it| it.starts_with(root) || self.workspace.relative(&it).is_some())
        };
        entry.attributes = Some(Attributes {
            state_files,
            modes: Modes::read(root, &entry.files, self.workspace.umask),
            root: entry
                .files
                .iter()
                .any(links_to_root)
                .then(|| disk::name_to_string(root.as_os_str())),
        });
        Ok((entry, cleanness))
    }
}

/// Returns a file's name up to the first dot.
fn stem(path: &str) -> &str {
    split(path).1.split('.').next().unwrap_or_default()
}

/// Returns the stems that only removed inputs had. Outputs with such a stem were generated from those.
fn removed_stems(inputs: &Listing, reasons: &[Reason]) -> HashSet<String> {
    let removed = reasons.iter().filter_map(|reason| match reason {
        Reason::FileRemoved(path) => Some(stem(path)),
        _ => None,
    });
    removed
        .filter(|name| !name.is_empty() && inputs.iter().all(|file| stem(&file.path) != *name))
        .map(str::to_owned)
        .collect()
}

impl Marker {
    /// Records the files that the command created. One that looks like the sources that the globs also match is left
    /// out, because the user may have added it meanwhile.
    fn claim(&self, workspace: &Workspace, owners: &Owners, files: &[&File]) -> io::Result<()> {
        let git = workspace.git();
        let is_source = |path: &str| git.is_tracked(path) || !git.matches(&git.rules(split(path).0), path, false);
        let sources: HashSet<&str> = self.sources.iter().map(String::as_str).collect();
        let extensions: HashSet<_> = sources
            .iter()
            .filter(|it| is_source(it) && owners.get(it).is_none_or(|(id, _)| id == UNKNOWN_OWNER))
            .map(|it| Path::new(it).extension())
            .collect();
        let is_created = |file: &&File| {
            let is_like_source = extensions.contains(&Path::new(&file.path).extension()) && is_source(&file.path);
            !sources.contains(file.path.as_str()) && (!is_like_source || owners.get(&file.path).is_some())
        };
        owners.assign(
            &self.id,
            files
                .iter()
                .copied()
                .filter(is_created)
                .map(|file| (file.path.clone(), file.digest))
                .collect(),
        )
    }

    /// Lists the files that the command wrote during `period` and that will outlive its outputs. `written` are those
    /// that match its globs. Call it after [`Self::claim`].
    fn state_files(
        &self,
        workspace: &Workspace,
        owners: &Owners,
        graph: &Graph,
        written: &[&File],
        period: &RangeInclusive<i64>,
    ) -> Vec<String> {
        let mut paths = incremental::changed_files(workspace, &self.directory, period);
        paths.retain(|path| !graph.is_output(path) && written.binary_search_by(|file| file.path.cmp(path)).is_err());
        let is_kept = |file: &&&File| {
            file.kind != FileKind::Directory
                && !workspace.git().is_tracked(&file.path)
                && owners
                    .get(&file.path)
                    .is_none_or(|(id, digest)| id != self.id || digest != file.digest)
        };
        paths.extend(written.iter().filter(is_kept).map(|file| file.path.clone()));
        paths
    }
}

/// Attributes the files of the commands that were running when an earlier build was killed. `is_active` tests
/// whether an action of some ID is still in progress.
pub(crate) fn recover(
    workspace: &Workspace,
    owners: &Owners,
    graph: &Graph,
    is_active: &dyn Fn(&str) -> bool,
) -> io::Result<()> {
    use std::os::unix::fs::MetadataExt;
    for entry in fs::read_dir(workspace.state.join("running"))? {
        let path = entry?.path();
        // An unreadable marker may be one that another build is writing. The action's next run replaces it.
        let Some(marker) = disk::read_record::<Marker>(&path).filter(|marker| !is_active(&marker.id)) else {
            continue;
        };
        let path = TempPath(path);
        let Some(metadata) = optional(path.0.metadata())? else {
            continue;
        };
        // A write that was in progress at the kill can end slightly after it.
        let ended = disk::nanoseconds(metadata.mtime(), metadata.mtime_nsec() + 10_000_000);
        let matcher = GlobMatcher::new(&marker.include, &marker.exclude).map_err(io::Error::other)?;
        let files = workspace.glob(&matcher, Some(&marker.directory))?;
        let period = marker.started..=ended;
        let written: Vec<_> = files.iter().filter(|file| period.contains(&file.stamp.ctime)).collect();
        marker.claim(workspace, owners, &written)?;
        let state = marker.state_files(workspace, owners, graph, &written, &period);
        incremental::extend(workspace, &marker.id, &state)?;
    }
    Ok(())
}
