//! Parses and prints KDL options, keymaps and layouts. Every diagnostic has a file, line, column and span. An invalid
//! setting keeps its default and the others still apply, so no file can stop a session from starting. The options that
//! keep data off the disk take their strictest value instead. This crate writes no files.

mod actions;
mod diagnostic;
mod dump;
mod hooks;
mod keybinds;
mod layout;
mod logs;
mod options;
mod paths;
mod plugins;
mod presets;
mod privacy;
mod scan;
mod themes;
mod tree;
mod views;
mod write;
mod zellij;

pub mod fuzz;

use std::path::Path;

use qd_mux::{CopyKeys, Keymap};

pub use diagnostic::{Diagnostic, Severity};
pub use dump::dump;
pub use hooks::{EVENTS, Hook};
pub use layout::{
    LoadedLayout, builtin_layout, builtin_layouts, load_arrangements, load_layout, parse_layout, write_layout,
};
pub use logs::{LogConfig, LogFormat, LogSource};
pub use options::{Config, Hints, Toggle, options};
pub use paths::{Paths, PathsError, account_home};
pub use plugins::PluginConfig;
pub use themes::{KdlTheme, load_themes, similar_builtin_theme};
pub use views::{saved_view, view_file};
pub use write::option_line;

use diagnostic::{Report, did_you_mean};

/// The result of loading a configuration file.
#[derive(Debug, Clone)]
pub struct LoadedConfig {
    /// The effective options.
    pub config: Config,
    /// The effective key bindings.
    pub keymap: Keymap,
    /// The plugin aliases and background plugins.
    pub plugins: PluginConfig,
    /// Errors and warnings, in file order.
    pub diagnostics: Vec<Diagnostic>,
    /// The file's text, for [`Diagnostic::render`]; empty when there is no file.
    pub source: String,
}

impl LoadedConfig {
    /// Whether any diagnostic is an error.
    #[must_use]
    pub fn has_errors(&self) -> bool {
        self.diagnostics.iter().any(|d| d.severity == Severity::Error)
    }

    /// Applies the options in `text` over those of the file.
    ///
    /// # Errors
    /// The diagnostics for `text`, including options that have no effect. The valid options still apply.
    pub fn override_options(&mut self, text: &str) -> Result<(), Vec<Diagnostic>> {
        let mut report = Report::new("options", text);
        for node in tree::parse(text, &mut report) {
            option(&node, &mut self.config, &mut report);
        }
        let findings = report.finish();
        if findings.is_empty() { Ok(()) } else { Err(findings) }
    }

    /// Renders all diagnostics with [`Diagnostic::render`], separated by empty lines.
    #[must_use]
    pub fn render(&self) -> String {
        let shown: Vec<String> = self.diagnostics.iter().map(|d| d.render(&self.source)).collect();
        shown.join("\n")
    }
}

/// Loads a configuration file. A missing file gives the defaults, and an unreadable one also gives a diagnostic.
#[must_use]
pub fn load(path: &Path) -> LoadedConfig {
    parse_read(read(path), path)
}

/// Reads a configuration file for [`parse_read`]. This is the only part of [`load`] that waits for the file system.
pub fn read(path: &Path) -> std::io::Result<Vec<u8>> {
    // Read one byte past the limit, to detect an oversized file without reading an endless device.
    let limit = u64::try_from(scan::MAX_BYTES).map_or(u64::MAX, |max| max + 1);
    let mut bytes = Vec::new();
    std::io::Read::read_to_end(&mut std::io::Read::take(std::fs::File::open(path)?, limit), &mut bytes)?;
    Ok(bytes)
}

/// Parses the result of [`read`], as [`load`] does.
#[must_use]
pub fn parse_read(bytes: std::io::Result<Vec<u8>>, path: &Path) -> LoadedConfig {
    let file = path.display().to_string();
    match bytes {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => parse("", &file),
        Err(e) => {
            let mut report = Report::new(&file, "");
            let hint = Some("using the defaults".to_owned());
            report.error(0..0, format!("cannot read the file: {e}"), hint);
            LoadedConfig {
                diagnostics: report.finish(),
                ..parse("", &file)
            }
        }
        Ok(bytes) => parse_bytes(&bytes, &file),
    }
}

/// Parses a configuration from bytes, which must be UTF-8. `file` is its name in diagnostics.
#[must_use]
pub fn parse_bytes(bytes: &[u8], file: &str) -> LoadedConfig {
    match std::str::from_utf8(bytes) {
        Ok(text) => parse(text, file),
        Err(e) => {
            let text = String::from_utf8_lossy(bytes);
            let at = e.valid_up_to();
            let mut report = Report::new(file, &text);
            let message = "invalid UTF-8";
            report.error(at..at + 1, message, Some("using the defaults".to_owned()));
            let mut defaults = parse("", file);
            privacy::fail_closed(&mut defaults.config, &text, &[]);
            LoadedConfig {
                diagnostics: report.finish(),
                plugins: parse(&text, file).plugins,
                source: text.into_owned(),
                ..defaults
            }
        }
    }
}

