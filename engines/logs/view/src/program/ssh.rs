//! A file on another host, read through commands to one `sh` that ssh runs there.
//!
//! The position is an offset and the bytes before it. Each poll reads those bytes again. If they differ, the file was
//! rotated or truncated, and they are looked for in its rotated copies. So a reconnect is just another poll.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use memchr::{memchr, memmem};
use qd_core::follow::{FollowState, FollowStatus, LOGIN_RETRY, LogSource, ReadEnd};
use qd_core::retry::Retry;
use qd_logs_source::{is_compressed, is_rotation_of, without_compression};
use qd_os::text::shell_quote;
use qd_ssh::{CONNECT_TIMEOUT, Connection, Destination, Purpose};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use super::Output;
use super::child::{Child, ProgramError};
use crate::origin::{HostZone, modified_script, parse_modified};

/// The number of bytes by which a position is recognised.
const OVERLAP_BYTES: usize = 1024;
/// The interval between polls. It grows while the file does not.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(125);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The longest silence within a response. Skipping through a compressed file takes longer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(600);
/// The number of rotated files, newest first, in which a position is looked for.
const MAX_ROTATED_FILES: usize = 16;
/// The limit on a response that is not a part of the log.
const MAX_RESPONSE_BYTES: usize = 1 << 20;
const GAP_NOTE: &str = "file was truncated or replaced, and no rotated copy was found; its last lines may be missing";

type Result<T> = std::result::Result<T, ProgramError>;

/// A remote shell that runs one command at a time.
struct Shell {
    child: Child,
    /// A random word that follows each response, and precedes its exit status.
    marker: String,
    buffer: Vec<u8>,
    timeout: Duration,
    /// Whether the last command succeeded.
    is_success: bool,
}

impl Shell {
    async fn send(&mut self, command: &str, timeout: Duration) {
        self.timeout = timeout;
        let line = format!("{{ {command}; }} </dev/null 2>/dev/null; echo {}$?\n", self.marker);
        let _reported_by_the_next_read = self.child.stdin.write_all(line.as_bytes()).await;
    }

    /// Returns the next chunk of the response, or `None` at its end.
    async fn next(&mut self) -> Result<Option<Vec<u8>>> {
        loop {
            let (found, length) = (memmem::find(&self.buffer, self.marker.as_bytes()), self.marker.len());
            if let (Some(0), Some(end)) = (found, memchr(b'\n', &self.buffer)) {
                self.is_success = self.buffer.get(length..end) == Some(b"0".as_slice());
                self.buffer.drain(..=end);
                return Ok(None);
            }
            // The buffer may end with a part of the marker.
            let is_partial = |count: &usize| self.buffer.ends_with(&self.marker.as_bytes()[..*count]);
            let ready = found.unwrap_or_else(|| self.buffer.len() - (1..length).rfind(is_partial).unwrap_or(0));
            if ready > 0 {
                return Ok(Some(self.buffer.drain(..ready).collect()));
            }
            self.buffer.reserve(1 << 16);
            let count = timeout(self.timeout, self.child.stdout.read_buf(&mut self.buffer)).await;
            let seconds = self.timeout.as_secs();
            if count.map_err(|_| io::Error::other(format!("ssh timed out after {seconds} s")))?? == 0 {
                return Err(self.child.exit().await);
            }
        }
    }

    /// Returns the whole response of a command.
    async fn run(&mut self, command: &str, timeout: Duration) -> Result<Vec<u8>> {
        self.send(command, timeout).await;
        let mut response = Vec::new();
        while let Some(chunk) = self.next().await? {
            if response.len() < MAX_RESPONSE_BYTES {
                response.extend(chunk);
            }
        }
        Ok(response)
    }
}

pub(super) struct RemoteFile {
    host: Destination,
    path: String,
    output: Output,
    /// The offset in the file that was read last, which may have been rotated since.
    offset: u64,
    /// The bytes before `offset`.
    overlap: Vec<u8>,
    /// The sizes and times of the file and its rotated copies when they were last searched.
    searched: Option<Vec<u8>>,
    total: u64,
    has_connected: bool,
    /// Whether the file has been read to its end, so that further bytes are new.
    has_caught_up: bool,
}

/// Returns the lock under which the files of one host connect in turn. The first opens the shared connection, and sshd
/// drops logins that come all at once.
fn login_lock(host: &Destination) -> Arc<Mutex<()>> {
    static LOCKS: parking_lot::Mutex<Vec<(Destination, Arc<Mutex<()>>)>> = parking_lot::Mutex::new(Vec::new());
    let mut locks = LOCKS.lock();
    locks.retain(|(_, lock)| Arc::strong_count(lock) > 1);
    let known = locks.iter().find(|(other, _)| other == host);
    known.map(|(_, lock)| Arc::clone(lock)).unwrap_or_else(|| {
        let lock = Arc::default();
        locks.push((host.clone(), Arc::clone(&lock)));
        lock
    })
}

