//! Completion of paths.

use std::path::Path;

const MAX_ENTRIES: usize = 4096;

/// Completes `text`, which stands for the path `whole`.
///
/// Returns the byte offset of its last component and the sorted names that fit there. Directories end in a slash.
#[must_use]
pub fn complete(text: &str, whole: &Path) -> (usize, Vec<String>) {
    let start = text.rfind('/').map_or(0, |i| i + 1);
    let typed = text.get(start..).unwrap_or_default();
    let inside = whole.as_os_str().to_string_lossy().ends_with('/') || typed.is_empty();
    let dir = if inside { Some(whole) } else { whole.parent() };
    let entries = dir
        .filter(|dir| qd_os::blocking::check_responds(dir).is_ok())
        .into_iter()
        .flat_map(std::fs::read_dir)
        .flatten()
        .take(MAX_ENTRIES)
        .flatten();
    let mut names: Vec<String> = entries
        .filter_map(|entry| {
            let name = entry.file_name().into_string().ok()?;
            let hidden = name.starts_with('.') && !typed.starts_with('.');
            let fits = !hidden && name.starts_with(typed) && !name.chars().any(char::is_control);
            fits.then(|| if entry.path().is_dir() { name + "/" } else { name })
        })
        .collect();
    names.sort();
    (start, names)
}
