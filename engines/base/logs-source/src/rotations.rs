//! Lists the rotated files of a log.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use crate::names::{RotatedName, is_compressed, is_rotation_of, stem, unrotated, without_compression};

/// Bounds the time of [`rotations`], which the diagnosis calls for every log of a machine.
const MAX_DIRECTORY_ENTRIES: usize = 4096;

fn directory(log: &Path) -> &Path {
    let parent = log.parent().filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

/// Returns the files of a log that are not empty, with their metadata, oldest first. Only `path` itself may be a link.
#[must_use]
pub fn rotations(path: &str) -> Vec<(String, fs::Metadata)> {
    let log = unrotated(path);
    let entries = fs::read_dir(directory(Path::new(path))).into_iter().flatten().flatten();
    let siblings = entries.take(MAX_DIRECTORY_ENTRIES).filter_map(|entry| {
        let other = Path::new(path).with_file_name(entry.file_name());
        let other = other.into_os_string().into_string().ok()?;
        let is_rotation = other != path && other.starts_with(stem(&log)) && unrotated(&other) == log;
        is_rotation.then(|| Some((other, entry.metadata().ok()?)))?
    });
    let own = fs::metadata(path).ok().map(|info| (path.to_owned(), info));
    let mut files = Vec::from_iter(siblings.chain(own).filter(|(_, info)| info.is_file() && info.len() > 0));
    // An archive is incomplete while the file from which it is compressed exists.
    files.sort_by_cached_key(|(name, _)| (without_compression(name).to_owned(), is_compressed(name)));
    files.dedup_by(|later, first| without_compression(&later.0) == first.0);
    files.sort_by_cached_key(|(name, info)| (info.mtime(), info.mtime_nsec(), RotatedName::parse(name).age));
    files
}

/// Returns the paths beside a log that satisfy [`is_rotation_of`], in no order. It uses the root view if it must, and
/// reads only the directory, so the caller has to check the files.
#[must_use]
pub fn possible_rotations(log: &Path) -> Vec<PathBuf> {
    let names = qd_root::files::list(directory(log)).unwrap_or_default();
    let paths = names.into_iter().map(|name| log.with_file_name(name));
    let log = log.to_string_lossy();
    paths
        .filter(|path| is_rotation_of(&path.to_string_lossy(), &log))
        .collect()
}

/// Returns the paths, oldest first, to which a log was rotated after the one that satisfies `is_known`.
#[must_use]
pub fn rotations_after(log: &Path, is_known: impl Fn(&Path) -> bool) -> Vec<PathBuf> {
    let parse = |path: &Path| RotatedName::parse(&path.to_string_lossy());
    let own = parse(log).log;
    let mut paths = possible_rotations(log);
    paths.retain(|path| parse(path).log == own);
    // Of a file and its archive, the archive may be incomplete.
    paths.sort_by_cached_key(|path| (parse(path).age, is_compressed(&path.to_string_lossy())));
    paths.dedup_by_key(|path| parse(path).age);
    let known = paths.iter().rposition(|path| is_known(path));
    paths.split_off(known.map_or(paths.len(), |known| known + 1))
}
