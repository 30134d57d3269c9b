//! Saved views. Each is a named filter in its own file, usable in every pane and command.

use std::path::{Path, PathBuf};

/// The size limit of a view's file.
const MAX_FILE_BYTES: usize = 1 << 20;

/// Returns the file of a view in the state directory. Fails when the name is invalid.
pub fn view_file(state: &Path, name: &str) -> Result<PathBuf, String> {
    if name.is_empty() || !name.chars().all(|c| c.is_alphanumeric() || "-_ ".contains(c)) {
        return Err("invalid view name: use letters, digits, blanks, - and _".to_owned());
    }
    Ok(state.join("views").join(name))
}

/// Returns the filter that was saved under a name in the state directory. Fails when the name is invalid or its file
/// cannot be read.
pub fn saved_view(state: &Path, name: &str) -> Result<String, String> {
    let file = view_file(state, name)?;
    let text = qd_os::input::read_text(&file, MAX_FILE_BYTES)
        .map_err(|e| format!("the view {name} cannot be read: {}: {e}", file.display()))?;
    Ok(text.trim().to_owned())
}
