//! Paths, and the view of the project's files that records what an evaluation depends on.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
};

use glob::{MatchOptions, Pattern};

use crate::buck::{Error, OUTPUT_DIRECTORY, config::Config};

/// The largest build file or configuration file, in bytes.
const MAX_FILE_SIZE: u64 = 64 << 20;
/// Wildcards match neither `/` nor the dot that starts a name.
pub(crate) const GLOB_OPTIONS: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: true,
};

/// Joins two paths and removes `.` and `..` where possible.
pub(crate) fn join(directory: &str, path: &str) -> String {
    let directory = if path.starts_with('/') { "" } else { directory };
    let mut parts = Vec::new();
    for part in directory
        .split('/')
        .chain(path.split('/'))
        .filter(|part| !matches!(*part, "" | "."))
    {
        if part == ".." && parts.last().is_some_and(|last| *last != "..") {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    let prefix = if directory.starts_with('/') || path.starts_with('/') {
        "/"
    } else {
        ""
    };
    prefix.to_owned() + &parts.join("/")
}

pub(crate) fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(directory, _)| directory)
}

/// Returns whether a result of [`join`] leaves the root.
pub(crate) fn is_outside(path: &str) -> bool {
    path.starts_with('/') || path.split('/').next() == Some("..")
}

/// Reads a regular file without its byte order mark and with Unix line endings.
pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() || metadata.len() > MAX_FILE_SIZE {
        return Err(io::Error::other("expected a regular file of at most 64 MiB"));
    }
    Ok(fs::read_to_string(path)?
        .trim_start_matches('\u{feff}')
        .replace("\r\n", "\n")
        .replace('\r', "\n"))
}

/// A project on disk.
pub(crate) struct Project {
    pub(crate) root: PathBuf,
    pub(crate) config: Config,
    pub(crate) watched_files: RefCell<BTreeSet<String>>,
    pub(crate) watched_directories: RefCell<BTreeSet<String>>,
}

impl Project {
    pub(crate) fn new(root: PathBuf, config: Config) -> Self {
        Self {
            root,
            watched_files: config.files.clone().into(),
            config,
            watched_directories: RefCell::default(),
        }
    }

    pub(crate) fn watch(&self, path: &str) -> PathBuf {
        self.watched_files.borrow_mut().insert(path.into());
        self.root.join(path)
    }

    /// Returns the path of a directory's build file.
    pub(crate) fn build_file(&self, directory: &str) -> Option<String> {
        let cell = &self.config.cells[self.config.owner(directory).0];
        let mut names: Vec<_> = cell.list("buildfile", "name_v2").map(str::to_owned).collect();
        if names.is_empty() {
            let default = cell.get("buildfile", "name").is_none().then_some("BUCK");
            names.extend(
                cell.list("buildfile", "name")
                    .chain(default)
                    .flat_map(|n| [format!("{n}.v2"), n.into()]),
            );
        }
        names
            .iter()
            .map(|name| join(directory, name))
            .find(|path| self.watch(path).is_file())
    }

    /// Lists the files of the package in `directory` or, with `finds_packages`, the packages at and below it.
    pub(crate) fn walk(&self, directory: &str, finds_packages: bool) -> Result<Vec<String>, Error> {
        let owner = self.config.owner(directory).0;
        let ignored = self.config.cells[owner].list("project", "ignore");
        let ignored: Vec<_> = ignored
            .filter_map(|text| Pattern::new(text.trim_end_matches('/')).ok())
            .collect();
        let (mut found, mut pending) = (Vec::new(), vec![directory.to_owned()]);
        while let Some(current) = pending.pop() {
            let is_package = self.build_file(&current).is_some();
            if is_package && finds_packages {
                found.push(current.clone());
            } else if is_package && current != directory {
                continue;
            }
            let error = |error| Error::new(format!("cannot list {}: {error}", self.root.join(&current).display()));
            for entry in fs::read_dir(self.root.join(&current)).map_err(error)? {
                let entry = entry.map_err(error)?;
                let name = entry.file_name().to_string_lossy().into_owned();
                let path = join(&current, &name);
                let (cell, rest) = self.config.owner(&path);
                let is_reserved = [OUTPUT_DIRECTORY, ".git", ".hg", ".sl", ".qd"].contains(&name.as_str());
                if is_reserved || cell != owner || ignored.iter().any(|p| p.matches_with(rest, GLOB_OPTIONS)) {
                    continue;
                }
                if entry.file_type().map_err(error)?.is_dir() {
                    pending.push(path);
                } else if !finds_packages {
                    found.push(path[directory.len()..].trim_start_matches('/').into());
                }
            }
            self.watched_directories.borrow_mut().insert(current);
        }
        found.sort();
        Ok(found)
    }
}