/// Parses a configuration. `file` is its name in diagnostics.
#[must_use]
pub fn parse(text: &str, file: &str) -> LoadedConfig {
    let mut report = Report::new(file, text);
    let mut nodes = tree::parse(text, &mut report);
    let plugins = PluginConfig::read(&nodes, &mut report);
    nodes.iter_mut().for_each(|node| plugins.expand_aliases(node));
    let mut config = Config::default();
    // Find the preset first, since bindings override it wherever it is named.
    for node in nodes.iter().filter(|n| n.name == "keybinds") {
        if let Some(preset) = keybinds::preset(node, &mut report) {
            config.preset = preset.to_owned();
        }
        if let Some(keys) = keybinds::copy_keys(node, &mut report) {
            config.copy_keys = keys;
        }
    }
    let mut seen: Vec<&str> = Vec::new();
    let mut applied = Vec::new();
    for node in nodes
        .iter()
        .filter(|n| n.name != "keybinds" && !plugins::NODES.contains(&n.name.as_str()))
    {
        if node.name == "themes" {
            config.themes.extend(themes::read(node, &mut report));
            continue;
        }
        if seen.contains(&node.name.as_str()) && !options::CUMULATIVE_OPTIONS.contains(&node.name.as_str()) {
            report.warning(
                node.name_span.clone(),
                format!("“{}” is set twice; the last value is used", node.name),
                None,
            );
        }
        seen.push(&node.name);
        if option(node, &mut config, &mut report) {
            applied.push(node);
        }
    }
    if report.has_errors() {
        privacy::fail_closed(&mut config, text, &applied);
    }
    let copy = config.copy_keys;
    let (dialect, mut keymap) = if zellij::is_zellij_config(&nodes) {
        "zellij".clone_into(&mut config.preset);
        let base = config.default_mode;
        (keybinds::Dialect::Zellij { copy, base }, zellij::default_keymap(copy))
    } else {
        (keybinds::Dialect::Own, presets::keymap(&config.preset, copy))
    };
    for node in nodes.iter().filter(|n| n.name == "keybinds") {
        keybinds::read(node, dialect, &mut keymap, &mut report);
    }
    if dialect != keybinds::Dialect::Own {
        zellij::put_shared_keys_last(&mut keymap);
    }
    config.leader = keymap.leader();
    LoadedConfig {
        config,
        keymap,
        plugins,
        diagnostics: report.finish(),
        source: text.to_owned(),
    }
}

/// Applies an option, or reports why it cannot. Returns whether it was applied whole.
fn option(node: &tree::Node, config: &mut Config, report: &mut Report<'_>) -> bool {
    if let Some(def) = options::OPTION_DEFS.iter().find(|d| d.name == node.name) {
        let mut wrong = (def.read)(config, node).err().into_iter().collect::<Vec<_>>();
        if wrong.is_empty() {
            return true;
        }
        while let Some(mut w) = wrong.pop() {
            wrong.append(&mut w.more);
            report.error(w.span, w.message, w.help);
        }
    } else if options::is_zellij_only(&node.name) {
        let message = format!("the zellij option “{}” is unsupported and has no effect", node.name);
        report.warning(node.name_span.clone(), message, None);
    } else if options::REFUSED_ZELLIJ_OPTIONS.contains(&node.name.as_str()) {
        let message = format!("the zellij option “{}” is unsupported", node.name);
        report.error(node.name_span.clone(), message, Some("remove it".to_owned()));
    } else {
        let help = did_you_mean(
            &node.name,
            options::OPTION_DEFS
                .iter()
                .map(|d| d.name)
                .chain(["keybinds", "themes"]),
        );
        report.error(node.name_span.clone(), format!("unknown option “{}”", node.name), help);
    }
    false
}

/// The commented default configuration.
#[must_use]
pub const fn default_text() -> &'static str {
    include_str!("../../../assets/config.kdl")
}

/// The names of the preset keymaps.
#[must_use]
pub const fn presets() -> &'static [&'static str] {
    presets::NAMES
}

/// The keymap of a preset; `None` when there is none of this name.
#[must_use]
pub fn preset(name: &str) -> Option<Keymap> {
    presets::NAMES
        .contains(&name)
        .then(|| presets::keymap(name, CopyKeys::Vi))
}

#[cfg(test)]
mod tests;
