//! Private temporary directories for panes.

use std::{fs::Permissions, io, os::unix::fs::PermissionsExt, path::Path};

use tempfile::TempDir;

/// Creates a directory with a random name and mode 0700.
///
/// Falls back to `/dev/shm` when the temporary directory is full, read-only or absent. Fails when neither is writable.
pub fn private_dir(prefix: &str) -> io::Result<TempDir> {
    let create_in = |parent: &Path| -> io::Result<TempDir> {
        let dir = tempfile::Builder::new()
            .prefix(prefix)
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent)?;
        // A full file system may still accept an empty directory.
        io::Write::write_all(&mut tempfile::tempfile_in(&dir)?, &[0])?;
        Ok(dir)
    };
    create_in(&std::env::temp_dir()).or_else(|error| create_in(Path::new("/dev/shm")).map_err(|_| error))
}
