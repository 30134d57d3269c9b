//! Listing and hashing of files, with a cache of digests by file status.

mod links;

use std::{
    collections::{HashMap, HashSet},
    fs::{self, Metadata},
    io::{self, ErrorKind, Read},
    os::unix::{
        ffi::OsStringExt,
        fs::{MetadataExt, OpenOptionsExt},
    },
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use rustix::time::ClockId;
use serde::{Deserialize, Serialize};

pub(crate) use self::links::readable;
use crate::{
    CancelToken, Digest, FileKind, FileSet, GlobMatcher, Graph, InputFile,
    disk::{self, context, is_within, optional, split},
    git::Repository,
    glob::Pattern,
    hash,
};

/// The number of cached digests above which those that this build did not use are dropped.
const MAX_CACHED_DIGESTS: usize = 200_000;
/// The age below which a second write can leave a file's timestamps unchanged, in nanoseconds.
const RACY_WINDOW: i64 = 20_000_000;
/// The same for a file system that has only whole seconds.
const COARSE_RACY_WINDOW: i64 = 2_000_000_000;

/// The fields of a file's status that a write changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stamp {
    size: u64,
    inode: u64,
    mtime: i64,
    pub(crate) ctime: i64,
}

/// A hashed file.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct File {
    pub(crate) path: String,
    pub(crate) kind: FileKind,
    pub(crate) digest: Digest,
    pub(crate) size: u64,
    #[serde(skip)]
    pub(crate) stamp: Stamp,
    #[serde(skip)]
    pub(crate) mode: u32,
    /// The root-relative path without links, for an input that was found through a link to a directory.
    #[serde(skip)]
    pub(crate) real_path: Option<String>,
}

impl File {
    pub(crate) fn has_same_content(&self, other: &Self) -> bool {
        self.kind == other.kind && self.digest == other.digest
    }

    pub(crate) fn to_input(&self) -> InputFile {
        InputFile {
            path: self.path.clone(),
            kind: self.kind,
            digest: self.digest,
            size: self.size,
        }
    }
}

/// Files sorted by path, without duplicates.
#[derive(Debug, Clone, Default)]
pub(crate) struct Listing(pub(crate) Vec<Arc<File>>);

impl Listing {
    pub(crate) fn new(mut files: Vec<Arc<File>>) -> Self {
        files.sort_by(|one, other| one.path.cmp(&other.path));
        files.dedup_by(|one, other| one.path == other.path);
        Self(files)
    }

    pub(crate) fn get(&self, path: &str) -> Option<&File> {
        self.0
            .binary_search_by(|file| file.path.as_str().cmp(path))
            .ok()
            .map(|position| &*self.0[position])
    }

    /// Returns the files below a directory.
    pub(crate) fn below(&self, directory: &str) -> impl Iterator<Item = &File> {
        let prefix = disk::join(directory, "");
        let rest = &self.0[self.0.partition_point(|file| file.path < prefix)..];
        rest.iter()
            .map(|file| &**file)
            .take_while(move |file| file.path.starts_with(&prefix))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &File> {
        self.0.iter().map(|file| &**file)
    }
}

#[derive(Serialize, Deserialize)]
struct CachedDigest {
    stamp: Stamp,
    digest: Digest,
    #[serde(skip)]
    is_used: bool,
}

type SharedListing = Arc<OnceLock<Result<Listing, String>>>;

/// The way in which a walk treats links and empty directories.
#[derive(Clone, Copy, PartialEq)]
enum WalkMode {
    /// Links are links, and empty directories do not exist, as in git.
    Sources,
    /// Links to files are followed, and empty directories are listed.
    Followed,
    /// Links are links, and empty directories are listed.
    Outputs,
}

/// The working tree during one build.
pub(crate) struct Workspace {
    pub(crate) root: PathBuf,
    pub(crate) state: PathBuf,
    pub(crate) umask: u32,
    real_root: OnceLock<PathBuf>,
    /// The root-relative files and directories to which inputs link.
    link_targets: Mutex<HashSet<String>>,
    cancel: CancelToken,
    repository: OnceLock<Repository>,
    /// Digests by a hash of the path.
    digests: Mutex<FxHashMap<u64, CachedDigest>>,
    has_new_digests: AtomicBool,
    /// The file sets that were listed since an action last wrote.
    listings: Mutex<HashMap<usize, SharedListing>>,
}

impl Workspace {
    pub(crate) fn open(root: &Path, cancel: CancelToken) -> Self {
        let state = root.join(disk::STATE_DIRECTORY);
        Self {
            root: root.to_owned(),
            digests: Mutex::new(disk::read_record(&state.join("digests")).unwrap_or_default()),
            state,
            umask: crate::modes::current_umask(),
            real_root: OnceLock::new(),
            link_targets: Mutex::default(),
            cancel,
            repository: OnceLock::new(),
            has_new_digests: AtomicBool::new(false),
            listings: Mutex::default(),
        }
    }

