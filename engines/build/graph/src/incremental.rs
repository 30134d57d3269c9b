//! Finds the files in which `tsc` records what it need not write again.
//!
//! If one outlives the outputs that it describes, `tsc` succeeds without writing them.

use std::{fs, io::Read, path::Path};

use crate::disk::{self, join, split};

/// The usual directories of such files, relative to a package.
const STATE_DIRECTORIES: [&str; 4] = ["", ".cache", "node_modules/.cache", "node_modules/.tmp"];
/// The starts of such files in different versions of TypeScript.
const STATE_PREFIXES: [&[u8]; 3] = [b"{\"program\":", b"{\"fileNames\":", b"{\"root\":["];

/// Returns whether a path has one of the conventional names.
pub(crate) fn has_state_name(path: &str) -> bool {
    path.ends_with(".tsbuildinfo") || split(path).1.trim_start_matches('.') == "tsbuildinfo.json"
}

fn has_state_content(location: &Path) -> bool {
    let mut start = Vec::new();
    let result = fs::File::open(location).and_then(|file| file.take(16).read_to_end(&mut start));
    result.is_ok() && STATE_PREFIXES.iter().any(|prefix| start.starts_with(prefix))
}

/// Returns the root-relative path for a value of `tsBuildInfoFile`, unless it is absolute or leaves the root.
fn declared_path(directory: &str, value: &str) -> Option<String> {
    let value = value.replace("${configDir}", ".");
    let mut names = Vec::new();
    for name in directory.split('/').chain(value.split('/')) {
        match name {
            "" | "." => {}
            ".." => drop(names.pop()?),
            name => names.push(name),
        }
    }
    (!value.starts_with('/')).then(|| names.join("/"))
}

/// Lists a package's state files: those in the usual directories, and those that its `tsconfig*.json` files name.
pub(crate) fn state_files(root: &Path, directory: &str) -> Vec<String> {
    let list = |directory: String| {
        let entries = fs::read_dir(disk::resolve(root, &directory)).into_iter().flatten();
        entries
            .flatten()
            .map(move |entry| join(&directory, &disk::name_to_string(&entry.file_name())))
    };
    let is_file = |path: &String| disk::resolve(root, path).is_file();
    let usual = STATE_DIRECTORIES
        .iter()
        .filter_map(|name| declared_path(directory, name));
    let mut paths: Vec<_> = usual.flat_map(list).filter(|path| has_state_name(path)).collect();
    paths.retain(is_file);
    let is_config = |path: &String| split(path).1.starts_with("tsconfig") && path.ends_with(".json");
    for config in list(directory.to_owned()).filter(is_config).filter(is_file) {
        let text = fs::read_to_string(disk::resolve(root, &config)).unwrap_or_default();
        // This also matches comments, so the content decides.
        let values = text.split("\"tsBuildInfoFile\"").skip(1);
        let declared = values.filter_map(|rest| declared_path(directory, rest.split('"').nth(1)?));
        paths.extend(declared.filter(|path| is_file(path) && has_state_content(&disk::resolve(root, path))));
    }
    paths
}
