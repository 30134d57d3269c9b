//! Finds themes: the user's TOML and KDL files, those in the configuration, and the built-in ones.

use std::{io, path::PathBuf};

use qd_config::{Config, KdlTheme, Paths};
use qd_ui::Theme;

use super::layouts::MAX_FILE_BYTES;
use crate::files;

/// Returns the directory of the user's themes.
#[must_use]
pub fn theme_dir(config: &Config) -> PathBuf {
    let default = || Paths::resolve(&|name| std::env::var(name).ok()).theme_dir();
    config.theme_dir.as_deref().map_or_else(default, qd_os::path::expand)
}

fn theme_files(config: &Config, extension: &str) -> io::Result<Vec<PathBuf>> {
    let mut paths = files::list(theme_dir(config))?;
    paths.retain(|path| path.extension().is_some_and(|found| found == extension));
    Ok(paths)
}

/// The themes in KDL, whose names need not be their files', and the errors in the files.
fn kdl_themes(config: &Config) -> (Vec<KdlTheme>, Vec<String>) {
    let (mut themes, mut errors) = (config.themes.clone(), Vec::new());
    let paths = theme_files(config, "kdl").unwrap_or_else(|error| {
        errors.push(format!("cannot read {}: {error}", theme_dir(config).display()));
        Vec::new()
    });
    for path in paths {
        match files::read_text(&path, MAX_FILE_BYTES) {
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

/// Finds a theme by name: the user's before the built-in ones. A similar theme, with its own name, stands in for one
/// that only zellij ships. Fails when there is none, or its file is invalid.
pub fn configured_theme(config: &Config, name: &str) -> Result<Theme, String> {
    let file = theme_dir(config).join(format!("{name}.toml"));
    if !name.contains('/')
        && let Ok(text) = files::read_text(&file, MAX_FILE_BYTES)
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
        theme_files(config, "toml")
            .unwrap_or_default()
            .iter()
            .filter_map(|path| Some(path.file_stem()?.to_str()?.to_owned())),
    );
    names.extend(kdl_themes(config).0.iter().map(|theme| theme.name().to_owned()));
    names.sort();
    names.dedup();
    names
}