    /// Writes the digests if there are new ones, and releases their memory.
    pub(crate) fn save(&self) -> io::Result<()> {
        self.invalidate();
        let mut digests = std::mem::take(&mut *self.digests.lock());
        if !self.has_new_digests.load(Ordering::Relaxed) {
            return Ok(());
        }
        if digests.len() > MAX_CACHED_DIGESTS {
            digests.retain(|_, cached| cached.is_used);
        }
        disk::write_atomic(&self.state, "digests", &disk::encode(&digests)?)
    }

    pub(crate) fn git(&self) -> &Repository {
        self.repository.get_or_init(|| Repository::open(&self.root))
    }

    pub(crate) fn resolve(&self, path: &str) -> PathBuf {
        disk::resolve(&self.root, path)
    }

    /// Discards the listings. Call it after writing to the tree.
    pub(crate) fn invalidate(&self) {
        self.repository.get().map(Repository::invalidate);
        self.listings.lock().clear();
    }

    /// Opens the content of a file, which for a link is its target's name.
    pub(crate) fn read(&self, path: &str, kind: FileKind) -> io::Result<Box<dyn Read>> {
        let path = self.resolve(path);
        Ok(match kind {
            FileKind::Directory => Box::new(io::empty()),
            FileKind::Symlink => Box::new(io::Cursor::new(path.read_link()?.into_os_string().into_vec())),
            _ => Box::new(
                fs::File::options()
                    .read(true)
                    .custom_flags(libc::O_NONBLOCK)
                    .open(path)?,
            ),
        })
    }

    /// Hashes one path. Returns `None` if it is missing, or a socket, pipe or device.
    pub(crate) fn file(&self, path: &str, follows_link: bool) -> io::Result<Option<Arc<File>>> {
        let mode = if follows_link {
            WalkMode::Followed
        } else {
            WalkMode::Outputs
        };
        self.hash(path.to_owned(), self.resolve(path).symlink_metadata(), mode)
    }

    fn hash(&self, path: String, metadata: io::Result<Metadata>, mode: WalkMode) -> io::Result<Option<Arc<File>>> {
        let Some(mut metadata) = optional(metadata).map_err(context("read", &path))? else {
            return Ok(None);
        };
        if mode == WalkMode::Followed && metadata.is_symlink() {
            metadata = self
                .resolve(&path)
                .metadata()
                .ok()
                .filter(Metadata::is_file)
                .unwrap_or(metadata);
        }
        let (kind, size) = match metadata.mode() & libc::S_IFMT {
            libc::S_IFREG if metadata.mode() & 0o100 != 0 => (FileKind::Executable, metadata.len()),
            libc::S_IFREG => (FileKind::Regular, metadata.len()),
            libc::S_IFLNK => (FileKind::Symlink, metadata.len()),
            libc::S_IFDIR => (FileKind::Directory, 0),
            _ => return Ok(None),
        };
        let mtime = disk::nanoseconds(metadata.mtime(), metadata.mtime_nsec());
        let ctime = disk::nanoseconds(metadata.ctime(), metadata.ctime_nsec());
        let stamp = Stamp {
            size,
            inode: metadata.ino(),
            mtime,
            ctime,
        };
        let id = seahash::hash(path.as_bytes());
        let file = |path, digest| {
            let (mode, real_path) = (metadata.mode(), None);
            Ok(Some(Arc::new(File {
                path,
                kind,
                digest,
                size,
                stamp,
                mode,
                real_path,
            })))
        };
        if let Some(cached) = self.digests.lock().get_mut(&id).filter(|cached| cached.stamp == stamp) {
            cached.is_used = true;
            return file(path, cached.digest);
        }
        let window = if metadata.ctime_nsec() == 0 {
            COARSE_RACY_WINDOW
        } else {
            RACY_WINDOW
        };
        let is_racy = ctime.saturating_add(window) >= disk::now(ClockId::Realtime);
        let content = optional(self.read(&path, kind)).map_err(context("read", &path))?;
        let Some(mut content) = content else { return Ok(None) };
        let digest = hash::copy(&mut content, &mut io::sink()).map_err(context("read", &path))?;
        if !is_racy {
            self.digests.lock().insert(
                id,
                CachedDigest {
                    stamp,
                    digest,
                    is_used: true,
                },
            );
            self.has_new_digests.store(true, Ordering::Relaxed);
        }
        file(path, digest)
    }

