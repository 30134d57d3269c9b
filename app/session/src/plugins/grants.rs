//! Lists and deletes the stored grants, whose format `qd_plugin` documents.

use std::path::{Path, PathBuf};

use crate::{
    error::Result,
    files,
    settings::{MAX_FILE_BYTES, Settings},
};

/// The permissions of one plugin file.
#[derive(serde::Deserialize)]
pub(super) struct Grant {
    #[serde(skip)]
    file: PathBuf,
    /// The plugin's canonical path.
    pub(super) path: PathBuf,
    pub(super) permissions: Vec<String>,
}

/// Returns the grants, sorted by the plugin's path.
pub(super) fn grants(settings: &Settings) -> Result<Vec<Grant>> {
    let dir = settings.options().state_dir.join("plugins/grants");
    let read = |file: PathBuf| {
        let text = qd_os::input::read_text(&file, MAX_FILE_BYTES).ok()?;
        Some(Grant {
            file,
            ..serde_json::from_str(&text).ok()?
        })
    };
    let grants = files::with_path(&dir, move |dir| {
        let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
        Ok(Vec::from_iter(entries.filter_map(|entry| read(entry.path()))))
    });
    let mut grants: Vec<Grant> = grants.map_err(|error| format!("cannot read {}: {error}", dir.display()))?;
    grants.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(grants)
}

/// Deletes the grant of the file at `location`, or else those of all files with its name. Returns their paths.
pub(super) fn delete_grants(location: &str, settings: &Settings) -> Result<Vec<PathBuf>> {
    let path = location
        .strip_prefix("file:")
        .map(qd_os::path::expand)
        .filter(|path| path.is_absolute());
    let path = path.map(|path| files::with_path(&path, Path::canonicalize).unwrap_or(path));
    let name = qd_plugin_protocol::location::plugin_name(location);
    let mut grants = grants(settings)?;
    grants.retain(|grant| {
        path.as_ref()
            .map_or(grant.path.file_stem() == Some(name.as_ref()), |path| {
                *path == grant.path
            })
    });
    if grants.is_empty() {
        return Err(format!("no permissions are granted to {location}; see list-plugins").into());
    }
    let delete = |grant: Grant| match files::with_path(&grant.file, |file| std::fs::remove_file(file)) {
        Ok(()) => Ok(grant.path),
        Err(error) => Err(format!("cannot delete {}: {error}", grant.file.display()).into()),
    };
    grants.into_iter().map(delete).collect()
}
