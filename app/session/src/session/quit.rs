//! `q` and Ctrl-C in a view: they return to whatever opened it, and stop no work without a question.

use qd_mux::{Action, Mode, PaneId, PaneSpec};
use qd_tty::{Key, KeyEvent, KeyKind, Mods};
use qd_ui::{Confirm, ConfirmKind};

use super::Session;
use crate::{
    chrome::{Level, Purpose},
    invocation::on_pane,
    root,
};

/// The view that a tool was started for, or the shell of a temporary console.
const FIRST_PANE: PaneId = PaneId(1);

/// The views that commands outside the session have opened.
#[derive(Default)]
pub(super) struct OutsideViews {
    /// The newest, until its command attaches.
    unclaimed: Option<PaneId>,
    /// The others, each with the client of its command.
    claimed: Vec<(u32, PaneId)>,
}

impl OutsideViews {
    pub(super) fn claim(&mut self, client: u32) {
        self.claimed.extend(self.unclaimed.take().map(|pane| (client, pane)));
    }
}

/// The place that `q` leads to from a view.
#[derive(Clone, Copy)]
enum Destination {
    /// The end of a tool, a replay or the demo.
    Exit,
    /// The shell from which the client attached.
    Outside,
    /// The pane whose command opened the view.
    Caller(PaneId),
    /// The view in which a key opened this one.
    Opener(PaneId),
    /// The pane that this one follows. Both stay open.
    Leader(PaneId),
    /// Another tab, once this one is closed. It is for a leader whose origin is unknown, as after a restore.
    OtherTab,
}

pub(super) fn is_quit_key(key: &KeyEvent) -> bool {
    let chord = key.chord();
    let is_q = chord.key == Key::Char('q') && chord.mods.is_empty();
    key.kind == KeyKind::Press && (is_q || chord.key == Key::Char('c') && chord.mods == Mods::CTRL)
}

impl Session {
    /// Records where the command ran that has opened a pane.
    pub(super) fn note_caller(&mut self, pane: PaneId, caller: Option<PaneId>) {
        let kind = self.panes.get(pane).map(|slot| slot.spec().kind.as_str());
        if kind.is_none_or(|kind| [PaneSpec::TERMINAL, PaneSpec::PLUGIN].contains(&kind)) {
            return;
        }
        match caller {
            Some(caller) => self.model.set_caller(pane, caller),
            None => self.outside_views.unclaimed = Some(pane),
        }
    }

    /// Returns why a tool's view did not open, unless the root view can still open it.
    pub(super) fn tool_error(&self) -> Option<String> {
        let pane = self.settings.tool().and(self.panes.pane(FIRST_PANE))?;
        let error = pane.is_dead().then(|| pane.screen_text().trim_end().to_owned())?;
        let needs_root = error.to_lowercase().contains("permission denied")
            && qd_root::is_offered()
            && root::has_failed_to_open(FIRST_PANE, &self.panes);
        (!needs_root).then_some(error)
    }

    /// Ends a temporary console once its first shell has exited.
    pub(super) fn end_with_first_shell(&mut self) {
        if self.settings.is_temporary() && self.settings.tool().is_none() && self.model.pane(FIRST_PANE).is_none() {
            self.event_loop.end("its shell has exited");
        }
    }

    fn destination(&self, client: u32, id: PaneId) -> Option<Destination> {
        let is_tool = self.settings.tool().is_some();
        if self.settings.is_replay() || is_tool && (id == FIRST_PANE || self.panes.count(&self.model) == 1) {
            return Some(Destination::Exit);
        }
        if let Some(leader) = self.followed.leader_of(id) {
            return Some(Destination::Leader(leader));
        }
        if self.outside_views.claimed.contains(&(client, id)) {
            return Some(Destination::Outside);
        }
        let opener = self.model.opener(id).or(is_tool.then_some(FIRST_PANE));
        let caller = self.model.caller(id).map(Destination::Caller);
        let exit = self.settings.is_temporary().then_some(Destination::Exit);
        let other_tab = (self.followed.is_leader(id) && self.model.tabs().len() > 1).then_some(Destination::OtherTab);
        caller.or(opener.map(Destination::Opener)).or(exit).or(other_tab)
    }

