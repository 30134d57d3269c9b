//! Finds and parses layouts, and the plugins that they name.

use std::path::{Path, PathBuf};

use qd_config::{Config, LoadedConfig, PluginConfig};
use qd_mux::LayoutSpec;
use qd_pane::Fronts;

use crate::{error::Result, files};

/// The size limit of layouts, themes and saved views.
pub(crate) const MAX_FILE_BYTES: usize = 1 << 20;

/// A layout and its warnings.
pub(crate) struct FoundLayout {
    pub(crate) layout: LayoutSpec,
    pub(crate) warnings: Vec<String>,
    /// Whether it has `session_serialization false`.
    pub(crate) forbids_saving: bool,
}

/// Returns the directory of the user's layouts.
#[must_use]
pub fn layout_dir(config: &Config, default: &Path) -> PathBuf {
    config
        .layout_dir
        .as_deref()
        .map_or_else(|| default.to_owned(), qd_os::path::expand)
}

/// Checks that a layout can be opened, and returns its warnings. Fails when the layout does not exist or is invalid.
pub fn check_layout(
    fronts: Fronts,
    name: Option<&str>,
    dir: &Path,
    loaded: &LoadedConfig,
) -> Result<Vec<String>, String> {
    find_layout(fronts, name, dir, &plugin_config(fronts, loaded, None))
        .map(|found| found.warnings)
        .map_err(|e| e.to_string())
}

/// Returns a configuration's plugin settings. Relative locations start at `cwd` (default: the working directory).
pub(super) fn plugin_config(fronts: Fronts, loaded: &LoadedConfig, cwd: Option<PathBuf>) -> PluginConfig {
    let base_dir = cwd.or_else(|| std::env::current_dir().ok()).unwrap_or_default();
    let has_plugins = fronts.kind(qd_mux::PaneSpec::PLUGIN).is_some();
    loaded
        .plugins
        .located(base_dir, if has_plugins { is_installed } else { |_| false })
}

/// Finds a layout by path, in the user's directory or among the built-in ones. Built-in layouts omit the panes of
/// engines that this build lacks.
pub(super) fn find_layout(
    fronts: Fronts,
    name: Option<&str>,
    dir: &Path,
    plugins: &PluginConfig,
) -> Result<FoundLayout> {
    let name = name.unwrap_or("default");
    let is_path = name.contains('/') || name.ends_with(".kdl");
    let paths = [name.into(), qd_os::path::expand(name), dir.join(name)]
        .into_iter()
        .filter(|_| is_path);
    let mut warnings = Vec::new();
    for file in &paths.chain([dir.join(format!("{name}.kdl"))]).collect::<Vec<_>>() {
        let text = match files::read_text(file, MAX_FILE_BYTES) {
            Ok(t) => t,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => continue,
            // A session must open while the home directory hangs.
            Err(e) if e.kind() == std::io::ErrorKind::TimedOut && qd_config::builtin_layout(name).is_some() => {
                warnings.push(format!(
                    "cannot read {}: {e}; using the built-in layout",
                    file.display()
                ));
                continue;
            }
            Err(e) => return Err(format!("cannot read the layout {}: {e}", file.display()).into()),
        };
        let mut found = parse_layout(&text, &file.to_string_lossy(), plugins)?;
        with_arrangements(&mut found, file, plugins)?;
        return Ok(found);
    }
    match qd_config::builtin_layout(name) {
        Some(text) => {
            let mut found = parse_layout(text, name, plugins)?;
            found
                .layout
                .remove_kinds(&|kind| fronts.missing_engine_error(kind).is_some());
            warnings.append(&mut found.warnings);
            Ok(FoundLayout { warnings, ..found })
        }
        None if name.contains('/') => Err(format!("there is no layout file {name}").into()),
        None => Err(format!(
            "there is no layout \u{201c}{name}\u{201d} in {} and none built in",
            dir.display()
        )
        .into()),
    }
}

/// Adds the swap layouts of `NAME.swap.kdl`, as zellij does.
fn with_arrangements(found: &mut FoundLayout, layout: &Path, plugins: &PluginConfig) -> Result<()> {
    let file = layout.with_extension("swap.kdl");
    let text = match files::read_text(&file, MAX_FILE_BYTES) {
        Ok(t) => t,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(e) => return Err(format!("cannot read the layouts in {}: {e}", file.display()).into()),
    };
    let loaded = qd_config::load_arrangements(&text, &file.to_string_lossy(), plugins);
    let findings = loaded.diagnostics.iter().map(|d| d.render(&text));
    let Some(more) = loaded.layout else {
        return Err(findings.collect::<Vec<_>>().join("\n").into());
    };
    found.warnings.extend(findings);
    found.layout.swap_tiled.extend(more.swap_tiled);
    found.layout.swap_floating.extend(more.swap_floating);
    Ok(())
}

/// Parses a layout and returns it with its warnings.
pub(super) fn parse_layout(text: &str, file: &str, plugins: &PluginConfig) -> Result<FoundLayout> {
    let loaded = qd_config::load_layout(text, file, plugins);
    match loaded.layout {
        Some(layout) => Ok(FoundLayout {
            layout,
            warnings: loaded.diagnostics.iter().map(|d| d.render(text)).collect(),
            forbids_saving: loaded.forbids_saving,
        }),
        None => Err(loaded
            .diagnostics
            .iter()
            .map(|d| d.render(text))
            .collect::<Vec<_>>()
            .join("\n")
            .into()),
    }
}

/// Returns whether a plugin's file exists and responds.
pub(crate) fn is_installed(location: &str) -> bool {
    let path = location.strip_prefix("file:").map(qd_os::path::expand);
    // Other locations are looked for in the plugin directories, of which this is the first.
    let in_home = || qd_os::xdg::DATA.find().unwrap_or_default().join("quarterdeck/plugins");
    let location = location.to_owned();
    let find = move |_: &Path| Ok(qd_plugin_protocol::location::is_installed(&location, Path::new("/")));
    files::with_path(path.unwrap_or_else(in_home), find).unwrap_or(false)
}
