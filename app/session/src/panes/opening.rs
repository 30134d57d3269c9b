//! The part of opening a pane that uses files. It runs on another thread: all of it for an engine, and the search for the
//! directory and the program for a terminal.
//!
//! The session waits while that thread makes progress, so an action usually returns with the pane or its error. Otherwise
//! the slot holds a placeholder until the result arrives. It never waits for a companion, which no action has requested.

use std::{
    os::unix::fs::FileTypeExt,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use qd_mux::{PaneId, PaneSpec};
use qd_os::{blocking::await_file_system, handover::with_scope};
use qd_pane::{Pane, PaneKind, PaneOpener, ProcessOwner, Refused, TerminalPane, companions::Role};
use qd_terminal::{ResolvedProgram, SpawnSpec};

use super::{Panes, caller::runs_program, directory::check_start_dir};
use crate::{
    builtin::RecordedScreen,
    error::{Error, Result},
    files::{Stall, TIMED_OUT, Worker},
    settings::{INPUT_SETTINGS, Settings, is_path_setting},
};

/// A terminal's program whose files have been found.
pub(crate) struct FoundProgram {
    spawn: SpawnSpec,
    pub(super) resolved: ResolvedProgram,
    /// The reason why a shell does not start in its directory.
    pub(super) notice: Option<String>,
}

/// A pane that needs no further access to files.
pub(crate) enum Prepared {
    Engine(Box<dyn Pane + Send>),
    /// An engine's pane that must be opened on the session's thread.
    LocalEngine(Box<(PaneOpener, PaneSpec)>),
    Program(Box<FoundProgram>),
}

/// An open for which the session has stopped waiting. Dropping it cancels the open, unless the engine is starting.
pub(crate) struct PendingOpen<T = Prepared> {
    worker: Worker<Result<T>>,
    /// Set once the paths that the pane names have responded. The thread holds it weakly, to notice a cancellation.
    has_reached_paths: Arc<AtomicBool>,
    /// The error for a caller that cannot wait.
    pub(crate) message: String,
}

impl<T: Send + 'static> PendingOpen<T> {
    pub(super) fn try_take(&self) -> Option<Result<T>> {
        self.worker.wait_for(Duration::ZERO).map(flatten)
    }
}

/// The state of an open when the session's wait has ended.
pub(crate) enum Progress<T = Prepared> {
    Finished(Result<T>),
    Pending(PendingOpen<T>),
}

impl<T> Progress<T> {
    /// Returns the result, or else cancels the open and returns the reason.
    pub(crate) fn or_cancel(self) -> Result<T> {
        match self {
            Self::Finished(result) => result,
            Self::Pending(pending) => Err(pending.message.into()),
        }
    }
}

/// Whether the session's thread waits for an open.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    WhileProgressing,
    Never,
}

impl Wait {
    pub(super) fn for_new_pane(spec: &PaneSpec) -> Self {
        Role::from_spec(spec).map_or(Self::WhileProgressing, |_| Self::Never)
    }
}

fn flatten<T>(result: std::io::Result<Result<T>>) -> Result<T> {
    result.unwrap_or_else(|error| Err(format!("cannot open the pane: {error}").into()))
}

/// The paths that a pane's options name. Its engine does not start before they respond, since it would block a thread
/// that other engines share.
#[derive(Default)]
struct NamedPaths {
    all: Vec<PathBuf>,
    /// Those that are read to the end.
    inputs: Vec<PathBuf>,
}

impl NamedPaths {
    fn for_engine(spec: &PaneSpec, kind: Option<&PaneKind>) -> Self {
        let base = Path::new(spec.cwd.as_deref().unwrap_or_default());
        let settings = |is_wanted: fn(&str) -> bool| {
            let is_read = |name: &str| is_wanted(name) && spec.kind != PaneSpec::PLUGIN;
            let args = spec.args.iter().filter(|(name, _)| is_read(name));
            let values = args.flat_map(|(_, value)| value.split(['\n', ',']));
            let local = values.filter(|value| !value.contains("://"));
            Vec::from_iter(local.map(|value| base.join(value.trim())))
        };
        let mut all = settings(is_path_setting);
        // Other panes must open even from a shell whose directory hangs.
        if kind.is_some_and(|kind| kind.reads_working_dir) && all.is_empty() {
            all.push(base.to_owned());
        }
        let inputs = settings(|name| INPUT_SETTINGS.contains(&name));
        Self { all, inputs }
    }

