//! The session's name, options and configuration, which is reloaded when its file changes.

mod layouts;
mod options;
mod paths;
mod storage;
mod themes;

use std::{
    io,
    path::{Path, PathBuf},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use qd_config::{Config, Hints, LoadedConfig, PluginConfig, Severity, Toggle};
use qd_core::Wake;
use qd_mux::{Frames, Keymap, LayoutSource, Mode, Model, PaneOp, PaneSpec};
use qd_os::blocking::BlockingCall;
use qd_pane::{CopyOnSelect, Fronts, TerminalOptions};
use qd_sockets::SocketDir;
use qd_ui::Theme;

use self::storage::StorageNames;
use crate::{
    chrome::{Chrome, Level},
    error::Result,
    files,
    replay::Replay,
    temporary::{self, TemporarySession},
};
use layouts::{FoundLayout, find_layout, parse_layout, plugin_config};
pub(crate) use layouts::{MAX_FILE_BYTES, is_installed};
pub use layouts::{check_layout, layout_dir};
pub use options::{Options, RestorePolicy, TestPanes, Welcome};
pub(crate) use paths::{INPUT_SETTINGS, expand_spec, is_path_setting};
pub use themes::{configured_theme, theme_dir};

/// The environment variable that passes the options of `qd options` to a new session, as configuration text.
pub const OPTIONS_VARIABLE: &str = "QD_OPTIONS";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A configuration file's contents, and its modification time before they were read.
type ConfigFile = (io::Result<Vec<u8>>, Option<SystemTime>);

/// Fails only if the file's system does not respond.
fn read_config(path: &Path) -> io::Result<ConfigFile> {
    files::with_path(path, |path| {
        let modified = stamp(path);
        Ok((qd_config::read(path), modified))
    })
}

/// Parses the configuration of this session: the file, and the options that it was started with.
fn parse_config(bytes: io::Result<Vec<u8>>, path: &Path, chrome: &mut Chrome) -> LoadedConfig {
    let is_absent = |error: &io::Error| matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory);
    let is_unreadable = bytes.as_ref().is_err_and(|error| !is_absent(error));
    let mut loaded = qd_config::parse_read(bytes, path);
    if is_unreadable {
        // The file may turn the recorder off, name secrets to redact, or keep more than the default limits do.
        loaded.config.recorder = Toggle::Off;
        chrome.log(Level::Warn, "nothing is recorded until the configuration can be read");
    }
    if let Ok(text) = std::env::var(OPTIONS_VARIABLE)
        && loaded.override_options(&text).is_err()
    {
        tracing::warn!("{OPTIONS_VARIABLE} has invalid options");
    }
    loaded
}

fn stamp(path: &Path) -> Option<SystemTime> {
    std::fs::metadata(path).and_then(|m| m.modified()).ok()
}

fn report_diagnostics(loaded: &LoadedConfig, chrome: &mut Chrome) {
    let (errors, warnings): (Vec<_>, Vec<_>) = loaded.diagnostics.iter().partition(|d| d.severity == Severity::Error);
    let warnings = warnings.iter().map(|d| d.render(&loaded.source));
    chrome.report_warnings("the configuration", warnings.collect());
    for error in errors {
        chrome.report(Level::Error, error.render(&loaded.source).trim_end());
    }
}

/// Returns the configured theme, or its light or dark variant if the terminal reported its background.
fn theme_of(config: &Config, light: Option<bool>, chrome: &mut Chrome) -> Option<Theme> {
    let name = match light {
        Some(true) => config.theme_light.as_ref(),
        Some(false) => config.theme_dark.as_ref(),
        None => None,
    };
    let theme = configured_theme(config, name.unwrap_or(&config.theme));
    let theme = theme.inspect_err(|text| chrome.log(Level::Error, text));
    theme.ok().or_else(|| Theme::builtin("ansi16"))
}

pub(crate) struct Settings {
    storage_name: String,
    options: Options,
    temporary: Option<TemporarySession>,
    fronts: Fronts,
    /// When the session was created, and when this server started.
    created: SystemTime,
    started: Instant,
    config: Config,
    keymap: Keymap,
    theme: Theme,
    hints: Hints,
    plugins: PluginConfig,
    /// The modification time of the configuration file, its unfinished check, and the time of the next one.
    stamp: Option<SystemTime>,
    check: Option<BlockingCall<Option<SystemTime>>>,
    next_check: Instant,
    /// Whether the last attempt to read that file timed out, so that it is reloaded when it responds.
    is_unread: bool,
    /// Whether a layout has turned `session_serialization` off, which lasts as long as the session.
    is_saving_forbidden: bool,
}

