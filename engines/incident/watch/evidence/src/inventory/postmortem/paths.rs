//! Tests why a program cannot be executed, without running it.

use std::{
    fs,
    io::{ErrorKind, Read},
    os::unix::fs::MetadataExt,
    path::Path,
};

use qd_host_model::Sample;
use qd_inspect::{
    RootDirectory,
    access::{Access, Credentials, Permissions},
    files::{is_remote, reopen},
};
use rustix::fs::StatVfsMountFlags;

/// The kernel reads this much of a script's first line.
const HEADER_BYTES: u64 = 256;

/// Returns whether a path is known not to exist.
pub(super) fn is_missing(sample: &Sample, path: &str) -> bool {
    !is_remote(sample, path) && fs::metadata(path).is_err_and(|it| it.kind() == ErrorKind::NotFound)
}

/// Describes a missing path, with the dangling link on it.
pub(super) fn missing(sample: &Sample, path: &str) -> Option<String> {
    is_missing(sample, path).then(|| {
        let link = Path::new(path)
            .ancestors()
            .filter(|it| !it.exists())
            .find_map(|it| Some((it, it.read_link().ok()?)));
        link.map_or(format!("{path} does not exist"), |(link, target)| {
            format!(
                "{} is a broken symlink: {} does not exist",
                link.display(),
                target.display()
            )
        })
    })
}

/// Describes the first directory that is closed to a user, or else the last part of a path that exists.
pub(super) fn ownership(sample: &Sample, path: &str, user: &str) -> Option<String> {
    let root = RootDirectory::own().ok().filter(|_| !is_remote(sample, path))?;
    // A dynamic user has no line in /etc/passwd, and owns nothing that is outside its own directories.
    let credentials = (root.credentials_of(user)).unwrap_or_else(|| Credentials::new(u32::MAX, Vec::new()));
    let closed = root.denial(path, &credentials, Access::Execute);
    let (part, permissions) = match closed.filter(|denial| denial.permissions.is_directory) {
        Some(denial) => (denial.component, denial.permissions),
        None => Path::new(path).ancestors().find_map(|part| {
            let permissions = Permissions::from_handle(&root.locate(part).ok()?).ok()?;
            Some((part.to_owned(), permissions))
        })?,
    };
    let (part, owner, mode) = (part.display(), root.user_name(permissions.uid), permissions.mode);
    Some(format!(
        "{part} is owned by {owner} with mode {mode:04o}, and the service runs as {user}"
    ))
}

/// Returns the reason why a program cannot be executed. A shell also runs a script that names no interpreter.
pub(super) fn exec_fault(sample: &Sample, path: &str, has_shell: bool) -> Option<String> {
    if !path.starts_with('/') || is_remote(sample, path) {
        return None;
    }
    let Ok(info) = fs::metadata(path) else {
        return missing(sample, path);
    };
    if info.is_dir() {
        return Some(format!("{path} is a directory"));
    } else if info.mode() & 0o111 == 0 {
        return Some(format!("{path} is not executable (mode {:04o})", info.mode() & 0o7777));
    } else if rustix::fs::statvfs(path).is_ok_and(|it| it.f_flag.contains(StatVfsMountFlags::NOEXEC)) {
        return Some(format!("{path} is on a file system that is mounted noexec"));
    }
    let mut header = Vec::new();
    reopen(&RootDirectory::own().ok()?.locate(path).ok()?)
        .ok()?
        .take(HEADER_BYTES)
        .read_to_end(&mut header)
        .ok()?;
    let header = String::from_utf8_lossy(&header);
    match header.split('\n').next()?.strip_prefix("#!") {
        Some(line) if line.ends_with('\r') => Some(format!("{path} has Windows (CRLF) line endings in its #! line")),
        Some(line) => {
            missing(sample, line.split_whitespace().next()?).map(|it| format!("{path} has a bad interpreter: {it}"))
        }
        None => (!has_shell && !header.contains('\0'))
            .then(|| format!("{path} has no #! (shebang) line: exec format error")),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn each_reason_for_a_failed_exec_is_told_apart() {
        let dir = tempfile::tempdir().unwrap();
        let path = format!("{}/run", dir.path().display());
        let fault = || {
            exec_fault(&Sample::default(), &path, false)
                .unwrap_or_default()
                .replace(&path, "")
        };
        assert_eq!(fault(), " does not exist");
        for (text, mode, expected) in [
            ("#!/bin/sh\n", 0o755, ""),
            ("#!/bin/sh\n", 0o644, " is not executable (mode 0644)"),
            (
                "#!/bin/sh\r\n",
                0o755,
                " has Windows (CRLF) line endings in its #! line",
            ),
            (
                "#! /no/python -u\n",
                0o755,
                " has a bad interpreter: /no/python does not exist",
            ),
            ("echo\n", 0o755, " has no #! (shebang) line: exec format error"),
        ] {
            fs::write(&path, text).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
            assert_eq!(fault(), expected);
        }
    }
}
