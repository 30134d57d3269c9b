//! Operations on open panes: their focus, colours, copy mode, text and pipes.

use std::{
    io::Write,
    path::PathBuf,
    process::{Command, Stdio},
    sync::mpsc::{TrySendError, sync_channel},
};

use qd_mux::{Extent, Mode, Model, PaneId, PaneSpec, Rgb, Styling, TabId};
use qd_pane::{Pane, SearchDirection};
use qd_terminal::Scheme;

use super::{Panes, Slot, directory::check_enterable, list_changed};
use crate::{
    error::{Error, Result},
    files,
    settings::Settings,
};

/// Output chunks queued for a pipe's command. Further ones are dropped, and a line in the stream marks the gap.
const PIPE_QUEUE_CHUNKS: usize = 1024;
const CRASHED_WHILE_READ: &str = "the pane crashed while its text was read";

/// The command of `pipe-pane`, and the directory in which it runs.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct OutputPipe {
    pub(crate) command: String,
    pub(crate) dir: Option<String>,
}

pub(super) fn scrollback_dir(settings: &Settings) -> PathBuf {
    settings.options().state_dir.join("scrollback")
}

/// Writes a screen's text to `path`, or else returns it as the action's output.
pub(crate) fn write_dump(text: String, path: Option<String>) -> Result<String> {
    let Some(path) = path else { return Ok(text) };
    let written = files::with_path(&path, move |path| qd_os::private::write(path, text));
    written.map_err(|e| Error::Write(path.into(), e))?;
    Ok(String::new())
}

impl Panes {
    /// Calls into a pane under the crash guard, and marks it for redrawing. Returns `None` if the call panicked.
    pub(crate) fn update<R>(&mut self, id: PaneId, update: impl FnOnce(&mut dyn Pane) -> R) -> Result<Option<R>> {
        let slot = self.require(id)?;
        if let Some(cause) = &slot.crashed {
            return Err(format!("the pane crashed ({cause}): rerun-pane restarts it").into());
        }
        slot.generation += 1;
        slot.is_used = true;
        Ok(slot.guarded(update))
    }

    /// Gives the panes of a tab their sizes. The model must have that tab's size.
    pub(crate) fn resize_tab(&mut self, tab: TabId, model: &Model) {
        for placement in model.placements_of(tab) {
            let Some(slot) = self.slots.get_mut(&placement.pane) else {
                continue;
            };
            let size = |slot: &mut Slot| slot.terminal().map(|terminal| terminal.engine().vt().size());
            let before = size(slot);
            slot.guarded(|pane| pane.resize(placement.content));
            if size(slot) != before {
                self.touch(placement.pane);
            }
        }
    }

    /// Applies a pane's colours.
    pub(crate) fn recolor(&mut self, id: PaneId, model: &Model) {
        let (Some(info), Some(slot)) = (model.pane(id), self.get_mut(id)) else {
            return;
        };
        let color = |color: Option<Rgb>| color.map(|Rgb(r, g, b)| qd_terminal::Rgb::new(r, g, b));
        slot.generation += 1;
        if let Some(terminal) = slot.terminal() {
            terminal.set_colors(color(info.spec.look.fg), color(info.spec.look.bg));
        }
    }

    /// Sets the colour scheme of the screens that may lack it, and returns their panes.
    pub(crate) fn set_scheme(&mut self, is_light: bool) -> Vec<PaneId> {
        let scheme = if is_light { Scheme::Light } else { Scheme::Dark };
        let mut ids = std::mem::take(&mut self.without_scheme);
        if self.scheme.replace(scheme) == Some(scheme) {
            // An engine can get its screen at any time.
            ids.extend(&self.unwatched);
        } else {
            ids.extend(self.slots.keys());
        }
        let apply = |id: &PaneId| self.screen(*id).map(|screen| screen.set_scheme(scheme)).is_some();
        ids.into_iter().filter(apply).collect()
    }

    /// Applies a reloaded configuration.
    pub(crate) fn configure(&mut self, settings: &Settings) {
        self.registry.set_log_config(&settings.config().logs);
        for screen in self.slots.values_mut().filter_map(Slot::screen) {
            screen.set_options(settings.terminal_options());
        }
    }

    /// Sets the option that leaves a pane out of the recording, in its spec and in the model.
    pub(crate) fn set_recorded(&mut self, id: PaneId, is_recorded: bool, model: &mut Model) {
        let Some(slot) = self.get_mut(id) else { return };
        if is_recorded {
            slot.spec.args.remove(PaneSpec::RECORD);
        } else {
            slot.spec.args.insert(PaneSpec::RECORD.to_owned(), "false".to_owned());
        }
        let mut spec = slot.spec.clone();
        spec.look = model.pane(id).map_or(spec.look, |info| info.spec.look);
        model.describe(id, spec);
    }

    /// Returns the state that decides which commands are enabled.
    pub(crate) fn context(&self, model: &Model) -> qd_mux::Context {
        let mut ctx = model.context();
        if let Some(s) = self.focused(model) {
            ctx.scrolled = s.pane.scrollback().is_scrolled();
            ctx.has_selection = s.shown().scrollback().has_selection();
            ctx.focused_dead = !s.is_alive();
        }
        ctx
    }

