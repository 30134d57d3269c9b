//! The permissions of stored outputs.

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::Path,
};

use serde::{Deserialize, Serialize};

use crate::{FileKind, disk, files::File};

const PERMISSION_BITS: u32 = 0o777;

/// The permissions of an entry's files and of the directories above them.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Modes {
    /// The umask of the build that wrote the files.
    umask: u32,
    paths: BTreeMap<String, u32>,
}

/// Returns the process's umask. umask(2) cannot read it without changing it for all threads.
pub(crate) fn current_umask() -> u32 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let value = status.lines().find_map(|line| line.strip_prefix("Umask:"));
    value
        .and_then(|it| u32::from_str_radix(it.trim(), 8).ok())
        .unwrap_or(0o022)
}

/// Sets the permission bits, and keeps the others, such as a directory's inherited set-group-ID bit.
pub(crate) fn set(location: &Path, mode: u32) -> io::Result<()> {
    let current = location.symlink_metadata()?;
    if current.is_symlink() || current.mode() & PERMISSION_BITS == mode {
        return Ok(());
    }
    fs::set_permissions(location, fs::Permissions::from_mode(current.mode() & 0o7000 | mode))
}

impl Modes {
    pub(crate) fn read(root: &Path, files: &[File], umask: u32) -> Self {
        let mut paths = BTreeMap::new();
        for file in files {
            paths.insert(file.path.clone(), file.mode & PERMISSION_BITS);
            for parent in disk::parents(&file.path) {
                if !paths.contains_key(parent)
                    && let Ok(metadata) = disk::resolve(root, parent).metadata()
                {
                    paths.insert(parent.to_owned(), metadata.mode() & PERMISSION_BITS);
                }
            }
        }
        Self { umask, paths }
    }

    /// Returns the mode to restore. One that the command chose is exact, and a default one is narrowed by `umask`.
    pub(crate) fn get(&self, path: &str, kind: FileKind, umask: u32) -> Option<u32> {
        let mode = self.paths.get(path)? & PERMISSION_BITS;
        let default = !self.umask & if kind == FileKind::Regular { 0o666 } else { 0o777 };
        Some(if mode == default { mode & !umask } else { mode })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_default_modes_follow_the_umask() {
        for (built_with, mode, restored_with, expected) in [
            (0o022, 0o644, 0o077, 0o600),
            (0o000, 0o666, 0o022, 0o644),
            (0o077, 0o600, 0o022, 0o600),
            (0o022, 0o664, 0o022, 0o664),
            (0o022, 0o4444, 0o077, 0o444),
        ] {
            let modes = Modes {
                umask: built_with,
                paths: [("a".to_owned(), mode)].into(),
            };
            assert_eq!(modes.get("a", FileKind::Regular, restored_with), Some(expected));
        }
    }
}
