//! Finds and reads a program's configuration, with the files that it includes.

use std::{
    collections::{HashSet, VecDeque},
    io,
    path::Path,
};

use qd_host_model::Sample;
use qd_inspect::{
    ProcessDir,
    config::words,
    files::{is_kernel_path, is_remote, join},
};

/// The files that are tried for one program. A web server may include one for each site.
///
/// It exceeds the 1,000 files whose versions are kept, so that a service with more than those is recognised.
const MAX_FILES: usize = 1200;
/// A larger file is data, and no configuration.
const MAX_FILE_BYTES: u64 = 128 << 10;
const CONFIG_EXTENSIONS: [&str; 11] = [
    "conf",
    "cfg",
    "cnf",
    "ini",
    "yaml",
    "yml",
    "toml",
    "json",
    "properties",
    "hcl",
    "env",
];
const SCRIPT_EXTENSIONS: [&str; 4] = ["py", "js", "mjs", "rb"];

/// Returns whether the part of a word after its last dot is one of these.
#[must_use]
pub fn has_extension(word: &str, extensions: &[&str]) -> bool {
    word.rsplit_once('.')
        .is_some_and(|(_, extension)| extensions.contains(&extension))
}

/// Returns whether a word looks like the path of a configuration file.
#[must_use]
pub fn is_config(word: &str) -> bool {
    has_extension(word, &CONFIG_EXTENSIONS)
}

/// Returns whether a word looks like the path of a script in which an application may have its settings.
#[must_use]
pub fn is_script(word: &str) -> bool {
    has_extension(word, &SCRIPT_EXTENSIONS)
}

/// Returns the lines of a configuration file or script without their comments.
pub fn setting_lines(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().filter_map(|line| line.split('#').next());
    lines.filter(|line| !line.trim_start().starts_with(';') && !line.trim_start().starts_with("//"))
}

/// A reader that passes each file at most once, as a process sees it. It skips network mounts.
#[derive(Debug)]
pub struct ConfigReader<'a> {
    sample: &'a Sample,
    process: ProcessDir,
    /// The path of the process's root directory, which is empty if that is hidden.
    root: String,
    /// The directories that a relative path may start at.
    bases: Vec<String>,
    seen: HashSet<String>,
    is_denied: bool,
    /// The files that were not passed, because they are empty.
    pub(super) empty_files: Vec<String>,
}

impl<'a> ConfigReader<'a> {
    /// Creates a reader for the process with this pid and working directory.
    #[must_use]
    pub fn new(sample: &'a Sample, pid: u32, directory: &str) -> Self {
        let process = ProcessDir::new(pid);
        Self {
            sample,
            root: process.link("root").map(|_| process.root_path("")).unwrap_or_default(),
            process,
            bases: vec![directory.to_owned()],
            seen: HashSet::new(),
            is_denied: false,
            empty_files: Vec::new(),
        }
    }

    pub(super) fn sample(&self) -> &'a Sample {
        self.sample
    }

    /// Returns whether permission to read a file was denied.
    #[must_use]
    pub fn is_denied(&self) -> bool {
        self.is_denied
    }

    /// Resets the limit on the number of files, for files of a different kind.
    pub fn reset_limit(&mut self) {
        self.seen.clear();
    }

    /// Returns the paths that a word with wildcards stands for.
    #[must_use]
    pub fn expand(&self, word: &str) -> Vec<String> {
        let mut paths = Vec::from_iter(self.bases.iter().map(|base| join(base, word)));
        paths.dedup();
        paths.retain(|path| !is_remote(self.sample, path) && !path.contains("**"));
        if !word.contains('*') {
            return paths;
        }
        let matches = paths
            .iter()
            .flat_map(|path| glob::glob(&format!("{}{path}", self.root)));
        let matches = matches.flatten().flatten().take(MAX_FILES);
        matches
            .map(|path| path.to_string_lossy().trim_start_matches(&self.root).to_owned())
            .collect()
    }

    /// Returns whether a word is known to stand for a directory.
    pub(super) fn is_directory(&self, word: &str) -> bool {
        let metadata = |path: &String| self.process.resolve(path).and_then(|handle| handle.metadata()).ok();
        self.expand(word)
            .iter()
            .filter_map(metadata)
            .any(|found| found.is_dir())
    }

    fn is_empty_file(&self, path: &str) -> bool {
        let metadata = self.process.resolve(path).and_then(|handle| handle.metadata());
        !is_kernel_path(path) && metadata.is_ok_and(|found| found.is_file() && found.len() == 0)
    }

    /// Passes the path and text of each file that a word stands for.
    pub fn read(&mut self, word: &str, visit: &mut dyn FnMut(&str, &str)) {
        if self.seen.len() >= MAX_FILES || word.contains('*') && !self.seen.insert(word.to_owned()) {
            return;
        }
        for path in self.expand(word) {
            if self.seen.len() < MAX_FILES && !is_remote(self.sample, &path) && self.seen.insert(path.clone()) {
                match self.process.read_file(&path, MAX_FILE_BYTES) {
                    Ok(bytes) => visit(&path, &String::from_utf8_lossy(&bytes)),
                    Err(error) if error.kind() == io::ErrorKind::InvalidInput && self.is_empty_file(&path) => {
                        self.empty_files.push(path);
                    }
                    Err(error) => self.is_denied |= error.kind() == io::ErrorKind::PermissionDenied,
                }
            }
        }
    }

    /// Passes the files with these absolute paths, and those that they include.
    pub fn read_with_includes(&mut self, paths: &[String], visit: &mut dyn FnMut(&str, &str)) {
        let parents = paths.iter().filter_map(|path| Path::new(path).parent()?.to_str());
        let bases = parents.flat_map(|parent| [parent, parent.trim_end_matches("/conf")]);
        self.bases.splice(..0, bases.map(str::to_owned));
        let mut queue = VecDeque::from_iter(paths.iter().cloned());
        while let Some(word) = queue.pop_front() {
            self.read(&word, &mut |path, text| {
                visit(path, text);
                for (setting, value) in setting_lines(text).flat_map(|line| words(line).zip(words(line).skip(1))) {
                    let start = setting.trim_start_matches('!').get(.."include".len());
                    if start.is_some_and(|start| start.eq_ignore_ascii_case("include")) && queue.len() < MAX_FILES {
                        queue.push_back(if setting.ends_with("dir") || value.ends_with('/') {
                            join(value, "*")
                        } else {
                            value.to_owned()
                        });
                    }
                }
            });
        }
    }
}
