//! The sources of a kernel log, and how each is opened.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use qd_logs_source::FileFollower;
use qd_logs_source::journal::{Journalctl, query_journal};
use rustix::fs::FileType;

use crate::{KmsgError, KmsgReader};

const KERN_LOG: &str = "/var/log/kern.log";
const CONSOLE_TIMEOUT: Duration = Duration::from_secs(10);
const STDIN_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_RESPONSE_HEAD_BYTES: usize = 4096;

/// Where a kernel log comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// This machine: `/dev/kmsg`, else the journal, else `/var/log/kern.log`.
    Host,
    /// A file, a named pipe or a serial device.
    File(PathBuf),
    /// Standard input.
    Stdin,
    /// The serial console of a `qd vm` guest, from the oldest output that the VM still has.
    Vm {
        /// The VM's name.
        name: String,
        /// The directory of the VMs' control sockets.
        socket_dir: PathBuf,
    },
}

impl Source {
    /// Returns the source for a path. `/dev/kmsg` is the host.
    pub fn from_path(path: PathBuf) -> Source {
        if path == Path::new("/dev/kmsg") {
            Source::Host
        } else {
            Source::File(path)
        }
    }

    /// Returns [`Source::Stdin`] if a pipe or file on standard input has data within a second. The limit is needed
    /// because `ssh` and many job runners pass a pipe that stays open and empty.
    pub fn from_redirected_stdin() -> Option<Source> {
        let stdin = io::stdin();
        let kind = FileType::from_raw_mode(rustix::fs::fstat(&stdin).ok()?.st_mode);
        let has_data = matches!(kind, FileType::Fifo | FileType::RegularFile)
            && super::reader::is_readable(stdin.as_fd(), STDIN_TIMEOUT)
            && rustix::io::ioctl_fionread(&stdin).is_ok_and(|bytes| bytes != 0);
        has_data.then_some(Source::Stdin)
    }

    /// Returns a short name for titles and messages.
    pub fn name(&self) -> String {
        match self {
            Source::Host => "this machine".to_owned(),
            Source::File(path) => path.display().to_string(),
            Source::Stdin => "standard input".to_owned(),
            Source::Vm { name, .. } => format!("VM {name}"),
        }
    }
}

/// An error of opening or reading a source.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// Neither `/dev/kmsg` nor a fallback is readable.
    #[error("{0}; the journal and /var/log/kern.log are not readable either{advice}", advice = group_advice())]
    NoHostLog(KmsgError),
    /// Reading `/dev/kmsg` failed.
    #[error(transparent)]
    Kmsg(#[from] KmsgError),
    /// No VM of this name is running.
    #[error("VM {0} not found; qd vm ls lists the running ones")]
    VmNotFound(String),
    /// Any other failure.
    #[error("cannot read {name}: {error}")]
    Io {
        /// The source's name.
        name: String,
        /// The cause.
        error: io::Error,
    },
}

fn group_advice() -> &'static str {
    if qd_root::is_root() {
        ""
    } else {
        " (group adm gives access)"
    }
}

/// An open source.
pub(super) enum Input {
    Kmsg(KmsgReader),
    /// A regular file, which can grow or be replaced.
    File(FileFollower),
    /// A pipe or device, which ends when its writer closes it.
    Stream(File),
    Journal(Journalctl),
    Console(File),
}

impl Input {
    /// Opens a source. The text explains a fallback.
    pub(super) fn open(source: &Source, follow: bool) -> Result<(Input, Option<String>), SourceError> {
        let input = match source {
            Source::Host => return open_host(follow),
            Source::File(path) => open_file(path),
            Source::Stdin => io::stdin()
                .as_fd()
                .try_clone_to_owned()
                .map(|fd| Input::Stream(fd.into())),
            Source::Vm { name, socket_dir } => {
                let not_found = || SourceError::VmNotFound(name.clone());
                if name.contains('/') {
                    return Err(not_found());
                }
                match UnixStream::connect(socket_dir.join(format!("{name}.sock"))) {
                    Err(error)
                        if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) =>
                    {
                        return Err(not_found());
                    }
                    stream => stream.and_then(attach_console),
                }
            }
        };
        let name = source.name();
        Ok((input.map_err(|error| SourceError::Io { name, error })?, None))
    }
}

fn open_host(follow: bool) -> Result<(Input, Option<String>), SourceError> {
    let error = match KmsgReader::open() {
        Ok(reader) => return Ok((Input::Kmsg(reader), None)),
        Err(error) => error,
    };
    let fallback = open_journal(follow)
        .map(|input| (input, "the journal"))
        .or_else(|| Some((open_file(Path::new(KERN_LOG)).ok()?, KERN_LOG)));
    match fallback {
        Some((input, name)) => Ok((input, Some(format!("reading {name} instead: {error}")))),
        None => Err(SourceError::NoHostLog(error)),
    }
}

fn open_file(path: &Path) -> io::Result<Input> {
    let file = qd_logs_source::open_for_user(path)?;
    let metadata = file.metadata()?;
    if metadata.is_dir() {
        return Err(io::ErrorKind::IsADirectory.into());
    }
    Ok(if metadata.is_file() {
        Input::File(FileFollower::new(path.to_owned(), file))
    } else {
        Input::Stream(file)
    })
}

/// Starts `journalctl`, if it shows this user any kernel message. Without access it prints nothing and succeeds.
fn open_journal(follow: bool) -> Option<Input> {
    let last = query_journal(&["--dmesg", "--lines=1"], 1).ok();
    last.filter(|records| records.starts_with(b"{"))?;
    let mut arguments = vec!["--dmesg", "--all", "--no-tail"];
    arguments.extend(follow.then_some("--follow"));
    Journalctl::start(&arguments).ok().map(Input::Journal)
}

/// Upgrades a connection to the console's byte stream, as `qd vm console` does. This needs neither a runtime nor the VM
/// engine, which a build may lack.
fn attach_console(mut stream: UnixStream) -> io::Result<Input> {
    stream.set_read_timeout(Some(CONSOLE_TIMEOUT))?;
    stream
        .write_all(b"GET /qd/console HTTP/1.1\r\nHost: localhost\r\nConnection: upgrade\r\nUpgrade: console\r\n\r\n")?;
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") && head.len() < MAX_RESPONSE_HEAD_BYTES {
        let mut byte = [0];
        stream.read_exact(&mut byte).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => io::ErrorKind::TimedOut.into(),
            _ => error,
        })?;
        head.extend(byte);
    }
    if !head.starts_with(b"HTTP/1.1 101 ") {
        return Err(io::Error::other("its socket does not serve a console"));
    }
    Ok(Input::Console(OwnedFd::from(stream).into()))
}
