//! Writing the session to the archive while it lives, and opening it again from there: tabs, panes, directories, what ran,
//! and the text of terminals where that is wanted. Nothing runs by itself then: commands wait for Enter.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use qd_mux::{LayoutSpec, PaneId, PaneSpec};

use crate::{
    archive::{Archive, Past, now},
    messages::Level,
    session::Session,
};

/// So long after a change the session is written, at the latest; with the text of its terminals it takes longer.
const SOON: Duration = Duration::from_secs(2);
const SOON_WITH_TEXT: Duration = Duration::from_secs(15);
/// A shell is waited for so long before something is typed at its prompt, and so long after it has printed.
const START: Duration = Duration::from_secs(3);
const REST: Duration = Duration::from_millis(250);
/// The argument of a pane's description that names its text.
const PAST: &str = "past";
/// The argument that holds the command that ran in a shell.
const TYPED: &str = "typed";

/// What is known of the writing.
pub(crate) struct Archiving {
    archive: Archive,
    due: Option<Instant>,
    last: Past,
    busy: Arc<AtomicBool>,
    /// Why the last background write failed.
    error: Arc<Mutex<Option<String>>>,
}

impl Archiving {
    pub(crate) fn new(archive: Archive) -> Self {
        Self {
            archive,
            due: None,
            last: Past::default(),
            busy: Arc::default(),
            error: Arc::default(),
        }
    }

    /// Returns why the session is not being saved.
    pub(crate) fn problem(&self) -> Option<String> {
        self.error.lock().ok()?.clone()
    }

    /// The archive.
    pub(crate) fn archive(&self) -> &Archive {
        &self.archive
    }
}