impl Settings {
    /// Loads the configuration and reports its problems. Returns `None` if not even a built-in theme can be read.
    pub(crate) fn load(fronts: Fronts, options: Options, chrome: &mut Chrome) -> Option<Self> {
        let file = read_config(&options.config_path);
        let is_unread = file.is_err();
        let (bytes, stamp) = file.unwrap_or_else(|error| (Err(error), None));
        let (loaded, now) = (parse_config(bytes, &options.config_path, chrome), Instant::now());
        let theme = theme_of(&loaded.config, None, chrome)?;
        report_diagnostics(&loaded, chrome);
        Some(Self {
            fronts,
            storage_name: StorageNames::new(&options.state_dir).claim(&options.name),
            created: SystemTime::now(),
            started: now,
            theme,
            hints: loaded.config.hints,
            plugins: plugin_config(fronts, &loaded, options.cwd.clone()),
            config: loaded.config,
            keymap: loaded.keymap,
            stamp,
            is_unread,
            is_saving_forbidden: false,
            temporary: None,
            check: None,
            next_check: now,
            options,
        })
    }

    /// Reloads the configuration. Invalid settings are reported and keep their defaults. Returns whether all were valid.
    /// If the file does not respond, the current configuration stays active.
    pub(crate) fn reload(&mut self, chrome: &mut Chrome) -> bool {
        let path = &self.options.config_path;
        let file = read_config(path);
        self.is_unread = file.is_err();
        let loaded = match file {
            Ok((bytes, _)) => parse_config(bytes, path, chrome),
            Err(error) => {
                chrome.report(Level::Error, format!("cannot read {}: {error}", path.display()));
                return false;
            }
        };
        report_diagnostics(&loaded, chrome);
        let is_valid = !loaded.has_errors();
        self.plugins = plugin_config(self.fronts, &loaded, self.options.cwd.clone());
        (self.hints, self.config, self.keymap) = (loaded.config.hints, loaded.config, loaded.keymap);
        if let Some(kind) = &self.temporary {
            temporary::restrict(&mut self.config, kind);
        }
        is_valid
    }

    pub(crate) fn set_temporary(&mut self, kind: TemporarySession) {
        temporary::restrict(&mut self.config, &kind);
        self.temporary = Some(kind);
    }

    pub(crate) fn is_temporary(&self) -> bool {
        self.temporary.is_some()
    }

    /// Returns the view that this session shows as a tool.
    pub(crate) fn tool(&self) -> Option<&PaneSpec> {
        match self.temporary.as_ref()? {
            TemporarySession::Tool { spec, .. } => Some(&**spec),
            TemporarySession::GuidedConsole(_) => None,
        }
    }

    pub(crate) fn is_guided(&self) -> bool {
        matches!(self.temporary, Some(TemporarySession::GuidedConsole(_)))
    }

    /// Returns the entries that the command of a temporary console has added to the palette.
    pub(crate) fn palette_entries(&self) -> &[temporary::PaletteEntry] {
        match &self.temporary {
            Some(TemporarySession::GuidedConsole(entries)) => entries,
            _ => &[],
        }
    }

    /// Returns the state directory for what a user saves on purpose, which must outlive a tool.
    pub(crate) fn user_state_dir(&self) -> PathBuf {
        match self.tool() {
            Some(_) => qd_config::Paths::resolve(&|name| std::env::var(name).ok()).state_dir,
            None => self.options.state_dir.clone(),
        }
    }

    /// Reads the configuration's modification time on another thread, since the home directory can hang.
    pub(crate) fn start_check(&mut self, now: Instant, waker: impl FnOnce() -> Wake) {
        if now < self.next_check {
            return;
        }
        self.next_check = now + CHECK_INTERVAL;
        if self.check.is_none() {
            let (path, known, wake) = (self.options.config_path.clone(), self.stamp, waker());
            let is_unread = self.is_unread;
            let finished = move |found| {
                if found != known || is_unread {
                    wake();
                }
            };
            self.check = BlockingCall::start(move || stamp(&path), finished).ok();
        }
    }

    /// Returns whether the file is yet to be read, so that it must be checked even while no client is attached.
    pub(crate) fn is_unread(&self) -> bool {
        self.is_unread
    }

    /// Returns whether a check has finished and found the file changed, or readable at last.
    pub(crate) fn take_change(&mut self) -> bool {
        let Some(found) = self.check.as_ref().and_then(BlockingCall::try_take) else {
            return false;
        };
        self.check = None;
        std::mem::replace(&mut self.stamp, found) != found
            || self.is_unread && read_config(&self.options.config_path).is_ok()
    }

    pub(crate) fn options(&self) -> &Options {
        &self.options
    }

