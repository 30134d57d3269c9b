//! Programs that a command such as `qd run` starts: they get the caller's variables, and the caller learns of a failed
//! start.
//!
//! The variables stay in memory. Only their names are part of a [`PaneSpec`], which is saved, dumped and recorded.

use std::{collections::HashMap, sync::Arc};

use qd_mux::{OnExit, PaneId, PaneSpec};
use qd_proto::{ActionReply, CallerEnvironment};

use super::{Panes, UNSAVED};
use crate::process::job::is_ambient;

/// The exit status for a program that cannot be started, as in a shell.
pub(crate) const EXIT_NOT_STARTED: u8 = 127;
pub(crate) const AGENT_VARIABLE: &str = "SSH_AUTH_SOCK";
/// The variable by which a pane's commands find their session after a rename.
pub(super) const HOLDER_VARIABLE: &str = "QD_SESSION_HOLDER";

/// Variables that describe the caller's terminal or shell, besides [`REMOVED`]. A new pane has its own.
const NOT_INHERITED: &[&str] = &[
    "_",
    "COLORTERM",
    "LC_TERMINAL",
    "LC_TERMINAL_VERSION",
    "OLDPWD",
    "PWD",
    "QD_PANE_ID",
    "QD_SESSION",
    HOLDER_VARIABLE,
    qd_pane::service::TOOL_SOCKET_VARIABLE,
    "SHLVL",
    "TERM",
    "TERMCAP",
    "TERM_PROGRAM",
    "TERM_PROGRAM_VERSION",
    "WINDOWID",
    "WT_SESSION",
];

/// Returns the value of [`HOLDER_VARIABLE`]. It repeats `QD_SESSION`, so that a user can still override that.
pub(super) fn holder_value(session: &str) -> String {
    format!("{session}:{}", std::os::unix::process::parent_id())
}

/// The difference between a caller's environment and the one that the session was started in.
pub(super) struct EnvironmentChanges {
    pub(super) set: Vec<(String, String)>,
    pub(super) unset: Vec<String>,
    /// The caller's `VISUAL` or `EDITOR`.
    pub(super) editor: Option<String>,
}

impl EnvironmentChanges {
    fn new(caller: &CallerEnvironment, own: &CallerEnvironment, session: &str) -> Self {
        // Only a caller in a pane has inherited the session's variables, so only it can have unset one. The agent of
        // another caller ends with its login, whereas the session's follows the clients.
        let is_in_pane = caller
            .get("QD_SESSION")
            .is_some_and(|name| match caller.get(HOLDER_VARIABLE) {
                Some(value) => value == holder_value(name),
                None => name == session,
            });
        let is_inherited = |name: &&String| {
            let name = name.as_str();
            !REMOVED.contains(&name) && !NOT_INHERITED.contains(&name) && (is_in_pane || name != AGENT_VARIABLE)
        };
        let changed = (caller.variables.keys().filter(is_inherited)).filter(|name| caller.get(name) != own.get(name));
        let missing = (own.variables.keys().filter(is_inherited))
            .filter(|name| is_in_pane && !caller.variables.contains_key(*name));
        let editor = ["VISUAL", "EDITOR"]
            .into_iter()
            .find_map(|name| caller.get(name).filter(|value| !value.trim().is_empty()));
        Self {
            set: Vec::from_iter(changed.filter_map(|name| Some((name.clone(), caller.get(name)?.to_owned())))),
            unset: missing.cloned().collect(),
            editor: editor.map(str::to_owned),
        }
    }
}

struct FailedStart {
    pane: PaneId,
    runs_program: bool,
    error: String,
}

/// The state of the request that is being run, and the variables of the panes that requests have opened.
#[derive(Default)]
pub(super) struct CallerState {
    /// The variables of the request that is being run.
    current: Option<Arc<EnvironmentChanges>>,
    /// The panes that this request could not open. `None` outside a request.
    failures: Option<Vec<FailedStart>>,
    /// The warnings for the caller of this request.
    notices: Vec<String>,
    /// Its working directory.
    pub(super) dir: Option<String>,
    /// Kept until a pane closes, since its program may start later or again.
    programs: HashMap<PaneId, Arc<EnvironmentChanges>>,
    /// The same for the commands of `pipe-pane`.
    pipes: HashMap<PaneId, Arc<EnvironmentChanges>>,
}

