//! Directory watches with inotify(7). They only reduce latency: the next search finds anything that they miss.

use std::{
    collections::HashMap,
    ffi::OsStr,
    mem::MaybeUninit,
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::ffi::OsStrExt,
    },
    path::{Path, PathBuf},
};

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FsEvent {
    /// A file was written to, or its metadata changed.
    Changed(PathBuf),
    /// A path was created or replaced.
    Appeared(PathBuf),
    /// A path was moved from one watched directory to another (or the same).
    Moved { from: PathBuf, to: PathBuf },
    /// The event queue overflowed, so events were lost.
    Overflow,
}

/// Watches directories.
#[derive(Debug)]
pub(crate) struct Notify {
    fd: OwnedFd,
    places: HashMap<i32, PathBuf>,
    watches: HashMap<PathBuf, i32>,
}

impl Notify {
    /// Creates an inotify instance. Fails if the user's limit is reached.
    pub(crate) fn new() -> Result<Notify, rustix::io::Errno> {
        Ok(Notify {
            fd: inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?,
            places: HashMap::new(),
            watches: HashMap::new(),
        })
    }

    pub(crate) fn fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }

    /// Watches a directory or the target of a symbolic link. Returns whether it succeeded.
    pub(crate) fn watch(&mut self, path: &Path) -> bool {
        if self.watches.contains_key(path) {
            return true;
        }
        let flags = WatchFlags::MODIFY
            | WatchFlags::CREATE
            | WatchFlags::MOVED_FROM
            | WatchFlags::MOVED_TO
            | WatchFlags::MOVE_SELF
            | WatchFlags::DELETE_SELF;
        match inotify::add_watch(&self.fd, path, flags) {
            Ok(wd) => {
                if let Some(old) = self.places.insert(wd, path.to_owned()) {
                    self.watches.remove(&old);
                }
                self.watches.insert(path.to_owned(), wd);
                true
            }
            Err(_) => false,
        }
    }

    /// Removes a watch, so that the path can be watched again after it is replaced.
    pub(crate) fn forget(&mut self, path: &Path) {
        if let Some(wd) = self.watches.remove(path) {
            self.places.remove(&wd);
            let _gone = inotify::remove_watch(&self.fd, wd);
        }
    }

    /// Returns the events since the last call.
    pub(crate) fn take(&mut self) -> Vec<FsEvent> {
        let mut notes = Vec::new();
        let mut buf = [const { MaybeUninit::<u8>::uninit() }; 16 * 1024];
        let mut moved: HashMap<u32, PathBuf> = HashMap::new();
        let mut gone: Vec<i32> = Vec::new();
        let mut reader = inotify::Reader::new(&self.fd, &mut buf);
        // Ends with EAGAIN when there is nothing more.
        while let Ok(event) = reader.next() {
            let what = event.events();
            if what.contains(ReadFlags::QUEUE_OVERFLOW) {
                notes.push(FsEvent::Overflow);
                continue;
            }
            if what.intersects(ReadFlags::IGNORED | ReadFlags::MOVE_SELF | ReadFlags::DELETE_SELF) {
                gone.push(event.wd());
                continue;
            }
            let Some(place) = self.places.get(&event.wd()) else {
                continue;
            };
            let path = match event.file_name() {
                Some(name) => place.join(OsStr::from_bytes(name.to_bytes())),
                None => place.clone(),
            };
            if what.contains(ReadFlags::MODIFY) {
                if notes.last() != Some(&FsEvent::Changed(path.clone())) {
                    notes.push(FsEvent::Changed(path));
                }
            } else if what.contains(ReadFlags::MOVED_FROM) {
                moved.insert(event.cookie(), path);
            } else if what.contains(ReadFlags::MOVED_TO) {
                notes.push(match moved.remove(&event.cookie()) {
                    Some(from) => FsEvent::Moved { from, to: path },
                    None => FsEvent::Appeared(path),
                });
            } else if what.contains(ReadFlags::CREATE) {
                notes.push(FsEvent::Appeared(path));
            }
        }
        for wd in gone {
            if let Some(path) = self.places.remove(&wd) {
                self.watches.remove(&path);
                // It may be a directory that still exists elsewhere.
                let _gone = inotify::remove_watch(&self.fd, wd);
            }
        }
        notes
    }
}
