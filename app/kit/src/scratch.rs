//! Private temporary directories for panes.

use std::{fs::Permissions, io, os::unix::fs::PermissionsExt, path::Path};

use tempfile::TempDir;

use crate::files::CleanupGuard;

/// A temporary directory that the session's thread may drop.
pub type ScratchDir = CleanupGuard<TempDir>;

/// Like [`private_dir`], for a directory that a pane owns.
pub fn scratch_dir(prefix: &str) -> io::Result<ScratchDir> {
    private_dir(prefix).map(|dir| CleanupGuard::new(dir.path().to_owned(), dir))
}

/// Creates a directory with a random name and mode 0700.
///
/// Falls back to `/dev/shm` when the temporary directory is full, read-only, absent or hung. Fails when neither is
/// writable.
pub fn private_dir(prefix: &str) -> io::Result<TempDir> {
    let (temporary, own_prefix) = (std::env::temp_dir(), prefix.to_owned());
    qd_os::blocking::run(temporary.clone(), move || create_in(&temporary, &own_prefix))
        .or_else(|error| create_in(Path::new("/dev/shm"), prefix).map_err(|_| error))
}

fn create_in(parent: &Path, prefix: &str) -> io::Result<TempDir> {
    let dir = tempfile::Builder::new()
        .prefix(prefix)
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(parent)?;
    // A full file system may still accept an empty directory.
    io::Write::write_all(&mut tempfile::tempfile_in(&dir)?, &[0])?;
    Ok(dir)
}