    pub(crate) fn fronts(&self) -> Fronts {
        self.fronts
    }

    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    /// Returns whether the session is saved to disk.
    pub(crate) fn is_saved(&self) -> bool {
        self.config.serialize.is_on() && !self.is_saving_forbidden
    }

    pub(crate) fn is_saving_forbidden(&self) -> bool {
        self.is_saving_forbidden
    }

    pub(crate) fn forbid_saving(&mut self) {
        self.is_saving_forbidden = true;
    }

    pub(crate) fn keymap(&self) -> &Keymap {
        &self.keymap
    }

    pub(crate) fn plugins(&self) -> &PluginConfig {
        &self.plugins
    }

    pub(crate) fn name(&self) -> &str {
        &self.options.name
    }

    /// Returns the name for files that stay in place when the session is renamed ([`storage`]).
    pub(crate) fn storage_name(&self) -> &str {
        &self.storage_name
    }

    pub(crate) fn engine_dir(&self) -> PathBuf {
        self.options.state_dir.join("engines").join(&self.storage_name)
    }

    /// Takes the name that a previous server gave the session.
    pub(crate) fn adopt_name(&mut self, name: &str) {
        match StorageNames::new(&self.options.state_dir).find(name) {
            Ok(Some(storage)) => (self.options.name, self.storage_name) = (name.to_owned(), storage),
            Ok(None) => self.rename(name),
            Err(_) => name.clone_into(&mut self.options.name),
        }
    }

    pub(crate) fn rename(&mut self, name: &str) {
        StorageNames::new(&self.options.state_dir).rename(self.name(), name, &self.storage_name);
        name.clone_into(&mut self.options.name);
    }

    pub(crate) fn replay(&self) -> Option<&Replay> {
        self.options.replay.as_ref()
    }

    pub(crate) fn is_replay(&self) -> bool {
        self.options.replay.is_some()
    }

    pub(crate) fn is_welcome(&self) -> bool {
        self.options.welcome == Welcome::Yes
    }

    pub(crate) fn sockets(&self) -> &SocketDir {
        &self.options.sockets
    }

    /// Sets the directory of the sockets, which may have moved when it was created again.
    pub(crate) fn set_sockets(&mut self, dir: SocketDir) {
        self.options.sockets = dir;
    }

    /// Returns the session's creation time, since the Unix epoch.
    pub(crate) fn created(&self) -> Duration {
        self.created.duration_since(UNIX_EPOCH).unwrap_or_default()
    }

    pub(crate) fn set_created(&mut self, unix_seconds: u64) {
        self.created = UNIX_EPOCH + Duration::from_secs(unix_seconds);
    }

    pub(crate) fn age(&self) -> Duration {
        self.created.elapsed().unwrap_or_default()
    }

    pub(crate) fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    pub(crate) fn frames(&self) -> Frames {
        if self.config.pane_frames.is_on() {
            Frames::On
        } else {
            Frames::Off
        }
    }

    /// Returns the mode that a client starts in.
    pub(crate) fn initial_mode(&self, model: &Model) -> Mode {
        match self.config.default_mode {
            Mode::Lock => Mode::Lock,
            _ => model.base_mode(),
        }
    }

    pub(crate) fn terminal_options(&self) -> TerminalOptions {
        let on = self.config.copy_on_select.is_on();
        TerminalOptions {
            copy_on_select: if on { CopyOnSelect::Yes } else { CopyOnSelect::No },
            copy_keys: self.config.copy_keys,
        }
    }

    pub(crate) fn layout_dir(&self) -> PathBuf {
        layout_dir(&self.config, &self.options.layout_dir)
    }

    pub(crate) fn layout(&self, source: &LayoutSource) -> Result<FoundLayout> {
        let name = match source {
            LayoutSource::Usual => self.options.layout.as_deref().or(self.config.default_layout.as_deref()),
            LayoutSource::Named(name) => Some(name.as_str()),
            LayoutSource::Text(text) => return parse_layout(text, "layout", &self.plugins),
        };
        find_layout(self.fronts, name, &self.layout_dir(), &self.plugins)
    }

    pub(crate) fn hints(&self) -> Hints {
        self.hints
    }

    pub(crate) fn cycle_hints(&mut self) {
        self.hints = match self.hints {
            Hints::Full => Hints::Short,
            Hints::Short => Hints::Off,
            Hints::Off => Hints::Full,
        };
    }

    pub(crate) fn theme(&self) -> &Theme {
        &self.theme
    }

    pub(crate) fn theme_names(&self) -> Vec<String> {
        themes::theme_names(&self.config)
    }

    /// Switches to the configured theme for a light or dark terminal.
    pub(crate) fn adapt_theme(&mut self, light: Option<bool>, chrome: &mut Chrome) {
        if let Some(theme) = theme_of(&self.config, light, chrome) {
            self.theme = theme;
        }
    }

