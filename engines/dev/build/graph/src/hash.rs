//! SHA-256 of values and streams.

use std::io::{self, Read, Write};

use ring::digest::{Algorithm, Context, SHA1_FOR_LEGACY_USE_ONLY, SHA256};

use crate::Digest;

/// A running digest.
pub(crate) struct Hasher(Context);

impl Hasher {
    pub(crate) fn new() -> Self {
        Self(Context::new(&SHA256))
    }

    /// Adds a field after its length, so that no two sequences of fields collide.
    pub(crate) fn field(&mut self, bytes: impl AsRef<[u8]>) -> &mut Self {
        self.0.update(&(bytes.as_ref().len() as u64).to_le_bytes());
        self.0.update(bytes.as_ref());
        self
    }

    pub(crate) fn finish(self) -> Digest {
        Digest(self.0.finish().as_ref().try_into().unwrap_or_default())
    }
}

pub(crate) fn digest(bytes: impl AsRef<[u8]>) -> Digest {
    let mut hasher = Hasher::new();
    hasher.0.update(bytes.as_ref());
    hasher.finish()
}

fn pump(algorithm: &'static Algorithm, prefix: &str, from: &mut dyn Read, to: &mut dyn Write) -> io::Result<Context> {
    let mut context = Context::new(algorithm);
    context.update(prefix.as_bytes());
    let mut buffer = [0; 32 << 10];
    loop {
        match from.read(&mut buffer) {
            Ok(0) => return Ok(context),
            Ok(length) => {
                context.update(&buffer[..length]);
                to.write_all(&buffer[..length])?;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

/// Copies a stream and returns its digest.
pub(crate) fn copy(from: &mut dyn Read, to: &mut dyn Write) -> io::Result<Digest> {
    Ok(Hasher(pump(&SHA256, "", from, to)?).finish())
}

/// Returns git's object ID for a blob of `size` bytes.
pub(crate) fn git_blob(from: &mut dyn Read, size: u64) -> io::Result<String> {
    let context = pump(
        &SHA1_FOR_LEGACY_USE_ONLY,
        &format!("blob {size}\0"),
        from,
        &mut io::sink(),
    )?;
    Ok(hex::encode(context.finish()))
}
