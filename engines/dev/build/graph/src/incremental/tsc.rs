//! The files in which `tsc` records what it need not write again.

use std::{
    collections::HashSet,
    fs,
    io::Read,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    time::SystemTime,
};

use crate::{
    disk::{self, join, split},
    files::Workspace,
};

/// The usual directories of such files, relative to a package.
const STATE_DIRECTORIES: [&str; 4] = ["", ".cache", "node_modules/.cache", "node_modules/.tmp"];
/// The starts of such files in different versions of TypeScript, without white space.
const STATE_PREFIXES: [&[u8]; 4] = [b"{\"program\":", b"{\"fileNames\":", b"{\"root\":[", b"{\"bundle\":"];

/// Returns whether a path has one of the conventional names.
pub(crate) fn has_state_name(path: &str) -> bool {
    path.ends_with(".tsbuildinfo") || split(path).1.trim_start_matches('.') == "tsbuildinfo.json"
}

/// Returns whether a file is untracked and has the content of a state file.
pub(crate) fn is_state(workspace: &Workspace, path: &str) -> bool {
    let (location, mut start) = (workspace.resolve(path), Vec::new());
    if !location.is_file()
        || fs::File::open(location)
            .and_then(|file| file.take(32).read_to_end(&mut start))
            .is_err()
    {
        return false;
    }
    start.retain(|byte| !byte.is_ascii_whitespace());
    STATE_PREFIXES.iter().any(|prefix| start.starts_with(prefix)) && !workspace.git().is_tracked(path)
}

/// A state file that `tsc` ignores. Dropping it undoes the change, unless the file was rewritten meanwhile.
pub(crate) struct InvalidationGuard {
    file: fs::File,
    /// The offset and the original value of the version's first digit.
    offset: u64,
    digit: u8,
    modified: SystemTime,
}

/// Makes `tsc` write all its outputs, without deleting its state. After a restore from the cache, that state describes
/// other outputs than those on disk. `tsc` ignores the state of another version, so this sets the major version to 0.
pub(crate) fn invalidate(location: &Path) -> Option<InvalidationGuard> {
    let mut file = fs::File::options().read(true).write(true).open(location).ok()?;
    let (modified, mut text) = (file.metadata().ok()?.modified().ok()?, String::new());
    file.read_to_string(&mut text).ok()?;
    // A file of the user's can start like a state file, and have a version too.
    if !has_state_name(&location.to_string_lossy()) && !text.contains("\"fileInfos\":") {
        return None;
    }
    let version = text.rsplit_once("\"version\":")?.1.trim_start().strip_prefix('"')?;
    let digit = version.bytes().next().filter(|it| matches!(it, b'1'..=b'9'))?;
    let offset = (text.len() - version.len()) as u64;
    let guard = InvalidationGuard {
        file,
        offset,
        digit,
        modified,
    };
    guard.write(b'0');
    Some(guard)
}

impl InvalidationGuard {
    fn write(&self, digit: u8) {
        // After a failure, `tsc` either trusts its state, as under turbo, or compiles everything once more.
        let _ = self
            .file
            .write_all_at(&[digit], self.offset)
            .and_then(|()| self.file.set_modified(self.modified));
    }
}

impl Drop for InvalidationGuard {
    fn drop(&mut self) {
        let mut found = [0; 2];
        if self.file.metadata().and_then(|it| it.modified()).ok() == Some(self.modified)
            && self.file.read_exact_at(&mut found, self.offset - 1).is_ok()
            && found == *b"\"0"
        {
            self.write(self.digit);
        }
    }
}

/// Returns the strings that follow a key, alone or in a list. Comments match too, so each is only a candidate.
fn values<'a>(text: &'a str, key: &'a str) -> impl Iterator<Item = &'a str> {
    text.split(key).skip(1).flat_map(|rest| {
        let rest = rest.trim_start().trim_start_matches(':').trim_start();
        let (rest, limit) = match rest.strip_prefix('[') {
            Some(list) => (list.split(']').next().unwrap_or_default(), usize::MAX),
            None => (rest, 1),
        };
        rest.split('"').skip(1).step_by(2).take(limit)
    })
}

/// Finds the file that a value of `extends` names: a path from `directory`, or a file of an installed package.
fn extended_config(directory: &Path, name: &str) -> Option<PathBuf> {
    let installed = directory.ancestors().map(|it| it.join("node_modules"));
    let bases = std::iter::once(directory.to_owned()).chain(installed);
    bases
        .flat_map(|base| ["", ".json", "/tsconfig.json"].map(|suffix| base.join(format!("{name}{suffix}"))))
        .find(|path| path.is_file())
}

/// Lists candidates for a package's state files: those in the usual directories, and those that its `tsconfig*.json`
/// files name, directly or through `extends`.
pub(crate) fn candidates(workspace: &Workspace, directory: &str) -> Vec<String> {
    let list = |directory: String| {
        let entries = fs::read_dir(workspace.resolve(&directory))
            .into_iter()
            .flatten()
            .flatten();
        entries.map(move |entry| join(&directory, &disk::name_to_string(&entry.file_name())))
    };
    let usual = STATE_DIRECTORIES.map(|name| join(directory, name).trim_end_matches('/').to_owned());
    let mut paths: Vec<_> = usual
        .into_iter()
        .flat_map(list)
        .filter(|path| has_state_name(path))
        .collect();
    let is_config = |path: &String| split(path).1.starts_with("tsconfig") && path.ends_with(".json");
    let mut pending: Vec<_> = list(directory.to_owned())
        .filter(is_config)
        .map(|path| workspace.resolve(&path))
        .collect();
    let mut seen = HashSet::new();
    while let Some(config) = pending.pop() {
        if let Ok(config) = config.canonicalize()
            && config.is_file()
            && seen.insert(config.clone())
            && let (Some(parent), Ok(text)) = (config.parent(), fs::read_to_string(&config))
        {
            pending.extend(values(&text, "\"extends\"").filter_map(|name| extended_config(parent, name)));
            for value in values(&text, "\"tsBuildInfoFile\"") {
                let location = match value.strip_prefix("${configDir}") {
                    Some(rest) => workspace.resolve(directory).join(rest.trim_start_matches('/')),
                    None => parent.join(value),
                };
                paths.extend(location.canonicalize().ok().and_then(|it| workspace.relative(&it)));
            }
        }
    }
    paths
}
