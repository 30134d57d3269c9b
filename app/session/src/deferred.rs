//! Panes that open later: lazy ones when they are first shown or addressed, and others when a hung mount responds.
//! A lazy pane with `choose` first shows a user a choice. Scripts never see that: they get the pane as configured.

use std::{
    os::unix::fs::FileTypeExt,
    path::{Path, PathBuf},
    sync::mpsc,
};

use qd_core::inlet::InletKind;
use qd_mux::{Action, Invocation, Model, PaneId, PaneSpec, PaneState, TabId, Target};
use qd_os::blocking::{BlockingCall, await_file_system, remote_mount};
use qd_pane::{
    PaneKind,
    choice::{CHOOSE, SAMPLE},
};
use qd_tty::{Key, KeyEvent, KeyKind};

use crate::{
    builtin::{ChoicePane, IdlePane},
    client::Client,
    env,
    session::Session,
};

/// The option of an engine pane that makes it lazy.
pub(crate) const LAZY: &str = "lazy";

/// Returns whether a pane's boolean option is true.
pub(crate) fn is_set(spec: &PaneSpec, option: &str) -> bool {
    spec.args.get(option).is_some_and(|value| value == "true")
}

/// The reason why a pane has not been opened yet.
pub(crate) enum Deferred {
    /// It has not been shown or addressed.
    Lazy,
    /// It shows a choice, which sends the spec to open.
    Choosing(mpsc::Receiver<PaneSpec>),
    /// The file system of one of its paths does not respond.
    Blocked(BlockingCall<Result<(), String>>),
}

/// The state before a script's action, to tell afterwards whether it went to a tab.
pub(crate) struct ScriptStart {
    tab: Option<TabId>,
    lazy: Vec<PaneId>,
}

/// The reason why a pane's paths cannot be used now.
pub(crate) enum PathProblem {
    /// Opening one would always block.
    Invalid(String),
    /// One is on a hung mount. The call returns when that responds.
    Blocked(String, BlockingCall<Result<(), String>>),
}

impl PathProblem {
    pub(crate) fn into_message(self) -> String {
        match self {
            Self::Invalid(message) | Self::Blocked(message, _) => message,
        }
    }
}

/// Returns the paths that opening a pane touches, and those of them that it reads to the end.
fn paths(spec: &PaneSpec, kind: Option<&PaneKind>) -> (Vec<PathBuf>, Vec<PathBuf>) {
    let base = Path::new(spec.cwd.as_deref().unwrap_or_default());
    let settings = |is_wanted: fn(&str) -> bool| {
        let values = spec
            .args
            .iter()
            .filter(|(name, _)| is_wanted(name) && spec.kind != PaneSpec::PLUGIN);
        let values = values.flat_map(|(_, value)| value.split(['\n', ',']));
        Vec::from_iter(
            values
                .filter(|value| !value.contains("://"))
                .map(|value| base.join(value.trim())),
        )
    };
    let mut touched = settings(env::is_path_setting);
    // Other panes must open even from a shell whose directory hangs.
    if spec.kind == PaneSpec::TERMINAL || kind.is_some_and(|kind| kind.reads_working_dir) && touched.is_empty() {
        touched.push(base.to_owned());
    }
    let program = spec.command.iter().flatten().take(1).map(PathBuf::from);
    touched.extend(program.filter(|path| path.is_absolute()));
    (touched, settings(|name| env::INPUT_SETTINGS.contains(&name)))
}

impl Session {
    /// Checks on another thread that opening a pane will not block the session.
    pub(crate) fn check_paths(&self, spec: &PaneSpec) -> Result<(), PathProblem> {
        let (touched, read) = paths(&env::with_expanded_paths(self, spec), self.factories.kind(&spec.kind));
        if touched.is_empty() {
            return Ok(());
        }
        let names = Vec::from_iter(touched.iter().map(|path| path.display().to_string())).join(", ");
        let message = format!("cannot open {names}: timed out: the file system does not respond");
        let checked = touched.clone();
        let check = move || {
            checked.iter().for_each(|path| await_file_system(path));
            let is_pipe = |path: &&PathBuf| path.metadata().is_ok_and(|file| file.file_type().is_fifo());
            let pipe = read.iter().find(is_pipe);
            pipe.map_or(Ok(()), |pipe| {
                Err(format!("cannot use {}: it is a named pipe", pipe.display()))
            })
        };
        let wake = self.reactor.waker();
        let call = match BlockingCall::start(check, move |_| wake()) {
            Ok(call) => call,
            // A lack of threads must not prevent a shell.
            Err(_) if touched.iter().all(|path| remote_mount(path).is_none()) => return Ok(()),
            Err(error) => return Err(PathProblem::Invalid(format!("cannot open {names}: {error}"))),
        };
        match call.wait(&touched) {
            Some(result) => result.map_err(PathProblem::Invalid),
            None => Err(PathProblem::Blocked(message, call)),
        }
    }

