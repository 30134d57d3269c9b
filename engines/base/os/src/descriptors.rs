//! File descriptors as a resource: a reserve for when they run out, and files in memory.

use std::{
    fs::File,
    io::{self, Write},
    os::{fd::OwnedFd, unix::fs::FileExt},
};

use rustix::{
    event::{EventfdFlags, eventfd},
    fs::{MemfdFlags, memfd_create},
};

/// Descriptors that are held only so that they can be released when the process or the system has no others.
#[derive(Debug)]
pub struct Reserve {
    held: Vec<OwnedFd>,
    size: usize,
}

impl Reserve {
    /// Reserves up to `size` descriptors.
    #[must_use]
    pub fn new(size: usize) -> Self {
        let mut reserve = Self { held: Vec::new(), size };
        reserve.refill();
        reserve
    }

    /// Reserves again what was released, as far as descriptors are available.
    pub fn refill(&mut self) {
        let missing = self.held.len()..self.size;
        self.held
            .extend(missing.map_while(|_| eventfd(0, EventfdFlags::CLOEXEC).ok()));
    }

    /// Closes one descriptor. Returns false when none is left.
    pub fn release_one(&mut self) -> bool {
        self.held.pop().is_some()
    }

    /// Closes all descriptors.
    pub fn release_all(&mut self) {
        self.held.clear();
    }
}

/// Creates an unnamed file in memory, which needs no disk and can be passed to another process.
///
/// # Errors
/// When memory or descriptors are exhausted.
pub fn memory_file(contents: &[u8]) -> io::Result<File> {
    let mut file = File::from(memfd_create("qd-handover", MemfdFlags::CLOEXEC)?);
    file.write_all(contents)?;
    Ok(file)
}

/// Reads a whole file, wherever its offset is.
///
/// # Errors
/// When reading fails.
pub fn read_whole(file: &File) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(file.metadata()?.len()).map_err(io::Error::other)?];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(bytes)
}