    /// Appends the file `start`, or the files below it. `accepts` gets each path and whether it is a directory.
    /// Returns the links among inputs, for [`Self::follow`].
    fn walk(
        &self,
        start: &str,
        mode: WalkMode,
        accepts: &mut dyn FnMut(&str, bool) -> bool,
        files: &mut Vec<Arc<File>>,
    ) -> io::Result<Vec<String>> {
        let (location, mut links) = (self.resolve(start), Vec::new());
        if mode != WalkMode::Outputs && location.is_symlink() {
            self.link_target(start);
        }
        if !location.is_dir() || mode == WalkMode::Outputs && location.is_symlink() {
            if accepts(start, false) {
                files.extend(self.hash(start.to_owned(), location.symlink_metadata(), mode)?);
            }
            return Ok(links);
        }
        let mut pending = vec![start.to_owned()];
        while let Some(directory) = pending.pop() {
            if mode != WalkMode::Outputs && self.cancel.is_cancelled() {
                return Err(io::Error::other("cancelled"));
            }
            let entries = match optional(fs::read_dir(self.resolve(&directory))) {
                Ok(None) => continue,
                // A command cannot list it either.
                Err(error) if error.kind() == ErrorKind::PermissionDenied && mode == WalkMode::Sources => continue,
                entries => entries.map_err(context("list", &directory))?,
            };
            let mut is_empty = true;
            for entry in entries.into_iter().flatten() {
                let entry = entry.map_err(context("list", &directory))?;
                let path = disk::join(&directory, &disk::name_to_string(&entry.file_name()));
                let is_directory = entry.file_type().is_ok_and(|kind| kind.is_dir());
                is_empty = false;
                if mode != WalkMode::Outputs
                    && entry.file_type().is_ok_and(|kind| kind.is_symlink())
                    && (accepts(&path, false) || accepts(&path, true))
                {
                    links.push(path.clone());
                }
                match accepts(&path, is_directory) {
                    true if is_directory => pending.push(path),
                    true => files.extend(self.hash(path, entry.metadata(), mode)?),
                    false => {}
                }
            }
            if is_empty
                && mode != WalkMode::Sources
                && (accepts(&directory, false) || accepts(&disk::any_child(&directory), false))
            {
                files.extend(self.file(&directory, false)?);
            }
        }
        Ok(links)
    }

    /// Returns whether a pattern's wildcards enter `path`, a `node_modules`. They skip those of package managers.
    /// For outputs, `directory` is the working directory of the command.
    fn enters_modules(&self, pattern: &Pattern, path: &str, directory: Option<&str>) -> bool {
        let (parent, git) = (split(path).0, self.git());
        let covers = |directory| pattern.is_match(&disk::any_child(directory));
        pattern.names_node_modules
            || match directory {
                None => {
                    let is_package = |directory: &str| self.resolve(directory).join("package.json").exists();
                    // A pattern such as `test/**` starts inside a package, so the packages that it finds are fixtures.
                    !is_package(parent)
                        || git.has_tracked_below(path)
                        || !is_package(&pattern.base) && disk::parents(&pattern.base).any(is_package)
                }
                // An output directory, such as `.next`, can have a `node_modules` of its own.
                Some(directory) => {
                    !is_within(directory, &pattern.base)
                        || !is_within(directory, parent)
                            && (covers(parent) && !covers(directory)
                                || git.rules(parent).is_ignored && !git.rules(directory).is_ignored)
                }
            }
    }

