//! Applies the configuration to a running session: finds layouts, and reloads the file when it changes.

use std::{
    path::{Path, PathBuf},
    time::SystemTime,
};

use qd_config::{Config, LoadedConfig, PluginConfig, Severity};
use qd_mux::{Frames, LayoutSpec};
use qd_pane::Fronts;
use qd_pane::{CopyOnSelect, TerminalOptions};

use crate::{
    messages::Level,
    session::Session,
    themes::{configured_theme, theme_of},
};

/// The size limit of layouts, themes and saved views.
pub(crate) const MAX_FILE_BYTES: usize = 1 << 20;

/// The environment variable that passes the options of `qd options` to a new session, as configuration text.
pub const OPTIONS_VARIABLE: &str = "QD_OPTIONS";

/// Loads the configuration of this session: the file, and the options that it was started with.
pub(crate) fn load_config(path: &Path) -> LoadedConfig {
    let mut loaded = qd_config::load(path);
    if let Ok(text) = std::env::var(OPTIONS_VARIABLE)
        && loaded.override_options(&text).is_err()
    {
        tracing::warn!("{OPTIONS_VARIABLE} has invalid options");
    }
    loaded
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
pub fn check_layout(fronts: Fronts, name: Option<&str>, dir: &Path) -> Result<Vec<String>, String> {
    check_layout_with_config(fronts, name, dir, &qd_config::parse("", ""))
}

/// Like [`check_layout`], with the plugin aliases of a configuration.
pub fn check_layout_with_config(
    fronts: Fronts,
    name: Option<&str>,
    dir: &Path,
    loaded: &LoadedConfig,
) -> Result<Vec<String>, String> {
    find_layout(fronts, name, dir, &plugin_config(fronts, loaded, None)).map(|(_, warnings)| warnings)
}

/// Returns a configuration's plugin settings. Relative locations start at `cwd` (default: the working directory).
pub(crate) fn plugin_config(fronts: Fronts, loaded: &LoadedConfig, cwd: Option<PathBuf>) -> PluginConfig {
    let base_dir = cwd.or_else(|| std::env::current_dir().ok()).unwrap_or_default();
    let has_plugins = fronts.kind(qd_mux::PaneSpec::PLUGIN).is_some();
    PluginConfig::parse(
        &loaded.source,
        base_dir,
        if has_plugins {
            crate::plugins::is_installed
        } else {
            |_| false
        },
    )
}

pub(crate) fn stamp(path: &Path) -> Option<SystemTime> {
    std::fs::metadata(path).and_then(|m| m.modified()).ok()
}

/// Finds a layout by path, in the user's directory or among the built-in ones. Built-in layouts omit the panes of
/// engines that this build lacks.
pub(crate) fn find_layout(
    fronts: Fronts,
    name: Option<&str>,
    dir: &Path,
    plugins: &PluginConfig,
) -> Result<(LayoutSpec, Vec<String>), String> {
    let name = name.unwrap_or("default");
    let is_path = name.contains('/') || name.ends_with(".kdl");
    let paths = [name.into(), qd_os::path::expand(name), dir.join(name)]
        .into_iter()
        .filter(|_| is_path);
    for file in &paths.chain([dir.join(format!("{name}.kdl"))]).collect::<Vec<_>>() {
        let read = qd_os::blocking::check_responds(file).and_then(|()| qd_os::input::read_text(file, MAX_FILE_BYTES));
        let text = match read {
            Ok(t) => t,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => continue,
            Err(e) => return Err(format!("cannot read the layout {}: {e}", file.display())),
        };
        let mut found = parse_layout(&text, &file.to_string_lossy(), plugins)?;
        with_arrangements(&mut found, file, plugins)?;
        return Ok(found);
    }
    match qd_config::builtin_layout(name) {
        Some(text) => {
            let (mut layout, findings) = parse_layout(text, name, plugins)?;
            layout.remove_kinds(&|kind| fronts.missing_engine_error(kind).is_some());
            Ok((layout, findings))
        }
        None if name.contains('/') => Err(format!("there is no layout file {name}")),
        None => Err(format!(
            "there is no layout \u{201c}{name}\u{201d} in {} and none built in",
            dir.display()
        )),
    }
}

/// Adds the swap layouts of `NAME.swap.kdl`, as zellij does.
fn with_arrangements(
    found: &mut (LayoutSpec, Vec<String>),
    layout: &Path,
    plugins: &PluginConfig,
) -> Result<(), String> {
    let file = layout.with_extension("swap.kdl");
    let text = match qd_os::input::read_text(&file, MAX_FILE_BYTES) {
        Ok(t) => t,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(e) => return Err(format!("cannot read the layouts in {}: {e}", file.display())),
    };
    let loaded = qd_config::load_arrangements_with_plugins(&text, &file.to_string_lossy(), plugins);
    let findings = loaded.diagnostics.iter().map(|d| d.render(&text));
    let Some(more) = loaded.layout else {
        return Err(findings.collect::<Vec<_>>().join("\n"));
    };
    found.1.extend(findings);
    found.0.swap_tiled.extend(more.swap_tiled);
    found.0.swap_floating.extend(more.swap_floating);
    Ok(())
}

/// Parses a layout and returns it with its warnings.
pub(crate) fn parse_layout(
    text: &str,
    file: &str,
    plugins: &PluginConfig,
) -> Result<(LayoutSpec, Vec<String>), String> {
    let loaded = qd_config::load_layout_with_plugins(text, file, plugins);
    match loaded.layout {
        Some(l) => Ok((l, loaded.diagnostics.iter().map(|d| d.render(text)).collect())),
        None => Err(loaded
            .diagnostics
            .iter()
            .map(|d| d.render(text))
            .collect::<Vec<_>>()
            .join("\n")),
    }
}

pub(crate) fn terminal_options(config: &Config) -> TerminalOptions {
    let on = config.copy_on_select.is_on();
    TerminalOptions {
        copy_on_select: if on { CopyOnSelect::Yes } else { CopyOnSelect::No },
        copy_keys: config.copy_keys,
    }
}

impl Session {
    pub(crate) fn report_diagnostics(&mut self, loaded: &LoadedConfig) {
        let (errors, warnings): (Vec<_>, Vec<_>) =
            loaded.diagnostics.iter().partition(|d| d.severity == Severity::Error);
        self.report_warnings(
            "the configuration",
            warnings.iter().map(|d| d.render(&loaded.source)).collect(),
        );
        for error in errors {
            self.report(Level::Error, error.render(&loaded.source).trim_end());
        }
    }

    /// Shows a single warning in full. Several are kept in the message list and shown as their count.
    pub(crate) fn report_warnings(&mut self, source: &str, warnings: Vec<String>) {
        if let [only] = &warnings[..] {
            self.report(Level::Warn, only.trim_end());
        } else if !warnings.is_empty() {
            warnings
                .iter()
                .for_each(|text| self.messages.push(Level::Warn, text.trim_end()));
            self.toast(
                Level::Warn,
                &format!("{source} has {} warnings; see :messages", warnings.len()),
            );
        }
    }

    pub(crate) fn layout_dir(&self) -> PathBuf {
        layout_dir(&self.config, &self.options.layout_dir)
    }

    /// Reads the configuration's modification time on another thread, since the home directory can hang.
    pub(crate) fn start_config_check(&mut self) {
        if self.config_check.is_none() {
            let (path, known, wake) = (
                self.options.config_path.clone(),
                self.config_stamp,
                self.reactor.waker(),
            );
            let finished = move |found| {
                if found != known {
                    wake();
                }
            };
            self.config_check = qd_os::blocking::BlockingCall::start(move || stamp(&path), finished).ok();
        }
    }

    pub(crate) fn reload_if_changed(&mut self) {
        let Some(found) = self.config_check.as_ref().and_then(|call| call.try_take()) else {
            return;
        };
        self.config_check = None;
        if found != self.config_stamp {
            self.config_stamp = found;
            self.reload();
        }
    }

    /// Reloads the configuration. Invalid settings are reported and keep their defaults.
    pub(crate) fn reload(&mut self) {
        let loaded = load_config(&self.options.config_path);
        let frames = if loaded.config.pane_frames.is_on() {
            Frames::On
        } else {
            Frames::Off
        };
        self.report_diagnostics(&loaded);
        let well = !loaded.has_errors();
        self.plugin_config = plugin_config(self.factories.fronts(), &loaded, self.options.cwd.clone());
        self.config = loaded.config;
        self.keymap = loaded.keymap;
        self.configure_recorder();
        self.factories.set_log_config(&self.config.logs);
        self.hints = self.config.hints;
        self.env.set_updates(self.config.update_environment.clone());
        let light = self.clients.values().find_map(|c| c.caps.light);
        if let Some(t) = theme_of(&self.config, light, &mut self.messages) {
            self.theme = t;
        }
        for c in self.clients.values_mut() {
            c.set_theme(&self.theme);
        }
        let options = terminal_options(&self.config);
        for s in self.slots.values_mut() {
            if let Some(t) = s.pane.screen() {
                t.set_options(options);
            }
        }
        if frames != self.model.frames() {
            let effects = self.model.set_frames(frames);
            self.run_effects(effects);
        }
        if well {
            self.report(Level::Info, "the configuration was reread");
        }
        self.touch_all();
    }

    pub(crate) fn greet_first_run(&mut self) {
        let marker = self.options.state_dir.join("greeted");
        if marker.exists() || self.options.replay.is_some() || self.options.config_path.exists() {
            return;
        }
        if let Err(e) =
            qd_os::private::create_dir_all(&self.options.state_dir).and_then(|()| qd_os::private::write(&marker, ""))
        {
            tracing::warn!("cannot write {}: {e}", marker.display());
        }
        self.tour_next();
    }

    /// Sets the leader for this session, and saves it if there is no configuration file yet.
    pub(crate) fn choose_leader(&mut self, key: &str) {
        let Ok(chord) = key.parse() else { return };
        self.keymap.set_leader(Some(chord));
        self.config.leader = Some(chord);
        let path = self.options.config_path.clone();
        let line = format!("keybinds leader=\"{key}\" {{\n}}\n");
        let text = if path.exists() {
            format!(
                "{key} opens the menu in this session. To keep it: {} in {}",
                line.trim().replace('\n', " "),
                path.display()
            )
        } else {
            let made = path
                .parent()
                .map_or(Ok(()), std::fs::create_dir_all)
                .and_then(|()| std::fs::write(&path, line));
            self.config_stamp = stamp(&path);
            match made {
                Ok(()) => format!("{key} opens the menu, written to {}", path.display()),
                Err(e) => format!(
                    "{key} opens the menu in this session; cannot write {}: {e}",
                    path.display()
                ),
            }
        };
        self.report(Level::Info, &text);
        self.touch_all();
    }

    pub(crate) fn set_theme(&mut self, name: &str) -> Result<(), String> {
        self.theme = configured_theme(&self.config, name)?;
        for c in self.clients.values_mut() {
            c.set_theme(&self.theme);
        }
        self.touch_all();
        Ok(())
    }
}
