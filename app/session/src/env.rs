//! The environment of the session's programs. Per-connection variables (`SSH_AUTH_SOCK`, `DISPLAY`, …) are refreshed
//! from each client that attaches. The SSH agent is reached through [`crate::agent`].

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use qd_config::Config;
use qd_mux::{PaneId, PaneSpec};
use qd_terminal::{ScrollbackLimits, SpawnSpec};
use qd_tty::Size;

use crate::{
    agent::{AGENT_VARIABLE, AgentLink},
    caller::CallerState,
    session::{Options, Session},
};

/// Variables of an outer multiplexer or terminal that would mislead the programs inside.
pub(crate) const REMOVED: &[&str] = &[
    crate::settings::OPTIONS_VARIABLE,
    "TMUX",
    "TMUX_PANE",
    "STY",
    "ZELLIJ",
    "ZELLIJ_SESSION_NAME",
    "ZELLIJ_PANE_ID",
    "COLUMNS",
    "LINES",
    "VTE_VERSION",
    "KITTY_WINDOW_ID",
    "WEZTERM_PANE",
    "ALACRITTY_WINDOW_ID",
    "TERM_SESSION_ID",
    "ITERM_SESSION_ID",
    "KONSOLE_VERSION",
];

#[derive(Debug)]
pub(crate) struct SessionEnv {
    vars: BTreeMap<String, Option<String>>,
    pub(crate) agent: AgentLink,
    pub(crate) callers: CallerState,
    session: String,
    updates: Vec<String>,
}

impl SessionEnv {
    pub(crate) fn new(options: &Options, config: &Config) -> Self {
        Self {
            vars: BTreeMap::new(),
            agent: AgentLink::new(options),
            callers: CallerState::default(),
            session: options.name.clone(),
            updates: config.update_environment.clone(),
        }
    }

    /// Returns the value of `QD_SESSION` in panes.
    pub(crate) fn session_name(&self) -> &str {
        &self.session
    }

    pub(crate) fn set_updates(&mut self, names: Vec<String>) {
        self.updates = names;
    }

    /// Returns the variables that came from clients. `None` means unset.
    pub(crate) fn client_vars(&self) -> Vec<(String, Option<String>)> {
        let link = self
            .agent
            .path
            .iter()
            .map(|path| (AGENT_VARIABLE.to_owned(), Some(path.to_string_lossy().into_owned())));
        self.vars.clone().into_iter().chain(link).collect()
    }

    /// Whether programs of the session have a variable.
    pub(crate) fn has(&self, name: &str) -> bool {
        match self.vars.get(name) {
            Some(v) => v.is_some(),
            None => std::env::var_os(name).is_some(),
        }
    }

    /// Restores the previous server's client variables.
    pub(crate) fn restore(&mut self, vars: Vec<(String, Option<String>)>) {
        self.vars.extend(vars);
        self.agent.path = self.vars.remove(AGENT_VARIABLE).flatten().map(PathBuf::from);
    }

    /// Refreshes the configured variables from a client's.
    pub(crate) fn update(&mut self, vars: &[(String, Option<String>)]) {
        for (k, v) in vars {
            if k != AGENT_VARIABLE && self.updates.contains(k) {
                self.vars.insert(k.clone(), v.clone());
            }
        }
    }
}

/// The settings of engine panes that name files to read when the pane opens, one on each line.
pub(crate) const INPUT_SETTINGS: &[&str] = &[
    "ca",
    "cert",
    "config",
    "drive",
    "initrd",
    "kernel",
    "key",
    "password-file",
    "snapshot",
];

/// Returns whether a pane's setting holds paths.
pub(crate) fn is_path_setting(name: &str) -> bool {
    name.starts_with("path")
        || [PaneSpec::EDIT, "api-sock", "data", "file", "state"].contains(&name)
        || INPUT_SETTINGS.contains(&name)
}

