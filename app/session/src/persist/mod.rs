//! Saves the session: in memory for the next server ([`state`]), and on disk for after a reboot ([`archive`]). It also
//! shows what cannot be stored, for as long as that lasts.

mod archive;
mod encode;
mod snapshot;
mod state;
mod writer;

use std::{
    os::fd::OwnedFd,
    time::{Duration, Instant},
};

use qd_core::Wake;
use qd_kit::guard::is_read_only;
use qd_mux::{LayoutSpec, Model};
use qd_terminal::InheritedState;
use qd_ui::{Role, bars::StatusItem};

use crate::{
    chrome::{Chrome, Level},
    clients::Clients,
    error::Result,
    files,
    panes::Panes,
    process::SessionLog,
    record::Records,
    settings::{RestorePolicy, Settings},
};
pub(crate) use archive::now;
pub use archive::{Archive, SavedSession};
pub(crate) use snapshot::{snapshot, summary};
pub use state::HolderResources;
pub(crate) use state::{SavedSlot, SavedState, StateFile, one_tab_each, report_takeover};
use writer::{ArchiveWriter, earlier_name};

/// The delay from a change to saving. Saving scrollback costs more, so it is done less often.
const SAVE_DELAY: Duration = Duration::from_secs(2);
const SAVE_DELAY_WITH_TEXT: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// On a narrower screen the status line would drop the item with its list.
const MIN_COLUMNS_FOR_LIST: u16 = 120;

/// The state that a previous server has left.
pub(crate) enum Predecessor {
    /// There is nothing to continue with.
    None,
    /// It has left terminals, but no usable state.
    TerminalsOnly,
    Saved(Box<SavedState>),
}

pub(crate) struct Persistence {
    /// Whether the session has its layout. Nothing is saved before.
    is_open: bool,
    /// Whether the session was terminated by a signal, and so is restored at the next start.
    was_terminated: bool,
    /// `None` without a holder.
    state_file: Option<StateFile>,
    archive: Archive,
    /// When the next generation is due, and the last one.
    due: Option<Instant>,
    last: SavedSession,
    writer: ArchiveWriter,
    /// The items that cannot be stored, and when to try again.
    failing: Vec<&'static str>,
    retry_at: Option<Instant>,
}

impl Persistence {
    pub(crate) fn new(state_file: Option<OwnedFd>, wake: Wake, settings: &Settings) -> Self {
        Self {
            is_open: false,
            was_terminated: false,
            state_file: state_file.map(StateFile::new),
            archive: Archive::new(&settings.options().state_dir),
            due: None,
            last: SavedSession::default(),
            writer: ArchiveWriter::new(&settings.options().state_dir, wake),
            failing: Vec::new(),
            retry_at: None,
        }
    }

    pub(crate) fn archive(&self) -> &Archive {
        &self.archive
    }

    pub(crate) fn is_open(&self) -> bool {
        self.is_open
    }

    /// Starts saving. Returns false if that has started already.
    pub(crate) fn open(&mut self) -> bool {
        !std::mem::replace(&mut self.is_open, true)
    }

    pub(crate) fn mark_terminated(&mut self) {
        self.was_terminated = true;
    }

    /// Reads the state of the previous server.
    pub(crate) fn predecessor(&mut self, was: &InheritedState, has_terminals: bool) -> Predecessor {
        let Some(file) = &mut self.state_file else {
            return Predecessor::None;
        };
        let Some(saved) = file.load() else {
            // A server that saved nothing died while opening the layout, so open it again. Continuing with the terminals
            // it had started would lose the other panes, and then overwrite them in the archive.
            let was_opening = file.is_empty() && !was.blank;
            return if has_terminals && !was_opening {
                Predecessor::TerminalsOnly
            } else {
                Predecessor::None
            };
        };
        if saved.was_archive_unread {
            self.keep_unread_session(saved.created);
        }
        match saved.model.check() {
            Ok(()) => Predecessor::Saved(Box::new(saved)),
            Err(e) => {
                tracing::warn!("the previous server's state is inconsistent: {e}");
                Predecessor::TerminalsOnly
            }
        }
    }

    /// Keeps this and later servers from overwriting a lost session that was saved by `created`, in Unix seconds.
    fn keep_unread_session(&mut self, created: u64) {
        self.writer.keep_session_saved_by(created);
        if let Some(file) = &mut self.state_file {
            file.was_archive_unread = true;
        }
    }

    /// Saves the state for the next server, if it has changed.
    pub(crate) fn save(
        &mut self,
        model: &Model,
        panes: &mut Panes,
        clients: &Clients,
        records: &Records,
        settings: &Settings,
        chrome: &Chrome,
    ) {
        let file = self.state_file.as_mut().filter(|_| self.is_open);
        if file.is_some_and(|file| file.save(model, panes, clients, records, settings, chrome)) {
            self.archive_soon(settings);
        }
    }

