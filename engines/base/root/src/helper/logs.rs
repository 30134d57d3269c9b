//! Decides which files are logs. The helper reads no other file for the session.
//!
//! A path is first opened with `O_PATH`, which neither blocks on a named pipe nor activates a device. Every check and the
//! final open use that descriptor, so replacing the path in between changes nothing.

use std::{
    ffi::OsString,
    fs::{self, File, Metadata},
    io,
    os::{
        fd::{AsRawFd, OwnedFd},
        unix::fs::MetadataExt,
    },
    path::{Path, PathBuf},
};

use qd_os::sparse::read_head;
use rustix::{
    fs::{CWD, Mode, OFlags},
    process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open},
};

use super::recognize::{has_log_lines, is_archive, is_log_location, is_log_path};
use crate::files::FileInfo;

const MAX_ENTRIES: usize = 100_000;
/// The magic numbers of procfs, sysfs, debugfs and tracefs, whose files only look regular.
const KERNEL_FILE_SYSTEMS: [u32; 4] = [0x9fa0, 0x6265_6572, 0x6462_6720, 0x7472_6163];
/// The number of bytes by which a file with an unknown name is judged.
const SAMPLE_BYTES: usize = 4096;

fn refusal() -> io::Error {
    io::Error::new(
        io::ErrorKind::PermissionDenied,
        "permission denied; the root view opens only log files",
    )
}

fn is_same_file(a: &Metadata, b: &Metadata) -> bool {
    (a.dev(), a.ino()) == (b.dev(), b.ino())
}

/// A log file or a directory of logs, held by an `O_PATH` descriptor.
struct Log {
    handle: File,
    metadata: Metadata,
    /// The path after all links, in the mount namespace where it was found.
    real_path: String,
}

impl Log {
    fn find(path: &Path) -> io::Result<Self> {
        let handle = match rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()) {
            Ok(fd) => File::from(fd),
            // The error would reveal whether any path exists.
            Err(_) if !is_log_location(&path.to_string_lossy()) || path.iter().any(|part| part == "..") => {
                return Err(refusal());
            }
            Err(error) => return Err(error.into()),
        };
        let real_path = fs::read_link(link_to(&handle))?;
        let log = Self {
            metadata: handle.metadata()?,
            real_path: real_path.to_string_lossy().into_owned(),
            handle,
        };
        let is_at_real_path = || metadata_without_links(&real_path).is_ok_and(|own| is_same_file(&own, &log.metadata));
        let is_log = if KERNEL_FILE_SYSTEMS.contains(&(rustix::fs::fstatfs(&log.handle)?.f_type as u32)) {
            false
        } else if log.metadata.is_dir() {
            is_log_location(&format!("{}/", log.real_path)) && is_at_real_path()
        } else {
            // A hard link or a mount in another namespace could give any file the name of a log.
            let has_one_name = log.metadata.nlink() == 1 && is_at_real_path();
            log.metadata.is_file() && (has_one_name && log.is_recognized() || log.is_written(path))
        };
        if is_log { Ok(log) } else { Err(refusal()) }
    }

    /// Returns whether the name or the first lines of a regular file show that it is a log.
    fn is_recognized(&self) -> bool {
        let mut head = [0; SAMPLE_BYTES];
        is_log_path(&self.real_path)
            || is_log_location(&self.real_path)
                && File::open(link_to(&self.handle))
                    .and_then(|file| read_head(&file, &mut head))
                    .is_ok_and(|length| has_log_lines(&head[..length]))
    }

    /// Returns whether a process writes its output to the file. For a path below `/proc/PID`, that process's other
    /// descriptors count too if the file is recognised, or is among logs and is appended to.
    fn is_written(&self, path: &Path) -> bool {
        let is_output = |pid| (1..=2).any(|fd| self.is_written_by(pid, fd, OFlags::empty()));
        let below_proc = path.strip_prefix("/proc").ok();
        match below_proc.and_then(|rest| rest.iter().next()?.to_str()?.parse().ok()) {
            Some(pid) if is_log_location(&self.real_path) => {
                let required = if self.is_recognized() {
                    OFlags::empty()
                } else {
                    OFlags::APPEND
                };
                is_output(pid)
                    || numbered_entries(&format!("/proc/{pid}/fd")).any(|fd| self.is_written_by(pid, fd, required))
            }
            Some(pid) => is_output(pid),
            None => numbered_entries("/proc").any(is_output),
        }
    }

    fn is_written_by(&self, pid: i32, fd: i32, required: OFlags) -> bool {
        let link = format!("/proc/{pid}/fd/{fd}");
        // Unlike `stat`, this does not block on another file's hung mount.
        if !fs::read_link(link).is_ok_and(|target| target.to_string_lossy() == self.real_path) {
            return false;
        }
        // The process can replace its descriptor at any time, so the mode and the inode are read from one copy.
        let check = || -> io::Result<bool> {
            let pidfd = pidfd_open(Pid::from_raw(pid).ok_or_else(refusal)?, PidfdFlags::empty())?;
            let copy = File::from(pidfd_getfd(pidfd, fd, PidfdGetfdFlags::empty())?);
            let flags = rustix::fs::fcntl_getfl(&copy)?;
            let mode = flags & OFlags::ACCMODE;
            Ok((mode == OFlags::WRONLY || mode == OFlags::RDWR)
                && flags.contains(required)
                && is_same_file(&copy.metadata()?, &self.metadata))
        };
        check().unwrap_or(false)
    }
}