    fn for_program(spawn: &SpawnSpec) -> Self {
        let program = spawn.command.first().map(PathBuf::from);
        let program = program.filter(|path| path.is_absolute());
        Self {
            all: Vec::from_iter(spawn.cwd.iter().cloned().chain(program)),
            ..Self::default()
        }
    }

    /// Blocks until all respond. Fails if an input is a named pipe, which might never end.
    fn reach(&self) -> Result<()> {
        self.all.iter().for_each(|path| await_file_system(path));
        let is_pipe = |path: &&PathBuf| path.metadata().is_ok_and(|file| file.file_type().is_fifo());
        match self.inputs.iter().find(is_pipe) {
            Some(pipe) => Err(format!("cannot use {}: it is a named pipe", pipe.display()).into()),
            None => Ok(()),
        }
    }
}

/// Describes a stalled open. `unreached` are the named paths, unless they have responded.
fn describe(stall: &Stall, unreached: &[PathBuf]) -> String {
    match stall {
        Stall::Busy => "cannot open the pane: timed out: it does not respond yet".to_owned(),
        Stall::Blocked if unreached.is_empty() => {
            "cannot open the pane: timed out: a file system or a program does not respond".to_owned()
        }
        Stall::HungMount(mount) if unreached.is_empty() => {
            let mount = mount.display();
            format!("cannot open the pane: timed out: the file system at {mount} does not respond")
        }
        Stall::Blocked | Stall::HungMount(_) => {
            // A shell's own file is not worth naming beside its directory.
            let is_hung = |path: &&PathBuf| matches!(stall, Stall::HungMount(mount) if path.starts_with(mount));
            let mut named = Vec::from_iter(unreached.iter().filter(is_hung));
            if named.is_empty() {
                named.extend(unreached);
            }
            let names = Vec::from_iter(named.iter().map(|path| path.display().to_string()));
            format!("cannot open {}: {TIMED_OUT}", names.join(", "))
        }
    }
}

/// Calls a kind's `open` within the pane's handover scope.
fn guard_open<T>(id: PaneId, open: impl FnOnce() -> Result<T, Refused>) -> Result<T> {
    // Libraries may panic when the system refuses a thread or a descriptor.
    let opened = catch_unwind(AssertUnwindSafe(|| with_scope(&id.0.to_string(), open)));
    Ok(opened.map_err(|panic| format!("cannot open the pane: {}", qd_pane::panic_message(&*panic)))??)
}

impl Panes {
    /// Runs `open` on another thread once `paths` respond.
    fn run_open<T: Send + 'static>(
        &self,
        paths: NamedPaths,
        wait: Wait,
        open: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Progress<T> {
        let named = paths.all.clone();
        let has_reached_paths = Arc::new(AtomicBool::new(false));
        let flag = Arc::downgrade(&has_reached_paths);
        let call = move || -> Result<T> {
            paths.reach()?;
            flag.upgrade().ok_or("cancelled")?.store(true, Ordering::Relaxed);
            open()
        };
        let wake = self.reactor.waker();
        let worker = match Worker::start(&named, call, move || wake()) {
            Ok(worker) => worker,
            Err(error) => return Progress::Finished(flatten(Err(error))),
        };
        let waited = match wait {
            Wait::WhileProgressing => worker.wait(),
            Wait::Never => Err(Stall::Busy),
        };
        let stall = match waited {
            Ok(result) => return Progress::Finished(flatten(result)),
            Err(stall) => stall,
        };
        let mut pending = PendingOpen {
            worker,
            has_reached_paths,
            message: String::new(),
        };
        let has_reached = pending.has_reached_paths.load(Ordering::Relaxed);
        pending.message = describe(&stall, if has_reached { &[] } else { &named });
        Progress::Pending(pending)
    }

    /// Opens an engine's pane, whose paths have been expanded.
    pub(super) fn open_engine(&self, id: PaneId, opener: PaneOpener, spec: PaneSpec, settings: &Settings) -> Progress {
        let kind = self.registry.kind(&spec.kind);
        let has_socket = kind.is_some_and(|kind| kind.has_control_socket);
        let sockets = has_socket.then(|| settings.sockets().clone());
        self.run_open(
            NamedPaths::for_engine(&spec, kind),
            Wait::for_new_pane(&spec),
            move || {
                // A control socket needs a name that no running engine has.
                sockets.iter().for_each(qd_sockets::SocketDir::link_engines);
                let pane = guard_open(id, || opener.open_for_other_thread(&spec).transpose())?;
                Ok(pane.map_or_else(|| Prepared::LocalEngine(Box::new((opener, spec))), Prepared::Engine))
            },
        )
    }