    /// Switches to a theme. The configuration keeps its own until [`Settings::keep_theme`].
    pub(crate) fn preview_theme(&mut self, name: &str) -> Result<()> {
        self.theme = configured_theme(&self.config, name)?;
        Ok(())
    }

    pub(crate) fn keep_theme(&mut self, name: String) {
        self.config.theme = name;
    }

    /// Returns the name of the theme that `set-dark-theme`, `set-light-theme` or `toggle-theme` switches to.
    pub(crate) fn theme_variant(&self, op: PaneOp) -> Result<String> {
        let is_light = self.config.theme_light.as_ref() == Some(&self.config.theme);
        let (name, option) = if op == PaneOp::SetDarkTheme || op == PaneOp::ToggleTheme && is_light {
            (&self.config.theme_dark, "theme_dark")
        } else {
            (&self.config.theme_light, "theme_light")
        };
        Ok(name
            .clone()
            .ok_or_else(|| format!("{option} is not set in the configuration"))?)
    }

    /// Returns whether the user has never run a session, and records that they now have.
    pub(crate) fn take_first_run(&self) -> bool {
        let has_config = self.stamp.is_some() || self.is_unread;
        if has_config || self.options.replay.is_some() {
            return false;
        }
        let dir = self.options.state_dir.clone();
        let is_first = files::with_path(dir.join("greeted"), move |marker| {
            if marker.exists() {
                return Ok(false);
            }
            if let Err(e) = qd_os::private::create_dir_all(dir).and_then(|()| qd_os::private::write(marker, "")) {
                tracing::warn!("cannot write {}: {e}", marker.display());
            }
            Ok(true)
        });
        is_first.unwrap_or(false)
    }

    /// Sets the leader for this session, and saves it if there is no configuration file yet.
    pub(crate) fn choose_leader(&mut self, key: &str, chrome: &mut Chrome) {
        let Ok(chord) = key.parse() else { return };
        self.keymap.set_leader(Some(chord));
        self.config.leader = Some(chord);
        let path = self.options.config_path.clone();
        let line = format!("keybinds leader=\"{key}\" {{\n}}\n");
        let file = path.display();
        let contents = line.clone();
        let created = files::with_path(&path, move |path| {
            if path.exists() {
                return Ok(None);
            }
            path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
            std::fs::write(path, contents).map(|()| Some(stamp(path)))
        });
        let text = match created {
            Ok(None) => {
                let line = line.trim().replace('\n', " ");
                format!("{key} opens the menu in this session. To keep it: {line} in {file}")
            }
            Ok(Some(modified)) => {
                self.stamp = modified;
                format!("{key} opens the menu, written to {file}")
            }
            Err(e) => format!("{key} opens the menu in this session; cannot write {file}: {e}"),
        };
        chrome.report(Level::Info, text);
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Returns the settings of a session named `test` that keeps everything in `dir`.
    pub(crate) fn settings(dir: &Path, config: &str) -> Settings {
        std::fs::write(dir.join("config.kdl"), config).unwrap();
        let options = Options {
            name: "test".to_owned(),
            sockets: SocketDir::open(&dir.join("run")).unwrap(),
            config_path: dir.join("config.kdl"),
            state_dir: dir.join("state"),
            layout_dir: dir.join("layouts"),
            layout: None,
            cwd: Some(dir.to_owned()),
            detached: None,
            test_panes: TestPanes::Hidden,
            revive: RestorePolicy::Lost,
            welcome: Welcome::No,
            replay: None,
        };
        Settings::load(Fronts::default(), options, &mut Chrome::new()).unwrap()
    }

    #[test]
    fn an_invalid_setting_is_reported_and_the_others_are_reloaded() {
        let dir = tempfile::tempdir().unwrap();
        let (mut settings, mut chrome) = (settings(dir.path(), ""), Chrome::new());
        assert_eq!(settings.frames(), Frames::On);
        std::fs::write(dir.path().join("config.kdl"), "pane_frames #false\nframe_rate \"fast\"").unwrap();
        assert!(!settings.reload(&mut chrome));
        assert_eq!((settings.frames(), chrome.messages().unseen_errors()), (Frames::Off, 1));
    }

    #[test]
    fn toggling_alternates_between_the_theme_variants() {
        let dir = tempfile::tempdir().unwrap();
        let mut settings = settings(dir.path(), "theme_light \"ansi16\"");
        let light = settings.theme_variant(PaneOp::ToggleTheme).unwrap();
        assert_eq!(light, "ansi16");
        settings.keep_theme(light);
        let error = settings.theme_variant(PaneOp::ToggleTheme).unwrap_err();
        assert_eq!(error.to_string(), "theme_dark is not set in the configuration");
    }
}