    /// Returns the working directory of a pane's process.
    pub(crate) fn cwd(&self, id: PaneId) -> Option<PathBuf> {
        qd_pane::process_cwd(self.pane(id)?.process().pid()?)
    }

    /// Returns the focused pane's working directory, or else the session's.
    pub(crate) fn focused_dir(&self, model: &Model, settings: &Settings) -> PathBuf {
        (model.focused().and_then(|id| self.cwd(id)))
            .or_else(|| settings.expand_paths(&self.focused(model)?.spec).cwd.map(PathBuf::from))
            .or_else(|| settings.options().cwd.clone())
            .or_else(|| std::env::current_dir().ok())
            .unwrap_or_else(|| PathBuf::from("/"))
    }

    /// Returns the working directory of the request that is being run, or else that of the focused pane.
    pub(crate) fn caller_dir(&self, model: &Model, settings: &Settings) -> String {
        let focused = || self.focused_dir(model, settings).to_string_lossy().into_owned();
        self.callers.dir.clone().unwrap_or_else(focused)
    }

    pub(crate) fn last_shell(&self) -> Option<PaneId> {
        self.last_shell
    }

    pub(crate) fn set_last_shell(&mut self, id: Option<PaneId>) {
        self.last_shell = id;
    }

    /// Remembers the last shell among the panes that lost and got the focus.
    pub(crate) fn note_focus(&mut self, from: Option<PaneId>, to: Option<PaneId>) {
        let is_shell = |id: &PaneId| self.get(*id).is_some_and(Slot::is_shell);
        self.last_shell = to.filter(is_shell).or(from.filter(is_shell)).or(self.last_shell);
    }

    /// Returns the last focused shell that still runs, else one in the active tab, else any.
    pub(crate) fn find_shell(&self, model: &Model) -> Option<PaneId> {
        let is_running = |slot: &Slot| slot.is_shell() && slot.is_alive();
        let shells = || self.iter().filter(|(_, slot)| is_running(slot)).map(|(id, _)| id);
        let tab = model.active_tab().map(|tab| tab.id);
        (shells().find(|id| Some(*id) == self.last_shell))
            .or_else(|| shells().find(|id| model.pane_tab(*id) == tab))
            .or_else(|| shells().next())
    }

    /// Returns the panes that receive a pane's input: itself and, in a synchronized tab, the other running terminals.
    pub(crate) fn input_targets(&mut self, id: PaneId, model: &Model) -> Vec<PaneId> {
        let is_synced = |pane: PaneId| model.pane(pane).is_some_and(|info| !info.spec.look.unsynced);
        let tab = model.pane_tab(id).and_then(|tab| model.tab(tab));
        let Some(tab) = tab.filter(|tab| tab.synced && is_synced(id)) else {
            return vec![id];
        };
        let mut runs = |pane| {
            self.get_mut(pane)
                .is_some_and(|slot| slot.is_alive() && slot.terminal().is_some())
        };
        let mut all = tab.panes();
        all.retain(|pane| *pane == id || is_synced(*pane) && runs(*pane));
        all
    }

    /// Returns the action that opens the logs of a pane's selected or traced process, if it has one.
    pub(crate) fn process_logs(&self, id: PaneId) -> Option<Result<qd_mux::Action>> {
        self.kind(id).filter(|kind| kind.traces_processes)?;
        let slot = self.get(id)?;
        let traced = slot.spec.args.get("pid").and_then(|pid| pid.parse().ok());
        let started = slot.spec.args.get("started").and_then(|ticks| ticks.parse().ok());
        let selected = slot.pane.row_list().selected_pid().filter(|pid| Some(*pid) != traced);
        let found = match selected.map(|pid| self.registry.process_logs(pid, None)) {
            Some(Ok(action)) => Ok(action),
            // A selected child may have exited, and then shared the logs of the traced process.
            failed => traced.map(|pid| self.registry.process_logs(pid, started)).or(failed)?,
        };
        Some(found.map_err(Error::from))
    }

    /// Makes the focused pane enter or leave copy mode after the mode has changed.
    pub(crate) fn follow_mode(&mut self, mode: Mode, model: &Model) {
        if let Some(slot) = model.focused().and_then(|id| self.get_mut(id))
            && let Some(screen) = slot.screen()
        {
            if mode == Mode::Copy {
                screen.enter_copy()
            } else {
                screen.leave_copy();
                slot.frozen = None;
            }
            slot.generation += 1;
        }
    }

    /// Updates the mode after a pane may have entered or left copy mode.
    pub(crate) fn follow_copy_mode(&mut self, id: PaneId, model: &mut Model) {
        let is_copying = self.screen(id).is_some_and(|screen| screen.in_copy_mode());
        if model.focused() == Some(id) && is_copying != (model.mode() == Mode::Copy) {
            model.set_mode(if is_copying { Mode::Copy } else { model.base_mode() });
        }
    }

