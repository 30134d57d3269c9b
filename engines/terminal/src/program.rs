//! Finds a child's working directory and program, and prepares its environment.

use std::{
    ffi::{OsStr, OsString},
    io,
    path::{Path, PathBuf},
};

use portable_pty::CommandBuilder;
use rustix::fs::{Access, access};
use serde::{Deserialize, Serialize};

use crate::{SpawnSpec, TerminalError};

/// Variables set by other terminals, which would make programs misidentify this one.
const FOREIGN_VARIABLES: &[&str] = &[
    "ALACRITTY_WINDOW_ID",
    "COLUMNS",
    "ITERM_SESSION_ID",
    "KITTY_WINDOW_ID",
    "KONSOLE_VERSION",
    "LC_TERMINAL",
    "LC_TERMINAL_VERSION",
    "LINES",
    "STY",
    "TERMCAP",
    "TERM_SESSION_ID",
    "TMUX",
    "TMUX_PANE",
    "VTE_VERSION",
    "WEZTERM_PANE",
    "WINDOWID",
    "WT_SESSION",
    "ZELLIJ",
    "ZELLIJ_PANE_ID",
    "ZELLIJ_SESSION_NAME",
];

const OWN_VARIABLES: [(&str, &str); 4] = [
    ("TERM", "xterm-256color"),
    ("COLORTERM", "truecolor"),
    ("TERM_PROGRAM", "quarterdeck"),
    ("TERM_PROGRAM_VERSION", env!("CARGO_PKG_VERSION")),
];

/// The files of a [`SpawnSpec`], from [`SpawnSpec::resolve`]. Starting a program with them waits for no mount.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ResolvedProgram {
    // Unlike a `PathBuf`, an `OsString` can be serialized if it is not UTF-8.
    pub(crate) cwd: OsString,
    pub(crate) executable: OsString,
    /// The account's shell, if `SHELL` would otherwise be unset.
    pub(crate) shell: Option<String>,
    /// Whether `cwd` is on a network or FUSE file system.
    pub(crate) is_remote: bool,
}

impl SpawnSpec {
    /// Finds the working directory and the program. This blocks for as long as their file systems do. Fails if the
    /// program does not exist or may not be run.
    pub fn resolve(&self) -> Result<ResolvedProgram, TerminalError> {
        let program = self.command.first().filter(|program| !program.is_empty());
        let program = program.ok_or(TerminalError::EmptyCommand)?;
        let cwd = directory(self.cwd.as_deref(), self.variable("HOME").as_deref().map(Path::new));
        let executable = find_program(program, &cwd, self.variable("PATH").as_deref())?;
        let physical = cwd.canonicalize().unwrap_or_else(|_| cwd.clone());
        let account_shell = || CommandBuilder::new_default_prog().get_shell();
        Ok(ResolvedProgram {
            is_remote: qd_os::blocking::remote_mount(&physical).is_some(),
            shell: self.variable("SHELL").is_none().then(account_shell),
            cwd: cwd.into(),
            executable: executable.into(),
        })
    }

    /// Returns the changes to the inherited environment, of which later ones override earlier ones. `None` unsets.
    pub(crate) fn environment(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        let mut changes = Vec::from_iter(FOREIGN_VARIABLES.iter().map(|name| (*name, None)));
        changes.extend(self.env_remove.iter().map(|name| (name.as_str(), None)));
        changes.extend(OWN_VARIABLES.map(|(name, value)| (name, Some(value))));
        for (name, value) in &self.env {
            let is_valid = !name.is_empty() && !name.contains(['=', '\0']) && !value.contains('\0');
            changes.extend(is_valid.then_some((name.as_str(), Some(value.as_str()))));
        }
        changes.into_iter()
    }

    /// Returns the value that the child gets for a variable.
    fn variable(&self, name: &str) -> Option<OsString> {
        let change = self.environment().filter(|(changed, _)| *changed == name).last();
        change.map_or_else(|| std::env::var_os(name), |(_, value)| value.map(OsString::from))
    }
}

/// Returns the first accessible directory of `wanted`, `home` and `/`.
fn directory(wanted: Option<&Path>, home: Option<&Path>) -> PathBuf {
    let usable = |p: &&Path| p.is_dir() && access(*p, Access::EXEC_OK).is_ok();
    wanted
        .into_iter()
        .chain(home)
        .find(usable)
        .unwrap_or(Path::new("/"))
        .to_path_buf()
}

/// Returns the file that a shell would run for `program`.
fn find_program(program: &str, cwd: &Path, path: Option<&OsStr>) -> Result<PathBuf, TerminalError> {
    let fail = |reason: &str| TerminalError::Program {
        program: program.to_owned(),
        reason: reason.to_owned(),
    };
    if program.contains('\0') {
        return Err(fail("the name contains a NUL byte"));
    }
    let is_runnable = |file: &PathBuf| file.is_file() && access(file.as_path(), Access::EXEC_OK).is_ok();
    // The child has changed its directory by the time that it uses the result.
    let cwd = std::path::absolute(cwd).unwrap_or_else(|_| cwd.to_owned());
    if program.contains('/') {
        let full = cwd.join(program);
        return match full.metadata() {
            Err(e) => Err(fail(&match e.kind() {
                io::ErrorKind::NotFound => "no such file".to_owned(),
                io::ErrorKind::PermissionDenied => "permission denied on its directory".to_owned(),
                _ => e.to_string(),
            })),
            Ok(m) if m.is_dir() => Err(fail("it is a directory")),
            Ok(_) if !is_runnable(&full) => Err(fail("it is not executable")),
            Ok(_) => Ok(full),
        };
    }
    let dirs = path.into_iter().flat_map(std::env::split_paths);
    let mut files = dirs.map(|dir| cwd.join(dir).join(program));
    files.find(is_runnable).ok_or_else(|| fail("not found in $PATH"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_directory_falls_back() {
        let gone = Path::new("/nonexistent/dir");
        assert_eq!(directory(Some(gone), Some(Path::new("/tmp"))), Path::new("/tmp"));
        assert_eq!(directory(Some(gone), Some(gone)), Path::new("/"));
        assert_eq!(directory(Some(Path::new("/usr")), None), Path::new("/usr"));
    }
}