    /// Gives a pane a slot that shows `text` until it is opened.
    pub(crate) fn defer(&mut self, id: PaneId, spec: PaneSpec, text: &str, reason: Deferred) {
        self.connect(id, &spec);
        if let Some(name) = self.ops.names.get(&id.0) {
            self.factories.bus().suspend_inlet(name);
        }
        let placeholder = IdlePane::deferred(&spec.kind, text);
        self.install(id, spec, Box::new(placeholder), PaneState::Running);
        if let Some(slot) = self.slots.get_mut(&id) {
            slot.deferred = Some(reason);
        }
    }

    /// Lets pipes deliver to a pane that was deferred, or fail if it is gone.
    pub(crate) fn resume_pipes(&self, id: PaneId) {
        if let Some(name) = self.ops.names.get(&id.0) {
            self.factories.bus().resume_inlet(name);
        }
    }

    /// Opens a pane as configured if it is lazy and has not been opened yet.
    pub(crate) fn start_if_lazy(&mut self, id: PaneId) {
        if self.slots.get(&id).is_some_and(|slot| slot.is_lazy()) {
            self.respawn(id);
        }
    }

    /// Opens a lazy pane for a user, or else its choice.
    pub(crate) fn show_if_lazy(&mut self, id: PaneId) {
        let Some(slot) = self
            .slots
            .get(&id)
            .filter(|slot| matches!(slot.deferred, Some(Deferred::Lazy)))
        else {
            return;
        };
        let Some(kind) = self
            .factories
            .kind(&slot.spec.kind)
            .filter(|_| is_set(&slot.spec, CHOOSE))
        else {
            return self.respawn(id);
        };
        let cwd = env::with_expanded_paths(self, &slot.spec).cwd.map(PathBuf::from);
        let cwd = cwd
            .or_else(|| std::env::current_dir().ok())
            .unwrap_or_else(|| "/".into());
        let shell = self.last_shell.and_then(|shell| self.slots.get(&shell)?.pane.pid());
        let (time, wake) = (self.factories.time().clone(), self.reactor.waker());
        let choice = ChoicePane::new(
            self.factories.fronts(),
            kind,
            slot.spec.clone(),
            cwd,
            shell.and_then(qd_pane::process_cwd),
            time,
            wake,
        );
        if let Some(slot) = self.slots.get_mut(&id) {
            (slot.pane, slot.deferred) = (choice.pane, Some(Deferred::Choosing(choice.chosen)));
        }
        self.touch(id);
        self.after_pane(id);
    }

    /// Opens what the user has chosen in a pane, if anything. If that fails, the choice returns.
    pub(crate) fn start_if_chosen(&mut self, id: PaneId) {
        let Some(slot) = self.slots.get_mut(&id) else { return };
        let Some(Deferred::Choosing(choice)) = &slot.deferred else {
            return;
        };
        let Ok(chosen) = choice.try_recv() else { return };
        if chosen == slot.spec {
            return self.respawn(id);
        }
        let mut args = chosen.args.clone();
        let original = std::mem::replace(&mut slot.spec, chosen);
        self.respawn(id);
        if self.slots.get(&id).is_some_and(|slot| slot.pane.is_dead()) {
            self.spawn(id, original);
            self.show_if_lazy(id);
        } else if let Some(spec) = self.model.pane(id).map(|info| info.spec.clone()) {
            // A dump or a saved session keeps the choice, but connects only when the pane is shown.
            args.insert(LAZY.to_owned(), "true".to_owned());
            self.model.describe(id, PaneSpec { args, ..spec });
        }
    }