    /// Returns the layout of the saved session of this name, if it should be restored.
    pub(crate) fn restore(
        &mut self,
        panes: &mut Panes,
        settings: &Settings,
        chrome: &mut Chrome,
    ) -> Option<LayoutSpec> {
        if is_read_only() {
            return None;
        }
        let is_requested = settings.options().revive == RestorePolicy::Always;
        if !is_requested && (settings.options().layout.is_some() || !settings.is_saved()) {
            return None;
        }
        let (archive, name) = (self.archive.clone(), settings.name().to_owned());
        let newest = files::run(&settings.options().state_dir, move || archive.newest(&name));
        let newest = newest.unwrap_or_else(|error| {
            self.keep_unread_session(settings.created().as_secs());
            let (dir, earlier) = (settings.options().state_dir.display(), earlier_name(settings.name()));
            let text =
                format!("cannot look for a lost session in {dir}: {error}; any that is there is kept as {earlier}");
            chrome.report(Level::Warn, text);
            None
        });
        let saved = newest.filter(|saved| is_requested || !saved.ended)?;
        let Ok(layout) = qd_config::parse_layout(&saved.layout, "the session before") else {
            chrome.report(Level::Error, "cannot restore the saved session: its layout is invalid");
            return None;
        };
        panes.set_saved_texts(saved.texts);
        let ago = qd_kit::format::age(now().saturating_sub(saved.saved));
        let text = format!("restored the session from {ago} ago; its commands wait for Enter");
        chrome.report(Level::Info, text);
        Some(layout)
    }

    pub(crate) fn archive_soon(&mut self, settings: &Settings) {
        let config = settings.config();
        let is_saved = settings.is_saved() && !settings.is_replay() && !is_read_only();
        if self.due.is_none() && self.is_open && is_saved {
            let delay = if config.serialize_lines > 0 {
                SAVE_DELAY_WITH_TEXT
            } else {
                SAVE_DELAY
            };
            self.due = Some(Instant::now() + delay);
        }
    }

    /// Writes a generation on another thread, if that is due. Returns the next deadline.
    pub(crate) fn archive_due(
        &mut self,
        settings: &Settings,
        snapshot: impl FnOnce() -> SavedSession,
    ) -> Option<Instant> {
        if self.due.take_if(|due| Instant::now() >= *due).is_none() {
            return self.due;
        }
        // Saving may have been turned off since this was scheduled.
        if !settings.is_saved() {
            return None;
        }
        if self.writer.is_busy() {
            return Some(*self.due.insert(Instant::now() + SAVE_DELAY));
        }
        let saved = snapshot();
        self.last.saved = saved.saved;
        if saved == self.last && self.writer.problem().is_none() {
            return None;
        }
        self.last = saved.clone();
        if self.writer.start(settings.name(), saved).is_err() {
            self.last = SavedSession::default();
            self.archive_soon(settings);
        }
        self.due
    }

    /// Writes a generation and waits for that, so that it is on the disk when `save-session` returns.
    pub(crate) fn archive_now(&mut self, settings: &Settings, snapshot: impl FnOnce() -> SavedSession) -> Result<()> {
        if !settings.is_saved() {
            return Err("session_serialization is off in the configuration or a layout".into());
        }
        let saved = snapshot();
        let written = self.writer.write(settings.name(), Some(saved.clone()));
        written.map_err(|e| format!("cannot save the session to disk: {e}"))?;
        self.last = saved;
        Ok(())
    }

    /// Saves an ending session, or deletes its archive if its last pane was closed.
    pub(crate) fn archive_end(&self, has_panes: bool, settings: &Settings, snapshot: impl FnOnce() -> SavedSession) {
        if is_read_only() {
            return;
        }
        let is_kept = has_panes && !settings.is_replay() && settings.is_saved();
        let saved = is_kept.then(|| SavedSession {
            ended: !self.was_terminated,
            ..snapshot()
        });
        if let Err(e) = self.writer.write(settings.name(), saved) {
            tracing::warn!("cannot save the session to disk: {e}");
        }
    }

    /// Fails if a lost session has this name, or the archive does not respond.
    pub(crate) fn check_name_is_free(&self, new: &str, settings: &Settings) -> Result<()> {
        let (archive, sockets, name) = (self.archive.clone(), settings.sockets().clone(), new.to_owned());
        let is_lost =
            move || archive.newest(&name).is_some_and(|saved| !saved.ended) && sockets.connect(&name).is_err();
        let dir = &settings.options().state_dir;
        match self.writer.await_idle().and_then(|()| files::run(dir, is_lost)) {
            Ok(false) => Ok(()),
            Ok(true) => {
                Err(format!("a saved session is named {new}; restore it, or run qd delete-session {new}").into())
            }
            Err(error) => Err(format!("cannot rename the session in {}: {error}", dir.display()).into()),
        }
    }