    /// Returns whether a pane takes no text, so that `q` is free.
    fn is_browsing(&self, id: PaneId) -> bool {
        self.panes.get(id).is_some_and(|slot| {
            !slot.is_alive() || (slot.navigates() || slot.is_deferred()) && !slot.pane().controls().prompts()
        })
    }

    fn work_in(&self, id: PaneId) -> Option<String> {
        self.panes.work_in(id, &self.model, &self.settings)
    }

    /// Returns the label of `q` in the bar, if it leaves the focused pane.
    pub(super) fn quit_label(&self, client: u32) -> Option<&'static str> {
        let has_keys = matches!(self.model.mode(), Mode::Raw | Mode::Nav | Mode::Lock) && !self.chrome.has_overlay();
        let id = self.model.focused().filter(|id| has_keys && !self.is_rewound(*id))?;
        let destination = self.destination(client, id)?;
        match destination {
            _ if !self.is_browsing(id) => None,
            // The bar of a console already offers Esc for this.
            Destination::Opener(_) => self.settings.tool().map(|_| "back"),
            Destination::Leader(_) => Some("back"),
            Destination::OtherTab => Some("close"),
            Destination::Outside | Destination::Caller(_) if self.panes.is_service(id) => Some("to shell"),
            _ => Some("quit"),
        }
    }

    /// Handles a key that a view has not used. Returns whether it was one that leaves the view.
    pub(super) fn quit_key(&mut self, client: u32, id: PaneId, key: &KeyEvent) -> bool {
        let Some(destination) = self.destination(client, id).filter(|_| is_quit_key(key)) else {
            return false;
        };
        let is_tool = self.settings.tool().is_some();
        match destination {
            Destination::Exit => self.run_actions(client, &[Action::Detach]),
            _ if is_tool && key.mods.contains(Mods::CTRL) => self.run_actions(client, &[Action::Detach]),
            Destination::Leader(leader) => self.run_actions(client, &[Action::FocusPane(leader)]),
            Destination::OtherTab => self.close_if_idle(client, id),
            Destination::Outside => {
                self.close_if_idle(client, id);
                self.outside_views.claimed.retain(|(other, _)| *other != client);
                self.detach_client(client, "detached");
            }
            Destination::Caller(pane) | Destination::Opener(pane) => {
                self.close_if_idle(client, id);
                if self.model.pane(pane).is_some() && self.model.focused() != Some(pane) {
                    // Fails if another pane covers it, in which case the focus stays where the model has put it.
                    let _covered = self.perform(Some(client), Action::FocusPane(pane).into());
                }
            }
        }
        true
    }

    fn close_if_idle(&mut self, client: u32, id: PaneId) {
        if let Some(work) = self.work_in(id) {
            self.chrome.toast(Level::Info, format!("{work} keeps running"));
        } else if self.panes.count(&self.model) > 1 {
            self.run_confirmed(client, &on_pane(id, Action::ClosePane));
        } else {
            self.chrome.toast(Level::Info, "this is the session's last pane");
        }
    }

    /// Asks before a user leaves the demo, or a tool in which something runs. Returns whether it has asked.
    pub(super) fn confirm_tool_exit(&mut self, action: &Action) -> bool {
        if *action != Action::Detach || !self.settings.is_temporary() {
            return false;
        }
        let work = Vec::from_iter(self.panes.iter().filter_map(|(id, _)| self.work_in(id)));
        let text = match self.settings.tool() {
            Some(_) if work.is_empty() => return false,
            Some(_) => format!("Still running: {}. End it and quit?", work.join(", ")),
            None => format!("End the {} and delete its files?", self.settings.name()),
        };
        let question = Confirm::new(text, "Nothing keeps running after this command.", ConfirmKind::YesNo);
        self.chrome
            .open(Purpose::Confirm(vec![Action::Quit.into()]).with(question));
        true
    }
}
