//! The directories for configuration, state and sockets. The environment is read through a function, so tests can
//! replace it. Nothing is created here; the server checks permissions when it opens its sockets.

use std::path::PathBuf;

use qd_os::xdg::{self, BaseDir};

/// The directory's name below each XDG base directory.
const NAME: &str = "quarterdeck";
/// Stands in for a missing home directory. Not even root can create it.
const NO_HOME: &str = "/proc/no-home";

/// Returns this user's home directory according to `/etc/passwd`.
#[must_use]
pub fn account_home() -> Option<PathBuf> {
    let uid = rustix::process::geteuid().as_raw().to_string();
    let accounts = std::fs::read_to_string("/etc/passwd").ok()?;
    let account = accounts.lines().find(|line| line.split(':').nth(2) == Some(&uid))?;
    account
        .split(':')
        .nth(5)
        .map(PathBuf::from)
        .filter(|path| path.is_absolute())
}

/// One user's directories.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Paths {
    /// `$XDG_CONFIG_HOME/quarterdeck`: configuration, layouts, themes.
    pub config_dir: PathBuf,
    /// `$XDG_STATE_HOME/quarterdeck`: saved sessions, logs, histories.
    pub state_dir: PathBuf,
    /// `$XDG_RUNTIME_DIR/quarterdeck`, or `/tmp/quarterdeck-<uid>`: sockets. Must be 0700 and this user's.
    pub runtime_dir: PathBuf,
}

/// An error in locating the directories.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PathsError {
    /// Neither the XDG variable nor `HOME` is an absolute path.
    #[error(
        "cannot locate the {what} directory: neither {variable} nor HOME is set to an absolute path; set one of them"
    )]
    NoHome {
        /// The directory: `configuration` or `state`.
        what: &'static str,
        /// Its XDG variable.
        variable: &'static str,
    },
}

impl Paths {
    /// Reads `XDG_CONFIG_HOME`, `XDG_STATE_HOME`, `XDG_RUNTIME_DIR` and `HOME` with `lookup`. Empty and relative values
    /// count as unset, as the XDG specification requires.
    /// Fails if the configuration or state directory cannot be determined.
    pub fn from_env(lookup: &dyn Fn(&str) -> Option<String>) -> Result<Self, PathsError> {
        for (base, what) in [(xdg::CONFIG, "configuration"), (xdg::STATE, "state")] {
            if base.find_with(lookup).is_none() {
                let variable = base.variable();
                return Err(PathsError::NoHome { what, variable });
            }
        }
        Ok(Self::resolve(lookup))
    }

    /// As [`Paths::from_env`], but never fails. Without `HOME` the account's home directory is used, and without that a
    /// directory that cannot exist: a session then runs on the defaults and reports that it stores nothing.
    #[must_use]
    pub fn resolve(lookup: &dyn Fn(&str) -> Option<String>) -> Self {
        let home = || account_home().unwrap_or_else(|| NO_HOME.into());
        let below = |base: BaseDir| base.find_with(lookup).unwrap_or_else(|| base.below(home())).join(NAME);
        let temporary = || PathBuf::from(format!("/tmp/{NAME}-{}", rustix::process::getuid().as_raw()));
        Self {
            config_dir: below(xdg::CONFIG),
            state_dir: below(xdg::STATE),
            runtime_dir: xdg::runtime_dir_with(lookup).map_or_else(temporary, |base| base.join(NAME)),
        }
    }

    /// The configuration file.
    #[must_use]
    pub fn config_file(&self) -> PathBuf {
        self.config_dir.join("config.kdl")
    }

    /// The directory of the user's layouts (`<name>.kdl`).
    #[must_use]
    pub fn layout_dir(&self) -> PathBuf {
        self.config_dir.join("layouts")
    }

    /// The directory of the user's themes (`<name>.toml`).
    #[must_use]
    pub fn theme_dir(&self) -> PathBuf {
        self.config_dir.join("themes")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(vars: &[(&str, &str)]) -> Result<Paths, PathsError> {
        Paths::from_env(&|name| vars.iter().find(|(k, _)| *k == name).map(|(_, v)| (*v).to_owned()))
    }

    #[test]
    fn xdg_variables_win_over_home() {
        let p = from(&[
            ("HOME", "/h"),
            ("XDG_CONFIG_HOME", "/c"),
            ("XDG_RUNTIME_DIR", "/run/user/7"),
        ])
        .unwrap();
        assert_eq!(p.config_file(), PathBuf::from("/c/quarterdeck/config.kdl"));
        assert_eq!(p.state_dir, PathBuf::from("/h/.local/state/quarterdeck"));
        assert_eq!(p.runtime_dir, PathBuf::from("/run/user/7/quarterdeck"));
        assert_eq!(p.layout_dir(), PathBuf::from("/c/quarterdeck/layouts"));
        assert_eq!(p.theme_dir(), PathBuf::from("/c/quarterdeck/themes"));
    }

    #[test]
    fn relative_and_empty_values_count_as_unset() {
        let p = from(&[
            ("HOME", "/h"),
            ("XDG_CONFIG_HOME", "c"),
            ("XDG_STATE_HOME", ""),
            ("XDG_RUNTIME_DIR", "r"),
        ]);
        let p = p.unwrap();
        assert_eq!(p.config_dir, PathBuf::from("/h/.config/quarterdeck"));
        assert_eq!(p.state_dir, PathBuf::from("/h/.local/state/quarterdeck"));
        let uid = rustix::process::getuid().as_raw();
        assert_eq!(p.runtime_dir, PathBuf::from(format!("/tmp/quarterdeck-{uid}")));
    }

    #[test]
    fn missing_home_names_the_variable_to_set() {
        let e = from(&[("XDG_CONFIG_HOME", "/c")]).unwrap_err();
        assert!(e.to_string().contains("XDG_STATE_HOME"), "{e}");
        assert!(from(&[("XDG_CONFIG_HOME", "/c"), ("XDG_STATE_HOME", "/s")]).is_ok());
    }
}
