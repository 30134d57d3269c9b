//! Writes cpio's `newc` format, as described in Linux's `early-userspace/buffer-format.rst`.

use std::io::{self, Read, Write};

pub(crate) const FIFO: u32 = 0o10_000;
pub(crate) const CHAR_DEVICE: u32 = 0o20_000;
pub(crate) const DIRECTORY: u32 = 0o40_000;
pub(crate) const BLOCK_DEVICE: u32 = 0o60_000;
pub(crate) const FILE: u32 = 0o100_000;
pub(crate) const SYMLINK: u32 = 0o120_000;

/// The kernel skips entries with longer names.
const PATH_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct Header {
    /// Entries with the same inode are hard links, if `is_linked` is set.
    pub(crate) inode: u32,
    pub(crate) is_linked: bool,
    pub(crate) mode: u32,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) mtime: u32,
    pub(crate) size: u32,
    pub(crate) device: (u32, u32),
}

/// Writes an entry with `header.size` bytes of `contents`. `out` must be at a multiple of four bytes, and stays so.
pub(crate) fn write(out: &mut dyn Write, name: &[u8], header: &Header, contents: &mut dyn Read) -> io::Result<()> {
    let invalid = |cause| io::Error::other(format!("{}: {cause}", name.escape_ascii()));
    if name.len() >= PATH_MAX {
        return Err(invalid("the path is too long"));
    }
    let Header {
        inode,
        mode,
        uid,
        gid,
        mtime,
        size,
        device: (major, minor),
        ..
    } = *header;
    let links = 1 + u32::from(header.is_linked);
    let name_size = name.len() as u32 + 1;
    out.write_all(b"070701")?;
    for field in [
        inode, mode, uid, gid, links, mtime, size, 0, 0, major, minor, name_size, 0,
    ] {
        write!(out, "{field:08x}")?;
    }
    out.write_all(name)?;
    // The header has 110 bytes, and the name ends with a NUL.
    write_zeros(out, 1 + (110 + name_size).wrapping_neg() % 4)?;
    if io::copy(&mut contents.take(size.into()), out)? != u64::from(size) {
        return Err(invalid("the file is shorter than its recorded size"));
    }
    write_zeros(out, size.wrapping_neg() % 4)
}

/// Writes an entry that root owns.
pub(crate) fn write_bytes(out: &mut dyn Write, name: &str, mode: u32, mut contents: &[u8]) -> io::Result<()> {
    let size = contents.len().try_into().map_err(io::Error::other)?;
    write(
        out,
        name.as_bytes(),
        &Header {
            mode,
            size,
            ..Header::default()
        },
        &mut contents,
    )
}

fn write_zeros(out: &mut dyn Write, count: u32) -> io::Result<()> {
    out.write_all(&[0; 4][..count as usize])
}