/// Expands `~` and variables in a path, unless a file has this very name.
fn expand(path: &str) -> String {
    if !path.contains(['~', '$']) || Path::new(path).is_absolute() && Path::new(path).exists() {
        return path.to_owned();
    }
    qd_os::path::expand_with(path, |name| std::env::var(name).ok())
}

/// Returns `spec` with its paths expanded, and its directory resolved against the session's.
pub(crate) fn with_expanded_paths(session: &Session, spec: &PaneSpec) -> PaneSpec {
    let mut spec = spec.clone();
    let default = session
        .config
        .default_cwd
        .as_ref()
        .filter(|_| spec.kind == PaneSpec::TERMINAL);
    let base = session.options.cwd.clone();
    let cwd = match spec.cwd.as_ref().or(default) {
        Some(cwd) => Some(base.unwrap_or_default().join(expand(cwd))),
        None => base,
    };
    spec.cwd = cwd.and_then(|cwd| cwd.into_os_string().into_string().ok());
    if let Some(program) = spec.command.as_mut().and_then(|command| command.first_mut()) {
        *program = expand(program);
    }
    for (name, value) in &mut spec.args {
        // A plugin's settings are its own, whatever their names.
        if is_path_setting(name) && spec.kind != PaneSpec::PLUGIN {
            *value = value.split('\n').map(expand).collect::<Vec<_>>().join("\n");
        }
    }
    spec
}

/// Returns the first shell that exists: the configured one, `$SHELL` or `/bin/sh`.
pub(crate) fn shell_of(config: &Config) -> String {
    let env = std::env::var("SHELL").ok();
    let there = |s: &String| !s.is_empty() && (!s.starts_with('/') || Path::new(s).exists());
    config
        .shell
        .as_deref()
        .map(expand)
        .filter(there)
        .or(env.filter(there))
        .unwrap_or_else(|| "/bin/sh".to_owned())
}

/// Returns the command and environment of a terminal pane.
pub(crate) fn spawn_spec(session: &Session, id: PaneId, spec: &PaneSpec, size: Size) -> SpawnSpec {
    let config = &session.config;
    let spec = with_expanded_paths(session, spec);
    let caller = session.env.callers.for_program(id);
    let edited = spec.args.get(PaneSpec::EDIT).map(|file| {
        let line = spec.args.get(PaneSpec::LINE).and_then(|l| l.parse().ok());
        match caller.and_then(|caller| caller.editor.as_deref()) {
            Some(editor) => qd_kit::editor_command(editor, file, line.unwrap_or(1), 1),
            None => qd_pane::editor_at(file, line.unwrap_or(1), 1),
        }
    });
    let command = spec.command.clone().or(edited);
    let mut command = command.unwrap_or_else(|| vec![shell_of(config)]);
    // portable-pty would search PATH for a relative path such as `venv/bin/pytest`.
    let is_searched = |program: &str| !["/", "./", "../"].iter().any(|start| program.starts_with(start));
    if let Some(path) = command
        .first_mut()
        .filter(|word| word.contains('/') && is_searched(word))
    {
        path.insert_str(0, "./");
    }
    let mut env: Vec<(String, String)> = config.env.iter().map(|(k, v)| (k.clone(), v.clone())).collect();
    let mut env_remove: Vec<String> = REMOVED.iter().map(|s| (*s).to_owned()).collect();
    for (k, v) in session.env.client_vars() {
        match v {
            Some(v) => env.push((k, v)),
            None => env_remove.push(k),
        }
    }
    if let Some(caller) = caller {
        env.extend_from_slice(&caller.set);
        env_remove.extend_from_slice(&caller.unset);
    }
    env.push(("QD_SESSION".to_owned(), session.env.session.clone()));
    env.push(("QD_PANE_ID".to_owned(), id.0.to_string()));
    SpawnSpec {
        command,
        cwd: spec.cwd.map(PathBuf::from).or_else(|| session.options.cwd.clone()),
        env,
        env_remove,
        size,
        scrollback: ScrollbackLimits {
            lines: config.scrollback_lines,
            bytes: config.scrollback_bytes,
        },
    }
}