/// Returns a rotated file's name without its number or date.
fn shape(path: &str) -> String {
    without_compression(path).replace(|c: char| c.is_ascii_digit(), "")
}

impl RemoteFile {
    pub(super) fn new(host: Destination, path: String, output: Output) -> RemoteFile {
        RemoteFile {
            host,
            path,
            output,
            offset: 0,
            overlap: Vec::new(),
            searched: None,
            total: 0,
            has_connected: false,
            has_caught_up: false,
        }
    }

    /// Returns the command that prints `file` from an offset, and its timeout.
    fn print_command(&self, file: &str, offset: u64) -> (String, Duration) {
        let (quoted, tail) = (shell_quote(file), format!("tail -c +{}", offset + 1));
        let program = match file.rsplit('.').next().filter(|_| file != self.path) {
            Some("gz") => "gzip",
            Some("zst") => "zstd",
            Some("xz") => "xz",
            Some("bz2") => "bzip2",
            _ => return (format!("{tail} {quoted}"), RESPONSE_TIMEOUT),
        };
        (format!("{program} -dc {quoted} | {tail}"), ARCHIVE_TIMEOUT)
    }

    fn overlap_start(&self) -> u64 {
        self.offset - self.overlap.len() as u64
    }

    async fn deliver(&mut self, bytes: &[u8]) -> Result<()> {
        if self.has_caught_up && !bytes.is_empty() {
            *self.output.state.origin.modified.lock() = None;
        }
        self.output.pipe.write_all(bytes).await?;
        self.offset += bytes.len() as u64;
        self.total += bytes.len() as u64;
        self.overlap.extend_from_slice(bytes);
        self.overlap.drain(..self.overlap.len().saturating_sub(OVERLAP_BYTES));
        Ok(())
    }

    /// Copies what follows the position in `file`. Returns false if the file does not have the position.
    async fn copy_rest(&mut self, shell: &mut Shell, file: &str) -> Result<bool> {
        let (command, timeout) = self.print_command(file, self.overlap_start());
        shell.send(&command, timeout).await;
        let (mut expected, mut is_same) = (self.overlap.clone(), true);
        while let Some(chunk) = shell.next().await? {
            let (old, new) = chunk.split_at(expected.len().min(chunk.len()));
            is_same &= expected.starts_with(old);
            expected.drain(..old.len());
            if is_same {
                self.deliver(new).await?;
            }
        }
        Ok(is_same && expected.is_empty())
    }

    /// Copies all of `file`, and returns whether it has any bytes. Only then does the position move to it, because a
    /// program may still write to the rotated file.
    async fn copy_whole(&mut self, shell: &mut Shell, file: &str) -> Result<bool> {
        let (command, timeout) = self.print_command(file, 0);
        shell.send(&command, timeout).await;
        let mut has_bytes = false;
        while let Some(chunk) = shell.next().await? {
            if !std::mem::replace(&mut has_bytes, true) {
                // A line feed in UTF-16 may end with a zero.
                if !matches!(self.overlap.last(), None | Some(b'\n' | 0)) {
                    self.output.pipe.write_all(b"\n").await?;
                }
                (self.offset, self.overlap) = (0, Vec::new());
            }
            self.deliver(&chunk).await?;
        }
        Ok(has_bytes)
    }

    /// Returns the rotated copies of the file, newest first.
    async fn rotated_files(&self, shell: &mut Shell) -> Result<Vec<String>> {
        let (directory, name) = self.path.rsplit_once('/').unwrap_or_default();
        let prefix = format!("{directory}/{}", name.split('.').next().unwrap_or_default());
        let command = format!("ls -dtL {}*", shell_quote(&prefix));
        let listing = shell.run(&command, RESPONSE_TIMEOUT).await?;
        let listing = String::from_utf8_lossy(&listing);
        let all = Vec::from_iter(listing.lines().filter(|file| is_rotation_of(file, &self.path)));
        // A file is incomplete while the one from which it is compressed exists.
        let is_complete = |file: &&&str| !is_compressed(file) || !all.contains(&without_compression(file));
        let complete = all.iter().filter(is_complete).take(MAX_ROTATED_FILES);
        Ok(complete.map(|file| (*file).to_owned()).collect())
    }

