//! Watches a directory tree with inotify, and reports its changes in debounced batches.

use std::{
    collections::{BTreeSet, HashMap},
    ffi::OsStr,
    fs, io,
    mem::{self, MaybeUninit},
    os::{fd::OwnedFd, unix::ffi::OsStrExt},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use ignore::{IncrementalIgnore, WalkBuilder};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags},
    io::Errno,
};

/// A batch ends when the tree has been quiet for this long.
const DEBOUNCE: Duration = Duration::from_millis(40);
/// A batch ends after this long even if changes continue.
const MAX_DELAY: Duration = Duration::from_millis(500);
const MAX_PATHS: usize = 10_000;

/// One batch of changes.
#[derive(Debug, Default)]
pub struct TreeChanges {
    /// The files and directories that were written, created, removed or renamed, or whose attributes changed. Each
    /// starts with the root. The former contents of a directory that was moved away are not listed.
    pub paths: BTreeSet<PathBuf>,
    /// Whether any other path may have changed too: the kernel's queue overflowed, more than 10,000 paths changed, an
    /// ignore file changed, or the root was replaced.
    pub has_overflowed: bool,
}

/// A recursive watcher. It has no thread and its calls block. It follows no symbolic link below the root.
pub struct TreeWatcher {
    root: PathBuf,
    skip: Box<dyn Fn(&Path) -> bool + Send>,
    ignore: Option<IncrementalIgnore>,
    inotify: OwnedFd,
    directories: HashMap<i32, PathBuf>,
    changes: TreeChanges,
    is_limit_reached: bool,
}

