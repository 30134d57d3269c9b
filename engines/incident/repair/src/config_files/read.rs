//! Reads a configuration file, unless it is of a kind that must not be copied.

use std::{
    fs::{self, File, Metadata},
    io::{self, Read},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use qd_core::{Bytes, Timestamp};
use qd_inspect::files::{descriptor_path, is_kernel_path, modified, reopen};
use qd_os::remote::RemoteMount;
use qd_recorder::files::has_secret_name;
use rustix::fs::{Mode, OFlags};
use serde::{Deserialize, Serialize};

/// The size of the largest file that is read.
pub const MAX_FILE_BYTES: u64 = 128 << 10;
/// The longest chain of symbolic links that is checked. A longer one counts as foreign.
const MAX_LINKS: usize = 8;
const PRIVATE_KEY_MARK: &[u8] = b"PRIVATE KEY-----";

/// The reason why a file's content is not available.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// It is named like a file of secrets, or has a private key.
    #[error("it is a file of secrets, which qd neither copies nor shows")]
    Secret,
    /// It is a directory, device, FIFO or file of the kernel.
    #[error("it is not a regular file")]
    Irregular,
    /// It exceeds [`MAX_FILE_BYTES`].
    #[error("it is larger than {}", Bytes(MAX_FILE_BYTES))]
    TooLarge,
    /// It has a NUL byte. Secrets cannot be recognised in such a file, which includes UTF-16.
    #[error("it is binary or UTF-16, which is unsupported")]
    Binary,
    /// It is on a network or FUSE mount, where a read can block for ever.
    #[error("it is on a network mount")]
    Remote,
    /// A link of a user who may be unable to read the file leads to it.
    #[error("another user's link leads to it")]
    ForeignLink,
    /// It changed while it was read.
    #[error("it is being written")]
    Changing,
    /// Its service's newer files already fill the space for them.
    #[error("the service has too many newer files")]
    TooMany,
    /// No version is known from the requested time.
    #[error("its content at that time is unknown")]
    UnknownThen,
    /// It does not exist.
    #[error("file not found")]
    NotFound,
    /// The system refused it.
    #[error("{0}")]
    Io(io::ErrorKind),
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::NotFound => Self::NotFound,
            kind => Self::Io(kind),
        }
    }
}

/// The exact content of a file from some time on. It may have secrets, so `Debug` leaves it out.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// When the file got this content.
    pub time: Timestamp,
    /// The ID of the user who owned the file.
    pub owner: u32,
    /// The content.
    pub bytes: Vec<u8>,
}

impl std::fmt::Debug for Version {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Version({:?}, {} bytes)", self.time, self.bytes.len())
    }
}

/// The metadata that every write or replacement of a file changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stamp {
    device: u64,
    inode: u64,
    size: u64,
    pub(crate) modified: Timestamp,
    pub(crate) changed: Timestamp,
}

impl Stamp {
    pub(crate) fn new(metadata: &Metadata) -> Self {
        let changed = metadata.ctime().saturating_mul(1_000_000_000);
        Self {
            device: metadata.dev(),
            inode: metadata.ino(),
            size: metadata.len(),
            modified: modified(metadata),
            changed: Timestamp(changed.saturating_add(metadata.ctime_nsec())),
        }
    }

    /// Reads that of the file which a path leads to.
    pub(crate) fn read(path: &str) -> Result<Self, ReadError> {
        check_local(path)?;
        Ok(Self::new(&fs::metadata(path)?))
    }

    /// Returns the time of the last write. Unpacking an image or `chmod` also sets the status change time.
    pub(crate) fn written_at(self) -> Timestamp {
        self.modified.min(self.changed)
    }
}

/// Returns when a file or its link was last put in its place. Moving or linking a file keeps its modification time.
pub(crate) fn placed_at(path: &str) -> Option<Timestamp> {
    let file = Stamp::read(path).ok()?;
    let link = Stamp::new(&fs::symlink_metadata(path).ok()?);
    Some(file.changed.max(link.changed))
}

/// Returns the latest time at which a missing file can have been removed, which is when its directory last changed.
pub(crate) fn removed_by(path: &Path) -> Option<Timestamp> {
    let mut directories = path.ancestors().skip(1);
    let nearest = directories.find_map(|directory| Stamp::read(directory.to_str()?).ok())?;
    Some(nearest.changed)
}

pub(crate) fn check_local(path: &str) -> Result<(), ReadError> {
    RemoteMount::containing(Path::new(path)).map_or(Ok(()), |_| Err(ReadError::Remote))
}

/// Fails unless bytes are text that may be copied and shown.
pub(crate) fn check_text(bytes: &[u8]) -> Result<(), ReadError> {
    if bytes.len() as u64 > MAX_FILE_BYTES {
        Err(ReadError::TooLarge)
    } else if bytes.contains(&0) {
        Err(ReadError::Binary)
    } else if bytes.split(|byte| *byte == b'\n').any(starts_key_file) {
        Err(ReadError::Secret)
    } else {
        Ok(())
    }
}

/// Returns whether a line starts a key as a PEM file does. A key inside a setting is indented or follows a name.
fn starts_key_file(line: &[u8]) -> bool {
    line.starts_with(b"-----BEGIN") && line.trim_ascii_end().ends_with(PRIVATE_KEY_MARK)
}

