//! Finds the file that a plugin location names.

use std::path::{Path, PathBuf};

/// A location without a file.
#[derive(Debug, thiserror::Error)]
#[error("plugin `{name}` not found. {help}\nPlugin directories: {searched}")]
pub struct NotFoundError {
    name: String,
    help: String,
    searched: String,
}

/// The plugins that zellij embeds.
const BUILT_IN: &str = "about compact-bar configuration layout-manager link multiple-select plugin-manager \
    session-manager share status-bar strider tab-bar";

/// Returns the directories in which plugins are searched, in order.
fn plugin_dirs() -> Vec<PathBuf> {
    let bases = [qd_os::xdg::DATA.find(), qd_os::xdg::CONFIG.find()];
    let below = |dir| bases.iter().flatten().map(move |base| base.join(dir));
    let dirs = below("quarterdeck/plugins").chain(below("zellij/plugins"));
    dirs.chain(["/usr/share/zellij/plugins".into()]).collect()
}

fn is_url(location: &str) -> bool {
    location.starts_with("https://") || location.starts_with("http://")
}

fn as_path(location: &str) -> Option<PathBuf> {
    let is_bare_path = !location.contains(':') && (location.contains('/') || location.ends_with(".wasm"));
    let path = location.strip_prefix("file:").or(is_bare_path.then_some(location))?;
    Some(qd_os::path::expand(path))
}

/// Returns the file name in a location, without `.wasm`.
pub fn plugin_name(location: &str) -> &str {
    let name = location.rsplit(['/', ':']).next().unwrap_or(location);
    let name = name.split('?').next().unwrap_or(name);
    name.strip_suffix(".wasm").unwrap_or(name)
}

/// Returns whether two locations name the same plugin, such as `strider` and `zellij:strider`.
pub fn same_location(a: &str, b: &str) -> bool {
    match (as_path(a), as_path(b)) {
        (None, None) => plugin_name(a) == plugin_name(b),
        (a, b) => a == b,
    }
}

/// Returns whether the file that `location` names exists. Relative paths start at `cwd`.
pub fn is_installed(location: &str, cwd: &Path) -> bool {
    resolve(location, cwd).is_ok()
}

/// Returns the plugin and the setting for which one of zellij's default aliases stands.
pub fn alias(location: &str) -> Option<(&'static str, &'static str, &'static str)> {
    match location {
        "filepicker" => Some(("strider", "close_on_selection", "true")),
        "welcome-screen" => Some(("session-manager", "welcome_screen", "true")),
        _ => None,
    }
}

/// Returns the canonical path of a plugin. Only a path can select a file in `cwd`.
pub fn resolve(location: &str, cwd: &Path) -> Result<PathBuf, NotFoundError> {
    let name = alias(location).map_or(plugin_name(location), |(name, ..)| name);
    let (dirs, path) = (plugin_dirs(), as_path(location));
    let file = path.clone().unwrap_or_else(|| format!("{name}.wasm").into());
    let bases = path.iter().map(|_| cwd).chain(dirs.iter().map(PathBuf::as_path));
    if let Some(found) = bases.filter_map(|base| base.join(&file).canonicalize().ok()).next() {
        return Ok(found);
    }
    let help = if path.is_some() {
        format!("There is no file {}.", cwd.join(file).display())
    } else if is_url(location) {
        let url = qd_redact::Redactor::configured().text(location);
        format!("Plugins are never downloaded: save {url} as {name}.wasm in a plugin directory.")
    } else if BUILT_IN.split(' ').any(|built_in| built_in == name) {
        "Run `zellij setup --dump-plugins` to install zellij's own plugins.".to_owned()
    } else {
        format!("Copy {name}.wasm to a plugin directory, or use file:PATH.")
    };
    Err(NotFoundError {
        name: name.to_owned(),
        help,
        searched: Vec::from_iter(dirs.iter().map(|dir| dir.to_string_lossy())).join(", "),
    })
}
