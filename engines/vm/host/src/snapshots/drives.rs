//! The drives of a snapshot: copies of those that can change, and references to the read-only ones.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use qd_vm::Machine;
use serde::{Deserialize, Serialize};

use super::drive_file;

/// A read-only drive file that a snapshot needs but does not contain.
#[derive(Serialize, Deserialize)]
pub(super) struct DriveReference {
    pub(super) id: String,
    /// The path in the configuration, which may be relative.
    path: PathBuf,
    /// The absolute path without links.
    real_path: String,
    size: u64,
    mtime: i64,
    mtime_nsec: i64,
}

impl DriveReference {
    /// Returns the path at which the file still is as the guest saw it.
    pub(super) fn locate(&self) -> Result<String, String> {
        // The inode changes when a snapshot moves to another host, and `tar` drops fractions of a second.
        let is_unchanged = |file: Metadata| {
            (file.len(), file.mtime()) == (self.size, self.mtime) && [self.mtime_nsec, 0].contains(&file.mtime_nsec())
        };
        let paths = [Path::new(&self.real_path), &self.path];
        let found = paths.into_iter().find(|path| path.metadata().is_ok_and(is_unchanged));
        found.map(|path| path.display().to_string()).ok_or_else(|| {
            format!(
                "the read-only drive {} was changed or removed after the snapshot: put the original back, with its \
                 modification time",
                self.real_path
            )
        })
    }
}

/// The drives of a snapshot. Block devices are in neither list.
#[derive(Default)]
pub(super) struct SavedDrives {
    /// The IDs of the drives that were copied.
    pub(super) copies: Vec<String>,
    pub(super) references: Vec<DriveReference>,
}

/// Saves the files that a paused machine has open. A read-only one is copied only if its path no longer leads to it.
pub(super) fn save(dir: &Path, machine: &Machine) -> Result<SavedDrives, String> {
    let mut saved = SavedDrives::default();
    for drive in machine.current().drives {
        let path = Path::new(drive.path_on_host.as_deref().unwrap_or_default());
        let failed = |e| format!("cannot copy drive {} into {}: {e}", path.display(), dir.display());
        let from = machine.drive_file(&drive.drive_id).map_err(|e| e.to_string())?;
        let metadata = from.metadata().map_err(failed)?;
        let real_path = path.canonicalize().ok();
        match real_path.filter(|real| qd_os::socket::is_same_file(&from, real)) {
            Some(_) if !metadata.is_file() => {}
            None if !metadata.is_file() => {
                return Err(format!(
                    "cannot take a snapshot: {} is no longer the guest's device",
                    path.display()
                ));
            }
            Some(real_path) if drive.read_only() => saved.references.push(DriveReference {
                id: drive.drive_id.clone(),
                path: path.to_owned(),
                real_path: real_path.display().to_string(),
                size: metadata.len(),
                mtime: metadata.mtime(),
                mtime_nsec: metadata.mtime_nsec(),
            }),
            _ => {
                let to = qd_os::private::create(dir.join(drive_file(&drive.drive_id))).map_err(failed)?;
                qd_vm::copy_sparse(&from, &to)
                    .and_then(|()| to.sync_all())
                    .map_err(failed)?;
                saved.copies.push(drive.drive_id.clone());
            }
        }
    }
    Ok(saved)
}