    /// Lists the matches of patterns. For outputs, `directory` is the working directory of the command.
    pub(crate) fn glob(&self, matcher: &GlobMatcher, directory: Option<&str>) -> io::Result<Listing> {
        let mut files = Vec::new();
        for pattern in &matcher.include {
            let is_linked = directory.is_some() && disk::check_no_links(&self.root, split(&pattern.base).0).is_err();
            if is_linked || pattern.base.split('/').any(disk::is_reserved) {
                continue;
            }
            let mut accepts = |path: &str, is_directory| {
                let name = split(path).1;
                !disk::is_reserved(name)
                    && (name != "node_modules" || self.enters_modules(pattern, path, directory))
                    && if is_directory {
                        pattern.can_match_below(path)
                    } else {
                        pattern.is_match(path)
                    }
                    && !matcher.is_excluded(path)
            };
            let mode = if directory.is_some() {
                WalkMode::Outputs
            } else {
                WalkMode::Sources
            };
            for link in self.walk(&pattern.base, mode, &mut accepts, &mut files)? {
                self.follow(&link, mode, false, &mut accepts, &mut files)?;
            }
        }
        Ok(Listing::new(files))
    }

    /// Lists those of an action's output paths that exist.
    pub(crate) fn outputs(&self, paths: &[String]) -> io::Result<Listing> {
        let mut files = Vec::new();
        for path in paths {
            disk::check_no_links(&self.root, split(path).0).map_err(context("write", path))?;
            self.walk(path, WalkMode::Outputs, &mut |_, _| true, &mut files)?;
        }
        Ok(Listing::new(files))
    }

    fn list(&self, set: &FileSet, matcher: &GlobMatcher) -> io::Result<Listing> {
        let mut files = Vec::new();
        match set {
            FileSet::Globs { .. } => return self.glob(matcher, None),
            FileSet::Paths(paths) => {
                for path in paths {
                    let count = files.len();
                    let mut accepts = |found: &str, _| found == path || !disk::is_reserved(split(found).1);
                    for link in self.walk(path, WalkMode::Followed, &mut accepts, &mut files)? {
                        self.follow(&link, WalkMode::Followed, false, &mut accepts, &mut files)?;
                    }
                    if files.len() == count && !self.resolve(path).is_dir() {
                        return Err(io::Error::other(format!("input {path} not found")));
                    }
                }
            }
            FileSet::Sources { directory, .. } => {
                let git = self.git();
                let mut current = (directory.clone(), git.rules(directory));
                // A package that git ignores as a whole still has sources.
                let takes_all = current.1.is_ignored && !git.has_tracked_below(directory);
                let is_tracked_file = git.tracked_within(directory);
                let is_excluded = |path: &str, is_directory: bool| {
                    matcher.is_excluded(path)
                        && (!is_directory || matcher.is_tree_excluded(path) || self.resolve(path).is_symlink())
                };
                let mut accepts = |path: &str, is_directory| {
                    let (parent, name) = split(path);
                    if parent != current.0 {
                        current = (parent.to_owned(), git.rules(parent));
                    }
                    let is_tracked = if is_directory {
                        git.has_tracked_below(path)
                    } else {
                        is_tracked_file(path)
                    };
                    !disk::is_reserved(name)
                        && !is_excluded(path, is_directory)
                        && (is_tracked
                            || takes_all && name != "node_modules"
                            || !git.matches(&current.1, path, is_directory))
                };
                let mut accepts_linked = |path: &str, is_directory| {
                    let name = split(path).1;
                    !disk::is_reserved(name) && name != "node_modules" && !is_excluded(path, is_directory)
                };
                for link in self.walk(directory, WalkMode::Sources, &mut accepts, &mut files)? {
                    self.follow(&link, WalkMode::Sources, true, &mut accepts_linked, &mut files)?;
                }
            }
        }
        Ok(Listing::new(files))
    }

    /// Lists an action's file sets. A set that other actions share is listed once.
    pub(crate) fn inputs(&self, graph: &Graph, index: usize) -> io::Result<Listing> {
        let mut files = Vec::new();
        for &position in &graph.nodes[index].inputs {
            let (set, matcher) = &graph.sets[position];
            let shared = self.listings.lock().entry(position).or_default().clone();
            let listing = shared.get_or_init(|| self.list(set, matcher).map_err(|error| error.to_string()));
            files.extend_from_slice(&listing.as_ref().map_err(|error| io::Error::other(error.clone()))?.0);
        }
        Ok(Listing::new(files))
    }
}
