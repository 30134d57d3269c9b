//! Layout files: zellij's KDL grammar, extended by `pane kind="…"`. Parsing expands templates and resolves directories,
//! but does not check commands. Written layouts parse back unchanged.

mod pane;
mod read;
mod template;
mod write;

use qd_mux::LayoutSpec;

use crate::{
    PluginConfig,
    diagnostic::{Diagnostic, Report},
};

pub use write::write_layout;

/// The result of parsing a layout file.
#[derive(Debug, Clone, PartialEq)]
pub struct LoadedLayout {
    /// The layout; `None` when there was an error.
    pub layout: Option<LayoutSpec>,
    /// Whether the file has `session_serialization false`.
    pub forbids_saving: bool,
    /// Errors, and warnings about parts that are left out.
    pub diagnostics: Vec<Diagnostic>,
}

/// Parses a layout, and resolves the locations of its plugins. `file` is its name in diagnostics. Any error rejects the
/// whole layout; unsupported parts are skipped with a warning.
#[must_use]
pub fn load_layout(text: &str, file: &str, plugins: &PluginConfig) -> LoadedLayout {
    let mut report = Report::new(file, text);
    let nodes = read::parse(text, plugins, &mut report);
    let forbids_saving = read::forbids_saving(&nodes, &mut report);
    let layout = read::layout(&nodes, &mut report).filter(|_| !report.has_errors());
    LoadedLayout {
        layout,
        forbids_saving,
        diagnostics: report.finish(),
    }
}

/// Parses a layout without plugin aliases, and drops its warnings. Fails with all diagnostics if any is an error.
pub fn parse_layout(text: &str, file: &str) -> Result<LayoutSpec, Vec<Diagnostic>> {
    let loaded = load_layout(text, file, &PluginConfig::default());
    loaded.layout.ok_or(loaded.diagnostics)
}

/// Parses one of zellij's swap layout files (`NAME.swap.kdl`). The result has only arrangements.
#[must_use]
pub fn load_arrangements(text: &str, file: &str, plugins: &PluginConfig) -> LoadedLayout {
    let mut report = Report::new(file, text);
    let layout = read::swaps(text, plugins, &mut report);
    let layout = (!report.has_errors()).then_some(layout);
    LoadedLayout {
        layout,
        forbids_saving: false,
        diagnostics: report.finish(),
    }
}

/// The text of a layout that is built in: `default`, `ops`, `single` (also called `compact`) or `shell`.
#[must_use]
pub fn builtin_layout(name: &str) -> Option<&'static str> {
    match name {
        "default" => Some(include_str!("../../../../assets/layouts/default.kdl")),
        "ops" => Some(include_str!("../../../../assets/layouts/ops.kdl")),
        // zellij's layouts that differ only in their bars.
        "single" | "compact" | "classic" | "disable-status-bar" => {
            Some(include_str!("../../../../assets/layouts/single.kdl"))
        }
        "shell" => Some(include_str!("../../../../assets/layouts/shell.kdl")),
        _ => None,
    }
}

/// The names of the built-in layouts.
#[must_use]
pub const fn builtin_layouts() -> &'static [&'static str] {
    &["default", "ops", "single", "shell", "compact"]
}

#[cfg(test)]
mod tests;

#[cfg(test)]
pub(crate) use tests::SAMPLE;