/// When an ended session comes back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Revive {
    /// When it was lost.
    #[default]
    Lost,
    /// Also when it was ended on purpose.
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
    /// Something changed that the archive is to know of.
    pub(crate) fn archive_soon(&mut self) {
        if self.archiving.due.is_none() && self.config.serialize.is_on() && self.opened && self.options.replay.is_none()
        {
            let wait = if self.config.serialize_lines > 0 {
                SOON_WITH_TEXT
            } else {
                SOON
            };
            self.archiving.due = Some(Instant::now() + wait);
        }
    }

    /// How long until the session is to be written, or something is to be typed.
    pub(crate) fn archive_left(&self) -> Option<Duration> {
        let due = self.typing.iter().map(|(_, _, t)| *t).chain(self.archiving.due).min()?;
        Some(due.saturating_duration_since(Instant::now()))
    }

    /// Writes the session when it is time, beside this thread: disks are slow.
    pub(crate) fn archive_due(&mut self) {
        if self.archiving.due.is_none_or(|t| Instant::now() < t) {
            return;
        }
        if self.archiving.busy.load(Ordering::Acquire) {
            self.archiving.due = Some(Instant::now() + SOON);
            return;
        }
        self.archiving.due = None;
        let past = self.past(false);
        let same = Past {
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
            self.archiving.last = Past::default();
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
        written.map_err(|e| format!("the session could not be written to the disk: {e}"))?;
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

    /// The session ends: what it was stays for who asks for it. One whose last pane was closed leaves nothing.
    pub(crate) fn archive_end(&mut self) {
        self.await_archive();

        if self.slots.is_empty() || self.options.replay.is_some() || !self.config.serialize.is_on() {
            self.archiving.archive.forget(&self.name);
            return;
        }
        let past = self.past(!self.comes_back);
        if let Err(e) = self.archiving.archive.write(&self.name, &past) {
            tracing::warn!("the session could not be written to the disk: {e}");
        }
    }

    /// The session as it is.
    fn past(&mut self, ended: bool) -> Past {
        let mut model = self.model.clone();
        let mut texts = std::collections::BTreeMap::new();
        let redactor = self.archive_redactor();
        let lines = u64::from(self.config.serialize_lines);
        for (id, s) in &mut self.slots {
            let mut spec = s.spec.clone();
            // Colours and the frame may have changed since the pane was opened.
            spec.look = model.pane(*id).map_or(spec.look, |p| p.spec.look);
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
            if lines > 0 && t.exit().is_none() {
                let text = redactor.scrollback(t.past_text(lines));
                if !text.is_empty() {
                    texts.insert(id.0.to_string(), text);
                    spec.args.insert(PAST.to_owned(), id.0.to_string());
                }
            }
            model.describe(*id, spec);
        }
        // No command runs by itself in a session that is opened again, and its terminals have other numbers.
        let begins =
            |rule: &qd_mux::Rule, name, with| rule.settings.get(name).is_some_and(|value| value.starts_with(with));
        model
            .rules_mut()
            .retain(|rule| !begins(rule, "to", "exec:") && !begins(rule, "from", "terminal-"));
        let layout = qd_config::write_layout(&model.dump_layout());
        Past {
            saved: now(),
            ended,
            layout,
            texts,
            summary: self.summary().iter().filter_map(|line| redactor.line(line)).collect(),
        }
    }

    /// The session's tabs and panes for people, a line each.
    pub(crate) fn summary(&self) -> Vec<String> {
        let mut out = Vec::new();
        for (i, tab) in self.model.tabs().iter().enumerate() {
            out.push(format!("{} {}", i + 1, tab.name));
            for pane in tab.panes() {
                let label = self.model.pane(pane).map(|p| p.label().to_owned()).unwrap_or_default();
                let cwd = self.slots.get(&pane).and_then(|s| qd_panes::process_cwd(s.pane.pid()?));
                let cwd = cwd.map(|c| format!("  {}", c.display())).unwrap_or_default();
                out.push(format!("  {label}{cwd}"));
            }
        }
        out
    }

    /// The layout of the session that was here before, if it is to come back.
    pub(crate) fn revived(&mut self) -> Option<LayoutSpec> {
        let asked = self.options.revive == Revive::Always;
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
            self.say(
                Level::Error,
                "the session that was here before cannot be opened again: its layout is not understood",
            );
            return None;
        };
        self.past_texts = past.texts;
        let ago = crate::lists::age(now().saturating_sub(past.saved));
        self.say(
            Level::Info,
            &format!("this is the session of {ago} ago; what ran then waits for Enter"),
        );
        Some(layout)
    }

    /// What a pane's description has of the session before, to be shown and typed when its program runs.
    pub(crate) fn take_past(&mut self, spec: &mut PaneSpec) -> Option<(String, Option<String>)> {
        let text = spec
            .args
            .remove(PAST)
            .and_then(|k| self.past_texts.remove(&k))
            .unwrap_or_default();
        let typed = spec.args.remove(TYPED).filter(|line| !line.contains(char::is_control));
        (typed.is_some() || !text.is_empty()).then_some((text, typed))
    }

    /// Shows what a terminal showed before, and puts what ran in its shell behind the prompt.
    pub(crate) fn give_past(&mut self, id: PaneId, text: &str, typed: Option<String>) {
        let Some(s) = self.slots.get_mut(&id) else { return };
        if let Some(t) = s.pane.terminal().filter(|_| !text.is_empty()) {
            t.show_past(text);
        }
        if let Some(line) = typed {
            self.typing.push((id, line, Instant::now() + START));
        }
    }

    /// A shell printed something: what is to be typed there waits until it has come to rest.
    pub(crate) fn put_off_typing(&mut self, id: PaneId) {
        for (_, _, due) in self.typing.iter_mut().filter(|(p, ..)| *p == id) {
            *due = Instant::now() + REST;
        }
    }

    /// Types what ran before behind the prompts of shells that are ready, without Enter.
    pub(crate) fn type_due(&mut self) {
        let now = Instant::now();
        let (due, later) = std::mem::take(&mut self.typing)
            .into_iter()
            .partition(|(_, _, t)| now >= *t);
        self.typing = later;
        for (id, line, _) in due {
            // Into that shell only: what others of a synchronized tab ran is typed there by itself.
            self.input_to(id, &qd_tty::InputEvent::Paste(line.into_bytes()));
        }
    }
}
