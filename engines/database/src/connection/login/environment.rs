//! The variables and files that a login is completed from.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Read},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use qd_inspect::ProcessDir;

use super::LoginError;
use crate::connection::{local::account_name, lossy};

const MAX_FILE_BYTES: u64 = 4 << 20;

/// The contents and permissions of a regular file.
#[derive(Clone)]
pub(in crate::connection) struct SettingsFile {
    pub(super) text: String,
    pub(super) mode: u32,
}

impl SettingsFile {
    /// Returns the lines, without a byte order mark and without line ends of either kind.
    pub(super) fn lines(&self) -> impl Iterator<Item = &str> {
        self.text.trim_start_matches('\u{feff}').lines()
    }
}

/// The user's variables and files.
pub(in crate::connection) trait Environment {
    /// Returns a variable, unless it is empty.
    fn variable(&self, name: &str) -> Option<String>;
    /// Returns a file. As for the servers' own clients, one that is closed to the user does not exist.
    fn file(&self, path: &Path) -> Result<Option<SettingsFile>, LoginError>;
    fn exists(&self, path: &Path) -> bool;
    /// Returns the name of the user that runs qd.
    fn account(&self) -> Option<String>;

    fn in_home(&self, path: &str) -> Option<PathBuf> {
        Some(Path::new(&self.variable("HOME")?).join(path))
    }

    /// Returns a path from a setting. No shell has expanded a `~` in a URL or a file.
    fn expand(&self, path: &str) -> PathBuf {
        let in_home = path.strip_prefix("~/").and_then(|rest| self.in_home(rest));
        in_home.unwrap_or_else(|| path.into())
    }
}

/// The environment of this process.
pub(in crate::connection) struct Process;

impl Environment for Process {
    fn variable(&self, name: &str) -> Option<String> {
        let value = std::env::var_os(name).filter(|value| !value.is_empty())?;
        Some(value.to_string_lossy().into_owned())
    }

    fn file(&self, path: &Path) -> Result<Option<SettingsFile>, LoginError> {
        const ABSENT: [ErrorKind; 3] = [
            ErrorKind::NotFound,
            ErrorKind::NotADirectory,
            ErrorKind::PermissionDenied,
        ];
        match read_regular_file(path) {
            Err(error) if ABSENT.contains(&error.kind()) => Ok(None),
            result => result.map_err(|error| LoginError::File {
                path: path.to_owned(),
                reason: error.to_string(),
            }),
        }
    }

    fn exists(&self, path: &Path) -> bool {
        path.exists()
    }

    fn account(&self) -> Option<String> {
        account_name(&ProcessDir::own(), rustix::process::geteuid().as_raw()).or_else(|| self.variable("USER"))
    }
}

fn read_regular_file(path: &Path) -> io::Result<Option<SettingsFile>> {
    let info = fs::metadata(path)?;
    if !info.is_file() {
        return Ok(None);
    }
    if info.len() > MAX_FILE_BYTES {
        return Err(ErrorKind::FileTooLarge.into());
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_FILE_BYTES).read_to_end(&mut bytes)?;
    Ok(Some(SettingsFile {
        // A comment in another encoding must not make the file unusable.
        text: lossy(&bytes),
        mode: info.permissions().mode(),
    }))
}

/// The environment of the user `ann`, whose home is `/home/ann`.
#[cfg(test)]
#[derive(Default)]
pub(in crate::connection) struct Recorded {
    variables: std::collections::BTreeMap<String, String>,
    files: std::collections::BTreeMap<PathBuf, SettingsFile>,
}

#[cfg(test)]
impl Recorded {
    /// Parses `NAME=value` pairs that are separated by spaces.
    pub(in crate::connection) fn new(variables: &str) -> Self {
        let pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
        let pairs = pairs.chain([("HOME", "/home/ann")]);
        Self {
            variables: pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            ..Self::default()
        }
    }

    pub(in crate::connection) fn with_file(mut self, path: &str, mode: u32, text: &str) -> Self {
        let text = text.to_owned();
        self.files.insert(self.expand(path), SettingsFile { text, mode });
        self
    }
}

#[cfg(test)]
impl Environment for Recorded {
    fn variable(&self, name: &str) -> Option<String> {
        self.variables.get(name).filter(|value| !value.is_empty()).cloned()
    }

    fn file(&self, path: &Path) -> Result<Option<SettingsFile>, LoginError> {
        Ok(self.files.get(path).cloned())
    }

    fn exists(&self, path: &Path) -> bool {
        self.files.contains_key(path)
    }

    fn account(&self) -> Option<String> {
        Some("ann".to_owned())
    }
}
