//! Detects truncated initrds and drive images before boot, where a guest would only panic.
//!
//! Only formats that state their own length are checked: uncompressed cpio, ext2/3/4 and squashfs. Anything else
//! passes. Layouts are from Linux's `Documentation/filesystems` and `driver-api/early-userspace/buffer-format.rst`.

use std::fs::File;
use std::os::unix::fs::FileExt;

use crate::VmError;

const CPIO_HEADER: usize = 110;
const EXT_SUPERBLOCK: u64 = 1024;
const EXT_INCOMPAT_64BIT: u64 = 0x80;

fn read<const N: usize>(file: &File, at: u64) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    file.read_exact_at(&mut bytes, at).ok().map(|()| bytes)
}

/// The end of the last entry of a `newc` archive, or of the first entry that is incomplete.
fn cpio_len(file: &File) -> Option<u64> {
    let mut at = 0;
    while matches!(&read(file, at)?, b"070701" | b"070702") {
        let name_at = at + CPIO_HEADER as u64;
        let Some(header) = read::<CPIO_HEADER>(file, at) else {
            return Some(name_at);
        };
        let field = |at: usize| u64::from_str_radix(str::from_utf8(header.get(at..at + 8)?).ok()?, 16).ok();
        let end = (name_at + field(94)?).next_multiple_of(4) + field(54)?;
        at = end.next_multiple_of(4);
        if read::<6>(file, at).is_none() {
            return Some(end);
        }
    }
    None
}

fn ext_len(file: &File) -> Option<u64> {
    let field = |at| read(file, EXT_SUPERBLOCK + at).map(|b| u64::from(u32::from_le_bytes(b)));
    // The magic has only 16 bits, so the block size and the revision have to be plausible too.
    let log_block_size = field(0x18).filter(|n| *n <= 6)?;
    if field(0x38)? & 0xffff != 0xef53 || field(0x4c)? > 1 {
        return None;
    }
    let high = if field(0x60)? & EXT_INCOMPAT_64BIT == 0 {
        0
    } else {
        field(0x150)?
    };
    (high << 32 | field(0x04)?).checked_mul(1024 << log_block_size)
}

fn squashfs_len(file: &File) -> Option<u64> {
    read(file, 0).filter(|magic| magic == b"hsqs")?;
    read(file, 40).map(u64::from_le_bytes)
}

/// Fails if a regular file is shorter than the length in its headers. `what` names its role in the error.
pub(crate) fn check(what: &'static str, path: &str, file: &File) -> Result<(), VmError> {
    let len = file.metadata().ok().filter(|m| m.is_file()).map(|m| m.len());
    let needed = || cpio_len(file).or_else(|| squashfs_len(file)).or_else(|| ext_len(file));
    match len.and_then(|len| Some((len, needed()?))) {
        Some((len, needed)) if len < needed => Err(VmError::Truncated {
            what,
            path: path.to_owned(),
            len,
            needed,
        }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_whole_image_passes_and_a_truncated_one_does_not() {
        let entry = format!("070701{:048}{:08x}{:032}{:08x}{:08}a\0data", 0, 4, 0, 2, 0);
        let mut ext = vec![0; 4096];
        (ext[1028], ext[1080], ext[1081]) = (4, 0x53, 0xef);
        let mut squashfs = [&b"hsqs"[..], &[0; 96]].concat();
        squashfs[40] = 100;
        for image in [entry.repeat(2).into_bytes(), ext, squashfs] {
            let file = tempfile::tempfile().unwrap();
            file.write_all_at(&image, 0).unwrap();
            check("drive", "d", &file).unwrap();
            for missing in [1, 30] {
                file.set_len(image.len() as u64 - missing).unwrap();
                assert!(matches!(check("drive", "d", &file), Err(VmError::Truncated { .. })));
            }
        }
    }
}