    /// Finds the files of a terminal's program. Only a shell may start outside the directory of `spawn`.
    fn find_program<T: Send + 'static>(
        &self,
        spawn: SpawnSpec,
        spec: &PaneSpec,
        wait: Wait,
        wrap: fn(Box<FoundProgram>) -> T,
    ) -> Progress<T> {
        let spec = spec.clone();
        self.run_open(NamedPaths::for_program(&spawn), wait, move || {
            let notice = check_start_dir(spawn.cwd.as_deref(), &spec)?;
            let resolved = spawn.resolve().map_err(Error::refused)?;
            Ok(wrap(Box::new(FoundProgram {
                spawn,
                resolved,
                notice,
            })))
        })
    }

    /// Prepares a new terminal. A shell that names no directory starts in `/` if the session's does not respond.
    pub(super) fn open_program(&self, spawn: SpawnSpec, spec: &PaneSpec) -> Progress {
        let wait = Wait::for_new_pane(spec);
        let progress = self.find_program(spawn.clone(), spec, wait, Prepared::Program);
        let may_move = spec.cwd.is_none() && !runs_program(spec) && wait == Wait::WhileProgressing;
        let (Progress::Pending(_), Some(dir), true) = (&progress, &spawn.cwd, may_move) else {
            return progress;
        };
        let notice = format!("cannot enter {}: {TIMED_OUT}; the shell starts in /", dir.display());
        let in_root = SpawnSpec {
            cwd: Some("/".into()),
            ..spawn
        };
        match self
            .find_program(in_root, spec, wait, std::convert::identity)
            .or_cancel()
        {
            Ok(mut found) => {
                found.notice = Some(notice);
                Progress::Finished(Ok(Prepared::Program(found)))
            }
            Err(_) => progress,
        }
    }

    /// Finds the files of a terminal's program again, to restart it.
    pub(super) fn find_again(&self, spawn: SpawnSpec, spec: &PaneSpec) -> Result<Box<FoundProgram>> {
        self.find_program(spawn, spec, Wait::WhileProgressing, std::convert::identity)
            .or_cancel()
    }

    /// Does the rest of opening a pane, on the session's thread.
    pub(crate) fn finish_open(
        &mut self,
        id: PaneId,
        spec: &PaneSpec,
        prepared: Result<Prepared>,
        settings: &Settings,
    ) -> Result<Box<dyn Pane>> {
        let has_recorded_screen = settings.is_replay() && !settings.fronts().has_history(&spec.kind);
        let found = match prepared {
            Err(_) if has_recorded_screen => return Ok(Box::new(RecordedScreen::from_message(""))),
            Err(error) => return Err(error),
            Ok(Prepared::Engine(pane)) => return Ok(pane),
            Ok(Prepared::LocalEngine(local)) => return guard_open(id, || local.0.open(&local.1)),
            Ok(Prepared::Program(found)) => *found,
        };
        let owner = match &self.holder {
            Some(link) if qd_terminal::can_be_held() => ProcessOwner::Holder(link.clone(), id.0),
            _ => ProcessOwner::Own,
        };
        let mut terminal = TerminalPane::spawn(found.spawn, &found.resolved, settings.terminal_options(), owner)?;
        if let Some(notice) = found.notice {
            terminal.show_notice(&notice);
            self.callers.warn(notice);
        }
        Ok(Box::new(terminal))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_names_what_does_not_respond() {
        let hung = Stall::HungMount("/mnt/share".into());
        assert_eq!(
            describe(&hung, &["/mnt/share/app".into(), "/bin/sh".into()]),
            "cannot open /mnt/share/app: timed out: the file system does not respond"
        );
        assert_eq!(
            describe(&hung, &["/srv/link".into()]),
            "cannot open /srv/link: timed out: the file system does not respond"
        );
        assert_eq!(
            describe(&hung, &[]),
            "cannot open the pane: timed out: the file system at /mnt/share does not respond"
        );
    }
}
