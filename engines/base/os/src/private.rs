//! Files (0600) and directories (0700) that only their owner can read, whatever the umask.
//!
//! The process's umask is left alone, because shells and a pipeline's sinks must keep the user's own.

use std::{
    fs::{DirBuilder, File, OpenOptions, Permissions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt},
    path::Path,
};

/// Returns open options under which a new file gets mode 0600.
#[must_use]
pub fn options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.mode(0o600);
    options
}

/// Creates or truncates a file. An existing regular file is also closed to other users.
///
/// # Errors
/// As [`File::create`].
pub fn create(path: impl AsRef<Path>) -> io::Result<File> {
    let file = options().write(true).create(true).truncate(true).open(path)?;
    restrict(&file);
    Ok(file)
}

/// Removes the access of group and others from a regular file. Devices and pipes keep their mode.
pub fn restrict(file: &File) {
    if let Ok(meta) = file.metadata()
        && meta.is_file()
        && meta.mode() & 0o077 != 0
    {
        // Fails on another user's file and on file systems without modes; the caller may still write there.
        let _ = file.set_permissions(Permissions::from_mode(meta.mode() & 0o700));
    }
}

/// Writes a whole file, opened by [`create`].
///
/// # Errors
/// As [`std::fs::write`].
pub fn write(path: impl AsRef<Path>, contents: impl AsRef<[u8]>) -> io::Result<()> {
    create(path)?.write_all(contents.as_ref())
}

/// Creates a directory and its missing parents with mode 0700. Existing directories keep their mode.
///
/// # Errors
/// As [`std::fs::create_dir_all`].
pub fn create_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_and_overwritten_files_are_private() {
        let mode = |path: &Path| path.metadata().unwrap().mode() & 0o777;
        let tmp = tempfile::tempdir().unwrap();
        let dir = tmp.path().join("a/b");
        create_dir_all(&dir).unwrap();
        let file = dir.join("export");
        write(&file, "first").unwrap();
        assert_eq!((mode(&dir), mode(&file)), (0o700, 0o600));
        std::fs::set_permissions(&file, Permissions::from_mode(0o644)).unwrap();
        write(&file, "2").unwrap();
        assert_eq!((mode(&file), std::fs::read(&file).unwrap()), (0o600, b"2".to_vec()));
    }
}
