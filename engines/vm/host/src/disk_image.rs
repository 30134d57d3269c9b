//! Makes a cloud image bootable: copies qcow2 to a raw file, and finds the root partition, kernel and initrd.
//!
//! The result is a plain [`QuickConfig`] of named files, so restarts, snapshots and upgrades need nothing special.

mod boot;
mod partitions;
mod qcow2;
mod tool;

use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

use qd_core::Bytes;
use qd_os::text::shell_quote;
use qd_vm::VmError;
use sha2::{Digest, Sha256};

use crate::QuickConfig;
pub use qcow2::is_qcow2;

/// A failure to prepare a disk image.
#[derive(Debug, thiserror::Error)]
#[error("cannot run {image}: {cause}")]
pub struct DiskError {
    image: String,
    cause: Cause,
}

#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error(transparent)]
    Open(VmError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("cannot write in {}: {}", .0.display(), .1)]
    Store(PathBuf, io::Error),
    #[error("it is in use: stop the VM or program that writes to it")]
    InUse,
    #[error("its copy in {} is in use: stop that VM, or choose another name with --id", .0.display())]
    CopyInUse(PathBuf),
    #[error(
        "it has changed since it was copied. Continue on the copy with --drive {}, delete that file to discard the \
         guest's writes, or choose another name with --id", shell_quote(.0)
    )]
    Changed(String),
    #[error(
        "its qcow2 header names {0}, which could be any file of this host. If you trust what `qemu-img info` lists, \
         merge them with `qemu-img convert -f qcow2 -O qcow2 IMAGE NEW.qcow2`"
    )]
    ExternalFile(&'static str),
    #[error("it is truncated: copy or download it again")]
    Truncated,
    #[error("encrypted images are unsupported: decrypt it with `qemu-img convert`")]
    Encrypted,
    #[error("not enough space for its copy in {}: {needed} needed, {free} free. Free some, or set XDG_STATE_HOME", dir.display())]
    NoSpace { dir: PathBuf, needed: Bytes, free: Bytes },
    #[error("{} not found: install it (Debian: apt install {})", .0.name, .0.package)]
    NoTool(tool::Tool),
    #[error("{0} failed: {1}")]
    Tool(&'static str, String),
    #[error("cannot choose its root among {0}: name it with --append root=DEVICE")]
    NoRoot(String),
    #[error(
        "no kernel found on an ext2, ext3 or ext4 file system: pass --kernel FILE and --initrd FILE \
         (`virt-get-kernel -a IMAGE` extracts both from others)"
    )]
    NoKernel,
    #[error("cancelled")]
    Cancelled,
}

/// A message for the user during a preparation. Paths in it are not escaped.
#[derive(Debug)]
pub enum DiskEvent {
    /// The state of a copy, which replaces the previous one.
    Progress(String),
    /// A decision or warning, such as where the guest's writes go.
    Note(String),
}

/// The context in which one machine's images are prepared.
pub struct DiskPreparer<'a> {
    /// The directory of this machine's copies.
    dir: PathBuf,
    is_cancelled: &'a AtomicBool,
    notify: &'a dyn Fn(DiskEvent),
}

/// Splits a drive into its path and the suffix `:ro`, which may be empty.
fn split_drive(drive: &str) -> (&str, &str) {
    drive.split_at(drive.strip_suffix(":ro").unwrap_or(drive).len())
}

/// Returns whether a drive must be copied. A read-only one that is not the root may carry any data, and stays as it is.
fn needs_copy(drive: &str, is_root: bool) -> bool {
    let (path, suffix) = split_drive(drive);
    (is_root || suffix.is_empty()) && is_qcow2(Path::new(path))
}

/// Returns whether a machine has a drive but no kernel, or a qcow2 image. This reads the drives' first bytes.
pub fn needs_preparation(config: &QuickConfig) -> bool {
    let mut drives = config.drives.iter().enumerate();
    drives.any(|(index, drive)| config.kernel.is_empty() || needs_copy(drive, index == 0 && config.initrd.is_none()))
}

/// Opens an image that no machine writes to, and keeps it so.
fn open(path: &str, in_use: Cause) -> Result<File, Cause> {
    qd_vm::open_for_reading(path).map_err(|error| match error {
        VmError::DriveLocked(_) => in_use,
        error => Cause::Open(error),
    })
}

impl<'a> DiskPreparer<'a> {
    /// Creates a preparer that stores its files in `state_dir/disks/ID`. The caller has validated `id`.
    pub fn new(state_dir: &Path, id: &str, is_cancelled: &'a AtomicBool, notify: &'a dyn Fn(DiskEvent)) -> Self {
        Self {
            dir: state_dir.join("disks").join(id),
            is_cancelled,
            notify,
        }
    }

    /// Replaces qcow2 images with their copies, and adds what the first drive needs to boot. This can take minutes.
    pub fn prepare(&self, config: &mut QuickConfig) -> Result<(), DiskError> {
        let Some(first) = config.drives.first().cloned() else {
            return Ok(());
        };
        for (index, drive) in config.drives.iter_mut().enumerate() {
            self.replace_drive(drive, index == 0 && config.initrd.is_none())?;
        }
        let (image, drive) = (split_drive(&first).0.to_owned(), config.drives[0].clone());
        if config.kernel.is_empty() || drive != first {
            self.complete_boot(&image, &drive, config)
                .map_err(|cause| DiskError { image, cause })?;
        }
        Ok(())
    }

    /// Replaces the qcow2 images among drives that the guest does not boot from.
    pub fn prepare_data_drives(&self, drives: &mut [String]) -> Result<(), DiskError> {
        drives.iter_mut().try_for_each(|drive| self.replace_drive(drive, false))
    }

    fn replace_drive(&self, drive: &mut String, is_root: bool) -> Result<(), DiskError> {
        if needs_copy(drive, is_root) {
            let (image, suffix) = split_drive(drive);
            let copy = self.copy(image).map_err(|cause| DiskError {
                image: image.to_owned(),
                cause,
            })?;
            *drive = copy + suffix;
        }
        Ok(())
    }

    /// Creates the directory for the files that come from an image.
    fn image_dir(&self, image: &str) -> Result<PathBuf, Cause> {
        let path = Path::new(image).canonicalize()?;
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        let name = name.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        let [a, b, c, d, ..]: [u8; 32] = Sha256::digest(path.as_os_str().as_bytes()).into();
        let hash = u32::from_be_bytes([a, b, c, d]);
        let dir = self.dir.join(format!("{name:.40}-{hash:08x}"));
        qd_os::private::create_dir_all(&dir).map_err(|error| Cause::Store(dir.clone(), error))?;
        Ok(dir)
    }

    fn note(&self, text: String) {
        (self.notify)(DiskEvent::Note(text));
    }
}
