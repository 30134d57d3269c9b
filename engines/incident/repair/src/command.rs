//! A command line that is shown exactly as it is run.

use std::{
    fmt,
    fs::Metadata,
    io::{self, Read},
    os::unix::{
        fs::{MetadataExt, PermissionsExt},
        process::ExitStatusExt,
    },
    path::{Path, PathBuf},
    process::{Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use qd_catalog::{StickyDirectories, find_untrusted_part};
use qd_os::text::shell_quote;
use qd_services::settings::Launch;

use crate::RepairError;

/// The directories in which sudo looks for a program. A user's PATH often lacks some of them.
const SYSTEM_DIRECTORIES: [&str; 6] = [
    "/usr/local/sbin",
    "/usr/local/bin",
    "/usr/sbin",
    "/usr/bin",
    "/sbin",
    "/bin",
];
const MAX_OUTPUT_BYTES: u64 = 1 << 20;

/// Returns the effective user ID of this process.
pub fn own_uid() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// Returns whether arguments that this user chose may be used with our rights, or under sudo.
pub(crate) fn is_trusted(uid: Option<u32>) -> bool {
    uid.is_some_and(|uid| uid == 0 || uid == own_uid())
}

/// Returns whether only root and this user can change a file. A setuid program runs as root with anyone's arguments, so
/// the owner of a process does not vouch for the files that it names.
pub(crate) fn is_trusted_file(path: &str) -> bool {
    let mut is_trusted_owner = |uid| is_trusted(Some(uid));
    // A sticky directory protects the files in it, but anyone can add one for `haproxy -f /tmp` to read.
    let is_private = std::fs::metadata(path).is_ok_and(|metadata| metadata.mode() & 0o022 == 0);
    let untrusted = find_untrusted_part(Path::new(path), StickyDirectories::Accept, &mut is_trusted_owner);
    is_private && matches!(untrusted, Ok(None))
}

/// Returns whether root or this user owns a file and the path to it. Another user could link to a file of root's.
pub(crate) fn has_trusted_owners(path: &str) -> bool {
    let is_trusted_entry = |entry: io::Result<Metadata>| entry.is_ok_and(|metadata| is_trusted(Some(metadata.uid())));
    let mut parts = Path::new(path).ancestors();
    parts.all(|part| is_trusted_entry(part.symlink_metadata()) && is_trusted_entry(part.metadata()))
}

/// Returns whether root or this user has chosen how a service is started. A definition counts as its owner's.
pub(crate) fn is_trusted_launch(launch: &Launch) -> bool {
    let is_defined = !launch.unit_files.is_empty() && launch.unit_files.iter().all(|path| has_trusted_owners(path));
    if launch.uid.is_some() {
        is_trusted(launch.uid)
    } else {
        is_defined
    }
}

pub(crate) fn is_executable(path: &Path) -> bool {
    path.metadata()
        .is_ok_and(|metadata| metadata.is_file() && metadata.permissions().mode() & 0o111 != 0)
}

fn find_in_path(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    let mut candidates = std::env::split_paths(&path).map(|directory| directory.join(name));
    candidates.find(|path| path.is_absolute() && is_executable(path))
}

fn find_in_system(name: &str) -> Option<PathBuf> {
    let mut candidates = SYSTEM_DIRECTORIES
        .iter()
        .map(|directory| Path::new(directory).join(name));
    candidates.find(|path| is_executable(path))
}

pub(crate) fn find_program(name: &str) -> Option<PathBuf> {
    find_in_path(name).or_else(|| find_in_system(name))
}

pub(crate) fn is_installed(name: &str) -> bool {
    find_program(name).is_some()
}

/// Returns the status as a shell reports it.
pub(crate) fn status_code(status: ExitStatus) -> i32 {
    status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0))
}

/// A program with its arguments. No shell is involved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandLine {
    words: Vec<String>,
}

impl CommandLine {
    /// Creates a command that runs as this user.
    pub fn new(program: &str, arguments: &[&str]) -> Self {
        let outside_path = find_in_system(program).filter(|_| find_in_path(program).is_none());
        let program = outside_path.map_or_else(|| program.to_owned(), |path| path.to_string_lossy().into_owned());
        Self { words: vec![program] }.with(arguments)
    }

