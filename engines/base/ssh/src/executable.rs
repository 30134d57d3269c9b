//! An executable that is copied to other hosts.

use std::{
    io::{self, Read, Write},
    path::Path,
};

use flate2::{Compression, write::GzEncoder};
use sha2::{Digest, Sha256};

use crate::{Error, symbols};

/// Higher levels take longer than they save on all but slow links.
const COMPRESSION: Compression = Compression::new(3);

/// The contents of an executable, without its symbols.
pub struct Executable {
    /// The file's bytes.
    pub bytes: Vec<u8>,
    /// The architecture, as `uname -m` spells it.
    pub architecture: &'static str,
}

fn unreadable(path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| Error::Read {
        path: path.to_owned(),
        error,
    }
}

impl Executable {
    /// Returns the architecture of a file from its header.
    pub fn architecture_of(path: &Path) -> Result<&'static str, Error> {
        let mut header = Vec::new();
        let read = std::fs::File::open(path).and_then(|file| file.take(20).read_to_end(&mut header));
        read.map_err(unreadable(path))?;
        // 64-bit little-endian ELF; `e_machine` is at offset 18.
        match header.as_slice() {
            [0x7f, b'E', b'L', b'F', 2, 1, .., 62, 0] => Ok("x86_64"),
            [0x7f, b'E', b'L', b'F', 2, 1, .., 183, 0] => Ok("aarch64"),
            _ => Err(Error::NotExecutable(path.to_owned())),
        }
    }

    /// Reads a file.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let architecture = Self::architecture_of(path)?;
        let mut bytes = std::fs::read(path).map_err(unreadable(path))?;
        symbols::remove(&mut bytes);
        bytes.shrink_to_fit();
        Ok(Self { bytes, architecture })
    }

    /// Returns the SHA-256 digest, as `sha256sum` prints it.
    pub fn checksum(&self) -> String {
        hex::encode(Sha256::digest(&self.bytes))
    }

    /// Writes the bytes in gzip's format.
    pub fn write_compressed(&self, output: impl Write) -> io::Result<()> {
        let mut encoder = GzEncoder::new(output, COMPRESSION);
        encoder.write_all(&self.bytes)?;
        encoder.try_finish()
    }
}
