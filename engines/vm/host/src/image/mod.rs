//! Turns an OCI image into the initramfs of a microVM, without root or external programs.
//!
//! An initramfs needs no drivers, which distribution kernels have only as modules. It is an uncompressed cpio archive:
//!
//! | Path | Contents |
//! | --- | --- |
//! | `image/` | The image's files with their owners. The init makes this directory the root. |
//! | `capabilities` | The files' capabilities, which cpio cannot hold. |
//! | `launch` | The command, its environment and its user ([`Launch`]). |
//! | `init` | The program in `init.c`. It comes last, so a guest that ran out of memory while unpacking runs nothing. |
//!
//! The first two depend only on the image and are cached ([`RootArchive`]). The init reports to the host over the
//! serial console ([`protocol`]).

mod archive;
mod cpio;
mod launch;
pub mod protocol;

use std::{io, path::PathBuf};

pub use archive::RootArchive;
pub use launch::{Launch, Streams};

/// Appends `/qd-resize` to an uncompressed initramfs. Once started, that program keeps the console's size current.
pub fn append_resizer(initramfs: &mut Vec<u8>) -> io::Result<()> {
    cpio::write_bytes(initramfs, "qd-resize", cpio::FILE | 0o700, archive::INIT)?;
    cpio::write_bytes(initramfs, "TRAILER!!!", 0, b"")
}

/// A failure to prepare an image for booting.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The image cannot be read, or does not have the user.
    #[error(transparent)]
    Image(#[from] qd_image::Error),
    /// The cache cannot be read or written.
    #[error("cannot write the initramfs in {}: {source}", dir.display())]
    Cache {
        /// The cache directory.
        dir: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The files do not fit below the guest's MMIO gap.
    #[error("the image is too large to boot from memory: its files take {0} MiB, and the limit is {max} MiB", max = archive::MAX_MIB)]
    TooLarge(u64),
    /// Neither the image nor the caller names a command.
    #[error("the image has no command; give one after `--`")]
    NoCommand,
    /// A setting cannot be passed to a program.
    #[error("invalid command, environment or working directory: it contains a NUL byte")]
    NulByte,
    /// The build had no compiler for the init.
    #[error("unsupported in this build: its C compiler could not target x86-64")]
    NoInit,
}
