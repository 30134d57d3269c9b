//! Lists and deletes the stored grants, whose format `qd_plugin` documents.

use std::path::PathBuf;

use crate::{
    error::Result,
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
    qd_os::blocking::check_responds(&dir).map_err(|error| format!("cannot read {}: {error}", dir.display()))?;
    let read = |file: PathBuf| {
        let text = qd_os::input::read_text(&file, MAX_FILE_BYTES).ok()?;
        Some(Grant {
            file,
            ..serde_json::from_str(&text).ok()?
        })
    };
    let files = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut grants = Vec::from_iter(files.filter_map(|entry| read(entry.path())));
    grants.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(grants)
}

/// Deletes the grant of the file at `location`, or else those of all files with its name. Returns their paths.
pub(super) fn delete_grants(location: &str, settings: &Settings) -> Result<Vec<PathBuf>> {
    let path = location
        .strip_prefix("file:")
        .map(qd_os::path::expand)
        .filter(|path| path.is_absolute());
    let path = path.map(|path| path.canonicalize().unwrap_or(path));
    let name = qd_plugin::plugin_name(location);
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
    let delete = |grant: Grant| match std::fs::remove_file(&grant.file) {
        Ok(()) => Ok(grant.path),
        Err(error) => Err(format!("cannot delete {}: {error}", grant.file.display()).into()),
    };
    grants.into_iter().map(delete).collect()
}
