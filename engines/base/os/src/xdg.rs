//! The XDG base directories. Empty and relative values count as unset, as the specification requires.

use std::path::{Path, PathBuf};

/// A base directory: its variable, and its default below the home directory.
#[derive(Debug, Clone, Copy)]
pub struct BaseDir(&'static str, &'static str);

/// `$XDG_CACHE_HOME`, by default `~/.cache`.
pub const CACHE: BaseDir = BaseDir("XDG_CACHE_HOME", ".cache");
/// `$XDG_CONFIG_HOME`, by default `~/.config`.
pub const CONFIG: BaseDir = BaseDir("XDG_CONFIG_HOME", ".config");
/// `$XDG_DATA_HOME`, by default `~/.local/share`.
pub const DATA: BaseDir = BaseDir("XDG_DATA_HOME", ".local/share");
/// `$XDG_STATE_HOME`, by default `~/.local/state`.
pub const STATE: BaseDir = BaseDir("XDG_STATE_HOME", ".local/state");

impl BaseDir {
    /// Returns the variable's name.
    #[must_use]
    pub fn variable(self) -> &'static str {
        self.0
    }

    /// Returns the default for a home directory.
    #[must_use]
    pub fn below(self, home: impl AsRef<Path>) -> PathBuf {
        home.as_ref().join(self.1)
    }

    /// Returns the directory, or `None` if neither its variable nor `HOME` is an absolute path.
    #[must_use]
    pub fn find(self) -> Option<PathBuf> {
        self.find_with(|name| std::env::var_os(name))
    }

    /// Like [`Self::find`], with the variables that `lookup` returns.
    pub fn find_with<T: Into<PathBuf>>(self, lookup: impl Fn(&str) -> Option<T>) -> Option<PathBuf> {
        absolute(lookup(self.0)).or_else(|| Some(self.below(absolute(lookup("HOME"))?)))
    }

    /// Like [`Self::find`], but falls back to [`std::env::home_dir`], which asks the user database without `HOME`.
    #[must_use]
    pub fn find_or_home(self) -> Option<PathBuf> {
        self.find().or_else(|| Some(self.below(std::env::home_dir()?)))
    }
}

/// Returns `$XDG_RUNTIME_DIR`, which has no default.
#[must_use]
pub fn runtime_dir() -> Option<PathBuf> {
    runtime_dir_with(|name| std::env::var_os(name))
}

/// Like [`runtime_dir`], with the variables that `lookup` returns.
pub fn runtime_dir_with<T: Into<PathBuf>>(lookup: impl Fn(&str) -> Option<T>) -> Option<PathBuf> {
    absolute(lookup("XDG_RUNTIME_DIR"))
}

fn absolute(value: Option<impl Into<PathBuf>>) -> Option<PathBuf> {
    value.map(Into::into).filter(|path| path.is_absolute())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_absolute_values_count() {
        for (value, home, state, runtime) in [
            (Some("/x"), Some("/h"), Some("/x"), Some("/x")),
            (Some("x"), Some("/h"), Some("/h/.local/state"), None),
            (Some(""), Some("/h"), Some("/h/.local/state"), None),
            (None, Some("h"), None, None),
            (None, None, None, None),
        ] {
            let lookup = |name: &str| if name == "HOME" { home } else { value };
            assert_eq!(STATE.find_with(lookup), state.map(PathBuf::from));
            assert_eq!(runtime_dir_with(lookup), runtime.map(PathBuf::from));
        }
    }
}