    /// Searches a pane's screen in copy mode.
    pub(crate) fn search(
        &mut self,
        id: PaneId,
        text: &str,
        direction: SearchDirection,
        model: &mut Model,
    ) -> Result<()> {
        self.touch(id);
        if model.mode() != Mode::Copy && model.focused() == Some(id) {
            model.set_mode(Mode::Copy);
        }
        let Some(screen) = self.screen(id) else { return Ok(()) };
        Ok(screen.search(text, direction)?)
    }

    /// Runs `dump-screen` on the live screen.
    pub(crate) fn dump(
        &mut self,
        id: PaneId,
        path: Option<String>,
        extent: Extent,
        styling: Styling,
    ) -> Result<String> {
        let read = |pane: &mut dyn Pane| match pane.terminal().filter(|_| styling == Styling::Ansi) {
            Some(terminal) => terminal.styled_text(extent),
            None if extent == Extent::Full => pane.full_text(),
            None => pane.screen_text(),
        };
        let text = self.require(id)?.guarded(read).ok_or(CRASHED_WHILE_READ)?;
        write_dump(text, path)
    }

    /// Writes a pane's text to a file. Returns the spec of a pane that opens it in the user's editor.
    pub(crate) fn scrollback_editor(&mut self, id: PaneId, model: &Model, settings: &Settings) -> Result<PaneSpec> {
        let slot = self.require(id)?;
        let text = slot.guarded(|pane| pane.full_text()).ok_or(CRASHED_WHILE_READ)?;
        let line = slot.terminal().map_or(1, |terminal| {
            let vt = terminal.engine().vt();
            vt.view_top_line().saturating_sub(vt.first_line()) + 1
        });
        let dir = scrollback_dir(settings);
        let file = dir.join(format!("{}-{id}.txt", settings.name()));
        let written = files::with_path(&file, move |file| {
            qd_os::private::create_dir_all(dir)?;
            qd_os::private::write(file, text)
        });
        written.map_err(|e| Error::Write(file.clone(), e))?;
        let args = [
            (PaneSpec::EDIT.to_owned(), file.to_string_lossy().into_owned()),
            (PaneSpec::LINE.to_owned(), line.to_string()),
            // The text is not redacted, and an editor may show a secret without its name.
            (PaneSpec::RECORD.to_owned(), "false".to_owned()),
        ];
        Ok(PaneSpec {
            name: Some(format!("text of {}", model.pane(id).map_or("", |info| info.label()))),
            args: args.into(),
            ..PaneSpec::default()
        })
    }

    /// Pipes a pane's output to a command, or stops with `None`. A thread feeds it, so a slow command blocks nothing.
    pub(crate) fn pipe(&mut self, id: PaneId, command: Option<OutputPipe>) -> Result<()> {
        if let Some(dir) = command.as_ref().and_then(|pipe| pipe.dir.as_ref()) {
            let checked = files::with_path(dir, check_enterable);
            checked.map_err(|error| format!("cannot run the pipe's command in {dir}: {error}"))?;
        }
        let s = list_changed(&mut self.slots, &mut self.changed, id).ok_or(Error::PaneNotFound(id))?;
        let none = "only a terminal pane's output can be piped";
        let terminal = s.pane.terminal().ok_or(none)?;
        let caller = self.callers.for_pipe(id, s.pipe != command);
        s.pipe.clone_from(&command);
        let Some(OutputPipe { command: line, dir }) = command else {
            terminal.set_tap(None);
            return Ok(());
        };
        let (give, take) = sync_channel::<Vec<u8>>(PIPE_QUEUE_CHUNKS);
        let mut shell = Command::new("/bin/sh");
        if let Some(caller) = caller {
            shell.envs(caller.set.iter().cloned());
            for name in &caller.unset {
                shell.env_remove(name);
            }
        }
        shell
            .args(["-c", &line])
            .current_dir(dir.as_deref().unwrap_or("/"))
            .env("QD_PANE_ID", id.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        // Starting it waits until the child has entered the directory.
        let mut child = files::with_path(dir.as_deref().unwrap_or("/bin/sh"), move |_| shell.spawn())
            .map_err(|e| format!("cannot start \u{201c}{line}\u{201d}: {e}"))?;
        let spawned = std::thread::Builder::new().name("qd-pipe".into()).spawn(move || {
            if let Some(mut stdin) = child.stdin.take() {
                while let Ok(piece) = take.recv() {
                    if stdin.write_all(&piece).is_err() {
                        break;
                    }
                }
            }
            drop(take);
            let _ = child.wait();
        });
        spawned.map_err(|e| format!("cannot start the pipe's thread: {e}"))?;
        let mut lost = 0;
        terminal.set_tap(Some(Box::new(move |bytes| {
            let gap =
                (lost > 0).then(|| format!("\r\n[qd: {lost} bytes dropped, because this command was too slow]\r\n"));
            let chunk = [gap.unwrap_or_default().as_bytes(), bytes].concat();
            if let Err(TrySendError::Full(_)) = give.try_send(chunk) {
                if lost == 0 {
                    tracing::warn!("the command of a pane's pipe is too slow; dropping output");
                }
                lost += bytes.len();
            } else {
                lost = 0;
            }
        })));
        Ok(())
    }
}
