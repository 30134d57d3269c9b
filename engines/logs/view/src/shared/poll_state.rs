//! The state of polling for growth, rotation and new files: watched directories, hung mounts and closed files.
//!
//! Threads: the follow thread writes all of it. So do callers, when they add or close sources, or poll for a
//! [`crate::Follower`].
//!
//! Locks: the poll lock is the first of a view's locks, and the directories are the second. Both are held while files
//! are opened. The closed and the released files are locked after the edit lock, and before a source's `work` lock.
//! No other lock is taken under that of the hung mounts.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::{Path, PathBuf};

use parking_lot::{Mutex, MutexGuard};
use qd_os::remote::RemoteMount;

use crate::directory::Directory;
use crate::source::Source;

/// The number of closed sources whose copies are recognised. A directory may still have archives of them all.
const MAX_CLOSED: usize = crate::MAX_SOURCES;
/// The number of closed files whose archives are awaited. A directory opens those at its next listing.
const MAX_RELEASED: usize = 256;

/// Returns the hash by which a closed file is recognised. Its first bytes themselves would add up over the rotations.
fn fingerprint(head: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(head)
}

#[derive(Default)]
pub(crate) struct PollState {
    poll_lock: Mutex<()>,
    /// Directories watched for new files.
    directories: Mutex<Vec<Directory>>,
    /// The mounts that did not respond when a source or a directory was checked.
    hung_mounts: Mutex<Vec<RemoteMount>>,
    /// The fingerprints of the sources that were closed last.
    closed: Mutex<Vec<u64>>,
    /// The fingerprints and lengths of the deleted files that were closed last, whose archives may replace them.
    released: Mutex<Vec<(u64, u64)>>,
}

impl PollState {
    /// Takes the poll lock, which is held while sources are checked for growth and rotation.
    pub(crate) fn lock(&self) -> MutexGuard<'_, ()> {
        self.poll_lock.lock()
    }

    /// Locks the watched directories, to add one or to poll them.
    pub(crate) fn lock_directories(&self) -> MutexGuard<'_, Vec<Directory>> {
        self.directories.lock()
    }

    pub(crate) fn has_directories(&self) -> bool {
        !self.directories.lock().is_empty()
    }

    pub(crate) fn is_in_watched_directory(&self, file: &Path) -> bool {
        self.directories.lock().iter().any(|directory| directory.contains(file))
    }

    /// Records that a mount does not respond, and returns whether that is new.
    pub(crate) fn add_hung_mount(&self, mount: RemoteMount) -> bool {
        let is_new = !self.hung_mounts.lock().contains(&mount);
        if is_new {
            self.hung_mounts.lock().push(mount);
        }
        is_new
    }

    /// Forgets the mounts that respond again, and returns whether there were any.
    pub(crate) fn poll_hung_mounts(&self) -> bool {
        // A check may wait, so the list is not locked meanwhile.
        let mut recovered = self.hung_mounts.lock().clone();
        recovered.retain(|mount| mount.check().is_ok());
        self.hung_mounts.lock().retain(|mount| !recovered.contains(mount));
        !recovered.is_empty()
    }

    pub(crate) fn hung_mount_points(&self) -> Vec<PathBuf> {
        let mounts = self.hung_mounts.lock();
        mounts.iter().map(|mount| mount.point().to_owned()).collect()
    }

    /// Returns whether a source with these first bytes was closed recently.
    pub(crate) fn was_closed(&self, head: &[u8]) -> bool {
        self.closed.lock().contains(&fingerprint(head))
    }

    /// Keeps a source that is being closed from coming back under a rotated name.
    pub(crate) fn remember_closed(&self, source: &Source) {
        let mut closed = self.closed.lock();
        if closed.len() >= MAX_CLOSED {
            closed.remove(0);
        }
        closed.push(fingerprint(&source.head()));
    }

    /// Records how much was read of a file that is being closed, and whose archive may be opened in its place.
    pub(crate) fn remember_released(&self, source: &Source) {
        let mut released = self.released.lock();
        if released.len() >= MAX_RELEASED {
            released.remove(0);
        }
        let file_len = source.holes().file_offset(source.index().len);
        released.push((fingerprint(&source.head()), file_len));
    }

    /// Returns how many bytes were read of the released file with these first bytes, and forgets it. They are not new
    /// to a tail that finds them in an archive.
    pub(crate) fn take_released(&self, head: &[u8]) -> u64 {
        let wanted = fingerprint(head);
        let mut released = self.released.lock();
        let position = released.iter().position(|(known, _)| *known == wanted);
        position.map_or(0, |position| released.remove(position).1)
    }
}