    /// Continues in the rotated file that has the position, then in the newer ones, and then in the new file.
    async fn follow_rotation(&mut self, shell: &mut Shell) -> Result<()> {
        let (path, files) = (self.path.clone(), self.rotated_files(shell).await?);
        let quoted = Vec::from_iter(files.iter().map(|file| shell_quote(file).into_owned())).join(" ");
        let command = format!("ls -dinL {} {quoted}", shell_quote(&path));
        let listing = Some(shell.run(&command, RESPONSE_TIMEOUT).await?);
        if listing == self.searched {
            return Ok(());
        }
        let mut found = None;
        for (index, file) in files.iter().enumerate() {
            let (print, timeout) = self.print_command(file, self.overlap_start());
            let probe = format!("{print} | head -c {}", self.overlap.len());
            if shell.run(&probe, timeout).await? == self.overlap {
                found = Some(index);
                break;
            }
        }
        // A file that was renamed or compressed during the search is found by the next one.
        if self.rotated_files(shell).await? != files {
            return Ok(());
        }
        if let Some(index) = found {
            if !self.copy_rest(shell, &files[index]).await? {
                return Ok(());
            }
            for newer in files[..index].iter().rev() {
                if shape(newer) == shape(&files[index]) {
                    self.copy_whole(shell, newer).await?;
                }
            }
        }
        if self.copy_whole(shell, &path).await? && found.is_none() {
            self.output.state.push_stderr(GAP_NOTE.as_bytes());
        }
        self.searched = listing;
        Ok(())
    }

    /// Copies what is new. Returns why the file cannot be read, if that is so.
    async fn poll(&mut self, shell: &mut Shell) -> Result<Option<String>> {
        let path = self.path.clone();
        let (is_current, is_readable) = (self.copy_rest(shell, &path).await?, shell.is_success);
        if is_current {
            self.searched = None;
        } else {
            self.follow_rotation(shell).await?;
        }
        self.has_caught_up = true;
        if is_readable {
            return Ok(None);
        }
        let command = format!(
            "if [ -d {0} ]; then echo 'is a directory: add a final / to read its files'; \
             else tail -c 1 {0} 2>&1 >/dev/null; fi",
            shell_quote(&path)
        );
        let message = shell.run(&command, RESPONSE_TIMEOUT).await?;
        Ok(Some(String::from_utf8_lossy(message.trim_ascii()).into_owned()))
    }
}

impl LogSource for RemoteFile {
    type Error = ProgramError;

    async fn read(&mut self, status: &FollowStatus) -> Result<ReadEnd> {
        let login = login_lock(&self.host);
        let turn = login.lock().await;
        // ssh cannot prompt here, so it needs a key, an agent or an open shared connection.
        let ssh = Connection::new(&self.host, Purpose::Read, CONNECT_TIMEOUT).background(None, Some("exec sh"));
        let mut shell = Shell {
            child: Child::spawn(ssh, false, &self.output.state)?,
            marker: format!("%qd{:016x}%", RandomState::new().hash_one(0u8)),
            buffer: Vec::new(),
            timeout: RESPONSE_TIMEOUT,
            is_success: false,
        };
        // This discards what the login shell prints.
        shell.run("true", RESPONSE_TIMEOUT).await?;
        drop(turn);
        self.output.state.spares_group.store(true, Ordering::Relaxed);
        self.has_connected = true;
        if !self.has_caught_up {
            let zone = shell.run(HostZone::SCRIPT, RESPONSE_TIMEOUT).await?;
            let modified = shell.run(&modified_script(&self.path), RESPONSE_TIMEOUT).await?;
            let origin = &self.output.state.origin;
            origin.zone.get_or_init(|| HostZone::parse(&zone));
            *origin.modified.lock() = parse_modified(&modified);
        }
        status.set(FollowState::Following);
        let mut interval = MIN_POLL_INTERVAL;
        loop {
            let before = self.total;
            let problem = self.poll(&mut shell).await?;
            if !self.output.follows {
                return problem.map_or(Ok(ReadEnd::Finished), |text| Err(io::Error::other(text).into()));
            }
            status.set(problem.map_or(FollowState::Following, FollowState::Waiting));
            interval = if self.total == before {
                MAX_POLL_INTERVAL.min(interval * 2)
            } else {
                MIN_POLL_INTERVAL
            };
            sleep(interval).await;
        }
    }

    fn progress(&self) -> u64 {
        self.total
    }

    fn retry(&self, error: &ProgramError) -> Retry {
        // ssh's own failures have the status 255. Any other means that the account runs no commands.
        let is_refused = qd_ssh::is_refusal(&error.to_string())
            || !self.has_connected
                && matches!(
                    error,
                    ProgramError::Exited {
                        code: Some(0..=127),
                        ..
                    }
                );
        match (is_refused, self.has_connected) {
            _ if !self.output.follows => Retry::Never,
            (true, false) => Retry::Never,
            (true, true) => LOGIN_RETRY,
            (false, _) => Retry::Backoff,
        }
    }
}