    /// Closes the view of an external store on Esc, if it was opened over a choice. Returns whether it was.
    pub(crate) fn return_to_choice(&mut self, client: u32, id: PaneId, key: &KeyEvent) -> bool {
        let covered = self.model.pane(id).and_then(|info| self.slots.get(&info.covers?));
        let is_return = key.key == Key::Esc
            && self
                .slots
                .get(&id)
                .is_some_and(|slot| self.attached_store(&slot.spec).is_some())
            && key.kind == KeyKind::Press
            && covered.is_some_and(|slot| matches!(slot.deferred, Some(Deferred::Choosing(_))));
        if is_return {
            let (action, target) = (
                Action::ClosePane,
                Target {
                    pane: Some(id),
                    tab: None,
                },
            );
            self.run_invocation(client, &Invocation { action, target });
        }
        is_return
    }

    /// Removes the choice from the panes of `model` that have been opened, so that a restored session skips it.
    pub(crate) fn skip_finished_choices(&self, model: &mut Model) {
        for (id, _) in self.slots.iter().filter(|(_, slot)| !slot.is_lazy()) {
            if let Some(mut spec) = model.pane(*id).map(|info| info.spec.clone())
                && spec.args.remove(CHOOSE).is_some()
            {
                model.describe(*id, spec);
            }
        }
    }

    /// Appends the label of a running sample to its title.
    pub(crate) fn label_sample(&self, id: PaneId, title: String) -> String {
        match self.slots.get(&id) {
            Some(slot) if slot.deferred.is_none() && is_set(&slot.spec, SAMPLE) => format!("{title} (sample)"),
            _ => title,
        }
    }

    /// Opens the focused pane if a script's action needs its engine.
    pub(crate) fn before_script(&mut self, invocation: &Invocation) -> ScriptStart {
        let needs_engine = match invocation.action.name() {
            "write" | "write-chars" | "send-keys" | "paste" | "filter" => true,
            // Reading the screen must not take the choice away from a user.
            "dump-screen" => !self.clients.values().any(Client::is_interactive),
            _ => false,
        };
        if let Some(id) = self
            .model
            .focused()
            .filter(|_| needs_engine && invocation.target == Target::default())
        {
            self.start_if_lazy(id);
        }
        let lazy = self.slots.iter().filter(|(_, slot)| slot.is_lazy());
        ScriptStart {
            tab: self.model.active_tab().map(|tab| tab.id),
            lazy: lazy.map(|(id, _)| *id).collect(),
        }
    }

    /// Opens the lazy panes of the tab that a script's action went to.
    pub(crate) fn after_script(&mut self, invocation: &Invocation, start: ScriptStart) {
        let (tab, name) = (self.model.active_tab().map(|tab| tab.id), invocation.action.name());
        if tab != start.tab || name.starts_with("go-to-tab") || name == "focus-pane-id" {
            for id in start.lazy {
                if self.model.pane_tab(id) == tab {
                    self.start_if_lazy(id);
                }
            }
        }
    }

    /// Opens the lazy pane that has this name in records and pipes.
    pub(crate) fn start_lazy_source(&mut self, name: &str) {
        if let Some(id) = self.find_source(name) {
            self.start_if_lazy(id);
        }
    }

    /// Returns the kind of inlet that the lazy pane with this name will have.
    pub(crate) fn lazy_inlet_kind(&self, name: &str) -> Option<InletKind> {
        let slot = self.slots.get(&self.find_source(name)?).filter(|slot| slot.is_lazy())?;
        self.factories.kind(&slot.spec.kind)?.inlet
    }

    /// Returns the endpoints of the external service that a pane attaches to.
    pub(crate) fn attached_store<'s>(&self, spec: &'s PaneSpec) -> Option<&'s String> {
        self.factories.kind(&spec.kind)?.attached_to(spec)
    }

    fn find_source(&self, name: &str) -> Option<PaneId> {
        let (id, _) = self.ops.names.iter().find(|(_, source)| *source == name)?;
        Some(PaneId(*id))
    }

    /// Opens the deferred panes that are now shown or chosen, or whose paths respond.
    pub(crate) fn start_deferred(&mut self) {
        let deferred = self.slots.iter().filter(|(_, slot)| slot.deferred.is_some());
        for id in Vec::from_iter(deferred.map(|(id, _)| *id)) {
            match self.slots.get(&id).and_then(|slot| slot.deferred.as_ref()) {
                Some(Deferred::Lazy) if self.is_shown(self.model.pane_tab(id)) => self.show_if_lazy(id),
                Some(Deferred::Choosing(_)) => self.start_if_chosen(id),
                Some(Deferred::Blocked(call)) if call.try_take().is_some() => self.respawn(id),
                _ => {}
            }
        }
    }
}
