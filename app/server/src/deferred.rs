//! Panes that open later: lazy ones when they are first shown or addressed, and others when a hung mount responds.

use std::{
    os::unix::fs::FileTypeExt,
    path::{Path, PathBuf},
};

use qd_core::inlet::InletKind;
use qd_mux::{PaneId, PaneSpec, PaneState};
use qd_os::blocking::{BlockingCall, await_file_system, remote_mount};
use qd_panes::IdlePane;

use crate::{env, session::Session};

/// The option of an engine pane that makes it lazy.
pub(crate) const LAZY: &str = "lazy";

/// The reason why a pane has not been opened yet.
pub(crate) enum Deferred {
    /// It has not been shown or addressed.
    Lazy,
    /// The file system of one of its paths does not respond.
    Blocked(BlockingCall<Result<(), String>>),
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
fn paths(spec: &PaneSpec) -> (Vec<PathBuf>, Vec<PathBuf>) {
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
    if spec.kind == PaneSpec::TERMINAL || spec.kind == "search" && touched.is_empty() {
        touched.push(base.to_owned());
    }
    let program = spec.command.iter().flatten().take(1).map(PathBuf::from);
    touched.extend(program.filter(|path| path.is_absolute()));
    (touched, settings(|name| env::INPUT_SETTINGS.contains(&name)))
}

impl Session {
    /// Checks on another thread that opening a pane will not block the session.
    pub(crate) fn check_paths(&self, spec: &PaneSpec) -> Result<(), PathProblem> {
        let (touched, read) = paths(&env::with_expanded_paths(self, spec));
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

    /// Opens a pane if it is lazy and has not been opened yet.
    pub(crate) fn start_if_lazy(&mut self, id: PaneId) {
        if self.slots.get(&id).is_some_and(|slot| slot.is_lazy()) {
            self.respawn(id);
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
        match slot.spec.kind.as_str() {
            "pipeline" => Some(InletKind::Records),
            "kv" => Some(InletKind::Keys),
            "proxy" => Some(InletKind::Endpoints),
            _ => None,
        }
    }

    fn find_source(&self, name: &str) -> Option<PaneId> {
        let (id, _) = self.ops.names.iter().find(|(_, source)| *source == name)?;
        Some(PaneId(*id))
    }

    /// Opens the deferred panes that are now shown, or whose paths respond.
    pub(crate) fn start_deferred(&mut self) {
        let is_ready = |id: PaneId, reason: &Deferred| match reason {
            Deferred::Lazy => self.is_shown(self.model.pane_tab(id)),
            Deferred::Blocked(call) => call.try_take().is_some(),
        };
        let ready = self
            .slots
            .iter()
            .filter(|(id, slot)| slot.deferred.as_ref().is_some_and(|reason| is_ready(**id, reason)));
        for id in Vec::from_iter(ready.map(|(id, _)| *id)) {
            self.respawn(id);
        }
    }
}
