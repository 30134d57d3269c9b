//! Saves the session to the archive and restores it: tabs, panes, directories, commands and optionally scrollback.
//! Restored commands wait for Enter.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use qd_mux::{LayoutSpec, PaneId, PaneSpec};

use crate::{
    archive::{Archive, SavedSession, now},
    messages::Level,
    session::Session,
};

/// The delay from a change to saving. Saving scrollback costs more, so it is done less often.
const SAVE_DELAY: Duration = Duration::from_secs(2);
const SAVE_DELAY_WITH_TEXT: Duration = Duration::from_secs(15);
/// How long to wait before typing at a restored shell's prompt: from its start, and from its last output.
const SHELL_START_DELAY: Duration = Duration::from_secs(3);
const SHELL_IDLE_DELAY: Duration = Duration::from_millis(250);
/// The pane argument that names its saved scrollback.
const PAST: &str = "past";
/// The argument that holds the command that ran in a shell.
const TYPED: &str = "typed";

pub(crate) struct ArchiveWriter {
    archive: Archive,
    due: Option<Instant>,
    last: SavedSession,
    busy: Arc<AtomicBool>,
    /// Why the last background write failed.
    error: Arc<Mutex<Option<String>>>,
}

impl ArchiveWriter {
    pub(crate) fn new(archive: Archive) -> Self {
        Self {
            archive,
            due: None,
            last: SavedSession::default(),
            busy: Arc::default(),
            error: Arc::default(),
        }
    }

    /// Returns why the session is not being saved.
    pub(crate) fn problem(&self) -> Option<String> {
        self.error.lock().ok()?.clone()
    }

    pub(crate) fn archive(&self) -> &Archive {
        &self.archive
    }
}

/// When a saved session is restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum RestorePolicy {
    /// Only if it was lost.
    #[default]
    Lost,
    /// Also if the user ended it.
    Always,
}

/// Returns the arguments of a process, unless typing them would send control characters.
fn arguments(pid: u32) -> Option<Vec<String>> {
    let bytes = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    // A program that sets its own title pads it with NULs.
    let text = text.trim_end_matches('\0');
    let is_typable = !text.is_empty() && !text.contains(|c: char| c.is_control() && c != '\0');
    is_typable.then(|| text.split('\0').map(str::to_owned).collect())
}

impl Session {
    pub(crate) fn archive_soon(&mut self) {
        if self.archiving.due.is_none() && self.config.serialize.is_on() && self.opened && self.options.replay.is_none()
        {
            let wait = if self.config.serialize_lines > 0 {
                SAVE_DELAY_WITH_TEXT
            } else {
                SAVE_DELAY
            };
            self.archiving.due = Some(Instant::now() + wait);
        }
    }

    /// Returns the time until saving or typing is due.
    pub(crate) fn archive_left(&self) -> Option<Duration> {
        let due = self.typing.iter().map(|(_, _, t)| *t).chain(self.archiving.due).min()?;
        Some(due.saturating_duration_since(Instant::now()))
    }

    /// Saves the session if that is due, on another thread.
    pub(crate) fn archive_due(&mut self) {
        if self.archiving.due.is_none_or(|t| Instant::now() < t) {
            return;
        }
        if self.archiving.busy.load(Ordering::Acquire) {
            self.archiving.due = Some(Instant::now() + SAVE_DELAY);
            return;
        }
        self.archiving.due = None;
        let past = self.past(false);
        let same = SavedSession {
            saved: self.archiving.last.saved,
            ..past.clone()
        } == self.archiving.last;
        if same && self.archiving.problem().is_none() {
            return;
        }
        self.archiving.last = past.clone();
        let (archive, name, busy) = (
            self.archiving.archive.clone(),
            self.name.clone(),
            self.archiving.busy.clone(),
        );
        busy.store(true, Ordering::Release);
        let (error, wake, dir) = (
            Arc::clone(&self.archiving.error),
            self.reactor.waker(),
            self.options.state_dir.clone(),
        );
        let write = move || {
            let failure = archive
                .write(&name, &past)
                .err()
                .map(|e| format!("{}: {e}", dir.display()));
            if let Ok(mut error) = error.lock()
                && *error != failure
            {
                *error = failure;
                wake();
            }
            busy.store(false, Ordering::Release);
        };
        if std::thread::Builder::new()
            .name("qd-archive".into())
            .spawn(write)
            .is_err()
        {
            self.archiving.busy.store(false, Ordering::Release);
            self.archiving.last = SavedSession::default();
            self.archive_soon();
        }
    }

