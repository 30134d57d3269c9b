//! Instance discovery. Each instance has a socket named after it in a private directory. A socket that refuses
//! connections was left by a killed process and is removed when found.

use std::io;
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};

/// Maximum name length, as in Firecracker.
const MAX_NAME_LEN: usize = 64;

/// Validates an instance name. Fails if the name is not 1 to 64 letters, digits or hyphens.
pub fn check(id: &str) -> Result<(), String> {
    let plain = id.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    if plain && (1..=MAX_NAME_LEN).contains(&id.len()) {
        return Ok(());
    }
    let shown: String = id.chars().filter(|c| !c.is_control()).take(MAX_NAME_LEN).collect();
    Err(format!(
        "invalid VM name `{shown}`: expected 1-{MAX_NAME_LEN} letters, digits or hyphens"
    ))
}

/// Returns the socket path for a name.
pub fn socket(dir: &Path, id: &str) -> PathBuf {
    dir.join(format!("{id}.sock"))
}

/// Removes a stale socket at `path`. Returns whether the path is free.
pub fn clean(path: &Path) -> bool {
    let Ok(there) = std::fs::symlink_metadata(path) else {
        return true;
    };
    // A machine in a jail has a link to its socket here.
    let kind = there.file_type();
    let gone = |e: io::Error| matches!(e.kind(), io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound);
    let left = (kind.is_socket() || kind.is_symlink()) && UnixStream::connect(path).is_err_and(gone);
    left && std::fs::remove_file(path).is_ok()
}

/// Returns the sorted names of live instances, and removes stale sockets.
pub fn alive(dir: &Path) -> Vec<String> {
    let mut names: Vec<String> = std::fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .filter(|e| !clean(&e.path()))
        .filter_map(|e| e.file_name().to_str()?.strip_suffix(".sock").map(str::to_owned))
        .collect();
    names.sort();
    names
}

/// Listens at `path`, replacing a stale socket. Fails if the path is already in use or cannot be bound.
pub fn listen(path: &Path) -> io::Result<UnixListener> {
    if !clean(path) {
        return Err(io::ErrorKind::AddrInUse.into());
    }
    let listener = UnixListener::bind(path)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Listens under `id` in `dir`, appending the first free number if the name is in use.
/// Fails if the directory or socket cannot be created.
pub fn enter(dir: &Path, id: &str) -> io::Result<(String, PathBuf, UnixListener)> {
    qd_os::private::create_dir_all(dir)?;
    let names = std::iter::once(id.to_owned()).chain((2..1000).map(|n| format!("{id}-{n}")));
    for name in names {
        let path = socket(dir, &name);
        match listen(&path) {
            Err(e) if e.kind() == io::ErrorKind::AddrInUse => {}
            Err(e) => return Err(e),
            Ok(listener) => return Ok((name, path, listener)),
        }
    }
    Err(io::ErrorKind::AddrInUse.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_left_is_cleaned_and_what_lives_is_not() {
        let dir = tempfile::tempdir().unwrap();
        let (a, path, kept) = enter(dir.path(), "vm").unwrap();
        let (b, _, gone) = enter(dir.path(), "vm").unwrap();
        assert_eq!((a.as_str(), b.as_str()), ("vm", "vm-2"));
        drop(gone);
        std::fs::write(dir.path().join("note.sock"), "no socket").unwrap();
        assert_eq!(alive(dir.path()), ["note", "vm"]);
        assert!(!dir.path().join("vm-2.sock").exists());
        assert!(dir.path().join("note.sock").exists(), "only sockets are taken away");
        drop(kept);
        assert!(listen(&path).is_ok());
        assert!(
            check("a-1").is_ok() && check("").is_err() && check("../x").is_err() && check(&"x".repeat(65)).is_err()
        );
    }
}
