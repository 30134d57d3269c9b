//! Recognizes disk images that are not raw. A guest would take their metadata for sectors, and destroy it by writing.

use std::fs::File;
use std::os::unix::fs::FileExt;

use crate::model::config::Drive;

use crate::VmError;

/// A format's name, and the offset and bytes of its magic number.
type Signature = (&'static str, u64, &'static [u8]);

/// A VHD of fixed size is raw data with a footer, so only the other kinds start with its magic number.
const CONTAINERS: &[Signature] = &[
    ("qcow", 0, b"QFI\xfb\0\0\0\x01"),
    ("qcow2", 0, b"QFI\xfb"),
    ("QED", 0, b"QED\0"),
    ("VMDK", 0, b"KDMV"),
    ("VMDK", 0, b"COWD"),
    ("VMDK", 0, b"# Disk DescriptorFile"),
    ("VDI", 64, b"\x7f\x10\xda\xbe"),
    ("VHD", 0, b"conectix"),
    ("VHDX", 0, b"vhdxfile"),
    ("Parallels", 0, b"WithoutFreeSpace"),
    ("Parallels", 0, b"WithouFreSpacExt"),
];
const COMPRESSORS: &[Signature] = &[
    ("gzip", 0, b"\x1f\x8b\x08"),
    ("xz", 0, b"\xfd7zXZ\0"),
    ("zstd", 0, b"\x28\xb5\x2f\xfd"),
];

fn detect(file: &File, signatures: &[Signature]) -> Option<&'static str> {
    signatures.iter().find_map(|&(name, offset, magic)| {
        let mut found = vec![0; magic.len()];
        (file.read_exact_at(&mut found, offset).is_ok() && found == magic).then_some(name)
    })
}

/// Fails if the guest would write to an image that is not raw, or boot from it. Other drives may carry any data.
pub(super) fn check(drive: &Drive, path: &str, file: &File) -> Result<(), VmError> {
    if (drive.is_root_device || !drive.read_only())
        && let Some(format) = detect(file, CONTAINERS)
    {
        return Err(VmError::Config(format!(
            "the drive {path} has the unsupported format {format}: convert it with `qemu-img convert -O raw {} NEW.raw`",
            qd_os::text::shell_quote(path)
        )));
    }
    if drive.is_root_device
        && let Some(format) = detect(file, COMPRESSORS)
    {
        return Err(VmError::Config(format!(
            "the root drive {path} is compressed with {format}: decompress it first"
        )));
    }
    Ok(())
}