    /// Creates a command that runs under sudo if it `needs_root` and this user is not root.
    pub fn with_rights(needs_root: bool, program: &str, arguments: &[&str]) -> Self {
        if !needs_root || own_uid() == 0 {
            return Self::new(program, arguments);
        }
        let outside_system = find_in_path(program).filter(|_| find_in_system(program).is_none());
        let program = outside_system.map_or_else(|| program.to_owned(), |path| path.to_string_lossy().into_owned());
        Self::new("sudo", &[&program]).with(arguments)
    }

    /// Appends arguments.
    pub fn with(mut self, arguments: &[impl AsRef<str>]) -> Self {
        self.words.extend(arguments.iter().map(|word| word.as_ref().to_owned()));
        self
    }

    /// Returns it for a caller that sets its input or environment.
    pub fn to_command(&self) -> Command {
        let mut command = Command::new(&self.words[0]);
        command.args(&self.words[1..]);
        command
    }

    /// Returns the error for a failure to start it.
    pub fn spawn_error(&self, error: io::Error) -> RepairError {
        RepairError::Spawn {
            program: self.words[0].clone(),
            error,
        }
    }

    /// Runs it on the terminal, and returns its status.
    pub fn run(&self) -> Result<i32, RepairError> {
        let status = self.to_command().status();
        status.map(status_code).map_err(|error| self.spawn_error(error))
    }

    /// Runs it, and returns its status with both its outputs. sudo still asks on the terminal.
    pub fn capture(&self) -> Result<(i32, String), RepairError> {
        let run = || {
            let (mut reader, writer) = io::pipe()?;
            // The command holds the writing ends until it is dropped.
            let mut child = self.to_command().stdout(writer.try_clone()?).stderr(writer).spawn()?;
            let mut output = Vec::new();
            reader.by_ref().take(MAX_OUTPUT_BYTES).read_to_end(&mut output)?;
            io::copy(&mut reader, &mut io::sink())?;
            Ok((
                status_code(child.wait()?),
                String::from_utf8_lossy(&output).into_owned(),
            ))
        };
        run().map_err(|error: io::Error| self.spawn_error(error))
    }

    /// As [`Self::capture`], but ends it after a time.
    pub(crate) fn capture_within(&self, timeout: Duration) -> Result<(i32, String), RepairError> {
        let run = || {
            let output = qd_os::descriptors::memory_file(&[])?;
            let mut child = self
                .to_command()
                .stdout(output.try_clone()?)
                .stderr(output.try_clone()?)
                .spawn()?;
            let is_flooding = || output.metadata().is_ok_and(|file| file.len() > MAX_OUTPUT_BYTES);
            let status = crate::helper::wait_until(&mut child, Some(Instant::now() + timeout), is_flooding)?;
            let bytes = qd_os::descriptors::read_whole(&output)?;
            Ok((status_code(status), String::from_utf8_lossy(&bytes).into_owned()))
        };
        run().map_err(|error: io::Error| self.spawn_error(error))
    }

    /// Runs a command that only reads, and returns its output if it succeeds.
    pub(crate) fn query(&self) -> Option<String> {
        let output = self.to_command().stdin(Stdio::null()).output().ok()?;
        let text = String::from_utf8_lossy(&output.stdout);
        output.status.success().then(|| text.trim().to_owned())
    }
}

impl fmt::Display for CommandLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.words.iter().map(|word| shell_quote(word))).join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_anyone_can_write_is_not_trusted() {
        assert!(!is_trusted_file("/tmp"));
        assert!(is_trusted_file("/"));
    }

    #[test]
    fn a_name_stays_one_word_when_shown_and_when_run() {
        let command = CommandLine::new("sh", &["-c", "echo \"$0\" >&2; exit 3", "a; b"]);
        assert!(command.to_string().ends_with(" 'a; b'"), "{command}");
        assert_eq!(command.capture().unwrap(), (3, "a; b\n".to_owned()));
    }
}