/// Returns whether a pane runs a given program, as opposed to a shell or an engine.
pub(crate) fn runs_program(spec: &PaneSpec) -> bool {
    spec.kind == PaneSpec::TERMINAL && (spec.command.is_some() || spec.args.contains_key(PaneSpec::EDIT))
}

/// Variables of an outer multiplexer or terminal that would mislead the programs inside.
pub(super) const REMOVED: &[&str] = &[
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

impl CallerState {
    /// Gives the current request's variables to a pane that it opens, and names those that a restart would lose.
    pub(super) fn assign(&mut self, id: PaneId, spec: &mut PaneSpec, config: &qd_config::Config) {
        if let Some(changes) = self.current.as_ref().filter(|_| runs_program(spec)) {
            self.programs.insert(id, Arc::clone(changes));
            let is_configured = |name, value| config.env.iter().any(|(key, own)| key == name && own == value);
            let set = changes.set.iter().filter(|(name, value)| !is_configured(name, value));
            let names = set.map(|(name, _)| name).chain(&changes.unset);
            let lost = names.filter(|name| !is_ambient(name) && !config.update_environment.contains(name));
            let lost = Vec::from_iter(lost.map(|name| format!("${name}")));
            if spec.command.is_some() && !lost.is_empty() {
                spec.args.insert(UNSAVED.to_owned(), lost.join(", "));
            }
        }
    }

    /// Adds a warning to the reply, if a request is being run.
    pub(super) fn warn(&mut self, text: String) {
        self.notices.extend(self.failures.is_some().then_some(text));
    }

    pub(super) fn for_program(&self, id: PaneId) -> Option<&EnvironmentChanges> {
        self.programs.get(&id).map(Arc::as_ref)
    }

    /// Returns the variables for a pane's pipe: the current request's if its command is new, else those that it had.
    pub(super) fn for_pipe(&mut self, id: PaneId, is_new: bool) -> Option<&EnvironmentChanges> {
        if let Some(changes) = &self.current {
            self.pipes.insert(id, Arc::clone(changes));
        } else if is_new {
            self.pipes.remove(&id);
        }
        self.pipes.get(&id).map(Arc::as_ref)
    }

    pub(super) fn forget(&mut self, id: PaneId) {
        self.programs.remove(&id);
        self.pipes.remove(&id);
    }
}

impl Panes {
    /// Makes the variables that came with a request apply to the programs that it starts.
    pub(crate) fn begin_request(&mut self, caller: Option<CallerEnvironment>, dir: Option<String>) {
        self.callers.dir = dir;
        let changes =
            caller.map(|caller| EnvironmentChanges::new(&caller, &CallerEnvironment::current(), &self.session));
        self.callers.current = changes.map(Arc::new);
        self.callers.failures = Some(Vec::new());
    }

    /// Ends a request, and fails its reply with the errors of the panes that it could not open. Returns the panes to
    /// close: the caller has the error, so they need not stay to show it.
    pub(crate) fn end_request(&mut self, reply: &mut ActionReply) -> Vec<PaneId> {
        (self.callers.current, self.callers.dir) = (None, None);
        let notices = std::mem::take(&mut self.callers.notices);
        if reply.error.is_empty() {
            reply.error = notices.join("\n");
        }
        let mut programs = Vec::new();
        for failure in self.callers.failures.take().into_iter().flatten() {
            if !reply.error.is_empty() {
                reply.error.push('\n');
            }
            if failure.runs_program {
                reply.status = EXIT_NOT_STARTED;
                reply.error.push_str(&failure.error);
                programs.push(failure.pane);
            } else {
                reply.status = reply.status.max(1);
                reply.error += &format!("pane {} did not start: {}", failure.pane.0, failure.error);
            }
        }
        programs.retain(|id| self.closes_on_exit(*id));
        programs
    }

    pub(crate) fn closes_on_exit(&self, id: PaneId) -> bool {
        self.get(id).is_some_and(|slot| slot.spec.on_exit == OnExit::Close)
    }

    /// Reports a pane that could not be opened to the current request.
    pub(crate) fn note_failed_start(&mut self, id: PaneId, spec: &PaneSpec, error: &str) {
        if let Some(failures) = &mut self.callers.failures {
            failures.push(FailedStart {
                pane: id,
                runs_program: runs_program(spec),
                error: error.to_owned(),
            });
        }
    }
}