impl TreeWatcher {
    /// Starts to watch the directories below `root`, except `.git` and those for whose path `skip` returns true. With
    /// `use_ignore_files` it also leaves out the paths that `.ignore` files name, and git's ignore rules in a repository.
    /// Fails if the root cannot be watched.
    pub fn new(root: &Path, use_ignore_files: bool, skip: Box<dyn Fn(&Path) -> bool + Send>) -> io::Result<Self> {
        let mut watcher = Self {
            root: root.to_owned(),
            skip,
            ignore: use_ignore_files.then(|| ignore_rules(root)).flatten(),
            inotify: inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC)?,
            directories: HashMap::new(),
            changes: TreeChanges::default(),
            is_limit_reached: false,
        };
        watcher.add_tree(root, false)?;
        Ok(watcher)
    }

    /// Returns whether some directories are not watched because `fs.inotify.max_user_watches` is exhausted.
    pub fn is_limit_reached(&self) -> bool {
        self.is_limit_reached
    }

    /// Waits up to `timeout` for a change, and then until the tree has been quiet for 40 ms, for at most 500 ms more.
    /// Changes between calls are kept. Fails if the root is gone.
    pub fn wait(&mut self, timeout: Duration) -> io::Result<Option<TreeChanges>> {
        let start = Instant::now();
        while self.changes.paths.is_empty() && !self.changes.has_overflowed {
            let has_read = self.read(timeout.saturating_sub(start.elapsed()))?;
            let is_empty = self.changes.paths.is_empty() && !self.changes.has_overflowed;
            if is_empty && (!has_read || start.elapsed() >= timeout) {
                return Ok(None);
            }
        }
        let start = Instant::now();
        while start.elapsed() < MAX_DELAY && self.read(DEBOUNCE)? {}
        if self.changes.has_overflowed {
            // Lost events may include new directories. Watching one again keeps its descriptor.
            self.ignore = self.ignore.take().and_then(|_| ignore_rules(&self.root));
            self.is_limit_reached = false;
            let before = mem::take(&mut self.directories);
            self.add_tree(&self.root.clone(), false)?;
            for gone in before.keys().filter(|watch| !self.directories.contains_key(watch)) {
                let _ = inotify::remove_watch(&self.inotify, *gone);
            }
        }
        Ok(Some(mem::take(&mut self.changes)))
    }

    /// Handles one buffer of events. Returns false if none arrived in time.
    fn read(&mut self, timeout: Duration) -> io::Result<bool> {
        let mut ready = [PollFd::new(&self.inotify, PollFlags::IN)];
        match poll(&mut ready, Timespec::try_from(timeout).ok().as_ref()) {
            Ok(0) => return Ok(false),
            Err(Errno::INTR) => return Ok(true),
            result => result?,
        };
        let (mut buffer, mut events) = ([MaybeUninit::uninit(); 1 << 16], Vec::new());
        let mut reader = inotify::Reader::new(&self.inotify, &mut buffer);
        while events.is_empty() || !reader.is_buffer_empty() {
            let event = reader.next()?;
            let name = event
                .file_name()
                .map(|name| OsStr::from_bytes(name.to_bytes()).to_owned());
            events.push((event.wd(), event.events(), name));
        }
        for (watch, flags, name) in events {
            self.handle(watch, flags, name.as_deref());
        }
        Ok(true)
    }

    fn handle(&mut self, watch: i32, flags: ReadFlags, name: Option<&OsStr>) {
        self.changes.has_overflowed |= flags.contains(ReadFlags::QUEUE_OVERFLOW);
        let Some(directory) = self.directories.get(&watch) else {
            return;
        };
        let Some(name) = name else {
            let is_lost = flags.intersects(ReadFlags::IGNORED | ReadFlags::MOVE_SELF);
            self.changes.has_overflowed |= is_lost && *directory == self.root;
            if flags.contains(ReadFlags::IGNORED) {
                self.directories.remove(&watch);
            }
            return;
        };
        let (path, is_directory) = (directory.join(name), flags.contains(ReadFlags::ISDIR));
        if self.is_excluded(&path, is_directory) {
            return;
        }
        self.changes.has_overflowed |= self.ignore.is_some() && (name == ".gitignore" || name == ".ignore");
        if is_directory && flags.contains(ReadFlags::MOVED_FROM) {
            for (watch, _) in self.directories.extract_if(|_, inner| inner.starts_with(&path)) {
                let _ = inotify::remove_watch(&self.inotify, watch);
            }
        } else if is_directory && !flags.contains(ReadFlags::DELETE) {
            // The directory may be gone again, or unreadable until its next change of attributes.
            let _ = self.add_tree(&path, true);
        }
        self.report(path);
    }

    fn report(&mut self, path: PathBuf) {
        if self.changes.paths.len() < MAX_PATHS {
            self.changes.paths.insert(path);
        } else {
            self.changes.has_overflowed = true;
        }
    }

    fn is_excluded(&mut self, path: &Path, is_directory: bool) -> bool {
        let relative = path.strip_prefix(&self.root).unwrap_or(path);
        (is_directory && (path.ends_with(".git") || (self.skip)(path)))
            || (self.ignore.as_mut()).is_some_and(|rules| rules.matched(relative, is_directory).is_ignore())
    }

    /// Watches each directory before listing it, so that no file goes unnoticed. Only an error for `top` is returned.
    fn add_tree(&mut self, top: &Path, is_new: bool) -> io::Result<()> {
        let changes = WatchFlags::MODIFY | WatchFlags::ATTRIB | WatchFlags::CREATE | WatchFlags::DELETE;
        let flags = changes | WatchFlags::MOVE | WatchFlags::MOVE_SELF | WatchFlags::ONLYDIR;
        let mut pending = vec![top.to_owned()];
        while let Some(directory) = pending.pop() {
            match inotify::add_watch(&self.inotify, &directory, flags) {
                Ok(watch) => drop(self.directories.insert(watch, directory.clone())),
                Err(Errno::NOSPC) => {
                    self.is_limit_reached = true;
                    continue;
                }
                Err(error) if directory == top => return Err(error.into()),
                Err(_) => continue,
            }
            for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
                let (path, is_directory) = (entry.path(), entry.file_type().is_ok_and(|kind| kind.is_dir()));
                if is_directory && !self.is_excluded(&path, true) {
                    pending.push(path);
                } else if !is_directory && is_new && !self.is_excluded(&path, false) {
                    self.report(path);
                }
            }
        }
        Ok(())
    }
}

fn ignore_rules(root: &Path) -> Option<IncrementalIgnore> {
    WalkBuilder::new(root).hidden(false).build_matchers().pop()
}
