//! Knows which files a process has written to and not closed, as during `render > app.conf`.
//!
//! It uses inotify, since a lease and /proc both hide root's writers from other users.

use std::{
    collections::HashMap,
    ffi::OsStr,
    mem::MaybeUninit,
    os::{fd::OwnedFd, unix::ffi::OsStrExt},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};

use crate::config_files::read::Stamp;

/// A file counts as complete this long after its last write. Some programs never close theirs.
const MAX_WRITE_PAUSE: Duration = Duration::from_secs(600);
/// The kernel's default length of the queue. A busy log in a watched directory must not keep an update running.
const MAX_EVENTS: usize = 16384;

/// The unfinished writes of watched files. Without inotify, none is known.
#[derive(Debug, Default)]
pub(crate) struct Writers {
    inotify: Option<OwnedFd>,
    /// The directories by their watch descriptors. A directory's watch also covers a file that is created anew.
    directories: HashMap<i32, PathBuf>,
    /// The time of the last write of each file that is still open.
    files: HashMap<PathBuf, Option<Instant>>,
}

impl Writers {
    /// Starts to watch a file, whose path has no symbolic links.
    pub(crate) fn watch(&mut self, file: &Path) {
        if self.inotify.is_none() {
            self.inotify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok();
        }
        let events = WatchFlags::MODIFY | WatchFlags::CLOSE_WRITE | WatchFlags::MOVED_TO | WatchFlags::DELETE;
        if let Some((inotify, directory)) = self.inotify.as_ref().zip(file.parent())
            && let Ok(descriptor) = inotify::add_watch(inotify, directory, events | WatchFlags::EXCL_UNLINK)
        {
            self.directories.insert(descriptor, directory.to_owned());
            self.files.entry(file.to_owned()).or_default();
        }
    }

    /// Reads the events since the last call.
    pub(crate) fn update(&mut self) {
        let Some(inotify) = &self.inotify else { return };
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut reader = inotify::Reader::new(inotify, &mut buffer);
        let mut count = 0;
        while count <= MAX_EVENTS || !reader.is_buffer_empty() {
            let Ok(event) = reader.next() else { break };
            count += 1;
            if event.events().contains(ReadFlags::QUEUE_OVERFLOW) {
                // The event of a close may be among the lost ones.
                self.files.values_mut().for_each(|written_at| *written_at = None);
            } else if event.events().contains(ReadFlags::IGNORED) {
                self.directories.remove(&event.wd());
            } else if let Some((directory, name)) = self.directories.get(&event.wd()).zip(event.file_name())
                && let Some(written_at) = self.files.get_mut(&directory.join(OsStr::from_bytes(name.to_bytes())))
            {
                *written_at = event.events().contains(ReadFlags::MODIFY).then(Instant::now);
            }
        }
    }

    /// Returns whether a file was still open after a write, at the last update.
    pub(crate) fn has_open(&self, file: &Path) -> bool {
        let written_at = self.files.get(file).copied().flatten();
        // Setting only the modification time is reported as a write too, and no close follows. A write sets both times.
        let is_write = || {
            let stamp = file.to_str().and_then(|path| Stamp::read(path).ok());
            stamp.is_some_and(|stamp| stamp.modified == stamp.changed)
        };
        written_at.is_some_and(|time| time.elapsed() < MAX_WRITE_PAUSE) && is_write()
    }
}