    /// Writes a generation on this thread, so that it is on the disk when `save-session` returns.
    pub(crate) fn archive_now(&mut self) -> Result<(), String> {
        if !self.config.serialize.is_on() {
            return Err("session_serialization is off in the configuration".to_owned());
        }
        self.await_archive();
        if self.archiving.busy.load(Ordering::Acquire) {
            return Err("the disk is still busy with the previous generation; try again".to_owned());
        }
        let past = self.past(false);
        let written = self.archiving.archive.write(&self.name, &past);
        written.map_err(|e| format!("cannot save the session to disk: {e}"))?;
        self.archiving.last = past;
        Ok(())
    }

    /// Waits up to a second for a background write to finish.
    fn await_archive(&self) {
        let until = Instant::now() + Duration::from_secs(1);
        while self.archiving.busy.load(Ordering::Acquire) && Instant::now() < until {
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Saves an ending session, or deletes its archive if its last pane was closed.
    pub(crate) fn archive_end(&mut self) {
        self.await_archive();

        if self.slots.is_empty() || self.options.replay.is_some() || !self.config.serialize.is_on() {
            self.archiving.archive.forget(&self.name);
            return;
        }
        let past = self.past(!self.was_terminated);
        if let Err(e) = self.archiving.archive.write(&self.name, &past) {
            tracing::warn!("cannot save the session to disk: {e}");
        }
    }

    /// Returns the session's current state for the archive.
    fn past(&mut self, ended: bool) -> SavedSession {
        let mut model = self.model.clone();
        self.skip_finished_choices(&mut model);
        let mut texts = std::collections::BTreeMap::new();
        let redactor = self.archive_redactor();
        let lines = u64::from(self.config.serialize_lines);
        let unrecorded = self.unrecorded_panes();
        for (id, s) in &mut self.slots {
            let mut spec = s.spec.clone();
            // Colours and the frame may have changed since the pane was opened.
            spec.look = model.pane(*id).map_or(spec.look, |p| p.spec.look);
            let kind = self.factories.kind(&spec.kind);
            if kind.is_some_and(|kind| kind.waits_when_restored(&spec)) {
                spec.args.insert(PaneSpec::SUSPENDED.to_owned(), "true".to_owned());
                model.describe(*id, spec);
                continue;
            }
            let Some(t) = s.pane.terminal() else { continue };
            if let Some(cwd) = t.engine().cwd() {
                spec.cwd = Some(cwd.to_string_lossy().into_owned());
            }
            if spec.command.is_some() {
                spec.args.insert(PaneSpec::SUSPENDED.to_owned(), "true".to_owned());
            } else {
                let front = t.engine().foreground_group().filter(|g| Some(*g) != t.engine().pid());
                let line = front
                    .and_then(arguments)
                    .and_then(|words| redactor.command_line(&words));
                spec.args.extend(line.map(|line| (TYPED.to_owned(), line)));
            }
            if lines > 0 && t.exit().is_none() && !unrecorded.contains(id) {
                let text = redactor.scrollback(t.past_text(lines));
                if !text.is_empty() {
                    texts.insert(id.0.to_string(), text);
                    spec.args.insert(PAST.to_owned(), id.0.to_string());
                }
            }
            model.describe(*id, spec);
        }
        // A restored session runs no command by itself, and its terminals get other IDs.
        let begins =
            |rule: &qd_mux::Rule, name, with| rule.settings.get(name).is_some_and(|value| value.starts_with(with));
        model
            .rules_mut()
            .retain(|rule| !begins(rule, "to", "exec:") && !begins(rule, "from", "terminal-"));
        // Restored panes are numbered in the layout's order, which must not depend on the size of the terminal.
        model.resize(qd_tty::Size::new(0, 0));
        self.model.tabs().iter().for_each(|tab| model.apply_breakpoints(tab.id));
        let layout = qd_config::write_layout(&model.dump_layout());
        SavedSession {
            saved: now(),
            ended,
            layout,
            texts,
            summary: self.summary().iter().filter_map(|line| redactor.line(line)).collect(),
        }
    }

    /// Describes the session with one line per tab and pane.
    pub(crate) fn summary(&self) -> Vec<String> {
        let mut out = Vec::new();
        for (i, tab) in self.model.tabs().iter().enumerate() {
            out.push(format!("{} {}", i + 1, tab.name));
            for pane in tab.panes() {
                let label = self.model.pane(pane).map(|p| p.label().to_owned()).unwrap_or_default();
                let cwd = self.slots.get(&pane).and_then(|s| qd_pane::process_cwd(s.pane.pid()?));
                let cwd = cwd.map(|c| format!("  {}", c.display())).unwrap_or_default();
                out.push(format!("  {label}{cwd}"));
            }
        }
        out
    }

    /// Returns the layout of the saved session of this name, if it should be restored.
    pub(crate) fn restored_layout(&mut self) -> Option<LayoutSpec> {
        let asked = self.options.revive == RestorePolicy::Always;
        if !asked && (self.options.layout.is_some() || !self.config.serialize.is_on()) {
            return None;
        }
        let past = self
            .archiving
            .archive
            .newest(&self.name)
            .filter(|p| asked || !p.ended)?;
        let loaded = qd_config::load_layout(&past.layout, "the session before");
        let Some(layout) = loaded.layout else {
            self.report(Level::Error, "cannot restore the saved session: its layout is invalid");
            return None;
        };
        self.past_texts = past.texts;
        let ago = qd_kit::format::age(now().saturating_sub(past.saved));
        self.report(
            Level::Info,
            &format!("restored the session from {ago} ago; its commands wait for Enter"),
        );
        Some(layout)
    }

    /// Takes a pane's saved scrollback and command out of its spec.
    pub(crate) fn take_saved_terminal(&mut self, spec: &mut PaneSpec) -> Option<(String, Option<String>)> {
        let text = spec
            .args
            .remove(PAST)
            .and_then(|k| self.past_texts.remove(&k))
            .unwrap_or_default();
        let typed = spec.args.remove(TYPED).filter(|line| !line.contains(char::is_control));
        (typed.is_some() || !text.is_empty()).then_some((text, typed))
    }

    /// Shows a terminal's saved scrollback, and schedules typing its last command.
    pub(crate) fn restore_terminal(&mut self, id: PaneId, text: &str, typed: Option<String>) {
        let Some(s) = self.slots.get_mut(&id) else { return };
        if let Some(t) = s.pane.terminal().filter(|_| !text.is_empty()) {
            t.show_past(text);
        }
        if let Some(line) = typed {
            self.typing.push((id, line, Instant::now() + SHELL_START_DELAY));
        }
    }

    /// Delays typing until a shell has stopped printing.
    pub(crate) fn delay_typing(&mut self, id: PaneId) {
        for (_, _, due) in self.typing.iter_mut().filter(|(p, ..)| *p == id) {
            *due = Instant::now() + SHELL_IDLE_DELAY;
        }
    }

    /// Types the saved commands into the shells that are ready, without Enter.
    pub(crate) fn type_due(&mut self) {
        let now = Instant::now();
        let (due, later) = std::mem::take(&mut self.typing)
            .into_iter()
            .partition(|(_, _, t)| now >= *t);
        self.typing = later;
        for (id, line, _) in due {
            // Bypasses input synchronization, since each shell has its own command.
            self.input_to(id, &qd_tty::InputEvent::Paste(line.into_bytes()));
        }
    }
}
