//! Access to log files. Each call is made as the user first, and through the helper only if that is denied.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs::{self, File, Metadata},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::{Duration, Instant, SystemTime},
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::{Capability, Connection, protocol::Request};

/// The shortest time between two requests for the identity of one path.
const IDENTITY_INTERVAL: Duration = Duration::from_secs(2);

/// A device and an inode.
type Identity = (u64, u64);

/// The paths that the current or last helper has opened, each with its last known identity and the time of that.
pub(crate) static OPENED: Mutex<BTreeMap<PathBuf, (Identity, Instant)>> = Mutex::new(BTreeMap::new());

/// The metadata of a file or directory.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct FileInfo {
    /// Whether it is a regular file.
    pub is_file: bool,
    /// Whether it is a directory.
    pub is_dir: bool,
    /// The length in bytes.
    pub len: u64,
    /// The time of the last modification.
    pub modified: Option<SystemTime>,
    /// The device.
    pub device: u64,
    /// The inode.
    pub inode: u64,
}

impl From<Metadata> for FileInfo {
    fn from(metadata: Metadata) -> Self {
        Self {
            is_file: metadata.is_file(),
            is_dir: metadata.is_dir(),
            len: metadata.len(),
            modified: metadata.modified().ok(),
            device: metadata.dev(),
            inode: metadata.ino(),
        }
    }
}

/// Repeats a denied call through the helper. Without one, a session's error offers the root view.
fn or_as_root<T>(
    result: io::Result<T>,
    path: &Path,
    request: impl FnOnce(&Connection, OsString) -> io::Result<T>,
) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => match crate::current() {
            Some(helper) => request(&helper, std::path::absolute(path)?.into()),
            None if crate::is_offered() => {
                let remedy = crate::remedy(Capability::DacOverride);
                Err(io::Error::new(error.kind(), format!("{error}; {remedy}")))
            }
            None => Err(error),
        },
        result => result,
    }
}

/// Opens a file for reading.
pub fn open(path: &Path) -> io::Result<File> {
    or_open_as_root(File::open(path), path)
}

/// Opens a file as the user, if the helper would accept it as a log. Any other path fails with `PermissionDenied`.
pub fn open_only_log(path: &Path) -> io::Result<File> {
    crate::helper::logs::open(path)
}

/// Returns the result of opening a file, or else the helper's descriptor if that was denied.
pub fn or_open_as_root(opened: io::Result<File>, path: &Path) -> io::Result<File> {
    or_as_root(opened, path, |helper, name| {
        let file = File::from(helper.open(&Request::OpenLog(name))?);
        let metadata = file.metadata()?;
        let known = ((metadata.dev(), metadata.ino()), Instant::now());
        OPENED.lock().insert(path.to_owned(), known);
        Ok(file)
    })
}

/// Returns whether the current or last helper has opened a path.
#[must_use]
pub fn was_opened_as_root(path: &Path) -> bool {
    OPENED.lock().contains_key(path)
}

/// Returns the metadata of a path, after following links.
pub fn metadata(path: &Path) -> io::Result<FileInfo> {
    or_as_root(fs::metadata(path).map(FileInfo::from), path, |helper, name| {
        helper.call(&Request::StatLog(name))
    })
}

/// Returns the device and inode at the path of an open file. It is meant for polling: a result from the helper is reused
/// for two seconds.
#[must_use]
pub fn identity(path: &Path) -> Option<(u64, u64)> {
    match fs::metadata(path) {
        Ok(metadata) => return Some((metadata.dev(), metadata.ino())),
        Err(error) if error.kind() != io::ErrorKind::PermissionDenied => return None,
        Err(_) => {}
    }
    let (known, checked_at) = *OPENED.lock().get(path)?;
    if checked_at.elapsed() < IDENTITY_INTERVAL {
        return Some(known);
    }
    let identity = metadata(path).map_or(known, |info| (info.device, info.inode));
    OPENED.lock().insert(path.to_owned(), (identity, Instant::now()));
    Some(identity)
}

/// Returns the names in a directory.
pub fn list(path: &Path) -> io::Result<Vec<OsString>> {
    let names = fs::read_dir(path).and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect());
    or_as_root(names, path, |helper, name| helper.call(&Request::ListLogs(name)))
}
