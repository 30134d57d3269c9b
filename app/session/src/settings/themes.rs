//! Finds themes: the user's TOML and KDL files, those in the configuration, and the built-in ones.

use std::path::PathBuf;

use qd_config::{Config, KdlTheme, Paths};
use qd_ui::Theme;

use super::layouts::MAX_FILE_BYTES;

/// Returns the directory of the user's themes.
#[must_use]
pub fn theme_dir(config: &Config) -> PathBuf {
    let default = || Paths::resolve(&|name| std::env::var(name).ok()).theme_dir();
    config.theme_dir.as_deref().map_or_else(default, qd_os::path::expand)
}

fn files(config: &Config, extension: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(theme_dir(config)).into_iter().flatten().flatten();
    let mut paths: Vec<_> = entries.map(|entry| entry.path()).collect();
    paths.retain(|path| path.extension().is_some_and(|found| found == extension));
    paths.sort();
    paths
}

/// The themes in KDL, whose names need not be their files', and the errors in the files.
fn kdl_themes(config: &Config) -> (Vec<KdlTheme>, Vec<String>) {
    let (mut themes, mut errors) = (config.themes.clone(), Vec::new());
    for path in files(config, "kdl") {
        match qd_os::input::read_text(&path, MAX_FILE_BYTES) {
            Ok(text) => {
                let (found, findings) = qd_config::load_themes(&text, &path.to_string_lossy());
                themes.extend(found);
                errors.extend(findings.iter().map(|finding| finding.render(&text)));
            }
            Err(error) => errors.push(format!("cannot read {}: {error}", path.display())),
        }
    }
    (themes, errors)
}

/// Finds a theme by name with the default configuration. Fails when there is none, or its file is invalid.
pub fn find_theme(name: &str) -> Result<Theme, String> {
    configured_theme(&Config::default(), name)
}

/// Finds a theme by name: the user's before the built-in ones. A similar theme, with its own name, stands in for one
/// that only zellij ships. Fails when there is none, or its file is invalid.
pub fn configured_theme(config: &Config, name: &str) -> Result<Theme, String> {
    let file = theme_dir(config).join(format!("{name}.toml"));
    if !name.contains('/')
        && let Ok(text) = qd_os::input::read_text(&file, MAX_FILE_BYTES)
    {
        return Theme::parse(&text, &file.to_string_lossy()).map_err(|e| e.to_string());
    }
    let (themes, mut errors) = kdl_themes(config);
    if let Some(theme) = themes.iter().find(|theme| theme.name() == name) {
        return Theme::parse(&theme.to_toml(), &format!("{name}.toml")).map_err(|e| e.to_string());
    }
    Theme::builtin(qd_config::similar_builtin_theme(name).unwrap_or(name)).ok_or_else(|| {
        errors.push(format!(
            "there is no theme \u{201c}{name}\u{201d}; there are {}",
            theme_names(config).join(", ")
        ));
        errors.join("\n")
    })
}

pub(super) fn theme_names(config: &Config) -> Vec<String> {
    let mut names: Vec<String> = Theme::builtin_names().iter().map(|name| (*name).to_owned()).collect();
    names.extend(
        files(config, "toml")
            .iter()
            .filter_map(|path| Some(path.file_stem()?.to_str()?.to_owned())),
    );
    names.extend(kdl_themes(config).0.iter().map(|theme| theme.name().to_owned()));
    names.sort();
    names.dedup();
    names
}
