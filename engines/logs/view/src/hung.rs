//! Logs on a network or FUSE mount that stops responding. The other logs of the view are still followed and shown.

use std::io;
use std::path::{Path, PathBuf};

use qd_logs_entry::{Error, Result};
use qd_os::remote::RemoteMount;

use crate::block::Lines;
use crate::index::Index;
use crate::read_limit::must_not_block;
use crate::shared::Shared;
use crate::source::{Kind, Source};
use crate::view::View;

impl Source {
    /// Returns the remote mount on which the file was opened, if it is read in place.
    fn mount(&self) -> Option<RemoteMount> {
        match &self.kind {
            Kind::File(store) => store.load().mount.clone(),
            Kind::Live(_) => None,
        }
    }
}

impl Shared {
    /// Reads a block as [`Source::load`] does, with a timeout where this thread needs one.
    pub(crate) fn load(&self, source: &Source, index: &Index, block: u64) -> Result<Lines> {
        let Some(mount) = must_not_block().then(|| source.mount()).flatten() else {
            return source.load(index, block);
        };
        let (shared, index) = (self.sources.get(source.id)?, index.clone());
        let loaded = qd_os::blocking::run(mount.point(), move || Ok(shared.load(&index, block)));
        loaded.map_err(|error| Error::Io {
            path: source.path().unwrap_or_default(),
            error,
        })?
    }

    /// Fails if a path leads to a mount that does not respond. The view then lists that mount until it does.
    pub(crate) fn check_path(&self, path: &Path) -> io::Result<()> {
        RemoteMount::containing(path).map_or(Ok(()), |mount| self.check_mount(mount))
    }

    /// Returns whether a source can be checked for growth without blocking.
    pub(crate) fn is_responding(&self, source: &Source) -> bool {
        // An open file stays on its mount after a lazy unmount, and its path may lead to a later one.
        let opened_on = source.mount();
        let path = source.path().filter(|_| source.is_in_place());
        opened_on.is_none_or(|mount| self.check_mount(mount).is_ok())
            && path.is_none_or(|path| self.check_path(&path).is_ok())
    }

    fn check_mount(&self, mount: RemoteMount) -> io::Result<()> {
        let result = mount.check();
        if result.is_err() && self.polling.add_hung_mount(mount) {
            self.changed();
        }
        result
    }
}

impl View {
    /// Returns the mount points that do not respond, and whose logs are therefore missing or not followed. A change
    /// publishes a snapshot.
    pub fn hung_mounts(&self) -> Vec<PathBuf> {
        self.shared().polling.hung_mount_points()
    }
}