    /// Moves this session's generations to its new name, after [`Persistence::check_name_is_free`].
    pub(crate) fn rename(&self, new: &str, settings: &Settings) {
        let (archive, old, new) = (self.archive.clone(), settings.name().to_owned(), new.to_owned());
        if let Err(error) = files::finish(&settings.options().state_dir, move || archive.rename(&old, &new)) {
            tracing::warn!("cannot rename the saved session: {error}");
        }
    }

    /// Deletes another session's generations.
    pub(crate) fn forget(&self, name: String, settings: &Settings) -> Result<()> {
        let archive = self.archive.clone();
        let forgotten = files::run(&settings.options().state_dir, move || archive.forget(&name));
        Ok(forgotten.map_err(|error| format!("cannot forget the session: {error}"))?)
    }

    /// Returns the status line's item while something cannot be stored.
    pub(crate) fn status(&self, columns: u16) -> Option<StatusItem> {
        (!self.failing.is_empty()).then(|| StatusItem {
            text: if columns < MIN_COLUMNS_FOR_LIST {
                "not saving".to_owned()
            } else {
                format!("not saving {}", self.failing.join(", "))
            },
            role: Role::TabBell,
        })
    }

    /// Reports failures and recoveries once each, and retries. Returns the time until the next attempt.
    pub(crate) fn storage_due(
        &mut self,
        recorder_problem: Option<String>,
        settings: &Settings,
        chrome: &mut Chrome,
    ) -> Option<Duration> {
        let now = Instant::now();
        if self.retry_at.take_if(|at| *at <= now).is_some() {
            SessionLog::retry();
            if self.writer.problem().is_some() {
                self.archive_soon(settings);
            }
        }
        self.report_storage("recording", recorder_problem, chrome);
        let archive_problem = self.writer.problem().filter(|_| settings.is_saved());
        self.report_storage("layout", archive_problem, chrome);
        self.report_storage("log", SessionLog::problem(), chrome);
        if self.failing.is_empty() {
            return None;
        }
        Some(*self.retry_at.get_or_insert(now + RETRY_INTERVAL) - now)
    }

    fn report_storage(&mut self, item: &'static str, problem: Option<String>, chrome: &mut Chrome) {
        match (problem, self.failing.contains(&item)) {
            (Some(cause), false) => {
                let text = format!("cannot save the {item}, will retry: {cause}");
                // One disk usually fails all three; one toast is enough.
                if self.failing.is_empty() {
                    chrome.broadcast(Level::Warn, &text);
                } else {
                    chrome.log(Level::Warn, &text);
                }
                self.failing.push(item);
            }
            (None, true) => {
                self.failing.retain(|other| *other != item);
                chrome.log(Level::Info, &format!("saving the {item} again"));
            }
            _ => return,
        }
        chrome.touch();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::settings::tests::settings;

    #[test]
    fn only_a_terminated_session_counts_as_lost() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path(), "");
        let mut persist = Persistence::new(None, Arc::new(|| ()), &settings);
        let is_ended = |persist: &Persistence, has_panes| {
            persist.archive_end(has_panes, &settings, SavedSession::default);
            persist.archive().newest("test").map(|saved| saved.ended)
        };
        assert_eq!(is_ended(&persist, true), Some(true));
        persist.mark_terminated();
        assert_eq!(is_ended(&persist, true), Some(false));
        assert_eq!(is_ended(&persist, false), None);
    }

    #[test]
    fn a_storage_failure_is_reported_once_and_shown_while_it_lasts() {
        let dir = tempfile::tempdir().unwrap();
        let (settings, mut chrome) = (settings(dir.path(), ""), Chrome::new());
        let mut persist = Persistence::new(None, Arc::new(|| ()), &settings);
        for _ in 0..2 {
            assert!(
                persist
                    .storage_due(Some("disk full".to_owned()), &settings, &mut chrome)
                    .is_some()
            );
        }
        assert_eq!(persist.status(200).unwrap().text, "not saving recording");
        assert!(persist.storage_due(None, &settings, &mut chrome).is_none() && persist.status(200).is_none());
        assert_eq!(
            Vec::from_iter(chrome.messages().iter().map(|message| &message.text)),
            [
                "cannot save the recording, will retry: disk full",
                "saving the recording again"
            ]
        );
    }
}
