//! Completion of paths.

use std::{fs::DirEntry, io, path::Path};

use qd_os::{blocking, remote::RemoteMount};

const MAX_ENTRIES: usize = 4096;

/// Completes `text`, which stands for the path `whole`.
///
/// Returns the byte offset of its last component and the sorted names that fit there. Directories end in a slash.
#[must_use]
pub fn complete(text: &str, whole: &Path) -> (usize, Vec<String>) {
    let (start, names) = try_complete(text, whole);
    (start, names.unwrap_or_default())
}

/// Like [`complete`], but has an error in place of the names if the directory does not respond.
pub(crate) fn try_complete(text: &str, whole: &Path) -> (usize, io::Result<Vec<String>>) {
    let start = text.rfind('/').map_or(0, |i| i + 1);
    let typed = text.get(start..).unwrap_or_default().to_owned();
    let inside = whole.as_os_str().to_string_lossy().ends_with('/') || typed.is_empty();
    let dir = if inside { Some(whole) } else { whole.parent() };
    let Some(dir) = dir.map(Path::to_owned) else {
        return (start, Ok(Vec::new()));
    };
    (start, blocking::run(dir.clone(), move || Ok(list(&dir, &typed))))
}

fn list(dir: &Path, prefix: &str) -> Vec<String> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().take(MAX_ENTRIES).flatten();
    let mut names: Vec<String> = entries
        .filter_map(|entry| {
            let name = entry.file_name().into_string().ok()?;
            let hidden = name.starts_with('.') && !prefix.starts_with('.');
            let fits = !hidden && name.starts_with(prefix) && !name.chars().any(char::is_control);
            fits.then(|| if is_directory(&entry) { name + "/" } else { name })
        })
        .collect();
    names.sort();
    names
}

/// Returns whether an entry is or leads to a directory. A hung mount at or behind it must not hide the other entries.
fn is_directory(entry: &DirEntry) -> bool {
    let path = entry.path();
    match entry.file_type() {
        Ok(kind) if !kind.is_symlink() => kind.is_dir(),
        _ => match RemoteMount::containing(&path) {
            Some(mount) => blocking::run(mount.point(), move || Ok(path.is_dir())).unwrap_or(false),
            None => path.is_dir(),
        },
    }
}
