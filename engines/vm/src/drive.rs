//! Opens a drive's file, and refuses one that the guest would corrupt.

mod format;
mod lock;

use std::fs::File;

use crate::model::config::Drive;

use crate::VmError;
use crate::setup::{self, Startup};
use lock::Holder;

/// Opens and locks `path` as the file of `drive`. The locks last until the file and its duplicates are closed.
pub(crate) fn open(drive: &Drive, path: &str, startup: Startup) -> Result<File, VmError> {
    let file = setup::open("drive", path, !drive.read_only())?;
    match (lock::acquire(drive.read_only(), &file), startup) {
        (Err(_), Startup::Boot) | (Err(Holder::OtherProgram), Startup::Restore) => {
            return Err(VmError::DriveLocked(path.to_owned()));
        }
        (_, Startup::Upgrade) => {}
        _ => format::check(drive, path, &file)?,
    }
    Ok(file)
}

/// Opens a disk image, and keeps our machines and QEMU from writing to it until it is closed.
/// Fails if one of them has it open for writing.
pub fn open_for_reading(path: &str) -> Result<File, VmError> {
    let file = setup::open("drive", path, false)?;
    lock::acquire(true, &file).map_err(|_| VmError::DriveLocked(path.to_owned()))?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tempfile::NamedTempFile;

    use super::*;

    /// Opens an image in a mode with the words `ro`, `rw` and `root`.
    fn attach(image: &NamedTempFile, mode: &str, startup: Startup) -> Result<File, VmError> {
        let has = |word| mode.split(' ').any(|it| it == word);
        let drive = json!({"drive_id": "d", "is_root_device": has("root"), "is_read_only": has("ro")});
        open(
            &serde_json::from_value(drive).unwrap(),
            image.path().to_str().unwrap(),
            startup,
        )
    }

    #[test]
    fn locks_of_qemu_are_respected() {
        for (bytes, mode, is_refused) in [
            (&[100, 101, 201][..], "rw", true),
            (&[100, 101, 201], "ro", true),
            (&[100, 101], "rw", true),
            (&[100, 201], "rw", true),
            (&[100, 201], "ro", false),
            (&[100], "rw", false),
        ] {
            for startup in [Startup::Boot, Startup::Restore] {
                let image = NamedTempFile::new().unwrap();
                for &byte in bytes {
                    lock::share(image.as_file(), byte).unwrap();
                }
                assert_eq!(attach(&image, mode, startup).is_err(), is_refused, "{bytes:?} {mode}");
            }
        }
    }

    #[test]
    fn qemu_sees_our_locks() {
        for (mode, expected) in [("rw", &[100, 101, 201][..]), ("ro", &[100, 201])] {
            let image = NamedTempFile::new().unwrap();
            let _drive = attach(&image, mode, Startup::Boot).unwrap();
            let locked = (100..210).filter(|&byte| lock::other_lock(image.as_file(), byte).is_some());
            assert_eq!(Vec::from_iter(locked), expected);
        }
    }

    #[test]
    fn readers_and_api_clones_share_a_file() {
        for (mode, startup) in [("ro", Startup::Boot), ("rw", Startup::Restore)] {
            let image = NamedTempFile::new().unwrap();
            let first = attach(&image, mode, Startup::Boot).unwrap();
            let _second = attach(&image, mode, startup).unwrap();
            drop(first);
            assert!(attach(&image, "rw", Startup::Boot).is_err());
            attach(&image, mode, startup).unwrap();
        }
    }

    #[test]
    fn only_raw_images_are_written_or_booted() {
        let vdi = [&[b' '; 64][..], &0xbeda_107f_u32.to_le_bytes()].concat();
        for (header, mode, format) in [
            (&b"QFI\xfb\0\0\0\x03"[..], "rw", Some("qcow2")),
            (b"QFI\xfb\0\0\0\x03", "ro root", Some("qcow2")),
            (b"QFI\xfb\0\0\0\x03", "ro", None),
            (b"KDMV\x01", "rw", Some("VMDK")),
            (b"vhdxfile", "rw", Some("VHDX")),
            (&vdi, "rw", Some("VDI")),
            (b"\x1f\x8b\x08\0", "rw root", Some("gzip")),
            (b"\x1f\x8b\x08\0", "rw", None),
            (&[0; 512], "rw root", None),
        ] {
            let image = NamedTempFile::new().unwrap();
            std::fs::write(&image, header).unwrap();
            match (attach(&image, mode, Startup::Boot), format) {
                (Err(error), Some(format)) => assert!(error.to_string().contains(format), "{error}"),
                (result, _) => assert!(result.is_ok() && format.is_none(), "{format:?} {mode}: {result:?}"),
            }
        }
    }
}
