//! Observes which files a test opens.

use std::{mem::MaybeUninit, os::fd::OwnedFd};

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};

pub(super) struct ReadWatch {
    inotify: Option<OwnedFd>,
    /// Each path with its watch. A file without one is never known to be read.
    files: Vec<(String, Option<i32>)>,
}

impl ReadWatch {
    pub(super) fn start(paths: &[String]) -> Self {
        let inotify = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).ok();
        let watch =
            |path: &str| inotify::add_watch(inotify.as_ref()?, path, WatchFlags::OPEN | WatchFlags::ONESHOT).ok();
        let files = Vec::from_iter(paths.iter().map(|path| (path.clone(), watch(path))));
        Self { inotify, files }
    }

    /// Returns the files that were not seen to be opened.
    pub(super) fn unread(mut self) -> Vec<String> {
        let mut buffer = [MaybeUninit::uninit(); 4096];
        if let Some(inotify) = &self.inotify {
            let mut events = inotify::Reader::new(inotify, &mut buffer);
            while let Ok(event) = events.next() {
                if event.events().contains(ReadFlags::OPEN) {
                    self.files.retain(|(_, watch)| *watch != Some(event.wd()));
                }
            }
        }
        self.files.into_iter().map(|(path, _)| path).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_opened_file_counts_as_read() {
        let directory = tempfile::tempdir().unwrap();
        let paths = ["read", "unread", "missing"].map(|name| format!("{}/{name}", directory.path().display()));
        paths[..2].iter().for_each(|path| std::fs::write(path, "").unwrap());
        let watch = ReadWatch::start(&paths);
        std::fs::read(&paths[0]).unwrap();
        assert_eq!(watch.unread(), paths[1..]);
    }
}