/// Returns whether a path passes a symbolic link of a user who is not `trusted`.
///
/// A service can replace its own file by a link, and so could get any private file into the reports of root's session.
fn has_foreign_link(path: &Path, trusted: &[u32], depth: usize) -> bool {
    path.ancestors().any(|part| {
        let Ok(destination) = fs::read_link(part) else {
            return false;
        };
        let is_trusted = part.symlink_metadata().is_ok_and(|link| trusted.contains(&link.uid()));
        let next = part.parent().unwrap_or(part).join(destination);
        !is_trusted || depth >= MAX_LINKS || has_foreign_link(&next, trusted, depth + 1)
    })
}

/// A file as it is now.
#[derive(Debug, Clone)]
pub struct FileContent {
    /// The path as it was named.
    pub path: String,
    /// The path without symbolic links.
    pub target: PathBuf,
    /// The content.
    pub bytes: Vec<u8>,
    pub(crate) owner: u32,
    pub(crate) group: u32,
    pub(crate) mode: u32,
    pub(crate) stamp: Stamp,
    /// Whether a user who neither owns the file nor is trusted has chosen where the path leads.
    pub(crate) is_behind_foreign_link: bool,
}

impl FileContent {
    /// Reads a small text file. A FIFO or device is never opened.
    pub fn read(path: &str) -> Result<Self, ReadError> {
        check_local(path)?;
        let handle = rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
        let handle = File::from(handle.map_err(io::Error::from)?);
        let target = fs::read_link(descriptor_path(&handle))?;
        let metadata = handle.metadata()?;
        if !metadata.is_file() || is_kernel_path(&target) {
            return Err(ReadError::Irregular);
        } else if has_secret_name(Path::new(path)) || has_secret_name(&target) {
            return Err(ReadError::Secret);
        }
        let is_public = metadata.mode() & 0o004 != 0;
        let trusted = [metadata.uid(), rustix::process::geteuid().as_raw(), 0];
        let is_behind_foreign_link = has_foreign_link(Path::new(path), &trusted, 0);
        if !is_public && is_behind_foreign_link {
            return Err(ReadError::ForeignLink);
        }
        let mut bytes = Vec::new();
        if metadata.len() > 0 {
            reopen(&handle)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)?;
        }
        let stamp = Stamp::new(&metadata);
        if stamp != Stamp::new(&handle.metadata()?) {
            return Err(ReadError::Changing);
        }
        check_text(&bytes)?;
        Ok(Self {
            path: path.to_owned(),
            target,
            bytes,
            owner: metadata.uid(),
            group: metadata.gid(),
            mode: metadata.mode() & 0o777,
            stamp,
            is_behind_foreign_link,
        })
    }

    /// Returns it as the version that follows a change at the time `previous`.
    pub(crate) fn to_version(&self, previous: Option<Timestamp>) -> Version {
        let time = match previous {
            // `mv app.conf.bak app.conf` keeps an old modification time, and the clock may have been set back.
            Some(previous) => self.stamp.changed.max(Timestamp(previous.0.saturating_add(1))),
            None => self.stamp.written_at(),
        };
        Version {
            time,
            owner: self.owner,
            bytes: self.bytes.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_small_regular_text_files_without_keys_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let read = |name: &str| FileContent::read(dir.path().join(name).to_str().unwrap()).map(|file| file.bytes);
        let large = "a".repeat(MAX_FILE_BYTES as usize + 1);
        for (name, text, error) in [
            ("app.conf", "port 1\n", None),
            ("empty.conf", "", None),
            (".env", "PORT=1\n", Some(ReadError::Secret)),
            (
                "site.pem",
                "-----BEGIN EC PRIVATE KEY-----\r\n",
                Some(ReadError::Secret),
            ),
            ("wide.ini", "a\0=\0", Some(ReadError::Binary)),
            ("large.conf", large.as_str(), Some(ReadError::TooLarge)),
        ] {
            fs::write(dir.path().join(name), text).unwrap();
            assert_eq!(read(name), error.map_or(Ok(text.as_bytes().to_vec()), Err), "{name}");
        }
        symlink(".env", dir.path().join("link.conf")).unwrap();
        assert_eq!(read("link.conf"), Err(ReadError::Secret));
        rustix::fs::mkfifoat(rustix::fs::CWD, dir.path().join("pipe.conf"), Mode::RWXU).unwrap();
        assert_eq!(read("pipe.conf"), Err(ReadError::Irregular));
        assert_eq!(read("absent.conf"), Err(ReadError::NotFound));
    }

    #[test]
    fn a_link_is_foreign_unless_its_owner_is_trusted() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        fs::create_dir(root.join("v1")).unwrap();
        symlink("v1", root.join("current")).unwrap();
        let own = rustix::process::geteuid().as_raw();
        assert!(has_foreign_link(&root.join("current/app.conf"), &[own + 1], 0));
        assert!(!has_foreign_link(&root.join("current/app.conf"), &[own], 0));
        assert!(!has_foreign_link(&root.join("v1/app.conf"), &[own + 1], 0));
    }
}