fn link_to(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

fn numbered_entries(directory: &str) -> impl Iterator<Item = i32> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// Returns the metadata at an absolute path, without following a symbolic link in any of its components.
fn metadata_without_links(path: &Path) -> io::Result<Metadata> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let mut current: OwnedFd = rustix::fs::openat(CWD, "/", flags, Mode::empty())?;
    for part in path.iter() {
        current = rustix::fs::openat(&current, part, flags, Mode::empty())?;
    }
    File::from(current).metadata()
}

/// Opens a log for reading. A binary file is refused, unless it is named as compressed.
pub(crate) fn open(path: &Path) -> io::Result<File> {
    let log = Log::find(path)?;
    // The descriptor of a directory would let the session open what is below it.
    if !log.metadata.is_file() {
        return Err(rustix::io::Errno::ISDIR.into());
    }
    let file = File::open(link_to(&log.handle))?;
    let mut head = [0; 512];
    let length = read_head(&file, &mut head)?;
    // A log that was truncated while open starts with NULs.
    let is_binary = head[..length]
        .iter()
        .skip_while(|byte| **byte == 0)
        .any(|byte| *byte == 0);
    if is_binary && !is_archive(&log.real_path) {
        return Err(io::Error::other("binary file"));
    }
    Ok(file)
}

pub(super) fn stat(path: &Path) -> io::Result<FileInfo> {
    Ok(Log::find(path)?.metadata.into())
}

pub(super) fn list(path: &Path) -> io::Result<Vec<OsString>> {
    let log = Log::find(path)?;
    let entries = fs::read_dir(link_to(&log.handle))?.take(MAX_ENTRIES);
    entries.map(|entry| Ok(entry?.file_name())).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_directory_of_logs_does_not_make_a_file_a_log() {
        let directory = tempfile::Builder::new().prefix("qd").tempdir().unwrap();
        fs::create_dir(directory.path().join("logs")).unwrap();
        for (name, text, is_log) in [
            ("logs/my.cnf", "[client]\npassword=x\n", false),
            ("syslog.key.old", "x\n", false),
            ("logs/token", "x\n", false),
            ("logs/web.txt", "10:00:00 started\n", true),
            ("web.txt", "10:00:00 started\n", false),
        ] {
            let path = directory.path().join(name);
            fs::write(&path, text).unwrap();
            assert_eq!((open(&path).is_ok(), stat(&path).is_ok()), (is_log, is_log), "{name}");
        }
    }

    #[test]
    fn only_regular_text_files_with_one_name_are_opened() {
        let directory = tempfile::Builder::new().prefix("qd").tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        for (name, text) in [("a.log", "line\n"), ("one", "x"), ("two", "x"), ("data.log", "a\0b")] {
            fs::write(path(name), text).unwrap();
        }
        symlink(path("a.log"), path("current")).unwrap();
        symlink(path("one"), path("symbolic.log")).unwrap();
        symlink("/dev/null", path("device.log")).unwrap();
        fs::hard_link(path("two"), path("hard.log")).unwrap();
        rustix::fs::mkfifoat(CWD, path("pipe.log"), Mode::RWXU).unwrap();
        fs::create_dir(path("logs")).unwrap();

        for name in ["a.log", "current"] {
            let file = open(&path(name)).unwrap();
            assert_eq!(
                rustix::fs::fcntl_getfl(&file).unwrap() & OFlags::ACCMODE,
                OFlags::RDONLY
            );
            assert_eq!(io::read_to_string(file).unwrap(), "line\n");
        }
        for name in [
            "one",
            "symbolic.log",
            "device.log",
            "hard.log",
            "pipe.log",
            "logs/../one",
            "none",
        ] {
            assert_eq!(
                open(&path(name)).unwrap_err().to_string(),
                refusal().to_string(),
                "{name}"
            );
            assert!(stat(&path(name)).is_err(), "{name}");
        }
        assert!(open(&path("data.log")).is_err() && open(&path("logs")).is_err());
        assert_eq!(open(&path("none.log")).unwrap_err().kind(), io::ErrorKind::NotFound);
        assert!(list(&path("logs")).unwrap().is_empty() && list(directory.path()).is_err());
    }
}
